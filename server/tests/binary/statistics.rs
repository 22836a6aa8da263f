//! The cluster's counters of statements, transactions and rows, and the log of statements.

use crate::common::{ServerCluster, ServerNode, SqlClient};

#[tokio::test]
async fn statements_are_added_up_over_all_access_nodes() {
    let mut cluster = ServerCluster::start(2, 1);
    let (first, second) = (cluster.access[0].connect().await, cluster.access[1].connect().await);
    first.run("CREATE EXTENSION pg_stat_statements").await;
    first.run("CREATE TABLE t (id int, v text); INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c')").await;
    first.run("SELECT v FROM t WHERE id < 3").await;
    second.run("select v /* again */ from t where id < -1").await;
    second.client.query("SELECT v FROM t WHERE id < $1", &[&9_i32]).await.unwrap();
    first.fail("SELECT v FROM missing").await;
    let of_t = "SELECT lower(query), calls, rows, min_exec_time <= mean_exec_time AND mean_exec_time <= max_exec_time \
                FROM public.pg_stat_statements WHERE query ~* '^(select v|insert)' ORDER BY 1";
    let inserted = "insert into t values ($1, $2), ($3, $4), ($5, $6)|1|3|t";
    assert_eq!(first.rows(of_t).await, [inserted, "select v from t where id < $1|3|5|t"]);

    first
        .run("SELECT pg_stat_statements_reset(0, 0, queryid) FROM pg_stat_statements WHERE query ~* '^select v'")
        .await;
    assert_eq!(second.rows(of_t).await, [inserted]);
    second.run("SELECT pg_stat_statements_reset()").await;
    assert!(first.rows(of_t).await.is_empty());
    assert_eq!(first.one("SELECT stats_reset > pg_postmaster_start_time() FROM pg_stat_statements_info").await, "t");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn statement_text_is_private_and_hides_passwords() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE ROLE app LOGIN PASSWORD 'hunter2'").await;
    sql.run("CREATE ROLE watcher LOGIN; GRANT pg_monitor TO watcher").await;
    let connect = async |role| SqlClient::try_connect_as(node.sql_port(), role, "meridian").await.unwrap();
    let (app, watcher) = (connect("app").await, connect("watcher").await);
    app.client.query("SELECT $1::int + 1, $2::text AS own", &[&41_i32, &"it's"]).await.unwrap();
    let own = "SELECT query, slowest FROM meridian_information.statements WHERE query LIKE '%own'";
    let (text, slowest) =
        ("SELECT $1::int + $3, $2::text AS own", "SELECT '41'::integer::int + 1, 'it''s'::text AS own");
    assert_eq!(app.one(own).await, format!("{text}|{slowest}"));
    assert_eq!(sql.one(own).await, format!("{text}|{slowest}"));
    assert_eq!(watcher.one(own).await, format!("{text}|-"));
    let others = "SELECT DISTINCT query, queryid FROM pg_stat_statements WHERE userid = 10";
    assert_eq!(app.one(others).await, "<insufficient privilege>|-");
    assert_eq!(watcher.fail("SELECT pg_stat_statements_reset()").await.0, "42501");
    assert!(!sql.rows("SELECT * FROM meridian_information.statements").await.concat().contains("hunter2"));

    sql.run("CREATE TABLE pg_stat_statements AS SELECT 7 AS own").await;
    assert_eq!(sql.one("SELECT * FROM pg_stat_statements").await, "7");
}

#[tokio::test]
async fn rows_and_transactions_are_counted_for_tables_nodes_and_databases() {
    let mut cluster = ServerCluster::start(1, 2);
    let observer = cluster.connect().await;
    observer.run("CREATE DATABASE counted").await;
    let sql = SqlClient::connect_to(cluster.access[0].sql_port(), "counted").await;
    sql.run("CREATE TABLE m (time int NOT NULL, device int, v int); CREATE TABLE k (id int PRIMARY KEY, v int)").await;
    sql.run("SELECT create_hypertable('m', 'time', 'device', 4, chunk_time_interval => 1000)").await;
    sql.run("INSERT INTO m SELECT n, n, 0 FROM generate_series(1, 100) n").await;
    let load = "SELECT count(*), sum(rows_written) FROM meridian_information.table_load WHERE table_name = 'm'";
    assert_eq!(sql.one(load).await, "2|100");
    assert_eq!(sql.one("SELECT sum(rows_written) FROM meridian_information.node_load").await, "100");
    let read = "SELECT seq_tup_read FROM pg_stat_user_tables WHERE relname = 'm'";
    let before: u64 = sql.one(read).await.parse().unwrap();
    sql.run("SELECT * FROM m").await;
    assert_eq!(sql.one(read).await, (before + 100).to_string());
    sql.run("UPDATE m SET v = 1 WHERE time <= 10").await;
    sql.run("DELETE FROM m WHERE time > 95").await;
    sql.copy("COPY k FROM STDIN", "1\t0\n2\t0\n").await.unwrap();
    sql.run("INSERT INTO k VALUES (2, 1), (3, 1) ON CONFLICT (id) DO UPDATE SET v = 1").await;
    sql.run("DELETE FROM k WHERE id = 1 RETURNING *").await;
    let tables = "SELECT relname, n_tup_ins, n_tup_upd, n_tup_del, n_live_tup > 0 FROM pg_stat_user_tables ORDER BY 1";
    assert_eq!(sql.rows(tables).await, ["k|3|1|1|t", "m|100|10|5|t"]);

    let ends =
        "SELECT xact_commit, xact_rollback, tup_inserted, sessions FROM pg_stat_database WHERE datname = 'counted'";
    assert_eq!(observer.one(ends).await, "14|0|103|1");
    for statement in ["BEGIN", "SELECT 1", "COMMIT", "BEGIN", "ROLLBACK", "DROP TABLE m", "BEGIN"] {
        sql.run(statement).await;
    }
    sql.fail("SELECT 1 / 0").await;
    sql.run("COMMIT").await;
    sql.fail("SELECT 1; SELECT 1 / 0").await;
    assert_eq!(observer.one(ends).await, "16|3|103|1");
    let history = "SELECT round(sum(rows_inserted_per_second) * 5), bool_and(p50_ms <= p99_ms) \
                   FROM meridian_information.load_history";
    observer.wait_for(history, &["103|t"]).await;

    cluster.data[0].kill();
    assert_eq!(observer.one("SELECT count(*) FROM meridian_information.node_load").await, "2");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn statements_are_logged_by_duration_and_kind() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("SET log_min_duration_statement = '300ms'; SET log_statement = 'ddl'").await;
    for statement in ["CREATE TABLE logged (v int)", "SELECT pg_sleep(0.35)", "SET log_min_duration_statement = -1"] {
        sql.run(statement).await;
    }
    sql.run("SELECT 'unlogged', pg_sleep(0.35)").await;
    let log = node.log();
    let has = |parts: [&str; 2]| log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
    assert!(has([": statement ", "CREATE TABLE logged"]) && has(["duration_ms=", "SELECT pg_sleep(0.35)"]), "{log}");
    assert!(!log.contains("unlogged"), "{log}");
    sql.run("SET log_statement = 'mod'").await;
    let logged = ["EXPLAIN ANALYZE DELETE FROM logged", "PREPARE change AS DELETE FROM logged", "EXECUTE change"];
    let others = ["EXPLAIN UPDATE logged SET v = 1", "PREPARE query AS SELECT 1", "EXECUTE query"];
    for statement in logged.into_iter().chain(others) {
        sql.run(statement).await;
        assert_eq!(node.log().contains(statement), logged.contains(&statement), "{statement}");
    }
}
