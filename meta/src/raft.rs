//! The group: agreement on entries by openraft. Only this module knows openraft; all others use a [`RaftGroup`].

mod addresses;
mod storage;
mod machine;
mod messages;
mod slices;
mod network;
mod replication;
mod pre_vote;
mod read_index;
mod transfer;
mod unconfirmed;
mod votes;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use addresses::AddressBook;
pub use machine::{AppliedPosition, AppliedState};
use machine::{CatalogStateMachine, PublishedState};
use meridian_cluster::ChannelPool;
use meridian_proto::sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;
use meridian_proto::start::ProcessStart;
use meridian_proto::{ClusterId, NodeId, Rejection, WIRE_VERSION, wire};
use messages::{EnvelopeMessage, IncomingSnapshot};
use network::{ExpulsionSignal, RaftTransport};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use openraft::impls::leader_id_adv::LeaderId;
use openraft::{BasicNode, ChangeMembers, Config, ServerState, SnapshotPolicy};
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use slices::IncomingSlices;
use storage::RaftStorage;
use tokio::sync::{RwLock, watch};
use tokio::time::Instant;
use unconfirmed::FailedConfirmations;
pub use votes::LeaderClaim;

use crate::catalog::{CommandProposal, LeaderNonce, ProposalResult};
use crate::error::MetaError;
use crate::log::{EntryId, LogStore, MemberConfig, MetaLogEntry, OpenedLog, RaftPayload, StoredVote};

openraft::declare_raft_types!(
    /// Our types, as openraft needs them.
    pub(crate) TypeConfig:
        D = CommandBytes,
        R = ApplyResult,
        NodeId = u64,
        Node = BasicNode,
        LeaderId = RaftLeaderId,
);

/// Ordered by term and then by node, as [`EntryId`] is. All members of a group must compare votes in the same way.
type RaftLeaderId = LeaderId<u64, u64>;
type RaftLogId = openraft::LogId<RaftLeaderId>;
type RaftVote = openraft::Vote<RaftLeaderId>;
type RaftEntry = openraft::type_config::alias::EntryOf<TypeConfig>;
type Raft = openraft::Raft<TypeConfig, CatalogStateMachine>;

/// A proposal in its form in the log: an encoded `ProposeRequest`, then a [`LeaderNonce`].
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct CommandBytes(Vec<u8>);

impl fmt::Display for CommandBytes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "a command of {} bytes", self.0.len())
    }
}

/// The result of an entry. It is never serialised, since it goes from the state machine to the proposer within one
/// process.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct ApplyResult {
    #[serde(skip)]
    answer: Option<ProposalResult>,
}

/// Entries sent to a member in one message.
const ENTRIES_PER_MESSAGE: u64 = 256;
/// Entries that are kept although a Raft snapshot includes them, for members that are a little behind.
const ENTRIES_KEPT: u64 = 1000;

/// Longest wait for Raft to publish the state that it found on disk.
const FIRST_METRICS: Duration = Duration::from_millis(300);

/// How quickly the loss of a leader is noticed. A follower starts an election after a silence of `election_max` (the
/// leader's lease) plus a random time between `election_min` and `election_max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftIntervals {
    pub heartbeat: Duration,
    pub election_min: Duration,
    pub election_max: Duration,
}

impl Default for RaftIntervals {
    /// A silence of 1.1 to 1.4 s: a new leader within 2 s.
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(250),
            election_min: Duration::from_millis(400),
            election_max: Duration::from_millis(700),
        }
    }
}

pub struct GroupOptions {
    pub cluster: ClusterId,
    pub start: ProcessStart,
    /// Address at which others reach this member.
    pub address: String,
    pub channels: ChannelPool,
    pub intervals: RaftIntervals,
    /// Entries after which a new Raft snapshot is made and the log before it is purged.
    pub snapshot_every_entries: u64,
    /// Whether this member creates the group, unless its directory has one already.
    pub is_founder: bool,
}

/// One term of leadership: a term with the member that a quorum made its leader. Later terms are greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Leadership {
    pub term: u64,
    pub leader: NodeId,
}

/// Why a call to the group has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RaftFailure {
    /// This member does not lead, so nothing was proposed. Holds the leader's address, or an empty string if it is
    /// unknown.
    NotLeader(String),
    /// There was no quorum or no answer, or the member is stopping. A proposal may still be applied.
    Unavailable(String),
}

/// The term of leadership that a quorum confirmed, and the entry that a linearizable read must wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadIndex {
    pub leadership: Leadership,
    pub index: u64,
}

/// The current members of the group.
#[derive(Clone, Debug, Default)]
pub struct RaftMembership {
    pub voters: BTreeSet<u64>,
    pub learners: BTreeSet<u64>,
    /// Index of the last entry that each member is known to have. Known to the leader only.
    pub matched: BTreeMap<u64, u64>,
    /// Whether the group is between two sets of voters.
    pub is_changing: bool,
}

/// This node's member of the group. Cheap to clone; all clones share it.
#[derive(Clone)]
pub struct RaftGroup(Arc<Inner>);

struct Inner {
    raft: Raft,
    store: LogStore,
    arriving: IncomingSnapshot,
    slices: IncomingSlices,
    published: Arc<PublishedState>,
    book: AddressBook,
    cluster: ClusterId,
    start: ProcessStart,
    address: String,
    expelled: ExpulsionSignal,
    intervals: RaftIntervals,
    /// When this member last heard a leader.
    heard_leader: Mutex<Option<Instant>>,
    /// Whether this member leads but pauses, so that another one is elected.
    is_paused: Arc<AtomicBool>,
    /// Whether this member believes that it leads, while another one may have been elected.
    is_doubted: AtomicBool,
    failed_confirmations: Mutex<FailedConfirmations>,
    /// Whether this leader is about to stop, and accepts no more commands. It stands in no further election.
    is_handing_over: AtomicBool,
    /// Held shared by each proposal in flight, so that a handover can wait for them.
    proposals: RwLock<()>,
    network: RaftTransport,
    /// The term in which this member leads, and when that was first noticed.
    leading_since: Mutex<Option<(Leadership, Instant)>>,
}

impl RaftGroup {
    /// Starts this member on the contents of its directory.
    pub async fn start(options: GroupOptions, opened: OpenedLog) -> Result<Self, MetaError> {
        let config = Arc::new(config(&options)?);
        let book = AddressBook::default();
        let machine = CatalogStateMachine::new(opened.snapshots, book.clone());
        let published = machine.published();
        let expelled = ExpulsionSignal::default();
        let node = options.start.node;
        options.channels.own_nodes().add(options.cluster, node);
        let is_paused = Arc::<AtomicBool>::default();
        let network = RaftTransport {
            cluster: options.cluster,
            channels: options.channels,
            book: book.clone(),
            intervals: options.intervals,
            next_transfer: Arc::default(),
            start: options.start.clone(),
            address: options.address.clone(),
            published: Arc::clone(&published),
            expelled: expelled.clone(),
            is_paused: Arc::clone(&is_paused),
            invited_term: Arc::default(),
            unreachable: Arc::default(),
        };
        if options.is_founder {
            found(&opened.store, node, &options.address).await?;
        }
        resign(&opened.store, node).await?;
        let storage = RaftStorage(opened.store.clone());
        let raft = Raft::new(node.0, config, network.clone(), storage, machine).await;
        let raft = raft.map_err(|error| MetaError::Stopped(error.to_string()))?;
        Ok(Self(Arc::new(Inner {
            raft,
            store: opened.store,
            arriving: IncomingSnapshot::default(),
            slices: IncomingSlices::default(),
            published,
            book,
            cluster: options.cluster,
            start: options.start,
            address: options.address,
            expelled,
            intervals: options.intervals,
            heard_leader: Mutex::new(None),
            is_paused,
            is_doubted: AtomicBool::new(false),
            failed_confirmations: Mutex::default(),
            is_handing_over: AtomicBool::new(false),
            proposals: RwLock::default(),
            network,
            leading_since: Mutex::new(None),
        })))
    }

    /// Starts an election at once if this member is the only voter.
    pub async fn elect_if_alone(&self) {
        let mut metrics = self.0.raft.metrics();
        // Raft publishes the membership that it found on disk shortly after its start. If it takes longer, Raft's own
        // timer starts the election.
        let known = metrics.wait_until(|metrics| metrics.membership_config.nodes().next().is_some());
        let _ = tokio::time::timeout(FIRST_METRICS, known).await;

        // Raft does it by itself, unless this member's last vote was for another one.
        let is_alone = self.membership().voters == BTreeSet::from([self.node().0]);
        if is_alone && self.vote().is_some_and(|vote| vote.leader != self.node()) {
            // Triggering an election fails only if the member is stopping. Callers that wait for it get an error of
            // their own.
            let _ = self.0.raft.trigger().elect(false).await;
        }
    }

    #[must_use]
    pub fn node(&self) -> NodeId {
        self.0.start.node
    }

    /// The start of this process.
    #[must_use]
    pub fn own_start(&self) -> &ProcessStart {
        &self.0.start
    }

    /// Address at which others reach this member.
    #[must_use]
    pub fn own_address(&self) -> &str {
        &self.0.address
    }

    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.0.cluster
    }

    #[must_use]
    pub fn intervals(&self) -> RaftIntervals {
        self.0.intervals
    }

    /// Reads this member's state, which may lag behind the leader's.
    pub fn read<T>(&self, read: impl FnOnce(&AppliedState) -> T) -> T {
        self.0.published.read(read)
    }

    /// The position of the last applied entry, followed as it changes.
    #[must_use]
    pub fn progress(&self) -> watch::Receiver<AppliedPosition> {
        self.0.published.subscribe()
    }

    /// Proposes an entry and waits until it is applied here. Also returns the term of leadership in which it was
    /// proposed.
    pub async fn propose(&self, proposal: &CommandProposal) -> Result<(ProposalResult, Leadership), RaftFailure> {
        let _in_flight = self.0.proposals.read().await;
        let mut metrics = self.0.raft.metrics();
        loop {
            if self.leadership().is_none() || self.is_paused() || self.is_handing_over() {
                return Err(self.not_leader());
            }

            let answered_at = metrics.borrow_watched().last_quorum_acked;
            if let Some(applied) = self.try_propose(proposal).await? {
                return Ok(applied);
            }

            let answered = metrics
                .wait_until(|metrics| metrics.last_quorum_acked != answered_at || metrics.state != ServerState::Leader);
            answered.await.map_err(|_| self.not_leader())?;
        }
    }

    /// `None` if Raft has appended nothing because no quorum has answered it lately, as just after an election.
    async fn try_propose(
        &self,
        proposal: &CommandProposal,
    ) -> Result<Option<(ProposalResult, Leadership)>, RaftFailure> {
        match self.0.raft.client_write(self.encode_proposal(proposal)).await {
            Ok(response) => match response.data.answer {
                Some(answer) => Ok(Some((answer, leadership_of(&response.log_id)))),
                None => Err(RaftFailure::Unavailable("the applied entry has no result".to_owned())),
            },
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => match forward.reason {
                ForwardReason::LeaseExpired => Ok(None),
                _ => Err(self.not_leader()),
            },
            // The next leader's log has overwritten the entry here. Another member may still have it, and bring it back
            // as a later leader.
            Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => {
                Err(RaftFailure::Unavailable("the leader lost its leadership".to_owned()))
            }
            Err(error) => Err(RaftFailure::Unavailable(error.to_string())),
        }
    }

    fn encode_proposal(&self, proposal: &CommandProposal) -> CommandBytes {
        let request = wire::ProposeRequest {
            command: Some(proposal.command.clone().into()),
            producer: proposal.producer.0,
            sequence: proposal.sequence.0,
            database: proposal.database.wire(),
        };
        let mut bytes = request.encode_to_vec();
        bytes.extend(LeaderNonce { mark: self.0.start.nonce.0 }.encode_to_vec());
        CommandBytes(bytes)
    }

    pub(crate) fn failed_confirmations(&self) -> MutexGuard<'_, FailedConfirmations> {
        self.0.failed_confirmations.lock()
    }

    /// Waits until the entry at `index` is applied here.
    pub async fn wait_applied(&self, index: u64) -> Result<(), RaftFailure> {
        let mut progress = self.progress();
        let applied = progress.wait_for(|progress| progress.applied >= index).await;
        applied.map(|_| ()).map_err(|_| RaftFailure::Unavailable("the meta group is stopping".to_owned()))
    }

    fn not_leader(&self) -> RaftFailure {
        RaftFailure::NotLeader(if self.is_paused() { String::new() } else { self.leader_address() })
    }

    /// Whether this leader pauses, so that another member is elected.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.0.is_paused.load(Ordering::Acquire)
    }

    /// Lets a leader pause or resume. A paused leader sends nothing to the others, and answers nothing that needs them.
    /// So they elect another leader.
    pub fn set_paused(&self, is_resting: bool) {
        self.0.is_paused.store(is_resting, Ordering::Release);
        // The network would not send heartbeats anyway, so Raft need not create them.
        self.0.raft.runtime_config().heartbeat(!is_resting);
    }

    /// Whether this member leads, and a quorum has answered it too recently to have elected another one. This rests on
    /// clocks, so it only tells nodes where to turn (R6).
    #[must_use]
    pub fn is_undoubted_leader(&self) -> bool {
        self.leadership().is_some() && !self.0.is_doubted.load(Ordering::Acquire)
    }

    pub fn set_doubted(&self, is_doubted: bool) {
        self.0.is_doubted.store(is_doubted, Ordering::Release);
    }

    /// Returns a check whether Raft has run since the last check. Raft stands still while its disk does.
    pub fn pulse(&self) -> impl FnMut() -> bool + use<> {
        let mut metrics = self.0.raft.metrics();
        move || metrics.borrow_and_update().has_changed()
    }

    /// The term in which this member leads, if it believes that it does.
    #[must_use]
    pub fn leadership(&self) -> Option<Leadership> {
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leads = metrics.state == ServerState::Leader && metrics.vote.committed;
        leads.then(|| Leadership { term: metrics.vote.leader_id.term, leader: self.node() })
    }

    /// The leadership of a member that is the whole group, and has applied its whole log. Nobody can know a later entry
    /// or elect another leader, so this needs no confirmation.
    #[must_use]
    pub fn sole_leadership(&self) -> Option<Leadership> {
        let is_sole = {
            let metrics = self.0.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.running_state.is_ok()
                && metrics.membership_config.membership().nodes().count() == 1
                && metrics.last_applied.map(|applied| applied.index) == metrics.last_log_index
        };
        self.leadership().filter(|_| is_sole && !self.is_paused())
    }

    /// Waits until this member's own leadership differs from `known`.
    pub async fn leadership_changed(&self, known: Option<Leadership>) {
        let mut metrics = self.0.raft.metrics();
        while self.leadership() == known {
            if metrics.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Logs each change of the leader, for as long as the member runs.
    pub async fn log_leaders(self) {
        let (mut metrics, mut known) = (self.0.raft.metrics(), None);
        loop {
            let leader = metrics.borrow_and_update().current_leader;
            match leader {
                _ if leader == known => {}
                Some(leader) => tracing::info!(leader, term = self.term(), "the meta group has a leader"),
                None => tracing::info!("the meta group has no leader"),
            }
            known = leader;
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.0.raft.metrics().borrow_watched().current_leader.map(NodeId)
    }

    #[must_use]
    pub fn term(&self) -> u64 {
        self.0.raft.metrics().borrow_watched().current_term
    }

    /// The leader's address, or an empty string if it is unknown.
    #[must_use]
    pub fn leader_address(&self) -> String {
        self.leader().and_then(|leader| self.address_of(leader)).unwrap_or_default()
    }

    /// The address of a member, if it is known.
    #[must_use]
    pub fn address_of(&self, node: NodeId) -> Option<String> {
        let metrics = self.0.raft.metrics();
        let at_joining = metrics.borrow_watched().membership_config.get_node(&node.0).map(|basic| basic.addr.clone());
        self.0.book.get(node.0).or(at_joining)
    }

    /// Notes the address that a member has reported for itself.
    pub fn learn_address(&self, node: NodeId, address: &str) {
        self.0.book.set(node.0, address);
    }

    /// Whether this member leads, or has heard a leader within `within`.
    #[must_use]
    pub fn is_current(&self, within: Duration) -> bool {
        let heard = *self.0.heard_leader.lock();
        self.is_undoubted_leader() || heard.is_some_and(|heard| heard.elapsed() < within)
    }

    #[must_use]
    pub fn membership(&self) -> RaftMembership {
        let metrics = self.0.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let matched = metrics.replication.unwrap_or_default();
        RaftMembership {
            voters: membership.voter_ids().collect(),
            learners: membership.non_write_voter_ids().collect(),
            matched: matched.into_iter().map(|(node, last)| (node, last.map_or(0, |last| last.index))).collect(),
            is_changing: membership.get_joint_config().len() > 1,
        }
    }

    /// Index of the last entry of this member's log.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        self.0.raft.metrics().borrow_watched().last_log_index.unwrap_or(0)
    }

    /// Adds a member that receives the log but does not vote.
    pub async fn add_learner(&self, node: NodeId, address: &str) -> Result<(), RaftFailure> {
        let added = self.0.raft.add_learner(node.0, BasicNode::new(address), false).await;
        added.map(|_| ()).map_err(|error| RaftFailure::Unavailable(error.to_string()))
    }

    /// Makes exactly these members voters. A former voter stays as a learner.
    pub async fn set_voters(&self, voters: BTreeSet<u64>) -> Result<(), RaftFailure> {
        // A change that is half done ends first. Raft would add a third set of voters, and an entry holds at most two.
        let sets = self.0.raft.metrics().borrow_watched().membership_config.get_joint_config().clone();
        if let [_, wanted] = sets.as_slice()
            && *wanted != voters
        {
            self.replace_voters(wanted.clone()).await?;
        }
        self.replace_voters(voters).await
    }

    async fn replace_voters(&self, voters: BTreeSet<u64>) -> Result<(), RaftFailure> {
        let changed = self.0.raft.change_membership(ChangeMembers::ReplaceAllVoters(voters), true).await;
        changed.map(|_| ()).map_err(|error| RaftFailure::Unavailable(error.to_string()))
    }

    /// Removes a learner from the group.
    pub async fn remove_learner(&self, node: NodeId) -> Result<(), RaftFailure> {
        let nodes = BTreeSet::from([node.0]);
        let removed = self.0.raft.change_membership(ChangeMembers::RemoveNodes(nodes), true).await;
        removed.map(|_| ()).map_err(|error| RaftFailure::Unavailable(error.to_string()))
    }

    /// Time since a quorum last answered this leader, at most as long as it has led. `None` when it leads no other
    /// voters. Must be called regularly, since the beginning of a leadership is noticed here.
    #[must_use]
    pub fn quorum_silence(&self) -> Option<Duration> {
        let led_for = self.led_for()?;
        // A leader that never had an answer has no time for it.
        let answered_at = self.0.raft.metrics().borrow_watched().last_quorum_acked;
        let answered = answered_at.map(|at| openraft::Instant::elapsed(&at.into_inner()));
        (self.membership().voters.len() > 1).then(|| answered.unwrap_or(led_for).min(led_for))
    }

    fn led_for(&self) -> Option<Duration> {
        let mut leading_since = self.0.leading_since.lock();
        let leadership = self.leadership();
        if leading_since.map(|(known, _)| known) != leadership {
            *leading_since = leadership.map(|leadership| (leadership, Instant::now()));
        }
        leading_since.map(|(_, since)| since.elapsed())
    }

    /// Handles a message of another member.
    pub async fn handle(&self, request: wire::RaftRequest) -> Result<wire::RaftResponse, Rejection> {
        if request.wire_version != WIRE_VERSION {
            let message = format!("this node speaks wire version {}, not {}", WIRE_VERSION, request.wire_version);
            return Err(Rejection::Protocol(message));
        }
        if request.cluster_id != self.0.cluster.to_string() {
            return Err(Rejection::Protocol("the message is from another cluster".to_owned()));
        }
        let envelope = messages::envelope_of(&request.body)?;
        if envelope.target != self.node().0 {
            return Err(Rejection::Protocol(format!("this is node {}, not {}", self.node(), envelope.target)));
        }
        self.judge(&envelope)?;
        if request.kind == messages::ADDRESS {
            self.0.book.set(envelope.sender, &envelope.address);
            return Ok(wire::RaftResponse::default());
        }
        if request.kind == messages::VOTE_QUESTION {
            return Ok(wire::RaftResponse { body: messages::encode_stored_vote(self.0.store.vote()) });
        }
        if request.kind == messages::INVITATION {
            self.take_over(messages::decode_invitation(&request.body)?).await?;
            return Ok(wire::RaftResponse::default());
        }
        if request.kind == messages::SLICE {
            let slice = messages::decode_slice(&request.body)?;
            let kind = slice.kind;
            return match self.0.slices.add(envelope.sender, slice)? {
                Some(body) => self.dispatch(kind, &body).await,
                None => Ok(wire::RaftResponse::default()),
            };
        }
        self.dispatch(request.kind, &request.body).await
    }

    /// Passes a whole message to Raft.
    async fn dispatch(&self, kind: u32, body: &[u8]) -> Result<wire::RaftResponse, Rejection> {
        let answer = messages::dispatch(&self.0.raft, &self.0.arriving, kind, body).await?;
        if let Some((node, address)) = answer.sender {
            self.0.book.set(node, &address);
        }
        if answer.heard_leader {
            *self.0.heard_leader.lock() = Some(Instant::now());
        }
        if let Some(term) = answer.lagging_candidate_term {
            tokio::spawn(self.clone().replace_candidate(term));
        }
        Ok(wire::RaftResponse { body: answer.body })
    }

    /// Checks the starts of sender and target. Two processes may claim to be the same member; the wrong one may neither
    /// vote nor get votes (R3).
    fn judge(&self, envelope: &EnvelopeMessage) -> Result<(), Rejection> {
        let start = envelope.start.clone().map(ProcessStart::from);
        if let Some(objection) = start.and_then(|start| self.objection(&start)) {
            return Err(Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, objection));
        }
        match envelope.heard_of_target().and_then(|heard| heard.objection(&self.0.start)) {
            Some(objection) => {
                self.expel(objection);
                Err(Rejection::Unavailable("another process has taken this member's place".to_owned()))
            }
            None => Ok(()),
        }
    }

    /// Why the process of this start must not act, as far as this member knows.
    #[must_use]
    pub fn objection(&self, start: &ProcessStart) -> Option<String> {
        self.read(|state| state.catalog.objection(start))
    }

    /// Notes that this process must no longer act for its member.
    pub fn expel(&self, reason: String) {
        self.0.expelled.note(reason);
    }

    /// Notes another member's answer, which may be an objection to this process.
    pub fn note_answer(&self, status: &tonic::Status) {
        self.0.expelled.note_answer(status);
    }

    /// Waits until this member cannot continue: its files have failed, or it was expelled.
    pub async fn failed(&self) -> MetaError {
        tokio::select! {
            error = self.stopped() => error,
            reason = self.expelled() => MetaError::Expelled(reason),
        }
    }

    /// Waits until this process must no longer act for its member. Another member may say so, or its own catalog.
    async fn expelled(&self) -> String {
        let (mut expelled, mut progress) = (self.0.expelled.subscribe(), self.progress());
        loop {
            progress.borrow_and_update();
            let told = expelled.borrow_and_update().clone();
            if let Some(reason) = told.or_else(|| self.objection(&self.0.start)) {
                return reason;
            }
            let changed = tokio::select! {
                changed = expelled.changed() => changed,
                changed = progress.changed() => changed,
            };
            if changed.is_err() {
                // The member is stopping for another reason.
                std::future::pending::<()>().await;
            }
        }
    }

    async fn stopped(&self) -> MetaError {
        let mut metrics = self.0.raft.metrics();
        loop {
            let state = metrics.borrow_and_update().running_state.clone();
            if let Err(fatal) = state {
                return MetaError::Stopped(fatal.to_string());
            }
            if metrics.changed().await.is_err() {
                return MetaError::Stopped("it was shut down".to_owned());
            }
        }
    }

    /// Whether this member's disk is full. It then accepts only entries that the group itself needs.
    #[must_use]
    pub fn is_short_of_space(&self) -> bool {
        self.0.store.is_short_of_space(0)
    }

    /// Whether the disk is full, or would be after an entry of `bytes`.
    #[must_use]
    pub fn is_short_of_space_for(&self, bytes: usize) -> bool {
        self.0.store.is_short_of_space(bytes)
    }

    /// Stops the member and closes its files.
    pub async fn shutdown(&self) {
        self.0.store.stop_waiting();
        // An error means that Raft has already stopped.
        let _ = self.0.raft.shutdown().await;
        // Raft leaves its transfers of entries running, and a pause ends them.
        self.0.is_paused.store(true, Ordering::Release);
        self.0.store.close().await;
    }
}

fn config(options: &GroupOptions) -> Result<Config, MetaError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: options.cluster.to_string(),
        heartbeat_interval: millis(options.intervals.heartbeat),
        election_timeout_min: millis(options.intervals.election_min),
        election_timeout_max: millis(options.intervals.election_max),
        max_payload_entries: ENTRIES_PER_MESSAGE,
        replication_lag_threshold: options.snapshot_every_entries * 2,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_every_entries),
        max_in_snapshot_log_to_keep: ENTRIES_KEPT.min(options.snapshot_every_entries),
        // Members of earlier releases lack this message.
        enable_pre_vote: Some(false),
        // A restarted leader must not depose its successor. It waits for its timer, which `pre_vote` can hold back.
        enable_leader_restore: Some(false),
        ..Config::default()
    };
    config.validate().map_err(|error| MetaError::Stopped(error.to_string()))
}

/// Writes the first entry of a new group, unless the group exists. openraft's own first entry would name the founder in
/// its id, where the format has zeros.
async fn found(store: &LogStore, node: NodeId, address: &str) -> Result<(), MetaError> {
    let (_, last) = store.bounds();
    if last.is_some() || store.vote().is_some() {
        return Ok(());
    }

    let members = MemberConfig { voters: vec![[node.0].into()], addresses: [(node.0, address.to_owned())].into() };
    let first = MetaLogEntry { id: EntryId::default(), payload: RaftPayload::Members(members) };
    store.append_and_sync(vec![first]).await.map_err(|error| MetaError::Stopped(error.to_string()))
}

/// Gives up a leadership that the previous process of this member had. openraft does so only in memory, and not for a
/// member that was removed. Such a member would name itself as the leader.
async fn resign(store: &LogStore, node: NodeId) -> Result<(), MetaError> {
    match store.vote() {
        Some(vote) if vote.committed && vote.node == node.0 => {
            let resigned = store.save_vote(StoredVote { committed: false, ..vote }).await;
            resigned.map_err(|error| MetaError::Stopped(error.to_string()))
        }
        _ => Ok(()),
    }
}

fn leadership_of(id: &RaftLogId) -> Leadership {
    Leadership { term: id.leader_id.term, leader: NodeId(id.leader_id.node_id) }
}

fn to_raft_id(id: EntryId) -> RaftLogId {
    RaftLogId::new(RaftLeaderId { term: id.term, node_id: id.node }, id.index)
}

fn to_entry_id(id: &RaftLogId) -> EntryId {
    EntryId { term: id.leader_id.term, node: id.leader_id.node_id, index: id.index }
}
