//! Portions: the deleted and new rows of one chunk, between the scan that found them and their write. Requests name a
//! portion instead of carrying its rows. A lost portion is never computed again, so each row is evaluated once (R19).

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use datafusion::execution::memory_pool::{GreedyMemoryPool, MemoryConsumer, MemoryPool, MemoryReservation};
use meridian_engine::Write;
use meridian_proto::{ChunkId, Incarnation, Refusal, TransactionId};
use tokio::sync::oneshot;

use crate::locks::Wanted;
use crate::request::SeenRows;

/// Memory of running changes for each shard. It suffices for full rounds of some thirty statements.
const SHARD_BYTES_MAX: usize = 256 << 20;

pub type PortionKey = (TransactionId, ChunkId, u64);

pub struct Portion {
    /// The rows to delete; `None` if rows are only added.
    pub gone: Option<SeenRows>,
    /// The new rows, encoded.
    pub come: Bytes,
    /// Hashes of the deleted rows and of their keys.
    pub locks: Vec<u64>,
}

/// A portion, with a sender whose end wakes the portion's scan.
type Entry = (Arc<Portion>, oneshot::Sender<()>);

pub struct Portions {
    held: Mutex<HashMap<PortionKey, Entry>>,
    next: AtomicU64,
    memory: Arc<dyn MemoryPool>,
}

impl Portions {
    pub fn new(incarnation: Incarnation, shard_count: usize) -> Self {
        let memory = Arc::new(GreedyMemoryPool::new(shard_count * SHARD_BYTES_MAX));
        // A late request must not find another portion under its id after a restart.
        Self { held: Mutex::default(), next: AtomicU64::new(incarnation.0 << 40), memory }
    }

    pub fn reservation(&self) -> MemoryReservation {
        MemoryConsumer::new("changed rows").register(&self.memory)
    }

    /// Holds a portion. The receiver ends when the portion is removed.
    pub fn insert(
        &self,
        transaction: TransactionId,
        chunk: ChunkId,
        portion: Portion,
    ) -> (PortionKey, oneshot::Receiver<()>) {
        let key = (transaction, chunk, self.next.fetch_add(1, Ordering::Relaxed));
        let (sender, removed) = oneshot::channel();
        self.lock().insert(key, (Arc::new(portion), sender));
        (key, removed)
    }

    /// The locks of a portion, and the rows that must be unchanged. A lost portion makes its statement run again.
    pub fn locks(&self, key: PortionKey) -> Result<(Wanted, Option<SeenRows>), Refusal> {
        let lost = || Refusal::Conflict(format!("the primary of chunk {} has lost the rows to change", key.1));
        let portion = self.get(key).ok_or_else(lost)?;
        Ok((Wanted { exclusive: portion.locks.clone(), ..Wanted::default() }, portion.gone.clone()))
    }

    /// Gives a write the rows of a portion. Returns false if the portion is lost, or written already.
    pub fn fill(&self, key: PortionKey, write: &mut Write) -> bool {
        let Some(portion) = self.get(key) else { return false };
        write.rows = portion.come.clone();
        write.deleted = portion.gone.as_ref().map(|(rows, _)| Arc::clone(rows));
        true
    }

    pub fn remove(&self, keys: impl IntoIterator<Item = PortionKey>) {
        for key in keys {
            self.lock().remove(&key);
        }
    }

    fn get(&self, key: PortionKey) -> Option<Arc<Portion>> {
        self.lock().get(&key).map(|(portion, _)| Arc::clone(portion))
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<PortionKey, Entry>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
