//! Writes and reads the workload through the Rust SDK. The values are generated before the clock starts.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures::TryStreamExt;
use meridian_client::arrow::array::{RecordBatch, make_builder};
use meridian_client::{Client, Row, WriterOptions, v1};

use crate::error::BenchError;
use crate::ingest::CREATE_HYPERTABLE;
use crate::report::{BenchFigure, percentile};
use crate::tsbs::{HostRows, METRICS, TsbsWorkload};

#[derive(Row)]
struct Cpu<'a> {
    time: SystemTime,
    hostname: &'a str,
    region: &'a str,
    datacenter: &'a str,
    rack: &'a str,
    os: &'a str,
    arch: &'a str,
    team: &'a str,
    service: &'a str,
    service_version: &'a str,
    service_environment: &'a str,
    usage_user: f64,
    usage_system: f64,
    usage_idle: f64,
    usage_nice: f64,
    usage_iowait: f64,
    usage_irq: f64,
    usage_softirq: f64,
    usage_steal: f64,
    usage_guest: f64,
    usage_guest_nice: f64,
}

/// Creates the table anew and loads it, by batches that were built before or by typed rows.
pub async fn write(
    url: &str,
    workload: TsbsWorkload,
    options: WriterOptions,
    is_typed: bool,
) -> Result<Vec<BenchFigure>, BenchError> {
    let client = Client::connect(url).await?;
    for statement in ["DROP TABLE IF EXISTS cpu", &workload.create_table(), CREATE_HYPERTABLE] {
        client.execute(statement, &[]).await?;
    }
    let hosts: Vec<_> = (0..workload.hosts).map(|number| HostRows::new(workload, number)).collect();
    let mut rows =
        (0..workload.steps as usize).flat_map(|step| hosts.iter().map(move |host| row(host, step))).peekable();
    let mut batches = Vec::new();
    while !is_typed && rows.peek().is_some() {
        batches.push(batch(rows.by_ref().take(options.batch_rows.max(1)))?);
    }
    let started = Instant::now();
    let mut writer = client.writer_with("cpu", options);
    for batch in &batches {
        writer.write_batch(batch).await?;
    }
    for row in rows {
        writer.write(&row).await?;
    }
    let written = writer.close().await?.into_result()?;
    let rate = written as f64 / started.elapsed().as_secs_f64();
    if client.execute(&format!("SELECT count(*) FROM cpu HAVING count(*) = {}", workload.rows()), &[]).await? != 1 {
        return Err(format!("the table does not have the {} rows that were sent", workload.rows()).into());
    }
    Ok(vec![
        BenchFigure::new("rows", written as f64, "rows"),
        BenchFigure::new("rate", rate, "rows/s"),
        BenchFigure::new("metrics", rate * METRICS.len() as f64, "metrics/s"),
    ])
}

/// Reads these columns of all rows, beside the same scan under EXPLAIN ANALYZE, which discards its rows.
pub async fn read(url: &str, columns: &str, runs: usize) -> Result<Vec<BenchFigure>, BenchError> {
    let client = Client::connect(url).await?;
    let query = format!("SELECT {columns} FROM cpu");
    let (mut scans, mut reads, mut rows, mut bytes) = (Vec::new(), Vec::new(), 0, 0);
    for _ in 0..runs {
        let started = Instant::now();
        client.execute(&format!("EXPLAIN ANALYZE {query}"), &[]).await?;
        scans.push(started.elapsed().as_secs_f64());
        let started = Instant::now();
        let add =
            async |(rows, bytes), batch: RecordBatch| Ok((rows + batch.num_rows(), bytes + v1::size_bytes(&batch)));
        (rows, bytes) = client.query(&query, &[]).await?.try_fold((0, 0), add).await?;
        reads.push(started.elapsed().as_secs_f64());
    }
    let [scan, read] = [scans, reads].map(|mut seconds| {
        seconds.sort_by(f64::total_cmp);
        percentile(&seconds, 0.5)
    });
    Ok(vec![
        BenchFigure::new("rows", rows as f64, "rows"),
        BenchFigure::new("scan", rows as f64 / scan, "rows/s"),
        BenchFigure::new("read", rows as f64 / read, "rows/s"),
        BenchFigure::new("received", bytes as f64 / read / 1e6, "MB/s"),
        BenchFigure::new("read / scan", scan / read, "x"),
    ])
}

fn batch<'a>(rows: impl Iterator<Item = Cpu<'a>>) -> Result<RecordBatch, BenchError> {
    let mut columns: Vec<_> = Cpu::schema().fields().iter().map(|field| make_builder(field.data_type(), 0)).collect();
    for row in rows {
        row.append(&mut columns);
    }
    Ok(RecordBatch::try_new(Cpu::schema().clone(), columns.iter_mut().map(|column| column.finish()).collect())?)
}

fn row(host: &HostRows, step: usize) -> Cpu<'_> {
    Cpu {
        time: UNIX_EPOCH + Duration::from_micros(host.times[step].unsigned_abs()),
        hostname: &host.tags[0],
        region: &host.tags[1],
        datacenter: &host.tags[2],
        rack: &host.tags[3],
        os: &host.tags[4],
        arch: &host.tags[5],
        team: &host.tags[6],
        service: &host.tags[7],
        service_version: &host.tags[8],
        service_environment: &host.tags[9],
        usage_user: host.metrics[0][step],
        usage_system: host.metrics[1][step],
        usage_idle: host.metrics[2][step],
        usage_nice: host.metrics[3][step],
        usage_iowait: host.metrics[4][step],
        usage_irq: host.metrics[5][step],
        usage_softirq: host.metrics[6][step],
        usage_steal: host.metrics[7][step],
        usage_guest: host.metrics[8][step],
        usage_guest_nice: host.metrics[9][step],
    }
}
