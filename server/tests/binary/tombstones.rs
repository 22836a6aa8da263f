//! Equal rows that a statement did not choose outlive its tombstones (R19). `scenarios/equal_rows.sql` has the
//! statements that PostgreSQL can judge.

use crate::common::{ServerCluster, ServerNode, until};

#[tokio::test]
async fn unchosen_duplicates_survive_crash_and_purge() {
    let mut node = ServerNode::start_with(&["--set", "data.history=3s"]);
    let (sql, other) = (node.connect().await, node.connect().await);
    sql.run("CREATE TABLE t (id int); INSERT INTO t VALUES (1), (1), (2)").await;
    sql.run("BEGIN ISOLATION LEVEL REPEATABLE READ; INSERT INTO t VALUES (3)").await;
    other.run("INSERT INTO t VALUES (2)").await;
    sql.run("WITH kept AS (INSERT INTO t SELECT DISTINCT * FROM t) DELETE FROM t; COMMIT").await;
    let (query, expected) = ("SELECT * FROM t ORDER BY id", ["1", "2", "2", "3"]);
    assert_eq!(sql.rows(query).await, expected);
    node.kill();
    node.run();
    node.wait_ready();
    let sql = node.connect().await;
    assert_eq!(sql.rows(query).await, expected);
    until("the purge", || node.log().contains("removed deleted rows")).await;
    assert_eq!(sql.rows(query).await, expected);
}

#[tokio::test]
async fn an_update_by_node_keeps_the_rows_that_it_has_moved_onto_equal_ones() {
    let cluster = ServerCluster::start(1, 3);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE t (time timestamptz NOT NULL, dev int); SELECT create_hypertable('t', 'time', 'dev', 6)")
        .await;
    sql.run("INSERT INTO t SELECT '2024-01-01Z', generate_series(1, 40)").await;
    sql.run("CALL distributed_exec('UPDATE t SET dev = dev + 1')").await;
    assert_eq!(sql.rows("SELECT count(*), count(DISTINCT dev), min(dev), max(dev) FROM t").await, ["40|40|2|41"]);
}

#[tokio::test]
async fn a_bulk_upsert_locks_and_replaces_just_its_rows() {
    let node = ServerNode::start();
    let (sql, other) = (node.connect().await, node.connect().await);
    sql.run("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT generate_series(1, 4000), 0").await;

    let upsert = "INSERT INTO t SELECT generate_series(1, 3000), 1 ON CONFLICT (id) DO UPDATE SET n = t.n + 1";
    sql.run(&format!("BEGIN; {upsert}; {upsert}; SAVEPOINT s; DELETE FROM t WHERE id > 2000; ROLLBACK TO s")).await;
    let free = "SELECT count(*), min(id) FROM (SELECT id FROM t FOR UPDATE SKIP LOCKED) free";
    other.wait_for(free, &["1000|3001"]).await;

    sql.run("COMMIT").await;
    assert_eq!(other.rows("SELECT n, count(*) FROM t GROUP BY n ORDER BY n").await, ["0|1000", "2|3000"]);
}
