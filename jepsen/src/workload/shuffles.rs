//! Appends that the data nodes compute and insert, and reads that they join and group, by shuffles (R72, R75).
//! Their clients never pause, so that each fault meets one of them in the middle.

use tokio_postgres::{Client, Error};

use crate::history::IntegerRows;

pub const TABLE: &str = "sources";
pub const COLUMNS: &str = "job bigint, bit int";
/// Is set before each statement, so that even a few rows are shuffled.
pub const SHUFFLE_ALL: &str = "SET meridian.shuffle_threshold = 1";
/// Rows of the source. Each has a job of its own.
const SOURCE_ROWS: i64 = 20_000;
/// One append in so many runs under EXPLAIN ANALYZE, which tells who has inserted its rows.
const EXPLAINED_EVERY: i64 = 2;

pub fn fill_source(time: &str, rows_per_append: i64) -> String {
    format!(
        "INSERT INTO {TABLE} SELECT {time}, n, n, n % {rows_per_append} FROM generate_series(0, {SOURCE_ROWS} - 1) n"
    )
}

/// The statement of an append. Every third one joins all rows of the source, and so spends its time in the shuffle.
/// The others spend it in their write.
pub fn insert(id: i64, rows: i64, time: &str) -> String {
    let job_count = if id % 3 == 0 { SOURCE_ROWS } else { rows };
    let explain = if id % EXPLAINED_EVERY == 0 { "EXPLAIN ANALYZE " } else { "" };
    // A lost or doubled row of the shuffle changes a count, and with it a marker.
    let marker = format!("(1::bigint << x.bit) + count(*) - {}", job_count / rows);
    format!(
        "{explain}INSERT INTO appends SELECT TIMESTAMPTZ '{time}', {id} % 8 + x.bit, {id}, {marker}, repeat('x', 250)
         FROM {TABLE} x JOIN {TABLE} y USING (job) WHERE job < {job_count} GROUP BY x.bit"
    )
}

/// Returns one row if the plan shows that the data nodes have inserted the rows.
pub async fn run_insert(client: &Client, statement: &str) -> Result<IntegerRows, Error> {
    let plan = client.query_typed(statement, &[]).await?;
    let has = |words: &str| plan.iter().any(|line| line.get::<_, &str>(0).contains(words));
    let is_proven = has("Inserted By: data nodes") && has("Shuffle Key") && !has("Taken Back");
    Ok(if is_proven { vec![vec![1]] } else { IntegerRows::new() })
}

/// Joins each row that meets the condition with itself, by other columns than the space key.
pub fn read(condition: &str) -> String {
    let side = format!("(SELECT id, mark FROM appends WHERE {condition})");
    format!("SELECT id, count(*), sum(mark)::bigint FROM {side} x JOIN {side} y USING (id, mark) GROUP BY id")
}
