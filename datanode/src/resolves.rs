//! Logs an outcome in many chunks, with one job for each shard. Deferred outcomes need no sync of their own (R48).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use meridian_engine::{PendingAnswer, ResolveIntent, Shard};
use meridian_proto::{Rejection, ShardId, wire};

use crate::bridge::ShardLane;
use crate::request::{ChunkRef, ResolveCall};
use crate::service::DataServiceState;

/// An outcome in a chunk's log, which a crash can still take away.
struct AppendedOutcome {
    /// Position of its request.
    position: usize,
    resolve: ResolveIntent,
    logged: PendingAnswer<()>,
}

impl DataServiceState {
    pub(crate) async fn resolve_many(&self, request: wire::ResolveManyRequest) -> wire::ResolveManyResponse {
        let wire::ResolveManyRequest { resolves, is_deferred } = request;
        let mut rejected: BTreeSet<u32> = (0..).take(resolves.len()).collect();
        let appended = self.append_outcomes(resolves, is_deferred, Duration::ZERO).await;

        // The last record of a shard is acknowledged last, so this order wakes the task once for each shard.
        for AppendedOutcome { position, resolve, logged } in appended.into_iter().rev() {
            if logged.await.is_ok() {
                self.locks.end_intent(resolve.chunk, resolve.transaction);
                rejected.remove(&(position as u32));
            }
        }
        wire::ResolveManyResponse { refused: rejected.into_iter().collect() }
    }

    /// Runs a bundle, whose sync the outcomes that it carries share. They never delay its answer, since they may
    /// concern a shard or a replica that its writes do not need (R65).
    pub(crate) async fn write_with_outcomes(&self, mut request: wire::WriteManyRequest) -> wire::WriteManyResponse {
        let outcomes = std::mem::take(&mut request.outcomes);
        let mut are_logged = vec![false; outcomes.len()];
        let hold = Duration::from_micros(request.hold_us.into());
        let mut appended = Vec::new();
        let appending = async {
            appended = self.append_outcomes(outcomes, true, hold).await;
            std::future::pending().await
        };
        let response = tokio::select! {
            biased;
            never = appending => never,
            response = self.write_many(request) => response,
        };

        for AppendedOutcome { position, resolve, logged } in appended {
            if let Some(Ok(())) = logged.now_or_never() {
                self.locks.end_intent(resolve.chunk, resolve.transaction);
                are_logged[position] = true;
            }
        }
        wire::WriteManyResponse { logged_outcomes: are_logged, ..response }
    }

    /// Leaves out the outcomes that are rejected. They may wait up to `hold` for their shard's next wave (R65).
    async fn append_outcomes(
        &self,
        resolves: Vec<wire::ResolveRequest>,
        is_deferred: bool,
        hold: Duration,
    ) -> Vec<AppendedOutcome> {
        let mut by_shard: BTreeMap<ShardId, Vec<(usize, ResolveIntent)>> = BTreeMap::new();
        let admitted = join_all(resolves.into_iter().map(|resolve| self.admit_resolve(resolve))).await;
        for (position, admitted) in admitted.into_iter().enumerate() {
            if let Ok((shard, resolve)) = admitted {
                by_shard.entry(shard).or_default().push((position, resolve));
            }
        }

        let jobs = by_shard.into_iter().map(|(shard, resolves)| {
            let pacer = Arc::clone(&self.append_pacers[usize::from(shard.0)]);
            self.roles.shards()[usize::from(shard.0)].call(ShardLane::Write, move |shard: Shard| async move {
                pacer.follow_wave(hold).await;
                let start = |(position, resolve)| {
                    Some(AppendedOutcome { position, resolve, logged: shard.start_resolve(resolve, is_deferred).ok()? })
                };
                Ok(resolves.into_iter().filter_map(start).collect::<Vec<_>>())
            })
        });
        let appended = join_all(jobs).await;
        let appended: Vec<AppendedOutcome> = appended.into_iter().flatten().flatten().collect();

        if is_deferred {
            // Readers and conflict checks know the commit from here on.
            self.unlock(appended.iter().map(|outcome| outcome.resolve.transaction).collect::<BTreeSet<_>>());
        }
        appended
    }

    async fn admit_resolve(&self, request: wire::ResolveRequest) -> Result<(ShardId, ResolveIntent), Rejection> {
        let ResolveCall { version, chunk: reference @ ChunkRef { chunk, epoch }, transaction, commit } =
            request.try_into()?;
        let local = self.local_chunk(version, reference).await?;
        Ok((local.shard.shard(), ResolveIntent { chunk, epoch, transaction, commit }))
    }
}
