//! Parses interval literals: `1 day 02:03:04`, `1.5 hours`, `300.000s`, `5m`, `@ 1 day ago`, `1-2` (years and months),
//! ISO 8601.
//!
//! The tokens are read from last to first, so that a number's unit is known before the number.

use std::borrow::Cow;

use arrow::datatypes::IntervalMonthDayNano;
use meridian_proto::modifier::{IntervalFieldSet, TypeModifier};
use meridian_proto::sqlstate::DATETIME_FIELD_OVERFLOW;

use super::fields::ClockTime;
use super::interval_parts::IntervalParts;
use super::tokens::{self, DateToken, DateTokenKind};
use super::words::{self, IntervalLiteralUnit};
use super::{DateTimeError, iso_interval};
use crate::calendar::{US_PER_HOUR, US_PER_MINUTE, US_PER_SECOND};
use crate::error::ValueError;

/// Reads an interval literal.
pub fn parse_interval(text: &str) -> Result<IntervalMonthDayNano, ValueError> {
    let input = text.as_bytes();
    let mut result = tokens::split(input).and_then(|tokens| decode(&tokens));
    if result == Err(DateTimeError::Syntax) {
        result = iso_interval::decode(text);
    }
    let parts = result.map_err(|fault| fault.into_error("interval", input))?;
    parts.finish().ok_or_else(|| ValueError::new(DATETIME_FIELD_OVERFLOW, "interval out of range"))
}

/// Spells out what the fields of a type such as `interval minute to second` say about a literal. They give a last
/// number its unit, and may make `2:03` minutes and seconds.
#[must_use]
pub fn with_fields(text: &str, modifier: TypeModifier) -> Cow<'_, str> {
    let TypeModifier::Interval { fields: Some(fields), .. } = modifier else { return text.into() };
    let mut words: Vec<Cow<str>> = text.split_whitespace().map(Cow::Borrowed).collect();
    let is_short_clock = |word: &&mut Cow<str>| word.matches(':').count() == 1 && !word.contains('.');
    if fields == IntervalFieldSet::MinuteToSecond && !text.trim_start().starts_with('P') {
        for clock in words.iter_mut().filter(is_short_clock) {
            let sign = usize::from(clock.starts_with(['+', '-']));
            clock.to_mut().insert_str(sign, "0:");
        }
    }
    let last = words.pop().unwrap_or_default();
    words.push(modifier.with_unit(&last).into_owned().into());
    words.join(" ").into()
}

/// The bit of a unit, for noting which units were given. None may occur twice.
fn bit(unit: IntervalLiteralUnit) -> u32 {
    1 << unit as u32
}

const CLOCK_BITS: u32 = 1 << IntervalLiteralUnit::Hour as u32 | 1 << IntervalLiteralUnit::Minute as u32 | SECOND_BITS;
/// Seconds with a fraction also count as milliseconds and microseconds.
const SECOND_BITS: u32 = 1 << IntervalLiteralUnit::Second as u32
    | 1 << IntervalLiteralUnit::Millisecond as u32
    | 1 << IntervalLiteralUnit::Microsecond as u32;

fn decode(tokens: &[DateToken]) -> Result<IntervalParts, DateTimeError> {
    let mut reader = Reader { parts: IntervalParts::default(), unit: None, is_ago: false };
    let mut seen = 0;
    for token in tokens.iter().rev() {
        let found = reader.token(token)?;
        if found & seen != 0 {
            return Err(DateTimeError::Syntax);
        }
        seen |= found;
    }
    if seen == 0 {
        return Err(DateTimeError::Syntax);
    }
    let mut parts = reader.parts;
    if reader.is_ago {
        parts.negate().ok_or(DateTimeError::Overflow)?;
    }
    Ok(parts)
}

struct Reader {
    parts: IntervalParts,
    /// Unit of the next number.
    unit: Option<IntervalLiteralUnit>,
    is_ago: bool,
}

impl Reader {
    /// Reads a token and returns the units that it contains.
    fn token(&mut self, token: &DateToken) -> Result<u32, DateTimeError> {
        match token.kind {
            DateTokenKind::Time => self.clock(&token.text, 1),
            DateTokenKind::Signed => {
                if token.text[1..].contains(':') {
                    let sign = if token.text.starts_with('-') { -1 } else { 1 };
                    if let Ok(found) = self.clock(&token.text[1..], sign) {
                        return Ok(found);
                    }
                }
                self.number(&token.text)
            }
            DateTokenKind::Date | DateTokenKind::Number => self.number(&token.text),
            DateTokenKind::Word | DateTokenKind::Special => self.word(&token.text),
        }
    }

    fn clock(&mut self, text: &str, sign: i64) -> Result<u32, DateTimeError> {
        let ClockTime { hour, minute, second, us } = ClockTime::parse(text)?;
        let us = sign * (hour * US_PER_HOUR + minute * US_PER_MINUTE + second * US_PER_SECOND + us);
        self.parts.us = self.parts.us.checked_add(us).ok_or(DateTimeError::Overflow)?;
        // A number before a time, without a unit, counts days.
        self.unit = Some(IntervalLiteralUnit::Day);
        Ok(CLOCK_BITS)
    }

    fn number(&mut self, text: &str) -> Result<u32, DateTimeError> {
        let mut unit = self.unit.unwrap_or(IntervalLiteralUnit::Second);
        self.unit = Some(unit);
        let (is_negative, digits) = match text.as_bytes().first() {
            Some(b'-') => (true, &text[1..]),
            Some(b'+') => (false, &text[1..]),
            _ => (false, text),
        };
        let length = digits.bytes().take_while(u8::is_ascii_digit).count();
        let (whole, rest) = digits.split_at(length);
        let mut whole = if whole.is_empty() { 0 } else { signed(whole, is_negative)? };
        let mut fraction = 0.0;
        match rest.as_bytes().first() {
            None => {}
            Some(b'.') if rest.len() == 1 => {}
            Some(b'.') => {
                fraction = rest.parse::<f64>().map_err(|_| DateTimeError::Syntax)?;
                if is_negative {
                    fraction = -fraction;
                }
            }
            Some(b'-') => {
                unit = IntervalLiteralUnit::Month;
                self.unit = Some(unit);
                whole = years_and_months(whole, &rest[1..], is_negative)?;
            }
            Some(_) => return Err(DateTimeError::Syntax),
        }
        self.parts.add(whole, fraction, unit)?;
        if unit == IntervalLiteralUnit::Hour {
            self.unit = Some(IntervalLiteralUnit::Day);
        }
        Ok(if unit == IntervalLiteralUnit::Second && fraction != 0.0 { SECOND_BITS } else { bit(unit) })
    }

    fn word(&mut self, text: &str) -> Result<u32, DateTimeError> {
        if text == "ago" {
            self.is_ago = true;
            self.unit = None;
            return Ok(0);
        }
        self.unit = Some(words::interval_unit(text).ok_or(DateTimeError::Syntax)?);
        Ok(0)
    }
}

fn signed(digits: &str, is_negative: bool) -> Result<i64, DateTimeError> {
    let text = if is_negative { format!("-{digits}") } else { digits.to_owned() };
    text.parse().map_err(|_| DateTimeError::Overflow)
}

/// Total months of `years-months`, the form of the SQL standard.
fn years_and_months(years: i64, months: &str, is_negative: bool) -> Result<i64, DateTimeError> {
    let length = months.bytes().take_while(u8::is_ascii_digit).count();
    let value = if length == 0 { 0 } else { signed(&months[..length], false)? };
    if value >= 12 {
        return Err(DateTimeError::Overflow);
    }
    if length < months.len() {
        return Err(DateTimeError::Syntax);
    }
    let value = if is_negative { -value } else { value };
    years.checked_mul(12).and_then(|total| total.checked_add(value)).ok_or(DateTimeError::Overflow)
}
