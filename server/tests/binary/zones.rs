//! Voters and replicas in zones, and the loss of one.

use crate::common::{ServerCluster, until};

async fn until_status_says(cluster: &ServerCluster, text: &str) {
    until(text, || cluster.status(&[]).stdout.contains(text)).await;
}

#[tokio::test]
async fn a_vote_moves_to_a_third_zone_and_the_first_may_then_be_lost() {
    let mut cluster = ServerCluster::start_with(2, 1, &["--zone", "a"]);
    cluster.add_access("an3", &["--zone", "b"]);
    cluster.add_data("dn2", &["--zone", "b"]);
    cluster.wait_ready();
    cluster.wait_voters(3);
    let sql = cluster.access[2].connect().await;
    sql.run("CREATE TABLE m (time timestamptz NOT NULL) WITH (tsdb.hypertable); INSERT INTO m VALUES (now())").await;
    until_status_says(&cluster, "no, without zone \"a\" the voters have no majority").await;

    cluster.add_access("an4", &["--zone", "c"]);
    until("a vote moves", || !cluster.status(&[]).stdout.contains("no majority")).await;
    until_status_says(&cluster, "1 of the chunks are unavailable").await;
    sql.run("SELECT set_replication_factor('m', 2)").await;
    sql.run("ALTER TABLE m SET (min_in_sync_replicas = 2)").await;
    until_status_says(&cluster, "without zone \"b\" 1 of the chunks reject writes").await;
    sql.run("ALTER TABLE m RESET (min_in_sync_replicas)").await;
    until("any zone may be lost", || cluster.status(&["--json"]).json()["placement"]["may_lose_zone"] == true).await;
    cluster.wait_voters(3);

    cluster.access[..2].iter_mut().chain(&mut cluster.data[..1]).for_each(|node| node.kill());
    until_status_says(&cluster, "without zone \"b\" the voters have no majority").await;
    sql.run("INSERT INTO m TABLE m").await;
    assert_eq!(sql.one("SELECT count(*) FROM m").await, "2");
}
