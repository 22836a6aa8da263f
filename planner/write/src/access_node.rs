//! The services that all statements of an access node share, as far as writes use them.

use std::sync::Arc;

use datafusion::execution::memory_pool::MemoryPool;
use datafusion::execution::{SessionState, TaskContext};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::ExecutionPlan;
use futures::future::BoxFuture;
use meridian_cluster::{Cluster, TransactionClient};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::RowStream;
use meridian_planner_base::table_locks::TableLocks;
use meridian_planner_base::usage::SessionStatistics;
use meridian_planner_physical::operators::StringLength;
use tokio_util::sync::CancellationToken;

/// The access node, as the statements of one role in one database see it.
pub trait AccessNode: QueryEngine + Send + Sync {
    fn cluster(&self) -> &Cluster;

    fn transactions(&self) -> &TransactionClient;

    fn table_locks(&self) -> &TableLocks;

    /// The counts of written rows.
    fn usage(&self) -> &SessionStatistics;

    /// The next query's number, which identifies it in the logs of all nodes.
    fn next_query(&self) -> u64;
}

/// Plans and runs the queries within a write. Their functions get no transaction here.
pub trait QueryEngine {
    /// The functions, options and rules that all statements start with.
    fn base_state(&self) -> &Arc<SessionState>;

    fn memory_pool(&self) -> &Arc<dyn MemoryPool>;

    /// The execution context for a plan that stores such strings.
    fn tasks_for(&self, strings: StringLength) -> Arc<TaskContext>;

    /// DataFusion's physical plan, with nothing pushed down.
    fn plan_uncut<'a>(
        &'a self,
        state: &'a SessionState,
        plan: &'a LogicalPlan,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<Arc<dyn ExecutionPlan>, SqlError>>;

    /// Starts a plan. Dropping the stream ends the plan on all nodes.
    fn start(self: Arc<Self>, plan: Arc<dyn ExecutionPlan>, cancel: &CancellationToken) -> Result<RowStream, SqlError>;

    /// Like [`Self::start`], but nothing of the plan runs ahead of its reader.
    fn start_on_demand(&self, plan: Arc<dyn ExecutionPlan>, cancel: &CancellationToken) -> Result<RowStream, SqlError>;
}
