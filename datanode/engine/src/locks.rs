//! The table of locks: which transaction holds which, and which ones wait for them. Nothing blocks here.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Instant;

use meridian_proto::key_hash::PrehashedState;
use meridian_proto::{ChunkId, TransactionId};

/// Hashes that one transaction may lock on a node, some 100 MB. Then it locks whole chunks, which blocks other writers.
const HASHES_MAX: usize = 1 << 23;
/// Hashes in one chunk that never become a lock on the chunk. So a long COPY does not block a table that it refers to.
const FEW_HASHES: usize = 4096;
/// Hashes of one transaction that enter the chunks' common tables, some 10 MB. Each is removed singly at the release,
/// which stops the node's other writers. Further hashes go into the transaction's own sets.
const COMMON_HASHES_MAX: usize = 1 << 17;
/// The hash that an insert without keys shares, so that a lock on the whole chunk waits for it.
const NO_KEY: u64 = 0;

/// The locks that a transaction asks for in one chunk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestedLocks {
    /// Hashes that no other transaction may have locked in any way.
    pub exclusive: Vec<u64>,
    /// Hashes on which other transactions may have shared locks, too.
    pub shared: Vec<u64>,
    pub all: bool,
}

#[derive(Default)]
pub struct LockTable {
    chunks: HashMap<ChunkId, ChunkLocks>,
    holders: HashMap<TransactionId, LockOwner>,
    waits: HashMap<TransactionId, Vec<TransactionId>>,
    presumed: HashSet<(ChunkId, TransactionId)>,
}

struct LockOwner {
    since: Instant,
    /// Number of hashes that were granted, in all chunks.
    granted: usize,
    chunks: Vec<ChunkId>,
}

#[derive(Default)]
struct ChunkLocks {
    /// The common table of exclusive locks. A request probes it once for each hash, however many writers there are.
    owners: HashMap<u64, TransactionId, PrehashedState>,
    grants: BTreeMap<TransactionId, Grants>,
    /// The other locks, which a request tests for each of their holders.
    own_sets: BTreeMap<TransactionId, OwnSets>,
}

/// The account of one transaction in one chunk.
#[derive(Default)]
struct Grants {
    /// The hashes that were added to the common table.
    common: Vec<u64>,
    count: usize,
    revocable: Option<RevocableGrant>,
}

/// The locks that a transaction's last request in a chunk has added.
struct RevocableGrant {
    /// `None` unless the request was part of a parallel round.
    round: Option<u64>,
    added: RequestedLocks,
    is_first: bool,
}

#[derive(Default)]
struct OwnSets {
    exclusive: HashSet<u64, PrehashedState>,
    shared: HashSet<u64, PrehashedState>,
    all: bool,
}

impl OwnSets {
    fn blocks(&self, wanted: &RequestedLocks) -> bool {
        self.all
            || wanted.exclusive.iter().any(|hash| self.exclusive.contains(hash) || self.shared.contains(hash))
            || wanted.shared.iter().any(|hash| self.exclusive.contains(hash))
    }
}

impl RequestedLocks {
    fn count(&self) -> usize {
        self.exclusive.len() + self.shared.len()
    }
}

impl ChunkLocks {
    fn has_all(&self, transaction: TransactionId) -> bool {
        self.own_sets.get(&transaction).is_some_and(|sets| sets.all)
    }

    /// Adds hashes that no other transaction holds. Returns those that are new.
    fn add(&mut self, transaction: TransactionId, wanted: &RequestedLocks, is_common: bool) -> RequestedLocks {
        let mut added = wanted.clone();
        // No key has this hash, so the mere grant is enough: a lock on the whole chunk waits for it.
        added
            .shared
            .retain(|hash| *hash != NO_KEY && self.own_sets.entry(transaction).or_default().shared.insert(*hash));
        if is_common {
            self.owners.reserve(added.exclusive.len());
            added.exclusive.retain(|hash| self.owners.insert(*hash, transaction).is_none());
            self.grants.entry(transaction).or_default().common.extend(&added.exclusive);
        } else {
            let sets = self.own_sets.entry(transaction).or_default();
            added.exclusive.retain(|hash| !self.owners.contains_key(hash) && sets.exclusive.insert(*hash));
        }
        added
    }

    fn remove_common(&mut self, transaction: TransactionId, hashes: &[u64]) {
        for hash in hashes {
            // A revoked hash may have another owner by now.
            if let Entry::Occupied(owner) = self.owners.entry(*hash)
                && *owner.get() == transaction
            {
                owner.remove();
            }
        }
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
        wanted: &RequestedLocks,
        now: Instant,
    ) -> Result<(), Vec<TransactionId>> {
        self.acquire_in_round(chunk, transaction, wanted, None, now)
    }

    /// Like [`Self::acquire`]. With a round, the new locks can be revoked, and so never become one of the whole chunk.
    pub fn acquire_in_round(
        &mut self,
        chunk: ChunkId,
        transaction: TransactionId,
        wanted: &RequestedLocks,
        round: Option<u64>,
        now: Instant,
    ) -> Result<(), Vec<TransactionId>> {
        let had_all = self.chunks.get(&chunk).is_some_and(|locks| locks.has_all(transaction));
        let takes_all = !had_all && (wanted.all || self.is_too_much(chunk, transaction, wanted));
        if takes_all && round.is_some() {
            return Err(Vec::new());
        }
        self.check_all(chunk, transaction, wanted, takes_all)?;
        if had_all || *wanted == RequestedLocks::default() {
            return Ok(());
        }
        let holder =
            self.holders.entry(transaction).or_insert(LockOwner { since: now, granted: 0, chunks: Vec::new() });
        let locks = self.chunks.entry(chunk).or_default();
        let is_first = !locks.grants.contains_key(&transaction);
        holder.chunks.extend(is_first.then_some(chunk));
        if takes_all {
            *locks = ChunkLocks::default();
            locks.grants.insert(transaction, Grants::default());
            locks.own_sets.insert(transaction, OwnSets { all: true, ..OwnSets::default() });
            return Ok(());
        }
        let has_own_set = locks.own_sets.get(&transaction).is_some_and(|sets| !sets.exclusive.is_empty());
        let added =
            locks.add(transaction, wanted, !has_own_set && holder.granted + wanted.count() <= COMMON_HASHES_MAX);
        let grants = locks.grants.entry(transaction).or_default();
        holder.granted += added.count();
        grants.count += added.count();
        grants.revocable = Some(RevocableGrant { round, added, is_first });
        Ok(())
    }

    /// Releases the locks that a round has added. A later request may rely on them, and so makes them final.
    pub fn revoke(&mut self, chunk: ChunkId, transaction: TransactionId, round: u64) {
        let Some(locks) = self.chunks.get_mut(&chunk) else { return };
        let Some(grants) = locks.grants.get_mut(&transaction) else { return };
        let Some(RevocableGrant { added, is_first, .. }) = grants.revocable.take_if(|last| last.round == Some(round))
        else {
            return;
        };
        grants.count -= added.count();
        self.holders.entry(transaction).and_modify(|holder| holder.granted -= added.count());
        if is_first {
            return self.release_in(chunk, transaction);
        }
        locks.remove_common(transaction, &added.exclusive);
        if let Some(sets) = locks.own_sets.get_mut(&transaction) {
            for (set, hashes) in [(&mut sets.exclusive, added.exclusive), (&mut sets.shared, added.shared)] {
                for hash in hashes {
                    set.remove(&hash);
                }
            }
        }
    }

    /// Releases those of these exclusive locks that the transaction's last request in the chunk has added.
    pub fn release_added(&mut self, chunk: ChunkId, transaction: TransactionId, hashes: &HashSet<u64>) {
        let Some(locks) = self.chunks.get_mut(&chunk) else { return };
        let Some(Grants { count, revocable: Some(last), .. }) = locks.grants.get_mut(&transaction) else { return };

        let released: Vec<u64> = last.added.exclusive.extract_if(.., |hash| hashes.contains(hash)).collect();
        *count -= released.len();
        self.holders.entry(transaction).and_modify(|holder| holder.granted -= released.len());

        locks.remove_common(transaction, &released);
        if let Some(sets) = locks.own_sets.get_mut(&transaction) {
            for hash in &released {
                sets.exclusive.remove(hash);
            }
        }
    }

    /// Checks that no other transaction holds a conflicting lock.
    pub fn check(
        &self,
        chunk: ChunkId,
        transaction: TransactionId,
        wanted: &RequestedLocks,
    ) -> Result<(), Vec<TransactionId>> {
        self.check_all(chunk, transaction, wanted, wanted.all)
    }

    fn check_all(
        &self,
        chunk: ChunkId,
        transaction: TransactionId,
        wanted: &RequestedLocks,
        takes_all: bool,
    ) -> Result<(), Vec<TransactionId>> {
        let of_chunk = self.presumed.iter().filter(|(presumed, holder)| *presumed == chunk && *holder != transaction);
        // A presumed lock stands for unknown keys and rows. An insert without keys conflicts with none of them.
        let names_rows = takes_all || !wanted.exclusive.is_empty() || wanted.shared.iter().any(|hash| *hash != NO_KEY);
        let mut holders: BTreeSet<TransactionId> = of_chunk.filter(|_| names_rows).map(|(_, holder)| *holder).collect();
        match self.chunks.get(&chunk).filter(|locks| locks.grants.keys().any(|holder| *holder != transaction)) {
            None => {}
            Some(locks) if takes_all => holders.extend(locks.grants.keys()),
            Some(locks) => {
                holders.extend(wanted.exclusive.iter().chain(&wanted.shared).filter_map(|hash| locks.owners.get(hash)));
                let others = locks.own_sets.iter().filter(|(holder, _)| **holder != transaction);
                holders.extend(others.filter(|(_, sets)| sets.blocks(wanted)).map(|(holder, _)| *holder));
            }
        }
        holders.remove(&transaction);
        if holders.is_empty() { Ok(()) } else { Err(holders.into_iter().collect()) }
    }

    fn is_too_much(&self, chunk: ChunkId, transaction: TransactionId, wanted: &RequestedLocks) -> bool {
        let held = || {
            self.chunks.get(&chunk).and_then(|locks| locks.grants.get(&transaction)).map_or(0, |grants| grants.count)
        };
        let granted = self.holders.get(&transaction).map_or(0, |holder| holder.granted);
        let more = wanted.count();
        more > 0 && granted + more > HASHES_MAX && held() + more > FEW_HASHES
    }

    /// Releases all locks of a transaction. Returns whether it had any.
    pub fn release(&mut self, transaction: TransactionId) -> bool {
        let Some(holder) = self.holders.remove(&transaction) else { return false };
        holder.chunks.into_iter().for_each(|chunk| self.release_in(chunk, transaction));
        true
    }

    fn release_in(&mut self, chunk: ChunkId, transaction: TransactionId) {
        let Some(locks) = self.chunks.get_mut(&chunk) else { return };
        let Some(grants) = locks.grants.remove(&transaction) else { return };
        if locks.grants.is_empty() {
            self.chunks.remove(&chunk);
            return;
        }
        locks.own_sets.remove(&transaction);
        locks.remove_common(transaction, &grants.common);
    }

    pub fn holders(&self) -> Vec<(TransactionId, Instant)> {
        self.holders.iter().map(|(transaction, holder)| (*transaction, holder.since)).collect()
    }

    /// Whether the transaction holds a lock in the chunk.
    pub fn holds(&self, chunk: ChunkId, transaction: TransactionId) -> bool {
        self.chunks.get(&chunk).is_some_and(|locks| locks.grants.contains_key(&transaction))
    }

    /// Whether any transaction holds a lock in the chunk.
    pub fn is_locked(&self, chunk: ChunkId) -> bool {
        self.chunks.contains_key(&chunk)
    }

    /// The time of the transaction's first lock.
    pub fn holder_since(&self, transaction: TransactionId) -> Option<Instant> {
        self.holders.get(&transaction).map(|holder| holder.since)
    }

    pub fn holders_in(&self, chunk: ChunkId) -> impl Iterator<Item = TransactionId> {
        self.chunks.get(&chunk).into_iter().flat_map(|locks| locks.grants.keys().copied())
    }

    /// The time at which the oldest holder of a lock in the chunk got its first lock.
    pub fn locked_since(&self, chunk: ChunkId) -> Option<Instant> {
        self.holders_in(chunk).filter_map(|holder| self.holder_since(holder)).min()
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

    /// Drops the presumed lock of a write intent. Returns whether there was one.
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

    fn exclusive(hashes: &[u64]) -> RequestedLocks {
        RequestedLocks { exclusive: hashes.to_vec(), ..RequestedLocks::default() }
    }

    fn shared(hashes: &[u64]) -> RequestedLocks {
        RequestedLocks { shared: hashes.to_vec(), ..RequestedLocks::default() }
    }

    #[test]
    fn conflicting_locks_block() {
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
    fn shared_locks_are_compatible() {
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
    fn a_revoked_round_keeps_the_locks_from_before_it() {
        for earlier_count in [1, COMMON_HASHES_MAX as u64 + 1] {
            let mut table = LockTable::default();
            let earlier: Vec<u64> = (1..=earlier_count).map(|hash| hash.wrapping_mul(0x9e37_79b9_7f4a_7c15)).collect();
            table.acquire(CHUNK, id(1), &exclusive(&earlier), now()).unwrap();
            table.acquire_in_round(CHUNK, id(1), &exclusive(&[earlier[0], 2]), Some(1), now()).unwrap();
            assert_eq!(table.check(CHUNK, id(2), &exclusive(&[2])), Err(vec![id(1)]));
            table.revoke(CHUNK, id(1), 1);
            assert_eq!(table.acquire(CHUNK, id(2), &exclusive(&[2]), now()), Ok(()));
            assert_eq!(table.check(CHUNK, id(2), &exclusive(&earlier[..1])), Err(vec![id(1)]));
            table.release(id(1));
            assert_eq!(table.check(CHUNK, id(3), &exclusive(&[earlier[0], 2])), Err(vec![id(2)]));
        }
    }

    #[test]
    fn a_late_revocation_releases_nothing() {
        let mut table = LockTable::default();
        table.acquire_in_round(CHUNK, id(1), &exclusive(&[1]), Some(1), now()).unwrap();
        table.acquire(CHUNK, id(1), &exclusive(&[1]), now()).unwrap();
        table.revoke(CHUNK, id(1), 1);
        table.acquire_in_round(CHUNK, id(1), &exclusive(&[2]), Some(2), now()).unwrap();
        table.revoke(CHUNK, id(1), 1);
        assert!([1, 2].iter().all(|hash| table.check(CHUNK, id(2), &exclusive(&[*hash])).is_err()));
    }

    #[test]
    fn many_locks_escalate_to_a_chunk_lock() {
        let mut table = LockTable::default();
        let many: Vec<u64> = (0..=HASHES_MAX as u64).collect();
        assert_eq!(table.acquire(CHUNK, id(2), &exclusive(&[u64::MAX]), now()), Ok(()));
        assert_eq!(table.acquire(CHUNK, id(1), &exclusive(&many), now()), Err(vec![id(2)]));
        table.release(id(2));
        assert_eq!(table.acquire(CHUNK, id(1), &exclusive(&many), now()), Ok(()));
        assert_eq!(table.chunks[&CHUNK].grants[&id(1)].count, 0);
        assert_eq!(table.acquire(CHUNK, id(2), &shared(&[u64::MAX]), now()), Err(vec![id(1)]));
        table.release(id(1));
        assert_eq!(table.acquire(CHUNK, id(2), &shared(&[u64::MAX]), now()), Ok(()));
    }

    #[test]
    fn intents_lock_their_chunk_after_a_restart() {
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
