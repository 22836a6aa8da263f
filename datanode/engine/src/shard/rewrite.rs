//! Rewrites segments of a chunk into new ones, for compaction, compression and decompression. The work streams within
//! [`super::ShardOptions::rewrite_bytes_max`]. Inputs that are too many for this budget are merged in several rounds,
//! and inputs in another order are sorted first.
//!
//! New files are written and synced. Then the manifest is replaced by one that names them instead of the inputs, and
//! readers switch to them. The inputs' files are deleted after their last reader. A crash at any point leaves the old
//! or the new manifest with all its files; the next start deletes the others.
//!
//! A rewrite works from the manifest on disk and never from the log. So nothing unacknowledged or undecided gets into a
//! segment (R8), and the manifest's position in the log stays as it is.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use futures::{StreamExt, stream};
use meridian_proto::{Lsn, SegmentId, TableId, Ts};

use super::Inner;
use super::bands::{BandFacts, pick_bands};
use super::chunk::{ChunkState, ShardChunk};
use super::flush::stored;
use super::live_segment::LiveSegment;
use super::merge::{
    GroupRows, MergeCursor, MergeInput, MergeTarget, RestampedRows, SegmentMerge, TimeBand, add_rows_after, gathered,
};
use crate::disk::Disk;
use crate::error::{EngineError, flaw};
use crate::manifest::{CompressionV2, ManifestV3, SegmentV2, validate_rewrite};
use crate::objects::{self, TierBackend};
use crate::order::{RowOrder, SortKeyEncoder, sorted_rows};
use crate::pace::{breathe, wait_at_most};
use crate::replica::planted::{EngineBug, erases_commits, is_planted};
use crate::scan::SortKey;
use crate::segment::{self, SegmentExpectation, SegmentReader, SegmentRows, SegmentSummary};
use crate::tombstone::RowTombstone;

/// Rows of a new segment, about: a chunk of 100 million rows has four files.
const SEGMENT_ROWS: usize = 32 << 20;
/// Rows gathered into one batch after a sort.
const GATHER_ROWS: usize = 8192;
/// Longest pause of a rewrite before each batch while memory for writes is short. The rewrite still proceeds, since
/// flushes of more segments would only add to its work.
const STAND_BACK: Duration = Duration::from_millis(20);

/// Segments to rewrite, in order of arrival, and how.
pub struct SegmentRewrite<D: Disk> {
    pub chunk: Rc<ShardChunk<D>>,
    pub inputs: Vec<Rc<LiveSegment<D::File>>>,
    pub order: RowOrder,
    pub is_compressed: bool,
    pub edit: RowEdit,
}

/// Change that a rewrite makes to the rows.
pub enum RowEdit {
    Keep,
    /// The rows are kept, and cut into bands of time where that pays.
    CutIntoBands,
    /// The rows of these tombstones are left out.
    Purge(Rc<[Rc<RowTombstone>]>),
    /// The same, and the new files get numbers of objects.
    Tier(Rc<[Rc<RowTombstone>]>, Arc<dyn TierBackend>),
    /// Rows of the only input get their erased commit timestamps back.
    Restamp(Rc<RestampedRows>),
    /// These rows of the only input are left out. They are sorted, by row group.
    LeaveOut(BTreeMap<usize, Vec<u32>>),
}

/// Change that a rewrite makes to the chunk's compression settings.
pub enum CompressionChange {
    Keep,
    /// The settings of the compression request at this LSN.
    Requested(Lsn, Option<CompressionV2>),
}

impl<D: Disk> SegmentRewrite<D> {
    /// The rewrite of one segment, which keeps its order as far as the table still has the columns.
    pub fn of_one(chunk: &Rc<ShardChunk<D>>, segment: Rc<LiveSegment<D::File>>, edit: RowEdit) -> Self {
        let (schema, mut order) = (Arc::clone(&chunk.state.borrow().schema), segment.stored.order.order());
        order.segment_by.retain(|column| schema.position_of(*column).is_some());
        order.order_by.retain(|by| schema.position_of(by.column).is_some());
        Self { chunk: Rc::clone(chunk), order, is_compressed: segment.is_compressed.get(), inputs: vec![segment], edit }
    }

    fn purged(&self) -> &[Rc<RowTombstone>] {
        if let RowEdit::Purge(tombstones) | RowEdit::Tier(tombstones, _) = &self.edit { tombstones } else { &[] }
    }
}

impl<D: Disk> Inner<D> {
    /// Writes new segments from the inputs and replaces the inputs by them. The caller has locked the chunk's
    /// `rewriting`.
    pub async fn rewrite(
        &self,
        rewrite: &SegmentRewrite<D>,
        compression: CompressionChange,
    ) -> Result<Vec<SegmentV2>, EngineError> {
        let fresh = self.write_fresh(rewrite).await?;
        self.switch_rewritten(rewrite, &fresh, compression).await?;
        Ok(fresh)
    }

    /// Writes the new segments, which no manifest names yet.
    // Boxed and never inlined, so that other crates call this crate's copy.
    #[inline(never)]
    pub fn write_fresh<'a>(
        &'a self,
        rewrite: &'a SegmentRewrite<D>,
    ) -> LocalBoxFuture<'a, Result<Vec<SegmentV2>, EngineError>> {
        Box::pin(async move {
            match self.write_rewritten(rewrite, false).await {
                // An older release sorted the rows in another way.
                Err(EngineError::OutOfOrder { .. }) => self.write_rewritten(rewrite, true).await,
                written => written,
            }
        })
    }

    async fn write_rewritten(
        &self,
        rewrite: &SegmentRewrite<D>,
        sort_all: bool,
    ) -> Result<Vec<SegmentV2>, EngineError> {
        let work = RewriteState::new(self, rewrite)?;
        let written = work.run(rewrite, sort_all).await;
        // Segments of intermediate rounds are deleted; after an error, all new segments are.
        let kept: Vec<SegmentId> = written.iter().flatten().map(|summary| summary.segment).collect();
        let begun = work.begun.take();
        self.discard(&rewrite.chunk, begun.into_iter().filter(|segment| !kept.contains(segment))).await;
        let to_entry = |summary: &SegmentSummary| SegmentV2 {
            is_compressed: rewrite.is_compressed,
            ..stored(summary, &rewrite.order)
        };
        let fresh: Vec<SegmentV2> = written?.iter().map(to_entry).collect();
        let inputs: Vec<SegmentV2> = rewrite.inputs.iter().map(|input| input.store()).collect();
        let valid = validate_rewrite(&inputs, work.left_out.get(), &fresh);
        assert!(valid.is_ok() || erases_commits(), "a rewrite of chunk {} breaks R31: {valid:?}", rewrite.chunk.id);
        Ok(fresh)
    }

    /// Replaces the inputs by the new segments in one step, for readers and on disk. The new segments take the place of
    /// the last input.
    pub async fn switch_rewritten(
        &self,
        rewrite: &SegmentRewrite<D>,
        fresh: &[SegmentV2],
        compression: CompressionChange,
    ) -> Result<(), EngineError> {
        let chunk = &rewrite.chunk;
        let _flushing = chunk.flushing.lock().await;
        if chunk.is_leaving() {
            self.discard(chunk, fresh.iter().map(SegmentV2::id)).await;
            return Err(EngineError::Interrupted("the chunk is removed"));
        }
        let mut manifest = self.load_manifest(chunk).await?;
        let inputs: Vec<SegmentId> = rewrite.inputs.iter().map(|input| input.stored.id()).collect();
        if !replace(&mut manifest.segments, &inputs, SegmentV2::id, fresh) {
            return Err(EngineError::corruption(&chunk.directory, 0, "the manifest does not name its segments"));
        }
        manifest.bitmaps.retain(|bitmaps| !inputs.contains(&SegmentId(bitmaps.segment)));
        let mut fulfilled = Lsn(0);
        if let CompressionChange::Requested(request_lsn, settings) = compression {
            (fulfilled, manifest.compression) = (request_lsn, settings);
        }
        manifest.state.finish_compression_request(fulfilled);
        self.store_manifest(chunk, &mut manifest, fresh).await?;
        {
            let mut state = chunk.state.borrow_mut();
            let live: Vec<_> = fresh.iter().map(|stored| Rc::new(LiveSegment::new(stored.clone()))).collect();
            let replaced = replace(&mut state.segments, &inputs, |segment| segment.stored.id(), &live);
            assert!(replaced, "decided segments leave the list by a rewrite only, and one runs at a time");
            state.files.compression = manifest.compression;
            state.replica.finish_compression_request(fulfilled);
        }
        rewrite.inputs.iter().for_each(|input| input.leave(&chunk.leftovers));
        Ok(())
    }

    /// Changes the manifest on disk, whose position in the log stays as it is.
    pub async fn edit_manifest(
        &self,
        chunk: &ShardChunk<D>,
        edit: impl FnOnce(&mut ManifestV3),
    ) -> Result<(), EngineError> {
        let _flushing = chunk.flushing.lock().await;
        if chunk.is_leaving() {
            return Err(EngineError::Interrupted("the chunk is removed"));
        }
        let mut manifest = self.load_manifest(chunk).await?;
        edit(&mut manifest);
        self.store_manifest(chunk, &mut manifest, &[]).await
    }

    /// Releases the inputs, whose files are deleted now or after their last reader.
    pub async fn finish_rewrite(&self, rewrite: SegmentRewrite<D>) -> Result<(), EngineError> {
        let chunk = Rc::clone(&rewrite.chunk);
        drop(rewrite);
        let _flushing = chunk.flushing.lock().await;
        self.remove_leftovers(&chunk).await
    }

    /// Lets more urgent work run before each batch of a rewrite, and stops the rewrite when the chunk or the shard
    /// ends.
    async fn give_way(&self, chunk: &ShardChunk<D>) -> Result<(), EngineError> {
        breathe().await;
        if chunk.is_leaving() {
            return Err(EngineError::Interrupted("the chunk is removed"));
        }
        if !self.life.is_running() {
            return Err(EngineError::Interrupted("the shard is closing"));
        }
        if chunk.state.borrow().replica.has_replicated_tier_record() {
            return Err(EngineError::Interrupted("the chunk is tiered"));
        }
        if self.is_memory_short() {
            wait_at_most(self.memory.freed.next(), STAND_BACK).await;
        }
        Ok(())
    }
}

/// Replaces the old items by the new ones, at the place of the last old item; false when an old item is missing.
fn replace<T: Clone>(list: &mut Vec<T>, old: &[SegmentId], id: impl Fn(&T) -> SegmentId, new: &[T]) -> bool {
    let is_old = |item: &T| old.contains(&id(item));
    if list.iter().filter(|item| is_old(item)).count() != old.len() {
        return false;
    }
    let last = list.iter().rposition(is_old);
    let place = last.map_or(list.len(), |last| list[..last].iter().filter(|item| !is_old(item)).count());
    list.retain(|item| !is_old(item));
    list.splice(place..place, new.iter().cloned());
    true
}

/// The greatest commit timestamp that a planted bug erases.
fn planted_erasure<D: Disk>(state: &ChunkState<D>, purged: &[Rc<RowTombstone>]) -> Ts {
    if !erases_commits() {
        return Ts(0);
    }
    let stays = |tombstone: &Rc<RowTombstone>| !purged.iter().any(|other| Rc::ptr_eq(tombstone, other));
    let needed = state
        .tombstones()
        .filter(|_| !is_planted(EngineBug::CommitsErased))
        .filter(stays)
        .map(|tombstone| tombstone.snapshot);
    needed.fold(state.replica.state().gc_horizon, Ts::min)
}

struct RewriteState<'a, D: Disk> {
    inner: &'a Inner<D>,
    chunk: &'a ShardChunk<D>,
    target: MergeTarget,
    table: TableId,
    /// The chunk's sort key.
    sort: SortKey,
    order: &'a RowOrder,
    /// The tier that the last round's segments are for.
    tier: Option<&'a dyn TierBackend>,
    /// Segments whose files were begun.
    begun: RefCell<Vec<SegmentId>>,
    /// Number of deleted rows of the inputs that are left out.
    left_out: Cell<u64>,
}

impl<'a, D: Disk> RewriteState<'a, D> {
    fn new(inner: &'a Inner<D>, rewrite: &'a SegmentRewrite<D>) -> Result<Self, EngineError> {
        let state = rewrite.chunk.state.borrow();
        let schema = Arc::clone(&state.schema);
        let keys =
            SortKeyEncoder::new(&rewrite.order, &schema).map_err(|error| EngineError::Rows(error.to_string()))?;
        Ok(Self {
            inner,
            chunk: &rewrite.chunk,
            target: MergeTarget {
                schema,
                keys,
                erased_upto: planted_erasure(&state, rewrite.purged()),
                merged_upto: state.replica.state().merged_upto(),
            },
            table: state.table,
            sort: state.sort.clone(),
            order: &rewrite.order,
            tier: if let RowEdit::Tier(_, objects) = &rewrite.edit { Some(objects.as_ref()) } else { None },
            begun: RefCell::default(),
            left_out: Cell::new(0),
        })
    }

    async fn run(&self, rewrite: &SegmentRewrite<D>, sort_all: bool) -> Result<Vec<SegmentSummary>, EngineError> {
        let mut sources = VecDeque::new();
        for input in &rewrite.inputs {
            let inner = self.inner;
            let reader =
                input.reader(&inner.disk, self.chunk.id_and_directory(), inner.options.cluster, &inner.opened).await?;
            let mut deleted = if let RowEdit::LeaveOut(rows) = &rewrite.edit {
                rows.clone()
            } else if input.run.is_some() || !rewrite.purged().is_empty() {
                let tombstones = self.chunk.state.borrow().chunk_tombstones();
                input.find_hits(&reader, &tombstones).await?;
                input.hits.to_leave_out(input.run.map(|(transaction, _)| transaction), rewrite.purged())
            } else {
                BTreeMap::new()
            };
            if let Some(last) = input.last_command() {
                add_rows_after(&reader, last, &mut deleted).await?;
            }
            let commit = input.commit.get().filter(|_| input.run.is_some());
            self.left_out.set(self.left_out.get() + deleted.values().map(|rows| rows.len() as u64).sum::<u64>());
            let restamped = if let RowEdit::Restamp(rows) = &rewrite.edit { Rc::clone(rows) } else { Rc::default() };
            let source = MergeInput { reader, commit, deleted: Rc::new(deleted), restamped, band: None };
            if sort_all || input.stored.order.order() != rewrite.order {
                sources.extend(self.sort(&source).await?);
            } else {
                sources.push_back(source);
            }
        }

        let bands =
            if let RowEdit::CutIntoBands = rewrite.edit { self.plan_bands(&sources).await? } else { Vec::new() };
        if bands.len() <= 1 {
            return self.merge_all(sources).await;
        }

        let mut written = Vec::new();
        for band in &bands {
            written.extend(self.merge_all(sources.iter().map(|source| source.within(band)).collect()).await?);
        }
        Ok(written)
    }

    /// The bands for these sorted rows. There are none unless the rows are sorted by series and then by time.
    async fn plan_bands(&self, sources: &VecDeque<MergeInput<D::File>>) -> Result<Vec<TimeBand>, EngineError> {
        let time_column = self.sort.time.and_then(|time| self.target.schema.column(time));
        let is_by_series = !self.order.segment_by.is_empty()
            && self.order.order_by.first().is_some_and(|by| Some(by.column) == self.sort.time);
        let summaries: Vec<SegmentSummary> = sources.iter().map(|source| source.reader.summary()).collect();
        let rows = summaries.iter().map(|summary| summary.rows).sum();
        let times = summaries.iter().filter_map(|summary| summary.time);
        let time = times.reduce(|all, time| (all.0.min(time.0), all.1.max(time.1)));
        let largest = sources.iter().zip(&summaries).max_by_key(|(_, summary)| summary.rows);

        let limits = self.inner.options.bands;
        let (Some(column), Some(time), Some((largest, _))) = (time_column, time, largest) else {
            return Ok(Vec::new());
        };
        if !is_by_series || rows < limits.chunk_rows_min {
            return Ok(Vec::new());
        }

        let series_rows = self.estimate_series_rows(&largest.reader, time).await?;
        let facts = BandFacts { rows, series_rows, time, others_time_max: self.others_time_max() };
        Ok(pick_bands(facts, limits).into_iter().map(|times| TimeBand { column: column.clone(), times }).collect())
    }

    /// The rows that a series has in a range of time, by their rate in the middle row group of a segment.
    async fn estimate_series_rows(
        &self,
        reader: &SegmentReader<D::File>,
        time: (i64, i64),
    ) -> Result<u64, EngineError> {
        let middle = reader.row_groups().len() / 2;
        let group = reader.row_group(middle);
        let Some(sampled) = group.time else { return Ok(0) };
        let columns = self.order.segment_by.iter().filter_map(|id| self.target.schema.column(*id));
        let keys = reader.read(middle, &columns.cloned().collect::<Vec<_>>(), &breathe).await?.batch;
        let series_count = segment::series_of(keys.columns(), group.rows).map_err(flaw)?.len();

        // The first row of a series takes no time. So series of one row have no rate, whatever their times are.
        let steps = (group.rows - series_count) as f64 / series_count as f64;
        Ok((steps * time.1.abs_diff(time.0) as f64 / sampled.1.abs_diff(sampled.0).max(1) as f64) as u64)
    }

    /// The latest time in the table's other chunks on this shard.
    fn others_time_max(&self) -> i64 {
        let chunks = self.inner.chunks.borrow();
        let others = chunks.values().filter(|chunk| chunk.id != self.chunk.id).map(|chunk| chunk.state.borrow());
        others.filter(|state| state.table == self.table).map(|state| state.replica.time_max()).fold(i64::MIN, i64::max)
    }

    /// Merges neighbouring sources, as many at a time as fit into memory, until the rest fits into one merge.
    async fn merge_all(&self, mut sources: VecDeque<MergeInput<D::File>>) -> Result<Vec<SegmentSummary>, EngineError> {
        loop {
            let mut merged = VecDeque::new();
            while !sources.is_empty() {
                let cursors = self.open_fitting(&mut sources).await?;
                if sources.is_empty() && merged.is_empty() {
                    return self.write_merged(SegmentMerge::new(&self.target, cursors), true).await;
                }
                if cursors.len() == 1 {
                    merged.extend(cursors.into_iter().map(MergeCursor::into_source));
                    continue;
                }
                for summary in self.write_merged(SegmentMerge::new(&self.target, cursors), false).await? {
                    merged.push_back(self.reopen(summary.segment).await?);
                }
            }
            sources = merged;
            if sources.is_empty() {
                return Ok(Vec::new());
            }
        }
    }

    /// Opens sources from the front: two, and then as many as the budget allows. The row groups of a segment have about
    /// the same size, so the first one tells how much memory each takes.
    async fn open_fitting(
        &self,
        sources: &mut VecDeque<MergeInput<D::File>>,
    ) -> Result<Vec<MergeCursor<D::File>>, EngineError> {
        let budget = self.inner.options.rewrite_bytes_max / 2;
        let (mut cursors, mut bytes) = (Vec::new(), 0);
        while let Some(source) = sources.pop_front() {
            self.inner.give_way(self.chunk).await?;
            let cursor = MergeCursor::open(source, &self.target).await?;
            bytes += cursor.memory_bytes();
            if cursors.len() >= 2 && bytes > budget {
                sources.push_front(cursor.into_source());
                break;
            }
            cursors.push(cursor);
        }
        Ok(cursors)
    }

    async fn write_merged(
        &self,
        mut merge: SegmentMerge<'_, D::File>,
        is_last_round: bool,
    ) -> Result<Vec<SegmentSummary>, EngineError> {
        let rows_max = if is_last_round { SEGMENT_ROWS } else { usize::MAX };
        let mut written = Vec::new();
        while !merge.is_done() {
            let rows = stream::unfold((&mut merge, 0), |(merge, count)| async move {
                if count >= rows_max {
                    return None;
                }
                let next = match self.inner.give_way(self.chunk).await {
                    Ok(()) => merge.next().await.transpose()?,
                    Err(error) => Err(error),
                };
                let count = next.as_ref().map_or(usize::MAX, |rows| count + rows.batch.num_rows());
                Some((next, (merge, count)))
            });
            let rows = rows.boxed_local();
            written.push(self.write(rows, self.tier.filter(|_| is_last_round)).await?);
        }
        Ok(written)
    }

    async fn write(
        &self,
        rows: impl stream::Stream<Item = Result<SegmentRows, EngineError>> + Unpin,
        tier: Option<&dyn TierBackend>,
    ) -> Result<SegmentSummary, EngineError> {
        let segment = tier.map_or_else(|| self.chunk.state.borrow_mut().take_segment(), objects::new_number);
        let identity = (self.table, self.chunk.id, segment);
        let (spec, limits) = self.inner.plan_segment(identity, &self.target.schema, &self.sort, self.order);
        self.begun.borrow_mut().push(segment);
        segment::write(&self.inner.disk, &self.chunk.directory, &spec, rows, limits, &breathe).await
    }

    async fn reopen(&self, segment: SegmentId) -> Result<MergeInput<D::File>, EngineError> {
        let expected = SegmentExpectation { cluster: self.inner.options.cluster, chunk: self.chunk.id, segment };
        let reader = SegmentReader::open(&self.inner.disk, &self.chunk.directory, expected).await?;
        Ok(MergeInput::of(Rc::new(reader)))
    }

    /// Sorts the rows of a source into new segments, each as long as memory allows.
    async fn sort(&self, source: &MergeInput<D::File>) -> Result<Vec<MergeInput<D::File>>, EngineError> {
        let budget = self.inner.options.rewrite_bytes_max / 2;
        let (mut sorted, mut groups, mut bytes) = (Vec::new(), Vec::new(), 0);
        let count = source.reader.row_groups().len();
        for group in 0..count {
            self.inner.give_way(self.chunk).await?;
            let rows = self.target.read(source, group).await?;
            bytes += rows.batch.get_array_memory_size();
            groups.push(rows);
            if bytes >= budget || group + 1 == count {
                let written = self.write_sorted(std::mem::take(&mut groups)).await?;
                sorted.push(self.reopen(written.segment).await?);
                bytes = 0;
            }
        }
        Ok(sorted)
    }

    async fn write_sorted(&self, groups: Vec<GroupRows>) -> Result<SegmentSummary, EngineError> {
        let rows_error = |error: arrow::error::ArrowError| EngineError::Rows(error.to_string());
        let mut keys = Vec::with_capacity(groups.len());
        for group in &groups {
            keys.push(self.target.keys.of(&group.batch).await.map_err(rows_error)?);
        }
        let counts: Vec<usize> = groups.iter().map(|group| group.batch.num_rows()).collect();
        let order = sorted_rows(&keys, &counts).await;
        drop(keys);
        let (arrow, groups, order) = (&self.target.arrow(), &groups, &order);
        let rows = stream::iter(order.chunks(GATHER_ROWS)).then(|rows| async move {
            self.inner.give_way(self.chunk).await?;
            gathered(arrow, groups, rows).map_err(rows_error)
        });
        self.write(rows.boxed_local(), None).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_segments_take_the_last_inputs_position() {
        let check = |list: &[u64], old: &[u64], new: &[u64], expected: Option<&[u64]>| {
            let mut list = list.to_vec();
            let old: Vec<SegmentId> = old.iter().map(|id| SegmentId(*id)).collect();
            let is_replaced = replace(&mut list, &old, |id| SegmentId(*id), new);
            assert_eq!(is_replaced.then_some(list.as_slice()), expected);
        };
        check(&[1, 2, 3, 4], &[1, 3], &[9], Some(&[2, 9, 4]));
        check(&[1, 2, 3], &[1, 2, 3], &[8, 9], Some(&[8, 9]));
        check(&[1, 2, 3], &[2], &[], Some(&[1, 3]));
        check(&[1, 2], &[], &[9], Some(&[1, 2, 9]));
        check(&[1, 2], &[1, 5], &[9], None);
    }
}
