//! Whole rows of a table, the hashes by which tombstones and locks identify them, and the key that ties the versions of
//! one row together.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::compute::filter_record_batch;
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::Constraint;
use meridian_proto::key_hash::key_hashes;
use meridian_proto::row_hash::row_hashes;
use meridian_proto::sqlstate::INTERNAL_ERROR;

pub fn whole_rows(table: &Table, columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch, SqlError> {
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    Ok(RecordBatch::try_new_with_options(table.schema.arrow(), columns, &options)?)
}

pub fn hashes_of_rows(table: &Table, batch: &RecordBatch) -> Result<Vec<u128>, SqlError> {
    row_hashes(&table.schema.columns, batch.columns(), batch.num_rows())
        .map_err(|error| SqlError::new(INTERNAL_ERROR, error.to_string()))
}

/// Hashes of some columns of rows. A position beyond the table's columns stands for the whole row.
pub(crate) fn hashes_of_columns(table: &Table, rows: &RecordBatch, positions: &[usize]) -> Result<Vec<u128>, SqlError> {
    if positions.iter().any(|position| *position >= table.schema.columns.len()) {
        return hashes_of_rows(table, rows);
    }

    let columns: Vec<_> = positions.iter().map(|position| table.schema.columns[*position].clone()).collect();
    let values: Vec<_> = positions.iter().map(|position| Arc::clone(rows.column(*position))).collect();
    row_hashes(&columns, &values, rows.num_rows()).map_err(|error| SqlError::new(INTERNAL_ERROR, error.to_string()))
}

/// The key by which a changed row is followed: the primary key, or else the first unique key of plain columns. Data
/// nodes choose the same one for the rows that they take out of a portion (R20).
pub(crate) fn identity_key(table: &Table) -> Option<&Constraint> {
    let is_plain = |constraint: &&Constraint| constraint.key().is_some_and(|key| key.is_plain());
    table.primary_key().or_else(|| table.constraints.iter().find(is_plain))
}

/// Positions of the columns of that key; empty without one.
pub(crate) fn identity_positions(table: &Table) -> Vec<usize> {
    let columns = identity_key(table).into_iter().flat_map(|constraint| &constraint.columns);
    columns.filter_map(|id| table.schema.position_of(*id)).collect()
}

/// The hash of that key for each row, whose first columns are the table's. `None` for a row with a NULL in it. In a
/// table without such a key, a row is known by its values (R60).
pub(crate) fn identities_of_rows(table: &Table, rows: &RecordBatch) -> Result<Vec<Option<u128>>, SqlError> {
    if identity_key(table).is_none() {
        return Ok(hashes_of_rows(table, rows)?.into_iter().map(Some).collect());
    }

    let columns: Vec<_> = identity_positions(table).into_iter().map(|at| Arc::clone(rows.column(at))).collect();
    identities_of_keys(table, &columns, rows.num_rows())
}

/// Like [`identities_of_rows`], for just the key's columns.
pub(crate) fn identities_of_keys(
    table: &Table,
    columns: &[ArrayRef],
    row_count: usize,
) -> Result<Vec<Option<u128>>, SqlError> {
    let Some(constraint) = identity_key(table) else { return Ok(vec![None; row_count]) };

    let types = identity_positions(table).into_iter().map(|at| &table.schema.columns[at].sql_type);
    let parts: Vec<_> = columns.iter().cloned().zip(types).collect();
    let nulls_equal = constraint.key().is_some_and(|key| key.nulls_equal);
    Ok(key_hashes(&parts, nulls_equal, constraint.oid.into())?)
}

/// Selects either the rows whose hashes are in a set, or all other rows.
pub(crate) fn select_rows(
    table: &Table,
    rows: &RecordBatch,
    hashes: &HashSet<u128>,
    is_in: bool,
) -> Result<RecordBatch, SqlError> {
    let is_selected = hashes_of_rows(table, rows)?.into_iter().map(|hash| Some(hashes.contains(&hash) == is_in));
    Ok(filter_record_batch(rows, &is_selected.collect())?)
}
