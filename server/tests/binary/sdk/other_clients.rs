//! The Python package, and other people's clients: ADBC, those of InfluxDB, and Prometheus.

use std::path::Path;
use std::process::Command;

use super::access::guarded_node;
use super::{start, url, wait_for};
use crate::common::{Port, run};

/// Runs a file of unit tests against a node at which `app` needs its password.
async fn check(file: &str) {
    let (node, certs) = guarded_node().await;
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut python = Command::new(root.join("target/python/bin/python"));
    python.arg("-B").arg(root.join("server/tests/binary/sdk").join(file));
    python
        .env("PYTHONPATH", root.join("client/python"))
        .env("ADDRESS", node.grpc_address())
        .env("CERTS", certs.path(""));
    let output = run(python);
    assert!(output.code == Some(0) && output.stderr.contains("\nOK"), "{}\n{}", output.stdout, output.stderr);
    node.assert_no_panic();
}

#[tokio::test]
#[ignore = "second suite: needs Python"]
async fn the_python_package_writes_and_reads_frames() {
    check("package_test.py").await;
}

#[tokio::test]
#[ignore = "second suite: needs Python"]
async fn adbc_speaks_flight_sql() {
    check("flight_test.py").await;
}

#[tokio::test]
#[ignore = "second suite: needs Python"]
async fn points_arrive_over_http() {
    check("http_test.py").await;
}

#[tokio::test]
#[ignore = "second suite: needs Python"]
async fn repeated_points_are_merged() {
    check("points_test.py").await;
}

#[tokio::test]
#[ignore = "second suite: needs Prometheus"]
async fn prometheus_writes_each_sample_once() {
    let (node, sql, _) = start().await;
    let (folder, port) = (tempfile::tempdir().unwrap(), Port::take());
    // Two queues send every sample twice, at about the same time.
    let queue = |name: &str| {
        let url = format!("{}/api/v1/write", url(&node));
        serde_json::json!({ "name": name, "url": url, "queue_config": { "batch_send_deadline": "200ms" } })
    };
    let configuration = serde_json::json!({
        "global": { "scrape_interval": "1s" },
        "scrape_configs": [{ "job_name": "node", "static_configs": [{ "targets": [node.admin_address()] }] }],
        "remote_write": [queue("first"), queue("second")],
    });
    std::fs::write(folder.path().join("prometheus.yml"), configuration.to_string()).unwrap();
    let _prometheus = tokio::process::Command::new("prometheus")
        .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address", &port.address()])
        .arg("--log.level=warn")
        .current_dir(folder.path())
        .kill_on_drop(true)
        .spawn()
        .expect("Prometheus is installed by the set-up of README.md");
    let up = "SELECT labels->>'job', max(value) FROM prometheus \
              WHERE name = 'up' AND time BETWEEN now() - INTERVAL '5 minutes' AND now() GROUP BY 1";
    wait_for(&sql, up, "node|1").await;
    wait_for(&sql, "SELECT count(DISTINCT time) > 2 FROM prometheus WHERE name = 'up'", "t").await;
    let repeated = "SELECT count(*) FROM (SELECT 1 FROM prometheus GROUP BY name, labels, time HAVING count(*) > 1) r";
    assert_eq!(sql.one(repeated).await, "0");
    assert_eq!(sql.one("SELECT hypertable_name FROM timescaledb_information.hypertables").await, "prometheus");
    node.assert_no_panic();
}
