//! A jsonb as a tree that borrows from its text.

use std::borrow::Cow;
use std::cmp::Ordering;

use datafusion::common::{Result, internal_err};
use meridian_types::sqlstate::STATEMENT_TOO_COMPLEX;

use crate::failures::function_error;

/// Most levels of nested arrays and objects. Trees are processed recursively.
const DEPTH_MAX: usize = 1000;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum JsonTree<'a> {
    Null,
    Bool(bool),
    /// The digits of the number, without an exponent and without leading zeros.
    Number(&'a str),
    String(QuotedString<'a>),
    Array(Vec<JsonTree<'a>>),
    /// The members in the order of [`QuotedString::compare_keys`]. Keys are unique.
    Object(Vec<(QuotedString<'a>, JsonTree<'a>)>),
}

/// A string with its quotes and escapes. Equal strings have the same text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QuotedString<'a>(pub Cow<'a, str>);

impl<'a> QuotedString<'a> {
    pub(crate) fn new(text: &str) -> Self {
        let mut quoted = String::with_capacity(text.len() + 2);
        write_string(text, &mut quoted);
        Self(Cow::Owned(quoted))
    }

    /// The string without quotes and escapes.
    pub(crate) fn text(&self) -> Cow<'_, str> {
        unquoted(&self.0)
    }

    /// Orders keys by length, then by bytes.
    pub(crate) fn compare_keys(&self, other: &Self) -> Ordering {
        let (left, right) = (self.text(), other.text());
        left.len().cmp(&right.len()).then_with(|| left.as_bytes().cmp(right.as_bytes()))
    }
}

/// Removes quotes and escapes.
pub(super) fn unquoted(quoted: &str) -> Cow<'_, str> {
    let inside = quoted.get(1..quoted.len().saturating_sub(1)).unwrap_or_default();
    if !inside.contains('\\') {
        return Cow::Borrowed(inside);
    }
    let mut text = String::with_capacity(inside.len());
    let mut characters = inside.chars();
    while let Some(character) = characters.next() {
        text.push(match character {
            '\\' => match characters.next() {
                Some('b') => '\u{8}',
                Some('f') => '\u{c}',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('t') => '\t',
                // Only control characters are escaped in this way.
                Some('u') => {
                    let digits: String = characters.by_ref().take(4).collect();
                    u32::from_str_radix(&digits, 16).ok().and_then(char::from_u32).unwrap_or('\u{fffd}')
                }
                Some(other) => other,
                None => break,
            },
            character => character,
        });
    }
    Cow::Owned(text)
}

pub(super) fn needs_escapes(text: &str) -> bool {
    text.bytes().any(|byte| byte < b' ' || byte == b'"' || byte == b'\\')
}

/// Writes a string in the normal form of jsonb.
pub(crate) fn write_string(text: &str, out: &mut String) {
    out.push('"');
    if !needs_escapes(text) {
        out.push_str(text);
        return out.push('"');
    }

    for character in text.chars() {
        match character {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            control @ '\0'..'\u{20}' => out.push_str(&format!("\\u{:04x}", u32::from(control))),
            character => out.push(character),
        }
    }
    out.push('"');
}

impl<'a> JsonTree<'a> {
    pub(crate) fn is_scalar(&self) -> bool {
        !matches!(self, Self::Array(_) | Self::Object(_))
    }

    pub(crate) fn write(&self, out: &mut String) {
        match self {
            Self::Null => out.push_str("null"),
            Self::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Self::Number(text) => out.push_str(text),
            Self::String(text) => out.push_str(&text.0),
            Self::Array(elements) => {
                out.push('[');
                for (place, element) in elements.iter().enumerate() {
                    out.push_str(if place > 0 { ", " } else { "" });
                    element.write(out);
                }
                out.push(']');
            }
            Self::Object(members) => {
                out.push('{');
                for (place, (key, value)) in members.iter().enumerate() {
                    out.push_str(if place > 0 { ", " } else { "" });
                    out.push_str(&key.0);
                    out.push_str(": ");
                    value.write(out);
                }
                out.push('}');
            }
        }
    }
}

/// The position of a key among an object's members, or the position where it would be inserted.
pub(crate) fn find_key(members: &[(QuotedString, JsonTree)], key: &QuotedString) -> std::result::Result<usize, usize> {
    members.binary_search_by(|(known, _)| known.compare_keys(key))
}

/// A number without trailing zeros in its fraction.
pub(crate) fn trimmed(number: &str) -> &str {
    if number.contains('.') { number.trim_end_matches('0').trim_end_matches('.') } else { number }
}

/// Parses a text in normal form.
pub(crate) fn parse(text: &str) -> Result<JsonTree<'_>> {
    let mut reader = Reader { rest: text };
    let value = reader.value(0)?;
    if reader.rest.is_empty() { Ok(value) } else { malformed() }
}

fn malformed<T>() -> Result<T> {
    internal_err!("a jsonb that is not in its normal form")
}

struct Reader<'a> {
    rest: &'a str,
}

impl<'a> Reader<'a> {
    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        taken
    }

    /// Whether `mark` comes next. If so, skips it and the blank after it.
    fn eat(&mut self, mark: char) -> bool {
        match self.rest.strip_prefix(mark) {
            Some(rest) => {
                self.rest = rest.strip_prefix(' ').unwrap_or(rest);
                true
            }
            None => false,
        }
    }

    fn value(&mut self, depth: usize) -> Result<JsonTree<'a>> {
        if depth > DEPTH_MAX {
            return Err(function_error(STATEMENT_TOO_COMPLEX, "stack depth limit exceeded"));
        }
        Ok(match self.rest.as_bytes().first() {
            Some(b'{') => self.object(depth + 1)?,
            Some(b'[') => self.array(depth + 1)?,
            Some(b'"') => JsonTree::String(self.string()?),
            Some(b'-' | b'0'..=b'9') => {
                let end = self.rest.bytes().take_while(|byte| matches!(byte, b'-' | b'.' | b'0'..=b'9')).count();
                JsonTree::Number(self.take(end))
            }
            _ => self.word()?,
        })
    }

    fn word(&mut self) -> Result<JsonTree<'a>> {
        for (word, value) in
            [("null", JsonTree::Null), ("true", JsonTree::Bool(true)), ("false", JsonTree::Bool(false))]
        {
            if let Some(rest) = self.rest.strip_prefix(word) {
                self.rest = rest;
                return Ok(value);
            }
        }
        malformed()
    }

    fn string(&mut self) -> Result<QuotedString<'a>> {
        let bytes = self.rest.as_bytes();
        let mut place = 1;
        while let Some(byte) = bytes.get(place) {
            match byte {
                b'\\' => place += 2,
                b'"' => return Ok(QuotedString(Cow::Borrowed(self.take(place + 1)))),
                _ => place += 1,
            }
        }
        malformed()
    }

    fn array(&mut self, depth: usize) -> Result<JsonTree<'a>> {
        self.take(1);
        let mut elements = Vec::new();
        while !self.rest.starts_with(']') {
            elements.push(self.value(depth)?);
            if !self.eat(',') && !self.rest.starts_with(']') {
                return malformed();
            }
        }
        self.take(1);
        Ok(JsonTree::Array(elements))
    }

    fn object(&mut self, depth: usize) -> Result<JsonTree<'a>> {
        self.take(1);
        let mut members = Vec::new();
        while !self.rest.starts_with('}') {
            if !self.rest.starts_with('"') {
                return malformed();
            }
            let key = self.string()?;
            if !self.eat(':') {
                return malformed();
            }
            members.push((key, self.value(depth)?));
            if !self.eat(',') && !self.rest.starts_with('}') {
                return malformed();
            }
        }
        self.take(1);
        Ok(JsonTree::Object(members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_tree_round_trips() {
        for text in [
            r#"{"a": [1, -2.50, {"b": "x, \"}"}, null], "é": {"": true}, "long": []}"#,
            "{}",
            "[]",
            "null",
            r#""\u0001\n\\""#,
        ] {
            let mut written = String::new();
            parse(text).unwrap().write(&mut written);
            assert_eq!(written, text);
        }
        for text in ["", "{", "[1", "[1 2]", "nul", r#"{"a" 1}"#, "\"", "1 1"] {
            assert!(parse(text).is_err(), "{text}");
        }
        assert!(parse(&"[".repeat(5000)).is_err());
    }

    #[test]
    fn strings_have_one_spelling() {
        for text in ["", "a\"b\\c", "\u{1}\t\n", "é"] {
            assert_eq!(QuotedString::new(text).text(), text);
        }
        assert_eq!(QuotedString::new("a\u{1f}").0, "\"a\\u001f\"");
    }

    #[test]
    fn numbers_are_equal_by_value() {
        assert_eq!(["1.00", "10", "0.0", "-2.50"].map(trimmed), ["1", "10", "0", "-2.5"]);
    }
}
