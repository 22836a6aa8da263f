//! Finds the rows of a chunk that have given keys, without a plan (R46). The search also tells whether its view shows
//! the latest state of these keys, so that it need not ask about the write intents of other keys.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch};
use arrow::compute::{filter_record_batch, max, min};
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use futures::future::{Either, select};
use meridian_proto::row_hash::numbers_of_times;
use meridian_proto::rows::batch_bytes;
use meridian_proto::{ChunkId, Epoch, Lsn, Rejection, SchemaVersion};

use super::budget::ScanMemory;
use super::chunk::{ChunkState, ShardChunk};
use super::hidden::ChunkTombstones;
use super::live_segment::LiveSegment;
use super::open_row_group::{OpenRowGroup, by_key};
use super::stream::row_bytes;
use super::{Inner, Shard};
use crate::disk::Disk;
use crate::error::{EngineError, flaw};
use crate::keys::{ColumnPoints, SoughtKeys, fingerprints_at};
use crate::memtable::{MemoryMatches, MemtableRead};
use crate::pace::{breathe, executor};
use crate::replica::planted::{EngineBug, is_planted};
use crate::tombstone::CandidateRows;
use crate::tombstone_list::LsnSpan;
use crate::visibility::{IntentOutcome, ReaderView};

/// Rows in memory that are hashed without a pause: about a millisecond.
const HASHED_ROWS_MAX: usize = 16 << 10;
/// Matches in a row group, beyond two for each key, from which most are old versions. The whole row group is then
/// matched with the tombstones, and later searches use the result.
const VERSIONS_MAX: usize = 64;

pub struct KeySearch {
    pub chunk: ChunkId,
    pub epoch: Epoch,
    pub schema_version: SchemaVersion,
    pub view: ReaderView,
    /// Whether the matches must be a read at the view's snapshot (R4, R5), as a tombstone needs (R19).
    pub is_fenced: bool,
    /// Positions of the key's columns in the table's schema.
    pub positions: Vec<usize>,
    /// The values of these columns. NULL matches NULL.
    pub values: Vec<ArrayRef>,
    /// Whether all columns are returned, or only the key's.
    pub wants_whole_rows: bool,
    /// Size of the matches, and time spent on segments, at which the search gives up.
    pub bytes_max: usize,
    pub duration_max: Duration,
}

#[derive(Debug, Default)]
pub struct KeyMatches {
    /// The visible rows whose fingerprints are sought.
    pub rows: Vec<RecordBatch>,
    /// Whether a key may have a change that the view lacks: a later commit, a write intent or a pending record.
    pub has_unseen: bool,
    /// Whether the search has given up.
    pub is_partial: bool,
    /// Rows that were decoded or tested.
    pub rows_scanned: u64,
}

/// The part of a search that reads the segments, which were listed when the memtables were searched.
struct SegmentSearch<'a, D: Disk> {
    inner: &'a Inner<D>,
    chunk: &'a ShardChunk<D>,
    search: &'a KeySearch,
    keys: &'a SoughtKeys,
    tombstones: ChunkTombstones,
    matches: KeyMatches,
    bytes: usize,
    /// Whether a tombstone has hidden a match.
    has_deleted: bool,
}

impl<D: Disk> Shard<D> {
    /// Finds the rows with these keys. A key that is newer than all rows of its series costs one hash table probe.
    pub async fn find_keys(&self, search: &KeySearch) -> Result<KeyMatches, Rejection> {
        let chunk = self.searchable(search)?;
        let late = chunk.state.borrow_mut().late_keys(&self.inner().newest_times, &search.positions, &search.values);
        match late.map_err(flaw)? {
            Some(keys) => Box::pin(self.find_late_keys(search, &keys)).await,
            None => Ok(KeyMatches::default()),
        }
    }

    /// The schema in which the chunk takes rows of this version.
    pub fn arrow_schema(&self, chunk: ChunkId, version: SchemaVersion) -> Result<SchemaRef, Rejection> {
        let chunk = self.inner().chunk(chunk)?;
        let state = chunk.state.borrow();
        state.check_schema(version).map(|()| SchemaRef::clone(&state.arrow))
    }

    async fn find_late_keys(&self, search: &KeySearch, keys: &SoughtKeys) -> Result<KeyMatches, Rejection> {
        if search.is_fenced {
            self.begin_read(search.chunk, search.epoch, search.view.snapshot).await?;
        }
        let (inner, mut chunk) = (self.inner(), self.searchable(search)?);
        while inner.counting(&chunk, |state| state.index_keys(keys, &search.view)).map_err(flaw)? >= HASHED_ROWS_MAX {
            breathe().await;
            chunk = self.searchable(search)?;
        }
        let matches = inner.counting(&chunk, |state| state.find_keys_in_memory(search, keys)).map_err(flaw)?;
        let bytes = matches.rows.iter().map(batch_bytes).sum();
        let tombstones = chunk.state.borrow().tombstones_for(&search.view);
        let stored =
            SegmentSearch { inner, chunk: &chunk, search, keys, tombstones, matches, bytes, has_deleted: false };
        let timeout = async { executor::sleep(search.duration_max).await };
        let mut matches = match select(pin!(stored.run()), pin!(timeout)).await {
            Either::Left((matches, _)) => matches.map_err(|rejection| chunk.explain(rejection))?,
            Either::Right(_) => KeyMatches { is_partial: true, ..KeyMatches::default() },
        };
        chunk.state.borrow().replica.check_reader(search.view.own)?;
        matches.has_unseen &= !is_planted(EngineBug::UnseenChangesIgnored);
        Ok(matches)
    }

    fn searchable(&self, search: &KeySearch) -> Result<Rc<ShardChunk<D>>, Rejection> {
        self.inner().check_alive()?;
        let chunk = self.inner().chunk(search.chunk)?;
        let state = chunk.state.borrow();
        state.replica.check(search.epoch)?;
        state.replica.check_history(search.view.snapshot)?;
        state.replica.check_reader(search.view.own)?;
        state.check_schema(search.schema_version)?;
        let stored = search.positions.iter().map(|at| state.arrow.fields().get(*at).map(|field| field.data_type()));
        if search.values.is_empty() || stored.ne(search.values.iter().map(|values| Some(values.data_type()))) {
            return Err(Rejection::Protocol("a key has other columns than its table".to_owned()));
        }
        Ok(Rc::clone(&chunk))
    }
}

impl<D: Disk> ChunkState<D> {
    pub(super) fn check_schema(&self, requested: SchemaVersion) -> Result<(), Rejection> {
        let current = self.schema.version;
        if requested == current { Ok(()) } else { Err(Rejection::SchemaVersion { asked: requested, current }) }
    }

    fn index_keys(&self, keys: &SoughtKeys, view: &ReaderView) -> Result<usize, ArrowError> {
        self.contents().map(|rows| rows.index_keys(keys, &self.schema, view, HASHED_ROWS_MAX)).sum()
    }

    fn find_keys_in_memory(&self, search: &KeySearch, keys: &SoughtKeys) -> Result<KeyMatches, ArrowError> {
        let all: Vec<usize> = (0..self.schema.columns.len()).collect();
        let reading = MemtableRead {
            view: &search.view,
            columns: if search.wants_whole_rows { &all } else { &search.positions },
            bounds: &[],
            sought: None,
            skipped: Cell::new(0),
            tombstones: &self.replica.state().tombstones,
            early: &self.pending.early.tombstones(&search.view),
            schema: &self.schema,
            time: self.sort.time,
        };
        let mut found = MemoryMatches { has_unseen: self.has_pending(keys, &search.view)?, ..MemoryMatches::default() };
        if let Some(frozen) = &self.frozen {
            frozen.contents.find_keys(keys, &reading, |transaction| frozen.outcome(transaction), &mut found)?;
        }
        self.memtable.contents().find_keys(keys, &reading, |_| IntentOutcome::Undecided, &mut found)?;
        if let Some(rows) = self.find_early_keys(keys, &search.view)? {
            found.rows.push(rows.project(reading.columns)?);
        }
        Ok(KeyMatches { rows: found.rows, has_unseen: found.has_unseen, is_partial: false, rows_scanned: found.tested })
    }

    /// The rows with these keys among the reader's early writes (R86).
    fn find_early_keys(&self, keys: &SoughtKeys, view: &ReaderView) -> Result<Option<RecordBatch>, ArrowError> {
        let Some(rows) = self.pending.early.rows(view, &self.schema, self.sort.time)? else { return Ok(None) };

        let fingerprints = fingerprints_at(&rows, &self.schema, &keys.positions)?;
        let is_sought: Vec<bool> = fingerprints.iter().map(|key| keys.fingerprints.contains(key)).collect();
        if !is_sought.contains(&true) {
            return Ok(None);
        }
        filter_record_batch(&rows, &BooleanArray::from(is_sought)).map(Some)
    }

    /// Whether an unacknowledged record that the reader misses may have one of the keys. Its gateway may have released
    /// the locks already.
    fn has_pending(&self, keys: &SoughtKeys, view: &ReaderView) -> Result<bool, ArrowError> {
        for (_, rows) in self.pending.batches().filter(|(lsn, _)| !self.pending.early.is_seen(*lsn, view)) {
            let Some(rows) = rows else { return Ok(true) };
            let times = keys.time_position().map(|time| numbers_of_times(rows.column(time))).transpose()?;
            if keys.may_lie_in(times.and_then(|times| min(&times).zip(max(&times))))
                && fingerprints_at(rows, &self.schema, &keys.positions)?
                    .iter()
                    .any(|key| keys.fingerprints.contains(key))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl<D: Disk> SegmentSearch<'_, D> {
    async fn run(mut self) -> Result<KeyMatches, Rejection> {
        let chunk = self.chunk;
        let position = || chunk.state.borrow().replica.state().position.lsn;
        let (started_at, mut segments) = (position(), chunk.state.borrow().segments.clone());
        segments.retain(|segment| {
            let is_own_later = segment.run.is_some_and(|(writer, first)| self.search.view.is_own_later(writer, first));
            !is_own_later && self.keys.may_lie_in(segment.stored.time)
        });
        for segment in segments {
            if segment.is_object_emptied(&self.tombstones, &self.search.view) {
                self.has_deleted = true;
            } else {
                self.search_segment(segment).await?;
            }
        }
        // Without a fence, an update may have committed meanwhile: its tombstone was seen here, but not its new row.
        self.matches.has_unseen |= !self.search.is_fenced && self.has_deleted && position() != started_at;
        Ok(KeyMatches { is_partial: self.bytes > self.search.bytes_max, ..self.matches })
    }

    async fn search_segment(&mut self, segment: Rc<LiveSegment<D::File>>) -> Result<(), Rejection> {
        let (inner, keys) = (self.inner, self.keys);
        let reader =
            segment.reader(&inner.disk, self.chunk.id_and_directory(), inner.options.cluster, &inner.opened).await?;
        self.chunk.check_not_replaced()?;
        let points = keys.points().map_err(flaw)?;
        let hulls: Vec<_> = points.iter().filter_map(ColumnPoints::hull).collect();
        let row_groups = by_key(&reader, &segment, &self.tombstones.schema, &hulls, &[]);
        for row_group in row_groups.unwrap_or_else(|| (0..reader.row_groups().len()).collect()) {
            if self.bytes > self.search.bytes_max {
                break;
            }
            if reader.may_have_key(row_group, &keys.columns, points).await? {
                self.search_row_group(&OpenRowGroup::new(&reader, &segment, row_group)).await?;
            }
            breathe().await;
        }
        Ok(())
    }

    async fn search_row_group(&mut self, group: &OpenRowGroup<D>) -> Result<(), Rejection> {
        let OpenRowGroup { ref reader, row_group, ref segment, .. } = *group;
        let (view, row_count) = (&self.search.view, reader.row_group(row_group).rows);
        let scan = group.scan(&self.tombstones.schema, &[], view, &self.inner.scan_cache);
        // The old versions of a row that is updated all the time fill whole row groups.
        if scan.hidden.as_ref().is_some_and(|hidden| hidden.len() == row_count) {
            self.has_deleted = true;
            return Ok(());
        }
        let _permit = ScanMemory::new(&self.inner.scan_budget).take(row_count * row_bytes(&self.keys.columns)).await?;
        let mut rows = scan.rows_with_keys(self.keys, &mut self.matches.rows_scanned).await?;
        self.drop_hidden(group, &mut rows);
        if rows.len() > VERSIONS_MAX + 2 * self.keys.fingerprints.len() {
            self.matches.rows_scanned += segment.find_hits_in(reader, row_group, &self.tombstones).await? as u64;
            self.drop_hidden(group, &mut rows);
        }
        match rows.is_empty() {
            true => {}
            false if segment.may_be_seen(view) => self.add_visible(group, &rows).await?,
            false => self.matches.has_unseen = true,
        }
        Ok(())
    }

    /// Drops the rows that earlier readers have found deleted.
    fn drop_hidden(&mut self, group: &OpenRowGroup<D>, rows: &mut Vec<usize>) {
        let Some(hidden) = group.segment.hits.hidden(group.row_group, &self.search.view) else { return };
        self.has_deleted |= rows.extract_if(.., |row| hidden.binary_search(&(*row as u32)).is_ok()).count() > 0;
    }

    async fn add_visible(&mut self, group: &OpenRowGroup<D>, rows: &[usize]) -> Result<(), EngineError> {
        let ChunkTombstones { list, upto, schema, time, .. } = &self.tombstones;
        let view = &self.search.view;
        // Tombstones name rows by all their columns.
        let has_tombstones = !self.tombstones.is_empty();
        let is_whole = has_tombstones || self.search.wants_whole_rows;
        let columns = if is_whole { &schema.columns } else { &self.keys.columns };
        let ranges: Vec<_> =
            rows.chunk_by(|row, next| row + 1 == *next).map(|run| run[0]..run[0] + run.len()).collect();
        let read = group.reader.read_ranges(group.row_group, columns, &ranges, &breathe).await?;
        let mut candidates =
            has_tombstones.then(|| CandidateRows::try_new(&read.batch, schema, *time)).transpose().map_err(flaw)?;
        let (seen_upto, mut is_visible) = (group.segment.seen_upto(view), Vec::with_capacity(rows.len()));
        for row in 0..rows.len() {
            let mut tombstones = Vec::new();
            let mut is_deleted = false;
            if let Some(candidates) = &mut candidates {
                let candidate =
                    candidates.row(row, group.segment.origin_for(&self.tombstones, &read, row)).map_err(flaw)?;
                tombstones = list.hitting(&candidate, LsnSpan { after: Lsn(0), upto: *upto });
                is_deleted = self.tombstones.is_deleted_early(&candidate);
            }
            let is_seen = seen_upto.zip(read.commits.as_ref()).is_none_or(|(upto, commits)| commits.get(row) <= upto);
            is_deleted |= tombstones.iter().any(|tombstone| tombstone.is_seen(view));
            self.has_deleted |= is_deleted;
            self.matches.has_unseen |= !is_deleted && (!is_seen || !tombstones.is_empty());
            is_visible.push(is_seen && !is_deleted);
            breathe().await;
        }
        let mut visible = filter_record_batch(&read.batch, &BooleanArray::from(is_visible)).map_err(flaw)?;
        if is_whole && !self.search.wants_whole_rows {
            visible = visible.project(&self.search.positions).map_err(flaw)?;
        }
        if visible.num_rows() > 0 {
            self.bytes += batch_bytes(&visible);
            self.matches.rows.push(visible);
        }
        Ok(())
    }
}
