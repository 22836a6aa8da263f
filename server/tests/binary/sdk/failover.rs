//! A batch is applied once, whichever answers are lost and whichever nodes die.

use futures::future::try_join_all;
use meridian_client::{Client, WriterOptions};

use super::{numbers, start, url, wait_for};
use crate::common::{ServerCluster, SqlClient, TcpProxy};

const COUNTS: &str = "SELECT count(*), count(DISTINCT n) FROM t";

/// The table has no key, so nothing but the producer's sequence prevents duplicates.
async fn cluster() -> (ServerCluster, SqlClient) {
    let cluster = ServerCluster::start(3, 2);
    cluster.wait_voters(3);
    let sql = cluster.access[2].connect().await;
    sql.run("CREATE TABLE t (time timestamptz NOT NULL DEFAULT now(), n bigint CHECK (n >= 0))").await;
    sql.run("SELECT create_hypertable('t', 'time', 'n', 4)").await;
    (cluster, sql)
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_batch_is_applied_once_after_failover() {
    let (mut cluster, sql) = cluster().await;
    let proxy = TcpProxy::start();
    proxy.lead_to(&cluster.access[0].grpc_address());
    let client = Client::connect(format!("http://{},{}", proxy.address(), url(&cluster.access[1]))).await.unwrap();
    proxy.make_deaf(std::process::id());
    let mut writer = client.writer("t");
    writer.write_batch(&numbers(-1..100)).await.unwrap();
    wait_for(&sql, COUNTS, "100|100").await;
    cluster.access[0].kill();

    let report = writer.close().await.unwrap();
    assert_eq!((report.rows_written, report.rejected.len()), (100, 1));
    assert_eq!(sql.one(COUNTS).await, "100|100");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_outlives_access_nodes_and_data_nodes() {
    let (mut cluster, sql) = cluster().await;
    let client = Client::connect(cluster.access.iter().map(url).collect::<Vec<_>>().join(",")).await.unwrap();
    let mut writer = client.writer_with("t", WriterOptions { batch_rows: 100, ..WriterOptions::default() });
    for batch in 0..100 {
        writer.write_batch(&numbers(batch * 100..(batch + 1) * 100)).await.unwrap();
        match batch {
            20 => cluster.access[0].restart(),
            40 => cluster.access[1].kill(),
            60 => cluster.data[0].restart(),
            80 => cluster.data[1].restart(),
            _ => {}
        }
    }
    assert_eq!(writer.close().await.unwrap().into_result(), Ok(10_000));
    wait_for(&sql, COUNTS, "10000|10000").await;
    cluster.assert_no_panic();
}

#[tokio::test(flavor = "multi_thread")]
async fn deduplication_spans_nodes_and_crashes() {
    let (mut cluster, _) = cluster().await;
    let clients = try_join_all(cluster.access.iter().map(|node| Client::connect(url(node)))).await.unwrap();
    let rows = numbers(0..10);
    for sequence in 1..=10 {
        let racing = clients.iter().map(|client| client.write_once("t", &rows, "log", sequence));
        assert_eq!(try_join_all(racing).await.unwrap().into_iter().filter(|is_new| *is_new).count(), 1);
    }
    cluster.kill_all();
    cluster.run_all();
    let client = &clients[1];
    assert_eq!(client.write_once("t", &rows, "log", 10).await, Ok(false));
    assert_eq!(client.write_once("t", &rows, "log", 9).await.unwrap_err().sqlstate, "55000");
    assert_eq!(client.write_once("t", &numbers([1]), "log", 10).await.unwrap_err().sqlstate, "55000");
    assert_eq!(client.write_once("t", &numbers([10, -1]), "log", 11).await.unwrap_err().sqlstate, "23514");
    assert_eq!(client.write_once("t", &numbers([10]), "log", 11).await, Ok(true));
    wait_for(&cluster.connect().await, COUNTS, "101|11").await;
}

#[tokio::test]
async fn deduplication_survives_a_restore() {
    let store = tempfile::tempdir().unwrap();
    let flags = ["--set", &format!("backup.url=file://{}", store.path().display())];
    let [source, target] = [(); 2].map(|()| crate::common::ServerNode::start_with(&flags));
    source.connect().await.run("CREATE TABLE t (n bigint)").await;
    Client::connect(url(&source)).await.unwrap().write_once("t", &numbers([1]), "log", 1).await.unwrap();
    source.connect().await.run("CALL backup_cluster()").await;
    target.connect().await.run("CALL restore_cluster()").await;
    let client = Client::connect(url(&target)).await.unwrap();
    assert_eq!(client.write_once("t", &numbers([1]), "log", 1).await, Ok(false));
    assert_eq!(client.write_once("t", &numbers([2]), "log", 2).await, Ok(true));
    assert_eq!(target.connect().await.rows("SELECT n FROM t ORDER BY n").await, ["1", "2"]);
}

#[tokio::test]
async fn only_the_latest_batch_of_a_producer_is_kept_and_only_for_a_week() {
    let (mut node, sql, client) = start().await;
    sql.run("CREATE TABLE t (n bigint)").await;
    for (producer, sequence) in [("6 days", 1), ("6 days", 2), ("8 days", 1)] {
        client.write_once("t", &numbers([1]), producer, sequence).await.unwrap();
    }
    sql.run("UPDATE _meridian.producers SET written_at = now() - producer::interval").await;
    node.restart();
    wait_for(&node.connect().await, "SELECT producer, sequence FROM _meridian.producers", "6 days|2").await;
    let client = Client::connect(url(&node)).await.unwrap();
    assert_eq!(client.write_once("t", &numbers([1]), "6 days", 1).await.unwrap_err().sqlstate, "55000");
}
