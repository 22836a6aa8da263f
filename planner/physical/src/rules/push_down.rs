//! Moves operators into the fragments of the remote scans below them: filters, projections, partial aggregates, first
//! rows, top-N and limits. An operator moves if fragments support it and each shard can run it on its own. Aggregates
//! and first rows may also choose another leaf.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::physical_expr::LexOrdering;
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::filter::{FilterExec, FilterExecBuilder};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{ExecutionPlan, ReplaceChildrenOptions};
use meridian_fragment::{BarrierExec, TreeWalk, check_allowed, is_pushable};

use super::merge_sorted::sorted_parts;
use super::scan_strategy::choose_scan_strategy;
use crate::remote_scan::RemoteScanExec;

/// Number of rows that a filter collects before it emits a batch. An input batch with more than half as many rows
/// passes without a copy. Leaves already apply the filter's bounds, so most batches pass.
const FILTER_BATCH_ROWS: usize = 1024;
/// Maximum number of rows of a top-N on a shard. A shard sorts in memory without spilling, and needs up to twenty
/// batches more than it keeps. With rows of 2 KB, 50,000 of them did not fit. Longer ones are sorted at the gateway.
pub(crate) const TOP_ROWS_MAX: usize = 10_000;

pub(crate) fn push_down(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    push_subtree(plan).data()
}

/// Builds each operator at most once: DataFusion's analysis of a filter takes longer than a short scan.
fn push_subtree(plan: Arc<dyn ExecutionPlan>) -> Result<Transformed<Arc<dyn ExecutionPlan>>> {
    let [child] = plan.children()[..] else { return plan.map_children(push_subtree) };
    let input = push_subtree(Arc::clone(child))?;

    if let Some(scan) = input.data.downcast_ref::<RemoteScanExec>() {
        let has_same_input = scan.targets().targets.len() == 1
            && (!input.transformed || Arc::ptr_eq(child.properties(), scan.fragment().properties()));
        let is_kept = has_same_input && (plan.is::<FilterExec>() || plan.is::<ProjectionExec>());
        let mode = if is_kept { ChildrenPropertiesMode::Keep } else { ChildrenPropertiesMode::Recompute };
        if let Some(absorbed) = absorbed(&for_shards(&plan)?, scan, mode)? {
            return Ok(Transformed::yes(absorbed));
        }
    }

    plan.map_children(|_| Ok(Transformed::new_transformed(Arc::clone(&input.data), input.transformed)))
}

/// The operator with settings that suit a shard.
pub fn for_shards(plan: &Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    match plan.downcast_ref::<FilterExec>().filter(|filter| filter.batch_size() != FILTER_BATCH_ROWS) {
        Some(filter) => filter_for_shards(FilterExecBuilder::from(filter)),
        None => Ok(Arc::clone(plan)),
    }
}

/// Builds a filter with settings that suit a shard.
pub fn filter_for_shards(filter: FilterExecBuilder) -> Result<Arc<dyn ExecutionPlan>> {
    Ok(Arc::new(filter.with_batch_size(FILTER_BATCH_ROWS).build()?))
}

/// Moves an operator directly above a scan into the scan's fragment; `None` if that is not possible. `mode` tells
/// whether the operator's properties are recomputed.
pub fn absorbed(
    plan: &Arc<dyn ExecutionPlan>,
    scan: &RemoteScanExec,
    mode: ChildrenPropertiesMode,
) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    // A shard runs a fragment's operators in order. Its leaf may try a filter earlier, but drops that try's errors.
    if plan.is::<BarrierExec>() {
        return Ok(Some(Arc::new(scan.behind_barrier()?)));
    }
    if let Some(sort) = plan.downcast_ref::<SortExec>()
        && let Some(sorted) = sorted_parts(sort, scan)?
    {
        return Ok(Some(sorted));
    }

    if !is_wanted(plan.as_ref()) || !is_pushable(plan.as_ref()) {
        return Ok(None);
    }
    if let Some(better) = choose_scan_strategy(plan, scan, mode)? {
        return Ok(Some(better));
    }

    let options = ReplaceChildrenOptions::new(mode);
    let fragment = Arc::clone(plan).replace_children(vec![Arc::clone(scan.fragment())], options)?;
    let fragment = without_constant_floats(&fragment).unwrap_or(fragment);
    if check_allowed(&fragment).is_err() {
        return Ok(None);
    }
    Ok(Some(Arc::new(scan.with_fragment(fragment)?)))
}

/// A sort without its float keys that have one value. A top-N stops once such a key changes, as it does from -0 to 0.
fn without_constant_floats(plan: &Arc<dyn ExecutionPlan>) -> Option<Arc<dyn ExecutionPlan>> {
    let sort = plan.downcast_ref::<SortExec>()?;
    let known = sort.input().properties().equivalence_properties();
    let keys = sort.expr().iter().filter(|key| {
        !key.expr.data_type(known.schema()).is_ok_and(|key| key.is_floating())
            || known.is_expr_constant(&key.expr).is_none()
    });
    let keys = LexOrdering::new(keys.cloned()).filter(|keys| keys.len() < sort.expr().len())?;
    Some(Arc::new(SortExec::new(keys, Arc::clone(sort.input())).with_fetch(sort.fetch())))
}

/// Whether an operator should run on shards. A sort without a limit would need memory for a whole chunk there; a top-N
/// does not.
fn is_wanted(plan: &dyn ExecutionPlan) -> bool {
    plan.downcast_ref::<SortExec>().is_none_or(|sort| sort.fetch().is_some_and(|rows| rows <= TOP_ROWS_MAX))
}
