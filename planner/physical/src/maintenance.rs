//! The cluster as the functions on chunks need it. Tests put a fake in its place.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use datafusion::common::Result;
use futures::FutureExt;
use futures::future::BoxFuture;
use meridian_cluster::{ChunkSizes, Cluster, MaintenanceKind, MaintenanceOutcome};
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::compression::Compression;
use meridian_proto::{ChunkId, Rejection};
use tokio::time::Instant;

use crate::source::ClusterSource;

/// Maximum wait for the catalog to take a change.
const PROPOSE_WAIT: Duration = Duration::from_secs(15);

/// Rewrites and measures chunks on their data nodes, and changes the catalog.
pub trait ChunkMaintenance: fmt::Debug + Send + Sync {
    /// `None` if the chunk was dropped. `uncommitted` are settings that only the caller's transaction has.
    fn maintain(
        &self,
        chunk: ChunkId,
        maintenance: MaintenanceKind,
        uncommitted: Option<Compression>,
    ) -> BoxFuture<'static, Result<Option<MaintenanceOutcome>, Rejection>>;

    /// Sizes of these chunks. Chunks that no longer exist are left out.
    fn sizes(&self, chunks: Vec<ChunkId>) -> BoxFuture<'static, Result<BTreeMap<ChunkId, ChunkSizes>, Rejection>>;

    fn propose(&self, command: MetaCommand) -> BoxFuture<'static, Result<CommandReply, Rejection>>;

    /// The cluster itself, for the functions and views about its nodes.
    fn cluster(&self) -> Result<&Cluster, Rejection>;
}

impl ChunkMaintenance for ClusterSource {
    fn cluster(&self) -> Result<&Cluster, Rejection> {
        Ok(&self.cluster)
    }

    fn maintain(
        &self,
        chunk: ChunkId,
        maintenance: MaintenanceKind,
        uncommitted: Option<Compression>,
    ) -> BoxFuture<'static, Result<Option<MaintenanceOutcome>, Rejection>> {
        let cluster = self.cluster.clone();
        async move { cluster.maintain_chunk(chunk, maintenance, uncommitted).await }.boxed()
    }

    fn sizes(&self, chunks: Vec<ChunkId>) -> BoxFuture<'static, Result<BTreeMap<ChunkId, ChunkSizes>, Rejection>> {
        let cluster = self.cluster.clone();
        async move { cluster.sizes_of(&chunks).await }.boxed()
    }

    fn propose(&self, command: MetaCommand) -> BoxFuture<'static, Result<CommandReply, Rejection>> {
        let cluster = self.cluster.clone();
        async move { Ok(cluster.meta.propose(command, Instant::now() + PROPOSE_WAIT).await?.0) }.boxed()
    }
}
