//! Keeps DataFusion from acting on wrong functional dependencies.
//!
//! Over a join with a subquery that is unique in `k`, DataFusion takes the result of `GROUP BY k, v` for unique in `k`
//! too. It then drops DISTINCT, sort keys, group keys and whole joins. So a plan with such an aggregate loses
//! its dependencies before each optimizer rule that reads them.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{FunctionalDependencies, Result};
use datafusion::logical_expr::{Aggregate, Distinct, Expr, LogicalPlan, MaterializedCtePlan};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use meridian_fragment::{PlanWalk, TreeWalk};

/// The rule that must run before DataFusion's rule of this name.
pub(crate) fn guard_of(rule: &str) -> Option<Arc<dyn OptimizerRule + Send + Sync>> {
    match rule {
        "replace_distinct_aggregate" => Some(Arc::new(DistinctOverJoins)),
        "eliminate_join" | "eliminate_duplicated_expr" | "optimize_projections" => Some(Arc::new(ForgetDependencies)),
        _ => None,
    }
}

#[derive(Debug)]
struct ForgetDependencies;

impl OptimizerRule for ForgetDependencies {
    fn name(&self) -> &str {
        "forget_dependencies"
    }

    fn rewrite(&self, plan: LogicalPlan, _config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let search = plan.apply_nested(|node| {
            Ok(if claims_a_shorter_key(node) { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
        })?;
        if search == TreeNodeRecursion::Stop { plan.transform_up_nested(forget) } else { Ok(Transformed::no(plan)) }
    }
}

/// Turns DISTINCT over a join into an aggregate. DataFusion's rule derives dependencies as it goes, and trusts them.
#[derive(Debug)]
struct DistinctOverJoins;

impl OptimizerRule for DistinctOverJoins {
    fn name(&self) -> &str {
        "distinct_over_joins"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(&self, plan: LogicalPlan, _config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let may_repeat = |node: &LogicalPlan| {
            Ok(matches!(node, LogicalPlan::Join(_) | LogicalPlan::Unnest(_) | LogicalPlan::MaterializedCte(_)))
        };
        match plan {
            LogicalPlan::Distinct(Distinct::All(input))
                if !input.schema().fields().is_empty() && input.exists(may_repeat)? =>
            {
                let columns = input.schema().columns().into_iter().map(Expr::Column).collect();
                Ok(Transformed::yes(LogicalPlan::Aggregate(Aggregate::try_new(input, columns, vec![])?)))
            }
            plan => Ok(Transformed::no(plan)),
        }
    }
}

fn claims_a_shorter_key(node: &LogicalPlan) -> bool {
    let LogicalPlan::Aggregate(aggregate) = node else { return false };
    aggregate.schema.functional_dependencies().iter().any(|key| key.source_indices.len() < aggregate.group_expr.len())
}

fn forget(mut plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let schema = match &mut plan {
        LogicalPlan::Aggregate(node) => &mut node.schema,
        LogicalPlan::Distinct(Distinct::On(node)) => &mut node.schema,
        LogicalPlan::Join(node) => &mut node.schema,
        LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(node)) => &mut node.schema,
        LogicalPlan::Projection(node) => &mut node.schema,
        LogicalPlan::SubqueryAlias(node) => &mut node.schema,
        LogicalPlan::Unnest(node) => &mut node.schema,
        LogicalPlan::Window(node) => &mut node.schema,
        _ => return Ok(Transformed::no(plan)),
    };
    if schema.functional_dependencies().is_empty() {
        return Ok(Transformed::no(plan));
    }
    *schema = Arc::new(schema.as_ref().clone().with_functional_dependencies(FunctionalDependencies::empty())?);
    Ok(Transformed::yes(plan))
}

#[cfg(test)]
mod tests {
    use datafusion::prelude::{JoinType, col, dataframe};

    #[tokio::test]
    async fn datafusion_still_needs_this_module() -> datafusion::common::Result<()> {
        let keys = dataframe!("k" => [1])?.aggregate(vec![col("k")], vec![])?;
        let pairs = keys.join_on(dataframe!("v" => [1, 2])?, JoinType::Inner, [])?;
        let distinct = pairs.aggregate(vec![col("k"), col("v")], vec![])?.select_columns(&["k"])?.distinct()?;
        let batches = distinct.collect().await?;
        assert_eq!(
            batches.iter().map(|batch| batch.num_rows()).sum::<usize>(),
            2,
            "one row is right: delete dependencies.rs"
        );
        Ok(())
    }
}
