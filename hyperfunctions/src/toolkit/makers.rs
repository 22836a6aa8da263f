//! Makes the summary of a batch of rows, for each kind of aggregate.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Float64Type, Int64Type, TimestampMicrosecondType};
use datafusion::common::{Result, internal_err};
use meridian_builtins::failures::function_error;
use meridian_builtins::form::{all_valid, strings_of};
use meridian_builtins::number::arithmetic::doubles;
use meridian_builtins::number::numerics::{UNLIMITED, keys};
use meridian_proto::row_hash::value_hashes;
use meridian_proto::sqlstate::{FEATURE_NOT_SUPPORTED, INVALID_PARAMETER_VALUE, NULL_VALUE_NOT_ALLOWED};

use super::candle::CandlestickSummary;
use super::counters::{CounterAgg, TimeWeightAgg};
use super::extremes::{ExtremeEntry, ExtremeValues, ValueType, float_key};
use super::frequencies::{FrequencySketch, SKEW_DEFAULT};
use super::heartbeats::{HeartbeatSummary, LiveRange};
use super::hyperloglog::{HllSketch, PRECISION_DEFAULT, PRECISIONS};
use super::points::{LTTB_POINTS_MIN, PointSeries, SummaryBounds, TimePoint};
use super::reading::span_at;
use super::sketch::{BUCKETS_DEFAULT, ERROR_DEFAULT, PercentileSketch};
use super::smoothing::smoothed;
use super::states::{StatePeriod, StateTimeline};
use super::statistics::{BivariateStats, UnivariateStats};
use super::summary::ToolkitSummary;
use super::tdigest::TDigestSketch;
use super::timelines::state_in;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum SummaryKind {
    Counter,
    Gauge,
    States,
    Digest,
    TimeWeight,
    Series,
    Lttb,
    Smooth,
    Heartbeats,
    Least,
    Greatest,
    Frequencies,
    Candle,
    Statistics,
    Sketch,
    Distinct,
    Rollup,
}

impl SummaryKind {
    /// The summary of some rows; `None` if they give nothing to keep. Parameters are taken from the first row.
    pub(super) fn summarize(self, columns: &[ArrayRef]) -> Result<Option<ToolkitSummary>> {
        let converted = |column: &ArrayRef| match column.data_type() {
            &UNLIMITED if self != Self::Distinct => doubles(column),
            _ => Ok(Arc::clone(column)),
        };
        let columns = columns.iter().map(converted).collect::<Result<Vec<_>>>()?;
        Ok(match (self, columns.as_slice()) {
            (Self::Counter | Self::Gauge, [times, values]) => gathered(times, values, PointSeries::default()),
            (Self::Counter | Self::Gauge, [times, values, ranges]) => {
                let range = ranges.as_binary::<i32>().iter().flatten().next();
                gathered(
                    times,
                    values,
                    PointSeries { bounds: range.map_or(Ok(None), SummaryBounds::of_range)?, ..PointSeries::default() },
                )
            }
            (Self::States, [times, states]) => state_rows(times, states),
            (Self::Digest, [size, values]) => match integer(size) {
                0 => return Err(function_error(INVALID_PARAMETER_VALUE, "the size of a tdigest must be positive")),
                size => TDigestSketch::of(size, numbers(values).flatten()).map(ToolkitSummary::Digest),
            },
            (Self::TimeWeight, [method, times, values]) => gathered(
                times,
                values,
                PointSeries { is_linear: is_linear(method.as_string::<i32>().value(0))?, ..PointSeries::default() },
            ),
            (Self::Series, [times, values]) => {
                let rows = times.as_primitive::<TimestampMicrosecondType>().iter().zip(numbers(values));
                let point = |(time, value): (Option<i64>, Option<f64>)| {
                    Some(TimePoint { time: time?, value: value.unwrap_or(f64::NAN) })
                };
                let points: Vec<TimePoint> = rows.filter_map(point).collect();
                (!points.is_empty()).then(|| ToolkitSummary::Points(PointSeries { points, ..PointSeries::default() }))
            }
            (Self::Lttb, [times, values, resolution]) => {
                gathered(times, values, PointSeries::with_resolution(integer(resolution), LTTB_POINTS_MIN)?)
            }
            (Self::Smooth, [times, values, resolution]) => {
                gathered(times, values, PointSeries::with_resolution(integer(resolution), 1)?)
            }
            (Self::Heartbeats, [times, parameters @ ..]) => heartbeats(times, parameters)?,
            (Self::Least | Self::Greatest, [values, data @ .., capacity]) => {
                extremes(values, data.first(), integer(capacity), self == Self::Greatest)?
            }
            (Self::Frequencies, [count, skew @ .., values]) => {
                let skew = skew.first().map_or(SKEW_DEFAULT, |skew| numbers(skew).flatten().next().unwrap_or(0.0));
                let counts = match values.as_primitive_opt::<Int64Type>() {
                    Some(integers) => counts_of(integers.iter()),
                    None => counts_of(strings_of(values).iter()),
                };
                let frequencies = FrequencySketch::try_new(integer(count), skew, counts.into_iter())?;
                (frequencies.total > 0).then_some(ToolkitSummary::Frequencies(frequencies))
            }
            (Self::Candle, [times, prices, volumes]) => {
                let trades = points(times, prices).zip(numbers(volumes));
                trades
                    .filter_map(|(price, volume)| Some(CandlestickSummary::of(price?, volume)))
                    .reduce(CandlestickSummary::merged)
                    .map(ToolkitSummary::Candle)
            }
            (Self::Statistics, [values]) => {
                let mut all = numbers(values).flatten().map(UnivariateStats::of);
                Some(ToolkitSummary::Statistics(all.try_fold(UnivariateStats::default(), UnivariateStats::merged)?))
            }
            (Self::Statistics, [ys, xs]) => {
                let pair = |(y, x): (Option<f64>, Option<f64>)| {
                    Some(BivariateStats::of(UnivariateStats::of(y?), UnivariateStats::of(x?)))
                };
                let mut all = numbers(ys).zip(numbers(xs)).filter_map(pair);
                Some(ToolkitSummary::Pairs(all.try_fold(BivariateStats::default(), BivariateStats::merged)?))
            }
            (Self::Sketch, [values]) => sketched(PercentileSketch::try_new(BUCKETS_DEFAULT, ERROR_DEFAULT)?, values),
            (Self::Sketch, [size, error, values]) => sketched(
                PercentileSketch::try_new(integer(size), numbers(error).flatten().next().unwrap_or(0.0))?,
                values,
            ),
            (Self::Distinct, [values]) => counted(PRECISION_DEFAULT, values)?,
            (Self::Distinct, [size, values]) => counted(integer(size).next_power_of_two().ilog2(), values)?,
            _ => return internal_err!("{self:?} of {} arguments", columns.len()),
        })
    }

    pub(super) fn finish(self, all: &mut PointSeries) -> Result<Option<ToolkitSummary>> {
        if matches!(self, Self::Counter | Self::Gauge | Self::TimeWeight) {
            all.sort_distinct()
        } else {
            all.sort()
        }
        let points = all.points.iter().copied();
        Ok(match self {
            Self::Counter | Self::Gauge => {
                let counters = points.map(|point| CounterAgg::of(point, self == Self::Gauge));
                let Some(mut counter) = counters.reduce(|own, later| own.followed_by(&later)) else { return Ok(None) };
                counter.bounds = all.bounds;
                counter.check_bounds()?;
                Some(ToolkitSummary::Counter(counter))
            }
            Self::TimeWeight => points
                .map(|point| TimeWeightAgg::of(point, all.is_linear))
                .reduce(TimeWeightAgg::followed_by)
                .map(ToolkitSummary::Weighted),
            Self::Lttb => Some(ToolkitSummary::Points(all.downsampled())),
            Self::Smooth => Some(ToolkitSummary::Points(smoothed(all))),
            _ => Some(ToolkitSummary::Points(all.clone())),
        })
    }
}

/// The parameters are the start, the length and the liveness, and maybe a time zone.
fn heartbeats(times: &ArrayRef, parameters: &[ArrayRef]) -> Result<Option<ToolkitSummary>> {
    let Some(row) = (0..times.len()).find(|row| times.is_valid(*row)) else { return Ok(None) };
    let ([start, length, liveness, zone @ ..], true) = (parameters, all_valid(parameters, row)) else {
        return Err(function_error(
            NULL_VALUE_NOT_ALLOWED,
            "the start and the intervals of heartbeat_agg must not be NULL",
        ));
    };
    let span =
        |length: &ArrayRef| span_at(start, length, zone.first(), row).map(|(start, end)| LiveRange { start, end });
    let times = times.as_primitive::<TimestampMicrosecondType>().iter().flatten().collect();
    Ok(Some(ToolkitSummary::Heartbeats(HeartbeatSummary::try_new(span(length)?, span(liveness)?.length(), times)?)))
}

fn extremes(
    values: &ArrayRef,
    data: Option<&ArrayRef>,
    capacity: u64,
    keeps_greatest: bool,
) -> Result<Option<ToolkitSummary>> {
    if capacity == 0 {
        return Err(function_error(INVALID_PARAMETER_VALUE, "the capacity must be positive"));
    }
    let (value_type, keys): (_, Vec<_>) = match values.data_type() {
        DataType::Float64 => (ValueType::Float, numbers(values).map(|value| value.map(float_key)).collect()),
        DataType::Int64 => (ValueType::Integer, values.as_primitive::<Int64Type>().iter().collect()),
        _ => (ValueType::Time, values.as_primitive::<TimestampMicrosecondType>().iter().collect()),
    };
    let text =
        |row: usize| data.filter(|texts| texts.is_valid(row)).map(|texts| strings_of(texts).value(row).to_owned());
    let (value_type, has_data) = (value_type as i32, data.is_some());
    let mut extremes = ExtremeValues { capacity, keeps_greatest, value_type, has_data, entries: Vec::new() };
    extremes.extend(
        keys.into_iter().enumerate().filter_map(|(row, key)| Some(ExtremeEntry { key: key?, data: text(row) })),
    );
    Ok((!extremes.entries.is_empty()).then_some(ToolkitSummary::Extremes(extremes)))
}

fn counts_of<T: Eq + Hash + ToString>(values: impl Iterator<Item = Option<T>>) -> Vec<(String, u64)> {
    let mut counts = HashMap::new();
    values.flatten().for_each(|value| *counts.entry(value).or_default() += 1);
    counts.into_iter().map(|(value, count)| (value.to_string(), count)).collect()
}

fn state_rows(times: &ArrayRef, states: &ArrayRef) -> Option<ToolkitSummary> {
    let times = times.as_primitive::<TimestampMicrosecondType>().iter().enumerate();
    let period = |(row, time): (usize, Option<i64>)| {
        time.filter(|_| states.is_valid(row)).map(|start| StatePeriod {
            start,
            end: start,
            state: state_in(states, row),
        })
    };
    let periods: Vec<StatePeriod> = times.filter_map(period).collect();
    (!periods.is_empty()).then_some(ToolkitSummary::StateRows(StateTimeline { periods }))
}

fn gathered(times: &ArrayRef, values: &ArrayRef, parameters: PointSeries) -> Option<ToolkitSummary> {
    let points: Vec<TimePoint> = points(times, values).flatten().collect();
    (!points.is_empty()).then_some(ToolkitSummary::Points(PointSeries { points, ..parameters }))
}

fn sketched(mut sketch: PercentileSketch, values: &ArrayRef) -> Option<ToolkitSummary> {
    numbers(values).flatten().for_each(|value| sketch.add(value));
    (sketch.count() > 0).then_some(ToolkitSummary::Sketch(sketch))
}

fn counted(precision: u32, values: &ArrayRef) -> Result<Option<ToolkitSummary>> {
    if !PRECISIONS.contains(&precision) {
        return Err(function_error(INVALID_PARAMETER_VALUE, "the size of a hyperloglog must be between 16 and 262144"));
    }

    let mut distinct = hashed(precision, values)?;
    if matches!(values.data_type(), &UNLIMITED | DataType::Decimal128(..)) {
        distinct.by_value = Some(Box::new(hashed(precision, &keys(values)?)?));
    }
    Ok((!distinct.registers.is_empty()).then_some(ToolkitSummary::Distinct(distinct)))
}

fn hashed(precision: u32, values: &ArrayRef) -> Result<HllSketch> {
    let values = if values.data_type().is_string() { cast(values, &DataType::Utf8)? } else { Arc::clone(values) };
    let hashes = value_hashes(&values, 1).map_err(|error| function_error(FEATURE_NOT_SUPPORTED, error.to_string()))?;
    let integer_bytes = values.data_type().primitive_width().filter(|_| values.data_type().is_integer()).unwrap_or(0);
    let hashes = (0..values.len()).filter(|row| values.is_valid(*row)).map(|row| hashes[row] as u64);
    Ok(HllSketch::of(precision, integer_bytes as u32, hashes))
}

fn is_linear(method: &str) -> Result<bool> {
    match method.to_ascii_lowercase().as_str() {
        "linear" | "trapezoidal" => Ok(true),
        "locf" => Ok(false),
        _ => Err(function_error(
            INVALID_PARAMETER_VALUE,
            format!("time_weight takes the method Linear or LOCF, not \"{method}\""),
        )),
    }
}

fn points(times: &ArrayRef, values: &ArrayRef) -> impl Iterator<Item = Option<TimePoint>> {
    let rows = times.as_primitive::<TimestampMicrosecondType>().iter().zip(numbers(values));
    rows.map(|(time, value)| Some(TimePoint { time: time?, value: value? }))
}

fn numbers(column: &ArrayRef) -> impl Iterator<Item = Option<f64>> {
    column.as_primitive::<Float64Type>().iter()
}

/// A parameter; 0 for NULL and for a negative number.
fn integer(column: &ArrayRef) -> u64 {
    column.as_primitive::<Int64Type>().iter().flatten().next().and_then(|value| value.try_into().ok()).unwrap_or(0)
}
