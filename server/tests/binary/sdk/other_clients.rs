//! The Python package, and other people's clients: ADBC, those of InfluxDB, and Prometheus.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::access::guarded_node;
use super::{start, url, wait_for};
use crate::common::{PATIENCE, ReservedPort, run};

/// Runs a file of unit tests against a node at which `app` needs its password.
async fn check(file: &str) {
    let (node, certs) = guarded_node().await;
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut python = Command::new(root.join("target/python/bin/python"));
    python.arg("-B").arg(root.join("server/tests/binary/sdk").join(file));
    python
        .env("PYTHONPATH", root.join("client/python"))
        .env("ADDRESS", node.grpc_address())
        .env("SQL_PORT", node.sql_port().to_string())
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
async fn encrypted_connections_start_and_end_as_libpq_expects() {
    check("startup_test.py").await;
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
    let (directory, port) = (tempfile::tempdir().unwrap(), ReservedPort::take());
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
    std::fs::write(directory.path().join("prometheus.yml"), configuration.to_string()).unwrap();
    let _prometheus = spawn_prometheus(directory.path(), &port);
    let up = "SELECT labels->>'job', max(value) FROM prometheus \
              WHERE name = 'up' AND time BETWEEN now() - INTERVAL '5 minutes' AND now() GROUP BY 1";
    wait_for(&sql, up, "node|1").await;
    wait_for(&sql, "SELECT count(DISTINCT time) > 2 FROM prometheus WHERE name = 'up'", "t").await;
    let repeated = "SELECT count(*) FROM (SELECT 1 FROM prometheus GROUP BY name, labels, time HAVING count(*) > 1) r";
    assert_eq!(sql.one(repeated).await, "0");
    assert_eq!(sql.one("SELECT hypertable_name FROM timescaledb_information.hypertables").await, "prometheus");
    node.assert_no_panic();
}

/// The series of an instant query at second 100, each as its labels and its samples, or the warning of a failed read.
async fn ask_prometheus(port: &ReservedPort, query: &str) -> Option<String> {
    let query: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
    let mut stream = TcpStream::connect(port.address()).await.ok()?;
    stream.write_all(format!("GET /api/v1/query?time=100&query={query} HTTP/1.0\r\n\r\n").as_bytes()).await.ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.ok()?;
    let answer: Value = serde_json::from_str(answer.split_once("\r\n\r\n")?.1).ok()?;
    let show = |series: &Value| {
        let labels = series["metric"].as_object().unwrap().values().map(|value| value.as_str().unwrap());
        let mut labels: Vec<_> = labels.collect();
        labels.sort_unstable();
        format!("{} {}", labels.join(","), series.get("values").unwrap_or(&series["value"][1])).replace('"', "")
    };
    let mut found: Vec<_> = answer["data"]["result"].as_array()?.iter().map(show).collect();
    found.sort();
    found.extend(answer.get("warnings").map(Value::to_string));
    Some(found.join("; "))
}

#[tokio::test]
#[ignore = "second suite: needs Prometheus"]
async fn prometheus_reads_the_samples_that_its_matchers_and_policies_select() {
    let (node, sql, _) = start().await;
    let (directory, port) = (tempfile::tempdir().unwrap(), ReservedPort::take());
    let url = format!("{}/api/v1/read", url(&node));
    let reader = serde_json::json!({ "url": url, "read_recent": true, "basic_auth": { "username": "reader" } });
    std::fs::write(directory.path().join("prometheus.yml"), serde_json::json!({ "remote_read": [reader] }).to_string())
        .unwrap();
    sql.run("CREATE USER reader").await;
    let _prometheus = spawn_prometheus(directory.path(), &port);
    let deadline = Instant::now() + PATIENCE;
    while ask_prometheus(&port, "up").await.is_none() {
        assert!(Instant::now() < deadline, "Prometheus does not answer");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(ask_prometheus(&port, "up").await.unwrap(), "");
    sql.run(
        r#"CREATE TABLE prometheus (time timestamptz, name text, labels jsonb, value float8) WITH (tsdb.hypertable);
        INSERT INTO prometheus SELECT to_timestamp(second), name, labels::jsonb, value::float8 FROM (VALUES
            (100, 'up', '{"job": "api", "zone": "a"}', '2'), (90, 'up', '{"job": "api", "zone": "a"}', '1'),
            (100.001, 'up', '{"job": "api", "zone": "a"}', '9'), (95, 'up', '{"job": "apis"}', '-0'),
            (95, 'up', '{"job": "x'' OR ''1''=''1"}', 'NaN'), (95, 'load', '{"job": "api", "n": 7, "e": ""}', '5'),
            (80, 'up', '{"job": "gone"}', '1'), (90, 'up', '{"job": "gone"}', NULL), (95, 'up', '{"job": "secret"}', '1')
        ) AS given (second, name, labels, value)"#,
    )
    .await;
    assert!(ask_prometheus(&port, "up").await.unwrap().contains("403"));
    sql.run("GRANT SELECT ON prometheus TO reader; ALTER TABLE prometheus ENABLE ROW LEVEL SECURITY").await;
    sql.run("CREATE POLICY open ON prometheus USING (labels ->> 'job' <> 'secret')").await;
    for (query, expected) in [
        ("up", "a,api,up 2; apis,up -0; up,x' OR '1'='1 NaN"),
        ("up{job='api'}[1m]", "a,api,up [[90,1],[100,2]]"),
        (r#"up{job="x' OR '1'='1"}"#, "up,x' OR '1'='1 NaN"),
        ("up{zone!='a', job!~'x.*'}", "apis,up -0"),
        ("up{zone='', job=~'(?i)AP\\\\pL+'}", "apis,up -0"),
        ("{__name__=~'up|load', job=~'api', zone=~'a|'}", "7,api,load 5; a,api,up 2"),
        ("up{job=~'none'}", ""),
        (r"up{job=~`\Qap\E[i&&s]{2}|/{id}`}", "apis,up -0"),
        (r"up{job=~`\w{4,255}`, zone!~`[]\d--/[:lower:]]`}", "apis,up -0"),
        (r"up{job=~`\141\x70\p{^Greek}\b`}", "a,api,up 2"),
        ("sum(count_over_time({job='gone'}[1m]))", " 1"),
    ] {
        assert_eq!(ask_prometheus(&port, query).await.unwrap(), expected, "{query}");
    }
    node.assert_no_panic();
}

fn spawn_prometheus(directory: &Path, port: &ReservedPort) -> tokio::process::Child {
    tokio::process::Command::new("prometheus")
        .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address", &port.address()])
        .arg("--log.level=warn")
        .current_dir(directory)
        .kill_on_drop(true)
        .spawn()
        .expect("Prometheus is installed by the set-up of README.md")
}
