//! Evens out primaries over shards and nodes. Primaries only change roles with other replicas, so no data moves.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use super::draft::PlacementDraft;

impl PlacementDraft<'_> {
    /// Returns whether any primary has changed.
    pub(super) fn level_primaries(&mut self) -> bool {
        let mut has_changed = false;
        while self.replica_count > 1 && (self.promote_replicas() || self.promote_along_chains()) {
            has_changed = true;
        }
        has_changed
    }

    fn promote_replicas(&mut self) -> bool {
        let mut has_changed = false;
        for slot in 0..self.slots.len() {
            let Some((&primary, replicas)) = self.slots[slot].split_first() else { continue };
            let rank = |node: usize, less: usize| {
                (self.primaries_beside(slot, node) - less, self.share(node, self.nodes[node].primary_count - less))
            };
            let open = replicas.iter().copied().filter(|node| self.candidates[*node].is_open);
            if let Some(replica) =
                open.min_by_key(|node| rank(*node, 0)).filter(|node| rank(*node, 0) < rank(primary, 1))
            {
                self.promote(slot, replica);
                has_changed = true;
            }
        }
        has_changed
    }

    /// A full shard may have no slot in common with an empty one. Shards between them then pass a primary on.
    fn promote_along_chains(&mut self) -> bool {
        let open = || self.open.iter().flat_map(|node| self.nodes[*node].shards.clone());
        let count = |shard: usize| self.shards[shard].primary_count;
        let least = open().map(count).min().unwrap_or(0);
        let mut sources: Vec<usize> = open().filter(|shard| count(*shard) > least + 1).collect();
        sources.sort_by_key(|shard| Reverse(count(*shard)));
        let (mut is_dead_end, mut has_changed) = (vec![false; self.shards.len()], false);
        for source in sources {
            for (slot, replica) in self.find_chain(source, &mut is_dead_end) {
                self.promote(slot, replica);
                has_changed = true;
            }
        }
        has_changed
    }

    /// The shortest chain of (slot, replica) from a shard to one with at least two primaries less; empty without one. A
    /// failed search marks its shards, since a search from a shard that is no fuller would fail there too.
    fn find_chain(&self, source: usize, is_dead_end: &mut [bool]) -> Vec<(usize, usize)> {
        let (mut links, mut queue) = (BTreeMap::from([(source, None)]), VecDeque::from([source]));
        while let Some(shard) = queue.pop_front() {
            for (slot, replica) in self.successors(shard) {
                let next = self.shard_of(slot, replica);
                if is_dead_end[next] || links.contains_key(&next) {
                    continue;
                }
                links.insert(next, Some((slot, replica)));
                if self.shards[next].primary_count + 1 < self.shards[source].primary_count {
                    let before = |&(slot, _): &(usize, usize)| links[&self.shard_of(slot, self.slots[slot][0])];
                    return std::iter::successors(Some((slot, replica)), before).collect();
                }
                queue.push_back(next);
            }
        }
        links.into_keys().for_each(|shard| is_dead_end[shard] = true);
        Vec::new()
    }

    /// The (slot, replica) pairs by which a shard can give up a primary.
    fn successors(&self, shard: usize) -> impl Iterator<Item = (usize, usize)> {
        let slots = self.shards[shard].slots.iter().copied();
        let led = slots.filter(move |&slot| self.shard_of(slot, self.slots[slot][0]) == shard);
        let pairs = led.flat_map(|slot| self.slots[slot][1..].iter().map(move |replica| (slot, *replica)));
        pairs.filter(|(_, replica)| self.candidates[*replica].is_open)
    }
}
