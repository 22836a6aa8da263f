//! Names the members of a rejected group whose keys are not free, so that the others can be sent again (R66).

use std::collections::BTreeSet;

use futures::future::join_all;
use meridian_engine::Shard;
use meridian_proto::{Rejection, wire};

use crate::bridge::ShardLane;
use crate::key_checks::{KeyCheck, malformed};
use crate::request::{ChunkRef, WriteCall};
use crate::service::DataServiceState;

/// Chunks that are searched at a time, which leaves room for writes in the mailboxes of the shards.
const CHUNKS_AT_ONCE: usize = 64;

impl DataServiceState {
    /// A chunk that cannot be searched names nobody. If it rejects the next attempt too, its members run alone.
    pub(crate) async fn find_taken_keys(&self, request: wire::FindTakenKeysRequest) -> wire::FindTakenKeysResponse {
        let mut members = BTreeSet::new();
        for writes in request.writes.chunks(CHUNKS_AT_ONCE) {
            let found = join_all(writes.iter().cloned().map(|shared| self.find_taken_in_chunk(shared))).await;
            members.extend(found.into_iter().flatten().flatten());
        }
        wire::FindTakenKeysResponse { members: members.into_iter().collect() }
    }

    async fn find_taken_in_chunk(&self, shared: wire::SharedWrite) -> Result<Vec<u32>, Rejection> {
        let wire::SharedWrite { write, members } = shared;
        let WriteCall { version, write, unique_keys, .. } = write.ok_or_else(|| malformed("no rows"))?.try_into()?;
        let local = self.local_chunk(version, ChunkRef { chunk: write.chunk, epoch: write.epoch }).await?;

        let check = KeyCheck::new(unique_keys, &local, &self.locks, &self.usage);
        let find = move |shard: Shard| async move { check.find_taken(&shard, &write, &members).await };
        local.shard.call(ShardLane::Write, find).await
    }
}
