//! The tombstones of a chunk until their purge. They are found by position, by transaction, by commit and by row, so
//! that the work for one row does not grow with their number.
//!
//! Readers share the list. They ignore tombstones that were added after they began, and keep the purged ones.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::buffer::BooleanBuffer;
use arrow::error::ArrowError;
use meridian_proto::schema::TableSchema;
use meridian_proto::{ColumnId, CommandId, Lsn, ProducerId, Sequence, TransactionId, Ts};
use rkyv::{Archive, Deserialize, Serialize};

use crate::tombstone::{CandidateRow, CandidateRows, DeletedRows, RowOrigin, RowTombstone};

/// A tombstone with the LSN of its record.
pub type ListedTombstone = (Lsn, Rc<RowTombstone>);

/// Rows by the tombstone that hits them.
pub type RowsHit = BTreeMap<Lsn, (Rc<RowTombstone>, Vec<u32>)>;

#[derive(Clone, Debug, Default)]
pub struct TombstoneList(Rc<RefCell<Entries>>);

#[derive(Debug, Default)]
struct Entries {
    all: Vec<ListedTombstone>,
    /// The tombstones that are not in `by_row`.
    wide: Vec<ListedTombstone>,
    /// Tombstones by the low half of a row's hash, then by their snapshots.
    by_row: BTreeMap<(u64, Ts, Lsn), Rc<RowTombstone>>,
    undecided: BTreeMap<TransactionId, Vec<ListedTombstone>>,
    by_commit: BTreeMap<(Ts, Lsn), Rc<RowTombstone>>,
}

/// The tombstones with an LSN above `after`, up to `upto`.
#[derive(Clone, Copy, Debug)]
pub struct LsnSpan {
    pub after: Lsn,
    pub upto: Lsn,
}

/// The cheapest way to match some tombstones with a batch.
pub struct MatchStrategy {
    /// The tombstones to match one by one.
    pub singly: Vec<ListedTombstone>,
    /// Whether there are others, which [`TombstoneList::hits_by_row`] finds.
    pub is_by_row: bool,
}

/// A listed tombstone as manifests and tier records store it.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct TombstoneV3 {
    pub lsn: u64,
    /// Producer and sequence.
    pub transaction: (u64, u64),
    pub command: u32,
    pub snapshot: u64,
    /// Absent while the transaction is undecided.
    pub commit: Option<u64>,
    pub time: Option<(i64, i64)>,
    /// Absent: all rows of the time range.
    pub hashes: Option<Vec<u128>>,
}

impl TombstoneList {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.borrow().all.is_empty()
    }

    #[must_use]
    pub fn has_committed(&self) -> bool {
        !self.0.borrow().by_commit.is_empty()
    }

    /// LSN of the last tombstone; 0 without any.
    #[must_use]
    pub fn newest(&self) -> Lsn {
        self.0.borrow().all.last().map_or(Lsn(0), |(lsn, _)| *lsn)
    }

    /// All tombstones, in the order of the log.
    #[must_use]
    pub fn all(&self) -> Vec<ListedTombstone> {
        self.0.borrow().all.clone()
    }

    #[must_use]
    pub fn get(&self, lsn: Lsn) -> Option<Rc<RowTombstone>> {
        let all = &self.0.borrow().all;
        all.binary_search_by_key(&lsn, |(lsn, _)| *lsn).ok().map(|at| Rc::clone(&all[at].1))
    }

    pub fn has_any(&self, span: LsnSpan, is_wanted: impl Fn(&RowTombstone) -> bool) -> bool {
        span.of(&self.0.borrow().all).iter().any(|(_, tombstone)| is_wanted(tombstone))
    }

    /// The tombstones of a committed transaction.
    #[must_use]
    pub fn committed_by(&self, transaction: TransactionId, commit: Ts) -> Vec<Rc<RowTombstone>> {
        let entries = self.0.borrow();
        let then = entries.by_commit.range((commit, Lsn(0))..=(commit, Lsn(u64::MAX))).map(|(_, tombstone)| tombstone);
        then.filter(|tombstone| tombstone.transaction == transaction).cloned().collect()
    }

    /// R20: the rows of other transactions' tombstones that name one of `rows`, and that the snapshot does not see.
    /// `is_seen` tells the transactions that have committed up to the snapshot, though the list has them as undecided.
    #[must_use]
    pub fn conflicts(
        &self,
        transaction: TransactionId,
        snapshot: Ts,
        rows: &DeletedRows,
        is_seen: impl Fn(TransactionId) -> bool,
    ) -> Vec<Arc<DeletedRows>> {
        let entries = self.0.borrow();
        let others = entries.undecided.iter().filter(|(other, _)| **other != transaction && !is_seen(**other));
        let undecided = others.flat_map(|(_, listed)| listed).map(|(_, tombstone)| tombstone);
        let later = entries.by_commit.range((snapshot, Lsn(u64::MAX))..).map(|(_, tombstone)| tombstone);
        let conflicting = undecided.chain(later).filter(|tombstone| tombstone.conflicts(transaction, snapshot, rows));
        conflicting.map(|tombstone| Arc::clone(&tombstone.rows)).collect()
    }

    /// The tombstones that are undecided or committed after a snapshot, in the order of the log.
    #[must_use]
    pub fn later_than(&self, snapshot: Ts) -> Vec<Rc<RowTombstone>> {
        let entries = self.0.borrow();
        let mut later: Vec<ListedTombstone> = entries.undecided.values().flatten().cloned().collect();
        for ((_, lsn), tombstone) in entries.by_commit.range((snapshot, Lsn(u64::MAX))..) {
            later.push((*lsn, Rc::clone(tombstone)));
        }

        later.sort_by_key(|(lsn, _)| *lsn);
        later.into_iter().map(|(_, tombstone)| tombstone).collect()
    }

    /// Adds a tombstone behind all others.
    pub fn push(&mut self, (lsn, tombstone): ListedTombstone) {
        let mut entries = self.0.borrow_mut();
        match tombstone.rows.listed_hashes() {
            Some(hashes) => {
                let entry = |hash: &u128| ((*hash as u64, tombstone.snapshot, lsn), Rc::clone(&tombstone));
                entries.by_row.extend(hashes.iter().map(entry));
            }
            None => entries.wide.push((lsn, Rc::clone(&tombstone))),
        }
        match tombstone.commit() {
            Some(commit) => drop(entries.by_commit.insert((commit, lsn), Rc::clone(&tombstone))),
            None => entries.undecided.entry(tombstone.transaction).or_default().push((lsn, Rc::clone(&tombstone))),
        }
        entries.all.push((lsn, tombstone));
    }

    pub fn commit(&mut self, transaction: TransactionId, commit: Ts) {
        let mut entries = self.0.borrow_mut();
        for (lsn, tombstone) in entries.undecided.remove(&transaction).unwrap_or_default() {
            tombstone.set_commit(commit);
            entries.by_commit.insert((commit, lsn), tombstone);
        }
    }

    /// Rolls back and returns an undecided transaction's tombstones from a command on.
    pub fn undo(&mut self, transaction: TransactionId, from: CommandId) -> Vec<ListedTombstone> {
        let entries = &mut *self.0.borrow_mut();
        let Some(own) = entries.undecided.get_mut(&transaction) else { return Vec::new() };
        let undone: Vec<ListedTombstone> = own.extract_if(.., |(_, tombstone)| tombstone.command >= from).collect();
        if own.is_empty() {
            entries.undecided.remove(&transaction);
        }
        let Some((first, _)) = undone.first() else { return undone };
        for (lsn, tombstone) in &undone {
            // Segments may have cached the rows that the tombstone hits.
            tombstone.undo();
            for hash in tombstone.rows.listed_hashes().unwrap_or_default() {
                entries.by_row.remove(&(*hash as u64, tombstone.snapshot, *lsn));
            }
        }
        for list in [&mut entries.all, &mut entries.wide] {
            let start = list.partition_point(|(lsn, _)| lsn < first);
            list.extract_if(start.., |(_, tombstone)| tombstone.is_undone()).for_each(drop);
        }
        undone
    }

    /// Removes and returns purged tombstones. The others move to a new list, since readers of old files need all.
    pub fn forget(&mut self, is_purged: impl Fn(Lsn) -> bool) -> Vec<ListedTombstone> {
        let (purged, left): (Vec<_>, Vec<_>) = self.all().into_iter().partition(|(lsn, _)| is_purged(*lsn));
        *self = left.into_iter().collect();
        purged
    }

    #[must_use]
    pub fn matching(&self, span: LsnSpan, rows: usize) -> MatchStrategy {
        let entries = self.0.borrow();
        let is_by_row = span.of(&entries.all).len() > rows;
        MatchStrategy { singly: span.of(if is_by_row { &entries.wide } else { &entries.all }).to_vec(), is_by_row }
    }

    /// Adds the hits on some rows that [`MatchStrategy::singly`] leaves out.
    pub fn hits_by_row(
        &self,
        span: LsnSpan,
        (candidates, rows): (&mut CandidateRows<'_>, Range<usize>),
        origin: impl Fn(usize) -> RowOrigin,
        hits: &mut RowsHit,
    ) -> Result<(), ArrowError> {
        let entries = self.0.borrow();
        for row in rows {
            for (lsn, tombstone) in entries.listed_under(&candidates.row(row, origin(row))?, span) {
                hits.entry(lsn).or_insert_with(|| (tombstone, Vec::new())).1.push(row as u32);
            }
        }
        Ok(())
    }

    /// The tombstones that hit a row. One may be left out if each reader that sees it sees another one that hits.
    #[must_use]
    pub fn hitting(&self, row: &CandidateRow, span: LsnSpan) -> Vec<Rc<RowTombstone>> {
        let entries = self.0.borrow();
        let wide = span.of(&entries.wide).iter().filter(|(_, tombstone)| tombstone.hits(row)).cloned();
        entries.listed_under(row, span).into_iter().chain(wide).map(|(_, tombstone)| tombstone).collect()
    }
}

impl Entries {
    fn listed_under(&self, row: &CandidateRow, span: LsnSpan) -> Vec<ListedTombstone> {
        let low = row.hash as u64;
        let least = if let RowOrigin::Committed(commit) = row.origin { commit } else { Ts(0) };
        let (mut found, mut earlier) = (Vec::new(), None::<&RowTombstone>);
        for ((_, _, lsn), tombstone) in self.by_row.range((low, least, Lsn(0))..=(low, Ts(u64::MAX), Lsn(u64::MAX))) {
            // A row that returns to its values again and again is named by all later tombstones of these values.
            if earlier.and_then(RowTombstone::commit).is_some_and(|commit| commit <= tombstone.snapshot) {
                break;
            }
            let is_hit = *lsn <= span.upto && tombstone.saw(row.origin) && tombstone.rows.names(row);
            if is_hit && !earlier.is_some_and(|earlier| tombstone.follows(earlier)) {
                earlier = Some(tombstone);
                found.extend((*lsn > span.after).then(|| (*lsn, Rc::clone(tombstone))));
            }
        }
        found
    }
}

impl FromIterator<ListedTombstone> for TombstoneList {
    fn from_iter<T: IntoIterator<Item = ListedTombstone>>(tombstones: T) -> Self {
        let mut list = Self::default();
        tombstones.into_iter().for_each(|listed| list.push(listed));
        list
    }
}

impl TombstoneV3 {
    pub(crate) fn of((lsn, tombstone): &ListedTombstone) -> Self {
        Self {
            lsn: lsn.0,
            transaction: (tombstone.transaction.producer.0, tombstone.transaction.sequence.0),
            command: tombstone.command.0,
            snapshot: tombstone.snapshot.0,
            commit: tombstone.commit().map(u64::from),
            time: tombstone.rows.time,
            hashes: tombstone.rows.hashes.clone(),
        }
    }

    pub(crate) fn restore(&self) -> ListedTombstone {
        let rows = Arc::new(DeletedRows { time: self.time, hashes: self.hashes.clone(), ..Default::default() });
        let (producer, sequence) = (ProducerId(self.transaction.0), Sequence(self.transaction.1));
        let (transaction, command) = (TransactionId { producer, sequence }, CommandId(self.command));
        (Lsn(self.lsn), Rc::new(RowTombstone::new(transaction, command, Ts(self.snapshot), rows, self.commit.map(Ts))))
    }
}

impl LsnSpan {
    pub const ALL: Self = Self { after: Lsn(0), upto: Lsn(u64::MAX) };
    pub const NONE: Self = Self { after: Lsn(0), upto: Lsn(0) };

    fn of(self, list: &[ListedTombstone]) -> &[ListedTombstone] {
        let list = &list[..list.partition_point(|(lsn, _)| *lsn <= self.upto)];
        &list[list.partition_point(|(lsn, _)| *lsn <= self.after)..]
    }
}

/// Tombstones that remove rows from memory for good.
pub struct TombstoneFilter<'a> {
    seen: Vec<Rc<RowTombstone>>,
    /// The same tombstones, for batches with fewer rows than they are.
    listed: OnceCell<TombstoneList>,
    schema: &'a TableSchema,
    time: Option<ColumnId>,
}

impl<'a> TombstoneFilter<'a> {
    #[must_use]
    pub fn new(seen: Vec<Rc<RowTombstone>>, schema: &'a TableSchema, time: Option<ColumnId>) -> Self {
        Self { seen, listed: OnceCell::new(), schema, time }
    }

    /// Mask of the rows that are not deleted; `None`: none is deleted. The batch must have all columns of the table.
    pub fn left(&self, batch: &RecordBatch, origin: RowOrigin) -> Result<Option<BooleanBuffer>, ArrowError> {
        if self.seen.is_empty() || batch.num_rows() == 0 {
            return Ok(None);
        }
        let mut candidates = CandidateRows::try_new(batch, self.schema, self.time)?;
        let mut is_deleted = vec![false; batch.num_rows()];
        if self.seen.len() > batch.num_rows() {
            let listed = self.listed.get_or_init(|| (1..).map(Lsn).zip(self.seen.iter().cloned()).collect());
            for (row, is_deleted) in is_deleted.iter_mut().enumerate() {
                *is_deleted = !listed.hitting(&candidates.row(row, origin)?, LsnSpan::ALL).is_empty();
            }
        } else {
            for tombstone in self.seen.iter().filter(|tombstone| tombstone.saw(origin)) {
                candidates.hits(tombstone, |_| origin)?.into_iter().for_each(|row| is_deleted[row as usize] = true);
            }
        }
        Ok(is_deleted.contains(&true).then(|| BooleanBuffer::collect_bool(is_deleted.len(), |row| !is_deleted[row])))
    }
}
