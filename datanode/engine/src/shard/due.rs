//! Chunks with work for the background loop, so that the loop need not look at all chunks of a shard for the few that
//! have some.

use std::cell::RefCell;
use std::collections::BTreeSet;

use meridian_proto::ChunkId;

use crate::pace::{ShardSignal, SignalWait};

#[derive(Default)]
pub struct DueWork {
    signal: ShardSignal,
    /// Chunks that got segments since compaction last found nothing to do there.
    compactions: RefCell<BTreeSet<ChunkId>>,
    /// Chunks whose segments may lack the order or the filters that their table's indexes ask for.
    indexings: RefCell<BTreeSet<ChunkId>>,
    /// Chunks with files that no manifest names and no reader uses.
    leftovers: RefCell<BTreeSet<ChunkId>>,
    /// Chunks with deleted rows.
    tombstones: RefCell<BTreeSet<ChunkId>>,
    /// Chunks with a compression request.
    compression_requests: RefCell<BTreeSet<ChunkId>>,
}

impl DueWork {
    /// Resolves when something became due after this call.
    pub fn next(&self) -> SignalWait<'_> {
        self.signal.next()
    }

    pub fn raise(&self) {
        self.signal.raise();
    }

    pub fn note_compaction(&self, chunk: ChunkId, is_due: bool) {
        let mut compactions = self.compactions.borrow_mut();
        if is_due {
            compactions.insert(chunk);
            self.note_indexing(chunk, true);
        } else {
            compactions.remove(&chunk);
        }
    }

    pub fn is_compaction(&self, chunk: ChunkId) -> bool {
        self.compactions.borrow().contains(&chunk)
    }

    pub fn compactions(&self) -> Vec<ChunkId> {
        self.compactions.borrow().iter().copied().collect()
    }

    pub fn note_indexing(&self, chunk: ChunkId, is_due: bool) {
        let mut indexings = self.indexings.borrow_mut();
        if is_due {
            indexings.insert(chunk);
        } else {
            indexings.remove(&chunk);
        }
    }

    /// The first chunk from this id on whose segments are to be checked.
    pub fn next_indexing(&self, from: ChunkId) -> Option<ChunkId> {
        self.indexings.borrow().range(from..).next().copied()
    }

    pub fn indexings(&self) -> Vec<ChunkId> {
        self.indexings.borrow().iter().copied().collect()
    }

    pub fn note_tombstones(&self, chunk: ChunkId) {
        // The loop must learn when the space of these rows can be freed.
        if self.tombstones.borrow_mut().insert(chunk) {
            self.signal.raise();
        }
    }

    /// Keeps the chunks for which `has_any` is true.
    pub fn retain_tombstones(&self, has_any: impl FnMut(&ChunkId) -> bool) {
        self.tombstones.borrow_mut().retain(has_any);
    }

    pub fn note_compression_request(&self, chunk: ChunkId) {
        if self.compression_requests.borrow_mut().insert(chunk) {
            self.signal.raise();
        }
    }

    /// Keeps and returns the chunks for which `has_request` is true.
    pub fn compression_requests(&self, has_request: impl FnMut(&ChunkId) -> bool) -> BTreeSet<ChunkId> {
        self.compression_requests.borrow_mut().retain(has_request);
        self.compression_requests.borrow().clone()
    }

    pub fn note_leftovers(&self, chunk: ChunkId) {
        self.leftovers.borrow_mut().insert(chunk);
        self.signal.raise();
    }

    pub fn take_leftovers(&self) -> BTreeSet<ChunkId> {
        self.leftovers.take()
    }
}
