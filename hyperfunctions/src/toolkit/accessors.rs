//! The functions that read summaries.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, ListArray, PrimitiveArray};
use arrow::compute::cast;
use arrow::datatypes::{ArrowPrimitiveType, Float64Type, Int64Type, TimestampMicrosecondType};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, NUMERIC_VALUE_OUT_OF_RANGE};

use super::points::{Point, US_PER_SECOND};
use super::summary::Summary::{self, Candle, Counter, Distinct, Points, Sketch, Statistics, Weighted};
use crate::failures::refusal;
use crate::form::Kind::{self, BigInt, Bytes, Double, Text, Timestamptz};
use crate::form::{self, Form, all_valid, texts_of};

/// Accessors whose names aggregates have, too. A planner that knows the argument's type calls them by these names.
pub const STATS_SUM: &str = "stats_sum";
pub const STATS_STDDEV: &str = "stats_stddev";
pub const STATS_VARIANCE: &str = "stats_variance";

/// An accessor without further arguments: its name, the type of its result, and its value for each kind of summary.
macro_rules! accessor {
    ($name:expr, $gives:expr, $arrow:ty, $($kind:pat => $value:expr),+) => {
        ($name, &[Form::new(&[Bytes], $gives, |columns| {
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

static ACCESSORS: &[(&str, &[Form])] = &[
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
    number!("average", Weighted(of) => of.average(), Statistics(of) => of.sum / of.count),
    ("integral", &[Form::new(&[Bytes], Double, integral), Form::new(&[Bytes, Text], Double, integral)]),
    count!("num_vals", Statistics(of) => of.count as i64, Sketch(of) => of.count()),
    number!(STATS_SUM, Statistics(of) => of.sum),
    (STATS_VARIANCE, &[Form::new(&[Bytes], Double, variance), Form::new(&[Bytes, Text], Double, variance)]),
    (STATS_STDDEV, &[Form::new(&[Bytes], Double, deviation), Form::new(&[Bytes, Text], Double, deviation)]),
    ("approx_percentile", &[Form::new(&[Double, Bytes], Double, percentile)]),
    ("approx_percentile_rank", &[Form::new(&[Double, Bytes], Double, percentile_rank)]),
    number!("mean", Sketch(of) => of.mean()),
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
    ("timevector_times", &[Form::new(&[Bytes], Kind::Timestamptzs, times)]),
    ("timevector_values", &[Form::new(&[Bytes], Kind::Doubles, values)]),
];

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    form::functions(ACCESSORS)
}

/// Reads the summaries in the column at `place`. A row with any NULL gives NULL.
fn each<T: ArrowPrimitiveType>(
    columns: &[ArrayRef],
    place: usize,
    read: impl Fn(Summary, usize) -> Result<Option<T::Native>>,
) -> Result<ArrayRef> {
    let summaries = columns[place].as_binary::<i32>();
    let value =
        |row| if all_valid(columns, row) { read(Summary::read(&mut summaries.value(row))?, row) } else { Ok(None) };
    Ok(Arc::new((0..columns[place].len()).map(value).collect::<Result<PrimitiveArray<T>>>()?))
}

/// Gives times their zone.
fn typed(kind: Kind, values: &ArrayRef) -> Result<ArrayRef> {
    Ok(cast(values, kind.arrow().as_ref().unwrap_or(values.data_type()))?)
}

fn option(columns: &[ArrayRef], row: usize) -> Option<String> {
    columns.get(1).map(|texts| texts_of(texts).value(row).to_ascii_lowercase())
}

fn integral(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Float64Type>(columns, 0, |summary, row| {
        let Weighted(weighted) = summary else { return Err(summary.lacks("integral")) };
        let unit_us = match option(columns, row).as_deref() {
            Some("us" | "microsecond" | "microseconds") => 1.0,
            Some("ms" | "millisecond" | "milliseconds") => 1e3,
            None | Some("s" | "sec" | "second" | "seconds") => 1e6,
            Some("m" | "min" | "minute" | "minutes") => 60e6,
            Some("h" | "hr" | "hour" | "hours") => 3600e6,
            Some(other) => return Err(refusal(INVALID_PARAMETER_VALUE, format!("unit \"{other}\" not recognized"))),
        };
        Ok(Some(weighted.area * US_PER_SECOND / unit_us))
    })
}

fn variance(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Float64Type>(columns, 0, |summary, row| {
        let Statistics(moments) = summary else { return Err(summary.lacks("variance")) };
        let divisor = match option(columns, row).as_deref() {
            None | Some("sample" | "samp") => moments.count - 1.0,
            Some("population" | "pop") => moments.count,
            Some(_) => return Err(refusal(INVALID_PARAMETER_VALUE, "unknown analysis method")),
        };
        Ok((divisor > 0.0).then(|| moments.squares / divisor))
    })
}

fn deviation(columns: &[ArrayRef]) -> Result<ArrayRef> {
    Ok(Arc::new(variance(columns)?.as_primitive::<Float64Type>().unary::<_, Float64Type>(f64::sqrt)))
}

fn percentile(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Float64Type>(columns, 1, |summary, row| {
        match (summary, columns[0].as_primitive::<Float64Type>().value(row)) {
            (Sketch(sketch), fraction @ 0.0..=1.0) => Ok(sketch.percentile(fraction)),
            (Sketch(_), fraction) => {
                Err(refusal(NUMERIC_VALUE_OUT_OF_RANGE, format!("percentile value {fraction} is not between 0 and 1")))
            }
            (other, _) => Err(other.lacks("approx_percentile")),
        }
    })
}

fn percentile_rank(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Float64Type>(columns, 1, |summary, row| match summary {
        Sketch(sketch) => Ok(Some(sketch.rank(columns[0].as_primitive::<Float64Type>().value(row)))),
        other => Err(other.lacks("approx_percentile_rank")),
    })
}

fn times(columns: &[ArrayRef]) -> Result<ArrayRef> {
    typed(Kind::Timestamptzs, &lists::<TimestampMicrosecondType>(&columns[0], |point| point.time)?)
}

fn values(columns: &[ArrayRef]) -> Result<ArrayRef> {
    lists::<Float64Type>(&columns[0], |point| point.value)
}

fn lists<T: ArrowPrimitiveType>(summaries: &ArrayRef, part: fn(Point) -> T::Native) -> Result<ArrayRef> {
    let list = |mut bytes: &[u8]| match Summary::read(&mut bytes)? {
        Points(all) => Ok(all.points.into_iter().map(part).map(Some)),
        other => Err(other.lacks("unnest")),
    };
    let lists = summaries.as_binary::<i32>().iter().map(|bytes| bytes.map(list).transpose());
    Ok(Arc::new(ListArray::from_iter_primitive::<T, _, _>(lists.collect::<Result<Vec<_>>>()?)))
}
