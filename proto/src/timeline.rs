//! Timelines tell a cluster from the copies of its directories, which have the same id and use the same stores (R44).
//!
//! A timeline is the list of a catalog's segments. A started copy gets a new segment, so the two timelines share the
//! points up to the copy and no later one. Each stored object has an origin: the point at which it was written.

use std::collections::BTreeMap;
use std::fmt;

use crate::ids::{CatalogVersion, StartNonce};
use crate::wire;

/// The setting that a data node changes to get a point which no existing copy has. Its presence also shows that the
/// tier has been created.
pub const TIER_ANNOUNCEMENT: &str = "tier.announcement";

/// One state of a catalog, among those of all its copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimelinePoint {
    pub version: CatalogVersion,
    pub segment: StartNonce,
}

/// The states through which a catalog has gone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CatalogTimeline {
    pub version: CatalogVersion,
    /// The first point of each timeline segment, in order.
    pub segments: Vec<TimelinePoint>,
}

/// The timelines that use a store, as one of them sees them.
#[derive(Clone, Debug, Default)]
pub struct StoreTimelines {
    pub own: CatalogTimeline,
    pub others: Vec<CatalogTimeline>,
}

impl TimelinePoint {
    /// Reads the text that `Display` writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (version, timeline_segment) = text.split_once('-')?;
        let (version, timeline_segment) = (version.parse().ok()?, u64::from_str_radix(timeline_segment, 16).ok()?);
        Some(Self { version: CatalogVersion(version), segment: StartNonce(timeline_segment) })
            .filter(|point| point.to_string() == text)
    }
}

impl CatalogTimeline {
    #[must_use]
    pub fn tip(&self) -> TimelinePoint {
        self.point_at(self.version)
    }

    #[must_use]
    pub fn point_at(&self, version: CatalogVersion) -> TimelinePoint {
        let begun = &self.segments[..self.segments.partition_point(|first| first.version <= version)];
        TimelinePoint { version, segment: begun.last().map_or(StartNonce::NONE, |first| first.segment) }
    }

    #[must_use]
    pub fn contains(&self, point: TimelinePoint) -> bool {
        point.version <= self.version && self.point_at(point.version) == point
    }

    /// The announced points that lie on other timelines. The newest point of a segment stands for its earlier ones.
    #[must_use]
    pub fn foreign_tips(&self, announced: impl IntoIterator<Item = TimelinePoint>) -> Vec<TimelinePoint> {
        let mut tips = BTreeMap::new();
        for point in announced.into_iter().filter(|point| !self.contains(*point)) {
            let tip = tips.entry(point.segment).or_insert(point);
            *tip = point.max(*tip);
        }
        tips.into_values().collect()
    }
}

impl StoreTimelines {
    #[must_use]
    pub fn is_forked(&self) -> bool {
        !self.others.is_empty()
    }

    /// Whether no other timeline can need an object of this origin. Objects of 0.2.0 have no origin.
    #[must_use]
    pub fn is_exclusive(&self, origin: Option<TimelinePoint>) -> bool {
        !self.is_forked() || origin.is_some_and(|origin| self.is_after_forks(origin))
    }

    /// Whether a point lies on the own timeline and on no other.
    #[must_use]
    pub fn is_after_forks(&self, point: TimelinePoint) -> bool {
        self.own.contains(point) && !self.others.iter().any(|other| other.contains(point))
    }
}

impl fmt::Display for TimelinePoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.version, self.segment.0)
    }
}

impl From<&CatalogTimeline> for wire::CatalogTimeline {
    fn from(timeline: &CatalogTimeline) -> Self {
        let segments =
            timeline.segments.iter().map(|first| wire::EraStart { version: first.version.0, mark: first.segment.0 });
        Self { version: timeline.version.0, eras: segments.collect() }
    }
}

impl From<&wire::CatalogTimeline> for CatalogTimeline {
    fn from(timeline: &wire::CatalogTimeline) -> Self {
        let point = |first: &wire::EraStart| TimelinePoint {
            version: CatalogVersion(first.version),
            segment: StartNonce(first.mark),
        };
        Self { version: CatalogVersion(timeline.version), segments: timeline.eras.iter().map(point).collect() }
    }
}
