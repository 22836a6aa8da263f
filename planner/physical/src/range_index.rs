//! Finds the left rows of a join whose ranges may overlap that of a right row. A single value is a range, too. The
//! search may name further rows, so the join still tests its filter.

use std::ops::Range;

use arrow::array::{Array, Int64Array, RecordBatch};
use datafusion::common::Result;
use meridian_fragment::join::JoinExprRef;

use crate::order_numbers::order_numbers;

/// The two ends of each row's range, both included.
#[derive(Clone, Debug)]
pub(crate) struct RangeExprs {
    pub first: JoinExprRef,
    pub last: JoinExprRef,
}

/// The ranges of a batch, as numbers in the order of their values.
pub(crate) struct RowRanges {
    firsts: Int64Array,
    lasts: Int64Array,
}

/// Ranges by the magnitude of their lengths. Those of one class that reach a value all begin shortly before it.
#[derive(Debug)]
pub(crate) struct RangeIndex {
    pub classes: Vec<LengthClass>,
}

#[derive(Debug)]
pub(crate) struct LengthClass {
    length_max: i128,
    /// The ranges, sorted by their first values.
    pub ranges: Vec<IndexedRange>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct IndexedRange {
    first: i64,
    pub last: i64,
    pub row: u32,
}

impl RangeExprs {
    pub(crate) fn evaluate(&self, rows: &RecordBatch) -> Result<RowRanges> {
        let numbers = |end: &JoinExprRef| order_numbers(&end.evaluate(rows)?.into_array(rows.num_rows())?);
        let firsts = numbers(&self.first)?;
        let lasts = if self.first.eq(&self.last) { firsts.clone() } else { numbers(&self.last)? };
        Ok(RowRanges { firsts, lasts })
    }
}

impl RowRanges {
    /// Ranges that overlap all others.
    pub(crate) fn widest(count: usize) -> Self {
        Self { firsts: Int64Array::from_value(i64::MIN, count), lasts: Int64Array::from_value(i64::MAX, count) }
    }

    /// The first and the last value of a row; `None` if one is NULL.
    pub(crate) fn of(&self, row: usize) -> Option<(i64, i64)> {
        if self.firsts.is_null(row) || self.lasts.is_null(row) {
            return None;
        }
        Some((self.firsts.value(row), self.lasts.value(row)))
    }
}

impl RangeIndex {
    pub(crate) fn new(ranges: &RowRanges) -> Self {
        let mut by_magnitude = vec![Vec::new(); u64::BITS as usize + 1];
        for row in 0..ranges.firsts.len() {
            let Some((first, last)) = ranges.of(row) else { continue };
            let magnitude = last.max(first).abs_diff(first).checked_ilog2().map_or(0, |bits| bits as usize + 1);
            by_magnitude[magnitude].push(IndexedRange { first, last, row: row as u32 });
        }
        Self { classes: by_magnitude.into_iter().filter_map(LengthClass::new).collect() }
    }
}

impl LengthClass {
    fn new(mut ranges: Vec<IndexedRange>) -> Option<Self> {
        let length_max = ranges.iter().map(|range| i128::from(range.last) - i128::from(range.first)).max()?;
        ranges.sort_unstable_by_key(|range| range.first);
        Some(Self { length_max, ranges })
    }

    /// The positions of the ranges that begin at `last` or earlier, and may reach `first`.
    pub(crate) fn candidates(&self, first: i64, last: i64) -> Range<usize> {
        let earliest = i128::from(first) - self.length_max;
        let start = self.ranges.partition_point(|range| i128::from(range.first) < earliest);
        start..start + self.ranges[start..].partition_point(|range| range.first <= last)
    }
}
