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
use meridian_proto::{ColumnId, Lsn};

use crate::deletion::{Candidates, Deletion, Origin};
use crate::deletion_list::{DeletionList, RowsHit, Span};
use crate::index::Sought;
use crate::scan::Bound;
use crate::visibility::View;

/// One read of a chunk's rows in memory.
pub struct Reading<'a> {
    pub view: &'a View,
    pub columns: &'a [usize],
    /// Ranges of values, for pruning only.
    pub bounds: &'a [Bound],
    /// Values of indexed columns, for pruning only.
    pub sought: Option<&'a Sought>,
    /// Number of rows that indexes have spared the reader.
    pub skipped: Cell<usize>,
    pub deletions: &'a DeletionList,
    pub schema: &'a TableSchema,
    pub time: Option<ColumnId>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Findings {
    /// Least and greatest value by the column's position; `None` if the column has no integers, times or uuids.
    ranges: Vec<(usize, Option<(i64, i64)>)>,
    /// LSN of the last tombstone that was matched with the batch.
    upto: Lsn,
    hits: Vec<(Rc<Deletion>, Vec<u32>)>,
    /// For each row, the index of its last entry in `hits`. Empty without hits.
    last_hit: Vec<u32>,
    /// The low bits of the rows' hashes, sorted. They rule out most tombstones without hashing the rows again.
    fingerprints: Vec<u32>,
}

impl Findings {
    pub fn may_match(&mut self, batch: &RecordBatch, bounds: &[Bound]) -> bool {
        bounds.iter().all(|bound| self.range(batch, bound.column).is_none_or(|range| !bound.excludes_times(range)))
    }

    /// Mask of the rows that are not deleted for this reader; `None`: none is deleted.
    pub fn left(
        &mut self,
        batch: &RecordBatch,
        reading: &Reading<'_>,
        origin: impl Fn(usize) -> Origin,
    ) -> Result<Option<BooleanBuffer>, ArrowError> {
        let fresh = Span { after: self.upto, upto: reading.deletions.newest() };
        if fresh.after < fresh.upto {
            self.match_deletions(batch, reading, fresh, origin)?;
            self.upto = fresh.upto;
        }
        let mut seen = self.hits.iter().filter(|(deletion, _)| deletion.is_seen(reading.view)).peekable();
        if seen.peek().is_none() {
            return Ok(None);
        }
        let mut left = BooleanBufferBuilder::new(batch.num_rows());
        left.append_n(batch.num_rows(), true);
        seen.flat_map(|(_, rows)| rows).for_each(|row| left.set_bit(*row as usize, false));
        Ok(Some(left.finish()))
    }

    fn match_deletions(
        &mut self,
        batch: &RecordBatch,
        reading: &Reading<'_>,
        fresh: Span,
        origin: impl Fn(usize) -> Origin,
    ) -> Result<(), ArrowError> {
        let matching = reading.deletions.matching(fresh, batch.num_rows());
        let times = reading.time.and_then(|time| self.range(batch, reading.schema.position_of(time)?));
        let mut candidates = Candidates::try_new(batch, reading.schema, reading.time)?;
        for (_, deletion) in matching.singly.iter().filter(|(_, deletion)| deletion.rows.overlaps(times)) {
            if let Some(wanted) = deletion.rows.hashes.as_ref().filter(|wanted| wanted.len() <= batch.num_rows()) {
                if self.fingerprints.is_empty() {
                    self.fingerprints = candidates.hashes()?.iter().map(|hash| *hash as u32).collect();
                    self.fingerprints.sort_unstable();
                }
                if wanted.iter().all(|hash| self.fingerprints.binary_search(&(*hash as u32)).is_err()) {
                    continue;
                }
            }
            self.add(deletion, candidates.hits(deletion, &origin)?, batch);
        }
        let is_in_time = |deletion: &Deletion| deletion.rows.overlaps(times);
        if matching.is_by_row && reading.deletions.has_any(fresh, is_in_time) {
            let mut hits = RowsHit::new();
            reading.deletions.hits_by_row(fresh, (&mut candidates, 0..batch.num_rows()), &origin, &mut hits)?;
            hits.into_values().for_each(|(deletion, rows)| self.add(&deletion, rows, batch));
        }
        Ok(())
    }

    fn add(&mut self, deletion: &Rc<Deletion>, mut rows: Vec<u32>, batch: &RecordBatch) {
        rows.retain(|row| !self.was_gone(*row, deletion));
        if !rows.is_empty() {
            // The list began with all rows of the batch, and stays until the flush.
            rows.shrink_to_fit();
            self.last_hit.resize(batch.num_rows(), u32::MAX);
            rows.iter().for_each(|row| self.last_hit[*row as usize] = self.hits.len() as u32);
            self.hits.push((Rc::clone(deletion), rows));
        }
    }

    /// Whether the tombstone's statement saw the row deleted. A tombstone also names all former versions with the same
    /// values, so the hits of a row that returns to its values would grow quadratically.
    fn was_gone(&self, row: u32, deletion: &Deletion) -> bool {
        let earlier = self.last_hit.get(row as usize).and_then(|at| self.hits.get(*at as usize));
        earlier.is_some_and(|(earlier, _)| deletion.follows(earlier))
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
