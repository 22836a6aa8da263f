//! A scan on its shard. The fragment runs as one task of the scan queue, beside the reader of its leaves. Result
//! batches leave through a small bounded channel; dropping its receiver ends the scan.
//!
//! A fragment that is only a leaf runs without DataFusion: its rows go from the engine straight to the results.

mod zone_values;
mod source;
mod leaf_reader;
mod results;

use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::error::Result as DataFusionResult;
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::sorts::sort::SortExec;
use futures::future::{Either, select, try_join_all};
use futures::{FutureExt, StreamExt};
use meridian_engine::scan::BATCH_ROWS_MAX;
use meridian_engine::shard::PointFilter;
use meridian_engine::{ScanStatistics, Shard};
use meridian_fragment::{ChunkScanExec, OperatorPool, SLICE_BYTES, decode_vectors, paced, task_context};
use meridian_proto::catalog::Table;
use meridian_proto::{ChunkId, CommandId, Epoch, Rejection, Slot, TableId, TransactionId, Ts};

use self::leaf_reader::LeafReader;
use self::results::{ResultOutlet, send_results};
use self::source::{ChunkRows, FragmentPart, Request, RowsRequest};
use crate::bridge::ScanSlot;
use crate::read_locks::ReadLock;
use crate::request::ChunkRef;
use crate::scan_threads::{BusyCore, ROWS_PER_THREAD, ScanThreads};
use crate::statement_error::rejection_of;

/// Batches in flight between a shard and the stream that sends them. 8192 rows x 100 bytes x 4 = 3.2 MiB.
pub const RESULT_BATCHES_MAX: usize = 4;
/// Rows per batch below a top-N. It keeps whole batches for the rows that it wants, up to 20 times as many rows as a
/// batch has. Small batches bound that memory.
const TOP_BATCH_ROWS: usize = 1024;
/// Memory that a partial aggregate gets in any case. It suffices for some batches before the aggregate must emit its
/// groups early.
const OPERATOR_BYTES_MIN: usize = 4 * SLICE_BYTES;

/// A scan for which the outcomes of all foreign intents are known.
pub struct ScanWork {
    pub plan: Arc<dyn ExecutionPlan>,
    pub chunks: Vec<ChunkRead>,
    /// The table and the slot of each chunk, in the order of the request.
    pub cells: Arc<[(TableId, Slot)]>,
    /// The tables as the plan was checked against them.
    pub tables: Arc<[Arc<Table>]>,
    pub snapshot: Ts,
    pub own: Option<(TransactionId, CommandId)>,
    /// Runtime of the shard. Its memory pool limits all scans together.
    pub runtime: Arc<RuntimeEnv>,
    pub lock: Option<ReadLock>,
}

/// One chunk of a scan, with the transaction outcomes that were learned for it.
pub struct ChunkRead {
    pub chunk: ChunkId,
    pub epoch: Epoch,
    pub resolved: Vec<(TransactionId, Ts)>,
}

/// Other transactions' intents in a chunk, whose outcome a reader must ask for: transaction and record chunk.
pub struct UndecidedIntents {
    pub chunk: ChunkRef,
    pub intents: Vec<(TransactionId, ChunkId)>,
    /// Commits that the chunk knows although it has not applied them yet.
    pub resolved: Vec<(TransactionId, Ts)>,
}

/// The DataFusion runtime that all scans of a shard share. It never spills: that would need tokio, and the gateway can
/// spill instead.
pub fn shard_runtime(memory_bytes_max: usize) -> Result<Arc<RuntimeEnv>, Rejection> {
    RuntimeEnvBuilder::new()
        .with_memory_pool(Arc::new(OperatorPool::new(memory_bytes_max, OPERATOR_BYTES_MIN)))
        .with_disk_manager_builder(DiskManagerBuilder::default().with_mode(DiskManagerMode::Disabled))
        .build_arc()
        .map_err(|error| rejection_of(&error))
}

/// Begins a read of all chunks at the snapshot. Runs on the shard.
async fn begin_reads(
    shard: &Shard,
    chunks: Vec<ChunkRef>,
    work: &ScanWork,
) -> Result<Vec<UndecidedIntents>, Rejection> {
    let mut filter = None;
    if let Some(leaf) = work.plan.downcast_ref::<ChunkScanExec>()
        && let Some(values) = leaf.point_values()
    {
        filter = Some(PointFilter { schema_version: leaf.schema_version(), values });
    }
    let filter = &filter;

    // R4: `max_read` is raised in all chunks before the first row of any is read. R5: the read waits for pending
    // records, for all chunks together, since one group commit writes them.
    let begun = chunks.into_iter().map(|chunk| async move {
        let intents = shard.begin_scan(chunk.chunk, chunk.epoch, work.snapshot, filter.as_ref()).await?;
        Ok(UndecidedIntents { chunk, intents: intents.in_doubt, resolved: intents.committed })
    });
    try_join_all(begun).await
}

/// The result of a completed scan.
pub struct FinishedScan {
    pub statistics: ScanStatistics,
    /// The last rows, which were not sent through the channel.
    pub rest: Vec<RecordBatch>,
    pub locked_row: Option<u64>,
    /// Keeps the channel open. Otherwise the receiver would wake twice: for the end of the channel, and for this
    /// answer.
    _results: flume::Sender<RecordBatch>,
}

/// The outcome of a visit to the shard.
pub enum ScanAttempt {
    Done(FinishedScan),
    /// Nothing was read: the reader must first ask for the outcomes of these intents.
    Undecided(Vec<UndecidedIntents>),
}

/// Begins a read of all chunks and, if no outcome must be asked for, runs the scan to its end. This saves a second
/// visit to the shard. Runs on the shard.
pub async fn begin_and_run(
    shard: Shard,
    place: ScanSlot,
    work: ScanWork,
    chunks: Vec<ChunkRef>,
    results: flume::Sender<RecordBatch>,
) -> Result<ScanAttempt, Rejection> {
    let begun = begin_reads(&shard, chunks, &work).await?;

    let own = work.own.map(|(transaction, _)| transaction);
    if begun.iter().flat_map(|chunk| &chunk.intents).any(|(transaction, _)| Some(*transaction) != own) {
        return Ok(ScanAttempt::Undecided(begun));
    }

    let read = |begun: UndecidedIntents| ChunkRead {
        chunk: begun.chunk.chunk,
        epoch: begun.chunk.epoch,
        resolved: begun.resolved,
    };
    let work = ScanWork { chunks: begun.into_iter().map(read).collect(), ..work };
    run_scan(shard, place, work, results).await
}

/// Runs a scan to its end. Runs on the shard.
///
/// # Errors
/// `Canceled` when the receiver is gone; `Memory` when too many results wait for clients that do not read.
pub async fn run_scan(
    shard: Shard,
    mut place: ScanSlot,
    work: ScanWork,
    results: flume::Sender<RecordBatch>,
) -> Result<ScanAttempt, Rejection> {
    if work.chunks.iter().any(|chunk| shard.is_tiered(chunk.chunk)) {
        place.move_to_tier().await?;
    }

    let core = Some(BusyCore::take());
    let StartedFragment { rows, rows_wanted, requests, threads } =
        start_fragment(&shard, &work).map_err(|error| rejection_of(&error))?;

    let statistics = RefCell::new(ScanStatistics::default());
    let group_memory = Rc::new(MemoryConsumer::new("groups").register(&work.runtime.memory_pool));
    let memory = shard.scan_memory();
    let reader = LeafReader {
        shard: &shard,
        memory: Rc::clone(&memory),
        work: &work,
        results: &results,
        statistics: &statistics,
        group_memory: Rc::clone(&group_memory),
        threads: RefCell::new(threads),
    };
    let reading = match requests {
        LeafRequests::One(request) => reader.serve(request).boxed_local(),
        LeafRequests::Many(requests) => {
            requests.into_stream().for_each_concurrent(None, |request| reader.answer(request)).boxed_local()
        }
    };

    // Registered as able to spill, although it only sends: a client that stops reading must not use up the memory that
    // is guaranteed to other operators.
    let sent_memory = MemoryConsumer::new("results").with_can_spill(true).register(&work.runtime.memory_pool);
    let outlet = ResultOutlet { place, core, memory, results: &results };
    let sending = pin!(send_results(rows, rows_wanted, outlet, sent_memory));

    // The plan may end before its leaf, as with LIMIT. The remaining rows are not read.
    let (rows_returned, rest) = match select(sending, reading).await {
        Either::Left((sent, _)) => sent?,
        Either::Right(((), sending)) => sending.await?,
    };

    // The groups were in memory until here, since they are sent last.
    drop(group_memory);
    let statistics = ScanStatistics { rows_returned, ..*statistics.borrow() };

    let mut locked_row = None;
    if rows_returned == 1
        && !results.is_disconnected()
        && let Some(lock) = &work.lock
        && let Some(row) = rest.first()
    {
        locked_row = lock.try_acquire(&shard, row, work.snapshot);
    }
    Ok(ScanAttempt::Done(FinishedScan { statistics, rest, locked_row, _results: results.clone() }))
}

struct StartedFragment {
    rows: SendableRecordBatchStream,
    /// The scan ends after this many rows.
    rows_wanted: usize,
    requests: LeafRequests,
    threads: Option<ScanThreads>,
}

enum LeafRequests {
    /// The request of a leaf that is the whole fragment.
    One(RowsRequest),
    /// Each leaf and each operator has at most one request open.
    Many(flume::Receiver<Request>),
}

fn start_fragment(shard: &Shard, work: &ScanWork) -> DataFusionResult<StartedFragment> {
    let mut slots: Vec<Slot> = work.cells.iter().map(|(_, slot)| *slot).collect();
    slots.sort_unstable();
    slots.dedup();
    let part = FragmentPart::new(&work.plan, slots);

    if let Some(leaf) = work.plan.downcast_ref::<ChunkScanExec>() {
        let (request, vectors) = RowsRequest::new(leaf, part, false);
        return Ok(StartedFragment {
            rows: decode_vectors(vectors, leaf.schema()),
            rows_wanted: leaf.rows_wanted().unwrap_or(usize::MAX),
            requests: LeafRequests::One(request),
            threads: None,
        });
    }

    let (requests, receiver) = flume::unbounded();
    let batch_rows = if keeps_top(&work.plan) { TOP_BATCH_ROWS } else { BATCH_ROWS_MAX };
    let context = task_context(Arc::new(ChunkRows { requests, part }), Arc::clone(&work.runtime), batch_rows);
    let (rows, threads) = start_plan(shard, work, context)?;
    Ok(StartedFragment { rows, rows_wanted: usize::MAX, requests: LeafRequests::Many(receiver), threads })
}

fn start_plan(
    shard: &Shard,
    work: &ScanWork,
    context: Arc<TaskContext>,
) -> DataFusionResult<(SendableRecordBatchStream, Option<ScanThreads>)> {
    let stored: u64 = work.chunks.iter().map(|read| shard.stored_rows(read.chunk)).sum();
    // Writers lock their rows in the order of the chunks.
    let keeps_order = work.own.is_some();
    let split = if stored >= ROWS_PER_THREAD { ScanThreads::split(&work.plan, keeps_order, &context)? } else { None };
    let (plan, threads) = split.unzip();

    let plan = paced(plan.as_ref().unwrap_or(&work.plan))?;
    Ok((meridian_fragment::execute(&plan, context)?, threads))
}

fn keeps_top(plan: &Arc<dyn ExecutionPlan>) -> bool {
    plan.downcast_ref::<SortExec>().is_some_and(|sort| sort.fetch().is_some())
        || plan.children().into_iter().any(keeps_top)
}
