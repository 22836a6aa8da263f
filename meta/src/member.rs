//! A member: an access node's part in the meta group, over one directory.

mod recovered;
mod found;
mod replaced;
mod returning;
mod tasks;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_cluster::channel::CATALOG_BYTES_MAX;
use meridian_cluster::{ChannelPool, LocalMember, MetaClient};
use meridian_proto::placement::{HandOver, HandoverReason, PlacementCommand};
use meridian_proto::wire::founder_server::FounderServer;
use meridian_proto::wire::meta_server::MetaServer;
use meridian_proto::{ClusterId, NodeId, wire};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::Request;

use self::recovered::{FoundRequest, FounderService};
use self::replaced::RecoveryWitnesses;
use crate::error::MetaError;
use crate::identity::{IdentityFile, JoinStage, MemberIdentity, random_nonce};
use crate::leader::{DEAD_AFTER, HEARTBEAT, REPAIR_AFTER};
use crate::log::{LogStore, OpenedLog};
use crate::oracle::TimestampOracle;
use crate::raft::{GroupOptions, RaftGroup, RaftIntervals};
use crate::service::{InitRequest, MemberPhase, MetaService, RunningMember};
use crate::slowness::SlowLimits;

/// Default number of voters in the group. Further access nodes are learners.
pub const VOTERS_MAX: usize = 3;
/// Number of entries after which a new Raft snapshot is made.
pub const SNAPSHOT_EVERY_ENTRIES: u64 = 10_000;
/// Longest wait for the lock of a directory whose last process is just ending.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest wait for the catalog to note a stop. Without a quorum the node counts as dead a little later.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// How an empty directory becomes a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BootstrapMode {
    /// Waits for `cluster init`, or for a peer's cluster to accept it.
    Wait,
    /// Creates its own cluster at once.
    Init { replication_factor: u16 },
}

#[derive(Clone)]
pub struct MemberOptions {
    /// The node's data directory; this member's files are in `meta/` below it.
    pub directory: PathBuf,
    /// Address at which other nodes reach this one, `host:port`.
    pub address: String,
    /// Address at which the node's gateway accepts SQL connections.
    pub sql_address: Option<String>,
    /// The node's name. If empty, the cluster chooses one.
    pub name: String,
    /// Addresses of access nodes. The node's own may be among them.
    pub peers: Vec<String>,
    pub bootstrap: BootstrapMode,
    pub channels: ChannelPool,
    pub intervals: RaftIntervals,
    pub voters_max: usize,
    /// Pause between this node's heartbeats.
    pub heartbeat: Duration,
    /// Silence after which this member, as leader, counts a node as dead.
    pub dead_after: Duration,
    /// Time for which a dead data node keeps its replicas before they are repaired on other nodes.
    pub repair_after: Duration,
    pub slow_limits: SlowLimits,
    pub snapshot_every_entries: u64,
}

impl MemberOptions {
    /// Options for a member that waits for its cluster, with default intervals.
    #[must_use]
    pub fn new(directory: impl Into<PathBuf>, address: impl Into<String>, channels: ChannelPool) -> Self {
        Self {
            directory: directory.into(),
            address: address.into(),
            sql_address: None,
            name: String::new(),
            peers: Vec::new(),
            bootstrap: BootstrapMode::Wait,
            channels,
            intervals: RaftIntervals::default(),
            voters_max: VOTERS_MAX,
            heartbeat: HEARTBEAT,
            dead_after: DEAD_AFTER,
            repair_after: REPAIR_AFTER,
            slow_limits: SlowLimits::default(),
            snapshot_every_entries: SNAPSHOT_EVERY_ENTRIES,
        }
    }
}

/// A started member. Dropping it leaves it running; [`MetaMember::shutdown`] stops it.
pub struct MetaMember {
    shared: Arc<Shared>,
    service: MetaService,
    founder: FounderService,
    /// The member for callers in this process. They have weak references to it.
    _local: Arc<dyn LocalMember>,
    life: JoinHandle<()>,
}

/// State that the member's tasks share.
struct Shared {
    options: MemberOptions,
    directory: PathBuf,
    identity_file: IdentityFile,
    /// Some data nodes that the directory knew at the start.
    witnesses: RecoveryWitnesses,
    phase: watch::Sender<MemberPhase>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
    /// The Raft group, present once it is started. Shutdown must stop it in every phase.
    group: Mutex<Option<RaftGroup>>,
    /// Keeps the directory locked as long as the process uses it.
    _lock: File,
}

impl MetaMember {
    /// Opens the directory. Starts as the member to which the directory belongs, or waits to become one.
    ///
    /// # Errors
    /// When the directory is in use, damaged, or of a newer format.
    pub fn start(options: MemberOptions) -> BoxFuture<'static, Result<Self, MetaError>> {
        // An `async fn` would be compiled in the crate that awaits it, and with it all of Raft.
        Box::pin(Self::open(options))
    }

    async fn open(options: MemberOptions) -> Result<Self, MetaError> {
        let directory = options.directory.join("meta");
        std::fs::create_dir_all(&directory).map_err(|source| io_error("create", &directory, source))?;
        let lock = lock(&directory).await?;
        let identity_file = IdentityFile::new(&directory);
        let identity = identity_file.read()?;
        recovered::clear_unfinished(&directory, identity.is_some())?;
        // The peers are asked before anything is written: a directory of another cluster or node must stay unchanged.
        if let Some(identity) = &identity {
            returning::ask_peers(identity, &options).await?;
        }
        let opened = LogStore::open(&directory)?;
        check_whole(&directory, identity.as_ref(), &opened)?;
        let witnesses = match &identity {
            Some(identity) => returning::ask_known(identity, &options, &opened).await?,
            None => RecoveryWitnesses::default(),
        };

        let (phase, phase_receiver) = watch::channel(MemberPhase::Waiting);
        let (init, init_requests) = mpsc::channel(1);
        let (tasks, group) = (Mutex::default(), Mutex::default());
        let shared =
            Arc::new(Shared { options, directory, identity_file, witnesses, phase, tasks, group, _lock: lock });
        let running = match identity {
            Some(identity) => Some(shared.begin(identity, opened).await?),
            None => {
                opened.store.close().await;
                None
            }
        };
        let (found, found_requests) = mpsc::channel(1);
        let founder = FounderService { phase: phase_receiver.clone(), found };
        let service = MetaService { phase: phase_receiver, init };
        let local: Arc<dyn LocalMember> = Arc::new(service.clone());
        shared.options.channels.set_member(&shared.options.address, Arc::downgrade(&local));
        let life = tokio::spawn(Arc::clone(&shared).live(running, init_requests, found_requests));
        Ok(Self { shared, service, founder, _local: local, life })
    }

    /// The service for the node's server.
    #[must_use]
    pub fn service(&self) -> MetaServer<MetaService> {
        MetaServer::new(self.service.clone())
            .max_decoding_message_size(CATALOG_BYTES_MAX)
            .max_encoding_message_size(CATALOG_BYTES_MAX)
    }

    /// The service for `meridian cluster recover`.
    #[must_use]
    pub fn founder_service(&self) -> FounderServer<FounderService> {
        FounderServer::new(self.founder.clone()).max_decoding_message_size(CATALOG_BYTES_MAX)
    }

    /// Waits until this node is in an initialised cluster that knows of its start.
    ///
    /// # Errors
    /// When the node cannot join or continue.
    pub async fn ready(&self) -> Result<(ClusterId, NodeId), MetaError> {
        let mut phase = self.shared.phase.subscribe();
        let settled = phase.wait_for(|phase| match phase {
            MemberPhase::Waiting => false,
            MemberPhase::Running(running) => running.is_announced,
            MemberPhase::Failed(_) => true,
        });
        match settled.await.as_deref() {
            Ok(MemberPhase::Running(running)) => Ok((running.group.cluster(), running.group.node())),
            Ok(MemberPhase::Failed(reason)) => Err(MetaError::Failed(reason.clone())),
            Ok(MemberPhase::Waiting) | Err(_) => Err(MetaError::Stopped("it was shut down".to_owned())),
        }
    }

    /// Waits until this member cannot continue: its files have failed, or the cluster has expelled it. The process then
    /// ends.
    pub async fn failed(&self) -> MetaError {
        let mut phase = self.shared.phase.subscribe();
        match phase.wait_for(|phase| matches!(phase, MemberPhase::Failed(_))).await.as_deref() {
            Ok(MemberPhase::Failed(reason)) => MetaError::Failed(reason.clone()),
            _ => MetaError::Stopped("it was shut down".to_owned()),
        }
    }

    /// Whether this member's disk is full.
    #[must_use]
    pub fn is_short_of_space(&self) -> bool {
        let group = self.shared.group.lock();
        group.as_ref().is_some_and(RaftGroup::is_short_of_space)
    }

    /// The answer to `Meta.Status`.
    pub async fn status(&self) -> wire::StatusResponse {
        use wire::meta_server::Meta;
        let status = self.service.status(Request::new(wire::StatusRequest::default())).await;
        status.map(tonic::Response::into_inner).unwrap_or_default()
    }

    /// The health of all chunks; `None` unless this member leads.
    pub async fn placement_status(&self) -> Option<wire::PlacementStatus> {
        use wire::meta_server::Meta;
        let request = wire::StatusRequest { with_placement: true, ..Default::default() };
        self.service.status(Request::new(request)).await.ok()?.into_inner().placement
    }

    /// Begins an orderly stop (R42). The node gets no more jobs, and no longer counts as a spare voter.
    pub async fn begin_stop(&self) {
        self.propose_stop(HandoverReason::Stopping).await;
    }

    /// Ends an orderly stop, after the last session: no node waits for this one any more, and another voter leads.
    pub async fn hand_over(&self) {
        // The entry comes first: of members that stop together, a later one must not invite an earlier one.
        if let Some(group) = self.propose_stop(HandoverReason::Stopped).await {
            group.hand_over().await;
        }
    }

    /// Returns the group if its catalog has the entry.
    async fn propose_stop(&self, occasion: HandoverReason) -> Option<RaftGroup> {
        let group = self.shared.group.lock().clone()?;
        let addresses = group.read(|state| state.catalog.access_nodes().map(|node| node.address.clone()).collect());
        let meta = MetaClient::new(self.shared.options.channels.clone(), addresses);
        let (node, incarnation) = (group.node(), group.own_start().incarnation);
        let stop = HandOver { node, incarnation, peers: Vec::new(), chunks: Vec::new(), occasion };
        let noted = meta.place(PlacementCommand::HandOver(stop), Instant::now() + STOP_TIMEOUT).await;
        noted
            .inspect_err(|error| tracing::info!(%error, "could not announce the stop to the meta group"))
            .ok()
            .map(|_| group)
    }

    /// Stops the member and closes its directory. If it leads, its followers elect another leader.
    pub async fn shutdown(self) {
        self.life.abort();
        // The task was aborted, so this is always an error.
        let _ = self.life.await;
        let group = self.shared.group.lock().take();
        let tasks = std::mem::take(&mut *self.shared.tasks.lock());
        for task in &tasks {
            task.abort();
        }
        if let Some(group) = group {
            group.shutdown().await;
        }
        for task in tasks {
            // The task was aborted, so this is always an error.
            let _ = task.await;
        }
        self.shared.phase.send_replace(MemberPhase::Failed("it was shut down".to_owned()));
    }
}

impl Shared {
    /// Runs the member after its start.
    async fn live(
        self: Arc<Self>,
        running: Option<(MemberIdentity, RaftGroup)>,
        mut init: mpsc::Receiver<InitRequest>,
        mut found: mpsc::Receiver<FoundRequest>,
    ) {
        let (identity, group) = match running {
            Some(running) => running,
            None => match self.become_member(&mut init, &mut found).await {
                Ok(running) => running,
                Err(error) => return self.fail(&error),
            },
        };
        drop(found);
        let (timestamps, oracle) = TimestampOracle::start(group.clone());
        let observed = Arc::default();
        let channels = self.options.channels.clone();
        let running = RunningMember {
            group: group.clone(),
            timestamps,
            observed,
            channels,
            is_announced: false,
            removal_turn: Arc::default(),
        };
        self.phase.send_replace(MemberPhase::Running(running.clone()));
        self.keep(oracle);
        self.start_tasks(&running, &identity);
        let settled = tokio::select! {
            settled = self.finish_join(&group, identity) => settled,
            error = group.failed() => Err(error),
        };
        if let Err(error) = settled {
            return self.fail(&error);
        }
        self.phase.send_replace(MemberPhase::Running(RunningMember { is_announced: true, ..running }));
        loop {
            tokio::select! {
                error = group.failed() => return self.fail(&error),
                request = init.recv() => match request {
                    Some(request) => found::reject_second_init(request, &group),
                    None => std::future::pending().await,
                },
            }
        }
    }

    /// Starts the member of the group on its files.
    async fn begin(
        &self,
        mut identity: MemberIdentity,
        opened: OpenedLog,
    ) -> Result<(MemberIdentity, RaftGroup), MetaError> {
        // R3: the start is counted on disk before the process sends anything in the node's name.
        self.identity_file.count_start(&mut identity, random_nonce()?)?;
        let options = GroupOptions {
            cluster: identity.cluster,
            start: identity.start(),
            address: self.options.address.clone(),
            channels: self.options.channels.clone(),
            intervals: self.options.intervals,
            snapshot_every_entries: self.options.snapshot_every_entries,
            is_founder: matches!(identity.stage, JoinStage::Founding { .. }),
        };
        let group = RaftGroup::start(options, opened).await?;
        *self.group.lock() = Some(group.clone());
        group.elect_if_alone().await;
        Ok((identity, group))
    }

    /// Announces the start and waits for the log. From then on the directory must have a log.
    async fn finish_join(&self, group: &RaftGroup, mut identity: MemberIdentity) -> Result<(), MetaError> {
        self.announce(group, &identity).await?;
        // The leader sends the log to a new member, which cannot answer anything before.
        group.wait_applied(1).await.map_err(|_| MetaError::Stopped("it was shut down".to_owned()))?;
        let was_joined = std::mem::replace(&mut identity.stage, JoinStage::Joined) == JoinStage::Joined;
        identity.note_heard();
        match self.identity_file.save(&identity) {
            // If this write fails, the directory only keeps more starts than it needs.
            Err(error) if was_joined => {
                tracing::warn!(%error, "could not save the acknowledged incarnation in the identity file");
                Ok(())
            }
            saved => saved,
        }
    }

    fn fail(&self, error: &MetaError) {
        tracing::error!(%error, "this access node cannot continue");
        self.phase.send_replace(MemberPhase::Failed(error.to_string()));
    }

    fn keep(&self, task: JoinHandle<()>) {
        self.tasks.lock().push(task);
    }
}

fn io_error(what: &'static str, path: &Path, source: std::io::Error) -> MetaError {
    MetaError::Io { what, path: path.to_owned(), source }
}

/// Locks the directory. Waits a moment for a previous process that is just ending.
async fn lock(directory: &Path) -> Result<File, MetaError> {
    let path = directory.join("lock");
    let file = File::create(&path).map_err(|source| io_error("create", &path, source))?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(std::fs::TryLockError::Error(source)) => return Err(io_error("lock", &path, source)),
            Err(std::fs::TryLockError::WouldBlock) if Instant::now() > deadline => {
                return Err(MetaError::InUse(directory.to_owned()));
            }
            Err(std::fs::TryLockError::WouldBlock) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}

/// Checks that files that belong together are all present, or none of them.
fn check_whole(directory: &Path, identity: Option<&MemberIdentity>, opened: &OpenedLog) -> Result<(), MetaError> {
    let has_vote = opened.store.vote().is_some();
    let lost = match identity {
        // The log belongs to a node whose identity was lost. Another node must not take it over.
        None => (has_vote || opened.snapshots.saved().is_some()).then_some("identity"),
        // A voter that has lost its vote could vote twice in a term.
        Some(identity) => (identity.stage == JoinStage::Joined && !has_vote).then_some("vote"),
    };
    match lost {
        Some(name) => Err(MetaError::Lost { name, directory: directory.to_owned() }),
        None => Ok(()),
    }
}
