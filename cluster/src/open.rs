//! The open transactions of one gateway. They tell which sequences are resolved everywhere (R10), and which commit
//! records' chunks must hear that the gateway is alive (R13).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meridian_proto::{ChunkId, Epoch};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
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

#[derive(Debug)]
struct Entry {
    since: Instant,
    /// The commit record's chunk, until it has decided.
    record_chunk: Option<ChunkId>,
    /// Chunks that may have a write intent.
    participants: Vec<ChunkId>,
    /// Chunks in which the transaction holds locks. Those that its commit has yet to confirm are watched, and have the
    /// epoch of their grant or last check.
    locks: BTreeMap<ChunkId, Option<Epoch>>,
    has_lost_locks: bool,
    /// A channel that closes when the transaction is resolved.
    resolution: Option<oneshot::Sender<()>>,
}

/// The chunks that a transaction with lost locks must free.
#[derive(Debug)]
pub struct UsedChunks {
    pub record_chunk: ChunkId,
    pub participants: Vec<ChunkId>,
    pub locked: BTreeSet<ChunkId>,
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
        let entry = Entry {
            since: now,
            record_chunk: None,
            participants: Vec::new(),
            locks: BTreeMap::new(),
            has_lost_locks: false,
            resolution: None,
        };
        inner.by_sequence.insert(sequence, entry);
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

    /// Notes the transaction's first write intent in a chunk.
    pub fn note_participant(&self, sequence: u64, chunk: ChunkId) {
        if let Some(entry) = self.lock().by_sequence.get_mut(&sequence) {
            entry.participants.push(chunk);
        }
    }

    /// Notes that the transaction holds locks in the chunk, or is about to ask for them.
    pub fn note_locks(&self, sequence: u64, chunk: ChunkId) {
        if let Some(entry) = self.lock().by_sequence.get_mut(&sequence) {
            entry.locks.entry(chunk).or_default();
        }
    }

    /// Watches the locks that a chunk has granted in an epoch. `None`: their loss is harmless.
    pub fn watch_locks(&self, sequence: u64, chunk: ChunkId, epoch: Option<Epoch>) {
        if let Some(entry) = self.lock().by_sequence.get_mut(&sequence) {
            entry.locks.insert(chunk, epoch);
        }
    }

    /// Leaves the locks to the commit, which survives their loss once it has confirmed them.
    pub fn unwatch_locks(&self, sequence: u64) {
        if let Some(entry) = self.lock().by_sequence.get_mut(&sequence) {
            entry.locks.values_mut().for_each(|epoch| *epoch = None);
        }
    }

    /// The watched locks of transactions with write intents, once for each new epoch of their chunk.
    pub fn take_stale_locks(&self, epoch_of: impl Fn(ChunkId) -> Option<Epoch>) -> Vec<(u64, ChunkId)> {
        let mut stale = Vec::new();
        for (sequence, entry) in self.lock().by_sequence.iter_mut().filter(|(_, entry)| entry.record_chunk.is_some()) {
            for (chunk, checked_in) in &mut entry.locks {
                if checked_in.is_some() && *checked_in < epoch_of(*chunk) {
                    *checked_in = epoch_of(*chunk);
                    stale.push((*sequence, *chunk));
                }
            }
        }
        stale
    }

    /// Makes watched locks stale again, after a check without an answer.
    pub fn recheck_locks(&self, sequence: u64, chunk: ChunkId) {
        let mut inner = self.lock();
        if let Some(Some(epoch)) = inner.by_sequence.get_mut(&sequence).and_then(|entry| entry.locks.get_mut(&chunk)) {
            *epoch = Epoch(0);
        }
    }

    /// If the locks are still watched, stops the renewals and forbids the commit.
    pub fn note_locks_lost(&self, sequence: u64, chunk: ChunkId) -> Option<UsedChunks> {
        let mut inner = self.lock();
        let entry = inner.by_sequence.get_mut(&sequence)?;
        entry.locks.get(&chunk)?.as_ref()?;
        entry.has_lost_locks = true;
        Some(UsedChunks {
            record_chunk: entry.record_chunk.take()?,
            participants: std::mem::take(&mut entry.participants),
            locked: std::mem::take(&mut entry.locks).into_keys().collect(),
        })
    }

    pub fn has_lost_locks(&self, sequence: u64) -> bool {
        self.lock().by_sequence.get(&sequence).is_some_and(|entry| entry.has_lost_locks)
    }

    /// Stops the renewals: the commit record's chunk has decided, or will decide without the gateway.
    pub fn forget_record_chunk(&self, sequence: u64) {
        if let Some(entry) = self.lock().by_sequence.get_mut(&sequence) {
            entry.record_chunk = None;
            entry.locks.clear();
        }
    }

    /// A channel that closes once every participant has logged the outcome.
    pub fn watch_resolution(&self, sequence: u64) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        if let Some(entry) = self.lock().by_sequence.get_mut(&sequence) {
            entry.resolution = Some(sender);
        }
        receiver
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
            let chunks: BTreeSet<ChunkId> = entry.record_chunk.iter().chain(entry.locks.keys()).copied().collect();
            found.extend(chunks.into_iter().map(|chunk| (*sequence, chunk)));
        }
        found
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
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
    fn locks_are_checked_once_an_epoch_until_the_commit_begins() {
        let (open, chunk) = (OpenTransactions::default(), ChunkId(7));
        let [idle, committing] = [(); 2].map(|()| open.begin(Instant::now()));
        for sequence in [idle, committing] {
            open.note_record_chunk(sequence, chunk);
            open.watch_locks(sequence, chunk, Some(Epoch(1)));
        }
        let stale = |epoch| open.take_stale_locks(|_| Some(Epoch(epoch)));
        assert_eq!(stale(1), []);
        assert_eq!(stale(2), [(idle, chunk), (committing, chunk)]);
        assert_eq!(stale(2), []);
        open.unwatch_locks(committing);
        open.recheck_locks(idle, chunk);
        open.recheck_locks(committing, chunk);
        assert_eq!(stale(2), [(idle, chunk)]);
        assert_eq!([idle, committing].map(|sequence| open.note_locks_lost(sequence, chunk).is_some()), [true, false]);
        assert_eq!(open.undecided(), [(committing, chunk)]);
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
