//! `max` and `min` of intervals by their length. DataFusion compares field by field, and takes `1 day` for more than
//! `30 hours`. Of equally long intervals the last one counts, as in PostgreSQL.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::Range;

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{IntervalMonthDayNano, IntervalMonthDayNanoType};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::Accumulator;

use crate::time::times::interval_key;

#[derive(Debug)]
pub(super) struct IntervalExtreme {
    wanted: Ordering,
    /// Whether values leave again, as in a moving window.
    slides: bool,
    /// Values that beat all later ones, with their positions, in their order of arrival. The first is the extreme.
    candidates: VecDeque<(usize, IntervalMonthDayNano)>,
    /// The positions of the rows that have not left.
    rows: Range<usize>,
}

impl IntervalExtreme {
    pub(super) fn new(wanted: Ordering, slides: bool) -> Self {
        Self { wanted, slides, candidates: VecDeque::new(), rows: 0..0 }
    }
}

impl Accumulator for IntervalExtreme {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let wanted = self.wanted;
        for (position, value) in (self.rows.end..).zip(values[0].as_primitive::<IntervalMonthDayNanoType>().iter()) {
            let Some(value) = value else { continue };
            let key = interval_key(value);
            while self.candidates.back().is_some_and(|(_, last)| interval_key(*last).cmp(&key) != wanted) {
                self.candidates.pop_back();
            }
            if self.slides || self.candidates.is_empty() {
                self.candidates.push_back((position, value));
            }
        }

        self.rows.end += values[0].len();
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.rows.start += values[0].len();
        while self.candidates.front().is_some_and(|(position, _)| *position < self.rows.start) {
            self.candidates.pop_front();
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        self.slides
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.update_batch(states)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.evaluate()?])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(ScalarValue::IntervalMonthDayNano(self.candidates.front().map(|(_, value)| *value)))
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.candidates.capacity() * size_of::<(usize, IntervalMonthDayNano)>()
    }
}
