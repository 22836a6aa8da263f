//! A subplan is a part of a query that is optimized and run by itself, when its rows are first needed. The plan around
//! it sees only a table or a call. So no rule walks into it, and no join makes it run early or again.

mod cache;
mod call;
mod growing;
mod row_lock;
mod table;

use std::fmt;
use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::execution::SessionState;
use datafusion::execution::memory_pool::MemoryPool;
use datafusion::logical_expr::LogicalPlan;
use futures::future::BoxFuture;
use meridian_fragment::TreeWalk;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::RowStream;
use meridian_planner_base::supervision::interruptible;
use meridian_planner_binder::tree::InlineLock;

pub(crate) use self::call::{SubplanCall, SubplanCallOptions};
pub(crate) use self::growing::with_growing_batches;
pub(crate) use self::row_lock::RowLockCall;
pub(crate) use self::table::SubplanTable;
use crate::passes::{SpecialCalls, join_subqueries, optimize};
use crate::serial::{SerialBatching, SerialNode};

/// Runs subplans for the statements of a session.
pub trait SubplanRunner: fmt::Debug + Send + Sync {
    fn base_state(&self) -> &SessionState;

    fn memory_pool(&self) -> &Arc<dyn MemoryPool>;

    /// Starts an optimized plan.
    fn start<'a>(
        &'a self,
        plan: &'a LogicalPlan,
        environment: &'a StatementEnvironment,
    ) -> BoxFuture<'a, Result<RowStream, SqlError>>;

    /// Asks for the statement's transaction while its next plan runs.
    fn expect_row_locks(&self);

    /// Locks the rows of the tables whose columns `row` has. Returns false if SKIP LOCKED passes over them.
    fn lock_row(&self, lock: &InlineLock, row: RecordBatch) -> Result<bool, SqlError>;

    /// Blocks the thread until `work` is done, or its statement must stop.
    fn block_on(&self, work: BoxFuture<'_, Result<(), SqlError>>) -> Result<(), SqlError>;
}

#[derive(Clone)]
pub(crate) struct SubplanContext {
    pub runner: Arc<dyn SubplanRunner>,
    pub environment: Arc<StatementEnvironment>,
    pub calls: SpecialCalls,
}

impl SubplanContext {
    async fn start(&self, plan: LogicalPlan) -> Result<RowStream, SqlError> {
        let base = self.runner.base_state();
        let plan = interruptible(|| join_subqueries(plan, base, &self.environment))?;
        let mut plan = optimize(plan, base, self.calls)?;
        if self.calls.grow_batches {
            plan = with_growing_batches(plan, false)?;
        }
        let plan = with_serial_calls(plan)?;
        self.runner.start(&plan, &self.environment).await
    }
}

/// Keeps nested calls on the thread of their caller. Each partition of each level would block one more.
fn with_serial_calls(plan: LogicalPlan) -> datafusion::common::Result<LogicalPlan> {
    let serial = plan.transform_up(|node| match node.expressions().iter().any(SubplanCall::is_within) {
        true => node.map_children(|input| Ok(Transformed::yes(SerialNode::rebatch(input, SerialBatching::Unchanged)))),
        false => Ok(Transformed::no(node)),
    });
    serial.data()
}
