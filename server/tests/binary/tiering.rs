//! Chunks in the tier: they are read and changed in place, move without their rows, and need the store only for those.

// covers function: tier_chunk, add_tiering_policy, remove_tiering_policy, hypertable_tiered_size
// covers view: meridian_information.tiered_chunks

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::common::{ServerCluster, ServerNode, SqlClient, until};
use crate::joins::total;

pub const TIER_ALL: &str = "SELECT count(tier_chunk(chunk)) FROM show_chunks('m') chunk";
pub const SUMS: &str = "SELECT count(*), sum(v) FROM m";
const WHERE_ROWS_LIE: &str =
    "SELECT count(*), sum(tiered_rows), sum(local_rows) FROM meridian_information.tiered_chunks";

struct Tier {
    directory: tempfile::TempDir,
    settings: Vec<String>,
}

impl Tier {
    fn new(settings: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("tier")).unwrap();
        let url = format!("tier.url=file://{}/tier", directory.path().display());
        Self {
            settings: settings.iter().copied().chain([&*url]).map(|pair| format!("--set={pair}")).collect(),
            directory,
        }
    }

    fn flags(&self) -> Vec<&str> {
        self.settings.iter().map(String::as_str).collect()
    }

    fn objects(&self) -> BTreeSet<PathBuf> {
        segments_in(&self.directory.path().join("tier"))
    }

    fn rename(&self, from: &str, to: &str) {
        std::fs::rename(self.directory.path().join(from), self.directory.path().join(to)).unwrap();
    }
}

/// Files may go while they are listed.
pub fn segments_in(directory: &Path) -> BTreeSet<PathBuf> {
    let paths = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let segments_in = |path: PathBuf| {
        if path.extension().is_some_and(|end| end == "seg") { [path].into() } else { segments_in(&path) }
    };
    paths.flat_map(segments_in).collect()
}

/// 4,000 rows in two intervals of two slots.
pub async fn fill(sql: &SqlClient, copies: u8) {
    sql.run("CREATE TABLE m (time int NOT NULL, device int, v int, note text, PRIMARY KEY (device, time))").await;
    sql.run(&format!(
        "SELECT create_hypertable('m', 'time', 'device', 2, chunk_time_interval => 100, replication_factor => {copies})"
    ))
    .await;
    sql.run(
        "INSERT INTO m SELECT t, d, 1, md5((t * d)::text) FROM generate_series(0, 199) t, generate_series(1, 20) d",
    )
    .await;
}

#[tokio::test]
async fn tiered_chunks_are_stored_once_stay_writable_and_move_without_their_rows() {
    let tier = Tier::new(&[]);
    let mut cluster = ServerCluster::start_with(1, 2, &tier.flags());
    let sql = cluster.connect().await;
    fill(&sql, 2).await;
    assert_eq!([sql.one(TIER_ALL).await, sql.one(TIER_ALL).await, sql.one(SUMS).await], ["4", "4", "4000|4000"]);
    let (objects, bytes) =
        (tier.objects(), tier.objects().iter().map(|path| path.metadata().unwrap().len()).sum::<u64>());
    assert_eq!((objects.len(), sql.one(WHERE_ROWS_LIE).await), (4, "4|4000|0".to_owned()));
    assert_eq!(sql.one("SELECT hypertable_size('m'), hypertable_tiered_size('m')").await, format!("0|{bytes}"));
    let plan = sql.rows("EXPLAIN ANALYZE SELECT max(note) FROM m WHERE time < 100").await.join("\n");
    assert_eq!(total(&plan, "tiered segments scanned"), 2, "{plan}");

    assert_eq!(sql.fail("INSERT INTO m VALUES (5, 5)").await.0, "23505");
    sql.run("UPDATE m SET v = 2 WHERE device = 1; DELETE FROM m WHERE device = 2; INSERT INTO m VALUES (5, 99, 7)")
        .await;
    assert_eq!([sql.one(SUMS).await, sql.one(WHERE_ROWS_LIE).await], ["3801|4007", "4|4000|201"]);
    assert_eq!(sql.one("SELECT count(*) FROM m").await, "3801");
    sql.run(TIER_ALL).await;
    assert!(tier.objects().is_superset(&objects));

    // Both replicas are replaced, and neither new one gets a file.
    let before = tier.objects();
    for (new, old) in [("dn3", 0), ("dn4", 1)] {
        cluster.add_data(new, &tier.flags());
        cluster.data.last_mut().unwrap().wait_ready();
        let name = cluster.data[old].name().to_owned();
        sql.run(&format!("SELECT detach_data_node('{name}', 'm', force => true)")).await;
        sql.wait_for(
            &format!("SELECT count(*) FROM meridian_information.placement WHERE '{name}' = ANY (in_sync)"),
            &["0"],
        )
        .await;
    }
    assert!(cluster.data[2..].iter().all(|node| segments_in(node.directory()).is_empty()));
    cluster.data[2].kill();
    sql.wait_for(SUMS, &["3801|4007"]).await;
    assert_eq!(tier.objects(), before);
}

#[tokio::test]
async fn a_column_with_a_constant_default_is_added_without_the_store_and_survives_a_crash() {
    let tier = Tier::new(&[]);
    let mut node = ServerNode::start_with(&tier.flags());
    let sql = node.connect().await;
    fill(&sql, 1).await;
    sql.run(TIER_ALL).await;
    sql.run("DELETE FROM m WHERE device = 2; INSERT INTO m VALUES (5, 99, 7)").await;
    tier.rename("tier", "away");
    sql.run("ALTER TABLE m ADD a int NOT NULL DEFAULT 2").await;
    sql.run("BEGIN; ALTER TABLE m ADD b text NOT NULL DEFAULT current_user; COMMIT").await;
    tier.rename("away", "tier");
    let sums = "SELECT count(*), sum(a), min(b) FROM m WHERE a > 1";
    assert_eq!([sql.one(sums).await, sql.one(WHERE_ROWS_LIE).await], ["3801|7602|meridian", "4|4000|1"]);

    sql.run("UPDATE m SET a = 3 WHERE device = 3").await;
    node.restart();
    let sql = node.connect().await;
    assert_eq!(sql.one(sums).await, "3801|7802|meridian");
    sql.run(TIER_ALL).await;
    assert_eq!(sql.one(sums).await, "3801|7802|meridian");
}

#[tokio::test]
async fn store_failure_affects_only_tiered_reads() {
    let tier = Tier::new(&["data.scrub_pause=1s"]);
    let mut node = ServerNode::start_with(&tier.flags());
    let sql = node.connect().await;
    fill(&sql, 1).await;
    sql.run("SELECT tier_chunk(chunk) FROM show_chunks('m', older_than => 100) chunk").await;
    tier.rename("tier", "away");
    node.restart();
    let sql = node.connect().await;
    for statement in [SUMS, TIER_ALL, "DELETE FROM m WHERE v = 1"] {
        assert_eq!(sql.fail(statement).await.0, "57P03", "{statement}");
    }
    sql.run("INSERT INTO m VALUES (150, 99, 1)").await;
    assert_eq!(sql.one(&format!("{SUMS} WHERE time >= 100")).await, "2001|2001");
    assert_eq!(sql.one("SELECT time FROM m ORDER BY time DESC LIMIT 1").await, "199");
    assert_eq!(sql.one("SELECT count(*), min(time), max(time) FROM m").await, "4001|0|199");
    // The mount point of a share that is not mounted.
    std::fs::create_dir(tier.directory.path().join("tier")).unwrap();
    assert_eq!([sql.fail(TIER_ALL).await.0, sql.fail(SUMS).await.0], ["57P03", "57P03"]);

    // The damage comes first, since a background read could cache the sound bytes.
    let object = segments_in(&tier.directory.path().join("away")).pop_first().unwrap();
    let sound = std::fs::read(&object).unwrap();
    let garbled: Vec<u8> = sound.iter().map(|byte| byte ^ 1).collect();
    std::fs::write(&object, &garbled).unwrap();
    tier.rename("away", "tier");
    let object = tier.objects().pop_first().unwrap();
    for damaged in [Some(&garbled[..]), Some(&sound[..sound.len() / 2]), None] {
        damaged.map_or_else(|| std::fs::remove_file(&object), |bytes| std::fs::write(&object, bytes)).unwrap();
        assert_eq!(sql.fail(SUMS).await.0, "XX001");
    }
    std::fs::write(&object, sound).unwrap();
    assert_eq!(sql.one(SUMS).await, "4001|4001");
    // The scrub may have met the damage too, and lists it until it reads the object again.
    sql.wait_for("SELECT * FROM meridian_information.damage", &[]).await;
}

#[tokio::test]
async fn the_policy_tiers_and_deleted_rows_and_dropped_chunks_leave_the_store() {
    let tier = Tier::new(&["data.history=1s", "tier.grace=1s"]);
    let mut node = ServerNode::start_with(&tier.flags());
    let sql = node.connect().await;
    fill(&sql, 1).await;
    sql.run("CREATE FUNCTION tick() RETURNS int LANGUAGE sql STABLE AS 'SELECT 250'; SELECT set_integer_now_func('m', 'tick')").await;
    sql.run("SELECT add_tiering_policy('m', 100)").await;
    assert_eq!(sql.fail("SELECT add_tiering_policy('m', 10)").await.0, "42710");
    sql.wait_for(WHERE_ROWS_LIE, &["2|2000|0"]).await;
    sql.run("SELECT remove_tiering_policy('m')").await;

    let first = tier.objects();
    sql.run("DELETE FROM m WHERE time < 50").await;
    sql.wait_for(WHERE_ROWS_LIE, &["2|1000|0"]).await;
    until("the old objects are deleted", || tier.objects().is_disjoint(&first)).await;
    sql.run("DELETE FROM m WHERE time = 50 AND device = 1; ALTER TABLE m DROP COLUMN note").await;
    node.restart();
    let sql = node.connect().await;
    assert_eq!(sql.one(SUMS).await, "2999|2999");
    sql.run(TIER_ALL).await;
    sql.run("SELECT drop_chunks('m', 100)").await;
    until("only the objects of the other chunks are left", || tier.objects().len() == 2).await;
    assert_eq!(sql.one(SUMS).await, "2000|2000");
}

#[tokio::test]
async fn tiering_policy_skips_chunks_that_are_dropped_during_its_run() {
    let tier = Tier::new(&[]);
    let node = ServerNode::start_with(&tier.flags());
    let (sql, other) = (node.connect().await, node.connect().await);
    sql.run("CREATE TABLE m (time int NOT NULL, v int)").await;
    sql.run("SELECT create_hypertable('m', 'time', chunk_time_interval => 1)").await;
    sql.run("INSERT INTO m SELECT t, 1 FROM generate_series(0, 199) t").await;
    sql.run("CREATE FUNCTION tick() RETURNS int LANGUAGE sql STABLE AS 'SELECT 999'").await;
    sql.run("SELECT set_integer_now_func('m', 'tick')").await;
    let job = sql.one("SELECT add_tiering_policy('m', 1, initial_start => '2100-01-01')").await;
    let retention = async {
        until("the first chunk is uploaded", || !tier.objects().is_empty()).await;
        other.run("SELECT drop_chunks('m', 190)").await;
    };
    let run = format!("CALL run_job({job})");
    tokio::join!(sql.run(&run), retention);
    assert_eq!([sql.one(SUMS).await, sql.one(WHERE_ROWS_LIE).await], ["10|10", "10|10|0"]);
}

#[tokio::test]
async fn scan_of_a_dropped_chunk_reports_no_damage() {
    let tier = Tier::new(&["data.history=1s", "tier.grace=1s"]);
    let node = ServerNode::start_with(&tier.flags());
    let (sql, reader) = (node.connect().await, node.connect().await);
    sql.run("CREATE TABLE m (time int NOT NULL, note text)").await;
    sql.run("SELECT create_hypertable('m', 'time', chunk_time_interval => 1000000)").await;
    // More bytes than a scan reads ahead of its cursor.
    sql.run("INSERT INTO m SELECT t, repeat('x', 400) || t FROM generate_series(1, 300000) t").await;
    sql.run(TIER_ALL).await;
    reader.run("BEGIN; DECLARE c NO SCROLL CURSOR FOR TABLE m; FETCH 1 FROM c").await;
    sql.run("SELECT drop_chunks('m', 1000000)").await;
    until("the objects are deleted", || tier.objects().is_empty()).await;
    until("the replica is removed", || node.log().contains("chunk removal")).await;
    std::fs::remove_dir_all(node.directory().join("data/tier-cache")).unwrap();
    assert_eq!(reader.fail("MOVE ALL IN c").await.0, "40001");
}

#[tokio::test]
async fn a_backup_needs_no_tier_and_a_restore_fills_its_own() {
    let backups = tempfile::tempdir().unwrap();
    let url = format!("backup.url=file://{}", backups.path().display());
    let (first, second) = (Tier::new(&[&url]), Tier::new(&[&url]));
    let node = ServerNode::start_with(&first.flags());
    let sql = node.connect().await;
    fill(&sql, 1).await;
    sql.run(TIER_ALL).await;
    sql.run("DELETE FROM m WHERE device = 1").await;
    sql.run("CALL backup_cluster()").await;
    drop((node, first));
    for (flags, places) in [(vec!["--set", &url], "0|-|-"), (second.flags(), "4|3800|0")] {
        let node = ServerNode::start_with(&flags);
        let sql = node.connect().await;
        sql.run("CALL restore_cluster()").await;
        assert_eq!([sql.one(SUMS).await, sql.one(WHERE_ROWS_LIE).await], ["3800|3800", places]);
    }
}

#[tokio::test]
async fn a_chunk_stays_local_while_it_is_written_or_the_nodes_share_no_store() {
    let (own, other) = (Tier::new(&[]), Tier::new(&[]));
    let mut cluster = ServerCluster::start(1, 0);
    cluster.add_data("dn1", &own.flags());
    cluster.wait_ready();
    let (sql, writer) = (cluster.connect().await, cluster.connect().await);
    fill(&sql, 1).await;
    writer.run("BEGIN; INSERT INTO m SELECT 1, d FROM generate_series(21, 40) d").await;
    assert_eq!(sql.fail(TIER_ALL).await.0, "55006");
    writer.run("COMMIT").await;
    cluster.add_data("dn2", &other.flags());
    cluster.wait_ready();
    let rejection = sql.fail("SELECT tier_chunk(chunk) FROM show_chunks('m', older_than => 100) chunk").await;
    assert!(rejection.0 == "55000" || rejection.0 == "57P03", "{rejection:?}");
    assert_eq!(sql.one("SELECT count(*) FROM m WHERE time < 100").await, "2020");

    let node = ServerNode::start();
    let sql = node.connect().await;
    fill(&sql, 1).await;
    assert_eq!(sql.fail(TIER_ALL).await.0, "55000");
}

#[tokio::test]
async fn compression_merges_old_commits_and_ends_their_snapshots() {
    let node = ServerNode::start_with(&["--set", "data.history=1s", "--set", "data.commit_history=1s"]);
    let (sql, reader) = (node.connect().await, node.connect().await);
    for table in ["many", "one"] {
        sql.run(&format!(
            "CREATE TABLE {table} (time int NOT NULL, device int); SELECT create_hypertable('{table}', 'time')"
        ))
        .await;
        sql.run(&format!("ALTER TABLE {table} SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')"))
            .await;
    }
    reader.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 FROM one").await;
    for commit in 0..200 {
        sql.run(&format!(
            "INSERT INTO many SELECT n, n % 7 FROM generate_series({commit}, 59999, 200) n WHERE n * 7919 % 101 < 100"
        ))
        .await;
    }
    sql.run("INSERT INTO one SELECT * FROM many").await;
    let sizes = "SELECT count(compress_chunk(c, recompress => true)) FROM (SELECT show_chunks('many') UNION ALL SELECT show_chunks('one')) t (c); \
                 SELECT hypertable_size('many') = hypertable_size('one')";
    sql.wait_for(sizes, &["2", "t"]).await;
    assert_eq!(reader.fail("SELECT count(*) FROM many").await.0, "72000");
    sql.run("DELETE FROM many WHERE device > 0").await;
    assert_eq!(sql.one("SELECT count(*) FROM many").await, sql.one("SELECT count(*) FROM one WHERE device = 0").await);
}

#[tokio::test]
async fn group_by_does_not_analyze_tiered_chunks() {
    let tier = Tier::new(&[]);
    let node = ServerNode::start_with(&tier.flags());
    let sql = node.connect().await;
    for table in ["m", "recent"] {
        sql.run(&format!("CREATE TABLE {table} (time int NOT NULL, device int)")).await;
        sql.run(&format!("SELECT create_hypertable('{table}', 'time', 'device', 2, chunk_time_interval => 200000)"))
            .await;
        sql.run(&format!("INSERT INTO {table} SELECT n, n % 50 FROM generate_series(1, 105000) n")).await;
        sql.run(TIER_ALL).await;
        sql.run(&format!("EXPLAIN (COSTS OFF) SELECT device, sum(time) FROM {table} GROUP BY 1")).await;
    }
    sql.wait_for("SELECT reltuples > 0 FROM pg_class WHERE relname = 'recent'", &["t"]).await;
    assert_eq!(sql.one("SELECT reltuples FROM pg_class WHERE relname = 'm'").await, "-1");
}
