//! The replicas of a chunk in one epoch, and the messages between primaries and the meta group about them.

use std::collections::BTreeSet;

use crate::ids::{Epoch, Lsn, NodeId};

/// Least number of in-sync replicas, and of their zones, that remain beside a spared one. Any one may then be lost.
const REMAINING_MIN: usize = 2;

/// The replicas of a chunk. Only the meta group changes them, and every change raises the epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaSet {
    pub epoch: Epoch,
    pub primary: NodeId,
    /// Replicas that must hold a record before it is acknowledged, the primary included.
    pub in_sync: Vec<NodeId>,
    /// Replicas that get the log and are not waited for.
    pub lagging: Vec<NodeId>,
    /// In-sync replicas that restarted with an unreadable end of their log, and were not aligned since (R27).
    pub suspects: Vec<NodeId>,
    /// The in-sync set that placement intends.
    pub wanted: Vec<NodeId>,
    /// Least size of the in-sync set with which writes are accepted (R26).
    pub in_sync_min: usize,
    /// The replica of the slow node, if writes need not wait for it in this epoch (R61).
    pub spared: Option<NodeId>,
}

/// A primary's request for the next epoch (R7). The meta group grants it only while `epoch` is the current one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InSyncProposal {
    pub epoch: Epoch,
    pub in_sync: Vec<NodeId>,
    /// Whether all proposed replicas are aligned with the primary, so that none is a suspect any more.
    pub is_aligned: bool,
}

/// A record's place in a chunk's log (R8). Two logs that share a position are equal up to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    pub epoch: Epoch,
    pub lsn: Lsn,
}

/// The state in which a starting process finds its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogEnd {
    Whole,
    /// The last batch is unreadable. A torn batch was never acknowledged, but a rotten one looks the same (R27).
    Unreadable,
    /// The disk is empty.
    Lost,
}

impl ReplicaSet {
    /// The set of a chunk with one replica.
    #[must_use]
    pub fn alone(node: NodeId, epoch: Epoch) -> Self {
        Self { epoch, primary: node, in_sync: vec![node], wanted: vec![node], in_sync_min: 1, ..Self::default() }
    }

    /// The replicas other than the primary, in sync or lagging.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.in_sync.iter().chain(&self.lagging).copied().filter(|node| *node != self.primary)
    }

    /// Whether the primary is the only replica.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.peers().next().is_none()
    }

    #[must_use]
    pub fn lists(&self, node: NodeId) -> bool {
        self.in_sync.contains(&node) || self.lagging.contains(&node)
    }

    /// Whether the node may be promoted in this epoch. A suspect may lack acknowledged records (R27).
    #[must_use]
    pub fn is_led_by(&self, node: NodeId) -> bool {
        self.primary == node && self.in_sync.contains(&node) && !self.suspects.contains(&node)
    }

    /// Whether the in-sync set is enough without the replica on the slow node (R61).
    pub fn can_spare<'a>(&self, slow: NodeId, zone_of: impl Fn(NodeId) -> &'a str) -> bool {
        if slow == self.primary || !self.wanted.contains(&slow) {
            return false;
        }

        // A move ends only in an epoch with all wanted replicas in sync.
        let has_arrived = self.wanted.iter().all(|node| *node == slow || self.in_sync.contains(node));
        if has_arrived && self.in_sync.iter().any(|node| !self.wanted.contains(node)) {
            return false;
        }

        let remaining = || self.in_sync.iter().copied().filter(|node| *node != slow && !self.suspects.contains(node));
        let zones_with = zone_count(remaining().chain([slow]).map(&zone_of));
        let zones_without = zone_count(remaining().map(&zone_of));
        remaining().count() >= self.in_sync_min.max(REMAINING_MIN) && zones_without >= zones_with.min(REMAINING_MIN)
    }
}

/// Number of different zones among those of some nodes. A node without a zone shares none with another node.
pub fn zone_count<'a>(zones: impl Iterator<Item = &'a str>) -> usize {
    let mut seen = BTreeSet::new();
    zones.filter(|zone| zone.is_empty() || seen.insert(*zone)).count()
}
