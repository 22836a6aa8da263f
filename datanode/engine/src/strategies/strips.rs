//! How a row group is sorted relative to a requested order. The rows of one series lie together, sorted by time: a
//! strip in the requested order, or in its reverse. Strips are taken in the order of their keys. So a reader takes one
//! after another, and no more of the current strip than it wants.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use arrow::array::{
    ArrayRef, AsArray, BinaryArray, FixedSizeBinaryArray, Int32Array, Int64Array, StringArray, UInt32Array,
};
use arrow::compute::{cast, take};
use arrow::datatypes::{DataType, Int64Type};
use meridian_proto::schema::Column;

use super::predicate::SeriesPredicate;
use super::ranges::RowRanges;
use super::row_group::{LoadedColumns, MatchedRows, RowGroupScan};
use super::runs::{SeriesRuns, integers};
use crate::disk::DiskFile;
use crate::error::{EngineError, flaw};
use crate::order::{KeyRows, SortKeyEncoder};
use crate::scan::{SortColumn, ZoneValue};
use crate::statistics::{KnownValue, RowSetStatistics};

/// A requested order.
pub struct SortedBy {
    pub columns: Vec<SortColumn>,
    /// Sort keys of the batches that are read.
    pub keys: SortKeyEncoder,
}

/// Order of a strip's rows, relative to the requested one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StripOrder {
    Sorted,
    Reversed,
    Unsorted,
}

/// The strips of a row group that were not taken yet.
pub struct SortedStrips {
    runs: Rc<SeriesRuns>,
    /// Rows that may be wanted; `None`: all.
    within: Option<RowRanges>,
    /// Runs of the directory in the requested order.
    order: Vec<u32>,
    /// Lower bound of each run's sort keys; equal for the runs of one strip.
    bounds: KeyRows,
    /// Position of the next strip in `order`.
    next: usize,
    /// Remaining rows of a strip that was taken in part.
    begun: Option<Range<usize>>,
    strip_order: StripOrder,
    /// Whether the order ends with the time, so that rows of one strip have different keys.
    is_by_time: bool,
}

/// Rows to read together.
pub struct StripLoad {
    pub rows: RowRanges,
    pub strip_order: StripOrder,
    /// Whether the strips are in reverse order in the file.
    pub is_backwards: bool,
    /// Number of rows of each strip, in the order of the file.
    pub strip_rows: Vec<usize>,
}

impl<F: DiskFile> RowGroupScan<'_, F> {
    /// Lower bound of the row group's sort keys, from its zone maps; empty where they prove nothing.
    pub fn least_key(&self, wanted: &SortedBy) -> Result<Box<[u8]>, EngineError> {
        let statistics = self.reader.statistics(self.row_group);
        let mut ends = Vec::new();
        for by in &wanted.columns {
            let Some(column) = self.schema.columns.get(by.column) else { break };
            let known = statistics.column(column).filter(|known| known.nulls == 0 || !by.nulls_first);
            let Some(KnownValue::Value(end)) = known.map(|known| if by.descending { known.max } else { known.min })
            else {
                break;
            };
            let Some(end) = array_of(&end, column) else { break };
            ends.push(end);
        }
        if ends.is_empty() {
            return Ok(Box::default());
        }
        Ok(wanted.keys.beginnings(&ends).map_err(flaw)?.bytes(0).into())
    }

    /// The visible rows of a load that may lie within the bounds.
    pub async fn rows_of(
        &self,
        load: &StripLoad,
        strips: &SortedStrips,
        columns: &[Column],
    ) -> Result<MatchedRows, EngineError> {
        // If the table has dropped a column of the directory, `strips.runs` has no keys.
        let known = self.segment_by().is_some().then_some(&strips.runs);
        self.rows_among(load.rows.clone(), columns, &[], known).await
    }

    /// The strips of the series within the bounds. `None`: the rows do not form strips of this order. `times`: whether
    /// times descend within a series; `None` when they are not sorted.
    pub async fn strips(
        &self,
        wanted: &SortedBy,
        times: Option<bool>,
        predicates: &[SeriesPredicate],
    ) -> Result<Option<SortedStrips>, EngineError> {
        let segment_by: Vec<&Column> = self.segment_by().unwrap_or_default();
        let Some((places, time)) = self.places(wanted, &segment_by) else { return Ok(None) };
        let runs = match self.segment_by() {
            Some(_) => self.runs(&mut LoadedColumns::default()).await?,
            // The table has dropped a column of the directory, so series cannot be told apart any more.
            None => Rc::new(SeriesRuns::of(&[], self.row_count()).map_err(flaw)?),
        };
        let left = self.select_series(&runs, predicates).await?.bits;
        let end = time.and_then(|by| self.time_end(by));
        let mut columns: Vec<ArrayRef> = places.iter().map(|place| ArrayRef::clone(runs.keys(*place))).collect();
        if let Some(end) = &end {
            columns.push(repeated(end, runs.len())?);
        }
        let bounds = wanted.keys.beginnings(&columns).map_err(flaw)?;
        let mut order: Vec<u32> = left.set_indices().map(|run| run as u32).collect();
        order.sort_by(|a, b| bounds.compare(*a as usize, &bounds, *b as usize));
        let strip_order = match (time, times) {
            (None, _) => StripOrder::Sorted,
            (Some(by), Some(descending)) if end.is_some() && self.segment_by().is_some() => {
                if by.descending == descending { StripOrder::Sorted } else { StripOrder::Reversed }
            }
            _ => StripOrder::Unsorted,
        };
        let within = self.rows_in_time().await?;
        Ok(Some(SortedStrips {
            runs,
            within,
            order,
            bounds,
            next: 0,
            begun: None,
            strip_order,
            is_by_time: time.is_some(),
        }))
    }

    /// Positions of the order's columns among the segment-by columns, and its last column if that is the time.
    fn places<'b>(&self, wanted: &'b SortedBy, segment_by: &[&Column]) -> Option<(Vec<usize>, Option<&'b SortColumn>)> {
        let id = |by: &SortColumn| self.schema.columns.get(by.column).map(|column| column.id);
        let (last, before) = wanted.columns.split_last()?;
        let time = Some(last).filter(|by| id(by) == self.reader.time_column());
        let series = if time.is_some() { before } else { &wanted.columns };
        let place = |by: &SortColumn| segment_by.iter().position(|column| Some(column.id) == id(by));
        Some((series.iter().map(place).collect::<Option<_>>()?, time))
    }

    /// First time of the row group in the requested order. `None`: it is unknown, or some rows have no time.
    fn time_end(&self, by: &SortColumn) -> Option<ArrayRef> {
        let column = self.schema.columns.get(by.column)?;
        let known = self.reader.statistics(self.row_group).column(column).filter(|known| known.nulls == 0)?;
        match if by.descending { known.max } else { known.min } {
            KnownValue::Value(end) => array_of(&end, column),
            KnownValue::Unknown | KnownValue::Null => None,
        }
    }
}

impl SortedStrips {
    /// Lower bound of the remaining rows' keys; `None` when no row remains. The real keys may be higher in a strip that
    /// was taken in part.
    #[must_use]
    pub fn bound(&self) -> Option<&[u8]> {
        let at = if self.begun.is_some() { self.next - 1 } else { self.next };
        self.order.get(at).map(|run| self.bounds.bytes(*run as usize))
    }

    #[must_use]
    pub fn is_begun(&self) -> bool {
        self.begun.is_some()
    }

    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.order.len() * 4 + self.bounds.memory_bytes()
    }

    /// The next rows to read: at most about `rows_wanted`, unless a whole strip must be sorted first.
    pub fn take(&mut self, rows_wanted: usize) -> Option<StripLoad> {
        if let Some(begun) = self.begun.take() {
            return Some(self.part_of(begun, rows_wanted));
        }
        loop {
            let strip = self.next_strip()?;
            let load = self.load_of(strip, rows_wanted);
            if !load.rows.is_empty() {
                return Some(load);
            }
        }
    }

    fn load_of(&mut self, strip: Range<usize>, rows_wanted: usize) -> StripLoad {
        if strip.len() > 1 {
            return self.mixed(strip);
        }
        let rows = self.rows_of_run(self.order[strip.start]);
        if self.strip_order != StripOrder::Unsorted && rows.len() > rows_wanted {
            return self.part_of(rows, rows_wanted);
        }
        self.with_following(rows, rows_wanted)
    }

    fn rows_of_run(&self, run: u32) -> Range<usize> {
        let rows = self.runs.range(run as usize);
        self.within.as_ref().map_or(rows.clone(), |within| within.hull_within(rows))
    }

    /// Positions in `order` of the next strip's runs. The strip counts as taken.
    fn next_strip(&mut self) -> Option<Range<usize>> {
        let start = self.next;
        let first = *self.order.get(start)? as usize;
        let is_same = |run: &&u32| self.bounds.compare(first, &self.bounds, **run as usize).is_eq();
        self.next += self.order[start..].iter().take_while(is_same).count();
        Some(start..self.next)
    }

    /// All rows of a strip with several series that the order does not tell apart.
    fn mixed(&self, strip: Range<usize>) -> StripLoad {
        let mut runs = self.order[strip].to_vec();
        runs.sort_unstable();
        let rows: RowRanges = runs.iter().map(|run| self.rows_of_run(*run)).collect();
        let strip_order = if self.is_by_time { StripOrder::Unsorted } else { StripOrder::Sorted };
        StripLoad { strip_rows: vec![rows.count()], rows, strip_order, is_backwards: false }
    }

    /// The first rows of a strip, at most `rows_wanted`.
    fn part_of(&mut self, rows: Range<usize>, rows_wanted: usize) -> StripLoad {
        let count = rows.len().min(rows_wanted.max(1));
        let (taken, left) = match self.strip_order {
            StripOrder::Reversed => (rows.end - count..rows.end, rows.start..rows.end - count),
            StripOrder::Sorted | StripOrder::Unsorted => (rows.start..rows.start + count, rows.start + count..rows.end),
        };
        self.begun = (!left.is_empty()).then_some(left);
        StripLoad {
            rows: [taken].into_iter().collect(),
            strip_order: self.strip_order,
            is_backwards: false,
            strip_rows: vec![count],
        }
    }

    /// A whole strip, with the strips after it that still fit into `rows_wanted` and follow in one direction of the
    /// file.
    fn with_following(&mut self, first: Range<usize>, rows_wanted: usize) -> StripLoad {
        let (mut ranges, mut count) = (vec![first], 0);
        let mut is_backwards = None;
        while self.strip_order != StripOrder::Unsorted {
            count += ranges[ranges.len() - 1].len();
            let before = self.next;
            let Some(strip) = self.next_strip() else { break };
            let rows = self.rows_of_run(self.order[strip.start]);
            let goes_back = rows.start < ranges[ranges.len() - 1].start;
            let fits = strip.len() == 1 && count + rows.len() <= rows_wanted;
            if !fits || is_backwards.is_some_and(|known| known != goes_back) {
                self.next = before;
                break;
            }
            is_backwards = Some(goes_back);
            ranges.push(rows);
        }
        let is_backwards = is_backwards == Some(true);
        if is_backwards {
            ranges.reverse();
        }
        let strip_rows = ranges.iter().map(ExactSizeIterator::len).filter(|rows| *rows > 0).collect();
        StripLoad { rows: ranges.into_iter().collect(), strip_order: self.strip_order, is_backwards, strip_rows }
    }
}

/// Whether times never decrease, or never increase if `is_descending`.
#[must_use]
pub fn times_sorted(times: &ArrayRef, is_descending: bool) -> bool {
    if let Some(uuids) = times.as_fixed_size_binary_opt() {
        return if is_descending { uuids.iter().rev().is_sorted() } else { uuids.iter().is_sorted() };
    }
    let Some(times) = integers(times) else { return false };
    let Some(times) = times.as_primitive_opt::<Int64Type>() else { return false };
    let mut pairs = times.values().windows(2);
    pairs.all(|pair| if is_descending { pair[0] >= pair[1] } else { pair[0] <= pair[1] })
}

/// A value as an array of one row; `None` for types without such values.
fn array_of(value: &ZoneValue, column: &Column) -> Option<ArrayRef> {
    let array: ArrayRef = match (value, column.sql_type.arrow()) {
        (ZoneValue::Int(value), DataType::Int64 | DataType::Timestamp(..) | DataType::Time64(_)) => {
            Arc::new(Int64Array::from(vec![*value]))
        }
        (ZoneValue::Int(value), DataType::Int16 | DataType::Int32 | DataType::Date32) => {
            Arc::new(Int32Array::from(vec![i32::try_from(*value).ok()?]))
        }
        (ZoneValue::Bytes(value), DataType::Utf8) => Arc::new(StringArray::from(vec![str::from_utf8(value).ok()?])),
        (ZoneValue::Bytes(value), DataType::Binary) => Arc::new(BinaryArray::from(vec![value.as_slice()])),
        (ZoneValue::Bytes(value), DataType::FixedSizeBinary(_)) => {
            Arc::new(FixedSizeBinaryArray::try_from(vec![value.as_slice()]).ok()?)
        }
        _ => return None,
    };
    cast(&array, &column.sql_type.arrow()).ok()
}

/// An array that repeats the only row of `array`.
fn repeated(array: &ArrayRef, count: usize) -> Result<ArrayRef, EngineError> {
    take(array, &UInt32Array::from(vec![0; count]), None).map_err(flaw)
}
