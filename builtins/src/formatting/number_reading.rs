//! `to_number`: the template says where a text may have digits, signs and other characters.

use datafusion::common::Result;
use meridian_types::numeric::{BigNatural, Decimal, Numeric};
use meridian_types::sqlstate::{FEATURE_NOT_SUPPORTED, INVALID_TEXT_REPRESENTATION};

use super::number_template::{NumberPattern, NumberTemplate};
use crate::failures::function_error;
use crate::number::numerics::numeric_error;

/// Scale of the power of ten by which PostgreSQL multiplies for `V`.
const POWER_SCALE: u32 = 16;

/// Parses a number by a template.
pub(super) fn read(text: &str, template: &NumberTemplate) -> Result<Numeric> {
    let rejected = if template.is_roman {
        Some("\"RN\" not supported for input")
    } else if template.is_scientific {
        Some("\"EEEE\" not supported for input")
    } else {
        None
    };
    if let Some(message) = rejected {
        return Err(function_error(FEATURE_NOT_SUPPORTED, message));
    }
    let mut reader = Reader { text, place: 0, template, sign: None, digits: String::new(), point: None };
    for pattern in &template.patterns {
        if reader.rest().is_empty() {
            break;
        }
        reader.pattern(*pattern);
    }
    reader.value()
}

struct Reader<'a> {
    text: &'a str,
    place: usize,
    template: &'a NumberTemplate,
    sign: Option<char>,
    digits: String,
    /// Number of digits before the point; `None` until the point was read.
    point: Option<usize>,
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

    fn pattern(&mut self, pattern: NumberPattern) {
        match pattern {
            NumberPattern::Digit | NumberPattern::Zero | NumberPattern::Point => self.digit(pattern),
            NumberPattern::Comma | NumberPattern::Group if !self.template.is_unpadded && self.next() == Some(',') => {
                self.step()
            }
            NumberPattern::Minus => self.sign_or_other(&['-'], 1),
            NumberPattern::Plus => self.sign_or_other(&['+'], 1),
            NumberPattern::PlusOrMinus => self.sign_or_other(&['-', '+'], 1),
            NumberPattern::Currency => self.sign_or_other(&[], 1),
            NumberPattern::Ordinal(_) => self.sign_or_other(&[], 2),
            NumberPattern::Text(_) => self.step(),
            NumberPattern::Comma | NumberPattern::Group | NumberPattern::Roman(_) | NumberPattern::Silent => {}
        }
    }

    /// Reads one of `signs`. Otherwise skips up to `characters` characters that cannot be part of the number.
    fn sign_or_other(&mut self, signs: &[char], characters: usize) {
        if let Some(sign) = self.next().filter(|next| signs.contains(next)) {
            self.sign = Some(sign);
            return self.step();
        }
        for _ in 0..characters {
            let is_of_number = |next: char| next.is_ascii_digit() || matches!(next, '.' | ',' | '-' | '+');
            if self.next().is_none_or(is_of_number) {
                break;
            }
            self.step();
        }
    }

    /// Reads a digit or the point.
    fn digit(&mut self, pattern: NumberPattern) {
        if self.next() == Some(' ') {
            self.step();
        }
        if self.sign.is_none() && self.digits.is_empty() && pattern != NumberPattern::Point {
            self.sign_before();
        }
        let Some(next) = self.next() else { return };
        let mut is_read = false;
        if next.is_ascii_digit() {
            let behind = self.point.map_or(0, |point| self.digits.len() - point);
            if self.point.is_some() && behind == self.template.behind {
                return self.step();
            }
            self.digits.push(next);
            is_read = true;
        } else if next == '.' && self.template.has_point && self.point.is_none() {
            self.point = Some(self.digits.len());
            is_read = true;
        }
        if self.sign.is_none() && !self.digits.is_empty() && self.sign_behind(is_read) {
            return;
        }
        // Any other character is skipped.
        self.step();
    }

    fn sign_before(&mut self) {
        let next = self.next();
        let sign = match next {
            Some('-' | '+') => next,
            Some('<') if self.template.has_brackets => Some('-'),
            _ => None,
        };
        if sign.is_some() {
            self.sign = sign;
            self.step();
        }
    }

    /// Reads a sign after the last digit. Returns whether the sign and the digit were consumed.
    fn sign_behind(&mut self, is_read: bool) -> bool {
        let template = self.template;
        if template.sign.is_some() {
            let sign = self.rest().chars().nth(1).filter(|next| is_read && matches!(next, '-' | '+'));
            if sign.is_some() {
                self.sign = sign;
                self.step();
                self.step();
            }
            return sign.is_some();
        }
        if !is_read && (template.has_plus || template.has_minus) {
            self.sign = self.next().filter(|next| matches!(next, '-' | '+'));
        }
        false
    }

    fn value(&self) -> Result<Numeric> {
        if self.digits.is_empty() {
            let sign = self.sign.unwrap_or(' ');
            return Err(function_error(
                INVALID_TEXT_REPRESENTATION,
                format!("invalid input syntax for type numeric: \"{sign}\""),
            ));
        }
        let digits: Vec<u8> = self.digits.bytes().map(|digit| digit - b'0').collect();
        let scale = self.point.map_or(0, |point| digits.len() - point) as u32;
        let value = Numeric::Finite(Decimal::new(self.sign == Some('-'), BigNatural::of_digits(&digits), scale));
        let shift = self.template.shift as u32;
        if shift == 0 {
            return Ok(value);
        }
        let scale = POWER_SCALE.max(shift);
        let power = Numeric::Finite(Decimal::new(false, BigNatural::power_of_ten(scale - shift), scale));
        value.times(&power).map_err(numeric_error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_by_their_template() {
        let check = |text: &str, template: &str, expected: &str| {
            let value = read(text, &NumberTemplate::parse(template).unwrap()).unwrap();
            assert_eq!(value.to_string(), expected, "{text} {template}");
        };
        check("12,454.8-", "99G999D9S", "-12454.8");
        check("-34,338,492", "99G999G999", "-34338492");
        check("-34,338,492.654", "99G999G999D999", "-34338492.654");
        check("<564646.654>", "999999.999PR", "-564646.654");
        check("5.01-", "FM9.999999S", "-5.01");
        check(".01 -", "99.99S", "0.01");
        check(" . 0 1-", " 9 9 . 9 9 S", "-0.01");
        check("$1,234.56", "L9,999.99", "1234.56");
        check("1234.56", "L99,999.99", "1234.56");
        check("42nd", "99th", "42");
        check("123456", "99999V99", "1234.5600000000000000");
        check("1.5", "9.999", "1.5");
        assert!(read("abc", &NumberTemplate::parse("999").unwrap()).is_err());
    }
}
