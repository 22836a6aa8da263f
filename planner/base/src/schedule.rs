//! The times at which jobs start, by TimescaleDB's rules (`src/bgw/job_stat.c`). The current time comes in from
//! outside.

use arrow::datatypes::IntervalMonthDayNano;
use meridian_hyperfunctions::add_interval;
use meridian_pgtypes::TimeZone;
use meridian_proto::TimeUs;
use meridian_proto::job::JobSchedule;
use meridian_proto::time::US_PER_DAY;

/// Failures in a row that still lengthen the wait (`MAX_FAILURES_MULTIPLIER`).
const FAILURES_MAX: u32 = 20;
/// Longest wait after failures, in schedule intervals (`MAX_INTERVALS_BACKOFF`).
const WAITED_INTERVALS_MAX: i64 = 5;
/// Slots that are looked at after the estimated one. Days with 25 hours make the estimate wrong by a 25th at most, so
/// this is enough for daily jobs of 600 years.
const SLOTS_TRIED_MAX: i64 = 10_000;
const US_PER_HOUR: i64 = 3_600_000_000;

/// The start after a run that succeeded.
pub fn after_success(schedule: &JobSchedule, finish: TimeUs) -> TimeUs {
    if schedule.is_fixed {
        return next_slot(schedule, finish);
    }
    plus(finish, schedule.interval, &zone_of(schedule)).unwrap_or(TimeUs(i64::MAX))
}

/// The start after a run that failed. `failures` counts it and those directly before it.
pub fn after_failure(schedule: &JobSchedule, finish: TimeUs, failures: u32) -> TimeUs {
    let factor = i64::from(failures.clamp(1, FAILURES_MAX));
    let wait = length_us(schedule.retry_period).saturating_mul(factor);
    let longest = length_us(schedule.interval).saturating_mul(WAITED_INTERVALS_MAX);
    let next = TimeUs(finish.0.saturating_add(wait.min(longest).max(0)));
    if schedule.is_fixed { next.min(next_slot(schedule, finish)) } else { next }
}

/// The first whole interval after `initial_start` that is later than `finish`.
fn next_slot(schedule: &JobSchedule, finish: TimeUs) -> TimeUs {
    let first = schedule.initial_start.unwrap_or(finish);
    let zone = zone_of(schedule);
    let IntervalMonthDayNano { months, days, nanoseconds } = schedule.interval;
    // No interval is longer than this, so the estimate is never too late.
    let days_max = i64::from(months) * 31 + i64::from(days);
    let longest = (days_max * (US_PER_DAY + US_PER_HOUR)).saturating_add(nanoseconds / 1000).max(1);
    let passed = finish.0.saturating_sub(first.0).max(0) / longest;
    let slot = |count: i64| plus(first, times(schedule.interval, count)?, &zone);
    let slots = (passed..passed.saturating_add(SLOTS_TRIED_MAX)).map_while(slot);
    slots.into_iter().find(|slot| *slot > finish).unwrap_or(TimeUs(i64::MAX))
}

fn zone_of(schedule: &JobSchedule) -> TimeZone {
    schedule.time_zone.as_deref().and_then(TimeZone::parse).unwrap_or_else(TimeZone::utc)
}

fn times(interval: IntervalMonthDayNano, count: i64) -> Option<IntervalMonthDayNano> {
    let factor = i32::try_from(count).ok();
    let whole = |part: i32| if part == 0 { Some(0) } else { part.checked_mul(factor?) };
    Some(IntervalMonthDayNano {
        months: whole(interval.months)?,
        days: whole(interval.days)?,
        nanoseconds: interval.nanoseconds.checked_mul(count)?,
    })
}

/// A time plus an interval, with days and months in local time. `None` if the result is out of range.
pub fn plus(time: TimeUs, interval: IntervalMonthDayNano, zone: &TimeZone) -> Option<TimeUs> {
    let dates = IntervalMonthDayNano { nanoseconds: 0, ..interval };
    let rest = IntervalMonthDayNano { months: 0, days: 0, ..interval };
    let has_dates = interval.months != 0 || interval.days != 0;
    let moved = if has_dates { zone.to_utc_us(add_interval(zone.to_local_us(time.0), dates)?) } else { time.0 };
    add_interval(moved, rest).map(TimeUs)
}

/// Length of an interval whose months have 30 days, as PostgreSQL compares intervals.
pub fn length_us(interval: IntervalMonthDayNano) -> i64 {
    let days = i64::from(interval.months) * 30 + i64::from(interval.days);
    days.saturating_mul(US_PER_DAY).saturating_add(interval.nanoseconds / 1000)
}

#[cfg(test)]
mod tests {
    use arrow::array::AsArray;
    use arrow::datatypes::TimestampMicrosecondType;
    use meridian_proto::job::no_time;

    use super::*;

    const HOUR: i64 = US_PER_HOUR;

    fn interval(months: i32, days: i32, hours: i64) -> IntervalMonthDayNano {
        IntervalMonthDayNano { months, days, nanoseconds: hours * HOUR * 1000 }
    }

    fn schedule(interval: IntervalMonthDayNano, initial_start: Option<i64>, zone: Option<&str>) -> JobSchedule {
        JobSchedule {
            interval,
            initial_start: initial_start.map(TimeUs),
            is_fixed: initial_start.is_some(),
            time_zone: zone.map(str::to_owned),
            runtime_max: no_time(),
            retries_max: -1,
            retry_period: self::interval(0, 0, 1),
        }
    }

    fn time(text: &str) -> TimeUs {
        let format = meridian_pgtypes::FormatSettings::default();
        let value =
            meridian_pgtypes::from_text(&meridian_proto::SqlType::Timestamptz, text.as_bytes(), &format).unwrap();
        TimeUs(value.as_primitive::<TimestampMicrosecondType>().value(0))
    }

    #[test]
    fn a_drifting_job_starts_an_interval_after_its_end() {
        let daily = schedule(interval(0, 1, 0), None, None);
        assert_eq!(after_success(&daily, time("2024-05-01 07:13Z")), time("2024-05-02 07:13Z"));
    }

    #[test]
    fn a_fixed_job_keeps_to_its_slots() {
        let check = |interval, first: &str, zone, finish: &str, expected: &str| {
            let schedule = schedule(interval, Some(time(first).0), zone);
            assert_eq!(after_success(&schedule, time(finish)), time(expected), "{first} {finish}");
        };
        check(interval(0, 0, 1), "2024-05-01 00:10Z", None, "2024-05-01 00:10:30Z", "2024-05-01 01:10Z");
        check(interval(0, 0, 1), "2024-05-01 00:10Z", None, "2034-05-01 00:10Z", "2034-05-01 01:10Z");
        check(interval(0, 0, 1), "2024-05-01 00:10Z", None, "2020-01-01Z", "2024-05-01 00:10Z");
        check(interval(1, 0, 0), "2024-01-31Z", None, "2024-02-10Z", "2024-02-29Z");
        check(interval(1, 0, 0), "1950-01-31Z", None, "2024-03-01Z", "2024-03-31Z");
        // Midnight in Berlin stays midnight when summer begins.
        let berlin = Some("Europe/Berlin");
        check(interval(0, 1, 0), "2024-03-29 23:00Z", berlin, "2024-03-31 12:00Z", "2024-03-31 22:00Z");
    }

    #[test]
    fn failures_lengthen_the_wait_up_to_a_limit() {
        let daily = schedule(interval(0, 1, 0), None, None);
        let wait = |failures| after_failure(&daily, TimeUs(0), failures).0 / HOUR;
        assert_eq!((wait(1), wait(3), wait(20), wait(1000)), (1, 3, 20, 20));
        let hourly = schedule(interval(0, 0, 1), None, None);
        assert_eq!(after_failure(&hourly, TimeUs(0), 9).0 / HOUR, 5);
        let fixed = schedule(interval(0, 0, 2), Some(0), None);
        assert_eq!(after_failure(&fixed, TimeUs(HOUR), 9).0 / HOUR, 2, "the next slot comes first");
    }
}
