//! The SQL files of `scenarios/`, each statement answered as PostgreSQL 15 answers it. `common/script.rs` has their
//! syntax. The hypertable of a file is named `m`.
//!
//! `answers/` holds what PostgreSQL answered. After a change of a scenario, record it again:
//! `UPDATE_ANSWERS=1 cargo test --test binary recorded_answers -- --ignored`. `SCENARIO=json` runs one file alone.
//!
//! A file with the view `numbers` has a large form too, named like `many_calls_large`, with answers of its own.

use std::cell::RefCell;
use std::path::{Path, PathBuf};

use futures::future::join_all;

use crate::common::{
    AnswerOracle, PostgresServer, ServerCluster, ServerNode, SqlClient, WriteMode, record_script, run_script,
    run_writes_together,
};

const SERVERS_MAX: usize = 4;
const SETUP: &str = "CREATE SCHEMA s; SET search_path = s";
const TEARDOWN: &str = "DROP SCHEMA s CASCADE";
/// The source of a file's view `numbers`, and what stands in its place in the large form.
const FEW_NUMBERS: &str = "CREATE VIEW numbers AS SELECT n FROM generate_series(1, 2500) n;";
const MANY_NUMBERS: &str = "CREATE VIEW numbers AS SELECT n FROM generate_series(1, 100000) n;";
/// The files that are mainly about writes.
const WRITES: &str = "after_events assignments bound_writes changes code_within_parts consecutive_inserts earlier_rows \
    equal_rows ordered_defaults referential_actions \
    returned_xmax shared_ctes targets triggers updatable_views upserts write_names";

#[tokio::test]
async fn one_node_with_fresh_chunks() {
    run_shared(scenarios(), ServerNode::start, ServerNode::sql_port, false).await;
}

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn one_node_with_compressed_chunks() {
    run_shared(scenarios(), ServerNode::start, ServerNode::sql_port, true).await;
}

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn three_nodes_with_fresh_chunks() {
    run_shared(scenarios(), || ServerCluster::start(1, 3), |cluster| cluster.access[0].sql_port(), false).await;
}

#[tokio::test]
async fn three_nodes_with_compressed_chunks() {
    run_shared(scenarios(), || ServerCluster::start(1, 3), |cluster| cluster.access[0].sql_port(), true).await;
}

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn three_nodes_that_shuffle_every_row() {
    // That one expects a LIMIT without ORDER BY to take the rows of a join in the order of their table.
    let mut in_any_order = scenarios();
    in_any_order.retain(|scenario| scenario.name != "lazy_evaluation");

    let mut clusters = Vec::new();
    for _ in 0..server_count(&in_any_order) {
        clusters.push(ServerCluster::start_shuffling(&[]).await);
    }
    run_on_all(in_any_order, &clusters, |cluster| cluster.access[0].sql_port(), false).await;

    for mut cluster in clusters {
        cluster.assert_no_shuffle_failed();
        cluster.assert_no_panic();
    }
}

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn writes_leave_the_same_rows_in_a_transaction_a_batch_and_a_routine() {
    let node = ServerNode::start();
    let mut differences = Vec::new();
    for Scenario { name, text, answers_path } in scenarios() {
        if !WRITES.split(' ').any(|listed| listed == name) {
            continue;
        }
        let answers = std::fs::read_to_string(answers_path).unwrap();
        for mode in [WriteMode::Transaction, WriteMode::Batch, WriteMode::Routine] {
            let ours = node.connect().await;
            ours.run(SETUP).await;
            let wrong = run_writes_together(&ours, mode, &text, &answers).await;
            differences.extend(wrong.iter().map(|line| format!("{name}.sql:{line}")));
            ours.run(TEARDOWN).await;
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn writes_leave_the_same_rows_without_their_fast_paths() {
    let node = ServerNode::start();
    node.connect().await.run("ALTER DATABASE meridian SET meridian.enable_write_fast_paths = off").await;
    assert_eq!(node.connect().await.one("SHOW meridian.enable_write_fast_paths").await, "off");

    let mut writes = scenarios();
    writes.retain(|scenario| WRITES.split(' ').any(|listed| listed == scenario.name));
    let differences = run_each(writes.into_iter(), node.sql_port(), false).await;
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    node.assert_no_panic();
}

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn routines_triggers_and_defaults_take_100_000_rows() {
    let large = large_scenarios();
    assert!(!large.is_empty(), "no scenario has {FEW_NUMBERS}");
    let nodes = run_shared(large, ServerNode::start, ServerNode::sql_port, false).await;
    nodes.iter().for_each(ServerNode::assert_no_panic);
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn recorded_answers_are_those_of_postgres() {
    let postgres = PostgresServer::start();
    for Scenario { name, text, answers_path } in scenarios().into_iter().chain(large_scenarios()) {
        let sql = postgres.connect().await;
        sql.run(SETUP).await;
        let live = record_script(&sql, &text).await;
        sql.run(TEARDOWN).await;
        if std::env::var_os("UPDATE_ANSWERS").is_some() {
            std::fs::write(&answers_path, &live).unwrap();
        }
        let recorded = std::fs::read_to_string(&answers_path).unwrap_or_default();
        let difference = recorded.lines().zip(live.lines()).find(|(recorded, live)| recorded != live);
        assert!(recorded == live, "{name}: record it again with UPDATE_ANSWERS=1: {difference:#?}");
    }
}

/// Shares the scenarios among several servers, since one would use a single core long after all other tests have ended.
async fn run_shared<Server>(
    scenarios: Vec<Scenario>,
    start: fn() -> Server,
    port_of: fn(&Server) -> u16,
    compresses: bool,
) -> Vec<Server> {
    let servers: Vec<Server> = (0..server_count(&scenarios)).map(|_| start()).collect();
    run_on_all(scenarios, &servers, port_of, compresses).await;
    servers
}

fn server_count(scenarios: &[Scenario]) -> usize {
    let core_count = std::thread::available_parallelism().map_or(1, usize::from);
    core_count.min(SERVERS_MAX).min(scenarios.len())
}

async fn run_on_all<Server>(
    scenarios: Vec<Scenario>,
    servers: &[Server],
    port_of: fn(&Server) -> u16,
    compresses: bool,
) {
    let waiting = RefCell::new(scenarios.into_iter());
    let take_next = || waiting.borrow_mut().next();
    let runs = servers.iter().map(|server| run_each(std::iter::from_fn(take_next), port_of(server), compresses));

    let differences = join_all(runs).await.concat();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Returns the statements with a wrong answer.
async fn run_each(scenarios: impl Iterator<Item = Scenario>, port: u16, compresses: bool) -> Vec<String> {
    let mut differences = Vec::new();
    for Scenario { name, text, answers_path } in scenarios {
        if !compresses || text.contains("timescaledb.compress") {
            let answers = std::fs::read_to_string(answers_path).unwrap_or_default();
            let ours = SqlClient::connect(port).await;
            ours.run(SETUP).await;
            let wrong = run_script(AnswerOracle::Recorded { ours: &ours, answers: &answers, compresses }, &text).await;
            differences.extend(wrong.iter().map(|line| format!("{name}.sql:{line}")));
            differences.extend(run_script(AnswerOracle::Nobody(&ours), &format!("{TEARDOWN};")).await);
        }
    }
    differences
}

struct Scenario {
    name: String,
    text: String,
    answers_path: PathBuf,
}

fn large_scenarios() -> Vec<Scenario> {
    let enlarge = |small: Scenario| {
        let name = format!("{}_large", small.name);
        let answers_path = small.answers_path.with_file_name(format!("{name}.txt"));
        Scenario { name, text: small.text.replace(FEW_NUMBERS, MANY_NUMBERS), answers_path }
    };
    scenarios().into_iter().filter(|scenario| scenario.text.contains(FEW_NUMBERS)).map(enlarge).collect()
}

fn scenarios() -> Vec<Scenario> {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/binary");
    let chosen = std::env::var("SCENARIO").ok();
    let mut scenarios = Vec::new();
    for file in std::fs::read_dir(tests.join("scenarios")).unwrap() {
        let path = file.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap().to_owned();
        if chosen.as_ref().is_none_or(|chosen| *chosen == name) {
            let answers_path = tests.join(format!("answers/{name}.txt"));
            scenarios.push(Scenario { name, text: std::fs::read_to_string(path).unwrap(), answers_path });
        }
    }
    assert!(!scenarios.is_empty(), "there is no scenario {chosen:?}");
    scenarios.sort_by(|left, right| left.name.cmp(&right.name));
    scenarios
}
