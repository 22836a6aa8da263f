//! `meridian start`: the embedded default, restarts, and a clean shutdown.

use std::process::Command;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::SinkExt;
use nix::sys::signal::Signal;

use crate::common::{PATIENCE, ReservedPort, ServerCluster, ServerNode, SqlClient, binary, run, signal_child};

/// psql against a node; a machine without psql fails the test.
fn psql(port: u16, sql: &str) -> crate::common::ProgramOutput {
    let mut command = Command::new("psql");
    command.args(["-h", "127.0.0.1", "-p", &port.to_string(), "-U", "meridian", "-X", "-A", "-t", "-c", sql]);
    run(command)
}

#[test]
#[ignore = "second suite: needs psql"]
fn default_start_prints_banner_and_accepts_psql() {
    let directory = tempfile::tempdir().unwrap();
    let (sql, cluster, admin) = (ReservedPort::take(), ReservedPort::take(), ReservedPort::take());
    let mut command = binary();
    command.current_dir(directory.path()).arg("start");
    command.env("MERIDIAN_SQL__LISTEN", sql.address());
    command.env("MERIDIAN_CLUSTER__LISTEN", cluster.address());
    command.env("MERIDIAN_ADMIN__LISTEN", admin.address());
    let printed = std::fs::File::create(directory.path().join("stdout")).unwrap();
    command.stdout(printed).stderr(std::process::Stdio::null());
    let started = Instant::now();
    let mut child = command.spawn().unwrap();
    let expected = format!("psql -h 127.0.0.1 -p {} -U meridian", sql.number());
    let mut text = String::new();
    while !text.contains(&expected) && started.elapsed() < PATIENCE {
        std::thread::sleep(Duration::from_millis(10));
        text = std::fs::read_to_string(directory.path().join("stdout")).unwrap();
    }
    let answer = psql(sql.number(), "SELECT current_user, current_database(), 40 + 2");
    signal_child(child.id(), Signal::SIGINT);
    let status = child.wait().unwrap();
    assert!(text.contains(&expected), "{text}");
    for word in ["one access node", "one data node", "trust", "./meridian-data", "superuser"] {
        assert!(text.contains(word), "`{word}` is missing in:\n{text}");
    }
    assert_eq!(text.contains("--release"), cfg!(debug_assertions), "{text}");
    assert_eq!((answer.code, answer.stdout.as_str()), (Some(0), "meridian|meridian|42\n"), "{answer:?}");
    assert_eq!(status.code(), Some(0));
    assert!(directory.path().join("meridian-data/lock").exists());
}

#[tokio::test]
async fn rows_survive_sigterm_and_kill() {
    let mut node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE plain (id int NOT NULL, name text DEFAULT 'nobody')").await;
    sql.run("CREATE TABLE series (time timestamptz NOT NULL, device text, value float8)").await;
    sql.run("SELECT create_hypertable('series', 'time')").await;
    sql.run("INSERT INTO plain (id) VALUES (1)").await;
    sql.run("INSERT INTO series VALUES ('2024-01-01 00:00+00', 'a', 1.5), ('2025-01-01 00:00+00', 'b', NULL)").await;
    drop(sql);
    assert_eq!(node.stop(), Some(0), "{}", node.log());
    for _ in 0..2 {
        node.run();
        node.wait_ready();
        let sql = node.connect().await;
        assert_eq!(sql.rows("SELECT id, name FROM plain").await, ["1|nobody"]);
        assert_eq!(sql.rows("SELECT device, value FROM series ORDER BY time").await, ["a|1.5", "b|-"]);
        node.kill();
    }
    node.run();
    node.wait_ready();
    let sql = node.connect().await;
    sql.run("INSERT INTO plain VALUES (2, 'x')").await;
    assert_eq!(sql.one("SELECT count(*) FROM plain").await, "2");
    node.assert_no_panic();
}

#[tokio::test]
async fn a_stop_waits_for_the_answer_of_a_running_statement() {
    let mut node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (v int)").await;
    let mut copying = Box::pin(sql.client.copy_in("COPY t FROM STDIN").await.unwrap());
    copying.send(Bytes::from("1\n".repeat(50_000))).await.unwrap();
    node.signal(Signal::SIGTERM);
    let copied = copying.as_mut().finish().await;
    assert_eq!(node.wait_end().code(), Some(0));
    node.run();
    node.wait_ready();
    let count = node.connect().await.one("SELECT count(*) FROM t").await;
    match copied {
        Ok(rows) => assert_eq!(count, rows.to_string()),
        Err(_) => assert_eq!(count, "0"),
    }
}

#[tokio::test]
async fn a_second_signal_ends_the_process_at_once() {
    let mut node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (v int)").await;
    sql.run("BEGIN").await;
    sql.run("INSERT INTO t VALUES (1)").await;
    node.signal(Signal::SIGTERM);
    crate::common::until("the drain begins", || node.log().contains("a second signal ends the process")).await;
    if node.is_running() {
        node.signal(Signal::SIGTERM);
    }
    node.wait_end();
    node.run();
    node.wait_ready();
    assert_eq!(node.connect().await.one("SELECT count(*) FROM t").await, "0");
}

#[tokio::test]
async fn a_killed_node_accepts_sql_again() {
    let mut node = ServerNode::start();
    node.kill();
    node.run();
    let sql = SqlClient::connect(node.sql_port()).await;
    assert_eq!(sql.one("SELECT 1").await, "1");
}

#[tokio::test]
async fn every_access_node_serves_the_same_database() {
    let cluster = ServerCluster::start(3, 3);
    let first = cluster.access[0].connect().await;
    first.run("CREATE TABLE t (time timestamptz NOT NULL, device text, v int)").await;
    first.run("SELECT create_distributed_hypertable('t', 'time', 'device')").await;
    for (position, node) in cluster.access.iter().enumerate() {
        let sql = node.connect().await;
        sql.run(&format!("INSERT INTO t VALUES ('2024-01-0{} 00:00Z', 'd{position}', {position})", position + 1)).await;
        for reader in &cluster.access {
            // A write that any node has acknowledged is visible on all at once.
            let count = reader.connect().await.one("SELECT count(*) FROM t").await;
            assert_eq!(count, (position + 1).to_string());
        }
    }
}

#[tokio::test]
async fn first_insert_waits_for_a_starting_data_node() {
    let mut cluster = ServerCluster::start(1, 0);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE t (v int)").await;
    cluster.add_data("dn1", &[]);
    sql.run("INSERT INTO t VALUES (1)").await;
    assert_eq!(sql.one("SELECT count(*) FROM t").await, "1");
}
