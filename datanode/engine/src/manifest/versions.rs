//! The invariant between a chunk's GC horizon, its commit timestamps and its listed tombstones (R31). Each manifest is
//! checked against the one that it replaces, before it is written.

use meridian_proto::{Lsn, Ts};

use super::{ManifestV3, SegmentV2};

/// The facts of a stored manifest that bind the next one.
#[derive(Clone, Debug, Default)]
pub struct VersionInvariant {
    gc_horizon: Ts,
    /// The committed tombstones, each with its commit timestamp.
    tombstones: Vec<(Lsn, Ts)>,
    /// Whether a segment has rows whose commit timestamps an older release has erased.
    has_erased: bool,
    /// The same without the objects, which come from the primary with the timestamps that they have there.
    has_erased_file: bool,
}

impl VersionInvariant {
    #[must_use]
    pub fn of(manifest: &ManifestV3) -> Self {
        let committed =
            manifest.state.tombstones.iter().filter_map(|tombstone| Some((Lsn(tombstone.lsn), Ts(tombstone.commit?))));
        Self {
            gc_horizon: Ts(manifest.state.horizon),
            tombstones: committed.collect(),
            has_erased: manifest.segments.iter().any(SegmentV2::has_erased_commits),
            has_erased_file: manifest
                .segments
                .iter()
                .any(|segment| segment.has_erased_commits() && !segment.is_object()),
        }
    }

    /// The first promise that `next` would break.
    pub fn validate(&self, next: &Self) -> Result<(), String> {
        if next.gc_horizon < self.gc_horizon {
            return Err(format!("the GC horizon falls from {} to {}", self.gc_horizon, next.gc_horizon));
        }
        if next.has_erased_file && !self.has_erased {
            return Err("a new segment has rows without their commit timestamps".to_owned());
        }
        let is_needed = |tombstone: &&(Lsn, Ts)| tombstone.1 > next.gc_horizon;
        match self
            .tombstones
            .iter()
            .filter(is_needed)
            .find(|tombstone| next.tombstones.binary_search(tombstone).is_err())
        {
            Some((lsn, commit)) => Err(format!("tombstone {lsn} is dropped before the GC horizon reaches {commit}")),
            None => Ok(()),
        }
    }
}

/// The first promise that a rewrite of `inputs` into `fresh` breaks. `left_out` counts the rows that it removes.
pub fn validate_rewrite(inputs: &[SegmentV2], left_out: u64, fresh: &[SegmentV2]) -> Result<(), String> {
    let rows = |segments: &[SegmentV2]| segments.iter().map(|segment| segment.rows).sum::<u64>();
    if rows(inputs) != left_out + rows(fresh) {
        return Err(format!("{} rows became {}, with {left_out} deleted ones", rows(inputs), rows(fresh)));
    }
    let least = |segments: &[SegmentV2]| segments.iter().filter_map(SegmentV2::least_commit).min();
    match (least(inputs), least(fresh)) {
        (Some(before), Some(after)) if after < before => Err(format!("a commit at {before} or later became {after}")),
        _ => Ok(()),
    }
}

impl SegmentV2 {
    /// Whether rows have the commit timestamp 0, which no transaction gets.
    #[must_use]
    pub fn has_erased_commits(&self) -> bool {
        self.run.is_none() && self.least_commit() == Some(0)
    }

    pub(super) fn least_commit(&self) -> Option<u64> {
        self.run.as_ref().map_or(self.commits.map(|(min, _)| min), |run| run.commit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::order::RowOrder;

    fn versions(horizon: u64, tombstones: &[(u64, u64)], has_erased: bool) -> VersionInvariant {
        let tombstones = tombstones.iter().map(|(lsn, commit)| (Lsn(*lsn), Ts(*commit))).collect();
        VersionInvariant { gc_horizon: Ts(horizon), tombstones, has_erased, has_erased_file: has_erased }
    }

    fn segment(rows: u64, least: u64) -> SegmentV2 {
        let (commits, order) = (Some((least, 90)), (&RowOrder::default()).into());
        SegmentV2 { segment: 1, rows, file_bytes: 0, commits, time: None, run: None, order, is_compressed: false }
    }

    #[test]
    fn only_tombstones_below_the_gc_horizon_are_dropped() {
        let stored = versions(5, &[(1, 30), (2, 20)], false);
        let check = |next: VersionInvariant| stored.validate(&next).err().unwrap_or_default();
        assert_eq!(check(versions(20, &[(1, 30), (3, 40)], false)), "");
        assert_eq!(check(versions(20, &[], false)), "tombstone 1 is dropped before the GC horizon reaches 30");
        assert_eq!(check(versions(4, &[(1, 30), (2, 20)], false)), "the GC horizon falls from 5 to 4");
        assert_eq!(check(versions(30, &[], true)), "a new segment has rows without their commit timestamps");
    }

    #[test]
    fn a_rewrite_keeps_rows_and_their_commits() {
        let inputs = [segment(10, 7), segment(5, 9)];
        assert_eq!(validate_rewrite(&inputs, 3, &[segment(12, 8)]), Ok(()));
        assert!(validate_rewrite(&inputs, 3, &[segment(11, 8)]).is_err());
        assert!(validate_rewrite(&inputs, 3, &[segment(12, 6)]).is_err());
    }
}
