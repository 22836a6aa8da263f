//! Where joins run, what they read and send, and how they end. `random_queries` compares their rows with PostgreSQL's.

use futures::FutureExt;

use crate::common::{ServerCluster, ServerNode, SqlClient};

const FLEET: &str = "
    SET timezone = 'UTC';
    CREATE TABLE sites (id int PRIMARY KEY, region text);
    CREATE TABLE devices (id int PRIMARY KEY, name text, site int);
    CREATE TABLE readings (time timestamptz NOT NULL, device int, power int);
    SELECT create_hypertable('readings', 'time', 'device', 4, chunk_time_interval => interval '1 day');
    ALTER TABLE readings SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
    INSERT INTO sites SELECT n, 'r' || n % 2 FROM generate_series(0, 9) n;
    INSERT INTO devices SELECT n, 'd' || n, nullif(n % 10, 9) FROM generate_series(0, 109) n;
    INSERT INTO readings SELECT timestamptz '2024-01-01' + n / 100 * interval '30 minutes', n % 100, n % 7
        FROM generate_series(0, 19199) n";
const BY_REGION: &str = "SELECT s.region, sum(r.power) FROM readings r JOIN devices d ON d.id = r.device \
                         JOIN sites s ON s.id = d.site GROUP BY 1 ORDER BY 1";

async fn create_fleet(sql: &SqlClient) {
    sql.run(FLEET).await;
    sql.run("SELECT compress_chunk(c) FROM show_chunks('readings') c").await;
}

async fn plan(sql: &SqlClient, query: &str) -> String {
    sql.rows(&format!("EXPLAIN ANALYZE {query}")).await.join("\n")
}

/// The sum of the numbers before a word of a plan.
pub fn total(plan: &str, word: &str) -> u64 {
    let parts = plan.split([',', '\n', ':']);
    parts.filter_map(|part| part.trim().strip_suffix(word)?.trim().parse::<u64>().ok()).sum()
}

#[tokio::test]
async fn small_sides_prune_scans_and_are_broadcast() {
    let mut cluster = ServerCluster::start(1, 3);
    let sql = cluster.connect().await;
    create_fleet(&sql).await;
    let by_name = "SELECT sum(power) FROM readings r JOIN devices d ON d.id = r.device WHERE d.name = 'd77'";
    let in_site = "SELECT count(*) FROM readings WHERE device IN (SELECT id FROM devices WHERE site = 7)";
    let newest = "SELECT count(*) FROM readings WHERE time > (SELECT max(time) FROM readings) - interval '1 hour'";
    let silent = "SELECT count(*) FROM devices d WHERE NOT EXISTS (SELECT FROM readings WHERE device = d.id)";
    let nobody = "SELECT count(*) FROM readings r JOIN devices d ON d.id = r.device WHERE d.name = 'none'";
    for (query, word, rows_max) in [
        (by_name, "12 pruned", 3),
        (in_site, "Placement: shards", 11 + 2 * 3),
        (newest, "12 pruned", 2 * 2 * 3),
        (silent, "Placement: access node", 210),
        (nobody, "InitPlan", 0),
        (BY_REGION, "Placement: shards", 120 + 2 * 4),
    ] {
        sql.run("SET meridian.enable_join_pushdown = off").await;
        let (rows, unpushed) = (sql.rows(query).await, plan(&sql, query).await);
        assert!(!unpushed.contains("Placement: shards"), "{unpushed}");
        sql.run("SET meridian.enable_join_pushdown = on").await;
        // The last of these runs takes its plan from the cache.
        for _ in 0..3 {
            assert_eq!(sql.rows(query).await, rows, "{query}");
            let plan = plan(&sql, query).await;
            assert!(plan.contains(word) && total(&plan, "rows returned") <= rows_max, "{query}\n{plan}");
        }
    }
    assert!(plan(&sql, BY_REGION).await.contains("Bucket Scan"));

    sql.run("BEGIN; INSERT INTO devices VALUES (200, 'own', 7); INSERT INTO readings VALUES (now(), 200, 5)").await;
    assert_eq!(sql.one(in_site).await, "1921");
    sql.run("ROLLBACK").await;
    cluster.assert_no_panic();
}

#[tokio::test]
async fn statistics_need_no_analyze_and_show_only_to_readers() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    create_fleet(&sql).await;
    let site = "SELECT round(null_frac::numeric, 1), avg_width, n_distinct FROM pg_stats WHERE attname = 'site'";
    assert_eq!(sql.one(site).await, "0.1|4|9");
    let rows = "SELECT reltuples FROM pg_class WHERE relname = 'readings'";
    assert_eq!(sql.one(rows).await, "19200");
    assert!(sql.rows("EXPLAIN SELECT * FROM readings").await[0].contains(" rows=19200 "));
    sql.run("INSERT INTO readings SELECT '2024-01-01', n, 0 FROM generate_series(1, 800) n; ANALYZE readings").await;
    assert_eq!(sql.one(rows).await, "20000");

    sql.run("ALTER FOREIGN DATA WRAPPER timescaledb_fdw OPTIONS (ADD reference_tables 'devices, sites')").await;
    assert_eq!(sql.fail("ALTER FOREIGN DATA WRAPPER other OPTIONS (ADD a 'b')").await.0, "0A000");
    sql.run("CREATE ROLE guest; GRANT SELECT ON sites TO guest; SET ROLE guest").await;
    assert_eq!(sql.rows("SELECT DISTINCT tablename FROM pg_stats").await, ["sites"]);
}

#[tokio::test]
async fn a_join_that_does_not_fit_spills() {
    let node = ServerNode::start_with(&["--set", "sql.memory=64MiB"]);
    let sql = node.connect().await;
    sql.run("CREATE TABLE a (k int, note text); CREATE TABLE b (k int, note text)").await;
    sql.run("INSERT INTO a SELECT n, repeat('a', 200) || n FROM generate_series(1, 300000) n").await;
    sql.run("INSERT INTO b SELECT n + 10, repeat('b', 200) || n FROM generate_series(1, 300000) n").await;
    let query = "SELECT count(*), count(a.k), sum(length(a.note || b.note)) FROM a FULL JOIN b USING (k)";
    assert_eq!(sql.one(query).await, "300010|300000|123373719");
    let plan = plan(&sql, query).await;
    assert!(plan.contains("do not fit into memory") && plan.contains("Bytes Spilled"), "{plan}");
    sql.run("DELETE FROM a USING b WHERE a.k = b.k AND a.note < b.note AND (a.k + length(b.note)) % 1000 = 0").await;
    assert_eq!(sql.one("SELECT count(*) FROM a").await, "299700");
}

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn spilled_aggregation_matches_in_memory() {
    for (memory, spills) in [("sql.memory=1GiB", false), ("sql.memory=32MiB", true)] {
        let node = ServerNode::start_with(&["--set", memory]);
        let sql = node.connect().await;
        let rows = "SELECT nullif(n % 1000000, 7) AS k, n % 2 = 0 AS b, n FROM generate_series(1, 3000000) n";
        let groups = format!("SELECT k, count(*) AS c, max(n) - min(n) AS d FROM ({rows}) r GROUP BY k, b");
        let query = format!("SELECT count(*), count(k), min(c), max(c), min(d), max(d) FROM ({groups}) g");
        assert_eq!(sql.one(&query).await, "1000000|999999|3|3|2000000|2000000");
        assert_eq!(plan(&sql, &query).await.contains("Bytes Spilled"), spills);
    }
}

#[tokio::test]
async fn a_join_of_slots_that_fits_no_shard_spills_at_the_gateway() {
    let cluster = ServerCluster::start_with(1, 2, &["--set", "data.scan_memory=8MiB", "--set", "sql.memory=32MiB"]);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE b (time int NOT NULL, device int, k int, p text)").await;
    sql.run("SELECT create_hypertable('b', 'time', 'device', 4, chunk_time_interval => 1000000)").await;
    sql.run("INSERT INTO b SELECT n, n % 10, n % 200000, md5(n::text) FROM generate_series(1, 400000) n").await;
    let join = "SELECT count(x.p || y.p) FROM b x JOIN b y ON x.device = y.device AND x.k = y.k";
    assert_eq!(sql.one(join).await, "800000");
}

#[tokio::test]
async fn a_change_takes_smaller_portions_while_its_join_holds_the_memory() {
    let node = ServerNode::start_with(&["--set", "sql.memory=32MiB"]);
    let sql = node.connect().await;
    for table in ["a", "b"] {
        sql.run(&format!("CREATE TABLE {table} (k int, note text)")).await;
        let note = format!("repeat(md5('{table}' || n), 4)");
        sql.run(&format!("INSERT INTO {table} SELECT n, {note} FROM generate_series(1, 120000) n")).await;
    }
    sql.run("UPDATE a SET note = b.note FROM b WHERE a.k = b.k").await;
    assert_eq!(sql.one("SELECT count(*) FROM a WHERE note = repeat(md5('b' || k), 4)").await, "120000");
}

#[tokio::test]
async fn the_small_side_restricts_a_change_that_runs_at_the_gateway() {
    let cluster = ServerCluster::start(1, 3);
    let sql = cluster.connect().await;
    create_fleet(&sql).await;
    sql.run("ALTER TABLE readings ADD PRIMARY KEY (device, time)").await;
    let merge = "MERGE INTO readings r USING (SELECT id FROM devices WHERE name = 'd77') d ON r.device = d.id \
                 WHEN MATCHED THEN UPDATE SET power = -1";
    let plan = plan(&sql, merge).await;
    assert!(plan.contains("12 pruned"), "{plan}");
    assert_eq!(sql.one("SELECT count(*), min(device), max(device) FROM readings WHERE power = -1").await, "192|77|77");
}

#[tokio::test]
async fn joins_have_their_rows_while_a_data_node_is_lost() {
    let mut cluster = ServerCluster::start(1, 3);
    let sql = cluster.connect().await;
    sql.run("SET timescaledb.hypertable_replication_factor_default = 2").await;
    create_fleet(&sql).await;
    let rows = sql.rows(BY_REGION).await;
    let asking = async {
        for _ in 0..20 {
            assert_eq!(sql.rows(BY_REGION).await, rows);
        }
    };
    let killing = async {
        tokio::time::sleep(std::time::Duration::from_millis(30)).await;
        cluster.data[0].kill();
    };
    tokio::join!(asking, killing);
}

#[tokio::test]
async fn a_costly_broadcast_join_lets_writes_pass() {
    let node = ServerNode::start_with(&["--shards", "1"]);
    let (sql, other) = (node.connect().await, node.connect().await);
    sql.run("CREATE TABLE long AS SELECT md5(n::text) AS a FROM generate_series(1, 200000) n").await;
    sql.run("CREATE TABLE short AS SELECT n::text AS b FROM generate_series(1, 250) n").await;
    let costly = "SELECT count(*) FROM long JOIN short ON md5(md5(a || b)) = 'none'";
    assert!(sql.rows(&format!("EXPLAIN {costly}")).await.join("\n").contains("Placement: shards"));
    sql.run("SET statement_timeout = '3s'").await;
    let has_ended = std::cell::Cell::new(false);
    let writes = async {
        let mut count = 0;
        while !has_ended.get() {
            other.run("INSERT INTO long VALUES ('')").await;
            count += 1;
        }
        count
    };
    let ((sqlstate, _), count) = tokio::join!(sql.fail(costly).inspect(|_| has_ended.set(true)), writes);
    assert!(sqlstate == "57014" && count > 4, "{sqlstate} after {count} writes");
}
