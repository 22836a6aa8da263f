//! Writers as drivers and job queues have them: batches of prepared INSERTs, and rows that several sessions want.

use futures::future::{join, join_all, try_join_all};

use crate::common::{ServerCluster, ServerNode, sqlstate_of};

#[tokio::test]
async fn a_batch_of_inserts_has_its_errors_in_their_places() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    for (key, bad, sqlstate) in
        [("NOT NULL", None, "23502"), ("PRIMARY KEY", Some(101), "23505"), ("CHECK (k >= 0)", Some(-1), "23514")]
    {
        sql.run(&format!("DROP TABLE IF EXISTS t; CREATE TABLE t (k int {key}, note text)")).await;
        let (client, note) = (&sql.client, &"x".repeat(50_000));
        let statement = &client.prepare("INSERT INTO t VALUES ($1, $2)").await.unwrap();
        let insert = |k: Option<i32>| async move { client.execute(statement, &[&k, note]).await };
        sql.run("BEGIN").await;
        try_join_all((0..100).map(Some).map(insert)).await.unwrap();
        assert_eq!(sql.one("SELECT count(*) FROM t").await, "100");
        sql.run("SAVEPOINT s").await;
        try_join_all((100..103).map(Some).map(insert)).await.unwrap();
        assert_eq!(sqlstate_of(&insert(bad).await.unwrap_err()), sqlstate);
        sql.run("ROLLBACK TO s").await;
        try_join_all((100..102).map(Some).map(insert)).await.unwrap();
        sql.run("COMMIT").await;
        assert_eq!(sql.one("SELECT count(*), sum(k) FROM t").await, "102|5151");
    }
}

#[tokio::test]
async fn a_restart_within_a_batch_aborts_it_and_one_after_commit_loses_nothing() {
    let mut cluster = ServerCluster::start(1, 1);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE t (k int PRIMARY KEY)").await;
    for commits_first in [false, true] {
        sql.run("BEGIN").await;
        for k in 0..3 {
            sql.client.execute("INSERT INTO t VALUES ($1)", &[&k]).await.unwrap();
        }
        if commits_first {
            sql.run("COMMIT").await;
        }
        cluster.data[0].restart();
        if !commits_first {
            assert_eq!(sql.fail("COMMIT").await.0, "40001");
        }
        assert_eq!(sql.one("SELECT count(*) FROM t").await, if commits_first { "3" } else { "0" });
    }
}

#[tokio::test]
async fn no_update_of_a_contended_row_is_lost() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (k int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)").await;
    let forms = [
        "UPDATE t SET n = n + 1",
        "INSERT INTO t VALUES (1, 1) ON CONFLICT (k) DO UPDATE SET n = t.n + 1",
        "MERGE INTO t USING (SELECT 1 AS k) s ON s.k = t.k WHEN MATCHED THEN UPDATE SET n = n + 1",
    ];
    let forms = forms.into_iter().flat_map(|form| [form.to_owned(), format!("BEGIN; {form}; COMMIT")]);
    join_all(forms.map(async |form: String| {
        let sql = node.connect().await;
        for _ in 0..10 {
            sql.run(&form).await;
        }
    }))
    .await;
    assert_eq!(sql.one("SELECT n FROM t").await, "60");
}

#[tokio::test]
async fn a_queue_gives_each_job_to_one_taker() {
    let node = ServerNode::start();
    let (first, second) = (node.connect().await, node.connect().await);
    first.run("CREATE TABLE jobs AS SELECT id, false AS taken FROM generate_series(1, 3) id").await;
    let take = "UPDATE jobs SET taken = true WHERE id IN \
                (SELECT id FROM jobs WHERE NOT taken ORDER BY id LIMIT $1 FOR UPDATE SKIP LOCKED) RETURNING id::int";
    first.run("BEGIN").await;
    for (sql, id) in [(&first, 1), (&second, 2)] {
        assert_eq!(sql.client.query_one(take, &[&1_i64]).await.unwrap().get::<_, i32>(0), id);
    }
    second.run("SET lock_timeout = 50").await;
    for statement in ["SELECT * FROM jobs FOR UPDATE NOWAIT", "DELETE FROM jobs", "TRUNCATE jobs"] {
        assert_eq!(second.fail(statement).await.0, "55P03", "{statement}");
    }
}

#[tokio::test]
async fn a_lateral_subquery_locks_the_rows_that_it_returns() {
    let node = ServerNode::start();
    let (sql, other) = (node.connect().await, node.connect().await);
    sql.run("CREATE TABLE jobs AS SELECT id FROM generate_series(1, 3) id").await;
    sql.run("BEGIN").await;
    sql.run("SELECT FROM jobs a LEFT JOIN LATERAL (SELECT FROM jobs WHERE id = 2 * a.id FOR UPDATE) b ON true").await;
    assert_eq!(other.rows("SELECT id FROM jobs ORDER BY id FOR UPDATE SKIP LOCKED").await, ["1", "3"]);
}

#[tokio::test]
async fn repeatable_read_does_not_write_over_rows_that_it_cannot_see() {
    let node = ServerNode::start();
    let (sql, other) = (node.connect().await, node.connect().await);
    sql.run("CREATE TABLE t (k int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)").await;
    for (concurrent, own) in [
        ("UPDATE t SET n = 1", "DELETE FROM t"),
        ("UPDATE t SET n = 2", "INSERT INTO t VALUES (1) ON CONFLICT (k) DO UPDATE SET n = 0"),
        ("INSERT INTO t VALUES (2)", "ALTER TABLE t ALTER n SET NOT NULL"),
    ] {
        sql.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT * FROM t").await;
        other.run(concurrent).await;
        assert_eq!(sql.fail(own).await.0, "40001", "{own}");
        sql.run("ROLLBACK").await;
    }
}

#[tokio::test]
async fn upserts_wait_for_changed_rows_but_not_for_references() {
    let node = ServerNode::start();
    let (sql, other) = (node.connect().await, node.connect().await);
    sql.run(
        "CREATE TABLE d (k int PRIMARY KEY, n int); CREATE TABLE r (k int REFERENCES d); INSERT INTO d VALUES (1, 0)",
    )
    .await;
    let refer = "INSERT INTO d VALUES (1) ON CONFLICT DO NOTHING; INSERT INTO r VALUES (1)";
    sql.run(&format!("BEGIN; {refer}")).await;
    other.run("SET lock_timeout = 50").await;
    other.run(&format!("{refer}; INSERT INTO d VALUES (1) ON CONFLICT (k) DO UPDATE SET n = 1")).await;
    assert_eq!(other.fail("DELETE FROM d").await.0, "55P03");
    sql.run("UPDATE d SET n = 2").await;
    assert_eq!(
        other.fail("INSERT INTO d VALUES (1) ON CONFLICT (k) DO UPDATE SET n = 3 WHERE d.n = 2").await.0,
        "55P03"
    );
}

/// The search of each later chunk has locked its row. The holder of the first row would wait for these in a deadlock.
#[tokio::test]
async fn an_upsert_holds_no_row_of_a_later_chunk_while_it_waits() {
    let node = ServerNode::start();
    let (sql, other, watcher) = (node.connect().await, node.connect().await, node.connect().await);
    sql.run("CREATE TABLE t (time int PRIMARY KEY, n int)").await;
    sql.run("SELECT create_hypertable('t', 'time', chunk_time_interval => 10)").await;
    for time in [0, 10, 20] {
        sql.run(&format!("INSERT INTO t VALUES ({time}, 1)")).await;
    }

    let upsert = "INSERT INTO t VALUES (0, 0), (10, 0), (20, 0) ON CONFLICT (time) DO UPDATE SET n = t.n * 2";
    let is_running = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query LIKE 'INSERT%'";
    for hold in ["SELECT n FROM t WHERE time = 0 FOR UPDATE", "UPDATE t SET n = n WHERE time = 0"] {
        sql.run(&format!("BEGIN; {hold}")).await;
        let go_on = async {
            watcher.wait_for(is_running, &["1"]).await;
            sql.run("UPDATE t SET n = n + 1; COMMIT").await;
        };
        join(other.run(upsert), go_on).await;
    }
    assert_eq!(sql.rows("SELECT n FROM t ORDER BY time").await, ["10", "10", "10"]);
}

#[tokio::test]
async fn a_table_whose_rows_are_all_replaced_keeps_its_size() {
    let node = ServerNode::start_with(&["--set", "data.history=1s"]);
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (time int NOT NULL, v float8); SELECT create_hypertable('t', 'time', chunk_time_interval => 10000)").await;
    sql.run(
        "INSERT INTO t SELECT n, random() FROM generate_series(1, 5000) n; ALTER TABLE t SET (timescaledb.compress)",
    )
    .await;
    sql.run("SELECT compress_chunk(c) FROM show_chunks('t') c").await;
    let size = sql.one("SELECT hypertable_size('t')").await;
    for _ in 0..3 {
        sql.run("UPDATE t SET v = random()").await;
    }
    sql.wait_for(&format!("SELECT hypertable_size('t') < 1.5 * {size}, count(*) FROM t"), &["t|5000"]).await;
}
