//! Releases locks before their transaction ends: after a rollback to a savepoint, and for keys that were left alone
//! (R58).

use meridian_proto::{ChunkId, Ts, wire};

use super::Transaction;
use super::locks::{ChunkLockSet, packed};

/// A point among a transaction's requests for locks. The default is its start.
#[derive(Clone, Copy, Debug, Default)]
pub struct LockMark(u64);

impl Transaction {
    /// Sets a mark that all later requests follow.
    pub fn mark_locks(&mut self) -> LockMark {
        self.held.mark_count += 1;
        LockMark(self.held.mark_count)
    }

    /// Releases the locks on keys and rows that were added since a mark. No write may rely on them any more.
    pub async fn release_since(&mut self, mark: LockMark) {
        let mut whole = Vec::new();
        for (chunk, last) in self.held.last_marks.iter_mut().filter(|(_, last)| **last >= mark.0) {
            // The chunk may still have locks that an earlier mark releases.
            *last = mark.0.saturating_sub(1);
            whole.push((*chunk, None));
        }
        self.release_in_chunks(mark, whole).await;
    }

    /// Like [`Self::release_since`], for some chunks. Where a chunk has a list of hashes, its other locks stay.
    pub async fn release_in_chunks(&mut self, mark: LockMark, chunks: Vec<(ChunkId, Option<Vec<u64>>)>) {
        if chunks.is_empty() || !self.releases_locks_early() {
            return;
        }

        let mut requests = Vec::with_capacity(chunks.len());
        for (chunk, hashes) in chunks {
            if hashes.is_none() && self.held.forget_since(chunk, mark.0) {
                self.inner.open.watch_locks(self.id.sequence.0, chunk, None);
            }
            let mut request = self.lock_request(chunk, ChunkLockSet::default(), Ts(0));
            request.release = Some(wire::LockRelease { since: mark.0 + 1, hashes: hashes.as_deref().map(packed) });
            requests.push((chunk, request));
        }

        // A release may arrive after later requests, which the primary knows by their later mark.
        self.mark_locks();
        self.locked_by_read = None;
        // A lock that stays can at worst cause a deadlock, which is detected.
        self.inner.ask_in_round(&requests, 0).await;
    }
}
