//! The exchange with meta's leader: heartbeats go there, orders come back. Also deletes chunks that the catalog no
//! longer lists.

use std::collections::HashMap;

use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::data::is_dead;
use meridian_cluster::{CatalogView, Cluster};
use meridian_engine::Shard;
use meridian_proto::catalog::{ChunkState, NodeRole};
use meridian_proto::chosen_slots::LARGE_CHUNK_ROWS;
use meridian_proto::pace::NodePace;
use meridian_proto::timeline_segment::OlderCatalog;
use meridian_proto::{ChunkId, ClusterId, Epoch, Incarnation, NodeId, Rejection, Slot, StartNonce, TimeUs, wire};

use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tracing::{debug, info, warn};

use crate::bridge::{ShardHandle, ShardLane};
use crate::disk_figures::{DiskFigures, disk_figures};
use crate::held_up::HeldUpChunks;
use crate::lineage::{FailureSender, check_member, check_member_later};
use crate::readers::EarlierReaders;
use crate::replica_roles::ReplicaRoles;
use crate::replication::NodeReplication;
use crate::retire::retire_dropped;
use crate::watchdog::Watchdog;

/// Slots of a table whose sizes are looked at with each heartbeat. More slots help only if all are about as full.
const WATCHED_SLOTS: u32 = 4;

/// Default pause between heartbeats. Meta counts a node as dead after 2 s without one.
pub const HEARTBEAT: Duration = Duration::from_millis(500);
/// Silence after which a leader counts as lost or unreachable.
const SILENCE_MIN: Duration = Duration::from_secs(2);
/// The same in heartbeats without an answer, for nodes with long pauses between heartbeats.
const SILENCE_HEARTBEATS: u32 = 4;
/// Interval at which the node decides whether to send heartbeats.
const SILENCE_LOOK: Duration = Duration::from_millis(250);
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// Pause between sweeps. Catalog changes come in bursts, and deleting old replicas is not urgent.
const SWEEP_PAUSE: Duration = Duration::from_secs(5);
/// Longest time for which a replica that has moved away is kept for running scans.
const READERS_WAIT: Duration = Duration::from_secs(600);
const CONFIRM_WAIT: Duration = Duration::from_secs(10);
/// Heartbeats queued for sending. A newer heartbeat replaces a queue of old ones.
const HEARTBEATS_MAX: usize = 2;

/// Sends heartbeats to the leader of the meta group for as long as the node runs.
pub struct HeartbeatLoop {
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub cluster_id: ClusterId,
    pub cluster: Cluster,
    pub heartbeat: Duration,
    /// The data directory, for its disk's figures.
    pub directory: PathBuf,
    /// Notified when meta orders a chunk to be removed.
    pub sweep: Arc<Notify>,
    pub give_back: mpsc::Sender<wire::GiveBack>,
    pub roles: Arc<ReplicaRoles>,
    pub replication: Arc<NodeReplication>,
    pub watchdog: Arc<Watchdog>,
    pub observed: watch::Sender<ShardObservations>,
    pub pace: watch::Receiver<Option<NodePace>>,
    pub held_up: watch::Sender<Vec<u64>>,
    pub failures: FailureSender,
}

/// The part of a heartbeat that comes from the shards. It is gathered apart, so that a busy shard delays none.
#[derive(Clone, Default)]
pub struct ShardObservations {
    is_full: bool,
    log_ends: Vec<wire::ReportedLogEnd>,
    large_chunks: Vec<u64>,
}

impl HeartbeatLoop {
    pub async fn run(self) {
        futures::future::join(self.send_unless_hung(), self.observe_for_ever()).await;
    }

    async fn observe_for_ever(&self) {
        let mut held_up = HeldUpChunks::default();
        loop {
            if let Ok(observed) = self.observe().await {
                self.observed.send_replace(observed);
            }
            if let Ok(chunks) = held_up.look(self.node, &self.cluster.catalog.current(), &self.roles).await {
                self.held_up.send_replace(chunks);
            }
            tokio::time::sleep(self.heartbeat).await;
        }
    }

    async fn observe(&self) -> Result<ShardObservations, Rejection> {
        let (mut is_full, mut log_ends) = (false, self.suspected_logs());
        for shard in self.roles.shards() {
            let look = move |shard: Shard| async move {
                for report in &mut log_ends {
                    if let Some((epoch, end)) = shard.log_end(ChunkId(report.chunk)) {
                        (report.epoch, report.end_epoch, report.end_lsn) = (epoch.0, end.epoch.0, end.lsn.0);
                    }
                }
                Ok((is_full || shard.is_read_only(), log_ends))
            };
            (is_full, log_ends) = shard.call(ShardLane::Control, look).await?;
        }
        Ok(ShardObservations { is_full, log_ends, large_chunks: self.large_chunks().await? })
    }

    /// The chunks whose tables should get more slots. A table's two newest periods show its present rate.
    async fn large_chunks(&self) -> Result<Vec<u64>, Rejection> {
        let view = self.cluster.catalog.current();
        let mut recent = Vec::new();
        for table in view.tables() {
            let Some(hypertable) = table.hypertable() else { continue };
            if !hypertable.space.is_empty() && !hypertable.chosen.follows_cluster {
                continue;
            }
            for slot in (0..hypertable.slot_count().min(WATCHED_SLOTS)).map(Slot) {
                let newest = view.chunks_within(table.id, slot, TimeUs::NEG_INFINITY..=TimeUs::INFINITY).rev().take(2);
                recent.extend(newest.filter(|chunk| chunk.primary == self.node).map(|chunk| chunk.id));
            }
        }
        let mut large = Vec::new();
        for shard in self.roles.shards() {
            let mut chunks = recent.clone();
            let look = move |shard: Shard| async move {
                chunks.retain(|chunk| shard.chunk_sizes(*chunk).is_some_and(|sizes| sizes.rows > LARGE_CHUNK_ROWS));
                Ok(chunks)
            };
            large.extend(shard.call(ShardLane::Control, look).await?);
        }
        Ok(large.into_iter().map(|chunk| chunk.0).collect())
    }

    /// An empty log for each chunk of which this node is a suspect (R27). Only a dropped chunk may stay without files.
    fn suspected_logs(&self) -> Vec<wire::ReportedLogEnd> {
        let view = self.cluster.catalog.current();
        let all = view.chunks_on(self.node).chain(view.all_dropping());
        let empty = all.filter(|chunk| chunk.suspects.contains(&self.node)).map(|chunk| {
            let epoch = if chunk.state == ChunkState::Dropping { chunk.epoch.0 } else { 0 };
            wire::ReportedLogEnd { chunk: chunk.id.0, epoch, end_epoch: 0, end_lsn: 0 }
        });
        empty.collect()
    }

    /// A node that hangs falls silent, so that it counts as dead and other replicas take over.
    async fn send_unless_hung(&self) {
        loop {
            tokio::select! {
                () = self.send_for_ever() => {}
                () = self.until_silence_helps(true) => {}
            }
            warn!("suspending heartbeats, so that other data nodes take over");
            self.until_silence_helps(false).await;
        }
    }

    async fn until_silence_helps(&self, helps: bool) {
        while (self.watchdog.is_hung() && is_replaceable(&self.cluster.catalog.current(), self.node)) != helps {
            tokio::time::sleep(SILENCE_LOOK).await;
        }
    }

    async fn send_for_ever(&self) {
        loop {
            if let Some(address) = self.cluster.meta.pick_member() {
                if let Err(status) = self.send_to(&address).await {
                    debug!(address, error = %status.message(), "meta member did not accept heartbeats");
                }
                self.cluster.meta.forget_leader(&address);
            }
            tokio::time::sleep(RECONNECT_PAUSE).await;
        }
    }

    /// Sends heartbeats to one member until it stops answering.
    async fn send_to(&self, address: &str) -> Result<(), Status> {
        // Each heartbeat waits for the member's previous answer. A node that receives nothing must count as dead.
        let (sender, receiver) = mpsc::channel(HEARTBEATS_MAX);
        let mut client = self.cluster.meta.client(address);
        let call = client.report(ReceiverStream::new(receiver));
        let silence_max = SILENCE_MIN.max(self.heartbeat * SILENCE_HEARTBEATS);
        let answer = tokio::select! {
            answer = tokio::time::timeout(SILENCE_MIN, call) => answer,
            () = self.cluster.meta.find_successor(address) => return Ok(()),
        };
        let mut orders = answer.map_err(|_| Status::deadline_exceeded("no answer"))??.into_inner();
        // R15: a heartbeat tells a starting gateway that the node accepts its catalog. A leader that is slow to answer
        // gets heartbeats meanwhile, since it would count the node as dead.
        let checked = tokio::time::timeout(self.heartbeat, check_member(&self.cluster, self.cluster_id, address)).await;
        let mut is_checked = checked.unwrap_or(Ok(false)).map_err(|older| self.fail_node(&older))?;
        let mut checking = pin!(check_member_later(&self.cluster, self.cluster_id, address));
        let mut heartbeat = tokio::time::interval(self.heartbeat);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let (mut heard, mut is_answered) = (Instant::now(), true);
        loop {
            let is_overdue = heard.elapsed() > self.heartbeat * 3 / 2;
            tokio::select! {
                // A new leader counts this node as dead unless it reports there soon.
                () = self.cluster.meta.find_successor(address), if is_overdue => return Ok(()),
                checked = &mut checking, if !is_checked => {
                    is_checked = true;
                    checked.map_err(|older| self.fail_node(&older))?;
                }
                order = orders.message() => match order? {
                    Some(order) => {
                        (heard, is_answered) = (Instant::now(), true);
                        self.obey(order);
                    }
                    None => return Ok(()),
                },
                _ = heartbeat.tick() => {
                    if heard.elapsed() > silence_max {
                        return Err(Status::deadline_exceeded("no heartbeat response"));
                    }
                    if std::mem::take(&mut is_answered) {
                        // If the queue is full, the heartbeat in it will do.
                        let _ = sender.try_send(self.next_heartbeat());
                    }
                }
            }
        }
    }

    /// Ends the node.
    fn fail_node(&self, older: &OlderCatalog) -> Status {
        self.failures.send_replace(Some(older.to_string()));
        Status::failed_precondition(older.to_string())
    }

    fn obey(&self, order: wire::NodeOrder) {
        match order.order {
            // R15: an order only starts a sweep. The sweep deletes only what a confirmed view no longer lists.
            Some(wire::node_order::Order::RemoveChunk(chunk)) => {
                debug!(chunk, version = order.catalog_version, "asked to remove a chunk");
                self.sweep.notify_one();
            }
            // An order that meets a full queue is repeated.
            Some(wire::node_order::Order::GiveBack(order)) => drop(self.give_back.try_send(order)),
            Some(wire::node_order::Order::Noted(_)) | None => {}
        }
    }

    fn next_heartbeat(&self) -> wire::NodeReport {
        let disk = disk_figures(&self.directory).unwrap_or_else(|error| {
            warn!(%error, "could not read disk usage");
            DiskFigures::default()
        });
        let view = self.cluster.catalog.current();
        let access_nodes = view.nodes().filter(|node| node.role == NodeRole::Access);
        let access_nodes =
            access_nodes.map(|node| wire::AccessStart { node: node.id.0, incarnation: node.incarnation.0 }).collect();
        let ShardObservations { is_full, log_ends, large_chunks } = self.observed.borrow().clone();
        wire::NodeReport {
            node: self.node.0,
            incarnation: self.incarnation.0,
            catalog_version: view.version().0,
            disk_free_bytes: disk.free_bytes,
            disk_used_bytes: disk.used_bytes,
            cluster_id: self.cluster_id.to_string(),
            mark: StartNonce::NONE.0,
            access_nodes,
            log_ends,
            copies: self.replication.copy_progress(),
            damaged: self.replication.damage(),
            large_chunks,
            is_full,
            time_zone_rules: meridian_proto::zone::ZoneDatabase::get().version.clone(),
            pace: self.pace.borrow().clone().map(Into::into),
            held_up_chunks: self.held_up.borrow().clone(),
        }
    }
}

/// Whether a live node could take over one of the node's chunks, or its share of new ones. Otherwise the node's death
/// would only turn slow statements into failed ones, as when all nodes share one slow disk.
fn is_replaceable(view: &CatalogView, node: NodeId) -> bool {
    let is_successor = |other: NodeId| other != node && !is_dead(view, other);
    match view.chunks_on(node).next() {
        Some(_) => view.chunks_on(node).any(|chunk| chunk.in_sync.iter().copied().any(is_successor)),
        None => view.data_nodes().any(|other| is_successor(other.id)),
    }
}

/// Deletes replicas that the catalog no longer lists.
pub struct ReplicaSweeper {
    pub node: NodeId,
    pub cluster: Cluster,
    pub roles: Arc<ReplicaRoles>,
    pub sweep: Arc<Notify>,
}

/// Replicas that have moved away, each with the time at which this was seen and the scans that ran then.
type MovedReplicas = HashMap<ChunkId, (Instant, EarlierReaders)>;

impl ReplicaSweeper {
    /// Sweeps at the start and after each change of the catalog, for as long as the node runs.
    pub async fn run(self) {
        let mut views = self.cluster.catalog.subscribe();
        let mut moved = MovedReplicas::new();
        loop {
            let is_rest = self.sweep_once(&mut moved).await.unwrap_or_else(|error| {
                warn!(%error, "could not remove obsolete replicas; will retry");
                true
            });
            tokio::time::sleep(SWEEP_PAUSE).await;
            if is_rest {
                continue;
            }
            tokio::select! {
                changed = views.changed() => if changed.is_err() { return },
                () = self.sweep.notified() => {}
            }
        }
    }

    /// One sweep. Returns true when some work is left and must be retried.
    async fn sweep_once(&self, moved: &mut MovedReplicas) -> Result<bool, Rejection> {
        let view = self.cluster.catalog.current();
        let mut is_rest = retire_dropped(self.node, &self.cluster, &self.roles, &view).await?;
        let view = self.cluster.catalog.current();
        let mut dropped = Vec::new();
        for shard in self.roles.shards() {
            let chunks = shard.call(ShardLane::Control, |shard: Shard| async move { Ok(shard.chunks()) }).await?;
            dropped
                .extend(chunks.into_iter().filter(|chunk| !self.is_listed(&view, *chunk)).map(|chunk| (shard, chunk)));
        }
        moved.retain(|chunk, _| view.chunk(*chunk).is_some_and(|known| !known.lists(self.node)));
        if dropped.is_empty() {
            return Ok(is_rest);
        }
        // R15: our view may be older than the one under which a chunk was created here. The chunks were listed before
        // this version was confirmed, so a view of this version knows them all.
        let deadline = Instant::now() + CONFIRM_WAIT;
        let (_, version) = self.cluster.meta.timestamp(deadline).await?;
        let view = self.cluster.catalog.wait_for(version, deadline).await?;
        for (shard, chunk) in dropped {
            // A repair may find the remaining replica corrupt, so these files stay until it has succeeded.
            let is_in_repair = view.chunk(chunk).is_some_and(|known| known.in_sync.len() < known.wanted.len());
            if self.is_listed(&view, chunk) || is_in_repair {
                continue;
            }
            let epoch = view.chunk(chunk).map(|known| known.epoch);
            if epoch.is_some() && self.may_be_read(moved, chunk) {
                is_rest = true;
                continue;
            }
            self.remove(shard, chunk, epoch).await?;
            moved.remove(&chunk);
        }
        Ok(is_rest)
    }

    fn is_listed(&self, view: &CatalogView, chunk: ChunkId) -> bool {
        let known = view.chunk(chunk).or_else(|| view.dropping(chunk));
        known.is_some_and(|chunk| chunk.lists(self.node))
    }

    fn may_be_read(&self, moved: &mut MovedReplicas, chunk: ChunkId) -> bool {
        let (since, readers) = moved.entry(chunk).or_insert_with(|| (Instant::now(), self.roles.readers.so_far()));
        !readers.have_ended() && since.elapsed() < READERS_WAIT
    }

    /// Removes a replica that is not listed in this epoch, or whose chunk is dropped.
    async fn remove(&self, shard: &ShardHandle<Shard>, chunk: ChunkId, epoch: Option<Epoch>) -> Result<(), Rejection> {
        let remove = move |shard: Shard| async move {
            // R15: in a later epoch the chunk may have come back.
            if shard.log_end(chunk).zip(epoch).is_some_and(|((known, _), unlisted)| known > unlisted) {
                return Ok(false);
            }
            shard.remove_chunk(chunk).await.map(|()| true)
        };
        if shard.call(ShardLane::Write, remove).await? {
            self.roles.forget(chunk);
            info!(task = "chunk removal", %chunk, "removed a chunk that is not in the catalog");
        }
        Ok(())
    }
}
