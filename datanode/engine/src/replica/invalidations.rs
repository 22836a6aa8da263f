//! The times at which a chunk's rows changed, by commit timestamp. A continuous aggregate that was refreshed at a
//! snapshot recomputes the times changed since. The list is never consumed, so any number of aggregates can share it.

use meridian_proto::Ts;

/// Most ranges of a chunk: 32 x 24 bytes in memory and in each manifest.
const RANGES_MAX: usize = 32;

/// Ranges sorted by their start. They may cover more than was changed, never less.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InvalidationLog(pub Vec<InvalidatedRange>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidatedRange {
    /// Range of the time column, both ends included.
    pub time: (i64, i64),
    /// Greatest commit timestamp of the changes.
    pub commit: Ts,
}

impl InvalidationLog {
    /// Ranges that contain every row that was added or deleted by a commit above the snapshot.
    pub fn since(&self, snapshot: Ts) -> impl Iterator<Item = (i64, i64)> + '_ {
        self.0.iter().filter(move |range| range.commit > snapshot).map(|range| range.time)
    }

    pub fn note(&mut self, time: (i64, i64), commit: Ts) {
        let new = InvalidatedRange { time, commit };
        self.0.retain(|old| new.merged(*old) != new);
        self.0.insert(self.0.partition_point(|old| old.time < time), new);
        if self.0.len() > RANGES_MAX {
            self.merge_cheapest();
        }
    }

    /// Merges the two neighbours that are narrowest for their age. Refreshes ask for recent changes, which stay exact.
    fn merge_cheapest(&mut self) {
        let newest = self.0.iter().map(|range| range.commit.0).max().unwrap_or(0);
        let cost = |at: usize| {
            let InvalidatedRange { time, commit } = self.0[at - 1].merged(self.0[at]);
            (time.1.abs_diff(time.0) as f64 / ((newest - commit.0) as f64 + 1.0), at)
        };
        let Some((_, at)) = (1..self.0.len()).map(cost).min_by(|a, b| a.0.total_cmp(&b.0)) else { return };
        let second = self.0.remove(at);
        self.0[at - 1] = self.0[at - 1].merged(second);
    }
}

impl InvalidatedRange {
    fn merged(self, other: Self) -> Self {
        Self { time: hull(self.time, other.time), commit: self.commit.max(other.commit) }
    }
}

/// The least range that contains both.
fn hull(one: (i64, i64), other: (i64, i64)) -> (i64, i64) {
    (one.0.min(other.0), one.1.max(other.1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_change_is_missed_and_recent_ones_stay_narrow() {
        let time_of = |commit: u64| if commit.is_multiple_of(997) { commit as i64 } else { commit as i64 * 10 };
        let mut list = InvalidationLog::default();
        (1..=10_000).for_each(|commit| list.note((time_of(commit), time_of(commit) + 5), Ts(commit)));
        assert_eq!(list.0.len(), RANGES_MAX);
        for commit in 1..=10_000 {
            assert!(list.since(Ts(commit - 1)).any(|(min, max)| (min..=max).contains(&time_of(commit))));
        }
        let recomputed: i64 = list.since(Ts(9900)).map(|(min, max)| max - min).sum();
        assert!(recomputed < 3000, "100 commits changed 1000 units of time, not {recomputed}");
    }
}
