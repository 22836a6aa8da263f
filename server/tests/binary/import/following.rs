//! `--follow`, `--check`, `--finish` and `--abandon`, from PostgreSQL and from the imitation of TimescaleDB.

use std::io::{Read, Seek};
use std::process::Child;

use nix::sys::signal::Signal;

use super::{check, compare, import, url};
use crate::common::{PostgresServer, ServerNode, SqlClient, binary, signal_at_end};

const LOGICAL: [&str; 2] = ["wal_level=logical", "max_slot_wal_keep_size=1GB"];
const TABLES: [&str; 4] = [
    "SELECT * FROM accounts ORDER BY id",
    r#"SELECT * FROM "Odd ""log" ORDER BY 1"#,
    "SELECT * FROM twins ORDER BY 1",
    "SELECT * FROM readings ORDER BY 1, 2",
];
/// From TimescaleDB 2.29 on, the catalog has the OID of a chunk in the place of its name.
const CHUNKS_BY_OID: &str = "
    ALTER TABLE _timescaledb_catalog.chunk ADD relid regclass;
    UPDATE _timescaledb_catalog.chunk SET relid = format('%I.%I', schema_name, table_name)::regclass;
    ALTER TABLE _timescaledb_catalog.chunk DROP schema_name, DROP table_name";

/// A running `--follow`, which is killed with this value.
struct Follower {
    child: Child,
    output: std::fs::File,
}

impl Follower {
    fn start(postgres: &PostgresServer, node: &ServerNode, flags: &str) -> Self {
        let output = tempfile::tempfile().unwrap();
        let (from, to) = (url(postgres.port(), "postgres"), url(node.sql_port(), "meridian"));
        let mut command = binary();
        command.args(["import", "--follow", "--from", &from, "--to", &to]).args(flags.split_whitespace());
        command.stdout(output.try_clone().unwrap()).stderr(output.try_clone().unwrap());
        signal_at_end(&mut command, Signal::SIGKILL);
        Self { child: command.spawn().unwrap(), output }
    }

    /// Kills it, and returns all that it has printed.
    fn kill(&mut self) -> String {
        let _ = self.child.kill();
        self.child.wait().unwrap();
        let mut said = String::new();
        self.output.rewind().unwrap();
        self.output.read_to_string(&mut said).unwrap();
        said
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let said = self.kill();
        if std::thread::panicking() {
            eprintln!("the follower said:\n{said}");
        }
    }
}

/// Waits until the target has the source's answers.
async fn await_equal(source: &SqlClient, target: &SqlClient, queries: &[&str]) {
    for query in queries {
        let expected = source.rows(query).await;
        target.wait_for(query, &expected.iter().map(String::as_str).collect::<Vec<_>>()).await;
    }
}

async fn await_filled(target: &SqlClient) {
    target.wait_for("SELECT count(*) FROM _meridian_import WHERE entry = 'filled'", &["1"]).await;
}

/// The ledger's rows for a table's ranges. Each has the snapshot of its last copy.
fn snapshots_of(table: &str) -> String {
    format!(
        "SELECT entry, value::json->>'snapshot' FROM _meridian_import WHERE entry LIKE 'range {table} %' ORDER BY 1"
    )
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn changes_arrive_across_kills_and_the_finish_adds_the_rest() {
    let (postgres, mut node) = (PostgresServer::start_with(&LOGICAL), ServerNode::start());
    let source = postgres.connect().await;
    source.run(include_str!("live.sql")).await;
    let mut follower = Follower::start(&postgres, &node, "--hypertable readings:time");
    let target = node.connect().await;
    await_filled(&target).await;
    let copies = (target.rows(&snapshots_of("accounts")).await, target.rows(&snapshots_of("readings")).await);
    assert_eq!(copies.1.len(), 4);

    let app = SqlClient::try_connect_as(node.sql_port(), "app", "meridian").await.unwrap();
    assert_eq!(app.one("SELECT count(*) FROM accounts").await, "20");
    assert_eq!(app.fail("DELETE FROM accounts").await.0, "42501");

    for change in [
        "UPDATE accounts SET balance = balance + id % 3 - 1; UPDATE accounts SET id = 100 WHERE id = 2",
        "INSERT INTO accounts (balance) VALUES (5), (6); DELETE FROM accounts WHERE id IN (3, 4, 22)",
        r#"INSERT INTO "Odd ""log" VALUES (E'it''s\t\\N\n', '{"a":  1}', 1), ('', NULL, NULL), ('null', '1', 5)"#,
        r#"DELETE FROM "Odd ""log" WHERE account = 5"#,
        "DELETE FROM twins WHERE n = 3; UPDATE twins SET n = 4 WHERE n = 2",
        "DELETE FROM twins WHERE ctid = (SELECT min(ctid) FROM twins WHERE n = 1)",
        "UPDATE readings SET value = 0.1 WHERE device = 1; DELETE FROM readings WHERE time > '2024-03-28'",
        "UPDATE readings SET time = time + '31 days 1 hour' WHERE time < '2024-01-20'",
        "CREATE TABLE brief AS SELECT 1 AS n; DROP TABLE brief",
        "BEGIN; DELETE FROM readings; ROLLBACK; INSERT INTO scratch VALUES (1)",
    ] {
        source.run(change).await;
    }
    await_equal(&source, &target, &TABLES).await;
    assert!(follower.kill().contains("REPLICA IDENTITY FULL"));

    // The stream has this row under a name that is gone by the time it is read.
    source.run("ALTER TABLE twins RENAME TO away; INSERT INTO away VALUES (7); ALTER TABLE away RENAME TO twins").await;
    source.run("UPDATE accounts SET balance = 0 WHERE id = 1").await;
    let _follower = Follower::start(&postgres, &node, "");
    await_equal(&source, &target, &TABLES).await;
    node.kill();
    source.run("INSERT INTO readings VALUES ('2024-05-01', 1, 1)").await;
    node.run();
    node.wait_ready();
    let target = node.connect().await;
    await_equal(&source, &target, &TABLES).await;
    // Changes with keys have needed no second copy.
    assert_eq!((target.rows(&snapshots_of("accounts")).await, target.rows(&snapshots_of("readings")).await), copies);

    let run = |flags: &str| import(&postgres, &url(node.sql_port(), "meridian"), flags);
    target.run("UPDATE accounts SET essay = reverse(essay) WHERE id = 12").await;
    check(&run("--check"), 1, &["differs: accounts", "ranges that differ: 1"]);
    await_equal(&source, &target, &TABLES).await;
    check(&run("--check"), 0, &["accounts | 1 | 19 | 0 | 0", "All values of the settled ranges are equal."]);

    check(&run("--finish"), 0, &["The import is finished."]);
    compare(&source, &target, &TABLES).await;
    compare(&source, &target, &["TABLE scratch", "TABLE total"]).await;
    let app = SqlClient::try_connect_as(node.sql_port(), "app", "meridian").await.unwrap();
    compare(&source, &app, &["INSERT INTO accounts (balance) VALUES (1) RETURNING id, balance"]).await;
    assert_eq!(target.fail("DELETE FROM accounts WHERE id = 1").await.0, "23503");
    assert_eq!(source.one("SELECT count(*) FROM pg_replication_slots").await, "0");
    node.assert_no_panic();
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn changes_of_definitions_are_followed() {
    let (postgres, node) = (PostgresServer::start_with(&LOGICAL), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run(include_str!("live.sql")).await;
    source.run("CREATE TYPE side AS ENUM ('left'); CREATE FUNCTION old(n int) RETURNS int RETURN n").await;
    source.run("CREATE DOMAIN small AS int CONSTRAINT tiny CHECK (VALUE < 5)").await;
    source.run("CREATE TABLE hosts (name text, key text); INSERT INTO hosts VALUES ('n9'), ('n10')").await;
    source.run("GRANT SELECT (name, key), UPDATE (name) ON hosts TO app; CREATE TABLE left_out (n int)").await;
    source.run("ALTER DATABASE postgres SET app.mode = 'trial'; ALTER ROLE app SET timezone = 'Asia/Tokyo'").await;
    check(&import(&postgres, &url(node.sql_port(), "meridian"), "--follow --exclude typo"), 1, &["does not exist"]);
    let _follower = Follower::start(&postgres, &node, "--exclude left_out");
    await_filled(&target).await;

    let privileges = "SELECT has_column_privilege('app', 'hosts', 'name', 'SELECT'),
                             has_column_privilege('app', 'hosts', 'name', 'UPDATE'),
                             has_column_privilege('app', 'hosts', 'key', 'SELECT')";
    assert_eq!(target.one(privileges).await, "t|f|t");

    let copies = target.rows(&snapshots_of("accounts")).await;
    source.run("ALTER TABLE accounts ADD tier text NOT NULL DEFAULT 'it''s'").await;
    source.run("UPDATE accounts SET tier = 'gold' WHERE id = 1").await;
    await_equal(&source, &target, &TABLES).await;
    assert_eq!(target.rows(&snapshots_of("accounts")).await, copies);

    // None of these is in the stream, so the periodic look must find them.
    for change in [
        "CREATE TABLE later AS SELECT 1 AS n; DROP TABLE scratch, left_out",
        "CREATE TABLE readings_june AS SELECT timestamptz '2024-06-02' AS time, 1 AS device, 2::float8 AS value;
         ALTER TABLE readings_june ALTER time SET NOT NULL, ALTER device SET NOT NULL;
         ALTER TABLE readings ATTACH PARTITION readings_june DEFAULT; DROP TABLE readings_early",
        "ALTER TABLE twins ALTER n TYPE text USING n || 'th'",
        "ALTER TABLE accounts RENAME essay TO story; ALTER TYPE mood ADD VALUE 'glad' BEFORE 'sad'",
        "CREATE OR REPLACE VIEW total AS SELECT sum(balance), count(*) FROM accounts",
        "ALTER ROLE app RESET timezone",
        "DROP TYPE side; DROP FUNCTION old; ALTER DOMAIN small DROP CONSTRAINT tiny",
        "CREATE COLLATION numbered (provider = icu, locale = 'en-u-kn'); REVOKE SELECT (key) ON hosts FROM app;
         ALTER TABLE hosts ALTER name TYPE text COLLATE numbered, ADD site text COLLATE numbered DEFAULT 'n9'",
    ] {
        source.run(change).await;
    }
    await_equal(&source, &target, &["TABLE later", "TABLE total", "SELECT story FROM accounts ORDER BY id"]).await;
    source.run("UPDATE accounts SET mood = 'glad'; TRUNCATE later").await;
    check(&import(&postgres, &url(node.sql_port(), "meridian"), "--finish"), 0, &["The import is finished."]);
    compare(&source, &target, &TABLES).await;
    compare(&source, &target, &["TABLE later", "SELECT to_regclass('scratch'), enum_range(NULL::mood)"]).await;
    compare(&source, &target, &["SELECT to_regtype('side'), to_regproc('old'), 9::small"]).await;
    compare(&source, &target, &["SELECT min(name), bool_and(site < 'n10') FROM hosts", privileges]).await;
    assert_eq!(target.rows("SELECT setconfig FROM pg_db_role_setting").await, ["{app.mode=trial}"]);
    assert_eq!(target.fail("UPDATE accounts SET tier = NULL").await.0, "23502");
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn a_changed_type_is_made_anew_with_its_tables_and_routines() {
    let (postgres, node) = (PostgresServer::start_with(&LOGICAL), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run(include_str!("types.sql")).await;
    let _follower = Follower::start(&postgres, &node, "");
    await_filled(&target).await;

    let copies = target.rows(&snapshots_of("growing")).await;
    source.run(include_str!("changed_types.sql")).await;
    let queries = [
        "SELECT pair, (pair).first, pairs, first_of(pair) FROM pairs",
        "TABLE firsts",
        "TABLE nested",
        "TABLE answers",
        "SELECT enum_range(NULL::mood), enum_range(NULL::level), enum_range(NULL::color)",
        "SELECT * FROM levels ORDER BY 1",
        "SELECT * FROM amounts ORDER BY 1",
        "SELECT side, pg_typeof(side) FROM sides",
    ];
    await_equal(&source, &target, &queries).await;
    // A new label changes no stored value.
    assert_eq!(target.rows(&snapshots_of("growing")).await, copies);

    check(&import(&postgres, &url(node.sql_port(), "meridian"), "--finish"), 0, &["The import is finished."]);
    compare(&source, &target, &queries).await;
    assert_eq!(target.fail("INSERT INTO amounts VALUES (-1)").await.0, "23514");
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn compression_adds_no_rows_and_a_dropped_chunk_keeps_its_buckets() {
    let (postgres, node) = (PostgresServer::start_with(&LOGICAL), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run(include_str!("timescaledb.sql")).await;
    source.run(include_str!("live_chunks.sql")).await;
    source.run("ALTER DATABASE postgres SET quote_all_identifiers = on").await;
    let _follower = Follower::start(&postgres, &node, "--exclude tops --exclude spread");
    await_filled(&target).await;
    let jobs = "SELECT DISTINCT proc_name FROM timescaledb_information.jobs WHERE job_id >= 1000 ORDER BY 1";
    assert_eq!(target.rows(jobs).await, ["policy_compression"]);
    let rows = ["SELECT * FROM conditions ORDER BY 1"];

    // The table has no key, so only the messages keep this move of rows from causing a copy.
    let copies = target.rows(&snapshots_of("conditions")).await;
    source
        .run(
            "SELECT pg_logical_emit_message(true, '::timescaledb-decompression-start', '');
             UPDATE _hyper_1_2_chunk SET device = device; INSERT INTO _timescaledb_internal.compress_hyper_9_7_chunk VALUES (2);
             SELECT pg_logical_emit_message(true, '::timescaledb-decompression-end', '');
             INSERT INTO _hyper_1_2_chunk VALUES ('2024-01-02 07:00Z', 'c', 32)",
        )
        .await;
    await_equal(&source, &target, &rows).await;
    assert_eq!(target.rows(&snapshots_of("conditions")).await, copies);

    // The stream shows no compressed rows, for which a row that goes between messages stands in here.
    source
        .run(
            "SELECT pg_logical_emit_message(true, '::timescaledb-compression-start', '');
             DELETE FROM conditions WHERE temperature = 16;
             SELECT pg_logical_emit_message(true, '::timescaledb-compression-end', '');
             DELETE FROM _timescaledb_internal.compress_hyper_9_7_chunk",
        )
        .await;
    await_equal(&source, &target, &rows).await;

    // The source refreshes a bucket just before it drops its rows, and the target has had no time to do the same.
    source
        .run(
            "UPDATE _timescaledb_internal._materialized_hypertable_3 SET total = 6 WHERE total = 5;
             UPDATE timescaledb_information.dimensions SET time_interval = '2 days' WHERE column_name = 'time';
             DROP TABLE _timescaledb_internal._hyper_1_6_chunk; DELETE FROM _timescaledb_catalog.chunk WHERE id = 6;
             DELETE FROM timescaledb_information.chunks WHERE chunk_name = '_hyper_1_6_chunk'",
        )
        .await;
    await_equal(&source, &target, &rows).await;
    let interval = "SELECT time_interval FROM timescaledb_information.dimensions WHERE column_name = 'time'";
    await_equal(&source, &target, &["SELECT total FROM daily WHERE day < '1971-01-01Z'", interval]).await;

    // The target's table is made anew for this rewrite, and so are the aggregates that read it.
    source.run("ALTER TABLE conditions ADD noise float8 DEFAULT random()").await;
    check(&import(&postgres, &url(node.sql_port(), "meridian"), "--finish"), 0, &["The import is finished."]);
    compare(&source, &target, &rows).await;
    target.run("CALL refresh_continuous_aggregate('daily', '2024-01-01Z', NULL)").await;
    assert_eq!(target.rows("SELECT total FROM daily ORDER BY day, device").await, ["6", "77", "3", "4", "8", "32"]);
    assert_eq!(target.rows(jobs).await, ["greet", "policy_compression", "policy_retention"]);
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn a_bucket_that_is_stale_again_has_the_value_of_its_last_refresh() {
    let (postgres, node) = (PostgresServer::start_with(&LOGICAL), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run(include_str!("timescaledb.sql")).await;
    source.run(include_str!("live_chunks.sql")).await;
    source.run(include_str!("stored_chunk.sql")).await;
    let _follower = Follower::start(&postgres, &node, "--exclude tops --exclude spread");
    await_filled(&target).await;

    // The first day is stale in both. The source has refreshed it in between, and the target only the second day.
    source.run("UPDATE _timescaledb_internal._hyper_3_9_chunk SET total = 11").await;
    // This is what TRUNCATE of an aggregate does.
    source.run("TRUNCATE _timescaledb_internal._materialized_hypertable_5").await;
    let watermarks = "_timescaledb_catalog.continuous_aggs_watermark";
    source.run(&format!("UPDATE {watermarks} SET watermark = -210866803200000000 WHERE mat_hypertable_id = 5")).await;
    target.run("CALL refresh_continuous_aggregate('daily', '2024-01-02Z', '2024-01-03Z')").await;
    source.run("INSERT INTO _hyper_1_2_chunk VALUES ('2024-01-02 07:00Z', 'b', 32)").await;
    check(&import(&postgres, &url(node.sql_port(), "meridian"), "--finish"), 0, &["The import is finished."]);
    compare(&source, &target, &["SELECT * FROM daily ORDER BY 1, 2", "TABLE counts"]).await;

    target.run("CALL refresh_continuous_aggregate('daily', NULL, NULL)").await;
    assert_eq!(target.rows("SELECT total FROM daily ORDER BY day, device").await, ["5", "77", "19", "4", "40"]);
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn a_chunk_is_followed_under_a_name_that_the_stream_does_not_announce() {
    let (postgres, node) = (PostgresServer::start_with(&LOGICAL), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run(include_str!("timescaledb.sql")).await;
    source.run(include_str!("live_chunks.sql")).await;
    source.run(CHUNKS_BY_OID).await;
    let _follower = Follower::start(&postgres, &node, "--exclude tops --exclude spread");
    await_filled(&target).await;

    source
        .run(
            "ALTER TABLE _hyper_1_2_chunk RENAME TO second_day;
             UPDATE timescaledb_information.chunks SET chunk_name = 'second_day' WHERE chunk_name = '_hyper_1_2_chunk';
             INSERT INTO second_day VALUES ('2024-01-02 07:00Z', 'c', 32);
             INSERT INTO _timescaledb_internal._hyper_1_1_chunk VALUES ('2024-01-01 07:00Z', 'c', 64)",
        )
        .await;
    target.wait_for("SELECT count(*) FROM conditions WHERE temperature = 64", &["1"]).await;
    check(&import(&postgres, &url(node.sql_port(), "meridian"), "--finish"), 0, &["The import is finished."]);
    compare(&source, &target, &["SELECT * FROM conditions ORDER BY 1"]).await;
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn a_name_that_is_taken_back_hides_no_change_and_compression_can_end() {
    let (postgres, node) = (PostgresServer::start_with(&LOGICAL), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run(include_str!("timescaledb.sql")).await;
    source.run(include_str!("live_chunks.sql")).await;
    source.run(CHUNKS_BY_OID).await;
    source.run("CREATE TABLE plain (n int); CREATE SCHEMA own; CREATE TABLE own.moved (n int)").await;
    let _follower = Follower::start(&postgres, &node, "--exclude tops --exclude spread");
    await_filled(&target).await;
    let compressed = "SELECT (SELECT bool_or(compression_enabled) FROM timescaledb_information.hypertables),
                             (SELECT bool_or(compression_enabled) FROM timescaledb_information.continuous_aggregates),
                             (SELECT bool_or(is_compressed) FROM timescaledb_information.chunks)";
    assert_eq!(target.one(compressed).await, "t|t|t");

    source
        .run(
            "ALTER TABLE _timescaledb_internal._hyper_1_1_chunk RENAME TO away;
             INSERT INTO _timescaledb_internal.away VALUES ('2024-01-01 07:00Z', 'c', 32);
             ALTER TABLE _timescaledb_internal.away RENAME TO _hyper_1_1_chunk;
             ALTER SCHEMA public RENAME TO aside;
             INSERT INTO aside._hyper_1_2_chunk VALUES ('2024-01-02 07:00Z', 'c', 64);
             ALTER SCHEMA aside RENAME TO public;
             ALTER SCHEMA own RENAME TO lent; INSERT INTO lent.moved VALUES (1); ALTER SCHEMA lent RENAME TO own;
             ALTER TABLE plain RENAME TO reused; INSERT INTO reused VALUES (1); ALTER TABLE reused RENAME TO plain;
             CREATE TABLE reused (n int);
             UPDATE timescaledb_information.hypertables SET compression_enabled = false;
             UPDATE timescaledb_information.continuous_aggregates SET compression_enabled = false;
             UPDATE timescaledb_information.chunks SET is_compressed = false;
             DELETE FROM timescaledb_information.jobs WHERE proc_name = 'policy_compression'",
        )
        .await;
    check(&import(&postgres, &url(node.sql_port(), "meridian"), "--finish"), 0, &["The import is finished."]);
    compare(&source, &target, &["SELECT * FROM conditions ORDER BY 1"]).await;
    compare(&source, &target, &["TABLE plain", "TABLE reused", "TABLE own.moved"]).await;
    assert_eq!(target.one(compressed).await, "f|f|f");
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn a_copy_gives_way_and_a_lost_slot_is_replaced() {
    let (postgres, node) = (PostgresServer::start_with(&LOGICAL), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    let run = |flags: &str| import(&postgres, &url(node.sql_port(), "meridian"), flags);
    source.run("CREATE TABLE t (n int); INSERT INTO t VALUES (1), (2); CREATE TABLE still AS SELECT 7 AS n").await;
    let mut follower = Follower::start(&postgres, &node, "");
    await_filled(&target).await;

    // The next copy holds its lock in the source while it waits for a row of the target.
    let holder = node.connect().await;
    holder.run("BEGIN; SELECT FROM t FOR UPDATE").await;
    source.run("DELETE FROM t WHERE n = 1").await;
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'DELETE FROM t %' AND state = 'active'";
    target.wait_for(waiting, &["1"]).await;
    source.run("BEGIN; LOCK t; INSERT INTO t VALUES (3); COMMIT").await;
    holder.run("ROLLBACK").await;
    await_equal(&source, &target, &["SELECT n FROM t ORDER BY 1"]).await;
    assert!(follower.kill().contains("A copy gives way"));

    source.run("BEGIN; INSERT INTO t VALUES (9)").await;
    check(&run("--finish"), 2, &["end its open and prepared transactions"]);
    source.run("ROLLBACK").await;

    check(&run(""), 1, &["the target follows a source"]);
    check(&run("--abandon"), 0, &["is dropped"]);
    check(&run("--abandon"), 0, &["The source has no slot"]);
    source.run("INSERT INTO t VALUES (4)").await;
    // A range whose fingerprint holds keeps its rows, and so this one.
    target.run("INSERT INTO still VALUES (8)").await;
    check(&run("--finish"), 0, &["The slot is lost"]);
    compare(&source, &target, &["SELECT n FROM t ORDER BY 1"]).await;
    assert_eq!(target.one("SELECT sum(n) FROM still").await, "15");
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn a_copy_counts_only_once_a_crash_of_the_source_cannot_take_back_its_rows() {
    let postgres = PostgresServer::start_with(&[LOGICAL[0], LOGICAL[1], "wal_writer_delay=10s"]);
    let node = ServerNode::start();
    let (source, target) = (postgres.connect().await, node.connect().await);
    let mut follower = Follower::start(&postgres, &node, "");
    await_filled(&target).await;
    follower.kill();

    source.run("SET synchronous_commit = off; CREATE TABLE t AS SELECT 1 AS n").await;
    let written = source.one("SELECT pg_current_wal_insert_lsn()").await;
    let _follower = Follower::start(&postgres, &node, "");
    await_equal(&source, &target, &["TABLE t"]).await;
    for _ in 0..2 {
        let updated = target.one("SELECT value FROM _meridian_import WHERE entry = 'updated'").await;
        let is_later = format!("SELECT value <> '{updated}' FROM _meridian_import WHERE entry = 'updated'");
        target.wait_for(&is_later, &["t"]).await;
    }

    let waiting = "SELECT value FROM _meridian_import WHERE entry = 'waiting'";
    if target.one(waiting).await == "0" {
        assert_eq!(source.one(&format!("SELECT pg_current_wal_flush_lsn() >= '{written}'")).await, "t");
    }
    source.run("CHECKPOINT").await;
    target.wait_for(waiting, &["0"]).await;
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn a_source_that_cannot_be_followed_gets_no_slot() {
    let node = ServerNode::start();
    let to = url(node.sql_port(), "meridian");
    let cases: [(&[&str], &str); 3] = [
        (&[], "wal_level = logical"),
        (&["wal_level=logical"], "max_slot_wal_keep_size"),
        (&["wal_level=logical", "synchronous_standby_names=*"], "name the standbys"),
    ];
    for (settings, remedy) in cases {
        let postgres = PostgresServer::start_with(settings);
        let source = postgres.connect().await;
        check(&import(&postgres, &to, "--follow"), 1, &["the source is rejected", remedy]);
        check(&import(&postgres, &to, "--finish"), 2, &["begin with --follow"]);
        assert_eq!(source.one("SELECT count(*) FROM pg_replication_slots").await, "0");
    }
    assert_eq!(node.connect().await.one("SELECT to_regclass('_meridian_import')").await, "-");
}
