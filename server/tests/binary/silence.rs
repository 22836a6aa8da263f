//! Connections that fall silent or are slow between access nodes, and first starts that end early.

use std::time::{Duration, Instant};

use crate::common::{NodeSpec, PATIENCE, ServerCluster, ServerNode, SqlClient, TcpProxy, meridian};

const DOWN: &str = "SELECT node_name FROM meridian_information.nodes WHERE state = 'down'";

/// Three access nodes, all but the first behind a proxy, and a data node. The first one leads.
fn behind_proxies() -> (ServerCluster, Vec<TcpProxy>) {
    let mut cluster = ServerCluster::start(1, 0);
    let mut proxies = Vec::new();
    for name in ["an2", "an3"] {
        let proxy = TcpProxy::start();
        cluster.add_access(name, &["--set", &format!("cluster.advertise={}", proxy.address())]);
        proxy.lead_to(&cluster.access.last().unwrap().cluster_address());
        proxies.push(proxy);
    }
    cluster.add_data("dn1", &[]);
    cluster.wait_ready();
    cluster.wait_voters(3);
    (cluster, proxies)
}

/// Number of the leader and its term, as this node sees it.
fn leader_by(node: &ServerNode) -> (u64, u64) {
    let status = meridian(&["cluster", "status", "--json", "--cluster", &node.cluster_address()]).json();
    (status["leader"].as_u64().unwrap_or(0), status["term"].as_u64().unwrap_or(0))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_without_inbound_traffic_is_replaced() {
    let (mut cluster, proxies) = behind_proxies();
    assert_eq!(leader_by(&cluster.access[1]).0, 1);
    cluster.connect().await.run("CREATE TABLE t (v int)").await;
    let clients: Vec<_> =
        cluster.access.iter().map(|node| tokio::spawn(write_until_stopped(node.sql_port()))).collect();

    let deaf = cluster.access[0].process_id();
    proxies.iter().for_each(|proxy| proxy.make_deaf(deaf));
    let started = Instant::now();
    while leader_by(&cluster.access[1]).0 <= 1 {
        assert!(started.elapsed() < PATIENCE, "still led by a node that hears nobody: {}", cluster.access[0].log());
    }
    let sql = cluster.access[2].connect().await;
    sql.run("INSERT INTO t VALUES (-1)").await;
    // The data node still reaches the old leader, and must leave it.
    sql.wait_for(DOWN, &["an1"]).await;

    proxies.iter().for_each(TcpProxy::hear);
    for (node, client) in cluster.access.iter().zip(clients) {
        let sql = node.connect().await;
        sql.run("INSERT INTO t VALUES (-2)").await;
        client.abort();
    }
    cluster.assert_no_panic();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_quorum_answers_too_late_for_timestamps_is_replaced() {
    let (mut cluster, proxies) = behind_proxies();
    cluster.connect().await.run("CREATE TABLE t (v int)").await;
    // The answers to entries keep the leader's quorum, however late they come.
    let mut clients = vec![tokio::spawn(write_until_stopped(cluster.access[0].sql_port()))];
    for number in 0..4 {
        clients.push(tokio::spawn(define_until_stopped(cluster.access[1].sql_port(), number)));
    }

    // A round trip takes longer than a heartbeat interval, and less than an election's timeout.
    let slow = cluster.access[0].process_id();
    proxies.iter().for_each(|proxy| proxy.delay_process(slow, Duration::from_millis(150)));
    let started = Instant::now();
    while leader_by(&cluster.access[1]).0 <= 1 {
        assert!(started.elapsed() < PATIENCE, "still led by a node without timestamps: {}", cluster.access[0].log());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    clients.iter().for_each(tokio::task::JoinHandle::abort);
    cluster.access[2].connect().await.run("INSERT INTO t VALUES (-1)").await;
    cluster.assert_no_panic();
}

/// 25 routines of 20 kB. As one query they are one transaction, and one entry of the log.
fn long_routines(prefix: &str) -> String {
    let body = format!("SELECT $${}$$", "x".repeat(20_000));
    (0..25).map(|n| format!("CREATE FUNCTION {prefix}{n}() RETURNS text LANGUAGE sql AS '{body}';")).collect()
}

#[tokio::test]
async fn a_large_change_of_the_catalog_commits_over_slow_links() {
    let (mut cluster, proxies) = behind_proxies();
    // The entry needs four seconds, which is three times the silence that starts an election.
    proxies.iter().for_each(|proxy| proxy.limit_rate(125_000));
    let leader = leader_by(&cluster.access[0]);
    cluster.connect().await.run(&long_routines("f")).await;
    assert_eq!(leader_by(&cluster.access[0]), leader, "heartbeats did not pass the entry");

    for node in &cluster.access {
        assert_eq!(node.connect().await.one("SELECT length(f24())").await, "20000");
    }
    cluster.assert_no_panic();
}

#[tokio::test]
async fn a_member_that_lags_catches_up_over_a_slow_link() {
    let (mut cluster, proxies) = behind_proxies();
    cluster.access[2].kill();
    let sql = cluster.connect().await;
    sql.run(&long_routines("f")).await;
    sql.run(&long_routines("g")).await;

    // Without an2, no entry commits before an3 has all earlier ones.
    proxies[1].limit_rate(500_000);
    cluster.access[1].kill();
    cluster.access[2].run();
    cluster.access[2].wait_ready();
    let sql = cluster.access[2].connect().await;
    sql.run("CREATE TABLE later AS SELECT length(g24())").await;
    assert_eq!(sql.one("TABLE later").await, "20000");
    cluster.assert_no_panic();
}

/// A client that ignores errors and keeps writing.
async fn write_until_stopped(port: u16) {
    let sql = SqlClient::connect(port).await;
    loop {
        // During the election statements may fail.
        let _ = sql.client.batch_execute("SET statement_timeout = '1s'; INSERT INTO t VALUES (1)").await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// A client that ignores errors and keeps adding entries to the Raft log.
async fn define_until_stopped(port: u16, client: usize) {
    let sql = SqlClient::connect(port).await;
    for number in 0..u64::MAX {
        // During the election statements may fail.
        let _ = sql.client.batch_execute(&format!("CREATE SCHEMA s{client}_{number}")).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn a_first_start_that_is_killed_early_can_be_repeated() {
    for _ in 0..5 {
        let directory = tempfile::tempdir().unwrap();
        let mut node = ServerNode::new(NodeSpec {
            role: "all",
            name: "n1".to_owned(),
            directory: directory.path().join("data"),
            join: Vec::new(),
            flags: Vec::new(),
        });
        node.run();
        // The log's first entry is written before the reserve is, and the first vote after it.
        let reserve = node.directory().join("meta/reserve");
        let deadline = Instant::now() + PATIENCE;
        while !reserve.exists() {
            assert!(Instant::now() < deadline, "no reserve");
            std::hint::spin_loop();
        }
        node.kill();
        node.run();
        node.wait_ready();
        let sql = node.connect().await;
        sql.run("CREATE TABLE t (v int)").await;
        sql.run("INSERT INTO t VALUES (1)").await;
    }
}
