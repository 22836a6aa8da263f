//! The locks of tables that a write reaches through foreign keys (R32).

use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::table_lock::LockMode;

use super::ConstraintChecker;
use crate::parts::table_definitions::{changed, is_defined_alike, is_shared};
use meridian_planner_base::row_streams::cancellable;

impl ConstraintChecker {
    /// Locks a table to which a foreign key has led the statement.
    ///
    /// # Errors
    /// 40001 if the statement would write to the table by an outdated definition. It then runs again.
    pub(crate) async fn lock_related(&self, table: &Table, writes: bool) -> Result<(), SqlError> {
        let locks = self.node.table_locks();
        let pid = self.environment.pid;
        let mode = if writes { LockMode::RowExclusive } else { LockMode::RowShare };
        if !is_shared(&self.catalog.view, table.id) || locks.holds(pid, table.id, mode) {
            return Ok(());
        }
        cancellable(&self.cancel, locks.take(pid, table.id, mode, self.wait)).await?;
        if writes && !is_defined_alike(&self.catalog.view, &self.node.cluster().catalog.current(), table.id) {
            return Err(changed(table));
        }
        Ok(())
    }
}
