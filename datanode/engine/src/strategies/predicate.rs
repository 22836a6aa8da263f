//! Conditions of a plan that a leaf tries before it reads the other columns. The plan tests the rows again.

use std::cell::Cell;

use arrow::array::{ArrayRef, BooleanBufferBuilder};
use arrow::buffer::BooleanBuffer;
use meridian_proto::labels::LabelMatcher;

use crate::pace::breathe;

/// Share of the rows up to which a condition pays for its second test, and for reading the other columns in pieces.
pub(super) const PASSING_SHARE_MAX: f64 = 1.0 / 3.0;
/// Rows that a predicate tests without a pause.
const TESTED_ROWS_MAX: usize = 4096;

/// Selects series if its columns are constant within each of them, and else rows.
pub struct SeriesPredicate {
    /// Positions in the table's schema.
    pub columns: Vec<usize>,
    pub test: SeriesTest,
    /// Labels that every passing series has.
    pub(super) labels: Vec<LabelMatcher>,
    /// The rows that were tried so far, and those that passed.
    counts: Cell<(usize, usize)>,
}

/// Returns one answer per row of the columns, or `None` when they cannot be judged.
pub type SeriesTest = Box<dyn Fn(&[ArrayRef]) -> Option<BooleanBuffer>>;

impl SeriesPredicate {
    #[must_use]
    pub fn new(columns: Vec<usize>, test: SeriesTest) -> Self {
        Self { columns, test, labels: Vec::new(), counts: Cell::default() }
    }

    #[must_use]
    pub fn with_labels(self, labels: Vec<LabelMatcher>) -> Self {
        Self { labels, ..self }
    }

    /// The answers of the test, with pauses for the shard's other work.
    pub(super) async fn test_in_steps(&self, columns: &[ArrayRef]) -> Option<BooleanBuffer> {
        let rows = columns.first()?.len();
        let mut answers = BooleanBufferBuilder::new(rows);
        for start in (0..rows).step_by(TESTED_ROWS_MAX) {
            let step: Vec<_> =
                columns.iter().map(|column| column.slice(start, TESTED_ROWS_MAX.min(rows - start))).collect();
            answers.append_buffer(&(self.test)(&step)?);
            breathe().await;
        }
        (answers.len() == rows).then(|| answers.finish())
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
