//! Random DML and DDL against Meridian and PostgreSQL 15. After each step the answers and all tables must be equal.
//!
//! `RANDOM_ROUNDS=1000 RANDOM_SEED=7 cargo nextest run -p meridian-server random_changes::` runs
//! longer. A round that fails prints its seed and its statements.

mod statements;

use self::statements::{ChangeGenerator, HYPERTABLES, SCHEMA, TABLES};
use crate::common::{PostgresServer, ServerCluster, SessionPair};
use crate::random_queries::choices::RandomChoices;

const ROUNDS: u64 = 12;
const STEPS: usize = 80;

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn random_changes_leave_postgresqls_rows() {
    let number = |name| std::env::var(name).ok().map(|value| value.parse::<u64>().expect("a number"));
    let first = number("RANDOM_SEED").unwrap_or(1);
    let rounds = number("RANDOM_ROUNDS").unwrap_or(ROUNDS);
    let (mut cluster, postgres) = (ServerCluster::start(1, 2), PostgresServer::start());
    for seed in first..first + rounds {
        let sessions = SessionPair { ours: cluster.connect().await, theirs: postgres.connect().await };
        let mut round = Round {
            sessions,
            statements: ChangeGenerator::new(RandomChoices::random(seed)),
            script: vec![format!("-- RANDOM_SEED={seed}")],
        };
        round.play().await;
        cluster.data[seed as usize % 2].restart();
        round.compare_tables().await;
        round.run("DROP TABLE keyed, loose, child, parent").await;
    }
    cluster.assert_no_panic();
}

struct Round {
    sessions: SessionPair,
    statements: ChangeGenerator,
    /// The statements so far.
    script: Vec<String>,
}

impl Round {
    async fn play(&mut self) {
        assert!(self.run(SCHEMA).await);
        self.script.push(HYPERTABLES.to_owned());
        self.sessions.ours.run(HYPERTABLES).await;
        let (mut is_in_block, mut succeeded) = (false, 0);
        for _ in 0..STEPS {
            let statement = match (self.statements.choices.pick(20), is_in_block) {
                (0 | 1, false) => "BEGIN; SAVEPOINT s".to_owned(),
                (2, false) => {
                    self.script.push("-- all chunks are compressed".to_owned());
                    self.sessions.compress().await;
                    continue;
                }
                (0..=2, true) => "COMMIT".to_owned(),
                (3, true) => "ROLLBACK".to_owned(),
                (4, true) => "ROLLBACK TO s".to_owned(),
                (5..=15, true) => format!("SAVEPOINT s; {}", self.next_statement().await),
                _ => self.next_statement().await,
            };
            is_in_block =
                statement.starts_with("BEGIN") || is_in_block && !["COMMIT", "ROLLBACK"].contains(&statement.as_str());
            self.choose_way().await;
            if self.run(&statement).await {
                succeeded += 1;
            } else if is_in_block {
                self.run("ROLLBACK TO s").await;
            }
            self.compare_tables().await;
        }
        self.run("COMMIT").await;
        assert!(succeeded > STEPS / 3, "the statements hardly test anything");
    }

    /// Sends some statements through the gateway that data nodes could run, and some by the general path.
    async fn choose_way(&mut self) {
        let has_pushdown = self.statements.choices.chance(80);
        let has_fast_paths = self.statements.choices.chance(80);
        let set = format!(
            "SET meridian.enable_change_pushdown = {has_pushdown}; SET meridian.enable_write_fast_paths = {has_fast_paths}"
        );
        self.sessions.ours.run(&set).await;
        self.script.push(set);
    }

    async fn next_statement(&mut self) -> String {
        let table = *self.statements.choices.one_of(&TABLES);
        let query = format!(
            "SELECT attname FROM pg_attribute WHERE attrelid = '{table}'::regclass AND attname ~ '^v' ORDER BY attnum"
        );
        self.statements.next(table, self.sessions.theirs.rows(&query).await)
    }

    /// Returns whether the statement succeeded.
    async fn run(&mut self, statement: &str) -> bool {
        self.script.push(statement.to_owned());
        let (ours, theirs) = self.sessions.ask(statement).await;
        // Several rows may violate several constraints. Which of them is met first is not defined.
        let is_violation =
            |sqlstate: Option<&str>| sqlstate.is_some_and(|code| code.starts_with("23") || code == "21000");
        if !(is_violation(ours.sqlstate()) && is_violation(theirs.sqlstate())) {
            assert_eq!(ours, theirs, "{statement}");
        }
        ours.sqlstate().is_none()
    }

    async fn compare_tables(&self) {
        for table in TABLES {
            // The second query is answered from metadata where no row is deleted.
            let query = format!("SELECT * FROM {table}; SELECT count(*), min(k), max(k) FROM {table}");
            let (ours, theirs) = self.sessions.ask(&query).await;
            assert_eq!(ours, theirs, "{query}");
        }
    }
}

impl Drop for Round {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{};", self.script.join(";\n"));
        }
    }
}
