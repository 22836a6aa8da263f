//! A segment in its chunk's list: when its file is open, and when it is deleted.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::{ChunkId, ClusterId, ColumnId, CommandId, SegmentId, SqlType, TransactionId, Ts};

use super::due::DueWork;
use super::hits::SegmentHits;
use crate::disk::{Disk, DiskFile};
use crate::error::EngineError;
use crate::layout;
use crate::manifest::{RunV1, SegmentV2};
use crate::objects::{SegmentFile, TierBackend, TieredSegment, is_object};
use crate::scan::{ValueBound, ZoneValue};
use crate::segment::{FilePages, PageCache, SegmentExpectation, SegmentReader};
use crate::statistics::{ColumnStatistics, KnownValue, RowSetStatistics};
use crate::visibility::{IntentOutcome, ReaderView};

/// A segment in the list.
pub struct LiveSegment<F: DiskFile> {
    pub stored: SegmentV2,
    /// Transaction and first command of a run. With several commands, each row has its own in place of a commit
    /// timestamp.
    pub run: Option<(TransactionId, CommandId)>,
    /// The last command of such a run that was not rolled back.
    last_command: Cell<Option<u64>>,
    /// Commit timestamp of a run, once it is decided.
    pub commit: Cell<Option<Ts>>,
    /// Whether the manifest knows all rows to be committed (R8). A rewrite takes no other segment.
    pub is_resolved: Cell<bool>,
    pub is_compressed: Cell<bool>,
    /// List to which the file is added after its last reader, to be deleted; `None` while a manifest may name the file.
    leftovers: RefCell<Option<Rc<ObsoleteFiles>>>,
    reader: RefCell<Option<Rc<SegmentReader<F>>>>,
    /// Cached pages of the file, which stay when it is closed.
    pages: RefCell<Option<Rc<FilePages>>>,
    /// Number of the last use, by which the open segments are sorted.
    pub last_use: Cell<Option<u64>>,
    /// Rows of the segment that tombstones hit.
    pub hits: SegmentHits,
    /// The result of [`SegmentReader::filter_bytes`], once the file was checked against indexes.
    pub filter_bytes: OnceCell<Vec<(ColumnId, Option<u64>)>>,
}

/// Files to delete: no manifest names them and no reader uses them.
pub struct ObsoleteFiles {
    chunk: ChunkId,
    segments: RefCell<Vec<SegmentId>>,
    due: Rc<DueWork>,
}

/// Open segments of a shard: files and footers within a budget, and the cache of their pages. The least recently used
/// segment is closed first, and opened again at its next use.
pub struct OpenSegments<F: DiskFile> {
    pub pages: Rc<PageCache>,
    pub objects: Option<Arc<dyn TierBackend>>,
    bytes_max: usize,
    files_max: usize,
    opened: RefCell<OpenList<F>>,
}

struct OpenList<F: DiskFile> {
    /// Open segments by their last use, the oldest first, with the memory of their footers.
    by_use: BTreeMap<u64, (Weak<LiveSegment<F>>, usize)>,
    bytes: usize,
    uses: u64,
}

impl<F: DiskFile> LiveSegment<F> {
    #[must_use]
    pub fn new(stored: SegmentV2) -> Self {
        let run = stored.run.as_ref().map(|run| (run.transaction(), CommandId(run.command)));
        let commit = stored.run.as_ref().and_then(|run| run.commit).map(Ts);
        Self {
            is_resolved: Cell::new(run.is_none() || commit.is_some()),
            is_compressed: Cell::new(stored.is_compressed),
            last_command: Cell::new(run.and(stored.commits).map(|(_, last)| last)),
            stored,
            run,
            commit: Cell::new(commit),
            leftovers: RefCell::new(None),
            reader: RefCell::new(None),
            pages: RefCell::new(None),
            last_use: Cell::new(None),
            hits: SegmentHits::default(),
            filter_bytes: OnceCell::new(),
        }
    }

    /// Has the file deleted after its last reader, since no manifest names it any more.
    pub fn leave(&self, leftovers: &Rc<ObsoleteFiles>) {
        *self.leftovers.borrow_mut() = Some(Rc::clone(leftovers));
    }

    /// Whether compaction, compression and indexing may take the segment. An object would come back to the disk.
    pub fn is_rewritable(&self) -> bool {
        self.is_resolved.get() && !self.stored.is_object()
    }

    /// The segment's entry in a manifest.
    pub fn store(&self) -> SegmentV2 {
        let run = self.stored.run.as_ref().map(|run| RunV1 { commit: self.commit.get().map(|c| c.0), ..run.clone() });
        let commits = self.stored.commits.map(|(min, max)| (min, self.last_command.get().unwrap_or(max)));
        SegmentV2 { run, commits, is_compressed: self.is_compressed.get(), ..self.stored.clone() }
    }

    /// Takes back a run's rows from this command on, which is not its first.
    pub fn undo(&self, from: CommandId) {
        self.last_command.set(self.last_command.get().map(|last| last.min(u64::from(from.0) - 1)));
    }

    /// The last command whose rows count; `None` unless this is a run of several commands.
    pub fn last_command(&self) -> Option<Ts> {
        self.last_command.get().map(Ts)
    }

    /// The greatest commit timestamp, or command of a run, of the rows that a reader sees. `None`: it sees all.
    /// The caller has asked [`Self::may_be_seen`].
    pub fn seen_upto(&self, view: &ReaderView) -> Option<Ts> {
        let Some((transaction, _)) = self.run else { return Some(view.snapshot) };
        let own = view.own.filter(|(own, _)| *own == transaction);
        let before_own = own.map_or(Ts(u64::MAX), |(_, command)| Ts(command.0.saturating_sub(1).into()));
        self.last_command().map(|last| last.min(before_own))
    }

    /// Whether a reader may see any of the rows, judged without opening the file.
    pub fn may_be_seen(&self, view: &ReaderView) -> bool {
        match self.run {
            Some((transaction, command)) => {
                let outcome = self.commit.get().map_or(IntentOutcome::Undecided, IntentOutcome::Committed);
                view.sees_intent(transaction, command, outcome)
            }
            None => self.stored.commits.is_some_and(|(min, _)| view.sees(Ts(min))),
        }
    }

    /// Whether this is an object or a band without a time within the bounds. A scan then does not open it.
    pub fn is_outside(&self, bounds: &[ValueBound], schema: &TableSchema, time: Option<ColumnId>) -> bool {
        if !self.stored.is_object() && !self.is_compressed.get() {
            return false;
        }

        let Some(times) = self.stored.time else { return false };
        let position = time.and_then(|time| schema.position_of(time));
        bounds.iter().filter(|bound| Some(bound.column) == position).any(|bound| bound.excludes_times(times))
    }

    /// The reader of the file, which is opened at its first use.
    pub async fn reader<D: Disk<File = F>>(
        self: &Rc<Self>,
        disk: &D,
        (chunk, directory): (ChunkId, &Path),
        cluster: ClusterId,
        opened: &OpenSegments<F>,
    ) -> Result<Rc<SegmentReader<F>>, EngineError> {
        let open = self.reader.borrow().clone();
        let reader = match open {
            Some(reader) => reader,
            None => {
                let expected = SegmentExpectation { cluster, chunk, segment: self.stored.id() };
                let pages = Rc::clone(self.pages.borrow_mut().get_or_insert_with(|| opened.pages.file()));
                let file = opened.file(disk, (chunk, directory), self.stored.id(), self.stored.file_bytes).await?;
                let reader = Rc::new(SegmentReader::of(file, expected).await?.cached(pages));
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

    pub fn is_open(&self) -> bool {
        self.reader.borrow().is_some()
    }
}

impl<F: DiskFile> Drop for LiveSegment<F> {
    fn drop(&mut self) {
        if let Some(leftovers) = self.leftovers.take().filter(|_| !self.stored.is_object()) {
            leftovers.segments.borrow_mut().push(self.stored.id());
            leftovers.due.note_leftovers(leftovers.chunk);
        }
    }
}

impl ObsoleteFiles {
    pub fn new(chunk: ChunkId, due: &Rc<DueWork>) -> Rc<Self> {
        Rc::new(Self { chunk, segments: RefCell::default(), due: Rc::clone(due) })
    }

    /// Whether a segment that has left the chunk's list still has a reader. Only these and the chunk share the list.
    pub fn are_read(self: &Rc<Self>) -> bool {
        Rc::strong_count(self) > 1
    }

    pub fn take(&self) -> Vec<SegmentId> {
        self.segments.take()
    }
}

impl<F: DiskFile> OpenSegments<F> {
    pub fn new(
        bytes_max: usize,
        files_max: usize,
        page_bytes_max: usize,
        objects: Option<Arc<dyn TierBackend>>,
    ) -> Self {
        let opened = OpenList { by_use: BTreeMap::new(), bytes: 0, uses: 0 };
        let pages = PageCache::new(page_bytes_max);
        Self { pages, objects, bytes_max, files_max: files_max.max(1), opened: RefCell::new(opened) }
    }

    /// Opens the file or the object of a segment, which has `bytes`.
    pub async fn file<D: Disk<File = F>>(
        &self,
        disk: &D,
        (chunk, directory): (ChunkId, &Path),
        segment: SegmentId,
        bytes: u64,
    ) -> Result<SegmentFile<F>, EngineError> {
        if is_object(segment) {
            return SegmentFile::tiered(self.objects.as_ref(), TieredSegment { chunk, segment, bytes });
        }
        Ok(SegmentFile::Local(disk.open(&layout::segment_path(directory, segment)).await?))
    }

    /// Notes that the segment was used through this reader. Closes the least recently used segments until the others
    /// fit. A segment that is being read stays open until the read ends.
    pub fn note(&self, segment: &Rc<LiveSegment<F>>, reader: &Rc<SegmentReader<F>>) {
        let mut closing = Vec::new();
        {
            let mut opened = self.opened.borrow_mut();
            let bytes = match segment.last_use.get().and_then(|last| opened.by_use.remove(&last)) {
                Some((_, bytes)) => bytes,
                None => {
                    let bytes = reader.memory_bytes();
                    opened.bytes += bytes;
                    bytes
                }
            };
            opened.uses += 1;
            let number = opened.uses;
            opened.by_use.insert(number, (Rc::downgrade(segment), bytes));
            segment.last_use.set(Some(number));
            while opened.by_use.len() > 1 && (opened.bytes > self.bytes_max || opened.by_use.len() > self.files_max) {
                let Some((_, (oldest, bytes))) = opened.by_use.pop_first() else { break };
                opened.bytes -= bytes;
                closing.push(oldest);
            }
        }
        closing.iter().filter_map(Weak::upgrade).for_each(|segment| segment.close());
    }

    /// Bytes of footers in memory, about.
    pub fn bytes(&self) -> usize {
        self.opened.borrow().bytes
    }
}

/// A segment as far as its manifest describes it.
pub struct ListedSegment<'a> {
    pub stored: &'a SegmentV2,
    pub time: Option<ColumnId>,
}

impl RowSetStatistics for ListedSegment<'_> {
    fn rows(&self) -> u64 {
        self.stored.rows
    }

    fn column(&self, column: &Column) -> Option<ColumnStatistics> {
        // The times of uuids do not tell the least and the greatest uuid.
        let has_ends = self.time == Some(column.id) && column.not_null && column.sql_type != SqlType::Uuid;
        let ends = self.stored.time.filter(|_| has_ends)?;
        let [min, max] = [ends.0, ends.1].map(|end| KnownValue::Value(ZoneValue::Int(end)));
        Some(ColumnStatistics { min, max, ..ColumnStatistics::default() })
    }
}
