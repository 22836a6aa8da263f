//! Backups and the tier on a real S3 server, which `.ci/setup` brings.

use nix::sys::signal::Signal;

use super::faults::{ROWS, fill};
use crate::common::{NodeSpec, S3Server, ServerNode, signal_child};
use crate::tiering;

const KEY_ID: &str = S3Server::KEY_ID;
const SECRET: &str = S3Server::SECRET;

fn start_node(server: &S3Server, name: &str, secret: &str, timeout: &str) -> ServerNode {
    let settings = [
        "backup.url=s3://bucket/a/prefix".to_owned(),
        format!("backup.timeout={timeout}"),
        "tier.url=s3://bucket/a/prefix".to_owned(),
        format!("tier.timeout={timeout}"),
        format!("s3.endpoint={}", server.proxy.url()),
    ];
    let flags = settings.into_iter().flat_map(|setting| ["--set".to_owned(), setting]).collect();
    let directory = server.directory.path().join(name);
    let mut node = ServerNode::new(NodeSpec { role: "all", name: name.to_owned(), directory, join: vec![], flags });
    let mut command = node.command();
    command.envs([("MERIDIAN_S3__ACCESS_KEY_ID", KEY_ID), ("MERIDIAN_S3__SECRET_ACCESS_KEY", secret)]);
    node.run_command(command);
    node.wait_ready();
    node
}

#[tokio::test]
#[ignore = "second suite: needs an S3 server"]
async fn backup_round_trips_through_s3() {
    let server = S3Server::start().await;
    let source = start_node(&server, "source", SECRET, "60s");
    let sql = source.connect().await;
    let expected = fill(&sql).await;
    // One segment takes several requests.
    sql.run("CREATE TABLE wide AS SELECT n, gen_random_uuid() AS a, gen_random_uuid() AS b FROM generate_series(1, 300000) n").await;
    let sums = "SELECT count(*), min(a::text), max(b::text) FROM wide";
    for statement in ["CALL backup_cluster('first')", "CALL backup_cluster('second')", "CALL drop_backup('first')"] {
        sql.run(statement).await;
    }
    let target = start_node(&server, "target", SECRET, "60s");
    let restored = target.connect().await;
    restored.run("CALL restore_cluster()").await;
    assert_eq!((restored.one(ROWS).await, restored.one(sums).await), (expected, sql.one(sums).await));
    assert!(![source.log(), target.log()].iter().any(|log| log.contains(SECRET) || log.contains(KEY_ID)));
}

#[tokio::test]
#[ignore = "second suite: needs an S3 server"]
async fn failing_s3_server_fails_only_backup() {
    let mut server = S3Server::start().await;
    let (node, stranger) =
        (start_node(&server, "node", SECRET, "3s"), start_node(&server, "stranger", "another-secret", "3s"));
    let sql = node.connect().await;
    let expected = fill(&sql).await;
    sql.wait_for("CALL backup_cluster()", &[]).await;
    let (sqlstate, message) = stranger.connect().await.fail("CALL backup_cluster()").await;
    assert!(sqlstate == "58030" && message.contains("403") && !message.contains(KEY_ID), "{sqlstate} {message}");
    signal_child(server.process.id(), Signal::SIGSTOP);
    assert_eq!(sql.fail("CALL backup_cluster()").await.0, "58030");
    signal_child(server.process.id(), Signal::SIGCONT);
    sql.wait_for("CALL restore_table('t', 'copy')", &[]).await;
    let _ = (server.process.kill(), server.process.wait());
    assert_eq!(sql.fail("CALL backup_cluster()").await.0, "58030");
    assert_eq!(sql.one("SELECT count(*), sum(time) FROM copy").await, expected);
}

#[tokio::test]
#[ignore = "second suite: needs an S3 server"]
async fn hung_s3_blocks_only_queries_of_tiered_chunks() {
    let server = S3Server::start().await;
    let mut node = start_node(&server, "node", SECRET, "3s");
    let sql = node.connect().await;
    tiering::fill(&sql, 1).await;
    // One object takes several requests.
    sql.run("CREATE TABLE w (time int NOT NULL, a uuid, b uuid); SELECT create_hypertable('w', 'time', chunk_time_interval => 1000000)").await;
    sql.run("INSERT INTO w SELECT n, gen_random_uuid(), gen_random_uuid() FROM generate_series(1, 300000) n").await;
    let ends = "SELECT min(a::text), max(b::text) FROM w";
    let expected = sql.one(ends).await;
    sql.wait_for("SELECT count(tier_chunk(chunk)) FROM show_chunks('w') chunk", &["1"]).await;

    signal_child(server.process.id(), Signal::SIGSTOP);
    let other = node.connect().await;
    let (rejection, local) = tokio::join!(sql.fail(ends), other.one(tiering::SUMS));
    assert_eq!((rejection.0.as_str(), local.as_str()), ("57P03", "4000|4000"));
    assert!(node.is_running());
    signal_child(server.process.id(), Signal::SIGCONT);
    sql.wait_for(ends, &[&expected]).await;
    sql.wait_for(tiering::TIER_ALL, &["4"]).await;
    assert_eq!(sql.one(tiering::SUMS).await, "4000|4000");
}
