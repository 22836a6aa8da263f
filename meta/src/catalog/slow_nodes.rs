//! The slow node, and how chunks avoid it (R61). No chunk has fewer replicas or zones for its sake.

use meridian_proto::catalog::{Chunk, Node, PlacementFlags, PlacementGroup};
use meridian_proto::replicas::{ReplicaSet, zone_count};
use meridian_proto::{ChunkId, NodeId, Slot};

use super::Catalog;
use super::groups::{accepts, stays};

impl Catalog {
    pub(super) fn slow_node(&self) -> Option<NodeId> {
        self.data_nodes().find(|node| node.flags.is_slow).map(|node| node.id)
    }

    pub(super) fn set_slow(&mut self, id: NodeId, is_slow: bool) {
        if self.nodes[&id].flags.is_slow == is_slow {
            return;
        }
        if is_slow && let Some(other) = self.slow_node() {
            self.set_slow(other, false);
        }

        let node = Node::clone(&self.nodes[&id]);
        self.put_node(Node { flags: PlacementFlags { is_slow, ..node.flags.clone() }, ..node });

        // A primary learns at the start of an epoch which replica it may spare.
        let concerned = self.chunks_on(id).filter(|chunk| chunk.primary != id && chunk.nodes().count() > 2);
        for chunk in concerned.map(|chunk| chunk.id).collect::<Vec<ChunkId>>() {
            self.change_replicas(chunk, |_, set| Some(ReplicaSet { epoch: set.epoch.next(), ..set }));
        }
    }

    pub(super) fn can_spare(&self, set: &ReplicaSet, slow: NodeId) -> bool {
        set.can_spare(slow, |node| self.zone_of(node))
    }

    /// Gives the slow node's place among `nodes` to another node, if one can take it. The nodes that an existing
    /// chunk wants go first. Otherwise the chunks of a slot get the same one.
    pub(super) fn replace_slow(&self, group: &PlacementGroup, slot: Slot, nodes: &mut [NodeId], chunk: Option<&Chunk>) {
        let Some(place) = nodes.iter().position(|node| self.nodes[node].flags.is_slow) else { return };
        let slow = nodes[place];
        let zones_with = |stand_in: NodeId| {
            zone_count(nodes.iter().map(|node| self.zone_of(if *node == slow { stand_in } else { *node })))
        };
        // A full or blocked node takes no further chunks, but keeps those that it has.
        let keeps =
            |node: &NodeId| chunk.is_some_and(|chunk| chunk.in_sync.contains(node)) && stays(group, &self.nodes[node]);
        let fits = |node: &NodeId| {
            let may_hold = accepts(group, &self.nodes[node]) || keeps(node);
            may_hold && !nodes.contains(node) && zones_with(*node) >= zones_with(slow)
        };

        let preferred: &[NodeId] = chunk.map_or(&[], |chunk| &chunk.wanted);
        let spares = || self.spare_nodes(group, slot).into_iter().find(fits);
        if let Some(stand_in) = preferred.iter().copied().find(fits).or_else(spares) {
            nodes[place] = stand_in;
        }
    }

    /// Keeps the writes of a new chunk from waiting for the slow node.
    pub(super) fn avoid_slow(&self, group: &PlacementGroup, slot: Slot, nodes: &mut [NodeId], in_sync_min: usize) {
        let Some(slow) = nodes.iter().copied().find(|node| self.nodes[node].flags.is_slow) else { return };
        let set = ReplicaSet {
            primary: self.pick_first_primary(nodes),
            in_sync: nodes.to_vec(),
            wanted: nodes.to_vec(),
            in_sync_min,
            ..ReplicaSet::default()
        };
        if !self.can_spare(&set, slow) {
            self.replace_slow(group, slot, nodes, None);
        }
    }

    /// The primary of a new chunk on these nodes.
    pub(super) fn pick_first_primary(&self, nodes: &[NodeId]) -> NodeId {
        nodes.iter().copied().find(|node| !self.nodes[node].flags.is_slow).unwrap_or(nodes[0])
    }

    fn zone_of(&self, node: NodeId) -> &str {
        &self.nodes[&node].flags.zone
    }
}
