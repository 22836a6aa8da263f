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

use super::courses::{self, TREND_ORIGIN};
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
    number!("delta", Counter(of) => of.delta()),
    number!("increase", Counter(of) => of.delta()),
    number!("rate", Counter(of) => of.rate()),
    number!("idelta_left", Counter(of) => of.left().delta()),
    number!("idelta_right", Counter(of) => of.right().delta()),
    number!("irate_left", Counter(of) => of.left().rate()),
    number!("irate_right", Counter(of) => of.right().rate()),
    number!("time_delta", Counter(of) => of.first.seconds_to(of.last)),
    count!("num_resets", Counter(of) => of.resets),
    count!("num_changes", Counter(of) => of.changes),
    count!("num_elements", Counter(of) => of.elements),
    number!("first_val", Counter(of) => of.first.value, Weighted(of) => of.first.value),
    number!("last_val", Counter(of) => of.last.value, Weighted(of) => of.last.value),
    time!("first_time", Counter(of) => of.first.time, Weighted(of) => of.first.time),
    time!("last_time", Counter(of) => of.last.time, Weighted(of) => of.last.time),
    number!("average", Weighted(of) => of.average(), Statistics(of) => of.mean()),
    ("integral", &[FunctionForm::new(&[Bytes], Double, integral), FunctionForm::new(&[Bytes, Text], Double, integral)]),
    ("num_vals", &[FunctionForm::new(&[Bytes], BigInt, value_count)]),
    number!(STATS_SUM, Statistics(of) => of.sum),
    by_method!(STATS_VARIANCE, Statistics(of) => of, variance),
    by_method!(STATS_STDDEV, Statistics(of) => of, deviation),
    by_method!("skewness", Statistics(of) => of, skewness),
    by_method!("kurtosis", Statistics(of) => of, kurtosis),
    number!("average_x", Pairs(of) => of.x.mean()),
    number!("average_y", Pairs(of) => of.y.mean()),
    number!("sum_x", Pairs(of) => of.x.sum),
    number!("sum_y", Pairs(of) => of.y.sum),
    by_method!("variance_x", Pairs(of) => of.x, variance),
    by_method!("variance_y", Pairs(of) => of.y, variance),
    by_method!("stddev_x", Pairs(of) => of.x, deviation),
    by_method!("stddev_y", Pairs(of) => of.y, deviation),
    by_method!("skewness_x", Pairs(of) => of.x, skewness),
    by_method!("skewness_y", Pairs(of) => of.y, skewness),
    by_method!("kurtosis_x", Pairs(of) => of.x, kurtosis),
    by_method!("kurtosis_y", Pairs(of) => of.y, kurtosis),
    (
        "covariance",
        &[FunctionForm::new(&[Bytes], Double, covariance), FunctionForm::new(&[Bytes, Text], Double, covariance)],
    ),
    number!("slope", Pairs(of) => of.slope(), Counter(of) => trend(&of)?.slope()),
    number!("intercept", Pairs(of) => of.intercept(), Counter(of) => trend(&of)?.intercept()),
    number!("stats_corr", Pairs(of) => of.correlation(), Counter(of) => trend(&of)?.correlation()),
    number!("x_intercept", Pairs(of) => of.x_intercept()),
    number!("determination_coeff", Pairs(of) => of.determination()),
    time!("counter_zero_time", Counter(of) => zero_time(&of)?),
    time!("gauge_zero_time", Counter(of) => zero_time(&of)?),
    ("approx_percentile", &[FunctionForm::new(&[Double, Bytes], Double, percentile)]),
    ("approx_percentile_rank", &[FunctionForm::new(&[Double, Bytes], Double, percentile_rank)]),
    ("approx_percentile_array", &[FunctionForm::new(&[FormType::Array, Bytes], FormType::Doubles, percentiles)]),
    number!("mean", Sketch(of) => of.mean(), Digest(of) => of.sum / of.count() as f64),
    number!("total", Sketch(of) => of.sum, Digest(of) => of.sum),
    number!("min_val", Digest(of) => of.min),
    number!("max_val", Digest(of) => of.max),
    number!("error", Sketch(of) => of.error()),
    count!("distinct_count", Distinct(of) => of.count()),
    number!("stderror", Distinct(of) => of.standard_error()),
    number!("open", Candle(of) => of.open.value),
    number!("high", Candle(of) => of.high.value),
    number!("low", Candle(of) => of.low.value),
    number!("close", Candle(of) => of.close.value),
    time!("open_time", Candle(of) => of.open.time),
    time!("high_time", Candle(of) => of.high.time),
    time!("low_time", Candle(of) => of.low.time),
    time!("close_time", Candle(of) => of.close.time),
    number!("volume", Candle(of) => of.volume),
    number!("vwap", Candle(of) => of.vwap()),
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
        Statistics(of) | Pairs(statistics::BivariateStats { x: of, .. }) => Ok(of.count as i64),
        Sketch(of) => Ok(of.count()),
        Digest(of) => Ok(of.count()),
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
fn divisor(of: statistics::UnivariateStats, method: Option<&str>) -> Result<Option<f64>> {
    let divisor = match method {
        None | Some("sample" | "samp") => of.count - 1.0,
        Some("population" | "pop") => of.count,
        Some(_) => return Err(function_error(INVALID_PARAMETER_VALUE, "unknown analysis method")),
    };
    Ok((divisor > 0.0).then_some(divisor))
}

fn variance(of: statistics::UnivariateStats, divisor: f64) -> Result<f64> {
    Ok(of.squares / divisor)
}

fn deviation(of: statistics::UnivariateStats, divisor: f64) -> Result<f64> {
    variance(of, divisor).map(f64::sqrt)
}

fn skewness(of: statistics::UnivariateStats, divisor: f64) -> Result<f64> {
    Ok(of.shape.ok_or_else(|| missing_from_summary("skewness"))?.cubes / divisor / deviation(of, divisor)?.powi(3))
}

fn kurtosis(of: statistics::UnivariateStats, divisor: f64) -> Result<f64> {
    Ok(of.shape.ok_or_else(|| missing_from_summary("kurtosis"))?.fourths / divisor / variance(of, divisor)?.powi(2))
}

fn covariance(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Float64Type>(columns, 0, |summary, row| {
        let Pairs(pairs) = summary else { return Err(summary.lacks("covariance")) };
        Ok(divisor(pairs.x, option(columns, 1, row).as_deref())?.map(|divisor| pairs.products / divisor))
    })
}

fn trend(counter: &courses::CounterAgg) -> Result<statistics::BivariateStats> {
    counter.trend.ok_or_else(|| missing_from_summary("trend"))
}

/// The time at which the trend is zero; `None` if no timestamp is that far away.
fn zero_time(counter: &courses::CounterAgg) -> Result<Option<i64>> {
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
