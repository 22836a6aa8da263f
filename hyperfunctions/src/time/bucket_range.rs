//! The buckets of a range of times, one after the other. They start exactly where `time_bucket` has them.

use arrow::datatypes::IntervalMonthDayNano;
use datafusion::common::Result;
use meridian_builtins::failures::function_error;
use meridian_builtins::time::intervals::{add_interval, out_of_range};
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;
use meridian_proto::time::{US_PER_DAY, bucket_start};
use meridian_proto::zone::ZoneRules;

use crate::time::bucket::{BucketArguments, TimeBucketWidth};

const WIDTH: &str = "invalid time_bucket_gapfill argument: bucket_width must be greater than 0";

/// The range from `start`, which is moved to the start of its bucket, until before `finish`. All times count in units
/// of their type: days for dates, microseconds for timestamps.
#[derive(Clone, Debug)]
pub struct BucketRange {
    step: BucketStride,
    start: i64,
    finish: i64,
    /// Local start of the current bucket of months, or of the next bucket of a fixed width in a zone.
    local: i64,
    /// A start that a clock change has skipped, and so moved past the starts of later buckets.
    moved: Option<i64>,
    current: Option<i64>,
}

#[derive(Clone, Copy, Debug)]
enum BucketStride {
    Fixed(i64),
    /// The width in microseconds of local time.
    Local(i64, ZoneRules),
    Months {
        months: i32,
        zone: Option<ZoneRules>,
        unit_us: i64,
    },
}

impl BucketRange {
    /// # Errors
    /// The width is not positive, or the first bucket starts before all integers.
    pub fn of_integers(width: i64, start: i64, finish: i64) -> Result<Self> {
        if width <= 0 {
            return Err(function_error(INVALID_PARAMETER_VALUE, WIDTH));
        }
        let start = bucket_start(start, width, 0).ok_or_else(out_of_range)?;
        Ok(Self { step: BucketStride::Fixed(width), start, finish, local: start, moved: None, current: Some(start) })
    }

    /// # Errors
    /// `time_bucket` rejects the width, or a bound is infinite or out of range.
    pub fn of_times(
        width: IntervalMonthDayNano,
        zone: Option<ZoneRules>,
        is_date: bool,
        start: i64,
        finish: i64,
    ) -> Result<Self> {
        let parts = [i64::from(width.months), i64::from(width.days), width.nanoseconds];
        if parts.iter().any(|part| *part < 0) || parts == [0; 3] {
            return Err(function_error(INVALID_PARAMETER_VALUE, WIDTH));
        }
        let width = TimeBucketWidth::try_new(width)?;
        let unit_us = if is_date { US_PER_DAY } else { 1 };
        let (earliest, latest) =
            if is_date { (i64::from(i32::MIN), i64::from(i32::MAX)) } else { (i64::MIN, i64::MAX) };
        for (name, bound) in [("start", start), ("finish", finish)] {
            if bound == earliest || bound == latest {
                let message = format!("invalid time_bucket_gapfill argument: {name} must be finite");
                return Err(function_error(INVALID_PARAMETER_VALUE, message));
            }
        }
        let zone = zone.filter(|zone| !zone.is_utc());
        let step = match (width, zone) {
            (TimeBucketWidth::Fixed { us }, _) if us % unit_us != 0 => {
                return Err(function_error(INVALID_PARAMETER_VALUE, "interval must not have sub-day precision"));
            }
            (TimeBucketWidth::Fixed { us }, None) => BucketStride::Fixed(us / unit_us),
            (TimeBucketWidth::Fixed { us }, Some(zone)) => BucketStride::Local(us, zone),
            (TimeBucketWidth::Months(months), zone) => BucketStride::Months { months, zone, unit_us },
        };
        let start_us = start.checked_mul(unit_us).ok_or_else(out_of_range)?;
        let local_us = zone.map_or(Some(start_us), |zone| zone.to_local(start_us)).ok_or_else(out_of_range)?;
        let local_us = BucketArguments { width, origin_us: None, offset: None, zone: None }.start(local_us)?;
        let start_us = zone.map_or(Some(local_us), |zone| zone.to_utc(local_us)).ok_or_else(out_of_range)?;
        let (start, local) = (start_us.div_euclid(unit_us), local_us.div_euclid(unit_us));
        let mut range = Self { step, start, finish, local, moved: None, current: Some(start) };
        if let BucketStride::Local(width, zone) = step {
            range.start = range.next_in_zone(width, zone).ok_or_else(out_of_range)?;
            range.current = Some(range.start);
        }
        Ok(range)
    }

    /// Start of the first bucket.
    #[must_use]
    pub fn start(&self) -> i64 {
        self.start
    }

    /// Start of the current bucket; `None` at the end of the range.
    #[must_use]
    pub fn current(&self) -> Option<i64> {
        self.current.filter(|current| *current < self.finish)
    }

    pub fn advance(&mut self) {
        let Some(last) = self.current else { return };
        self.current = self.after(last);
    }

    fn after(&mut self, last: i64) -> Option<i64> {
        match self.step {
            BucketStride::Fixed(width) => last.checked_add(width),
            BucketStride::Local(width, zone) => self.next_in_zone(width, zone),
            BucketStride::Months { months, zone, unit_us } => {
                let width = IntervalMonthDayNano { months, days: 0, nanoseconds: 0 };
                let local_us = add_interval(self.local.checked_mul(unit_us)?, width)?;
                self.local = local_us.div_euclid(unit_us);
                Some(zone.map_or(Some(local_us), |zone| zone.to_utc(local_us))?.div_euclid(unit_us))
            }
        }
    }

    /// The least start that has not come out yet. Buckets whose times a clock change skips altogether are left out.
    fn next_in_zone(&mut self, width: i64, zone: ZoneRules) -> Option<i64> {
        let skipped_by = |local: i64| Some(zone.to_local(zone.to_utc(local)?)? - local);
        loop {
            let (start, end) = (zone.to_utc(self.local)?, self.local.saturating_add(width));
            let skipped_us = skipped_by(self.local)?;
            if skipped_us == 0 {
                let moved = self.moved.take_if(|moved| *moved <= start).filter(|moved| *moved < start);
                if moved.is_none() {
                    self.local = end;
                }
                return moved.or(Some(start));
            }
            if width > skipped_us || skipped_by(end - 1)? == 0 {
                self.moved = Some(start);
            }
            self.local = end;
        }
    }
}

#[cfg(test)]
mod tests {
    use chrono::{DateTime, NaiveDateTime};

    use super::*;

    fn us(text: &str) -> i64 {
        NaiveDateTime::parse_from_str(text, "%Y-%m-%d %H:%M").unwrap().and_utc().timestamp_micros()
    }

    fn interval(months: i32, days: i32, minutes: i64) -> IntervalMonthDayNano {
        IntervalMonthDayNano { months, days, nanoseconds: minutes * 60_000_000_000 }
    }

    fn all(mut range: BucketRange) -> Vec<i64> {
        let next = || {
            let current = range.current();
            range.advance();
            current
        };
        std::iter::from_fn(next).collect()
    }

    fn check(width: IntervalMonthDayNano, zone: &str, bounds: [&str; 2], expected: &[&str]) {
        let [start, finish] = bounds.map(us);
        let range = BucketRange::of_times(width, ZoneRules::parse(zone), false, start, finish).unwrap();
        let text = |us| DateTime::from_timestamp_micros(us).unwrap().format("%m-%d %H:%M").to_string();
        assert_eq!(all(range).into_iter().map(text).collect::<Vec<_>>(), expected, "{zone}");
    }

    #[test]
    fn integers_begin_at_the_bucket_of_the_start() {
        assert_eq!(all(BucketRange::of_integers(10, 5, 40).unwrap()), [0, 10, 20, 30]);
        assert_eq!(all(BucketRange::of_integers(5, -3, 1).unwrap()), [-5, 0]);
        assert!(all(BucketRange::of_integers(5, 7, 3).unwrap()).is_empty());
        assert_eq!(all(BucketRange::of_integers(i64::MAX, 0, i64::MAX).unwrap()), [0]);
        assert!(BucketRange::of_integers(0, 1, 2).is_err());
    }

    #[test]
    fn months_and_days_follow_the_calendar() {
        let year = ["2000-01-01 08:00", "2000-07-01 08:00"];
        check(interval(2, 0, 0), "UTC", year, &["01-01 00:00", "03-01 00:00", "05-01 00:00", "07-01 00:00"]);
        let berlin = ["2023-02-28 23:00", "2023-06-30 22:00"];
        let months = ["02-28 23:00", "03-31 22:00", "04-30 22:00", "05-31 22:00"];
        check(interval(1, 0, 0), "Europe/Berlin", berlin, &months);
        let days = ["2024-03-30 00:00", "2024-04-01 00:00"];
        check(interval(0, 1, 0), "Europe/Berlin", days, &["03-29 23:00", "03-30 23:00", "03-31 22:00"]);
    }

    #[test]
    fn hours_that_a_clock_change_skips_or_repeats_are_one_bucket() {
        let spring = ["2024-03-31 00:00", "2024-03-31 03:00"];
        check(interval(0, 0, 60), "Europe/Berlin", spring, &["03-31 00:00", "03-31 01:00", "03-31 02:00"]);
        let autumn = ["2024-10-26 23:00", "2024-10-27 03:00"];
        check(interval(0, 0, 60), "Europe/Berlin", autumn, &["10-26 23:00", "10-27 01:00", "10-27 02:00"]);
    }

    #[test]
    fn buckets_around_a_skipped_hour_are_those_that_can_have_rows() {
        let spring = ["2024-03-31 00:20", "2024-03-31 02:10"];
        let starts = ["03-31 00:20", "03-31 01:20", "03-31 01:40", "03-31 02:00"];
        check(interval(0, 0, 40), "Europe/Berlin", spring, &starts);
        check(interval(0, 0, 40), "Europe/Berlin", ["2024-03-31 01:05", spring[1]], &starts[1..]);
    }

    #[test]
    fn dates_count_in_days() {
        // 2000-01-01 is day 10957, a Saturday.
        let range = |width, days: [i64; 2]| BucketRange::of_times(width, None, true, days[0], days[1]);
        assert_eq!(all(range(interval(0, 7, 0), [10_957, 10_975]).unwrap()), [10_952, 10_959, 10_966, 10_973]);
        assert_eq!(all(range(interval(1, 0, 0), [10_957, 11_017]).unwrap()), [10_957, 10_988]);
        assert!(range(interval(0, 0, 60), [0, 1]).is_err());
        assert!(range(interval(0, 1, 0), [0, i64::from(i32::MAX)]).is_err(), "infinity");
        assert!(range(interval(0, -1, 0), [0, 1]).is_err());
    }
}
