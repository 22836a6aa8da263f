//! Batches of the two sides of a join of series, cut into runs of rows with one key. Keys are compared once for each
//! run, and times as plain integers.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch, UInt32Array};
use arrow::buffer::{BooleanBuffer, NullBuffer, ScalarBuffer};
use arrow::compute::{SortOptions, cast, partition, take};
use arrow::datatypes::{DataType, Int64Type, Schema};
use arrow::row::{Row, RowConverter, Rows, SortField};
use datafusion::common::{JoinType, Result, internal_err};
use datafusion::physical_expr::PhysicalExpr;
use meridian_proto::rows::batch_bytes;

use super::condition::{PartnerChoice, PartnerCount, SeriesCondition, TimeEdge};

/// Reads the keys and times of both sides.
pub(super) struct JoinKeyReader {
    pub on: Arc<SeriesCondition>,
    converter: RowConverter,
}

/// The runs of a batch.
pub(super) struct KeyRuns {
    pub ranges: Vec<Range<usize>>,
    /// The key of each run, as one array for each of its columns.
    pub values: Vec<ArrayRef>,
    keys: Rows,
    /// The runs whose key has no NULL.
    whole: Option<NullBuffer>,
}

pub(super) struct OuterRows {
    pub batch: RecordBatch,
    pub bytes: usize,
    pub runs: KeyRuns,
    /// The least and the greatest time of each row's partners. `from` is the greater one if an edge is NULL.
    pub from: Vec<i64>,
    pub to: Vec<i64>,
}

/// Inner rows, with all rows of their series that an outer row may need.
pub(super) struct InnerRows {
    pub batch: RecordBatch,
    pub bytes: usize,
    pub runs: KeyRuns,
    times: Option<ScalarBuffer<i64>>,
}

impl JoinKeyReader {
    pub(super) fn try_new(on: Arc<SeriesCondition>, outer: &Schema) -> Result<Self> {
        let mut types = on.keys.iter().map(|(key, _)| key.data_type(outer)).collect::<Result<Vec<_>>>()?;
        if types.is_empty() {
            types.push(DataType::Boolean);
        }
        let options = SortOptions { descending: false, nulls_first: false };
        let fields = types.into_iter().map(|data_type| SortField::new_with_options(data_type, options)).collect();
        Ok(Self { on, converter: RowConverter::new(fields)? })
    }

    pub(super) fn outer(&self, batch: RecordBatch) -> Result<OuterRows> {
        let runs = self.runs(self.on.keys.iter().map(|(key, _)| key), &batch)?;
        let (mut from, mut to) = (vec![i64::MIN; batch.num_rows()], vec![i64::MAX; batch.num_rows()]);
        let times_at = |edge: &Option<TimeEdge>| edge.as_ref().map(|edge| times_of(&edge.time, &batch)).transpose();
        let starts = times_at(&self.on.from)?;
        let ends = if self.on.equal_time().is_some() { starts.clone() } else { times_at(&self.on.to)? };
        let mut empty = Vec::new();
        for (edge, times, step, edges) in [(&self.on.from, starts, 1, &mut from), (&self.on.to, ends, -1, &mut to)] {
            let (Some(edge), Some(times)) = (edge, times) else { continue };
            let step = if edge.is_included { 0 } else { step };
            for (row, time) in times.iter().enumerate() {
                match time.and_then(|time| time.checked_add(step)) {
                    Some(time) => edges[row] = time,
                    None => empty.push(row),
                }
            }
        }
        for row in empty {
            (from[row], to[row]) = (i64::MAX, i64::MIN);
        }
        Ok(OuterRows { bytes: batch_bytes(&batch) + 2 * size_of_val(from.as_slice()), batch, runs, from, to })
    }

    pub(super) fn inner(&self, batch: RecordBatch) -> Result<InnerRows> {
        let times = self.on.time.as_ref().map(|time| times_of(time, &batch)).transpose()?;
        if times.as_ref().is_some_and(|times| times.null_count() > 0) {
            return internal_err!("an inner row of a join of series has no time");
        }
        let (runs, times) = (self.inner_runs(&batch)?, times.map(|times| times.values().clone()));
        Ok(InnerRows { bytes: batch_bytes(&batch), batch, runs, times })
    }

    pub(super) fn inner_runs(&self, batch: &RecordBatch) -> Result<KeyRuns> {
        self.runs(self.on.keys.iter().map(|(_, key)| key), batch)
    }

    fn runs<'a>(&self, keys: impl Iterator<Item = &'a Arc<dyn PhysicalExpr>>, batch: &RecordBatch) -> Result<KeyRuns> {
        let rows = batch.num_rows();
        let mut columns = keys.map(|key| key.evaluate(batch)?.into_array(rows)).collect::<Result<Vec<_>>>()?;
        if columns.is_empty() {
            // Without keys all rows are one series.
            columns.push(Arc::new(BooleanArray::new(BooleanBuffer::new_unset(rows), None)));
        }
        let ranges = partition(&columns)?.ranges();
        let starts = UInt32Array::from_iter_values(ranges.iter().map(|range| range.start as u32));
        let values = columns.iter().map(|column| take(column, &starts, None)).collect::<Result<Vec<_>, _>>()?;
        let keys = self.converter.convert_columns(&values)?;
        if !keys.iter().is_sorted() {
            return internal_err!("the rows of a join of series are not sorted");
        }
        let whole = values.iter().fold(None, |whole, column| NullBuffer::union(whole.as_ref(), column.nulls()));
        Ok(KeyRuns { ranges, values, keys, whole })
    }

    /// The partners of an outer row among the inner rows of one series. The search begins at `near`, and leaves it
    /// where it has ended: neighbouring outer rows mostly have neighbouring times.
    pub(super) fn partners(
        &self,
        (outer, row): (&OuterRows, usize),
        (inner, series): (&InnerRows, &Range<usize>),
        near: &mut usize,
    ) -> Range<usize> {
        let (mut start, mut end) = (0, series.len());
        if let Some(times) = &inner.times {
            let (times, from, to) = (&times[series.clone()], outer.from[row], outer.to[row]);
            if self.on.from.is_some() {
                start = seek(times, *near, |time| time < from);
                *near = start;
            }
            if self.on.to.is_some() {
                end = seek(times, *near, |time| time <= to);
                *near = end;
            }
            if from > to {
                end = start;
            }
        }
        let needs_one = self.on.filter.is_none() && matches!(self.on.kind, JoinType::LeftSemi | JoinType::LeftAnti);
        let between = series.start + start..series.start + end.max(start);
        match (self.on.partners, &inner.times) {
            _ if between.is_empty() => between,
            (PartnerChoice::Earliest | PartnerChoice::Latest, Some(times)) => self.nearest(between, times),
            _ if needs_one => between.start..between.start + 1,
            _ => between,
        }
    }

    /// The earliest or the latest of some rows of one series, of which there is at least one.
    #[inline]
    fn nearest(&self, rows: Range<usize>, times: &[i64]) -> Range<usize> {
        let PartnerCount { rows: count, has_ties } = self.on.count;
        let count = count.min(rows.len());
        let times = &times[rows.clone()];

        if self.on.partners == PartnerChoice::Latest {
            let first = times.len() - count;
            let first = if has_ties { seek(times, first, |time| time < times[first]) } else { first };
            rows.start + first..rows.end
        } else {
            let count = if has_ties { seek(times, count, |time| time <= times[count - 1]) } else { count };
            rows.start..rows.start + count
        }
    }
}

impl KeyRuns {
    pub(super) fn key(&self, run: usize) -> Row<'_> {
        self.keys.row(run)
    }

    /// Whether the key of a run can equal another.
    pub(super) fn is_whole(&self, run: usize) -> bool {
        self.whole.as_ref().is_none_or(|whole| whole.is_valid(run))
    }
}

fn times_of(time: &Arc<dyn PhysicalExpr>, batch: &RecordBatch) -> Result<Int64Array> {
    let times = time.evaluate(batch)?.into_array(batch.num_rows())?;
    Ok(cast(&times, &DataType::Int64)?.as_primitive::<Int64Type>().clone())
}

/// The number of sorted times that are `is_before`, found by steps from `near` that double.
fn seek(times: &[i64], near: usize, is_before: impl Fn(i64) -> bool) -> usize {
    let near = near.min(times.len());
    let (mut low, mut high, mut step) = (near, near, 1);
    while low > 0 && !is_before(times[low - 1]) {
        (low, high, step) = (low.saturating_sub(step), low - 1, step * 2);
    }
    while high < times.len() && is_before(times[high]) {
        (low, high, step) = (high + 1, (high + step).min(times.len()), step * 2);
    }
    low + times[low..high].partition_point(|time| is_before(*time))
}

#[cfg(test)]
mod tests {
    use super::seek;

    #[test]
    fn a_search_finds_the_same_place_from_anywhere() {
        let times: Vec<i64> = (0..40).map(|row| row / 3 * 2).collect();
        for (near, edge) in (0..45).flat_map(|near| (-1..30).map(move |edge| (near, edge))) {
            assert_eq!(seek(&times, near, |time| time < edge), times.partition_point(|time| *time < edge));
        }
        assert_eq!(seek(&[], 3, |_| true), 0);
    }
}
