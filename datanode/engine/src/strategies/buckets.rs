//! Aggregates over buckets of time, for segments that are sorted by the grouping columns. The rows of one series and
//! bucket are one range, found by a look at times only, and a loop over plain values adds them up. Nothing is hashed
//! per row.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;

use arrow::array::{Array, ArrayRef};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::{DECIMAL256_MAX_PRECISION, DataType};
use meridian_proto::schema::Column;
use meridian_proto::time::bucket_start;

use super::groups::{BucketGroups, GroupStates, SUM_OF_INTEGERS};
use super::measured::{MeasureInput, can_measure};
use super::measured_blocks::MeasuredBlocks;
use super::predicate::SeriesPredicate;
use super::ranges::RowRanges;
use super::row_group::{LoadedColumns, RowGroupScan};
use super::runs::SeriesRuns;
use super::series_filter::SelectedSeries;
use crate::disk::DiskFile;
use crate::error::{EngineError, flaw};
use crate::pace::breathe;
use crate::scan::{BucketMeasure, BucketQuery, TimeGrid, ZoneValue};
use crate::segment::UncachedPages;

/// Whether a search may use this many bytes in total. A row group for whose groups there is no memory is returned as
/// rows, and their reader accounts for its own memory.
pub type GroupMemory = Box<dyn Fn(usize) -> bool>;

/// State of one aggregation over one or several chunks.
pub struct BucketSearch {
    pub buckets: BucketQuery,
    pub(super) predicate: Option<SeriesPredicate>,
    groups: RefCell<BucketGroups>,
    memory: GroupMemory,
    /// The start of the bucket that the last series began in. Most series of a row group begin in the same one.
    first_bucket: Cell<Option<i64>>,
}

/// Cost of the answer for a row group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DecodeCost {
    /// Rows decoded one by one, because no series block's statistics answer for them.
    pub rows: usize,
    pub bytes_read: u64,
}

impl BucketSearch {
    #[must_use]
    pub fn new(buckets: BucketQuery, predicate: Option<SeriesPredicate>, memory: GroupMemory) -> Rc<Self> {
        let groups = RefCell::new(BucketGroups::new(&buckets.measures, buckets.top.is_some()));
        Rc::new(Self { buckets, predicate, groups, memory, first_bucket: Cell::new(None) })
    }

    /// Whether there is memory for the groups of a row group, even if all its keys and buckets are new.
    pub(super) fn has_room(&self, keys: &[ArrayRef], runs: usize, rows: usize, (low, high): (i64, i64)) -> bool {
        let buckets = self.buckets.grid.map_or(1, |grid| (high.abs_diff(low) / grid.width.unsigned_abs().max(1)) + 2);
        let groups = usize::try_from(buckets).unwrap_or(usize::MAX).saturating_mul(runs).min(rows);
        let key_bytes = keys.iter().map(|key| key.get_array_memory_size()).sum();
        (self.memory)(self.groups.borrow().bytes_with(runs, key_bytes, groups))
    }

    /// The groups of all rows that were not returned as rows. `columns`: types of the table's columns.
    ///
    /// # Errors
    /// When a value cannot be converted back to the type of its column.
    pub fn take_states(&self, columns: &[DataType]) -> Result<Option<GroupStates>, EngineError> {
        let mut groups = self.groups.borrow_mut();
        let cut = self.buckets.top.and_then(|top| groups.cut(top).map(|cut| (cut, top)));
        let types: Vec<Option<DataType>> =
            self.buckets.measures.iter().map(|m| value_type(*m, &self.buckets, columns)).collect();
        groups.take(cut, &types).map_err(flaw)
    }

    /// Whether a sum of finite floats has become infinite. Its state would look like that of an infinite value.
    #[must_use]
    pub fn has_overflowed(&self) -> bool {
        self.groups.borrow().has_overflowed()
    }

    pub(super) fn has_buckets(&self, (least, greatest): (i64, i64)) -> bool {
        let (time_min, time_max) = self.buckets.times;
        let first_start = self.buckets.grid.and_then(|grid| bucket_start(least, grid.width, grid.origin));
        let is_covered = first_start.is_none_or(|start| time_min <= start) && greatest <= time_max;
        is_covered && has_buckets(self.buckets.grid, least, greatest)
    }

    /// The number of each key among the groups.
    pub(super) fn key_ids(&self, keys: &[ArrayRef], count: usize) -> Result<Vec<u32>, EngineError> {
        self.groups.borrow_mut().keys(keys, count).map_err(flaw)
    }

    /// Adds rows of several series, which were read one series after the other.
    pub(super) async fn add_rows(
        &self,
        ids: &[u32],
        rows: &[(usize, Range<usize>)],
        times: (i64, i64),
        read: &MeasureInput,
    ) {
        let is_outside = |time: &i64| *time < times.0 || *time > times.1;
        let (mut from, mut added) = (0, 0);
        for (run, rows) in rows {
            let mut range = from..from + rows.len();
            // `add_run` skips rows outside of the times itself, but one by one.
            if [range.start, range.end.wrapping_sub(1)]
                .iter()
                .any(|row| read.firsts().get(*row).is_some_and(is_outside))
            {
                range = within_times(read.firsts(), range, times);
            }
            from += rows.len();
            added += range.len();
            self.add_run(ids[*run], range, times, read);
            if added > 4096 {
                added = 0;
                breathe().await;
            }
        }
    }

    /// Adds rows or series blocks of one series, bucket by bucket. No block may lie in two buckets.
    fn add_run(&self, key: u32, range: Range<usize>, (low, high): (i64, i64), measured: &MeasureInput) {
        let mut groups = self.groups.borrow_mut();
        let times = measured.firsts();
        let mut next = range.start;
        let mut guess = range.len();
        let mut likely_start = self.first_bucket.get();
        while next < range.end {
            let time = times[next];
            if time < low || time > high {
                next += 1;
                continue;
            }
            let (start, bucket) = match self.buckets.grid {
                None => (0, (low, high)),
                Some(grid) => {
                    // A division costs as much as all other work on a series block.
                    let holds_time = |start: &i64| *start <= time && time.abs_diff(*start) < grid.width.unsigned_abs();
                    // Always a bucket: `has_buckets` was checked for every time of the row group.
                    let start = likely_start.filter(holds_time).or_else(|| bucket_start(time, grid.width, grid.origin));
                    if next == range.start {
                        self.first_bucket.set(start);
                    }
                    likely_start = start.and_then(|start| start.checked_add(grid.width));
                    let start = start.unwrap_or(time);
                    (start, (low.max(start), high.min(start + (grid.width - 1))))
                }
            };
            let end = end_of(times, next, range.end, guess, bucket);
            guess = end - next;
            groups.add(key, start, next..end, measured);
            next = end;
        }
    }

    /// Range of times, both ends included, in which rows can still change the result.
    fn open_times(&self) -> (i64, i64) {
        let Some(top) = self.buckets.top else { return (i64::MIN, i64::MAX) };
        let Some(cut) = self.groups.borrow().cut(top) else { return (i64::MIN, i64::MAX) };
        if top.newest {
            return (cut, i64::MAX);
        }
        let width = self.buckets.grid.map_or(i64::MAX, |grid| grid.width);
        (i64::MIN, cut.saturating_add(width - 1))
    }

    /// The part of `times` in which a row group with times from `least` to `greatest` can still change the result.
    pub(super) fn open_within(&self, times: (i64, i64), (least, greatest): (i64, i64)) -> Option<(i64, i64)> {
        let open = self.open_times();
        let (low, high) = (times.0.max(open.0).max(least), times.1.min(open.1).min(greatest));
        (low <= high).then_some((low, high))
    }

    /// Splits a time range in two: the part that holds the wanted buckets if none is empty, and the rest, read only if
    /// one is.
    fn nearest(&self, (low, high): (i64, i64)) -> ((i64, i64), Option<(i64, i64)>) {
        let (Some(top), Some(grid)) = (self.buckets.top, self.buckets.grid) else { return ((low, high), None) };
        let width = i64::try_from(top.count).ok().and_then(|count| count.checked_mul(grid.width));
        let end = if top.newest { high } else { low };
        let Some((width, start)) = width.zip(bucket_start(end, grid.width, grid.origin)) else {
            return ((low, high), None);
        };
        if top.newest {
            let first = start.saturating_add(grid.width).saturating_sub(width).max(low);
            ((first, high), (first > low).then(|| (low, first - 1)))
        } else {
            let last = start.saturating_add(width - 1).min(high);
            ((low, last), (last < high).then(|| (last + 1, high)))
        }
    }
}

/// Type of a measure's values in the result; `None`: a count.
fn value_type(measure: BucketMeasure, buckets: &BucketQuery, columns: &[DataType]) -> Option<DataType> {
    let column_at = |column: usize| columns.get(column).cloned();
    match measure {
        BucketMeasure::Rows | BucketMeasure::Count(_) => None,
        BucketMeasure::Sum(column) => column_at(column).map(|data_type| match data_type {
            DataType::Decimal128(_, scale) => DataType::Decimal256(DECIMAL256_MAX_PRECISION, scale),
            data_type if data_type.is_integer() => SUM_OF_INTEGERS,
            data_type if data_type.is_floating() => DataType::Float64,
            data_type => data_type,
        }),
        BucketMeasure::Min(column) | BucketMeasure::Max(column) => column_at(column),
        BucketMeasure::First(column) | BucketMeasure::Last(column) => column_at(column),
        BucketMeasure::FirstTime | BucketMeasure::LastTime => column_at(buckets.time),
    }
}

/// How a row group is aggregated.
struct AggregationShape<'a> {
    segment_by: Vec<&'a Column>,
    /// Positions of the key's columns in `segment_by`.
    key: Vec<usize>,

    time: &'a Column,

    /// Wanted times, both ends included.
    times: (i64, i64),
    grid: Option<TimeGrid>,
    /// Measures, each with the column that it reads.
    measures: Vec<(BucketMeasure, Option<&'a Column>)>,
}

impl AggregationShape<'_> {
    /// The time, and each measured column once.
    fn columns(&self) -> Vec<Column> {
        let mut columns = vec![self.time.clone()];
        for (_, column) in &self.measures {
            if let Some(column) = column.filter(|column| columns.iter().all(|known| known.id != column.id)) {
                columns.push(column.clone());
            }
        }
        columns
    }

    /// Whether series blocks of this width may lie in one bucket.
    fn holds_blocks(&self, width_us: i64) -> bool {
        self.grid.is_none_or(|grid| grid.width >= width_us)
    }
}

/// Series of a row group, and which of them are wanted.
struct ChosenRuns<'a> {
    runs: &'a SeriesRuns,
    /// One bit per series: whether it is wanted.
    chosen: &'a BooleanBuffer,
    /// Number of each series' key.
    ids: &'a [u32],
}

/// Series blocks and rows from which a row group is added up, each with the run that it belongs to.
#[derive(Default)]
struct AggregationInputs {
    known: Option<MeasureInput>,
    series_blocks: Vec<(usize, Range<usize>)>,
    rows: Vec<(usize, Range<usize>)>,
}

impl<F: DiskFile> RowGroupScan<'_, F> {
    /// Adds the row group to the search's groups; `None` when it must be returned as rows instead.
    pub async fn buckets(&self, search: &BucketSearch) -> Result<Option<DecodeCost>, EngineError> {
        let Some(shape) = self.shape(search) else { return Ok(None) };
        let Some((least, greatest)) = self.reader.row_group(self.row_group).time else { return Ok(None) };
        if !search.has_buckets((least, greatest)) {
            return Ok(None);
        }
        let Some(times) = search.open_within(shape.times, (least, greatest)) else {
            return Ok(Some(DecodeCost::default()));
        };
        let mut loaded = LoadedColumns::default();
        let runs = self.runs(&mut loaded).await?;
        let SelectedSeries { bits: chosen, meets_bounds: true, meets_predicates: true } =
            self.select_series(&runs, search.predicate.as_slice()).await?
        else {
            return Ok(None);
        };
        let count = chosen.count_set_bits();
        if count == 0 {
            return Ok(Some(DecodeCost { rows: 0, bytes_read: loaded.bytes_read }));
        }
        let keys = runs.selected_keys(&shape.key, &chosen).map_err(flaw)?;
        if !search.has_room(&keys, count, self.row_count(), times) {
            return Ok(None);
        }
        let mut ids = vec![0; runs.len()];
        for (run, id) in chosen.set_indices().zip(search.key_ids(&keys, count)?) {
            ids[run] = id;
        }
        let series = ChosenRuns { runs: &runs, chosen: &chosen, ids: &ids };
        let (first, rest) = search.nearest(times);
        let Some(mut rows) = self.add_times(search, &shape, &series, first, &mut loaded).await? else {
            return Ok(None);
        };
        if let Some(rest) = rest.and_then(|rest| search.open_within(rest, (least, greatest))) {
            // Part of the row group is added already, so it cannot be returned as rows any more.
            let more = self.add_times(search, &shape, &series, rest, &mut loaded).await?;
            rows += more.ok_or_else(|| EngineError::Rows("a row of a series has no time".to_owned()))?;
        }
        Ok(Some(DecodeCost { rows, bytes_read: loaded.bytes_read }))
    }

    /// The uncached pages that [`Self::buckets`] is sure to read: none if the search may skip series or times.
    pub fn bucket_pages(&self, search: &BucketSearch) -> UncachedPages {
        let reads_all = search.predicate.is_none() && search.buckets.top.is_none() && self.open_bounds().is_empty();
        let Some(shape) = reads_all.then(|| self.shape(search)).flatten() else { return UncachedPages::default() };
        let width_us = self.reader.series_block_width_us(self.row_group);
        let has_statistics =
            self.reader.time_column() == Some(shape.time.id) && width_us.is_some_and(|width| shape.holds_blocks(width));
        let pages = if has_statistics {
            self.reader.uncached_statistics(self.row_group, &shape.columns())
        } else {
            self.reader.uncached_columns(self.row_group, &shape.columns())
        };
        if self.cache.runs(self.reader, self.row_group).is_some() {
            return pages;
        }
        let keys: Vec<Column> = shape.segment_by.into_iter().cloned().collect();
        pages.union(self.reader.uncached_columns(self.row_group, &keys))
    }

    /// Adds the rows between two times, both included, and returns how many had to be read. `None`: a row has no time,
    /// and nothing was added.
    async fn add_times(
        &self,
        search: &BucketSearch,
        shape: &AggregationShape<'_>,
        series: &ChosenRuns<'_>,
        times: (i64, i64),
        loaded: &mut LoadedColumns,
    ) -> Result<Option<usize>, EngineError> {
        let mut parts = self.parts(shape, series, times, loaded).await?;
        if let Some(hidden) = &self.hidden {
            parts.rows = runs_within(parts.rows, &RowRanges::all_except(self.row_count(), hidden));
        }
        let Some(rows) = self.measured_rows(shape, &parts.rows, loaded).await? else { return Ok(None) };
        if let Some(known) = &parts.known {
            for (run, blocks) in parts.series_blocks {
                search.add_run(series.ids[run], blocks, times, known);
            }
        }
        search.add_rows(series.ids, &parts.rows, times, &rows).await;
        Ok(Some(rows.len()))
    }

    /// Splits the chosen series into series blocks that answer for their rows, and rows that must be read.
    async fn parts(
        &self,
        shape: &AggregationShape<'_>,
        series: &ChosenRuns<'_>,
        times: (i64, i64),
        loaded: &mut LoadedColumns,
    ) -> Result<AggregationInputs, EngineError> {
        let mut parts = AggregationInputs::default();
        let ChosenRuns { runs, chosen, .. } = *series;
        let series = || chosen.set_indices().map(|run| (run, runs.range(run)));
        if let Some(rows) = self.rows_in_window(shape.time, times, &runs.rows_of(chosen), loaded).await? {
            return Ok(AggregationInputs { rows: runs_within(series(), &rows), ..parts });
        }
        let Some(known) = self.measured_blocks(shape).await? else {
            parts.rows.extend(series());
            return Ok(parts);
        };
        let grid = shape.grid.filter(|grid| known.may_be_cut_by(*grid));
        for (run, rows) in series() {
            known.split(
                rows,
                grid,
                times,
                |blocks| parts.series_blocks.push((run, blocks)),
                |rows| {
                    parts.rows.push((run, rows));
                },
            );
        }
        parts.known = known.measured;
        Ok(parts)
    }

    /// The series blocks of the row group with their values of the measures; `None` if it has no blocks.
    async fn measured_blocks(&self, shape: &AggregationShape<'_>) -> Result<Option<MeasuredBlocks>, EngineError> {
        if self.reader.time_column() != Some(shape.time.id) {
            return Ok(None);
        }
        let Some(blocks) = self.reader.series_blocks(self.row_group).await? else { return Ok(None) };
        let Some(times) = self.reader.series_block_statistics(self.row_group, shape.time).await? else {
            return Ok(None);
        };
        let is_wide = shape.holds_blocks(blocks.width_us);
        let columns: Vec<Column> = shape.measures.iter().filter_map(|(_, column)| *column).cloned().collect();
        let columns =
            if is_wide { self.reader.series_block_columns(self.row_group, &columns).await? } else { Vec::new() };
        let mut columns = columns.into_iter();
        let measured: Vec<_> = shape
            .measures
            .iter()
            .map(|(measure, column)| (*measure, column.and_then(|_| columns.next().flatten())))
            .collect();
        MeasuredBlocks::new(blocks, &times, &measured, self.hidden.as_deref())
    }

    /// Reads the measured columns of the given rows, which must ascend. `None`: a row has no time.
    async fn measured_rows(
        &self,
        shape: &AggregationShape<'_>,
        rows: &[(usize, Range<usize>)],
        loaded: &mut LoadedColumns,
    ) -> Result<Option<MeasureInput>, EngineError> {
        let columns = shape.columns();
        let ranges: RowRanges = rows.iter().map(|(_, rows)| rows.clone()).collect();
        let read = match ranges.as_slice() {
            [all] if all.len() == self.row_count() => self.read_whole(&columns, loaded).await?,
            _ => self.read_rows(&columns, &ranges, loaded).await?,
        };
        let place = |column: &Column| columns.iter().position(|known| known.id == column.id);
        let arrays = shape.measures.iter().map(|(_, column)| read.get(place((*column)?)?));
        MeasureInput::of_rows(&read[0], arrays)
    }

    /// All rows of some columns, from their narrow pages where the cache has or takes them.
    async fn read_whole(&self, columns: &[Column], loaded: &mut LoadedColumns) -> Result<Vec<ArrayRef>, EngineError> {
        let (pages, bytes_read) = self.reader.share_pages(self.row_group, columns, &breathe).await?;
        loaded.bytes_read += bytes_read;
        let mut arrays = Vec::with_capacity(pages.len());
        for page in pages {
            arrays.push(page.decode_all()?);
            breathe().await;
        }
        Ok(arrays)
    }

    /// How the search aggregates this row group. `None`: some commits are not visible, the bounds select other rows
    /// than whole series and times, or the segment is not sorted by the grouping columns.
    fn shape(&self, search: &BucketSearch) -> Option<AggregationShape<'_>> {
        // R30.
        if !self.is_all_committed() {
            return None;
        }
        let column = |position: usize| self.schema.columns.get(position);
        let segment_by = self.segment_by()?;
        let place = |position: &usize| {
            let id = column(*position)?.id;
            segment_by.iter().position(|column| column.id == id)
        };
        let key = search.buckets.key.iter().map(place).collect::<Option<_>>()?;
        if search.predicate.iter().flat_map(|predicate| &predicate.columns).any(|column| place(column).is_none()) {
            return None;
        }
        let mut times = (i64::MIN, i64::MAX);
        for bound in self.open_bounds() {
            if bound.column == search.buckets.time {
                let end = |end: &Option<ZoneValue>, open| match end {
                    None => Some(open),
                    Some(ZoneValue::Int(time)) => Some(*time),
                    Some(_) => None,
                };
                times = (times.0.max(end(&bound.min, i64::MIN)?), times.1.min(end(&bound.max, i64::MAX)?));
            } else {
                place(&bound.column)?;
            }
        }
        let measure = |measure: &BucketMeasure| match measure.column() {
            None => Some((*measure, None)),
            Some(at) => {
                let column = column(at)?;
                can_measure(*measure, &column.sql_type.arrow()).then_some((*measure, Some(column)))
            }
        };
        let measures = search.buckets.measures.iter().map(measure).collect::<Option<_>>()?;
        let (time, grid) = (column(search.buckets.time)?, search.buckets.grid);
        Some(AggregationShape { key, time, times, segment_by, grid, measures })
            .filter(|shape| shape.segment_by.iter().all(|known| known.id != time.id))
    }
}

/// The parts of some runs' rows that lie within `wanted`. The rows must ascend.
fn runs_within(
    runs: impl IntoIterator<Item = (usize, Range<usize>)>,
    wanted: &RowRanges,
) -> Vec<(usize, Range<usize>)> {
    let mut rest = wanted.as_slice();
    let mut parts = Vec::with_capacity(rest.len());
    for (run, rows) in runs {
        rest = &rest[rest.iter().take_while(|range| range.end <= rows.start).count()..];
        for range in rest.iter().take_while(|range| range.start < rows.end) {
            parts.push((run, range.start.max(rows.start)..range.end.min(rows.end)));
        }
    }
    parts
}

/// Whether the grid has a bucket for every time from the least to the greatest. Infinite times have buckets of their
/// own, which are not handled here.
fn has_buckets(grid: Option<TimeGrid>, least: i64, greatest: i64) -> bool {
    let Some(grid) = grid else { return true };
    let start = |time| bucket_start(time, grid.width, grid.origin);
    let is_finite = least != i64::MIN && greatest != i64::MAX;
    is_finite && start(least).is_some() && start(greatest).is_some_and(|start| start.checked_add(grid.width).is_some())
}

/// Rows of the range that may lie between two times; exactly those if the times ascend.
fn within_times(times: &[i64], range: Range<usize>, (low, high): (i64, i64)) -> Range<usize> {
    let within = &times[range.clone()];
    if (low == i64::MIN && high == i64::MAX) || are_all_within(within, low, high) || !within.is_sorted() {
        return range;
    }
    let start = range.start + within.partition_point(|time| *time < low);
    let end = range.start + within.partition_point(|time| *time <= high);
    start..end.max(start)
}

/// End of the rows from `from` on that lie in the same bucket. Buckets mostly have equal
/// numbers of rows, so `guess`, the size of the previous bucket, is tried first.
fn end_of(times: &[i64], from: usize, end: usize, guess: usize, (first, last): (i64, i64)) -> usize {
    let within = &times[from..end];
    let is_in = |time: &i64| (first..=last).contains(time);
    if let Some(candidates) = within.get(..guess)
        && within.get(guess).is_none_or(|time| !is_in(time))
        && candidates.last().is_some_and(is_in)
        && are_all_within(candidates, first, last)
    {
        return from + guess;
    }
    // Times are mostly sorted. An end that comes too early would only split the bucket's rows.
    let count = within.partition_point(is_in);
    if count > 0 && are_all_within(&within[..count], first, last) {
        return from + count;
    }
    from + within.iter().position(|time| !is_in(time)).unwrap_or(within.len())
}

/// Whether all times surely lie in a range with both ends. Sign bits replace comparisons, so the loop is vectorised.
fn are_all_within(times: &[i64], first: i64, last: i64) -> bool {
    times.iter().fold(0, |signs, time| signs | time.wrapping_sub(first) | last.wrapping_sub(*time)) >= 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_ends_where_its_times_do_whatever_was_guessed() {
        let times = [1, 2, 3, 10, 11, 30, 5];
        for guess in 1..9 {
            assert_eq!(end_of(&times, 0, 7, guess, (0, 9)), 3, "{guess}");
            assert_eq!(end_of(&times, 3, 7, guess, (10, 19)), 5, "{guess}");
            assert_eq!(end_of(&times, 5, 7, guess, (30, 39)), 6, "{guess}");
            assert_eq!(end_of(&times, 6, 7, guess, (0, 9)), 7, "{guess}");
        }
    }

    #[test]
    fn ascending_times_are_cut_and_others_left_whole() {
        assert_eq!(within_times(&[1, 2, 2, 3, 9], 0..5, (2, 3)), 1..4);
        assert_eq!(within_times(&[1, 2, 2, 3, 9], 1..3, (4, 8)), 3..3);
        assert_eq!(within_times(&[3, 2, 1], 0..3, (2, 2)), 0..3);
    }

    #[test]
    fn a_grid_has_no_bucket_at_the_ends_of_time() {
        let grid = Some(TimeGrid { width: 10, origin: 0 });
        assert!(has_buckets(grid, -5, 5));
        assert!(!has_buckets(grid, i64::MIN, 5));
        assert!(!has_buckets(grid, 0, i64::MAX - 1));
        assert!(has_buckets(None, i64::MIN, i64::MAX));
    }
}
