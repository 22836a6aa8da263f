//! Rows whose values do not fit an encoding and are stored separately: their row numbers, ascending, 4 bytes each.

use std::ops::Range;

use super::{DecodeFailure, DecodeInput};

/// Validated row numbers.
#[derive(Clone, Copy, Debug)]
pub struct ExceptionRows<'a> {
    rows: &'a [[u8; 4]],
}

impl<'a> ExceptionRows<'a> {
    /// Reads `count` row numbers of a page with `rows` rows.
    pub fn read(input: &mut DecodeInput<'a>, count: usize, rows: usize) -> Result<Self, DecodeFailure> {
        let exceptions = Self { rows: input.take(count * 4)?.as_chunks().0 };
        let is_sorted = exceptions.rows.windows(2).all(|pair| row(&pair[0]) < row(&pair[1]));
        if is_sorted && exceptions.rows.last().is_none_or(|last| row(last) < rows) {
            return Ok(exceptions);
        }
        Err(DecodeFailure("an exception lies outside its page"))
    }

    /// Exceptions among `rows`: the position in the list, and the row relative to the first of `rows`.
    #[inline(always)]
    pub fn within(&self, rows: Range<usize>) -> impl Iterator<Item = (usize, usize)> {
        let first = if self.rows.is_empty() { 0 } else { self.rows.partition_point(|at| row(at) < rows.start) };
        let found = self.rows[first..].iter().map(row).take_while(move |at| *at < rows.end);
        found.enumerate().map(move |(place, at)| (first + place, at - rows.start))
    }
}

#[inline(always)]
fn row(bytes: &[u8; 4]) -> usize {
    u32::from_le_bytes(*bytes) as usize
}
