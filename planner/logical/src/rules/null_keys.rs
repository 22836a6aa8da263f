//! Makes `IS NOT DISTINCT FROM` the key of a join only after all other rules.
//!
//! DataFusion notes once for a whole join whether NULL equals NULL. Its rules move keys between joins and add keys from
//! WHERE without regard to that, so `=` would match NULLs, or `IS NOT DISTINCT FROM` would not.

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::extract_equijoin_predicate::ExtractEquijoinPredicate;
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use meridian_fragment::PlanWalk;

use super::signed_zeros::SignedZeros;

/// DataFusion's rule for the keys of joins, for `=` alone.
#[derive(Debug, Default)]
pub(crate) struct StrictKeys(ExtractEquijoinPredicate);

impl OptimizerRule for StrictKeys {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let LogicalPlan::Join(before) = &plan else { return Ok(Transformed::no(plan)) };
        let keyed = self.0.rewrite(plan.clone(), config)?;
        let is_strict = matches!(&keyed.data, LogicalPlan::Join(after) if after.null_equality == before.null_equality);
        Ok(if is_strict { keyed } else { Transformed::no(plan) })
    }
}

/// Finds keys for the joins of an optimized plan that have none yet.
pub(crate) fn with_null_keys(plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<LogicalPlan> {
    let keyed = plan.transform_up_nested(|plan| match &plan {
        LogicalPlan::Join(join) if join.on.is_empty() => {
            ExtractEquijoinPredicate.rewrite(plan, config)?.transform_data(|plan| SignedZeros.rewrite(plan, config))
        }
        _ => Ok(Transformed::no(plan)),
    });
    keyed.data()
}

#[cfg(test)]
mod tests {
    use datafusion::logical_expr::{Operator, binary_expr};
    use datafusion::prelude::{JoinType, col, dataframe};

    #[tokio::test]
    async fn datafusion_still_needs_this_module() -> datafusion::common::Result<()> {
        let rows = dataframe!("k" => [Some(1), Some(2)], "v" => [Some(1), None])?;
        let same_key = binary_expr(col("a.k"), Operator::IsNotDistinctFrom, col("b.k"));
        let joined = rows.clone().alias("a")?.join_on(rows.alias("b")?, JoinType::Inner, [same_key])?;
        assert_eq!(
            joined.filter(col("a.v").eq(col("b.v")))?.count().await?,
            2,
            "one row is right: delete null_keys.rs"
        );
        Ok(())
    }
}
