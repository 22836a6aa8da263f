//! The arguments of accessors, read row by row.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, ListArray, PrimitiveArray};
use arrow::compute::cast;
use arrow::datatypes::{ArrowPrimitiveType, IntervalMonthDayNano, IntervalMonthDayNanoType, TimestampMicrosecondType};
use datafusion::common::Result;
use meridian_builtins::failures::function_error;
use meridian_builtins::form::{FormType, all_valid, strings_of};
use meridian_builtins::time::intervals::{add_interval_in, out_of_range};
use meridian_builtins::time::times::parse_zone;
use meridian_proto::nan::CanonicalNan;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;
use meridian_proto::time::US_PER_DAY;
use meridian_proto::zone::ZoneRules;

use super::summary::ToolkitSummary;

/// Reads the summaries in the column at `place`. A row with any NULL, or a summary of only NULLs, gives NULL.
pub(super) fn each<T: ArrowPrimitiveType>(
    columns: &[ArrayRef],
    place: usize,
    read: impl Fn(ToolkitSummary, usize) -> Result<Option<T::Native>>,
) -> Result<ArrayRef> {
    let values: ArrayRef = Arc::new(rows(columns, place, read)?.into_iter().collect::<PrimitiveArray<T>>());
    Ok(values.with_one_nan())
}

/// Like [`each`], for results of any type.
pub(super) fn rows<T>(
    columns: &[ArrayRef],
    place: usize,
    read: impl Fn(ToolkitSummary, usize) -> Result<Option<T>>,
) -> Result<Vec<Option<T>>> {
    let summaries = columns[place].as_binary::<i32>();
    let value =
        |row| match all_valid(columns, row).then(|| ToolkitSummary::read(&mut summaries.value(row))).transpose()? {
            Some(summary) if !summary.has_only_nulls() => read(summary, row),
            _ => Ok(None),
        };
    (0..summaries.len()).map(value).collect()
}

/// An array for each summary of the first column.
pub(super) fn lists<T: ArrowPrimitiveType>(
    columns: &[ArrayRef],
    list: impl Fn(ToolkitSummary) -> Result<Vec<Option<T::Native>>>,
) -> Result<ArrayRef> {
    let lists = rows(columns, 0, |summary, _| list(summary).map(Some))?;
    Ok(Arc::new(ListArray::from_iter_primitive::<T, _, _>(lists)))
}

/// Whole days are days, as in the difference of two times.
pub(super) fn interval_of(us: i64) -> IntervalMonthDayNano {
    IntervalMonthDayNano::new(0, (us / US_PER_DAY) as i32, us % US_PER_DAY * 1000)
}

pub(super) fn summary_at(column: &ArrayRef, row: usize) -> Result<Option<ToolkitSummary>> {
    column.is_valid(row).then(|| ToolkitSummary::read(&mut column.as_binary::<i32>().value(row))).transpose()
}

pub(super) fn time_at(column: &ArrayRef, row: usize) -> i64 {
    column.as_primitive::<TimestampMicrosecondType>().value(row)
}

/// The start and the end that a time and an interval give. Days and months are those of the zone, or else of UTC.
pub(super) fn span_at(start: &ArrayRef, length: &ArrayRef, zone: Option<&ArrayRef>, row: usize) -> Result<(i64, i64)> {
    let zone = zone.map_or(Ok(ZoneRules::UTC), |zones| parse_zone(strings_of(zones).value(row)))?;
    let (start, length) = (time_at(start, row), length.as_primitive::<IntervalMonthDayNanoType>().value(row));
    match add_interval_in(zone, start, length).ok_or_else(out_of_range)? {
        end if end < start => Err(function_error(INVALID_PARAMETER_VALUE, "the interval must not be negative")),
        end => Ok((start, end)),
    }
}

/// The text at `place` in lower case; `None` if the call has none.
pub(super) fn option(columns: &[ArrayRef], place: usize, row: usize) -> Option<String> {
    columns.get(place).map(|texts| strings_of(texts).value(row).trim().to_ascii_lowercase())
}

/// Gives times their zone.
pub(super) fn typed(kind: FormType, values: &ArrayRef) -> Result<ArrayRef> {
    Ok(cast(values, kind.arrow().as_ref().unwrap_or(values.data_type()))?)
}
