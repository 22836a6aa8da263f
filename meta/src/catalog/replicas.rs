//! Applies the decisions of [`failover`] to chunks. Dropped chunks take part, since others may need their decisions.

use std::collections::{BTreeMap, BTreeSet};

use meridian_proto::catalog::{Chunk, Node, NodeRole, NodeState};
use meridian_proto::placement::ChunkStep;
use meridian_proto::replicas::{InSyncProposal, LogEnd, LogPosition, ReplicaSet};
use meridian_proto::sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;
use meridian_proto::{ChunkId, NodeId, Rejection};

use super::Catalog;
use crate::failover;

impl Catalog {
    pub(super) fn grant_proposals(&mut self, node: NodeId, proposals: &[(ChunkId, InSyncProposal)]) {
        for (chunk, proposal) in proposals.iter().filter(|(_, proposal)| is_set(&proposal.in_sync)) {
            self.change_replicas(*chunk, |catalog, set| {
                // R42: a lagging replica that has stopped may still look caught up, and writes would wait for it.
                let mut proposal = proposal.clone();
                proposal.in_sync.retain(|other| set.in_sync.contains(other) || !catalog.is_stopping(*other));
                failover::grant(&set, node, &proposal)
            });
        }
    }

    /// Raises the epochs of all chunks on a node, in one entry (R3).
    pub(super) fn restart_replicas(&mut self, node: NodeId, end: LogEnd) {
        self.change_replicas_on(node, |catalog, set| Some(catalog.with_primary(failover::restart(&set, node, end)?)));
    }

    pub(super) fn lose_nodes(&mut self, nodes: &[NodeId], doubtful: &[NodeId]) {
        for id in nodes {
            if let Some(node) = self.nodes.get(id).filter(|node| node.state == NodeState::Live) {
                let mut node = Node { state: NodeState::Dead, ..Node::clone(node) };
                // R42: an access node that fell silent during its stop may still have sessions.
                node.flags.is_stopping &= node.role == NodeRole::Data;
                self.put_node(node);
            }
        }
        for node in nodes {
            self.change_replicas_on(*node, |catalog, set| {
                let set = catalog.with_primary(set);
                let shrunk = failover::shrink(&set, |node| !catalog.lives(node));
                Some(shrunk.filter(|shrunk| !doubtful.contains(&shrunk.primary)).unwrap_or(set))
            });
        }
    }

    pub(super) fn discard_replica(&mut self, id: ChunkId, node: NodeId) -> Result<(), Rejection> {
        let chunk = self.any_chunk(id).ok_or(Rejection::Dropping(id))?;
        if chunk.in_sync.contains(&node) && self.sound_replicas(chunk).all(|sound| sound == node) {
            return Err(Rejection::catalog(
                OBJECT_NOT_IN_PREREQUISITE_STATE,
                format!("chunk {id} has no other live in-sync replica"),
            ));
        }
        self.change_replicas(id, |catalog, set| {
            Some(catalog.with_primary(failover::restart(&set, node, LogEnd::Lost)?))
        });
        Ok(())
    }

    /// Takes a node out of all its chunks. Each of them must have another in-sync replica.
    pub(super) fn evict_replicas(&mut self, node: NodeId) {
        self.change_replicas_on(node, |catalog, mut set| {
            for nodes in [&mut set.in_sync, &mut set.lagging, &mut set.suspects, &mut set.wanted] {
                nodes.retain(|other| *other != node);
            }
            // A move to the node is called off, so that the source keeps its replica.
            set.wanted = set.in_sync.iter().chain(&set.lagging).copied().collect();
            if set.primary == node {
                set.primary = *set.in_sync.first()?;
            }
            set.epoch = set.epoch.next();
            Some(catalog.with_primary(set))
        });
    }

    pub(super) fn steer(&mut self, step: ChunkStep) {
        if !is_set(&step.wanted) || step.wanted.iter().any(|node| self.data_node(*node).is_err()) {
            return;
        }
        self.change_replicas(step.chunk, |_, set| {
            if set.epoch != step.epoch || !set.in_sync.contains(&step.primary) {
                return None;
            }
            let mut next = failover::intend(&set, step.wanted).unwrap_or(set);
            next.suspects.retain(|node| *node != step.primary);
            Some(ReplicaSet { epoch: step.epoch.next(), primary: step.primary, ..next })
        });
    }

    /// Replaces a primary that cannot lead. A choice between suspects needs their logs, so the leader's plan makes it.
    fn with_primary(&self, set: ReplicaSet) -> ReplicaSet {
        let is_fit = |node: &&NodeId| self.lives(**node) && (set.in_sync.len() == 1 || !set.suspects.contains(node));
        let live: BTreeMap<_, _> =
            set.in_sync.iter().filter(is_fit).map(|node| (*node, LogPosition::default())).collect();
        failover::promote(&set, &live).unwrap_or(set)
    }

    pub(super) fn lives(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.state == NodeState::Live)
    }

    /// The live nodes that surely have all acknowledged records of a chunk.
    pub(super) fn sound_replicas<'a>(&'a self, chunk: &'a Chunk) -> impl Iterator<Item = NodeId> + 'a {
        chunk.in_sync.iter().copied().filter(|node| self.lives(*node) && !chunk.suspects.contains(node))
    }

    fn change_replicas_on(&mut self, node: NodeId, decide: impl Fn(&Self, ReplicaSet) -> Option<ReplicaSet>) {
        let chunks: Vec<ChunkId> = self.chunks_on(node).map(|chunk| chunk.id).collect();
        chunks.into_iter().for_each(|chunk| self.change_replicas(chunk, &decide));
    }

    /// Stores the replica set that `decide` makes of a chunk's, if it has a new epoch.
    pub(super) fn change_replicas(
        &mut self,
        id: ChunkId,
        decide: impl FnOnce(&Self, ReplicaSet) -> Option<ReplicaSet>,
    ) {
        let Some(chunk) = self.any_chunk(id) else { return };
        let Some(next) = decide(self, chunk.replicas()).filter(|next| next.epoch != chunk.epoch) else { return };
        let ReplicaSet { epoch, primary, in_sync, lagging, suspects, wanted, .. } = next;
        self.put_chunk(Chunk { epoch, primary, in_sync, lagging, suspects, wanted, ..Chunk::clone(chunk) });
    }
}

fn is_set(nodes: &[NodeId]) -> bool {
    nodes.iter().collect::<BTreeSet<_>>().len() == nodes.len()
}
