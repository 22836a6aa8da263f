//! openraft's requests and answers as prost messages, for `RaftRequest.body`.

use std::sync::Arc;

use meridian_proto::start::KnownStart;
use meridian_proto::{Incarnation, Rejection, StartNonce, wire};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use parking_lot::Mutex;
use prost::Message;

use super::machine::to_snapshot;
use super::storage::{from_raft_entry, from_raft_vote, to_raft_entry, to_raft_vote};
use super::{Raft, RaftLogId, RaftVote, TypeConfig, to_entry_id, to_raft_id};
use crate::log::{EntryId, RaftSnapshot, SnapshotDecoder, StoredVote, decode_entry, encode_entry};

/// Values of `RaftRequest.kind`.
pub(super) const APPEND: u32 = 1;
pub(super) const VOTE: u32 = 2;
pub(super) const SNAPSHOT: u32 = 3;
pub(super) const INVITATION: u32 = 4;
/// Only an envelope, from which a leader learns the sender's address. It goes to no release before 0.3.0.
pub(super) const ADDRESS: u32 = 5;
/// A slice of a long message of another kind. Releases before 0.4.0 reject it.
pub(super) const SLICE: u32 = 6;
/// Only an envelope, which asks for the target's stored vote (R62). It is sent from cluster version 3 on.
pub(super) const VOTE_QUESTION: u32 = 7;

#[derive(Clone, PartialEq, Message)]
struct IdMessage {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    node: u64,
    #[prost(uint64, tag = "3")]
    index: u64,
}

#[derive(Clone, PartialEq, Message)]
struct BallotMessage {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    node: u64,
    #[prost(bool, tag = "3")]
    committed: bool,
}

/// The sender and the target of a message. The sender's address is included because a member may have moved when the
/// catalog cannot be changed. The target is named because another member may now be at its address, whose answers must
/// not count as the target's. Both are named with their start, so that a copied directory can neither send nor answer
/// as its member.
#[derive(Clone, PartialEq, Message)]
pub(super) struct EnvelopeMessage {
    #[prost(uint64, tag = "1")]
    pub sender: u64,
    #[prost(string, tag = "2")]
    pub address: String,
    #[prost(uint64, tag = "3")]
    pub target: u64,
    /// The sender's start. Absent in messages of releases without start nonces.
    #[prost(message, optional, tag = "4")]
    pub start: Option<wire::Start>,
    /// The last start of the target that the sender's catalog knows.
    #[prost(uint64, tag = "5")]
    pub target_incarnation: u64,
    #[prost(fixed64, tag = "6")]
    pub target_mark: u64,
}

impl EnvelopeMessage {
    /// The target's last start, as the sender knows it.
    pub(super) fn heard_of_target(&self) -> Option<KnownStart> {
        let incarnation = Incarnation(self.target_incarnation);
        let heard = KnownStart { incarnation, nonce: StartNonce(self.target_mark) };
        (incarnation > Incarnation(0)).then_some(heard)
    }
}

#[derive(Clone, PartialEq, Message)]
struct AppendMessage {
    #[prost(message, optional, tag = "1")]
    envelope: Option<EnvelopeMessage>,
    #[prost(message, optional, tag = "2")]
    vote: Option<BallotMessage>,
    #[prost(message, optional, tag = "3")]
    previous: Option<IdMessage>,
    /// The entries, encoded as in the log.
    #[prost(bytes = "vec", repeated, tag = "4")]
    entries: Vec<Vec<u8>>,
    #[prost(message, optional, tag = "5")]
    committed: Option<IdMessage>,
}

#[derive(Clone, PartialEq, Message)]
struct AppendAnswer {
    #[prost(enumeration = "AppendOutcome", tag = "1")]
    outcome: i32,
    /// The last matching entry, for a partial success.
    #[prost(message, optional, tag = "2")]
    matched: Option<IdMessage>,
    /// The higher vote that made the member reject the request.
    #[prost(message, optional, tag = "3")]
    vote: Option<BallotMessage>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
enum AppendOutcome {
    Unspecified = 0,
    Success = 1,
    Partial = 2,
    Conflict = 3,
    HigherVote = 4,
}

#[derive(Clone, PartialEq, Message)]
struct VoteMessage {
    #[prost(message, optional, tag = "1")]
    envelope: Option<EnvelopeMessage>,
    #[prost(message, optional, tag = "2")]
    vote: Option<BallotMessage>,
    #[prost(message, optional, tag = "3")]
    last: Option<IdMessage>,
    /// Whether the last leader has asked the candidate to stand.
    #[prost(bool, tag = "4")]
    is_invited: bool,
}

#[derive(Clone, PartialEq, Message)]
struct InvitationMessage {
    #[prost(message, optional, tag = "1")]
    envelope: Option<EnvelopeMessage>,
    /// The term of the leader that invites.
    #[prost(uint64, tag = "2")]
    term: u64,
}

#[derive(Clone, PartialEq, Message)]
struct VoteAnswer {
    #[prost(message, optional, tag = "1")]
    vote: Option<BallotMessage>,
    #[prost(bool, tag = "2")]
    granted: bool,
    #[prost(message, optional, tag = "3")]
    last: Option<IdMessage>,
}

#[derive(Clone, PartialEq, Message)]
struct SnapshotMessage {
    #[prost(message, optional, tag = "1")]
    envelope: Option<EnvelopeMessage>,
    #[prost(message, optional, tag = "2")]
    vote: Option<BallotMessage>,
    /// A whole snapshot, from a leader that still runs 0.1.0.
    #[prost(bytes = "vec", optional, tag = "3")]
    whole: Option<Vec<u8>>,
    /// A part of a snapshot, encoded as on disk.
    #[prost(bytes = "vec", tag = "4")]
    piece: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct SliceMessage {
    #[prost(message, optional, tag = "1")]
    pub envelope: Option<EnvelopeMessage>,
    /// The sender's number for the whole message.
    #[prost(uint64, tag = "2")]
    pub transfer: u64,
    #[prost(uint64, tag = "3")]
    pub offset: u64,
    #[prost(bytes = "vec", tag = "4")]
    pub bytes: Vec<u8>,
    /// The last slice gets the whole message's answer, and the others an empty one.
    #[prost(bool, tag = "5")]
    pub is_last: bool,
    /// The kind of the whole message.
    #[prost(uint32, tag = "6")]
    pub kind: u32,
}

/// The Raft snapshot that a leader is sending.
#[derive(Default)]
pub(super) struct IncomingSnapshot(Arc<Mutex<SnapshotDecoder>>);

impl IncomingSnapshot {
    /// Adds a part, and returns the snapshot after its last one. After an error the leader starts again.
    async fn add(&self, message: SnapshotMessage) -> Result<Option<RaftSnapshot>, Rejection> {
        let decoder = Arc::clone(&self.0);
        // After the last part the whole catalog is validated, which would hold up the heartbeats on this thread.
        let decoded = tokio::task::spawn_blocking(move || match message.whole {
            Some(whole) => RaftSnapshot::decode_v1(&whole).map(Some),
            None => decoder.lock().add(&message.piece),
        });
        decoded.await.map_err(stopped)?.map_err(Rejection::Protocol)
    }
}

#[derive(Clone, PartialEq, Message)]
struct SnapshotAnswer {
    #[prost(message, optional, tag = "1")]
    vote: Option<BallotMessage>,
}

fn id_message(id: &RaftLogId) -> IdMessage {
    let EntryId { term, node, index } = to_entry_id(id);
    IdMessage { term, node, index }
}

fn raft_id(message: &IdMessage) -> RaftLogId {
    to_raft_id(EntryId { term: message.term, node: message.node, index: message.index })
}

fn ballot_message(vote: &RaftVote) -> BallotMessage {
    let StoredVote { term, node, committed } = from_raft_vote(vote);
    BallotMessage { term, node, committed }
}

fn ballot(message: Option<BallotMessage>) -> Option<RaftVote> {
    let BallotMessage { term, node, committed } = message?;
    Some(to_raft_vote(StoredVote { term, node, committed }))
}

/// Only an elected leader sends entries and snapshots. Raft relies on that without checking it.
fn leader_ballot(message: Option<BallotMessage>) -> Option<RaftVote> {
    ballot(message).filter(|vote| vote.committed)
}

pub(super) fn encode_append(envelope: EnvelopeMessage, request: AppendEntriesRequest<TypeConfig>) -> Vec<u8> {
    AppendMessage {
        envelope: Some(envelope),
        vote: Some(ballot_message(&request.vote)),
        previous: request.prev_log_id.as_ref().map(id_message),
        entries: request.entries.into_iter().map(|entry| encode_entry(&from_raft_entry(entry))).collect(),
        committed: request.leader_commit.as_ref().map(id_message),
    }
    .encode_to_vec()
}

/// The answer to an append of the entries after `previous` and up to `last`. `None` also if it fits no such append.
pub(super) fn decode_append_answer(
    body: &[u8],
    previous: Option<RaftLogId>,
    last: Option<RaftLogId>,
) -> Option<AppendResult<TypeConfig>> {
    let answer = AppendAnswer::decode(body).ok()?;
    match answer.outcome() {
        AppendOutcome::Success => Some(Ok(last)),
        AppendOutcome::Partial => {
            let matched = answer.matched.as_ref().map(raft_id);
            (previous..=last).contains(&matched).then_some(Ok(matched))
        }
        AppendOutcome::Conflict => Some(Err(AppendError::Conflict { log_id: previous?, hint: None })),
        AppendOutcome::HigherVote => Some(Err(AppendError::HigherVote(ballot(answer.vote)?))),
        AppendOutcome::Unspecified => None,
    }
}

pub(super) fn encode_vote(envelope: EnvelopeMessage, request: &VoteRequest<TypeConfig>, is_invited: bool) -> Vec<u8> {
    VoteMessage {
        is_invited,
        envelope: Some(envelope),
        vote: Some(ballot_message(&request.vote)),
        last: request.last_log_id.as_ref().map(id_message),
    }
    .encode_to_vec()
}

pub(super) fn encode_address(envelope: EnvelopeMessage) -> Vec<u8> {
    AnyMessage { envelope: Some(envelope) }.encode_to_vec()
}

pub(super) fn encode_invitation(envelope: EnvelopeMessage, term: u64) -> Vec<u8> {
    InvitationMessage { envelope: Some(envelope), term }.encode_to_vec()
}

pub(super) fn decode_invitation(body: &[u8]) -> Result<u64, Rejection> {
    InvitationMessage::decode(body).map(|message| message.term).or_else(|_| malformed())
}

/// A member without a vote answers with the term 0, which no leader has.
pub(super) fn encode_stored_vote(vote: Option<StoredVote>) -> Vec<u8> {
    let StoredVote { term, node, committed } = vote.unwrap_or_default();
    BallotMessage { term, node, committed }.encode_to_vec()
}

pub(super) fn decode_stored_vote(body: &[u8]) -> Option<StoredVote> {
    let BallotMessage { term, node, committed } = BallotMessage::decode(body).ok()?;
    Some(StoredVote { term, node, committed })
}

pub(super) fn decode_slice(body: &[u8]) -> Result<SliceMessage, Rejection> {
    SliceMessage::decode(body).or_else(|_| malformed())
}

pub(super) fn decode_vote_answer(body: &[u8]) -> Option<VoteResponse<TypeConfig>> {
    let answer = VoteAnswer::decode(body).ok()?;
    let last = answer.last.as_ref().map(raft_id);
    Some(VoteResponse { vote: ballot(answer.vote)?, vote_granted: answer.granted, last_log_id: last })
}

/// The message for a part of a snapshot. Only the last part gets an answer with a body.
pub(super) fn encode_snapshot(envelope: EnvelopeMessage, vote: &RaftVote, piece: Vec<u8>) -> Vec<u8> {
    SnapshotMessage { envelope: Some(envelope), vote: Some(ballot_message(vote)), whole: None, piece }.encode_to_vec()
}

pub(super) fn decode_snapshot_answer(body: &[u8]) -> Option<SnapshotResponse<TypeConfig>> {
    let answer = SnapshotAnswer::decode(body).ok()?;
    Some(SnapshotResponse::new(ballot(answer.vote)?))
}

/// The result of another member's message.
#[derive(Default)]
pub(super) struct DispatchResult {
    pub body: Vec<u8>,
    pub sender: Option<(u64, String)>,
    /// Whether the sender leads, as far as this member knows.
    pub heard_leader: bool,
    /// The term of an invited candidate whose log is shorter than this member's.
    pub lagging_candidate_term: Option<u64>,
}

/// Passes a message to Raft.
pub(super) async fn dispatch(
    raft: &Raft,
    arriving: &IncomingSnapshot,
    kind: u32,
    body: &[u8],
) -> Result<DispatchResult, Rejection> {
    match kind {
        APPEND => handle_append(raft, body).await,
        VOTE => handle_vote(raft, body).await,
        SNAPSHOT => handle_snapshot(raft, arriving, body).await,
        other => Err(Rejection::Protocol(format!("unknown Raft message {other}"))),
    }
}

fn malformed<T>() -> Result<T, Rejection> {
    Err(Rejection::Protocol("the Raft message is malformed".to_owned()))
}

fn stopped(error: impl std::fmt::Display) -> Rejection {
    Rejection::Unavailable(error.to_string())
}

fn sender(message: Option<EnvelopeMessage>) -> Option<(u64, String)> {
    message.filter(|envelope| !envelope.address.is_empty()).map(|envelope| (envelope.sender, envelope.address))
}

/// The first field of every message.
#[derive(Clone, PartialEq, Message)]
struct AnyMessage {
    #[prost(message, optional, tag = "1")]
    envelope: Option<EnvelopeMessage>,
}

/// The envelope of a message of any kind.
pub(super) fn envelope_of(body: &[u8]) -> Result<EnvelopeMessage, Rejection> {
    match AnyMessage::decode(body) {
        Ok(AnyMessage { envelope: Some(envelope) }) => Ok(envelope),
        _ => malformed(),
    }
}

async fn handle_append(raft: &Raft, body: &[u8]) -> Result<DispatchResult, Rejection> {
    let Ok(message) = AppendMessage::decode(body) else { return malformed() };
    let entries: Option<Vec<_>> = message.entries.iter().map(|bytes| decode_entry(bytes).map(to_raft_entry)).collect();
    let (Some(vote), Some(entries)) = (leader_ballot(message.vote), entries) else { return malformed() };
    let request = AppendEntriesRequest {
        vote,
        prev_log_id: message.previous.as_ref().map(raft_id),
        entries,
        leader_commit: message.committed.as_ref().map(raft_id),
    };
    let response = raft.append_entries(request).await.map_err(stopped)?;
    let (outcome, higher) = match response {
        Ok(_) => (AppendOutcome::Success, None),
        Err(AppendError::Conflict { .. }) => (AppendOutcome::Conflict, None),
        Err(AppendError::HigherVote(vote)) => (AppendOutcome::HigherVote, Some(vote)),
    };
    let answer = AppendAnswer { outcome: outcome.into(), matched: None, vote: higher.as_ref().map(ballot_message) };
    Ok(DispatchResult {
        body: answer.encode_to_vec(),
        sender: sender(message.envelope),
        heard_leader: higher.is_none(),
        ..Default::default()
    })
}

async fn handle_vote(raft: &Raft, body: &[u8]) -> Result<DispatchResult, Rejection> {
    let Ok(message) = VoteMessage::decode(body) else { return malformed() };
    let Some(vote) = ballot(message.vote) else { return malformed() };
    if message.is_invited {
        leave_leader(raft, vote.leader_id.term).await?;
    }
    let last_log_id = message.last.as_ref().map(raft_id);
    let response = raft.vote(VoteRequest::new(vote, last_log_id)).await.map_err(stopped)?;
    let is_lagging = message.is_invited && response.last_log_id > last_log_id;
    let answer = VoteAnswer {
        vote: Some(ballot_message(&response.vote)),
        granted: response.vote_granted,
        last: response.last_log_id.as_ref().map(id_message),
    };
    Ok(DispatchResult {
        body: answer.encode_to_vec(),
        sender: sender(message.envelope),
        heard_leader: false,
        lagging_candidate_term: is_lagging.then_some(vote.leader_id.term),
    })
}

/// A voter rejects all candidates while it hears its leader. It leaves that leader by entering `term` with a vote for
/// nobody, since no node has the id 0. Raft allows any member to raise its term.
async fn leave_leader(raft: &Raft, term: u64) -> Result<(), Rejection> {
    let current = raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped)?;
    // The term must rise however long this member's log is, so that it can stand in place of a lagging candidate.
    let longest = to_raft_id(EntryId { term: u64::MAX, node: u64::MAX, index: u64::MAX });
    let nobody = RaftVote::new(term, 0);
    let request = VoteRequest { vote: nobody, last_log_id: Some(longest), leadership_transfer_from: Some(current) };
    raft.vote(request).await.map(drop).map_err(stopped)
}

async fn handle_snapshot(raft: &Raft, arriving: &IncomingSnapshot, body: &[u8]) -> Result<DispatchResult, Rejection> {
    let Ok(mut message) = SnapshotMessage::decode(body) else { return malformed() };
    let Some(vote) = leader_ballot(message.vote.take()) else { return malformed() };
    let sender = sender(message.envelope.take());
    let Some(snapshot) = arriving.add(message).await? else {
        return Ok(DispatchResult { sender, ..Default::default() });
    };
    // Raft would panic on a snapshot from after its sender's term.
    if snapshot.last.is_some_and(|last| to_raft_id(last).leader_id > vote.leader_id) {
        return malformed();
    }

    let response = raft.install_full_snapshot(vote, to_snapshot(Arc::new(snapshot))).await.map_err(stopped)?;
    let answer = SnapshotAnswer { vote: Some(ballot_message(&response.vote)) };
    Ok(DispatchResult {
        body: answer.encode_to_vec(),
        sender,
        heard_leader: response.vote == vote,
        ..Default::default()
    })
}
