//! Logs an outcome in many chunks, with one job for each shard. Deferred outcomes need no sync of their own (R48).

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use meridian_engine::{ResolveIntent, Shard};
use meridian_proto::{Rejection, ShardId, wire};

use crate::bridge::ShardLane;
use crate::request::{ChunkRef, ResolveCall};
use crate::service::DataServiceState;

impl DataServiceState {
    pub(crate) async fn resolve_many(&self, request: wire::ResolveManyRequest) -> wire::ResolveManyResponse {
        let wire::ResolveManyRequest { resolves, is_deferred } = request;
        let mut rejected: BTreeSet<u32> = (0..).take(resolves.len()).collect();
        let mut by_shard: BTreeMap<ShardId, Vec<(u32, ResolveIntent)>> = BTreeMap::new();
        let admitted = join_all(resolves.into_iter().map(|resolve| self.admit_resolve(resolve))).await;
        for (position, admitted) in (0..).zip(admitted) {
            if let Ok((shard, resolve)) = admitted {
                by_shard.entry(shard).or_default().push((position, resolve));
            }
        }
        let jobs = by_shard.into_iter().map(|(shard, resolves)| {
            self.roles.shards()[usize::from(shard.0)].call(ShardLane::Write, move |shard: Shard| async move {
                let start =
                    |(position, resolve)| Some((position, resolve, shard.start_resolve(resolve, is_deferred).ok()?));
                Ok(resolves.into_iter().filter_map(start).collect::<Vec<_>>())
            })
        });
        let appended = join_all(jobs).await;
        let appended: Vec<_> = appended.into_iter().flatten().flatten().collect();
        if is_deferred {
            // Readers and conflict checks know the commit from here on.
            self.unlock(appended.iter().map(|(_, resolve, _)| resolve.transaction).collect::<BTreeSet<_>>());
        }
        // The last record of a shard is acknowledged last, so this order wakes the task once for each shard.
        for (position, resolve, logged) in appended.into_iter().rev() {
            if logged.await.is_ok() {
                self.locks.end_intent(resolve.chunk, resolve.transaction);
                rejected.remove(&position);
            }
        }
        wire::ResolveManyResponse { refused: rejected.into_iter().collect() }
    }

    async fn admit_resolve(&self, request: wire::ResolveRequest) -> Result<(ShardId, ResolveIntent), Rejection> {
        let ResolveCall { version, chunk: reference @ ChunkRef { chunk, epoch }, transaction, commit } =
            request.try_into()?;
        let local = self.local_chunk(version, reference).await?;
        Ok((local.shard.shard(), ResolveIntent { chunk, epoch, transaction, commit }))
    }
}
