//! Turns a file into the data of a COPY: Parquet as it is, and text in COPY's text format.

use std::io::Read;

use bytes::Bytes;
use meridian_pgtypes::date_style::DateOrder;
use meridian_pgtypes::from_text;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;

use super::dates::{DateShape, has_clock, write_reordered};
use super::file::LoadFile;
use super::input::BLOCK_BYTES;
use super::layout::TextLayout;
use super::numbers::{split_digits, write_number};
use super::options::{EpochUnit, LoadOptions, bad_file, is_missing, show_value};
use super::record::{CellKind, TextRecord};

#[derive(Clone, Debug)]
pub struct TargetColumn {
    pub name: String,
    /// Text for a type that only the server knows.
    pub sql_type: SqlType,
    pub is_not_null: bool,
}

/// How the values of one column are read.
pub(super) struct ColumnConversion {
    pub position: usize,
    pub target: TargetColumn,
    pub mark: u8,
    pub order: DateOrder,
    pub epoch: Option<EpochUnit>,
}

pub struct FileCopy {
    pub file: LoadFile,
    pub(super) conversions: Vec<ColumnConversion>,
}

impl FileCopy {
    pub fn columns(&self) -> impl Iterator<Item = &TargetColumn> {
        self.conversions.iter().map(|conversion| &conversion.target)
    }

    /// Passes the data to `send` until that returns false. Blocks of text end with whole rows.
    pub fn write(&self, options: &LoadOptions, mut send: impl FnMut(Bytes) -> bool) -> Result<(), SqlError> {
        let Some(layout) = &self.file.layout else {
            return self.write_parquet(send).map_err(|error| self.file.input.unreadable(&error));
        };
        let mut block = Vec::new();
        self.for_rows(layout, options, |record| {
            for conversion in &self.conversions {
                let start = block.len();
                match conversion
                    .write(record, options, &mut block)
                    .map_err(|reason| self.locate(record, conversion, &reason))?
                {
                    true => escape(&mut block, start),
                    false => block.extend_from_slice(b"\\N"),
                }
                block.push(b'\t');
            }
            block.pop();
            block.push(b'\n');
            Ok(block.len() < BLOCK_BYTES || send(std::mem::take(&mut block).into()))
        })?;
        if !block.is_empty() {
            send(block.into());
        }
        Ok(())
    }

    /// Finds the value that the server has rejected. Its line numbers count the rows that were sent.
    pub fn check_values(&self, options: &LoadOptions) -> Result<(), SqlError> {
        let Some(layout) = &self.file.layout else { return Ok(()) };
        let mut value = Vec::new();
        self.for_rows(layout, options, |record| {
            for conversion @ ColumnConversion { target, .. } in &self.conversions {
                value.clear();
                let checked = conversion.write(record, options, &mut value).and_then(|is_value| match is_value {
                    true => {
                        from_text(&target.sql_type, &value, &options.format).map(drop).map_err(|error| error.message)
                    }
                    false if target.is_not_null => Err("the column is NOT NULL, and the value is missing".to_owned()),
                    false => Ok(()),
                });
                checked.map_err(|reason| self.locate(record, conversion, &reason))?;
            }
            Ok(true)
        })
    }

    fn write_parquet(&self, mut send: impl FnMut(Bytes) -> bool) -> std::io::Result<()> {
        let mut contents = self.file.input.decompressed()?;
        loop {
            let mut block = Vec::with_capacity(BLOCK_BYTES);
            if contents.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut block)? == 0 || !send(block.into()) {
                return Ok(());
            }
        }
    }

    fn for_rows(
        &self,
        layout: &TextLayout,
        options: &LoadOptions,
        mut visit: impl FnMut(&TextRecord) -> Result<bool, SqlError>,
    ) -> Result<(), SqlError> {
        let (input, mut failure) = (&self.file.input, None);
        let read =
            layout.for_rows(input, options, |record| visit(record).map_err(|error| failure = Some(error)) == Ok(true));
        read.map_err(|error| input.unreadable(&error))?;
        failure.map_or(Ok(()), Err)
    }

    fn locate(&self, record: &TextRecord, conversion: &ColumnConversion, reason: &str) -> SqlError {
        bad_file(format!("{}, line {}, column {}: {reason}", self.file.input.name, record.line, conversion.target.name))
    }
}

impl ColumnConversion {
    /// Appends the value in SQL's spelling. Returns false for NULL.
    fn write(&self, record: &TextRecord, options: &LoadOptions, out: &mut Vec<u8>) -> Result<bool, String> {
        let (value, kind) = record.cell(self.position);
        match &self.target.sql_type {
            _ if kind == CellKind::Null || options.is_null(value) => return Ok(false),
            SqlType::Text | SqlType::Varchar(_) | SqlType::Char(_) => out.extend_from_slice(value),
            SqlType::Json | SqlType::Jsonb if kind == CellKind::JsonString => {
                serde_json::to_writer(out, &String::from_utf8_lossy(value)).map_err(|error| error.to_string())?;
            }
            _ if !value.first().is_some_and(u8::is_ascii_digit) && is_missing(value) => return Ok(false),
            SqlType::Int2 | SqlType::Int4 | SqlType::Int8 => self.write_scaled(value, Some(0), out)?,
            SqlType::Numeric(Some((_, scale))) => self.write_scaled(value, usize::try_from(*scale).ok(), out)?,
            SqlType::Float4 | SqlType::Float8 | SqlType::Numeric(None) => self.write_scaled(value, None, out)?,
            SqlType::Date if has_clock(value) && !value.ends_with(b"00:00:00") => {
                return Err(format!("a date would lose the time of {}", show_value(value)));
            }
            SqlType::Date | SqlType::Timestamp | SqlType::Timestamptz => self.write_instant(value.trim_ascii(), out)?,
            _ => out.extend_from_slice(value),
        }
        Ok(true)
    }

    /// Only zeros may follow `scale` decimals.
    fn write_scaled(&self, value: &[u8], scale: Option<usize>, out: &mut Vec<u8>) -> Result<(), String> {
        let start = out.len();
        match split_digits(value).1 {
            [] => out.extend_from_slice(value),
            [b'.', fraction @ ..] if self.mark == b'.' && split_digits(fraction).1.is_empty() => {
                out.extend_from_slice(value)
            }
            _ if write_number(value.trim_ascii(), self.mark, out).is_some() => {}
            _ => return Err(format!("{} is not a number; --null reads it as NULL", show_value(value))),
        }
        if let Some(scale) = scale
            && let Some(point) = out[start..].iter().position(|byte| *byte == b'.')
            && let (fraction, []) = split_digits(&out[start + point + 1..])
        {
            if fraction.iter().skip(scale).any(|digit| *digit != b'0') {
                return Err(format!("type {} would round {}", self.target.sql_type, show_value(value)));
            }
            if scale == 0 {
                out.truncate(start + point);
            }
        }
        Ok(())
    }

    fn write_instant(&self, value: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
        let mut number = Vec::new();
        match (DateShape::of(value), self.epoch) {
            (Some(DateShape::Numbers(parts, rest)), _) => write_reordered(parts, rest, self.order, out),
            (None, Some(unit)) => write_number(value, self.mark, &mut number)
                .and_then(|_| unit.write_time(&number, out))
                .ok_or_else(|| format!("{} is no time in {}", show_value(value), unit.description()))?,
            _ => out.extend_from_slice(value),
        }
        Ok(())
    }
}

/// Escapes the value that begins at `start`.
fn escape(block: &mut Vec<u8>, start: usize) {
    if block[start..].iter().all(|byte| *byte >= b' ' && *byte != b'\\') {
        return;
    }
    for byte in block.split_off(start) {
        match byte {
            b'\\' => block.extend_from_slice(b"\\\\"),
            b'\t' => block.extend_from_slice(b"\\t"),
            b'\n' => block.extend_from_slice(b"\\n"),
            b'\r' => block.extend_from_slice(b"\\r"),
            other => block.push(other),
        }
    }
}
