//! The meta group's gRPC service: each handler decodes, calls and encodes.

mod admission;
mod cut;
mod margins;
mod placement_status;
mod reach;
mod time_zones;
mod watch_stream;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meridian_cluster::meta::transfer_allowance;
use meridian_cluster::subject::CertificateSubject;
use meridian_cluster::{ChannelPool, LocalMember};
use meridian_proto::catalog::{Node, NodeRole, NodeState};
use meridian_proto::command::{CommandReply, JoinNode, MetaCommand};
use meridian_proto::pending_ddl::PendingDdlStep;
use meridian_proto::placement::PlacementCommand;
use meridian_proto::release::Release;
use meridian_proto::sqlstate::{OBJECT_NOT_IN_PREREQUISITE_STATE, UNDEFINED_OBJECT};
use meridian_proto::start::{KnownStart, ProcessStart};
use meridian_proto::timeline_segment::OlderCatalog;
use meridian_proto::wire::meta_server::Meta;
use meridian_proto::wire::past_request::Question;
use meridian_proto::{
    CatalogVersion, ClusterId, DatabaseId, Incarnation, NodeId, ProducerId, Rejection, Sequence, StartNonce, TimeUs,
    Ts, WIRE_VERSION, wire,
};
use prost::Message;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, Streaming};

use crate::catalog::CommandProposal;
use crate::leader::{Heartbeat, ObservedNodes};
use crate::log::COMMAND_BYTES_MAX;
use crate::oracle::{IssuedTimestamp, TimestampOracle};
use crate::raft::{RaftFailure, RaftGroup};

/// Longest wait for a quorum to accept a proposal. The proposer then repeats it under the same identity.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest wait for an access node to leave the group. The caller then asks again.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait for a data node to become live before new chunks are rejected. It is shorter than a client's timeout
/// for an answer.
const DATA_NODE_WAIT: Duration = Duration::from_secs(5);
/// Answers to heartbeats that are queued for a node.
const ORDERS_WAITING_MAX: usize = 4;

/// The phase of this member's life.
#[derive(Clone)]
pub enum MemberPhase {
    /// Waits for `cluster init`, or for a cluster to accept the member.
    Waiting,
    Running(RunningMember),
    /// The member cannot continue, for this reason.
    Failed(String),
}

/// A member of an initialised cluster.
#[derive(Clone)]
pub struct RunningMember {
    pub group: RaftGroup,
    pub timestamps: TimestampOracle,
    pub observed: Arc<ObservedNodes>,
    pub channels: ChannelPool,
    /// Whether the cluster knows of this start of the process.
    pub is_announced: bool,
    /// Held by the call that begins a removal. Each entry costs a sync, so the entries of further calls for the same
    /// node would hold up those of the removal itself.
    pub removal_turn: Arc<tokio::sync::Mutex<()>>,
}

/// A request to create the cluster here. The answer names the cluster and this node.
pub struct InitRequest {
    pub replication_factor: u32,
    pub answer: oneshot::Sender<Result<(ClusterId, NodeId), Rejection>>,
}

/// The service of one member. Cheap to clone.
#[derive(Clone)]
pub struct MetaService {
    pub phase: watch::Receiver<MemberPhase>,
    pub init: mpsc::Sender<InitRequest>,
}

type HandlerResult<T> = Result<Response<T>, Status>;
type Orders = mpsc::Sender<Result<wire::NodeOrder, Status>>;
type BoxedStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl MetaService {
    fn running(&self) -> Option<RunningMember> {
        match &*self.phase.borrow() {
            MemberPhase::Running(running) => Some(running.clone()),
            MemberPhase::Waiting | MemberPhase::Failed(_) => None,
        }
    }

    fn expect_running(&self) -> Result<RunningMember, Rejection> {
        self.running().ok_or_else(|| Rejection::Unavailable("this access node is not in a cluster yet".to_owned()))
    }
}

#[tonic::async_trait]
impl LocalMember for MetaService {
    async fn timestamp(&self) -> Option<(Ts, CatalogVersion)> {
        let stamp = self.running()?.timestamps.next().await.ok()?;
        Some((stamp.timestamp, stamp.version))
    }

    fn timestamp_at_once(&self) -> Option<(Ts, CatalogVersion)> {
        let MemberPhase::Running(running) = &*self.phase.borrow() else { return None };
        running.timestamps.next_at_once(&running.group).map(|stamp| (stamp.timestamp, stamp.version))
    }

    async fn timestamp_from_leader(&self) -> Option<((Ts, CatalogVersion), String)> {
        let running = self.running()?;
        let (stamp, leader) = running.timestamps.caller.ask(&running.group, &running.channels).await?;
        Some(((stamp.timestamp, stamp.version), leader))
    }
}

#[tonic::async_trait]
impl Meta for MetaService {
    type WatchStream = BoxedStream<wire::CatalogDelta>;
    type ReportStream = BoxedStream<wire::NodeOrder>;

    async fn raft(&self, request: Request<wire::RaftRequest>) -> HandlerResult<wire::RaftResponse> {
        let running = self.expect_running()?;
        Ok(Response::new(running.group.handle(request.into_inner()).await?))
    }

    async fn propose(&self, request: Request<wire::ProposeRequest>) -> HandlerResult<wire::ProposeResponse> {
        let Some(running) = self.running() else { return Ok(Response::new(propose_elsewhere(String::new()))) };
        let caller = caller_of(&request);
        let bytes = request.get_ref().encoded_len();
        let proposal = decode_proposal(request.into_inner())?;
        if let Some(caller) = caller {
            running.check_proposer(&caller, &proposal.command)?;
        }
        Ok(Response::new(running.propose(&proposal, bytes).await?))
    }

    async fn timestamp(&self, request: Request<wire::TimestampRequest>) -> HandlerResult<wire::TimestampResponse> {
        let elsewhere = |leader| wire::TimestampResponse {
            not_leader: Some(wire::NotLeader { leader }),
            ..wire::TimestampResponse::default()
        };
        let Some(running) = self.running() else { return Ok(Response::new(elsewhere(String::new()))) };
        match running.timestamp(request.into_inner()).await {
            Ok(response) => Ok(Response::new(response)),
            Err(RaftFailure::NotLeader(leader)) => Ok(Response::new(elsewhere(leader))),
            Err(RaftFailure::Unavailable(reason)) => Err(Rejection::Unavailable(reason).into()),
        }
    }

    async fn past(&self, request: Request<wire::PastRequest>) -> HandlerResult<wire::PastResponse> {
        let question = request
            .into_inner()
            .question
            .ok_or_else(|| Rejection::Protocol("the time index request is empty".to_owned()))?;
        Ok(Response::new(self.expect_running()?.past(question).await?))
    }

    async fn watch(&self, request: Request<wire::WatchRequest>) -> HandlerResult<Self::WatchStream> {
        let running = self.expect_running()?;
        let wire::WatchRequest { after, era: timeline_segment } = request.into_inner();
        let stream =
            watch_stream::start(running.group, self.phase.clone(), CatalogVersion(after), StartNonce(timeline_segment));
        Ok(Response::new(Box::pin(stream)))
    }

    async fn lineage(&self, request: Request<wire::LineageRequest>) -> HandlerResult<wire::LineageResponse> {
        Ok(Response::new(self.expect_running()?.lineage(CatalogVersion(request.into_inner().version)).await?))
    }

    async fn cut(&self, request: Request<wire::CutRequest>) -> HandlerResult<wire::CutResponse> {
        let running = self.expect_running()?;
        let not_leader = running.catch_up().await?.map(|leader| wire::NotLeader { leader });
        let facts = not_leader.is_none().then(|| {
            let time_index = running.timestamps.time_index(&running.group);
            cut::facts(
                &running.group.read(|state| state.catalog.clone()),
                &time_index,
                Ts(request.into_inner().marks_from),
            )
        });
        Ok(Response::new(wire::CutResponse { facts, not_leader }))
    }

    async fn report(&self, request: Request<Streaming<wire::NodeReport>>) -> HandlerResult<Self::ReportStream> {
        let running = self.expect_running()?;
        let (sender, receiver) = mpsc::channel(ORDERS_WAITING_MAX);
        tokio::spawn(running.follow_heartbeats(request.into_inner(), sender));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn init_cluster(
        &self,
        request: Request<wire::InitClusterRequest>,
    ) -> HandlerResult<wire::InitClusterResponse> {
        let (answer, answered) = oneshot::channel();
        let request = InitRequest { replication_factor: request.into_inner().replication_factor, answer };
        let stopping = || Rejection::Unavailable("this access node is stopping".to_owned());
        self.init.send(request).await.map_err(|_| stopping())?;
        let (cluster, node) = answered.await.map_err(|_| stopping())??;
        Ok(Response::new(wire::InitClusterResponse { cluster_id: cluster.to_string(), node: node.0 }))
    }

    async fn join(&self, request: Request<wire::JoinRequest>) -> HandlerResult<wire::JoinResponse> {
        if let (Some(caller), Some(node)) = (caller_of(&request), &request.get_ref().node) {
            caller.check_role(JoinNode::try_from(node.clone()).map_err(Rejection::from)?.role)?;
        }
        let request = request.into_inner();
        if request.wire_version != WIRE_VERSION {
            let message = format!("this node speaks wire version {WIRE_VERSION}, not {}", request.wire_version);
            return Err(Rejection::Protocol(message).into());
        }
        let Some(running) = self.running() else {
            return Ok(Response::new(wire::JoinResponse { not_initialized: true, ..Default::default() }));
        };
        Ok(Response::new(running.join(request).await?))
    }

    async fn leave(&self, request: Request<wire::LeaveRequest>) -> HandlerResult<wire::LeaveResponse> {
        let running = self.expect_running()?;
        let not_leader = running.leave(NodeId(request.into_inner().node)).await?;
        Ok(Response::new(wire::LeaveResponse { not_leader: not_leader.map(|leader| wire::NotLeader { leader }) }))
    }

    async fn status(&self, request: Request<wire::StatusRequest>) -> HandlerResult<wire::StatusResponse> {
        let status = match self.running() {
            Some(running) if request.get_ref().with_placement => {
                let placement = running.placement_status().await;
                wire::StatusResponse { placement, ..running.status(request.into_inner()) }
            }
            Some(running) => running.status(request.into_inner()),
            None => wire::StatusResponse { state: "waiting".to_owned(), ..Default::default() },
        };
        Ok(Response::new(status))
    }
}

/// The subject of the caller's certificate; `None` within the process, and in a cluster without certificates.
fn caller_of<T>(request: &Request<T>) -> Option<Arc<CertificateSubject>> {
    request.extensions().get().cloned()
}

fn propose_elsewhere(leader: String) -> wire::ProposeResponse {
    let outcome = wire::propose_response::Outcome::NotLeader(wire::NotLeader { leader });
    wire::ProposeResponse { outcome: Some(outcome), version: 0 }
}

fn decode_proposal(request: wire::ProposeRequest) -> Result<CommandProposal, Rejection> {
    if request.encoded_len() > COMMAND_BYTES_MAX {
        return Err(Rejection::Protocol(format!("a command of {} bytes is too long", request.encoded_len())));
    }
    let command = request.command.ok_or_else(|| Rejection::Protocol("a proposal without command".to_owned()))?;
    let command = MetaCommand::try_from(command)?;
    if matches!(command, MetaCommand::ExtendOracle { .. }) {
        return Err(Rejection::Protocol("only the leader extends the oracle".to_owned()));
    }
    if matches!(command, MetaCommand::AppendTimeIndex { .. }) {
        return Err(Rejection::Protocol("only the leader logs time index entries".to_owned()));
    }
    let database = DatabaseId::of_wire(request.database);
    Ok(CommandProposal {
        producer: ProducerId(request.producer),
        sequence: Sequence(request.sequence),
        database,
        command,
    })
}

impl RunningMember {
    async fn propose(&self, proposal: &CommandProposal, bytes: usize) -> Result<wire::ProposeResponse, Rejection> {
        use wire::propose_response::Outcome;
        self.check_space(&proposal.command)?;
        // R43: a member of the release before would stop at this entry, even if the catalog rejected it.
        if proposal.command.version() > self.group.read(|state| state.catalog.cluster_version()) {
            if let Some(leader) = self.catch_up().await? {
                return Ok(propose_elsewhere(leader));
            }
            let version = self.group.read(|state| state.catalog.cluster_version());
            version.require(proposal.command.version(), "this change of the catalog")?;
        }
        match proposal.command {
            MetaCommand::AllocateChunks { .. } => self.wait_for_data_node().await,
            MetaCommand::Placement(PlacementCommand::Propose { node, .. }) => self.check_reach(node).await?,
            _ => {}
        }
        let proposed =
            tokio::time::timeout(PROPOSE_TIMEOUT + transfer_allowance(bytes), self.group.propose(proposal)).await;
        match proposed {
            Ok(Ok((answer, _))) => {
                let outcome = match answer.outcome {
                    Ok(reply) => Outcome::Reply(reply.into()),
                    Err(rejection) => Outcome::Refusal(rejection.into()),
                };
                Ok(wire::ProposeResponse { outcome: Some(outcome), version: answer.version.0 })
            }
            Ok(Err(RaftFailure::NotLeader(leader))) => Ok(propose_elsewhere(leader)),
            // R25: the log may have the proposal. The proposer repeats it under the same identity.
            Ok(Err(RaftFailure::Unavailable(reason))) => Err(Rejection::OutcomeUnknown(reason)),
            Err(_) => Err(Rejection::OutcomeUnknown("no quorum accepted the proposal in time".to_owned())),
        }
    }

    async fn timestamp(&self, request: wire::TimestampRequest) -> Result<wire::TimestampResponse, RaftFailure> {
        let response = |stamp: IssuedTimestamp, unconfirmed| wire::TimestampResponse {
            timestamp: stamp.timestamp.0,
            version: stamp.version.0,
            not_leader: None,
            unconfirmed,
        };

        // R3: the vote in an old copy of a member's directory confirms nothing.
        let may_confirm = request.confirming_caller.is_some_and(|start| self.group.objection(&start.into()).is_none());
        if may_confirm && let Some(issued) = self.timestamps.next_unconfirmed(&self.group).await? {
            let voters = issued.voters.into_iter().collect();
            return Ok(response(issued.stamp, Some(wire::UnconfirmedLeader { term: issued.leadership.term, voters })));
        }
        Ok(response(self.timestamps.next().await?, None))
    }

    fn check_proposer(&self, caller: &CertificateSubject, command: &MetaCommand) -> Result<(), Rejection> {
        // A start sets the node's address, so a data node could otherwise take the place of an access node.
        let subject = match command {
            MetaCommand::StartNode { start, .. } => Some(start.node),
            MetaCommand::Placement(PlacementCommand::HandOver(request)) => Some(request.node),
            _ => None,
        };
        if subject.is_some_and(|id| self.group.read(|state| state.catalog.access_nodes().any(|node| node.id == id))) {
            caller.check_role(NodeRole::Access)?;
        }
        caller.check_proposal(command)
    }

    /// Waits for a live data node. Right after a start the data nodes are in the catalog, but have not sent heartbeats
    /// yet.
    async fn wait_for_data_node(&self) {
        let lives =
            |node: &Arc<Node>| node.role == NodeRole::Data && node.state == NodeState::Live && !node.flags.is_stopping;
        let mut progress = self.group.progress();
        let one_lives = progress.wait_for(|_| {
            self.group.leadership().is_none() || self.group.read(|state| state.catalog.nodes().any(lives))
        });
        // After a timeout the catalog rejects the command with a reason.
        let _ = tokio::time::timeout(DATA_NODE_WAIT, one_lives).await;
    }

    /// Checks the disk before a command is proposed. A full disk accepts only commands that keep the cluster running or
    /// free space.
    fn check_space(&self, command: &MetaCommand) -> Result<(), Rejection> {
        if !takes_space(command) || self.group.leadership().is_none() {
            return Ok(());
        }
        // An entry larger than the reserve would make the whole group wait for space.
        let bytes = wire::Command::from(command.clone()).encoded_len();
        if !self.group.is_short_of_space_for(bytes) {
            return Ok(());
        }
        let address = self.group.own_address();
        Err(Rejection::DiskFull(format!("the disk of the meta leader at {address} is full")))
    }

    /// Proposes a command of this service. If another member leads, returns its address.
    async fn command(&self, command: MetaCommand) -> Result<Result<CommandReply, String>, Rejection> {
        self.check_space(&command)?;
        let proposal = CommandProposal::once(command);
        match tokio::time::timeout(PROPOSE_TIMEOUT, self.group.propose(&proposal)).await {
            Ok(Ok((answer, _))) => answer.outcome.map(Ok),
            Ok(Err(RaftFailure::NotLeader(leader))) => Ok(Err(leader)),
            Ok(Err(RaftFailure::Unavailable(reason))) => Err(Rejection::Unavailable(reason)),
            Err(_) => Err(Rejection::Unavailable("no quorum accepted the proposal in time".to_owned())),
        }
    }

    async fn join(&self, request: wire::JoinRequest) -> Result<wire::JoinResponse, Rejection> {
        let elsewhere = |leader| wire::JoinResponse {
            not_leader: Some(wire::NotLeader { leader }),
            ..wire::JoinResponse::default()
        };
        if let Some(leader) = self.catch_up().await? {
            return Ok(elsewhere(leader));
        }
        let cluster = self.group.cluster().to_string();
        if !request.cluster_id.is_empty() && request.cluster_id != cluster {
            let message = format!(
                "the node is of cluster {}, this is cluster {cluster}; \
                 join its own cluster, or, if its rows are not needed, start with an empty data directory",
                request.cluster_id
            );
            return Err(Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        Release::from(request.release.unwrap_or_default())
            .check(self.group.read(|state| state.catalog.cluster_version()))?;
        let join = request.node.ok_or_else(|| Rejection::Protocol("a join without node".to_owned()))?;
        let join = JoinNode::try_from(join)?;
        let node = if request.node_id == 0 {
            match self.admit(join).await? {
                Ok(CommandReply::Node(node)) => node,
                Ok(reply) => return Err(Rejection::Protocol(format!("unexpected reply to a join: {reply:?}"))),
                Err(leader) => return Ok(elsewhere(leader)),
            }
        } else {
            self.check_returning(NodeId(request.node_id), &join, Incarnation(request.incarnation))?
        };
        if let Err(leader) = self.note_zone(node, request.zone).await? {
            return Ok(elsewhere(leader));
        }
        let access_nodes =
            self.group.read(|state| state.catalog.access_nodes().map(|node| node.address.clone()).collect());
        Ok(wire::JoinResponse { cluster_id: cluster, node: node.0, access_nodes, ..Default::default() })
    }

    /// Confirms that this member leads and has applied all committed entries. A leader that was elected after a restart
    /// may otherwise lag behind its earlier answers. If another member leads, returns its address.
    async fn catch_up(&self) -> Result<Option<String>, Rejection> {
        let confirmed = async {
            let confirmed = self.group.confirm().await?;
            self.group.wait_applied(confirmed.index).await
        };
        match tokio::time::timeout(PROPOSE_TIMEOUT, confirmed).await {
            Ok(Ok(())) => Ok(None),
            Ok(Err(RaftFailure::NotLeader(leader))) => Ok(Some(leader)),
            Ok(Err(RaftFailure::Unavailable(reason))) => Err(Rejection::Unavailable(reason)),
            Err(_) => Err(Rejection::Unavailable("no quorum confirmed the leader in time".to_owned())),
        }
    }

    /// Answers a reader of the past (R33). This takes no timestamp, and so makes no time index entry.
    async fn past(&self, question: Question) -> Result<wire::PastResponse, Rejection> {
        let mut response = wire::PastResponse::default();
        let elsewhere = match (self.catch_up().await?, question) {
            (Some(leader), _) => Some(leader),
            (None, Question::UnalteredSince(version)) => {
                response.unaltered = self.group.read(|state| state.catalog.unaltered_since(CatalogVersion(version)));
                None
            }
            (None, Question::Time(time)) => match self.timestamps.time_entry_at(&self.group, TimeUs(time)).await {
                Ok(Ok(entry)) => return Ok(wire::PastResponse { mark: Some(entry.into()), ..response }),
                Ok(Err(none)) => {
                    (response.earlier, response.later) = (none.earlier.map(|at| at.0), none.later.map(|at| at.0));
                    None
                }
                Err(RaftFailure::NotLeader(leader)) => Some(leader),
                Err(RaftFailure::Unavailable(reason)) => return Err(Rejection::Unavailable(reason)),
            },
        };
        Ok(wire::PastResponse { not_leader: elsewhere.map(|leader| wire::NotLeader { leader }), ..response })
    }

    /// The timeline of the confirmed catalog (R15).
    async fn lineage(&self, requested: CatalogVersion) -> Result<wire::LineageResponse, Rejection> {
        let not_leader = self.catch_up().await?.map(|leader| wire::NotLeader { leader });
        let start = self.group.own_start();
        Ok(self.group.read(|state| wire::LineageResponse {
            cluster_id: self.group.cluster().to_string(),
            version: state.catalog.version().0,
            era: state.catalog.timeline_segment_at(requested).0,
            last_chunk: state.catalog.last_chunk().0,
            node: start.node.0,
            incarnation: start.incarnation.0,
            not_leader,
        }))
    }

    /// Checks a node that was a member before. It must come back as the same node. This is asked before the node counts
    /// its start, so that a directory of another node stays unchanged.
    fn check_returning(&self, id: NodeId, join: &JoinNode, incarnation: Incarnation) -> Result<NodeId, Rejection> {
        if !self.group.read(|state| state.catalog.gave_node_id(id)) {
            let older = OlderCatalog(format!("it has never had node {id}"));
            return Err(Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, older.to_string()));
        }
        let Some(known) = self.group.read(|state| state.catalog.node(id).cloned()) else {
            return Err(Rejection::catalog(UNDEFINED_OBJECT, format!("node {id} was removed from the cluster")));
        };
        let message = if known.role != join.role {
            format!("node {id} has the role {}, not {}", known.role.name(), join.role.name())
        } else if !join.name.is_empty() && known.name != join.name {
            format!("the directory belongs to node \"{}\", this process was started as \"{}\"", known.name, join.name)
        } else if incarnation < known.incarnation {
            let latest = known.incarnation;
            format!("the directory of node {id} is an old copy: it has incarnation {incarnation}, the catalog {latest}")
        } else {
            return Ok(id);
        };
        Err(Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, message))
    }

    /// Removes a node from the cluster. If another member leads, returns its address.
    async fn leave(&self, node: NodeId) -> Result<Option<String>, Rejection> {
        if let Some(leader) = self.catch_up().await? {
            return Ok(Some(leader));
        }

        let turn = self.removal_turn.lock().await;
        let (known, was_known, access_count) = self.group.read(|state| {
            let catalog = &state.catalog;
            let known = catalog.node(node).map(|node| (node.role, node.state));
            (known, catalog.gave_node_id(node), catalog.access_nodes().count())
        });
        let command = match known {
            // The node was removed by an earlier attempt of the same call.
            None if was_known => return Ok(None),
            None => return Err(Rejection::catalog(UNDEFINED_OBJECT, format!("node {node} does not exist"))),
            Some((NodeRole::Data, _)) => MetaCommand::RemoveNode { node },
            Some((NodeRole::Access, NodeState::Draining)) => {
                drop(turn);
                if self.group.leadership().is_none() {
                    return Ok(Some(self.group.leader_address()));
                }
                return self.wait_removed(node).await;
            }
            Some((NodeRole::Access, _)) if access_count == 1 => {
                return Err(Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, "the last access node cannot leave"));
            }
            Some((NodeRole::Access, _)) => MetaCommand::SetNodeState { node, state: NodeState::Draining },
        };
        let outcome = self.command(command).await;
        drop(turn);

        match outcome {
            Ok(Ok(_)) => self.wait_removed(node).await,
            Ok(Err(leader)) => Ok(Some(leader)),
            // The removal that an earlier attempt began was committed just before this command.
            Err(_) if self.group.read(|state| state.catalog.node(node).is_none()) => Ok(None),
            Err(rejection) => Err(rejection),
        }
    }

    /// Waits until the leader's background task has removed the node from the group and from the catalog.
    async fn wait_removed(&self, node: NodeId) -> Result<Option<String>, Rejection> {
        let mut progress = self.group.progress();
        let leadership = self.group.leadership();
        let disconnected = async {
            while self.group.read(|state| state.catalog.node(node).is_some()) {
                tokio::select! {
                    changed = progress.changed() => if changed.is_err() { break },
                    // The node to be removed was the leader itself.
                    () = self.group.leadership_changed(leadership) => return Some(self.group.leader_address()),
                }
            }
            None
        };
        let late = |_| Rejection::Unavailable(format!("node {node} is still being removed"));
        tokio::time::timeout(LEAVE_TIMEOUT, disconnected).await.map_err(late)
    }

    async fn follow_heartbeats(self, mut reports: Streaming<wire::NodeReport>, orders: Orders) {
        let Some(Ok(first)) = reports.next().await else { return };
        let (node, incarnation, is_reached) =
            (NodeId(first.node), Incarnation(first.incarnation), AtomicBool::new(true));
        tokio::select! {
            biased;
            () = self.answer_heartbeats(tokio_stream::once(Ok(first)).chain(reports), orders, &is_reached) => {}
            () = self.watch_reach(node, incarnation, &is_reached) => {}
        }
    }

    /// Receives a node's heartbeats and answers each of them, while this member leads.
    async fn answer_heartbeats(
        &self,
        mut reports: impl Stream<Item = Result<wire::NodeReport, Status>> + Unpin,
        orders: Orders,
        is_reached: &AtomicBool,
    ) {
        while let Some(Ok(report)) = reports.next().await {
            if let Err(rejection) = self.judge(&report) {
                // Sending fails if the node is gone.
                let _ = orders.send(Err(rejection.into())).await;
                return;
            }
            // A replaced leader that kept the heartbeats would make its successor count all nodes as dead.
            if !self.group.is_undoubted_leader() {
                let rejection = Rejection::Unavailable("this access node does not lead the meta group".to_owned());
                // Sending fails if the node is gone.
                let _ = orders.send(Err(rejection.into())).await;
                return;
            }
            if is_reached.load(Ordering::Relaxed) {
                self.observed.note(NodeId(report.node), heartbeat_of(&report));
            }
            self.timestamps.note_free_space(NodeId(report.node), heartbeat_of(&report).usable_bytes());
            self.compare_time_zone_rules(&report);
            let give_back = self.observed.take_order(NodeId(report.node)).map(wire::node_order::Order::GiveBack);
            self.observed.reports().insert(NodeId(report.node), report);
            let version = self.group.read(|state| state.catalog.version());
            let order = give_back.or(Some(wire::node_order::Order::Noted(wire::Done {})));
            if orders.send(Ok(wire::NodeOrder { catalog_version: version.0, order })).await.is_err() {
                return;
            }
        }
    }

    /// Checks that the heartbeat comes from the node's current process. The heartbeat also names the last start of this
    /// member that its sender heard of. If that is not ours, this process is the stale one and ends.
    fn judge(&self, report: &wire::NodeReport) -> Result<(), Rejection> {
        let cluster = self.group.cluster().to_string();
        if report.cluster_id.is_empty() {
            return Ok(());
        }
        if report.cluster_id != cluster {
            // The heartbeat is no reason to object to the node: its leader's address now belongs to another cluster.
            return Err(Rejection::Protocol("the heartbeat is from another cluster".to_owned()));
        }
        let start = ProcessStart {
            nonce: StartNonce(report.mark),
            ..ProcessStart::without_nonce(NodeId(report.node), Incarnation(report.incarnation))
        };
        if let Some(objection) = self.group.objection(&start) {
            return Err(Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, objection));
        }
        let own = report.access_nodes.iter().find(|known| known.node == self.group.node().0);
        let heard = own.map(|own| KnownStart { incarnation: Incarnation(own.incarnation), nonce: StartNonce::NONE });
        if let Some(objection) = heard.and_then(|heard| heard.objection(self.group.own_start())) {
            self.group.expel(objection);
            return Err(Rejection::Unavailable("another process has taken this member's place".to_owned()));
        }
        Ok(())
    }

    /// The objection to the start that an access node reports for itself, if there is one.
    fn object_to(&self, request: wire::StatusRequest) -> Option<String> {
        let (cluster_id, stage) = (request.cluster_id.clone(), request.stage());
        let start = ProcessStart::from(request.start?);
        if cluster_id != self.group.cluster().to_string() {
            return None;
        }
        self.group.objection(&start).or_else(|| self.meet(&start, stage))
    }

    /// Decides between two processes that run as the same node. The one in the later stage continues and the other
    /// ends.
    fn meet(&self, other: &ProcessStart, stage: wire::StartStage) -> Option<String> {
        let own = self.group.own_start();
        if other.node != own.node || other.nonce == own.nonce {
            return None;
        }
        let own_stage = if self.is_announced { wire::StartStage::Announced } else { wire::StartStage::Running };
        let tell = |start: &ProcessStart, at: &str| {
            let ProcessStart { node, incarnation, .. } = start;
            format!("node {node} runs as incarnation {incarnation} on another copy of this directory{at}")
        };
        if (stage, other.incarnation, other.nonce) > (own_stage, own.incarnation, own.nonce) {
            self.group.expel(tell(other, ""));
            return None;
        }
        let at = self.group.own_address();
        Some(tell(own, &format!(", at {at}")))
    }

    fn status(&self, request: wire::StatusRequest) -> wire::StatusResponse {
        let membership = self.group.membership();
        let members = membership.voters.iter().chain(&membership.learners).map(|node| wire::MemberStatus {
            node: *node,
            address: self.group.address_of(NodeId(*node)).unwrap_or_default(),
            voter: membership.voters.contains(node),
            matched: membership.matched.get(node).copied().unwrap_or(0),
        });
        let progress = *self.group.progress().borrow();
        wire::StatusResponse {
            cluster_id: self.group.cluster().to_string(),
            node: self.group.node().0,
            leader: self.group.leader().map_or(0, |leader| leader.0),
            leader_address: self.group.leader_address(),
            term: self.group.term(),
            applied: progress.applied,
            catalog_version: progress.version.0,
            members: members.collect(),
            nodes: self.node_status(),
            state: if self.is_announced { "member" } else { "joining" }.to_owned(),
            objection: self.object_to(request).unwrap_or_default(),
            mark: self.group.own_start().nonce.0,
            placement: None,
            has_quorum: self.group.is_undoubted_leader() && !self.group.is_paused(),
            cluster_version: self.group.read(|state| state.catalog.cluster_version()).0,
        }
    }

    fn node_status(&self) -> Vec<wire::NodeStatus> {
        self.group.read(|state| {
            let catalog = &state.catalog;
            let status = |node: &Arc<meridian_proto::catalog::Node>| {
                let heartbeat = self.observed.heartbeat(node.id);
                wire::NodeStatus {
                    node: Some(meridian_proto::catalog::Node::clone(node).into()),
                    heartbeat_age_ms: heartbeat.map(|heartbeat| heartbeat.at.elapsed().as_millis() as u64),
                    disk_free_bytes: heartbeat.map_or(0, |heartbeat| heartbeat.disk_free_bytes),
                    disk_used_bytes: heartbeat.map_or(0, |heartbeat| heartbeat.disk_used_bytes),
                    chunks: catalog.replica_count(node) as u64,
                    is_unreached: node.role == NodeRole::Data && !self.observed.is_reached(node.id, node.incarnation),
                }
            };
            catalog.nodes().map(status).collect()
        })
    }
}

/// Whether a command creates something new and so needs space.
fn takes_space(command: &MetaCommand) -> bool {
    match command {
        MetaCommand::CreateTable(_)
        | MetaCommand::AlterTable { .. }
        | MetaCommand::CreateHypertable(_)
        | MetaCommand::SetCompression(_)
        | MetaCommand::ChooseSeries { .. }
        | MetaCommand::ChooseSlots { .. }
        | MetaCommand::ChangeDimensions(_)
        | MetaCommand::AllocateChunks { .. }
        | MetaCommand::SetRefreshState { .. }
        | MetaCommand::JoinNode(_)
        | MetaCommand::CreateObject { .. }
        | MetaCommand::AlterObject(_)
        | MetaCommand::AdvanceSequence { .. }
        | MetaCommand::CreateDatabase { .. }
        | MetaCommand::AlterDatabase(_)
        | MetaCommand::CreateRole(_)
        | MetaCommand::AlterRole(_)
        | MetaCommand::EditRole(_)
        | MetaCommand::EditDatabase(_)
        | MetaCommand::ChangeAccess { .. }
        | MetaCommand::CreateJob(_)
        | MetaCommand::AlterJob(_)
        | MetaCommand::AllocateOids { .. }
        | MetaCommand::SetComment(_)
        | MetaCommand::Replay(_)
        | MetaCommand::AppendTimeIndex { .. }
        | MetaCommand::SetSetting { .. } => true,
        MetaCommand::Batch(commands) | MetaCommand::PendingDdl { step: PendingDdlStep::Prepare { commands, .. }, .. } => {
            commands.iter().any(takes_space)
        }
        MetaCommand::PendingDdl { step, .. } => matches!(step, PendingDdlStep::Fence(_)),
        // DROP TABLE locks its table through pending DDL.
        MetaCommand::OpenPendingDdl { .. } => false,
        MetaCommand::DropDatabase(_) | MetaCommand::ChangeDatabase(_) | MetaCommand::FinishSchemaRename(_)
        | MetaCommand::DropTable { .. }
        | MetaCommand::StartNode { .. }
        | MetaCommand::SetNodeState { .. }
        | MetaCommand::Placement(_)
        | MetaCommand::RemoveNode { .. }
        | MetaCommand::ReopenChunk { .. }
        | MetaCommand::DropObject { .. }
        | MetaCommand::DropRole { .. }
        | MetaCommand::DropChunks { .. }
        | MetaCommand::DropSealedChunks(_)
        | MetaCommand::ForgetChunks { .. }
        // Jobs go on when a disk is full, since retention frees space.
        | MetaCommand::AllocateJob
        | MetaCommand::DropJob { .. }
        | MetaCommand::StartJob { .. }
        | MetaCommand::FinishJob { .. }
        | MetaCommand::AllocateProducer
        | MetaCommand::RaiseVersion(_)
        | MetaCommand::Rehearsal
        | MetaCommand::ExpectSetting { .. }
        | MetaCommand::ExtendOracle { .. } => false,
    }
}

fn heartbeat_of(report: &wire::NodeReport) -> Heartbeat {
    Heartbeat {
        at: Instant::now(),
        was_heard: true,
        incarnation: Incarnation(report.incarnation),
        catalog_version: CatalogVersion(report.catalog_version),
        disk_free_bytes: report.disk_free_bytes,
        disk_used_bytes: report.disk_used_bytes,
    }
}
