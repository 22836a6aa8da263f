//! Threads that decode and aggregate row groups for a long scan, on cores that no other scan uses. The shard still
//! reads the files and decides which rows are visible, so a thread shares nothing with it but two channels.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::SchemaRef;
use datafusion::common::{DataFusionError, Result, internal_err};
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::executor::block_on_stream;
use futures::{StreamExt, TryStreamExt, stream};
use meridian_engine::ScanStream;
use meridian_engine::leaf::EncodedRows;
use meridian_engine::scan::BATCH_ROWS_MAX;
use meridian_engine::shard::Permit;
use meridian_fragment::{
    Account, ChunkScanExec, ChunkSource, charged, execute, over_states, partial_aggregate, task_context,
};
use meridian_proto::Refusal;
use tracing::debug;

use crate::bridge::{STACK_BYTES, core_count, leave_pinned_core};

/// Rows that a scan reads before each further thread: some milliseconds, beside 100 us for its start. Meanwhile the
/// query's scans on other shards have begun, and count as busy.
pub(crate) const ROWS_PER_THREAD: u64 = 128 << 10;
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
    permits: Vec<Permit>,
}

/// Counts as a busy core for as long as it lives.
pub(crate) struct BusyCore(());

#[derive(Clone)]
struct ScanThread {
    partial: Plan,
    runtime: Arc<RuntimeEnv>,
    row_groups: flume::Receiver<EncodedRows>,
    states: flume::Sender<Result<RecordBatch>>,
}

struct QueuedRows(flume::Receiver<EncodedRows>);

impl ScanThreads {
    /// The plan that the shard runs instead of the fragment, and its threads. `None` if the fragment cannot be split.
    pub fn split(fragment: &Plan, context: &Arc<TaskContext>) -> Result<Option<(Plan, Self)>> {
        let Some(partial) = (idle_cores() > 0).then(|| partial_aggregate(fragment)).flatten() else { return Ok(None) };
        let ((queue, row_groups), (states, returned)) = (flume::unbounded(), flume::bounded(1));
        let all = stream::select(execute(Arc::clone(&partial), Arc::clone(context))?, returned.into_stream());
        let plan = over_states(fragment, Box::pin(RecordBatchStreamAdapter::new(partial.schema(), all)))?;
        Ok(Some((
            plan,
            Self {
                thread: ScanThread { partial, runtime: context.runtime_env(), row_groups, states },
                queue,
                permits: Vec::new(),
            },
        )))
    }

    /// Hands row groups of the stream to the threads, unless other scans need their cores.
    pub async fn feed(&mut self, stream: &mut ScanStream, rows_scanned: u64) -> Result<(), Refusal> {
        if idle_cores() > 0
            && rows_scanned / ROWS_PER_THREAD > self.permits.len() as u64
            && let Some(permit) = stream.reserve_for_thread()
        {
            self.start_thread(permit);
        }
        let fed = self.permits.len().saturating_add_signed(idle_cores().min(0));
        while self.queue.len() < fed * QUEUED_PER_THREAD
            && let Some(rows) = stream.take_encoded().await?
        {
            self.queue.send(rows).map_err(|_| Refusal::Canceled)?;
        }
        Ok(())
    }

    fn start_thread(&mut self, permit: Permit) {
        let (thread, account, core) = (self.thread.clone(), Account::current(), BusyCore::take());
        let builder = std::thread::Builder::new().name("scan-thread".to_owned()).stack_size(STACK_BYTES);
        match builder.spawn(move || charged(account.as_ref(), || thread.run(core))) {
            Ok(_) => self.permits.push(permit),
            Err(error) => debug!(%error, "could not start a scan thread"),
        }
    }
}

impl ScanThread {
    fn run(self, _core: BusyCore) {
        let affinity = leave_pinned_core();
        debug!(?affinity, "scan thread started");
        // A thread that ended silently would leave its rows out of the result.
        let outcome = catch_unwind(AssertUnwindSafe(|| self.aggregate()))
            .unwrap_or_else(|_| internal_err!("a scan thread panicked"));
        if let Err(error) = outcome {
            // Sending fails only if the scan has ended.
            drop(self.states.send(Err(error)));
        }
    }

    fn aggregate(&self) -> Result<()> {
        let context =
            task_context(Arc::new(QueuedRows(self.row_groups.clone())), Arc::clone(&self.runtime), BATCH_ROWS_MAX);
        for states in block_on_stream(execute(Arc::clone(&self.partial), context)?) {
            if self.states.send(Ok(states?)).is_err() {
                break;
            }
        }
        Ok(())
    }
}

impl ChunkSource for QueuedRows {
    fn open(&self, leaf: &ChunkScanExec) -> Result<SendableRecordBatchStream> {
        let schema = leaf.schema();
        let batches =
            self.0.clone().into_stream().map(move |rows| decoded(rows, &schema).map(stream::iter)).try_flatten();
        // The shard of this core may have a write to do.
        let batches = batches.inspect(|_| std::thread::yield_now());
        Ok(Box::pin(RecordBatchStreamAdapter::new(leaf.schema(), batches)))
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

fn decoded(rows: EncodedRows, schema: &SchemaRef) -> Result<Vec<Result<RecordBatch>>> {
    let (columns, count) = rows.decode().map_err(|error| DataFusionError::External(Box::new(Refusal::from(error))))?;
    let options = RecordBatchOptions::new().with_row_count(Some(count));
    let all = RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)?;
    Ok((0..count)
        .step_by(BATCH_ROWS_MAX)
        .map(|start| Ok(all.slice(start, BATCH_ROWS_MAX.min(count - start))))
        .collect())
}
