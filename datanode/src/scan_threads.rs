//! Threads that decode and process row groups for a long scan, on cores that no other scan uses. The shard still
//! reads the files and decides which rows are visible, so a thread shares nothing with it but two channels.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arrow::array::RecordBatch;
use datafusion::common::{Result, internal_err};
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::executor::block_on_stream;
use futures::{StreamExt, stream};
use meridian_engine::ScanStream;
use meridian_engine::pace::yield_core;
use meridian_engine::scan::BATCH_ROWS_MAX;
use meridian_engine::shard::ScanPermit;
use meridian_engine::strategies::EncodedRows;
use meridian_fragment::{
    ChunkScanExec, ChunkSource, MemoryAccount, VectorStream, charged, decode_vectors, execute, over_threads,
    task_context, thread_part,
};
use tracing::debug;

use crate::bridge::{STACK_BYTES, core_count, leave_pinned_core};
use crate::vectors::vectors_of;

/// Rows that a scan reads before each further thread: some milliseconds, beside 100 us for its start. Meanwhile the
/// query's scans on other shards have begun, and count as busy.
pub(crate) const ROWS_PER_THREAD: u64 = 128 << 10;
/// Bytes of a long value that cost as much as a further row.
const BYTES_PER_ROW: usize = 8;
/// Batches by which the threads may be ahead of the shard, which takes them only between its own vectors.
const RESULTS_AHEAD: usize = 4;
/// Row groups that wait for each thread, so that none runs dry while the shard decodes its own.
const QUEUED_PER_THREAD: usize = 2;

/// Running scans and threads of this process.
static BUSY: AtomicUsize = AtomicUsize::new(0);

type Plan = Arc<dyn ExecutionPlan>;

/// The threads of one scan. Dropping this ends their input.
pub(crate) struct ScanThreads {
    thread: ScanThread,
    queue: flume::Sender<EncodedRows>,
    /// The memory of each running thread.
    permits: Vec<ScanPermit>,
    /// Rows that were offered so far, weighted by their size.
    offered: u64,
}

/// Counts as a busy core for as long as it lives.
pub(crate) struct BusyCore(());

#[derive(Clone)]
struct ScanThread {
    part: Plan,
    runtime: Arc<RuntimeEnv>,
    row_groups: flume::Receiver<EncodedRows>,
    results: flume::Sender<Result<RecordBatch>>,
}

struct QueuedRows(flume::Receiver<EncodedRows>);

impl ScanThreads {
    /// The plan that the shard runs instead of the fragment, and its threads. `None` if the fragment cannot be split.
    pub fn split(fragment: &Plan, keeps_order: bool, context: &Arc<TaskContext>) -> Result<Option<(Plan, Self)>> {
        let Some(part) = (idle_cores() > 0).then(|| thread_part(fragment, keeps_order)).flatten() else {
            return Ok(None);
        };
        let ((queue, row_groups), (results, returned)) = (flume::unbounded(), flume::bounded(RESULTS_AHEAD));
        let all = stream::select(execute(&part, Arc::clone(context))?, returned.into_stream());
        let plan = over_threads(fragment, Box::pin(RecordBatchStreamAdapter::new(part.schema(), all)))?;
        Ok(Some((
            plan,
            Self {
                thread: ScanThread { part, runtime: context.runtime_env(), row_groups, results },
                queue,
                permits: Vec::new(),
                offered: 0,
            },
        )))
    }

    /// Hands a row group to the threads. Returns it if they have enough to do, or other scans need their cores.
    pub fn offer(&mut self, rows: EncodedRows, stream: &ScanStream) -> Option<EncodedRows> {
        self.offered += (rows.row_count() * (1 + rows.value_bytes() / BYTES_PER_ROW)) as u64;
        if idle_cores() > 0
            && self.offered / ROWS_PER_THREAD > self.permits.len() as u64
            && let Some(permit) = stream.reserve_for_thread(rows.row_count())
        {
            self.start_thread(permit);
        }
        let fed = self.permits.len().saturating_add_signed(idle_cores().min(0));
        if self.queue.len() >= fed * QUEUED_PER_THREAD {
            return Some(rows);
        }
        self.queue.send(rows).err().map(flume::SendError::into_inner)
    }

    /// A row group that no thread has begun.
    pub fn take_back(&self) -> Option<EncodedRows> {
        self.thread.row_groups.try_recv().ok()
    }

    fn start_thread(&mut self, permit: ScanPermit) {
        let (thread, account, core) = (self.thread.clone(), MemoryAccount::current(), BusyCore::take());
        let builder = std::thread::Builder::new().name("scan-thread".to_owned()).stack_size(STACK_BYTES);
        match builder.spawn(move || charged(account.as_ref(), || thread.run(core))) {
            Ok(_) => self.permits.push(permit),
            Err(error) => debug!(%error, "could not start a scan thread"),
        }
    }
}

impl ScanThread {
    fn run(self, core: BusyCore) {
        let affinity = leave_pinned_core();
        debug!(?affinity, "scan thread started");
        // A thread that ended silently would leave its rows out of the result.
        let outcome = catch_unwind(AssertUnwindSafe(|| self.run_part(core)))
            .unwrap_or_else(|_| internal_err!("a scan thread panicked"));
        if let Err(error) = outcome {
            // Sending fails only if the scan has ended.
            drop(self.results.send(Err(error)));
        }
    }

    fn run_part(&self, mut core: BusyCore) -> Result<()> {
        let context =
            task_context(Arc::new(QueuedRows(self.row_groups.clone())), Arc::clone(&self.runtime), BATCH_ROWS_MAX);
        for results in block_on_stream(execute(&self.part, context)?) {
            // A client that does not read holds no core.
            drop(core);
            if self.results.send(Ok(results?)).is_err() {
                break;
            }
            core = BusyCore::take();
        }
        Ok(())
    }
}

impl ChunkSource for QueuedRows {
    fn open(&self, leaf: &ChunkScanExec) -> Result<SendableRecordBatchStream> {
        Ok(decode_vectors(self.open_vectors(leaf)?, leaf.schema()))
    }

    fn open_vectors(&self, _leaf: &ChunkScanExec) -> Result<VectorStream> {
        let vectors = self.0.clone().into_stream().flat_map(|rows| stream::iter(vectors_of(rows).map(Ok)));
        // The shard of this core may have a write to do.
        Ok(vectors.inspect(|_| yield_core()).boxed())
    }
}

impl BusyCore {
    pub fn take() -> Self {
        BUSY.fetch_add(1, Ordering::Relaxed);
        Self(())
    }
}

impl Drop for BusyCore {
    fn drop(&mut self) {
        BUSY.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Negative if scans and threads outnumber the cores.
fn idle_cores() -> isize {
    core_count() as isize - BUSY.load(Ordering::Relaxed) as isize
}
