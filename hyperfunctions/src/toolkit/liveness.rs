//! The accessors of `heartbeat_agg`.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BinaryArray, BooleanArray, TimestampMicrosecondArray};
use arrow::datatypes::{Int64Type, IntervalMonthDayNanoType, TimestampMicrosecondType};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_builtins::form::FormType::{BigInt, Bool, Bytes, Interval, Text, Timestamptz, Timestamptzs};
use meridian_builtins::form::{self, FunctionForm};

use super::heartbeats::{HeartbeatSummary, LiveRange};
use super::reading::{each, interval_of, lists, rows, span_at, summary_at, time_at, typed};
use super::summary::ToolkitSummary;

/// A last text is the time zone.
static ACCESSORS: &[(&str, &[FunctionForm])] = &[
    ("uptime", &[FunctionForm::new(&[Bytes], Interval, |columns| duration(columns, live))]),
    ("downtime", &[FunctionForm::new(&[Bytes], Interval, |columns| duration(columns, dead))]),
    ("num_live_ranges", &[FunctionForm::new(&[Bytes], BigInt, |columns| count(columns, live))]),
    ("num_gaps", &[FunctionForm::new(&[Bytes], BigInt, |columns| count(columns, dead))]),
    ("live_starts", &[FunctionForm::new(&[Bytes], Timestamptzs, |columns| times(columns, live, |span| span.start))]),
    ("live_ends", &[FunctionForm::new(&[Bytes], Timestamptzs, |columns| times(columns, live, |span| span.end))]),
    ("dead_starts", &[FunctionForm::new(&[Bytes], Timestamptzs, |columns| times(columns, dead, |span| span.start))]),
    ("dead_ends", &[FunctionForm::new(&[Bytes], Timestamptzs, |columns| times(columns, dead, |span| span.end))]),
    ("live_at", &[FunctionForm::new(&[Bytes, Timestamptz], Bool, live_at)]),
    ("heartbeat_interpolate", &[FunctionForm::new(&[Bytes, Bytes], Bytes, interpolate)]),
    (
        "trim_to",
        &[
            FunctionForm::new(&[Bytes, Timestamptz, Interval], Bytes, trim_to),
            FunctionForm::new(&[Bytes, Timestamptz, Interval, Text], Bytes, trim_to),
        ],
    ),
];

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    form::functions(ACCESSORS)
}

type Ranges = fn(ToolkitSummary) -> Result<Vec<LiveRange>>;

fn heartbeats(summary: ToolkitSummary, accessor: &str) -> Result<HeartbeatSummary> {
    match summary {
        ToolkitSummary::Heartbeats(heartbeats) => Ok(heartbeats),
        other => Err(other.lacks(accessor)),
    }
}

fn live(summary: ToolkitSummary) -> Result<Vec<LiveRange>> {
    Ok(heartbeats(summary, "live_ranges")?.live_ranges().collect())
}

fn dead(summary: ToolkitSummary) -> Result<Vec<LiveRange>> {
    Ok(heartbeats(summary, "dead_ranges")?.dead_ranges().collect())
}

fn duration(columns: &[ArrayRef], ranges: Ranges) -> Result<ArrayRef> {
    each::<IntervalMonthDayNanoType>(columns, 0, |summary, _| {
        Ok(Some(interval_of(ranges(summary)?.into_iter().map(LiveRange::length).fold(0, i64::saturating_add))))
    })
}

fn count(columns: &[ArrayRef], ranges: Ranges) -> Result<ArrayRef> {
    each::<Int64Type>(columns, 0, |summary, _| Ok(Some(ranges(summary)?.len() as i64)))
}

fn times(columns: &[ArrayRef], ranges: Ranges, part: fn(LiveRange) -> i64) -> Result<ArrayRef> {
    let list = |summary| Ok(ranges(summary)?.into_iter().map(part).map(Some).collect());
    typed(Timestamptzs, &lists::<TimestampMicrosecondType>(columns, list)?)
}

fn live_at(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let is_live = |summary, row| heartbeats(summary, "live_at")?.is_live_at(time_at(&columns[1], row)).map(Some);
    Ok(Arc::new(BooleanArray::from(rows(columns, 0, is_live)?)))
}

fn interpolate(columns: &[ArrayRef]) -> Result<ArrayRef> {
    changed(columns, "interpolate", |own, row| match summary_at(&columns[1], row)? {
        Some(earlier) => own.interpolate(&heartbeats(earlier, "interpolate")?),
        None => Ok(()),
    })
}

/// Without a start or a length, that side stays as it is.
fn trim_to(columns: &[ArrayRef]) -> Result<ArrayRef> {
    changed(columns, "trim_to", |own, row| {
        let start = if columns[1].is_valid(row) { time_at(&columns[1], row) } else { own.covered.start };
        if columns[2].is_null(row) {
            return own.trim(LiveRange { start, ..own.covered });
        }
        let starts: ArrayRef = Arc::new(TimestampMicrosecondArray::from(vec![start]));
        let zone = columns.get(3).map(|zones| zones.slice(row, 1));
        let (start, end) = span_at(&starts, &columns[2].slice(row, 1), zone.as_ref(), 0)?;
        own.trim(LiveRange { start, end })
    })
}

fn changed(
    columns: &[ArrayRef],
    accessor: &str,
    change: impl Fn(&mut HeartbeatSummary, usize) -> Result<()>,
) -> Result<ArrayRef> {
    let summaries = rows(&columns[..1], 0, |summary, row| {
        let mut own = heartbeats(summary, accessor)?;
        change(&mut own, row)?;
        Ok(Some(ToolkitSummary::Heartbeats(own).bytes()))
    })?;
    Ok(Arc::new(summaries.into_iter().collect::<BinaryArray>()))
}
