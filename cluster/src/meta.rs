//! The client of the meta group. Only the leader answers most calls; any member names it, and it is looked up again
//! after a change.

mod timestamps;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::placement::PlacementCommand;
use meridian_proto::replicas::InSyncProposal;
use meridian_proto::time_index::{TimeIndexEntry, TimeIndexGap};
use meridian_proto::wire::meta_client::MetaClient as WireClient;
use meridian_proto::wire::past_request::Question;
use meridian_proto::{CatalogVersion, ChunkId, DatabaseId, NodeId, Rejection, TimeUs, Ts, wire};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Response, Status};

use self::timestamps::TimestampCalls;
use super::channel::{CATALOG_BYTES_MAX, ChannelPool, MESSAGE_BYTES_MAX};
use super::data::SendError;

/// Longest wait for one member's answer before the next is asked.
const CALL_TIMEOUT: Duration = Duration::from_millis(1500);
/// Multiple of a call's timeout for a member that was too slow for its last attempt. That attempt has cost the
/// connection, so the next one needs handshakes too. A leader behind a slow link would otherwise never be in time.
const SLOW_MEMBER_FACTOR: u32 = 4;
/// Pause before each question to the other members while the leader is silent. An election takes over a second.
const SUCCESSOR_PAUSE: Duration = Duration::from_millis(250);
/// A call that every member has rejected so far starts no attempt in the last sixteenth of its time.
const LAST_ANSWER_SHARE_INVERSE: u32 = 16;
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(200);
/// Rate of the slowest link for which a proposal waits before it is repeated: 256 kbit/s.
const SLOW_LINK_BYTES_PER_SECOND: u32 = 32_000;

/// The time that a proposal of this length may need on one link. A repetition before that time would put a second copy
/// into the log, and so slow the first one's successors down.
#[must_use]
pub fn transfer_allowance(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64) / SLOW_LINK_BYTES_PER_SECOND
}

/// Asks the meta group. Cheap to clone; all clones share the known leader.
#[derive(Clone)]
pub struct MetaClient {
    inner: Arc<Inner>,
    /// The database whose objects the proposed commands name.
    database: DatabaseId,
}

struct Inner {
    channels: ChannelPool,
    members: Mutex<Members>,
    /// Address of the member whose catalog is followed, until another one answers as the leader.
    confirmed: watch::Sender<String>,
    timestamps: TimestampCalls,
    proposals: Mutex<(u64, u64)>,
}

struct Members {
    addresses: Vec<String>,
    leader: Option<String>,
    /// Index of the member that is asked next while no leader is known.
    next: usize,
    probes: BTreeMap<String, Arc<LeadershipProbe>>,
}

/// The repeated question whether one member leads, which all waiting calls share. If each call asked for itself, many
/// calls at a slow leader would keep the group so busy that it answers none of them.
#[derive(Default)]
struct LeadershipProbe {
    /// Held by the call that asks.
    turn: tokio::sync::Mutex<()>,
    has_found_leader: Notify,
}

/// A member's answer to a call that only the leader serves.
enum Answer<T> {
    Done(T),
    NotLeader(String),
}

impl MetaClient {
    /// `addresses`: node-to-node addresses of some access nodes.
    #[must_use]
    pub fn new(channels: ChannelPool, addresses: Vec<String>) -> Self {
        // The group recognizes a repeated proposal by (producer, sequence). A producer number stands for one client
        // from its start to its end.
        let nanos = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |age| age.as_nanos() as u64);
        let producer = (nanos ^ (u64::from(std::process::id()) << 40)).max(1);
        let inner = Arc::new(Inner {
            channels,
            members: Mutex::new(Members { addresses, leader: None, next: 0, probes: BTreeMap::new() }),
            confirmed: watch::Sender::default(),
            timestamps: TimestampCalls::default(),
            proposals: Mutex::new((producer, 0)),
        });
        Self { inner, database: DatabaseId::MAIN }
    }

    #[must_use]
    pub fn of_database(&self, database: DatabaseId) -> Self {
        Self { inner: Arc::clone(&self.inner), database }
    }

    #[must_use]
    pub fn database(&self) -> DatabaseId {
        self.database
    }

    /// Addresses of the known access nodes.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.members().addresses.clone()
    }

    /// Adds addresses of access nodes.
    pub fn learn_addresses(&self, addresses: impl IntoIterator<Item = String>) {
        let mut members = self.members();
        for address in addresses {
            if !members.addresses.contains(&address) {
                members.addresses.push(address);
            }
        }
    }

    /// Adds the `current` addresses of access nodes, and forgets the `former` ones that are not among them.
    pub(super) fn replace_addresses(&self, former: &[String], current: &[String]) {
        self.learn_addresses(current.iter().cloned());
        self.members().addresses.retain(|address| current.contains(address) || !former.contains(address));
    }

    /// Proposes a command and waits until it is applied. Repeated over leader changes until `deadline`; the group
    /// applies a repeated proposal once.
    ///
    /// # Errors
    /// The catalog's rejection; without an answer in time `Unavailable` when no member can have taken the proposal,
    /// else `OutcomeUnknown` (R25).
    pub fn propose(
        &self,
        command: MetaCommand,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(CommandReply, CatalogVersion), Rejection>> {
        Box::pin(async move {
            let (producer, sequence) = self.next_proposal();
            let request = wire::ProposeRequest {
                command: Some(command.into()),
                producer,
                sequence,
                database: self.database.wire(),
            };
            // The proposal travels to the leader, and from there to the other members.
            let call_timeout = CALL_TIMEOUT * 4 + transfer_allowance(request.encoded_len()) * 2;
            let (outcome, version) = self
                .at_leader(deadline, call_timeout, |mut client| {
                    let request = request.clone();
                    async move {
                        let response = client.propose(request).await?.into_inner();
                        Ok(match response.outcome {
                            Some(wire::propose_response::Outcome::NotLeader(other)) => Answer::NotLeader(other.leader),
                            outcome => Answer::Done((outcome, response.version)),
                        })
                    }
                })
                .await
                .map_err(|error| match error.rejection {
                    // An earlier leader may have taken the proposal, even if the current leader rejects it because its
                    // disk is full.
                    Rejection::Unavailable(reason) | Rejection::DiskFull(reason) if error.sent => {
                        Rejection::OutcomeUnknown(reason)
                    }
                    rejection => rejection,
                })?;
            self.inner.timestamps.note_version(CatalogVersion(version));
            match outcome {
                Some(wire::propose_response::Outcome::Reply(reply)) => {
                    let reply =
                        CommandReply::try_from(reply).map_err(|error| Rejection::Protocol(error.to_string()))?;
                    Ok((reply, CatalogVersion(version)))
                }
                Some(wire::propose_response::Outcome::Refusal(rejection)) => {
                    Err(Rejection::try_from(rejection).unwrap_or_else(|error| Rejection::Protocol(error.to_string())))
                }
                _ => Err(Rejection::Protocol("the response has no outcome".to_owned())),
            }
        })
    }

    /// Proposes a change of placement, and returns the catalog version that shows its outcome.
    pub async fn place(&self, command: PlacementCommand, deadline: Instant) -> Result<CatalogVersion, Rejection> {
        Ok(self.propose(MetaCommand::Placement(command), deadline).await?.1)
    }

    /// Asks for other in-sync sets of chunks that `node` leads (R7).
    pub async fn propose_replicas(
        &self,
        node: NodeId,
        proposals: Vec<(ChunkId, InSyncProposal)>,
        deadline: Instant,
    ) -> Result<CatalogVersion, Rejection> {
        self.place(PlacementCommand::Propose { node, proposals }, deadline).await
    }

    /// Takes a damaged replica out of the in-sync set, so that it is copied again.
    pub async fn discard_replica(
        &self,
        chunk: ChunkId,
        node: NodeId,
        deadline: Instant,
    ) -> Result<CatalogVersion, Rejection> {
        self.place(PlacementCommand::DiscardReplica { chunk, node }, deadline).await
    }

    /// The time index entry of the state at `time` (R33).
    pub fn time_entry_at(
        &self,
        time: TimeUs,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Result<TimeIndexEntry, TimeIndexGap>, Rejection>> {
        Box::pin(async move {
            let wire::PastResponse { mark, earlier, later, .. } =
                self.ask_past(Question::Time(time.0), deadline).await?;
            Ok(mark.map(Into::into).ok_or(TimeIndexGap { earlier: earlier.map(TimeUs), later: later.map(TimeUs) }))
        })
    }

    /// OIDs of the tables and objects that are as they were at `version`, in order. Temporary ones are left out.
    pub fn unaltered_since(
        &self,
        version: CatalogVersion,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<u32>, Rejection>> {
        Box::pin(async move { Ok(self.ask_past(Question::UnalteredSince(version.0), deadline).await?.unaltered) })
    }

    async fn ask_past(&self, question: Question, deadline: Instant) -> Result<wire::PastResponse, Rejection> {
        let call = self.at_leader(deadline, CALL_TIMEOUT, |mut client| async move {
            let response = client.past(wire::PastRequest { question: Some(question) }).await?.into_inner();
            Ok(match response.not_leader {
                Some(other) => Answer::NotLeader(other.leader),
                None => Answer::Done(response),
            })
        });
        call.await.map_err(|error| error.rejection)
    }

    /// Asks for admission to the cluster. `Unavailable` while the cluster is not initialised.
    pub fn join(
        &self,
        request: wire::JoinRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::JoinResponse, Rejection>> {
        Box::pin(async move {
            let response = self
                .at_leader(deadline, CALL_TIMEOUT * 4, |mut client| {
                    let request = request.clone();
                    async move {
                        let response = client.join(request).await?.into_inner();
                        if response.not_initialized {
                            return Ok(Answer::NotLeader(String::new()));
                        }
                        Ok(match response.not_leader {
                            Some(other) => Answer::NotLeader(other.leader),
                            None => Answer::Done(response),
                        })
                    }
                })
                .await
                .map_err(|error| error.rejection)?;
            self.learn_addresses(response.access_nodes.iter().cloned());
            Ok(response)
        })
    }

    /// The history of the confirmed catalog, with its timeline segment at `version`.
    pub fn lineage(
        &self,
        version: CatalogVersion,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::LineageResponse, Rejection>> {
        Box::pin(async move {
            let call = self.at_leader(deadline, CALL_TIMEOUT, |mut client| async move {
                let response = client.lineage(wire::LineageRequest { version: version.0 }).await?.into_inner();
                Ok(match response.not_leader {
                    Some(other) => Answer::NotLeader(other.leader),
                    None => Answer::Done(response),
                })
            });
            call.await.map_err(|error| error.rejection)
        })
    }

    /// The parts of the confirmed catalog that a backup needs and that no view has.
    pub fn cut(&self, marks_from: Ts, deadline: Instant) -> BoxFuture<'_, Result<wire::CutFacts, Rejection>> {
        Box::pin(async move {
            let call = self.at_leader(deadline, CALL_TIMEOUT * 4, |mut client| async move {
                let response = client.cut(wire::CutRequest { marks_from: marks_from.0 }).await?.into_inner();
                Ok(match response.not_leader {
                    Some(other) => Answer::NotLeader(other.leader),
                    None => Answer::Done(response.facts.unwrap_or_default()),
                })
            });
            call.await.map_err(|error| error.rejection)
        })
    }

    /// Removes a node from the cluster.
    pub fn leave(&self, node: u64, deadline: Instant) -> BoxFuture<'_, Result<(), Rejection>> {
        Box::pin(async move {
            let call = self.at_leader(deadline, CALL_TIMEOUT * 8, |mut client| async move {
                let response = client.leave(wire::LeaveRequest { node }).await?.into_inner();
                Ok(match response.not_leader {
                    Some(other) => Answer::NotLeader(other.leader),
                    None => Answer::Done(()),
                })
            });
            call.await.map_err(|error| error.rejection)
        })
    }

    /// The status as the leader sees it; without a leader, as any member sees it.
    pub async fn status(&self, deadline: Instant) -> Result<wire::StatusResponse, Rejection> {
        self.ask_status(wire::StatusRequest::default(), deadline).await
    }

    /// The status with the health of the chunks and their moves.
    pub async fn placement_status(&self, deadline: Instant) -> Result<wire::StatusResponse, Rejection> {
        self.ask_status(wire::StatusRequest { with_placement: true, ..Default::default() }, deadline).await
    }

    fn ask_status(
        &self,
        request: wire::StatusRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<wire::StatusResponse, Rejection>> {
        Box::pin(async move {
            let mut last = None;
            let mut backoff = BACKOFF_MIN;
            loop {
                let (mut addresses, leader) = (self.addresses(), self.members().leader.clone());
                addresses.sort_by_key(|address| Some(address) != leader.as_ref());
                for address in addresses {
                    let answer = timed(CALL_TIMEOUT, self.client(&address).status(request.clone())).await;
                    let status = match answer.map_err(Rejection::from_status) {
                        Ok(response) => response.into_inner(),
                        Err(denied @ Rejection::Catalog { .. }) => return Err(denied),
                        Err(_) => continue,
                    };
                    // A leader that may have been replaced leaves out the placement.
                    let is_whole = status.placement.is_some() || !request.with_placement;
                    if status.leader != 0 && status.leader == status.node && is_whole {
                        return Ok(status);
                    }
                    if !status.leader_address.is_empty() {
                        self.learn_addresses([status.leader_address.clone()]);
                    }
                    last = Some(status);
                }
                if Instant::now() + backoff >= deadline {
                    return last.ok_or_else(|| Rejection::Unavailable("no access node answers".to_owned()));
                }
                tokio::time::sleep(backoff).await;
                backoff = (backoff * 2).min(BACKOFF_MAX);
            }
        })
    }

    /// A client of the member at `address`.
    #[must_use]
    pub fn client(&self, address: &str) -> WireClient<Channel> {
        WireClient::new(self.inner.channels.channel(address))
            .max_decoding_message_size(CATALOG_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The member to ask: the leader if it is known, else the members in turn.
    #[must_use]
    pub fn pick_member(&self) -> Option<String> {
        let mut members = self.members();
        if let Some(leader) = &members.leader {
            return Some(leader.clone());
        }
        members.next += 1;
        let index = members.next % members.addresses.len().max(1);
        members.addresses.get(index).cloned()
    }

    /// Forgets the leader if it is still `address`. The connection may have led to another node (R52).
    pub fn forget_leader(&self, address: &str) {
        self.inner.channels.reconnect(address);
        let mut members = self.members();
        if members.leader.as_deref() == Some(address) {
            members.leader = None;
        }
    }

    /// Asks the other members until one of them leads. A leader that is cut off or frozen closes no connection, so
    /// its callers would otherwise wait for their timeouts.
    pub fn find_successor<'a>(&'a self, silent: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            tokio::time::sleep(SUCCESSOR_PAUSE).await;
            let mut others = FuturesUnordered::new();
            for address in self.addresses() {
                if address != silent {
                    others.push(self.wait_until_leading(address));
                }
            }
            if others.next().await.is_none() {
                std::future::pending::<()>().await;
            }
        })
    }

    async fn wait_until_leading(&self, address: String) {
        let probe = Arc::clone(self.members().probes.entry(address.clone()).or_default());
        let ask = async {
            let _turn = probe.turn.lock().await;
            self.ask_until_leading(address).await;
            probe.has_found_leader.notify_waiters();
        };

        tokio::select! {
            biased;
            () = probe.has_found_leader.notified() => {}
            () = ask => {}
        }
    }

    async fn ask_until_leading(&self, address: String) {
        loop {
            // A timestamp needs a quorum, so a deposed leader gives none.
            let answer = timed(CALL_TIMEOUT, self.client(&address).timestamp(wire::TimestampRequest::default())).await;
            if answer.is_ok_and(|response| response.get_ref().not_leader.is_none()) {
                return self.confirm(address);
            }
            tokio::time::sleep(SUCCESSOR_PAUSE).await;
        }
    }

    /// Waits until any call from now on finds a leader that is not at `address`. That may be the last leader that
    /// answered a call: a node that makes few calls misses whole terms of leadership.
    pub(super) async fn wait_for_other_leader(&self, address: &str) {
        self.inner.confirmed.send_replace(address.to_owned());
        // The sender lives as long as `self`.
        let _ = self.inner.confirmed.subscribe().wait_for(|leader| leader != address).await;
    }

    fn confirm(&self, leader: String) {
        self.members().leader = Some(leader.clone());
        self.inner.confirmed.send_if_modified(|known| std::mem::replace(known, leader) != *known);
    }

    /// Repeats a call until the leader answers it. `sent` of the error tells whether any attempt may have been applied.
    async fn at_leader<T, F, Fut>(&self, deadline: Instant, call_timeout: Duration, call: F) -> Result<T, SendError>
    where
        F: Fn(WireClient<Channel>) -> Fut,
        Fut: Future<Output = Result<Answer<T>, Status>>,
    {
        let mut sent = false;
        let mut is_anybody_there = false;
        let mut slow_member = None;
        let mut backoff = BACKOFF_MIN;
        // A last attempt without time for its answer would turn a sure rejection into an unknown outcome.
        let answer_time = deadline.saturating_duration_since(Instant::now()) / LAST_ANSWER_SHARE_INVERSE;
        loop {
            let unavailable = |reason: &str| Rejection::Unavailable(reason.to_owned());
            let Some(address) = self.pick_member() else {
                return Err(SendError { rejection: unavailable("no access node is known"), sent });
            };

            let factor = if slow_member.as_ref() == Some(&address) { SLOW_MEMBER_FACTOR } else { 1 };
            let call_deadline = deadline.min(Instant::now() + call_timeout * factor);
            let answer = tokio::select! {
                biased;
                answer = tokio::time::timeout_at(call_deadline, call(self.client(&address))) => answer.map_err(drop),
                () = self.find_successor(&address) => Err(()),
            };
            match answer {
                Ok(Ok(Answer::Done(value))) => {
                    self.confirm(address);
                    return Ok(value);
                }
                Ok(Ok(Answer::NotLeader(leader))) => {
                    is_anybody_there = true;
                    self.redirect(&address, leader);
                }
                Ok(Err(status)) => {
                    self.forget_leader(&address);
                    is_anybody_there |= !status.details().is_empty();
                    let error = SendError::of_status(status);
                    let is_unknown = matches!(error.rejection, Rejection::OutcomeUnknown(_));
                    sent |= error.sent || is_unknown;
                    if !is_unknown && !matches!(error.rejection, Rejection::Unavailable(_)) {
                        return Err(SendError { rejection: error.rejection, sent });
                    }
                }
                // The call may have timed out before it was connected, but this cannot be told here.
                Err(()) => {
                    self.forget_leader(&address);
                    slow_member = Some(address);
                    sent = true;
                }
            }
            let reserve = if sent { Duration::ZERO } else { answer_time };
            if Instant::now() + backoff + reserve >= deadline {
                let reason = match (sent, is_anybody_there) {
                    (true, _) => "the meta group gave no answer in time",
                    (false, true) => "the meta group has no leader",
                    (false, false) => "no access node answers",
                };
                return Err(SendError { rejection: unavailable(reason), sent });
            }
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    /// Notes the leader that `contacted` named.
    fn redirect(&self, contacted: &str, leader: String) {
        self.forget_leader(contacted);
        if leader.is_empty() || leader == contacted {
            return;
        }
        self.learn_addresses([leader.clone()]);
        self.members().leader = Some(leader);
    }

    fn members(&self) -> parking_lot::MutexGuard<'_, Members> {
        self.inner.members.lock()
    }

    fn next_proposal(&self) -> (u64, u64) {
        let mut proposals = self.inner.proposals.lock();
        proposals.1 += 1;
        *proposals
    }
}

async fn timed<T>(
    timeout: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<Response<T>, Status> {
    tokio::time::timeout(timeout, call).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time")))
}

#[cfg(test)]
mod tests;
