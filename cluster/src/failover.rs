//! Calls to a primary that may be replaced while they run.

use futures::TryFutureExt;
use meridian_proto::{ChunkId, NodeId, Rejection};

use super::Cluster;
use super::data::{SendError, is_dead};
use super::view::CatalogView;

impl Cluster {
    /// Runs a call to `node` as the primary of `chunk`. If the node is lost and another replica takes over, the
    /// rejection is one after which the caller looks up its route again.
    pub async fn at_primary<T>(
        &self,
        node: NodeId,
        chunk: ChunkId,
        call: impl Future<Output = Result<T, SendError>>,
    ) -> Result<T, SendError> {
        let mut views = self.catalog.subscribe();
        let replaced = async { views.wait_for(|view| is_replaced(view, node, chunk)).await.is_ok() };
        let answer = tokio::select! {
            biased;
            answer = call => answer,
            // A node that hangs or is cut off closes no connection.
            true = replaced => {
                Err(SendError { rejection: Rejection::Unavailable(format!("{} is down", self.describe_node(node))), sent: true })
            }
        };
        answer.map_err(|error| match error.rejection {
            Rejection::NodeDown(reason) if has_successor(&self.catalog.current(), node, chunk) => {
                SendError { rejection: Rejection::Unavailable(reason), sent: error.sent }
            }
            rejection => SendError { rejection, sent: error.sent },
        })
    }

    /// Like [`Self::at_primary`], for a call that changes nothing.
    pub async fn read_at_primary<T>(
        &self,
        node: NodeId,
        chunk: ChunkId,
        call: impl Future<Output = Result<T, Rejection>>,
    ) -> Result<T, Rejection> {
        let call = call.map_err(|rejection| SendError { rejection, sent: false });
        self.at_primary(node, chunk, call).await.map_err(|error| error.rejection)
    }
}

fn is_replaced(view: &CatalogView, node: NodeId, chunk: ChunkId) -> bool {
    is_dead(view, node) && view.chunk(chunk).or_else(|| view.dropping(chunk)).is_some_and(|chunk| chunk.primary != node)
}

/// Whether another live node is in sync, and so leads the chunk or can.
fn has_successor(view: &CatalogView, node: NodeId, chunk: ChunkId) -> bool {
    let chunk = view.chunk(chunk).or_else(|| view.dropping(chunk));
    chunk.is_some_and(|chunk| chunk.in_sync.iter().any(|other| *other != node && !is_dead(view, *other)))
}
