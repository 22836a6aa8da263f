//! A shard: an event loop's own part of the node's data, with its own log, memtables and segments. Only the shard's
//! tasks change its chunks; requests are its methods.
//!
//! A write: check for a duplicate or a refusal -> wait for memory -> decode -> append in the core and queue, in one
//! step -> one batch with all others -> fdatasync -> apply -> answer.

mod arbitrary;
mod budget;
mod chunk;
mod commit;
mod compact;
mod compress;
mod due;
mod ends;
mod flush;
mod hidden;
mod inner;
mod merge;
mod open;
mod options;
mod pick;
mod piece;
mod purge;
mod recovery;
mod rewrite;
mod sorted;
mod space;
mod stream;
mod unchanged;
mod undo;
mod unread;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::LocalBoxFuture;
use futures::lock::Mutex;
use glommio::Latency;
use meridian_proto::{ChunkId, Epoch, Refusal, SchemaVersion, TransactionId, Ts};

use self::budget::ScanBudget;
use self::chunk::Chunk;
use self::commit::Queued;
use self::due::Due;
use self::open::OpenSegments;
use crate::disk::{Disk, GlommioDisk};
use crate::error::EngineError;
use crate::leaf::{LEAF_CACHE_BYTES_MAX, LeafCache, Want};
use crate::pace::executor::{Queue, Task};
use crate::pace::{PREEMPT_TIMER, Signal};
use crate::record::{Body, SpecBody};
use crate::replica::{Answer, Decide, Decision, Question, Resolve, WriteRequest};
use crate::scan::Scan;
use crate::wal::Wal;

pub use self::arbitrary::{log_arbitrary, manifest_arbitrary};
pub use self::budget::ScanMemory;
pub use self::compress::{ChunkSizes, CompressOutcome, CompressionOrder, DecompressOutcome, OrderBy};
pub use self::ends::{OpenStage, Verdict};
pub use self::options::{ChunkSpec, RecoveryReport, ShardOptions, ShardStatus, Write, Written};
pub use self::pick::CompactionLimits;
pub use self::sorted::{SortedScan, SortedStream};
pub use self::stream::ScanStream;
pub use self::unread::Unread;

/// Most bytes of rows in one write: what fits into a log record beside its head, and the wire's limit.
const WRITE_BYTES_MAX: usize = 64 << 20;
/// Shares of the core for the commit loop, for flushes and for rewrites. Requests run in the queue of their caller,
/// which has 1000 by default. Rewrites have fewer shares than flushes, because only flushes free memory.
const COMMIT_SHARES: usize = 1000;
const FLUSH_SHARES: usize = 200;
const REWRITE_SHARES: usize = 100;

/// Handle of a shard. Clones are the same shard. When the last one is dropped without [`Shard::close`], the shard's
/// tasks are cancelled where they stand, as in a crash.
pub struct Shard<D: Disk = GlommioDisk>(Rc<Handle<D>>);

impl<D: Disk> Clone for Shard<D> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

struct Handle<D: Disk> {
    inner: Rc<Inner<D>>,
    /// The shard's loops, cancelled when dropped.
    tasks: RefCell<Vec<Task<()>>>,
    /// Jobs that finish even when their caller is gone: a flush that is cancelled halfway would lose its rows from
    /// memory.
    jobs: RefCell<BTreeMap<u64, Task<()>>>,
    job_next: Cell<u64>,
}

struct Inner<D: Disk> {
    options: ShardOptions,
    disk: D,
    wal: Wal<D>,
    chunks: RefCell<BTreeMap<ChunkId, Rc<Chunk<D>>>>,
    /// Chunks that may have undecided transactions.
    staged_chunks: RefCell<BTreeSet<ChunkId>>,
    /// Undecided transactions found at the start in a log that an older release may have written.
    old_stages: RefCell<BTreeSet<(ChunkId, TransactionId)>>,
    /// Outcomes that the log contained of chunks that are removed.
    past_outcomes: BTreeMap<TransactionId, Option<Ts>>,
    /// Log files with the removal of a chunk whose files are not deleted yet.
    removed_pins: RefCell<BTreeMap<ChunkId, BTreeSet<u64>>>,
    queue: RefCell<VecDeque<Queued<D>>>,
    queue_filled: Signal,
    /// Memory of queued rows. The next two count rows in memtables: all of them, and those of undecided transactions.
    queued_bytes: Cell<usize>,
    memtable_bytes: Cell<usize>,
    staged_bytes: Cell<usize>,
    memory_freed: Signal,
    waiting_writers: inner::WaitingWriters,
    flush_wanted: Signal,
    /// Raised when a compaction ends.
    rewritten: Signal,
    /// Raised when no log file is ready to follow the active one.
    ready_wanted: Signal,
    /// Whether the disk was full at the last try.
    is_disk_full: Cell<bool>,
    /// Whether the flush loop sleeps without a timer until the next write.
    is_asleep: Cell<bool>,
    /// Whether no record arrived since the last tick.
    is_quiet: Cell<bool>,
    /// Whether the log ends with a mark.
    is_marked: Cell<bool>,
    mark_wanted: Cell<bool>,
    is_closing: Cell<bool>,
    fatal: RefCell<Option<Rc<EngineError>>>,
    failed: Signal,
    opened: Rc<OpenSegments<D::File>>,
    scan_budget: Rc<ScanBudget>,
    /// Chunks with work in the background. Rewrites run one at a time over all chunks (`rewrite_turn`).
    compaction_wanted: Rc<Due>,
    /// Number of flushes and removals since log files were last released.
    unreleased: Cell<usize>,
    rewrite_turn: Mutex<()>,
    /// Snapshots below this one are never read again (R24).
    horizon: Cell<Ts>,
    rewrites: Queue,
    leaf_cache: Rc<LeafCache<D::File>>,
}

impl Shard {
    /// Opens the shard's folder, or creates it. Must run in a glommio executor, which does all the shard's work from
    /// then on.
    pub async fn open(options: ShardOptions) -> Result<(Self, RecoveryReport), EngineError> {
        let disk = GlommioDisk::open(&options.directory).await?;
        Self::open_on(disk, options).await
    }
}

impl<D: Disk> Shard<D> {
    /// Opens the shard on another disk, as simulations do.
    pub async fn open_on(disk: D, mut options: ShardOptions) -> Result<(Self, RecoveryReport), EngineError> {
        options.wal_bytes_max = options.wal_bytes_max.max(4 * options.wal_file_bytes as u64);
        let compaction_wanted = Rc::<Due>::default();
        let recovered = recovery::recover(&disk, &options, &compaction_wanted).await?;
        let commits = Queue::new("commit", COMMIT_SHARES, Latency::Matters(PREEMPT_TIMER));
        let flushes = Queue::new("flush", FLUSH_SHARES, Latency::NotImportant);
        let rewrites = Queue::new("rewrite", REWRITE_SHARES, Latency::NotImportant);
        let inner = Rc::new(Inner {
            opened: Rc::new(OpenSegments::new(
                options.open_bytes_max,
                options.open_files_max,
                options.page_cache_bytes_max,
            )),
            scan_budget: ScanBudget::new(options.scan_bytes_max, options.memory_wait),
            options,
            disk,
            wal: recovered.wal,
            chunks: RefCell::new(recovered.chunks),
            staged_chunks: RefCell::default(),
            old_stages: RefCell::default(),
            past_outcomes: recovered.past.outcomes,
            removed_pins: RefCell::default(),
            queue: RefCell::default(),
            queue_filled: Signal::default(),
            queued_bytes: Cell::new(0),
            memtable_bytes: Cell::new(0),
            staged_bytes: Cell::new(0),
            memory_freed: Signal::default(),
            waiting_writers: RefCell::default(),
            flush_wanted: Signal::default(),
            rewritten: Signal::default(),
            ready_wanted: Signal::default(),
            is_disk_full: Cell::new(false),
            is_asleep: Cell::new(false),
            is_quiet: Cell::new(false),
            is_marked: Cell::new(false),
            mark_wanted: Cell::new(false),
            is_closing: Cell::new(false),
            fatal: RefCell::default(),
            failed: Signal::default(),
            compaction_wanted,
            unreleased: Cell::new(0),
            rewrite_turn: Mutex::new(()),
            horizon: Cell::new(Ts(0)),
            rewrites,
            leaf_cache: Rc::new(LeafCache::new(LEAF_CACHE_BYTES_MAX)),
        });
        inner.count_all();
        inner.note_stages(recovered.past.is_old);
        let listing = Rc::downgrade(&inner);
        inner.wal.list_chunks_by(Box::new(move || listing.upgrade().map_or_else(Vec::new, |inner| inner.inventory())));
        inner.is_disk_full.set(inner.wal.wants_ready());
        inner.release_log().await?;
        let loops: [(Queue, LocalBoxFuture<'static, ()>); 4] = [
            (commits, Rc::clone(&inner).commit_loop().boxed_local()),
            (flushes, Rc::clone(&inner).flush_loop().boxed_local()),
            (flushes, Rc::clone(&inner).ready_loop().boxed_local()),
            (rewrites, Rc::clone(&inner).compact_loop().boxed_local()),
        ];
        let tasks = RefCell::new(loops.into_iter().map(|(queue, task)| queue.spawn(task)).collect());
        let handle = Handle { inner, tasks, jobs: RefCell::default(), job_next: Cell::new(0) };
        Ok((Self(Rc::new(handle)), recovered.report))
    }

    /// Makes the chunk ready for requests of this epoch: creates it durably on first use, takes a newer schema of its
    /// table, and raises `max_read` (R3).
    pub async fn open_chunk(&self, spec: ChunkSpec) -> Result<(), Refusal> {
        self.inner().check_alive()?;
        let body = SpecBody { table: spec.table, schema: spec.schema, sort: spec.sort };
        let chunk = self.inner().chunk_or_fresh(spec.chunk, &body);
        // One caller at a time: the second one finds what the first one has created, durable or not.
        let _opening = chunk.opening.lock().await;
        let is_prepared = chunk.state.borrow().is_prepared_for(&body.schema);
        if !is_prepared {
            self.purge(spec.chunk).await?;
        }
        let receiver = {
            let mut state = chunk.state.borrow_mut();
            if state.is_removing {
                return Err(Refusal::Dropping(spec.chunk));
            }
            let epoch = state.replica.take_office(spec.epoch, spec.max_read)?;
            let is_newer = body.schema.version > state.arriving.version;
            if !state.is_durable || is_newer {
                let record = state.replica.local(Body::Spec(Box::new(body.clone())));
                state.expect_schema(Arc::new(body.schema));
                Some(self.inner().enqueue(&chunk, record, None))
            } else {
                epoch.map(|record| self.inner().enqueue(&chunk, record, None))
            }
        };
        match receiver {
            Some(receiver) => inner::answered(receiver.await),
            None => Ok(()),
        }
    }

    /// The epoch that the chunk acts in, once [`Self::open_chunk`] was called in this process.
    #[must_use]
    pub fn chunk_epoch(&self, chunk: ChunkId) -> Option<Epoch> {
        self.inner().chunk(chunk).ok().and_then(|chunk| chunk.state.borrow().replica.epoch())
    }

    /// Version of the table's schema that the chunk takes rows of.
    #[must_use]
    pub fn chunk_schema_version(&self, chunk: ChunkId) -> Option<SchemaVersion> {
        self.inner().chunk(chunk).ok().map(|chunk| chunk.state.borrow().replica.schema_version())
    }

    /// Appends rows; they are durable when it returns. A repeated write gets the answer of its original (R10).
    pub async fn write(&self, write: Write) -> Result<Written, Refusal> {
        let inner = self.inner();
        inner.check_alive()?;
        let chunk = inner.chunk(write.chunk)?;
        let mut request = WriteRequest {
            epoch: write.epoch,
            transaction: write.transaction,
            settled: write.settled,
            piece: write.piece,
            command: write.command,
            snapshot: write.snapshot,
            schema_version: write.schema_version,
            mode: write.mode,
            row_count: 0,
            deleted: write.deleted,
        };
        let known = chunk.state.borrow().replica.known(&request)?;
        let started = match known {
            Some(step) => inner.start(&chunk, step),
            None => {
                if write.rows.len() > WRITE_BYTES_MAX {
                    let message =
                        format!("a row of {} bytes is too long, {WRITE_BYTES_MAX} are allowed", write.rows.len());
                    return Err(Refusal::Statement { sqlstate: "54000".to_owned(), message });
                }
                if inner.is_read_only() {
                    return Err(inner::read_only());
                }
                inner.wait_for_memory(write.transaction, write.rows.len()).await?;
                inner.check_alive()?;
                inner.append(&chunk, &mut request, write.rows)?
            }
        };
        let answer = started.finish(&chunk).await?;
        // R4: read only now, when the stage is visible. A reader from before has raised the value, a later one finds
        // the stage.
        let max_read = chunk.state.borrow().replica.max_read();
        Ok(Written { commit: answer.commit, max_read, row_count: answer.row_count })
    }

    /// Commits or aborts a transaction whose holder this chunk is (R11).
    pub async fn decide(&self, decide: Decide) -> Result<Decision, Refusal> {
        self.inner().step(decide.chunk, |state| state.replica.decide(&decide)).await
    }

    /// Logs the holder's decision at a participant; durable when it returns.
    pub async fn resolve(&self, resolve: Resolve) -> Result<(), Refusal> {
        self.inner().step(resolve.chunk, |state| state.replica.resolve(&resolve)).await
    }

    /// Outcome of a transaction, asked at its holder (R12, R25).
    pub async fn outcome(&self, question: Question) -> Result<Answer, Refusal> {
        self.inner().step(question.chunk, |state| state.replica.outcome(&question)).await
    }

    /// Raises `max_read` to the snapshot before anything is read (R4), and waits for pending records at or below it
    /// (R5). Returns the undecided transactions whose holders the reader must ask, each with its holder.
    pub async fn begin_read(
        &self,
        chunk: ChunkId,
        epoch: Epoch,
        snapshot: Ts,
    ) -> Result<Vec<(TransactionId, ChunkId)>, Refusal> {
        self.inner().check_alive()?;
        let chunk = self.inner().chunk(chunk)?;
        chunk.state.borrow().check_history(snapshot, self.inner().horizon.get())?;
        let pending = chunk.state.borrow_mut().replica.begin_read(epoch, snapshot)?;
        if let Some(lsn) = pending {
            chunk.wait_synced(lsn).await?;
        }
        let state = chunk.state.borrow();
        state.replica.check(epoch)?;
        Ok(state.replica.foreign_stages())
    }

    /// Starts a scan of the visible rows. [`Self::begin_read`] must come first.
    pub fn scan(&self, scan: Scan) -> Result<ScanStream<D>, Refusal> {
        self.scan_for(scan, Want::default())
    }

    /// Like [`Self::scan`], but returns only some of the rows, or answers instead of rows.
    pub fn scan_for(&self, scan: Scan, want: Want) -> Result<ScanStream<D>, Refusal> {
        let chunk = self.readable(&scan)?;
        ScanStream::new(self.inner(), chunk, scan, want)
    }

    /// The visible rows of several chunks in one order. [`Self::begin_read`] must come first for each of them.
    pub fn scan_sorted(&self, scan: SortedScan) -> Result<SortedStream<D>, Refusal> {
        let part = |of: &Scan| sorted::Part::new(self.inner(), self.readable(of)?, of);
        let parts = scan.scans.iter().map(part).collect::<Result<_, _>>()?;
        SortedStream::new(self.inner(), scan, parts)
    }

    /// Memory account of one scan, shared by all streams that it reads.
    #[must_use]
    pub fn scan_memory(&self) -> Rc<ScanMemory> {
        ScanMemory::new(&self.inner().scan_budget)
    }

    fn readable(&self, scan: &Scan) -> Result<Rc<Chunk<D>>, Refusal> {
        let inner = self.inner();
        inner.check_alive()?;
        let chunk = inner.chunk(scan.chunk)?;
        {
            let state = chunk.state.borrow();
            state.replica.check(scan.epoch)?;
            state.check_history(scan.snapshot, inner.horizon.get())?;
        }
        Ok(chunk)
    }

    /// Removes the chunk with its files. A chunk that is not here is no error.
    pub async fn remove_chunk(&self, id: ChunkId) -> Result<(), Refusal> {
        self.inner().check_alive()?;
        let Ok(chunk) = self.inner().chunk(id) else { return Ok(()) };
        let _opening = chunk.opening.lock().await;
        chunk.is_leaving.set(true);
        let _rewriting = chunk.rewriting.lock().await;
        let _flushing = chunk.flushing.lock().await;
        let receiver = {
            let mut state = chunk.state.borrow_mut();
            state.is_removing = true;
            let record = state.replica.local(Body::Removed);
            self.inner().enqueue(&chunk, record, None)
        };
        if let Err(refusal) = inner::answered(receiver.await) {
            chunk.state.borrow_mut().is_removing = false;
            chunk.is_leaving.set(false);
            return Err(refusal);
        }
        self.inner().forget(&chunk).await.map_err(Refusal::from)
    }

    /// Flushes every chunk and releases log files.
    pub async fn flush(&self) -> Result<(), EngineError> {
        let chunks: Vec<_> = self.inner().chunks.borrow().values().cloned().collect();
        for chunk in chunks {
            let inner = Rc::clone(self.inner());
            let flushed = self.in_background(async move { inner.flush_chunk(&chunk).await }).await;
            flushed.map_err(|error| self.inner().fail_if_unsynced(error))?;
        }
        Ok(())
    }

    /// Runs all compactions that are due now; returns their number. The shard also runs them by itself.
    pub async fn compact(&self) -> Result<usize, EngineError> {
        let inner = Rc::clone(self.inner());
        let compacted = self.in_background(async move { inner.compact_all().await }).await;
        compacted.map_err(|error| self.inner().fail_if_unsynced(error))
    }

    /// Declares that snapshots below `horizon` are never read again (R24), so that rewrites may merge row versions up
    /// to it.
    pub fn raise_history_horizon(&self, horizon: Ts) {
        let raised = self.inner().horizon.get().max(horizon);
        self.inner().horizon.set(raised);
    }

    /// Runs work in the queue of rewrites, which has few shares. The work finishes even when the caller is gone.
    async fn in_background<T: 'static>(
        &self,
        work: impl Future<Output = Result<T, EngineError>> + 'static,
    ) -> Result<T, EngineError> {
        let (done, receiver) = oneshot::channel();
        let job = self.0.job_next.replace(self.0.job_next.get() + 1);
        let handle = Rc::downgrade(&self.0);
        let task = self.inner().rewrites.spawn(async move {
            // The send fails when the caller is gone.
            let _ = done.send(work.await);
            if let Some(handle) = handle.upgrade() {
                // The task removes itself from the list, and must not be cancelled by that.
                let finished = handle.jobs.borrow_mut().remove(&job);
                finished.into_iter().for_each(Task::detach);
            }
        });
        self.0.jobs.borrow_mut().insert(job, task);
        receiver.await.unwrap_or(Err(EngineError::Interrupted("the shard has ended")))
    }

    /// Answers what is queued, marks the end of the log and stops the shard.
    pub async fn close(self) {
        let inner = Rc::clone(self.inner());
        inner.is_closing.set(true);
        inner.queue_filled.raise();
        inner.flush_wanted.raise();
        inner.ready_wanted.raise();
        inner.compaction_wanted.raise();
        let jobs = std::mem::take(&mut *self.0.jobs.borrow_mut());
        let tasks = std::mem::take(&mut *self.0.tasks.borrow_mut());
        for task in jobs.into_values().chain(tasks) {
            task.await;
        }
    }

    /// Resolves when the shard cannot continue, for example after a failed sync. The owner ends the process.
    pub async fn failed(&self) -> Rc<EngineError> {
        let inner = Rc::clone(self.inner());
        loop {
            let failed = inner.failed.next();
            let fatal = inner.fatal.borrow().clone();
            if let Some(error) = fatal {
                return error;
            }
            failed.await;
        }
    }

    /// All chunks on this shard, including those for which this process has no epoch yet.
    #[must_use]
    pub fn chunks(&self) -> Vec<ChunkId> {
        self.inner().chunks.borrow().keys().copied().collect()
    }

    #[must_use]
    pub fn status(&self) -> ShardStatus {
        let inner = self.inner();
        let chunks = inner.chunks.borrow();
        let mut status = ShardStatus {
            shard: inner.options.shard,
            chunks: chunks.len() as u64,
            memtable_bytes: inner.memory_bytes() as u64,
            wal_bytes: inner.wal.bytes(),
            footer_bytes: inner.opened.bytes() as u64,
            page_cache: inner.opened.pages.figures(),
            leaf_cache_bytes: inner.leaf_cache.bytes() as u64,
            scan_bytes: inner.scan_budget.bytes() as u64,
            ..ShardStatus::default()
        };
        for chunk in chunks.values() {
            let state = chunk.state.borrow();
            let segments = state.segments.iter().map(|segment| &segment.stored);
            status.segments += state.segments.len() as u64;
            status.segment_bytes += segments.clone().map(|segment| segment.file_bytes).sum::<u64>();
            status.rows += segments.map(|segment| segment.rows).sum::<u64>();
            status.rows += state.memtable.rows() + state.frozen.as_ref().map_or(0, |frozen| frozen.rows());
        }
        status
    }

    fn inner(&self) -> &Rc<Inner<D>> {
        &self.0.inner
    }
}

#[cfg(test)]
mod tests;
