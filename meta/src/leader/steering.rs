//! Carries out the catalog's plan for the replicas of chunks, and notes which data nodes are lost or full.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_proto::catalog::{Node, NodeRole, NodeState};
use meridian_proto::command::MetaCommand;
use meridian_proto::placement::{ChunkStep, NodeChange, PlacementCommand};
use meridian_proto::release::ClusterVersion;
use meridian_proto::replicas::LogPosition;
use meridian_proto::{CatalogVersion, ChunkId, Epoch, Incarnation, Lsn, NodeId, wire};
use tokio::time::Instant;
use tracing::{debug, error, info};

use super::slots::SlotDriver;
use super::{ObservedNodes, TICK, attempt};
use crate::catalog::Catalog;
use crate::catalog::plan::HeartbeatFacts;
use crate::raft::RaftGroup;

/// Time for which a node must have been alive before it is made a primary again.
const STEADY_AFTER: Duration = Duration::from_secs(5);
/// Time that a primary gets to hand a chunk over by itself. Then the leader takes it, with or without locks.
const GIVE_BACK_WAIT: Duration = Duration::from_secs(10);
/// Pause after a plan, in multiples of the time that it took. A large catalog then takes a fifth of a core at most.
const PAUSE_FACTOR: u32 = 4;
/// Multiple of `repair_after` for a node that was stopped on purpose. It usually returns, after a reboot at worst.
const STOPPED_FACTOR: u32 = 10;

/// Runs as long as the member does. It acts only while the member leads.
pub async fn run(group: &RaftGroup, observed: &ObservedNodes, repair_after: Duration) {
    let mut steering = PlacementDriver::default();
    loop {
        tokio::time::sleep(TICK.max(std::mem::take(&mut steering.planning_time) * PAUSE_FACTOR)).await;
        if group.leadership().is_none() || group.is_paused() {
            steering = PlacementDriver::default();
            continue;
        }
        // The founder's join sets the version of a new cluster, and fails if that has the oldest one already.
        if group.read(|state| state.catalog.nodes().next().is_none()) {
            continue;
        }
        if group.read(|state| state.catalog.cluster_version()) == ClusterVersion::NONE {
            attempt(group, MetaCommand::RaiseVersion(ClusterVersion::FIRST)).await;
        }
        if !group.read(|state| state.catalog.places_by_shard()) {
            attempt(group, Catalog::place_by_shard()).await;
        }
        let nodes: Vec<Arc<Node>> = group.read(|state| state.catalog.nodes().cloned().collect());
        let (heard, changes) = steering.listen(&nodes, observed, repair_after);
        for (node, change) in changes {
            let event = match change {
                NodeChange::Full(true) => "has a full disk",
                NodeChange::Full(false) => "has disk space again",
                _ => "is lost: its replicas will be rebuilt on other nodes",
            };
            let name = nodes.iter().find(|known| known.id == node).map_or("", |known| known.name.as_str());
            info!(%node, "data node {name} {event}");
            attempt(group, MetaCommand::Placement(PlacementCommand::AlterNode { node, change })).await;
        }
        steering.slots.follow_load(group, observed).await;
        let mut commands = steering.plan(group, heard).await;
        let orders = group.read(|state| steering.pick_orders(&state.catalog, &mut commands));
        *observed.orders() = orders;
        for command in commands {
            debug!(?command, "placement");
            attempt(group, MetaCommand::Placement(command)).await;
        }
    }
}

#[derive(Default)]
struct PlacementDriver {
    /// The process and state of each data node, and when this leader first saw them.
    since: BTreeMap<NodeId, ((Incarnation, NodeState), Instant)>,
    /// The input of the last plan, if that had nothing to do.
    idle_at: Option<(CatalogVersion, HeartbeatFacts)>,
    planning_time: Duration,
    slots: SlotDriver,
    /// Chunks that their primaries were asked to give back, with the time of the first order.
    requested_at: BTreeMap<ChunkId, Instant>,
}

impl PlacementDriver {
    fn listen(
        &mut self,
        nodes: &[Arc<Node>],
        observed: &ObservedNodes,
        repair_after: Duration,
    ) -> (HeartbeatFacts, Vec<(NodeId, NodeChange)>) {
        let (mut heard, mut changes, reports) = (HeartbeatFacts::default(), Vec::new(), observed.reports());
        // An outage of all data nodes does not count. Otherwise the first ones back would copy the others' chunks.
        if nodes.iter().all(|node| node.role != NodeRole::Data || node.state == NodeState::Dead) {
            self.since.clear();
        }
        for node in nodes.iter().filter(|node| node.role == NodeRole::Data) {
            let age = self.age_of_state(node);
            if age < STEADY_AFTER {
                heard.unsteady.insert(node.id);
            }
            let patience = repair_after.saturating_mul(if node.flags.is_stopping { STOPPED_FACTOR } else { 1 });
            if node.state == NodeState::Dead && age >= patience && !node.flags.is_lost {
                changes.push((node.id, NodeChange::Lost(true)));
            }
            let Some(report) = reports.get(&node.id).filter(|report| report.incarnation == node.incarnation.0) else {
                continue;
            };
            if report.is_full != node.flags.is_full {
                changes.push((node.id, NodeChange::Full(report.is_full)));
            }
            heard.damaged.extend(
                report.damaged.iter().filter(|copy| !copy.is_in_tier).map(|copy| (ChunkId(copy.chunk), node.id)),
            );
            heard.held_up.extend(report.held_up_chunks.iter().copied().map(ChunkId));
            for log in &report.log_ends {
                let end = LogPosition { epoch: Epoch(log.end_epoch), lsn: Lsn(log.end_lsn) };
                heard.log_ends.insert((ChunkId(log.chunk), node.id), (Epoch(log.epoch), end));
            }
        }
        (heard, changes)
    }

    /// Turns the steps that only even out the primaries into orders. A primary knows when its chunk has no locks (R42).
    fn pick_orders(
        &mut self,
        catalog: &Catalog,
        commands: &mut Vec<PlacementCommand>,
    ) -> BTreeMap<NodeId, wire::GiveBack> {
        let (mut orders, before) = (BTreeMap::<NodeId, wire::GiveBack>::new(), std::mem::take(&mut self.requested_at));
        let mut is_urgent = |step: &ChunkStep| {
            let Some(primary) = replaced_for_balance(catalog, step) else { return true };
            let since = before.get(&step.chunk).copied().unwrap_or_else(Instant::now);
            self.requested_at.insert(step.chunk, since);
            let order = orders.entry(primary).or_default();
            order.chunks.push(step.chunk.0);
            if !order.nodes.contains(&step.primary.0) {
                order.nodes.push(step.primary.0);
            }
            since.elapsed() > GIVE_BACK_WAIT
        };
        commands.retain_mut(|command| {
            let PlacementCommand::Steer(steps) = command else { return true };
            steps.retain(&mut is_urgent);
            !steps.is_empty()
        });
        orders
    }

    fn age_of_state(&mut self, node: &Node) -> Duration {
        let now = ((node.incarnation, node.state), Instant::now());
        let known = self.since.entry(node.id).or_insert(now);
        if known.0 != now.0 {
            *known = now;
        }
        known.1.elapsed()
    }

    /// Plans on a clone of the catalog, so that entries are applied meanwhile.
    async fn plan(&mut self, group: &RaftGroup, heard: HeartbeatFacts) -> Vec<PlacementCommand> {
        let input = Some((group.read(|state| state.catalog.version()), heard.clone()));
        if input == self.idle_at {
            return Vec::new();
        }
        let catalog = group.read(|state| state.catalog.clone());
        let started = Instant::now();
        let planned =
            tokio::task::spawn_blocking(move || catalog.plan(&heard, !catalog.is_balancing_paused()).into_commands());
        let commands = planned.await.inspect_err(|error| error!(%error, "could not plan moves")).unwrap_or_default();
        self.planning_time = started.elapsed();
        self.idle_at = input.filter(|_| commands.is_empty());
        commands
    }
}

/// The primary that a step replaces, if that one works well and keeps its replica.
fn replaced_for_balance(catalog: &Catalog, step: &ChunkStep) -> Option<NodeId> {
    let chunk = catalog.any_chunk(step.chunk)?;
    let Node { id, state, flags, .. } = &**catalog.node(chunk.primary)?;
    let is_well = *state == NodeState::Live && !flags.is_full && !flags.is_unavailable && chunk.suspects.is_empty();
    (is_well && step.primary != *id && step.wanted == chunk.wanted && chunk.wanted.contains(id)).then_some(*id)
}
