//! Senders of points over HTTP: several at once on a cluster, and more of them than there may be connections.

use futures::future::join_all;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::common::{PATIENCE, ServerCluster, ServerNode};

/// A connection that stays open, like an agent's.
struct Sender(BufReader<TcpStream>);

impl Sender {
    async fn connect(node: &ServerNode) -> Self {
        Self(BufReader::new(TcpStream::connect(node.grpc_address()).await.unwrap()))
    }

    async fn write(&mut self, lines: &str) {
        let request = format!("POST /write HTTP/1.1\r\nHost: node\r\nContent-Length: {}\r\n\r\n{lines}", lines.len());
        self.0.write_all(request.as_bytes()).await.unwrap();
        let mut head = String::new();
        while timeout(PATIENCE * 2, self.0.read_line(&mut head)).await.unwrap().unwrap() > "\r\n".len() {}
        assert!(head.starts_with("HTTP/1.1 204"), "{head}{}", String::from_utf8_lossy(self.0.buffer()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_points_merge_across_access_nodes() {
    let mut cluster = ServerCluster::start(3, 2);
    cluster.wait_voters(3);
    let lines = |field: &str, second: usize| -> String {
        (0..50).map(|host| format!("m,host=h{host} same=1i,{field}=1i {second}000000000\n")).collect()
    };
    let send = async |node: &ServerNode, field: &str| {
        let mut sender = Sender::connect(node).await;
        for second in 1..=4 {
            sender.write(&lines(field, second)).await;
        }
    };
    join_all(cluster.access.iter().cycle().zip(["a", "b", "c", "a"]).map(|(node, field)| send(node, field))).await;
    let (sql, counts) = (cluster.connect().await, "SELECT count(*), sum(same), sum(a), sum(b), sum(c) FROM m");
    assert_eq!(sql.one(counts).await, "200|200|200|200|200");
    assert_eq!(sql.one("SELECT count(DISTINCT data_nodes) > 1 FROM timescaledb_information.chunks").await, "t");

    cluster.data[0].restart();
    cluster.wait_ready();
    send(&cluster.access[1], "a").await;
    assert_eq!(sql.one(counts).await, "200|200|200|200|200");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn the_longest_idle_connection_makes_room() {
    let node = ServerNode::start_with(&["--set=sql.connections=2"]);
    let mut senders = Vec::new();
    for number in 0..8 {
        let mut sender = Sender::connect(&node).await;
        sender.write(&format!("m v=1 {number}")).await;
        senders.push(sender);
        // The first sender stays busy, and keeps its connection.
        senders[0].write("m v=1 0").await;
    }
    assert_eq!(timeout(PATIENCE, senders[1].0.read_line(&mut String::new())).await.unwrap().unwrap(), 0);
    assert_eq!(node.connect().await.one("SELECT count(*) FROM m").await, "8");
}

#[tokio::test]
async fn known_series_follow_ddl_and_one_repeated_point_doubles_no_other() {
    let node = ServerNode::start();
    let (mut sender, sql) = (Sender::connect(&node).await, node.connect().await);
    let lines = |time: u8| -> String { (0..40).map(|host| format!("m,host=h{host} v=1i {time}000\n")).collect() };
    sender.write(&lines(1)).await;
    sql.run("ALTER TABLE m ADD unit text NOT NULL DEFAULT 'W'").await;
    sender.write(&format!("{}m,host=h0 v=5i 1000", lines(2))).await;
    sender.write(&format!("{}m,host=h0 v=7i 3000", lines(3))).await;
    assert_eq!(sql.one("SELECT count(unit), sum(v), count(DISTINCT _series) FROM m").await, "120|130|40");

    sql.run("DROP TABLE m; CREATE TABLE m (v numeric, host text PRIMARY KEY, time timestamptz)").await;
    sender.write(&lines(1)).await;
    assert_eq!(sql.one("SELECT sum(v), max(host) FROM m").await, "40|h9");
}

#[tokio::test]
async fn no_trigger_fires_for_an_attempt_that_is_rolled_back() {
    let node = ServerNode::start();
    let (mut sender, sql) = (Sender::connect(&node).await, node.connect().await);
    sender.write("m v=1 1000").await;
    sql.run(
        "CREATE TABLE calls (n serial);
         CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS
           'BEGIN INSERT INTO calls DEFAULT VALUES; RETURN NULL; END';
         CREATE TRIGGER g BEFORE INSERT ON m EXECUTE FUNCTION f()",
    )
    .await;
    sender.write("m v=1 2000").await;
    sender.write("m v=1 3000").await;
    assert_eq!(sql.one("SELECT max(n) - count(*) FROM calls").await, "0");
}
