//! Reads JSON lines and JSON arrays one object at a time, so that memory does not grow with an array.

use std::collections::HashMap;
use std::io::{self, BufRead};

use serde_json::Value;

use super::input::TextReader;
use super::json_document::{JsonObject, find_value, pick_rows, take_rows, to_row};
use super::record::{COLUMNS_MAX, CellKind, RECORD_BYTES_MAX, TextRecord, malformed};

/// Lines above JSON that count as its title. Further down, an object is likelier a value of a text file.
const TITLE_LINES_MAX: usize = 5;
/// The floats that Python writes although JSON lacks them.
const SPECIAL_FLOATS: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

pub(super) struct JsonReader {
    input: TextReader,
    /// The keys in the order of their first appearance.
    pub names: Vec<String>,
    positions: HashMap<String, usize>,
    line: u64,
    is_in_array: bool,
    /// Whether an object so far had one of [`SPECIAL_FLOATS`].
    has_special_floats: bool,
    /// The line where the last outermost object begins.
    object_line: u64,
    /// The path of the rows within each outermost object, unless those objects are the rows.
    rows_path: Option<String>,
    /// The path of a value within each row that also gets a column of its own.
    pub time_path: Option<String>,
    /// The rows of the last outermost object that are still to be read.
    pending: std::vec::IntoIter<JsonObject>,
}

impl JsonReader {
    pub(super) fn open(mut input: TextReader, skipped_lines: u64, rows_path: Option<String>) -> io::Result<Self> {
        (0..skipped_lines).try_for_each(|_| input.skip_until(b'\n').map(drop))?;
        Ok(Self {
            input,
            names: Vec::new(),
            positions: HashMap::new(),
            line: skipped_lines + 1,
            is_in_array: false,
            has_special_floats: false,
            object_line: 0,
            rows_path,
            time_path: None,
            pending: Vec::new().into_iter(),
        })
    }

    /// The path of the rows, if the file is a single document that holds them.
    pub(super) fn find_rows_path(mut self) -> io::Result<Option<String>> {
        let mut scratch = TextRecord::default();
        let Some(Value::Object(document)) = self.next_value(&mut scratch)? else { return Ok(None) };
        if !self.is_in_array {
            return if self.find_object()? { Ok(None) } else { pick_rows(&document) };
        }

        // Some APIs answer with a pair, as in `[{"page": 1}, [{...}, {...}]]`.
        let Some(Value::Array(rows)) = self.next_value(&mut scratch)? else { return Ok(None) };
        let is_pair = rows.iter().all(Value::is_object) && !self.find_object()?;
        Ok(is_pair.then(|| "1".to_owned()))
    }

    pub(super) fn first_rows(mut self, rows_max: usize, bytes_max: usize) -> io::Result<Vec<JsonObject>> {
        let mut rows = Vec::new();
        let mut scratch = TextRecord::default();
        let mut byte_count = 0;
        while rows.len() < rows_max
            && byte_count <= bytes_max
            && let Some(row) = self.next_row(&mut scratch)?
        {
            rows.push(row);
            byte_count += scratch.bytes.len();
            scratch.clear();
        }
        Ok(rows)
    }

    pub(super) fn read(&mut self, record: &mut TextRecord) -> io::Result<bool> {
        let Some(mut object) = self.next_row(record)? else { return Ok(false) };
        if let Some(path) = &self.time_path
            && let Some(time) = find_value(&object, path).cloned()
        {
            object.entry(path.clone()).or_insert(time);
        }

        record.clear();
        record.line = self.object_line;
        for (key, mut value) in object {
            let (position, start) = (self.position_of(key)?, record.bytes.len());
            let has_special_floats = self.has_special_floats && unmark_floats(&mut value);
            let kind = match &value {
                Value::String(_) if has_special_floats => CellKind::Untyped,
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

    fn next_row(&mut self, scratch: &mut TextRecord) -> io::Result<Option<JsonObject>> {
        loop {
            if let Some(row) = self.pending.next() {
                return Ok(Some(row));
            }
            let Some(value) = self.next_value(scratch)? else { return Ok(None) };
            let Some(path) = &self.rows_path else { return Ok(to_row(value, &[])) };
            self.pending = take_rows(value, path).map_err(|reason| malformed(self.object_line, &reason))?.into_iter();
        }
    }

    /// The next object or array.
    fn next_value(&mut self, scratch: &mut TextRecord) -> io::Result<Option<Value>> {
        if !self.find_object()? {
            return Ok(None);
        }
        self.object_line = self.line;
        scratch.clear();
        scratch.line = self.line;

        let key_count = self.read_object(scratch)?;
        let parsed = serde_json::from_slice::<Value>(&scratch.bytes).or_else(|_| {
            self.has_special_floats = true;
            serde_json::from_slice(&mark_floats(&scratch.bytes))
        });
        let value =
            parsed.map_err(|error| malformed(scratch.line, &format!("invalid JSON: {error} of this object")))?;
        if nested_key_count(&value) < key_count {
            return Err(malformed(scratch.line, "a key occurs twice in this object"));
        }
        Ok(Some(value))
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
        // A path that begins with a place makes an outermost array one document.
        let first_step = self.rows_path.as_deref().and_then(|path| path.split('.').next());
        let is_array_whole = first_step.is_some_and(|step| step.parse::<usize>().is_ok());
        loop {
            match (self.input.fill_buf()?.first(), self.is_in_array) {
                (Some(b'{'), _) | (Some(b'['), true) => return Ok(true),
                (Some(b'['), false) if is_array_whole => return Ok(true),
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
                    (b'{' | b'[', false) => depth += 1,
                    (b'}' | b']', false) => depth -= 1,
                    (b':', false) => key_count += 1,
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

/// Turns each of [`SPECIAL_FLOATS`] into a string that begins with a zero, as no string of SQL does.
fn mark_floats(mut text: &[u8]) -> Vec<u8> {
    let mut marked = Vec::with_capacity(text.len());
    let mut is_in_string = false;
    while let Some(first) = text.first() {
        let special = SPECIAL_FLOATS.iter().find(|word| !is_in_string && text.starts_with(word.as_bytes()));
        if let Some(word) = special {
            marked.extend_from_slice(format!("\"\\u0000{word}\"").as_bytes());
            text = &text[word.len()..];
            continue;
        }
        is_in_string ^= *first == b'"';
        let (taken, rest) = text.split_at(if *first == b'\\' { text.len().min(2) } else { 1 });
        marked.extend_from_slice(taken);
        text = rest;
    }
    marked
}

/// Leaves the words of marked floats as strings, as `to_jsonb` spells them. Returns whether there were any.
fn unmark_floats(value: &mut Value) -> bool {
    let unmark = |found: bool, part: &mut Value| unmark_floats(part) | found;
    match value {
        Value::String(text) if text.strip_prefix('\0').is_some_and(|word| SPECIAL_FLOATS.contains(&word)) => {
            text.remove(0);
            true
        }
        Value::Array(items) => items.iter_mut().fold(false, unmark),
        Value::Object(object) => object.values_mut().fold(false, unmark),
        _ => false,
    }
}

/// The parser limits the depth.
fn nested_key_count(value: &Value) -> usize {
    match value {
        Value::Object(object) => object.len() + object.values().map(nested_key_count).sum::<usize>(),
        Value::Array(items) => items.iter().map(nested_key_count).sum(),
        _ => 0,
    }
}

/// Number of lines above the JSON in a file's first bytes. JSON below a title would otherwise be read as CSV.
pub(super) fn lines_before_json(head: &[u8], skipped_lines: u64) -> Option<u64> {
    let starts = std::iter::once(0).chain(memchr::memchr_iter(b'\n', head).map(|end| end + 1));
    let mut lines = (0u64..).zip(starts).skip(skipped_lines as usize).take(TITLE_LINES_MAX + 1);
    // Below a quote, a line may be a part of a CSV field.
    let is_below_quote = |count: u64, start: usize| count > skipped_lines && head[..start].contains(&b'"');
    lines.find(|(count, start)| is_json(&head[*start..]) && !is_below_quote(*count, *start)).map(|(count, _)| count)
}

fn is_json(head: &[u8]) -> bool {
    let mut tokens = head.iter().filter(|byte| !byte.is_ascii_whitespace());
    matches!((tokens.next(), tokens.next()), (Some(b'{'), Some(b'"' | b'}')) | (Some(b'['), Some(b'{' | b'[' | b']')))
}
