//! Orderly stops (R42). A node that stops gives its chunks to their backups, and then leaves their in-sync sets.

use meridian_proto::catalog::{Node, NodeState, Standing};
use meridian_proto::placement::Stop;
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::{ChunkId, NodeId};

use super::Catalog;
use crate::failover;

impl Catalog {
    pub(super) fn stop_node(&mut self, stop: &Stop) {
        let Some(node) = self.nodes.get(&stop.node).filter(|node| node.incarnation == stop.incarnation) else { return };
        let node = Node { standing: Standing { is_stopping: true, ..node.standing.clone() }, ..Node::clone(node) };
        if !self.is_stopping(node.id) {
            self.put_node(node.clone());
        }
        stop.chunks.iter().for_each(|chunk| self.hand_over(stop, *chunk));
        if !stop.is_last {
            return;
        }
        for chunk in self.chunks_on(node.id).map(|chunk| chunk.id).collect::<Vec<_>>() {
            self.hand_over(stop, chunk);
            self.change_replicas(chunk, |catalog, set| {
                failover::shrink(&set, |other| other == stop.node)
                    .filter(|_| catalog.may_succeed(stop, &set, set.primary))
            });
        }
        // Calls for a last copy are repeated until its node counts as dead, so a quick restart goes unnoticed.
        if node.state == NodeState::Live && !self.chunks_on(node.id).any(|chunk| chunk.in_sync.contains(&node.id)) {
            self.put_node(Node { state: NodeState::Dead, ..node });
        }
    }

    pub(super) fn is_stopping(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.standing.is_stopping)
    }

    fn hand_over(&mut self, stop: &Stop, chunk: ChunkId) {
        self.change_replicas(chunk, |catalog, set| {
            let mut candidates = set.wanted.iter().chain(&set.in_sync).copied();
            let primary = candidates.find(|node| set.primary == stop.node && catalog.may_succeed(stop, &set, *node))?;
            Some(ReplicaSet { epoch: set.epoch.next(), primary, ..set })
        });
    }

    fn may_succeed(&self, stop: &Stop, set: &ReplicaSet, node: NodeId) -> bool {
        let is_sound = set.in_sync.contains(&node) && !set.suspects.contains(&node);
        is_sound && stop.peers.contains(&node) && self.lives(node) && !self.is_stopping(node)
    }
}
