//! The deleted and new rows of one chunk, between the scan that found them and their write. Requests name them by a
//! number, their `portion`, instead of carrying them. Lost rows are never computed again, so each is evaluated once
//! (R19).

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use datafusion::execution::memory_pool::{GreedyMemoryPool, MemoryConsumer, MemoryPool, MemoryReservation};
use meridian_cluster::RowLocks;
use meridian_engine::ReplicaWrite;
use meridian_proto::{ChunkId, Incarnation, Rejection, TransactionId};
use tokio::sync::oneshot;

use crate::locks::RequestedLocks;
use crate::request::DeletedRowsAtSnapshot;

/// Memory of running changes for each shard. It suffices for full rounds of some thirty statements.
const SHARD_BYTES_MAX: usize = 256 << 20;

pub type PendingKey = (TransactionId, ChunkId, u64);

pub struct PendingRows {
    /// The rows to delete; `None` if rows are only added.
    pub deleted: Option<DeletedRowsAtSnapshot>,
    /// The new rows, encoded.
    pub inserted: Bytes,
    /// The locks of the deleted rows.
    pub locks: RowLocks,
}

/// Pending rows, with a sender whose end wakes their scan.
type Entry = (Arc<PendingRows>, oneshot::Sender<()>);

pub struct PendingRowsStore {
    held: Mutex<HashMap<PendingKey, Entry>>,
    next: AtomicU64,
    memory: Arc<dyn MemoryPool>,
}

impl PendingRowsStore {
    pub fn new(incarnation: Incarnation, shard_count: usize) -> Self {
        let memory = Arc::new(GreedyMemoryPool::new(shard_count * SHARD_BYTES_MAX));
        // A late request must not find other rows under its id after a restart.
        Self { held: Mutex::default(), next: AtomicU64::new(incarnation.0 << 40), memory }
    }

    pub fn reservation(&self) -> MemoryReservation {
        MemoryConsumer::new("changed rows").register(&self.memory)
    }

    /// Holds pending rows. The receiver ends when they are removed.
    pub fn insert(
        &self,
        transaction: TransactionId,
        chunk: ChunkId,
        pending: PendingRows,
    ) -> (PendingKey, oneshot::Receiver<()>) {
        let key = (transaction, chunk, self.next.fetch_add(1, Ordering::Relaxed));
        let (sender, removed) = oneshot::channel();
        self.lock().insert(key, (Arc::new(pending), sender));
        (key, removed)
    }

    /// The locks of pending rows, and the rows that must be unchanged. If they are lost, their statement runs again.
    pub fn locks(&self, key: PendingKey) -> Result<(RequestedLocks, Option<DeletedRowsAtSnapshot>), Rejection> {
        let lost = || Rejection::Conflict(format!("the primary of chunk {} has lost the rows to change", key.1));
        let pending = self.get(key).ok_or_else(lost)?;
        let RowLocks { hashes, per_row } = pending.locks.clone();
        Ok((RequestedLocks { exclusive: hashes, per_row, ..RequestedLocks::default() }, pending.deleted.clone()))
    }

    /// Gives a write its pending rows. Returns false if they are lost, or written already.
    pub fn fill(&self, key: PendingKey, write: &mut ReplicaWrite) -> bool {
        let Some(pending) = self.get(key) else { return false };
        write.rows = pending.inserted.clone();
        write.deleted = pending.deleted.as_ref().map(|(rows, _)| Arc::clone(rows));
        true
    }

    pub fn remove(&self, keys: impl IntoIterator<Item = PendingKey>) {
        for key in keys {
            self.lock().remove(&key);
        }
    }

    fn get(&self, key: PendingKey) -> Option<Arc<PendingRows>> {
        self.lock().get(&key).map(|(pending, _)| Arc::clone(pending))
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<PendingKey, Entry>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
