//! A snapshot holds no commit that came after it, also in tables that its reader has not read yet.

use std::pin::pin;

use bytes::Bytes;
use futures::SinkExt;

use crate::common::{ServerNode, SqlClient};

/// Takes a snapshot, and reads no table with it.
const SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1";
const WAITING: &str = "SELECT count(*) FROM pg_stat_activity WHERE cardinality(pg_blocking_pids(pid)) > 0";

async fn start() -> (ServerNode, SqlClient, SqlClient, SqlClient) {
    let node = ServerNode::start_with(&["--shards", "1"]);
    let (reader, writer, third) = (node.connect().await, node.connect().await, node.connect().await);
    (node, reader, writer, third)
}

#[tokio::test]
async fn a_snapshot_has_no_child_without_its_parent() {
    let (_node, reader, writer, third) = start().await;
    third.run("CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (p int REFERENCES parent)").await;
    third.run("INSERT INTO parent VALUES (0); INSERT INTO child VALUES (0)").await;
    let mut copy = pin!(writer.client.copy_in::<_, Bytes>("COPY child FROM STDIN").await.unwrap());
    reader.run(SNAPSHOT).await;
    assert_eq!(reader.rows("SELECT id FROM parent").await, ["0"]);
    third.run("INSERT INTO parent VALUES (1)").await;
    copy.send(Bytes::from_static(b"1\n")).await.unwrap();
    assert_eq!(copy.finish().await.unwrap(), 1);
    assert_eq!(reader.rows("SELECT p FROM child").await, ["0"]);
    assert_eq!(third.rows("SELECT p FROM child ORDER BY p").await, ["0", "1"]);
}

#[tokio::test]
async fn a_commit_after_the_first_query_of_a_reader_is_not_visible_to_it() {
    let (_node, reader, writer, _) = start().await;
    for change in [
        "INSERT INTO t VALUES (2)",
        "DELETE FROM t",
        "UPDATE t SET v = 2",
        "TRUNCATE t",
        "INSERT INTO u VALUES (2); DELETE FROM t WHERE v = 1",
    ] {
        writer.run("DROP TABLE IF EXISTS t, u; CREATE TABLE t (v int); CREATE TABLE u (v int)").await;
        writer.run("INSERT INTO t VALUES (1)").await;
        writer.run(&format!("BEGIN; {change}")).await;
        reader.run(SNAPSHOT).await;
        writer.run("COMMIT").await;
        assert_eq!(reader.rows("SELECT v FROM t UNION ALL SELECT v FROM u").await, ["1"], "{change}");
        reader.run("COMMIT").await;
        assert_ne!(reader.rows("SELECT v FROM t").await, ["1"], "{change}");
    }
}

#[tokio::test]
async fn a_statement_that_waited_for_a_reader_commits_after_its_snapshot() {
    let (_node, reader, writer, holder) = start().await;
    let advisory = "SELECT pg_advisory_xact_lock(1)";
    for (lock, change) in [
        (advisory, "INSERT INTO t SELECT 2 WHERE pg_advisory_xact_lock(1)::text = ''"),
        (advisory, "DELETE FROM t WHERE pg_advisory_xact_lock(v)::text = ''"),
        ("SELECT * FROM t FOR UPDATE", "DELETE FROM t WHERE v = 1"),
        ("SELECT * FROM t FOR UPDATE", "DELETE FROM t"),
        ("SELECT * FROM t FOR UPDATE", "UPDATE t SET v = 2"),
    ] {
        writer.run("DROP TABLE IF EXISTS t; CREATE TABLE t (v int)").await;
        writer.run("INSERT INTO t VALUES (1)").await;
        holder.run(&format!("BEGIN; {lock}")).await;
        let release = async {
            reader.wait_for(WAITING, &["1"]).await;
            reader.run(SNAPSHOT).await;
            holder.run("ROLLBACK").await;
        };
        tokio::join!(writer.run(change), release);
        assert_eq!(reader.rows("SELECT v FROM t").await, ["1"], "{change}");
        reader.run("COMMIT").await;
        assert_ne!(reader.rows("SELECT v FROM t").await, ["1"], "{change}");
    }
}
