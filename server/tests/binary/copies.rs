//! Copies of an access node's directory, and duplicate processes of one node: the wrong one ends, and says why.

use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::signal::Signal;

use crate::common::{NodeSpec, ServerCluster, ServerNode, meridian, run, snapshot, until};

/// A copy of a directory, beside it.
fn copy(directory: &Path, name: &str) -> PathBuf {
    let target = directory.with_file_name(name);
    let mut command = Command::new("cp");
    command.arg("-a").arg(directory).arg(&target);
    assert_eq!(run(command).code, Some(0));
    target
}

/// A process on that directory, with its own ports and without `--join`.
fn stray(directory: PathBuf, name: &str) -> ServerNode {
    ServerNode::new(NodeSpec { role: "access", name: name.to_owned(), directory, join: Vec::new(), flags: Vec::new() })
}

#[track_caller]
fn assert_last_line(node: &ServerNode, expected: &str) {
    let log = node.log();
    let line = log.lines().last().unwrap_or_default();
    assert!(line.starts_with("meridian: ") && line.ends_with(expected), "{expected}\n{log}");
}

fn members(cluster: &ServerCluster) -> usize {
    let addresses: Vec<String> = cluster.access.iter().map(ServerNode::cluster_address).collect();
    let status = meridian(&["cluster", "status", "--json", "--cluster", &addresses.join(",")]).json();
    status["members"].as_array().unwrap().iter().filter(|member| member["voter"] == true).count()
}

#[tokio::test]
async fn copy_without_join_asks_stored_peers() {
    let mut cluster = ServerCluster::start(3, 1);
    cluster.wait_voters(3);
    cluster.access[2].kill();
    let directory = copy(cluster.access[2].directory(), "copy");
    cluster.access[2].run();
    cluster.access[2].wait_ready();

    let before = snapshot(&directory);
    let output = stray(directory.clone(), "an3").run_to_failure();
    assert_eq!(output.code, Some(1), "{output:?}");
    let line = output.stderr.lines().last().unwrap();
    assert!(line.starts_with("meridian: ") && line.contains("this data directory is a copy"), "{line}");
    assert_eq!(snapshot(&directory), before, "untouched");

    // Nor under another name.
    let output = stray(directory.clone(), "an9").run_to_failure();
    let line = output.stderr.lines().last().unwrap();
    assert!(line.contains("belongs to node \"an3\", this process was started as \"an9\""), "{line}");
    assert_eq!(snapshot(&directory), before, "untouched");
    assert!(cluster.access[2].is_running());
    cluster.access[2].wait_ready();
}

#[test]
fn copy_of_only_access_node_probes_last_address() {
    let mut cluster = ServerCluster::start(1, 1);
    let directory = copy(cluster.access[0].directory(), "copy");
    let before = snapshot(&directory);
    let output = stray(directory.clone(), "an1").run_to_failure();
    assert_eq!(output.code, Some(1), "{output:?}");
    let expected = format!(
        "cannot be used: node 1 runs as incarnation 1 on another copy of this directory, at {}",
        cluster.access[0].cluster_address()
    );
    let line = output.stderr.lines().last().unwrap();
    assert!(line.starts_with("meridian: ") && line.ends_with(&expected), "{line}");
    assert_eq!(snapshot(&directory), before, "untouched");
    cluster.access[0].wait_ready();

    // With the original gone, the copy is the node: it has moved.
    cluster.access[0].kill();
    let mut moved = stray(directory, "an1");
    moved.run();
    moved.wait_ready();
    let output =
        ServerNode::new(NodeSpec { join: vec![moved.cluster_address()], ..cluster.access[0].spec_mut().clone() })
            .run_to_failure();
    assert_eq!(output.code, Some(1), "the original comes back: {output:?}");
}

#[tokio::test]
async fn unnoticed_copy_ends_once_detected() {
    let mut cluster = ServerCluster::start(3, 1);
    cluster.wait_voters(3);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE t (v int)").await;
    cluster.access[2].kill();
    let directory = copy(cluster.access[2].directory(), "copy");
    cluster.access[2].run();
    cluster.access[2].wait_ready();

    // Started more often than the original, while nobody answers.
    cluster.access.iter().for_each(|node| node.signal(Signal::SIGSTOP));
    let mut copied = stray(directory, "an3");
    for _ in 0..3 {
        copied.run();
        copied.kill();
    }
    copied.run();
    cluster.access.iter().for_each(|node| node.signal(Signal::SIGCONT));
    assert_eq!(copied.wait_end().code(), Some(1));
    let log = copied.log();
    let line = log.lines().last().unwrap_or_default();
    assert!(line.starts_with("meridian: ") && line.contains("cop"), "{log}");

    cluster.wait_ready();
    assert_eq!(members(&cluster), 3);
    let sql = cluster.access[2].connect().await;
    sql.run("INSERT INTO t VALUES (1)").await;
    assert_eq!(sql.one("SELECT count(*) FROM t").await, "1");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn older_incarnation_ends_when_newer_is_detected() {
    let mut cluster = ServerCluster::start(3, 1);
    cluster.wait_voters(3);
    let leader = cluster.leader();
    for position in [leader, (leader + 1) % 3] {
        let name = cluster.access[position].name().to_owned();
        // It hangs, and somebody starts it elsewhere.
        cluster.access[position].signal(Signal::SIGSTOP);
        let directory = copy(cluster.access[position].directory(), &format!("{name}-elsewhere"));
        let mut elsewhere = stray(directory, &name);
        elsewhere.run();
        elsewhere.wait_ready();
        cluster.access[position].signal(Signal::SIGCONT);
        assert_eq!(cluster.access[position].wait_end().code(), Some(1));
        assert_last_line(&cluster.access[position], "was started elsewhere as incarnation 2; this is incarnation 1");
        cluster.access[position] = elsewhere;
        cluster.wait_ready();
    }
    let sql = cluster.access[leader].connect().await;
    sql.run("CREATE TABLE t (v int)").await;
    sql.run("INSERT INTO t VALUES (1)").await;
    assert_eq!(sql.one("SELECT count(*) FROM t").await, "1");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn former_leader_rejoins_at_a_new_address() {
    let mut cluster = ServerCluster::start(3, 1);
    cluster.wait_voters(3);
    let leader = cluster.leader();
    cluster.access[leader].kill();
    let other = &cluster.access[(leader + 1) % 3];
    until("another voter leads", || other.log().matches("the meta group has a leader").count() > 1).await;
    let mut moved = stray(copy(cluster.access[leader].directory(), "moved"), cluster.access[leader].name());
    moved.run();
    moved.wait_ready();
    assert_eq!(moved.connect().await.one("SELECT 1").await, "1");
}

#[tokio::test]
async fn a_member_that_moves_finds_a_leader_that_has_moved_meanwhile() {
    let mut cluster = ServerCluster::start(3, 1);
    cluster.wait_voters(3);
    // The member must have stored that it is a voter.
    cluster.connect().await.run("CREATE TABLE t (v int)").await;
    cluster.access[1].connect().await.run("SELECT * FROM t").await;
    cluster.access[1].kill();
    cluster.access[0].kill();
    cluster.access[0] = stray(copy(cluster.access[0].directory(), "an1-moved"), "an1");
    cluster.access[0].run();
    cluster.access[0].wait_ready();
    // A leader that stops transfers its leadership.
    while cluster.leader() != 0 {
        cluster.access[2].stop();
        cluster.access[2].run();
        cluster.access[2].wait_ready();
    }
    let mut moved = stray(copy(cluster.access[1].directory(), "an2-moved"), "an2");
    moved.run();
    moved.wait_ready();
    assert_eq!(moved.connect().await.one("SELECT count(*) FROM t").await, "0");
}

#[tokio::test]
async fn only_access_node_learns_of_duplicate_from_data_nodes() {
    let mut cluster = ServerCluster::start(1, 1);
    cluster.access[0].signal(Signal::SIGSTOP);
    let directory = copy(cluster.access[0].directory(), "elsewhere");
    let mut elsewhere = stray(directory, "an1");
    elsewhere.run();
    elsewhere.wait_ready();
    // The data node is told of the new place, and knows the old one too.
    cluster.data[0].kill();
    cluster.data[0].spec_mut().join = vec![elsewhere.cluster_address(), cluster.access[0].cluster_address()];
    cluster.data[0].run();
    cluster.data[0].wait_ready();
    cluster.access[0].signal(Signal::SIGCONT);
    // It asks whoever answers, in turn, once the newer process is gone for a moment.
    elsewhere.kill();
    assert_eq!(cluster.access[0].wait_end().code(), Some(1));
    assert_last_line(&cluster.access[0], "node 1 was started elsewhere as incarnation 2; this is incarnation 1");
    elsewhere.run();
    elsewhere.wait_ready();
    assert_eq!(elsewhere.connect().await.one("SELECT 1").await, "1");
}
