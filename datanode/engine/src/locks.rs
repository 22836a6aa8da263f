//! The table of locks: which transaction holds which, and which ones wait for them. Nothing blocks here.

mod request;
mod grants;
mod waits;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::RangeInclusive;
use std::time::Instant;

use meridian_proto::key_hash::PrehashedState;
use meridian_proto::{ChunkId, TransactionId};

use self::grants::{GrantPosition, GrantedLocks, LockLists};
use self::request::LockSets;
pub use self::request::{LockHashes, RequestedLocks};
pub use self::waits::{LockWaits, WaitId};

/// Hashes that one transaction may lock on a node, some 200 MB. Then it locks whole chunks, which blocks other writers.
const HASHES_MAX: usize = 1 << 23;
/// Hashes in one chunk that never become a lock on the chunk. So a long COPY does not block a table that it refers to.
const FEW_HASHES: usize = 4096;
/// Hashes of one transaction that enter the chunks' common tables, some 10 MB. Each is removed singly at the release,
/// which stops the node's other writers. Further hashes go into the transaction's own sets.
const COMMON_HASHES_MAX: usize = 1 << 17;
/// Fewest hashes of a request that are not entered into a table until another transaction comes to their chunk.
const DEFERRED_HASHES_MIN: usize = 1024;
/// Hashes of one transaction up to which that is done. Entering them all stops the node's other writers for some 50 ms.
const DEFERRED_HASHES_MAX: usize = 1 << 21;
/// The hash that an insert without keys shares, so that a lock on the whole chunk waits for it.
const NO_KEY: u64 = 0;

#[derive(Default)]
pub struct LockTable {
    chunks: HashMap<ChunkId, ChunkLocks>,
    holders: HashMap<TransactionId, LockOwner>,
    pub waits: LockWaits,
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
    grants: BTreeMap<TransactionId, GrantedLocks>,
    /// The other locks, which a request tests for each of their holders.
    own_sets: BTreeMap<TransactionId, LockSets>,
    /// The lock on the whole chunk, for as long as its round can revoke it.
    revocable_whole: Option<RevocableWhole>,
    /// Granted requests of the chunk's only holder that are in none of the tables and lists above, in their order. A
    /// bulk write mostly ends before anybody asks for one of its locks.
    deferred: Vec<(Grant, RequestedLocks)>,
}

/// The circumstances in which a request for hashes was granted.
#[derive(Clone, Copy)]
struct Grant {
    transaction: TransactionId,
    round: Option<u64>,
    /// Whether the transaction had no other lock in the chunk.
    is_first: bool,
    /// Whether the transaction had few enough hashes for the common tables.
    is_small: bool,
}

struct RevocableWhole {
    transaction: TransactionId,
    round: u64,
    /// Whether the transaction had no other lock in the chunk.
    is_first: bool,
}

impl ChunkLocks {
    fn has_all(&self, transaction: TransactionId) -> bool {
        self.own_sets.get(&transaction).is_some_and(|sets| sets.all)
    }

    fn has_others(&self, transaction: TransactionId) -> bool {
        self.grants.keys().any(|holder| *holder != transaction)
    }

    /// Adds hashes that no other transaction holds. Returns the number of those that are new.
    fn add(&mut self, grant: Grant, wanted: &RequestedLocks) -> usize {
        let transaction = grant.transaction;
        let has_own_set = self.own_sets.get(&transaction).is_some_and(|sets| !sets.exclusive.is_empty());
        let is_common = grant.is_small && !has_own_set;

        let granted = self.grants.entry(transaction).or_default();
        granted.begin_request(wanted.mark, grant.round, grant.is_first);
        let listed = &mut granted.locks;
        let earlier_count = listed.count();

        // No key has this hash, so the mere grant is enough: a lock on the whole chunk waits for it.
        for hash in wanted.shared.iter().copied().filter(|hash| *hash != NO_KEY) {
            if self.own_sets.entry(transaction).or_default().shared.insert(hash) {
                listed.shared.push(hash);
            }
        }

        if is_common {
            self.owners.reserve(wanted.exclusive.len());
            for hash in &wanted.exclusive {
                match self.owners.insert(*hash, transaction) {
                    None => listed.common.push(*hash),
                    Some(owner) => assert_eq!(owner, transaction, "an exclusive lock has one owner"),
                }
            }
        } else {
            let own = &mut self.own_sets.entry(transaction).or_default().exclusive;
            own.reserve(wanted.exclusive.len());
            let new = wanted.exclusive.iter().filter(|hash| !self.owners.contains_key(*hash) && own.insert(**hash));
            listed.exclusive.extend(new);
        }
        listed.count() - earlier_count
    }

    fn remove(&mut self, transaction: TransactionId, locks: &LockLists) {
        for hash in &locks.common {
            let owner = self.owners.remove(hash);
            assert_eq!(owner, Some(transaction), "a listed lock is held");
        }

        let Some(sets) = self.own_sets.get_mut(&transaction) else { return };
        for hash in &locks.exclusive {
            sets.exclusive.remove(hash);
        }
        for hash in &locks.shared {
            sets.shared.remove(hash);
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

    /// Like [`Self::acquire`]. With a round, the new locks can be revoked, so hashes never become a lock on the chunk.
    pub fn acquire_in_round(
        &mut self,
        chunk: ChunkId,
        transaction: TransactionId,
        wanted: &RequestedLocks,
        round: Option<u64>,
        now: Instant,
    ) -> Result<(), Vec<TransactionId>> {
        let is_deferred = self.may_defer(chunk, transaction, wanted);
        if !is_deferred {
            self.enter_deferred(chunk);
        }

        let had_all = self.chunks.get(&chunk).is_some_and(|locks| locks.has_all(transaction));
        let takes_all = !had_all && (wanted.all || self.is_too_much(chunk, transaction, wanted));
        if takes_all && !wanted.all && round.is_some() {
            return Err(Vec::new());
        }
        self.check_all(chunk, transaction, wanted, takes_all)?;
        if had_all && let Some(locks) = self.chunks.get_mut(&chunk) {
            // This request relies on the lock, so no revocation may take it any more.
            locks.revocable_whole = None;
        }
        if had_all || (wanted.count() == 0 && !wanted.all) {
            return Ok(());
        }
        let holder =
            self.holders.entry(transaction).or_insert(LockOwner { since: now, granted: 0, chunks: Vec::new() });
        let locks = self.chunks.entry(chunk).or_default();
        let is_first = !locks.grants.contains_key(&transaction);
        holder.chunks.extend(is_first.then_some(chunk));
        if takes_all && let Some(round) = round {
            // The earlier locks stay listed, since they must outlast a revocation. They are final now.
            locks.grants.entry(transaction).or_default().last = None;
            locks.own_sets.entry(transaction).or_default().all = true;
            locks.revocable_whole = Some(RevocableWhole { transaction, round, is_first });
            return Ok(());
        }
        if takes_all {
            *locks = ChunkLocks::default();
            locks.grants.insert(transaction, GrantedLocks::default());
            locks.own_sets.insert(transaction, LockSets { all: true, ..LockSets::default() });
            return Ok(());
        }

        let is_small = holder.granted + wanted.count() <= COMMON_HASHES_MAX;
        let grant = Grant { transaction, round, is_first, is_small };
        if is_deferred {
            locks.grants.entry(transaction).or_default();
            locks.deferred.push((grant, wanted.clone()));
            holder.granted += wanted.count();
        } else {
            holder.granted += locks.add(grant, wanted);
        }
        Ok(())
    }

    /// Whether a request can be granted without a look at its hashes, and is worth that.
    fn may_defer(&self, chunk: ChunkId, transaction: TransactionId, wanted: &RequestedLocks) -> bool {
        if wanted.all || !wanted.shared.is_empty() {
            return false;
        }

        let locks = self.chunks.get(&chunk);
        let is_bulk = wanted.count() >= DEFERRED_HASHES_MIN || locks.is_some_and(|locks| !locks.deferred.is_empty());
        if !is_bulk || locks.is_some_and(|locks| locks.has_others(transaction)) {
            return false;
        }

        let granted = self.holders.get(&transaction).map_or(0, |holder| holder.granted);
        granted + wanted.count() <= DEFERRED_HASHES_MAX
    }

    /// Adds a chunk's deferred requests as if they came now. This must precede any use of its exclusive hashes.
    fn enter_deferred(&mut self, chunk: ChunkId) {
        let Some(locks) = self.chunks.get_mut(&chunk) else { return };
        for (grant, wanted) in std::mem::take(&mut locks.deferred) {
            let repeated_count = wanted.count() - locks.add(grant, &wanted);
            self.holders.entry(grant.transaction).and_modify(|holder| holder.granted -= repeated_count);
        }
    }

    /// Releases the locks that a round has added. A later request may rely on them, and so makes them final.
    pub fn revoke(&mut self, chunk: ChunkId, transaction: TransactionId, round: u64) {
        self.enter_deferred(chunk);
        self.revoke_whole(chunk, transaction, round);

        let Some(last) = self.grants(chunk, transaction).and_then(|grants| grants.last) else { return };
        if last.round != Some(round) {
            return;
        }

        self.release_from(chunk, transaction, last.start, None);
        if last.is_first {
            self.release_in(chunk, transaction);
        }
    }

    fn revoke_whole(&mut self, chunk: ChunkId, transaction: TransactionId, round: u64) {
        let Some(locks) = self.chunks.get_mut(&chunk) else { return };
        let is_revoked = |whole: &mut RevocableWhole| whole.transaction == transaction && whole.round == round;
        let Some(whole) = locks.revocable_whole.take_if(is_revoked) else { return };

        locks.own_sets.entry(transaction).or_default().all = false;
        if whole.is_first {
            self.release_in(chunk, transaction);
        }
        self.waits.note_release(transaction);
    }

    /// Releases those of these locks that the transaction's last request in the chunk has added, unless that request
    /// has a later mark.
    pub fn release_added(&mut self, chunk: ChunkId, transaction: TransactionId, mark: u64, hashes: &LockHashes) {
        self.enter_deferred(chunk);
        let grants = self.grants(chunk, transaction).filter(|grants| grants.newest_mark() <= mark);
        let Some(last) = grants.and_then(|grants| grants.last) else { return };

        if let Some(grants) = self.release_from(chunk, transaction, last.start, Some(hashes)) {
            // The request's round may still revoke the other locks.
            grants.last = Some(last);
        }
    }

    /// Releases the locks that were added under some lock marks: those in `only`, or else all (R58). The call is late
    /// if a request under a later mark was granted. That request may rely on the locks, so they stay.
    pub fn release_marked(
        &mut self,
        chunk: ChunkId,
        transaction: TransactionId,
        marks: RangeInclusive<u64>,
        only: Option<&LockHashes>,
    ) {
        self.enter_deferred(chunk);
        let Some(grants) = self.grants(chunk, transaction) else { return };
        if grants.newest_mark() <= *marks.end()
            && let Some(start) = grants.position_of(*marks.start())
        {
            self.release_from(chunk, transaction, start, only);
        }
    }

    /// The transaction remains a holder in the chunk, so that its writes can tell a release from a loss (R21).
    fn release_from(
        &mut self,
        chunk: ChunkId,
        transaction: TransactionId,
        start: GrantPosition,
        only: Option<&LockHashes>,
    ) -> Option<&mut GrantedLocks> {
        let locks = self.chunks.get_mut(&chunk)?;
        let released = locks.grants.get_mut(&transaction)?.take_from(start, only);
        locks.remove(transaction, &released);

        self.holders.entry(transaction).and_modify(|holder| holder.granted -= released.count());
        self.waits.note_release(transaction);
        locks.grants.get_mut(&transaction)
    }

    fn grants(&self, chunk: ChunkId, transaction: TransactionId) -> Option<&GrantedLocks> {
        self.chunks.get(&chunk)?.grants.get(&transaction)
    }

    /// Gives the holders of shared locks on replaced rows the same locks on their new versions (R60). Each pair has the
    /// lock of an old version and that of its successor.
    pub fn pass_on_shares(&mut self, chunk: ChunkId, replaced: &[(u64, u64)]) {
        let Some(locks) = self.chunks.get_mut(&chunk) else { return };
        for sets in locks.own_sets.values_mut() {
            // One write may give a row the old values of the next, which must not pass the lock further.
            let inherited: Vec<(u64, u64)> =
                replaced.iter().filter_map(|(old, new)| Some((*new, sets.source_of_share(*old)?))).collect();
            for (new, source) in inherited {
                if sets.source_of_share(new).is_none() {
                    sets.inherited.insert(new, source);
                }
            }
        }
    }

    /// Whether another transaction than this one has a shared lock in the chunk.
    pub fn has_other_sharers(&self, chunk: ChunkId, transaction: TransactionId) -> bool {
        let Some(locks) = self.chunks.get(&chunk) else { return false };
        locks.own_sets.iter().any(|(holder, sets)| *holder != transaction && !sets.shared.is_empty())
    }

    /// Whether the transaction shares a hash, by a grant or by inheritance.
    pub fn shares(&self, chunk: ChunkId, transaction: TransactionId, hash: u64) -> bool {
        let sets = self.chunks.get(&chunk).and_then(|locks| locks.own_sets.get(&transaction));
        sets.is_some_and(|sets| sets.all || sets.source_of_share(hash).is_some())
    }

    /// Checks that no other transaction holds a conflicting lock.
    pub fn check(
        &mut self,
        chunk: ChunkId,
        transaction: TransactionId,
        wanted: &RequestedLocks,
    ) -> Result<(), Vec<TransactionId>> {
        if self.chunks.get(&chunk).is_some_and(|locks| locks.has_others(transaction)) {
            self.enter_deferred(chunk);
        }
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
        match self.chunks.get(&chunk).filter(|locks| locks.has_others(transaction)) {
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
        let held = || self.grants(chunk, transaction).map_or(0, |grants| grants.locks.count());
        let granted = self.holders.get(&transaction).map_or(0, |holder| holder.granted);
        let more = wanted.count();
        more > 0 && granted + more > HASHES_MAX && held() + more > FEW_HASHES
    }

    /// Releases all locks of a transaction. Returns whether it had any.
    pub fn release(&mut self, transaction: TransactionId) -> bool {
        let Some(holder) = self.holders.remove(&transaction) else { return false };
        holder.chunks.into_iter().for_each(|chunk| self.release_in(chunk, transaction));
        self.waits.note_release(transaction);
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
        locks.remove(transaction, &grants.locks);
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
        self.waits.make_all_due();
    }

    pub fn presume(&mut self, open: HashSet<(ChunkId, TransactionId)>) {
        self.presumed.extend(open);
    }

    pub fn presumed(&self) -> &HashSet<(ChunkId, TransactionId)> {
        &self.presumed
    }

    /// Drops the presumed lock of a write intent. Returns whether there was one.
    pub fn release_presumed(&mut self, chunk: ChunkId, transaction: TransactionId) -> bool {
        let was_presumed = self.presumed.remove(&(chunk, transaction));
        if was_presumed {
            self.waits.note_release(transaction);
        }
        was_presumed
    }
}

#[cfg(test)]
mod tests {
    use meridian_proto::{ProducerId, Sequence};
    use xxhash_rust::xxh3::xxh3_64;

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
    fn deferred_requests_act_like_entered_ones() {
        for seed in 0..100_u64 {
            let mut tables = [LockTable::default(), LockTable::default()];
            for step in 1..=12_u64 {
                let random = xxh3_64(&(seed * 100 + step).to_le_bytes());
                let pick = |shift: u32, count: u64| (random >> shift) % count;
                let hash = |number: u64| (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
                let start = pick(8, 4) * 512;
                let count = if pick(16, 4) == 0 { 1 } else { DEFERRED_HASHES_MIN as u64 };
                let hashes: Vec<u64> = (start..start + count).map(hash).collect();
                let wanted = RequestedLocks { mark: step, ..exclusive(&hashes) };

                let answers = tables.each_mut().map(|table| {
                    match pick(0, 12) {
                        0 => table.revoke(CHUNK, id(1), step - 1),
                        1 => table.release_marked(CHUNK, id(1), pick(24, step)..=step, None),
                        2 => table.release_added(CHUNK, id(1), step, &hashes.iter().copied().collect()),
                        3 => _ = table.release(id(1 + pick(24, 2))),
                        4 => return table.check(CHUNK, id(3), &wanted),
                        5 => return table.acquire(CHUNK, id(2), &wanted, now()),
                        _ => return table.acquire_in_round(CHUNK, id(1), &wanted, Some(step), now()),
                    }
                    Ok(())
                });
                assert_eq!(answers[0], answers[1], "step {step} of seed {seed}");
                tables[1].enter_deferred(CHUNK);
            }

            let held = tables.map(|mut table| {
                table.enter_deferred(CHUNK);
                let hashes = table.grants(CHUNK, id(1)).map(|grants| grants.locks.common.clone());
                (hashes, table.holders.get(&id(1)).map(|holder| holder.granted))
            });
            assert_eq!(held[0], held[1], "seed {seed}");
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

    fn is_free(table: &mut LockTable, hash: u64) -> bool {
        table.check(CHUNK, id(9), &exclusive(&[hash])).is_ok()
    }

    #[test]
    fn a_release_by_marks_keeps_the_earlier_locks_and_modes() {
        let mut table = LockTable::default();
        table.acquire(CHUNK, id(1), &RequestedLocks { mark: 1, ..shared(&[1]) }, now()).unwrap();
        table.acquire(CHUNK, id(1), &RequestedLocks { mark: 2, ..exclusive(&[1, 2, 3]) }, now()).unwrap();
        table.acquire(CHUNK, id(1), &RequestedLocks { mark: 3, ..exclusive(&[3, 4]) }, now()).unwrap();

        table.release_marked(CHUNK, id(1), 2..=2, None);
        assert!(!is_free(&mut table, 2), "the release is late");

        table.release_marked(CHUNK, id(1), 3..=3, Some(&[3, 4].into_iter().collect()));
        assert_eq!([1, 2, 3, 4].map(|hash| is_free(&mut table, hash)), [false, false, false, true]);

        table.release_marked(CHUNK, id(1), 2..=4, None);
        assert_eq!([1, 2, 3, 4].map(|hash| is_free(&mut table, hash)), [false, true, true, true]);
        assert_eq!(table.check(CHUNK, id(2), &shared(&[1])), Ok(()));
    }

    #[test]
    fn a_changed_row_gives_back_all_its_locks() {
        let mut table = LockTable::default();
        let wanted = RequestedLocks { per_row: 2, ..exclusive(&[1, 11, 2, 12]) };
        table.acquire(CHUNK, id(1), &wanted, now()).unwrap();

        table.release_added(CHUNK, id(1), 0, &wanted.of_changed_rows(&[1, 2], &[2]));
        assert_eq!([1, 11, 2, 12].map(|hash| is_free(&mut table, hash)), [false, false, true, true]);
    }

    #[test]
    fn an_overtaken_request_claims_its_locks_for_a_while() {
        let mut table = LockTable::default();
        let start = now();
        let yields = |table: &LockTable, sequence, time| {
            table.waits.claimed_until(CHUNK, id(sequence), &shared(&[1]), None, time).is_some()
        };
        table.acquire(CHUNK, id(1), &shared(&[1]), start).unwrap();
        let wait = table.waits.begin(id(2), vec![id(1)], Some((CHUNK, &exclusive(&[1]))));
        assert!(!yields(&table, 3, start), "a long holder must not slow the others");

        table.acquire(CHUNK, id(3), &shared(&[1]), start).unwrap();
        table.release(id(1));
        assert!(table.waits.is_due(wait) && yields(&table, 4, start));

        table.waits.renew(wait, vec![id(3)], start);
        assert!(yields(&table, 4, start));
        assert!(!yields(&table, 3, start), "the waiter waits for it");
        assert!(!yields(&table, 4, start + std::time::Duration::from_secs(1)));
    }

    #[test]
    fn many_locks_escalate_to_a_chunk_lock() {
        let mut table = LockTable::default();
        let many: Vec<u64> = (0..=HASHES_MAX as u64).collect();
        assert_eq!(table.acquire(CHUNK, id(2), &exclusive(&[u64::MAX]), now()), Ok(()));
        assert_eq!(table.acquire(CHUNK, id(1), &exclusive(&many), now()), Err(vec![id(2)]));
        table.release(id(2));
        assert_eq!(table.acquire(CHUNK, id(1), &exclusive(&many), now()), Ok(()));
        assert_eq!(table.chunks[&CHUNK].grants[&id(1)].locks.count(), 0);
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

    #[test]
    fn a_round_revokes_its_lock_on_a_whole_chunk_and_leaves_earlier_locks() {
        let whole = RequestedLocks { all: true, ..RequestedLocks::default() };
        let mut table = LockTable::default();
        table.acquire_in_round(CHUNK, id(1), &whole, Some(1), now()).unwrap();
        assert_eq!(table.check(CHUNK, id(2), &exclusive(&[1])), Err(vec![id(1)]));
        table.revoke(CHUNK, id(1), 1);
        assert!(!table.is_locked(CHUNK));

        table.acquire_in_round(CHUNK, id(1), &exclusive(&[1]), Some(2), now()).unwrap();
        table.acquire_in_round(CHUNK, id(1), &whole, Some(3), now()).unwrap();
        table.revoke(CHUNK, id(1), 2);
        assert_eq!(table.check(CHUNK, id(2), &exclusive(&[2])), Err(vec![id(1)]));

        table.revoke(CHUNK, id(1), 3);
        assert_eq!(table.check(CHUNK, id(2), &exclusive(&[2])), Ok(()));
        assert_eq!(table.check(CHUNK, id(2), &exclusive(&[1])), Err(vec![id(1)]));
    }

    #[test]
    fn a_later_request_makes_the_lock_on_a_whole_chunk_final() {
        let whole = RequestedLocks { all: true, ..RequestedLocks::default() };
        let mut table = LockTable::default();
        table.acquire_in_round(CHUNK, id(1), &whole, Some(1), now()).unwrap();
        table.acquire_in_round(CHUNK, id(1), &whole, Some(2), now()).unwrap();

        table.revoke(CHUNK, id(1), 1);
        table.revoke(CHUNK, id(1), 2);
        assert_eq!(table.check(CHUNK, id(2), &exclusive(&[1])), Err(vec![id(1)]));
    }
}
