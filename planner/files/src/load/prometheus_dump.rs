//! The output of `promtool tsdb dump`, with lines like `{__name__="up", job="node"} 1 1700000000000`. Its rows have the
//! columns of remote write.

use std::io::{self, BufRead, Read};

use meridian_proto::SqlType;
use serde_json::{Deserializer, Map, Value};

use super::input::TextReader;
use super::record::{CellKind, RECORD_BYTES_MAX, TextRecord, malformed};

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
    loop {
        line.clear();
        record.clear();
        record.line += 1;
        if text.by_ref().take(RECORD_BYTES_MAX as u64).read_line(&mut line)? == 0 {
            return Ok(());
        }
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
            return Ok(());
        }
    }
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

/// Go quotes printable strings as JSON does.
fn take_string(text: &mut &str) -> Option<String> {
    let mut strings = Deserializer::from_str(text).into_iter::<String>();
    let string = strings.next()?.ok()?;
    *text = &text[strings.byte_offset()..];
    Some(string)
}
