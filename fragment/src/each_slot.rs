//! Runs a part of a fragment once for each slot of the request's chunks, one slot after the other. Groups, windows and
//! joins by the space keys never span slots, so their operators hold the rows of only one slot at a time.

use std::fmt;
use std::sync::Arc;

use datafusion::common::{Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties, ReplaceChildrenOptions,
};
use futures::{StreamExt, TryStreamExt, stream};

use crate::leaf::{context_of_part, pause, source_of};
use crate::operator_methods;
use crate::pipeline::execute_input;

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
        Ok(Arc::new(Self::new(Arc::clone(input))))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let (input, slots) = (Arc::clone(&self.input), source_of(&context)?.slot_count());
        let rows_of = move |slot| {
            let (input, context) = (Arc::clone(&input), Arc::clone(&context));
            async move {
                pause(&context).await?;
                execute_input(&input, partition, context_of_part(&context, &input, Some(slot)))
            }
        };
        let rows = stream::iter(0..slots).then(rows_of).try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
