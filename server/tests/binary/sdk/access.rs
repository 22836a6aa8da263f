//! The port's address, and who may do what through it.

use std::time::Duration;

use meridian_client::{Client, Options};

use super::{numbers, row_strings, url};
use crate::common::{NodeSpec, ReservedPort, ServerNode, TestCerts};

/// A node with TLS, at which `app` needs its password and `device` its certificate.
pub(super) async fn guarded_node() -> (ServerNode, TestCerts) {
    let certs = TestCerts::new("setup --node n1=127.0.0.1");
    let rules = "host all meridian 127.0.0.0/8 trust\nhostssl all device all cert\nhost all app all scram-sha-256\n";
    std::fs::write(certs.path("rules"), rules).unwrap();
    let node = ServerNode::start_with(&[
        "--certs",
        &certs.path("n1"),
        &format!("--set=sql.access_rules={}", certs.path("rules")),
    ]);
    node.connect().await.run("CREATE USER app PASSWORD 'a:b'; CREATE USER device").await;
    (node, certs)
}

#[tokio::test]
async fn logins_follow_the_access_rules() {
    let (node, certs) = guarded_node().await;
    certs.create("create-client device");
    let (pem, closed) = (|name| std::fs::read(certs.path(name)).unwrap(), ReservedPort::take());
    let unverified = Options::new(format!("https://{}", node.grpc_address()));
    let secure = |user, password| unverified.clone().root_certificates(pem("ca.crt")).credentials(user, password);
    for (options, sqlstate) in [
        (secure("app", "wrong"), "28P01"),
        (secure("device", ""), "28000"),
        (secure("nobody", ""), "28000"),
        (unverified.clone(), "08001"),
        (Options::new(format!("http://{}", closed.address())), "08001"),
        (Options::new(node.grpc_address()), "22023"),
    ] {
        assert_eq!(Client::connect(options).await.unwrap_err().sqlstate, sqlstate);
    }
    let device = secure("device", "").certificate(pem("device/client.crt"), pem("device/client.key"));
    assert_eq!(
        row_strings(Client::connect(device).await.unwrap().query("SELECT current_user", &[]).await).await,
        ["device"]
    );

    let app = Client::connect(secure("app", "a:b")).await.unwrap();
    app.execute("ALTER ROLE app PASSWORD 'new'", &[]).await.unwrap();
    assert_eq!(app.execute("SELECT 1", &[]).await.unwrap_err().sqlstate, "28P01");
}

#[tokio::test]
async fn a_client_works_in_its_database() {
    let (node, sql, main) = super::start().await;
    sql.run("CREATE DATABASE \"büro\"").await;
    let connect = |database| Client::connect(Options::new(url(&node)).database(database));
    assert_eq!(connect("nothing").await.unwrap_err().sqlstate, "3D000");
    let other = connect("büro").await.unwrap();
    for (client, number) in [(&main, 1), (&other, 2)] {
        client.execute("CREATE TABLE t (n bigint)", &[]).await.unwrap();
        let mut writer = client.writer("t");
        writer.write_batch(&numbers([number])).await.unwrap();
        assert_eq!(writer.close().await.unwrap().into_result(), Ok(1));
    }
    for (client, expected) in [(&main, "meridian|1"), (&other, "büro|2")] {
        assert_eq!(row_strings(client.query("SELECT current_database(), n FROM t", &[]).await).await, [expected]);
    }
    sql.run("DROP DATABASE \"büro\" WITH (FORCE)").await;
    assert_eq!(other.execute("DELETE FROM t", &[]).await.unwrap_err().sqlstate, "3D000");
}

#[tokio::test]
async fn a_writer_needs_insert_and_gains_nothing_else() {
    let (node, sql, admin) = super::start().await;
    sql.run("CREATE USER app; CREATE TABLE t (n bigint, author text DEFAULT current_user)").await;
    let app = Client::connect(Options::new(url(&node)).credentials("app", "")).await.unwrap();
    assert_eq!(app.write_once("t", &numbers([1]), "same", 1).await.unwrap_err().sqlstate, "42501");
    sql.run("GRANT INSERT ON t TO app").await;
    for client in [&app, &admin] {
        assert_eq!(client.write_once("t", &numbers([1]), "same", 1).await, Ok(true));
    }
    assert_eq!(sql.rows("SELECT author FROM t ORDER BY 1").await, ["app", "meridian"]);
    for statement in ["SELECT * FROM t", "SELECT * FROM _meridian.producers", "DELETE FROM _meridian.producers"] {
        assert_eq!(app.execute(statement, &[]).await.unwrap_err().sqlstate, "42501", "{statement}");
    }
}

#[tokio::test]
async fn policies_hold_for_queries_and_writers() {
    let (node, sql, _) = super::start().await;
    sql.run("CREATE USER app; CREATE TABLE t (n bigint); INSERT INTO t VALUES (50); GRANT ALL ON t TO app").await;
    sql.run("ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY low ON t USING (n < 10)").await;
    let app = Client::connect(Options::new(url(&node)).credentials("app", "")).await.unwrap();
    assert_eq!(app.write_once("t", &numbers([1, 11]), "a", 1).await.unwrap_err().sqlstate, "42501");
    assert_eq!(app.write_once("t", &numbers([2]), "a", 1).await, Ok(true));
    assert_eq!(row_strings(app.query("TABLE t", &[]).await).await, ["2"]);
}

#[tokio::test]
async fn only_a_default_port_is_handed_over() {
    let directory = tempfile::tempdir().unwrap();
    let node = |name: &str, flags| {
        ServerNode::new(NodeSpec {
            role: "all",
            name: name.to_owned(),
            directory: directory.path().join(name),
            join: vec![],
            flags,
        })
    };
    let with_sql_at = |holder: &ServerNode| node("second", vec![format!("--set=sql.listen={}", holder.grpc_address())]);
    assert!(with_sql_at(&ServerNode::start()).run_to_failure().stderr.contains("is in use"));

    let first = ServerNode::start_with(&["--set=grpc.listen="]);
    Client::connect(url(&first)).await.unwrap();
    let mut second = with_sql_at(&first);
    second.run();
    second.wait_ready();
    assert!(first.log().contains("set `grpc.listen`"));
    assert_eq!(first.connect().await.one("SELECT 1").await, "1");
}

#[tokio::test]
async fn calls_beyond_the_limits_of_a_node_wait_or_are_rejected() {
    let node = ServerNode::start_with(&["--set=sql.message_memory=1MiB", "--set=sql.connections=2"]);
    let client = Client::connect(url(&node)).await.unwrap();
    let impatient = Client::connect(Options::new(url(&node)).retry_for(Duration::ZERO)).await.unwrap();
    client.execute("CREATE TABLE t (n bigint)", &[]).await.unwrap();
    let error = client.write_once("t", &numbers(0..200_000), "large", 1).await.unwrap_err();
    assert!(error.sqlstate == "54000" && error.hint.unwrap().contains("sql.message_memory"));

    let endless = async || client.query("SELECT * FROM generate_series(1, 1000000000000)", &[]).await.unwrap();
    let running = [endless().await, endless().await];
    assert_eq!(impatient.execute("SELECT 1", &[]).await.unwrap_err().sqlstate, "53300");
    drop(running);

    let mut writer = client.writer("t");
    writer.write_batch(&numbers(0..400_000)).await.unwrap();
    assert_eq!(writer.close().await.unwrap().into_result(), Ok(400_000));
}
