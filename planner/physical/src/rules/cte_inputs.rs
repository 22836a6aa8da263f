//! Copies the strings that enter the buffer of a CTE. A string that a function has built counts against a small budget
//! of the whole process while it lives. Its copy counts against the memory pool alone, where the buffer can spill.

use std::fmt;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, RecordBatch, RecordBatchOptions, make_array};
use datafusion::common::scalar::copy_array_data;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::materialized_cte::MaterializedCteExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions};
use futures::StreamExt;
use meridian_fragment::join::ExecPlanRef;
use meridian_fragment::{TreeWalk, operator_methods};

use crate::side::JoinLeftInputExec;

/// The same rows, fit to be buffered.
pub fn for_buffer(rows: ExecPlanRef) -> ExecPlanRef {
    Arc::new(CteInputExec(rows))
}

/// Prepares the bodies of all CTEs. A body that is a side of a join was prepared when it became one.
pub(super) fn prepare_bodies(plan: ExecPlanRef) -> Result<ExecPlanRef> {
    let prepared = plan.transform_up(|plan| {
        let is_bare =
            |cte: &&MaterializedCteExec| !cte.body().is::<JoinLeftInputExec>() && !cte.body().is::<CteInputExec>();
        let Some(cte) = plan.downcast_ref::<MaterializedCteExec>().filter(is_bare) else {
            return Ok(Transformed::no(plan));
        };
        let body = for_buffer(Arc::clone(cte.body()));
        let cte = MaterializedCteExec::new(body, Arc::clone(cte.children()[1]), Arc::clone(cte.buffer()));
        Ok(Transformed::yes(Arc::new(cte) as ExecPlanRef))
    });
    prepared.data()
}

#[derive(Debug)]
struct CteInputExec(ExecPlanRef);

impl DisplayAs for CteInputExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for CteInputExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &'static str {
        "CteInputExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.0.properties()
    }

    fn children(&self) -> Vec<&ExecPlanRef> {
        vec![&self.0]
    }

    fn maintains_input_order(&self) -> Vec<bool> {
        vec![true]
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<ExecPlanRef>,
        _options: ReplaceChildrenOptions,
    ) -> Result<ExecPlanRef> {
        let [input] = children.as_slice() else { return internal_err!("a CTE has one body") };
        Ok(for_buffer(Arc::clone(input)))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let batches = self.0.execute(partition, context)?.map(|batch| with_copied_strings(&batch?));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}

fn with_copied_strings(batch: &RecordBatch) -> Result<RecordBatch> {
    let copy = |column: &ArrayRef| match column.data_type().is_primitive() {
        true => Arc::clone(column),
        false => make_array(copy_array_data(&column.to_data())),
    };
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    Ok(RecordBatch::try_new_with_options(batch.schema(), batch.columns().iter().map(copy).collect(), &options)?)
}
