//! Hypertables that nobody has tuned: the choice of their series, and the reads of their newest rows and labels.
//! A plain table with the same rows gives the expected answers.

use std::time::{Duration, Instant};

use crate::common::{LOG_DATA_STEPS, ServerNode, SqlClient, until};

const TICKS: &str = "timestamptz '2024-01-01' + i / 400 * interval '30 s'";
const ALL_DIFFERENT: &str = "timestamptz '2024-01-01' + i * interval '1 s'";

async fn load(sql: &SqlClient, table: &str, columns: &str, values: &str) {
    sql.run(&format!("CREATE TABLE {table} (time timestamptz NOT NULL, {columns})")).await;
    sql.run(&format!("SELECT create_hypertable('{table}', 'time')")).await;
    sql.run(&format!("INSERT INTO {table} SELECT {values} FROM generate_series(0::int8, 103999) i")).await;
}

async fn wait_for_layout(sql: &SqlClient, table: &str, layout: &str) {
    let query =
        format!("SELECT series_columns, reason FROM meridian_information.layouts WHERE hypertable_name = '{table}'");
    sql.wait_for(&query, &[layout]).await;
}

async fn rows_scanned(sql: &SqlClient, query: &str) -> u64 {
    let plan = sql.rows(&format!("EXPLAIN ANALYZE {query}")).await.join("\n");
    let (before, _) = plan.split_once(" rows scanned").expect(&plan);
    before.rsplit(' ').next().unwrap().parse().expect(&plan)
}

async fn assert_same(sql: &SqlClient, query: &str) {
    let expected = sql.rows(&query.replace("FROM t", "FROM plain")).await;
    for cache in ["cold", "warm"] {
        assert_eq!(sql.rows(query).await, expected, "{cache}: {query}");
    }
}

#[tokio::test]
async fn series_follow_from_keys_indexes_times_and_sizes() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    load(&sql, "noise", "kind int8, v float8", &format!("{ALL_DIFFERENT}, (random() * 500)::int8, random()")).await;
    load(&sql, "keyed", "site int8, device int8, PRIMARY KEY (time, device)", &format!("{TICKS}, i % 4, i % 400"))
        .await;
    wait_for_layout(&sql, "keyed", "{device}|unique key").await;
    load(
        &sql,
        "pairs",
        "id int8, host int8, metric int8, PRIMARY KEY (id, time)",
        &format!("{TICKS}, i, i / 8 % 50, i % 8"),
    )
    .await;
    wait_for_layout(&sql, "pairs", "{metric,host}|repeated times").await;
    // The supplier alone tells 99 % of the rows of one time apart, by chance.
    let sale = "timestamptz '2024-01-01' + i / 40 * interval '30 s', (random() * 3000)::int8, i / 8 % 5, i % 8";
    load(&sql, "sales", "supplier int8, shop int8, till int8", sale).await;
    wait_for_layout(&sql, "sales", "{shop,till}|repeated times").await;
    let price = "(i * i % 10007 % 50) ^ 7 + i / 5000";
    load(
        &sql,
        "trades",
        "symbol int8, bid float8, ask float8",
        &format!("{ALL_DIFFERENT}, i * i % 10007 % 50, {price}, {price} + 1"),
    )
    .await;
    wait_for_layout(&sql, "trades", "{symbol}|size").await;

    sql.run("CREATE INDEX ON noise (kind, time DESC)").await;
    wait_for_layout(&sql, "noise", "{kind}|index").await;
    sql.run("ALTER TABLE pairs DROP COLUMN host").await;
    assert_eq!(sql.one("SELECT count(*), sum(id) FROM pairs WHERE metric = 0").await, "13000|675948000");
    node.assert_no_panic();
}

#[tokio::test]
async fn rows_that_queries_keep_reading_are_flushed_in_series_order() {
    let node = ServerNode::start_with(&[LOG_DATA_STEPS]);
    let sql = node.connect().await;
    load(&sql, "t", "device int8, v int8", &format!("{TICKS}, i % 400, i * i % 1009")).await;

    wait_for_layout(&sql, "t", "{device}|repeated times").await;
    assert_memtable_knows_series(&node, &sql).await;
    sql.run("CREATE TABLE plain AS SELECT * FROM t").await;
    assert_newest_rows(&sql).await;

    let deadline = Instant::now() + Duration::from_secs(120);
    while rows_scanned(&sql, "SELECT sum(v) FROM t").await > 1000 {
        assert!(Instant::now() < deadline, "no statistics of series answer for the rows");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert_newest_rows(&sql).await;
    for table in ["t", "plain"] {
        sql.run(&format!("DELETE FROM {table} WHERE v = 4 OR (device < 3 AND time >= '2024-01-01 02:09')")).await;
        sql.run(&format!("UPDATE {table} SET v = -1 WHERE v = 9")).await;
    }
    assert_newest_rows(&sql).await;
    node.assert_no_panic();
}

#[tokio::test]
async fn a_key_does_not_hide_the_series_of_a_memtable() {
    let node = ServerNode::start_with(&[LOG_DATA_STEPS]);
    let sql = node.connect().await;
    let columns = "device int8, v int8, PRIMARY KEY (device, time)";
    load(&sql, "t", columns, &format!("{TICKS}, i % 400, i * i % 1009")).await;
    wait_for_layout(&sql, "t", "{device}|unique key").await;
    assert_memtable_knows_series(&node, &sql).await;
    let newest = "SELECT sum(v) FROM t WHERE device IN (7, 300) AND time >= '2024-01-01 02:05'";
    assert_eq!(rows_scanned(&sql, "SELECT sum(v) FROM t WHERE device IN (7, 300)").await, 520);

    sql.run("CREATE TABLE plain AS SELECT * FROM t").await;
    sql.run("BEGIN").await;
    for table in ["t", "plain"] {
        sql.run(&format!("UPDATE {table} SET v = v + 1 WHERE device = 7 AND time >= '2024-01-01 02:08'")).await;
        sql.run(&format!("DELETE FROM {table} WHERE device = 2 AND v % 2 = 0")).await;
    }
    assert_same(&sql, newest).await;
    sql.run("COMMIT").await;
    assert_same(&sql, newest).await;
    assert_newest_rows(&sql).await;
}

async fn assert_memtable_knows_series(node: &ServerNode, sql: &SqlClient) {
    // The shard learns of the layout after the gateway. Repeated whole reads would flush the memtable.
    until("the shards know the series", || node.log().contains("has_series=true")).await;
    let one_series = "SELECT sum(v) FROM t WHERE device = 7";
    assert_eq!(rows_scanned(sql, one_series).await, 260, "the memtable knows its series");
}

async fn assert_newest_rows(sql: &SqlClient) {
    for query in [
        "SELECT * FROM t ORDER BY time DESC, device LIMIT 20",
        "SELECT * FROM t WHERE v < 30 ORDER BY time, device DESC LIMIT 900",
        "SELECT * FROM t WHERE device = 2 ORDER BY time DESC LIMIT 3",
        "SELECT device, last(v, time) FROM t WHERE device % 100 = 1 GROUP BY 1 ORDER BY 1",
        "SELECT device, sum(v) FROM t WHERE time >= '2024-01-01 02:05' GROUP BY 1 ORDER BY 1",
        "SELECT count(*), sum(v * device) FROM t WHERE time BETWEEN '2024-01-01 02:06' AND '2024-01-01 02:08'",
        "SELECT time_bucket('1 day', time), count(*), sum(v), min(v) FROM t GROUP BY 1",
    ] {
        assert_same(sql, query).await;
    }
}

#[tokio::test]
async fn first_rows_and_top_groups_span_batches_segments_and_shards() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE plain (time timestamptz NOT NULL, device text, v float8); CREATE TABLE t (LIKE plain)").await;
    sql.run("SELECT create_hypertable('t', 'time', 'device', 2)").await;
    sql.run("ALTER TABLE t SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')").await;
    // Each batch is too long to be merged with the next. The newest and the oldest rows arrive in the middle.
    for batch in [3, 4, 7, 0, 1, 2, 5, 6] {
        let rows = format!(
            "SELECT {ALL_DIFFERENT}, nullif(repeat('x', i % 20), 'x'), i % 1009 \
             FROM generate_series({batch} * 5000, {batch} * 5000 + 4999) i"
        );
        sql.run(&format!("INSERT INTO t {rows}; INSERT INTO plain {rows}")).await;
        if batch == 4 {
            sql.run("SELECT compress_chunk(c) FROM show_chunks('t') c").await;
        }
    }
    // A batch with a deleted row reaches the aggregate beside the leaf's groups.
    for deleted in [-1, 1008] {
        sql.run(&format!("DELETE FROM t WHERE v = {deleted}; DELETE FROM plain WHERE v = {deleted}")).await;
        for query in [
            "SELECT * FROM t WHERE device = '' ORDER BY time DESC LIMIT 1",
            "SELECT * FROM t WHERE device = 'xx' ORDER BY time LIMIT 700",
            "SELECT * FROM t ORDER BY v DESC, time LIMIT 50",
            "SELECT device, sum(v), count(*) FROM t GROUP BY 1 ORDER BY 2, 1 LIMIT 15",
            "SELECT DISTINCT ON (device) * FROM t ORDER BY device, time DESC",
            "SELECT time_bucket('7 min', time), sum(v) FROM t WHERE device = 'xx' GROUP BY 1 ORDER BY 1",
            "SELECT time_bucket('7 min', time), device, max(v) FROM t GROUP BY 1, 2 ORDER BY 1, 2",
        ] {
            assert_same(&sql, query).await;
        }
    }
    node.assert_no_panic();
}

#[tokio::test]
async fn a_cached_top_n_reads_past_negative_zero() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (time timestamptz NOT NULL, k float8, id int); SELECT create_hypertable('t', 'time')")
        .await;
    sql.run(
        "INSERT INTO t SELECT '2024-01-01', (CASE i WHEN 2 THEN '-0' ELSE '0' END)::float8, i \
         FROM generate_series(2, 3000) i",
    )
    .await;
    sql.run("INSERT INTO t VALUES ('2024-01-01', 0, 1)").await;
    for _ in 0..4 {
        assert_eq!(sql.one("SELECT id FROM t WHERE k = 0 ORDER BY k, id LIMIT 1").await, "1");
    }
}

#[tokio::test]
async fn equality_with_zero_keeps_both_zeros_apart() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    for (table, float) in [("doubles", "float8"), ("reals", "float4")] {
        sql.run(&format!("CREATE TABLE {table} (k {float}, id int)")).await;
        sql.run(&format!("INSERT INTO {table} VALUES (0, 1), ('-0', 2), (0, 3), (1, 0), (NULL, 0)")).await;
        for condition in ["k = 0", "'-0' = k", "k = 1 - 1", "k IN (0)", "k BETWEEN 0 AND 0", "k = 0 AND id > 0"] {
            let rows = format!("FROM {table} WHERE {condition}");
            let twice = format!("SELECT k, id {rows} UNION ALL SELECT k, id + 10 {rows}");
            for (query, answer) in [
                (format!("SELECT id {rows} ORDER BY atan2(k, -1), id LIMIT 1"), "2"),
                (format!("SELECT id {rows} ORDER BY k::text, id LIMIT 1"), "2"),
                (format!("SELECT max(r) FROM (SELECT rank() OVER (PARTITION BY k::text ORDER BY id) r {rows}) s"), "2"),
                (format!("SELECT id FROM ({twice}) s ORDER BY k, id LIMIT 1"), "1"),
            ] {
                // The later runs take a cached plan.
                for run in 0..3 {
                    assert_eq!(sql.one(&query).await, answer, "run {run} of {query}");
                }
            }
        }
    }
}

#[tokio::test]
async fn equal_float_columns_keep_both_zeros_apart() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    for (table, float) in [("doubles", "float8"), ("reals", "float4")] {
        sql.run(&format!("CREATE TABLE {table} (k {float}, j {float}, id int)")).await;
        sql.run(&format!("INSERT INTO {table} VALUES (0, 0, 1), (0, '-0', 2), (0, 0, 3), (1, 2, 0), (NULL, 3, 0)"))
            .await;
        for rows in [
            format!("{table} WHERE k = j"),
            format!("{table} WHERE j = k AND id > 0"),
            format!("(SELECT k FROM {table} WHERE id = 1) a JOIN (SELECT j, id FROM {table}) b ON k = j"),
            format!("(SELECT k FROM {table} WHERE id = 1) a, (SELECT j, id FROM {table}) b WHERE j = k"),
            format!(
                "(SELECT k FROM {table} WHERE id = 1) a JOIN (SELECT j, id FROM {table}) b ON k IS NOT DISTINCT FROM j"
            ),
            format!("(SELECT '0'::{float} k, j, id FROM {table} OFFSET 0) s WHERE k = j"),
        ] {
            for query in [
                format!("SELECT id FROM {rows} ORDER BY k::text, j::text, id LIMIT 1"),
                format!("SELECT id FROM {rows} ORDER BY atan2(k, -1), atan2(j, -1), id LIMIT 1"),
                format!(
                    "SELECT max(r) FROM (SELECT rank() OVER (PARTITION BY k::text, j::text ORDER BY id) r FROM {rows}) s"
                ),
            ] {
                // The later runs take a cached plan.
                for run in 0..3 {
                    assert_eq!(sql.one(&query).await, "2", "run {run} of {query}");
                }
            }
        }
    }
}

#[tokio::test]
async fn an_outer_zero_keeps_its_sign_above_the_groups_of_a_subquery() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE u (id int, d float8, r float4, a float8[])").await;
    sql.run("INSERT INTO u VALUES (1, '-0', '-0', '{-0}'), (2, 0, 0, '{0}'), (3, '-0', '-0', '{-0}')").await;
    for zero in ["u.d", "u.r", "u.a[1]"] {
        for subquery in [
            format!("SELECT {zero}::text || count(*) / 3 FROM u v WHERE v.id > {zero}"),
            format!("SELECT {zero}::text || count(*) + 1 FROM u v WHERE v.id < {zero}"),
            format!("SELECT {zero}::text || min(v.id) FROM u v WHERE v.id > {zero} GROUP BY v.id / 9"),
            format!("SELECT {zero}::text || n FROM (SELECT DISTINCT v.id / 9 + 1 n FROM u v WHERE v.id > {zero}) s"),
        ] {
            let query = format!("SELECT string_agg(({subquery}), ' ' ORDER BY id) FROM u");
            assert_eq!(sql.one(&query).await, "-01 01 -01", "{query}");
        }
    }
}

#[tokio::test]
async fn label_index_matches_a_scan() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(
        "CREATE TABLE t (time timestamptz NOT NULL, labels jsonb, v int8) \
             WITH (tsdb.hypertable, tsdb.partition_column = 'time', tsdb.segmentby = 'labels')",
    )
    .await;
    sql.run(
        r#"INSERT INTO t SELECT timestamptz '2024-01-01' + i * interval '1 s', labels::jsonb, 1 << n::int
        FROM generate_series(1, 60) i, unnest(ARRAY['{"a": "1"}', '{"a": 1}', '{"a": 1.0, "b": "x"}', '{"b": "1"}',
            '{"a": "x\"y"}', '{"a": [1], "b": "x"}', '{"a": null}', '{"a": "null"}', '{}', '["a"]', NULL])
        WITH ORDINALITY s(labels, n)"#,
    )
    .await;
    sql.run("CREATE TABLE plain AS SELECT * FROM t").await;
    assert_eq!(rows_scanned(&sql, "SELECT v FROM t WHERE labels ->> 'b' = '1'").await, 60);
    assert_label_matches(&sql).await;
    sql.run("SELECT compress_chunk(c) FROM show_chunks('t') c").await;
    assert_label_matches(&sql).await;
}

async fn assert_label_matches(sql: &SqlClient) {
    for condition in [
        "labels ->> 'a' = '1'",
        "labels ->> 'a' <> '1'",
        "'null' = labels ->> 'a'",
        "labels ->> 'a' = '1' OR labels ->> 'b' = 'x'",
        "labels ->> 'a' = '1' OR labels ? 'b'",
        "labels ->> 0 = 'a'",
        "labels ->> 'a' NOT IN ('1', '2', '3', '4')",
        r#"labels ->> 'a' IN ('x"y', '[1]', '1.0', '')"#,
        r#"labels @> '{"a": 1, "b": "x"}'"#,
        r#"labels @> '{"a": "1"}'"#,
        r#"labels <@ '{"a": "1"}'"#,
        "labels @> '{}'",
    ] {
        assert_same(sql, &format!("SELECT sum(v) FROM t WHERE {condition}")).await;
        assert_same(sql, &format!("SELECT v FROM t WHERE {condition} ORDER BY 1")).await;
        assert_same(sql, &format!("SELECT last(v, time) FROM t WHERE {condition} GROUP BY labels ORDER BY 1")).await;
    }
}
