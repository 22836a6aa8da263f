//! The continuous archive: any step is restored, and a standby shows each one.

use std::cell::Cell;
use std::path::{Path, PathBuf};

use nix::sys::signal::Signal;

use super::{BackupDirectory, call, fill, flip_bit, metric};
use crate::common::{ServerCluster, ServerNode, SqlClient, meridian, repository};

/// Steps are written by `pg_switch_wal()` alone.
pub(crate) const POLICY: &str = "SELECT add_backup_policy('1 day', archive_every => '1 day')";
const BACKUPS: &str = "SELECT count(*) FROM meridian_information.backups";

/// The statements of each step.
const STEPS: &[&[&str]] = &[
    &[
        "INSERT INTO readings SELECT '2026-01-09', 1, 5 FROM generate_series(1, 2)",
        "UPDATE readings SET note = 'seen' WHERE value::int % 13 = 0",
        "INSERT INTO fleet.devices (name) VALUES ('d9')",
        "CALL refresh_continuous_aggregate('daily', NULL, NULL)",
    ],
    &[
        "DELETE FROM readings WHERE note = 'seen' AND device = 2",
        "ALTER TABLE readings DROP note",
        "DELETE FROM readings WHERE value::int % 17 = 0",
        "ALTER TABLE readings ADD note int DEFAULT 4",
        "CREATE TABLE notes (time int, a text); INSERT INTO notes VALUES (1, NULL), (NULL, 'b'), (30, 'c')",
    ],
    &[
        "SELECT drop_chunks('readings', timestamptz '2026-01-02')",
        "INSERT INTO readings VALUES ('2026-01-01 12:00', 3, 1)",
        "SELECT set_number_partitions('readings', 2), set_chunk_time_interval('readings', interval '5 days')",
        "INSERT INTO readings SELECT '2026-02-01', n, n FROM generate_series(1, 8) n",
        "UPDATE readings SET note = 5 WHERE value::int % 19 = 0",
        "UPDATE notes SET a = 'a' WHERE a IS NULL; ALTER TABLE notes ALTER a SET NOT NULL",
    ],
    &[
        "DELETE FROM notes WHERE time IS NULL",
        "SELECT create_hypertable('notes', 'time', chunk_time_interval => 10, migrate_data => true)",
        "ALTER TABLE readings ALTER note TYPE text",
        "REVOKE SELECT ON readings FROM reader; COMMENT ON TABLE fleet.devices IS NULL",
    ],
    &["TRUNCATE notes; INSERT INTO notes VALUES (2, 'again')", "UPDATE readings SET value = 0 WHERE device = 4"],
];

async fn state(sql: &SqlClient) -> Vec<Vec<String>> {
    let mut state = Vec::new();
    for query in [
        "SELECT * FROM readings ORDER BY time, device",
        "SELECT * FROM fleet.devices ORDER BY id",
        "SELECT * FROM daily ORDER BY 1, 2",
        "SELECT * FROM notes ORDER BY 1",
        "SELECT table_name, column_name, is_nullable FROM information_schema.columns
         WHERE table_schema = 'public' ORDER BY 1, 2",
        "SELECT obj_description('fleet.devices'::regclass), has_table_privilege('reader', 'readings', 'SELECT')",
    ] {
        state.push(sql.try_rows(query).await.unwrap_or_else(|error| vec![crate::common::sqlstate_of(&error)]));
    }
    state
}

pub(crate) async fn start_archive(sql: &SqlClient, policy: &str) {
    sql.run(policy).await;
    sql.wait_for("SELECT total_successes FROM timescaledb_information.job_stats WHERE hypertable_name IS NULL", &["1"])
        .await;
}

/// Writes a step, and returns its time.
pub(crate) async fn switch(sql: &SqlClient) -> String {
    sql.run("SELECT pg_switch_wal()").await;
    sql.one("SELECT last_archived_time FROM pg_stat_archiver").await
}

pub(crate) async fn wait_for_replay(standby: &SqlClient, time: &str) {
    standby.wait_for(&format!("SELECT pg_last_xact_replay_timestamp() >= '{time}'"), &["t"]).await;
}

async fn assert_aggregate_is_refreshed(sql: &SqlClient) {
    sql.run("CALL refresh_continuous_aggregate('daily', NULL, NULL)").await;
    let computed = "SELECT time_bucket('1 day', time), device, sum(value) FROM readings GROUP BY 1, 2 ORDER BY 1, 2";
    assert_eq!(sql.rows("SELECT * FROM daily ORDER BY 1, 2").await, sql.rows(computed).await);
}

/// The files of the step with this number below `steps` or `archive`, the largest last.
fn files_of(directory: &BackupDirectory, kind: &str, number: &str) -> Vec<PathBuf> {
    let is_meant = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_str().unwrap();
        path.iter().any(|part| part == kind) && name.split(['-', '_']).next() == Some(number)
    };
    let mut files: Vec<_> = directory.files().into_iter().filter(is_meant).collect();
    files.sort_by_key(|path| path.metadata().unwrap().len());
    files
}

#[tokio::test]
async fn each_step_is_restored_and_shown_by_a_standby_across_ddl() {
    let directory = BackupDirectory::new();
    let (source, mut standby) =
        (ServerNode::start_with(&directory.flags()), ServerNode::start_with(&directory.flags()));
    let (sql, mut follower) = (source.connect().await, standby.connect().await);
    fill(&sql).await;
    sql.run("SELECT remove_retention_policy('readings')").await;
    start_archive(&sql, POLICY).await;
    assert_eq!(call(&standby, &["restore", "--standby"]).code, Some(0));
    let mut states = Vec::new();
    for (number, statements) in STEPS.iter().enumerate() {
        for statement in *statements {
            sql.run(statement).await;
        }
        let (time, expected) = (switch(&sql).await, state(&sql).await);
        if number == 2 {
            standby.restart();
            follower = standby.connect().await;
        }
        wait_for_replay(&follower, &time).await;
        follower.wait_for("SELECT count(*) FROM meridian_information.archive WHERE replay_error IS NULL", &["1"]).await;
        states.push((time, expected));
        follower.wait_for(NOT_NULL_COLUMNS, &[&sql.one(NOT_NULL_COLUMNS).await]).await;
        assert_eq!(state(&follower).await, states[number].1, "step {number}");
    }
    for (number, (time, expected)) in states.iter().enumerate().skip(1) {
        sql.run(&format!("CALL restore_database('meridian', 'd{number}', as_of => '{time}')")).await;
        let restored = SqlClient::connect_to(source.sql_port(), &format!("d{number}")).await;
        assert_eq!(state(&restored).await, *expected, "step {number}");
        assert_aggregate_is_refreshed(&restored).await;
    }
    // The rows of restored tables have commits from before the last step.
    sql.run("CALL restore_table('readings', 'old', backup => 'backup-1')").await;
    switch(&sql).await;
    assert_eq!(follower.one("SELECT pg_promote()").await, "t");
    assert_eq!(follower.one("SELECT count(*) FROM old").await, sql.one("SELECT count(*) FROM old").await);
    assert_eq!(follower.one("INSERT INTO fleet.devices (name) VALUES ('new') RETURNING id > 9, name").await, "t|NEW");
    assert_eq!(follower.fail("INSERT INTO fleet.devices (name) VALUES ('d9')").await.0, "23505");
    assert_aggregate_is_refreshed(&follower).await;
    assert!(directory.is_sound());
    [source, standby].iter().for_each(ServerNode::assert_no_panic);
}

const NOT_NULL_COLUMNS: &str =
    "SELECT count(*) FROM information_schema.columns WHERE table_schema = 'public' AND is_nullable = 'NO'";

#[tokio::test]
async fn a_standby_rejects_writes_pauses_and_is_promoted() {
    let directory = BackupDirectory::new();
    let (source, standby) = (ServerNode::start_with(&directory.flags()), ServerNode::start_with(&directory.flags()));
    let (sql, follower) = (source.connect().await, standby.connect().await);
    sql.run("CREATE TABLE t (id serial)").await;
    sql.run("CREATE FUNCTION f() RETURNS int8 STABLE LANGUAGE plpgsql AS $$BEGIN RETURN setval('t_id_seq', 9); END$$")
        .await;
    sql.run("CALL backup_cluster()").await;
    crate::buckets::write(&source, "db=meridian", "cpu v=1 1").await;
    for statement in ["SELECT pg_switch_wal()", "SELECT pg_promote()", "SELECT pg_wal_replay_pause()"] {
        assert_eq!(sql.fail(statement).await.0, "55000", "{statement}");
    }
    assert_eq!(follower.fail("CALL restore_cluster(standby => true)").await.0, "55000");
    assert_eq!(sql.fail("SELECT add_backup_policy('1 day', archive_every => '0')").await.0, "22023");
    start_archive(&sql, "SELECT add_backup_policy('1 day', archive_every => '100 ms')").await;
    follower.run("CALL restore_cluster(standby => true)").await;
    let role =
        "SELECT pg_is_in_recovery(), current_setting('in_hot_standby'), current_setting('transaction_read_only')";
    assert_eq!(follower.one(role).await, "t|on|on");
    for statement in [
        "INSERT INTO t DEFAULT VALUES",
        "SELECT nextval('t_id_seq')",
        "SELECT f()",
        "CREATE TABLE u (a int)",
        "DROP TABLE t",
        "SELECT remove_backup_policy()",
        "CALL restore_table('t', 'u')",
    ] {
        assert_eq!(follower.fail(statement).await.0, "25006", "{statement}");
    }
    assert_eq!(follower.fail("SET TRANSACTION READ WRITE").await.0, "0A000");
    assert_eq!(metric(&source, "meridian_archive_restorable"), 1);
    sql.run("INSERT INTO t DEFAULT VALUES").await;
    follower.wait_for("SELECT * FROM t", &["1"]).await;
    follower.run("SELECT pg_wal_replay_pause()").await;
    assert_eq!(follower.one("SELECT pg_get_wal_replay_pause_state()").await, "paused");
    sql.run("INSERT INTO t DEFAULT VALUES").await;
    switch(&sql).await;
    crate::common::until("the lag has grown", || metric(&standby, "meridian_standby_lag_seconds") >= 2).await;
    assert_eq!(follower.rows("SELECT * FROM t").await, ["1"]);
    follower.run("SELECT pg_wal_replay_resume()").await;
    follower.wait_for("SELECT count(*) FROM t", &["2"]).await;
    assert_eq!(follower.one("SELECT pg_promote()").await, "t");
    assert_eq!(follower.one(role).await, "f|off|off");
    assert_eq!(follower.one("SELECT count(*) FROM cpu").await, "1");
    // The policy came with the catalog, so the promoted cluster begins an archive of its own.
    follower.wait_for("SELECT archived_count > 0 FROM pg_stat_archiver", &["t"]).await;
}

#[tokio::test]
async fn a_dropped_table_comes_from_its_last_step_and_no_step_is_skipped() {
    let directory = BackupDirectory::new();
    let (mut source, standby) =
        (ServerNode::start_with(&directory.flags()), ServerNode::start_with(&directory.flags()));
    let (sql, follower) = (source.connect().await, standby.connect().await);
    sql.run("CREATE TABLE kept (v float8)").await;
    start_archive(&sql, POLICY).await;
    follower.run("CALL restore_cluster(standby => true)").await;
    follower.run("SELECT pg_wal_replay_pause()").await;
    let mut times = Vec::new();
    for statement in ["CREATE TABLE t AS SELECT 1 AS a", "INSERT INTO t VALUES (2)", "DROP TABLE t"] {
        sql.run(statement).await;
        times.push(switch(&sql).await);
    }
    // The first step after a start reads the head from the store.
    source.restart();
    let sql = source.connect().await;
    sql.run("CALL restore_table('t')").await;
    assert_eq!(sql.rows("SELECT * FROM t ORDER BY 1").await, ["1", "2"]);
    let good = switch(&sql).await;
    sql.run("INSERT INTO kept SELECT random() FROM generate_series(1, 2000)").await;
    switch(&sql).await;
    let number = sql.one("SELECT archived_count FROM pg_stat_archiver").await;
    switch(&sql).await;
    let (object, marker) =
        (files_of(&directory, "archive", &number).pop().unwrap(), files_of(&directory, "steps", &number));
    for damage in [&|| flip_bit(&object), &|| std::fs::remove_file(&marker[0]).unwrap()] as [&dyn Fn(); 2] {
        damage();
        let (sqlstate, message) = sql.fail("CALL restore_table('kept', 'copy', as_of => now())").await;
        assert!(sqlstate == "XX001" && message.contains(&good[..19]), "{sqlstate} {message}");
        assert!(!directory.is_sound());
    }
    let notices = super::promotions::notices_of(&source, "CALL restore_table('kept', 'newest')").await;
    assert!(notices.contains(&format!("WARNING: the steps after {}", &good[..19])), "{notices}");
    sql.run(&format!("CALL restore_table('t', 'copy', as_of => '{good}')")).await;
    follower.run("SELECT pg_wal_replay_resume()").await;
    let is_stopped = "SELECT last_replayed, replay_error LIKE '%restored anew%' FROM meridian_information.archive";
    follower.wait_for(is_stopped, &[&format!("{good}|t")]).await;
    assert_eq!(follower.one("SELECT pg_promote()").await, "t");
    assert_eq!(follower.one("SELECT count(*) FROM t").await, "2");

    // The next backup makes the archive whole again, since the steps before it expire.
    sql.run("CALL policy_backup(1000, '{\"keep_all\": \"0\", \"keep_daily\": \"1 day\"}')").await;
    assert_eq!(files_of(&directory, "archive", &number), [] as [PathBuf; 0]);
    assert_eq!(sql.fail(&format!("CALL restore_table('t', 'old', as_of => '{}')", times[1])).await.0, "72000");
    // An archive that has lost its backup takes another one.
    let own = format!("{BACKUPS} WHERE is_own");
    let name = sql.one("SELECT name FROM meridian_information.backups WHERE is_own").await;
    sql.run(&format!("CALL drop_backup('{name}')")).await;
    sql.wait_for(&own, &["1"]).await;
}

#[tokio::test]
async fn a_new_chain_follows_a_lost_step_and_dropped_tables_come_from_the_old_one() {
    let directory = BackupDirectory::new();
    let mut source = ServerNode::start_with(&directory.flags());
    let sql = source.connect().await;
    start_archive(&sql, POLICY).await;
    for statement in ["CREATE TABLE t AS SELECT 1 AS a", "INSERT INTO t VALUES (2)", "DROP TABLE t", "SELECT 1"] {
        sql.run(statement).await;
        switch(&sql).await;
    }
    let number = sql.one("SELECT archived_count FROM pg_stat_archiver").await;
    source.kill();
    for file in [files_of(&directory, "archive", &number), files_of(&directory, "steps", &number)].concat() {
        std::fs::remove_file(file).unwrap();
    }
    source.restart();
    let sql = source.connect().await;
    switch(&sql).await;
    assert_eq!(sql.one(BACKUPS).await, "2");
    sql.run("CALL restore_table('t')").await;
    assert_eq!(sql.rows("SELECT * FROM t ORDER BY 1").await, ["1", "2"]);
}

#[tokio::test]
async fn steps_without_their_backup_do_not_count_as_archived() {
    let directory = BackupDirectory::new();
    let source = ServerNode::start_with(&directory.flags());
    let sql = source.connect().await;
    sql.run("CREATE TABLE t AS SELECT 1 AS a").await;
    sql.run("CALL backup_cluster()").await;
    let objects = directory
        .files()
        .iter()
        .find_map(|file| file.ancestors().find(|ancestor| ancestor.ends_with("objects")).map(Path::to_owned))
        .unwrap();
    std::fs::remove_dir_all(&objects).unwrap();
    std::fs::write(&objects, "").unwrap();
    sql.run("INSERT INTO t VALUES (2)").await;
    sql.run("SELECT add_backup_policy('1 day', archive_every => '100 ms')").await;
    sql.wait_for("SELECT archived_count > 0 AND failed_count > 0 FROM pg_stat_archiver", &["t"]).await;
    let state = "SELECT last_archived IS NULL, archive_error IS NOT NULL FROM meridian_information.archive";
    assert_eq!(sql.one(state).await, "t|t");
    assert_eq!(metric(&source, "meridian_archive_restorable"), 0);
}

#[tokio::test]
async fn a_replay_purges_its_tombstones_and_the_nulls_of_the_backup() {
    let directory = BackupDirectory::new();
    let source = ServerNode::start_with(&directory.flags());
    let small = ServerNode::start_with(&[&directory.flags()[..], &["--set", "data.deletion_memory=1MiB"]].concat());
    let (sql, restored) = (source.connect().await, small.connect().await);
    sql.run("CREATE TABLE t AS SELECT n AS id, nullif(n % 2, 0) AS v FROM generate_series(1, 20000) n").await;
    start_archive(&sql, POLICY).await;
    sql.run("UPDATE t SET v = 0 WHERE v IS NULL; ALTER TABLE t ALTER v SET NOT NULL").await;
    for _ in 0..5 {
        switch(&sql).await;
        sql.run("UPDATE t SET v = v + 1 WHERE id > 1").await;
    }
    switch(&sql).await;
    restored.run("CALL restore_cluster()").await;
    assert_eq!(restored.one("SELECT count(*), sum(v) FROM t").await, "20000|109995");
    assert_eq!(restored.fail("INSERT INTO t VALUES (0)").await.0, "23502");
}

#[tokio::test]
async fn steps_that_outlast_their_period_let_another_node_write_one() {
    let directory = BackupDirectory::new();
    let cluster = ServerCluster::start_with(2, 1, &directory.flags());
    let (writer, other) = (cluster.access[0].connect().await, cluster.access[1].connect().await);
    writer.run("CREATE TABLE t (time int NOT NULL, a text)").await;
    writer.run("SELECT create_hypertable('t', 'time', chunk_time_interval => 1)").await;
    start_archive(&writer, "SELECT add_backup_policy('1 day', archive_every => '100 ms')").await;
    let load = "INSERT INTO t SELECT n % 40, md5(n::text) FROM generate_series(1, 400) n";
    writer.run(load).await;
    let is_done = Cell::new(false);
    let writes = async {
        while !is_done.get() {
            writer.run(load).await;
        }
    };
    let requests = async {
        for _ in 0..3 {
            let before = other.one("SELECT archived_count FROM pg_stat_archiver").await;
            other.run("SELECT pg_switch_wal()").await;
            let steps = other.one(&format!("SELECT archived_count - {before} FROM pg_stat_archiver")).await;
            assert!(steps.parse::<u32>().unwrap() < 10, "{steps} steps came first");
        }
        other.run("CALL backup_cluster()").await;
        is_done.set(true);
    };
    tokio::join!(writes, requests);
}

#[tokio::test]
async fn periodic_steps_go_on_after_the_claim_of_a_hung_node_has_expired() {
    let directory = BackupDirectory::new();
    let cluster = ServerCluster::start_with(3, 1, &directory.flags());
    let (writer, other) = (cluster.access[0].connect().await, cluster.access[1].connect().await);
    writer.run("CREATE TABLE t (a int)").await;
    start_archive(&writer, "SELECT add_backup_policy('1 day', archive_every => '100 ms')").await;
    let claim_count = || cluster.access[1].log().matches("pausing periodic archive steps").count();
    let step_count = async || writer.one("SELECT archived_count FROM pg_stat_archiver").await.parse::<u32>().unwrap();
    let load = async {
        loop {
            writer.run("INSERT INTO t VALUES (1)").await;
        }
    };
    let requests = async {
        loop {
            other.try_rows("SELECT pg_switch_wal()").await.ok();
        }
    };
    // The claimant may write its step before the signal reaches it.
    let hangs = async {
        while !cluster.access[0].log().contains("requested archive step timed out") {
            let known = claim_count();
            crate::common::until("the other node claims a step", || claim_count() > known).await;
            cluster.access[1].signal(Signal::SIGSTOP);
            let later = step_count().await + 2;
            writer.wait_for(&format!("SELECT archived_count >= {later} FROM pg_stat_archiver"), &["t"]).await;
            cluster.access[1].signal(Signal::SIGCONT);
        }
    };
    tokio::select! {
        () = load => {}
        () = requests => {}
        () = hangs => {}
    }
}

#[tokio::test]
async fn a_standby_that_is_stuck_within_a_step_shows_no_rows_and_can_be_promoted() {
    let store = crate::common::MemoryStore::start();
    let config = store.config_flag();
    let flags = [config.as_str(), "--set=backup.url=s3://bucket"];
    let (source, standby) = (ServerNode::start_with(&flags), ServerNode::start_with(&flags));
    let (sql, reader, operator) = (source.connect().await, standby.connect().await, standby.connect().await);
    sql.run("CREATE TABLE t AS SELECT generate_series(1, 70000) AS id").await;
    start_archive(&sql, POLICY).await;
    operator.run("CALL restore_cluster(standby => true)").await;
    // The third run has a cached plan.
    for _ in 0..3 {
        reader.run("SELECT count(*) FROM t").await;
    }
    operator.run("SELECT pg_wal_replay_pause()").await;
    sql.run("CREATE TABLE u AS SELECT 1 AS a; DELETE FROM t WHERE id % 1000 > 0").await;
    switch(&sql).await;
    // The standby checks the records before it changes its tables, and reads them again afterwards.
    let objects = store.bucket().objects.clone();
    let of_step = objects.into_iter().filter(|(key, _)| key.contains("/archive/0/2-"));
    store.bucket().lost_after_read = of_step.max_by_key(|(_, bytes)| bytes.len()).map(|(key, _)| key);
    operator.run("SELECT pg_wal_replay_resume()").await;
    crate::common::until("the records are gone", || standby.log().contains("could not replay")).await;
    assert_eq!(reader.fail("SELECT count(*) FROM t").await.0, "57P03");

    // Both statements wait for the step, and either wait may end first.
    let (read, is_promoted) =
        tokio::join!(reader.try_rows("SELECT count(*) FROM t"), operator.one("SELECT pg_promote()"));
    assert_eq!(is_promoted, "t");
    match read {
        Ok(rows) => assert_eq!(rows, ["70000"]),
        Err(error) => assert_eq!(crate::common::sqlstate_of(&error), "57P03"),
    }
    assert_eq!(reader.one("SELECT count(*), (SELECT count(*) FROM u) FROM t").await, "70000|0");
    assert!(reader.one("SELECT replay_error FROM meridian_information.archive").await.contains("but not the rows"));
}

/// `UPDATE_FIXTURE=1` writes the fixture anew. That is only right before its format is released.
#[tokio::test]
async fn an_archive_of_format_1_is_restored() {
    let fixture = repository().join("server/tests/archive-1");
    if std::env::var_os("UPDATE_FIXTURE").is_some() {
        write_fixture(&fixture).await;
    }
    let setting = format!("restore.url=file://{}", fixture.display());
    assert_eq!(meridian(&["backup", "verify", "--full", "--set", &setting]).code, Some(0));
    let node = ServerNode::start_with(&["--set", &setting]);
    let sql = node.connect().await;
    sql.run("CALL restore_cluster()").await;
    assert_eq!(sql.rows("SELECT * FROM t ORDER BY 1").await, ["1|one|7", "3|changed|7", "14|{a}|8"]);
}

async fn write_fixture(directory: &Path) {
    let _ = std::fs::remove_dir_all(directory);
    std::fs::create_dir(directory).unwrap();
    let node = ServerNode::start_with(&["--set", &format!("backup.url=file://{}", directory.display())]);
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (time int NOT NULL, a text, b int)").await;
    sql.run("SELECT create_hypertable('t', 'time', chunk_time_interval => 10)").await;
    sql.run("INSERT INTO t VALUES (1, 'one', 1), (2, 'two', 2)").await;
    start_archive(&sql, POLICY).await;
    for statement in [
        "DELETE FROM t WHERE b = 2; INSERT INTO t VALUES (3, 'three', 3)",
        "UPDATE t SET a = 'changed' WHERE b = 3",
        "ALTER TABLE t DROP b, ADD c int DEFAULT 7; INSERT INTO t VALUES (14, '{a}', 8)",
    ] {
        sql.run(statement).await;
        switch(&sql).await;
    }
}

#[tokio::test]
async fn an_emptied_store_gets_a_new_backup() {
    let directory = BackupDirectory::new();
    let source = ServerNode::start_with(&directory.flags());
    let sql = source.connect().await;
    start_archive(&sql, POLICY).await;
    let root = cluster_directory(&directory);
    std::fs::remove_dir_all(&root).unwrap();
    std::fs::create_dir_all(root.join("backups")).unwrap();
    sql.run("CREATE TABLE t AS SELECT 1 AS a").await;
    switch(&sql).await;
    sql.run("CALL restore_table('t', 'copy')").await;
    assert_eq!(sql.one("TABLE copy").await, "1");
}

#[tokio::test]
async fn promotion_waits_for_an_unmounted_share() {
    let directory = BackupDirectory::new();
    let (source, standby) = (ServerNode::start_with(&directory.flags()), ServerNode::start_with(&directory.flags()));
    let (sql, follower) = (source.connect().await, standby.connect().await);
    start_archive(&sql, POLICY).await;
    follower.run("CALL restore_cluster(standby => true)").await;
    follower.run("SELECT pg_wal_replay_pause()").await;
    sql.run("CREATE TABLE t AS SELECT 1 AS a").await;
    switch(&sql).await;
    let root = cluster_directory(&directory);
    std::fs::rename(&root, root.with_file_name("unmounted")).unwrap();
    follower.run("SELECT pg_promote(false)").await;
    follower.wait_for("SELECT replay_error IS NOT NULL FROM meridian_information.archive", &["t"]).await;
    std::fs::rename(root.with_file_name("unmounted"), &root).unwrap();
    follower.wait_for("SELECT pg_is_in_recovery()", &["f"]).await;
    assert_eq!(follower.one("TABLE t").await, "1");
}

pub(super) fn cluster_directory(directory: &BackupDirectory) -> PathBuf {
    files_of(directory, "steps", "1")[0].ancestors().nth(3).unwrap().to_owned()
}
