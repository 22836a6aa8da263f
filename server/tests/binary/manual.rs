//! TimescaleDB and its toolkit as their manuals teach them today. The SQL files state their answers, as those of
//! `hypertables.rs` do.

// covers view: timescaledb_information.job_history

use crate::common::{AnswerOracle, ServerCluster, ServerNode, SqlClient, run_script};

#[tokio::test]
async fn the_first_tutorial_runs_in_order() {
    on_one_node(include_str!("hypertables/getting_started.sql")).await;
}

#[tokio::test]
async fn the_columnstore_and_its_options() {
    on_a_cluster(include_str!("hypertables/columnstore.sql")).await;
}

#[tokio::test]
async fn refreshes_in_batches_and_by_several_policies() {
    on_a_cluster(include_str!("hypertables/refresh_batches.sql")).await;
}

#[tokio::test]
async fn uuids_with_times() {
    on_one_node(include_str!("hypertables/uuids.sql")).await;
}

#[tokio::test]
async fn summaries_have_types_and_arrows() {
    on_a_cluster(include_str!("hypertables/summary_types.sql")).await;
}

#[tokio::test]
async fn summaries_on_one_node() {
    on_one_node(include_str!("hypertables/summaries.sql")).await;
}

#[tokio::test]
async fn summaries_merge_over_nodes() {
    on_a_cluster(include_str!("hypertables/summaries.sql")).await;
}

#[tokio::test]
async fn jobs_keep_their_names_and_runs_across_a_restart() {
    let mut node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE PROCEDURE divide(id int, config jsonb) LANGUAGE sql AS $$ SELECT 1 / (config->>'by')::int $$")
        .await;
    sql.run(r#"SELECT add_job('divide', '1 day', '{"by": 0, "exact": 0.10}', job_name => 'nightly')"#).await;
    let runs = "SELECT succeeded, proc_name, sqlerrcode, start_time <= finish_time \
                FROM timescaledb_information.job_history ORDER BY id";
    sql.wait_for(runs, &["f|divide|22012|t"]).await;
    sql.run(r#"SELECT alter_job(1000, config_merge => '{"by": 1}', next_start => now())"#).await;
    let both = ["f|divide|22012|t", "t|divide|-|t"];
    sql.wait_for(runs, &both).await;
    node.restart();
    let sql = node.connect().await;
    assert_eq!(sql.rows(runs).await, both);
    let job = sql.one("SELECT application_name, config FROM timescaledb_information.jobs").await;
    assert_eq!(job, r#"nightly [1000]|{"by": 1, "exact": 0.10}"#);
}

#[tokio::test]
async fn missing_features_are_rejected_with_a_reason() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE m (time timestamptz PRIMARY KEY, v int) WITH (tsdb.hypertable)").await;
    sql.run("INSERT INTO m VALUES (now(), 1)").await;
    let chunk = sql.one("SELECT show_chunks('m')").await;
    let aggregate = "CREATE MATERIALIZED VIEW a WITH (tsdb.continuous) AS SELECT time_bucket('1 day', time)";
    for statement in [
        "CREATE TABLE r (time timestamptz REFERENCES m)".to_owned(),
        format!("{aggregate}, count(*) FROM m, LATERAL (SELECT v) l GROUP BY 1"),
        format!("{aggregate}, sum(count(*)) OVER () FROM m GROUP BY 1"),
        format!("CALL merge_chunks('{chunk}', '{chunk}')"),
        format!("CALL merge_chunks(ARRAY['{chunk}', '{chunk}']::regclass[])"),
        format!("CALL merge_chunks_concurrently('{{{chunk}}}')"),
        format!("CALL split_chunk('{chunk}', split_at => now())"),
        format!("CALL detach_chunk('{chunk}')"),
        "CALL attach_chunk('m', 'm', '{}')".to_owned(),
        "SELECT * FROM timescaledb_information.stat_chunk_activity".to_owned(),
    ] {
        let error = sql.try_rows(&statement).await.expect_err(&statement);
        let error = error.as_db_error().unwrap();
        assert!(error.code().code() == "0A000" && error.detail().or(error.hint()).is_some(), "{statement}: {error}");
    }
}

async fn on_one_node(text: &str) {
    let node = ServerNode::start();
    check(&node.connect().await, text).await;
}

async fn on_a_cluster(text: &str) {
    let mut cluster = ServerCluster::start(1, 2);
    check(&cluster.connect().await, text).await;
    cluster.assert_no_panic();
}

async fn check(sql: &SqlClient, text: &str) {
    let differences = run_script(AnswerOracle::Nobody(sql), text).await;
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
