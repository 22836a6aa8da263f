//! The SQL files of `scenarios/`, each line answered as PostgreSQL 15 answers it.
//!
//! A line must succeed unless it ends with `-- fails`. A line that starts with `--!` goes to Meridian alone. It may
//! end with its answer: `--> a|b; c|d` for rows, `--> error 42883`. The hypertable of a file is named `m`.

use std::path::Path;

use crate::common::{Cluster, Node, Postgres, Sql, Twins, error_of, sqlstate_of};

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
            differences
                .extend(run(&twins, &text, compresses).await.iter().map(|line| format!("{}:{line}", path.display())));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

async fn run(twins: &Twins, text: &str, compresses: bool) -> Vec<String> {
    let (mut differences, mut is_in_block) = (Vec::new(), false);
    let lines =
        ["CREATE SCHEMA s; SET search_path = s"].into_iter().chain(text.lines()).chain(["DROP SCHEMA s CASCADE"]);
    for (number, line) in lines.enumerate() {
        if let Some(statement) = line.strip_prefix("--!") {
            differences.extend(
                run_alone(&twins.ours, statement)
                    .await
                    .map(|answer| format!("{number}: {line}\n  Meridian:   {answer}")),
            );
        }
        if line.is_empty() || line.starts_with("--") {
            continue;
        }
        let (ours, theirs) = twins.ask(line).await;
        if ours != theirs || ours.sqlstate().is_some() != line.ends_with("-- fails") {
            differences.push(format!("{number}: {line}\n  Meridian:   {ours:?}\n  PostgreSQL: {theirs:?}"));
        }
        is_in_block = line.starts_with("BEGIN") || is_in_block && !["COMMIT;", "ROLLBACK;"].contains(&line);
        let has_written = line == "COMMIT;" || line.contains(" m ") && !line.starts_with("SELECT");
        if compresses && has_written && !is_in_block && ours.sqlstate().is_none() {
            twins.compress().await;
        }
    }
    differences
}

/// Meridian's answer to a line for it alone, if that is not the expected one.
async fn run_alone(sql: &Sql, line: &str) -> Option<String> {
    let (statement, expected) =
        line.rsplit_once(" -->").map_or((line, None), |(statement, answer)| (statement, Some(answer.trim())));
    match sql.try_rows(statement).await {
        Ok(rows) => Some(rows.join("; ")).filter(|rows| expected.is_some_and(|expected| rows != expected)),
        Err(error) => (expected != Some(format!("error {}", sqlstate_of(&error)).as_str())).then(|| error_of(&error)),
    }
}
