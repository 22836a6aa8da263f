//! The SQL files of `scenarios/`, each statement answered as PostgreSQL 15 answers it. `common/script.rs` has their
//! syntax. The hypertable of a file is named `m`.

use std::path::Path;

use crate::common::{Cluster, Judge, Node, Postgres, Sql, Twins, run_script};

#[tokio::test]
async fn one_node_with_fresh_chunks() {
    run_all(Node::start().sql_port(), false).await;
}

#[tokio::test]
async fn one_node_with_compressed_chunks() {
    run_all(Node::start().sql_port(), true).await;
}

#[tokio::test]
async fn three_nodes_with_fresh_chunks() {
    run_all(Cluster::start(1, 3).access[0].sql_port(), false).await;
}

#[tokio::test]
async fn three_nodes_with_compressed_chunks() {
    run_all(Cluster::start(1, 3).access[0].sql_port(), true).await;
}

async fn run_all(port: u16, compresses: bool) {
    let postgres = Postgres::start();
    let mut differences = Vec::new();
    for file in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/binary/scenarios")).unwrap() {
        let path = file.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        if !compresses || text.contains("timescaledb.compress") {
            let twins = Twins { ours: Sql::connect(port).await, theirs: postgres.connect().await };
            for part in ["CREATE SCHEMA s; SET search_path = s;", &text, "DROP SCHEMA s CASCADE;"] {
                let wrong = run_script(Judge::Postgres { twins: &twins, compresses }, part).await;
                differences.extend(wrong.iter().map(|line| format!("{}:{line}", path.display())));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
