//! Measures one shard on a real disk: rows per second for writing, flushing, compressing and scanning, compared with
//! the memory bandwidth in the same run. The rows of every scan are counted and summed, and compared with the rows that
//! were written.

use std::path::Path;
use std::time::{Duration, Instant};

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::Float64Type;
use bytes::Bytes;
use futures::StreamExt;
use meridian_engine::record::AddedRows;
use meridian_engine::{
    ChunkSpec, CompressOutcome, CompressionOrder, OrderBy, ReplicaWrite, ResolvedSequences, ScanSpec, Shard,
    ShardOptions, SortKey, ValueBound, WriteMode, ZoneValue,
};
use meridian_proto::release::ClusterVersion;
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::rows::encode_rows;
use meridian_proto::schema::TableSchema;
use meridian_proto::{
    ChunkId, ClusterId, ColumnId, CommandId, Epoch, NodeId, ProducerId, SchemaVersion, Sequence, ShardId, TableId,
    TransactionId, Ts,
};

use super::data::{HOSTNAME, TIME, USAGE_USER, batches, schema, time_of};
use super::memory::MemoryBandwidth;
use super::on_executor;
use crate::error::BenchError;
use crate::report::BenchFigure;
use crate::tsbs::{HostRows, TsbsWorkload};

/// Rows in one write, the same as a gateway sends at once.
const WRITE_ROWS: usize = 8192;
/// Writes in flight. A connection sends further batches while earlier ones are being written.
const WRITES_AT_ONCE: usize = 4;
const BATCH_ROWS: usize = 8192;
/// Memory for rows, large enough that nothing is flushed before it is measured.
const MEMORY_BYTES: usize = 8 << 30;
/// Number of flushes. They leave segments of successive times, as a continuous load does.
const FLUSHES: usize = 4;
const SCAN_ROUNDS: usize = 5;
const NEVER: Duration = Duration::from_secs(1 << 30);
/// A snapshot above every commit of a measurement.
const SNAPSHOT: Ts = Ts(1 << 60);

/// The chunk on which everything is measured.
pub struct TestChunk {
    id: ChunkId,
    epoch: Epoch,
    pub schema: TableSchema,
}

impl TestChunk {
    pub async fn open(shard: &Shard) -> Result<Self, BenchError> {
        let chunk = Self { id: ChunkId(1), epoch: Epoch(1), schema: schema() };
        let column = |position: usize| ColumnId(position as u16 + 1);
        let sort = SortKey { segment_by: vec![column(HOSTNAME)], time: Some(column(TIME)) };
        let (table, schema) = (TableId(16_384), chunk.schema.clone());
        let spec = ChunkSpec {
            chunk: chunk.id,
            table,
            replicas: ReplicaSet::alone(NodeId(1), chunk.epoch),
            schema,
            sort,
            max_read: Ts(1),
        };
        shard.create_chunk(spec).await?;
        Ok(chunk)
    }
}

/// A source of writes, each of which is a transaction of its own.
pub struct BenchProducer {
    id: ProducerId,
    sequence: u64,
}

impl BenchProducer {
    #[must_use]
    pub fn new(number: u32) -> Self {
        Self { id: ProducerId(u64::from(number) + 1), sequence: 0 }
    }

    pub fn next(&mut self, chunk: &TestChunk, rows: Bytes) -> ReplicaWrite {
        self.sequence += 1;
        ReplicaWrite {
            chunk: chunk.id,
            epoch: chunk.epoch,
            transaction: TransactionId { producer: self.id, sequence: Sequence(self.sequence) },
            resolved: ResolvedSequences {
                below: Sequence(self.sequence.saturating_sub(WRITES_AT_ONCE as u64)),
                open: Vec::new(),
            },
            batch_number: 0,
            command: CommandId(0),
            snapshot: Ts(1),
            schema_version: SchemaVersion(1),
            mode: WriteMode::OnePhase,
            rows,
            deleted: None,
        }
    }
}

/// Writes the workload into a new directory in `directory`, and measures every step.
pub fn run(directory: &Path, workload: TsbsWorkload) -> Result<Vec<BenchFigure>, BenchError> {
    let directory = tempfile::tempdir_in(directory)?;
    let limits = MemoryBandwidth::measure();
    let mut figures = limits.figures();
    figures.extend(on_executor(measure(&directory.path().join("shard"), workload, &limits))?);
    Ok(figures)
}

async fn measure(
    directory: &Path,
    workload: TsbsWorkload,
    limits: &MemoryBandwidth,
) -> Result<Vec<BenchFigure>, BenchError> {
    let options = ShardOptions {
        memtable_bytes_max: MEMORY_BYTES,
        wal_bytes_max: MEMORY_BYTES as u64,
        flush_age: NEVER,
        ..ShardOptions::new(ShardId(0), directory.to_owned(), ClusterId(1), NodeId(1))
    };
    let (shard, _) = Shard::open(options).await?;
    let chunk = TestChunk::open(&shard).await?;
    let rows = workload.rows() as f64;
    let mut figures = log_figures(workload)?;

    let (mut write_seconds, mut flush_seconds) = (0.0, 0.0);
    for (producer, batches) in (0..).zip(encoded_batches(workload)?) {
        write_seconds += write(&shard, &chunk, BenchProducer::new(producer), batches).await?;
        let started = Instant::now();
        shard.flush().await?;
        flush_seconds += started.elapsed().as_secs_f64();
    }
    figures.push(BenchFigure::new("write, durable", rows / write_seconds, "rows/s"));
    figures.push(BenchFigure::new("flush", rows / flush_seconds, "rows/s"));
    shard.compact().await?;
    let bytes = shard.chunk_sizes(chunk.id).ok_or("no chunk")?.bytes;
    figures.push(BenchFigure::new("flushed", bytes as f64 / rows, "bytes/row"));
    figures.extend(scans(&shard, &chunk, workload, limits, "flushed").await?);

    let started = Instant::now();
    let order_by = vec![OrderBy { column: TIME, descending: false, nulls_first: false }];
    let order = CompressionOrder { segment_by: vec![HOSTNAME], order_by };
    let CompressOutcome::Compressed { bytes_after, .. } = shard.compress(chunk.id, chunk.epoch, order).await? else {
        return Err("the chunk was compressed before".into());
    };
    figures.push(BenchFigure::new("compress", rows / started.elapsed().as_secs_f64(), "rows/s"));
    figures.push(BenchFigure::new("compressed", bytes_after as f64 / rows, "bytes/row"));
    figures.extend(scans(&shard, &chunk, workload, limits, "compressed").await?);
    shard.close().await;
    Ok(figures)
}

/// The encoded rows of the workload, in one part for each flush.
fn encoded_batches(workload: TsbsWorkload) -> Result<Vec<Vec<Bytes>>, BenchError> {
    let encoded: Vec<Bytes> =
        batches(workload, WRITE_ROWS).map(|batch| encode_rows(&batch)).collect::<Result<_, _>>()?;
    Ok(encoded.chunks(encoded.len().div_ceil(FLUSHES)).map(<[Bytes]>::to_vec).collect())
}

/// Size of the rows in log records, and the rate of their encoder.
fn log_figures(workload: TsbsWorkload) -> Result<Vec<BenchFigure>, BenchError> {
    let (rows, mut bytes, mut seconds) = (workload.rows() as f64, 0, 0.0);
    for batch in batches(workload, WRITE_ROWS) {
        let (wire, started) = (encode_rows(&batch)?, Instant::now());
        bytes += AddedRows::encode(&batch, &wire, None, ClusterVersion::CURRENT).bytes.len();
        seconds += started.elapsed().as_secs_f64();
    }
    Ok(vec![
        BenchFigure::new("logged", bytes as f64 / rows, "bytes/row"),
        BenchFigure::new("encode for the log", rows / seconds, "rows/s"),
    ])
}

/// Writes all write batches. Returns the seconds until they are durable.
async fn write(
    shard: &Shard,
    chunk: &TestChunk,
    mut producer: BenchProducer,
    batches: Vec<Bytes>,
) -> Result<f64, BenchError> {
    let writes: Vec<_> = batches.into_iter().map(|rows| producer.next(chunk, rows)).collect();
    let started = Instant::now();
    let mut written = futures::stream::iter(writes).map(|write| shard.write(write)).buffered(WRITES_AT_ONCE);
    while let Some(one) = written.next().await {
        one?;
    }
    Ok(started.elapsed().as_secs_f64())
}

/// A scan to measure, with its expected result.
struct ScanCase {
    name: &'static str,
    columns: Vec<usize>,
    bounds: Vec<ValueBound>,
    expected: RangeTotals,
}

/// The number of rows in the scan's time range, and the sum of `usage_user` over them.
#[derive(Clone, Copy, Debug, Default)]
struct RangeTotals {
    rows: u64,
    sum: f64,
}

impl RangeTotals {
    /// Whether two results agree. Sums may differ slightly, since doubles are added in another order.
    fn is_same(self, other: Self) -> bool {
        self.rows == other.rows && (self.sum - other.sum).abs() <= 1e-9 * other.sum.abs()
    }
}

/// The result of one scan.
struct ScanPass {
    found: RangeTotals,
    /// Rows that the scan returned, including those outside its bounds.
    rows: u64,
    bytes: usize,
}

async fn scans(
    shard: &Shard,
    chunk: &TestChunk,
    workload: TsbsWorkload,
    limits: &MemoryBandwidth,
    state: &str,
) -> Result<Vec<BenchFigure>, BenchError> {
    let mut figures = Vec::new();
    for question in questions(chunk, workload) {
        let (mut seconds, mut pass) = (f64::MAX, ScanPass { found: RangeTotals::default(), rows: 0, bytes: 0 });
        for _ in 0..SCAN_ROUNDS {
            let started = Instant::now();
            pass = scan(shard, chunk, &question).await?;
            seconds = seconds.min(started.elapsed().as_secs_f64());
            if !pass.found.is_same(question.expected) {
                return Err(format!("{}: {:?}, expected {:?}", question.name, pass.found, question.expected).into());
            }
        }
        let name = |what: &str| format!("scan {}, {state}: {what}", question.name);
        let rate = pass.bytes as f64 / seconds / 1e9;
        figures.push(BenchFigure::new(name("time"), seconds * 1e3, "ms"));
        figures.push(BenchFigure::new(name("rows"), pass.rows as f64 / seconds, "rows/s"));
        figures.push(BenchFigure::new(name("values"), rate, "GB/s"));
        figures.push(BenchFigure::new(name("of a memory copy"), rate / limits.copy, "times"));
    }
    Ok(figures)
}

fn questions(chunk: &TestChunk, workload: TsbsWorkload) -> Vec<ScanCase> {
    let all = expected(workload, 0, workload.steps);
    // One twelfth of the time, in the middle: two hours of a day.
    let (start, end) = (workload.steps / 2, workload.steps / 2 + (workload.steps / 12).max(1));
    let bound = ValueBound {
        column: TIME,
        min: Some(ZoneValue::Int(time_of(start))),
        max: Some(ZoneValue::Int(time_of(end) - 1)),
    };
    let every = (0..chunk.schema.columns.len()).collect();
    vec![
        ScanCase { name: "all columns", columns: every, bounds: Vec::new(), expected: all },
        ScanCase { name: "one column", columns: vec![TIME, USAGE_USER], bounds: Vec::new(), expected: all },
        ScanCase {
            name: "a twelfth of the time",
            columns: vec![TIME, USAGE_USER],
            bounds: vec![bound],
            expected: expected(workload, start, end),
        },
    ]
}

fn expected(workload: TsbsWorkload, start: u64, end: u64) -> RangeTotals {
    let hosts = (0..workload.hosts).map(|number| HostRows::new(workload, number));
    let sum = hosts.map(|host| host.metrics[0][start as usize..end as usize].iter().sum::<f64>()).sum();
    RangeTotals { rows: (end - start) * u64::from(workload.hosts), sum }
}

async fn scan(shard: &Shard, chunk: &TestChunk, question: &ScanCase) -> Result<ScanPass, BenchError> {
    shard.begin_read(chunk.id, chunk.epoch, SNAPSHOT).await?;
    let (columns, bounds) = (question.columns.clone(), question.bounds.clone());
    let mut stream = shard.scan(ScanSpec {
        chunk: chunk.id,
        epoch: chunk.epoch,
        snapshot: SNAPSHOT,
        columns,
        bounds,
        any_of: Vec::new(),
        own: None,
        resolved: Vec::new(),
        batch_rows: BATCH_ROWS,
    })?;
    let mut pass = ScanPass { found: RangeTotals::default(), rows: 0, bytes: 0 };
    while let Some(batch) = stream.next().await {
        pass.take(&batch?, question);
    }
    Ok(pass)
}

impl ScanPass {
    fn take(&mut self, batch: &RecordBatch, question: &ScanCase) {
        self.rows += batch.num_rows() as u64;
        let sizes = batch.columns().iter().map(|column| column.to_data().get_slice_memory_size().unwrap_or(0));
        self.bytes += sizes.sum::<usize>();
        let at = question.columns.iter().position(|column| *column == USAGE_USER).unwrap_or(0);
        let values = batch.column(at).as_primitive::<Float64Type>().values();
        match question.bounds.first() {
            None => {
                self.found.rows += values.len() as u64;
                self.found.sum += values.iter().sum::<f64>();
            }
            Some(ValueBound { min: Some(ZoneValue::Int(min)), max: Some(ZoneValue::Int(max)), .. }) => {
                let times = batch.column(0).as_primitive::<arrow::datatypes::TimestampMicrosecondType>().values();
                let inside = times.iter().zip(values).filter(|(time, _)| (*min..=*max).contains(*time));
                let (rows, sum) = inside.fold((0, 0.0), |(rows, sum), (_, value)| (rows + 1, sum + value));
                self.found.rows += rows;
                self.found.sum += sum;
            }
            Some(_) => {}
        }
    }
}
