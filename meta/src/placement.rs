//! Decides which nodes hold the slots of a placement group. It is a pure function of the nodes and the slots' current
//! places. It is idempotent: its own result is not changed again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use meridian_proto::NodeId;

/// Nodes of each slot, primary first.
pub type Placement = Vec<Vec<NodeId>>;

/// A node that can take slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub node: NodeId,
    /// The node's share of the slots relative to others: its number of shards.
    pub weight: u32,
    /// Slots of other groups on the node. They decide between nodes that are equal within the group.
    pub load: u64,
    /// Number of the node's zone, if it has one. The copies of a slot lie in as many zones as possible.
    pub zone: Option<usize>,
    /// A closed node keeps its slots, and gets others only if no open node can take them.
    pub is_open: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub candidates: Vec<Candidate>,
    pub slot_count: usize,
    /// Wanted nodes per slot. With fewer candidates, every slot is on all of them.
    pub copies: usize,
    /// Whether slots may move for an even spread.
    pub may_move: bool,
}

/// Quality of a placement; less is better. Fields are compared in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Score {
    /// Number of copies that slots lack.
    pub missing: usize,
    /// Difference between the fullest and the emptiest node in slots led, per weight, in 1/1000.
    pub primary_spread: u64,
    /// The same difference for all copies.
    pub copy_spread: u64,
    /// Slots whose primary has changed.
    pub moved: usize,
}

/// Places every slot. Existing places are kept, and missing copies go to the emptiest nodes.
#[must_use]
pub fn place(problem: &Problem, previous: &Placement) -> Placement {
    let mut draft = Draft::new(problem, previous);
    draft.fill();
    if problem.may_move {
        draft.level_copies();
        draft.level_primaries();
    }
    draft.slots.iter().map(|nodes| nodes.iter().map(|node| problem.candidates[*node].node).collect()).collect()
}

/// The score of `placement`.
#[must_use]
pub fn score(problem: &Problem, previous: &Placement, placement: &Placement) -> Score {
    let copies = problem.copies.min(problem.candidates.len());
    let spread = |of: &dyn Fn(&[NodeId], NodeId) -> bool| {
        let share = |candidate: &Candidate| {
            let held = placement.iter().filter(|nodes| of(nodes, candidate.node)).count() as u64;
            held * 1000 / u64::from(candidate.weight.max(1))
        };
        let shares: Vec<u64> = problem.candidates.iter().map(share).collect();
        shares.iter().max().unwrap_or(&0) - shares.iter().min().unwrap_or(&0)
    };
    Score {
        missing: placement.iter().map(|nodes| copies.saturating_sub(nodes.len())).sum(),
        primary_spread: spread(&|nodes, node| nodes.first() == Some(&node)),
        copy_spread: spread(&|nodes, node| nodes.contains(&node)),
        moved: placement
            .iter()
            .zip(previous)
            .filter(|(now, then)| !then.is_empty() && now.first() != then.first())
            .count(),
    }
}

/// An unfinished placement. Nodes are positions in the list of candidates.
struct Draft<'a> {
    candidates: &'a [Candidate],
    copies: usize,
    slots: Vec<Vec<usize>>,
    /// Number of slots that each node leads.
    primaries: Vec<usize>,
    /// The slots on each node.
    held: Vec<BTreeSet<usize>>,
}

impl<'a> Draft<'a> {
    /// Starts with the places of `previous` that can be kept.
    fn new(problem: &'a Problem, previous: &Placement) -> Self {
        let candidates = &problem.candidates[..];
        let positions: BTreeMap<NodeId, usize> = candidates.iter().map(|of| of.node).zip(0..).collect();
        let mut draft = Self {
            candidates,
            copies: problem.copies.min(candidates.len()),
            slots: vec![Vec::new(); problem.slot_count],
            primaries: vec![0; candidates.len()],
            held: vec![BTreeSet::new(); candidates.len()],
        };
        for (slot, nodes) in previous.iter().enumerate().take(problem.slot_count) {
            for node in nodes.iter().filter_map(|node| positions.get(node)).take(draft.copies) {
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
            while self.slots[slot].len() < self.copies {
                let Some(node) = self.pick_node(slot) else { break };
                self.add(slot, node);
            }
        }
    }

    /// The best node for a further copy of a slot: in another zone, and with the fewest slots for its weight.
    fn pick_node(&self, slot: usize) -> Option<usize> {
        let taken = &self.slots[slot];
        (0..self.candidates.len()).filter(|node| !taken.contains(node)).min_by_key(|&node| {
            let of = &self.candidates[node];
            let weight = u64::from(of.weight.max(1));
            let count = if taken.is_empty() { self.primaries[node] } else { self.held[node].len() };
            let fullness = (self.share(node, count + 1), of.load * 1000 / weight, Reverse(weight));
            (!of.is_open, self.shares_zone(slot, node, node), fullness, of.node)
        })
    }

    fn share(&self, node: usize, count: usize) -> u64 {
        count as u64 * 1_000_000 / u64::from(self.candidates[node].weight.max(1))
    }

    /// Whether a copy of the slot other than `except` is in the zone of `node`.
    fn shares_zone(&self, slot: usize, node: usize, except: usize) -> bool {
        let zone = self.candidates[node].zone;
        zone.is_some() && self.slots[slot].iter().any(|other| *other != except && self.candidates[*other].zone == zone)
    }

    /// Moves copies into unused zones, then from full nodes to empty ones.
    fn level_copies(&mut self) {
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
            let open = self.candidates.iter().enumerate().filter(|(_, of)| of.is_open);
            let mut ranks: Vec<_> =
                open.map(|(node, of)| (self.share(node, self.held[node].len() + extra), of.node, node)).collect();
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

    /// Swaps primaries with their backups as long as this evens out the spread.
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

#[cfg(test)]
mod tests {
    use rand::{Rng, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    fn candidate(node: u64, weight: u32) -> Candidate {
        Candidate { node: NodeId(node), weight, load: 0, zone: None, is_open: true }
    }

    fn problem(nodes: &[(u64, u32)], slot_count: usize, copies: usize) -> Problem {
        let candidates = nodes.iter().map(|(node, weight)| candidate(*node, *weight)).collect();
        Problem { candidates, slot_count, copies, may_move: true }
    }

    fn primaries(placement: &Placement, node: u64) -> usize {
        placement.iter().filter(|nodes| nodes.first() == Some(&NodeId(node))).count()
    }

    #[test]
    fn slots_alternate_between_equal_nodes() {
        let placement = place(&problem(&[(4, 2), (5, 2), (6, 2)], 6, 1), &vec![]);
        let expected: Placement = [4, 5, 6, 4, 5, 6].map(|node| vec![NodeId(node)]).to_vec();
        assert_eq!(placement, expected);
    }

    #[test]
    fn a_node_with_more_shards_gets_more_slots() {
        let placement = place(&problem(&[(4, 1), (5, 3)], 16, 1), &vec![]);
        assert_eq!((primaries(&placement, 4), primaries(&placement, 5)), (4, 12));
    }

    #[test]
    fn slots_with_data_stay_when_a_node_comes() {
        let before = place(&problem(&[(4, 1), (5, 1)], 16, 1), &vec![]);
        let more = Problem { may_move: false, ..problem(&[(4, 1), (5, 1), (6, 1)], 16, 1) };
        assert_eq!(place(&more, &before), before);
        assert_eq!(primaries(&place(&Problem { may_move: true, ..more }, &before), 6), 5);
    }

    #[test]
    fn only_the_slots_of_a_lost_node_move() {
        let before = place(&problem(&[(4, 1), (5, 1), (6, 1)], 12, 1), &vec![]);
        let fewer = Problem { may_move: false, ..problem(&[(4, 1), (6, 1)], 12, 1) };
        let after = place(&fewer, &before);
        assert_eq!(score(&fewer, &before, &after).moved, 4);
        assert_eq!((primaries(&after, 4), primaries(&after, 6)), (6, 6));
    }

    #[test]
    fn without_nodes_every_slot_is_empty() {
        assert_eq!(place(&problem(&[], 2, 2), &vec![vec![NodeId(1)]]), vec![vec![]; 2]);
    }

    #[test]
    fn a_single_slot_goes_to_the_node_with_the_least_of_other_groups() {
        let mut problem = problem(&[(4, 1), (5, 1)], 1, 1);
        problem.candidates[0].load = 3;
        assert_eq!(place(&problem, &vec![]), vec![vec![NodeId(5)]]);
    }

    #[test]
    fn a_new_node_gets_its_share_of_copies_and_of_primaries() {
        let before = place(&problem(&[(4, 1), (5, 1), (6, 1)], 16, 2), &vec![]);
        let after = place(&problem(&[(4, 1), (5, 1), (6, 1), (7, 1)], 16, 2), &before);
        assert_eq!(after.iter().filter(|nodes| nodes.contains(&NodeId(7))).count(), 8);
        assert!((4..8).all(|node| (3..=5).contains(&primaries(&after, node))), "{after:?}");
    }

    #[test]
    fn copies_move_apart_when_nodes_get_zones() {
        let mut problem = problem(&[(4, 1), (5, 1), (6, 1), (7, 1)], 16, 2);
        let before = place(&problem, &vec![]);
        problem.candidates.iter_mut().for_each(|candidate| candidate.zone = Some(candidate.node.0 as usize / 2));
        assert!(place(&problem, &before).iter().all(|nodes| nodes[0].0 / 2 != nodes[1].0 / 2));
    }

    fn random_problem(random: &mut ChaCha8Rng) -> Problem {
        let nodes = random.random_range(0..9);
        let candidates = (0..nodes)
            .map(|node| Candidate {
                node: NodeId(node + 1),
                weight: random.random_range(1..9),
                load: random.random_range(0..50),
                zone: random.random_bool(0.7).then(|| random.random_range(0..3)),
                is_open: random.random_bool(0.9),
            })
            .collect();
        Problem {
            candidates,
            slot_count: 1 << random.random_range(0..7),
            copies: random.random_range(1..4),
            may_move: random.random_bool(0.5),
        }
    }

    #[test]
    fn every_seed_gives_a_whole_stable_and_even_placement() {
        for seed in 0..500 {
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            let first = random_problem(&mut random);
            let before = place(&first, &vec![]);
            let mut second = random_problem(&mut random);
            second.slot_count = first.slot_count;
            let after = place(&second, &before);

            let scored = score(&second, &before, &after);
            assert_eq!(scored.missing, 0, "seed {seed}");
            assert_eq!(place(&second, &after), after, "seed {seed}: not idempotent");
            for nodes in &after {
                let mut unique = nodes.clone();
                unique.sort();
                unique.dedup();
                assert_eq!(unique.len(), nodes.len(), "seed {seed}: a node twice");
            }
            if second.may_move && !second.candidates.is_empty() {
                // No single move can make the spread more even.
                assert!(Draft::new(&second, &after).pick_move().is_none(), "seed {seed}");
            }
            if !second.may_move {
                let survives =
                    |nodes: &Vec<NodeId>| nodes.first().is_some_and(|n| n.0 <= second.candidates.len() as u64);
                let kept =
                    before.iter().zip(&after).filter(|(then, _)| survives(then)).all(|(then, now)| then[0] == now[0]);
                assert!(kept, "seed {seed}: moved without need");
            }
        }
    }
}
