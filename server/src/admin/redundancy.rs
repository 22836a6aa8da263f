//! Whether the cluster can rely on this process, so that the next one may stop. A disruption budget of Kubernetes knows
//! nothing but readiness.

use meridian_cluster::{CatalogView, Cluster};
use meridian_proto::catalog::{Chunk, Node, NodeState, PlacementFlags};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::{CatalogVersion, NodeId, wire};
use tokio::time::Instant;

/// Most entries of the meta log that a member may lack. A busy leader is always a few ahead.
const LAG_ENTRIES_MAX: u64 = 64;

/// Fails with the reason why the cluster cannot rely on one of the nodes of this process.
pub async fn check(cluster: &Cluster, deadline: Instant) -> Result<(), String> {
    let status = tokio::time::timeout_at(deadline, cluster.meta.status(deadline)).await.ok().and_then(Result::ok);
    let status = status
        .filter(|status| status.node != 0 && status.leader == status.node)
        .ok_or("the meta leader does not answer")?;
    let view = cluster.catalog.wait_for(CatalogVersion(status.catalog_version), deadline).await;
    let (view, nodes) = (view.map_err(|error| error.to_string())?, cluster.channels.own_nodes().ids());
    // A pass over a million chunks would hold up the statements of this thread.
    let checked = tokio::task::spawn_blocking(move || {
        let view = view.whole();
        nodes.into_iter().try_for_each(|node| check_node(node, &status, &view))
    });
    checked.await.map_err(|error| error.to_string())?
}

fn check_node(id: NodeId, status: &wire::StatusResponse, view: &CatalogView) -> Result<(), String> {
    let node = view.node(id).ok_or("this node is not in the catalog")?;
    let is_own = |reported: &&wire::NodeStatus| reported.node.as_ref().is_some_and(|node| node.id == id.0);
    if status.nodes.iter().find(is_own).is_some_and(|own| own.is_unreached) {
        return Err(format!("the meta leader has not reached this node at {}", node.address));
    }
    if node.state == NodeState::Dead {
        return Err("the meta leader counts this node as down".to_owned());
    }
    let member = status.members.iter().find(|member| member.node == id.0 && member.node != status.leader);
    if member.is_some_and(|member| member.matched + LAG_ENTRIES_MAX < status.applied) {
        return Err("catching up: this node lacks entries of the meta log".to_owned());
    }
    if view.data_nodes().all(|data| data.id != id) {
        return Ok(());
    }
    match view.chunks().filter(|chunk| awaits(chunk, node, view)).count() {
        0 => Ok(()),
        count if node.flags.is_slow => Err(format!("this node is slow: {count} of the chunks do not wait for it")),
        count => Err(format!("catching up: {count} of the chunks need an in-sync replica on this node")),
    }
}

/// Whether the chunk lacks a replica that this node is getting, or could get. A chunk whose primary is down does not
/// count: whoever starts the nodes one by one would wait for ever.
fn awaits(chunk: &Chunk, node: &Node, view: &CatalogView) -> bool {
    let table = view.table(chunk.table).filter(|table| pending_ddl_of(&table.namespace).is_none());
    let Some(group) = table.and_then(|table| view.group(table.group_at(chunk.range.start))) else { return false };
    let is_running = |primary: &Node| primary.state == NodeState::Live && !primary.flags.is_stopping;
    let is_led =
        view.node(chunk.primary).is_some_and(|primary| is_running(primary)) && !chunk.suspects.contains(&chunk.primary);
    let sound_count = chunk.in_sync.iter().filter(|replica| !chunk.suspects.contains(replica)).count();
    if !is_led || sound_count >= usize::from(group.replication_factor) {
        return false;
    }
    let PlacementFlags { is_draining, is_unavailable, is_full, .. } = node.flags;
    let is_barred =
        is_draining || is_unavailable || is_full || group.blocked.contains(&node.id) || !group.is_attached(node.id);
    // A repair takes a few chunks at a time, so most of its chunks have no target yet.
    let may_be_target =
        !is_barred && !chunk.lists(node.id) && chunk.nodes().count() < usize::from(group.replication_factor);
    may_be_target || chunk.lagging.contains(&node.id) || chunk.suspects.contains(&node.id)
}
