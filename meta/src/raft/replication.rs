//! openraft's calls to one member. openraft gives an append one heartbeat interval, and then repeats it. So a transfer
//! of entries outlives the call that began it, and the repeated calls send heartbeats until the transfer has ended.

use std::future::Future;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::error::{Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{AnyError, BasicNode, LogId, Snapshot, Vote};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use tracing::info;

use super::network::{RaftPeer, RaftTransport};
use super::{TypeConfig, messages};

/// Pause before a member that could not be reached is retried.
const BACKOFF: Duration = Duration::from_millis(100);

type CallError = RPCError<u64, BasicNode, RaftError<u64>>;
type AppendResult = Result<AppendEntriesResponse<u64>, CallError>;

/// One member as the target of openraft's calls.
pub(super) struct ReplicationTarget {
    peer: RaftPeer,
    transfer: Option<EntryTransfer>,
}

/// Entries on their way to the member.
struct EntryTransfer {
    origin: TransferOrigin,
    last: LogId<u64>,
    /// The member's answer. The mutex is never locked: it only makes the future `Sync`, as openraft demands.
    answer: Mutex<BoxFuture<'static, AppendResult>>,
}

/// Two appends with equal origins begin with the same entries, since a leader never changes its own log.
#[derive(PartialEq)]
struct TransferOrigin {
    vote: Vote<u64>,
    previous: Option<LogId<u64>>,
    address: String,
}

impl RaftNetworkFactory<TypeConfig> for RaftTransport {
    type Network = ReplicationTarget;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> ReplicationTarget {
        ReplicationTarget { peer: self.peer(target, node.addr.clone()), transfer: None }
    }
}

impl RaftNetwork<TypeConfig> for ReplicationTarget {
    async fn append_entries(&mut self, request: AppendEntriesRequest<TypeConfig>, option: RPCOption) -> AppendResult {
        self.peer.check_awake()?;
        let Some(last) = request.entries.last().map(|entry| entry.log_id) else {
            return send_heartbeat(&self.peer, request, option.hard_ttl()).await;
        };

        let origin = TransferOrigin { vote: request.vote, previous: request.prev_log_id, address: self.peer.address() };
        let answer = match &mut self.transfer {
            Some(transfer) if transfer.origin == origin => tokio::select! {
                biased;
                answer = transfer.finish(last) => answer,
                answer = stand_in(&self.peer, request, option.hard_ttl()) => match answer {
                    Ok(AppendEntriesResponse::PartialSuccess(_)) | Err(_) => return answer,
                    // The member would reject the entries too.
                    rejected => rejected,
                },
            },
            slot => slot.insert(EntryTransfer::start(&self.peer, origin, last, request)).finish(last).await,
        };

        self.transfer = None;
        answer
    }

    async fn vote(&mut self, request: VoteRequest<u64>, option: RPCOption) -> Result<VoteResponse<u64>, CallError> {
        let is_invited = self.peer.is_invited_for(request.vote.leader_id.term);
        let body = messages::encode_vote(self.peer.envelope(), &request, is_invited);
        let answer = self.peer.send(messages::VOTE, body, option.hard_ttl()).await;
        let answer = answer.map_err(|status| Unreachable::new(&status))?;
        messages::decode_vote_answer(&answer).ok_or_else(|| malformed().into())
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote<u64>,
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
        self.peer.check_awake()?;

        let answer = tokio::select! {
            answer = send_snapshot(&self.peer, &vote, &snapshot) => answer,
            closed = cancel => return Err(closed.into()),
        };
        let answer = answer.map_err(|status| StreamingError::Unreachable(Unreachable::new(&status)))?;
        messages::decode_snapshot_answer(&answer).ok_or_else(|| malformed().into())
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(BACKOFF))
    }
}

impl EntryTransfer {
    fn start(
        peer: &RaftPeer,
        origin: TransferOrigin,
        last: LogId<u64>,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Self {
        let peer = peer.clone();
        let answer = async move {
            let body = messages::encode_append(peer.envelope(), request);
            decode_append_result(peer.transfer(messages::APPEND, body, &mut peer.pacer()).await)
        };
        Self { origin, last, answer: Mutex::new(Box::pin(answer)) }
    }

    /// The answer to an append of the entries up to `wanted`. The log may have grown since the transfer began.
    async fn finish(&mut self, wanted: LogId<u64>) -> AppendResult {
        let answer = self.answer.get_mut().await?;
        match answer {
            AppendEntriesResponse::Success if self.last < wanted => {
                Ok(AppendEntriesResponse::PartialSuccess(Some(self.last)))
            }
            answer => Ok(answer),
        }
    }
}

/// Answers an append whose entries are still on their way by a heartbeat. The member keeps its leader, and the leader
/// keeps its quorum.
async fn stand_in(peer: &RaftPeer, mut request: AppendEntriesRequest<TypeConfig>, timeout: Duration) -> AppendResult {
    let repeat_at = Instant::now() + timeout / 2;
    let previous = request.prev_log_id;
    request.entries.clear();

    match send_heartbeat(peer, request, timeout).await? {
        AppendEntriesResponse::Success => {
            // openraft repeats an unfinished append at once.
            sleep_until(repeat_at).await;
            Ok(AppendEntriesResponse::PartialSuccess(previous))
        }
        answer => Ok(answer),
    }
}

async fn send_heartbeat(peer: &RaftPeer, request: AppendEntriesRequest<TypeConfig>, timeout: Duration) -> AppendResult {
    assert!(request.entries.is_empty(), "entries need a transfer");
    let body = messages::encode_append(peer.envelope(), request);
    decode_append_result(peer.send(messages::APPEND, body, timeout).await)
}

/// Returns the answer to the last part.
async fn send_snapshot(
    peer: &RaftPeer,
    vote: &Vote<u64>,
    snapshot: &Snapshot<TypeConfig>,
) -> Result<Vec<u8>, tonic::Status> {
    let mut pacer = peer.pacer();
    let mut answer = Vec::new();
    let mut parts = 0;
    let mut bytes = 0;
    for part in snapshot.snapshot.parts() {
        parts += 1;
        bytes += part.len();
        let body = messages::encode_snapshot(peer.envelope(), vote, part);
        answer = peer.transfer(messages::SNAPSHOT, body, &mut pacer).await?;
    }

    info!(to = peer.node(), parts, bytes, "sent a Raft snapshot");
    Ok(answer)
}

#[expect(clippy::result_large_err, reason = "openraft chooses the error's type")]
fn decode_append_result(answer: Result<Vec<u8>, tonic::Status>) -> AppendResult {
    let answer = answer.map_err(|status| Unreachable::new(&status))?;
    messages::decode_append_answer(&answer).ok_or_else(|| malformed().into())
}

fn malformed() -> NetworkError {
    NetworkError::from(AnyError::error("the answer is malformed"))
}
