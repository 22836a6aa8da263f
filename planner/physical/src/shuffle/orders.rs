//! The order of rows in the gateway's plan. A shuffle loses it, so a stage must sort again wherever it matters.

use std::sync::Arc;

use arrow::datatypes::Schema;
use datafusion::common::{Result, plan_err};
use datafusion::physical_expr::expressions::CastExpr;
use datafusion::physical_expr::{AcrossPartitions, LexOrdering};
use datafusion::physical_plan::ExecutionPlanProperties;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use meridian_fragment::BroadcastHashJoinExec;
use meridian_fragment::join::{ExecPlanRef, JoinExprRef, substituted};

use crate::remote_scan::RemoteScanExec;

/// All that is known about the order of a plan's rows. Fails if they are in an order that no sort could restore.
pub(super) fn order_of(plan: &ExecPlanRef) -> Result<Option<&LexOrdering>> {
    if has_own_values(plan) || has_lost_keys(plan) {
        return plan_err!("the rows of {} are sorted by keys that they do not have", plan.name());
    }
    Ok(plan.output_ordering())
}

/// Whether a column has one value in each partition, as the label of a union's branch has. DataFusion merges by such a
/// key without sorting by it, so the partitions must stay apart until they are merged.
pub(super) fn has_own_values(plan: &ExecPlanRef) -> bool {
    let constants = plan.equivalence_properties().constants();
    plan.output_partitioning().partition_count() > 1
        && constants.iter().any(|constant| constant.across_partitions == AcrossPartitions::Heterogeneous)
}

/// Whether the rows are sorted by more keys than the plan reports, since an operator has dropped their columns.
pub(super) fn has_lost_keys(plan: &ExecPlanRef) -> bool {
    if let Some(scan) = plan.downcast_ref::<RemoteScanExec>() {
        return has_lost_keys(scan.fragment());
    }
    if plan.is::<SortExec>() || plan.is::<AggregateExec>() {
        return false;
    }

    let mut inputs = plan.children().into_iter().zip(plan.maintains_input_order());
    inputs.any(|(input, keeps_order)| {
        (keeps_order || plan.is::<BroadcastHashJoinExec>()) && (drops_keys(plan, input) || has_lost_keys(input))
    })
}

/// Whether an operator that keeps the order of its input leaves a key of that order unreported.
fn drops_keys(plan: &ExecPlanRef, input: &ExecPlanRef) -> bool {
    let Some(order) = input.output_ordering() else { return false };
    let Some(reported) = plan.output_ordering() else { return true };
    let Some(projection) = plan.downcast_ref::<ProjectionExec>() else { return order.len() > reported.len() };

    // A projection also reports coarser keys, such as the hour of a time that it drops. So their number tells nothing.
    let schema = input.schema();
    let equal_values = input.equivalence_properties().eq_group();
    let normalize = |key: &JoinExprRef| equal_values.normalize_expr(Arc::clone(strip_integer_cast(key, &schema)));

    let mut kept: Vec<JoinExprRef> = Vec::new();
    for key in reported {
        let source = substituted(&key.expr, &|position| Arc::clone(&projection.expr()[position].expr));
        let Ok(source) = source else { return true };
        kept.push(normalize(&source));
    }
    order.iter().any(|key| !kept.contains(&normalize(&key.expr)))
}

/// A cast between integers, as of a row number, keeps different values apart.
fn strip_integer_cast<'a>(value: &'a JoinExprRef, schema: &Schema) -> &'a JoinExprRef {
    let Some(cast) = value.downcast_ref::<CastExpr>() else { return value };
    let reads_integer = cast.expr().data_type(schema).is_ok_and(|data_type| data_type.is_integer());
    if reads_integer && cast.cast_type().is_integer() { cast.expr() } else { value }
}
