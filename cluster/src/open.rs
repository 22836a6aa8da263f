//! The open transactions of one gateway. They tell which sequences are resolved everywhere (R10), and which commit
//! records' chunks must hear that the gateway is alive (R13).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use meridian_proto::ChunkId;
use tokio::time::Instant;

/// Age from which an open transaction is named in each write. Without that, its sequence would hold back the low-water
/// mark for all later ones.
const NAMED_AFTER: Duration = Duration::from_secs(1);
/// Most transactions that a write names. Each takes eight bytes in every record of rows.
const NAMED_MAX: usize = 64;

#[derive(Debug)]
pub struct OpenTransactions(Mutex<Inner>);

#[derive(Debug)]
struct Inner {
    next: u64,
    by_sequence: BTreeMap<u64, Entry>,
}

#[derive(Clone, Debug)]
struct Entry {
    since: Instant,
    /// The commit record's chunk, until it has decided.
    record_chunk: Option<ChunkId>,
    /// Chunks in which the transaction holds locks.
    locks: BTreeSet<ChunkId>,
}

/// Every sequence below `low_water` is resolved, except those in `open`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenSequences {
    pub low_water: u64,
    pub open: Vec<u64>,
}

impl Default for OpenTransactions {
    fn default() -> Self {
        Self(Mutex::new(Inner { next: 1, by_sequence: BTreeMap::new() }))
    }
}

impl OpenTransactions {
    /// The next sequence. It is opened under the same lock; otherwise another thread's low-water mark could pass it.
    pub fn begin(&self, now: Instant) -> u64 {
        let mut inner = self.lock();
        let sequence = inner.next;
        inner.next += 1;
        inner.by_sequence.insert(sequence, Entry { since: now, record_chunk: None, locks: BTreeSet::new() });
        sequence
    }

    pub fn open_sequences(&self, now: Instant) -> OpenSequences {
        let inner = self.lock();
        let mut open = Vec::new();
        for (sequence, entry) in &inner.by_sequence {
            if open.len() == NAMED_MAX || now - entry.since < NAMED_AFTER {
                return OpenSequences { low_water: *sequence, open };
            }
            open.push(*sequence);
        }
        OpenSequences { low_water: inner.next, open }
    }

    /// Notes that the transaction has a write intent, and which chunk gets its commit record.
    pub fn note_record_chunk(&self, sequence: u64, record_chunk: ChunkId) {
        if let Some(entry) = self.lock().by_sequence.get_mut(&sequence) {
            entry.record_chunk = Some(record_chunk);
        }
    }

    /// Notes that the transaction holds locks in the chunk, or is about to ask for them.
    pub fn note_locks(&self, sequence: u64, chunk: ChunkId) {
        if let Some(entry) = self.lock().by_sequence.get_mut(&sequence) {
            entry.locks.insert(chunk);
        }
    }

    /// Stops the renewals: the commit record's chunk has decided, or will decide without the gateway.
    pub fn forget_record_chunk(&self, sequence: u64) {
        if let Some(entry) = self.lock().by_sequence.get_mut(&sequence) {
            entry.record_chunk = None;
            entry.locks.clear();
        }
    }

    /// Notes that every participant has logged the outcome.
    pub fn note_resolved(&self, sequence: u64) {
        self.lock().by_sequence.remove(&sequence);
    }

    /// Undecided transactions with the chunks that must hear from the gateway: those with commit records or locks.
    pub fn undecided(&self) -> Vec<(u64, ChunkId)> {
        let inner = self.lock();
        let mut found = Vec::new();
        for (sequence, entry) in &inner.by_sequence {
            let chunks: BTreeSet<ChunkId> = entry.record_chunk.iter().chain(&entry.locks).copied().collect();
            found.extend(chunks.into_iter().map(|chunk| (*sequence, chunk)));
        }
        found
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_transaction_does_not_hold_back_others() {
        let (open, now) = (OpenTransactions::default(), Instant::now());
        let idle = open.begin(now);
        let done = open.begin(now);
        open.note_resolved(done);
        assert_eq!(
            open.open_sequences(now),
            OpenSequences { low_water: idle, open: vec![] },
            "a short one is waited for"
        );
        let later = now + NAMED_AFTER;
        let fresh = open.begin(later);
        assert_eq!(open.open_sequences(later), OpenSequences { low_water: fresh, open: vec![idle] });
        open.note_resolved(fresh);
        assert_eq!(open.open_sequences(later), OpenSequences { low_water: fresh + 1, open: vec![idle] });
        open.note_resolved(idle);
        assert_eq!(open.open_sequences(later), OpenSequences { low_water: fresh + 1, open: vec![] });
    }

    #[test]
    fn open_transaction_list_is_bounded() {
        let (open, now) = (OpenTransactions::default(), Instant::now());
        (0..NAMED_MAX + 2).for_each(|_| assert!(open.begin(now) > 0));
        let marks = open.open_sequences(now + NAMED_AFTER);
        assert_eq!((marks.low_water, marks.open.len()), (NAMED_MAX as u64 + 1, NAMED_MAX));
    }

    #[test]
    fn only_undecided_transactions_are_renewed() {
        let (open, now) = (OpenTransactions::default(), Instant::now());
        let (first, second) = (open.begin(now), open.begin(now));
        open.note_record_chunk(first, ChunkId(7));
        open.note_record_chunk(second, ChunkId(8));
        open.forget_record_chunk(second);
        assert_eq!(open.undecided(), [(first, ChunkId(7))]);
    }
}
