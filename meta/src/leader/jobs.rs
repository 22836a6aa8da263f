//! Decides which jobs are due, and records for each run a lease of an access node. That node learns of the lease from
//! the catalog, and runs the job.

use std::time::Duration;

use futures::future::join_all;
use meridian_proto::NodeId;
use meridian_proto::catalog::NodeState;

use super::{ObservedNodes, attempt};
use crate::oracle::time_index::now;
use crate::raft::RaftGroup;

/// Interval of the search for due jobs, and so the longest delay of a start.
const TICK: Duration = Duration::from_millis(100);

/// Runs as long as the member does. It acts only while the member leads.
pub async fn run(group: &RaftGroup, observed: &ObservedNodes, dead_after: Duration) {
    loop {
        tokio::time::sleep(TICK).await;
        if group.leadership().is_none() || group.is_paused() {
            continue;
        }
        let runners = runners(group, observed, dead_after);
        let starts = group.read(|state| state.catalog.pick_runs(&runners, now()));
        join_all(starts.into_iter().map(|start| attempt(group, start))).await;
    }
}

/// The live access nodes with a recent heartbeat. A run on a silent node would wait until the node counts as dead.
fn runners(group: &RaftGroup, observed: &ObservedNodes, dead_after: Duration) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> = group.read(|state| {
        let live = state.catalog.access_nodes().filter(|node| node.state == NodeState::Live);
        live.filter(|node| !node.flags.is_stopping).map(|node| node.id).collect()
    });
    nodes.retain(|node| observed.heartbeat(*node).is_some_and(|heartbeat| heartbeat.at.elapsed() <= dead_after / 2));
    nodes
}
