//! The SQL files of `hypertables/`. PostgreSQL lacks their features, so the files state their answers.
//!
//! `common/script.rs` has their syntax. Each test has a new cluster, so that the ids of hypertables, chunks and jobs
//! are known.

use crate::common::{AnswerOracle, ServerCluster, run_script};

#[tokio::test]
async fn continuous_aggregates() {
    run(include_str!("hypertables/aggregates.sql")).await;
}

#[tokio::test]
async fn chunks_dimensions_and_sizes() {
    run(include_str!("hypertables/chunks.sql")).await;
}

#[tokio::test]
async fn further_dimensions_and_replicas() {
    run(include_str!("hypertables/dimensions.sql")).await;
}

#[tokio::test]
async fn series_layouts() {
    run(include_str!("hypertables/layouts.sql")).await;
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

#[tokio::test]
async fn extensions_and_internal_names_that_installers_use() {
    run(include_str!("hypertables/installers.sql")).await;
}

async fn run(text: &str) {
    let mut cluster = ServerCluster::start(1, 2);
    let differences = run_script(AnswerOracle::Nobody(&cluster.connect().await), text).await;
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    cluster.assert_no_panic();
}
