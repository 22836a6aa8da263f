//! The functions that read summaries.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, BooleanArray, Int64Array, ListArray};
use arrow::compute::cast;
use arrow::datatypes::{ArrowPrimitiveType, DataType, Float64Type, Int64Type, TimestampMicrosecondType};
use datafusion::common::{DataFusionError, Result};
use datafusion::logical_expr::ScalarUDF;
use meridian_builtins::failures::function_error;
use meridian_builtins::form::FormType::{self, BigInt, Bytes, Double, Text, Timestamptz};
use meridian_builtins::form::{self, FunctionForm, all_valid};
use meridian_proto::sqlstate::{
    INVALID_BINARY_REPRESENTATION, INVALID_PARAMETER_VALUE, NUMERIC_VALUE_OUT_OF_RANGE,
    OBJECT_NOT_IN_PREREQUISITE_STATE,
};

use super::counters::{self, TREND_ORIGIN};
use super::points::{self, LTTB_POINTS_MIN, TimePoint, US_PER_SECOND};
use super::reading::{each, lists, option, rows, summary_at, time_at, typed};
use super::smoothing::smoothed;
use super::summary::TOOLKIT_TEXT;
use super::summary::ToolkitSummary::{
    self, Candle, Counter, Digest, Distinct, Pairs, Points, Sketch, Statistics, Weighted,
};
use super::{candle, statistics};

/// Accessors whose names aggregates have, too. A planner that knows the argument's type calls them by these names.
pub const STATS_SUM: &str = "stats_sum";
pub const STATS_STDDEV: &str = "stats_stddev";
pub const STATS_VARIANCE: &str = "stats_variance";

/// An accessor without further arguments: its name, the type of its result, and its value for each kind of summary.
macro_rules! accessor {
    ($name:expr, $gives:expr, $arrow:ty, $($kind:pat => $value:expr),+) => {
        ($name, &[FunctionForm::new(&[Bytes], $gives, |columns| {
            typed($gives, &each::<$arrow>(columns, 0, |summary, _| match summary {
                $($kind => Ok($value.into()),)+
                other => Err(other.lacks($name)),
            })?)
        })])
    };
}

macro_rules! number {
    ($name:expr, $($arms:tt)+) => { accessor!($name, Double, Float64Type, $($arms)+) };
}

macro_rules! count {
    ($name:expr, $($arms:tt)+) => { accessor!($name, BigInt, Int64Type, $($arms)+) };
}

macro_rules! time {
    ($name:expr, $($arms:tt)+) => { accessor!($name, Timestamptz, TimestampMicrosecondType, $($arms)+) };
}

/// An accessor that may name a method, `sample` or `population`. `$read` gets the part and the divisor for the method.
macro_rules! by_method {
    ($name:expr, $kind:pat => $part:expr, $read:expr) => {{
        fn run(columns: &[ArrayRef]) -> Result<ArrayRef> {
            each::<Float64Type>(columns, 0, |summary, row| match summary {
                $kind => divisor($part, option(columns, 1, row).as_deref())?.map(|by| $read($part, by)).transpose(),
                other => Err(other.lacks($name)),
            })
        }
        ($name, &[FunctionForm::new(&[Bytes], Double, run), FunctionForm::new(&[Bytes, Text], Double, run)])
    }};
}

static ACCESSORS: &[(&str, &[FunctionForm])] = &[
    number!("delta", Counter(agg) => agg.delta()),
    number!("increase", Counter(agg) => agg.delta()),
    number!("rate", Counter(agg) => agg.rate()),
    number!("idelta_left", Counter(agg) => agg.left().delta()),
    number!("idelta_right", Counter(agg) => agg.right().delta()),
    number!("irate_left", Counter(agg) => agg.left().rate()),
    number!("irate_right", Counter(agg) => agg.right().rate()),
    number!("time_delta", Counter(agg) => agg.first.seconds_to(agg.last)),
    count!("num_resets", Counter(agg) => agg.resets),
    count!("num_changes", Counter(agg) => agg.changes),
    count!("num_elements", Counter(agg) => agg.elements),
    number!("first_val", Counter(agg) => agg.first.value, Weighted(agg) => agg.first.value),
    number!("last_val", Counter(agg) => agg.last.value, Weighted(agg) => agg.last.value),
    time!("first_time", Counter(agg) => agg.first.time, Weighted(agg) => agg.first.time),
    time!("last_time", Counter(agg) => agg.last.time, Weighted(agg) => agg.last.time),
    number!("average", Weighted(agg) => agg.average(), Statistics(agg) => agg.mean()),
    ("integral", &[FunctionForm::new(&[Bytes], Double, integral), FunctionForm::new(&[Bytes, Text], Double, integral)]),
    ("num_vals", &[FunctionForm::new(&[Bytes], BigInt, value_count)]),
    number!(STATS_SUM, Statistics(agg) => agg.sum),
    by_method!(STATS_VARIANCE, Statistics(agg) => agg, variance),
    by_method!(STATS_STDDEV, Statistics(agg) => agg, deviation),
    by_method!("skewness", Statistics(agg) => agg, skewness),
    by_method!("kurtosis", Statistics(agg) => agg, kurtosis),
    number!("average_x", Pairs(agg) => agg.x.mean()),
    number!("average_y", Pairs(agg) => agg.y.mean()),
    number!("sum_x", Pairs(agg) => agg.x.sum),
    number!("sum_y", Pairs(agg) => agg.y.sum),
    by_method!("variance_x", Pairs(agg) => agg.x, variance),
    by_method!("variance_y", Pairs(agg) => agg.y, variance),
    by_method!("stddev_x", Pairs(agg) => agg.x, deviation),
    by_method!("stddev_y", Pairs(agg) => agg.y, deviation),
    by_method!("skewness_x", Pairs(agg) => agg.x, skewness),
    by_method!("skewness_y", Pairs(agg) => agg.y, skewness),
    by_method!("kurtosis_x", Pairs(agg) => agg.x, kurtosis),
    by_method!("kurtosis_y", Pairs(agg) => agg.y, kurtosis),
    (
        "covariance",
        &[FunctionForm::new(&[Bytes], Double, covariance), FunctionForm::new(&[Bytes, Text], Double, covariance)],
    ),
    number!("slope", Pairs(agg) => agg.slope(), Counter(agg) => trend(&agg)?.slope()),
    number!("intercept", Pairs(agg) => agg.intercept(), Counter(agg) => trend(&agg)?.intercept()),
    number!("stats_corr", Pairs(agg) => agg.correlation(), Counter(agg) => trend(&agg)?.correlation()),
    number!("x_intercept", Pairs(agg) => agg.x_intercept()),
    number!("determination_coeff", Pairs(agg) => agg.determination()),
    time!("counter_zero_time", Counter(agg) => zero_time(&agg)?),
    time!("gauge_zero_time", Counter(agg) => zero_time(&agg)?),
    ("approx_percentile", &[FunctionForm::new(&[Double, Bytes], Double, percentile)]),
    ("approx_percentile_rank", &[FunctionForm::new(&[Double, Bytes], Double, percentile_rank)]),
    (
        "approx_percentile_array",
        &[FunctionForm::new(&[FormType::Array, Bytes], FormType::Doubles, percentiles).with_one_dimension()],
    ),
    number!("mean", Sketch(agg) => agg.mean(), Digest(agg) => agg.sum / agg.count() as f64),
    number!("total", Sketch(agg) => agg.sum, Digest(agg) => agg.sum),
    number!("min_val", Digest(agg) => agg.min),
    number!("max_val", Digest(agg) => agg.max),
    number!("error", Sketch(agg) => agg.error()),
    count!("distinct_count", Distinct(agg) => agg.count()),
    number!("stderror", Distinct(agg) => agg.standard_error()),
    number!("open", Candle(agg) => agg.open.value),
    number!("high", Candle(agg) => agg.high.value),
    number!("low", Candle(agg) => agg.low.value),
    number!("close", Candle(agg) => agg.close.value),
    time!("open_time", Candle(agg) => agg.open.time),
    time!("high_time", Candle(agg) => agg.high.time),
    time!("low_time", Candle(agg) => agg.low.time),
    time!("close_time", Candle(agg) => agg.close.time),
    number!("volume", Candle(agg) => agg.volume),
    number!("vwap", Candle(agg) => agg.vwap()),
    ("candlestick", &[FunctionForm::new(&[Timestamptz, Double, Double, Double, Double, Double], Bytes, candlestick)]),
    (
        "timevector_lttb",
        &[FunctionForm::new(&[Bytes, BigInt], Bytes, |columns| {
            resampled(columns, LTTB_POINTS_MIN, points::PointSeries::downsampled)
        })],
    ),
    ("timevector_smooth", &[FunctionForm::new(&[Bytes, BigInt], Bytes, |columns| resampled(columns, 1, smoothed))]),
    ("timevector_delta", &[FunctionForm::new(&[Bytes], Bytes, differences)]),
    ("check_summary", &[FunctionForm::new(&[Bytes], FormType::Bool, check)]),
    ("timevector_times", &[FunctionForm::new(&[Bytes], FormType::Timestamptzs, times)]),
    ("timevector_values", &[FunctionForm::new(&[Bytes], FormType::Doubles, values)]),
];

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    form::functions(ACCESSORS)
}

/// True, or else an error. Reads only the length of our own bytes.
fn check(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let is_whole = |mut bytes: &[u8]| match bytes.starts_with(TOOLKIT_TEXT) {
        true => ToolkitSummary::read(&mut bytes).is_ok(),
        false => prost::decode_length_delimiter(&mut bytes).is_ok_and(|length| length == bytes.len()),
    };
    if !columns[0].as_binary::<i32>().iter().flatten().all(is_whole) {
        let message = "the value is not a summary of Meridian's; compute those of TimescaleDB again from their rows";
        return Err(function_error(INVALID_BINARY_REPRESENTATION, message));
    }
    Ok(Arc::new(BooleanArray::from(vec![true; columns[0].len()])))
}

fn value_count(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let count = |summary| match summary {
        Statistics(stats) | Pairs(statistics::BivariateStats { x: stats, .. }) => Ok(stats.count as i64),
        Sketch(sketch) => Ok(sketch.count()),
        Digest(digest) => Ok(digest.count()),
        other => Err(other.lacks("num_vals")),
    };
    let counts = (0..columns[0].len()).map(|row| summary_at(&columns[0], row)?.map(count).transpose());
    Ok(Arc::new(counts.collect::<Result<Int64Array>>()?))
}

/// Only the volume may be NULL.
fn candlestick(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let number = |place: usize, row: usize| columns[place].as_primitive::<Float64Type>().value(row);
    let candle = |row: usize| {
        let (prices, volume) = ([1, 2, 3, 4].map(|place| number(place, row)), columns[5].is_valid(row));
        Candle(candle::CandlestickSummary::of_period(time_at(&columns[0], row), prices, volume.then(|| number(5, row))))
            .bytes()
    };
    let candles = (0..columns[0].len()).map(|row| all_valid(&columns[..5], row).then(|| candle(row)));
    Ok(Arc::new(candles.collect::<BinaryArray>()))
}

fn resampled(
    columns: &[ArrayRef],
    least: u64,
    resample: fn(&points::PointSeries) -> points::PointSeries,
) -> Result<ArrayRef> {
    let series = rows(columns, 0, |summary, row| {
        let Points(given) = summary else { return Err(summary.lacks("lttb")) };
        let resolution = columns[1].as_primitive::<Int64Type>().value(row).max(0).cast_unsigned();
        let mut all =
            points::PointSeries { points: given.points, ..points::PointSeries::with_resolution(resolution, least)? };
        all.sort();
        Ok(Some(Points(resample(&all)).bytes()))
    })?;
    Ok(Arc::new(series.into_iter().collect::<BinaryArray>()))
}

/// Each point but the first, with its change since the one before.
fn differences(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let series = rows(columns, 0, |summary, _| {
        let Points(given) = summary else { return Err(summary.lacks("delta")) };
        let changes = given.points.windows(2).map(|pair| TimePoint { value: pair[1].value - pair[0].value, ..pair[1] });
        Ok(Some(Points(points::PointSeries { points: changes.collect(), ..points::PointSeries::default() }).bytes()))
    })?;
    Ok(Arc::new(series.into_iter().collect::<BinaryArray>()))
}

fn integral(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Float64Type>(columns, 0, |summary, row| {
        let Weighted(weighted) = summary else { return Err(summary.lacks("integral")) };
        weighted.integral(option(columns, 1, row).as_deref()).map(Some)
    })
}

/// `None` for a sample of one value.
fn divisor(stats: statistics::UnivariateStats, method: Option<&str>) -> Result<Option<f64>> {
    let divisor = match method {
        None | Some("sample" | "samp") => stats.count - 1.0,
        Some("population" | "pop") => stats.count,
        Some(_) => return Err(function_error(INVALID_PARAMETER_VALUE, "unknown analysis method")),
    };
    Ok((divisor > 0.0).then_some(divisor))
}

fn variance(stats: statistics::UnivariateStats, divisor: f64) -> Result<f64> {
    Ok(stats.squares / divisor)
}

fn deviation(stats: statistics::UnivariateStats, divisor: f64) -> Result<f64> {
    variance(stats, divisor).map(f64::sqrt)
}

fn skewness(stats: statistics::UnivariateStats, divisor: f64) -> Result<f64> {
    Ok(stats.shape.ok_or_else(|| missing_from_summary("skewness"))?.cubes
        / divisor
        / deviation(stats, divisor)?.powi(3))
}

fn kurtosis(stats: statistics::UnivariateStats, divisor: f64) -> Result<f64> {
    Ok(stats.shape.ok_or_else(|| missing_from_summary("kurtosis"))?.fourths
        / divisor
        / variance(stats, divisor)?.powi(2))
}

fn covariance(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Float64Type>(columns, 0, |summary, row| {
        let Pairs(pairs) = summary else { return Err(summary.lacks("covariance")) };
        Ok(divisor(pairs.x, option(columns, 1, row).as_deref())?.map(|divisor| pairs.products / divisor))
    })
}

fn trend(counter: &counters::CounterAgg) -> Result<statistics::BivariateStats> {
    counter.trend.ok_or_else(|| missing_from_summary("trend"))
}

/// The time at which the trend is zero; `None` if no timestamp is that far away.
fn zero_time(counter: &counters::CounterAgg) -> Result<Option<i64>> {
    const US_MAX: f64 = 2e17;
    let us = trend(counter)?.x_intercept().map(|seconds| seconds * US_PER_SECOND);
    Ok(us.filter(|us| us.abs() < US_MAX).map(|us| TREND_ORIGIN.time + us.round() as i64))
}

fn missing_from_summary(what: &str) -> DataFusionError {
    let message = format!("the summary has no {what}: if an earlier version has stored it, compute it again");
    function_error(OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

fn percentile(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Float64Type>(columns, 1, |summary, row| {
        percentile_of(&summary, columns[0].as_primitive::<Float64Type>().value(row))
    })
}

fn percentiles(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let lists = rows(columns, 1, |summary, row| {
        let fractions = cast(&columns[0].as_list::<i32>().value(row), &DataType::Float64)?;
        let value = |fraction: Option<f64>| fraction.map_or(Ok(None), |fraction| percentile_of(&summary, fraction));
        fractions.as_primitive::<Float64Type>().iter().map(value).collect::<Result<Vec<_>>>().map(Some)
    })?;
    Ok(Arc::new(ListArray::from_iter_primitive::<Float64Type, _, _>(lists)))
}

fn percentile_of(summary: &ToolkitSummary, fraction: f64) -> Result<Option<f64>> {
    match (summary, fraction) {
        (Sketch(sketch), 0.0..=1.0) => Ok(sketch.percentile(fraction)),
        (Digest(digest), 0.0..=1.0) => Ok(Some(digest.percentile(fraction))),
        (Sketch(_) | Digest(_), _) => Err(function_error(
            NUMERIC_VALUE_OUT_OF_RANGE,
            format!("percentile value {fraction} is not between 0 and 1"),
        )),
        (other, _) => Err(other.lacks("approx_percentile")),
    }
}

fn percentile_rank(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Float64Type>(columns, 1, |summary, row| {
        match (summary, columns[0].as_primitive::<Float64Type>().value(row)) {
            (Sketch(sketch), value) => Ok(Some(sketch.rank(value))),
            (Digest(digest), value) => Ok(Some(digest.rank(value))),
            (other, _) => Err(other.lacks("approx_percentile_rank")),
        }
    })
}

fn times(columns: &[ArrayRef]) -> Result<ArrayRef> {
    typed(FormType::Timestamptzs, &parts::<TimestampMicrosecondType>(columns, |point| point.time)?)
}

fn values(columns: &[ArrayRef]) -> Result<ArrayRef> {
    parts::<Float64Type>(columns, |point| point.value)
}

fn parts<T: ArrowPrimitiveType>(columns: &[ArrayRef], part: fn(TimePoint) -> T::Native) -> Result<ArrayRef> {
    lists::<T>(columns, |summary| match summary {
        Points(all) => Ok(all.points.into_iter().map(part).map(Some).collect()),
        other => Err(other.lacks("unnest")),
    })
}
