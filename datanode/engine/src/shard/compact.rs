//! Compaction in the background: one job at a time over all chunks of the shard, so that one memory budget is enough.

use std::rc::Rc;
use std::time::{Duration, Instant};

use meridian_proto::ChunkId;
use tracing::debug;

use super::Inner;
use super::chunk::{ChunkState, ShardChunk};
use super::due::DueWork;
use super::live_segment::LiveSegment;
use super::pick::{self, CompactionJob, RunFacts};
use super::rewrite::{CompressionChange, RowEdit, SegmentRewrite};
use crate::disk::{Disk, DiskFile};
use crate::error::EngineError;
use crate::pace::executor::{self, TaskQueue};
use crate::pace::{ShardSignal, TurnGuard, TurnLock, TurnUrgency, wait_at_most};

/// Pause before a chunk is retried whose rewrite failed: the cause, damage or a full disk, does not pass at once.
const RETRY_AFTER: Duration = Duration::from_secs(60);

pub struct RewriteScheduler {
    pub queue: TaskQueue,
    /// Chunks with work in the background.
    pub due: Rc<DueWork>,
    /// Locked during a rewrite of any chunk.
    pub running: TurnLock,
    /// Raised when a compaction ends.
    pub finished: ShardSignal,
}

/// The right to rewrite a chunk.
pub struct RewriteGuard<'a, D: Disk> {
    inner: &'a Inner<D>,
    chunk: &'a Rc<ShardChunk<D>>,
    _locks: [TurnGuard<'a>; 2],
}

impl<D: Disk> Drop for RewriteGuard<'_, D> {
    fn drop(&mut self) {
        self.chunk.state.borrow_mut().is_rewritten = false;
        let is_awaited = self.chunk.state.borrow().replica.has_replicated_tier_record();
        if is_awaited && !self.chunk.is_leaving() {
            self.inner.resume(self.chunk);
        }
    }
}

impl RewriteScheduler {
    pub fn new(queue: TaskQueue, due: Rc<DueWork>) -> Self {
        Self { queue, due, running: TurnLock::default(), finished: ShardSignal::default() }
    }
}

impl<D: Disk> Inner<D> {
    /// Runs compactions, indexings and purges that are due, and deletes files that readers have left.
    pub async fn compact_loop(self: Rc<Self>) {
        while self.life.is_running() {
            let wanted = self.rewrites.due.next();
            if let Err(error) = self.remove_left().await {
                self.note_background(error, "could not delete old segments; left for restart");
            }
            if self.run_awaited_purge(executor::now()).await || self.run_next_compression_request(executor::now()).await
            {
                continue;
            }
            // Purges and compactions alternate: steady writes would otherwise keep deleted rows for ever.
            let compaction = self.pick_compaction(executor::now());
            if let Some(chunk) = &compaction {
                self.compact_noted(chunk).await;
                self.rewrites.finished.raise();
            }
            let has_indexed = self.index_next(executor::now()).await;
            let now = executor::now();
            let purge = match self.next_purge(now) {
                Ok((chunk, due)) => {
                    self.purge_noted(&chunk, due).await;
                    continue;
                }
                Err(_) if compaction.is_some() || has_indexed => continue,
                Err(wait) => wait.map(|wait| now + wait),
            };
            let retry = self.next_retry(now).into_iter().chain(purge).min();
            match retry {
                None => wanted.await,
                Some(retry) => {
                    wait_at_most(wanted, retry - now).await;
                }
            }
        }
    }

    /// Waits for the right to rewrite the chunk. The chunk may be removed meanwhile, and a copy may have its directory.
    /// This shard's own loop must not ask as an ordinary waiter, or its urgent work would queue behind all others.
    pub async fn lock_for_rewrite<'a>(
        &'a self,
        chunk: &'a Rc<ShardChunk<D>>,
        urgency: TurnUrgency,
    ) -> Result<RewriteGuard<'a, D>, EngineError> {
        let running = self.rewrites.running.lock_with(urgency).await;
        let locks = [running, chunk.rewriting.lock().await];
        if chunk.is_leaving() {
            return Err(EngineError::Interrupted("the chunk is removed"));
        }
        chunk.state.borrow_mut().is_rewritten = true;
        Ok(RewriteGuard { inner: self, chunk, _locks: locks })
    }

    /// Runs all compactions that are due now; returns their number.
    pub async fn compact_all(self: &Rc<Self>) -> Result<usize, EngineError> {
        let mut jobs = 0;
        while let Some(chunk) = self.pick_compaction(executor::now()) {
            jobs += usize::from(self.compact_chunk(&chunk).await?);
        }
        Ok(jobs)
    }

    async fn remove_left(&self) -> Result<(), EngineError> {
        for id in self.rewrites.due.take_leftovers() {
            let Ok(chunk) = self.chunk(id) else { continue };
            let _flushing = chunk.flushing.lock().await;
            if !chunk.is_leaving() {
                self.remove_leftovers(&chunk).await?;
            }
        }
        Ok(())
    }

    fn pick_compaction(&self, now: Instant) -> Option<Rc<ShardChunk<D>>> {
        if self.is_read_only() {
            // A rewrite needs space before it frees any.
            return None;
        }
        let is_possible =
            |chunk: &Rc<ShardChunk<D>>| !chunk.is_leaving() && chunk.rewrite_after.get().is_none_or(|at| at <= now);
        let due = self.chunks_to_compact().into_iter().filter(is_possible);
        // The chunk with the most overlap first: its readers gain the most.
        let picked = due.filter_map(|chunk| {
            let facts = facts(&chunk.state.borrow());
            let job = pick::pick(&facts, self.options.compaction);
            if job.is_none() {
                self.rewrites.due.note_compaction(chunk.id, false);
            }
            job.map(|_| (pick::overlap(&facts), chunk))
        });
        picked.max_by_key(|(overlap, _)| *overlap).map(|(_, chunk)| chunk)
    }

    fn chunks_to_compact(&self) -> Vec<Rc<ShardChunk<D>>> {
        let chunk = |id: ChunkId| {
            let chunk = self.chunk(id);
            if chunk.is_err() {
                self.rewrites.due.note_compaction(id, false);
            }
            chunk.ok()
        };
        self.rewrites.due.compactions().into_iter().filter_map(chunk).collect()
    }

    /// Whether too many segments of the chunk overlap and a compaction is due that will change this.
    pub fn is_compaction_behind(&self, chunk: &ShardChunk<D>) -> bool {
        let is_possible = !self.is_read_only() && !chunk.is_leaving() && chunk.rewrite_after.get().is_none();
        let is_over = || overlap(chunk) > self.options.compaction.overlap_max;
        let is_due = || pick::pick(&facts(&chunk.state.borrow()), self.options.compaction).is_some();
        is_possible && self.rewrites.due.is_compaction(chunk.id) && is_over() && is_due()
    }

    /// Time of the next retry of a failed chunk.
    fn next_retry(&self, now: Instant) -> Option<Instant> {
        let to_index = self.rewrites.due.indexings().into_iter().flat_map(|id| self.chunk(id));
        let due = self.chunks_to_compact().into_iter().chain(self.chunks_with_compression_requests()).chain(to_index);
        due.filter_map(|chunk| chunk.rewrite_after.get()).filter(|retry| *retry > now).min()
    }

    async fn compact_noted(self: &Rc<Self>, chunk: &Rc<ShardChunk<D>>) {
        let compacted = self.compact_chunk(chunk).await;
        self.note_rewrite(chunk, compacted, "could not compact chunk; will retry");
    }

    /// Reports a failed rewrite, and sets the time of the chunk's next one.
    pub fn note_rewrite<T>(&self, chunk: &ShardChunk<D>, result: Result<T, EngineError>, what: &'static str) {
        match result {
            Ok(_) => chunk.rewrite_after.set(None),
            Err(error) => {
                chunk.rewrite_after.set(Some(executor::now() + RETRY_AFTER));
                if matches!(error, EngineError::Corruption { .. }) {
                    chunk.mark_suspect();
                }
                if !matches!(error, EngineError::Interrupted(_)) {
                    self.note_background(error, what);
                }
            }
        }
    }

    /// Runs the chunk's next compaction; false when none is due any more.
    async fn compact_chunk(self: &Rc<Self>, chunk: &Rc<ShardChunk<D>>) -> Result<bool, EngineError> {
        // Flushes wait while too many segments overlap, and writes wait for flushes.
        let urgency = if self.is_compaction_behind(chunk) { TurnUrgency::Urgent } else { TurnUrgency::Alternating };
        let _rewrite_lock = self.lock_for_rewrite(chunk, urgency).await?;

        let started = executor::now();
        let rewrite = {
            let state = chunk.state.borrow();
            let Some(job) = pick::pick(&facts(&state), self.options.compaction) else { return Ok(false) };
            let order = self.order_of(&state);
            let inputs = inputs(&state, &job);
            SegmentRewrite { chunk: Rc::clone(chunk), inputs, order, is_compressed: false, edit: RowEdit::Keep }
        };
        let fresh = self.rewrite(&rewrite, CompressionChange::Keep).await?;
        let rows: u64 = fresh.iter().map(|segment| segment.rows).sum();
        let elapsed = executor::now() - started;
        debug!(task = "compaction", chunk = %chunk.id, inputs = rewrite.inputs.len(), rows, ?elapsed, "compacted");
        self.finish_rewrite(rewrite).await?;
        Ok(true)
    }
}

fn inputs<D: Disk>(state: &ChunkState<D>, job: &CompactionJob) -> Vec<Rc<LiveSegment<D::File>>> {
    state.segments.iter().filter(|segment| job.inputs.contains(&segment.stored.id())).cloned().collect()
}

/// Greatest number of the chunk's segments that cover one moment.
pub(super) fn overlap<D: Disk>(chunk: &ShardChunk<D>) -> usize {
    pick::overlap(&facts(&chunk.state.borrow()))
}

fn facts<D: Disk>(state: &ChunkState<D>) -> Vec<RunFacts> {
    state.segments.iter().map(|segment| segment.facts()).collect()
}

impl<F: DiskFile> LiveSegment<F> {
    fn facts(&self) -> RunFacts {
        let is_compressed = self.is_compressed.get();
        RunFacts {
            segment: self.stored.id(),
            bytes: self.stored.file_bytes,
            time: self.stored.time,
            is_fixed: is_compressed || !self.is_rewritable(),
            is_compressed,
        }
    }
}
