//! Adds intervals to timestamps, within the range of PostgreSQL's timestamps.

use arrow::datatypes::IntervalMonthDayNano;
use datafusion::common::DataFusionError;
use meridian_types::calendar::{date_of, days_of, month_days};
use meridian_types::sqlstate::DATETIME_FIELD_OVERFLOW;
use meridian_types::time::US_PER_DAY;
use meridian_types::zone::ZoneRules;

use crate::failures::function_error;

/// Julian day 0, 4714-11-24 BC, the earliest day of PostgreSQL's timestamps.
const TIMESTAMP_MIN_US: i64 = -2_440_588 * US_PER_DAY;

pub fn out_of_range() -> DataFusionError {
    function_error(DATETIME_FIELD_OVERFLOW, "timestamp out of range")
}

/// Days and time of an interval without months, in microseconds.
pub fn interval_us(interval: IntervalMonthDayNano) -> Option<i64> {
    i64::from(interval.days).checked_mul(US_PER_DAY)?.checked_add(interval.nanoseconds / 1000)
}

pub fn negate(interval: IntervalMonthDayNano) -> Option<IntervalMonthDayNano> {
    Some(IntervalMonthDayNano {
        months: interval.months.checked_neg()?,
        days: interval.days.checked_neg()?,
        nanoseconds: interval.nanoseconds.checked_neg()?,
    })
}

/// Adds months first, then days and time, as PostgreSQL does. If the resulting month is too short for the day, its last
/// day is used. Infinities stay; `None` if the result is out of range.
pub fn add_interval(time_us: i64, interval: IntervalMonthDayNano) -> Option<i64> {
    if time_us == i64::MIN || time_us == i64::MAX {
        return Some(time_us);
    }
    let mut days = time_us.div_euclid(US_PER_DAY);
    if interval.months != 0 {
        let (year, month, day) = date_of(days);
        let months = year * 12 + i64::from(month) - 1 + i64::from(interval.months);
        let (year, month) = (months.div_euclid(12), months.rem_euclid(12) as u32 + 1);
        days = days_of(year, month, day.min(month_days(year, month)));
    }
    let moved = days.checked_mul(US_PER_DAY)?.checked_add(time_us.rem_euclid(US_PER_DAY))?;
    moved.checked_add(interval_us(interval)?).filter(|us| *us >= TIMESTAMP_MIN_US && *us != i64::MAX)
}

/// Adds an interval to a point in time, as PostgreSQL does: months in local time, then days in local time, then the
/// rest in elapsed time.
#[must_use]
pub fn add_interval_in(zone: ZoneRules, mut time_us: i64, interval: IntervalMonthDayNano) -> Option<i64> {
    let IntervalMonthDayNano { months, days, nanoseconds } = interval;
    for part in [IntervalMonthDayNano::new(months, 0, 0), IntervalMonthDayNano::new(0, days, 0)] {
        if part != IntervalMonthDayNano::ZERO {
            time_us = zone.to_utc(add_interval(zone.to_local(time_us)?, part)?)?;
        }
    }
    add_interval(time_us, IntervalMonthDayNano::new(0, 0, nanoseconds))
}
