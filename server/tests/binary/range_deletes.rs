//! A DELETE by a range of time writes one tombstone for each chunk, and deletes the same rows as any other (R85).

use crate::common::{ServerCluster, ServerNode, SqlClient, until};

/// Room for the hashes of some 4,000 rows. A larger DELETE succeeds only as a range.
const LITTLE_ROOM: [&str; 2] = ["--set", "data.deletion_memory=64KiB"];
const SUMMARY: &str = "SELECT count(*), min(n), max(n) FROM t";

/// Creates rows with the times from 0 to below `count`, in chunks of 50,000.
async fn create_numbered(sql: &SqlClient, count: u32) {
    sql.run("CREATE TABLE t (time bigint PRIMARY KEY, n int)").await;
    sql.run("SELECT create_hypertable('t', 'time', chunk_time_interval => 50000)").await;
    sql.run(&format!("INSERT INTO t SELECT n, n FROM generate_series(0, {count} - 1) n")).await;
}

async fn delete(sql: &SqlClient, condition: &str) -> u64 {
    sql.client.execute(&format!("DELETE FROM t WHERE {condition}"), &[]).await.unwrap()
}

#[tokio::test]
async fn a_range_needs_no_memory_for_its_rows_and_outlives_a_crash_and_a_purge() {
    let mut node = ServerNode::start_with(&[&LITTLE_ROOM[..], &["--set", "data.history=3s"]].concat());
    let sql = node.connect().await;
    create_numbered(&sql, 400_000).await;
    assert_eq!(sql.fail("DELETE FROM t WHERE time < 40000 AND n >= 0").await.0, "53200");
    assert_eq!(delete(&sql, "time > 9 AND time <= 389999").await, 389_990);

    // The keys are free again, and the tombstones miss later rows.
    sql.run("INSERT INTO t VALUES (10, -1), (200000, -2)").await;
    assert_eq!(sql.fail("INSERT INTO t VALUES (9, 0)").await.0, "23505");
    assert_eq!(sql.fail("INSERT INTO t VALUES (390000, 0)").await.0, "23505");
    let expected = ["10012|-2|399999"];
    assert_eq!(sql.rows(SUMMARY).await, expected);

    node.kill();
    node.run();
    node.wait_ready();
    let sql = node.connect().await;
    assert_eq!(sql.rows(SUMMARY).await, expected);
    until("the purge", || node.log().contains("removed deleted rows")).await;
    assert_eq!(sql.rows(SUMMARY).await, expected);
}

#[tokio::test]
async fn each_type_of_time_deletes_the_rows_that_a_query_selects() {
    let cluster = ServerCluster::start(1, 3);
    let sql = cluster.connect().await;
    for (kind, time, interval, conditions) in [
        ("int", "n / 4 - 5000", "3000", ["time < -2000", "time BETWEEN -1 AND 3000", "4000 <= time"]),
        (
            "date",
            "date '1969-12-01' + n / 1000",
            "INTERVAL '7 days'",
            ["time < '1969-12-14'", "time > '1969-12-20' AND time < '1970-01-05'", "time >= '1970-01-09 12:00'::date"],
        ),
        (
            "timestamptz",
            "timestamptz '2024-01-01Z' + n * INTERVAL '10 s'",
            "INTERVAL '1 day'",
            ["time <= '2024-01-03Z'", "time > '2024-01-04Z' AND device < 3", "true"],
        ),
    ] {
        sql.run(&format!("CREATE TABLE t (time {kind} NOT NULL, device int, n int)")).await;
        sql.run(&format!("SELECT create_hypertable('t', 'time', 'device', 3, chunk_time_interval => {interval})"))
            .await;
        let insert = |part| format!("INSERT INTO t SELECT {time}, n % 7, n FROM generate_series({part}, 59999, 2) n");
        sql.run(&insert(0)).await;
        sql.run("ALTER TABLE t SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')").await;
        sql.run("SELECT compress_chunk(c) FROM show_chunks('t') c").await;
        sql.run(&insert(1)).await;
        sql.run("DELETE FROM t WHERE n % 100 < 2").await;

        for condition in conditions {
            let selected = sql.one(&format!("SELECT count(*) FROM t WHERE {condition}")).await;
            let left = sql.rows(&format!("SELECT count(*), sum(n) FROM t WHERE NOT ({condition})")).await;
            assert_eq!(delete(&sql, condition).await.to_string(), selected, "{condition}");
            assert_eq!(sql.rows("SELECT count(*), sum(n) FROM t").await, left, "{condition}");
        }
        sql.run("DROP TABLE t").await;
    }
}

#[tokio::test]
async fn estimates_leave_out_the_rows_of_ranges() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    create_numbered(&sql, 50_000).await;
    let counts = "SELECT count(*), approximate_row_count('t') FROM t";

    assert_eq!(delete(&sql, "time < 15000").await, 15_000);
    assert_eq!(delete(&sql, "time < 30000").await, 15_000);
    sql.wait_for(counts, &["20000|20000"]).await;

    // Compression puts the deleted rows into one segment with later rows of their range.
    sql.run("INSERT INTO t SELECT n, n FROM generate_series(0, 4999) n").await;
    sql.run("ALTER TABLE t SET (timescaledb.compress); SELECT compress_chunk(c) FROM show_chunks('t') c").await;
    sql.wait_for(counts, &["25000|25000"]).await;
}

#[tokio::test]
async fn a_range_waits_only_for_its_own_rows() {
    let node = ServerNode::start();
    let (sql, other, observer) = (node.connect().await, node.connect().await, node.connect().await);
    create_numbered(&sql, 100_000).await;

    other.run("BEGIN; UPDATE t SET n = -1 WHERE time = 20000").await;
    assert_eq!(delete(&sql, "time < 20000").await, 20_000);
    other.run("COMMIT").await;

    // While the DELETE waits for a row of the second chunk, that row's holder can write to the first.
    other.run("BEGIN; SELECT FROM t WHERE time = 60000 FOR UPDATE").await;
    let write = async {
        observer.wait_for("SELECT count(*) > 0 FROM pg_locks WHERE NOT granted", &["t"]).await;
        other.run("INSERT INTO t VALUES (5, -5); UPDATE t SET n = -2 WHERE time = 60000; COMMIT").await;
    };
    let (deleted, ()) = tokio::join!(delete(&sql, "time < 70000"), write);
    assert_eq!(deleted, 50_000);
    assert_eq!(sql.rows(SUMMARY).await, ["30001|-5|99999"]);
}

#[tokio::test]
async fn an_older_snapshot_keeps_the_rows_and_cannot_change_them() {
    let node = ServerNode::start_with(&LITTLE_ROOM);
    let (sql, reader) = (node.connect().await, node.connect().await);
    create_numbered(&sql, 220_000).await;
    reader.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM t LIMIT 1").await;

    assert_eq!(delete(&sql, "time < 210000").await, 210_000);
    assert_eq!(reader.rows(SUMMARY).await, ["220000|0|219999"]);
    reader.run("UPDATE t SET n = 0 WHERE time = 210000").await;
    assert_eq!(reader.fail("UPDATE t SET n = 0 WHERE time = 209999").await.0, "40001");
}

#[tokio::test]
async fn a_refresh_follows_a_range() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    create_numbered(&sql, 200_000).await;
    sql.run("CREATE FUNCTION latest() RETURNS bigint STABLE LANGUAGE sql AS 'SELECT 200000::bigint'").await;
    sql.run("SELECT set_integer_now_func('t', 'latest')").await;
    sql.run(
        "CREATE MATERIALIZED VIEW counts WITH (timescaledb.continuous) AS
         SELECT time_bucket(25000, time) AS bucket, count(*) FROM t GROUP BY bucket",
    )
    .await;

    assert_eq!(delete(&sql, "time >= 30000 AND time < 160000").await, 130_000);
    sql.run("CALL refresh_continuous_aggregate('counts', NULL, NULL)").await;
    let expected = ["0|25000", "25000|5000", "150000|15000", "175000|25000"];
    assert_eq!(sql.rows("SELECT * FROM counts ORDER BY bucket").await, expected);
}
