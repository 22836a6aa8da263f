//! Random statements with several writes, equal names in two schemas, shadowing CTEs, views, equal rows, triggers and
//! foreign keys. Each text runs three times, so that its plan is new, then cached, and then found in the cache.
//!
//! `RANDOM_WRITES=50000 RANDOM_SEED=7 cargo test --release --test binary random_writes:: -- --ignored` runs that many
//! statements on one node and on three, each with the fast paths of writes and without them. A round that fails prints
//! its statements, and the seed that repeats it.

mod schema;
mod statements;

use self::schema::{HYPERTABLES, ROWS, TARGETS, contents, definitions, triggers};
use self::statements::{RandomWrite, WriteGenerator, with_values};
use crate::common::{PostgresServer, RawClient, ServerCluster, ServerNode, SessionPair, SqlAnswer, SqlClient, answer};

const WRITES: u64 = 150;
const CONDITIONS: u64 = 8;
const TEXTS_PER_ROUND: usize = 50;
const TEXTS_PER_REFILL: usize = 13;
const RUNS_PER_TEXT: usize = 3;
const SEARCH_PATH: &str = "SET search_path = a";

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn one_node_has_postgresqls_tables() {
    let node = ServerNode::start();
    compare_with_postgres(node.sql_port(), 1).await;
    node.assert_no_panic();
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn three_nodes_have_postgresqls_tables() {
    let mut cluster = ServerCluster::start(1, 3);
    compare_with_postgres(cluster.access[0].sql_port(), 2).await;
    cluster.assert_no_panic();
}

/// `RANDOM_CONDITIONS` sets their number.
#[tokio::test]
async fn writes_change_exactly_the_rows_that_select_finds() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    let mut generator = WriteGenerator::new(setting("RANDOM_SEED").unwrap_or(1));
    for statement in [&definitions(&mut generator.choices, false), HYPERTABLES, ROWS, SEARCH_PATH] {
        sql.run(statement).await;
    }
    let mut partial_count = 0;
    for _ in 0..setting("RANDOM_CONDITIONS").unwrap_or(CONDITIONS) {
        let target = *generator.choices.one_of(&TARGETS);
        let (clause, own) = generator.spelling(target);
        let condition = with_values(&generator.condition(own, 2), &generator.parameters());
        let all = format!("SELECT * FROM {} ORDER BY 1, 2, 3", target.name);
        let found = sql.rows(&format!("SELECT * FROM {clause} WHERE {condition}")).await;
        let mut others = sql.rows(&all).await;
        for row in &found {
            others.remove(others.iter().position(|other| other == row).unwrap());
        }
        partial_count += usize::from(!found.is_empty() && !others.is_empty());
        let writes = [
            (format!("DELETE FROM {clause} WHERE {condition}"), 0),
            (format!("UPDATE {clause} SET v = 99 WHERE {condition}"), found.len()),
            (format!("MERGE INTO {clause} USING (SELECT 1) s ON {condition} WHEN MATCHED THEN DELETE"), 0),
            (
                format!(
                    "MERGE INTO {clause} USING (SELECT 1) s ON true WHEN MATCHED AND {condition} THEN UPDATE SET v = 99"
                ),
                found.len(),
            ),
        ];
        for (write, marked_count) in &writes[..if target.name == target.table { 4 } else { 2 }] {
            assert_eq!(
                answer(&sql, &format!("BEGIN; {write}")).await,
                SqlAnswer::Done(found.len() as u64, Vec::new()),
                "{write}"
            );
            let (marked, left): (Vec<_>, Vec<_>) =
                sql.rows(&all).await.into_iter().partition(|row| row.ends_with("|99"));
            assert_eq!((marked.len(), &left), (*marked_count, &others), "{write}");
            sql.run("ROLLBACK").await;
        }
    }
    assert!(partial_count > 0, "the conditions test nothing");
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().expect("a number"))
}

async fn compare_with_postgres(port: u16, default_seed: u64) {
    let postgres = PostgresServer::start();
    let first = setting("RANDOM_SEED").unwrap_or(default_seed);
    let round_count = setting("RANDOM_WRITES").unwrap_or(WRITES).div_ceil((TEXTS_PER_ROUND * RUNS_PER_TEXT) as u64);
    let mut failed = Vec::new();
    for (seed, fast_paths) in (first..first + round_count).flat_map(|seed| [(seed, "on"), (seed, "off")]) {
        let sessions = SessionPair { ours: SqlClient::connect(port).await, theirs: postgres.connect().await };
        let mut round = Round {
            sessions,
            driver: RawClient::connect(port),
            generator: WriteGenerator::new(seed),
            script: Vec::new(),
        };
        if let Err(difference) = round.play(fast_paths).await {
            println!("-- RANDOM_SEED={seed}\n{};\n{difference}", round.script.join(";\n"));
            failed.push((seed, fast_paths));
        }
        round.prepare("DROP SCHEMA a, b CASCADE").await;
    }
    assert!(failed.is_empty(), "of {round_count} rounds, those with these seeds and fast paths differ: {failed:?}");
}

struct Round {
    sessions: SessionPair,
    /// A second connection to Meridian, for batches.
    driver: RawClient,
    generator: WriteGenerator,
    /// The statements so far.
    script: Vec<String>,
}

impl Round {
    async fn play(&mut self, fast_paths: &str) -> Result<(), String> {
        let set = format!("SET meridian.enable_write_fast_paths = {fast_paths}");
        self.only_ours(&set).await;
        self.driver.batch(&set, &[[]]).unwrap();

        let definitions = definitions(&mut self.generator.choices, true);
        self.prepare(&definitions).await;
        self.only_ours(HYPERTABLES).await;
        let triggers = triggers(&mut self.generator.choices);
        self.prepare(&format!("{triggers}; {SEARCH_PATH}")).await;
        self.driver.batch(SEARCH_PATH, &[[]]).unwrap();
        let mut success_count = 0;
        for number in 0..TEXTS_PER_ROUND {
            if number % TEXTS_PER_REFILL == 0 {
                self.prepare(ROWS).await;
                let set = format!("SET meridian.enable_change_pushdown = {}", self.generator.choices.chance(75));
                self.only_ours(&set).await;
            }
            if number == TEXTS_PER_ROUND / 2 {
                self.sessions.compress().await;
            }
            let write = self.generator.statement();
            let runs = [(); RUNS_PER_TEXT].map(|()| self.generator.parameters());
            let way = *self.generator.choices.one_of(&[
                SubmitMode::Autocommit,
                SubmitMode::Autocommit,
                SubmitMode::Transaction,
                SubmitMode::Batch,
                SubmitMode::Routine,
            ]);
            let together = if way == SubmitMode::Autocommit || write.needs_own_transaction { 1 } else { RUNS_PER_TEXT };
            for runs in runs.chunks(together) {
                success_count += usize::from(self.run(&write, runs, way).await?) * together;
            }
            let (ours, theirs) = self.sessions.ask(&contents()).await;
            check_equal(&ours, &theirs)?;
        }
        assert!(success_count > TEXTS_PER_ROUND * RUNS_PER_TEXT / 3, "the statements hardly test anything");
        Ok(())
    }

    /// Runs a statement once for each set of values, in one transaction. Returns whether that has committed.
    async fn run(&mut self, write: &RandomWrite, runs: &[[usize; 3]], way: SubmitMode) -> Result<bool, String> {
        let plain = runs.iter().map(|values| with_values(&write.text, values)).collect::<Vec<_>>().join("; ");
        let text = if way == SubmitMode::Routine { within_routine(write, runs) } else { plain };
        self.script.push(format!("/* {way:?} */ {text}"));
        let (ours, theirs) = if way == SubmitMode::Batch {
            let theirs = answer(&self.sessions.theirs, &text).await;
            match (self.driver.batch(&write.text, runs), theirs) {
                (Ok(count), SqlAnswer::Done(theirs, _)) => {
                    (SqlAnswer::Done(count, Vec::new()), SqlAnswer::Done(theirs, Vec::new()))
                }
                (Ok(count), theirs) => (SqlAnswer::Done(count, Vec::new()), theirs),
                (Err(sqlstate), theirs) => (SqlAnswer::Failed(sqlstate, None), theirs),
            }
        } else if way == SubmitMode::Transaction {
            let answers = self.sessions.ask(&format!("BEGIN; {text}")).await;
            self.prepare("COMMIT").await;
            answers
        } else {
            self.sessions.ask(&text).await
        };
        // Several rows may violate several constraints. Which of them is met first is not defined.
        let is_violation =
            |answer: &SqlAnswer| answer.sqlstate().is_some_and(|code| code.starts_with("23") || code == "44000");
        if is_violation(&ours) && is_violation(&theirs) {
            return Ok(false);
        }
        check_equal(&ours, &theirs).map(|()| ours.sqlstate().is_none())
    }

    async fn prepare(&mut self, statements: &str) {
        self.only_ours(statements).await;
        self.sessions.theirs.run(statements).await;
    }

    async fn only_ours(&mut self, statements: &str) {
        self.script.push(statements.to_owned());
        self.sessions.ours.run(statements).await;
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum SubmitMode {
    Autocommit,
    Transaction,
    Batch,
    Routine,
}

fn within_routine(write: &RandomWrite, runs: &[[usize; 3]]) -> String {
    let text = with_values(&write.text, &["p1", "p2", "p3"]);
    let body = match write.returns_rows {
        true => format!("FOR got IN {text} LOOP INSERT INTO a.log VALUES ('returned', got.k, got.v); END LOOP"),
        false => text,
    };
    let rows: Vec<_> = runs.iter().map(|values| with_values("($1, $2, $3)", values)).collect();
    let rows = rows.join(", ");
    format!(
        "DO $$ DECLARE p1 int; p2 int; p3 int; got record; BEGIN FOR p1, p2, p3 IN VALUES {rows} LOOP {body}; END LOOP; END $$"
    )
}

/// The order of rows does not count, also after an ORDER BY within the statement.
fn check_equal(ours: &SqlAnswer, theirs: &SqlAnswer) -> Result<(), String> {
    let [ours, theirs] = [ours, theirs].map(|answer| match answer {
        SqlAnswer::Done(count, rows) => {
            let mut rows = rows.clone();
            rows.sort();
            format!("{count} {rows:?}")
        }
        SqlAnswer::Failed(sqlstate, _) => format!("error {sqlstate}"),
    });
    if ours == theirs { Ok(()) } else { Err(format!("-- Meridian:   {ours}\n-- PostgreSQL: {theirs}")) }
}
