//! Functions of a time column in conditions and groups, long products of numerics, and functions of strings that
//! repeat. Plans compute these in other ways than they are written, and must still give PostgreSQL's rows.

use crate::common::{PostgresServer, ServerNode, SessionPair, SqlClient};

/// Every 50 minutes around clock changes in Berlin and on Lord Howe Island, and around one at 00:01 in St. John's.
const TIMES: &str = "
    INSERT INTO m SELECT t, n % 3, t AT TIME ZONE 'UTC', (t AT TIME ZONE 'UTC')::date, n
    FROM (SELECT first + n * interval '50 minutes' AS t, n FROM generate_series(0, 150) n,
        (VALUES (timestamptz '2024-03-29Z'), ('2024-04-04Z'), ('2024-10-25Z'), ('2006-10-27Z'), ('1969-12-29Z')) v (first)) s;
    INSERT INTO m VALUES ('2024-01-01Z', 0, 'infinity', 'infinity', -1), ('2024-01-01Z', 0, '-infinity', '-infinity', -2),
        ('2024-01-01Z', 0, NULL, NULL, -3)";

/// Each expression with values to compare it with.
const COMPARED: &[(&str, &[&str])] = &[
    ("time::date", &["'2024-03-31'", "'2006-10-28'", "'1969-12-31'", "'infinity'"]),
    ("date_trunc('hour', time)", &["'2024-10-27 01:00Z'", "'2024-04-06 14:30Z'", "'-infinity'"]),
    ("date_trunc('day', time)", &["'2024-10-27'", "'2024-03-31 00:00:01'", "'2006-10-29'"]),
    ("date_trunc('month', local)", &["'2024-04-01'", "'1969-12-15'", "'infinity'"]),
    ("date_trunc('week', day)", &["'2024-04-01'", "'-infinity'"]),
    ("time AT TIME ZONE 'Europe/Berlin'", &["'2024-10-27 02:30'", "'2024-03-31 02:30'"]),
    ("time - interval '90 minutes'", &["'2024-03-31 01:00Z'"]),
    ("extract(epoch FROM time)", &["1711670400", "1711670399.5", "-3000"]),
    ("date_part('epoch', local)", &["1711670400", "'NaN'", "'Infinity'"]),
    ("extract(year FROM time)", &["1970", "2006"]),
    ("day", &["date '2024-04-01' - interval '1 day'", "timestamp '2024-03-31 12:00'", "timestamptz '2024-03-31'"]),
    ("local", &["timestamptz '2024-10-27 01:10Z'", "timestamptz 'infinity'"]),
];

async fn create(node: &ServerNode, postgres: &PostgresServer) -> SessionPair {
    let pair = SessionPair { ours: node.connect().await, theirs: postgres.connect().await };
    same(&pair, "CREATE TABLE m (time timestamptz NOT NULL, device int, local timestamp, day date, n int)").await;
    pair.ours.run("SELECT create_hypertable('m', 'time', chunk_time_interval => interval '2 days')").await;
    pair.ours.run("ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')").await;
    same(&pair, TIMES).await;
    pair.compress().await;
    pair
}

async fn same(pair: &SessionPair, statement: &str) {
    let (ours, theirs) = pair.ask(statement).await;
    assert_eq!(theirs.sqlstate(), None, "{statement}");
    assert_eq!(ours, theirs, "{statement}");
}

async fn plan_of(sql: &SqlClient, query: &str) -> String {
    sql.rows(&format!("EXPLAIN {query}")).await.join("\n")
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn functions_of_times_select_and_group_postgresqls_rows_in_every_zone() {
    let (node, postgres) = (ServerNode::start(), PostgresServer::start());
    let pair = create(&node, &postgres).await;
    for zone in ["UTC", "UTC-05:30", "Europe/Berlin", "America/St_Johns", "Australia/Lord_Howe"] {
        same(&pair, &format!("SET timezone = '{zone}'")).await;
        for (index, (expr, values)) in COMPARED.iter().enumerate() {
            // Each value meets a lower and an upper bound. The second value of a text finds its plan in the cache.
            for op in if index % 2 == 0 { ["<", ">=", "="] } else { [">", "<=", "<>"] } {
                for value in *values {
                    same(&pair, &format!("SELECT count(*), sum(n) FROM m WHERE {expr} {op} {value}")).await;
                }
            }
        }
        same(&pair, "SELECT count(*) FROM m WHERE time::date IN ('2024-03-31', NULL, '2024-10-27', '1970-01-01')")
            .await;
        for group in ["date_trunc('hour', time)", "date_trunc('day', time)", "date_trunc('month', time)", "time::date"]
        {
            for since in ["1960", "2000", "2020"] {
                let rows = format!("FROM m WHERE time > '{since}-01-01'");
                same(&pair, &format!("SELECT {group}, count(*), avg(n) {rows} GROUP BY 1 ORDER BY 1")).await;
            }
        }
    }
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn a_condition_on_a_bucket_selects_the_rows_whose_bucket_satisfies_it() {
    let (node, postgres) = (ServerNode::start(), PostgresServer::start());
    let sql = create(&node, &postgres).await.ours;
    for (bucket, values) in [
        ("time_bucket('7 hours', time)", ["'2024-03-30 01:00Z'", "'1969-12-31 12:00Z'"]),
        ("time_bucket('1 day', time, interval '-90 minutes')", ["'2024-03-30 22:30Z'", "'2024-03-31Z'"]),
        ("time_bucket('5 hours', time, timestamptz '2024-03-30 00:20Z')", ["'2024-03-30 05:20Z'", "'1970-01-01Z'"]),
        ("time_bucket('2 months', local, timestamp '2000-02-01')", ["'2024-04-01'", "'infinity'"]),
        ("time_bucket('1 hour', time, 'Europe/Berlin')", ["'2024-10-27 00:00Z'", "'2024-10-27 01:00Z'"]),
        ("time_bucket('1 day', time, 'UTC+3', NULL, interval '1 hour')", ["'2024-03-30 04:00Z'", "'2024-03-31Z'"]),
        ("time_bucket('2 days', day)", ["'2024-03-31'", "'2024-04-01'"]),
        ("time_bucket(7, n, 3)", ["10", "-4"]),
    ] {
        for condition in
            ["<", "<=", "=", ">"].iter().flat_map(|op| values.map(|value| format!("{bucket} {op} {value}")))
        {
            let each_row = sql.rows(&format!("SELECT count(*) FILTER (WHERE {condition}) FROM m")).await;
            assert_eq!(sql.rows(&format!("SELECT count(*) FROM m WHERE {condition}")).await, each_row, "{condition}");
        }
    }
    assert_eq!(sql.fail("SELECT * FROM m WHERE time_bucket('0 days', time) > now()").await.0, "22023");
}

#[tokio::test]
async fn functions_of_times_prune_chunks_also_in_cached_plans() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE m (time timestamptz NOT NULL, v int)").await;
    sql.run("SELECT create_hypertable('m', 'time', chunk_time_interval => interval '1 day')").await;
    sql.run("INSERT INTO m SELECT timestamptz '2024-01-01Z' + n * interval '6 hours', n FROM generate_series(0, 35) n")
        .await;
    sql.run("CREATE VIEW daily AS SELECT time_bucket('1 day', time) AS day, sum(v) FROM m GROUP BY 1").await;
    for (zone, chunks) in [("UTC", "8 pruned"), ("Europe/Berlin", "7 pruned")] {
        sql.run(&format!("SET timezone = '{zone}'")).await;
        for call in ["time::date", "date_trunc('day', time)", &format!("time_bucket('1 day', time, '{zone}')")] {
            for day in 2..=5 {
                let query = format!("SELECT v FROM m WHERE {call} = '2024-01-0{day}'");
                let plan = plan_of(&sql, &query).await;
                assert!(plan.contains(chunks) && (day < 5 || plan.contains("Plan Cache: hit")), "{query}\n{plan}");
                assert_eq!(sql.rows(&query).await.len(), 4, "{query}");
            }
        }
    }
    for query in
        ["SELECT * FROM daily WHERE day > '2024-01-08Z'", "SELECT v FROM m WHERE extract(epoch FROM time) < 1704153600"]
    {
        let plan = plan_of(&sql, query).await;
        assert!(plan.contains("8 pruned"), "{query}\n{plan}");
    }
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn long_products_of_numerics_are_exact_beyond_128_bits() {
    let (node, postgres) = (ServerNode::start(), PostgresServer::start());
    let pair = SessionPair { ours: node.connect().await, theirs: postgres.connect().await };
    same(&pair, "CREATE TABLE l (kind int, price numeric(15,2), discount numeric(15,2), tax numeric(15,2))").await;
    same(
        &pair,
        "INSERT INTO l SELECT n % 3, n * 7.31, n % 10 / 100.0, n % 8 / 100.0 FROM generate_series(1, 300) n;
         INSERT INTO l VALUES (3, 9999999999999.99, -9999999999999.99, 9999999999999.99), (3, 9999999999999.98, -5e12, 7e12),
            (4, -9999999999999.99, -9999999999999.99, 9999999999999.99), (5, NULL, 1, 1), (6, 0, 1, -1)",
    )
    .await;
    for charge in [
        "price * (1 - discount) * (1 + tax)",
        "price * discount * tax - price + 0.0000001",
        "price * price * price * price",
        "price * price * price * price * price * price",
        "price * discount * tax / 7",
    ] {
        same(&pair, &format!("SELECT {charge} FROM l WHERE {charge} <> 0 ORDER BY 1")).await;
        same(&pair, &format!("SELECT sum({charge}), avg({charge}), max({charge}) FROM l")).await;
        same(&pair, &format!("SELECT sum({charge}), avg({charge}) FROM l WHERE kind > 9")).await;
        let some = format!("sum({charge}) FILTER (WHERE tax > 0.03), sum(DISTINCT {charge})");
        same(&pair, &format!("SELECT kind, sum({charge}), avg({charge}), {some} FROM l GROUP BY 1 ORDER BY 2, 1"))
            .await;
        same(&pair, &format!("SELECT kind, sum({charge}) OVER (ORDER BY kind) FROM l ORDER BY 1")).await;
    }
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn functions_of_repeated_strings_are_right_for_each_row() {
    let (node, postgres) = (ServerNode::start(), PostgresServer::start());
    let pair = SessionPair { ours: node.connect().await, theirs: postgres.connect().await };
    same(&pair, "CREATE TABLE s (n int, labels jsonb)").await;
    let labels =
        "CASE WHEN n % 11 > 0 THEN jsonb_build_object('job', 'j' || n % 7, 'ports', jsonb_build_array(n % 3)) END";
    same(&pair, &format!("INSERT INTO s SELECT n, {labels} FROM generate_series(1, 3000) n")).await;
    for expr in ["labels ->> 'job'", "labels -> 'ports' -> 0", "labels @> '{\"job\": \"j3\"}'", "md5(labels ->> 'job')"]
    {
        same(&pair, &format!("SELECT {expr}, count(*), sum(n) FROM s GROUP BY 1 ORDER BY 3")).await;
    }
    let (ours, theirs) = pair.ask("SELECT jsonb_array_length(labels) FROM s").await;
    assert_eq!((ours.sqlstate(), theirs.sqlstate()), (Some("22023"), Some("22023")));
}

#[tokio::test]
async fn dates_beyond_all_times_prune_nothing() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE m (day date NOT NULL); SELECT create_hypertable('m', 'day')").await;
    sql.run("INSERT INTO m VALUES ('2024-01-01')").await;
    for condition in ["day < 'infinity'", "day > '-infinity'", "day < '5000000-01-01'"] {
        assert_eq!(sql.one(&format!("SELECT count(*) FROM m WHERE {condition}")).await, "1");
    }
}
