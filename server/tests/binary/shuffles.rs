//! Joins, groups, windows and sorts that run on all data nodes. The access node's own answer is the oracle here.
//! `scenarios.rs` and `random_queries.rs` compare shuffles with PostgreSQL.

use std::time::Duration;

use meridian_proto::release::NEXT_RELEASE_VARIABLE;
use nix::sys::signal::Signal;

use crate::common::{ServerCluster, SqlClient, rows_three_times, sqlstate_of};

const GROUPS: &str = "SELECT job, count(*), sum(v) FROM a GROUP BY 1 ORDER BY 1";
/// All its rows have one key, so one lane tries 400 million pairs.
const ENDLESS: &str = "SELECT count(*) FROM a x JOIN a y ON x.job * 0 = y.job * 0 AND md5(x.tag || y.tag) = ''";

/// Each has a total order, and a part that is shuffled.
const QUERIES: &[&str] = &[
    GROUPS,
    "SELECT DISTINCT tag FROM a ORDER BY 1",
    "SELECT DISTINCT ON (job) job, time, v FROM a ORDER BY job, v DESC, time",
    "SELECT count(DISTINCT job) FROM a",
    "SELECT v % 3, count(DISTINCT job), count(DISTINCT tag) FROM a GROUP BY 1 ORDER BY 1",
    "SELECT v % 5, percentile_cont(0.9) WITHIN GROUP (ORDER BY job) FROM a GROUP BY 1 ORDER BY 1",
    "SELECT job, string_agg(tag, ',' ORDER BY time) FROM a GROUP BY 1 ORDER BY 1",
    "SELECT job, v % 2, count(*) FROM a GROUP BY ROLLUP (1, 2) ORDER BY 1, 2, 3",
    "SELECT time, v - lag(v) OVER (PARTITION BY job ORDER BY time) FROM a ORDER BY 1",
    "SELECT time, rank() OVER (PARTITION BY job % 7 ORDER BY v), sum(v) OVER (PARTITION BY tag) FROM a ORDER BY 1",
    "SELECT tag, max(job + nullif(v % 3, 0)) OVER (PARTITION BY tag ORDER BY time), time FROM a ORDER BY 1, 3",
    "SELECT v FROM a ORDER BY tag DESC, time",
    "SELECT time_bucket('1 hour', time), tag FROM a ORDER BY time",
    "SELECT v, date_trunc('hour', time), tag FROM a ORDER BY v, time",
    "SELECT tag, v FROM a ORDER BY v > 50, time OFFSET 15000 LIMIT 5",
    "SELECT a.time, b.time FROM a JOIN b USING (job) ORDER BY a.v DESC, 1, 2 OFFSET 11000 LIMIT 5",
    "SELECT count(*), sum(a.v - b.v) FROM a JOIN b USING (job)",
    "SELECT a.time, b.time FROM a LEFT JOIN b ON a.job = b.job AND a.v < b.v ORDER BY 1, 2",
    "SELECT a.time, b.time FROM a FULL JOIN b ON a.job = b.job + 1 ORDER BY 1, 2",
    "SELECT time FROM a WHERE EXISTS (SELECT FROM b WHERE b.job = a.job AND b.v > a.v) ORDER BY 1",
    "SELECT time FROM b WHERE NOT EXISTS (SELECT FROM a WHERE b.tag = a.tag) ORDER BY 1",
    "SELECT job, count(*) FROM a JOIN b USING (job) JOIN a c USING (job) GROUP BY 1 ORDER BY 1",
    "SELECT job, count(*) FROM (SELECT job FROM a UNION ALL SELECT job + 1 FROM b) u GROUP BY 1 ORDER BY 1",
];

/// Two tables by device. A tenth of the jobs is NULL.
async fn create_tables(sql: &SqlClient) {
    for (table, row_count, tag_count) in [("a", 20_000, 3000), ("b", 8000, 4000)] {
        sql.run(&format!(
            "CREATE TABLE {table} (time timestamptz NOT NULL, device int NOT NULL, job bigint, tag text, v int);
             SELECT create_distributed_hypertable('{table}', 'time', 'device', 6, replication_factor => 2);
             INSERT INTO {table} SELECT TIMESTAMPTZ '2024-01-02' + n * INTERVAL '1 s', n % 50,
                 CASE WHEN n % 10 > 0 THEN n * 7919 % 5003 END, 'tag ' || n % {tag_count}, n % 97
             FROM generate_series(1, {row_count}) n;
             ANALYZE {table}"
        ))
        .await;
    }
}

async fn start(flags: &[&str]) -> (ServerCluster, SqlClient) {
    let cluster = ServerCluster::start_shuffling(flags).await;
    let sql = cluster.connect().await;
    create_tables(&sql).await;
    (cluster, sql)
}

async fn plan_of(sql: &SqlClient, query: &str) -> String {
    sql.rows(&format!("EXPLAIN (ANALYZE, COSTS OFF) {query}")).await.join("\n")
}

/// The plan of a query that has run on the data nodes to its end.
async fn shuffled_plan_of(sql: &SqlClient, query: &str) -> String {
    let plan = plan_of(sql, query).await;
    assert!(plan.contains("Sent By: dn3") && !plan.contains("Taken Back"), "{query}\n{plan}");
    plan
}

async fn unshuffled_rows(sql: &SqlClient, query: &str) -> Vec<String> {
    sql.run("SET meridian.enable_shuffle = off").await;
    let rows = sql.rows(query).await;
    sql.run("RESET meridian.enable_shuffle").await;
    rows
}

async fn assert_shuffled_alike(sql: &SqlClient, query: &str) {
    shuffled_plan_of(sql, query).await;
    let expected = unshuffled_rows(sql, query).await;
    assert!(!expected.is_empty(), "{query}");
    assert!(sql.rows(query).await == expected, "{query}");
}

#[tokio::test]
async fn shuffled_queries_have_the_answers_of_the_access_node() {
    let (mut cluster, sql) = start(&[]).await;
    for query in QUERIES {
        assert_shuffled_alike(&sql, query).await;
    }

    for setting in ["meridian.enable_shuffle = off", "meridian.shuffle_threshold = 100000"] {
        sql.run(&format!("BEGIN; SET LOCAL {setting}")).await;
        assert!(!plan_of(&sql, GROUPS).await.contains("Gather"), "{setting}");
        sql.run("COMMIT").await;
    }

    // Lanes would sort and send nearly all rows, among which the access node only has to select.
    assert!(!plan_of(&sql, "SELECT tag, v FROM a ORDER BY v, time OFFSET 15000 LIMIT 5").await.contains("Gather"));

    let (state, message) = sql.fail("SELECT job, 1 / (count(*) - count(*)) FROM a GROUP BY 1").await;
    assert_eq!((state.as_str(), message.as_str()), ("22012", "division by zero"));
    assert_eq!(sql.fail("SELECT max(a.v + b.v + 2147483600) FROM a JOIN b USING (job)").await.0, "22003");
    cluster.assert_no_shuffle_failed();
    cluster.assert_no_panic();
}

#[tokio::test]
async fn the_branches_of_a_union_stay_sorted_by_their_labels() {
    let (cluster, sql) = start(&[]).await;
    let rows = "SELECT 'x' AS label, job, v FROM a UNION ALL SELECT 'w', job, v + 1 FROM a";
    let sorted = format!("SELECT label, u.v + b.v FROM ({rows}) u JOIN b USING (job) ORDER BY 1, 2");

    for query in [format!("{sorted} OFFSET 1"), format!("{sorted} LIMIT 5"), sorted] {
        shuffled_plan_of(&sql, &query).await;
        assert!(sql.rows(&query).await == unshuffled_rows(&sql, &query).await, "{query}");
    }
    cluster.assert_no_shuffle_failed();
}

#[tokio::test]
async fn a_shuffle_reads_the_snapshot_the_own_rows_and_the_policies_of_its_statement() {
    let (cluster, sql) = start(&[]).await;
    let before = sql.rows(GROUPS).await;

    sql.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM a").await;
    cluster.connect().await.run("DELETE FROM a WHERE v = 3").await;
    assert!(sql.rows(GROUPS).await == before);

    sql.run("INSERT INTO a VALUES ('2024-01-02', 1, -1, 'own', 5); UPDATE a SET v = 1000 WHERE v = 4").await;
    assert_eq!(sql.rows(GROUPS).await[0], "-1|1|5");
    assert_shuffled_alike(&sql, GROUPS).await;
    sql.run("ROLLBACK").await;

    sql.run(
        "CREATE ROLE reader; GRANT SELECT ON a TO reader; ALTER TABLE a ENABLE ROW LEVEL SECURITY;
         CREATE POLICY few ON a USING (job < 3); SET ROLE reader",
    )
    .await;
    let distinct = "SELECT DISTINCT job FROM a ORDER BY 1";
    assert_eq!(rows_three_times(&sql, distinct).await.unwrap(), ["0", "1", "2"]);
    cluster.assert_no_shuffle_failed();
}

#[tokio::test]
async fn a_join_spills_within_the_limit_of_its_role() {
    let (cluster, sql) = start(&[]).await;
    sql.run("CREATE ROLE small LOGIN SUPERUSER; ALTER ROLE small SET meridian.role_memory = '20MB'").await;
    let small = SqlClient::try_connect_as(cluster.access[0].sql_port(), "small", "meridian").await.unwrap();

    // Each side has 60 MB, and half of them have one key.
    let side =
        "(SELECT CASE WHEN v % 2 = 0 THEN time END AS time, repeat(tag, 400) AS long FROM a GROUP BY a.time, v, tag)";
    let query = format!("SELECT count(*), sum(length(x.long || y.long)) FROM {side} x FULL JOIN {side} y USING (time)");
    let plan = shuffled_plan_of(&small, &query).await;
    assert!(plan.contains("Bytes Spilled"), "{plan}");
    assert_eq!(small.rows(&query).await, unshuffled_rows(&sql, &query).await);
}

#[tokio::test]
async fn a_join_that_spills_on_the_access_node_keeps_the_order_of_labels() {
    let (cluster, sql) = start(&[]).await;
    sql.run("CREATE ROLE small LOGIN SUPERUSER; ALTER ROLE small SET meridian.role_memory = '20MB'").await;
    let small = SqlClient::try_connect_as(cluster.access[0].sql_port(), "small", "meridian").await.unwrap();
    small.run("SET meridian.enable_shuffle = off").await;

    let joined = "FROM (SELECT 'x' AS label, time, tag FROM a UNION ALL SELECT 'w', time, tag || '.' FROM a) u
        JOIN (SELECT time, repeat(tag, 100) AS long FROM a GROUP BY time, tag) z USING (time)";
    for query in [
        format!("SELECT label, length(z.long || u.tag) {joined} ORDER BY 1, 2"),
        format!("SELECT label, length(z.long || u.tag) {joined} ORDER BY 1, 2 LIMIT 5"),
        format!("SELECT label {joined} WHERE z.long <> u.tag ORDER BY 1 LIMIT 15000"),
        format!("SELECT DISTINCT ON (time) label, length(z.long || u.tag) {joined} ORDER BY time, label"),
        format!("SELECT string_agg(label, '' ORDER BY label) {joined} WHERE z.long <> u.tag"),
    ] {
        let plan = plan_of(&small, &query).await;
        assert!(plan.contains("Merge Join"), "{plan}");
        assert!(small.rows(&query).await == unshuffled_rows(&sql, &query).await, "{query}");
    }
}

#[tokio::test]
async fn a_timeout_ends_the_tasks_on_all_nodes() {
    let (mut cluster, sql) = start(&["--set", "sql.threads=1"]).await;
    sql.run("SET statement_timeout = '1s'").await;
    assert_eq!(sql.fail(ENDLESS).await.0, "57014");

    // A task that ran on would keep its node's only thread.
    sql.run("RESET statement_timeout").await;
    assert_shuffled_alike(&sql, GROUPS).await;
    cluster.assert_no_panic();
}

#[tokio::test]
async fn a_lost_node_gives_all_rows_or_an_error() {
    let (mut cluster, sql) = start(&[]).await;
    let expected = sql.rows(GROUPS).await;

    // Far more rows than the buffers between the nodes hold.
    let reader = cluster.connect().await;
    reader.run("BEGIN; DECLARE pairs CURSOR FOR SELECT x.tag, y.tag FROM a x JOIN a y USING (v)").await;
    assert_eq!(reader.rows("FETCH 10 FROM pairs").await.len(), 10);

    cluster.data[1].signal(Signal::SIGSTOP);
    assert!(sql.rows(GROUPS).await == expected);
    assert!(cluster.access[0].log().contains("a shuffle has failed"));
    let error = reader.try_rows("MOVE ALL FROM pairs").await.unwrap_err();
    assert_eq!(sqlstate_of(&error), "57P03");

    cluster.data[1].kill();
    let plan = shuffled_plan_of(&sql, GROUPS).await;
    assert!(plan.contains("Data Nodes: dn1, dn3"), "{plan}");
    assert!(sql.rows(GROUPS).await == expected);
}

#[tokio::test]
async fn mixed_releases_shuffle_nothing() {
    let (mut cluster, sql) = start(&[]).await;
    let expected = sql.rows(GROUPS).await;

    let node = &mut cluster.data[0];
    assert_eq!(node.stop(), Some(0));
    let mut command = node.command();
    command.env(NEXT_RELEASE_VARIABLE, "1");
    node.run_command(command);
    cluster.wait_ready();

    while plan_of(&sql, GROUPS).await.contains("Gather") {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(sql.rows(GROUPS).await == expected);
}

/// Runs an INSERT, whose rows must not pass through the access node.
async fn insert_on_data_nodes(sql: &SqlClient, insert: &str) {
    let plan = shuffled_plan_of(sql, insert).await;
    assert!(plan.contains("Inserted By: data nodes"), "{plan}");

    let gather = plan.lines().find(|line| line.contains("Gather")).unwrap();
    let row_count = gather.split("rows=").nth(1).unwrap().split([' ', '.']).next().unwrap();
    assert!(row_count.parse::<u32>().unwrap() < 100, "{plan}");
}

async fn create_copy(sql: &SqlClient) {
    sql.run(
        "CREATE TABLE copy (time timestamptz NOT NULL, job bigint, tag varchar(8), v int CHECK (v < 1000),
             kind text DEFAULT 'new', twice int GENERATED ALWAYS AS (v * 2) STORED);
         SELECT create_distributed_hypertable('copy', 'time', 'job', 4, chunk_time_interval => INTERVAL '1 hour',
             replication_factor => 2)",
    )
    .await;
}

#[tokio::test]
async fn data_nodes_insert_the_rows_that_they_compute() {
    let (mut cluster, sql) = start(&[]).await;
    create_copy(&sql).await;

    let copy = "INSERT INTO copy (v, time, job, tag) SELECT v, time, job, tag FROM a";
    let expected = sql.rows("SELECT time, job, tag, v, 'new', v * 2 FROM a ORDER BY 1").await;
    insert_on_data_nodes(&sql, copy).await;
    assert!(sql.rows("SELECT * FROM copy ORDER BY 1").await == expected);

    // The statement does not read its own rows, and they are part of its transaction.
    sql.run("BEGIN; INSERT INTO copy (time) VALUES ('2024-01-02'); SAVEPOINT before").await;
    insert_on_data_nodes(&sql, "INSERT INTO copy (time, job) SELECT time, job + 1 FROM copy").await;
    assert_eq!(sql.rows("SELECT count(*) FROM copy").await, ["40002"]);
    assert_eq!(cluster.connect().await.rows("SELECT count(*) FROM copy").await, ["20000"]);
    sql.run("ROLLBACK TO before; DELETE FROM copy WHERE v IS NULL; COMMIT").await;

    for (values, state) in [
        ("time, tag, CASE WHEN job = 7 THEN 1000 END", "23514"),
        ("time, CASE WHEN job = 7 THEN tag || ' too long' END, v", "22001"),
        ("CASE WHEN job <> 7 THEN time END, tag, v", "23502"),
        ("time, tag, 1 / (job - 7)", "22012"),
    ] {
        assert_eq!(sql.fail(&format!("INSERT INTO copy (time, tag, v) SELECT {values} FROM a")).await.0, state);
    }
    assert!(sql.rows("SELECT * FROM copy ORDER BY 1").await == expected);

    let joined = "SELECT job, count(*), sum(a.v - b.v) FROM a JOIN b USING (job) GROUP BY 1";
    sql.run(&format!("CREATE TABLE sums AS {joined}")).await;
    let expected = unshuffled_rows(&sql, &format!("{joined} ORDER BY 1")).await;
    assert!(sql.rows("SELECT * FROM sums ORDER BY 1").await == expected);
    insert_on_data_nodes(&sql, &format!("INSERT INTO sums {joined}")).await;

    let buckets = "SELECT time_bucket('1 minute', time) AS minute, tag, sum(v) FROM a GROUP BY 1, 2";
    sql.run(&format!("CREATE MATERIALIZED VIEW minutes WITH (timescaledb.continuous) AS {buckets}")).await;
    let expected = unshuffled_rows(&sql, &format!("{buckets} ORDER BY 1, 2")).await;
    assert!(sql.rows("SELECT * FROM minutes ORDER BY 1, 2").await == expected);

    cluster.assert_no_shuffle_failed();
    cluster.assert_no_panic();
}

#[tokio::test]
async fn data_nodes_apply_domains_and_stable_defaults() {
    let (cluster, sql) = start(&[]).await;
    sql.run(
        "CREATE DOMAIN price AS numeric(6, 2) NOT NULL CHECK (VALUE >= 0);
         CREATE DOMAIN stamp AS timestamptz DEFAULT now();
         CREATE TABLE prices (time timestamptz NOT NULL, device int, third price, loaded stamp,
             source text DEFAULT current_setting('application_name'));
         SELECT create_distributed_hypertable('prices', 'time', 'device', 6, replication_factor => 2)",
    )
    .await;

    sql.run("BEGIN; SET LOCAL application_name = 'loader'").await;
    insert_on_data_nodes(&sql, "INSERT INTO prices SELECT time, device, v / 3.0 FROM a").await;
    let expected = sql.rows("SELECT time, device, round(v / 3.0, 2), now(), 'loader' FROM a ORDER BY 1").await;
    assert!(sql.rows("SELECT * FROM prices ORDER BY 1").await == expected);
    sql.run("COMMIT").await;

    for (value, state) in [("(v - 1) / 3.0", "23514"), ("nullif(v, 7) / 3.0", "23502"), ("v / 0.003", "22003")] {
        assert_eq!(sql.fail(&format!("INSERT INTO prices SELECT time, device, {value} FROM a")).await.0, state);
    }
    assert_eq!(sql.rows("SELECT count(*) FROM prices").await, ["20000"]);
    cluster.assert_no_shuffle_failed();
}

#[tokio::test]
async fn a_batch_of_long_rows_is_inserted_in_parts() {
    let (_cluster, sql) = start(&[]).await;
    sql.run("CREATE TABLE long_rows (time timestamptz NOT NULL, note text)").await;
    sql.run("SELECT create_hypertable('long_rows', 'time', 'note', 1)").await;

    // One batch has all 70 MB, and they belong to one chunk.
    let insert = "INSERT INTO long_rows
        SELECT time, repeat('x', 100000 + row_number() OVER (PARTITION BY v / 100 ORDER BY time)::int)
        FROM a WHERE time <= TIMESTAMPTZ '2024-01-02' + INTERVAL '700 s'";
    for setting in ["on", "off"] {
        sql.run(&format!("SET meridian.enable_shuffle = {setting}; TRUNCATE long_rows")).await;
        sql.run(insert).await;
        assert_eq!(sql.rows("SELECT count(*), sum(length(note)) FROM long_rows").await, ["700|70245350"]);
    }
}

#[tokio::test]
async fn data_nodes_compare_the_rows_of_a_refresh() {
    let (mut cluster, sql) = start(&["--set", "log.filter=info,meridian_planner_physical::shuffle=debug"]).await;
    // The groups lie in whole slots, so where rows are stored, only the comparison needs a second stage.
    let count_comparisons = || cluster.access[0].log().matches("starting a shuffle stages=2").count();

    // The select list leaves out a key, so there are equal rows. Some values are equal only by SQL's rules.
    let buckets = "SELECT time_bucket('10 minutes', time) AS minute, count(*) AS n, min(v) % 3 AS low,
            CASE WHEN max(v) < 1000 THEN 1.0::numeric ELSE '1.00'::numeric END AS one,
            (500 - max(v)) * 0::float8 AS zero, nullif(min(device) % 2, 0) || ' odd' AS note, ARRAY[min(v) % 2, NULL] AS list
        FROM a GROUP BY 1, device";
    sql.run(&format!("CREATE MATERIALIZED VIEW minutes WITH (timescaledb.continuous) AS {buckets}")).await;
    let as_texts = |rows: &str| format!("SELECT m::text FROM {rows} m ORDER BY 1");

    for change in [
        "DELETE FROM a WHERE device = 7",
        "UPDATE a SET v = v + 3000 WHERE device = 8",
        "INSERT INTO a SELECT time, 60, job, tag, v FROM a WHERE device = 9",
        "INSERT INTO a SELECT time + INTERVAL '3 hours', device, job, tag, v FROM a",
        "DELETE FROM a",
    ] {
        sql.run(change).await;
        let expected = unshuffled_rows(&sql, &as_texts(&format!("({buckets})"))).await;
        for is_forced in [false, true] {
            let before = count_comparisons();
            let has_rows = sql.one("SELECT count(*) FROM minutes").await != "0";
            sql.run(&format!("CALL refresh_continuous_aggregate('minutes', NULL, NULL, force => {is_forced})")).await;
            assert!(!has_rows || count_comparisons() > before, "{change}");
            assert!(sql.rows(&as_texts("minutes")).await == expected, "{change}");
        }
    }
    cluster.assert_no_shuffle_failed();
    cluster.assert_no_panic();
}

#[tokio::test]
async fn an_insert_that_loses_a_node_writes_all_rows_or_none() {
    let (mut cluster, sql) = start(&[]).await;
    create_copy(&sql).await;

    // Some 400,000 rows, so each lane has further portions when the first chunk appears.
    let pairs = "FROM a x JOIN a y ON x.job % 1000 = y.job % 1000";
    let expected = sql.rows(&format!("SELECT count(*) {pairs}")).await;
    let insert = format!("INSERT INTO copy (time, job, kind) SELECT x.time, y.job, repeat(x.tag, 30) {pairs}");

    let watcher = cluster.connect().await;
    let kill = async {
        while watcher.rows("SELECT show_chunks('copy')").await.is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        cluster.data[1].kill();
    };
    let (inserted, ()) = tokio::join!(sql.try_rows(&insert), kill);

    // A read fails until the lost node's chunks have new primaries.
    let count = loop {
        match sql.try_rows("SELECT count(*) FROM copy").await {
            Ok(count) => break count,
            Err(error) => assert_eq!(sqlstate_of(&error), "57P03"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    match inserted {
        Ok(_) => assert_eq!(count, expected),
        Err(error) => {
            assert_eq!(sqlstate_of(&error), "57P03");
            assert_eq!(count, ["0"]);
        }
    }
}
