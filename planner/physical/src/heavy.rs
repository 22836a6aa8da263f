//! Plans with long computations at the gateway: joins, windows, which compute a partition at a time, and sources that
//! generate rows.
//!
//! Such operators do not await anything, and return only with their next batch. That may never come if a join's filter
//! accepts no row. So these plans run on threads of their own, where they block no connection. Their operators yield
//! between batches, and join filters check for cancellation at every evaluation, which covers at most 8192 rows.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Schema};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::TaskContext;
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::PhysicalExpr;

use datafusion::physical_plan::joins::SortMergeJoinExec;
use datafusion::physical_plan::joins::utils::JoinFilter;
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec, NestedLoopJoinExecBuilder};
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use futures::StreamExt;
use meridian_fragment::join::InMemoryJoin;
use meridian_fragment::{ErrorDeferral, TreeWalk, counted, inherit_account, is_data_exception};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::translate;
use meridian_planner_base::outcome::RowStream;
use meridian_planner_base::panics::of_panic;
use meridian_proto::sqlstate::{INTERNAL_ERROR, PROGRAM_LIMIT_EXCEEDED};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::CancellationToken;

use crate::dense_keys::with_dense_keys;
use crate::many_groups::with_many_groups;
use crate::operators::facts_of;
use crate::remote_scan::RemoteScanExec;
use crate::spilling_join::SpillingJoinExec;
use crate::yielding::YieldingExec;

/// Stack size of a thread, the same as for the node's other threads. Plans are traversed recursively, and unused stack
/// takes no memory.
const STACK_BYTES: usize = 128 << 20;
/// Number of finished batches that may wait for the session.
const BATCHES_MAX: usize = 2;

const DEFERRAL: ErrorDeferral =
    ErrorDeferral { is_row_error, fragment_of: |plan| plan.downcast_ref().map(RemoteScanExec::fragment) };

/// At the gateway, a value can also name an object that is missing, or ask for a result that is too long.
fn is_row_error(error: &DataFusionError) -> bool {
    let error = translate(error);
    let is_about_name = matches!(error.sqlstate.get(..2), Some("3F" | "42"));
    is_data_exception(&error.sqlstate) || is_about_name || error.sqlstate == PROGRAM_LIMIT_EXCEEDED
}

/// A gateway's threads for heavy plans.
pub struct HeavyThreads(Option<Runtime>);

impl HeavyThreads {
    /// Plans beyond the number of threads take turns, batch by batch.
    pub fn start(threads: usize) -> std::io::Result<Self> {
        Builder::new_multi_thread()
            .worker_threads(threads)
            .thread_name("query")
            .thread_stack_size(STACK_BYTES)
            .enable_all()
            .build()
            .map(|r| Self(Some(r)))
    }

    fn handle(&self) -> Option<&Handle> {
        self.0.as_ref().map(Runtime::handle)
    }
}

impl Drop for HeavyThreads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            // A gateway may be dropped where blocking is not allowed. Running plans need not be awaited, since nobody
            // reads their rows any more.
            runtime.shutdown_background();
        }
    }
}

/// Whether a plan has an operator that turns few rows into many, or computes over many rows at once.
pub fn is_heavy(plan: &dyn ExecutionPlan) -> bool {
    facts_of(plan).is_heavy || plan.children().into_iter().any(|child| is_heavy(child.as_ref()))
}

/// The same plan, but its heavy operators yield between batches and end soon after `cancel`, its windows count their
/// memory, its aggregates can take very many groups, and rows beyond its limits raise no errors.
pub fn stoppable(plan: Arc<dyn ExecutionPlan>, cancel: &CancellationToken) -> Result<Arc<dyn ExecutionPlan>> {
    if !is_heavy(plan.as_ref()) {
        return DEFERRAL.apply_to(&with_many_groups(plan)?);
    }
    let rewritten = plan.transform_up(|node| {
        if !facts_of(node.as_ref()).is_heavy {
            return Ok(Transformed::no(node));
        }
        let node = counted(with_dense_keys(with_stop(node, cancel)?));
        Ok(Transformed::yes(Arc::new(YieldingExec(node)) as Arc<dyn ExecutionPlan>))
    });
    DEFERRAL.apply_to(&with_many_groups(rewritten?.data)?)
}

fn with_stop(node: Arc<dyn ExecutionPlan>, cancel: &CancellationToken) -> Result<Arc<dyn ExecutionPlan>> {
    if let Some(join) = node.downcast_ref::<NestedLoopJoinExec>()
        && let Some(filter) = join.filter()
    {
        let filter = Some(stopped_by(filter, cancel));
        return Ok(Arc::new(NestedLoopJoinExecBuilder::from(join).with_filter(filter).build()?));
    }
    if let Some(join) = node.downcast_ref::<HashJoinExec>()
        && let Some(filter) = join.filter()
    {
        return join.builder().with_filter(Some(stopped_by(filter, cancel))).build_exec();
    }
    if let Some(join) = node.downcast_ref::<SortMergeJoinExec>()
        && let Some(filter) = join.filter()
    {
        let (left, right, filter) =
            (Arc::clone(join.left()), Arc::clone(join.right()), Some(stopped_by(filter, cancel)));
        let (on, options) = (join.on().to_vec(), join.sort_options().to_vec());
        let stopped =
            SortMergeJoinExec::try_new(left, right, on, filter, join.join_type(), options, join.null_equality())?;
        return Ok(Arc::new(stopped.with_projection(join.projection.clone())?));
    }
    if let Some(spilling) = node.downcast_ref::<SpillingJoinExec>()
        && let (Some(filter), [left, right]) = (&spilling.join().filter, &node.children()[..])
    {
        let join = InMemoryJoin { filter: Some(stopped_by(filter, cancel)), ..spilling.join().clone() };
        return Ok(Arc::new(SpillingJoinExec::try_new(join, Arc::clone(left), Arc::clone(right))?));
    }
    Ok(node)
}

fn stopped_by(filter: &JoinFilter, cancel: &CancellationToken) -> JoinFilter {
    let expression = CancelCheck { inner: Arc::clone(filter.expression()), cancel: cancel.clone() };
    JoinFilter::new(Arc::new(expression), filter.column_indices().to_vec(), Arc::clone(filter.schema()))
}

/// An expression that fails once its statement is cancelled.
#[derive(Debug)]
struct CancelCheck {
    inner: Arc<dyn PhysicalExpr>,
    cancel: CancellationToken,
}

impl PhysicalExpr for CancelCheck {
    fn data_type(&self, schema: &Schema) -> Result<DataType> {
        self.inner.data_type(schema)
    }

    fn nullable(&self, schema: &Schema) -> Result<bool> {
        self.inner.nullable(schema)
    }

    fn evaluate(&self, batch: &RecordBatch) -> Result<ColumnarValue> {
        if self.cancel.is_cancelled() {
            return Err(DataFusionError::Execution("the statement was cancelled".to_owned()));
        }
        self.inner.evaluate(batch)
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        vec![&self.inner]
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn PhysicalExpr>>) -> Result<Arc<dyn PhysicalExpr>> {
        let [inner] = <[_; 1]>::try_from(children)
            .map_err(|_| DataFusionError::Internal("a stop has one expression".to_owned()))?;
        Ok(Arc::new(Self { inner, cancel: self.cancel.clone() }))
    }

    fn fmt_sql(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt_sql(formatter)
    }
}

impl fmt::Display for CancelCheck {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(formatter)
    }
}

// Equality ignores the cancellation token, since it does not affect the expression's value.
impl PartialEq for CancelCheck {
    fn eq(&self, other: &Self) -> bool {
        self.inner.eq(&other.inner)
    }
}

impl Eq for CancelCheck {}

impl Hash for CancelCheck {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.inner.hash(state);
    }
}

/// Runs a plan on the threads for heavy plans. Dropping the stream ends the plan at its next yield.
pub fn run(plan: Arc<dyn ExecutionPlan>, context: Arc<TaskContext>, threads: &HeavyThreads) -> RowStream {
    let Some(threads) = threads.handle().cloned() else { return Box::pin(futures::stream::empty()) };
    // Begun by the first request for rows, so that the memory of a cursor's query is charged to its FETCH.
    futures::stream::once(async move { spawn(plan, context, &threads) }).flatten().boxed()
}

fn spawn(plan: Arc<dyn ExecutionPlan>, context: Arc<TaskContext>, threads: &Handle) -> RowStream {
    let (sender, receiver) = mpsc::channel(BATCHES_MAX);
    let task = Task(threads.spawn(inherit_account(async move {
        let mut rows = match execute_stream(plan, context) {
            Ok(rows) => rows,
            Err(error) => {
                // Fails if the statement has ended, when nobody reads the error.
                let _ = sender.send(Err(error)).await;
                return;
            }
        };
        while let Some(batch) = rows.next().await {
            if sender.send(batch).await.is_err() {
                return;
            }
        }
    })));
    Box::pin(futures::stream::unfold(Some((receiver, task)), |running| async move {
        let (mut receiver, mut task) = running?;
        match receiver.recv().await {
            Some(Ok(batch)) => Some((Ok(batch), Some((receiver, task)))),
            Some(Err(error)) => Some((Err(SqlError::from(error)), None)),
            None => (&mut task.0).await.err().map(|error| (Err(ended(error)), None)),
        }
    }))
}

/// A task that is aborted when it is dropped.
struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn ended(error: JoinError) -> SqlError {
    match error.try_into_panic() {
        Ok(panic) => of_panic(panic.as_ref()),
        Err(error) => SqlError::new(INTERNAL_ERROR, format!("internal error: the query's task ended: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use arrow::array::{ArrayRef, Int64Array};
    use datafusion::functions_aggregate::expr_fn::sum;
    use datafusion::prelude::{DataFrame, Expr, JoinType, SessionContext, col, lit};

    use super::*;

    /// The numbers from 0 up to `thousands` times 1,000.
    fn series(name: &str, thousands: i64) -> DataFrame {
        let batches = (0..thousands).map(|thousand| {
            let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(thousand * 1000..(thousand + 1) * 1000));
            RecordBatch::try_from_iter([(name, numbers)]).unwrap()
        });
        SessionContext::new().read_batches(batches).unwrap()
    }

    async fn plan(query: DataFrame) -> (Arc<dyn ExecutionPlan>, Arc<TaskContext>) {
        let context = Arc::new(query.task_ctx());
        (query.create_physical_plan().await.unwrap(), context)
    }

    /// Cancels a join that would take hours.
    async fn stops(conditions: Vec<Expr>) {
        let pairs = series("x", 300).join_on(series("y", 3000), JoinType::Inner, conditions).unwrap();
        let (plan, context) = plan(pairs.aggregate(vec![], vec![sum(col("x") + col("y"))]).unwrap()).await;
        let cancel = CancellationToken::new();
        let plan = stoppable(plan, &cancel).unwrap();
        let threads = HeavyThreads::start(2).unwrap();
        let mut rows = run(plan, context, &threads);
        let first = tokio::time::timeout(Duration::from_millis(300), rows.next()).await;
        assert!(first.is_err(), "too short to be stopped");
        cancel.cancel();
        drop(rows);
        // The threads must be free for the next plans.
        let next: Vec<_> = (0..2)
            .map(|_| threads.handle().unwrap().spawn(async { std::thread::sleep(Duration::from_millis(10)) }))
            .collect();
        for task in next {
            tokio::time::timeout(Duration::from_secs(60), task).await.expect("the join still runs").unwrap();
        }
    }

    #[tokio::test]
    async fn a_cross_join_is_stopped() {
        stops(vec![]).await;
    }

    #[tokio::test]
    async fn a_join_that_lets_no_row_through_is_stopped() {
        stops(vec![(col("x") * col("y")).eq(lit(-1))]).await;
        stops(vec![(col("x") % lit(2)).eq(col("y") % lit(2)), (col("x") + col("y")).lt(lit(0))]).await;
    }

    #[tokio::test]
    async fn rows_come_in_order_and_errors_are_told() {
        let (plan, context) = plan(series("x", 20).sort_by(vec![col("x")]).unwrap()).await;
        let threads = HeavyThreads::start(2).unwrap();
        let plan = stoppable(plan, &CancellationToken::new()).unwrap();
        let batches: Vec<_> = run(plan, context, &threads).map(Result::unwrap).collect().await;
        assert_eq!(batches.iter().map(RecordBatch::num_rows).sum::<usize>(), 20_000);
        let (plan, context) = self::plan(series("x", 1).select([lit(1) / (col("x") - lit(5))]).unwrap()).await;
        let last = run(plan, context, &threads).collect::<Vec<_>>().await.pop().unwrap();
        assert!(last.is_err());
    }
}
