//! Gives this node's replicas their roles. A primary is promoted before the chunk's first use (R3): it learns the
//! chunk's epoch in this incarnation, then asks for a timestamp, and opens the chunk with it. A chunk with several
//! replicas is opened in each epoch without a request, since joins and waiting writes depend on that.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use meridian_cluster::{CatalogView, CatalogWatch, Cluster, MetaClient};
use meridian_engine::{ChunkSpec, Shard, SortKey};
use meridian_proto::catalog::{Chunk, ChunkState, Table};
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::{CatalogVersion, ChunkId, Epoch, NodeId, Rejection, SchemaVersion, Ts};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::debug;

use crate::bridge::{ShardHandle, ShardLane};
use crate::gates::WriteGates;
use crate::locks::NodeLocks;
use crate::readers::ScanTracker;
use crate::request::ChunkRef;
use crate::write_clock::WriteClock;

/// Longest wait for a view as new as the one behind a request.
const CATALOG_WAIT: Duration = Duration::from_secs(2);
/// Longest wait for the timestamp that a promotion needs. It is longer than an election.
const ORACLE_WAIT: Duration = Duration::from_secs(10);
/// Pause before chunks are opened again after a failure.
const REOPEN_PAUSE: Duration = Duration::from_millis(200);

/// How far a snapshot may lie above the newest timestamp seen here before the oracle is asked whether it has issued it.
/// This is one window of timestamps: at a thousand statements a second, one question in 17 minutes.
const SNAPSHOT_TRUST: u64 = 1_000_000;

/// A chunk with its table and its shard on this node.
#[derive(Clone)]
pub struct LocalChunk {
    pub chunk: Arc<Chunk>,
    pub table: Arc<Table>,
    pub shard: ShardHandle<Shard>,
}

/// Promotes this node's replicas, and remembers the promoted ones.
pub struct ReplicaRoles {
    node: NodeId,
    cluster: Cluster,
    oracle: Arc<Oracle>,
    shards: Vec<ShardHandle<Shard>>,
    openings: Mutex<HashMap<ChunkId, OpenAttempt>>,
    /// The gates that writers of a chunk must pass.
    pub gates: Arc<WriteGates>,
    pub locks: Arc<NodeLocks>,
    pub readers: ScanTracker,
    pub writes: WriteClock,
    due: Arc<ReopenQueue>,
}

/// Chunks that must be opened although the catalog has not changed them.
#[derive(Default)]
struct ReopenQueue {
    chunks: Mutex<BTreeSet<ChunkId>>,
    noted: Notify,
}

impl ReopenQueue {
    fn note(&self, chunk: ChunkId) {
        self.chunks.lock().insert(chunk);
        self.noted.notify_one();
    }

    fn take(&self) -> BTreeSet<ChunkId> {
        std::mem::take(&mut *self.chunks.lock())
    }
}

/// Client of the timestamp oracle, with the newest timestamp that it has returned.
struct Oracle {
    meta: MetaClient,
    seen: AtomicU64,
    /// The last request of a promotion, with the version of the node's view before it was sent.
    promotion: Mutex<Option<(CatalogVersion, PromotionTimestamp)>>,
}

type PromotionTimestamp = Shared<BoxFuture<'static, Result<Ts, Rejection>>>;

impl Oracle {
    async fn timestamp(&self, wait: Duration) -> Result<(Ts, CatalogVersion), Rejection> {
        let (timestamp, version) = self.meta.timestamp(Instant::now() + wait).await?;
        self.seen.fetch_max(timestamp.0, Ordering::Relaxed);
        Ok((timestamp, version))
    }

    /// The timestamp for the promotion of a chunk whose epoch the view of this version has. R3 needs only that it is
    /// requested after the epoch is known, so all promotions under one view share a request.
    fn share_timestamp(self: &Arc<Self>, version: CatalogVersion) -> PromotionTimestamp {
        let mut promotion = self.promotion();
        if let Some((known, timestamp)) = &*promotion
            && *known == version
            && timestamp.peek().is_none_or(Result::is_ok)
        {
            return timestamp.clone();
        }

        let oracle = Arc::clone(self);
        let timestamp = async move { Ok(oracle.timestamp(ORACLE_WAIT).await?.0) }.boxed().shared();
        *promotion = Some((version, timestamp.clone()));
        timestamp
    }

    /// Gives the next promotion a new timestamp. A replica that is opened again may have served reads since the last.
    fn forget_shared(&self) {
        *self.promotion() = None;
    }

    fn promotion(&self) -> MutexGuard<'_, Option<(CatalogVersion, PromotionTimestamp)>> {
        self.promotion.lock()
    }
}

/// An attempt to open a chunk, shared by all requests that wait for it.
struct OpenAttempt {
    epoch: Epoch,
    /// The schema that a primary logs. Other replicas and dropped chunks have theirs from the log.
    schema: Option<SchemaVersion>,
    outcome: OpenOutcome,
}

/// The outcome of an opening, which runs whether or not this is awaited.
pub type OpenOutcome = Shared<BoxFuture<'static, Result<(), Rejection>>>;

impl ReplicaRoles {
    #[must_use]
    pub fn new(node: NodeId, cluster: Cluster, shards: Vec<ShardHandle<Shard>>) -> Self {
        let oracle =
            Arc::new(Oracle { meta: cluster.meta.clone(), seen: AtomicU64::new(0), promotion: Mutex::default() });
        Self {
            node,
            cluster,
            oracle,
            shards,
            openings: Mutex::default(),
            gates: Arc::default(),
            locks: Arc::default(),
            readers: ScanTracker::default(),
            writes: WriteClock::start(),
            due: Arc::default(),
        }
    }

    #[must_use]
    pub fn shards(&self) -> &[ShardHandle<Shard>] {
        &self.shards
    }

    /// A view at least as new as the one behind a request (R2).
    pub async fn view(&self, version: CatalogVersion) -> Result<Arc<CatalogView>, Rejection> {
        let view = self.cluster.catalog.current();
        if view.version() >= version {
            return Ok(view);
        }
        self.cluster.catalog.wait_for(version, Instant::now() + CATALOG_WAIT).await
    }

    /// Rejects a snapshot that the oracle has not issued. A snapshot in the future would raise commit timestamps above
    /// the snapshots of new statements, which would not see those commits (R4).
    pub async fn check_snapshot(&self, snapshot: Ts) -> Result<(), Rejection> {
        let trusted = self.oracle.seen.load(Ordering::Relaxed).saturating_add(SNAPSHOT_TRUST);
        if snapshot.0 <= trusted || snapshot <= self.oracle.timestamp(CATALOG_WAIT).await?.0 {
            return Ok(());
        }
        Err(Rejection::Snapshot { snapshot, reason: "the oracle has not issued it".to_owned() })
    }

    /// A new timestamp.
    pub async fn timestamp(&self) -> Result<Ts, Rejection> {
        Ok(self.oracle.timestamp(ORACLE_WAIT).await?.0)
    }

    /// The chunk, after this replica was promoted to primary. A rejection tells the sender to refresh its route.
    pub async fn local_chunk(&self, view: &CatalogView, reference: ChunkRef) -> Result<LocalChunk, Rejection> {
        let local = self.locate(view, reference).await?;
        self.take(&local).await?;
        Ok(local)
    }

    /// The chunk, if this node leads it in the epoch that the sender names.
    pub async fn locate(&self, view: &CatalogView, reference: ChunkRef) -> Result<LocalChunk, Rejection> {
        match view.chunk(reference.chunk) {
            Some(chunk) if chunk.epoch >= reference.epoch => self.find(view, reference),
            None if view.dropping(reference.chunk).is_some() => Err(Rejection::Dropping(reference.chunk)),
            // The chunk is unknown here, or its epoch is newer than our view. The newest view decides before anything
            // is rejected.
            _ => {
                let (_, version) = self.oracle.timestamp(CATALOG_WAIT).await?;
                self.find(&*self.view(version).await?, reference)
            }
        }
    }

    fn find(&self, view: &CatalogView, reference: ChunkRef) -> Result<LocalChunk, Rejection> {
        let ChunkRef { chunk: id, epoch } = reference;
        let elsewhere = || Rejection::NotPrimary { chunk: id, known: view.version() };
        if view.dropping(id).is_some() {
            return Err(Rejection::Dropping(id));
        }
        let chunk = view.chunk(id).ok_or_else(elsewhere)?;
        // R15: a request made under an older configuration of the chunk is rejected under this one.
        if chunk.epoch != epoch {
            return Err(Rejection::StaleEpoch { chunk: id, asked: epoch, current: chunk.epoch });
        }
        self.place(view, chunk).filter(|_| self.leads(chunk)).ok_or_else(elsewhere)
    }

    /// The shard of a chunk, if the view has this node as its primary in that epoch.
    pub fn shard_of_primary(&self, view: &CatalogView, reference: ChunkRef) -> Option<&ShardHandle<Shard>> {
        let chunk = view.chunk(reference.chunk).filter(|chunk| chunk.epoch == reference.epoch && self.leads(chunk))?;
        self.shards.get(usize::from(view.shard_on(chunk, self.node)?.0))
    }

    /// Whether this node's replica may be promoted to primary.
    pub fn leads(&self, chunk: &Chunk) -> bool {
        chunk.primary == self.node && !chunk.suspects.contains(&self.node)
    }

    /// The place of an active chunk on this node, in whichever role.
    pub fn place(&self, view: &CatalogView, chunk: &Arc<Chunk>) -> Option<LocalChunk> {
        let shard = self.shards.get(usize::from(view.shard_on(chunk, self.node)?.0))?;
        Some(LocalChunk { chunk: Arc::clone(chunk), table: view.stored_table(chunk.table)?, shard: shard.clone() })
    }

    /// Opens the chunk, unless this process already has in this epoch and with this schema.
    pub fn take(&self, local: &LocalChunk) -> OpenOutcome {
        let leads = self.leads(&local.chunk);
        self.opening(&local.chunk, leads.then_some(local.table.schema.version), || {
            // The chunk is from a view that is no newer than the current one.
            let max_read = leads.then(|| self.oracle.share_timestamp(self.cluster.catalog.current().version()));
            open(self.node, self.cluster.catalog.clone(), max_read, Arc::clone(&self.locks), local.clone()).boxed()
        })
    }

    /// Gives this node's replica the role that the view has for it.
    pub fn follow(&self, view: &CatalogView, chunk: &Arc<Chunk>) -> OpenOutcome {
        match self.place(view, chunk).filter(|_| chunk.state == ChunkState::Active) {
            Some(local) => self.take(&local),
            None => self.opening(chunk, None, || open_dropped(self.shards.clone(), Arc::clone(chunk)).boxed()),
        }
    }

    /// Promotes the replica of a dropped chunk, which still answers for its commit records (R14).
    pub async fn take_dropped(&self, id: ChunkId) -> Result<(), Rejection> {
        let view = self.cluster.catalog.current();
        let chunk = view.dropping(id).filter(|chunk| self.leads(chunk));
        self.follow(&view, chunk.ok_or(Rejection::NotPrimary { chunk: id, known: view.version() })?).await
    }

    /// Opens replicas as the catalog changes, for as long as the node runs.
    pub async fn follow_catalog(self: Arc<Self>) {
        for shard in &self.shards {
            let pending =
                shard.call(ShardLane::Control, |shard: Shard| async move { Ok(shard.chunks_with_pending()) }).await;
            pending.into_iter().flatten().for_each(|chunk| self.due.note(chunk));
        }
        let (mut views, mut older) = (self.cluster.catalog.subscribe(), Arc::<CatalogView>::default());
        loop {
            let view = Arc::clone(&views.borrow_and_update());
            self.follow_changes(&view, &older);
            older = view;
            let due = self.due.noted.notified().then(|()| tokio::time::sleep(REOPEN_PAUSE));
            tokio::select! {
                changed = views.changed() => if changed.is_err() { return },
                () = due => {}
            }
        }
    }

    fn follow_changes(&self, view: &CatalogView, older: &CatalogView) {
        let is_replicated_here = |chunk: &Chunk| chunk.lists(self.node) && chunk.is_replicated();
        let changed = view.changed_chunks(older);
        let changed = changed.filter(|chunk| is_replicated_here(chunk) || self.openings().contains_key(&chunk.id));
        let due = self.due.take().into_iter().filter_map(|id| view.chunk(id).or_else(|| view.dropping(id)));
        changed.chain(due).for_each(|chunk| drop(self.follow(view, chunk)));
    }

    /// Has a replica opened again. An epoch that began while its copy was arriving has found nothing to open.
    pub fn reopen(&self, chunk: ChunkId) {
        self.oracle.forget_shared();
        self.openings().remove(&chunk);
        self.due.note(chunk);
    }

    /// Forgets a chunk whose files were deleted.
    pub fn forget(&self, chunk: ChunkId) {
        self.oracle.forget_shared();
        self.openings().remove(&chunk);
        self.gates.forget(chunk);
        self.locks.resign(chunk);
    }

    fn opening(
        &self,
        chunk: &Chunk,
        schema: Option<SchemaVersion>,
        open: impl FnOnce() -> BoxFuture<'static, Result<(), Rejection>>,
    ) -> OpenOutcome {
        let (id, epoch) = (chunk.id, chunk.epoch);
        let mut openings = self.openings();
        if let Some(known) = openings.get(&id)
            && (known.epoch, known.schema) >= (epoch, schema)
            && known.outcome.peek().is_none_or(Result::is_ok)
        {
            return known.outcome.clone();
        }
        let (outcome, due) = (open().shared(), Arc::clone(&self.due));
        openings.insert(id, OpenAttempt { epoch, schema, outcome: outcome.clone() });
        // The attempt is a task of its own: canceling the request that began it must not stop it.
        tokio::spawn(outcome.clone().map(move |opened| {
            debug!(chunk = %id, %epoch, leads = schema.is_some(), ?opened, "opened replica");
            if opened.is_err() {
                due.note(id);
            }
        }));
        outcome
    }

    fn openings(&self) -> MutexGuard<'_, HashMap<ChunkId, OpenAttempt>> {
        self.openings.lock()
    }
}

impl LocalChunk {
    pub fn spec(&self, max_read: Ts) -> ChunkSpec {
        ChunkSpec {
            chunk: self.chunk.id,
            table: self.table.id,
            replicas: ReplicaSet { in_sync_min: self.table.in_sync_min.into(), ..self.chunk.replicas() },
            schema: self.table.schema.clone(),
            sort: sort_key(&self.table),
            max_read,
        }
    }
}

/// Opens an active chunk. Only its primary has a `max_read`.
async fn open(
    node: NodeId,
    catalog: CatalogWatch,
    max_read: Option<PromotionTimestamp>,
    locks: Arc<NodeLocks>,
    local: LocalChunk,
) -> Result<(), Rejection> {
    // R3: the timestamp is asked for only after the epoch is known. Any read at a lower timestamp went through the
    // former primary and is in order with its writes.
    let max_read = match max_read {
        Some(timestamp) => timestamp.await?,
        None => Ts(0),
    };
    let (id, mut spec) = (local.chunk.id, local.spec(max_read));
    // R61: this view may be newer than the chunk's. If it has another slow node, it also has a later epoch.
    spec.replicas.spared = catalog.current().spared_replica(&spec.replicas);
    let open = move |shard: Shard| async move {
        // A lagging replica begins with a copy.
        if shard.role(id).is_none() && !spec.replicas.in_sync.contains(&node) {
            return Ok(());
        }
        // A later epoch may have begun during the wait for the timestamp, and found nothing to open. A replica created
        // now would stay in the old epoch, and ignore its primary for ever.
        let (requested, current) = (spec.replicas.epoch, catalog.current().chunk(id).map(|chunk| chunk.epoch));
        if let Some(current) = current.filter(|current| *current > requested && shard.role(id).is_none()) {
            return Err(Rejection::StaleEpoch { chunk: id, asked: requested, current });
        }
        // The catalog allocates a chunk without its nodes, so the first opening may come in any epoch.
        let opened = shard.create_chunk(spec).await;
        match shard.role(id) {
            Some(role) if role.leads() && opened.is_ok() => locks.lead(id, shard.intents_of(id)),
            Some(role) if role.leads() => {}
            _ => locks.resign(id),
        }
        opened
    };
    // R25: the request that waits for the opening has sent nothing to the log yet.
    local.shard.call(ShardLane::Replication, open).await.map_err(Rejection::not_applied)
}

/// Opens a dropped chunk on whichever shard has it. Without its table the catalog cannot name that shard.
async fn open_dropped(shards: Vec<ShardHandle<Shard>>, chunk: Arc<Chunk>) -> Result<(), Rejection> {
    for shard in shards {
        let (id, replicas) = (chunk.id, chunk.replicas());
        shard
            .call(ShardLane::Replication, move |shard: Shard| async move { shard.open_dropped(id, replicas).await })
            .await?;
    }
    Ok(())
}

/// Sort key of a table: by series, as the space key separates them, then by time.
fn sort_key(table: &Table) -> SortKey {
    table.hypertable().map_or_else(SortKey::default, |hypertable| SortKey {
        segment_by: hypertable.space.iter().map(|dimension| dimension.column).collect(),
        time: Some(hypertable.time_column),
    })
}
