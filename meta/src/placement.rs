//! Decides which nodes hold the slots of a placement group. It is a pure function of the nodes and the slots' current
//! places. It is idempotent: its own result is not changed again.
//!
//! A slot's number fixes its shard on each node, so only the choice of nodes can even out the shards. The aims are, in
//! order: replicas in different zones, equal replicas on all shards, then on all nodes, many partners for each node,
//! and equal primaries. Each step gains in one aim and loses in no earlier one, so the steps come to an end.
//!
//! Replays of the catalog's log call [`place`]. Other results therefore need a new value of the catalog's setting
//! `meridian.placement`, and this rule must then stay, as [`by_node`] does.

pub mod by_node;
mod draft;
mod replicas;
mod partners;
mod primaries;
#[cfg(test)]
mod tests;

use draft::PlacementDraft;
use meridian_proto::NodeId;
use replicas::MovableReplicas;

/// Nodes of each slot, primary first.
pub type Placement = Vec<Vec<NodeId>>;

/// A node that can take slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CandidateNode {
    pub node: NodeId,
    /// Number of the node's shards. Slots that are equal modulo this number lie on one shard of the node.
    pub weight: u32,
    /// Slots of other groups on the node. They decide between nodes that are equal within the group.
    pub load: u64,
    /// The part of `load` on each shard, beginning with the shard of slot 0.
    pub shard_loads: Vec<u64>,
    /// Number of the node's zone, if it has one. The replicas of a slot lie in as many zones as possible.
    pub zone: Option<usize>,
    /// A closed node keeps its slots, and gets others only if no open node can take them.
    pub is_open: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementProblem {
    pub candidates: Vec<CandidateNode>,
    pub slot_count: usize,
    /// Wanted nodes per slot. With fewer candidates, every slot is on all of them.
    pub replicas: usize,
    /// Whether slots may move for an even spread.
    pub may_move: bool,
}

/// Places every slot. Missing replicas go to the emptiest shards. Existing ones move only if the problem allows it.
#[must_use]
pub fn place(problem: &PlacementProblem, previous: &Placement) -> Placement {
    let mut draft = PlacementDraft::new(problem, previous);
    draft.fill();
    while draft.level_replicas(MovableReplicas::New) || (problem.may_move && improve(&mut draft)) {}
    draft.into_placement()
}

/// Works on the first aim that can gain, and returns whether there was one.
fn improve(draft: &mut PlacementDraft) -> bool {
    draft.spread_over_zones()
        || draft.level_replicas(MovableReplicas::All)
        || draft.mix_partners()
        || draft.level_primaries()
}
