//! The rows of all series in a short range of time lie scattered over a row group, and each costs a whole block to
//! decode. So they are cached as a *window*. A row group has up to two: its *tail*, within which a dashboard's range
//! stays as it moves forward, and the last earlier range that was read.

use std::rc::Rc;

use arrow::array::{ArrayRef, AsArray, BooleanArray};
use arrow::buffer::BooleanBuffer;
use arrow::compute::filter;
use arrow::datatypes::Int64Type;
use meridian_proto::rows::bits_of;
use meridian_proto::schema::Column;

use super::cache::{DecodedWindow, WindowKind};
use super::ranges::RowRanges;
use super::row_group::{LoadedColumns, RowGroupScan};
use super::runs::integers;
use crate::disk::DiskFile;
use crate::error::{EngineError, flaw};
use crate::pace::breathe;

/// Rows that a window may be expected to have of each series. 10,000 series x 32 rows x 4 columns x 8 bytes = 10 MiB.
const SERIES_ROWS_MAX: f64 = 32.0;
/// Part of a row group that a window may cover. More rows are decoded at little more than their own cost.
const SHARE_MAX: f64 = 0.25;

impl<F: DiskFile> RowGroupScan<'_, F> {
    /// Exactly those of the `wanted` rows whose times lie in a range with both ends; `None` if no window covers it.
    pub(super) async fn rows_in_window(
        &self,
        time: &Column,
        (low, high): (i64, i64),
        wanted: &RowRanges,
        loaded: &mut LoadedColumns,
    ) -> Result<Option<RowRanges>, EngineError> {
        if self.reader.time_column() != Some(time.id) || self.small_share((low, high)).is_none() {
            return Ok(None);
        }
        let mut window = self.cached_windows().find(|window| window.times.0 <= low && high <= window.times.1);
        if window.is_none()
            && wanted.count() * 2 >= self.row_count()
            && let Some(times) = self.pick_window((low, high), loaded).await?
        {
            window = self.read_window(time, times, loaded).await?;
        }
        let Some(window) = window else { return Ok(None) };
        let is_within = window.column(time).and_then(|times| times_within(times, (low, high)));
        Ok(is_within.map(|is_within| window.rows.keep(&is_within).and(wanted)))
    }

    /// The columns of some rows, from a window if one has them.
    pub(super) async fn read_rows(
        &self,
        columns: &[Column],
        rows: &RowRanges,
        loaded: &mut LoadedColumns,
    ) -> Result<Vec<ArrayRef>, EngineError> {
        if !rows.is_empty()
            && let Some(mut window) = self.cached_windows().find(|window| window.rows.contains(rows))
        {
            // The whole window costs as much as the rows of most of its series.
            if rows.as_slice().len() * 2 >= window.rows.as_slice().len() {
                self.widen_window(&mut window, columns, loaded).await?;
            }
            if let Some(arrays) = columns.iter().map(|column| window.column(column)).collect::<Option<Vec<_>>>() {
                let wanted = BooleanArray::new(window.rows.bits_of(rows), None);
                return arrays.into_iter().map(|array| filter(array, &wanted).map_err(flaw)).collect();
            }
        }
        self.decode_rows(columns, rows, loaded).await
    }

    fn cached_windows(&self) -> impl Iterator<Item = Rc<DecodedWindow>> {
        let kinds = [WindowKind::Tail, WindowKind::Earlier];
        kinds.into_iter().filter_map(|kind| self.cache.window(self.reader, self.row_group, kind))
    }

    /// The times to cache for a range: up to the row group's end if that is near, else the range alone.
    async fn pick_window(
        &self,
        (low, high): (i64, i64),
        loaded: &mut LoadedColumns,
    ) -> Result<Option<(i64, i64)>, EngineError> {
        // A longer range may contain whole series blocks, whose statistics need no decoding at all.
        let block_us = self.reader.series_block_width_us(self.row_group);
        let cuts_blocks = block_us.is_none_or(|width| high.abs_diff(low).saturating_add(1) < width.unsigned_abs());
        for times in [(low, i64::MAX)].into_iter().chain(cuts_blocks.then_some((low, high))) {
            if let Some(share) = self.small_share(times)
                && self.is_scattered(share, loaded).await?
            {
                return Ok(Some(times));
            }
        }
        Ok(None)
    }

    /// The part of the row group's times that a range covers, unless it is empty or too large for a window.
    fn small_share(&self, (low, high): (i64, i64)) -> Option<f64> {
        let (min, max) = self.reader.row_group(self.row_group).time.filter(|(min, max)| min < max)?;
        let (low, high) = (low.max(min), high.min(max));
        Some(high.abs_diff(low) as f64 / max.abs_diff(min) as f64).filter(|share| low <= high && *share <= SHARE_MAX)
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

    async fn read_window(
        &self,
        time: &Column,
        times: (i64, i64),
        loaded: &mut LoadedColumns,
    ) -> Result<Option<Rc<DecodedWindow>>, EngineError> {
        let near = self.blocks_in_time(times).await?.unwrap_or_else(|| RowRanges::all(self.row_count()));
        let decoded = self.decode_rows(std::slice::from_ref(time), &near, loaded).await?.remove(0);
        let Some(is_within) = times_within(&decoded, times) else { return Ok(None) };
        let rows = near.keep(&is_within);
        let decoded = filter(&decoded, &BooleanArray::new(is_within, None)).map_err(flaw)?;
        let window = Rc::new(DecodedWindow { times, rows, columns: [(time.id, decoded)].into() });
        // One row with a distant time makes the range of all others look short.
        if window.rows.count() * 2 <= self.row_count() {
            self.cache.put_window(self.reader, self.row_group, &window);
        }
        Ok(Some(window))
    }

    async fn widen_window(
        &self,
        window: &mut Rc<DecodedWindow>,
        columns: &[Column],
        loaded: &mut LoadedColumns,
    ) -> Result<(), EngineError> {
        let missing: Vec<Column> = columns.iter().filter(|column| window.column(column).is_none()).cloned().collect();
        if !missing.is_empty() {
            let arrays = self.decode_rows(&missing, &window.rows, loaded).await?;
            Rc::make_mut(window).columns.extend(missing.iter().map(|column| column.id).zip(arrays));
            self.cache.put_window(self.reader, self.row_group, window);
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
fn times_within(times: &ArrayRef, (low, high): (i64, i64)) -> Option<BooleanBuffer> {
    Some(bits_of(integers(times)?.as_primitive::<Int64Type>().values(), |time| (low <= time) & (time <= high)))
}
