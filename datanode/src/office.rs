//! The chunks that this node leads. Before their first use it takes office for them (R3): it learns the chunk's epoch
//! in this incarnation, then asks for a timestamp, and opens the chunk with it.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use meridian_client::cluster::{CatalogView, Cluster, MetaClient};
use meridian_engine::{ChunkSpec, Shard, SortKey};
use meridian_proto::catalog::{Chunk, Table};
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::{CatalogVersion, ChunkId, Epoch, NodeId, Refusal, SchemaVersion, Ts};
use tokio::time::Instant;

use crate::bridge::{Lane, ShardHandle};
use crate::gates::Gates;
use crate::request::ChunkRef;

/// Longest wait for a view as new as the one behind a request.
const CATALOG_WAIT: Duration = Duration::from_secs(2);
/// Longest wait for the timestamp that taking office needs. It is longer than an election.
const ORACLE_WAIT: Duration = Duration::from_secs(10);

/// How far a snapshot may lie above the newest timestamp seen here before the oracle is asked whether it has issued it.
/// This is one window of timestamps: at a thousand statements a second, one question in 17 minutes.
const SNAPSHOT_TRUST: u64 = 1_000_000;

/// A chunk that this node leads by the newest view, with its table and its shard.
#[derive(Clone)]
pub struct Seat {
    pub chunk: Arc<Chunk>,
    pub table: Arc<Table>,
    pub shard: ShardHandle<Shard>,
}

/// Takes office for chunks, and remembers for which it has.
pub struct Office {
    node: NodeId,
    cluster: Cluster,
    oracle: Arc<Oracle>,
    shards: Vec<ShardHandle<Shard>>,
    openings: Mutex<HashMap<ChunkId, Opening>>,
    /// The gates that writers of a chunk must pass.
    pub gates: Arc<Gates>,
}

/// Client of the timestamp oracle, with the newest timestamp that it has returned.
struct Oracle {
    meta: MetaClient,
    seen: AtomicU64,
}

impl Oracle {
    async fn timestamp(&self, wait: Duration) -> Result<(Ts, CatalogVersion), Refusal> {
        let (timestamp, version) = self.meta.timestamp(Instant::now() + wait).await?;
        self.seen.fetch_max(timestamp.0, Ordering::Relaxed);
        Ok((timestamp, version))
    }
}

/// An attempt to open a chunk, shared by all requests that wait for it.
#[derive(Clone)]
struct Opening {
    epoch: Epoch,
    schema: SchemaVersion,
    outcome: Shared<BoxFuture<'static, Result<(), Refusal>>>,
}

impl Office {
    #[must_use]
    pub fn new(node: NodeId, cluster: Cluster, shards: Vec<ShardHandle<Shard>>) -> Self {
        let oracle = Arc::new(Oracle { meta: cluster.meta.clone(), seen: AtomicU64::new(0) });
        Self { node, cluster, oracle, shards, openings: Mutex::default(), gates: Arc::default() }
    }

    #[must_use]
    pub fn shards(&self) -> &[ShardHandle<Shard>] {
        &self.shards
    }

    /// A view at least as new as the one behind a request (R2).
    pub async fn view(&self, version: CatalogVersion) -> Result<Arc<CatalogView>, Refusal> {
        let view = self.cluster.catalog.current();
        if view.version() >= version {
            return Ok(view);
        }
        self.cluster.catalog.wait_for(version, Instant::now() + CATALOG_WAIT).await
    }

    /// Refuses a snapshot that the oracle has not issued. A snapshot in the future would raise commit timestamps above
    /// the snapshots of new statements, which would not see those commits (R4).
    pub async fn check_snapshot(&self, snapshot: Ts) -> Result<(), Refusal> {
        let trusted = self.oracle.seen.load(Ordering::Relaxed).saturating_add(SNAPSHOT_TRUST);
        if snapshot.0 <= trusted || snapshot <= self.oracle.timestamp(CATALOG_WAIT).await?.0 {
            return Ok(());
        }
        Err(Refusal::Snapshot { snapshot, reason: "the oracle has not issued it".to_owned() })
    }

    /// The chunk, with office taken. The refusal tells a sender with an old route to look it up again.
    pub async fn seat(&self, view: &CatalogView, reference: ChunkRef) -> Result<Seat, Refusal> {
        let seat = self.locate(view, reference).await?;
        self.take(&seat).await?;
        Ok(seat)
    }

    /// The chunk, if this node leads it in the epoch that the sender names.
    pub async fn locate(&self, view: &CatalogView, reference: ChunkRef) -> Result<Seat, Refusal> {
        match view.chunk(reference.chunk) {
            Some(chunk) if chunk.epoch >= reference.epoch => self.find(view, reference),
            None if view.dropping(reference.chunk).is_some() => Err(Refusal::Dropping(reference.chunk)),
            // The chunk is unknown here, or its epoch is newer than our view. The newest view decides before anything
            // is refused.
            _ => {
                let (_, version) = self.oracle.timestamp(CATALOG_WAIT).await?;
                self.find(&*self.view(version).await?, reference)
            }
        }
    }

    fn find(&self, view: &CatalogView, reference: ChunkRef) -> Result<Seat, Refusal> {
        let ChunkRef { chunk: id, epoch } = reference;
        let elsewhere = || Refusal::NotPrimary { chunk: id, known: view.version() };
        if view.dropping(id).is_some() {
            return Err(Refusal::Dropping(id));
        }
        let chunk = view.chunk(id).ok_or_else(elsewhere)?;
        // R15: a request made under an older configuration of the chunk is refused under this one.
        if chunk.epoch != epoch {
            return Err(Refusal::StaleEpoch { chunk: id, asked: epoch, current: chunk.epoch });
        }
        if chunk.primary != self.node {
            return Err(elsewhere());
        }
        let table = view.stored_table(chunk.table).ok_or_else(elsewhere)?;
        let (_, shard) = view.shard_of(chunk).ok_or_else(elsewhere)?;
        let shard = self.shards.get(usize::from(shard.0)).ok_or_else(elsewhere)?;
        Ok(Seat { chunk: Arc::clone(chunk), table, shard: shard.clone() })
    }

    /// Takes office for the chunk, unless this process already has in this epoch and with this schema.
    pub async fn take(&self, seat: &Seat) -> Result<(), Refusal> {
        let opening = self.opening(seat);
        let outcome = opening.outcome.clone().await;
        if outcome.is_err() {
            // Forget the failed attempt, so that the next request tries again.
            let mut openings = self.openings();
            let same = |known: &Opening| known.outcome.ptr_eq(&opening.outcome);
            if openings.get(&seat.chunk.id).is_some_and(same) {
                openings.remove(&seat.chunk.id);
            }
        }
        outcome
    }

    /// Forgets a chunk whose files were deleted.
    pub fn forget(&self, chunk: ChunkId) {
        self.openings().remove(&chunk);
        self.gates.forget(chunk);
    }

    fn opening(&self, seat: &Seat) -> Opening {
        let (epoch, schema) = (seat.chunk.epoch, seat.table.schema.version);
        let mut openings = self.openings();
        if let Some(known) = openings.get(&seat.chunk.id)
            && (known.epoch > epoch || known.epoch == epoch && known.schema >= schema)
        {
            return known.clone();
        }
        // The attempt is a task of its own: canceling the request that began it must not fail the requests that joined
        // it.
        let task = tokio::spawn(open(Arc::clone(&self.oracle), seat.clone()));
        let outcome = async move {
            task.await.unwrap_or_else(|error| Err(Refusal::Unavailable(format!("the chunk was not opened: {error}"))))
        };
        let opening = Opening { epoch, schema, outcome: outcome.boxed().shared() };
        openings.insert(seat.chunk.id, opening.clone());
        opening
    }

    fn openings(&self) -> MutexGuard<'_, HashMap<ChunkId, Opening>> {
        self.openings.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn open(oracle: Arc<Oracle>, seat: Seat) -> Result<(), Refusal> {
    // R3: the timestamp is asked for only after the epoch is known. Any read at a lower timestamp went through the
    // former primary and is in order with its writes.
    let (max_read, _) = oracle.timestamp(ORACLE_WAIT).await?;
    let spec = ChunkSpec {
        chunk: seat.chunk.id,
        table: seat.table.id,
        replicas: ReplicaSet::alone(seat.chunk.primary, seat.chunk.epoch),
        schema: seat.table.schema.clone(),
        sort: sort_key(&seat.table),
        max_read,
    };
    // The catalog allocates a chunk without its node, so the first request may come in any epoch.
    let open = |shard: Shard| async move {
        if shard.has_had(spec.chunk) { shard.open_chunk(spec).await } else { shard.create_chunk(spec).await }
    };
    seat.shard.call(Lane::Write, open).await
}

/// Sort key of a table: by series, as the space key separates them, then by time.
fn sort_key(table: &Table) -> SortKey {
    table.hypertable().map_or_else(SortKey::default, |hypertable| SortKey {
        segment_by: hypertable.space.iter().map(|dimension| dimension.column).collect(),
        time: Some(hypertable.time_column),
    })
}
