//! Resolves a transaction's write intents. The first chunk written has the commit record, and may have fewer replicas
//! than the others. Its loss must neither take their acknowledged rows nor block them after a rollback (R11).

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use meridian_proto::release::ClusterVersion;
use meridian_proto::{ChunkId, Rejection, TransactionId, Ts};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::warn;

use super::{CommitError, Inner, RetryBudget, UNLOCK_AFTER, WRITE_TIMEOUT, locks, route};
use crate::coordinator::DecisionRequest;
use crate::view::CatalogView;

/// Longest wait for the commit record's chunk before the other participants hear of a rollback.
const RECORD_CHUNK_WAIT: Duration = Duration::from_secs(1);

/// The participants that may survive the loss of the commit record's chunk, because more of their replicas are in sync.
pub(super) fn safer_than_record_chunk(view: &CatalogView, decide: &DecisionRequest) -> Vec<ChunkId> {
    let replica_count = |id: ChunkId| view.chunk(id).map_or(0, |chunk| chunk.in_sync.len());
    let record_replicas = replica_count(decide.record_chunk);
    decide.participants.iter().copied().filter(|id| replica_count(*id) > record_replicas).collect()
}

/// Sends the outcome to the participants. The transaction is resolved when all of them have logged it. A commit waits
/// for `linger` for a bundle to travel with.
pub(super) async fn resolve_all(
    inner: Arc<Inner>,
    id: TransactionId,
    decide: DecisionRequest,
    commit: Ts,
    held: locks::AcquiredLocks,
    linger: Option<Duration>,
) {
    // R10: the low-water mark stays below this transaction while a participant may still ask for its outcome.
    if resolve_deferred(&inner, id, &decide, commit, &held, linger).await
        || resolve_participants(&inner, id, &decide, commit, held).await
    {
        inner.note_resolved(id);
    }
}

/// Tells each node a commit in one call, which releases its locks at once and causes no sync (R48). Returns whether
/// that has reached all participants.
async fn resolve_deferred(
    inner: &Inner,
    id: TransactionId,
    decide: &DecisionRequest,
    commit: Ts,
    held: &locks::AcquiredLocks,
    linger: Option<Duration>,
) -> bool {
    let view = inner.cluster.catalog.current();
    if commit == Ts(0) || view.cluster_version() < ClusterVersion::SECOND {
        return false;
    }
    let bundles = inner.by_node(decide.participants.iter().copied().filter(|chunk| *chunk != decide.record_chunk));
    let nodes = bundles.iter().filter_map(|chunks| Some(view.chunk(chunks[0])?.primary)).collect();
    let linger = linger.filter(|_| view.cluster_version() >= ClusterVersion::THIRD);
    let told = join_all(bundles.into_iter().map(|chunks| inner.tell_commit(id, chunks, commit, linger)));
    let (failures, ()) =
        join(tokio::time::timeout(UNLOCK_AFTER, told), locks::unlock_now(inner, id, &held.outside_of(&nodes, &view)))
            .await;
    failures.is_ok_and(|failures| failures.iter().all(Vec::is_empty))
}

/// Returns whether all participants have logged the outcome. The locks are released then, so that waiting transactions
/// see the outcome of the rows.
pub(super) async fn resolve_participants(
    inner: &Arc<Inner>,
    id: TransactionId,
    decide: &DecisionRequest,
    commit: Ts,
    held: locks::AcquiredLocks,
) -> bool {
    let mut held = Some(held);
    let mut tasks = JoinSet::new();
    for chunks in inner.by_node(decide.participants.iter().copied().filter(|chunk| *chunk != decide.record_chunk)) {
        let inner = Arc::clone(inner);
        tasks.spawn(async move { inner.resolve_bundle(id, chunks, commit).await });
    }
    let mut is_resolved = true;
    let late = Instant::now() + UNLOCK_AFTER;
    loop {
        let joined = tokio::select! {
            joined = tasks.join_next() => joined,
            () = tokio::time::sleep_until(late), if held.is_some() => {
                locks::unlock(inner, id, held.take());
                continue;
            }
        };
        let Some(joined) = joined else { break };
        match joined {
            Ok(failures) => {
                for (chunk, error) in failures.into_iter().filter(|(_, error)| !is_dropped(&error.rejection)) {
                    warn!(transaction = %id, %chunk, error = %error.rejection, "could not resolve write intents");
                    is_resolved = false;
                }
            }
            Err(error) => {
                warn!(transaction = %id, %error, "could not resolve write intents");
                is_resolved = false;
            }
        }
    }
    if let Some(held) = held {
        locks::unlock_now(inner, id, &held).await;
    }
    is_resolved
}

/// Asks the commit record's chunk to abort, and resolves the intents by its answer, which may be an earlier commit.
pub(super) async fn abort_all(
    inner: Arc<Inner>,
    id: TransactionId,
    decide: DecisionRequest,
    mut held: locks::AcquiredLocks,
    may_be_committed: bool,
) {
    let told = {
        let mut call = std::pin::pin!(inner.decide(id, &decide, false, RetryBudget::background()));
        match tokio::time::timeout(RECORD_CHUNK_WAIT, &mut call).await {
            Ok(told) => told,
            Err(_) if may_be_committed => call.await,
            // Only this gateway can ask for a commit, so the answer is sure to be an abort.
            Err(_) => join(call, resolve_participants(&inner, id, &decide, Ts(0), std::mem::take(&mut held))).await.0,
        }
    };
    // The renewals stop here. If the abort did not reach the commit record's chunk, that chunk aborts by itself.
    inner.open.forget_record_chunk(id.sequence.0);
    match told {
        Ok(outcome) => resolve_all(inner, id, decide, outcome, held, None).await,
        // The commit record's chunk was dropped. It told all participants its decisions before, so an intent that is
        // still undecided is aborted (R14).
        Err(CommitError::Aborted(Rejection::Conflict(_))) => resolve_all(inner, id, decide, Ts(0), held, None).await,
        Err(error) => warn!(transaction = %id, %error, "abort not acknowledged; the transaction will expire"),
    }
}

impl Inner {
    /// Tells the chunks of one node a commit, if possible with the next round (R65). Returns those that lack it.
    async fn tell_commit(
        &self,
        id: TransactionId,
        mut chunks: Vec<ChunkId>,
        commit: Ts,
        linger: Option<Duration>,
    ) -> Vec<ChunkId> {
        // A call within this process is no message.
        if let Some(linger) = linger
            && let Ok(to) = route(&self.cluster.catalog.current(), chunks[0])
            && self.cluster.local(to.node).is_none()
        {
            chunks = self.outcomes.offer(to.node, id, commit, chunks, linger).await;
        }
        self.try_resolve_bundle(id, chunks, commit, true).await
    }

    /// Returns once each of the participants has logged the commit, or was dropped.
    pub(super) async fn resolve_now(&self, id: TransactionId, chunks: &[ChunkId], commit: Ts) -> Result<(), Rejection> {
        let bundles =
            self.by_node(chunks.iter().copied()).into_iter().map(|chunks| self.resolve_bundle(id, chunks, commit));
        let told = tokio::time::timeout(WRITE_TIMEOUT, join_all(bundles));
        let told = told.await.map_err(|_| Rejection::Unavailable("a participant does not answer".to_owned()))?;
        let mut rejections = told.into_iter().flatten().map(|(_, error)| error.rejection);
        rejections.find(|rejection| !is_dropped(rejection)).map_or(Ok(()), Err)
    }
}

/// Whether a participant's chunk was dropped, so that it needs no outcome.
fn is_dropped(rejection: &Rejection) -> bool {
    matches!(rejection, Rejection::Conflict(_) | Rejection::Dropping(_))
}
