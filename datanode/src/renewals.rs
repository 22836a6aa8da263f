//! The latest renewal of each transaction by its gateway (R13). Kept in memory only: after a restart every gateway has
//! the whole time again.

use std::collections::HashMap;
use std::time::Duration;

use meridian_proto::{ChunkId, TransactionId};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Time without a renewal after which a transaction is aborted. Gateways renew every two seconds.
pub const SILENCE_MAX: Duration = Duration::from_secs(6);

#[derive(Default)]
pub struct RenewalTracker(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    renewed_at: HashMap<TransactionId, Instant>,
    /// Time of the first question for each transaction that its commit record's chunk does not know.
    unknown: HashMap<(ChunkId, TransactionId), Instant>,
}

impl RenewalTracker {
    pub fn renew(&self, transaction: TransactionId, now: Instant) {
        self.lock().renewed_at.insert(transaction, now);
    }

    /// Notes that a commit record's chunk was asked for a transaction that it does not know.
    pub fn note_unknown(&self, record_chunk: ChunkId, transaction: TransactionId, now: Instant) {
        self.lock().unknown.entry((record_chunk, transaction)).or_insert(now);
    }

    /// Whether the transaction's gateway has been silent for too long. `since`: when the transaction was first seen.
    pub fn is_silent(&self, transaction: TransactionId, since: Instant, now: Instant) -> bool {
        let heard = self.lock().renewed_at.get(&transaction).copied();
        now - heard.map_or(since, |heard| heard.max(since)) >= SILENCE_MAX
    }

    /// Removes and returns the unknown transactions that were not renewed since the first question. Old renewals are
    /// dropped, too.
    pub fn take_unknown(&self, now: Instant) -> Vec<(ChunkId, TransactionId)> {
        let mut inner = self.lock();
        inner.renewed_at.retain(|_, renewed_at| now - *renewed_at < SILENCE_MAX);
        let Inner { renewed_at, unknown } = &mut *inner;
        let mut silent = Vec::new();
        unknown.retain(|(record_chunk, transaction), since| {
            let is_waiting = now - *since < SILENCE_MAX || renewed_at.contains_key(transaction);
            if !is_waiting {
                silent.push((*record_chunk, *transaction));
            }
            is_waiting
        });
        silent
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use meridian_proto::{ProducerId, Sequence};

    use super::*;

    #[test]
    fn transactions_expire_only_after_the_full_timeout() {
        let (renewals, start) = (RenewalTracker::default(), Instant::now());
        let id = |sequence| TransactionId { producer: ProducerId(1), sequence: Sequence(sequence) };
        assert!(!renewals.is_silent(id(1), start, start));
        assert!(renewals.is_silent(id(1), start, start + SILENCE_MAX));
        renewals.renew(id(1), start + SILENCE_MAX / 2);
        assert!(!renewals.is_silent(id(1), start, start + SILENCE_MAX));
        assert!(renewals.is_silent(id(1), start, start + SILENCE_MAX * 2));

        renewals.note_unknown(ChunkId(7), id(1), start);
        renewals.note_unknown(ChunkId(7), id(2), start);
        renewals.renew(id(1), start + SILENCE_MAX / 2);
        assert_eq!(renewals.take_unknown(start + SILENCE_MAX), [(ChunkId(7), id(2))]);
        assert_eq!(renewals.take_unknown(start + SILENCE_MAX * 2), [(ChunkId(7), id(1))]);
        assert_eq!(renewals.take_unknown(start + SILENCE_MAX * 3), []);
    }
}
