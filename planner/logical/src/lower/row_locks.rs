//! FOR UPDATE within a plan. The subquery locks the rows that reach its limit, as PostgreSQL's LockRows does.
//! A correlated one is a subplan for each outer row.

use std::sync::Arc;

use datafusion::logical_expr::{LogicalPlan, LogicalPlanBuilder, ScalarUDF};
use meridian_planner_binder::tree::{BoundQuery, LockPace};

use super::{LoweredExpr, QueryLowering, Result, filtered};
use crate::rules::sorted_inputs::ALL_ROWS;
use crate::subplan::RowLockCall;

impl QueryLowering<'_> {
    /// `plan` has the query's sorted rows, with all columns of its relations.
    pub(super) fn lock_rows(&mut self, plan: LogicalPlan, query: &BoundQuery) -> Result<LogicalPlan> {
        let Some(lock) = query.inline_lock.as_ref().filter(|lock| !lock.tables.is_empty()) else { return Ok(plan) };
        let width: usize = lock.tables.iter().map(|locked| locked.table.schema.columns.len()).sum();
        let mut columns = Vec::with_capacity(width);
        for target in &query.targets[query.targets.len() - width..] {
            let value = self.value(target)?;
            columns.push(self.written_out(value, &target.field(""))?.0.expr);
        }
        self.has_row_locks = true;
        self.locks_single_rows |= lock.pace == LockPace::SingleRows;
        let runner = self.subplan_context(&plan)?.runner;
        runner.expect_row_locks();
        let call = ScalarUDF::from(RowLockCall::new(Arc::clone(lock), runner)).call(columns);
        // No rule moves a condition below a limit.
        let rows = LogicalPlanBuilder::from(plan).limit(0, Some(ALL_ROWS))?.build()?;
        filtered(
            rows,
            if lock.pace == LockPace::Batches { call } else { self.on_single_rows(LoweredExpr::flag(call))?.expr },
        )
    }

    /// Whether a lowered subquery has a correlated lock at any level.
    pub(super) fn locks_rows(&self, query: &BoundQuery) -> bool {
        let mut locks = false;
        if self.has_row_locks {
            query.visit(&mut |level| locks |= level.inline_lock.iter().any(|lock| lock.pace == LockPace::Correlated));
        }
        locks
    }
}
