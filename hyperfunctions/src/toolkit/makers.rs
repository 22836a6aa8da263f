//! Makes the summary of a batch of rows, for each kind of aggregate.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Float64Type, Int64Type, TimestampMicrosecondType};
use datafusion::common::{Result, internal_err};
use meridian_builtins::failures::refusal;
use meridian_builtins::form::{all_valid, texts_of};
use meridian_builtins::number::arithmetic::doubles;
use meridian_builtins::number::numerics::UNLIMITED;
use meridian_proto::row_hash::value_hashes;
use meridian_proto::sqlstate::{FEATURE_NOT_SUPPORTED, INVALID_PARAMETER_VALUE, NULL_VALUE_NOT_ALLOWED};

use super::candle::Candle;
use super::courses::{Counter, Weighted};
use super::digest::Digest;
use super::distinct::{Distinct, PRECISION_DEFAULT, PRECISIONS};
use super::extremes::{ExtremeEntry, ExtremeValues, ValueType, float_key};
use super::frequencies::{FrequencySketch, SKEW_DEFAULT};
use super::heartbeats::{HeartbeatSummary, LiveRange};
use super::points::{Bounds, LTTB_POINTS_MIN, Point, Points};
use super::reading::span_at;
use super::sketch::{BUCKETS_DEFAULT, ERROR_DEFAULT, Sketch};
use super::smoothing::smoothed;
use super::states::{Period, Timeline};
use super::statistics::{Pairs, Statistics};
use super::summary::Summary;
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
    pub(super) fn summarize(self, columns: &[ArrayRef]) -> Result<Option<Summary>> {
        let converted = |column: &ArrayRef| match column.data_type() {
            &UNLIMITED if self != Self::Distinct => doubles(column),
            _ => Ok(Arc::clone(column)),
        };
        let columns = columns.iter().map(converted).collect::<Result<Vec<_>>>()?;
        Ok(match (self, columns.as_slice()) {
            (Self::Counter | Self::Gauge, [times, values]) => gathered(times, values, Points::default()),
            (Self::Counter | Self::Gauge, [times, values, ranges]) => {
                let range = ranges.as_binary::<i32>().iter().flatten().next();
                gathered(
                    times,
                    values,
                    Points { bounds: range.map_or(Ok(None), Bounds::of_range)?, ..Points::default() },
                )
            }
            (Self::States, [times, states]) => state_rows(times, states),
            (Self::Digest, [size, values]) => match integer(size) {
                0 => return Err(refusal(INVALID_PARAMETER_VALUE, "the size of a tdigest must be positive")),
                size => Digest::of(size, numbers(values).flatten()).map(Summary::Digest),
            },
            (Self::TimeWeight, [method, times, values]) => gathered(
                times,
                values,
                Points { is_linear: is_linear(method.as_string::<i32>().value(0))?, ..Points::default() },
            ),
            (Self::Series, [times, values]) => {
                let rows = times.as_primitive::<TimestampMicrosecondType>().iter().zip(numbers(values));
                let point = |(time, value): (Option<i64>, Option<f64>)| {
                    Some(Point { time: time?, value: value.unwrap_or(f64::NAN) })
                };
                let points: Vec<Point> = rows.filter_map(point).collect();
                (!points.is_empty()).then(|| Summary::Points(Points { points, ..Points::default() }))
            }
            (Self::Lttb, [times, values, resolution]) => {
                gathered(times, values, Points::with_resolution(integer(resolution), LTTB_POINTS_MIN)?)
            }
            (Self::Smooth, [times, values, resolution]) => {
                gathered(times, values, Points::with_resolution(integer(resolution), 1)?)
            }
            (Self::Heartbeats, [times, parameters @ ..]) => heartbeats(times, parameters)?,
            (Self::Least | Self::Greatest, [values, data @ .., capacity]) => {
                extremes(values, data.first(), integer(capacity), self == Self::Greatest)?
            }
            (Self::Frequencies, [count, skew @ .., values]) => {
                let skew = skew.first().map_or(SKEW_DEFAULT, |skew| numbers(skew).flatten().next().unwrap_or(0.0));
                let counts = match values.as_primitive_opt::<Int64Type>() {
                    Some(integers) => counts_of(integers.iter()),
                    None => counts_of(texts_of(values).iter()),
                };
                let frequencies = FrequencySketch::try_new(integer(count), skew, counts.into_iter())?;
                (frequencies.total > 0).then_some(Summary::Frequencies(frequencies))
            }
            (Self::Candle, [times, prices, volumes]) => {
                let trades = points(times, prices).zip(numbers(volumes));
                trades
                    .filter_map(|(price, volume)| Some(Candle::of(price?, volume)))
                    .reduce(Candle::merged)
                    .map(Summary::Candle)
            }
            (Self::Statistics, [values]) => {
                let mut all = numbers(values).flatten().map(Statistics::of);
                Some(Summary::Statistics(all.try_fold(Statistics::default(), Statistics::merged)?))
            }
            (Self::Statistics, [ys, xs]) => {
                let pair = |(y, x): (Option<f64>, Option<f64>)| Some(Pairs::of(Statistics::of(y?), Statistics::of(x?)));
                let mut all = numbers(ys).zip(numbers(xs)).filter_map(pair);
                Some(Summary::Pairs(all.try_fold(Pairs::default(), Pairs::merged)?))
            }
            (Self::Sketch, [values]) => sketched(Sketch::try_new(BUCKETS_DEFAULT, ERROR_DEFAULT)?, values),
            (Self::Sketch, [size, error, values]) => {
                sketched(Sketch::try_new(integer(size), numbers(error).flatten().next().unwrap_or(0.0))?, values)
            }
            (Self::Distinct, [values]) => counted(PRECISION_DEFAULT, values)?,
            (Self::Distinct, [size, values]) => counted(integer(size).next_power_of_two().ilog2(), values)?,
            _ => return internal_err!("{self:?} of {} arguments", columns.len()),
        })
    }

    pub(super) fn finish(self, all: &mut Points) -> Result<Option<Summary>> {
        if matches!(self, Self::Counter | Self::Gauge | Self::TimeWeight) {
            all.sort_distinct()
        } else {
            all.sort()
        }
        let points = all.points.iter().copied();
        Ok(match self {
            Self::Counter | Self::Gauge => {
                let counters = points.map(|point| Counter::of(point, self == Self::Gauge));
                let Some(mut counter) = counters.reduce(|own, later| own.followed_by(&later)) else { return Ok(None) };
                counter.bounds = all.bounds;
                counter.check_bounds()?;
                Some(Summary::Counter(counter))
            }
            Self::TimeWeight => points
                .map(|point| Weighted::of(point, all.is_linear))
                .reduce(Weighted::followed_by)
                .map(Summary::Weighted),
            Self::Lttb => Some(Summary::Points(all.downsampled())),
            Self::Smooth => Some(Summary::Points(smoothed(all))),
            _ => Some(Summary::Points(all.clone())),
        })
    }
}

/// The parameters are the start, the length and the liveness, and maybe a time zone.
fn heartbeats(times: &ArrayRef, parameters: &[ArrayRef]) -> Result<Option<Summary>> {
    let Some(row) = (0..times.len()).find(|row| times.is_valid(*row)) else { return Ok(None) };
    let ([start, length, liveness, zone @ ..], true) = (parameters, all_valid(parameters, row)) else {
        return Err(refusal(NULL_VALUE_NOT_ALLOWED, "the start and the intervals of heartbeat_agg must not be NULL"));
    };
    let span =
        |length: &ArrayRef| span_at(start, length, zone.first(), row).map(|(start, end)| LiveRange { start, end });
    let times = times.as_primitive::<TimestampMicrosecondType>().iter().flatten().collect();
    Ok(Some(Summary::Heartbeats(HeartbeatSummary::try_new(span(length)?, span(liveness)?.length(), times)?)))
}

fn extremes(
    values: &ArrayRef,
    data: Option<&ArrayRef>,
    capacity: u64,
    keeps_greatest: bool,
) -> Result<Option<Summary>> {
    if capacity == 0 {
        return Err(refusal(INVALID_PARAMETER_VALUE, "the capacity must be positive"));
    }
    let (value_type, keys): (_, Vec<_>) = match values.data_type() {
        DataType::Float64 => (ValueType::Float, numbers(values).map(|value| value.map(float_key)).collect()),
        DataType::Int64 => (ValueType::Integer, values.as_primitive::<Int64Type>().iter().collect()),
        _ => (ValueType::Time, values.as_primitive::<TimestampMicrosecondType>().iter().collect()),
    };
    let text = |row: usize| data.filter(|texts| texts.is_valid(row)).map(|texts| texts_of(texts).value(row).to_owned());
    let (value_type, has_data) = (value_type as i32, data.is_some());
    let mut extremes = ExtremeValues { capacity, keeps_greatest, value_type, has_data, entries: Vec::new() };
    extremes.extend(
        keys.into_iter().enumerate().filter_map(|(row, key)| Some(ExtremeEntry { key: key?, data: text(row) })),
    );
    Ok((!extremes.entries.is_empty()).then_some(Summary::Extremes(extremes)))
}

fn counts_of<T: Eq + Hash + ToString>(values: impl Iterator<Item = Option<T>>) -> Vec<(String, u64)> {
    let mut counts = HashMap::new();
    values.flatten().for_each(|value| *counts.entry(value).or_default() += 1);
    counts.into_iter().map(|(value, count)| (value.to_string(), count)).collect()
}

fn state_rows(times: &ArrayRef, states: &ArrayRef) -> Option<Summary> {
    let times = times.as_primitive::<TimestampMicrosecondType>().iter().enumerate();
    let period = |(row, time): (usize, Option<i64>)| {
        time.filter(|_| states.is_valid(row)).map(|start| Period { start, end: start, state: state_in(states, row) })
    };
    let periods: Vec<Period> = times.filter_map(period).collect();
    (!periods.is_empty()).then_some(Summary::StateRows(Timeline { periods }))
}

fn gathered(times: &ArrayRef, values: &ArrayRef, parameters: Points) -> Option<Summary> {
    let points: Vec<Point> = points(times, values).flatten().collect();
    (!points.is_empty()).then_some(Summary::Points(Points { points, ..parameters }))
}

fn sketched(mut sketch: Sketch, values: &ArrayRef) -> Option<Summary> {
    numbers(values).flatten().for_each(|value| sketch.add(value));
    (sketch.count() > 0).then_some(Summary::Sketch(sketch))
}

fn counted(precision: u32, values: &ArrayRef) -> Result<Option<Summary>> {
    if !PRECISIONS.contains(&precision) {
        return Err(refusal(INVALID_PARAMETER_VALUE, "the size of a hyperloglog must be between 16 and 262144"));
    }
    let values = if values.data_type().is_string() { cast(values, &DataType::Utf8)? } else { Arc::clone(values) };
    let hashes = value_hashes(&values, 1).map_err(|error| refusal(FEATURE_NOT_SUPPORTED, error.to_string()))?;
    let integer_bytes = values.data_type().primitive_width().filter(|_| values.data_type().is_integer()).unwrap_or(0);
    let hashes = (0..values.len()).filter(|row| values.is_valid(*row)).map(|row| hashes[row] as u64);
    let distinct = Distinct::of(precision, integer_bytes as u32, hashes);
    Ok((!distinct.registers.is_empty()).then_some(Summary::Distinct(distinct)))
}

fn is_linear(method: &str) -> Result<bool> {
    match method.to_ascii_lowercase().as_str() {
        "linear" | "trapezoidal" => Ok(true),
        "locf" => Ok(false),
        _ => Err(refusal(
            INVALID_PARAMETER_VALUE,
            format!("time_weight takes the method Linear or LOCF, not \"{method}\""),
        )),
    }
}

fn points(times: &ArrayRef, values: &ArrayRef) -> impl Iterator<Item = Option<Point>> {
    let rows = times.as_primitive::<TimestampMicrosecondType>().iter().zip(numbers(values));
    rows.map(|(time, value)| Some(Point { time: time?, value: value? }))
}

fn numbers(column: &ArrayRef) -> impl Iterator<Item = Option<f64>> {
    column.as_primitive::<Float64Type>().iter()
}

/// A parameter; 0 for NULL and for a negative number.
fn integer(column: &ArrayRef) -> u64 {
    column.as_primitive::<Int64Type>().iter().flatten().next().and_then(|value| value.try_into().ok()).unwrap_or(0)
}
