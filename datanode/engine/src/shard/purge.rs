//! Frees the space of deleted rows (R24). Snapshots from before the deletion cannot be read afterwards, so deleted rows
//! are first kept for [`super::ShardOptions::history`]. A change of the table's columns purges at once, because
//! deletions name rows by the values of all columns.

use std::rc::Rc;
use std::time::{Duration, Instant};

use meridian_proto::schema::TableSchema;
use meridian_proto::{ChunkId, Refusal};
use tracing::info;

use super::chunk::{Chunk, ChunkState, LiveSegment};
use super::rewrite::{CompressionChange, Rewrite};
use super::{Inner, Shard};
use crate::deletion::Deletion;
use crate::disk::Disk;
use crate::error::EngineError;
use crate::manifest::{self, DeletionV3, ManifestOwner};
use crate::pace::executor;

impl<D: Disk> Shard<D> {
    /// Removes all deleted rows of a chunk now.
    pub async fn purge(&self, chunk: ChunkId) -> Result<(), Refusal> {
        let (inner, chunk) = (Rc::clone(self.inner()), self.inner().chunk(chunk)?);
        let purged = self.in_background(async move { inner.purge_chunk(&chunk, u64::MAX).await }).await;
        purged.map_err(|error| self.inner().fail_if_unsynced(error).into())
    }
}

impl<D: Disk> Inner<D> {
    /// Removes the rows of decided deletions with numbers up to `upto`.
    pub async fn purge_chunk(self: &Rc<Self>, chunk: &Rc<Chunk<D>>, upto: u64) -> Result<(), EngineError> {
        let _turn = self.rewrite_turn.lock().await;
        let _rewriting = chunk.rewriting.lock().await;
        // The second flush records runs that were decided during the first one: a rewrite takes only segments that the
        // manifest knows to be committed.
        self.flush_chunk(chunk).await?;
        self.flush_chunk(chunk).await?;
        let (due, segments) = {
            let mut state = chunk.state.borrow_mut();
            let due = state.decided_deletions(upto);
            let Some(newest) = due.iter().filter_map(|deletion| deletion.commit()).max() else { return Ok(()) };
            // A reader with an older snapshot would miss the removed rows.
            state.history_upto = state.history_upto.max(newest);
            let segments: Vec<_> = state.segments.iter().filter(|of| of.is_settled.get()).cloned().collect();
            (Rc::<[_]>::from(due), segments)
        };
        let mut rows = 0;
        for segment in segments {
            rows += self.purge_segment(chunk, segment, &due).await?;
        }
        self.forget_deletions(chunk, &due).await?;
        info!(chunk = %chunk.id, rows, "removed deleted rows");
        Ok(())
    }

    async fn purge_segment(
        self: &Rc<Self>,
        chunk: &Rc<Chunk<D>>,
        segment: Rc<LiveSegment<D::File>>,
        due: &Rc<[Rc<Deletion>]>,
    ) -> Result<usize, EngineError> {
        let (schema, deletions) = {
            let state = chunk.state.borrow();
            (Rc::new(TableSchema::clone(&state.schema)), state.chunk_deletions())
        };
        let reader = segment.reader(&self.disk, chunk, self.options.cluster, &self.opened).await?;
        segment.find_hits(&reader, &schema, &deletions).await?;
        drop(reader);
        let rows = segment.hits.of(due).values().map(Vec::len).sum();
        if rows == 0 {
            return Ok(0);
        }
        let rewrite = Rewrite {
            chunk: Rc::clone(chunk),
            order: segment.stored.order.order(),
            is_compressed: segment.is_compressed.get(),
            inputs: vec![segment],
            purged: Rc::clone(due),
        };
        self.rewrite(&rewrite, CompressionChange::Keep).await?;
        self.finish_rewrite(rewrite).await?;
        Ok(rows)
    }

    /// Removes the deletions from the manifest and from memory: no row that they hit is left.
    async fn forget_deletions(&self, chunk: &Rc<Chunk<D>>, due: &[Rc<Deletion>]) -> Result<(), EngineError> {
        let _flushing = chunk.flushing.lock().await;
        if chunk.is_leaving.get() {
            return Err(EngineError::Interrupted("the chunk is removed"));
        }
        let owner = ManifestOwner { cluster: self.options.cluster, node: self.options.node, chunk: chunk.id };
        if let Some(mut manifest) = manifest::load(&self.disk, &chunk.directory, owner).await? {
            let stored: Vec<DeletionV3> = due.iter().map(|deletion| deletion.as_ref().into()).collect();
            manifest.deletions.retain(|deletion| !stored.contains(deletion));
            manifest.history_upto = chunk.state.borrow().history_upto.0;
            self.store_manifest(chunk, &mut manifest, &[]).await?;
        }
        let mut state = chunk.state.borrow_mut();
        state.deletions.retain(|(_, deletion)| !due.iter().any(|of| Rc::ptr_eq(of, deletion)));
        Ok(())
    }

    /// The next chunk whose deleted rows were kept for long enough, with the number of the last deletion to purge.
    /// Otherwise the time until the next look, if any chunk has deletions.
    pub fn next_purge(&self, now: Instant) -> Result<(Rc<Chunk<D>>, u64), Option<Duration>> {
        let (mut wait, mut due) = (None::<Duration>, None);
        let chunks = self.chunks.borrow();
        self.compaction_wanted.retain_deletions(|id| {
            let Some(chunk) = chunks.get(id) else { return false };
            let mut state = chunk.state.borrow_mut();
            let Some((newest, _)) = state.deletions.last() else {
                state.purge_mark = None;
                return false;
            };
            let newest = *newest;
            let (since, upto) = *state.purge_mark.get_or_insert((now, newest));
            let left = self.options.history.saturating_sub(now - since);
            let is_possible = !chunk.is_leaving.get() && chunk.rewrite_after.get().is_none_or(|at| at <= now);
            if due.is_none() && left.is_zero() && is_possible && !state.decided_deletions(upto).is_empty() {
                state.purge_mark = None;
                due = Some((Rc::clone(chunk), upto));
                return true;
            }
            let left = left.max(Duration::from_secs(1));
            wait = Some(wait.map_or(left, |wait| wait.min(left)));
            true
        });
        due.ok_or(wait)
    }

    /// Purges a chunk for the compaction loop. After a failure the chunk is retried later.
    pub async fn purge_noted(self: &Rc<Self>, chunk: &Rc<Chunk<D>>, upto: u64) {
        if let Err(error) = self.purge_chunk(chunk, upto).await {
            chunk.rewrite_after.set(Some(executor::now() + super::compact::RETRY_AFTER));
            if !matches!(error, EngineError::Interrupted(_)) {
                self.note_background(error, "deleted rows were not removed; it will be tried again");
            }
        }
    }
}

impl<D: Disk> ChunkState<D> {
    /// Whether the chunk can take this schema now. Deletions name rows by the values of all columns, so they must be
    /// purged before a column is dropped. Deleted rows may have NULLs, so they must be purged before a column refuses
    /// NULL.
    pub fn is_prepared_for(&self, schema: &TableSchema) -> bool {
        self.deletions.is_empty() || !self.schema.is_narrowed_by(schema)
    }

    fn decided_deletions(&self, upto: u64) -> Vec<Rc<Deletion>> {
        let is_due = |(number, deletion): &&(u64, Rc<Deletion>)| *number <= upto && deletion.commit().is_some();
        self.deletions.iter().filter(is_due).map(|(_, deletion)| Rc::clone(deletion)).collect()
    }
}
