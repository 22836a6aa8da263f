//! `percentile_agg(value)` and `approx_percentile(fraction, sketch)`. The sketch counts values in buckets whose widths
//! grow with their values, so that each percentile has the same relative error. If there are too many buckets, each two
//! neighbours become one (Epicoco et al., "UDDSketch: Accurate Tracking of Quantiles in Data Streams", 2020).

use std::collections::BTreeMap;

use datafusion::common::Result;
use meridian_builtins::failures::function_error;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;
use prost::Message;

/// Number of buckets of a sketch, as TimescaleDB's toolkit has it.
pub(super) const BUCKETS_DEFAULT: u64 = 200;
/// Relative error as long as no buckets were merged.
pub(super) const ERROR_DEFAULT: f64 = 0.001;
/// Added to the exponents of buckets, so that the number of a bucket with positive values is positive.
const MIDDLE: i64 = 1 << 50;
/// Buckets of the infinity and of NaN, which is greater.
const INFINITY: i64 = i64::MAX - 1;
const NAN: i64 = i64::MAX;

/// Counts of values by buckets. The order of the buckets' numbers is that of the values.
#[derive(Clone, PartialEq, Message)]
pub(super) struct PercentileSketch {
    #[prost(uint64, tag = "1")]
    buckets_max: u64,
    #[prost(double, tag = "2")]
    first_error: f64,
    /// How often neighbours became one bucket.
    #[prost(uint32, tag = "3")]
    merges: u32,
    #[prost(btree_map = "sint64, int64", tag = "4")]
    counts: BTreeMap<i64, i64>,
    #[prost(double, tag = "5")]
    pub sum: f64,
}

impl PercentileSketch {
    pub(super) fn try_new(buckets_max: u64, first_error: f64) -> Result<Self> {
        let sketch = Self { buckets_max, first_error, ..Self::default() };
        if sketch.is_valid() {
            Ok(sketch)
        } else {
            Err(function_error(INVALID_PARAMETER_VALUE, "a sketch needs 8 buckets, and an error from 1e-12 to below 1"))
        }
    }

    /// Eight buckets cannot be merged: two of each sign, zero, both infinities and NaN.
    pub(super) fn is_valid(&self) -> bool {
        self.buckets_max >= 8
            && (1e-12..1.0).contains(&self.first_error)
            && self.merges <= 64
            && self.counts.iter().all(|(bucket, count)| *bucket >= -INFINITY && *count > 0)
    }

    pub(super) fn has_parameters_of(&self, other: &Self) -> bool {
        (self.buckets_max, self.first_error) == (other.buckets_max, other.first_error)
    }

    /// Ratio of the bounds of a bucket.
    fn growth(&self) -> f64 {
        ((1.0 + self.first_error) / (1.0 - self.first_error)).powf(f64::from(self.merges).exp2())
    }

    fn bucket(&self, value: f64) -> i64 {
        let bucket = match value.abs() {
            0.0 => 0,
            size if size.is_nan() => return NAN,
            size if size.is_infinite() => INFINITY,
            // Exponents of doubles lie far below `MIDDLE`.
            size => MIDDLE + (size.ln() / self.growth().ln()).ceil() as i64,
        };
        if value < 0.0 { -bucket } else { bucket }
    }

    fn value(&self, bucket: i64) -> f64 {
        let size = match bucket.abs() {
            0 => 0.0,
            NAN => return f64::NAN,
            INFINITY => f64::INFINITY,
            size => {
                let growth = self.growth();
                // The value with the same relative error to both bounds.
                2.0 * growth.powf((size - MIDDLE) as f64) / (1.0 + growth)
            }
        };
        if bucket < 0 { -size } else { size }
    }

    pub(super) fn add(&mut self, value: f64) {
        self.sum += value;
        self.fill(self.bucket(value), 1);
        self.limit();
    }

    fn fill(&mut self, bucket: i64, more: i64) {
        let count = self.counts.entry(bucket).or_default();
        *count = count.saturating_add(more);
    }

    fn limit(&mut self) {
        while self.counts.len() as u64 > self.buckets_max {
            self.merge_neighbours();
        }
    }

    fn merge_neighbours(&mut self) {
        self.merges += 1;
        for (bucket, count) in std::mem::take(&mut self.counts) {
            let merged = match bucket.abs() {
                size @ (0 | INFINITY | NAN) => size,
                size => MIDDLE + (size - MIDDLE + 1).div_euclid(2),
            };
            self.fill(if bucket < 0 { -merged } else { merged }, count);
        }
    }

    pub(super) fn join(&mut self, mut other: Self) {
        self.sum += other.sum;
        while self.merges < other.merges {
            self.merge_neighbours();
        }
        while other.merges < self.merges {
            other.merge_neighbours();
        }
        for (bucket, count) in other.counts {
            self.fill(bucket, count);
        }
        self.limit();
    }

    pub(super) fn percentile(&self, fraction: f64) -> Option<f64> {
        let mut left = ((fraction * self.count() as f64) as i64).min(self.count() - 1);
        for (bucket, count) in &self.counts {
            if left < *count {
                return Some(self.value(*bucket));
            }
            left -= count;
        }
        None
    }

    /// The share of the values below this one. Its own bucket counts half.
    pub(super) fn rank(&self, value: f64) -> f64 {
        let own = self.bucket(value);
        let below =
            self.counts.range(..=own).map(|(bucket, count)| *count as f64 * if *bucket == own { 0.5 } else { 1.0 });
        below.fold(0.0, |sum, count| sum + count) / self.count() as f64
    }

    pub(super) fn count(&self) -> i64 {
        self.counts.values().copied().fold(0, i64::saturating_add)
    }

    pub(super) fn mean(&self) -> f64 {
        self.sum / self.count() as f64
    }

    /// Greatest relative error of a percentile.
    pub(super) fn error(&self) -> f64 {
        (0..self.merges).fold(self.first_error, |error, _| 2.0 * error / (1.0 + error * error))
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.counts.len() * 2 * size_of::<(i64, i64)>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sketch(values: impl IntoIterator<Item = f64>) -> PercentileSketch {
        let mut sketch = PercentileSketch::try_new(BUCKETS_DEFAULT, ERROR_DEFAULT).unwrap();
        values.into_iter().for_each(|value| sketch.add(value));
        sketch
    }

    #[track_caller]
    fn near(found: Option<f64>, expected: f64, error: f64) {
        let found = found.unwrap();
        assert!((found - expected).abs() <= error * expected.abs(), "{found}, not {expected}");
    }

    #[test]
    fn percentiles_have_a_small_relative_error() {
        let few = sketch([5.0, 1.0, 100.0, -7.0, 0.0]);
        for (fraction, expected) in [(0.0, -7.0), (0.25, 0.0), (0.5, 1.0), (0.75, 5.0), (1.0, 100.0)] {
            near(few.percentile(fraction), expected, ERROR_DEFAULT * 1.01);
        }
        let many = sketch((1..=100_000).map(f64::from));
        assert!(many.counts.len() as u64 <= BUCKETS_DEFAULT && many.merges > 0);
        for fraction in [0.01, 0.5, 0.99] {
            near(many.percentile(fraction), fraction * 1e5, 0.04);
        }
        assert_eq!(PercentileSketch::default().percentile(0.5), None);
    }

    #[test]
    fn infinities_are_the_ends() {
        let values = sketch([f64::NAN, f64::NEG_INFINITY, 3.0, f64::INFINITY]);
        assert_eq!(values.percentile(0.0), Some(f64::NEG_INFINITY));
        assert!(values.percentile(1.0).unwrap().is_nan());
        let mut merged = values.clone();
        merged.merge_neighbours();
        assert_eq!(merged.percentile(0.7), Some(f64::INFINITY));
    }

    #[test]
    fn merged_sketches_equal_a_single_sketch() {
        let mut whole = sketch([1e6, 2e6]);
        whole.join(sketch((1..=300).map(f64::from)));
        assert_eq!(whole, sketch((1..=300).map(f64::from).chain([1e6, 2e6])));
    }
}
