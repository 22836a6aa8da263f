//! Costs that must follow the work and not the size: an INSERT over many slots, and a start with many tables.

use std::path::{Path, PathBuf};
use std::time::Instant;

use tokio_postgres::Client;

use crate::error::BenchError;
use crate::ingest::connect;
use crate::process::{BenchNode, sibling};
use crate::report::{BenchFigure, percentile};

const FEW_SLOTS: u32 = 16;
const STARTS: usize = 3;

pub struct ScaleBench {
    pub binary: Option<PathBuf>,
    /// Rows of one INSERT, each of another series.
    pub rows: u32,
    pub inserts: u32,
    pub slots: u32,
    /// Number of tables, and of the chunks that they are compared with.
    pub tables: u32,
}

pub async fn run(scale: &ScaleBench) -> Result<Vec<BenchFigure>, BenchError> {
    let binary = scale.binary.clone().map_or_else(sibling, Ok)?;
    let (few, many) = (insert_ms(&binary, scale, FEW_SLOTS).await?, insert_ms(&binary, scale, scale.slots).await?);
    let one_table = [
        "CREATE TABLE m (time int NOT NULL, v int)".to_owned(),
        "SELECT create_hypertable('m', 'time', chunk_time_interval => 1)".to_owned(),
        format!("INSERT INTO m SELECT n, n FROM generate_series(1, {}) n", scale.tables),
    ];
    let many_tables = (0..scale.tables)
        .map(|n| format!("CREATE TABLE m{n} (time int NOT NULL, v int); INSERT INTO m{n} VALUES (1, 1)"));
    let chunks = start_ms(&binary, one_table.into(), "SELECT v FROM m WHERE time = 1").await?;
    let tables = start_ms(&binary, many_tables.collect(), "SELECT v FROM m0").await?;
    Ok(vec![
        BenchFigure::new("processor time of an INSERT, few slots", few, "ms"),
        BenchFigure::new("processor time of an INSERT, many slots", many, "ms"),
        BenchFigure::new("INSERT, many slots / few", many / few, ""),
        BenchFigure::new("start with chunks", chunks, "ms"),
        BenchFigure::new("start with tables", tables, "ms"),
        BenchFigure::new("start, tables / chunks", tables / chunks, ""),
    ])
}

async fn started(binary: &Path, directory: &Path) -> Result<(BenchNode, Client), BenchError> {
    let node = BenchNode::start(binary, directory, &[])?;
    node.wait_for_sql().await?;
    let client = connect(&node.url()).await?;
    Ok((node, client))
}

/// Processor time of the whole node for one INSERT into chunks that exist, with its commit in all of them.
async fn insert_ms(binary: &Path, scale: &ScaleBench, slots: u32) -> Result<f64, BenchError> {
    let directory = tempfile::tempdir()?;
    let (node, client) = started(binary, directory.path()).await?;
    client.batch_execute("CREATE TABLE m (time bigint NOT NULL, host int, v float8)").await?;
    client
        .batch_execute(&format!(
            "SELECT create_hypertable('m', 'time', 'host', {slots}, chunk_time_interval => 1000000)"
        ))
        .await?;
    let insert = |time: u32| {
        let rows: Vec<String> = (0..scale.rows).map(|host| format!("({time},{host},{host}.5)")).collect();
        format!("INSERT INTO m VALUES {}", rows.join(","))
    };
    client.batch_execute(&insert(0)).await?;
    node.wait_until_idle().await?;
    let before = node.cpu_seconds()?;
    for time in 1..=scale.inserts {
        client.batch_execute(&insert(time)).await?;
    }
    // Linux counts in ticks of 10 ms, and a ratio needs a divisor.
    Ok((node.cpu_seconds()? - before).max(0.01) * 1e3 / f64::from(scale.inserts))
}

/// The median time from a start until a query has read a chunk.
async fn start_ms(binary: &Path, statements: Vec<String>, query: &str) -> Result<f64, BenchError> {
    let directory = tempfile::tempdir()?;
    let (node, client) = started(binary, directory.path()).await?;
    for statement in statements {
        client.batch_execute(&statement).await?;
    }
    node.wait_until_idle().await?;
    drop((client, node));
    let mut times = Vec::new();
    for _ in 0..STARTS {
        let begun = Instant::now();
        let (node, client) = started(binary, directory.path()).await?;
        client.query_one(query, &[]).await?;
        times.push(begun.elapsed().as_secs_f64() * 1e3);
        drop((client, node));
    }
    times.sort_by(f64::total_cmp);
    Ok(percentile(&times, 0.5))
}
