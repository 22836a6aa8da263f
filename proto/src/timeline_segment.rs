//! Timeline segments tell apart the histories of a catalog (R15).
//!
//! An older copy of the meta group's directories reuses versions for other changes, so a version alone names no state.
//! A timeline segment is the run of changes that one process has proposed as the leader, and has that process's nonce.
//! Two catalogs with the same segment at a version are equal up to that version.
//!
//! The catalog keeps each segment as a setting: its first version is in the name, and its nonce is the value. Further
//! settings note the last recovery of the meta group, and the data nodes that were given up (R29).

use std::collections::BTreeMap;

use crate::catalog::ClusterSetting;
use crate::ids::{CatalogVersion, NodeId, StartNonce};
use crate::timeline::{CatalogTimeline, TimelinePoint};
use crate::wire;

const PREFIX: &str = "era.";

/// The setting with the catalog's [`MetaRecovery`].
pub const RECOVERED: &str = "recovery";

/// The recovery that has founded a meta group. The default stands for the group of `cluster init`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MetaRecovery {
    pub generation: u64,
    /// The nonce of the attempt, and of its timeline segment.
    pub nonce: StartNonce,
    /// The group's first catalog version.
    pub version: CatalogVersion,
}

impl MetaRecovery {
    /// Reads the value of the setting [`RECOVERED`].
    #[must_use]
    pub fn of(setting: Option<&str>) -> Self {
        let mut numbers = setting.unwrap_or_default().split(' ').map(|number| number.parse().unwrap_or(0));
        let [generation, nonce, version] = std::array::from_fn(|_| numbers.next().unwrap_or(0));
        Self { generation, nonce: StartNonce(nonce), version: CatalogVersion(version) }
    }

    #[must_use]
    pub fn setting(self) -> ClusterSetting {
        ClusterSetting {
            name: RECOVERED.to_owned(),
            value: format!("{} {} {}", self.generation, self.nonce, self.version),
        }
    }

    /// The group for data nodes, which find it at `address`.
    #[must_use]
    pub fn group_at(self, address: String) -> wire::RecoveredGroup {
        let generation = wire::Generation { number: self.generation, mark: self.nonce.0 };
        wire::RecoveredGroup { generation: Some(generation), version: self.version.0, address }
    }
}

/// Name of the setting that marks a data node as given up.
#[must_use]
pub fn given_up(node: NodeId) -> String {
    format!("recovery.given_up.{node}")
}

impl wire::FenceState {
    /// Whether the node has left its group, and was not directed to the next one yet.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.generation != self.group.as_ref().and_then(|group| group.generation)
    }
}

/// A catalog that lacks changes which a data node has acted on, with the evidence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the catalog of the access nodes is older than one that this data node has seen: {0}; they run on an old copy of \
     their directories. Nothing was deleted, and nothing is served. Stop the access nodes, start them on their newest \
     directories, then start this node again. If those are lost, see `meridian cluster recover --help`"
)]
pub struct OlderCatalog(pub String);

/// The setting for a timeline segment that begins with the change `first`.
#[must_use]
pub fn setting(first: CatalogVersion, nonce: StartNonce) -> ClusterSetting {
    ClusterSetting { name: name(first), value: format!("{:016x}", nonce.0) }
}

/// The timeline segment of `version`; none for changes of releases without timelines.
#[must_use]
pub fn at(settings: &BTreeMap<String, String>, version: CatalogVersion) -> StartNonce {
    let found = settings.range(PREFIX.to_owned()..=name(version)).next_back();
    found.and_then(|(_, nonce)| u64::from_str_radix(nonce, 16).ok()).map_or(StartNonce::NONE, StartNonce)
}

/// The timeline of a catalog with these settings and this version.
#[must_use]
pub fn timeline(settings: &BTreeMap<String, String>, version: CatalogVersion) -> CatalogTimeline {
    let segments = settings.range(PREFIX.to_owned()..=name(version)).filter_map(|(name, nonce)| {
        let (first, nonce) = (name.strip_prefix(PREFIX)?.parse().ok()?, u64::from_str_radix(nonce, 16).ok()?);
        Some(TimelinePoint { version: CatalogVersion(first), segment: StartNonce(nonce) })
    });
    CatalogTimeline { version, segments: segments.collect() }
}

/// Names have one length, so that they sort by version.
fn name(first: CatalogVersion) -> String {
    format!("{PREFIX}{:020}", first.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeline_segment_lasts_until_the_next() {
        let segments = [(9, 0xa), (10, u64::MAX), (200, 0xa)];
        let segments = segments.map(|(first, nonce)| setting(CatalogVersion(first), StartNonce(nonce)));
        let mut settings: BTreeMap<_, _> =
            segments.into_iter().map(|timeline_segment| (timeline_segment.name, timeline_segment.value)).collect();
        settings.extend(["balancing", "timezone"].map(|name| (name.to_owned(), "1".to_owned())));
        let nonces = [8, 9, 10, 199, 200, u64::MAX].map(|version| at(&settings, CatalogVersion(version)).0);
        assert_eq!(nonces, [0, 0xa, u64::MAX, u64::MAX, 0xa, 0xa]);
    }
}
