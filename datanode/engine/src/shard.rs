//! A shard: an event loop's own part of the node's data, with its own log, memtables and segments. Only the shard's
//! tasks change its chunks; requests are its methods.
//!
//! A write becomes a record in `write`. `drive` hands the record to the group commit (`commit`) and to the other
//! replicas (`outbox`). Once it is acknowledged, `apply` puts its rows into the memtable and answers the caller.

mod unread;
mod bands;
mod budget;
mod due;
mod early;
mod footprints;
mod hits;
mod lifecycle;
mod pending;
mod pick;

mod live_segment;
mod options;

mod hidden;

mod chunk;

mod apply;
mod late_keys;
mod recovery;
mod space;

mod commit;
mod memory;
mod outbox;

mod drive;
mod residence;
mod write;

mod intents;

mod verify;

mod copy;
mod flush;
mod merge;
mod rewrite;

mod compact;
mod compress;
mod dead_rows;
mod purge;
mod erase;
mod indexing;
mod restamp;

mod capture;
mod restore;
mod tier;
mod open_row_group;
mod stream;
mod difference;

mod key_search;
mod series_analyzer;
mod sorted;

mod ends;

mod on_files;

mod arbitrary;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::LocalBoxFuture;
use meridian_proto::release::ClusterVersion;
use meridian_proto::schema::TableSchema;
use meridian_proto::{CatalogVersion, ChunkId, Epoch, Lsn, Rejection, TableId, TransactionId, Ts};
use tracing::{Instrument, info_span};

use self::budget::ScanBudget;
use self::chunk::ShardChunk;
use self::commit::CommitQueue;
use self::compact::RewriteScheduler;
use self::due::DueWork;
use self::ends::IntentIndex;
use self::flush::FlushScheduler;
use self::lifecycle::{ShardLifecycle, ShardPhase};
use self::live_segment::OpenSegments;
use self::memory::WriteMemory;
use self::outbox::ShardOutbox;
use self::residence::ChunkRemovals;
use crate::disk::{Disk, LocalDisk};
use crate::error::EngineError;
use crate::index::IndexedColumns;
use crate::keys::NewestTimes;
use crate::pace::executor::{QueueLatency, ShardTask, TaskQueue};
use crate::replica::{
    CommitDecision, DecideTransaction, OutcomeQuery, ReplicaRole, ResolveIntent, TransactionOutcome, UndoCommands,
};
use crate::scan::ScanSpec;
use crate::strategies::{ReadStrategy, ScanCache, divide_cache_memory};
use crate::successors::LaterTombstone;
use crate::tombstone::DeletedRows;
use crate::wal::Wal;

pub use self::arbitrary::{log_arbitrary, manifest_arbitrary};
pub use self::bands::BandLimits;
pub use self::budget::{ScanMemory, ScanPermit, UnreadScan};
pub use self::capture::{CaptureFacts, ChunkCapture, ChunkForm, SegmentBytes};
pub use self::compress::{ChunkSizes, CompressOutcome, CompressionOrder, DecompressOutcome, OrderBy};
pub use self::copy::{ChunkCopy, CopyPart};
pub use self::difference::{DifferenceSpec, DifferenceStream};
pub use self::ends::OpenIntent;
pub use self::footprints::PointFilter;
pub use self::intents::PendingAnswer;
pub use self::key_search::{KeyMatches, KeySearch};
pub use self::options::{ChunkSpec, RecoveryReport, ShardOptions, ShardStatus, WriteAck};
pub use self::pick::CompactionLimits;
pub use self::restore::{RestoreInput, RestorePart};
pub use self::sorted::{SortedScan, SortedStream};
pub use self::stream::ScanStream;
pub use self::tier::TierOutcome;
pub use self::write::AppendedWrite;

/// Shares of the core for the commit loop, for flushes and for rewrites. Requests run in the queue of their caller,
/// which has 1000 by default. Rewrites have fewer shares than flushes, because only flushes free memory.
const COMMIT_SHARES: usize = 1000;
const FLUSH_SHARES: usize = 200;
const REWRITE_SHARES: usize = 100;

/// Handle of a shard. Clones are the same shard. When the last one is dropped without [`Shard::close`], the shard's
/// tasks are cancelled where they stand, as in a crash.
pub struct Shard<D: Disk = LocalDisk>(Rc<Handle<D>>);

impl<D: Disk> Clone for Shard<D> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

struct Handle<D: Disk> {
    inner: Rc<Inner<D>>,
    /// The shard's loops, cancelled when dropped.
    tasks: RefCell<Vec<ShardTask<()>>>,
    /// Jobs that finish even when their caller is gone: a flush that is cancelled halfway would lose its rows from
    /// memory.
    jobs: RefCell<BTreeMap<u64, ShardTask<()>>>,
    job_next: Cell<u64>,
}

struct Inner<D: Disk> {
    options: ShardOptions,
    disk: D,
    wal: Wal<D>,
    chunks: RefCell<BTreeMap<ChunkId, Rc<ShardChunk<D>>>>,
    /// The tables that have keys or indexes.
    indexes: RefCell<BTreeMap<TableId, Rc<IndexedColumns>>>,
    cluster_version: Cell<ClusterVersion>,
    life: ShardLifecycle,
    /// Whether the disk was full at the last try.
    is_disk_full: Cell<bool>,
    commits: CommitQueue<D>,
    outbox: ShardOutbox,
    memory: WriteMemory,
    flushes: FlushScheduler,
    rewrites: RewriteScheduler,
    intents: IntentIndex,
    removals: ChunkRemovals,
    opened: Rc<OpenSegments<D::File>>,
    scan_budget: Rc<ScanBudget>,
    scan_cache: Rc<ScanCache<D::File>>,
    newest_times: Rc<NewestTimes>,
}

impl<D: Disk> Shard<D> {
    /// Opens the shard on another disk, as simulations do.
    pub async fn open_on(disk: D, mut options: ShardOptions) -> Result<(Self, RecoveryReport), EngineError> {
        options.wal_bytes_max = options.wal_bytes_max.max(4 * options.wal_file_bytes as u64);
        let due = Rc::<DueWork>::default();
        let recovered = recovery::recover(&disk, &options, &due).await?;
        let commits = TaskQueue::new(COMMIT_SHARES, QueueLatency::Urgent);
        let flushes = TaskQueue::new(FLUSH_SHARES, QueueLatency::Relaxed);
        let rewrites = TaskQueue::new(REWRITE_SHARES, QueueLatency::Relaxed);
        let (page_cache_bytes, scan_cache_bytes) = divide_cache_memory(options.page_cache_bytes_max);
        let inner = Rc::new(Inner {
            opened: Rc::new(OpenSegments::new(
                options.open_bytes_max,
                options.open_files_max,
                page_cache_bytes,
                options.objects.clone(),
            )),
            scan_budget: ScanBudget::new(options.scan_bytes_max, options.memory_wait),
            newest_times: NewestTimes::new(options.memtable_bytes_max / 2),
            options,
            disk,
            is_disk_full: Cell::new(recovered.wal.wants_ready()),
            wal: recovered.wal,
            intents: IntentIndex::new(recovered.past, recovered.chunks.values()),
            chunks: RefCell::new(recovered.chunks),
            indexes: RefCell::default(),
            cluster_version: Cell::default(),
            life: ShardLifecycle::default(),
            commits: CommitQueue::default(),
            outbox: ShardOutbox::default(),
            memory: WriteMemory::default(),
            flushes: FlushScheduler::default(),
            rewrites: RewriteScheduler::new(rewrites, due),
            removals: ChunkRemovals::default(),
            scan_cache: Rc::new(ScanCache::new(scan_cache_bytes)),
        });
        inner.count_all();
        inner.removals.removed.replace(recovered.removed);
        inner.chunks.borrow().values().for_each(|chunk| inner.note_work(chunk));
        let listing = Rc::downgrade(&inner);
        inner.wal.list_chunks_by(Box::new(move || listing.upgrade().map_or_else(Vec::new, |inner| inner.inventory())));
        for (id, covered) in recovered.covered {
            let Ok(chunk) = inner.chunk(id) else { continue };
            if let Err(error) = inner.restamp(&chunk, &covered).await {
                inner.note_background(error, "rows that an older release may have hidden were not restored");
            }
        }
        inner.release_log().await?;

        let span = |name: &str| info_span!(parent: None, "task", name, shard = %inner.options.shard);
        let loops: [(TaskQueue, LocalBoxFuture<'static, ()>); 4] = [
            (commits, Rc::clone(&inner).commit_loop().instrument(span("commits")).boxed_local()),
            (flushes, Rc::clone(&inner).flush_loop().instrument(span("flushes")).boxed_local()),
            (flushes, Rc::clone(&inner).ready_loop().instrument(span("log files")).boxed_local()),
            (rewrites, Rc::clone(&inner).compact_loop().instrument(span("compactions")).boxed_local()),
        ];
        let tasks = RefCell::new(loops.into_iter().map(|(queue, task)| queue.spawn(task)).collect());
        let handle = Handle { inner, tasks, jobs: RefCell::default(), job_next: Cell::new(0) };
        Ok((Self(Rc::new(handle)), recovered.report))
    }

    /// The role of the chunk's replica; `None` when the chunk is not here.
    #[must_use]
    pub fn role(&self, chunk: ChunkId) -> Option<ReplicaRole> {
        self.inner().chunk(chunk).ok().map(|chunk| chunk.state.borrow().replica.role())
    }

    /// Commits or aborts a transaction whose commit record belongs in this chunk (R11).
    pub async fn decide(&self, decide: DecideTransaction) -> Result<CommitDecision, Rejection> {
        self.inner().step(decide.chunk, |state| state.replica.decide(&decide)).await
    }

    /// Resolves a participant's write intent; durable when it returns.
    pub async fn resolve(&self, resolve: ResolveIntent) -> Result<(), Rejection> {
        self.start_resolve(resolve, false)?.await
    }

    /// Discards the transaction's write intent in the chunk from command `from` on.
    pub async fn undo(&self, undo: UndoCommands) -> Result<(), Rejection> {
        let held = self.inner().chunk(undo.chunk)?;
        // The record cannot be applied during a flush, and would hold back all records behind it.
        let _flushing = held.flushing.lock().await;
        self.inner().step(undo.chunk, |state| state.replica.undo(&undo)).await
    }

    /// Rejects with a conflict when another transaction has deleted one of the rows since the snapshot, or is about to
    /// delete one (R20).
    pub fn check_unchanged(
        &self,
        chunk: ChunkId,
        epoch: Epoch,
        transaction: TransactionId,
        snapshot: Ts,
        rows: &DeletedRows,
    ) -> Result<(), Rejection> {
        let chunk = self.inner().chunk(chunk)?;
        let state = chunk.state.borrow();
        state.replica.check(epoch)?;
        state.replica.check_unchanged(transaction, snapshot, rows)
    }

    /// The sorted hashes of the rows for which [`Self::check_unchanged`] fails.
    pub fn find_changed(
        &self,
        chunk: ChunkId,
        epoch: Epoch,
        transaction: TransactionId,
        snapshot: Ts,
        rows: &DeletedRows,
    ) -> Result<Vec<u128>, Rejection> {
        let chunk = self.inner().chunk(chunk)?;
        let state = chunk.state.borrow();
        state.replica.check(epoch)?;
        state.replica.find_changed(transaction, snapshot, rows)
    }

    /// The tombstones of other transactions that a snapshot does not see, in the order of the log (R60).
    pub fn later_tombstones(
        &self,
        chunk: ChunkId,
        epoch: Epoch,
        transaction: TransactionId,
        snapshot: Ts,
    ) -> Result<Vec<LaterTombstone>, Rejection> {
        let chunk = self.inner().chunk(chunk)?;
        let state = chunk.state.borrow();
        state.replica.check(epoch)?;
        state.replica.later_tombstones(transaction, snapshot)
    }

    /// Outcome of a transaction, asked at its commit record's chunk (R12, R25).
    pub async fn outcome(&self, question: OutcomeQuery) -> Result<TransactionOutcome, Rejection> {
        self.inner().step(question.chunk, |state| state.replica.outcome(&question)).await
    }

    /// Raises `max_read` to the snapshot before anything is read (R4), and waits for pending records at or below it
    /// (R5). Returns the undecided transactions that the reader must ask about, each with its commit record's chunk.
    pub async fn begin_read(
        &self,
        chunk: ChunkId,
        epoch: Epoch,
        snapshot: Ts,
    ) -> Result<Vec<(TransactionId, ChunkId)>, Rejection> {
        self.inner().check_alive()?;
        let chunk = self.inner().chunk(chunk)?;
        chunk.state.borrow().replica.check_history(snapshot)?;
        // A pending record that is rejected fails its writer only. The reader looks again.
        while self.inner().start(&chunk, |state| state.replica.begin_read(epoch, snapshot))?.finish().await.is_err() {}
        let state = chunk.state.borrow();
        state.replica.check(epoch)?;
        Ok(state.replica.undecided_foreign_intents())
    }

    /// Starts a scan of the visible rows. [`Self::begin_read`] must come first.
    pub fn scan(&self, scan: ScanSpec) -> Result<ScanStream<D>, Rejection> {
        self.scan_for(scan, ReadStrategy::default())
    }

    /// Like [`Self::scan`], but returns only some of the rows, or answers instead of rows.
    pub fn scan_for(&self, scan: ScanSpec, strategy: ReadStrategy) -> Result<ScanStream<D>, Rejection> {
        let chunk = self.readable(&scan)?;
        ScanStream::new(self.inner(), chunk, scan, strategy)
    }

    /// Rejects a scan that names columns by their positions in `planned`, if the chunk has lost one of them since.
    pub fn check_columns_kept(&self, chunk: ChunkId, planned: &TableSchema) -> Result<(), Rejection> {
        let chunk = self.inner().chunk(chunk)?;
        let present = &chunk.state.borrow().schema;
        if present.version <= planned.version || planned.is_prefix_of(present) {
            return Ok(());
        }
        Err(Rejection::SchemaVersion { asked: planned.version, current: present.version })
    }

    /// The visible rows of several chunks in one order. [`Self::begin_read`] must come first for each of them.
    pub fn scan_sorted(&self, scan: SortedScan) -> Result<SortedStream<D>, Rejection> {
        let strategy = ReadStrategy::Rows(Rc::clone(&scan.predicates));
        let part = |spec: &ScanSpec| sorted::ScannedChunk::new(self.inner(), self.readable(spec)?, spec, &strategy);
        let parts = scan.scans.iter().map(part).collect::<Result<_, _>>()?;
        SortedStream::new(self.inner(), scan, parts)
    }

    /// Rows in the chunk's segments, whether a reader sees them or not.
    #[must_use]
    pub fn stored_rows(&self, chunk: ChunkId) -> u64 {
        self.inner()
            .chunk(chunk)
            .map_or(0, |chunk| chunk.state.borrow().segments.iter().map(|segment| segment.stored.rows).sum())
    }

    /// Memory account of one scan, shared by all streams that it reads.
    #[must_use]
    pub fn scan_memory(&self) -> Rc<ScanMemory> {
        ScanMemory::new(&self.inner().scan_budget)
    }

    fn readable(&self, scan: &ScanSpec) -> Result<Rc<ShardChunk<D>>, Rejection> {
        let inner = self.inner();
        inner.check_alive()?;
        let chunk = inner.chunk(scan.chunk)?;
        {
            let state = chunk.state.borrow();
            // A read that has begun needs only acknowledged records, which stay whoever leads a later epoch.
            if state.replica.epoch() <= scan.epoch {
                state.replica.check(scan.epoch)?;
            }
            state.replica.check_history(scan.snapshot)?;
            state.replica.check_reader(scan.own)?;
        }
        Ok(chunk)
    }

    /// Ranges of the time column that contain all rows changed by commits above `since`, or by write intents, which may
    /// be committed already. A reader calls [`Self::begin_read`] first.
    pub fn invalidations(&self, chunk: ChunkId, epoch: Epoch, since: Ts) -> Result<Vec<(i64, i64)>, Rejection> {
        let chunk = self.inner().chunk(chunk)?;
        let state = chunk.state.borrow();
        state.replica.check(epoch)?;
        let uncommitted = state.replica.state().intents.values().flat_map(|intent| intent.times.ranges());
        Ok(state.replica.state().invalidations.since(since).chain(uncommitted).collect())
    }

    /// A value of the time column that no row of the chunk exceeds, whether committed or not.
    pub fn time_max(&self, chunk: ChunkId, epoch: Epoch) -> Result<i64, Rejection> {
        let chunk = self.inner().chunk(chunk)?;
        let state = chunk.state.borrow();
        state.replica.check(epoch)?;
        // The replica knows no times of segments from a manifest of version 2.
        let stored = state.segments.iter().map(|segment| segment.stored.time.map_or(i64::MAX, |(_, max)| max));
        Ok(stored.fold(state.replica.time_max(), i64::max))
    }

    /// Flushes every chunk and releases log files.
    pub async fn flush(&self) -> Result<(), EngineError> {
        let chunks: Vec<_> = self.inner().chunks.borrow().values().cloned().collect();
        for chunk in chunks {
            self.flush_in_background(chunk).await?;
        }
        Ok(())
    }

    async fn flush_in_background(&self, chunk: Rc<ShardChunk<D>>) -> Result<(), EngineError> {
        let inner = Rc::clone(self.inner());
        let flushed = self.in_background(async move { inner.flush_chunk(&chunk).await }).await;
        flushed.map_err(|error| self.inner().fail_if_unsynced(error))
    }

    /// Runs all compactions that are due now; returns their number. The shard also runs them by itself.
    pub async fn compact(&self) -> Result<usize, EngineError> {
        let inner = Rc::clone(self.inner());
        let compacted = self.in_background(async move { inner.compact_all().await }).await;
        compacted.map_err(|error| self.inner().fail_if_unsynced(error))
    }

    /// Runs work in the queue of rewrites, which has few shares. The work finishes even when the caller is gone.
    async fn in_background<T: 'static>(
        &self,
        work: impl Future<Output = Result<T, EngineError>> + 'static,
    ) -> Result<T, EngineError> {
        let (done, receiver) = oneshot::channel();
        let job = self.0.job_next.replace(self.0.job_next.get() + 1);
        let handle = Rc::downgrade(&self.0);
        let task = self.inner().rewrites.queue.spawn(async move {
            // The send fails when the caller is gone.
            let _ = done.send(work.await);
            if let Some(handle) = handle.upgrade() {
                // The task removes itself from the list, and must not be cancelled by that.
                let finished = handle.jobs.borrow_mut().remove(&job);
                finished.into_iter().for_each(ShardTask::detach);
            }
        });
        self.0.jobs.borrow_mut().insert(job, task);
        receiver.await.unwrap_or(Err(EngineError::Interrupted("the shard has ended")))
    }

    /// Answers the queued requests, marks the end of the log and stops the shard.
    pub async fn close(self) {
        let inner = Rc::clone(self.inner());
        inner.life.enter(ShardPhase::Closing);
        inner.commits.filled.raise();
        inner.outbox.ticks_wanted.raise();
        inner.flushes.wanted.raise();
        inner.commits.ready_wanted.raise();
        inner.rewrites.due.raise();
        let jobs = std::mem::take(&mut *self.0.jobs.borrow_mut());
        let tasks = std::mem::take(&mut *self.0.tasks.borrow_mut());
        // Records that wait for other replicas will not be acknowledged here any more, and a job may wait for one.
        let unknown = Rejection::OutcomeUnknown("the shard is closing".to_owned());
        for chunk in inner.outbox.ticking.take().into_iter().flat_map(|id| inner.chunk(id)) {
            chunk.state.borrow_mut().pending.reject_after(Lsn(0), &unknown);
        }
        for task in jobs.into_values().chain(tasks) {
            task.await;
        }
        assert!(inner.is_counted_right(), "the shard counts memory that no chunk holds");
    }

    /// Resolves when the shard cannot continue, for example after a failed sync. The owner ends the process.
    pub async fn failed(&self) -> Rc<EngineError> {
        self.inner().life.failed().await
    }

    /// Whether a full disk makes the shard reject rows.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.inner().is_read_only()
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
            scan_cache_bytes: inner.scan_cache.bytes() as u64,
            scan_bytes: inner.scan_budget.bytes() as u64,
            syncs: *inner.commits.syncs.borrow(),
            ..ShardStatus::default()
        };
        for chunk in chunks.values() {
            let state = chunk.state.borrow();
            let segments = state.segments.iter().map(|segment| &segment.stored);
            status.lag_records = status.lag_records.max(state.replica.lag_records());
            status.segments += state.segments.len() as u64;
            for segment in segments.clone() {
                *if segment.is_object() { &mut status.tiered_bytes } else { &mut status.segment_bytes } +=
                    segment.file_bytes;
            }
            status.rows += segments.map(|segment| segment.rows).sum::<u64>();
            status.rows += state.memtable.rows() + state.frozen.as_ref().map_or(0, |frozen| frozen.rows());
        }
        status
    }

    fn inner(&self) -> &Rc<Inner<D>> {
        &self.0.inner
    }
}

impl<D: Disk> Inner<D> {
    fn chunk(&self, chunk: ChunkId) -> Result<Rc<ShardChunk<D>>, Rejection> {
        let found = self.chunks.borrow().get(&chunk).cloned();
        found.ok_or(Rejection::NotPrimary { chunk, known: CatalogVersion(0) })
    }

    fn indexes_of(&self, table: TableId) -> Rc<IndexedColumns> {
        self.indexes.borrow().get(&table).cloned().unwrap_or_default()
    }

    /// Chunks whose manifest must be there at the next start.
    fn inventory(&self) -> Vec<ChunkId> {
        let chunks = self.chunks.borrow();
        let stays = |chunk: &&Rc<ShardChunk<D>>| chunk.state.borrow().files.has_manifest && !chunk.is_leaving();
        chunks.values().filter(stays).map(|chunk| chunk.id).collect()
    }

    /// Rejects requests after a failed sync, and while the shard closes.
    fn check_alive(&self) -> Result<(), Rejection> {
        self.life.check_running()
    }
}

#[cfg(test)]
mod tests;
