//! The stored rows behind the result of a cursor with FOR UPDATE or FOR SHARE, which WHERE CURRENT OF changes.

use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::execution::memory_pool::MemoryReservation;
use meridian_planner_base::error::SqlError;
use meridian_proto::TableId;
use meridian_proto::catalog::Table;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::INVALID_CURSOR_STATE;

/// Passes the locked rows of a query to the cursor that is being opened for it.
#[derive(Default)]
pub(crate) struct CursorLocks {
    pub are_wanted: bool,
    pub rows: Option<Arc<LockedRows>>,
}

pub(crate) struct LockedRows {
    /// Each locked table, with one row for each row of the result.
    pub tables: Vec<(Arc<Table>, RecordBatch)>,
    pub _memory: MemoryReservation,
}

/// The result of a change through a cursor.
#[derive(Clone)]
pub(crate) struct RowVersion {
    /// The place among the session's cursors, by which a rollback finds the version.
    pub number: u64,
    /// The row's index in the cursor's result.
    pub index: usize,
    pub table: TableId,
    /// Empty after a DELETE.
    pub row: RecordBatch,
}

impl CursorLocks {
    pub(crate) fn wanted_if(are_wanted: bool) -> Self {
        Self { are_wanted, rows: None }
    }
}

impl LockedRows {
    pub(crate) fn of_table(&self, cursor: &str, table: &Table) -> Result<&RecordBatch, SqlError> {
        let mut found = self.tables.iter().filter(|(locked, _)| locked.id == table.id);
        match (found.next(), found.next()) {
            (Some((locked, rows)), None) if locked.schema.columns == table.schema.columns => Ok(rows),
            _ if table.schema.columns.iter().any(Column::is_hidden) => Err(altered()),
            (Some(_), None) => Err(altered()),
            _ => {
                let message = format!("cursor \"{cursor}\" does not lock table \"{}\" exactly once", table.name);
                Err(SqlError::new(INVALID_CURSOR_STATE, message))
            }
        }
    }
}

fn altered() -> SqlError {
    SqlError::unsupported("WHERE CURRENT OF is not supported after the transaction has changed the table's columns")
}
