//! Erases the copies of purged rows that a shard still has: in replaced segments, and in the log. Both are deleted by
//! the usual rules, so an erasure only brings that moment forward, and waits for it.

use std::rc::Rc;
use std::time::Duration;

use meridian_proto::sqlstate::OBJECT_IN_USE;
use meridian_proto::{ChunkId, Rejection};

use super::chunk::ShardChunk;
use super::{Inner, Shard};
use crate::disk::Disk;
use crate::error::EngineError;
use crate::pace::executor;

/// Most looks at what an erasure waits for, and the pause between two: 500 x 20 ms = 10 s.
const LOOKS_MAX: usize = 500;
const LOOK_PAUSE: Duration = Duration::from_millis(20);

impl<D: Disk> Shard<D> {
    /// Deletes the chunk's segments that rewrites have replaced, once their readers are done.
    pub async fn erase_replaced_segments(&self, id: ChunkId) -> Result<(), Rejection> {
        let Ok(chunk) = self.inner().chunk(id) else { return Ok(()) };
        let inner = Rc::clone(self.inner());
        let erased = self.in_background(async move { inner.erase_leftovers(&chunk).await }).await;
        if erased.map_err(|error| self.inner().fail_if_unsynced(error))? {
            return Ok(());
        }

        let message = format!("a query or a backup still reads old files of chunk {id}");
        Err(Rejection::Statement { sqlstate: OBJECT_IN_USE.to_owned(), message })
    }

    /// Flushes the chunks, and deletes all log files that exist now. Writes go on meanwhile.
    pub async fn erase_log(&self) -> Result<(), Rejection> {
        let inner = Rc::clone(self.inner());
        let erased = self.in_background(async move { inner.erase_log().await }).await;
        erased.map_err(|error| self.inner().fail_if_unsynced(error).into())
    }
}

impl<D: Disk> Inner<D> {
    /// False if a reader keeps a file for too long.
    async fn erase_leftovers(&self, chunk: &ShardChunk<D>) -> Result<bool, EngineError> {
        for _ in 0..LOOKS_MAX {
            if !chunk.leftovers.are_read() {
                let _flushing = chunk.flushing.lock().await;
                if chunk.state.borrow().files.has_manifest && !chunk.is_leaving() {
                    self.remove_leftovers(chunk).await?;
                    self.disk.sync_directory(&chunk.directory).await?;
                }
                return Ok(true);
            }
            self.pause_erasure().await?;
        }
        Ok(false)
    }

    async fn erase_log(self: &Rc<Self>) -> Result<(), EngineError> {
        let batch_count = self.commits.batch_count.get();
        if self.commits.erased_batch_count.get() == Some(batch_count) {
            return Ok(());
        }

        let retired_upto = self.wal.retire_files().await;
        for _ in 0..LOOKS_MAX {
            self.wal.make_ready().await?;
            if self.wal.end().file <= retired_upto {
                // Each batch moves the log on by one file, and a quiet shard has no other.
                self.commits.request_marker();
            } else {
                self.flush_logged_upto(retired_upto).await?;
                self.release_log().await?;
            }

            if self.wal.oldest().is_some_and(|oldest| oldest > retired_upto) {
                self.commits.erased_batch_count.set(Some(batch_count));
                return Ok(());
            }
            self.pause_erasure().await?;
        }
        Err(EngineError::Interrupted("the WAL cannot be erased while a write waits for another replica"))
    }

    /// Flushes the chunks that have acknowledged records in the log files up to this one.
    async fn flush_logged_upto(self: &Rc<Self>, file: u64) -> Result<(), EngineError> {
        let chunks: Vec<_> = self.chunks.borrow().values().cloned().collect();
        for chunk in chunks {
            let unflushed = {
                let pins = &chunk.state.borrow().pins;
                pins.flushing.or(pins.unflushed)
            };
            if unflushed.is_some_and(|oldest| oldest <= file) {
                self.flush_chunk(&chunk).await?;
            }
        }
        Ok(())
    }

    async fn pause_erasure(&self) -> Result<(), EngineError> {
        executor::sleep(LOOK_PAUSE).await;
        if self.life.is_running() { Ok(()) } else { Err(EngineError::Interrupted("the shard is closing")) }
    }
}
