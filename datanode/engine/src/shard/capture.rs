//! Chunk backups (R35): a manifest that has every commit up to a snapshot, and the files that it names.

use std::rc::Rc;

use bytes::Bytes;
use meridian_proto::{ChunkId, ClusterId, ColumnId, Epoch, Rejection, SchemaVersion, SegmentId, TransactionId, Ts};

use super::Shard;
use super::chunk::ShardChunk;
use super::live_segment::LiveSegment;
use crate::disk::{BLOCK_BYTES, Disk};
use crate::error::EngineError;

use crate::manifest::{self, ManifestV3};
use crate::objects::SegmentFile;
use crate::pace::{TurnGuard, breathe};
use crate::replica::planted::{EngineBug, is_planted};
use crate::segment::{SegmentExpectation, SegmentRelabeler};

/// Bytes of a segment that are read and checked at once, in some 50 us.
const READ_BYTES: u64 = 512 << 10;

/// A chunk at a snapshot. Its files stay while this lives, unless the chunk leaves the shard.
pub struct ChunkCapture<D: Disk> {
    shard: Shard<D>,
    chunk: Rc<ShardChunk<D>>,
    manifest: ManifestV3,
    _segments: Vec<Rc<LiveSegment<D::File>>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaptureFacts {
    /// With the node and a segment's number, this names a file for ever. An object's number is enough by itself.
    pub arrived_at: (u64, u64),
    pub gc_horizon: Ts,
    pub schema_version: SchemaVersion,
    pub columns: Vec<ColumnId>,
    /// Each with the size of its file.
    pub segments: Vec<(SegmentId, u64)>,
    pub form: ChunkForm,
}

/// The properties of a chunk that change without a commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChunkForm {
    pub is_compressed: bool,
    pub has_uncompressed_rows: bool,
    pub has_tombstones: bool,
    pub is_tiered: bool,
}

/// The bytes of one segment, checked against their checksums, so that no corruption enters a backup.
pub struct SegmentBytes<'a, D: Disk> {
    chunk: &'a ShardChunk<D>,
    file: SegmentFile<D::File>,
    check: SegmentRelabeler,
    position: u64,
    file_bytes: u64,
    pub footer_offset: u64,
}

impl<D: Disk> Shard<D> {
    /// The chunk's form, if no commit above `since` has changed it and no write intent may have. A chunk backup at
    /// `since` then holds for every snapshot that has been read here.
    pub fn unchanged_form(&self, id: ChunkId, epoch: Epoch, since: Ts) -> Result<Option<ChunkForm>, Rejection> {
        let chunk = self.inner().chunk(id)?;
        let state = chunk.state.borrow();
        state.replica.check(epoch)?;
        let folded = state.replica.state();
        let has_commit =
            folded.invalidations.since(since).next().is_some() && !is_planted(EngineBug::BackupReusedDespiteCommit);
        let has_intent = folded.intents.values().any(|intent| intent.times.hull().is_some())
            && !is_planted(EngineBug::BackupReusedDespiteIntent);
        let is_unchanged = !has_commit && !has_intent;
        Ok(is_unchanged.then(|| ChunkForm {
            is_compressed: state.files.compression.is_some(),
            has_uncompressed_rows: state.segments.iter().any(|segment| !segment.is_compressed.get()),
            has_tombstones: !state.replica.state().tombstones.is_empty(),
            is_tiered: state.segments.iter().any(|segment| segment.stored.is_object()),
        }))
    }

    /// [`Self::begin_read`] must come first. `resolved` has the commits of the chunk's write intents.
    ///
    /// # Errors
    /// `Snapshot` if rows that the snapshot sees are purged.
    pub async fn capture(
        &self,
        id: ChunkId,
        epoch: Epoch,
        snapshot: Ts,
        resolved: &[(TransactionId, Ts)],
    ) -> Result<ChunkCapture<D>, Rejection> {
        self.inner().check_alive()?;
        let chunk = self.inner().chunk(id)?;
        chunk.state.borrow().replica.check(epoch)?;
        let (mut manifest, flushing) = self.flushed_manifest(&chunk).await?;
        if Ts(manifest.state.horizon) > snapshot {
            return Err(Rejection::Snapshot { snapshot, reason: "deleted rows were purged since".to_owned() });
        }
        manifest.resolve(resolved);
        manifest.cut(snapshot);
        let state = chunk.state.borrow();
        let segments = state.segments.iter().chain(&state.files.garbage).cloned().collect();
        drop((state, flushing));
        Ok(ChunkCapture { shard: self.clone(), chunk, manifest, _segments: segments })
    }

    /// A manifest with all records that are acknowledged now, and the lock that keeps it in place.
    async fn flushed_manifest<'a>(
        &self,
        chunk: &'a Rc<ShardChunk<D>>,
    ) -> Result<(ManifestV3, TurnGuard<'a>), Rejection> {
        loop {
            let needed = chunk.state.borrow().replica.acknowledged();
            let flushed = self.flush_in_background(Rc::clone(chunk)).await;
            let flushing = chunk.flushing.lock().await;
            let loaded = self.inner().load_manifest(chunk).await;
            // A rewrite since the flush may have left out a dropped column that the manifest still names.
            let version = chunk.state.borrow().schema.version;
            let is_current = loaded
                .as_ref()
                .is_ok_and(|manifest| manifest.state.lsn >= needed.0 && manifest.schema.version == version.0);
            // A full disk cannot flush, and can still give the chunks that were flushed before.
            if !is_current {
                flushed?;
            }
            let manifest = loaded.map_err(|error| chunk.explain(error.into()))?;
            if manifest.state.lsn < needed.0 || chunk.is_leaving() {
                return Err(Rejection::Unavailable(format!("chunk {} is leaving this node", chunk.id)));
            }
            if is_current {
                return Ok((manifest, flushing));
            }
        }
    }
}

impl<D: Disk> ChunkCapture<D> {
    #[must_use]
    pub fn facts(&self) -> CaptureFacts {
        let manifest = &self.manifest;
        CaptureFacts {
            arrived_at: manifest.arrived_at,
            gc_horizon: Ts(manifest.state.horizon),
            schema_version: SchemaVersion(manifest.schema.version),
            columns: manifest.schema.columns.iter().map(|column| ColumnId(column.id)).collect(),
            segments: manifest.segments.iter().map(|segment| (segment.id(), segment.file_bytes)).collect(),
            form: ChunkForm {
                is_compressed: manifest.compression.is_some(),
                has_uncompressed_rows: manifest.segments.iter().any(|segment| !segment.is_compressed),
                has_tombstones: !manifest.state.tombstones.is_empty(),
                is_tiered: manifest.segments.iter().any(|segment| segment.is_object()),
            },
        }
    }

    /// The manifest in the form of its file.
    #[must_use]
    pub fn manifest(&self) -> Bytes {
        manifest::encode(self.shard.inner().options.owner_of(self.chunk.id), &self.manifest).into()
    }

    pub async fn open(&self, segment: SegmentId, file_bytes: u64) -> Result<SegmentBytes<'_, D>, Rejection> {
        let opened = self.try_open(segment, file_bytes).await;
        // A copy may have brought other rows under the same name.
        if self.chunk.is_leaving() {
            return Err(Rejection::Unavailable(format!("chunk {} has left this node", self.chunk.id)));
        }
        opened.map_err(|error| self.chunk.explain(error.into()))
    }

    async fn try_open(&self, segment: SegmentId, file_bytes: u64) -> Result<SegmentBytes<'_, D>, EngineError> {
        let inner = self.shard.inner();
        let file = inner.opened.file(&inner.disk, self.chunk.id_and_directory(), segment, file_bytes).await?;
        SegmentBytes::open(inner.options.cluster, &self.chunk, file, (segment, file_bytes)).await
    }
}

impl<'a, D: Disk> SegmentBytes<'a, D> {
    pub(super) async fn open(
        cluster: ClusterId,
        chunk: &'a ShardChunk<D>,
        file: SegmentFile<D::File>,
        (segment, file_bytes): (SegmentId, u64),
    ) -> Result<Self, EngineError> {
        let source = SegmentExpectation { cluster, chunk: chunk.id, segment };
        let checked = async {
            let end = file.read_at(file_bytes.saturating_sub(BLOCK_BYTES as u64), BLOCK_BYTES).await?;
            let footer_offset = SegmentRelabeler::footer_offset(file.path(), source, (&end, file_bytes))?;
            let tail = file.read_at(footer_offset, (file_bytes - footer_offset) as usize).await?;
            Ok((SegmentRelabeler::try_new(file.path().to_owned(), source, None, (&tail, file_bytes))?, footer_offset))
        };
        let (check, footer_offset) = checked.await.inspect_err(|error| _ = file.forget_damaged(error))?;
        Ok(Self { chunk, file, check, position: 0, file_bytes, footer_offset })
    }

    /// The next bytes, which may be none before the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Rejection> {
        if self.check.is_done() {
            return Ok(None);
        }
        let read = self.read().await.inspect_err(|error| _ = self.file.forget_damaged(error));
        read.map(Some).map_err(|error| self.chunk.explain(error.into()))
    }

    async fn read(&mut self) -> Result<Bytes, EngineError> {
        breathe().await;
        let length = READ_BYTES.min(self.file_bytes - self.position);
        let read = self.file.read_at(self.position, length as usize).await?;
        if read.len() as u64 != length {
            return Err(EngineError::corruption(self.file.path(), self.position, "the file is cut off"));
        }
        self.position += length;
        Ok(self.check.pass(&read)?.into())
    }
}
