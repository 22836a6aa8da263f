//! The calls for locks: on keys before rows are inserted with them, on rows before they are changed (R21).

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use meridian_engine::{ReplicaWrite, Shard};
use meridian_proto::row_hash::pack_hashes;
use meridian_proto::{Rejection, TransactionId, wire};
use tokio::time::Instant;

use crate::bridge::ShardLane;
use crate::key_searches::FOUND_BYTES_MAX;
use crate::lock_queue::LockQueueEntry;
use crate::locks::{LockAttempt, ReleaseGuard, RequestedLocks, lost_locks};
use crate::replica_roles::LocalChunk;
use crate::request::{ChunkRef, LockCall, LockRelease};
use crate::service::DataServiceState;

/// Interval at which a lock on a whole chunk looks whether its write intents are decided.
const INTENTS_PAUSE: Duration = Duration::from_millis(5);

/// Longest wait for locked rows by a write that is a whole transaction.
const ROWS_WAIT: Duration = Duration::from_secs(10);

impl DataServiceState {
    pub(crate) async fn lock(&self, call: LockCall) -> Result<wire::LockResponse, Rejection> {
        self.lock_and_search(call, FOUND_BYTES_MAX).await
    }

    pub(crate) async fn lock_many(&self, request: wire::LockManyRequest) -> wire::LockManyResponse {
        let bytes_max = FOUND_BYTES_MAX / request.locks.len().max(1);
        let each = request
            .locks
            .into_iter()
            .map(|lock| async move { self.lock_and_search(lock.try_into()?, bytes_max).await });
        wire::LockManyResponse { responses: join_all(each).await.into_iter().map(Result::unwrap_or_default).collect() }
    }

    async fn lock_and_search(&self, mut call: LockCall, bytes_max: usize) -> Result<wire::LockResponse, Rejection> {
        let transaction = call.transaction;
        let search = call.search.take();

        if call.revokes
            && let Some(round) = call.round
        {
            self.locks.revoke(call.chunk.chunk, transaction, round);
            self.lock_queue.give_up(call.queue_entry);
            return Ok(wire::LockResponse::default());
        }
        if let Some(LockRelease { since, only }) = &call.release {
            self.locks.release_marked(call.chunk.chunk, transaction, *since..=call.wanted.mark, only.as_ref());
            return Ok(wire::LockResponse::default());
        }

        let mark = call.wanted.mark;
        let is_read = search.as_ref().is_some_and(|search| search.is_snapshot_read);
        if !is_read && call.round.is_none() {
            self.locks.wait_open(call.chunk.chunk, transaction).await;
        }

        let local = self.local_chunk(call.version, call.chunk).await?;
        let chunk = call.chunk;
        let successor_search = call.successor_search.take();
        let mut response = if is_read {
            wire::LockResponse { is_locked: true, ..Default::default() }
        } else {
            self.lock_keeping_priority(&local, call).await?
        };

        if response.is_locked
            && let Some(search) = search
        {
            let mut found = Box::pin(self.search_keys(&local, transaction, &search, bytes_max)).await?;
            if search.locks_rows && !is_read {
                found.has_locked_rows =
                    Box::pin(self.lock_found_rows(&local, transaction, mark, &search, &found)).await?;
            }
            response.found = Some(found);
        }
        if response.is_locked
            && let Some((search, snapshot)) = successor_search
        {
            let searching = self.search_successors(&local, chunk, transaction, snapshot, &search, bytes_max);
            response.successors = Some(Box::pin(searching).await?);
        }
        Ok(response)
    }

    async fn lock_keeping_priority(&self, local: &LocalChunk, call: LockCall) -> Result<wire::LockResponse, Rejection> {
        let queue_entry = call.queue_entry;
        let answer = self.lock_in_queue_order(local, call).await;
        match &answer {
            Err(Rejection::Conflict(_)) => self.lock_queue.keep(queue_entry),
            Ok(response) if !response.changed.is_empty() => self.lock_queue.keep(queue_entry),
            _ => self.lock_queue.give_up(queue_entry),
        }
        answer
    }

    async fn lock_in_queue_order(
        &self,
        local: &LocalChunk,
        mut call: LockCall,
    ) -> Result<wire::LockResponse, Rejection> {
        let chunk = call.chunk;
        let transaction = call.transaction;
        if let Some(id) = call.portion {
            let (wanted, rows) = self.pending.locks((transaction, chunk.chunk, id))?;
            call.wanted = RequestedLocks { mark: call.wanted.mark, ..wanted };
            call.rows = rows;
        }

        let deadline = Instant::now() + call.wait;
        // The write intents are awaited first: their transactions may need further locks to finish.
        let mut locked = if call.awaits_intents {
            self.wait_for_intents(local, transaction, deadline).await?
        } else {
            LockAttempt::Yes
        };
        if locked == LockAttempt::Yes {
            locked = self.acquire(local, &call, deadline).await?;
        }
        if let LockAttempt::Busy(holders) = locked {
            let holders = holders.into_iter().map(Into::into).collect();
            return Ok(wire::LockResponse { is_locked: false, holders, ..Default::default() });
        }

        // The wait may have ended because this node has lost the chunk, and its locks with it.
        let view = self.cluster.catalog.current();
        if view.chunk(chunk.chunk).is_some_and(|known| known.primary != self.node) {
            return Err(Rejection::NotPrimary { chunk: chunk.chunk, known: view.version() });
        }

        let changed = find_changed(local, &call).await?;
        let mut response = self.report_changed(&call, &changed)?;
        if let Some(id) = call.portion {
            let shed = self.pending.shed((transaction, chunk.chunk, id), &changed)?;
            response.changed = pack_hashes(shed.hashes);
            response.shed_rows = shed.rows.into();
        }
        if call.wants_time_max {
            response.time_max = Some(time_max(local, chunk).await?);
        }
        Ok(response)
    }

    /// Answers a granted request. Changed rows give back all their locks: the holder of a row's new version may ask for
    /// its keys, while this transaction waits for that version (R57).
    fn report_changed(&self, call: &LockCall, changed: &[u128]) -> Result<wire::LockResponse, Rejection> {
        let mut response = wire::LockResponse { is_locked: true, ..Default::default() };
        if changed.is_empty() {
            return Ok(response);
        }

        let rows = call.rows.as_ref().and_then(|(rows, _)| rows.hashes.as_deref()).unwrap_or_default();
        let locks = call.wanted.of_changed_rows(rows, changed);
        self.locks.release_added(call.chunk.chunk, call.transaction, call.wanted.mark, &locks);
        if !call.reports_changed {
            return Err(row_changed());
        }

        response.changed = pack_hashes(changed.iter().copied());
        Ok(response)
    }

    async fn acquire(&self, local: &LocalChunk, call: &LockCall, deadline: Instant) -> Result<LockAttempt, Rejection> {
        let LockCall { chunk: ChunkRef { chunk, .. }, transaction, ref wanted, has_locks, queue_entry, .. } = *call;
        if call.round.is_some() {
            let is_free = || {
                !self.lock_queue.is_preceded(queue_entry)
                    && self.locks.try_acquire(chunk, transaction, wanted, call.round)
            };
            if has_locks && !self.locks.holds(chunk, transaction) {
                return Err(lost_locks());
            }
            return Ok(if is_free() { LockAttempt::Yes } else { LockAttempt::Busy(Vec::new()) });
        }

        let mut waiter = self.locks.waiter(transaction);
        if queue_entry.priority == 0 {
            return waiter.acquire(chunk, wanted, has_locks, deadline).await;
        }
        loop {
            // The statements that are ahead in the queue would yield to this one's claim.
            if self.lock_queue.is_preceded(queue_entry) {
                waiter.leave();
                self.lock_queue.wait_for(queue_entry, deadline).await;
            }
            let locked = waiter.acquire_in_turn(chunk, wanted, has_locks, deadline).await?;
            if locked == LockAttempt::Yes || Instant::now() >= deadline {
                return Ok(locked);
            }

            self.lock_queue.give_up(queue_entry);
            waiter.wait_for_holders(deadline).await;
            if Instant::now() >= deadline {
                return Ok(locked);
            }

            self.lock_queue.keep(queue_entry);
            // A lock on a version that is gone would only keep the other writers from learning that.
            if !call.reports_changed
                && self.locks.is_free(chunk, transaction, wanted)
                && !find_changed(local, call).await?.is_empty()
            {
                return Err(row_changed());
            }
        }
    }

    /// Takes the locks of a write that is a whole transaction, if they are free and it is first in the lock queue.
    pub(crate) fn lock_for(
        &self,
        write: &ReplicaWrite,
        wanted: &RequestedLocks,
        queue_entry: LockQueueEntry,
    ) -> Option<ReleaseGuard> {
        if self.lock_queue.is_preceded(queue_entry) {
            return None;
        }
        if !self.locks.try_acquire(write.chunk, write.transaction, wanted, None) {
            return None;
        }
        self.lock_queue.give_up(queue_entry);
        Some(ReleaseGuard(Arc::clone(&self.locks), write.transaction))
    }

    /// Waits for the other transactions that have a write intent in the chunk now. Inserts into a table without keys
    /// hold no locks, but a schema change must see their rows (R17).
    async fn wait_for_intents(
        &self,
        local: &LocalChunk,
        own: TransactionId,
        deadline: Instant,
    ) -> Result<LockAttempt, Rejection> {
        let with_intents = || async {
            let intents =
                local.shard.call(ShardLane::Write, |shard: Shard| async move { Ok(shard.open_intents()) }).await?;
            let others =
                intents.into_iter().filter(|intent| intent.chunk == local.chunk.id && intent.transaction != own);
            Ok::<Vec<_>, Rejection>(others.map(|intent| intent.transaction).collect())
        };

        let mut awaited = with_intents().await?;
        while !awaited.is_empty() {
            if Instant::now() >= deadline {
                return Ok(LockAttempt::Busy(awaited));
            }
            let _waiting = self.locks.note_wait(own, awaited.clone());
            tokio::time::sleep(INTENTS_PAUSE).await;
            let left = with_intents().await?;
            awaited.retain(|transaction| left.contains(transaction));
        }
        Ok(LockAttempt::Yes)
    }

    /// Waits for other transactions' locks on the rows that a write deletes. Only a write that is a whole transaction
    /// needs this: any other has locked its rows before.
    pub(crate) async fn wait_for_rows(&self, write: &ReplicaWrite) -> Result<(), Rejection> {
        let Some(deleted) = &write.deleted else { return Ok(()) };
        let exclusive = deleted.hashes.iter().flatten().map(|hash| *hash as u64).collect();
        let wanted = RequestedLocks { exclusive, all: deleted.hashes.is_none(), ..RequestedLocks::default() };
        let deadline = Instant::now() + ROWS_WAIT;
        match self.locks.wait_free(write.chunk, write.transaction, &wanted, deadline).await {
            LockAttempt::Yes => Ok(()),
            LockAttempt::Busy(_) => Err(Rejection::Conflict("rows are locked by another transaction".to_owned())),
        }
    }

    pub(crate) fn unlock(&self, transactions: impl IntoIterator<Item = TransactionId>) {
        transactions.into_iter().for_each(|transaction| self.locks.release(transaction));
    }

    /// Releases the locks of transactions whose gateway is silent (R13). A transaction with an undecided write intent
    /// keeps its locks: its commit record may be on its way, and its keys would then exist twice (R21).
    pub(crate) fn unlock_silent(&self, with_intents: &HashSet<TransactionId>, now: Instant) {
        let silent = self.locks.holders().into_iter().filter(|(id, since)| self.renewals.is_silent(*id, *since, now));
        self.unlock(silent.map(|(transaction, _)| transaction).filter(|id| !with_intents.contains(id)));
    }

    pub(crate) fn waits(&self) -> wire::WaitsResponse {
        let wait = |(waiter, holders): (TransactionId, Vec<TransactionId>)| wire::Wait {
            waiter: Some(waiter.into()),
            holders: holders.into_iter().map(Into::into).collect(),
        };
        wire::WaitsResponse { waits: self.locks.waits().into_iter().map(wait).collect() }
    }
}

/// The hashes of the call's rows that another transaction has changed since their snapshot.
async fn find_changed(local: &LocalChunk, call: &LockCall) -> Result<Vec<u128>, Rejection> {
    let Some((rows, snapshot)) = call.rows.clone() else { return Ok(Vec::new()) };
    let ChunkRef { chunk, epoch } = call.chunk;
    let transaction = call.transaction;

    let find = move |shard: Shard| async move { shard.find_changed(chunk, epoch, transaction, snapshot, &rows) };
    local.shard.call(ShardLane::Write, find).await
}

fn row_changed() -> Rejection {
    Rejection::Conflict("a row was changed by a concurrent statement".to_owned())
}

/// A time that no row of the chunk exceeds. Gateways ask for it while some node has release 0.2.0.
async fn time_max(local: &LocalChunk, ChunkRef { chunk, epoch }: ChunkRef) -> Result<i64, Rejection> {
    local.shard.call(ShardLane::Write, move |shard: Shard| async move { shard.time_max(chunk, epoch) }).await
}
