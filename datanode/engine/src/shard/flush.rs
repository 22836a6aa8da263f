//! Flushes write a chunk's rows in memory into sorted segments, and the state of its core into a manifest. Afterwards
//! log files can be released. Flushes run beside appends in a queue of few shares. Rows stay readable in memory until
//! the manifest is switched.

use std::cell::Cell;
use std::cmp::Reverse;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arrow::array::RecordBatch;
use futures::future::LocalBoxFuture;
use futures::{StreamExt, stream};
use meridian_proto::schema::TableSchema;
use meridian_proto::{ChunkId, CommandId, SegmentId, TableId, TransactionId, Ts};
use tracing::debug;

use super::Inner;
use super::chunk::{ChunkState, ShardChunk};
use super::live_segment::LiveSegment;
use crate::disk::Disk;
use crate::error::EngineError;
use crate::layout;
use crate::manifest::{self, ManifestV3, RunV1, SegmentV2, VersionInvariant};
use crate::memtable::sort::{UnsortedBatches, sorted, sorted_by};
use crate::memtable::{BatchCommits, MemtableContents};
use crate::order::RowOrder;
use crate::pace::{ShardSignal, breathe, executor, wait_at_most};
use crate::replica::planted::erases_commits;
use crate::scan::SortKey;
use crate::segment::{self, SegmentLimits, SegmentRows, SegmentSpec, SegmentSummary};
use crate::tombstone_list::TombstoneFilter;
use crate::visibility::IntentOutcome;

/// Longest wait of a flush for compaction.
const OVERLAP_WAIT: Duration = Duration::from_secs(2);
/// Interval at which a shard with rows in memory looks for old ones, and pause after a failed flush.
const TICK: Duration = Duration::from_secs(1);
/// Time after which the manifest must know that a run was decided, where no other flush of the chunk writes it earlier.
const RESOLVE_AFTER: Duration = Duration::from_secs(10);
/// Log files by which the log may pass a record of a chunk without rows in memory. Such a chunk has no age to flush by.
const ROWLESS_FILES_MAX: u64 = 2;
/// Most flushes at once. A small flush mostly waits for the disk: one at a time, they would free only some 5 MB/s after
/// a write to thousands of chunks.
const FLUSHES_MAX: usize = 8;
/// One round of flushes considers 1 / 64 of the chunks that have something to flush, or [`FLUSHES_MAX`] if that is
/// more.
const PICKED_PART: usize = 64;
/// Several chunks are flushed at once only if their rows take at most 1 / 8 of the memory for rows.
const SMALL_PART: u64 = 8;
/// Rows that scans must have read of a memtable before its early flush. They cost more than the flush's files.
const HOT_ROWS_READ_MIN: u64 = 128 << 10;
/// Times that scans must have read each of its rows, in the mean. Sorting and encoding a row costs as much.
const HOT_READS: u64 = 4;
/// Least size of an early flush: one batch of a scan. A segment with fewer rows is no faster to read.
const HOT_ROWS_MIN: usize = 8192;
/// Least age of the rows in an early flush, which bounds the rate of a chunk's new segments.
const HOT_AGE: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct FlushScheduler {
    pub wanted: ShardSignal,
    /// Whether the flush loop sleeps without a timer until the next write.
    is_asleep: Cell<bool>,
    /// Whether no record arrived since the last tick.
    is_quiet: Cell<bool>,
    /// Number of flushes and removals since log files were last released.
    unreleased: Cell<usize>,
}

/// Input of a flush: the chunk as of one position of its log.
struct FlushInput<F: crate::disk::DiskFile> {
    manifest: ManifestV3,
    contents: Rc<MemtableContents>,
    schema: Arc<TableSchema>,
    sort: SortKey,
    table: TableId,
    /// Segments that are no longer in the list; the new manifest does not name them.
    garbage: Vec<Rc<LiveSegment<F>>>,
    /// Runs that the new manifest records as committed, and objects.
    resolved: Vec<Rc<LiveSegment<F>>>,
}

/// Rows that become one segment.
struct FlushPart {
    rows: UnsortedBatches,
    run: Option<(TransactionId, CommandId)>,
}

impl<D: Disk> Inner<D> {
    /// Flushes the chunks that are due: one large chunk at a time, or several small ones.
    pub async fn flush_loop(self: Rc<Self>) {
        while self.life.is_running() {
            let wanted = self.flushes.wanted.next();
            if self.is_read_only() {
                self.look_for_space().await;
            }

            let chunks = self.pick_flushes(executor::now());
            if !chunks.is_empty() {
                let shard = &self;
                let flushes = stream::iter(chunks).map(|chunk| async move { shard.flush_noted(&chunk).await });
                let flushed: Vec<bool> = flushes.buffer_unordered(FLUSHES_MAX).collect().await;
                if flushed.contains(&false) {
                    executor::sleep(TICK).await;
                }
                continue;
            }

            self.request_marker_if_quiet();
            if self.is_idle() {
                if let Err(error) = self.release_log().await {
                    self.note_background(error, "could not release obsolete WAL files");
                }
                self.flushes.is_asleep.set(true);
                wanted.await;
            } else {
                wait_at_most(wanted, TICK).await;
            }
        }
    }

    /// Whether only a write can bring new work, so that no timer is needed.
    fn is_idle(&self) -> bool {
        self.commits.is_marked.get()
            && !self.is_read_only()
            && self.chunks.borrow().values().all(|chunk| chunk.state.borrow().is_at_rest())
    }

    /// Requests a marker in the log after a tick without writes. Each marker costs a sync, so there are no more.
    fn request_marker_if_quiet(&self) {
        if !self.commits.is_marked.get() && self.flushes.is_quiet.replace(true) {
            self.commits.request_marker();
        }
    }

    /// Flushes a chunk and reports a failure; true when it succeeded.
    async fn flush_noted(self: &Rc<Self>, chunk: &Rc<ShardChunk<D>>) -> bool {
        self.let_compaction_catch_up(chunk).await;
        let flushed = self.flush_chunk(chunk).await;
        self.memory.freed.raise();
        match flushed {
            Ok(()) => true,
            Err(error) => {
                self.note_background(error, "could not flush chunk; will retry");
                false
            }
        }
    }

    /// Waits while too many segments of the chunk overlap, so that flushes do not make segments faster than compaction
    /// merges them. Memory fills meanwhile and writers wait, but only for half of the time after which they are
    /// rejected.
    async fn let_compaction_catch_up(&self, chunk: &ShardChunk<D>) {
        let now = executor::now();
        let waited_since = self.memory_awaited_since().unwrap_or(now);
        let deadline = (now + OVERLAP_WAIT).min(waited_since + self.options.memory_wait / 2);

        while self.is_compaction_behind(chunk) && self.life.is_running() {
            let rewritten = self.rewrites.finished.next();
            let left = deadline.saturating_duration_since(executor::now());
            if left.is_zero() || !wait_at_most(rewritten, left).await {
                return;
            }
        }
    }

    /// Wakes the flush loop when something is due.
    pub fn flush_if_due(&self) {
        self.flushes.is_quiet.set(false);
        let was_asleep = self.flushes.is_asleep.replace(false);
        if was_asleep || self.memory_bytes() > self.options.memtable_bytes_max / 2 || self.is_intent_flush_due() {
            self.flushes.wanted.raise();
        }
    }

    fn is_intent_flush_due(&self) -> bool {
        self.memory.intent_bytes.get() > self.options.intent_bytes_max
    }

    /// The chunks to flush next, if any is due: the one that helps most, and small ones after it.
    pub(super) fn pick_flushes(&self, now: Instant) -> Vec<Rc<ShardChunk<D>>> {
        // A large write may need more than the half that is kept free.
        if self.memory_bytes() > self.options.memtable_bytes_max / 2 || self.is_write_too_large() {
            let largest = self.pick_greatest(|state| state.memtable.bytes() as u64);
            if !largest.is_empty() {
                return largest;
            }
        }

        if self.is_intent_flush_due() {
            return self.pick_greatest(|state| state.memtable.intent_bytes() as u64);
        }
        if self.wal.bytes() > self.options.wal_bytes_max {
            // The oldest pin keeps the most log files.
            return self
                .pick_greatest(|state| state.pins.flushing.or(state.pins.unflushed).map_or(0, |pin| u64::MAX - pin));
        }

        let overdue_ns = |since: Option<Instant>, wait: Duration| {
            let overdue = since.and_then(|since| (now - since).checked_sub(wait));
            overdue.map_or(0, |overdue| overdue.as_nanos() as u64)
        };
        let resolve_after = RESOLVE_AFTER.min(self.options.flush_age);
        let active_file = self.wal.end().file;
        self.pick_greatest(|state| {
            let rows_overdue = overdue_ns(state.timers.oldest_row, self.flush_age_of(state));
            let outcomes_overdue = overdue_ns(state.timers.decided_since, resolve_after);
            let is_left_behind = state.memtable.is_empty()
                && state.pins.unflushed.is_some_and(|file| file + ROWLESS_FILES_MAX <= active_file);
            rows_overdue.max(outcomes_overdue).max(u64::from(is_left_behind))
        })
    }

    /// The chunk with the greatest urgency above zero, and the next ones while all together are small.
    fn pick_greatest(&self, urgency: impl Fn(&ChunkState<D>) -> u64) -> Vec<Rc<ShardChunk<D>>> {
        let chunks = self.chunks.borrow();
        let ranked = chunks.values().map(|chunk| (urgency(&chunk.state.borrow()), chunk));
        let mut due: Vec<_> = ranked.filter(|(urgency, _)| *urgency > 0).collect();

        // With thousands of chunks only a part is sorted: a full sort for every eight flushes would take longer than
        // the flushes.
        let count = due.len().min(FLUSHES_MAX.max(due.len() / PICKED_PART));
        if count < due.len() {
            due.select_nth_unstable_by_key(count, |(urgency, _)| Reverse(*urgency));
            due.truncate(count);
        }
        due.sort_by_key(|(urgency, _)| Reverse(*urgency));

        let bytes_max = self.options.memtable_bytes_max as u64 / SMALL_PART;
        let mut picked = Vec::new();
        let mut bytes = 0;
        for (_, chunk) in due {
            bytes += chunk.state.borrow().memtable.bytes() as u64;
            if !picked.is_empty() && bytes > bytes_max {
                break;
            }
            picked.push(Rc::clone(chunk));
        }
        picked
    }

    /// Rows that queries keep reading one by one are flushed early: only segments have statistics of their series.
    fn flush_age_of(&self, state: &ChunkState<D>) -> Duration {
        let is_hot = state.memtable.rows_read() >= HOT_ROWS_READ_MIN.max(HOT_READS * state.memtable.rows())
            && state.memtable.committed_rows() >= HOT_ROWS_MIN
            && !self.order_of(state).segment_by.is_empty();
        if is_hot { HOT_AGE.min(self.options.flush_age) } else { self.options.flush_age }
    }

    /// Writes the chunk's acknowledged rows into segments and its state into a new manifest.
    // Boxed and never inlined, so that other crates call this crate's copy.
    #[inline(never)]
    pub fn flush_chunk<'a>(
        self: &'a Rc<Self>,
        chunk: &'a Rc<ShardChunk<D>>,
    ) -> LocalBoxFuture<'a, Result<(), EngineError>> {
        Box::pin(self.run_flush(chunk))
    }

    async fn run_flush(self: &Rc<Self>, chunk: &Rc<ShardChunk<D>>) -> Result<(), EngineError> {
        let _flushing = chunk.flushing.lock().await;
        let Some(mut capture) = self.capture(chunk) else { return Ok(()) };
        let garbage = std::mem::take(&mut capture.garbage);
        let resolved = std::mem::take(&mut capture.resolved);

        match self.write_capture(chunk, capture).await {
            Ok(fresh) => self.switch(chunk, fresh),
            Err(error) => {
                self.drive(chunk, |state| state.put_back(garbage));
                self.note_space(&error);
                return Err(error);
            }
        }

        for run in &resolved {
            run.is_resolved.set(true);
        }
        for segment in &garbage {
            segment.leave(&chunk.leftovers);
        }
        drop(garbage);
        self.remove_leftovers(chunk).await?;

        self.rewrites.due.note_compaction(chunk.id, true);
        self.rewrites.due.raise();
        self.release_log_if_due().await
    }

    fn capture(&self, chunk: &Rc<ShardChunk<D>>) -> Option<FlushInput<D::File>> {
        self.counting(chunk, |state| {
            if chunk.is_removed() || (state.memtable.is_empty() && state.pins.unflushed.is_none()) {
                return None;
            }

            let frozen = state.memtable.freeze();
            let contents = Rc::clone(&frozen.contents);
            state.frozen = Some(frozen);
            state.timers.oldest_row = None;
            state.timers.decided_since = None;
            state.pins.flushing = state.pins.unflushed.take();

            let is_decided =
                |segment: &&Rc<LiveSegment<D::File>>| segment.commit.get().is_some() || segment.stored.is_object();
            Some(FlushInput {
                resolved: state.segments.iter().filter(is_decided).cloned().collect(),
                manifest: state.manifest(),
                contents,
                schema: Arc::clone(&state.schema),
                sort: state.sort.clone(),
                table: state.table,
                garbage: std::mem::take(&mut state.files.garbage),
            })
        })
    }

    /// Writes the segments, then the manifest that names them.
    async fn write_capture(
        &self,
        chunk: &ShardChunk<D>,
        mut capture: FlushInput<D::File>,
    ) -> Result<Vec<SegmentV2>, EngineError> {
        let started = executor::now();
        self.disk.create_directory(&chunk.directory).await?;
        self.disk.sync_directory(&layout::chunks_directory(&self.options.directory)).await?;

        let mut fresh = Vec::new();
        if let Err(error) = self.write_parts(chunk, &capture, &mut fresh).await {
            self.discard(chunk, fresh.iter().map(SegmentV2::id)).await;
            return Err(error);
        }

        capture.manifest.segments.extend(fresh.iter().cloned());
        self.store_manifest(chunk, &mut capture.manifest, &fresh).await?;

        let rows: u64 = fresh.iter().map(|segment| segment.rows).sum();
        let elapsed = executor::now() - started;
        debug!(task = "flush", chunk = %chunk.id, rows, segments = fresh.len(), ?elapsed, "flushed memtable");
        Ok(fresh)
    }

    async fn write_parts(
        &self,
        chunk: &ShardChunk<D>,
        capture: &FlushInput<D::File>,
        fresh: &mut Vec<SegmentV2>,
    ) -> Result<(), EngineError> {
        let order = self.indexes_of(capture.table).order(&capture.sort, &capture.schema);
        for part in parts(capture) {
            let segment = chunk.state.borrow_mut().take_segment();
            let run = part.run.map(|(transaction, command)| RunV1 {
                producer: transaction.producer.0,
                sequence: transaction.sequence.0,
                command: command.0,
                commit: None,
            });
            let summary = self.write_segment(chunk, capture, segment, &order, part.rows).await?;
            fresh.push(SegmentV2 { run, ..stored(&summary, &order) });
        }
        Ok(())
    }

    /// The manifest on disk, without the records since the last flush. The caller has locked the chunk's `flushing`.
    pub async fn load_manifest(&self, chunk: &ShardChunk<D>) -> Result<ManifestV3, EngineError> {
        let loaded = manifest::load(&self.disk, &chunk.directory, self.options.owner_of(chunk.id)).await?;
        loaded.ok_or_else(|| EngineError::corruption(&chunk.directory, 0, "the manifest is missing"))
    }

    /// Replaces the chunk's manifest; `fresh` are the segments that only the new one names. The caller has locked the
    /// chunk's `flushing`.
    pub async fn store_manifest(
        &self,
        chunk: &ShardChunk<D>,
        manifest: &mut ManifestV3,
        fresh: &[SegmentV2],
    ) -> Result<(), EngineError> {
        manifest.segment_next = chunk.state.borrow().files.segment_next.0;
        manifest.state.horizon = chunk.state.borrow().replica.state().gc_horizon.0;

        let versions = VersionInvariant::of(manifest);
        // A process that ends here loses nothing. A manifest that breaks the invariant loses rows for good.
        let valid = chunk.state.borrow().files.versions.validate(&versions);
        assert!(valid.is_ok() || erases_commits(), "the manifest of chunk {} breaks R31: {valid:?}", chunk.id);

        let owner = self.options.owner_of(chunk.id);
        let stored = manifest::store(&self.disk, &chunk.directory, owner, manifest).await;
        if stored.as_ref().is_err_and(EngineError::is_disk_full) {
            // The old manifest surely remains, since a write runs out of space before the rename. After any other error
            // the new manifest may be in place, so its segments must stay.
            self.discard(chunk, fresh.iter().map(SegmentV2::id)).await;
        }

        if stored.is_ok() {
            let files = &mut chunk.state.borrow_mut().files;
            files.has_manifest = true;
            files.versions = versions;
        }
        stored
    }

    /// Deletes files that no manifest names. If the disk refuses, the next start deletes them.
    pub async fn discard(&self, chunk: &ShardChunk<D>, segments: impl Iterator<Item = SegmentId>) {
        for segment in segments {
            let _ = self.disk.remove(&layout::segment_path(&chunk.directory, segment)).await;
        }
    }

    async fn write_segment(
        &self,
        chunk: &ShardChunk<D>,
        capture: &FlushInput<D::File>,
        segment: SegmentId,
        order: &RowOrder,
        rows: UnsortedBatches,
    ) -> Result<SegmentSummary, EngineError> {
        let by_series = SortKey { segment_by: order.segment_by.clone(), time: capture.sort.time };
        let sorted = if *order == RowOrder::from(&by_series) {
            sorted(rows, &capture.schema, &by_series).await
        } else {
            sorted_by(rows, &capture.schema, order).await
        };
        let sorted = sorted.map_err(|error| EngineError::Rows(error.to_string()))?;

        let rows = stream::unfold(sorted, |mut sorted| async move {
            let next = sorted.next().await?;
            let rows = next.map(|(batch, commits)| SegmentRows { batch, commits });
            Some((rows.map_err(|error| EngineError::Rows(error.to_string())), sorted))
        });

        let (spec, limits) =
            self.plan_segment((capture.table, chunk.id, segment), &capture.schema, &capture.sort, order);
        segment::write(&self.disk, &chunk.directory, &spec, rows.boxed_local(), limits, &breathe).await
    }

    /// How to write a segment with rows in this order, in a chunk with this sort key.
    pub fn plan_segment(
        &self,
        (table, chunk, segment): (TableId, ChunkId, SegmentId),
        schema: &TableSchema,
        sort: &SortKey,
        order: &RowOrder,
    ) -> (SegmentSpec, SegmentLimits) {
        let indexes = self.indexes_of(table);

        let spec = SegmentSpec {
            cluster: self.options.cluster,
            table,
            chunk,
            segment,
            schema: schema.clone(),
            sort: SortKey { segment_by: order.segment_by.clone(), time: sort.time },
            filtered: indexes.filtered(sort, order, schema),
        };

        let is_small = indexes.wants_small_row_groups(sort);
        (spec, if is_small { self.options.small_row_group } else { SegmentLimits::default() })
    }

    /// The order of the chunk's new segments, unless they are compressed.
    pub fn order_of(&self, state: &ChunkState<D>) -> RowOrder {
        self.indexes_of(state.table).order(&state.sort, &state.schema)
    }

    /// Replaces the flushed rows by the new segments, for readers that come from now on. The manifest is durable.
    fn switch(&self, chunk: &Rc<ShardChunk<D>>, fresh: Vec<SegmentV2>) {
        self.drive(chunk, |state| {
            let frozen = state.frozen.take();
            for stored in fresh {
                let live = Rc::new(LiveSegment::new(stored));
                let outcome =
                    live.run.zip(frozen.as_ref()).map(|((transaction, _), frozen)| frozen.outcome(transaction));
                if outcome.is_some_and(|outcome| outcome != IntentOutcome::Undecided) {
                    state.timers.note_decided();
                }
                match outcome {
                    Some(IntentOutcome::Aborted) => state.files.garbage.push(live),
                    Some(IntentOutcome::Committed(commit)) => {
                        live.commit.set(Some(commit));
                        state.segments.push(live);
                    }
                    Some(IntentOutcome::Undecided) | None => state.segments.push(live),
                }
            }

            state.pins.flushing = None;
        });
        self.memory.freed.raise();
    }

    /// Deletes files that no manifest names and no reader uses. The caller has locked the chunk's `flushing`.
    pub async fn remove_leftovers(&self, chunk: &ShardChunk<D>) -> Result<(), EngineError> {
        for segment in chunk.leftovers.take() {
            self.disk.remove(&layout::segment_path(&chunk.directory, segment)).await?;
        }
        Ok(())
    }

    /// Like [`Self::release_log`], but does nothing in most calls when there are many chunks: each release looks at
    /// all.
    pub async fn release_log_if_due(&self) -> Result<(), EngineError> {
        let calls = self.flushes.unreleased.get() + 1;
        self.flushes.unreleased.set(calls);
        if calls * PICKED_PART < self.chunks.borrow().len() {
            return Ok(());
        }
        self.release_log().await
    }

    /// Releases log files whose records are all covered by manifests.
    pub async fn release_log(&self) -> Result<(), EngineError> {
        self.flushes.unreleased.set(0);

        // Only the old log files tell the next start that these write intents must not be presumed aborted.
        if self.has_old_intents() {
            return Ok(());
        }

        let oldest = {
            let chunks = self.chunks.borrow();
            let removed = self.removals.pins.borrow();
            let pins = chunks.values().filter_map(|chunk| chunk.state.borrow().pins.oldest());
            pins.chain(removed.values().copied()).min()
        };
        self.wal.release_before(oldest.unwrap_or(u64::MAX)).await
    }
}

impl<D: Disk> ChunkState<D> {
    /// Restores the state from before a flush that failed.
    fn put_back(&mut self, garbage: Vec<Rc<LiveSegment<D::File>>>) {
        if let Some(frozen) = self.frozen.take() {
            if frozen.rows() > 0 {
                self.timers.oldest_row = Some(executor::now());
            }
            let tombstones = TombstoneFilter::new(self.tombstones().collect(), &self.schema, self.sort.time);
            self.memtable.restore(frozen, &tombstones).expect("the rows of a write intent can be read");
        }

        self.pins.unflushed = self.pins.flushing.take().or(self.pins.unflushed);
        self.files.garbage.extend(garbage);
        self.timers.note_decided();
    }
}

/// One part for the committed rows, and one for each write intent.
fn parts<F: crate::disk::DiskFile>(capture: &FlushInput<F>) -> Vec<FlushPart> {
    let schema = capture.schema.arrow();
    let unsorted = |batches: Vec<RecordBatch>, commits| UnsortedBatches { schema: schema.clone(), batches, commits };
    let mut parts = Vec::new();

    let committed = &capture.contents.committed;
    if committed.iter().any(|rows| rows.batch.num_rows() > 0) {
        let batches = committed.iter().map(|rows| rows.batch.clone()).collect();
        let commits = committed.iter().map(|rows| rows.commits.clone()).collect();
        parts.push(FlushPart { rows: unsorted(batches, commits), run: None });
    }

    for (transaction, intent) in &capture.contents.intents {
        let filled = || intent.iter().filter(|intent_rows| intent_rows.batch.num_rows() > 0);
        let Some(first) = filled().map(|intent_rows| intent_rows.command).min() else { continue };

        let mut commands = Vec::new();
        if filled().any(|intent_rows| intent_rows.command != first) {
            commands.extend(filled().map(|intent_rows| BatchCommits::All(Ts(intent_rows.command.0.into()))));
        }

        let batches = filled().map(|intent_rows| intent_rows.batch.clone()).collect();
        parts.push(FlushPart { rows: unsorted(batches, commands), run: Some((*transaction, first)) });
    }
    parts
}

/// The manifest entry of a new segment.
pub fn stored(summary: &SegmentSummary, order: &RowOrder) -> SegmentV2 {
    SegmentV2 {
        segment: summary.segment.0,
        rows: summary.rows,
        file_bytes: summary.file_bytes,
        commits: summary.commits.map(|(min, max)| (min.0, max.0)),
        time: summary.time,
        run: None,
        order: order.into(),
        is_compressed: false,
    }
}
