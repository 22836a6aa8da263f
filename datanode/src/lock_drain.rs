//! Waits for the locks of chunks to end, so that the chunks can be handed over (R42). New transactions wait meanwhile,
//! so a chunk stays closed only as long as that is likely to leave it without locks.

use std::collections::HashMap;
use std::time::Duration;

use meridian_proto::ChunkId;
use tokio::time::{Instant, sleep};

use crate::locks::NodeLocks;

/// Time for which any round may close a chunk. It is enough for single statements.
const CLOSED_MIN: Duration = Duration::from_millis(60);
/// The limits for overlapping transactions. They leave time to promote a replica within one second.
const USUAL: DrainLimits = DrainLimits { closed: Duration::from_millis(500), lock_age: Duration::from_millis(700) };
/// The limits before a chunk is taken with its locks: a long wait is better than failed transactions.
const URGENT: DrainLimits = DrainLimits { closed: Duration::from_secs(4), lock_age: Duration::from_secs(5) };
/// Half of the time that the leader gives a primary to hand a chunk back.
const URGENT_AFTER: Duration = Duration::from_secs(5);
/// The last part of the drain time, which has room for one urgent round.
const URGENT_BEFORE_DEADLINE: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

struct DrainLimits {
    /// Longest time for which a round closes a chunk.
    closed: Duration,
    /// Age of a transaction's first lock from which a round no longer expects its end.
    lock_age: Duration,
}

/// The state that lasts through the rounds of one handover.
pub struct LockDrain {
    /// The start of each chunk's first round.
    first_rounds: HashMap<ChunkId, Instant>,
    /// The time at which a stopping node gives up.
    deadline: Option<Instant>,
}

impl LockDrain {
    pub fn new(deadline: Option<Instant>) -> Self {
        Self { first_rounds: HashMap::new(), deadline }
    }

    /// Watches chunks that are closed to new transactions. Each is either closed to all and passed to `on_unlocked`, or
    /// opened again. Returns the number of the latter.
    pub async fn round(&mut self, locks: &NodeLocks, chunks: &[ChunkId], on_unlocked: impl Fn(ChunkId)) -> usize {
        let started = Instant::now();
        let first_round = |chunk| self.first_rounds.get(chunk).copied().unwrap_or(started);
        self.first_rounds = chunks.iter().map(|chunk| (*chunk, first_round(chunk))).collect();
        let mut draining: HashMap<_, _> = chunks.iter().map(|chunk| (*chunk, started + CLOSED_MIN)).collect();
        let mut postponed_count = 0;
        loop {
            for chunk in locks.close_unlocked() {
                draining.remove(&chunk);
                on_unlocked(chunk);
            }
            let now = Instant::now();
            let has_expired = |chunk: &ChunkId, until: &mut Instant| {
                let Some(oldest_lock) = (*until <= now).then(|| locks.locked_since(*chunk)).flatten() else {
                    return false;
                };
                *until = self.closed_until(self.first_rounds[chunk], started, oldest_lock);
                *until <= now
            };
            let postponed: Vec<ChunkId> = draining.extract_if(has_expired).map(|(chunk, _)| chunk).collect();
            locks.open(&postponed);
            postponed_count += postponed.len();
            if draining.is_empty() {
                return postponed_count;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The time until which the round that began at `started` waits for a chunk's oldest lock.
    fn closed_until(&self, first_round: Instant, started: Instant, oldest_lock: Instant) -> Instant {
        // Nothing shows yet that transactions overlap: the chunk may be free when this one ends.
        if oldest_lock <= first_round {
            return started;
        }
        let is_urgent = started >= first_round + URGENT_AFTER
            || self.deadline.is_some_and(|end| started + URGENT_BEFORE_DEADLINE >= end);
        let limits = if is_urgent { URGENT } else { USUAL };
        let until = (started + limits.closed).min(oldest_lock + limits.lock_age);
        self.deadline.map_or(until, |end| until.min(end))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use futures::FutureExt;
    use meridian_proto::{ProducerId, Sequence, TransactionId};

    use super::*;
    use crate::locks::RequestedLocks;

    const BUSY: ChunkId = ChunkId(1);
    const IDLE: ChunkId = ChunkId(2);
    const HOLDER: TransactionId = TransactionId { producer: ProducerId(1), sequence: Sequence(1) };
    const NEWCOMER: TransactionId = TransactionId { producer: ProducerId(1), sequence: Sequence(2) };

    fn row(hash: u64) -> RequestedLocks {
        RequestedLocks { exclusive: vec![hash], ..Default::default() }
    }

    #[test]
    fn a_chunk_is_handed_over_after_the_sync_of_its_early_answers() {
        let locks = std::sync::Arc::new(NodeLocks::default());
        let pass = locks.allow_early_answer(BUSY).unwrap();
        let _closed = locks.close_to_newcomers(&[BUSY, IDLE]);
        assert!(locks.allow_early_answer(IDLE).is_none());
        assert_eq!(locks.close_unlocked(), [IDLE]);

        drop(pass);
        assert_eq!(locks.close_unlocked(), [BUSY]);
    }

    fn with_holder() -> NodeLocks {
        let locks = NodeLocks::default();
        assert!(locks.try_acquire(BUSY, HOLDER, &row(7), None));
        locks
    }

    /// The milliseconds that a round waits. The chunk's first round began at 1000.
    fn closed_ms(deadline: Option<u64>, started: u64, oldest_lock: u64) -> u128 {
        let origin = Instant::now();
        let at = |ms| origin + Duration::from_millis(ms);
        let until = LockDrain::new(deadline.map(at)).closed_until(at(1000), at(started), at(oldest_lock));
        (until - at(started)).as_millis()
    }

    #[test]
    fn long_transactions_do_not_prolong_a_round() {
        assert_eq!(closed_ms(None, 1200, 990), 0);
        assert_eq!(closed_ms(None, 3000, 2000), 0);
        assert_eq!(closed_ms(None, 9000, 2000), 0);
        assert_eq!(closed_ms(Some(3000), 2100, 990), 0);
    }

    #[test]
    fn rounds_exceed_half_a_second_only_as_a_last_resort() {
        assert_eq!(closed_ms(None, 5900, 5890), 500);
        assert_eq!(closed_ms(None, 5900, 5500), 300);
        assert_eq!(closed_ms(None, 6000, 5500), 4000);
        assert_eq!(closed_ms(Some(60_000), 6000, 5500), 4000);
        assert_eq!(closed_ms(Some(7500), 2400, 2390), 500);
        assert_eq!(closed_ms(Some(4000), 2500, 2390), 1500);
    }

    #[test]
    fn a_chunk_that_was_handed_over_grants_no_locks_and_keeps_no_waiters() {
        let locks = with_holder();
        let _closed = locks.close_to_newcomers(&[IDLE]);
        let mut waiter = Box::pin(locks.wait_open(IDLE, NEWCOMER));
        assert!((&mut waiter).now_or_never().is_none());
        locks.mark_handed_over(&locks.close_unlocked());
        assert!(waiter.now_or_never().is_some());
        assert!(!locks.try_acquire(IDLE, HOLDER, &row(7), None));
    }

    #[tokio::test]
    async fn a_new_lock_in_an_open_chunk_gives_no_access_to_a_closed_one() {
        let locks = with_holder();
        let _closed = locks.close_to_newcomers(&[BUSY]);
        sleep(POLL_INTERVAL).await;
        assert!(locks.try_acquire(IDLE, NEWCOMER, &row(8), None));
        assert!(!locks.try_acquire(BUSY, NEWCOMER, &row(8), None));
        assert!(locks.try_acquire(BUSY, HOLDER, &row(8), None));
    }

    #[tokio::test]
    async fn an_unlocked_chunk_does_not_wait_for_locked_ones() {
        let (locks, unlocked, mut drain) = (with_holder(), RefCell::new(Vec::new()), LockDrain::new(None));
        let _closed = locks.close_to_newcomers(&[BUSY, IDLE]);
        let on_unlocked = |chunk| {
            unlocked.borrow_mut().push(chunk);
            // The holder ends only after it has written to the other chunk at its new primary.
            locks.release(HOLDER);
        };
        assert_eq!(drain.round(&locks, &[BUSY, IDLE], on_unlocked).await, 0);
        assert_eq!(unlocked.take(), [IDLE, BUSY]);
    }

    #[tokio::test]
    async fn waiters_resume_as_soon_as_their_chunk_opens() {
        let locks = with_holder();
        let closed = locks.close_to_newcomers(&[BUSY, IDLE]);
        let [mut for_busy, mut for_idle] = [BUSY, IDLE].map(|chunk| Box::pin(locks.wait_open(chunk, NEWCOMER)));
        assert!((&mut for_busy).now_or_never().is_none());
        assert!(locks.wait_open(BUSY, HOLDER).now_or_never().is_some());
        assert_eq!(LockDrain::new(None).round(&locks, &[BUSY, IDLE], drop).await, 1);
        assert!(for_busy.now_or_never().is_some() && (&mut for_idle).now_or_never().is_none());
        drop(closed);
        assert!(for_idle.now_or_never().is_some());
    }
}
