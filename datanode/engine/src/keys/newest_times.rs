//! An upper bound for the times of each series in a chunk. A later row cannot repeat a key, and needs no search (R46).
//!
//! The bounds are a cache. A tracker starts with one bound for all series, the chunk's newest time, so evicting it or
//! losing it in a restart costs only searches.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Slots of a new table.
const SLOTS_MIN: usize = 16;
/// The time of a free slot. No stored time is this low, since each lies above the floor.
const FREE: i64 = i64::MIN;

/// The trackers of a shard, within a budget. The least recently used tracker is evicted first.
pub struct NewestTimes {
    tables: RefCell<BTreeMap<u64, TimeTable>>,
    bytes: Cell<usize>,
    bytes_max: usize,
    /// Source of the trackers' ids and of the order of their uses.
    clock: Cell<u64>,
}

/// The bounds for one key of one chunk. Dropping the tracker frees them.
pub struct SeriesTracker {
    shared: Rc<NewestTimes>,
    id: u64,
}

/// A hash table with linear probing. It takes 20 to 27 bytes a series; the standard one would take up to 39.
struct TimeTable {
    /// Bound of the series without a slot.
    floor: i64,
    /// Bound of all series.
    ceiling: i64,
    /// Fingerprints of series with their bounds.
    slots: Vec<(u64, i64)>,
    count: usize,
    used_at: u64,
}

impl NewestTimes {
    pub fn new(bytes_max: usize) -> Rc<Self> {
        Rc::new(Self { tables: RefCell::default(), bytes: Cell::new(0), bytes_max, clock: Cell::new(0) })
    }

    /// Starts a tracker for a chunk without a row after `floor`.
    pub fn track(self: &Rc<Self>, floor: i64) -> SeriesTracker {
        let id = self.tick();
        self.tables.borrow_mut().insert(id, TimeTable::above(floor));
        SeriesTracker { shared: Rc::clone(self), id }
    }

    fn tick(&self) -> u64 {
        self.clock.replace(self.clock.get() + 1)
    }

    fn evict(&self, tables: &mut BTreeMap<u64, TimeTable>) {
        while self.bytes.get() > self.bytes_max
            && let Some(oldest) = tables.values_mut().filter(|table| table.count > 0).min_by_key(|table| table.used_at)
        {
            self.bytes.update(|bytes| bytes - oldest.bytes());
            *oldest = TimeTable::above(oldest.ceiling);
        }
    }
}

impl SeriesTracker {
    /// A time that no row of the chunk exceeds.
    pub fn ceiling(&self) -> i64 {
        self.shared.tables.borrow()[&self.id].ceiling
    }

    /// The numbers of the rows that may not be the newest of their series.
    pub fn late_rows(&self, series: &[u64], times: &[i64]) -> Vec<u32> {
        let table = &self.shared.tables.borrow()[&self.id];
        let rows = (0..).zip(series.iter().zip(times));
        rows.filter(|(_, (series, time))| **time <= table.bound(**series)).map(|(row, _)| row).collect()
    }

    /// Raises the bounds for rows that enter the chunk's log.
    pub fn note(&self, series: &[u64], times: &[i64]) {
        let mut tables = self.shared.tables.borrow_mut();
        let table = tables.get_mut(&self.id).expect("a table lives as long as its tracker");
        let before = table.bytes();
        series.iter().zip(times).for_each(|(series, time)| table.raise(*series, *time));
        table.used_at = self.shared.tick();
        self.shared.bytes.update(|bytes| bytes + table.bytes() - before);
        self.shared.evict(&mut tables);
    }
}

impl Drop for SeriesTracker {
    fn drop(&mut self) {
        let freed = self.shared.tables.borrow_mut().remove(&self.id).map_or(0, |table| table.bytes());
        self.shared.bytes.update(|bytes| bytes - freed);
    }
}

impl TimeTable {
    fn above(floor: i64) -> Self {
        Self { floor, ceiling: floor, slots: Vec::new(), count: 0, used_at: 0 }
    }

    fn bytes(&self) -> usize {
        size_of_val(self.slots.as_slice())
    }

    fn bound(&self, series: u64) -> i64 {
        if self.count == 0 { self.floor } else { self.slots[self.slot_of(series)].1.max(self.floor) }
    }

    fn raise(&mut self, series: u64, time: i64) {
        if time <= self.floor {
            return;
        }
        if self.count * 5 >= self.slots.len() * 4 {
            self.grow();
        }
        let slot = self.slot_of(series);
        self.count += usize::from(self.slots[slot].1 == FREE);
        self.slots[slot] = (series, self.slots[slot].1.max(time));
        self.ceiling = self.ceiling.max(time);
    }

    /// The slot that has the series, or the free one that it would get.
    fn slot_of(&self, series: u64) -> usize {
        let mut slot = ((u128::from(series) * self.slots.len() as u128) >> 64) as usize;
        while self.slots[slot].1 != FREE && self.slots[slot].0 != series {
            slot = if slot + 1 == self.slots.len() { 0 } else { slot + 1 };
        }
        slot
    }

    /// Slots follow the order of fingerprints, so both tables are passed from front to back.
    fn grow(&mut self) {
        let larger = vec![(0, FREE); (self.slots.len() * 4 / 3).max(SLOTS_MIN)];
        for entry in std::mem::replace(&mut self.slots, larger).into_iter().filter(|(_, time)| *time != FREE) {
            let slot = self.slot_of(entry.0);
            self.slots[slot] = entry;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fingerprint::widened;
    use super::*;

    #[test]
    fn a_million_series_fit_in_27_megabytes() {
        let (shared, series) = (NewestTimes::new(27_000_000), (0..1_000_000).map(widened).collect::<Vec<_>>());
        let tracker = shared.track(5);
        for batch in series.chunks(5000) {
            assert!(tracker.late_rows(batch, &[6; 5000]).is_empty());
            tracker.note(batch, &[6; 5000]);
        }
        assert_eq!(tracker.late_rows(&[series[7], series[8], 1, 1], &[6, 7, 5, 6]), [0, 2]);
        drop(tracker);
        assert_eq!(shared.bytes.get(), 0);
    }

    #[test]
    fn an_evicted_tracker_keeps_one_bound_for_all_series() {
        let (shared, series) = (NewestTimes::new(3000), (0..100).map(widened).collect::<Vec<_>>());
        let (older, newer) = (shared.track(0), shared.track(0));
        older.note(&series, &[6; 100]);
        newer.note(&series, &[6; 100]);
        assert!(shared.bytes.get() <= 3000);
        assert_eq!(older.late_rows(&[series[7], 1, 1], &[6, 6, 7]), [0, 1]);
        assert_eq!(newer.late_rows(&[series[7], 1, 1], &[6, 6, 7]), [0]);
    }
}
