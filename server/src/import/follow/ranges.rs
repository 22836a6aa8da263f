//! The follower's core, without I/O or a clock: it applies a change if that is complete, and otherwise has the change's
//! import range copied again.
//!
//! Each source transaction is in each range once: by the range's copy if the copy's snapshot sees it, and else by the
//! stream. The caller commits the writes, the records and its place in the stream together.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::positions::{SourceSnapshot, SourceXid};
use super::writes::RangeWrites;

/// Least time between two repeated copies of a range, so that keyless deletions cannot keep the source busy.
pub const COPY_INTERVAL: Duration = Duration::from_secs(60);
/// Time for which a copy that has given way leaves the source's statement alone.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A followed table's number within one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableIndex(pub usize);

/// An import range. It ends where the table's next one starts, and the first one starts at `i64::MIN`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RangeKey {
    pub table: TableIndex,
    pub start: i64,
}

/// A change within one range. See [`super::writes`] for the form of rows and keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RangeChange {
    Insert(String),
    Delete(String),
    Update {
        key: String,
        line: String,
    },
    /// The stream does not tell which rows have changed, or how.
    Incomplete,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamedChange {
    pub xid: SourceXid,
    /// Whether the change only moves rows between a chunk and its compressed form.
    pub is_compression: bool,
    pub change: RangeChange,
}

/// The ledger's row for a range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeRecord {
    /// The snapshot of its copy; `None` while it waits for one.
    pub snapshot: Option<SourceSnapshot>,
    /// The hash of the copied rows, until the target's rows change.
    pub fingerprint: Option<String>,
}

/// A copy that may begin once the records are committed.
#[derive(Clone, Debug)]
pub struct CopyOrder {
    pub range: RangeKey,
    pub end: Option<i64>,
    pub fingerprint: Option<String>,
}

#[derive(Default)]
pub struct FollowedRanges {
    ranges: BTreeMap<RangeKey, FollowedRange>,
    key_cells: BTreeMap<TableIndex, Vec<usize>>,
    writes: BTreeMap<RangeKey, RangeWrites>,
    written_bytes: usize,
    /// The ranges whose records differ from the ledger.
    unrecorded: BTreeSet<RangeKey>,
    /// The streamed transactions that no snapshot has shown yet. A commit reaches the WAL before it becomes visible.
    unseen: Vec<SourceXid>,
    /// The number of users' changes so far that no copy had.
    pub change_count: u64,
    pub planted_bug: Option<PlantedBug>,
}

#[derive(Clone, Default)]
struct FollowedRange {
    record: RangeRecord,
    is_copying: bool,
    /// Whether the running copy may lack something that the stream does not show.
    is_copy_outdated: bool,
    has_been_copied: bool,
    copy_not_before: Duration,
}

/// A broken rule, which the model must notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlantedBug {
    AppliesWhileWaiting,
    AppliesSeenChanges,
    AppliesCompression,
    DropsCompleteChanges,
    IgnoresIncompleteChanges,
    CommitsUnseenTransactions,
    SpoolsNothing,
    KeepsFingerprint,
    KeepsOutdatedCopy,
}

impl FollowedRanges {
    /// Adds a table, or changes the positions of its key. A new table waits for a copy.
    pub fn set_table(&mut self, table: TableIndex, key_cells: Vec<usize>) {
        assert!(self.writes.is_empty(), "rows of the old form are not sent yet");
        self.key_cells.insert(table, key_cells);

        let first = RangeKey { table, start: i64::MIN };
        if !self.ranges.contains_key(&first) {
            self.restore(first, RangeRecord::default());
            self.unrecorded.insert(first);
        }
    }

    /// Returns the table's ranges, whose records the caller deletes.
    pub fn remove_table(&mut self, table: TableIndex) -> Vec<RangeKey> {
        let removed = self.ranges_within(table, i64::MIN, i64::MAX);
        self.ranges.retain(|range, _| range.table != table);
        self.unrecorded.retain(|range| range.table != table);
        removed
    }

    pub fn restore(&mut self, range: RangeKey, record: RangeRecord) {
        let has_been_copied = record.snapshot.is_some();
        self.ranges.insert(range, FollowedRange { record, has_been_copied, ..FollowedRange::default() });
    }

    /// Returns the change if its range is being copied. The caller then spools it, and brings it again afterwards.
    pub fn take(&mut self, range: RangeKey, streamed: StreamedChange) -> Option<StreamedChange> {
        if streamed.is_compression && !self.has_bug(PlantedBug::AppliesCompression) {
            return None;
        }
        let followed = &self.ranges[&range];
        if followed.is_copying {
            return if self.has_bug(PlantedBug::SpoolsNothing) { None } else { Some(streamed) };
        }

        let StreamedChange { xid, change, .. } = streamed;
        let is_seen = followed.record.snapshot.as_ref().is_some_and(|snapshot| snapshot.sees(xid));
        if is_seen && !self.has_bug(PlantedBug::AppliesSeenChanges) {
            return None;
        }

        self.change_count += 1;
        if followed.record.snapshot.is_some() || self.has_bug(PlantedBug::AppliesWhileWaiting) {
            self.apply(range, change);
        }
        None
    }

    fn apply(&mut self, range: RangeKey, change: RangeChange) {
        let is_complete = change != RangeChange::Incomplete;
        let ignoring =
            if is_complete { PlantedBug::DropsCompleteChanges } else { PlantedBug::IgnoresIncompleteChanges };
        if self.has_bug(ignoring) {
            return;
        }
        if !is_complete {
            self.writes.remove(&range);
            self.record_mut(range).snapshot = None;
            return;
        }

        if self.ranges[&range].record.fingerprint.is_some() && !self.has_bug(PlantedBug::KeepsFingerprint) {
            self.record_mut(range).fingerprint = None;
        }
        let key_cells = &self.key_cells[&range.table];
        let writes = self.writes.entry(range).or_default();
        match change {
            RangeChange::Insert(line) => {
                self.written_bytes += line.len();
                writes.insert(line);
            }
            RangeChange::Delete(key) => {
                self.written_bytes += key.len();
                writes.delete(key, key_cells);
            }
            RangeChange::Update { key, line } => {
                self.written_bytes += key.len() + line.len();
                writes.update(key, line, key_cells);
            }
            RangeChange::Incomplete => unreachable!("the change is complete"),
        }
    }

    /// Has a range copied for a reason that the stream does not show. Its rows in the target are not trusted.
    pub fn require_copy(&mut self, range: RangeKey) {
        *self.record_mut(range) = RangeRecord::default();
        self.writes.remove(&range);

        let keeps_copy = self.has_bug(PlantedBug::KeepsOutdatedCopy);
        let followed = self.range_mut(range);
        followed.is_copy_outdated = followed.is_copying && !keeps_copy;
    }

    /// The table's columns have changed, and with them the hash of its rows.
    pub fn forget_fingerprint(&mut self, range: RangeKey) {
        self.record_mut(range).fingerprint = None;
    }

    /// The stream has a gap. A range whose fingerprint still holds will need no rows.
    pub fn forget_snapshots(&mut self) {
        assert_eq!(self.copying_count(), 0);
        for (range, followed) in &mut self.ranges {
            followed.record.snapshot = None;
            followed.has_been_copied = false;
            self.unrecorded.insert(*range);
        }
    }

    pub fn note_commit(&mut self, xid: SourceXid) {
        self.unseen.push(xid);
    }

    /// Whether the caller may commit. A later copy then has every change that was dropped, also after a restart.
    pub fn is_all_visible(&mut self, snapshot: &SourceSnapshot) -> bool {
        self.unseen.retain(|xid| !snapshot.sees(*xid));
        if self.has_bug(PlantedBug::CommitsUnseenTransactions) {
            self.unseen.clear();
        }
        self.unseen.is_empty()
    }

    pub fn written_bytes(&self) -> usize {
        self.written_bytes
    }

    pub fn take_writes(&mut self) -> BTreeMap<RangeKey, RangeWrites> {
        self.written_bytes = 0;
        std::mem::take(&mut self.writes)
    }

    pub fn take_records(&mut self) -> Vec<(RangeKey, RangeRecord)> {
        let unrecorded = std::mem::take(&mut self.unrecorded);
        unrecorded.into_iter().map(|range| (range, self.ranges[&range].record.clone())).collect()
    }

    /// Lets a range start at this time. Returns false if that must wait for the end of a copy.
    pub fn split(&mut self, table: TableIndex, start: i64) -> bool {
        assert!(self.writes.is_empty(), "unsent writes belong to the whole range");
        let whole = self.range_at(table, start);
        if whole.start == start {
            return true;
        }
        if self.ranges[&whole].is_copying {
            return false;
        }

        self.record_mut(whole).fingerprint = None;
        let later = RangeKey { table, start };
        self.ranges.insert(later, self.ranges[&whole].clone());
        self.unrecorded.insert(later);
        true
    }

    /// Picks up to `count` waiting ranges. `now` is the time since the start of the run.
    pub fn pick_copies(&mut self, count: usize, now: Duration, is_paced: bool) -> Vec<CopyOrder> {
        assert!(self.unseen.is_empty(), "a copy could lack a dropped change");
        let is_due = |followed: &FollowedRange| {
            followed.record.snapshot.is_none() && !followed.is_copying && followed.copy_not_before <= now
        };
        if !is_paced {
            let limit = now + RETRY_INTERVAL;
            let paced = self.ranges.values_mut().filter(|followed| followed.copy_not_before > limit);
            paced.for_each(|followed| followed.copy_not_before = now);
        }
        let due = self.ranges.iter().filter(|(_, followed)| is_due(followed));
        let picked: Vec<RangeKey> = due.map(|(range, _)| *range).take(count).collect();

        let mut orders = Vec::new();
        for range in picked {
            self.range_mut(range).is_copying = true;
            // The copy changes the target's rows before its record follows.
            let fingerprint = self.record_mut(range).fingerprint.take();
            orders.push(CopyOrder { range, end: self.end_of(range), fingerprint });
        }
        orders
    }

    /// The caller brings the range's spooled changes next, and commits only after them.
    pub fn finish_copy(&mut self, range: RangeKey, snapshot: SourceSnapshot, fingerprint: String, now: Duration) {
        let followed = self.range_mut(range);
        assert!(std::mem::take(&mut followed.is_copying));
        if std::mem::replace(&mut followed.has_been_copied, true) {
            followed.copy_not_before = now + COPY_INTERVAL;
        }
        if !std::mem::take(&mut followed.is_copy_outdated) {
            let record = self.record_mut(range);
            record.snapshot = Some(snapshot);
            record.fingerprint = Some(fingerprint);
        }
    }

    /// The copy has changed nothing. The caller discards the range's spooled changes.
    pub fn fail_copy(&mut self, range: RangeKey, now: Duration) {
        let followed = self.range_mut(range);
        assert!(std::mem::take(&mut followed.is_copying));
        followed.copy_not_before = now + RETRY_INTERVAL;
        followed.is_copy_outdated = false;
    }

    pub fn range_at(&self, table: TableIndex, time: i64) -> RangeKey {
        let earlier = self.ranges.range(RangeKey { table, start: i64::MIN }..=RangeKey { table, start: time });
        earlier.map(|(range, _)| *range).next_back().expect("every table has a first range")
    }

    /// The ranges with a time from `first` up to `last`.
    pub fn ranges_within(&self, table: TableIndex, first: i64, last: i64) -> Vec<RangeKey> {
        let within = self.ranges.range(self.range_at(table, first)..=RangeKey { table, start: last.max(first) });
        within.map(|(range, _)| *range).collect()
    }

    pub fn end_of(&self, range: RangeKey) -> Option<i64> {
        let (next, _) = self.ranges.range(range..).nth(1)?;
        (next.table == range.table).then_some(next.start)
    }

    pub fn record(&self, range: RangeKey) -> &RangeRecord {
        &self.ranges[&range].record
    }

    /// The number of ranges that wait for a copy, or for its end.
    pub fn waiting_count(&self) -> usize {
        self.ranges.values().filter(|followed| followed.record.snapshot.is_none()).count()
    }

    pub fn is_copying(&self, table: TableIndex) -> bool {
        self.ranges.iter().any(|(range, followed)| range.table == table && followed.is_copying)
    }

    pub fn copying_count(&self) -> usize {
        self.ranges.values().filter(|followed| followed.is_copying).count()
    }

    /// Whether every range has had its first copy.
    pub fn is_filled(&self) -> bool {
        self.ranges.values().all(|followed| followed.has_been_copied)
    }

    fn range_mut(&mut self, range: RangeKey) -> &mut FollowedRange {
        self.ranges.get_mut(&range).expect("the range exists")
    }

    fn record_mut(&mut self, range: RangeKey) -> &mut RangeRecord {
        self.unrecorded.insert(range);
        &mut self.range_mut(range).record
    }

    fn has_bug(&self, bug: PlantedBug) -> bool {
        cfg!(test) && self.planted_bug == Some(bug)
    }
}
