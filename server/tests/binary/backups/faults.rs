//! A backup or restore that cannot succeed says why, and harms neither the cluster nor an older backup.

use super::BackupDirectory;
use crate::common::{NodeSpec, ServerCluster, ServerNode, SmallDisk, SqlClient};

pub const ROWS: &str = "SELECT count(*), sum(time) FROM t";
const BACKUPS: &str = "SELECT name FROM meridian_information.backups ORDER BY number";
const RUNNING: &str = "SELECT count(*) FROM meridian_information.backup_progress";

pub async fn fill(sql: &SqlClient) -> String {
    sql.run("CREATE TABLE t (time int NOT NULL, v float8)").await;
    sql.run("SELECT create_hypertable('t', 'time', chunk_time_interval => 5000)").await;
    sql.run("INSERT INTO t SELECT n, random() FROM generate_series(1, 19999) n").await;
    sql.one(ROWS).await
}

#[tokio::test]
async fn a_damaged_or_missing_object_is_named_and_written_again() {
    let directory = BackupDirectory::new();
    let node = ServerNode::start_with(&directory.flags());
    let sql = node.connect().await;
    let expected = fill(&sql).await;
    sql.run("CALL backup_cluster('damaged')").await;
    let (path, empty) = (directory.largest_file(), ServerNode::start_with(&directory.flags()));
    let (name, other) = (path.file_name().unwrap().to_str().unwrap(), empty.connect().await);
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[5000] ^= 1;
    for damage in [Some(&bytes[..]), Some(&bytes[..8192]), None] {
        damage.map_or_else(|| std::fs::remove_file(&path), |bytes| std::fs::write(&path, bytes)).unwrap();
        assert!(!directory.is_sound());
        let (sqlstate, message) = other.fail("CALL restore_cluster()").await;
        assert!(sqlstate == "XX001" && message.contains(name), "{sqlstate} {message}");
        assert_eq!(other.one("SELECT count(*) FROM timescaledb_information.hypertables").await, "0");
    }
    sql.run("CALL backup_cluster('whole')").await;
    other.run("CALL restore_cluster()").await;
    assert_eq!(other.one(ROWS).await, expected);
}

#[tokio::test]
async fn corrupt_rows_are_not_backed_up() {
    let directory = BackupDirectory::new();
    let mut node = ServerNode::start_with(&directory.flags());
    let sql = node.connect().await;
    fill(&sql).await;
    sql.run("CALL backup_cluster('sound')").await;
    node.kill();
    let files = crate::common::snapshot(node.directory()).into_iter();
    for (path, mut bytes) in files.filter(|(path, _)| path.extension().is_some_and(|extension| extension == "seg")) {
        bytes[5000] ^= 1;
        std::fs::write(path, bytes).unwrap();
    }
    node.restart();
    let sql = node.connect().await;
    assert_eq!(sql.fail("CALL backup_cluster(full => true)").await.0, "XX001");
    assert_eq!(sql.rows(BACKUPS).await, ["sound"]);
    assert!(directory.is_sound());
}

#[tokio::test]
async fn a_chunk_without_a_live_replica_fails_the_backup() {
    let directory = BackupDirectory::new();
    let mut cluster = ServerCluster::start_with(1, 2, &directory.flags());
    let sql = cluster.connect().await;
    fill(&sql).await;
    cluster.data[1].kill();
    let (sqlstate, message) = sql.fail("CALL backup_cluster('partial')").await;
    assert!(sqlstate == "57P03" && message.contains("dn2"), "{sqlstate} {message}");
    assert_eq!(sql.one(RUNNING).await, "0");
    // A node that comes back in time is waited for.
    let (_, ()) = tokio::join!(sql.run("CALL backup_cluster('whole')"), async {
        cluster.connect().await.wait_for(RUNNING, &["1"]).await;
        cluster.data[1].run();
    });
    assert_eq!(sql.rows(BACKUPS).await, ["whole"]);
    assert!(directory.is_sound());
}

#[tokio::test]
async fn unshared_backup_directory_is_detected() {
    let (directory, own) = (BackupDirectory::new(), BackupDirectory::new());
    let mut cluster = ServerCluster::start_with(1, 1, &directory.flags());
    cluster.add_data("dn2", &own.flags());
    cluster.wait_ready();
    let sql = cluster.connect().await;
    fill(&sql).await;
    assert_eq!(sql.fail("CALL backup_cluster()").await.0, "58030");
    std::fs::remove_dir_all(own.directory.path()).unwrap();
    let (sqlstate, message) = sql.fail("CALL backup_cluster()").await;
    assert!(sqlstate == "58030" && message.contains("dn2") && message.contains("no such directory"), "{message}");
    assert!(sql.rows(BACKUPS).await.is_empty());
}

#[tokio::test]
#[ignore = "second suite: needs a mount namespace"]
async fn a_full_store_keeps_its_backups() {
    let (disk, directory) = (SmallDisk::new(16), tempfile::tempdir().unwrap());
    let flags = vec!["--set".to_owned(), format!("backup.url=file://{}", disk.path().display())];
    let spec =
        NodeSpec { role: "all", name: "n1".to_owned(), directory: directory.path().join("data"), join: vec![], flags };
    let mut node = ServerNode::new(spec);
    node.run_command(disk.command(&node.command()));
    node.wait_ready();
    let sql = node.connect().await;
    let expected = fill(&sql).await;
    sql.run("CALL backup_cluster('first')").await;
    disk.fill();
    sql.run("DELETE FROM t").await;
    assert_eq!(sql.fail("CALL backup_cluster('second')").await.0, "53100");
    sql.run("DROP TABLE t").await;
    sql.run("CALL restore_table('t')").await;
    assert_eq!(sql.one(ROWS).await, expected);
    disk.free();
    sql.run("CALL backup_cluster('second')").await;
    assert_eq!(sql.rows(BACKUPS).await, ["first", "second"]);
}

#[tokio::test]
async fn restore_survives_data_and_access_node_failures() {
    let directory = BackupDirectory::new();
    let source = ServerNode::start_with(&directory.flags());
    let expected = fill(&source.connect().await).await;
    source.connect().await.run("CALL backup_cluster()").await;
    let mut cluster =
        ServerCluster::start_with(1, 2, &[&directory.flags()[..], &["--set", "cluster.dead_after=20s"]].concat());
    let half = "SELECT chunks_done, chunks FROM meridian_information.backup_progress WHERE operation = 'restore'";
    for kills_access_node in [true, false] {
        let (sql, watcher) = (cluster.connect().await, cluster.connect().await);
        cluster.data[1].signal(nix::sys::signal::Signal::SIGSTOP);
        let (restored, ()) = tokio::join!(sql.try_rows("CALL restore_cluster()"), async {
            watcher.wait_for(half, &["2|4"]).await;
            assert_eq!(watcher.fail("SELECT * FROM t").await.0, "42P01");
            if kills_access_node {
                cluster.access[0].restart();
            }
            cluster.data[1].restart();
        });
        assert_eq!(restored.is_err(), kills_access_node, "{restored:?}");
        let left: &[&str] = if kills_access_node { &["interrupted restore"] } else { &[] };
        cluster.connect().await.wait_for("SELECT operation FROM meridian_information.backup_progress", left).await;
    }
    cluster.kill_all();
    cluster.run_all();
    assert_eq!(cluster.connect().await.one(ROWS).await, expected);
    cluster.assert_no_panic();
}

#[tokio::test]
async fn a_data_node_that_loses_its_disk_during_a_restore_can_come_back() {
    let directory = BackupDirectory::new();
    let source = ServerNode::start_with(&directory.flags());
    let expected = fill(&source.connect().await).await;
    source.connect().await.run("CALL backup_cluster()").await;
    let mut cluster = ServerCluster::start_with(1, 2, &directory.flags());
    let (sql, watcher) = (cluster.connect().await, cluster.connect().await);
    cluster.data[1].signal(nix::sys::signal::Signal::SIGSTOP);
    let (restored, ()) = tokio::join!(sql.try_rows("CALL restore_cluster()"), async {
        watcher.wait_for("SELECT chunks_done, chunks FROM meridian_information.backup_progress", &["2|4"]).await;
        cluster.data[1].kill();
        std::fs::remove_dir_all(cluster.data[1].directory()).unwrap();
        cluster.data[1].restart();
    });
    assert!(restored.is_err(), "{restored:?}");
    sql.run("CALL restore_cluster()").await;
    assert_eq!(sql.one(ROWS).await, expected);
    cluster.assert_no_panic();
}

#[tokio::test]
async fn backups_with_equal_numbers_are_not_confused() {
    let directory = BackupDirectory::new();
    let (lost, node) = (ServerNode::start_with(&directory.flags()), ServerNode::start_with(&directory.flags()));
    lost.connect().await.run("CALL backup_cluster()").await;
    let sql = node.connect().await;
    sql.run("CALL backup_cluster('keep-me')").await;
    assert_eq!(sql.fail("CALL drop_backup('backup-1')").await.0, "42704");
    assert_eq!(sql.rows("SELECT name FROM meridian_information.backups ORDER BY 1").await, ["backup-1", "keep-me"]);
}

#[tokio::test]
async fn a_restore_to_a_time_repeats_no_id_of_a_sequence_that_was_set_back() {
    let directory = BackupDirectory::new();
    let (node, empty) = (ServerNode::start_with(&directory.flags()), ServerNode::start_with(&directory.flags()));
    let (sql, other) = (node.connect().await, empty.connect().await);
    sql.run("CREATE TABLE p (id serial PRIMARY KEY, v int)").await;
    sql.run("INSERT INTO p (v) SELECT generate_series(1, 100)").await;
    let time = sql.one("SELECT clock_timestamp() FROM pg_sleep(0.3)").await;
    sql.run("SELECT pg_sleep(0.3); DELETE FROM p; SELECT setval('p_id_seq', 1, false)").await;
    sql.run("CALL backup_cluster()").await;
    other.run(&format!("CALL restore_cluster(as_of => '{time}')")).await;
    assert_eq!(other.one("INSERT INTO p (v) VALUES (0) RETURNING id > 100").await, "t");
    sql.run(&format!("CALL restore_table('p', 'earlier', as_of => '{time}')")).await;
    assert_eq!(sql.one("INSERT INTO earlier (v) VALUES (0) RETURNING id > 100").await, "t");
    sql.run("CALL restore_table('p', 'later')").await;
    assert_eq!(sql.one("INSERT INTO later (v) VALUES (0) RETURNING id").await, "1");
    sql.run("ALTER SEQUENCE p_id_seq RESTART WITH 3").await;
    sql.run("TRUNCATE p RESTART IDENTITY").await;
    sql.run("CALL drop_backup('backup-1')").await;
    sql.run("CALL backup_cluster()").await;
    sql.run(&format!("CALL restore_table('p', 'restarted', as_of => '{time}')")).await;
    assert_eq!(sql.one("INSERT INTO restarted (v) VALUES (0) RETURNING id > 100").await, "t");
}

#[tokio::test]
async fn damaged_descriptor_neither_selects_nor_blocks_other_cluster() {
    let directory = BackupDirectory::new();
    let nodes = [(); 2].map(|()| ServerNode::start_with(&directory.flags()));
    let (damaged, sound) = (nodes[0].connect().await, nodes[1].connect().await);
    let take = "CALL backup_cluster('n')";
    damaged.run("CREATE TABLE t AS SELECT 'damaged' AS v").await;
    damaged.run(take).await;
    let is_descriptor = |path: &std::path::Path| path.parent().is_some_and(|parent| parent.ends_with("backups"));
    let descriptors: Vec<_> =
        crate::common::snapshot(directory.directory.path()).into_iter().filter(|(key, _)| is_descriptor(key)).collect();
    sound.run("CREATE TABLE t AS SELECT 'sound' AS v").await;
    sound.run(take).await;
    for (path, mut bytes) in descriptors {
        bytes[20] ^= 1;
        std::fs::write(path, bytes).unwrap();
    }
    assert_eq!(damaged.fail("CALL restore_table('t', 'back', backup => 'n')").await.0, "XX001");
    sound.run("CALL restore_table('t', 'back')").await;
    assert_eq!(sound.one("TABLE back").await, "sound");
}
