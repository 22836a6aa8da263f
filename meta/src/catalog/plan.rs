//! The leader's plan: where slots and chunks should be, and the next steps there. It is a pure function of the catalog
//! and of heartbeats, so a new leader goes on where the last one stopped.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_proto::catalog::{Chunk, Node, NodeState, PlacementGroup};
use meridian_proto::placement::{ChunkStep, PlacementCommand};
use meridian_proto::replicas::{LogPosition, ReplicaSet};
use meridian_proto::wire::MoveState;
use meridian_proto::{ChunkId, Epoch, GroupId, NodeId};

use super::Catalog;
use super::groups::{ShardLoads, accepts, candidates, is_plain_group, is_rotating, stays};
use crate::failover;
use crate::placement::{Placement, PlacementProblem, place};

/// The setting that exists while balancing is paused.
pub const BALANCING: &str = "meridian.balancing";
/// Most chunks that a node is asked to send or receive at a time. Repairs have as many places again.
const COPIES_PER_NODE_MAX: usize = 16;
/// Most steps in one entry: 4,096 x 20 bytes = 80 KiB.
const STEPS_MAX: usize = 4096;
/// Chunks by which the nodes of a table without a space key may always differ. Gaps in time cause such differences.
const UNEVEN_CHUNKS_MAX: usize = 2;

/// Facts that heartbeats bring to the leader, and that the catalog does not hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeartbeatFacts {
    /// The ends of the logs of suspects, with the epochs in which they were reported (R27).
    pub log_ends: BTreeMap<(ChunkId, NodeId), (Epoch, LogPosition)>,
    /// Nodes that have just come back. They are not promoted for the sake of balance, since they may fail again.
    pub unsteady: BTreeSet<NodeId>,
    /// Damaged replicas. No copy can be made of them.
    pub damaged: BTreeSet<(ChunkId, NodeId)>,
    /// Chunks whose writes keep waiting for the slow node (R61).
    pub held_up: BTreeSet<ChunkId>,
}

#[derive(Debug, Default)]
pub struct PlacementPlan {
    pub health: ReplicationHealth,
    /// Running and waiting moves, the most urgent first.
    pub moves: Vec<PlannedMove>,
    slots: Vec<(GroupId, Placement)>,
    steps: Vec<ChunkStep>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct ReplicationHealth {
    pub chunks: u64,
    pub under_replicated: u64,
    /// Chunks without a live primary.
    pub unavailable: u64,
    /// Number of chunks whose only sound replica is on a node.
    pub last_replicas: BTreeMap<NodeId, u64>,
}

/// A chunk whose in-sync replicas are not where they should be.
#[derive(Debug)]
pub struct PlannedMove {
    pub chunk: Arc<Chunk>,
    pub target: Vec<NodeId>,
    pub reason: MoveCause,
    pub state: MoveState,
    sound_count: usize,
}

/// Reasons for moves, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MoveCause {
    Repair,
    Drain,
    Slow,
    Manual,
    Balance,
}

impl MoveCause {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Repair => "repair",
            Self::Drain => "drain",
            Self::Slow => "slow",
            Self::Manual => "manual",
            Self::Balance => "balance",
        }
    }
}

impl PlacementPlan {
    /// The commands that are due now.
    #[must_use]
    pub fn into_commands(self) -> Vec<PlacementCommand> {
        let slots = self.slots.into_iter().map(|(group, slots)| PlacementCommand::PlaceSlots { group, slots });
        slots.chain(self.steps.chunks(STEPS_MAX).map(|steps| PlacementCommand::Steer(steps.to_vec()))).collect()
    }
}

impl Catalog {
    #[must_use]
    pub fn is_balancing_paused(&self) -> bool {
        self.setting(BALANCING).is_some()
    }

    /// Makes a plan in one pass over all chunks. Without `may_balance` it only repairs, drains, and avoids a slow node.
    #[must_use]
    pub fn plan(&self, heard: &HeartbeatFacts, may_balance: bool) -> PlacementPlan {
        let mut chunks: BTreeMap<GroupId, Vec<&Arc<Chunk>>> = BTreeMap::new();
        for chunk in self.chunks.values().filter(|chunk| !self.is_being_restored(&self.tables[&chunk.table])) {
            chunks.entry(self.tables[&chunk.table].group_at(chunk.range.start)).or_default().push(chunk);
        }
        let mut planner = Planner {
            catalog: self,
            heard,
            may_balance,
            slow: self.slow_node(),
            loads: self.loads(None),
            plan: PlacementPlan::default(),
        };
        for group in self.groups.values() {
            planner.plan_group(group, &chunks.remove(&group.id).unwrap_or_default());
        }
        // 0.2.0 kept a dropped chunk for a backup even if its only node was removed.
        let dropped = self.dropping.values().filter(|chunk| self.nodes.contains_key(&chunk.primary));
        dropped.for_each(|chunk| planner.plan_primary(chunk));
        planner.start_moves();
        planner.plan
    }
}

struct Planner<'a> {
    catalog: &'a Catalog,
    heard: &'a HeartbeatFacts,
    may_balance: bool,
    slow: Option<NodeId>,
    loads: ShardLoads,
    plan: PlacementPlan,
}

impl Planner<'_> {
    fn plan_group(&mut self, group: &PlacementGroup, chunks: &[&Arc<Chunk>]) {
        let staying: Vec<NodeId> =
            self.catalog.data_nodes().filter(|node| stays(group, node)).map(|node| node.id).collect();
        let factor = usize::from(group.replication_factor);
        let replicas = if is_plain_group(group) { factor.min(staying.len().max(1)) } else { factor };
        let (slots, homes) = if is_rotating(group) {
            (vec![staying], self.place_chunks(group, chunks))
        } else {
            let slots = place(&self.problem(group, &group.slots), &group.slots);
            (slots.clone(), slots)
        };
        let is_well = |node: &NodeId| accepts(group, self.node(*node)) && self.slow != Some(*node);
        let is_whole = |home: &Vec<NodeId>| home.len() == replicas && home.iter().all(is_well);
        let whole: Vec<bool> = homes.iter().map(is_whole).collect();
        for (number, chunk) in chunks.iter().enumerate() {
            let at = if is_rotating(group) { number } else { chunk.slot.0 as usize };
            let is_at_home = whole[at] && chunk.wanted == homes[at] && chunk.is_placed();
            if is_at_home && chunk.primary == chunk.wanted[0] && chunk.suspects.is_empty() {
                self.plan.health.count(&chunk.in_sync, chunk.primary, replicas);
            } else {
                self.plan_chunk(group, chunk, &homes[at], replicas);
            }
        }
        if slots != group.slots {
            // Without this, all plain tables of a drained node would go to the same one.
            self.loads.add(group, &slots);
            self.plan.slots.push((group.id, slots));
        }
    }

    fn problem(&self, group: &PlacementGroup, current: &Placement) -> PlacementProblem {
        let holders: BTreeSet<NodeId> = current.iter().flatten().copied().collect();
        let nodes = self
            .catalog
            .data_nodes()
            .filter(|node| accepts(group, node) || (keeps(group, node) && holders.contains(&node.id)));
        PlacementProblem {
            candidates: candidates(group, nodes, &self.loads, |node| accepts(group, node)),
            slot_count: current.len(),
            replicas: group.replication_factor.into(),
            may_move: self.may_balance,
        }
    }

    /// Places the chunks of a table without a space key, each like a slot. Chunks that were moved by hand stay.
    fn place_chunks(&self, group: &PlacementGroup, chunks: &[&Arc<Chunk>]) -> Placement {
        let current: Placement =
            chunks.iter().filter(|chunk| chunk.operation.is_none()).map(|chunk| chunk.wanted.clone()).collect();
        let mut problem = self.problem(group, &current);
        // New chunks go to the nodes in turn, whatever their shards.
        problem.candidates.iter_mut().for_each(|candidate| candidate.weight = 1);
        let mut counts: BTreeMap<NodeId, usize> =
            problem.candidates.iter().map(|candidate| (candidate.node, 0)).collect();
        for node in current.iter().flatten() {
            counts.entry(*node).and_modify(|count| *count += 1);
        }
        let (least, most) = (counts.values().min().unwrap_or(&0), counts.values().max().unwrap_or(&0));
        let has_zones = problem.replicas > 1 && problem.candidates.iter().any(|candidate| candidate.zone.is_some());
        problem.may_move &= has_zones || most - least > UNEVEN_CHUNKS_MAX;
        let mut placed = place(&problem, &current).into_iter();
        let home = |chunk: &&Arc<Chunk>| match chunk.operation {
            Some(_) => chunk.wanted.clone(),
            None => placed.next().unwrap_or_default(),
        };
        chunks.iter().map(home).collect()
    }

    fn plan_chunk(&mut self, group: &PlacementGroup, chunk: &Arc<Chunk>, home: &[NodeId], replicas: usize) {
        let sound: Vec<NodeId> = self.catalog.sound_replicas(chunk).collect();
        self.plan.health.count(&sound, chunk.primary, replicas);
        let mut staying = sound.iter().filter(|node| !self.catalog.is_stopping(**node));
        // The other replicas will be gone in a moment.
        if let (Some(last), None, 2..) = (staying.next(), staying.next(), sound.len()) {
            *self.plan.health.last_replicas.entry(*last).or_default() += 1;
        }
        self.plan_primary(chunk);
        if !sound.contains(&chunk.primary) {
            return;
        }
        let mut target = self.pick_target(group, chunk, home, replicas);
        if self.avoids_slow(chunk) && self.slow.is_some_and(|slow| target.contains(&slow)) {
            self.catalog.replace_slow(group, chunk.slot, &mut target, Some(chunk));

            // Two stand-ins would otherwise change places with each plan.
            if target.len() == chunk.wanted.len() && target.iter().all(|node| chunk.wanted.contains(node)) {
                target.clone_from(&chunk.wanted);
            }
        }
        // A spared replica is no move. It would take the places of repairs for as long as its node is slow.
        if target == chunk.wanted && (chunk.is_placed() || self.lacks_only_spared(chunk)) {
            return;
        }
        let reason = if sound.len() < replicas {
            MoveCause::Repair
        } else if chunk.nodes().any(|node| !stays(group, self.node(node))) {
            MoveCause::Drain
        } else if self.slow.is_some_and(|slow| chunk.lists(slow) && !target.contains(&slow)) {
            MoveCause::Slow
        } else if chunk.operation.is_some() {
            MoveCause::Manual
        } else {
            MoveCause::Balance
        };
        let state = self.state_of_move(chunk, &target);
        self.plan.moves.push(PlannedMove { chunk: Arc::clone(chunk), target, reason, state, sound_count: sound.len() });
    }

    /// Whether another node should have the chunk in place of the slow one. A chunk without writes stays there.
    fn avoids_slow(&self, chunk: &Chunk) -> bool {
        let Some(slow) = self.slow else { return false };
        let is_held_up = self.heard.held_up.contains(&chunk.id) && chunk.operation.is_none();
        !chunk.wanted.contains(&slow) || (is_held_up && !self.can_spare(chunk, slow))
    }

    fn lacks_only_spared(&self, chunk: &Chunk) -> bool {
        let Some(slow) = self.slow else { return false };
        chunk.wanted.iter().all(|node| *node == slow || chunk.in_sync.contains(node)) && self.can_spare(chunk, slow)
    }

    fn can_spare(&self, chunk: &Chunk, slow: NodeId) -> bool {
        let in_sync_min = self.catalog.tables[&chunk.table].in_sync_min.into();
        self.catalog.can_spare(&ReplicaSet { in_sync_min, ..chunk.replicas() }, slow)
    }

    fn state_of_move(&self, chunk: &Chunk, target: &[NodeId]) -> MoveState {
        let needs_copy = target.iter().any(|node| !chunk.in_sync.contains(node));
        if needs_copy && self.heard.damaged.contains(&(chunk.id, chunk.primary)) {
            MoveState::Blocked
        } else if target == chunk.wanted && target.iter().all(|node| self.catalog.lives(*node)) {
            MoveState::Running
        } else {
            MoveState::Waiting
        }
    }

    /// The nodes on which a chunk should be, the preferred primary first. `home` has those of its slot.
    fn pick_target(&self, group: &PlacementGroup, chunk: &Chunk, home: &[NodeId], replicas: usize) -> Vec<NodeId> {
        let count = if chunk.operation.is_some() { replicas.max(chunk.wanted.len()) } else { replicas };
        let is_kept = |id: &&NodeId| {
            let node = self.node(**id);
            let cannot_catch_up = node.flags.is_lost || (node.flags.is_full && chunk.lagging.contains(id));
            chunk.lists(node.id) && stays(group, node) && !cannot_catch_up
        };
        let mut target = Vec::with_capacity(count);
        if self.may_balance && chunk.operation.is_none() {
            fill(&mut target, count, home.iter().filter(|node| is_kept(node) || accepts(group, self.node(**node))));
        }
        fill(&mut target, count, chunk.wanted.iter().chain(&chunk.in_sync).filter(is_kept));
        self.catalog.add_replicas(group, &mut target, replicas, home);
        self.catalog.add_spare_replicas(group, &mut target, replicas, chunk.slot);
        // Without a better node, a replica stays on a draining one, or waits for a lost one.
        fill(&mut target, replicas, chunk.in_sync.iter().chain(&chunk.wanted).filter(|node| group.is_attached(**node)));
        if target.len() < replicas {
            // A detached node keeps its replica while its successor is down. Only a forced detach has no successor.
            let attached = self.catalog.data_nodes().filter(|node| group.is_attached(node.id)).count();
            fill(&mut target, replicas.min(attached), chunk.in_sync.iter());
        }
        if target.is_empty() { chunk.wanted.clone() } else { target }
    }

    /// Replaces a primary that is dead, suspect or moved away, or else one with a better in-sync replica.
    fn plan_primary(&mut self, chunk: &Chunk) {
        let end = |node: &NodeId| match self.heard.log_ends.get(&(chunk.id, *node)) {
            _ if chunk.in_sync.len() == 1 || !chunk.suspects.contains(node) => Some((*node, LogPosition::default())),
            Some((epoch, end)) if *epoch == chunk.epoch => Some((*node, *end)),
            _ => None,
        };
        let live = chunk.in_sync.iter().filter(|node| self.catalog.lives(**node)).filter_map(end).collect();
        let promoted = failover::promote(&chunk.replicas(), &live).map(|next| next.primary);
        if let Some(primary) = self.pick_better_primary(chunk).or(promoted) {
            self.plan.steps.push(ChunkStep {
                chunk: chunk.id,
                epoch: chunk.epoch,
                primary,
                wanted: chunk.wanted.clone(),
            });
        }
    }

    fn pick_better_primary(&self, chunk: &Chunk) -> Option<NodeId> {
        let is_fit = |id: NodeId| {
            let Node { state, flags, .. } = self.node(id);
            let is_sound = chunk.in_sync.contains(&id) && !chunk.suspects.contains(&id);
            is_sound && *state == NodeState::Live && !flags.is_full && !flags.is_unavailable
        };
        // R42: a stopping primary picks the moment itself, when no transaction has locks in the chunk.
        let may_lead = |id: &NodeId| is_fit(*id) && (*id == chunk.primary || !self.catalog.is_stopping(*id));
        let is_slow = |id: &NodeId| self.slow == Some(*id);
        // R61: a slow node leads only if no other one can.
        let best = chunk.wanted.iter().copied().filter(may_lead).min_by_key(is_slow)?;
        if best == chunk.primary {
            return None;
        }

        let is_calm = self.may_balance && chunk.lagging.iter().all(is_slow) && !self.heard.unsteady.contains(&best);
        (is_calm || !is_fit(chunk.primary) || is_slow(&chunk.primary)).then_some(best)
    }

    /// Starts waiting moves, the most endangered chunks first, as far as their nodes have room.
    fn start_moves(&mut self) {
        let PlacementPlan { moves, steps, .. } = &mut self.plan;
        moves.sort_by_key(|planned| (planned.reason, planned.sound_count, planned.chunk.id));
        let mut busy: BTreeMap<(NodeId, bool), usize> = BTreeMap::new();
        for end in moves.iter().filter(|planned| planned.state == MoveState::Running).flat_map(PlannedMove::ends) {
            *busy.entry(end).or_default() += 1;
        }
        for waiting in
            moves.iter().filter(|planned| planned.state == MoveState::Waiting && planned.target != planned.chunk.wanted)
        {
            let ends = waiting.ends();
            if ends.iter().all(|end| busy.get(end).is_none_or(|count| *count < COPIES_PER_NODE_MAX)) {
                ends.into_iter().for_each(|end| *busy.entry(end).or_default() += 1);
                let Chunk { id: chunk, epoch, primary, .. } = *waiting.chunk;
                steps.push(ChunkStep { chunk, epoch, primary, wanted: waiting.target.clone() });
            }
        }
    }

    fn node(&self, id: NodeId) -> &Node {
        &self.catalog.nodes[&id]
    }
}

impl PlannedMove {
    /// The nodes that send or receive files for this move, each with whether it is a repair.
    fn ends(&self) -> Vec<(NodeId, bool)> {
        let mut nodes: Vec<NodeId> =
            self.target.iter().copied().filter(|node| !self.chunk.in_sync.contains(node)).collect();
        if !nodes.is_empty() {
            nodes.push(self.chunk.primary);
        }
        nodes.into_iter().map(|node| (node, self.reason == MoveCause::Repair)).collect()
    }
}

impl ReplicationHealth {
    fn count(&mut self, sound: &[NodeId], primary: NodeId, replicas: usize) {
        self.chunks += 1;
        self.under_replicated += u64::from(sound.len() < replicas);
        self.unavailable += u64::from(!sound.contains(&primary));
        if let [last] = sound {
            *self.last_replicas.entry(*last).or_default() += 1;
        }
    }
}

/// Whether a node keeps its slots. A lost node keeps those with one replica, since nothing could replace them.
fn keeps(group: &PlacementGroup, node: &Node) -> bool {
    stays(group, node) && (!node.flags.is_lost || group.replication_factor == 1)
}

fn fill<'a>(nodes: &mut Vec<NodeId>, count: usize, offered: impl Iterator<Item = &'a NodeId>) {
    for node in offered {
        if nodes.len() < count && !nodes.contains(node) {
            nodes.push(*node);
        }
    }
}
