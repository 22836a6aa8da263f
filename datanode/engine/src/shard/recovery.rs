//! Opens a shard: loads the manifests, applies the log's records that no manifest covers, in order, and deletes what a
//! crash left behind.
//!
//! | | found | a crash could have left it | then |
//! |---|---|---|---|
//! | A | a manifest | | the chunk is as the manifest says, plus later records |
//! | B | no manifest, the log describes the chunk from its first record | before its first flush ended | from the log |
//! | C | records of a chunk without description, its removal later in the log | while it was removed | removed again |
//! | D | records of a chunk without description or removal | no | damage |
//! | E | a directory with segments, no manifest, not in the log | no | damage |
//! | F | segments that the manifest does not name | during a flush or a rewrite, or before its cleanup | deleted |
//! | G | a segment that the manifest names is missing | no | damage |
//! | H | manifests, but no log | no | damage |
//! | I | a chunk that had a manifest, as the log says, and has neither that nor a logged removal | no | damage |
//! | J | records from before the arrival that the manifest names | | skipped: they are of a former replica |
//! | K | the beginning of an arrival, and no manifest | while a copy was received | the directory is deleted |
//! | L | a gap in a chunk's records that no later cut voids | no | damage |
//!
//! Records that the log does not know to be acknowledged stay pending, until a primary keeps or cuts them (R8).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;

use meridian_proto::ids::SegmentId;
use meridian_proto::{ChunkId, Lsn, TransactionId, Ts};

use super::chunk::{ChunkState, ShardChunk};
use super::due::DueWork;
use super::options::{RecoveryReport, ShardOptions};
use crate::disk::Disk;
use crate::error::EngineError;
use crate::layout::{self, MANIFEST_NAME, TEMPORARY_SUFFIX};
use crate::manifest;
use crate::record::{LocalRecord, LogRecord, RecordBody};
use crate::segment::SegmentReader;
use crate::wal::{Wal, WalOptions, WalOwner, WalPosition, WalReport};

pub(super) struct RecoveredShard<D: Disk> {
    pub wal: Wal<D>,
    pub chunks: BTreeMap<ChunkId, Rc<ShardChunk<D>>>,
    pub report: RecoveryReport,
    pub past: LegacyOutcomes,
    /// Chunks whose removal is in the log.
    pub removed: BTreeSet<ChunkId>,
    /// Records of the chunks in which an older release may have hidden rows.
    pub covered: BTreeMap<ChunkId, CoveredRecords>,
}

/// The records in the log that a chunk's manifest covers already.
pub struct CoveredRecords {
    /// Position of the manifest.
    upto: Lsn,
    pub records: BTreeMap<Lsn, LogRecord>,
}

/// Facts from the log about transactions that an older release may have left without a chunk that decides them.
#[derive(Debug, Default)]
pub struct LegacyOutcomes {
    /// Whether an older release wrote part of the log, and may have dropped a commit record before its write intents
    /// were resolved.
    pub is_old: bool,
    /// Outcomes that chunks knew before they were removed.
    pub outcomes: BTreeMap<TransactionId, Option<Ts>>,
}

pub(super) async fn recover<D: Disk>(
    disk: &D,
    options: &ShardOptions,
    due: &Rc<DueWork>,
) -> Result<RecoveredShard<D>, EngineError> {
    let chunks_directory = layout::chunks_directory(&options.directory);
    disk.create_directory(&chunks_directory).await?;
    // If a power cut took away the name of this directory, everything in it would be lost.
    if let Some(above) = options.directory.parent().filter(|above| !above.as_os_str().is_empty()) {
        disk.sync_directory(above).await?;
    }
    disk.sync_directory(&options.directory).await?;
    let mut recovery = Recovery {
        chunks: BTreeMap::new(),
        unknown: BTreeMap::new(),
        removed: BTreeSet::new(),
        outcomes: BTreeMap::new(),
        covered: BTreeMap::new(),
        rows: 0,
        due: Rc::clone(due),
    };
    let directories = load_manifests(disk, options, &chunks_directory, &mut recovery).await?;
    reject_missing_log(disk, options, &recovery).await?;

    let wal_options = WalOptions {
        directory: layout::wal_directory(&options.directory),
        owner: WalOwner { cluster: options.cluster, node: options.node, shard: options.shard },
        file_bytes: options.wal_file_bytes as u64,
    };
    let (wal, found) =
        Wal::open(disk, &wal_options, |position, record| recovery.replay(options, position, &record)).await?;
    if let Some((chunk, position)) = recovery.unknown.first_key_value() {
        // Row D.
        let path = wal_options.directory.join(layout::wal_name(*position));
        return Err(EngineError::corruption(&path, 0, format!("records of unknown chunk {chunk}")));
    }
    for chunk in recovery.chunks.values() {
        // Row L.
        let replayed = chunk.state.borrow().replica.finish_replay();
        replayed.map_err(|reason| EngineError::corruption(&wal_options.directory, 0, reason))?;
    }
    for directory in directories {
        sweep(disk, &chunks_directory, directory, &recovery).await?;
    }
    reject_lost_chunks(&chunks_directory, &found.listed, &recovery)?;
    let past = LegacyOutcomes { is_old: found.is_old, outcomes: std::mem::take(&mut recovery.outcomes) };
    let report = recovery.report(found);
    Ok(RecoveredShard {
        wal,
        chunks: recovery.chunks,
        report,
        past,
        removed: recovery.removed,
        covered: recovery.covered,
    })
}

/// Row A. Returns the numbers of all chunk directories.
async fn load_manifests<D: Disk>(
    disk: &D,
    options: &ShardOptions,
    chunks_directory: &Path,
    recovery: &mut Recovery<D>,
) -> Result<Vec<ChunkId>, EngineError> {
    let mut directories = Vec::new();
    for name in disk.list(chunks_directory).await? {
        let Some(chunk) = name.parse().ok().map(ChunkId) else { continue };
        directories.push(chunk);
        let directory = chunks_directory.join(name);
        let owner = options.owner_of(chunk);
        // Synced first, so that the manifest that is read here is the one that survives a power cut.
        disk.sync_directory(&directory).await?;
        if let Some(manifest) = manifest::load(disk, &directory, owner).await? {
            // If a newer release has written segments, the newest segment is one of them.
            if let Some(newest) =
                manifest.segments.iter().filter(|entry| !entry.is_object()).map(|entry| entry.segment).max()
            {
                SegmentReader::reject_newer(disk, &directory, SegmentId(newest)).await?;
            }
            let state = ChunkState::restore(chunk, options, &manifest)
                .map_err(|reason| EngineError::corruption(&directory.join(MANIFEST_NAME), 0, reason))?;
            if state.suspect_tombstones().next().is_some() {
                recovery
                    .covered
                    .insert(chunk, CoveredRecords { upto: Lsn(manifest.state.lsn), records: BTreeMap::new() });
            }
            recovery.chunks.insert(chunk, ShardChunk::new(chunk, options, state, &recovery.due));
        }
    }
    Ok(directories)
}

/// Row H.
async fn reject_missing_log<D: Disk>(
    disk: &D,
    options: &ShardOptions,
    recovery: &Recovery<D>,
) -> Result<(), EngineError> {
    let directory = layout::wal_directory(&options.directory);
    let names = match disk.list(&directory).await {
        Err(error) if error.is_not_found() => Vec::new(),
        names => names?,
    };
    if !recovery.chunks.is_empty() && !names.iter().any(|name| layout::wal_sequence(name).is_some()) {
        return Err(EngineError::corruption(&directory, 0, "the log is missing"));
    }
    Ok(())
}

/// Row I: without the log's list, a chunk whose directory is lost would come back as an empty one.
fn reject_lost_chunks<D: Disk>(
    chunks_directory: &Path,
    listed: &BTreeSet<ChunkId>,
    recovery: &Recovery<D>,
) -> Result<(), EngineError> {
    let has_manifest =
        |id: &ChunkId| recovery.chunks.get(id).is_some_and(|chunk| chunk.state.borrow().files.has_manifest);
    let lost = listed.iter().find(|id| !recovery.removed.contains(id) && !has_manifest(id));
    match lost {
        None => Ok(()),
        Some(id) => {
            let path = chunks_directory.join(id.to_string()).join(MANIFEST_NAME);
            Err(EngineError::corruption(&path, 0, "the chunk's manifest is missing; the log says that it was there"))
        }
    }
}

struct Recovery<D: Disk> {
    chunks: BTreeMap<ChunkId, Rc<ShardChunk<D>>>,
    /// Chunks that have records but no description so far, with the first log file of each.
    unknown: BTreeMap<ChunkId, u64>,
    removed: BTreeSet<ChunkId>,
    outcomes: BTreeMap<TransactionId, Option<Ts>>,
    covered: BTreeMap<ChunkId, CoveredRecords>,
    rows: u64,
    due: Rc<DueWork>,
}

impl<D: Disk> Recovery<D> {
    fn replay(&mut self, options: &ShardOptions, position: WalPosition, record: &LogRecord) -> Result<(), EngineError> {
        let id = record.chunk;
        let Some(chunk) = self.chunks.get(&id).cloned().or_else(|| self.introduce(options, position, record)) else {
            return Ok(());
        };
        let mut state = chunk.state.borrow_mut();
        if position < state.files.arrived_at {
            // Row J.
            return Ok(());
        }
        if record.body == RecordBody::Local(LocalRecord::Removed) {
            self.outcomes
                .extend(state.replica.state().commit_records.iter().map(|(id, verdict)| (*id, verdict.commit)));
            self.chunks.remove(&id);
            self.covered.remove(&id);
            self.removed.insert(id);
            return Ok(());
        }
        if let Some(covered) = self.covered.get_mut(&id) {
            covered.note(record);
        }
        self.rows += replay_into(&mut state, position.file, record).map_err(EngineError::Rows)?;
        Ok(())
    }

    /// Takes a record of a chunk that is not known so far. Returns the chunk if the record is its first.
    fn introduce(
        &mut self,
        options: &ShardOptions,
        position: WalPosition,
        record: &LogRecord,
    ) -> Option<Rc<ShardChunk<D>>> {
        let id = record.chunk;
        let first_file = self.unknown.remove(&id).unwrap_or(position.file);
        match (&record.body, record.lsn.0) {
            // Row B.
            (RecordBody::Spec(spec), 1) | (RecordBody::Local(LocalRecord::SpecV1(spec)), 0) => {
                self.chunks.insert(id, ShardChunk::new(id, options, ChunkState::fresh(id, options, spec), &self.due));
            }
            // Rows C and K.
            (RecordBody::Local(LocalRecord::Removed | LocalRecord::Receiving), _) => {
                self.removed.insert(id);
            }
            (RecordBody::Local(LocalRecord::Cut), 0) => {}
            _ => {
                self.unknown.insert(id, first_file);
            }
        }
        self.chunks.get(&id).cloned()
    }

    fn report(&self, found: WalReport) -> RecoveryReport {
        let segments = |chunk: &Rc<ShardChunk<D>>| chunk.state.borrow().segments.len();
        RecoveryReport {
            chunks: self.chunks.len(),
            segments: self.chunks.values().map(segments).sum(),
            wal_files: found.file_count,
            wal_records: found.records,
            wal_bytes: found.bytes,
            wal_rows: self.rows,
            cut: found.cut,
        }
    }
}

impl CoveredRecords {
    /// Takes the next record of the log. A cut, or a record with a known LSN, voids the records above it (R8).
    fn note(&mut self, record: &LogRecord) {
        match record.body {
            RecordBody::Local(LocalRecord::Cut) => drop(self.records.split_off(&record.lsn.next())),
            RecordBody::Local(_) => {}
            _ if record.lsn > self.upto => {}
            _ => {
                self.records.split_off(&record.lsn);
                self.records.insert(record.lsn, record.clone());
            }
        }
    }
}

/// Replays one record; returns the number of rows that entered the memtable.
fn replay_into<D: Disk>(state: &mut ChunkState<D>, file: u64, record: &LogRecord) -> Result<u64, String> {
    if let RecordBody::Local(LocalRecord::SpecV1(spec)) = &record.body {
        state.pins.unflushed.get_or_insert(file);
        if spec.schema.version > state.schema.version {
            state.apply_spec(spec).map_err(|error| error.to_string())?;
        }
    }
    if state.replica.replay(record) {
        state.pins.note_durable(record, file);
    } else {
        state.pins.cut(state.replica.appended());
    }
    state.apply_replicated()
}

/// Rows E, F, G: leaves only the files in the directory that its manifest names.
async fn sweep<D: Disk>(
    disk: &D,
    chunks_directory: &Path,
    id: ChunkId,
    recovery: &Recovery<D>,
) -> Result<(), EngineError> {
    let directory = chunks_directory.join(id.to_string());
    if recovery.removed.contains(&id) && !recovery.chunks.contains_key(&id) {
        return remove_chunk_directory(disk, chunks_directory, id).await;
    }
    let names = disk.list(&directory).await?;
    let Some(chunk) = recovery.chunks.get(&id) else {
        if names.iter().any(|name| name.ends_with(".seg")) {
            return Err(EngineError::corruption(&directory, 0, "segments without a manifest"));
        }
        return Ok(());
    };
    let named: BTreeSet<String> = {
        let state = chunk.state.borrow();
        // Runs that the log has discarded stay until the next manifest no longer names them.
        let all = state.segments.iter().chain(&state.files.garbage);
        all.filter(|segment| !segment.stored.is_object())
            .map(|segment| layout::segment_name(segment.stored.id()))
            .collect()
    };
    if let Some(missing) = named.iter().find(|name| !names.contains(name)) {
        return Err(EngineError::corruption(&directory.join(missing), 0, "the segment is missing"));
    }
    for name in names {
        let is_segment = name.ends_with(".seg") && !named.contains(&name);
        if is_segment || name.ends_with(TEMPORARY_SUFFIX) {
            disk.remove(&directory.join(name)).await?;
        }
    }
    Ok(())
}

/// Deletes a chunk's directory, the manifest first: without it the other files mean nothing.
pub(super) async fn remove_chunk_directory<D: Disk>(
    disk: &D,
    chunks_directory: &Path,
    id: ChunkId,
) -> Result<(), EngineError> {
    let directory = chunks_directory.join(id.to_string());
    let mut names = match disk.list(&directory).await {
        Err(error) if error.is_not_found() => return Ok(()),
        names => names?,
    };
    names.sort_by_key(|name| name != MANIFEST_NAME);
    for name in names {
        disk.remove(&directory.join(&name)).await?;
        if name == MANIFEST_NAME {
            disk.sync_directory(&directory).await?;
        }
    }
    disk.remove_directory(&directory).await?;
    disk.sync_directory(chunks_directory).await?;
    Ok(())
}
