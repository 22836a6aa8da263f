//! The fast path for delimited text: splits many rows in one pass over their bytes. It stops before the first row that
//! needs more, such as a doubled quote, a line break in a field, or an unexpected number of fields.

use std::ops::Range;

use super::record::{CellKind, CsvDialect, CsvSyntax, LineEnd};
use super::row_batch::{CellSpan, RowBatch, RowSpan};

/// One bit of a `u64` for each byte.
const STRIDE_BYTES: usize = 64;

pub(super) struct SimpleRows {
    pub dialect: CsvDialect,
    /// Number of fields in each row.
    pub width: usize,
}

/// The state of a pass. All offsets count from the start of `text`.
struct RowScan<'a> {
    format: &'a SimpleRows,
    text: &'a [u8],
    batch: &'a mut RowBatch,
    syntax: &'a mut CsvSyntax,
    line: u64,
    row_start: usize,
    field_start: usize,
    /// The row's first cell in the batch.
    first_cell: usize,
    /// Quotes of the current field so far: one within them, two after them.
    quote_count: usize,
    quoted_field_count: usize,
    /// Whether a field of the row has lost quotes or spaces.
    has_trimmed_field: bool,
}

impl SimpleRows {
    /// Appends the simple rows at the start of `text`, of which the first is in `line`. Returns their size.
    pub(super) fn split(&self, text: &[u8], line: u64, batch: &mut RowBatch, syntax: &mut CsvSyntax) -> usize {
        let first_cell = batch.cells.len();
        let mut scan = RowScan {
            format: self,
            text,
            batch,
            syntax,
            line,
            row_start: 0,
            field_start: 0,
            first_cell,
            quote_count: 0,
            quoted_field_count: 0,
            has_trimmed_field: false,
        };
        scan.run();
        let RowScan { row_start, first_cell, .. } = scan;
        batch.cells.truncate(first_cell);
        batch.bytes.extend_from_slice(&text[..row_start]);
        batch.width = batch.width.max(self.width);
        row_start
    }
}

impl RowScan<'_> {
    /// Like its steps, returns `None` at a row that is not simple.
    fn run(&mut self) -> Option<()> {
        let delimiter = self.format.dialect.delimiter;
        let is_end = |byte: u8| (byte == delimiter) | (byte == b'\n');
        let is_special = |byte: u8| (byte < b' ') | (byte == b'"') | (byte == b'\\');
        let mut previous = b'\n';
        for (index, stride) in self.text.as_chunks::<STRIDE_BYTES>().0.iter().enumerate() {
            let (offset, ends) = (index * STRIDE_BYTES, bits_of(stride, is_end));
            let others = bits_of(stride, |byte| (is_special(byte) | (byte == b' ')) & !is_end(byte));
            // A space is ordinary unless it is the first or last byte of a field.
            let is_bare = others & (ends << 1 | ends >> 1) == 0
                && (others == 0 || !stride.iter().fold(false, |any, byte| any | is_special(*byte) & !is_end(*byte)))
                && self.quote_count == 0
                && self.text[self.field_start] != b' '
                && !matches!(previous, b' ' | b'\r');
            if is_bare {
                self.end_bare_fields(offset, ends)?;
            } else {
                positions(ends | others).try_for_each(|at| self.read_byte(offset + at))?;
            }
            previous = stride[STRIDE_BYTES - 1];
        }
        Some(())
    }

    /// For fields without quotes, and without spaces around them. The loop keeps its state in registers.
    #[inline]
    fn end_bare_fields(&mut self, offset: usize, ends: u64) -> Option<()> {
        let (text, batch_offset, mut start) = (self.text, self.batch.bytes.len(), self.field_start);
        for at in positions(ends).map(|at| offset + at) {
            let kind = if at == start { CellKind::Null } else { CellKind::Untyped };
            self.batch.cells.push(CellSpan::new(batch_offset, start..at, kind));
            start = at + 1;
            if text[at] == b'\n' {
                self.end_row(at)?;
            }
        }
        self.field_start = start;
        Some(())
    }

    #[inline]
    fn read_byte(&mut self, at: usize) -> Option<()> {
        let (text, start, is_in_quotes) = (self.text, self.field_start, self.quote_count == 1);
        let end = match text[at] {
            byte if byte == self.format.dialect.delimiter && !is_in_quotes => at,
            b'\n' if !is_in_quotes => at - usize::from(at > start && text[at - 1] == b'\r'),
            b'\r' => return (text.get(at + 1) == Some(&b'\n')).then_some(()),
            b'"' if self.format.dialect.has_quotes => {
                self.quote_count += 1;
                return (is_in_quotes || at == start).then_some(());
            }
            byte => return (byte >= b' ' && byte != b'\\').then_some(()),
        };
        let is_quoted = self.quote_count > 0;
        let (range, kind) = match std::mem::take(&mut self.quote_count) {
            0 => trimmed(text, start..end),
            _ if text[end - 1] != b'"' => return None,
            _ => {
                self.quoted_field_count += 1;
                (start + 1..end - 1, CellKind::Untyped)
            }
        };
        self.has_trimmed_field |= range != (start..end);
        self.syntax.is_irregular |= if is_quoted { range.is_empty() } else { range != (start..end) };
        self.batch.cells.push(CellSpan::new(self.batch.bytes.len(), range, kind));
        self.field_start = at + 1;
        if text[at] == b'\n' { self.end_row(at) } else { Some(()) }
    }

    /// `at` is the line feed.
    fn end_row(&mut self, at: usize) -> Option<()> {
        let cells = &mut self.batch.cells[self.first_cell..];
        if cells.len() != self.format.width || cells.iter().all(|cell| cell.length == 0) {
            return None;
        }
        if std::mem::take(&mut self.quoted_field_count) == cells.len() && self.format.dialect.has_quoted_nulls {
            cells.iter_mut().filter(|cell| cell.length == 0).for_each(|cell| cell.kind = CellKind::Null);
        }
        let cells = self.first_cell..self.batch.cells.len();
        (self.row_start, self.first_cell) = (at + 1, cells.end);
        self.syntax.add_line_end(if self.text[at - 1] == b'\r' { LineEnd::CrLf } else { LineEnd::Lf });
        let is_bare = !std::mem::take(&mut self.has_trimmed_field);
        self.batch.rows.push(RowSpan { line: self.line, cells, is_unescaped: true, is_bare });
        self.line += 1;
        Some(())
    }
}

/// A bit for each byte that passes `test`. Without branches in it, the compiler tests many bytes at once.
#[inline]
fn bits_of(stride: &[u8; STRIDE_BYTES], test: impl Fn(u8) -> bool) -> u64 {
    let mut flags = [0; STRIDE_BYTES];
    flags.iter_mut().zip(stride).for_each(|(flag, byte)| *flag = u8::from(test(*byte)));
    // The product gathers the lowest bits of eight bytes in its highest byte.
    let gather = |flags: &[u8; 8]| u64::from_le_bytes(*flags).wrapping_mul(0x0102_0408_1020_4080) >> 56;
    flags.as_chunks().0.iter().rev().fold(0, |bits, flags| bits << 8 | gather(flags))
}

#[inline]
fn positions(mut bits: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let at = (bits != 0).then(|| bits.trailing_zeros() as usize);
        bits &= bits.wrapping_sub(1);
        at
    })
}

/// The field without the spaces around it.
#[inline]
pub(super) fn trimmed(text: &[u8], field: Range<usize>) -> (Range<usize>, CellKind) {
    let start = field.start + text[field.clone()].iter().take_while(|byte| **byte == b' ').count();
    let kept = start..field.end - text[start..field.end].iter().rev().take_while(|byte| **byte == b' ').count();
    let kind = if kept == field { CellKind::Untyped } else { CellKind::Trimmed };
    (kept, if field.is_empty() { CellKind::Null } else { kind })
}
