//! Turns a file into the data of a COPY: Parquet and CSV as they are where COPY reads them as we do, and all else in
//! COPY's text format.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::sync::atomic::Ordering;

use arrow::temporal_conversions::timestamp_us_to_datetime;
use bytes::Bytes;
use meridian_pgtypes::from_text;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;

use super::clock_changes::{ClockChanges, EarlierRows, shift_us_of};
use super::conversion::{ColumnConversion, key_cell, parse_local_us, take_nanos};
use super::dates::{has_clock, has_zone, spell_offset};
use super::file::LoadFile;
use super::input::{BLOCK_BYTES, TextReader};
use super::layout::TextLayout;
use super::options::{LoadOptions, is_missing, show_value};
use super::parquet_records::for_records;
use super::record::{CellKind, TextRecord};
use super::row_batch::{BATCH_BYTES, RowBatch, RowSpan, WINDOW_BYTES};
use super::target::TargetColumn;
use super::time_parts::{DerivedTime, TIMES_US};

pub struct FileCopy {
    pub file: LoadFile,
    /// Rows at the start of the file that the table has already.
    pub skipped_rows: u64,
    pub(super) conversions: Vec<ColumnConversion>,
    /// A further column, after those of the file.
    pub(super) derived: Option<DerivedTime>,
}

impl FileCopy {
    pub fn columns(&self) -> impl Iterator<Item = &TargetColumn> {
        let own = self.conversions.iter().map(|conversion| &conversion.target);
        let derived = self.derived.iter().map(|time| &time.target);
        let nanos = self.conversions.iter().filter_map(|conversion| conversion.nanos.as_ref());
        own.chain(derived).chain(nanos)
    }

    /// Whether each row needs more than the conversion of its single values, which rules out all fast paths.
    fn needs_records(&self) -> bool {
        self.skipped_rows > 0
            || self.derived.is_some()
            || self.conversions.iter().any(|conversion| conversion.nanos.is_some())
            || self.conversions.iter().any(|conversion| conversion.is_verbatim && conversion.adds_label_offset())
            || self.conversions.iter().any(|conversion| conversion.keeps_spaces || !conversion.earlier_rows.is_empty())
    }

    /// Finds the rows that mean the first pass through a repeated hour.
    pub(super) fn resolve_clock_changes(&mut self, options: &LoadOptions) -> Result<(), SqlError> {
        let mut value = Vec::new();
        for index in 0..self.conversions.len() {
            let conversion = &self.conversions[index];
            if conversion.spans_clock_change {
                let earlier_rows = self.find_earlier_rows(&[index], &conversion.target, options, |record| {
                    value.clear();
                    let is_value = conversion.write(conversion.cell(record), options, &mut value) == Ok(true);
                    let is_local = is_value && has_clock(&value) && !has_zone(&value);
                    if is_local { parse_local_us(&value, options).filter(|us| TIMES_US.contains(us)) } else { None }
                })?;
                self.conversions[index].earlier_rows = earlier_rows;
            }
        }

        if let Some(mut time) = self.derived.take() {
            let is_local = time.parts.has_clock() && time.parts.offset_s(&self.conversions).is_none();
            if is_local && options.format.time_zone.fixed_offset_s().is_none() {
                let local_us = |record: &TextRecord| time.parts.local_us(&self.conversions, record, options).ok();
                time.earlier_rows = self.find_earlier_rows(&time.parts.columns(), &time.target, options, local_us)?;
            }
            self.derived = Some(time);
        }
        Ok(())
    }

    fn find_earlier_rows(
        &self,
        columns: &[usize],
        target: &TargetColumn,
        options: &LoadOptions,
        mut local_us_of: impl FnMut(&TextRecord) -> Option<i64>,
    ) -> Result<Vec<EarlierRows>, SqlError> {
        let mut changes = ClockChanges::new(options);
        let locate = |(line, reason): (u64, String)| self.file.bad_value(line, &target.name, &reason);
        self.for_records(columns, options, |position, record| {
            if let Some(local_us) = local_us_of(record) {
                changes.push(position, record.line, local_us).map_err(locate)?;
            }
            Ok(true)
        })?;
        changes.finish().map_err(locate)
    }

    /// Whether COPY reads the file itself: it is Parquet, and needs no other names or values.
    pub(super) fn is_sent_as_parquet(&self) -> bool {
        let mut pairs = self.file.columns.iter().zip(&self.conversions);
        self.file.layout.is_none()
            && !self.needs_records()
            && pairs.all(|(column, ColumnConversion { is_verbatim, target, .. })| {
                *is_verbatim && column.label.to_lowercase() == target.name.to_lowercase()
            })
    }

    /// The file's delimiter, if COPY reads its rows as they are.
    #[must_use]
    pub fn csv_delimiter(&self, options: &LoadOptions) -> Option<u8> {
        let mut pairs = self.file.columns.iter().zip(&self.conversions);
        let is_unchanged = self.file.standard_width == Some(self.conversions.len())
            && !self.needs_records()
            && self.columns_with_gaps(options).is_some()
            && pairs
                .all(|(column, mapping)| column.profile.markers.is_empty() || mapping.target.sql_type == SqlType::Text);
        self.file.layout.as_ref()?.delimiter().filter(|_| is_unchanged)
    }

    /// Passes the data for [`Self::statement`] to `send` until that returns false.
    pub fn write(&self, options: &LoadOptions, send: impl FnMut(Bytes) -> bool) -> Result<(), SqlError> {
        if self.csv_delimiter(options).is_some()
            && let Some(layout) = &self.file.layout
            && let Some(dialect) = layout.dialect()
        {
            return self.pass_on(layout.rows_text(&self.file.input, dialect, options), send);
        }
        self.write_converted(options, send)
    }

    /// Like [`Self::write`], but never as CSV. Blocks of text end with whole rows.
    pub fn write_converted(&self, options: &LoadOptions, mut send: impl FnMut(Bytes) -> bool) -> Result<(), SqlError> {
        if self.is_sent_as_parquet() {
            return self.pass_on(self.file.input.decompressed(), send);
        }
        if let Some(layout) = &self.file.layout
            && !self.needs_records()
        {
            return self.write_text(layout, options, send);
        }
        let mut block = Vec::new();
        self.for_rows(options, |position, record| {
            self.write_row(position, record, options, &mut block)?;
            Ok(block.len() < BLOCK_BYTES || send(std::mem::take(&mut block).into()))
        })?;
        if !block.is_empty() {
            send(block.into());
        }
        Ok(())
    }

    /// Passes each row in COPY's text format to `visit`, with its line, until that returns false.
    pub fn write_rows(&self, options: &LoadOptions, mut visit: impl FnMut(u64, &[u8]) -> bool) -> Result<(), SqlError> {
        self.write_rows_at(self.skipped_rows.., options, |_, line, row| visit(line, row))
    }

    /// Like [`Self::write_rows`], for the rows at these ascending positions. `visit` first gets the row's position.
    pub fn write_rows_at(
        &self,
        positions: impl Iterator<Item = u64>,
        options: &LoadOptions,
        mut visit: impl FnMut(u64, u64, &[u8]) -> bool,
    ) -> Result<(), SqlError> {
        let mut positions = positions.peekable();
        let mut row = Vec::new();
        self.for_rows(options, |position, record| {
            if positions.next_if_eq(&position).is_none() {
                return Ok(positions.peek().is_some());
            }
            row.clear();
            self.write_row(position, record, options, &mut row)?;
            Ok(visit(position, record.line, &row))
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
        self.for_rows(options, |_, record| {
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

    pub(super) fn write_row(
        &self,
        position: u64,
        record: &TextRecord,
        options: &LoadOptions,
        out: &mut Vec<u8>,
    ) -> Result<(), SqlError> {
        let mut nanos = Vec::new();
        for conversion in &self.conversions {
            let start = out.len();
            self.write_cell(conversion.cell(record), record.line, conversion, options, out)?;
            if conversion.nanos.is_some() {
                let is_null = out[start..] == *b"\\N";
                nanos.push(if is_null { None } else { Some(take_nanos(out, start)) });
            }
            if let Some(shift_us) = shift_us_of(&conversion.earlier_rows, position)
                && let Some(local_us) = parse_local_us(&out[start..], options)
            {
                out.truncate(start);
                write_time(local_us, Some(shift_us), options, out);
            }
            out.push(b'\t');
        }
        if let Some(DerivedTime { target, parts, earlier_rows, .. }) = &self.derived {
            let local_us = parts.local_us(&self.conversions, record, options);
            let local_us = local_us.map_err(|reason| self.file.bad_value(record.line, &target.name, &reason))?;
            write_time(local_us, shift_us_of(earlier_rows, position), options, out);
            if let Some(east_s) = parts.offset_s(&self.conversions) {
                out.extend_from_slice(spell_offset(east_s).as_bytes());
            }
            out.push(b'\t');
        }
        for count in nanos {
            match count {
                Some(count) => write!(out, "{count}\t").expect("a vector takes all bytes"),
                None => out.extend_from_slice(b"\\N\t"),
            }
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

    /// Visits the rows that are to be sent.
    fn for_rows(
        &self,
        options: &LoadOptions,
        mut visit: impl FnMut(u64, &TextRecord) -> Result<bool, SqlError>,
    ) -> Result<(), SqlError> {
        let columns: Vec<_> = (0..self.conversions.len()).collect();
        self.for_records(&columns, options, |position, record| {
            if position < self.skipped_rows { Ok(true) } else { visit(position, record) }
        })
    }

    /// Visits all rows, each with its position. They have at least the cells of the conversions at `columns`.
    pub(super) fn for_records(
        &self,
        columns: &[usize],
        options: &LoadOptions,
        visit: impl FnMut(u64, &TextRecord) -> Result<bool, SqlError>,
    ) -> Result<(), SqlError> {
        let conversions: Vec<_> = columns.iter().map(|index| &self.conversions[*index]).collect();
        self.for_cells(&conversions, options, visit)
    }

    /// Like [`Self::for_records`], for any conversions of the file's columns.
    pub(super) fn for_cells(
        &self,
        conversions: &[&ColumnConversion],
        options: &LoadOptions,
        mut visit: impl FnMut(u64, &TextRecord) -> Result<bool, SqlError>,
    ) -> Result<(), SqlError> {
        let input = &self.file.input;
        let mut failure = None;
        let mut row_count = 0;
        let visit = |record: &TextRecord| {
            row_count += 1;
            visit(row_count - 1, record).map_err(|error| failure = Some(error)) == Ok(true)
        };
        match &self.file.layout {
            Some(layout) => drop(layout.for_rows(input, options, visit).map_err(|error| input.unreadable(&error))?),
            None => self.for_parquet_rows(conversions, options, visit)?,
        }
        failure.map_or(Ok(()), Err)
    }

    fn for_parquet_rows(
        &self,
        conversions: &[&ColumnConversion],
        options: &LoadOptions,
        mut visit: impl FnMut(&TextRecord) -> bool,
    ) -> Result<(), SqlError> {
        let changed = || self.file.input.unreadable(&io::Error::other("it has changed since the load began"));
        let file = self.file.open_parquet()?.ok_or_else(changed)?;
        let types = conversions.iter().filter(|conversion| conversion.key.is_none()).map(|conversion| {
            let own = file.columns.get(conversion.position)?;
            // Only a text has room for the nanoseconds of a timestamp.
            if conversion.is_verbatim && conversion.nanos.is_some() {
                return Some((conversion.position, SqlType::Text));
            }
            let is_final = conversion.is_verbatim && !conversion.spans_clock_change && !conversion.adds_label_offset();
            let sql_type = if is_final { &conversion.target.sql_type } else { &own.sql_type };
            Some((conversion.position, sql_type.clone()))
        });
        let mut types = types.collect::<Option<Vec<_>>>().ok_or_else(changed)?;
        types.sort_by_key(|(position, _)| *position);
        types.dedup();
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

/// Appends a local time, or the instant that lies `shift_us` before SQL's reading of it.
fn write_time(local_us: i64, shift_us: Option<i64>, options: &LoadOptions, out: &mut Vec<u8>) {
    let (time_us, zone) = match shift_us {
        Some(shift_us) => (options.format.time_zone.to_utc_us(local_us) - shift_us, "Z"),
        None => (local_us, ""),
    };
    let time = timestamp_us_to_datetime(time_us).expect("derived and repeated times have years of four digits");
    write!(out, "{time}{zone}").expect("a vector takes all bytes");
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
    let value = block.split_off(start);
    write_escaped(&value, block);
}

/// Appends a value in COPY's text format.
pub fn write_escaped(value: &[u8], block: &mut Vec<u8>) {
    for byte in value {
        match *byte {
            b'\\' => block.extend_from_slice(b"\\\\"),
            b'\t' => block.extend_from_slice(b"\\t"),
            b'\n' => block.extend_from_slice(b"\\n"),
            b'\r' => block.extend_from_slice(b"\\r"),
            other => block.push(other),
        }
    }
}
