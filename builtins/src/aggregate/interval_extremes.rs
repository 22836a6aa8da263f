//! `max` and `min` of intervals by their length. DataFusion compares field by field, and takes `1 day` for more than
//! `30 hours`.

use std::cmp::Ordering;
use std::collections::VecDeque;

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
    /// Values that no later one beats, in their order of arrival. The first is the extreme.
    candidates: VecDeque<IntervalMonthDayNano>,
}

impl IntervalExtreme {
    pub(super) fn new(wanted: Ordering, slides: bool) -> Self {
        Self { wanted, slides, candidates: VecDeque::new() }
    }
}

impl Accumulator for IntervalExtreme {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for value in values[0].as_primitive::<IntervalMonthDayNanoType>().iter().flatten() {
            while self
                .candidates
                .back()
                .is_some_and(|last| interval_key(value).cmp(&interval_key(*last)) == self.wanted)
            {
                self.candidates.pop_back();
            }
            if self.slides || self.candidates.is_empty() {
                self.candidates.push_back(value);
            }
        }
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for value in values[0].as_primitive::<IntervalMonthDayNanoType>().iter().flatten() {
            if self.candidates.front() == Some(&value) {
                self.candidates.pop_front();
            }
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
        Ok(ScalarValue::IntervalMonthDayNano(self.candidates.front().copied()))
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.candidates.capacity() * size_of::<IntervalMonthDayNano>()
    }
}
