//! Rows stay sorted when a projection drops their sort keys, as in `SELECT v ... ORDER BY time`. DataFusion no longer
//! reports that order, so a rule cannot restore it above the projection, and must do its work below.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_plan::ExecutionPlanProperties;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use meridian_fragment::join::{ExecPlanRef, JoinExprRef, column, position_of};

/// Whether any operator of a plan drops sort keys.
pub(super) fn has_hidden_order(plan: &ExecPlanRef) -> bool {
    drops_sort_keys(plan) || plan.children().into_iter().any(has_hidden_order)
}

/// Whether the rows of an operator are sorted by more keys than it reports.
pub(super) fn hides_order(plan: &ExecPlanRef) -> bool {
    let keeps_order = plan.is::<ProjectionExec>() || plan.is::<FilterExec>() || plan.is::<CooperativeExec>();
    keeps_order && (drops_sort_keys(plan) || plan.children().into_iter().any(hides_order))
}

/// A filter that drops sort keys, as a projection over a filter of whole rows; `None` for any other operator.
pub(super) fn with_separate_projection(plan: &ExecPlanRef) -> Result<Option<ExecPlanRef>> {
    let filter = plan.downcast_ref::<FilterExec>().filter(|_| plan.fetch().is_none() && drops_sort_keys(plan));
    let (Some(filter), Some(outputs)) = (filter, outputs_of(plan)) else { return Ok(None) };
    let rows = FilterExec::try_new(Arc::clone(filter.predicate()), Arc::clone(filter.input()))?;
    let schema = plan.schema();
    let names = schema.fields().iter().map(|field| field.name().clone());
    Ok(Some(Arc::new(ProjectionExec::try_new(outputs.into_iter().zip(names), Arc::new(rows))?)))
}

/// The result of an ORDER BY has one partition. Several partitions are merged by keys that they report.
fn drops_sort_keys(plan: &ExecPlanRef) -> bool {
    let ([input], 1) = (&plan.children()[..], plan.output_partitioning().partition_count()) else { return false };
    let Some(order) = input.output_ordering() else { return false };
    let Some(outputs) = outputs_of(plan) else { return false };
    let is_output = |position| outputs.iter().any(|output| position_of(output) == Some(position));
    let is_kept = |key: &JoinExprRef| {
        outputs.contains(key) || collect_columns(key).iter().all(|column| is_output(column.index()))
    };
    !order.iter().all(|key| is_kept(&key.expr))
}

/// The columns of a projection or of a filter that projects, as expressions over its input.
fn outputs_of(plan: &ExecPlanRef) -> Option<Vec<JoinExprRef>> {
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        return Some(projection.expr().iter().map(|item| Arc::clone(&item.expr)).collect());
    }
    let filter = plan.downcast_ref::<FilterExec>()?;
    let schema = filter.input().schema();
    Some(filter.projection().as_ref()?.iter().map(|position| column(&schema, *position)).collect())
}
