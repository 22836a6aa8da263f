//! An UPDATE or DELETE of exactly the rows that its subquery locks. It takes them from the lock, and so runs as a
//! statement without parts.

use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_binder::statement::{BoundOperation, BoundStatement, LockedChange};
use meridian_planner_logical::spool::in_memory;
use meridian_proto::sqlstate::CARDINALITY_VIOLATION;

use super::executor::WriteExecutor;
use super::write_context::WriteContext;
use crate::statement_snapshot::StatementSnapshot;

impl WriteExecutor<'_> {
    pub(super) async fn change_locked_rows(
        &mut self,
        statement: &BoundStatement,
        change: &LockedChange,
        context: &WriteContext<'_>,
        mut snapshot: StatementSnapshot,
    ) -> Result<StatementOutcome, SqlError> {
        let BoundOperation::Lock(lock) = &statement.parts[change.part].operation else {
            unreachable!("a locked change names the part of its lock")
        };
        // Without a transaction, the locks would end before the change begins.
        self.host.require_transaction()?;

        let locked = Box::pin(self.lock_query(lock, &snapshot, context)).await?;
        if change.needs_single_row && locked.rows.num_rows() > 1 {
            let message = "more than one row returned by a subquery used as an expression";
            return Err(SqlError::new(CARDINALITY_VIOLATION, message));
        }

        // R20: the tombstones must see the newest versions. Rows with a primary key have no later duplicates.
        snapshot.ts = locked.seen_at;
        let context = context.with_input(in_memory(&locked.rows.project(&change.columns)?)?);
        self.run_operation(&change.operation, None, &context, snapshot).await
    }
}
