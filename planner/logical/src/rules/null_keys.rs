//! Makes `IS NOT DISTINCT FROM` the key of a join only after all other rules.
//!
//! DataFusion notes once for a whole join whether NULL equals NULL. It adds keys from a join's condition without regard
//! to that, so `=` would match NULLs.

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
    use datafusion::common::NullEquality;
    use datafusion::logical_expr::LogicalPlanBuilder;
    use datafusion::optimizer::OptimizerContext;
    use datafusion::prelude::{JoinType, col, dataframe};

    use super::*;

    #[test]
    fn datafusion_still_needs_this_module() -> Result<()> {
        let left = dataframe!("k" => [1], "v" => [1])?.into_unoptimized_plan();
        let right = dataframe!("j" => [1], "w" => [1])?.alias("other")?.into_unoptimized_plan();
        let keys = (vec!["k"], vec!["j"]);
        let strict = col("v").eq(col("w"));
        let plan = LogicalPlanBuilder::from(left)
            .join_detailed(right, JoinType::Inner, keys, Some(strict), NullEquality::NullEqualsNull)?
            .build()?;

        let keyed = ExtractEquijoinPredicate.rewrite(plan, &OptimizerContext::new())?.data;
        let LogicalPlan::Join(join) = keyed else { panic!("{keyed}") };
        let matches_nulls = join.on.len() == 2 && join.null_equality == NullEquality::NullEqualsNull;
        assert!(matches_nulls, "`=` matches no NULLs: delete null_keys.rs");
        Ok(())
    }
}
