//! Tells the catalog the zone of an access node. A data node names its zone when it joins, which it does at each start.

use std::time::Duration;

use meridian_cluster::{CatalogView, Cluster};
use meridian_proto::NodeId;
use meridian_proto::command::MetaCommand;
use meridian_proto::placement::{NodeChange, PlacementCommand};
use meridian_proto::release::ClusterVersion;
use tokio::time::{Instant, sleep_until};

/// Longest wait for one proposal, and the least time between two.
const ATTEMPT_TIME: Duration = Duration::from_secs(5);

/// Runs as long as the node does, since the cluster version may allow the zone only later (R43).
pub async fn announce(cluster: Cluster, node: NodeId, zone: String) {
    let is_due = |view: &CatalogView| {
        view.cluster_version() >= ClusterVersion::SECOND && view.node(node).is_some_and(|own| own.flags.zone != zone)
    };
    let mut views = cluster.catalog.subscribe();
    while views.wait_for(|view| is_due(view)).await.is_ok() {
        let command =
            MetaCommand::Placement(PlacementCommand::AlterNode { node, change: NodeChange::Zone(zone.clone()) });
        let deadline = Instant::now() + ATTEMPT_TIME;
        if let Err(error) = cluster.meta.propose(command, deadline).await {
            tracing::debug!(%error, "could not store this node's zone in the catalog");
        }
        sleep_until(deadline).await;
    }
}
