//! A query reads in proportion to its answer, and not to its tables. The counters of EXPLAIN show what was read.

use crate::common::{ServerNode, SqlClient};

/// 40 chunks, each with 100 rows of each of 20 devices. `v` is unique.
const TABLES: &str = "CREATE TABLE m (time int NOT NULL, device int, v int);
    SELECT create_hypertable('m', 'time', chunk_time_interval => 100);
    ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
    INSERT INTO m SELECT t, d, t * 20 + d FROM generate_series(0, 3999) t, generate_series(0, 19) d;
    CREATE TABLE alarms AS SELECT 3990 + d / 2 AS time, d AS device FROM generate_series(0, 19) d";
const AS_OF_ALARMS: &str = "SELECT r.v FROM alarms a, LATERAL \
    (SELECT v FROM m WHERE device = a.device AND time <= a.time ORDER BY time DESC LIMIT 1) r";
const CHUNK_COUNT: u64 = 40;
const ROW_COUNT: u64 = 80_000;

#[tokio::test]
async fn queries_with_short_answers_read_little() {
    let node = ServerNode::start_with(&["--shards=1"]);
    let sql = node.connect().await;
    for statement in TABLES.split(';') {
        sql.run(statement).await;
    }
    sql.run("SELECT compress_chunk(c) FROM show_chunks('m') c").await;
    sql.run("ANALYZE").await;

    for query in [
        "SELECT v FROM m WHERE device = 3 ORDER BY time DESC LIMIT 1",
        "SELECT * FROM m ORDER BY time, device LIMIT 5",
        "SELECT min(time), max(time) FROM m WHERE device = 3",
    ] {
        let plan = analyze(&sql, query).await;
        let begun = add_up(&plan, "segments scanned") + add_up(&plan, "segments pruned");
        assert!((1..CHUNK_COUNT / 2).contains(&begun), "{plan}");
    }

    for query in [
        AS_OF_ALARMS,
        "SELECT r.v FROM m a, LATERAL \
         (SELECT v FROM m WHERE device = a.device AND time <= a.time ORDER BY time DESC LIMIT 1) r WHERE a.time >= 3990",
        "SELECT EXISTS (SELECT FROM m a JOIN m b ON a.v = b.v)",
    ] {
        let plan = analyze(&sql, query).await;
        assert!((1..ROW_COUNT / 2).contains(&add_up(&plan, "rows scanned")), "{plan}");
    }

    // No early row decides here.
    let late = "SELECT EXISTS (SELECT FROM m a JOIN m b ON a.v = b.v AND a.time + b.device = 4018)";
    assert_eq!(sql.one(late).await, "t");
    assert_eq!(sql.one(&late.replace("4018", "4019")).await, "f");

    for (query, operator) in [
        ("SELECT count(v) FROM generate_series(0, 999) s LEFT JOIN m ON m.time BETWEEN s AND s + 2", "Range "),
        ("SELECT device, sum(v) FROM m GROUP BY ROLLUP (time_bucket(1000, time), device)", "Bucket Scan"),
    ] {
        let plan = analyze(&sql, query).await;
        assert!(plan.contains(operator), "{plan}");
    }
}

/// Chunks that exist before their table's series are committed have no order that a plan could count on.
#[tokio::test]
async fn an_as_of_join_of_a_short_time_reads_little_of_unsorted_chunks() {
    let node = ServerNode::start_with(&["--shards=1"]);
    let sql = node.connect().await;
    sql.run(TABLES).await;
    sql.run("SELECT compress_chunk(c) FROM show_chunks('m') c").await;

    // The last partner of each device lies many chunks before its alarm.
    let distant = AS_OF_ALARMS.replace("time <= a.time", "time <= a.time AND time < 1000");
    assert_eq!(sql.one(&format!("SELECT sum(v) FROM ({distant}) s")).await, "399790");
    assert_eq!(sql.one(&format!("SELECT sum(v) FROM ({AS_OF_ALARMS}) s")).await, "1597990");

    // The queries above have cached the directories of series. Reading one counts all rows of its row group.
    let plan = analyze(&sql, AS_OF_ALARMS).await;
    assert!(!plan.contains("Merge Scan"), "{plan}");
    assert!((1..ROW_COUNT / 10).contains(&add_up(&plan, "rows scanned")), "{plan}");
}

#[tokio::test]
async fn keys_of_a_wider_type_read_only_their_rows() {
    let node = ServerNode::start_with(&["--shards=1"]);
    let sql = node.connect().await;
    sql.run("CREATE TABLE big (id int PRIMARY KEY, v int); CREATE TABLE staged (id bigint, v int)").await;
    sql.run("INSERT INTO big SELECT g, 0 FROM generate_series(1, 50000) g").await;
    // The third key would be the first if it lost its upper bits.
    sql.run("INSERT INTO staged VALUES (5, 1), (40000, 2), (4294967301, 4), (NULL, 8); ANALYZE").await;

    for (statement, count_and_sum) in [
        ("SELECT * FROM big b JOIN staged s ON b.id = s.id", "50000|0"),
        ("UPDATE big b SET v = b.v + s.v FROM staged s WHERE b.id = s.id", "50000|3"),
        ("UPDATE big b SET v = v + 1 WHERE id IN (SELECT id FROM staged)", "50000|5"),
        ("MERGE INTO big b USING staged s ON b.id = s.id WHEN MATCHED THEN UPDATE SET v = b.v + s.v", "50000|8"),
        ("DELETE FROM big b USING staged s WHERE b.id = s.id", "49998|0"),
    ] {
        let plan = analyze(&sql, statement).await;
        assert!((1..5000).contains(&add_up(&plan, "rows scanned")), "{plan}");
        assert_eq!(sql.one("SELECT count(*), sum(v) FROM big").await, count_and_sum, "{statement}");
    }
    assert_eq!(sql.one("SELECT count(*) FROM big b LEFT JOIN staged s ON b.id = s.id + 1").await, "49998");
}

async fn analyze(sql: &SqlClient, query: &str) -> String {
    sql.rows(&format!("EXPLAIN (ANALYZE, BUFFERS) {query}")).await.join("\n")
}

/// The sum of a counter, such as `rows scanned`, over the scans of a plan.
fn add_up(plan: &str, counter: &str) -> u64 {
    let counts = plan.split([',', '\n', ':']).filter_map(|part| part.strip_suffix(counter));
    counts.map(|count| count.trim().parse::<u64>().unwrap()).sum()
}
