//! `to_char` of numbers.
//!
//! Digits are written position by position. The number's own digits fill the template's positions before the point from
//! the right; blanks or zeros fill the rest. A number that does not fit is written as `#`.

use datafusion::common::Result;
use meridian_types::numeric::{self, Numeric};
use meridian_types::sqlstate::{FEATURE_NOT_SUPPORTED, NUMERIC_VALUE_OUT_OF_RANGE};

use super::number_template::{NumberPattern, NumberTemplate, SignAnchor};
use super::time_template::LetterCase;
use super::time_writing::ordinal_ending;
use crate::failures::function_error;

/// The largest number that has a Roman numeral.
const ROMAN_MAX: i64 = 3999;
const ROMAN_WIDTH: usize = 15;

/// The digits of a number, including the point if there are digits after it.
struct Digits {
    text: String,
    is_negative: bool,
}

pub(super) fn write_numeric(value: &Numeric, template: &NumberTemplate) -> Result<String> {
    let (special, name) = match value {
        Numeric::Finite(decimal) => return Decimal::new(decimal).write(template),
        Numeric::NaN => (f64::NAN, "NaN"),
        Numeric::Infinity => (f64::INFINITY, "infinity"),
        Numeric::NegInfinity => (f64::NEG_INFINITY, "infinity"),
    };
    if template.is_roman {
        return Err(function_error(FEATURE_NOT_SUPPORTED, format!("cannot convert {name} to integer")));
    }
    write_float(special, usize::MAX, template)
}

/// Decimal digits, `scale` of them after the point.
struct Decimal {
    is_negative: bool,
    digits: String,
    scale: u32,
}

impl Decimal {
    fn new(value: &numeric::Decimal) -> Self {
        let mut digits: String = value.digits.to_digits().into_iter().map(|digit| char::from(digit + b'0')).collect();
        if digits.is_empty() {
            digits.push('0');
        }
        Self { is_negative: value.is_negative, digits, scale: value.scale }
    }

    fn write(&self, template: &NumberTemplate) -> Result<String> {
        if template.is_roman {
            let whole = self.rounded(0, 0).signed();
            let whole =
                whole.parse::<i32>().map_err(|_| function_error(NUMERIC_VALUE_OUT_OF_RANGE, "integer out of range"))?;
            return Ok(write_roman(whole.into(), template));
        }
        if template.is_scientific {
            return Ok(self.scientific(template.behind));
        }
        Ok(write(&self.rounded(template.shift, template.behind), template, template.behind))
    }

    /// Multiplies by 10^`shift` and rounds to `behind` digits after the point. Halves are rounded away from zero.
    fn rounded(&self, shift: usize, behind: usize) -> Digits {
        let Self { is_negative, digits, scale } = self;
        // Number of leading digits that are kept.
        let point = digits.len() as i64 - i64::from(*scale) + shift as i64;
        let kept = point + behind as i64;
        let mut text = if kept < 0 { "0".to_owned() } else { round_digits(digits, kept as usize) };
        let missing = (behind + 1).saturating_sub(text.len());
        text.insert_str(0, &"0".repeat(missing));
        if behind > 0 {
            text.insert(text.len() - behind, '.');
        }
        let is_zero = text.bytes().all(|byte| matches!(byte, b'0' | b'.'));
        Digits { text, is_negative: *is_negative && !is_zero }
    }

    /// Scientific notation: `-1.23e+04`. A positive number begins with a blank.
    fn scientific(&self, behind: usize) -> String {
        let Self { is_negative, digits, scale } = self;
        let sign = if *is_negative { '-' } else { ' ' };
        let mut exponent = if digits == "0" { 0 } else { digits.len() as i64 - 1 - i64::from(*scale) };
        let mut text = round_digits(digits, behind + 1);
        if text.len() > behind + 1 {
            // Rounding turned 9.99 into 10.0.
            text.truncate(behind + 1);
            exponent += 1;
        }
        let point = if behind > 0 { "." } else { "" };
        format!("{sign}{}{point}{}{}", &text[..1], &text[1..], exponent_text(exponent))
    }
}

impl Digits {
    fn signed(&self) -> String {
        format!("{}{}", if self.is_negative { "-" } else { "" }, self.text)
    }
}

/// Rounds to the first `kept` digits, and fills up with zeros if there are fewer. The result is one digit longer if all
/// digits were nines.
fn round_digits(digits: &str, kept: usize) -> String {
    if kept >= digits.len() {
        return format!("{digits:0<kept$}");
    }
    let mut rounded = digits.as_bytes()[..kept].to_vec();
    if digits.as_bytes()[kept] >= b'5' {
        let nines = rounded.iter().rev().take_while(|digit| **digit == b'9').count();
        let first = kept - nines;
        rounded[first..].fill(b'0');
        match first.checked_sub(1) {
            Some(before) => rounded[before] += 1,
            None => rounded.insert(0, b'1'),
        }
    }
    if rounded.is_empty() { "0".to_owned() } else { rounded.into_iter().map(char::from).collect() }
}

fn exponent_text(exponent: i64) -> String {
    format!("e{}{:02}", if exponent < 0 { '-' } else { '+' }, exponent.abs())
}

/// Formats a float. At most `digits_max` of its digits are significant.
pub(super) fn write_float(value: f64, digits_max: usize, template: &NumberTemplate) -> Result<String> {
    if template.is_roman {
        return Ok(write_roman(value.round_ties_even() as i64, template));
    }
    if template.is_scientific {
        return Ok(scientific_float(value, template));
    }
    let value = value * 10_f64.powi(template.shift as i32);
    let whole = shown(value.abs(), 0).len();
    let behind = template.behind.min(digits_max.saturating_sub(whole));
    let text = shown(value, behind);
    let digits = match text.strip_prefix('-') {
        Some(digits) => Digits { text: digits.to_owned(), is_negative: true },
        None => Digits { text, is_negative: false },
    };
    Ok(write(&digits, template, behind))
}

fn shown(value: f64, behind: usize) -> String {
    if value.is_nan() {
        "NaN".to_owned()
    } else if value.is_infinite() {
        if value > 0.0 { "Infinity" } else { "-Infinity" }.to_owned()
    } else {
        format!("{value:.behind$}")
    }
}

fn scientific_float(value: f64, template: &NumberTemplate) -> String {
    if !value.is_finite() {
        // Four further places are for the exponent with its letter and sign.
        let hashes = |count: usize| "#".repeat(count);
        return format!(" {}.{}", hashes(template.before), hashes(template.behind + 4));
    }
    let text = format!("{:.*e}", template.behind, value);
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let sign = if mantissa.starts_with('-') { "" } else { " " };
    format!("{sign}{mantissa}{}", exponent_text(exponent.parse().unwrap_or(0)))
}

fn roman(number: i64) -> String {
    const NUMERALS: [(i64, &str); 13] = [
        (1000, "M"),
        (900, "CM"),
        (500, "D"),
        (400, "CD"),
        (100, "C"),
        (90, "XC"),
        (50, "L"),
        (40, "XL"),
        (10, "X"),
        (9, "IX"),
        (5, "V"),
        (4, "IV"),
        (1, "I"),
    ];
    if !(1..=ROMAN_MAX).contains(&number) {
        return "#".repeat(ROMAN_WIDTH);
    }
    let mut rest = number;
    let mut text = String::new();
    for (value, numeral) in NUMERALS {
        while rest >= value {
            text.push_str(numeral);
            rest -= value;
        }
    }
    text
}

/// Formats a number as a Roman numeral. Other patterns write only literal text.
fn write_roman(number: i64, template: &NumberTemplate) -> String {
    let numeral = roman(number);
    let mut text = String::new();
    for pattern in &template.patterns {
        match pattern {
            NumberPattern::Roman(letters) => {
                let numeral =
                    if *letters == LetterCase::Lower { numeral.to_ascii_lowercase() } else { numeral.clone() };
                let width = if template.is_unpadded { 0 } else { ROMAN_WIDTH };
                text.push_str(&format!("{numeral:>width$}"));
            }
            NumberPattern::Text(letter) => text.push(*letter),
            NumberPattern::Comma | NumberPattern::Group | NumberPattern::Minus | NumberPattern::Plus
                if !template.is_unpadded =>
            {
                text.push(' ')
            }
            NumberPattern::Currency => text.push(' '),
            _ => {}
        }
    }
    text
}

/// Writes the digits by the template. `behind`: number of digits after the point.
fn write(digits: &Digits, template: &NumberTemplate, behind: usize) -> String {
    let whole = digits.text.find('.').unwrap_or(digits.text.len());
    let before = template.before + template.shift;
    let overflown = Digits { text: overflow_text(before, behind), is_negative: digits.is_negative };
    let digits = if whole > before { &overflown } else { digits };
    let padding = before.saturating_sub(whole);
    let mut writer = Writer::new(digits, template, Places { before, behind, padding });
    template.patterns.iter().for_each(|pattern| writer.pattern(*pattern));
    writer.out
}

/// `##.##`, which replaces a number that does not fit. The last position belongs to the point if there are no digits
/// after it.
fn overflow_text(before: usize, behind: usize) -> String {
    format!("{}.{}", "#".repeat(before), "#".repeat(behind))
}

#[derive(Clone, Copy)]
struct Places {
    before: usize,
    behind: usize,
    /// Number of positions before the point for which the number has no digits.
    padding: usize,
}

struct Writer<'a> {
    template: &'a NumberTemplate,
    digits: &'a [u8],
    is_negative: bool,
    places: Places,
    /// Index of the next digit.
    next: usize,
    /// Number of digit and point patterns that were processed.
    passed: usize,
    /// Index of the last digit to be written, if superfluous zeros are left out.
    last_kept: Option<usize>,
    has_brackets: bool,
    /// Whether the sign was written, or is written by another pattern.
    is_signed: bool,
    /// Whether the last character written was a digit. Separators are written only after one.
    is_within: bool,
    /// Number of positions after which a sign or bracket follows the number.
    end: usize,
    out: String,
}

impl<'a> Writer<'a> {
    fn new(digits: &'a Digits, template: &'a NumberTemplate, places: Places) -> Self {
        let has_own_sign = template.has_minus || template.has_plus;
        let is_plain = !digits.is_negative && template.is_unpadded && template.anchor().is_none();
        // `PL` alone does not show a minus, so the digits need their own sign, too.
        let is_signed = if has_own_sign { template.has_minus } else { is_plain };
        let extra = usize::from(!is_signed && places.padding == 0);
        let count = (places.before + places.behind + extra).saturating_sub(1);
        Self {
            template,
            digits: digits.text.as_bytes(),
            is_negative: digits.is_negative,
            places,
            next: 0,
            passed: 0,
            last_kept: last_kept(digits.text.as_bytes(), template, places.padding),
            has_brackets: template.has_brackets && (digits.is_negative || !template.is_unpadded),
            is_signed,
            is_within: false,
            end: count + usize::from(places.padding > 0) + usize::from(template.has_point),
            out: String::new(),
        }
    }

    fn pattern(&mut self, pattern: NumberPattern) {
        let is_unpadded = self.template.is_unpadded;
        match pattern {
            NumberPattern::Digit | NumberPattern::Zero | NumberPattern::Point => self.place(pattern),
            NumberPattern::Comma | NumberPattern::Group if self.is_within => self.out.push(','),
            NumberPattern::Comma | NumberPattern::Group if !is_unpadded => self.out.push(' '),
            NumberPattern::Currency => self.out.push(' '),
            NumberPattern::Minus if self.is_negative => self.out.push('-'),
            NumberPattern::Plus if !self.is_negative => self.out.push('+'),
            NumberPattern::Minus | NumberPattern::Plus if !is_unpadded => self.out.push(' '),
            NumberPattern::PlusOrMinus => self.out.push(if self.is_negative { '-' } else { '+' }),
            NumberPattern::Ordinal(letters) => {
                let has_ending = !self.is_negative && !self.template.has_point && self.digits.first() != Some(&b'#');
                if has_ending {
                    let ending = ordinal_ending(std::str::from_utf8(self.digits).unwrap_or_default());
                    let is_upper = letters == LetterCase::Upper;
                    self.out.push_str(&if is_upper { ending.to_ascii_uppercase() } else { ending.to_owned() });
                }
            }
            NumberPattern::Text(letter) => self.out.push(letter),
            _ => {}
        }
    }

    /// Whether the next digit is the zero of `0.1`. It is written as a blank if the template has no `0`.
    fn is_lone_zero(&self) -> bool {
        self.template.zeros_from.is_none()
            && self.next == 0
            && self.digits.first() == Some(&b'0')
            && self.places.behind != 0
    }

    fn ends_with_point(&self) -> bool {
        self.last_kept.is_some_and(|last| self.digits[last] == b'.')
    }

    /// Writes a digit or the point.
    fn place(&mut self, pattern: NumberPattern) {
        self.is_within = false;
        let begins_zeros = self.template.zeros_from == Some(self.passed);
        let begins = self.passed >= self.places.padding || begins_zeros;
        if !self.is_signed && begins && (!self.is_lone_zero() || self.ends_with_point()) {
            self.sign_before();
        }
        if self.passed < self.places.padding {
            self.padding();
        } else {
            self.digit(pattern);
        }
        let end = if self.last_kept == Some(self.next) { self.passed } else { self.end };
        if self.passed + 1 == end {
            self.sign_behind();
        }
        self.passed += 1;
    }

    fn sign_before(&mut self) {
        match self.template.anchor() {
            Some(SignAnchor::Behind) => return,
            Some(SignAnchor::Before) => self.out.push(if self.is_negative { '-' } else { '+' }),
            None if self.has_brackets => self.out.push(if self.is_negative { '<' } else { ' ' }),
            None if self.is_negative => self.out.push('-'),
            None if !self.template.is_unpadded => self.out.push(' '),
            None => {}
        }
        self.is_signed = true;
    }

    fn sign_behind(&mut self) {
        if self.is_signed && self.has_brackets {
            self.out.push(if self.is_negative { '>' } else { ' ' });
        } else if self.template.anchor() == Some(SignAnchor::Behind) {
            self.out.push(if self.is_negative { '-' } else { '+' });
        }
    }

    fn padding(&mut self) {
        if self.template.zeros_from.is_some_and(|from| from <= self.passed) {
            self.out.push('0');
            self.is_within = true;
        } else if !self.template.is_unpadded {
            self.out.push(' ');
        }
    }

    fn digit(&mut self, pattern: NumberPattern) {
        let digit = self.digits.get(self.next).copied();
        let is_superfluous = self.last_kept.is_some_and(|last| self.next > last) && pattern != NumberPattern::Zero;
        match digit {
            Some(b'.') if !self.ends_with_point() || self.template.is_unpadded => self.out.push('.'),
            Some(b'.') | None => {}
            Some(_) if is_superfluous => {}
            Some(_) if self.is_lone_zero() => {
                if !self.template.is_unpadded {
                    self.out.push(' ');
                } else if self.ends_with_point() {
                    self.out.push('0');
                }
            }
            Some(digit) => {
                self.out.push(char::from(digit));
                self.is_within = true;
            }
        }
        if digit.is_some() {
            self.next += 1;
        }
    }
}

/// The last digit to be written. `FM` leaves out trailing zeros, except at the positions of a `0`. `None` if all digits
/// are written.
fn last_kept(digits: &[u8], template: &NumberTemplate, padding: usize) -> Option<usize> {
    if !template.is_unpadded || !template.has_point {
        return None;
    }
    let point = digits.iter().position(|digit| *digit == b'.')?;
    let last = digits.iter().rposition(|digit| *digit != b'0').map_or(point, |last| last.max(point));
    let wanted = template.zeros_upto.saturating_sub(padding).min(digits.len() - 1);
    Some(if template.zeros_upto > padding { last.max(wanted) } else { last })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(value: &str, template: &str, expected: &str) {
        let scale = value.split_once('.').map_or(0, |(_, behind)| behind.len() as i8);
        let number = Numeric::of_decimal(value.replace('.', "").parse().unwrap(), scale);
        let template = NumberTemplate::parse(template).unwrap();
        assert_eq!(write_numeric(&number, &template).unwrap(), expected, "{value} {template:?}");
    }

    #[test]
    fn numbers_are_written_by_their_template() {
        // Examples from PostgreSQL's manual.
        check("-0.1", "99.99", "  -.10");
        check("-0.1", "FM9.99", "-.1");
        check("0.1", "0.9", " 0.1");
        check("12", "9990999.9", "    0012.0");
        check("12", "FM9990999.9", "0012.");
        check("485", "999", " 485");
        check("-485", "999", "-485");
        check("485", "9 9 9", " 4 8 5");
        check("1485", "9,999", " 1,485");
        check("148.5", "999.999", " 148.500");
        check("148.5", "FM999.999", "148.5");
        check("148.5", "FM999.990", "148.500");
        check("3148.5", "9G999D999", " 3,148.500");
        check("-485", "999S", "485-");
        check("-485", "999MI", "485-");
        check("485", "FM999MI", "485");
        check("485", "PL999", "+ 485");
        check("485", "SG999", "+485");
        check("-485", "9SG99", "4-85");
        check("-485", "999PR", "<485>");
        check("485", "L999", "  485");
        check("485", "RN", "        CDLXXXV");
        check("485", "FMRN", "CDLXXXV");
        check("5.2", "FMRN", "V");
        check("482", "999th", " 482nd");
        check("485", "\"Good number:\"999", "Good number: 485");
        check("485.8", "\"Pre:\"999\" Post:\" .999", "Pre: 485 Post: .800");
        check("12", "99V999", " 12000");
        check("12.4", "99V999", " 12400");
        check("12.45", "99V9", " 125");
        check("0.0004859", "9.99EEEE", " 4.86e-04");
    }

    #[test]
    fn overflow_is_written_as_hashes() {
        check("1234", "999", " ###");
        check("1234", "99.9", " ##.#");
        check("4000", "RN", "###############");
        let write = |value, template| write_numeric(&value, &NumberTemplate::parse(template).unwrap());
        assert_eq!(write(Numeric::NaN, "999.99").unwrap(), " NaN");
        assert_eq!(write(Numeric::NegInfinity, "99.9").unwrap(), "-##.#");
        assert_eq!(write(Numeric::Infinity, "9.99EEEE").unwrap(), " #.######");
        assert!(write(Numeric::NaN, "RN").is_err());
    }

    #[test]
    fn digits_are_rounded_away_from_zero() {
        assert_eq!([round_digits("995", 2), round_digits("994", 2), round_digits("5", 0)], ["100", "99", "1"]);
        check("0.005", "0.00", " 0.01");
        check("-0.004", "0.00", " 0.00");
    }
}
