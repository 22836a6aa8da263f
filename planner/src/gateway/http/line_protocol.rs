//! InfluxDB's line protocol as rows: a measurement is a table, and each tag and field a column.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{ArrayBuilder, ArrayRef, RecordBatch, TimestampMicrosecondArray, make_builder};
use arrow::datatypes::DataType;
use influxdb_line_protocol::{FieldValue, ParsedLine, parse_lines, split_lines};
use meridian_client::Value;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{
    BAD_COPY_FILE_FORMAT, CHARACTER_NOT_IN_REPERTOIRE, DATETIME_FIELD_OVERFLOW, INVALID_PARAMETER_VALUE,
    PROGRAM_LIMIT_EXCEEDED,
};
use meridian_proto::types::UTC;

use super::points::{Group, Points, Skipped, TIME};

/// Columns of all groups of a request together. Each takes some 300 bytes, however short its line is.
const COLUMNS_MAX: usize = 100_000;

/// Lines with the same measurement, keys and types.
struct Lines {
    table: String,
    times: Vec<i64>,
    columns: Vec<(String, Box<dyn ArrayBuilder>)>,
    numbers: Vec<usize>,
}

/// Lines without a timestamp get `now_us`.
pub fn decode(body: &[u8], precision: Option<&str>, now_us: i64) -> Result<Points, SqlError> {
    let unit_ns = unit_ns(precision.unwrap_or_default())?;
    let text = std::str::from_utf8(body)
        .map_err(|error| SqlError::new(CHARACTER_NOT_IN_REPERTOIRE, format!("invalid body: {error}")))?;
    let (mut groups, mut skipped) = (HashMap::<Vec<u8>, Lines>::new(), Skipped::default());
    let mut column_count = 0;
    for (number, line) in (1..).zip(split_lines(text)) {
        let Some(parsed) = parse_lines(line.trim_end_matches('\r')).next() else { continue };
        let parsed = parsed.map_err(malformed);
        match parsed.and_then(|line| Ok((line.timestamp.map_or(Ok(now_us), |count| time_us(count, unit_ns))?, line))) {
            Ok((time, mut line)) => {
                // Some senders write the fields in another order each time.
                line.field_set.sort_by(|left, right| left.0.cmp(&right.0));
                let lines = groups.entry(shape(&line)).or_insert_with(|| {
                    column_count += line.column_count();
                    Lines::new(&line)
                });
                lines.push(number, time, &line);
            }
            Err(error) => skipped.add(number, 1, error),
        }
        if column_count > COLUMNS_MAX {
            return Err(SqlError::new(
                PROGRAM_LIMIT_EXCEEDED,
                "a request has too many different sets of tags and fields",
            ));
        }
    }
    let mut groups = groups.into_values().map(Lines::finish).collect::<Result<Vec<_>, _>>()?;
    // The first line with a new field decides the column's type.
    groups.sort_by_key(|group| group.origins[0]);
    Ok(Points { groups, skipped })
}

impl Lines {
    fn new(line: &ParsedLine) -> Self {
        let columns = keys(line).map(|(key, data_type)| (key.to_owned(), make_builder(&data_type, 0))).collect();
        Self { table: line.series.measurement.to_string(), times: Vec::new(), columns, numbers: Vec::new() }
    }

    fn push(&mut self, number: usize, time_us: i64, line: &ParsedLine) {
        self.numbers.push(number);
        self.times.push(time_us);
        let mut columns = self.columns.iter_mut().map(|(_, column)| column.as_mut());
        for ((_, tag), column) in line.series.tag_set.iter().flatten().zip(&mut columns) {
            Value::append(Some(tag.as_str()), column);
        }
        for ((_, field), column) in line.field_set.iter().zip(columns) {
            match field {
                FieldValue::I64(value) => Value::append(Some(value), column),
                FieldValue::U64(value) => Value::append(Some(value), column),
                FieldValue::F64(value) => Value::append(Some(value), column),
                FieldValue::String(value) => Value::append(Some(value.as_str()), column),
                FieldValue::Boolean(value) => Value::append(Some(value), column),
            };
        }
    }

    fn finish(self) -> Result<Group, SqlError> {
        let times: ArrayRef = Arc::new(TimestampMicrosecondArray::from(self.times).with_timezone(UTC));
        let others = self.columns.into_iter().map(|(name, mut column)| (name, column.finish(), true));
        let rows =
            RecordBatch::try_from_iter_with_nullable([(TIME.to_owned(), times, false)].into_iter().chain(others))?;
        Ok(Group { table: self.table, rows, origins: self.numbers })
    }
}

/// Names and types of a line's tags and fields.
fn keys<'a>(line: &'a ParsedLine) -> impl Iterator<Item = (&'a str, DataType)> {
    let tags = line.series.tag_set.iter().flatten().map(|(key, _)| (key.as_str(), DataType::Utf8));
    tags.chain(line.field_set.iter().map(|(key, value)| (key.as_str(), kind(value).0)))
}

/// The key of a line's group. Its separators are bytes that UTF-8 never has.
fn shape(line: &ParsedLine) -> Vec<u8> {
    let tags = line.series.tag_set.iter().flatten().map(|(key, _)| (key, 0xff));
    let mut shape = line.series.measurement.as_bytes().to_vec();
    for (key, separator) in tags.chain(line.field_set.iter().map(|(key, value)| (key, kind(value).1))) {
        shape.push(separator);
        shape.extend_from_slice(key.as_bytes());
    }
    shape
}

/// A field's type, and the separator that stands for it.
fn kind(value: &FieldValue) -> (DataType, u8) {
    match value {
        FieldValue::I64(_) => (DataType::Int64, 0xfa),
        FieldValue::U64(_) => (DataType::UInt64, 0xfb),
        FieldValue::F64(_) => (DataType::Float64, 0xfc),
        FieldValue::String(_) => (DataType::Utf8, 0xfd),
        FieldValue::Boolean(_) => (DataType::Boolean, 0xfe),
    }
}

fn unit_ns(precision: &str) -> Result<i128, SqlError> {
    Ok(match precision {
        "" | "n" | "ns" => 1,
        "u" | "us" => 1000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        _ => {
            return Err(SqlError::new(
                INVALID_PARAMETER_VALUE,
                format!("precision \"{precision}\" is none of ns, us, ms, s, m, h"),
            ));
        }
    })
}

fn malformed(error: influxdb_line_protocol::Error) -> SqlError {
    let message = match error {
        // The parser's own text only names one of its functions.
        influxdb_line_protocol::Error::GenericParsingError { .. } => {
            "expected measurement[,tag=value...] field=value[,...] [timestamp]".to_owned()
        }
        other => other.to_string(),
    };
    SqlError::new(BAD_COPY_FILE_FORMAT, message)
}

/// The range is that of nanoseconds in 64 bits, so a wrong precision creates no chunks in far years.
fn time_us(count: i64, unit_ns: i128) -> Result<i64, SqlError> {
    let time_ns = i64::try_from(i128::from(count) * unit_ns)
        .map_err(|_| SqlError::new(DATETIME_FIELD_OVERFLOW, "timestamp out of range"))?;
    Ok(time_ns.div_euclid(1000))
}
