//! Continuous aggregates equal their recomputation, after any changes, refreshes and crashes.
//!
//! `RANDOM_ROUNDS=100 RANDOM_SEED=7 cargo nextest run -p meridian-server continuous::` runs longer.

use std::future::poll_fn;
use std::time::Duration;

use tokio_postgres::{AsyncMessage, Config, NoTls};

use crate::common::{ServerCluster, ServerNode, SqlClient};
use crate::random_queries::choices::RandomChoices;

const STEPS: usize = 40;
/// Times lie below this one, in chunks of 100.
const END: usize = 400;

const TABLES: &str = "CREATE TABLE m (time int NOT NULL, host int, v int); \
    SELECT create_hypertable('m', 'time', 'host', 2, chunk_time_interval => 100); \
    ALTER TABLE m SET (timescaledb.compress); \
    CREATE TABLE hosts AS SELECT host, host % 2 AS rack FROM generate_series(0, 3) host";

/// Name and query. `tens` is real-time, `forties` lies on top of it, `racks` has a join, `counts` has equal rows.
const AGGREGATES: [(&str, &str); 4] = [
    ("tens", "SELECT time_bucket(10, time) AS b, host, sum(v) AS total, count(*) FROM m GROUP BY 1, 2"),
    ("forties", "SELECT time_bucket(40, b) AS b, sum(total), max(count) FROM tens GROUP BY 1"),
    ("racks", "SELECT time_bucket(8, time) AS b, rack, min(v) FROM m JOIN hosts USING (host) GROUP BY 1, 2"),
    ("counts", "SELECT time_bucket(20, time) AS b, count(*) FROM m GROUP BY 1, host HAVING count(*) < 9"),
];

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn refreshed_buckets_equal_their_recomputation() {
    let number = |name| std::env::var(name).map_or(1, |value| value.parse::<u64>().expect("a number"));
    let mut cluster = ServerCluster::start(1, 2);
    for seed in (number("RANDOM_SEED")..).take(number("RANDOM_ROUNDS") as usize) {
        println!("RANDOM_SEED={seed}");
        let (mut random, mut sql) = (RandomChoices::random(seed), create(&cluster).await);
        for step in 1..=STEPS {
            sql.run(&change(&mut random)).await;
            let aggregate = *random.one_of(&AGGREGATES);
            if step % 13 == 0 {
                sql = kill_during_refresh(&mut cluster, step / 13 - 1, aggregate.0, &mut random).await;
            }
            // All widths divide 40.
            let start = 40 * random.pick(END / 40);
            refresh_and_compare(&sql, aggregate, start, start + 40 * (1 + random.pick(END / 40))).await;
        }
        for aggregate in AGGREGATES {
            refresh_and_compare(&sql, aggregate, 0, END).await;
        }
        sql.run("DROP TABLE m, hosts CASCADE").await;
    }
    cluster.assert_no_panic();
}

#[tokio::test]
async fn concurrent_writers_refreshes_and_readers_agree() {
    let cluster = ServerCluster::start(2, 2);
    let (sql, other, third) = (create(&cluster).await, cluster.access[1].connect().await, cluster.connect().await);
    sql.run("INSERT INTO m VALUES (1, 1, 1), (150, 2, 1)").await;

    // A reader keeps the watermark of its snapshot, and a writer commits after a refresh has passed its rows.
    other.run("BEGIN ISOLATION LEVEL REPEATABLE READ; INSERT INTO m VALUES (2, 1, 10), (151, 2, 10)").await;
    assert_eq!(other.one("SELECT sum(total) FROM tens").await, "22");
    refresh_and_compare(&sql, AGGREGATES[0], 0, END).await;
    assert_eq!(other.one("SELECT sum(total) FROM tens; COMMIT").await, "22");
    refresh_and_compare(&sql, AGGREGATES[0], 0, END).await;

    let mut random = RandomChoices::random(1);
    for aggregate in AGGREGATES.repeat(2) {
        let call = format!("CALL refresh_continuous_aggregate('{}', NULL, NULL)", aggregate.0);
        let change = change(&mut random);
        tokio::join!(sql.run(&call), other.run(&call), third.run(&change));
        refresh_and_compare(&sql, aggregate, 0, END).await;
    }

    sql.run("CREATE FUNCTION tick() RETURNS int LANGUAGE sql STABLE AS 'SELECT 1000'").await;
    sql.run("SELECT set_integer_now_func('m', 'tick'); INSERT INTO m VALUES (900, 0, 7)").await;
    sql.run("SELECT add_continuous_aggregate_policy('racks', 200, 8, INTERVAL '1 hour')").await;
    other.wait_for("SELECT * FROM racks WHERE b > 800", &["896|0|7"]).await;
}

#[tokio::test]
async fn chunks_that_are_dropped_before_a_new_aggregate_commits_are_stale_in_it() {
    let cluster = ServerCluster::start(1, 1);
    let (sql, other) = (cluster.connect().await, cluster.connect().await);
    sql.run(TABLES).await;
    other.run("INSERT INTO m VALUES (1, 1, 1), (150, 2, 1); SELECT pg_advisory_lock(1)").await;
    let (name, query) = AGGREGATES[0];
    let create =
        format!("CREATE MATERIALIZED VIEW {name} WITH (tsdb.continuous) AS {query}; SELECT pg_advisory_lock(1)");
    tokio::join!(sql.run(&create), async {
        other.wait_for("SELECT count(*) FROM pg_locks WHERE NOT granted", &["1"]).await;
        other.run("SELECT drop_chunks('m', 100); SELECT pg_advisory_unlock(1)").await;
    });
    assert_eq!(sql.one("SELECT count(*) FROM tens").await, "2");
    refresh_and_compare(&sql, AGGREGATES[0], 0, END).await;
}

#[tokio::test]
async fn a_few_changed_rows_make_only_their_own_buckets_stale() {
    let node = ServerNode::start();
    let (sql, (name, query)) = (node.connect().await, AGGREGATES[0]);
    sql.run(TABLES).await;
    sql.run("CREATE UNIQUE INDEX ON m (host, time)").await;
    sql.run("INSERT INTO m SELECT t, 1, 1 FROM generate_series(0, 99, 5) t").await;
    sql.run(&format!("CREATE MATERIALIZED VIEW {name} WITH (timescaledb.continuous) AS {query}")).await;
    for change in [
        "INSERT INTO m VALUES (1, 1, 1), (98, 1, 1)",
        "BEGIN; INSERT INTO m VALUES (12, 1, 1); INSERT INTO m VALUES (82, 1, 1); COMMIT",
        "UPDATE m SET v = 2 WHERE time IN (20, 70)",
        "INSERT INTO m VALUES (5, 1, 3), (60, 1, 3) ON CONFLICT (host, time) DO UPDATE SET v = 3",
        "DELETE FROM m WHERE time IN (30, 90)",
    ] {
        sql.run(change).await;
        assert_eq!(rows_computed_by_refresh(&node, name).await.iter().sum::<usize>(), 2, "{change}");
        refresh_and_compare(&sql, (name, query), 0, END).await;
    }
}

#[tokio::test]
async fn scattered_late_rows_are_refreshed_by_one_query() {
    let node = ServerNode::start();
    let (sql, (name, query)) = (node.connect().await, AGGREGATES[0]);
    sql.run(TABLES).await;
    sql.run("INSERT INTO m SELECT t, 1, 1 FROM generate_series(0, 399, 5) t").await;
    sql.run(&format!("CREATE MATERIALIZED VIEW {name} WITH (timescaledb.continuous) AS {query}")).await;

    sql.run("INSERT INTO m SELECT t, 1, 7 FROM generate_series(1, 399, 30) t").await;
    sql.run("DELETE FROM m WHERE time BETWEEN 100 AND 109").await;
    assert_eq!(rows_computed_by_refresh(&node, name).await, [14]);
    refresh_and_compare(&sql, (name, query), 0, END).await;
}

/// Refreshes an aggregate, and returns the computed rows that its notices report for each query.
async fn rows_computed_by_refresh(node: &ServerNode, name: &str) -> Vec<usize> {
    let mut config = Config::new();
    config.host("127.0.0.1").port(node.sql_port()).user("meridian").dbname("meridian");
    let (client, mut connection) = config.connect(NoTls).await.unwrap();
    let call = format!("CALL refresh_continuous_aggregate('{name}', NULL, NULL)");
    let refresh = tokio::spawn(async move {
        client.batch_execute("SET client_min_messages = log").await.unwrap();
        client.batch_execute(&call).await.unwrap();
    });
    let mut computed = Vec::new();
    while let Some(Ok(AsyncMessage::Notice(notice))) = poll_fn(|context| connection.poll_message(context)).await {
        let count = notice.message().strip_prefix("computed ").and_then(|rest| rest.split_once(','));
        computed.extend(count.map(|(count, _)| count.parse::<usize>().unwrap()));
    }
    refresh.await.unwrap();
    computed
}

async fn create(cluster: &ServerCluster) -> SqlClient {
    let sql = cluster.connect().await;
    sql.run(TABLES).await;
    for (name, query) in AGGREGATES {
        let options = format!("timescaledb.continuous, timescaledb.materialized_only = {}", name != "tens");
        sql.run(&format!("CREATE MATERIALIZED VIEW {name} WITH ({options}) AS {query} WITH NO DATA")).await;
    }
    sql.run("ALTER MATERIALIZED VIEW tens SET (timescaledb.compress)").await;
    sql
}

fn change(random: &mut RandomChoices) -> String {
    let (from, host, v) = (random.pick(END), random.pick(4), 1 + random.pick(29));
    let to = (from + random.pick(120)).min(END - 1);
    let some = format!("time BETWEEN {from} AND {to} AND host = {host}");
    let statement = match random.pick(24) {
        0..=7 => format!("INSERT INTO m SELECT t, (t + {host}) % 4, t % {v} FROM generate_series({from}, {to}, 3) t"),
        8..=10 => format!("INSERT INTO m VALUES ({from}, {host}, {v})"),
        11..=12 => format!("UPDATE m SET v = v + {v} WHERE {some}"),
        13..=14 => format!("UPDATE m SET time = (time + {from}) % {END}, host = {v} % 4 WHERE {some}"),
        15..=17 => format!("DELETE FROM m WHERE {some}"),
        18 => format!("BEGIN; DELETE FROM m WHERE {some}; ROLLBACK"),
        19..=20 => {
            format!("SELECT drop_chunks('m', older_than => {}, newer_than => {})", from + 100, from.cast_signed() - 100)
        }
        21 => format!("UPDATE hosts SET rack = {v} % 3 WHERE host = {host}"),
        22 => format!("SELECT compress_chunk(c, true) FROM show_chunks('{}') c", ["m", "tens"][host % 2]),
        _ => format!("TRUNCATE {}", ["m", "tens"][host % 2]),
    };
    println!("{statement};");
    statement
}

async fn refresh_and_compare(sql: &SqlClient, (name, query): (&str, &str), start: usize, end: usize) {
    let call = format!("CALL refresh_continuous_aggregate('{name}', {start}, {end})");
    println!("{call};");
    sql.run(&call).await;
    let rows = async |relation: &str| {
        let mut rows = sql.rows(&format!("SELECT * FROM {relation} r WHERE b >= {start} AND b < {end}")).await;
        rows.sort();
        rows
    };
    assert_eq!(rows(name).await, rows(&format!("({query})")).await, "{call}");
}

/// Kills a node at some moment of a refresh, and starts it again. Returns a new connection.
async fn kill_during_refresh(
    cluster: &mut ServerCluster,
    node: usize,
    name: &str,
    random: &mut RandomChoices,
) -> SqlClient {
    let (sql, call) = (cluster.connect().await, format!("CALL refresh_continuous_aggregate('{name}', NULL, NULL)"));
    let mut refresh = std::pin::pin!(sql.try_rows(&call));
    let ended = tokio::time::timeout(Duration::from_millis(1 + random.pick(100) as u64), &mut refresh).await;
    println!("{call}; -- node {node} is killed: {ended:?}");
    cluster.nodes().nth(node).unwrap().restart();
    if ended.is_err() {
        // The refresh may fail or succeed.
        let _ = refresh.await;
    }
    cluster.wait_ready();
    cluster.connect().await
}
