//! The port for programs: the Rust SDK, the Python package, Flight SQL, and ingest over HTTP.

mod access;
mod failover;
mod other_clients;
mod queries;
mod senders;
mod several_tables;
mod writer;

#[path = "../../../client/examples/blocking_batches.rs"]
#[expect(dead_code, reason = "the test calls `run` with its own URL")]
mod blocking_batches;
#[path = "../../../client/examples/quick_start.rs"]
#[expect(dead_code, reason = "the test calls `run` with its own URL")]
mod quick_start;

use std::sync::Arc;
use std::time::{Duration, Instant};

use meridian_client::arrow::array::{Int64Array, RecordBatch};
use meridian_client::arrow::util::display::array_value_to_string;
use meridian_client::{Client, Result, Row, Rows};

use crate::common::{PATIENCE, ServerNode, SqlClient};

#[derive(Row)]
struct Number {
    n: i64,
}

async fn start() -> (ServerNode, SqlClient, Client) {
    let node = ServerNode::start();
    let (sql, client) = (node.connect().await, Client::connect(url(&node)).await.unwrap());
    (node, sql, client)
}

fn url(node: &ServerNode) -> String {
    format!("http://{}", node.grpc_address())
}

fn numbers(values: impl IntoIterator<Item = i64>) -> RecordBatch {
    RecordBatch::try_from_iter([("n", Arc::new(Int64Array::from_iter_values(values)) as _)]).unwrap()
}

/// Rows as Arrow prints them, with `|` between columns.
async fn row_strings(rows: Result<Rows>) -> Vec<String> {
    let batch = rows.unwrap().into_batch().await.unwrap();
    let cells = |row| batch.columns().iter().map(move |column| array_value_to_string(column, row).unwrap());
    (0..batch.num_rows()).map(|row| cells(row).collect::<Vec<_>>().join("|")).collect()
}

async fn wait_for(sql: &SqlClient, query: &str, expected: &str) {
    let deadline = Instant::now() + PATIENCE * 2;
    loop {
        let rows = sql.try_rows(query).await;
        if rows.as_ref().is_ok_and(|rows| *rows == [expected]) {
            return;
        }
        assert!(Instant::now() < deadline, "{query}: {rows:?} instead of {expected}");
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
}

#[tokio::test]
async fn the_examples_run_repeatedly() {
    let (node, sql, _) = start().await;
    for _ in 0..2 {
        let url = url(&node);
        quick_start::run(&url).await.unwrap();
        std::thread::spawn(move || blocking_batches::run(&url)).join().unwrap().unwrap();
    }
    assert_eq!(sql.one("SELECT count(*), max(temperature) FROM conditions").await, "2|21.5");
    assert_eq!(sql.one("SELECT count(time), sum(litres) FROM levels").await, "4|401");
}
