//! Holds back a starting gateway until the running data nodes have seen its catalog. A data node sends no heartbeat to
//! a catalog that is older than its own (R15), and ends. Until then it would answer statements under that catalog.

use std::time::Duration;

use meridian_cluster::MetaClient;
use meridian_proto::catalog::{Node, NodeRole, NodeState};
use meridian_proto::wire;
use tokio::time::Instant;

/// Longest wait. A data node gives up a silent leader after 2 s, and then needs a moment to find the new one.
const WAIT_MAX: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits until the leader has had a heartbeat of each data node that counts as live.
pub async fn wait_for_data_nodes(meta: &MetaClient) {
    let deadline = Instant::now() + WAIT_MAX;
    while Instant::now() < deadline {
        if meta.status(deadline).await.is_ok_and(|status| !status.nodes.into_iter().any(is_awaited)) {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn is_awaited(status: wire::NodeStatus) -> bool {
    let node = status.node.and_then(|node| Node::try_from(node).ok());
    status.heartbeat_age_ms.is_none()
        && node.is_some_and(|node| node.role == NodeRole::Data && node.state != NodeState::Dead)
}
