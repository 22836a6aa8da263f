//! Handovers (R42). A node gives chunks to other in-sync replicas. A stopping node then leaves their in-sync sets.

use meridian_proto::catalog::{Node, NodeState, PlacementFlags};
use meridian_proto::placement::{HandOver, HandoverReason};
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::{ChunkId, NodeId};

use super::Catalog;
use crate::failover;

impl Catalog {
    pub(super) fn hand_over(&mut self, request: &HandOver) {
        let Some(node) = self.nodes.get(&request.node).filter(|node| node.incarnation == request.incarnation) else {
            return;
        };
        let node = Node { flags: PlacementFlags { is_stopping: true, ..node.flags.clone() }, ..Node::clone(node) };
        if request.occasion != HandoverReason::Balance && !self.is_stopping(node.id) {
            self.put_node(node.clone());
        }
        request.chunks.iter().for_each(|chunk| self.promote_successor(request, *chunk));
        if request.occasion != HandoverReason::Stopped {
            return;
        }
        for chunk in self.chunks_on(node.id).map(|chunk| chunk.id).collect::<Vec<_>>() {
            self.promote_successor(request, chunk);
            self.change_replicas(chunk, |catalog, set| {
                failover::shrink(&set, |other| other == request.node)
                    .filter(|_| catalog.may_succeed(request, &set, set.primary))
            });
        }
        // Calls for a last replica are repeated until its node counts as dead, so a quick restart goes unnoticed.
        if node.state == NodeState::Live && !self.chunks_on(node.id).any(|chunk| chunk.in_sync.contains(&node.id)) {
            self.put_node(Node { state: NodeState::Dead, ..node });
        }
    }

    pub(super) fn is_stopping(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.flags.is_stopping)
    }

    fn promote_successor(&mut self, request: &HandOver, chunk: ChunkId) {
        self.change_replicas(chunk, |catalog, set| {
            let mut candidates = set.wanted.iter().chain(&set.in_sync).copied();
            let primary =
                candidates.find(|node| set.primary == request.node && catalog.may_succeed(request, &set, *node))?;
            Some(ReplicaSet { epoch: set.epoch.next(), primary, ..set })
        });
    }

    fn may_succeed(&self, request: &HandOver, set: &ReplicaSet, node: NodeId) -> bool {
        let is_sound = set.in_sync.contains(&node) && !set.suspects.contains(&node);
        is_sound && request.peers.contains(&node) && self.lives(node) && !self.is_stopping(node)
    }
}
