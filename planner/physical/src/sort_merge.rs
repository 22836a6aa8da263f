//! A join whose left side does not fit into memory sorts both sides, since sorts can spill.

use std::sync::Arc;

use arrow::compute::SortOptions;
use datafusion::common::Result;
use datafusion::physical_expr::expressions::UnKnownColumn;
use datafusion::physical_expr::{LexOrdering, PhysicalSortExpr};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::joins::SortMergeJoinExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{ExecutionPlanProperties, Partitioning};
use meridian_fragment::join::{ExecPlanRef, InMemoryJoin, JoinExprRef};

/// The join in one partition; `None` if it has no keys to sort by, or is NOT IN.
pub(crate) fn sort_merge(join: &InMemoryJoin, left: &ExecPlanRef, right: &ExecPlanRef) -> Result<Option<ExecPlanRef>> {
    sorted_sides(join, left, right).map(|[left, right]| merge_join(join, left, right)).transpose()
}

pub(crate) fn sorted_sides(join: &InMemoryJoin, left: &ExecPlanRef, right: &ExecPlanRef) -> Option<[ExecPlanRef; 2]> {
    if join.null_aware_keys.is_some() {
        return None;
    }
    let (left_keys, right_keys): (Vec<_>, Vec<_>) = join.on.iter().cloned().unzip();
    Some([sorted(left, left_keys)?, sorted(right, right_keys)?])
}

/// The join of the rows of [`sorted_sides`].
pub(crate) fn merge_join(join: &InMemoryJoin, left: ExecPlanRef, right: ExecPlanRef) -> Result<ExecPlanRef> {
    let (on, options) = (join.on.clone(), vec![SortOptions::default(); join.on.len()]);
    let merged =
        SortMergeJoinExec::try_new(left, right, on, join.filter.clone(), join.kind, options, join.null_equality())?;
    Ok(Arc::new(merged.with_projection(join.projection.clone())?))
}

fn sorted(plan: &ExecPlanRef, keys: Vec<JoinExprRef>) -> Option<ExecPlanRef> {
    let order = LexOrdering::new(keys.into_iter().map(PhysicalSortExpr::new_default))?;
    Some(Arc::new(SortExec::new(order, Arc::new(CoalescePartitionsExec::new(Arc::clone(plan))))))
}

/// The rows of `plan` in the partitions and the order of `model`, on which the operators above may rely.
pub(crate) fn arranged_like(model: &ExecPlanRef, mut plan: ExecPlanRef) -> Result<ExecPlanRef> {
    if let hashed @ Partitioning::Hash(keys, _) = model.output_partitioning()
        && !keys.iter().any(|key| key.is::<UnKnownColumn>())
    {
        plan = Arc::new(RepartitionExec::try_new(plan, hashed.clone())?);
    }
    if let Some(order) = model.output_ordering() {
        plan = Arc::new(SortExec::new(order.clone(), plan).with_preserve_partitioning(true));
    }
    Ok(plan)
}
