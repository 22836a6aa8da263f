//! The common aggregates over all frames of a window at once. DataFusion makes slices and a scalar for each row.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Decimal128Array, Float64Array, Int64Array, UInt64Array};
use arrow::buffer::NullBuffer;
use arrow::compute::{filter, take};
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, Decimal128Type, Float64Type, Int64Type};
use datafusion::common::Result;

use super::averages::averages;
use super::deviations::{DeviationKind, VarianceMoments};
use super::extremes::rank_rows;
use super::frame_queue::{FrameQueue, FrameSummary, LANES, SHORT_FRAME_ROWS};
use super::moments::MomentStatistic;
use super::moving::FloatTotal;
use super::pairs::{PairMoments, PairStatistic};
use super::wide_sums::wide_type;
use crate::number::numerics::UNLIMITED;

type Frame = Range<usize>;

/// An aggregate that ignores the rows in which an argument is NULL.
#[derive(Clone, Debug)]
pub struct FramedAggregate {
    pub(super) kernel: FramedKernel,
    pub(super) result_type: DataType,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum FramedKernel {
    Count,
    IntegerSum,
    DecimalSum,
    DecimalAverage { scale: i8 },
    FloatSum { is_average: bool },
    Deviation(DeviationKind),
    Pairs(PairStatistic),
    Extreme { is_greatest: bool },
}

impl FramedAggregate {
    /// The built-in aggregate of this name; `None` if it has no such form for these types.
    #[must_use]
    pub fn find(name: &str, arguments: &[DataType], result: &DataType) -> Option<Self> {
        if let [DataType::Float64, DataType::Float64] = arguments {
            return Some(Self {
                kernel: FramedKernel::Pairs(PairStatistic::named(name)?),
                result_type: result.clone(),
            });
        }

        let [argument] = arguments else { return None };
        let is_narrow = wide_type(argument).is_none();
        let is_ordered = argument.is_primitive() || *argument == UNLIMITED;
        let kernel = match (name, argument) {
            ("count", _) => FramedKernel::Count,
            ("sum", DataType::Int64) => FramedKernel::IntegerSum,
            ("sum", DataType::Decimal128(..)) if is_narrow => FramedKernel::DecimalSum,
            ("avg", DataType::Decimal128(_, scale)) if is_narrow => FramedKernel::DecimalAverage { scale: *scale },
            ("sum" | "avg", DataType::Float64) => FramedKernel::FloatSum { is_average: name == "avg" },
            ("min" | "max", _) if is_ordered && argument == result => {
                FramedKernel::Extreme { is_greatest: name == "max" }
            }
            (_, DataType::Float64) => FramedKernel::Deviation(DeviationKind::named(name)?),
            _ => return None,
        };
        Some(Self { kernel, result_type: result.clone() })
    }

    /// One result for each frame. Neither the starts nor the ends of the frames may fall.
    pub fn compute(&self, arguments: &[ArrayRef], frames: &[Frame]) -> Result<ArrayRef> {
        debug_assert!(frames.is_sorted_by(|one, next| one.start <= next.start && one.end <= next.end));
        let Some(nulls) = nulls_of_arguments(arguments) else {
            return self.compute_without_nulls(arguments, frames);
        };

        let present = running_totals(nulls.iter().map(usize::from), usize::wrapping_add);
        let frames: Vec<Frame> = frames.iter().map(|frame| present[frame.start]..present[frame.end]).collect();
        let is_present = BooleanArray::new(nulls.into_inner(), None);
        let arguments = arguments.iter().map(|values| filter(values, &is_present)).collect::<Result<Vec<_>, _>>()?;
        self.compute_without_nulls(&arguments, &frames)
    }

    fn compute_without_nulls(&self, arguments: &[ArrayRef], frames: &[Frame]) -> Result<ArrayRef> {
        let values = &arguments[0];
        match self.kernel {
            FramedKernel::Count => {
                Ok(Arc::new(Int64Array::from_iter_values(frames.iter().map(|frame| frame.len() as i64))))
            }
            FramedKernel::IntegerSum => Ok(Arc::new(sum_integers(values, frames))),
            FramedKernel::DecimalSum => {
                Ok(Arc::new(sum_decimals(values, frames).with_data_type(self.result_type.clone())))
            }
            FramedKernel::DecimalAverage { scale } => {
                let counts = UInt64Array::from_iter_values(frames.iter().map(|frame| frame.len() as u64));
                let sums = sum_decimals(values, frames).with_precision_and_scale(DECIMAL128_MAX_PRECISION, scale)?;
                averages(&[Arc::new(counts), Arc::new(sums)])
            }
            FramedKernel::FloatSum { is_average } => {
                summarize_floats(values, frames, |total: FloatTotal| total.result(is_average))
            }
            FramedKernel::Deviation(kind) => {
                summarize_floats(values, frames, |moments: VarianceMoments| kind.of(moments))
            }
            FramedKernel::Pairs(statistic) => {
                let [ys, xs] = [0, 1].map(|at| arguments[at].as_primitive::<Float64Type>().values().iter().copied());
                let pairs: Vec<(f64, f64)> = ys.zip(xs).collect();
                let mut moments = Vec::with_capacity(frames.len());
                summarize(&pairs, frames, |of_frame: PairMoments| moments.push(of_frame))?;
                Ok(statistic.compute_column(&moments))
            }
            FramedKernel::Extreme { is_greatest } => find_extremes(values, frames, is_greatest),
        }
    }
}

/// The rows in which any argument is NULL; `None` if there are none.
pub(super) fn nulls_of_arguments(arguments: &[ArrayRef]) -> Option<NullBuffer> {
    let nulls =
        arguments.iter().fold(None, |all, values| NullBuffer::union(all.as_ref(), values.logical_nulls().as_ref()));
    nulls.filter(|nulls| nulls.null_count() > 0)
}

/// The total before each value, and that of all. A total may wrap around, since only differences are used.
fn running_totals<T: Copy + Default>(values: impl Iterator<Item = T>, add: impl Fn(T, T) -> T) -> Vec<T> {
    let mut total = T::default();
    let mut totals = vec![total];
    for value in values {
        total = add(total, value);
        totals.push(total);
    }
    totals
}

fn nulls_of_empty(frames: &[Frame]) -> NullBuffer {
    frames.iter().map(|frame| !frame.is_empty()).collect()
}

fn sum_integers(values: &ArrayRef, frames: &[Frame]) -> Int64Array {
    let totals = running_totals(values.as_primitive::<Int64Type>().values().iter().copied(), i64::wrapping_add);
    let sums = frames.iter().map(|frame| totals[frame.end].wrapping_sub(totals[frame.start]));
    Int64Array::new(sums.collect(), Some(nulls_of_empty(frames)))
}

fn sum_decimals(values: &ArrayRef, frames: &[Frame]) -> Decimal128Array {
    let totals = running_totals(values.as_primitive::<Decimal128Type>().values().iter().copied(), i128::wrapping_add);
    let sums = frames.iter().map(|frame| totals[frame.end].wrapping_sub(totals[frame.start]));
    Decimal128Array::new(sums.collect(), Some(nulls_of_empty(frames)))
}

fn summarize_floats<S: FrameSummary<Value = f64>>(
    values: &ArrayRef,
    frames: &[Frame],
    finish: impl Fn(S) -> Option<f64>,
) -> Result<ArrayRef> {
    let values: &[f64] = values.as_primitive::<Float64Type>().values();
    let mut results = Float64Array::builder(frames.len());
    summarize(values, frames, |summary: S| results.append_option(finish(summary)))?;
    Ok(Arc::new(results.finish()))
}

/// Hands the summary of each frame to `emit`.
fn summarize<S: FrameSummary>(values: &[S::Value], frames: &[Frame], mut emit: impl FnMut(S)) -> Result<()> {
    let mut queue = FrameQueue::<S>::new();
    let mut queued = 0..0;

    let mut rest = frames;
    while let Some(frame) = rest.first() {
        if let Some(summaries) = span_of_lanes(rest).and_then(|span| S::of_lanes(&values[span])) {
            summaries.into_iter().for_each(&mut emit);
            rest = &rest[LANES..];
            continue;
        }

        let moved = queue.pop(frame.start.min(queued.end) - queued.start).and_then(|()| {
            queue.push(values[frame.start.max(queued.end)..frame.end].iter().copied());
            queue.summarize()
        });
        queued = frame.clone();

        // A part of a long frame can overflow where the sum in the order of its rows does not.
        let summary = moved.or_else(|_| {
            queue = FrameQueue::new();
            queue.push(values[frame.clone()].iter().copied());
            queue.summarize()
        });
        emit(summary?);
        rest = &rest[1..];
    }
    Ok(())
}

/// The values of the first [`LANES`] frames, if these are short and each is the one before it, moved by one value.
fn span_of_lanes(frames: &[Frame]) -> Option<Range<usize>> {
    let lanes = frames.get(..LANES)?;
    let first = &lanes[0];
    let is_moved = |(lane, frame): (usize, &Frame)| *frame == (first.start + lane..first.end + lane);
    let fits = (1..=SHORT_FRAME_ROWS).contains(&first.len()) && lanes.iter().enumerate().all(is_moved);
    fits.then(|| first.start..first.end + LANES - 1)
}

fn find_extremes(values: &ArrayRef, frames: &[Frame], is_greatest: bool) -> Result<ArrayRef> {
    let compare = rank_rows(values, is_greatest)?;
    let mut extremes = UInt64Array::builder(frames.len());
    // The rows of the frame that no later row beats. So the first of them is the extreme.
    let mut candidates: VecDeque<usize> = VecDeque::new();
    let mut next = 0;

    for frame in frames {
        for row in next..frame.end {
            while candidates.back().is_some_and(|last| compare(row, *last).is_le()) {
                candidates.pop_back();
            }
            candidates.push_back(row);
        }
        next = frame.end;

        while candidates.front().is_some_and(|first| *first < frame.start) {
            candidates.pop_front();
        }
        extremes.append_option(candidates.front().map(|row| *row as u64));
    }
    Ok(take(values, &extremes.finish(), None)?)
}
