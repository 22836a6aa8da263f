//! LISTEN and NOTIFY: which notifications a transaction sends, how they cross access nodes, and who is disconnected.

use nix::sys::signal::Signal;

use crate::common::{PostgresServer, RawClient, ServerCluster, ServerNode, SqlClient, read_document};

/// A client that listens on the channel `c`.
struct Listener(RawClient);

impl Listener {
    fn start(port: u16) -> Self {
        let mut listener = Self(RawClient::connect(port));
        assert_eq!(listener.run("LISTEN c"), "");
        listener
    }

    /// The payloads and SQLSTATEs that arrive before the server is ready again.
    fn run(&mut self, sql: &str) -> String {
        self.0.query(sql);
        let messages = std::iter::repeat_with(|| self.0.next()).take_while(|(kind, _)| *kind != b'Z');
        messages.filter_map(event).collect::<Vec<_>>().join(" ")
    }

    fn receive(&mut self) -> String {
        event(self.0.next()).expect("a notification or an error")
    }

    #[track_caller]
    fn assert_disconnected(mut self, sqlstate: &str) {
        assert_eq!(self.receive(), sqlstate);
        assert!(self.0.is_closed());
    }
}

fn event((kind, body): (u8, Vec<u8>)) -> Option<String> {
    let field = match kind {
        b'A' => body[4..].split(|byte| *byte == 0).nth(1),
        b'E' => body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(b"C")),
        _ => None,
    };
    field.map(|bytes| bytes.escape_ascii().to_string())
}

/// Each line of the file is a message, and after `-- ` stand the events that it must cause.
fn check_cases(port: u16) {
    let (mut listener, mut wrong) = (Listener::start(port), Vec::new());
    for line in read_document("server/tests/binary/notifications/cases.sql").lines() {
        let (sql, expected) = line.split_once(" -- ").unwrap_or((line, ""));
        let events = listener.run(sql);
        wrong.extend((events != expected).then(|| format!("{line}\n    got {events}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn only_committed_notifications_are_sent() {
    let node = ServerNode::start();
    check_cases(node.sql_port());
    node.assert_no_panic();
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn postgresql_sends_the_same() {
    let postgres = PostgresServer::start();
    postgres.connect().await.run("CREATE DATABASE meridian").await;
    check_cases(postgres.port());
}

#[tokio::test]
async fn notifications_cross_access_nodes_in_order_and_after_their_rows() {
    let mut cluster = ServerCluster::start(3, 1);
    let senders = [cluster.access[1].connect().await, cluster.access[2].connect().await];
    senders[0].run("CREATE TABLE t (v int); NOTIFY c, 'too early'").await;
    senders[0].run("CREATE DATABASE other").await;
    let mut listeners = [0, 1].map(|node| Listener::start(cluster.access[node].sql_port()));
    SqlClient::connect_to(cluster.access[2].sql_port(), "other").await.run("NOTIFY c, 'other database'").await;
    let send = async |sender: usize| {
        for first in (0..200).step_by(10) {
            let ten = format!("SELECT pg_notify('c', '{sender} ' || {first} + n) FROM generate_series(0, 9) n");
            senders[sender].run(&format!("BEGIN; NOTIFY c, 'undone'; ROLLBACK; {ten}")).await;
        }
    };
    tokio::join!(send(0), send(1));
    for listener in &mut listeners {
        let mut next = [0, 0];
        while next != [200, 200] {
            let payload = listener.receive();
            let sender = usize::from(payload.starts_with('1'));
            assert_eq!(payload, format!("{sender} {}", next[sender]));
            next[sender] += 1;
        }
    }
    let mut writer = RawClient::connect(cluster.access[2].sql_port());
    writer.query("INSERT INTO t VALUES (7) RETURNING pg_notify('c', v::text)");
    assert_eq!(listeners[0].receive(), "7");
    assert_eq!(senders[0].one("SELECT v FROM t").await, "7");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn a_listener_outlasts_an_orderly_restart_of_another_node_but_no_crash() {
    let mut cluster = ServerCluster::start(2, 1);
    let port = cluster.access[0].sql_port();
    let (mut listener, bystander) = (Listener::start(port), cluster.connect().await);
    cluster.add_access("an3", &[]);
    cluster.wait_ready();
    cluster.wait_voters(3);
    cluster.access[2].connect().await.run("NOTIFY c, 'joined'").await;
    assert_eq!(cluster.access[2].stop(), Some(0));
    cluster.access[2].run();
    cluster.access[2].wait_ready();
    cluster.access[2].connect().await.run("NOTIFY c, 'restarted'").await;
    assert_eq!([listener.receive(), listener.receive()], ["joined", "restarted"]);

    cluster.access[2].kill();
    listener.assert_disconnected("08006");
    let mut listener = Listener::start(port);
    bystander.run("NOTIFY c, 'while down'").await;
    cluster.access[2].run();
    cluster.access[2].wait_ready();
    cluster.access[2].connect().await.run("NOTIFY c, 'back'").await;
    assert_eq!([listener.receive(), listener.receive()], ["while down", "back"]);

    cluster.access[2].signal(Signal::SIGSTOP);
    listener.assert_disconnected("08006");
    cluster.access[2].signal(Signal::SIGCONT);
    cluster.assert_no_panic();
}

#[tokio::test]
async fn unknown_commit_outcome_disconnects_listeners() {
    let cluster = ServerCluster::start(2, 1);
    let sender = cluster.connect().await;
    let [listener, mut other] = [1, 1].map(|node| Listener::start(cluster.access[node].sql_port()));
    assert_eq!(other.run("UNLISTEN c; LISTEN d"), "");
    sender.run("CREATE TABLE t (v int)").await;
    sender.run("BEGIN; INSERT INTO t VALUES (1); SELECT * FROM t; NOTIFY c, 'in doubt'").await;
    cluster.data[0].signal(Signal::SIGSTOP);
    assert_eq!(sender.fail("COMMIT").await.0, "08007");
    cluster.data[0].signal(Signal::SIGCONT);
    listener.assert_disconnected("08006");
    sender.run("NOTIFY d, 'still here'").await;
    assert_eq!(other.receive(), "still here");
}

#[tokio::test]
async fn a_full_queue_disconnects_only_the_listener_that_is_behind() {
    let node = ServerNode::start_with(&["--set", "node.memory=512MiB"]);
    let sender = node.connect().await;
    let [mut reading, mut behind] = [node.sql_port(); 2].map(Listener::start);
    let large = |count: u32| format!("SELECT pg_notify('c', rpad(n::text, 7999)) FROM generate_series(1, {count}) n");
    assert_eq!(sender.fail(&large(2000)).await.0, "54000");
    assert_eq!(behind.run("BEGIN"), "");
    sender.run("NOTIFY c, 'held'").await;
    assert_eq!([reading.receive(), behind.run("SELECT 1"), behind.run("ROLLBACK")], ["held", "", "held"]);
    assert_eq!(behind.run("BEGIN"), "");
    for round in 0.. {
        assert!(round < 50, "the queue has no limit");
        sender.run(&large(100)).await;
        (1..=100).for_each(|number| assert_eq!(reading.receive().trim(), number.to_string()));
        if sender.one("SELECT pg_notification_queue_usage()").await == "0" {
            break;
        }
    }
    behind.assert_disconnected("54000");
    node.assert_no_panic();
}
