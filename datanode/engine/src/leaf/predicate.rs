//! Conditions on series, which every way of reading a row group can use.

use arrow::array::ArrayRef;
use arrow::buffer::BooleanBuffer;

/// Selects series by columns that are constant within each of them.
pub struct SeriesPredicate {
    /// Positions in the table's schema.
    pub columns: Vec<usize>,
    pub test: SeriesTest,
}

/// Returns one answer per row of the columns, or `None` when they cannot be judged.
pub type SeriesTest = Box<dyn Fn(&[ArrayRef]) -> Option<BooleanBuffer>>;
