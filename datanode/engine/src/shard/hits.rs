//! The rows of one segment that deletions hit: a run-length bitmap for each row group and deletion.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashSet};
use std::rc::Rc;

use meridian_proto::{Lsn, SegmentId, TransactionId};

use crate::deletion::Deletion;
use crate::manifest::{BitmapV3, SegmentBitmapsV3};
use crate::segment::ROW_GROUP_ROWS_LIMIT;
use crate::visibility::View;

#[derive(Default)]
pub struct Hits {
    /// LSN of the last deletion that was matched with the segment.
    upto: Cell<Lsn>,
    by_row_group: RefCell<BTreeMap<usize, Vec<Hit>>>,
}

/// The rows of one row group that one deletion hits.
pub struct Hit {
    deletion: Rc<Deletion>,
    bitmap: BitmapV3,
}

impl Hit {
    /// `None` without rows, which must be sorted.
    pub fn new(lsn: Lsn, deletion: &Rc<Deletion>, row_group: usize, rows: &[u32]) -> Option<Self> {
        let runs = rows.chunk_by(|row, next| row + 1 == *next).map(|run| (run[0], run.len() as u32)).collect();
        let bitmap = BitmapV3 { deletion: lsn.0, row_group: row_group as u32, runs };
        (!rows.is_empty()).then(|| Self { deletion: Rc::clone(deletion), bitmap })
    }
}

impl Hits {
    pub fn upto(&self) -> Lsn {
        self.upto.get()
    }

    /// Adds the hits of deletions up to this LSN. Another reader may have added some of them meanwhile.
    pub fn add(&self, upto: Lsn, hits: impl IntoIterator<Item = Hit>) {
        let known = self.upto.replace(self.upto.get().max(upto));
        let mut by_row_group = self.by_row_group.borrow_mut();
        for hit in hits.into_iter().filter(|hit| hit.bitmap.deletion > known.0) {
            let hits = by_row_group.entry(hit.bitmap.row_group as usize).or_default();
            // No purge rewrites the segment for a deletion that was rolled back, so its hits would stay for ever.
            if hits.len() == hits.capacity() {
                hits.retain(|hit| !hit.deletion.is_undone());
            }
            hits.push(hit);
        }
    }

    /// Rows that a rewrite leaves out, sorted, by row group: the rows of purged deletions, and rows that the
    /// transaction of a run both wrote and deleted, which no other reader ever sees.
    pub fn to_leave_out(&self, own: Option<TransactionId>, purged: &[Rc<Deletion>]) -> BTreeMap<usize, Vec<u32>> {
        let purged: HashSet<*const Deletion> = purged.iter().map(Rc::as_ptr).collect();
        // A deletion that was rolled back to a savepoint never gets a commit timestamp.
        let is_own = |deletion: &Deletion| Some(deletion.transaction) == own && deletion.commit().is_some();
        let goes = |deletion: &Rc<Deletion>| is_own(deletion) || purged.contains(&Rc::as_ptr(deletion));
        let all = self.by_row_group.borrow();
        all.iter().filter_map(|(row_group, hits)| Some((*row_group, rows_of(hits, goes)?))).collect()
    }

    /// Rows that these deletions hit, by row group.
    pub fn of(&self, deletions: &[Rc<Deletion>]) -> BTreeMap<usize, Vec<u32>> {
        self.to_leave_out(None, deletions)
    }

    /// Deleted rows of a row group that a reader must not see, sorted; `None`: no such row.
    pub fn hidden(&self, row_group: usize, view: &View) -> Option<Rc<[u32]>> {
        rows_of(self.by_row_group.borrow().get(&row_group)?, |deletion| deletion.is_seen(view)).map(Rc::from)
    }

    /// The bitmaps of the chunk's current deletions, for a manifest.
    pub fn store(&self, segment: SegmentId, deletions: &[(Lsn, Rc<Deletion>)]) -> Option<SegmentBitmapsV3> {
        deletions.first().filter(|(lsn, _)| *lsn <= self.upto())?;
        let all = self.by_row_group.borrow();
        let bitmaps = all.values().flatten().map(|hit| &hit.bitmap).filter(|bitmap| find(deletions, bitmap).is_some());
        Some(SegmentBitmapsV3 { segment: segment.0, upto: self.upto().0, bitmaps: bitmaps.cloned().collect() })
    }

    pub fn restore(&self, stored: &SegmentBitmapsV3, deletions: &[(Lsn, Rc<Deletion>)]) -> Result<(), String> {
        let mut runs = stored.bitmaps.iter().flat_map(|bitmap| &bitmap.runs);
        if runs.any(|(first, length)| *first as usize + *length as usize > ROW_GROUP_ROWS_LIMIT) {
            return Err("a bitmap is longer than a row group".to_owned());
        }
        let hit = |bitmap: &BitmapV3| Some(Hit { deletion: find(deletions, bitmap)?, bitmap: bitmap.clone() });
        self.add(Lsn(stored.upto), stored.bitmaps.iter().filter_map(hit));
        Ok(())
    }
}

fn find(deletions: &[(Lsn, Rc<Deletion>)], bitmap: &BitmapV3) -> Option<Rc<Deletion>> {
    let at = deletions.binary_search_by_key(&bitmap.deletion, |(lsn, _)| lsn.0).ok()?;
    Some(Rc::clone(&deletions[at].1))
}

/// The sorted rows of the deletions that count; `None` without any.
fn rows_of(hits: &[Hit], counts: impl Fn(&Rc<Deletion>) -> bool) -> Option<Vec<u32>> {
    let runs = hits.iter().filter(|hit| counts(&hit.deletion)).flat_map(|hit| &hit.bitmap.runs);
    let mut rows: Vec<u32> = runs.flat_map(|(first, length)| *first..first + length).collect();
    rows.sort_unstable();
    rows.dedup();
    (!rows.is_empty()).then_some(rows)
}
