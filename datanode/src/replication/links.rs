//! One ordered stream of messages to each other data node. Messages are dropped while the node cannot be reached or its
//! queue is full; the replicas repeat them.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use flume::r#async::RecvStream;
use futures::channel::oneshot;
use futures::{FutureExt, Stream, StreamExt};
use meridian_cluster::CatalogView;
use meridian_cluster::channel::TrafficClass;
use meridian_engine::record::LogRecord;
use meridian_engine::replica::PeerMessage;
use meridian_proto::{ChunkId, Incarnation, NodeId, Rejection, wire};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::debug;

use super::messages;
use super::peers::{ReplicationPeers, ShutdownPhase};

/// Bytes that wait for one node: two of the longest records. Pending records share their bytes with the queue.
const QUEUE_BYTES_MAX: usize = 128 << 20;
/// Size at which a batch takes no further message. The receiver handles one batch while the next one travels.
pub(super) const BATCH_BYTES: usize = 1 << 20;
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

pub struct PeerLinks {
    peers: Arc<ReplicationPeers>,
    runtime: Handle,
    open: Mutex<HashMap<NodeId, Link>>,
}

struct Link {
    queue: flume::Sender<QueuedMessages>,
    room: Arc<Semaphore>,
}

/// Messages that leave in one batch.
struct QueuedMessages {
    messages: Vec<(ChunkId, PeerMessage)>,
    bytes: OwnedSemaphorePermit,
}

impl PeerLinks {
    pub fn new(peers: Arc<ReplicationPeers>) -> Self {
        Self { peers, runtime: Handle::current(), open: Mutex::default() }
    }

    /// Queues messages for a node. Shards call this on their own threads. Single messages would each wake the link,
    /// and leave as many small batches.
    pub fn send(&self, to: NodeId, messages: Vec<(ChunkId, PeerMessage)>) {
        let mut open = self.open.lock();
        let link = open.entry(to).or_insert_with(|| self.start_link(to));

        let mut batch = Vec::with_capacity(messages.len());
        let mut bytes = 0;
        for (chunk, message) in messages {
            let records = if let PeerMessage::Append(append) = &message { append.records.as_slice() } else { &[] };
            bytes += size_of::<(ChunkId, PeerMessage)>() + records.iter().map(LogRecord::bytes).sum::<usize>();
            batch.push((chunk, message));
            if bytes >= BATCH_BYTES {
                link.push(std::mem::take(&mut batch), std::mem::take(&mut bytes));
            }
        }
        if !batch.is_empty() {
            link.push(batch, bytes);
        }
    }

    fn start_link(&self, to: NodeId) -> Link {
        let (queue, queued) = flume::unbounded();
        let peers = Arc::clone(&self.peers);
        self.runtime.spawn(async move { peers.until(ShutdownPhase::Stopped, keep_link(&peers, to, queued)).await });

        Link { queue, room: Arc::new(Semaphore::new(QUEUE_BYTES_MAX)) }
    }
}

impl Link {
    fn push(&self, messages: Vec<(ChunkId, PeerMessage)>, bytes: usize) {
        if let Ok(bytes) = Arc::clone(&self.room).try_acquire_many_owned(bytes.min(QUEUE_BYTES_MAX) as u32) {
            // The send fails when this node has stopped.
            let _ = self.queue.send(QueuedMessages { messages, bytes });
        }
    }
}

async fn keep_link(peers: &Arc<ReplicationPeers>, to: NodeId, queued: flume::Receiver<QueuedMessages>) {
    while let Ok(first) = queued.recv_async().await {
        if let Err(error) = stream_to(peers, to, first, queued.clone()).await {
            debug!(%to, %error, "replication stream ended");
        }

        queued.drain().for_each(drop);
        tokio::time::sleep(RECONNECT_PAUSE).await;
    }
}

/// Sends messages to one process of the node.
async fn stream_to(
    peers: &Arc<ReplicationPeers>,
    to: NodeId,
    first: QueuedMessages,
    queued: flume::Receiver<QueuedMessages>,
) -> Result<(), Rejection> {
    let known = incarnation(&peers.view(), to);
    let mut client = peers.client(to, TrafficClass::Replication)?;

    let (_running, ended) = oneshot::channel();
    let next = queued.clone().into_stream();
    let batches = Batches { peers: Arc::clone(peers), to, first: Some(first), next, queued, ended };

    let call = async move { client.replicate(batches).await.map(drop).map_err(Rejection::from_status) };
    peers.as_long_as(move |view| incarnation(view, to) == known, call).await
}

fn incarnation(view: &CatalogView, node: NodeId) -> Option<Incarnation> {
    view.node(node).map(|node| node.incarnation)
}

/// The body of one call. Messages are encoded only when the connection has room for them.
struct Batches {
    peers: Arc<ReplicationPeers>,
    to: NodeId,
    first: Option<QueuedMessages>,
    next: RecvStream<'static, QueuedMessages>,
    queued: flume::Receiver<QueuedMessages>,
    /// Closed when the call is given up. The connection owns the body, which must not take the next call's messages.
    ended: oneshot::Receiver<()>,
}

impl Stream for Batches {
    type Item = wire::ReplicaBatch;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.ended.poll_unpin(context).is_ready() {
            return Poll::Ready(None);
        }

        let first = match self.first.take() {
            None => ready!(self.next.poll_next_unpin(context)),
            first => first,
        };

        let Some(first) = first else { return Poll::Ready(None) };
        let messages = fill_batch(first, &self.queued);
        Poll::Ready(Some(wire::ReplicaBatch { messages, envelope: Some(self.peers.envelope(self.to)) }))
    }
}

fn fill_batch(first: QueuedMessages, queued: &flume::Receiver<QueuedMessages>) -> Vec<wire::ReplicaMessage> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    for next in std::iter::once(first).chain(queued.try_iter()) {
        batch.extend(next.messages.iter().map(|(chunk, message)| messages::encode(*chunk, message)));
        bytes += next.bytes.num_permits();
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    batch
}
