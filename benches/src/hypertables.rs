//! Figures of TimescaleDB's features: retention of many chunks, the refresh of a continuous aggregate after late data,
//! and gap filling. Each has a table of its own, which is dropped afterwards.

use std::time::Instant;

use futures::StreamExt;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio_postgres::{AsyncMessage, Client, NoTls};

use crate::error::BenchError;
use crate::report::{BenchFigure, percentile};

const START: &str = "timestamptz '2024-01-01 00:00Z'";
const DROP: &str = "DROP TABLE IF EXISTS bench_samples CASCADE";
/// Chunks that one INSERT creates, so that its commit stays small.
const CHUNKS_AT_ONCE: u32 = 100;
const RUNS: usize = 9;

pub async fn run(url: &str, chunks: u32, hosts: u32, groups: u32) -> Result<Vec<BenchFigure>, BenchError> {
    let (client, mut notices) = connect(url).await?;
    let mut figures = refresh(&client, &mut notices, hosts).await?;
    figures.extend(gap_filling(&client, groups).await?);
    figures.extend(retention(&client, chunks).await?);
    client.batch_execute(DROP).await?;
    Ok(figures)
}

async fn retention(client: &Client, chunks: u32) -> Result<[BenchFigure; 2], BenchError> {
    create(client, "chunk_time_interval => interval '1 minute'").await?;
    for first in (0..chunks).step_by(CHUNKS_AT_ONCE as usize) {
        insert(client, &format!("{}, {}, 60", first * 60, chunks.min(first + CHUNKS_AT_ONCE) * 60 - 1), 1, "true")
            .await?;
    }
    let started = Instant::now();
    let dropped = client.query("SELECT drop_chunks('bench_samples', older_than => now())", &[]).await?.len();
    Ok([
        BenchFigure::new("drop_chunks", ms_since(started), "ms"),
        BenchFigure::new("dropped", dropped as f64, "chunks"),
    ])
}

/// An hour with a row for each host every ten seconds, in buckets of a minute. A tenth of the hosts send six minutes
/// late, which is 1 % of the rows.
async fn refresh(
    client: &Client,
    notices: &mut UnboundedReceiver<String>,
    hosts: u32,
) -> Result<Vec<BenchFigure>, BenchError> {
    const LATE: &str = "host % 10 = 0 AND second BETWEEN 1230 AND 1589";
    const AGGREGATE: &str = "CREATE MATERIALIZED VIEW bench_minutes WITH (timescaledb.continuous) AS \
        SELECT time_bucket('1 minute', time) AS minute, host, avg(value), max(value), count(*) \
        FROM bench_samples GROUP BY 1, 2 WITH NO DATA; SET client_min_messages = log";
    create(client, "'host', 4").await?;
    client.batch_execute(AGGREGATE).await?;
    let mut figures = Vec::new();
    for (name, rows) in [("first refresh", format!("NOT ({LATE})")), ("refresh after late rows", LATE.to_owned())] {
        insert(client, "0, 3599, 10", hosts, &rows).await?;
        let started = Instant::now();
        client.batch_execute("CALL refresh_continuous_aggregate('bench_minutes', NULL, NULL)").await?;
        figures.push(BenchFigure::new(name, ms_since(started), "ms"));
        let told: Vec<String> = std::iter::from_fn(|| notices.try_recv().ok()).collect();
        for verb in ["computed", "deleted", "inserted"] {
            let count = |text: &String| text.split_once(verb)?.1.trim().split([' ', ',']).next()?.parse::<f64>().ok();
            figures.push(BenchFigure::new(format!("{name}: {verb}"), told.iter().filter_map(count).sum(), "rows"));
        }
    }
    Ok(figures)
}

/// A day in minutes, of which every tenth has a row. The filled rows are counted on the server.
async fn gap_filling(client: &Client, groups: u32) -> Result<[BenchFigure; 2], BenchError> {
    create(client, "'host', 4").await?;
    insert(client, "0, 86399, 600", groups, "true").await?;
    let query = format!(
        "SELECT count(filled) FROM (SELECT time_bucket_gapfill('1 minute', time), host, locf(avg(value)) AS filled \
         FROM bench_samples WHERE time >= {START} AND time < {START} + interval '24 hours' GROUP BY 1, 2) buckets"
    );
    let (mut times, mut filled) = (Vec::new(), 0_i64);
    for _ in 0..RUNS {
        let started = Instant::now();
        filled = client.query_one(&query, &[]).await?.get(0);
        times.push(ms_since(started));
    }
    times.sort_by(f64::total_cmp);
    Ok([
        BenchFigure::new("gap filling p50", percentile(&times, 0.5), "ms"),
        BenchFigure::new("filled", filled as f64, "rows"),
    ])
}

async fn create(client: &Client, dimensions: &str) -> Result<(), BenchError> {
    let table = "CREATE TABLE bench_samples (time timestamptz NOT NULL, host int, value float8)";
    for statement in [DROP, table, &format!("SELECT create_hypertable('bench_samples', 'time', {dimensions})")] {
        client.batch_execute(statement).await?;
    }
    Ok(())
}

async fn insert(client: &Client, seconds: &str, hosts: u32, condition: &str) -> Result<(), BenchError> {
    let statement = format!(
        "INSERT INTO bench_samples SELECT {START} + second * interval '1 second', host, (second + host) % 97 \
         FROM generate_series({seconds}) s (second), generate_series(1, {hosts}) h (host) WHERE {condition}"
    );
    Ok(client.batch_execute(&statement).await?)
}

/// A connection, and the texts of its notices.
async fn connect(url: &str) -> Result<(Client, UnboundedReceiver<String>), BenchError> {
    let ((client, mut connection), (sender, notices)) =
        (tokio_postgres::connect(url, NoTls).await?, unbounded_channel());
    tokio::spawn(async move {
        let mut messages = futures::stream::poll_fn(|context| connection.poll_message(context));
        while let Some(Ok(message)) = messages.next().await {
            if let AsyncMessage::Notice(notice) = message {
                let _ = sender.send(notice.message().to_owned());
            }
        }
    });
    Ok((client, notices))
}

fn ms_since(started: Instant) -> f64 {
    started.elapsed().as_secs_f64() * 1e3
}
