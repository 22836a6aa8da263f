//! MVCC tombstones. A tombstone names rows by their values (R19), or all rows of a time range. It hides only rows that
//! its statement saw, not equal rows that are written later. Deleted rows stay in place; readers skip them.

mod hash_filter;

use std::cell::{Cell, OnceCell};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, Int64Array, RecordBatch};
use arrow::error::ArrowError;
use meridian_proto::row_hash::{is_among_sorted, numbers_of_times, row_hashes};
use meridian_proto::schema::TableSchema;
use meridian_proto::time_cover::TimeCover;
use meridian_proto::{ColumnId, CommandId, TransactionId, Ts};

use self::hash_filter::HashFilter;
use crate::visibility::{IntentOutcome, ReaderView};

/// Number of tombstones that are matched with a batch row by row. Sorting its hashes costs about as much.
const PASSES_MAX: usize = 8;
/// Rows that are tested against a tombstone's filter in the time that one of its hashes is searched among theirs.
const ROWS_PER_SEARCH: usize = 8;
/// Fewest hashes of a tombstone with a filter. Fewer are searched about as fast.
const FILTERED_HASHES_MIN: usize = 64;

/// Memory of a tombstone beside its hashes: the tombstone itself, and its entry in the hits of a segment or batch.
const TOMBSTONE_OVERHEAD_BYTES: usize = 256;

/// Most rows of a tombstone that is listed under each of them. Listing these takes the shard some 3 ms.
const LISTED_ROWS_MAX: usize = 16 << 10;
/// The same for a tombstone with a range of times, which rules it out for most rows at no cost in memory.
const LISTED_ROWS_IN_TIME_MAX: usize = 16;
/// Memory of a tombstone's entry under one of its rows: 32 bytes in a tree that is two thirds full.
const LISTED_ROW_BYTES: usize = 48;

/// The rows that a tombstone names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeletedRows {
    /// Range of the time column, both ends included; `None`: any time.
    pub time: Option<(i64, i64)>,
    /// Narrower ranges within `time`, for invalidations. They are not stored; empty if unknown.
    pub cover: TimeCover,
    /// Sorted hashes of the deleted rows; `None`: all rows of the time range.
    pub hashes: Option<Vec<u128>>,
}

impl DeletedRows {
    pub fn overlaps(&self, time: Option<(i64, i64)>) -> bool {
        let (Some((min, max)), Some((other_min, other_max))) = (self.time, time) else { return true };
        min <= other_max && other_min <= max
    }

    /// Memory of a listed tombstone of these rows, about.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let listed = self.listed_hashes().map_or(0, <[u128]>::len);
        let gaps = self.cover.ranges().len().saturating_sub(1) * size_of::<(i64, i64)>();
        TOMBSTONE_OVERHEAD_BYTES + gaps + self.hashes.as_deref().map_or(0, size_of_val) + listed * LISTED_ROW_BYTES
    }

    /// The hashes under which the tombstone is listed; `None` if it has too many, or none.
    pub(crate) fn listed_hashes(&self) -> Option<&[u128]> {
        let rows_max = if self.time.is_some() { LISTED_ROWS_IN_TIME_MAX } else { LISTED_ROWS_MAX };
        self.hashes.as_deref().filter(|hashes| hashes.len() <= rows_max)
    }

    /// Whether a row is among these, whoever wrote it.
    pub(crate) fn names(&self, row: &CandidateRow) -> bool {
        let is_then = match (self.time, row.time) {
            (Some((min, max)), Some(time)) => time.is_some_and(|time| (min..=max).contains(&time)),
            _ => true,
        };
        is_then && self.hashes.as_ref().is_none_or(|hashes| is_among_sorted(row.hash, hashes))
    }

    /// Those of some sorted hashes that may be among these rows.
    pub(crate) fn among(&self, hashes: &[u128]) -> Vec<u128> {
        let Some(own) = &self.hashes else { return hashes.to_vec() };

        let (few, many) = if own.len() < hashes.len() { (&own[..], hashes) } else { (hashes, &own[..]) };
        few.iter().copied().filter(|hash| is_among_sorted(*hash, many)).collect()
    }

    /// Whether both may name the same row.
    fn meets(&self, other: &Self) -> bool {
        self.overlaps(other.time)
            && match (&self.hashes, &other.hashes) {
                (Some(one), Some(another)) => {
                    let (few, many) = if one.len() < another.len() { (one, another) } else { (another, one) };
                    few.iter().any(|hash| is_among_sorted(*hash, many))
                }
                _ => true,
            }
    }
}

/// The tombstone of one statement in one chunk.
#[derive(Debug)]
pub struct RowTombstone {
    pub transaction: TransactionId,
    pub command: CommandId,
    /// Snapshot of the statement. Rows that it did not see are not deleted.
    pub snapshot: Ts,
    pub rows: Arc<DeletedRows>,
    commit: Cell<Option<Ts>>,
    /// Whether the transaction was rolled back to a savepoint before this tombstone.
    is_undone: Cell<bool>,
    /// A filter of many hashes, from the first test of a row on.
    filter: OnceCell<HashFilter>,
}

/// Origin of a row, which decides whether a tombstone's statement saw it.
#[derive(Clone, Copy, Debug)]
pub enum RowOrigin {
    Committed(Ts),
    /// A row of a write intent: its transaction, its command, and the commit timestamp if that is known.
    Intent(TransactionId, CommandId, Option<Ts>),
}

impl RowTombstone {
    /// `commit`: `None` while the transaction is undecided.
    #[must_use]
    pub fn new(
        transaction: TransactionId,
        command: CommandId,
        snapshot: Ts,
        rows: Arc<DeletedRows>,
        commit: Option<Ts>,
    ) -> Self {
        Self {
            transaction,
            command,
            snapshot,
            rows,
            commit: Cell::new(commit),
            is_undone: Cell::new(false),
            filter: OnceCell::new(),
        }
    }

    #[must_use]
    pub fn commit(&self) -> Option<Ts> {
        self.commit.get()
    }

    pub fn set_commit(&self, commit: Ts) {
        self.commit.set(Some(commit));
    }

    pub fn undo(&self) {
        self.is_undone.set(true);
    }

    #[must_use]
    pub fn is_undone(&self) -> bool {
        self.is_undone.get()
    }

    /// Whether the tombstone hides its rows from a reader with this view.
    #[must_use]
    pub fn is_seen(&self, view: &ReaderView) -> bool {
        let outcome = self.commit.get().map_or(IntentOutcome::Undecided, IntentOutcome::Committed);
        !self.is_undone.get() && view.sees_intent(self.transaction, self.command, outcome)
    }

    /// Whether the statement saw a row of this origin.
    #[must_use]
    pub fn saw(&self, origin: RowOrigin) -> bool {
        match origin {
            RowOrigin::Committed(commit) => commit <= self.snapshot,
            RowOrigin::Intent(transaction, command, _) if transaction == self.transaction => command < self.command,
            RowOrigin::Intent(_, _, commit) => commit.is_some_and(|commit| commit <= self.snapshot),
        }
    }

    /// Whether the tombstone names a row, and its statement saw it.
    pub(crate) fn hits(&self, row: &CandidateRow) -> bool {
        self.saw(row.origin) && self.filter().is_none_or(|filter| filter.may_contain(row.hash)) && self.rows.names(row)
    }

    fn filter(&self) -> Option<&HashFilter> {
        let hashes = self.rows.hashes.as_deref().filter(|hashes| hashes.len() >= FILTERED_HASHES_MIN)?;
        Some(self.filter.get_or_init(|| HashFilter::of(hashes)))
    }

    /// Whether the statement saw an earlier tombstone. Every reader that sees this one then sees that one, too.
    #[must_use]
    pub fn follows(&self, earlier: &Self) -> bool {
        let is_own = earlier.transaction == self.transaction && earlier.command <= self.command;
        !earlier.is_undone.get() && (is_own || earlier.commit().is_some_and(|commit| commit <= self.snapshot))
    }

    /// R20: whether this tombstone conflicts with a tombstone of `rows` by another transaction that does not see it.
    #[must_use]
    pub fn conflicts(&self, transaction: TransactionId, snapshot: Ts, rows: &DeletedRows) -> bool {
        let is_unseen = self.commit.get().is_none_or(|commit| commit > snapshot);
        self.transaction != transaction && is_unseen && self.rows.meets(rows)
    }
}

/// One row, as tombstones name it.
pub struct CandidateRow {
    pub hash: u128,
    /// The value of the time column, which may be NULL; `None` in a table without one.
    time: Option<Option<i64>>,
    pub origin: RowOrigin,
}

/// Rows of a batch, prepared to be matched with tombstones. Their hashes are computed only when first needed.
pub struct CandidateRows<'a> {
    schema: &'a TableSchema,
    columns: &'a [ArrayRef],
    rows: usize,
    times: Option<Int64Array>,
    hashes: Vec<u128>,
    /// Hashes with their rows, sorted. Empty until [`PASSES_MAX`] tombstones were matched.
    sorted: Vec<(u128, u32)>,
    passes: usize,
}

impl<'a> CandidateRows<'a> {
    /// `time`: the column that the time ranges of tombstones refer to.
    pub fn try_new(
        batch: &'a RecordBatch,
        schema: &'a TableSchema,
        time: Option<ColumnId>,
    ) -> Result<Self, ArrowError> {
        let columns = batch.columns();
        let times = time.and_then(|time| columns.get(schema.position_of(time)?)).map(numbers_of_times).transpose()?;
        Ok(Self { schema, columns, rows: batch.num_rows(), times, hashes: Vec::new(), sorted: Vec::new(), passes: 0 })
    }

    /// The rows that the tombstone names and its statement saw.
    pub fn hits(
        &mut self,
        tombstone: &RowTombstone,
        origin: impl Fn(usize) -> RowOrigin,
    ) -> Result<Vec<u32>, ArrowError> {
        let (rows, times) = (&tombstone.rows, self.times.clone());
        let is_then = |row: usize| match (rows.time, &times) {
            (Some((min, max)), Some(times)) => times.is_valid(row) && (min..=max).contains(&times.value(row)),
            _ => true,
        };
        let was_seen = |row: &u32| is_then(*row as usize) && tombstone.saw(origin(*row as usize));
        self.passes += 1;
        if self.passes > PASSES_MAX
            && let Some(wanted) = &rows.hashes
            && wanted.len() * ROWS_PER_SEARCH < self.rows
        {
            return Ok(self.with_hashes(wanted)?.into_iter().filter(was_seen).collect());
        }
        let mut hits: Vec<u32> = (0..self.rows as u32).filter(was_seen).collect();
        if let Some(wanted) = rows.hashes.as_ref().filter(|_| !hits.is_empty()) {
            let hashes = self.hashes()?;
            if let Some(filter) = tombstone.filter() {
                hits.retain(|row| filter.may_contain(hashes[*row as usize]));
            }
            hits.retain(|row| is_among_sorted(hashes[*row as usize], wanted));
        }
        Ok(hits)
    }

    pub fn row(&mut self, row: usize, origin: RowOrigin) -> Result<CandidateRow, ArrowError> {
        let time = self.times.as_ref().map(|times| times.is_valid(row).then(|| times.value(row)));
        Ok(CandidateRow { hash: self.hashes()?[row], time, origin })
    }

    pub fn hashes(&mut self) -> Result<&[u128], ArrowError> {
        if self.hashes.is_empty() {
            self.hashes = row_hashes(&self.schema.columns, self.columns, self.rows)
                .map_err(|error| ArrowError::ComputeError(error.to_string()))?;
        }
        Ok(&self.hashes)
    }

    /// The rows that have one of these sorted hashes, in order.
    fn with_hashes(&mut self, wanted: &[u128]) -> Result<Vec<u32>, ArrowError> {
        if self.sorted.is_empty() {
            self.sorted = self.hashes()?.iter().copied().zip(0..).collect();
            self.sorted.sort_unstable();
        }
        let mut rows = Vec::new();
        for equal in wanted.chunk_by(|hash, next| hash == next) {
            let from = &self.sorted[self.sorted.partition_point(|(hash, _)| *hash < equal[0])..];
            rows.extend(from.iter().take_while(|(hash, _)| *hash == equal[0]).map(|(_, row)| *row));
        }
        rows.sort_unstable();
        Ok(rows)
    }
}
