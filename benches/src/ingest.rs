//! Loads the workload by COPY or INSERT over one or more connections. All rows are generated before the clock starts,
//! so the generator's cost is not measured.

use std::time::Instant;

use bytes::Bytes;
use futures::SinkExt;
use futures::future::try_join_all;
use tokio_postgres::{Client, NoTls};

use crate::drivers;
use crate::error::BenchError;
use crate::report::BenchFigure;
use crate::tsbs::{METRICS, TsbsGenerator, TsbsWorkload};

pub const CREATE_HYPERTABLE: &str = "SELECT create_hypertable('cpu', 'time', 'hostname', 16)";
/// Size of a COPY message.
const COPY_MESSAGE_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum IngestMethod {
    /// COPY of CSV.
    Copy,
    /// INSERT with many rows of VALUES.
    Insert,
    /// A prepared INSERT of one row, each answer awaited, in transactions.
    Prepared,
    /// The same without waiting for answers, as JDBC's batches and psycopg's `executemany`.
    Pipeline,
    /// Binary COPY in a transaction, as Telegraf.
    Telegraf,
}

impl IngestMethod {
    /// The rows that clients usually put in one batch; 0 for all.
    #[must_use]
    pub fn batch_rows(self) -> usize {
        match self {
            Self::Copy => 0,
            Self::Prepared => 100,
            Self::Insert | Self::Pipeline | Self::Telegraf => 1000,
        }
    }
}

#[derive(Clone, Debug)]
pub struct IngestBench {
    pub url: String,
    pub workload: TsbsWorkload,
    pub method: IngestMethod,
    pub connections: usize,
    /// Rows in one transaction. For COPY, 0 means all rows of a connection.
    pub batch_rows: usize,
    /// Whether to create a plain table, for servers without hypertables.
    pub plain: bool,
    /// Whether the table has a primary key.
    pub key: bool,
}

/// The statements of one connection, each as the messages to send.
type Script = Vec<Vec<Bytes>>;

/// Creates the table anew, loads it, and checks the number of rows.
pub async fn run(ingest: &IngestBench) -> Result<Vec<BenchFigure>, BenchError> {
    let client = connect(&ingest.url).await?;
    prepare(&client, ingest).await?;
    let scripts = scripts(ingest);
    let sent_bytes: usize = scripts.iter().flatten().flatten().map(Bytes::len).sum();
    let mut clients = Vec::new();
    for _ in 0..ingest.connections {
        clients.push(connect(&ingest.url).await?);
    }
    let started = Instant::now();

    let loads = clients.into_iter().zip(scripts).map(|(client, script)| send(client, script, ingest));
    let latencies: Vec<f64> = try_join_all(loads).await?.concat();
    let seconds = started.elapsed().as_secs_f64();
    let rows = ingest.workload.rows();
    let count: i64 = client.query_one("SELECT count(*) FROM cpu", &[]).await?.get(0);
    if count != rows as i64 {
        return Err(format!("sent {rows} rows, the table has {count}").into());
    }
    Ok(figures(rows, sent_bytes, seconds, latencies))
}

fn figures(rows: u64, sent_bytes: usize, seconds: f64, mut latencies: Vec<f64>) -> Vec<BenchFigure> {
    latencies.sort_by(f64::total_cmp);
    vec![
        BenchFigure::new("rows", rows as f64, "rows"),
        BenchFigure::new("time", seconds, "s"),
        BenchFigure::new("rate", rows as f64 / seconds, "rows/s"),
        BenchFigure::new("metrics", (rows * METRICS.len() as u64) as f64 / seconds, "metrics/s"),
        BenchFigure::new("sent", sent_bytes as f64 / seconds / 1e6, "MB/s"),
        BenchFigure::new("statement p50", crate::report::percentile(&latencies, 0.5), "ms"),
        BenchFigure::new("statement p99", crate::report::percentile(&latencies, 0.99), "ms"),
    ]
}

/// Connects, and runs the connection in the background.
pub async fn connect(url: &str) -> Result<Client, BenchError> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(async move {
        if let Err(error) = connection.await {
            eprintln!("connection ended: {error}");
        }
    });
    Ok(client)
}

/// Creates the table anew.
pub async fn prepare(client: &Client, ingest: &IngestBench) -> Result<(), BenchError> {
    client.batch_execute("DROP TABLE IF EXISTS cpu").await?;
    client.batch_execute(&ingest.workload.create_table()).await?;
    if ingest.key {
        client.batch_execute("ALTER TABLE cpu ADD PRIMARY KEY (hostname, time)").await?;
    }
    if !ingest.plain {
        client.simple_query(CREATE_HYPERTABLE).await?;
    }
    Ok(())
}

/// The statements of each connection. They are distributed in turn.
fn scripts(ingest: &IngestBench) -> Vec<Script> {
    let mut generator = TsbsGenerator::new(ingest.workload);
    let mut scripts: Vec<Script> = vec![Vec::new(); ingest.connections];
    let whole = ingest.workload.rows().div_ceil(ingest.connections as u64) as usize;
    let batch_rows = if ingest.batch_rows == 0 { whole } else { ingest.batch_rows };
    for round in 0.. {
        let statement = match ingest.method {
            IngestMethod::Copy => copy_messages(&mut generator, batch_rows),
            IngestMethod::Insert => insert_message(&mut generator, batch_rows),
            IngestMethod::Prepared => drivers::executions(&mut generator, batch_rows, 1),
            IngestMethod::Pipeline => drivers::executions(&mut generator, batch_rows, drivers::PIPELINE_ROWS),
            IngestMethod::Telegraf => drivers::binary_copy(&mut generator, batch_rows),
        };
        if statement.is_empty() {
            return scripts;
        }
        scripts[round % ingest.connections].push(statement);
    }
    scripts
}

fn copy_messages(generator: &mut TsbsGenerator, rows: usize) -> Vec<Bytes> {
    let mut messages = Vec::new();
    let mut left = rows;
    while left > 0 {
        let mut csv = String::with_capacity(COPY_MESSAGE_BYTES + 512);
        while csv.len() < COPY_MESSAGE_BYTES && left > 0 {
            let written = generator.csv(left.min(64), &mut csv);
            if written == 0 {
                left = 0;
            }
            left = left.saturating_sub(written);
        }
        if !csv.is_empty() {
            messages.push(Bytes::from(csv));
        }
    }
    messages
}

fn insert_message(generator: &mut TsbsGenerator, rows: usize) -> Vec<Bytes> {
    let mut sql = String::from("INSERT INTO cpu VALUES ");
    if generator.values(rows, &mut sql) == 0 { Vec::new() } else { vec![Bytes::from(sql)] }
}

/// Sends the statements. Returns the latency of each in milliseconds.
async fn send(client: Client, script: Script, ingest: &IngestBench) -> Result<Vec<f64>, BenchError> {
    if matches!(ingest.method, IngestMethod::Prepared | IngestMethod::Pipeline) {
        let url = ingest.url.clone();
        return tokio::task::spawn_blocking(move || drivers::send_executions(&url, &script)).await?;
    }
    let mut latencies = Vec::with_capacity(script.len());
    for statement in script {
        let started = Instant::now();
        match ingest.method {
            IngestMethod::Copy => copy(&client, "csv", statement).await?,
            IngestMethod::Telegraf => {
                client.batch_execute("BEGIN").await?;
                copy(&client, "binary", statement).await?;
                client.batch_execute("COMMIT").await?;
            }
            _ => client.batch_execute(std::str::from_utf8(&statement[0])?).await?,
        }
        latencies.push(started.elapsed().as_secs_f64() * 1e3);
    }
    Ok(latencies)
}

/// Sends the messages as one COPY.
pub async fn copy(client: &Client, format: &str, messages: impl IntoIterator<Item = Bytes>) -> Result<(), BenchError> {
    let sink = client.copy_in(&format!("COPY cpu FROM STDIN WITH (FORMAT {format})")).await?;
    futures::pin_mut!(sink);
    for message in messages {
        sink.feed(message).await?;
    }
    sink.finish().await?;
    Ok(())
}
