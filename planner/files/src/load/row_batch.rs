//! Many rows of a text file in one buffer, so that a loop over their cells copies and allocates nothing.

use std::ops::Range;

use super::record::{CellKind, TextRecord};

/// A batch of this size, with the positions of its cells, stays in the processor's cache.
pub(super) const BATCH_BYTES: usize = 64 << 10;
/// Bytes that can be read at the start of any cell. A copy of a fixed length needs no call and no loop.
pub(super) const WINDOW_BYTES: usize = 32;

#[derive(Default)]
pub(super) struct RowBatch {
    pub bytes: Vec<u8>,
    pub cells: Vec<CellSpan>,
    pub rows: Vec<RowSpan>,
    /// Number of cells in the widest row.
    pub width: usize,
}

/// A cell's place in [`RowBatch::bytes`]. The limit on a row's size keeps it within 32 bits.
#[derive(Clone, Copy)]
pub(super) struct CellSpan {
    pub start: u32,
    pub length: u32,
    pub kind: CellKind,
}

pub(super) struct RowSpan {
    pub line: u64,
    pub cells: Range<usize>,
    /// Whether the cells are known to have no backslash and no control character.
    pub is_unescaped: bool,
    /// Whether it is also known that just one byte lies between each two cells.
    pub is_bare: bool,
}

impl RowBatch {
    pub(super) fn push(&mut self, record: &TextRecord) {
        let (offset, first) = (self.bytes.len(), self.cells.len());
        let span = |(range, kind): &(Range<usize>, CellKind)| CellSpan::new(offset, range.clone(), *kind);
        self.cells.extend(record.cells.iter().map(span));
        self.bytes.extend_from_slice(&record.bytes);
        self.rows.push(RowSpan {
            line: record.line,
            cells: first..self.cells.len(),
            is_unescaped: false,
            is_bare: false,
        });
        self.width = self.width.max(record.cells.len());
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes.len() >= BATCH_BYTES || self.cells.len() >= BATCH_BYTES
    }

    /// Returns the rows, ready for [`Self::window`], and leaves an empty batch with room for as many.
    pub(super) fn finish(&mut self) -> Self {
        self.bytes.extend_from_slice(&[0; WINDOW_BYTES]);
        let next = Self {
            bytes: Vec::with_capacity(2 * BATCH_BYTES),
            cells: Vec::with_capacity(self.cells.len() + self.cells.len() / 8),
            rows: Vec::with_capacity(self.rows.len() + self.rows.len() / 8),
            width: 0,
        };
        std::mem::replace(self, next)
    }

    /// A row that ends before `column` has NULL there.
    #[inline]
    pub(super) fn cell(&self, row: &RowSpan, column: usize) -> CellSpan {
        match row.cells.start + column {
            index if index < row.cells.end => self.cells[index],
            _ => CellSpan { start: 0, length: 0, kind: CellKind::Null },
        }
    }

    #[inline]
    pub(super) fn value(&self, cell: CellSpan) -> &[u8] {
        &self.bytes[cell.start as usize..][..cell.length as usize]
    }

    /// The first bytes of a cell, followed by whatever comes after it.
    #[inline]
    pub(super) fn window<const LENGTH: usize>(&self, cell: CellSpan) -> &[u8; LENGTH] {
        const { assert!(LENGTH <= WINDOW_BYTES) };
        self.bytes[cell.start as usize..].first_chunk().expect("a finished batch is padded")
    }
}

impl CellSpan {
    #[inline]
    pub(super) fn new(offset: usize, range: Range<usize>, kind: CellKind) -> Self {
        Self { start: (offset + range.start) as u32, length: (range.end - range.start) as u32, kind }
    }
}
