//! Batching, types and errors of the Rust SDK's writer.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::FutureExt;
use meridian_client::arrow::array::{
    ArrayRef, BooleanArray, Date32Array, Float64Array, Int64Array, RecordBatch, StringArray, Time64MicrosecondArray,
    TimestampSecondArray,
};
use meridian_client::{Report, Row, WriterOptions};

use super::{Number, numbers, start, wait_for};

#[derive(Row)]
struct Everything<'a> {
    time: SystemTime,
    #[meridian(rename = "Is On")]
    is_on: bool,
    small: i64,
    r#type: Option<String>,
    amount: &'a str,
    price: f64,
    tags: &'a str,
    id: [u8; 16],
    raw: Vec<u8>,
    list: Vec<Option<i32>>,
    pause: Duration,
}

fn rejected(report: &Report) -> Vec<(u64, &str)> {
    report.rejected.iter().map(|rejected| (rejected.row, rejected.error.sqlstate.as_str())).collect()
}

#[tokio::test]
async fn typed_rows_are_stored_as_sql_would_and_results_can_be_written_back() {
    let (node, sql, client) = start().await;
    sql.run(
        "CREATE TABLE t (number serial, time timestamptz, \"Is On\" bool, small int2, type varchar(3), amount numeric, \
         price numeric(5,2), tags jsonb, id uuid, raw bytea, list int8[], pause interval, \
         day date DEFAULT '2024-02-29', noon time DEFAULT '12:00')",
    )
    .await;
    let row = Everything {
        time: UNIX_EPOCH - Duration::from_millis(1500),
        is_on: true,
        small: -7,
        r#type: None,
        amount: "1.500",
        price: 2.345,
        tags: r#"{"b":1,  "a":2}"#,
        id: [0xab; 16],
        raw: vec![0, 255],
        list: vec![Some(1), None],
        pause: Duration::from_secs(90),
    };
    let mut writer = client.writer("public.T");
    writer.write(&row).await.unwrap();
    assert_eq!(writer.flush().await.unwrap().into_result(), Ok(1));
    let read = client.query("SELECT * FROM t", &[]).await.unwrap().into_batch().await.unwrap();
    writer.write_batch(&read).await.unwrap();
    assert_eq!(writer.close().await.unwrap().into_result(), Ok(1));
    let expected = "1|1969-12-31 23:59:58.5+00|t|-7|-|1.500|2.35|{\"a\": 2, \"b\": 1}|\
                    abababab-abab-abab-abab-abababababab|\\x00ff|{1,NULL}|00:01:30|2024-02-29|12:00:00";
    assert_eq!(sql.rows("SELECT * FROM t").await, [expected; 2]);
    node.assert_no_panic();
}

#[tokio::test]
async fn invalid_value_rejects_only_its_row() {
    let (node, sql, client) = start().await;
    let cases: [(&str, ArrayRef, &str); 11] = [
        ("int2", Arc::new(Int64Array::from(vec![1, 40_000])), "22003"),
        ("int4 NOT NULL", Arc::new(Int64Array::from(vec![Some(1), None])), "23502"),
        ("int8", Arc::new(Float64Array::from(vec![1e16, 1.5])), "22003"),
        ("real", Arc::new(Float64Array::from(vec![0.1, 1e300])), "22003"),
        ("numeric(3,1)", Arc::new(Int64Array::from(vec![99, 100])), "22003"),
        ("text", Arc::new(StringArray::from(vec!["a", "a\0"])), "22021"),
        ("varchar(2)", Arc::new(StringArray::from(vec!["ab", "abc"])), "22001"),
        ("jsonb", Arc::new(StringArray::from(vec!["{}", "{"])), "22P02"),
        ("timestamptz", Arc::new(TimestampSecondArray::from(vec![0, i64::MAX])), "22008"),
        ("date", Arc::new(Date32Array::from(vec![i32::MAX, i32::MIN + 1])), "22008"),
        ("time", Arc::new(Time64MicrosecondArray::from(vec![0, -1])), "22008"),
    ];
    for (sql_type, values, sqlstate) in cases {
        sql.run(&format!("CREATE TABLE t (v {sql_type})")).await;
        let mut writer = client.writer("t");
        writer.write_batch(&RecordBatch::try_from_iter([("v", values)]).unwrap()).await.unwrap();
        assert_eq!(rejected(&writer.close().await.unwrap()), [(1, sqlstate)], "{sql_type}");
        assert_eq!(sql.one("SELECT count(v) FROM t").await, "1", "{sql_type}");
        sql.run("DROP TABLE t").await;
    }
    node.assert_no_panic();
}

#[tokio::test]
async fn rows_that_violate_constraints_are_reported_by_position() {
    let (_node, sql, client) = start().await;
    sql.run("CREATE TABLE known (n bigint PRIMARY KEY); INSERT INTO known SELECT generate_series(0, 20)").await;
    sql.run("CREATE TABLE t (n bigint PRIMARY KEY REFERENCES known CHECK (n <> 13)); INSERT INTO t VALUES (3)").await;
    let mut writer = client.writer_with("t", WriterOptions { batch_rows: 6, ..WriterOptions::default() });
    writer.write_batch(&numbers([1, 2, 3, 4, 1, 5, 6, 99, 7, 13, 8, 9])).await.unwrap();
    let report = writer.close().await.unwrap();
    assert_eq!(rejected(&report), [(2, "23505"), (4, "23505"), (7, "23503"), (9, "23514")]);
    assert_eq!((report.rows_written, &*sql.one("SELECT count(*), sum(n) FROM t").await), (8, "9|45"));
}

#[tokio::test]
async fn a_failed_writer_says_why_and_returns_its_rows() {
    let (_node, sql, client) = start().await;
    sql.run("CREATE TABLE t (n int2)").await;
    let flags = |name| RecordBatch::try_from_iter([(name, Arc::new(BooleanArray::from(vec![true])) as _)]).unwrap();
    let huge = RecordBatch::try_from_iter([("n", Arc::new(StringArray::from(vec!["1".repeat(33 << 20)])) as _)]);
    for (table, rows, sqlstate) in [
        ("nowhere", numbers([1]), "42P01"),
        ("t; DROP TABLE t", numbers([1]), "42602"),
        ("t", flags("other"), "42703"),
        ("t", flags("n"), "42804"),
        ("t", huge.unwrap(), "54000"),
        ("t", numbers(32_000..34_000), "22003"),
    ] {
        let mut writer = client.writer(table);
        writer.write_batch(&rows).await.unwrap();
        assert_eq!(writer.flush().await.unwrap_err().sqlstate, sqlstate);
        assert_eq!(writer.write(&Number { n: 1 }).await.unwrap_err().sqlstate, sqlstate);
        assert!(writer.abort().await == (Report::default(), vec![rows]), "{sqlstate}");
    }
    assert_eq!(sql.one("SELECT count(*) FROM t").await, "0");
}

#[tokio::test]
async fn batches_leave_by_rows_bytes_or_age() {
    let (_node, sql, client) = start().await;
    let patient = WriterOptions { linger: Duration::MAX, ..WriterOptions::default() };
    for (options, sent) in [
        (WriterOptions { batch_rows: 3, ..patient }, "3"),
        (WriterOptions { batch_bytes: 32, ..patient }, "4"),
        (WriterOptions::default(), "5"),
    ] {
        sql.run("CREATE TABLE t (n bigint)").await;
        let mut writer = client.writer_with("t", options);
        for n in 0..5 {
            writer.write(&Number { n }).await.unwrap();
        }
        wait_for(&sql, "SELECT count(*) FROM t", sent).await;
        drop(writer);
        wait_for(&sql, "SELECT count(*) FROM t", "5").await;
        sql.run("DROP TABLE t").await;
    }
}

#[tokio::test]
async fn a_full_queue_holds_the_caller_back() {
    let (_node, sql, client) = start().await;
    sql.run("CREATE TABLE t (n bigint PRIMARY KEY)").await;
    sql.run("BEGIN; INSERT INTO t VALUES (0)").await;
    let options = WriterOptions { batch_rows: 1, queue_batches: 2, concurrency: 1, ..WriterOptions::default() };
    let mut writer = client.writer_with("t", options);
    for n in 0..3 {
        writer.write(&Number { n }).await.unwrap();
    }
    assert_eq!(writer.try_write(&Number { n: 3 }).unwrap_err().sqlstate, "53000");
    assert_eq!(writer.write(&Number { n: 3 }).now_or_never(), None);
    sql.run("ROLLBACK").await;
    writer.write(&Number { n: 3 }).await.unwrap();
    assert_eq!(writer.close().await.unwrap().into_result(), Ok(4));
}
