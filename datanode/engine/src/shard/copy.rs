//! Copies of a chunk for lagging replicas (R9): segments, then the manifest that names them. The log brings the rest.
//! Objects stay where they are.
//!
//! A copy goes in rounds. Each round flushes the chunk and sends the segments that are new. The last round is the one
//! after which the primary still has the log's tail in memory.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use meridian_proto::{ChunkId, Epoch, Lsn, Rejection, SegmentId};

use super::chunk::{ChunkState, ShardChunk};
use super::live_segment::LiveSegment;
use super::options::ChunkSpec;
use super::{Inner, Shard};
use crate::disk::{AlignedBuffer, BLOCK_BYTES, Disk, DiskFile};
use crate::error::EngineError;
use crate::layout;
use crate::manifest::{self, ManifestV3, SegmentV2};
use crate::pace::executor;
use crate::record::LocalRecord;

/// Bytes of a segment that are copied at once; a multiple of the disk's block.
const PART_BYTES: u64 = 256 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyPart {
    /// The next bytes of a segment's file.
    Segment { segment: SegmentId, contents: Bytes, is_last: bool },
    /// The last part.
    Manifest(Bytes),
}

/// The source of a copy.
pub struct ChunkCopy<D: Disk> {
    shard: Shard<D>,
    chunk: Rc<ShardChunk<D>>,
    epoch: Epoch,
    round: Round<D>,
    sent: BTreeSet<SegmentId>,
    /// Position within the segment that is being sent.
    position: u64,
    bytes_done: u64,
}

/// A chunk as of one acknowledged position. Its files stay while this lives, whatever is compacted meanwhile.
struct Round<D: Disk> {
    manifest: ManifestV3,
    _segments: Vec<Rc<LiveSegment<D::File>>>,
}

impl<D: Disk> ChunkCopy<D> {
    /// The last LSN that the copy covers so far.
    #[must_use]
    pub fn upto(&self) -> Lsn {
        Lsn(self.round.manifest.state.lsn)
    }

    /// Bytes that were sent, and all bytes of the rounds so far.
    #[must_use]
    pub fn progress(&self) -> (u64, u64) {
        let left = self.unsent().map(|segment| segment.file_bytes).sum::<u64>() - self.position;
        (self.bytes_done, self.bytes_done + left)
    }

    pub async fn next_part(&mut self) -> Result<CopyPart, Rejection> {
        loop {
            self.chunk.state.borrow().replica.check(self.epoch)?;
            self.chunk.copied_at.set(Some(executor::now()));
            let next = self.unsent().next().map(|segment| (segment.id(), segment.file_bytes));
            if let Some((segment, file_bytes)) = next {
                return self.read_part(segment, file_bytes).await.map_err(|error| self.chunk.explain(error.into()));
            }
            if self.chunk.state.borrow().replica.can_continue(self.upto()) {
                self.round.manifest.epoch = self.epoch.0;
                return Ok(CopyPart::Manifest(manifest::payload(&self.round.manifest).into()));
            }
            self.round = self.shard.start_round(&self.chunk).await?;
        }
    }

    fn unsent(&self) -> impl Iterator<Item = &SegmentV2> {
        self.round.manifest.segments.iter().filter(|segment| !segment.is_object() && !self.sent.contains(&segment.id()))
    }

    async fn read_part(&mut self, segment: SegmentId, file_bytes: u64) -> Result<CopyPart, EngineError> {
        let file = self.shard.inner().disk.open(&layout::segment_path(&self.chunk.directory, segment)).await?;
        let length = PART_BYTES.min(file_bytes - self.position);
        let contents = Bytes::copy_from_slice(&file.read_at(self.position, length as usize).await?);
        if contents.len() as u64 != length {
            return Err(EngineError::corruption(file.path(), self.position, "the file is cut off"));
        }
        self.position += length;
        self.bytes_done += length;
        let is_last = self.position == file_bytes;
        if is_last {
            self.sent.insert(segment);
            self.position = 0;
        }
        Ok(CopyPart::Segment { segment, contents, is_last })
    }
}

impl<D: Disk> Shard<D> {
    /// Begins a copy of a chunk that this shard leads.
    pub async fn copy_chunk(&self, id: ChunkId, epoch: Epoch) -> Result<ChunkCopy<D>, Rejection> {
        let chunk = self.inner().chunk(id)?;
        chunk.state.borrow().replica.check(epoch)?;
        chunk.copied_at.set(Some(executor::now()));
        let round = self.start_round(&chunk).await?;
        Ok(ChunkCopy { shard: self.clone(), chunk, epoch, round, sent: BTreeSet::new(), position: 0, bytes_done: 0 })
    }

    async fn start_round(&self, chunk: &Rc<ShardChunk<D>>) -> Result<Round<D>, Rejection> {
        self.inner().check_alive()?;
        let flushed = self.flush_in_background(Rc::clone(chunk)).await;
        let _flushing = chunk.flushing.lock().await;
        let manifest = self.inner().load_manifest(chunk).await;
        let state = chunk.state.borrow();
        // A full disk cannot flush, and can still give away the chunks that were flushed before.
        if !manifest.as_ref().is_ok_and(|manifest| state.replica.can_continue(Lsn(manifest.state.lsn))) {
            flushed?;
        }
        let manifest = manifest.map_err(|error| chunk.explain(error.into()))?;
        Ok(Round { manifest, _segments: state.segments.iter().chain(&state.files.garbage).cloned().collect() })
    }

    /// Replaces a lagging replica by a copy of the spec's epoch that reaches at least to `upto`, and opens it. A crash
    /// leaves the old replica, none, or the whole copy.
    pub async fn receive_chunk(
        &self,
        spec: ChunkSpec,
        upto: Lsn,
        parts: impl Stream<Item = CopyPart> + Unpin,
    ) -> Result<(), Rejection> {
        let (inner, id, epoch) = (self.inner(), spec.chunk, spec.replicas.epoch);
        let accepts = |old: Rc<ShardChunk<D>>| old.state.borrow().replica.accepts_copy(epoch, upto);
        if !spec.replicas.lagging.contains(&inner.options.node) || !inner.chunk(id).map_or(true, accepts) {
            return Err(Rejection::Conflict(format!("this replica of chunk {id} needs no copy")));
        }
        let _claim = inner.removals.lock_directory(id)?;
        match inner.chunk(id) {
            Ok(old) => inner.remove(&old).await?,
            // An earlier attempt may have left files.
            Err(_) => {
                inner.log_local(id, epoch, LocalRecord::Removed).await?;
                inner.delete_directory(id).await?;
            }
        }
        let state = match inner.fill_directory(id, epoch, parts).await {
            Ok(state) => state,
            Err(rejection) => return inner.delete_directory(id).await.and(Err(rejection)),
        };
        inner.admit(id, state);
        self.open_chunk(spec).await
    }
}

impl<D: Disk> Inner<D> {
    /// Takes in a chunk whose directory is complete.
    pub(super) fn admit(&self, id: ChunkId, state: ChunkState<D>) {
        self.count_tombstones(0, state.replica.state().tombstone_bytes);
        let chunk = ShardChunk::new(id, &self.options, state, &self.rewrites.due);
        self.removals.pins.borrow_mut().remove(&id);
        self.note_work(&chunk);
        self.chunks.borrow_mut().insert(id, chunk);
        // The segments may be older than the table's indexes.
        self.rewrites.due.raise();
    }

    async fn fill_directory(
        &self,
        id: ChunkId,
        epoch: Epoch,
        parts: impl Stream<Item = CopyPart> + Unpin,
    ) -> Result<ChunkState<D>, Rejection> {
        let (directory, arrived_at) = (layout::chunk_directory(&self.options.directory, id), self.wal.end().into());
        self.log_local(id, epoch, LocalRecord::Receiving).await?;
        self.checked(self.disk.create_directory(&directory).await)?;
        self.checked(self.disk.sync_directory(&layout::chunks_directory(&self.options.directory)).await)?;
        let (manifest, mut received) = self.receive_segments(id, epoch, parts).await?;
        let manifest = ManifestV3 { arrived_at, ..manifest };
        if manifest.epoch != epoch.0
            || !manifest.segments.iter().all(|segment| segment.is_object() || received.remove(&segment.id()))
        {
            return Err(Rejection::Protocol(format!("the manifest does not fit the copy of chunk {id}")));
        }
        let state = ChunkState::restore(id, &self.options, &manifest).map_err(Rejection::Protocol)?;
        // The remaining segments were compacted at the source between two rounds.
        for segment in received {
            self.disk.remove(&layout::segment_path(&directory, segment)).await?;
        }
        // A manifest may never name a segment that a power cut can take away.
        self.checked(self.disk.sync_directory(&directory).await)?;
        self.checked(manifest::store(&self.disk, &directory, self.options.owner_of(id), &manifest).await)?;
        Ok(state)
    }

    /// Writes and verifies segments until the manifest arrives.
    async fn receive_segments(
        &self,
        id: ChunkId,
        epoch: Epoch,
        mut parts: impl Stream<Item = CopyPart> + Unpin,
    ) -> Result<(ManifestV3, BTreeSet<SegmentId>), Rejection> {
        let directory = layout::chunk_directory(&self.options.directory, id);
        let mut received = BTreeSet::new();
        let mut open: Option<(SegmentId, D::File, usize)> = None;
        loop {
            let (segment, contents, is_last) = match parts.next().await {
                Some(CopyPart::Segment { segment, contents, is_last }) => (segment, contents, is_last),
                Some(CopyPart::Manifest(bytes)) => {
                    return Ok((manifest::from_payload(&bytes).map_err(Rejection::Protocol)?, received));
                }
                None => return Err(Rejection::Unavailable(format!("the copy of chunk {id} was canceled"))),
            };
            let (file, position) = match open.take() {
                Some((open_segment, file, position))
                    if open_segment == segment && position.is_multiple_of(BLOCK_BYTES) =>
                {
                    (file, position)
                }
                None if !received.contains(&segment) => {
                    (self.disk.create(&layout::segment_path(&directory, segment)).await?, 0)
                }
                _ => return Err(Rejection::Protocol(format!("the parts of segment {segment} are out of order"))),
            };
            file.write_at(position as u64, AlignedBuffer::of(&contents)).await?;
            if is_last {
                self.checked(file.sync().await)?;
                self.verify_segment(id, segment, &async |_| Ok(())).await?;
                received.insert(segment);
            } else {
                open = Some((segment, file, position + contents.len()));
            }
            self.renew_arrival(id, epoch).await?;
        }
    }

    /// Repeats the record of an arrival in the newest log file, so that a long copy does not pin the shard's log.
    pub(super) async fn renew_arrival(&self, id: ChunkId, epoch: Epoch) -> Result<(), Rejection> {
        let is_old = self.removals.pins.borrow().get(&id).is_some_and(|file| *file < self.wal.end().file);
        if is_old { self.log_local(id, epoch, LocalRecord::Receiving).await } else { self.check_alive() }
    }

    pub(super) fn checked(&self, result: Result<(), impl Into<EngineError>>) -> Result<(), Rejection> {
        result.map_err(|error| self.fail_if_unsynced(error.into()).into())
    }
}
