//! Spreads the voters over zones. A move adds one voter and then removes another, so the group never has fewer, and a
//! new leader can finish it. A node without a zone shares none with another node.

use std::collections::BTreeSet;

use meridian_proto::catalog::Node;

/// Number of voters in the zone of a node; 0 for a node without a zone.
pub fn voters_in_zone_of(id: u64, access: &[Node], voters: &BTreeSet<u64>) -> usize {
    zone_of(id, access).map_or(0, |zone| voters.iter().filter(|voter| zone_of(**voter, access) == Some(zone)).count())
}

/// The next set of voters on the way to an even spread, if it is another. `healthy` has the members that run and have
/// caught up. Nothing moves unless all voters are among them, and the leader keeps its vote.
pub fn pick_voters(
    access: &[Node],
    voters: &BTreeSet<u64>,
    healthy: &BTreeSet<u64>,
    leader: u64,
    voters_max: usize,
) -> Option<BTreeSet<u64>> {
    let with_count = |id: &u64| (voters_in_zone_of(*id, access, voters), *id);
    let (most, crowded) = voters.iter().filter(|id| **id != leader).map(with_count).max()?;
    if most < 2 || !voters.is_subset(healthy) {
        return None;
    }
    if voters.len() == voters_max + 1 {
        return Some(voters - &BTreeSet::from([crowded]));
    }
    let (least, learner) =
        healthy.difference(voters).filter(|id| zone_of(**id, access).is_some()).map(with_count).min()?;
    (voters.len() == voters_max && least + 1 < most).then(|| voters | &BTreeSet::from([learner]))
}

fn zone_of(id: u64, access: &[Node]) -> Option<&str> {
    access.iter().find(|node| node.id.0 == id).map(|node| node.flags.zone.as_str()).filter(|zone| !zone.is_empty())
}
