//! The common aggregates over frames that begin with their partition, for many rows at once. The state passes from one
//! call to the next, so the earlier rows of a partition need not be kept.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Decimal128Array, Float64Array, Int64Array, UInt64Array};
use arrow::buffer::NullBuffer;
use arrow::compute::{concat, take};
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, Decimal128Type, Float64Type, Int64Type};
use datafusion::common::Result;

use super::averages::averages;
use super::deviations::VarianceMoments;
use super::extremes::rank_rows;
use super::frame_queue::FrameSummary;
use super::framed::{FramedAggregate, FramedKernel, nulls_of_arguments};
use super::moments::MomentStatistic;
use super::moving::FloatTotal;
use super::pairs::PairMoments;

type Frame = Range<usize>;

#[derive(Debug)]
pub struct RunningAggregate {
    aggregate: FramedAggregate,
    /// The rows in the state.
    held: Frame,
    /// The state, of which each kernel uses one form.
    exact: ExactTotal,
    floats: FloatTotal,
    moments: VarianceMoments,
    pairs: PairMoments,
    extreme: Option<ArrayRef>,
}

#[derive(Clone, Copy, Debug, Default)]
struct ExactTotal {
    count: u64,
    sum: i128,
}

/// The frames of one call.
struct GrowingFrames<'a> {
    frames: &'a [Frame],
    held: &'a mut Frame,
    nulls: Option<NullBuffer>,
}

impl RunningAggregate {
    #[must_use]
    pub fn new(aggregate: FramedAggregate) -> Self {
        Self {
            aggregate,
            held: 0..0,
            exact: ExactTotal::default(),
            floats: FloatTotal::default(),
            moments: VarianceMoments::default(),
            pairs: PairMoments::default(),
            extreme: None,
        }
    }

    /// One result for each frame. A frame that shares no row with the one before it begins a new partition.
    pub fn advance(&mut self, arguments: &[ArrayRef], frames: &[Frame]) -> Result<ArrayRef> {
        let mut frames = GrowingFrames { frames, held: &mut self.held, nulls: nulls_of_arguments(arguments) };
        let values = &arguments[0];
        let floats = |at: usize| arguments[at].as_primitive::<Float64Type>().values();

        Ok(match self.aggregate.kernel {
            FramedKernel::Count => {
                let totals = frames.scan_exact(&mut self.exact, |_| 0)?;
                Arc::new(Int64Array::from_iter_values(totals.iter().map(|total| total.count as i64)))
            }
            FramedKernel::IntegerSum => {
                let values = values.as_primitive::<Int64Type>().values();
                let totals = frames.scan_exact(&mut self.exact, |row| values[row].into())?;
                let sums = totals.iter().map(|total| total.sum as i64).collect();
                Arc::new(Int64Array::new(sums, Some(nulls_of_empty(&totals))))
            }
            FramedKernel::DecimalSum | FramedKernel::DecimalAverage { .. } => {
                let values = values.as_primitive::<Decimal128Type>().values();
                finish_decimals(&frames.scan_exact(&mut self.exact, |row| values[row])?, &self.aggregate)?
            }
            FramedKernel::FloatSum { is_average } => {
                let values = floats(0);
                let totals = frames.scan(&mut self.floats, |total, row| total.add(values[row]))?;
                Arc::new(totals.into_iter().map(|total| total.result(is_average)).collect::<Float64Array>())
            }
            FramedKernel::Deviation(kind) => {
                let values = floats(0);
                let moments = frames.scan(&mut self.moments, |moments, row| moments.add(values[row]))?;
                Arc::new(moments.into_iter().map(|moments| kind.of(moments)).collect::<Float64Array>())
            }
            FramedKernel::Pairs(statistic) => {
                let (ys, xs) = (floats(0), floats(1));
                statistic.compute_column(&frames.scan(&mut self.pairs, |pairs, row| pairs.add((ys[row], xs[row])))?)
            }
            FramedKernel::Extreme { is_greatest } => frames.scan_extremes(&mut self.extreme, values, is_greatest)?,
        })
    }

    /// Notes that the next arguments lack so many of the first rows. The last row of the last frame must stay.
    pub fn shift(&mut self, count: usize) {
        self.held = self.held.start.saturating_sub(count)..self.held.end.saturating_sub(count);
    }
}

impl GrowingFrames<'_> {
    /// The state after each frame.
    fn scan<S: Copy + Default>(&mut self, state: &mut S, add: impl Fn(&mut S, usize) -> Result<()>) -> Result<Vec<S>> {
        let mut states = Vec::with_capacity(self.frames.len());
        for frame in self.frames {
            if frame.start >= self.held.end {
                *state = S::default();
            }
            for row in frame.start.max(self.held.end)..frame.end {
                if self.nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row)) {
                    add(state, row)?;
                }
            }
            *self.held = frame.clone();
            states.push(*state);
        }
        Ok(states)
    }

    fn scan_exact(&mut self, total: &mut ExactTotal, value: impl Fn(usize) -> i128) -> Result<Vec<ExactTotal>> {
        self.scan(total, |total, row| {
            total.count += 1;
            total.sum = total.sum.wrapping_add(value(row));
            Ok(())
        })
    }

    fn scan_extremes(
        &mut self,
        extreme: &mut Option<ArrayRef>,
        values: &ArrayRef,
        is_greatest: bool,
    ) -> Result<ArrayRef> {
        // The extreme so far follows the values.
        let mut best = extreme.as_ref().map(|_| values.len());
        let values = match extreme {
            Some(earlier) => concat(&[values.as_ref(), earlier.as_ref()])?,
            None => Arc::clone(values),
        };

        let compare = rank_rows(&values, is_greatest)?;
        let rows = self.scan(&mut best, |best, row| {
            if best.is_none_or(|best| compare(row, best).is_le()) {
                *best = Some(row);
            }
            Ok(())
        })?;

        *extreme = best.map(|row| values.slice(row, 1));
        let rows: UInt64Array = rows.into_iter().map(|row| row.map(|row| row as u64)).collect();
        Ok(take(&values, &rows, None)?)
    }
}

fn finish_decimals(totals: &[ExactTotal], aggregate: &FramedAggregate) -> Result<ArrayRef> {
    let sums = Decimal128Array::new(totals.iter().map(|total| total.sum).collect(), Some(nulls_of_empty(totals)));
    let FramedKernel::DecimalAverage { scale } = aggregate.kernel else {
        return Ok(Arc::new(sums.with_data_type(aggregate.result_type.clone())));
    };

    let counts = UInt64Array::from_iter_values(totals.iter().map(|total| total.count));
    averages(&[Arc::new(counts), Arc::new(sums.with_precision_and_scale(DECIMAL128_MAX_PRECISION, scale)?)])
}

fn nulls_of_empty(totals: &[ExactTotal]) -> NullBuffer {
    totals.iter().map(|total| total.count > 0).collect()
}
