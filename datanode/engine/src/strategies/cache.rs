//! Cache of small results from row groups: series directories, label indexes, windows of time, and the rows at the ends
//! of series (the last-value cache). Segments never change, so no entry is ever out of date. The reader checks whether
//! the rows are visible (R30). The cache is bounded in bytes; the least recently used entries are evicted.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::rc::{Rc, Weak};

use arrow::array::{Array, ArrayRef, UInt32Array};
use meridian_proto::ColumnId;
use meridian_proto::schema::Column;

use super::key_directory::KeyDirectory;
use super::label_index::LabelIndex;
use super::ranges::RowRanges;
use super::runs::SeriesRuns;
use crate::disk::DiskFile;
use crate::keys::combined;
use crate::scan::SeriesEndSelection;
use crate::segment::SegmentReader;

/// Least size of the cache of one shard. The last rows of 4000 series with 12 columns, in 20 row groups of 200 series,
/// take 20 x 12 x (200 x 8 bytes + 120 of an array) = 0.4 MiB.
pub const SCAN_CACHE_BYTES_MIN: usize = 32 << 20;
/// The cache grows by 1 / this part of the memory for pages.
const PAGE_CACHE_PART: usize = 4;
/// Bytes of an entry beside its contents.
const ENTRY_BYTES: usize = 128;

/// The sizes of a shard's page cache and of this one, from the memory for pages. Only a large page cache gives some up.
pub(crate) fn divide_cache_memory(bytes: usize) -> (usize, usize) {
    let more = (bytes / PAGE_CACHE_PART).saturating_sub(SCAN_CACHE_BYTES_MIN);
    (bytes - more, SCAN_CACHE_BYTES_MIN + more)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ScanCacheKind {
    Runs,
    Ends(SeriesEndSelection),
    /// A key directory, by the hash of its columns.
    Keys(u64),
    /// A label index, by the position of its column in the directory.
    Labels(usize),
    Window(WindowKind),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum WindowKind {
    /// A window without an end. Reads of earlier times do not replace it.
    Tail,
    Earlier,
}

impl ScanCacheKind {
    fn of_key(columns: &[ColumnId]) -> Self {
        Self::Keys(columns.iter().map(|id| u64::from(id.0)).fold(1, combined))
    }
}

#[derive(Clone)]
enum ScanCacheValue {
    Runs(Rc<SeriesRuns>),
    Ends(Rc<EndRows>),
    Keys(Rc<KeyDirectory>),
    Labels(Rc<LabelIndex>),
    Window(Rc<DecodedWindow>),
}

/// All rows of a row group in a range of time, decoded.
#[derive(Clone)]
pub(super) struct DecodedWindow {
    /// The range, with both ends.
    pub times: (i64, i64),
    pub rows: RowRanges,
    pub columns: BTreeMap<ColumnId, ArrayRef>,
}

impl DecodedWindow {
    pub fn column(&self, column: &Column) -> Option<&ArrayRef> {
        cached_column(&self.columns, column)
    }
}

/// Rows at the ends of a row group's series. One entry has all of their columns: twenty look-ups would cost more than
/// all other work on a row group.
pub(super) struct EndRows {
    pub rows: UInt32Array,
    /// Number of each row's run.
    pub run_of: UInt32Array,
    columns: BTreeMap<ColumnId, ArrayRef>,
}

impl EndRows {
    pub fn new(rows: UInt32Array, runs: &SeriesRuns) -> Self {
        let run_of = runs.runs_of(rows.values().iter().map(|row| *row as usize));
        Self { rows, run_of, columns: BTreeMap::new() }
    }

    /// `None` if the column was not read, or was read as another type.
    pub fn column(&self, column: &Column) -> Option<&ArrayRef> {
        cached_column(&self.columns, column)
    }

    pub fn with_columns(&self, added: Vec<(ColumnId, ArrayRef)>) -> Self {
        let mut columns = self.columns.clone();
        columns.extend(added);
        Self { rows: self.rows.clone(), run_of: self.run_of.clone(), columns }
    }

    fn memory_bytes(&self) -> usize {
        let numbers = self.rows.get_array_memory_size() + self.run_of.get_array_memory_size();
        numbers + self.columns.values().map(|array| array.get_array_memory_size()).sum::<usize>()
    }
}

/// Address of the reader, row group and kind of result. No other reader can get this address while the entry exists,
/// because its weak reference keeps the memory.
type Key = (usize, usize, ScanCacheKind);

struct Entry<F: DiskFile> {
    reader: Weak<SegmentReader<F>>,
    held: ScanCacheValue,
    bytes: usize,
    /// Number of the last use.
    used: u64,
}

pub struct ScanCache<F: DiskFile> {
    entries: RefCell<HashMap<Key, Entry<F>>>,
    bytes: Cell<usize>,
    bytes_max: usize,
    uses: Cell<u64>,
}

impl<F: DiskFile> ScanCache<F> {
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self { entries: RefCell::default(), bytes: Cell::new(0), bytes_max, uses: Cell::new(0) }
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes.get()
    }

    pub(super) fn runs(&self, reader: &Rc<SegmentReader<F>>, row_group: usize) -> Option<Rc<SeriesRuns>> {
        match self.get(reader, row_group, ScanCacheKind::Runs)? {
            ScanCacheValue::Runs(runs) => Some(runs),
            _ => None,
        }
    }

    pub(super) fn ends(
        &self,
        reader: &Rc<SegmentReader<F>>,
        row_group: usize,
        ends: SeriesEndSelection,
    ) -> Option<Rc<EndRows>> {
        match self.get(reader, row_group, ScanCacheKind::Ends(ends))? {
            ScanCacheValue::Ends(rows) => Some(rows),
            _ => None,
        }
    }

    pub(super) fn keys(
        &self,
        reader: &Rc<SegmentReader<F>>,
        row_group: usize,
        columns: &[ColumnId],
    ) -> Option<Rc<KeyDirectory>> {
        match self.get(reader, row_group, ScanCacheKind::of_key(columns))? {
            ScanCacheValue::Keys(keys) if keys.columns == columns => Some(keys),
            _ => None,
        }
    }

    pub(super) fn labels(
        &self,
        reader: &Rc<SegmentReader<F>>,
        row_group: usize,
        position: usize,
    ) -> Option<Rc<LabelIndex>> {
        match self.get(reader, row_group, ScanCacheKind::Labels(position))? {
            ScanCacheValue::Labels(index) => Some(index),
            _ => None,
        }
    }

    pub(super) fn window(
        &self,
        reader: &Rc<SegmentReader<F>>,
        row_group: usize,
        kind: WindowKind,
    ) -> Option<Rc<DecodedWindow>> {
        match self.get(reader, row_group, ScanCacheKind::Window(kind))? {
            ScanCacheValue::Window(window) => Some(window),
            _ => None,
        }
    }

    pub(super) fn put_labels(
        &self,
        reader: &Rc<SegmentReader<F>>,
        row_group: usize,
        position: usize,
        index: &Rc<LabelIndex>,
    ) {
        self.put(
            reader,
            row_group,
            ScanCacheKind::Labels(position),
            ScanCacheValue::Labels(Rc::clone(index)),
            index.memory_bytes(),
        );
    }

    pub(super) fn put_window(&self, reader: &Rc<SegmentReader<F>>, row_group: usize, window: &Rc<DecodedWindow>) {
        let kind = if window.times.1 == i64::MAX { WindowKind::Tail } else { WindowKind::Earlier };
        let values: usize = window.columns.values().map(|array| array.get_array_memory_size()).sum();
        let bytes = values + size_of_val(window.rows.as_slice());
        self.put(reader, row_group, ScanCacheKind::Window(kind), ScanCacheValue::Window(Rc::clone(window)), bytes);
    }

    pub(super) fn put_keys(&self, reader: &Rc<SegmentReader<F>>, row_group: usize, keys: &Rc<KeyDirectory>) {
        self.put(
            reader,
            row_group,
            ScanCacheKind::of_key(&keys.columns),
            ScanCacheValue::Keys(Rc::clone(keys)),
            keys.memory_bytes(),
        );
    }

    pub(super) fn put_runs(&self, reader: &Rc<SegmentReader<F>>, row_group: usize, runs: &Rc<SeriesRuns>) {
        let bytes = runs.memory_bytes();
        self.put(reader, row_group, ScanCacheKind::Runs, ScanCacheValue::Runs(Rc::clone(runs)), bytes);
    }

    pub(super) fn put_ends(
        &self,
        reader: &Rc<SegmentReader<F>>,
        row_group: usize,
        ends: SeriesEndSelection,
        rows: &Rc<EndRows>,
    ) {
        let bytes = rows.memory_bytes();
        self.put(reader, row_group, ScanCacheKind::Ends(ends), ScanCacheValue::Ends(Rc::clone(rows)), bytes);
    }

    fn get(&self, reader: &Rc<SegmentReader<F>>, row_group: usize, kind: ScanCacheKind) -> Option<ScanCacheValue> {
        let mut entries = self.entries.borrow_mut();
        let entry = entries.get_mut(&key(reader, row_group, kind))?;
        entry.used = self.next_use();
        Some(entry.held.clone())
    }

    fn put(
        &self,
        reader: &Rc<SegmentReader<F>>,
        row_group: usize,
        kind: ScanCacheKind,
        held: ScanCacheValue,
        bytes: usize,
    ) {
        let bytes = bytes + ENTRY_BYTES;
        // An entry that would evict half of all others is not worth it.
        if bytes > self.bytes_max / 2 {
            return;
        }
        let entry = Entry { reader: Rc::downgrade(reader), held, bytes, used: self.next_use() };
        let replaced = self.entries.borrow_mut().insert(key(reader, row_group, kind), entry);
        self.bytes.set(self.bytes.get() + bytes - replaced.map_or(0, |entry| entry.bytes));
        if self.bytes.get() > self.bytes_max {
            self.evict();
        }
    }

    fn next_use(&self) -> u64 {
        self.uses.set(self.uses.get() + 1);
        self.uses.get()
    }

    /// Evicts entries until a quarter of the cache is free, so that evictions are rare. Entries of closed segments are
    /// evicted first, and then windows: those of wide rows would displace all directories.
    fn evict(&self) {
        let mut entries = self.entries.borrow_mut();
        let mut bytes = self.bytes.get();
        entries.retain(|_, entry| {
            let is_live = entry.reader.strong_count() > 0;
            bytes -= if is_live { 0 } else { entry.bytes };
            is_live
        });
        let mut by_use: Vec<(u64, Key)> = entries.iter().map(|(key, entry)| (entry.used, *key)).collect();
        by_use.sort_unstable_by_key(|(used, (.., kind))| (!matches!(kind, ScanCacheKind::Window(_)), *used));
        for (_, key) in by_use {
            if bytes <= self.bytes_max / 4 * 3 {
                break;
            }
            bytes -= entries.remove(&key).map_or(0, |entry| entry.bytes);
        }
        self.bytes.set(bytes);
    }
}

fn key<F: DiskFile>(reader: &Rc<SegmentReader<F>>, row_group: usize, kind: ScanCacheKind) -> Key {
    (Rc::as_ptr(reader).addr(), row_group, kind)
}

fn cached_column<'a>(columns: &'a BTreeMap<ColumnId, ArrayRef>, column: &Column) -> Option<&'a ArrayRef> {
    let array = columns.get(&column.id)?;
    (*array.data_type() == column.sql_type.arrow()).then_some(array)
}
