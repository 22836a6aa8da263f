//! `var_pop`, `var_samp`, `stddev_pop` and `stddev_samp` of double precision numbers.
//!
//! As in PostgreSQL, an accumulator keeps the sum of squared distances from the mean. Each value updates it by the
//! method of Youngs and Cramer ("Some results relevant to choice of sum and sum-of-product algorithms", 1971). With
//! plain sums of squares, the digits that matter would be lost.

use std::sync::Arc;

use arrow::array::{ArrayRef, Float64Array};
use datafusion::common::Result;
use datafusion::logical_expr::AggregateUDF;
use meridian_types::nan::CanonicalNan;
use meridian_types::sqlstate::NUMERIC_VALUE_OUT_OF_RANGE;

use super::frame_queue::{FrameSummary, LANES};
use super::moments::{MomentStatistic, Moments, aggregate_of, doubles_of};
use crate::failures::function_error;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DeviationKind {
    /// Whether the values are a sample. Then the divisor is one less than the count.
    is_sample: bool,
    /// Whether the result is the square root of the variance.
    is_deviation: bool,
}

impl DeviationKind {
    const ALL: [Self; 4] = [
        Self { is_sample: false, is_deviation: false },
        Self { is_sample: true, is_deviation: false },
        Self { is_sample: false, is_deviation: true },
        Self { is_sample: true, is_deviation: true },
    ];

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    pub(crate) fn of(self, moments: VarianceMoments) -> Option<f64> {
        let divisor = moments.count - f64::from(u8::from(self.is_sample));
        let variance = (divisor > 0.0).then(|| moments.squares / divisor)?;
        Some(if self.is_deviation { variance.sqrt() } else { variance }.with_one_nan())
    }
}

impl MomentStatistic for DeviationKind {
    type State = VarianceMoments;

    fn name(self) -> &'static str {
        match (self.is_sample, self.is_deviation) {
            (false, false) => "var_pop",
            (true, false) => "var_samp",
            (false, true) => "stddev_pop",
            (true, true) => "stddev_samp",
        }
    }

    fn compute_column(self, states: &[VarianceMoments]) -> ArrayRef {
        Arc::new(states.iter().map(|moments| self.of(*moments)).collect::<Float64Array>())
    }
}

pub(crate) fn functions() -> Vec<Arc<AggregateUDF>> {
    DeviationKind::ALL.into_iter().map(aggregate_of).collect()
}

/// The state of the calculation after some values.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct VarianceMoments {
    #[prost(double, tag = "1")]
    pub count: f64,
    #[prost(double, tag = "2")]
    pub sum: f64,
    /// Sum of the squared distances from the mean.
    #[prost(double, tag = "3")]
    pub squares: f64,
}

impl VarianceMoments {
    pub fn add(&mut self, value: f64) -> Result<()> {
        let before = *self;
        self.count += 1.0;
        self.sum += value;
        if before.count == 0.0 {
            // A single finite value has the distance 0 from the mean.
            self.squares = if value.is_finite() { 0.0 } else { f64::NAN };
            return Ok(());
        }
        let distance = value * self.count - self.sum;
        self.squares += distance * distance / (self.count * before.count);
        if self.sum.is_infinite() || self.squares.is_infinite() {
            if before.sum.is_finite() && value.is_finite() {
                return Err(overflow());
            }
            self.squares = f64::NAN;
        }
        Ok(())
    }

    pub fn merge(&mut self, other: Self) -> Result<()> {
        if other.count == 0.0 {
            return Ok(());
        }
        if self.count == 0.0 {
            *self = other;
            return Ok(());
        }
        let count = self.count + other.count;
        let squares = self.squares + other.squares + self.squares_between(other);
        let sum = self.sum + other.sum;
        if (sum.is_infinite() && self.sum.is_finite() && other.sum.is_finite())
            || (squares.is_infinite() && self.squares.is_finite() && other.squares.is_finite())
        {
            return Err(overflow());
        }
        *self = Self { count, sum, squares };
        Ok(())
    }

    /// The part of the combined sum of squares that comes from the distance between the two means.
    fn squares_between(self, other: Self) -> f64 {
        // Means would be rounded, while products of whole numbers are exact.
        let distance = self.sum * other.count - other.sum * self.count;
        let counts = self.count * other.count;
        let count = self.count + other.count;
        if distance.is_finite() {
            return distance / (counts * count) * distance;
        }
        let distance = self.sum / self.count - other.sum / other.count;
        counts * distance * distance / count
    }
}

impl FrameSummary for VarianceMoments {
    type Value = f64;

    fn add(&mut self, value: f64) -> Result<()> {
        VarianceMoments::add(self, value)
    }

    fn merge(&mut self, later: Self) -> Result<()> {
        VarianceMoments::merge(self, later)
    }

    fn of_lanes(values: &[f64]) -> Option<[Self; LANES]> {
        let mut sums: [f64; LANES] = *values.first_chunk()?;
        let mut squares = [0.0; LANES];
        let mut count = 1.0;
        for step in values.windows(LANES).skip(1) {
            let divisor = (count + 1.0) * count;
            count += 1.0;
            for ((sum, squares), value) in sums.iter_mut().zip(&mut squares).zip(step) {
                *sum += value;
                let distance = value * count - *sum;
                *squares += distance * distance / divisor;
            }
        }

        // Only single steps tell an overflow from an infinite value.
        let is_finite = sums.iter().chain(&squares).all(|number| number.is_finite());
        is_finite.then(|| std::array::from_fn(|lane| Self { count, sum: sums[lane], squares: squares[lane] }))
    }
}

impl Moments for VarianceMoments {
    const ARGUMENT_COUNT: usize = 1;
    const PART_NAMES: &'static [&'static str] = &["count", "sum", "squares"];

    fn part(&self, at: usize) -> f64 {
        [self.count, self.sum, self.squares][at]
    }

    fn of_parts(part: impl Fn(usize) -> f64) -> Self {
        Self { count: part(0), sum: part(1), squares: part(2) }
    }

    fn value_of(argument: impl Fn(usize) -> f64) -> f64 {
        argument(0)
    }

    fn values_of(arguments: &[ArrayRef]) -> impl Iterator<Item = Option<f64>> {
        doubles_of(&arguments[0]).iter()
    }
}

pub(super) fn overflow() -> datafusion::common::DataFusionError {
    function_error(NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moments(values: &[f64]) -> VarianceMoments {
        let mut moments = VarianceMoments::default();
        values.iter().for_each(|value| moments.add(*value).unwrap());
        moments
    }

    const POPULATION: DeviationKind = DeviationKind { is_sample: false, is_deviation: false };
    const SAMPLE: DeviationKind = DeviationKind { is_sample: true, is_deviation: false };

    #[test]
    fn small_variance_of_large_values_is_precise() {
        let values = [100_000_003.0, 100_000_004.0, 100_000_006.0, 100_000_007.0];
        assert_eq!(POPULATION.of(moments(&values)), Some(2.5));
        let mut merged = moments(&values[..1]);
        merged.merge(moments(&values[1..])).unwrap();
        let error = POPULATION.of(merged).unwrap() - 2.5;
        assert!(error.abs() < 1e-12, "{error}");
    }

    #[test]
    fn non_finite_values_have_no_deviation() {
        for value in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
            assert!(POPULATION.of(moments(&[value])).unwrap().is_nan());
            assert!(POPULATION.of(moments(&[1.0, value])).unwrap().is_nan());
        }
        assert_eq!((POPULATION.of(moments(&[5.0])), SAMPLE.of(moments(&[5.0]))), (Some(0.0), None));
        assert_eq!(POPULATION.of(VarianceMoments::default()), None);
        let mut large = moments(&[1e200]);
        assert!(large.add(-1e200).is_err());
    }
}
