//! Groups, windows and joins on the space key, which shards finish: their rows beside PostgreSQL's, and their plans.

use std::time::{Duration, Instant};

use crate::common::{PATIENCE, PostgresServer, ServerCluster, ServerNode, SessionPair, SqlClient, until};
use crate::joins::total;

const SCHEMA: &str = "
    SET timezone = 'UTC';
    CREATE TABLE r (time timestamptz NOT NULL, device int, v int, f float8, state text);
    CREATE TABLE a (time timestamptz NOT NULL, device int, level int);
    CREATE TABLE wide (time timestamptz NOT NULL, device bigint, v int);
    CREATE TABLE finer (time timestamptz NOT NULL, device int);
    CREATE TABLE p (device int, name text, since timestamptz)";
const HYPERTABLES: &str = "
    SELECT create_hypertable('r', 'time', 'device', 4, chunk_time_interval => interval '2 days');
    SELECT create_hypertable('a', 'time', 'device', 4, chunk_time_interval => interval '30 days');
    SELECT create_hypertable('wide', 'time', 'device', 4);
    SELECT create_hypertable('finer', 'time', 'device', 5);
    ALTER TABLE r SET (timescaledb.compress, timescaledb.compress_segmentby = 'device');
    ALTER TABLE a SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')";
/// No series has two rows with one time. Some devices are in only one of the tables, and some are NULL.
const ROWS: &str = "
    INSERT INTO r SELECT timestamptz '2024-01-01' + n / 10 * interval '1 hour', nullif(n % 10, 9),
        nullif(n * n / 7 % 12, 11), n * 37 % 101 / 4.0, 's' || n / 3 % 3 FROM generate_series(0, 719) n WHERE n % 13 > 0;
    INSERT INTO a SELECT timestamptz '2023-12-31 20:00' + n * interval '90 minutes', nullif(n * 5 % 12, 8), n % 4
        FROM generate_series(0, 55) n;
    INSERT INTO wide SELECT time, device, v FROM r WHERE v < 4;
    INSERT INTO finer SELECT time, device FROM r WHERE v < 4;
    INSERT INTO p SELECT nullif(n, 3), 'p' || n, timestamptz '2023-12-31 22:00' + nullif(n, 5) * interval '7 hours'
        FROM generate_series(0, 11) n";
const LATE_ROWS: &str = "
    INSERT INTO r SELECT timestamptz '2024-01-01 00:30' + n * interval '5 hours', n % 9, n % 7, n, 's1'
        FROM generate_series(0, 13) n";
/// PostgreSQL has no `time_bucket`.
const BUCKET: &str = "CREATE FUNCTION time_bucket(interval, timestamptz) RETURNS timestamptz LANGUAGE sql
    AS $$ SELECT date_bin($1, $2, '2000-01-03') $$";
const AROUND: &str = "SELECT a.level, sum(r.v) FROM a JOIN r ON r.device = a.device \
                      AND r.time BETWEEN a.time - interval '90 minutes' AND a.time GROUP BY 1";

async fn create(ours: SqlClient, postgres: &PostgresServer) -> SessionPair {
    let pair = SessionPair { ours, theirs: postgres.connect().await };
    tokio::join!(pair.ours.run(SCHEMA), pair.theirs.run(SCHEMA));
    tokio::join!(pair.ours.run(HYPERTABLES), pair.theirs.run(BUCKET));
    tokio::join!(pair.ours.run(ROWS), pair.theirs.run(ROWS));
    pair
}

async fn plan(sql: &SqlClient, query: &str) -> String {
    sql.rows(&format!("EXPLAIN ANALYZE {query}")).await.join("\n")
}

/// Compares the rows of all queries. With `checks_plans` also their plans, which come from the cache by then.
async fn check_all(pair: &SessionPair, checks_plans: bool) {
    let mut wrong = Vec::new();
    for line in include_str!("whole_slots.sql").lines().filter(|line| !line.starts_with("--")) {
        let (query, words) = line.split_once(" -- ").unwrap_or((line, ""));
        let (mut ours, mut theirs) = tokio::join!(pair.ours.rows(query), pair.theirs.rows(query));
        if !query.rsplit(')').next().is_some_and(|end| end.contains("ORDER BY")) {
            ours.sort();
            theirs.sort();
        }
        if ours != theirs {
            wrong.push(format!("{query}\n  Meridian:   {ours:?}\n  PostgreSQL: {theirs:?}"));
        } else if checks_plans && !words.is_empty() {
            let plan = plan(&pair.ours, query).await;
            let holds = |word: &str| word.strip_prefix('!').map_or(plan.contains(word), |word| !plan.contains(word));
            wrong.extend((!words.split(", ").all(holds)).then(|| format!("{line}\n{plan}")));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

async fn check_fresh_and_compressed(pair: &SessionPair) {
    pair.ours.run("SET meridian.enable_plan_cache = off").await;
    check_all(pair, true).await;
    pair.compress().await;
    pair.ours.run("SET meridian.enable_plan_cache = on").await;
    check_all(pair, true).await;
    // All scan strategies see the transaction's own rows.
    tokio::join!(pair.ours.run("BEGIN"), pair.theirs.run("BEGIN"));
    tokio::join!(pair.ours.run(LATE_ROWS), pair.theirs.run(LATE_ROWS));
    check_all(pair, false).await;
    tokio::join!(pair.ours.run("COMMIT"), pair.theirs.run("COMMIT"));
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn one_node_finishes_slots_with_postgresqls_rows() {
    let (node, postgres) = (ServerNode::start(), PostgresServer::start());
    let pair = create(node.connect().await, &postgres).await;
    check_fresh_and_compressed(&pair).await;

    // A chunk has the table's columns and slots, but only some of its rows.
    let chunk = pair.ours.rows("SELECT show_chunks('r')").await.remove(0);
    let joined = format!("SELECT count(*) FROM {chunk} x JOIN r y ON y.device = x.device AND y.time = x.time");
    assert_eq!(pair.ours.one(&joined).await, pair.ours.one(&format!("SELECT count(device) FROM {chunk}")).await);

    pair.ours.run("SET meridian.enable_leaves = off").await;
    for line in include_str!("whole_slots.sql").lines().filter(|line| !line.starts_with("--")) {
        let plan = pair.ours.rows(&format!("EXPLAIN {line}")).await.join("\n");
        assert!(!["whole slots", "As-Of Join", "Series Join"].iter().any(|word| plan.contains(word)), "{line}\n{plan}");
    }
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn three_nodes_finish_slots_and_send_one_row_for_each_group() {
    let (mut cluster, postgres) = (ServerCluster::start(1, 3), PostgresServer::start());
    let pair = create(cluster.connect().await, &postgres).await;
    check_fresh_and_compressed(&pair).await;
    let as_of = "SELECT level, sum((SELECT v FROM r WHERE r.device = a.device AND r.time <= a.time \
                 ORDER BY time DESC LIMIT 1)) FROM a GROUP BY 1";
    let busiest = "SELECT device, time_bucket('2 hours', time), sum(v) FROM r GROUP BY 1, 2 ORDER BY 3 DESC LIMIT 4";
    for query in [AROUND, as_of, busiest] {
        pair.ours.run(query).await;
        pair.ours.run(query).await;
        let plan = plan(&pair.ours, query).await;
        assert!(plan.contains("Plan Cache: hit") && (1..=3 * 4).contains(&total(&plan, "rows returned")), "{plan}");
    }
    cluster.assert_no_panic();
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn the_gateway_finishes_a_slot_that_is_spread_over_nodes() {
    let (mut cluster, postgres) = (ServerCluster::start(1, 2), PostgresServer::start());
    let pair = create(cluster.connect().await, &postgres).await;
    assert!(plan(&pair.ours, AROUND).await.contains("series join"));
    let chunk =
        "SELECT chunk_name, data_nodes[1] FROM timescaledb_information.chunks WHERE hypertable_name = 'r' LIMIT 1";
    let chunk = pair.ours.one(chunk).await;
    let (chunk, from) = chunk.split_once('|').unwrap();
    let to = if from == "dn1" { "dn2" } else { "dn1" };
    pair.ours.run(&format!("CALL move_chunk('_timescaledb_internal.{chunk}', '{from}', '{to}')")).await;
    let plan = plan(&pair.ours, AROUND).await;
    assert!(plan.contains("Series Join") && !plan.contains("series join"), "{plan}");
    check_all(&pair, false).await;
    cluster.assert_no_panic();
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn groups_and_joins_are_right_across_a_change_of_slots() {
    let (mut cluster, postgres) = (ServerCluster::start(1, 2), PostgresServer::start());
    let pair = create(cluster.connect().await, &postgres).await;
    let later = "
        INSERT INTO r SELECT time + interval '40 days', device, v, f, state FROM r;
        INSERT INTO a SELECT time + interval '40 days', device, level FROM a;
        INSERT INTO wide SELECT time + interval '40 days', device, v FROM wide;
        INSERT INTO finer SELECT time + interval '40 days', device FROM finer";
    // `finer` gets the slots that `r` had, and `r` those that `finer` had.
    pair.ours.run("SELECT set_number_partitions('r', 5); SELECT set_number_partitions('a', 5); SELECT set_number_partitions('finer', 4)").await;
    tokio::join!(pair.ours.run(later), pair.theirs.run(later));
    tokio::join!(pair.ours.run(LATE_ROWS), pair.theirs.run(LATE_ROWS));
    check_all(&pair, false).await;
    for (times, is_pushed) in [("> '2024-02-08'", true), ("< '2024-01-08'", true), ("IS NOT NULL", false)] {
        let query =
            AROUND.replace("GROUP BY 1", &format!("WHERE a.time {times} AND r.time {times} GROUP BY 1 ORDER BY 1"));
        assert_eq!(pair.ours.rows(&query).await, pair.theirs.rows(&query).await);
        let plan = plan(&pair.ours, &query).await;
        assert_eq!(plan.contains("series join"), is_pushed, "{plan}");
    }
    cluster.assert_no_panic();
}

/// A hypertable `m` with rows for the numbers `n` up to `count`.
async fn create_long(sql: &SqlClient, slots: u32, values: &str, count: u32) {
    sql.run("CREATE TABLE m (time int NOT NULL, device int, note text)").await;
    sql.run(&format!("SELECT create_hypertable('m', 'time', 'device', {slots}, chunk_time_interval => 1000000)")).await;
    sql.run(&format!("INSERT INTO m SELECT {values} FROM generate_series(1, {count}) n")).await;
}

#[tokio::test]
async fn slot_beyond_shard_memory_falls_back_to_the_gateway() {
    let cluster = ServerCluster::start_with(1, 2, &["--set", "data.scan_memory=8MiB"]);
    let sql = cluster.connect().await;
    create_long(&sql, 64, "n, n % 500, repeat('x', 1000) || n", 20_000).await;
    let groups = "SELECT device, note FROM m GROUP BY 1, 2 HAVING max(time) > 10";
    let count = format!("SELECT count(*) FROM ({groups}) t");
    let fitting = plan(&sql, &count).await;
    assert!(fitting.contains("whole slots") && !fitting.contains("retries"), "{fitting}");

    // One series has 12 MB.
    sql.run("INSERT INTO m SELECT n, 7, repeat('y', 1000) || n FROM generate_series(1, 12000) n").await;
    sql.run("CREATE TABLE o (time int NOT NULL, device int)").await;
    sql.run("SELECT create_hypertable('o', 'time', 'device', 64, chunk_time_interval => 1000000)").await;
    sql.run("INSERT INTO o SELECT n, 7 FROM generate_series(1, 12000) n").await;
    let pairs = "SELECT count(*), max(right(note, 5)) FROM o JOIN m ON m.device = o.device AND m.time = o.time + 1";
    for query in [&count, groups, pairs] {
        let plan = plan(&sql, query).await;
        assert!(plan.contains("whole slots") && total(&plan, "retries") == 1, "{plan}");
    }
    assert_eq!(sql.one(&count).await, "31980");
    assert_eq!(sql.rows(groups).await.len(), 31_980);
    assert_eq!(sql.one(pairs).await, "12023|yyyy9");

    // A few look-ups keep only their partners of the series.
    let nearest = "SELECT (SELECT right(note, 5) FROM m WHERE m.device = x.device AND m.time < x.time + 11900 \
                   ORDER BY time DESC LIMIT 1) FROM m x WHERE device = 7 AND time IN (1, 99) ORDER BY 1";
    let looked_up = plan(&sql, nearest).await;
    assert!(looked_up.contains("as-of join") && !looked_up.contains("retries"), "{looked_up}");
    assert_eq!(sql.rows(nearest).await, ["11900", "11998"]);
}

#[tokio::test]
async fn a_long_series_streams_through_a_window_and_few_outer_rows_read_few_inner_ones() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    create_long(&sql, 2, "n, CASE WHEN n % 100 = 0 THEN n / 100 % 5 ELSE 2 END, repeat('x', 100)", 40_000).await;
    let steps = "SELECT sum(time - before), max(n), max(length(note)) FROM (SELECT time, note, lag(time) OVER w AS before, \
                 row_number() OVER w AS n FROM m WINDOW w AS (PARTITION BY device ORDER BY time)) t";
    assert!(plan(&sql, steps).await.contains("window"));
    assert_eq!(sql.one(steps).await, "197998|39680|100");

    sql.run("ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')").await;
    sql.run("SELECT compress_chunk(c) FROM show_chunks('m') c").await;
    sql.run("CREATE TABLE p (device int, at int); INSERT INTO p VALUES (1, 700), (3, 900)").await;
    let nearest = "SELECT (SELECT time FROM m WHERE m.device = p.device AND time <= at ORDER BY time DESC LIMIT 1) \
                   FROM p ORDER BY 1";
    assert_eq!(sql.rows(nearest).await, ["600", "800"]);
    let plan = plan(&sql, nearest).await;
    assert_eq!(total(&plan, "rows returned"), 2 + 3, "{plan}");
}

#[tokio::test]
async fn many_outer_rows_read_only_the_inner_times_that_their_filter_allows() {
    let node = ServerNode::start_with(&["--set", "data.scan_memory=16MiB"]);
    let sql = node.connect().await;
    sql.run("CREATE TABLE m (time timestamptz NOT NULL, device int)").await;
    sql.run("SELECT create_hypertable('m', 'time', 'device', 1, chunk_time_interval => interval '1 day')").await;
    sql.run("ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')").await;
    sql.run(
        "INSERT INTO m SELECT timestamptz '2024-03-01' + n * interval '1 minute', device \
         FROM generate_series(0, 5 * 1440 - 1) n, generate_series(1, 100) device",
    )
    .await;
    sql.run("SELECT compress_chunk(c) FROM show_chunks('m') c").await;
    const DAY: u64 = 144_000;
    for (times, pairs, inner_days) in [
        ("b.time = a.time - interval '1 day'", DAY, 1),
        ("b.time = a.time + interval '24 hours'", DAY, 1),
        ("b.time = date_trunc('day', a.time)", DAY, 1),
        ("b.time BETWEEN a.time - interval '1 minute' AND a.time + interval '1 minute'", 3 * DAY, 3),
        ("b.time > a.time - interval '2 minutes' AND b.time < a.time", DAY, 2),
        // A month has no fixed length.
        ("b.time = a.time + interval '1 month -30 days'", DAY, 5),
    ] {
        let query = format!(
            "SELECT count(b.time) FROM m a LEFT JOIN m b ON b.device = a.device AND {times} \
             WHERE a.time >= '2024-03-04' AND a.time < '2024-03-05'"
        );
        assert_eq!(sql.one(&query).await, pairs.to_string(), "{query}");
        let plan = plan(&sql, &query).await;
        assert!(plan.contains("series join") && !plan.contains("retries"), "{plan}");
        assert!(total(&plan, "rows scanned") <= (1 + inner_days) * DAY, "{plan}");
    }
}

#[tokio::test]
async fn a_runaway_join_lets_writes_pass_and_ends_with_its_statement() {
    let cluster = ServerCluster::start(1, 1);
    let (sql, other) = (cluster.connect().await, cluster.connect().await);
    create_long(&sql, 2, "n, 1, NULL", 100_000).await;
    let endless = "SELECT count(*) FROM m x JOIN m y ON y.device = x.device AND x.time + y.time < 0";
    assert!(sql.rows(&format!("EXPLAIN {endless}")).await.join("\n").contains("series join"));
    let (pid, idle_ticks) = (sql.one("SELECT pg_backend_pid()").await, busy_ticks(&cluster.data[0]));
    let writes = async {
        until("the shard computes the join", || busy_ticks(&cluster.data[0]) > idle_ticks + 50).await;
        for _ in 0..3 {
            other.run("INSERT INTO m VALUES (0, 1)").await;
        }
        other.run(&format!("SELECT pg_cancel_backend({pid})")).await;
    };
    let ((sqlstate, _), ()) = tokio::join!(sql.fail(endless), writes);
    assert_eq!(sqlstate, "57014");

    // The join has ten billion pairs, so a shard that went on would never be idle.
    let deadline = Instant::now() + PATIENCE;
    loop {
        let before = busy_ticks(&cluster.data[0]);
        tokio::time::sleep(Duration::from_millis(500)).await;
        if busy_ticks(&cluster.data[0]) - before <= 2 {
            break;
        }
        assert!(Instant::now() < deadline, "the data node still computes");
    }
}

#[tokio::test]
async fn busy_aggregate_stops_with_its_statement() {
    let cluster = ServerCluster::start(1, 1);
    let sql = cluster.connect().await;
    create_long(&sql, 8, "n, n % 16, NULL", 100_000).await;
    let endless =
        "SELECT string_agg(md5(repeat(x.time::text, 400)), ',') FROM m x JOIN m y USING (device) GROUP BY x.time";
    sql.run("SET statement_timeout = '2s'").await;
    assert_eq!(sql.fail(endless).await.0, "57014");
    let (at_end, mut last) = (busy_ticks(&cluster.access[0]), 0);
    while busy_ticks(&cluster.access[0]) > last + 2 {
        last = busy_ticks(&cluster.access[0]);
        assert!(last - at_end < 150, "the access node still computes");
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}

/// Hundredths of a second for which a node has used a core.
fn busy_ticks(node: &ServerNode) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", node.process_id())).unwrap();
    stat.rsplit(") ").next().unwrap().split(' ').skip(11).take(2).map(|ticks| ticks.parse::<u64>().unwrap()).sum()
}
