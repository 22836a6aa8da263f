//! Arithmetic for buckets of timestamps. Their widths are days and time from an origin, or calendar months.

use arrow::datatypes::IntervalMonthDayNano;
use chrono::{DateTime, Datelike, NaiveDate, NaiveTime};
use datafusion::common::Result;
use meridian_builtins::failures::function_error;
use meridian_builtins::time::intervals::{add_interval, interval_us, negate, out_of_range};
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;
use meridian_proto::time::{BUCKET_ORIGIN_US, bucket_start};
use meridian_proto::zone::ZoneRules;

/// The arguments that determine the bucket of a timestamp.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct BucketArguments {
    pub width: TimeBucketWidth,
    /// Origin of the buckets, in local time if there is a zone.
    pub origin_us: Option<i64>,
    pub offset: Option<IntervalMonthDayNano>,
    /// Time zone whose local time determines the buckets.
    pub zone: Option<ZoneRules>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum TimeBucketWidth {
    Fixed { us: i64 },
    Months(i32),
}

impl TimeBucketWidth {
    /// Rejects the same widths as TimescaleDB: months combined with days or time, and widths that are not positive.
    pub(crate) fn try_new(interval: IntervalMonthDayNano) -> Result<Self> {
        if interval.months != 0 {
            if interval.days != 0 || interval.nanoseconds != 0 {
                return Err(function_error(
                    INVALID_PARAMETER_VALUE,
                    "month intervals cannot have day or time component",
                ));
            }
            if interval.months < 0 {
                return Err(function_error(INVALID_PARAMETER_VALUE, "period must be greater than 0"));
            }
            return Ok(Self::Months(interval.months));
        }
        let us = interval_us(interval).filter(|us| *us > 0);
        us.map(|us| Self::Fixed { us })
            .ok_or_else(|| function_error(INVALID_PARAMETER_VALUE, "period must be greater than 0"))
    }
}

impl BucketArguments {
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
                    TimeBucketWidth::Fixed { us } if is_even => start..start.saturating_add(us),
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
            TimeBucketWidth::Fixed { us } => bucket_start(local, us, self.origin_us.unwrap_or(BUCKET_ORIGIN_US))?,
            TimeBucketWidth::Months(months) => month_start(local, months, self.origin_us)?,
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
