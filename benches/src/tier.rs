//! Scans of tiered chunks: with a warm cache beside local chunks, and with a cold one beside the rate of a slow link.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_postgres::Client;

use crate::error::BenchError;
use crate::ingest::connect;
use crate::process::{BenchNode, sibling};
use crate::report::{BenchFigure, percentile};

const RUNS: usize = 11;
const CHUNKS: u64 = 8;
const HOSTS: u64 = 1000;
/// Unused time of the link that may be caught up on. Without it, each late timer would lower its rate.
const BURST: Duration = Duration::from_millis(5);
const QUERIES: [(&str, &str); 2] =
    [("all rows", "SELECT max(a * b) FROM {}"), ("one series", "SELECT max(a * b) FROM {} WHERE host = 7")];

pub struct TierBench {
    pub binary: Option<PathBuf>,
    pub rows: u64,
    /// `host:port` of an S3 server without TLS, and a bucket on it. Without one the tier is a directory.
    pub s3: Option<(String, String)>,
    /// Delay of each request to that server, and bytes a second of all answers together.
    pub latency: Duration,
    pub link_rate: f64,
}

/// The link to the S3 server.
struct Link {
    latency: Duration,
    rate: f64,
    /// Time at which the bytes so far have passed.
    free_at: Mutex<Instant>,
}

pub async fn run(tiering: &TierBench) -> Result<Vec<BenchFigure>, BenchError> {
    let (binary, directory) = (tiering.binary.clone().map_or_else(sibling, Ok)?, tempfile::tempdir()?);
    let keys = match &tiering.s3 {
        None => vec![format!("tier.url=file://{}", directory.path().display())],
        Some((server, bucket)) => {
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            let keys =
                vec![format!("tier.url=s3://{bucket}/bench"), format!("s3.endpoint=http://{}", listener.local_addr()?)];
            let link = Link { latency: tiering.latency, rate: tiering.link_rate, free_at: Mutex::new(Instant::now()) };
            tokio::spawn(Arc::new(link).serve(listener, server.clone()));
            keys
        }
    };
    let start = async || {
        let node = BenchNode::start(&binary, directory.path(), &keys)?;
        node.wait_for_sql().await?;
        Ok::<_, BenchError>((connect(&node.url()).await?, node))
    };
    let (client, node) = start().await?;
    load(&client, tiering.rows).await?;
    let bytes = client.query_one("SELECT hypertable_tiered_size('tiered')", &[]).await?.get::<_, i64>(0) as f64;
    drop((client, node));
    // A start empties the cache.
    let (client, _node) = start().await?;
    let cold_rate = bytes / seconds(&client, QUERIES[0].1, "tiered").await?;
    let mut figures = vec![
        BenchFigure::new("in the tier", bytes / 1e6, "MB"),
        BenchFigure::new("cold scan", cold_rate / 1e6, "MB/s"),
    ];
    figures
        .extend(tiering.s3.as_ref().map(|_| BenchFigure::new("cold scan / link", cold_rate / tiering.link_rate, "")));
    for (name, query) in QUERIES {
        let (mut local, mut tiered) = (Vec::new(), Vec::new());
        for _ in 0..RUNS {
            local.push(seconds(&client, query, "local").await?);
            tiered.push(seconds(&client, query, "tiered").await?);
        }
        let [local, tiered] = [local, tiered].map(|mut times| {
            times.sort_by(f64::total_cmp);
            percentile(&times, 0.5)
        });
        figures.push(BenchFigure::new(format!("{name}, local"), local * 1e3, "ms"));
        figures.push(BenchFigure::new(format!("{name}, warm / local"), tiered / local, ""));
    }
    Ok(figures)
}

/// Two tables with equal sizes. Their values are random, so that a scan reads 14 bytes a row.
async fn load(client: &Client, rows: u64) -> Result<(), BenchError> {
    let interval = rows.div_ceil(HOSTS * CHUNKS / 2);
    for (table, function) in [("local", "compress_chunk"), ("tiered", "tier_chunk")] {
        for statement in [
            format!("CREATE TABLE {table} (time bigint NOT NULL, host int, a float8, b float8)"),
            format!("SELECT create_hypertable('{table}', 'time', 'host', 2, chunk_time_interval => {interval})"),
            format!("ALTER TABLE {table} SET (timescaledb.compress, timescaledb.compress_segmentby = 'host')"),
            format!(
                "INSERT INTO {table} SELECT n / {HOSTS}, n % {HOSTS}, random(), random() FROM generate_series(0, {rows} - 1) n"
            ),
            format!("SELECT {function}(chunk) FROM show_chunks('{table}') chunk"),
        ] {
            client.batch_execute(&statement).await?;
        }
    }
    Ok(())
}

async fn seconds(client: &Client, query: &str, table: &str) -> Result<f64, BenchError> {
    let started = Instant::now();
    client.simple_query(&query.replace("{}", table)).await?;
    Ok(started.elapsed().as_secs_f64())
}

impl Link {
    async fn serve(self: Arc<Self>, listener: TcpListener, server: String) {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(Arc::clone(&self).carry(client, server.clone()));
        }
    }

    /// A request begins with the first bytes after an answer.
    async fn carry(self: Arc<Self>, mut client: TcpStream, server: String) -> std::io::Result<()> {
        let (mut server, is_answered) = (TcpStream::connect(server).await?, AtomicBool::new(true));
        client.set_nodelay(true).and(server.set_nodelay(true))?;
        let ((mut requests, mut to_client), (mut answers, mut to_server)) = (client.split(), server.split());
        let up = async {
            let mut buffer = vec![0; 256 << 10];
            while let count @ 1.. = requests.read(&mut buffer).await? {
                if is_answered.swap(false, Ordering::Relaxed) {
                    sleep(self.latency).await;
                }
                to_server.write_all(&buffer[..count]).await?;
            }
            Ok(())
        };
        let down = async {
            let mut buffer = vec![0; 256 << 10];
            while let count @ 1.. = answers.read(&mut buffer).await? {
                is_answered.store(true, Ordering::Relaxed);
                sleep_until(self.book(count)).await;
                to_client.write_all(&buffer[..count]).await?;
            }
            Ok(())
        };
        tokio::select! { ended = up => ended, ended = down => ended }
    }

    /// The time at which these bytes will have passed.
    fn book(&self, bytes: usize) -> Instant {
        let mut free_at = self.free_at.lock();
        *free_at = (Instant::now() - BURST).max(*free_at) + Duration::from_secs_f64(bytes as f64 / self.rate);
        *free_at
    }
}
