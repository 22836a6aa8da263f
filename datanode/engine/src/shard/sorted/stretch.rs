//! Stretches of sorted rows that were read, and how they become batches.

use std::ops::Range;
use std::rc::Rc;

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;

use crate::nulls::interleave_rows;
use crate::order::{KeyRows, SortKeyEncoder};

/// Average length from which on stretches are passed on as slices. Shorter ones are copied together, since a plan works
/// batch by batch: an aggregate over 4000 short series took three times as long for slices of 1000 rows.
const SLICE_ROWS: usize = 4096;
/// Average length from which on it is faster to copy stretches as a whole than row by row.
const RUN_ROWS: usize = 8;

/// A row's sort key as bytes, or only its beginning where the rest is unknown.
pub(super) type SortKeyBytes = Box<[u8]>;

/// Sorted rows of one source.
pub(super) struct SortedStretch {
    batch: Rc<RecordBatch>,
    /// Rows that were not taken yet.
    rows: Range<usize>,
    first: SortKeyBytes,
    last: SortKeyBytes,
    /// Keys of the rows from `keys_from` on, once a position among them had to be found.
    keys: Option<KeyRows>,
    keys_from: usize,
    /// Estimated memory of the rows.
    pub bytes: usize,
}

/// Rows for the next batch.
pub(super) struct OutputSlice {
    batch: Rc<RecordBatch>,
    pub rows: Range<usize>,
}

impl SortedStretch {
    /// One stretch for each of the ranges, none of which may be empty.
    pub fn of(batch: RecordBatch, ranges: &[Range<usize>], keys: &SortKeyEncoder) -> Result<Vec<Self>, ArrowError> {
        let borders = ranges.iter().flat_map(|rows| [rows.start as u32, rows.end as u32 - 1]);
        let borders = keys.of_rows(&batch, &UInt32Array::from_iter_values(borders))?;
        let bytes = batch.get_array_memory_size() / batch.num_rows().max(1);
        let batch = Rc::new(batch);
        let stretch = |(at, rows): (usize, &Range<usize>)| Self {
            batch: Rc::clone(&batch),
            rows: rows.clone(),
            first: borders.bytes(2 * at).into(),
            last: borders.bytes(2 * at + 1).into(),
            keys: None,
            keys_from: rows.start,
            bytes: bytes * rows.len(),
        };
        Ok(ranges.iter().enumerate().map(stretch).collect())
    }

    pub fn is_at_end(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn last_key(&self) -> &SortKeyBytes {
        &self.last
    }

    /// Least key of the rows that were not taken yet.
    pub fn least_key(&self) -> SortKeyBytes {
        match &self.keys {
            Some(keys) => keys.bytes(self.rows.start - self.keys_from).into(),
            None => self.first.clone(),
        }
    }

    /// Takes the rows that do not come after `other`. The first row is known not to, so at least one is taken.
    pub async fn take_upto(
        &mut self,
        other: Option<&SortKeyBytes>,
        keys: &SortKeyEncoder,
    ) -> Result<OutputSlice, ArrowError> {
        let end = match other {
            Some(other) if self.last > *other => self.end_upto(other, keys).await?,
            _ => self.rows.end,
        };
        let rows = self.rows.start..end;
        self.rows.start = end;
        Ok(OutputSlice { batch: Rc::clone(&self.batch), rows })
    }

    /// End of the rows that do not come after `other`, found by doubling steps.
    async fn end_upto(&mut self, other: &SortKeyBytes, keys: &SortKeyEncoder) -> Result<usize, ArrowError> {
        if self.keys.is_none() {
            self.keys_from = self.rows.start;
            let rows = self.batch.slice(self.rows.start, self.rows.len());
            self.keys = Some(keys.of(&rows).await?);
        }
        let Some(keys) = &self.keys else { return Ok(self.rows.end) };
        let is_upto = |row: usize| keys.bytes(row - self.keys_from) <= other.as_ref();
        let (mut known, mut step) = (self.rows.start, 1);
        while known + step < self.rows.end && is_upto(known + step) {
            known += step;
            step *= 2;
        }
        let mut end = (known + step).min(self.rows.end);
        while end - known > 1 {
            let middle = known + (end - known) / 2;
            if is_upto(middle) { known = middle } else { end = middle }
        }
        Ok(end)
    }
}

/// The rows as batches: slices if stretches are long, otherwise one copy of all rows. All batches have this schema
/// already.
pub(super) fn gathered(schema: &SchemaRef, taken: &[OutputSlice]) -> Result<Vec<RecordBatch>, ArrowError> {
    let count: usize = taken.iter().map(|taken| taken.rows.len()).sum();
    if count >= taken.len() * RUN_ROWS {
        let slice = |taken: &OutputSlice| taken.batch.slice(taken.rows.start, taken.rows.len());
        let slices: Vec<RecordBatch> = taken.iter().map(slice).collect();
        let is_long = count >= taken.len() * SLICE_ROWS;
        return if is_long || slices.len() == 1 { Ok(slices) } else { Ok(vec![concat_batches(schema, &slices)?]) };
    }
    let mut batches: Vec<&Rc<RecordBatch>> = Vec::new();
    let mut rows = Vec::with_capacity(count);
    for OutputSlice { batch, rows: range } in taken {
        let place = batches.iter().rposition(|known| Rc::ptr_eq(known, batch)).unwrap_or_else(|| {
            batches.push(batch);
            batches.len() - 1
        });
        rows.extend(range.clone().map(|row| (place, row)));
    }
    let batches: Vec<&RecordBatch> = batches.into_iter().map(AsRef::as_ref).collect();
    Ok(vec![interleave_rows(schema, &batches, &rows)?])
}
