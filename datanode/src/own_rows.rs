//! A tombstone with an older snapshot may not have seen a followed row, and may name an equal row that its own
//! transaction wrote before. Its successor is then not that of the followed row (R60).

use std::collections::HashMap;
use std::sync::Arc;

use meridian_engine::successors::{LaterTombstone, RowHashes};
use meridian_proto::{ChunkId, TransactionId, Ts};

use crate::successions::{BatchSuccession, SuccessionLog};

/// Judges the tombstones of one search, in the order of the log.
pub struct OwnRowCheck<'a> {
    log: &'a SuccessionLog,
    chunk: ChunkId,
    snapshot: Ts,
    /// The followed rows that still have their version of the snapshot.
    unchanged: RowHashes,
    written: HashMap<TransactionId, WrittenRows>,
}

/// The new rows of a transaction in the chunk.
struct WrittenRows {
    /// The number of the first write batch that has each row.
    first_batches: HashMap<u128, u32>,
    /// The number of the first write batch whose rows are not remembered, such as that of an INSERT.
    first_unknown_batch: u32,
}

impl<'a> OwnRowCheck<'a> {
    pub fn new(log: &'a SuccessionLog, chunk: ChunkId, snapshot: Ts, followed: &[u128]) -> Self {
        Self { log, chunk, snapshot, unchanged: followed.iter().copied().collect(), written: HashMap::new() }
    }

    /// Whether a tombstone, whose write batches are `successions`, may have meant own rows with the hashes in `hit`.
    pub fn may_mean_own_rows(
        &mut self,
        tombstone: &LaterTombstone,
        successions: &[Arc<BatchSuccession>],
        hit: &RowHashes,
    ) -> bool {
        let doubtful: Vec<u128> = hit.iter().copied().filter(|row| self.unchanged.remove(row)).collect();
        let Some(batch) = successions.first().map(|succession| succession.batch_number) else { return false };
        if batch == 0 || tombstone.snapshot >= self.snapshot || doubtful.is_empty() {
            return false;
        }

        let list = || WrittenRows::list(self.log.of_transaction(self.chunk, tombstone.transaction));
        let written = self.written.entry(tombstone.transaction).or_insert_with(list);
        let was_written = |row| written.first_batches.get(row).is_some_and(|first| *first < batch);
        written.first_unknown_batch < batch || doubtful.iter().any(was_written)
    }
}

impl WrittenRows {
    fn list(mut successions: Vec<Arc<BatchSuccession>>) -> Self {
        successions.sort_by_key(|succession| succession.batch_number);

        let mut written = Self { first_batches: HashMap::new(), first_unknown_batch: 0 };
        for succession in successions {
            if succession.batch_number != written.first_unknown_batch {
                break;
            }
            let Ok(hashes) = succession.hash_all_new_rows() else { break };

            for hash in hashes {
                written.first_batches.entry(hash).or_insert(succession.batch_number);
            }
            written.first_unknown_batch += 1;
        }
        written
    }
}
