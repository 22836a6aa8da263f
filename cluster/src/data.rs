//! Calls of the data path to the node that leads a chunk. An error tells whether the request may have been applied.
//!
//! The futures are boxed: each crate that awaits an `async fn` compiles it again, and tonic's client with it.

use std::error::Error;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use meridian_proto::catalog::{Chunk, NodeState};
use meridian_proto::wire::SealState;
use meridian_proto::wire::data_node_client::DataNodeClient;
use meridian_proto::{NodeId, Rejection, WIRE_VERSION, wire};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
use tonic::{ConnectError, Response, Status, Streaming};

use super::Cluster;
use super::addressee::NodeChannel;
use super::channel::{MESSAGE_BYTES_MAX, ScanChannel};
use super::local::LocalDataNode;
use super::shared_scans::{NodeScans, ShardRows};
use super::view::CatalogView;

/// Longest wait for a node that the catalog marks as dead while its connections still stand.
const DEAD_GRACE: Duration = Duration::from_secs(2);

/// A failed call. `sent`: the request may have been applied all the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendError {
    pub rejection: Rejection,
    pub sent: bool,
}

/// Rows of a fragment that runs at another node.
pub(super) enum WireRows {
    OwnCall {
        messages: Box<Streaming<wire::ScanResponse>>,
        /// The scan's share of the memory for unread rows.
        _window: Option<OwnedSemaphorePermit>,
    },
    SharedCall(ShardRows),
}

impl SendError {
    fn unsent(rejection: Rejection) -> Self {
        Self { rejection, sent: false }
    }

    fn not_applied(self) -> Self {
        Self { rejection: self.rejection.not_applied(), ..self }
    }

    pub(super) fn of_status(status: Status) -> Self {
        // A rejection with details comes from the node itself: it applied nothing, or says that it does not know.
        let answered = !status.details().is_empty();
        let sent = !answered && !never_connected(&status);
        Self { rejection: Rejection::from_status(status), sent }
    }
}

impl Cluster {
    pub fn write(
        &self,
        node: NodeId,
        request: wire::WriteRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::WriteResponse, SendError>> {
        Box::pin(async move {
            if let Some(local) = self.local(node) {
                return self.in_time_here(node, deadline, local.write(request)).await;
            }
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            self.in_time(node, deadline, client.write(request)).await
        })
    }

    pub(super) fn write_many(
        &self,
        node: NodeId,
        request: wire::WriteManyRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::WriteManyResponse, SendError>> {
        Box::pin(async move {
            if let Some(local) = self.local(node) {
                return self.in_time_here(node, deadline, local.write_many(request).map(Ok)).await;
            }
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            self.in_time(node, deadline, client.write_many(request)).await
        })
    }

    pub(super) fn confirm_intent(
        &self,
        node: NodeId,
        request: wire::ConfirmIntentRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::ConfirmIntentResponse, SendError>> {
        Box::pin(async move {
            if let Some(local) = self.local(node) {
                return self.in_time_here(node, deadline, local.confirm_intent(request)).await;
            }
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            self.in_time(node, deadline, client.confirm_intent(request)).await
        })
    }

    pub(super) fn resolve_many(
        &self,
        node: NodeId,
        request: wire::ResolveManyRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::ResolveManyResponse, SendError>> {
        Box::pin(async move {
            if let Some(local) = self.local(node) {
                return self.in_time_here(node, deadline, local.resolve_many(request).map(Ok)).await;
            }
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            self.in_time(node, deadline, client.resolve_many(request)).await
        })
    }

    pub(super) fn find_taken_keys(
        &self,
        node: NodeId,
        request: wire::FindTakenKeysRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::FindTakenKeysResponse, SendError>> {
        Box::pin(async move {
            if let Some(local) = self.local(node) {
                return self.in_time_here(node, deadline, local.find_taken_keys(request).map(Ok)).await;
            }
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            self.in_time(node, deadline, client.find_taken_keys(request)).await
        })
    }

    /// Rejected unless the node finds the objects in its tier (R39).
    pub fn find_objects(
        &self,
        node: NodeId,
        request: wire::FindObjectsRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), SendError>> {
        Box::pin(async move {
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            self.in_time(node, deadline, client.find_objects(request)).await.map(drop)
        })
    }

    pub fn decide(
        &self,
        node: NodeId,
        request: wire::DecideRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::DecideResponse, SendError>> {
        Box::pin(async move {
            if let Some(local) = self.local(node) {
                return self.in_time_here(node, deadline, local.decide(request)).await;
            }
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            self.in_time(node, deadline, client.decide(request)).await
        })
    }

    pub fn resolve(
        &self,
        node: NodeId,
        request: wire::ResolveRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::ResolveResponse, SendError>> {
        Box::pin(async move {
            if let Some(local) = self.local(node) {
                return self.in_time_here(node, deadline, local.resolve(request)).await;
            }
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            self.in_time(node, deadline, client.resolve(request)).await
        })
    }

    pub fn outcome(
        &self,
        node: NodeId,
        request: wire::OutcomeRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::OutcomeResponse, SendError>> {
        Box::pin(async move {
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            self.in_time(node, deadline, client.outcome(request)).await
        })
    }

    /// Tells a node that the gateway of these transactions is alive (R13).
    pub fn renew(
        &self,
        node: NodeId,
        transactions: Vec<wire::Transaction>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), SendError>> {
        Box::pin(async move {
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            let request = wire::RenewRequest { wire_version: WIRE_VERSION, transactions };
            self.in_time(node, deadline, client.renew(request)).await.map(drop)
        })
    }

    pub fn lock(
        &self,
        node: NodeId,
        request: wire::LockRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::LockResponse, SendError>> {
        Box::pin(async move {
            if let Some(local) = self.local(node) {
                return self.in_time_here(node, deadline, local.lock(request)).await.map_err(SendError::not_applied);
            }
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            self.in_time(node, deadline, client.lock(request)).await.map_err(SendError::not_applied)
        })
    }

    pub(super) fn lock_many(
        &self,
        node: NodeId,
        request: wire::LockManyRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::LockManyResponse, SendError>> {
        Box::pin(async move {
            if let Some(local) = self.local(node) {
                return self.in_time_here(node, deadline, local.lock_many(request).map(Ok)).await;
            }
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            self.in_time(node, deadline, client.lock_many(request)).await
        })
    }

    /// Releases all locks that these transactions hold at a node.
    pub fn unlock(
        &self,
        node: NodeId,
        transactions: Vec<wire::Transaction>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), SendError>> {
        Box::pin(async move {
            if let Some(local) = self.local(node) {
                return local.unlock(transactions).map_err(SendError::unsent);
            }
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            let request = wire::UnlockRequest { wire_version: WIRE_VERSION, transactions };
            self.in_time(node, deadline, client.unlock(request)).await.map(drop)
        })
    }

    /// Removes the write intents that a transaction has made in a chunk since a savepoint.
    pub fn undo(
        &self,
        node: NodeId,
        request: wire::UndoRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::UndoResponse, SendError>> {
        Box::pin(async move {
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            self.in_time(node, deadline, client.undo(request)).await
        })
    }

    /// The transactions at a node that wait for locks, each with those that it waits for.
    pub fn waits(&self, node: NodeId, deadline: Instant) -> BoxFuture<'_, Result<wire::WaitsResponse, SendError>> {
        Box::pin(async move {
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            let request = wire::WaitsRequest { wire_version: WIRE_VERSION };
            self.in_time(node, deadline, client.waits(request)).await
        })
    }

    /// How a transaction ended, as far as any chunk of the node knows.
    pub fn recall(
        &self,
        node: NodeId,
        transaction: wire::Transaction,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::OutcomeResponse, SendError>> {
        Box::pin(async move {
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            let request = wire::RecallRequest { wire_version: WIRE_VERSION, transaction: Some(transaction) };
            self.in_time(node, deadline, client.recall(request)).await
        })
    }

    /// Asks the chunk's primary to seal the chunk if it is empty, with the epoch of this view.
    pub fn seal<'a>(
        &'a self,
        view: &'a CatalogView,
        chunk: &'a Chunk,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<SealState, SendError>> {
        Box::pin(async move {
            let mut client = self.data_node(chunk.primary).map_err(SendError::unsent)?;
            let request = wire::SealRequest {
                wire_version: WIRE_VERSION,
                catalog_version: view.version().0,
                chunk: Some(wire::ChunkRef { chunk: chunk.id.0, epoch: chunk.epoch.0 }),
            };
            self.in_time(chunk.primary, deadline, client.seal(request))
                .await
                .map_err(SendError::not_applied)
                .map(|response| response.state())
        })
    }

    pub(super) fn start_scan(
        &self,
        node: NodeId,
        request: wire::ScanRequest,
    ) -> BoxFuture<'_, Result<WireRows, Rejection>> {
        Box::pin(async move {
            let ScanChannel { channel, window } = self.channels.scan_channel(node, &self.address_of(node)?);
            let mut client = client_over(channel);
            let messages = self.unless_down(node, client.scan(request)).await?.into_inner();
            Ok(WireRows::OwnCall { messages: Box::new(messages), _window: window })
        })
    }

    /// Starts a scan in the call that it shares with those on the node's other shards.
    pub(super) fn start_shared_scan(
        &self,
        node: NodeId,
        request: wire::ScanRequest,
        plan: &Bytes,
        scans: &NodeScans,
    ) -> Result<WireRows, Rejection> {
        let address = self.address_of(node)?;
        let connect = || {
            let node_count = self.catalog.current().data_nodes().count();
            self.channels.shared_scan_channel(node, &address, scans.shard_count, node_count)
        };
        Ok(WireRows::SharedCall(scans.start(request, plan, connect)))
    }

    /// The next message of a fragment that runs at `node`.
    pub(super) async fn next_of_scan(
        &self,
        node: NodeId,
        rows: &mut WireRows,
    ) -> Result<Option<wire::ScanResponse>, Rejection> {
        let message = async {
            match rows {
                WireRows::OwnCall { messages, .. } => messages.message().await,
                WireRows::SharedCall(rows) => rows.message().await,
            }
        };
        self.unless_down(node, message).await
    }

    pub fn data_node_status(
        &self,
        node: NodeId,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::DataNodeStatusResponse, SendError>> {
        Box::pin(async move {
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            self.in_time(node, deadline, client.data_node_status(wire::DataNodeStatusRequest {})).await
        })
    }

    /// Rewrites a chunk. The time until the answer grows with the number of its rows.
    pub fn maintain(
        &self,
        node: NodeId,
        request: wire::MaintainRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::MaintainResponse, SendError>> {
        Box::pin(async move {
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            self.in_time(node, deadline, client.maintain(request)).await
        })
    }

    pub(super) fn erase_log(
        &self,
        node: NodeId,
        request: wire::EraseLogRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::EraseLogResponse, SendError>> {
        Box::pin(async move {
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            self.in_time(node, deadline, client.erase_log(request)).await.map_err(SendError::not_applied)
        })
    }

    pub fn chunk_sizes(
        &self,
        node: NodeId,
        request: wire::ChunkSizesRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::ChunkSizesResponse, SendError>> {
        Box::pin(async move {
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            self.in_time(node, deadline, client.chunk_sizes(request)).await.map_err(SendError::not_applied)
        })
    }

    pub(super) fn invalidations(
        &self,
        node: NodeId,
        request: wire::InvalidationsRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::InvalidationsResponse, SendError>> {
        Box::pin(async move {
            let mut client = self.data_node(node).map_err(SendError::unsent)?;
            self.in_time(node, deadline, client.invalidations(request)).await.map_err(SendError::not_applied)
        })
    }

    /// The node, if it runs in this process.
    pub(super) fn local(&self, node: NodeId) -> Option<Arc<dyn LocalDataNode>> {
        self.channels.data_node(&self.catalog.current().node(node)?.address)
    }

    fn data_node(&self, node: NodeId) -> Result<DataNodeClient<NodeChannel>, Rejection> {
        Ok(client_over(self.channels.node_channel(node, &self.address_of(node)?)))
    }

    pub fn address_of(&self, node: NodeId) -> Result<String, Rejection> {
        let view = self.catalog.current();
        let known = view.node(node).map(|known| known.address.clone());
        known.ok_or_else(|| Rejection::Unavailable(format!("node {node} is not in the catalog")))
    }

    pub(crate) async fn in_time<T>(
        &self,
        node: NodeId,
        deadline: Instant,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, SendError> {
        let answered = tokio::select! {
            answered = tokio::time::timeout_at(deadline, call) => answered,
            rejection = self.down(node) => return Err(SendError { rejection, sent: true }),
        };
        match answered {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(self.error_of(node, status)),
            Err(_) => Err(SendError { rejection: self.timeout_error(node), sent: true }),
        }
    }

    /// Like [`Self::in_time`] for a node in this process. Its rejections always come from the node itself.
    async fn in_time_here<T>(
        &self,
        node: NodeId,
        deadline: Instant,
        call: impl Future<Output = Result<T, Rejection>>,
    ) -> Result<T, SendError> {
        match tokio::time::timeout_at(deadline, call).await {
            Ok(answered) => answered.map_err(SendError::unsent),
            Err(_) => Err(SendError { rejection: self.timeout_error(node), sent: true }),
        }
    }

    fn timeout_error(&self, node: NodeId) -> Rejection {
        Rejection::Unavailable(format!("{} gave no answer in time", self.describe_node(node)))
    }

    /// Awaits a call of a read.
    async fn unless_down<T>(
        &self,
        node: NodeId,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Rejection> {
        tokio::select! {
            answered = call => answered.map_err(|status| self.error_of(node, status).rejection.not_applied()),
            rejection = self.down(node) => Err(rejection),
        }
    }

    /// Returns when the node has been marked as dead for `DEAD_GRACE`. A node that is only late with its heartbeats
    /// is given time to recover.
    pub async fn down(&self, node: NodeId) -> Rejection {
        let mut views = self.catalog.subscribe();
        loop {
            let has_died = views.wait_for(|view| is_dead(view, node)).await.is_ok();
            let lives_again = async { views.wait_for(|view| !is_dead(view, node)).await.is_ok() };
            match tokio::time::timeout(DEAD_GRACE, lives_again).await {
                Ok(true) if has_died => {}
                // The catalog watch has ended, so no further node will be reported as dead.
                Ok(_) => return std::future::pending().await,
                Err(_) => {
                    return Rejection::NodeDown(format!("{} is down: it does not answer", self.describe_node(node)));
                }
            }
        }
    }

    /// Adds the node's name to the rejection: a connection error does not say which node it belongs to.
    fn error_of(&self, node: NodeId, status: Status) -> SendError {
        let answered = !status.details().is_empty();
        let error = SendError::of_status(status);
        let rejection = match error.rejection {
            Rejection::Unavailable(reason) if !answered && is_dead(&self.catalog.current(), node) => {
                Rejection::NodeDown(format!("{} is down: {reason}", self.describe_node(node)))
            }
            Rejection::Unavailable(reason) if !answered => {
                Rejection::Unavailable(format!("{} cannot be reached: {reason}", self.describe_node(node)))
            }
            rejection => rejection,
        };
        SendError { rejection, ..error }
    }

    #[must_use]
    pub fn describe_node(&self, node: NodeId) -> String {
        match self.catalog.current().node(node) {
            Some(known) => format!("data node {} at {}", known.name, known.address),
            None => format!("data node {node}"),
        }
    }
}

fn client_over(channel: NodeChannel) -> DataNodeClient<NodeChannel> {
    DataNodeClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// Whether the catalog marks the node as dead.
#[must_use]
pub fn is_dead(view: &CatalogView, node: NodeId) -> bool {
    view.node(node).is_some_and(|node| node.state == NodeState::Dead)
}

/// Whether the connection was never established, so that nothing can have been sent.
#[must_use]
pub fn never_connected(status: &Status) -> bool {
    let mut source: Option<&(dyn Error + 'static)> = Some(status);
    while let Some(error) = source {
        let is_rejected = |e: &io::Error| e.kind() == io::ErrorKind::ConnectionRefused;
        if error.is::<ConnectError>() || error.downcast_ref::<io::Error>().is_some_and(is_rejected) {
            return true;
        }
        source = error.source();
    }
    false
}
