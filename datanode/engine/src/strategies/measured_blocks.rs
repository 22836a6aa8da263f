//! Series blocks that answer for their rows. A block can do this if it lies in one bucket and within the bounds on
//! time, and if its statistics have all measures. The rows of other blocks are read if they may lie within the bounds.

use std::ops::Range;
use std::rc::Rc;

use arrow::array::AsArray;
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::Float64Type;
use meridian_proto::time::bucket_start;

use super::measured::{MeasureInput, MeasureValues};
use super::runs::integers;
use crate::error::EngineError;
use crate::scan::{BucketMeasure, TimeGrid};
use crate::segment::{SeriesBlockColumn, SeriesBlocks};

/// The series blocks of a row group.
pub(super) struct MeasuredBlocks {
    series_blocks: Rc<SeriesBlocks>,
    /// First and last time of each series block, without measures.
    times: MeasureInput,
    /// Values of the measures, one per series block; `None`: no block answers for its rows.
    pub measured: Option<MeasureInput>,
    /// Series blocks whose measures are all known; `None`: every block.
    known: Option<BooleanBuffer>,
}

/// How a series block is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BlockUse {
    /// Skipped, since no row lies within the bounds.
    Nothing,
    /// Added as a whole: its statistics answer for all rows.
    Whole,
    Rows,
}

impl MeasuredBlocks {
    /// `times`: statistics of the time column; those of each measure's column come with it. `None`: they do not fit.
    pub fn new(
        series_blocks: Rc<SeriesBlocks>,
        times: &SeriesBlockColumn,
        measures: &[(BucketMeasure, Option<Rc<SeriesBlockColumn>>)],
        deleted: Option<&[u32]>,
    ) -> Result<Option<Self>, EngineError> {
        let (Some(firsts), Some(lasts)) = (integers(&times.mins), integers(&times.maxs)) else { return Ok(None) };
        let mut values = Vec::with_capacity(measures.len());
        let mut known = deleted.map(|deleted| intact(&series_blocks, deleted));
        let mut are_measured = true;
        for (measure, column) in measures {
            let found = values_of(*measure, column.as_deref(), times)?;
            are_measured &= found.is_some() || matches!(measure, BucketMeasure::FirstTime | BucketMeasure::LastTime);
            values.push(found);
            let is_exact = !matches!(measure, BucketMeasure::Sum(_) | BucketMeasure::Min(_) | BucketMeasure::Max(_));
            let of_column = column.as_ref().filter(|_| !is_exact).and_then(|column| column.known.as_ref());
            let finite = column.as_deref().and_then(|column| find_finite_sums(*measure, column));
            for blocks in of_column.into_iter().chain(&finite) {
                known = Some(known.map_or_else(|| blocks.clone(), |known| &known & blocks));
            }
        }
        let measured = are_measured.then(|| MeasureInput::of_times(&firsts, &lasts, values));
        Ok(Some(Self { series_blocks, times: MeasureInput::of_times(&firsts, &lasts, Vec::new()), measured, known }))
    }

    /// Whether a bucket of the grid may begin within a series block.
    pub fn may_be_cut_by(&self, grid: TimeGrid) -> bool {
        let divides = |time: i64| time.checked_rem(self.series_blocks.width_us) == Some(0);
        !(divides(grid.width) && divides(grid.origin))
    }

    /// Splits the rows of a series into series blocks that answer for them, and rows that must be read. Both ascend.
    /// `grid` is needed only if it may cut blocks.
    pub fn split(
        &self,
        series: Range<usize>,
        grid: Option<TimeGrid>,
        times: (i64, i64),
        mut whole: impl FnMut(Range<usize>),
        mut read: impl FnMut(Range<usize>),
    ) {
        let starts = &self.series_blocks.starts;
        let mut next = starts.partition_point(|start| (*start as usize) < series.start);
        let end = next + starts[next..].iter().take_while(|start| (**start as usize) < series.end).count();
        while next < end {
            let what = self.use_of(next, grid, times);
            let from = next;
            next += 1;
            while next < end && self.use_of(next, grid, times) == what {
                next += 1;
            }
            match what {
                BlockUse::Nothing => {}
                BlockUse::Whole => whole(from..next),
                BlockUse::Rows => {
                    read(self.series_blocks.rows_of(from).start..self.series_blocks.rows_of(next - 1).end)
                }
            }
        }
    }

    fn use_of(&self, block: usize, grid: Option<TimeGrid>, (low, high): (i64, i64)) -> BlockUse {
        let (first, last) = (self.times.firsts()[block], self.times.lasts()[block]);
        if last < low || first > high {
            return BlockUse::Nothing;
        }
        let is_one_bucket =
            grid.is_none_or(|grid| bucket_start(last, grid.width, grid.origin).is_some_and(|start| start <= first));
        let is_known = self.measured.is_some() && self.known.as_ref().is_none_or(|known| known.value(block));
        if low <= first && last <= high && is_one_bucket && is_known { BlockUse::Whole } else { BlockUse::Rows }
    }
}

/// Values that a measure reads from the series blocks; `None`: they are unknown.
fn values_of(
    measure: BucketMeasure,
    column: Option<&SeriesBlockColumn>,
    times: &SeriesBlockColumn,
) -> Result<Option<MeasureValues>, EngineError> {
    let array = match (measure, column) {
        (BucketMeasure::Rows, _) => return Ok(Some(MeasureValues::Counts(times.counts.clone()))),
        (BucketMeasure::Count(_), Some(column)) => return Ok(Some(MeasureValues::Counts(column.counts.clone()))),
        (BucketMeasure::Sum(_), Some(column)) => column.sums.as_ref(),
        (BucketMeasure::Min(_), Some(column)) => Some(&column.mins),
        (BucketMeasure::Max(_), Some(column)) => Some(&column.maxs),
        (BucketMeasure::First(_), Some(column)) => Some(&column.firsts),
        (BucketMeasure::Last(_), Some(column)) => Some(&column.lasts),
        _ => None,
    };
    array.map(MeasureValues::of).transpose()
}

/// The series blocks whose sum of floats is finite; `None` if all are. Only the rows of the others can tell an overflow
/// from an infinite value.
fn find_finite_sums(measure: BucketMeasure, column: &SeriesBlockColumn) -> Option<BooleanBuffer> {
    let (BucketMeasure::Sum(_), Some(sums)) = (measure, &column.sums) else { return None };
    let sums = sums.as_primitive_opt::<Float64Type>()?.values();

    let are_finite = sums.iter().fold(true, |are_finite, sum| are_finite & sum.is_finite());
    (!are_finite).then(|| BooleanBuffer::collect_bool(sums.len(), |block| sums[block].is_finite()))
}

/// The series blocks without a deleted row (R30).
fn intact(blocks: &SeriesBlocks, deleted: &[u32]) -> BooleanBuffer {
    BooleanBuffer::collect_bool(blocks.len(), |block| {
        let rows = blocks.rows_of(block);
        deleted
            .get(deleted.partition_point(|row| (*row as usize) < rows.start))
            .is_none_or(|row| *row as usize >= rows.end)
    })
}
