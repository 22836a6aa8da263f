//! Where joins run. `order` chooses their order while a query is planned. All else is decided by `stage` while it runs,
//! from the rows that the left side of each join turns out to have.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::physical_plan::recursive_query::RecursiveQueryExec;
use datafusion::physical_plan::{ChildrenPropertiesMode, ReplaceChildrenOptions};
use meridian_fragment::join::{ExecPlanRef, InMemoryJoin};
use meridian_fragment::{BroadcastHashJoinExec, SeriesJoinExec};

use crate::side::JoinLeftInputExec;
use crate::spilling_join::SpillingJoinExec;

mod mixing;
mod order;
mod restrict;
mod ranges;
mod constants;
mod early_rows;
mod stage;
mod staged;

pub use self::mixing::MixingExec;
pub use self::order::OrderJoins;
pub use self::restrict::scan_for_keys;
pub use self::stage::JoinStageOptions;
pub use self::staged::{StagedExec, measured, prepare, prepare_with_sink};

/// Whether a plan has joins that run in stages. Such a plan must reach [`prepare`] with nothing pushed down.
#[must_use]
pub fn has_joins(plan: &ExecPlanRef) -> bool {
    !plan.is::<RecursiveQueryExec>() && (InMemoryJoin::of(plan).is_some() || plan.children().into_iter().any(has_joins))
}

/// For a join: where it runs, and why.
#[must_use]
pub(crate) fn placement_of(plan: &ExecPlanRef, is_on_shards: bool, is_in_stage: bool) -> Option<String> {
    if plan.is::<SpillingJoinExec>() {
        let placement = match is_in_stage {
            true => "data nodes, since both sides are shuffled by their keys",
            false => "access node, since data nodes cannot compute one of its sides",
        };
        return Some(placement.to_owned());
    }
    if plan.is::<BroadcastHashJoinExec>() && is_in_stage {
        return Some("data nodes, since one side is small enough to be broadcast".to_owned());
    }
    if plan.is::<SeriesJoinExec>() {
        return Some(match is_on_shards {
            true => "shards, since the partners of each row are in its slot".to_owned(),
            false => "access node, since the sides do not have the same slots".to_owned(),
        });
    }
    if plan.is::<BroadcastHashJoinExec>() {
        return Some("shards, since one side is small enough to be broadcast".to_owned());
    }
    let [mut left, _] = plan.children()[..] else { return None };
    while let [input] = left.children()[..]
        && !left.is::<JoinLeftInputExec>()
    {
        left = input;
    }
    match left.downcast_ref::<JoinLeftInputExec>() {
        Some(side) if !side.reason().is_empty() => Some(format!("access node, since {}", side.reason())),
        _ => InMemoryJoin::of(plan)
            .map(|_| "access node, since it is part of a recursion or of a broadcast side".to_owned()),
    }
}

/// The operator over other inputs, which may have fewer partitions.
fn over(plan: &ExecPlanRef, inputs: Vec<ExecPlanRef>) -> Result<ExecPlanRef> {
    if plan.children().into_iter().zip(&inputs).all(|(old, new)| Arc::ptr_eq(old, new)) {
        return Ok(Arc::clone(plan));
    }
    Arc::clone(plan).replace_children(inputs, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
}
