//! Finds the chunks whose writes keep waiting for the slow node, since they cannot spare its replica. The meta leader
//! moves them (R61). It cannot tell by itself which chunks are written: rows may have any times.

use std::collections::{BTreeMap, HashMap};

use meridian_cluster::CatalogView;
use meridian_engine::Shard;
use meridian_proto::catalog::Chunk;
use meridian_proto::replicas::{LogPosition, ReplicaSet};
use meridian_proto::{ChunkId, NodeId, Rejection, ShardId};

use crate::bridge::ShardLane;
use crate::replica_roles::ReplicaRoles;

/// Looks at which a log must have grown. One transaction, with its write intent and its outcome, is not worth a copy.
const GROWTHS_MIN: u32 = 3;
/// Most chunks in a heartbeat. Only 16 of a node move at a time.
const REPORTED_MAX: usize = 1024;

/// The logs of the chunks that this node leads, and that need the slow node.
#[derive(Default)]
pub struct HeldUpChunks(BTreeMap<ChunkId, WatchedLog>);

struct WatchedLog {
    end: LogPosition,
    growth_count: u32,
}

impl HeldUpChunks {
    /// Looks at the logs again, and returns the chunks that are being written.
    pub async fn look(
        &mut self,
        node: NodeId,
        view: &CatalogView,
        roles: &ReplicaRoles,
    ) -> Result<Vec<u64>, Rejection> {
        let mut watched = BTreeMap::new();
        for (shard, chunks) in pick_watched(node, view) {
            let Some(shard) = roles.shards().get(usize::from(shard.0)) else { continue };
            let read_ends = move |shard: Shard| async move {
                Ok(chunks.into_iter().filter_map(|chunk| Some((chunk, shard.log_end(chunk)?.1))).collect::<Vec<_>>())
            };
            for (chunk, end) in shard.call(ShardLane::Control, read_ends).await? {
                let growth_count = self.0.get(&chunk).map_or(0, |log| log.growth_count_at(end));
                watched.insert(chunk, WatchedLog { end, growth_count });
            }
        }
        self.0 = watched;

        let written = self.0.iter().filter(|(_, log)| log.growth_count >= GROWTHS_MIN);
        Ok(written.map(|(chunk, _)| chunk.0).take(REPORTED_MAX).collect())
    }
}

impl WatchedLog {
    fn growth_count_at(&self, end: LogPosition) -> u32 {
        // The first record of an epoch is no write.
        let has_grown = end.epoch == self.end.epoch && end.lsn > self.end.lsn;
        self.growth_count.saturating_add(has_grown.into())
    }
}

fn pick_watched(node: NodeId, view: &CatalogView) -> HashMap<ShardId, Vec<ChunkId>> {
    let mut by_shard = HashMap::<ShardId, Vec<ChunkId>>::new();
    let Some(slow) = view.slow_node() else { return by_shard };
    for chunk in view.chunks_on(node).filter(|chunk| chunk.primary == node && needs(chunk, slow, view)) {
        if let Some(shard) = view.shard_on(chunk, node) {
            by_shard.entry(shard).or_default().push(chunk.id);
        }
    }
    by_shard
}

fn needs(chunk: &Chunk, slow: NodeId, view: &CatalogView) -> bool {
    if chunk.primary == slow {
        // A handover comes first, since it costs no transaction its locks (R42).
        return chunk.in_sync.len() == 1;
    }
    let in_sync_min = view.table(chunk.table).map_or(1, |table| table.in_sync_min.into());
    chunk.in_sync.contains(&slow) && view.spared_replica(&ReplicaSet { in_sync_min, ..chunk.replicas() }).is_none()
}
