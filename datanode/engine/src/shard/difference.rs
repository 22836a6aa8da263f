//! The difference of a chunk between two snapshots (R53): tombstones for the earlier state, and rows to add to it.
//! Its sources are fixed when it is opened, so it needs no flush and delays no purge.

use std::cell::Cell;
use std::rc::Rc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::filter_record_batch;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use meridian_proto::schema::{Column, TableSchema, nullable_schema};
use meridian_proto::{ChunkId, Epoch, Rejection, TransactionId, Ts};

use super::Shard;
use super::chunk::{ChunkState, ShardChunk};
use super::hidden::ChunkTombstones;
use super::live_segment::LiveSegment;
use super::open_row_group::OpenRowGroup;
use crate::disk::Disk;
use crate::error::{EngineError, flaw};
use crate::memtable::{BatchCommits, MemtableRead, VersionedRows};
use crate::pace::breathe;
use crate::replica::planted::{EngineBug, is_planted};
use crate::replica::{ANY_TIME, ReplicaReply};
use crate::tombstone::{CandidateRows, DeletedRows, RowOrigin};
use crate::visibility::{IntentOutcome, ReaderView};

#[derive(Clone, Copy, Debug)]
pub struct DifferenceSpec {
    pub chunk: ChunkId,
    pub epoch: Epoch,
    /// The earlier snapshot; `None` if the earlier state lacks the chunk.
    pub since: Option<Ts>,
    pub upto: Ts,
}

pub struct DifferenceStream<D: Disk> {
    shard: Shard<D>,
    chunk: Rc<ShardChunk<D>>,
    view: ReaderView,
    selection: Selection,
    chunk_tombstones: ChunkTombstones,
    /// Positions of the returned columns in the chunk's schema.
    positions: Vec<usize>,
    projected: SchemaRef,
    segments: Vec<Rc<LiveSegment<D::File>>>,
    row_groups: Vec<OpenRowGroup<D>>,
    memory: Vec<VersionedRows>,
    last_commit: Ts,
}

/// The visible rows that a difference has. `None` lies below all timestamps.
#[derive(Default)]
struct Selection {
    /// The timestamp above which every row is selected.
    all_above: Option<Ts>,
    /// The timestamp above which a row is selected if a tombstone names it.
    named_above: Option<Ts>,
    tombstones: Vec<DeletedRows>,
}

impl<D: Disk> Shard<D> {
    /// Like [`Self::begin_read`]. Returns `None` if the chunk has not changed.
    pub async fn begin_difference(
        &self,
        spec: DifferenceSpec,
    ) -> Result<Option<Vec<(TransactionId, ChunkId)>>, Rejection> {
        breathe().await;
        if self.fence_if_idle(spec)? {
            return Ok(None);
        }
        let intents = self.begin_read(spec.chunk, spec.epoch, spec.upto).await?;
        Ok((!self.fence_if_idle(spec)?).then_some(intents))
    }

    /// The fast path of [`Self::begin_difference`]. Returns whether the chunk has not changed, and cannot any more.
    pub fn fence_if_idle(&self, spec: DifferenceSpec) -> Result<bool, Rejection> {
        self.inner().check_alive()?;
        let chunk = self.inner().chunk(spec.chunk)?;
        let Some(since) = spec.since.filter(|_| !chunk.is_leaving()) else { return Ok(false) };
        let replica = &mut chunk.state.borrow_mut().replica;
        let has_intents = replica.state().intents.values().any(|intent| intent.times.ranges().next().is_some());
        if has_intents || replica.state().invalidations.since(since).next().is_some() {
            return Ok(false);
        }
        // R4: an idle chunk is read too, or a slow commit could still get a timestamp below `upto`.
        Ok(is_planted(EngineBug::IdleChunkNotFenced)
            || matches!(replica.begin_read(spec.epoch, spec.upto)?, ReplicaReply::Done(())))
    }

    /// [`Self::begin_difference`] must come first. `columns` are those of the table at `upto`.
    ///
    /// # Errors
    /// `Snapshot` if rows or columns of `upto` are gone.
    pub fn difference(
        &self,
        spec: DifferenceSpec,
        columns: &[Column],
        resolved: &[(TransactionId, Ts)],
    ) -> Result<DifferenceStream<D>, Rejection> {
        self.inner().check_alive()?;
        let chunk = self.inner().chunk(spec.chunk)?;
        let view = ReaderView { snapshot: spec.upto, own: None, resolved: resolved.iter().copied().collect() };
        let state = chunk.state.borrow();
        state.replica.check(spec.epoch)?;
        state.replica.check_history(spec.upto)?;
        let positions = positions_in(&state.schema, columns).ok_or_else(|| Rejection::Snapshot {
            snapshot: spec.upto,
            reason: "a column was dropped since".to_owned(),
        })?;
        let selection = match spec.since {
            None => Selection::default(),
            Some(since) => match Selection::of_commits(&state, since, &view, columns.len()) {
                Some(selection) => selection,
                None => Selection::of_times(self.invalidations(spec.chunk, spec.epoch, since)?),
            },
        };
        let chunk_tombstones = state.chunk_tombstones();
        let mut segments = state.segments.clone();
        segments.retain(|segment| segment.may_be_seen(&view) && !segment.is_object_emptied(&chunk_tombstones, &view));
        let logged = state.replica.state().invalidations.0.iter().map(|range| range.commit);
        let last_commit = logged.chain(resolved.iter().map(|(_, commit)| *commit)).max().unwrap_or_default();
        drop(state);
        let in_memory = |state: &mut ChunkState<D>| rows_in_memory(state, &view, selection.named_above);
        let memory = self.inner().counting(&chunk, in_memory).map_err(flaw)?;
        let (shard, projected, row_groups) = (self.clone(), nullable_schema(columns), Vec::new());
        Ok(DifferenceStream {
            shard,
            chunk,
            view,
            selection,
            chunk_tombstones,
            positions,
            projected,
            segments,
            row_groups,
            memory,
            last_commit,
        })
    }
}

impl<D: Disk> DifferenceStream<D> {
    /// Each tombstone removes all rows of the earlier state that it names.
    #[must_use]
    pub fn tombstones(&self) -> &[DeletedRows] {
        &self.selection.tombstones
    }

    /// A timestamp at or above the last commit that the difference has.
    #[must_use]
    pub fn last_commit(&self) -> Ts {
        self.last_commit
    }

    /// The next rows to add, which may be none before the end.
    pub async fn next(&mut self) -> Result<Option<RecordBatch>, Rejection> {
        breathe().await;
        let rows = self.next_versions().await.map_err(|error| self.chunk.explain(error.into()))?;
        Ok(rows.map(|rows| self.select(&rows)).transpose().map_err(flaw)?)
    }

    async fn next_versions(&mut self) -> Result<Option<VersionedRows>, EngineError> {
        loop {
            if let Some(row_group) = self.row_groups.pop() {
                return self.read(&row_group).await.map(Some);
            }
            let Some(segment) = self.segments.pop() else { return Ok(self.memory.pop()) };
            self.row_groups = self.open(&segment).await?;
        }
    }

    async fn open(&self, segment: &Rc<LiveSegment<D::File>>) -> Result<Vec<OpenRowGroup<D>>, EngineError> {
        let (inner, commit) = (self.shard.inner(), self.commit_of_run(segment));
        if !self.selection.may_have(commit.or(segment.stored.commits.map(|(_, max)| Ts(max))), segment.stored.time) {
            return Ok(Vec::new());
        }
        let reader =
            segment.reader(&inner.disk, self.chunk.id_and_directory(), inner.options.cluster, &inner.opened).await?;
        self.chunk.check_not_replaced()?;
        let mut row_groups =
            OpenRowGroup::<D>::all(&reader, segment, &self.chunk_tombstones.schema, &[], &[], &self.view);
        row_groups.retain(|open_group| {
            let group = reader.row_group(open_group.row_group);
            self.selection.may_have(commit.or(group.commits.map(|(_, max)| max)), group.time)
        });
        Ok(row_groups)
    }

    async fn read(&self, open_group: &OpenRowGroup<D>) -> Result<VersionedRows, EngineError> {
        let OpenRowGroup { reader, row_group, segment, .. } = open_group;
        segment.find_hits_in(reader, *row_group, &self.chunk_tombstones).await?;
        let hidden = segment.hits.hidden(*row_group, &self.view).unwrap_or_default();
        let rows = reader.read(*row_group, &self.chunk_tombstones.schema.columns, &breathe).await?;
        // A run stores commands in place of commits, and its last ones may have been rolled back.
        let stored = |row: usize| rows.commits.as_ref().map_or(Ts(0), |commits| commits.get(row));
        let (count, seen_upto) = (rows.batch.num_rows(), segment.seen_upto(&self.view));
        let is_left = |row: usize| {
            seen_upto.is_none_or(|upto| stored(row) <= upto) && hidden.binary_search(&(row as u32)).is_err()
        };
        let undeleted =
            (seen_upto.is_some() || !hidden.is_empty()).then(|| BooleanBuffer::collect_bool(count, is_left));
        let each = || BatchCommits::Each((0..count).map(|row| stored(row).0).collect());
        let commits = self.commit_of_run(segment).map_or_else(each, BatchCommits::All);
        Ok(VersionedRows { batch: rows.batch, commits, undeleted })
    }

    fn commit_of_run(&self, segment: &LiveSegment<D::File>) -> Option<Ts> {
        let (transaction, _) = segment.run?;
        segment.commit.get().or_else(|| self.view.resolved.get(&transaction).copied())
    }

    fn select(&self, rows: &VersionedRows) -> Result<RecordBatch, ArrowError> {
        let mut selected = rows.batch.project(&self.positions)?;
        if !self.has_all(rows) {
            let mut candidates =
                CandidateRows::try_new(&rows.batch, &self.chunk_tombstones.schema, self.chunk_tombstones.time)?;
            let mut mask = Vec::with_capacity(rows.batch.num_rows());
            for row in 0..rows.batch.num_rows() {
                let commit = rows.commits.get(row);
                let is_visible = self.view.sees(commit) && rows.undeleted.as_ref().is_none_or(|mask| mask.value(row));
                mask.push(is_visible && self.selection.has(&mut candidates, row, commit)?);
            }
            selected = filter_record_batch(&selected, &BooleanArray::from(mask))?;
        }
        RecordBatch::try_new(SchemaRef::clone(&self.projected), selected.columns().to_vec())
    }

    /// The fast path for rows that were only inserted.
    fn has_all(&self, rows: &VersionedRows) -> bool {
        let is_new = |commit: Ts| self.view.sees(commit) && Some(commit) > self.selection.all_above;
        rows.undeleted.as_ref().is_none_or(|mask| mask.count_set_bits() == mask.len())
            && match &rows.commits {
                BatchCommits::All(commit) => is_new(*commit),
                BatchCommits::Each(commits) => commits.iter().all(|commit| is_new(Ts(*commit))),
            }
    }
}

impl Selection {
    /// The step's own tombstones and rows. `None` if some tombstones may be purged, or cover further columns.
    fn of_commits<D: Disk>(state: &ChunkState<D>, since: Ts, view: &ReaderView, column_count: usize) -> Option<Self> {
        if state.replica.state().gc_horizon > since && !is_planted(EngineBug::PurgedTombstonesNotArchived) {
            return None;
        }
        let earlier = ReaderView { snapshot: since, ..view.clone() };
        let mut listed = state.replica.state().tombstones.all();
        listed.retain(|(_, tombstone)| tombstone.is_seen(view) && !tombstone.is_seen(&earlier));
        if !listed.is_empty() && state.schema.columns.len() != column_count {
            return None;
        }
        // A replay also deletes the equal rows that a statement did not see. Their commits lie above its snapshot.
        let least_snapshot = listed.iter().map(|(_, tombstone)| tombstone.snapshot).fold(since, Ts::min);
        let named_above = if is_planted(EngineBug::SurvivorsNotArchived) { since } else { least_snapshot };
        let tombstones = merged(listed.iter().map(|(_, tombstone)| &*tombstone.rows));
        Some(Self { all_above: Some(since), named_above: Some(named_above), tombstones })
    }

    /// Replaces all rows in some ranges of time.
    fn of_times(mut ranges: Vec<(i64, i64)>) -> Self {
        ranges.sort_unstable();
        ranges.dedup();
        let tombstone = |range| DeletedRows { time: (range != ANY_TIME).then_some(range), ..DeletedRows::default() };
        Self {
            all_above: Some(Ts(u64::MAX)),
            named_above: None,
            tombstones: ranges.into_iter().map(tombstone).collect(),
        }
    }

    fn may_have(&self, commit_max: Option<Ts>, time: Option<(i64, i64)>) -> bool {
        let is_named = || self.tombstones.iter().any(|tombstone| tombstone.overlaps(time));
        commit_max.is_none() || commit_max > self.all_above || (commit_max > self.named_above && is_named())
    }

    fn has(&self, candidates: &mut CandidateRows<'_>, row: usize, commit: Ts) -> Result<bool, ArrowError> {
        if Some(commit) > self.all_above || Some(commit) <= self.named_above {
            return Ok(Some(commit) > self.all_above);
        }
        let candidate = candidates.row(row, RowOrigin::Committed(commit))?;
        Ok(self.tombstones.iter().any(|tombstone| tombstone.names(&candidate)))
    }
}

/// Joins all hashes into one tombstone. A hash covers its row's time, so the wider range names no further row.
fn merged<'a>(tombstones: impl Iterator<Item = &'a DeletedRows>) -> Vec<DeletedRows> {
    let (mut ranges, mut hashes, mut hull) = (Vec::new(), Vec::new(), (i64::MAX, i64::MIN));
    for tombstone in tombstones {
        let (min, max) = tombstone.time.unwrap_or(ANY_TIME);
        match &tombstone.hashes {
            None => ranges.push((min, max)),
            Some(named) => {
                hashes.extend_from_slice(named);
                hull = (hull.0.min(min), hull.1.max(max));
            }
        }
    }
    hashes.sort_unstable();
    hashes.dedup();
    let (mut merged, time) = (Selection::of_times(ranges).tombstones, (hull != ANY_TIME).then_some(hull));
    merged.extend((!hashes.is_empty()).then(|| DeletedRows { time, hashes: Some(hashes), ..DeletedRows::default() }));
    merged
}

fn positions_in(schema: &TableSchema, columns: &[Column]) -> Option<Vec<usize>> {
    let position = |column: &Column| {
        schema.position_of(column.id).filter(|at| schema.columns[*at].sql_type.arrow() == column.sql_type.arrow())
    };
    columns.iter().map(position).collect()
}

/// The oldest batch comes last.
fn rows_in_memory<D: Disk>(
    state: &ChunkState<D>,
    view: &ReaderView,
    floor: Option<Ts>,
) -> Result<Vec<VersionedRows>, ArrowError> {
    let (tombstones, schema, time) = (&state.replica.state().tombstones, &state.schema, state.sort.time);
    let skipped = Cell::new(0);
    let reading =
        MemtableRead { view, columns: &[], bounds: &[], sought: None, skipped, tombstones, early: &[], schema, time };
    let mut rows = match &state.frozen {
        Some(frozen) => frozen.contents.committed_above(floor, &reading, |transaction| frozen.outcome(transaction))?,
        None => Vec::new(),
    };
    rows.extend(state.memtable.contents().committed_above(floor, &reading, |_| IntentOutcome::Undecided)?);
    rows.reverse();
    Ok(rows)
}
