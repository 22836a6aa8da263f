//! Gives each node many partners: nodes with which it shares slots. A lost node is repaired from its partners. Two
//! non-primary replicas swap at a time, between the same two shards, so no replica or primary count changes.

use super::draft::{CHOICES_MAX, PlacementDraft};

/// Factor by which a node's partners may differ in common slots. An exchange costs two copies, so it must gain much.
const UNEVEN_FACTOR_MAX: i64 = 2;

impl PlacementDraft<'_> {
    /// Parts nodes that have too many slots in common. Returns whether any replica has moved.
    pub(super) fn mix_partners(&mut self) -> bool {
        if self.replica_count < 2 {
            return false;
        }
        let limits: Vec<[i64; 2]> = (0..self.nodes.len()).map(|node| self.least_limits(node)).collect();
        let mut has_moved = false;
        for slot in 0..self.slots.len() {
            for at in 1..self.slots[slot].len() {
                let replica = self.slots[slot][at];
                let is_crowded = |&&node: &&usize| {
                    node != replica
                        && self.excess(node, replica) > limits[node][usize::from(self.is_near(node, replica))]
                };
                let mut crowded = self.slots[slot].iter().filter(is_crowded);
                if let Some((other, target)) = crowded.find_map(|node| self.pick_exchange(slot, *node, replica)) {
                    self.replace(slot, replica, target);
                    self.replace(other, target, replica);
                    has_moved = true;
                }
            }
        }
        has_moved
    }

    /// The (other slot, target) of an exchange that separates `replica` from `node` in a slot.
    fn pick_exchange(&self, slot: usize, node: usize, replica: usize) -> Option<(usize, usize)> {
        if !self.candidates[replica].is_open {
            return None;
        }
        let excess = self.excess(node, replica);
        let is_rare = |&target: &usize| self.limit(node, target) < excess && self.can_move(slot, replica, target);
        let mut targets: Vec<usize> = self.open.iter().copied().filter(is_rare).collect();
        targets.sort_by_cached_key(|target| self.crowding(slot, Some(replica), *target));
        targets.into_iter().find_map(|target| {
            let fits = |&&other: &&usize| {
                self.slots[other][0] != target
                    && self.shard_of(other, replica) == self.shard_of(slot, replica)
                    && self.can_move(other, target, replica)
            };
            let there = self.crowding(slot, Some(replica), target);
            let others = self.shards[self.shard_of(slot, target)].slots.iter().filter(fits);
            let changes = others.map(|&other| (there + self.crowding(other, Some(target), replica), other));
            let (_, other) = changes.filter(|(change, _)| *change < 0).take(CHOICES_MAX).min()?;
            Some((other, target))
        })
    }

    /// The least limits that open nodes set for the partners of `node`: in other zones, and in its own.
    fn least_limits(&self, node: usize) -> [i64; 2] {
        let mut limits = [i64::MAX; 2];
        if self.nodes[node].replica_count > 1 {
            for &other in self.open.iter().filter(|other| **other != node) {
                let least = &mut limits[usize::from(self.is_near(node, other))];
                *least = self.limit(node, other).min(*least);
            }
        }
        limits
    }

    /// The weighted common slots of a pair, without the one that would leave.
    fn excess(&self, node: usize, partner: usize) -> i64 {
        (self.shared(node, partner) - 1) * self.pair_unit(node, partner)
    }

    /// The excess above which another partner of `node` should give a slot to `rare`.
    fn limit(&self, node: usize, rare: usize) -> i64 {
        UNEVEN_FACTOR_MAX * (self.shared(node, rare) + 1) * self.pair_unit(node, rare)
    }

    fn is_near(&self, node: usize, other: usize) -> bool {
        self.candidates[node].zone == self.candidates[other].zone
    }
}
