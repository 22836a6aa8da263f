//! Continuous aggregates: views whose rows are stored in a hypertable, and how up to date those rows are.

use arrow::datatypes::IntervalMonthDayNano;

use crate::ids::{TableId, Ts};
use crate::time::{TimeRange, TimeUs};

/// The SQL schema of chunks and of the hypertables that store continuous aggregates.
pub const INTERNAL: &str = "_timescaledb_internal";

/// Most stale ranges that the catalog keeps for an aggregate: 256 x 20 bytes travel with each refresh.
const STALE_RANGES_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContinuousView {
    /// Hypertable with the aggregated rows. Its time column holds the buckets.
    pub materialization: TableId,
    /// Hypertable that is aggregated, or the materialization of the aggregate below.
    pub source: TableId,
    pub bucketing: BucketSpec,
    /// Whether queries compute the buckets from the watermark on from the source.
    pub is_real_time: bool,
    pub refresh_state: RefreshState,
}

/// The constant arguments of an aggregate's `time_bucket`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketSpec {
    /// Width in months, or in [`TimeUs`] units.
    pub width: i64,
    pub is_monthly: bool,
    /// Origin of times, or offset of integers.
    pub origin: Option<TimeUs>,
    pub offset: Option<IntervalMonthDayNano>,
    pub zone: Option<String>,
}

/// Every bucket that `stale` does not touch is stored as the source was at `snapshot`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefreshState {
    /// Number of changes so far. A refresh commits only on top of the revision that it has read.
    pub revision: u64,
    pub snapshot: Ts,
    /// End of the last stored bucket.
    pub watermark: TimeUs,
    pub stale: TimeSet,
}

/// A set of times, as sorted ranges that do not touch one another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimeSet(Vec<TimeRange>);

impl Default for RefreshState {
    fn default() -> Self {
        Self { revision: 0, snapshot: Ts(0), watermark: TimeUs::NEG_INFINITY, stale: TimeSet(vec![TimeRange::ALL]) }
    }
}

impl FromIterator<TimeRange> for TimeSet {
    fn from_iter<I: IntoIterator<Item = TimeRange>>(ranges: I) -> Self {
        let mut ranges: Vec<_> = ranges.into_iter().filter(|range| range.start < range.end).collect();
        ranges.sort_unstable();
        Self(ranges).with_gaps_closed(0)
    }
}

impl TimeSet {
    pub fn ranges(&self) -> impl Iterator<Item = TimeRange> + '_ {
        self.0.iter().copied()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn covers(&self, range: TimeRange) -> bool {
        self.ranges().any(|own| own.start <= range.start && range.end <= own.end)
    }

    #[must_use]
    pub fn with(&self, more: impl IntoIterator<Item = TimeRange>) -> Self {
        self.ranges().chain(more).collect()
    }

    #[must_use]
    pub fn within(&self, window: TimeRange) -> Self {
        self.ranges().map(|range| range.within(window)).collect()
    }

    #[must_use]
    pub fn without(&self, window: TimeRange) -> Self {
        let sides =
            [TimeRange { end: window.start, ..TimeRange::ALL }, TimeRange { start: window.end, ..TimeRange::ALL }];
        self.ranges().flat_map(|range| sides.map(|side| range.within(side))).collect()
    }

    /// A superset that is small enough for the catalog. The narrowest gaps are closed first.
    #[must_use]
    pub fn bounded(self) -> Self {
        let Some(excess) = self.0.len().checked_sub(STALE_RANGES_MAX + 1) else { return self };
        let mut gaps: Vec<u64> = self.0.windows(2).map(|pair| pair[1].start.0.abs_diff(pair[0].end.0)).collect();
        let widest = *gaps.select_nth_unstable(excess).1;
        self.with_gaps_closed(widest)
    }

    fn with_gaps_closed(mut self, gap_max: u64) -> Self {
        self.0.dedup_by(|next, kept| {
            let joins = next.start.0 <= kept.end.0.saturating_add_unsigned(gap_max);
            if joins {
                kept.end = kept.end.max(next.end);
            }
            joins
        });
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: i64, end: i64) -> TimeRange {
        TimeRange { start: TimeUs(start), end: TimeUs(end) }
    }

    #[test]
    fn ranges_are_joined_and_cut() {
        let set = TimeSet::from_iter([range(8, 12), range(0, 3), range(3, 5), range(9, 10), range(7, 7)]);
        assert_eq!(set.0, [range(0, 5), range(8, 12)]);
        assert_eq!(set.within(range(4, 9)).0, [range(4, 5), range(8, 9)]);
        assert_eq!(set.without(range(1, 4)).0, [range(0, 1), range(4, 5), range(8, 12)]);
        assert!(set.without(TimeRange::ALL).is_empty());
    }

    #[test]
    fn a_bounded_set_loses_no_time() {
        let set: TimeSet = (1..1000).map(|at| range(at * at, at * at + 1)).collect();
        let bounded = set.clone().bounded();
        assert_eq!(bounded.0.len(), STALE_RANGES_MAX);
        assert!(set.ranges().all(|range| bounded.covers(range)));
    }
}
