//! Rounds, which move a chunk's rows to the tier (R39). The primary rewrites its files without their purged rows,
//! uploads the result and reads it back. Then one record makes these objects the contents of every replica.
//!
//! A round keeps the objects that no purged tombstone hits. It ends without a record if the log has grown meanwhile.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use futures::{StreamExt, stream};
use meridian_proto::sqlstate::{DATA_CORRUPTED, OBJECT_IN_USE, OBJECT_NOT_IN_PREREQUISITE_STATE};
use meridian_proto::{ChunkId, Epoch, Lsn, Rejection, SegmentId};
use tracing::info;

use super::capture::SegmentBytes;
use super::chunk::{ChunkState, ShardChunk};
use super::compress::CompressionOrder;
use super::live_segment::LiveSegment;
use super::rewrite::{RowEdit, SegmentRewrite};
use super::{Inner, Shard};
use crate::disk::Disk;
use crate::error::EngineError;
use crate::layout;
use crate::manifest::{CompressionV2, SegmentV2};
use crate::objects::{SegmentFile, TierBackend, TieredSegment};
use crate::order::RowOrder;
use crate::pace::{TurnUrgency, executor};
use crate::record::TierV1;
use crate::replica::planted::{EngineBug, is_planted};
use crate::tombstone::RowTombstone;
use crate::tombstone_list::TombstoneV3;

/// Longest wait for running transactions. A statement that has just returned may not have told all its chunks yet.
const QUIET_WAIT: Duration = Duration::from_secs(2);
const QUIET_LOOK: Duration = Duration::from_millis(20);
/// Size of a tier record, which is mostly its tombstones: a million rows, and a quarter of the longest message.
const RECORD_BYTES_MAX: usize = 16 << 20;

type PurgedTombstones = Rc<[Rc<RowTombstone>]>;
type Segments<D> = Vec<Rc<LiveSegment<<D as Disk>::File>>>;

/// Outcome of [`Shard::tier`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TierOutcome {
    /// Bytes that the round has uploaded.
    Tiered { bytes: u64 },
    /// The chunk has no rows outside of the tier, and none to purge.
    Unchanged,
}

/// A round from its rewrite on.
struct Round {
    /// End of the log when the round began.
    begun: Lsn,
    record: TierV1,
    /// The new objects, which are still files in the chunk's directory.
    fresh: Vec<TieredSegment>,
}

impl<D: Disk> Shard<D> {
    /// Runs a round. Without an `order` the rows keep the one that they have. `confirm` gets the new objects, and
    /// fails unless the other replicas find them. The work finishes even when the caller is gone.
    ///
    /// # Errors
    /// 55006 for a chunk that is being written, 57P03 for a store that does not answer.
    pub async fn tier(
        &self,
        id: ChunkId,
        epoch: Epoch,
        order: Option<CompressionOrder>,
        confirm: impl AsyncFnOnce(Vec<TieredSegment>) -> Result<(), Rejection> + 'static,
    ) -> Result<TierOutcome, Rejection> {
        let (inner, chunk) = (Rc::clone(self.inner()), self.inner().chunk(id)?);
        inner.check_alive()?;
        chunk.state.borrow().replica.check(epoch)?;
        let missing = || failure(OBJECT_NOT_IN_PREREQUISITE_STATE, "tier.url is not set on a data node".to_owned());
        let objects = inner.options.objects.clone().ok_or_else(missing)?;
        let order = order.map(|order| chunk.state.borrow().compression_order(&order)).transpose()?;
        let work = async move {
            let _compression_lock = chunk.compressing.lock().await;
            if !inner.needs_round(&chunk.state.borrow()) {
                return Ok(TierOutcome::Unchanged);
            }
            let round = inner.start_round(&chunk, epoch, order, &objects).await?;
            let files: Vec<SegmentId> = round.fresh.iter().map(|object| object.segment).collect();
            chunk.state.borrow_mut().files.objects_uploading.clone_from(&files);
            let finished = inner.finish_round(&chunk, epoch, round, objects.as_ref(), confirm).await;
            chunk.state.borrow_mut().files.objects_uploading.clear();
            inner.discard(&chunk, files.into_iter()).await;
            finished
        };
        self.in_background(async move { Ok(work.await) }).await?
    }

    /// The tiered chunks of which this shard is the primary, and whose deleted rows a round would purge now.
    #[must_use]
    pub fn chunks_awaiting_round(&self) -> Vec<ChunkId> {
        let (inner, now) = (self.inner(), executor::now());
        let awaits = |chunk: &&Rc<ShardChunk<D>>| {
            let state = chunk.state.borrow();
            state.is_tiered()
                && state.replica.role().leads()
                && !state.expired_tombstones(now, inner.options.history).is_empty()
        };
        inner.chunks.borrow().values().filter(awaits).map(|chunk| chunk.id).collect()
    }

    /// The objects that a replica, a round or a reader may still need (R40). Any other object that existed when the
    /// catalog last confirmed this epoch is garbage for ever.
    pub fn needed_objects(&self, id: ChunkId, epoch: Epoch) -> Result<BTreeSet<SegmentId>, Rejection> {
        self.inner().check_alive()?;
        let chunk = self.inner().chunk(id)?;
        let state = chunk.state.borrow();
        state.replica.check(epoch)?;
        let held = state.files.objects_held.iter().filter_map(Weak::upgrade).map(|object| object.stored.id());
        let uploading =
            state.files.objects_uploading.iter().copied().filter(|_| !is_planted(EngineBug::UploadsCollected));
        Ok(state.replica.named_objects().chain(held).chain(uploading).collect())
    }

    /// Whether a scan of the chunk may have to wait for the tier.
    #[must_use]
    pub fn is_tiered(&self, id: ChunkId) -> bool {
        self.inner().chunk(id).is_ok_and(|chunk| chunk.state.borrow().is_tiered())
    }

    /// Whether the replica has a tier record with objects, applied or not.
    #[must_use]
    pub fn names_objects(&self, id: ChunkId) -> bool {
        self.inner().chunk(id).is_ok_and(|chunk| chunk.state.borrow().replica.named_objects().next().is_some())
    }

    /// The objects that a scan of the chunk reads.
    pub fn tiered_objects(&self, id: ChunkId) -> Result<Vec<TieredSegment>, Rejection> {
        let chunk = self.inner().chunk(id)?;
        let state = chunk.state.borrow();
        let objects = state.segments.iter().filter(|segment| segment.stored.is_object());
        Ok(objects.map(|segment| object_of(id, &segment.stored)).collect())
    }

    /// Begins to fetch the ends of the objects that a scan of the chunk will open.
    pub fn prefetch(&self, id: ChunkId) {
        let Some(objects) = &self.inner().options.objects else { return };
        let Ok(chunk) = self.inner().chunk(id) else { return };
        for segment in
            chunk.state.borrow().segments.iter().filter(|segment| segment.stored.is_object() && !segment.is_open())
        {
            objects.prefetch(object_of(id, &segment.stored));
        }
    }
}

impl<D: Disk> Inner<D> {
    fn needs_round(&self, state: &ChunkState<D>) -> bool {
        !state.memtable.is_empty()
            || state.frozen.is_some()
            || state.segments.iter().any(|segment| !segment.stored.is_object())
            || !state.expired_tombstones(executor::now(), self.options.history).is_empty()
    }

    /// Writes the new objects as files.
    async fn start_round(
        self: &Rc<Self>,
        chunk: &Rc<ShardChunk<D>>,
        epoch: Epoch,
        order: Option<RowOrder>,
        objects: &Arc<dyn TierBackend>,
    ) -> Result<Round, Rejection> {
        let deadline = executor::now() + QUIET_WAIT;
        while chunk.state.borrow().replica.quiet_end(epoch).is_err() && executor::now() < deadline {
            executor::sleep(QUIET_LOOK).await;
        }
        let explain = |error| chunk.explain(self.fail_if_unsynced(error).into());
        // The tier is asked without the shard's rewrite lock, so that an outage blocks no compaction.
        self.find_hits_in_objects(chunk).await.map_err(explain)?;
        let _rewrite_lock = self.lock_for_rewrite(chunk, TurnUrgency::Ordinary).await?;
        let begun = chunk.state.borrow().replica.quiet_end(epoch)?;
        self.flush_chunk(chunk).await.map_err(explain)?;
        chunk.state.borrow().replica.check_quiet_since(epoch, begun)?;
        let (purged, mut record) = self.split_tombstones(&chunk.state.borrow())?;
        self.find_hits_in_objects(chunk).await.map_err(explain)?;
        let (inputs, order, is_compressed) = self.plan_round(&chunk.state.borrow(), order, &purged, &mut record);
        let edit = RowEdit::Tier(purged, Arc::clone(objects));
        let rewrite = SegmentRewrite { chunk: Rc::clone(chunk), inputs, order, is_compressed, edit };
        let fresh = self.write_fresh(&rewrite).await.map_err(explain)?;
        let round_objects = fresh.iter().map(|segment| object_of(chunk.id, segment)).collect();
        record.objects.extend(fresh);
        Ok(Round { begun, record, fresh: round_objects })
    }

    /// Matches the tombstones with the objects, if any of them are to be purged.
    async fn find_hits_in_objects(&self, chunk: &ShardChunk<D>) -> Result<(), EngineError> {
        let (segments, tombstones) = {
            let state = chunk.state.borrow();
            let expired = state.expired_tombstones(executor::now(), self.options.history);
            if expired.is_empty() {
                return Ok(());
            }
            let mut segments = state.segments.clone();
            segments.retain(|segment| !expired.iter().any(|(_, tombstone)| segment.is_object_emptied_by(tombstone)));
            (segments, state.chunk_tombstones())
        };
        for object in segments.iter().filter(|segment| segment.stored.is_object()) {
            let reader =
                object.reader(&self.disk, chunk.id_and_directory(), self.options.cluster, &self.opened).await?;
            object.find_hits(&reader, &tombstones).await?;
        }
        Ok(())
    }

    /// The tombstones that the round purges, and a record with the others.
    fn split_tombstones(&self, state: &ChunkState<D>) -> Result<(PurgedTombstones, TierV1), Rejection> {
        let (folded, expired) =
            (state.replica.state(), state.expired_tombstones(executor::now(), self.options.history));
        let mut left = folded.tombstones.all();
        left.retain(|(lsn, _)| expired.binary_search_by_key(lsn, |(expired_lsn, _)| *expired_lsn).is_err());
        if left.iter().map(|(_, tombstone)| tombstone.rows.memory_bytes()).sum::<usize>() > RECORD_BYTES_MAX {
            let message = "many rows of the chunk were changed within data.history; it can be tiered after that time";
            return Err(failure(OBJECT_IN_USE, message.to_owned()));
        }
        let horizon =
            expired.iter().filter_map(|(_, tombstone)| tombstone.commit()).fold(folded.gc_horizon, Ord::max).0;
        let (tombstones, compression) = (left.iter().map(TombstoneV3::of).collect(), state.files.compression.clone());
        let record = TierV1 { objects: Vec::new(), tombstones, horizon, compression };
        Ok((expired.into_iter().map(|(_, tombstone)| tombstone).collect(), record))
    }

    /// The segments to rewrite, their new order, and whether that is one of compression. The other segments go into the
    /// record. Small objects are merged once they are many, since each costs a scan a request.
    fn plan_round(
        &self,
        state: &ChunkState<D>,
        order: Option<RowOrder>,
        purged: &[Rc<RowTombstone>],
        record: &mut TierV1,
    ) -> (Segments<D>, RowOrder, bool) {
        let limits = self.options.compaction;
        let is_small = |segment: &LiveSegment<D::File>| {
            segment.stored.is_object() && segment.stored.file_bytes <= limits.small_bytes_max
        };
        let merges_small = state.segments.iter().filter(|segment| is_small(segment)).count() >= limits.small_count;
        let mut left = state.segments.clone();
        left.retain(|segment| !purged.iter().any(|tombstone| segment.is_object_emptied_by(tombstone)));
        let (inputs, kept): (Vec<_>, Vec<_>) = left.into_iter().partition(|segment| {
            !segment.stored.is_object() || (merges_small && is_small(segment)) || !segment.hits.of(purged).is_empty()
        });
        record.objects = kept.iter().map(|object| object.store()).collect();
        let former = record.compression.as_ref().map(|compression| compression.order.order());
        let has_columns = |order: &RowOrder| {
            let mut columns = order.segment_by.iter().chain(order.order_by.iter().map(|by| &by.column));
            columns.all(|column| state.schema.position_of(*column).is_some())
        };
        let order = order.or(former.filter(has_columns));
        if let Some(order) = &order {
            let plain = inputs.iter().filter(|input| !input.is_compressed.get()).map(|input| input.stored.file_bytes);
            let bytes_before =
                record.compression.as_ref().map_or(0, |compression| compression.bytes_before) + plain.sum::<u64>();
            record.compression = Some(CompressionV2 { order: order.into(), bytes_before });
        }
        let is_compressed = order.is_some();
        (inputs, order.unwrap_or_else(|| self.order_of(state)), is_compressed)
    }

    async fn finish_round(
        self: &Rc<Self>,
        chunk: &Rc<ShardChunk<D>>,
        epoch: Epoch,
        Round { begun, record, fresh }: Round,
        objects: &dyn TierBackend,
        confirm: impl AsyncFnOnce(Vec<TieredSegment>) -> Result<(), Rejection>,
    ) -> Result<TierOutcome, Rejection> {
        let (started, bytes) = (executor::now(), fresh.iter().map(|object| object.bytes).sum());
        let uploads = async {
            for object in &fresh {
                chunk.state.borrow().replica.check_quiet_since(epoch, begun)?;
                self.upload(chunk, *object, objects).await?;
            }
            confirm(fresh).await
        };
        match select(pin!(uploads), pin!(self.life.ended())).await {
            Either::Left((uploaded, _)) => uploaded?,
            Either::Right(_) => self.check_alive()?,
        }
        self.start(chunk, |state| state.replica.tier(epoch, begun, record))?.finish().await?;
        info!(task = "tiering", chunk = %chunk.id, bytes, elapsed = ?(executor::now() - started), "tiered chunk");
        // The record stands whether or not the files can be deleted now.
        if let Err(error) = self.flush_chunk(chunk).await {
            self.note_background(error, "could not delete tiered files; left for the next flush");
        }
        Ok(TierOutcome::Tiered { bytes })
    }

    /// The object is read back, since it will be the only copy of its rows.
    async fn upload(
        &self,
        chunk: &ShardChunk<D>,
        object: TieredSegment,
        objects: &dyn TierBackend,
    ) -> Result<(), Rejection> {
        let opened = async {
            let file =
                SegmentFile::Local(self.disk.open(&layout::segment_path(&chunk.directory, object.segment)).await?);
            SegmentBytes::open(self.options.cluster, chunk, file, (object.segment, object.bytes)).await
        };
        let (file, checksum) = (opened.await.map_err(|error| chunk.explain(error.into()))?, &Cell::new(0));
        let parts = stream::try_unfold(file, |mut file| async move {
            let part = file.next().await?.inspect(|part| checksum.set(crc32c::crc32c_append(checksum.get(), part)));
            Ok(part.map(|part| (part, file)))
        });
        objects.write(object, parts.boxed_local()).await?;
        if is_planted(EngineBug::UploadTrusted) || objects.checksum(object).await? == checksum.get() {
            return Ok(());
        }
        Err(failure(DATA_CORRUPTED, format!("the tier returns other bytes of chunk {} than it was given", chunk.id)))
    }
}

fn object_of(chunk: ChunkId, segment: &SegmentV2) -> TieredSegment {
    TieredSegment { chunk, segment: segment.id(), bytes: segment.file_bytes }
}

fn failure(sqlstate: &str, message: String) -> Rejection {
    Rejection::Statement { sqlstate: sqlstate.to_owned(), message }
}
