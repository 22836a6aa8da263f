//! The order of rows in the gateway's plan. A shuffle loses it, so a stage must sort again wherever it matters.

use datafusion::common::{Result, plan_err};
use datafusion::physical_expr::{AcrossPartitions, LexOrdering};
use datafusion::physical_plan::ExecutionPlanProperties;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use meridian_fragment::BroadcastHashJoinExec;
use meridian_fragment::join::ExecPlanRef;

use crate::remote_scan::RemoteScanExec;

/// All that is known about the order of a plan's rows. Fails if they are in an order that no sort could restore.
pub(super) fn order_of(plan: &ExecPlanRef) -> Result<Option<&LexOrdering>> {
    // DataFusion does not sort by a key that has one value in each partition, although it merges by that key.
    let constants = plan.equivalence_properties().constants();
    let has_own_values = plan.output_partitioning().partition_count() > 1
        && constants.iter().any(|constant| constant.across_partitions == AcrossPartitions::Heterogeneous);

    if has_own_values || has_lost_keys(plan) {
        return plan_err!("the rows of {} are sorted by keys that they do not have", plan.name());
    }
    Ok(plan.output_ordering())
}

/// Whether the rows are sorted by more keys than the plan reports, since an operator has dropped their columns.
pub(super) fn has_lost_keys(plan: &ExecPlanRef) -> bool {
    if let Some(scan) = plan.downcast_ref::<RemoteScanExec>() {
        return has_lost_keys(scan.fragment());
    }
    if plan.is::<SortExec>() || plan.is::<AggregateExec>() {
        return false;
    }

    let key_count = |plan: &ExecPlanRef| plan.output_ordering().map_or(0, |order| order.len());
    let mut inputs = plan.children().into_iter().zip(plan.maintains_input_order());
    inputs.any(|(input, keeps_order)| {
        (keeps_order || plan.is::<BroadcastHashJoinExec>())
            && (key_count(input) > key_count(plan) || has_lost_keys(input))
    })
}
