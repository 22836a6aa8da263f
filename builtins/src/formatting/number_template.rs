//! Templates of numbers. A template is checked as a whole, since PostgreSQL rejects patterns that contradict each
//! other.

use datafusion::common::{DataFusionError, Result};
use meridian_types::sqlstate::SYNTAX_ERROR;

use super::time_template::LetterCase;
use crate::failures::function_error;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NumberPattern {
    /// `9`
    Digit,
    /// `0`
    Zero,
    /// `.` and `D`
    Point,
    Comma,
    /// `G`, the group separator of the locale. Here it is a comma, too.
    Group,
    /// `L`, the currency symbol. Without a locale it is a blank.
    Currency,
    Minus,
    Plus,
    /// `SG`
    PlusOrMinus,
    Roman(LetterCase),
    Ordinal(LetterCase),
    /// Patterns that affect the whole number: `B`, `C`, `EEEE`, `FM`, `PR`, `S`, `SP`, `V`.
    Silent,
    /// Any other character.
    Text(char),
}

/// The side of the point on which `S` stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SignAnchor {
    Before,
    Behind,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NumberTemplate {
    pub patterns: Vec<NumberPattern>,
    /// Digits before and after the point.
    pub before: usize,
    pub behind: usize,
    /// Number of digits after `V`. The number is multiplied by that power of ten.
    pub shift: usize,
    /// First digit position from which zeros are written, counted from 0.
    pub zeros_from: Option<usize>,
    /// Number of digit positions up to the last `0`.
    pub zeros_upto: usize,
    pub has_point: bool,
    pub is_unpadded: bool,
    /// The side on which `S` stands.
    pub sign: Option<SignAnchor>,
    /// Number of digits before an `S` that stands before the point.
    digits_before_sign: usize,
    pub has_minus: bool,
    pub has_plus: bool,
    /// `PR`: negative numbers are written in angle brackets.
    pub has_brackets: bool,
    pub is_roman: bool,
    pub is_scientific: bool,
    is_blank: bool,
    has_shift: bool,
}

/// Keywords of templates, in capital letters. A keyword comes before its own prefixes.
const WORDS: &[&str] =
    &[",", ".", "0", "9", "B", "C", "D", "EEEE", "FM", "G", "L", "MI", "PL", "PR", "RN", "SG", "SP", "S", "TH", "V"];

fn wrong(message: &str) -> DataFusionError {
    function_error(SYNTAX_ERROR, message)
}

impl NumberTemplate {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut template = Self::default();
        let mut rest = text;
        while let Some(letter) = rest.chars().next() {
            if let Some((word, letters)) = word_at(rest) {
                let pattern = template.add(word, letters)?;
                template.patterns.push(pattern);
                rest = &rest[word.len()..];
            } else if let Some(quoted) = rest.strip_prefix('"') {
                rest = template.add_quoted(quoted);
            } else {
                rest = rest.strip_prefix('\\').filter(|behind| behind.starts_with('"')).unwrap_or(rest);
                let letter = if rest.starts_with('"') { '"' } else { letter };
                template.patterns.push(NumberPattern::Text(letter));
                rest = &rest[letter.len_utf8()..];
            }
        }
        Ok(template)
    }

    /// The side on which the sign of `S` is written. This is also after the number if no digit before the point follows
    /// `S`.
    pub(super) fn anchor(&self) -> Option<SignAnchor> {
        match self.sign {
            Some(SignAnchor::Before) if self.before + self.shift == self.digits_before_sign => Some(SignAnchor::Behind),
            sign => sign,
        }
    }

    fn add_quoted<'a>(&mut self, quoted: &'a str) -> &'a str {
        let mut letters = quoted.chars();
        while let Some(mut letter) = letters.next() {
            if letter == '"' {
                break;
            }
            if letter == '\\'
                && let Some(escaped) = letters.next()
            {
                letter = escaped;
            }
            self.patterns.push(NumberPattern::Text(letter));
        }
        letters.as_str()
    }

    fn add(&mut self, word: &str, letters: LetterCase) -> Result<NumberPattern> {
        if self.is_scientific && word != "EEEE" {
            return Err(wrong("\"EEEE\" must be the last pattern used"));
        }
        Ok(match word {
            "9" | "0" => self.add_digit(word == "0")?,
            "." | "D" => {
                if self.has_point {
                    return Err(wrong("multiple decimal points"));
                }
                if self.has_shift {
                    return Err(wrong("cannot use \"V\" and decimal point together"));
                }
                self.has_point = true;
                NumberPattern::Point
            }
            "," => NumberPattern::Comma,
            "G" => NumberPattern::Group,
            "L" => NumberPattern::Currency,
            "MI" | "PL" | "SG" => self.add_sign(word)?,
            "RN" => {
                self.is_roman = true;
                NumberPattern::Roman(letters)
            }
            "TH" => NumberPattern::Ordinal(letters),
            word => {
                self.add_silent(word)?;
                NumberPattern::Silent
            }
        })
    }

    fn add_digit(&mut self, is_zero: bool) -> Result<NumberPattern> {
        if self.has_brackets {
            let digit = if is_zero { 0 } else { 9 };
            return Err(wrong(&format!("\"{digit}\" must be ahead of \"PR\"")));
        }
        if self.has_shift && !is_zero {
            self.shift += 1;
            return Ok(NumberPattern::Digit);
        }
        if is_zero && !self.has_point {
            self.zeros_from.get_or_insert(self.before);
        }
        *(if self.has_point { &mut self.behind } else { &mut self.before }) += 1;
        if is_zero {
            self.zeros_upto = self.before + self.behind;
        }
        Ok(if is_zero { NumberPattern::Zero } else { NumberPattern::Digit })
    }

    fn add_sign(&mut self, word: &str) -> Result<NumberPattern> {
        if self.sign.is_some() {
            return Err(wrong(&format!("cannot use \"S\" and \"{word}\" together")));
        }
        self.has_minus |= word != "PL";
        self.has_plus |= word != "MI";
        Ok(match word {
            "MI" => NumberPattern::Minus,
            "PL" => NumberPattern::Plus,
            _ => NumberPattern::PlusOrMinus,
        })
    }

    fn add_silent(&mut self, word: &str) -> Result<()> {
        match word {
            "B" => self.is_blank |= self.before == 0 && self.behind == 0 && self.zeros_from.is_none(),
            "FM" => self.is_unpadded = true,
            "PR" => {
                if self.sign.is_some() || self.has_plus || self.has_minus {
                    return Err(wrong("cannot use \"PR\" and \"S\"/\"PL\"/\"MI\"/\"SG\" together"));
                }
                self.has_brackets = true;
            }
            "S" => {
                if self.sign.is_some() {
                    return Err(wrong("cannot use \"S\" twice"));
                }
                if self.has_plus || self.has_minus || self.has_brackets {
                    return Err(wrong("cannot use \"S\" and \"PL\"/\"MI\"/\"SG\"/\"PR\" together"));
                }
                self.sign = Some(if self.has_point { SignAnchor::Behind } else { SignAnchor::Before });
                self.digits_before_sign = self.before;
            }
            "V" => {
                if self.has_point {
                    return Err(wrong("cannot use \"V\" and decimal point together"));
                }
                self.has_shift = true;
            }
            "EEEE" => self.add_exponent()?,
            _ => {}
        }
        Ok(())
    }

    fn add_exponent(&mut self) -> Result<()> {
        if self.is_scientific {
            return Err(wrong("cannot use \"EEEE\" twice"));
        }
        let has_others = self.is_blank
            || self.is_unpadded
            || self.sign.is_some()
            || self.has_brackets
            || self.has_minus
            || self.has_plus
            || self.is_roman
            || self.has_shift;
        if has_others {
            return Err(wrong("\"EEEE\" is incompatible with other formats"));
        }
        self.is_scientific = true;
        Ok(())
    }
}

/// The keyword at the start of a text, written either in capital or in small letters.
fn word_at(text: &str) -> Option<(&'static str, LetterCase)> {
    let is_at = |word: &&&str, letters: LetterCase| match letters {
        LetterCase::Lower => text.get(..word.len()).is_some_and(|found| found == word.to_ascii_lowercase()),
        _ => text.starts_with(**word),
    };
    [LetterCase::Upper, LetterCase::Lower]
        .into_iter()
        .find_map(|letters| WORDS.iter().find(|word| is_at(word, letters)).map(|word| (*word, letters)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_are_counted_on_both_sides_of_the_point() {
        let template = NumberTemplate::parse("FM99,990.00").unwrap();
        assert_eq!((template.before, template.behind, template.zeros_from, template.zeros_upto), (5, 2, Some(4), 7));
        assert!(template.is_unpadded && template.has_point);
    }

    #[test]
    fn conflicting_patterns_are_rejected() {
        for template in ["9.9.9", "9V9.9", "S9MI", "S9S", "9PR9", "MI9PR", "9EEEE9", "FM9EEEE", "9.9V"] {
            assert!(NumberTemplate::parse(template).is_err(), "{template}");
        }
    }
}
