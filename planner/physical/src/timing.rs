//! Measures the operators of a plan for EXPLAIN ANALYZE. As in PostgreSQL, an operator's time runs from each request
//! for rows until the answer. It includes the operator's inputs, and not the operators above.

use std::any::Any;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::ready;
use std::time::{Duration, Instant};

use datafusion::common::Result;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::metrics::{MetricValue, MetricsSet};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions};
use futures::{StreamExt, stream};
use meridian_fragment::operator_methods;

type Plan = Arc<dyn ExecutionPlan>;

/// Measurements of an operator, summed over its runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Actual {
    pub rows: u64,
    /// The number of runs. Only the recursive term of a CTE has several.
    pub loops: u64,
    /// The times until the first row and until the last one, where they are known.
    pub times: Option<(Duration, Duration)>,
}

impl Actual {
    /// One run, of which only the whole time is known.
    pub fn within(rows: u64, time: Duration) -> Self {
        Self { rows, loops: 1, times: Some((time, time)) }
    }

    pub(crate) fn untimed(rows: u64) -> Self {
        Self { rows, loops: 1, times: None }
    }
}

/// The same plan, in which each operator of the gateway measures itself. No rule may change the plan afterwards.
pub(crate) fn timed(plan: &Plan) -> Result<Plan> {
    let children = plan.children().into_iter().map(timed).collect::<Result<Vec<_>>>()?;
    let operator = match children.is_empty() {
        true => Arc::clone(plan),
        false => {
            Arc::clone(plan).replace_children(children, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep))?
        }
    };
    let count = operator.properties().output_partitioning().partition_count();
    Ok(Arc::new(TimedExec { operator, partitions: Arc::new(Mutex::new(vec![Partition::default(); count])) }))
}

/// The measurements of an operator that has run, from [`timed`] or else from DataFusion's metrics.
pub(crate) fn actual_of(plan: &Plan) -> Option<Actual> {
    let Some(timed) = (plan.as_ref() as &dyn Any).downcast_ref::<TimedExec>() else {
        return actual_in(&plan.metrics()?);
    };
    let partitions = timed.partitions.lock().unwrap_or_else(PoisonError::into_inner);
    let total = partitions.iter().map(|partition| partition.total).max().unwrap_or_default();
    let first = partitions.iter().filter(|partition| partition.rows > 0).map(|partition| partition.first).min();
    Some(Actual {
        rows: partitions.iter().map(|partition| partition.rows).sum(),
        loops: partitions.iter().map(|partition| partition.loops).max().unwrap_or_default(),
        times: Some((first.unwrap_or(total), total)),
    })
}

/// DataFusion notes when an operator begins and ends, but not when its first row comes.
pub(crate) fn actual_in(metrics: &MetricsSet) -> Option<Actual> {
    let rows = metrics.output_rows()? as u64;
    let (mut starts, mut ends) = (Vec::new(), Vec::new());
    for metric in metrics.iter() {
        match metric.value() {
            MetricValue::StartTimestamp(start) => starts.extend(start.value()),
            MetricValue::EndTimestamp(end) => ends.extend(end.value()),
            _ => {}
        }
    }
    let span = starts.into_iter().min().zip(ends.into_iter().max());
    let time = span.and_then(|(start, end)| (end - start).to_std().ok());
    Some(time.map_or(Actual::untimed(rows), |time| Actual::within(rows, time)))
}

/// Takes the place of an operator, under its name and its type.
#[derive(Debug)]
struct TimedExec {
    operator: Plan,
    /// The measurements, shared with the copies that a recursive query makes for each of its steps.
    partitions: Arc<Mutex<Vec<Partition>>>,
}

#[derive(Clone, Debug, Default)]
struct Partition {
    loops: u64,
    rows: u64,
    first: Duration,
    total: Duration,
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
        let (mut asked, mut has_begun, mut has_rows) = (None, false, false);
        let measured = stream::poll_fn(move |task| {
            let since = *asked.get_or_insert_with(Instant::now);
            let next = batches.poll_next_unpin(task);
            let mut partitions = partitions.lock().unwrap_or_else(PoisonError::into_inner);
            let measured = &mut partitions[partition];
            measured.loops += u64::from(!std::mem::replace(&mut has_begun, true));
            let next = ready!(next);
            let (time, rows) =
                (since.elapsed(), next.iter().flatten().map(|batch| batch.num_rows() as u64).sum::<u64>());
            measured.first += if has_rows { Duration::ZERO } else { time };
            measured.total += time;
            measured.rows += rows;
            (asked, has_rows) = (None, has_rows || rows > 0);
            next.into()
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), measured)))
    }
}
