//! Copies of a chunk for followers (R9): a manifest with the segments that it names. The log brings the rest.

use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use meridian_proto::{ChunkId, Epoch, Lsn, Refusal, SegmentId};

use super::chunk::{Chunk, ChunkState};
use super::live_segment::LiveSegment;
use super::options::ChunkSpec;
use super::{Inner, Shard};
use crate::disk::{AlignedBuffer, Disk, DiskFile};
use crate::error::EngineError;
use crate::manifest::{self, ManifestV3, SegmentV2};
use crate::record::Local;
use crate::segment::{SegmentExpectation, SegmentReader};
use crate::{layout, stored};

/// Bytes of a segment that are copied at once; a multiple of the disk's block.
const PART_BYTES: usize = 1 << 20;

/// A chunk as of one acknowledged position. Its files stay while this lives, whatever is compacted meanwhile.
pub struct ChunkCopy<D: Disk> {
    /// The description that [`Shard::receive_chunk`] takes.
    pub manifest: Bytes,
    disk: D,
    chunk: Rc<Chunk<D>>,
    _segments: Vec<Rc<LiveSegment<D::File>>>,
}

/// The files of a copy, as its receiver reaches them.
#[expect(async_fn_in_trait, reason = "a shard's futures stay on its thread and need not be Send")]
pub trait CopySource {
    async fn read(&self, segment: SegmentId, position: u64, length: usize) -> Result<Bytes, Refusal>;
}

impl<D: Disk> CopySource for ChunkCopy<D> {
    async fn read(&self, segment: SegmentId, position: u64, length: usize) -> Result<Bytes, Refusal> {
        let file = self.disk.open(&layout::segment_path(&self.chunk.directory, segment)).await?;
        Ok(Bytes::copy_from_slice(&file.read_at(position, length.min(PART_BYTES)).await?))
    }
}

impl<D: Disk> Shard<D> {
    /// Flushes a chunk that this shard leads, and offers the result.
    pub async fn copy_chunk(&self, id: ChunkId, epoch: Epoch) -> Result<ChunkCopy<D>, Refusal> {
        let inner = self.inner();
        inner.check_alive()?;
        let chunk = inner.chunk(id)?;
        chunk.state.borrow().replica.check(epoch)?;
        self.flush_in_background(Rc::clone(&chunk)).await?;
        let _flushing = chunk.flushing.lock().await;
        let manifest = inner.load_manifest(&chunk).await.map_err(|error| chunk.explain(error.into()))?;
        let state = chunk.state.borrow();
        Ok(ChunkCopy {
            manifest: Bytes::copy_from_slice(&stored::to_bytes(&ManifestV3 { epoch: epoch.0, ..manifest })),
            disk: inner.disk.clone(),
            chunk: Rc::clone(&chunk),
            _segments: state.segments.iter().chain(&state.files.garbage).cloned().collect(),
        })
    }

    /// Replaces a follower's replica by a copy that was made in the spec's epoch, and opens it. A crash leaves the old
    /// replica, none, or the whole copy.
    pub async fn receive_chunk(
        &self,
        spec: ChunkSpec,
        manifest: &[u8],
        source: &impl CopySource,
    ) -> Result<(), Refusal> {
        let (inner, id, epoch) = (self.inner(), spec.chunk, spec.replicas.epoch);
        let mut manifest: ManifestV3 = stored::from_bytes(manifest).map_err(Refusal::Protocol)?;
        let state = ChunkState::restore(id, &inner.options, &manifest).map_err(Refusal::Protocol)?;
        inner.check_copy(&spec, &manifest)?;
        let _claim = inner.removals.claim(id)?;
        match inner.chunk(id) {
            Ok(old) => inner.remove(&old).await?,
            // An earlier attempt may have left files.
            Err(_) => {
                inner.log_local(id, epoch, Local::Removed).await?;
                inner.delete_folder(id).await?;
            }
        }
        manifest.arrived_at = inner.wal.end().into();
        inner.log_local(id, epoch, Local::Receiving).await?;
        let chunk = Chunk::new(id, &inner.options, state, &inner.rewrites.due);
        if let Err(refusal) = inner.fill_folder(&chunk, &manifest, source).await {
            inner.delete_folder(id).await?;
            return Err(refusal);
        }
        chunk.state.borrow_mut().files.arrived_at = manifest.arrived_at.into();
        inner.removals.pins.borrow_mut().remove(&id);
        inner.note_work(&chunk);
        inner.chunks.borrow_mut().insert(id, chunk);
        self.open_chunk(spec).await
    }
}

impl<D: Disk> Inner<D> {
    fn check_copy(&self, spec: &ChunkSpec, manifest: &ManifestV3) -> Result<(), Refusal> {
        let (chunk, asked, current) = (spec.chunk, Epoch(manifest.epoch), spec.replicas.epoch);
        if asked != current {
            return Err(Refusal::StaleEpoch { chunk, asked, current });
        }
        let accepts = |old: Rc<Chunk<D>>| old.state.borrow().replica.accepts_copy(asked, Lsn(manifest.state.lsn));
        if !spec.replicas.followers.contains(&self.options.node) || !self.chunk(chunk).map_or(true, accepts) {
            return Err(Refusal::Conflict(format!("this replica of chunk {chunk} needs no copy")));
        }
        Ok(())
    }

    async fn fill_folder(
        &self,
        chunk: &Chunk<D>,
        manifest: &ManifestV3,
        source: &impl CopySource,
    ) -> Result<(), Refusal> {
        self.checked(self.disk.create_directory(&chunk.directory).await)?;
        self.checked(self.disk.sync_directory(&layout::chunks_directory(&self.options.directory)).await)?;
        for segment in &manifest.segments {
            self.fetch_segment(&chunk.directory, segment, source).await?;
            let expected = SegmentExpectation { cluster: self.options.cluster, chunk: chunk.id, segment: segment.id() };
            SegmentReader::open(&self.disk, &chunk.directory, expected).await?;
        }
        // A manifest may never name a segment that a power cut can take away.
        self.checked(self.disk.sync_directory(&chunk.directory).await)?;
        self.checked(manifest::store(&self.disk, &chunk.directory, self.options.owner_of(chunk.id), manifest).await)
    }

    async fn fetch_segment(
        &self,
        directory: &Path,
        segment: &SegmentV2,
        source: &impl CopySource,
    ) -> Result<(), Refusal> {
        let file = self.disk.create(&layout::segment_path(directory, segment.id())).await?;
        for position in (0..segment.file_bytes).step_by(PART_BYTES) {
            let length = PART_BYTES.min((segment.file_bytes - position) as usize);
            let part = source.read(segment.id(), position, length).await?;
            if part.len() != length {
                return Err(Refusal::Protocol(format!("segment {} of the copy has another size", segment.segment)));
            }
            file.write_at(position, AlignedBuffer::of(&part)).await?;
        }
        self.checked(file.sync().await)
    }

    fn checked(&self, result: Result<(), impl Into<EngineError>>) -> Result<(), Refusal> {
        result.map_err(|error| self.fail_if_unsynced(error.into()).into())
    }
}
