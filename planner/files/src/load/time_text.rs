//! Reads the parts of times: years, months, periods and clocks.

use std::ops::Range;

use chrono::{Month, NaiveDate, NaiveTime, Weekday};
use meridian_proto::time::US_PER_SECOND;

/// The numbers that count as years.
pub(super) const YEARS: Range<i64> = 1000..2300;

/// The start of a period such as `2016`, `1958-03`, `Mar 1958`, `03/1958`, `2016-Q1`, `Q1 2016` or `2016-W05`.
pub(super) fn parse_period_us(text: &str) -> Option<i64> {
    if let Some((part, year)) = text.split_once([' ', '-', '/'])
        && parse_year(part).is_none()
    {
        let month = part.strip_prefix('Q').map_or_else(|| parse_month(part), first_month_of)?;
        return NaiveDate::from_ymd_opt(parse_year(year)?, month, 1).map(midnight_us);
    }

    let (year, rest) = text.split_at_checked(4)?;
    let year = parse_year(year)?;
    let rest = rest.strip_prefix(['-', '/', ' ']).unwrap_or(rest);
    let start = match rest.split_at_checked(1) {
        None if text.len() == 4 => NaiveDate::from_ymd_opt(year, 1, 1),
        Some(("Q", quarter)) => NaiveDate::from_ymd_opt(year, first_month_of(quarter)?, 1),
        Some(("W", week)) => NaiveDate::from_isoywd_opt(year, parse_whole(week)?, Weekday::Mon),
        Some(("M", month)) => NaiveDate::from_ymd_opt(year, parse_whole(month)?, 1),
        _ => NaiveDate::from_ymd_opt(year, parse_month(rest)?, 1),
    };
    start.map(midnight_us)
}

/// Reads a clock such as `0:30`, `9:30:15 PM` or `18:01:47,978`.
pub(super) fn parse_clock_us(text: &str) -> Option<i64> {
    let lower = text.to_ascii_lowercase();
    let (digits, half) = match (lower.strip_suffix("am"), lower.strip_suffix("pm")) {
        (Some(digits), _) => (digits.trim_end(), Some(0)),
        (_, Some(digits)) => (digits.trim_end(), Some(12)),
        _ => (lower.as_str(), None),
    };
    // Points stand between all three numbers, since `9.30` is a decimal.
    let mark = if digits.contains(':') { ':' } else { '.' };
    let (hour, rest) = digits.split_once(mark)?;
    let (minute, seconds) = rest.split_once(mark).or((mark == ':').then_some((rest, "0")))?;

    let mut hour = parse_whole(hour)?;
    if let Some(half) = half {
        hour = (1..=12).contains(&hour).then_some(hour % 12 + half)?;
    }
    Some(clock_us(hour, parse_whole(minute)?, 0)? + parse_seconds_us(seconds)?)
}

/// The hour 24 ends a day, as in the files of weather stations and meters.
pub(super) fn clock_us(hour: u32, minute: u32, second: u32) -> Option<i64> {
    let is_valid = hour < 24 && minute < 60 && second < 60 || (hour, minute, second) == (24, 0, 0);
    is_valid.then(|| i64::from(hour * 3600 + minute * 60 + second) * US_PER_SECOND)
}

pub(super) fn parse_seconds_us(text: &str) -> Option<i64> {
    let seconds: f64 = text.replace(',', ".").parse().ok()?;
    (0.0..61.0).contains(&seconds).then(|| (seconds * US_PER_SECOND as f64).round() as i64)
}

pub(super) fn parse_year(text: &str) -> Option<i32> {
    let year = parse_whole(text)?;
    YEARS.contains(&year.into()).then_some(year as i32)
}

pub(super) fn first_month_of(quarter: &str) -> Option<u32> {
    let quarter = parse_whole(quarter)?;
    (1..=4).contains(&quarter).then(|| quarter * 3 - 2)
}

pub(super) fn parse_month(text: &str) -> Option<u32> {
    parse_whole(text).or_else(|| text.parse::<Month>().ok().map(|month| month.number_from_month()))
}

/// pandas writes the integers of a column with gaps as `3.0`.
pub(super) fn parse_whole(text: &str) -> Option<u32> {
    text.strip_suffix(".0").unwrap_or(text).parse().ok()
}

pub(super) fn midnight_us(date: NaiveDate) -> i64 {
    date.and_time(NaiveTime::MIN).and_utc().timestamp_micros()
}
