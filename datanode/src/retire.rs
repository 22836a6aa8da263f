//! Retires dropped chunks (R14). Their primary ends the transactions that they decide, tells every participant, and
//! then has the catalog forget the chunks. Only then are their files deleted, and with them their commit records.

use std::time::Duration;

use futures::{StreamExt, stream};
use meridian_cluster::{CatalogView, Cluster, SendError};
use meridian_engine::{CommitRecord, Shard};
use meridian_proto::command::MetaCommand;
use meridian_proto::{ChunkId, NodeId, Rejection, WIRE_VERSION, wire};
use tokio::time::Instant;
use tracing::debug;

use crate::bridge::ShardLane;
use crate::replica_roles::ReplicaRoles;

/// Longest wait for a participant or for the catalog. The next sweep repeats what failed.
const TELL_WAIT: Duration = Duration::from_secs(5);
/// Chunks that are retired concurrently.
const AT_ONCE: usize = 64;

/// Retires the dropped chunks that this node leads. Returns true when some are left for the next sweep.
pub async fn retire_dropped(
    node: NodeId,
    cluster: &Cluster,
    roles: &ReplicaRoles,
    view: &CatalogView,
) -> Result<bool, Rejection> {
    let dropped: Vec<ChunkId> =
        view.all_dropping().filter(|chunk| chunk.primary == node).map(|chunk| chunk.id).collect();
    let count = dropped.len();
    let retired = stream::iter(dropped).map(|chunk| async move {
        let retired = retire(cluster, roles, chunk).await;
        if let Err(error) = &retired {
            debug!(%chunk, %error, "could not retire dropped chunk yet");
        }
        retired.is_ok().then_some(chunk)
    });
    let chunks: Vec<ChunkId> =
        retired.buffer_unordered(AT_ONCE).filter_map(|chunk| async move { chunk }).collect().await;
    let is_rest = chunks.len() < count;
    if !chunks.is_empty() {
        cluster.meta.propose(MetaCommand::ForgetChunks { chunks }, Instant::now() + TELL_WAIT).await?;
    }
    Ok(is_rest)
}

async fn retire(cluster: &Cluster, roles: &ReplicaRoles, chunk: ChunkId) -> Result<(), Rejection> {
    roles.take_dropped(chunk).await?;
    for shard in roles.shards() {
        let retire = move |shard: Shard| async move { shard.retire_chunk(chunk).await };
        let Some(verdicts) = shard.call(ShardLane::Write, retire).await? else { continue };
        for verdict in verdicts {
            tell(cluster, &verdict).await?;
        }
        return Ok(());
    }
    // No shard has the chunk: it never had a row, so it has decided nothing.
    Ok(())
}

async fn tell(cluster: &Cluster, verdict: &CommitRecord) -> Result<(), Rejection> {
    for participant in &verdict.participants {
        let view = cluster.catalog.current();
        // A participant that was dropped needs no outcome.
        let Some(chunk) = view.chunk(*participant) else { continue };
        let request = wire::ResolveRequest {
            wire_version: WIRE_VERSION,
            catalog_version: view.version().0,
            chunk: Some(wire::ChunkRef { chunk: chunk.id.0, epoch: chunk.epoch.0 }),
            transaction: Some(verdict.transaction.into()),
            commit: verdict.commit.map_or(0, |commit| commit.0),
        };
        match cluster.resolve(chunk.primary, request, Instant::now() + TELL_WAIT).await {
            Ok(_) | Err(SendError { rejection: Rejection::Dropping(_), .. }) => {}
            Err(error) => return Err(error.rejection),
        }
    }
    Ok(())
}
