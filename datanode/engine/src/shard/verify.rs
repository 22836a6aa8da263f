//! Verifies a replica's files against their checksums. All bytes come from the disk, none from a cache.

use std::rc::{Rc, Weak};
use std::sync::Arc;

use meridian_proto::{ChunkId, Rejection, SegmentId};

use super::chunk::{ReplicaHealth, ShardChunk};
use super::{Inner, Shard};
use crate::disk::Disk;
use crate::layout;
use crate::objects::{SegmentFile, TierBackend, TieredSegment};
use crate::segment::{SegmentExpectation, SegmentReader};

impl<D: Disk> Shard<D> {
    /// Verifies the chunk's manifest and segments. `pace` gets the size of each read, and may delay or end the work.
    ///
    /// # Errors
    /// `Corruption` names the first damage.
    pub async fn verify_chunk(
        &self,
        id: ChunkId,
        pace: &impl AsyncFn(u64) -> Result<(), Rejection>,
    ) -> Result<(), Rejection> {
        let chunk = self.inner().chunk(id)?;
        self.inner().verify_files(&chunk, pace).await.map_err(|rejection| chunk.explain(rejection))?;
        if chunk.health.get() == ReplicaHealth::Suspect {
            chunk.health.set(ReplicaHealth::Sound);
        }
        Ok(())
    }

    /// Verifies all checksums of a segment in the tier, with the bytes that `objects` gives.
    pub async fn verify_object(&self, objects: &Arc<dyn TierBackend>, object: TieredSegment) -> Result<(), Rejection> {
        let cluster = self.inner().options.cluster;
        let expected = SegmentExpectation { cluster, chunk: object.chunk, segment: object.segment };
        let reader = SegmentReader::of(SegmentFile::<D::File>::tiered(Some(objects), object)?, expected).await?;
        for row_group in 0..reader.row_groups().len() {
            self.inner().check_alive()?;
            reader.verify_row_group(row_group).await?;
        }
        Ok(())
    }

    /// Chunks in which a read or a rewrite may have met damage.
    #[must_use]
    pub fn suspect_chunks(&self) -> Vec<ChunkId> {
        let chunks = self.inner().chunks.borrow();
        chunks.values().filter(|chunk| chunk.health.get() != ReplicaHealth::Sound).map(|chunk| chunk.id).collect()
    }

    /// Has the replica removed in the first epoch in which it is not in sync. Its primary then sends a copy.
    pub fn condemn(&self, id: ChunkId) {
        if let Ok(chunk) = self.inner().chunk(id) {
            chunk.health.set(ReplicaHealth::Condemned);
        }
    }
}

impl<D: Disk> Inner<D> {
    async fn verify_files(
        &self,
        chunk: &ShardChunk<D>,
        pace: &impl AsyncFn(u64) -> Result<(), Rejection>,
    ) -> Result<(), Rejection> {
        let has_manifest = chunk.state.borrow().files.has_manifest;
        if has_manifest {
            let _flushing = chunk.flushing.lock().await;
            self.load_manifest(chunk).await?;
        }
        // The references are weak, so that a slow pass keeps no files that compaction has replaced.
        let segments: Vec<_> = chunk.state.borrow().segments.iter().map(Rc::downgrade).collect();
        for segment in segments.iter().filter_map(Weak::upgrade).filter(|segment| !segment.stored.is_object()) {
            self.verify_segment(chunk.id, segment.stored.id(), pace).await?;
        }
        Ok(())
    }

    pub async fn verify_segment(
        &self,
        chunk: ChunkId,
        segment: SegmentId,
        pace: &impl AsyncFn(u64) -> Result<(), Rejection>,
    ) -> Result<(), Rejection> {
        let directory = layout::chunk_directory(&self.options.directory, chunk);
        let expected = SegmentExpectation { cluster: self.options.cluster, chunk, segment };
        let reader = SegmentReader::open(&self.disk, &directory, expected).await?;
        for row_group in 0..reader.row_groups().len() {
            self.check_alive()?;
            pace(reader.verify_row_group(row_group).await?).await?;
        }
        Ok(())
    }
}
