//! The visible rows of a row group, still encoded. They own their bytes, so any thread can decode them. A plan decodes
//! a column when it needs it, and only for the rows that its conditions have left.

use std::ops::Range;

use arrow::array::{Array, ArrayRef, UInt32Array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::take;
use parking_lot::Mutex;

use super::ranges::RowRanges;
use crate::error::{EngineError, flaw};
use crate::segment::{NarrowPage, PageRows, SharedPage};

/// Rows of a vector for each picked one from which skipping blocks saves more than the list of ranges costs.
const SPARSE_ROWS_MIN: usize = 64;
/// Values of the narrow pages that one vector may build, in about half a millisecond. A shard yields only between
/// vectors, so the other columns wait for the next ones.
const NARROWED_VALUES_MAX: usize = 128 << 10;

/// The rows are numbered from 0, without gaps.
pub struct EncodedRows {
    pages: Vec<SharedPage>,
    rows: RowRanges,
    /// The number of the first row of each range, and then the number of all rows.
    starts: Vec<usize>,
    /// The start of the last vector that built narrow pages, and the number of their values.
    narrowed: Mutex<(usize, usize)>,
}

impl EncodedRows {
    pub(crate) fn new(pages: Vec<SharedPage>, rows: RowRanges) -> Self {
        let mut starts = vec![0];
        rows.as_slice().iter().for_each(|range| starts.push(starts[starts.len() - 1] + range.len()));
        Self { pages, rows, starts, narrowed: Mutex::default() }
    }

    #[must_use]
    pub fn row_count(&self) -> usize {
        self.starts[self.starts.len() - 1]
    }

    /// The mean size of a row's widest value, as it is encoded.
    #[must_use]
    pub fn value_bytes(&self) -> usize {
        self.pages.iter().map(SharedPage::row_bytes).max().unwrap_or(0)
    }

    /// The estimated size of a row's decoded strings.
    #[must_use]
    pub fn string_bytes(&self) -> usize {
        self.pages.iter().map(|page| page.decoded_row_bytes(self.rows.as_slice())).sum()
    }

    /// A range with all values of a column of integers or decimals; `None` if one may be NULL.
    #[must_use]
    pub fn value_range(&self, column: usize) -> Option<(i64, i64)> {
        self.pages[column].value_range
    }

    /// A vector of a column in its [compact form](SharedPage). `picked` has ascending positions within the vector.
    pub fn decode(
        &self,
        column: usize,
        vector: Range<usize>,
        picked: Option<&UInt32Array>,
    ) -> Result<ArrayRef, EngineError> {
        let page = &self.pages[column];
        let is_sparse = picked.is_some_and(|picked| picked.len() * SPARSE_ROWS_MIN <= vector.len());
        if let Some(narrow) = self.narrow(page, &vector, is_sparse) {
            let hull = self.hull(&vector);
            return Ok(match picked {
                _ if hull.len() > vector.len() => narrow.decode(&PageRows::Picked(0, &self.stored_rows(hull, picked))),
                Some(picked) => narrow.decode(&PageRows::Picked(hull.start, picked.values())),
                None => narrow.decode(&PageRows::Range(hull)),
            });
        }
        let all = match (page.decode_whole(self.rows.as_slice())?, picked) {
            (Some(whole), _) => whole.slice(vector.start, vector.len()),
            (None, Some(picked)) if page.has_plain_strings() || is_sparse => {
                let rows = picked.values().iter().map(|at| self.stored_row(vector.start + *at as usize));
                return page.decode_part(rows.map(|row| row..row + 1).collect::<RowRanges>().as_slice());
            }
            (None, _) => page.decode_part(&self.rows.within(self.hull(&vector)).collect::<Vec<_>>())?,
        };
        match picked {
            Some(picked) => take(&all, picked, None).map_err(flaw),
            None => Ok(all),
        }
    }

    /// The rows of a vector whose integer lies in a range with both ends; `None` if they must be decoded for that.
    #[must_use]
    pub fn within(&self, column: usize, vector: Range<usize>, range: (i64, i64)) -> Option<BooleanBuffer> {
        let narrow = self.narrow(&self.pages[column], &vector, false)?;
        narrow.within(Some(self.hull(&vector)).filter(|hull| hull.len() == vector.len())?, range)
    }

    /// The narrow form of a page, which is built here if that pays.
    fn narrow<'a>(&self, page: &'a SharedPage, vector: &Range<usize>, is_sparse: bool) -> Option<&'a NarrowPage> {
        let rows_left = self.row_count() - vector.start;
        if page.wants_narrow(!is_sparse && 2 * rows_left >= page.row_count) {
            let mut narrowed = self.narrowed.lock();
            let values = if narrowed.0 == vector.start { narrowed.1 } else { 0 };
            if values < NARROWED_VALUES_MAX {
                *narrowed = (vector.start, values + page.row_count);
                page.build_narrow();
            }
        }
        page.narrow()
    }

    /// The stored rows from a vector's first to its last.
    fn hull(&self, vector: &Range<usize>) -> Range<usize> {
        self.stored_row(vector.start)..self.stored_row(vector.end - 1) + 1
    }

    fn stored_rows(&self, hull: Range<usize>, picked: Option<&UInt32Array>) -> Vec<u32> {
        let mut rows = Vec::with_capacity(hull.len());
        self.rows.within(hull).for_each(|range| rows.extend(range.start as u32..range.end as u32));
        picked.map(|picked| picked.values().iter().map(|at| rows[*at as usize]).collect()).unwrap_or(rows)
    }

    fn stored_row(&self, number: usize) -> usize {
        let range = self.starts.partition_point(|start| *start <= number) - 1;
        self.rows.as_slice()[range].start + number - self.starts[range]
    }
}
