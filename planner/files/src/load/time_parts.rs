//! A time that a file spreads over columns, or gives only as a month or a year. Those columns stay as they are.

use std::ops::Range;

use chrono::{Datelike, NaiveDate, Weekday};
use meridian_proto::time::US_PER_DAY;

use super::clock_changes::EarlierRows;
use super::conversion::{ColumnConversion, parse_local_us};
use super::dates::{UNCLEAR_YEARS, has_zone, is_compact, write_compact};
use super::options::{EpochUnit, LoadOptions, show_value};
use super::record::TextRecord;
use super::target::TargetColumn;
use super::time_text::{
    clock_us, first_month_of, midnight_us, parse_clock_us, parse_month, parse_period_us, parse_seconds_us, parse_whole,
    parse_year,
};

/// The times from the year 1 to 9999.
pub(super) const TIMES_US: Range<i64> = -719_162 * US_PER_DAY..2_932_897 * US_PER_DAY;

/// A column that the load adds.
pub(super) struct DerivedTime {
    pub target: TargetColumn,
    pub parts: TimeParts,
    /// Earliest and latest time.
    pub range_us: Option<(i64, i64)>,
    pub earlier_rows: Vec<EarlierRows>,
}

/// Each part with the position of its column's conversion, from the largest unit to the smallest.
pub(super) struct TimeParts(pub Vec<(TimePart, usize)>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TimePart {
    Date,
    /// `2016`, `1958-03`, `Mar 1958`, `2016-Q1` or `2016-W05`.
    Period,
    Year,
    /// `98` or `05`.
    ShortYear,
    /// `2` or `Q2`.
    Quarter,
    Month,
    /// The week of ISO 8601.
    Week,
    Day,
    DayOfYear,
    /// `01312024`, or `1312024` as a number.
    MonthDayYear,
    /// `31012024`.
    DayMonthYear,
    /// `20240131`, in a column whose name does not say so.
    CompactDate,
    /// Two times with a slash between them, of which the first counts.
    Span,
    /// Seconds to nanoseconds since 1970, in a column whose name does not say so.
    Epoch,
    /// `2024013110` to `20240131103015`, in such a column.
    CompactTime,
    /// `0:30`, `9:30:15 PM` or `18:01:47,978`.
    Clock,
    /// `930` or `0930`.
    HourMinute,
    /// `93015` or `093015`.
    HourMinuteSecond,
    Hour,
    Minute,
    Second,
}

impl TimeParts {
    pub(super) fn has_clock(&self) -> bool {
        self.0.iter().any(|(part, _)| *part >= TimePart::Span)
    }

    /// The offset that the times have whatever the zone of the load, in seconds east.
    pub(super) fn offset_s(&self, conversions: &[ColumnConversion]) -> Option<i32> {
        if !self.has_clock() {
            return None;
        }
        let offset_s_of = |(part, column): &(TimePart, usize)| match part {
            TimePart::Epoch => Some(0),
            _ => conversions[*column].label_offset_s,
        };
        self.0.iter().rev().find_map(offset_s_of)
    }

    pub(super) fn columns(&self) -> Vec<usize> {
        self.0.iter().map(|(_, column)| *column).collect()
    }

    pub(super) fn local_us(
        &self,
        conversions: &[ColumnConversion],
        record: &TextRecord,
        options: &LoadOptions,
    ) -> Result<i64, String> {
        let mut time_us = 0;
        let mut date = Vec::new();
        for (part, column) in &self.0 {
            let conversion = &conversions[*column];
            let cell = conversion.cell(record);
            let mut value = cell.0;
            if *part == TimePart::Date && conversion.write(cell, options, &mut date)? {
                value = &date;
            }
            let text = str::from_utf8(value).unwrap_or_default().trim();
            let next_us = part.add_to(time_us, text, options).filter(|us| TIMES_US.contains(us));
            time_us = next_us
                .ok_or_else(|| format!("{} in {} is no part of a time", show_value(value), conversion.target.name))?;
            date.clear();
        }
        Ok(time_us)
    }
}

impl TimePart {
    /// Whether the part completes a day, to which a clock can be added.
    pub(super) fn is_day(self) -> bool {
        self == Self::Date || (Self::Day..Self::Span).contains(&self)
    }

    /// `time_us` is the start of the period that the larger parts name.
    fn add_to(self, time_us: i64, text: &str, options: &LoadOptions) -> Option<i64> {
        let date = || chrono::DateTime::from_timestamp_micros(time_us).map(|time| time.date_naive());
        let added_us = match self {
            Self::Date => return parse_local_us(text.as_bytes(), options),
            Self::Period => return parse_period_us(text),
            Self::Span => return parse_span_us(text, options),
            Self::Epoch => return parse_epoch_us(text),
            Self::Year => return NaiveDate::from_ymd_opt(parse_year(text)?, 1, 1).map(midnight_us),
            Self::ShortYear => return NaiveDate::from_ymd_opt(parse_short_year(text, options)?, 1, 1).map(midnight_us),
            Self::CompactDate if text.len() > "20240131".len() => return None,
            Self::CompactDate | Self::CompactTime => return parse_compact_us(text.as_bytes(), options),
            Self::Quarter => {
                let month = first_month_of(text.strip_prefix('Q').unwrap_or(text))?;
                return date()?.with_month(month).map(midnight_us);
            }
            Self::Month => return date()?.with_month(parse_month(text)?).map(midnight_us),
            Self::Week => {
                return NaiveDate::from_isoywd_opt(date()?.year(), parse_whole(text)?, Weekday::Mon).map(midnight_us);
            }
            Self::Day => return date()?.with_day(parse_whole(text)?).map(midnight_us),
            Self::DayOfYear => return date()?.with_ordinal(parse_whole(text)?).map(midnight_us),
            Self::MonthDayYear | Self::DayMonthYear => {
                let digits = parse_whole(text)?;
                let (first, second) = (digits / 1_000_000, digits / 10_000 % 100);
                let (month, day) = if self == Self::MonthDayYear { (first, second) } else { (second, first) };
                let year = parse_year(text.get(text.len().checked_sub(4)?..)?)?;
                return NaiveDate::from_ymd_opt(year, month, day).map(midnight_us);
            }
            Self::Clock => parse_clock_us(text)?,
            Self::HourMinute if text.len() <= 4 => {
                let digits = parse_whole(text)?;
                clock_us(digits / 100, digits % 100, 0)?
            }
            Self::HourMinute => return None,
            Self::HourMinuteSecond => {
                let digits = parse_whole(text)?;
                clock_us(digits / 10_000, digits / 100 % 100, digits % 100)?
            }
            Self::Hour => clock_us(parse_whole(text)?, 0, 0)?,
            Self::Minute => clock_us(0, parse_whole(text)?, 0)?,
            Self::Second => parse_seconds_us(text)?,
        };
        Some(time_us + added_us)
    }
}

/// The start of a value of [`TimePart::Span`].
pub(super) fn parse_span_us(text: &str, options: &LoadOptions) -> Option<i64> {
    let (start, end) = text.split_once('/')?;
    let is_local_time = |time: &str| time.get(4..5) == Some("-") && time.contains(':') && !has_zone(time.as_bytes());
    if is_local_time(start) && is_local_time(end) { parse_local_us(start.as_bytes(), options) } else { None }
}

/// Reads a value of [`TimePart::Epoch`]. Its size shows its unit.
fn parse_epoch_us(text: &str) -> Option<i64> {
    let count: f64 = text.parse().ok()?;
    let ns = EpochUnit::of_range(count, count)?.count_ns(text.as_bytes())?;
    i64::try_from(ns / 1000).ok()
}

fn parse_compact_us(digits: &[u8], options: &LoadOptions) -> Option<i64> {
    if !is_compact(digits) {
        return None;
    }
    let mut time = Vec::new();
    write_compact(digits, &mut time);
    parse_local_us(&time, options)
}

/// Two digits have the same century as they have within a date. A single one is likelier the year of a simulation.
fn parse_short_year(text: &str, options: &LoadOptions) -> Option<i32> {
    let digits: u16 = text.parse().ok()?;
    if text.len() != 2 || options.first_year.is_none() && UNCLEAR_YEARS.contains(&digits) {
        return None;
    }
    let first = options.first_year.unwrap_or(1970);
    let century = first / 100 + u16::from(digits < first % 100);
    Some(i32::from(century) * 100 + i32::from(digits))
}
