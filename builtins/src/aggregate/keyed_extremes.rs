//! `max` and `min` of values that are compared by a key: intervals by their length, numerics without their last
//! zeros, and floats without the sign of a zero. DataFusion takes `1 day` for more than `30 hours`. Of equal values the
//! last one counts, as in PostgreSQL.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::fmt::Debug;
use std::ops::Range;

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{Float32Type, Float64Type, IntervalMonthDayNano, IntervalMonthDayNanoType};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::Accumulator;
use meridian_types::numeric::key;

use crate::time::times::interval_key;

pub(super) trait KeyedValue: Clone + Debug + Send + Sync + 'static {
    fn values_of(column: &ArrayRef) -> impl Iterator<Item = Option<Self>>;

    fn compare_keys(&self, other: &Self) -> Ordering;

    fn scalar_of(value: Option<Self>) -> ScalarValue;
}

/// A numeric without limits.
#[derive(Clone, Debug)]
pub(super) struct NumericBytes(Vec<u8>);

#[derive(Debug)]
pub(super) struct KeyedExtreme<V> {
    wanted: Ordering,
    /// Whether values leave again, as in a moving window.
    slides: bool,
    /// Values that beat all later ones, with their positions, in their order of arrival. The first is the extreme.
    candidates: VecDeque<(usize, V)>,
    /// The positions of the rows that have not left.
    rows: Range<usize>,
}

impl<V> KeyedExtreme<V> {
    pub(super) fn new(wanted: Ordering, slides: bool) -> Self {
        Self { wanted, slides, candidates: VecDeque::new(), rows: 0..0 }
    }
}

impl<V: KeyedValue> Accumulator for KeyedExtreme<V> {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let wanted = self.wanted;
        for (position, value) in (self.rows.end..).zip(V::values_of(&values[0])) {
            let Some(value) = value else { continue };
            while self.candidates.back().is_some_and(|(_, last)| last.compare_keys(&value) != wanted) {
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
        Ok(V::scalar_of(self.candidates.front().map(|(_, value)| value.clone())))
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.candidates.capacity() * size_of::<(usize, V)>()
    }
}

impl KeyedValue for IntervalMonthDayNano {
    fn values_of(column: &ArrayRef) -> impl Iterator<Item = Option<Self>> {
        column.as_primitive::<IntervalMonthDayNanoType>().iter()
    }

    fn compare_keys(&self, other: &Self) -> Ordering {
        interval_key(*self).cmp(&interval_key(*other))
    }

    fn scalar_of(value: Option<Self>) -> ScalarValue {
        ScalarValue::IntervalMonthDayNano(value)
    }
}

impl KeyedValue for f32 {
    fn values_of(column: &ArrayRef) -> impl Iterator<Item = Option<Self>> {
        column.as_primitive::<Float32Type>().iter()
    }

    fn compare_keys(&self, other: &Self) -> Ordering {
        compare(*self, *other)
    }

    fn scalar_of(value: Option<Self>) -> ScalarValue {
        ScalarValue::Float32(value)
    }
}

impl KeyedValue for f64 {
    fn values_of(column: &ArrayRef) -> impl Iterator<Item = Option<Self>> {
        column.as_primitive::<Float64Type>().iter()
    }

    fn compare_keys(&self, other: &Self) -> Ordering {
        compare(*self, *other)
    }

    fn scalar_of(value: Option<Self>) -> ScalarValue {
        ScalarValue::Float64(value)
    }
}

impl KeyedValue for NumericBytes {
    fn values_of(column: &ArrayRef) -> impl Iterator<Item = Option<Self>> {
        column.as_binary::<i64>().iter().map(|value| value.map(|bytes| Self(bytes.to_vec())))
    }

    fn compare_keys(&self, other: &Self) -> Ordering {
        key(&self.0).cmp(key(&other.0))
    }

    fn scalar_of(value: Option<Self>) -> ScalarValue {
        ScalarValue::LargeBinary(value.map(|value| value.0))
    }
}

/// Compares floats as PostgreSQL does: all NaNs are equal, and greater than any number.
pub(super) fn compare<F: PartialOrd>(a: F, b: F) -> Ordering {
    // Only NaN cannot be compared with itself.
    let is_nan = |value: &F| value.partial_cmp(value).is_none();
    a.partial_cmp(&b).unwrap_or_else(|| is_nan(&a).cmp(&is_nan(&b)))
}
