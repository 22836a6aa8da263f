//! Sends messages to other members, through their `Meta.Raft`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use meridian_cluster::ChannelPool;
use meridian_cluster::channel::CATALOG_BYTES_MAX;
use meridian_proto::start::ProcessStart;
use meridian_proto::wire::meta_client::MetaClient as WireClient;
use meridian_proto::{ClusterId, NodeId, Rejection, WIRE_VERSION, wire};
use openraft::errors::Unreachable;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use super::addresses::AddressBook;
use super::machine::PublishedState;
use super::messages::{self, EnvelopeMessage, SliceMessage};
use super::slices::SlicePacer;
use super::{RaftIntervals, TypeConfig};

/// Longest wait for an answer within a transfer. The last answer comes when the entries or the snapshot are saved.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);

/// The reason why this process must no longer act for its member, once there is one.
#[derive(Clone)]
pub(super) struct ExpulsionSignal(Arc<watch::Sender<Option<String>>>);

impl Default for ExpulsionSignal {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(None)))
    }
}

impl ExpulsionSignal {
    /// Notes a reason. The first one is kept.
    pub(super) fn note(&self, reason: String) {
        self.0.send_if_modified(|known| {
            let is_first = known.is_none();
            known.get_or_insert(reason);
            is_first
        });
    }

    /// Notes an answer of another member. A catalog rejection in it is an objection to this process's start.
    pub(super) fn note_answer(&self, status: &tonic::Status) {
        if let Rejection::Catalog { message, .. } = Rejection::from_status(status.clone()) {
            self.note(message);
        }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Option<String>> {
        self.0.subscribe()
    }
}

/// Connects to the members of the group only.
#[derive(Clone)]
pub(super) struct RaftTransport {
    pub(super) cluster: ClusterId,
    pub(super) channels: ChannelPool,
    pub(super) book: AddressBook,
    pub(super) intervals: RaftIntervals,
    /// The number of the next message that is sent in slices.
    pub(super) next_transfer: Arc<AtomicU64>,
    /// The start and the address of this process.
    pub(super) start: ProcessStart,
    pub(super) address: String,
    pub(super) published: Arc<PublishedState>,
    pub(super) expelled: ExpulsionSignal,
    /// Whether this member leads but pauses, so that another one is elected.
    pub(super) is_paused: Arc<AtomicBool>,
    /// The term for which the last leader has invited this member to stand.
    pub(super) invited_term: Arc<AtomicU64>,
    /// The members whose last message failed.
    pub(super) unreachable: Arc<Mutex<BTreeSet<u64>>>,
}

impl RaftTransport {
    pub(super) fn peer(&self, node: u64, address: String) -> RaftPeer {
        RaftPeer { network: self.clone(), node, address }
    }
}

/// One member as the target of messages.
#[derive(Clone)]
pub(super) struct RaftPeer {
    network: RaftTransport,
    node: u64,
    /// The member's address when it joined.
    address: String,
}

impl RaftPeer {
    pub(super) fn node(&self) -> u64 {
        self.node
    }

    /// The address at which the next message tries to reach the member.
    pub(super) fn address(&self) -> String {
        self.network.book.get(self.node).unwrap_or_else(|| self.address.clone())
    }

    pub(super) fn intervals(&self) -> RaftIntervals {
        self.network.intervals
    }

    pub(super) fn pacer(&self) -> SlicePacer {
        SlicePacer::new(self.intervals().heartbeat)
    }

    /// Whether the last leader has invited this member to stand for the term.
    pub(super) fn is_invited_for(&self, term: u64) -> bool {
        term == self.network.invited_term.load(Ordering::Acquire)
    }

    /// Asks the member to stand for the term after this leader's.
    pub(super) async fn invite(&self, term: u64, timeout: Duration) -> Result<(), tonic::Status> {
        self.send(messages::INVITATION, messages::encode_invitation(self.envelope(), term), timeout).await.map(drop)
    }

    /// Tells the member where this one can be reached.
    pub(super) async fn send_address(&self, timeout: Duration) -> Result<(), tonic::Status> {
        self.send(messages::ADDRESS, messages::encode_address(self.envelope()), timeout).await.map(drop)
    }

    /// Sends a message of any length, and returns the answer's body.
    pub(super) async fn transfer(
        &self,
        kind: u32,
        body: Vec<u8>,
        pacer: &mut SlicePacer,
    ) -> Result<Vec<u8>, tonic::Status> {
        if body.len() <= pacer.slice_bytes() {
            return self.send(kind, body, TRANSFER_TIMEOUT).await;
        }

        let transfer = self.network.next_transfer.fetch_add(1, Ordering::Relaxed);
        let mut offset = 0;
        loop {
            let end = body.len().min(offset + pacer.slice_bytes());
            let is_last = end == body.len();
            let bytes = body[offset..end].to_vec();
            let envelope = Some(self.envelope());
            let slice = SliceMessage { envelope, transfer, offset: offset as u64, bytes, is_last, kind };

            let sent_at = Instant::now();
            match self.send(messages::SLICE, slice.encode_to_vec(), TRANSFER_TIMEOUT).await {
                Ok(answer) if is_last => return Ok(answer),
                Ok(_) => pacer.note_round_trip(sent_at.elapsed()),
                // The member is asked, since a restarted leader has no catalog until these entries are committed.
                Err(status) if offset == 0 && rejects_slices(messages::SLICE, &status) => {
                    return self.send(kind, body, TRANSFER_TIMEOUT).await;
                }
                Err(status) => return Err(status),
            }
            offset = end;
        }
    }

    pub(super) async fn send(&self, kind: u32, body: Vec<u8>, timeout: Duration) -> Result<Vec<u8>, tonic::Status> {
        let address = self.address();
        let mut client = WireClient::new(self.network.channels.node_channel(NodeId(self.node), &address))
            .max_encoding_message_size(CATALOG_BYTES_MAX);
        let cluster_id = self.network.cluster.to_string();
        let request = wire::RaftRequest { wire_version: WIRE_VERSION, kind, body, cluster_id };
        let answer = match tokio::time::timeout(timeout, client.raft(request)).await {
            Ok(Err(status)) if rejects_slices(kind, &status) => return Err(status),
            Ok(response) => {
                self.log_change(&address, response.as_ref().err());
                response.map(|response| response.into_inner().body)
            }
            Err(_) => Err(tonic::Status::deadline_exceeded("no answer in time")),
        };
        if let Err(status) = &answer {
            self.network.book.note_failure(self.node, &address);
            self.network.expelled.note_answer(status);
        }
        answer
    }

    /// Logs the first failure and the first success after it. A timeout is neither, since a busy member causes many.
    fn log_change(&self, address: &str, failure: Option<&tonic::Status>) {
        let (node, mut unreachable) = (self.node, self.network.unreachable.lock());
        match failure {
            Some(status) if unreachable.insert(node) => {
                warn!(node, address, error = status.message(), "an access node is unreachable")
            }
            None if unreachable.remove(&node) => info!(node, address, "an access node is reachable again"),
            _ => {}
        }
    }

    /// Sends nothing while this leader pauses. Followers take every message for a sign that the leader works.
    /// Stopping only the heartbeats is not enough, since Raft repeats entries that were not answered.
    pub(super) fn check_awake(&self) -> Result<(), Unreachable<TypeConfig>> {
        if self.network.is_paused.load(Ordering::Acquire) {
            return Err(Unreachable::from_string("this leader is stepping down"));
        }
        Ok(())
    }

    pub(super) fn envelope(&self) -> EnvelopeMessage {
        let heard = self.network.published.read(|state| state.catalog.known_start(NodeId(self.node)));
        EnvelopeMessage {
            sender: self.network.start.node.0,
            address: self.network.address.clone(),
            target: self.node,
            start: Some(self.network.start.clone().into()),
            target_incarnation: heard.map_or(0, |heard| heard.incarnation.0),
            target_mark: heard.map_or(0, |heard| heard.nonce.0),
        }
    }
}

/// Whether the answer to a message of this kind may come from a release before 0.4.0, which takes only whole messages.
fn rejects_slices(kind: u32, status: &tonic::Status) -> bool {
    kind == messages::SLICE && matches!(Rejection::from_status(status.clone()), Rejection::Protocol(_))
}
