//! Orderly stops. No node counts as dead by its silence here, so all progress comes from a handover.

use std::time::Duration;

use nix::sys::signal::Signal;

use crate::common::{BackgroundLoad, LoadOutcome, ServerCluster, ServerNode, SqlClient, check_rows, until};
use crate::replicas::{primary_of, until_whole};

pub const NEVER_DEAD: &str = "--set=cluster.dead_after=60s";
const TWO_REPLICAS: &str = "ALTER ROLE meridian SET timescaledb.hypertable_replication_factor_default = 2";

/// A cluster with the table `accounts` on two replicas, and the position of its primary.
pub async fn with_accounts(flags: &[&str]) -> (ServerCluster, SqlClient, usize) {
    let cluster = ServerCluster::start_with(1, 2, flags);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE events (time timestamptz NOT NULL)").await;
    sql.run("SELECT create_hypertable('events', 'time', replication_factor => 2)").await;
    sql.run("CREATE TABLE accounts (id int PRIMARY KEY, balance int); INSERT INTO accounts VALUES (1, 0), (2, 0)")
        .await;
    until_whole(&sql).await;
    let primary = primary_of(&cluster, &sql, "accounts").await;
    (cluster, sql, primary)
}

pub async fn until_state(sql: &SqlClient, node: &ServerNode, state: &str) {
    let query = format!("SELECT state FROM meridian_information.nodes WHERE node_name = '{}'", node.name());
    sql.wait_for(&query, &[state]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second suite: a long run"]
async fn all_nodes_restart_in_turn_while_writes_go_on() {
    let mut cluster = ServerCluster::start_with(3, 3, &[NEVER_DEAD]);
    cluster.wait_voters(3);
    cluster.connect().await.run(TWO_REPLICAS).await;
    let ports: Vec<u16> = cluster.access.iter().map(ServerNode::sql_port).collect();
    let loader = BackgroundLoad::start(&ports, 3).await;
    loader.wait_acknowledged(10).await;
    for position in 0..3 {
        until_whole(&cluster.connect().await).await;
        assert_eq!(cluster.data[position].stop(), Some(0));
        until_state(&cluster.connect().await, &cluster.data[position], "down").await;
        loader.wait_acknowledged(10).await;
        cluster.data[position].run();
        cluster.wait_ready();

        let leader = cluster.leader();
        assert_eq!(cluster.access[leader].stop(), Some(0));
        assert!(cluster.access[leader].log().contains("handed over the leadership"));
        loader.wait_acknowledged(10).await;
        cluster.access[leader].run();
        cluster.wait_ready();
    }
    let outcomes = loader.stop().await;
    // Only the sessions of a stopped access node end.
    let is_expected = |(_, outcome, state): &&(u64, LoadOutcome, String)| {
        *outcome == LoadOutcome::Acknowledged || ["57P01", ""].contains(&state.as_str())
    };
    assert_eq!(outcomes.iter().find(|outcome| !is_expected(outcome)), None);
    check_rows(&cluster.connect().await, &outcomes).await;
    cluster.assert_no_panic();
}

#[tokio::test]
async fn one_of_five_voters_hands_over_the_leadership() {
    let mut cluster = ServerCluster::start_with(5, 0, &["--set=cluster.voters=5"]);
    cluster.wait_voters(5);
    let leader = cluster.leader();
    assert_eq!(cluster.access[leader].stop(), Some(0));
    assert!(cluster.access[leader].log().contains("handed over the leadership"));
}

#[tokio::test]
async fn a_data_node_lets_a_transaction_with_locks_end() {
    let (mut cluster, sql, primary) = with_accounts(&[NEVER_DEAD, "--set=node.drain_time=60s"]).await;
    let other = cluster.connect().await;
    sql.run("BEGIN; UPDATE accounts SET balance = 5 WHERE id = 1").await;
    cluster.data[primary].signal(Signal::SIGTERM);
    until_state(&other, &cluster.data[primary], "stopping").await;
    for _ in 0..20 {
        other.run("UPDATE accounts SET balance = balance + 1 WHERE id = 2").await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    sql.run("UPDATE accounts SET balance = balance + 1 WHERE id = 1; COMMIT").await;
    assert_eq!(cluster.data[primary].wait_end().code(), Some(0));
    assert_eq!(other.rows("UPDATE accounts SET balance = balance + 1 WHERE id = 1 RETURNING balance").await, ["7"]);
    assert_eq!(other.one("SELECT balance FROM accounts WHERE id = 2").await, "20");
}

#[tokio::test]
async fn a_stopped_access_node_leaves_no_locks() {
    let mut cluster = ServerCluster::start_with(3, 2, &[NEVER_DEAD]);
    cluster.wait_voters(3);
    let sql = cluster.access[1].connect().await;
    sql.run("CREATE TABLE accounts (id int PRIMARY KEY, balance int); INSERT INTO accounts VALUES (1, 0)").await;
    sql.run("CREATE TABLE levels (time int, device int, level int, PRIMARY KEY (device, time))").await;
    sql.run("SELECT create_hypertable('levels', 'time', 'device', 4, chunk_time_interval => 1)").await;
    sql.run("INSERT INTO levels SELECT 0, generate_series(1, 32), 0").await;
    let participant = 1 - primary_of(&cluster, &sql, "accounts").await;
    sql.run("BEGIN; UPDATE accounts SET balance = 1; UPDATE levels SET level = 1; SELECT FROM levels").await;
    // The lost participant delays the release of the locks beyond the end of the session.
    cluster.data[participant].kill();
    sql.run("ROLLBACK").await;
    assert_eq!(cluster.access[1].stop(), Some(0));
    assert_eq!(cluster.connect().await.one("SELECT balance FROM accounts FOR UPDATE NOWAIT").await, "0");
}

/// Restarts the primary of `accounts`, and opens a transaction with a lock before the chunk returns to that node.
async fn lock_before_return() -> (ServerCluster, SqlClient, usize) {
    let (mut cluster, sql, primary) = with_accounts(&[NEVER_DEAD]).await;
    assert_eq!(cluster.data[primary].stop(), Some(0));
    sql.run("BEGIN; SELECT FROM accounts WHERE id = 1 FOR UPDATE").await;
    cluster.data[primary].run();
    cluster.wait_ready();
    (cluster, sql, primary)
}

async fn until_primary(cluster: &ServerCluster, position: usize) {
    let query = "SELECT primary_node FROM meridian_information.placement WHERE table_name = 'accounts'";
    cluster.connect().await.wait_for(query, &[cluster.data[position].name()]).await;
}

#[tokio::test]
async fn a_chunk_returns_to_its_node_when_it_has_no_locks() {
    let (cluster, sql, primary) = lock_before_return().await;
    until("the chunk is kept", || cluster.data[1 - primary].log().contains("postponed handover of locked chunks"))
        .await;
    sql.run("UPDATE accounts SET balance = 5 WHERE id = 1; COMMIT").await;
    until_primary(&cluster, primary).await;
    assert_eq!(sql.one("SELECT sum(balance) FROM accounts").await, "5");
}

#[tokio::test]
async fn a_chunk_that_stays_locked_returns_all_the_same() {
    let (cluster, sql, primary) = lock_before_return().await;
    until_primary(&cluster, primary).await;
    assert_eq!(sql.fail("UPDATE accounts SET balance = 5 WHERE id = 1; COMMIT").await.0, "40001");
}

#[tokio::test]
async fn a_transaction_that_outlasts_the_drain_time_fails_whole() {
    let (mut cluster, sql, primary) = with_accounts(&[NEVER_DEAD, "--set=node.drain_time=300ms"]).await;
    sql.run("BEGIN; SELECT FROM accounts WHERE id = 1 FOR UPDATE").await;
    assert_eq!(cluster.data[primary].stop(), Some(0));
    assert_eq!(sql.fail("UPDATE accounts SET balance = 5 WHERE id = 1; COMMIT").await.0, "40001");
    assert_eq!(cluster.connect().await.one("SELECT sum(balance) FROM accounts").await, "0");
}

#[tokio::test]
async fn handover_avoids_undetected_dead_replica() {
    let (mut cluster, sql, primary) = with_accounts(&[NEVER_DEAD, "--set=node.drain_time=1s"]).await;
    cluster.data[1 - primary].kill();
    assert_eq!(cluster.data[primary].stop(), Some(0));
    cluster.data[primary].run();
    cluster.data[primary].wait_ready();
    assert_eq!(primary_of(&cluster, &sql, "accounts").await, primary);
    assert_eq!(sql.one("SELECT count(*) FROM accounts").await, "2");
}

#[tokio::test]
async fn stopped_node_delays_repair_tenfold() {
    let (mut cluster, sql, primary) = with_accounts(&["--repair-after=500ms"]).await;
    cluster.add_data("dn3", &[]);
    cluster.wait_ready();
    until_whole(&sql).await;
    let started = std::time::Instant::now();
    assert_eq!(cluster.data[primary].stop(), Some(0));
    until_whole(&sql).await;
    assert!(started.elapsed() >= Duration::from_secs(5));
}

#[tokio::test]
async fn an_access_node_lets_a_transaction_end_and_closes_other_sessions() {
    let mut node = ServerNode::start_with(&["--set=node.drain_time=60s"]);
    let (open, idle) = (node.connect().await, node.connect().await);
    open.run("CREATE TABLE notes (id int)").await;
    open.run("BEGIN; INSERT INTO notes VALUES (1)").await;
    node.signal(Signal::SIGTERM);
    until("the idle session is closed", || idle.client.is_closed()).await;
    open.run("INSERT INTO notes VALUES (2)").await;
    open.run("COMMIT").await;
    until("the other session is closed", || open.client.is_closed()).await;
    assert_eq!(node.wait_end().code(), Some(0));
    node.run();
    node.wait_ready();
    assert_eq!(node.connect().await.one("SELECT count(*) FROM notes").await, "2");
}

#[tokio::test]
async fn an_idle_transaction_is_rolled_back_after_the_drain_time() {
    let mut node = ServerNode::start_with(&["--set=node.drain_time=200ms"]);
    let open = node.connect().await;
    open.run("CREATE TABLE notes (id int)").await;
    open.run("BEGIN; INSERT INTO notes VALUES (1)").await;
    assert_eq!(node.stop(), Some(0));
    node.run();
    node.wait_ready();
    assert_eq!(node.connect().await.one("SELECT count(*) FROM notes").await, "0");
}

/// Stops a primary while two clients keep its chunk locked, each with transactions of this length.
async fn stop_beside_overlapping_transactions(length: Duration) {
    let logs_retries = "--set=log.filter=info,meridian_cluster::transaction=debug";
    let (mut cluster, sql, primary) = with_accounts(&[NEVER_DEAD, logs_retries]).await;
    let stop = tokio_util::sync::CancellationToken::new();
    let mut clients = Vec::new();
    for id in [1, 2] {
        let (sql, stop) = (cluster.connect().await, stop.clone());
        clients.push(tokio::spawn(async move {
            while !stop.is_cancelled() {
                sql.run(&format!("BEGIN; SELECT FROM accounts WHERE id = {id} FOR UPDATE")).await;
                tokio::time::sleep(length).await;
                sql.run(&format!("UPDATE accounts SET balance = balance + 1 WHERE id = {id}; COMMIT")).await;
            }
        }));
        tokio::time::sleep(length / 2).await;
    }
    assert_eq!(cluster.data[primary].stop(), Some(0));
    stop.cancel();
    futures::future::try_join_all(clients).await.unwrap();
    assert_eq!(sql.one("SELECT count(*) FROM accounts WHERE balance > 0").await, "2");
    // Requests wait at the data node. Only one that arrives just as the chunk closes is rejected.
    let log = cluster.access[0].log();
    assert!(log.matches("is being handed over").count() <= 2, "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn overlapping_transactions_wait_for_a_handover_and_do_not_fail() {
    stop_beside_overlapping_transactions(Duration::from_millis(600)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_overlapping_transactions_end_before_the_drain_time() {
    stop_beside_overlapping_transactions(Duration::from_millis(1800)).await;
}

#[tokio::test]
async fn no_other_node_may_be_lost_while_one_stops() {
    let (mut cluster, sql, primary) = with_accounts(&[NEVER_DEAD, "--set=node.drain_time=60s"]).await;
    for name in ["an2", "an3"] {
        cluster.add_access(name, &[NEVER_DEAD, "--set=node.drain_time=60s"]);
    }
    cluster.wait_ready();
    cluster.wait_voters(3);
    let safety = "SELECT may_lose_data_node, may_lose_access_node FROM meridian_information.safety";
    sql.wait_for(safety, &["t|t"]).await;
    let open = cluster.access[2].connect().await;
    open.run("BEGIN; SELECT pg_advisory_xact_lock(1); SELECT FROM accounts FOR UPDATE").await;
    cluster.access[2].signal(Signal::SIGTERM);
    sql.wait_for(safety, &["t|f"]).await;
    cluster.data[primary].signal(Signal::SIGTERM);
    sql.wait_for(safety, &["f|f"]).await;
    assert_eq!(sql.one("SELECT pg_try_advisory_lock(1)").await, "f");
    open.run("COMMIT").await;
    assert_eq!(cluster.access[2].wait_end().code(), Some(0));
    assert_eq!(sql.one("SELECT pg_try_advisory_lock(1)").await, "t");
}

#[tokio::test]
async fn a_running_job_ends_before_its_node_does() {
    let mut node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE steps (step int)").await;
    sql.run(
        "CREATE PROCEDURE work(id int, config jsonb) LANGUAGE plpgsql AS $$ BEGIN \
         INSERT INTO steps VALUES (1); COMMIT; PERFORM pg_sleep(1); INSERT INTO steps VALUES (2); END $$",
    )
    .await;
    sql.run("SELECT add_job('work', '1 day')").await;
    sql.wait_for("SELECT min(step) FROM steps", &["1"]).await;
    assert_eq!(node.stop(), Some(0));
    node.run();
    node.wait_ready();
    let sql = node.connect().await;
    assert_eq!(sql.rows("SELECT step FROM steps ORDER BY 1").await, ["1", "2"]);
    assert_eq!(sql.one("SELECT count(*) FROM timescaledb_information.job_errors").await, "0");
}
