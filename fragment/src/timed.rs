//! Measures operators for EXPLAIN ANALYZE. As in PostgreSQL, an operator's time runs from each request for rows until
//! the answer. It includes the operator's inputs, and not the operators above.

use std::any::Any;
use std::fmt;
use std::sync::Arc;
use std::task::ready;
use std::time::{Duration, Instant};

use datafusion::common::Result;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::metrics::MetricsSet;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions};
use futures::{StreamExt, stream};
use parking_lot::Mutex;

use crate::operator_methods;

type Plan = Arc<dyn ExecutionPlan>;

/// Measurements of an operator, summed over its runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct OperatorTiming {
    pub loops: u64,
    pub rows: u64,
    /// The time until the first row.
    pub first: Duration,
    pub total: Duration,
}

impl OperatorTiming {
    /// The rows of partitions that work at once, with the first of their first rows and the time of the slowest.
    pub fn together(partitions: impl Iterator<Item = Self> + Clone) -> Self {
        let total = partitions.clone().map(|partition| partition.total).max().unwrap_or_default();
        let first = partitions.clone().filter(|partition| partition.rows > 0).map(|partition| partition.first).min();
        let loops = partitions.clone().map(|partition| partition.loops).max().unwrap_or_default();
        Self { loops, rows: partitions.map(|partition| partition.rows).sum(), first: first.unwrap_or(total), total }
    }
}

/// The same plan, in which each operator measures itself. `is_whole` tells the operators whose inputs are left alone.
pub fn timed(plan: &Plan, is_whole: &impl Fn(&Plan) -> bool) -> Result<Plan> {
    let operator = if is_whole(plan) || plan.children().is_empty() {
        Arc::clone(plan)
    } else {
        let children = plan.children().into_iter().map(|child| timed(child, is_whole)).collect::<Result<_>>()?;
        Arc::clone(plan).replace_children(children, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep))?
    };
    let count = operator.properties().output_partitioning().partition_count();
    Ok(Arc::new(TimedExec { operator, partitions: Arc::new(Mutex::new(vec![OperatorTiming::default(); count])) }))
}

/// The measurements of an operator of a plan from [`timed`].
pub fn measured(plan: &Plan) -> Option<OperatorTiming> {
    let partitions = as_timed(plan)?.partitions.lock();
    Some(OperatorTiming::together(partitions.iter().copied()))
}

/// `operator`, whose measurements count for `replaced`.
pub(crate) fn in_place_of(replaced: &Plan, operator: Plan) -> Plan {
    match as_timed(replaced) {
        Some(timed) => timed.of(operator),
        None => operator,
    }
}

fn as_timed(plan: &Plan) -> Option<&TimedExec> {
    (plan.as_ref() as &dyn Any).downcast_ref()
}

/// Takes the place of an operator, under its name and its type.
#[derive(Debug)]
struct TimedExec {
    operator: Plan,
    /// The measurements, shared with the copies that a recursive query makes for each of its steps.
    partitions: Arc<Mutex<Vec<OperatorTiming>>>,
}

impl TimedExec {
    fn of(&self, operator: Plan) -> Plan {
        Arc::new(Self { operator, partitions: Arc::clone(&self.partitions) })
    }
}

impl DisplayAs for TimedExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.operator.fmt_as(format, f)
    }
}

impl ExecutionPlan for TimedExec {
    operator_methods!(rebuilt);

    fn name(&self) -> &str {
        self.operator.name()
    }

    fn downcast_delegate(&self) -> Option<&dyn ExecutionPlan> {
        Some(self.operator.as_ref())
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.operator.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        self.operator.children()
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.operator.apply_expressions(visit)
    }

    fn replace_children(self: Arc<Self>, children: Vec<Plan>, options: ReplaceChildrenOptions) -> Result<Plan> {
        Ok(self.of(Arc::clone(&self.operator).replace_children(children, options)?))
    }

    fn reset_state(self: Arc<Self>) -> Result<Plan> {
        Ok(self.of(Arc::clone(&self.operator).reset_state()?))
    }

    fn with_new_state(&self, state: Arc<dyn Any + Send + Sync>) -> Option<Plan> {
        self.operator.with_new_state(state).map(|operator| self.of(operator))
    }

    fn fetch(&self) -> Option<usize> {
        self.operator.fetch()
    }

    fn metrics(&self) -> Option<MetricsSet> {
        self.operator.metrics()
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let mut batches = self.operator.execute(partition, context)?;
        let partitions = Arc::clone(&self.partitions);
        let (mut polled_at, mut has_begun, mut has_rows) = (None, false, false);
        let measured = stream::poll_fn(move |task| {
            let since = *polled_at.get_or_insert_with(Instant::now);
            let next = batches.poll_next_unpin(task);
            let mut partitions = partitions.lock();
            let measured = &mut partitions[partition];
            measured.loops += u64::from(!std::mem::replace(&mut has_begun, true));
            let next = ready!(next);
            let (time, rows) =
                (since.elapsed(), next.iter().flatten().map(|batch| batch.num_rows() as u64).sum::<u64>());
            measured.first += if has_rows { Duration::ZERO } else { time };
            measured.total += time;
            measured.rows += rows;
            (polled_at, has_rows) = (None, has_rows || rows > 0);
            next.into()
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), measured)))
    }
}
