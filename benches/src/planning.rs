//! Measures the cost of a small SELECT before it reads any row. The query is single-groupby-1-1-1, with new literals in
//! every statement. It is sent by the simple and the extended protocol, prepared and unprepared.
//!
//! An hour without rows is planned, pruned and answered like any other, so its time is the cost without the execution.
//! A statement that returns a constant shows the cost of the protocol.

use std::time::{Duration, Instant, SystemTime};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row, SimpleQueryMessage, Statement};

use crate::digest::ResultDigest;
use crate::error::BenchError;
use crate::ingest::connect;
use crate::report::{BenchFigure, percentile};
use crate::tsbs::{START_SECONDS, STEP_SECONDS, TsbsWorkload, time_text};

const STEPS_PER_HOUR: u64 = 3600 / STEP_SECONDS;
/// Statements before the clock starts. They warm up caches and the allocator.
const WARM_UP: usize = 50;
/// Distance of the empty hours from the data, in steps: ten years.
const EMPTY_STEPS: u64 = 10 * 365 * 24 * STEPS_PER_HOUR;

const PARAMETERS: [Type; 3] = [Type::TEXT, Type::TIMESTAMPTZ, Type::TIMESTAMPTZ];

/// The literals of a statement.
struct Literals {
    host: String,
    start: u64,
}

impl Literals {
    fn select(&self) -> String {
        let (start, end) = (time_text(self.start), time_text(self.start + STEPS_PER_HOUR));
        select(&format!("'{}'", self.host), &format!("'{start}'"), &format!("'{end}'"))
    }

    fn times(&self) -> [SystemTime; 2] {
        [self.start, self.start + STEPS_PER_HOUR]
            .map(|step| SystemTime::UNIX_EPOCH + Duration::from_secs(START_SECONDS + step * STEP_SECONDS))
    }
}

fn select(host: &str, start: &str, end: &str) -> String {
    format!(
        "SELECT time_bucket('1 minute', time) AS minute, max(usage_user) AS max_usage_user FROM cpu \
         WHERE hostname IN ({host}) AND time >= {start} AND time < {end} GROUP BY minute ORDER BY minute"
    )
}

/// The way in which a statement is sent.
#[derive(Clone, Copy)]
enum SendMode {
    /// A text with new literals, as from psql and most dashboards.
    Simple,
    /// The same text every time.
    Repeated,
    /// Parse, Bind and Execute in one round trip, with parameters.
    Unprepared,
    /// Bind and Execute of a statement that was parsed once.
    Prepared,
    /// EXPLAIN, which returns the plan.
    Explain,
}

const SENDINGS: [(SendMode, &str); 5] = [
    (SendMode::Simple, "simple, other literals"),
    (SendMode::Repeated, "simple, same literals"),
    (SendMode::Unprepared, "extended, unprepared"),
    (SendMode::Prepared, "extended, prepared"),
    (SendMode::Explain, "explain"),
];

/// Measures the medians of `runs` statements each, on the table that `ingest` has loaded with the same hosts, hours and
/// seed.
pub async fn run(url: &str, workload: TsbsWorkload, runs: usize) -> Result<Vec<BenchFigure>, BenchError> {
    let client = connect(url).await?;
    let prepared = client.prepare_typed(&select("$1", "$2", "$3"), &PARAMETERS).await?;
    let asking = PlanningClient { client, prepared };
    asking.compare(workload).await?;
    let floor = asking.floor(runs).await?;
    let mut figures = vec![BenchFigure::new("constant, whole", floor, "us")];
    for (sending, name) in SENDINGS {
        let empty = asking.median(sending, &literals(workload, EMPTY_STEPS, runs)).await?;
        let whole = asking.median(sending, &literals(workload, 0, runs)).await?;
        figures.push(BenchFigure::new(format!("{name}, planning"), empty - floor, "us"));
        figures.push(BenchFigure::new(format!("{name}, execution"), whole - empty, "us"));
        figures.push(BenchFigure::new(format!("{name}, whole"), whole, "us"));
    }
    Ok(figures)
}

/// Random hosts and hours. The hours begin at the step `from` or later.
fn literals(workload: TsbsWorkload, from: u64, runs: usize) -> Vec<Literals> {
    let mut random = ChaCha8Rng::seed_from_u64(workload.seed ^ 0x706c_616e);
    let last = workload.steps.saturating_sub(STEPS_PER_HOUR);
    let one = |_| Literals {
        host: format!("host_{}", random.random_range(0..workload.hosts)),
        start: from + random.random_range(0..=last),
    };
    (0..runs + WARM_UP).map(one).collect()
}

struct PlanningClient {
    client: Client,
    prepared: Statement,
}

impl PlanningClient {
    /// Median microseconds of a statement that reads nothing.
    async fn floor(&self, runs: usize) -> Result<f64, BenchError> {
        let mut samples = Vec::with_capacity(runs);
        for round in 0..runs + WARM_UP {
            let started = Instant::now();
            self.client.simple_query("SELECT 1").await?;
            if round >= WARM_UP {
                samples.push(microseconds(started));
            }
        }
        Ok(median(samples))
    }

    async fn median(&self, sending: SendMode, all: &[Literals]) -> Result<f64, BenchError> {
        let mut samples = Vec::with_capacity(all.len());
        for (round, literals) in all.iter().enumerate() {
            let literals = if matches!(sending, SendMode::Repeated) { &all[0] } else { literals };
            let taken = self.ask(sending, literals).await?;
            if round >= WARM_UP {
                samples.push(taken);
            }
        }
        Ok(median(samples))
    }

    /// Microseconds of one statement.
    async fn ask(&self, sending: SendMode, literals: &Literals) -> Result<f64, BenchError> {
        let sql = match sending {
            SendMode::Simple | SendMode::Repeated => literals.select(),
            SendMode::Explain => format!("EXPLAIN {}", literals.select()),
            SendMode::Unprepared => select("$1", "$2", "$3"),
            SendMode::Prepared => String::new(),
        };
        let started = Instant::now();
        match sending {
            SendMode::Simple | SendMode::Repeated | SendMode::Explain => drop(self.client.simple_query(&sql).await?),
            SendMode::Unprepared => drop(self.unprepared(&sql, literals).await?),
            SendMode::Prepared => drop(self.prepared(literals).await?),
        }
        Ok(microseconds(started))
    }

    async fn unprepared(&self, sql: &str, literals: &Literals) -> Result<Vec<Row>, BenchError> {
        let [start, end] = literals.times();
        let values: [&(dyn ToSql + Sync); 3] = [&literals.host, &start, &end];
        let typed: Vec<_> = values.into_iter().zip(PARAMETERS).collect();
        Ok(self.client.query_typed(sql, &typed).await?)
    }

    async fn prepared(&self, literals: &Literals) -> Result<Vec<Row>, BenchError> {
        let [start, end] = literals.times();
        Ok(self.client.query(&self.prepared, &[&literals.host, &start, &end]).await?)
    }

    /// Checks that all ways of sending give the same rows, and that hours with data return any.
    async fn compare(&self, workload: TsbsWorkload) -> Result<(), BenchError> {
        for literals in literals(workload, 0, 0) {
            let simple = simple_digest(&self.client.simple_query(&literals.select()).await?)?;
            let minutes = workload.steps.min(STEPS_PER_HOUR) / (60 / STEP_SECONDS);
            if simple.rows < minutes {
                return Err(format!("{}: {} rows of {minutes}", literals.select(), simple.rows).into());
            }
            let sql = select("$1", "$2", "$3");
            rows_digest(&self.unprepared(&sql, &literals).await?).check(simple, "extended protocol, unprepared")?;
            rows_digest(&self.prepared(&literals).await?).check(simple, "extended protocol, prepared")?;
        }
        let [nothing, ..] = &literals(workload, EMPTY_STEPS, 0)[..] else { return Ok(()) };
        let empty = simple_digest(&self.client.simple_query(&nothing.select()).await?)?;
        Ok(empty.check(ResultDigest::default(), "hours without rows")?)
    }
}

fn simple_digest(messages: &[SimpleQueryMessage]) -> Result<ResultDigest, BenchError> {
    let mut digest = ResultDigest::default();
    for message in messages {
        if let SimpleQueryMessage::Row(row) = message {
            let value: f64 = row.get("max_usage_user").unwrap_or_default().parse()?;
            digest.add(&value.to_bits().to_le_bytes());
        }
    }
    Ok(digest)
}

fn rows_digest(rows: &[Row]) -> ResultDigest {
    rows.iter().map(|row| row.get::<_, f64>("max_usage_user").to_bits().to_le_bytes()).collect()
}

fn microseconds(started: Instant) -> f64 {
    started.elapsed().as_secs_f64() * 1e6
}

fn median(mut samples: Vec<f64>) -> f64 {
    samples.sort_by(f64::total_cmp);
    percentile(&samples, 0.5)
}
