//! A row group that is not sorted by the scan's order. Each portion of its rows, as large as memory allows, takes
//! another read of the row group. This is slow for a large row group, but takes no more memory than any other source.

use std::rc::Rc;

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use meridian_proto::Rejection;

use super::super::open_row_group::OpenRowGroup;
use super::super::stream::rows as flaw;
use super::part::ScannedChunk;
use super::stretch::{SortKeyBytes, SortedStretch};
use super::{LOAD_ROWS_MAX, SortedContext};
use crate::disk::Disk;
use crate::order::sorted_rows;

pub(super) struct UnsortedSource<D: Disk> {
    part: Rc<ScannedChunk<D>>,
    row_group: OpenRowGroup<D>,
    /// Number of rows that were returned.
    rows: usize,
    last: SortKeyBytes,
    is_at_end: bool,
}

impl<D: Disk> UnsortedSource<D> {
    pub fn new(part: Rc<ScannedChunk<D>>, row_group: OpenRowGroup<D>) -> Self {
        Self { part, row_group, rows: 0, last: SortKeyBytes::default(), is_at_end: false }
    }

    pub fn bound(&self) -> Option<SortKeyBytes> {
        (!self.is_at_end).then(|| self.last.clone())
    }

    pub async fn read_on(&mut self, reading: &mut SortedContext<D>) -> Result<Vec<SortedStretch>, Rejection> {
        let rows_wanted = reading.rows_wanted().await?.min(LOAD_ROWS_MAX);
        let scan = self.part.scan_of(&self.row_group, &reading.cache);
        let found = scan.rows(&self.part.columns, &reading.predicates).await?;
        reading.statistics.bytes_read += found.bytes_read;
        reading.statistics.rows_scanned += found.rows as u64;
        let end = found.rows.min(self.rows + rows_wanted);
        self.is_at_end = end == found.rows;
        if self.rows == end {
            return Ok(Vec::new());
        }
        let batch = RecordBatch::try_new(reading.projected.clone(), found.columns).map_err(flaw)?;
        let keys = &reading.sorted_by.keys;
        // Each read gives the same rows in the same order, so that `self.rows` stays a valid position.
        let order = sorted_rows(&[keys.of(&batch).await.map_err(flaw)?], &[batch.num_rows()]).await;
        let rows = UInt32Array::from_iter_values(order[self.rows..end].iter().map(|(_, row)| *row));
        let batch = take_record_batch(&batch, &rows).map_err(flaw)?;
        self.rows = end;
        let all = 0..batch.num_rows();
        let stretches = SortedStretch::of(batch, &[all], keys).map_err(flaw)?;
        if let Some(last) = stretches.last() {
            self.last = last.last_key().clone();
        }
        Ok(stretches)
    }
}
