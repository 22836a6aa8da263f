//! Gap filling over chunks on several nodes, on fresh and on compressed ones. The expected rows are worked out by hand.

// covers function: time_bucket_gapfill, locf, interpolate

use crate::common::{ServerCluster, ServerNode, SqlClient};

/// Three days of two devices. `a` has a value every twelve hours, but none on the second day; `b` has one on each day,
/// and one before the first.
const ROWS: &str = "2024-01-01 00:00Z,a,1\n\
                    2024-01-01 12:00Z,a,3\n\
                    2024-01-03 00:00Z,a,6\n\
                    2024-01-03 12:00Z,a,8\n\
                    2023-12-30 06:00Z,b,100\n\
                    2024-01-01 06:00Z,b,10\n\
                    2024-01-02 06:00Z,b,\n\
                    2024-01-03 06:00Z,b,30\n";

async fn create(sql: &SqlClient) {
    sql.run("CREATE TABLE m (time timestamptz NOT NULL, device text, v double precision)").await;
    sql.run("SELECT create_hypertable('m', 'time', 'device', 4, chunk_time_interval => INTERVAL '1 day')").await;
    sql.copy("COPY m FROM STDIN WITH (FORMAT csv)", ROWS).await.unwrap();
    sql.run("SET timezone = 'UTC'").await;
}

async fn check(sql: &SqlClient, query: &str, expected: &[&str]) {
    // Sent twice, since the plan may be cached.
    for _ in 0..2 {
        assert_eq!(sql.rows(query).await, expected, "{query}");
    }
}

async fn check_all(sql: &SqlClient) {
    let range = "time >= '2024-01-01' AND time < '2024-01-05'";
    check(
        sql,
        &format!(
            "SELECT day::date, device, a, l, i FROM (SELECT time_bucket_gapfill('1 day', time) AS day, device, \
             avg(v) AS a, locf(avg(v)) AS l, interpolate(avg(v)) AS i FROM m WHERE {range} GROUP BY 1, device) t \
             ORDER BY device, day"
        ),
        &[
            "2024-01-01|a|2|2|2",
            "2024-01-02|a|-|2|4.5",
            "2024-01-03|a|7|7|7",
            "2024-01-04|a|-|7|-",
            "2024-01-01|b|10|10|10",
            "2024-01-02|b|-|-|-",
            "2024-01-03|b|30|30|30",
            "2024-01-04|b|-|30|-",
        ],
    )
    .await;
    check(
        sql,
        &format!(
            "SELECT time_bucket_gapfill('12 hours', time) AS half, sum(v) FROM m WHERE {range} AND device = 'a' \
             GROUP BY half ORDER BY half DESC LIMIT 5"
        ),
        &[
            "2024-01-04 12:00:00+00|-",
            "2024-01-04 00:00:00+00|-",
            "2024-01-03 12:00:00+00|8",
            "2024-01-03 00:00:00+00|6",
            "2024-01-02 12:00:00+00|-",
        ],
    )
    .await;
    check(
        sql,
        "SELECT time_bucket_gapfill('6 hours', time, '2024-01-01', '2024-01-01 13:00') AS b, device, \
         locf(max(v), (SELECT o.v FROM m o WHERE o.device = m.device AND o.time < '2024-01-01' \
         ORDER BY o.time DESC LIMIT 1)) FROM m WHERE time BETWEEN '2024-01-01' AND '2024-01-01 13:00' \
         GROUP BY b, device ORDER BY device, b",
        &[
            "2024-01-01 00:00:00+00|a|1",
            "2024-01-01 06:00:00+00|a|1",
            "2024-01-01 12:00:00+00|a|3",
            "2024-01-01 00:00:00+00|b|100",
            "2024-01-01 06:00:00+00|b|10",
            "2024-01-01 12:00:00+00|b|10",
        ],
    )
    .await;
    let none =
        format!("SELECT time_bucket_gapfill('1 day', time), device FROM m WHERE {range} AND v < 0 GROUP BY 1, 2");
    check(sql, &none, &[]).await;
}

#[tokio::test]
async fn gaps_are_filled_on_fresh_and_on_compressed_chunks() {
    let mut cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    create(&sql).await;
    check_all(&sql).await;
    sql.run("ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')").await;
    assert!(!sql.rows("SELECT compress_chunk(c) FROM show_chunks('m') c").await.is_empty());
    check_all(&sql).await;

    assert!(plan(&sql, "device").await.contains("gap filling"));
    assert!(!plan(&sql, "length(device)").await.contains("gap filling"));
    // One day of a device moves away from its other days.
    let chunk = "SELECT chunk_name, data_nodes[1] FROM timescaledb_information.chunks WHERE range_start = '2024-01-02'";
    let chunk = sql.one(chunk).await;
    let (chunk, from) = chunk.split_once('|').unwrap();
    let to = if from == "dn1" { "dn2" } else { "dn1" };
    sql.run(&format!("CALL move_chunk('_timescaledb_internal.{chunk}', '{from}', '{to}')")).await;
    assert!(!plan(&sql, "device").await.contains("gap filling"));
    check_all(&sql).await;
    cluster.assert_no_panic();
}

async fn plan(sql: &SqlClient, group: &str) -> String {
    let bucket = "time_bucket_gapfill('1 day', time, '2024-01-01', '2024-01-05')";
    sql.rows(&format!("EXPLAIN ANALYZE SELECT {bucket}, locf(avg(v)) FROM m GROUP BY 1, {group}")).await.join("\n")
}

#[tokio::test]
async fn groups_that_exceed_a_shards_memory_are_filled_at_the_gateway() {
    let cluster = ServerCluster::start_with(1, 1, &["--set", "data.scan_memory=8MiB"]);
    let sql = cluster.connect().await;
    create(&sql).await;
    sql.run("INSERT INTO m SELECT '2024-01-02', repeat('x', 1000) || n, 1 FROM generate_series(1, 10000) n").await;
    let plan = plan(&sql, "device").await;
    assert!(plan.contains("gap filling") && plan.contains("1 retries"), "{plan}");
    let query = "SELECT count(*), sum(l) FROM (SELECT time_bucket_gapfill('1 day', time, '2024-01-01', '2024-01-05'), \
                 locf(avg(v)) AS l FROM m WHERE device > 'b' GROUP BY 1, device) t";
    assert_eq!(sql.one(query).await, "40000|30000");
}

#[tokio::test]
async fn gaps_are_filled_with_parameters_and_cancelled_in_time() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    create(&sql).await;
    let query = "SELECT count(*) FROM (SELECT time_bucket_gapfill('1 day', time, $1, $2) FROM m \
                 WHERE device = $3 GROUP BY 1) days";
    let day = |day: u64| std::time::UNIX_EPOCH + std::time::Duration::from_secs(day * 86_400);
    // 2024-01-01 is day 19,723. Device `a` has rows on two of the five days.
    let row = sql.client.query_one(query, &[&day(19_723), &day(19_728), &"a"]).await.unwrap();
    assert_eq!(row.get::<_, i64>(0), 5);
    // A range of microseconds has no end that anybody would see.
    sql.run("SET statement_timeout = '300ms'").await;
    for groups in ["1", "1, device"] {
        let endless = "SELECT time_bucket_gapfill('1 us', time, '2000-01-01', '2024-01-01') FROM m";
        assert_eq!(sql.fail(&format!("SELECT count(*) FROM ({endless} GROUP BY {groups}) x")).await.0, "57014");
    }
    sql.run("SET statement_timeout = 0").await;
    let (state, message) = sql.fail("SELECT time_bucket_gapfill('1 day', time) FROM m GROUP BY 1").await;
    let expected = "missing time_bucket_gapfill argument: could not infer start from WHERE clause";
    assert_eq!((state.as_str(), message.as_str()), ("22023", expected));
    node.assert_no_panic();
}
