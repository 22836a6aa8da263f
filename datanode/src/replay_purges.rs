//! Frees the memory of replayed tombstones. A replay brings those of hours within minutes, so they cannot wait for
//! `data.history` (R55).

use meridian_cluster::CatalogView;
use meridian_engine::Shard;
use meridian_proto::catalog::Table;
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::{ChunkId, NodeId};
use tracing::debug;

use crate::bridge::ShardLane;
use crate::replica_roles::LocalChunk;

/// Purges all chunks on the shard of `full` that take replayed steps, if `full` is one of them.
pub(crate) async fn purge_replayed(view: &CatalogView, node: NodeId, full: &LocalChunk) {
    if !takes_steps(view, &full.table) {
        return;
    }
    let on_shard = view.chunks_on(node).filter(|chunk| view.shard_on(chunk, node) == Some(full.shard.shard()));
    let replayed = on_shard.filter(|chunk| view.table(chunk.table).is_some_and(|table| takes_steps(view, table)));
    let chunks: Vec<ChunkId> = replayed.map(|chunk| chunk.id).collect();
    let purge = |shard: Shard| async move {
        for chunk in chunks {
            // A chunk that was never opened has nothing to purge.
            if let Err(error) = shard.purge(chunk).await {
                debug!(%chunk, %error, "replayed tombstones were not purged");
            }
        }
        Ok(())
    };
    if let Err(error) = full.shard.call(ShardLane::Scan, purge).await {
        debug!(%error, "replayed tombstones were not purged");
    }
}

fn takes_steps(view: &CatalogView, table: &Table) -> bool {
    let pending_ddl = pending_ddl_of(&table.namespace).and_then(|oid| view.pending_ddl(oid));
    view.is_standby() || pending_ddl.is_some_and(|pending_ddl| pending_ddl.transfer.is_some())
}
