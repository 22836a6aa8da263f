//! Gives slots their replicas, and evens the replicas out over zones, shards and nodes.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use super::draft::{CHOICES_MAX, PlacementDraft};

/// The replicas that may move.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MovableReplicas {
    /// Replicas that the previous placement lacks.
    New,
    All,
}

impl PlacementDraft<'_> {
    pub(super) fn fill(&mut self) {
        for slot in 0..self.slots.len() {
            while self.slots[slot].len() < self.replica_count {
                let Some(node) = self.pick_node(slot) else { break };
                self.add(slot, node);
            }
        }
    }

    /// The best node for a further replica: in another zone, with the emptiest shard, and with the fewest common slots.
    fn pick_node(&self, slot: usize) -> Option<usize> {
        let (taken, mut best, mut equals) = (&self.slots[slot], (true, true, usize::MAX), Vec::new());
        for (node, candidate) in self.candidates.iter().enumerate() {
            let rank = (!candidate.is_open, self.shares_zone(slot, node, node), self.replicas_beside(slot, node));
            if rank <= best && !taken.contains(&node) {
                if rank < best {
                    equals.clear();
                }
                best = rank;
                equals.push(node);
            }
        }
        equals.into_iter().min_by_key(|&node| {
            let (candidate, weight) = (&self.candidates[node], self.nodes[node].shards.len());
            let primaries = if taken.is_empty() { self.primaries_beside(slot, node) } else { 0 };
            let in_group = (primaries, self.crowding(slot, None, node), self.fullness(node));
            (
                in_group,
                self.share(node, candidate.load as usize),
                candidate.shard_loads.get(slot % weight),
                Reverse(weight),
                candidate.node,
            )
        })
    }

    /// Moves replicas that share a zone into unused zones. Returns whether any has moved.
    pub(super) fn spread_over_zones(&mut self) -> bool {
        let zones: BTreeSet<Option<usize>> = self.open.iter().map(|node| self.candidates[*node].zone).collect();
        let mut has_moved = false;
        for slot in 0..self.slots.len() {
            while let Some((source, target)) = self.pick_other_zone(slot, &zones) {
                self.replace(slot, source, target);
                has_moved = true;
            }
        }
        has_moved
    }

    fn pick_other_zone(&self, slot: usize, zones: &BTreeSet<Option<usize>>) -> Option<(usize, usize)> {
        let (nodes, is_open) = (&self.slots[slot], |node: usize| self.candidates[node].is_open);
        let same_zone = nodes.iter().copied().filter(|&node| is_open(node) && self.shares_zone(slot, node, node));
        let source = same_zone.max_by_key(|&node| self.replicas_beside(slot, node))?;
        // With more replicas than zones every slot gets here, so it must not cost a search of all nodes.
        zones.iter().find(|zone| zone.is_none() || nodes.iter().all(|node| self.candidates[*node].zone != **zone))?;
        let target = self.pick_node(slot).filter(|&node| is_open(node) && !self.shares_zone(slot, node, node))?;
        Some((source, target))
    }

    /// Evens out shards, or else nodes. Returns whether any replica has moved.
    pub(super) fn level_replicas(&mut self, movable: MovableReplicas) -> bool {
        self.level_shards(movable) || self.level_nodes(movable)
    }

    /// The fullest shards give first. Otherwise a shard could give one replica away and get another one later.
    fn level_shards(&mut self, movable: MovableReplicas) -> bool {
        let (mut above, mut has_moved) = (usize::MAX, false);
        loop {
            let counts = self.sources(movable).flat_map(|node| self.shard_counts(node));
            let Some(level) = counts.filter(|count| *count < above).max() else { return has_moved };
            let has_room = |node: &usize| self.shard_counts(*node).any(|count| count + 1 < level);
            let targets: Vec<usize> = self.open.iter().copied().filter(has_room).collect();
            if targets.is_empty() {
                return has_moved;
            }
            has_moved |= self.lower_shards(level, &targets, movable);
            above = level;
        }
    }

    /// Takes one replica from each shard that has `level` replicas, always from the fullest node first.
    fn lower_shards(&mut self, level: usize, targets: &[usize], movable: MovableReplicas) -> bool {
        let first = |node: usize| (self.fullness(node), node, self.nodes[node].shards.start);
        let (mut queue, mut has_moved): (BinaryHeap<_>, _) = (self.sources(movable).map(first).collect(), false);
        while let Some((_, source, from)) = queue.pop() {
            let mut full = (from..self.nodes[source].shards.end).filter(|at| self.shards[*at].slots.len() == level);
            let found = full.find_map(|shard| Some((shard, self.pick_move(source, shard, targets, 2, movable)?)));
            if let Some((shard, (slot, target))) = found {
                self.replace(slot, source, target);
                queue.push((self.fullness(source), source, shard + 1));
                has_moved = true;
            }
        }
        has_moved
    }

    /// Shards may differ by one replica. This keeps the fuller ones from gathering on some of the nodes.
    fn level_nodes(&mut self, movable: MovableReplicas) -> bool {
        let entry = |draft: &Self, node: usize| (draft.fullness_after_giving(node), node);
        let mut queue: BinaryHeap<_> = self.sources(movable).map(|node| entry(self, node)).collect();
        let mut has_moved = false;
        while let Some((_, source)) = queue.pop() {
            let after = self.fullness_after_giving(source);
            let mut targets: Vec<usize> =
                self.open.iter().copied().filter(|node| self.fullness(*node) < after).collect();
            if targets.is_empty() {
                break;
            }
            targets.sort_by_key(|node| self.fullness(*node));
            let to = |target: &[usize]| {
                self.nodes[source].shards.clone().find_map(|shard| self.pick_move(source, shard, target, 1, movable))
            };
            if let Some((slot, target)) = targets.chunks(1).find_map(to) {
                self.replace(slot, source, target);
                queue.push(entry(self, source));
                has_moved = true;
            }
        }
        has_moved
    }

    /// The best (slot, target) for a move from a shard to one that has at least `gap` fewer replicas.
    fn pick_move(
        &self,
        source: usize,
        shard: usize,
        targets: &[usize],
        gap: usize,
        movable: MovableReplicas,
    ) -> Option<(usize, usize)> {
        let (held, mut choices) = (&self.shards[shard].slots, Vec::new());
        for &slot in held.iter().rev().filter(|slot| movable == MovableReplicas::All || self.is_new(**slot, source)) {
            for &target in targets {
                let count = self.replicas_beside(slot, target);
                if count + gap <= held.len() && self.can_move(slot, source, target) {
                    let cost = i8::from(self.is_new(slot, target)) - i8::from(self.is_new(slot, source));
                    let rank = (count, cost, self.crowding(slot, Some(source), target), self.fullness(target));
                    choices.push((rank, Reverse(slot), target));
                }
            }
            if choices.len() >= CHOICES_MAX {
                break;
            }
        }
        choices.into_iter().min().map(|(_, Reverse(slot), target)| (slot, target))
    }

    /// The nodes with a replica that may move.
    fn sources(&self, movable: MovableReplicas) -> impl Iterator<Item = usize> {
        self.open.iter().copied().filter(move |node| match movable {
            MovableReplicas::New => self.nodes[*node].new_count > 0,
            MovableReplicas::All => self.nodes[*node].replica_count > 0,
        })
    }

    fn shard_counts(&self, node: usize) -> impl Iterator<Item = usize> {
        self.shards[self.nodes[node].shards.clone()].iter().map(|shard| shard.slots.len())
    }

    fn fullness(&self, node: usize) -> i64 {
        self.share(node, self.nodes[node].replica_count)
    }

    fn fullness_after_giving(&self, node: usize) -> i64 {
        self.share(node, self.nodes[node].replica_count - 1)
    }
}
