//! Finds the rows within a JSON document, such as the answer `{"total": 2, "records": [...]}` of an API.
//!
//! A path is the keys from the outermost object on, joined by points. A single point is that object itself.

use std::io;

use serde_json::{Map, Value};

use super::dates::{DateShape, is_time_label};

pub(super) type JsonObject = Map<String, Value>;

const ROOT: &str = ".";
pub(super) const WHOLE_HINT: &str = "--whole-objects to load the document as one row";

/// A value that looks like a table.
struct Candidate<'a> {
    path: String,
    /// Its first row, or its arrays. `None` for a shape that the loader cannot read.
    fields: Option<&'a JsonObject>,
}

/// The path of the rows in a file's only object; `None` if that object is a row itself.
pub(super) fn pick_rows(document: &JsonObject) -> io::Result<Option<String>> {
    let mut candidates = Vec::new();
    add_candidates(document, ROOT, &mut candidates);
    let reason = match candidates.as_slice() {
        [] => return Ok(None),
        [Candidate { path, fields: Some(fields) }] if has_time(fields) || !has_time(document) => {
            return Ok(Some(path.clone()));
        }
        [Candidate { path, fields: Some(_) }] => format!("it has a time, and rows without one: use --rows {path}"),
        [Candidate { path, fields: None }] => {
            format!("the table at {path} is no array of objects and no object of equal arrays: reshape it")
        }
        several => {
            let paths: Vec<_> = several.iter().map(|candidate| candidate.path.as_str()).collect();
            format!("it has several tables: use --rows with one of {}", paths.join(", "))
        }
    };
    Err(io::Error::other(format!("{reason}, or use {WHOLE_HINT}")))
}

/// The rows at a path, which has an array of objects, or an array for each column.
pub(super) fn take_rows(document: JsonObject, path: &str) -> Result<Vec<JsonObject>, String> {
    let table = if path == ROOT { Some(Value::Object(document)) } else { take_value(document, path) };
    let unfit = || format!("--rows {path} names no array of objects and no object of equal arrays");
    match table {
        Some(Value::Array(items)) => {
            let row = |item| if let Value::Object(row) = item { Ok(row) } else { Err(unfit()) };
            items.into_iter().map(row).collect()
        }
        Some(Value::Object(columns)) => transpose(columns).ok_or_else(unfit),
        _ => Err(unfit()),
    }
}

fn add_candidates<'a>(object: &'a JsonObject, path: &str, candidates: &mut Vec<Candidate<'a>>) {
    if has_columns(object) {
        let fields = common_length(object).map(|_| object);
        return candidates.push(Candidate { path: path.to_owned(), fields });
    }
    // The keys are row numbers or times, as pandas writes them.
    if object.len() > 1 && object.keys().all(|key| key.starts_with(|first: char| first.is_ascii_digit())) {
        return candidates.push(Candidate { path: path.to_owned(), fields: None });
    }

    for (key, value) in object {
        let path = if path == ROOT { key.clone() } else { format!("{path}.{key}") };
        match value {
            Value::Object(inner) => add_candidates(inner, &path, candidates),
            Value::Array(items) if items.first().is_some_and(is_nested) => {
                candidates.push(Candidate { path, fields: items[0].as_object() });
            }
            _ => {}
        }
    }
}

/// Whether two arrays of plain values have the same length, of two or more.
fn has_columns(object: &JsonObject) -> bool {
    let columns = object.values().filter_map(Value::as_array).filter(|items| items.len() > 1 && !is_nested(&items[0]));
    let mut lengths: Vec<_> = columns.map(Vec::len).collect();
    lengths.sort_unstable();
    lengths.windows(2).any(|pair| pair[0] == pair[1])
}

/// `None` unless all values are arrays of one length.
fn common_length(object: &JsonObject) -> Option<usize> {
    let mut lengths = object.values().map(|value| value.as_array().map(Vec::len));
    let first = lengths.next()??;
    lengths.all(|length| length == Some(first)).then_some(first)
}

fn has_time(object: &JsonObject) -> bool {
    let is_date = |value: &Value| value.as_str().is_some_and(|text| DateShape::of(text.as_bytes()).is_some());
    let is_count = |value: &Value| value.is_i64() || value.as_array().is_some_and(|items| !items.iter().any(is_nested));
    object.iter().any(|(key, value)| is_date(value) || is_time_label(key) && is_count(value))
}

fn is_nested(value: &Value) -> bool {
    value.is_object() || value.is_array()
}

/// A key may have points itself.
fn take_value(object: JsonObject, path: &str) -> Option<Value> {
    object.into_iter().find_map(|(key, value)| match (path.strip_prefix(&key)?, value) {
        ("", value) => Some(value),
        (rest, Value::Object(inner)) => take_value(inner, rest.strip_prefix('.')?),
        _ => None,
    })
}

fn transpose(columns: JsonObject) -> Option<Vec<JsonObject>> {
    let mut rows = vec![JsonObject::new(); common_length(&columns)?];
    for (key, column) in columns {
        let Value::Array(values) = column else { return None };
        for (row, value) in rows.iter_mut().zip(values) {
            row.insert(key.clone(), value);
        }
    }
    Some(rows)
}
