//! `mcv_agg`: the most common values, by the Space-Saving algorithm (Metwally, Agrawal and El Abbadi, "Efficient
//! Computation of Frequent and Top-k Elements in Data Streams", 2005). Its size follows from a Zipf distribution.

use std::cmp::Reverse;

use datafusion::common::Result;
use meridian_builtins::failures::function_error;
use meridian_proto::sqlstate::{DATA_EXCEPTION, INVALID_PARAMETER_VALUE};
use prost::Message;

pub(super) const SKEW_DEFAULT: f64 = 1.1;
/// Most counters of one summary.
const CAPACITY_MAX: f64 = 1e6;

#[derive(Clone, PartialEq, Message)]
pub(super) struct FrequencySketch {
    /// Number of values that the user has asked for.
    #[prost(uint64, tag = "1")]
    pub wanted: u64,
    #[prost(double, tag = "2")]
    pub skew: f64,
    #[prost(uint64, tag = "3")]
    capacity: u64,
    /// Number of all rows.
    #[prost(uint64, tag = "4")]
    pub total: u64,
    /// Most rows that a value without a counter may have had.
    #[prost(uint64, tag = "5")]
    uncounted_max: u64,
    /// Sorted by their values.
    #[prost(message, repeated, tag = "6")]
    counters: Vec<ValueCount>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ValueCount {
    /// In text form.
    #[prost(string, tag = "1")]
    pub value: String,
    #[prost(uint64, tag = "2")]
    pub least: u64,
    #[prost(uint64, tag = "3")]
    pub most: u64,
}

impl FrequencySketch {
    /// The exact summary of different values with their counts.
    pub(super) fn try_new(wanted: u64, skew: f64, counts: impl Iterator<Item = (String, u64)>) -> Result<Self> {
        if wanted == 0 || !(skew > 1.0 && skew.is_finite()) {
            return Err(function_error(INVALID_PARAMETER_VALUE, "mcv_agg needs a count above 0 and a skew above 1"));
        }
        let rank = wanted as f64;
        let capacity = rank + (zeta_from(rank, skew) * rank.powf(skew)).floor();
        if !(..=CAPACITY_MAX).contains(&capacity) {
            let message = format!("this count and skew of mcv_agg need more than {CAPACITY_MAX} counters");
            return Err(function_error(INVALID_PARAMETER_VALUE, message));
        }
        let mut counters: Vec<_> = counts.map(|(value, most)| ValueCount { value, least: most, most }).collect();
        counters.sort_unstable_by(|a, b| a.value.cmp(&b.value));
        let total = counters.iter().map(|counter| counter.most).sum();
        Ok(Self { wanted, skew, capacity: capacity as u64, total, uncounted_max: 0, counters })
    }

    pub(super) fn join(&mut self, other: Self) {
        if other.uncounted_max > 0 {
            for counter in self.counters.iter_mut().filter(|own| other.find(&own.value).is_none()) {
                counter.most = counter.most.saturating_add(other.uncounted_max);
            }
        }
        let mut added = Vec::new();
        for counter in other.counters {
            match self.counters.binary_search_by(|own| own.value.cmp(&counter.value)) {
                Ok(place) => {
                    let own = &mut self.counters[place];
                    own.least = own.least.saturating_add(counter.least);
                    own.most = own.most.saturating_add(counter.most);
                }
                Err(_) => added.push(ValueCount { most: counter.most.saturating_add(self.uncounted_max), ..counter }),
            }
        }
        if !added.is_empty() {
            self.counters.append(&mut added);
            self.counters.sort_by(|a, b| a.value.cmp(&b.value));
        }
        self.total = self.total.saturating_add(other.total);
        self.uncounted_max = self.uncounted_max.saturating_add(other.uncounted_max);
        if self.counters.len() as u64 / 2 >= self.capacity {
            self.compact();
        }
    }

    /// Drops the counters beyond the capacity.
    pub(super) fn compact(&mut self) {
        self.counters.sort_by_key(|counter| Reverse(counter.most));
        if let Some(dropped) = self.counters.get(self.capacity as usize) {
            self.uncounted_max = self.uncounted_max.max(dropped.most);
            self.counters.truncate(self.capacity as usize);
        }
        self.counters.sort_unstable_by(|a, b| a.value.cmp(&b.value));
    }

    pub(super) fn find(&self, value: &str) -> Option<&ValueCount> {
        self.counters.get(self.counters.binary_search_by(|own| own.value.as_str().cmp(value)).ok()?)
    }

    /// The most common value first.
    pub(super) fn ranked(mut self) -> Vec<ValueCount> {
        self.counters.sort_by_key(|counter| Reverse(counter.most));
        self.counters
    }

    /// Fails if the values are less skewed than the summary's size assumes, since the result could then be wrong.
    pub(super) fn top(self, count: u64) -> Result<Vec<ValueCount>> {
        if count > self.wanted {
            let message = format!("{count} values exceed the count of the mcv_agg, which is {}", self.wanted);
            return Err(function_error(INVALID_PARAMETER_VALUE, message));
        }
        let (skew, is_exact) = (self.skew, self.uncounted_max == 0);
        let needed = (1.0 - zeta_from(count as f64 + 1.0, skew) / zeta_from(1.0, skew)) * self.total as f64;
        let mut top = self.ranked();
        top.truncate(count as usize);
        if !is_exact && top.iter().map(|counter| counter.most as f64).sum::<f64>() < needed {
            let message = format!("the data is not skewed enough for its top {count} values: use a skew below {skew}");
            return Err(function_error(DATA_EXCEPTION, message));
        }
        Ok(top)
    }

    /// Takes the first value for the length of all, since counting them would take long.
    pub(super) fn heap_bytes(&self) -> usize {
        let value_bytes = self.counters.first().map_or(0, |counter| counter.value.len());
        self.counters.capacity() * (size_of::<ValueCount>() + value_bytes)
    }
}

/// The sum of `k^-skew` over all `k` from `first` on. The formula of Euler and Maclaurin gives its tail.
fn zeta_from(first: f64, skew: f64) -> f64 {
    const TERMS: u8 = 8;
    let head: f64 = (0..TERMS).map(|step| (first + f64::from(step)).powf(-skew)).sum();
    let next = first + f64::from(TERMS);
    head + next.powf(-skew) * (next / (skew - 1.0) + 0.5 + skew / (12.0 * next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn true_counts_stay_within_the_bounds() {
        let values: Vec<u64> = (1..=3000_u64).map(|row| 3000 / (row * 7919 % 3000 + 1) + row % 5 * (row % 7)).collect();
        let summary = |value: &u64| FrequencySketch::try_new(2, 2.0, [(value.to_string(), 1)].into_iter()).unwrap();
        let joined = |mut all: FrequencySketch, next| {
            all.join(next);
            all
        };
        let parts = values.chunks(170).map(|part| part.iter().map(summary).reduce(joined).unwrap());
        let whole = parts.reduce(joined).unwrap();
        assert!(whole.uncounted_max > 0);
        for value in &values {
            let count = values.iter().filter(|other| *other == value).count() as u64;
            let (least, most) = whole
                .find(&value.to_string())
                .map_or((0, whole.uncounted_max), |counter| (counter.least, counter.most));
            assert!((least..=most).contains(&count), "{value}: {count} is not in {least}..={most}");
        }
    }

    #[test]
    fn zeta_of_two_is_a_sixth_of_pi_squared() {
        assert!((zeta_from(1.0, 2.0) - std::f64::consts::PI.powi(2) / 6.0).abs() < 1e-5);
    }
}
