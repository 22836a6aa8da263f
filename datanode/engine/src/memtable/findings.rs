//! Facts about one batch in memory that readers have computed, cached for the next reader. Without them every scan
//! would read the whole memtable, and match it with every tombstone again.

use std::cell::Cell;
use std::rc::Rc;

use arrow::array::{ArrayRef, BooleanBufferBuilder, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{max, min};
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use meridian_proto::row_hash::numbers_of_times;
use meridian_proto::schema::TableSchema;
use meridian_proto::{ColumnId, Lsn, Ts};

use crate::index::IndexLookup;
use crate::scan::ValueBound;
use crate::tombstone::{CandidateRows, RowOrigin, RowTombstone};
use crate::tombstone_list::{ListedTombstone, LsnSpan, RowsHit, TombstoneList};
use crate::visibility::ReaderView;

/// Most rows that are hashed one by one for a tombstone. Each costs about as much as 30 rows of a whole batch.
const SUSPECTS_MAX: usize = 8;

/// One read of a chunk's rows in memory.
pub struct MemtableRead<'a> {
    pub view: &'a ReaderView,
    pub columns: &'a [usize],
    /// Ranges of values, for pruning only.
    pub bounds: &'a [ValueBound],
    /// Values of indexed columns, for pruning only.
    pub sought: Option<&'a IndexLookup>,
    /// Number of rows that indexes have spared the reader.
    pub skipped: Cell<usize>,
    pub tombstones: &'a TombstoneList,
    /// The reader's own tombstones that are not acknowledged yet (R86). Their hits are not cached.
    pub early: &'a [ListedTombstone],
    pub schema: &'a TableSchema,
    pub time: Option<ColumnId>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct BatchFacts {
    /// Least and greatest value by the column's position; `None` if the column has no integers, times or uuids.
    ranges: Vec<(usize, Option<(i64, i64)>)>,
    /// LSN of the last tombstone that was matched with the batch.
    upto: Lsn,
    hits: Vec<(Rc<RowTombstone>, Vec<u32>)>,
    /// For each row, the index of its last entry in `hits`. Empty without hits.
    last_hit: Vec<u32>,
    /// The low bits of each row's hash with the row, sorted. They find the few rows that a tombstone may name.
    fingerprints: Vec<(u32, u32)>,
    settled: SettledHits,
}

/// The first entries of [`BatchFacts::hits`], whose tombstones have an outcome, as one mask. Rows that are updated all
/// the time leave thousands of hits until the flush.
#[derive(Clone, Debug, Default)]
struct SettledHits {
    hit_count: usize,
    /// The last commit among their tombstones. Only a reader that sees it may use the mask.
    since: Ts,
    /// The rows that they leave; `None` for all.
    left: Option<BooleanBuffer>,
    /// Whether they leave no row, so that no later tombstone matters.
    is_total: bool,
}

impl BatchFacts {
    pub fn may_match(&mut self, batch: &RecordBatch, bounds: &[ValueBound]) -> bool {
        bounds.iter().all(|bound| self.range(batch, bound.column).is_none_or(|range| !bound.excludes_times(range)))
    }

    /// Mask of the rows that are not deleted for this reader; `None`: none is deleted.
    pub fn left(
        &mut self,
        batch: &RecordBatch,
        reading: &MemtableRead<'_>,
        origin: impl Fn(usize) -> RowOrigin,
    ) -> Result<Option<BooleanBuffer>, ArrowError> {
        self.settle_hits(reading.view, batch.num_rows());
        let sees_settled = reading.view.sees(self.settled.since);
        if sees_settled && self.settled.is_total {
            return Ok(self.settled.left.clone());
        }

        let fresh = LsnSpan { after: self.upto, upto: reading.tombstones.newest() };
        if fresh.after < fresh.upto {
            self.match_tombstones(batch, reading, fresh, &origin)?;
            self.upto = fresh.upto;
        }

        let early_hits = self.find_early_hits(batch, reading, &origin)?;
        let known = if sees_settled { self.settled.clone() } else { SettledHits::default() };
        let seen = self.hits[known.hit_count..].iter().filter(|(tombstone, _)| tombstone.is_seen(reading.view));
        Ok(without_rows(known.left, seen.flat_map(|(_, rows)| rows).chain(&early_hits), batch.num_rows()))
    }

    fn find_early_hits(
        &mut self,
        batch: &RecordBatch,
        reading: &MemtableRead<'_>,
        origin: impl Fn(usize) -> RowOrigin,
    ) -> Result<Vec<u32>, ArrowError> {
        let mut hits = Vec::new();
        if reading.early.is_empty() {
            return Ok(hits);
        }

        let times = reading.time.and_then(|time| self.range(batch, reading.schema.position_of(time)?));
        let mut candidates = CandidateRows::try_new(batch, reading.schema, reading.time)?;
        for (_, tombstone) in reading.early.iter().filter(|(_, tombstone)| tombstone.rows.overlaps(times)) {
            hits.extend(self.find_hits(tombstone, &mut candidates, batch, reading, &origin)?);
        }
        Ok(hits)
    }

    fn find_hits(
        &mut self,
        tombstone: &RowTombstone,
        candidates: &mut CandidateRows<'_>,
        batch: &RecordBatch,
        reading: &MemtableRead<'_>,
        origin: impl Fn(usize) -> RowOrigin,
    ) -> Result<Vec<u32>, ArrowError> {
        match self.find_suspects(tombstone, candidates, batch.num_rows())? {
            Some(suspects) => hits_among(suspects, tombstone, batch, reading, origin),
            None => candidates.hits(tombstone, origin),
        }
    }

    /// Adds the next hits to the mask, up to one that this reader could not use.
    fn settle_hits(&mut self, view: &ReaderView, row_count: usize) {
        let is_settled = |tombstone: &RowTombstone| {
            tombstone.is_undone() || tombstone.commit().is_some_and(|commit| view.sees(commit))
        };
        let open = &self.hits[self.settled.hit_count..];
        let next = &open[..open.iter().take_while(|(tombstone, _)| is_settled(tombstone)).count()];
        if next.is_empty() {
            return;
        }

        let committed = || next.iter().filter(|(tombstone, _)| !tombstone.is_undone());
        let left = without_rows(self.settled.left.take(), committed().flat_map(|(_, rows)| rows), row_count);
        self.settled = SettledHits {
            hit_count: self.settled.hit_count + next.len(),
            since: committed().filter_map(|(tombstone, _)| tombstone.commit()).fold(self.settled.since, Ts::max),
            is_total: left.as_ref().is_some_and(|left| left.count_set_bits() == 0),
            left,
        };
    }

    fn match_tombstones(
        &mut self,
        batch: &RecordBatch,
        reading: &MemtableRead<'_>,
        fresh: LsnSpan,
        origin: impl Fn(usize) -> RowOrigin,
    ) -> Result<(), ArrowError> {
        let matching = reading.tombstones.matching(fresh, batch.num_rows());
        let times = reading.time.and_then(|time| self.range(batch, reading.schema.position_of(time)?));
        let mut candidates = CandidateRows::try_new(batch, reading.schema, reading.time)?;
        for (_, tombstone) in matching.singly.iter().filter(|(_, tombstone)| tombstone.rows.overlaps(times)) {
            let hits = self.find_hits(tombstone, &mut candidates, batch, reading, &origin)?;
            self.add(tombstone, hits, batch);
        }
        let is_in_time = |tombstone: &RowTombstone| tombstone.rows.overlaps(times);
        if matching.is_by_row && reading.tombstones.has_any(fresh, is_in_time) {
            let mut hits = RowsHit::new();
            reading.tombstones.hits_by_row(fresh, (&mut candidates, 0..batch.num_rows()), &origin, &mut hits)?;
            hits.into_values().for_each(|(tombstone, rows)| self.add(&tombstone, rows, batch));
        }
        Ok(())
    }

    /// The rows that a tombstone may newly hit; `None` if they are too many to be hashed one by one.
    fn find_suspects(
        &mut self,
        tombstone: &RowTombstone,
        candidates: &mut CandidateRows<'_>,
        row_count: usize,
    ) -> Result<Option<Vec<u32>>, ArrowError> {
        let Some(wanted) = tombstone.rows.hashes.as_ref().filter(|wanted| wanted.len() <= row_count) else {
            return Ok(None);
        };
        if self.fingerprints.is_empty() {
            self.fingerprints = candidates.hashes()?.iter().map(|hash| *hash as u32).zip(0..).collect();
            self.fingerprints.sort_unstable();
        }

        let rows_of = |hash: &u128| {
            let sought = *hash as u32;
            let from = &self.fingerprints[self.fingerprints.partition_point(|(own, _)| *own < sought)..];
            from.iter().take_while(move |(own, _)| *own == sought).map(|(_, row)| *row)
        };
        let standing = wanted.iter().flat_map(rows_of).filter(|row| !self.was_deleted(*row, tombstone));
        let mut suspects: Vec<u32> = standing.take(SUSPECTS_MAX + 1).collect();
        if suspects.len() > SUSPECTS_MAX {
            return Ok(None);
        }

        suspects.sort_unstable();
        suspects.dedup();
        Ok(Some(suspects))
    }

    fn add(&mut self, tombstone: &Rc<RowTombstone>, mut rows: Vec<u32>, batch: &RecordBatch) {
        rows.retain(|row| !self.was_deleted(*row, tombstone));
        if !rows.is_empty() {
            // The list began with all rows of the batch, and stays until the flush.
            rows.shrink_to_fit();
            self.last_hit.resize(batch.num_rows(), u32::MAX);
            rows.iter().for_each(|row| self.last_hit[*row as usize] = self.hits.len() as u32);
            self.hits.push((Rc::clone(tombstone), rows));
        }
    }

    /// Whether the tombstone's statement saw the row deleted. A tombstone also names all former versions with the same
    /// values, so the hits of a row that returns to its values would grow quadratically.
    fn was_deleted(&self, row: u32, tombstone: &RowTombstone) -> bool {
        let earlier = self.last_hit.get(row as usize).and_then(|at| self.hits.get(*at as usize));
        earlier.is_some_and(|(earlier, _)| tombstone.follows(earlier))
    }

    pub fn range(&mut self, batch: &RecordBatch, column: usize) -> Option<(i64, i64)> {
        if let Some((_, range)) = self.ranges.iter().find(|(known, _)| *known == column) {
            return *range;
        }
        let range = range_of(batch.columns().get(column)?);
        self.ranges.push((column, range));
        range
    }
}

/// Those of some rows that a tombstone names, and that its statement saw.
fn hits_among(
    rows: Vec<u32>,
    tombstone: &RowTombstone,
    batch: &RecordBatch,
    reading: &MemtableRead<'_>,
    origin: impl Fn(usize) -> RowOrigin,
) -> Result<Vec<u32>, ArrowError> {
    let mut hits = Vec::new();
    for row in rows {
        let single = batch.slice(row as usize, 1);
        let candidate = CandidateRows::try_new(&single, reading.schema, reading.time)?.row(0, origin(row as usize))?;
        if tombstone.saw(candidate.origin) && tombstone.rows.names(&candidate) {
            hits.push(row);
        }
    }
    Ok(hits)
}

/// Takes rows out of a mask. `None` stands for all rows of the batch.
fn without_rows<'a>(
    mask: Option<BooleanBuffer>,
    rows: impl Iterator<Item = &'a u32>,
    row_count: usize,
) -> Option<BooleanBuffer> {
    let mut rows = rows.peekable();
    if rows.peek().is_none() {
        return mask;
    }

    let mut left = BooleanBufferBuilder::new(row_count);
    match &mask {
        Some(mask) => left.append_buffer(mask),
        None => left.append_n(row_count, true),
    }
    rows.for_each(|row| left.set_bit(*row as usize, false));
    Some(left.finish())
}

fn range_of(column: &ArrayRef) -> Option<(i64, i64)> {
    use DataType::{Date32, FixedSizeBinary, Int16, Int32, Int64, Timestamp};
    let is_number = matches!(column.data_type(), Int16 | Int32 | Int64 | Date32 | Timestamp(..) | FixedSizeBinary(16));
    let numbers = is_number.then(|| numbers_of_times(column))?.ok()?;
    min(&numbers).zip(max(&numbers))
}
