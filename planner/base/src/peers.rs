//! Calls to all access nodes about their sessions, and to all nodes about their usage. The own node is called like the
//! others, through memory.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use meridian_cluster::channel::MESSAGE_BYTES_MAX;
use meridian_cluster::{CatalogView, Cluster, NodeChannel};
use meridian_proto::catalog::{Node, NodeRole, NodeState};
use meridian_proto::wire::sessions_client::SessionsClient;
use meridian_proto::wire::usage_client::UsageClient;
use meridian_proto::{NodeId, Rejection, wire};
use tonic::{Response, Status};

/// Longest wait for an access node's answer. The node only reads its memory.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Low bits of a process number, which count the connections of a node. The node's id stands above them.
pub const CONNECTION_BITS: u32 = 20;

#[derive(Clone)]
pub struct GatewayPeers {
    pub cluster: Cluster,
    pub node: NodeId,
}

impl GatewayPeers {
    /// The sessions of all access nodes that live.
    pub async fn sessions(&self) -> Result<Vec<wire::SessionActivity>, Rejection> {
        let ask = |node: Arc<Node>| async move {
            answer(&node, self.client(&node).list_sessions(wire::ListSessionsRequest {})).await
        };
        let answers = try_join_all(self.live().into_iter().map(ask)).await?;
        Ok(answers.into_iter().flat_map(|answer| answer.sessions).collect())
    }

    /// Brings a signal to the node of its session. Returns whether the session got it.
    pub async fn signal(&self, request: &wire::SignalSessionRequest) -> bool {
        let bits = request.pid.cast_unsigned() >> CONNECTION_BITS;
        let mut nodes = access_nodes(&self.cluster.catalog.current());
        nodes.retain(|node| pid_bits(node.id) == bits);
        let ask =
            |node: Arc<Node>| async move { answer(&node, self.client(&node).signal_session(request.clone())).await };
        join_all(nodes.into_iter().map(ask)).await.iter().flatten().any(|answer| answer.is_delivered)
    }

    /// The advisory locks of the sessions on `nodes`, with one key or with all.
    pub async fn locks(
        &self,
        nodes: Vec<Arc<Node>>,
        key: Option<wire::AdvisoryKey>,
    ) -> Result<Vec<wire::AdvisoryLock>, Rejection> {
        let ask = |node: Arc<Node>| async move {
            answer(&node, self.client(&node).list_advisory_locks(wire::ListAdvisoryLocksRequest { key })).await
        };
        let answers = try_join_all(nodes.into_iter().map(ask)).await?;
        Ok(answers.into_iter().flat_map(|answer| answer.locks).collect())
    }

    pub(crate) async fn table_locks(
        &self,
        node: &Node,
        request: wire::ListTableLocksRequest,
    ) -> Result<Vec<wire::ListedTableLock>, Rejection> {
        Ok(answer(node, self.client(node).list_table_locks(request)).await?.locks)
    }

    pub(crate) async fn notifications(
        &self,
        node: &Node,
        request: wire::ReadNotificationsRequest,
    ) -> Result<wire::ReadNotificationsResponse, Rejection> {
        answer(node, self.client(node).read_notifications(request)).await
    }

    /// The requests for tables on all access nodes that live.
    pub async fn all_table_locks(&self) -> Result<Vec<wire::ListedTableLock>, Rejection> {
        let ask =
            |node: Arc<Node>| async move { self.table_locks(&node, wire::ListTableLocksRequest::default()).await };
        Ok(try_join_all(self.live().into_iter().map(ask)).await?.concat())
    }

    /// The usage of each node; of data nodes only if `request` asks for them. Nodes that do not answer are left
    /// out, since statistics are needed most while something is wrong.
    pub async fn usage(&self, request: wire::UsageRequest) -> Vec<(Arc<Node>, wire::UsageResponse)> {
        let (view, mut nodes) = (self.cluster.catalog.current(), self.live());
        nodes.extend(view.data_nodes().filter(|node| request.with_data && node.state != NodeState::Dead).cloned());
        let ask = |node: Arc<Node>| async move {
            // A process with both roles is asked twice, and each answer stands for one of its nodes.
            let is_data = node.role == NodeRole::Data;
            let request = wire::UsageRequest { with_data: is_data, ..request };
            let mut usage = answer(&node, self.usage_client(&node).read_usage(request)).await.ok()?;
            usage.gateway.take_if(|_| is_data);
            Some((node, usage))
        };
        join_all(nodes.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    pub async fn reset_statements(&self, request: wire::ResetStatementsRequest) -> Result<(), Rejection> {
        let ask =
            |node: Arc<Node>| async move { answer(&node, self.usage_client(&node).reset_statements(request)).await };
        try_join_all(self.live().into_iter().map(ask)).await.map(drop)
    }

    fn usage_client(&self, node: &Node) -> UsageClient<NodeChannel> {
        UsageClient::new(self.cluster.channels.node_channel(node.id, &node.address))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The access nodes that do not count as dead.
    pub fn live(&self) -> Vec<Arc<Node>> {
        let mut nodes = access_nodes(&self.cluster.catalog.current());
        nodes.retain(|node| node.state != NodeState::Dead || node.id == self.node);
        nodes
    }

    fn client(&self, node: &Node) -> SessionsClient<NodeChannel> {
        SessionsClient::new(self.cluster.channels.node_channel(node.id, &node.address))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }
}

impl fmt::Debug for GatewayPeers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peers").field("node", &self.node).finish_non_exhaustive()
    }
}

pub(crate) fn access_nodes(view: &CatalogView) -> Vec<Arc<Node>> {
    view.nodes().filter(|node| node.role == NodeRole::Access).cloned().collect()
}

/// The part of a node's id that the process numbers of its sessions hold.
pub fn pid_bits(node: NodeId) -> u32 {
    u32::try_from(node.0 % (1 << (31 - CONNECTION_BITS))).unwrap_or_default()
}

async fn answer<T>(node: &Node, call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Rejection> {
    match tokio::time::timeout(CALL_TIMEOUT, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        _ => Err(Rejection::Unavailable(format!("access node {} does not answer about its sessions", node.name))),
    }
}
