//! A join that learns the size of its left side while it runs. It is a hash join if that side fits into memory, and
//! else a merge of sorted sides, which spill. The lanes of a shuffle each run one, so each decides by its own rows.

use std::fmt;
use std::sync::Arc;

use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, internal_datafusion_err, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::joins::PartitionMode;
use datafusion::physical_plan::metrics::{ExecutionPlanMetricsSet, MetricValue, MetricsSet};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, ReplaceChildrenOptions, execute_stream,
};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_fragment::join::{ExecPlanRef, InMemoryJoin, JoinExprRef};
use meridian_fragment::{operator_methods, plan_of};

use crate::dense_keys::with_dense_keys;
use crate::side::{JoinLeftInputExec, SideLimits};
use crate::sort_merge::{merge_join, sorted_sides};

/// Has one partition, and promises no order.
#[derive(Clone, Debug)]
pub(crate) struct SpillingJoinExec {
    join: InMemoryJoin,
    inputs: [ExecPlanRef; 2],
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl SpillingJoinExec {
    /// The join must have keys, and must not be NOT IN.
    pub fn try_new(join: InMemoryJoin, left: ExecPlanRef, right: ExecPlanRef) -> Result<Self> {
        if join.on.is_empty() || join.null_aware_keys.is_some() {
            return internal_err!("this join cannot be a merge");
        }
        let properties = PlanProperties::new(
            EquivalenceProperties::new(model_of(&join, &left, &right)?.schema()),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        let metrics = ExecutionPlanMetricsSet::new();
        Ok(Self { join, inputs: [left, right], properties: Arc::new(properties), metrics })
    }

    pub fn join(&self) -> &InMemoryJoin {
        &self.join
    }

    /// The same join as an operator of DataFusion, over inputs without rows.
    pub fn model(&self) -> Result<ExecPlanRef> {
        model_of(&self.join, &self.inputs[0], &self.inputs[1])
    }
}

fn model_of(join: &InMemoryJoin, left: &ExecPlanRef, right: &ExecPlanRef) -> Result<ExecPlanRef> {
    let empty = |input: &ExecPlanRef| Arc::new(EmptyExec::new(input.schema()));
    join.over(empty(left), empty(right), PartitionMode::CollectLeft)
}

async fn run(
    join: InMemoryJoin,
    [left, right]: [ExecPlanRef; 2],
    metrics: ExecutionPlanMetricsSet,
    context: Arc<TaskContext>,
) -> Result<SendableRecordBatchStream> {
    // The joins of all lanes collect their sides at the same time.
    let limits = SideLimits { rows_max: usize::MAX, sharer_count: context.session_config().target_partitions() };
    let side = JoinLeftInputExec::run(left, limits, &context).await?.without_plan();
    let fits = side.whole().is_some();
    let side: ExecPlanRef = Arc::new(side);
    if fits {
        return with_dense_keys(join.over(side, right, PartitionMode::CollectLeft)?).execute(0, context);
    }

    let sorts = sorted_sides(&join, &side, &right).ok_or_else(|| internal_datafusion_err!("a merge needs keys"))?;
    let [left, right] = sorts.each_ref().map(|sort| sort.execute(0, Arc::clone(&context)));
    for sort in &sorts {
        share_spills(sort, &metrics);
    }

    // R74: the left side is read to its end first, as a hash join in another lane would read it.
    let mut left = left?;
    let first = left.next().await;
    let left = Box::pin(RecordBatchStreamAdapter::new(left.schema(), stream::iter(first).chain(left)));
    merge_join(&join, plan_of(left)?, plan_of(right?)?)?.execute(0, context)
}

/// Lets the spills of a sort that has started count for the join.
fn share_spills(sort: &ExecPlanRef, metrics: &ExecutionPlanMetricsSet) {
    for metric in sort.metrics().unwrap_or_default().iter() {
        if matches!(metric.value(), MetricValue::SpilledBytes(_)) {
            metrics.register(Arc::clone(metric));
        }
    }
}

impl DisplayAs for SpillingJoinExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for SpillingJoinExec {
    operator_methods!(rebuilt);

    fn name(&self) -> &'static str {
        "SpillingJoinExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&ExecPlanRef> {
        self.inputs.iter().collect()
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&JoinExprRef) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        for expr in self.join.expressions() {
            if visit(expr)? == TreeNodeRecursion::Stop {
                return Ok(TreeNodeRecursion::Stop);
            }
        }
        Ok(TreeNodeRecursion::Continue)
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<ExecPlanRef>,
        _options: ReplaceChildrenOptions,
    ) -> Result<ExecPlanRef> {
        let [left, right] = &children[..] else { return internal_err!("a join has two inputs") };
        Ok(Arc::new(Self::try_new(self.join.clone(), Arc::clone(left), Arc::clone(right))?))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(&self, _partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        // R74: the stream owns both inputs from the start, so it drops even one that it never reads.
        let open = |input: &ExecPlanRef| plan_of(execute_stream(Arc::clone(input), Arc::clone(&context))?);
        let inputs = [open(&self.inputs[0])?, open(&self.inputs[1])?];

        let rows = stream::once(run(self.join.clone(), inputs, self.metrics.clone(), context)).try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
