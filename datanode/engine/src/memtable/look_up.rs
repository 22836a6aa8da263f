//! Finds rows in memory by the values of indexed columns. The first reader that seeks some columns builds a hash table
//! of them, and later ones add the rows that have arrived since. So writes cost nothing, and unused indexes no memory.
//!
//! Rows are numbered in order of arrival, among the committed ones or within a write intent. Merges keep these numbers.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use arrow::error::ArrowError;
use meridian_proto::key_hash::PrehashedState;
use meridian_proto::schema::TableSchema;
use meridian_proto::{TransactionId, Ts};

use super::findings::MemtableRead;
use crate::index::{IndexLookup, hashes_of};
use crate::keys::{SoughtKeys, combined, fingerprints_at};
use crate::tombstone::{CandidateRow, CandidateRows, RowOrigin};
use crate::tombstone_list::LsnSpan;

/// Rows that one reader adds to a hash table, about. It scans the others, since the shard cannot yield meanwhile.
const ADDED_ROWS_MAX: usize = 128 << 10;
/// Rows beyond two for each sought value that a reader tests one by one. It finds more of them faster by a scan.
const TESTED_ROWS_MAX: usize = 256;
/// Rows of a whole batch that are hashed in the time that one takes alone.
const ROWS_PER_SINGLE_HASH: usize = 64;
/// Most hash tables over the same rows. Each combination of columns has its own.
const TABLES_MAX: usize = 8;
/// The end of a chain.
const END: u32 = u32::MAX;

/// A batch among others, whose rows are numbered through.
pub(super) trait RowNumbering {
    /// The number of the first row.
    fn first(&self) -> usize;
    fn batch(&self) -> &RecordBatch;

    fn end(&self) -> usize {
        self.first() + self.batch().num_rows()
    }
}

/// The hash tables of the committed rows, and those of each write intent.
#[derive(Clone, Debug, Default)]
pub(super) struct HashIndexes {
    tables: RefCell<BTreeMap<Option<TransactionId>, Vec<Table>>>,
    bytes: Cell<usize>,
}

#[derive(Clone, Debug, Default)]
struct Table {
    /// Positions of the hashed columns.
    positions: Vec<usize>,
    /// Whether the hashes are the fingerprints of a unique key, which also cover NULL and all types.
    is_of_key: bool,
    chains: HashMap<u64, Chain, PrehashedState>,
    /// For each row, the next one in its chain.
    next: Vec<u32>,
    deleted: Vec<DeletedEntry>,
}

/// The rows with one hash, the newest first.
#[derive(Clone, Copy, Debug)]
struct Chain {
    row: u32,
    /// First entry in [`Table::deleted`]. A row that is updated all the time has thousands.
    deleted: u32,
}

/// A row that a reader has found deleted, and has taken out of its chain.
#[derive(Clone, Copy, Debug)]
struct DeletedEntry {
    row: u32,
    next: u32,
    /// A snapshot from which on this row and all behind it are deleted.
    since: Ts,
}

/// One reader's search among some batches.
struct Search<'a, T, O> {
    batches: &'a [T],
    reading: &'a MemtableRead<'a>,
    /// The origin of a row of a batch; `None` if the reader does not see it.
    origin: O,
    found: Vec<usize>,
    tested: usize,
    /// Number of further rows that may be tested without being taken out of their chain.
    tests_left: usize,
    /// Whether the reader has missed a row, or a tombstone of a row that it has found.
    has_unseen: bool,
    /// The batches whose rows were matched with tombstones, by the numbers of their first rows.
    hashed: BTreeMap<usize, HashedBatch<'a>>,
}

/// A batch's rows are hashed one by one, until that has cost as much as hashing all of them.
#[derive(Default)]
struct HashedBatch<'a> {
    single_count: usize,
    all: Option<CandidateRows<'a>>,
}

/// The result of a search for keys in memory.
#[derive(Default)]
pub struct MemoryMatches {
    pub rows: Vec<RecordBatch>,
    /// Whether a key has a row or a tombstone that the reader does not see.
    pub has_unseen: bool,
    pub tested: u64,
}

impl HashIndexes {
    pub fn bytes(&self) -> usize {
        self.bytes.get()
    }

    pub fn forget(&mut self, intent: TransactionId) {
        let tables = self.tables.get_mut().remove(&Some(intent)).unwrap_or_default();
        *self.bytes.get_mut() -= tables.iter().map(Table::bytes).sum::<usize>();
    }

    /// Adds the visible rows that may have the sought values to `visible`. Returns the batches that are left to scan.
    pub fn find<'a, T: RowNumbering>(
        &self,
        (intent, batches): (Option<TransactionId>, &'a [T]),
        reading: &MemtableRead<'_>,
        origin: impl Fn(&T, usize) -> Option<RowOrigin>,
        visible: &mut Vec<RecordBatch>,
    ) -> Result<&'a [T], ArrowError> {
        let Some(sought) = reading.sought.filter(|_| !batches.is_empty()) else { return Ok(batches) };
        let (positions, hashes) = keys_of(sought);
        let mut tables = self.tables.borrow_mut();
        let Some(table) = table_of(tables.entry(intent).or_default(), positions) else { return Ok(batches) };
        let before = table.bytes();
        let (covered, rest) = batches.split_at(table.extend(batches, reading.schema, ADDED_ROWS_MAX)?);
        let mut search = Search::new(covered, reading, origin, TESTED_ROWS_MAX + 2 * hashes.len());
        let searched = hashes.iter().try_for_each(|hash| table.search(*hash, &mut search));
        self.bytes.set(self.bytes.get() + table.bytes() - before);
        searched?;
        if search.tests_left == 0 {
            return Ok(batches);
        }
        reading.skipped.update(|skipped| skipped + table.next.len().saturating_sub(search.tested));
        search.gather(visible).map(|()| rest)
    }

    /// Adds about `rows_max` rows to a key's hash table, up to the last batch that may have a sought key. Returns the
    /// number of added rows.
    pub fn index_keys<T: RowNumbering>(
        &self,
        (intent, batches): (Option<TransactionId>, &[T]),
        (keys, schema): (&SoughtKeys, &TableSchema),
        may_have_key: impl Fn(&T) -> bool,
        rows_max: usize,
    ) -> Result<usize, ArrowError> {
        let mut tables = self.tables.borrow_mut();
        let known = key_table(tables.get_mut(&intent), keys).map_or(0, |table| table.next.len());
        let covered = batches.partition_point(|rows| rows.end() <= known);
        let Some(last) = batches[covered..].iter().rposition(may_have_key) else { return Ok(0) };
        let tables = tables.entry(intent).or_default();
        if key_table(Some(tables), keys).is_none() {
            tables.push(Table { positions: keys.positions.clone(), is_of_key: true, ..Table::default() });
        }
        let table = key_table(Some(tables), keys).expect("the table was just added");
        let before = table.bytes();
        let extended = table.extend(&batches[..=covered + last], schema, rows_max);
        self.bytes.set(self.bytes.get() + table.bytes() - before);
        extended.map(|_| table.next.len() - known)
    }

    /// Adds the visible rows with these keys, among those that [`Self::index_keys`] has added.
    pub fn find_keys<T: RowNumbering>(
        &self,
        (intent, batches): (Option<TransactionId>, &[T]),
        (keys, reading): (&SoughtKeys, &MemtableRead<'_>),
        origin: impl Fn(&T, usize) -> Option<RowOrigin>,
        matches: &mut MemoryMatches,
    ) -> Result<(), ArrowError> {
        let mut tables = self.tables.borrow_mut();
        let Some(table) = key_table(tables.get_mut(&intent), keys) else { return Ok(()) };
        // A large batch may meet the write intents of hundreds of small writers.
        let shared: Vec<u64> = match table.chains.len() < keys.fingerprints.len() {
            true => table.chains.keys().copied().filter(|hash| keys.fingerprints.contains(hash)).collect(),
            false => keys.fingerprints.iter().copied().filter(|hash| table.chains.contains_key(hash)).collect(),
        };
        let before = table.bytes();
        let mut search = Search::new(batches, reading, origin, usize::MAX);
        let searched = shared.into_iter().try_for_each(|hash| table.search(hash, &mut search));
        self.bytes.set(self.bytes.get() + table.bytes() - before);
        searched?;
        matches.has_unseen |= search.has_unseen;
        matches.tested += search.tested as u64;
        search.gather(&mut matches.rows)
    }
}

/// The columns to hash, and the distinct hashes to seek. Of several lists only the longest one is used.
fn keys_of(sought: &IndexLookup) -> (Vec<usize>, Vec<u64>) {
    let longest = sought.longest().position;
    let (mut positions, mut hashes) = (Vec::new(), vec![0]);
    for column in sought.columns.iter().filter(|column| column.values.len() == 1 || column.position == longest) {
        positions.push(column.position);
        hashes = hashes.iter().flat_map(|all| column.values.iter().map(|(hash, _)| combined(*all, *hash))).collect();
    }
    hashes.sort_unstable();
    hashes.dedup();
    (positions, hashes)
}

fn key_table<'a>(tables: Option<&'a mut Vec<Table>>, keys: &SoughtKeys) -> Option<&'a mut Table> {
    tables?.iter_mut().find(|table| table.is_of_key && table.positions == keys.positions)
}

fn table_of(tables: &mut Vec<Table>, positions: Vec<usize>) -> Option<&mut Table> {
    let at = tables.iter().position(|table| !table.is_of_key && table.positions == positions).unwrap_or(tables.len());
    if at == tables.len() && at < TABLES_MAX {
        tables.push(Table { positions, ..Table::default() });
    }
    tables.get_mut(at)
}

impl Table {
    fn bytes(&self) -> usize {
        self.chains.capacity() * size_of::<(u64, Chain)>()
            + self.next.capacity() * size_of::<u32>()
            + self.deleted.capacity() * size_of::<DeletedEntry>()
    }

    fn hashes(&self, rows: &RecordBatch, schema: &TableSchema) -> Result<Vec<u64>, ArrowError> {
        if self.is_of_key {
            return fingerprints_at(rows, schema, &self.positions);
        }
        let mut hashes = vec![0; rows.num_rows()];
        for position in &self.positions {
            let of_column = hashes_of(rows.column(*position)).expect("a column is sought only if its type has hashes");
            hashes.iter_mut().zip(of_column).for_each(|(all, hash)| *all = combined(*all, hash));
        }
        Ok(hashes)
    }

    /// Adds about `added_max` new rows. Returns the number of batches whose rows are all in the table.
    fn extend(
        &mut self,
        batches: &[impl RowNumbering],
        schema: &TableSchema,
        added_max: usize,
    ) -> Result<usize, ArrowError> {
        let rows_max = self.next.len().saturating_add(added_max);
        let mut covered = batches.partition_point(|rows| rows.end() <= self.next.len());
        if self.is_of_key
            && self.next.is_empty()
            && let Some(last) = batches.last()
        {
            // Nearly each row has a key of its own, and a growing table would move each entry twice.
            self.chains.reserve(last.end());
        }

        while let Some(rows) = batches.get(covered).filter(|rows| rows.first() < rows_max) {
            let (known, count) = (self.next.len() - rows.first(), rows.end() - self.next.len());
            let rest = (known > 0).then(|| rows.batch().slice(known, count));
            for hash in self.hashes(rest.as_ref().unwrap_or(rows.batch()), schema)? {
                let chain = self.chains.entry(hash).or_insert(Chain { row: END, deleted: END });
                let row = self.next.len() as u32;
                self.next.push(std::mem::replace(&mut chain.row, row));
            }
            covered += 1;
        }
        Ok(covered)
    }

    fn search<T: RowNumbering, O: Fn(&T, usize) -> Option<RowOrigin>>(
        &mut self,
        hash: u64,
        search: &mut Search<'_, T, O>,
    ) -> Result<(), ArrowError> {
        let Some(chain) = self.chains.get_mut(&hash) else { return Ok(()) };
        let mut entry = self.deleted.get(chain.deleted as usize);
        while let Some(deleted) = entry.filter(|entry| search.tests_left > 0 && !search.reading.view.sees(entry.since))
        {
            search.test(deleted.row as usize)?;
            search.tests_left -= 1;
            entry = self.deleted.get(deleted.next as usize);
        }
        let (mut previous, mut row) = (None::<u32>, chain.row);
        while row != END && search.tests_left > 0 {
            let next = self.next[row as usize];
            if let Some(commit) = search.test(row as usize)? {
                *previous.map_or(&mut chain.row, |previous| &mut self.next[previous as usize]) = next;
                let since = self.deleted.get(chain.deleted as usize).map_or(commit, |last| last.since.max(commit));
                self.deleted.push(DeletedEntry { row, next: chain.deleted, since });
                chain.deleted = self.deleted.len() as u32 - 1;
            } else {
                previous = Some(row);
                search.tests_left -= 1;
            }
            row = next;
        }
        Ok(())
    }
}

impl<'a, T: RowNumbering, O: Fn(&T, usize) -> Option<RowOrigin>> Search<'a, T, O> {
    fn new(batches: &'a [T], reading: &'a MemtableRead<'a>, origin: O, tests_left: usize) -> Self {
        Self {
            batches,
            reading,
            origin,
            found: Vec::new(),
            tested: 0,
            tests_left,
            has_unseen: false,
            hashed: BTreeMap::new(),
        }
    }

    fn batch_of(&self, number: usize) -> &'a T {
        &self.batches[self.batches.partition_point(|rows| rows.end() <= number)]
    }

    /// Notes a row if it is visible. Returns the commit timestamp of its tombstone, if that is known.
    fn test(&mut self, number: usize) -> Result<Option<Ts>, ArrowError> {
        self.tested += 1;
        let MemtableRead { view, tombstones, early, .. } = *self.reading;
        let rows = self.batch_of(number);
        let Some(origin) = (self.origin)(rows, number - rows.first()) else {
            self.has_unseen = true;
            return Ok(None);
        };
        let mut hitting = Vec::new();
        let mut is_deleted_early = false;
        if !tombstones.is_empty() || !early.is_empty() {
            let row = self.hash_row(rows, number - rows.first(), origin)?;
            hitting = tombstones.hitting(&row, LsnSpan::ALL);
            is_deleted_early = early.iter().any(|(_, tombstone)| tombstone.hits(&row));
        }
        if !is_deleted_early && hitting.iter().all(|tombstone| !tombstone.is_seen(view)) {
            self.found.push(number);
            self.has_unseen |= !hitting.is_empty();
        }
        Ok(hitting.iter().filter_map(|tombstone| tombstone.commit()).min())
    }

    fn hash_row(&mut self, rows: &'a T, row: usize, origin: RowOrigin) -> Result<CandidateRow, ArrowError> {
        let MemtableRead { schema, time, .. } = *self.reading;
        let hashed = self.hashed.entry(rows.first()).or_default();
        if let Some(all) = &mut hashed.all {
            return all.row(row, origin);
        }

        hashed.single_count += 1;
        if hashed.single_count * ROWS_PER_SINGLE_HASH < rows.batch().num_rows() {
            return CandidateRows::try_new(&rows.batch().slice(row, 1), schema, time)?.row(0, origin);
        }
        hashed.all.insert(CandidateRows::try_new(rows.batch(), schema, time)?).row(row, origin)
    }

    /// Adds the rows that were found, projected and in order of arrival.
    fn gather(mut self, visible: &mut Vec<RecordBatch>) -> Result<(), ArrowError> {
        self.found.sort_unstable();
        let mut left = self.found.as_slice();
        while let Some(number) = left.first() {
            let rows = self.batch_of(*number);
            let (here, later) = left.split_at(left.partition_point(|number| *number < rows.end()));
            let wanted = UInt32Array::from_iter_values(here.iter().map(|number| (number - rows.first()) as u32));
            let projected = rows.batch().project(self.reading.columns)?;
            visible.push(match projected.num_columns() {
                0 => projected.slice(0, here.len()),
                _ => take_record_batch(&projected, &wanted)?,
            });
            left = later;
        }
        Ok(())
    }
}
