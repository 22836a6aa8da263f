//! Rows of one chunk that are in no segment yet. They stay in the decoded batches in which they arrived, so that an
//! append takes constant time; a flush sorts them. Only acknowledged rows are here, so that no other transaction sees
//! rows that a crash or a failover can take away.

mod convert;
mod findings;
mod commits;
mod look_up;

mod keys;
mod series;
pub mod sort;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::filter_record_batch;
use arrow::error::ArrowError;
use meridian_proto::schema::TableSchema;
use meridian_proto::{CommandId, TransactionId, Ts};

pub use self::commits::VersionedRows;
use self::convert::SchemaConversion;
use self::findings::BatchFacts;
pub use self::findings::MemtableRead;
pub(crate) use self::look_up::MemoryMatches;
use self::look_up::{HashIndexes, RowNumbering};
pub use self::series::MemoryRows;
use self::series::SharedIndex;
use crate::nulls::concat_rows;
use crate::replica::ANY_TIME;
use crate::tombstone::RowOrigin;
use crate::tombstone_list::TombstoneFilter;
use crate::visibility::{IntentOutcome, ReaderView};

/// Batches with fewer rows than this are merged. Otherwise single-row inserts would take 20 KB of memory a row.
const SMALL_ROWS: usize = 1024;
/// Number of small batches at the end at which they are merged. Each row is copied 1024 / 64 = 16 times at worst.
const SMALL_BATCHES_MAX: usize = 64;
/// Number at which they are merged already, if they make a batch that is not small. Each row is copied only once for
/// that. A space key cuts every write into small batches, and a scan pays for each.
const SMALL_BATCHES_MIN: usize = 8;
/// Memory that Arrow uses for one array of a batch beside its values.
const ARRAY_OVERHEAD_BYTES: usize = 192;
/// Rows that the series index aggregates in the time that a plan takes for one.
const INDEXED_ROWS_PER_READ: usize = 4;

/// Commit timestamps of the rows of a batch.
#[derive(Clone, Debug)]
pub enum BatchCommits {
    All(Ts),
    Each(Rc<[u64]>),
}

#[derive(Clone, Debug)]
pub struct CommittedRows {
    pub batch: RecordBatch,
    pub commits: BatchCommits,
    newest_commit: Ts,
    /// Number of the committed rows before these.
    first: usize,
    bytes: usize,
    findings: RefCell<BatchFacts>,
}

#[derive(Clone, Debug)]
pub struct IntentRows {
    pub batch: RecordBatch,
    pub command: CommandId,
    /// Number of the write intent's rows before these.
    first: usize,
    bytes: usize,
    findings: RefCell<BatchFacts>,
}

/// The rows themselves, in order of arrival.
#[derive(Clone, Debug, Default)]
pub struct MemtableContents {
    pub committed: Vec<CommittedRows>,
    pub intents: BTreeMap<TransactionId, Vec<IntentRows>>,
    look_ups: HashIndexes,
    series: SharedIndex,
}

#[derive(Debug, Default)]
pub struct Memtable {
    contents: MemtableContents,
    bytes: usize,
    intent_bytes: usize,
    rows: u64,
    /// Number of small batches at the end of the committed ones.
    small_tail: usize,
    /// Rows that scans have taken from here.
    rows_read: Cell<u64>,
}

/// The rows of one batch that a reader sees.
pub struct VisibleRows {
    pub batch: RecordBatch,
    /// A range with all their times, both ends included.
    pub times: (i64, i64),
}

/// Rows that are being flushed, and the outcomes of their transactions that arrived meanwhile.
#[derive(Clone, Debug)]
pub struct FrozenMemtable {
    pub contents: Rc<MemtableContents>,
    outcomes: BTreeMap<TransactionId, IntentOutcome>,
    bytes: usize,
    rows: u64,
}

/// Estimated memory of a batch, from the length of its wire form.
#[must_use]
pub fn memory_bytes(wire_bytes: usize, columns: usize) -> usize {
    wire_bytes + columns * ARRAY_OVERHEAD_BYTES
}

impl Memtable {
    /// Adds committed rows that take `bytes` of memory.
    pub fn insert(&mut self, batch: RecordBatch, commit: Ts, bytes: usize) -> Result<(), ArrowError> {
        self.count(&batch, bytes);
        self.push(batch, BatchCommits::All(commit), bytes);
        if self.is_merge_due() {
            self.merge_small_tail()?;
        }
        Ok(())
    }

    /// Adds rows of an undecided transaction.
    pub fn insert_intent(
        &mut self,
        transaction: TransactionId,
        command: CommandId,
        batch: RecordBatch,
        bytes: usize,
    ) -> Result<(), ArrowError> {
        self.count(&batch, bytes);
        self.intent_bytes += bytes;
        let intent = self.contents.intents.entry(transaction).or_default();
        push_intent_rows(intent, batch, command, bytes);
        let saved = merge_small_intent_batches(intent)?;
        self.intent_bytes -= saved;
        self.bytes -= saved;
        Ok(())
    }

    /// Commits the write intent of a transaction. Rows that the transaction itself deleted again, by the tombstones in
    /// `own`, are dropped.
    pub fn commit(
        &mut self,
        transaction: TransactionId,
        commit: Ts,
        own: &TombstoneFilter<'_>,
    ) -> Result<(), ArrowError> {
        for intent_rows in self.contents.take_intent(transaction) {
            self.intent_bytes -= intent_rows.bytes;
            let IntentRows { mut batch, command, bytes, .. } = intent_rows;
            if let Some(left) = own.left(&batch, RowOrigin::Intent(transaction, command, None))? {
                let before = batch.num_rows();
                batch = filter_record_batch(&batch, &BooleanArray::new(left, None))?;
                self.rows -= (before - batch.num_rows()) as u64;
            }
            self.push(batch, BatchCommits::All(commit), bytes);
            if self.is_merge_due() {
                self.merge_small_tail()?;
            }
        }
        Ok(())
    }

    pub fn discard(&mut self, transaction: TransactionId) {
        for intent_rows in self.contents.take_intent(transaction) {
            self.intent_bytes -= intent_rows.bytes;
            self.bytes -= intent_rows.bytes;
            self.rows -= intent_rows.batch.num_rows() as u64;
        }
    }

    /// Removes the rows of the transaction's write intent from this command on.
    pub fn discard_from(&mut self, transaction: TransactionId, from: CommandId) {
        for intent_rows in self.contents.take_intent(transaction) {
            if intent_rows.command < from {
                self.contents.put_intent_rows(transaction, intent_rows);
                continue;
            }
            self.intent_bytes -= intent_rows.bytes;
            self.bytes -= intent_rows.bytes;
            self.rows -= intent_rows.batch.num_rows() as u64;
        }
    }

    /// Empties the memtable for a flush.
    pub fn freeze(&mut self) -> FrozenMemtable {
        let taken = std::mem::take(self);
        FrozenMemtable {
            contents: Rc::new(taken.contents),
            outcomes: BTreeMap::new(),
            bytes: taken.bytes,
            rows: taken.rows,
        }
    }

    /// Puts back the rows of a failed flush, in front of rows that arrived since.
    pub fn restore(&mut self, frozen: FrozenMemtable, tombstones: &TombstoneFilter<'_>) -> Result<(), ArrowError> {
        let since = std::mem::take(self);
        let contents = Rc::unwrap_or_clone(frozen.contents);
        self.bytes = frozen.bytes + since.bytes;
        self.rows = frozen.rows + since.rows;
        self.contents.committed = contents.committed;
        self.contents.intents = contents.intents;
        self.intent_bytes = self.contents.intents.values().flatten().map(|intent_rows| intent_rows.bytes).sum();
        for (transaction, outcome) in frozen.outcomes {
            match outcome {
                IntentOutcome::Committed(commit) => self.commit(transaction, commit, tombstones)?,
                IntentOutcome::Aborted => self.discard(transaction),
                IntentOutcome::Undecided => {}
            }
        }
        since.contents.committed.into_iter().for_each(|rows| self.push(rows.batch, rows.commits, rows.bytes));
        for (transaction, intent_rows) in since.contents.intents {
            intent_rows.into_iter().for_each(|intent_rows| self.contents.put_intent_rows(transaction, intent_rows));
        }
        self.intent_bytes += since.intent_bytes;
        self.small_tail = 0;
        Ok(())
    }

    /// Rewrites all rows for a newer schema of the table.
    pub fn convert(&mut self, from: &TableSchema, to: &TableSchema) -> Result<(), ArrowError> {
        self.contents.convert(from, to)
    }

    #[must_use]
    pub fn contents(&self) -> &MemtableContents {
        &self.contents
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows == 0
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes + self.contents.look_ups.bytes() + self.contents.series.bytes()
    }

    #[must_use]
    pub fn intent_bytes(&self) -> usize {
        self.intent_bytes
    }

    #[must_use]
    pub fn rows(&self) -> u64 {
        self.rows
    }

    #[must_use]
    pub fn committed_rows(&self) -> usize {
        self.contents.committed.last().map_or(0, RowNumbering::end)
    }

    #[must_use]
    pub fn rows_read(&self) -> u64 {
        self.rows_read.get()
    }

    pub fn note_read(&self, rows: usize) {
        self.rows_read.update(|read| read + rows as u64);
    }

    pub fn note_indexed_read(&self, rows: usize) {
        self.note_read(rows / INDEXED_ROWS_PER_READ);
    }

    fn count(&mut self, batch: &RecordBatch, bytes: usize) {
        self.contents.series.recount();
        self.bytes += bytes;
        self.rows += batch.num_rows() as u64;
    }

    fn push(&mut self, batch: RecordBatch, commits: BatchCommits, bytes: usize) {
        self.small_tail = if batch.num_rows() < SMALL_ROWS { self.small_tail + 1 } else { 0 };
        let first = self.contents.committed.last().map_or(0, RowNumbering::end);
        let newest_commit = match &commits {
            BatchCommits::All(commit) => *commit,
            BatchCommits::Each(commits) => Ts(commits.iter().copied().max().unwrap_or(0)),
        };
        self.contents.committed.push(CommittedRows {
            batch,
            commits,
            newest_commit,
            first,
            bytes,
            findings: RefCell::default(),
        });
    }

    fn is_merge_due(&self) -> bool {
        if self.small_tail < SMALL_BATCHES_MIN {
            return false;
        }

        let first = self.contents.committed[self.contents.committed.len() - self.small_tail].first;
        self.small_tail >= SMALL_BATCHES_MAX || self.committed_rows() - first >= SMALL_ROWS
    }

    fn merge_small_tail(&mut self) -> Result<(), ArrowError> {
        let committed = &mut self.contents.committed;
        let tail = &committed[committed.len() - self.small_tail..];
        let (batch, bytes) = concat_rows(&tail.iter().map(|rows| &rows.batch).collect::<Vec<_>>())?;
        let commits: Rc<[u64]> = tail.iter().flat_map(CommittedRows::each_commit).collect();
        let before: usize = tail.iter().map(|rows| rows.bytes).sum();
        let bytes = bytes.min(before);
        committed.truncate(committed.len() - self.small_tail);
        self.bytes -= before - bytes;
        self.small_tail = 0;
        self.push(batch, BatchCommits::Each(commits), bytes);
        Ok(())
    }
}

fn push_intent_rows(intent: &mut Vec<IntentRows>, batch: RecordBatch, command: CommandId, bytes: usize) {
    let first = intent.last().map_or(0, RowNumbering::end);
    intent.push(IntentRows { batch, command, first, bytes, findings: RefCell::default() });
}

/// Merges the small batches of one command at the end of a write intent; returns the bytes saved.
fn merge_small_intent_batches(intent: &mut Vec<IntentRows>) -> Result<usize, ArrowError> {
    let Some(command) = intent.last().map(|last| last.command) else { return Ok(0) };
    let is_small = |rows: &&IntentRows| rows.batch.num_rows() < SMALL_ROWS && rows.command == command;
    let small = intent.iter().rev().take(SMALL_BATCHES_MAX).take_while(is_small).count();
    if small < SMALL_BATCHES_MAX {
        return Ok(0);
    }
    let tail = intent.split_off(intent.len() - small);
    let (batch, bytes) = concat_rows(&tail.iter().map(|rows| &rows.batch).collect::<Vec<_>>())?;
    let before: usize = tail.iter().map(|rows| rows.bytes).sum();
    let bytes = bytes.min(before);
    push_intent_rows(intent, batch, command, bytes);
    Ok(before - bytes)
}

impl FrozenMemtable {
    /// Notes the outcome of a transaction whose rows are being flushed.
    pub fn resolve(&mut self, transaction: TransactionId, outcome: IntentOutcome) {
        if self.contents.intents.contains_key(&transaction) {
            self.outcomes.insert(transaction, outcome);
        }
    }

    #[must_use]
    pub fn outcome(&self, transaction: TransactionId) -> IntentOutcome {
        self.outcomes.get(&transaction).copied().unwrap_or(IntentOutcome::Undecided)
    }

    /// Gives readers the rows under the new schema. The running flush keeps the contents that it began with.
    pub fn convert(&mut self, from: &TableSchema, to: &TableSchema) -> Result<(), ArrowError> {
        let mut contents = MemtableContents::clone(&self.contents);
        contents.convert(from, to)?;
        self.contents = Rc::new(contents);
        Ok(())
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes + self.contents.look_ups.bytes() + self.contents.series.bytes()
    }

    #[must_use]
    pub fn rows(&self) -> u64 {
        self.rows
    }
}

impl CommittedRows {
    /// Commit timestamp of each row.
    pub fn each_commit(&self) -> impl Iterator<Item = u64> + '_ {
        (0..self.batch.num_rows()).map(|row| self.commits.get(row).0)
    }

    /// Which rows are seen: all, none, or a mask.
    fn seen(&self, view: &ReaderView) -> BatchVisibility {
        match &self.commits {
            _ if view.sees(self.newest_commit) => BatchVisibility::All,
            BatchCommits::All(_) => BatchVisibility::None,
            BatchCommits::Each(commits) => {
                BatchVisibility::Some(commits.iter().map(|commit| view.sees(Ts(*commit))).collect())
            }
        }
    }
}

impl RowNumbering for CommittedRows {
    fn first(&self) -> usize {
        self.first
    }

    fn batch(&self) -> &RecordBatch {
        &self.batch
    }
}

impl RowNumbering for IntentRows {
    fn first(&self) -> usize {
        self.first
    }

    fn batch(&self) -> &RecordBatch {
        &self.batch
    }
}

impl BatchCommits {
    #[must_use]
    pub fn get(&self, row: usize) -> Ts {
        match self {
            Self::All(commit) => *commit,
            Self::Each(commits) => Ts(commits[row]),
        }
    }
}

enum BatchVisibility {
    All,
    None,
    Some(BooleanBuffer),
}

impl MemtableContents {
    /// The visible rows, projected, in order of arrival. `outcome` gives the known outcome of a write intent.
    pub fn visible(
        &self,
        reading: &MemtableRead<'_>,
        outcome: impl Fn(TransactionId) -> IntentOutcome,
    ) -> Result<Vec<VisibleRows>, ArrowError> {
        let (view, mut found) = (reading.view, Vec::new());
        let origin = |rows: &CommittedRows, row| {
            Some(rows.commits.get(row)).filter(|commit| view.sees(*commit)).map(RowOrigin::Committed)
        };
        let unsearched = self.look_ups.find((None, &self.committed), reading, origin, &mut found)?;
        let found = found.into_iter().map(|batch| VisibleRows { batch, times: ANY_TIME });
        Ok(found.chain(self.visible_among(unsearched, reading, outcome)?).collect())
    }

    /// The visible rows of some committed batches, and of all write intents.
    fn visible_among<'a>(
        &self,
        committed: impl IntoIterator<Item = &'a CommittedRows>,
        reading: &MemtableRead<'_>,
        outcome: impl Fn(TransactionId) -> IntentOutcome,
    ) -> Result<Vec<VisibleRows>, ArrowError> {
        let MemtableRead { view, columns, bounds, .. } = *reading;
        let (mut visible, mut found) = (Vec::new(), Vec::new());
        let time = reading.time.and_then(|time| reading.schema.position_of(time));
        let at_any_time = |batch| VisibleRows { batch, times: ANY_TIME };
        let add = |visible: &mut Vec<VisibleRows>,
                   (batch, findings): (&RecordBatch, &mut BatchFacts),
                   seen: Option<BooleanBuffer>,
                   left: Option<BooleanBuffer>| {
            let rows = match (seen, left) {
                (Some(seen), Some(left)) => Some(&seen & &left),
                (seen, left) => seen.or(left),
            };
            if rows.as_ref().is_some_and(|rows| rows.count_set_bits() == 0) {
                return Ok(());
            }
            let times = time.and_then(|time| findings.range(batch, time)).unwrap_or(ANY_TIME);
            let projected = project(batch, columns)?;
            let batch = match rows {
                Some(rows) => filter_record_batch(&projected, &BooleanArray::new(rows, None))?,
                None => projected,
            };
            visible.push(VisibleRows { batch, times });
            Ok::<_, ArrowError>(())
        };
        for rows in committed {
            let mut findings = rows.findings.borrow_mut();
            if !findings.may_match(&rows.batch, bounds) {
                continue;
            }
            let seen = match rows.seen(view) {
                BatchVisibility::All => None,
                BatchVisibility::None => continue,
                BatchVisibility::Some(mask) => Some(mask),
            };
            let left = findings.left(&rows.batch, reading, |row| RowOrigin::Committed(rows.commits.get(row)))?;
            add(&mut visible, (&rows.batch, &mut findings), seen, left)?;
        }
        for (transaction, intent) in &self.intents {
            let outcome = outcome(*transaction);
            if !view.sees_intent(*transaction, CommandId(0), outcome) {
                continue;
            }
            let commit = match outcome {
                IntentOutcome::Committed(commit) => Some(commit),
                IntentOutcome::Undecided | IntentOutcome::Aborted => view.resolved.get(transaction).copied(),
            };
            let origin = |intent_rows: &IntentRows, _| {
                let is_seen = view.sees_intent(*transaction, intent_rows.command, outcome);
                is_seen.then_some(RowOrigin::Intent(*transaction, intent_rows.command, commit))
            };
            let unsearched = self.look_ups.find((Some(*transaction), intent), reading, origin, &mut found)?;
            visible.extend(found.drain(..).map(at_any_time));
            for intent_rows in unsearched {
                let Some(origin) = origin(intent_rows, 0) else { continue };
                let mut findings = intent_rows.findings.borrow_mut();
                if findings.may_match(&intent_rows.batch, bounds) {
                    let left = findings.left(&intent_rows.batch, reading, |_| origin)?;
                    add(&mut visible, (&intent_rows.batch, &mut findings), None, left)?;
                }
            }
        }
        Ok(visible)
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.intents.is_empty()
    }

    /// All batches, whoever sees their rows.
    pub fn batches(&self) -> impl Iterator<Item = &RecordBatch> {
        self.committed.iter().map(|rows| &rows.batch).chain(self.intents.values().flatten().map(|rows| &rows.batch))
    }

    fn take_intent(&mut self, transaction: TransactionId) -> Vec<IntentRows> {
        self.look_ups.forget(transaction);
        self.intents.remove(&transaction).unwrap_or_default()
    }

    fn put_intent_rows(&mut self, transaction: TransactionId, intent_rows: IntentRows) {
        let intent = self.intents.entry(transaction).or_default();
        intent.push(IntentRows { first: intent.last().map_or(0, RowNumbering::end), ..intent_rows });
    }

    fn convert(&mut self, from: &TableSchema, to: &TableSchema) -> Result<(), ArrowError> {
        self.look_ups = HashIndexes::default();
        self.series = SharedIndex::default();
        let intent_rows = self.intents.values().flatten().map(|rows| rows.batch.num_rows());
        let rows_max = self.committed.iter().map(|rows| rows.batch.num_rows()).chain(intent_rows).max();
        let conversion = SchemaConversion::try_new(from, to, rows_max.unwrap_or(0))?;
        for rows in &mut self.committed {
            rows.batch = conversion.apply(&rows.batch)?;
            rows.findings.take();
        }
        for intent_rows in self.intents.values_mut().flatten() {
            intent_rows.batch = conversion.apply(&intent_rows.batch)?;
            intent_rows.findings.take();
        }
        Ok(())
    }
}

/// Columns of a batch; with none, the row count alone.
fn project(batch: &RecordBatch, columns: &[usize]) -> Result<RecordBatch, ArrowError> {
    batch.project(columns)
}

#[cfg(test)]
mod tests;
