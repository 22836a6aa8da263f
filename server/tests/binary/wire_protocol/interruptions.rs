//! Statements that are canceled, time out, meet a shutdown or cannot send their rows.

use std::io::Read;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::client::{
    Client, address_of, bind, cancel_request, copy_data, execute, failures, kinds, message, parse, query, sqlstates,
    sync,
};
use crate::common::{PATIENCE, ServerCluster, ServerNode};

#[test]
fn statements_are_stopped() {
    let node = ServerNode::start();
    let address = address_of(&node);
    let mut client = Client::connect(address);
    client.run("CREATE TABLE stopped (k int)");
    a_cancel_request_stops_the_statement(&mut client, address);
    a_statement_that_takes_too_long_is_stopped(&mut client);
    assert_eq!(client.value("SELECT count(*) FROM stopped"), "0");
}

/// A COPY that waits for data is the one statement that surely still runs when the cancel comes.
fn a_cancel_request_stops_the_statement(client: &mut Client, address: SocketAddr) {
    client.send(&[query("COPY stopped FROM STDIN"), copy_data("1\n")].concat());
    assert_eq!(client.read().kind, 'G');
    for (pid, secret) in [(client.pid, vec![0; 4]), (client.pid ^ (1 << 20), client.secret.clone())] {
        send_cancel(address, pid, &secret);
    }
    client.stream.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    let mut byte = [0];
    assert!(client.stream.read(&mut byte).is_err(), "a wrong key stops nothing");
    client.stream.set_read_timeout(Some(PATIENCE)).unwrap();
    send_cancel(address, client.pid, &client.secret);
    let failed = failures(&client.until_ready());
    assert_eq!(failed, [("57014".to_owned(), "canceling statement due to user request".to_owned())]);
    send_cancel(address, client.pid, &client.secret);
    assert_eq!(client.value("SELECT 1"), "1", "a cancel that comes too late hits nothing");
}

#[test]
fn a_cancel_request_reaches_its_statement_through_any_access_node() {
    let cluster = ServerCluster::start(3, 1);
    let mut client = Client::connect(address_of(&cluster.access[1]));
    client.run("CREATE TABLE stopped (k int)");
    for through in [0, 2] {
        client.send(&[query("COPY stopped FROM STDIN"), copy_data("1\n")].concat());
        assert_eq!(client.read().kind, 'G');
        send_cancel(address_of(&cluster.access[through]), client.pid, &[0; 4]);
        client.stream.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        assert!(client.stream.read(&mut [0]).is_err(), "a wrong secret stops nothing");
        client.stream.set_read_timeout(Some(PATIENCE)).unwrap();
        send_cancel(address_of(&cluster.access[through]), client.pid, &client.secret);
        let failed = failures(&client.until_ready());
        assert_eq!(failed, [("57014".to_owned(), "canceling statement due to user request".to_owned())]);
    }
    assert_eq!(client.value("SELECT count(*) FROM stopped"), "0");
}

fn send_cancel(address: SocketAddr, pid: u32, secret: &[u8]) {
    let mut canceler = Client::bare(address);
    canceler.send(&cancel_request(pid, secret));
    assert_eq!(canceler.try_read(), None, "the server closes without a word");
}

fn a_statement_that_takes_too_long_is_stopped(client: &mut Client) {
    client.run("SET statement_timeout = '200ms'");
    client.send(&[query("COPY stopped FROM STDIN"), copy_data("2\n")].concat());
    assert_eq!(client.read().kind, 'G');
    let failed = failures(&client.until_ready());
    assert_eq!(failed, [("57014".to_owned(), "canceling statement due to statement timeout".to_owned())]);
    client.run("RESET statement_timeout");
}

/// Statements that add a row to `t`, return it, and commit by themselves.
const RETURNING_WRITES: [&str; 5] = [
    "INSERT INTO t DEFAULT VALUES RETURNING *",
    "INSERT INTO t DEFAULT VALUES RETURNING 1, *",
    "WITH new AS (INSERT INTO t DEFAULT VALUES RETURNING *) TABLE new",
    "SELECT add_row(), * FROM t LIMIT 1",
    "EXECUTE add_row",
];

fn client_for_returning_writes(node: &ServerNode) -> Client {
    let mut client = Client::connect(address_of(node));
    client.run("CREATE TABLE t (note text DEFAULT chr(8364), v int DEFAULT 1); INSERT INTO t DEFAULT VALUES");
    client.run("CREATE FUNCTION add_row() RETURNS int LANGUAGE sql AS 'INSERT INTO t DEFAULT VALUES RETURNING 1'");
    client.run(&format!("PREPARE add_row AS {}", RETURNING_WRITES[0]));
    client
}

#[test]
fn write_with_undeliverable_rows_is_rolled_back() {
    let node = ServerNode::start();
    let mut client = client_for_returning_writes(&node);
    let writes = [&RETURNING_WRITES[..], &["UPDATE t SET v = 2 RETURNING *", "DELETE FROM t RETURNING *"]].concat();
    for (number, write) in writes.iter().enumerate() {
        let name = format!("c{number}");
        client.exchange(&[parse(&name, write), sync()]);
        client.run(&format!("ALTER TABLE t ADD {name} int"));
        client.send(&[bind("", &name, &[]), execute("", 0), sync()].concat());
        assert_eq!(sqlstates(&client.until_ready()), ["0A000"], "{write}");
        assert_eq!(client.value("SELECT sum(v) FROM t"), "1", "{write}");
    }
    client.run("SET client_encoding = latin1");
    for write in writes.into_iter().chain(["COPY (SELECT add_row(), chr(8364)) TO STDOUT"]) {
        assert_eq!(sqlstates(&client.query(write)), ["22P05"], "{write}");
        assert_eq!(client.value("SELECT sum(v) FROM t"), "1", "{write}");
    }
    assert_eq!(client.value("UPDATE t SET v = 3 RETURNING v"), "3");
    let copy = "COPY (SELECT add_row()) TO STDOUT";
    client.run(copy);
    client.exchange(&[parse("", copy), bind("", "", &[]), execute("", 0), sync()]);
    assert_eq!(Client::connect(address_of(&node)).value("SELECT sum(v) FROM t"), "5");
}

#[test]
fn binary_oid_needs_no_encoding_of_its_name() {
    let node = ServerNode::start();
    let mut client = Client::connect(address_of(&node));
    client.run("CREATE TABLE \"€\" (v int); CREATE TABLE t (v int); SET client_encoding = latin1");
    let oid = client.value("SELECT oid FROM pg_class WHERE relname = chr(8364)");
    let write = format!("INSERT INTO t VALUES (1) RETURNING {oid}::oid::regclass");
    assert_eq!(sqlstates(&client.query(&write)), ["22P05"]);
    let bind_binary = message(b'B', &[0, 0, 0, 0, 0, 0, 0, 1, 0, 1]);
    client.send(&[parse("", &write), bind_binary, execute("", 0), sync()].concat());
    assert_eq!(kinds(&client.until_ready()), "12DCZ");
    assert_eq!(client.value("SELECT count(*) FROM t"), "1");
}

#[test]
fn committed_write_is_not_reported_as_canceled() {
    let node = ServerNode::start();
    let (mut other, mut client) = (client_for_returning_writes(&node), Client::connect(address_of(&node)));
    let pid = client.value("SELECT pg_backend_pid()");
    // The result is larger than the socket's buffers, so it is still being sent when the signal comes.
    let large = "repeat('x', 32000000)";
    let writes = [
        (format!("SELECT add_row(), {large}"), "cancel"),
        (format!("{}, {large}", RETURNING_WRITES[0]), "cancel"),
        (format!("{}, {large}", RETURNING_WRITES[0]), "terminate"),
    ];
    for (count, (write, signal)) in (2..).zip(writes) {
        client.send(&[parse("", &write), bind("", "", &[]), execute("", 0), sync()].concat());
        let deadline = Instant::now() + PATIENCE;
        while other.value("SELECT count(*) FROM t") != count.to_string() {
            assert!(Instant::now() < deadline, "{write} does not commit");
        }
        other.run(&format!("SELECT pg_{signal}_backend({pid})"));
        assert_eq!(kinds(&client.until_ready()), "12DCZ", "{write}, {signal}");
    }
    client.assert_dismissed("57P01", "a terminated session");
}

#[test]
fn slow_rollback_does_not_hide_a_shutdown() {
    let cluster = ServerCluster::start_with(1, 1, &["--set=cluster.dead_after=60s", "--set=node.drain_time=100ms"]);
    let mut client = Client::connect(address_of(&cluster.access[0]));
    client.query("CREATE TABLE t AS SELECT 1 AS v");
    client.query("BEGIN");
    assert_eq!(client.value("SELECT v FROM t FOR UPDATE"), "1");
    cluster.data[0].signal(Signal::SIGSTOP);
    cluster.access[0].signal(Signal::SIGTERM);
    let error = client.try_read();
    cluster.data[0].signal(Signal::SIGCONT);
    assert_eq!(error.and_then(|error| error.field(b'C')).as_deref(), Some("57P01"));
}

#[test]
fn idle_clients_are_told_of_a_shutdown() {
    let mut node = ServerNode::start();
    let mut client = Client::connect(address_of(&node));
    assert_eq!(client.value("SELECT 1"), "1");
    node.signal(Signal::SIGTERM);
    let error = client.read();
    assert_eq!(error.field(b'C').as_deref(), Some("57P01"));
    assert_eq!(error.field(b'M').as_deref(), Some("terminating connection due to administrator command"));
    assert_eq!(client.try_read(), None);
    assert_eq!(node.wait_end().code(), Some(0));
}
