//! The second attempt of a statement that has failed on a value: when it is made, and what it reads and holds.

use crate::common::{ServerNode, SqlClient, sqlstate_of};

/// 25 batches of rows, of which each has devices of its own. The bad values are in the last one.
const READINGS: &str = "
    CREATE TABLE r AS SELECT i / 10 AS device, (i <> 199990)::int AS v, CASE i WHEN 199990 THEN 2147483647 ELSE 1 END AS big
        FROM generate_series(0, 199999) i;
    CREATE TABLE d AS SELECT i AS id, 1 AS weight FROM generate_series(0, 19999) i";

/// The only value or the SQLSTATE of a query, and the number of its scans of `d`.
async fn count_scans(sql: &SqlClient, query: &str) -> (String, u64) {
    let counter = "SELECT seq_scan FROM pg_stat_user_tables WHERE relname = 'd'";
    let before: u64 = sql.one(counter).await.parse().unwrap();
    let answer = sql.try_rows(query).await.map_or_else(|error| sqlstate_of(&error), |rows| rows.join("; "));
    (answer, sql.one(counter).await.parse::<u64>().unwrap() - before)
}

async fn load_readings(node: &ServerNode) -> SqlClient {
    let sql = node.connect().await;
    sql.run(READINGS).await;
    // A join would otherwise scan its tables for their statistics.
    sql.run("ANALYZE r, d").await;
    sql
}

#[tokio::test]
async fn an_error_above_all_subqueries_stands_at_once() {
    let node = ServerNode::start();
    let sql = load_readings(&node).await;
    let (_, scans_of_one_run) = count_scans(&sql, "SELECT sum(weight) FROM d").await;

    for (query, sqlstate) in [
        ("SELECT sum(100 / v) FROM r WHERE device IN (SELECT id FROM d)", "22012"),
        ("SELECT sum(big + 1) FROM r WHERE device IN (SELECT id FROM d)", "22003"),
        ("SELECT 100 / v FROM r WHERE EXISTS (SELECT FROM d WHERE id = device) ORDER BY 1", "22012"),
        ("SELECT sum(100 / v) / (SELECT count(*) FROM d) FROM r", "22012"),
        ("SELECT device FROM r WHERE device IN (SELECT id FROM d) GROUP BY 1 ORDER BY sum(100 / v) LIMIT 3", "22012"),
        ("UPDATE r SET v = 100 / v WHERE device IN (SELECT id FROM d WHERE id > 19000)", "22012"),
    ] {
        let (answer, scans) = count_scans(&sql, query).await;
        assert_eq!(answer, sqlstate, "{query}");
        assert!(scans <= scans_of_one_run, "{scans} scans: {query}");
    }
}

#[tokio::test]
async fn a_second_attempt_runs_its_subquery_for_many_batches_at_once() {
    let node = ServerNode::start();
    let sql = load_readings(&node).await;
    let (_, scans_of_one_run) = count_scans(&sql, "SELECT sum(weight) FROM d").await;

    for (query, expected) in [
        ("SELECT count(*) FROM r WHERE EXISTS (SELECT FROM d WHERE id = device) AND 100 / v > 0", "22012"),
        (
            "SELECT count(*) FROM r WHERE v = 0 OR EXISTS (SELECT FROM d WHERE id = device AND weight + big > 0)",
            "200000",
        ),
        ("SELECT sum((SELECT weight FROM d WHERE id = device) / v) FROM r", "22012"),
    ] {
        let (answer, scans) = count_scans(&sql, query).await;
        assert_eq!(answer, expected, "{query}");
        // One run of the first attempt, and batches of 1, 4, 16 and 64 times the usual size.
        assert!(scans <= 5 * scans_of_one_run, "{scans} scans: {query}");
    }

    // One of many arguments fails within the subquery, and then one that OR excludes.
    let failing = "SELECT count(*) FROM r WHERE EXISTS (SELECT FROM d WHERE id = device AND 1 / (id - 15000) < 2)";
    assert_eq!(count_scans(&sql, failing).await.0, "22012");
    let excluded = "SELECT count(*) FROM r WHERE v = 0 OR big + 1 IN (SELECT id FROM d)";
    assert_eq!(count_scans(&sql, excluded).await.0, "200000");
}

#[tokio::test]
async fn volatile_results_larger_than_memory_skip_excluded_errors() {
    let node = ServerNode::start_with(&["--set", "sql.memory=32MiB"]);
    let sql = node.connect().await;
    sql.run(
        "CREATE TABLE m (id int, v int);
         INSERT INTO m SELECT i, CASE i WHEN 99000 THEN 2147483647 ELSE 1 END FROM generate_series(1, 100000) i;
         CREATE TABLE d AS SELECT generate_series(0, 99) AS v",
    )
    .await;
    let query = "SELECT id, repeat('x', 600), random() < 2 FROM m WHERE (v > 100 OR v + 1 IN (TABLE d))";
    // Without the failing row, the client gets the rows from the files.
    for (condition, count) in [("", 100_000), ("AND id < 90001", 90_000)] {
        let mut rows = sql.rows(&format!("{query} {condition}")).await;
        assert_eq!(rows.len(), count);
        rows.sort();
        rows.dedup();
        assert_eq!(rows.len(), count);
    }
}
