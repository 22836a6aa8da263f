//! DataFusion moves a narrow projection below a filter, also one that computes. `SELECT id, a / b FROM t WHERE id = 2`
//! would then divide in the rows that WHERE removes. It also moves projections that drop sort keys into joins.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::physical_expr::expressions::{CaseExpr, Column, Literal};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::NestedLoopJoinExec;
use datafusion::physical_plan::projection::ProjectionExec;
use meridian_fragment::TreeWalk;

/// Most terms of a join condition whose parts become columns. DataFusion compares each such column with all others.
const SPLIT_TERMS_MAX: usize = 256;

/// Whether a rule has moved a computation below a filter.
pub(crate) fn computes_earlier(before: &Arc<dyn ExecutionPlan>, after: &Arc<dyn ExecutionPlan>) -> bool {
    !Arc::ptr_eq(before, after) && filters_above_computations(after, 0) > filters_above_computations(before, 0)
}

fn filters_above_computations(plan: &Arc<dyn ExecutionPlan>, filters: usize) -> usize {
    let computed = plan.downcast_ref::<ProjectionExec>().map_or(0, |projection| {
        projection.expr().iter().filter(|item| !item.expr.is::<Column>() && !item.expr.is::<Literal>()).count()
    });
    let below = filters + usize::from(plan.is::<FilterExec>());
    let of_inputs = || plan.children().into_iter().map(|input| filters_above_computations(input, below)).sum::<usize>();
    filters * computed + meridian_planner_binder::deeper(of_inputs)
}

/// Whether a rule has dropped the sort keys of a join whose order may be that of the result. A join that changes its
/// method while it runs keeps only the order that it reports.
pub(crate) fn hides_join_order(before: &Arc<dyn ExecutionPlan>, after: &Arc<dyn ExecutionPlan>) -> bool {
    !Arc::ptr_eq(before, after) && sort_keys_of_joins(after) < sort_keys_of_joins(before)
}

fn sort_keys_of_joins(plan: &Arc<dyn ExecutionPlan>) -> usize {
    let (inputs, properties) = (plan.children(), plan.properties());
    let is_serial_join = inputs.len() == 2 && properties.output_partitioning().partition_count() == 1;
    let own = properties.output_ordering().filter(|_| is_serial_join).map_or(0, |order| order.len());
    own + meridian_planner_binder::deeper(|| inputs.into_iter().map(sort_keys_of_joins).sum::<usize>())
}

/// Whether the condition of a nested loop is long or has a CASE. DataFusion would compute the parts that read one side
/// in advance, for all rows of that side, also those of a branch.
pub(crate) fn has_indivisible_join(plan: &Arc<dyn ExecutionPlan>) -> Result<bool> {
    plan.exists(|node| match node.downcast_ref::<NestedLoopJoinExec>().and_then(NestedLoopJoinExec::filter) {
        Some(filter) => {
            let mut terms = 0;
            filter.expression().exists(|part| {
                terms += 1;
                Ok(terms > SPLIT_TERMS_MAX || part.is::<CaseExpr>())
            })
        }
        None => Ok(false),
    })
}

#[cfg(test)]
mod tests {
    use datafusion::prelude::{JoinType, SessionConfig, SessionContext, col, dataframe, lit, when};
    use meridian_planner_base::errors::translate;

    use super::*;

    #[tokio::test]
    async fn datafusion_still_needs_computations_kept_above_filters() -> Result<()> {
        let batches = dataframe!("id" => [1, 2], "a" => [1, 4], "b" => [0, 2])?.collect().await?;

        // With more partitions, an exchange would stand between the filter and the projection.
        let context = SessionContext::new_with_config(SessionConfig::new().with_target_partitions(1));
        let rows = context.read_batches(batches)?;
        let query = rows.filter(col("id").eq(lit(2)))?.select([col("id"), col("a") / col("b")])?;

        let error = query.collect().await.expect_err("the removed row is not divided: delete `computes_earlier`");
        assert_eq!(translate(&error).sqlstate, "22012");
        Ok(())
    }

    #[tokio::test]
    async fn datafusion_still_needs_cases_kept_whole_in_joins() -> Result<()> {
        let quotient = when(col("b").not_eq(col("z")), col("a") / col("b")).otherwise(lit(0))?;
        let left = dataframe!("a" => [1], "b" => [0])?;
        let joined = left.join_on(dataframe!("z" => [0])?, JoinType::Inner, [quotient.gt(col("z"))])?;

        let error = joined.collect().await.expect_err("the branch waits: delete CASE from `has_indivisible_join`");
        assert_eq!(translate(&error).sqlstate, "22012");
        Ok(())
    }
}
