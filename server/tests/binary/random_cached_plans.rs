//! Random DDL, grants and settings between statements that repeat, against Meridian and PostgreSQL 15. Each statement
//! runs three times in a row, so its plan is cached when the next change comes. There are two access nodes, and each
//! must notice the changes that the other has made.
//!
//! `RANDOM_ROUNDS=100 RANDOM_SEED=7 cargo nextest run -p meridian-server random_cached_plans::` runs longer. A round
//! that fails prints its seed and its statements.

use crate::common::{PostgresServer, ServerCluster, ServerNode, SessionPair, answer};
use crate::random_queries::choices::RandomChoices;

const ROUNDS: u64 = 6;
const STEPS: usize = 50;
/// Statements of one round. They are few, so that each meets many changes.
const STATEMENTS_PER_ROUND: usize = 8;
const STATEMENTS_PER_STEP: usize = 4;

const ROLES: &str = "CREATE ROLE ann; CREATE ROLE bob; CREATE ROLE staff; CREATE ROLE keeper";

const SCHEMA: &str = "
    CREATE SCHEMA a; CREATE SCHEMA b; GRANT USAGE ON SCHEMA a, b TO PUBLIC; SET search_path = a;
    CREATE TYPE mood AS ENUM ('sad', 'fine', 'glad');
    CREATE DOMAIN small AS int;
    CREATE TABLE t (id int PRIMARY KEY, v int, who text, m mood, s small);
    INSERT INTO t VALUES (1, 10, 'ann', 'sad', 1), (2, 20, 'bob', 'glad', 2), (3, 30, 'ann', 'fine', 3),
                         (4, NULL, 'nobody', NULL, NULL);
    CREATE TABLE u (id int PRIMARY KEY, v int, who text, m mood, s small);
    INSERT INTO u SELECT id, -v, who, m, s FROM t;
    CREATE TABLE p (time timestamptz NOT NULL, device int NOT NULL, v int, PRIMARY KEY (device, time));
    INSERT INTO p SELECT timestamptz '2024-01-01Z' + n * interval '7 hours', d, 100 * d + n
                  FROM generate_series(0, 9) n, generate_series(1, 3) d;
    CREATE FUNCTION f(x int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT x + 1';
    CREATE FUNCTION g(x int) RETURNS int LANGUAGE plpgsql STABLE AS 'BEGIN RETURN (SELECT v FROM t WHERE id = x); END';
    CREATE VIEW w AS SELECT id, v FROM t;
    CREATE VIEW ww AS SELECT id, v + 1 AS v FROM w;
    GRANT ALL ON t, u, p, w, ww TO ann, keeper; GRANT SELECT ON w, ww TO bob; GRANT SELECT ON t TO staff";

const HYPERTABLE: &str = "SELECT create_hypertable('a.p', 'time', 'device', 2, chunk_time_interval => interval '1 day', migrate_data => true)";

/// In all texts, `{x|y}` is one of its alternatives.
const CHANGES: &[&str] = &[
    "{GRANT SELECT ON|GRANT UPDATE ON|GRANT ALL ON} a.{t|u|p|w|ww} TO {ann|bob|staff|keeper|PUBLIC}",
    "{REVOKE SELECT ON|REVOKE UPDATE ON|REVOKE ALL ON} a.{t|u|p|w|ww} FROM {ann|bob|staff|keeper|PUBLIC}",
    "{GRANT staff TO|REVOKE staff FROM} {ann|bob}",
    "ALTER ROLE {ann|bob|keeper} {INHERIT|NOINHERIT|BYPASSRLS|NOBYPASSRLS|NOBYPASSRLS}",
    "{GRANT EXECUTE ON FUNCTION a.f(int), a.g TO|REVOKE EXECUTE ON FUNCTION a.f(int), a.g FROM} {ann|PUBLIC}",
    "ALTER VIEW a.{w|ww} OWNER TO {keeper|ann|bob|CURRENT_USER}",
    "ALTER TABLE a.{t|p} OWNER TO {keeper|ann|CURRENT_USER}",
    "ALTER VIEW a.{w|ww} SET ({security_invoker|security_barrier} = {true|false})",
    "CREATE OR REPLACE VIEW a.w AS SELECT id, {v|v * 2 AS v|a.f(v) AS v} FROM a.{t|u} {|WHERE id > 1|WHERE m > 'sad'}",
    "ALTER TABLE a.{t|t|p} {ENABLE|ENABLE|DISABLE|FORCE|NO FORCE} ROW LEVEL SECURITY",
    "CREATE POLICY {one|two} ON a.t {||AS RESTRICTIVE} {||TO ann|TO staff} USING \
     ({who = current_user|id < 3|a.f(id) = 3|id = current_setting('app.id')::int|id IN (SELECT id FROM a.u WHERE v < -10)})",
    "CREATE POLICY one ON a.p USING ({device = 1|v % 2 = 0})",
    "ALTER POLICY {one|two} ON a.t {TO bob|TO PUBLIC|USING (true)|USING (id <> 2)}",
    "DROP POLICY {one|two} ON a.{t|p}",
    "CREATE OR REPLACE FUNCTION {a|b}.f(x int) RETURNS int LANGUAGE sql {IMMUTABLE|STABLE|VOLATILE} AS 'SELECT x + {1|2}'",
    "CREATE FUNCTION {a|b}.f(x {bigint|numeric}) RETURNS int LANGUAGE sql AS 'SELECT -1'",
    "DROP FUNCTION {b.f(int)|a.f(bigint)|a.f(numeric)}",
    "ALTER FUNCTION a.g {SECURITY DEFINER|SECURITY INVOKER|SET search_path = b, a|RESET ALL}",
    "ALTER TYPE a.mood ADD VALUE '{calm|wild}' {BEFORE|AFTER} '{sad|glad}'",
    "ALTER DOMAIN a.small {ADD CONSTRAINT low CHECK (VALUE < 4)|DROP CONSTRAINT low}",
    "CREATE TABLE b.{t|w} AS SELECT id, id * 1000 AS v, who, m, s FROM a.u",
    "GRANT SELECT ON b.{t|w} TO PUBLIC",
    "DROP TABLE b.{t|w}",
    "ALTER TABLE a.t RENAME TO x; ALTER TABLE a.u RENAME TO t; ALTER TABLE a.x RENAME TO u",
    "ALTER TABLE a.{t|p} {ADD extra int DEFAULT 7|DROP extra}",
    "ALTER TABLE a.t RENAME {who TO whom|whom TO who}",
    "INSERT INTO a.p VALUES ('2024-01-{01|04|09} 0{1|2}:00Z', {1|2|4}, 0)",
    "UPDATE a.t SET v = {1|2|3} WHERE id = {1|2|3}",
];

const SETTINGS: &[&str] = &[
    "SET ROLE {ann|ann|bob|keeper|NONE}",
    "SET ROLE {ann|bob}",
    "SET search_path = {a|a, b|b, a}",
    "SET app.id = {1|2|3}",
    "SET timezone = '{UTC|Asia/Tokyo}'",
    "SET datestyle = 'ISO, {MDY|DMY}'",
    "SET row_security = {on|on|off}",
];

const STATEMENTS: &[&str] = &[
    "SELECT v FROM t WHERE id = {1|2|3|9}",
    "SELECT * FROM t WHERE id = {1|2|4}",
    "SELECT who FROM t WHERE id = {1|2} AND v > {0|15}",
    "SELECT v FROM w WHERE id = {1|2|3}",
    "SELECT v + {1|2} FROM ww WHERE id = {1|2|3}",
    "SELECT count(*), sum(v * {1|2}) FROM w WHERE v > {0|15}",
    "SELECT id, m FROM t WHERE m >= '{sad|fine|wild|calm}' ORDER BY m, id",
    "SELECT '{sad|calm}'::mood < '{glad|fine}'",
    "SELECT {1|3|4|5}::small",
    "SELECT f({1|2})",
    "SELECT f({1|2}::bigint)",
    "SELECT id FROM t WHERE id = f({0|1})",
    "SELECT f(v) FROM t WHERE id = {1|2}",
    "SELECT g({1|2|3})",
    "SELECT t.v, w.v FROM t JOIN w USING (id) WHERE id = {1|2}",
    "SELECT (SELECT v FROM t WHERE id = {1|2}) + {1|2}",
    "SELECT current_user = '{ann|bob}', current_setting('app.id')",
    "SELECT time, v FROM p WHERE device = {1|2|4} ORDER BY time DESC LIMIT 1",
    "SELECT * FROM p WHERE device = {1|2} AND time > '2024-01-0{1|2} 07:00' ORDER BY time LIMIT 3",
    "SELECT v + {1|2} FROM p WHERE device = {1|3} AND time < '01/0{2|3}/2024' AND time >= '2024-01-01' ORDER BY time DESC",
    "SELECT v FROM p WHERE device = {1|2} AND time = '2024-01-01 {07|16}:00'",
    "UPDATE t SET v = v + {1|2} WHERE id = {1|2|3} RETURNING v",
    "UPDATE t SET s = {1|3|5}, m = '{sad|fine|calm}' WHERE id = {1|2}",
    "INSERT INTO t (id, v) VALUES ({5|6}, f({1|2})) ON CONFLICT DO NOTHING",
    "DELETE FROM t WHERE id = {5|6}",
    "EXECUTE by_key({1|2|3})",
];

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn cached_plans_follow_random_changes() {
    let number = |name| std::env::var(name).ok().map(|value| value.parse::<u64>().expect("a number"));
    let first = number("RANDOM_SEED").unwrap_or(1);
    let rounds = number("RANDOM_ROUNDS").unwrap_or(ROUNDS);
    let (mut cluster, postgres) = (ServerCluster::start(2, 1), PostgresServer::start());

    for seed in first..first + rounds {
        let mut gateways = Vec::new();
        for node in &cluster.access {
            gateways.push(GatewaySessions {
                owner: SessionPair { ours: node.connect().await, theirs: postgres.connect().await },
                user: SessionPair { ours: node.connect().await, theirs: postgres.connect().await },
            });
        }
        let script = vec![format!("-- RANDOM_SEED={seed}")];
        Round { gateways, choices: RandomChoices::random(seed), script }.play().await;
    }

    for node in &cluster.access {
        assert!(cache_hits(node) > rounds * STEPS as u64, "the statements hardly use the cache");
    }
    cluster.assert_no_panic();
}

fn cache_hits(node: &ServerNode) -> u64 {
    let (_, metrics) = node.get("/metrics").unwrap();
    metrics.lines().find_map(|line| line.strip_prefix("meridian_plan_cache_hits_total ")).unwrap().parse().unwrap()
}

/// The sessions of one access node.
struct GatewaySessions {
    owner: SessionPair,
    user: SessionPair,
}

#[derive(Clone, Copy, Debug)]
enum Sender {
    Owner(usize),
    User(usize),
}

struct Round {
    gateways: Vec<GatewaySessions>,
    choices: RandomChoices,
    /// The statements so far.
    script: Vec<String>,
}

impl Round {
    async fn play(&mut self) {
        assert!(self.run(Sender::Owner(0), ROLES).await && self.run(Sender::Owner(0), SCHEMA).await);
        self.gateways[0].owner.ours.run(HYPERTABLE).await;
        for gateway in 0..self.gateways.len() {
            let start = "SET search_path = a; SET app.id = 1; SET timezone = 'UTC'; SET ROLE ann;
                         PREPARE by_key (int) AS SELECT v FROM w WHERE id = $1";
            assert!(self.run(Sender::User(gateway), start).await);
        }

        let statements: Vec<_> = (0..STATEMENTS_PER_ROUND).map(|_| *self.choices.one_of(STATEMENTS)).collect();
        for _ in 0..STEPS {
            self.change().await;
            for _ in 0..STATEMENTS_PER_STEP {
                let pattern = *self.choices.one_of(&statements);
                let sender = Sender::User(self.choices.pick(self.gateways.len()));
                for _ in 0..3 {
                    let statement = self.instance_of(pattern);
                    self.run(sender, &statement).await;
                }
            }
        }

        for gateway in 0..self.gateways.len() {
            self.run(Sender::User(gateway), "RESET ROLE").await;
        }
        assert!(self.run(Sender::Owner(0), "DROP SCHEMA a, b CASCADE; DROP ROLE ann, bob, staff, keeper").await);
    }

    async fn change(&mut self) {
        let gateway = self.choices.pick(self.gateways.len());
        let (sender, patterns) =
            if self.choices.chance(25) { (Sender::User(gateway), SETTINGS) } else { (Sender::Owner(gateway), CHANGES) };
        let pattern = *self.choices.one_of(patterns);
        let change = self.instance_of(pattern);
        self.run(sender, &change).await;
    }

    fn instance_of(&mut self, pattern: &str) -> String {
        let mut text = String::new();
        for (place, part) in pattern.split(['{', '}']).enumerate() {
            let alternatives: Vec<_> = if place % 2 == 0 { vec![part] } else { part.split('|').collect() };
            text.push_str(alternatives[self.choices.pick(alternatives.len())]);
        }
        text
    }

    /// Returns whether the statement succeeded.
    async fn run(&mut self, sender: Sender, statement: &str) -> bool {
        self.script.push(format!("/* {sender:?} */ {statement}"));
        let sessions = match sender {
            Sender::Owner(gateway) => &self.gateways[gateway].owner,
            Sender::User(gateway) => &self.gateways[gateway].user,
        };
        let (ours, theirs) = sessions.ask(statement).await;
        if ours == theirs {
            return ours.sqlstate().is_none();
        }

        // Which of two errors comes first is not defined.
        if ours.sqlstate() == Some("42501") && theirs.sqlstate().is_some() {
            return false;
        }

        // PostgreSQL also denies a function that no row calls. The cache must then at least change nothing.
        let is_query = statement.starts_with("SELECT") || statement.starts_with("EXECUTE");
        let is_order_of_checks = theirs.sqlstate().is_some() && (is_query || ours.sqlstate().is_some());
        assert!(is_order_of_checks, "{statement}: {ours:?}, but PostgreSQL has {theirs:?}");
        sessions.ours.run("SET meridian.enable_plan_cache = off").await;
        assert_eq!(ours, answer(&sessions.ours, statement).await, "{statement}, without the cache");
        sessions.ours.run("RESET meridian.enable_plan_cache").await;
        false
    }
}

impl Drop for Round {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{};", self.script.join(";\n"));
        }
    }
}
