//! Brings old segments in line with their table's indexes, one at a time in the background. A segment that lacks the
//! order of the key or a filter is rewritten. Footers tell what is left to do, so a crash loses no progress.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Instant;

use meridian_proto::{ChunkId, ColumnId, TableId};
use tracing::info;

use super::chunk::{ChunkState, ShardChunk};
use super::live_segment::LiveSegment;
use super::rewrite::{CompressionChange, RowEdit, SegmentRewrite};
use super::{Inner, Shard};
use crate::disk::Disk;
use crate::error::EngineError;
use crate::index::IndexedColumns;
use crate::order::RowOrder;
use crate::pace::TurnUrgency;

impl<D: Disk> Shard<D> {
    /// Replaces the indexes of these tables. A shard forgets them when it closes.
    pub fn set_indexes(&self, tables: &BTreeMap<TableId, IndexedColumns>) {
        let inner = self.inner();
        let mut known = inner.indexes.borrow_mut();
        for (table, indexes) in tables {
            if *indexes == IndexedColumns::default() {
                known.remove(table);
            } else {
                known.insert(*table, Rc::new(indexes.clone()));
            }
        }
        for chunk in inner.chunks.borrow().values().filter(|chunk| tables.contains_key(&chunk.state.borrow().table)) {
            inner.rewrites.due.note_indexing(chunk.id, true);
        }
        inner.rewrites.due.raise();
    }

    /// Bytes of the chunk's filters for each indexed column, in the segments that were checked so far.
    #[must_use]
    pub fn filter_bytes(&self, chunk: ChunkId) -> BTreeMap<ColumnId, u64> {
        let mut sums = BTreeMap::new();
        let Ok(chunk) = self.inner().chunk(chunk) else { return sums };
        let state = chunk.state.borrow();
        let indexes = self.inner().indexes_of(state.table);
        for (column, bytes) in state.segments.iter().filter_map(|segment| segment.filter_bytes.get()).flatten() {
            if let Some(bytes) = bytes.filter(|_| indexes.columns.contains(column)) {
                *sums.entry(*column).or_default() += bytes;
            }
        }
        sums
    }
}

impl<D: Disk> Inner<D> {
    /// Checks one segment, and rewrites it if need be. False when none is due.
    pub async fn index_next(self: &Rc<Self>, now: Instant) -> bool {
        let Some(chunk) = self.pick_indexing(now) else { return false };
        let indexed = self.index_segment(&chunk).await;
        self.note_rewrite(&chunk, indexed, "could not build indexes for segment; will retry");
        true
    }

    fn pick_indexing(&self, now: Instant) -> Option<Rc<ShardChunk<D>>> {
        let mut from = ChunkId(0);
        while let Some(id) = self.rewrites.due.next_indexing(from) {
            from = ChunkId(id.0 + 1);
            let chunk = self.chunk(id).ok().filter(|chunk| self.unchecked_segment(&chunk.state.borrow()).is_some());
            let Some(chunk) = chunk else {
                self.rewrites.due.note_indexing(id, false);
                continue;
            };
            // A rewrite needs space before it frees any.
            if !self.is_read_only() && !chunk.is_leaving() && chunk.rewrite_after.get().is_none_or(|at| at <= now) {
                return Some(chunk);
            }
        }
        None
    }

    async fn index_segment(self: &Rc<Self>, chunk: &Rc<ShardChunk<D>>) -> Result<(), EngineError> {
        let _rewrite_lock = self.lock_for_rewrite(chunk, TurnUrgency::Alternating).await?;
        let Some(segment) = self.unchecked_segment(&chunk.state.borrow()) else { return Ok(()) };
        if segment.filter_bytes.get().is_none() {
            let reader =
                segment.reader(&self.disk, chunk.id_and_directory(), self.options.cluster, &self.opened).await?;
            segment.filter_bytes.get_or_init(|| reader.filter_bytes());
            return Ok(());
        }
        let (rows, by_key) = (segment.stored.rows, self.key_order(&chunk.state.borrow(), &segment));
        let mut rewrite = SegmentRewrite::of_one(chunk, segment, RowEdit::Keep);
        rewrite.order = by_key.unwrap_or(rewrite.order);
        self.rewrite(&rewrite, CompressionChange::Keep).await?;
        info!(task = "indexing", chunk = %chunk.id, rows, "built indexes for segment");
        self.finish_rewrite(rewrite).await
    }

    /// The first segment that is not known to have all that the indexes ask for.
    fn unchecked_segment(&self, state: &ChunkState<D>) -> Option<Rc<LiveSegment<D::File>>> {
        let indexes = self.indexes.borrow().get(&state.table).cloned()?;
        let is_doubted = |segment: &&Rc<LiveSegment<D::File>>| {
            let order = segment.stored.order.order();
            let mut wanted = indexes.filtered(&state.sort, &order, &state.schema);
            // Release 0.2.0 gave a space key no filter, and years of its chunks are not worth a rewrite for one.
            wanted.retain(|column| !state.sort.has(*column));
            let lacks_filter = segment.filter_bytes.get().map_or(!wanted.is_empty(), |columns| {
                columns.iter().any(|(column, bytes)| bytes.is_none() && wanted.contains(column))
            });
            lacks_filter || self.key_order(state, segment).is_some_and(|by_key| by_key != order)
        };
        state.segments.iter().filter(|segment| segment.is_rewritable()).find(is_doubted).cloned()
    }

    /// The order that the table's key or series ask of a segment, if any.
    fn key_order(&self, state: &ChunkState<D>, segment: &LiveSegment<D::File>) -> Option<RowOrder> {
        let is_due = !segment.is_compressed.get() && self.indexes_of(state.table).reorders(segment.stored.time);
        is_due.then(|| self.order_of(state))
    }
}
