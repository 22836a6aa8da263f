//! Tells the refresh of a continuous aggregate at which times the rows of chunks have changed.

use futures::{StreamExt, TryStreamExt, stream};
use meridian_engine::Shard;
use meridian_proto::{CatalogVersion, ChunkId, Epoch, Rejection, Ts, wire};

use crate::bridge::ShardLane;
use crate::request::{ChunkRef, check_wire_version};
use crate::service::DataServiceState;

/// Chunks that are asked concurrently. Each may wait for a group commit, and takes a place in its shard's mailbox.
const AT_ONCE: usize = 32;

impl DataServiceState {
    pub(crate) async fn invalidations(
        &self,
        request: wire::InvalidationsRequest,
    ) -> Result<wire::InvalidationsResponse, Rejection> {
        check_wire_version(request.wire_version)?;
        let version = CatalogVersion(request.catalog_version);
        let (since, snapshot) = (Ts(request.since), Ts(request.snapshot));
        let calls = stream::iter(request.chunks).map(|chunk| {
            self.changes_of(
                version,
                ChunkRef { chunk: ChunkId(chunk.chunk), epoch: Epoch(chunk.epoch) },
                since,
                snapshot,
            )
        });
        Ok(wire::InvalidationsResponse { changes: calls.buffer_unordered(AT_ONCE).try_concat().await? })
    }

    async fn changes_of(
        &self,
        version: CatalogVersion,
        reference: ChunkRef,
        since: Ts,
        snapshot: Ts,
    ) -> Result<Vec<wire::ChangedTimes>, Rejection> {
        let ChunkRef { chunk, epoch } = reference;
        let read = move |shard: Shard| async move {
            // R4: a change that is not listed now commits above the snapshot, so the next refresh finds it.
            shard.begin_read(chunk, epoch, snapshot).await?;
            shard.invalidations(chunk, epoch, since)
        };
        let times = self.local_chunk(version, reference).await?.shard.call(ShardLane::Write, read).await?;
        Ok(times.into_iter().map(|(min, max)| wire::ChangedTimes { chunk: chunk.0, min, max }).collect())
    }
}
