//! The syntax of InfluxDB's line protocol: `measurement[,tag=value...] field=value[,...] [timestamp]`. Each line is
//! read alone, so a bad one takes no other with it.

use std::borrow::Cow;

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{BAD_COPY_FILE_FORMAT, CHARACTER_NOT_IN_REPERTOIRE, NUMERIC_VALUE_OUT_OF_RANGE};

use super::line_series::{LineSeries, LineTag};
use super::points::IngestProtocol;
use super::series_cache::{SeriesCache, SeriesCursor};

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// Times that a body may be read again after unclosed quotes. Lines that each leave one open would take quadratic time.
const REREADS_MAX: usize = 4;
/// The bytes that can end a name, escape a separator, or make a name invalid.
static SPECIAL_BYTES: [bool; 256] = {
    let (mut table, mut rest) = ([false; 256], b", =\n\\\0".as_slice());
    while let [byte, later @ ..] = rest {
        table[*byte as usize] = true;
        rest = later;
    }
    table
};

/// The line that was read last. All lines of a body use the same buffers.
#[derive(Default)]
pub struct ParsedLine<'a> {
    pub series: LineSeries,
    /// The tags of a series that is not cached.
    tags: Vec<LineTag<'a>>,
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
pub struct LineParser<'a> {
    rest: &'a [u8],
    /// The whole body, or nothing if it is no valid UTF-8. One check costs less than one for each name and number.
    valid: &'a str,
    cache: SeriesCursor<'a>,
    number: usize,
    /// Bytes that may still be read again.
    reread_bytes: usize,
}

/// Reads one line.
struct Scanner<'a> {
    text: &'a [u8],
    /// The same text, or nothing if the body is no valid UTF-8.
    valid: &'a str,
    at: usize,
    /// Whether `\\` in a name is one backslash, as in InfluxDB 3. In InfluxDB 1 and 2 it is two.
    pairs_backslashes: bool,
    /// The first error that leaves the end of the line known.
    fault: Option<SqlError>,
}

/// The part that a line lacks.
type ExpectedToken = &'static str;

impl<'a> LineParser<'a> {
    pub fn new(body: &'a [u8], cache: &'a SeriesCache) -> Self {
        Self {
            rest: body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body),
            valid: str::from_utf8(body).unwrap_or_default(),
            cache: cache.cursor(IngestProtocol::Lines),
            number: 1,
            reread_bytes: body.len() * REREADS_MAX,
        }
    }

    /// Reads the next line into `line`. Returns its number, and the error of a bad line.
    pub fn read_next(&mut self, line: &mut ParsedLine<'a>) -> Option<(usize, Result<(), SqlError>)> {
        loop {
            match *self.rest.first()? {
                b'#' => self.skip(end_of_line(self.rest, 0)),
                space if space.is_ascii_whitespace() => {
                    self.number += usize::from(space == b'\n');
                    self.rest = &self.rest[1..];
                }
                _ => break,
            }
        }
        let (number, (outcome, length)) = (self.number, self.read(line));
        self.skip(length);
        Some((number, outcome))
    }

    /// Reads the line at the start of the rest. Also returns its length, which may include line breaks in strings.
    fn read(&mut self, line: &mut ParsedLine<'a>) -> (Result<(), SqlError>, usize) {
        let valid = self.valid.get(self.valid.len().saturating_sub(self.rest.len())..).unwrap_or_default();
        let mut scanner = Scanner { text: self.rest, valid, at: 0, pairs_backslashes: false, fault: None };
        let Err(expected) = scanner.cached_series(line, &mut self.cache).and_then(|()| scanner.fields_and_time(line))
        else {
            return (scanner.fault.map_or(Ok(()), Err), scanner.at);
        };
        // A tag that ends with a doubled backslash has no other reading.
        let mut pairing = Scanner { text: self.rest, valid, at: 0, pairs_backslashes: true, fault: None };
        if pairing.series(line).and_then(|()| pairing.fields_and_time(line)).is_ok() {
            return (pairing.fault.map_or(Ok(()), Err), pairing.at);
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

impl<'a> Scanner<'a> {
    fn cached_series(&mut self, line: &mut ParsedLine<'a>, cache: &mut SeriesCursor) -> Result<(), ExpectedToken> {
        let key = series_key(self.text);
        if cache.get(key, &mut line.series.bytes) {
            self.at = key.len();
            return Ok(());
        }
        self.series(line)?;
        if self.fault.is_none() && self.at == key.len() {
            cache.insert(key, &line.series.bytes);
        }
        Ok(())
    }

    fn series(&mut self, line: &mut ParsedLine<'a>) -> Result<(), ExpectedToken> {
        let measurement = self.name(false, b", ").ok_or("a measurement")?;
        line.tags.clear();
        while self.take(b',') {
            let key = self.key(b", =").ok_or("tag=value")?;
            line.tags.push((key, self.name(false, b", =").ok_or("the value of a tag")?));
        }
        if !line.tags.is_sorted_by(|left, right| left.0 < right.0) {
            line.tags.sort_unstable();
            if let Some(pair) = line.tags.windows(2).find(|pair| pair[0].0 == pair[1].0) {
                self.note(BAD_COPY_FILE_FORMAT, format!("tag \"{}\" is given twice", pair[0].0));
            }
        }
        line.series.set(&measurement, &line.tags);
        Ok(())
    }

    fn fields_and_time(&mut self, line: &mut ParsedLine<'a>) -> Result<(), ExpectedToken> {
        line.fields.clear();
        line.timestamp = None;
        self.skip_all(b" ");
        while line.fields.is_empty() || self.take(b',') {
            // InfluxDB escapes a quote in the key of a field, and in no other name.
            let key = self.key(b", =\"").ok_or("field=value")?;
            line.fields.push((key, self.value()?));
        }
        if self.skip_all(b" \t\r") && !self.is_at_end() {
            line.timestamp = Some(self.word().parse().map_err(|_| "a timestamp of 64 bits")?);
            self.skip_all(b" \t\r");
        }
        if !self.is_at_end() {
            return Err("the end of the line");
        }
        if !line.fields.is_sorted_by(|left, right| left.0 < right.0) {
            line.fields.reverse();
            line.fields.sort_by(|left, right| left.0.cmp(&right.0));
            line.fields.dedup_by(|left, right| left.0 == right.0);
        }
        Ok(())
    }

    fn key(&mut self, escaped: &[u8]) -> Option<Cow<'a, str>> {
        let name = self.name(true, escaped)?;
        if self.take(b'=') { Some(name) } else { None }
    }

    /// Reads up to a separator. A backslash before one of `escaped` makes that byte part of the name.
    fn name(&mut self, is_key: bool, escaped: &[u8]) -> Option<Cow<'a, str>> {
        let is_end = |byte: u8| matches!(byte, b',' | b' ' | b'\n') || (is_key && byte == b'=');
        let rest = &self.text[self.at..];
        let plain = rest.iter().position(|byte| SPECIAL_BYTES[usize::from(*byte)]).filter(|end| is_end(rest[*end]));
        if let Some(name) = plain.and_then(|length| self.take_valid(length)) {
            return (!name.is_empty()).then_some(Cow::Borrowed(name));
        }
        let pairs = self.pairs_backslashes;
        let name = self.unescaped(is_end, |byte| escaped.contains(&byte) || (pairs && byte == b'\\'));
        (!name.is_empty()).then(|| self.decoded(name))
    }

    /// Takes the next bytes if they are UTF-8.
    fn take_valid(&mut self, length: usize) -> Option<&'a str> {
        let range = self.at..self.at + length;
        let text = self.valid.get(range.clone()).or_else(|| str::from_utf8(&self.text[range]).ok())?;
        self.at += length;
        Some(text)
    }

    fn value(&mut self) -> Result<FieldValue<'a>, ExpectedToken> {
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
        let is_in_word = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.');
        self.take_valid(rest.iter().position(|byte| !is_in_word(byte)).unwrap_or(rest.len())).unwrap_or_default()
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

/// The measurement and tags of the first line: its bytes up to the first space that is not escaped.
fn series_key(text: &[u8]) -> &[u8] {
    let is_end = |end: &usize| text[*end] == b'\n' || !text[..*end].ends_with(b"\\");
    &text[..memchr::memchr2_iter(b' ', b'\n', text).find(is_end).unwrap_or(text.len())]
}

fn end_of_line(text: &[u8], from: usize) -> usize {
    memchr::memchr(b'\n', &text[from..]).map_or(text.len(), |length| from + length)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn shown(ParsedLine { series, fields, timestamp, .. }: &ParsedLine) -> String {
        let tags = series.names().skip(1).zip(series.tag_values());
        let tags = tags.map(|(key, value)| format!("|{key}:{}", str::from_utf8(value).unwrap()));
        let fields = fields.iter().map(|(key, value)| match value {
            FieldValue::Text(text) => format!("|{key}='{text}'"),
            other => format!("|{key}={other:?}"),
        });
        series.names().take(1).chain(tags).chain(fields).chain(timestamp.map(|time| format!("@{time}"))).collect()
    }

    fn read_all(body: &[u8], cache: &SeriesCache) -> Vec<(usize, String)> {
        let (mut lines, mut line, mut all) = (LineParser::new(body, cache), ParsedLine::default(), Vec::new());
        while let Some((number, outcome)) = lines.read_next(&mut line) {
            all.push((number, outcome.map_or_else(|error| error.sqlstate, |()| shown(&line))));
        }
        all
    }

    /// The second round finds the series cached.
    fn check(body: &[u8], expected: &[&str]) {
        let cache = SeriesCache::new(1 << 20);
        for _ in 0..2 {
            let lines = read_all(body, &cache).into_iter().map(|(number, line)| format!("{number} {line}"));
            assert_eq!(lines.collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn a_cached_series_is_not_parsed_again() {
        let (cache, mut parsed) = (SeriesCache::new(1 << 20), Vec::new());
        read_all(br"m,a=b\ c v=t", &cache);
        assert!(cache.cursor(IngestProtocol::Lines).get(br"m,a=b\ c", &mut parsed));
        cache.cursor(IngestProtocol::Lines).insert(b"other", &parsed);
        assert_eq!(read_all(b"other v=t", &cache)[0].1, "m|a:b c|v=Boolean(true)");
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
    fn a_quote_is_escaped_only_in_the_key_of_a_field() {
        check(br#"m\"n,t\"u=a\"b f\"x=t,g"y=t"#, &[r#"1 m\"n|t\"u:a\"b|f"x=Boolean(true)|g"y=Boolean(true)"#]);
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
    fn arbitrary_input_parses_alike_with_and_without_cache() {
        let (mut random, caches) = (StdRng::seed_from_u64(1), [0, 1 << 20].map(SeriesCache::new));
        let parts: Vec<&[u8]> =
            b"m1i,= \"\\\n#\xb0".chunks(1).chain([&b"\nm"[..], b",a=b", b" v=1", b" v=1\nm"]).collect();
        for _ in 0..20_000 {
            let body: Vec<u8> = (0..random.random_range(0..16))
                .flat_map(|_| parts[random.random_range(0..parts.len())])
                .copied()
                .collect();
            let [uncached, cached] = caches.each_ref().map(|cache| read_all(&body, cache));
            assert!(cached == uncached && cached.is_sorted_by(|left, right| left.0 < right.0), "{body:?}");
        }
    }
}
