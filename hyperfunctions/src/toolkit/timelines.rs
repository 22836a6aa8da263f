//! The accessors of `state_agg`. A set of rows has one function for each column, which returns an array.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, IntervalMonthDayNanoArray, ListBuilder, StringArray, StringBuilder,
};
use arrow::datatypes::{ArrowPrimitiveType, Int64Type, IntervalMonthDayNanoType, TimestampMicrosecondType};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_builtins::form::FormType::{self, BigInt, Bytes, Interval, Text, Timestamptz};
use meridian_builtins::form::{self, FunctionForm, all_valid, strings_of};

use super::reading::{self, each, interval_of, rows, span_at, summary_at, time_at, typed};
use super::states::{StatePeriod, StateTimeline, StateValue};
use super::summary::ToolkitSummary;

/// A last text is the time zone.
static ACCESSORS: &[(&str, &[FunctionForm])] = &[
    (
        "duration_in",
        &[
            FunctionForm::new(&[Bytes, Text], Interval, duration_in),
            FunctionForm::new(&[Bytes, BigInt], Interval, duration_in),
        ],
    ),
    (
        "duration_within",
        &[
            FunctionForm::new(&[Bytes, Text, Timestamptz, Interval], Interval, duration_in),
            FunctionForm::new(&[Bytes, BigInt, Timestamptz, Interval], Interval, duration_in),
            FunctionForm::new(&[Bytes, Text, Timestamptz, Interval, Text], Interval, duration_in),
            FunctionForm::new(&[Bytes, BigInt, Timestamptz, Interval, Text], Interval, duration_in),
        ],
    ),
    ("state_at", &[FunctionForm::new(&[Bytes, Timestamptz], Text, text_at)]),
    ("state_at_int", &[FunctionForm::new(&[Bytes, Timestamptz], BigInt, number_at)]),
    (
        "timeline_interpolated",
        &[
            FunctionForm::new(&[Bytes, Timestamptz, Interval, Bytes], Bytes, interpolated),
            FunctionForm::new(&[Bytes, Timestamptz, Interval, Bytes, Text], Bytes, interpolated),
        ],
    ),
    (
        "timeline_in",
        &[FunctionForm::new(&[Bytes, Text], Bytes, periods_in), FunctionForm::new(&[Bytes, BigInt], Bytes, periods_in)],
    ),
    ("timeline_texts", &[FunctionForm::new(&[Bytes], FormType::Texts, |columns| state_strings(columns, in_order))]),
    ("timeline_numbers", &[FunctionForm::new(&[Bytes], FormType::BigInts, |columns| numbers(columns, in_order))]),
    (
        "timeline_starts",
        &[FunctionForm::new(&[Bytes], FormType::Timestamptzs, |columns| times(columns, |period| period.start))],
    ),
    (
        "timeline_ends",
        &[FunctionForm::new(&[Bytes], FormType::Timestamptzs, |columns| times(columns, |period| period.end))],
    ),
    ("state_texts", &[FunctionForm::new(&[Bytes], FormType::Texts, |columns| state_strings(columns, distinct))]),
    ("state_numbers", &[FunctionForm::new(&[Bytes], FormType::BigInts, |columns| numbers(columns, distinct))]),
    ("state_durations", &[FunctionForm::new(&[Bytes], FormType::Intervals, durations)]),
];

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    form::functions(ACCESSORS)
}

fn timeline(summary: ToolkitSummary, accessor: &str) -> Result<StateTimeline> {
    match summary {
        ToolkitSummary::Timeline(timeline) => Ok(timeline),
        other => Err(other.lacks(accessor)),
    }
}

/// The state in a text or bigint column.
fn state_in(column: &ArrayRef, row: usize) -> StateValue {
    match column.as_primitive_opt::<Int64Type>() {
        Some(numbers) => StateValue { text: String::new(), number: Some(numbers.value(row)) },
        None => StateValue { text: strings_of(column).value(row).to_owned(), number: None },
    }
}

/// No summary means no time in any state, and a start without an interval has no end.
fn duration_in(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let duration = |row: usize| {
        if !all_valid(&columns[1..columns.len().min(3)], row) {
            return Ok(None);
        }
        let Some(summary) = summary_at(&columns[0], row)? else { return Ok(Some(interval_of(0))) };
        let (start, end) = match columns {
            [_, _, start, length, zone @ ..] if length.is_valid(row) => span_at(start, length, zone.first(), row)?,
            [_, _, start, ..] => (time_at(start, row), i64::MAX),
            _ => (i64::MIN, i64::MAX),
        };
        let state = state_in(&columns[1], row);
        let timeline = timeline(summary, "duration_in")?.with_integers(state.number.is_some())?;
        Ok(Some(interval_of(timeline.duration_in(&state, start, end))))
    };
    Ok(Arc::new((0..columns[0].len()).map(duration).collect::<Result<IntervalMonthDayNanoArray>>()?))
}

fn text_at(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let states = rows(columns, 0, |summary, row| {
        Ok(timeline(summary, "state_at")?.with_integers(false)?.state_at(time_at(&columns[1], row)))
    })?;
    Ok(Arc::new(states.into_iter().map(|state| Some(state?.text)).collect::<StringArray>()))
}

fn number_at(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Int64Type>(columns, 0, |summary, row| {
        let state = timeline(summary, "state_at_int")?.with_integers(true)?.state_at(time_at(&columns[1], row));
        Ok(state.and_then(|state| state.number))
    })
}

fn interpolated(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let read = |place: usize, row: usize| {
        summary_at(&columns[place], row)?.map(|summary| timeline(summary, "interpolated_state_timeline")).transpose()
    };
    let whole = |row: usize| {
        if !all_valid(&columns[1..3], row) {
            return Ok(None);
        }
        let (start, end) = span_at(&columns[1], &columns[2], columns.get(4), row)?;
        Ok(bytes_of(read(0, row)?.unwrap_or_default().interpolated(start, end, read(3, row)?)?))
    };
    Ok(Arc::new((0..columns[0].len()).map(whole).collect::<Result<BinaryArray>>()?))
}

fn periods_in(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let timelines = rows(columns, 0, |summary, row| {
        let state = state_in(&columns[1], row);
        let mut timeline = timeline(summary, "state_periods")?.with_integers(state.number.is_some())?;
        timeline.periods.retain(|period| period.state == state);
        Ok(bytes_of(timeline))
    })?;
    Ok(Arc::new(timelines.into_iter().collect::<BinaryArray>()))
}

/// A timeline without periods is NULL.
fn bytes_of(timeline: StateTimeline) -> Option<Vec<u8>> {
    (!timeline.periods.is_empty()).then(|| ToolkitSummary::Timeline(timeline).bytes())
}

type States = fn(&StateTimeline) -> Vec<&StateValue>;

fn in_order(timeline: &StateTimeline) -> Vec<&StateValue> {
    timeline.periods.iter().map(|period| &period.state).collect()
}

fn distinct(timeline: &StateTimeline) -> Vec<&StateValue> {
    timeline.durations().into_keys().collect()
}

fn state_strings(columns: &[ArrayRef], states: States) -> Result<ArrayRef> {
    let mut lists = ListBuilder::new(StringBuilder::new());
    for timeline in rows(columns, 0, |summary, _| timeline(summary, "state_timeline")?.with_integers(false).map(Some))?
    {
        lists.append_option(
            timeline.as_ref().map(|timeline| states(timeline).into_iter().map(|state| Some(&state.text))),
        );
    }
    Ok(Arc::new(lists.finish()))
}

fn numbers(columns: &[ArrayRef], states: States) -> Result<ArrayRef> {
    lists::<Int64Type>(columns, |timeline| {
        Ok(states(&timeline.with_integers(true)?).iter().map(|state| state.number).collect())
    })
}

fn times(columns: &[ArrayRef], part: fn(&StatePeriod) -> i64) -> Result<ArrayRef> {
    let times = lists::<TimestampMicrosecondType>(columns, |timeline| {
        Ok(timeline.periods.iter().map(part).map(Some).collect())
    })?;
    typed(FormType::Timestamptzs, &times)
}

fn durations(columns: &[ArrayRef]) -> Result<ArrayRef> {
    lists::<IntervalMonthDayNanoType>(columns, |timeline| {
        Ok(timeline.durations().into_values().map(interval_of).map(Some).collect())
    })
}

fn lists<T: ArrowPrimitiveType>(
    columns: &[ArrayRef],
    list: impl Fn(StateTimeline) -> Result<Vec<Option<T::Native>>>,
) -> Result<ArrayRef> {
    reading::lists::<T>(columns, |summary| list(timeline(summary, "state_timeline")?))
}
