//! Health and metrics over HTTP.

use std::process::Command;

use nix::sys::signal::Signal;

use crate::common::{NodeSpec, ReservedPort, ServerCluster, ServerNode, TestCerts, binary, meridian, run};

#[tokio::test]
#[ignore = "second suite: needs Prometheus"]
async fn metrics_count_what_happened() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (v int)").await;
    sql.copy("COPY t FROM STDIN", "1\n2\n3\n").await.unwrap();
    assert_eq!(sql.rows("SELECT v FROM t").await.len(), 3);
    sql.fail("SELECT 1 / 0").await;
    let (status, text) = node.get("/metrics").unwrap();
    assert_eq!(status, 200);
    let value = |name: &str| -> f64 {
        let line = text.lines().find(|line| line.starts_with(name) && !line.starts_with('#'));
        line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or_else(|| panic!("{name} in\n{text}"))
    };
    assert_eq!(value("meridian_sql_connections "), 1.0);
    assert!(value("meridian_sql_statements_total ") >= 3.0);
    assert_eq!(value("meridian_sql_rows_sent_total "), 3.0);
    assert_eq!(value("meridian_sql_rows_received_total "), 3.0);
    assert_eq!(value("meridian_raft_is_leader "), 1.0);
    assert!(value("meridian_catalog_version ") >= 1.0);
    assert!(value("process_resident_memory_bytes ") > 1e6);
    let rows: f64 = text
        .lines()
        .filter(|line| line.starts_with("meridian_shard_rows{"))
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .sum();
    assert_eq!(rows, 3.0, "{text}");
    assert_eq!(value("meridian_sql_errors_total{class=\"22\"} "), 1.0);
    assert_eq!(value("meridian_sql_statement_duration_seconds_count "), 4.0);
    assert_eq!(value("meridian_sql_rows_changed_total{change=\"insert\"} "), 3.0);
    assert_eq!(value("meridian_rows_written_total "), 3.0);
    assert_eq!(value("meridian_commit_duration_seconds_count "), 1.0);
    assert!(value("meridian_wal_sync_duration_seconds_sum ") > 0.0);
    assert!(value("meridian_disk_free_bytes ") < value("meridian_disk_size_bytes "));

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &text).unwrap();
    let mut promtool = Command::new("promtool");
    promtool.args(["check", "metrics"]).stdin(file.reopen().unwrap());
    let checked = run(promtool);
    assert_eq!(checked.code, Some(0), "{checked:?}");
    let page = node.get("/").unwrap().1;
    assert!(page.contains(&format!("href=\"http://{}/console/\"", node.grpc_address())), "{page}");
}

#[test]
fn certificate_expiry_is_in_log_metrics_and_status() {
    let certs = TestCerts::new("setup --days 10 --node n1=127.0.0.1");
    let node = ServerNode::start_with(&["--certs", &certs.path("n1")]);
    assert!(node.log().contains("days_left=9"), "{}", node.log());
    assert!(node.get("/metrics").unwrap().1.contains("_expiry_timestamp_seconds{certificate=\"node\"}"));
    let status = certs.meridian(&format!("cluster status --certs certs/meridian --cluster {}", node.cluster_address()));
    assert_eq!(status.stdout.matches("9 days left").count(), 2, "{status:?}");
}

#[test]
#[ignore = "second suite: needs libfaketime"]
fn future_and_version_1_certificates_are_explained() {
    let directory = tempfile::tempdir().unwrap();
    let script = r#"
        LD_PRELOAD=$(echo /usr/lib/*/faketime/libfaketimeMT.so.1) FAKETIME=+2d "$0" cert setup --node n1=127.0.0.1
        start() { "$0" start "$@" 2>&1 || echo "exit $?"; }
        start --certs certs/n1
        openssl req -new -newkey rsa:2048 -nodes -keyout old.key -subj /CN=old -out old.csr
        openssl x509 -req -in old.csr -key old.key -out old.crt
        start --set sql.certificate=old.crt --set sql.key=old.key"#;
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).arg(binary().get_program()).current_dir(&directory);
    let output = run(shell);
    assert!(output.stdout.contains("is the clock right?\nexit 1\n"), "{output:?}");
    assert!(output.stdout.contains("old.crt: it is older than version 3"), "{output:?}");
}

#[test]
fn a_node_under_nohup_outlives_a_hangup_and_its_cluster_is_created_once() {
    let directory = tempfile::tempdir().unwrap();
    let (name, directory) = ("an1".to_owned(), directory.path().join("an1"));
    let mut node = ServerNode::new(NodeSpec { role: "access", name, directory, join: Vec::new(), flags: Vec::new() });
    let (start, mut nohup) = (node.command(), Command::new("nohup"));
    nohup.arg(start.get_program()).args(start.get_args());
    node.run_command(nohup);
    node.signal(Signal::SIGHUP);
    let (own, silent) = (node.cluster_address(), ReservedPort::take());
    let both = format!("{own},{}", silent.address());
    let init = |at: &str| meridian(&["cluster", "init", "--if-needed", "--json", "--timeout", "2", "--cluster", at]);
    assert_eq!(init(&both).code, Some(1), "the silent node may have a cluster");
    let created = init(&own).json();
    node.wait_ready();
    assert_eq!(init(&both).json()["cluster_id"], created["cluster_id"]);
}

#[test]
fn an_access_node_without_a_cluster_lives_and_is_not_ready() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = ServerNode::new(NodeSpec {
        role: "access",
        name: "an1".to_owned(),
        directory: directory.path().join("an1"),
        join: Vec::new(),
        flags: Vec::new(),
    });
    node.run();
    let (status, body) = node.get("/health/ready").unwrap();
    let body: serde_json::Value = serde_json::from_str(&body).unwrap();
    assert_eq!((status, &body["ready"]), (503, &serde_json::Value::Bool(false)));
    assert!(body["reason"].as_str().unwrap().starts_with("starting"), "{body}");
    wait_reason(&node, &format!("waiting for `meridian cluster init --cluster {}`", node.cluster_address()));
    assert_eq!(node.get("/health/live").unwrap().0, 200);
    assert_eq!(node.get("/version").unwrap().0, 200);
    assert_eq!(node.get("/nowhere").unwrap().0, 404);
    assert_eq!(node.stop(), Some(0), "it also stops while it waits");
}

#[test]
fn data_node_without_cluster_names_join_address() {
    let directory = tempfile::tempdir().unwrap();
    let nobody = ReservedPort::take();
    let mut node = ServerNode::new(NodeSpec {
        role: "data",
        name: "dn1".to_owned(),
        directory: directory.path().join("dn1"),
        join: vec![nobody.address()],
        flags: Vec::new(),
    });
    node.run();
    wait_reason(&node, &format!("waiting for the cluster at {}: no access node answers", nobody.address()));
    wait_reason(&node, &format!("run `meridian cluster init --cluster {}`", nobody.address()));
    assert_eq!(node.stop(), Some(0));
}

/// Waits until the node says that it is not ready for this reason.
fn wait_reason(node: &ServerNode, reason: &str) {
    let deadline = std::time::Instant::now() + crate::common::PATIENCE;
    loop {
        let (status, body) = node.get("/health/ready").unwrap();
        if status == 503 && body.contains(reason) {
            return;
        }
        assert!(std::time::Instant::now() < deadline, "{status} {body}");
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
}

#[test]
fn an_access_node_without_quorum_is_not_ready() {
    let mut cluster = ServerCluster::start(3, 0);
    cluster.wait_voters(3);
    assert!(cluster.access[0].get("/metrics").unwrap().1.contains("meridian_has_quorum 1"));
    cluster.access[1].kill();
    cluster.access[2].kill();
    let deadline = std::time::Instant::now() + crate::common::PATIENCE;
    loop {
        let (status, body) = cluster.access[0].get("/health/ready").unwrap();
        if status == 503 {
            assert!(body.contains("no quorum"), "{body}");
            break;
        }
        assert!(std::time::Instant::now() < deadline, "still ready without quorum");
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    assert_eq!(cluster.access[0].get("/health/live").unwrap().0, 200);
    let (metrics, page) = (cluster.access[0].get("/metrics").unwrap().1, cluster.access[0].get("/").unwrap().1);
    assert!(
        metrics.contains("meridian_has_quorum 0") && metrics.contains("meridian_chunks_unavailable 0"),
        "{metrics}"
    );
    assert!(page.contains("no quorum") && page.contains("<td>an3"), "{page}");
    cluster.access[1].run();
    cluster.access[0].wait_ready();
}
