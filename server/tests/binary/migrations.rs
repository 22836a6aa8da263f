//! Schema changes beside other sessions, and over crashes: DDL and rows of a transaction are one commit (R16).

use std::cell::Cell;
use std::time::{Duration, Instant};

use crate::common::{PATIENCE, ServerCluster, ServerNode, SqlClient, sqlstate_of};

async fn table(sql: &SqlClient) {
    sql.run(
        "CREATE TABLE t (time int NOT NULL, v int); SELECT create_hypertable('t', 'time', chunk_time_interval => 1)",
    )
    .await;
    sql.run("INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)").await;
}

/// Changes rows, columns and a view. A state in which the view's number differs from the rows is torn.
fn migration(number: usize) -> String {
    format!(
        "ALTER TABLE t ADD w int; UPDATE t SET w = {number}; ALTER TABLE t DROP v; ALTER TABLE t RENAME w TO v; \
         CREATE OR REPLACE VIEW version AS SELECT {number} AS n"
    )
}

const IS_WHOLE: &str = "SELECT count(*) = 3 AND bool_and(v IS NOT DISTINCT FROM n) FROM t, version";

#[tokio::test]
async fn readers_see_ddl_and_rows_together() {
    let cluster = ServerCluster::start(2, 2);
    let (writer, reader) = (cluster.connect().await, cluster.access[1].connect().await);
    table(&writer).await;
    writer.run(&migration(0)).await;
    let is_done = Cell::new(false);
    let writing = async {
        for number in 1..40 {
            // No table is fenced for this one, so only the commit orders it.
            let light = format!("UPDATE t SET v = {number}; CREATE OR REPLACE VIEW version AS SELECT {number} AS n");
            writer.run(&if number % 4 == 0 { migration(number) } else { light }).await;
        }
        is_done.set(true);
    };
    tokio::join!(writing, async {
        while !is_done.get() {
            assert_eq!(reader.one(IS_WHOLE).await, "t");
        }
    });
}

#[tokio::test]
async fn a_crash_during_commit_leaves_all_or_nothing() {
    let mut node = ServerNode::start();
    let sql = node.connect().await;
    table(&sql).await;
    sql.run(&format!("BEGIN; {}", migration(0))).await;
    let started = Instant::now();
    sql.run("COMMIT").await;
    let commit = started.elapsed();
    for number in 1..=6 {
        let sql = node.connect().await;
        sql.run(&format!("BEGIN; {}", migration(number))).await;
        // The crashes are spread over the time of a commit.
        let answer = tokio::time::timeout(commit * number as u32 / 7, sql.run("COMMIT")).await;
        node.restart();
        let sql = node.connect().await;
        assert_eq!(sql.one(IS_WHOLE).await, "t", "crash {number}");
        assert!(answer.is_err() || sql.one("SELECT n FROM version").await == number.to_string());
    }
}

#[tokio::test]
async fn a_table_whose_rows_were_all_replaced_is_purged_and_changed_again() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    // More rows than a row group has, and more bytes than one write takes.
    sql.run("CREATE TABLE t AS SELECT n, repeat('x', 700) AS s FROM generate_series(1, 100000) n").await;
    sql.run("UPDATE t SET n = n + 1").await;
    sql.run("ALTER TABLE t ADD PRIMARY KEY (n)").await;
    sql.run("UPDATE t SET n = n + 1").await;
    assert_eq!(sql.one("SELECT count(*), min(n), max(n) FROM t").await, "100000|3|100002");
}

#[tokio::test]
async fn rejected_ddl_rolls_back_rows() {
    let node = ServerNode::start();
    let (sql, other) = (node.connect().await, node.connect().await);
    table(&sql).await;
    sql.run("BEGIN; DELETE FROM t; CREATE TABLE u AS SELECT 1 AS mine").await;
    other.run("CREATE TABLE u (theirs int)").await;
    assert_eq!(sql.fail("COMMIT").await.0, "42P07");
    assert_eq!(sql.one("SELECT count(*), (SELECT count(theirs) FROM u) FROM t").await, "3|0");
}

#[tokio::test]
async fn schema_changes_and_writers_wait_for_one_another() {
    let node = ServerNode::start();
    let (sql, other) = (node.connect().await, node.connect().await);
    table(&sql).await;
    other.run("SET lock_timeout = 100").await;
    sql.run("BEGIN; INSERT INTO t VALUES (1, NULL)").await;
    assert_eq!(other.fail("ALTER TABLE t ALTER v SET NOT NULL").await.0, "55P03");
    sql.run("ROLLBACK; BEGIN").await;
    sql.client.execute("INSERT INTO t VALUES (1, $1)", &[&None::<i32>]).await.unwrap();
    assert_eq!(other.fail("ALTER TABLE t ADD w int").await.0, "55P03");
    sql.run("COMMIT").await;
    assert_eq!(other.fail("ALTER TABLE t ALTER v SET NOT NULL").await.0, "23502");

    sql.run("BEGIN; ALTER TABLE t ADD CHECK (v < 5)").await;
    for statement in ["INSERT INTO t VALUES (9, 9)", "SELECT * FROM t", "DROP TABLE t"] {
        assert_eq!(other.fail(statement).await.0, "55P03", "{statement}");
    }
    other.run("RESET lock_timeout").await;
    let (rejected, ()) = tokio::join!(other.try_rows("INSERT INTO t VALUES (9, 9)"), sql.run("COMMIT"));
    assert_eq!(sqlstate_of(&rejected.unwrap_err()), "23514");
}

#[tokio::test]
async fn temporary_tables_are_private_and_end_with_their_session() {
    let mut node = ServerNode::start();
    for crashes in [false, true] {
        let (sql, other) = (node.connect().await, node.connect().await);
        sql.run("CREATE TEMP TABLE t AS SELECT 1 AS v").await;
        let schema = sql.one("SELECT pg_my_temp_schema()::regnamespace").await;
        assert_eq!(other.fail("SELECT * FROM t").await.0, "42P01");
        assert_eq!(other.fail(&format!("SELECT * FROM {schema}.t")).await.0, "42P01");
        assert!(has_chunks(&node));
        if crashes {
            node.restart();
        }
        drop(sql);
        let deadline = Instant::now() + PATIENCE;
        while has_chunks(&node) {
            assert!(Instant::now() < deadline, "the table's chunk stays");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

fn has_chunks(node: &ServerNode) -> bool {
    let (_, metrics) = node.get("/metrics").unwrap();
    metrics.lines().any(|line| line.starts_with("meridian_shard_chunks") && !line.ends_with(" 0"))
}
