//! DataFusion leaves out the exchange below a partitioned aggregate whose input is one partition with at most one row.
//! It may later remove the merge that made this partition, and then rejects its own plan. This rule adds the exchange.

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

#[cfg(test)]
mod tests {
    use arrow::array::RecordBatch;
    use arrow::datatypes::{DataType, Field, Schema};
    use datafusion::datasource::MemTable;
    use datafusion::prelude::{SessionConfig, SessionContext, col};

    use super::*;

    #[tokio::test]
    async fn datafusion_still_needs_this_module() -> Result<()> {
        let schema = Arc::new(Schema::new(["k", "v"].map(|name| Field::new(name, DataType::Int32, true)).to_vec()));
        let partition = vec![RecordBatch::new_empty(Arc::clone(&schema))];
        let table = MemTable::try_new(schema, vec![partition.clone(), partition])?;
        let config = SessionConfig::new().with_target_partitions(2).with_round_robin_repartition(false);
        let rows = SessionContext::new_with_config(config).read_table(Arc::new(table))?;

        // The first sort merges the partitions, and the second one takes that merge away.
        let query = rows.sort_by(vec![col("v")])?.aggregate(vec![col("k")], vec![])?.sort_by(vec![col("k")])?;
        let error = query.create_physical_plan().await.expect_err("the plan is valid: delete local_groups.rs");
        assert!(error.to_string().contains("does not satisfy distribution requirements"), "{error}");
        Ok(())
    }
}
