//! InfluxDB's line protocol as rows: a measurement is a table, and each tag and field a column.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{ArrayBuilder, ArrayRef, RecordBatch, TimestampMicrosecondArray, make_builder};
use arrow::datatypes::DataType;
use meridian_client::Value;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{BAD_COPY_FILE_FORMAT, DATETIME_FIELD_OVERFLOW, INVALID_PARAMETER_VALUE};
use meridian_proto::types::UTC;
use ring::digest::{SHA256, digest};

use super::lines::{FieldValue, Line, Lines};
use super::points::{Group, PointId, Points, Protocol, Skipped, TIME, check_column_count};

/// The least timestamp that `auto` does not read as seconds, as in InfluxDB 3. It lies in the year 2128.
const AUTO_SECONDS_END: u64 = 5_000_000_000;

/// Lines with the same measurement, keys and types.
struct Shape {
    table: String,
    tag_count: usize,
    columns: Vec<(String, Box<dyn ArrayBuilder>)>,
    ids: Vec<PointId>,
    numbers: Vec<usize>,
}

/// Lines without a timestamp get `now_us`.
pub fn decode(body: &[u8], precision: &str, now_us: i64) -> Result<Points, SqlError> {
    let unit_ns = unit_ns(precision)?;
    let (mut shapes, mut skipped) = (HashMap::<Vec<u8>, Shape>::new(), Skipped::default());
    let (mut column_count, mut scratch) = (0, Vec::new());
    for (number, line) in Lines::new(body) {
        let (time_ns, line) = match line.and_then(|line| with_time(line, unit_ns, now_us)) {
            Ok(timed) => timed,
            Err(error) => {
                skipped.add(number, 1, error);
                continue;
            }
        };
        let id = PointId { series: series(&line, &mut scratch), time_ns };
        write_shape(&line, &mut scratch);
        if let Some(shape) = shapes.get_mut(&scratch) {
            shape.push(number, id, &line);
        } else {
            column_count += 1 + line.tags.len() + line.fields.len();
            check_column_count(column_count)?;
            shapes.entry(scratch.clone()).or_insert_with(|| Shape::new(&line)).push(number, id, &line);
        }
    }
    let mut groups = shapes.into_values().map(Shape::finish).collect::<Result<Vec<_>, _>>()?;
    // The first line with a new field decides the column's type.
    groups.sort_by_key(|group| group.origins[0]);
    Ok(Points { protocol: Protocol::Lines, groups, skipped })
}

impl Shape {
    fn new(line: &Line) -> Self {
        let tags = line.tags.iter().map(|(key, _)| (key, DataType::Utf8));
        let keys = tags.chain(line.fields.iter().map(|(key, value)| (key, kind(value).0)));
        Self {
            table: line.measurement.to_string(),
            tag_count: line.tags.len(),
            columns: keys.map(|(key, data_type)| (key.to_string(), make_builder(&data_type, 0))).collect(),
            ids: Vec::new(),
            numbers: Vec::new(),
        }
    }

    fn push(&mut self, number: usize, id: PointId, line: &Line) {
        self.numbers.push(number);
        self.ids.push(id);
        let mut columns = self.columns.iter_mut().map(|(_, column)| column.as_mut());
        for ((_, tag), column) in line.tags.iter().zip(&mut columns) {
            Value::append(Some(&**tag), column);
        }
        for ((_, field), column) in line.fields.iter().zip(columns) {
            match field {
                FieldValue::Integer(value) => Value::append(Some(value), column),
                FieldValue::Unsigned(value) => Value::append(Some(value), column),
                FieldValue::Float(value) => Value::append(Some(value), column),
                FieldValue::Text(value) => Value::append(Some(&**value), column),
                FieldValue::Boolean(value) => Value::append(Some(value), column),
            };
        }
    }

    fn finish(self) -> Result<Group, SqlError> {
        let times = TimestampMicrosecondArray::from_iter_values(self.ids.iter().map(|id| id.time_ns.div_euclid(1000)));
        let times: ArrayRef = Arc::new(times.with_timezone(UTC));
        let others = self.columns.into_iter().map(|(name, mut column)| (name, column.finish(), true));
        let rows =
            RecordBatch::try_from_iter_with_nullable([(TIME.to_owned(), times, false)].into_iter().chain(others))?;
        Ok(Group { table: self.table, rows, identity_count: 1 + self.tag_count, ids: self.ids, origins: self.numbers })
    }
}

/// The line's time in nanoseconds, and the line without a field of that name, which InfluxDB drops too. A time must fit
/// 64 bits, so a wrong precision creates no chunks in far years.
fn with_time(mut line: Line, unit_ns: Option<i64>, now_us: i64) -> Result<(i64, Line), SqlError> {
    line.fields.retain(|(key, _)| key != TIME);
    if line.fields.is_empty() {
        return Err(SqlError::new(BAD_COPY_FILE_FORMAT, format!("expected a field other than \"{TIME}\"")));
    }
    let (count, unit_ns) =
        line.timestamp.map_or((now_us, 1000), |count| (count, unit_ns.unwrap_or(likely_unit_ns(count))));
    let time_ns =
        count.checked_mul(unit_ns).ok_or_else(|| SqlError::new(DATETIME_FIELD_OVERFLOW, "timestamp out of range"))?;
    Ok((time_ns, line))
}

/// The first half of the SHA-256 of the tags, with a zero byte after each key and each value. Tables store this hash,
/// so it must never change.
fn series(line: &Line, scratch: &mut Vec<u8>) -> [u8; 16] {
    scratch.clear();
    for text in line.tags.iter().flat_map(|(key, value)| [key, value]) {
        scratch.extend_from_slice(text.as_bytes());
        scratch.push(0);
    }
    digest(&SHA256, scratch).as_ref().first_chunk().copied().unwrap_or_default()
}

/// Writes the key of a line's shape. Its separators are bytes that UTF-8 never has.
fn write_shape(line: &Line, shape: &mut Vec<u8>) {
    shape.clear();
    shape.extend_from_slice(line.measurement.as_bytes());
    let tags = line.tags.iter().map(|(key, _)| (key, 0xff));
    for (key, separator) in tags.chain(line.fields.iter().map(|(key, value)| (key, kind(value).1))) {
        shape.push(separator);
        shape.extend_from_slice(key.as_bytes());
    }
}

/// A field's type, and the separator that stands for it.
fn kind(value: &FieldValue) -> (DataType, u8) {
    match value {
        FieldValue::Integer(_) => (DataType::Int64, 0xfa),
        FieldValue::Unsigned(_) => (DataType::UInt64, 0xfb),
        FieldValue::Float(_) => (DataType::Float64, 0xfc),
        FieldValue::Text(_) => (DataType::Utf8, 0xfd),
        FieldValue::Boolean(_) => (DataType::Boolean, 0xfe),
    }
}

/// `None` if the size of each timestamp tells its unit.
fn unit_ns(precision: &str) -> Result<Option<i64>, SqlError> {
    Ok(Some(match precision {
        "auto" => return Ok(None),
        "n" | "ns" | "nanosecond" => 1,
        "u" | "us" | "microsecond" => 1000,
        "ms" | "millisecond" => 1_000_000,
        "s" | "second" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        _ => {
            let message = format!("precision \"{precision}\" is none of ns, us, ms, s, m, h, auto");
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, message));
        }
    }))
}

fn likely_unit_ns(count: i64) -> i64 {
    match count.unsigned_abs() / AUTO_SECONDS_END {
        0 => 1_000_000_000,
        1..1000 => 1_000_000,
        1000..1_000_000 => 1000,
        _ => 1,
    }
}
