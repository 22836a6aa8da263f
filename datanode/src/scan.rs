//! A scan on its shard. The fragment runs as one task of the scan queue. Each leaf reads its chunks one after another,
//! or merges them if the plan wants sorted rows. Result batches leave through a small bounded channel; dropping its
//! receiver ends the scan. While the channel is full, the scan gives up its place among the running scans.
//!
//! A fragment that is only a leaf runs without DataFusion: its rows go from the engine straight to the results.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::datatypes::{DataType, SchemaRef};
use datafusion::error::{DataFusionError, Result as DataFusionResult};
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::scalar::ScalarValue;
use futures::future::{BoxFuture, Either, select, try_join_all};
use futures::{FutureExt, StreamExt};
use meridian_engine::pace::breathe;
use meridian_engine::scan::BATCH_ROWS_MAX;
use meridian_engine::shard::PointFilter;
use meridian_engine::strategies::EncodedRows;
use meridian_engine::{
    BucketSearch, FactAnswer, FactAnswers, GroupMemory, ReadStrategy, ScanMemory, ScanSpec, ScanStatistics, ScanStream,
    SeriesPredicate, SeriesSearch, Shard, SortColumn, SortedScan, SummaryAggregate, ZoneValue,
};
use meridian_fragment::statistics::StatisticsExec;
use meridian_fragment::{
    BucketStates, ChunkScanExec, ChunkSource, KeyPredicate, OperatorPool, RowVector, SLICE_BYTES, ScanBound, TopRows,
    VectorStream, any_of, decode_vectors, key_predicate, paced, row_predicates, split_long_rows, task_context,
    top_rows,
};
use meridian_proto::catalog::Table;
use meridian_proto::{ChunkId, CommandId, Epoch, Rejection, Slot, TableId, TransactionId, Ts, numeric};
use parking_lot::Mutex;

use crate::bridge::ScanSlot;
use crate::read_locks::ReadLock;
use crate::request::ChunkRef;
use crate::scan_threads::{BusyCore, ROWS_PER_THREAD, ScanThreads};
use crate::statement_error::rejection_of;
use crate::vectors::vectors_of;

/// Batches in flight between a leaf and the plan above it: one is read while another is processed.
const LEAF_BATCHES_MAX: usize = 1;
/// Batches in flight between a shard and the stream that sends them. 8192 rows x 100 bytes x 4 = 3.2 MiB.
pub const RESULT_BATCHES_MAX: usize = 4;
/// Rows per batch below a top-N. It keeps whole batches for the rows that it wants, up to 20 times as many rows as a
/// batch has. Small batches bound that memory.
const TOP_BATCH_ROWS: usize = 1024;
/// Memory that a partial aggregate gets in any case. It suffices for some batches before the aggregate must emit its
/// groups early.
const OPERATOR_BYTES_MIN: usize = 4 * SLICE_BYTES;
/// Tiered chunks whose ends are fetched while an earlier one is read. A small chunk is two requests and little work.
const CHUNKS_AHEAD: usize = 8;
/// The error for a scan that is ended because its client does not read.
const UNREAD: &str = "too many results of a shard wait for clients that do not read them";
/// Most rows that are kept back and returned with the answer. A short result then wakes its receiver only once.
const KEPT_ROWS_MAX: usize = 512;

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
    let leaf = work.plan.downcast_ref::<ChunkScanExec>();
    let filter = &leaf
        .and_then(|leaf| Some(PointFilter { schema_version: leaf.schema_version(), values: leaf.point_values()? }));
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
    let lock = work.lock.as_ref().filter(|_| rows_returned == 1 && !results.is_disconnected());
    let locked_row = lock.and_then(|lock| lock.try_acquire(&shard, rest.first()?, work.snapshot));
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
    let (plan, threads) = if stored >= ROWS_PER_THREAD {
        ScanThreads::split(&work.plan, keeps_order, &context)?.unzip()
    } else {
        (None, None)
    };
    Ok((meridian_fragment::execute(&paced(plan.as_ref().unwrap_or(&work.plan))?, context)?, threads))
}

/// Sends all rows except the last few. Returns the number of all rows, and the rows not sent. An aggregate returns all
/// its groups as slices of one batch. Their memory is counted in `memory` until they are sent.
async fn send_results(
    mut stream: SendableRecordBatchStream,
    rows_wanted: usize,
    mut outlet: ResultOutlet<'_>,
    memory: MemoryReservation,
) -> Result<(u64, Vec<RecordBatch>), Rejection> {
    let (mut rows, mut kept) = (0, Vec::new());
    while rows < rows_wanted
        && let Some(batch) = stream.next().await
    {
        let batch = batch.map_err(|error| rejection_of(&error));
        if batch.as_ref().is_err_and(|rejection| meridian_fragment::is_data_exception(rejection.sqlstate())) {
            // With those of other shards, the rows before the failing one may fill a LIMIT.
            for batch in kept.drain(..) {
                outlet.send(batch).await?;
            }
        }
        let mut batch = batch?;
        if batch.num_rows() > rows_wanted - rows {
            batch = batch.slice(0, rows_wanted - rows);
        }
        if batch.num_rows() > 0 {
            rows += batch.num_rows();
            // `resize` cannot fail, unlike `try_resize`: the batch is already in memory. Counting it lowers the share
            // of other operators.
            memory.resize(batch.get_array_memory_size());
            kept.push(batch);
        }
        if kept.iter().map(RecordBatch::num_rows).sum::<usize>() > KEPT_ROWS_MAX {
            for batch in kept.drain(..) {
                outlet.send(batch).await?;
            }
        }
        breathe().await;
    }
    Ok((rows as u64, kept))
}

/// The way by which results leave the shard.
struct ResultOutlet<'a> {
    place: ScanSlot,
    core: Option<BusyCore>,
    memory: Rc<ScanMemory>,
    results: &'a flume::Sender<RecordBatch>,
}

impl ResultOutlet<'_> {
    async fn send(&mut self, batch: RecordBatch) -> Result<(), Rejection> {
        match self.results.try_send(batch) {
            Ok(()) => Ok(()),
            Err(flume::TrySendError::Disconnected(_)) => Err(Rejection::Canceled),
            Err(flume::TrySendError::Full(batch)) => self.wait_for_reader(batch).await,
        }
    }

    /// Sends a batch as soon as the client makes room for it. Meanwhile other scans run.
    async fn wait_for_reader(&mut self, batch: RecordBatch) -> Result<(), Rejection> {
        self.place.leave();
        self.core = None;
        let unread = self.memory.begin_unread((RESULT_BATCHES_MAX + 1) * row_bytes(&batch));
        match select(self.results.send_async(batch), pin!(unread.given_up())).await {
            Either::Left((sent, _)) => sent.map_err(|_| Rejection::Canceled)?,
            Either::Right(_) => return Err(Rejection::Memory(UNREAD.to_owned())),
        }
        self.core = Some(BusyCore::take());
        self.place.enter().await
    }
}

/// The source that a leaf finds in its task context. It must be `Send`, so it only passes requests on; the shard's own
/// task reads the rows.
struct ChunkRows {
    requests: flume::Sender<Request>,
    part: Arc<FragmentPart>,
}

/// A fragment, or a part of one, in one of its executions.
struct FragmentPart {
    plan: Arc<dyn ExecutionPlan>,
    /// The slots to read, sorted.
    slots: Vec<Slot>,
    /// Answers from metadata, for the rows that were not read.
    facts: Mutex<Option<Vec<ScalarValue>>>,
    groups: Mutex<Option<BucketStates>>,
}

enum Request {
    Rows(RowsRequest),
    /// An operator waits for the shard's other tasks. It gets no answer if nobody wants its results.
    Pause(flume::Sender<()>),
}

/// A leaf's request for rows.
struct RowsRequest {
    table: TableId,
    part: Arc<FragmentPart>,
    projection: Vec<usize>,
    bounds: Vec<ScanBound>,
    strategy: meridian_fragment::ScanStrategy,
    table_schema: SchemaRef,
    schema: SchemaRef,
    takes_encoded: bool,
    rows: flume::Sender<DataFusionResult<RowVector>>,
}

impl FragmentPart {
    fn new(plan: &Arc<dyn ExecutionPlan>, slots: Vec<Slot>) -> Arc<Self> {
        Arc::new(Self { plan: Arc::clone(plan), slots, facts: Mutex::default(), groups: Mutex::default() })
    }
}

impl RowsRequest {
    /// The request, and the stream that answers it.
    fn new(leaf: &ChunkScanExec, part: Arc<FragmentPart>, takes_encoded: bool) -> (Self, VectorStream) {
        let (rows, receiver) = flume::bounded(LEAF_BATCHES_MAX);
        let request = Self {
            table: leaf.table(),
            part,
            projection: leaf.projection().to_vec(),
            bounds: leaf.bounds().to_vec(),
            strategy: leaf.strategy().clone(),
            table_schema: Arc::clone(leaf.table_schema()),
            schema: leaf.schema(),
            takes_encoded,
            rows,
        };
        (request, Box::pin(receiver.into_stream()))
    }
}

impl ChunkRows {
    fn request_rows(&self, leaf: &ChunkScanExec, takes_encoded: bool) -> DataFusionResult<VectorStream> {
        let (request, vectors) = RowsRequest::new(leaf, Arc::clone(&self.part), takes_encoded);
        self.requests.send(Request::Rows(request)).map_err(|_| canceled())?;
        Ok(vectors)
    }
}

fn canceled() -> DataFusionError {
    DataFusionError::External(Box::new(Rejection::Canceled))
}

impl ChunkSource for ChunkRows {
    fn open(&self, leaf: &ChunkScanExec) -> DataFusionResult<SendableRecordBatchStream> {
        Ok(decode_vectors(self.request_rows(leaf, false)?, leaf.schema()))
    }

    fn open_vectors(&self, leaf: &ChunkScanExec) -> DataFusionResult<VectorStream> {
        self.request_rows(leaf, true)
    }

    fn facts(&self) -> Option<Vec<ScalarValue>> {
        self.part.facts.lock().take()
    }

    fn groups(&self) -> DataFusionResult<Option<BucketStates>> {
        Ok(self.part.groups.lock().take())
    }

    fn slot_count(&self) -> usize {
        self.part.slots.len()
    }

    fn part(&self, plan: &Arc<dyn ExecutionPlan>, slots: Option<Range<usize>>) -> Option<Arc<dyn ChunkSource>> {
        let slots = slots.map_or_else(|| self.part.slots.clone(), |slots| self.part.slots[slots].to_vec());
        Some(Arc::new(Self { requests: self.requests.clone(), part: FragmentPart::new(plan, slots) }))
    }

    fn pause(&self) -> BoxFuture<'static, DataFusionResult<()>> {
        let (go_on, answer) = flume::bounded(1);
        // A request that cannot be sent is dropped, and so gets no answer.
        drop(self.requests.send(Request::Pause(go_on)));
        Box::pin(async move { answer.recv_async().await.map_err(|_| canceled()) })
    }
}

struct LeafReader<'a> {
    shard: &'a Shard,
    memory: Rc<ScanMemory>,
    work: &'a ScanWork,
    results: &'a flume::Sender<RecordBatch>,
    statistics: &'a RefCell<ScanStatistics>,
    group_memory: Rc<MemoryReservation>,
    /// The threads, until the only leaf of their fragment takes them.
    threads: RefCell<Option<ScanThreads>>,
}

/// The plan wants no more rows.
struct ConsumerClosed;

impl LeafReader<'_> {
    async fn answer(&self, request: Request) {
        match request {
            Request::Rows(open) => self.serve(open).await,
            Request::Pause(go_on) => {
                breathe().await;
                if !self.results.is_disconnected() {
                    // Sending fails only if the plan has ended.
                    let _ = go_on.send(());
                }
            }
        }
    }

    async fn serve(&self, open: RowsRequest) {
        let bounds: Vec<_> = open.bounds.iter().filter_map(engine_bound).collect();
        let any_of: Vec<_> = any_of(&open.part.plan).iter().filter_map(|bounds| engine_bounds(bounds)).collect();
        if let meridian_fragment::ScanStrategy::Sorted(order) = &open.strategy {
            return self.serve_sorted(order, bounds, any_of, &open).await;
        }
        // If a bound cannot be expressed for the engine, the predicate is incomplete there. The other ways of reading
        // need all of it, so plain rows are read.
        let strategy =
            if bounds.len() == open.bounds.len() { self.read_strategy(&open) } else { ReadStrategy::default() };
        let mut facts =
            if let ReadStrategy::Facts(facts) = &strategy { Some(FactAnswers::new(facts.clone())) } else { None };
        let (top, mut threads) = (top_rows(&open.part.plan), self.threads.take());
        let step = open.part.plan.downcast_ref::<StatisticsExec>().map_or(1, |analyze| analyze.steps().row_groups);
        let chunks = self.chunks_for(&open, &strategy, top.as_ref());
        for (at, chunk) in chunks.iter().copied().enumerate() {
            // A top-N mostly ends within its first chunks.
            let ahead = chunks.iter().take(at + 1 + CHUNKS_AHEAD).skip(if at == 0 { 0 } else { at + CHUNKS_AHEAD });
            ahead.filter(|_| top.is_none()).for_each(|later| self.shard.prefetch(later.chunk));
            let mut bounds = bounds.clone();
            if let Some(top) = &top {
                bounds.extend(cutoff_of(top).await);
            }
            let scan = self.scan_of(chunk, &bounds, &any_of, &open);
            // The chunks' own numbers may lie at any distance. The first one makes the shards differ.
            let place = chunks[0].chunk.0 + at as u64;
            let begun =
                self.check_columns_kept(chunk, &open).and_then(|()| self.shard.scan_for(scan, strategy.clone()));
            let read = match begun {
                Ok(stream) => {
                    self.read_chunk(
                        stream.sampled(step, place).counted_in(&self.memory),
                        top.as_ref(),
                        threads.as_mut(),
                        &open,
                    )
                    .await
                }
                Err(rejection) => self.hand_over(&open, Err(rejection)).await.map(|()| None),
            };
            match (read, &mut facts) {
                (Ok(Some(of_chunk)), Some(facts)) => facts.add_all(of_chunk),
                (Ok(_), _) => {}
                (Err(ConsumerClosed), _) => return,
            }
        }
        while let Some(rows) = threads.as_ref().and_then(ScanThreads::take_back) {
            if self.hand_over_encoded(&open, rows).await.is_err() {
                return;
            }
        }
        // The plan takes the groups when the rows end, so they must be there before.
        if let ReadStrategy::Buckets(search) = &strategy
            && let Err(error) = self.hand_over_groups(search, &open)
        {
            // Sending fails only if the plan wants no more rows.
            drop(open.rows.send_async(Err(error)).await);
            return;
        }
        let answered = facts.filter(|facts| facts.row_sets() > 0).map(|facts| answers(&facts, &open));
        match answered.transpose() {
            Ok(answers) => *open.part.facts.lock() = answers,
            // Sending fails only if the plan wants no more rows.
            Err(error) => drop(open.rows.send_async(Err(error)).await),
        }
    }

    /// A cursor may reach a chunk long after its scan began. A dropped column would shift the positions that it reads.
    fn check_columns_kept(&self, chunk: &ChunkRead, open: &RowsRequest) -> Result<(), Rejection> {
        let mut planned = self.work.tables.iter().filter(|table| table.id == open.table);
        planned.try_for_each(|table| self.shard.check_columns_kept(chunk.chunk, &table.schema))
    }

    fn scan_of(
        &self,
        chunk: &ChunkRead,
        bounds: &[meridian_engine::ValueBound],
        any_of: &[Vec<meridian_engine::ValueBound>],
        open: &RowsRequest,
    ) -> ScanSpec {
        ScanSpec {
            chunk: chunk.chunk,
            epoch: chunk.epoch,
            snapshot: self.work.snapshot,
            columns: open.projection.clone(),
            bounds: bounds.to_vec(),
            any_of: any_of.to_vec(),
            own: self.work.own,
            resolved: chunk.resolved.clone(),
            batch_rows: BATCH_ROWS_MAX,
        }
    }

    /// Reads all chunks at once, since the next row in order may come from any of them.
    async fn serve_sorted(
        &self,
        order: &[SortColumn],
        bounds: Vec<meridian_engine::ValueBound>,
        any_of: Vec<Vec<meridian_engine::ValueBound>>,
        open: &RowsRequest,
    ) {
        let scan_of = |chunk| self.scan_of(chunk, &bounds, &any_of, open);
        let scans: Vec<_> = self.chunks_of(open).into_iter().map(scan_of).collect();
        if scans.is_empty() {
            return;
        }
        let predicates = row_predicates(&open.part.plan).into_iter().map(series_predicate).collect();
        let order = order.to_vec();
        let scan = SortedScan { scans, order, predicates: Rc::new(predicates) };
        let checked = self.chunks_of(open).into_iter().try_for_each(|chunk| self.check_columns_kept(chunk, open));
        let mut stream = match checked.and_then(|()| self.shard.scan_sorted(scan)) {
            Ok(stream) => stream.counted_in(&self.memory),
            // Sending fails only if the plan wants no more rows.
            Err(rejection) => return drop(self.hand_over(open, Err(rejection)).await),
        };
        let mut counted = ScanStatistics::default();
        while let Some(batch) = stream.next_batch().await {
            self.count(&mut counted, stream.statistics());
            if self.hand_over(open, batch).await.is_err() {
                return;
            }
            breathe().await;
            // Lets the plan run: these rows may be all that it wants.
            yield_once().await;
        }
        self.count(&mut counted, stream.statistics());
    }

    /// Adds the work of a stream since it was last `counted`. Several leaves may read at the same time.
    fn count(&self, counted: &mut ScanStatistics, now: ScanStatistics) {
        let more = combined(now, std::mem::replace(counted, now), u64::saturating_sub);
        self.statistics.replace_with(|all| combined(*all, more, u64::saturating_add));
    }

    /// The chunks of a leaf's table in the slots of its part.
    fn chunks_of(&self, open: &RowsRequest) -> Vec<&ChunkRead> {
        let is_read =
            |(table, slot): &(TableId, Slot)| *table == open.table && open.part.slots.binary_search(slot).is_ok();
        let chunks = self.work.chunks.iter().zip(self.work.cells.iter());
        chunks.filter(|(_, cell)| is_read(cell)).map(|(chunk, _)| chunk).collect()
    }

    /// The chunks in the best order for reading. Searches for the last points or rows begin with the newest chunk.
    /// Chunk ids grow with time, except for rows that came late.
    fn chunks_for(&self, open: &RowsRequest, strategy: &ReadStrategy, top: Option<&TopRows>) -> Vec<&ChunkRead> {
        let mut chunks = self.chunks_of(open);
        let newest_first = match strategy {
            ReadStrategy::Series(search) => search.series.ends.last,
            ReadStrategy::Buckets(search) => search.buckets.top.is_some_and(|top| top.newest),
            ReadStrategy::Rows(_) => top.is_some_and(|top| top.is_descending),
            ReadStrategy::Facts(_) => false,
        };
        if newest_first {
            chunks.sort_unstable_by_key(|chunk| Reverse(chunk.chunk));
        }
        chunks
    }

    async fn read_chunk(
        &self,
        mut stream: ScanStream,
        top: Option<&TopRows>,
        mut threads: Option<&mut ScanThreads>,
        open: &RowsRequest,
    ) -> Result<Option<FactAnswers>, ConsumerClosed> {
        if let Some(top) = top {
            stream = stream.for_top(top.column, top.is_descending);
        }
        if open.takes_encoded {
            stream.defer_decoding();
        }
        let mut counted = ScanStatistics::default();
        while let Some(batch) = stream.next_batch().await {
            self.count(&mut counted, stream.statistics());
            self.hand_over(open, batch).await?;
            let encoded = match (stream.take_encoded(), &mut threads) {
                (Some(rows), Some(threads)) => threads.offer(rows, &stream),
                (rows, _) => rows,
            };
            if let Some(rows) = encoded {
                self.hand_over_encoded(open, rows).await?;
            }
            if let Some(top) = top.filter(|_| stream.wants_cutoff()) {
                stream.set_cutoff(cutoff_of(top).await);
            }
            breathe().await;
        }
        self.count(&mut counted, stream.statistics());
        Ok(stream.take_facts())
    }

    fn read_strategy(&self, open: &RowsRequest) -> ReadStrategy {
        let predicates = || row_predicates(&open.part.plan).into_iter().map(series_predicate).collect();
        match &open.strategy {
            meridian_fragment::ScanStrategy::Rows | meridian_fragment::ScanStrategy::Sorted(_) => {
                ReadStrategy::Rows(Rc::new(predicates()))
            }
            meridian_fragment::ScanStrategy::Series(series) => {
                ReadStrategy::Series(SeriesSearch::new(series.clone(), predicates()))
            }
            meridian_fragment::ScanStrategy::Facts(facts) => ReadStrategy::Facts(facts.clone()),
            // Groups can be built only if the whole predicate is known here. Otherwise plain rows are read.
            meridian_fragment::ScanStrategy::Buckets(buckets) => match key_predicate(&open.part.plan) {
                Some(predicate) => {
                    let predicate = predicate.map(series_predicate);
                    ReadStrategy::Buckets(BucketSearch::new(buckets.clone(), predicate, self.group_memory()))
                }
                None => ReadStrategy::default(),
            },
        }
    }

    /// Reserves memory for groups from the pool that all scans of the shard share. It is released when the scan ends,
    /// since the groups are sent last.
    fn group_memory(&self) -> GroupMemory {
        let reservation = Rc::clone(&self.group_memory);
        Box::new(move |bytes| bytes <= reservation.size() || reservation.try_resize(bytes).is_ok())
    }

    /// Stores the groups where the plan takes them.
    fn hand_over_groups(&self, search: &BucketSearch, open: &RowsRequest) -> DataFusionResult<()> {
        let types: Vec<_> = open.table_schema.fields().iter().map(|field| field.data_type().clone()).collect();
        let states =
            search.take_states(&types).map_err(|error| DataFusionError::External(Box::new(Rejection::from(error))))?;
        let states = states.map(|states| BucketStates {
            keys: states.keys,
            buckets: Arc::new(states.buckets),
            measures: states.measures,
        });
        *open.part.groups.lock() = states;
        Ok(())
    }

    async fn hand_over_encoded(&self, open: &RowsRequest, rows: EncodedRows) -> Result<(), ConsumerClosed> {
        for vector in vectors_of(rows) {
            if self.results.is_disconnected() || open.rows.send_async(Ok(vector)).await.is_err() {
                return Err(ConsumerClosed);
            }
            breathe().await;
        }
        Ok(())
    }

    async fn hand_over(&self, open: &RowsRequest, batch: Result<RecordBatch, Rejection>) -> Result<(), ConsumerClosed> {
        // A plan whose filter rejects all rows sends nothing, so it would not notice that its receiver is gone.
        if self.results.is_disconnected() {
            return Err(ConsumerClosed);
        }
        if batch.as_ref().is_ok_and(|batch| batch.num_rows() == 0) {
            return Ok(());
        }
        let batch = match batch {
            Ok(batch) => with_schema(&batch, &open.schema).and_then(|batch| {
                // No filter follows a leaf that is the whole fragment.
                match self.work.plan.downcast_ref::<ChunkScanExec>() {
                    Some(leaf) => leaf.wanted_rows(batch),
                    None => Ok(batch),
                }
            }),
            Err(rejection) => Err(DataFusionError::External(Box::new(rejection))),
        };
        let batch = match batch {
            Ok(batch) => batch,
            Err(error) => {
                let _ = open.rows.send_async(Err(error)).await;
                return Err(ConsumerClosed);
            }
        };
        for slice in split_long_rows(batch) {
            open.rows.send_async(slice.map(RowVector::Decoded)).await.map_err(|_| ConsumerClosed)?;
        }
        Ok(())
    }
}

async fn cutoff_of(top: &TopRows) -> Option<meridian_engine::ValueBound> {
    // The plan first processes the rows that it got. Then it knows a tighter bound.
    yield_once().await;
    engine_bound(&top.bound()?)
}

fn keeps_top(plan: &Arc<dyn ExecutionPlan>) -> bool {
    plan.downcast_ref::<SortExec>().is_some_and(|sort| sort.fetch().is_some())
        || plan.children().into_iter().any(keeps_top)
}

/// Size of the rows themselves. Their buffers may belong to a memtable and be shared by many batches.
fn row_bytes(batch: &RecordBatch) -> usize {
    let bytes = |column: &ArrayRef| column.to_data().get_slice_memory_size().unwrap_or(0);
    batch.columns().iter().map(bytes).sum()
}

/// Yields once, so that the plan in the other half of the task can process the batch that it got.
async fn yield_once() {
    let mut was_given = false;
    poll_fn(|context| {
        if was_given {
            return Poll::Ready(());
        }
        was_given = true;
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// The same columns with the plan's fields, which carry the SQL types.
fn with_schema(batch: &RecordBatch, schema: &SchemaRef) -> DataFusionResult<RecordBatch> {
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), batch.columns().to_vec(), &options)?)
}

fn combined(a: ScanStatistics, b: ScanStatistics, by: fn(u64, u64) -> u64) -> ScanStatistics {
    ScanStatistics {
        rows_scanned: by(a.rows_scanned, b.rows_scanned),
        rows_returned: by(a.rows_returned, b.rows_returned),
        segments_scanned: by(a.segments_scanned, b.segments_scanned),
        segments_pruned: by(a.segments_pruned, b.segments_pruned),
        segments_tiered: by(a.segments_tiered, b.segments_tiered),
        row_groups_scanned: by(a.row_groups_scanned, b.row_groups_scanned),
        row_groups_pruned: by(a.row_groups_pruned, b.row_groups_pruned),
        row_groups_filtered: by(a.row_groups_filtered, b.row_groups_filtered),
        bytes_read: by(a.bytes_read, b.bytes_read),
    }
}

/// A predicate that fails on a series excludes nothing. The plain scan fails in the same way and reports the error.
fn series_predicate(predicate: KeyPredicate) -> SeriesPredicate {
    let (columns, labels) = (predicate.columns.clone(), predicate.label_matchers());
    SeriesPredicate::new(columns, Box::new(move |columns| predicate.test(columns).ok())).with_labels(labels)
}

/// The answers as values of the plan, in the order of the leaf's facts.
fn answers(facts: &FactAnswers, open: &RowsRequest) -> DataFusionResult<Vec<ScalarValue>> {
    let meridian_fragment::ScanStrategy::Facts(wanted) = &open.strategy else { return Ok(Vec::new()) };
    let answer = |(fact, answered): (&SummaryAggregate, &FactAnswer)| match (fact.column(), answered) {
        (_, FactAnswer::Count(count)) => Ok(ScalarValue::Int64(Some(i64::try_from(*count).unwrap_or(i64::MAX)))),
        (Some(column), FactAnswer::Value(value)) => {
            plan_value(value.as_ref(), open.table_schema.field(column).data_type())
        }
        (None, FactAnswer::Value(_)) => {
            Err(DataFusionError::Internal("expected a row count, found a value".to_owned()))
        }
    };
    wanted.iter().zip(facts.answers()).map(answer).collect()
}

/// The reverse of [`engine_value`].
fn plan_value(value: Option<&ZoneValue>, data_type: &DataType) -> DataFusionResult<ScalarValue> {
    let Some(value) = value else { return ScalarValue::try_from(data_type) };
    let other = || DataFusionError::Internal(format!("{value:?} as {data_type}"));
    Ok(match (value, data_type) {
        (ZoneValue::Int(value), DataType::Int16) => {
            ScalarValue::Int16(Some(i16::try_from(*value).map_err(|_| other())?))
        }
        (ZoneValue::Int(value), DataType::Int32) => {
            ScalarValue::Int32(Some(i32::try_from(*value).map_err(|_| other())?))
        }
        (ZoneValue::Int(value), DataType::Date32) => {
            ScalarValue::Date32(Some(i32::try_from(*value).map_err(|_| other())?))
        }
        (ZoneValue::Int(value), DataType::Int64) => ScalarValue::Int64(Some(*value)),
        (ZoneValue::Int(value), DataType::Time64(_)) => ScalarValue::Time64Microsecond(Some(*value)),
        (ZoneValue::Int(value), DataType::Timestamp(_, zone)) => {
            ScalarValue::TimestampMicrosecond(Some(*value), zone.clone())
        }
        (ZoneValue::Float(value), DataType::Float32) => ScalarValue::Float32(Some(*value as f32)),
        (ZoneValue::Float(value), DataType::Float64) => ScalarValue::Float64(Some(*value)),
        (ZoneValue::Decimal(value), DataType::Decimal128(precision, scale)) => {
            ScalarValue::Decimal128(Some(*value), *precision, *scale)
        }
        (ZoneValue::Bytes(value), DataType::Utf8) => {
            ScalarValue::Utf8(Some(String::from_utf8(value.clone()).map_err(|_| other())?))
        }
        (ZoneValue::Bytes(value), DataType::LargeBinary) => ScalarValue::LargeBinary(Some(value.clone())),
        _ => return Err(other()),
    })
}

/// A bound in the form of zone maps. `None` for types without zone maps, which exclude nothing.
fn engine_bound(bound: &ScanBound) -> Option<meridian_engine::ValueBound> {
    let min = bound.min.as_ref().map(engine_value);
    let max = bound.max.as_ref().map(engine_max);
    // If one end cannot be expressed, the other still counts.
    let (min, max) = (min.flatten(), max.flatten());
    (min.is_some() || max.is_some()).then_some(meridian_engine::ValueBound { column: bound.column, min, max })
}

/// All bounds in the form of zone maps; `None` if any of them has no such form.
fn engine_bounds(bounds: &[ScanBound]) -> Option<Vec<meridian_engine::ValueBound>> {
    bounds.iter().map(engine_bound).collect()
}

/// The upper end of a bound. That of a numeric includes its spellings with more zeros, which follow its key.
fn engine_max(value: &ScalarValue) -> Option<ZoneValue> {
    match value {
        ScalarValue::LargeBinary(Some(value)) => Some(ZoneValue::Bytes([numeric::key(value), &[u8::MAX; 3]].concat())),
        other => engine_value(other),
    }
}

fn engine_value(value: &ScalarValue) -> Option<ZoneValue> {
    Some(match value {
        ScalarValue::Boolean(Some(value)) => ZoneValue::Int(i64::from(*value)),
        ScalarValue::Int16(Some(value)) => ZoneValue::Int(i64::from(*value)),
        ScalarValue::Int32(Some(value)) | ScalarValue::Date32(Some(value)) => ZoneValue::Int(i64::from(*value)),
        ScalarValue::Int64(Some(value))
        | ScalarValue::Time64Microsecond(Some(value))
        | ScalarValue::TimestampMicrosecond(Some(value), _) => ZoneValue::Int(*value),
        ScalarValue::Float32(Some(value)) => ZoneValue::Float(f64::from(*value)),
        ScalarValue::Float64(Some(value)) => ZoneValue::Float(*value),
        ScalarValue::Utf8(Some(value)) => ZoneValue::Bytes(value.clone().into_bytes()),
        ScalarValue::Binary(Some(value)) | ScalarValue::FixedSizeBinary(_, Some(value)) => {
            ZoneValue::Bytes(value.clone())
        }
        ScalarValue::LargeBinary(Some(value)) => ZoneValue::Bytes(numeric::key(value).to_vec()),
        ScalarValue::Decimal128(Some(value), _, _) => ZoneValue::Decimal(*value),
        _ => return None,
    })
}
