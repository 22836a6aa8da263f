//! Keeps a shard responsive while a fragment finishes whole slots. A leaf yields between its batches, but a sort, an
//! aggregate or gap filling returns many batches without reading any. Their results pass in slices, with a pause
//! before each, in which writes go on and a cancel is noticed.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::sorts::sort::SortExec;

use crate::buckets::BucketAggregateExec;
use crate::deferred_errors::ErrorDeferral;
use crate::each_slot::EachSlotExec;
use crate::gap_fill::GapFillExec;
use crate::leaf::PART_BATCH_ROWS;
use crate::metadata::MetadataAggregateExec;
use crate::paced_exec::PacedExec;
use crate::walk::TreeWalk;
use crate::windows::{by_series, is_window};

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
