//! The statements of a routine read its writes without waiting for a sync (R86).

use futures::future::join;

use crate::commits::count_of;
use crate::common::{ServerCluster, ServerNode, SqlClient};

const ROUNDS: u64 = 60;

const TABLES: &str = "
    CREATE TABLE counters (id int PRIMARY KEY, n int);
    CREATE TABLE parents (id int PRIMARY KEY);
    CREATE TABLE children (parent int REFERENCES parents);
    CREATE TABLE readings (time int NOT NULL, device int, value int);
    SELECT create_hypertable('readings', 'time', chunk_time_interval => 1000);
    INSERT INTO counters SELECT id, 0 FROM generate_series(1, 100) id;
    INSERT INTO readings SELECT time, time % 3, 0 FROM generate_series(101, 400) time";

/// The bodies of loops over `i`. Each must find `i` in `seen`.
const LOOPS: [&str; 9] = [
    "UPDATE counters SET n = n + 1 WHERE id = 1 RETURNING n INTO seen",
    "UPDATE counters SET n = 1 WHERE id = i; SELECT sum(n) INTO seen FROM counters",
    "DELETE FROM counters WHERE id = 1; INSERT INTO counters VALUES (1, i); SELECT n INTO seen FROM counters WHERE id = 1",
    "INSERT INTO counters VALUES (0, 1) ON CONFLICT (id) DO UPDATE SET n = counters.n + 1 RETURNING n INTO seen",
    "INSERT INTO parents VALUES (i); INSERT INTO children VALUES (i); SELECT count(*) INTO seen FROM children",
    "INSERT INTO parents VALUES (i);
     BEGIN INSERT INTO parents VALUES (i); EXCEPTION WHEN unique_violation THEN seen := i; END",
    "INSERT INTO readings VALUES (i + 400, 1, i); SELECT value INTO seen FROM readings ORDER BY time DESC LIMIT 1",
    "UPDATE readings SET value = 1 WHERE time = i + 100; SELECT sum(value) INTO seen FROM readings",
    "DELETE FROM readings WHERE time = i + 100; SELECT min(time) - 101 INTO seen FROM readings",
];

/// Runs a loop in a transaction that is rolled back.
async fn run_loop(sql: &SqlClient, body: &str) {
    let check = "ASSERT seen = i, format('%s instead of %s', seen, i)";
    let block = format!("DECLARE seen int; BEGIN FOR i IN 1..{ROUNDS} LOOP {body}; {check}; END LOOP; END");
    sql.run(&format!("BEGIN; DO $$ {block} $$; ROLLBACK")).await;
}

#[tokio::test]
async fn a_loop_that_reads_its_writes_shares_their_syncs() {
    let node = ServerNode::start_with(&["--shards", "1"]);
    let sql = node.connect().await;
    sql.run(TABLES).await;

    for body in LOOPS {
        // On a busy machine, timers cause further syncs.
        let mut syncs = Vec::new();
        while syncs.last().is_none_or(|count| *count >= ROUNDS * 3 / 4) {
            assert!(syncs.len() < 20, "{body}: {syncs:?}");
            let before = count_of(&node, "wal_sync");
            run_loop(&sql, body).await;
            syncs.push(count_of(&node, "wal_sync") - before);
        }
    }
}

#[tokio::test]
async fn a_loop_reads_its_changes_of_compressed_and_replicated_rows() {
    let cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    sql.run(TABLES).await;
    sql.run("SELECT set_replication_factor('readings', 2)").await;
    sql.run("ALTER TABLE readings SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')").await;
    sql.run("SELECT compress_chunk(chunk) FROM show_chunks('readings') chunk").await;

    for body in LOOPS {
        run_loop(&sql, body).await;
    }
}

#[tokio::test]
async fn a_procedure_commits_its_early_and_its_buffered_writes_together() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(TABLES).await;

    let add = "UPDATE counters SET n = n + 1 WHERE id = 1";
    let insert = "INSERT INTO parents VALUES (i); PERFORM count(*) FROM parents; INSERT INTO parents VALUES (-i)";
    for body in [format!("{add}; {add}; COMMIT; {add}; {add}; ROLLBACK"), format!("{insert}; COMMIT")] {
        sql.run(&format!("DO $$ BEGIN FOR i IN 1..10 LOOP {body}; END LOOP; END $$")).await;
    }
    assert_eq!(sql.rows("SELECT sum(n) FROM counters; SELECT count(*) FROM parents").await, ["20", "20"]);
}

#[tokio::test]
async fn a_routine_that_a_restart_interrupts_stores_all_its_rows_or_none() {
    let mut cluster = ServerCluster::start(1, 1);
    let (sql, other) = (cluster.connect().await, cluster.connect().await);
    sql.run("CREATE TABLE log (n int); CREATE SEQUENCE rounds; INSERT INTO log VALUES (0)").await;
    other.run("SELECT pg_advisory_lock(1)").await;

    // The loop is paused by the lock only after its last write, and the kill mostly finds some of them pending.
    let block = "DO $$ BEGIN
        FOR i IN 1..20 LOOP INSERT INTO log VALUES (i); PERFORM count(*) FROM log; END LOOP;
        PERFORM nextval('rounds');
        PERFORM pg_advisory_xact_lock(1);
    END $$";
    let restart = async {
        while other.one("SELECT is_called FROM rounds").await != "t" {}
        cluster.data[0].kill();
        cluster.data[0].run();
        cluster.wait_ready();
        other.run("SELECT pg_advisory_unlock(1)").await;
    };
    let (ran, ()) = join(sql.try_rows(block), restart).await;

    let expected = match ran {
        Ok(_) => "21",
        Err(error) => {
            assert_eq!(crate::common::sqlstate_of(&error), "40001", "{error:?}");
            "1"
        }
    };
    assert_eq!(other.one("SELECT count(*) FROM log").await, expected);
}
