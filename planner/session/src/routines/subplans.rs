//! Runs the subplans of a session's statements.

use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use arrow::array::RecordBatch;
use datafusion::execution::SessionState;
use datafusion::execution::memory_pool::MemoryPool;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::execute_stream;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::canceled;
use meridian_planner_base::outcome::RowStream;
use meridian_planner_base::supervision::{PlanningLimits, block_on};
use meridian_planner_binder::tree::InlineLock;
use meridian_planner_logical::subplan::SubplanRunner;
use meridian_planner_physical::joins::{JoinStageOptions, prepare};
use meridian_planner_physical::strings::stored_strings;
use meridian_planner_physical::table::analyze_tables;
use meridian_planner_plpgsql::executor::with_stack;
use meridian_proto::sqlstate::INSUFFICIENT_RESOURCES;
use tokio::sync::SemaphorePermit;

use super::host::BLOCKING_CALLS;
use crate::plan_cache::has_join;
use crate::session::SessionHost;
use crate::stream::cancellable;

thread_local! {
    static IS_BLOCKED: Cell<bool> = const { Cell::new(false) };
}

/// The permit of a thread that waits for a subplan. Nested subplans on that thread need no further one.
struct BlockedThread {
    _permit: SemaphorePermit<'static>,
}

impl SubplanRunner for SessionHost {
    fn base_state(&self) -> &SessionState {
        &self.gateway.base
    }

    fn memory_pool(&self) -> &Arc<dyn MemoryPool> {
        &self.gateway.runtime.memory_pool
    }

    fn start<'a>(
        &'a self,
        plan: &'a LogicalPlan,
        environment: &'a StatementEnvironment,
    ) -> BoxFuture<'a, Result<RowStream, SqlError>> {
        let options = JoinStageOptions::new(&environment.settings(), &self.caller().cancel);
        // A subplan may run once for each outer row, and each run would pay the fixed cost of a shuffle.
        let options = JoinStageOptions { shuffle_threshold: None, ..options };
        let mut state = self.base_state().clone();
        // An exchange would move nested subplans to further threads.
        state.config_mut().options_mut().execution.target_partitions = 1;
        Box::pin(async move {
            if has_join(plan)? {
                analyze_tables(plan).await?;
            }
            let plan = prepare(state.query_planner().create_physical_plan(plan, &state).await?, options)?;
            let tasks = self.gateway.tasks_for(stored_strings(plan.as_ref()));
            Ok(execute_stream(plan, tasks)?.map_err(SqlError::from).boxed())
        })
    }

    fn expect_row_locks(&self) {
        self.expects_writes.store(true, Ordering::Relaxed);
    }

    fn lock_row(&self, lock: &InlineLock, row: RecordBatch) -> Result<bool, SqlError> {
        let caller = self.caller().clone();
        let misplaced = || SqlError::unsupported("FOR UPDATE of a correlated subquery is not supported in this clause");
        let borrower = caller.borrower.upgrade().ok_or_else(misplaced)?;
        let mut is_locked = false;
        self.block_on(Box::pin(async {
            let mut session = borrower.lock().await;
            is_locked =
                session.as_mut().ok_or_else(canceled)?.write_executor().lock_inline(lock, row, &caller.cancel).await?;
            Ok::<_, SqlError>(())
        }))?;
        Ok(is_locked)
    }

    fn block_on(&self, work: BoxFuture<'_, Result<(), SqlError>>) -> Result<(), SqlError> {
        let _blocked = (!IS_BLOCKED.get()).then(BlockedThread::try_new).transpose()?;
        let (cancel, pool) = (self.caller().cancel.clone(), Arc::clone(&self.gateway.runtime.memory_pool));
        let limits = PlanningLimits { cancel: cancel.clone(), deadline: None, pool };
        block_on(limits.run(pin!(cancellable(&cancel, with_stack(work)))))?
    }
}

impl BlockedThread {
    fn try_new() -> Result<Self, SqlError> {
        let crowded = |_| SqlError::new(INSUFFICIENT_RESOURCES, "too many subqueries are running at once");
        let permit = BLOCKING_CALLS.try_acquire().map_err(crowded)?;
        IS_BLOCKED.set(true);
        Ok(Self { _permit: permit })
    }
}

impl Drop for BlockedThread {
    fn drop(&mut self) {
        IS_BLOCKED.set(false);
    }
}
