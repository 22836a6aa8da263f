//! The audit log quotes each statement itself, and neither it nor `pg_stat_activity` has a password.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use crate::common::ServerNode;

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
