//! Aborts transactions that have lost locks in a failover (R21). They can no longer commit, but their write intents
//! lock whole chunks at the new primary, and an idle session would keep all other writers out.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join;
use meridian_proto::{ChunkId, Rejection, Sequence, TransactionId, Ts};
use tracing::{debug, info};

use super::ending::resolve_participants;
use super::locks::{AcquiredLocks, unlock_now};
use super::{Inner, RetryBudget};
use crate::coordinator::DecisionRequest;
use crate::open::UsedChunks;

/// Short enough to free a chunk before its waiters search for a deadlock.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Confirms the locks in each chunk that has got a new epoch, until the gateway shuts down.
pub(super) async fn watch_locks(inner: Weak<Inner>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(inner) = inner.upgrade() else { return };
        let view = inner.cluster.catalog.current();
        for (sequence, chunk) in inner.open.take_stale_locks(|chunk| view.chunk(chunk).map(|chunk| chunk.epoch)) {
            let id = TransactionId { producer: inner.producer, sequence: Sequence(sequence) };
            tokio::spawn(abort_if_lost(Arc::clone(&inner), id, chunk));
        }
    }
}

async fn abort_if_lost(inner: Arc<Inner>, id: TransactionId, chunk: ChunkId) {
    match inner.confirm_locks_in(id, chunk).await {
        // Only the other replicas have changed.
        Ok(()) => return,
        Err(Rejection::Aborted(_)) => {}
        Err(_) => return inner.open.recheck_locks(id.sequence.0, chunk),
    }
    let Some(UsedChunks { record_chunk, participants, locked }) = inner.open.note_locks_lost(id.sequence.0, chunk)
    else {
        return;
    };
    info!(transaction = %id, %chunk, "aborting a transaction that has lost its locks");
    let abort = DecisionRequest { record_chunk, floor: Ts(0), participants, batches: 0, releases_locks: false };
    let held = || AcquiredLocks::in_chunks(locked.clone());
    let recorded = async {
        match inner.decide(id, &abort, false, RetryBudget::statement()).await {
            Ok(_) => unlock_now(&inner, id, &held()).await,
            Err(error) => debug!(transaction = %id, %error, "abort not acknowledged; the transaction will expire"),
        }
    };
    // The commit record's chunk may be down too. The participants need not wait for it: only this gateway can ask for
    // a commit, and each commit calls `check_locks_kept` after its locks are no longer watched.
    join(recorded, resolve_participants(&inner, id, &abort, Ts(0), held())).await;
}
