//! Tables that are dropped while in use: no other table suffers, and nobody gets a partial result.

use crate::common::{ServerCluster, ServerNode};

#[tokio::test]
async fn a_table_outlives_a_chunk_that_shared_its_transaction() {
    let node = ServerNode::start();
    let (sql, other) = (node.connect().await, node.connect().await);
    sql.run("CREATE TABLE b (v int)").await;
    sql.run("CREATE TABLE a (v int NOT NULL); SELECT create_hypertable('a', 'v', chunk_time_interval => 1)").await;
    for (end, sqlstate) in [("ROLLBACK", None), ("COMMIT", Some("40001"))] {
        sql.run("BEGIN; INSERT INTO a VALUES (1); INSERT INTO b VALUES (1)").await;
        other.run("SELECT drop_chunks('a', 9)").await;
        assert_eq!(other.one("SELECT count(*) FROM b").await, "0");
        match sqlstate {
            Some(sqlstate) => assert_eq!(sql.fail(end).await.0, sqlstate),
            None => sql.run(end).await,
        }
        assert_eq!(other.one("SELECT count(*) FROM b").await, "0");
    }
}

#[tokio::test]
async fn data_nodes_resolve_intents_of_lost_gateway() {
    let mut cluster = ServerCluster::start(3, 2);
    // Of two voters none can be lost.
    cluster.wait_voters(3);
    let lost = (0..3).find(|index| *index != cluster.leader()).unwrap();
    let left = (0..3).find(|index| *index != lost).unwrap();
    let lost_session = cluster.access[lost].connect().await;
    lost_session.run("CREATE TABLE a (v int); CREATE TABLE b (v int)").await;
    lost_session.run("BEGIN; INSERT INTO a VALUES (1); INSERT INTO b VALUES (1)").await;
    cluster.access[lost].kill();
    let sql = cluster.access[left].connect().await;
    sql.run("DROP TABLE a").await;
    assert_eq!(sql.one("SELECT count(*) FROM b").await, "0");
    sql.run("INSERT INTO b VALUES (2)").await;
    assert_eq!(sql.rows("SELECT v FROM b").await, ["2"]);
    cluster.assert_no_panic();
}

#[tokio::test]
async fn snapshot_does_not_see_recreated_table() {
    let node = ServerNode::start();
    let (reader, other) = (node.connect().await, node.connect().await);
    other.run("CREATE TABLE t (v int); INSERT INTO t VALUES (1), (2), (3)").await;
    reader.run("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    assert_eq!(reader.one("SELECT count(*) FROM t").await, "3");
    other.run("DROP TABLE t").await;
    other.run("CREATE TABLE t (v int)").await;
    assert_eq!(reader.fail("SELECT count(*) FROM t").await.0, "40001");
}

#[tokio::test]
async fn lost_chunk_directory_is_reported_as_damage() {
    // One shard, so that the rows of one table move on the log that holds the other's.
    let mut node =
        ServerNode::start_with(&["--shards", "1", "--set", "data.wal_file=4MiB", "--set", "data.memtable=16MiB"]);
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (time timestamptz NOT NULL, v int)").await;
    sql.run("SELECT create_hypertable('t', 'time')").await;
    sql.run("INSERT INTO t SELECT '2026-01-01', v FROM generate_series(1, 1000) v").await;
    sql.run("ALTER TABLE t SET (timescaledb.compress)").await;
    // The log needs its rows no longer: so few would stay in it alone until it is full.
    sql.run("SELECT compress_chunk(c) FROM show_chunks('t') c").await;
    sql.run("CREATE TABLE filler (v text)").await;
    let shard = node.directory().join("data/shard-0");
    let (directory, first_log) = (shard.join("chunks/1"), shard.join("wal/0000000000000001.wal"));
    // Until the log holds nothing of the table any more. Equal strings would take no room in it.
    while !directory.join("MANIFEST").exists() || first_log.exists() {
        sql.run("INSERT INTO filler SELECT repeat('x', 1000) || n FROM generate_series(1, 4000) n").await;
    }
    drop(sql);
    assert_eq!(node.stop(), Some(0));
    std::fs::remove_dir_all(&directory).unwrap();
    let output = node.run_to_failure();
    let line = output.stderr.lines().last().unwrap();
    assert!(line.contains("chunks/1/MANIFEST is damaged"), "{line}");
}

#[tokio::test]
async fn one_snapshot_notices_dropped_chunks() {
    let node = ServerNode::start();
    let (reader, other) = (node.connect().await, node.connect().await);
    other.run("CREATE TABLE t (time int NOT NULL)").await;
    other.run("SELECT create_hypertable('t', 'time', chunk_time_interval => 1)").await;
    other.run("INSERT INTO t VALUES (1), (2), (3)").await;
    reader.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT drop_chunks('t', 2)").await;
    assert_eq!(reader.one("SELECT count(*) FROM t").await, "2");
    other.run("SELECT drop_chunks('t', 3)").await;
    assert_eq!(reader.fail("SELECT count(*) FROM t").await.0, "40001");
}

#[tokio::test]
async fn lost_wal_is_reported_as_damage() {
    let mut node = ServerNode::start_with(&["--shards", "1"]);
    node.connect().await.run("CREATE TABLE t (v int); INSERT INTO t VALUES (1)").await;
    assert_eq!(node.stop(), Some(0));
    for lost in ["data/shard-0/wal", "data/shard-0"] {
        std::fs::remove_dir_all(node.directory().join(lost)).unwrap();
        let output = node.run_to_failure();
        assert!(output.stderr.contains("shard-0/wal is damaged: the log is missing; if other nodes"), "{output:?}");
    }
}
