//! The table of locks: which transaction holds which, and which ones wait for them. Nothing blocks here.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Instant;

use meridian_proto::key_hash::Prehashed;
use meridian_proto::{ChunkId, TransactionId};

/// Hashes that one transaction may lock on a node, some 100 MB. Then it locks whole chunks, which blocks other writers.
const HASHES_MAX: usize = 1 << 23;
/// Hashes in one chunk that never become a lock on the chunk. So a long COPY does not block a table that it refers to.
const FEW_HASHES: usize = 4096;
/// The hash that an insert without keys shares, so that a lock on the whole chunk waits for it.
const NO_KEY: u64 = 0;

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
    chunks: HashMap<ChunkId, BTreeMap<TransactionId, Held>>,
    holders: HashMap<TransactionId, Holder>,
    waits: HashMap<TransactionId, Vec<TransactionId>>,
    presumed: HashSet<(ChunkId, TransactionId)>,
}

struct Holder {
    since: Instant,
    /// Number of hashes that were granted, in all chunks.
    granted: usize,
}

/// The locks of one transaction in one chunk. Its own sets make their release cheap.
#[derive(Default)]
struct Held {
    exclusive: HashSet<u64, Prehashed>,
    shared: HashSet<u64, Prehashed>,
    all: bool,
}

impl Held {
    fn blocks(&self, wanted: &Wanted) -> bool {
        self.all
            || wanted.exclusive.iter().any(|hash| self.exclusive.contains(hash) || self.shared.contains(hash))
            || wanted.shared.iter().any(|hash| self.exclusive.contains(hash))
    }

    fn count(&self) -> usize {
        self.exclusive.len() + self.shared.len()
    }
}

impl LockTable {
    /// Whether the transaction holds any locks.
    pub fn knows(&self, transaction: TransactionId) -> bool {
        self.holders.contains_key(&transaction)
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
        let holder = self.holders.entry(transaction).or_insert(Holder { since: now, granted: 0 });
        let held = self.chunks.entry(chunk).or_default().entry(transaction).or_default();
        if takes_all {
            *held = Held { all: true, ..Held::default() };
        } else if !held.all {
            let before = held.count();
            held.exclusive.extend(&wanted.exclusive);
            held.shared.extend(&wanted.shared);
            holder.granted += held.count() - before;
        }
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
        // A presumed lock stands for unknown keys and rows. An insert without keys conflicts with none of them.
        let names_rows = takes_all || !wanted.exclusive.is_empty() || wanted.shared.iter().any(|hash| *hash != NO_KEY);
        let mut holders: Vec<TransactionId> = of_chunk.filter(|_| names_rows).map(|(_, holder)| *holder).collect();
        let others = self.chunks.get(&chunk).into_iter().flatten().filter(|(holder, _)| **holder != transaction);
        holders.extend(others.filter(|(_, held)| takes_all || held.blocks(wanted)).map(|(holder, _)| *holder));
        if holders.is_empty() { Ok(()) } else { Err(holders) }
    }

    fn is_too_much(&self, chunk: ChunkId, transaction: TransactionId, wanted: &Wanted) -> bool {
        let held = self.chunks.get(&chunk).and_then(|locks| locks.get(&transaction)).map_or(0, Held::count);
        let granted = self.holders.get(&transaction).map_or(0, |holder| holder.granted);
        let more = wanted.exclusive.len() + wanted.shared.len();
        more > 0 && granted + more > HASHES_MAX && held + more > FEW_HASHES
    }

    /// Releases all locks of a transaction. Returns whether it had any.
    pub fn release(&mut self, transaction: TransactionId) -> bool {
        let had = self.holders.remove(&transaction).is_some();
        if had {
            self.chunks.retain(|_, locks| {
                locks.remove(&transaction);
                !locks.is_empty()
            });
        }
        had
    }

    pub fn holders(&self) -> Vec<(TransactionId, Instant)> {
        self.holders.iter().map(|(transaction, holder)| (*transaction, holder.since)).collect()
    }

    /// Whether the transaction holds a lock in the chunk.
    pub fn holds(&self, chunk: ChunkId, transaction: TransactionId) -> bool {
        self.chunks.get(&chunk).is_some_and(|locks| locks.contains_key(&transaction))
    }

    /// Whether any transaction holds a lock in the chunk.
    pub fn is_locked(&self, chunk: ChunkId) -> bool {
        self.chunks.get(&chunk).is_some_and(|locks| !locks.is_empty())
    }

    /// Drops all locks of a chunk.
    pub fn forget_chunk(&mut self, chunk: ChunkId) {
        self.chunks.remove(&chunk);
        self.presumed.retain(|(presumed, _)| *presumed != chunk);
    }

    pub fn presume(&mut self, open: HashSet<(ChunkId, TransactionId)>) {
        self.presumed.extend(open);
    }

    pub fn presumed(&self) -> &HashSet<(ChunkId, TransactionId)> {
        &self.presumed
    }

    /// Drops the presumed lock of a stage. Returns whether there was one.
    pub fn release_presumed(&mut self, chunk: ChunkId, transaction: TransactionId) -> bool {
        self.presumed.remove(&(chunk, transaction))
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
        assert_eq!(table.chunks[&CHUNK][&id(1)].count(), 0);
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
        assert_eq!(table.acquire(CHUNK, id(2), &shared(&[NO_KEY]), now()), Ok(()));
        assert!(table.release_presumed(CHUNK, id(1)));
        table.release(id(1));
        assert_eq!(table.acquire(CHUNK, id(2), &exclusive(&[1]), now()), Ok(()));
    }
}
