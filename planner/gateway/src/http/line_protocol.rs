//! InfluxDB's line protocol as rows: a measurement is a table, and each tag and field a column.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{
    ArrayRef, BinaryBuilder, BooleanArray, Float64Array, Int64Array, RecordBatch, StringArray,
    TimestampMicrosecondArray, UInt64Array,
};
use bytes::Bytes;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{BAD_COPY_FILE_FORMAT, DATETIME_FIELD_OVERFLOW, INVALID_PARAMETER_VALUE};
use meridian_proto::types::UTC;

use super::lines::{FieldValue, LineParser, ParsedLine};
use super::points::{DecodedPoints, IngestProtocol, PointGroup, PointId, SkippedPoints, TIME, check_column_count};
use super::series_cache::SeriesCache;

/// The least timestamp that `auto` does not read as seconds, as in InfluxDB 3. It lies in the year 2128.
const AUTO_SECONDS_END: u64 = 5_000_000_000;

/// Lines with the same measurement, keys and types.
struct Shape {
    key: Vec<u8>,
    table: String,
    tags: Vec<(String, BinaryBuilder)>,
    fields: Vec<(String, FieldColumn)>,
    ids: Vec<PointId>,
    numbers: Vec<usize>,
}

enum FieldColumn {
    Integer(Vec<i64>),
    Unsigned(Vec<u64>),
    Float(Vec<f64>),
    Text(BinaryBuilder),
    Boolean(Vec<bool>),
}

#[derive(Default)]
struct Shapes {
    /// Shapes in the order of their first lines, since the first line with a new field decides the column's type.
    all: Vec<Shape>,
    positions: HashMap<Vec<u8>, usize>,
    /// The key and the position of the last line's shape.
    key: Vec<u8>,
    last: usize,
    column_count: usize,
}

/// Lines without a timestamp get `now_us`.
pub fn decode(body: &[u8], precision: &str, now_us: i64, cache: &SeriesCache) -> Result<DecodedPoints, SqlError> {
    let unit_ns = unit_ns(precision)?;
    let (mut shapes, mut skipped) = (Shapes::default(), SkippedPoints::default());
    let (mut lines, mut line) = (LineParser::new(body, cache), ParsedLine::default());
    while let Some((number, outcome)) = lines.read_next(&mut line) {
        match outcome.and_then(|()| take_time(&mut line, unit_ns, now_us)) {
            Ok(time_ns) => shapes.of_line(&line)?.push(number, time_ns, &line),
            Err(error) => skipped.add(number, 1, error),
        }
    }
    let groups = shapes.all.into_iter().map(Shape::finish).collect::<Result<_, _>>()?;
    Ok(DecodedPoints { protocol: IngestProtocol::Lines, groups, skipped })
}

impl Shapes {
    fn of_line(&mut self, line: &ParsedLine) -> Result<&mut Shape, SqlError> {
        line.series.joined_names().clone_into(&mut self.key);
        for (name, value) in &line.fields {
            self.key.push(separator(value));
            self.key.extend_from_slice(name.as_bytes());
        }
        if self.all.get(self.last).is_none_or(|last| last.key != self.key) {
            self.last = self.positions.get(&self.key).copied().unwrap_or(self.all.len());
        }
        if self.last == self.all.len() {
            self.column_count += 1 + line.series.tag_values().count() + line.fields.len();
            check_column_count(self.column_count)?;
            self.positions.insert(self.key.clone(), self.last);
            self.all.push(Shape::new(self.key.clone(), line));
        }
        Ok(&mut self.all[self.last])
    }
}

impl Shape {
    fn new(key: Vec<u8>, line: &ParsedLine) -> Self {
        let mut names = line.series.names();
        Self {
            key,
            table: names.next().unwrap_or_default(),
            tags: names.map(|name| (name, BinaryBuilder::with_capacity(0, 0))).collect(),
            fields: line.fields.iter().map(|(name, value)| (name.to_string(), FieldColumn::new(value))).collect(),
            ids: Vec::new(),
            numbers: Vec::new(),
        }
    }

    fn push(&mut self, number: usize, time_ns: i64, line: &ParsedLine) {
        self.numbers.push(number);
        self.ids.push(PointId { series: line.series.hash(), time_ns });
        for ((_, column), value) in self.tags.iter_mut().zip(line.series.tag_values()) {
            column.append_value(value);
        }
        for ((_, column), (_, value)) in self.fields.iter_mut().zip(&line.fields) {
            column.push(value);
        }
    }

    fn finish(self) -> Result<PointGroup, SqlError> {
        let times = TimestampMicrosecondArray::from_iter_values(self.ids.iter().map(|id| id.time_ns.div_euclid(1000)));
        let mut columns = vec![(TIME.to_owned(), Arc::new(times.with_timezone(UTC)) as ArrayRef, false)];
        let identity_count = 1 + self.tags.len();
        let tags = self.tags.into_iter().map(|(name, values)| (name, FieldColumn::Text(values)));
        for (name, column) in tags.chain(self.fields) {
            columns.push((name, column.finish()?, true));
        }
        let rows = RecordBatch::try_from_iter_with_nullable(columns)?;
        Ok(PointGroup {
            table: self.table,
            rows,
            identity_count,
            ids: self.ids,
            origins: self.numbers,
            request: Bytes::new(),
        })
    }
}

impl FieldColumn {
    fn new(value: &FieldValue) -> Self {
        match value {
            FieldValue::Integer(_) => Self::Integer(Vec::new()),
            FieldValue::Unsigned(_) => Self::Unsigned(Vec::new()),
            FieldValue::Float(_) => Self::Float(Vec::new()),
            FieldValue::Text(_) => Self::Text(BinaryBuilder::with_capacity(0, 0)),
            FieldValue::Boolean(_) => Self::Boolean(Vec::new()),
        }
    }

    fn push(&mut self, value: &FieldValue) {
        match (self, value) {
            (Self::Integer(values), FieldValue::Integer(value)) => values.push(*value),
            (Self::Unsigned(values), FieldValue::Unsigned(value)) => values.push(*value),
            (Self::Float(values), FieldValue::Float(value)) => values.push(*value),
            (Self::Text(values), FieldValue::Text(value)) => values.append_value(value.as_bytes()),
            (Self::Boolean(values), FieldValue::Boolean(value)) => values.push(*value),
            _ => unreachable!("the key of a shape has the types of its fields"),
        }
    }

    fn finish(self) -> Result<ArrayRef, SqlError> {
        Ok(match self {
            Self::Integer(values) => Arc::new(Int64Array::from(values)),
            Self::Unsigned(values) => Arc::new(UInt64Array::from(values)),
            Self::Float(values) => Arc::new(Float64Array::from(values)),
            Self::Text(mut values) => Arc::new(StringArray::try_from_binary(values.finish())?),
            Self::Boolean(values) => Arc::new(BooleanArray::from(values)),
        })
    }
}

/// Returns the line's time in nanoseconds, and drops a field of that name, as InfluxDB does. A time must fit
/// 64 bits, so a wrong precision creates no chunks in far years.
fn take_time(line: &mut ParsedLine, unit_ns: Option<i64>, now_us: i64) -> Result<i64, SqlError> {
    line.fields.retain(|(key, _)| key != TIME);
    if line.fields.is_empty() {
        return Err(SqlError::new(BAD_COPY_FILE_FORMAT, format!("expected a field other than \"{TIME}\"")));
    }
    let (count, unit_ns) =
        line.timestamp.map_or((now_us, 1000), |count| (count, unit_ns.unwrap_or(likely_unit_ns(count))));
    count.checked_mul(unit_ns).ok_or_else(|| SqlError::new(DATETIME_FIELD_OVERFLOW, "timestamp out of range"))
}

/// The byte that stands for a field's type in the key of a shape. UTF-8 never has these bytes.
fn separator(value: &FieldValue) -> u8 {
    match value {
        FieldValue::Integer(_) => 0xfa,
        FieldValue::Unsigned(_) => 0xfb,
        FieldValue::Float(_) => 0xfc,
        FieldValue::Text(_) => 0xfd,
        FieldValue::Boolean(_) => 0xfe,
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

pub(super) fn likely_unit_ns(count: i64) -> i64 {
    match count.unsigned_abs() / AUTO_SECONDS_END {
        0 => 1_000_000_000,
        1..1000 => 1_000_000,
        1000..1_000_000 => 1000,
        _ => 1,
    }
}
