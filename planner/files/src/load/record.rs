//! One row of a text file, before its values have types.

use std::io::{self, BufRead, Read};
use std::ops::Range;

use super::options::TextDialect;

/// Size of a row beyond which an unclosed quote or bracket is likelier than a long value.
pub(super) const RECORD_BYTES_MAX: usize = 64 << 20;
/// PostgreSQL's limit for a table.
pub(super) const COLUMNS_MAX: usize = 1600;

#[derive(Clone, Default)]
pub(super) struct TextRecord {
    /// The line where the row begins.
    pub line: u64,
    pub bytes: Vec<u8>,
    pub cells: Vec<(Range<usize>, CellKind)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CellKind {
    Null,
    /// A field of CSV, or a number or boolean of JSON.
    Untyped,
    /// A field of CSV that had spaces around it.
    Trimmed,
    /// A string of JSON or Parquet.
    String,
    JsonNested,
}

impl TextRecord {
    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.cells.clear();
    }

    /// Becomes the empty row of the next line, and reads that line into `line`. Returns false at the end of `text`.
    pub(super) fn begin_line(&mut self, text: impl BufRead, line: &mut String) -> io::Result<bool> {
        line.clear();
        self.clear();
        self.line += 1;
        Ok(Read::take(text, RECORD_BYTES_MAX as u64).read_line(line)? > 0)
    }

    #[inline]
    pub(super) fn cell(&self, index: usize) -> (&[u8], CellKind) {
        match self.cells.get(index) {
            Some((range, kind)) => (&self.bytes[range.start..range.end], *kind),
            None => (&[], CellKind::Null),
        }
    }

    /// Like [`Self::cell`], with the spaces that were around the value.
    pub(super) fn padded_cell(&self, index: usize) -> (&[u8], CellKind) {
        let Some((range, CellKind::Trimmed)) = self.cells.get(index) else { return self.cell(index) };
        let before = self.bytes[..range.start].iter().rev().take_while(|byte| **byte == b' ').count();
        let after = self.bytes[range.end..].iter().take_while(|byte| **byte == b' ').count();
        (&self.bytes[range.start - before..range.end + after], CellKind::Untyped)
    }

    pub(super) fn push(&mut self, value: &[u8], kind: CellKind) {
        self.cells.push((self.bytes.len()..self.bytes.len() + value.len(), kind));
        self.bytes.extend_from_slice(value);
    }

    /// Appends a cell of another row, with the spaces that were around it.
    pub(super) fn push_from(&mut self, other: &Self, index: usize) {
        let (value, kind) = other.cell(index);
        let (padded, _) = other.padded_cell(index);
        let space_count = padded.iter().take_while(|byte| **byte == b' ').count().min(padded.len() - value.len());

        // The commas keep the spaces of two cells apart.
        self.bytes.push(b',');
        let start = self.bytes.len() + space_count;
        self.cells.push((start..start + value.len(), kind));
        self.bytes.extend_from_slice(padded);
        self.bytes.push(b',');
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.cells.len()).map(|index| self.cell(index).0)
    }

    /// Number of fields without the empty ones at the end.
    pub(super) fn used_width(&self) -> usize {
        self.cells.iter().rposition(|(range, _)| !range.is_empty()).map_or(0, |last| last + 1)
    }
}

pub(super) fn malformed(line: u64, reason: &str) -> io::Error {
    io::Error::other(format!("line {line}: {reason}"))
}

/// The rules by which a delimited file is split into cells.
#[derive(Clone, Copy)]
pub(super) struct CsvDialect {
    pub delimiter: u8,
    pub has_quotes: bool,
    pub escapes: TextDialect,
    /// Whether `""` is NULL in a row of quoted fields. A program that quotes everything has no other way to write it.
    pub has_quoted_nulls: bool,
    /// Whether a row without any value counts, as it does for COPY.
    pub keeps_blank_rows: bool,
}

/// The line ends and irregularities of a delimited file, which decide whether COPY can read it as CSV.
#[derive(Clone, Copy, Default)]
pub(super) struct CsvSyntax {
    /// Whether COPY would read some row in another way, as it would a blank one or one with spaces around a value.
    pub is_irregular: bool,
    /// A bit for each [`LineEnd`] that occurs.
    line_ends: u8,
}

#[derive(Clone, Copy)]
pub(super) enum LineEnd {
    Lf,
    CrLf,
    Cr,
}

impl CsvSyntax {
    #[inline]
    pub(super) fn add_line_end(&mut self, end: LineEnd) {
        self.line_ends |= 1 << end as u8;
    }

    /// Whether COPY's CSV format gives the same cells.
    pub(super) fn is_standard(self) -> bool {
        !self.is_irregular && self.line_ends.count_ones() <= 1
    }
}
