//! The purge of deleted rows, with a short history: it takes no committed row, and ends no snapshot early.

use crate::common::{ServerCluster, ServerNode, snapshot, until};

fn start(history: &str) -> ServerNode {
    ServerNode::start_with(&["--set", &format!("data.history={history}")])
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
    sql.run("SELECT purge_deleted_rows('t')").await;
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

// covers function: purge_deleted_rows
#[tokio::test]
async fn a_few_deleted_rows_stay_until_a_purge_is_forced_on_every_replica() {
    let cluster = ServerCluster::start_with(1, 2, &["--set=data.history=0s", "--set=data.purge_delay=1h"]);
    let sql = cluster.connect().await;
    sql.run(
        "CREATE TABLE t (id int NOT NULL, note text);
         SELECT create_distributed_hypertable('t', 'id', chunk_time_interval => 100000, replication_factor => 2);
         ALTER TABLE t SET (timescaledb.compress);
         INSERT INTO t SELECT n, md5(n::text) FROM generate_series(1, 30000) n",
    )
    .await;
    sql.run("SELECT compress_chunk(c) FROM show_chunks('t') c").await;
    for node in &cluster.data {
        until("the compression", || node.log().contains("compressed chunk")).await;
    }

    // The time is the subject: a purge that ignored the delay would have run.
    sql.run("DELETE FROM t WHERE id IN (7, 20000)").await;
    sql.run("SELECT pg_sleep(2.5)").await;
    let has_purged = |node: &ServerNode| node.log().contains("removed deleted rows");
    assert!(!cluster.data.iter().any(has_purged));
    assert_eq!(sql.one("SELECT approximate_row_count('t')").await, "29998");

    sql.run("CREATE ROLE guest; GRANT ALL ON t TO guest; SET ROLE guest").await;
    assert_eq!(sql.fail("SELECT purge_deleted_rows('t')").await.0, "42501");
    sql.run("RESET ROLE").await;
    assert_eq!(sql.one("SELECT purge_deleted_rows('t')").await, "1");
    for node in &cluster.data {
        until("the purge", || has_purged(node)).await;
    }
    assert_eq!(sql.one("SELECT purge_deleted_rows(c) FROM show_chunks('t') c").await, "0");
    assert_eq!(sql.one("SELECT count(*), approximate_row_count('t') FROM t").await, "29998|29998");
}

#[tokio::test]
async fn a_forced_purge_leaves_the_deleted_values_in_no_file_of_any_node() {
    const SECRET: &str = "q7-Zx9_kW2";
    let has_secret = |node: &ServerNode| {
        let is_secret = |window: &[u8]| window == SECRET.as_bytes();
        snapshot(node.directory()).iter().any(|(_, bytes)| bytes.windows(SECRET.len()).any(is_secret))
    };
    let mut cluster = ServerCluster::start_with(1, 2, &["--set=data.wal_file=1MiB"]);
    let sql = cluster.connect().await;
    sql.run(
        "CREATE TABLE t (id int NOT NULL, note text); CREATE TABLE other AS SELECT 1 AS id;
         SELECT create_distributed_hypertable('t', 'id', chunk_time_interval => 10, replication_factor => 2)",
    )
    .await;
    sql.run(&format!("INSERT INTO t VALUES (1, '{SECRET}'), (2, 'kept'), (11, '{SECRET}'), (12, '{SECRET}')")).await;
    sql.run("DELETE FROM t WHERE id IN (1, 11)").await;
    sql.run("UPDATE t SET note = 'replaced' WHERE id = 12").await;
    cluster.kill_all();
    assert!(cluster.data.iter().all(has_secret));

    cluster.run_all();
    let sql = cluster.connect().await;
    assert_eq!(sql.one("SELECT purge_deleted_rows('t')").await, "2");
    cluster.kill_all();
    assert!(!cluster.nodes().any(|node| has_secret(node)));

    cluster.run_all();
    let sql = cluster.connect().await;
    assert_eq!(sql.rows("SELECT * FROM t ORDER BY id").await, ["2|kept", "12|replaced"]);
    assert_eq!(sql.one("SELECT count(*) FROM other").await, "1");
}

#[tokio::test]
async fn counts_of_rows_leave_out_the_deleted_and_replaced_ones() {
    let node = start("10min");
    let sql = node.connect().await;
    sql.run("CREATE TABLE z (a int, b text); INSERT INTO z SELECT generate_series(1, 1000), 'x'").await;
    let counts = "SELECT approximate_row_count('z'), n_live_tup FROM pg_stat_user_tables WHERE relname = 'z'";

    sql.run("UPDATE z SET b = 'y'").await;
    sql.run("UPDATE z SET b = 'z'").await;
    sql.wait_for(counts, &["1000|1000"]).await;

    sql.run("DELETE FROM z").await;
    sql.run("INSERT INTO z VALUES (1, 'x'), (2, 'x')").await;
    sql.wait_for(counts, &["2|2"]).await;
}
