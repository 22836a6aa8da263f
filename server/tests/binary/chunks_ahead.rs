//! The leader creates the chunks of a period before it begins, as long as the table is written (R64).

use std::time::{Duration, Instant};

use crate::common::{PATIENCE, ServerNode, SqlClient};

const LAST_START: &str = "SELECT max(range_start) FROM timescaledb_information.chunks WHERE hypertable_name = 'whole'";

#[tokio::test]
#[ignore = "second suite: waits for four periods of ten seconds"]
async fn a_period_gets_its_chunks_ahead_if_the_last_one_had_rows_in_all() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    for table in ["whole", "partial"] {
        sql.run(&format!("CREATE TABLE {table} (time timestamptz NOT NULL, device int)")).await;
        let interval = "chunk_time_interval => interval '10 s'";
        sql.run(&format!("SELECT create_hypertable('{table}', 'time', 'device', 4, {interval})")).await;
    }

    // The second period was itself created ahead, so only its rows show that it is in use.
    for _ in 0..2 {
        write_until_ahead(&sql, "0").await;
        write_until_ahead(&sql, "4").await;
    }

    let last_start = sql.one(LAST_START).await;
    sql.wait_for(&format!("SELECT now() > timestamptz '{last_start}' + interval '10 s'"), &["t"]).await;
    assert_eq!(sql.one(LAST_START).await, last_start, "a table without writers gets further chunks");
}

/// Writes to all slots of one table and to one slot of the other, until the first has so many chunks in the future.
async fn write_until_ahead(sql: &SqlClient, chunk_count: &str) {
    let ahead = "SELECT count(*) FROM timescaledb_information.chunks WHERE range_start > now() AND hypertable_name =";
    let deadline = Instant::now() + PATIENCE;
    loop {
        sql.run("INSERT INTO whole SELECT now(), generate_series(1, 40)").await;
        sql.run("INSERT INTO partial VALUES (now(), 1)").await;
        assert_eq!(sql.one(&format!("{ahead} 'partial'")).await, "0");
        if sql.one(&format!("{ahead} 'whole'")).await == chunk_count {
            return;
        }

        assert!(Instant::now() < deadline, "not {chunk_count} chunks ahead");
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}
