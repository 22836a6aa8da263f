//! The service of the data path. For each request it waits for the request's catalog version (R2), promotes the chunk's
//! replica, and passes the work to the chunk's shard.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use datafusion::execution::runtime_env::RuntimeEnv;
use futures::future::{join_all, try_join_all};
use meridian_cluster::{CatalogView, Cluster, MaintenanceKind};
use meridian_engine::{
    CommitDecision, DecideTransaction, OutcomeQuery, ResolveIntent, Shard, ShardStatus, TransactionOutcome as Outcome,
    UndoCommands,
};
use meridian_proto::ClusterId;
use meridian_proto::catalog::ChunkState;
use meridian_proto::time_index::TimeIndexGap;
use meridian_proto::{
    CatalogVersion, ChunkId, Incarnation, NodeId, Rejection, ShardId, TimeUs, TransactionId, Ts, WIRE_VERSION, wire,
};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use tracing::debug;

use crate::append_pacer::AppendPacer;
use crate::bridge::{ShardHandle, ShardLane};
use crate::identity::DataNodeIdentity;
use crate::lock_queue::LockQueue;
use crate::locks::NodeLocks;
use crate::maintenance::{ChunkRewrite, sizes_on};
use crate::pending_rows::PendingRowsStore;
use crate::renewals::RenewalTracker;
use crate::replica_roles::{LocalChunk, ReplicaRoles};
use crate::replication::ReplicaHealer;
use crate::request::{
    ChunkRef, ChunkSizesCall, DecideCall, MaintainCall, OutcomeCall, ResolveCall, SealCall, UndoCall,
};
use crate::seal::seal;
use crate::successions::SuccessionLog;
use crate::tier::CachedTier;
use crate::usage::UsageCounters;

/// Bytes of rows that are queued for or being written to one shard's WAL. This is four of the longest messages.
const WRITE_BYTES_MAX: usize = 256 << 20;
/// Unit of [`WRITE_BYTES_MAX`] in the semaphore, which counts in u32.
const WRITE_BYTES_UNIT: usize = 1024;
const WRITE_ROOM_WAIT: Duration = Duration::from_secs(5);
/// Longest time for which a read asks for the outcome of one transaction.
const OUTCOME_WAIT: Duration = Duration::from_secs(5);
const OUTCOME_PAUSE: Duration = Duration::from_millis(20);
/// Longest wait for a shard's figures, and for a time index entry.
const STATUS_WAIT: Duration = Duration::from_secs(2);

/// The service, shared by all connections.
#[derive(Clone)]
pub struct DataService(pub(crate) Arc<DataServiceState>);

pub(crate) struct DataServiceState {
    pub(crate) node: NodeId,
    pub(crate) cluster_id: ClusterId,
    incarnation: Incarnation,
    pub(crate) cluster: Cluster,
    pub(crate) roles: Arc<ReplicaRoles>,
    /// DataFusion runtime of each shard.
    pub(crate) runtimes: Vec<Arc<RuntimeEnv>>,
    /// Room for writes of each shard, in units of [`WRITE_BYTES_UNIT`].
    write_bytes: Vec<Semaphore>,
    /// One for each shard.
    pub(crate) append_pacers: Vec<Arc<AppendPacer>>,
    /// One permit per shard, since a shard rewrites one chunk at a time. Further rewrites wait here, where they take no
    /// place of a scan.
    rewrites: Vec<Semaphore>,
    /// The same for rounds, which may wait for the store.
    pub(crate) rounds: Vec<Semaphore>,
    pub(crate) tier: Option<CachedTier>,
    /// Age from which commit timestamps are merged.
    commit_history: Duration,
    draining: AtomicBool,
    /// Renewals by gateways, and transactions that their commit record's chunk does not know.
    pub(crate) renewals: RenewalTracker,
    pub(crate) locks: Arc<NodeLocks>,
    pub(crate) lock_queue: LockQueue,
    pub(crate) pending: PendingRowsStore,
    pub(crate) successions: SuccessionLog,
    pub(crate) healer: Arc<ReplicaHealer>,
    pub(crate) usage: Arc<UsageCounters>,
}

impl DataService {
    #[must_use]
    pub fn new(
        identity: &DataNodeIdentity,
        cluster: Cluster,
        roles: Arc<ReplicaRoles>,
        healer: Arc<ReplicaHealer>,
        runtimes: Vec<Arc<RuntimeEnv>>,
        tier: Option<CachedTier>,
        commit_history: Duration,
    ) -> Self {
        let DataNodeIdentity { cluster: cluster_id, node, incarnation, .. } = *identity;
        let room = || Semaphore::new(WRITE_BYTES_MAX / WRITE_BYTES_UNIT);
        let write_bytes = roles.shards().iter().map(|_| room()).collect();
        let append_pacers = roles.shards().iter().map(|_| Arc::default()).collect();
        let [rewrites, rounds] = [(); 2].map(|()| roles.shards().iter().map(|_| Semaphore::new(1)).collect());
        let draining = AtomicBool::new(false);
        let (renewals, locks) = (RenewalTracker::default(), Arc::clone(&roles.locks));
        let pending = PendingRowsStore::new(incarnation, roles.shards().len());
        let usage = Arc::new(UsageCounters::new(cluster.catalog.clone(), roles.shards().len()));
        Self(Arc::new(DataServiceState {
            node,
            cluster_id,
            incarnation,
            cluster,
            roles,
            runtimes,
            write_bytes,
            append_pacers,
            rewrites,
            rounds,
            tier,
            commit_history,
            draining,
            renewals,
            locks,
            lock_queue: LockQueue::default(),
            pending,
            successions: SuccessionLog::default(),
            healer,
            usage,
        }))
    }

    /// Rejects new requests from now on.
    pub fn drain(&self) {
        self.0.draining.store(true, Ordering::Relaxed);
    }

    pub async fn status(&self) -> wire::DataNodeStatusResponse {
        self.0.status().await
    }

    pub async fn usage(&self) -> wire::DataUsage {
        self.0.usage.read(self.0.shard_statuses().await.iter())
    }
}

impl DataServiceState {
    pub(crate) async fn decide(&self, call: DecideCall) -> Result<wire::DecideResponse, Rejection> {
        let releasing = call.releases_locks.then_some(call.transaction);
        let response = self.log_decision(call).await?;
        if let Some(transaction) = releasing {
            // R65: only now. The next holder of a key would take an undecided row for absent.
            self.locks.release(transaction);
        }
        Ok(response)
    }

    async fn log_decision(&self, call: DecideCall) -> Result<wire::DecideResponse, Rejection> {
        let local = match self.local_chunk(call.version, call.record_chunk).await {
            Err(Rejection::Dropping(chunk)) => {
                return Ok(wire::DecideResponse { commit: commit_of(self.abandon(chunk, call.transaction).await?) });
            }
            local => local?,
        };
        self.roles.check_snapshot(call.max_read).await?;
        let (record_chunk, transaction, decide) =
            (call.record_chunk.chunk, call.transaction, DecideTransaction::from(call));
        let started = Instant::now();
        let decision =
            local.shard.call(ShardLane::Write, |shard: Shard| async move { shard.decide(decide).await }).await?;
        if matches!(decision, CommitDecision::Committed(_)) {
            self.usage.note_commit(local.shard.shard(), started.elapsed());
        }
        self.locks.end_intent(record_chunk, transaction);
        Ok(wire::DecideResponse { commit: commit_of(decision) })
    }

    pub(crate) async fn resolve(&self, call: ResolveCall) -> Result<(), Rejection> {
        let local = self.local_chunk(call.version, call.chunk).await?;
        resolve_at(&local.shard, call.chunk, call.transaction, call.commit).await?;
        self.locks.end_intent(call.chunk.chunk, call.transaction);
        Ok(())
    }

    pub(crate) async fn undo(&self, call: UndoCall) -> Result<(), Rejection> {
        let local = self.local_chunk(call.version, call.chunk).await?;
        let UndoCall { chunk: ChunkRef { chunk, epoch }, transaction, from, batch_count, .. } = call;
        let undo = UndoCommands { chunk, epoch, transaction, from, batch_count };
        local.shard.call(ShardLane::Write, move |shard: Shard| async move { shard.undo(undo).await }).await
    }

    pub(crate) async fn seal(&self, call: SealCall) -> Result<wire::SealResponse, Rejection> {
        let local = self.local_chunk(call.version, call.chunk).await?;
        let sealing = tokio::spawn(seal(Arc::clone(&self.roles.gates), self.cluster.clone(), local));
        let sealed =
            sealing.await.map_err(|error| Rejection::Unavailable(format!("the seal was canceled: {error}")))?;
        Ok(wire::SealResponse { state: sealed?.into() })
    }

    pub(crate) async fn outcome(&self, call: OutcomeCall) -> Result<Outcome, Rejection> {
        let local = match self.local_chunk(call.version, call.record_chunk).await {
            Err(Rejection::Dropping(chunk)) => {
                return Ok(outcome_of_decision(self.abandon(chunk, call.transaction).await?));
            }
            local => local?,
        };
        self.roles.check_snapshot(call.snapshot).await?;
        let question = OutcomeQuery {
            chunk: call.record_chunk.chunk,
            epoch: call.record_chunk.epoch,
            transaction: call.transaction,
            snapshot: call.snapshot,
        };
        let outcome = local
            .shard
            .call(ShardLane::Write, move |shard: Shard| async move { shard.outcome(question).await })
            .await?;
        if outcome == Outcome::Unknown {
            self.renewals.note_unknown(call.record_chunk.chunk, call.transaction, Instant::now());
        }
        Ok(outcome)
    }

    /// Rewrites a chunk, in the lane for long requests.
    pub(crate) async fn maintain(&self, call: MaintainCall) -> Result<wire::MaintainResponse, Rejection> {
        if call.maintenance == MaintenanceKind::Purge {
            return Ok(wire::MaintainResponse { changed: self.purge_replica(call).await?, was_compressed: false });
        }

        let local = self.local_chunk(call.version, call.chunk).await?;
        let maintained = if call.maintenance == MaintenanceKind::Tier {
            self.tier_chunk(&local).await?
        } else {
            let rewrite = ChunkRewrite::try_new(call, &local.table)?;
            let permit = self.rewrites[usize::from(local.shard.shard().0)].acquire().await;
            let _permit = permit.map_err(|_| Rejection::Unavailable(format!("node {} is stopping", self.node)))?;
            self.admit()?;
            let floor = self.commit_floor().await;
            local.shard.call(ShardLane::Scan, move |shard: Shard| rewrite.run(shard, floor)).await?
        };
        Ok(wire::MaintainResponse { changed: maintained.changed, was_compressed: maintained.was_compressed })
    }

    /// Whether this node's replica had deleted rows.
    async fn purge_replica(&self, call: MaintainCall) -> Result<bool, Rejection> {
        self.admit()?;
        let view = self.roles.view(call.version).await?;
        let id = call.chunk.chunk;
        let Some(local) = view.chunk(id).and_then(|chunk| self.roles.place(&view, chunk)) else { return Ok(false) };

        let permit = self.rewrites[usize::from(local.shard.shard().0)].acquire().await;
        let _permit = permit.map_err(|_| Rejection::Unavailable(format!("node {} is stopping", self.node)))?;
        local.shard.call(ShardLane::Scan, move |shard: Shard| async move { shard.purge_acknowledged(id).await }).await
    }

    /// Erases the WAL of every shard.
    pub(crate) async fn erase_logs(&self) -> Result<(), Rejection> {
        self.admit()?;
        for (handle, rewrites) in self.roles.shards().iter().zip(&self.rewrites) {
            let permit = rewrites.acquire().await;
            let _permit = permit.map_err(|_| Rejection::Unavailable(format!("node {} is stopping", self.node)))?;
            handle.call(ShardLane::Scan, |shard: Shard| async move { shard.erase_log().await }).await?;
        }
        Ok(())
    }

    /// A snapshot that is at least as old as the history of commits; 0 if the meta group tells none (R38).
    pub(crate) async fn commit_floor(&self) -> Ts {
        let since_epoch = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(self.commit_history);
        let entry_at = |time| self.cluster.meta.time_entry_at(time, Instant::now() + STATUS_WAIT);
        let entry = match entry_at(TimeUs(since_epoch.as_micros() as i64)).await {
            // The time lies in a gap between two leaders.
            Ok(Err(TimeIndexGap { earlier: Some(earlier), .. })) => entry_at(earlier).await,
            entry => entry,
        };
        entry.ok().and_then(Result::ok).map_or(Ts(0), |entry| entry.snapshot)
    }

    pub(crate) async fn chunk_sizes(&self, call: ChunkSizesCall) -> Result<wire::ChunkSizesResponse, Rejection> {
        self.admit()?;
        let view = self.roles.view(call.version).await?;
        let locals = try_join_all(call.chunks.iter().map(|chunk| self.roles.locate(&view, *chunk))).await?;
        let mut by_shard: BTreeMap<ShardId, (ShardHandle<Shard>, Vec<ChunkId>)> = BTreeMap::new();
        for local in locals {
            // A new primary counts its last rows only after its promotion.
            if local.chunk.is_replicated() {
                self.roles.take(&local).await?;
            }
            let shard = local.shard.shard();
            by_shard.entry(shard).or_insert_with(|| (local.shard, Vec::new())).1.push(local.chunk.id);
        }
        let calls = by_shard.into_values().map(|(shard, chunks)| async move {
            shard.call(ShardLane::Write, move |shard: Shard| async move { Ok(sizes_on(&shard, &chunks)) }).await
        });
        let mut found: HashMap<ChunkId, wire::ChunkSizes> = try_join_all(calls).await?.into_iter().flatten().collect();
        let in_order = call.chunks.iter().filter_map(|chunk| found.remove(&chunk.chunk));
        Ok(wire::ChunkSizesResponse { chunks: in_order.collect() })
    }

    pub(crate) async fn local_chunk(&self, version: CatalogVersion, chunk: ChunkRef) -> Result<LocalChunk, Rejection> {
        self.admit()?;
        let view = self.roles.view(version).await?;
        self.roles.local_chunk(&view, chunk).await
    }

    pub(crate) fn admit(&self) -> Result<(), Rejection> {
        if self.draining.load(Ordering::Relaxed) {
            return Err(Rejection::Unavailable(format!("node {} is stopping", self.node)));
        }
        Ok(())
    }

    pub(crate) async fn write_room(&self, local: &LocalChunk, bytes: usize) -> Result<SemaphorePermit<'_>, Rejection> {
        let room = &self.write_bytes[usize::from(local.shard.shard().0)];
        let units = bytes.div_ceil(WRITE_BYTES_UNIT).min(WRITE_BYTES_MAX / WRITE_BYTES_UNIT);
        match tokio::time::timeout(WRITE_ROOM_WAIT, room.acquire_many(units as u32)).await {
            Ok(Ok(permit)) => Ok(permit),
            _ => Err(Rejection::Overloaded(format!("shard {} has too many rows to write", local.shard.shard()))),
        }
    }

    /// Asks the commit record's chunk for an outcome, each time by the newest route, until it answers.
    pub(crate) async fn ask_record_chunk(
        &self,
        transaction: TransactionId,
        record_chunk: ChunkId,
        snapshot: Ts,
    ) -> Result<RecordChunkAnswer, Rejection> {
        let deadline = Instant::now() + OUTCOME_WAIT;
        loop {
            let view = self.cluster.catalog.current();
            let rejection = match self.ask_record_chunk_once(&view, transaction, record_chunk, snapshot, deadline).await
            {
                Ok(heard) => return Ok(heard),
                Err(rejection) => rejection,
            };
            if !rejection.is_routing() || Instant::now() + OUTCOME_PAUSE >= deadline {
                return Err(rejection);
            }
            debug!(%transaction, %record_chunk, error = %rejection, "asking the commit record's chunk again");
            // A newer view or the end of the pause: either is a reason to ask again.
            let next = CatalogVersion(view.version().0 + 1);
            let _ = self.cluster.catalog.wait_for(next, Instant::now() + OUTCOME_PAUSE).await;
        }
    }

    async fn ask_record_chunk_once(
        &self,
        view: &CatalogView,
        transaction: TransactionId,
        record_chunk: ChunkId,
        snapshot: Ts,
        deadline: Instant,
    ) -> Result<RecordChunkAnswer, Rejection> {
        let Some(chunk) = view.chunk(record_chunk).or_else(|| view.dropping(record_chunk)) else {
            // Our view may be older than the commit record's chunk. Only a confirmed view that lacks the chunk proves
            // that it was dropped.
            let (_, version) = self.cluster.meta.timestamp(deadline).await?;
            let view = self.cluster.catalog.wait_for(version, deadline).await?;
            let is_known = view.chunk(record_chunk).is_some() || view.dropping(record_chunk).is_some();
            return if is_known {
                Err(Rejection::Unavailable(
                    "the catalog changed during the look-up of a transaction's outcome".to_owned(),
                ))
            } else {
                Ok(RecordChunkAnswer::ChunkDropped)
            };
        };
        // A chunk that an older release dropped has lost its files, and takes every transaction for aborted.
        let heard = |outcome| match outcome {
            Outcome::Aborted if chunk.state == ChunkState::Dropping => RecordChunkAnswer::ChunkDropped,
            outcome => RecordChunkAnswer::Outcome(outcome),
        };
        let reference = ChunkRef { chunk: record_chunk, epoch: chunk.epoch };
        if chunk.primary == self.node {
            let version = view.version();
            let call = OutcomeCall { version, record_chunk: reference, transaction, snapshot };
            return self.outcome(call).await.map(heard);
        }
        let request = wire::OutcomeRequest {
            wire_version: WIRE_VERSION,
            catalog_version: view.version().0,
            holder: Some(wire::ChunkRef { chunk: record_chunk.0, epoch: chunk.epoch.0 }),
            transaction: Some(transaction.into()),
            snapshot: snapshot.0,
        };
        let response = self.cluster.outcome(chunk.primary, request, deadline);
        let response = self.cluster.at_primary(chunk.primary, record_chunk, response).await;
        outcome_of(response.map_err(|error| error.rejection)?).map(heard)
    }

    async fn shard_statuses(&self) -> Vec<ShardStatus> {
        let calls = self.roles.shards().iter().map(|handle| async move {
            let status = handle.call(ShardLane::Control, |shard: Shard| async move { Ok(shard.status()) });
            tokio::time::timeout(STATUS_WAIT, status).await.ok()?.ok()
        });
        // A shard that is stopping or does not answer is left out.
        join_all(calls).await.into_iter().flatten().collect()
    }

    pub(crate) async fn status(&self) -> wire::DataNodeStatusResponse {
        let shards = self.shard_statuses().await.iter().map(wire_status).collect();
        wire::DataNodeStatusResponse {
            node: self.node.0,
            incarnation: self.incarnation.0,
            catalog_version: self.cluster.catalog.current().version().0,
            shards,
        }
    }
}

/// The answer of a commit record's chunk to the question for an outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordChunkAnswer {
    Outcome(Outcome),
    /// The chunk was dropped, and knows of no commit. It has told all participants their outcomes, or never will commit
    /// (R14).
    ChunkDropped,
}

pub(crate) async fn resolve_at(
    shard: &ShardHandle<Shard>,
    chunk: ChunkRef,
    transaction: TransactionId,
    commit: Option<Ts>,
) -> Result<(), Rejection> {
    let resolve = ResolveIntent { chunk: chunk.chunk, epoch: chunk.epoch, transaction, commit };
    shard.call(ShardLane::Write, move |shard: Shard| async move { shard.resolve(resolve).await }).await
}

pub(crate) fn commit_of(decision: CommitDecision) -> u64 {
    match decision {
        CommitDecision::Committed(commit) => commit.0,
        CommitDecision::Aborted => 0,
    }
}

pub(crate) fn outcome_of_decision(decision: CommitDecision) -> Outcome {
    match decision {
        CommitDecision::Committed(commit) => Outcome::Committed { commit, row_count: 0 },
        CommitDecision::Aborted => Outcome::Aborted,
    }
}

pub(crate) fn outcome_of(response: wire::OutcomeResponse) -> Result<Outcome, Rejection> {
    use wire::OutcomeState;
    Ok(match response.state() {
        OutcomeState::Undecided => Outcome::Undecided,
        OutcomeState::Committed => Outcome::Committed { commit: Ts(response.commit), row_count: response.row_count },
        OutcomeState::Aborted => Outcome::Aborted,
        OutcomeState::Unknown => Outcome::Unknown,
        OutcomeState::Unspecified => return Err(Rejection::Protocol("an outcome without state".to_owned())),
    })
}

fn wire_status(status: &ShardStatus) -> wire::ShardStatus {
    wire::ShardStatus {
        shard: u32::from(status.shard.0),
        chunks: status.chunks,
        segments: status.segments,
        rows: status.rows,
        memtable_bytes: status.memtable_bytes,
        segment_bytes: status.segment_bytes,
        tiered_bytes: status.tiered_bytes,
        wal_bytes: status.wal_bytes,
        footer_bytes: status.footer_bytes,
        page_cache_bytes: status.page_cache.bytes,
        page_cache_hits: status.page_cache.hits,
        page_cache_misses: status.page_cache.misses,
        leaf_cache_bytes: status.scan_cache_bytes,
        scan_bytes: status.scan_bytes,
        page_read_ahead: status.page_cache.read_ahead,
    }
}
