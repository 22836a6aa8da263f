//! `approx_count_distinct` and `hyperloglog`. The estimate needs no tables of corrections (Ertl, "New cardinality
//! estimation algorithms for HyperLogLog sketches", 2017). DataFusion's sketch is private, and has no stable format.

use std::f64::consts::LN_2;
use std::ops::RangeInclusive;

use prost::Message;

/// Bits of a hash that may choose its register, as in TimescaleDB's toolkit.
pub(super) const PRECISIONS: RangeInclusive<u32> = 4..=18;
/// 32,768 registers give a standard error of 0.6 %.
pub(super) const PRECISION_DEFAULT: u32 = 15;
const RANK_BITS: u32 = 6;
/// Bits of each hash that a small set keeps.
const PREFIX_BITS: u32 = 25;

#[derive(Clone, PartialEq, Message)]
pub(super) struct HllSketch {
    #[prost(uint32, tag = "1")]
    pub precision: u32,
    /// The registers in use, sorted: each one's number, then its rank in the lowest bits. Small sets stay small.
    #[prost(uint32, repeated, tag = "2")]
    pub registers: Vec<u32>,
    /// The first bits of all hashes, sorted, while there are few. They give a count that is almost always exact.
    #[prost(uint32, repeated, tag = "3")]
    prefixes: Vec<u32>,
    /// Bytes of a value if they are integers, or else 0. Equal integers of two widths have different hashes.
    #[prost(uint32, optional, tag = "4")]
    integer_bytes: Option<u32>,
    /// The sketch of the same numerics without their scales, which gives the count. Releases up to 0.3.0 have hashed
    /// a numeric with its scale, so a rollup with one of their sketches has only the fields above.
    #[prost(message, optional, boxed, tag = "5")]
    pub by_value: Option<Box<HllSketch>>,
}

impl HllSketch {
    pub(super) fn of(precision: u32, integer_bytes: u32, hashes: impl Iterator<Item = u64>) -> Self {
        let mut distinct = Self { precision, integer_bytes: Some(integer_bytes), ..Self::default() };
        for hash in hashes {
            let rank = (hash << precision).leading_zeros().min(64 - precision) + 1;
            distinct.raise((((hash >> (64 - precision)) as u32) << RANK_BITS) | rank);
            distinct.prefixes.push((hash >> (64 - PREFIX_BITS)) as u32);
        }
        distinct.compact_prefixes();
        distinct
    }

    pub(super) fn is_valid(&self) -> bool {
        let is_twin = |twin: &Self| twin.precision == self.precision && twin.by_value.is_none();
        PRECISIONS.contains(&self.precision) && self.by_value.as_deref().is_none_or(is_twin)
    }

    pub(super) fn has_parameters_of(&self, other: &Self) -> bool {
        self.precision == other.precision && self.integer_bytes.zip(other.integer_bytes).is_none_or(|(a, b)| a == b)
    }

    pub(super) fn join(&mut self, other: Self) {
        match (&mut self.by_value, other.by_value) {
            (Some(own), Some(more)) => own.join(*more),
            _ => self.by_value = None,
        }

        other.registers.into_iter().for_each(|register| self.raise(register));
        self.integer_bytes = self.integer_bytes.or(other.integer_bytes);
        match other.prefixes.as_slice() {
            _ if self.prefixes.is_empty() => {}
            [] => self.prefixes = Vec::new(),
            more => {
                for prefix in more {
                    if let Err(place) = self.prefixes.binary_search(prefix) {
                        self.prefixes.insert(place, *prefix);
                    }
                }
                self.drop_many_prefixes();
            }
        }
    }

    fn compact_prefixes(&mut self) {
        self.prefixes.sort_unstable();
        self.prefixes.dedup();
        self.drop_many_prefixes();
    }

    fn drop_many_prefixes(&mut self) {
        if self.prefixes.len() > (1 << self.precision) / 4 {
            self.prefixes = Vec::new();
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let own = (self.registers.capacity() + self.prefixes.capacity()) * size_of::<u32>();
        own + self.by_value.as_deref().map_or(0, Self::heap_bytes)
    }

    fn raise(&mut self, register: u32) {
        match self.registers.binary_search_by_key(&(register >> RANK_BITS), |known| known >> RANK_BITS) {
            Ok(place) => self.registers[place] = self.registers[place].max(register),
            Err(place) => self.registers.insert(place, register),
        }
    }

    pub(super) fn count(&self) -> i64 {
        if let Some(by_value) = &self.by_value {
            return by_value.count();
        }
        if !self.prefixes.is_empty() {
            let all = f64::from(PREFIX_BITS).exp2();
            return (-all * (-(self.prefixes.len() as f64) / all).ln_1p()).round() as i64;
        }
        let all = self.register_count();
        let used: f64 = self.registers.iter().map(|register| (-f64::from(register % (1 << RANK_BITS))).exp2()).sum();
        let unused = all * sigma(1.0 - self.registers.len() as f64 / all);
        (all * all / (2.0 * LN_2) / (used + unused)).round() as i64
    }

    pub(super) fn standard_error(&self) -> f64 {
        1.04 / self.register_count().sqrt()
    }

    fn register_count(&self) -> f64 {
        f64::from(self.precision).exp2()
    }
}

/// The paper's series for the share of unused registers. It has converged after 32 terms for every precision.
fn sigma(share: f64) -> f64 {
    share + (1..=32).map(|term| f64::from(term).exp2()).map(|power| share.powf(power) * power / 2.0).sum::<f64>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollup_with_a_sketch_of_an_earlier_release_counts_no_value_twice() {
        let sketch = |hashes: [u64; 2]| HllSketch::of(PRECISION_DEFAULT, 0, hashes.into_iter().map(|hash| hash << 50));
        let mut new = HllSketch { by_value: Some(Box::new(sketch([7, 8]))), ..sketch([1, 2]) };
        new.join(sketch([2, 3]));
        assert_eq!(new.count(), 3);
    }
}
