//! The series of a memtable, each with the times and numbers of its rows. Readers add the rows that have arrived since
//! the last one, so writes cost nothing and an unread memtable no memory. The index says nothing about visibility.

use std::cell::OnceCell;
use std::ops::Range;
use std::rc::Rc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, UInt32Array};
use arrow::compute::{concat, take_arrays};
use arrow::datatypes::Int64Type;
use arrow::row::{RowConverter, SortField};

use super::hasher::FastMap;
use super::label_index::LabelIndex;
use super::runs::integers;

/// Series up to which a block of keys takes in new ones. Each addition copies the block, and drops its label indexes.
const OPEN_BLOCK_SERIES: usize = 2048;
/// Bytes of a series beside its key and its postings.
const SERIES_BYTES: usize = 96;
/// Keys that are compared in the time of one row's look-up in a hash table.
const KEYS_PER_LOOK_UP: usize = 256;
/// Look-ups that must be saved to justify a hash table beside this index.
const LOOK_UPS_MIN: usize = 32;

pub struct SeriesIndex {
    /// Positions of the series columns, and of the time, in the table's schema.
    pub key: Vec<usize>,
    pub time: usize,
    converter: RowConverter,
    ids: FastMap<Box<[u8]>, u32>,
    pub(super) blocks: Vec<Rc<KeyBlock>>,
    postings: Vec<PostingList>,
    row_count: usize,
    bytes: usize,
}

/// The keys of series with consecutive ids.
pub(super) struct KeyBlock {
    pub ids: Range<usize>,
    pub keys: Vec<ArrayRef>,
    /// The label index of each column, if a reader has needed it.
    pub labels: Vec<OnceCell<LabelIndex>>,
}

#[derive(Clone, Copy)]
#[repr(C, packed(4))]
pub(super) struct SeriesPosting {
    pub time: i64,
    pub row: u32,
}

#[derive(Default)]
struct PostingList {
    rows: Vec<SeriesPosting>,
    has_late_rows: bool,
}

impl SeriesIndex {
    /// An empty index for rows like these; `None` if their keys cannot be compared as bytes.
    #[must_use]
    pub fn new(key: Vec<usize>, time: usize, rows: &RecordBatch) -> Option<Self> {
        let fields = key.iter().map(|at| SortField::new(rows.column(*at).data_type().clone())).collect();
        let converter = RowConverter::new(fields).ok()?;
        Some(Self {
            key,
            time,
            converter,
            ids: FastMap::default(),
            blocks: Vec::new(),
            postings: Vec::new(),
            row_count: 0,
            bytes: 0,
        })
    }

    /// The number of the first row that is not indexed.
    #[must_use]
    pub fn row_count(&self) -> usize {
        self.row_count
    }

    pub(super) fn series_count(&self) -> usize {
        self.postings.len()
    }

    /// Whether a comparison with all keys costs more than a look-up of each row of one series.
    #[must_use]
    pub fn has_many_short_series(&self) -> bool {
        self.series_count() > KEYS_PER_LOOK_UP * (LOOK_UPS_MIN + self.row_count / self.series_count().max(1))
    }

    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the next rows. `None`: a time is NULL, and nothing was added.
    pub(super) fn extend(&mut self, rows: &RecordBatch) -> Option<()> {
        let times = integers(rows.column(self.time))?;
        let columns: Vec<ArrayRef> = self.key.iter().map(|at| ArrayRef::clone(rows.column(*at))).collect();
        let keys = self.converter.convert_columns(&columns).ok()?;
        let mut first_rows = Vec::new();
        for (row, (key, time)) in (0..).zip(keys.iter().zip(times.as_primitive::<Int64Type>().values())) {
            let id = self.ids.get(key.data()).copied().unwrap_or_else(|| {
                first_rows.push(row);
                self.add_series(key.data())
            });
            let list = &mut self.postings[id as usize];
            list.has_late_rows |= list.rows.last().is_some_and(|last| { last.time } > *time);
            if list.rows.len() == list.rows.capacity() {
                let more = list.rows.len() / 4 + 4;
                list.rows.reserve_exact(more);
                self.bytes += more * size_of::<SeriesPosting>();
            }
            list.rows.push(SeriesPosting { time: *time, row: self.row_count as u32 + row });
        }
        self.row_count += rows.num_rows();
        if !first_rows.is_empty() {
            self.add_keys(
                take_arrays(&columns, &UInt32Array::from(first_rows), None).expect("the rows are of this batch"),
            );
        }
        Some(())
    }

    /// The rows of a series within a range of times with both ends, by time and then by arrival.
    pub(super) fn rows_of(&mut self, id: usize, (low, high): (i64, i64)) -> &[SeriesPosting] {
        let list = &mut self.postings[id];
        if std::mem::take(&mut list.has_late_rows) {
            list.rows.sort_by_key(|posting| posting.time);
        }
        let upto = &list.rows[..start_of_suffix(&list.rows, |time| time > high)];
        &upto[start_of_suffix(upto, |time| time >= low)..]
    }

    /// Loads the newest postings of many series at once. Each search would else wait for its own cache misses.
    pub(super) fn prefetch_newest(&self, ids: impl Iterator<Item = usize>) {
        let newest =
            ids.flat_map(|id| self.postings[id].rows.iter().rev().step_by(64 / size_of::<SeriesPosting>()).take(4));
        std::hint::black_box(newest.fold(0, |bits, posting| bits | posting.row));
    }

    fn add_series(&mut self, key: &[u8]) -> u32 {
        let id = self.postings.len() as u32;
        self.ids.insert(key.into(), id);
        self.postings.push(PostingList::default());
        self.bytes += SERIES_BYTES + 2 * key.len();
        id
    }

    fn add_keys(&mut self, mut keys: Vec<ArrayRef>) {
        if let Some(open) = self.blocks.last().filter(|block| block.ids.len() < OPEN_BLOCK_SERIES)
            && let Ok(joined) = open.keys.iter().zip(&keys).map(|(old, new)| concat(&[old, new])).collect()
        {
            keys = joined;
            self.blocks.pop();
        }
        let ids = self.postings.len() - keys[0].len()..self.postings.len();
        self.blocks.push(Rc::new(KeyBlock { ids, labels: keys.iter().map(|_| OnceCell::new()).collect(), keys }));
    }
}

/// The first posting whose time passes. The search gallops from the end, where most queries look.
fn start_of_suffix(postings: &[SeriesPosting], passes: impl Fn(i64) -> bool) -> usize {
    if passes(i64::MIN) {
        return 0;
    }
    let (mut end, mut step) = (postings.len(), 1);
    while end >= step && passes(postings[end - step].time) {
        (end, step) = (end - step, 2 * step);
    }
    let start = end.saturating_sub(step);
    start + postings[start..end].partition_point(|posting| !passes(posting.time))
}
