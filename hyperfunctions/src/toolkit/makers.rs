//! Makes the summary of a batch of rows, for each kind of aggregate.

use std::collections::HashMap;
use std::hash::Hash;
use std::ops::Range;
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

use super::batch::SummaryBatch;
use super::counters::{CounterAgg, TimeWeightAgg};
use super::extremes::{ExtremeEntry, ExtremeValues, ValueType, float_key};
use super::frequencies::{FrequencySketch, SKEW_DEFAULT};
use super::heartbeats::{HeartbeatSummary, LiveRange};
use super::hyperloglog::{HllSketch, PRECISION_DEFAULT, PRECISIONS};
use super::points::{LTTB_POINTS_MIN, PointSeries, SummaryBounds, TimePoint};
use super::reading::span_at;
use super::sketch::{BUCKETS_DEFAULT, ERROR_DEFAULT, PercentileSketch};
use super::smoothing::smoothed;
use super::state_rows::StateRows;
use super::statistics::{BivariateStats, UnivariateStats};
use super::summary::ToolkitSummary;
use super::tdigest::TDigestSketch;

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
    /// The arguments with doubles in place of numerics without limits, which Arrow cannot cast.
    pub(super) fn convert(self, columns: &[ArrayRef]) -> Result<Vec<ArrayRef>> {
        let converted = |column: &ArrayRef| match column.data_type() {
            &UNLIMITED if self != Self::Distinct => doubles(column),
            _ => Ok(Arc::clone(column)),
        };
        columns.iter().map(converted).collect()
    }

    /// Whether the form with so many arguments adds single rows to its summary cheaply. A counter's bounds may differ
    /// between rows, and a sketch of a chosen size may have too many buckets to move them for each row.
    pub(super) fn grows_in_place(self, argument_count: usize) -> bool {
        match self {
            Self::Counter | Self::Gauge => argument_count == 2,
            Self::Sketch => argument_count == 1,
            Self::States | Self::TimeWeight | Self::Lttb | Self::Smooth | Self::Candle | Self::Statistics => true,
            _ => false,
        }
    }

    /// The converted arguments of an aggregate whose summary grows in place.
    pub(super) fn read_batch(self, columns: &[ArrayRef]) -> Option<SummaryBatch<'_>> {
        Some(match (self, columns) {
            (Self::Counter | Self::Gauge, [times, values, ..])
            | (Self::TimeWeight, [_, times, values])
            | (Self::Lttb | Self::Smooth, [times, values, _]) => SummaryBatch::of_points(times, values),
            (Self::States, [times, states]) => SummaryBatch::of_states(times, states),
            (Self::Candle, [times, prices, volumes]) => SummaryBatch::of_trades(times, prices, volumes),
            (Self::Statistics, [ys, xs]) => SummaryBatch::of_pairs(ys, xs),
            (Self::Statistics | Self::Sketch, [.., values]) => SummaryBatch::of_values(values),
            _ => return None,
        })
    }

    /// The summary of a range of rows, to which later ones can be added; `None` if they give nothing to keep.
    pub(super) fn begin(
        self,
        columns: &[ArrayRef],
        batch: &SummaryBatch,
        rows: Range<usize>,
    ) -> Result<Option<ToolkitSummary>> {
        let first = batch.find_counted(rows.clone());
        let rest = first.map_or(rows.end, |first| first + usize::from(self == Self::Candle))..rows.end;
        let empty = match first.and_then(|first| batch.trade(first)) {
            Some(trade) => Some(ToolkitSummary::Candle(trade)),
            None => self.make_empty(columns, rows)?,
        };

        // Statistics of only NULLs are a summary, too.
        let Some(mut summary) = empty.filter(|empty| first.is_some() || empty.has_only_nulls()) else {
            return Ok(None);
        };
        batch.add_to(&mut summary, rest)?;
        Ok(Some(summary))
    }

    /// A summary without rows, whose parameters are those of the first of these rows. A candlestick has none.
    fn make_empty(self, columns: &[ArrayRef], rows: Range<usize>) -> Result<Option<ToolkitSummary>> {
        let parameter = |column: &ArrayRef| column.slice(rows.start, rows.len());
        Ok(Some(match (self, columns) {
            (Self::Counter | Self::Gauge, [_, _]) => ToolkitSummary::Points(PointSeries::default()),
            (Self::Counter | Self::Gauge, [_, _, ranges]) => {
                let ranges = parameter(ranges);
                let range = ranges.as_binary::<i32>().iter().flatten().next();
                let bounds = range.map_or(Ok(None), SummaryBounds::of_range)?;
                ToolkitSummary::Points(PointSeries { bounds, ..PointSeries::default() })
            }
            (Self::TimeWeight, [method, ..]) => {
                let is_linear = is_linear(strings_of(method).value(rows.start))?;
                ToolkitSummary::Points(PointSeries { is_linear, ..PointSeries::default() })
            }
            (Self::Lttb, [.., resolution]) => {
                ToolkitSummary::Points(PointSeries::with_resolution(integer(&parameter(resolution)), LTTB_POINTS_MIN)?)
            }
            (Self::Smooth, [.., resolution]) => {
                ToolkitSummary::Points(PointSeries::with_resolution(integer(&parameter(resolution)), 1)?)
            }
            (Self::States, _) => ToolkitSummary::StateRows(StateRows::default()),
            (Self::Statistics, [_]) => ToolkitSummary::Statistics(UnivariateStats::default()),
            (Self::Statistics, _) => ToolkitSummary::Pairs(BivariateStats::default()),
            (Self::Sketch, [size, error, _]) => {
                let error = numbers(&parameter(error)).flatten().next().unwrap_or(0.0);
                ToolkitSummary::Sketch(PercentileSketch::try_new(integer(&parameter(size)), error)?)
            }
            (Self::Sketch, _) => ToolkitSummary::Sketch(PercentileSketch::try_new(BUCKETS_DEFAULT, ERROR_DEFAULT)?),
            _ => return Ok(None),
        }))
    }

    /// The summary of some rows; `None` if they give nothing to keep. Parameters are taken from the first row.
    pub(super) fn summarize(self, columns: &[ArrayRef]) -> Result<Option<ToolkitSummary>> {
        let columns = self.convert(columns)?;
        if let Some(batch) = self.read_batch(&columns) {
            return self.begin(&columns, &batch, 0..columns[0].len());
        }

        Ok(match (self, columns.as_slice()) {
            (Self::Digest, [size, values]) => match integer(size) {
                0 => return Err(function_error(INVALID_PARAMETER_VALUE, "the size of a tdigest must be positive")),
                size => TDigestSketch::of(size, numbers(values).flatten()).map(ToolkitSummary::Digest),
            },
            (Self::Series, [times, values]) => {
                let rows = times.as_primitive::<TimestampMicrosecondType>().iter().zip(numbers(values));
                let point = |(time, value): (Option<i64>, Option<f64>)| {
                    Some(TimePoint { time: time?, value: value.unwrap_or(f64::NAN) })
                };
                let points: Vec<TimePoint> = rows.filter_map(point).collect();
                (!points.is_empty()).then(|| ToolkitSummary::Points(PointSeries { points, ..PointSeries::default() }))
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
                let Some(mut counter) = CounterAgg::of_points(&all.points, self == Self::Gauge) else {
                    return Ok(None);
                };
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

fn numbers(column: &ArrayRef) -> impl Iterator<Item = Option<f64>> {
    column.as_primitive::<Float64Type>().iter()
}

/// A parameter; 0 for NULL and for a negative number.
fn integer(column: &ArrayRef) -> u64 {
    column.as_primitive::<Int64Type>().iter().flatten().next().and_then(|value| value.try_into().ok()).unwrap_or(0)
}
