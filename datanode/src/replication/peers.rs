//! This node among the other data nodes: how it addresses them, and how it checks that it is the one addressed.

use std::sync::Arc;

use meridian_cluster::channel::{MESSAGE_BYTES_MAX, TrafficClass};
use meridian_cluster::{CatalogView, Cluster, NodeChannel};
use meridian_proto::wire::replication_client::ReplicationClient;
use meridian_proto::{CatalogVersion, ClusterId, NodeId, Rejection, WIRE_VERSION, wire};
use tokio::sync::watch;

use crate::replica_roles::ReplicaRoles;
use crate::request::check_wire_version;

pub struct ReplicationPeers {
    pub node: NodeId,
    pub cluster: Cluster,
    pub roles: Arc<ReplicaRoles>,
    cluster_id: ClusterId,
    phase: watch::Sender<ShutdownPhase>,
}

/// The steps of a node's shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShutdownPhase {
    Running,
    Draining,
    Stopped,
}

impl ReplicationPeers {
    pub fn new(node: NodeId, cluster_id: ClusterId, cluster: Cluster, roles: Arc<ReplicaRoles>) -> Self {
        Self { node, cluster, roles, cluster_id, phase: watch::Sender::new(ShutdownPhase::Running) }
    }

    pub fn view(&self) -> Arc<CatalogView> {
        self.cluster.catalog.current()
    }

    pub fn client(&self, to: NodeId, traffic: TrafficClass) -> Result<ReplicationClient<NodeChannel>, Rejection> {
        let channel = self.cluster.channels.open(to, &self.cluster.address_of(to)?, traffic);
        Ok(ReplicationClient::new(channel).max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    pub fn envelope(&self, to: NodeId) -> wire::Envelope {
        wire::Envelope {
            wire_version: WIRE_VERSION,
            cluster: self.cluster_id.0.to_le_bytes().into(),
            from: self.node.0,
            to: to.0,
            catalog_version: self.view().version().0,
        }
    }

    /// The sender and its catalog version. Rejects a message for a node that had this address before.
    pub fn check(&self, envelope: Option<wire::Envelope>) -> Result<(NodeId, CatalogVersion), Rejection> {
        let envelope = envelope.unwrap_or_default();
        check_wire_version(envelope.wire_version)?;
        if envelope.to != self.node.0 || envelope.cluster != self.cluster_id.0.to_le_bytes() {
            return Err(Rejection::Protocol(format!("this is node {} of cluster {}", self.node, self.cluster_id)));
        }
        Ok((NodeId(envelope.from), CatalogVersion(envelope.catalog_version)))
    }

    pub fn enter(&self, phase: ShutdownPhase) {
        self.phase.send_replace(phase);
    }

    /// Runs the work; `None` if the node reaches the phase first.
    pub async fn until<T>(&self, phase: ShutdownPhase, work: impl Future<Output = T>) -> Option<T> {
        let mut phases = self.phase.subscribe();
        tokio::select! {
            biased;
            _ = phases.wait_for(|current| *current >= phase) => None,
            done = work => Some(done),
        }
    }

    /// Runs the work while the catalog meets a condition. A peer that hangs closes no connection.
    pub async fn as_long_as<T>(
        &self,
        holds: impl Fn(&CatalogView) -> bool,
        work: impl Future<Output = Result<T, Rejection>>,
    ) -> Result<T, Rejection> {
        let mut views = self.cluster.catalog.subscribe();
        tokio::select! {
            biased;
            _ = views.wait_for(|view| !holds(view)) => Err(Rejection::Unavailable("the replicas have changed".to_owned())),
            done = work => done,
        }
    }
}
