//! The recent changes of rows in the chunks that this node leads: which new row took the place of which old one (R60).
//! They lie in memory only. A statement that needs a forgotten one runs again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use bytes::Bytes;
use meridian_cluster::row_locks::has_plain_key;
use meridian_engine::ReplicaWrite;
use meridian_engine::successors::LaterTombstone;
use meridian_proto::catalog::Table;
use meridian_proto::row_hash::row_hashes;
use meridian_proto::rows::decode_rows;
use meridian_proto::{ChunkId, CommandId, Rejection, TransactionId, Ts};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Size up to which a change is small. Small changes have their own memory, so a large UPDATE does not evict the
/// changes that it must follow.
const SMALL_BYTES_MAX: usize = 64 << 10;
/// Memory of the small changes in tables without a key: some 40,000 of single rows.
const SMALL_MEMORY_BYTES: usize = 32 << 20;
/// Memory of the large changes in such tables: some eight rounds of a pushed-down UPDATE.
const LARGE_MEMORY_BYTES: usize = 64 << 20;
/// Memory of the small changes in tables with a key. They only tell a deleted row from a later one with its key.
const KEYED_MEMORY_BYTES: usize = 8 << 20;
/// Memory of a remembered change beside its rows, about.
const ENTRY_BYTES: usize = 320;

/// The rows that one write batch deletes, with their new versions.
#[derive(Clone)]
pub struct ReplacedRows {
    /// The hashes of the old rows. Equal rows are listed once each.
    pub old: Arc<Vec<u128>>,
    /// The new versions in the same order, encoded; `None` for a DELETE. Other rows may follow them.
    pub new: Option<Bytes>,
}

/// A remembered write batch.
pub struct BatchSuccession {
    pub transaction: TransactionId,
    pub batch_number: u32,
    /// The definition that the new versions have.
    pub table: Arc<Table>,
    pub rows: ReplacedRows,
}

/// New versions of some rows, and their hashes.
pub struct NewRows {
    pub rows: RecordBatch,
    pub hashes: Vec<u128>,
}

/// The fields by which a tombstone is known, then the number of its write batch.
type SuccessionKey = (ChunkId, TransactionId, CommandId, Ts, u32);

#[derive(Default)]
pub struct SuccessionLog(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    by_key: BTreeMap<SuccessionKey, Arc<BatchSuccession>>,
    small: EvictionQueue,
    large: EvictionQueue,
    keyed: EvictionQueue,
}

/// Entries in the order of their arrival, each with that time and its memory.
#[derive(Default)]
struct EvictionQueue {
    entries: VecDeque<(SuccessionKey, Instant, usize)>,
    bytes: usize,
}

impl SuccessionLog {
    /// Remembers a write batch, and evicts the oldest ones of its kind. A repeated batch is remembered once.
    pub fn remember(&self, write: &ReplicaWrite, succession: &Arc<BatchSuccession>) {
        let bytes = ENTRY_BYTES + succession.rows.bytes();
        let is_small = succession.rows.bytes() <= SMALL_BYTES_MAX;
        let has_key = has_plain_key(&succession.table);
        if has_key && !is_small {
            return;
        }

        let Entries { by_key, small, large, keyed } = &mut *self.lock();
        let key = (write.chunk, write.transaction, write.command, write.snapshot, write.batch_number);
        if by_key.insert(key, Arc::clone(succession)).is_some() {
            return;
        }

        let (queue, bytes_max) = match (has_key, is_small) {
            (true, _) => (keyed, KEYED_MEMORY_BYTES),
            (false, true) => (small, SMALL_MEMORY_BYTES),
            (false, false) => (large, LARGE_MEMORY_BYTES),
        };
        queue.entries.push_back((key, Instant::now(), bytes));
        queue.bytes += bytes;
        while queue.bytes > bytes_max {
            queue.evict_oldest(by_key);
        }
    }

    /// Forgets the changes whose tombstones may be purged, since no snapshot precedes them.
    pub fn forget_older_than(&self, history: Duration) {
        let Entries { by_key, small, large, keyed } = &mut *self.lock();
        for queue in [small, large, keyed] {
            while queue.entries.front().is_some_and(|(_, arrived_at, _)| arrived_at.elapsed() > history) {
                queue.evict_oldest(by_key);
            }
        }
    }

    /// The write batches of a tombstone's command.
    pub fn of_tombstone(&self, chunk: ChunkId, tombstone: &LaterTombstone) -> Vec<Arc<BatchSuccession>> {
        let key = |batch_number| (chunk, tombstone.transaction, tombstone.command, tombstone.snapshot, batch_number);
        self.lock().by_key.range(key(0)..=key(u32::MAX)).map(|(_, succession)| Arc::clone(succession)).collect()
    }

    /// The write batches of a transaction, in the order of their commands. Undone ones are among them.
    pub fn of_transaction(&self, chunk: ChunkId, transaction: TransactionId) -> Vec<Arc<BatchSuccession>> {
        let first = (chunk, transaction, CommandId(0), Ts(0), 0);
        let last = (chunk, transaction, CommandId(u32::MAX), Ts(u64::MAX), u32::MAX);
        self.lock().by_key.range(first..=last).map(|(_, succession)| Arc::clone(succession)).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock()
    }
}

impl EvictionQueue {
    fn evict_oldest(&mut self, by_key: &mut BTreeMap<SuccessionKey, Arc<BatchSuccession>>) {
        let (key, _, bytes) = self.entries.pop_front().expect("the queue is not empty");
        self.bytes -= bytes;
        by_key.remove(&key);
    }
}

impl ReplacedRows {
    /// The rows of a request. Small ones are copied, since they may share the buffer of a large message.
    pub fn of_request(old: Vec<u128>, new: Option<&Bytes>) -> Self {
        let own = |new: &Bytes| if new.len() <= SMALL_BYTES_MAX { Bytes::copy_from_slice(new) } else { new.clone() };
        Self { old: Arc::new(old), new: new.map(own) }
    }

    fn bytes(&self) -> usize {
        size_of_val(self.old.as_slice()) + self.new.as_ref().map_or(0, Bytes::len)
    }
}

impl BatchSuccession {
    /// The positions of the old rows that pass a test.
    pub fn positions_of(&self, is_sought: impl Fn(u128) -> bool) -> Vec<u32> {
        let numbered = (0..).zip(self.rows.old.iter());
        numbered.filter(|(_, old)| is_sought(**old)).map(|(position, _)| position).collect()
    }

    /// The new versions of the old rows at these positions; `None` for a DELETE.
    pub fn new_rows(&self, positions: &[u32]) -> Result<Option<NewRows>, Rejection> {
        let Some(encoded) = &self.rows.new else { return Ok(None) };
        let all = decode_rows(encoded, &self.table.schema.arrow())?;
        if all.num_rows() < self.rows.old.len() {
            return Err(unfit("there are too few of them"));
        }

        // Rows without columns cannot be taken by their positions.
        let rows = match all.num_columns() {
            0 => all.slice(0, positions.len()),
            _ => take_record_batch(&all, &UInt32Array::from(positions.to_vec())).map_err(unfit)?,
        };
        let hashes = row_hashes(&self.table.schema.columns, rows.columns(), rows.num_rows()).map_err(unfit)?;
        Ok(Some(NewRows { rows, hashes }))
    }

    /// The hashes of the new versions, and of the other rows that the write batch adds.
    pub fn hash_all_new_rows(&self) -> Result<Vec<u128>, Rejection> {
        let Some(encoded) = &self.rows.new else { return Ok(Vec::new()) };
        let rows = decode_rows(encoded, &self.table.schema.arrow())?;
        row_hashes(&self.table.schema.columns, rows.columns(), rows.num_rows()).map_err(unfit)
    }
}

pub fn unfit(reason: impl std::fmt::Display) -> Rejection {
    Rejection::Protocol(format!("could not read the new versions of replaced rows: {reason}"))
}
