//! A histogram of durations. All have the same bounds, so those of several threads and nodes can be added up.

use std::time::Duration;

use crate::wire;

/// Upper bounds of the buckets, from a cached point query to a report. A last bucket has no bound.
pub const BOUNDS_US: [u64; 18] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    5_000_000, 10_000_000, 30_000_000, 60_000_000,
];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DurationHistogram {
    pub counts: [u64; BOUNDS_US.len() + 1],
    pub sum_us: u64,
}

impl DurationHistogram {
    /// Notes `count` events that took `total` together.
    pub fn note(&mut self, total: Duration, count: u64) {
        let total_us = u64::try_from(total.as_micros()).unwrap_or(u64::MAX);
        let each_us = total_us / count.max(1);
        self.counts[BOUNDS_US.partition_point(|bound| *bound < each_us)] += count;
        self.sum_us = self.sum_us.saturating_add(total_us);
    }

    pub fn add(&mut self, other: &Self) {
        self.counts.iter_mut().zip(other.counts).for_each(|(own, more)| *own += more);
        self.sum_us = self.sum_us.saturating_add(other.sum_us);
    }

    /// The events after an earlier state of the same histogram.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let counts = std::array::from_fn(|bucket| self.counts[bucket] - earlier.counts[bucket]);
        Self { counts, sum_us: self.sum_us - earlier.sum_us }
    }

    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The time within which a `share` of the events ended, interpolated within its bucket; `None` without events.
    #[must_use]
    pub fn quantile_us(&self, share: f64) -> Option<f64> {
        let (mut rank, mut lower) = (share * self.count() as f64, 0.0);
        for (count, upper) in self.counts.into_iter().zip(BOUNDS_US) {
            let (count, upper) = (count as f64, upper as f64);
            if count > 0.0 && rank <= count {
                return Some(lower + (upper - lower) * rank / count);
            }
            (rank, lower) = (rank - count, upper);
        }
        (self.count() > 0).then_some(lower)
    }
}

impl From<DurationHistogram> for wire::Durations {
    fn from(durations: DurationHistogram) -> Self {
        Self { counts: durations.counts.to_vec(), sum_us: durations.sum_us }
    }
}

impl From<Option<&wire::Durations>> for DurationHistogram {
    fn from(sent: Option<&wire::Durations>) -> Self {
        let read =
            |sent: &wire::Durations| Some(Self { counts: sent.counts[..].try_into().ok()?, sum_us: sent.sum_us });
        sent.and_then(read).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_lie_within_their_buckets() {
        let mut durations = DurationHistogram::default();
        assert_eq!(durations.quantile_us(0.5), None);
        durations.note(Duration::from_millis(8), 8);
        durations.note(Duration::from_secs(200), 2);
        assert_eq!(durations.quantile_us(0.4), Some(750.0));
        assert_eq!(durations.quantile_us(0.99), Some(60e6));
        assert_eq!(DurationHistogram::from(Some(&wire::Durations::from(durations))), durations);
    }
}
