//! EXISTS, or a short LIMIT without an order, takes any rows of a join. The first rows of its left sides mostly give
//! enough, so they are tried before these sides are read and hashed as a whole.

use std::sync::Arc;

use datafusion::common::{JoinType, Result};
use datafusion::physical_plan::ExecutionPlanProperties;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::execution_plan::reset_plan_states;
use datafusion::physical_plan::joins::PartitionMode;
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use meridian_fragment::check_stage_operator;
use meridian_fragment::join::{ExecPlanRef, InMemoryJoin};

use super::over;
use crate::estimate::CardinalityEstimator;
use crate::operators::facts_of;
use crate::remote_scan::RemoteScanExec;

/// Rows of a left side that are tried. So few are always broadcast, and their keys narrow the other scan.
const TRIED_ROWS: usize = 1024;
/// Estimated rows from which a side is cut. A try that fails may scan the other side once more, so it must save much.
const CUT_ROWS_MIN: f64 = 16.0 * TRIED_ROWS as f64;
/// Longest limit that the tried rows are likely to fill.
const LIMIT_MAX: usize = 128;

/// A plan whose rows are a result of `limited` if they fill its limit; `None` if no try is worth it.
pub(super) fn with_early_rows(limited: &ExecPlanRef) -> Result<Option<ExecPlanRef>> {
    let Some(count) = limited.fetch().filter(|count| (1..=LIMIT_MAX).contains(count)) else { return Ok(None) };
    let skips = limited.downcast_ref::<GlobalLimitExec>().is_some_and(|limit| limit.skip() > 0);
    if skips || limited.output_partitioning().partition_count() > 1 || !is_repeatable(limited, count) {
        return Ok(None);
    }

    let mut has_cut = false;
    let rows = cut_sides(&reset_plan_states(Arc::clone(limited))?, &mut has_cut)?;
    Ok(has_cut.then(|| first_rows(rows, count)))
}

/// Whether a plan has no order and no effect, and fewer rows of any table give only rows that all would give. Limits
/// within it must be those for the `count` rows at its top.
fn is_repeatable(plan: &ExecPlanRef, count: usize) -> bool {
    let has_own_limit = plan.fetch().is_some_and(|rows| rows != count)
        || plan.downcast_ref::<GlobalLimitExec>().is_some_and(|limit| limit.skip() > 0);
    if has_own_limit || plan.output_ordering().is_some() {
        return false;
    }

    let (is_known, count_below) = match InMemoryJoin::of(plan) {
        Some(join) => {
            let is_monotonic = matches!(join.kind, JoinType::Inner | JoinType::LeftSemi | JoinType::RightSemi);
            (is_monotonic && check_stage_operator(plan.as_ref()).is_ok(), 0)
        }
        None if plan.name() == "FilterExec" => (check_stage_operator(plan.as_ref()).is_ok(), 0),
        None if plan.name() == "ProjectionExec" => (check_stage_operator(plan.as_ref()).is_ok(), count),
        None => (only_passes(plan) || plan.is::<RemoteScanExec>(), count),
    };
    is_known && plan.children().into_iter().all(|input| is_repeatable(input, count_below))
}

fn only_passes(plan: &ExecPlanRef) -> bool {
    facts_of(plan.as_ref()).is_exchange || plan.is::<GlobalLimitExec>() || plan.is::<LocalLimitExec>()
}

/// The plan without its limits and exchanges, and with only the first rows of its large left sides.
fn cut_sides(plan: &ExecPlanRef, has_cut: &mut bool) -> Result<ExecPlanRef> {
    let inputs = plan.children().into_iter().map(|input| cut_sides(input, has_cut)).collect::<Result<Vec<_>>>()?;
    match (InMemoryJoin::of(plan), &inputs[..]) {
        (Some(join), [left, right]) => {
            let mut left = Arc::clone(left);
            if CardinalityEstimator::default().of(&left).rows >= CUT_ROWS_MIN {
                *has_cut = true;
                left = first_rows(left, TRIED_ROWS);
            }
            join.over(in_one_partition(left), Arc::clone(right), PartitionMode::CollectLeft)
        }
        (None, [input]) if only_passes(plan) => Ok(Arc::clone(input)),
        _ => over(plan, inputs),
    }
}

fn first_rows(rows: ExecPlanRef, count: usize) -> ExecPlanRef {
    let of_each = Arc::new(LocalLimitExec::new(rows, count));
    Arc::new(GlobalLimitExec::new(in_one_partition(of_each), 0, Some(count)))
}

fn in_one_partition(rows: ExecPlanRef) -> ExecPlanRef {
    if rows.output_partitioning().partition_count() == 1 { rows } else { Arc::new(CoalescePartitionsExec::new(rows)) }
}
