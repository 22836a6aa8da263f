//! A data node under an older copy of the catalog deletes nothing and serves nothing. The newest catalog then brings
//! every row back.

use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::signal::Signal;

use crate::common::{NodeSpec, ServerCluster, ServerNode, SqlClient, run, until};

const OLDER: &str = "the catalog of the access nodes is older than one that this data node has seen";
const CREATE: &str = "CREATE TABLE m (time timestamptz NOT NULL, v int); SELECT create_hypertable('m', 'time')";
/// One row for the first chunk, and two for new ones.
const LATER_ROWS: &str = "INSERT INTO m VALUES ('2024-01-01', 2), ('2024-02-01', 3), ('2024-03-01', 4)";

async fn first_row(sql: SqlClient) {
    sql.run(CREATE).await;
    sql.run("INSERT INTO m VALUES ('2024-01-01', 1)").await;
}

/// A copy of a directory, beside it.
fn copy(directory: &Path) -> PathBuf {
    let target = directory.with_extension("copy");
    let mut command = Command::new("cp");
    command.arg("-a").arg(directory).arg(&target);
    assert_eq!(run(command).code, Some(0));
    target
}

fn swap(one: &Path, other: &Path) {
    let between = one.with_extension("between");
    for (from, to) in [(one, between.as_path()), (other, one), (between.as_path(), other)] {
        std::fs::rename(from, to).unwrap();
    }
}

/// One access node and one data node with four rows, and a copy from the time of the first row. No process has
/// restarted since the copy.
async fn with_older_copy() -> (ServerCluster, PathBuf) {
    let cluster = ServerCluster::start(1, 1);
    first_row(cluster.connect().await).await;
    cluster.access[0].signal(Signal::SIGSTOP);
    let older = copy(cluster.access[0].directory());
    cluster.access[0].signal(Signal::SIGCONT);
    cluster.connect().await.run(LATER_ROWS).await;
    (cluster, older)
}

/// Runs the access node on `directory` at an address that no data node knows, far past the version of the original.
async fn run_on(directory: &Path) {
    let (name, directory, flags) = ("an1".to_owned(), directory.to_owned(), Vec::new());
    let mut node = ServerNode::new(NodeSpec { role: "access", name, directory, join: Vec::new(), flags });
    node.run();
    let sql = node.connect().await;
    for number in 0..20 {
        sql.run(&format!("CREATE SCHEMA other{number}")).await;
    }
    assert_eq!(node.stop(), Some(0));
}

#[track_caller]
fn assert_rejection(log: &str, evidence: &str) {
    let line = log.lines().last().unwrap_or_default();
    assert!(line.starts_with("meridian: ") && line.contains(OLDER) && line.contains(evidence), "{log}");
    assert!(line.contains("start them on their newest directories"), "{line}");
    assert!(!log.contains("removed a chunk"), "{log}");
}

#[track_caller]
fn assert_ends(node: &mut ServerNode, evidence: &str) {
    assert_eq!(node.wait_end().code(), Some(1));
    assert_rejection(&node.log(), evidence);
}

/// Swaps the older directory in, and starts the access node. The data node is left as it is.
fn start_on(cluster: &mut ServerCluster, older: &Path) {
    cluster.access[0].kill();
    swap(cluster.access[0].directory(), older);
    cluster.access[0].run();
}

async fn assert_rows_come_back(cluster: &mut ServerCluster, newer: &Path) {
    cluster.access[0].kill();
    swap(cluster.access[0].directory(), newer);
    cluster.run_all();
    cluster.connect().await.wait_for("SELECT v FROM m ORDER BY v", &["1", "2", "3", "4"]).await;
    cluster.assert_no_panic();
}

#[tokio::test]
async fn a_copy_of_a_stopped_access_node_is_rejected_at_every_start() {
    let mut cluster = ServerCluster::start(1, 1);
    first_row(cluster.connect().await).await;
    cluster.kill_all();
    let older = copy(cluster.access[0].directory());
    cluster.run_all();
    cluster.connect().await.run(LATER_ROWS).await;
    cluster.data[0].kill();
    start_on(&mut cluster, &older);
    for _ in 0..2 {
        cluster.data[0].run();
        assert_ends(&mut cluster.data[0], "version");
    }
    assert_rows_come_back(&mut cluster, &older).await;
}

#[tokio::test]
async fn a_copy_that_has_passed_the_version_is_rejected_after_a_crash_behind_new_chunks() {
    let (mut cluster, older) = with_older_copy().await;
    cluster.data[0].kill();
    cluster.access[0].kill();
    run_on(&older).await;
    start_on(&mut cluster, &older);
    cluster.data[0].run();
    assert_ends(&mut cluster.data[0], "by other changes");
    assert_rows_come_back(&mut cluster, &older).await;
}

#[tokio::test]
async fn a_running_data_node_ends_before_it_answers_under_an_older_catalog() {
    for has_run_on in [false, true] {
        let (mut cluster, older) = with_older_copy().await;
        cluster.access[0].kill();
        if has_run_on {
            run_on(&older).await;
        }
        start_on(&mut cluster, &older);
        assert_eq!(cluster.connect().await.fail("SELECT count(*) FROM m").await.0, "57P03");
        assert_ends(&mut cluster.data[0], "version");
        assert_rows_come_back(&mut cluster, &older).await;
    }
}

#[tokio::test]
async fn a_directory_that_has_noted_no_catalog_rejects_an_older_one_by_its_chunks() {
    let (mut cluster, older) = with_older_copy().await;
    cluster.data[0].kill();
    // Releases up to 56241bd wrote no such file.
    std::fs::remove_file(cluster.data[0].directory().join("data/seen")).unwrap();
    start_on(&mut cluster, &older);
    cluster.data[0].run();
    assert_ends(&mut cluster.data[0], "it has never had chunk");
    assert_rows_come_back(&mut cluster, &older).await;
}

#[tokio::test]
async fn a_data_node_that_joined_after_the_copy_is_not_told_that_it_was_removed() {
    let (mut cluster, older) = with_older_copy().await;
    cluster.add_data("dn2", &[]);
    cluster.wait_ready();
    cluster.kill_all();
    start_on(&mut cluster, &older);
    cluster.data[1].run();
    assert_ends(&mut cluster.data[1], "it has never had node 3");
    assert_rows_come_back(&mut cluster, &older).await;
}

#[tokio::test]
async fn a_process_with_both_roles_rejects_its_own_older_catalog() {
    let mut node = ServerNode::start_with(&["--shards", "1"]);
    first_row(node.connect().await).await;
    node.kill();
    let meta = node.directory().join("meta");
    let older = copy(&meta);
    node.restart();
    node.connect().await.run(LATER_ROWS).await;
    node.kill();
    swap(&meta, &older);
    node.run();
    assert_ends(&mut node, "version");
    swap(&meta, &older);
    node.restart();
    assert_eq!(node.connect().await.one("SELECT sum(v) FROM m").await, "10");
}

#[tokio::test]
async fn a_member_that_lags_is_no_older_catalog() {
    let mut cluster = ServerCluster::start(3, 1);
    cluster.wait_voters(3);
    first_row(cluster.connect().await).await;
    cluster.access[2].kill();
    cluster.connect().await.run(LATER_ROWS).await;
    cluster.nodes().for_each(ServerNode::kill);
    cluster.access[2].run();
    cluster.data[0].spec_mut().join = vec![cluster.access[2].cluster_address()];
    cluster.data[0].run();
    until("the data node waits for a leader", || cluster.data[0].log().contains("the meta group has no leader")).await;
    cluster.access[..2].iter_mut().for_each(ServerNode::run);
    cluster.wait_ready();
    cluster.connect().await.wait_for("SELECT sum(v) FROM m", &["10"]).await;

    let leader = cluster.leader();
    cluster.access[leader].kill();
    let sql = cluster.access[(leader + 1) % 3].connect().await;
    sql.wait_for("SELECT sum(v) FROM m", &["10"]).await;
    sql.run("INSERT INTO m VALUES ('2024-04-01', 5)").await;
    assert!(cluster.data[0].is_running() && !cluster.data[0].log().contains(OLDER));
}
