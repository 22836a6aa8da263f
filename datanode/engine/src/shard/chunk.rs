//! A chunk on its shard: the replica's core, the rows in memory and the list of live segments. The state changes only
//! between two awaits, and only by records that are synced.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use futures::lock::Mutex;
use meridian_proto::schema::TableSchema;
use meridian_proto::{
    ChunkId, ClusterId, CommandId, Lsn, Refusal, SchemaVersion, SegmentId, TableId, TransactionId, Ts,
};

use super::due::Due;
use super::hidden::{ChunkDeletions, Hits};
use super::open::OpenSegments;
use crate::deletion::{DeletedRows, Deletion, Deletions};
use crate::disk::{Disk, DiskFile};
use crate::error::EngineError;
use crate::manifest::{CompressionV2, ManifestV3, RunV1, SegmentV2, store_state};
use crate::memtable::{Frozen, Memtable};
use crate::pace::{Signal, executor};
use crate::record::{SpecBody, Standing};
use crate::replica::{Effect, Replica, ReplicaState};
use crate::scan::SortKey;
use crate::segment::{FilePages, SegmentExpectation, SegmentReader};
use crate::stored::SchemaV1;
use crate::visibility::{Outcome, View};

pub struct Chunk<D: Disk> {
    pub id: ChunkId,
    pub directory: PathBuf,
    pub state: RefCell<ChunkState<D>>,
    /// Raised when records were synced, or dropped because they could not be written.
    pub progress: Signal,
    /// Locked while the chunk is opened or removed.
    pub opening: Mutex<()>,
    /// Locked while segments are rewritten, or the chunk is removed. Locked before `flushing`.
    pub rewriting: Mutex<()>,
    /// Locked while the chunk's manifest is replaced, for example by a flush, or the chunk is removed.
    pub flushing: Mutex<()>,
    /// Whether the chunk has a manifest on disk. The manifest stays until the chunk is removed.
    pub has_manifest: Cell<bool>,
    /// Whether the table is dropped. The chunk then accepts no rows and only tells how transactions ended.
    pub is_retired: Cell<bool>,
    /// Whether the chunk is about to be removed, so that a running rewrite must stop.
    pub is_leaving: Cell<bool>,
    /// Earliest retry of a failed rewrite.
    pub rewrite_after: Cell<Option<Instant>>,
    pub leftovers: Rc<Leftovers>,
}

/// Files to delete: no manifest names them and no reader uses them.
pub struct Leftovers {
    chunk: ChunkId,
    segments: RefCell<Vec<SegmentId>>,
    due: Rc<Due>,
}

impl Leftovers {
    pub fn take(&self) -> Vec<SegmentId> {
        self.segments.take()
    }
}

pub struct ChunkState<D: Disk> {
    pub replica: Replica,
    pub table: TableId,
    pub sort: SortKey,
    /// Schema versions that rows in the log may have.
    pub schemas: BTreeMap<SchemaVersion, Arc<TableSchema>>,
    /// Schema as of the synced records; rows in memory have it.
    pub schema: Arc<TableSchema>,
    /// Schema as of the appended records; arriving rows have it.
    pub arriving: Arc<TableSchema>,
    pub arriving_arrow: SchemaRef,
    pub memtable: Memtable,
    pub frozen: Option<Frozen>,
    pub segments: Vec<Rc<LiveSegment<D::File>>>,
    pub segment_next: SegmentId,
    /// Settings of the compression, if the chunk is compressed.
    pub compression: Option<CompressionV2>,
    /// Least snapshot that can be read (R24). Some segment no longer tells commit timestamps up to this one apart.
    pub history_upto: Ts,
    /// Deletions whose rows are still in memory or in segments, numbered in order of arrival.
    pub deletions: Vec<(u64, Rc<Deletion>)>,
    deletion_next: u64,
    /// A moment, and the number of the last deletion then. Once the history has passed since that moment, the rows of
    /// all deletions up to that number can be purged.
    pub purge_mark: Option<(Instant, u64)>,
    /// Deletions of records that are appended but not synced yet.
    pub arriving_deletions: Vec<Rc<Deletion>>,
    /// Segments removed from the list, whose files are deleted once no manifest names them.
    pub garbage: Vec<Rc<LiveSegment<D::File>>>,
    /// Log files with records that no manifest covers. The manifest being written will cover those in `pins_flushing`.
    pub pins: BTreeSet<u64>,
    pub pins_flushing: BTreeSet<u64>,
    /// Arrival time of the oldest row in memory.
    pub oldest_row: Option<Instant>,
    /// Time of the first decision about a run that the manifest does not know yet.
    pub decided_since: Option<Instant>,
    /// Whether the record that describes the chunk is synced.
    pub is_durable: bool,
    /// Whether the chunk is being removed and accepts no more requests.
    pub is_removing: bool,
    /// Number of times that pending records were dropped, with the last reason.
    pub given_up: (u64, Option<Refusal>),
}

/// A segment in the list.
pub struct LiveSegment<F: DiskFile> {
    pub stored: SegmentV2,
    pub run: Option<(TransactionId, CommandId)>,
    /// Commit timestamp of a run, once it is decided.
    pub commit: Cell<Option<Ts>>,
    /// Whether the manifest knows all rows to be committed (R8). A rewrite takes no other segment.
    pub is_settled: Cell<bool>,
    pub is_compressed: Cell<bool>,
    /// List to which the file is added after its last reader, to be deleted; `None` while a manifest may name the file.
    leftovers: RefCell<Option<Rc<Leftovers>>>,
    reader: RefCell<Option<Rc<SegmentReader<F>>>>,
    /// Cached pages of the file, which stay when it is closed.
    pages: RefCell<Option<Rc<FilePages>>>,
    /// Number of the last use, by which the open segments are sorted.
    pub last_use: Cell<Option<u64>>,
    /// Rows of the segment that deletions hit.
    pub hits: Hits,
}

impl<D: Disk> Chunk<D> {
    /// `due` learns of the chunk's compactions and of its files that can be deleted.
    pub fn new(id: ChunkId, directory: PathBuf, state: ChunkState<D>, due: &Rc<Due>) -> Rc<Self> {
        due.note_compaction(id, true);
        Rc::new(Self {
            id,
            directory,
            state: RefCell::new(state),
            progress: Signal::default(),
            opening: Mutex::new(()),
            rewriting: Mutex::new(()),
            flushing: Mutex::new(()),
            has_manifest: Cell::new(false),
            is_retired: Cell::new(false),
            is_leaving: Cell::new(false),
            rewrite_after: Cell::new(None),
            leftovers: Rc::new(Leftovers { chunk: id, segments: RefCell::default(), due: Rc::clone(due) }),
        })
    }

    /// Explains a failed read: files that were deleted with their table are no damage.
    pub fn explain(&self, refusal: Refusal) -> Refusal {
        match refusal {
            Refusal::Corruption(_) if self.is_leaving.get() => {
                Refusal::Conflict("the table was dropped while it was read".to_owned())
            }
            refusal => refusal,
        }
    }

    /// Waits until the position is synced. Fails when pending records are dropped meanwhile.
    pub async fn wait_synced(&self, lsn: Lsn) -> Result<(), Refusal> {
        let given_up = self.state.borrow().given_up.0;
        loop {
            let progress = self.progress.next();
            {
                let state = self.state.borrow();
                if state.given_up.0 != given_up {
                    let reason = state.given_up.1.clone();
                    return Err(reason.unwrap_or_else(|| Refusal::Unavailable("given up".to_owned())));
                }
                if state.replica.synced() >= lsn {
                    return Ok(());
                }
            }
            progress.await;
        }
    }
}

impl<D: Disk> ChunkState<D> {
    /// A chunk that is new on this shard.
    pub fn fresh(chunk: ChunkId, spec: &SpecBody) -> Self {
        let schema = Arc::new(spec.schema.clone());
        Self {
            replica: Replica::new(chunk, schema.version, ReplicaState::default()),
            table: spec.table,
            sort: spec.sort.clone(),
            schemas: BTreeMap::from([(schema.version, Arc::clone(&schema))]),
            arriving: Arc::clone(&schema),
            arriving_arrow: schema.arrow(),
            schema,
            memtable: Memtable::default(),
            frozen: None,
            segments: Vec::new(),
            segment_next: SegmentId(1),
            compression: None,
            history_upto: Ts(0),
            deletions: Vec::new(),
            deletion_next: 1,
            purge_mark: None,
            arriving_deletions: Vec::new(),
            garbage: Vec::new(),
            pins: BTreeSet::new(),
            pins_flushing: BTreeSet::new(),
            oldest_row: None,
            decided_since: None,
            is_durable: false,
            is_removing: false,
            given_up: (0, None),
        }
    }

    /// A chunk as its manifest describes it; `None` when a type in it is unknown.
    pub fn restore(chunk: ChunkId, manifest: &ManifestV3) -> Option<Self> {
        let schemas = manifest.schemas.iter().map(SchemaV1::schema).collect::<Option<Vec<_>>>()?;
        let spec =
            SpecBody { table: TableId(manifest.table), schema: schemas.last()?.clone(), sort: manifest.sort.sort() };
        let mut state = Self::fresh(chunk, &spec);
        state.replica = Replica::new(chunk, spec.schema.version, manifest.replica_state());
        state.schemas = schemas.into_iter().map(|schema| (schema.version, Arc::new(schema))).collect();
        state.segments = manifest.segments.iter().map(|stored| Rc::new(LiveSegment::new(stored.clone()))).collect();
        state.segment_next = SegmentId(manifest.segment_next);
        state.compression = manifest.compression.clone();
        state.history_upto = Ts(manifest.history_upto);
        state.deletions = (1..).zip(manifest.deletions.iter().map(|stored| Rc::new(stored.restore()))).collect();
        state.is_durable = true;
        Some(state)
    }

    /// Sets the schema of rows that arrive from now on.
    pub fn expect_schema(&mut self, schema: Arc<TableSchema>) {
        self.arriving_arrow = schema.arrow();
        self.replica.set_schema_version(schema.version);
        self.arriving = schema;
    }

    /// Applies a description that is durable: rows in memory are converted to its schema.
    pub fn apply_spec(&mut self, spec: &SpecBody) -> Result<(), ArrowError> {
        self.is_durable = true;
        let schema = Arc::new(spec.schema.clone());
        self.schemas.insert(schema.version, Arc::clone(&schema));
        if schema.version <= self.schema.version {
            return Ok(());
        }
        self.memtable.convert(&self.schema, &schema)?;
        if let Some(frozen) = &mut self.frozen {
            frozen.convert(&self.schema, &schema)?;
        }
        self.schema = schema;
        self.sort = spec.sort.clone();
        Ok(())
    }

    /// Applies an effect of a synced record; `rows` are the rows of that record, with their memory.
    pub fn apply(&mut self, effect: Effect, rows: Option<(RecordBatch, usize)>) -> Result<(), ArrowError> {
        match effect {
            Effect::Enter { transaction, command, standing, deleted, .. } => {
                if let Some((snapshot, rows)) = deleted {
                    self.oldest_row.get_or_insert_with(executor::now);
                    self.enter_deletion(transaction, command, snapshot, rows, standing);
                }
                let Some((batch, bytes)) = rows.filter(|(batch, _)| batch.num_rows() > 0) else { return Ok(()) };
                self.oldest_row.get_or_insert_with(executor::now);
                match standing {
                    Standing::Committed(commit) => self.memtable.insert(batch, commit, bytes),
                    Standing::Staged { .. } => self.memtable.stage(transaction, command, batch, bytes),
                }
            }
            Effect::Commit { transaction, commit } => {
                let own =
                    self.deletions.iter().map(|(_, deletion)| deletion).filter(|of| of.transaction == transaction);
                let own = own.inspect(|deletion| deletion.set_commit(commit)).cloned().collect();
                let own = Deletions { seen: own, schema: &self.schema, time: self.sort.time };
                self.memtable.commit(transaction, commit, &own)?;
                self.settle(transaction, Outcome::Committed(commit));
                Ok(())
            }
            Effect::Undo { transaction, from } => {
                self.take_back(transaction, from);
                Ok(())
            }
            Effect::Discard { transaction } => {
                self.deletions.retain(|(_, deletion)| deletion.transaction != transaction);
                self.memtable.discard(transaction);
                self.settle(transaction, Outcome::Aborted);
                Ok(())
            }
        }
    }

    fn enter_deletion(
        &mut self,
        transaction: TransactionId,
        command: CommandId,
        snapshot: Ts,
        rows: Arc<DeletedRows>,
        standing: Standing,
    ) {
        let commit = match standing {
            Standing::Committed(commit) => Some(commit),
            Standing::Staged { .. } => None,
        };
        self.arriving_deletions.retain(|arriving| !Arc::ptr_eq(&arriving.rows, &rows));
        let number = self.deletions.last().map_or(1, |(number, _)| number + 1).max(self.deletion_next);
        self.deletion_next = number + 1;
        self.deletions.push((number, Rc::new(Deletion::new(transaction, command, snapshot, rows, commit))));
    }

    /// R20: whether another transaction deletes, or has deleted since the snapshot, one of these rows.
    pub fn conflicts(&self, transaction: TransactionId, snapshot: Ts, rows: &DeletedRows) -> bool {
        let known = self.deletions.iter().map(|(_, deletion)| deletion).chain(&self.arriving_deletions);
        known.into_iter().any(|deletion| deletion.conflicts(transaction, snapshot, rows))
    }

    /// Refuses a deletion whose snapshot is so old that later changes of its rows may be forgotten.
    pub fn check_deletion(&self, snapshot: Ts) -> Result<(), Refusal> {
        if snapshot >= self.history_upto {
            return Ok(());
        }
        Err(Refusal::Conflict(format!("what changed since snapshot {snapshot} is not known any more")))
    }

    /// The current deletions, for a reader of segments.
    pub fn chunk_deletions(&self) -> ChunkDeletions {
        if self.deletions.is_empty() {
            return ChunkDeletions::default();
        }
        ChunkDeletions { all: self.deletions.as_slice().into(), time: self.sort.time }
    }

    /// The deletions that a reader sees, to filter rows in memory.
    pub fn seen_deletions<'a>(&'a self, view: &View) -> Deletions<'a> {
        let seen = self.deletions.iter().map(|(_, deletion)| deletion).filter(|deletion| deletion.is_seen(view));
        Deletions { seen: seen.cloned().collect(), schema: &self.schema, time: self.sort.time }
    }

    fn settle(&mut self, transaction: TransactionId, outcome: Outcome) {
        if let Some(frozen) = &mut self.frozen {
            frozen.settle(transaction, outcome);
        }
        let is_of = |segment: &LiveSegment<D::File>| segment.run.is_some_and(|(of, _)| of == transaction);
        match outcome {
            Outcome::Committed(commit) => {
                let runs = self.segments.iter().filter(|segment| is_of(segment));
                let decided = runs.map(|run| run.commit.set(Some(commit))).count();
                if decided > 0 {
                    self.note_decided();
                }
            }
            Outcome::Aborted => {
                let (dropped, kept) = std::mem::take(&mut self.segments).into_iter().partition(|run| is_of(run));
                self.segments = kept;
                if !Vec::is_empty(&dropped) {
                    self.note_decided();
                }
                self.garbage.extend(dropped);
            }
            Outcome::Undecided => {}
        }
    }

    pub fn note_decided(&mut self) {
        self.decided_since.get_or_insert_with(executor::now);
    }

    /// Whether the chunk has nothing to flush.
    pub fn is_at_rest(&self) -> bool {
        self.memtable.is_empty() && self.decided_since.is_none()
    }

    /// Drops all pending records, none of which is in the log.
    pub fn give_up(&mut self, refusal: &Refusal) {
        self.replica.forget_pending();
        self.arriving_deletions.clear();
        let synced = Arc::clone(&self.schema);
        self.expect_schema(synced);
        self.given_up = (self.given_up.0 + 1, Some(refusal.clone()));
    }

    /// The manifest as of the synced records, without the rows in memory.
    pub fn manifest(&self) -> ManifestV3 {
        let state = self.replica.state();
        let (settled, transactions) = store_state(state);
        ManifestV3 {
            table: self.table.0,
            schemas: self.schemas.values().map(|schema| SchemaV1::from(schema.as_ref())).collect(),
            sort: (&self.sort).into(),
            epoch: state.epoch.0,
            flushed_upto: state.synced.0,
            segment_next: self.segment_next.0,
            segments: self.segments.iter().map(|segment| segment.store()).collect(),
            settled,
            transactions,
            compression: self.compression.clone(),
            history_upto: self.history_upto.0,
            deletions: self.deletions.iter().map(|(_, deletion)| deletion.as_ref().into()).collect(),
        }
    }

    /// R24: refuses snapshots below the horizon, since row versions that they need may be gone.
    pub fn check_history(&self, snapshot: Ts, horizon: Ts) -> Result<(), Refusal> {
        let horizon = horizon.max(self.history_upto);
        if snapshot >= horizon {
            return Ok(());
        }
        Err(Refusal::Snapshot { snapshot, reason: format!("the history before {horizon} is not kept any more") })
    }

    /// Takes a number that no segment of the chunk ever had.
    pub fn take_segment(&mut self) -> SegmentId {
        let segment = self.segment_next;
        self.segment_next = SegmentId(segment.0 + 1);
        segment
    }

    /// Memory of rows, those being flushed included.
    pub fn memory_bytes(&self) -> usize {
        self.memtable.bytes() + self.frozen.as_ref().map_or(0, Frozen::bytes)
    }

    /// The oldest log file with a record that no manifest covers.
    pub fn oldest_pin(&self) -> Option<u64> {
        self.pins.first().into_iter().chain(self.pins_flushing.first()).min().copied()
    }
}

impl<F: DiskFile> LiveSegment<F> {
    #[must_use]
    pub fn new(stored: SegmentV2) -> Self {
        let run = stored.run.as_ref().map(|run| (run.transaction(), CommandId(run.command)));
        let commit = stored.run.as_ref().and_then(|run| run.commit).map(Ts);
        Self {
            is_settled: Cell::new(run.is_none() || commit.is_some()),
            is_compressed: Cell::new(stored.is_compressed),
            stored,
            run,
            commit: Cell::new(commit),
            leftovers: RefCell::new(None),
            reader: RefCell::new(None),
            pages: RefCell::new(None),
            last_use: Cell::new(None),
            hits: Hits::default(),
        }
    }

    /// Has the file deleted after its last reader, since no manifest names it any more.
    pub fn leave(&self, leftovers: &Rc<Leftovers>) {
        *self.leftovers.borrow_mut() = Some(Rc::clone(leftovers));
    }

    /// The segment's entry in a manifest.
    pub fn store(&self) -> SegmentV2 {
        let run = self.stored.run.as_ref().map(|run| RunV1 { commit: self.commit.get().map(|c| c.0), ..run.clone() });
        SegmentV2 { run, is_compressed: self.is_compressed.get(), ..self.stored.clone() }
    }

    /// Whether a reader may see any of the rows, judged without opening the file.
    pub fn may_be_seen(&self, view: &View) -> bool {
        match self.run {
            Some((transaction, command)) => {
                let outcome = self.commit.get().map_or(Outcome::Undecided, Outcome::Committed);
                view.sees_stage(transaction, command, outcome)
            }
            None => self.stored.commits.is_some_and(|(min, _)| view.sees(Ts(min))),
        }
    }

    /// The reader of the file, which is opened at its first use.
    pub async fn reader<D: Disk<File = F>>(
        self: &Rc<Self>,
        disk: &D,
        chunk: &Chunk<D>,
        cluster: ClusterId,
        opened: &OpenSegments<F>,
    ) -> Result<Rc<SegmentReader<F>>, EngineError> {
        let open = self.reader.borrow().clone();
        let reader = match open {
            Some(reader) => reader,
            None => {
                let expected = SegmentExpectation { cluster, chunk: chunk.id, segment: self.stored.id() };
                let pages = Rc::clone(self.pages.borrow_mut().get_or_insert_with(|| opened.pages.file()));
                let reader = Rc::new(SegmentReader::open(disk, &chunk.directory, expected).await?.cached(pages));
                *self.reader.borrow_mut() = Some(Rc::clone(&reader));
                reader
            }
        };
        opened.note(self, &reader);
        Ok(reader)
    }

    /// Closes the file. Readers that still use it keep it open until they are done.
    pub fn close(&self) {
        self.last_use.set(None);
        self.reader.take();
    }

    #[cfg(test)]
    pub fn is_open(&self) -> bool {
        self.reader.borrow().is_some()
    }
}

impl<F: DiskFile> Drop for LiveSegment<F> {
    fn drop(&mut self) {
        if let Some(leftovers) = self.leftovers.take() {
            leftovers.segments.borrow_mut().push(self.stored.id());
            leftovers.due.note_leftovers(leftovers.chunk);
        }
    }
}
