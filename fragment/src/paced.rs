//! Keeps a shard responsive while a fragment finishes whole slots. A leaf yields between its batches, but a sort, an
//! aggregate or gap filling returns many batches without reading any. Their results pass in pieces, with a pause
//! before each, in which writes go on and a cancel is noticed.

use std::fmt;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions};
use futures::TryStreamExt;

use crate::buckets::BucketAggregateExec;
use crate::deferred_errors::ErrorDeferral;
use crate::each_slot::EachSlotExec;
use crate::gap_fill::GapFillExec;
use crate::leaf::{PART_BATCH_ROWS, pause};
use crate::metadata::MetadataAggregateExec;
use crate::operator_methods;
use crate::pipeline::execute_input;
use crate::walk::TreeWalk;
use crate::windows::{by_series, is_window, pieces};

type Plan = Arc<dyn ExecutionPlan>;

/// Whether a fragment finishes groups, windows or joins. Such a fragment may outgrow a shard, which cannot spill.
#[must_use]
pub fn finishes_slots(fragment: &Plan) -> bool {
    fragment.is::<EachSlotExec>() || fragment.is::<GapFillExec>() || fragment.children().into_iter().any(finishes_slots)
}

/// Whether an operator, the aggregate below it and their leaf do their work together.
#[must_use]
pub fn is_one_step(plan: &Plan) -> bool {
    plan.is::<BucketAggregateExec>() || plan.is::<MetadataAggregateExec>()
}

/// The fragment as it is executed: with pauses, deferred errors, and windows that count their memory.
pub fn paced(fragment: &Plan) -> Result<Plan> {
    let plan = if finishes_slots(fragment) { with_pauses(Arc::clone(fragment)).data()? } else { Arc::clone(fragment) };
    ErrorDeferral::IN_FRAGMENT.apply_to(&plan)
}

fn with_pauses(plan: Plan) -> Result<Transformed<Plan>> {
    let is_of_leaf = is_one_step(&plan);
    let plan = if is_of_leaf { Transformed::no(plan) } else { plan.map_children(with_pauses)? };
    let node = &plan.data;
    let holds_rows = node.is::<SortExec>() || node.is::<AggregateExec>() || node.is::<GapFillExec>();
    if is_of_leaf || holds_rows || is_window(node.as_ref()) {
        return Ok(Transformed::yes(Arc::new(PacedExec(by_series(plan.data), PART_BATCH_ROWS))));
    }
    Ok(plan)
}

/// An operator, and the most rows of a piece of its result.
#[derive(Debug)]
pub(crate) struct PacedExec(pub Plan, pub usize);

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
        let rows = execute_input(&self.0, partition, Arc::clone(&context))?;
        let piece_rows = self.1;
        let rows = rows.map_ok(move |batch| pieces(batch, piece_rows)).try_flatten().and_then(move |batch| {
            let paused = pause(&context);
            async move { paused.await.map(|()| batch) }
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
