//! The output of `promtool tsdb dump`, with lines like `{__name__="up", job="node"} 1 1700000000000`. Its rows have the
//! columns of remote write.

use std::io;
use std::str::Chars;

use meridian_proto::SqlType;
use serde_json::{Map, Value};

use super::input::TextReader;
use super::record::{CellKind, TextRecord, malformed};

pub(super) const DUMP_COLUMNS: [(&str, SqlType); 4] =
    [("time", SqlType::Timestamptz), ("name", SqlType::Text), ("labels", SqlType::Jsonb), ("value", SqlType::Float8)];
const NAME_LABEL: &str = "__name__";

pub(super) fn is_dump(head: &[u8]) -> bool {
    let first = head.split(|byte| *byte == b'\n').next().unwrap_or_default();
    first.starts_with(b"{") && memchr::memmem::find(first, b"__name__=\"").is_some()
}

/// Visits the samples until `visit` returns false.
pub(super) fn for_samples(mut text: TextReader, mut visit: impl FnMut(&TextRecord) -> bool) -> io::Result<()> {
    let mut record = TextRecord::default();
    let mut line = String::new();
    while record.begin_line(&mut text, &mut line)? {
        if line.trim().is_empty() {
            continue;
        }
        if read_sample(line.trim_end(), &mut record).is_none() {
            return Err(malformed(
                record.line,
                "expected labels, a value and a time, as `promtool tsdb dump` writes them",
            ));
        }
        if !visit(&record) {
            break;
        }
    }
    Ok(())
}

fn read_sample(line: &str, record: &mut TextRecord) -> Option<()> {
    let (rest, time_ms) = line.rsplit_once(' ')?;
    let (labels, value) = rest.rsplit_once(' ')?;
    let mut labels = parse_labels(labels.strip_circumfix('{', '}')?)?;
    let name = labels.remove(NAME_LABEL)?;

    record.push(time_ms.as_bytes(), CellKind::Untyped);
    record.push(name.as_str()?.as_bytes(), CellKind::String);
    record.push(Value::Object(labels).to_string().as_bytes(), CellKind::JsonNested);
    record.push(value.as_bytes(), CellKind::Untyped);
    Some(())
}

fn parse_labels(mut text: &str) -> Option<Map<String, Value>> {
    let mut labels = Map::new();
    while !text.is_empty() {
        let name = if text.starts_with('"') {
            take_string(&mut text)?
        } else {
            let (name, rest) = text.split_at(text.find('=')?);
            text = rest;
            name.to_owned()
        };
        text = text.strip_prefix('=')?;
        labels.insert(name, take_string(&mut text)?.into());
        text = text.trim_start_matches([',', ' ']);
    }
    Some(labels)
}

/// Reads a string as Go's `strconv.Quote` writes it. JSON lacks most of its escapes for unprintable characters.
fn take_string(text: &mut &str) -> Option<String> {
    let mut characters = text.strip_prefix('"')?.chars();
    let mut string = String::new();
    loop {
        match characters.next()? {
            '"' => break,
            '\\' => string.push(take_escape(&mut characters)?),
            other => string.push(other),
        }
    }
    *text = characters.as_str();
    Some(string)
}

fn take_escape(characters: &mut Chars<'_>) -> Option<char> {
    match characters.next()? {
        'a' => Some('\x07'),
        'b' => Some('\x08'),
        'f' => Some('\x0c'),
        'n' => Some('\n'),
        'r' => Some('\r'),
        't' => Some('\t'),
        'v' => Some('\x0b'),
        // A higher byte stands for text that is no UTF-8.
        'x' => take_code_point(characters, 2).filter(char::is_ascii),
        'u' => take_code_point(characters, 4),
        'U' => take_code_point(characters, 8),
        plain @ ('"' | '\\') => Some(plain),
        _ => None,
    }
}

fn take_code_point(characters: &mut Chars<'_>, digit_count: usize) -> Option<char> {
    let (digits, rest) = characters.as_str().split_at_checked(digit_count)?;
    *characters = rest.chars();
    char::from_u32(u32::from_str_radix(digits, 16).ok()?)
}
