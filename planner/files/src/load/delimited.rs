//! Splits CSV and TSV into rows. The `csv` crate accepts any input, so an unclosed quote would swallow later rows.

use std::io::{self, BufRead};

use memchr::memchr2;

use super::input::TextReader;
use super::options::TextDialect;
use super::record::{COLUMNS_MAX, CellKind, CsvDialect, CsvSyntax, LineEnd, RECORD_BYTES_MAX, TextRecord, malformed};
use super::row_batch::{BATCH_BYTES, RowBatch};
use super::simple_rows::{SimpleRows, trimmed};

const QUOTE_HINT: &str = "if quotes are ordinary characters, use --no-quotes";

pub(super) struct DelimitedReader {
    pub input: TextReader,
    pub syntax: CsvSyntax,
    /// Whether blank rows stand before the last row that was read.
    pub follows_blank: bool,
    dialect: CsvDialect,
    line_count: u64,
}

impl DelimitedReader {
    pub(super) fn open(input: TextReader, dialect: CsvDialect, skipped_lines: u64) -> io::Result<Self> {
        let mut reader = Self { input, syntax: CsvSyntax::default(), follows_blank: false, dialect, line_count: 0 };
        while reader.line_count < skipped_lines && reader.append_line(&mut TextRecord::default())? {}
        Ok(reader)
    }

    /// Reads the next row that is not blank. Spaces outside of quotes belong to no value.
    pub(super) fn read(&mut self, record: &mut TextRecord) -> io::Result<bool> {
        self.follows_blank = false;
        loop {
            record.clear();
            record.line = self.line_count + 1;
            if !self.append_line(record)? {
                return Ok(false);
            }
            match self.dialect.escapes {
                TextDialect::Text => self.split_escaped(record)?,
                TextDialect::Csv | TextDialect::Spark => self.split(record)?,
            }
            if record.used_width() > 0 {
                return Ok(true);
            }
            self.syntax.is_irregular = true;
            if self.dialect.keeps_blank_rows {
                return Ok(true);
            }
            self.follows_blank = true;
        }
    }

    /// Appends the next rows for as long as they are simple and have `width` fields, which may be none.
    pub(super) fn read_simple(&mut self, width: usize, batch: &mut RowBatch) -> io::Result<()> {
        // Between spaces, several delimiters in a row count as one.
        if self.dialect.delimiter != b' ' && self.dialect.escapes != TextDialect::Text {
            let rows = SimpleRows { dialect: self.dialect, width };
            let (text, earlier_row_count) = (self.input.fill_buf()?, batch.rows.len());
            let size = rows.split(&text[..text.len().min(BATCH_BYTES)], self.line_count + 1, batch, &mut self.syntax);
            self.input.consume(size);
            self.line_count += (batch.rows.len() - earlier_row_count) as u64;
        }
        Ok(())
    }

    fn split(&mut self, record: &mut TextRecord) -> io::Result<()> {
        let (mut at, mut is_all_quoted) = (0, true);
        while at < record.bytes.len() {
            let bytes = &record.bytes[..];
            let start = skip_spaces(bytes, at);
            if self.dialect.has_quotes && bytes[start] == b'"' {
                self.syntax.is_irregular |= start > at;
                at = self.read_quoted(record, start + 1)?;
            } else {
                let field_start = if self.dialect.delimiter == b' ' { start } else { at };
                at = start;
                while !self.ends_field(bytes[at]) {
                    at += 1;
                }
                let (range, kind) = trimmed(bytes, field_start..at);
                self.syntax.is_irregular |= range != (field_start..at) || bytes[start..at].contains(&b'"');
                record.cells.push((range, kind));
                is_all_quoted = false;
            }
            if record.bytes[at] != self.dialect.delimiter {
                break;
            }
            if record.cells.len() > COLUMNS_MAX {
                return Err(too_wide(record.line));
            }
            at += 1;
        }
        if is_all_quoted && self.dialect.has_quoted_nulls {
            record.cells.iter_mut().filter(|(range, _)| range.is_empty()).for_each(|cell| cell.1 = CellKind::Null);
        }
        Ok(())
    }

    /// Splits a line of COPY's text format, and decodes its escapes in place.
    fn split_escaped(&self, record: &mut TextRecord) -> io::Result<()> {
        let mut at = 0;
        loop {
            let start = at;
            let is_null = record.bytes[at..].starts_with(b"\\N") && self.ends_field(record.bytes[at + 2]);
            at += if is_null { 2 } else { 0 };
            let mut end = at;
            while !self.ends_field(record.bytes[at]) {
                let mut byte = record.bytes[at];
                if byte == b'\\' {
                    at += 1;
                    let unknown =
                        || malformed(record.line, "COPY writes no such escape; --dialect csv keeps backslashes");
                    byte = self.unescape(record.bytes[at]).ok_or_else(unknown)?;
                }
                record.bytes[end] = byte;
                (at, end) = (at + 1, end + 1);
            }
            record.cells.push((start..end, if is_null { CellKind::Null } else { CellKind::Untyped }));

            if record.bytes[at] != self.dialect.delimiter {
                return Ok(());
            }
            if record.cells.len() > COLUMNS_MAX {
                return Err(too_wide(record.line));
            }
            at += 1;
        }
    }

    fn unescape(&self, letter: u8) -> Option<u8> {
        match letter {
            b'b' => Some(0x08),
            b'f' => Some(0x0c),
            b'n' => Some(b'\n'),
            b'r' => Some(b'\r'),
            b't' => Some(b'\t'),
            b'v' => Some(0x0b),
            _ => (letter == b'\\' || letter == self.dialect.delimiter).then_some(letter),
        }
    }

    /// Removes the escapes of quotes in place. Returns the position of the delimiter or line end after the field.
    fn read_quoted(&mut self, record: &mut TextRecord, start: usize) -> io::Result<usize> {
        let (mut at, mut end) = (start, start);
        let escape = if self.dialect.escapes == TextDialect::Spark { b'\\' } else { b'"' };
        loop {
            let quote = memchr2(b'"', escape, &record.bytes[at..]);
            let length = quote.map_or(record.bytes.len() - at, |quote| quote + 1);
            record.bytes.copy_within(at..at + length, end);
            (at, end) = (at + length, end + length);
            match quote {
                Some(_) if record.bytes[end - 1] == b'\\' => {
                    if matches!(record.bytes[at], b'"' | b'\\') {
                        record.bytes[end - 1] = record.bytes[at];
                        at += 1;
                    }
                }
                Some(_) if record.bytes[at] == b'"' => at += 1,
                Some(_) => break,
                None if self.append_line(record)? => {}
                None => return Err(malformed(record.line, &format!("a quote is never closed; {QUOTE_HINT}"))),
            }
        }
        record.cells.push((start..end - 1, CellKind::Untyped));
        self.syntax.is_irregular |= start == end - 1 || record.bytes[at] == b' ';
        let at = if self.dialect.delimiter == b' ' { at } else { skip_spaces(&record.bytes, at) };
        if !self.ends_field(record.bytes[at]) {
            let reason = format!("field {} goes on after its closing quote; {QUOTE_HINT}", record.cells.len());
            return Err(malformed(record.line, &reason));
        }
        Ok(at)
    }

    #[inline]
    fn ends_field(&self, byte: u8) -> bool {
        byte == self.dialect.delimiter || byte == b'\n' || byte == b'\r'
    }

    /// Appends a line with its end. The last line gets one, so that no loop needs another bound.
    fn append_line(&mut self, record: &mut TextRecord) -> io::Result<bool> {
        let start = record.bytes.len();
        self.line_count += 1;
        loop {
            let block = self.input.fill_buf()?;
            let end = memchr2(b'\n', b'\r', block);
            let length = end.map_or(block.len(), |end| end + 1);
            record.bytes.extend_from_slice(&block[..length]);
            self.input.consume(length);
            if record.bytes.len() > RECORD_BYTES_MAX {
                return Err(malformed(record.line, "a row is longer than 64 MiB, or a quote is never closed"));
            }
            if length == 0 {
                record.bytes.push(b'\n');
                return Ok(record.bytes.len() > start + 1);
            }
            if end.is_some() {
                break;
            }
        }
        if record.bytes.ends_with(b"\n") {
            self.syntax.add_line_end(LineEnd::Lf);
        } else if self.input.fill_buf()?.starts_with(b"\n") {
            self.input.consume(1);
            record.bytes.push(b'\n');
            self.syntax.add_line_end(LineEnd::CrLf);
        } else {
            self.syntax.add_line_end(LineEnd::Cr);
        }
        Ok(true)
    }
}

fn too_wide(line: u64) -> io::Error {
    malformed(line, &format!("a row has more than {COLUMNS_MAX} fields"))
}

#[inline]
fn skip_spaces(bytes: &[u8], mut at: usize) -> usize {
    while bytes[at] == b' ' {
        at += 1;
    }
    at
}
