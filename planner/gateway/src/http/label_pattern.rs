//! Compiles the patterns of Prometheus, which have the syntax of RE2. That of the crate `regex` differs: it has no
//! literal brace and no quoting, its classes have operators, and `\d`, `\s` and `\w` reach beyond ASCII.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::INVALID_REGULAR_EXPRESSION;
use regex::Regex;

struct PatternReader<'a> {
    rest: &'a str,
}

enum PatternAtom {
    Literal(char),
    /// In the syntax of the crate.
    Class(String),
}

/// A pattern of Prometheus matches a whole value.
pub fn compile(pattern: &str) -> Result<Regex, SqlError> {
    let translated = PatternReader { rest: pattern }.translate()?;
    Regex::new(&format!("^(?s:{translated})$")).map_err(invalid)
}

impl<'a> PatternReader<'a> {
    fn translate(mut self) -> Result<String, SqlError> {
        let mut translated = String::new();
        while let Some(next) = self.take_char() {
            let piece = match next {
                '[' => self.read_class()?,
                '{' => self.read_repetition().unwrap_or_else(|| quote('{')),
                '\\' if self.skip("Q") => {
                    let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
                    self.rest = rest;
                    regex::escape(quoted)
                }
                '\\' if self.skip("A") => r"\A".to_owned(),
                '\\' if self.skip("z") => r"\z".to_owned(),
                '\\' if self.skip("b") => r"(?-u:\b)".to_owned(),
                '\\' if self.skip("B") => r"(?-u:\B)".to_owned(),
                '\\' => match self.read_escape()? {
                    PatternAtom::Literal(literal) => quote(literal),
                    PatternAtom::Class(class) => class,
                },
                other => other.to_string(),
            };
            translated.push_str(&piece);
        }
        Ok(translated)
    }

    /// After a brace. `None` if that is a literal one.
    fn read_repetition(&mut self) -> Option<String> {
        let length = self.rest.find(|next: char| !next.is_ascii_digit() && next != ',')?;
        let (bounds, rest) = self.rest.split_at(length);
        let (least, most) = bounds.split_once(',').unwrap_or((bounds, ""));
        if least.is_empty() || most.contains(',') {
            return None;
        }
        self.rest = rest.strip_prefix('}')?;
        Some(format!("{{{bounds}}}"))
    }

    /// After the opening bracket.
    fn read_class(&mut self) -> Result<String, SqlError> {
        let negation = if self.skip("^") { "^" } else { "" };
        let mut members = String::new();
        while members.is_empty() || !self.skip("]") {
            let first = match self.read_member()? {
                PatternAtom::Literal(first) => first,
                PatternAtom::Class(class) => {
                    members.push_str(&class);
                    continue;
                }
            };

            members.push_str(&quote(first));
            if !self.rest.starts_with("-]") && self.skip("-") {
                let PatternAtom::Literal(last) = self.read_member()? else {
                    return Err(invalid("a range ends with a class"));
                };
                members.push('-');
                members.push_str(&quote(last));
            }
        }
        Ok(format!("[{negation}{members}]"))
    }

    fn read_member(&mut self) -> Result<PatternAtom, SqlError> {
        if let Some(named) = self.rest.strip_prefix("[:") {
            let length = named.find(|next: char| !next.is_ascii_lowercase() && next != '^').unwrap_or(named.len());
            let (name, rest) = named.split_at(length);
            if let Some(rest) = rest.strip_prefix(":]") {
                self.rest = rest;
                return Ok(PatternAtom::Class(format!("[:{name}:]")));
            }
        }
        match self.take_char().ok_or_else(|| invalid("a class is not closed"))? {
            '\\' => self.read_escape(),
            literal => Ok(PatternAtom::Literal(literal)),
        }
    }

    /// After a backslash.
    fn read_escape(&mut self) -> Result<PatternAtom, SqlError> {
        let letter = self.take_char().ok_or_else(|| invalid("it ends with a backslash"))?;
        let unknown = || invalid(format!("the escape \\{letter} is not valid"));
        let ascii_class = |members: &str| {
            let negation = if letter.is_ascii_uppercase() { "^" } else { "" };
            Ok(PatternAtom::Class(format!("[{negation}{members}]")))
        };

        let literal = match letter {
            'd' | 'D' => return ascii_class("0-9"),
            's' | 'S' => return ascii_class(r"\t\n\f\r "),
            'w' | 'W' => return ascii_class("0-9A-Za-z_"),
            'p' | 'P' => {
                let name = self.take_argument(1).ok_or_else(unknown)?;
                let sign = if (letter == 'P') == name.starts_with('^') { 'p' } else { 'P' };
                return Ok(PatternAtom::Class(format!(r"\{sign}{{{}}}", name.trim_start_matches('^'))));
            }
            'x' => self.take_argument(2).and_then(|digits| char_of(digits, 16)),
            '0'..='7' => {
                let count = self.rest.bytes().take(2).take_while(|digit| (b'0'..=b'7').contains(digit)).count();
                let digits = format!("{letter}{}", &self.rest[..count]);
                self.rest = &self.rest[count..];
                // One digit alone would be a back reference.
                if count == 0 && letter != '0' { None } else { char_of(&digits, 8) }
            }
            'a' => Some('\x07'),
            'f' => Some('\x0c'),
            'n' => Some('\n'),
            'r' => Some('\r'),
            't' => Some('\t'),
            'v' => Some('\x0b'),
            _ if letter.is_ascii() && !letter.is_ascii_alphanumeric() => Some(letter),
            _ => None,
        };
        literal.map(PatternAtom::Literal).ok_or_else(unknown)
    }

    /// The text in braces, or without them the next `length` bytes.
    fn take_argument(&mut self, length: usize) -> Option<&'a str> {
        let (argument, rest) =
            if self.skip("{") { self.rest.split_once('}')? } else { self.rest.split_at_checked(length)? };
        self.rest = rest;
        Some(argument)
    }

    fn take_char(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }
}

fn char_of(digits: &str, radix: u32) -> Option<char> {
    char::from_u32(u32::from_str_radix(digits, radix).ok()?)
}

fn quote(literal: char) -> String {
    format!(r"\x{{{:x}}}", u32::from(literal))
}

fn invalid(cause: impl std::fmt::Display) -> SqlError {
    SqlError::new(INVALID_REGULAR_EXPRESSION, format!("invalid pattern of a label: {cause}"))
}
