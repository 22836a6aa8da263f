//! The deleted and new rows of one chunk, between the scan that found them and their write. Requests name them by a
//! number, their `portion`, instead of carrying them. Lost rows are never computed again, so each is evaluated once
//! (R19). Rows that have changed before they are locked go to the gateway instead (R20).

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use bytes::Bytes;
use datafusion::execution::memory_pool::{GreedyMemoryPool, MemoryConsumer, MemoryPool, MemoryReservation};
use meridian_cluster::RowLocks;
use meridian_engine::{DeletedRows, ReplicaWrite};
use meridian_proto::rows::{decode_rows, encode_rows};
use meridian_proto::{ChunkId, Incarnation, Rejection, TransactionId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::locks::RequestedLocks;
use crate::request::DeletedRowsAtSnapshot;
use crate::successions::ReplacedRows;

/// Memory of running changes for each shard. It suffices for full rounds of some thirty statements.
const SHARD_BYTES_MAX: usize = 256 << 20;

pub type PendingKey = (TransactionId, ChunkId, u64);

pub struct PendingRows {
    /// The rows to delete; `None` if rows are only added.
    pub deleted: Option<DeletedRowsAtSnapshot>,
    /// The new rows, encoded.
    pub inserted: Bytes,
    /// The locks of the deleted rows, in parts.
    pub locks: Vec<RowLocks>,
    /// The hash of each deleted row, in the order of `identities` and of the new versions.
    pub hashes: Arc<Vec<u128>>,
    /// Number of the new versions, which are the first rows of `inserted`; 0 for a DELETE.
    pub replaced_count: usize,
    /// The columns by which the gateway follows a changed row. In a table without a key, those for RETURNING.
    pub identities: RecordBatch,
    /// The schema of `inserted`.
    pub schema: SchemaRef,
}

/// The changed rows that a portion's write leaves out.
#[derive(Default)]
pub struct ShedRows {
    /// Equal rows are listed once each.
    pub hashes: Vec<u128>,
    /// Their part of [`PendingRows::identities`], encoded. Empty if that has no columns.
    pub rows: Bytes,
}

/// The rows that the write of a portion deletes and adds.
#[derive(Clone)]
struct PortionWrite {
    deleted: Option<Arc<DeletedRows>>,
    inserted: Bytes,
    /// The hashes of the found rows that the write lacks.
    shed: HashSet<u128>,
}

struct Entry {
    found: Arc<PendingRows>,
    /// All found rows, or those that were unchanged at the last request for their locks.
    write: PortionWrite,
    /// The end of this sender wakes the rows' scan.
    _removed: oneshot::Sender<()>,
}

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
        let deleted = pending.deleted.as_ref().map(|(rows, _)| Arc::clone(rows));
        let write = PortionWrite { deleted, inserted: pending.inserted.clone(), shed: HashSet::new() };
        self.lock().insert(key, Entry { found: Arc::new(pending), write, _removed: sender });
        (key, removed)
    }

    /// The locks of pending rows, and the rows that must be unchanged. If they are lost, their statement runs again.
    pub fn locks(&self, key: PendingKey) -> Result<(RequestedLocks, Option<DeletedRowsAtSnapshot>), Rejection> {
        let pending = self.get(key)?;
        let RowLocks { hashes, per_row } = RowLocks::concat(&pending.locks);
        Ok((RequestedLocks { exclusive: hashes, per_row, ..RequestedLocks::default() }, pending.deleted.clone()))
    }

    /// Leaves changed rows out of a portion's write, and returns them (R20). A repeated request
    /// starts from all found rows again, so it reports every row that the write will lack.
    pub fn shed(&self, key: PendingKey, changed: &[u128]) -> Result<ShedRows, Rejection> {
        let found = self.get(key)?;
        let changed: HashSet<u128> = changed.iter().copied().collect();
        let write = found.without(&changed)?;
        self.lock().get_mut(&key).ok_or_else(|| lost(key))?.write = write;

        if changed.is_empty() {
            return Ok(ShedRows::default());
        }

        let hashes = found.hashes.iter().copied().filter(|hash| changed.contains(hash)).collect();
        if found.identities.num_columns() == 0 {
            return Ok(ShedRows { hashes, rows: Bytes::new() });
        }
        let is_changed: BooleanArray = found.hashes.iter().map(|hash| Some(changed.contains(hash))).collect();
        let rows = encode_rows(&filter_record_batch(&found.identities, &is_changed).map_err(misfit)?)?;
        Ok(ShedRows { hashes, rows })
    }

    /// The rows that a portion's write replaces (R60); `None` if it is lost, or only inserts.
    pub fn replaced(&self, key: PendingKey) -> Option<ReplacedRows> {
        let (found, write) = self.lock().get(&key).map(|entry| (Arc::clone(&entry.found), entry.write.clone()))?;
        found.deleted.as_ref()?;

        // Without this entry, a search could not tell which rows the transaction had written before its next batch.
        if write.deleted.is_none() {
            return Some(ReplacedRows { old: Arc::default(), new: Some(write.inserted) });
        }

        let mut old = Arc::clone(&found.hashes);
        if !write.shed.is_empty() {
            old = Arc::new(old.iter().copied().filter(|hash| !write.shed.contains(hash)).collect());
        }
        Some(ReplacedRows { old, new: (found.replaced_count > 0).then_some(write.inserted) })
    }

    /// Gives a write its pending rows. Returns false if they are lost, or written already.
    pub fn fill(&self, key: PendingKey, write: &mut ReplicaWrite) -> bool {
        let Some(pending) = self.lock().get(&key).map(|entry| entry.write.clone()) else { return false };
        write.rows = pending.inserted;
        write.deleted = pending.deleted;
        true
    }

    pub fn remove(&self, keys: impl IntoIterator<Item = PendingKey>) {
        for key in keys {
            self.lock().remove(&key);
        }
    }

    fn get(&self, key: PendingKey) -> Result<Arc<PendingRows>, Rejection> {
        self.lock().get(&key).map(|entry| Arc::clone(&entry.found)).ok_or_else(|| lost(key))
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<PendingKey, Entry>> {
        self.held.lock()
    }
}

impl PendingRows {
    fn without(&self, changed: &HashSet<u128>) -> Result<PortionWrite, Rejection> {
        let mut deleted = self.deleted.as_ref().map(|(rows, _)| Arc::clone(rows));
        if changed.is_empty() {
            return Ok(PortionWrite { deleted, inserted: self.inserted.clone(), shed: HashSet::new() });
        }

        if let Some(all) = deleted.take() {
            let hashes: Vec<_> = all.hashes.iter().flatten().copied().filter(|hash| !changed.contains(hash)).collect();
            if !hashes.is_empty() {
                deleted =
                    Some(Arc::new(DeletedRows { time: all.time, cover: all.cover.clone(), hashes: Some(hashes) }));
            }
        }

        let inserted = decode_rows(&self.inserted, &self.schema)?;
        let is_outdated = |row: usize| row < self.replaced_count && changed.contains(&self.hashes[row]);
        let is_kept: BooleanArray = (0..inserted.num_rows()).map(|row| Some(!is_outdated(row))).collect();
        let inserted = encode_rows(&filter_record_batch(&inserted, &is_kept).map_err(misfit)?)?;
        Ok(PortionWrite { deleted, inserted, shed: changed.clone() })
    }
}

fn lost((_, chunk, _): PendingKey) -> Rejection {
    Rejection::Conflict(format!("the primary of chunk {chunk} has lost the rows to change"))
}

fn misfit(error: ArrowError) -> Rejection {
    Rejection::Protocol(format!("could not take changed rows out of a portion: {error}"))
}
