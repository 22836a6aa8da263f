//! The data role: joins the cluster and then opens its shards.

use std::time::Duration;

use meridian_cluster::Cluster;
use meridian_datanode::identity::{DataDirectory, DataNodeIdentity};
use meridian_datanode::{DataNode, DataNodeOptions};
use meridian_proto::catalog::NodeRole;
use meridian_proto::command::JoinNode;
use meridian_proto::release::Release;
use meridian_proto::start::ProcessStart;
use meridian_proto::{ClusterId, Incarnation, NodeId, Rejection, WIRE_VERSION, wire};
use tokio::time::Instant;

use super::Node;
use crate::failure::CommandFailure;

/// Timeout for one attempt to join. Attempts are repeated until the cluster answers.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Joins the cluster and starts the data node.
pub async fn start(node: &Node, cluster: Cluster) -> Result<DataNode, CommandFailure> {
    let (cluster_id, id) = join(node, &cluster).await?;
    node.channels.own_nodes().add(cluster_id, id);
    let options = DataNodeOptions {
        directory: node.directory.data(),
        address: node.addresses.cluster_advertised.clone(),
        name: node.config.name.clone(),
        shards: node.config.shards,
        event_loop: node.config.event_loop,
        cluster,
        cluster_id,
        node: id,
        history: Some(node.config.history),
        purge_delay: Some(node.config.purge_delay),
        flush_age: Some(node.config.flush_age),
        memtable_bytes_max: Some(node.budgets.memtable),
        wal_file_bytes: Some(node.config.wal_file_bytes),
        scan_bytes_max: node.budgets.scans,
        tombstone_bytes_max: Some(node.budgets.tombstones),
        rewrite_bytes_max: Some(node.budgets.rewrites),
        page_cache_bytes_max: Some(node.budgets.page_cache),
        memory_wait: Some(node.config.memory_wait),
        heartbeat: node.config.heartbeat,
        hung_after: node.config.hung_after,
        replication: node.config.replication,
        commit_history: node.config.commit_history,
        tier: node.config.tier.clone(),
    };
    DataNode::start(options).await.map_err(CommandFailure::failed)
}

/// Joins the cluster, and retries until it answers. The node's id is the one in its directory, or a new one.
async fn join(node: &Node, cluster: &Cluster) -> Result<(ClusterId, NodeId), CommandFailure> {
    let identity = DataDirectory::lock(&node.directory.data())
        .and_then(|directory| directory.read())
        .map_err(CommandFailure::failed)?;
    let shards = match node.config.shards {
        0 => std::thread::available_parallelism().map_or(1, usize::from),
        shards => usize::from(shards),
    };
    let joining = JoinNode {
        role: NodeRole::Data,
        name: node.config.name.clone(),
        address: node.addresses.cluster_advertised.clone(),
        sql_address: None,
        shards: identity.as_ref().map_or_else(|| u16::try_from(shards).unwrap_or(u16::MAX), |known| known.shards),
    };
    let request = wire::JoinRequest {
        node: Some(joining.into()),
        wire_version: WIRE_VERSION,
        cluster_id: identity.as_ref().map_or_default(|known| known.cluster.to_string()),
        node_id: identity.as_ref().map_or(0, |known| known.node.0),
        incarnation: identity.as_ref().map_or(0, |known| known.incarnation.0),
        zone: node.config.zone.clone(),
        release: Some(Release::own().clone().into()),
    };
    loop {
        match cluster.meta.join(request.clone(), Instant::now() + JOIN_TIMEOUT).await {
            Ok(response) => {
                let cluster_id = parse_cluster_id(&response.cluster_id)?;
                if let Some(known) = &identity
                    && let Some(objection) = objection_to(known, cluster).await
                {
                    return Err(CommandFailure::failed(format!("the cluster rejected this data node: {objection}")));
                }
                tracing::debug!(cluster = %cluster_id, node = response.node, "data node joined the cluster");
                return Ok((cluster_id, NodeId(response.node)));
            }
            Err(Rejection::Unavailable(reason)) => {
                let advice = if identity.is_none() { node.init_advice() } else { String::new() };
                node.waits_for(&format!("the cluster at {}: {reason}{advice}", cluster.meta.addresses().join(", ")));
            }
            Err(rejection) => {
                return Err(CommandFailure::failed(format!("the cluster rejected this data node: {rejection}")));
            }
        }
    }
}

/// The leader's objection to the directory's next start. The catalog would reject that start anyway, but only after the
/// shards were opened and the directory has changed.
async fn objection_to(known: &DataNodeIdentity, cluster: &Cluster) -> Option<String> {
    let start = ProcessStart::without_nonce(known.node, Incarnation(known.incarnation.0 + 1));
    let request =
        wire::StatusRequest { cluster_id: known.cluster.to_string(), start: Some(start.into()), ..Default::default() };
    let mut leader = cluster.meta.client(&cluster.meta.pick_member()?);
    let status = tokio::time::timeout(JOIN_TIMEOUT, leader.status(request)).await.ok()?.ok()?.into_inner();
    Some(status.objection).filter(|objection| !objection.is_empty())
}

fn parse_cluster_id(text: &str) -> Result<ClusterId, CommandFailure> {
    let unreadable = |_| CommandFailure::failed(format!("the cluster sent an invalid cluster id \"{text}\""));
    text.parse().map_err(unreadable)
}
