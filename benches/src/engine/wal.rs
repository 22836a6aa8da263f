//! Measures appends to a shard's log by several concurrent writers, which share group commits. For comparison, a plain
//! loop of writes, each followed by fdatasync, runs on a file of the same kind.

use std::fs::OpenOptions;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::try_join_all;
use meridian_engine::disk::{AlignedBuffer, BLOCK_BYTES};
use meridian_engine::{Shard, ShardOptions};
use meridian_proto::rows::encode_rows;
use meridian_proto::{ClusterId, NodeId, ShardId};

use super::data::batches;
use super::on_executor;
use super::shard::{BenchProducer, TestChunk};
use crate::error::BenchError;
use crate::report::{BenchFigure, percentile};
use crate::tsbs::TsbsWorkload;

/// Numbers of concurrent writers.
const WRITERS: [u32; 3] = [1, 8, 64];
/// Memory for rows, large enough that nothing is flushed during the measurement.
const MEMORY_BYTES: usize = 4 << 30;
/// Size of the plain file, which is overwritten in a loop. It is as large as a log file.
const FILE_BYTES: usize = 64 << 20;

/// Measures appends of `batch_rows` rows, for `time` with each number of writers, in a new directory in `parent`.
pub fn run(parent: &Path, batch_rows: usize, time: Duration) -> Result<Vec<BenchFigure>, BenchError> {
    let parent = tempfile::tempdir_in(parent)?;
    let workload = TsbsWorkload { hosts: batch_rows.max(1) as u32, steps: 1, decimals: 2, seed: 1 };
    let batch = batches(workload, batch_rows).next().ok_or("no rows")?;
    let rows = encode_rows(&batch)?;
    let mut figures = vec![BenchFigure::new("append", rows.len() as f64, "bytes")];
    let before = sync_loop(parent.path(), rows.len(), time / 2)?;
    let mut measured = Vec::new();
    for writers in WRITERS {
        let directory = parent.path().join(format!("shard-{writers}"));
        let appends = on_executor(append(&directory, rows.clone(), writers, time))?;
        let plural = if writers == 1 { "" } else { "s" };
        measured.push((format!("{writers} writer{plural}"), appends));
    }
    let after = sync_loop(parent.path(), rows.len(), time / 2)?;
    let plain = before.joined(after);
    for (name, appends) in std::iter::once(("plain loop".to_owned(), plain)).chain(measured) {
        figures.extend(appends.figures(&name));
    }
    Ok(figures)
}

/// Latencies of all appends in microseconds, sorted, and the total time.
struct Appends {
    latencies: Vec<f64>,
    seconds: f64,
}

impl Appends {
    fn joined(self, other: Self) -> Self {
        let mut latencies = [self.latencies, other.latencies].concat();
        latencies.sort_by(f64::total_cmp);
        Self { latencies, seconds: self.seconds + other.seconds }
    }

    fn figures(&self, name: &str) -> [BenchFigure; 3] {
        [
            BenchFigure::new(format!("{name}: appends"), self.latencies.len() as f64 / self.seconds, "1/s"),
            BenchFigure::new(format!("{name}: p50"), percentile(&self.latencies, 0.5), "us"),
            BenchFigure::new(format!("{name}: p99"), percentile(&self.latencies, 0.99), "us"),
        ]
    }
}

/// Measures the appends of concurrent writers. Each writer sends its next append when the last one is durable.
async fn append(directory: &Path, rows: Bytes, writers: u32, time: Duration) -> Result<Appends, BenchError> {
    let options = ShardOptions {
        memtable_bytes_max: MEMORY_BYTES,
        wal_bytes_max: MEMORY_BYTES as u64,
        ..ShardOptions::new(ShardId(0), directory.to_owned(), ClusterId(1), NodeId(1))
    };
    let (shard, _) = Shard::open(options).await?;
    let chunk = Rc::new(TestChunk::open(&shard).await?);
    let start = Instant::now();
    let writing = (0..writers).map(|number| {
        let (shard, chunk, rows) = (shard.clone(), Rc::clone(&chunk), rows.clone());
        async move {
            let mut producer = BenchProducer::new(number);
            let mut latencies = Vec::new();
            while start.elapsed() < time {
                let sent = Instant::now();
                shard.write(producer.next(&chunk, rows.clone())).await?;
                latencies.push(sent.elapsed().as_secs_f64() * 1e6);
            }
            Ok::<_, BenchError>(latencies)
        }
    });
    let mut latencies = try_join_all(writing).await?.concat();
    let seconds = start.elapsed().as_secs_f64();
    latencies.sort_by(f64::total_cmp);
    shard.close().await;
    Ok(Appends { latencies, seconds })
}

/// Measures synced writes of as many blocks as one append takes.
fn sync_loop(directory: &Path, append_bytes: usize, time: Duration) -> Result<Appends, BenchError> {
    let path = directory.join("plain");
    let file = OpenOptions::new().write(true).create(true).truncate(true).custom_flags(libc::O_DIRECT).open(&path)?;
    let zeros = AlignedBuffer::zeroed(1 << 20);
    for position in (0..FILE_BYTES).step_by(zeros.len()) {
        file.write_all_at(&zeros, position as u64)?;
    }
    file.sync_all()?;
    let buffer = AlignedBuffer::zeroed(append_bytes.next_multiple_of(BLOCK_BYTES));
    let (start, mut position, mut latencies) = (Instant::now(), 0, Vec::new());
    while start.elapsed() < time {
        let sent = Instant::now();
        file.write_all_at(&buffer, position as u64)?;
        file.sync_data()?;
        latencies.push(sent.elapsed().as_secs_f64() * 1e6);
        position += buffer.len();
        if position + buffer.len() > FILE_BYTES {
            position = 0;
        }
    }
    let seconds = start.elapsed().as_secs_f64();
    std::fs::remove_file(path)?;
    Ok(Appends { latencies, seconds })
}
