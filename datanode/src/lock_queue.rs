//! The lock queue of a row's writers (R21). A writer that has waited finds the row changed, and runs its statement
//! again. Meanwhile its place stays reserved: later statements wait a moment before they try for the lock.
//!
//! A reservation expires, and is never held during a wait for a lock, so it can cause no deadlock.

use std::time::Duration;

use meridian_proto::ChunkId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

/// Longest reservation of a place. Its statement comes back or releases it, unless it waits for something else.
const RESERVATION_MAX: Duration = Duration::from_millis(250);

/// A statement's place among the writers of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockQueueEntry {
    pub chunk: ChunkId,
    /// Hash of the row's key; 0 for any row of the chunk.
    pub row_key: u64,
    /// Rank in the queue, the lowest first. 0 reserves no place.
    pub priority: u64,
}

#[derive(Default)]
pub struct LockQueue {
    /// The reserved places, each with its expiry.
    reservations: Mutex<Vec<(LockQueueEntry, Instant)>>,
    given_up: Notify,
}

impl LockQueueEntry {
    fn precedes(self, other: Self) -> bool {
        let may_share_row = self.row_key == other.row_key || self.row_key == 0 || other.row_key == 0;
        self.chunk == other.chunk && may_share_row && self.priority < other.priority
    }

    fn is_of(self, other: Self) -> bool {
        (self.chunk, self.priority) == (other.chunk, other.priority)
    }
}

impl LockQueue {
    pub fn keep(&self, entry: LockQueueEntry) {
        let now = Instant::now();
        let mut kept = self.lock();
        kept.retain(|(other, end)| *end > now && !other.is_of(entry));
        if entry.priority > 0 {
            kept.push((entry, now + RESERVATION_MAX));
        }
    }

    pub fn give_up(&self, entry: LockQueueEntry) {
        if self.lock().extract_if(.., |(other, _)| other.is_of(entry)).count() > 0 {
            self.given_up.notify_waiters();
        }
    }

    /// Whether an earlier place is reserved.
    pub fn is_preceded(&self, entry: LockQueueEntry) -> bool {
        self.lock().iter().any(|(other, end)| other.precedes(entry) && *end > Instant::now())
    }

    /// Waits until no earlier place is reserved. Renewed reservations cannot make the wait endless.
    pub async fn wait_for(&self, entry: LockQueueEntry, deadline: Instant) {
        let deadline = deadline.min(Instant::now() + 2 * RESERVATION_MAX);
        loop {
            let given_up = self.given_up.notified();
            let end = self.lock().iter().filter(|(other, _)| other.precedes(entry)).map(|(_, end)| *end).max();
            let Some(end) = end.map(|end| end.min(deadline)).filter(|end| *end > Instant::now()) else { return };
            self.keep(entry);
            // The expiry of earlier reservations is a reason to look again, too.
            let _ = tokio::time::timeout_at(end, given_up).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(LockQueueEntry, Instant)>> {
        self.reservations.lock()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn queue_entry(row_key: u64, priority: u64) -> LockQueueEntry {
        LockQueueEntry { chunk: ChunkId(1), row_key, priority }
    }

    #[test]
    fn a_reservation_delays_only_later_writers_of_its_row() {
        let precedes = |other| queue_entry(7, 5).precedes(other);
        assert!(precedes(queue_entry(7, 6)) && precedes(queue_entry(0, 6)));
        assert!(!precedes(queue_entry(7, 4)) && !precedes(queue_entry(8, 6)) && !precedes(queue_entry(7, 0)));
        assert!(!precedes(LockQueueEntry { chunk: ChunkId(2), ..queue_entry(7, 6) }));
    }

    #[tokio::test]
    async fn a_reservation_ends_by_release_or_expiry() {
        let queue = LockQueue::default();
        queue.keep(queue_entry(7, 5));
        queue.give_up(queue_entry(7, 5));
        assert!(queue.wait_for(queue_entry(7, 6), Instant::now() + 9 * RESERVATION_MAX).now_or_never().is_some());
        let started = Instant::now();
        queue.keep(queue_entry(7, 5));
        queue.wait_for(queue_entry(7, 6), Instant::now() + 9 * RESERVATION_MAX).await;
        assert!(started.elapsed() >= RESERVATION_MAX);
    }
}
