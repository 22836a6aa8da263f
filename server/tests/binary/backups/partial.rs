//! Restores of a part of a backup: one database, or the chunks that are sound. Also damage in the tier.

use super::faults::{self, ROWS};
use super::{BackupDirectory, call, fill, flip_bit, go_on, metric, moment, state};
use crate::common::{ServerNode, SqlClient, until};
use crate::tiering;

const OPERATIONS: &str = "SELECT operation FROM meridian_information.backup_progress";

#[tokio::test]
async fn database_is_restored_beside_the_others() {
    let directory = BackupDirectory::new();
    let (mut node, other) = (ServerNode::start_with(&directory.flags()), ServerNode::start_with(&directory.flags()));
    let sql = node.connect().await;
    fill(&sql).await;
    sql.run("ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO reader; ALTER FUNCTION shout OWNER TO reader").await;
    sql.run("ALTER DATABASE meridian SET timezone = 'Etc/UTC'").await;
    let (expected, time) = (state(&sql).await, moment(&sql).await);
    sql.run("DELETE FROM readings WHERE device = 1").await;
    sql.run("CALL backup_cluster()").await;
    for (arguments, sqlstate) in
        [("'meridian'", "42P04"), ("'nowhere'", "3D000"), ("NULL", "22023"), ("'meridian', ''", "22023")]
    {
        assert_eq!(sql.fail(&format!("CALL restore_database({arguments})")).await.0, sqlstate);
    }
    let (restore, stranger) =
        (format!("CALL restore_database('meridian', 'shop', as_of => '{time}')"), other.connect().await);
    assert_eq!(stranger.fail(&restore).await.0, "42704");
    stranger.run("CREATE ROLE first; CREATE ROLE reader").await;
    let before = state(&sql).await;
    for node in [&node, &other] {
        node.connect().await.run(&restore).await;
        let shop = SqlClient::connect_to(node.sql_port(), "shop").await;
        for ((query, restored), expected) in super::STATE.iter().zip(state(&shop).await).zip(&expected) {
            assert!(restored == *expected || query.contains("job_id") || query.contains("pg_authid"), "{query}");
        }
        go_on(&shop).await;
        let inherited = "SELECT has_table_privilege('reader', 'later', 'SELECT'), current_setting('timezone')";
        assert_eq!(shop.one(inherited).await, "t|Etc/UTC");
    }
    assert_eq!(state(&sql).await, before);
    for statement in ["CALL backup_cluster()", "DROP DATABASE shop WITH (FORCE)", "CALL backup_cluster()"] {
        sql.run(statement).await;
    }
    assert_eq!(call(&node, &["restore", "--database=shop"]).code, Some(0));
    node.restart();
    assert_eq!(
        SqlClient::connect_to(node.sql_port(), "shop").await.one("SELECT count(*) FROM fleet.devices").await,
        "9"
    );
    node.assert_no_panic();
}

#[tokio::test]
async fn damaged_chunks_are_skipped_on_request_and_named() {
    let directory = BackupDirectory::new();
    let (node, empty) = (ServerNode::start_with(&directory.flags()), ServerNode::start_with(&directory.flags()));
    let (sql, restored) = (node.connect().await, empty.connect().await);
    faults::fill(&sql).await;
    sql.run("INSERT INTO t SELECT n, random() FROM generate_series(5000, 9999) n").await;
    sql.run("CREATE TABLE plain AS SELECT random() AS v FROM generate_series(1, 30000)").await;
    sql.run("CALL backup_cluster()").await;
    std::fs::remove_file(directory.largest_file()).unwrap();
    flip_bit(&directory.largest_file());
    assert!(call(&empty, &["restore"]).stderr.contains("--skip-damaged"));
    let output = call(&empty, &["restore", "--skip-damaged"]);
    for rows in
        ["\"public.plain\" in database \"meridian\" are missing", "with time >= 5000 and time < 10000 are missing"]
    {
        assert!(output.code == Some(0) && output.stderr.contains(rows), "{output:?}");
    }
    let rest = sql.one(&format!("{ROWS} WHERE time NOT BETWEEN 5000 AND 9999")).await;
    assert_eq!(restored.one(ROWS).await, rest);
    restored.run("INSERT INTO t VALUES (5000, -1); INSERT INTO plain VALUES (-1)").await;
    assert_eq!(restored.one("SELECT time FROM t JOIN plain USING (v)").await, "5000");

    assert_eq!(sql.fail("CALL restore_table('t', 'copy')").await.0, "XX001");
    assert_eq!(sql.rows(OPERATIONS).await, ["interrupted restore"]);
    sql.run("CALL restore_table('t', 'copy', skip_damaged => true)").await;
    assert_eq!(sql.one("SELECT count(*), sum(time) FROM copy").await, rest);
    assert!(sql.rows(OPERATIONS).await.is_empty());
}

#[tokio::test]
async fn an_interrupted_restore_is_discarded_on_request_or_in_time() {
    let directory = BackupDirectory::new();
    let mut node = ServerNode::start_with(&directory.flags());
    let sql = node.connect().await;
    faults::fill(&sql).await;
    sql.run("CALL backup_cluster()").await;
    flip_bit(&directory.largest_file());
    assert_eq!(sql.fail("CALL restore_table('t', 'copy')").await.0, "XX001");
    sql.run("CALL discard_interrupted_restores()").await;
    assert!(sql.rows(OPERATIONS).await.is_empty());
    assert_eq!(sql.fail("CALL restore_database('meridian', 'copy')").await.0, "XX001");
    sql.run("CALL backup_cluster()").await;
    assert_eq!(sql.rows(OPERATIONS).await, ["interrupted restore"]);
    node.spec_mut().flags.push("--set=restore.resume_within=1s".to_owned());
    node.restart();
    node.connect().await.wait_for(OPERATIONS, &[]).await;
}

#[tokio::test]
async fn queries_and_the_scrub_find_damage_in_the_tier() {
    let directory = BackupDirectory::new();
    let mut node = ServerNode::start_with(&["--set", &directory.setting.replace("backup.url", "tier.url")]);
    let (sql, damage) = (node.connect().await, "SELECT count(*) FROM meridian_information.damage");
    tiering::fill(&sql, 1).await;
    sql.run(tiering::TIER_ALL).await;
    let objects = Vec::from_iter(tiering::segments_in(directory.directory.path()));
    let lost = std::fs::read(&objects[0]).unwrap();
    std::fs::remove_file(&objects[0]).unwrap();
    assert_eq!(sql.fail(tiering::SUMS).await.0, "XX001");
    sql.wait_for(damage, &["1"]).await;

    flip_bit(&objects[1]);
    node.spec_mut().flags.push("--set=data.scrub_pause=1s".to_owned());
    node.restart();
    until("both are found", || metric(&node, "meridian_tiered_chunks_damaged") == 2).await;
    assert_eq!(metric(&node, "meridian_copies_damaged"), 0);
    std::fs::write(&objects[0], lost).unwrap();
    flip_bit(&objects[1]);
    let sql = node.connect().await;
    sql.wait_for(damage, &["0"]).await;
    assert_eq!(sql.one(tiering::SUMS).await, "4000|4000");
}

#[tokio::test]
async fn interrupted_restore_does_not_block_draining() {
    let directory = BackupDirectory::new();
    let mut cluster = crate::common::ServerCluster::start_with(1, 2, &directory.flags());
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE t (time int NOT NULL, v float8)").await;
    sql.run("SELECT create_hypertable('t', 'time', chunk_time_interval => 5000, replication_factor => 1)").await;
    sql.run("INSERT INTO t SELECT n, random() FROM generate_series(0, 19999) n").await;
    sql.run("CALL backup_cluster()").await;
    sql.run("DROP TABLE t").await;
    flip_bit(&directory.largest_file());
    assert_eq!(sql.fail("CALL restore_table('t')").await.0, "XX001");
    cluster.data[1].kill();
    until("the node is dead", || cluster.access[0].log().contains("state=\"dead\"")).await;
    let address = cluster.access[0].cluster_address();
    let drained = crate::common::meridian(&["node", "drain", "dn2", "--cluster", &address]);
    assert_eq!(drained.code, Some(0), "{drained:?}");
    assert!(sql.rows(OPERATIONS).await.is_empty());
}
