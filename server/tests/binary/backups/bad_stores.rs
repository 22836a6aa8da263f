//! A store that is full, answers wrongly for a while, or has lost objects (R82 to R84).

use super::archive::{POLICY, start_archive, switch, wait_for_replay};
use super::promotions::notices_of;
use super::{metric, moment};
use crate::common::{MemoryStore, ProgramOutput, ServerNode, SqlClient, meridian, until};

const URL: &str = "--set=backup.url=s3://bucket";
const COUNT: &str = "SELECT count(*) FROM t";
const ADD_ROWS: &str = "INSERT INTO t SELECT random() FROM generate_series(1, 5000)";

async fn start(store: &MemoryStore) -> (ServerNode, SqlClient) {
    let node = ServerNode::start_with(&[&store.config_flag(), URL]);
    let sql = node.connect().await;
    (node, sql)
}

async fn start_source(store: &MemoryStore, policy: &str) -> (ServerNode, SqlClient) {
    let (node, sql) = start(store).await;
    sql.run("CREATE TABLE t (v float8)").await;
    sql.run(ADD_ROWS).await;
    start_archive(&sql, policy).await;
    (node, sql)
}

async fn start_standby(store: &MemoryStore) -> (ServerNode, SqlClient) {
    let (node, sql) = start(store).await;
    sql.run("CALL restore_cluster(standby => true)").await;
    (node, sql)
}

fn verify(store: &MemoryStore) -> ProgramOutput {
    meridian(&["backup", "verify", &store.config_flag(), URL])
}

fn lose(store: &MemoryStore, part: &str) {
    store.bucket().objects.retain(|key, _| !key.contains(part));
}

#[tokio::test]
async fn an_earlier_backup_is_rolled_forward_by_name_or_by_itself() {
    let store = MemoryStore::start();
    let (node, sql) = start_source(&store, POLICY).await;
    sql.run(ADD_ROWS).await;
    sql.run("CALL backup_cluster('second', full => true)").await;
    sql.run(ADD_ROWS).await;
    let last = switch(&sql).await;

    let notices = notices_of(&node, "CALL restore_table('t', 'alone', backup => 'backup-1')").await;
    assert!(notices.contains("later steps of the archive were left unused"), "{notices}");
    sql.run(&format!("CALL restore_table('t', 'rolled', backup => 'backup-1', as_of => '{last}')")).await;
    lose(&store, "/objects/2/");
    let notices = notices_of(&node, "CALL restore_table('t', 'fallen_back')").await;
    assert!(notices.contains("from backup \"backup-1\" and the archive"), "{notices}");
    for (table, count) in [("alone", "5000"), ("rolled", "15000"), ("fallen_back", "15000")] {
        assert_eq!(sql.one(&format!("SELECT count(*) FROM {table}")).await, count, "{table}");
    }

    let verified = verify(&store);
    assert!(verified.code == Some(1) && verified.stdout.contains(&format!("gives {}", &last[..19])), "{verified:?}");
}

#[tokio::test]
async fn the_moment_before_a_removal_is_restored_exactly() {
    let store = MemoryStore::start();
    let (_node, sql) = start_source(&store, POLICY).await;
    let removals = [
        "TRUNCATE h",
        "DROP TABLE h",
        "SELECT drop_chunks('h', 100)",
        "ALTER TABLE h DROP v",
        "ALTER TABLE h ALTER v TYPE bigint USING 0",
    ];
    for (number, removal) in removals.into_iter().enumerate() {
        sql.run("DROP TABLE IF EXISTS h; CREATE TABLE h (time int NOT NULL, v int DEFAULT 1)").await;
        sql.run("SELECT create_hypertable('h', 'time', chunk_time_interval => 10)").await;
        sql.run(&format!("INSERT INTO h SELECT generate_series(1, 20 + {number})")).await;
        let before = moment(&sql).await;
        sql.run(removal).await;

        sql.run(&format!("CALL restore_table('h', 'copy', as_of => '{before}')")).await;
        assert_eq!(sql.one("SELECT sum(v) FROM copy").await, (20 + number).to_string(), "{removal}");
        sql.run("DROP TABLE copy").await;
    }
}

#[tokio::test]
async fn the_audit_finds_a_missing_base_and_a_new_backup_mends_the_archive() {
    let store = MemoryStore::start();
    let (node, sql) = start_source(&store, "SELECT add_backup_policy('1 day', archive_every => '100 ms')").await;
    sql.run(ADD_ROWS).await;
    switch(&sql).await;
    assert_eq!(metric(&node, "meridian_archive_has_hole"), 0);

    lose(&store, "/objects/1/");
    store.bucket().barred = Some("/backups/");
    until("the audit finds the hole", || metric(&node, "meridian_archive_has_hole") == 1).await;
    assert_eq!(sql.one("SELECT last_archived FROM meridian_information.archive").await, "-");
    sql.wait_for("SELECT failed_count > 0 FROM pg_stat_archiver", &["t"]).await;
    let error = sql.one("SELECT archive_error FROM meridian_information.archive").await;
    assert!(error.contains("cannot be restored"), "{error}");
    let verified = verify(&store);
    assert!(verified.code == Some(1) && verified.stdout.contains("can NOT be restored"), "{verified:?}");

    store.bucket().barred = None;
    sql.wait_for("SELECT last_archived IS NULL FROM meridian_information.archive", &["f"]).await;
    sql.run("CALL restore_table('t', 'copy')").await;
    assert_eq!(sql.one("SELECT count(*) FROM copy").await, "10000");
}

#[tokio::test]
async fn wrong_answers_end_neither_the_archive_nor_its_standby() {
    let store = MemoryStore::start();
    let (mut source, _) = start_source(&store, POLICY).await;
    let (_standby, follower) = start_standby(&store).await;
    for (code, count) in [("NoSuchKey", "10000"), ("NoSuchBucket", "15000")] {
        source.kill();
        store.bucket().denial = Some((0..u64::MAX, code));
        source.restart();
        let sql = source.connect().await;
        sql.run(ADD_ROWS).await;
        sql.fail("SELECT pg_switch_wal()").await;

        store.bucket().denial = None;
        wait_for_replay(&follower, &switch(&sql).await).await;
        assert_eq!(follower.one(COUNT).await, count);
        assert_eq!(sql.one("SELECT count(*) FROM meridian_information.backups").await, "1");
    }
}

#[tokio::test]
async fn a_full_store_is_freed_and_failed_backups_do_not_pile_up() {
    let store = MemoryStore::start();
    let (_node, sql) = start(&store).await;
    sql.run("CREATE TABLE t (v float8)").await;
    sql.run(ADD_ROWS).await;
    for name in ["old", "new"] {
        sql.run(&format!("CALL backup_cluster('{name}', full => true)")).await;
    }
    let two_backups = store.bucket().bytes();
    store.bucket().quota = Some(two_backups);
    sql.fail("CALL backup_cluster()").await;
    sql.run("CALL drop_backup('old')").await;
    assert!(store.bucket().bytes() < two_backups * 2 / 3);

    store.bucket().quota = None;
    store.bucket().barred = Some("/backups/");
    for _ in 0..4 {
        sql.run("UPDATE t SET v = random()").await;
        sql.fail("CALL backup_cluster(full => true)").await;
    }
    assert!(store.bucket().bytes() < two_backups * 2 / 3, "{:#?}", store.bucket().objects.keys());
    store.bucket().barred = None;
    assert_eq!(verify(&store).code, Some(0));
}

#[tokio::test]
async fn backups_expire_in_a_full_store() {
    let store = MemoryStore::start();
    let (_node, sql) = start_source(&store, "SELECT add_backup_policy('1 day')").await;
    sql.run("CALL backup_cluster(full => true)").await;
    let two_backups = store.bucket().bytes();
    store.bucket().quota = Some(two_backups);

    let run = r#"CALL policy_backup(1000, '{"keep_all": "0", "keep_daily": "0"}')"#;
    sql.fail(run).await;
    assert!(store.bucket().bytes() < two_backups * 2 / 3);
    sql.run(run).await;
    assert_eq!(verify(&store).code, Some(0));
}

#[tokio::test]
async fn drop_backup_warns_of_a_standby_and_keeps_its_steps() {
    let store = MemoryStore::start();
    let (source, sql) = start_source(&store, POLICY).await;
    let (_standby, follower) = start_standby(&store).await;
    follower.run("SELECT pg_wal_replay_pause()").await;
    until("the standby leaves a note", || store.bucket().objects.keys().any(|key| key.contains("/standbys/"))).await;
    sql.run(ADD_ROWS).await;
    switch(&sql).await;
    sql.run("CALL backup_cluster()").await;

    let notices = notices_of(&source, "CALL drop_backup('backup-1')").await;
    assert!(notices.starts_with("WARNING: the standby") && notices.contains("still needs the steps"), "{notices}");
    follower.run("SELECT pg_wal_replay_resume()").await;
    follower.wait_for(COUNT, &["10000"]).await;
}

#[tokio::test]
async fn a_forced_promotion_replays_no_further_step() {
    let store = MemoryStore::start();
    let (_source, sql) = start_source(&store, POLICY).await;
    let (standby, follower) = start_standby(&store).await;
    follower.run("SELECT pg_wal_replay_pause()").await;
    sql.run("DELETE FROM t").await;
    switch(&sql).await;

    let notices = notices_of(&standby, "SELECT pg_promote(force => true)").await;
    assert!(notices.contains("no later step was replayed"), "{notices}");
    follower.run(ADD_ROWS).await;
    assert_eq!(follower.one(COUNT).await, "10000");
}

#[tokio::test]
async fn a_standby_with_less_memory_than_its_source_follows_a_large_delete() {
    let store = MemoryStore::start();
    let (_source, sql) = start_source(&store, POLICY).await;
    let small = ServerNode::start_with(&[&store.config_flag(), URL, "--set=data.deletion_memory=1MiB"]);
    let follower = small.connect().await;
    sql.run("CREATE TABLE large AS SELECT generate_series(1, 70000) AS id").await;
    switch(&sql).await;
    follower.run("CALL restore_cluster(standby => true)").await;

    sql.run("DELETE FROM large WHERE id % 1000 > 0; INSERT INTO large VALUES (1)").await;
    wait_for_replay(&follower, &switch(&sql).await).await;
    assert_eq!(follower.one("SELECT count(*), min(id) FROM large").await, "71|1");
}

#[tokio::test]
async fn truncate_gets_past_a_lost_object_of_the_tier() {
    let store = MemoryStore::start();
    let mut node = ServerNode::start_with(&[&store.config_flag(), URL, "--set=tier.url=s3://bucket/cold"]);
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (time int PRIMARY KEY, v int)").await;
    sql.run("SELECT create_hypertable('t', 'time', chunk_time_interval => 1000)").await;
    sql.run("INSERT INTO t SELECT n, n FROM generate_series(1, 500) n").await;
    sql.run("SELECT tier_chunk(chunk) FROM show_chunks('t') chunk").await;
    node.kill();
    store.bucket().objects.retain(|key, _| !key.contains("/tier/") || key.contains("/origins/"));
    node.restart();

    let sql = node.connect().await;
    sql.fail("SELECT sum(v) FROM t").await;
    sql.run("TRUNCATE t").await;
    sql.run("INSERT INTO t VALUES (7, 1)").await;
    assert_eq!(sql.rows("SELECT * FROM t ORDER BY time").await, ["7|1"]);
    sql.run("UPDATE t SET v = 2").await;
    assert_eq!(sql.one("SELECT sum(v) FROM t").await, "2");
}
