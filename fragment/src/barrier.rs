//! The boundary of a view with `security_barrier` in a physical plan. It returns its input's rows, and keeps rules from
//! merging filters, moving projections and reordering joins across it. It is removed when fragments are cut, so no
//! shard ever gets it.

use std::fmt;
use std::sync::Arc;

use datafusion::common::{Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions};

use crate::join::ExecPlanRef;

#[derive(Debug)]
pub struct BarrierExec {
    input: ExecPlanRef,
}

impl BarrierExec {
    pub fn over(inputs: &[ExecPlanRef]) -> Result<ExecPlanRef> {
        let [input] = inputs else { return internal_err!("a barrier has one input") };
        Ok(Arc::new(Self { input: Arc::clone(input) }))
    }
}

impl DisplayAs for BarrierExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for BarrierExec {
    crate::operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &'static str {
        "BarrierExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&ExecPlanRef> {
        vec![&self.input]
    }

    /// A view keeps its ORDER BY. DataFusion moves a sort through an unknown operator only if its keys are columns.
    fn maintains_input_order(&self) -> Vec<bool> {
        vec![true]
    }

    fn benefits_from_input_partitioning(&self) -> Vec<bool> {
        vec![false]
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<ExecPlanRef>,
        _options: ReplaceChildrenOptions,
    ) -> Result<ExecPlanRef> {
        Self::over(&children)
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        self.input.execute(partition, context)
    }
}
