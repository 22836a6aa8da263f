//! The leader's background work. It judges by heartbeats which nodes are alive, and brings access nodes into the group
//! and out of it. When another member should lead instead, it stops sending, so that the others elect one
//! ([`step_down`]). It also repairs and balances the replicas of chunks ([`steering`]), and starts due jobs ([`jobs`]).
//! [`slow_nodes`] marks a data node that answers far later than the others.

pub mod chunks_ahead;
mod jobs;
mod slow_nodes;
mod step_down;
mod slots;
mod steering;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use meridian_proto::catalog::{Node, NodeRole, NodeState};
use meridian_proto::command::MetaCommand;
use meridian_proto::pace::AnswerTimes;
use meridian_proto::placement::PlacementCommand;
use meridian_proto::{CatalogVersion, Incarnation, NodeId, wire};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{info, warn};

use crate::catalog::CommandProposal;
use crate::raft::{Leadership, RaftFailure, RaftGroup, RaftMembership};
use crate::slowness::SlowLimits;

/// Default pause between a node's heartbeats to the leader.
pub const HEARTBEAT: Duration = Duration::from_millis(500);
/// Default silence after which a node counts as dead.
pub const DEAD_AFTER: Duration = Duration::from_secs(2);
/// Default time for which a dead data node keeps its replicas. A restart of its process takes less.
pub const REPAIR_AFTER: Duration = Duration::from_secs(60);
/// Interval of the leader's checks. It is shorter if nodes count as dead sooner.
const TICK: Duration = Duration::from_millis(250);
/// Longest wait for one of the leader's own proposals.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// Most entries that a learner may lack when it becomes a voter.
const CAUGHT_UP_ENTRIES: u64 = 64;
/// Free disk space above which another member is preferred to a leader with a full disk.
const HANDOVER_BYTES_MIN: u64 = 64 << 20;

/// The last heartbeat of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub at: Instant,
    /// Whether this was a heartbeat. Otherwise it is only the time from which the leader has waited for one.
    pub was_heard: bool,
    pub incarnation: Incarnation,
    pub catalog_version: CatalogVersion,
    pub disk_free_bytes: u64,
    pub disk_used_bytes: u64,
}

impl Heartbeat {
    /// Free space of the node's disk. A file system that reports no size does not count as full.
    pub(crate) fn usable_bytes(&self) -> u64 {
        if self.disk_free_bytes == 0 && self.disk_used_bytes == 0 { u64::MAX } else { self.disk_free_bytes }
    }
}

/// The last heartbeats of all nodes, as reported to this leader.
#[derive(Debug, Default)]
pub struct ObservedNodes {
    heartbeats: Mutex<BTreeMap<NodeId, Heartbeat>>,
    reports: Mutex<BTreeMap<NodeId, wire::NodeReport>>,
    /// When each data node last answered a call to its address.
    answers: Mutex<BTreeMap<NodeId, Instant>>,
    /// How long those calls took.
    answer_times: Mutex<AnswerTimes>,
    /// The process of each data node that takes connections at the node's address.
    reached: Mutex<BTreeMap<NodeId, Incarnation>>,
    /// The answers to the next heartbeats of data nodes.
    orders: Mutex<BTreeMap<NodeId, wire::GiveBack>>,
}

impl ObservedNodes {
    pub fn note(&self, node: NodeId, heartbeat: Heartbeat) {
        self.heartbeats().insert(node, heartbeat);
    }

    #[must_use]
    pub fn heartbeat(&self, node: NodeId) -> Option<Heartbeat> {
        self.heartbeats().get(&node).filter(|heartbeat| heartbeat.was_heard).copied()
    }

    /// The last heartbeat of each node, with its report on chunks.
    pub fn reports(&self) -> MutexGuard<'_, BTreeMap<NodeId, wire::NodeReport>> {
        self.reports.lock()
    }

    pub fn take_order(&self, node: NodeId) -> Option<wire::GiveBack> {
        self.orders().remove(&node)
    }

    fn orders(&self) -> MutexGuard<'_, BTreeMap<NodeId, wire::GiveBack>> {
        self.orders.lock()
    }

    pub fn note_answer(&self, node: NodeId) {
        self.answers.lock().insert(node, Instant::now());
    }

    pub fn answer_times(&self) -> MutexGuard<'_, AnswerTimes> {
        self.answer_times.lock()
    }

    pub fn note_reached(&self, node: NodeId, incarnation: Incarnation, is_reached: bool) {
        let mut reached = self.reached.lock();
        match reached.get(&node) {
            Some(later) if *later > incarnation => None,
            _ if is_reached => reached.insert(node, incarnation),
            _ => reached.remove(&node),
        };
    }

    #[must_use]
    pub fn is_reached(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.reached.lock().get(&node) == Some(&incarnation)
    }

    /// Whether a data node other than `node` has answered a call within this time.
    #[must_use]
    pub fn has_other_answer(&self, node: NodeId, within: Duration) -> bool {
        let answers = self.answers.lock();
        answers.iter().any(|(other, at)| *other != node && at.elapsed() < within)
    }

    fn clear(&self) {
        self.reports().clear();
        self.orders().clear();
        self.heartbeats().clear();
    }

    fn heartbeats(&self) -> MutexGuard<'_, BTreeMap<NodeId, Heartbeat>> {
        self.heartbeats.lock()
    }
}

/// Nodes whose state changes between live and dead, judged by their heartbeats. A process that has just become known
/// gets the full time.
fn liveness_changes(
    now: Instant,
    dead_after: Duration,
    nodes: &[Node],
    heartbeats: &mut BTreeMap<NodeId, Heartbeat>,
) -> Vec<(NodeId, NodeState)> {
    let mut changes = Vec::new();
    for node in nodes.iter().filter(|node| node.incarnation > Incarnation(0)) {
        let waiting = Heartbeat {
            at: now,
            was_heard: false,
            incarnation: node.incarnation,
            catalog_version: CatalogVersion(0),
            disk_free_bytes: 0,
            disk_used_bytes: 0,
        };
        let heartbeat = heartbeats.entry(node.id).or_insert(waiting);
        // A heartbeat of an earlier process does not count for the current one.
        if heartbeat.incarnation < node.incarnation {
            *heartbeat = waiting;
        }
        let is_silent = now.duration_since(heartbeat.at) > dead_after;
        match node.state {
            NodeState::Live if is_silent => changes.push((node.id, NodeState::Dead)),
            // The last heartbeats of a stopped process are recent, but only a new start brings the node back.
            NodeState::Dead if node.flags.is_stopping => {}
            NodeState::Dead if !is_silent && heartbeat.was_heard && heartbeat.incarnation == node.incarnation => {
                changes.push((node.id, NodeState::Live));
            }
            _ => {}
        }
    }
    changes
}

/// One step that brings the membership of the group closer to the access nodes in the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
enum MembershipStep {
    AddLearner(NodeId, String),
    SetVoters(BTreeSet<u64>),
    RemoveLearner(NodeId),
    /// Removes a node from the catalog that is no longer in the group.
    RemoveNode(NodeId),
}

fn next_step(
    access: &[Node],
    membership: &RaftMembership,
    last_index: u64,
    voters_max: usize,
) -> Option<MembershipStep> {
    let stays = |id: u64| access.iter().any(|node| node.id.0 == id && node.state != NodeState::Draining);
    let is_caught_up =
        |id: &u64| membership.matched.get(id).is_some_and(|matched| matched + CAUGHT_UP_ENTRIES >= last_index);
    let lives = |id: &u64| access.iter().any(|node| node.id.0 == *id && node.state == NodeState::Live);
    let promotable = membership.learners.iter().filter(|id| lives(id) && is_caught_up(id));

    let mut voters: BTreeSet<u64> = membership.voters.iter().copied().filter(|id| stays(*id)).collect();
    if voters.len() < voters_max
        && let Some(learner) = promotable.min_by_key(|id| zones::voters_in_zone_of(**id, access, &voters))
    {
        voters.insert(*learner);
    }
    // A change that an earlier leader left half done is completed by requesting it again.
    if !voters.is_empty() && (voters != membership.voters || membership.is_changing) {
        return Some(MembershipStep::SetVoters(voters));
    }
    if let Some(id) = membership.learners.iter().find(|id| !stays(**id)) {
        return Some(MembershipStep::RemoveLearner(NodeId(*id)));
    }
    let is_member = |id: NodeId| membership.voters.contains(&id.0) || membership.learners.contains(&id.0);
    let outside = access.iter().find(|node| !is_member(node.id))?;
    Some(match outside.state {
        NodeState::Draining => MembershipStep::RemoveNode(outside.id),
        NodeState::Live | NodeState::Dead => MembershipStep::AddLearner(outside.id, outside.address.clone()),
    })
}

/// A step towards voters in different zones, for a group that has no other step to take.
fn spreading_step(
    group: &RaftGroup,
    observed: &ObservedNodes,
    access: &[Node],
    voters_max: usize,
    dead_after: Duration,
) -> Option<MembershipStep> {
    let (membership, last_index) = (group.membership(), group.last_index());
    let is_healthy = |node: &&Node| {
        let is_heard = observed.heartbeat(node.id).is_some_and(|heartbeat| heartbeat.at.elapsed() <= dead_after / 2);
        let is_caught_up =
            membership.matched.get(&node.id.0).is_some_and(|matched| matched + CAUGHT_UP_ENTRIES >= last_index);
        node.state == NodeState::Live && !node.flags.is_stopping && is_heard && is_caught_up
    };
    let healthy = access.iter().filter(is_healthy).map(|node| node.id.0).collect();
    zones::pick_voters(access, &membership.voters, &healthy, group.node().0, voters_max).map(MembershipStep::SetVoters)
}

/// Runs as long as the member does. It acts only while the member leads.
pub async fn run(
    group: RaftGroup,
    observed: Arc<ObservedNodes>,
    voters_max: usize,
    dead_after: Duration,
    repair_after: Duration,
    slow_limits: SlowLimits,
) {
    // All run concurrently. A proposal without an answer must not keep the leader from noticing that it has lost its
    // quorum.
    let holding = step_down::hold(&group, || is_unfit(&group, &observed, dead_after));
    tokio::join!(
        holding,
        jobs::run(&group, &observed, dead_after),
        reconcile_nodes(&group, &observed, voters_max, dead_after),
        slow_nodes::run(&group, &observed, slow_limits),
        steering::run(&group, &observed, repair_after)
    );
}

/// Judges nodes, and brings the membership of the group closer to the access nodes in the catalog.
async fn reconcile_nodes(group: &RaftGroup, observed: &ObservedNodes, voters_max: usize, dead_after: Duration) {
    let mut ticks = tokio::time::interval(TICK.min(dead_after / 4));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut leadership: Option<Leadership> = None;
    let (mut listening_since, mut ticked_at) = (Instant::now(), Instant::now());
    loop {
        ticks.tick().await;
        let pause = std::mem::replace(&mut ticked_at, Instant::now()).elapsed();
        // A leader that was absent or stood still has missed heartbeats. The silence of nodes then says nothing.
        let is_absent = group.is_paused() || !group.is_undoubted_leader();
        if is_absent || pause > dead_after * 3 / 4 {
            listening_since = Instant::now();
        }
        let now_leadership = group.leadership();
        if now_leadership != leadership {
            leadership = now_leadership;
            observed.clear();
        }
        if leadership.is_none() || is_absent {
            continue;
        }
        let nodes: Vec<Node> = group.read(|state| state.catalog.nodes().map(|node| Node::clone(node)).collect());
        let mut changes = liveness_changes(Instant::now(), dead_after, &nodes, &mut observed.heartbeats());
        changes.retain(|(_, state)| *state != NodeState::Dead || listening_since.elapsed() > dead_after);
        let is_late =
            |id: &NodeId| observed.heartbeat(*id).is_none_or(|heartbeat| heartbeat.at.elapsed() > dead_after / 2);
        let doubtful = nodes.iter().map(|node| node.id).filter(is_late).collect();
        log_liveness(&nodes, &changes, dead_after);
        record(group, changes, doubtful).await;
        let access: Vec<Node> = nodes.into_iter().filter(|node| node.role == NodeRole::Access).collect();
        let step = next_step(&access, &group.membership(), group.last_index(), voters_max);
        if let Some(step) = step.or_else(|| spreading_step(group, observed, &access, voters_max, dead_after)) {
            take(group, step).await;
        }
    }
}

fn log_liveness(nodes: &[Node], changes: &[(NodeId, NodeState)], dead_after: Duration) {
    for &(id, state) in changes {
        let Some(node) = nodes.iter().find(|node| node.id == id) else { continue };
        let role = if node.role == NodeRole::Access { "access" } else { "data" };
        if state == NodeState::Dead {
            let seconds = dead_after.as_secs_f64();
            info!(node = %id, state = state.name(), "{role} node {} is down: no heartbeat for {seconds} s", node.name);
        } else {
            info!(node = %id, state = state.name(), "{role} node {} is {}", node.name, state.name());
        }
    }
}

/// Records the judged states. All nodes that died make one entry, which also fails over their chunks.
async fn record(group: &RaftGroup, changes: Vec<(NodeId, NodeState)>, doubtful: Vec<NodeId>) {
    let mut nodes = Vec::new();
    for (node, state) in changes {
        match state {
            NodeState::Dead => nodes.push(node),
            _ => attempt(group, MetaCommand::SetNodeState { node, state }).await,
        }
    }
    if !nodes.is_empty() {
        attempt(group, MetaCommand::Placement(PlacementCommand::LoseNodes { nodes, doubtful })).await;
    }
}

/// Whether this leader's disk is full while another voter has space and nearly all entries.
fn is_unfit(group: &RaftGroup, observed: &ObservedNodes, dead_after: Duration) -> bool {
    if group.leadership().is_none() || !group.is_short_of_space() {
        return false;
    }
    let now = Instant::now();
    let (membership, last_index) = (group.membership(), group.last_index());
    let can_lead = |heartbeat: &Heartbeat| {
        let is_heard = heartbeat.was_heard && now.duration_since(heartbeat.at) <= dead_after;
        is_heard && heartbeat.usable_bytes() >= HANDOVER_BYTES_MIN
    };
    let heartbeats = observed.heartbeats();
    others_caught_up(&membership, group.node(), last_index).any(|node| heartbeats.get(&node).is_some_and(can_lead))
}

/// Voters other than `own` that lack at most [`CAUGHT_UP_ENTRIES`] entries.
fn others_caught_up(membership: &RaftMembership, own: NodeId, last_index: u64) -> impl Iterator<Item = NodeId> {
    let others = membership.voters.iter().filter(move |id| **id != own.0);
    let is_caught_up =
        move |id: &&u64| membership.matched.get(id).is_some_and(|matched| matched + CAUGHT_UP_ENTRIES >= last_index);
    others.filter(is_caught_up).map(|id| NodeId(*id))
}

async fn take(group: &RaftGroup, step: MembershipStep) {
    info!(?step, "changing the membership of the meta group");
    let taken = async {
        match &step {
            MembershipStep::AddLearner(node, address) => group.add_learner(*node, address).await,
            MembershipStep::SetVoters(voters) => group.set_voters(voters.clone()).await,
            MembershipStep::RemoveLearner(node) => group.remove_learner(*node).await,
            MembershipStep::RemoveNode(node) => {
                attempt(group, MetaCommand::RemoveNode { node: *node }).await;
                Ok(())
            }
        }
    };
    let late = RaftFailure::Unavailable("no quorum in time".to_owned());
    if let Err(failure) = tokio::time::timeout(STEP_TIMEOUT, taken).await.unwrap_or(Err(late)) {
        // The next tick tries again, from the membership at that time.
        warn!(?step, ?failure, "could not change the membership of the meta group");
    }
}

async fn attempt(group: &RaftGroup, command: MetaCommand) {
    let proposal = CommandProposal::once(command);
    match tokio::time::timeout(STEP_TIMEOUT, group.propose(&proposal)).await {
        Ok(Ok((answer, _))) => {
            if let Err(rejection) = answer.outcome {
                warn!(command = ?proposal.command, %rejection, "the leader's own command was rejected");
            }
        }
        Ok(Err(failure)) => warn!(command = ?proposal.command, ?failure, "the leader's own command failed"),
        Err(_) => warn!(command = ?proposal.command, "the leader's own command got no quorum in time"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u64, state: NodeState) -> Node {
        Node {
            id: NodeId(id),
            role: NodeRole::Access,
            address: format!("a:{id}"),
            sql_address: None,
            name: format!("an{id}"),
            incarnation: Incarnation(1),
            shards: 0,
            state,
            flags: Default::default(),
            release: Default::default(),
        }
    }

    fn members(voters: &[u64], learners: &[u64], matched: u64) -> RaftMembership {
        RaftMembership {
            voters: voters.iter().copied().collect(),
            learners: learners.iter().copied().collect(),
            matched: voters.iter().chain(learners).map(|id| (*id, matched)).collect(),
            is_changing: false,
        }
    }

    fn live(ids: &[u64]) -> Vec<Node> {
        ids.iter().map(|id| node(*id, NodeState::Live)).collect()
    }

    #[test]
    fn learner_becomes_voter_after_catching_up() {
        let access = live(&[1, 2]);
        let step = |membership: &RaftMembership| next_step(&access, membership, 500, 3);
        assert_eq!(step(&members(&[1], &[], 500)), Some(MembershipStep::AddLearner(NodeId(2), "a:2".into())));
        assert_eq!(step(&members(&[1], &[2], 100)), None);
        assert_eq!(step(&members(&[1], &[2], 490)), Some(MembershipStep::SetVoters([1, 2].into())));
        assert_eq!(step(&members(&[1, 2], &[], 500)), None);
    }

    #[test]
    fn further_access_nodes_stay_learners_until_a_voter_leaves() {
        let mut access = live(&[1, 2, 3, 4]);
        let membership = members(&[1, 2, 3], &[4], 10);
        assert_eq!(next_step(&access, &membership, 10, 3), None);
        access[1].state = NodeState::Draining;
        assert_eq!(next_step(&access, &membership, 10, 3), Some(MembershipStep::SetVoters([1, 3, 4].into())));
    }

    #[test]
    fn a_leaving_node_is_demoted_then_removed() {
        let access = [node(1, NodeState::Live), node(2, NodeState::Draining)];
        let step = |membership: &RaftMembership| next_step(&access, membership, 10, 3);
        assert_eq!(step(&members(&[1, 2], &[], 10)), Some(MembershipStep::SetVoters([1].into())));
        assert_eq!(step(&members(&[1], &[2], 10)), Some(MembershipStep::RemoveLearner(NodeId(2))));
        assert_eq!(step(&members(&[1], &[], 10)), Some(MembershipStep::RemoveNode(NodeId(2))));
    }

    #[test]
    fn the_last_voter_leaves_only_when_a_learner_can_follow() {
        let access = [node(1, NodeState::Draining), node(2, NodeState::Live)];
        let step = |matched| next_step(&access, &members(&[1], &[2], matched), 500, 3);
        assert_eq!(step(10), None);
        assert_eq!(step(500), Some(MembershipStep::SetVoters([2].into())));
    }

    #[test]
    fn a_vote_moves_to_an_empty_zone_in_two_steps_and_only_among_healthy_members() {
        let mut access = live(&[1, 2, 3, 4, 5]);
        access.iter_mut().zip(["a", "a", "b", "b", "c"]).for_each(|(node, zone)| node.flags.zone = zone.into());
        let pick = |voters: &[u64], healthy: &[u64]| {
            let [voters, healthy] = [voters, healthy].map(|ids| ids.iter().copied().collect::<BTreeSet<_>>());
            zones::pick_voters(&access, &voters, &healthy, 2, 3)
        };
        assert_eq!(pick(&[1, 2, 3], &[1, 2, 3, 4, 5]), Some([1, 2, 3, 5].into()));
        assert_eq!(pick(&[1, 2, 3, 5], &[1, 2, 3, 4, 5]), Some([2, 3, 5].into()));
        assert_eq!(pick(&[2, 3, 5], &[1, 2, 3, 4, 5]), None);
        assert_eq!(pick(&[1, 2, 3], &[1, 2, 3, 4]), None);
        assert_eq!(pick(&[1, 2, 3], &[1, 2, 4, 5]), None);
        assert_eq!(
            next_step(&access, &members(&[1, 3], &[2, 4, 5], 10), 10, 3),
            Some(MembershipStep::SetVoters([1, 3, 5].into()))
        );
    }

    #[test]
    fn a_half_done_change_is_finished() {
        let membership = RaftMembership { is_changing: true, ..members(&[1, 2], &[], 10) };
        assert_eq!(next_step(&live(&[1, 2]), &membership, 10, 3), Some(MembershipStep::SetVoters([1, 2].into())));
    }

    #[test]
    fn liveness_follows_heartbeats_of_the_current_process() {
        let start = Instant::now();
        let mut heartbeats = BTreeMap::new();
        let mut nodes = live(&[5]);
        let judge =
            |now, nodes: &[Node], heartbeats: &mut BTreeMap<_, _>| liveness_changes(now, DEAD_AFTER, nodes, heartbeats);
        assert_eq!(judge(start, &nodes, &mut heartbeats), []);
        assert_eq!(judge(start + DEAD_AFTER, &nodes, &mut heartbeats), []);
        let late = start + DEAD_AFTER + TICK;
        assert_eq!(judge(late, &nodes, &mut heartbeats), [(NodeId(5), NodeState::Dead)]);
        nodes[0].state = NodeState::Dead;
        assert_eq!(judge(late, &nodes, &mut heartbeats), []);
        let mut heard = Heartbeat { at: late, was_heard: true, incarnation: Incarnation(0), ..heartbeats[&NodeId(5)] };
        heartbeats.insert(NodeId(5), heard);
        assert_eq!(judge(late, &nodes, &mut heartbeats), [], "an earlier process was heard");
        heard.incarnation = Incarnation(1);
        heartbeats.insert(NodeId(5), heard);
        assert_eq!(judge(late, &nodes, &mut heartbeats), [(NodeId(5), NodeState::Live)]);
    }

    #[test]
    fn the_heartbeat_timeout_is_configurable() {
        let start = Instant::now();
        for dead_after in [Duration::from_millis(200), Duration::from_secs(60)] {
            let mut heartbeats = BTreeMap::new();
            assert_eq!(liveness_changes(start, dead_after, &live(&[5]), &mut heartbeats), []);
            assert_eq!(liveness_changes(start + dead_after, dead_after, &live(&[5]), &mut heartbeats), []);
            let late = start + dead_after + Duration::from_millis(1);
            assert_eq!(
                liveness_changes(late, dead_after, &live(&[5]), &mut heartbeats),
                [(NodeId(5), NodeState::Dead)]
            );
        }
    }

    #[test]
    fn only_voters_that_have_caught_up_can_take_over() {
        let others = |matched| {
            let membership = members(&[1, 2, 3], &[4], matched);
            others_caught_up(&membership, NodeId(1), 500).collect::<Vec<_>>()
        };
        assert_eq!(others(490), [NodeId(2), NodeId(3)]);
        assert_eq!(others(100), []);
    }

    #[test]
    fn a_node_that_never_started_is_not_judged() {
        let never = Node { incarnation: Incarnation(0), ..node(5, NodeState::Dead) };
        assert_eq!(liveness_changes(Instant::now(), DEAD_AFTER, &[never], &mut BTreeMap::new()), []);
    }
}
