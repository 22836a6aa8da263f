//! Whole rows of a table, and the hashes by which tombstones and locks identify them.

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::row_hash::row_hashes;
use meridian_proto::sqlstate::INTERNAL_ERROR;

pub(crate) fn whole_rows(table: &Table, columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch, SqlError> {
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    Ok(RecordBatch::try_new_with_options(table.schema.arrow(), columns, &options)?)
}

pub(crate) fn hashes_of_rows(table: &Table, batch: &RecordBatch) -> Result<Vec<u128>, SqlError> {
    row_hashes(&table.schema.columns, batch.columns(), batch.num_rows())
        .map_err(|error| SqlError::new(INTERNAL_ERROR, error.to_string()))
}
