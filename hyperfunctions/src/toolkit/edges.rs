//! The accessors that reach the edges of a bucket. Interpolation takes the values there from the neighbours' summaries.
//! Extrapolation guesses them from the summary alone, as Prometheus does.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray};
use arrow::datatypes::Float64Type;
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_builtins::failures::function_error;
use meridian_builtins::form::FormType::{Bytes, Double, Interval, Text, Timestamptz};
use meridian_builtins::form::{self, FunctionForm};
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;

use super::counters::{CounterAgg, TimeWeightAgg};
use super::points::{SummaryBounds, TimePoint};
use super::reading::{each, option, rows, span_at, summary_at};
use super::summary::ToolkitSummary;

/// The forms without and with a time zone after the arguments.
macro_rules! interpolating {
    ($run:expr $(, $further:expr)?) => {
        &[
            FunctionForm::new(&[Bytes, Timestamptz, Interval, Bytes, Bytes $(, $further)?], Double, $run),
            FunctionForm::new(&[Bytes, Timestamptz, Interval, Bytes, Bytes $(, $further)?, Text], Double, $run),
        ]
    };
}

static ACCESSORS: &[(&str, &[FunctionForm])] = &[
    ("interpolated_average", interpolating!(average)),
    ("interpolated_integral", interpolating!(integral, Text)),
    (
        "interpolated_delta",
        interpolating!(|columns| change(columns, "interpolated_delta", |summary| Some(summary.delta()))),
    ),
    ("interpolated_rate", interpolating!(|columns| change(columns, "interpolated_rate", CounterAgg::rate))),
    (
        "extrapolated_delta",
        &[FunctionForm::new(&[Bytes], Double, delta), FunctionForm::new(&[Bytes, Text], Double, delta)],
    ),
    (
        "extrapolated_rate",
        &[FunctionForm::new(&[Bytes], Double, rate), FunctionForm::new(&[Bytes, Text], Double, rate)],
    ),
    ("with_bounds", &[FunctionForm::new(&[Bytes, Bytes], Bytes, with_bounds)]),
];

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    form::functions(ACCESSORS)
}

/// A bucket, with the last point before it and the first one after it.
struct Bucket {
    start: i64,
    end: i64,
    before: Option<TimePoint>,
    after: Option<TimePoint>,
}

impl Bucket {
    /// Reads `start, interval, prev, next`, which follow the summary.
    fn read(columns: &[ArrayRef], zone: Option<&ArrayRef>, row: usize, own: &ToolkitSummary) -> Result<Self> {
        let (start, end) = span_at(&columns[1], &columns[2], zone, row)?;
        let ends = |place: usize| match summary_at(&columns[place], row)? {
            Some(other) if other.type_name() != own.type_name() => {
                Err(function_error(INVALID_PARAMETER_VALUE, "the neighbours of a summary must be of its kind"))
            }
            other => Ok(other.as_ref().and_then(ToolkitSummary::end_points)),
        };
        let (before, after) = (ends(3)?.map(|(_, last)| last), ends(4)?.map(|(first, _)| first));
        let (first, last) = own.ends().unwrap_or((start, start));
        if first < start || last > end {
            return Err(function_error(INVALID_PARAMETER_VALUE, "the summary has points outside of the interval"));
        }
        if before.is_some_and(|point| point.time >= first) || after.is_some_and(|point| point.time <= last) {
            return Err(function_error(
                INVALID_PARAMETER_VALUE,
                "prev must end before the summary, and next begin after it",
            ));
        }
        Ok(Self { start, end, before: before.filter(|_| start < first), after: after.filter(|_| last < end) })
    }

    /// A value that stays as it is reaches the end without a neighbour.
    fn around_weighted(&self, own: TimeWeightAgg) -> TimeWeightAgg {
        let point = |from: TimePoint, to: Option<TimePoint>, time| {
            let point = if own.is_linear { from.towards(to?, time) } else { TimePoint { time, ..from } };
            Some(TimeWeightAgg::of(point, own.is_linear))
        };
        let first = self.before.and_then(|before| point(before, Some(own.first), self.start));
        let whole = first.map_or(own, |first| first.followed_by(own));
        point(own.last, self.after, self.end).map_or(whole, |last| whole.followed_by(last))
    }

    /// A counter that falls was reset right after the earlier point.
    fn around_counter(&self, own: &CounterAgg) -> CounterAgg {
        let point = |from: TimePoint, to: TimePoint, time| {
            let from = if own.is_reset(from, to) { TimePoint { value: 0.0, ..from } } else { from };
            CounterAgg::of(from.towards(to, time), own.is_gauge)
        };
        let whole = self.before.map_or(*own, |before| point(before, own.first, self.start).followed_by(own));
        self.after.map_or(whole, |after| whole.followed_by(&point(own.last, after, self.end)))
    }
}

fn average(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Float64Type>(&columns[..3], 0, |summary, row| {
        let ToolkitSummary::Weighted(own) = summary else { return Err(summary.lacks("interpolated_average")) };
        Ok(Bucket::read(columns, columns.get(5), row, &summary)?.around_weighted(own).average())
    })
}

fn integral(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Float64Type>(&columns[..3], 0, |summary, row| {
        let ToolkitSummary::Weighted(own) = summary else { return Err(summary.lacks("interpolated_integral")) };
        let whole = Bucket::read(columns, columns.get(6), row, &summary)?.around_weighted(own);
        columns[5].is_valid(row).then(|| whole.integral(option(columns, 5, row).as_deref())).transpose()
    })
}

fn change(columns: &[ArrayRef], name: &str, read: fn(&CounterAgg) -> Option<f64>) -> Result<ArrayRef> {
    each::<Float64Type>(&columns[..3], 0, |summary, row| {
        let ToolkitSummary::Counter(own) = &summary else { return Err(summary.lacks(name)) };
        Ok(read(&Bucket::read(columns, columns.get(5), row, &summary)?.around_counter(own)))
    })
}

fn delta(columns: &[ArrayRef]) -> Result<ArrayRef> {
    extrapolate(columns, "extrapolated_delta", |delta, _| Some(delta))
}

fn rate(columns: &[ArrayRef]) -> Result<ArrayRef> {
    extrapolate(columns, "extrapolated_rate", |delta, seconds| (seconds > 0.0).then(|| delta / seconds))
}

/// `read` gets the change within the bounds, and their length in seconds.
fn extrapolate(columns: &[ArrayRef], name: &str, read: fn(f64, f64) -> Option<f64>) -> Result<ArrayRef> {
    each::<Float64Type>(columns, 0, |summary, row| {
        let ToolkitSummary::Counter(counter) = &summary else { return Err(summary.lacks(name)) };
        if option(columns, 1, row).is_some_and(|method| method != "prometheus") {
            return Err(function_error(INVALID_PARAMETER_VALUE, "unknown analysis method: the only one is prometheus"));
        }
        let Some(SummaryBounds { start: Some(start), end: Some(end) }) = counter.bounds else {
            let message = format!("{name} needs finite bounds: pass them to the aggregate, or call with_bounds");
            return Err(function_error(INVALID_PARAMETER_VALUE, message));
        };
        counter.check_bounds()?;
        // Prometheus counts milliseconds, and its ranges include their ends.
        let [start, end] = [start, end.saturating_sub(1000)].map(|time| TimePoint { time, value: 0.0 });
        Ok(extrapolated(counter, start, end).and_then(|delta| read(delta, start.seconds_to(end))))
    })
}

/// Continues the counter at its mean rate: up to an edge that is near, or else for half the distance between points.
fn extrapolated(counter: &CounterAgg, start: TimePoint, end: TimePoint) -> Option<f64> {
    let (rate, sampled) = (counter.rate()?, counter.first.seconds_to(counter.last));
    let spacing = sampled / (counter.elements as f64 - 1.0);
    let reach = |gap: f64| if gap < spacing * 1.1 { gap } else { spacing / 2.0 };
    // A counter was never below zero.
    let since_zero = if rate > 0.0 && counter.first.value >= 0.0 { counter.first.value / rate } else { f64::INFINITY };
    let (before, after) = (start.seconds_to(counter.first).min(since_zero), counter.last.seconds_to(end));
    Some(counter.delta() * ((sampled + reach(before) + reach(after)) / sampled))
}

fn with_bounds(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let bounded = rows(columns, 0, |summary, row| {
        let ToolkitSummary::Counter(mut counter) = summary else { return Err(summary.lacks("with_bounds")) };
        counter.bounds = SummaryBounds::of_range(columns[1].as_binary::<i32>().value(row))?;
        Ok(Some(ToolkitSummary::Counter(counter).bytes()))
    })?;
    Ok(Arc::new(bounded.into_iter().collect::<BinaryArray>()))
}
