//! The rows of one segment that tombstones hit: a run-length bitmap for each row group and tombstone.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashSet};
use std::rc::Rc;

use meridian_proto::{Lsn, SegmentId, TransactionId, Ts};

use crate::manifest::{BitmapV3, SegmentBitmapsV3};
use crate::segment::ROW_GROUP_ROWS_LIMIT;
use crate::tombstone::RowTombstone;
use crate::tombstone_list::{LsnSpan, TombstoneList};
use crate::visibility::ReaderView;

/// Length of a run from which a row group keeps no list of its deleted rows. A tombstone of a range may hide any number
/// of rows, and no budget counts them.
const LONG_RUN_ROWS: u32 = 4096;

#[derive(Default)]
pub struct SegmentHits {
    /// LSN of the last tombstone that was matched with all row groups.
    upto: Cell<Lsn>,
    by_row_group: RefCell<BTreeMap<usize, GroupHits>>,
}

#[derive(Default)]
struct GroupHits {
    /// LSN of the last tombstone that was matched with this row group alone.
    upto: Lsn,
    committed: Vec<TombstoneHit>,
    undecided: Vec<TombstoneHit>,
    /// The rows of all committed hits, sorted; `None` until a reader asks for them.
    rows: Option<Rc<[u32]>>,
    /// The greatest commit timestamp among the hits.
    newest: Ts,
}

/// The rows of one row group that one tombstone hits.
pub struct TombstoneHit {
    tombstone: Rc<RowTombstone>,
    bitmap: BitmapV3,
}

impl TombstoneHit {
    /// `None` without rows, which must be sorted.
    pub fn new(lsn: Lsn, tombstone: &Rc<RowTombstone>, row_group: usize, rows: &[u32]) -> Option<Self> {
        let runs = rows.chunk_by(|row, next| row + 1 == *next).map(|run| (run[0], run.len() as u32)).collect();
        let bitmap = BitmapV3 { tombstone: lsn.0, row_group: row_group as u32, runs };
        (!rows.is_empty()).then(|| Self { tombstone: Rc::clone(tombstone), bitmap })
    }

    /// Whether a tombstone without hashes hides one long run, which mostly is the whole row group.
    fn is_long_range(&self) -> bool {
        let is_long_run = matches!(self.bitmap.runs[..], [(_, length)] if length >= LONG_RUN_ROWS);
        is_long_run && self.tombstone.rows.hashes.is_none()
    }
}

impl SegmentHits {
    pub fn upto(&self) -> Lsn {
        self.upto.get()
    }

    /// LSN of the last tombstone that was matched with a row group.
    pub fn upto_in(&self, row_group: usize) -> Lsn {
        self.by_row_group.borrow().get(&row_group).map_or(Lsn(0), |group| group.upto).max(self.upto())
    }

    /// Adds a row group's hits of the tombstones up to this LSN. Another reader may have added some of them meanwhile.
    pub fn add(&self, row_group: usize, upto: Lsn, hits: impl IntoIterator<Item = TombstoneHit>) {
        let known = self.upto_in(row_group);
        let mut by_row_group = self.by_row_group.borrow_mut();
        let group = by_row_group.entry(row_group).or_default();
        group.upto = known.max(upto);
        group.undecided.extend(hits.into_iter().filter(|hit| hit.bitmap.tombstone > known.0));
        group.note_outcomes();
    }

    /// Notes that all row groups have their hits up to this LSN.
    pub fn finish(&self, upto: Lsn) {
        self.upto.set(self.upto().max(upto));
    }

    /// Rows that a rewrite leaves out, sorted, by row group: the rows of purged tombstones, and rows that the
    /// transaction of a run both wrote and deleted, which no other reader ever sees.
    pub fn to_leave_out(&self, own: Option<TransactionId>, purged: &[Rc<RowTombstone>]) -> BTreeMap<usize, Vec<u32>> {
        let purged: HashSet<*const RowTombstone> = purged.iter().map(Rc::as_ptr).collect();
        // A tombstone that was rolled back to a savepoint never gets a commit timestamp.
        let is_own = |tombstone: &RowTombstone| Some(tombstone.transaction) == own && tombstone.commit().is_some();
        let goes = |tombstone: &Rc<RowTombstone>| is_own(tombstone) || purged.contains(&Rc::as_ptr(tombstone));
        let all = self.by_row_group.borrow();
        all.iter().filter_map(|(row_group, group)| Some((*row_group, rows_of(group.all(), goes)?))).collect()
    }

    /// Rows that these tombstones hit, by row group.
    pub fn of(&self, tombstones: &[Rc<RowTombstone>]) -> BTreeMap<usize, Vec<u32>> {
        self.to_leave_out(None, tombstones)
    }

    /// Deleted rows of a row group that a reader must not see, sorted; `None`: no such row.
    pub fn hidden(&self, row_group: usize, view: &ReaderView) -> Option<Rc<[u32]>> {
        self.by_row_group.borrow_mut().get_mut(&row_group)?.hidden(view)
    }

    /// Number of the rows that committed tombstones without hashes are known to hit.
    pub fn count_in_ranges(&self) -> u64 {
        let is_range = |tombstone: &RowTombstone| tombstone.commit().is_some() && tombstone.rows.hashes.is_none();
        let mut count = 0;
        for group in self.by_row_group.borrow().values() {
            let hits = group.all().filter(|hit| is_range(&hit.tombstone));
            let mut runs: Vec<(u32, u32)> = hits.flat_map(|hit| hit.bitmap.runs.iter().copied()).collect();
            runs.sort_unstable();

            // Ranges may overlap.
            let mut counted_before = 0;
            for (first, length) in runs {
                let end = counted_before.max(first + length);
                count += u64::from(end - counted_before.max(first));
                counted_before = end;
            }
        }
        count
    }

    /// The bitmaps of the chunk's current tombstones, for a manifest.
    pub fn store(&self, segment: SegmentId, tombstones: &TombstoneList) -> Option<SegmentBitmapsV3> {
        let matched = LsnSpan { after: Lsn(0), upto: self.upto() };
        let is_kept = |bitmap: &&BitmapV3| {
            Lsn(bitmap.tombstone) <= matched.upto && tombstones.get(Lsn(bitmap.tombstone)).is_some()
        };
        let all = self.by_row_group.borrow();
        let bitmaps = all.values().flat_map(GroupHits::all).map(|hit| &hit.bitmap).filter(is_kept).cloned();
        let stored = || SegmentBitmapsV3 { segment: segment.0, upto: matched.upto.0, bitmaps: bitmaps.collect() };
        tombstones.has_any(matched, |_| true).then(stored)
    }

    pub fn restore(&self, stored: &SegmentBitmapsV3, tombstones: &TombstoneList) -> Result<(), String> {
        let mut runs = stored.bitmaps.iter().flat_map(|bitmap| &bitmap.runs);
        if runs.any(|(first, length)| *first as usize + *length as usize > ROW_GROUP_ROWS_LIMIT) {
            return Err("a bitmap is longer than a row group".to_owned());
        }
        let mut by_row_group = self.by_row_group.borrow_mut();
        for bitmap in &stored.bitmaps {
            let hit = tombstones
                .get(Lsn(bitmap.tombstone))
                .map(|tombstone| TombstoneHit { tombstone, bitmap: bitmap.clone() });
            by_row_group.entry(bitmap.row_group as usize).or_default().undecided.extend(hit);
        }
        self.finish(Lsn(stored.upto));
        Ok(())
    }
}

impl GroupHits {
    fn all(&self) -> impl Iterator<Item = &TombstoneHit> {
        self.committed.iter().chain(&self.undecided)
    }

    /// A reader that sees all committed tombstones shares their rows with other readers, however many they are.
    fn hidden(&mut self, view: &ReaderView) -> Option<Rc<[u32]>> {
        self.note_outcomes();
        if !view.sees(self.newest) {
            return rows_of(self.all(), |tombstone| tombstone.is_seen(view)).map(Rc::from);
        }
        if self.rows.is_none() {
            if self.committed.iter().any(TombstoneHit::is_long_range) {
                return rows_of(self.all(), |tombstone| tombstone.is_seen(view)).map(Rc::from);
            }
            self.rows = rows_of(&self.committed, |_| true).map(Rc::from);
        }
        match rows_of(&self.undecided, |tombstone| tombstone.is_seen(view)) {
            Some(more) => Some(united(self.rows.as_deref().unwrap_or_default(), &more)),
            None => self.rows.clone(),
        }
    }

    fn note_outcomes(&mut self) {
        // No purge rewrites the segment for a tombstone that was rolled back, so its hits would stay for ever.
        self.undecided.retain(|hit| !hit.tombstone.is_undone());
        let known = self.committed.len();
        self.committed.extend(self.undecided.extract_if(.., |hit| hit.tombstone.commit().is_some()));
        let fresh = &self.committed[known..];
        self.newest = fresh.iter().filter_map(|hit| hit.tombstone.commit()).fold(self.newest, Ts::max);
        if let Some(rows) = &mut self.rows
            && let Some(more) = rows_of(fresh, |_| true)
        {
            *rows = united(rows, &more);
        }
    }
}

pub(super) fn united(rows: &[u32], more: &[u32]) -> Rc<[u32]> {
    let mut all = [rows, more].concat();
    // The stable sort merges two sorted runs in one pass.
    all.sort();
    all.dedup();
    all.into()
}

/// The sorted rows of the tombstones that count; `None` without any.
fn rows_of<'a>(
    hits: impl IntoIterator<Item = &'a TombstoneHit>,
    counts: impl Fn(&Rc<RowTombstone>) -> bool,
) -> Option<Vec<u32>> {
    let runs = hits.into_iter().filter(|hit| counts(&hit.tombstone)).flat_map(|hit| &hit.bitmap.runs);
    let mut rows: Vec<u32> = runs.flat_map(|(first, length)| *first..first + length).collect();
    rows.sort_unstable();
    rows.dedup();
    (!rows.is_empty()).then_some(rows)
}
