//! One call to a node for the scans of a fragment on all its shards. The plan travels once.
//!
//! A merge reads one shard while the rows of another wait. So the call itself is always read, and each shard has a
//! window of its own. A shard sends beyond its window only the message that its reader waits for.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use meridian_proto::wire::data_node_client::DataNodeClient;
use meridian_proto::wire::shard_scan_message::Body;
use meridian_proto::{NodeId, Rejection, wire};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;

use super::addressee::NodeChannel;
use super::channel::{MESSAGE_BYTES_MAX, SharedScanChannel};

/// The calls for one fragment, to the nodes at which it runs on several shards.
#[derive(Debug, Default)]
pub struct SharedScans(Vec<NodeScans>);

#[derive(Debug)]
pub(super) struct NodeScans {
    node: NodeId,
    pub shard_count: usize,
    /// The running call. It ends with the last of its scans.
    call: Mutex<Weak<SharedCall>>,
}

#[derive(Debug)]
struct SharedCall {
    inboxes: Arc<Mutex<Inboxes>>,
    shard_window_bytes: u64,
    _window: Option<OwnedSemaphorePermit>,
}

/// The queues of a call's scans, by their numbers. The windows bound them.
#[derive(Debug)]
struct Inboxes {
    /// The scans that still run at the node.
    open: HashMap<u32, mpsc::UnboundedSender<Result<Body, Status>>>,
    next_number: u32,
    /// `None` once no scan runs. The call then ends before its rows are read, since a stopping node would wait for it.
    orders: Option<mpsc::UnboundedSender<wire::ShardScanOrder>>,
}

/// The queue of one scan, with the scan's number.
type NumberedInbox = (u32, mpsc::UnboundedReceiver<Result<Body, Status>>);

/// The messages of one scan. Dropping them ends the scan.
pub(super) struct ShardRows {
    call: Arc<SharedCall>,
    number: u32,
    inbox: mpsc::UnboundedReceiver<Result<Body, Status>>,
    taken_bytes: u64,
    allowed_bytes: u64,
    has_ended: bool,
}

impl SharedScans {
    /// `nodes` has a node once for each of its shards, and equal nodes one after the other.
    #[must_use]
    pub fn new(nodes: &[NodeId]) -> Self {
        let shared = nodes.chunk_by(NodeId::eq).filter(|shards| shards.len() > 1);
        let scans =
            |shards: &[NodeId]| NodeScans { node: shards[0], shard_count: shards.len(), call: Mutex::default() };
        Self(shared.map(scans).collect())
    }

    pub(super) fn at(&self, node: NodeId) -> Option<&NodeScans> {
        self.0.iter().find(|scans| scans.node == node)
    }
}

impl NodeScans {
    /// Starts a scan in the running call, or in a new one over the channel of `connect`.
    pub fn start(
        &self,
        request: wire::ScanRequest,
        plan: &Bytes,
        connect: impl FnOnce() -> SharedScanChannel,
    ) -> ShardRows {
        let mut running = self.call.lock();
        let joined = running.upgrade().and_then(SharedCall::join);
        let (call, (number, inbox)) = joined.unwrap_or_else(|| SharedCall::open(connect()));
        *running = Arc::downgrade(&call);

        // The lock lasts until the order is queued, so the order with the plan is the call's first.
        let plan = if number == 0 { plan.to_vec() } else { Vec::new() };
        let allowed_bytes = call.shard_window_bytes;
        let start = Some(wire::ScanRequest { plan, ..request });
        call.send(wire::ShardScanOrder { scan: number, start, allowed_bytes, cancels: false });
        ShardRows { call, number, inbox, taken_bytes: 0, allowed_bytes, has_ended: false }
    }
}

impl SharedCall {
    /// A new call, with the inbox of its first scan.
    fn open(channel: SharedScanChannel) -> (Arc<Self>, NumberedInbox) {
        let SharedScanChannel { channel, window, shard_window_bytes } = channel;
        let (orders, queued) = mpsc::unbounded_channel();
        let mut inboxes = Inboxes::new(orders);
        let first = inboxes.add();
        let inboxes = Arc::new(Mutex::new(inboxes));

        let receiving = Arc::clone(&inboxes);
        tokio::spawn(async move {
            let failure = receive(channel, queued, &receiving).await.err();
            receiving.lock().end(failure.as_ref());
        });
        (Arc::new(Self { inboxes, shard_window_bytes, _window: window }), first)
    }

    /// `None` if the call has ended.
    fn join(self: Arc<Self>) -> Option<(Arc<Self>, NumberedInbox)> {
        let mut inboxes = self.inboxes.lock();
        let inbox = inboxes.orders.is_some().then(|| inboxes.add())?;
        drop(inboxes);
        Some((self, inbox))
    }

    fn send(&self, order: wire::ShardScanOrder) {
        if let Some(orders) = &self.inboxes.lock().orders {
            // The send fails when the call has broken, of which the inboxes tell.
            let _ = orders.send(order);
        }
    }
}

impl Inboxes {
    fn new(orders: mpsc::UnboundedSender<wire::ShardScanOrder>) -> Self {
        Self { open: HashMap::new(), next_number: 0, orders: Some(orders) }
    }

    fn add(&mut self) -> NumberedInbox {
        let (sender, inbox) = mpsc::unbounded_channel();
        let number = self.next_number;
        self.next_number += 1;
        self.open.insert(number, sender);
        (number, inbox)
    }

    fn deliver(&mut self, message: wire::ShardScanMessage) {
        let (Some(inbox), Some(body)) = (self.open.get(&message.scan), message.body) else { return };
        let is_last = matches!(body, Body::End(_) | Body::Failure(_));

        // The send fails when the scan was just dropped.
        let _ = inbox.send(Ok(body));
        if is_last {
            self.remove(message.scan);
        }
    }

    fn remove(&mut self, number: u32) {
        self.open.remove(&number);
        if self.open.is_empty() {
            self.orders = None;
        }
    }

    fn end(&mut self, failure: Option<&Status>) {
        self.orders = None;
        for (_, inbox) in self.open.drain() {
            if let Some(failure) = failure {
                let _ = inbox.send(Err(failure.clone()));
            }
        }
    }
}

impl ShardRows {
    /// The next message, as a call for this scan alone would return it.
    pub async fn message(&mut self) -> Result<Option<wire::ScanResponse>, Status> {
        let window_bytes = self.call.shard_window_bytes;
        while !self.has_ended {
            let ended = || Status::unavailable("the call has ended before its scans");
            match self.inbox.recv().await.ok_or_else(ended)?? {
                Body::Response(response) => {
                    self.taken_bytes += response.batch.len() as u64;
                    if self.allowed_bytes < self.taken_bytes + window_bytes / 2 {
                        self.allow(self.taken_bytes + window_bytes);
                    }
                    return Ok(Some(response));
                }
                Body::NeededBytes(bytes) if bytes > self.allowed_bytes => {
                    self.allow(bytes.saturating_add(window_bytes))
                }
                Body::NeededBytes(_) => {}
                Body::End(_) => self.has_ended = true,
                Body::Failure(failure) => {
                    return Err(Rejection::try_from(failure).unwrap_or_else(Rejection::from).into());
                }
            }
        }
        Ok(None)
    }

    fn allow(&mut self, allowed_bytes: u64) {
        self.allowed_bytes = allowed_bytes;
        self.call.send(wire::ShardScanOrder { scan: self.number, start: None, allowed_bytes, cancels: false });
    }
}

impl Drop for ShardRows {
    fn drop(&mut self) {
        if !self.has_ended {
            self.call.send(wire::ShardScanOrder { scan: self.number, start: None, allowed_bytes: 0, cancels: true });
        }
        self.call.inboxes.lock().remove(self.number);
    }
}

/// Makes the call, and passes its messages on until it ends.
async fn receive(
    channel: NodeChannel,
    orders: mpsc::UnboundedReceiver<wire::ShardScanOrder>,
    inboxes: &Mutex<Inboxes>,
) -> Result<(), Status> {
    let mut client = DataNodeClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let mut messages = client.scan_many(UnboundedReceiverStream::new(orders)).await?.into_inner();
    while let Some(message) = messages.message().await? {
        inboxes.lock().deliver(message);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_call_ends_with_its_last_scan_although_nothing_was_read() {
        let (orders, queued) = mpsc::unbounded_channel();
        let mut inboxes = Inboxes::new(orders);
        let mut scans = [inboxes.add(), inboxes.add()];

        for (number, _) in &scans {
            assert!(!queued.is_closed());
            inboxes.deliver(wire::ShardScanMessage { scan: *number, body: Some(Body::End(wire::Done {})) });
        }
        assert!(queued.is_closed());

        inboxes.end(Some(&Status::unavailable("the node has stopped")));
        for (_, inbox) in &mut scans {
            assert_matches!(inbox.try_recv(), Ok(Ok(Body::End(_))));
        }
    }
}
