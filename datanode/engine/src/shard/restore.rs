//! Fills a new chunk from a chunk backup (R37). Files get the chunk's identity as they arrive. Only those with deleted
//! rows or with commits above the cut are rewritten.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use meridian_proto::{ChunkId, Lsn, Rejection, SegmentId, Ts};

use super::chunk::{ChunkState, ShardChunk};
use super::live_segment::LiveSegment;
use super::merge::add_rows_after;
use super::options::ChunkSpec;
use super::rewrite::{RowEdit, SegmentRewrite};
use super::{Inner, Shard};
use crate::disk::{AlignedBuffer, Disk, DiskFile};
use crate::error::EngineError;
use crate::layout;
use crate::manifest::{self, ManifestOwner, ManifestV3, SegmentV2, StateV3};
use crate::pace::{TurnUrgency, breathe};
use crate::record::LocalRecord;
use crate::replica::planted::{EngineBug, is_planted};
use crate::segment::{SegmentExpectation, SegmentLabel, SegmentRelabeler};

/// Bytes of a segment that are checked and written at once.
const WRITE_BYTES: usize = 1 << 20;

pub struct RestoreInput {
    /// The replica that was captured.
    pub source: ManifestOwner,
    pub manifest: Bytes,
    /// Later commits are left out.
    pub cut: Ts,
}

/// The segments of a chunk backup come in the order of its manifest.
#[derive(Clone, Debug)]
pub enum RestorePart {
    /// Begins a segment with its last bytes, from the footer on.
    Tail(Bytes),
    /// The next bytes of the whole file.
    Contents(Bytes),
}

impl<D: Disk> Shard<D> {
    /// Whether [`Self::restore_chunk`] has filled a chunk that no statement has seen yet.
    #[must_use]
    pub fn is_restored(&self, id: ChunkId, cut: Ts) -> bool {
        // Only a restore gives a chunk a GC horizon before its first tombstone.
        self.inner().chunk(id).is_ok_and(|chunk| chunk.state.borrow().replica.state().gc_horizon >= cut)
    }

    /// Gives a chunk that has only this replica, and no rows, those of a chunk backup. A repeated call changes nothing.
    /// A crash leaves all rows or none.
    pub async fn restore_chunk(
        &self,
        spec: ChunkSpec,
        input: RestoreInput,
        parts: impl Stream<Item = RestorePart> + Unpin,
    ) -> Result<(), Rejection> {
        let (inner, id, epoch) = (self.inner(), spec.chunk, spec.replicas.epoch);
        inner.check_alive()?;
        let _claim = inner.removals.lock_directory(id)?;
        let old = inner.chunk(id).ok();
        if self.is_restored(id, input.cut) {
            return Ok(());
        }
        let is_unused = |old: &Rc<ShardChunk<D>>| {
            let state = old.state.borrow();
            state.replica.epoch() <= epoch
                && state.segments.is_empty()
                && state.memtable.is_empty()
                && state.frozen.is_none()
        };
        if !spec.replicas.is_alone() || !old.as_ref().is_none_or(is_unused) {
            return Err(Rejection::Conflict(format!("chunk {id} is in use")));
        }
        // From here on no opening creates an empty replica.
        inner.removals.removed.borrow_mut().insert(id);
        match old {
            Some(old) => inner.remove(&old).await?,
            // An attempt whose caller went away may have left a manifest, whose files must not be written again.
            None if inner.removals.pins.borrow().contains_key(&id) => inner.delete_directory(id).await?,
            None => {}
        }
        match inner.fill_from_backup(&spec, input, parts).await {
            Ok(state) => inner.admit(id, state),
            Err(rejection) => return inner.delete_directory(id).await.and(Err(rejection)),
        }
        Ok(())
    }
}

impl<D: Disk> Inner<D> {
    async fn fill_from_backup(
        &self,
        spec: &ChunkSpec,
        input: RestoreInput,
        mut parts: impl Stream<Item = RestorePart> + Unpin,
    ) -> Result<ChunkState<D>, Rejection> {
        let (id, epoch) = (spec.chunk, spec.replicas.epoch);
        let name = PathBuf::from(format!("the backup of chunk {}", input.source.chunk));
        let mut manifest = manifest::decode(&input.manifest, input.source, &name)?;
        if Ts(manifest.state.horizon) > input.cut {
            return Err(Rejection::Protocol(format!("{} does not reach back to {}", name.display(), input.cut)));
        }
        let (directory, arrived_at) = (layout::chunk_directory(&self.options.directory, id), self.wal.end().into());
        self.log_local(id, epoch, LocalRecord::Receiving).await?;
        self.checked(self.disk.create_directory(&directory).await)?;
        self.checked(self.disk.sync_directory(&layout::chunks_directory(&self.options.directory)).await)?;
        for segment in &mut manifest.segments {
            let source =
                SegmentExpectation { cluster: input.source.cluster, chunk: input.source.chunk, segment: segment.id() };
            if segment.is_object() {
                // An object comes back as a file, since the tier that had it may be another cluster's (R40).
                manifest.bitmaps.retain(|bitmaps| bitmaps.segment != segment.segment);
                segment.segment = manifest.segment_next;
                manifest.segment_next += 1;
            }
            self.receive_relabelled(
                spec,
                (name.join(layout::segment_name(source.segment)), source),
                segment,
                &mut parts,
            )
            .await?;
        }
        let received: Vec<SegmentId> = manifest.segments.iter().map(SegmentV2::id).collect();
        manifest.cut(input.cut);
        manifest.table = spec.table.0;
        let trimmed = self.trim(spec, &mut manifest, input.cut).await;
        trimmed.map_err(|error| self.fail_if_unsynced(error))?;
        let manifest = ManifestV3 { arrived_at, ..adopted(manifest, spec, input.cut) };
        for unused in received.into_iter().filter(|id| manifest.segments.iter().all(|kept| kept.id() != *id)) {
            self.disk.remove(&layout::segment_path(&directory, unused)).await?;
        }
        let state = ChunkState::restore(id, &self.options, &manifest).map_err(Rejection::Protocol)?;
        // A manifest may never name a segment that a power cut can take away.
        self.checked(self.disk.sync_directory(&directory).await)?;
        self.checked(manifest::store(&self.disk, &directory, self.options.owner_of(id), &manifest).await)?;
        Ok(state)
    }

    async fn receive_relabelled(
        &self,
        spec: &ChunkSpec,
        (name, source): (PathBuf, SegmentExpectation),
        segment: &SegmentV2,
        parts: &mut (impl Stream<Item = RestorePart> + Unpin),
    ) -> Result<(), Rejection> {
        let given_up = || Rejection::Unavailable(format!("the restore of chunk {} was canceled", spec.chunk));
        let Some(RestorePart::Tail(tail)) = parts.next().await else { return Err(given_up()) };
        let label =
            SegmentLabel { cluster: self.options.cluster, table: spec.table, chunk: spec.chunk, segment: segment.id() };
        let mut relabel = SegmentRelabeler::try_new(name, source, Some(label), (&tail, segment.file_bytes))?;
        let directory = layout::chunk_directory(&self.options.directory, spec.chunk);
        let (file, mut position) = (self.disk.create(&layout::segment_path(&directory, segment.id())).await?, 0);
        while !relabel.is_done() {
            let Some(RestorePart::Contents(contents)) = parts.next().await else { return Err(given_up()) };
            for bytes in contents.chunks(WRITE_BYTES) {
                breathe().await;
                let blocks = relabel.pass(bytes)?;
                if !blocks.is_empty() {
                    file.write_at(position, AlignedBuffer::of(&blocks)).await?;
                    position += blocks.len() as u64;
                }
            }
            self.renew_arrival(spec.chunk, spec.replicas.epoch).await?;
        }
        self.checked(file.sync().await)
    }

    /// Rewrites the segments that have rows which a reader at the cut does not see. The work is done under the chunk
    /// backup's own columns, by which its tombstones name rows.
    async fn trim(&self, spec: &ChunkSpec, manifest: &mut ManifestV3, cut: Ts) -> Result<(), EngineError> {
        let state = ChunkState::restore(spec.chunk, &self.options, manifest).map_err(EngineError::Rows)?;
        let chunk = ShardChunk::new(spec.chunk, &self.options, state, &Rc::default());
        let segments = chunk.state.borrow().segments.clone();
        manifest.segments.clear();
        for segment in segments {
            let unseen = self.unseen_rows(&chunk, &segment, cut).await?;
            if unseen.is_empty() {
                manifest.segments.push(segment.store());
                continue;
            }
            let _rewrite_lock = self.lock_for_rewrite(&chunk, TurnUrgency::Ordinary).await?;
            let rewrite = SegmentRewrite::of_one(&chunk, segment, RowEdit::LeaveOut(unseen));
            manifest.segments.extend(self.write_fresh(&rewrite).await?);
        }
        manifest.segment_next = chunk.state.borrow().files.segment_next.0;
        Ok(())
    }

    /// The rows that were deleted up to the cut, or committed after it, by row group.
    async fn unseen_rows(
        &self,
        chunk: &ShardChunk<D>,
        segment: &Rc<LiveSegment<D::File>>,
        cut: Ts,
    ) -> Result<BTreeMap<usize, Vec<u32>>, EngineError> {
        let tombstones = chunk.state.borrow().chunk_tombstones();
        let is_later = segment.run.is_none() && segment.stored.commits.is_some_and(|(_, max)| max > cut.0);
        if tombstones.list.is_empty() && !is_later {
            return Ok(BTreeMap::new());
        }
        let reader = segment.reader(&self.disk, chunk.id_and_directory(), self.options.cluster, &self.opened).await?;
        segment.find_hits(&reader, &tombstones).await?;
        let all: Vec<_> = tombstones.list.all().into_iter().map(|(_, tombstone)| tombstone).collect();
        let mut unseen = segment.hits.of(&all);
        if is_later && !is_planted(EngineBug::LaterRowsRestored) {
            add_rows_after(&reader, cut, &mut unseen).await?;
        }
        Ok(unseen)
    }
}

/// The manifest of the new chunk. Its log begins here, and nothing in it names a transaction of the backup's cluster.
fn adopted(mut manifest: ManifestV3, spec: &ChunkSpec, cut: Ts) -> ManifestV3 {
    if !is_planted(EngineBug::TransactionsRestored) {
        manifest.segments.iter_mut().for_each(SegmentV2::forget_transaction);
    }
    let (epoch, schema_version) = (spec.replicas.epoch.0, spec.schema.version.0);
    let invalidations = manifest.state.invalidations;
    let state =
        StateV3 { epoch, lsn: Lsn(0).next().0, horizon: cut.0, schema_version, invalidations, ..StateV3::default() };
    ManifestV3 {
        schema: (&spec.schema).into(),
        sort: (&spec.sort).into(),
        epoch,
        bitmaps: Vec::new(),
        state,
        ..manifest
    }
}
