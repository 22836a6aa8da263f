//! The measurements run against a real node, with small values.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use benches::process::TestNode;
use serde_json::Value;

/// The server lies beside `bench`. This test's own program may lie in another tree, beside an older server.
fn start_node() -> TestNode {
    TestNode::start(&Path::new(env!("CARGO_BIN_EXE_bench")).with_file_name("meridian")).unwrap()
}

fn figures(arguments: &[&str]) -> Vec<Value> {
    let mut bench = Command::new(env!("CARGO_BIN_EXE_bench"));
    // The nodes that it starts would otherwise fill their logs with zeros first.
    bench.env("MERIDIAN_DATA__WAL_FILE", "1MiB");
    let output = bench.args(arguments).arg("--json").output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn value(figures: &[Value], name: &str) -> f64 {
    let figure = figures.iter().find(|figure| figure["name"] == name);
    figure.and_then(|figure| figure["value"].as_f64()).unwrap_or_else(|| panic!("no {name} in {figures:?}"))
}

#[test]
fn ingest_and_queries_measure_a_node() {
    let node = start_node();
    let url = node.url();
    let shape = ["--url", &url, "--hosts", "20", "--hours", "1"];
    for method in [["--method", "copy"], ["--method", "insert"]] {
        let loaded = figures(&[&["ingest"], &shape[..], &method[..], &["--connections", "2"]].concat());
        assert_eq!(value(&loaded, "rows"), 7200.0);
        assert!(value(&loaded, "rate") > 0.0);
    }
    let query_figures = figures(&[&["queries"], &shape[..], &["--runs", "2"]].concat());
    for query in &benches::queries::QUERIES {
        assert!(value(&query_figures, &format!("{} p50", query.name)) > 0.0);
    }
    assert_eq!(value(&query_figures, "lastpoint rows"), 20.0);
    assert_eq!(value(&query_figures, "double-groupby-all rows"), 20.0);
    assert_eq!(value(&query_figures, "single-groupby-1-1-1 rows"), 60.0);
}

#[test]
fn the_ways_of_drivers_and_changes_are_measured() {
    let node = start_node();
    let shape = ["--url", &node.url(), "--hosts", "3", "--hours", "1"];
    for method in [&["prepared"][..], &["pipeline"], &["telegraf", "--key"]] {
        assert_eq!(value(&figures(&[&["ingest", "--method"], method, &shape].concat()), "rows"), 1080.0);
    }
    assert!(value(&figures(&[&["changes"], &shape[..]].concat()), "single-row INSERT p50") > 0.0);
}

#[test]
#[ignore = "second suite: needs pgbench"]
fn rows_by_key_and_pgbench_are_measured() {
    let node = start_node();
    let url = node.url();
    assert!(value(&figures(&["keys", "--url", &url, "--rows", "100"]), "SELECT, large over small") > 0.0);
    let rates = figures(&["pgbench", "--url", &url, "--scale", "1", "--seconds", "1"]);
    assert!(value(&rates, "pgbench select-only") > 0.0 && value(&rates, "pgbench tpcb-like") > 0.0);
}

#[test]
fn a_refresh_writes_only_the_changed_buckets() {
    let node = start_node();
    let found = figures(&["hypertables", "--url", &node.url(), "--chunks=5", "--hosts=20", "--groups=2"]);
    let late =
        ["computed", "deleted", "inserted"].map(|verb| value(&found, &format!("refresh after late rows: {verb}")));
    assert_eq!(late, [20.0 * 7.0, 2.0 * 2.0, 2.0 * 7.0], "two hosts have late rows in seven minutes");
    assert_eq!((value(&found, "dropped"), value(&found, "filled")), (5.0, 2880.0));
}

#[test]
fn the_sdk_is_measured_in_both_directions() {
    let node = start_node();
    let url = node.grpc_url().unwrap();
    for way in ["--typed", "--batch-rows=1000"] {
        assert_eq!(value(&figures(&["sdk-write", "--url", &url, "--hosts=20", "--hours=1", way]), "rows"), 7200.0);
    }
    assert_eq!(value(&figures(&["sdk-read", "--url", &url, "--runs=1"]), "rows"), 7200.0);
}

#[test]
fn repeated_points_are_measured_beside_new_ones() {
    let node = start_node();
    let found = figures(&["points", "--url", &node.grpc_url().unwrap(), "--hosts=10", "--hours=1"]);
    assert_eq!(value(&found, "rows"), 3600.0);
    assert!(value(&found, "known over new") > 0.0);
}

#[test]
fn statements_of_others_are_timed_one_by_one() {
    let node = start_node();
    let timed = |statements: &str| {
        let mut bench = Command::new(env!("CARGO_BIN_EXE_bench"))
            .args(["time", "--url", &node.url()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        bench.stdin.take().unwrap().write_all(statements.as_bytes()).unwrap();
        bench.wait_with_output().unwrap()
    };
    let output = timed(r#"["SELECT 1", "SELECT * FROM generate_series(1, 10000)"]"#);
    let times: Vec<f64> = serde_json::from_slice(&output.stdout).unwrap();
    assert!(times.len() == 2 && times.iter().all(|time| *time > 0.0), "{times:?}");
    let output = timed(r#"["SELECT 1", "SELECT nothing"]"#);
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("SELECT nothing"));
}

#[test]
fn an_ingest_is_measured_beside_scans() {
    let node = start_node();
    let url = node.url();
    let shape = ["--url", &url, "--hosts", "10", "--hours", "2", "--compress"];
    let mixed = figures(&[&["mixed"], &shape[..], &["--rate", "50", "--connections", "2", "--seconds", "1"]].concat());
    for figure in ["insert p99, alone", "insert p99, beside scans / alone", "scan rate, beside inserts"] {
        assert!(value(&mixed, figure) > 0.0, "{figure}");
    }
    assert!(value(&mixed, "insert max, beside scans") >= value(&mixed, "insert p50, beside scans"));
}

#[test]
fn a_small_statement_is_taken_apart() {
    let node = start_node();
    let url = node.url();
    let shape = ["--url", &url, "--hosts", "10", "--hours", "2"];
    figures(&[&["ingest"], &shape[..]].concat());
    let planning = figures(&[&["planning"], &shape[..], &["--runs", "5"]].concat());
    for sending in ["simple, other literals", "simple, same literals", "extended, unprepared", "extended, prepared"] {
        assert!(value(&planning, &format!("{sending}, whole")) > 0.0, "{sending}");
    }
    let compressed = figures(&["compress", "--url", &url]);
    assert!(value(&compressed, "compressed") < 30.0, "bytes a row");
}

#[cfg(feature = "engine")]
#[test]
fn codecs_round_trip_and_compress() {
    let codecs = figures(&["codecs", "--hosts", "5", "--hours", "5", "--rounds", "1"]);
    let size = |codec: &str| value(&codecs, &format!("{codec}, size"));
    assert_eq!(size("metric, whole numbers: plain"), 8.0);
    assert!(size("metric, whole numbers: page") < 1.0);
    assert!(size("metric, two decimals: page") < size("metric, two decimals: plain + zstd-3"));
    assert!(size("time, every 10 s: page") < 0.2);
    assert!(size("tag: page") < 0.2);
    assert!(value(&codecs, "random doubles: split, decode") > 0.0);
}

#[cfg(feature = "engine")]
#[test]
fn appends_are_measured_beside_the_disk() {
    let wal = figures(&["wal", "--milliseconds", "200"]);
    for writers in ["1 writer", "8 writers", "64 writers"] {
        assert!(value(&wal, &format!("{writers}: appends")) > 0.0);
    }
    assert!(value(&wal, "plain loop: p99") >= value(&wal, "plain loop: p50"));
}

#[cfg(feature = "engine")]
#[test]
fn shard_benchmark_reads_back_its_rows() {
    let shard = figures(&["shard", "--hosts", "10", "--hours", "4"]);
    for step in ["write, durable", "flush", "compress"] {
        assert!(value(&shard, step) > 0.0, "{step}");
    }
    assert!(value(&shard, "logged") < 50.0, "bytes a row");
    assert!(value(&shard, "compressed") < 10.0, "bytes a row");
    assert!(value(&shard, "scan all columns, compressed: rows") > 0.0);
}

#[test]
fn backups_and_restores_are_measured_beside_cp() {
    let found = figures(&["backup", "--rows", "20000", "--seconds", "1"]);
    for figure in ["backup / cp", "restore / cp", "restore, peak memory", "insert p99, during a backup / quiet"] {
        assert!(value(&found, figure) > 0.0, "{figure}");
    }
    assert!(value(&found, "first backup") > 0.25, "two random doubles a row");
    assert!(value(&found, "after 1 % new rows, sent / first") > 0.0);
}

#[test]
fn many_slots_and_tables_are_measured_beside_few() {
    let found = figures(&["scale", "--rows=200", "--inserts=2", "--slots=64", "--tables=5"]);
    assert!(value(&found, "INSERT, many slots / few") > 0.0 && value(&found, "start, tables / chunks") > 0.0);
}

#[cfg(feature = "catalog")]
#[test]
fn a_cluster_of_simulated_nodes_is_planned_and_evenly_filled() {
    let found = figures(&["large-cluster", "--nodes=20", "--shards=4", "--chunks=2000"]);
    assert!(value(&found, "planning, many chunks / few") > 0.0);
    assert!(value(&found, "chunks of the fullest shard / mean") <= 1.25);
    assert_eq!(value(&found, "fewest sources of a node's repair"), 19.0);
}

#[test]
fn tiered_chunks_are_scanned_beside_local_ones() {
    let found = figures(&["tier", "--rows=20000"]);
    assert!(value(&found, "in the tier") > 0.2 && value(&found, "all rows, warm / local") > 0.0);
}

#[test]
fn an_idle_node_is_measured() {
    let idle = figures(&["idle", "--seconds", "1"]);
    assert!(value(&idle, "first start until SQL answers") > 0.0);
    assert!(value(&idle, "idle resident memory") > 1.0);
}

#[test]
fn the_queries_of_tpch_are_printed() {
    let output = Command::new(env!("CARGO_BIN_EXE_bench")).arg("tpch-queries").output().unwrap();
    let templates: Vec<String> = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(templates.len(), 22);
    assert!(templates[0].contains("lineitem"));
}

#[test]
fn all_nodes_take_part_in_a_repair() {
    let found = figures(&["repair", "--nodes=4", "--slots=32"]);
    assert_eq!([value(&found, "nodes that sent"), value(&found, "nodes that received")], [3.0, 3.0]);
}
