//! The life of a data node: it locks its directory, starts its shards, announces its new incarnation to meta, and
//! serves until it is shut down.

use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all, try_join_all};
use meridian_cluster::channel::MESSAGE_BYTES_MAX;
use meridian_cluster::local::WeakDataNode;
use meridian_cluster::{Cluster, LocalDataNode};
use meridian_engine::pace::event_loop::LoopChoice;
use meridian_engine::{EngineError, Shard, ShardOptions, TierBackend};
use meridian_proto::command::MetaCommand;
use meridian_proto::release::Release;
use meridian_proto::replicas::LogEnd;
use meridian_proto::start::ProcessStart;
use meridian_proto::timeline_segment::OlderCatalog;
use meridian_proto::wire::archive_server::ArchiveServer;
use meridian_proto::wire::data_node_server::DataNodeServer;
use meridian_proto::wire::images_server::ImagesServer;
use meridian_proto::wire::replication_server::ReplicationServer;
use meridian_proto::{CatalogVersion, ClusterId, Incarnation, NodeId, Rejection, ShardId, wire};
use meridian_store::StoreLocations;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::{Instrument, debug, info, info_span, warn};

use crate::bridge::{ShardHandle, ShardLane, ShardThread, core_count, end_process, start_shard};
use crate::chunk_backups::ChunkBackupService;
use crate::handover::PrimaryHandover;
use crate::identity::{DataDirectory, DataNodeIdentity, IdentityError, REMEDY};
use crate::lineage::{CatalogLineage, FailureSender, check_chunks, check_leader};
use crate::orders::{HeartbeatLoop, ReplicaSweeper};
use crate::pace_meter::PaceMeter;
use crate::replica_roles::ReplicaRoles;
use crate::replication::{NodeReplication, ReplicationOptions, ReplicationService};
use crate::scan::shard_runtime;
use crate::seen::{self, SeenCatalog};
use crate::service::DataService;
use crate::tier::{CachedTier, TierOptions};
use crate::watchdog::Watchdog;

/// Timeout for one attempt to announce the new incarnation to meta. Attempts are repeated until one succeeds.
const START_WAIT: Duration = Duration::from_secs(5);
/// Longest wait for running requests at shutdown.
const DRAIN_WAIT: Duration = Duration::from_secs(10);
/// Default for the memory that all scans of a shard share.
pub const SCAN_BYTES_MAX_DEFAULT: usize = 256 << 20;

/// Assumed limit of open files when it cannot be read: the default of Linux.
const OPEN_FILES_UNKNOWN: u64 = 1024;
/// Least number of segments that a shard may keep open, however low the process's limit for open files is.
const SEGMENTS_OPEN_MIN: usize = 64;
/// Most segments that a shard may keep open. Beyond this number the memory for their footers is the limit.
const SEGMENTS_OPEN_MAX: usize = 1 << 20;

/// The configuration of a data node.
pub struct DataNodeOptions {
    pub directory: PathBuf,
    /// `host:port` under which other nodes reach this one's service.
    pub address: String,
    /// The name that the user gave the node, for logs.
    pub name: String,
    /// Number of shards; 0 for one per core. A directory that was used before keeps its number.
    pub shards: u16,
    pub event_loop: LoopChoice,
    pub cluster: Cluster,
    pub cluster_id: ClusterId,
    /// The id that the catalog gave the node when it joined.
    pub node: NodeId,
    /// Memory for a shard's rows that are not flushed yet; `None` for the engine's default.
    pub memtable_bytes_max: Option<usize>,
    /// How long deleted rows are kept (R24); `None` for the engine's default.
    pub history: Option<Duration>,
    /// How much longer a few deleted rows may stay.
    pub purge_delay: Option<Duration>,
    /// Age from which compression merges commit timestamps, if the history is shorter (R38).
    pub commit_history: Duration,
    /// Memory for a shard's tombstones until their purge; `None` for the engine's default.
    pub tombstone_bytes_max: Option<usize>,
    /// Age at which rows are flushed; `None` for the engine's default.
    pub flush_age: Option<Duration>,
    /// Size of a log file; `None` for the engine's default.
    pub wal_file_bytes: Option<usize>,
    /// Memory for the rows that a shard's scans have decoded. Their operators get the same amount again.
    pub scan_bytes_max: usize,
    /// Memory for a shard's compaction and compression; `None` for the engine's default.
    pub rewrite_bytes_max: Option<usize>,
    /// Memory for cached pages of a shard's segments; `None` for the engine's default.
    pub page_cache_bytes_max: Option<usize>,
    /// Longest wait of a write or a scan for memory before it is rejected; `None` for the engine's default.
    pub memory_wait: Option<Duration>,
    /// Pause between heartbeats.
    pub heartbeat: Duration,
    /// Time without an answer after which a shard or the disk counts as hung.
    pub hung_after: Duration,
    pub replication: ReplicationOptions,
    pub tier: Option<TierOptions>,
}

/// Why a data node did not start.
#[derive(Debug, thiserror::Error)]
pub enum DataNodeError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("{0}")]
    Shard(String),
    #[error(transparent)]
    OlderCatalog(#[from] OlderCatalog),
    /// The node could not take the first views of the catalog.
    #[error("{0}")]
    Lineage(String),
    /// The catalog rejects this start of the node.
    #[error("the catalog rejected the start of node {node}: {rejection}")]
    Rejected { node: NodeId, rejection: Rejection },
}

/// A running data node.
pub struct DataNode {
    identity: DataNodeIdentity,
    directory: PathBuf,
    service: DataService,
    /// The service for callers in this process. They have weak references to it.
    local: Arc<dyn LocalDataNode>,
    shards: Vec<ShardHandle<Shard>>,
    tasks: Vec<JoinHandle<()>>,
    replication: Arc<NodeReplication>,
    watchdog: Arc<Watchdog>,
    handover: Arc<PrimaryHandover>,
    /// The task on which running writes depend. It ends after the shards.
    replicating: JoinHandle<()>,
    /// The reason why the node cannot go on, once there is one.
    failed: watch::Receiver<Option<String>>,
    // Running requests need views until the shards have closed.
    _lineage: CatalogLineage,
    // Keeps the directory locked as long as the node lives.
    data_directory: DataDirectory,
}

impl DataNode {
    /// Starts the node. Returns when it can serve: its logs are replayed and the catalog knows its incarnation.
    pub fn start(options: DataNodeOptions) -> BoxFuture<'static, Result<Self, DataNodeError>> {
        // An `async fn` would be compiled in the crate that awaits it, and with it all of the node's tasks.
        Box::pin(Self::open(options))
    }

    async fn open(mut options: DataNodeOptions) -> Result<Self, DataNodeError> {
        let directory = DataDirectory::lock(&options.directory)?;
        let seen = seen::read(directory.path())?;
        let tier = options.tier.clone().map(|tier| CachedTier::new(tier, options.cluster_id, &options.directory));
        let (identity, (shards, log_end)) = begin(&directory, seen, &options, tier.as_ref()).await?;
        if let Some(tier) = &tier {
            tier.clear_cache().await;
        }
        if options.shards != 0 && options.shards != identity.shards {
            warn!(wanted = options.shards, kept = identity.shards, "the data directory keeps its number of shards");
        }
        let failures = FailureSender::default();
        let (lineage, version) = match enter(&mut options, &identity, log_end, seen, &failures).await {
            Ok(entered) => entered,
            Err(error) => {
                stop_shards(&shards).await;
                return Err(error);
            }
        };
        let node = Self::assemble(options, identity, shards, directory, lineage, failures, tier)?;
        debug!(node = %identity.node, incarnation = %identity.incarnation, shards = identity.shards, %version, "data node is serving");
        Ok(node)
    }

    fn assemble(
        options: DataNodeOptions,
        identity: DataNodeIdentity,
        shards: Vec<ShardHandle<Shard>>,
        data_directory: DataDirectory,
        lineage: CatalogLineage,
        failures: FailureSender,
        tier: Option<CachedTier>,
    ) -> Result<Self, DataNodeError> {
        let history = shard_options(&options, ShardId(0)).history;
        let DataNodeOptions { cluster, cluster_id, scan_bytes_max, directory, heartbeat, .. } = options;
        let DataNodeIdentity { node, incarnation, .. } = identity;
        let roles = Arc::new(ReplicaRoles::new(node, cluster.clone(), shards.clone()));
        let runtimes = shards.iter().map(|_| shard_runtime(scan_bytes_max)).collect::<Result<_, _>>();
        let runtimes = runtimes.map_err(|error| DataNodeError::Shard(error.to_string()))?;
        let watchdog = Arc::new(Watchdog::new(shards.clone(), directory.clone(), options.hung_after));
        if let Some(tier) = &tier {
            tier.attach(cluster.clone());
        }
        let replication = NodeReplication::new(
            &identity,
            tier.clone(),
            cluster.clone(),
            Arc::clone(&roles),
            Arc::clone(&watchdog),
            options.replication,
            directory.clone(),
        );
        let healer = Arc::clone(&replication.healer);
        let commit_history = options.commit_history.max(history);
        let service = DataService::new(
            &identity,
            cluster.clone(),
            Arc::clone(&roles),
            healer,
            runtimes,
            tier.clone(),
            commit_history,
        );
        let handover = Arc::new(PrimaryHandover {
            node,
            incarnation,
            cluster: cluster.clone(),
            roles: Arc::clone(&roles),
            replication: Arc::clone(&replication),
            round: Default::default(),
        });
        let (give_back, orders) = mpsc::channel(1);
        let sweep = Arc::new(Notify::new());
        let report_sweep = Arc::clone(&sweep);
        let meter = PaceMeter::new(node, cluster.clone(), Arc::clone(&watchdog));
        let (newest_pace, pace) = watch::channel(None);
        let reporter = HeartbeatLoop {
            node,
            incarnation,
            cluster_id,
            cluster: cluster.clone(),
            heartbeat,
            directory: directory.clone(),
            sweep: report_sweep,
            give_back,
            roles: Arc::clone(&roles),
            replication: Arc::clone(&replication),
            watchdog: Arc::clone(&watchdog),
            observed: watch::Sender::default(),
            pace,
            held_up: watch::Sender::default(),
            failures: Arc::clone(&failures),
        };
        // The only data node cannot be replaced, so its disk may rest until somebody asks whether it is ready.
        let catalog = cluster.catalog.clone();
        let has_peers = move || catalog.current().data_nodes().any(|other| other.id != node);
        let failed = failures.subscribe();
        let replicating = keep(&failures, "replication", Arc::clone(&replication).serve_writes());
        let tending = tier.map(|tier| keep(&failures, "tier maintenance", service.clone().tend_tier(tier, history)));
        let mut tasks = vec![
            keep(&failures, "watchdog", Arc::clone(&watchdog).run(has_peers)),
            keep(&failures, "repairs", Arc::clone(&replication).repair()),
            keep(&failures, "heartbeats", reporter.run()),
            keep(&failures, "measurements", meter.run(newest_pace)),
            keep(&failures, "handovers", Arc::clone(&handover).follow_orders(orders)),
            keep(&failures, "intent resolution", service.clone().resolve_for_ever(history)),
            keep(&failures, "removal of chunks", ReplicaSweeper { node, cluster: cluster.clone(), roles, sweep }.run()),
            tokio::spawn(watch_catalog(cluster, node, incarnation, failures)),
        ];
        tasks.extend(tending);
        let local = Arc::new(service.clone());
        Ok(Self {
            identity,
            directory,
            service,
            local,
            shards,
            tasks,
            replication,
            watchdog,
            handover,
            replicating,
            failed,
            _lineage: lineage,
            data_directory,
        })
    }

    /// Waits until the node cannot go on, and returns the reason: it was removed, it was started elsewhere, it met an
    /// older catalog, or one of its tasks ended.
    pub fn failed(&self) -> impl Future<Output = String> + use<> {
        let mut failed = self.failed.clone();
        async move {
            match failed.wait_for(Option::is_some).await.as_deref() {
                Ok(Some(reason)) => reason.clone(),
                // The sender is gone: the node was shut down, which is no failure.
                _ => std::future::pending().await,
            }
        }
    }

    /// The tonic service, for the server of this process.
    #[must_use]
    pub fn service(&self) -> DataNodeServer<DataService> {
        DataNodeServer::new(self.service.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The tonic service for other data nodes.
    #[must_use]
    pub fn replication_service(&self) -> ReplicationServer<ReplicationService> {
        self.replication.service()
    }

    /// The tonic service for the continuous archive.
    #[must_use]
    pub fn archive_service(&self, locations: StoreLocations) -> ArchiveServer<ChunkBackupService> {
        ArchiveServer::new(ChunkBackupService::new(&self.service, locations, self.directory.clone()))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The tonic service for backups and restores.
    #[must_use]
    pub fn chunk_backup_service(&self, locations: StoreLocations) -> ImagesServer<ChunkBackupService> {
        ImagesServer::new(ChunkBackupService::new(&self.service, locations, self.directory.clone()))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The service for callers in this process.
    #[must_use]
    pub fn local(&self) -> WeakDataNode {
        Arc::downgrade(&self.local)
    }

    #[must_use]
    pub fn node(&self) -> NodeId {
        self.identity.node
    }

    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.identity.incarnation
    }

    /// Number of the directory's shards. It may differ from the configured number.
    #[must_use]
    pub fn shard_count(&self) -> u16 {
        self.identity.shards
    }

    /// Returns a check that names the shards or the disk that do not answer, if any.
    pub fn trouble(&self) -> impl Fn() -> Option<String> + Send + Sync + use<> {
        let watchdog = Arc::clone(&self.watchdog);
        move || watchdog.answer_probe()
    }

    pub async fn status(&self) -> wire::DataNodeStatusResponse {
        self.service.status().await
    }

    pub async fn usage(&self) -> wire::DataUsage {
        self.service.usage().await
    }

    /// Tells the cluster that this node is about to stop.
    pub fn begin_stop(&self) -> BoxFuture<'_, ()> {
        // The handover tries again, and reports a failure.
        Box::pin(self.handover.begin_stop().map(drop))
    }

    /// Lets other nodes take over before an orderly stop. Transactions with locks and scans get `drain` to end.
    pub fn hand_over(&self, drain: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Err(error) = self.handover.stop(Instant::now() + drain).await {
                info!(%error, "could not announce the stop to the meta group");
            }
        })
    }

    /// Rejects new requests, waits for running ones, and closes the shards. Acknowledged writes are already on disk.
    pub async fn shutdown(self) {
        self.service.drain();
        self.replication.drain();
        for task in &self.tasks {
            task.abort();
        }
        stop_shards(&self.shards).await;
        self.replicating.abort();
        self.replication.stop();
        info!(node = %self.identity.node, directory = %self.data_directory.path().display(), "stopped");
    }
}

/// Runs a task that must last as long as the node. Its end is a failure of the node.
fn keep(
    failures: &FailureSender,
    name: &'static str,
    part: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    let failures = Arc::clone(failures);
    tokio::spawn(async move {
        let ended = AssertUnwindSafe(part.instrument(info_span!(parent: None, "task", name))).catch_unwind().await;
        let how = if ended.is_ok() { "ended" } else { "panicked" };
        failures.send_replace(Some(format!("its {name} {how}")));
    })
}

/// Reports a failure when the catalog no longer lists this process as the node. Such a process could serve nothing and
/// would only keep its directory locked.
async fn watch_catalog(cluster: Cluster, node: NodeId, incarnation: Incarnation, failures: FailureSender) {
    let mut views = cluster.catalog.subscribe();
    loop {
        let known = views.borrow_and_update().node(node).map(|known| known.incarnation);
        let reason = match known {
            None => format!("node {node} was removed from the cluster"),
            Some(newer) if newer > incarnation => {
                format!("node {node} was started elsewhere as incarnation {newer}; this is incarnation {incarnation}")
            }
            Some(_) => match views.changed().await {
                Ok(()) => continue,
                Err(_) => "the catalog watch has ended".to_owned(),
            },
        };
        failures.send_replace(Some(reason));
        return;
    }
}

fn wanted_shards(shards: u16) -> u16 {
    match shards {
        0 => u16::try_from(core_count()).unwrap_or(u16::MAX),
        shards => shards,
    }
}

/// The running shards, and the worst end that one of their logs had.
type StartedShards = (Vec<ShardHandle<Shard>>, LogEnd);

/// Opens the shards and counts the start. A new directory gets its identity first, since files without one would belong
/// to no node. A directory in use is counted last, so that a start that fails on its files leaves it unchanged.
async fn begin(
    directory: &DataDirectory,
    seen: SeenCatalog,
    options: &DataNodeOptions,
    tier: Option<&CachedTier>,
) -> Result<(DataNodeIdentity, StartedShards), DataNodeError> {
    let wanted = wanted_shards(options.shards);
    let Some(known) = directory.check(options.cluster_id, options.node)? else {
        let identity = directory.begin(options.cluster_id, options.node, wanted)?;
        return Ok((identity, start_shards(options, tier, identity.shards).await?));
    };
    let last_chunk = check_leader(&options.cluster, seen).await?;
    if let Err(lost) = directory.check_logs(known.shards)
        && has_chunks(options).await
    {
        return Err(lost.into());
    }
    let (shards, log_end) = start_shards(options, tier, known.shards).await?;
    let counted = async {
        if seen == SeenCatalog::default() {
            check_chunks(&options.cluster, &shards, last_chunk).await?;
        }
        Ok::<_, DataNodeError>(directory.begin(options.cluster_id, options.node, wanted)?)
    };
    match counted.await {
        Ok(identity) => Ok((identity, (shards, log_end))),
        Err(error) => {
            stop_shards(&shards).await;
            Err(error)
        }
    }
}

/// Limits the node to the views of its own timeline (R15), and announces it.
async fn enter(
    options: &mut DataNodeOptions,
    identity: &DataNodeIdentity,
    log_end: LogEnd,
    seen: SeenCatalog,
    failures: &FailureSender,
) -> Result<(CatalogLineage, CatalogVersion), DataNodeError> {
    let lineage = CatalogLineage::start(&options.cluster.catalog, &options.directory, seen, Arc::clone(failures))?;
    options.cluster.catalog = lineage.catalog.clone();
    let mut failed = failures.subscribe();
    let failure = async { failed.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone()) };
    tokio::select! {
        version = announce(options, identity, log_end) => Ok((lineage, version?)),
        Some(reason) = failure => Err(DataNodeError::Lineage(reason)),
    }
}

/// Whether the newest catalog has chunks on this node. A node that was killed in its first start has none.
async fn has_chunks(options: &DataNodeOptions) -> bool {
    let cluster = &options.cluster;
    loop {
        let deadline = Instant::now() + START_WAIT;
        if let Ok((_, version)) = cluster.meta.timestamp(deadline).await
            && let Ok(view) = cluster.catalog.wait_for(version, deadline).await
        {
            let has_started = view.node(options.node).is_some_and(|node| node.incarnation > Incarnation(0));
            return has_started && view.chunks().any(|chunk| chunk.in_sync.contains(&options.node));
        }
        tokio::time::sleep_until(deadline).await;
    }
}

fn open_failure(error: EngineError) -> String {
    let remedy = if matches!(error, EngineError::Corruption { .. }) { REMEDY } else { "" };
    format!("{error}{remedy}")
}

async fn start_shards(
    options: &DataNodeOptions,
    tier: Option<&CachedTier>,
    count: u16,
) -> Result<StartedShards, DataNodeError> {
    let open_files_max = segments_open_max(raise_open_files(), count);
    let started = (0..count).map(|shard| {
        let objects = tier.map(|tier| Arc::new(tier.clone()) as Arc<dyn TierBackend>);
        let shard_options = ShardOptions { open_files_max, objects, ..shard_options(options, ShardId(shard)) };
        let directory = Some(shard_options.directory.clone());
        let thread =
            ShardThread { shard: ShardId(shard), shard_count: count, event_loop: options.event_loop, directory };
        async move {
            let open = move || async move { Shard::open(shard_options).await.map_err(open_failure) };
            let (handle, report) = start_shard(thread, open).await.map_err(DataNodeError::Shard)?;
            if report.chunks > 0 || report.cut.is_some() {
                let (chunks, segments, wal_rows) = (report.chunks, report.segments, report.wal_rows);
                let cut = report
                    .cut
                    .as_ref()
                    .map(|cut| format!("{} at byte {}: {}", cut.path.display(), cut.position, cut.reason));
                info!(shard, chunks, segments, wal_bytes = report.wal_bytes, wal_rows, cut, "shard opened");
            }
            end_with(&handle).await?;
            Ok::<_, DataNodeError>((handle, report.cut.is_some()))
        }
    });
    let (shards, cuts): (Vec<_>, Vec<bool>) = try_join_all(started).await?.into_iter().unzip();
    log_event_loop(options.event_loop, &shards);
    Ok((shards, if cuts.contains(&true) { LogEnd::Unreadable } else { LogEnd::Whole }))
}

fn log_event_loop(choice: LoopChoice, shards: &[ShardHandle<Shard>]) {
    let reasons: Vec<_> = shards.iter().filter_map(ShardHandle::fallback_reason).collect();
    match reasons.first() {
        Some(reason) => {
            warn!("{} of {} shards run on the portable event loop, since {reason}", reasons.len(), shards.len())
        }
        None if choice == LoopChoice::Portable => info!("shards run on the portable event loop, by `data.event_loop`"),
        None => info!("shards run on io_uring"),
    }
}

/// Ends the process when a shard's log can no longer be trusted, as after a failed sync. A sync is never retried.
async fn end_with(handle: &ShardHandle<Shard>) -> Result<(), DataNodeError> {
    let shard = handle.shard();
    let watched = handle.submit(ShardLane::Control, move |owned: Shard| async move {
        let error = owned.failed().await;
        end_process(&format!("shard {shard} failed: {error}"));
        #[expect(unreachable_code, reason = "gives the request its type")]
        Ok(())
    });
    watched.await.map(drop).map_err(|rejection| DataNodeError::Shard(rejection.to_string()))
}

fn shard_options(options: &DataNodeOptions, shard: ShardId) -> ShardOptions {
    let directory = options.directory.join(format!("shard-{shard}"));
    let mut shard_options = ShardOptions::new(shard, directory, options.cluster_id, options.node);
    shard_options.purge_delay = options.purge_delay.unwrap_or(shard_options.purge_delay);
    shard_options.history = options.history.unwrap_or(shard_options.history);
    shard_options.tombstone_bytes_max = options.tombstone_bytes_max.unwrap_or(shard_options.tombstone_bytes_max);
    shard_options.flush_age = options.flush_age.unwrap_or(shard_options.flush_age);
    if let Some(bytes) = options.memtable_bytes_max {
        shard_options.memtable_bytes_max = bytes;
    }
    if let Some(bytes) = options.wal_file_bytes {
        shard_options.wal_file_bytes = bytes;
    }
    if let Some(bytes) = options.rewrite_bytes_max {
        shard_options.rewrite_bytes_max = bytes;
    }
    if let Some(bytes) = options.page_cache_bytes_max {
        shard_options.page_cache_bytes_max = bytes;
    }
    if let Some(wait) = options.memory_wait {
        shard_options.memory_wait = wait;
    }
    shard_options.scan_bytes_max = options.scan_bytes_max;
    shard_options
}

/// The number of files that this process may have open. Raises the soft limit to the hard limit first.
fn raise_open_files() -> u64 {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return OPEN_FILES_UNKNOWN };
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).map_or(soft, |()| hard)
}

/// Number of segments that a shard may keep open. Half of the process's open files are left for logs and sockets.
fn segments_open_max(files: u64, shards: u16) -> usize {
    let each = files / 2 / u64::from(shards.max(1));
    usize::try_from(each).unwrap_or(usize::MAX).clamp(SEGMENTS_OPEN_MIN, SEGMENTS_OPEN_MAX)
}

/// Announces the new incarnation to the catalog, which raises the epoch of every chunk on this node (R3).
/// Repeats this without a limit: without meta the node could serve nothing.
async fn announce(
    options: &DataNodeOptions,
    identity: &DataNodeIdentity,
    log_end: LogEnd,
) -> Result<CatalogVersion, DataNodeError> {
    let command = MetaCommand::StartNode {
        start: ProcessStart::without_nonce(identity.node, identity.incarnation),
        address: options.address.clone(),
        sql_address: None,
        shards: identity.shards,
        log_end,
        release: Release::own().clone(),
    };
    loop {
        let proposed = options.cluster.meta.propose(command.clone(), Instant::now() + START_WAIT).await;
        match proposed {
            Ok((_, version)) => {
                // The view must be new enough to have the raised epochs. An epoch given to an earlier incarnation may
                // not be used.
                let view = options.cluster.catalog.wait_for(version, Instant::now() + START_WAIT).await;
                match view {
                    Ok(view) => {
                        debug!(
                            chunks = view.chunks_on(identity.node).count(),
                            "data node is registered in the catalog"
                        );
                        return Ok(version);
                    }
                    Err(error) => warn!(%error, "the catalog has not arrived yet"),
                }
            }
            // The command is idempotent, so it can be repeated after a lost answer.
            Err(Rejection::Unavailable(reason) | Rejection::OutcomeUnknown(reason)) => {
                warn!(reason, "the meta group does not answer yet");
            }
            Err(rejection) => return Err(DataNodeError::Rejected { node: identity.node, rejection }),
        }
    }
}

async fn stop_shards(shards: &[ShardHandle<Shard>]) {
    join_all(shards.iter().map(|shard| shard.stop(DRAIN_WAIT, |shard: Shard| shard.close()))).await;
}
