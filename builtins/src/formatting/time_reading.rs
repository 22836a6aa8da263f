//! `to_timestamp` and `to_date`: parse a text by a template, as leniently as PostgreSQL does.

use datafusion::common::{DataFusionError, Result};
use meridian_types::calendar::{date_of, days_of, month_days};
use meridian_types::sqlstate::{
    DATETIME_FIELD_OVERFLOW, FEATURE_NOT_SUPPORTED, INVALID_DATETIME_FORMAT, INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
};
use meridian_types::time::US_PER_DAY;
use meridian_types::zone::ZoneRules;

use super::time_template::{TemplateField, TemplateNode, TemplatePart, is_blank, is_separator};
use super::time_writing::{DAYS, JULIAN_EPOCH, MONTHS, ROMAN_MONTHS, SHORT_LETTERS, iso_week_start};
use crate::failures::function_error;
use crate::time::intervals::out_of_range;

const DAYS_TO_2000: i64 = 10_957;
/// Greatest difference between a time zone and UTC, in hours.
const ZONE_HOURS_MAX: i64 = 15;
/// First and last day of a date: 4714-11-24 BC and 5874897-12-31.
const DAYS_RANGE: std::ops::RangeInclusive<i64> = -2_440_588..=2_145_042_905;

/// The parts that were read from a text. A part that is missing has the value 0, like one that is given as 0.
#[derive(Debug, Default)]
struct Parts {
    half_day: i64,
    hour: i64,
    minute: i64,
    second: i64,
    second_of_day: i64,
    millisecond: i64,
    microsecond: i64,
    /// The digits of `FF1` to `FF6`, to which the fraction is rounded.
    fraction_digits: Option<u8>,
    /// 1 is Sunday.
    weekday: i64,
    day: i64,
    day_of_year: i64,
    month: i64,
    week: i64,
    week_of_month: i64,
    year: i64,
    century: i64,
    era: i64,
    julian: i64,
    zone_hour: i64,
    zone_minute: i64,
    /// Sign of the time zone; 0 if the text has none.
    zone_sign: i64,
    /// Number of digits for the year in the template.
    year_digits: u8,
    has_half_days: bool,
    calendar: Option<Calendar>,
}

/// The calendar of a part: the year with months, or the ISO year with weeks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Calendar {
    Gregorian,
    IsoWeeks,
}

fn calendar_of(part: TemplatePart) -> Option<Calendar> {
    match part {
        TemplatePart::IsoYear(_) | TemplatePart::IsoWeek | TemplatePart::IsoDayOfWeek | TemplatePart::IsoDayOfYear => {
            Some(Calendar::IsoWeeks)
        }
        TemplatePart::Day
        | TemplatePart::DayOfWeek
        | TemplatePart::DayOfYear
        | TemplatePart::Month
        | TemplatePart::MonthName
        | TemplatePart::ShortMonthName
        | TemplatePart::RomanMonth
        | TemplatePart::Week
        | TemplatePart::WeekOfMonth
        | TemplatePart::Year(_)
        | TemplatePart::YearWithComma => Some(Calendar::Gregorian),
        _ => None,
    }
}

/// A date and time in a zone's local time.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ParsedDateTime {
    pub days: i64,
    pub us: i64,
    /// Seconds east of Greenwich, if the text has a time zone.
    pub offset_seconds: Option<i64>,
}

impl ParsedDateTime {
    /// The point in time. `zone` is used if the text has no time zone.
    pub(super) fn timestamp(&self, zone: ZoneRules) -> Result<i64> {
        let local = self.days.checked_mul(US_PER_DAY).and_then(|midnight| midnight.checked_add(self.us));
        let utc = local.filter(|_| self.days >= *DAYS_RANGE.start()).and_then(|local| match self.offset_seconds {
            Some(seconds) => local.checked_sub(seconds * 1_000_000),
            None => zone.to_utc(local),
        });
        utc.ok_or_else(out_of_range)
    }

    /// Days since 1970-01-01.
    pub(super) fn date(&self, text: &str) -> Result<i32> {
        let days = i32::try_from(self.days).ok().filter(|_| DAYS_RANGE.contains(&self.days));
        days.ok_or_else(|| function_error(DATETIME_FIELD_OVERFLOW, format!("date out of range: \"{text}\"")))
    }
}

fn invalid(message: impl Into<String>) -> DataFusionError {
    function_error(INVALID_DATETIME_FORMAT, message)
}

pub(super) fn read(text: &str, template: &[TemplateNode]) -> Result<ParsedDateTime> {
    let mut reader = Reader { text, place: 0, skipped: 0, is_exact: false, parts: Parts::default() };
    reader.read(template)?;
    reader.parts.moment(text)
}

/// Like [`read`], but the text must have every character and field of the template, and nothing more.
pub(super) fn read_exactly(text: &str, template: &[TemplateNode]) -> Result<ParsedDateTime> {
    let mut reader = Reader { text, place: 0, skipped: 0, is_exact: true, parts: Parts::default() };
    for (index, node) in template.iter().enumerate() {
        let Some(next) = reader.next() else { return Err(invalid("input string is too short for datetime format")) };
        match node {
            TemplateNode::Field(field) if field.part == TemplatePart::Exact => {}
            TemplateNode::Field(field) => reader.field(field, ends_digits(field, template.get(index + 1)))?,
            TemplateNode::Separator(wanted) | TemplateNode::Letter(wanted) => {
                if *wanted != next {
                    return Err(invalid(format!("unmatched format character \"{wanted}\"")));
                }
                reader.step();
            }
        }
    }

    reader.skip_blanks();
    if !reader.rest().is_empty() {
        return Err(invalid("trailing characters remain in input string after datetime format"));
    }
    reader.parts.moment(text)
}

struct Reader<'a> {
    text: &'a str,
    place: usize,
    /// Number of characters that were skipped in excess of those in the template.
    skipped: i64,
    /// Whether the reader has passed `FX`.
    is_exact: bool,
    parts: Parts,
}

impl Reader<'_> {
    fn rest(&self) -> &str {
        &self.text[self.place..]
    }

    fn next(&self) -> Option<char> {
        self.rest().chars().next()
    }

    fn step(&mut self) {
        self.place += self.next().map_or(0, char::len_utf8);
    }

    fn skip_blanks(&mut self) {
        while self.next().is_some_and(is_blank) {
            self.step();
            self.skipped += 1;
        }
    }

    fn read(&mut self, template: &[TemplateNode]) -> Result<()> {
        for (index, node) in template.iter().enumerate() {
            if self.rest().is_empty() {
                break;
            }
            let is_exact_mark = matches!(node, TemplateNode::Field(field) if field.part == TemplatePart::Exact);
            if !self.is_exact && !is_exact_mark && (index == 0 || matches!(node, TemplateNode::Field(_))) {
                self.skip_blanks();
            }
            match node {
                TemplateNode::Separator(_) => self.separator(),
                TemplateNode::Letter(_) => self.letter(),
                TemplateNode::Field(_) if is_exact_mark => self.is_exact = true,
                TemplateNode::Field(field) => {
                    let is_last_digit = ends_digits(field, template.get(index + 1));
                    self.field(field, is_last_digit)?;
                    if !self.is_exact {
                        self.skipped = 0;
                        self.skip_blanks();
                    }
                }
            }
        }
        Ok(())
    }

    /// A separator in the template matches one separator in the text, or none.
    fn separator(&mut self) {
        if self.is_exact {
            return self.step();
        }
        self.skipped -= 1;
        if self.next().is_some_and(is_separator) {
            self.step();
            self.skipped += 1;
        }
    }

    /// A letter in the template matches any character, unless extra characters were skipped before.
    fn letter(&mut self) {
        if !self.is_exact && self.skipped > 0 {
            self.skipped -= 1;
        } else {
            self.step();
        }
    }

    fn field(&mut self, field: &TemplateField, is_last_digit: bool) -> Result<()> {
        if let Some(calendar) = calendar_of(field.part)
            && *self.parts.calendar.get_or_insert(calendar) != calendar
        {
            return Err(invalid("invalid combination of date conventions"));
        }
        match field.part {
            TemplatePart::HalfDay { has_points } => {
                let names: &[&str] = if has_points { &["a.m.", "p.m."] } else { &["am", "pm"] };
                let half = self.word(field, names, None)?;
                set(&mut self.parts.half_day, half, field)?;
                self.parts.has_half_days = true;
                return Ok(());
            }
            TemplatePart::Era { has_points } => {
                let names: &[&str] = if has_points { &["a.d.", "b.c."] } else { &["ad", "bc"] };
                let era = self.word(field, names, None)?;
                return set(&mut self.parts.era, era, field);
            }
            TemplatePart::MonthName | TemplatePart::ShortMonthName => {
                let letters = (field.part == TemplatePart::ShortMonthName).then_some(SHORT_LETTERS);
                let month = self.word(field, &MONTHS, letters)? + 1;
                return set(&mut self.parts.month, month, field);
            }
            TemplatePart::DayName | TemplatePart::ShortDayName => {
                let letters = (field.part == TemplatePart::ShortDayName).then_some(SHORT_LETTERS);
                let weekday = self.word(field, &DAYS, letters)?;
                if self.parts.weekday != 0 && self.parts.weekday != weekday {
                    return Err(conflict(field));
                }
                self.parts.weekday = weekday + 1;
                return Ok(());
            }
            TemplatePart::RomanMonth => {
                // Searched from the end, so that XII is not read as X.
                let names: Vec<&str> = ROMAN_MONTHS.iter().rev().copied().collect();
                let month = 12 - self.word(field, &names, None)?;
                return set(&mut self.parts.month, month, field);
            }
            TemplatePart::ZoneName | TemplatePart::Offset => {
                let message = format!("formatting field \"{}\" is only supported in to_char", field.keyword);
                return Err(function_error(FEATURE_NOT_SUPPORTED, message));
            }
            TemplatePart::ZoneHour => self.zone_sign(),
            TemplatePart::YearWithComma => {
                let year = self.year_with_comma()?;
                set(&mut self.parts.year, year, field)?;
                self.parts.year_digits = 4;
                self.skip_ordinal(field);
                return Ok(());
            }
            _ => {}
        }
        self.number(field, is_last_digit)?;
        self.skip_ordinal(field);
        Ok(())
    }

    /// Skips two characters for `TH`, whatever they are.
    fn skip_ordinal(&mut self, field: &TemplateField) {
        if field.ordinal.is_some() {
            self.step();
            self.step();
        }
    }

    fn number(&mut self, field: &TemplateField, is_last_digit: bool) -> Result<()> {
        let digits = match field.part {
            TemplatePart::Hour12 | TemplatePart::Hour24 | TemplatePart::ZoneHour | TemplatePart::ZoneMinute => 2,
            TemplatePart::Fraction(digits) => usize::from(digits),
            TemplatePart::Millisecond | TemplatePart::IsoDayOfYear => 3,
            TemplatePart::Microsecond => 6,
            TemplatePart::IsoDayOfWeek => 1,
            _ => field.keyword.len(),
        };
        let (value, length) = self.integer(field, digits, is_last_digit)?;
        let parts = &mut self.parts;
        let place = match field.part {
            TemplatePart::Hour12 => {
                parts.has_half_days = true;
                &mut parts.hour
            }
            TemplatePart::Hour24 => &mut parts.hour,
            TemplatePart::Minute => &mut parts.minute,
            TemplatePart::Second => &mut parts.second,
            TemplatePart::SecondOfDay => &mut parts.second_of_day,
            TemplatePart::Millisecond => {
                set(&mut parts.millisecond, value, field)?;
                parts.millisecond *= missing_power(3, length);
                return Ok(());
            }
            TemplatePart::Microsecond | TemplatePart::Fraction(_) => {
                set(&mut parts.microsecond, value, field)?;
                parts.microsecond *= missing_power(6, length);
                if let TemplatePart::Fraction(digits) = field.part {
                    parts.fraction_digits = Some(digits);
                }
                return Ok(());
            }
            TemplatePart::Month => &mut parts.month,
            TemplatePart::Day => &mut parts.day,
            TemplatePart::DayOfYear | TemplatePart::IsoDayOfYear => &mut parts.day_of_year,
            TemplatePart::DayOfWeek => &mut parts.weekday,
            TemplatePart::IsoDayOfWeek => {
                set(&mut parts.weekday, value, field)?;
                parts.weekday = if value >= 7 { 1 } else { value + 1 };
                return Ok(());
            }
            TemplatePart::Week | TemplatePart::IsoWeek => &mut parts.week,
            TemplatePart::WeekOfMonth => &mut parts.week_of_month,
            TemplatePart::Century => &mut parts.century,
            TemplatePart::Year(digits) | TemplatePart::IsoYear(digits) => {
                set(&mut parts.year, value, field)?;
                if digits < 4 && length < 4 {
                    parts.year = near_2020(parts.year);
                }
                parts.year_digits = digits;
                return Ok(());
            }
            TemplatePart::Julian => &mut parts.julian,
            TemplatePart::ZoneHour => &mut parts.zone_hour,
            TemplatePart::ZoneMinute => {
                parts.zone_sign = if parts.zone_sign == 0 { 1 } else { parts.zone_sign };
                &mut parts.zone_minute
            }
            // A quarter alone does not determine a date, and with a month it is redundant.
            _ => return Ok(()),
        };
        set(place, value, field)
    }

    /// Reads a whole number, and returns it with the length of its text. It has `digits` characters, or any number of
    /// them if no digit can follow.
    fn integer(&mut self, field: &TemplateField, digits: usize, is_last_digit: bool) -> Result<(i64, usize)> {
        let start = self.place;
        let blanks = self.rest().len() - self.rest().trim_start_matches(is_blank).len();
        let rest = &self.rest()[blanks..];
        let cut = &rest[..rest.floor_char_boundary(digits)];
        let is_open = field.is_unpadded || is_last_digit;
        if !is_open && rest.len() < digits {
            return Err(invalid(format!("source string too short for \"{}\" formatting field", field.keyword)));
        }
        let (value, length) = leading_integer(if is_open { rest } else { cut });
        if length == 0 || (!is_open && length < digits) {
            return Err(invalid(format!("invalid value \"{cut}\" for \"{}\"", field.keyword)));
        }
        if i32::try_from(value).is_err() {
            let message = format!("value for \"{}\" in source string is out of range", field.keyword);
            return Err(function_error(DATETIME_FIELD_OVERFLOW, message));
        }
        self.place += blanks + length;
        Ok((value, self.place - start))
    }

    /// Reads one of `names`, in any case, and returns its index. With `letters`, only that many letters of each name
    /// are compared.
    fn word(&mut self, field: &TemplateField, names: &[&str], letters: Option<usize>) -> Result<i64> {
        let begins = |name: &&str| {
            let name = &name[..letters.unwrap_or(name.len())];
            let begun = self.rest().get(..name.len())?;
            begun.eq_ignore_ascii_case(name).then_some(name.len())
        };
        let found = names.iter().enumerate().find_map(|(place, name)| Some((place, begins(name)?)));
        let Some((place, length)) = found else {
            let word = self.rest().split(is_blank).next().unwrap_or_default();
            return Err(invalid(format!("invalid value \"{word}\" for \"{}\"", field.keyword)));
        };
        self.place += length;
        Ok(place as i64)
    }

    /// Reads the sign of a time zone. A minus that was skipped as a separator before still counts.
    fn zone_sign(&mut self) {
        let next = self.next();
        if matches!(next, Some('+' | '-' | ' ')) {
            self.parts.zone_sign = if next == Some('-') { -1 } else { 1 };
            self.step();
        } else {
            let was_minus = self.skipped > 0 && self.text[..self.place].ends_with('-');
            self.parts.zone_sign = if was_minus { -1 } else { 1 };
        }
    }

    fn year_with_comma(&mut self) -> Result<i64> {
        let read = |rest: &str| {
            let (thousands, length) = leading_integer(rest);
            let behind = rest.get(length..)?.strip_prefix(',')?;
            let (years, more) = leading_integer(&behind[..behind.floor_char_boundary(3)]);
            (length > 0 && more > 0).then_some((thousands.checked_mul(1000)?.checked_add(years)?, length + 1 + more))
        };
        let found = read(self.rest()).filter(|(year, _)| i32::try_from(*year).is_ok());
        let (year, length) = found.ok_or_else(|| invalid("invalid input string for \"Y,YYY\""))?;
        self.place += length;
        Ok(year)
    }
}

/// Whether the next part of the template cannot begin with a digit.
fn ends_digits(field: &TemplateField, next: Option<&TemplateNode>) -> bool {
    match next {
        _ if field.ordinal.is_some() => true,
        Some(TemplateNode::Field(next)) => !next.part.is_digits(),
        Some(TemplateNode::Letter(letter)) => !letter.is_ascii_digit(),
        Some(TemplateNode::Separator(_)) | None => true,
    }
}

fn set(place: &mut i64, value: i64, field: &TemplateField) -> Result<()> {
    if *place != 0 && *place != value {
        return Err(conflict(field));
    }
    *place = value;
    Ok(())
}

fn conflict(field: &TemplateField) -> DataFusionError {
    invalid(format!("conflicting values for \"{}\" field in formatting string", field.keyword))
}

/// A number with its sign at the start of a text, and the length up to its end. Blanks before it are skipped. The
/// length is 0 if there is no number.
fn leading_integer(text: &str) -> (i64, usize) {
    let blanks = text.len() - text.trim_start_matches(is_blank).len();
    let signed = &text[blanks..];
    let sign = usize::from(signed.starts_with(['-', '+']));
    let digits = signed[sign..].bytes().take_while(u8::is_ascii_digit).count();
    if digits == 0 {
        return (0, 0);
    }
    let number = &signed[..sign + digits];
    let too_large = if signed.starts_with('-') { i64::MIN } else { i64::MAX };
    (number.parse().unwrap_or(too_large), blanks + sign + digits)
}

/// The factor for a fraction with fewer digits than its part has: `5` as milliseconds is 500.
fn missing_power(digits: u32, length: usize) -> i64 {
    10_i64.pow(digits.saturating_sub(length as u32))
}

/// Completes a year of two or three digits to the one closest to 2020.
fn near_2020(year: i64) -> i64 {
    match year {
        ..70 => year + 2000,
        70..100 => year + 1900,
        100..520 => year + 2000,
        520..1000 => year + 1000,
        year => year,
    }
}

impl Parts {
    fn moment(&self, text: &str) -> Result<ParsedDateTime> {
        let overflow =
            || function_error(DATETIME_FIELD_OVERFLOW, format!("date/time field value out of range: \"{text}\""));
        let us = self.time_us()?;
        let date = self.date()?;
        let offset_seconds = match self.zone_sign {
            0 => None,
            _ if !(0..=ZONE_HOURS_MAX).contains(&self.zone_hour) || !(0..60).contains(&self.zone_minute) => {
                return Err(function_error(
                    INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
                    format!("time zone displacement out of range: \"{text}\""),
                ));
            }
            sign => Some(sign * (self.zone_hour * 3600 + self.zone_minute * 60)),
        };
        // The length of February depends on the year. Without a year, every month may have 31 days.
        let has_year = self.full_year().is_some() || self.julian != 0;
        let (days, us) = date.days(has_year).zip(us).ok_or_else(overflow)?;
        let unit = missing_power(6, self.fraction_digits.map_or(6, usize::from));
        // Halves are rounded away from the start of 2000, where PostgreSQL's times have their zero.
        let half = if days < DAYS_TO_2000 { (unit - 1) / 2 } else { unit / 2 };
        Ok(ParsedDateTime { days, us: (us + half) / unit * unit, offset_seconds })
    }

    /// The time of day; `None` if a part is out of range.
    fn time_us(&self) -> Result<Option<i64>> {
        let part = |said: i64, of_day: i64| if said != 0 { said } else { of_day };
        let mut hour = part(self.hour, self.second_of_day / 3600);
        let minute = part(self.minute, self.second_of_day / 60 % 60);
        let second = part(self.second, self.second_of_day % 60);
        if self.has_half_days {
            if !(1..=12).contains(&hour) {
                return Err(invalid(format!("hour \"{hour}\" is invalid for the 12-hour clock")));
            }
            hour = hour % 12 + 12 * self.half_day;
        }
        let fraction = self.millisecond * 1000 + self.microsecond;
        let is_time = (0..24).contains(&hour)
            && (0..60).contains(&minute)
            && (0..60).contains(&second)
            && (0..1_000_000).contains(&fraction);
        Ok(is_time.then_some((hour * 3600 + minute * 60 + second) * 1_000_000 + fraction))
    }

    fn full_year(&self) -> Option<i64> {
        let century = if self.era == 0 { self.century } else { -self.century };
        if self.year != 0 && (self.century == 0 || self.year_digits > 2) {
            // There is no year 0: 1 BC is represented by 0.
            let year = if self.era == 0 { self.year } else { -self.year };
            return Some(if year < 0 { year + 1 } else { year });
        }
        // The 21st century began with 2001. The 6th century BC lasted from 600 to 501 BC.
        let year = self.year % 100;
        match (self.year != 0, century) {
            (false, 0) => None,
            (false, 1..) => Some((century - 1) * 100 + 1),
            (false, _) => Some(century * 100 + 1),
            (true, 0..) if year == 0 => Some(century * 100),
            (true, _) if year == 0 => Some(century * 100 + 1),
            (true, 0..) => Some((century - 1) * 100 + year),
            (true, _) => Some((century + 1) * 100 - year + 1),
        }
    }

    fn date(&self) -> Result<Date> {
        let mut date = Date { year: self.full_year().unwrap_or(0), month: 1, day: 1 };
        let mut day_of_year = self.day_of_year;
        if self.julian != 0 {
            date = Date::of(self.julian - JULIAN_EPOCH);
        }
        if self.week != 0 {
            if self.calendar == Some(Calendar::IsoWeeks) {
                let monday = iso_week_start(date.year, self.week);
                date = Date::of(match self.weekday {
                    0 => monday,
                    1 => monday + 6,
                    weekday => monday + weekday - 2,
                });
            } else {
                day_of_year = (self.week - 1) * 7 + 1;
            }
        }
        if self.week_of_month != 0 {
            date.day = (self.week_of_month - 1) * 7 + 1;
        } else if self.day != 0 {
            date.day = self.day;
        }
        if self.month != 0 {
            date.month = self.month;
        }
        if day_of_year != 0 && (date.month <= 1 || date.day <= 1) {
            date = self.by_day_of_year(date, day_of_year)?;
        }
        Ok(date)
    }

    fn by_day_of_year(&self, date: Date, day_of_year: i64) -> Result<Date> {
        if date.year == 0 && self.era == 0 {
            return Err(invalid("cannot calculate day of year without year information"));
        }
        if self.calendar == Some(Calendar::IsoWeeks) {
            return Ok(Date::of(iso_week_start(date.year, 1) + day_of_year - 1));
        }
        // A day after the end of the year gives month 13, which is out of range.
        let mut found = Date { month: 1, day: day_of_year, ..date };
        while found.month <= 12 && found.day > i64::from(month_days(date.year, found.month as u32)) {
            found.day -= i64::from(month_days(date.year, found.month as u32));
            found.month += 1;
        }
        let month = if date.month <= 1 { found.month } else { date.month };
        let day = if date.day <= 1 { found.day } else { date.day };
        Ok(Date { month, day, ..date })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Date {
    year: i64,
    month: i64,
    day: i64,
}

impl Date {
    /// The date of a day since 1970-01-01.
    fn of(days: i64) -> Self {
        let (year, month, day) = date_of(days);
        Self { year, month: month.into(), day: day.into() }
    }

    /// Days since 1970-01-01; `None` if there is no such date.
    fn days(self, is_checked: bool) -> Option<i64> {
        let month = u32::try_from(self.month).ok().filter(|month| (1..=12).contains(month))?;
        let day = u32::try_from(self.day).ok()?;
        let last = if is_checked { month_days(self.year, month) } else { 31 };
        (1..=last).contains(&day).then(|| days_of(self.year, month, day))
    }
}

#[cfg(test)]
mod tests {
    use super::super::time_template::parse;
    use super::*;

    fn check(text: &str, template: &str, expected: &str) {
        let us = read(text, &parse(template)).unwrap().timestamp(ZoneRules::UTC).unwrap();
        let shown = chrono::DateTime::from_timestamp_micros(us).unwrap().format("%Y-%m-%d %H:%M:%S%.f").to_string();
        assert_eq!(shown, expected, "{text} {template}");
    }

    #[test]
    fn times_are_parsed_by_their_template() {
        check("2024-02-29 13:05:09.25", "YYYY-MM-DD HH24:MI:SS.MS", "2024-02-29 13:05:09.250");
        check("05 Dec 2000", "DD Mon YYYY", "2000-12-05 00:00:00");
        check("20240229", "YYYYMMDD", "2024-02-29 00:00:00");
        check("2011-12-18 11:38 PM", "YYYY-MM-DD HH12:MI PM", "2011-12-18 23:38:00");
        check("2011-12-18 11:38 -05", "YYYY-MM-DD HH24:MI TZH", "2011-12-18 16:38:00");
        check("2005-1-6", "IYYY-IW-ID", "2005-01-08 00:00:00");
        check("2024 60", "YYYY DDD", "2024-02-29 00:00:00");
        check("1,999 xii 31st", "Y,YYY rm DDth", "1999-12-31 00:00:00");
        check("95-7-4", "YY-MM-DD", "1995-07-04 00:00:00");
    }

    #[test]
    fn mismatched_input_is_rejected() {
        let check = |text: &str, template: &str, expected: &str| {
            let read = read(text, &parse(template)).and_then(|moment| moment.timestamp(ZoneRules::UTC));
            let failure = crate::failures::failure_of(&read.unwrap_err()).unwrap();
            assert_eq!(format!("{} {}", failure.sqlstate, failure.message), expected, "{text} {template}");
        };
        check("2024-02-30", "YYYY-MM-DD", "22008 date/time field value out of range: \"2024-02-30\"");
        check("x", "YYYY", "22007 invalid value \"x\" for \"YYYY\"");
        check("13:00 PM", "HH12:MI PM", "22007 hour \"13\" is invalid for the 12-hour clock");
        check("2024-W1", "YYYY-\"W\"IW", "22007 invalid combination of date conventions");
        check("2024 UTC", "YYYY TZ", "0A000 formatting field \"TZ\" is only supported in to_char");
    }
}
