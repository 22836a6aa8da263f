//! `BEGIN AS OF SYSTEM TIME`: the rows of an earlier time or 72000, for their owners alone.

use std::process::Command;
use std::time::Duration;

use meridian_cluster::{ChannelPool, MetaClient};
use meridian_proto::command::MetaCommand as CatalogCommand;
use tokio::time::{Instant, sleep};

use crate::common::{
    AnswerOracle, PATIENCE, ServerCluster, ServerNode, SqlClient, run, run_script, sqlstate_of, until,
};

const QUIET: Duration = Duration::from_millis(200);
const TABLE: &str = "CREATE TABLE m (time int NOT NULL, device text, v int);
    SELECT create_hypertable('m', 'time', 'device', 2, chunk_time_interval => 10);
    INSERT INTO m VALUES (1, 'a', 1), (2, 'b', 2), (11, 'a', 3), (12, 'b', 4)";
const STATE: &str = "SELECT count(*), sum(v) FROM m";

/// A time with no commit near it.
async fn moment(sql: &SqlClient) -> String {
    sleep(QUIET).await;
    let time = sql.one("SELECT now()").await;
    sleep(QUIET).await;
    time
}

/// The rows of a query at a time, or the SQLSTATE.
async fn as_of(sql: &SqlClient, time: &str, query: &str) -> String {
    let rows = sql.try_rows(&format!("BEGIN AS OF SYSTEM TIME '{time}'; {query}")).await;
    sql.run("ROLLBACK").await;
    rows.map_or_else(|error| sqlstate_of(&error), |rows| rows.join("; "))
}

async fn check(sql: &SqlClient, script: &str) {
    let wrong = run_script(AnswerOracle::Nobody(sql), script).await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn meta_of(node: &ServerNode) -> MetaClient {
    MetaClient::new(ChannelPool::default(), vec![node.cluster_address()])
}

/// Waits until the meta group's log has not grown for longer than the pause between two time index entries.
async fn until_logged(node: &ServerNode) {
    let (meta, deadline) = (meta_of(node), Instant::now() + PATIENCE);
    let mut applied = 0;
    while std::mem::replace(&mut applied, meta.status(deadline).await.unwrap().applied) != applied {
        assert!(Instant::now() < deadline, "an idle cluster goes on writing");
        sleep(Duration::from_millis(1500)).await;
    }
}

#[tokio::test]
async fn each_time_shows_its_own_state_also_after_a_restart() {
    let mut node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(TABLE).await;
    let mut states = Vec::new();
    for change in [
        "UPDATE m SET v = v * 10",
        "DELETE FROM m WHERE device = 'a'",
        "INSERT INTO m VALUES (99, 'c', 7)",
        "BEGIN; DELETE FROM m WHERE time = 2; INSERT INTO m VALUES (3, 'a', 5); COMMIT",
        "DELETE FROM m",
    ] {
        let state = (sql.one(STATE).await, moment(&sql).await);
        sql.run(change).await;
        assert_eq!(as_of(&sql, &state.1, STATE).await, state.0, "before {change}");
        states.push(state);
    }
    sleep(QUIET).await;
    assert_eq!(as_of(&sql, "0 s", STATE).await, "0|-");
    assert_eq!(
        as_of(&sql, &states[0].1, "SELECT device, last(v, time) FROM m GROUP BY 1 ORDER BY 1").await,
        "a|3; b|4"
    );
    sql.run("SET TIME ZONE 'Asia/Tokyo'").await;
    let local = sql.one(&format!("SELECT '{}'::timestamptz::timestamp", states[1].1)).await;
    assert_eq!(as_of(&sql, &local, STATE).await, states[1].0);
    let ago = sql.one(&format!("SELECT '{}' - now()", states[4].1)).await;
    assert_eq!(as_of(&sql, &ago, STATE).await, states[4].0);

    let value =
        Some(sql.one(&format!("SELECT (extract(epoch FROM '{}'::timestamptz) * 1e6)::int8", states[2].1)).await);
    let point = CatalogCommand::SetSetting { name: "restore_point.-1 day".to_owned(), value };
    meta_of(&node).propose(point, Instant::now() + PATIENCE).await.unwrap();
    until_logged(&node).await;
    node.restart();
    let sql = node.connect().await;
    for (state, time) in &states {
        assert_eq!(as_of(&sql, time, STATE).await, *state);
    }
    assert_eq!(as_of(&sql, "-1 day", STATE).await, states[2].0, "the name of a restore point comes first");
}

#[tokio::test]
#[ignore = "second suite: needs psql"]
async fn psql_alone_undoes_a_wrong_delete() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(TABLE).await;
    let time = moment(&sql).await;
    sql.run("DELETE FROM m WHERE device = 'a'; INSERT INTO m VALUES (5, 'c', 100)").await;
    let directory = tempfile::tempdir().unwrap();
    let mut psql = Command::new("psql");
    psql.current_dir(directory.path());
    psql.args(["-h", "127.0.0.1", "-p", &node.sql_port().to_string(), "-U", "meridian", "-X", "-v", "ON_ERROR_STOP=1"]);
    psql.args(["-c", &format!("BEGIN AS OF SYSTEM TIME '{time}'")]);
    psql.args(["-c", "\\copy (SELECT * FROM m WHERE device = 'a') TO 'lost.csv' CSV", "-c", "COMMIT"]);
    psql.args(["-c", "\\copy m FROM 'lost.csv' CSV"]);
    let output = run(psql);
    assert_eq!(output.code, Some(0), "{output:?}");
    assert_eq!(sql.one(STATE).await, "5|110");
}

#[tokio::test]
async fn as_of_rejects_writes_and_bad_times() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(&format!("{TABLE}; CREATE SEQUENCE s")).await;
    let time = moment(&sql).await;
    sql.run("DELETE FROM m").await;
    for (statement, answer) in [
        ("INSERT INTO m VALUES (1, 'a', 1)", "25006"),
        ("SELECT nextval('s')", "25006"),
        ("SELECT set_config('transaction_read_only', 'off', true); DELETE FROM m", "25006"),
        ("SET TRANSACTION READ WRITE", "25001"),
        ("SET TRANSACTION ISOLATION LEVEL READ COMMITTED", "25001"),
        ("SET transaction_read_only = off", "25001"),
        ("RESET transaction_isolation", "25001"),
        ("SET TRANSACTION AS OF SYSTEM TIME '0 s'", "25001"),
        ("SHOW transaction_isolation; SHOW transaction_read_only", "repeatable read; on"),
        ("SAVEPOINT a; ROLLBACK TO a; RESET ALL; COMMIT AND CHAIN; SELECT count(*) FROM m", "4"),
    ] {
        assert_eq!(as_of(&sql, &time, statement).await, answer, "{statement}");
    }
    for (time, sqlstate) in
        [("5 minutes", "22023"), ("infinity", "22023"), ("-1 hour", "72000"), ("-infinity", "72000"), ("v42", "22007")]
    {
        assert_eq!(as_of(&sql, time, "SELECT 1").await, sqlstate, "{time}");
    }
    let script = "
        START TRANSACTION READ ONLY, AS OF SYSTEM TIME $t, ISOLATION LEVEL REPEATABLE READ;
        SELECT count(*) FROM m;
        --> 4
        COMMIT;
        BEGIN;
        SET TRANSACTION AS OF SYSTEM TIME $t;
        SELECT count(*) FROM m;
        --> 4
        COMMIT;
        BEGIN;
        SELECT count(*) FROM m;
        --> 0
        SET TRANSACTION AS OF SYSTEM TIME $t;
        --> error 25001
        ROLLBACK;
        BEGIN READ WRITE AS OF SYSTEM TIME $t;
        --> error 25001
        SELECT count(*) FROM m;
        --> error 25P02
        ROLLBACK;
        SET TRANSACTION AS OF SYSTEM TIME $t;
        --> error 25P01
        SET SESSION CHARACTERISTICS AS TRANSACTION AS OF SYSTEM TIME $t;
        --> error 42601
        INSERT INTO m VALUES (1, 'a', 1);";
    let lines: Vec<&str> = script.lines().map(str::trim).collect();
    check(&sql, &lines.join("\n").replace("$t", &format!("'{time}'"))).await;
}

#[tokio::test]
async fn only_owners_read_as_of() {
    let node = ServerNode::start();
    let (sql, exporter) = (node.connect().await, node.connect().await);
    sql.run("CREATE ROLE owner; CREATE ROLE reader; GRANT CREATE ON SCHEMA public TO owner; SET ROLE owner").await;
    sql.run(TABLE).await;
    sql.run(
        "CREATE VIEW shown AS SELECT * FROM m; GRANT SELECT ON m, shown TO reader;
         CREATE FUNCTION stable() RETURNS int8 STABLE SECURITY DEFINER LANGUAGE sql AS 'SELECT count(*) FROM m';
         CREATE FUNCTION volatile() RETURNS int8 SECURITY DEFINER LANGUAGE plpgsql
         AS 'BEGIN RETURN (SELECT count(*) FROM m); END';
         PREPARE counted AS SELECT count(*) FROM m",
    )
    .await;
    let chunk = sql.one("SELECT show_chunks('m') LIMIT 1").await;
    let of_chunk = format!("SELECT (count(*) > 0)::int * 4 FROM {chunk}");
    let time = moment(&sql).await;
    sql.run("DELETE FROM m").await;
    let ways = [
        "SELECT count(*) FROM m",
        "SELECT count(*) FROM shown",
        "SELECT stable()",
        "SELECT volatile()",
        "EXECUTE counted",
        "DECLARE c CURSOR FOR SELECT count(*) FROM m; FETCH c",
        &of_chunk,
    ];
    exporter.run(&format!("BEGIN AS OF SYSTEM TIME '{time}'")).await;
    let id = exporter.one("SELECT pg_export_snapshot()").await;
    for (role, answer) in [("owner", "4"), ("reader", "42501")] {
        sql.run(&format!("SET ROLE {role}")).await;
        for way in ways {
            // The repetitions put the plan into the cache.
            for _ in 0..3 {
                assert_eq!(sql.one(&format!("BEGIN; {way}; COMMIT")).await, "0", "{role}: {way}");
            }
            assert_eq!(as_of(&sql, &time, way).await, answer, "{role}: {way}");
        }
        sql.run(&format!("BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{id}'")).await;
        let imported = sql.try_rows(ways[0]).await;
        assert_eq!(imported.map_or_else(|error| sqlstate_of(&error), |rows| rows.concat()), answer);
        sql.run("ROLLBACK").await;
    }
    assert_eq!(as_of(&sql, &time, "COPY m TO STDOUT").await, "42501");
    sql.run("RESET ROLE").await;
    assert_eq!(as_of(&sql, &time, "SET LOCAL ROLE reader; SELECT count(*) FROM m").await, "42501");
}

#[tokio::test]
async fn compatible_and_rolled_back_changes_keep_the_past() {
    let mut node = ServerNode::start_with(&["--set", "data.flush_after=100ms"]);
    let sql = node.connect().await;
    sql.run(TABLE).await;
    sql.run("CREATE TABLE p (k int NOT NULL, v int); INSERT INTO p VALUES (1, 1), (1, 2), (2, NULL)").await;
    let time = moment(&sql).await;
    sql.run("UPDATE m SET v = v * 10; DELETE FROM p WHERE v IS DISTINCT FROM 1").await;
    let both = format!("{STATE}; SELECT count(*), sum(v) FROM p");
    for change in [
        "CREATE INDEX by_value ON m (v); CREATE UNIQUE INDEX ON p (k)",
        "BEGIN; ALTER TABLE m ADD y int; UPDATE m SET y = 1; ROLLBACK",
        "BEGIN; ALTER TABLE m ADD y serial; ALTER TABLE m ALTER v TYPE bigint; ROLLBACK",
        "BEGIN; ALTER TABLE p DROP k; ALTER TABLE p ALTER v SET NOT NULL; ROLLBACK",
        "ALTER TABLE m ADD a int",
        "ALTER TABLE m ADD b int NOT NULL DEFAULT 7",
        "CREATE TYPE mood AS ENUM ('sad'); ALTER TABLE p ADD mood mood",
        "ALTER TABLE p ADD CHECK (v = 1); ALTER TABLE p ALTER v SET DEFAULT 1; DROP INDEX by_value",
    ] {
        sql.run(change).await;
        assert_eq!(sql.rows(&both).await, ["4|100", "1|1"], "{change}");
        assert_eq!(as_of(&sql, &time, &both).await, "4|10; 3|3", "{change}");
    }
    assert_eq!(as_of(&sql, &time, "SELECT v, a, b FROM m WHERE v = 2").await, "2|-|7");
    // A repeated query gets a generic plan, which reads by the key that the past violates.
    for _ in 0..8 {
        let by_key = "SELECT k FROM p WHERE k = 1; SELECT -k FROM p WHERE k = 1 LIMIT 1";
        assert_eq!(as_of(&sql, &time, by_key).await, "1; 1; -1");
    }
    sql.run("ALTER TABLE p ADD PRIMARY KEY (k)").await;
    assert_eq!(as_of(&sql, &time, "TABLE p").await, "72000");

    // These tombstones name rows by the added column, so its removal must purge them.
    sql.run("UPDATE m SET a = 5").await;
    sql.run("DELETE FROM m WHERE v = 10").await;
    sql.run("ALTER TABLE m DROP a").await;
    assert_eq!(sql.one(STATE).await, "3|90");
    // A flush within the transaction stores its column, and the restart replays the column's removal.
    sql.run("DELETE FROM m WHERE v = 20").await;
    sql.run("BEGIN; ALTER TABLE m ADD z int; UPDATE m SET z = 1; SELECT pg_sleep(1.5); ROLLBACK").await;
    sql.run("UPDATE m SET v = v + 1").await;
    node.kill();
    node.run();
    assert_eq!(node.connect().await.one(STATE).await, "2|72");
}

#[tokio::test]
async fn as_of_rejects_only_redefined_objects() {
    let node = ServerNode::start();
    let (sql, other) = (node.connect().await, node.connect().await);
    sql.run(TABLE).await;
    sql.run(
        "CREATE TYPE mood AS ENUM ('sad', 'glad'); CREATE TABLE moods (m mood); INSERT INTO moods VALUES ('sad');
         CREATE TABLE altered (a int); CREATE TABLE emptied (a int); CREATE TABLE kept (a int);
         INSERT INTO emptied VALUES (1); INSERT INTO kept VALUES (1); CREATE TEMPORARY TABLE own (a int);
         CREATE VIEW replaced AS SELECT a FROM kept; CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 1'",
    )
    .await;
    sql.run("CREATE TABLE w (time timestamptz NOT NULL, v int); SELECT create_hypertable('w', 'time')").await;
    sql.run("INSERT INTO w VALUES ('2020-01-01', 1)").await;
    for (name, is_stored) in [("live", false), ("stored", true), ("resting", false)] {
        let options = format!("timescaledb.continuous, timescaledb.materialized_only = {is_stored}");
        let query = "SELECT time_bucket('1 day', time) AS day, sum(v) AS v FROM w GROUP BY 1";
        sql.run(&format!("CREATE MATERIALIZED VIEW {name} WITH ({options}) AS {query}")).await;
    }
    sql.run("INSERT INTO w VALUES ('2020-02-01', 2)").await;
    sql.run("ALTER TABLE kept ADD b int").await;
    let time = moment(&sql).await;
    for change in [
        "INSERT INTO w VALUES ('2020-03-01', 4)",
        "CALL refresh_continuous_aggregate('live', NULL, NULL)",
        "CALL refresh_continuous_aggregate('stored', NULL, NULL)",
        "ALTER TYPE mood ADD VALUE 'calm' BEFORE 'glad'",
        "ALTER TABLE altered ALTER a TYPE text",
        "TRUNCATE emptied",
        "BEGIN; ALTER TABLE kept ADD c int; ROLLBACK",
        "GRANT SELECT ON kept TO PUBLIC",
        "CREATE TABLE later (a int)",
        "CREATE OR REPLACE VIEW replaced AS SELECT a + 1 AS a FROM kept",
        "CREATE OR REPLACE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 2'",
    ] {
        sql.run(change).await;
    }
    for rejected in ["moods", "altered", "later", "own", "replaced", "f()", "live"] {
        assert_eq!(as_of(&sql, &time, &format!("SELECT * FROM {rejected}")).await, "72000", "{rejected}");
    }
    let right = "SELECT sum(v) FROM stored; SELECT sum(v) FROM resting; SELECT * FROM kept; SELECT * FROM emptied";
    assert_eq!(as_of(&sql, &time, right).await, "1; 3; 1|-; 1");

    sql.run(&format!("BEGIN AS OF SYSTEM TIME '{time}'")).await;
    assert_eq!(sql.one(STATE).await, "4|10");
    other.run("SELECT drop_chunks('m', older_than => 10)").await;
    let error = sql.try_rows(STATE).await.unwrap_err();
    let error = error.as_db_error().unwrap();
    assert_eq!(error.code().code(), "72000");
    assert!(error.message().contains("lost chunks") && error.hint().unwrap().contains("restore_table"), "{error}");
}

#[tokio::test]
async fn purged_history_is_rejected() {
    let node = ServerNode::start_with(&["--set", "data.history=1s"]);
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (id int); INSERT INTO t VALUES (1), (2)").await;
    let time = moment(&sql).await;
    sql.run("DELETE FROM t WHERE id = 1").await;
    until("the purge", || node.log().contains("removed deleted rows")).await;
    assert_eq!(as_of(&sql, &time, "SELECT count(*) FROM t").await, "72000");
}

#[tokio::test]
async fn time_index_survives_leader_change() {
    let mut cluster = ServerCluster::start(3, 1);
    cluster.wait_voters(3);
    let leader = cluster.leader();
    let sql = cluster.access[(leader + 1) % 3].connect().await;
    sql.run(TABLE).await;
    let logged = moment(&sql).await;
    sql.run("DELETE FROM m WHERE device = 'a'").await;
    until_logged(&cluster.access[leader]).await;
    sql.run("UPDATE m SET v = 0").await;
    let last = moment(&sql).await;
    sql.run("DELETE FROM m").await;
    cluster.access[leader].kill();
    sql.wait_for(STATE, &["0|-"]).await;
    assert_eq!(as_of(&sql, &logged, STATE).await, "4|10");
    let answer = as_of(&sql, &last, STATE).await;
    assert!(["2|0", "72000"].contains(&answer.as_str()), "{answer}");
    let after = moment(&sql).await;
    sql.run("INSERT INTO m VALUES (1, 'a', 1)").await;
    assert_eq!(as_of(&sql, &after, STATE).await, "0|-");
}
