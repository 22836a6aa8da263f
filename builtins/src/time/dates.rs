//! Sums of dates and days, of times of day and intervals, and of intervals, and `date_bin`. Results outside the range
//! of PostgreSQL's types are rejected. Infinite dates stay infinite.

use std::sync::Arc;

use arrow::array::{
    ArrayRef, ArrowPrimitiveType, AsArray, Date32Array, Int32Array, IntervalMonthDayNanoArray, PrimitiveArray,
    TimestampMicrosecondArray,
};
use arrow::datatypes::{
    DataType, Date32Type, Int32Type, IntervalMonthDayNano, IntervalMonthDayNanoType, Time64MicrosecondType,
    TimestampMicrosecondType,
};
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::ScalarUDF;
use meridian_types::sqlstate::{DATETIME_FIELD_OVERFLOW, FEATURE_NOT_SUPPORTED};
use meridian_types::time::{US_PER_DAY, bucket_start};

use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, functions as of_forms};
use crate::time::intervals::{negate, out_of_range};

/// Range of a date, 4714-11-24 BC to 5874897-12-31, in days since 1970-01-01.
const DAYS: std::ops::RangeInclusive<i64> = -2_440_588..=2_145_042_905;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{Date, Integer, Interval, Time, Timestamp, Timestamptz};
    static ADD: &[FunctionForm] = &[FunctionForm::new(&[Date, Integer], Date, |columns| moved(columns, 1))];
    static SUBTRACT: &[FunctionForm] = &[FunctionForm::new(&[Date, Integer], Date, |columns| moved(columns, -1))];
    static DIFFERENCE: &[FunctionForm] = &[FunctionForm::new(&[Date, Date], Integer, differences)];
    static SUM: &[FunctionForm] = &[FunctionForm::new(&[Interval, Interval], Interval, |columns| sums(columns, Some))];
    static REST: &[FunctionForm] =
        &[FunctionForm::new(&[Interval, Interval], Interval, |columns| sums(columns, negate))];
    static LATER: &[FunctionForm] = &[FunctionForm::new(&[Time, Interval], Time, |columns| turned(columns, 1)).total()];
    static EARLIER: &[FunctionForm] =
        &[FunctionForm::new(&[Time, Interval], Time, |columns| turned(columns, -1)).total()];
    static BIN: &[FunctionForm] = &[
        FunctionForm::new(&[Interval, Timestamp, Timestamp], Timestamp, bins),
        FunctionForm::new(&[Interval, Timestamptz, Timestamptz], Timestamptz, bins),
    ];
    of_forms(&[
        ("date_add", ADD),
        ("date_subtract", SUBTRACT),
        ("date_difference", DIFFERENCE),
        ("interval_add", SUM),
        ("interval_subtract", REST),
        ("time_of_day_add", LATER),
        ("time_of_day_subtract", EARLIER),
        ("date_bin", BIN),
    ])
}

/// Calls `one` for rows where both columns have a value.
fn pairs<A: ArrowPrimitiveType, B: ArrowPrimitiveType, C: ArrowPrimitiveType>(
    columns: &[ArrayRef],
    one: impl Fn(A::Native, B::Native) -> Result<C::Native>,
) -> Result<PrimitiveArray<C>> {
    let [left, right] = columns else { return internal_err!("two columns were expected") };
    let rows = left.as_primitive::<A>().iter().zip(right.as_primitive::<B>().iter());
    rows.map(|(a, b)| a.zip(b).map(|(a, b)| one(a, b)).transpose()).collect()
}

fn is_infinite(days: i32) -> bool {
    days == i32::MIN || days == i32::MAX
}

/// A time of day wraps around at midnight. DataFusion takes its own operator for monotonic, and panics on its bounds.
fn turned(columns: &[ArrayRef], sign: i64) -> Result<ArrayRef> {
    let turn = |time_us: i64, step: IntervalMonthDayNano| -> Result<i64> {
        Ok((time_us + sign * (step.nanoseconds / 1000)).rem_euclid(US_PER_DAY))
    };
    Ok(Arc::new(pairs::<Time64MicrosecondType, IntervalMonthDayNanoType, Time64MicrosecondType>(columns, turn)?))
}

fn moved(columns: &[ArrayRef], sign: i64) -> Result<ArrayRef> {
    let dates: Date32Array = pairs::<Date32Type, Int32Type, Date32Type>(columns, |days, by| {
        let moved = i64::from(days) + sign * i64::from(by);
        match i32::try_from(moved) {
            _ if is_infinite(days) => Ok(days),
            Ok(date) if DAYS.contains(&moved) => Ok(date),
            _ => Err(function_error(DATETIME_FIELD_OVERFLOW, "date out of range")),
        }
    })?;
    Ok(Arc::new(dates))
}

fn differences(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let days: Int32Array = pairs::<Date32Type, Date32Type, Int32Type>(columns, |left, right| {
        if is_infinite(left) || is_infinite(right) {
            return Err(function_error(DATETIME_FIELD_OVERFLOW, "cannot subtract infinite dates"));
        }
        left.checked_sub(right).ok_or_else(|| function_error(DATETIME_FIELD_OVERFLOW, "date out of range"))
    })?;
    Ok(Arc::new(days))
}

fn sums(columns: &[ArrayRef], signed: fn(IntervalMonthDayNano) -> Option<IntervalMonthDayNano>) -> Result<ArrayRef> {
    type Interval = IntervalMonthDayNanoType;
    let sums: IntervalMonthDayNanoArray = pairs::<Interval, Interval, Interval>(columns, |left, right| {
        let sum = signed(right).and_then(|right| sum(left, right));
        sum.ok_or_else(|| function_error(DATETIME_FIELD_OVERFLOW, "interval out of range"))
    })?;
    Ok(Arc::new(sums))
}

/// The sum of two intervals; `None` if it is out of range.
pub(crate) fn sum(left: IntervalMonthDayNano, right: IntervalMonthDayNano) -> Option<IntervalMonthDayNano> {
    let time_ns = i128::from(left.nanoseconds) + i128::from(right.nanoseconds);
    interval_of(left.months.checked_add(right.months)?, left.days.checked_add(right.days)?, time_ns)
}

/// Arrow's nanoseconds hold 292 years. The whole days of a longer time become days, which gives an equal interval.
pub(crate) fn interval_of(months: i32, days: i32, time_ns: i128) -> Option<IntervalMonthDayNano> {
    if let Ok(nanoseconds) = time_ns.try_into() {
        return Some(IntervalMonthDayNano { months, days, nanoseconds });
    }
    let us = i64::try_from(time_ns / 1000).ok()?;
    let days = days.checked_add((us / US_PER_DAY).try_into().ok()?)?;
    Some(IntervalMonthDayNano { months, days, nanoseconds: us % US_PER_DAY * 1000 })
}

fn bins(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let [strides, times, origins] = columns else { return internal_err!("date_bin takes three arguments") };
    let DataType::Timestamp(_, zone) = times.data_type() else { return internal_err!("date_bin needs timestamps") };
    let strides = strides.as_primitive::<IntervalMonthDayNanoType>().iter();
    let times = times.as_primitive::<TimestampMicrosecondType>().iter();
    let origins = origins.as_primitive::<TimestampMicrosecondType>().iter();
    let one = |((stride, time), origin): ((Option<IntervalMonthDayNano>, Option<i64>), Option<i64>)| {
        let (Some(stride), Some(time), Some(origin)) = (stride, time, origin) else { return Ok(None) };
        bin(stride, time, origin).map(Some)
    };
    let bins: TimestampMicrosecondArray = strides.zip(times).zip(origins).map(one).collect::<Result<_>>()?;
    Ok(Arc::new(bins.with_timezone_opt(zone.clone())))
}

/// Start of the bin that contains a time. Bins have the width `stride` and are aligned to `origin_us`.
fn bin(stride: IntervalMonthDayNano, time_us: i64, origin_us: i64) -> Result<i64> {
    let is_infinite = |us: i64| us == i64::MIN || us == i64::MAX;
    if is_infinite(time_us) {
        return Ok(time_us);
    }
    if is_infinite(origin_us) {
        return Err(function_error(DATETIME_FIELD_OVERFLOW, "origin out of range"));
    }
    if stride.months != 0 {
        return Err(function_error(
            FEATURE_NOT_SUPPORTED,
            "timestamps cannot be binned into intervals containing months or years",
        ));
    }
    let days_us = i64::from(stride.days).checked_mul(US_PER_DAY);
    let Some(stride_us) = days_us.and_then(|days| days.checked_add(stride.nanoseconds / 1000)) else {
        return Err(function_error(DATETIME_FIELD_OVERFLOW, "interval out of range"));
    };
    if stride_us <= 0 {
        return Err(function_error(DATETIME_FIELD_OVERFLOW, "stride must be greater than zero"));
    }
    bucket_start(time_us, stride_us, origin_us).ok_or_else(out_of_range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_stay_in_their_range() {
        let column = |days: i32| -> ArrayRef { Arc::new(Date32Array::from(vec![days])) };
        let number = |number: i32| -> ArrayRef { Arc::new(Int32Array::from(vec![number])) };
        let add = |days, by| {
            moved(&[column(days), number(by)], 1).map(|dates| dates.as_primitive::<Date32Type>().value(0)).ok()
        };
        assert_eq!((add(10, -3), add(i32::MAX, -1), add(i32::MIN, 5)), (Some(7), Some(i32::MAX), Some(i32::MIN)));
        assert_eq!((add(2_145_042_905, 1), add(0, i32::MAX), add(-2_440_588, -1)), (None, None, None));
        assert!(differences(&[column(5), column(i32::MAX)]).is_err());
    }

    #[test]
    fn sums_of_intervals_do_not_wrap_around() {
        let days = |days| IntervalMonthDayNano::new(0, days, 0);
        assert_eq!(sum(days(1), days(2)), Some(days(3)));
        assert_eq!(sum(days(i32::MAX), days(1)), None);
    }

    #[test]
    fn bins_begin_at_their_origin() {
        let hour = IntervalMonthDayNano::new(0, 0, 3_600_000_000_000);
        let us = 3_600_000_000;
        assert_eq!((bin(hour, us + 5, 0).unwrap(), bin(hour, -5, 0).unwrap()), (us, -us));
        assert_eq!((bin(hour, -us, 0).unwrap(), bin(hour, 5, 7).unwrap()), (-us, 7 - us));
        assert!(bin(IntervalMonthDayNano::new(1, 0, 0), 0, 0).is_err());
        assert!(bin(IntervalMonthDayNano::new(0, 0, 0), 0, 0).is_err());
    }
}
