//! Copies of a cluster's directories beside its archive and its standby (R54, R56).

use std::path::Path;

use nix::sys::signal::Signal;

use super::archive::{cluster_directory, start_archive, switch, wait_for_replay};
use super::promotions::notices_of;
use super::{BackupDirectory, metric};
use crate::common::{NodeSpec, ServerCluster, ServerNode, SqlClient, meridian};
use crate::timelines::copy_directory;

const POLICY: &str = "SELECT add_backup_policy('1 day', archive_every => '200 ms')";
const IS_HELD: &str = "SELECT archive_error LIKE '%counts as a copy%' FROM meridian_information.archive";
const IS_STOPPED: &str = "SELECT replay_error LIKE '%another timeline%' FROM meridian_information.archive";
const ROWS: &str = "SELECT count(*), min(v) FROM t";

/// Starts a node on new ports. A clone that reaches its original ends.
async fn start_on(data: &Path, store: &BackupDirectory) -> (ServerNode, SqlClient) {
    let flags = store.flags().map(str::to_owned).to_vec();
    let spec = NodeSpec { role: "all", name: "n1".to_owned(), directory: data.to_owned(), join: Vec::new(), flags };
    let mut node = ServerNode::new(spec);
    node.run();
    node.wait_ready();
    let sql = node.connect().await;
    (node, sql)
}

/// Fills the source, and starts its standby.
async fn follow(sql: &SqlClient, store: &BackupDirectory) -> (ServerNode, SqlClient) {
    sql.run("CREATE TABLE t AS SELECT generate_series(1, 10) AS v").await;
    start_archive(sql, POLICY).await;
    let standby = ServerNode::start_with(&store.flags());
    let follower = standby.connect().await;
    follower.run("CALL restore_cluster(standby => true)").await;
    (standby, follower)
}

/// Inserts a row, and returns when a periodic step has brought it to the standby.
async fn assert_is_followed(sql: &SqlClient, follower: &SqlClient) {
    sql.run("INSERT INTO t VALUES (1)").await;
    follower.wait_for(ROWS, &[&sql.one(ROWS).await]).await;
}

#[tokio::test]
async fn a_clone_archives_only_when_told_and_stops_the_standby() {
    let (store, root) = (BackupDirectory::new(), tempfile::tempdir().unwrap());
    let (original, copy) = (root.path().join("original"), root.path().join("copy"));
    let (mut source, sql) = start_on(&original, &store).await;
    let (standby, follower) = follow(&sql, &store).await;
    source.stop();
    copy_directory(&original, &copy);
    let last_step = follower.one("SELECT now()").await;
    let (mut source, _) = start_on(&original, &store).await;
    // The source is idle, and writes a step all the same.
    wait_for_replay(&follower, &last_step).await;

    let (mut clone_node, clone) = start_on(&copy, &store).await;
    clone.run("UPDATE t SET v = -1").await;
    assert_eq!(clone.fail("SELECT pg_switch_wal()").await.0, "55000");
    clone.wait_for(IS_HELD, &["t"]).await;
    assert!(clone_node.get("/metrics").unwrap().1.contains("meridian_archive_period_seconds 0.2"));
    follower.wait_for(IS_STOPPED, &["t"]).await;
    clone_node.restart();
    let clone = clone_node.connect().await;
    assert_eq!(clone.fail("SELECT pg_switch_wal()").await.0, "55000");

    // The clone is told to archive, and gets ahead of its original. That one goes on, also after a restart.
    let sql = source.connect().await;
    sql.run("INSERT INTO t SELECT generate_series(11, 20)").await;
    switch(&sql).await;
    clone.run("SELECT alter_job(1000, scheduled => true)").await;
    for _ in 0..5 {
        switch(&clone).await;
    }
    assert_eq!(clone.one(IS_HELD).await, "-");
    assert_eq!(follower.one(ROWS).await, "10|1");
    let notices = notices_of(&standby, "SELECT pg_promote()").await;
    assert!(notices.starts_with("WARNING") && notices.contains("another timeline"), "{notices}");
    assert_eq!(follower.one(ROWS).await, "20|1");
    for node in [&mut source, &mut clone_node] {
        node.restart();
        switch(&node.connect().await).await;
        assert_eq!(metric(node, "meridian_archive_restorable"), 1);
    }
}

#[tokio::test]
async fn a_standby_goes_on_once_a_clone_is_released_but_not_behind_an_old_copy() {
    let (store, root) = (BackupDirectory::new(), tempfile::tempdir().unwrap());
    let [original, first, second] = ["original", "first", "second"].map(|name| root.path().join(name));
    let (mut source, sql) = start_on(&original, &store).await;
    let (standby, follower) = follow(&sql, &store).await;
    let release = || std::fs::remove_dir_all(cluster_directory(&store).join("timelines")).unwrap();
    source.stop();
    copy_directory(&original, &first);
    let (mut source, sql) = start_on(&original, &store).await;
    assert_is_followed(&sql, &follower).await;

    let (mut clone_node, clone) = start_on(&first, &store).await;
    clone.wait_for(IS_HELD, &["t"]).await;
    clone.run("CALL backup_cluster('of the clone')").await;
    clone.run("CALL drop_backup('of the clone')").await;
    follower.wait_for(IS_STOPPED, &["t"]).await;
    clone_node.kill();
    release();
    assert_is_followed(&sql, &follower).await;
    follower.wait_for("SELECT replay_error IS NULL FROM meridian_information.archive", &["t"]).await;

    // The source announces nothing after this copy.
    source.signal(Signal::SIGSTOP);
    copy_directory(&original, &second);
    source.signal(Signal::SIGCONT);
    for _ in 0..5 {
        switch(&sql).await;
    }
    assert_is_followed(&sql, &follower).await;
    source.kill();
    follower.run("SELECT pg_wal_replay_pause()").await;
    let (_old, sql) = start_on(&second, &store).await;
    sql.wait_for(IS_HELD, &["t"]).await;
    follower.wait_for(IS_STOPPED, &["t"]).await;
    release();
    let notices = notices_of(&standby, "SELECT pg_promote()").await;
    assert!(notices.starts_with("WARNING") && notices.contains("another timeline"), "{notices}");
}

#[tokio::test]
async fn the_archive_goes_on_after_a_failover_a_restart_and_a_recovery() {
    let store = BackupDirectory::new();
    let mut cluster = ServerCluster::start_with(3, 1, &store.flags());
    cluster.wait_voters(3);
    let (_standby, follower) = follow(&cluster.connect().await, &store).await;
    let leader = cluster.leader();
    cluster.access[leader].kill();
    let sql = cluster.access[(leader + 1) % 3].connect().await;
    sql.wait_for(ROWS, &["10|1"]).await;
    assert_is_followed(&sql, &follower).await;

    cluster.access[leader].run();
    cluster.kill_all();
    cluster.run_all();
    cluster.wait_ready();
    assert_is_followed(&cluster.connect().await, &follower).await;

    cluster.access.iter_mut().for_each(ServerNode::kill);
    std::fs::remove_dir_all(cluster.access[0].directory()).unwrap();
    cluster.access[0].spec_mut().join.clear();
    cluster.access[0].run();
    let (founder, data) = (cluster.access[0].cluster_address(), cluster.data[0].cluster_address());
    let output = meridian(&["cluster", "recover", "--yes", "--cluster", &founder, "--data-nodes", &data]);
    assert_eq!(output.code, Some(0), "{output:?}");
    let sql = cluster.connect().await;
    sql.wait_for(ROWS, &["12|1"]).await;
    sql.run("INSERT INTO t VALUES (1)").await;
    let time = sql.one("SELECT now()").await;
    sql.run("INSERT INTO t VALUES (1)").await;
    sql.wait_for(&format!("SELECT last_archived > '{time}' FROM meridian_information.archive"), &["t"]).await;
}
