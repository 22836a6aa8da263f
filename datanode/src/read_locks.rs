//! Locks the rows that a read by key has found, in the call that read them (R49, R57). The read never waits or fails
//! for the locks: without them, the gateway asks in a call of its own.

use std::sync::Arc;

use arrow::array::RecordBatch;
use meridian_cluster::{RowLockMode, rows_to_lock};
use meridian_engine::Shard;
use meridian_proto::catalog::Table;
use meridian_proto::{TransactionId, Ts};

use crate::locks::{NodeLocks, RequestedLocks};
use crate::request::{ChunkRef, deleted_rows};

pub struct ReadLock {
    pub locks: Arc<NodeLocks>,
    pub table: Arc<Table>,
    pub chunk: ChunkRef,
    pub transaction: TransactionId,
    /// Whether the transaction relies on earlier locks in the chunk. A new lock must not hide their loss (R21).
    pub has_locks: bool,
    pub mode: RowLockMode,
    /// The transaction's lock mark (R58).
    pub mark: u64,
}

impl ReadLock {
    /// Runs on the shard, so no tombstone is appended between the check and the lock. Returns the first row's own lock.
    pub fn try_acquire(&self, shard: &Shard, row: &RecordBatch, snapshot: Ts) -> Option<u64> {
        let ChunkRef { chunk, epoch } = self.chunk;
        let transaction = self.transaction;
        if row.num_columns() != self.table.schema.columns.len()
            || (self.has_locks && !self.locks.holds(chunk, transaction))
        {
            return None;
        }

        let lock = rows_to_lock(&self.table, row, self.mode).ok()?;
        let hash = *lock.exclusive.first()?;
        let unchanged = deleted_rows(lock.unchanged?).ok()?;
        shard.check_unchanged(chunk, epoch, transaction, snapshot, &unchanged).ok()?;

        let wanted = RequestedLocks { exclusive: lock.exclusive, mark: self.mark, ..RequestedLocks::default() };
        if self.locks.try_acquire(chunk, transaction, &wanted, None) { Some(hash) } else { None }
    }
}
