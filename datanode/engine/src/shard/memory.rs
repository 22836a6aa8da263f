//! The memory of a shard's rows, and the writes that wait for some.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::time::Instant;

use meridian_proto::{Rejection, TransactionId};

use super::Inner;
use super::chunk::{ChunkState, ShardChunk};
use super::space::read_only;
use crate::disk::Disk;
use crate::pace::{ShardSignal, executor, wait_at_most};
use crate::tombstone::DeletedRows;

/// Most transactions whose writes may wait for memory; further ones are rejected at once.
const WAITING_WRITERS_MAX: usize = 256;

#[derive(Default)]
pub struct WriteMemory {
    /// Memory of all rows: pending, in memtables and being flushed.
    bytes: Cell<usize>,
    /// Memory of the rows that are not acknowledged yet.
    pending_bytes: Cell<usize>,
    /// Memory of undecided transactions' rows in memtables.
    pub intent_bytes: Cell<usize>,
    /// Memory of the listed tombstones, which no flush frees.
    tombstone_bytes: Cell<usize>,
    /// Memory that the tombstones of unacknowledged records will take.
    pending_tombstone_bytes: Cell<usize>,
    pub freed: ShardSignal,
    pub waiting_writers: WaitingWriters,
}

impl<D: Disk> Inner<D> {
    /// Changes a chunk and updates the shard's memory counters.
    pub fn counting<T>(&self, chunk: &ShardChunk<D>, change: impl FnOnce(&mut ChunkState<D>) -> T) -> T {
        let mut state = chunk.state.borrow_mut();
        let (memory, intent_bytes) = (state.memory_bytes(), state.memtable.intent_bytes());
        let (pending, tombstones) = (state.pending.bytes(), state.replica.state().tombstone_bytes);
        let pending_tombstones = state.pending.tombstone_bytes();
        let result = change(&mut state);
        self.memory
            .pending_tombstone_bytes
            .update(|bytes| bytes + state.pending.tombstone_bytes() - pending_tombstones);
        if !chunk.is_removed() {
            self.count_tombstones(tombstones, state.replica.state().tombstone_bytes);
        }
        self.memory.pending_bytes.set(self.memory.pending_bytes.get() + state.pending.bytes() - pending);
        self.memory.bytes.set(self.memory.bytes.get() + state.memory_bytes() - memory);
        self.memory.intent_bytes.set(self.memory.intent_bytes.get() + state.memtable.intent_bytes() - intent_bytes);
        assert!(self.memory.intent_bytes.get() <= self.memory_bytes(), "write intents are part of all rows");
        result
    }

    /// Sets the shard's memory counters after recovery.
    pub fn count_all(&self) {
        let chunks = self.chunks.borrow();
        self.memory.bytes.set(chunks.values().map(|chunk| chunk.state.borrow().memory_bytes()).sum());
        self.memory.intent_bytes.set(chunks.values().map(|chunk| chunk.state.borrow().memtable.intent_bytes()).sum());
        self.memory.tombstone_bytes.set(self.held_tombstone_bytes());
    }

    /// Notes that the memory of a chunk's tombstones has changed.
    pub fn count_tombstones(&self, before: usize, after: usize) {
        self.memory.tombstone_bytes.set(self.memory.tombstone_bytes.get() + after - before);
    }

    /// Rejects a tombstone that does not fit. Waiting is no use: only a purge frees this memory.
    pub fn check_room_for(&self, deleted: &DeletedRows) -> Result<(), Rejection> {
        let bytes_max = self.options.tombstone_bytes_max;
        let taken_bytes = self.memory.tombstone_bytes.get() + self.memory.pending_tombstone_bytes.get();
        if taken_bytes + deleted.memory_bytes() <= bytes_max {
            return Ok(());
        }
        Err(Rejection::Memory(format!(
            "the rows that were changed or deleted within data.history take the {bytes_max} bytes of a shard's \
             data.deletion_memory; change fewer rows at a time, or raise that limit"
        )))
    }

    pub fn tombstone_bytes(&self) -> usize {
        self.memory.tombstone_bytes.get()
    }

    fn held_tombstone_bytes(&self) -> usize {
        self.chunks.borrow().values().map(|chunk| chunk.state.borrow().replica.state().tombstone_bytes).sum()
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory.bytes.get()
    }

    /// Whether more than three quarters of the memory for writes are used, so that flushes have priority.
    pub fn is_memory_short(&self) -> bool {
        self.memory_bytes() > self.options.memtable_bytes_max / 4 * 3
    }

    /// Whether a replica may take more records from its primary. Replicas get a quarter more memory than local writers,
    /// so that writers wait first. Only memory that this shard can free by itself stops a replica: two nodes that are
    /// full of pending records would wait for each other.
    pub fn has_room_for_replica(&self, state: &ChunkState<D>) -> bool {
        let bytes_max = self.options.memtable_bytes_max;
        let is_written = state.replica.appended() == state.replica.durable();
        let acknowledged_bytes = self.memory_bytes() - self.memory.pending_bytes.get();
        self.memory_bytes() <= bytes_max + bytes_max / 4 || (is_written && acknowledged_bytes <= bytes_max / 2)
    }

    /// Waits until `bytes` of the transaction fit, at most for [`super::ShardOptions::memory_wait`].
    pub async fn wait_for_memory(&self, transaction: TransactionId, bytes: usize) -> Result<(), Rejection> {
        let fits = || self.memory_bytes() == 0 || self.memory_bytes() + bytes <= self.options.memtable_bytes_max;
        if fits() {
            return Ok(());
        }
        let _waiting = WriteWaitGuard::begin(&self.memory.waiting_writers, transaction, bytes)?;
        let deadline = executor::now() + self.options.memory_wait;
        loop {
            let freed = self.memory.freed.next();
            if fits() {
                return Ok(());
            }
            if self.is_disk_full.get() {
                return Err(read_only());
            }
            self.flushes.wanted.raise();
            let left = deadline.saturating_duration_since(executor::now());
            if left.is_zero() || !wait_at_most(freed, left).await {
                let reason = "rows arrive faster than they can be flushed; write more slowly, or raise data.memtable";
                return Err(Rejection::Memory(reason.to_owned()));
            }
        }
    }

    /// Whether a waiting write is larger than the free memory.
    pub fn is_write_too_large(&self) -> bool {
        let largest = self.memory.waiting_writers.borrow().values().map(|waiting| waiting.bytes_max).max();
        largest.is_some_and(|bytes| self.memory_bytes() + bytes > self.options.memtable_bytes_max)
    }

    /// Start of the longest current wait for memory.
    pub fn memory_awaited_since(&self) -> Option<Instant> {
        self.memory.waiting_writers.borrow().values().map(|waiting| waiting.since).min()
    }

    /// Whether the counters equal the memory that the chunks hold.
    pub fn is_counted_right(&self) -> bool {
        let chunks = self.chunks.borrow();
        let held: usize = chunks.values().map(|chunk| chunk.state.borrow().memory_bytes()).sum();
        let pending: usize = chunks.values().map(|chunk| chunk.state.borrow().pending.tombstone_bytes()).sum();

        held == self.memory_bytes()
            && self.held_tombstone_bytes() == self.memory.tombstone_bytes.get()
            && pending == self.memory.pending_tombstone_bytes.get()
    }
}

/// Writes that wait for memory, by transaction: a statement that writes to many chunks counts as one writer.
pub(super) type WaitingWriters = RefCell<HashMap<TransactionId, WaitingWrites>>;

/// Waiting writes of one transaction.
#[derive(Clone, Copy, Debug)]
pub(super) struct WaitingWrites {
    pub count: usize,
    /// Size of the largest write.
    bytes_max: usize,
    since: Instant,
}

/// Counts a waiting write for as long as it lives.
struct WriteWaitGuard<'a> {
    writers: &'a WaitingWriters,
    transaction: TransactionId,
}

impl<'a> WriteWaitGuard<'a> {
    fn begin(writers: &'a WaitingWriters, transaction: TransactionId, bytes: usize) -> Result<Self, Rejection> {
        let mut waiting = writers.borrow_mut();
        if waiting.len() >= WAITING_WRITERS_MAX && !waiting.contains_key(&transaction) {
            let reason =
                format!("{WAITING_WRITERS_MAX} writers wait for memory of the shard; use fewer connections at once");
            return Err(Rejection::Overloaded(reason));
        }
        let first = || WaitingWrites { count: 0, bytes_max: 0, since: executor::now() };
        let writes = waiting.entry(transaction).or_insert_with(first);
        writes.count += 1;
        writes.bytes_max = writes.bytes_max.max(bytes);
        Ok(Self { writers, transaction })
    }
}

impl Drop for WriteWaitGuard<'_> {
    fn drop(&mut self) {
        let mut waiting = self.writers.borrow_mut();
        if let Entry::Occupied(mut writes) = waiting.entry(self.transaction) {
            writes.get_mut().count -= 1;
            if writes.get().count == 0 {
                writes.remove();
            }
        }
    }
}
