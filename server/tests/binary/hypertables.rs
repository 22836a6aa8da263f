//! The SQL files of `hypertables/`. PostgreSQL lacks their features, so the files state their answers.
//!
//! A statement ends with `;` at the end of a line. The lines after it that start with `-->` are its rows, several of
//! them separated by `; `, or `error` and an SQLSTATE. Without such lines it only has to succeed. Each file has a new
//! cluster, so that the ids of hypertables, chunks and jobs are known.

use crate::common::{Cluster, error_of, sqlstate_of};

#[tokio::test]
async fn continuous_aggregates() {
    run(include_str!("hypertables/aggregates.sql")).await;
}

#[tokio::test]
async fn chunks_dimensions_and_sizes() {
    run(include_str!("hypertables/chunks.sql")).await;
}

#[tokio::test]
async fn further_dimensions_and_copies() {
    run(include_str!("hypertables/dimensions.sql")).await;
}

#[tokio::test]
async fn default_indexes() {
    run(include_str!("hypertables/indexes.sql")).await;
}

#[tokio::test]
async fn policies_and_jobs() {
    run(concat!(include_str!("hypertables/policies.sql"), include_str!("hypertables/policy_sets.sql"))).await;
}

#[tokio::test]
async fn gap_filling_and_the_toolkit() {
    run(concat!(include_str!("hypertables/gaps.sql"), include_str!("hypertables/toolkit.sql"))).await;
}

#[tokio::test]
async fn scripts_for_maintenance() {
    run(include_str!("hypertables/scripts.sql")).await;
}

async fn run(text: &str) {
    let mut cluster = Cluster::start(1, 2);
    let (sql, mut differences) = (cluster.connect().await, Vec::new());
    let pieces: Vec<&str> = text.split(";\n").collect();
    for (statement, next) in pieces.iter().zip(&pieces[1..]) {
        let expected: Vec<&str> = next.lines().map_while(|line| line.strip_prefix("-->")).map(str::trim).collect();
        match sql.try_rows(statement).await {
            Ok(rows) if expected.is_empty() || rows.join("; ") == expected.join("; ") => {}
            Err(error) if expected == [format!("error {}", sqlstate_of(&error))] => {}
            found => {
                differences.push(format!("{statement}\n  {:?}, not {expected:?}", found.as_ref().map_err(error_of)))
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    cluster.assert_no_panic();
}
