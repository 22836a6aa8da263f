//! A table takes dimensions as soon as its rows are deleted, and the change loses no row of another writer (R17).

use crate::common::{AnswerOracle, ServerCluster, ServerNode, SqlClient, run_script};

async fn check_script(sql: &SqlClient) {
    sql.run("SET statement_timeout = '60s'").await;
    let wrong = run_script(AnswerOracle::Nobody(sql), include_str!("emptied_tables.sql")).await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn an_emptied_table_takes_dimensions_on_one_node() {
    let node = ServerNode::start();
    check_script(&node.connect().await).await;
}

#[tokio::test]
async fn an_emptied_table_takes_dimensions_on_three_nodes() {
    let cluster = ServerCluster::start(1, 3);
    check_script(&cluster.connect().await).await;
}

#[tokio::test]
async fn new_dimensions_wait_for_a_writer_and_keep_its_rows() {
    let cluster = ServerCluster::start(2, 1);
    let (sql, writer) = (cluster.access[0].connect().await, cluster.access[1].connect().await);
    sql.run("CREATE TABLE t (time timestamptz NOT NULL, dev int); SELECT create_hypertable('t', 'time', 'dev', 2)")
        .await;
    let (insert, change) = ("INSERT INTO t VALUES ('2024-01-01Z', 1)", "SELECT set_number_partitions('t', 4)");
    writer.run(&format!("BEGIN; {insert}")).await;
    sql.run("SET statement_timeout = '60s'; SET lock_timeout = '100ms'").await;
    assert_eq!(sql.fail(change).await.0, "55P03");
    sql.run("RESET lock_timeout").await;
    let commit = async {
        cluster.access[0].connect().await.wait_for("SELECT count(*) > 0 FROM pg_locks WHERE NOT granted", &["t"]).await;
        writer.run("COMMIT").await;
    };
    tokio::join!(sql.run(change), commit);
    assert_eq!(sql.one("SELECT count(*) FROM t").await, "1");

    sql.run("BEGIN; DELETE FROM t; SELECT set_number_partitions('t', 3)").await;
    writer.run("SET lock_timeout = '100ms'").await;
    assert_eq!(writer.fail(insert).await.0, "55P03");
    writer.run("RESET lock_timeout").await;
    tokio::join!(writer.run(insert), sql.run("COMMIT"));
    assert_eq!(sql.one("SELECT count(*) FROM t").await, "1");
}
