//! Sessions of an access node that was declared dead. Those that have lost tables end, and touch no lasting table.

use nix::sys::signal::Signal;

use crate::common::{ServerCluster, ServerNode, SqlClient, sqlstate_of};

const TEMPORARY: &str = "CREATE TEMP TABLE work (v int); INSERT INTO work VALUES (7)";
const LASTING: &str = "CREATE TABLE work (v int); INSERT INTO work VALUES (1), (2), (3);
    CREATE TABLE claimed (v int); CREATE TABLE other (v int); CREATE SCHEMA mine;
    CREATE PROCEDURE clear() LANGUAGE plpgsql AS $$ BEGIN DELETE FROM work; END $$";
/// Waits inside a routine for a row lock, and hides every error.
const ROUTINE: &str = "DO $$ BEGIN
    BEGIN PERFORM FROM other FOR UPDATE; EXCEPTION WHEN OTHERS THEN NULL; END;
    BEGIN DELETE FROM work; EXCEPTION WHEN OTHERS THEN NULL; END;
END $$";
const WAITING: &str = "SELECT count(*) FROM pg_stat_activity WHERE cardinality(pg_blocking_pids(pid)) > 0";

/// The statements that a session runs before the pause, and after it.
const CASES: &[(&[&str], &str)] = &[
    (&[TEMPORARY], "SELECT * FROM work"),
    (&[TEMPORARY], "DELETE FROM work"),
    (&[TEMPORARY], "DROP TABLE work"),
    (&[TEMPORARY], "CALL clear()"),
    (&[TEMPORARY], "CREATE TEMP TABLE second (v int); TRUNCATE work"),
    (&[TEMPORARY, "PREPARE clear AS DELETE FROM work"], "EXECUTE clear"),
    (&[TEMPORARY, "BEGIN; INSERT INTO work VALUES (8)"], "UPDATE work SET v = 0"),
    (&["CREATE TEMP VIEW work AS SELECT 7 AS v"], "SELECT * FROM work"),
    (&["SET search_path = mine, public", "BEGIN; CREATE TABLE work (v int)"], "DELETE FROM work; COMMIT"),
    (&["BEGIN; CREATE TABLE fresh (v int); DELETE FROM work WHERE false"], "COMMIT"),
    // Last, since its end shows that the pending DDL is discarded.
    (&["BEGIN; ALTER TABLE claimed ADD COLUMN w int"], "INSERT INTO claimed VALUES (1, 1)"),
];

async fn session(node: &ServerNode, statements: &[&str]) -> SqlClient {
    let sql = node.connect().await;
    for statement in statements {
        sql.run(statement).await;
    }
    sql
}

#[tokio::test]
async fn abandoned_session_ends_and_spares_permanent_tables() {
    let mut cluster = ServerCluster::start(3, 1);
    cluster.wait_voters(3);
    let leader = cluster.leader();
    let (steady, paused) = (&cluster.access[leader], &cluster.access[(leader + 1) % 3]);
    let watcher = session(steady, &[LASTING, "INSERT INTO other VALUES (1)"]).await;
    let locker = session(steady, &["BEGIN; SELECT * FROM other FOR UPDATE"]).await;
    let (plain, driver) = (session(paused, &[]).await, session(paused, &[TEMPORARY]).await);
    let prepared = driver.client.prepare("DELETE FROM work WHERE v > $1").await.unwrap();
    let routine = session(paused, &[TEMPORARY]).await;
    let mut sessions = Vec::new();
    for (before, _) in CASES {
        sessions.push(session(paused, before).await);
    }
    let pause = async {
        watcher.wait_for(WAITING, &["1"]).await;
        paused.signal(Signal::SIGSTOP);
        watcher.run("INSERT INTO claimed VALUES (1)").await;
        watcher.run("CREATE SCHEMA afterwards").await;
        paused.signal(Signal::SIGCONT);
        locker.run("COMMIT").await;
    };
    assert_eq!(tokio::join!(routine.fail(ROUTINE), pause).0.0, "57P01");

    assert_eq!(sqlstate_of(&driver.client.execute(&prepared, &[&0_i32]).await.unwrap_err()), "57P01");
    for (sql, (_, after)) in sessions.iter().zip(CASES) {
        assert_eq!(sql.fail(after).await.0, "57P01", "{after}");
        assert!(sql.try_rows("ROLLBACK").await.is_err_and(|error| error.code().is_none()), "{after}: the end");
    }
    assert_eq!(plain.rows("SELECT v FROM work ORDER BY v").await, ["1", "2", "3"]);
    cluster.assert_no_panic();
}
