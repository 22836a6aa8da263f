//! The second attempt of a statement that has failed on a value: when it is made, and what it reads and holds.

use crate::common::{ServerNode, SqlClient, sqlstate_of};

/// 25 batches of rows, of which each has devices of its own. The bad values are in the last one.
const READINGS: &str = "
    CREATE TABLE r AS SELECT i / 10 AS device, (i <> 199990)::int AS v, CASE i WHEN 199990 THEN 2147483647 ELSE 1 END AS big
        FROM generate_series(0, 199999) i;
    CREATE TABLE d AS SELECT i AS id, 1 AS weight FROM generate_series(0, 19999) i";

/// A condition that holds for all rows of `r`. It fails on the bad value within its subquery.
const DIVIDES: &str = "EXISTS (SELECT FROM d WHERE id = device AND weight / v > 0)";
/// Runs for a failing row: the first attempt, five growing batches, and 14 halvings of a batch's devices.
const RUNS_MAX: u64 = 20;

async fn scans_so_far(sql: &SqlClient) -> u64 {
    sql.one("SELECT seq_scan FROM pg_stat_user_tables WHERE relname = 'd'").await.parse().unwrap()
}

/// The only value or the SQLSTATE of a query, and the number of its scans of `d`.
async fn count_scans(sql: &SqlClient, query: &str) -> (String, u64) {
    let before = scans_so_far(sql).await;
    let answer = sql.try_rows(query).await.map_or_else(|error| sqlstate_of(&error), |rows| rows.join("; "));
    (answer, scans_so_far(sql).await - before)
}

async fn load_readings(node: &ServerNode) -> SqlClient {
    let sql = node.connect().await;
    sql.run(READINGS).await;
    // A join would otherwise scan its tables for their statistics.
    sql.run("ANALYZE r, d").await;
    sql
}

/// Like [`load_readings`], but `r` returns its rows in order, which a table does not promise.
async fn load_ordered_readings(node: &ServerNode) -> SqlClient {
    let sql = node.connect().await;
    sql.run(
        "CREATE VIEW r AS SELECT i / 10 AS device, (i <> 199990)::int AS v FROM generate_series(0, 199999) i OFFSET 0;
         CREATE TABLE d AS SELECT i AS id, 1 AS weight FROM generate_series(0, 19999) i;
         ANALYZE d",
    )
    .await;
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
async fn batches_grow_below_a_limit_and_only_its_rows_fail() {
    let node = ServerNode::start();
    let sql = load_ordered_readings(&node).await;
    let (_, scans_of_one_run) = count_scans(&sql, "SELECT sum(weight) FROM d").await;

    sql.run("CREATE FUNCTION same(n int) RETURNS int LANGUAGE sql STABLE AS 'SELECT n'").await;
    let exists = "EXISTS (SELECT FROM d WHERE id = device)";
    for (query, expected, runs_max) in [
        (format!("SELECT device FROM r WHERE {exists} AND 100 / v + device < 0 LIMIT 1"), "22012", 6),
        (format!("SELECT random() FROM r WHERE {DIVIDES} OFFSET 199990 LIMIT 1"), "22012", RUNS_MAX),
        (
            format!("SELECT device FROM r WHERE same(device) >= 0 AND {DIVIDES} OFFSET 199989 LIMIT 1"),
            "19998",
            2 * RUNS_MAX,
        ),
        (format!("SELECT 100 / v FROM r WHERE {exists} OFFSET 199990 LIMIT 5"), "22012", 6),
        (format!("SELECT device FROM r WHERE {DIVIDES} OFFSET 199989 LIMIT 1"), "19998", RUNS_MAX),
        (format!("SELECT device FROM r WHERE {DIVIDES} OFFSET 199989 LIMIT 2"), "22012", RUNS_MAX),
        (format!("(SELECT device FROM r WHERE {DIVIDES}) UNION ALL SELECT 0 OFFSET 199989 LIMIT 1"), "19998", RUNS_MAX),
    ] {
        let (answer, scans) = count_scans(&sql, &query).await;
        assert_eq!(answer, expected, "{query}");
        assert!(scans <= runs_max * scans_of_one_run, "{scans} scans: {query}");
    }
}

#[tokio::test]
async fn batches_grow_in_a_cursor_which_returns_all_rows_before_the_failing_one() {
    let node = ServerNode::start();
    let sql = load_ordered_readings(&node).await;
    let (_, scans_of_one_run) = count_scans(&sql, "SELECT sum(weight) FROM d").await;

    for query in [
        format!("SELECT device FROM r WHERE {DIVIDES}"),
        format!("SELECT device + (random() > 2)::int FROM r WHERE {DIVIDES}"),
        "SELECT (SELECT id / v FROM d WHERE id = device) FROM r".to_owned(),
        "SELECT device FROM r WHERE EXISTS (SELECT FROM d WHERE id = device) AND 100 / v + device > 0".to_owned(),
    ] {
        let before = scans_so_far(&sql).await;
        sql.run(&format!("BEGIN; DECLARE c CURSOR FOR {query}; MOVE 199989 IN c")).await;
        assert_eq!(sql.one("FETCH c").await, "19998", "{query}");
        assert_eq!(sql.fail("FETCH c").await.0, "22012", "{query}");
        sql.run("ROLLBACK").await;

        // The cursor's own plan and its reserve each look for the row.
        let scans = scans_so_far(&sql).await - before;
        assert!(scans <= 2 * RUNS_MAX * scans_of_one_run, "{scans} scans: {query}");
    }
}

#[tokio::test]
async fn a_grown_batch_keeps_its_rows_before_other_errors_of_values() {
    let node = ServerNode::start();
    let sql = load_ordered_readings(&node).await;

    for (failing, sqlstate) in [
        ("current_setting(CASE v WHEN 0 THEN 'nosuch' ELSE 'timezone' END)", "42704"),
        ("length(repeat('x', (1 - v) * 2000000000))", "54000"),
    ] {
        let query = format!("SELECT {failing}, (SELECT 100 / weight FROM d WHERE id = device) FROM r");
        sql.run(&format!("BEGIN; DECLARE c CURSOR FOR {query}; MOVE 199989 IN c; FETCH c")).await;
        assert_eq!(sql.fail("FETCH c").await.0, sqlstate, "{query}");
        sql.run("ROLLBACK").await;
    }
}

#[tokio::test]
async fn batches_grow_in_a_portal_with_a_row_limit() {
    let node = ServerNode::start();
    let sql = load_ordered_readings(&node).await;
    let (_, scans_of_one_run) = count_scans(&sql, "SELECT sum(weight) FROM d").await;

    let before = scans_so_far(&sql).await;
    let mut reader = node.connect().await;
    let transaction = reader.client.transaction().await.unwrap();
    let query = format!("SELECT device FROM r WHERE {DIVIDES}");
    let portal = transaction.bind(query.as_str(), &[]).await.unwrap();
    let error = loop {
        match transaction.query_portal(&portal, 10_000).await {
            Ok(rows) => assert_eq!(rows.len(), 10_000),
            Err(error) => break error,
        }
    };
    assert_eq!(sqlstate_of(&error), "22012");

    let scans = scans_so_far(&sql).await - before;
    assert!(scans <= RUNS_MAX * scans_of_one_run, "{scans} scans");
}

#[tokio::test]
async fn a_cursor_reads_ahead_by_a_few_times_its_rows_and_not_at_all_from_a_recursion() {
    let node = ServerNode::start();
    let sql = load_ordered_readings(&node).await;

    // Row 10,000 lies in the second batch, which is four times the first.
    sql.run("CREATE SEQUENCE calls").await;
    let counting = format!("SELECT nextval('calls'), (SELECT id / v FROM d WHERE id = device) FROM r WHERE {DIVIDES}");
    sql.run(&format!("BEGIN; DECLARE c CURSOR FOR {counting}; MOVE 10000 IN c; COMMIT")).await;
    let call_count: u64 = sql.one("SELECT currval('calls')").await.parse().unwrap();
    assert!(call_count <= 5 * 8192, "{call_count} calls");

    let endless = "WITH RECURSIVE t (device, v) AS (SELECT 1, 1 UNION ALL SELECT device + 1, 1 FROM t)";
    let first_rows = format!("{endless} SELECT device FROM t WHERE device < 4 AND {DIVIDES} LIMIT 3");
    sql.run(&format!("SET statement_timeout = '60s'; BEGIN; DECLARE c CURSOR FOR {first_rows}")).await;
    assert_eq!(sql.rows("FETCH 3 FROM c").await, ["1", "2", "3"]);
}

#[tokio::test]
async fn a_subquery_runs_once_for_arguments_that_recur_in_later_batches() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(
        "CREATE VIEW r AS SELECT i % 10000 AS device, 1 AS v FROM generate_series(0, 99999) i OFFSET 0;
         CREATE TABLE d AS SELECT i AS id, 1 AS weight FROM generate_series(0, 9999) i;
         ANALYZE d",
    )
    .await;
    let (_, scans_of_one_run) = count_scans(&sql, "SELECT sum(weight) FROM d").await;

    // The first two batches have all devices, and the third needs no run.
    let volatile = format!("SELECT device, random() < 2 FROM r WHERE {DIVIDES}");
    let moves = format!("BEGIN; DECLARE c CURSOR FOR {volatile}; MOVE 99999 IN c; FETCH c; COMMIT");
    let (answer, scans) = count_scans(&sql, &moves).await;
    assert_eq!(answer, "9999|t");
    assert!(scans <= 3 * scans_of_one_run, "{scans} scans");

    // Arguments that are equal may still differ.
    sql.run(
        "CREATE TABLE z AS SELECT x::float8 AS x, ARRAY[x::float8] AS xs FROM unnest(ARRAY['0', '-0', NULL, '0']) x;
         BEGIN;
         DECLARE c CURSOR FOR SELECT (SELECT concat(x, xs, 1 / weight) FROM d WHERE id = 1) FROM z",
    )
    .await;
    assert_eq!(sql.rows("FETCH ALL c").await, ["0{0}1", "-0{-0}1", "{NULL}1", "0{0}1"]);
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
