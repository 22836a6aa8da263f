//! Statements through the Rust SDK.

use std::time::Duration;

use futures::TryStreamExt;
use meridian_client::arrow::datatypes::DataType;
use meridian_client::v1::{encode_batch, pack_runs};

use super::{numbers, row_strings, start, wait_for};

const ENDLESS: &str = "SELECT n FROM generate_series(1, 1000000000000) n";
const RUNNING: &str = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'SELECT n FROM%'";

#[tokio::test]
async fn statements_take_parameters_and_each_call_is_one_transaction() {
    let (node, sql, client) = start().await;
    client.execute("CREATE TABLE t (n int PRIMARY KEY, at timestamptz, tags jsonb)", &[]).await.unwrap();
    let insert = "INSERT INTO t VALUES ($1, $2, $3) RETURNING *";
    let returned = client.query(insert, &[&1_i64, &"2024-01-01 01:00+01", &None::<&str>]).await;
    assert_eq!(row_strings(returned).await, ["1|2024-01-01T00:00:00Z|"]);

    let insert = client.prepare("INSERT INTO t (n) VALUES ($1)").await.unwrap();
    assert_eq!(insert.parameters().field(0).data_type(), &DataType::Int32);
    assert_eq!(insert.execute_many(&numbers(2..5)).await, Ok(3));
    let error = insert.execute_many(&numbers([5, 1])).await.unwrap_err();
    assert_eq!((&*error.sqlstate, error.detail.as_deref()), ("23505", Some("Key (n)=(1) already exists.")));
    assert_eq!(insert.execute(&[]).await.unwrap_err().sqlstate, "42P02");
    for (statement, sqlstate) in [
        ("DELETE FROM t; SELECT 1 / 0", "22012"),
        ("SELECT * FROM nowhere", "42P01"),
        ("SELEC", "42601"),
        ("BEGIN", "0A000"),
        ("SET TIME ZONE 'CET'", "0A000"),
        ("COPY t FROM STDIN", "0A000"),
        (&format!("SELECT '{}'::int", "ü".repeat(50_000)), "22P02"),
    ] {
        assert_eq!(client.execute(statement, &[]).await.unwrap_err().sqlstate, sqlstate, "{statement}");
    }
    assert_eq!(sql.one("SELECT count(*) FROM t").await, "4");

    let select = client.prepare("SELECT n FROM t WHERE n = ANY($1::int[]) ORDER BY n").await.unwrap();
    assert_eq!(row_strings(select.query(&[&vec![2, 4, 9]]).await).await, ["2", "4"]);
    let mut empty = select.query(&[&vec![9]]).await.unwrap();
    assert_eq!((&empty.schema(), empty.try_next().await), (select.columns(), Ok(None)));
    let computed = "SELECT sum(n::bigint), avg(n), array_agg(n ORDER BY n), NULL, 'a' || 'b', ARRAY[1.50] FROM t";
    assert_eq!(row_strings(client.query(computed, &[]).await).await, ["10|2.5000000000000000|[1, 2, 3, 4]||ab|[1.50]"]);
    let square = client.query("SELECT $1::int[]::text, '[0:1]={1,2}'::int[]", &[&vec![vec![1, 2], vec![3, 4]]]).await;
    assert_eq!(row_strings(square).await, ["{{1,2},{3,4}}|[1, 2]"]);
    let ragged = client.execute("SELECT $1::int[]::text", &[&vec![vec![1, 2], vec![3]]]).await;
    assert_eq!(ragged.unwrap_err().sqlstate, "2202E");
    let sent = async { client.query("SELECT ARRAY[[1]]", &[]).await?.try_next().await };
    assert_eq!(sent.await.unwrap_err().sqlstate, "0A000");
    for catalog in ["pg_class", "pg_index", "pg_type", "pg_proc", "pg_constraint", "pg_stat_activity"] {
        assert_ne!(client.execute(&format!("SELECT * FROM {catalog}"), &[]).await.unwrap(), 0, "{catalog}");
    }
    node.assert_no_panic();
}

#[tokio::test]
async fn a_query_ends_when_it_is_dropped_canceled_or_late() {
    let (mut node, sql, client) = start().await;
    let mut unread = client.query(ENDLESS, &[]).await.unwrap();
    unread.try_next().await.unwrap().unwrap();
    assert_eq!(client.execute("SELECT * FROM generate_series(1, 1000000)", &[]).await, Ok(1_000_000));
    assert_eq!(sql.one(RUNNING).await, "1");
    drop(unread);
    wait_for(&sql, RUNNING, "0").await;

    let rows = client.query(ENDLESS, &[]).await.unwrap();
    assert_eq!(sql.one(&RUNNING.replace("count(*)", "pg_cancel_backend(pid)")).await, "t");
    assert_eq!(rows.into_batch().await.unwrap_err().sqlstate, "57014");

    let silent = format!("{ENDLESS} WHERE n % 7 = 9");
    let late = client.with_deadline(Duration::from_millis(200)).execute(&silent, &[]).await.unwrap_err();
    assert!(late.is_outcome_unknown() && late.message.contains("deadline"), "{late}");
    wait_for(&sql, RUNNING, "0").await;

    sql.run("ALTER ROLE meridian SET statement_timeout = '200ms'").await;
    assert_eq!(client.execute(&silent, &[]).await.unwrap_err().message, "canceling statement due to statement timeout");
    assert_eq!(tokio::task::spawn_blocking(move || node.stop()).await.unwrap(), Some(0));
}

#[tokio::test]
async fn repeated_strings_are_sent_once_and_decoded() {
    let (_node, sql, client) = start().await;
    // The third column has the bytes of one run, but not its widths.
    let query = "SELECT repeat('ü', n / 300), CASE n WHEN 700 THEN 'b' ELSE 'a' END, \
        CASE n WHEN 500 THEN '' WHEN 501 THEN 'aa' ELSE 'a' END, n::text FROM generate_series(1, 1000) n ORDER BY n + 0";
    assert_eq!(row_strings(client.query(query, &[]).await).await, sql.rows(query).await);
    let batch = client.query(query, &[]).await.unwrap().into_batch().await.unwrap();
    assert_eq!(&batch.schema(), client.prepare(query).await.unwrap().columns());
    assert!(encode_batch(&pack_runs(&batch).unwrap()).unwrap().len() < encode_batch(&batch).unwrap().len() / 2);
}
