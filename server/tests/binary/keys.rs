//! Keys, conditions and references, and INSERT ... ON CONFLICT: on plain tables and hypertables, beside others and
//! after a crash.

use std::sync::Arc;

use crate::common::{ServerCluster, ServerNode, SqlClient, sqlstate_of};

async fn devices(sql: &SqlClient) {
    sql.run("CREATE TABLE d (id serial PRIMARY KEY, name text NOT NULL UNIQUE, v int DEFAULT 1 CHECK (v > 0))").await;
    sql.run("INSERT INTO d (name) VALUES ('a'), ('b')").await;
}

async fn readings(sql: &SqlClient) {
    sql.run(
        "CREATE TABLE m (time timestamptz NOT NULL, device int REFERENCES d ON DELETE CASCADE, value float8, \
         PRIMARY KEY (time, device))",
    )
    .await;
    sql.run("SELECT create_hypertable('m', 'time', 'device', 4)").await;
}

#[tokio::test]
async fn violations_are_rejected_with_the_constraints_name() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    devices(&sql).await;
    readings(&sql).await;
    sql.run("INSERT INTO m VALUES ('2024-01-01', 1, 1), ('2024-01-01', 2, 2)").await;
    for (statement, state, name) in [
        ("INSERT INTO d (id, name) VALUES (1, 'z')", "23505", "d_pkey"),
        ("INSERT INTO d (name) VALUES ('x'), ('x')", "23505", "d_name_key"),
        ("INSERT INTO d (name, v) VALUES ('z', 0)", "23514", "d_v_check"),
        ("UPDATE d SET name = 'a'", "23505", "d_name_key"),
        ("UPDATE d SET v = -1", "23514", "d_v_check"),
        ("INSERT INTO m VALUES ('2024-01-01', 1, 1)", "23505", "m_pkey"),
        ("INSERT INTO m VALUES ('2024-01-02', 9, 1)", "23503", "m_device_fkey"),
        ("UPDATE d SET id = 100 WHERE id = 2", "23503", "m_device_fkey"),
    ] {
        let (found, message) = sql.fail(statement).await;
        assert!(found == state && message.contains(name), "{statement}: {found} {message}");
    }
    assert_eq!(sql.fail("DROP TABLE d").await.0, "2BP01");
    sql.run("DELETE FROM d WHERE id = 1").await;
    assert_eq!(sql.rows("SELECT device FROM m").await, ["2"], "the row's readings went with it");
    sql.run("UPDATE d SET id = id + 10, name = name || name WHERE id = 1").await;
    assert_eq!(
        sql.fail("CREATE TABLE k (time timestamptz, a int PRIMARY KEY); SELECT create_hypertable('k', 'time')").await.0,
        "TS103"
    );
}

#[tokio::test]
async fn on_conflict_updates_or_skips_rows() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    devices(&sql).await;
    readings(&sql).await;
    let upsert = "INSERT INTO d (name, v) VALUES ('a', 5), ('c', 6) ON CONFLICT (name) \
                  DO UPDATE SET v = d.v + excluded.v WHERE excluded.v > 1 RETURNING name, v";
    let mut changed = sql.rows(upsert).await;
    changed.sort();
    assert_eq!(changed, ["a|6", "c|6"]);
    sql.run("INSERT INTO d (name) VALUES ('a'), ('e'), ('e') ON CONFLICT DO NOTHING").await;
    assert_eq!(sql.rows("SELECT name, v FROM d ORDER BY name").await, ["a|6", "b|1", "c|6", "e|1"]);
    let twice = "INSERT INTO d (name) VALUES ('a'), ('a') ON CONFLICT (name) DO UPDATE SET v = 9";
    assert_eq!(sql.fail(twice).await.0, "21000");
    assert_eq!(sql.fail("INSERT INTO d (name) VALUES ('a') ON CONFLICT (v) DO NOTHING").await.0, "42P10");
    for value in 1..=3 {
        let upsert = format!(
            "INSERT INTO m SELECT '2024-01-01'::timestamptz + n * interval '1 hour', 1, {value} FROM generate_series(0, 99) n \
             ON CONFLICT (time, device) DO UPDATE SET value = m.value + excluded.value"
        );
        sql.run(&upsert).await;
        if value == 1 {
            sql.run("ALTER TABLE m SET (timescaledb.compress)").await;
            sql.run("SELECT compress_chunk(c) FROM show_chunks('m') c").await;
        }
    }
    assert_eq!(sql.one("SELECT count(*) || ' ' || sum(value) FROM m").await, "100 600");
}

#[tokio::test]
async fn concurrent_writes_of_one_key_apply_once_each() {
    let cluster = ServerCluster::start(1, 3);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE c (id int PRIMARY KEY, n int NOT NULL)").await;
    let sessions = futures::future::join_all((0..8).map(|_| cluster.connect())).await;
    let writers = sessions.into_iter().map(|own| async move {
        for round in 0..10 {
            let key = round % 3;
            own.run(&format!("INSERT INTO c VALUES ({key}, 1) ON CONFLICT (id) DO UPDATE SET n = c.n + 1")).await;
        }
    });
    futures::future::join_all(writers).await;
    assert_eq!(sql.one("SELECT count(*) || ' ' || sum(n) FROM c").await, "3 80");
}

#[tokio::test]
async fn row_locks_block_and_deadlocks_are_broken() {
    let node = ServerNode::start();
    let (one, two) = (node.connect().await, Arc::new(node.connect().await));
    one.run("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0), (2, 0)").await;
    one.run("BEGIN; UPDATE t SET v = v + 1 WHERE id = 1").await;
    let waiting = Arc::clone(&two);
    let waiter = tokio::spawn(async move { waiting.run("BEGIN; UPDATE t SET v = v + 10 WHERE id = 1").await });
    one.run("COMMIT").await;
    waiter.await.unwrap();
    two.run("COMMIT").await;
    assert_eq!(one.one("SELECT v FROM t WHERE id = 1").await, "11");

    one.run("BEGIN; UPDATE t SET v = 1 WHERE id = 1").await;
    two.run("BEGIN; UPDATE t SET v = 2 WHERE id = 2").await;
    let waiting = Arc::clone(&two);
    let waiter = tokio::spawn(async move { waiting.try_rows("UPDATE t SET v = 2 WHERE id = 1").await });
    let first = one.try_rows("UPDATE t SET v = 1 WHERE id = 2").await;
    if first.is_err() {
        one.run("ROLLBACK").await;
    }
    let second = waiter.await.unwrap();
    let states: Vec<String> =
        [first, second].into_iter().filter_map(Result::err).map(|error| sqlstate_of(&error)).collect();
    assert_eq!(states, ["40P01"]);
}

#[tokio::test]
async fn a_queue_hands_each_job_to_one_client() {
    let node = ServerNode::start();
    let (one, two) = (node.connect().await, node.connect().await);
    one.run("CREATE TABLE jobs (id int PRIMARY KEY, state text); INSERT INTO jobs SELECT n, 'new' FROM generate_series(1, 4) n").await;
    let next = "SELECT id FROM jobs WHERE state = 'new' ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
    one.run("BEGIN").await;
    two.run("BEGIN").await;
    assert_eq!((one.one(next).await.as_str(), two.one(next).await.as_str()), ("1", "2"));
    assert_eq!(two.fail("SELECT id FROM jobs WHERE id = 1 FOR UPDATE NOWAIT").await.0, "55P03");
    one.run("UPDATE jobs SET state = 'done' WHERE id = 1; COMMIT").await;
    two.run("ROLLBACK; BEGIN").await;
    assert_eq!(two.one(next).await, "2");
}

#[tokio::test]
async fn unique_key_survives_crash() {
    let mut node = ServerNode::start();
    let sql = node.connect().await;
    devices(&sql).await;
    drop(sql);
    node.kill();
    node.run();
    node.wait_ready();
    let sql = node.connect().await;
    assert_eq!(sql.fail("INSERT INTO d (name) VALUES ('a')").await.0, "23505");
    sql.run("INSERT INTO d (name) VALUES ('c')").await;
    assert_eq!(sql.one("SELECT count(DISTINCT id) FROM d").await, "3", "no value of the sequence came twice");
}
