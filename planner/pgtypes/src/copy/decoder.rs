//! Decodes COPY data into record batches.

use arrow::array::RecordBatch;
use meridian_proto::SqlType;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::sqlstate::BAD_COPY_FILE_FORMAT;

use super::binary::{BinaryReader, row_too_long};
use super::error::CopyError;
use super::fields::{CopyFields, is_null};
use super::hints;
use super::hints::{MAGIC_BYTES, of_magic};
use super::lines::{LineScan, LineScanner};
use super::options::{CopyFormat, CopyHeader, CopyOptions};
use super::rows::{CopyBatchBuilder, ROW_BYTES_MAX};
use crate::encoding::TextEncoding;
use crate::error::ValueError;
use crate::format::FormatSettings;
use crate::types::string;

/// Capacity that is kept for incomplete rows. It usually suffices for a slice with the start of a row before it.
const REST_BYTES: usize = 1 << 20;

/// Reads COPY data that arrives in arbitrary slices. Each row is converted as soon as it is complete.
pub struct CopyDecoder {
    reader: Reader,
    rows: CopyBatchBuilder,
    /// Data of the incomplete row, as UTF-8.
    rest: Vec<u8>,
    encoding: TextEncoding,
    failed: Option<CopyError>,
    /// The first bytes of the data, which tell other file formats.
    head: Vec<u8>,
}

enum Reader {
    Lines(Box<LineReader>),
    Binary(BinaryReader),
}

impl CopyDecoder {
    #[must_use]
    pub fn new(options: CopyOptions, columns: &[(String, SqlType)], format: FormatSettings) -> Self {
        let rows = CopyBatchBuilder::new(columns, &options, format);
        let encoding = options.encoding.unwrap_or_default();
        let reader = match options.format {
            CopyFormat::Binary => Reader::Binary(BinaryReader::new()),
            CopyFormat::Text | CopyFormat::Csv => Reader::Lines(Box::new(LineReader::new(options))),
        };
        Self { reader, rows, rest: Vec::new(), encoding, failed: None, head: Vec::new() }
    }

    /// Sets the type modifiers of the columns.
    #[must_use]
    pub fn with_modifiers(mut self, modifiers: &[Option<TypeModifier>]) -> Self {
        self.rows.set_modifiers(modifiers);
        self
    }

    /// Limits the number of rows in a batch. The default is 65536.
    #[must_use]
    pub fn with_batch_rows(mut self, rows_max: usize) -> Self {
        self.rows.set_rows_max(rows_max);
        self
    }

    /// Reads the next slice. After an error, every further call returns that error.
    pub fn push(&mut self, data: &[u8]) -> Result<(), CopyError> {
        self.check()?;
        self.head.extend(data.iter().take(MAGIC_BYTES - self.head.len()));
        let result = self.read(data, false);
        self.keep_error(result)
    }

    /// Returns the oldest full batch. If there is none, returns the rows so far, provided that there are at least
    /// `min_rows`. Call it after every push until it returns `None`, so that only the rows of one slice are buffered.
    pub fn take_batch(&mut self, min_rows: usize) -> Option<RecordBatch> {
        match self.rows.take(min_rows) {
            Ok(batch) => batch,
            Err(error) => {
                self.failed = Some(CopyError::at_line(error, 0));
                None
            }
        }
    }

    /// Memory for incomplete rows, and for rows that were not taken yet.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.rest.capacity() + self.rows.held_bytes()
    }

    /// Number of rows that were read so far.
    #[must_use]
    pub fn row_count(&self) -> u64 {
        self.rows.total()
    }

    /// Ends the data and returns the remaining rows. Call it until it returns `None`.
    pub fn finish(&mut self) -> Result<Option<RecordBatch>, CopyError> {
        self.check()?;
        let result = self.read(&[], true);
        self.keep_error(result)?;
        let batch = self.take_batch(1);
        self.check()?;
        Ok(batch)
    }

    fn check(&self) -> Result<(), CopyError> {
        self.failed.clone().map_or(Ok(()), Err)
    }

    fn keep_error(&mut self, mut result: Result<(), CopyError>) -> Result<(), CopyError> {
        if let Err(error) = &mut result {
            error.hint = of_magic(&self.head).filter(|_| error.line <= 2).map(str::to_owned).or(error.hint.take());
            self.failed = Some(error.clone());
        }
        result
    }

    fn read(&mut self, data: &[u8], is_last: bool) -> Result<(), CopyError> {
        let mut done = 0;
        match &mut self.reader {
            Reader::Lines(lines) => {
                let decoded = self.encoding.decode_into(data, &mut self.rest);
                while let Some(length) = lines.step(&self.rest[done..], is_last, &mut self.rows)? {
                    done += length;
                }
                // The rows before the invalid byte are converted first, and their errors take precedence.
                decoded.map_err(|error| CopyError::at_line(error, lines.line + 1))?;
                if is_last {
                    lines.finish(&self.rows)?;
                }
            }
            Reader::Binary(binary) => {
                self.rest.extend_from_slice(data);
                while let Some(length) = binary.step(&self.rest[done..], &mut self.rows)? {
                    done += length;
                }
                if is_last {
                    binary.finish(&self.rest[done..], &self.rows)?;
                    done = self.rest.len();
                }
            }
        }
        self.rest.drain(..done);
        // Frees the memory of an extraordinarily long row.
        if self.rest.len() <= REST_BYTES && self.rest.capacity() > 4 * REST_BYTES {
            self.rest.shrink_to(REST_BYTES);
        }
        Ok(())
    }
}

/// Reads text and csv data row by row.
struct LineReader {
    options: CopyOptions,
    scanner: LineScanner,
    fields: CopyFields,
    /// Number of the last line that was read.
    line: u64,
    has_header: bool,
    /// Whether the end marker was read. Any data after it is ignored.
    has_ended: bool,
}

impl LineReader {
    fn new(options: CopyOptions) -> Self {
        let has_header = options.header != CopyHeader::None;
        let scanner = LineScanner::new(&options);
        Self { options, scanner, fields: CopyFields::default(), line: 0, has_header, has_ended: false }
    }

    /// Reads the row at the start of `data` and returns its length. `None` if there is no complete row.
    #[inline]
    fn step(&mut self, data: &[u8], is_last: bool, rows: &mut CopyBatchBuilder) -> Result<Option<usize>, CopyError> {
        if data.is_empty() {
            return Ok(None);
        }
        if self.has_ended {
            return Ok(Some(data.len()));
        }
        let line = self.line + 1;
        let found = self.scanner.find(data, is_last);
        let found = found.map_err(|error| CopyError::at_line(error, line + self.scanner.inner_lines()))?;
        let (end, next, has_special) = match found {
            LineScan::Row { end, next, has_special } => (end, next, has_special),
            LineScan::Marker { end, has_special } => {
                self.has_ended = true;
                if end == 0 {
                    return Ok(Some(data.len()));
                }
                (end, data.len(), has_special)
            }
            LineScan::More if is_last => (data.len(), data.len(), true),
            LineScan::More if data.len() > ROW_BYTES_MAX => {
                let mut error = CopyError::at_line(row_too_long(), line);
                error.hint = hints::of_endless_row(self.scanner.is_in_quotes(), line);
                return Err(error);
            }
            LineScan::More => return Ok(None),
        };
        self.line = line + self.scanner.inner_lines();
        self.scanner.start_row();
        match self.row(&data[..next], end, has_special, rows) {
            Ok(()) => Ok(Some(next)),
            Err(mut error) => {
                hints::explain(&mut error, &data[..end], &self.options, rows);
                Err(error)
            }
        }
    }

    #[inline]
    fn row(
        &mut self,
        line: &[u8],
        end: usize,
        has_special: bool,
        rows: &mut CopyBatchBuilder,
    ) -> Result<(), CopyError> {
        let text = string::check_within(line, end).map_err(|error| CopyError::at_line(error, self.line))?;
        if self.has_header {
            self.has_header = false;
            return self.header(text, has_special, rows).map_err(|error| self.in_line(error, text));
        }
        if let Err(error) = self.fields.split(text, has_special, &self.options) {
            return Err(self.in_line(error, text));
        }
        // An empty line is one empty field, except in a table without columns.
        let count = if rows.columns.is_empty() && text.is_empty() { 0 } else { self.fields.len() };
        if count != rows.columns.len() {
            return self.wrong_count(text, rows);
        }
        match self.fields.plain_ends() {
            Some(ends) => self.convert_plain(ends, text, rows)?,
            None => (0..count).try_for_each(|place| self.convert(place, text, rows))?,
        }
        rows.finish_row(end).map_err(|error| self.in_line(error, text))
    }

    /// Checks at the end of the data that a required header was there.
    fn finish(&mut self, rows: &CopyBatchBuilder) -> Result<(), CopyError> {
        if self.has_header && self.options.header == CopyHeader::Match && !self.has_ended {
            self.line += 1;
            return self.header("", false, rows).map_err(|error| self.in_line(error, ""));
        }
        Ok(())
    }

    /// Converts the fields of a row without quotes and escapes, as most rows are.
    fn convert_plain(&self, ends: &[u32], row: &str, rows: &mut CopyBatchBuilder) -> Result<(), CopyError> {
        let (null, mut start) = (self.options.null.as_str(), 0);
        for (column, end) in rows.columns.iter_mut().zip(ends) {
            // Delimiters are ASCII, so every end is a character boundary.
            let field = row.get(start..*end as usize).unwrap_or_default();
            start = *end as usize + 1;
            if is_null(field, null) && !column.force_not_null {
                column.builder.push_null();
            } else if let Err(error) = column.builder.push_str(field, &rows.format) {
                return Err(self.in_field(error, &column.name, field));
            }
        }
        Ok(())
    }

    /// Converts a field and appends it to its column.
    fn convert(&self, place: usize, row: &str, rows: &mut CopyBatchBuilder) -> Result<(), CopyError> {
        let null = self.options.null.as_str();
        let column = &mut rows.columns[place];
        let field = match self.fields.get(place, row, null) {
            None if column.force_not_null => Some(null),
            Some(field) if column.force_null && field == null => None,
            field => field,
        };
        let Some(field) = field else {
            column.builder.push_null();
            return Ok(());
        };
        column.builder.push_str(field, &rows.format).map_err(|error| self.in_field(error, &column.name, field))
    }

    #[cold]
    fn in_field(&self, error: ValueError, column: &str, field: &str) -> CopyError {
        let mut error = self.in_line(error, field);
        error.column = Some(column.to_owned());
        error
    }

    /// The error for a wrong number of fields. As in PostgreSQL, extra fields are reported before any field is
    /// converted, but a missing field only after the fields before it.
    #[cold]
    fn wrong_count(&self, row: &str, rows: &mut CopyBatchBuilder) -> Result<(), CopyError> {
        let count = self.fields.len();
        let Some(missing) = rows.columns.get(count).map(|column| column.name.clone()) else {
            return Err(
                self.in_line(ValueError::new(BAD_COPY_FILE_FORMAT, "extra data after last expected column"), row)
            );
        };
        for place in 0..count {
            self.convert(place, row, rows)?;
        }
        Err(self.in_line(ValueError::new(BAD_COPY_FILE_FORMAT, format!("missing data for column \"{missing}\"")), row))
    }

    #[cold]
    fn in_line(&self, error: ValueError, row: &str) -> CopyError {
        let mut error = CopyError::at_line(error, self.line);
        error.value = Some(row.to_owned());
        error
    }

    /// Skips the header, or checks that it names the columns.
    fn header(&mut self, row: &str, has_special: bool, rows: &CopyBatchBuilder) -> Result<(), ValueError> {
        if self.options.header != CopyHeader::Match {
            return Ok(());
        }
        self.fields.split(row, has_special, &self.options)?;
        let (given, wanted) = (self.fields.len(), rows.columns.len());
        if given != wanted {
            let message = format!("wrong number of fields in header line: got {given}, expected {wanted}");
            return Err(ValueError::new(BAD_COPY_FILE_FORMAT, message));
        }
        for (place, column) in rows.columns.iter().enumerate() {
            let name = self.fields.get(place, row, &self.options.null);
            if name == Some(&column.name) {
                continue;
            }
            let got = match name {
                Some(name) => format!("got \"{name}\""),
                None => format!("got null value (\"{}\")", self.options.null),
            };
            let message =
                format!("column name mismatch in header line field {}: {got}, expected \"{}\"", place + 1, column.name);
            return Err(ValueError::new(BAD_COPY_FILE_FORMAT, message));
        }
        Ok(())
    }
}
