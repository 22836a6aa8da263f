//! Frees the space of deleted rows (R24). Snapshots from before the deletion cannot be read afterwards, so deleted rows
//! are first kept for [`super::ShardOptions::history`], and longer while they are few. The drop of a column purges at
//! once if tombstones name rows by the values of all columns.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meridian_proto::schema::TableSchema;
use meridian_proto::{ChunkId, Lsn, Rejection};
use tracing::info;

use super::chunk::{ChunkState, ShardChunk};
use super::live_segment::LiveSegment;
use super::options::ChunkSpec;
use super::rewrite::{CompressionChange, RowEdit, SegmentRewrite};
use super::{Inner, Shard};
use crate::disk::Disk;
use crate::error::EngineError;
use crate::pace::{TurnUrgency, executor};
use crate::tombstone::RowTombstone;
use crate::tombstone_list::{ListedTombstone, LsnSpan};

/// Least time between two looks at a chunk whose tombstones cannot be purged yet.
const LOOK_AFTER: Duration = Duration::from_secs(1);
/// Longest wait of a forced purge for the outcomes of deletions, and the time between two looks at them.
const OUTCOME_WAIT: Duration = Duration::from_secs(5);
const OUTCOME_PAUSE: Duration = Duration::from_millis(20);
/// Histories after which a tiered chunk that is still being written is purged on each replica's disk. Until then a
/// round may purge it, which a write would spoil (R39).
const TIERED_HISTORIES: u32 = 3;

/// The committed tombstones that a purge takes.
pub enum PurgeScope {
    /// For a new schema or for memory. Reads or writes wait meanwhile.
    All,
    /// The tombstones with these sorted LSNs.
    Marked(Rc<[Lsn]>),
}

impl<D: Disk> Shard<D> {
    /// Removes all deleted rows of a chunk now.
    pub async fn purge(&self, chunk: ChunkId) -> Result<(), Rejection> {
        let (inner, chunk) = (Rc::clone(self.inner()), self.inner().chunk(chunk)?);
        if !chunk.state.borrow().replica.state().tombstones.has_committed() {
            return Ok(());
        }
        let purged = self.in_background(async move { inner.purge_chunk(&chunk, &PurgeScope::All).await }).await;
        purged.map_err(|error| self.inner().fail_if_unsynced(error).into())
    }

    /// Like [`Self::purge`], also for the deletions that were acknowledged a moment ago. A replica learns of a commit
    /// after its client does. No segment has the rows when this returns. False if there were no deleted rows.
    pub async fn purge_acknowledged(&self, id: ChunkId) -> Result<bool, Rejection> {
        let Ok(chunk) = self.inner().chunk(id) else { return Ok(false) };
        let appended = chunk.state.borrow().replica.appended();
        let is_settled = || {
            let replica = &chunk.state.borrow().replica;
            let span = LsnSpan { after: Lsn(0), upto: appended };
            replica.acknowledged() >= appended
                && !replica.state().tombstones.has_any(span, |tombstone| tombstone.commit().is_none())
        };

        // A transaction that is still open then keeps its rows.
        let deadline = executor::now() + OUTCOME_WAIT;
        while !is_settled() && executor::now() < deadline {
            executor::sleep(OUTCOME_PAUSE).await;
        }

        let has_deleted_rows = chunk.state.borrow().replica.state().tombstones.has_committed();
        self.purge(id).await?;
        self.erase_replaced_segments(id).await?;
        Ok(has_deleted_rows)
    }
}

impl<D: Disk> Inner<D> {
    /// Raises the GC horizon, rewrites the segments without the deleted rows, and then forgets the tombstones. Each
    /// step leaves a state that readers, a crash and a copy may meet (R31).
    async fn purge_chunk(self: &Rc<Self>, chunk: &Rc<ShardChunk<D>>, which: &PurgeScope) -> Result<(), EngineError> {
        let urgency = match which {
            PurgeScope::All => TurnUrgency::Urgent,
            PurgeScope::Marked(_) => TurnUrgency::Alternating,
        };
        let _rewrite_lock = self.lock_for_rewrite(chunk, urgency).await?;

        // Chosen before the flush, so that all rows that they hit are in segments that the manifest knows as committed.
        let is_due = |(lsn, _): &ListedTombstone| match which {
            PurgeScope::All => true,
            PurgeScope::Marked(lsns) => lsns.binary_search(lsn).is_ok(),
        };
        let (lsns, due): (Vec<Lsn>, Vec<_>) = chunk.state.borrow().decided_tombstones().filter(is_due).unzip();
        let Some(newest) = due.iter().filter_map(|tombstone| tombstone.commit()).max() else { return Ok(()) };
        self.flush_chunk(chunk).await?;
        // A reader with an older snapshot would miss the removed rows.
        chunk.state.borrow_mut().replica.raise_gc_horizon(newest);
        let segments: Vec<_> =
            chunk.state.borrow().segments.iter().filter(|segment| segment.is_resolved.get()).cloned().collect();
        let due = Rc::<[_]>::from(due);
        let mut rows = 0;
        for segment in segments {
            rows += self.purge_segment(chunk, segment, &due).await?;
        }
        let is_purged = |lsn: Lsn| lsns.binary_search(&lsn).is_ok();
        self.edit_manifest(chunk, |manifest| {
            manifest.state.tombstones.retain(|tombstone| !is_purged(Lsn(tombstone.lsn)))
        })
        .await?;
        self.drive(chunk, |state| state.replica.forget_tombstones(is_purged));
        chunk.state.borrow_mut().timers.purge_deferred_since = None;
        info!(task = "purge", chunk = %chunk.id, rows, "removed deleted rows");
        Ok(())
    }

    async fn purge_segment(
        self: &Rc<Self>,
        chunk: &Rc<ShardChunk<D>>,
        segment: Rc<LiveSegment<D::File>>,
        due: &Rc<[Rc<RowTombstone>]>,
    ) -> Result<usize, EngineError> {
        if due.iter().any(|tombstone| segment.is_object_emptied_by(tombstone)) {
            let rows = segment.stored.rows as usize;
            let rewrite = SegmentRewrite::of_one(chunk, segment, RowEdit::Purge(Rc::clone(due)));
            self.switch_rewritten(&rewrite, &[], CompressionChange::Keep).await?;
            self.finish_rewrite(rewrite).await?;
            return Ok(rows);
        }

        let tombstones = chunk.state.borrow().chunk_tombstones();
        let reader = segment.reader(&self.disk, chunk.id_and_directory(), self.options.cluster, &self.opened).await?;
        segment.find_hits(&reader, &tombstones).await?;
        drop(reader);
        let rows = segment.hits.of(due).values().map(Vec::len).sum();
        if rows == 0 {
            return Ok(0);
        }
        let rewrite = SegmentRewrite::of_one(chunk, segment, RowEdit::Purge(Rc::clone(due)));
        self.rewrite(&rewrite, CompressionChange::Keep).await?;
        self.finish_rewrite(rewrite).await?;
        Ok(rows)
    }

    /// The next chunk whose deleted rows were kept for long enough, with the tombstones to purge. Otherwise the time
    /// until the next look, if any chunk has tombstones.
    pub fn next_purge(&self, now: Instant) -> Result<(Rc<ShardChunk<D>>, PurgeScope), Option<Duration>> {
        let mut wait = None::<Duration>;
        // The most urgent purge so far: one that records wait for, or else the one with the oldest marker.
        let mut next: Option<(Option<Instant>, Rc<ShardChunk<D>>, PurgeScope)> = None;
        let chunks = self.chunks.borrow();
        self.rewrites.due.retain_tombstones(|id| {
            let Some(chunk) = chunks.get(id) else { return false };
            let mut state = chunk.state.borrow_mut();
            let is_deferred = self.defer_purge(&mut state, now);
            let mark = state.purge_marker(now);
            let left = mark.as_ref().map(|(since, _)| self.options.history.saturating_sub(now - *since));
            // A rewrite needs space before it frees any.
            let is_possible =
                !self.is_read_only() && !chunk.is_leaving() && chunk.rewrite_after.get().is_none_or(|at| at <= now);
            let due = match mark {
                _ if state.awaits_purge() => Some((None, PurgeScope::All)),
                _ if is_deferred => None,
                Some((since, _)) if state.awaits_round(since + self.options.history * TIERED_HISTORIES) => None,
                Some((since, lsns)) if left == Some(Duration::ZERO) => Some((Some(since), PurgeScope::Marked(lsns))),
                _ => None,
            };
            let left = if due.is_some() { LOOK_AFTER } else { left.unwrap_or_default().max(LOOK_AFTER) };
            if let Some((since, which)) = due.filter(|_| is_possible)
                && next.as_ref().is_none_or(|(oldest, ..)| since < *oldest)
            {
                next = Some((since, Rc::clone(chunk), which));
            }
            let has_tombstones = !state.replica.state().tombstones.is_empty();
            if has_tombstones {
                wait = Some(wait.map_or(left, |wait| wait.min(left)));
            }
            has_tombstones
        });
        next.map(|(_, chunk, which)| (chunk, which)).ok_or(wait)
    }

    /// Takes back a marker that is due, if its purge is not worth it yet. The next marker has the later tombstones,
    /// too.
    fn defer_purge(&self, state: &mut ChunkState<D>, now: Instant) -> bool {
        let is_due = state.purge_marker(now).is_some_and(|(since, _)| now - since >= self.options.history);
        if !is_due || !self.may_defer_purge(state, now) {
            return false;
        }

        state.timers.purge_deferred_since.get_or_insert(now);
        state.timers.purge_marker = None;
        true
    }

    /// Runs a purge that a chunk's later records wait for, and with them its promotion. False when none is due.
    pub async fn run_awaited_purge(self: &Rc<Self>, now: Instant) -> bool {
        let Ok((chunk, PurgeScope::All)) = self.next_purge(now) else { return false };
        self.purge_noted(&chunk, PurgeScope::All).await;
        true
    }

    /// Purges a chunk for the compaction loop. After a failure the chunk is retried later.
    pub async fn purge_noted(self: &Rc<Self>, chunk: &Rc<ShardChunk<D>>, which: PurgeScope) {
        let purged = self.purge_chunk(chunk, &which).await;
        if purged.is_ok() {
            chunk.state.borrow_mut().timers.purge_marker = None;
        }
        self.note_rewrite(chunk, purged, "could not purge deleted rows; will retry");
    }
}

impl<D: Disk> ChunkState<D> {
    /// Whether the chunk can take this schema now. Tombstones that name rows by the values of all columns must be
    /// purged before a column is dropped. Deleted rows may have NULLs, so they must be purged before a column rejects
    /// NULL. Neither holds for a change that only takes back what came after the last tombstone, as a ROLLBACK does.
    pub fn is_prepared_for(&self, schema: &TableSchema) -> bool {
        !self.replica.state().tombstones.has_committed()
            || !self.schema.is_narrowed_by(schema)
            || self.schema_of_tombstones().is_some_and(|earlier| earlier.fits_into(schema))
            || (!self.gains_not_null_in(schema) && !self.has_tombstones_by_value())
    }

    /// Whether a row of the present schema may have NULL in a column that rejects it in the next one.
    fn gains_not_null_in(&self, next: &TableSchema) -> bool {
        let mut required = next.columns.iter().filter(|column| column.not_null);
        required.any(|column| match self.schema.column(column.id) {
            Some(present) => !present.not_null,
            None => column.missing.is_none(),
        })
    }

    /// False if all committed tombstones hide whole ranges of time, as those of TRUNCATE and of a release do (R68).
    fn has_tombstones_by_value(&self) -> bool {
        let tombstones = &self.replica.state().tombstones;
        let all = LsnSpan { after: Lsn(0), upto: tombstones.newest() };
        tombstones.has_any(all, |tombstone| tombstone.commit().is_some() && tombstone.rows.hashes.is_some())
    }

    /// Lets a new schema go on accepting NULL where that saves a purge, which would end the older snapshots (R18).
    /// Gateways reject new NULLs in any case.
    pub fn spare_deleted_nulls(&self, spec: &mut ChunkSpec) {
        if self.is_prepared_for(&spec.schema) {
            return;
        }

        let relaxed = spec.schema.with_nulls_of(&self.schema, spec.sort.time);
        if self.is_prepared_for(&relaxed) {
            spec.schema = relaxed;
        }
    }

    /// Remembers the schema that is about to be replaced, unless an earlier one still fits all committed tombstones.
    pub fn note_tombstone_schema(&mut self) {
        if !self.schema_of_tombstones().is_some_and(|earlier| earlier.fits_into(&self.schema)) {
            self.tombstone_schema = Some((self.replica.state().tombstones.newest(), Arc::clone(&self.schema)));
        }
    }

    fn schema_of_tombstones(&self) -> Option<&TableSchema> {
        let ((after, schema), tombstones) = (self.tombstone_schema.as_ref()?, &self.replica.state().tombstones);
        let later = LsnSpan { after: *after, upto: tombstones.newest().max(*after) };
        (!tombstones.has_any(later, |tombstone| tombstone.commit().is_some())).then_some(schema.as_ref())
    }

    /// Whether the purge is left to a round, since the chunk has objects and no write after `limit`.
    fn awaits_round(&self, limit: Instant) -> bool {
        self.segments.iter().any(|segment| segment.stored.is_object())
            && self.timers.written_at.is_none_or(|at| at < limit)
    }

    /// The tombstones that were kept for their history.
    pub fn expired_tombstones(&self, now: Instant, history: Duration) -> Vec<ListedTombstone> {
        let marked = self.timers.purge_marker.iter().filter(|(since, _)| now - *since >= history);
        let listed = |lsn: &Lsn| Some((*lsn, self.replica.state().tombstones.get(*lsn)?));
        marked.flat_map(|(_, lsns)| lsns.iter()).filter_map(listed).collect()
    }

    /// The chunk's marker, which is set now if it has none. History counts from a tombstone's commit and not from its
    /// record, since snapshots that were taken while its transaction was open still need the rows (R24).
    fn purge_marker(&mut self, now: Instant) -> Option<(Instant, Rc<[Lsn]>)> {
        if self.timers.purge_marker.is_none() && self.replica.state().tombstones.has_committed() {
            let committed: Rc<[Lsn]> = self.decided_tombstones().map(|(lsn, _)| lsn).collect();
            self.timers.purge_marker = Some((now, committed));
        }
        self.timers.purge_marker.clone()
    }

    pub(super) fn decided_tombstones(&self) -> impl Iterator<Item = ListedTombstone> + use<D> {
        self.replica.state().tombstones.all().into_iter().filter(|(_, tombstone)| tombstone.commit().is_some())
    }
}
