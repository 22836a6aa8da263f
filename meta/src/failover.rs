//! The meta group's decisions about a chunk's replicas. Each is a pure function from one [`ReplicaSet`] to the next,
//! whose epoch is one higher; `None` means that nothing changes.

use std::collections::BTreeMap;

pub use meridian_proto::replicas::LogEnd;
use meridian_proto::replicas::{InSyncProposal, LogPosition, ReplicaSet};
use meridian_proto::{Epoch, NodeId, Ts};

/// A data node's knowledge, as it reports it to a restored meta group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HighWaterMarks {
    pub timestamp: Ts,
    pub epoch: Epoch,
}

/// Grants a primary's proposal, by compare-and-set on the epoch (R7).
#[must_use]
pub fn grant(set: &ReplicaSet, from: NodeId, proposal: &InSyncProposal) -> Option<ReplicaSet> {
    let is_valid = proposal.in_sync.contains(&from) && proposal.in_sync.iter().all(|node| set.lists(*node));
    if proposal.epoch != set.epoch || !set.is_led_by(from) || !is_valid {
        return None;
    }
    let mut next = with_in_sync(set, proposal.in_sync.clone());
    if proposal.is_aligned {
        next.suspects.clear();
    }
    Some(next)
}

/// Counts a new incarnation of a node (R3). The new epoch voids everything that the former process promised.
#[must_use]
pub fn restart(set: &ReplicaSet, node: NodeId, end: LogEnd) -> Option<ReplicaSet> {
    if !set.lists(node) {
        return None;
    }
    let stays = |member: &NodeId| *member != node || end != LogEnd::Lost;
    let mut next = with_in_sync(set, set.in_sync.iter().copied().filter(stays).collect());
    if end == LogEnd::Unreadable && next.in_sync.contains(&node) && !next.suspects.contains(&node) {
        next.suspects.push(node);
    }
    Some(next)
}

/// Replaces a primary that is dead, suspect or being moved away, out of the in-sync set (R6). `live` has the end of
/// each live replica's log, as reported in the current epoch.
#[must_use]
pub fn promote(set: &ReplicaSet, live: &BTreeMap<NodeId, LogPosition>) -> Option<ReplicaSet> {
    let is_led = set.is_led_by(set.primary) && live.contains_key(&set.primary);
    let is_moved = !set.wanted.contains(&set.primary) && set.wanted.iter().all(|node| set.in_sync.contains(node));
    if is_led && !is_moved {
        return None;
    }
    let reported = || set.in_sync.iter().filter_map(|node| Some((*live.get(node)?, *node)));
    let sound = reported().filter(|(_, node)| !set.suspects.contains(node));
    let (_, primary) = match sound.max_by_key(|(end, node)| (set.wanted.contains(node), *end)) {
        Some(sound) => sound,
        // R27: one of the suspects has every acknowledged record, so the longest of all their logs has them, too.
        None if reported().count() == set.in_sync.len() => reported().max()?,
        None => return None,
    };
    let suspects = set.suspects.iter().copied().filter(|node| *node != primary).collect();
    let next = ReplicaSet { epoch: set.epoch.next(), primary, suspects, ..set.clone() };
    (!is_led || primary != set.primary).then_some(next)
}

/// Takes dead replicas out of the in-sync set, as their primary would after its own timeout (R26).
#[must_use]
pub fn shrink(set: &ReplicaSet, is_dead: impl Fn(NodeId) -> bool) -> Option<ReplicaSet> {
    let in_sync: Vec<NodeId> = set.in_sync.iter().copied().filter(|node| !is_dead(*node)).collect();
    if in_sync == set.in_sync {
        return None;
    }
    grant(set, set.primary, &InSyncProposal { epoch: set.epoch, in_sync, is_aligned: false })
}

/// Begins a move or a repair. New replicas start as lagging; the primary proposes all further steps.
#[must_use]
pub fn intend(set: &ReplicaSet, wanted: Vec<NodeId>) -> Option<ReplicaSet> {
    if wanted == set.wanted || wanted.len() < set.in_sync_min {
        return None;
    }
    let lagging = set.lagging.iter().copied().filter(|node| !set.wanted.contains(node)).collect();
    Some(with_in_sync(&ReplicaSet { wanted, lagging, ..set.clone() }, set.in_sync.clone()))
}

/// The timestamp and epoch above which a restored meta group starts (R29). `None` until a majority of the data nodes
/// and one in-sync replica of each chunk have reported.
#[must_use]
pub fn restored_floor<'a>(
    mut sets: impl Iterator<Item = &'a ReplicaSet>,
    node_count: usize,
    reports: &BTreeMap<NodeId, HighWaterMarks>,
) -> Option<HighWaterMarks> {
    let is_covered = sets.all(|set| set.in_sync.iter().any(|node| reports.contains_key(node)));
    let timestamp = reports.values().map(|report| report.timestamp).max()?;
    let epoch = reports.values().map(|report| report.epoch).max()?;
    (is_covered && reports.len() > node_count / 2).then_some(HighWaterMarks { timestamp, epoch })
}

/// The next epoch with this in-sync set. A wanted replica outside of the set follows the log until it can join.
fn with_in_sync(set: &ReplicaSet, in_sync: Vec<NodeId>) -> ReplicaSet {
    let others = set.lagging.iter().chain(&set.wanted).copied();
    let mut lagging: Vec<NodeId> = others.filter(|node| !in_sync.contains(node)).collect();
    lagging.sort_unstable();
    lagging.dedup();
    let suspects = set.suspects.iter().copied().filter(|node| in_sync.contains(node)).collect();
    ReplicaSet { epoch: set.epoch.next(), in_sync, lagging, suspects, ..set.clone() }
}

#[cfg(test)]
mod tests {
    use meridian_proto::Lsn;

    use super::*;

    const P: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const N: NodeId = NodeId(3);

    fn pair() -> ReplicaSet {
        ReplicaSet { in_sync: vec![P, B], wanted: vec![P, B], ..ReplicaSet::alone(P, Epoch(1)) }
    }

    fn primary(set: &ReplicaSet, live: &[(NodeId, u64)]) -> Option<NodeId> {
        let live = live.iter().map(|(node, lsn)| (*node, LogPosition { epoch: Epoch(1), lsn: Lsn(*lsn) }));
        promote(set, &live.collect()).map(|next| next.primary)
    }

    #[test]
    fn only_the_primary_of_the_current_epoch_changes_the_set() {
        let shrink = |to| InSyncProposal { epoch: Epoch(1), in_sync: vec![to], is_aligned: false };
        assert_eq!(grant(&pair(), B, &shrink(B)), None);
        let next = grant(&pair(), P, &shrink(P)).unwrap();
        assert_eq!((next.epoch, &next.lagging), (Epoch(2), &vec![B]));
        assert_eq!(grant(&next, P, &shrink(P)), None);
    }

    #[test]
    fn a_lagging_replica_is_never_promoted() {
        let set = intend(&pair(), vec![P, B, N]).unwrap();
        assert_eq!(primary(&set, &[(P, 1), (B, 2)]), None);
        assert_eq!(primary(&set, &[(N, 9)]), None);
        assert_eq!(primary(&set, &[(B, 1), (N, 9)]), Some(B));
    }

    #[test]
    fn a_suspect_is_promoted_only_with_the_longest_of_all_logs() {
        let set = restart(&pair(), B, LogEnd::Unreadable).unwrap();
        assert_eq!(primary(&set, &[(B, 9)]), None);
        let set = restart(&set, P, LogEnd::Unreadable).unwrap();
        assert_eq!(primary(&set, &[(P, 8), (B, 9)]), Some(B));
        assert_eq!(primary(&set, &[(P, 9), (B, 8)]), Some(P));
    }

    #[test]
    fn an_empty_disk_never_leads() {
        let set = restart(&ReplicaSet::alone(P, Epoch(1)), P, LogEnd::Lost).unwrap();
        assert!(!set.is_led_by(P));
        assert_eq!(primary(&set, &[(P, 0)]), None);
    }
}
