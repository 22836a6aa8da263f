//! DataFusion drops a sort whose order it can prove, and may then drop the column that the proof needs. Its planner
//! rejects such a plan, so the sort is put back.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlanProperties;
use datafusion::physical_plan::sorts::sort::SortExec;
use meridian_fragment::TreeWalk;
use meridian_fragment::join::ExecPlanRef;

/// Sorts each input that is not known to have the order which its operator needs.
#[derive(Debug)]
pub(super) struct RestoredOrders;

impl PhysicalOptimizerRule for RestoredOrders {
    fn name(&self) -> &'static str {
        "restored_orders"
    }

    fn schema_check(&self) -> bool {
        false
    }

    fn optimize(&self, plan: ExecPlanRef, _config: &ConfigOptions) -> Result<ExecPlanRef> {
        plan.transform_up(sort_inputs).data()
    }
}

fn sort_inputs(operator: ExecPlanRef) -> Result<Transformed<ExecPlanRef>> {
    let orders = operator.required_input_ordering();
    if orders.iter().all(Option::is_none) {
        return Ok(Transformed::no(operator));
    }

    let mut orders = orders.into_iter();
    operator.map_children(|input| {
        let Some(order) = orders.next().flatten() else { return Ok(Transformed::no(input)) };
        let order = order.into_single();
        if input.equivalence_properties().ordering_satisfy_requirement(order.clone())? {
            return Ok(Transformed::no(input));
        }

        let is_partitioned = input.output_partitioning().partition_count() > 1;
        let sort: ExecPlanRef = Arc::new(SortExec::new(order.into(), input).with_preserve_partitioning(is_partitioned));
        Ok(Transformed::yes(sort))
    })
}
