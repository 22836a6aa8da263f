//! The series directory of a row group: which rows each series has. Rows are sorted by series, so a series is one run.
//! A series that has several runs does no harm here.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Int64Array, UInt32Array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{cast, filter, partition, take};
use arrow::datatypes::{DataType, Int64Type, TimeUnit, TimestampMicrosecondType};
use arrow::error::ArrowError;
use meridian_proto::row_hash::numbers_of_times;

use super::ranges::RowRanges;
use crate::scan::SeriesEndSelection;
use crate::segment::{SeriesBlockColumn, SeriesBlocks};

pub struct SeriesRuns {
    /// Keys of the runs: one array per segment-by column, one row per run.
    keys: Vec<ArrayRef>,
    /// First row of each run; the first one is 0.
    starts: Vec<u32>,
    rows: usize,
}

impl SeriesRuns {
    /// Finds the runs of equal keys; NULL equals NULL. Without columns all rows are one run.
    pub fn of(columns: &[ArrayRef], rows: usize) -> Result<Self, ArrowError> {
        let starts: Vec<u32> = match columns {
            _ if rows == 0 => Vec::new(),
            [] => vec![0],
            columns => partition(columns)?.ranges().iter().map(|range| range.start as u32).collect(),
        };
        let firsts = UInt32Array::from(starts.clone());
        let keys = columns.iter().map(|column| take(column, &firsts, None)).collect::<Result<_, _>>()?;
        Ok(Self { keys, starts, rows })
    }

    /// Like [`Self::of`], for columns that contain only the rows `heads`, in which runs may begin. `None`: they contain
    /// all rows.
    pub fn of_heads(columns: &[ArrayRef], heads: Option<&[u32]>, rows: usize) -> Result<Self, ArrowError> {
        let Some(heads) = heads else { return Self::of(columns, rows) };
        let Self { keys, starts, .. } = Self::of(columns, heads.len())?;
        Ok(Self { keys, starts: starts.into_iter().map(|head| heads[head as usize]).collect(), rows })
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.starts.len()
    }

    /// Keys of all runs in one segment-by column, by its position among them.
    #[must_use]
    pub fn keys(&self, position: usize) -> &ArrayRef {
        &self.keys[position]
    }

    /// Keys of the selected runs in some segment-by columns.
    pub fn selected_keys(&self, positions: &[usize], runs: &BooleanBuffer) -> Result<Vec<ArrayRef>, ArrowError> {
        let runs = BooleanArray::new(runs.clone(), None);
        positions.iter().map(|position| filter(&self.keys[*position], &runs)).collect()
    }

    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.starts.len() * 4 + self.keys.iter().map(Array::get_array_memory_size).sum::<usize>()
    }

    /// The rows of a run.
    #[must_use]
    pub fn range(&self, run: usize) -> Range<usize> {
        let end = self.starts.get(run + 1).map_or(self.rows, |start| *start as usize);
        self.starts[run] as usize..end
    }

    /// The rows of the selected runs.
    #[must_use]
    pub fn rows_of(&self, runs: &BooleanBuffer) -> RowRanges {
        runs.set_slices().map(|(first, end)| self.range(first).start..self.range(end - 1).end).collect()
    }

    /// Number of the run of each row. The rows must ascend.
    #[must_use]
    pub fn runs_of(&self, rows: impl Iterator<Item = usize>) -> UInt32Array {
        let mut run = 0;
        let run_of = |row: usize| {
            while run + 1 < self.starts.len() && self.starts[run + 1] as usize <= row {
                run += 1;
            }
            run as u32
        };
        UInt32Array::from_iter_values(rows.map(run_of))
    }

    /// Rows that stand for their runs, ascending: the earliest and the latest rows of each run, and all that
    /// share a time with them. Without either end it is the run's first row. `None`: a time is NULL or of
    /// another type.
    #[must_use]
    pub fn ends(&self, times: Option<&ArrayRef>, ends: SeriesEndSelection) -> Option<UInt32Array> {
        if ends == SeriesEndSelection::ANY {
            return Some(UInt32Array::from(self.starts.clone()));
        }
        let times = integers(times?)?;
        let times: &[i64] = times.as_primitive_opt::<Int64Type>()?.values();
        let mut rows = Vec::with_capacity(self.len());
        for run in 0..self.len() {
            let range = self.range(run);
            let within = &times[range.clone()];
            let first = if ends.first { nth_by(within, ends.rows, i64::cmp) } else { None };
            let last = if ends.last { nth_by(within, ends.rows, |one, other| other.cmp(one)) } else { None };
            let is_end = |time: &i64| first.is_some_and(|end| *time <= end) || last.is_some_and(|end| *time >= end);
            rows.extend(range.filter(|row| is_end(&times[*row])).map(|row| row as u32));
        }
        Some(UInt32Array::from(rows))
    }

    /// Like [`Self::ends`], if only some rows were read, which must include all ends; `times` are the times of these
    /// rows.
    #[must_use]
    pub fn ends_among(&self, read: &RowRanges, times: &ArrayRef, ends: SeriesEndSelection) -> Option<UInt32Array> {
        let rows: Vec<u32> = read.rows().map(|row| row as u32).collect();
        let starts = self.starts.iter().map(|start| rows.partition_point(|row| row < start) as u32).collect();
        let among = Self { keys: Vec::new(), starts, rows: rows.len() };
        let found = among.ends(Some(times), ends)?;
        Some(found.values().iter().map(|at| rows[*at as usize]).collect::<Vec<_>>().into())
    }

    /// Rows of the series blocks that contain the ends of each run. `None`: the blocks do not fit the
    /// runs.
    #[must_use]
    pub fn end_blocks(
        &self,
        blocks: &SeriesBlocks,
        times: &SeriesBlockColumn,
        ends: SeriesEndSelection,
    ) -> Option<RowRanges> {
        let (firsts, lasts) = (integers(&times.mins)?, integers(&times.maxs)?);
        let (firsts, lasts) = (firsts.as_primitive::<Int64Type>().values(), lasts.as_primitive::<Int64Type>().values());
        let mut chosen = RowRanges::default();
        for run in 0..self.len() {
            let rows = self.range(run);
            let from = blocks.starts.binary_search(&(rows.start as u32)).ok()?;
            let upto = blocks.starts.partition_point(|start| (*start as usize) < rows.end);

            // Blocks that have the wanted number of rows bound the times of the ends, in whatever order they lie.
            let earliest = take_rows(blocks, from..upto, ends.rows).map(|block| lasts[block]);
            let latest = take_rows(blocks, (from..upto).rev(), ends.rows).map(|block| firsts[block]);
            let first = if ends.first { earliest.max() } else { None };
            let last = if ends.last { latest.min() } else { None };
            let is_end = |block: &usize| {
                first.is_some_and(|end| firsts[*block] <= end) || last.is_some_and(|end| lasts[*block] >= end)
            };
            (from..upto).filter(is_end).for_each(|block| chosen.push(blocks.rows_of(block)));
        }
        Some(chosen)
    }
}

/// The `count`th time in an order, or the last one if there are fewer.
fn nth_by(times: &[i64], count: usize, order: impl Fn(&i64, &i64) -> Ordering) -> Option<i64> {
    match count.min(times.len()) {
        0 | 1 => times.iter().copied().min_by(order),
        count => Some(*times.to_vec().select_nth_unstable_by(count - 1, order).1),
    }
}

/// The first of these blocks, until they have `count` rows.
fn take_rows(blocks: &SeriesBlocks, among: impl Iterator<Item = usize>, count: usize) -> impl Iterator<Item = usize> {
    let mut taken = 0;
    among.take_while(move |block| {
        let is_needed = taken < count;
        taken += blocks.rows_of(*block).len();
        is_needed
    })
}

/// Times as integers in the same order; `None` for other types, and when a time is NULL. Uuids of one
/// millisecond get the same integer, so all of them count as an end of their series.
pub fn integers(times: &ArrayRef) -> Option<ArrayRef> {
    if times.null_count() > 0 {
        return None;
    }
    match times.data_type() {
        DataType::Int64 => Some(Arc::clone(times)),
        DataType::Timestamp(TimeUnit::Microsecond, _) => {
            Some(Arc::new(Int64Array::new(times.as_primitive::<TimestampMicrosecondType>().values().clone(), None)))
        }
        DataType::FixedSizeBinary(16) => Some(Arc::new(numbers_of_times(times).ok()?)),
        DataType::Date32 => cast(&cast(times, &DataType::Int32).ok()?, &DataType::Int64).ok(),
        DataType::Timestamp(..) | DataType::Int16 | DataType::Int32 => cast(times, &DataType::Int64).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Int64Array, StringArray, TimestampMicrosecondArray};

    use super::*;

    fn runs() -> SeriesRuns {
        let hosts: ArrayRef = Arc::new(StringArray::from(vec![None, None, Some("a"), Some("a"), Some("a"), Some("b")]));
        let racks: ArrayRef = Arc::new(Int64Array::from(vec![1, 1, 1, 2, 2, 2]));
        SeriesRuns::of(&[hosts, racks], 6).unwrap()
    }

    #[test]
    fn equal_keys_are_one_run_and_so_are_nulls() {
        let runs = runs();
        assert_eq!(runs.starts, [0, 2, 3, 5]);
        assert!(runs.keys(0).is_null(0));
        let chosen = BooleanBuffer::from(vec![false, true, false, true]);
        assert_eq!(runs.rows_of(&chosen).as_slice(), [2..3, 5..6]);
        assert_eq!(runs.runs_of([0, 1, 4, 5].into_iter()).values(), &[0, 0, 2, 3]);
        assert_eq!(SeriesRuns::of(&[], 4).unwrap().starts, [0]);
        assert_eq!(SeriesRuns::of(&[], 0).unwrap().len(), 0);
    }

    #[test]
    fn ends_are_all_rows_of_the_least_or_greatest_time() {
        let times: ArrayRef = Arc::new(TimestampMicrosecondArray::from(vec![3, 3, 9, 1, 4, 4]));
        let ends = |first, last| {
            runs().ends(Some(&times), SeriesEndSelection { first, last, rows: 1 }).unwrap().values().to_vec()
        };
        assert_eq!(ends(false, true), [0, 1, 2, 4, 5]);
        assert_eq!(ends(true, false), [0, 1, 2, 3, 5]);
        assert_eq!(ends(true, true), [0, 1, 2, 3, 4, 5]);
        assert_eq!(runs().ends(None, SeriesEndSelection::ANY).unwrap().values(), &[0, 2, 3, 5]);
        let holes: ArrayRef = Arc::new(Int64Array::from(vec![Some(1), None, None, None, None, None]));
        assert_eq!(runs().ends(Some(&holes), SeriesEndSelection { first: true, last: false, rows: 1 }), None);
    }
}
