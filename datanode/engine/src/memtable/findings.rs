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
use crate::tombstone_list::{LsnSpan, RowsHit, TombstoneList};
use crate::visibility::ReaderView;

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
    /// The low bits of the rows' hashes, sorted. They rule out most tombstones without hashing the rows again.
    fingerprints: Vec<u32>,
    /// The commit from which on no row is left. Each UPDATE of a whole table leaves such batches until the flush, and
    /// matching them with all later tombstones would make every further one slower.
    deleted_at: Option<Ts>,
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
        if self.deleted_at.is_none() {
            self.deleted_at = self.find_last_deletion();
        }
        if self.deleted_at.is_some_and(|commit| reading.view.sees(commit)) {
            return Ok(Some(BooleanBuffer::new_unset(batch.num_rows())));
        }

        let fresh = LsnSpan { after: self.upto, upto: reading.tombstones.newest() };
        if fresh.after < fresh.upto {
            self.match_tombstones(batch, reading, fresh, origin)?;
            self.upto = fresh.upto;
        }
        let mut seen = self.hits.iter().filter(|(tombstone, _)| tombstone.is_seen(reading.view)).peekable();
        if seen.peek().is_none() {
            return Ok(None);
        }
        let mut left = BooleanBufferBuilder::new(batch.num_rows());
        left.append_n(batch.num_rows(), true);
        seen.flat_map(|(_, rows)| rows).for_each(|row| left.set_bit(*row as usize, false));
        Ok(Some(left.finish()))
    }

    /// `None` unless committed tombstones are known to hit all rows.
    fn find_last_deletion(&self) -> Option<Ts> {
        let mut last = None;
        for at in &self.last_hit {
            let (tombstone, _) = self.hits.get(*at as usize)?;
            last = last.max(Some(tombstone.commit()?));
        }
        last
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
            if let Some(wanted) = tombstone.rows.hashes.as_ref().filter(|wanted| wanted.len() <= batch.num_rows()) {
                if self.fingerprints.is_empty() {
                    self.fingerprints = candidates.hashes()?.iter().map(|hash| *hash as u32).collect();
                    self.fingerprints.sort_unstable();
                }
                if wanted.iter().all(|hash| self.fingerprints.binary_search(&(*hash as u32)).is_err()) {
                    continue;
                }
            }
            self.add(tombstone, candidates.hits(tombstone, &origin)?, batch);
        }
        let is_in_time = |tombstone: &RowTombstone| tombstone.rows.overlaps(times);
        if matching.is_by_row && reading.tombstones.has_any(fresh, is_in_time) {
            let mut hits = RowsHit::new();
            reading.tombstones.hits_by_row(fresh, (&mut candidates, 0..batch.num_rows()), &origin, &mut hits)?;
            hits.into_values().for_each(|(tombstone, rows)| self.add(&tombstone, rows, batch));
        }
        Ok(())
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

fn range_of(column: &ArrayRef) -> Option<(i64, i64)> {
    use DataType::{Date32, FixedSizeBinary, Int16, Int32, Int64, Timestamp};
    let is_number = matches!(column.data_type(), Int16 | Int32 | Int64 | Date32 | Timestamp(..) | FixedSizeBinary(16));
    let numbers = is_number.then(|| numbers_of_times(column))?.ok()?;
    min(&numbers).zip(max(&numbers))
}
