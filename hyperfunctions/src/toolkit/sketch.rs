//! `percentile_agg(value)` and `approx_percentile(fraction, sketch)`. The sketch counts values in buckets whose widths
//! grow with their values, so that each percentile has the same relative error. If there are too many buckets, each two
//! neighbours become one (Epicoco et al., "UDDSketch: Accurate Tracking of Quantiles in Data Streams", 2020).

mod bytes;
mod estimate;

use datafusion::common::Result;
use meridian_builtins::failures::function_error;
use meridian_proto::rows::{map_values, vectorised};
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;
use prost::Message;

use self::estimate::estimate_exponent;

/// Number of buckets of a sketch, as TimescaleDB's toolkit has it.
pub(super) const BUCKETS_DEFAULT: u64 = 200;
/// Relative error as long as no buckets were merged.
pub(super) const ERROR_DEFAULT: f64 = 0.001;
/// Added to the exponents of buckets, so that the number of a bucket with positive values is positive.
const MIDDLE: i64 = 1 << 50;
/// Buckets of the infinity and of NaN, which is greater.
const INFINITY: i64 = i64::MAX - 1;
const NAN: i64 = i64::MAX;
/// Marks a value whose bucket is not known yet. No bucket has this number.
const UNKNOWN: i64 = i64::MIN;
/// Values that are counted at once. The buckets grow wider in between, so that later values lie close together.
const ADDED_VALUES_MAX: usize = 1024;
/// Most buckets between the least and the greatest value, for each value, with which an array is quicker than a sort.
const PLACES_PER_VALUE_MAX: usize = 8;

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
    /// In ascending order. The bytes are those of a map from the number to the count.
    #[prost(message, repeated, tag = "4")]
    buckets: Vec<SketchBucket>,
    #[prost(double, tag = "5")]
    pub sum: f64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct SketchBucket {
    #[prost(sint64, tag = "1")]
    number: i64,
    #[prost(int64, tag = "2")]
    count: i64,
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
            && self.buckets.iter().all(|bucket| bucket.number >= -INFINITY && bucket.count > 0)
            && self.buckets.is_sorted_by(|one, next| one.number < next.number)
    }

    pub(super) fn has_parameters_of(&self, other: &Self) -> bool {
        (self.buckets_max, self.first_error) == (other.buckets_max, other.first_error)
    }

    /// Ratio of the bounds of a bucket.
    fn growth(&self) -> f64 {
        ((1.0 + self.first_error) / (1.0 - self.first_error)).powf(f64::from(self.merges).exp2())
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

    pub(super) fn add(&mut self, values: &[f64]) {
        for values in values.chunks(ADDED_VALUES_MAX) {
            self.sum = values.iter().fold(self.sum, |sum, value| sum + value);

            let width = self.growth().ln();
            match values {
                [value] => self.fill(&[SketchBucket { number: find_bucket(*value, width), count: 1 }]),
                _ => self.fill(&count_buckets(find_buckets(values, width))),
            }
        }
    }

    /// Adds buckets that have seen as many merges. Their numbers ascend, and may repeat.
    fn fill(&mut self, more: &[SketchBucket]) {
        let known = self.buckets.len();
        if known == 0 {
            self.buckets.reserve_exact(more.len());
        }

        let mut place = 0;
        for bucket in more {
            place = find_place(&self.buckets[..known], place, bucket.number);
            let own = if place < known && self.buckets[place].number == bucket.number {
                self.buckets.get_mut(place)
            } else {
                self.buckets[known..].last_mut()
            };
            match own {
                Some(own) if own.number == bucket.number => own.count = own.count.saturating_add(bucket.count),
                _ => self.buckets.push(*bucket),
            }
        }

        // The stable sort merges the two ascending runs in one pass.
        if known > 0 && self.buckets.len() > known {
            self.buckets.sort_by_key(|bucket| bucket.number);
        }
        while self.buckets.len() as u64 > self.buckets_max {
            self.merge_neighbours();
        }
    }

    fn merge_neighbours(&mut self) {
        self.renumber(self.merges + 1);
        self.buckets.dedup_by(|next, kept| {
            let is_same = next.number == kept.number;
            if is_same {
                kept.count = kept.count.saturating_add(next.count);
            }
            is_same
        });
    }

    /// Gives the buckets the numbers that they have after so many merges. Neighbours may then have the same one.
    fn renumber(&mut self, merges: u32) {
        let halvings = (merges - self.merges).min(i64::BITS - 1);
        self.merges = merges;
        for bucket in &mut self.buckets {
            let merged = match bucket.number.abs() {
                size @ (0 | INFINITY | NAN) => size,
                // Each merge halves the exponent, and rounds it up.
                size => MIDDLE - ((MIDDLE - size) >> halvings),
            };
            bucket.number = if bucket.number < 0 { -merged } else { merged };
        }
    }

    pub(super) fn join(&mut self, mut other: Self) {
        self.sum += other.sum;
        while self.merges < other.merges {
            self.merge_neighbours();
        }
        if other.merges < self.merges {
            other.renumber(self.merges);
        }
        self.fill(&other.buckets);
    }

    pub(super) fn percentile(&self, fraction: f64) -> Option<f64> {
        let mut left = ((fraction * self.count() as f64) as i64).min(self.count() - 1);
        for bucket in &self.buckets {
            if left < bucket.count {
                return Some(self.value(bucket.number));
            }
            left -= bucket.count;
        }
        None
    }

    /// The share of the values below this one. Its own bucket counts half.
    pub(super) fn rank(&self, value: f64) -> f64 {
        let own = find_bucket(value, self.growth().ln());
        let share = |bucket: &SketchBucket| bucket.count as f64 * if bucket.number == own { 0.5 } else { 1.0 };
        let below = self.buckets.iter().take_while(|bucket| bucket.number <= own).map(share);
        below.fold(0.0, |sum, count| sum + count) / self.count() as f64
    }

    pub(super) fn count(&self) -> i64 {
        self.buckets.iter().map(|bucket| bucket.count).fold(0, i64::saturating_add)
    }

    pub(super) fn mean(&self) -> f64 {
        self.sum / self.count() as f64
    }

    /// Greatest relative error of a percentile.
    pub(super) fn error(&self) -> f64 {
        (0..self.merges).fold(self.first_error, |error, _| 2.0 * error / (1.0 + error * error))
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.buckets.capacity() * size_of::<SketchBucket>()
    }
}

/// The first place from `start` on whose bucket does not have a lower number.
#[inline(always)]
fn find_place(buckets: &[SketchBucket], start: usize, number: i64) -> usize {
    let Some(first) = buckets.get(start) else { return start };

    // Most numbers between two buckets have a bucket too, and then their distance is that of their places.
    let guess = start.saturating_add(number.saturating_sub(first.number).max(0) as usize);
    if buckets.get(guess).is_some_and(|bucket| bucket.number == number) {
        return guess;
    }
    start + buckets[start..].partition_point(|bucket| bucket.number < number)
}

/// The number of a value's bucket. `width` is the logarithm of the growth.
fn find_bucket(value: f64, width: f64) -> i64 {
    let bucket = match value.abs() {
        0.0 => 0,
        size if size.is_nan() => return NAN,
        size if size.is_infinite() => INFINITY,
        size => {
            // Exponents of doubles lie far below `MIDDLE`. `ceil` would be a call on processors without SSE4.
            let exponent = size.ln() / width;
            let whole = exponent as i64;
            MIDDLE + whole + i64::from((whole as f64) < exponent)
        }
    };
    if value < 0.0 { -bucket } else { bucket }
}

/// [`find_bucket`] for many values. Only the few whose estimates leave a doubt need an exact logarithm.
fn find_buckets(values: &[f64], width: f64) -> Vec<i64> {
    let per_width = width.recip() as f32;
    let mut numbers = map_values(
        values,
        #[inline(always)]
        move |value| {
            let (exponent, is_sure) = estimate_exponent(value.abs() as f32, per_width);
            let bucket = MIDDLE + i64::from(exponent);
            let number = if value < 0.0 { -bucket } else { bucket };
            if is_sure { number } else { UNKNOWN }
        },
    );

    for (number, value) in numbers.iter_mut().zip(values) {
        if *number == UNKNOWN {
            *number = find_bucket(*value, width);
        }
    }
    numbers
}

/// How often each number occurs, in ascending order. Numbers that lie close together are counted without a sort.
fn count_buckets(mut numbers: Vec<i64>) -> Vec<SketchBucket> {
    let (least, greatest) = vectorised(
        #[inline(always)]
        || numbers.iter().fold((i64::MAX, i64::MIN), |(min, max), at| (min.min(*at), max.max(*at))),
    );
    let span = greatest.abs_diff(least);
    if span > (PLACES_PER_VALUE_MAX * numbers.len()) as u64 {
        numbers.sort_unstable();
        let runs = numbers.chunk_by(|one, next| one == next);
        return runs.map(|run| SketchBucket { number: run[0], count: run.len() as i64 }).collect();
    }

    let mut counts = vec![0; span as usize + 1];
    for number in &numbers {
        counts[(number - least) as usize] += 1;
    }

    // Each place is written, and only a used one is kept. A branch would often be mispredicted.
    let mut buckets = vec![SketchBucket::default(); counts.len().min(numbers.len())];
    let mut used = 0;
    for (distance, count) in counts.into_iter().enumerate() {
        buckets[used] = SketchBucket { number: least + distance as i64, count };
        used += usize::from(count > 0);
    }
    buckets.truncate(used);
    buckets
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    use super::*;

    fn sketch(values: impl IntoIterator<Item = f64>) -> PercentileSketch {
        let mut sketch = PercentileSketch::try_new(BUCKETS_DEFAULT, ERROR_DEFAULT).unwrap();
        sketch.add(&Vec::from_iter(values));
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
        assert!(many.buckets.len() as u64 <= BUCKETS_DEFAULT && many.merges > 0);
        for fraction in [0.01, 0.5, 0.99] {
            near(many.percentile(fraction), fraction * 1e5, 0.04);
        }
        assert_eq!(PercentileSketch::default().percentile(0.5), None);
    }

    #[test]
    fn values_at_once_give_the_buckets_of_single_values() {
        /// The buckets as stored summaries have them.
        #[derive(Clone, PartialEq, Message)]
        struct Stored {
            #[prost(btree_map = "sint64, int64", tag = "4")]
            counts: BTreeMap<i64, i64>,
        }

        let mut random = ChaCha8Rng::seed_from_u64(1);
        for spread in [0.1, 3.0, 1e3, 1e9].repeat(5) {
            let count = 1 + random.next_u32() % 1500;
            let draw = |_| f64::from(random.next_u32() % 1000) / 1000.0 * spread - 1.0;
            let values: Vec<f64> = (0..count).map(draw).collect();

            let mut one_by_one = sketch([]);
            values.iter().for_each(|value| one_by_one.add(&[*value]));
            assert_eq!(sketch(values.clone()), one_by_one);

            let mut stored = Stored::default();
            for value in values {
                *stored.counts.entry(find_bucket(value, one_by_one.growth().ln())).or_default() += 1;
            }
            let only_buckets = PercentileSketch { buckets: one_by_one.buckets, ..PercentileSketch::default() };
            assert_eq!(only_buckets.encode_to_vec(), stored.encode_to_vec());
        }
    }

    #[test]
    fn estimates_give_the_buckets_of_exact_logarithms() {
        let mut random = ChaCha8Rng::seed_from_u64(2);
        for width in [2e-12, 1e-6, 1e-4, 0.002, 0.016, 1.0, 300.0, f64::INFINITY] {
            let mut values = vec![0.0, -0.0, 1.0, f64::NAN, f64::INFINITY, f64::MAX, f64::MIN_POSITIVE, 1e-40, 3.5e38];
            for _ in 0..5000 {
                let logarithm = f64::from(random.next_u32() as i32) / f64::from(1_u32 << (24 + random.next_u32() % 7));
                let border = ((logarithm / width).round() * width).exp();
                values.extend([f64::from_bits(random.next_u64()), logarithm.exp(), border, -border.next_up()]);
                values.extend([-1e-4, -1e-5, -2e-6, -1e-7, 1e-7, 2e-6, 1e-5, 1e-4].map(|share| border * (1.0 + share)));
            }

            for (value, number) in values.iter().zip(find_buckets(&values, width)) {
                assert_eq!(number, find_bucket(*value, width), "{value} with a width of {width}");
            }
        }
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
    fn narrow_sketches_join_a_wide_one() {
        let wide = || (1..=3000).map(f64::from);
        let narrow = || (-80..80).map(|value| f64::from(value) / 4.0);

        let mut whole = sketch(wide());
        whole.join(sketch(narrow()));
        assert_eq!(whole, sketch(wide().chain(narrow())));
    }

    #[test]
    fn merged_sketches_equal_a_single_sketch() {
        let mut whole = sketch([1e6, 2e6]);
        whole.join(sketch((1..=300).map(f64::from)));
        assert_eq!(whole, sketch((1..=300).map(f64::from).chain([1e6, 2e6])));
    }
}
