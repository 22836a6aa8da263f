//! Tells the keys that need a search from those that are newer than all rows of their series (R46).

use std::rc::Rc;

use arrow::array::{Array, ArrayRef, RecordBatch, UInt32Array};
use arrow::compute::{max, take_arrays};
use arrow::error::ArrowError;
use meridian_proto::row_hash::numbers_of_times;

use super::chunk::{ChunkState, TrackedKey};
use crate::disk::Disk;
use crate::keys::{NewestTimes, SeriesTracker, SoughtKeys, fingerprints, fingerprints_at};
use crate::memtable::MemtableContents;
use crate::replica::planted::{EngineBug, is_planted};

impl<D: Disk> ChunkState<D> {
    /// The keys that a row in the log may have; `None` without any. `values` are the columns at `positions`.
    pub(super) fn late_keys(
        &mut self,
        shared: &Rc<NewestTimes>,
        positions: &[usize],
        values: &[ArrayRef],
    ) -> Result<Option<SoughtKeys>, ArrowError> {
        if values[0].is_empty() {
            return Ok(None);
        }
        let schema = std::sync::Arc::clone(&self.schema);
        let time_part = positions.iter().position(|position| Some(schema.columns[*position].id) == self.sort.time);
        let Some(time_part) = time_part.filter(|part| values[*part].null_count() == 0) else {
            return SoughtKeys::try_new(&schema, positions, None, values.to_vec()).map(Some);
        };
        let parts = || (0..positions.len()).filter(|part| *part != time_part);
        let tracker = self.tracker(shared, parts().map(|part| positions[part]).collect(), positions[time_part]);
        let (times, ceiling) = (numbers_of_times(&values[time_part])?, tracker.ceiling());
        if times.values().iter().all(|time| *time > ceiling) {
            return Ok(None);
        }
        let series = parts().map(|part| (&values[part], &schema.columns[positions[part]].sql_type));
        let late = tracker.late_rows(&fingerprints(series, times.len())?, times.values());
        if late.is_empty() {
            return Ok(None);
        }
        let values = take_arrays(values, &UInt32Array::from(late), None)?;
        SoughtKeys::try_new(&schema, positions, Some(time_part), values).map(Some)
    }

    /// Every batch that a primary appends must pass here, whether or not its keys were checked.
    pub(super) fn note_newest_times(&mut self, rows: &RecordBatch) {
        self.drop_stale_trackers();
        self.tracked_keys.retain(|key| {
            let (series, times) =
                (fingerprints_at(rows, &self.schema, &key.series), numbers_of_times(rows.column(key.time)));
            // A tracker that misses rows would be wrong. Its successor starts above them.
            let (Ok(series), Ok(times)) = (series, times) else { return false };
            key.tracker.note(&series, times.values());
            true
        });
    }

    /// The rows in memory, those that are being flushed first.
    pub(super) fn contents(&self) -> impl Iterator<Item = &MemtableContents> {
        self.frozen.iter().map(|frozen| &*frozen.contents).chain([self.memtable.contents()])
    }

    fn drop_stale_trackers(&mut self) {
        self.tracked_keys.retain(|key| key.valid_in == (self.replica.epoch(), self.schema.version));
    }

    fn tracker(&mut self, shared: &Rc<NewestTimes>, series: Vec<usize>, time: usize) -> &SeriesTracker {
        self.drop_stale_trackers();
        let at = self.tracked_keys.iter().position(|key| key.series == series).unwrap_or_else(|| {
            let (valid_in, tracker) =
                ((self.replica.epoch(), self.schema.version), shared.track(self.newest_time(time)));
            self.tracked_keys.push(TrackedKey { valid_in, series, time, tracker });
            self.tracked_keys.len() - 1
        });
        &self.tracked_keys[at].tracker
    }

    /// A time that no row exceeds, whether committed, undecided or pending.
    fn newest_time(&self, position: usize) -> i64 {
        let segments = self.segments.iter().filter(|_| !is_planted(EngineBug::StoredTimesForgotten));
        let stored = segments.map(|segment| segment.stored.time.map_or(i64::MAX, |(_, max)| max));
        let pending = self.pending.batches().map(|(_, rows)| {
            let times = rows.and_then(|rows| numbers_of_times(rows.column(position)).ok());
            times.map_or(i64::MAX, |times| max(&times).unwrap_or(i64::MIN))
        });
        stored.chain(pending).chain(self.contents().map(|rows| rows.time_max(position))).fold(i64::MIN, i64::max)
    }
}
