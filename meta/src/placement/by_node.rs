//! The former rule, which evens out nodes and knows no shards. Log entries that were written under it are replayed
//! through it, so its results must never change.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use meridian_proto::NodeId;

use super::{CandidateNode, Placement, PlacementProblem};

/// Places every slot. Existing places are kept, and missing replicas go to the emptiest nodes.
#[must_use]
pub fn place(problem: &PlacementProblem, previous: &Placement) -> Placement {
    let mut draft = Draft::new(problem, previous);
    draft.fill();
    if problem.may_move {
        draft.level_replicas();
        draft.level_primaries();
    }
    draft.slots.iter().map(|nodes| nodes.iter().map(|node| problem.candidates[*node].node).collect()).collect()
}

/// An unfinished placement. Nodes are positions in the list of candidates.
struct Draft<'a> {
    candidates: &'a [CandidateNode],
    replicas: usize,
    slots: Vec<Vec<usize>>,
    /// Number of slots that each node leads.
    primaries: Vec<usize>,
    /// The slots on each node.
    held: Vec<BTreeSet<usize>>,
}

impl<'a> Draft<'a> {
    /// Starts with the places of `previous` that can be kept.
    fn new(problem: &'a PlacementProblem, previous: &Placement) -> Self {
        let candidates = &problem.candidates[..];
        let positions: BTreeMap<NodeId, usize> = candidates.iter().map(|candidate| candidate.node).zip(0..).collect();
        let mut draft = Self {
            candidates,
            replicas: problem.replicas.min(candidates.len()),
            slots: vec![Vec::new(); problem.slot_count],
            primaries: vec![0; candidates.len()],
            held: vec![BTreeSet::new(); candidates.len()],
        };
        for (slot, nodes) in previous.iter().enumerate().take(problem.slot_count) {
            for node in nodes.iter().filter_map(|node| positions.get(node)).take(draft.replicas) {
                draft.add(slot, *node);
            }
        }
        draft
    }

    fn add(&mut self, slot: usize, node: usize) {
        self.primaries[node] += usize::from(self.slots[slot].is_empty());
        self.held[node].insert(slot);
        self.slots[slot].push(node);
    }

    fn replace(&mut self, slot: usize, source: usize, target: usize) {
        if self.slots[slot][0] == source {
            self.primaries[source] -= 1;
            self.primaries[target] += 1;
        }
        self.held[source].remove(&slot);
        self.held[target].insert(slot);
        self.slots[slot].iter_mut().filter(|node| **node == source).for_each(|node| *node = target);
    }

    fn fill(&mut self) {
        for slot in 0..self.slots.len() {
            while self.slots[slot].len() < self.replicas {
                let Some(node) = self.pick_node(slot) else { break };
                self.add(slot, node);
            }
        }
    }

    /// The best node for a further replica of a slot: in another zone, and with the fewest slots for its weight.
    fn pick_node(&self, slot: usize) -> Option<usize> {
        let taken = &self.slots[slot];
        (0..self.candidates.len()).filter(|node| !taken.contains(node)).min_by_key(|&node| {
            let candidate = &self.candidates[node];
            let weight = u64::from(candidate.weight.max(1));
            let count = if taken.is_empty() { self.primaries[node] } else { self.held[node].len() };
            let fullness = (self.share(node, count + 1), candidate.load * 1000 / weight, Reverse(weight));
            (!candidate.is_open, self.shares_zone(slot, node, node), fullness, candidate.node)
        })
    }

    fn share(&self, node: usize, count: usize) -> u64 {
        count as u64 * 1_000_000 / u64::from(self.candidates[node].weight.max(1))
    }

    /// Whether a replica of the slot other than `except` is in the zone of `node`.
    fn shares_zone(&self, slot: usize, node: usize, except: usize) -> bool {
        let zone = self.candidates[node].zone;
        zone.is_some() && self.slots[slot].iter().any(|other| *other != except && self.candidates[*other].zone == zone)
    }

    /// Moves replicas into unused zones, then from full nodes to empty ones.
    fn level_replicas(&mut self) {
        for slot in 0..self.slots.len() {
            while let Some((source, target)) = self.pick_other_zone(slot) {
                self.replace(slot, source, target);
            }
        }
        while let Some((slot, source, target)) = self.pick_move() {
            self.replace(slot, source, target);
        }
    }

    fn pick_other_zone(&self, slot: usize) -> Option<(usize, usize)> {
        let is_open = |node: usize| self.candidates[node].is_open;
        let source = *self.slots[slot].iter().rfind(|&&node| is_open(node) && self.shares_zone(slot, node, node))?;
        let target = self.pick_node(slot).filter(|&node| is_open(node) && !self.shares_zone(slot, node, node))?;
        Some((source, target))
    }

    /// The next move as (slot, source, target). The target must stay emptier than the source is now.
    fn pick_move(&self) -> Option<(usize, usize, usize)> {
        let ranked = |extra: usize| {
            let open = self.candidates.iter().enumerate().filter(|(_, candidate)| candidate.is_open);
            let mut ranks: Vec<_> = open
                .map(|(node, candidate)| (self.share(node, self.held[node].len() + extra), candidate.node, node))
                .collect();
            ranks.sort_unstable();
            ranks
        };
        let targets = ranked(1);
        ranked(0).into_iter().rev().find_map(|(share, _, source)| {
            let mut emptier = targets.iter().take_while(|(after, ..)| *after < share);
            emptier.find_map(|&(.., target)| Some((self.pick_slot(source, target)?, source, target)))
        })
    }

    /// A slot that can move from `source` to `target` without losing a zone.
    fn pick_slot(&self, source: usize, target: usize) -> Option<usize> {
        self.held[source].iter().copied().rfind(|&slot| {
            let keeps_zones = !self.shares_zone(slot, target, source) || self.shares_zone(slot, source, source);
            keeps_zones && !self.slots[slot].contains(&target)
        })
    }

    /// Swaps primaries with other replicas as long as this evens out the spread.
    fn level_primaries(&mut self) {
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) {
            for slot in 0..self.slots.len() {
                let Some(&primary) = self.slots[slot].first() else { continue };
                let share = self.share(primary, self.primaries[primary]);
                let leads_less =
                    |&node: &usize| self.candidates[node].is_open && self.share(node, self.primaries[node] + 1) < share;
                if let Some(at) = self.slots[slot].iter().position(leads_less) {
                    self.slots[slot].swap(0, at);
                    self.primaries[primary] -= 1;
                    self.primaries[self.slots[slot][0]] += 1;
                    has_changed = true;
                }
            }
        }
    }
}
