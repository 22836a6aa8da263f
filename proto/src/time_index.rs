//! The time index, which maps clock times to the oracle's timestamps.

use crate::ids::{CatalogVersion, Ts};
use crate::time::TimeUs;
use crate::wire;

/// Length of the periods of which each keeps its last entry. A time shows every commit that is this much older.
pub const TIME_INDEX_SPACING_US: i64 = 100_000;
/// Start of the name of a setting that holds a restore point's time, in microseconds since 1970.
pub const RESTORE_POINT_PREFIX: &str = "restore_point.";

/// The state of the cluster from `time` on, until the next entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeIndexEntry {
    /// Time by the clock of the meta group's leader.
    pub time: TimeUs,
    pub snapshot: Ts,
    pub version: CatalogVersion,
}

/// The answer for a time whose state is unknown: the times of the nearest entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeIndexGap {
    pub earlier: Option<TimeUs>,
    pub later: Option<TimeUs>,
}

impl From<TimeIndexEntry> for wire::TimeMark {
    fn from(entry: TimeIndexEntry) -> Self {
        Self { time: entry.time.0, snapshot: entry.snapshot.0, version: entry.version.0 }
    }
}

impl From<wire::TimeMark> for TimeIndexEntry {
    fn from(wire: wire::TimeMark) -> Self {
        Self { time: TimeUs(wire.time), snapshot: Ts(wire.snapshot), version: CatalogVersion(wire.version) }
    }
}
