//! The newest rows of all series lie scattered over a row group, and each costs a whole block to decode. So they are
//! cached as its *tail*. A dashboard's window moves forward, and stays within the tail of its first query.

use std::rc::Rc;

use arrow::array::{ArrayRef, AsArray, BooleanArray};
use arrow::buffer::BooleanBuffer;
use arrow::compute::filter;
use arrow::datatypes::Int64Type;
use meridian_proto::rows::bits_of;
use meridian_proto::schema::Column;

use super::cache::RowGroupTail;
use super::ranges::RowRanges;
use super::row_group::{LoadedColumns, RowGroupScan};
use super::runs::integers;
use crate::disk::DiskFile;
use crate::error::{EngineError, flaw};
use crate::pace::breathe;

/// Rows that a tail may be expected to have of each series. 10,000 series x 32 rows x 4 columns x 8 bytes = 10 MiB.
const SERIES_ROWS_MAX: f64 = 32.0;
/// Part of a row group that a tail may cover. More rows are decoded at little more than their own cost.
const SHARE_MAX: f64 = 0.25;

impl<F: DiskFile> RowGroupScan<'_, F> {
    /// Exactly those of the `wanted` rows whose times lie in a range with both ends; `None` if no tail covers it.
    pub(super) async fn rows_in_tail(
        &self,
        time: &Column,
        (low, high): (i64, i64),
        wanted: &RowRanges,
        loaded: &mut LoadedColumns,
    ) -> Result<Option<RowRanges>, EngineError> {
        let share =
            self.share_since(low).filter(|share| *share <= SHARE_MAX && self.reader.time_column() == Some(time.id));
        let Some(share) = share else { return Ok(None) };
        let mut tail = self.cache.tail(self.reader, self.row_group).filter(|tail| tail.since <= low);
        if tail.is_none() && wanted.count() * 2 >= self.row_count() && self.is_scattered(share, loaded).await? {
            tail = self.read_tail(time, low, loaded).await?;
        }
        Ok(tail.and_then(|tail| Some(tail.rows.keep(&times_within(tail.column(time)?, low, high)?).and(wanted))))
    }

    /// The columns of some rows, from the tail if it has them.
    pub(super) async fn read_rows(
        &self,
        columns: &[Column],
        rows: &RowRanges,
        loaded: &mut LoadedColumns,
    ) -> Result<Vec<ArrayRef>, EngineError> {
        let tail = (!rows.is_empty()).then(|| self.cache.tail(self.reader, self.row_group)).flatten();
        if let Some(mut tail) = tail.filter(|tail| tail.rows.and(rows) == *rows) {
            // The whole tail costs as much as the rows of most of its series.
            if rows.as_slice().len() * 2 >= tail.rows.as_slice().len() {
                self.widen_tail(&mut tail, columns, loaded).await?;
            }
            if let Some(arrays) = columns.iter().map(|column| tail.column(column)).collect::<Option<Vec<_>>>() {
                let wanted = BooleanArray::new(tail.rows.bits_of(rows), None);
                return arrays.into_iter().map(|array| filter(array, &wanted).map_err(flaw)).collect();
            }
        }
        self.decode_rows(columns, rows, loaded).await
    }

    /// The part of the row group's range of times from `low` on.
    fn share_since(&self, low: i64) -> Option<f64> {
        let (min, max) = self.reader.row_group(self.row_group).time.filter(|(min, max)| *min < low && low <= *max)?;
        Some(max.abs_diff(low) as f64 / max.abs_diff(min) as f64)
    }

    async fn is_scattered(&self, share: f64, loaded: &mut LoadedColumns) -> Result<bool, EngineError> {
        if self.segment_by().is_none_or(|columns| columns.is_empty()) {
            return Ok(false);
        }
        // The directory may load whole columns, which must not pass for those of the caller's rows.
        let mut whole = LoadedColumns::default();
        let series = self.runs(&mut whole).await?.len();
        loaded.bytes_read += whole.bytes_read;
        Ok(share * self.row_count() as f64 <= SERIES_ROWS_MAX * series as f64)
    }

    async fn read_tail(
        &self,
        time: &Column,
        since: i64,
        loaded: &mut LoadedColumns,
    ) -> Result<Option<Rc<RowGroupTail>>, EngineError> {
        let near = self.blocks_in_time((since, i64::MAX)).await?.unwrap_or_else(|| RowRanges::all(self.row_count()));
        let times = self.decode_rows(std::slice::from_ref(time), &near, loaded).await?.remove(0);
        let Some(is_new) = times_within(&times, since, i64::MAX) else { return Ok(None) };
        let rows = near.keep(&is_new);
        let times = filter(&times, &BooleanArray::new(is_new, None)).map_err(flaw)?;
        let tail = Rc::new(RowGroupTail { since, rows, columns: vec![(time.id, times)] });
        // One very old row makes all others look new.
        if tail.rows.count() * 2 <= self.row_count() {
            self.cache.put_tail(self.reader, self.row_group, &tail);
        }
        Ok(Some(tail))
    }

    async fn widen_tail(
        &self,
        tail: &mut Rc<RowGroupTail>,
        columns: &[Column],
        loaded: &mut LoadedColumns,
    ) -> Result<(), EngineError> {
        let missing: Vec<Column> = columns.iter().filter(|column| tail.column(column).is_none()).cloned().collect();
        if !missing.is_empty() {
            let arrays = self.decode_rows(&missing, &tail.rows, loaded).await?;
            Rc::make_mut(tail).columns.extend(missing.iter().map(|column| column.id).zip(arrays));
            self.cache.put_tail(self.reader, self.row_group, tail);
        }
        Ok(())
    }

    async fn decode_rows(
        &self,
        columns: &[Column],
        rows: &RowRanges,
        loaded: &mut LoadedColumns,
    ) -> Result<Vec<ArrayRef>, EngineError> {
        let read = self.reader.read_columns(self.row_group, columns, rows.as_slice(), &breathe).await?;
        loaded.bytes_read += read.bytes_read;
        Ok(read.arrays)
    }
}

/// `None` if a time is NULL.
fn times_within(times: &ArrayRef, low: i64, high: i64) -> Option<BooleanBuffer> {
    Some(bits_of(integers(times)?.as_primitive::<Int64Type>().values(), |time| (low <= time) & (time <= high)))
}
