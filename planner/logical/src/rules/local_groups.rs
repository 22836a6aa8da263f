//! DataFusion may leave out the exchange below a partitioned aggregate whose input it knows to be empty, and then
//! rejects its own plan. This rule adds the exchange.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::{ExecutionPlanProperties, Partitioning};
use meridian_fragment::TreeWalk;
use meridian_fragment::join::ExecPlanRef;

#[derive(Debug)]
pub(super) struct LocalGroups;

impl PhysicalOptimizerRule for LocalGroups {
    fn name(&self) -> &'static str {
        "local_groups"
    }

    fn schema_check(&self) -> bool {
        false
    }

    fn optimize(&self, plan: ExecPlanRef, _config: &ConfigOptions) -> Result<ExecPlanRef> {
        let mended = plan.transform_up(|node| {
            let is_partitioned = |aggregate: &&AggregateExec| {
                *aggregate.mode() == AggregateMode::SinglePartitioned
                    && !aggregate.input_keeps_groups_local(aggregate.input().as_ref(), true)
            };
            let Some(aggregate) = node.downcast_ref::<AggregateExec>().filter(is_partitioned) else {
                return Ok(Transformed::no(node));
            };
            let input = Arc::clone(aggregate.input());
            let Partitioning::UnknownPartitioning(count @ 2..) = *input.output_partitioning() else {
                return Ok(Transformed::no(node));
            };
            let partitioning = Partitioning::Hash(aggregate.group_expr().input_exprs(), count);
            let exchange = Arc::new(RepartitionExec::try_new(input, partitioning)?);
            replace_children_if_necessary(node, vec![exchange]).map(Transformed::yes)
        });
        mended.data()
    }
}
