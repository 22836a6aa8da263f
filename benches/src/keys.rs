//! Figures of single rows by key, for Meridian or PostgreSQL: a text key in a small and in a large table, and pgbench.

use std::process::Command;
use std::time::Instant;

use tokio_postgres::Client;

use crate::error::BenchError;
use crate::ingest;
use crate::report::{BenchFigure, percentile};

/// The small table has this part of the large one's rows.
const SMALL_PART: u32 = 100;
const RUNS: u32 = 500;
const CLIENTS: &str = "4";
/// These look-ups share their shard with the flush of the load.
const AFTER_LOAD: &str = "SELECT after the load";
/// The pause for that flush, as a multiple of the time of the load.
const PAUSE_LOADS: u32 = 4;

/// Statements on the row with the key `$1`. The INSERT adds the rows again that the DELETE has removed.
const STATEMENTS: [(&str, &str); 5] = [
    (AFTER_LOAD, "SELECT n FROM bench_keys WHERE id = $1"),
    ("SELECT", "SELECT n FROM bench_keys WHERE id = $1"),
    ("UPDATE", "UPDATE bench_keys SET n = n + 1 WHERE id = $1"),
    ("DELETE", "DELETE FROM bench_keys WHERE id = $1"),
    ("INSERT", "INSERT INTO bench_keys VALUES ($1, 0)"),
];

/// Median times of each statement in both tables, and their ratios.
pub async fn look_ups(url: &str, rows: u32) -> Result<Vec<BenchFigure>, BenchError> {
    let client = ingest::connect(url).await?;
    let small_rows = (rows / SMALL_PART).max(1);
    let (small, large) = (medians_ms(&client, small_rows).await?, medians_ms(&client, rows.max(1)).await?);
    let of_statement = |((name, _), (small, large)): (&(&str, &str), (f64, f64))| {
        [
            BenchFigure::new(format!("{name} among {small_rows} rows p50"), small, "ms"),
            BenchFigure::new(format!("{name} among {rows} rows p50"), large, "ms"),
            BenchFigure::new(format!("{name}, large over small"), large / small, "times"),
        ]
    };
    Ok(STATEMENTS.iter().zip(small.into_iter().zip(large)).flat_map(of_statement).collect())
}

async fn medians_ms(client: &Client, rows: u32) -> Result<Vec<f64>, BenchError> {
    client.batch_execute("DROP TABLE IF EXISTS bench_keys").await?;
    client.batch_execute("CREATE TABLE bench_keys (id text PRIMARY KEY, n bigint)").await?;
    let fill = format!("INSERT INTO bench_keys SELECT md5(g::text), g FROM generate_series(1, {rows}) g");
    let started = Instant::now();
    client.batch_execute(&fill).await?;
    let pause = started.elapsed() * PAUSE_LOADS;
    let keys = format!("SELECT md5(g::text) FROM generate_series(1, {rows}, {}) g", rows.div_ceil(RUNS));
    let (keys, mut medians) = (client.query(&keys, &[]).await?, Vec::new());
    for (name, text) in STATEMENTS {
        let (statement, mut times) = (client.prepare(text).await?, Vec::new());
        for key in &keys {
            let started = Instant::now();
            let count = client.execute(&statement, &[&key.get::<_, &str>(0)]).await?;
            times.push(started.elapsed().as_secs_f64() * 1e3);
            if count != 1 {
                return Err(format!("{name} met {count} rows").into());
            }
        }
        times.sort_by(f64::total_cmp);
        medians.push(percentile(&times, 0.5));
        if name == AFTER_LOAD {
            tokio::time::sleep(pause).await;
        }
    }
    client.batch_execute("DROP TABLE bench_keys").await?;
    Ok(medians)
}

/// Rates of `pgbench -S` and of its built-in script, also as shares of a peer's. pgbench must be on the path.
pub fn pgbench_beside(url: &str, peer: Option<&str>, scale: u32, seconds: u32) -> Result<Vec<BenchFigure>, BenchError> {
    let own = pgbench(url, scale, seconds)?;
    let Some(peer) = peer else { return Ok(own) };
    let compared = |(own, peer): (BenchFigure, BenchFigure)| {
        let share = BenchFigure::new(format!("{}, of the peer's rate", own.name), own.value / peer.value, "times");
        [own, BenchFigure { name: format!("{} of the peer", peer.name), ..peer }, share]
    };
    Ok(own.into_iter().zip(pgbench(peer, scale, seconds)?).flat_map(compared).collect())
}

fn pgbench(url: &str, scale: u32, seconds: u32) -> Result<Vec<BenchFigure>, BenchError> {
    run_pgbench(url, &["--initialize", "--quiet", "--scale", &scale.to_string()])?;
    let rate = |script: &str| {
        let printed =
            run_pgbench(url, &["-n", "-b", script, "-c", CLIENTS, "-j", CLIENTS, "-T", &seconds.to_string()])?;
        let rate = printed.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok());
        Ok(BenchFigure::new(format!("pgbench {script}"), rate.ok_or("pgbench printed no rate")?, "transactions/s"))
    };
    let figures = ["select-only", "tpcb-like"].into_iter().map(rate).collect();
    run_pgbench(url, &["--initialize", "--init-steps", "d"]).and(figures)
}

fn run_pgbench(url: &str, arguments: &[&str]) -> Result<String, BenchError> {
    let output = Command::new("pgbench").args(arguments).arg(url).output();
    let output = output.map_err(|error| format!("could not run pgbench: {error}"))?;
    if !output.status.success() {
        return Err(format!("pgbench failed: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
