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

#[derive(Clone, PartialEq, Message)]
pub(super) struct Distinct {
    #[prost(uint32, tag = "1")]
    pub precision: u32,
    /// The registers in use, sorted: each one's number, then its rank in the lowest bits. Small sets stay small.
    #[prost(uint32, repeated, tag = "2")]
    pub registers: Vec<u32>,
}

impl Distinct {
    pub(super) fn add(&mut self, hash: u64) {
        let rank = (hash << self.precision).leading_zeros().min(64 - self.precision) + 1;
        self.raise((((hash >> (64 - self.precision)) as u32) << RANK_BITS) | rank);
    }

    pub(super) fn raise(&mut self, register: u32) {
        match self.registers.binary_search_by_key(&(register >> RANK_BITS), |known| known >> RANK_BITS) {
            Ok(place) => self.registers[place] = self.registers[place].max(register),
            Err(place) => self.registers.insert(place, register),
        }
    }

    pub(super) fn count(&self) -> i64 {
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
