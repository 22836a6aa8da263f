//! The log of a shard: a record survives a crash once it is here and synced. Group commit writes all waiting records as
//! one batch, with one write and one fdatasync. Files are filled with zeros before their first use, and reused when
//! segments and manifests cover all their records: an fdatasync over written blocks changes no metadata of the file
//! system.
//!
//! One batch is in flight at a time; [`recovery`] depends on it.

pub mod batch;
pub mod header;
mod reach;
pub mod recovery;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::rc::Rc;

use bytes::Bytes;
use meridian_proto::ChunkId;
use tracing::debug;

use self::batch::{KIND_CHUNKS, KIND_MARKER, KIND_START, RecordParts};
use self::header::{HEADER_BYTES, WAL_FORMAT_VERSION};
use self::reach::WalReach;
use self::recovery::{FileState, WalFileEntry};
use crate::disk::{self, AlignedBuffer, BLOCK_BYTES, Disk, DiskFile};
use crate::error::EngineError;
use crate::layout;
use crate::pace::TurnLock;
use crate::record::LogRecord;

pub use header::WalOwner;
pub use recovery::{TornBatch, WalReport};

/// Most empty files kept ready beside the active one. Further released files are deleted instead of reused.
const READY_FILES_MAX: usize = 2;

#[derive(Clone, Debug)]
pub struct WalOptions {
    pub directory: PathBuf,
    pub owner: WalOwner,
    /// Size of a new file; a longer batch makes its file longer.
    pub file_bytes: u64,
}

/// A place in one shard's WAL. It never leaves the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WalPosition {
    /// Sequence of the file.
    pub file: u64,
    pub offset: u64,
}

impl From<(u64, u64)> for WalPosition {
    fn from((file, offset): (u64, u64)) -> Self {
        Self { file, offset }
    }
}

impl From<WalPosition> for (u64, u64) {
    fn from(position: WalPosition) -> Self {
        (position.file, position.offset)
    }
}

pub struct Wal<D: Disk> {
    disk: D,
    options: WalOptions,
    active: RefCell<Option<Rc<ActiveFile<D>>>>,
    ready: RefCell<VecDeque<ReadyFile<D>>>,
    /// Files that a failed write has left with a name but no header yet, with their sizes. Such files are finished
    /// later, since a missing one would look like a gap.
    unfinished: RefCell<VecDeque<(u64, u64)>>,
    /// Files with records, the active one included, with their sizes.
    begun: RefCell<BTreeMap<u64, u64>>,
    sequence_next: Cell<u64>,
    /// Files up to this sequence are left as soon as possible, and are deleted instead of reused.
    retired_upto: Cell<u64>,
    reach: WalReach<D>,
    /// Locked while a file is created, renamed or deleted.
    shape: TurnLock,
    /// Lists the chunks that have a manifest, for the first batch of a file.
    inventory: RefCell<ChunkInventory>,
}

/// Returns the chunks that have a manifest now.
pub type ChunkInventory = Box<dyn Fn() -> Vec<ChunkId>>;

struct ReadyFile<D: Disk> {
    sequence: u64,
    file: D::File,
    bytes: u64,
}

/// The file that batches are written to.
struct ActiveFile<D: Disk> {
    sequence: u64,
    file: D::File,
    bytes: Cell<u64>,
    /// Position of the next batch.
    position: Cell<u64>,
    /// Position at which the previous file's records end.
    previous_end: u64,
}

impl<D: Disk> Wal<D> {
    /// Opens or creates the log. Hands every valid record to `visit`, in order, with its position.
    pub async fn open(
        disk: &D,
        options: &WalOptions,
        visit: impl FnMut(WalPosition, LogRecord) -> Result<(), EngineError>,
    ) -> Result<(Self, WalReport), EngineError> {
        disk.create_directory(&options.directory).await?;
        if let Some(parent) = options.directory.parent() {
            disk.sync_directory(parent).await?;
        }
        let (wal, report) = recovery::recover(disk, options, visit).await?;
        wal.reach.cover(wal.written_end()).await?;
        match wal.make_ready().await {
            // With a full disk the log can still be read; writes will be rejected.
            Err(error) if error.is_disk_full() => {}
            made => made?,
        }
        Ok((wal, report))
    }

    /// Continues with the files that recovery found; `ends` holds the position of the next batch in each.
    async fn resume(disk: D, options: WalOptions, files: Vec<WalFileEntry>, ends: &[u64]) -> Result<Self, EngineError> {
        let wal = Self {
            reach: WalReach::new(disk.clone(), options.clone()),
            disk,
            options,
            active: RefCell::new(None),
            ready: RefCell::new(VecDeque::new()),
            unfinished: RefCell::default(),
            begun: RefCell::new(BTreeMap::new()),
            sequence_next: Cell::new(files.last().map_or(1, |file| file.sequence + 1)),
            retired_upto: Cell::new(0),
            shape: TurnLock::default(),
            inventory: RefCell::new(Box::new(Vec::new)),
        };
        let mut last_end = 0;
        for (listed, end) in files.into_iter().zip(ends) {
            let file = wal.disk.open(&listed.path).await?;
            let is_old = listed.version < WAL_FORMAT_VERSION;
            if is_old && *end == HEADER_BYTES as u64 {
                wal.write_header(&file, listed.sequence).await?;
            }
            match listed.state {
                FileState::Begun { previous_end } => {
                    wal.begun.borrow_mut().insert(listed.sequence, listed.bytes);
                    // Unknown when the first batch was torn, which is then written again, with this value.
                    let previous_end = previous_end.unwrap_or(last_end);
                    // A file holds records of one version, so a file of an older release gets no more.
                    let bytes = if is_old { *end } else { listed.bytes };
                    wal.activate(ReadyFile { sequence: listed.sequence, file, bytes }, *end, previous_end);
                    last_end = *end;
                }
                FileState::Ready => {
                    let ready = ReadyFile { sequence: listed.sequence, file, bytes: listed.bytes };
                    wal.ready.borrow_mut().push_back(ready);
                }
                FileState::Raw => {
                    wal.write_header(&file, listed.sequence).await?;
                    let ready = ReadyFile { sequence: listed.sequence, file, bytes: listed.bytes };
                    wal.ready.borrow_mut().push_back(ready);
                }
            }
        }
        Ok(wal)
    }

    /// From now on the first batch of a file lists the chunks that `inventory` returns. The loss of a chunk's directory
    /// is then noticed even when the log holds no other record of the chunk.
    pub fn list_chunks_by(&self, inventory: ChunkInventory) {
        *self.inventory.borrow_mut() = inventory;
    }

    /// Writes the records as one batch. When it returns, they are durable in the file with the returned sequence. After
    /// an error none of them is in the log, except after a failed sync: the outcome is then unknown, and the process
    /// ends.
    pub async fn commit(&self, records: &[LogRecord]) -> Result<u64, EngineError> {
        self.commit_parts(records.iter().map(record_part).collect()).await
    }

    /// Writes an empty record that proves, by its position, that everything before it was synced. If the last batch
    /// before a quiet time rots, recovery can then tell it from a torn one.
    pub async fn write_marker(&self) -> Result<(), EngineError> {
        self.commit_parts(vec![RecordParts { kind: KIND_MARKER, head: Vec::new(), rows: Bytes::new() }]).await.map(drop)
    }

    async fn commit_parts(&self, mut parts: Vec<RecordParts>) -> Result<u64, EngineError> {
        assert!(!parts.is_empty(), "an empty batch would read as the end of the log");
        let active = self.room_for(batch::batch_bytes(&parts)).await?;
        let start = active.position.get();
        if start == HEADER_BYTES as u64 {
            // A batch that failed here has left no valid record, so the file begins again.
            parts.insert(0, start_part(active.previous_end));
            // A record of its own, because the start record must be readable from the file's first blocks.
            let chunks = self.inventory.borrow()();
            if !chunks.is_empty() {
                parts.insert(1, chunks_part(&chunks));
            }
        }
        let batch_start = u32::try_from(start).expect("a file is shorter than 4 GiB");
        let buffer = batch::encode(active.sequence, batch_start, &parts);
        let end = start + buffer.len() as u64;
        assert!(start.is_multiple_of(BLOCK_BYTES as u64), "a batch at {start} would rewrite a synced block");
        let room = active.bytes.get().next_multiple_of(BLOCK_BYTES as u64);
        assert!(end <= room || start == HEADER_BYTES as u64, "only a file's first batch makes it longer");
        self.reach.cover((active.sequence, end).into()).await?;
        active.file.write_at(start, buffer).await?;
        active.file.sync().await?;
        assert_eq!(self.end(), (active.sequence, start).into(), "one batch is in flight at a time");
        active.position.set(end);
        active.bytes.set(active.bytes.get().max(end));
        self.begun.borrow_mut().insert(active.sequence, active.bytes.get());
        Ok(active.sequence)
    }

    /// Whether the records can be written without creating a file.
    #[must_use]
    pub fn has_room(&self, records: &[LogRecord]) -> bool {
        let bytes = batch::batch_bytes(&records.iter().map(record_part).collect::<Vec<_>>()) as u64;
        let active = self.active.borrow();
        let fits = active.as_ref().is_some_and(|active| active.position.get() + bytes <= active.bytes.get());
        fits || !self.ready.borrow().is_empty()
    }

    /// The file for a batch of this size: the active one, unless it has records already and too little space, or is
    /// retired.
    async fn room_for(&self, batch_bytes: usize) -> Result<Rc<ActiveFile<D>>, EngineError> {
        let active = self.active.borrow().clone();
        match active {
            Some(active)
                if active.position.get() == HEADER_BYTES as u64
                    || (active.position.get() + batch_bytes as u64 <= active.bytes.get()
                        && !self.may_leave(&active)) =>
            {
                Ok(active)
            }
            _ => self.switch().await,
        }
    }

    /// A retired file stays in use until another one is ready, so that no commit waits or fails for an erasure.
    fn may_leave(&self, active: &ActiveFile<D>) -> bool {
        active.sequence <= self.retired_upto.get() && !self.wants_ready()
    }

    /// Retires all files that exist, since even a ready one has the records of its previous use. Returns the last
    /// one's sequence. No later file will hold any bytes of these.
    pub async fn retire_files(&self) -> u64 {
        let _shape = self.shape.lock().await;
        self.retired_upto.set(self.sequence_next.get() - 1);
        self.retired_upto.get()
    }

    /// Makes the next ready file the active one.
    async fn switch(&self) -> Result<Rc<ActiveFile<D>>, EngineError> {
        loop {
            let next = self.ready.borrow_mut().pop_front();
            if let Some(ready) = next {
                let previous_end = self.active.borrow().as_ref().map_or(0, |active| active.position.get());
                return Ok(self.activate(ready, HEADER_BYTES as u64, previous_end));
            }
            self.make_ready().await?;
        }
    }

    fn activate(&self, ready: ReadyFile<D>, position: u64, previous_end: u64) -> Rc<ActiveFile<D>> {
        assert!(ready.sequence >= self.end().file, "log files are used in order");
        let active = Rc::new(ActiveFile {
            sequence: ready.sequence,
            file: ready.file,
            bytes: Cell::new(ready.bytes),
            position: Cell::new(position),
            previous_end,
        });
        *self.active.borrow_mut() = Some(Rc::clone(&active));
        active
    }

    /// Ensures that a file is ready to follow the active one. Must be called after each switch.
    pub async fn make_ready(&self) -> Result<(), EngineError> {
        let _shape = self.shape.lock().await;
        self.finish_files().await?;
        if !self.ready.borrow().is_empty() {
            return Ok(());
        }
        let sequence = self.sequence_next.get();
        let path = self.options.directory.join(layout::wal_name(sequence));
        let temporary = path.with_extension("wal.tmp");
        let made = self.create_zeroed(sequence, &temporary).await;
        if made.is_err() {
            // Frees the space; the unfinished file is useless.
            let _ = self.disk.remove(&temporary).await;
        }
        made?;
        self.disk.rename(&temporary, &path).await?;
        self.disk.sync_directory(&self.options.directory).await?;
        self.sequence_next.set(sequence + 1);
        self.unfinished.borrow_mut().push_back((sequence, self.options.file_bytes));
        self.finish_files().await
    }

    /// Writes the headers of files that have a name already, in order, and makes them ready. The caller has locked
    /// `shape`.
    async fn finish_files(&self) -> Result<(), EngineError> {
        loop {
            let next = self.unfinished.borrow().front().copied();
            let Some((sequence, bytes)) = next else { return Ok(()) };
            let file = self.disk.open(&self.options.directory.join(layout::wal_name(sequence))).await?;
            self.write_header(&file, sequence).await?;
            self.unfinished.borrow_mut().pop_front();
            self.ready.borrow_mut().push_back(ReadyFile { sequence, file, bytes });
        }
    }

    async fn create_zeroed(&self, sequence: u64, path: &std::path::Path) -> Result<(), EngineError> {
        let file = self.disk.create(path).await?;
        disk::fill_zero(&file, HEADER_BYTES as u64, self.options.file_bytes).await?;
        self.write_header(&file, sequence).await
    }

    async fn write_header(&self, file: &D::File, sequence: u64) -> Result<(), EngineError> {
        let block = AlignedBuffer::of(&header::encode(self.options.owner, sequence));
        file.write_at(0, block).await?;
        file.sync().await?;
        Ok(())
    }

    /// Releases all files before this sequence, none of whose records is needed any more. Some are reused, the others
    /// deleted.
    pub async fn release_before(&self, sequence: u64) -> Result<(), EngineError> {
        // Read before the first await: the caller decided by this file what is still needed. While old files are
        // removed, new records take effect in it, and the log may move on to the next file.
        let active = self.active.borrow().as_ref().map_or(0, |active| active.sequence);
        let before = sequence.min(active);
        let _shape = self.shape.lock().await;
        loop {
            let oldest = self.begun.borrow().first_key_value().map(|(oldest, bytes)| (*oldest, *bytes));
            let Some((oldest, bytes)) = oldest.filter(|(oldest, _)| *oldest < before) else {
                return Ok(());
            };
            let is_reusable = bytes == self.options.file_bytes && oldest > self.retired_upto.get();
            if is_reusable && self.ready.borrow().len() < READY_FILES_MAX {
                self.recycle(oldest, bytes).await?;
                debug!(task = "log recycling", file = oldest, "recycled a log file");
            } else {
                self.disk.remove(&self.options.directory.join(layout::wal_name(oldest))).await?;
                // Deleted one by one, oldest first: a gap in the middle would look like a lost file.
                self.disk.sync_directory(&self.options.directory).await?;
                self.begun.borrow_mut().remove(&oldest);
            }
        }
    }

    /// Reuses an old file under a new name and a new header. Its old records carry the old sequence, so they are
    /// invalid.
    async fn recycle(&self, oldest: u64, bytes: u64) -> Result<(), EngineError> {
        let sequence = self.sequence_next.get();
        let path = self.options.directory.join(layout::wal_name(sequence));
        self.disk.rename(&self.options.directory.join(layout::wal_name(oldest)), &path).await?;
        self.begun.borrow_mut().remove(&oldest);
        self.sequence_next.set(sequence + 1);
        self.disk.sync_directory(&self.options.directory).await?;
        self.unfinished.borrow_mut().push_back((sequence, bytes));
        self.finish_files().await
    }

    /// Whether the next switch would have to wait until a file is created.
    #[must_use]
    pub fn wants_ready(&self) -> bool {
        self.ready.borrow().is_empty()
    }

    /// A position behind all synced records, and not behind any later one.
    #[must_use]
    pub fn end(&self) -> WalPosition {
        self.active.borrow().as_ref().map_or((0, 0), |active| (active.sequence, active.position.get())).into()
    }

    /// Like [`Self::end`], but also behind the remains of a file's first batch. They make the file count as begun.
    fn written_end(&self) -> WalPosition {
        match self.active.borrow().as_ref() {
            Some(active) if active.position.get() == HEADER_BYTES as u64 => {
                (active.sequence, active.bytes.get()).into()
            }
            _ => self.end(),
        }
    }

    /// Bytes of the files that have records.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.begun.borrow().values().sum()
    }

    /// Sequence of the oldest file that has records.
    #[must_use]
    pub fn oldest(&self) -> Option<u64> {
        self.begun.borrow().first_key_value().map(|(sequence, _)| *sequence)
    }
}

fn record_part(record: &LogRecord) -> RecordParts {
    let (head, rows) = record.encode();
    RecordParts { kind: record.kind(), head, rows }
}

fn start_part(previous_end: u64) -> RecordParts {
    RecordParts { kind: KIND_START, head: previous_end.to_le_bytes().to_vec(), rows: Bytes::new() }
}

fn chunks_part(chunks: &[ChunkId]) -> RecordParts {
    let head = chunks.iter().flat_map(|chunk| chunk.0.to_le_bytes()).collect();
    RecordParts { kind: KIND_CHUNKS, head, rows: Bytes::new() }
}

#[cfg(test)]
mod tests;
