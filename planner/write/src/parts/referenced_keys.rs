//! The keys of referenced tables that a statement has found and locked. Its locks keep only other transactions from
//! deleting them. So they count until its own transaction next writes to their table, as any trigger or function may.

use std::collections::BTreeMap;

use meridian_cluster::Transaction;
use meridian_proto::ChunkId;

use super::unique::KeyHashSet;

/// A referenced table has one chunk.
#[derive(Default)]
pub struct ReferencedKeys(BTreeMap<ChunkId, FoundKeys>);

#[derive(Default)]
struct FoundKeys {
    /// Number of the transaction's write batches in the chunk when the keys were found.
    write_batch_count: u32,
    hashes: KeyHashSet,
}

impl ReferencedKeys {
    /// The keys of a chunk that were found since the transaction's last write to it.
    pub fn of_chunk(&mut self, chunk: ChunkId, writes: &Transaction) -> &mut KeyHashSet {
        let write_batch_count = writes.batches_of(chunk);
        let found = self.0.entry(chunk).or_default();
        if found.write_batch_count != write_batch_count {
            *found = FoundKeys { write_batch_count, hashes: KeyHashSet::default() };
        }
        &mut found.hashes
    }

    pub fn count(&self) -> usize {
        self.0.values().map(|found| found.hashes.len()).sum()
    }
}
