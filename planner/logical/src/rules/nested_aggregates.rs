//! Finds the plans in which DataFusion's `AggregateStatistics` mistakes one aggregate for another. In search of a final
//! aggregate's partial one, that rule passes over any with a FILTER, and answers by the next one below.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use meridian_fragment::TreeWalk;

pub(super) fn has_filter_over_aggregate(plan: &Arc<dyn ExecutionPlan>) -> Result<bool> {
    plan.exists(|node| match node.downcast_ref::<AggregateExec>() {
        Some(outer) if outer.filter_expr().iter().any(Option::is_some) => {
            outer.input().exists(|inner| Ok(inner.is::<AggregateExec>()))
        }
        _ => Ok(false),
    })
}

#[cfg(test)]
mod tests {
    use arrow::array::AsArray;
    use arrow::datatypes::Int64Type;
    use datafusion::functions_aggregate::expr_fn::count;
    use datafusion::logical_expr::ExprFunctionExt;
    use datafusion::prelude::{col, dataframe, lit};

    use super::*;

    #[tokio::test]
    async fn datafusion_still_needs_statistics_kept_from_nested_aggregates() -> Result<()> {
        let inner = dataframe!("k" => [1, 2])?.aggregate(Vec::new(), vec![count(col("k")).alias("m")])?;
        let outer = inner.aggregate(Vec::new(), vec![count(lit(1)).filter(col("m").gt(lit(0))).build()?])?;

        let counted = outer.collect().await.map(|batches| batches[0].column(0).as_primitive::<Int64Type>().value(0));
        assert_ne!(counted.ok(), Some(1), "the outer aggregate counts: delete `has_filter_over_aggregate`");
        Ok(())
    }
}
