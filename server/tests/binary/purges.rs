//! The purge of deleted rows, with a short history: it takes no committed row, and ends no snapshot early.

use crate::common::{ServerNode, SqlClient, until};

fn start(history: &str) -> ServerNode {
    ServerNode::start_with(&["--set", &format!("data.history={history}")])
}

/// Waits until the chunks of the hypertable store this many rows, deleted ones included.
async fn until_stored(sql: &SqlClient, table: &str, rows: u64) {
    sql.wait_for(&format!("SELECT approximate_row_count('{table}')"), &[&rows.to_string()]).await;
}

#[tokio::test]
async fn rows_that_equal_deleted_ones_outlive_the_purge() {
    let mut node = start("1s");
    let sql = node.connect().await;
    sql.run(
        "CREATE TABLE t (id int PRIMARY KEY, v int); SELECT create_hypertable('t', 'id', chunk_time_interval => 9)",
    )
    .await;
    sql.run("INSERT INTO t VALUES (1, 10), (2, 20), (3, 30), (4, 40), (5, 50)").await;
    sql.run(
        "BEGIN; UPDATE t SET v = 11 WHERE id = 1; SELECT pg_sleep(0.3); UPDATE t SET v = 20 WHERE id = 2;
         INSERT INTO t VALUES (3, 30) ON CONFLICT (id) DO UPDATE SET v = excluded.v;
         UPDATE t SET v = 41 WHERE id = 4; UPDATE t SET v = 40 WHERE id = 4;
         DELETE FROM t WHERE id = 5; INSERT INTO t VALUES (5, 50); COMMIT",
    )
    .await;
    let expected = ["1|11", "2|20", "3|30", "4|40", "5|50"];
    until("the purge", || node.log().contains("removed deleted rows")).await;
    assert_eq!(sql.rows("SELECT * FROM t ORDER BY id").await, expected);
    until_stored(&sql, "t", 5).await;
    node.restart();
    assert_eq!(node.connect().await.rows("SELECT * FROM t ORDER BY id").await, expected);
}

#[tokio::test]
async fn a_snapshot_lasts_for_the_history_after_a_late_commit() {
    let node = start("4s");
    let (writer, reader) = (node.connect().await, node.connect().await);
    writer.run("CREATE TABLE t (id int); INSERT INTO t VALUES (1), (2)").await;
    writer.run("BEGIN; DELETE FROM t WHERE id = 1; SELECT pg_sleep(4.5)").await;
    reader.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT * FROM t").await;
    writer.run("COMMIT; SELECT pg_sleep(1.5)").await;
    assert_eq!(reader.one("SELECT count(*) FROM t").await, "2");
    until("the purge", || node.log().contains("removed deleted rows")).await;
    assert_eq!(reader.fail("SELECT count(*) FROM t").await.0, "72000");
}

#[tokio::test]
async fn an_update_of_one_row_keeps_little_memory() {
    let node = start("10min");
    let sql = node.connect().await;
    sql.run("CREATE TABLE u (id int, n bigint); INSERT INTO u SELECT generate_series(1, 60000), 0").await;
    let update = async |ids: std::ops::Range<u32>| {
        for id in ids {
            sql.run(&format!("UPDATE u SET n = n + 1 WHERE id = {id}")).await;
        }
        node.memory_bytes("RssAnon")
    };
    let (before, after) = (update(1..50).await, update(50..550).await);
    // Four bytes for each row of a batch would be 16 MB.
    assert!(after < before + (8 << 20), "{before} bytes became {after}");
}

#[tokio::test]
async fn changes_that_outgrow_their_memory_are_rejected_and_change_nothing() {
    let node = ServerNode::start_with(&["--set", "data.deletion_memory=64KiB"]);
    let sql = node.connect().await;
    sql.run("CREATE TABLE u (id int, n int); INSERT INTO u SELECT generate_series(1, 5000), 0").await;
    let (sqlstate, message) = sql.fail("UPDATE u SET n = 1").await;
    assert!(sqlstate == "53200" && message.contains("data.deletion_memory"), "{sqlstate} {message}");
    sql.run("UPDATE u SET n = 1 WHERE id <= 1000").await;
    assert_eq!(sql.one("SELECT count(*), sum(n) FROM u").await, "5000|1000");
}
