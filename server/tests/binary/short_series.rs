//! A space key with few rows for each value: groups and joins use hash tables, while long series keep their operators.

use std::time::{Duration, Instant};

use crate::common::{PATIENCE, ServerNode};

#[tokio::test]
async fn only_long_series_are_grouped_and_joined_one_by_one() {
    let node = ServerNode::start();
    let (sql, old) = (node.connect().await, node.connect().await);
    for (table, key, rows) in [("items", "n / 3", 105_000), ("readings", "n % 50", 105_000), ("devices", "n", 50)] {
        sql.run(&format!("CREATE TABLE {table} (time timestamptz NOT NULL, id int, v int)")).await;
        sql.run(&format!("SELECT create_hypertable('{table}', 'time', 'id', 2)")).await;
        if table == "items" {
            old.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM items").await;
        }
        sql.run(&format!(
            "INSERT INTO {table} SELECT timestamptz '2024-01-01' + n * interval '1 s', {key}, 1 \
             FROM generate_series(0, {rows} - 1) n"
        ))
        .await;
    }
    // An analyze at this snapshot would find no keys, and so take the series for long.
    old.run("SELECT id, max(v) FROM items GROUP BY 1").await;
    // With costs, EXPLAIN would analyze the tables itself.
    let plan = async |query: &str| sql.rows(&format!("EXPLAIN (COSTS OFF) {query}")).await.join("\n");
    let deadline = Instant::now() + PATIENCE;
    while plan("SELECT id, sum(v) FROM items GROUP BY 1").await.contains("Bucket Scan") {
        assert!(Instant::now() < deadline, "a GROUP BY collects statistics");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    sql.run("ANALYZE").await;
    assert!(plan("SELECT id, avg(v) FROM readings GROUP BY 1").await.contains("Bucket Scan"));
    for (join, is_by_series, count) in [
        ("items a JOIN items b USING (id)", false, "315000"),
        ("items a JOIN items b ON a.id = b.id AND b.time >= a.time", true, "210000"),
        ("readings a JOIN readings b USING (id, time)", true, "105000"),
        ("devices a JOIN readings b USING (id)", false, "105000"),
        ("devices a JOIN readings b USING (id, time)", true, "50"),
        ("devices a JOIN devices b USING (id)", true, "50"),
    ] {
        let query = format!("SELECT count(*) FROM {join}");
        let plan = plan(&query).await;
        assert_eq!(plan.contains("Series Join"), is_by_series, "{plan}");
        assert_eq!(sql.one(&query).await, count, "{query}");
    }
}

#[tokio::test]
async fn a_range_join_on_another_column_stays_a_series_join_when_series_are_chosen() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE m (time int NOT NULL, device int, site int); CREATE INDEX ON m (device, time)").await;
    sql.run("SELECT create_hypertable('m', by_range('time', 1000000))").await;
    sql.run("CREATE TABLE visits (site int, since int, upto int)").await;
    sql.run("INSERT INTO visits VALUES (1, 0, 9), (1, 50, 69)").await;
    let query = "SELECT count(*) FROM visits v JOIN m ON m.site = v.site AND m.time BETWEEN since AND upto \
                 WHERE m.site = 1";
    for (times, series) in [("0, 99", "{}"), ("100, 120000", "{device}")] {
        sql.run(&format!("INSERT INTO m SELECT n, n % 50, n % 2 FROM generate_series({times}) n")).await;
        sql.wait_for("SELECT series_columns FROM meridian_information.layouts", &[series]).await;
        let plan = sql.rows(&format!("EXPLAIN {query}")).await.join("\n");
        assert!(plan.contains("Series Join"), "{series}\n{plan}");
        assert_eq!(sql.one(query).await, "15");
    }
}
