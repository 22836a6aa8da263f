//! The syntax of InfluxDB's line protocol: `measurement[,tag=value...] field=value[,...] [timestamp]`. Each line is
//! read alone, so a bad one takes no other with it.

use std::borrow::Cow;

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{BAD_COPY_FILE_FORMAT, CHARACTER_NOT_IN_REPERTOIRE, NUMERIC_VALUE_OUT_OF_RANGE};

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// Times that a body may be read again after unclosed quotes. Lines that each leave one open would take quadratic time.
const REREADS_MAX: usize = 4;

#[derive(Debug, Default, PartialEq)]
pub struct Line<'a> {
    pub measurement: Cow<'a, str>,
    /// Tags in the order of their keys.
    pub tags: Vec<(Cow<'a, str>, Cow<'a, str>)>,
    /// Fields in the order of their keys. A repeated key has its last value.
    pub fields: Vec<(Cow<'a, str>, FieldValue<'a>)>,
    pub timestamp: Option<i64>,
}

#[derive(Debug, PartialEq)]
pub enum FieldValue<'a> {
    Integer(i64),
    Unsigned(u64),
    Float(f64),
    Text(Cow<'a, str>),
    Boolean(bool),
}

/// The lines of a body with their numbers, from 1. Comments and empty lines are left out.
pub struct Lines<'a> {
    rest: &'a [u8],
    number: usize,
    /// Bytes that may still be read again.
    reread_bytes: usize,
}

/// Reads one line.
struct Scanner<'a> {
    text: &'a [u8],
    at: usize,
    /// Whether `\\` in a name is one backslash, as in InfluxDB 3. In InfluxDB 1 and 2 it is two.
    pairs_backslashes: bool,
    /// The first error that leaves the end of the line known.
    fault: Option<SqlError>,
}

/// The part that a line lacks.
type Expected = &'static str;

impl<'a> Lines<'a> {
    pub fn new(body: &'a [u8]) -> Self {
        Self {
            rest: body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body),
            number: 1,
            reread_bytes: body.len() * REREADS_MAX,
        }
    }

    /// Reads the line at the start of the rest. Returns it with its length, which may include line breaks in strings.
    fn read(&mut self) -> (Result<Line<'a>, SqlError>, usize) {
        let mut scanner = Scanner { text: self.rest, at: 0, pairs_backslashes: false, fault: None };
        let expected = match scanner.line() {
            Ok(line) => return (scanner.fault.map_or(Ok(line), Err), scanner.at),
            Err(expected) => expected,
        };
        // A tag that ends with a doubled backslash has no other reading.
        let mut pairing = Scanner { text: self.rest, at: 0, pairs_backslashes: true, fault: None };
        if let Ok(line) = pairing.line() {
            return (pairing.fault.map_or(Ok(line), Err), pairing.at);
        }
        let (first_end, reached) = (end_of_line(self.rest, 0), scanner.at.max(pairing.at));
        self.reread_bytes = self.reread_bytes.saturating_sub(reached.saturating_sub(first_end));
        let length = if self.reread_bytes > 0 { first_end } else { end_of_line(self.rest, reached) };
        (Err(SqlError::new(BAD_COPY_FILE_FORMAT, format!("expected {expected}"))), length)
    }

    fn skip(&mut self, length: usize) {
        self.number += memchr::memchr_iter(b'\n', &self.rest[..length]).count();
        self.rest = &self.rest[length..];
    }
}

impl<'a> Iterator for Lines<'a> {
    type Item = (usize, Result<Line<'a>, SqlError>);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            self.skip(self.rest.len() - self.rest.trim_ascii_start().len());
            if *self.rest.first()? != b'#' {
                let (number, (line, length)) = (self.number, self.read());
                self.skip(length);
                return Some((number, line));
            }
            self.skip(end_of_line(self.rest, 0));
        }
    }
}

impl<'a> Scanner<'a> {
    fn line(&mut self) -> Result<Line<'a>, Expected> {
        let mut line = Line { measurement: self.name(b", ", b", ").ok_or("a measurement")?, ..Line::default() };
        while self.take(b',') {
            let key = self.key().ok_or("tag=value")?;
            line.tags.push((key, self.name(b", ", b", =").ok_or("the value of a tag")?));
        }
        self.skip_all(b" ");
        while line.fields.is_empty() || self.take(b',') {
            let key = self.key().ok_or("field=value")?;
            line.fields.push((key, self.value()?));
        }
        if self.skip_all(b" \t\r") && !self.is_at_end() {
            line.timestamp = Some(self.word().parse().map_err(|_| "a timestamp of 64 bits")?);
            self.skip_all(b" \t\r");
        }
        if !self.is_at_end() {
            return Err("the end of the line");
        }
        self.sort(&mut line);
        Ok(line)
    }

    fn sort(&mut self, line: &mut Line<'a>) {
        line.tags.sort_unstable();
        if let Some(pair) = line.tags.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            self.note(BAD_COPY_FILE_FORMAT, format!("tag \"{}\" is given twice", pair[0].0));
        }
        line.fields.reverse();
        line.fields.sort_by(|left, right| left.0.cmp(&right.0));
        line.fields.dedup_by(|left, right| left.0 == right.0);
    }

    fn key(&mut self) -> Option<Cow<'a, str>> {
        self.name(b", =", b", =").filter(|_| self.take(b'='))
    }

    /// Reads up to one of `ends` or a line break. A backslash before one of `escaped` makes that byte part of the name.
    fn name(&mut self, ends: &[u8], escaped: &[u8]) -> Option<Cow<'a, str>> {
        let pairs = self.pairs_backslashes;
        let is_end = |byte: u8| byte == b'\n' || ends.contains(&byte);
        let name = self.unescaped(is_end, |byte| escaped.contains(&byte) || (pairs && byte == b'\\'));
        (!name.is_empty()).then(|| self.decoded(name))
    }

    fn value(&mut self) -> Result<FieldValue<'a>, Expected> {
        if self.take(b'"') {
            let text = self.unescaped(|byte| byte == b'"', |byte| matches!(byte, b'"' | b'\\'));
            return if self.take(b'"') { Ok(FieldValue::Text(self.decoded(text))) } else { Err("a closing quote") };
        }
        let word = self.word();
        let is_whole = |digits: &&str| {
            let digits = digits.strip_prefix('-').unwrap_or(digits);
            !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
        };
        let number = match word {
            "t" | "T" | "true" | "True" | "TRUE" => return Ok(FieldValue::Boolean(true)),
            "f" | "F" | "false" | "False" | "FALSE" => return Ok(FieldValue::Boolean(false)),
            _ if let Some(digits) = word.strip_suffix('i').filter(is_whole) => {
                digits.parse().ok().map(FieldValue::Integer)
            }
            _ if let Some(digits) = word.strip_suffix('u').filter(is_whole) => {
                digits.parse().ok().map(FieldValue::Unsigned)
            }
            _ => {
                let float: f64 = word.parse().map_err(|_| "a number, a boolean or a quoted string")?;
                float.is_finite().then_some(FieldValue::Float(float))
            }
        };
        Ok(number.unwrap_or_else(|| {
            self.note(NUMERIC_VALUE_OUT_OF_RANGE, format!("value {word} is out of range"));
            FieldValue::Float(0.0)
        }))
    }

    /// The bytes of a number or a boolean.
    fn word(&mut self) -> &'a str {
        let rest = &self.text[self.at..];
        let length = rest.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte)).count();
        self.at += length;
        std::str::from_utf8(&rest[..length]).unwrap_or_default()
    }

    fn unescaped(&mut self, is_end: impl Fn(u8) -> bool, is_escaped: impl Fn(u8) -> bool) -> Cow<'a, [u8]> {
        let (mut start, mut earlier) = (self.at, Vec::new());
        while let Some(byte) = self.text.get(self.at).copied().filter(|byte| !is_end(*byte)) {
            if byte == b'\\' && self.text.get(self.at + 1).is_some_and(|next| is_escaped(*next)) {
                earlier.extend_from_slice(&self.text[start..self.at]);
                self.at += 1;
                start = self.at;
            }
            self.at += 1;
        }
        let last = &self.text[start..self.at];
        if earlier.is_empty() {
            return Cow::Borrowed(last);
        }
        earlier.extend_from_slice(last);
        Cow::Owned(earlier)
    }

    fn decoded(&mut self, bytes: Cow<'a, [u8]>) -> Cow<'a, str> {
        let has_zero = bytes.contains(&0);
        let text = match bytes {
            Cow::Borrowed(bytes) => std::str::from_utf8(bytes).ok().map(Cow::Borrowed),
            Cow::Owned(bytes) => String::from_utf8(bytes).ok().map(Cow::Owned),
        };
        text.filter(|_| !has_zero).unwrap_or_else(|| {
            self.note(CHARACTER_NOT_IN_REPERTOIRE, "invalid byte sequence for encoding \"UTF8\"".to_owned());
            Cow::Borrowed("")
        })
    }

    fn note(&mut self, sqlstate: &str, message: String) {
        self.fault.get_or_insert_with(|| SqlError::new(sqlstate, message));
    }

    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.text.get(self.at) == Some(&byte);
        self.at += usize::from(is_next);
        is_next
    }

    /// Returns whether anything was skipped.
    fn skip_all(&mut self, bytes: &[u8]) -> bool {
        let count = self.text[self.at..].iter().take_while(|byte| bytes.contains(byte)).count();
        self.at += count;
        count > 0
    }

    fn is_at_end(&self) -> bool {
        self.text.get(self.at).is_none_or(|byte| *byte == b'\n')
    }
}

fn end_of_line(text: &[u8], from: usize) -> usize {
    memchr::memchr(b'\n', &text[from..]).map_or(text.len(), |length| from + length)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    fn check(body: &[u8], expected: &[&str]) {
        let shown = |(number, line): (usize, Result<Line, SqlError>)| match line {
            Ok(Line { measurement, tags, fields, timestamp }) => {
                let tags = tags.iter().map(|(key, value)| format!("|{key}:{value}"));
                let fields = fields.iter().map(|(key, value)| match value {
                    FieldValue::Text(text) => format!("|{key}='{text}'"),
                    other => format!("|{key}={other:?}"),
                });
                let rest: String = tags.chain(fields).chain(timestamp.map(|time| format!("@{time}"))).collect();
                format!("{number} {measurement}{rest}")
            }
            Err(error) => format!("{number} {}", error.sqlstate),
        };
        assert_eq!(Lines::new(body).map(shown).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn values_are_read_as_influxdb_reads_them() {
        check(b"m a=.5,b=2.,c=-1e3 -7", &["1 m|a=Float(0.5)|b=Float(2.0)|c=Float(-1000.0)@-7"]);
        check(b"m a=-1i,b=2u,c=T,d=\"\"", &["1 m|a=Integer(-1)|b=Unsigned(2)|c=Boolean(true)|d=''"]);
        check(b"\xef\xbb\xbf m,b=1,a=x\ty  v=1i,v=2i \r\n", &["1 m|a:x\ty|b:1|v=Integer(2)"]);
        check(b"m v=1e999\nm v=NaN\nm v=-1u\nm v=9223372036854775808i", &["1 22003", "2 22003", "3 22003", "4 22003"]);
    }

    #[test]
    fn a_backslash_escapes_only_separators() {
        check(br#"a\ b,p=\\nas\logs,q\==\,=\  s="\"\\\n""#, &[r#"1 a b|p:\\nas\logs|q=:,= |s='"\\n'"#]);
        check(br"m,p=a\\ b v=t", &[r"1 m|p:a\ b|v=Boolean(true)"]);
        check(br"m,p=C:\\ v=t 5", &[r"1 m|p:C:\|v=Boolean(true)@5"]);
    }

    #[test]
    fn a_bad_line_costs_no_other() {
        check(b"# a=\"\nm s=\"a\nm v=t\nm s=\" b\nc\"\n", &["2 22P04", "3 m|v=Boolean(true)", "4 m|s=' b\nc'"]);
        check(b"m s=\"\xb0\nx v=1\"\nm,a=\0 v=1\nm v=t", &["1 22021", "3 22021", "4 m|v=Boolean(true)"]);
        for bad in ["m", "m ", "m v", "m v=", "m v=1,", "m,a v=1", "m,a= v=1", ",a=b v=1", "m v=1 x", "m,a=1,a=2 v=1"] {
            check(format!("{bad}\nm v=t").as_bytes(), &["1 22P04", "2 m|v=Boolean(true)"]);
        }
    }

    #[test]
    fn any_bytes_are_read_to_their_end() {
        let (mut random, bytes) = (StdRng::seed_from_u64(1), b"m1i,= \"\\\n#\xb0");
        for _ in 0..20_000 {
            let body: Vec<u8> =
                (0..random.random_range(0..24)).map(|_| bytes[random.random_range(0..bytes.len())]).collect();
            let numbers: Vec<_> = Lines::new(&body).map(|(number, _)| number).collect();
            assert!(numbers.is_sorted_by(|left, right| left < right), "{body:?}");
        }
    }
}
