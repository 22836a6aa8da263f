//! Conditions of a plan that a leaf tries before it reads the other columns. The plan tests the rows again.

use std::cell::Cell;

use arrow::array::ArrayRef;
use arrow::buffer::BooleanBuffer;

/// Share of the rows up to which a condition pays for its second test, and for reading the other columns in pieces.
pub(super) const PASSING_SHARE_MAX: f64 = 1.0 / 3.0;

/// Selects series if its columns are constant within each of them, and else rows.
pub struct SeriesPredicate {
    /// Positions in the table's schema.
    pub columns: Vec<usize>,
    pub test: SeriesTest,
    /// The rows that were tried so far, and those that passed.
    counts: Cell<(usize, usize)>,
}

/// Returns one answer per row of the columns, or `None` when they cannot be judged.
pub type SeriesTest = Box<dyn Fn(&[ArrayRef]) -> Option<BooleanBuffer>>;

impl SeriesPredicate {
    #[must_use]
    pub fn new(columns: Vec<usize>, test: SeriesTest) -> Self {
        Self { columns, test, counts: Cell::default() }
    }

    /// The share of the tried rows that passed; 0 before the first.
    pub(super) fn passing_share(&self) -> f64 {
        let (tried, passed) = self.counts.get();
        passed as f64 / tried.max(1) as f64
    }

    pub(super) fn count(&self, tried: usize, passed: usize) {
        self.counts.update(|before| (before.0 + tried, before.1 + passed));
    }
}
