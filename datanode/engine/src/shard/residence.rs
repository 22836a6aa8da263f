//! A chunk is created on a shard, opened in each epoch, and removed. `copy` has the other way to arrive.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use meridian_proto::replicas::ReplicaSet;
use meridian_proto::{CatalogVersion, ChunkId, Epoch, Lsn, Rejection, Ts};

use super::chunk::{ChunkState, ReplicaHealth, ShardChunk};
use super::commit::RecordAuthor;
use super::lifecycle::RemovalEvent;
use super::options::ChunkSpec;
use super::pending::StartedRequest;
use super::{Inner, Shard, recovery};
use crate::disk::Disk;
use crate::layout;
use crate::record::{LocalRecord, LogRecord, SpecBody};

/// Chunks that have left the shard, or are being replaced.
#[derive(Default)]
pub struct ChunkRemovals {
    /// Chunks that were removed in this process or in its log. They come back only as copies.
    pub removed: RefCell<BTreeSet<ChunkId>>,
    /// Log file with the record that tells recovery to delete a chunk's directory.
    pub pins: RefCell<BTreeMap<ChunkId, u64>>,
    busy: RefCell<BTreeSet<ChunkId>>,
}

/// The sole right to delete or fill a chunk's directory.
pub struct DirectoryGuard<'a>(&'a ChunkRemovals, ChunkId);

impl<D: Disk> Shard<D> {
    /// Creates an empty replica and opens it; a repeated request only opens it. Only an in-sync replica that the shard
    /// never had may begin empty: nothing was acknowledged without it.
    pub async fn create_chunk(&self, spec: ChunkSpec) -> Result<(), Rejection> {
        let (inner, id) = (self.inner(), spec.chunk);
        inner.check_alive()?;
        if !self.has_had(id) && spec.replicas.in_sync.contains(&inner.options.node) {
            let state = ChunkState::fresh(id, &inner.options, &spec.body());
            inner.chunks.borrow_mut().insert(id, ShardChunk::new(id, &inner.options, state, &inner.rewrites.due));
        }
        self.open_chunk(spec).await
    }

    /// Gives a replica its role in an epoch. A primary is promoted and logs the table's newest schema before this
    /// returns (R3). An in-sync replica that is not here is damage.
    pub async fn open_chunk(&self, mut spec: ChunkSpec) -> Result<(), Rejection> {
        let inner = self.inner();
        inner.check_alive()?;
        let chunk = inner.chunk(spec.chunk).map_err(|_| inner.explain_absence(&spec))?;
        let is_new_epoch = spec.replicas.epoch > chunk.state.borrow().replica.epoch();
        // A replica that has answered in this epoch may be joining the in-sync set, and must stay (R7).
        if chunk.health.get() == ReplicaHealth::Condemned
            && is_new_epoch
            && !spec.replicas.in_sync.contains(&inner.options.node)
        {
            return self.remove_chunk(spec.chunk).await;
        }
        chunk.state.borrow().spare_deleted_nulls(&mut spec);
        let is_prepared = chunk.state.borrow().is_prepared_for(&spec.schema);
        // Behind a pending tier record the purge may find its objects gone. The new schema then waits in the log.
        let may_purge = !chunk.state.borrow().replica.has_pending_tier();
        if !is_prepared && may_purge && spec.replicas.is_led_by(inner.options.node) {
            self.purge(spec.chunk).await?;
        }
        let body = Arc::new(spec.body());
        inner.start(&chunk, |state| state.replica.configure(&spec.replicas, &body, spec.max_read))?.finish().await
    }

    /// Opens a dropped chunk by the description in its log, since the catalog may not have its table any more (R14).
    /// A chunk that is not here is no error.
    pub async fn open_dropped(&self, chunk: ChunkId, replicas: ReplicaSet) -> Result<(), Rejection> {
        let Ok(held) = self.inner().chunk(chunk) else { return Ok(()) };
        let SpecBody { table, schema, sort } = {
            let state = held.state.borrow();
            let applied = || SpecBody { table: state.table, schema: (*state.schema).clone(), sort: state.sort.clone() };
            state.replica.pending_spec().map_or_else(applied, SpecBody::clone)
        };
        // A dropped chunk commits nothing, so it needs no timestamp.
        self.open_chunk(ChunkSpec { chunk, table, replicas, schema, sort, max_read: Ts(0) }).await
    }

    /// Whether the chunk is here, or was. A shard that has lost a chunk's files does not open.
    #[must_use]
    pub fn has_had(&self, chunk: ChunkId) -> bool {
        self.inner().chunk(chunk).is_ok() || self.inner().removals.removed.borrow().contains(&chunk)
    }

    /// Removes the chunk with its files. A chunk that is not here is no error.
    pub async fn remove_chunk(&self, id: ChunkId) -> Result<(), Rejection> {
        let inner = self.inner();
        inner.check_alive()?;
        let Ok(chunk) = inner.chunk(id) else { return Ok(()) };
        let _claim = inner.removals.lock_directory(id)?;
        inner.remove(&chunk).await
    }
}

impl<D: Disk> Inner<D> {
    fn explain_absence(&self, spec: &ChunkSpec) -> Rejection {
        let chunk = spec.chunk;
        if self.removals.removed.borrow().contains(&chunk) || !spec.replicas.in_sync.contains(&self.options.node) {
            return Rejection::NotPrimary { chunk, known: CatalogVersion(0) };
        }
        let directory = layout::chunk_directory(&self.options.directory, chunk);
        Rejection::Corruption(format!("chunk {chunk} is missing: neither {} nor the log has it", directory.display()))
    }

    /// Logs the chunk's removal, then deletes its files. The caller has locked the directory.
    pub async fn remove(&self, chunk: &Rc<ShardChunk<D>>) -> Result<(), Rejection> {
        chunk.note_removal(RemovalEvent::Requested);
        let removed = Rejection::OutcomeUnknown("the chunk was removed".to_owned());
        // No answer of a peer is taken from now on, and a caller that waits for one may hold a lock below.
        if chunk.state.borrow().replica.has_peers() {
            chunk.state.borrow_mut().pending.reject_after(Lsn(0), &removed);
        }
        let _rewriting = chunk.rewriting.lock().await;
        let _flushing = chunk.flushing.lock().await;
        let epoch = chunk.state.borrow().replica.epoch();
        let logged = self.log_local(chunk.id, epoch, LocalRecord::Removed).await;
        chunk.note_removal(if logged.is_ok() { RemovalEvent::Logged } else { RemovalEvent::Rejected });
        logged?;
        self.chunks.borrow_mut().remove(&chunk.id);
        self.count_tombstones(chunk.state.borrow().replica.state().tombstone_bytes, 0);
        self.counting(chunk, |state| {
            drop(state.memtable.freeze());
            state.frozen = None;
            state.pending.drop_rows_after(Lsn(0));
            state.pending.reject_after(Lsn(0), &removed);
        });
        self.memory.freed.raise();
        self.delete_directory(chunk.id).await
    }

    /// Logs a record about a chunk's directory. The log keeps it until the directory is deleted or complete.
    pub async fn log_local(&self, chunk: ChunkId, epoch: Epoch, local: LocalRecord) -> Result<(), Rejection> {
        self.check_alive()?;
        let (waiter, started) = StartedRequest::waiting(());
        self.enqueue(LogRecord::local(chunk, epoch, local), RecordAuthor::Shard(waiter));
        started.finish().await
    }

    pub async fn delete_directory(&self, chunk: ChunkId) -> Result<(), Rejection> {
        let chunks = layout::chunks_directory(&self.options.directory);
        recovery::remove_chunk_directory(&self.disk, &chunks, chunk)
            .await
            .map_err(|error| self.fail_if_unsynced(error))?;
        self.removals.pins.borrow_mut().remove(&chunk);
        Ok(self.release_log_if_due().await.map_err(|error| self.fail_if_unsynced(error))?)
    }
}

impl ChunkRemovals {
    pub fn note_logged(&self, chunk: ChunkId, file: u64) {
        self.removed.borrow_mut().insert(chunk);
        self.pins.borrow_mut().insert(chunk, file);
    }

    pub fn is_busy(&self, chunk: ChunkId) -> bool {
        self.busy.borrow().contains(&chunk)
    }

    pub fn lock_directory(&self, chunk: ChunkId) -> Result<DirectoryGuard<'_>, Rejection> {
        if !self.busy.borrow_mut().insert(chunk) {
            return Err(Rejection::Unavailable(format!("chunk {chunk} is being removed or received")));
        }
        Ok(DirectoryGuard(self, chunk))
    }
}

impl Drop for DirectoryGuard<'_> {
    fn drop(&mut self) {
        self.0.busy.borrow_mut().remove(&self.1);
    }
}
