//! Figures of writes other than a steady ingest: the memory of one long COPY, a DELETE from compressed chunks, and the
//! latency of a single row.

use std::io::Write;
use std::time::Instant;

use bytes::Bytes;
use tokio_postgres::Client;

use crate::error::BenchError;
use crate::ingest::{self, IngestBench, IngestMethod};
use crate::report::{BenchFigure, percentile};
use crate::tsbs::{TsbsGenerator, TsbsWorkload};
use crate::{compress, drivers};

const SINGLE_ROWS: usize = 500;
/// Rows of a COPY message, some 64 KiB.
const MESSAGE_ROWS: usize = 400;

/// Loads the workload anew and measures. `pids` are the server's processes, if they run on this machine.
pub async fn run(url: &str, workload: TsbsWorkload, pids: &[u32]) -> Result<Vec<BenchFigure>, BenchError> {
    let client = ingest::connect(url).await?;
    let load = IngestBench {
        url: url.to_owned(),
        workload,
        method: IngestMethod::Copy,
        connections: 1,
        batch_rows: 0,
        plain: false,
        key: false,
    };
    ingest::prepare(&client, &load).await?;
    // The rows are generated while they are sent, so that any number fits.
    let mut generator = TsbsGenerator::new(workload);
    let next = || {
        let mut csv = String::new();
        (generator.csv(MESSAGE_ROWS, &mut csv) > 0).then(|| Bytes::from(csv))
    };
    ingest::copy(&client, "csv", std::iter::from_fn(next)).await?;
    let mut figures = vec![BenchFigure::new("rows of one COPY", workload.rows() as f64, "rows")];
    for pid in pids {
        figures.push(BenchFigure::new(format!("peak memory of process {pid}"), peak_bytes(*pid)? / 1e6, "MB"));
    }
    compress::run(&client).await?;
    figures.extend(delete(&client).await?);
    figures.extend(single_rows(url, workload)?);
    Ok(figures)
}

/// Deletes about 1 % of the rows, which lie in all series and at all times.
async fn delete(client: &Client) -> Result<[BenchFigure; 3], BenchError> {
    let started = Instant::now();
    let rows = client.execute("DELETE FROM cpu WHERE usage_user >= 50 AND usage_user < 51", &[]).await?;
    let deleted = started.elapsed();
    client.simple_query("SELECT count(*) FROM cpu").await?;
    Ok([
        BenchFigure::new("deleted", rows as f64, "rows"),
        BenchFigure::new("DELETE", deleted.as_secs_f64(), "s"),
        BenchFigure::new("first count after it", (started.elapsed() - deleted).as_secs_f64(), "s"),
    ])
}

/// INSERTs that commit by themselves, beside appends to a file in the temporary directory.
fn single_rows(url: &str, workload: TsbsWorkload) -> Result<[BenchFigure; 2], BenchError> {
    let mut generator = TsbsGenerator::from_step(TsbsWorkload { steps: u64::MAX, ..workload }, workload.steps);
    let rows = drivers::executions(&mut generator, SINGLE_ROWS, 1);
    let (mut reader, mut file) = (drivers::prepared(url)?, tempfile::tempfile()?);
    let insert = median_ms(&rows, |row| reader.exchange(row))?;
    let sync = median_ms(&rows, |row| Ok(file.write_all(row).and_then(|()| file.sync_data())?))?;
    Ok([BenchFigure::new("single-row INSERT p50", insert, "ms"), BenchFigure::new("fdatasync p50", sync, "ms")])
}

fn median_ms(rows: &[Bytes], mut write: impl FnMut(&[u8]) -> Result<(), BenchError>) -> Result<f64, BenchError> {
    let mut times = Vec::new();
    for row in rows {
        let started = Instant::now();
        write(row)?;
        times.push(started.elapsed().as_secs_f64() * 1e3);
    }
    times.sort_by(f64::total_cmp);
    Ok(percentile(&times, 0.5))
}

fn peak_bytes(pid: u32) -> Result<f64, BenchError> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
    Ok(kib.ok_or("the process has no memory")?.parse::<f64>()? * 1024.0)
}
