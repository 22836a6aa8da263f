//! Measures how much full scans raise the latency of a steady ingest. The same INSERTs run at the same rate in three
//! phases: alone, beside continuous scans, and alone again.
//!
//! The load is open: a statement is due at a fixed time, not after the answer to the previous one. Its latency counts
//! from that time. So a stall affects every statement that it delays.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tokio::sync::mpsc;
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::error::BenchError;
use crate::ingest::{IngestBench, IngestMethod, connect};
use crate::report::{BenchFigure, percentile};
use crate::tsbs::{METRICS, TsbsGenerator, TsbsWorkload, time_text};
use crate::{compress, ingest};

/// Decimals of the metrics. The scan sums products of whole numbers, which are exact in any order.
const DECIMALS: u8 = 0;

#[derive(Clone, Debug)]
pub struct MixedBench {
    pub url: String,
    /// The rows that are loaded before the measurement.
    pub workload: TsbsWorkload,
    /// INSERTs per second over all connections.
    pub rate: u32,
    pub batch_rows: usize,
    pub connections: usize,
    /// Number of connections that scan.
    pub scanners: usize,
    /// Length of each of the three phases.
    pub phase: Duration,
    /// Whether to compress the loaded rows before the measurement.
    pub compress: bool,
}

/// Latencies of a phase in milliseconds, sorted.
struct Phase {
    latencies: Vec<f64>,
    /// Delays with which the client itself started statements on free connections. They are an error of the
    /// measurement.
    delays: Vec<f64>,
}

/// A statement and the time at which it is due.
struct ScheduledInsert {
    at: Instant,
    sql: String,
}

/// Loads the table, runs the three phases, and checks that no row is missing.
pub async fn run(mixed: &MixedBench) -> Result<Vec<BenchFigure>, BenchError> {
    let workload = TsbsWorkload { decimals: DECIMALS, ..mixed.workload };
    let load = IngestBench {
        url: mixed.url.clone(),
        workload,
        method: IngestMethod::Copy,
        connections: 1,
        batch_rows: 0,
        plain: false,
        key: false,
    };
    ingest::run(&load).await?;
    let control = connect(&mixed.url).await?;
    if mixed.compress {
        compress::run(&control).await?;
    }
    let writers = Writers::connect(mixed).await?;
    let mut statements = Statements::new(mixed, workload);
    let scan = Scan::prepare(&control, workload).await?;
    let alone = scan.rate_alone(&control, mixed.phase).await?;

    let before = writers.phase(statements.take(mixed), mixed.rate).await?;
    let scanning = BackgroundScans::start(&mixed.url, &scan, mixed.scanners).await?;
    let beside = writers.phase(statements.take(mixed), mixed.rate).await?;
    let scanned = scanning.stop().await?;
    let after = writers.phase(statements.take(mixed), mixed.rate).await?;

    let sent = statements.rows_taken;
    let count: i64 = control.query_one("SELECT count(*) FROM cpu", &[]).await?.get(0);
    if count as u64 != workload.rows() + sent {
        return Err(format!("loaded {} rows and sent {sent}, the table has {count}", workload.rows()).into());
    }
    Ok(figures(workload, [before, beside, after], alone, scanned))
}

fn figures(workload: TsbsWorkload, [before, beside, after]: [Phase; 3], alone: f64, scanned: f64) -> Vec<BenchFigure> {
    let rows = workload.rows() as f64;
    let mut figures = Vec::new();
    for (name, phase) in [("alone", &before), ("beside scans", &beside), ("alone again", &after)] {
        for (share, label) in [(0.5, "p50"), (0.99, "p99"), (1.0, "max")] {
            figures.push(BenchFigure::new(
                format!("insert {label}, {name}"),
                percentile(&phase.latencies, share),
                "ms",
            ));
        }
        figures.push(BenchFigure::new(format!("client late p99, {name}"), percentile(&phase.delays, 0.99), "ms"));
    }
    let mut quiet = [before.latencies, after.latencies].concat();
    quiet.sort_by(f64::total_cmp);
    let ratio = percentile(&beside.latencies, 0.99) / percentile(&quiet, 0.99);
    figures.push(BenchFigure::new("insert p99, beside scans / alone", ratio, "times"));
    figures.push(BenchFigure::new("scan rate, alone", rows * alone, "rows/s"));
    figures.push(BenchFigure::new("scan rate, beside inserts", rows * scanned, "rows/s"));
    figures
}

/// Generates INSERTs of rows that follow the loaded ones.
struct Statements {
    generator: TsbsGenerator,
    rows_taken: u64,
}

impl Statements {
    fn new(mixed: &MixedBench, workload: TsbsWorkload) -> Self {
        let rows = 3 * u64::from(mixed.rate) * mixed.phase.as_secs().max(1) * mixed.batch_rows as u64;
        let steps = rows.div_ceil(u64::from(workload.hosts));
        let all = TsbsWorkload { steps: workload.steps + steps, ..workload };
        Self { generator: TsbsGenerator::from_step(all, workload.steps), rows_taken: 0 }
    }

    /// The statements of one phase.
    fn take(&mut self, mixed: &MixedBench) -> Vec<String> {
        let count = u64::from(mixed.rate) * mixed.phase.as_secs().max(1);
        let statement = |_| {
            let mut sql = String::from("INSERT INTO cpu VALUES ");
            self.rows_taken += self.generator.values(mixed.batch_rows, &mut sql) as u64;
            sql
        };
        (0..count).map(statement).collect()
    }
}

/// The connections for the ingest.
struct Writers(Vec<Arc<Client>>);

impl Writers {
    async fn connect(mixed: &MixedBench) -> Result<Self, BenchError> {
        let mut clients = Vec::new();
        for _ in 0..mixed.connections.max(1) {
            clients.push(Arc::new(connect(&mixed.url).await?));
        }
        Ok(Self(clients))
    }

    /// Sends each statement when it is due. The connections take turns.
    async fn phase(&self, statements: Vec<String>, rate: u32) -> Result<Phase, BenchError> {
        let (senders, receivers): (Vec<_>, Vec<_>) = self.0.iter().map(|_| mpsc::unbounded_channel()).unzip();
        let pace = std::thread::spawn(move || hand_out(statements, rate, &senders));
        let sending = self.0.iter().zip(receivers).map(|(client, dues)| tokio::spawn(send(Arc::clone(client), dues)));
        let parts = try_join_all(sending.collect::<Vec<_>>()).await?;
        pace.join().map_err(|_| "the pace ended early")?;
        let mut phase = Phase { latencies: Vec::new(), delays: Vec::new() };
        for part in parts {
            let part = part?;
            phase.latencies.extend(part.latencies);
            phase.delays.extend(part.delays);
        }
        phase.latencies.sort_by(f64::total_cmp);
        phase.delays.sort_by(f64::total_cmp);
        Ok(phase)
    }
}

/// Hands out each statement when it is due. This needs its own thread, since the timers of a runtime have a resolution
/// of only a millisecond.
fn hand_out(statements: Vec<String>, rate: u32, senders: &[mpsc::UnboundedSender<ScheduledInsert>]) {
    let start = Instant::now() + Duration::from_millis(50);
    for (number, sql) in statements.into_iter().enumerate() {
        let at = start + Duration::from_secs(1) * number as u32 / rate;
        std::thread::sleep(at.saturating_duration_since(Instant::now()));
        // Sending fails if the connection has failed, which it reports itself.
        let _ = senders[number % senders.len()].send(ScheduledInsert { at, sql });
    }
}

async fn send(client: Arc<Client>, mut dues: mpsc::UnboundedReceiver<ScheduledInsert>) -> Result<Phase, BenchError> {
    let mut phase = Phase { latencies: Vec::new(), delays: Vec::new() };
    let mut free_since = Instant::now();
    while let Some(ScheduledInsert { at, sql }) = dues.recv().await {
        phase.delays.push(milliseconds(at.max(free_since).elapsed()));
        client.batch_execute(&sql).await?;
        phase.latencies.push(milliseconds(at.elapsed()));
        free_since = Instant::now();
    }
    Ok(phase)
}

fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

/// A full scan. Metadata cannot answer it: it decodes every metric of every loaded row.
#[derive(Clone)]
struct Scan {
    sql: String,
    answer: String,
}

impl Scan {
    async fn prepare(client: &Client, workload: TsbsWorkload) -> Result<Self, BenchError> {
        let products: Vec<_> = METRICS.chunks(2).map(|pair| format!("sum({} * {})", pair[0], pair[1])).collect();
        let end = time_text(workload.steps);
        let sql = format!("SELECT count(*), {} FROM cpu WHERE time < '{end}'", products.join(", "));
        let answer = answer(client, &sql).await?;
        let count = answer.split('|').next().unwrap_or_default();
        if count != workload.rows().to_string() {
            return Err(format!("the scan sees {count} rows of {}", workload.rows()).into());
        }
        Ok(Self { sql, answer })
    }

    /// Scans per second without any other load.
    async fn rate_alone(&self, client: &Client, time: Duration) -> Result<f64, BenchError> {
        let (start, mut scans) = (Instant::now(), 0);
        while scans == 0 || start.elapsed() < time / 2 {
            self.check(client).await?;
            scans += 1;
        }
        Ok(f64::from(scans) / start.elapsed().as_secs_f64())
    }

    async fn check(&self, client: &Client) -> Result<(), BenchError> {
        let found = answer(client, &self.sql).await?;
        if found == self.answer { Ok(()) } else { Err(format!("a scan gave {found} after {}", self.answer).into()) }
    }
}

/// The only row of an answer, as text.
async fn answer(client: &Client, sql: &str) -> Result<String, BenchError> {
    let messages = client.simple_query(sql).await?;
    let row = messages.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    });
    let row = row.ok_or("no row")?;
    let cells: Vec<_> = (0..row.len()).map(|column| row.get(column).unwrap_or("-")).collect();
    Ok(cells.join("|"))
}

/// Continuous scans, until they are stopped.
struct BackgroundScans {
    start: Instant,
    stop: Arc<AtomicBool>,
    tasks: Vec<tokio::task::JoinHandle<Result<u64, BenchError>>>,
}

impl BackgroundScans {
    async fn start(url: &str, scan: &Scan, scanners: usize) -> Result<Self, BenchError> {
        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = Vec::new();
        for _ in 0..scanners.max(1) {
            let (client, scan, stop) = (connect(url).await?, scan.clone(), Arc::clone(&stop));
            tasks.push(tokio::spawn(async move {
                let mut scans = 0;
                while !stop.load(Ordering::Relaxed) {
                    scan.check(&client).await?;
                    scans += 1;
                }
                Ok(scans)
            }));
        }
        Ok(Self { start: Instant::now(), stop, tasks })
    }

    /// Stops the scans. Returns the scans per second over all connections.
    async fn stop(self) -> Result<f64, BenchError> {
        self.stop.store(true, Ordering::Relaxed);
        let mut scans = 0;
        for task in self.tasks {
            scans += task.await??;
        }
        Ok(scans as f64 / self.start.elapsed().as_secs_f64())
    }
}
