//! Gathers a query's first rows for a period that has no chunk yet. A query returns small batches, and the first one
//! alone would create an undivided chunk before the load of the period can be judged (R67).

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::error::ArrowError;
use meridian_proto::catalog::Table;
use meridian_proto::rows::batch_bytes;

use crate::transaction::undivided_period;
use crate::view::CatalogView;

/// Rows that come in the order of their series show enough different keys only after this many.
const ROWS_MAX: usize = 1 << 16;
const BYTES_MAX: usize = 8 << 20;

#[derive(Default)]
pub struct FirstRows {
    batches: Vec<RecordBatch>,
    row_count: usize,
    bytes: usize,
}

impl FirstRows {
    /// Takes the next batch of whole rows, and returns the rows that are to be written now.
    pub fn push(
        &mut self,
        table: &Table,
        view: &CatalogView,
        batch: RecordBatch,
    ) -> Result<Option<RecordBatch>, ArrowError> {
        if self.batches.is_empty() && !begins_undivided_period(table, view, &batch) {
            return Ok(Some(batch));
        }

        self.row_count += batch.num_rows();
        self.bytes += batch_bytes(&batch);
        self.batches.push(batch);
        if self.row_count < ROWS_MAX && self.bytes < BYTES_MAX { Ok(None) } else { self.take() }
    }

    pub fn take(&mut self) -> Result<Option<RecordBatch>, ArrowError> {
        let batches = std::mem::take(self).batches;
        batches.first().map(|first| concat_batches(first.schema_ref(), &batches)).transpose()
    }
}

fn begins_undivided_period(table: &Table, view: &CatalogView, batch: &RecordBatch) -> bool {
    undivided_period(table, batch, view).is_some_and(|range| view.chunks_of_period(table, range.start).next().is_none())
}
