//! Turns the values of one column into SQL's spelling for their type.

use std::borrow::Cow;

use arrow::array::AsArray;
use arrow::datatypes::TimestampMicrosecondType;
use meridian_pgtypes::date_style::DateOrder;
use meridian_pgtypes::from_text;
use meridian_proto::SqlType;
use meridian_proto::packed::PackedType;
use meridian_proto::time::US_PER_DAY;

use super::clock_changes::EarlierRows;
use super::dates::{
    DateShape, UNCLEAR_YEARS, find_short_year, has_clock, has_unordered_date, has_zone, is_compact, is_period,
    respelled, spell_offset, with_shared_zone, write_compact, write_reordered,
};
use super::file::is_instant;
use super::numbers::{count_decimals, parse, split_digits, write_number};
use super::options::{EpochUnit, LoadOptions, is_missing, show_value};
use super::record::{CellKind, TextRecord};
use super::target::TargetColumn;
use crate::path_keys::PathKey;

/// The conversion of one column's values.
#[derive(Clone)]
pub(super) struct ColumnConversion {
    pub position: usize,
    /// The key that has the value of all rows, in place of a position.
    pub key: Option<PathKey>,
    pub target: TargetColumn,
    /// Whether the values have a type already, as in Parquet.
    pub is_verbatim: bool,
    /// Whether COPY reads each value as the file spells it, apart from the markers of missing values.
    pub is_plain: bool,
    pub mark: u8,
    pub order: Option<DateOrder>,
    pub epoch: Option<EpochUnit>,
    /// Whether the values get back the spaces that the reader has taken from them.
    pub keeps_spaces: bool,
    /// The offset that the label gives to times without a zone, in seconds east. It overrides the zone of the load.
    pub label_offset_s: Option<i32>,
    /// Whether it has local times, and the zone's clocks change between them.
    pub spans_clock_change: bool,
    pub earlier_rows: Vec<EarlierRows>,
    /// The column for the nanoseconds beyond a time's microseconds. Without one, they are rounded.
    pub nanos: Option<TargetColumn>,
}

impl ColumnConversion {
    pub(super) fn cell<'a>(&'a self, record: &'a TextRecord) -> (&'a [u8], CellKind) {
        match &self.key {
            Some(key) => key_cell(key),
            None if self.keeps_spaces => record.padded_cell(self.position),
            None => record.cell(self.position),
        }
    }

    /// Appends the value in SQL's spelling. Returns false for NULL.
    pub(super) fn write(
        &self,
        (value, kind): (&[u8], CellKind),
        options: &LoadOptions,
        out: &mut Vec<u8>,
    ) -> Result<bool, String> {
        match &self.target.sql_type {
            _ if kind == CellKind::Null || kind == CellKind::Trimmed && value.is_empty() => return Ok(false),
            _ if self.is_verbatim => {
                let start = out.len();
                out.extend_from_slice(value);
                self.add_label_offset(out, start);
            }
            _ if options.is_null(value) => return Ok(false),
            SqlType::Text | SqlType::Varchar(_) | SqlType::Char(_) | SqlType::Packed(PackedType::Citext) => {
                out.extend_from_slice(value)
            }
            SqlType::Json | SqlType::Jsonb if kind == CellKind::String => {
                serde_json::to_writer(out, &String::from_utf8_lossy(value)).map_err(|error| error.to_string())?;
            }
            SqlType::Json | SqlType::Jsonb if value == b"null" => out.extend_from_slice(value),
            _ if !value.first().is_some_and(u8::is_ascii_digit) && is_missing(value) => return Ok(false),
            SqlType::Int2 | SqlType::Int4 | SqlType::Int8 => self.write_integer(value, out)?,
            SqlType::Float4 | SqlType::Float8 | SqlType::Numeric(_) => self.write_decimal(value, out)?,
            SqlType::Date => {
                let start = out.len();
                self.write_instant(value.trim_ascii(), options, out)?;
                if !is_midnight(&out[start..], options) {
                    return Err(format!("a date would lose the time of {}", show_value(value)));
                }
            }
            SqlType::Timestamp | SqlType::Timestamptz => {
                let start = out.len();
                self.write_instant(value.trim_ascii(), options, out)?;
                self.add_label_offset(out, start);
            }
            SqlType::Time if has_zone(value) => {
                return Err(format!("type time would lose the zone of {}", show_value(value)));
            }
            SqlType::Time | SqlType::Packed(PackedType::Timetz) if DateShape::of(value).is_some() => {
                return Err(format!("type {} would lose the date of {}", self.target.sql_type, show_value(value)));
            }
            container @ (SqlType::Array(_) | SqlType::Packed(_))
                if (is_instant(container.innermost()) || matches!(container.innermost(), SqlType::Packed(_)))
                    && has_unordered_date(value) =>
            {
                return Err(format!("the dates within {} must begin with the year", show_value(value)));
            }
            _ => out.extend_from_slice(value),
        }
        Ok(true)
    }

    /// Whether the column's own values get the offset of its label. A clock only passes it on to a derived time.
    pub(super) fn adds_label_offset(&self) -> bool {
        self.label_offset_s.is_some() && self.target.sql_type == SqlType::Timestamptz
    }

    /// Completes the time that begins at `start`.
    fn add_label_offset(&self, out: &mut Vec<u8>, start: usize) {
        if let Some(east_s) = self.label_offset_s
            && self.adds_label_offset()
            && !has_zone(&out[start..])
            && out[start..].iter().any(u8::is_ascii_digit)
        {
            out.push(b' ');
            out.extend_from_slice(spell_offset(east_s).as_bytes());
        }
    }

    /// Only zeros may follow the point of an integer.
    fn write_integer(&self, value: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
        let start = out.len();
        self.write_decimal(value, out)?;
        let number = &out[start..];
        if count_decimals(number).is_some_and(|count| count > 0) {
            return Err(format!("type {} would round {}", self.target.sql_type, show_value(value)));
        }

        let point = number.iter().position(|byte| *byte == b'.');
        if let Some(point) = point.filter(|point| split_digits(&number[point + 1..]).1.is_empty()) {
            out.truncate(start + point);
        }
        Ok(())
    }

    fn write_decimal(&self, value: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
        match split_digits(value).1 {
            [] => out.extend_from_slice(value),
            [b'.', fraction @ ..] if self.mark == b'.' && split_digits(fraction).1.is_empty() => {
                out.extend_from_slice(value)
            }
            _ if write_number(value.trim_ascii(), self.mark, out).is_some() => {}
            _ => return Err(format!("{} is not a number; --null reads it as NULL", show_value(value))),
        }
        Ok(())
    }

    /// Applies `--first-year`. Without it, two digits are a year from 1970 to 2039.
    fn with_century<'a>(&self, value: &'a [u8], options: &LoadOptions) -> Result<Cow<'a, [u8]>, String> {
        let Some(at) = find_short_year(value, self.order) else { return Ok(Cow::Borrowed(value)) };
        let digits: u16 = parse(&value[at..at + 2]).unwrap_or_default();
        match options.first_year {
            Some(first) => {
                let century = first / 100 + u16::from(digits < first % 100);
                Ok(Cow::Owned([&value[..at], century.to_string().as_bytes(), &value[at..]].concat()))
            }
            None if UNCLEAR_YEARS.contains(&digits) => Err(format!(
                "{} may lie in 19{digits} or 20{digits}: use --first-year, such as 1940 or 1970",
                show_value(value)
            )),
            None => Ok(Cow::Borrowed(value)),
        }
    }

    fn write_instant(&self, value: &[u8], options: &LoadOptions, out: &mut Vec<u8>) -> Result<(), String> {
        let (value, mut number) = (&*respelled(value, options.date_order), Vec::new());
        let value = &*self.with_century(value, options)?;
        let shared =
            || format!("{} may be in India, Ireland or Israel: name the zone with --timezone", show_value(value));
        let value = &*with_shared_zone(value, &options.format.time_zone).ok_or_else(shared)?;
        match (DateShape::of(value), self.epoch) {
            (Some(_), _) if is_period(value) && value[value.len() - "00:00".len() - 1] == b' ' => {
                return Err(format!("{} is a period, not a time", show_value(value)));
            }
            (Some(DateShape::Numbers(parts, rest)), _) => {
                let unclear = || format!("{} is no date, or needs --datestyle", show_value(value));
                write_reordered(parts, rest, self.order.ok_or_else(unclear)?, out);
            }
            (None, None) if is_compact(value) => write_compact(value, out),
            // PostgreSQL reads some numbers as dates, and words like `now`.
            (None, None) if !value.to_ascii_lowercase().ends_with(b"infinity") => {
                return Err(format!("{} is not a time; --epoch names the unit of numbers", show_value(value)));
            }
            (None, Some(unit)) => write_number(value, self.mark, &mut number)
                .and_then(|_| unit.write_time(&number, self.nanos.is_some(), out))
                .ok_or_else(|| format!("{} is no time in {}", show_value(value), unit.description()))?,
            _ => out.extend_from_slice(value),
        }
        Ok(())
    }
}

pub(super) fn key_cell(key: &PathKey) -> (&[u8], CellKind) {
    match &key.value {
        Some(value) => (value.as_bytes(), CellKind::String),
        None => (&[], CellKind::Null),
    }
}

/// Removes the decimals after the sixth from the time that begins at `start`, and returns them as nanoseconds.
pub(super) fn take_nanos(out: &mut Vec<u8>, start: usize) -> u16 {
    let Some(point) = out[start..].iter().rposition(|byte| *byte == b'.') else { return 0 };
    let first = start + point + 1;
    let (decimals, _) = split_digits(&out[first..]);
    let Some(fine) = decimals.get(6..) else { return 0 };

    let nanos = fine.iter().chain(b"000").take(3).fold(0, |sum: u16, digit| sum * 10 + u16::from(digit - b'0'));
    let end = first + decimals.len();
    out.drain(first + 6..end);
    nanos
}

/// An invalid time counts as midnight, since COPY rejects it with a better message.
fn is_midnight(time: &[u8], options: &LoadOptions) -> bool {
    !has_clock(time) || parse_local_us(time, options).is_none_or(|local_us| local_us % US_PER_DAY == 0)
}

/// Reads a time in SQL's spelling, without its zone.
pub(super) fn parse_local_us(time: &[u8], options: &LoadOptions) -> Option<i64> {
    let times = from_text(&SqlType::Timestamp, time, &options.format).ok()?;
    Some(times.as_primitive::<TimestampMicrosecondType>().value(0))
}
