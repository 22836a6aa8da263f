//! Finds the rows within a JSON document, such as the answer `{"total": 2, "records": [...]}` of an API.
//!
//! A path is the keys from the outermost value on, joined by points. A number is a place in an array. A single
//! point is that value itself. A star is each element of an array of series, whose rows then form one table.

use std::collections::HashSet;
use std::io;

use serde_json::{Map, Value};

use super::dates::{DateShape, has_clock};
use super::labels::is_time_label;
use super::options::EpochUnit;

pub(super) type JsonObject = Map<String, Value>;

const ROOT: &str = ".";
pub(super) const WHOLE_HINT: &str = "--whole-objects to load the document as one row";

/// A value that looks like a table.
struct Candidate<'a> {
    path: String,
    /// Its first row, or its arrays. `None` for a shape that only `--rows` makes a table.
    fields: Option<&'a JsonObject>,
}

/// The path of the rows in a file's only object; `None` if that object is a row itself.
pub(super) fn pick_rows(document: &JsonObject) -> io::Result<Option<String>> {
    // pandas has further arrays beside its rows, which describe them.
    let is_split = column_names(document).is_some() && document.get("index").is_some_and(Value::is_array);
    let is_described = is_split || find_value(document, "schema.fields").is_some();
    if is_described && document.get("data").is_some_and(Value::is_array) {
        return Ok(Some("data".to_owned()));
    }

    let mut candidates = Vec::new();
    add_candidates(document, ROOT, &mut candidates);
    let reason = match candidates.as_slice() {
        [] => return Ok(None),
        [Candidate { path, fields: Some(fields) }] if has_time(fields) || !has_time(document) => {
            return Ok(Some(path.clone()));
        }
        [Candidate { path, fields: Some(_) }] => format!("it has a time, and rows without one: use --rows {path}"),
        [Candidate { path, fields: None }] => {
            format!("the table at {path} is no array of objects and no object of equal arrays: use --rows {path}")
        }
        several => {
            let paths: Vec<_> = several.iter().map(|candidate| candidate.path.as_str()).collect();
            format!("it has several tables: use --rows with one of {}", paths.join(", "))
        }
    };
    Err(io::Error::other(format!("{reason}, or use {WHOLE_HINT}")))
}

/// The path of a time that all rows have in a nested object, such as `properties.time`. A time of the rows themselves
/// goes first, unless it is constant and a nested one differs. Among nested times, clocks go before dates.
pub(super) fn pick_time_path(rows: &[JsonObject]) -> Option<String> {
    let first = rows.first()?;
    let has_value = |row: &JsonObject, path: &str| find_value(row, path).is_some_and(|value| !value.is_null());
    let is_constant = |path: &str| rows.iter().all(|row| find_value(row, path) == find_value(first, path));
    let lacks_clock =
        |path: &str| find_value(first, path).and_then(Value::as_str).is_some_and(|text| !has_clock(text.as_bytes()));

    let mut paths = find_time_paths(first);
    paths.retain(|path| rows.iter().all(|row| has_value(row, path)));
    let best =
        paths.into_iter().min_by_key(|path| (is_constant(path), !first.contains_key(path), lacks_clock(path)))?;
    if first.contains_key(&best) { None } else { Some(best) }
}

/// The paths of all values of an object that look like times, also of those within its objects.
pub(super) fn find_time_paths(object: &JsonObject) -> Vec<String> {
    let mut paths = Vec::new();
    for (key, value) in object {
        let is_epoch = value.as_f64().is_some_and(|count| EpochUnit::of_range(count, count).is_some());
        if let Value::Object(inner) = value {
            paths.extend(find_time_paths(inner).into_iter().map(|path| format!("{key}.{path}")));
        } else if is_date(value) || is_epoch && is_time_label(key) {
            paths.push(key.clone());
        }
    }
    paths
}

/// The value at a path of keys.
pub(super) fn find_value<'a>(object: &'a JsonObject, path: &str) -> Option<&'a Value> {
    object.iter().find_map(|(key, value)| match path.strip_prefix(key.as_str())? {
        "" => Some(value),
        rest => find_value(value.as_object()?, rest.strip_prefix('.')?),
    })
}

/// The rows at a path. It has an array of rows, an array for each column, or an object with a key for each row.
pub(super) fn take_rows(mut document: Value, path: &str) -> Result<Vec<JsonObject>, String> {
    // The reader passes on the elements of an outermost array one by one.
    let rows = match path.strip_prefix("*.") {
        Some(rest) => take_series_rows(document, "series", rest),
        None => take_all_rows(&mut document, path),
    };
    rows.ok_or_else(|| format!("--rows {path} names no array of rows and no object of equal arrays"))
}

fn take_all_rows(document: &mut Value, path: &str) -> Option<Vec<JsonObject>> {
    let Some((outer, rest)) = path.split_once(".*.") else { return take_table(document, path) };
    let Value::Array(all_series) = take_value(document, outer, &mut Vec::new())? else { return None };
    let name = outer.rsplit('.').next()?;

    let mut rows = Vec::new();
    for series in all_series {
        rows.extend(take_series_rows(series, name, rest)?);
    }
    Some(rows)
}

/// Each row also gets the other members of its series, which tell it from the rows of other series.
fn take_series_rows(mut series: Value, name: &str, path: &str) -> Option<Vec<JsonObject>> {
    let mut rows = take_all_rows(&mut series, path)?;
    for (key, value) in series.as_object()? {
        for row in &mut rows {
            let mut label = format!("{name}.{key}");
            while row.contains_key(&label) {
                label = format!("{name}.{label}");
            }
            row.insert(label, value.clone());
        }
    }
    Some(rows)
}

fn take_table(document: &mut Value, path: &str) -> Option<Vec<JsonObject>> {
    let mut names = Vec::new();
    let index = if path == "data" { document.get("index").and_then(Value::as_array).cloned() } else { None };
    let table = if path == ROOT { Some(document.take()) } else { take_value(document, path, &mut names) };
    let rows: Option<Vec<JsonObject>> = match table {
        Some(Value::Array(items)) => items.into_iter().map(|item| to_row(item, &names)).collect(),
        Some(Value::Object(columns)) if common_length(&columns).is_some() => transpose(columns),
        Some(Value::Object(columns)) if has_keyed_columns(&columns) => Some(transpose_keyed(columns)),
        Some(Value::Object(rows)) => rows.into_iter().map(|(key, value)| to_keyed_row(key, value)).collect(),
        _ => None,
    };
    let mut rows = rows?;

    // pandas writes the index of its rows beside them, and it often is their time.
    if let Some(index) = index
        && index.len() == rows.len()
    {
        for (row, value) in rows.iter_mut().zip(index) {
            row.entry("index").or_insert(value);
        }
    }
    Some(rows)
}

/// An array is a row too. Its columns are numbered, unless there is a name for each.
pub(super) fn to_row(item: Value, names: &[String]) -> Option<JsonObject> {
    match item {
        Value::Object(row) => Some(row),
        Value::Array(values) if values.len() == names.len() => Some(names.iter().cloned().zip(values).collect()),
        Value::Array(values) => Some((1..).map(|number| format!("column{number}")).zip(values).collect()),
        _ => None,
    }
}

fn to_keyed_row(key: String, value: Value) -> Option<JsonObject> {
    let mut row = JsonObject::from_iter([("key".to_owned(), Value::String(key))]);
    match value {
        Value::Object(fields) if !fields.contains_key("key") => row.extend(fields),
        Value::Array(_) => return None,
        other => row.extend([("value".to_owned(), other)]),
    }
    Some(row)
}

fn add_candidates<'a>(object: &'a JsonObject, path: &str, candidates: &mut Vec<Candidate<'a>>) {
    if has_columns(object) {
        let fields = common_length(object).map(|_| object);
        return candidates.push(Candidate { path: path.to_owned(), fields });
    }
    if has_keyed_columns(object) {
        return candidates.push(Candidate { path: path.to_owned(), fields: Some(object) });
    }
    if has_row_keys(object) {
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

/// Whether the keys are row numbers or times, as pandas writes them.
fn has_row_keys(object: &JsonObject) -> bool {
    object.len() > 1 && object.keys().all(|key| key.starts_with(|first: char| first.is_ascii_digit()))
}

/// Whether an object has several columns with the same row keys, as in `{"rain": {"0": 1, "1": 2}, "wind": {...}}`.
fn has_keyed_columns(object: &JsonObject) -> bool {
    let Some(first) = object.values().next().and_then(Value::as_object) else { return false };
    let is_alike = |column: &Value| column.as_object().is_some_and(|column| column.keys().eq(first.keys()));
    let has_names = object.len() > 1 && !has_row_keys(object) && !object.contains_key("key");
    has_names && has_row_keys(first) && object.values().all(is_alike)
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
    let is_count = |value: &Value| value.is_i64() || value.as_array().is_some_and(|items| !items.iter().any(is_nested));
    object.iter().any(|(key, value)| is_date(value) || is_time_label(key) && is_count(value))
}

fn is_date(value: &Value) -> bool {
    value.as_str().is_some_and(|text| DateShape::of(text.as_bytes()).is_some())
}

fn is_nested(value: &Value) -> bool {
    value.is_object() || value.is_array()
}

/// Removes a value. A key may have points itself. `names` gets the names of columns that stand beside the value.
fn take_value(container: &mut Value, path: &str, names: &mut Vec<String>) -> Option<Value> {
    match container {
        Value::Object(object) => {
            *names = column_names(object).unwrap_or_default();
            object.shift_remove(path).or_else(|| {
                object.iter_mut().find_map(|(key, value)| {
                    take_value(value, path.strip_prefix(key.as_str())?.strip_prefix('.')?, names)
                })
            })
        }
        Value::Array(items) => match path.split_once('.') {
            Some((place, rest)) => take_value(items.get_mut(place.parse::<usize>().ok()?)?, rest, names),
            None => items.get_mut(path.parse::<usize>().ok()?).map(Value::take),
        },
        _ => None,
    }
}

/// `None` unless the names are distinct, since a row would lose a value otherwise.
fn column_names(object: &JsonObject) -> Option<Vec<String>> {
    let names = ["columns", "column_names", "fields"].into_iter().find_map(|key| object.get(key)?.as_array())?;
    let names: Vec<String> = names.iter().map(|name| name.as_str().map(str::to_owned)).collect::<Option<_>>()?;
    (names.iter().collect::<HashSet<_>>().len() == names.len()).then_some(names)
}

/// The rows of columns that [`has_keyed_columns`] accepts.
fn transpose_keyed(columns: JsonObject) -> Vec<JsonObject> {
    let mut rows: Vec<JsonObject> = Vec::new();
    for (name, column) in columns {
        let Value::Object(values) = column else { continue };
        for (place, (key, value)) in values.into_iter().enumerate() {
            if place == rows.len() {
                rows.push(JsonObject::from_iter([("key".to_owned(), Value::String(key))]));
            }
            rows[place].insert(name.clone(), value);
        }
    }
    rows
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
