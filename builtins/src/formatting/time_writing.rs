//! `to_char` of timestamps and intervals.

use arrow::datatypes::IntervalMonthDayNano;
use datafusion::common::Result;
use meridian_types::calendar::{date_of, days_of, weekday};
use meridian_types::sqlstate::INVALID_DATETIME_FORMAT;
use meridian_types::time::US_PER_DAY;
use meridian_types::zone::ZoneRules;

use super::time_template::{LetterCase, TemplateField, TemplateNode, TemplatePart};
use crate::failures::function_error;
use crate::time::intervals::out_of_range;

pub(super) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
pub(super) const DAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
pub(super) const ROMAN_MONTHS: [&str; 12] = ["I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII"];
/// Number of letters in the short names of months and days.
pub(super) const SHORT_LETTERS: usize = 3;
/// Days from Julian day 0 to 1970-01-01.
pub(super) const JULIAN_EPOCH: i64 = 2_440_588;
/// Width to which names of months and days are padded.
const NAME_WIDTH: usize = 9;
const ROMAN_WIDTH: usize = 4;

/// A zone's offset and its name at one moment.
struct Offset {
    seconds: i32,
    /// Abbreviation, such as `CET`.
    name: String,
}

/// A timestamp or an interval, split into parts.
pub(super) struct BrokenDownTime {
    /// Year, where 0 is 1 BC; for an interval, its number of years.
    year: i64,
    month: i64,
    day: i64,
    hour: i64,
    minute: i64,
    second: i64,
    us: i64,
    is_interval: bool,
    /// Set for a timestamp with time zone.
    offset: Option<Offset>,
}

impl BrokenDownTime {
    /// Splits a local time. `None` for an infinite time, which has no text.
    pub(super) fn of_local(local_us: i64, zone: Option<(ZoneRules, i64)>) -> Option<Self> {
        if matches!(local_us, i64::MIN | i64::MAX) {
            return None;
        }
        let (year, month, day) = date_of(local_us.div_euclid(US_PER_DAY));
        let offset = zone.map(|(zone, utc_us)| {
            let utc_s = utc_us.div_euclid(1_000_000);
            Offset { seconds: zone.offset_s_at(utc_s), name: zone.abbreviation_at(utc_s) }
        });
        let date = Self { year, month: month.into(), day: day.into(), offset, ..Self::of_time(0) };
        Some(Self { is_interval: false, ..date.with_time(local_us.rem_euclid(US_PER_DAY)) })
    }

    pub(super) fn in_zone(utc_us: i64, zone: ZoneRules) -> Result<Option<Self>> {
        Ok(Self::of_local(zone.to_local(utc_us).ok_or_else(out_of_range)?, Some((zone, utc_us))))
    }

    pub(super) fn of_interval(interval: IntervalMonthDayNano) -> Self {
        let months = i64::from(interval.months);
        let time = Self::of_time(interval.nanoseconds / 1000);
        Self { year: months / 12, month: months % 12, day: interval.days.into(), ..time }
    }

    pub(super) fn of_time(us: i64) -> Self {
        let nothing =
            Self { year: 0, month: 0, day: 0, hour: 0, minute: 0, second: 0, us: 0, is_interval: true, offset: None };
        nothing.with_time(us)
    }

    fn with_time(self, us: i64) -> Self {
        let seconds = us / 1_000_000;
        Self { hour: seconds / 3600, minute: seconds / 60 % 60, second: seconds % 60, us: us % 1_000_000, ..self }
    }

    pub(super) fn write(&self, template: &[TemplateNode]) -> Result<String> {
        let mut text = String::new();
        for node in template {
            match node {
                TemplateNode::Separator(letter) | TemplateNode::Letter(letter) => text.push(*letter),
                TemplateNode::Field(field) => text.push_str(&self.field(field)?),
            }
        }
        Ok(text)
    }

    fn field(&self, field: &TemplateField) -> Result<String> {
        if self.is_interval && is_of_dates(field.part) {
            return Err(function_error(INVALID_DATETIME_FORMAT, "invalid format specification for an interval value"));
        }
        Ok(match self.name(field) {
            Some(name) => name,
            None => self.number(field).map_or_default(|number| with_ordinal(number, field.ordinal)),
        })
    }

    /// Writes a part that is a word; `None` for a part that is a number.
    fn name(&self, field: &TemplateField) -> Option<String> {
        let pointed = |letters: [&str; 2], has_points: bool| {
            let [first, second] = letters;
            if has_points { format!("{first}.{second}.") } else { format!("{first}{second}") }
        };
        let filled = |name: &str, width: usize| {
            let name = in_letters(name, field.letters);
            if field.is_unpadded || field.is_translated { name } else { format!("{name:width$}") }
        };
        let month = || usize::try_from(self.month - 1).ok().and_then(|month| MONTHS.get(month)).copied();
        Some(match field.part {
            TemplatePart::HalfDay { has_points } => {
                let half = if self.hour % 24 >= 12 { "P" } else { "A" };
                in_letters(&pointed([half, "M"], has_points), field.letters)
            }
            TemplatePart::Era { has_points } => {
                let era = if self.year <= 0 { ["B", "C"] } else { ["A", "D"] };
                in_letters(&pointed(era, has_points), field.letters)
            }
            TemplatePart::MonthName => filled(month().unwrap_or_default(), NAME_WIDTH),
            TemplatePart::ShortMonthName => {
                in_letters(month().unwrap_or_default().get(..SHORT_LETTERS).unwrap_or_default(), field.letters)
            }
            TemplatePart::DayName => filled(DAYS[self.weekday()], NAME_WIDTH),
            TemplatePart::ShortDayName => in_letters(&DAYS[self.weekday()][..SHORT_LETTERS], field.letters),
            TemplatePart::RomanMonth => self.roman_month().map_or_default(|month| filled(month, ROMAN_WIDTH)),
            TemplatePart::ZoneName => match &self.offset {
                Some(offset) if field.letters == LetterCase::Lower => offset.name.to_ascii_lowercase(),
                Some(offset) => offset.name.clone(),
                None => String::new(),
            },
            TemplatePart::Offset => self.offset_text(field),
            TemplatePart::ZoneHour => format!("{}{:02}", self.offset_sign(), self.offset_seconds().abs() / 3600),
            TemplatePart::Exact => String::new(),
            _ => return None,
        })
    }

    /// Writes a part that is a number; `None` for an interval without that part.
    fn number(&self, field: &TemplateField) -> Option<String> {
        let padded = |value: i64, width: usize| match (field.is_unpadded, value < 0) {
            (true, _) => value.to_string(),
            (false, is_negative) => format!("{value:00$}", width + usize::from(is_negative)),
        };
        // The sign takes one of the digits' positions.
        let placed =
            |value: i64, width: usize| if field.is_unpadded { value.to_string() } else { format!("{value:0width$}") };
        let year_end = |year: i64, digits: u8| match digits {
            4 => padded(year, 4),
            1 => (year % 10).to_string(),
            digits => placed(year % 10_i64.pow(digits.into()), usize::from(digits) + usize::from(year < 0)),
        };
        Some(match field.part {
            TemplatePart::Hour12 => {
                let hour = if self.hour % 12 == 0 { 12 } else { self.hour % 12 };
                placed(hour, if self.hour < 0 { 3 } else { 2 })
            }
            TemplatePart::Hour24 => padded(self.hour, 2),
            TemplatePart::Minute => padded(self.minute, 2),
            TemplatePart::Second => padded(self.second, 2),
            TemplatePart::Fraction(digits) => self.fraction(digits),
            TemplatePart::Millisecond => self.fraction(3),
            TemplatePart::Microsecond => self.fraction(6),
            TemplatePart::SecondOfDay => (self.hour * 3600 + self.minute * 60 + self.second).to_string(),
            TemplatePart::Month => padded(self.month, 2),
            TemplatePart::DayOfYear => placed(self.day_of_year(), 3),
            TemplatePart::IsoDayOfYear => placed(self.days() - self.iso_year_start().1 + 1, 3),
            TemplatePart::Day => placed(self.day, 2),
            TemplatePart::DayOfWeek => (self.weekday() + 1).to_string(),
            TemplatePart::IsoDayOfWeek => (if self.weekday() == 0 { 7 } else { self.weekday() }).to_string(),
            TemplatePart::Week => placed((self.day_of_year() - 1) / 7 + 1, 2),
            TemplatePart::IsoWeek => placed((self.days() - self.iso_year_start().1) / 7 + 1, 2),
            TemplatePart::WeekOfMonth => ((self.day - 1) / 7 + 1).to_string(),
            TemplatePart::Quarter if self.month == 0 => return None,
            TemplatePart::Quarter => ((self.month - 1) / 3 + 1).to_string(),
            TemplatePart::Century => match self.century() {
                century @ -99..=99 => padded(century, 2),
                century => century.to_string(),
            },
            TemplatePart::YearWithComma => {
                let year = self.shown(self.year);
                format!("{},{:03}", year / 1000, year % 1000)
            }
            TemplatePart::Year(digits) => year_end(self.shown(self.year), digits),
            TemplatePart::IsoYear(digits) => year_end(self.shown(self.iso_year_start().0), digits),
            TemplatePart::Julian => (self.days() + JULIAN_EPOCH).to_string(),
            TemplatePart::ZoneMinute => format!("{:02}", self.offset_seconds().abs() / 60 % 60),
            _ => return None,
        })
    }

    /// The year as it is shown. Years before Christ are counted from 1.
    fn shown(&self, year: i64) -> i64 {
        if self.is_interval || year > 0 { year } else { 1 - year }
    }

    fn century(&self) -> i64 {
        if self.is_interval {
            self.year / 100
        } else if self.year > 0 {
            (self.year - 1) / 100 + 1
        } else {
            self.year / 100 - 1
        }
    }

    fn fraction(&self, digits: u8) -> String {
        let value = self.us / 10_i64.pow(6 - u32::from(digits.min(6)));
        format!("{value:0width$}", width = usize::from(digits))
    }

    /// Days since 1970-01-01. The months of an interval may lie outside of 1 to 12.
    fn days(&self) -> i64 {
        let months = self.year * 12 + self.month - 1;
        days_of(months.div_euclid(12), months.rem_euclid(12) as u32 + 1, 1) + self.day - 1
    }

    fn weekday(&self) -> usize {
        weekday(self.days()) as usize
    }

    fn day_of_year(&self) -> i64 {
        if self.is_interval {
            return (self.year * 12 + self.month) * 30 + self.day;
        }
        self.days() - days_of(self.year, 1, 1) + 1
    }

    /// The ISO year, and the Monday on which it begins.
    fn iso_year_start(&self) -> (i64, i64) {
        let starts = [self.year + 1, self.year].map(|year| (year, iso_week_start(year, 1)));
        let begun = starts.into_iter().find(|(_, start)| *start <= self.days());
        begun.unwrap_or_else(|| (self.year - 1, iso_week_start(self.year - 1, 1)))
    }

    /// The month as a Roman numeral. An interval of whole years gives the twelfth month.
    fn roman_month(&self) -> Option<&'static str> {
        let place = match self.month {
            0 if self.year == 0 => return None,
            0 if self.year > 0 => 11,
            0 => 0,
            month if month < 0 => 12 + month,
            month => month - 1,
        };
        ROMAN_MONTHS.get(usize::try_from(place).ok()?).copied()
    }

    fn offset_seconds(&self) -> i32 {
        self.offset.as_ref().map_or(0, |offset| offset.seconds)
    }

    fn offset_sign(&self) -> char {
        if self.offset_seconds() < 0 { '-' } else { '+' }
    }

    fn offset_text(&self, field: &TemplateField) -> String {
        let (hours, rest) = (self.offset_seconds().abs() / 3600, self.offset_seconds().abs() % 3600);
        let hours = if field.is_unpadded { hours.to_string() } else { format!("{hours:02}") };
        let minutes = if rest == 0 { String::new() } else { format!(":{:02}", rest / 60) };
        format!("{}{hours}{minutes}", self.offset_sign())
    }
}

/// The Monday on which an ISO week begins, in days since 1970-01-01. January 4 is always in the first week.
pub(super) fn iso_week_start(year: i64, week: i64) -> i64 {
    let fourth = days_of(year, 1, 4);
    fourth - (weekday(fourth) + 6) % 7 + (week - 1) * 7
}

/// Whether dates have this part but intervals do not.
fn is_of_dates(part: TemplatePart) -> bool {
    matches!(
        part,
        TemplatePart::ZoneName
            | TemplatePart::ZoneHour
            | TemplatePart::ZoneMinute
            | TemplatePart::Offset
            | TemplatePart::Era { .. }
            | TemplatePart::MonthName
            | TemplatePart::ShortMonthName
            | TemplatePart::DayName
            | TemplatePart::ShortDayName
            | TemplatePart::DayOfWeek
            | TemplatePart::IsoDayOfWeek
    )
}

fn in_letters(word: &str, letters: LetterCase) -> String {
    match letters {
        LetterCase::Upper => word.to_ascii_uppercase(),
        LetterCase::Lower => word.to_ascii_lowercase(),
        LetterCase::Capital => word.to_owned(),
    }
}

/// The ending of an ordinal number: `1st`, `2nd`, `11th`.
pub(super) fn ordinal_ending(number: &str) -> &'static str {
    let digits = number.as_bytes();
    let is_teen = digits.len() > 1 && digits[digits.len() - 2] == b'1';
    match digits.last() {
        Some(b'1') if !is_teen => "st",
        Some(b'2') if !is_teen => "nd",
        Some(b'3') if !is_teen => "rd",
        _ => "th",
    }
}

fn with_ordinal(number: String, ordinal: Option<LetterCase>) -> String {
    match ordinal {
        Some(letters) => format!("{number}{}", in_letters(ordinal_ending(&number), letters)),
        None => number,
    }
}

#[cfg(test)]
mod tests {
    use super::super::time_template::parse;
    use super::*;

    fn us(text: &str) -> i64 {
        chrono::NaiveDateTime::parse_from_str(text, "%Y-%m-%d %H:%M:%S").unwrap().and_utc().timestamp_micros()
    }

    #[test]
    fn timestamps_are_written_by_their_template() {
        let check = |time: &str, template: &str, expected: &str| {
            let moment = BrokenDownTime::of_local(us(time), None).unwrap();
            assert_eq!(moment.write(&parse(template)).unwrap(), expected, "{time} {template}");
        };
        check("2024-02-29 13:05:09", "YYYY-MM-DD HH12:MI:SS pm", "2024-02-29 01:05:09 pm");
        check("2024-02-29 13:05:09", "Day|FMDay|DY|Month|FMmonth|Mon", "Thursday |Thursday|THU|February |february|Feb");
        check("2024-02-29 00:05:09", "FMHH12 FMMI FMSS SSSS", "12 5 9 309");
        check("2021-01-03 00:00:00", "IYYY-IW-ID IDDD DDD WW", "2020-53-7 371 003 01");
        check("2024-02-02 00:00:00", "DDth FMDDTH Q CC W J RM", "02nd 2ND 1 21 1 2460343 II  ");
        check("0999-02-02 00:00:00", "Y,YYY YYYY YY Y", "0,999 0999 99 9");
    }

    #[test]
    fn intervals_have_no_weekdays() {
        let moment = BrokenDownTime::of_interval(IntervalMonthDayNano::new(14, -3, 90_061_000_000_000));
        assert_eq!(moment.write(&parse("YYYY MM DD HH24:MI:SS")).unwrap(), "0001 02 -3 25:01:01");
        assert!(moment.write(&parse("Day")).is_err());
    }
}
