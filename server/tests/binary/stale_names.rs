//! Nodes whose names lead elsewhere for a while, as after the restart of a pod. A proxy stands for each name.

use std::time::Duration;

use meridian_cluster::{ChannelPool, MetaClient};
use meridian_proto::wire;
use tokio::time::{Instant, sleep};

use crate::common::{PATIENCE, ServerCluster, ServerNode, TcpProxy, until};

const TABLE: &str = "CREATE TABLE m (time int NOT NULL, device int);
    SELECT create_hypertable('m', 'time', 'device', 4, chunk_time_interval => 100)";
const INSERT: &str = "INSERT INTO m SELECT 1, g FROM generate_series(1, 40) g";
/// Longer than two election timeouts.
const OUTAGE: Duration = Duration::from_secs(4);

/// Starts a node again, under a name that leads nowhere yet.
fn run_named(node: &mut ServerNode) -> TcpProxy {
    let name = TcpProxy::start();
    node.spec_mut().flags.extend(["--cluster-advertise".to_owned(), name.address()]);
    node.run();
    name
}

async fn until_probe_says(node: &ServerNode, text: &str) {
    until(text, || node.get("/health/ready").is_ok_and(|(_, body)| body.contains(text))).await;
}

#[tokio::test]
async fn a_connection_to_another_data_node_is_not_kept() {
    let mut cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    sql.run(TABLE).await;
    sql.run(INSERT).await;
    cluster.data[0].kill();
    let name = run_named(&mut cluster.data[0]);
    name.lead_to(&cluster.data[1].cluster_address());
    until_probe_says(&cluster.data[0], "has not reached this node").await;
    assert_eq!(sql.fail("SELECT sum(device) FROM m").await.0, "57P03");
    until("a warning", || cluster.access[0].log().contains("leads to another node")).await;

    name.lead_to(&cluster.data[0].cluster_address());
    until_probe_says(&cluster.data[0], "true").await;
    sql.run(INSERT).await;
    assert_eq!(sql.one("SELECT sum(device) FROM m").await, "1640");
}

#[tokio::test]
async fn a_data_node_is_ready_when_the_next_one_may_stop() {
    let mut cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    sql.run(TABLE).await;
    sql.run("SELECT set_replication_factor('m', 2)").await;
    sql.run(INSERT).await;
    cluster.data[0].stop();
    sql.run(INSERT).await;
    let name = run_named(&mut cluster.data[0]);
    until_probe_says(&cluster.data[0], "has not reached this node").await;
    // The meta leader now reaches the node, but the primary does not.
    name.make_mute(cluster.data[1].process_id());
    name.lead_to(&cluster.data[0].cluster_address());
    until_probe_says(&cluster.data[0], "catching up: 4 of the chunks").await;
    cluster.data[0].wait_ready();

    name.hear();
    until_probe_says(&cluster.data[0], "true").await;
    cluster.data[1].kill();
    assert_eq!(sql.one("SELECT count(*) FROM m").await, "80");
}

#[tokio::test]
async fn a_voter_that_is_down_or_unreachable_causes_few_log_lines_and_elections() {
    let mut cluster = ServerCluster::start(2, 0);
    let name = TcpProxy::start();
    cluster.add_access("an3", &["--cluster-advertise", &name.address()]);
    name.lead_to(&cluster.access[2].cluster_address());
    cluster.wait_ready();
    cluster.wait_voters(3);
    name.lead_to(&cluster.access[1].cluster_address());
    let logs = |cluster: &ServerCluster| cluster.access[0].log() + &cluster.access[1].log();
    let before = logs(&cluster).lines().count();
    cluster.access[2].stop();
    until("a warning", || logs(&cluster).contains("an access node is unreachable")).await;
    cluster.access[2].run();

    // A loaded machine may cause an election. An unchecked voter would begin one in every period.
    let meta = MetaClient::new(ChannelPool::new(), Vec::new());
    let address = cluster.access[2].cluster_address();
    let (mut term, deadline) = (0, Instant::now() + PATIENCE);
    loop {
        let status = meta.client(&address).status(wire::StatusRequest::default()).await;
        let now = status.map_or(0, |status| status.get_ref().term);
        if std::mem::replace(&mut term, now) == now && now > 0 {
            break;
        }
        assert!(Instant::now() < deadline, "the term keeps rising: {term}");
        sleep(OUTAGE).await;
    }
    assert!(logs(&cluster).lines().count() < before + 60, "{}", logs(&cluster));
    name.lead_to(&address);
    until_probe_says(&cluster.access[2], "true").await;
}
