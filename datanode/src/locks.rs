//! Locks of transactions on keys and rows, for the chunks that this node leads (R21). They are kept in memory only.
//! At a new primary, an undecided transaction therefore locks each chunk that it wrote to as a whole.

use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::row_locks::key_share_lock;
pub use meridian_engine::locks::{LockHashes, RequestedLocks};
use meridian_engine::locks::{LockTable, WaitId};
use meridian_engine::successors::RowHashes;
use meridian_proto::{ChunkId, Epoch, Rejection, TransactionId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

/// Longest time for which early answers delay a handover. Their sync takes far less, unless a replica hangs.
const EARLY_ANSWERS_WAIT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct NodeLocks {
    table: Mutex<LockTable>,
    /// Chunks that this node has led without a break since their locks were last dropped.
    led: Mutex<HashSet<ChunkId>>,
    released: Notify,
    /// Wakes the requests that yield to a claim (R59).
    claims_changed: Notify,
    /// For chunks whose keys are searched, a time that no row exceeds, with the epoch in which that holds (R46).
    /// Only a chunk's shard adds an entry.
    time_ceilings: Mutex<HashMap<ChunkId, (Epoch, i64)>>,
    /// Locked after `table`.
    closed: Mutex<HashMap<ChunkId, LockClosure>>,
    /// New transactions that the holders in closed chunks wait for. Locked after `closed`.
    admitted: Mutex<HashSet<TransactionId>>,
    /// The number of [`EarlyAnswerPass`]es of each chunk that has any. Locked after `closed`.
    early_answers: Mutex<HashMap<ChunkId, usize>>,
    opened: Notify,
}

/// The transactions that get no locks in a chunk, while the chunk is handed over (R42).
#[derive(Clone, Copy, PartialEq, Eq)]
enum LockClosure {
    /// Transactions that had no lock on this node at this time. The others may need further locks to end.
    ToNewcomers(std::time::Instant),
    ToAll,
    /// All, since the catalog has another primary, though the shard may not know yet. No request waits for this to end.
    HandedOver,
}

/// Opens all chunks when dropped, however their handover ends.
pub struct ClosedChunksGuard<'a>(&'a NodeLocks);

impl Drop for ClosedChunksGuard<'_> {
    fn drop(&mut self) {
        self.0.closed().clear();
        self.0.admitted().clear();
        self.0.opened.notify_waiters();
    }
}

/// The right to answer a write before its sync. A new primary could lack that write, so a handover waits for it (R86).
pub struct EarlyAnswerPass(Arc<NodeLocks>, ChunkId);

impl Drop for EarlyAnswerPass {
    fn drop(&mut self) {
        let mut counts = self.0.early_answers.lock();
        let count = counts.get_mut(&self.1).expect("a pass is counted");
        *count -= 1;
        if *count == 0 {
            counts.remove(&self.1);
        }
    }
}

/// Releases all locks of a transaction when dropped.
pub struct ReleaseGuard(pub Arc<NodeLocks>, pub TransactionId);

impl Drop for ReleaseGuard {
    fn drop(&mut self) {
        self.0.release(self.1);
    }
}

/// The result of an attempt to lock. `Busy` lists the transactions that hold conflicting locks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockAttempt {
    Yes,
    Busy(Vec<TransactionId>),
}

/// One request's wait for locks. It is listed from the first failed attempt until this is dropped.
pub struct LockWaiter<'a> {
    locks: &'a NodeLocks,
    transaction: TransactionId,
    id: Option<WaitId>,
}

/// The reason for which an attempt has got no locks.
enum Obstacle {
    Holders(Vec<TransactionId>),
    /// An earlier request claims them, at most until this time (R59).
    Claim(Instant),
}

impl LockWaiter<'_> {
    /// Locks all that is wanted, or nothing. Waits until `deadline` for conflicting locks, and for earlier requests.
    pub async fn acquire(
        &mut self,
        chunk: ChunkId,
        wanted: &RequestedLocks,
        has_locks: bool,
        deadline: Instant,
    ) -> Result<LockAttempt, Rejection> {
        loop {
            let attempt = self.acquire_in_turn(chunk, wanted, has_locks, deadline).await?;
            if attempt == LockAttempt::Yes || Instant::now() >= deadline {
                return Ok(attempt);
            }
            self.wait_for_holders(deadline).await;
        }
    }

    /// Like [`Self::acquire`], but waits only for claims. [`Self::wait_for_holders`] may follow.
    pub async fn acquire_in_turn(
        &mut self,
        chunk: ChunkId,
        wanted: &RequestedLocks,
        has_locks: bool,
        deadline: Instant,
    ) -> Result<LockAttempt, Rejection> {
        let locks = self.locks;
        loop {
            // Registered before the attempt, so that the end of a claim in between is not missed.
            let claims_changed = locks.claims_changed.notified();
            match self.attempt(chunk, wanted, has_locks, deadline)? {
                None => return Ok(LockAttempt::Yes),
                Some(Obstacle::Holders(holders)) => return Ok(LockAttempt::Busy(holders)),
                // The expiry of the claim is a reason to try again, too.
                Some(Obstacle::Claim(end)) => _ = tokio::time::timeout_at(end.min(deadline), claims_changed).await,
            }
        }
    }

    /// At its deadline a request passes all claims, so it fails only for locks that are held.
    fn attempt(
        &mut self,
        chunk: ChunkId,
        wanted: &RequestedLocks,
        has_locks: bool,
        deadline: Instant,
    ) -> Result<Option<Obstacle>, Rejection> {
        let locks = self.locks;
        let transaction = self.transaction;
        let mut table = locks.lock();
        if has_locks && !table.holds(chunk, transaction) {
            return Err(lost_locks());
        }
        if locks.is_closed(&table, chunk, transaction) {
            return Err(Rejection::Unavailable(format!("chunk {chunk} is being handed over")));
        }

        let now = Instant::now();
        let may_wait = now < deadline;
        if may_wait
            && let Some(end) = table.waits.claimed_until(chunk, transaction, wanted, self.id, now.into_std())
            && table.check(chunk, transaction, wanted).is_ok()
        {
            return Ok(Some(Obstacle::Claim(end.into())));
        }

        let Err(holders) = table.acquire(chunk, transaction, wanted, now.into_std()) else { return Ok(None) };
        if may_wait {
            self.note_holders(&mut table, holders.clone(), Some((chunk, wanted)));
        }
        Ok(Some(Obstacle::Holders(holders)))
    }

    fn note_holders(
        &mut self,
        table: &mut LockTable,
        holders: Vec<TransactionId>,
        claimed: Option<(ChunkId, &RequestedLocks)>,
    ) {
        match self.id {
            None => self.id = Some(table.waits.begin(self.transaction, holders, claimed)),
            Some(id) => {
                table.waits.renew(id, holders, Instant::now().into_std());
                self.locks.claims_changed.notify_waiters();
            }
        }
    }

    /// Waits until each holder that the last attempt has met has released locks, at most until `deadline`.
    pub async fn wait_for_holders(&self, deadline: Instant) {
        let Some(id) = self.id else { return };
        while Instant::now() < deadline {
            let released = self.locks.released.notified();
            if self.locks.lock().waits.is_due(id) {
                return;
            }
            // The loop tests the deadline.
            let _ = tokio::time::timeout_at(deadline, released).await;
        }
    }

    /// Ends the wait and its claim.
    pub fn leave(&mut self) {
        if let Some(id) = self.id.take() {
            self.locks.lock().waits.end(id);
            self.locks.claims_changed.notify_waiters();
        }
    }
}

impl Drop for LockWaiter<'_> {
    fn drop(&mut self) {
        self.leave();
    }
}

impl NodeLocks {
    pub fn waiter(&self, transaction: TransactionId) -> LockWaiter<'_> {
        LockWaiter { locks: self, transaction, id: None }
    }

    /// Locks all that is wanted if it is free and unclaimed now. The new locks of a `round` can be revoked.
    pub fn try_acquire(
        &self,
        chunk: ChunkId,
        transaction: TransactionId,
        wanted: &RequestedLocks,
        round: Option<u64>,
    ) -> bool {
        let mut table = self.lock();
        let now = std::time::Instant::now();
        !self.is_closed(&table, chunk, transaction)
            && table.waits.claimed_until(chunk, transaction, wanted, None, now).is_none()
            && table.acquire_in_round(chunk, transaction, wanted, round, now).is_ok()
    }

    pub fn revoke(&self, chunk: ChunkId, transaction: TransactionId, round: u64) {
        self.lock().revoke(chunk, transaction, round);
        self.released.notify_waiters();
    }

    /// See [`LockTable::release_added`].
    pub fn release_added(&self, chunk: ChunkId, transaction: TransactionId, mark: u64, hashes: &LockHashes) {
        self.lock().release_added(chunk, transaction, mark, hashes);
        self.released.notify_waiters();
    }

    /// See [`LockTable::release_marked`].
    pub fn release_marked(
        &self,
        chunk: ChunkId,
        transaction: TransactionId,
        marks: RangeInclusive<u64>,
        only: Option<&LockHashes>,
    ) {
        self.lock().release_marked(chunk, transaction, marks, only);
        self.released.notify_waiters();
    }

    /// See [`LockTable::pass_on_shares`].
    pub fn pass_on_shares(&self, chunk: ChunkId, replaced: &[(u64, u64)]) {
        self.lock().pass_on_shares(chunk, replaced);
    }

    pub fn has_other_sharers(&self, chunk: ChunkId, transaction: TransactionId) -> bool {
        self.lock().has_other_sharers(chunk, transaction)
    }

    /// Returns the rows that the transaction has not locked FOR KEY SHARE. Their table has no key.
    pub fn find_unshared(&self, chunk: ChunkId, transaction: TransactionId, mut rows: RowHashes) -> RowHashes {
        let table = self.lock();
        rows.retain(|row| !table.shares(chunk, transaction, key_share_lock(*row)));
        rows
    }

    pub fn holders_in(&self, chunk: ChunkId) -> Vec<TransactionId> {
        self.lock().holders_in(chunk).collect()
    }

    fn is_closed(&self, table: &LockTable, chunk: ChunkId, transaction: TransactionId) -> bool {
        self.closed().get(&chunk).is_some_and(|to| match to {
            LockClosure::ToNewcomers(closed_at) => {
                table.holder_since(transaction).is_none_or(|since| since > *closed_at)
                    && !self.admitted().contains(&transaction)
            }
            LockClosure::ToAll | LockClosure::HandedOver => true,
        })
    }

    /// Waits while the chunk is closed to the transaction. A gateway that polled could miss the pause between two
    /// rounds of a handover. The chunk may have another primary afterwards.
    pub async fn wait_open(&self, chunk: ChunkId, transaction: TransactionId) {
        loop {
            let opened = self.opened.notified();
            // The fast path leaves the table of locks alone.
            let is_draining = self.closed().get(&chunk).is_some_and(|to| *to != LockClosure::HandedOver);
            if !is_draining || !self.is_closed(&self.lock(), chunk, transaction) {
                return;
            }
            opened.await;
        }
    }

    /// Closes these chunks, and no others, to transactions that have no lock on this node now.
    pub fn close_to_newcomers(&self, chunks: &[ChunkId]) -> ClosedChunksGuard<'_> {
        // No lock may be granted between the reading of the clock and the closing.
        let _table = self.lock();
        let closure = LockClosure::ToNewcomers(std::time::Instant::now());
        *self.closed() = chunks.iter().map(|chunk| (*chunk, closure)).collect();
        ClosedChunksGuard(self)
    }

    /// Closes each draining chunk to all transactions once its locks have ended. Returns the newly closed chunks.
    pub fn close_unlocked(&self) -> Vec<ChunkId> {
        let table = self.lock();
        let mut closed = self.closed();

        let mut unlocked = Vec::new();
        for (chunk, closure) in closed.iter() {
            let LockClosure::ToNewcomers(since) = closure else { continue };
            let awaits_sync = since.elapsed() < EARLY_ANSWERS_WAIT && self.early_answers.lock().contains_key(chunk);
            if !awaits_sync && !table.is_locked(*chunk) {
                unlocked.push(*chunk);
            }
        }
        closed.extend(unlocked.iter().map(|chunk| (*chunk, LockClosure::ToAll)));
        unlocked
    }

    /// `None` while the chunk is being handed over.
    pub fn allow_early_answer(self: &Arc<Self>, chunk: ChunkId) -> Option<EarlyAnswerPass> {
        let closed = self.closed();
        if closed.contains_key(&chunk) {
            return None;
        }

        *self.early_answers.lock().entry(chunk).or_default() += 1;
        Some(EarlyAnswerPass(Arc::clone(self), chunk))
    }

    pub fn has_early_answers_in_closed_chunks(&self) -> bool {
        let closed = self.closed();
        self.early_answers.lock().keys().any(|chunk| closed.contains_key(chunk))
    }

    /// The transactions that keep closed chunks from being handed over.
    pub fn holders_in_closed_chunks(&self) -> Vec<TransactionId> {
        let table = self.lock();
        self.closed().keys().flat_map(|chunk| table.holders_in(*chunk)).collect()
    }

    /// Lets these transactions into the chunks that are closed to new ones.
    pub fn admit(&self, transactions: impl IntoIterator<Item = TransactionId>) {
        if transactions.into_iter().filter(|transaction| self.admitted().insert(*transaction)).count() > 0 {
            self.opened.notify_waiters();
        }
    }

    fn admitted(&self) -> MutexGuard<'_, HashSet<TransactionId>> {
        self.admitted.lock()
    }

    pub fn open(&self, chunks: &[ChunkId]) {
        if chunks.iter().filter_map(|chunk| self.closed().remove(chunk)).count() > 0 {
            self.opened.notify_waiters();
        }
    }

    /// Ends the waits for chunks that have another primary. They stay closed, since a lock granted now would be lost.
    pub fn mark_handed_over(&self, chunks: &[ChunkId]) {
        self.closed().extend(chunks.iter().map(|chunk| (*chunk, LockClosure::HandedOver)));
        self.opened.notify_waiters();
    }

    pub fn locked_since(&self, chunk: ChunkId) -> Option<Instant> {
        self.lock().locked_since(chunk).map(Instant::from)
    }

    fn closed(&self) -> MutexGuard<'_, HashMap<ChunkId, LockClosure>> {
        self.closed.lock()
    }

    /// Whether no other transaction holds a conflicting lock.
    pub fn is_free(&self, chunk: ChunkId, transaction: TransactionId, wanted: &RequestedLocks) -> bool {
        self.lock().check(chunk, transaction, wanted).is_ok()
    }

    /// Waits until none of these hashes is locked by another transaction.
    pub async fn wait_free(
        &self,
        chunk: ChunkId,
        transaction: TransactionId,
        wanted: &RequestedLocks,
        deadline: Instant,
    ) -> LockAttempt {
        let mut waiter = self.waiter(transaction);
        loop {
            {
                let mut table = self.lock();
                let Err(holders) = table.check(chunk, transaction, wanted) else { return LockAttempt::Yes };
                if Instant::now() >= deadline {
                    return LockAttempt::Busy(holders);
                }
                waiter.note_holders(&mut table, holders, None);
            }
            waiter.wait_for_holders(deadline).await;
        }
    }

    /// Shows the search for deadlocks a wait for something else than a lock, until the result is dropped.
    pub fn note_wait(&self, transaction: TransactionId, others: Vec<TransactionId>) -> LockWaiter<'_> {
        let mut waiter = self.waiter(transaction);
        waiter.note_holders(&mut self.lock(), others, None);
        waiter
    }

    pub fn release(&self, transaction: TransactionId) {
        if self.lock().release(transaction) {
            self.released.notify_waiters();
        }
    }

    /// Transactions with locks, and the time of the first.
    pub fn holders(&self) -> Vec<(TransactionId, Instant)> {
        self.lock().holders().into_iter().map(|(holder, since)| (holder, since.into())).collect()
    }

    pub fn holds(&self, chunk: ChunkId, transaction: TransactionId) -> bool {
        self.lock().holds(chunk, transaction)
    }

    /// Notes that this node leads the chunk. If another one did before, each write intent locks the whole chunk.
    pub fn lead(&self, chunk: ChunkId, intents: Vec<TransactionId>) {
        if self.led.lock().insert(chunk) {
            let mut table = self.lock();
            table.forget_chunk(chunk);
            table.presume(intents.into_iter().map(|transaction| (chunk, transaction)).collect());
            self.released.notify_waiters();
        }
    }

    /// Drops the locks of a chunk that this node no longer leads.
    pub fn resign(&self, chunk: ChunkId) {
        self.forget_time_ceiling(chunk);
        if self.led.lock().remove(&chunk) {
            self.lock().forget_chunk(chunk);
            self.released.notify_waiters();
        }
    }

    /// Whether all rows of the chunk are known to be older than `time`.
    pub fn is_above_time_ceiling(&self, chunk: ChunkId, epoch: Epoch, time: i64) -> bool {
        self.time_ceilings().get(&chunk).is_some_and(|(valid_in, ceiling)| *valid_in == epoch && time > *ceiling)
    }

    pub fn set_time_ceiling(&self, chunk: ChunkId, epoch: Epoch, time: i64) {
        self.time_ceilings().insert(chunk, (epoch, time));
    }

    pub fn forget_time_ceiling(&self, chunk: ChunkId) {
        self.time_ceilings().remove(&chunk);
    }

    fn time_ceilings(&self) -> MutexGuard<'_, HashMap<ChunkId, (Epoch, i64)>> {
        self.time_ceilings.lock()
    }

    pub fn presumed(&self) -> HashSet<(ChunkId, TransactionId)> {
        self.lock().presumed().clone()
    }

    /// Releases the presumed lock of a write intent that is decided.
    pub fn end_intent(&self, chunk: ChunkId, transaction: TransactionId) {
        if self.lock().release_presumed(chunk, transaction) {
            self.released.notify_waiters();
        }
    }

    /// The waiting transactions, each with the holders that it waits for.
    pub fn waits(&self) -> Vec<(TransactionId, Vec<TransactionId>)> {
        self.lock().waits.edges()
    }

    fn lock(&self) -> MutexGuard<'_, LockTable> {
        self.table.lock()
    }
}

pub fn lost_locks() -> Rejection {
    Rejection::Aborted("its locks were lost when a data node restarted or a chunk got another primary".to_owned())
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::Duration;

    use futures::FutureExt;
    use meridian_proto::{ProducerId, Sequence};

    use super::*;

    const CHUNK: ChunkId = ChunkId(1);

    fn id(sequence: u64) -> TransactionId {
        TransactionId { producer: ProducerId(1), sequence: Sequence(sequence) }
    }

    #[tokio::test]
    async fn a_request_that_yields_to_a_claim_goes_on_when_the_claim_expires() {
        let locks = NodeLocks::default();
        let deadline = Instant::now() + Duration::from_secs(3600);
        let shared = RequestedLocks { shared: vec![1], ..RequestedLocks::default() };
        let exclusive = RequestedLocks { exclusive: vec![1], ..RequestedLocks::default() };

        assert!(locks.try_acquire(CHUNK, id(1), &shared, None));
        let mut claimant = locks.waiter(id(2));
        let mut claiming = pin!(claimant.acquire(CHUNK, &exclusive, false, deadline));
        assert!(claiming.as_mut().now_or_never().is_none());

        assert!(locks.try_acquire(CHUNK, id(3), &shared, None));
        locks.release(id(1));
        let overtaken_at = Instant::now();
        assert!(claiming.as_mut().now_or_never().is_none());

        // Nothing is released, so only the claim's timer can wake this request.
        let mut latecomer = locks.waiter(id(4));
        let granted = tokio::time::timeout(Duration::from_secs(60), latecomer.acquire(CHUNK, &shared, false, deadline));
        assert_eq!(granted.await.unwrap().unwrap(), LockAttempt::Yes);
        assert!(overtaken_at.elapsed() >= Duration::from_millis(250));
    }
}
