//! COPY: its forms, and lines that are wrong.

use futures::TryStreamExt;

use crate::common::{ServerNode, sqlstate_of};

#[tokio::test]
async fn text_and_csv_are_read_as_postgresql_reads_them() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (id int, name text, value float8)").await;
    assert_eq!(sql.copy("COPY t FROM STDIN", "1\tone\t1.5\n2\t\\N\t\\N\n3\ta\\tb\\\\\t-3\n").await.unwrap(), 3);
    let csv = "value,id,name\n4.5,4,\"four, \"\"quoted\"\"\"\nNA,5,NA\n,6,\"NA\"\n";
    let error = sql.copy("COPY t (value, id, name) FROM STDIN WITH (FORMAT csv, HEADER, NULL 'NA')", csv).await;
    assert_eq!(sqlstate_of(&error.unwrap_err()), "22P02", "an empty value is no number when NULL is NA");
    let csv = "value,id,name\n4.5,4,\"four, \"\"quoted\"\"\"\nNA,5,NA\n0,6,\"NA\"\n";
    let copied = sql.copy("COPY t (value, id, name) FROM STDIN WITH (FORMAT csv, HEADER, NULL 'NA')", csv).await;
    assert_eq!(copied.unwrap(), 3);
    assert_eq!(
        sql.rows("SELECT id, name, value FROM t ORDER BY id").await,
        ["1|one|1.5", "2|-|-", "3|a\tb\\|-3", "4|four, \"quoted\"|4.5", "5|-|-", "6|NA|0"]
    );
}

#[tokio::test]
async fn bad_line_is_reported_and_rolls_back_copy() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (time timestamptz NOT NULL, id int, name text)").await;
    sql.run("SELECT create_hypertable('t', 'time')").await;
    let good = |count: usize| -> String {
        (1..=count).map(|id| format!("2024-{:02}-01 00:00Z,{id},x\n", 1 + id % 12)).collect()
    };
    let cases = [
        ("2024-01-01 00:00Z,not a number,x\n", "22P02", "line 50001, column id"),
        ("2024-01-01 00:00Z,1\n", "22P04", "line 50001"),
        ("2024-01-01 00:00Z,1,x,more\n", "22P04", "line 50001"),
        ("yesterday-ish,1,x\n", "22007", "line 50001, column time"),
        (",1,x\n", "23502", ""),
        ("2024-01-01 00:00Z,99999999999,x\n", "22003", "line 50001, column id"),
    ];
    for (line, sqlstate, context) in cases {
        let data = good(50_000) + line + &good(10);
        let error = sql.copy("COPY t FROM STDIN WITH (FORMAT csv)", &data).await.unwrap_err();
        let db = error.as_db_error().unwrap_or_else(|| panic!("{line}: {error}"));
        assert_eq!(db.code().code(), sqlstate, "{line}: {db:?}");
        assert!(db.where_().unwrap_or_default().contains(context), "{line}: {:?}", db.where_());
        assert_eq!(sql.one("SELECT count(*) FROM t").await, "0", "after {line}");
    }
    assert_eq!(sql.copy("COPY t FROM STDIN WITH (FORMAT csv)", &good(24)).await.unwrap(), 24);
    assert_eq!(sql.one("SELECT count(*) FROM t").await, "24");
}

#[tokio::test]
async fn disconnect_rolls_back_copy() {
    use futures::SinkExt;
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (id int)").await;
    {
        let other = node.connect().await;
        let sink = other.client.copy_in::<_, bytes::Bytes>("COPY t FROM STDIN").await.unwrap();
        let mut sink = std::pin::pin!(sink);
        for _ in 0..20 {
            sink.send(bytes::Bytes::from("1\n".repeat(10_000))).await.unwrap();
        }
        // Dropped here: the connection closes without CopyDone.
    }
    sql.wait_for("SELECT count(*) FROM pg_stat_activity WHERE pid <> pg_backend_pid()", &["0"]).await;
    assert_eq!(sql.one("SELECT count(*) FROM t").await, "0");
    assert_eq!(sql.copy("COPY t FROM STDIN", "1\n").await.unwrap(), 1);
    assert_eq!(sql.one("SELECT count(*) FROM t").await, "1");
}

#[tokio::test]
async fn a_row_may_refer_to_one_of_a_later_batch() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (id int PRIMARY KEY, parent int REFERENCES t, note text)").await;
    let rows = |count| (1..=count).map(|id| format!("{id}\t20000\t{id:>80}\n")).collect::<Vec<_>>().concat();
    assert_eq!(sqlstate_of(&sql.copy("COPY t FROM STDIN", &rows(9)).await.unwrap_err()), "23503");
    assert_eq!(sql.copy("COPY t FROM STDIN", &rows(20_000)).await.unwrap(), 20_000);
    assert_eq!(sql.one("SELECT count(*) FROM t").await, "20000");
}

#[tokio::test]
async fn rows_are_deleted_only_if_they_were_copied_out() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t AS SELECT '€' AS sign").await;
    let moved = async |encoding: &str| {
        let statement = format!("COPY (DELETE FROM t RETURNING *) TO STDOUT (ENCODING '{encoding}')");
        sql.client.copy_out(&statement).await?.try_collect::<Vec<_>>().await
    };
    assert_eq!(sqlstate_of(&moved("LATIN1").await.unwrap_err()), "22P05");
    assert_eq!(moved("UTF8").await.unwrap().concat(), "€\n".as_bytes());
    assert_eq!(sql.one("SELECT count(*) FROM t").await, "0");
}

#[tokio::test]
async fn a_table_is_copied_out_without_its_generated_columns() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (a int GENERATED ALWAYS AS IDENTITY, b int GENERATED ALWAYS AS (2 * c) STORED, c int)")
        .await;
    sql.run("INSERT INTO t (c) VALUES (5); CREATE VIEW v AS SELECT * FROM t").await;

    for (source, expected) in [("t", "a,c\n1,5\n"), ("t (b)", "b\n10\n"), ("v", "a,b,c\n1,10,5\n")] {
        let statement = format!("COPY {source} TO STDOUT (FORMAT csv, HEADER)");
        let parts: Vec<_> = sql.client.copy_out(&statement).await.unwrap().try_collect().await.unwrap();
        assert_eq!(parts.concat(), expected.as_bytes(), "{source}");
    }
}

#[tokio::test]
async fn volatile_functions_see_the_earlier_lines() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(
        "CREATE TABLE t (name text, n bigint);
         CREATE FUNCTION tally(text) RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM t WHERE name LIKE $1';
         ALTER TABLE t ALTER n SET DEFAULT tally('%'), ADD CHECK (n < 6)",
    )
    .await;
    assert_eq!(sql.copy("COPY t (name) FROM STDIN", "a\nb\n").await.unwrap(), 2);
    assert_eq!(sql.copy("COPY t FROM STDIN WHERE tally(name) = 0", "c\t3\nc\t4\nd\t5\n").await.unwrap(), 2);
    assert_eq!(sqlstate_of(&sql.copy("COPY t (name) FROM STDIN", "e\nf\ng\n").await.unwrap_err()), "23514");
    assert_eq!(sql.rows("SELECT * FROM t ORDER BY name").await, ["a|0", "b|1", "c|3", "d|5"]);
}
