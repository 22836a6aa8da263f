//! Sends messages to other members, through their `Meta.Raft`.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use meridian_cluster::ChannelPool;
use meridian_cluster::channel::CATALOG_BYTES_MAX;
use meridian_proto::start::ProcessStart;
use meridian_proto::wire::meta_client::MetaClient as WireClient;
use meridian_proto::{ClusterId, NodeId, Rejection, WIRE_VERSION, wire};
use openraft::error::{Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{AnyError, BasicNode, Snapshot, Vote};
use tokio::sync::watch;
use tracing::{info, warn};

use super::TypeConfig;
use super::addresses::AddressBook;
use super::machine::PublishedState;
use super::messages::{self, EnvelopeMessage};

/// Pause before a member that could not be reached is retried.
const BACKOFF: Duration = Duration::from_millis(100);

type CallError = RPCError<u64, BasicNode, RaftError<u64>>;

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
pub(super) struct RaftPeer {
    network: RaftTransport,
    node: u64,
    /// The member's address when it joined.
    address: String,
}

impl RaftNetworkFactory<TypeConfig> for RaftTransport {
    type Network = RaftPeer;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> RaftPeer {
        self.peer(target, node.addr.clone())
    }
}

impl RaftPeer {
    /// Asks the member to stand for the term after this leader's.
    pub(super) async fn invite(&self, term: u64, timeout: Duration) -> Result<(), tonic::Status> {
        self.send(messages::INVITATION, messages::encode_invitation(self.envelope(), term), timeout).await.map(drop)
    }

    /// Tells the member where this one can be reached.
    pub(super) async fn send_address(&self, timeout: Duration) -> Result<(), tonic::Status> {
        self.send(messages::ADDRESS, messages::encode_address(self.envelope()), timeout).await.map(drop)
    }

    async fn send(&self, kind: u32, body: Vec<u8>, timeout: Duration) -> Result<Vec<u8>, tonic::Status> {
        let address = self.network.book.get(self.node).unwrap_or_else(|| self.address.clone());
        let mut client = WireClient::new(self.network.channels.node_channel(NodeId(self.node), &address))
            .max_encoding_message_size(CATALOG_BYTES_MAX);
        let cluster_id = self.network.cluster.to_string();
        let request = wire::RaftRequest { wire_version: WIRE_VERSION, kind, body, cluster_id };
        let answer = match tokio::time::timeout(timeout, client.raft(request)).await {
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
        let (node, mut unreachable) =
            (self.node, self.network.unreachable.lock().unwrap_or_else(PoisonError::into_inner));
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
    fn check_awake(&self) -> Result<(), Unreachable> {
        if self.network.is_paused.load(Ordering::Acquire) {
            return Err(Unreachable::new(&AnyError::error("this leader is stepping down")));
        }
        Ok(())
    }

    fn envelope(&self) -> EnvelopeMessage {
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

fn malformed() -> NetworkError {
    NetworkError::from(AnyError::error("the answer is malformed"))
}

impl RaftNetwork<TypeConfig> for RaftPeer {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, CallError> {
        self.check_awake()?;
        let body = messages::encode_append(self.envelope(), request);
        let answer = self.send(messages::APPEND, body, option.hard_ttl()).await;
        let answer = answer.map_err(|status| RPCError::Unreachable(Unreachable::new(&status)))?;
        messages::decode_append_answer(&answer).ok_or_else(|| malformed().into())
    }

    async fn vote(&mut self, request: VoteRequest<u64>, option: RPCOption) -> Result<VoteResponse<u64>, CallError> {
        let is_invited = request.vote.leader_id.term == self.network.invited_term.load(Ordering::Acquire);
        let body = messages::encode_vote(self.envelope(), &request, is_invited);
        let answer = self.send(messages::VOTE, body, option.hard_ttl()).await;
        let answer = answer.map_err(|status| RPCError::Unreachable(Unreachable::new(&status)))?;
        messages::decode_vote_answer(&answer).ok_or_else(|| malformed().into())
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote<u64>,
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
        self.check_awake()?;
        let sending = async {
            let (mut answer, mut parts, mut bytes) = (Vec::new(), 0, 0);
            for part in snapshot.snapshot.parts() {
                (parts, bytes) = (parts + 1, bytes + part.len());
                let body = messages::encode_snapshot(self.envelope(), &vote, part);
                answer = self.send(messages::SNAPSHOT, body, option.hard_ttl()).await?;
            }
            info!(to = self.node, parts, bytes, "sent a Raft snapshot");
            Ok::<_, tonic::Status>(answer)
        };
        let answer = tokio::select! {
            answer = sending => answer,
            closed = cancel => return Err(closed.into()),
        };
        let answer = answer.map_err(|status| StreamingError::Unreachable(Unreachable::new(&status)))?;
        messages::decode_snapshot_answer(&answer).ok_or_else(|| malformed().into())
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(BACKOFF))
    }
}
