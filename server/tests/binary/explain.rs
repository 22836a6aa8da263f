//! EXPLAIN as a user of PostgreSQL reads it: SQL's spelling, measurements, formats, and statements that write.

use serde_json::Value;

use crate::common::{ServerCluster, ServerNode, SqlClient};

async fn fill(sql: &SqlClient) {
    sql.run("CREATE TABLE devices (id int PRIMARY KEY, name text, \"Limit\" float8)").await;
    sql.run("CREATE TABLE m (time timestamptz NOT NULL, device int, v float8, price numeric(15,2), free numeric, labels jsonb)")
        .await;
    sql.run("SELECT create_hypertable('m', 'time', 'device', 4, chunk_time_interval => interval '1 day')").await;
    sql.run("INSERT INTO devices SELECT n, 'd' || n, n FROM generate_series(0, 3) n").await;
    sql.run("INSERT INTO m SELECT timestamptz '2024-01-01Z' + n * interval '1 hour', n % 4, n, n, n, '{}' FROM generate_series(0, 47) n")
        .await;
}

async fn explain(sql: &SqlClient, statement: &str) -> String {
    sql.rows(&format!("EXPLAIN {statement}")).await.join("\n")
}

/// Queries with lines of their plans.
const SPELLED: &[(&str, &[&str])] = &[
    (
        "SELECT time_bucket('1 hour', time), count(*), sum(device) FROM m WHERE time >= '2024-01-01 06:00' \
         AND time < '2024-01-02' GROUP BY 1 ORDER BY 2 DESC, 1 NULLS FIRST",
        &[
            "Group Key: time_bucket('01:00:00'::interval, time)",
            "Aggregates: count(*), sum(device)",
            "Sort Key: count(*) DESC, time_bucket('01:00:00'::interval, time) NULLS FIRST",
            "Bounds: (time >= '2024-01-01 06:00:00+01'::timestamp with time zone) \
             AND (time < '2024-01-02 00:00:00+01'::timestamp with time zone)",
        ],
    ),
    (
        "SELECT v FROM m WHERE device <> 0 AND 10 / device > 2 AND labels ->> 'job' LIKE 'a_''%b'",
        &["(device <> 0) AND ((labels ->> 'job') LIKE 'a_''%b') AND ((10 / device) > 2))"],
    ),
    ("SELECT v FROM m WHERE free > 1.5 AND v > 4.55", &["(free > 1.5)", "Bounds: (v > 4.55)"]),
    (
        "SELECT sum(price * (1 - price) * (1 + price)) FROM m",
        &["Aggregates: sum(((price * (1 - price)) * (1 + price)))"],
    ),
    (
        "SELECT v, count(*) FILTER (WHERE free IS NULL) FROM m GROUP BY v",
        &["Group Key: v\n", "count(*) FILTER (WHERE (free IS NULL))"],
    ),
    (
        "SELECT avg(v) OVER (PARTITION BY free ORDER BY time RANGE interval '1 day' PRECEDING) FROM m",
        &["avg(v) OVER (PARTITION BY free ORDER BY time RANGE BETWEEN '1 day'::interval PRECEDING AND CURRENT ROW)"],
    ),
    (
        "SELECT name FROM devices d FULL JOIN m ON m.device = d.id AND m.v > d.\"Limit\"",
        &["Hash Full Join", "Hash Cond: (", "Join Filter: (m.v > devices.\"Limit\")", "Placement: "],
    ),
    ("SELECT a.v FROM m a FULL JOIN m b ON a.v = b.price", &["Chunk Scan on m m_1", "m_1."]),
    ("SELECT DISTINCT ON (device) device, v + 1 FROM m ORDER BY device, time DESC", &["First by: time DESC"]),
    ("SELECT v FROM m ORDER BY v LIMIT 2", &["->  Sort\n", "Pushed: top-N"]),
    (
        "SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY v) FROM m",
        &["percentile_cont(0.5) WITHIN GROUP (ORDER BY v)"],
    ),
    ("SELECT device, free, max(v) FROM m GROUP BY ROLLUP (1, 2)", &["Grouping Sets: "]),
    (
        "SELECT time_bucket_gapfill('1 day', time, '2024-01-01', '2024-01-05'), locf(avg(v)) FROM m GROUP BY 1 ORDER BY 2",
        &["GapFill"],
    ),
    ("SELECT unnest(ARRAY[n, 2]) FROM generate_series(1, 3) n UNION SELECT 1 ORDER BY 1", &["ProjectSet", "Append"]),
];

#[tokio::test]
async fn plans_are_spelled_in_sql() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    fill(&sql).await;
    sql.run("SET timezone = 'Europe/Berlin'").await;
    for (query, lines) in SPELLED {
        let plan = explain(&sql, &format!("(COSTS OFF) {query}")).await;
        assert!(lines.iter().all(|line| plan.contains(line)) && !plan.contains("cost="), "{query}\n{plan}");
        let plan = explain(&sql, &format!("(ANALYZE, VERBOSE) {query}")).await;
        assert!(
            plan.lines().next().is_some_and(|top| top.contains("  (cost=") && top.contains(") (actual time=")),
            "{plan}"
        );
        for foreign in ["@", "Utf8", "Int64", "Float64", "IntervalMonthDayNano", "Exec ", "Exec(", "\u{1}", "Some("] {
            assert!(!plan.contains(foreign), "{foreign:?} in {query}\n{plan}");
        }
    }
}

/// The first node of a type.
fn find<'a>(node: &'a Value, node_type: &str) -> Option<&'a Value> {
    let below = || node["Plans"].as_array()?.iter().find_map(|child| find(child, node_type));
    (node["Node Type"] == node_type).then_some(node).or_else(below)
}

async fn tree(sql: &SqlClient, statement: &str) -> Value {
    serde_json::from_str::<Value>(&explain(sql, &format!("(ANALYZE, FORMAT JSON) {statement}")).await).unwrap()[0]
        .clone()
}

#[tokio::test]
async fn json_has_postgresqls_keys_and_the_measurements_of_each_node() {
    let cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    fill(&sql).await;
    let prepared = sql.client.prepare("EXPLAIN (FORMAT JSON) SELECT 1").await.unwrap();
    assert_eq!(prepared.columns()[0].type_().name(), "json");

    let top = tree(&sql, "SELECT v::int % 3, count(*) FROM m WHERE v >= 12 GROUP BY 1").await;
    let plan = &top["Plan"];
    assert_eq!((&plan["Node Type"], &plan["Strategy"]), (&"Aggregate".into(), &"Hashed".into()), "{top:#}");
    assert_eq!((&plan["Actual Rows"], &plan["Actual Loops"]), (&3.into(), &1.into()), "{top:#}");
    let number = |value: &Value| value.as_f64().unwrap_or_else(|| panic!("{top:#}"));
    assert!(number(&plan["Startup Cost"]) <= number(&plan["Total Cost"]) && number(&plan["Plan Width"]) == 12.0);
    assert!(number(&plan["Actual Startup Time"]) <= number(&plan["Actual Total Time"]));
    assert!(number(&plan["Actual Total Time"]) <= number(&top["Execution Time"]) && plan["Group Key"].is_array());
    let (remote, leaf) = (find(plan, "Remote Scan").unwrap(), find(plan, "Chunk Scan").unwrap());
    let bytes: f64 = remote["Data Node"].as_array().unwrap().iter().map(|node| number(&node["bytes"])).sum();
    assert!(bytes > 0.0 && bytes == number(&top["Bytes Received"]), "{top:#}");
    assert_eq!(remote["Actual Rows"], remote["Plans"][0]["Actual Rows"]);
    assert!(leaf["Relation Name"] == "m" && number(&leaf["Actual Rows"]) >= 36.0, "{top:#}");

    let counted = "WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 5) SELECT * FROM r";
    let top = tree(&sql, counted).await;
    assert_eq!(top["Plan"]["Actual Rows"], 5, "{top:#}");
    assert_eq!(find(&top["Plan"], "WorkTable Scan").unwrap()["Actual Loops"], 5, "{top:#}");
}

#[tokio::test]
async fn operators_on_other_nodes_have_rows_and_times() {
    let cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    fill(&sql).await;
    let broadcast = "SELECT name, count(*) FROM m JOIN devices d ON d.id = m.device AND m.v > d.\"Limit\" + 10 \
                     WHERE v::int % 2 = 0 GROUP BY 1";
    let as_of = "SELECT count(b.v) FROM m a, LATERAL (SELECT v FROM m WHERE device = a.device AND time < a.time \
                 ORDER BY time DESC LIMIT 1) b";
    for (query, counts) in [(broadcast, &[("Hash Join", 18), ("Filter", 24)][..]), (as_of, &[("As-Of Join", 44)])] {
        let top = tree(&sql, query).await;
        let remote = find(&top["Plan"], "Remote Scan").unwrap();
        for (node_type, rows) in counts {
            assert_eq!(find(remote, node_type).map(|node| &node["Actual Rows"]), Some(&(*rows).into()), "{top:#}");
        }
        let mut rest = vec![remote];
        while let Some(node) = rest.pop() {
            assert!(node["Actual Total Time"].is_number(), "{node:#}");
            rest.extend(node["Plans"].as_array().into_iter().flatten());
        }
    }
}

#[tokio::test]
async fn series_from_several_shards_are_merged_in_whole_runs() {
    let cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE m (time timestamptz NOT NULL, device int, v int)").await;
    sql.run("SELECT create_hypertable('m', 'time', chunk_time_interval => interval '1 day')").await;
    sql.run("ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')").await;
    sql.run("INSERT INTO m SELECT timestamptz '2024-01-01Z' + n * interval '15 s', n % 10, n FROM generate_series(0, 19999) n")
        .await;
    sql.run("SELECT compress_chunk(c) FROM show_chunks('m') c").await;

    let steps = "SELECT sum(abs(step)) FROM (SELECT v - lag(v) OVER (PARTITION BY device ORDER BY time) step FROM m) t";
    assert_eq!(sql.one(steps).await, "199900");

    // The rows of the last shard with any need no merge.
    let top = tree(&sql, steps).await;
    let merge = find(&top["Plan"], "Merge Append").unwrap_or_else(|| panic!("{top:#}"));
    assert!(merge["Rows in Whole Runs"].as_u64() > Some(19_000), "{top:#}");
}

#[tokio::test]
async fn options_choose_what_is_shown() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    fill(&sql).await;
    sql.run("SET meridian.enable_plan_cache = off").await;
    let bare = sql.rows("EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF, SUMMARY OFF) SELECT 1").await;
    let refusal = "Not Cached: meridian.enable_plan_cache is off";
    assert_eq!(bare, ["Result (actual rows=1 loops=1)", "Plan Cache: miss", refusal]);
    for (options, part) in [
        ("VERBOSE", "Output: (m.v + 1)"),
        ("SUMMARY", "Planning Time: "),
        ("SETTINGS", "Settings: meridian.enable_plan_cache = 'off'"),
        ("ANALYZE, BUFFERS", " bytes read"),
        ("FORMAT YAML", "- Plan:\n    Node Type: \"Remote Scan\"\n"),
        ("FORMAT XML", "<Filter>(device &lt;&gt; 1)</Filter>"),
    ] {
        let query = "SELECT v + 1 FROM m WHERE device <> 1";
        let plan = explain(&sql, &format!("({options}) {query}")).await;
        assert!(plan.contains(part) && !explain(&sql, query).await.contains(part), "{options}\n{plan}");
    }
    for (options, sqlstate) in [("COSTS maybe", "42601"), ("COLOURS", "42601"), ("FORMAT csv", "22023")] {
        assert_eq!(sql.fail(&format!("EXPLAIN ({options}) SELECT 1")).await.0, sqlstate, "{options}");
    }
}

#[tokio::test]
async fn inserts_and_merges_write_only_under_analyze() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    fill(&sql).await;
    sql.run(
        "CREATE TABLE log (id int);
         CREATE FUNCTION logged() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO log SELECT NEW.id; RETURN NEW; END $$;
         CREATE TRIGGER logged AFTER INSERT ON devices FOR EACH ROW EXECUTE FUNCTION logged();
         PREPARE one (int) AS INSERT INTO devices VALUES ($1)",
    )
    .await;
    let merge = "MERGE INTO devices d USING (VALUES (0), (1), (30)) s (id) ON d.id = s.id \
        WHEN MATCHED AND s.id = 0 THEN DELETE WHEN MATCHED THEN UPDATE SET name = 'new' WHEN NOT MATCHED THEN INSERT VALUES (s.id)";
    for (statement, parts, written, count) in [
        (
            "INSERT INTO devices VALUES (3), (4) ON CONFLICT (id) DO NOTHING",
            &["Conflict Resolution: NOTHING", "Values Scan"][..],
            1,
            "5",
        ),
        (
            "INSERT INTO devices SELECT DISTINCT device + 10 FROM m RETURNING id",
            &["Insert on devices", "Remote Scan on m"],
            4,
            "9",
        ),
        ("EXECUTE one (20)", &["Insert on devices"], 1, "10"),
        (
            merge,
            &["Merge on devices", "->  Delete on devices", "->  Update on devices", "->  Insert on devices"],
            3,
            "10",
        ),
    ] {
        let before = sql.rows("SELECT * FROM devices ORDER BY id").await;
        let plan = explain(&sql, statement).await;
        assert!(parts.iter().all(|part| plan.contains(part)), "{statement}\n{plan}");
        assert_eq!(sql.rows("SELECT * FROM devices ORDER BY id").await, before);
        let plan = explain(&sql, &format!("(ANALYZE, COSTS OFF, TIMING OFF) {statement}")).await;
        assert!(parts.iter().all(|part| plan.contains(part)), "{statement}\n{plan}");
        assert!(
            plan.lines().next().unwrap().ends_with(&format!("on devices (actual rows={written} loops=1)")),
            "{plan}"
        );
        assert_eq!(sql.rows("SELECT count(*) FROM devices").await, [count]);
    }
    assert_eq!(sql.rows("SELECT count(*) FROM log").await, ["7"]);
    assert_eq!(sql.fail("EXPLAIN INSERT INTO devices (nothing) VALUES (1)").await.0, "42703");
    assert_eq!(sql.fail("EXPLAIN ANALYZE INSERT INTO devices VALUES (40), (1)").await.0, "23505");
    sql.run("BEGIN READ ONLY; EXPLAIN INSERT INTO devices VALUES (40)").await;
    assert_eq!(sql.fail("EXPLAIN ANALYZE INSERT INTO devices VALUES (40)").await.0, "25006");
    sql.run("ROLLBACK; CREATE ROLE reader; SET ROLE reader").await;
    assert_eq!(sql.fail("EXPLAIN INSERT INTO devices VALUES (40)").await.0, "42501");
}

#[tokio::test]
async fn networks_ranges_rows_and_locks_are_explained_in_sql() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE h (k int, ip inet, net cidr, ports int4range, share numrange)").await;
    sql.run("INSERT INTO h VALUES (1, '10.0.0.1', '10.0.0.0/8', '[1,9)', '[1,2)')").await;
    let merge = "MERGE INTO h USING h o ON h.k = o.k WHEN MATCHED THEN DELETE";
    for (statement, expected) in [
        ("SELECT k FROM h WHERE ip = '10.0.0.1'", "Bounds: (ip = '10.0.0.1'::inet)"),
        ("SELECT k FROM h WHERE net >> '10.0.0.1'", "(net >> '10.0.0.1'::inet)"),
        ("SELECT k FROM h WHERE ports && '[1,4)' AND ports @> 3", "(ports && '[1,4)'::int4range) AND (ports @> 3)"),
        ("SELECT k FROM h WHERE share = '[1,2)'", "(share = '[1,2)'::numrange)"),
        ("(VERBOSE) SELECT ROW(k, k + 1) FROM h", "ROW(h.k"),
        ("(ANALYZE, COSTS OFF, TIMING OFF) SELECT k FROM h FOR UPDATE", "LockRows (actual rows=1 "),
        ("SELECT k FROM h FOR SHARE SKIP LOCKED", "LockRows"),
        (merge, "Placement: shards, since"),
    ] {
        let plan = explain(&sql, statement).await;
        assert!(plan.contains(expected), "{statement}:\n{plan}");
    }
}
