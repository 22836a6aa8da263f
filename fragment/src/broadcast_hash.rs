//! A query's join whose left rows travel within the fragment. DataFusion's join does the work; this operator gives it
//! the one input that operators of fragments have.

use std::fmt;
use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, internal_err, plan_err};
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::execution_plan::SchedulingType;
use datafusion::physical_plan::joins::PartitionMode;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions};

use crate::join::{ExecPlanRef, InMemoryJoin, JoinExprRef};
use crate::leaf::PART_BATCH_ROWS;
use crate::operator_methods;
use crate::paced_exec::PacedExec;
use crate::pipeline::PipelineExec;

/// Pairs that a filter tests between two pauses. A write needs dozens of these pauses.
const TESTED_PAIRS_MAX: usize = 512;

#[derive(Debug)]
pub struct BroadcastHashJoinExec {
    side: BroadcastInput,
    join: InMemoryJoin,
    input: ExecPlanRef,
    properties: Arc<PlanProperties>,
}

/// The left input of the join.
#[derive(Clone, Debug)]
pub struct BroadcastInput {
    pub rows: RecordBatch,
    /// Most output rows, or tries of the filter, for one right row.
    pub partners_max: usize,
    /// The plan that computed the rows. Known at the gateway only.
    pub plan: Option<ExecPlanRef>,
}

impl BroadcastHashJoinExec {
    /// Rejects a join that must see all right rows before it knows its result.
    pub fn try_new(side: BroadcastInput, join: InMemoryJoin, input: ExecPlanRef) -> Result<Self> {
        if !join.follows_right() {
            return plan_err!("a {} join cannot be broadcast", join.kind);
        }
        let left = Arc::new(EmptyExec::new(side.rows.schema()));
        let joined = join.over(left, Arc::clone(&input), PartitionMode::CollectLeft)?;
        let properties = joined.properties().as_ref().clone().with_scheduling_type(SchedulingType::Cooperative);
        Ok(Self { side, join, input, properties: Arc::new(properties) })
    }

    #[must_use]
    pub fn side(&self) -> &BroadcastInput {
        &self.side
    }

    #[must_use]
    pub fn join(&self) -> &InMemoryJoin {
        &self.join
    }

    #[must_use]
    pub fn input(&self) -> &ExecPlanRef {
        &self.input
    }
}

impl DisplayAs for BroadcastHashJoinExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: join_type={}", self.name(), self.join.kind)
    }
}

impl ExecutionPlan for BroadcastHashJoinExec {
    operator_methods!(rebuilt);

    fn name(&self) -> &'static str {
        "BroadcastHashJoin"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&ExecPlanRef> {
        vec![&self.input]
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
        let [input] = children.as_slice() else { return internal_err!("a broadcast join has one input") };
        Ok(Arc::new(Self::try_new(self.side.clone(), self.join.clone(), Arc::clone(input))?))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let rows = &self.side.rows;
        let left = MemorySourceConfig::try_new_exec(&[vec![rows.clone()]], rows.schema(), None)?;
        // The join tries all pairs of a batch at once, and the shard has writes to serve and cancels to notice.
        let pairs_max = if self.join.filter.is_some() { TESTED_PAIRS_MAX } else { PART_BATCH_ROWS };
        let input = match self.side.partners_max {
            0 | 1 => Arc::new(PipelineExec { plan: Arc::clone(&self.input), cutoff: None }) as ExecPlanRef,
            partners => Arc::new(PacedExec(Arc::clone(&self.input), pairs_max.div_ceil(partners))),
        };
        self.join.over(left, input, PartitionMode::CollectLeft)?.execute(partition, context)
    }
}
