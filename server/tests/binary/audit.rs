//! The audit log tells of every change of the catalog and every use of a store. It quotes each statement itself, and
//! neither it nor `pg_stat_activity` has a password.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use crate::common::{ServerNode, until};

/// Statements in order, each with the events that it must leave. `{lake}` is a URL for COPY.
const EVENTS: &[(&str, &[&str])] = &[
    ("CREATE TABLE m (at int NOT NULL, v int)", &["CREATE TABLE"]),
    ("SELECT create_hypertable('m', 'at', chunk_time_interval => 1)", &["create_hypertable"]),
    ("INSERT INTO m SELECT generate_series(1, 9); SELECT * FROM show_chunks('m'); ANALYZE m", &[]),
    ("CREATE FUNCTION clock() RETURNS int STABLE LANGUAGE sql AS 'SELECT 100'", &["CREATE FUNCTION"]),
    ("SELECT set_integer_now_func('m', 'clock')", &["set_integer_now_func"]),
    ("SELECT drop_chunks('m', older_than => 0)", &[]),
    ("SELECT drop_chunks('m', older_than => 2)", &["drop_chunks"]),
    ("BEGIN; SELECT drop_chunks('m', older_than => 3); COMMIT", &["drop_chunks"]),
    ("DO $$ BEGIN PERFORM drop_chunks('m', older_than => 4), 'hush'; END $$", &["drop_chunks"]),
    ("CREATE FUNCTION prune() RETURNS text LANGUAGE sql AS $$ SELECT drop_chunks('m', 5) $$", &["CREATE FUNCTION"]),
    ("SELECT prune()", &["drop_chunks"]),
    (
        "CREATE TABLE t (job int DEFAULT add_retention_policy('m', 94, initial_start => '2999-01-01'))",
        &["CREATE TABLE"],
    ),
    ("INSERT INTO t DEFAULT VALUES", &["add_retention_policy"]),
    ("SELECT alter_job(job, max_retries => 1) FROM t", &["alter_job"]),
    ("CALL run_job((TABLE t))", &["policy_retention"]),
    ("CALL backup_cluster('first')", &["backup_cluster"]),
    ("CALL restore_table('m', 'restored')", &["restore_table"]),
    ("DO $$ BEGIN COPY m TO '{lake}/m.csv'; END $$", &["COPY TO"]),
    ("COPY restored FROM '{lake}/m.csv'", &["COPY FROM"]),
    ("CALL backup_cluster('second')", &["backup_cluster"]),
    ("CALL drop_backup('first')", &["drop_backup"]),
    ("COMMENT ON TABLE m IS 'readings'", &["COMMENT"]),
    ("ALTER TABLE m SET (timescaledb.compress)", &["ALTER TABLE"]),
    ("BEGIN; GRANT SELECT ON m TO PUBLIC; TRUNCATE restored; COMMIT", &["GRANT", "TRUNCATE TABLE"]),
    ("CREATE SEQUENCE q; ALTER SEQUENCE q RESTART 5; SELECT nextval('q')", &["CREATE SEQUENCE", "ALTER SEQUENCE"]),
    ("CREATE DATABASE d", &["CREATE DATABASE"]),
    ("ALTER DATABASE d SET TimeZone = 'UTC'", &["ALTER DATABASE"]),
    ("DROP DATABASE d", &["DROP DATABASE"]),
    ("CREATE TEMP TABLE scratch (a int) ON COMMIT DELETE ROWS", &["CREATE TABLE"]),
    ("INSERT INTO scratch VALUES (1)", &[]),
    (
        "CREATE MATERIALIZED VIEW sums WITH (timescaledb.continuous) AS
         SELECT time_bucket(2, at), sum(v) FROM m GROUP BY 1 WITH NO DATA",
        &["CREATE MATERIALIZED VIEW"],
    ),
    ("CALL refresh_continuous_aggregate('sums', NULL, NULL)", &[]),
    ("DO $$ BEGIN DROP TABLE restored; END $$", &["DROP TABLE"]),
];

/// The events of the audit log, without its logins.
fn events(node: &ServerNode) -> Vec<String> {
    let log = node.log();
    let lines = log.lines().filter_map(|line| line.split_once("audit: ")?.1.split_once(" user="));
    lines.map(|(event, _)| event.to_owned()).filter(|event| !event.starts_with("login")).collect()
}

#[tokio::test]
async fn changes_of_the_catalog_and_uses_of_stores_leave_one_line_each() {
    let (store, files) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let lake = format!("file://{}", files.path().display());
    let backups = format!("--set=backup.url=file://{}", store.path().display());
    let node = ServerNode::start_with(&[&backups, &format!("--set=files.urls={lake}")]);
    let sql = node.connect().await;

    for (statement, expected) in EVENTS {
        let earlier_count = events(&node).len();
        sql.run(&statement.replace("{lake}", &lake)).await;
        assert_eq!(&events(&node)[earlier_count..], *expected, "{statement}");
    }
    let log = node.log();
    assert!(log.contains("object=\"public.m\" statement=\"SELECT drop_chunks('m', older_than => 2)\""), "{log}");
    assert!(log.contains("object=\"first\" statement=\"CALL drop_backup('first')\""), "{log}");
    assert!(!log.contains("hush"), "{log}");

    sql.run(
        "SELECT alter_job(job, config => jsonb_set(config, '{drop_after}', '1'), next_start => now())
             FROM t JOIN timescaledb_information.jobs ON job_id = job",
    )
    .await;
    let has_run = || events(&node).iter().filter(|event| *event == "policy_retention").count() == 2;
    until("the policy has dropped chunks in the background", has_run).await;
}

#[tokio::test]
async fn the_audited_statement_is_quoted_wherever_it_stands() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    for number in 1..=5 {
        sql.run(&format!("CREATE TABLE t{number} (a int)")).await;
    }
    let comment = format!("/* {} */", "padding ".repeat(2000));
    sql.run(&format!("{} DROP TABLE t1; SELECT 2", "SELECT 1;".repeat(200))).await;
    sql.run(&format!("DROP {comment} TABLE t2")).await;
    sql.client.execute(&format!("{comment} DROP TABLE t3"), &[]).await.unwrap();
    sql.run("/* password' */ DROP TABLE t4").await;
    sql.run("DO $$ BEGIN EXECUTE 'DROP TABLE t' || 5; END $$").await;
    let log = node.log();
    for number in 1..=5 {
        assert!(log.contains(&format!("statement=\"DROP TABLE t{number}\"")), "t{number}: {log}");
    }
}

#[tokio::test]
async fn password_in_routine_is_not_shown() {
    let node = ServerNode::start();
    let (sql, watcher) = (node.connect().await, node.connect().await);
    let change = "EXECUTE format('ALTER ROLE r PASSWORD %L', p);";
    sql.run(&format!("CREATE ROLE r; CREATE PROCEDURE renew(p text) LANGUAGE plpgsql AS $$ BEGIN {change} END $$"))
        .await;
    sql.run("SET log_statement = 'all'; SET log_min_duration_statement = 0").await;
    for statement in [
        format!("DO $$ DECLARE p text := 'hush'; BEGIN {change} END $$"),
        format!("DO $$ DECLARE p text := 'hush'; BEGIN {} RETURN; {change} END $$", "NULL; ".repeat(2000)),
        "SET app.p = 'hush'; ALTER ROLE r PASSWORD 'hush'".to_owned(),
        "CALL renew('hush')".to_owned(),
    ] {
        sql.run(&statement).await;
        let shown = watcher.rows("SELECT query FROM pg_stat_activity").await.concat() + &node.log();
        assert!(!shown.contains("hush"), "{shown}");
    }
    assert_eq!(node.log().matches("audit: ALTER ROLE").count(), 3);
}

#[test]
fn a_secret_in_a_readable_configuration_is_warned_of() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "[s3]\naccess_key_id = 'id'\nsecret_access_key = 'hush'\n").unwrap();
    for (mode, is_warned_of) in [(0o644, true), (0o640, false)] {
        std::fs::set_permissions(&file, Permissions::from_mode(mode)).unwrap();
        let log = ServerNode::start_with(&[&format!("--config={}", file.path().display())]).log();
        assert_eq!(log.contains("other users can read it"), is_warned_of, "{log}");
    }
}
