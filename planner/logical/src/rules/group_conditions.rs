//! Keeps conditions on groups that name no key above the aggregate, and conditions that would grow where they are.
//!
//! DataFusion pushes a condition below the aggregate if all columns that it names are keys, which is also true if it
//! names none. `SELECT count(*) FROM t HAVING random() > 2` returns no row. Below the aggregate the condition would
//! only empty the input, and the query would return a row with a count of 0.
//!
//! DataFusion also copies a condition on a join's key to the other side. A volatile one would then be decided twice.

use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::common::{DataFusionError, Result};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Expr, Filter, Join, LogicalPlan};
use datafusion::optimizer::push_down_filter::PushDownFilter;
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

use super::barrier::filter_below_barrier;
use super::decorrelate::filter_outer_rows;
use crate::expansion::grows_below;

#[derive(Debug, Default)]
pub(crate) struct FilterPushDown(PushDownFilter);

impl OptimizerRule for FilterPushDown {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        if let Some(filtered) = filter_below_barrier(&plan) {
            return Ok(filtered);
        }
        if let Some(filtered) = filter_outer_rows(&plan)? {
            return Ok(filtered);
        }
        if let Some((staying, rest)) = without_chances(&plan) {
            let pushed = self.rewrite(rest, config)?;
            return Ok(pushed.update_data(|plan| LogicalPlan::Filter(Filter::new(staying, Arc::new(plan)))));
        }
        if has_volatile_key_condition(&plan) {
            return self.push_without_keys(plan, config);
        }
        let Some((conditions, input)) = conditions_of(&plan) else { return self.0.rewrite(plan, config) };
        let is_aggregate = matches!(input.as_ref(), LogicalPlan::Aggregate(_));
        let may_move =
            |condition: &&Expr| (!is_aggregate || may_be_on_keys(condition)) && !grows_below(condition, input);
        let (moving, others): (Vec<&Expr>, Vec<&Expr>) = conditions.into_iter().partition(may_move);
        let Some(others) = conjunction(others.into_iter().cloned()) else { return self.0.rewrite(plan, config) };
        let Some(moving) = conjunction(moving.into_iter().cloned()) else { return Ok(Transformed::no(plan)) };
        let pushed = self.0.rewrite(LogicalPlan::Filter(Filter::new(moving, Arc::clone(input))), config)?;
        Ok(pushed.update_data(|plan| LogicalPlan::Filter(Filter::new(others, Arc::new(plan)))))
    }
}

impl FilterPushDown {
    /// Pushes conditions into a join whose keys are hidden meanwhile, so that nothing is inferred from them.
    fn push_without_keys(
        &self,
        mut plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        let keys = std::mem::take(&mut join_below_filters(&mut plan)?.on);
        let mut pushed = self.0.rewrite(plan, config)?;
        join_below_filters(&mut pushed.data)?.on = keys;
        Ok(pushed)
    }
}

/// The volatile conditions without columns above a join, and the plan without them. `random() < 0.1` picks among the
/// joined rows, but DataFusion would move it into one side.
fn without_chances(mut plan: &LogicalPlan) -> Option<(Expr, LogicalPlan)> {
    let mut terms = Vec::new();
    while let LogicalPlan::Filter(filter) = plan {
        terms.splice(0..0, split_conjunction(&filter.predicate));
        plan = &filter.input;
    }
    let is_chance =
        |term: &&Expr| matches!(plan, LogicalPlan::Join(_)) && !term.any_column_refs() && term.is_volatile();
    let (chances, others): (Vec<_>, Vec<_>) = terms.into_iter().partition(is_chance);
    let chances = conjunction(chances.into_iter().cloned())?;
    let filtered = |predicate| LogicalPlan::Filter(Filter::new(predicate, Arc::new(plan.clone())));
    Some((chances, conjunction(others.into_iter().cloned()).map_or_else(|| plan.clone(), filtered)))
}

fn join_below_filters(plan: &mut LogicalPlan) -> Result<&mut Join> {
    match plan {
        LogicalPlan::Filter(filter) => join_below_filters(Arc::make_mut(&mut filter.input)),
        LogicalPlan::Join(join) => Ok(join),
        _ => Err(DataFusionError::Internal("no join lies below the filters".to_owned())),
    }
}

/// Whether the plan is a join, below any filters, with a volatile condition that names one of its keys.
fn has_volatile_key_condition(mut plan: &LogicalPlan) -> bool {
    let mut predicates = Vec::new();
    while let LogicalPlan::Filter(filter) = plan {
        predicates.push(&filter.predicate);
        plan = &filter.input;
    }
    let LogicalPlan::Join(join) = plan else { return false };
    let keys = || join.on.iter().flat_map(|(left, right)| [left, right]).filter_map(Expr::try_as_col);
    let mut conditions = predicates.into_iter().chain(&join.filter).flat_map(split_conjunction);
    conditions.any(|condition| condition.is_volatile() && keys().any(|key| condition.column_refs().contains(key)))
}

/// The conditions of all adjacent filters above an aggregate or a projection. They are taken together, because
/// DataFusion's rule would merge the filters.
fn conditions_of(plan: &LogicalPlan) -> Option<(Vec<&Expr>, &Arc<LogicalPlan>)> {
    let (mut plan, mut conditions) = (plan, Vec::new());
    while let LogicalPlan::Filter(filter) = plan {
        conditions.extend(split_conjunction(&filter.predicate));
        if matches!(filter.input.as_ref(), LogicalPlan::Aggregate(_) | LogicalPlan::Projection(_)) {
            return Some((conditions, &filter.input));
        }
        plan = &filter.input;
    }
    None
}

/// Whether a condition can be checked before the rows are grouped. A volatile condition must be evaluated once per
/// group, not once per row.
fn may_be_on_keys(condition: &Expr) -> bool {
    !condition.column_refs().is_empty() && !condition.is_volatile()
}

#[cfg(test)]
mod tests {
    use datafusion::functions_aggregate::expr_fn::count;
    use datafusion::optimizer::OptimizerContext;
    use datafusion::prelude::{JoinType, col, dataframe, lit, random};

    use super::*;

    /// The plan that DataFusion's own rule makes of a condition above a join of `k` with `j`.
    fn push_into_join(condition: Expr) -> Result<LogicalPlan> {
        let left = dataframe!("k" => [1.0_f64])?;
        let right = dataframe!("j" => [1.0_f64])?;
        let filtered = left.join(right, JoinType::Inner, &["k"], &["j"], None)?.filter(condition)?;

        Ok(PushDownFilter::new().rewrite(filtered.into_unoptimized_plan(), &OptimizerContext::new())?.data)
    }

    #[tokio::test]
    async fn datafusion_still_needs_conditions_kept_above_groups() -> Result<()> {
        let counted = dataframe!("k" => [1])?.aggregate(vec![], vec![count(col("k"))])?;
        let never = random().gt(lit(2.0));

        assert_eq!(counted.filter(never)?.count().await?, 1, "no row is right: delete `may_be_on_keys`");
        Ok(())
    }

    #[test]
    fn datafusion_still_needs_chances_kept_above_joins() -> Result<()> {
        let pushed = push_into_join(random().lt(lit(0.1)))?;

        assert!(matches!(pushed, LogicalPlan::Join(_)), "the condition stays above: delete `without_chances`");
        Ok(())
    }

    #[test]
    fn datafusion_still_needs_keys_hidden_from_volatile_conditions() -> Result<()> {
        let pushed = push_into_join(col("k").lt(random()))?;

        let is_copied = matches!(pushed, LogicalPlan::Join(join) if matches!(*join.right, LogicalPlan::Filter(_)));
        assert!(is_copied, "the condition is decided once: delete `push_without_keys`");
        Ok(())
    }
}
