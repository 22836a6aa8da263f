//! A scan below a top-N. It reads the sources nearest to the wanted end of time first, and skips those beyond the
//! plan's current cutoff. Each row within the last cutoff is returned exactly once.

use std::collections::BTreeMap;
use std::rc::Rc;

use arrow::array::RecordBatch;
use arrow::compute::{max, min};
use meridian_proto::row_hash::numbers_of_times;
use meridian_proto::{Rejection, SqlType};

use super::{ScanStream, rows};
use crate::disk::Disk;
use crate::replica::ANY_TIME;
use crate::scan::{ValueBound, ZoneValue};
use crate::shard::live_segment::LiveSegment;
use crate::shard::open_row_group::OpenRowGroup;

/// Rows of a batch in memory that are returned at a time.
const SLICE_ROWS: usize = 2048;
/// Rows that the first read of a row group aims at. Most limits are smaller, and the cutoff then excludes the rest.
const PROBE_ROWS: usize = 512;

/// A range of times with both ends.
type Times = (i64, i64);

pub(super) struct TopScan<D: Disk> {
    /// Position of the time column in the table's schema, and among the columns that are read.
    time: (usize, usize),
    is_descending: bool,
    /// The sources with their ranges of times, by distance from the wanted end and then by arrival.
    sources: BTreeMap<(i64, usize), (Times, TopSource<D>)>,
    added: usize,
    cutoff: Option<ValueBound>,
    has_probed: bool,
}

enum TopSource<D: Disk> {
    Segment(Rc<LiveSegment<D::File>>),
    RowGroup(OpenRowGroup<D>),
    /// Only those rows of a row group that lie in the source's range.
    Remainder(OpenRowGroup<D>),
    Memory(RecordBatch),
}

impl<D: Disk> ScanStream<D> {
    /// Reads for a sort by this column with a limit. Only the time column, without NULLs, changes the order of reading.
    #[must_use]
    pub fn for_top(mut self, column: usize, is_descending: bool) -> Self {
        let is_time =
            |place: &usize| Some(self.columns[*place].id) == self.tombstones.time && self.columns[*place].not_null;
        let Some(place) = self.positions.iter().position(|read| *read == column).filter(is_time) else { return self };
        // A bound on uuids cannot be written as numbers.
        let has_probed = self.columns[place].sql_type == SqlType::Uuid;
        let mut top = TopScan {
            time: (column, place),
            is_descending,
            sources: BTreeMap::new(),
            added: 0,
            cutoff: None,
            has_probed,
        };
        for segment in self.segments.drain(..) {
            top.add(segment.stored.time, TopSource::Segment(segment));
        }
        Self { top: Some(top), ..self }
    }

    /// Whether [`Self::set_cutoff`] would take effect before the next batch.
    #[must_use]
    pub fn wants_cutoff(&self) -> bool {
        self.top.is_some() && self.ready.is_empty()
    }

    /// Allows a scan for a top-N to skip the rows outside of a bound on the time.
    pub fn set_cutoff(&mut self, cutoff: Option<ValueBound>) {
        if let Some(top) = &mut self.top {
            top.cutoff = cutoff;
        }
    }

    /// Reads the nearest source; false when none is left.
    pub(super) async fn read_top(&mut self) -> Result<bool, Rejection> {
        let Some(mut top) = self.top.take() else { return Ok(false) };
        for visible in self.memory.drain(..).rev() {
            top.add(Some(visible.times), TopSource::Memory(visible.batch));
        }
        let own_bounds = self.bounds.len();
        self.bounds.extend(top.cutoff.clone());
        let Some((times, source)) = self.next_source(&mut top) else { return Ok(false) };
        match source {
            TopSource::Segment(segment) => {
                self.open(segment).await?;
                for group in self.row_groups.drain(..) {
                    top.add(group.reader.row_group(group.row_group).time, TopSource::RowGroup(group));
                }
            }
            TopSource::RowGroup(group) => {
                let probe = top.probe(times, group.reader.row_group(group.row_group).rows);
                self.bounds.extend(probe.map(|[near, _]| top.bound(near)));
                self.read_row_group(&group).await?;
                if let Some([_, far]) = probe {
                    top.add(Some(far), TopSource::Remainder(group));
                }
            }
            TopSource::Remainder(group) => {
                self.bounds.push(top.bound(times));
                self.read_row_group(&group).await?;
            }
            TopSource::Memory(batch) if batch.num_rows() > SLICE_ROWS => top.add_slices(&batch)?,
            TopSource::Memory(batch) => self.add_from_memory(batch),
        }
        self.bounds.truncate(own_bounds);
        self.top = Some(top);
        Ok(true)
    }

    fn next_source(&mut self, top: &mut TopScan<D>) -> Option<(Times, TopSource<D>)> {
        loop {
            let (_, (times, source)) = top.sources.pop_first()?;
            if !self.bounds.iter().any(|bound| bound.column == top.time.0 && bound.excludes_times(times)) {
                return Some((times, source));
            }
            self.statistics.segments_pruned += u64::from(matches!(source, TopSource::Segment(_)));
            self.statistics.row_groups_pruned += u64::from(matches!(source, TopSource::RowGroup(_)));
        }
    }
}

impl<D: Disk> TopScan<D> {
    fn add(&mut self, times: Option<Times>, source: TopSource<D>) {
        let times = times.unwrap_or(ANY_TIME);
        self.added += 1;
        self.sources.insert((if self.is_descending { !times.1 } else { times.0 }, self.added), (times, source));
    }

    fn add_slices(&mut self, whole: &RecordBatch) -> Result<(), Rejection> {
        let count = whole.num_rows();
        for start in (0..count).step_by(SLICE_ROWS) {
            let batch = whole.slice(start, SLICE_ROWS.min(count - start));
            let times = numbers_of_times(batch.column(self.time.1)).map_err(rows)?;
            self.add(min(&times).zip(max(&times)), TopSource::Memory(batch));
        }
        Ok(())
    }

    /// Splits the times of the first large row group into a short range at the wanted end, and the rest.
    fn probe(&mut self, (low, high): Times, row_count: usize) -> Option<[Times; 2]> {
        let parts = (row_count / PROBE_ROWS) as i64;
        let width = high.checked_sub(low).filter(|span| *span > 0 && parts > 1 && !self.has_probed)? / parts;
        self.has_probed = true;
        Some(match self.is_descending {
            true => [(high - width, high), (low, high - width - 1)],
            false => [(low, low + width), (low + width + 1, high)],
        })
    }

    fn bound(&self, (low, high): Times) -> ValueBound {
        ValueBound { column: self.time.0, min: Some(ZoneValue::Int(low)), max: Some(ZoneValue::Int(high)) }
    }
}
