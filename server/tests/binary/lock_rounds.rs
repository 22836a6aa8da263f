//! Statements that lock many chunks in one round, beside a transaction that holds one of them (R46).

use std::time::{Duration, Instant};

use crate::common::{PATIENCE, ServerCluster, ServerNode, SqlClient};

const WAITING: &str = "SELECT count(*) FROM pg_stat_activity WHERE cardinality(pg_blocking_pids(pid)) > 0";

/// Thirty chunks with one row each, created in the order of their times.
async fn create_table(sql: &SqlClient) {
    sql.run("CREATE TABLE m (time int PRIMARY KEY, v int)").await;
    sql.run("SELECT create_hypertable('m', 'time', chunk_time_interval => 1)").await;
    for time in 1..=30 {
        sql.run(&format!("INSERT INTO m VALUES ({time}, 0)")).await;
    }
}

#[tokio::test]
async fn a_round_waits_in_the_order_of_chunks_on_one_node() {
    let node = ServerNode::start();
    check_rounds([node.connect().await, node.connect().await, node.connect().await]).await;
}

#[tokio::test]
async fn a_round_waits_in_the_order_of_chunks_on_two_data_nodes() {
    let cluster = ServerCluster::start(1, 2);
    let node = &cluster.access[0];
    check_rounds([node.connect().await, node.connect().await, node.connect().await]).await;
}

#[tokio::test]
async fn chunks_of_several_tables_are_dropped_by_one_statement() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    for table in ["a", "b"] {
        sql.run(&format!("CREATE TABLE {table} (time int NOT NULL)")).await;
        sql.run(&format!("SELECT create_hypertable('{table}', 'time', chunk_time_interval => 1)")).await;
        sql.run(&format!("INSERT INTO {table} SELECT generate_series(1, 4)")).await;
    }

    let a = sql.rows("SELECT show_chunks('a', older_than => 3)").await;
    let b = sql.rows("SELECT show_chunks('b', older_than => 2)").await;
    sql.run(&format!("DROP TABLE {}, {}, {}, {}", a[0], b[0], a[1], a[0])).await;

    assert_eq!(sql.rows("SELECT time FROM a ORDER BY 1").await, ["3", "4"]);
    assert_eq!(sql.rows("SELECT time FROM b ORDER BY 1").await, ["2", "3", "4"]);
}

async fn check_rounds(sessions: [SqlClient; 3]) {
    let sql = &sessions[0];
    create_table(sql).await;

    run_beside_holder(&sessions, "UPDATE m SET v = v + 1").await;
    assert_eq!(sql.one("SELECT sum(v) FROM m").await, "30");

    // The INSERT empties the dropped chunks, and locks them as a whole for that.
    let refill = "BEGIN; SELECT drop_chunks('m', older_than => 26); INSERT INTO m VALUES (20, 7); COMMIT";
    run_beside_holder(&sessions, refill).await;
    assert_eq!(sql.rows("SELECT time FROM m ORDER BY 1").await, ["20", "26", "27", "28", "29", "30"]);
}

/// The holder has a row of an early chunk. While the statement waits for that, the holder can lock a later one.
async fn run_beside_holder([holder, waiter, observer]: &[SqlClient; 3], statement: &str) {
    holder.run("BEGIN; SELECT FROM m WHERE time = 5 FOR UPDATE").await;

    let holding = async {
        let deadline = Instant::now() + PATIENCE;
        while observer.one(WAITING).await == "0" {
            assert!(Instant::now() < deadline, "{statement} does not wait");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }

        holder.run("SELECT FROM m WHERE time = 20 FOR UPDATE NOWAIT").await;
        holder.run("COMMIT").await;
    };
    tokio::join!(waiter.run(statement), holding);
}
