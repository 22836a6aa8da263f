//! Scalar subqueries must return a single row. DataFusion joins them to the outer rows, so a second row would duplicate
//! an outer row. This rule runs after all others. A subquery that may return several rows becomes an aggregate that
//! notes a second row. The query fails where the subquery's value is used.

use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Column, JoinType, Result};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Distinct, Expr, FetchType, LogicalPlan, LogicalPlanBuilder, Subquery};
use datafusion::optimizer::AnalyzerRule;
use meridian_fragment::only_one::only_one;
use meridian_fragment::{PlanWalk, TreeWalk};

use crate::functions::single::up_to_two;

#[derive(Debug)]
pub(crate) struct SingleRows;

impl AnalyzerRule for SingleRows {
    fn name(&self) -> &str {
        "single_row_subqueries"
    }

    fn analyze(&self, plan: LogicalPlan, _config: &ConfigOptions) -> Result<LogicalPlan> {
        plan.transform_up_nested(rewrite_plan).data()
    }
}

fn rewrite_plan(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let names = NamePreserver::new(&plan);
    let plan = plan.map_exprs(|expr| {
        let name = names.save(&expr);
        let rewritten = expr.transform_up(rewrite)?;
        Ok(rewritten.update_data(|expr| name.restore(expr)))
    })?;
    // Recomputed for every node, since its inputs may have changed.
    plan.map_data(LogicalPlan::recompute_schema)
}

fn rewrite(expr: Expr) -> Result<Transformed<Expr>> {
    match expr {
        // A subquery with several columns is rejected later, with its own error.
        Expr::ScalarSubquery(subquery)
            if subquery.subquery.schema().fields().len() == 1 && !has_one_row(&subquery.subquery) =>
        {
            Ok(Transformed::yes(only_one(Expr::ScalarSubquery(guarded(subquery)?))))
        }
        expr => Ok(Transformed::no(expr)),
    }
}

fn guarded(subquery: Subquery) -> Result<Subquery> {
    let (qualifier, field) = subquery.subquery.schema().qualified_field(0);
    let value = Expr::Column(Column::from((qualifier, field)));
    let mut plan = LogicalPlanBuilder::from(Arc::clone(&subquery.subquery));
    if subquery.outer_ref_columns.is_empty() {
        // Two rows are enough to detect the error. A correlated subquery gets no limit, since it would apply to the
        // rows of all outer rows together.
        plan = plan.limit(0, Some(2))?;
    }
    let plan = plan.aggregate(Vec::<Expr>::new(), vec![up_to_two(value)])?.build()?;
    Ok(Subquery { subquery: Arc::new(plan), ..subquery })
}

/// Whether a plan certainly returns at most one row. `LogicalPlan::max_rows` does not know that for `SELECT 1`.
fn has_one_row(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::EmptyRelation(_) => true,
        LogicalPlan::Values(values) => values.values.len() <= 1,
        LogicalPlan::Aggregate(aggregate) => aggregate.group_expr.is_empty(),
        LogicalPlan::Limit(limit) => {
            matches!(limit.get_fetch_type(), Ok(FetchType::Literal(Some(0 | 1)))) || has_one_row(&limit.input)
        }
        LogicalPlan::Sort(sort) => sort.fetch.is_some_and(|rows| rows <= 1) || has_one_row(&sort.input),
        LogicalPlan::Projection(projection) => has_one_row(&projection.input),
        LogicalPlan::Filter(filter) => has_one_row(&filter.input),
        LogicalPlan::Window(window) => has_one_row(&window.input),
        LogicalPlan::SubqueryAlias(alias) => has_one_row(&alias.input),
        LogicalPlan::Distinct(Distinct::All(input)) => has_one_row(input),
        LogicalPlan::Join(join) if join.join_type != JoinType::Full => {
            has_one_row(&join.left) && has_one_row(&join.right)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use datafusion::prelude::{SessionConfig, SessionContext, col, dataframe, scalar_subquery};

    use super::*;

    #[tokio::test]
    async fn datafusion_still_needs_this_module() -> Result<()> {
        // As in `state::config`, subqueries become joins.
        let mut config = SessionConfig::new();
        config.options_mut().optimizer.enable_physical_uncorrelated_scalar_subquery = false;
        let two_rows = dataframe!("k" => [1, 2])?.select([col("k")])?.into_unoptimized_plan();
        let query =
            SessionContext::new_with_config(config).read_empty()?.select([scalar_subquery(Arc::new(two_rows))])?;

        let rows = query.collect().await.map(|batches| batches.iter().map(|batch| batch.num_rows()).sum::<usize>());
        assert_eq!(rows.ok(), Some(2), "an error is right: delete subqueries.rs");
        Ok(())
    }
}
