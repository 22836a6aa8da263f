//! Reads JSON lines and JSON arrays one object at a time, so that memory does not grow with an array.

use std::collections::HashMap;
use std::io::{self, BufRead};

use serde_json::{Map, Value};

use super::input::TextReader;
use super::record::{COLUMNS_MAX, CellKind, RECORD_BYTES_MAX, TextRecord, malformed};

pub(super) struct JsonReader {
    input: TextReader,
    /// The keys in the order of their first appearance.
    pub names: Vec<String>,
    positions: HashMap<String, usize>,
    line: u64,
    is_in_array: bool,
}

impl JsonReader {
    pub(super) fn new(input: TextReader) -> Self {
        Self { input, names: Vec::new(), positions: HashMap::new(), line: 1, is_in_array: false }
    }

    pub(super) fn read(&mut self, record: &mut TextRecord) -> io::Result<bool> {
        if !self.find_object()? {
            return Ok(false);
        }
        record.clear();
        record.line = self.line;
        let key_count = self.read_object(record)?;
        let object: Map<String, Value> = serde_json::from_slice(&record.bytes)
            .map_err(|error| malformed(record.line, &format!("invalid JSON: {error} of this object")))?;
        if object.len() < key_count {
            return Err(malformed(record.line, "a key occurs twice in this object"));
        }
        record.clear();
        for (key, value) in object {
            let (position, start) = (self.position_of(key)?, record.bytes.len());
            let kind = match &value {
                Value::Null => CellKind::Null,
                Value::String(_) => CellKind::String,
                Value::Bool(_) | Value::Number(_) => CellKind::Untyped,
                Value::Array(_) | Value::Object(_) => CellKind::JsonNested,
            };
            match value {
                Value::String(string) => record.bytes.extend_from_slice(string.as_bytes()),
                other => serde_json::to_writer(&mut record.bytes, &other)?,
            }
            record.cells.resize(self.names.len(), (0..0, CellKind::Null));
            record.cells[position] = (start..record.bytes.len(), kind);
        }
        Ok(true)
    }

    fn position_of(&mut self, key: String) -> io::Result<usize> {
        let position = *self.positions.entry(key).or_insert_with_key(|key| {
            self.names.push(key.clone());
            self.names.len() - 1
        });
        let too_many = || malformed(self.line, &format!("the objects have more than {COLUMNS_MAX} distinct keys"));
        (position < COLUMNS_MAX).then_some(position).ok_or_else(too_many)
    }

    fn find_object(&mut self) -> io::Result<bool> {
        loop {
            match (self.input.fill_buf()?.first(), self.is_in_array) {
                (Some(b'{'), _) => return Ok(true),
                (None, false) => return Ok(false),
                (None, true) => return Err(malformed(self.line, "the JSON array is never closed")),
                (Some(b'['), false) | (Some(b']'), true) => self.is_in_array = !self.is_in_array,
                (Some(b'\n'), _) => self.line += 1,
                (Some(b' ' | b'\t' | b'\r' | b','), _) => {}
                _ => return Err(malformed(self.line, "a row must be a JSON object")),
            }
            self.input.consume(1);
        }
    }

    /// Finds the object's end, and counts its keys, since the parser drops repeated ones. The parser checks the rest.
    fn read_object(&mut self, record: &mut TextRecord) -> io::Result<usize> {
        let (mut depth, mut key_count, mut is_in_string, mut is_escaped) = (0usize, 0, false, false);
        loop {
            let block = self.input.fill_buf()?;
            if block.is_empty() || record.bytes.len() > RECORD_BYTES_MAX {
                return Err(malformed(record.line, "a JSON object is never closed, or is longer than 64 MiB"));
            }
            let end = block.iter().position(|byte| {
                match (byte, is_in_string) {
                    _ if is_escaped => is_escaped = false,
                    (b'\\', true) => is_escaped = true,
                    (b'"', _) => is_in_string = !is_in_string,
                    (b'{', false) => depth += 1,
                    (b'}', false) => depth -= 1,
                    (b':', false) if depth == 1 => key_count += 1,
                    (b'\n', _) => self.line += 1,
                    _ => {}
                }
                depth == 0
            });
            let length = end.map_or(block.len(), |end| end + 1);
            record.bytes.extend_from_slice(&block[..length]);
            self.input.consume(length);
            if end.is_some() {
                return Ok(key_count);
            }
        }
    }
}

pub(super) fn is_json(head: &[u8]) -> bool {
    let mut tokens = head.iter().filter(|byte| !byte.is_ascii_whitespace());
    matches!((tokens.next(), tokens.next()), (Some(b'{'), Some(b'"' | b'}')) | (Some(b'['), Some(b'{' | b'[' | b']')))
}
