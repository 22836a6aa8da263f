//! Rows that the earlier parts of a statement have replaced. All parts read one snapshot, so a later part still finds
//! such a row. Replacing it again would leave two new rows for one.

use std::collections::HashMap;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use meridian_planner_base::error::SqlError;
use meridian_proto::TableId;
use meridian_proto::catalog::Table;
use meridian_proto::key_hash::Prehashed;
use meridian_proto::sqlstate::TRIGGERED_DATA_CHANGE_VIOLATION;

use crate::dml::update_delete::hashes_of_rows;

/// The hashes of the rows, each with whether the action of a foreign key has updated the row.
#[derive(Clone, Default)]
pub(crate) struct Replaced(HashMap<TableId, HashMap<u128, bool, Prehashed>>);

impl Replaced {
    pub(super) fn note(&mut self, table: &Table, rows: &RecordBatch, is_repointed: bool) -> Result<(), SqlError> {
        self.0
            .entry(table.id)
            .or_default()
            .extend(hashes_of_rows(table, rows)?.into_iter().map(|hash| (hash, is_repointed)));
        Ok(())
    }

    /// Which rows are not replaced yet. Of two changes of a row only one takes place, as in PostgreSQL. The action of a
    /// foreign key would come on top of the change there, so such a row fails the statement.
    pub fn untouched(&self, table: &Table, rows: &RecordBatch) -> Result<BooleanArray, SqlError> {
        let replaced = self.0.get(&table.id);
        let is_untouched = |hash: u128| match replaced.and_then(|replaced| replaced.get(&hash)) {
            Some(true) => Err(SqlError::new(
                TRIGGERED_DATA_CHANGE_VIOLATION,
                "a row was already modified by an operation triggered by the current command",
            )
            .with_hint("Use separate statements.")),
            found => Ok(Some(found.is_none())),
        };
        hashes_of_rows(table, rows)?.into_iter().map(is_untouched).collect()
    }

    /// The rows that are not replaced yet. Their first columns are the table's.
    pub fn skip(&self, table: &Table, rows: &RecordBatch) -> Result<RecordBatch, SqlError> {
        Ok(filter_record_batch(rows, &self.untouched(table, rows)?)?)
    }
}
