//! Frees the space of deleted rows (R24). Snapshots from before the deletion cannot be read afterwards, so deleted rows
//! are first kept for [`super::ShardOptions::history`]. A change of the table's columns purges at once, because
//! deletions name rows by the values of all columns.

use std::rc::Rc;
use std::time::{Duration, Instant};

use meridian_proto::schema::TableSchema;
use meridian_proto::{ChunkId, Lsn, Refusal};
use tracing::info;

use super::chunk::{Chunk, ChunkState};
use super::live_segment::LiveSegment;
use super::rewrite::{CompressionChange, Rewrite};
use super::{Inner, Shard};
use crate::deletion::Deletion;
use crate::disk::Disk;
use crate::error::EngineError;

impl<D: Disk> Shard<D> {
    /// Removes all deleted rows of a chunk now.
    pub async fn purge(&self, chunk: ChunkId) -> Result<(), Refusal> {
        let (inner, chunk) = (Rc::clone(self.inner()), self.inner().chunk(chunk)?);
        let purged = self.in_background(async move { inner.purge_chunk(&chunk, Lsn(u64::MAX)).await }).await;
        purged.map_err(|error| self.inner().fail_if_unsynced(error).into())
    }
}

impl<D: Disk> Inner<D> {
    /// Removes the rows of decided deletions up to this LSN.
    pub async fn purge_chunk(self: &Rc<Self>, chunk: &Rc<Chunk<D>>, upto: Lsn) -> Result<(), EngineError> {
        let _turn = self.rewrites.turn.lock().await;
        let _rewriting = chunk.rewriting.lock().await;
        // Chosen before the flush, so that all rows that they hit are in segments that the manifest knows as committed.
        let (lsns, due): (Vec<Lsn>, Vec<_>) = chunk.state.borrow().decided_deletions(upto).cloned().unzip();
        let Some(newest) = due.iter().filter_map(|deletion| deletion.commit()).max() else { return Ok(()) };
        self.flush_chunk(chunk).await?;
        // A reader with an older snapshot would miss the removed rows.
        chunk.state.borrow_mut().replica.raise_horizon(newest);
        let segments: Vec<_> = chunk.state.borrow().segments.iter().filter(|of| of.is_settled.get()).cloned().collect();
        let due = Rc::<[_]>::from(due);
        let mut rows = 0;
        for segment in segments {
            rows += self.purge_segment(chunk, segment, &due).await?;
        }
        let is_purged = |lsn: Lsn| lsns.binary_search(&lsn).is_ok();
        self.edit_manifest(chunk, |manifest| manifest.state.deletions.retain(|of| !is_purged(Lsn(of.lsn)))).await?;
        self.drive(chunk, |state| state.replica.forget_deletions(is_purged));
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
        let reader = segment.reader(&self.disk, chunk.folder(), self.options.cluster, &self.opened).await?;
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

    /// The next chunk whose deleted rows were kept for long enough, with the LSN of the last deletion to purge.
    /// Otherwise the time until the next look, if any chunk has deletions.
    pub fn next_purge(&self, now: Instant) -> Result<(Rc<Chunk<D>>, Lsn), Option<Duration>> {
        let (mut wait, mut due) = (None::<Duration>, None);
        let chunks = self.chunks.borrow();
        self.rewrites.due.retain_deletions(|id| {
            let Some(chunk) = chunks.get(id) else { return false };
            let mut state = chunk.state.borrow_mut();
            let Some((newest, _)) = state.replica.state().deletions.last() else {
                state.timers.purge_mark = None;
                return false;
            };
            let newest = *newest;
            let (since, upto) = *state.timers.purge_mark.get_or_insert((now, newest));
            let left = self.options.history.saturating_sub(now - since);
            let (left, upto) = if state.awaits_purge() { (Duration::ZERO, newest) } else { (left, upto) };
            let is_possible = !chunk.is_leaving() && chunk.rewrite_after.get().is_none_or(|at| at <= now);
            if due.is_none() && left.is_zero() && is_possible && state.decided_deletions(upto).next().is_some() {
                state.timers.purge_mark = None;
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
    pub async fn purge_noted(self: &Rc<Self>, chunk: &Rc<Chunk<D>>, upto: Lsn) {
        let purged = self.purge_chunk(chunk, upto).await;
        self.note_rewrite(chunk, purged, "deleted rows were not removed; it will be tried again");
    }
}

impl<D: Disk> ChunkState<D> {
    /// Whether the chunk can take this schema now. Deletions name rows by the values of all columns, so they must be
    /// purged before a column is dropped. Deleted rows may have NULLs, so they must be purged before a column refuses
    /// NULL.
    pub fn is_prepared_for(&self, schema: &TableSchema) -> bool {
        self.decided_deletions(Lsn(u64::MAX)).next().is_none() || !self.schema.is_narrowed_by(schema)
    }

    fn decided_deletions(&self, upto: Lsn) -> impl Iterator<Item = &(Lsn, Rc<Deletion>)> {
        let all = self.replica.state().deletions.iter();
        all.filter(move |(lsn, deletion)| *lsn <= upto && deletion.commit().is_some())
    }
}
