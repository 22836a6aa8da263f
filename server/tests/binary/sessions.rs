//! Clients that come too early, and clients that say nothing for too long.

use std::time::{Duration, Instant};

use crate::common::{NodeSpec, PATIENCE, RawClient, ServerNode, SqlClient, error_of, meridian, sqlstate_of};

#[tokio::test]
async fn early_client_learns_why_node_waits() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = ServerNode::new(NodeSpec {
        role: "access",
        name: "an1".to_owned(),
        directory: directory.path().join("an1"),
        join: Vec::new(),
        flags: Vec::new(),
    });
    node.run();
    let (waiting, deadline) = ("cluster init --cluster", Instant::now() + PATIENCE);
    while !node.get("/health/ready").is_ok_and(|(_, body)| body.contains(waiting)) {
        assert!(Instant::now() < deadline, "{:?}", node.get("/health/ready"));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let (status, body) = node.get("/health/ready").unwrap();
    let probe: serde_json::Value = serde_json::from_str(&body).unwrap();
    let Err(error) = SqlClient::try_connect(node.sql_port()).await else { panic!("there is nothing to talk to") };
    assert_eq!((status, sqlstate_of(&error).as_str()), (503, "57P03"), "{}", error_of(&error));
    assert_eq!(error.as_db_error().and_then(|error| error.detail()), probe["reason"].as_str());

    let created = meridian(&["cluster", "init", "--cluster", &node.cluster_address()]);
    assert_eq!(created.code, Some(0), "{created:?}");
    assert_eq!(node.connect().await.one("SELECT 1").await, "1");
}

/// Waits for the server to end the connection; answers how long that took.
async fn ended_after(sql: &SqlClient) -> Duration {
    let started = Instant::now();
    while !sql.client.is_closed() {
        assert!(started.elapsed() < PATIENCE, "still open");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    started.elapsed()
}

#[tokio::test]
async fn an_idle_transaction_is_ended_and_its_rows_are_gone() {
    let node = ServerNode::start();
    let other = node.connect().await;
    other.run("CREATE TABLE t (v int)").await;
    let sql = node.connect().await;
    sql.run("SET idle_in_transaction_session_timeout = '500ms'").await;
    let started = Instant::now();
    sql.run("BEGIN; INSERT INTO t VALUES (1)").await;
    ended_after(&sql).await;
    assert!(started.elapsed() >= Duration::from_millis(500));
    assert_eq!(other.one("SELECT count(*) FROM t").await, "0");

    // It does not count outside of a transaction, nor while a statement runs.
    let sql = node.connect().await;
    sql.run("SET idle_in_transaction_session_timeout = '300ms'").await;
    let kept = tokio::time::timeout(Duration::from_millis(900), ended_after(&sql)).await;
    assert!(kept.is_err(), "ended outside of a transaction");
    // The three are pipelined, so the session never waits for its client.
    tokio::join!(sql.run("BEGIN"), sql.run("SELECT pg_sleep(0.9)"), sql.run("COMMIT"));
}

#[tokio::test]
async fn an_endless_routine_ends_when_its_client_leaves() {
    let node = ServerNode::start();
    let other = node.connect().await;
    other.run("CREATE FUNCTION spin() RETURNS void LANGUAGE plpgsql AS 'BEGIN LOOP END LOOP; END'").await;
    let active = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query LIKE '%spin%' \
        AND pid <> pg_backend_pid()";

    for statement in ["SELECT spin()", "DO 'BEGIN PERFORM spin(); END'"] {
        let sql = node.connect().await;
        tokio::select! {
            () = sql.run(statement) => panic!("{statement} has ended"),
            () = other.wait_for(active, &["1"]) => {}
        }

        drop(sql);
        other.wait_for(active, &["0"]).await;
    }
}

#[tokio::test]
async fn idle_session_gets_termination_reason() {
    let node = ServerNode::start();
    let mut client = RawClient::connect(node.sql_port());
    for (settings, sqlstate, text) in [
        ("SET idle_session_timeout = 200", "57P05", "terminating connection due to idle-session timeout"),
        (
            "SET idle_in_transaction_session_timeout = 200; BEGIN",
            "25P03",
            "terminating connection due to idle-in-transaction timeout",
        ),
    ] {
        client.query(settings);
        while client.next().0 != b'Z' {}
        let (kind, body) = client.next();
        let fields: Vec<_> = body.split(|byte| *byte == 0).map(|field| String::from_utf8_lossy(field)).collect();
        assert_eq!(kind, b'E', "{settings}");
        let expected = ["SFATAL".to_owned(), format!("C{sqlstate}"), format!("M{text}")];
        assert!(expected.iter().all(|field| fields.contains(&field.as_str().into())), "{settings}: {fields:?}");
        assert!(client.is_closed());
        client = RawClient::connect(node.sql_port());
    }
}

#[tokio::test]
async fn a_client_may_set_its_keepalive() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("SET tcp_keepalives_idle = '1min'; SET tcp_keepalives_interval = 5; SET tcp_keepalives_count = 3").await;
    assert_eq!(sql.one("SHOW tcp_keepalives_idle").await, "1min");
    let deadline = Instant::now() + PATIENCE;
    while !asks_for_signs_of_life(node.sql_port()) {
        assert!(Instant::now() < deadline, "no keepalive on port {}", node.sql_port());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Whether all open sockets of a local port wait for nothing but to ask their peers: the kernel's timer 2.
fn asks_for_signs_of_life(port: u16) -> bool {
    let (local, open) = (format!("0100007F:{port:04X}"), "01");
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let sockets = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let mut timers =
        sockets.filter(|fields| fields[1] == local && fields[3] == open).map(|fields| fields[5]).peekable();
    timers.peek().is_some() && timers.all(|timer| timer.starts_with("02:"))
}
