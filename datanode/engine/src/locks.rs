//! The table of locks: which transaction holds which, and which ones wait for them. Nothing blocks here.

use std::collections::{HashMap, HashSet};
use std::time::Instant;

use meridian_proto::{ChunkId, TransactionId};

/// Most hashes that one transaction locks in a chunk. With more it locks the whole chunk.
const HASHES_MAX: usize = 1 << 18;

/// The locks that a transaction asks for in one chunk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    /// Hashes that no other transaction may have locked in any way.
    pub exclusive: Vec<u64>,
    /// Hashes on which other transactions may have shared locks, too.
    pub shared: Vec<u64>,
    pub all: bool,
}

#[derive(Default)]
pub struct LockTable {
    chunks: HashMap<ChunkId, ChunkLocks>,
    since: HashMap<TransactionId, Instant>,
    waits: HashMap<TransactionId, Vec<TransactionId>>,
    presumed: HashSet<(ChunkId, TransactionId)>,
}

#[derive(Default)]
struct ChunkLocks {
    by_hash: HashMap<u64, Lock>,
    held: HashMap<TransactionId, Vec<u64>>,
    whole: Option<TransactionId>,
}

enum Lock {
    Exclusive(TransactionId),
    Shared(Vec<TransactionId>),
}

impl Lock {
    fn holders(&self) -> &[TransactionId] {
        match self {
            Self::Exclusive(holder) => std::slice::from_ref(holder),
            Self::Shared(holders) => holders,
        }
    }
}

impl ChunkLocks {
    /// Other transactions whose locks conflict with `wanted`.
    fn in_the_way(&self, transaction: TransactionId, wanted: &Wanted, takes_all: bool) -> Vec<TransactionId> {
        let mut found: Vec<TransactionId> = self.whole.into_iter().collect();
        if takes_all {
            found.extend(self.held.keys());
        }
        let exclusive = wanted.exclusive.iter().filter_map(|hash| self.by_hash.get(hash));
        found.extend(exclusive.flat_map(Lock::holders));
        for hash in &wanted.shared {
            if let Some(Lock::Exclusive(holder)) = self.by_hash.get(hash) {
                found.push(*holder);
            }
        }
        found.retain(|holder| *holder != transaction);
        found.sort_unstable();
        found.dedup();
        found
    }

    fn take(&mut self, transaction: TransactionId, wanted: &Wanted) {
        let held = self.held.entry(transaction).or_default();
        for hash in &wanted.exclusive {
            if !matches!(self.by_hash.insert(*hash, Lock::Exclusive(transaction)), Some(Lock::Exclusive(_))) {
                held.push(*hash);
            }
        }
        for hash in &wanted.shared {
            match self.by_hash.entry(*hash).or_insert_with(|| Lock::Shared(Vec::new())) {
                Lock::Shared(holders) if !holders.contains(&transaction) => {
                    holders.push(transaction);
                    held.push(*hash);
                }
                // A shared lock is included in the exclusive lock that the transaction has already.
                Lock::Shared(_) | Lock::Exclusive(_) => {}
            }
        }
    }

    fn release(&mut self, transaction: TransactionId) {
        if self.whole == Some(transaction) {
            self.whole = None;
        }
        for hash in self.held.remove(&transaction).unwrap_or_default() {
            let is_free = match self.by_hash.get_mut(&hash) {
                Some(Lock::Shared(holders)) => {
                    holders.retain(|holder| *holder != transaction);
                    holders.is_empty()
                }
                Some(Lock::Exclusive(holder)) => *holder == transaction,
                None => false,
            };
            if is_free {
                self.by_hash.remove(&hash);
            }
        }
    }
}

impl LockTable {
    /// Whether the transaction holds any locks.
    pub fn knows(&self, transaction: TransactionId) -> bool {
        self.since.contains_key(&transaction)
    }

    /// Locks all that is wanted, or nothing. The error lists the transactions in the way.
    pub fn acquire(
        &mut self,
        chunk: ChunkId,
        transaction: TransactionId,
        wanted: &Wanted,
        now: Instant,
    ) -> Result<(), Vec<TransactionId>> {
        let takes_all = wanted.all || self.is_too_much(chunk, transaction, wanted);
        self.check_all(chunk, transaction, wanted, takes_all)?;
        if *wanted == Wanted::default() {
            return Ok(());
        }
        let locks = self.chunks.entry(chunk).or_default();
        if takes_all {
            // A lock on the whole chunk includes those on single hashes.
            locks.release(transaction);
            locks.whole = Some(transaction);
            locks.held.entry(transaction).or_default();
        } else if locks.whole != Some(transaction) {
            locks.take(transaction, wanted);
        }
        self.since.entry(transaction).or_insert(now);
        Ok(())
    }

    /// Checks that no other transaction holds a conflicting lock.
    pub fn check(&self, chunk: ChunkId, transaction: TransactionId, wanted: &Wanted) -> Result<(), Vec<TransactionId>> {
        self.check_all(chunk, transaction, wanted, wanted.all)
    }

    fn check_all(
        &self,
        chunk: ChunkId,
        transaction: TransactionId,
        wanted: &Wanted,
        takes_all: bool,
    ) -> Result<(), Vec<TransactionId>> {
        let of_chunk = self.presumed.iter().filter(|(presumed, holder)| *presumed == chunk && *holder != transaction);
        let mut holders: Vec<TransactionId> = of_chunk.map(|(_, holder)| *holder).collect();
        if let Some(locks) = self.chunks.get(&chunk) {
            holders.extend(locks.in_the_way(transaction, wanted, takes_all));
        }
        if holders.is_empty() { Ok(()) } else { Err(holders) }
    }

    fn is_too_much(&self, chunk: ChunkId, transaction: TransactionId, wanted: &Wanted) -> bool {
        let held = self.chunks.get(&chunk).and_then(|locks| locks.held.get(&transaction)).map_or(0, Vec::len);
        held + wanted.exclusive.len() + wanted.shared.len() > HASHES_MAX
    }

    /// Releases all locks of a transaction. Returns whether it had any.
    pub fn release(&mut self, transaction: TransactionId) -> bool {
        let had = self.since.remove(&transaction).is_some();
        if had {
            self.chunks.values_mut().for_each(|locks| locks.release(transaction));
            self.chunks.retain(|_, locks| !locks.held.is_empty());
        }
        had
    }

    pub fn holders(&self) -> Vec<(TransactionId, Instant)> {
        self.since.iter().map(|(transaction, since)| (*transaction, *since)).collect()
    }

    pub fn presume(&mut self, open: HashSet<(ChunkId, TransactionId)>) {
        self.presumed = open;
    }

    /// Drops the presumed locks whose stages are not in `open`. Returns whether there were any.
    pub fn keep_presumed(&mut self, open: &HashSet<(ChunkId, TransactionId)>) -> bool {
        let before = self.presumed.len();
        self.presumed.retain(|stage| open.contains(stage));
        self.presumed.len() < before
    }

    pub fn note_wait(&mut self, waiter: TransactionId, holders: Vec<TransactionId>) {
        self.waits.insert(waiter, holders);
    }

    pub fn end_wait(&mut self, waiter: TransactionId) {
        self.waits.remove(&waiter);
    }

    pub fn waits(&self) -> Vec<(TransactionId, Vec<TransactionId>)> {
        self.waits.iter().map(|(waiter, holders)| (*waiter, holders.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use meridian_proto::{ProducerId, Sequence};

    use super::*;
    use crate::pace::executor::now;

    const CHUNK: ChunkId = ChunkId(7);

    fn id(sequence: u64) -> TransactionId {
        TransactionId { producer: ProducerId(1), sequence: Sequence(sequence) }
    }

    fn exclusive(hashes: &[u64]) -> Wanted {
        Wanted { exclusive: hashes.to_vec(), ..Wanted::default() }
    }

    fn shared(hashes: &[u64]) -> Wanted {
        Wanted { shared: hashes.to_vec(), ..Wanted::default() }
    }

    #[test]
    fn what_one_has_locked_others_wait_for() {
        let mut table = LockTable::default();
        assert_eq!(table.acquire(CHUNK, id(1), &exclusive(&[1, 2]), now()), Ok(()));
        assert_eq!(table.acquire(CHUNK, id(1), &exclusive(&[2, 3]), now()), Ok(()), "its own");
        assert_eq!(table.acquire(CHUNK, id(2), &exclusive(&[3, 4]), now()), Err(vec![id(1)]));
        assert_eq!(table.acquire(CHUNK, id(2), &exclusive(&[4]), now()), Ok(()), "nothing was kept of the refused one");
        assert_eq!(table.acquire(ChunkId(8), id(2), &exclusive(&[1]), now()), Ok(()), "another chunk");
        assert!(table.release(id(1)));
        assert_eq!(table.acquire(CHUNK, id(2), &exclusive(&[1, 2, 3]), now()), Ok(()));
        assert!(!table.release(id(1)) && table.release(id(2)));
        assert!(table.chunks.is_empty());
    }

    #[test]
    fn shared_locks_stand_beside_one_another() {
        let mut table = LockTable::default();
        assert_eq!(table.acquire(CHUNK, id(1), &shared(&[1]), now()), Ok(()));
        assert_eq!(table.acquire(CHUNK, id(2), &shared(&[1]), now()), Ok(()));
        assert_eq!(table.acquire(CHUNK, id(1), &exclusive(&[1]), now()), Err(vec![id(2)]));
        table.release(id(2));
        assert_eq!(table.acquire(CHUNK, id(1), &exclusive(&[1]), now()), Ok(()), "from shared to exclusive");
        assert_eq!(table.acquire(CHUNK, id(2), &shared(&[1]), now()), Err(vec![id(1)]));
        table.release(id(1));
        assert_eq!(table.acquire(CHUNK, id(2), &exclusive(&[1]), now()), Ok(()));
    }

    #[test]
    fn many_locks_become_one_of_the_chunk() {
        let mut table = LockTable::default();
        let many: Vec<u64> = (0..=HASHES_MAX as u64).collect();
        assert_eq!(table.acquire(CHUNK, id(2), &exclusive(&[u64::MAX]), now()), Ok(()));
        assert_eq!(table.acquire(CHUNK, id(1), &exclusive(&many), now()), Err(vec![id(2)]));
        table.release(id(2));
        assert_eq!(table.acquire(CHUNK, id(1), &exclusive(&many), now()), Ok(()));
        assert!(table.chunks[&CHUNK].by_hash.is_empty());
        assert_eq!(table.acquire(CHUNK, id(2), &shared(&[u64::MAX]), now()), Err(vec![id(1)]));
        table.release(id(1));
        assert_eq!(table.acquire(CHUNK, id(2), &shared(&[u64::MAX]), now()), Ok(()));
    }

    #[test]
    fn what_a_restart_left_undecided_locks_its_chunk() {
        let mut table = LockTable::default();
        table.presume(HashSet::from([(CHUNK, id(1))]));
        assert_eq!(table.acquire(CHUNK, id(2), &exclusive(&[1]), now()), Err(vec![id(1)]));
        assert_eq!(table.acquire(CHUNK, id(1), &exclusive(&[1]), now()), Ok(()));
        assert!(table.keep_presumed(&HashSet::new()));
        table.release(id(1));
        assert_eq!(table.acquire(CHUNK, id(2), &exclusive(&[1]), now()), Ok(()));
    }
}
