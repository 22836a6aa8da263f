//! Maintenance of whole chunks: rewrites them and asks for their sizes, at the nodes that lead them by the newest view.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use meridian_proto::catalog::{Chunk, ChunkState};
use meridian_proto::compression::Compression;
use meridian_proto::{ChunkId, ColumnId, NodeId, Rejection, Ts, WIRE_VERSION, wire};
use tokio::time::Instant;
use tracing::debug;

use super::{CatalogView, Cluster};

/// Longest rewrite of one chunk: 10 TiB at 150 MB/s take 20 hours.
const MAINTAIN_WAIT: Duration = Duration::from_secs(24 * 3600);
/// Longest wait for the sizes or changes of one node's chunks.
const SIZES_WAIT: Duration = Duration::from_secs(10);
/// Longest time for which a request is retried with newer views before the caller gets an error.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(15);
const ROUTE_PAUSE: Duration = Duration::from_millis(50);

/// A maintenance operation on a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaintenanceKind {
    Compress,
    /// Compresses the rows that a compressed chunk has received since.
    Recompress,
    Decompress,
    /// Moves the rows to the tier.
    Tier,
    /// Removes deleted rows from every replica, without regard to older snapshots.
    Purge,
}

/// The result of a maintenance operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MaintenanceOutcome {
    /// Whether there was anything to do.
    pub changed: bool,
    /// For [`MaintenanceKind::Tier`], whether the chunk was tiered.
    pub was_compressed: bool,
}

/// Size of a chunk at its primary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChunkSizes {
    /// Rows in segments and in memory.
    pub rows: u64,
    /// An estimate of the part of `rows` that was deleted or replaced.
    pub dead_rows: u64,
    /// Bytes on the node, without those in the tier.
    pub bytes: u64,
    pub segments: u64,
    pub is_compressed: bool,
    /// Whether a compressed chunk has received rows since.
    pub has_uncompressed_rows: bool,
    /// Size of the compressed rows before their compression; 0 for a chunk that is not compressed.
    pub bytes_before: u64,
    pub bytes_after: u64,
    /// The part of `bytes` that the filters of each indexed column take.
    pub filter_bytes: BTreeMap<ColumnId, u64>,
    /// The part of `rows` that lies in the tier, and its size.
    pub tiered_rows: u64,
    pub tiered_bytes: u64,
}

impl ChunkSizes {
    #[must_use]
    pub fn live_rows(&self) -> u64 {
        self.rows.saturating_sub(self.dead_rows)
    }

    #[must_use]
    pub fn index_bytes(&self) -> u64 {
        self.filter_bytes.values().sum()
    }
}

impl From<MaintenanceKind> for wire::MaintainAction {
    fn from(maintenance: MaintenanceKind) -> Self {
        match maintenance {
            MaintenanceKind::Compress => Self::Compress,
            MaintenanceKind::Recompress => Self::Recompress,
            MaintenanceKind::Decompress => Self::Decompress,
            MaintenanceKind::Tier => Self::Tier,
            MaintenanceKind::Purge => Self::Purge,
        }
    }
}

impl From<wire::ChunkSizes> for ChunkSizes {
    fn from(wire: wire::ChunkSizes) -> Self {
        Self {
            rows: wire.rows,
            dead_rows: wire.dead_rows,
            bytes: wire.bytes,
            segments: wire.segments,
            is_compressed: wire.is_compressed,
            has_uncompressed_rows: wire.has_uncompressed_rows,
            bytes_before: wire.bytes_before,
            bytes_after: wire.bytes_after,
            tiered_rows: wire.tiered_rows,
            tiered_bytes: wire.tiered_bytes,
            filter_bytes: wire.filters.iter().map(|filter| (ColumnId(filter.column as u16), filter.bytes)).collect(),
        }
    }
}

impl Cluster {
    /// Rewrites a chunk; `None` if it was dropped. The rewrite continues if the caller stops waiting. `uncommitted` are
    /// the settings of the caller's transaction, which take the place of the table's.
    pub async fn maintain_chunk(
        &self,
        chunk: ChunkId,
        maintenance: MaintenanceKind,
        uncommitted: Option<Compression>,
    ) -> Result<Option<MaintenanceOutcome>, Rejection> {
        if maintenance == MaintenanceKind::Purge {
            return self.purge_chunk(chunk).await;
        }

        let mut routing = RouteRetry::default();
        // A request whose answer was lost may have been carried out.
        let mut may_be_done = false;
        loop {
            let view = self.catalog.current();
            let Some(known) = view.chunk(chunk) else { return Ok(None) };
            let request = wire::MaintainRequest {
                wire_version: WIRE_VERSION,
                catalog_version: view.version().0,
                chunk: Some(reference(known)),
                action: wire::MaintainAction::from(maintenance).into(),
                compression: uncommitted.clone().map(Into::into),
            };
            let call = self.maintain(known.primary, request, Instant::now() + MAINTAIN_WAIT);
            match self.at_primary(known.primary, chunk, call).await {
                Ok(response) => {
                    let found_done =
                        may_be_done && response.was_compressed == (maintenance != MaintenanceKind::Decompress);
                    let changed = response.changed || found_done;
                    return Ok(Some(MaintenanceOutcome { changed, was_compressed: response.was_compressed }));
                }
                Err(error) => {
                    may_be_done |= error.sent;
                    if let Err(rejection) = routing.again(error.rejection).await {
                        return if self.is_dropped(chunk).await { Ok(None) } else { Err(rejection) };
                    }
                }
            }
        }
    }

    /// Erases the WALs of all data nodes, since any of them may once have had a replica of a purged chunk. One that
    /// does not answer fails the call, but does not stop the others.
    pub async fn erase_logs(&self) -> Result<(), Rejection> {
        let view = self.catalog.current();
        let deadline = Instant::now() + MAINTAIN_WAIT;
        let erase = |node| self.erase_log(node, wire::EraseLogRequest { wire_version: WIRE_VERSION }, deadline);
        let erasures: Vec<_> = view.data_nodes().map(|node| erase(node.id)).collect();
        join_all(erasures).await.into_iter().try_for_each(|erased| erased.map(drop).map_err(|error| error.rejection))
    }

    /// Each replica purges by itself (R24). A lagging one may lack the tombstones, so the purge is repeated until all
    /// replicas were in sync throughout.
    async fn purge_chunk(&self, id: ChunkId) -> Result<Option<MaintenanceOutcome>, Rejection> {
        let mut routing = RouteRetry::default();
        let mut changed = false;
        loop {
            let view = self.catalog.current();
            let Some(chunk) = view.chunk(id) else { return Ok(None) };
            match self.purge_in_sync(&view, chunk).await {
                Ok(had_deleted_rows) => changed |= had_deleted_rows,
                Err(_) if self.is_dropped(id).await => return Ok(None),
                Err(rejection) => return Err(rejection),
            }

            let is_unmoved = self.catalog.current().chunk(id).is_none_or(|now| now.epoch == chunk.epoch);
            if is_unmoved && chunk.lagging.is_empty() {
                return Ok(Some(MaintenanceOutcome { changed, was_compressed: false }));
            }
            let reason = format!("a replica of chunk {id} is not in sync, and may still have the deleted rows");
            routing.again(Rejection::Unavailable(reason)).await?;
        }
    }

    /// Whether a replica had deleted rows. One that does not answer fails the call, since its disk keeps the rows.
    async fn purge_in_sync(&self, view: &CatalogView, chunk: &Chunk) -> Result<bool, Rejection> {
        let request = wire::MaintainRequest {
            wire_version: WIRE_VERSION,
            catalog_version: view.version().0,
            chunk: Some(reference(chunk)),
            action: wire::MaintainAction::Purge.into(),
            compression: None,
        };

        let deadline = Instant::now() + MAINTAIN_WAIT;
        let purges: Vec<_> = chunk.in_sync.iter().map(|node| self.maintain(*node, request.clone(), deadline)).collect();
        let responses = try_join_all(purges).await.map_err(|error| error.rejection)?;
        Ok(responses.iter().any(|response| response.changed))
    }

    /// A drop takes files, objects and replicas away from a running rewrite, which may then fail with any error. The
    /// meta group is asked, since a data node can learn of the drop before this node does.
    async fn is_dropped(&self, chunk: ChunkId) -> bool {
        let confirmed = self.confirmed_view(Instant::now() + ROUTE_TIMEOUT).await;
        confirmed.is_ok_and(|view| view.chunk(chunk).is_none())
    }

    /// Sizes of chunks. Dropped chunks are left out.
    ///
    /// # Errors
    /// When a node does not answer: a sum without it would be wrong.
    pub async fn sizes_of(&self, chunks: &[ChunkId]) -> Result<BTreeMap<ChunkId, ChunkSizes>, Rejection> {
        let mut routing = RouteRetry::default();
        loop {
            let view = self.catalog.current();
            let calls = by_primary(&view, chunks).into_iter().map(|(node, chunks)| self.ask_sizes(&view, node, chunks));
            match try_join_all(calls).await {
                Ok(answers) => return Ok(answers.into_iter().flatten().collect()),
                Err(rejection) => routing.again(rejection).await?,
            }
        }
    }

    /// The times at which commits above `since` and up to `snapshot` may have changed the chunks. Dropped chunks are
    /// left out.
    pub async fn changes_of(
        &self,
        chunks: &[ChunkId],
        since: Ts,
        snapshot: Ts,
    ) -> Result<Vec<wire::ChangedTimes>, Rejection> {
        let mut routing = RouteRetry::default();
        loop {
            let view = self.catalog.current();
            let calls = by_primary(&view, chunks).into_iter().map(|(node, chunks)| {
                let request = wire::InvalidationsRequest {
                    wire_version: WIRE_VERSION,
                    catalog_version: view.version().0,
                    chunks: chunks.iter().map(|chunk| reference(chunk)).collect(),
                    since: since.0,
                    snapshot: snapshot.0,
                };
                self.at_primary(node, chunks[0].id, self.invalidations(node, request, Instant::now() + SIZES_WAIT))
            });
            match try_join_all(calls).await {
                Ok(answers) => return Ok(answers.into_iter().flat_map(|answer| answer.changes).collect()),
                Err(error) => routing.again(error.rejection).await?,
            }
        }
    }

    async fn ask_sizes(
        &self,
        view: &CatalogView,
        node: NodeId,
        chunks: Vec<Arc<Chunk>>,
    ) -> Result<Vec<(ChunkId, ChunkSizes)>, Rejection> {
        let request = wire::ChunkSizesRequest {
            wire_version: WIRE_VERSION,
            catalog_version: view.version().0,
            chunks: chunks.iter().map(|chunk| reference(chunk)).collect(),
        };
        let response = self.chunk_sizes(node, request, Instant::now() + SIZES_WAIT);
        let response = self.at_primary(node, chunks[0].id, response).await.map_err(|error| error.rejection)?;
        if response.chunks.len() != chunks.len() {
            let (requested, answered) = (chunks.len(), response.chunks.len());
            return Err(Rejection::Protocol(format!("sizes of {answered} chunks for {requested}")));
        }
        Ok(response.chunks.into_iter().map(|sizes| (ChunkId(sizes.chunk), sizes.into())).collect())
    }
}

fn reference(chunk: &Chunk) -> wire::ChunkRef {
    wire::ChunkRef { chunk: chunk.id.0, epoch: chunk.epoch.0 }
}

fn by_primary(view: &CatalogView, chunks: &[ChunkId]) -> BTreeMap<NodeId, Vec<Arc<Chunk>>> {
    let mut nodes: BTreeMap<NodeId, Vec<Arc<Chunk>>> = BTreeMap::new();
    let known = chunks.iter().filter_map(|chunk| view.chunk(*chunk));
    for chunk in known.filter(|chunk| chunk.state == ChunkState::Active) {
        nodes.entry(chunk.primary).or_default().push(Arc::clone(chunk));
    }
    nodes
}

/// Deadline for the retries of a request.
#[derive(Default)]
struct RouteRetry {
    deadline: Option<Instant>,
}

impl RouteRetry {
    /// Waits before the next attempt. Returns the rejection if there is to be none.
    async fn again(&mut self, rejection: Rejection) -> Result<(), Rejection> {
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + ROUTE_TIMEOUT);
        // A newer view no longer has a chunk that is being dropped.
        let is_stale = rejection.is_routing() || matches!(rejection, Rejection::Dropping(_));
        if !is_stale || Instant::now() >= deadline {
            return Err(rejection);
        }
        debug!(error = %rejection, "rerouting maintenance request");
        tokio::time::sleep(ROUTE_PAUSE).await;
        Ok(())
    }
}
