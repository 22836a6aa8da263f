//! `meridian cert`, mutual TLS between nodes, and certificates of clients.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::credentials::{CertificateFiles, TlsCredentials};
use meridian_cluster::subject::{CertificateSubject, SubjectKind};
use meridian_cluster::{ChannelPool, MetaClient};
use meridian_proto::catalog::NodeRole;
use meridian_proto::command::{JoinNode, MetaCommand};
use meridian_proto::role::Role;
use meridian_proto::wire::sessions_client::SessionsClient;
use meridian_proto::{Rejection, WIRE_VERSION, wire};

use crate::common::{PATIENCE, TestCerts, assert_rejected, log_in};

#[test]
#[ignore = "second suite: needs psql"]
fn one_command_secures_a_cluster() {
    let certs = TestCerts::new("setup --access an1=127.0.0.1 an2=127.0.0.1 --data dn1=127.0.0.1 dn2=127.0.0.1");
    let mut first = certs.node("access", "an1", None);
    first.run();
    let superuser = format!("{} channel_binding=require password={}", certs.verified(), certs.password());
    assert_rejected(&log_in(&first, &superuser, ""), "the database system is starting up");
    let operator = format!("--cluster {} --certs certs/meridian", first.cluster_address());
    let created = certs.meridian(&format!("cluster init --json {operator}")).json();
    let mut others =
        [("access", "an2"), ("data", "dn1"), ("data", "dn2")].map(|(role, name)| certs.node(role, name, Some(&first)));
    others.iter_mut().for_each(|node| node.run());
    others.iter_mut().chain([&mut first]).for_each(|node| node.wait_ready());

    let script = "CREATE TABLE t (time timestamptz NOT NULL, v int); \
                  SELECT create_distributed_hypertable('t', 'time', 'v', 2, replication_factor => 2); \
                  INSERT INTO t SELECT now(), g FROM generate_series(1, 100) g";
    assert_eq!(log_in(&first, &superuser, script).stderr, "");
    let read = "SELECT sum(v), current_setting('ssl'), (SELECT min(version) FROM pg_stat_ssl) FROM t";
    assert_eq!(log_in(&others[0], &superuser, read).stdout, "5050|on|TLSv1.3\n");
    let copies = "SELECT min(num_replicas) FROM timescaledb_experimental.chunk_replication_status";
    assert_eq!(log_in(&first, &superuser, copies).stdout, "2\n");
    assert_rejected(&log_in(&first, "sslmode=disable", ""), "no pg_hba.conf entry");
    assert_rejected(&log_in(&first, "sslmode=require", ""), "no password supplied");

    log_in(&first, &superuser, "ALTER ROLE meridian PASSWORD 'another'");
    others[0].restart();
    assert_rejected(&log_in(&others[0], &superuser, ""), "password authentication failed");

    assert_rejected(&certs.meridian(&format!("node remove an2 --cluster-id 7 {operator}")), "nothing was removed");
    let removed = certs.meridian(&format!("node remove an2 {operator}"));
    let named = format!("from cluster {} at", created["cluster_id"].as_str().unwrap());
    assert!(removed.code == Some(0) && removed.stdout.contains(&named), "{removed:?}");
}

#[test]
#[ignore = "second suite: needs psql"]
fn the_cluster_port_wants_the_superusers_certificate_and_shows_its_own() {
    let (certs, node) = TestCerts::with_node(&[]);
    let other = TestCerts::new("setup --node n1=127.0.0.1");
    let status = |flags: &str| certs.meridian(&format!("cluster status --cluster {} {flags}", node.cluster_address()));
    assert_rejected(&status("--timeout 1"), "needs --certs");
    let foreign = format!("--timeout 2 --certs {}", other.path("meridian"));
    assert_rejected(&status(&foreign), "invalid peer certificate");
    // Now the caller trusts the node, but the node still does not trust the caller.
    let both = [&certs, &other].map(|certs| std::fs::read(certs.path("ca.crt")).unwrap()).concat();
    std::fs::write(other.path("meridian/ca.crt"), both).unwrap();
    assert_rejected(&status(&foreign), "no access node answers");
    certs.create("create-client app");
    assert_rejected(&status("--certs certs/app"), "client \"app\" of cluster \"meridian\" may not call Meta/Status");

    // The node takes new files without a restart, unless they are useless.
    certs.create("create-node --node n1=elsewhere.test");
    assert_rejected(&status("--timeout 2 --certs certs/meridian"), "not valid for name");
    assert_rejected(&log_in(&node, &certs.verified(), ""), "does not match host name");
    certs.create("create-node --node n1=127.0.0.1");
    assert_eq!(status("--certs certs/meridian").code, Some(0));
    certs.create("create-node --node n1=127.0.0.1 --days 0");
    assert_eq!(status("--certs certs/meridian").code, Some(0));
    assert!(node.log().contains("could not reload a changed file"));
}

#[tokio::test]
async fn a_data_node_may_only_make_the_calls_of_a_data_node() {
    let (certs, node) = TestCerts::with_node(&[]);
    certs.create("create-node --data dn2=127.0.0.1");
    let credentials = TlsCredentials::open(CertificateFiles::of_node(Path::new(&certs.path("dn2")))).unwrap();
    let (channels, address) = (ChannelPool::with_credentials(Some(Arc::new(credentials))), node.cluster_address());
    let (meta, deadline) =
        (MetaClient::new(channels.clone(), vec![address.clone()]), tokio::time::Instant::now() + PATIENCE);
    meta.timestamp(deadline).await.unwrap();
    let role = Role { name: "second".to_owned(), ..Role::bootstrap() };
    let access = JoinNode {
        role: NodeRole::Access,
        name: "dn2".to_owned(),
        address: address.clone(),
        sql_address: None,
        shards: 0,
    };
    let join = wire::JoinRequest { node: Some(access.into()), wire_version: WIRE_VERSION, ..Default::default() };
    let sessions = SessionsClient::new(channels.channel(&address)).list_sessions(wire::ListSessionsRequest {}).await;
    let stranger =
        CertificateSubject { cluster: "other".to_owned(), kind: SubjectKind::Access, name: "an1".to_owned() };
    for rejection in [
        meta.propose(MetaCommand::CreateRole(role.into()), deadline).await.unwrap_err(),
        meta.join(join, deadline).await.unwrap_err(),
        meta.leave(1, deadline).await.unwrap_err(),
        Rejection::from_status(meta.client(&address).raft(wire::RaftRequest::default()).await.unwrap_err()),
        Rejection::from_status(sessions.unwrap_err()),
        stranger.check_call("meridian", "/meridian.v1.Meta/Status").unwrap_err(),
        stranger.check_call("other", "/meridian.v1.Replication/Replicate").unwrap_err(),
    ] {
        assert_eq!(rejection.sqlstate(), "42501", "{rejection}");
    }
}

#[test]
#[ignore = "second suite: needs psql"]
fn a_client_logs_in_by_the_certificate_of_its_role() {
    let rules = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&rules, "hostssl all all all cert").unwrap();
    let (certs, node) = TestCerts::with_node(&[&format!("--set=sql.access_rules={}", rules.path().display())]);
    log_in(&node, &certs.shown("meridian"), "CREATE USER app PASSWORD 'x'; CREATE USER n1; CREATE ROLE staff");
    certs.create("create-client app");
    let app = format!("user=app {}", certs.shown("app"));
    assert_eq!(log_in(&node, &app, "SELECT current_user, client_dn FROM pg_stat_ssl").stdout, "app|/CN=app\n");
    let of_node = format!("user=n1 sslcert={0}/node.crt sslkey={0}/node.key", certs.path("n1"));
    for options in [&certs.shown("app"), "sslmode=require", &of_node] {
        assert_rejected(&log_in(&node, options, ""), "certificate authentication failed");
    }
    let other = TestCerts::new("setup --cluster-name other --node n1=127.0.0.1");
    assert_rejected(&log_in(&node, &other.shown("meridian"), ""), "");
    assert_rejected(&log_in(&node, &other.verified(), ""), "certificate verify failed");

    std::fs::write(&rules, "host all +staff all trust\nhostssl all all all scram-sha-256 clientcert=verify-full")
        .unwrap();
    assert_rejected(&log_in(&node, "sslmode=disable", ""), "no pg_hba.conf entry");
    assert_rejected(&log_in(&node, &app, ""), "no password supplied");
    assert_rejected(&log_in(&node, "user=app password=x", ""), "certificate authentication failed");
    std::fs::write(&rules, "a mistake leaves the old rules in force").unwrap();
    assert_eq!(log_in(&node, &format!("{app} password=x"), "SELECT 1").stdout, "1\n");
    certs.create("create-client app --days 0");
    assert_rejected(&log_in(&node, &format!("{app} password=x"), ""), "");
}

#[tokio::test]
#[ignore = "second suite: needs psql"]
async fn a_revoked_certificate_is_rejected_and_loses_its_connection() {
    let (certs, node) = TestCerts::with_node(&[]);
    certs.create("create-node --data dn2=127.0.0.1");
    let credentials = TlsCredentials::open(CertificateFiles::of_node(Path::new(&certs.path("dn2")))).unwrap();
    let meta =
        MetaClient::new(ChannelPool::with_credentials(Some(Arc::new(credentials))), vec![node.cluster_address()]);
    let deadline = tokio::time::Instant::now() + PATIENCE;
    meta.timestamp(deadline).await.unwrap();
    certs.create("revoke dn2");
    while meta.timestamp(tokio::time::Instant::now() + Duration::from_secs(1)).await.is_ok() {
        assert!(tokio::time::Instant::now() < deadline, "the open connection still works");
    }
    assert!(node.log().contains("Revoked"), "{}", node.log());

    let superuser = certs.shown("meridian");
    assert_eq!(log_in(&node, &superuser, "SELECT 1").stdout, "1\n");
    certs.create("revoke meridian");
    assert_rejected(&log_in(&node, &superuser, ""), "");
    std::fs::write(certs.path("n1/ca.crl"), "").unwrap();
    assert_rejected(&log_in(&node, &superuser, ""), "");
    certs.create("create-client meridian");
    assert_eq!(log_in(&node, &superuser, "SELECT 1").stdout, "1\n");

    certs.create("revoke n1");
    let status = format!("cluster status --timeout 2 --cluster {} --certs certs/meridian", node.cluster_address());
    assert_rejected(&certs.meridian(&status), "Revoked");
    assert_rejected(
        &log_in(&node, &format!("{} sslcrl={}", certs.verified(), certs.path("ca.crl")), ""),
        "verify failed",
    );
    assert_rejected(&certs.meridian("cert revoke nobody"), "has issued no certificate");
}

#[test]
fn invalid_certificates_are_rejected_before_any_write() {
    let certs = TestCerts::new("create-ca");
    let key = std::fs::read(certs.path("ca.key")).unwrap();
    for (words, message) in [
        ("setup --node n1=127.0.0.1", "has an authority already"),
        ("create-node --data dn1=127.0.0.1:5435", "leave out the port"),
        ("create-node --data a=127.0.0.1 --access a=127.0.0.1", "another node"),
        ("create-client a/b", "no slash"),
        ("create-client a --dir nowhere", "`create-ca` creates it"),
    ] {
        assert_rejected(&certs.meridian(&format!("cert {words}")), message);
    }
    assert_eq!(std::fs::read(certs.path("ca.key")).unwrap(), key);
    certs.create("create-node --data dn1=127.0.0.1 --access open=127.0.0.1");
    certs.create("create-node --access old=127.0.0.1 --days 0");
    std::fs::set_permissions(certs.path("open/node.key"), PermissionsExt::from_mode(0o644)).unwrap();
    for (name, message) in
        [("dn1", "has the role access"), ("open", "chmod 600"), ("old", "expired"), ("none", "cannot use")]
    {
        let node = certs.node("access", name, None);
        assert_rejected(&node.run_to_failure(), message);
        assert!(!node.directory().exists());
    }
}
