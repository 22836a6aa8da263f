//! Turns a file into the data of a COPY: Parquet and CSV as they are where COPY reads them as we do, and all else in
//! COPY's text format.

use std::collections::HashMap;
use std::io::{self, Read};
use std::sync::atomic::Ordering;

use arrow::array::AsArray;
use arrow::datatypes::TimestampMicrosecondType;
use bytes::Bytes;
use meridian_pgtypes::date_style::DateOrder;
use meridian_pgtypes::from_text;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::packed::PackedType;
use meridian_proto::time::US_PER_DAY;

use super::dates::{
    DateShape, has_clock, has_unordered_date, has_zone, is_compact, is_period, respelled, write_compact,
    write_reordered,
};
use super::file::{LoadFile, is_instant};
use super::input::{BLOCK_BYTES, TextReader};
use super::layout::TextLayout;
use super::numbers::{parse, split_digits, write_number};
use super::options::{EpochUnit, LoadOptions, is_missing, show_value};
use super::parquet_records::for_records;
use super::record::{CellKind, TextRecord};
use super::row_batch::{BATCH_BYTES, RowBatch, RowSpan, WINDOW_BYTES};
use super::target::TargetColumn;
use crate::path_keys::PathKey;

/// The conversion of one column's values.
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
}

pub struct FileCopy {
    pub file: LoadFile,
    pub(super) conversions: Vec<ColumnConversion>,
}

impl FileCopy {
    pub fn columns(&self) -> impl Iterator<Item = &TargetColumn> {
        self.conversions.iter().map(|conversion| &conversion.target)
    }

    /// Whether COPY reads the file itself: it is Parquet, and needs no other names or values.
    pub(super) fn is_sent_as_parquet(&self) -> bool {
        let mut pairs = self.file.columns.iter().zip(&self.conversions);
        self.file.layout.is_none()
            && pairs.all(|(column, ColumnConversion { is_verbatim, target, .. })| {
                *is_verbatim && column.label.to_lowercase() == target.name.to_lowercase()
            })
    }

    /// The file's delimiter, if COPY reads its rows as they are.
    #[must_use]
    pub fn csv_delimiter(&self, options: &LoadOptions) -> Option<u8> {
        let mut pairs = self.file.columns.iter().zip(&self.conversions);
        let is_unchanged = self.file.standard_width == Some(self.conversions.len())
            && self.columns_with_gaps(options).is_some()
            && pairs
                .all(|(column, mapping)| column.profile.markers.is_empty() || mapping.target.sql_type == SqlType::Text);
        self.file.layout.as_ref()?.delimiter.filter(|_| is_unchanged)
    }

    /// Passes the data for [`Self::statement`] to `send` until that returns false.
    pub fn write(&self, options: &LoadOptions, send: impl FnMut(Bytes) -> bool) -> Result<(), SqlError> {
        match self.file.layout.as_ref().zip(self.csv_delimiter(options)) {
            Some((layout, delimiter)) => self.pass_on(layout.rows_text(&self.file.input, delimiter, options), send),
            None => self.write_converted(options, send),
        }
    }

    /// Like [`Self::write`], but never as CSV. Blocks of text end with whole rows.
    pub fn write_converted(&self, options: &LoadOptions, mut send: impl FnMut(Bytes) -> bool) -> Result<(), SqlError> {
        if self.is_sent_as_parquet() {
            return self.pass_on(self.file.input.decompressed(), send);
        }
        if let Some(layout) = &self.file.layout {
            return self.write_text(layout, options, send);
        }
        let mut block = Vec::new();
        self.for_rows(options, |record| {
            self.write_row(record, options, &mut block)?;
            Ok(block.len() < BLOCK_BYTES || send(std::mem::take(&mut block).into()))
        })?;
        if !block.is_empty() {
            send(block.into());
        }
        Ok(())
    }

    /// Passes each row in COPY's text format to `visit`, with its line, until that returns false.
    pub fn write_rows(&self, options: &LoadOptions, mut visit: impl FnMut(u64, &[u8]) -> bool) -> Result<(), SqlError> {
        let mut row = Vec::new();
        self.for_rows(options, |record| {
            row.clear();
            self.write_row(record, options, &mut row)?;
            Ok(visit(record.line, &row))
        })
    }

    /// Finds the value that the server has rejected. Its line numbers count the rows that were sent.
    pub fn check_values(&self, options: &LoadOptions) -> Result<(), SqlError> {
        self.check_with_enums(&HashMap::new(), options)
    }

    /// Like [`Self::check_values`]. `labels` has the values of enums, by the names of their columns.
    pub fn check_with_enums(
        &self,
        labels: &HashMap<String, Vec<String>>,
        options: &LoadOptions,
    ) -> Result<(), SqlError> {
        let mut value = Vec::new();
        self.for_rows(options, |record| {
            for conversion @ ColumnConversion { target, .. } in &self.conversions {
                value.clear();
                let checked =
                    conversion.write(conversion.cell(record), options, &mut value).and_then(
                        |is_value| match is_value {
                            true if labels
                                .get(&target.name)
                                .is_some_and(|all| all.iter().all(|label| label.as_bytes() != value)) =>
                            {
                                Err(format!("{} is no label of the column's enum", show_value(&value)))
                            }
                            true => from_text(&target.sql_type, &value, &options.format)
                                .map(drop)
                                .map_err(|error| error.message),
                            false if target.is_not_null => {
                                Err("the column is NOT NULL, and the value is missing".to_owned())
                            }
                            false => Ok(()),
                        },
                    );
                checked.map_err(|reason| self.locate(record.line, conversion, &reason))?;
            }
            Ok(true)
        })
    }

    fn write_text(
        &self,
        layout: &TextLayout,
        options: &LoadOptions,
        mut send: impl FnMut(Bytes) -> bool,
    ) -> Result<(), SqlError> {
        let (mut block, mut failure, checked) = (Vec::new(), None, self.columns_with_gaps(options));
        let read = layout.for_batches(&self.file.input, options, |batch| {
            block.reserve((BLOCK_BYTES + 2 * BATCH_BYTES).saturating_sub(block.len()));
            let converted = batch.rows.iter().try_for_each(|row| match &checked {
                Some(checked) if self.try_copy_row(&batch, row, checked, &mut block) => Ok(()),
                _ => self.convert_row(&batch, row, options, &mut block),
            });
            failure = converted.err();
            failure.is_none() && (block.len() < BLOCK_BYTES || send(std::mem::take(&mut block).into()))
        });
        failure.map_or(Ok(()), Err)?;
        read.map_err(|error| self.file.input.unreadable(&error))?;
        if !block.is_empty() {
            send(block.into());
        }
        Ok(())
    }

    /// The columns that have missing values; `None` unless all other values go to COPY as they are.
    fn columns_with_gaps(&self, options: &LoadOptions) -> Option<Vec<usize>> {
        let is_plain = |(at, conversion): (usize, &ColumnConversion)| conversion.is_plain && conversion.position == at;
        let with_gaps = self.file.columns.iter().filter(|column| column.has_nulls).map(|column| column.position);
        (options.nulls.is_empty() && self.conversions.iter().enumerate().all(is_plain)).then(|| with_gaps.collect())
    }

    /// The fast path, for a row that needs nothing but other delimiters.
    #[inline]
    fn try_copy_row(&self, batch: &RowBatch, row: &RowSpan, with_gaps: &[usize], out: &mut Vec<u8>) -> bool {
        let cells = &batch.cells[row.cells.clone()];
        let ([first, ..], [.., last]) = (cells, cells) else { return false };
        if !row.is_bare
            || cells.len() != self.conversions.len()
            || with_gaps.iter().any(|column| is_missing(batch.value(cells[*column])))
        {
            return false;
        }
        let start = out.len();
        out.extend_from_slice(&batch.bytes[first.start as usize..=(last.start + last.length) as usize]);
        let copy = &mut out[start..];
        cells.iter().for_each(|cell| copy[(cell.start + cell.length - first.start) as usize] = b'\t');
        copy[copy.len() - 1] = b'\n';
        true
    }

    fn convert_row(
        &self,
        batch: &RowBatch,
        row: &RowSpan,
        options: &LoadOptions,
        out: &mut Vec<u8>,
    ) -> Result<(), SqlError> {
        for conversion in &self.conversions {
            if let Some(key) = &conversion.key {
                self.write_cell(key_cell(key), row.line, conversion, options, out)?;
                out.push(b'\t');
                continue;
            }
            let cell = batch.cell(row, conversion.position);
            let value = batch.value(cell);
            if row.is_unescaped && conversion.is_plain && !is_missing(value) && !options.is_null(value) {
                let end = out.len() + value.len();
                match value.len() <= WINDOW_BYTES {
                    true => out.extend_from_slice(batch.window::<WINDOW_BYTES>(cell)),
                    false => out.extend_from_slice(value),
                }
                out.truncate(end);
            } else {
                self.write_cell((value, cell.kind), row.line, conversion, options, out)?;
            }
            out.push(b'\t');
        }
        out.pop();
        out.push(b'\n');
        Ok(())
    }

    fn write_row(&self, record: &TextRecord, options: &LoadOptions, out: &mut Vec<u8>) -> Result<(), SqlError> {
        for conversion in &self.conversions {
            self.write_cell(conversion.cell(record), record.line, conversion, options, out)?;
            out.push(b'\t');
        }
        out.pop();
        out.push(b'\n');
        Ok(())
    }

    fn write_cell(
        &self,
        cell: (&[u8], CellKind),
        line: u64,
        conversion: &ColumnConversion,
        options: &LoadOptions,
        out: &mut Vec<u8>,
    ) -> Result<(), SqlError> {
        let start = out.len();
        match conversion.write(cell, options, out).map_err(|reason| self.locate(line, conversion, &reason))? {
            true => escape(out, start),
            false => out.extend_from_slice(b"\\N"),
        }
        Ok(())
    }

    fn pass_on(&self, contents: io::Result<TextReader>, mut send: impl FnMut(Bytes) -> bool) -> Result<(), SqlError> {
        let unreadable = |error| self.file.input.unreadable(&error);
        let mut contents = contents.map_err(unreadable)?;
        loop {
            let mut block = Vec::with_capacity(BLOCK_BYTES);
            let size = contents.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut block).map_err(unreadable)?;
            if size == 0 || !send(block.into()) {
                return Ok(());
            }
        }
    }

    fn for_rows(
        &self,
        options: &LoadOptions,
        mut visit: impl FnMut(&TextRecord) -> Result<bool, SqlError>,
    ) -> Result<(), SqlError> {
        let (input, mut failure) = (&self.file.input, None);
        let visit = |record: &TextRecord| visit(record).map_err(|error| failure = Some(error)) == Ok(true);
        match &self.file.layout {
            Some(layout) => drop(layout.for_rows(input, options, visit).map_err(|error| input.unreadable(&error))?),
            None => self.for_parquet_rows(options, visit)?,
        }
        failure.map_or(Ok(()), Err)
    }

    fn for_parquet_rows(
        &self,
        options: &LoadOptions,
        mut visit: impl FnMut(&TextRecord) -> bool,
    ) -> Result<(), SqlError> {
        let changed = || self.file.input.unreadable(&io::Error::other("it has changed since the load began"));
        let file = self.file.open_parquet()?.ok_or_else(changed)?;
        let types = self.conversions.iter().filter(|conversion| conversion.key.is_none()).map(|conversion| {
            let own = file.columns.get(conversion.position)?;
            let sql_type = if conversion.is_verbatim { &conversion.target.sql_type } else { &own.sql_type };
            Some((conversion.position, sql_type.clone()))
        });
        let types = types.collect::<Option<Vec<_>>>().ok_or_else(changed)?;
        let (mut rows, mut record) = (file.rows(types.clone(), options.format.clone()), TextRecord::default());
        while let Some(batch) = rows.next_batch()?
            && for_records(&batch, &types, &mut record, &mut visit)
        {
            let share = record.line as f64 / self.file.row_count as f64;
            self.file.input.position.store((share * self.file.input.size_bytes as f64) as u64, Ordering::Relaxed);
        }
        Ok(())
    }

    fn locate(&self, line: u64, conversion: &ColumnConversion, reason: &str) -> SqlError {
        self.file.bad_value(line, &conversion.target.name, reason)
    }
}

impl ColumnConversion {
    fn cell<'a>(&'a self, record: &'a TextRecord) -> (&'a [u8], CellKind) {
        self.key.as_ref().map_or_else(|| record.cell(self.position), key_cell)
    }

    /// Appends the value in SQL's spelling. Returns false for NULL.
    fn write(
        &self,
        (value, kind): (&[u8], CellKind),
        options: &LoadOptions,
        out: &mut Vec<u8>,
    ) -> Result<bool, String> {
        match &self.target.sql_type {
            _ if kind == CellKind::Null => return Ok(false),
            _ if self.is_verbatim => out.extend_from_slice(value),
            _ if options.is_null(value) => return Ok(false),
            SqlType::Text | SqlType::Varchar(_) | SqlType::Char(_) => out.extend_from_slice(value),
            SqlType::Json | SqlType::Jsonb if kind == CellKind::String => {
                serde_json::to_writer(out, &String::from_utf8_lossy(value)).map_err(|error| error.to_string())?;
            }
            _ if !value.first().is_some_and(u8::is_ascii_digit) && is_missing(value) => return Ok(false),
            SqlType::Int2 | SqlType::Int4 | SqlType::Int8 => self.write_scaled(value, Some(0), out)?,
            SqlType::Numeric(Some((_, scale))) => self.write_scaled(value, usize::try_from(*scale).ok(), out)?,
            SqlType::Float4 | SqlType::Float8 | SqlType::Numeric(None) => self.write_scaled(value, None, out)?,
            SqlType::Date => {
                let start = out.len();
                self.write_instant(value.trim_ascii(), options, out)?;
                if !is_midnight(&out[start..], options) {
                    return Err(format!("a date would lose the time of {}", show_value(value)));
                }
            }
            SqlType::Timestamp | SqlType::Timestamptz => self.write_instant(value.trim_ascii(), options, out)?,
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
        let Some(scale) = scale else { return Ok(()) };
        let number = &out[start..];
        let sign_count = usize::from(number.starts_with(b"-"));
        let (whole, rest) = split_digits(&number[sign_count..]);
        let (fraction, exponent) = split_digits(rest.strip_prefix(b".").unwrap_or(rest));
        let power: i64 = exponent.get(1..).and_then(parse).unwrap_or(0);
        let kept_count = usize::try_from((whole.len() + scale) as i64 + power).unwrap_or(0);
        if whole.iter().chain(fraction).skip(kept_count).any(|digit| *digit != b'0') {
            return Err(format!("type {} would round {}", self.target.sql_type, show_value(value)));
        }
        if scale == 0 && exponent.is_empty() {
            out.truncate(start + sign_count + whole.len());
        }
        Ok(())
    }

    fn write_instant(&self, value: &[u8], options: &LoadOptions, out: &mut Vec<u8>) -> Result<(), String> {
        let (value, mut number) = (&*respelled(value, options.date_order), Vec::new());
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
                .and_then(|_| unit.write_time(&number, out))
                .ok_or_else(|| format!("{} is no time in {}", show_value(value), unit.description()))?,
            _ => out.extend_from_slice(value),
        }
        Ok(())
    }
}

fn key_cell(key: &PathKey) -> (&[u8], CellKind) {
    match &key.value {
        Some(value) => (value.as_bytes(), CellKind::String),
        None => (&[], CellKind::Null),
    }
}

/// An invalid time counts as midnight, since COPY rejects it with a better message.
fn is_midnight(time: &[u8], options: &LoadOptions) -> bool {
    !has_clock(time)
        || from_text(&SqlType::Timestamp, time, &options.format)
            .ok()
            .is_none_or(|times| times.as_primitive::<TimestampMicrosecondType>().value(0) % US_PER_DAY == 0)
}

/// Has no branch for each byte, so that the compiler can vectorize it.
#[inline]
fn is_unescaped(value: &[u8]) -> bool {
    value.iter().fold(true, |is_plain, byte| is_plain & (*byte >= b' ') & (*byte != b'\\'))
}

/// Escapes the value that begins at `start`.
fn escape(block: &mut Vec<u8>, start: usize) {
    if is_unescaped(&block[start..]) {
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
