//! openraft's calls to one member. openraft sets them no time limit, and sends heartbeats beside a transfer of entries.
//! Its pre-votes and transfers of the leadership are never sent, since members of earlier releases lack them.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use openraft::BasicNode;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use tokio::time::sleep;
use tracing::info;

use super::machine::SnapshotWithMeta;
use super::network::{RaftPeer, RaftTransport};
use super::{RaftLogId, RaftVote, TypeConfig, messages};
use crate::log::RaftSnapshot;

/// Pause before a member that could not be reached is retried.
const BACKOFF: Duration = Duration::from_millis(100);

type CallResult<T> = Result<T, RPCError<TypeConfig>>;

impl RaftNetworkFactory<TypeConfig> for RaftTransport {
    type Network = RaftPeer;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> RaftPeer {
        self.peer(target, node.addr.clone())
    }
}

impl RaftNetworkV2<TypeConfig> for RaftPeer {
    type SnapshotData = Arc<RaftSnapshot>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> CallResult<AppendResult<TypeConfig>> {
        if request.entries.is_empty() {
            // Raft accepts proposals only while a quorum has answered within its lease, so such answers must count.
            let lease = self.intervals().election_max;
            return send_heartbeat(self, request, lease).await;
        }

        self.check_awake()?;
        tokio::select! {
            biased;
            answer = send_entries(self, request) => answer,
            reason = wait_for_interruption(self) => Err(reason.into()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> CallResult<VoteResponse<TypeConfig>> {
        let is_invited = self.is_invited_for(request.vote.leader_id.term);
        let body = messages::encode_vote(self.envelope(), &request, is_invited);
        let answer = self.send(messages::VOTE, body, option.hard_ttl()).await.map_err(unanswered)?;
        messages::decode_vote_answer(&answer).ok_or_else(|| malformed().into())
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: SnapshotWithMeta,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        self.check_awake()?;

        let answer = tokio::select! {
            answer = send_snapshot(self, &vote, &snapshot.snapshot) => answer.map_err(unanswered)?,
            closed = cancel => return Err(closed.into()),
        };
        messages::decode_snapshot_answer(&answer).ok_or_else(|| malformed().into())
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}

pub(super) async fn send_heartbeat(
    peer: &RaftPeer,
    request: AppendEntriesRequest<TypeConfig>,
    timeout: Duration,
) -> CallResult<AppendResult<TypeConfig>> {
    assert!(request.entries.is_empty(), "entries need a transfer");
    peer.check_awake()?;

    let previous = request.prev_log_id;
    let body = messages::encode_append(peer.envelope(), request);
    decode_append_result(peer.send(messages::APPEND, body, timeout).await, previous, previous)
}

async fn send_entries(
    peer: &RaftPeer,
    request: AppendEntriesRequest<TypeConfig>,
) -> CallResult<AppendResult<TypeConfig>> {
    let (previous, last) = (request.prev_log_id, request.last_log_id());
    let body = messages::encode_append(peer.envelope(), request);
    decode_append_result(peer.transfer(messages::APPEND, body, &mut peer.pacer()).await, previous, last)
}

/// Waits until a transfer must end: this leader pauses, or the member is now sought at another address.
async fn wait_for_interruption(peer: &RaftPeer) -> Unreachable<TypeConfig> {
    let address = peer.address();
    loop {
        sleep(peer.intervals().heartbeat).await;
        if let Err(paused) = peer.check_awake() {
            return paused;
        }
        if peer.address() != address {
            return Unreachable::from_string("the member has another address");
        }
    }
}

/// Returns the answer to the last part.
async fn send_snapshot(peer: &RaftPeer, vote: &RaftVote, snapshot: &RaftSnapshot) -> Result<Vec<u8>, tonic::Status> {
    let mut pacer = peer.pacer();
    let mut answer = Vec::new();
    let mut parts = 0;
    let mut bytes = 0;
    for part in snapshot.parts() {
        parts += 1;
        bytes += part.len();
        let body = messages::encode_snapshot(peer.envelope(), vote, part);
        answer = peer.transfer(messages::SNAPSHOT, body, &mut pacer).await?;
    }

    info!(to = peer.node(), parts, bytes, "sent a Raft snapshot");
    Ok(answer)
}

fn decode_append_result(
    answer: Result<Vec<u8>, tonic::Status>,
    previous: Option<RaftLogId>,
    last: Option<RaftLogId>,
) -> CallResult<AppendResult<TypeConfig>> {
    let answer = answer.map_err(unanswered)?;
    messages::decode_append_answer(&answer, previous, last).ok_or_else(|| malformed().into())
}

fn unanswered(status: tonic::Status) -> Unreachable<TypeConfig> {
    Unreachable::new(&status)
}

fn malformed() -> NetworkError<TypeConfig> {
    NetworkError::from_string("the answer is malformed")
}
