//! The cost of a routine's repeated statements and of small changes, in scans and written rows, and their behaviour
//! beside other sessions (R78, R79). The scenario of the same name compares their results with PostgreSQL's.

use futures::future::join_all;

use crate::common::{ServerCluster, ServerNode, SqlClient};

const SCHEMA: &str = "
    CREATE TABLE m (time timestamptz NOT NULL, device int NOT NULL, value float8);
    SELECT create_hypertable('m', 'time', chunk_time_interval => INTERVAL '1 day');
    CREATE TABLE devices (id int PRIMARY KEY, factor float8);
    INSERT INTO devices SELECT n, n FROM generate_series(0, 9) n;
    CREATE TABLE latest (device int PRIMARY KEY, value float8, updates int);
    CREATE FUNCTION track() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        INSERT INTO latest VALUES (NEW.device, NEW.value, 1)
        ON CONFLICT (device) DO UPDATE SET value = NEW.value, updates = latest.updates + 1;
        RETURN NULL;
    END $$;
    CREATE TRIGGER track AFTER INSERT ON m FOR EACH ROW EXECUTE FUNCTION track()";

#[tokio::test]
async fn a_load_scans_and_writes_once_for_all_its_triggers() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(SCHEMA).await;
    sql.run(
        "CREATE FUNCTION scale_new() RETURNS trigger LANGUAGE plpgsql AS $$
         BEGIN
             IF EXISTS (SELECT FROM m WHERE device = NEW.device AND time = NEW.time) THEN RETURN NULL; END IF;
             NEW.value := NEW.value * (SELECT factor FROM devices WHERE id = NEW.device);
             RETURN NEW;
         END $$;
         CREATE TRIGGER scale_new BEFORE INSERT ON m FOR EACH ROW EXECUTE FUNCTION scale_new()",
    )
    .await;

    let rows = readings(500);
    assert_eq!(sql.copy("COPY m FROM STDIN", &rows.repeat(2)).await.unwrap(), 500);
    assert!(count(&sql, "seq_scan", "m").await < 10 && count(&sql, "seq_scan", "devices").await < 10);
    assert!(count(&sql, "n_tup_ins + n_tup_upd", "latest").await < 50);
    assert_eq!(sql.one("SELECT value, updates FROM latest WHERE device = 3").await, format!("{}|50", 493 * 3));
}

#[tokio::test]
async fn joined_writes_of_several_sessions_lose_no_change() {
    let cluster = ServerCluster::start(2, 2);
    let sql = cluster.access[0].connect().await;
    sql.run(SCHEMA).await;

    let write = async |number: usize| {
        let sql = cluster.access[number % 2].connect().await;
        for _ in 0..3 {
            assert_eq!(sql.copy("COPY m FROM STDIN", &readings(100)).await.unwrap(), 100);
            let update = "UPDATE devices SET factor = factor + 1 WHERE id = i / 3";
            sql.run(&format!("DO $$ BEGIN FOR i IN 0..29 LOOP {update}; END LOOP; END $$")).await;
        }
    };
    join_all((0..3).map(write)).await;

    assert_eq!(sql.one("SELECT min(updates), max(updates) FROM latest").await, "90|90");
    assert_eq!(sql.one("SELECT min(factor - id), max(factor - id) FROM devices").await, "27|27");
}

#[tokio::test]
async fn a_loop_of_look_ups_sees_a_later_commit() {
    let node = ServerNode::start();
    let (sql, other) = (node.connect().await, node.connect().await);
    sql.run(SCHEMA).await;

    let poll = sql.run(
        "DO $$ DECLARE seen float8; BEGIN
             LOOP SELECT factor INTO seen FROM devices WHERE id = 1; EXIT WHEN seen < 0; END LOOP;
         END $$",
    );
    let change = async {
        // The loop makes its copy after a few statements.
        other.wait_for("SELECT seq_scan > 5 FROM pg_stat_user_tables WHERE relname = 'devices'", &["t"]).await;
        other.run("UPDATE devices SET factor = -1 WHERE id = 1").await;
    };
    tokio::join!(poll, change);
}

#[tokio::test]
async fn a_look_up_follows_the_write_that_waits_for_a_lock() {
    let node = ServerNode::start();
    let (sql, holder, watcher) = (node.connect().await, node.connect().await, node.connect().await);
    sql.run(SCHEMA).await;
    sql.run(
        "INSERT INTO latest SELECT n, 0, 0 FROM generate_series(1, 30) n;
         CREATE FUNCTION read_in_turn() RETURNS float8 LANGUAGE plpgsql AS $$
         DECLARE seen float8;
         BEGIN
             FOR i IN 1..30 LOOP
                 UPDATE latest SET updates = updates + 1 WHERE device = CASE WHEN i < 30 THEN 1 ELSE 30 END;
                 SELECT factor INTO seen FROM devices WHERE id = 1;
             END LOOP;
             RETURN seen;
         END $$",
    )
    .await;

    holder
        .run("BEGIN; UPDATE latest SET value = 1 WHERE device = 30; UPDATE devices SET factor = 7 WHERE id = 1")
        .await;
    let commit = async {
        watcher.wait_for("SELECT count(*) FROM pg_stat_activity WHERE pg_blocking_pids(pid) <> '{}'", &["1"]).await;
        holder.run("COMMIT").await;
    };
    assert_eq!(tokio::join!(sql.one("SELECT read_in_turn()"), commit).0, "7");
}

#[tokio::test]
async fn a_joined_change_finds_the_rows_that_were_written_during_its_wait() {
    let node = ServerNode::start();
    let (sql, holder, watcher) = (node.connect().await, node.connect().await, node.connect().await);
    sql.run(SCHEMA).await;
    sql.run("INSERT INTO latest SELECT n, (n <> 17)::int, 0 FROM generate_series(1, 20) n WHERE n <> 15").await;

    holder
        .run(
            "BEGIN; SELECT 1 FROM latest WHERE device = 10 FOR UPDATE;
             INSERT INTO latest VALUES (15, 1, 0); UPDATE latest SET value = 1 WHERE device = 17",
        )
        .await;
    let commit = async {
        watcher.wait_for("SELECT count(*) FROM pg_stat_activity WHERE pg_blocking_pids(pid) <> '{}'", &["1"]).await;
        holder.run("COMMIT").await;
    };
    let count_up = sql.run(
        "DO $$ BEGIN
             FOR i IN 1..20 LOOP UPDATE latest SET updates = updates + 1 WHERE device = i AND value > 0; END LOOP;
         END $$",
    );
    tokio::join!(count_up, commit);
    assert_eq!(sql.one("SELECT count(*), min(updates), max(updates) FROM latest").await, "20|1|1");
}

#[tokio::test]
async fn conditions_and_joined_keys_reach_the_scans() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(SCHEMA).await;
    sql.run(
        "INSERT INTO m SELECT timestamptz '2024-01-01' + n * INTERVAL '1 hour', n % 10, n
         FROM generate_series(0, 239) n;
         CREATE TABLE staged AS SELECT time, device::int8, -value AS value FROM m WHERE value IN (30, 31);
         CREATE FUNCTION readings_of(d int) RETURNS SETOF m LANGUAGE sql STABLE AS 'SELECT * FROM m WHERE device = d'",
    )
    .await;

    for statement in [
        "SELECT * FROM readings_of(7) WHERE time >= '2024-01-10'",
        "UPDATE m SET value = s.value FROM staged s WHERE (m.time, m.device) = (s.time, s.device)",
        "DELETE FROM m WHERE value < 0 AND time IN (SELECT time FROM staged)",
    ] {
        let plan = sql.rows(&format!("EXPLAIN ANALYZE {statement}")).await.join("\n");
        assert!(plan.contains("Chunks: 1 scanned, 9 pruned"), "{plan}");
    }
    assert_eq!(sql.one("SELECT count(*), min(value) FROM m").await, "238|0");
}

#[tokio::test]
async fn a_change_from_a_small_table_seeks_its_keys() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(
        "CREATE TABLE items (id int PRIMARY KEY, n int);
         INSERT INTO items SELECT generate_series(1, 20000), 0;
         CREATE TABLE staged AS SELECT * FROM (VALUES (2, 1), (19999, 2)) AS pairs (id, n)",
    )
    .await;

    let update = "UPDATE items SET n = staged.n FROM staged WHERE items.id = staged.id";
    let plan = sql.rows(&format!("EXPLAIN (ANALYZE, COSTS OFF) {update}")).await;
    assert!(plan.iter().any(|line| line.contains("Chunk Scan on items (actual rows=2 ")), "{plan:#?}");
    assert_eq!(sql.one("SELECT sum(n) FROM items").await, "3");
}

/// Rows of ten devices for COPY, whose values are their numbers.
fn readings(row_count: usize) -> String {
    (0..row_count).map(|row| format!("2024-01-01 00:{:02}\t{}\t{row}\n", row / 10, row % 10)).collect()
}

async fn count(sql: &SqlClient, counter: &str, table: &str) -> u64 {
    sql.one(&format!("SELECT {counter} FROM pg_stat_user_tables WHERE relname = '{table}'")).await.parse().unwrap()
}
