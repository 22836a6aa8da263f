//! Arithmetic for buckets of timestamps. Their widths are days and time from an origin, or calendar months.

use arrow::datatypes::IntervalMonthDayNano;
use chrono::{DateTime, Datelike, NaiveDate, NaiveTime};
use datafusion::common::{DataFusionError, Result};
use meridian_proto::calendar::{date_of, days_of, month_days};
use meridian_proto::sqlstate::{DATETIME_FIELD_OVERFLOW, INVALID_PARAMETER_VALUE};
use meridian_proto::time::{BUCKET_ORIGIN_US, US_PER_DAY, bucket_start};
use meridian_proto::zone::Zone;

use crate::failures::refusal;

/// Julian day 0, 4714-11-24 BC, the earliest day of PostgreSQL's timestamps.
const TIMESTAMP_MIN_US: i64 = -2_440_588 * US_PER_DAY;

/// The arguments that determine the bucket of a timestamp.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Buckets {
    pub width: Width,
    /// Origin of the buckets, in local time if there is a zone.
    pub origin_us: Option<i64>,
    pub offset: Option<IntervalMonthDayNano>,
    /// Time zone whose local time determines the buckets.
    pub zone: Option<Zone>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Width {
    Fixed { us: i64 },
    Months(i32),
}

impl Width {
    /// Rejects the same widths as TimescaleDB: months combined with days or time, and widths that are not positive.
    pub(crate) fn try_new(interval: IntervalMonthDayNano) -> Result<Self> {
        if interval.months != 0 {
            if interval.days != 0 || interval.nanoseconds != 0 {
                return Err(refusal(INVALID_PARAMETER_VALUE, "month intervals cannot have day or time component"));
            }
            if interval.months < 0 {
                return Err(refusal(INVALID_PARAMETER_VALUE, "period must be greater than 0"));
            }
            return Ok(Self::Months(interval.months));
        }
        let us = interval_us(interval).filter(|us| *us > 0);
        us.map(|us| Self::Fixed { us }).ok_or_else(|| refusal(INVALID_PARAMETER_VALUE, "period must be greater than 0"))
    }
}

impl Buckets {
    /// Start of the bucket that contains `time_us`. Each infinity is a bucket of its own.
    pub(crate) fn start(&self, time_us: i64) -> Result<i64> {
        if time_us == i64::MIN || time_us == i64::MAX {
            return Ok(time_us);
        }
        self.try_start(time_us).ok_or_else(out_of_range)
    }

    /// A faster [`Self::start`] for a column. Neighbouring rows mostly share a bucket, which is then computed once.
    pub(crate) fn cached_start(self) -> impl FnMut(i64) -> Option<i64> {
        // Clock changes and months give buckets of varying widths. Only equal times are known to share those.
        let is_even = self.zone.is_none() && self.offset.is_none_or(|offset| offset.months == 0);
        let (mut times, mut start) = (0..0, 0);
        move |time_us| {
            if time_us == i64::MIN || time_us == i64::MAX {
                return Some(time_us);
            }
            if !times.contains(&time_us) {
                start = self.try_start(time_us)?;
                times = match self.width {
                    Width::Fixed { us } if is_even => start..start.saturating_add(us),
                    _ => time_us..time_us + 1,
                };
            }
            Some(start)
        }
    }

    fn try_start(&self, time_us: i64) -> Option<i64> {
        let mut local = match self.zone {
            Some(zone) => zone.to_local(time_us)?,
            None => time_us,
        };
        if let Some(offset) = self.offset {
            local = add_interval(local, negate(offset)?)?;
        }
        let mut start = match self.width {
            Width::Fixed { us } => bucket_start(local, us, self.origin_us.unwrap_or(BUCKET_ORIGIN_US))?,
            Width::Months(months) => month_start(local, months, self.origin_us)?,
        };
        if let Some(offset) = self.offset {
            start = add_interval(start, offset)?;
        }
        match self.zone {
            Some(zone) => zone.to_utc(start),
            None => Some(start),
        }
    }
}

pub(crate) fn out_of_range() -> DataFusionError {
    refusal(DATETIME_FIELD_OVERFLOW, "timestamp out of range")
}

/// Days and time of an interval without months, in microseconds.
fn interval_us(interval: IntervalMonthDayNano) -> Option<i64> {
    i64::from(interval.days).checked_mul(US_PER_DAY)?.checked_add(interval.nanoseconds / 1000)
}

pub(crate) fn negate(interval: IntervalMonthDayNano) -> Option<IntervalMonthDayNano> {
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
pub fn add_interval_in(zone: Zone, mut time_us: i64, interval: IntervalMonthDayNano) -> Option<i64> {
    let IntervalMonthDayNano { months, days, nanoseconds } = interval;
    for part in [IntervalMonthDayNano::new(months, 0, 0), IntervalMonthDayNano::new(0, days, 0)] {
        if part != IntervalMonthDayNano::ZERO {
            time_us = zone.to_utc(add_interval(zone.to_local(time_us)?, part)?)?;
        }
    }
    add_interval(time_us, IntervalMonthDayNano::new(0, 0, nanoseconds))
}

/// Start of a bucket of months. Only the month of the origin counts; the default is January 2000.
fn month_start(time_us: i64, months: i32, origin_us: Option<i64>) -> Option<i64> {
    let month_number = |us: i64| {
        let date = DateTime::from_timestamp_micros(us)?.date_naive();
        Some(i64::from(date.year()) * 12 + i64::from(date.month0()))
    };
    let origin = origin_us.map_or(Some(2000 * 12), month_number)?;
    let month = bucket_start(month_number(time_us)?, months.into(), origin)?;
    let year = i32::try_from(month.div_euclid(12)).ok()?;
    let first = NaiveDate::from_ymd_opt(year, month.rem_euclid(12) as u32 + 1, 1)?;
    Some(first.and_time(NaiveTime::MIN).and_utc().timestamp_micros())
}
