//! A chunk on its shard: the replica's core, the rows in memory and the list of live segments. The state changes only
//! between two awaits, and its rows only by acknowledged records.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Instant;

use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use meridian_proto::schema::TableSchema;
use meridian_proto::sqlstate::DATA_CORRUPTED;
use meridian_proto::{ChunkId, Epoch, Lsn, Rejection, SchemaVersion, SegmentId, TableId};

use super::due::DueWork;
use super::footprints::WriteFootprints;
use super::hidden::ChunkTombstones;
use super::lifecycle::{ChunkPhase, RemovalEvent};
use super::live_segment::{LiveSegment, ObsoleteFiles};
use super::options::ShardOptions;
use super::pending::{LogPins, PendingRecords};
use crate::disk::Disk;
use crate::error::EngineError;
use crate::index::IndexLookup;
use crate::keys::SeriesTracker;
use crate::layout;
use crate::manifest::{CompressionV2, ManifestV3, VersionInvariant};
use crate::memtable::{FrozenMemtable, MemoryRows, Memtable, MemtableRead, VisibleRows};
use crate::pace::{TurnLock, executor};
use crate::record::SpecBody;
use crate::replica::{ANY_TIME, Replica, ReplicaState};
use crate::scan::{ScanSpec, SortKey};
use crate::tombstone::RowTombstone;
use crate::visibility::{IntentOutcome, ReaderView};
use crate::wal::WalPosition;

pub struct ShardChunk<D: Disk> {
    pub id: ChunkId,
    pub directory: PathBuf,
    pub state: RefCell<ChunkState<D>>,
    life: Cell<ChunkPhase>,
    /// Locked while a compression request is logged and carried out. Locked before the shard's rewrite lock.
    pub compressing: TurnLock,
    /// Locked while segments are rewritten, or the chunk is removed. Locked before `flushing`.
    pub rewriting: TurnLock,
    /// Locked while the chunk's manifest is replaced, for example by a flush, or the chunk is removed.
    pub flushing: TurnLock,
    /// Earliest retry of a failed rewrite.
    pub rewrite_after: Cell<Option<Instant>>,
    pub leftovers: Rc<ObsoleteFiles>,
    pub health: Cell<ReplicaHealth>,
    /// Time of the last step of a copy from this replica.
    pub copied_at: Cell<Option<Instant>>,
}

/// The state of a replica's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaHealth {
    Sound,
    /// A read has met damage, perhaps in this chunk.
    Suspect,
    /// Another replica is better. This one is removed as soon as it has left the in-sync set.
    Condemned,
}

pub struct ChunkState<D: Disk> {
    pub replica: Replica,
    pub pending: PendingRecords,
    pub footprints: WriteFootprints,
    pub pins: LogPins,
    pub table: TableId,
    pub sort: SortKey,
    /// Schema as of the acknowledged records; rows in memory have it.
    pub schema: Arc<TableSchema>,
    pub arrow: SchemaRef,
    /// An earlier schema that fits the rows of all tombstones up to this LSN. It is not stored, since it only spares
    /// a purge.
    pub tombstone_schema: Option<(Lsn, Arc<TableSchema>)>,
    pub memtable: Memtable,
    pub frozen: Option<FrozenMemtable>,
    pub segments: Vec<Rc<LiveSegment<D::File>>>,
    pub files: ChunkFiles<D>,
    pub timers: ChunkTimers,
    /// Whether a rewrite is running. A tier record waits meanwhile, since it replaces all segments.
    pub is_rewritten: bool,
    pub tracked_keys: Vec<TrackedKey>,
}

/// The newest times of a key's series. They hold while this replica appends all rows itself, with the same columns.
pub struct TrackedKey {
    pub valid_in: (Epoch, SchemaVersion),
    /// Positions of the series columns, and of the time.
    pub series: Vec<usize>,
    pub time: usize,
    pub tracker: SeriesTracker,
}

/// Facts about a chunk's directory.
pub struct ChunkFiles<D: Disk> {
    pub has_manifest: bool,
    /// The facts of the manifest on disk that the next one must respect (R31).
    pub versions: VersionInvariant,
    /// Position in the WAL at which the chunk arrived as a copy.
    pub arrived_at: WalPosition,
    pub segment_next: SegmentId,
    /// Settings of the compression, if the chunk is compressed.
    pub compression: Option<CompressionV2>,
    /// Segments removed from the list, whose files are deleted once no manifest names them.
    pub garbage: Vec<Rc<LiveSegment<D::File>>>,
    /// The objects that were ever in the list, for as long as a reader or a capture keeps them.
    pub objects_held: Vec<Weak<LiveSegment<D::File>>>,
    /// The objects of the running round.
    pub objects_uploading: Vec<SegmentId>,
}

/// Moments from which a flush or a purge becomes due.
#[derive(Default)]
pub struct ChunkTimers {
    /// Arrival time of the oldest row in memory.
    pub oldest_row: Option<Instant>,
    /// Time of the first decision about a run that the manifest does not know yet.
    pub decided_since: Option<Instant>,
    /// A moment, and the sorted LSNs of the tombstones that were committed by then. Their rows can be purged once the
    /// history has passed since that moment.
    pub purge_marker: Option<(Instant, Rc<[Lsn]>)>,
    /// The moment from which some deleted rows were kept only because they are few.
    pub purge_deferred_since: Option<Instant>,
    /// Arrival time of the last record with rows, in a chunk with objects.
    pub written_at: Option<Instant>,
}

impl<D: Disk> ShardChunk<D> {
    /// `due` learns of the chunk's compactions and of its files that can be deleted.
    pub fn new(id: ChunkId, options: &ShardOptions, state: ChunkState<D>, due: &Rc<DueWork>) -> Rc<Self> {
        due.note_compaction(id, true);
        Rc::new(Self {
            id,
            directory: layout::chunk_directory(&options.directory, id),
            state: RefCell::new(state),
            life: Cell::new(ChunkPhase::Live),
            compressing: TurnLock::default(),
            rewriting: TurnLock::default(),
            flushing: TurnLock::default(),
            rewrite_after: Cell::new(None),
            leftovers: ObsoleteFiles::new(id, due),
            health: Cell::new(ReplicaHealth::Sound),
            copied_at: Cell::new(None),
        })
    }

    /// The id and the directory, by which a segment is opened.
    pub fn id_and_directory(&self) -> (ChunkId, &Path) {
        (self.id, &self.directory)
    }

    /// Whether the chunk is removed, or about to be.
    pub fn is_leaving(&self) -> bool {
        self.life.get() != ChunkPhase::Live
    }

    pub fn is_removed(&self) -> bool {
        self.life.get() == ChunkPhase::Removed
    }

    pub fn note_removal(&self, event: RemovalEvent) {
        self.life.set(self.life.get().after(event));
    }

    /// Rejects a file that a scan has opened after the replica was given up. A copy may have brought other rows under
    /// the same name.
    pub fn check_not_replaced(&self) -> Result<(), EngineError> {
        if self.is_removed() && !self.state.borrow().replica.role().leads() {
            return Err(EngineError::Interrupted("the chunk has moved to another node"));
        }
        Ok(())
    }

    pub fn mark_suspect(&self) {
        if self.health.get() == ReplicaHealth::Sound {
            self.health.set(ReplicaHealth::Suspect);
        }
    }

    /// Explains a failed read, and notes damage. Files and objects that went with their chunk are no damage.
    pub fn explain(&self, rejection: Rejection) -> Rejection {
        match rejection {
            _ if rejection.sqlstate() == DATA_CORRUPTED && self.is_leaving() => {
                Rejection::Conflict("the chunk was dropped or moved while it was read".to_owned())
            }
            Rejection::Corruption(_) => {
                self.mark_suspect();
                rejection
            }
            rejection => rejection,
        }
    }
}

impl<D: Disk> ChunkState<D> {
    /// A chunk with an empty log.
    pub fn fresh(chunk: ChunkId, options: &ShardOptions, spec: &SpecBody) -> Self {
        Self {
            replica: Replica::new(chunk, options.node, options.replication, Epoch(0), ReplicaState::default()),
            pending: PendingRecords::default(),
            footprints: WriteFootprints::default(),
            pins: LogPins::default(),
            table: spec.table,
            sort: spec.sort.clone(),
            schema: Arc::new(spec.schema.clone()),
            arrow: spec.schema.arrow(),
            tombstone_schema: None,
            memtable: Memtable::default(),
            frozen: None,
            segments: Vec::new(),
            files: ChunkFiles {
                has_manifest: false,
                versions: VersionInvariant::default(),
                arrived_at: WalPosition::default(),
                segment_next: SegmentId(1),
                compression: None,
                garbage: Vec::new(),
                objects_held: Vec::new(),
                objects_uploading: Vec::new(),
            },
            timers: ChunkTimers::default(),
            is_rewritten: false,
            tracked_keys: Vec::new(),
        }
    }

    /// A chunk as its manifest describes it.
    pub fn restore(chunk: ChunkId, options: &ShardOptions, manifest: &ManifestV3) -> Result<Self, String> {
        let schema = manifest.schema.schema().ok_or("a column has an unknown type")?;
        let spec = SpecBody { table: TableId(manifest.table), schema, sort: manifest.sort.sort() };
        let folded = manifest.state.restore();
        let segments: Vec<_> = manifest.segments.iter().cloned().map(LiveSegment::new).map(Rc::new).collect();
        let bitmaps: BTreeMap<_, _> = manifest.bitmaps.iter().map(|bitmaps| (bitmaps.segment, bitmaps)).collect();
        for segment in &segments {
            if let Some(stored) = bitmaps.get(&segment.stored.segment) {
                segment.hits.restore(stored, &folded.tombstones)?;
            }
        }
        let files = ChunkFiles {
            has_manifest: true,
            versions: VersionInvariant::of(manifest),
            arrived_at: manifest.arrived_at.into(),
            segment_next: SegmentId(manifest.segment_next),
            compression: manifest.compression.clone(),
            garbage: Vec::new(),
            objects_held: segments.iter().filter(|segment| segment.stored.is_object()).map(Rc::downgrade).collect(),
            objects_uploading: Vec::new(),
        };
        let replica = Replica::new(chunk, options.node, options.replication, Epoch(manifest.epoch), folded);
        Ok(Self { replica, segments, files, ..Self::fresh(chunk, options, &spec) })
    }

    /// The manifest as of the acknowledged records, without the rows in memory.
    pub fn manifest(&self) -> ManifestV3 {
        let folded = self.replica.state();
        let bitmaps =
            self.segments.iter().filter_map(|segment| segment.hits.store(segment.stored.id(), &folded.tombstones));
        ManifestV3 {
            table: self.table.0,
            schema: self.schema.as_ref().into(),
            sort: (&self.sort).into(),
            epoch: self.replica.epoch().0,
            arrived_at: self.files.arrived_at.into(),
            segment_next: self.files.segment_next.0,
            segments: self.segments.iter().map(|segment| segment.store()).collect(),
            bitmaps: bitmaps.collect(),
            compression: self.files.compression.clone(),
            state: folded.into(),
        }
    }

    pub fn tombstones(&self) -> impl Iterator<Item = Rc<RowTombstone>> + use<D> {
        self.replica.state().tombstones.all().into_iter().map(|(_, tombstone)| tombstone)
    }

    /// The current tombstones, for a reader of segments.
    pub fn chunk_tombstones(&self) -> ChunkTombstones {
        let list = self.replica.state().tombstones.clone();
        ChunkTombstones {
            upto: list.newest(),
            list,
            early: Vec::new(),
            resolved: BTreeMap::new(),
            schema: Arc::clone(&self.schema),
            time: self.sort.time,
        }
    }

    /// The same, for a reader that may have written tombstones itself.
    pub fn tombstones_for(&self, view: &ReaderView) -> ChunkTombstones {
        let early = self.pending.early.tombstones(view);
        if early.is_empty() {
            return self.chunk_tombstones();
        }
        ChunkTombstones { early, resolved: view.resolved.clone(), ..self.chunk_tombstones() }
    }

    /// The tombstones that may hide rows wrongly, because an older release has erased commit timestamps that they need.
    pub fn suspect_tombstones(&self) -> impl Iterator<Item = Rc<RowTombstone>> {
        let has_erased = self.segments.iter().any(|segment| segment.stored.has_erased_commits());
        self.tombstones().filter(move |tombstone| has_erased && tombstone.snapshot < self.replica.state().gc_horizon)
    }

    /// The rows in memory that a reader sees, in order of arrival, and the number of rows that were examined. Rows
    /// outside of the scan's bounds may be left out. A look-up takes memory, which the caller must count.
    pub fn visible_in_memory(
        &self,
        (scan, view): (&ScanSpec, &ReaderView),
        columns: &[usize],
        sought: Option<&IndexLookup>,
        series: &[usize],
    ) -> Result<(MemoryRows, u64), ArrowError> {
        let (bounds, tombstones, skipped) = (&scan.bounds, &self.replica.state().tombstones, Cell::new(0));
        let (schema, time) = (&self.schema, self.sort.time);
        let early = &self.pending.early.tombstones(view);
        let reading = MemtableRead { view, columns, bounds, sought, skipped, tombstones, early, schema, time };
        let mut rows = MemoryRows::default();
        if let Some(frozen) = &self.frozen {
            frozen.contents.add_visible(&reading, series, |transaction| frozen.outcome(transaction), &mut rows)?;
        }
        self.memtable.contents().add_visible(&reading, series, |_| IntentOutcome::Undecided, &mut rows)?;

        let mut all = self.memtable.rows() + self.frozen.as_ref().map_or(0, FrozenMemtable::rows);
        if let Some(own) = self.pending.early.rows(view, schema, time)? {
            all += own.num_rows() as u64;
            rows.plain.push(VisibleRows { batch: own.project(columns)?, times: ANY_TIME });
        }
        Ok((rows, all.saturating_sub(reading.skipped.get() as u64)))
    }

    /// The part of the chunk's sort key that all its segments have. A space key may have come after them.
    pub fn common_sort(&self) -> SortKey {
        let mut sort = self.sort.clone();
        sort.segment_by
            .retain(|id| self.segments.iter().all(|segment| segment.stored.order.segment_by.contains(&id.0)));
        sort
    }

    /// Whether the chunk was tiered and has had rows ever since.
    pub fn is_tiered(&self) -> bool {
        !self.replica.state().objects.is_empty()
    }

    /// Whether the chunk has nothing to flush.
    pub fn is_at_rest(&self) -> bool {
        self.memtable.is_empty() && self.timers.decided_since.is_none()
    }

    /// Takes a number that no segment of the chunk ever had.
    pub fn take_segment(&mut self) -> SegmentId {
        let segment = self.files.segment_next;
        self.files.segment_next = SegmentId(segment.0 + 1);
        segment
    }

    /// Memory of rows: pending, acknowledged and being flushed.
    pub fn memory_bytes(&self) -> usize {
        self.pending.bytes() + self.memtable.bytes() + self.frozen.as_ref().map_or(0, FrozenMemtable::bytes)
    }
}

impl ChunkTimers {
    pub fn note_decided(&mut self) {
        self.decided_since.get_or_insert_with(executor::now);
    }
}
