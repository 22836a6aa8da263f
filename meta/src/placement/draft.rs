//! An unfinished placement with its counts. Nodes are positions in the list of candidates, and the shards of all nodes
//! are numbered in one row.

use std::collections::BTreeMap;
use std::ops::Range;

use meridian_proto::NodeId;

use super::{CandidateNode, Placement, PlacementProblem};

/// The number 1 in shares, which are fixed-point numbers. The product of two numbers of shards is below it.
const WHOLE: i64 = 1 << 32;
/// Most alternatives that are compared for one step. More would make large plans slow and hardly better.
pub(super) const CHOICES_MAX: usize = 64;

pub(super) struct PlacementDraft<'a> {
    pub candidates: &'a [CandidateNode],
    /// The nodes that may give and take replicas.
    pub open: Vec<usize>,
    /// Number of replicas that each slot must have.
    pub replica_count: usize,
    pub slots: Vec<Vec<usize>>,
    pub shards: Vec<DraftShard>,
    pub nodes: Vec<DraftNode>,
    previous: &'a Placement,
}

#[derive(Clone, Default)]
pub(super) struct DraftShard {
    pub slots: Vec<usize>,
    pub primary_count: usize,
}

/// The counts of one node.
pub(super) struct DraftNode {
    pub shards: Range<usize>,
    pub replica_count: usize,
    pub primary_count: usize,
    /// Number of replicas that the previous placement did not have on the node.
    pub new_count: usize,
    weight: usize,
    /// Number of slots in common with each other node. It stays empty until there is one, as most groups are tiny.
    shared: Vec<i64>,
}

impl<'a> PlacementDraft<'a> {
    /// Starts with the places of `previous` that can be kept.
    pub fn new(problem: &'a PlacementProblem, previous: &'a Placement) -> Self {
        let candidates = &problem.candidates[..];
        let mut shard_count = 0;
        let tally = |candidate: &CandidateNode| {
            let weight = candidate.weight.max(1) as usize;
            shard_count += weight;
            let shards = shard_count - weight..shard_count;
            DraftNode { shards, replica_count: 0, primary_count: 0, new_count: 0, weight, shared: Vec::new() }
        };
        let mut draft = Self {
            candidates,
            open: (0..candidates.len()).filter(|node| candidates[*node].is_open).collect(),
            replica_count: problem.replicas.min(candidates.len()),
            slots: vec![Vec::new(); problem.slot_count],
            nodes: candidates.iter().map(tally).collect(),
            shards: vec![DraftShard::default(); shard_count],
            previous,
        };
        let positions: BTreeMap<NodeId, usize> = candidates.iter().map(|candidate| candidate.node).zip(0..).collect();
        for (slot, nodes) in previous.iter().enumerate().take(problem.slot_count) {
            for node in nodes.iter().filter_map(|node| positions.get(node)).take(draft.replica_count) {
                draft.add(slot, *node);
            }
        }
        draft
    }

    pub fn into_placement(self) -> Placement {
        self.slots.iter().map(|nodes| nodes.iter().map(|node| self.candidates[*node].node).collect()).collect()
    }

    pub fn add(&mut self, slot: usize, node: usize) {
        self.insert(slot, self.slots[slot].len(), node);
    }

    /// Moves a replica. It keeps its role.
    pub fn replace(&mut self, slot: usize, source: usize, target: usize) {
        let at = self.slots[slot].iter().position(|node| *node == source).expect("the source has a replica");
        self.slots[slot].remove(at);
        let shard = self.shard_of(slot, source);
        let held = &mut self.shards[shard].slots;
        held.swap_remove(held.iter().rposition(|other| *other == slot).expect("a shard lists its slots"));
        self.count(slot, source, at == 0, -1);
        self.insert(slot, at, target);
    }

    /// Makes a replica the primary.
    pub fn promote(&mut self, slot: usize, replica: usize) {
        let at = self.slots[slot].iter().position(|node| *node == replica).expect("the new primary has a replica");
        self.count_primary(slot, self.slots[slot][0], -1);
        self.count_primary(slot, replica, 1);
        self.slots[slot].swap(0, at);
    }

    fn insert(&mut self, slot: usize, at: usize, node: usize) {
        self.count(slot, node, at == 0, 1);
        let shard = self.shard_of(slot, node);
        self.shards[shard].slots.push(slot);
        self.slots[slot].insert(at, node);
    }

    /// Counts an added or removed replica. The slot lists only its other replicas meanwhile.
    fn count(&mut self, slot: usize, node: usize, is_primary: bool, change: isize) {
        shift(&mut self.nodes[node].replica_count, change);
        if self.is_new(slot, node) {
            shift(&mut self.nodes[node].new_count, change);
        }
        if is_primary {
            self.count_primary(slot, node, change);
        }
        for &other in &self.slots[slot] {
            for (one, partner) in [(node, other), (other, node)] {
                self.nodes[one].shared.resize(self.candidates.len(), 0);
                self.nodes[one].shared[partner] += change as i64;
            }
        }
    }

    fn count_primary(&mut self, slot: usize, node: usize, change: isize) {
        let shard = self.shard_of(slot, node);
        shift(&mut self.shards[shard].primary_count, change);
        shift(&mut self.nodes[node].primary_count, change);
    }

    pub fn shard_of(&self, slot: usize, node: usize) -> usize {
        let tally = &self.nodes[node];
        tally.shards.start + slot % tally.weight
    }

    /// Number of replicas on the shard that a slot has, or would have, on a node.
    pub fn replicas_beside(&self, slot: usize, node: usize) -> usize {
        self.shards[self.shard_of(slot, node)].slots.len()
    }

    /// Number of primaries on the shard that a slot has, or would have, on a node.
    pub fn primaries_beside(&self, slot: usize, node: usize) -> usize {
        self.shards[self.shard_of(slot, node)].primary_count
    }

    /// A count of a node for each of its shards.
    pub fn share(&self, node: usize, count: usize) -> i64 {
        count as i64 * WHOLE / self.nodes[node].weight as i64
    }

    /// Number of slots that two nodes have in common.
    pub fn shared(&self, node: usize, partner: usize) -> i64 {
        self.nodes[node].shared.get(partner).copied().unwrap_or(0)
    }

    /// The weight of one common slot of two nodes. Larger nodes are expected to have more in common.
    pub fn pair_unit(&self, node: usize, partner: usize) -> i64 {
        WHOLE / (self.nodes[node].weight * self.nodes[partner].weight) as i64
    }

    /// The change of the weighted sum of all squared numbers of common slots, if `target` gets a replica from `source`.
    pub fn crowding(&self, slot: usize, source: Option<usize>, target: usize) -> i64 {
        let mut change = 0;
        for &other in &self.slots[slot] {
            if Some(other) != source {
                change += (2 * self.shared(other, target) + 1) * self.pair_unit(other, target);
                change -=
                    source.map_or(0, |source| (2 * self.shared(other, source) - 1) * self.pair_unit(other, source));
            }
        }
        change
    }

    /// Whether the previous placement lacks this replica. Such a replica has no data yet, so it moves for free.
    pub fn is_new(&self, slot: usize, node: usize) -> bool {
        self.previous.get(slot).is_none_or(|nodes| !nodes.contains(&self.candidates[node].node))
    }

    /// Whether a replica of the slot other than `except` is in the zone of `node`.
    pub fn shares_zone(&self, slot: usize, node: usize, except: usize) -> bool {
        let zone = self.candidates[node].zone;
        zone.is_some() && self.slots[slot].iter().any(|other| *other != except && self.candidates[*other].zone == zone)
    }

    /// Whether a replica can move without costing its slot a node or a zone.
    pub fn can_move(&self, slot: usize, source: usize, target: usize) -> bool {
        !self.slots[slot].contains(&target)
            && (!self.shares_zone(slot, target, source) || self.shares_zone(slot, source, source))
    }
}

fn shift(count: &mut usize, change: isize) {
    *count = count.checked_add_signed(change).expect("only a counted replica is removed");
}
