//! Estimates how many of a chunk's stored rows are deleted, without reading any, and decides whether removing them is
//! worth a rewrite. A correction of one row would otherwise rewrite its whole segment, on every replica.

use std::rc::Rc;
use std::time::Instant;

use meridian_proto::Ts;
use meridian_proto::row_hash::numbers_of_times;

use super::Inner;
use super::chunk::ChunkState;
use super::live_segment::LiveSegment;
use crate::disk::{Disk, DiskFile};
use crate::tombstone::RowTombstone;

/// A purge is worth it once 1 / this part of the rows is dead. So it writes at most 20 rows for each that it removes.
const DEAD_PART: u64 = 20;
/// Size of the segments up to which a purge costs hardly more than the manifest that would keep their tombstones.
const CHEAP_BYTES_MAX: u64 = 256 << 10;
/// Size of the tombstones that a chunk may keep beyond their history. Each of its manifests repeats them.
const KEPT_BYTES_MAX: usize = 1 << 20;
/// Tombstones are kept only while those of the shard take less than 1 / this part of their memory.
const KEPT_PART: usize = 8;

impl<D: Disk> Inner<D> {
    /// Whether the chunk's deleted rows, whose history has passed, may stay for now.
    pub(super) fn may_defer_purge(&self, state: &ChunkState<D>, now: Instant) -> bool {
        let waited = state.timers.purge_deferred_since.map_or_default(|since| now - since);
        let has_room = self.tombstone_bytes() < self.options.tombstone_bytes_max / KEPT_PART
            && state.replica.state().tombstone_bytes < KEPT_BYTES_MAX;
        // Rounds purge the tier, by the marker that a deferral would reset (R39).
        let is_local = !state.segments.iter().any(|segment| segment.stored.is_object());
        if waited >= self.options.purge_delay || !has_room || !is_local {
            return false;
        }

        let bytes: u64 = state.segments.iter().map(|segment| segment.stored.file_bytes).sum();
        let rows: u64 = state.segments.iter().map(|segment| segment.stored.rows).sum();
        bytes > CHEAP_BYTES_MAX && state.estimate_dead_rows() * DEAD_PART < rows
    }
}

impl<D: Disk> ChunkState<D> {
    /// Rows in segments and in memory that committed tombstones hide.
    pub(super) fn estimate_dead_rows(&self) -> u64 {
        let tombstones: Vec<Rc<RowTombstone>> = self.decided_tombstones().map(|(_, tombstone)| tombstone).collect();
        let ranges: Vec<&RowTombstone> =
            tombstones.iter().filter(|tombstone| tombstone.rows.hashes.is_none()).map(Rc::as_ref).collect();
        let emptied_upto = ranges.iter().filter(|range| range.rows.time.is_none()).map(|range| range.snapshot).max();

        // The rows that were deleted before the chunk was emptied count once, with all its other rows.
        let later = tombstones.iter().filter(|tombstone| tombstone.commit() > emptied_upto);
        let named: usize = later.filter_map(|tombstone| tombstone.rows.hashes.as_ref()).map(Vec::len).sum();
        let in_segments: u64 = self.segments.iter().map(|segment| estimate_rows_in(segment, &ranges)).sum();
        let in_memory = if ranges.is_empty() { 0 } else { self.count_in_memory(&ranges) };
        (named + in_memory) as u64 + in_segments
    }

    fn count_in_memory(&self, ranges: &[&RowTombstone]) -> usize {
        let time_position = self.sort.time.and_then(|time| self.schema.position_of(time));
        let frozen = self.frozen.iter().flat_map(|frozen| &frozen.contents.committed);

        let mut count = 0;
        for rows in self.memtable.contents().committed.iter().chain(frozen) {
            let times = time_position.and_then(|position| numbers_of_times(rows.batch.columns().get(position)?).ok());
            for (row, commit) in rows.each_commit().enumerate() {
                let time = times.as_ref().map(|times| (times.value(row), times.value(row)));
                let is_hidden = ranges.iter().any(|range| commit <= range.snapshot.0 && range.rows.overlaps(time));
                count += usize::from(is_hidden);
            }
        }
        count
    }
}

/// The rows of a segment that tombstones of whole ranges hide, if its rows are spread evenly over its times. A segment
/// may also have later rows in such a range, and then only the hits that readers have found tell its dead rows.
fn estimate_rows_in<F: DiskFile>(segment: &LiveSegment<F>, ranges: &[&RowTombstone]) -> u64 {
    let newest = segment.commit.get().or(segment.stored.commits.map(|(_, max)| Ts(max)));
    let mut share = 0.0;
    for range in ranges.iter().filter(|range| newest <= Some(range.snapshot)) {
        share += match range.rows.time.zip(segment.stored.time) {
            Some(((from, upto), (first, last))) => {
                count_times(from.max(first), upto.min(last)) / count_times(first, last)
            }
            None => 1.0,
        };
    }
    let estimate = (segment.stored.rows as f64 * f64::min(share, 1.0)) as u64;

    let is_mixed = ranges.iter().any(|range| newest > Some(range.snapshot));
    if is_mixed { estimate.max(segment.hits.count_in_ranges()) } else { estimate }
}

/// Number of times in a range with both ends.
fn count_times(first: i64, last: i64) -> f64 {
    if first <= last { last.abs_diff(first) as f64 + 1.0 } else { 0.0 }
}
