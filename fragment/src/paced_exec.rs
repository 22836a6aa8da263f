//! The operator that returns its input's batches in slices, with a pause before each.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use datafusion::common::{Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions};
use futures::{TryStreamExt, stream};

use crate::distinct_groups::{finish_single_batch, finishes_buckets};
use crate::leaf::pause;
use crate::once::plan_of;
use crate::operator_methods;
use crate::pipeline::{MergeOutcome, execute_input, over};
use crate::windows::split_batch;

type Plan = Arc<dyn ExecutionPlan>;

/// An operator, and the most rows of a slice of its result.
#[derive(Debug)]
pub(crate) struct PacedExec(pub Plan, pub usize);

impl PacedExec {
    fn unsliced(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let is_over_buckets = |last: &&AggregateExec| {
            last.input().downcast_ref::<Self>().is_some_and(|states| finishes_buckets(last, &states.0))
        };
        // An operator that only stands in for the aggregate, as for EXPLAIN ANALYZE, must run itself.
        let Some(last) = (self.0.as_ref() as &dyn Any).downcast_ref().filter(is_over_buckets).cloned() else {
            return execute_input(&self.0, partition, context);
        };
        let states = last.input().execute(partition, Arc::clone(&context))?;
        let plan = Arc::clone(&self.0);
        let groups = async move {
            match finish_single_batch(&last, states).await? {
                MergeOutcome::Finished(groups) => Ok(groups),
                MergeOutcome::Unfinished(states) => execute_input(&over(&plan, plan_of(states)?)?, 0, context),
            }
        };
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), stream::once(groups).try_flatten())))
    }
}

impl DisplayAs for PacedExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for PacedExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &'static str {
        "Paced"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.0.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.0]
    }

    fn replace_children(self: Arc<Self>, children: Vec<Plan>, _options: ReplaceChildrenOptions) -> Result<Plan> {
        let [input] = children.as_slice() else { return internal_err!("pauses are made for one input") };
        Ok(Arc::new(Self(Arc::clone(input), self.1)))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let rows = self.unsliced(partition, Arc::clone(&context))?;
        let slice_rows = self.1;
        let rows = rows.map_ok(move |batch| split_batch(batch, slice_rows)).try_flatten().and_then(move |batch| {
            let paused = pause(&context);
            async move { paused.await.map(|()| batch) }
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
