//! WITH CHECK OPTION. Rows are checked as they are written, after their defaults and BEFORE triggers.

use std::sync::Arc;

use arrow::array::RecordBatch;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::statement::ViewCheck;
use meridian_planner_logical::spool::in_memory;
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::WITH_CHECK_OPTION_VIOLATION;

use super::executor::WriteExecutor;
use super::write_context::WriteContext;
use crate::parts::rows::RowMaker;

impl WriteExecutor<'_> {
    pub(super) async fn check_views(
        &self,
        checks: &[ViewCheck],
        table: &Arc<Table>,
        rows: &RecordBatch,
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        if rows.num_rows() == 0 {
            return Ok(());
        }

        for ViewCheck { view, violations } in checks {
            let planned = Box::pin(self.plan_output(violations, &context.with_input(in_memory(rows)?))).await?;
            let hidden = self.read_all_rows(planned.plan, context.cancel).await?;
            self.reject_hidden(view, table, &hidden, context)?;
        }
        Ok(())
    }

    /// Fails if there are new rows that a view would not show.
    pub(super) fn reject_hidden(
        &self,
        view: &str,
        table: &Arc<Table>,
        hidden: &RecordBatch,
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        if hidden.num_rows() == 0 {
            return Ok(());
        }

        let maker =
            RowMaker::new(Arc::clone(table), (0..table.schema.columns.len()).collect(), &self.planning_in(context))?;
        let message = format!("new row violates check option for view \"{view}\"");
        Err(SqlError::new(WITH_CHECK_OPTION_VIOLATION, message).with_detail(maker.describe_row(hidden.columns(), 0)))
    }
}
