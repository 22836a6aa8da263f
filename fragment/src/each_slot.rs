//! Runs a part of a fragment once for each slot of the request's chunks, one slot after the other. Groups, windows and
//! joins by the space keys never span slots, so their operators hold the rows of only one slot at a time.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arrow::array::RecordBatch;
use datafusion::common::{Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties, ReplaceChildrenOptions,
};
use futures::{TryStreamExt, stream};

use crate::buckets::BucketAggregateExec;
use crate::leaf::{context_of_part, pause, source_of};
use crate::operator_methods;
use crate::paced_exec::PacedExec;
use crate::pipeline::execute_input;

/// Groups up to which several slots are aggregated in one run, judged by the earlier slots. A run costs some 100 us.
const COMBINED_GROUPS_MAX: usize = 4096;

#[derive(Debug)]
pub struct EachSlotExec {
    input: Arc<dyn ExecutionPlan>,
    properties: Arc<PlanProperties>,
}

impl EachSlotExec {
    /// `input` must have no top-N, since that keeps its bound from one execution to the next.
    #[must_use]
    pub fn new(input: Arc<dyn ExecutionPlan>) -> Self {
        let mut known = input.equivalence_properties().clone();
        known.clear_orderings();
        known.clear_per_partition_constants();
        let properties = Arc::new(input.properties().as_ref().clone().with_eq_properties(known));
        Self { input, properties }
    }

    #[must_use]
    pub fn input(&self) -> &Arc<dyn ExecutionPlan> {
        &self.input
    }
}

impl DisplayAs for EachSlotExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for EachSlotExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &'static str {
        "EachSlot"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
        _options: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let [input] = children.as_slice() else { return internal_err!("slots are read for one input") };
        if Arc::ptr_eq(input.properties(), self.input.properties()) {
            return Ok(Arc::new(Self { input: Arc::clone(input), properties: Arc::clone(&self.properties) }));
        }
        Ok(Arc::new(Self::new(Arc::clone(input))))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let (input, slots) = (Arc::clone(&self.input), source_of(&context)?.slot_count());
        let may_combine = returns_all_groups(&input);
        let group_count = Arc::new(AtomicUsize::new(0));
        let runs = stream::try_unfold(0, move |first| {
            let (input, context, group_count) = (Arc::clone(&input), Arc::clone(&context), Arc::clone(&group_count));
            async move {
                if first == slots {
                    return Ok(None);
                }
                let fitting = (COMBINED_GROUPS_MAX * first).checked_div(group_count.load(Ordering::Relaxed));
                let end = slots.min(first + fitting.filter(|_| may_combine).unwrap_or(1).max(1));
                pause(&context).await?;
                let rows = execute_input(&input, partition, context_of_part(&context, &input, Some(first..end)))?;
                let count = move |batch: &RecordBatch| _ = group_count.fetch_add(batch.num_rows(), Ordering::Relaxed);
                Result::<_>::Ok(Some((rows.inspect_ok(count), end)))
            }
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), runs.try_flatten())))
    }
}

/// Whether the plan's rows tell its memory: one for each group, whose states have a fixed size.
fn returns_all_groups(plan: &Arc<dyn ExecutionPlan>) -> bool {
    let [input] = plan.children()[..] else { return false };
    plan.is::<AggregateExec>() && input.is::<PacedExec>() && input.children()[0].is::<BucketAggregateExec>()
        || (plan.is::<ProjectionExec>() || plan.is::<PacedExec>()) && returns_all_groups(input)
}
