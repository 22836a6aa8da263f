//! Brings the measurements of heartbeats to the judge of slow nodes, and its verdicts to the catalog (R69).

use std::sync::Arc;
use std::time::Duration;

use meridian_proto::NodeId;
use meridian_proto::catalog::{Node, NodeRole, NodeState};
use meridian_proto::command::MetaCommand;
use meridian_proto::pace::NodePace;
use meridian_proto::placement::{NodeChange, PlacementCommand};
use meridian_proto::release::ClusterVersion;
use tracing::{info, warn};

use super::{ObservedNodes, attempt};
use crate::raft::RaftGroup;
use crate::slowness::{NodeFacts, SlowLimits, SlowNodeJudge, SlowVerdict};

/// Pause between two judgements. Only this time counts, so a leader that stood still makes no streak longer.
const JUDGE_EVERY: Duration = Duration::from_millis(500);
/// Age up to which a heartbeat's measurements count. The heartbeats of a slow node are late too.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);

/// Runs as long as the member does. It acts only while the member leads.
pub async fn run(group: &RaftGroup, observed: &ObservedNodes, limits: SlowLimits) {
    let mut judge = SlowNodeJudge::new(limits);
    loop {
        tokio::time::sleep(JUDGE_EVERY).await;
        let is_allowed = group.read(|state| state.catalog.cluster_version()) >= ClusterVersion::THIRD;
        if !is_allowed || group.leadership().is_none() || group.is_paused() {
            judge = SlowNodeJudge::new(limits);
            continue;
        }

        let nodes: Vec<Arc<Node>> = group.read(|state| state.catalog.nodes().cloned().collect());
        let name_of = |id: NodeId| nodes.iter().find(|node| node.id == id).map_or("", |node| node.name.as_str());
        let (node, change) = match judge.judge(&gather_facts(group.node(), &nodes, observed), JUDGE_EVERY) {
            Some(SlowVerdict::Slow(node, lateness)) => {
                warn!(%node, "data node {} is slow: {lateness}", name_of(node));
                (node, NodeChange::Slow(true))
            }
            Some(SlowVerdict::Returns(node)) => {
                info!(%node, "data node {} is no longer slow", name_of(node));
                (node, NodeChange::Slow(false))
            }
            None => continue,
        };
        attempt(group, MetaCommand::Placement(PlacementCommand::AlterNode { node, change })).await;
    }
}

fn gather_facts(leader: NodeId, nodes: &[Arc<Node>], observed: &ObservedNodes) -> Vec<NodeFacts> {
    let data_nodes = || nodes.iter().filter(|node| node.role == NodeRole::Data);
    let mut facts: Vec<NodeFacts> = data_nodes().map(|node| facts_of(node, reported_pace(node, observed))).collect();

    // A leader in the process of a data node would be the same caller twice.
    if let Some(leader) = nodes.iter().find(|node| node.id == leader)
        && data_nodes().all(|node| node.address != leader.address)
    {
        let times = observed.answer_times();
        let peers = facts.iter().filter(|node| node.pace.is_some()).filter_map(|node| times.of(node.id)).collect();
        facts.push(facts_of(leader, Some(NodePace { peers, ..NodePace::default() })));
    }
    facts
}

fn facts_of(node: &Node, pace: Option<NodePace>) -> NodeFacts {
    NodeFacts {
        id: node.id,
        zone: node.flags.zone.clone(),
        is_data: node.role == NodeRole::Data,
        is_dead: node.state == NodeState::Dead,
        is_slow: node.flags.is_slow,
        pace,
    }
}

fn reported_pace(node: &Node, observed: &ObservedNodes) -> Option<NodePace> {
    let heartbeat = observed.heartbeat(node.id)?;
    let is_current = heartbeat.incarnation == node.incarnation && heartbeat.at.elapsed() <= REPORT_AGE_MAX;
    if !is_current || node.state != NodeState::Live {
        return None;
    }
    observed.reports().get(&node.id)?.pace.as_ref().map(NodePace::from)
}
