//! Statements in READ COMMITTED that meet changed rows. PostgreSQL gives the answers of `changed_rows.txt` too, whose
//! form is that of `referenced_rows.txt`. A paragraph's comment may limit it to tables with a key or without one.
//! Sequences count attempts and evaluations, since no rollback resets them.

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::Arc;

use futures::future::join_all;

use crate::common::{PostgresServer, ServerCluster, ServerNode, SqlClient, read_document};
use crate::referenced_rows::first_difference;

const SCRIPT: &str = "server/tests/binary/changed_rows.txt";

const TABLES: &str = "DROP SCHEMA IF EXISTS s CASCADE; CREATE SCHEMA s; SET search_path = s;
    CREATE SEQUENCE attempts; CREATE SEQUENCE calls;
    CREATE FUNCTION count_attempt() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF current_setting('application_name') = 'counted' THEN PERFORM nextval('attempts'); END IF;
        RETURN NULL;
    END $$;
    CREATE TABLE t (id int NOT NULL, v int); CREATE TABLE other (id int, w int)";
const KEY: &str = "ALTER TABLE t ADD PRIMARY KEY (id)";
const HYPERTABLE: &str = "SELECT create_hypertable('t', 'id', chunk_time_interval => 3)";
const ROWS: &str = "INSERT INTO t SELECT g, g * 10 FROM generate_series(1, 5) g;
    INSERT INTO other SELECT g, g FROM generate_series(1, 5) g;
    CREATE VIEW state AS SELECT string_agg(id || '=' || v, ' ' ORDER BY id) FROM t";

#[derive(Clone, Copy, PartialEq)]
enum Identity {
    Key,
    Values,
}

#[tokio::test]
async fn a_plain_table_on_one_node() {
    let node = ServerNode::start();
    run_script(async || node.connect().await, Identity::Key, false).await;
}

#[tokio::test]
async fn a_plain_table_without_a_key_on_one_node() {
    let node = ServerNode::start();
    run_script(async || node.connect().await, Identity::Values, false).await;
}

#[tokio::test]
async fn a_hypertable_on_three_nodes() {
    let cluster = ServerCluster::start(1, 3);
    run_script(async || cluster.connect().await, Identity::Key, true).await;
}

#[tokio::test]
async fn a_hypertable_without_a_key_on_three_nodes() {
    let cluster = ServerCluster::start(1, 3);
    run_script(async || cluster.connect().await, Identity::Values, true).await;
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn the_answers_are_those_of_postgres() {
    for identity in [Identity::Key, Identity::Values] {
        let postgres = PostgresServer::start();
        run_script(async || postgres.connect().await, identity, false).await;
    }
}

#[tokio::test]
async fn the_change_of_a_writers_own_row_is_not_taken_for_that_of_an_equal_one() {
    let node = ServerNode::start();
    let (a, b, watcher) = (node.connect().await, node.connect().await, node.connect().await);
    a.run("CREATE TABLE t (id int, v int)").await;

    for (changes, expected) in [
        ("INSERT INTO t VALUES (1, 0); UPDATE t SET v = 7 WHERE id = 1", "1=1 1=7 2=0"),
        ("UPDATE t SET id = 1; DELETE FROM t WHERE id = 1", "1=1"),
    ] {
        a.run("DELETE FROM t; INSERT INTO t VALUES (2, 0)").await;
        a.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM t").await;
        b.run("INSERT INTO t VALUES (1, 0)").await;
        a.run(changes).await;

        // Equal rows share their lock, so this waits for a row that it does not need.
        let commit = async {
            let blocked = "SELECT count(*) FROM pg_stat_activity WHERE cardinality(pg_blocking_pids(pid)) > 0";
            watcher.wait_for(blocked, &["1"]).await;
            a.run("COMMIT").await;
        };
        tokio::join!(b.run("UPDATE t SET v = v + 1 WHERE id = 1 AND v = 0"), commit);
        assert_eq!(b.one("SELECT string_agg(id || '=' || v, ' ' ORDER BY id, v) FROM t").await, expected, "{changes}");
    }
}

#[tokio::test]
async fn large_statements_end_beside_steady_writers_in_their_first_attempt() {
    update_beside_steady_writers(KEY, "UPDATE t SET v = v + 1 WHERE nextval('calls') > 0").await;
}

#[tokio::test]
async fn large_statements_on_a_hypertable_without_a_key_end_in_their_first_attempt() {
    let hypertable = "SELECT create_hypertable('t', 'id', chunk_time_interval => 700)";
    update_beside_steady_writers(hypertable, "UPDATE t SET v = v + 1 + 0 * nextval('calls')").await;
}

/// `form` completes the table, and `at_gateway` is an UPDATE that is not pushed down.
async fn update_beside_steady_writers(form: &str, at_gateway: &str) {
    let node = ServerNode::start();
    let large = node.connect().await;
    let writers = [node.connect().await, node.connect().await, node.connect().await];
    large.run(TABLES).await;
    large.run(form).await;
    large
        .run(
            "INSERT INTO t SELECT g, 0 FROM generate_series(0, 1999) g; INSERT INTO other SELECT id, 1 FROM t;
             CREATE TRIGGER counting BEFORE UPDATE ON t EXECUTE FUNCTION count_attempt();
             SET application_name = counted",
        )
        .await;
    let updates = [
        "UPDATE t SET v = v + 1",
        "UPDATE t SET v = v + w FROM other WHERE other.id = t.id RETURNING t.v",
        at_gateway,
        "BEGIN; SELECT FROM t FOR UPDATE; UPDATE t SET v = v + 1; COMMIT",
        "MERGE INTO t USING other ON other.id = t.id WHEN MATCHED THEN UPDATE SET v = v + w",
        "DO $$ BEGIN UPDATE t SET v = v + 1; END $$",
    ];

    let is_done = &Cell::new(false);
    let run_large = async {
        for update in updates {
            large.run(update).await;
        }
        is_done.set(true);
    };
    // The first writer stays with one row.
    let run_small = writers.iter().zip([0, 397, 1009]).map(|(writer, stride)| async move {
        let mut count: usize = 0;
        while !is_done.get() {
            writer.run(&format!("UPDATE s.t SET v = v + 1 WHERE id = {}", count * stride % 2000)).await;
            count += 1;
        }
        count
    });
    let ((), small_counts) = tokio::join!(run_large, join_all(run_small));

    let increments = 2000 * updates.len() + small_counts.iter().sum::<usize>();
    assert_eq!(large.one("SELECT sum(v) FROM t").await, increments.to_string());
    assert_eq!(large.one("SELECT nextval('attempts') - 1").await, updates.len().to_string());
}

/// With a NULL in the key, nothing tells which row is the new version of a changed one.
#[tokio::test]
async fn a_statement_that_runs_again_keeps_its_locks() {
    let node = ServerNode::start();
    let sessions = sessions_of([node.connect().await, node.connect().await, node.connect().await]);
    let holder = node.connect().await;
    holder.run(TABLES).await;
    holder.run("ALTER TABLE other ADD code int UNIQUE").await;
    holder
        .run(
            "CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                 IF current_setting('application_name') <> 'counted' THEN RETURN NULL; END IF;
                 IF nextval('attempts') > 1 THEN
                     PERFORM pg_advisory_xact_lock_shared(1);
                 END IF;
                 RETURN NULL;
             END $$;
             CREATE TRIGGER pausing BEFORE UPDATE ON other EXECUTE FUNCTION pause()",
        )
        .await;
    for session in sessions.values() {
        session.run("SET search_path = s").await;
    }
    sessions["b"].run("SET application_name = counted").await;

    for statement in [
        "UPDATE other SET w = w + 1",
        "UPDATE other SET w = w + 1 WHERE nextval('calls') > 0 OR true",
        "BEGIN; UPDATE other SET w = w + 1; COMMIT",
    ] {
        holder.run("DELETE FROM other; INSERT INTO other VALUES (1, 0), (2, 0)").await;
        holder.run("SELECT setval('attempts', 1, false), pg_advisory_lock(1)").await;

        let first_attempt =
            format!("a: BEGIN; UPDATE other SET w = 10 WHERE id = 1\nb: {statement} --> waits\na: COMMIT");
        assert_eq!(first_difference(&sessions, &first_attempt).await, None);
        holder.wait_for("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted", &["1"]).await;
        assert_eq!(holder.rows("SELECT id FROM other FOR UPDATE SKIP LOCKED").await, ["1"], "{statement}");

        holder.run("SELECT pg_advisory_unlock(1)").await;
        assert_eq!(sessions["b"].rows("SELECT w FROM other ORDER BY id").await, ["11", "1"], "{statement}");
        assert_eq!(holder.one("SELECT nextval('attempts') - 1").await, "2");
    }
}

/// Equal rows cannot be told apart, so some of these statements run again. None may lose or double a row.
#[tokio::test]
async fn equal_rows_keep_their_number_beside_steady_writers() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    let writers = [node.connect().await, node.connect().await, node.connect().await, node.connect().await];
    sql.run("CREATE TABLE t (id int, v int); INSERT INTO t SELECT g % 6, g % 4 FROM generate_series(1, 24) g").await;
    let statements = [
        "UPDATE t SET v = (v + 1) % 3 RETURNING 0",
        "UPDATE t SET v = 0 WHERE id < 2 RETURNING 0",
        "UPDATE t SET v = (v + 1) % 3 WHERE random() < 0.2 RETURNING 0",
        "INSERT INTO t VALUES (1, 0), (4, 1) RETURNING 1",
        "DELETE FROM t WHERE id = 4 AND v = 2 RETURNING -1",
        "WITH changed AS (UPDATE t SET v = 1 WHERE id > 3 RETURNING 0) TABLE changed",
    ];

    let run_writer = writers.iter().zip(1..).map(|(writer, stride)| async move {
        let mut added_count = 0;
        for turn in 0..40 {
            let statement = statements[(turn * stride + turn / 6) % statements.len()];
            added_count += writer.rows(statement).await.iter().map(|added| added.parse::<i64>().unwrap()).sum::<i64>();
        }
        added_count
    });
    let added_count: i64 = join_all(run_writer).await.into_iter().sum();
    assert_eq!(sql.one("SELECT count(*) FROM t").await, (24 + added_count).to_string());
}

/// Each paragraph of the script starts with new tables.
async fn run_script(connect: impl AsyncFn() -> SqlClient, identity: Identity, is_hypertable: bool) {
    let sessions = sessions_of([connect().await, connect().await, connect().await]);
    sessions["b"].run("SET application_name = counted").await;
    let mut differences = Vec::new();

    let skipped = if identity == Identity::Key { "-- Without a key:" } else { "-- With a key:" };
    for paragraph in read_document(SCRIPT).split("\n\n").filter(|paragraph| !paragraph.starts_with(skipped)) {
        for session in sessions.values() {
            // The limit ends a wait that the script does not expect.
            session.run("ROLLBACK").await;
            session.run("SET search_path = s; SET lock_timeout = '20s'").await;
        }
        sessions["c"].run(TABLES).await;
        if identity == Identity::Key {
            sessions["c"].run(KEY).await;
        }
        if is_hypertable {
            sessions["c"].run(HYPERTABLE).await;
        }
        sessions["c"].run(ROWS).await;

        differences.extend(first_difference(&sessions, paragraph).await);
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

fn sessions_of(clients: [SqlClient; 3]) -> HashMap<&'static str, Arc<SqlClient>> {
    ["a", "b", "c"].into_iter().zip(clients.map(Arc::new)).collect()
}
