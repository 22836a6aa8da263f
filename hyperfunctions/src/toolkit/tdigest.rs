//! `tdigest`: values in clusters that are small near both ends, so that extreme percentiles are the most exact (Dunning
//! and Ertl, "Computing Extremely Accurate Quantiles Using t-Digests", 2019).

use std::f64::consts::PI;

use prost::Message;

/// Multiple of its size to which a digest grows between two compressions. Each compression sorts, and blurs a little.
const SLACK: u64 = 8;

/// A digest of at least one value.
#[derive(Clone, PartialEq, Message)]
pub(super) struct TDigestSketch {
    /// Most clusters with finite values after a compression.
    #[prost(uint64, tag = "1")]
    pub size: u64,
    /// Sorted only after a compression.
    #[prost(message, repeated, tag = "2")]
    clusters: Vec<Centroid>,
    #[prost(double, tag = "3")]
    pub sum: f64,
    #[prost(double, tag = "4")]
    pub min: f64,
    #[prost(double, tag = "5")]
    pub max: f64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Centroid {
    #[prost(double, tag = "1")]
    mean: f64,
    #[prost(uint64, tag = "2")]
    count: u64,
}

impl TDigestSketch {
    /// NaN has no rank, and is left out.
    pub(super) fn of(size: u64, values: impl Iterator<Item = f64>) -> Option<Self> {
        let clusters: Vec<_> = values.filter(|value| !value.is_nan()).map(|mean| Centroid { mean, count: 1 }).collect();
        let means = || clusters.iter().map(|cluster| cluster.mean);
        let (sum, min, max) = (means().sum(), means().reduce(f64::min)?, means().reduce(f64::max)?);
        let mut digest = Self { size, clusters, sum, min, max };
        digest.limit();
        Some(digest)
    }

    /// Reads the text of TimescaleDB's toolkit: `(version:1,max_buckets:100,...,centroids:[(mean:0.5,weight:2),...])`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (head, clusters) = text.strip_suffix(")])")?.split_once(",centroids:[(")?;
        let field = |fields: &str, name: &str| -> Option<f64> {
            fields.split(',').find_map(|field| field.strip_prefix(name)?.strip_prefix(':'))?.parse().ok()
        };
        let cluster = |text: &str| Some(Centroid { mean: field(text, "mean")?, count: field(text, "weight")? as u64 });
        Some(Self {
            size: field(head, "max_buckets")? as u64,
            clusters: clusters.split("),(").map(cluster).collect::<Option<_>>()?,
            sum: field(head, "sum")?,
            min: field(head, "min")?,
            max: field(head, "max")?,
        })
    }

    pub(super) fn is_valid(&self) -> bool {
        self.size > 0 && !self.clusters.is_empty() && self.clusters.iter().all(|cluster| cluster.count > 0)
    }

    pub(super) fn join(&mut self, other: Self) {
        (self.sum, self.min, self.max) = (self.sum + other.sum, self.min.min(other.min), self.max.max(other.max));
        self.clusters.extend(other.clusters);
        self.limit();
    }

    fn limit(&mut self) {
        if self.clusters.len() as u64 > self.size.saturating_mul(SLACK) {
            self.compress_to(self.size.saturating_mul(SLACK / 2));
        }
    }

    pub(super) fn compress(&mut self) {
        self.compress_to(self.size);
    }

    /// Merges the clusters whose middles lie in the same one of `cells` steps of the paper's scale k1.
    fn compress_to(&mut self, cells: u64) {
        self.clusters.sort_unstable_by(|a, b| a.mean.total_cmp(&b.mean).then(a.count.cmp(&b.count)));
        if self.clusters.len() as u64 <= cells {
            return;
        }
        let (all, mut below, mut last_cell) = (self.count() as f64, 0.0, None);
        for next in std::mem::take(&mut self.clusters) {
            let share = (below + next.count as f64 / 2.0) / all;
            let cell = (((2.0 * share - 1.0).asin() / PI + 0.5) * cells as f64) as u64;
            below += next.count as f64;
            let is_same_cell = last_cell.replace(cell) == Some(cell);
            match self.clusters.last_mut() {
                Some(last) if last.mean == next.mean && is_same_cell => {
                    last.count = last.count.saturating_add(next.count);
                }
                // An infinity would swallow the finite values of its cluster.
                Some(last) if is_same_cell && last.mean.is_finite() && next.mean.is_finite() => {
                    last.count = last.count.saturating_add(next.count);
                    last.mean = between(last.mean, next.mean, next.count as f64 / last.count as f64);
                }
                _ => self.clusters.push(next),
            }
        }
    }

    pub(super) fn count(&self) -> i64 {
        self.clusters.iter().fold(0, |count: i64, cluster| count.saturating_add_unsigned(cluster.count))
    }

    pub(super) fn percentile(&self, fraction: f64) -> f64 {
        let (rank, knots) = (fraction * self.count() as f64, self.knots());
        match knots.windows(2).find(|pair| rank < pair[1].0) {
            _ if rank <= 1.0 && fraction <= 0.5 => self.min,
            Some(&[(low, from), (high, to)]) => between(from, to, (rank - low) / (high - low)),
            _ => self.max,
        }
    }

    /// The share of the values below this one.
    pub(super) fn rank(&self, value: f64) -> f64 {
        let knots = self.knots();
        let rank = match knots.windows(2).find(|pair| value < pair[1].1) {
            _ if value < self.min => 0.0,
            Some(&[(low, from), (high, to)]) if from.is_finite() => between(low, high, (value - from) / (to - from)),
            Some(&[(low, _), (high, _)]) => low.midpoint(high),
            _ => return 1.0,
        };
        rank / self.count() as f64
    }

    /// Ranks with their values: both ends, and the middle of each cluster. Values between them lie on straight lines.
    fn knots(&self) -> Vec<(f64, f64)> {
        let (mut knots, mut below) = (vec![(0.0, self.min)], 0.0);
        for cluster in &self.clusters {
            knots.push((below + cluster.count as f64 / 2.0, cluster.mean));
            below += cluster.count as f64;
        }
        knots.push((below, self.max));
        knots
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.clusters.capacity() * size_of::<Centroid>()
    }
}

/// Interpolates between two values; the nearer one if their distance is infinite.
fn between(from: f64, to: f64, share: f64) -> f64 {
    match to - from {
        way if way.is_finite() => from + way * share,
        _ if share < 0.5 => from,
        _ => to,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_merges_keep_the_size_and_the_percentiles() {
        let part = |first: u32| TDigestSketch::of(100, (first..100_000).step_by(1000).map(f64::from)).unwrap();
        let mut whole = part(0);
        (1..1000).for_each(|first| whole.join(part(first)));
        whole.compress();
        assert!(whole.clusters.len() <= 100 && whole.count() == 100_000);
        for (fraction, error) in [(0.001, 30.0), (0.25, 300.0), (0.5, 300.0), (0.99, 100.0)] {
            let found = whole.percentile(fraction);
            assert!((found - fraction * 1e5).abs() < error, "{found} at {fraction}");
            assert!((whole.rank(found) - fraction).abs() < 1e-9);
        }
    }

    #[test]
    fn infinities_stay_at_the_ends() {
        let ends = [f64::INFINITY, f64::NAN, f64::NEG_INFINITY];
        let mut digest = TDigestSketch::of(10, (0..1000).map(f64::from).chain(ends)).unwrap();
        digest.compress();
        assert_eq!((digest.percentile(0.0), digest.percentile(1.0)), (f64::NEG_INFINITY, f64::INFINITY));
        assert!((digest.percentile(0.5) - 500.0).abs() < 10.0 && digest.rank(-1.0) < 0.02);
    }
}
