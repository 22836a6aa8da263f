//! Statements that would create an absurd number of chunks.

use crate::common::{ServerCluster, ServerNode, SqlClient, sqlstate_of};

const CHUNKS: &str = "SELECT count(*) FROM timescaledb_information.chunks";

async fn create(sql: &SqlClient, key: &str, interval: &str) {
    sql.run(&format!("DROP TABLE IF EXISTS t; CREATE TABLE t (time timestamptz NOT NULL, n int {key})")).await;
    sql.run(&format!("SELECT create_hypertable('t', 'time', chunk_time_interval => {interval})")).await;
}

fn rows(count: u32, per_second: u32) -> String {
    format!("SELECT to_timestamp(n / {per_second}) AS time, n FROM generate_series(1, {count}) n")
}

async fn assert_rejected(sql: &SqlClient, statement: &str) {
    let error = sql.client.batch_execute(statement).await.expect_err(statement);
    assert_eq!(sqlstate_of(&error), "54000", "{statement}: {error:?}");
    assert!(error.as_db_error().unwrap().hint().unwrap().contains("chunk interval"));
}

#[tokio::test]
async fn a_mistaken_interval_is_rejected_before_a_chunk_exists() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    for (key, interval, per_second) in
        [("", "86400", 1), (", UNIQUE (n, time)", "86400", 50), ("", "INTERVAL '10 seconds'", 1)]
    {
        create(&sql, key, interval).await;
        assert_rejected(&sql, &format!("INSERT INTO t {}", rows(400_000, per_second))).await;
        assert_eq!(sql.one(CHUNKS).await, "0");
    }
    create(&sql, "", "86400").await;
    let lines: String = (0..30_000).map(|n| format!("{}-01-01\t{n}\n", 2000 + n / 20)).collect();
    assert_eq!(sqlstate_of(&sql.copy("COPY t FROM STDIN", &lines).await.unwrap_err()), "54000");
    sql.run(&format!("CREATE TABLE plain AS {}", rows(3000, 1))).await;
    let migrate = "SELECT create_hypertable('plain', 'time', chunk_time_interval => 86400, migrate_data => true)";
    assert_rejected(&sql, migrate).await;
    assert_rejected(&sql, "MERGE INTO t USING plain p ON t.n = p.n WHEN NOT MATCHED THEN INSERT VALUES (p.time)").await;
    assert_eq!(sql.one(CHUNKS).await, "0");
    sql.run("INSERT INTO t SELECT 'epoch', n FROM plain").await;
    assert_rejected(&sql, "UPDATE t SET time = to_timestamp(n)").await;
    assert_eq!(sql.one(&format!("SELECT count(*), ({CHUNKS}) FROM t")).await, "3000|1");
}

#[tokio::test]
async fn a_sparse_backfill_is_written_whole() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    create(&sql, ", UNIQUE (n, time)", "INTERVAL '5 minutes'").await;
    assert_eq!(sql.rows(&format!("INSERT INTO t {} RETURNING n", rows(10_000, 1))).await.len(), 10_000);
    let lines: String = (2000..2020).map(|year| format!("{year}-01-01\t1\n")).collect();
    assert_eq!(sqlstate_of(&sql.copy("COPY t FROM STDIN", &lines.repeat(2)).await.unwrap_err()), "23505");
    assert_eq!(sql.copy("COPY t FROM STDIN", &lines.replace("-01-01", "-02-01")).await.unwrap(), 20);
    assert_eq!(sql.one("SELECT count(*) FROM t").await, "10020");
}

#[tokio::test]
async fn rejected_statement_drops_its_unused_chunks() {
    let mut cluster = ServerCluster::start(1, 2);
    let (sql, other) = (cluster.connect().await, cluster.connect().await);
    create(&sql, "", "86400").await;
    sql.run(&format!("BEGIN; INSERT INTO t {}", rows(20, 1))).await;
    other.run("INSERT INTO t VALUES (to_timestamp(7), -1)").await;
    assert_eq!(other.one(CHUNKS).await, "20");
    assert_rejected(&sql, &format!("INSERT INTO t {}", rows(1010, 1))).await;
    sql.run("ROLLBACK").await;
    sql.wait_for(CHUNKS, &["1"]).await;
    assert_eq!(sql.rows("SELECT n FROM t").await, ["-1"]);
    cluster.assert_no_panic();
}
