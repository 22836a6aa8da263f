//! Compression of a chunk: all its decided rows are sorted in one order and fully encoded. A compressed chunk still
//! accepts rows, which stay uncompressed until the chunk is compressed again.
//!
//! The primary logs the request, and each replica rewrites its own files. A request stays in the manifest until it is
//! carried out, so neither a crash nor a failover loses it.

use std::rc::Rc;
use std::time::Instant;

use meridian_proto::{ChunkId, ColumnId, Epoch, Lsn, Rejection, Ts};
use tracing::info;

use super::chunk::{ChunkState, ShardChunk};
use super::rewrite::{CompressionChange, RowEdit, SegmentRewrite};
use super::{Inner, Shard};
use crate::disk::Disk;
use crate::error::EngineError;
use crate::manifest::CompressionV2;
use crate::order::{OrderColumn, RowOrder};
use crate::pace::{TurnUrgency, executor};

/// How a compressed chunk is sorted. Columns by their positions in the table's schema.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompressionOrder {
    pub segment_by: Vec<usize>,
    /// Empty: by time. The time column is added at the end when it is missing.
    pub order_by: Vec<OrderBy>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrderBy {
    pub column: usize,
    pub descending: bool,
    pub nulls_first: bool,
}

/// Outcome of [`Shard::compress`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressOutcome {
    /// Rows that were written, and the bytes of the segments before and after. A first compression gives this outcome,
    /// and so does one that adds newer rows.
    Compressed { rows: u64, bytes_before: u64, bytes_after: u64 },
    /// Compressed in this order before, without newer rows.
    AlreadyCompressed,
}

/// Outcome of [`Shard::decompress`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecompressOutcome {
    Decompressed,
    NotCompressed,
}

/// Size of a chunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChunkSizes {
    /// Rows in segments and in memory, including those of undecided transactions.
    pub rows: u64,
    /// An estimate of the part of `rows` that was deleted or replaced.
    pub dead_rows: u64,
    /// Bytes of the segments on the disk, and of the rows in memory.
    pub bytes: u64,
    pub segments: u64,
    /// Rows and bytes of the compressed segments.
    pub compressed_rows: u64,
    pub compressed_bytes: u64,
    /// Bytes of the segments that the compressed ones were made from.
    pub bytes_before_compression: Option<u64>,
    pub is_compressed: bool,
    /// Whether the chunk is compressed but has got rows since.
    pub has_uncompressed_rows: bool,
    /// Rows and bytes of the segments in the tier.
    pub tiered_rows: u64,
    pub tiered_bytes: u64,
}

impl<D: Disk> Shard<D> {
    /// Rewrites the chunk's decided rows into fully sorted segments. Appends and reads continue meanwhile. A shard
    /// rewrites one chunk at a time. The work finishes even when the caller is gone.
    pub async fn compress(
        &self,
        chunk: ChunkId,
        epoch: Epoch,
        order: CompressionOrder,
    ) -> Result<CompressOutcome, Rejection> {
        self.inner().check_alive()?;
        let chunk = self.inner().chunk(chunk)?;
        let order = {
            let state = chunk.state.borrow();
            state.replica.check(epoch)?;
            state.compression_order(&order)?
        };
        if chunk.state.borrow().is_as_requested(Some(&order)) {
            return Ok(CompressOutcome::AlreadyCompressed);
        }
        let requested_order = Some(order.clone());
        self.request_compression(chunk, epoch, requested_order, async move |inner, chunk, lsn| {
            inner.compress_chunk(chunk, lsn, order, TurnUrgency::Ordinary).await
        })
        .await
    }

    /// Ends the chunk's history below `floor`. Later rewrites give one timestamp to all commits up to it (R38).
    pub async fn raise_floor(&self, chunk: ChunkId, epoch: Epoch, floor: Ts) -> Result<(), Rejection> {
        self.inner().step(chunk, |state| state.replica.raise_floor(epoch, floor)).await
    }

    /// Turns the chunk into an ordinary one again, with its rows in the order of flushes.
    pub async fn decompress(&self, chunk: ChunkId, epoch: Epoch) -> Result<DecompressOutcome, Rejection> {
        self.inner().check_alive()?;
        let chunk = self.inner().chunk(chunk)?;
        chunk.state.borrow().replica.check(epoch)?;
        if chunk.state.borrow().is_as_requested(None) {
            return Ok(DecompressOutcome::NotCompressed);
        }
        self.request_compression(chunk, epoch, None, async |inner, chunk, lsn| {
            inner.decompress_chunk(chunk, lsn, TurnUrgency::Ordinary).await
        })
        .await
    }

    /// `None` when the chunk is not here.
    #[must_use]
    pub fn chunk_sizes(&self, chunk: ChunkId) -> Option<ChunkSizes> {
        self.inner().chunk(chunk).ok().map(|chunk| chunk.state.borrow().sizes())
    }

    /// Logs a compression request, then carries it out on this replica.
    async fn request_compression<T: 'static>(
        &self,
        chunk: Rc<ShardChunk<D>>,
        epoch: Epoch,
        order: Option<RowOrder>,
        carry_out: impl AsyncFnOnce(&Rc<Inner<D>>, &Rc<ShardChunk<D>>, Lsn) -> Result<T, EngineError> + 'static,
    ) -> Result<T, Rejection> {
        let inner = Rc::clone(self.inner());
        let work = async move {
            let _compression_lock = chunk.compressing.lock().await;
            let lsn = inner.start(&chunk, |state| state.replica.request_compression(epoch, order))?.finish().await?;
            let done = carry_out(&inner, &chunk, lsn).await;
            // The background loop retries a request that failed.
            inner.rewrites.due.raise();
            done.map_err(|error| Rejection::from(inner.fail_if_unsynced(error)))
        };
        self.in_background(async move { Ok(work.await) }).await?
    }
}

impl<D: Disk> Inner<D> {
    /// Runs a compression request without a caller: on another replica, or after a crash. False when none is due.
    pub async fn run_next_compression_request(self: &Rc<Self>, now: Instant) -> bool {
        let is_due =
            |chunk: &Rc<ShardChunk<D>>| !self.is_read_only() && chunk.rewrite_after.get().is_none_or(|at| at <= now);
        for chunk in self.chunks_with_compression_requests().into_iter().filter(is_due) {
            let request = chunk.state.borrow().replica.state().compression_request.clone();
            let (Some(request), Some(_compression_lock)) = (request, chunk.compressing.try_lock()) else { continue };
            let followed = match request.order {
                Some(order) => {
                    self.compress_chunk(&chunk, request.lsn, order, TurnUrgency::Alternating).await.map(drop)
                }
                None => self.decompress_chunk(&chunk, request.lsn, TurnUrgency::Alternating).await.map(drop),
            };
            self.note_rewrite(&chunk, followed, "could not compress or decompress chunk; will retry");
            return true;
        }
        false
    }

    pub fn chunks_with_compression_requests(&self) -> Vec<Rc<ShardChunk<D>>> {
        let has_request = |chunk: Rc<ShardChunk<D>>| chunk.state.borrow().replica.state().compression_request.is_some();
        let pending = self.rewrites.due.compression_requests(|id| self.chunk(*id).is_ok_and(has_request));
        pending.into_iter().flat_map(|id| self.chunk(id)).collect()
    }

    /// Ends a compression request that would change nothing.
    async fn dismiss_compression_request(&self, chunk: &ShardChunk<D>, request_lsn: Lsn) -> Result<(), EngineError> {
        self.edit_manifest(chunk, |manifest| manifest.state.finish_compression_request(request_lsn)).await?;
        chunk.state.borrow_mut().replica.finish_compression_request(request_lsn);
        Ok(())
    }

    async fn compress_chunk(
        self: &Rc<Self>,
        chunk: &Rc<ShardChunk<D>>,
        request_lsn: Lsn,
        order: RowOrder,
        urgency: TurnUrgency,
    ) -> Result<CompressOutcome, EngineError> {
        let _rewrite_lock = self.lock_for_rewrite(chunk, urgency).await?;
        // A rewrite works from the manifest, so the manifest must know every decision (R8).
        self.flush_chunk(chunk).await?;
        let Some((rewrite, bytes_before)) = self.plan_compression(chunk, order) else {
            return self
                .dismiss_compression_request(chunk, request_lsn)
                .await
                .map(|()| CompressOutcome::AlreadyCompressed);
        };
        let started = executor::now();
        let bytes_inputs = rewrite.inputs.iter().map(|input| input.stored.file_bytes).sum();
        let compression = CompressionV2 { order: (&rewrite.order).into(), bytes_before };
        let fresh = self.rewrite(&rewrite, CompressionChange::Requested(request_lsn, Some(compression))).await?;
        let (rows, bytes_after) = (fresh.iter().map(|s| s.rows).sum(), fresh.iter().map(|s| s.file_bytes).sum());
        let elapsed = executor::now() - started;
        info!(task = "compression", chunk = %chunk.id, rows, bytes_inputs, bytes_after, ?elapsed, "compressed chunk");
        self.finish_rewrite(rewrite).await?;
        self.rewrites.due.note_compaction(chunk.id, true);
        Ok(CompressOutcome::Compressed { rows, bytes_before: bytes_inputs, bytes_after })
    }

    /// The rewrite of all decided segments, and the bytes that they were made from; `None` when they are compressed in
    /// this order already.
    fn plan_compression(&self, chunk: &Rc<ShardChunk<D>>, order: RowOrder) -> Option<(SegmentRewrite<D>, u64)> {
        let state = chunk.state.borrow();
        let inputs: Vec<_> = state.segments.iter().filter(|segment| segment.is_rewritable()).cloned().collect();
        let is_same = state.files.compression.as_ref().is_some_and(|compression| compression.order.order() == order);
        if is_same && inputs.iter().all(|segment| segment.is_compressed.get()) {
            return None;
        }
        let plain = inputs.iter().filter(|segment| !segment.is_compressed.get());
        let plain_bytes: u64 = plain.map(|segment| segment.stored.file_bytes).sum();
        let before = state.files.compression.as_ref().map_or(0, |compression| compression.bytes_before);
        Some((
            SegmentRewrite { chunk: Rc::clone(chunk), inputs, order, is_compressed: true, edit: RowEdit::CutIntoBands },
            before + plain_bytes,
        ))
    }

    async fn decompress_chunk(
        self: &Rc<Self>,
        chunk: &Rc<ShardChunk<D>>,
        request_lsn: Lsn,
        urgency: TurnUrgency,
    ) -> Result<DecompressOutcome, EngineError> {
        let _rewrite_lock = self.lock_for_rewrite(chunk, urgency).await?;
        self.flush_chunk(chunk).await?;
        let is_compressed = chunk.state.borrow().files.compression.is_some();
        if !is_compressed {
            return self
                .dismiss_compression_request(chunk, request_lsn)
                .await
                .map(|()| DecompressOutcome::NotCompressed);
        }
        let rewrite = {
            let state = chunk.state.borrow();
            let compressed =
                state.segments.iter().filter(|segment| segment.is_compressed.get() && segment.is_rewritable());
            let order = self.order_of(&state);
            let inputs = compressed.cloned().collect();
            SegmentRewrite { chunk: Rc::clone(chunk), inputs, order, is_compressed: false, edit: RowEdit::Keep }
        };
        self.rewrite(&rewrite, CompressionChange::Requested(request_lsn, None)).await?;
        self.finish_rewrite(rewrite).await?;
        self.rewrites.due.note_compaction(chunk.id, true);
        self.rewrites.due.raise();
        Ok(DecompressOutcome::Decompressed)
    }
}

impl<D: Disk> ChunkState<D> {
    /// The order by column ids, as segments are written: the time column is always part of it. If time is the only
    /// order-by column, it is ascending, whatever was asked. Segments are read in either direction, and a segment in
    /// the order of flushes can be merged instead of sorted anew.
    pub(super) fn compression_order(&self, requested: &CompressionOrder) -> Result<RowOrder, Rejection> {
        let column = |position: usize| {
            let column = self.schema.columns.get(position).map(|column| column.id);
            column.ok_or_else(|| Rejection::Protocol(format!("compression by column {position}, which is not there")))
        };
        let segment_by =
            requested.segment_by.iter().map(|position| column(*position)).collect::<Result<Vec<_>, _>>()?;
        let mut order_by: Vec<OrderColumn> = Vec::new();
        for by in &requested.order_by {
            let OrderBy { descending, nulls_first, .. } = *by;
            let by = OrderColumn { column: column(by.column)?, descending, nulls_first };
            let is_new = |known: ColumnId| known != by.column;
            if order_by.iter().all(|known| is_new(known.column)) && segment_by.iter().all(|known| is_new(*known)) {
                order_by.push(by);
            }
        }
        if let Some(time) = self.sort.time.filter(|time| !segment_by.contains(time)) {
            if order_by.iter().all(|by| by.column != time) {
                order_by.push(OrderColumn::ascending(time));
            }
            if let [only] = order_by.as_mut_slice() {
                *only = OrderColumn::ascending(time);
            }
        }
        Ok(RowOrder { segment_by, order_by })
    }

    /// Whether a compression request would change nothing, and need not be logged.
    fn is_as_requested(&self, order: Option<&RowOrder>) -> bool {
        let current = self.files.compression.as_ref().map(|compression| compression.order.order());
        self.replica.state().compression_request.is_none()
            && current.as_ref() == order
            && !self.sizes().has_uncompressed_rows
    }

    fn sizes(&self) -> ChunkSizes {
        let in_memory = self.memtable.rows() + self.frozen.as_ref().map_or(0, |frozen| frozen.rows());
        let mut sizes = ChunkSizes {
            rows: in_memory,
            bytes: (self.memtable.bytes() + self.frozen.as_ref().map_or(0, |frozen| frozen.bytes())) as u64,
            segments: self.segments.len() as u64,
            bytes_before_compression: self.files.compression.as_ref().map(|compression| compression.bytes_before),
            is_compressed: self.files.compression.is_some(),
            ..ChunkSizes::default()
        };
        let mut has_plain = in_memory > 0;
        for segment in &self.segments {
            sizes.rows += segment.stored.rows;
            if segment.stored.is_object() {
                sizes.tiered_rows += segment.stored.rows;
                sizes.tiered_bytes += segment.stored.file_bytes;
            } else {
                sizes.bytes += segment.stored.file_bytes;
            }
            if segment.is_compressed.get() {
                sizes.compressed_rows += segment.stored.rows;
                sizes.compressed_bytes += segment.stored.file_bytes;
            } else {
                has_plain |= !segment.stored.is_object();
            }
        }
        sizes.dead_rows = self.estimate_dead_rows().min(sizes.rows);
        sizes.has_uncompressed_rows = sizes.is_compressed && has_plain;
        sizes
    }
}
