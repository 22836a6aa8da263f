//! A DELETE of many rows by a range of time. Each chunk gets one tombstone for the range, and no row is read, hashed or
//! locked (R85). Whenever another transaction is in the way, the statement deletes row by row instead.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::row_streams::cancellable;
use meridian_planner_binder::statement::BoundChange;
use meridian_planner_physical::time_selection::TimeSelection;

use super::pushed::PushedChangePlan;
use crate::executors::executor::WriteExecutor;
use crate::executors::table_writer::commit_own;
use crate::executors::write_context::WriteContext;
use crate::statement_snapshot::StatementSnapshot;

/// Fewest rows that are deleted as a range. Fewer are hashed in a few milliseconds, and keep no other writer waiting.
const RANGE_ROWS_MIN: u64 = 10_000;

impl WriteExecutor<'_> {
    /// Returns the number of deleted rows; `None` if nothing was done.
    pub(super) async fn delete_time_range(
        &mut self,
        change: &BoundChange,
        context: &WriteContext<'_>,
        pushed: &PushedChangePlan,
        snapshot: &StatementSnapshot,
    ) -> Result<Option<u64>, SqlError> {
        if !self.may_delete_range(change) {
            return Ok(None);
        }
        let Some(selection) = TimeSelection::of(&pushed.scan)? else { return Ok(None) };

        let summary = self.read_all_rows(Arc::clone(&selection.summary), context.cancel).await?;
        let Some(selected) = selection.read_summary(&summary, &context.catalog.view)? else { return Ok(None) };
        if selected.row_count < RANGE_ROWS_MIN {
            return Ok(None);
        }

        let mut writes = self.host.begin_writes();
        let deleted = writes.delete_ranges(&change.table, &selected.ranges, snapshot.stamp());
        if !cancellable(context.cancel, Box::pin(deleted)).await? {
            // The locks of whole chunks must be gone before the statement waits for a row.
            Box::pin(writes.abort()).await;
            return Ok(None);
        }

        commit_own(Some(writes)).await?;
        Ok(Some(selected.row_count))
    }

    /// Whole chunks stay locked until the commit, which therefore must follow at once.
    fn may_delete_range(&self, change: &BoundChange) -> bool {
        let is_plain_delete = change.assigned.is_none() && change.returning.is_none();
        let is_alone = !self.is_in_transaction() && self.host.write_state().own_writes.is_none();
        is_plain_delete && is_alone && !self.host.observer().is_measured()
    }
}
