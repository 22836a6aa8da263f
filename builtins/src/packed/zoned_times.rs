//! time with time zone: its casts, its arithmetic and its parts.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BinaryArray, Time64MicrosecondArray, TimestampMicrosecondArray};
use arrow::datatypes::{Date32Type, IntervalMonthDayNanoType, TimestampMicrosecondType};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::numeric::Numeric;
use meridian_types::packed::zoned_time::ZonedTime;
use meridian_types::sqlstate::{DATETIME_FIELD_OVERFLOW, FEATURE_NOT_SUPPORTED, INVALID_PARAMETER_VALUE};
use meridian_types::time::{US_PER_DAY, US_PER_SECOND};
use meridian_types::types::UTC;
use meridian_types::zone::ZoneRules;

use super::{each, unpacked};
use crate::failures::function_error;
use crate::form::FormType::{Bytes, Date, Interval, Text, Time, Timestamptz, Unlimited};
use crate::form::{FunctionForm, all_valid, functions as of_forms, strings_of};
use crate::number::numerics;
use crate::time::parts::SqlTimeUnit;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    static LOCAL: &[FunctionForm] = &[FunctionForm::new(&[Bytes], Time, local_times).total()];
    static AT: &[FunctionForm] = &[FunctionForm::new(&[Timestamptz, Text], Bytes, of_points)];
    static ZONE: &[FunctionForm] = &[FunctionForm::new(&[Interval, Bytes], Bytes, in_zone)];
    static ADD: &[FunctionForm] = &[
        FunctionForm::new(&[Bytes, Interval], Bytes, later),
        FunctionForm::new(&[Date, Bytes], Timestamptz, on_dates),
    ];
    static PART: &[FunctionForm] = &[FunctionForm::new(&[Text, Bytes], Unlimited, parts)];
    of_forms(&[
        ("timetz_local", LOCAL),
        ("timetz_at", AT),
        ("timetz_zone", ZONE),
        ("timetz_add", ADD),
        ("timetz_part", PART),
    ])
}

fn time(column: &ArrayRef, row: usize) -> Result<ZonedTime> {
    unpacked(column, row, ZonedTime::decode)
}

fn local_times(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<Time64MicrosecondArray, _>(columns, |row| Ok(Some(time(&columns[0], row)?.local_us)))
}

/// The time of day in a zone at a point in time. An infinite point has none.
fn of_points(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<BinaryArray, _>(columns, |row| {
        let (us, name) =
            (columns[0].as_primitive::<TimestampMicrosecondType>().value(row), strings_of(&columns[1]).value(row));
        let unknown = || function_error(INVALID_PARAMETER_VALUE, format!("time zone \"{name}\" not recognized"));
        let zone = ZoneRules::parse(name).ok_or_else(unknown)?;
        let at = || ZonedTime::of_utc(us, zone.offset_s_at(us.div_euclid(US_PER_SECOND))).encode();
        Ok((us != i64::MIN && us != i64::MAX).then(at))
    })
}

fn in_zone(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<BinaryArray, _>(columns, |row| {
        let east = columns[0].as_primitive::<IntervalMonthDayNanoType>().value(row);
        let east_s = i32::try_from(east.nanoseconds / 1000 / US_PER_SECOND).unwrap_or(i32::MAX);
        if east.months != 0 || east.days != 0 {
            return Err(function_error(INVALID_PARAMETER_VALUE, "interval time zone must not include months or days"));
        }
        let moved = ZonedTime::of_utc(time(&columns[1], row)?.utc_us(), east_s);
        if !moved.has_valid_zone() {
            return Err(function_error(INVALID_PARAMETER_VALUE, "time zone displacement out of range"));
        }
        Ok(Some(moved.encode()))
    })
}

fn later(columns: &[ArrayRef]) -> Result<ArrayRef> {
    each::<BinaryArray, _>(columns, |row| {
        let (zoned, step) = (time(&columns[0], row)?, columns[1].as_primitive::<IntervalMonthDayNanoType>().value(row));
        Ok(Some(ZonedTime::of_utc(zoned.utc_us() + step.nanoseconds / 1000, zoned.east_s).encode()))
    })
}

fn on_dates(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let points = each::<TimestampMicrosecondArray, _>(columns, |row| {
        let utc_us = time(&columns[1], row)?.utc_us();
        let us = match columns[0].as_primitive::<Date32Type>().value(row) {
            i32::MIN => Some(i64::MIN),
            i32::MAX => Some(i64::MAX),
            days => i64::from(days).checked_mul(US_PER_DAY).and_then(|midnight| midnight.checked_add(utc_us)),
        };
        us.map(Some).ok_or_else(|| function_error(DATETIME_FIELD_OVERFLOW, "date out of range for timestamp"))
    })?;
    Ok(Arc::new(points.as_primitive::<TimestampMicrosecondType>().clone().with_timezone(UTC)))
}

fn parts(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let one = |row: usize| part(&strings_of(&columns[0]).value(row).to_ascii_lowercase(), time(&columns[1], row)?);
    numerics::collect((0..columns[0].len()).map(|row| all_valid(columns, row).then(|| one(row)).transpose()))
}

fn part(unit: &str, time: ZonedTime) -> Result<Numeric> {
    const US_PER_MINUTE: i64 = 60 * US_PER_SECOND;
    let rejected = |sqlstate, how| {
        Err(function_error(sqlstate, format!("unit \"{unit}\" not {how} for type time with time zone")))
    };
    let (digits, scale) = match (unit, SqlTimeUnit::parse(unit)) {
        ("timezone", _) => (time.east_s.into(), 0),
        ("timezone_hour" | "timezone_h", _) => ((time.east_s / 3600).into(), 0),
        ("timezone_minute" | "timezone_m", _) => ((time.east_s / 60 % 60).into(), 0),
        (_, Some(SqlTimeUnit::Epoch)) => (time.utc_us(), 6),
        (_, Some(SqlTimeUnit::Hour)) => (time.local_us / US_PER_MINUTE / 60, 0),
        (_, Some(SqlTimeUnit::Minute)) => (time.local_us / US_PER_MINUTE % 60, 0),
        (_, Some(SqlTimeUnit::Second)) => (time.local_us % US_PER_MINUTE, 6),
        (_, Some(SqlTimeUnit::Millisecond)) => (time.local_us % US_PER_MINUTE, 3),
        (_, Some(SqlTimeUnit::Microsecond)) => (time.local_us % US_PER_MINUTE, 0),
        (_, Some(_)) => return rejected(FEATURE_NOT_SUPPORTED, "supported"),
        (_, None) => return rejected(INVALID_PARAMETER_VALUE, "recognized"),
    };
    Ok(Numeric::of_decimal(digits.into(), scale))
}
