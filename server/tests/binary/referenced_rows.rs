//! Foreign keys beside row locks and snapshots, in three sessions. PostgreSQL gives the same answers.
//!
//! A line of `referenced_rows.txt` is `SESSION: STATEMENTS`. They must succeed, unless ` --> ` states another answer:
//! rows, `error SQLSTATE`, or `waits`. The statement `end` awaits the answer of the session's waiting statement.
//! `cancel` cancels that statement.

use std::collections::HashMap;
use std::sync::Arc;

use crate::buckets::post;
use crate::common::{PostgresServer, ServerCluster, ServerNode, SqlClient, read_document, sqlstate_of};

const SCRIPT: &str = "server/tests/binary/referenced_rows.txt";
const WAITING: &str = "SELECT count(*) FROM pg_stat_activity WHERE cardinality(pg_blocking_pids(pid)) > 0";
const CANCEL: &str = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE cardinality(pg_blocking_pids(pid)) > 0";

const TABLES: &str = "DROP SCHEMA IF EXISTS s CASCADE; CREATE SCHEMA s; SET search_path = s;
    CREATE TABLE p (id int PRIMARY KEY, code text UNIQUE, n int);
    INSERT INTO p VALUES (1, 'one', 0), (2, 'two', 0);
    CREATE TABLE cascaded (time int NOT NULL, p int REFERENCES p ON DELETE CASCADE ON UPDATE CASCADE);
    CREATE TABLE nulled (time int PRIMARY KEY, p int REFERENCES p ON DELETE SET NULL, v int);
    CREATE TABLE by_code (time int NOT NULL, code text REFERENCES p (code));
    CREATE TABLE late (time int NOT NULL, p int REFERENCES p ON DELETE CASCADE INITIALLY DEFERRED)";
const HYPERTABLES: &str = "SELECT create_hypertable('cascaded', 'time', chunk_time_interval => 5);
    SELECT create_hypertable('nulled', 'time', chunk_time_interval => 5);
    SELECT create_hypertable('by_code', 'time', chunk_time_interval => 5);
    SELECT create_hypertable('late', 'time', chunk_time_interval => 5)";

#[tokio::test]
async fn plain_tables_on_one_node() {
    let node = ServerNode::start();
    run_script([node.connect().await, node.connect().await, node.connect().await], false).await;
}

#[tokio::test]
async fn hypertables_on_three_nodes() {
    let cluster = ServerCluster::start(1, 3);
    run_script([cluster.connect().await, cluster.connect().await, cluster.connect().await], true).await;
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn the_answers_are_those_of_postgres() {
    let postgres = PostgresServer::start();
    run_script([postgres.connect().await, postgres.connect().await, postgres.connect().await], false).await;
}

#[tokio::test]
async fn a_deferred_key_follows_its_rows_into_a_hypertable() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(
        "CREATE TABLE p (id int PRIMARY KEY); INSERT INTO p VALUES (1);
         CREATE TABLE c (time int NOT NULL, p int REFERENCES p INITIALLY DEFERRED); INSERT INTO c VALUES (0, 1)",
    )
    .await;
    let migrate = "SELECT create_hypertable('c', 'time', chunk_time_interval => 5, migrate_data => true)";
    let add_child = "INSERT INTO c VALUES (1, 2)";

    for steps in [
        format!("{add_child}; {migrate}"),
        format!("DELETE FROM p; {migrate}"),
        format!("SAVEPOINT s; {add_child}; ROLLBACK TO s; {migrate}; {add_child}"),
        format!("SAVEPOINT s; {migrate}; {add_child}; ROLLBACK TO s; {add_child}"),
    ] {
        sql.run(&format!("BEGIN; {steps}")).await;
        assert_eq!(sql.fail("COMMIT").await.0, "23503", "{steps}");
    }

    sql.run(&format!("BEGIN; {add_child}; {migrate}; INSERT INTO p VALUES (2); COMMIT")).await;
    assert_eq!(sql.one("SELECT count(*) FROM c JOIN p ON c.p = p.id").await, "2");
}

#[tokio::test]
async fn a_merged_point_is_checked_with_the_rights_of_its_writer() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(
        "CREATE ROLE app LOGIN; CREATE SEQUENCE counter;
         CREATE TABLE m (time timestamptz PRIMARY KEY, v float8, w float8,
             CHECK (CASE WHEN v + w = 3 THEN setval('counter', (v + 75)::int) > 0 END));
         GRANT SELECT, INSERT, UPDATE ON m TO app",
    )
    .await;
    let send = async |line: &str| post(&node, "u=app&p=", line).await[..3].to_owned();

    assert_eq!(send("m v=2,w=1 60").await, "403");
    assert_eq!(send("m w=1 60").await, "204");
    assert_eq!(send("m v=2 60").await, "403");
    assert_eq!(sql.one("SELECT last_value FROM counter").await, "1");

    sql.run("GRANT UPDATE ON SEQUENCE counter TO app").await;
    assert_eq!(send("m v=2 60").await, "204");
    assert_eq!(sql.one("SELECT last_value FROM counter").await, "77");
}

/// Each paragraph of the script starts with new tables.
async fn run_script(clients: [SqlClient; 3], has_hypertables: bool) {
    let sessions: HashMap<&str, _> = ["a", "b", "c"].into_iter().zip(clients.map(Arc::new)).collect();
    let mut differences = Vec::new();

    for paragraph in read_document(SCRIPT).split("\n\n") {
        for session in sessions.values() {
            // The limit ends a wait that the script does not expect.
            session.run("ROLLBACK").await;
            session.run("SET search_path = s; SET lock_timeout = '20s'").await;
        }
        sessions["c"].run(TABLES).await;
        if has_hypertables {
            sessions["c"].run(HYPERTABLES).await;
        }

        differences.extend(first_difference(&sessions, paragraph).await);
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

pub async fn first_difference(sessions: &HashMap<&str, Arc<SqlClient>>, paragraph: &str) -> Option<String> {
    let mut waiting = HashMap::new();
    for line in paragraph.lines().filter(|line| !line.starts_with("--")) {
        let (step, stated) = line.split_once(" --> ").map_or((line, None), |(step, stated)| (step, Some(stated)));
        let (name, statements) = step.split_once(": ").unwrap();

        if statements == "cancel" {
            // A waiter asks for its lock again and again, and has no blockers in between.
            sessions["c"].wait_for(CANCEL, &["t"]).await;
            continue;
        }

        let running = match statements {
            "end" => waiting.remove(name).unwrap(),
            _ => tokio::spawn(answer(Arc::clone(&sessions[name]), statements.to_owned())),
        };
        if stated == Some("waits") {
            while sessions["c"].one(WAITING).await == "0" {
                if running.is_finished() {
                    return Some(format!("{line}: has not waited"));
                }
            }
            waiting.insert(name, running);
            continue;
        }

        let actual = running.await.unwrap();
        if stated.map_or(actual.starts_with("error"), |stated| stated != actual) {
            return Some(format!("{line}: {actual}"));
        }
    }
    None
}

async fn answer(session: Arc<SqlClient>, statements: String) -> String {
    match session.try_rows(&statements).await {
        Ok(rows) => rows.join("; "),
        Err(error) => format!("error {}", sqlstate_of(&error)),
    }
}
