//! The visible rows of a row group, still encoded. They own their bytes, so any thread can decode them.

use arrow::array::ArrayRef;

use super::predicate::PASSING_SHARE_MAX;
use super::ranges::RowRanges;
use super::within::within;
use crate::error::EngineError;
use crate::scan::Bound;
use crate::segment::CopiedPages;

pub struct EncodedRows {
    pub(crate) pages: CopiedPages,
    pub(super) rows: RowRanges,
    /// Bounds for pruning, whose columns are indices of the pages.
    pub(super) bounds: Vec<Bound>,
}

impl EncodedRows {
    /// The columns and their length. Rows outside of a strict bound are dropped before other columns are decoded.
    pub fn decode(self) -> Result<(Vec<ArrayRef>, usize), EngineError> {
        let Self { pages, mut rows, bounds } = self;
        let mut decoded = vec![None; pages.columns.len()];
        for bound in bounds {
            let values = pages.decode(bound.column, rows.as_slice())?;
            let passing = within(&values, &pages.columns[bound.column].sql_type, &bound).rows;
            decoded[bound.column] = Some(values);
            if passing.count_set_bits() as f64 <= passing.len() as f64 * PASSING_SHARE_MAX {
                rows = rows.keep(&passing);
                decoded.fill(None);
            }
        }
        let column =
            |(at, known): (usize, Option<ArrayRef>)| known.map_or_else(|| pages.decode(at, rows.as_slice()), Ok);
        Ok((decoded.into_iter().enumerate().map(column).collect::<Result<_, _>>()?, rows.count()))
    }
}
