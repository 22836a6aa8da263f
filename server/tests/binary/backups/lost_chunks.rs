//! A data node is lost with the only replicas of some chunks (R80, R81).

use super::archive::{POLICY, start_archive, switch, wait_for_replay};
use super::promotions::notices_of;
use super::{BackupDirectory, call, flip_bit};
use crate::common::{BackgroundLoad, ServerCluster, ServerNode, SqlClient};

const SCHEMA: &[&str] = &[
    "CREATE TABLE m (time int NOT NULL, device int, v int, PRIMARY KEY (device, time))",
    "SELECT create_hypertable('m', 'time', 'device', 4, chunk_time_interval => 100, replication_factor => 1)",
    "CREATE INDEX ON m (v)",
    "CREATE FUNCTION latest() RETURNS int LANGUAGE sql STABLE AS 'SELECT 1000'",
    "SELECT set_integer_now_func('m', 'latest')",
    "INSERT INTO m SELECT n, n % 20, n FROM generate_series(0, 199) n",
    "CREATE MATERIALIZED VIEW sums WITH (timescaledb.continuous) AS
     SELECT time_bucket(50, time) AS bucket, sum(v) FROM m GROUP BY 1",
    "SELECT add_retention_policy('m', 100000)",
];
const ROWS: &str = "SELECT * FROM m ORDER BY time, device";

/// A cluster with an archive, whose last step has changed rows on both data nodes.
async fn start(directory: &BackupDirectory) -> (ServerCluster, SqlClient) {
    let flags = [&directory.flags()[..], &["--set=cluster.repair_after=1s"]].concat();
    let cluster = ServerCluster::start_with(1, 2, &flags);
    let sql = cluster.connect().await;
    for statement in SCHEMA {
        sql.run(statement).await;
    }
    start_archive(&sql, POLICY).await;
    sql.run("UPDATE m SET v = v + 1000 WHERE time % 3 = 0").await;
    sql.run("INSERT INTO m SELECT n, n % 20, n FROM generate_series(200, 299) n").await;
    switch(&sql).await;
    (cluster, sql)
}

/// A device whose rows lie on this node.
async fn device_on(sql: &SqlClient, node: &str) -> String {
    let chunks = "SELECT min(chunk_name) FROM meridian_information.placement WHERE table_name = 'm'";
    let chunk = sql.one(&format!("{chunks} AND in_sync = '{{{node}}}'")).await;
    sql.one(&format!("SELECT min(device) FROM _timescaledb_internal.{chunk}")).await
}

/// Returns once a step has gone on without the lost chunks.
async fn archive_the_rest(sql: &SqlClient) {
    let archived = "SELECT archived_count FROM pg_stat_archiver";
    let before = sql.one(archived).await;
    let waiting = async {
        while sql.one(archived).await == before {
            sql.fail("SELECT pg_switch_wal()").await;
        }
    };
    tokio::time::timeout(crate::common::PATIENCE, waiting).await.expect("the archive goes on");
}

#[tokio::test]
async fn lost_chunks_come_back_in_place_and_stop_no_backup() {
    let directory = BackupDirectory::new();
    let (mut cluster, sql) = start(&directory).await;
    assert!(notices_of(&cluster.access[0], "CALL restore_lost_chunks()").await.contains("every chunk has a live"));
    let (kept, lost) = (device_on(&sql, "dn1").await, device_on(&sql, "dn2").await);
    sql.run(&format!("UPDATE m SET v = -1 WHERE device = {kept}")).await;
    let mut expected = sql.rows(ROWS).await;
    sql.run(&format!("UPDATE m SET v = -2 WHERE device = {lost}")).await;
    sql.run(&format!("INSERT INTO m VALUES (700, {lost}, 0)")).await;
    cluster.data[1].kill();

    archive_the_rest(&sql).await;
    let notices = notices_of(&cluster.access[0], "CALL backup_cluster()").await;
    assert!(notices.contains("WARNING") && notices.contains("data node was lost"), "{notices}");
    let other = ServerNode::start_with(&directory.flags());
    let notices = notices_of(&other, "CALL restore_cluster()").await;
    assert!(notices.contains("lack the commits after"), "{notices}");
    assert_eq!(other.connect().await.rows(ROWS).await, expected);
    drop(other);

    sql.run(&format!("INSERT INTO m VALUES (900, {kept}, 9)")).await;
    expected.push(format!("900|{kept}|9"));
    let restored = call(&cluster.access[0], &["restore", "--lost-chunks"]);
    assert!(restored.stderr.contains("the commits after") && restored.stderr.contains("time >= 700"), "{restored:?}");
    assert_eq!(sql.rows(ROWS).await, expected);
    assert_eq!(sql.one(&format!("SELECT count(*) FROM m WHERE v = 1000 + {lost} OR v = {lost}")).await, "1");
    assert_eq!(sql.fail(&format!("INSERT INTO m VALUES ({lost}, {lost}, 0)")).await.0, "23505");
    assert_eq!(sql.one("SELECT count(*) FROM timescaledb_information.jobs").await, "2");
    sql.run("CALL refresh_continuous_aggregate('sums', NULL, NULL)").await;
    let computed = sql.rows("SELECT time_bucket(50, time), sum(v) FROM m GROUP BY 1 ORDER BY 1").await;
    assert_eq!(sql.rows("SELECT * FROM sums ORDER BY 1").await, computed);

    sql.run("SELECT delete_data_node('dn2', force => true)").await;
    sql.run(&format!("DELETE FROM m WHERE device = {lost} AND time < 100")).await;
    switch(&sql).await;
    sql.run("CALL restore_table('m', 'copy')").await;
    assert_eq!(sql.rows("SELECT * FROM copy ORDER BY time, device").await, sql.rows(ROWS).await);
    cluster.access[0].assert_no_panic();
    cluster.data[0].assert_no_panic();
}

#[tokio::test]
async fn the_archive_and_its_standby_catch_up_when_the_node_returns() {
    let directory = BackupDirectory::new();
    let (mut cluster, sql) = start(&directory).await;
    let standby = ServerNode::start_with(&directory.flags());
    let follower = standby.connect().await;
    follower.run("CALL restore_cluster(standby => true)").await;
    sql.run("UPDATE m SET v = -v WHERE time % 2 = 0 OR time % 7 = 0").await;
    cluster.data[1].kill();

    archive_the_rest(&sql).await;
    follower.wait_for("SELECT replay_error LIKE '%lost a data node%' FROM meridian_information.archive", &["t"]).await;
    assert_eq!(follower.fail(ROWS).await.0, "57P03", "the source has never had these rows");

    cluster.data[1].restart();
    sql.wait_for("SELECT min(live_copies) FROM meridian_information.placement", &["1"]).await;
    let expected = sql.rows(ROWS).await;
    sql.wait_for("SELECT pg_switch_wal() IS NULL", &["f"]).await;
    wait_for_replay(&follower, &switch(&sql).await).await;
    assert_eq!(follower.rows(ROWS).await, expected);
    sql.run("CALL restore_table('m', 'copy')").await;
    assert_eq!(sql.rows("SELECT * FROM copy ORDER BY time, device").await, expected);
    cluster.assert_no_panic();
}

#[tokio::test]
async fn a_node_that_returns_after_the_restore_brings_no_rows_back() {
    let directory = BackupDirectory::new();
    let (mut cluster, sql) = start(&directory).await;
    let expected = sql.rows(ROWS).await;
    sql.run(&format!("DELETE FROM m WHERE device = {}", device_on(&sql, "dn2").await)).await;
    cluster.data[1].kill();
    sql.wait_for("SELECT min(live_copies) FROM meridian_information.placement", &["0"]).await;
    sql.run("CALL restore_lost_chunks()").await;

    cluster.data[1].restart();
    sql.wait_for("SELECT state FROM meridian_information.nodes WHERE node_name = 'dn2'", &["active"]).await;
    assert_eq!(sql.rows(ROWS).await, expected);
    sql.run("UPDATE m SET v = 0").await;
    switch(&sql).await;
    sql.run("CALL restore_table('m', 'copy')").await;
    assert_eq!(sql.one("SELECT count(*), sum(v) FROM copy").await, "300|0");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn transactions_that_a_lost_node_leaves_undecided_hold_nothing_back() {
    let directory = BackupDirectory::new();
    let (mut cluster, sql) = start(&directory).await;
    let load = BackgroundLoad::start(&[cluster.access[0].sql_port()], 4).await;
    load.wait_acknowledged(20).await;
    let archived = sql.rows("SELECT DISTINCT statement FROM load").await;
    switch(&sql).await;
    load.wait_acknowledged(5).await;
    cluster.data[1].kill();

    archive_the_rest(&sql).await;
    sql.run("CALL backup_cluster()").await;
    sql.run("CALL restore_lost_chunks()").await;
    load.wait_acknowledged(5).await;
    load.stop().await;

    let whole = sql.rows("SELECT statement FROM load GROUP BY 1 HAVING count(*) = 40").await;
    assert!(archived.iter().all(|statement| whole.contains(statement)), "{archived:?} {whole:?}");
    switch(&sql).await;
    sql.run("CALL restore_table('load', 'copy')").await;
    let rows = "SELECT statement, count(*), sum(row) FROM load GROUP BY 1 ORDER BY 1";
    assert_eq!(sql.rows(&rows.replace("load", "copy")).await, sql.rows(rows).await);
    cluster.data[0].assert_no_panic();
}

#[tokio::test]
async fn compressed_chunks_and_plain_tables_come_back_with_the_columns_of_today() {
    let directory = BackupDirectory::new();
    let (mut cluster, sql) = start(&directory).await;
    sql.run("ALTER TABLE m ADD gone int DEFAULT 5").await;
    sql.run("ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')").await;
    sql.run("SELECT compress_chunk(chunk) FROM show_chunks('m') chunk").await;
    sql.run("CREATE TABLE plain (id int PRIMARY KEY); INSERT INTO plain SELECT generate_series(1, 50)").await;
    sql.run("CALL backup_cluster()").await;
    sql.run("DELETE FROM m WHERE time % 5 = 0").await;
    switch(&sql).await;
    sql.run("ALTER TABLE m DROP gone, ADD unit text NOT NULL DEFAULT 'kPa'").await;
    sql.run("ALTER TABLE m RENAME v TO value").await;
    let expected = sql.rows(ROWS).await;

    // The plain table may have a replica on both old nodes.
    cluster.add_data("dn3", &directory.flags());
    cluster.wait_ready();
    let holders = "SELECT unnest(in_sync) FROM meridian_information.placement WHERE table_name = 'plain'";
    let holders = sql.rows(holders).await;
    cluster.data.iter_mut().filter(|node| holders.iter().any(|name| name == node.name())).for_each(ServerNode::kill);
    let live = "SELECT live_copies FROM meridian_information.placement WHERE table_name = 'plain'";
    sql.wait_for(live, &["0"]).await;

    sql.run("CALL restore_lost_chunks()").await;
    assert_eq!(sql.rows(ROWS).await, expected);
    assert_eq!(sql.one("SELECT count(*) FROM plain").await, "50");
    assert_eq!(sql.fail("INSERT INTO plain VALUES (7)").await.0, "23505");
    sql.run("UPDATE m SET value = 0").await;
    assert_eq!(sql.one("SELECT count(*), sum(value) FROM m").await, "240|0");
}

#[tokio::test]
async fn a_later_backup_without_the_lost_rows_does_not_hide_them() {
    let directory = BackupDirectory::new();
    let (mut cluster, sql) = start(&directory).await;
    let expected = sql.rows(ROWS).await;
    cluster.data[1].kill();
    archive_the_rest(&sql).await;
    sql.run("SELECT remove_backup_policy()").await;
    sql.run("CALL backup_cluster('partial')").await;

    sql.run("CALL restore_lost_chunks()").await;
    assert_eq!(sql.rows(ROWS).await, expected);
}

#[tokio::test]
async fn a_damaged_chunk_is_given_up_only_if_no_backup_has_it() {
    for has_sound_backup in [true, false] {
        let directory = BackupDirectory::new();
        let (mut cluster, sql) = start(&directory).await;
        let expected = sql.rows(ROWS).await;
        let spared = if has_sound_backup { directory.files() } else { Vec::new() };
        sql.run("CALL backup_cluster(full => true)").await;
        for path in directory.files().iter().filter(|path| !spared.contains(path)) {
            // Only the contents of a backup have the names of its tables.
            let is_contents = String::from_utf8_lossy(&std::fs::read(path).unwrap()).contains("sums");
            if path.iter().any(|part| part == "objects") && !is_contents {
                flip_bit(path);
            }
        }
        cluster.data[1].kill();
        sql.wait_for("SELECT min(live_copies) FROM meridian_information.placement", &["0"]).await;

        if !has_sound_backup {
            assert_eq!(sql.fail("CALL restore_lost_chunks()").await.0, "XX001");
        }
        let notices = notices_of(&cluster.access[0], "CALL restore_lost_chunks(skip_damaged => true)").await;
        assert_eq!(notices.contains("are missing"), !has_sound_backup, "{notices}");
        assert_eq!(sql.rows(ROWS).await == expected, has_sound_backup);
    }
}

#[tokio::test]
async fn a_standby_follows_the_restore_of_lost_chunks() {
    let directory = BackupDirectory::new();
    let (mut cluster, sql) = start(&directory).await;
    let standby = ServerNode::start_with(&directory.flags());
    let follower = standby.connect().await;
    follower.run("CALL restore_cluster(standby => true)").await;
    sql.run("UPDATE m SET v = -v").await;
    cluster.data[1].kill();
    archive_the_rest(&sql).await;

    sql.run("CALL restore_lost_chunks()").await;
    sql.run("DELETE FROM m WHERE time % 4 = 0").await;
    wait_for_replay(&follower, &switch(&sql).await).await;
    follower.wait_for("SELECT replay_error FROM meridian_information.archive", &["-"]).await;
    assert_eq!(follower.rows(ROWS).await, sql.rows(ROWS).await);
}

#[tokio::test]
async fn rows_that_are_older_than_a_key_or_a_check_are_not_restored_under_it() {
    for addition in ["ALTER TABLE m ADD CHECK (v < 1000)", "CREATE UNIQUE INDEX ON m (time, device, v)"] {
        let directory = BackupDirectory::new();
        let (mut cluster, sql) = start(&directory).await;
        sql.run("DELETE FROM m WHERE v >= 1000").await;
        sql.run(addition).await;
        cluster.data[1].kill();
        // This step has the constraint, and the lost chunks' rows from before it.
        archive_the_rest(&sql).await;

        let (sqlstate, message) = sql.fail("CALL restore_lost_chunks()").await;
        assert!(sqlstate == "55000" && message.contains("after its backup"), "{sqlstate} {message}");
        assert_eq!(sql.one("SELECT min(live_copies) FROM meridian_information.placement").await, "0");
    }
}

#[tokio::test]
async fn rows_that_a_change_of_a_type_or_a_hidden_key_has_outdated_are_not_restored() {
    let changes = [
        ("ALTER TYPE mood RENAME VALUE 'sad' TO 'low'", Some("type \"mood\"")),
        ("ALTER DOMAIN amount ADD CHECK (VALUE > 0)", Some("type \"amount\"")),
        ("ALTER TABLE t DROP device", Some("moved to other chunks")),
        ("ALTER TYPE mood ADD VALUE 'calm' BEFORE 'glad'", None),
    ];
    for (change, reason) in changes {
        let directory = BackupDirectory::new();
        let mut cluster = ServerCluster::start_with(1, 2, &directory.flags());
        let sql = cluster.connect().await;
        for statement in [
            "CREATE TYPE mood AS ENUM ('sad', 'glad')",
            "CREATE DOMAIN amount AS int",
            "CREATE TABLE t (time timestamptz NOT NULL, device int, m mood, v amount)",
            "SELECT create_hypertable('t', 'time', replication_factor => 1)",
            "INSERT INTO t SELECT timestamptz '2024-03-04 00:00+00' + s * interval '1 s', d, 'sad', -1
             FROM generate_series(0, 9) s, generate_series(1, 500) d",
            "CALL backup_cluster()",
            "UPDATE t SET v = 1",
            change,
        ] {
            sql.run(statement).await;
        }
        cluster.data[1].kill();
        sql.wait_for("SELECT min(live_copies) FROM meridian_information.placement", &["0"]).await;

        if let Some(reason) = reason {
            let (sqlstate, message) = sql.fail("CALL restore_lost_chunks()").await;
            assert!(sqlstate == "55000" && message.contains(reason), "{change}: {sqlstate} {message}");
        } else {
            sql.run("CALL restore_lost_chunks()").await;
            assert_eq!(sql.one("SELECT count(*) FROM t").await, "5000");
        }
    }
}

#[tokio::test]
async fn a_live_replica_that_is_out_of_sync_is_given_up_only_on_request() {
    let directory = BackupDirectory::new();
    let mut cluster = ServerCluster::start_with(1, 2, &directory.flags());
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE m (time int NOT NULL)").await;
    sql.run("SELECT create_hypertable('m', 'time', chunk_time_interval => 100, replication_factor => 2)").await;
    sql.run("INSERT INTO m VALUES (1)").await;
    sql.run("CALL backup_cluster()").await;
    cluster.data[1].kill();
    sql.wait_for("SELECT DISTINCT in_sync FROM meridian_information.placement", &["{dn1}"]).await;
    cluster.data[0].kill();
    cluster.data[1].run();
    let states = "SELECT state FROM meridian_information.nodes WHERE node_name LIKE 'dn%' ORDER BY node_name";
    sql.wait_for(states, &["down", "active"]).await;

    let (sqlstate, message) = sql.fail("CALL restore_lost_chunks()").await;
    assert!(sqlstate == "55000" && message.contains("dn2 has a replica"), "{sqlstate} {message}");
    sql.run("CALL restore_lost_chunks(skip_damaged => true)").await;
    assert_eq!(sql.one("SELECT count(*) FROM m").await, "1");
}
