//! The work that a queue's statements take, by counts. `scenarios/job_queues.sql` has their results.

use std::collections::BTreeSet;

use crate::common::{ServerCluster, ServerNode, SqlClient};

const JOBS: &str = "CREATE TABLE jobs (id int PRIMARY KEY, state text DEFAULT 'new', run_at timestamptz DEFAULT now());
    INSERT INTO jobs SELECT generate_series(1, 2000); CREATE TABLE archive (id int)";
const NEXT: &str = "SELECT id FROM jobs WHERE state = 'new' AND run_at <= now() ORDER BY id";

#[tokio::test]
async fn each_query_of_a_repeated_statement_has_a_cached_plan() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(JOBS).await;

    let one = format!("{NEXT} LIMIT 1 FOR UPDATE SKIP LOCKED");
    let ten = format!("{NEXT} LIMIT 10 FOR UPDATE SKIP LOCKED");
    for (statement, query_count) in [
        (one.clone(), 1),
        ("SELECT state FROM jobs WHERE id = 1999 FOR UPDATE".to_owned(), 1),
        (format!("DELETE FROM jobs WHERE id = ({one})"), 2),
        (format!("DELETE FROM jobs WHERE id = ({one}) AND state <> 'kept'"), 2),
        (format!("UPDATE jobs SET state = 'running', run_at = now() WHERE id IN ({ten}) RETURNING *"), 2),
        (format!("WITH n AS ({ten}) UPDATE jobs SET state = 'x' FROM n WHERE jobs.id = n.id RETURNING -n.id"), 3),
        (format!("WITH gone AS (DELETE FROM jobs WHERE id IN ({ten}) RETURNING id) INSERT INTO archive TABLE gone"), 3),
        (format!("WITH gone AS (DELETE FROM jobs WHERE id = ({one}) RETURNING id) SELECT count(*) FROM gone"), 3),
    ] {
        sql.run(&statement).await;
        sql.run(&statement).await;

        let hits = count(&node, "meridian_plan_cache_hits_total");
        let misses = count(&node, "meridian_plan_cache_misses_total");
        sql.run(&statement).await;
        assert_eq!(count(&node, "meridian_plan_cache_hits_total") - hits, query_count, "{statement}");
        assert_eq!(count(&node, "meridian_plan_cache_misses_total"), misses, "{statement}");
    }
}

#[tokio::test]
async fn a_change_of_locked_rows_does_not_search_for_them_again() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(JOBS).await;

    let take = format!("DELETE FROM jobs WHERE id IN ({NEXT} LIMIT 3 FOR UPDATE SKIP LOCKED) RETURNING id");
    let mut rows_read = Vec::new();
    for (statement, expected) in [
        (format!("{NEXT} LIMIT 3 FOR UPDATE SKIP LOCKED"), ["1", "2", "3"]),
        (take.clone(), ["1", "2", "3"]),
        (format!("SET meridian.enable_write_fast_paths = off; {take}"), ["4", "5", "6"]),
    ] {
        let before = count_rows_read(&sql).await;
        assert_eq!(sorted_rows(&sql, &statement).await, expected);
        rows_read.push(count_rows_read(&sql).await - before);
    }
    assert!(rows_read[1] == rows_read[0] && rows_read[2] > rows_read[0], "{rows_read:?}");
}

#[tokio::test]
async fn skip_locked_reads_the_first_rows_and_more_if_those_are_locked() {
    let node = ServerNode::start();
    let holder = node.connect().await;
    let sql = node.connect().await;
    holder.run(JOBS).await;

    let next = format!("{NEXT} LIMIT 1 FOR UPDATE SKIP LOCKED");
    for explain in ["EXPLAIN", "EXPLAIN ANALYZE"] {
        let plan = sql.rows(&format!("{explain} {next}")).await.join("\n");
        assert!(plan.contains("top-N") && !plan.contains("actual rows=2000"), "{plan}");
    }

    // For five jobs the first read has 48 rows. Some of those are free, and all others lie in later reads.
    holder.run("BEGIN; SELECT FROM jobs WHERE id <= 800 AND id NOT IN (2, 48, 49, 700) FOR UPDATE").await;
    for _ in 0..3 {
        let taken = sql.rows(&format!("{NEXT} LIMIT 5 FOR UPDATE SKIP LOCKED")).await;
        assert_eq!(taken, ["2", "48", "49", "700", "801"]);
    }

    // All rows are tied in this order, so each read may have other ones.
    sql.run("BEGIN").await;
    let taken = sql.rows("SELECT id FROM jobs ORDER BY state LIMIT 5 FOR UPDATE SKIP LOCKED").await;
    assert_eq!(taken.iter().collect::<BTreeSet<_>>().len(), 5, "{taken:?}");
    holder.run("ROLLBACK").await;
    let free = holder.one("SELECT count(*) FROM (SELECT FROM jobs FOR UPDATE SKIP LOCKED) free").await;
    assert_eq!(free, "1995");
}

#[tokio::test]
async fn equal_rows_behind_locked_ones_are_each_returned_once() {
    let node = ServerNode::start();
    let holder = node.connect().await;
    let sql = node.connect().await;
    holder.run("CREATE TABLE t (n int); INSERT INTO t SELECT generate_series(1, 43)").await;
    holder.run("INSERT INTO t VALUES (44), (44), (44), (45), (45)").await;

    holder.run("BEGIN; SELECT FROM t WHERE n <= 43 FOR UPDATE").await;
    assert_eq!(sql.rows("SELECT n FROM t ORDER BY n LIMIT 4 FOR UPDATE SKIP LOCKED").await, ["44", "44", "44", "45"]);
}

#[tokio::test]
async fn the_locks_of_an_ended_transaction_are_not_in_the_way() {
    let cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE m (time int PRIMARY KEY, v int)").await;
    sql.run("SELECT create_hypertable('m', 'time', chunk_time_interval => 1)").await;
    sql.run("INSERT INTO m SELECT generate_series(1, 8), 0").await;

    for end in ["COMMIT", "ROLLBACK"].repeat(5) {
        for wait in ["NOWAIT", "SKIP LOCKED"] {
            let statements = format!("BEGIN; UPDATE m SET v = v + 1; {end}; SELECT time FROM m FOR UPDATE {wait}");
            assert_eq!(sql.rows(&statements).await.len(), 8, "{statements}");
        }
    }
}

fn count(node: &ServerNode, metric: &str) -> u64 {
    let (_, metrics) = node.get("/metrics").unwrap();
    let value = metrics.lines().find_map(|line| line.strip_prefix(metric)?.trim().parse().ok());
    value.unwrap_or_else(|| panic!("{metric} is not in {metrics}"))
}

async fn count_rows_read(sql: &SqlClient) -> u64 {
    sql.one("SELECT seq_tup_read FROM pg_stat_user_tables WHERE relname = 'jobs'").await.parse().unwrap()
}

async fn sorted_rows(sql: &SqlClient, statement: &str) -> Vec<String> {
    let mut rows = sql.rows(statement).await;
    rows.sort();
    rows
}
