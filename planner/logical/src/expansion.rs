//! Bounds plans that are far larger than their text. DataFusion copies a CTE for each use, and a computed column for
//! each mention in a condition that it pushes down. Either doubles a plan with each level of a statement.

use std::sync::Arc;

use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Column, DataFusionError, Result};
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::projection::ProjectionExec;
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_base::supervision::checkpoint_before;
use meridian_proto::sqlstate::STATEMENT_TOO_COMPLEX;

use crate::functions::closure::terms_of;

/// Most operators of a plan, with all copies of its CTEs and views. The longest UNION has a quarter of them.
const OPERATORS_MAX: usize = 50_000;
/// Most terms that the copies of computed columns add to a condition in one step down.
const COPIED_TERMS_MAX: usize = 256;
/// Most terms of a sort key that is followed down through projections.
const KEY_TERMS_MAX: usize = 4096;
/// Most casts in a chain of casts and operators. Each doubles the time of planning.
const CASTS_MAX: usize = 16;

/// Fails with 54001 or 53200 if a plan is too large once each use of a CTE has its own copy.
pub(crate) fn check_size(plan: &LogicalPlan) -> Result<()> {
    let (mut operators, mut terms) = (0, 0);
    plan.apply_nested(|node| {
        operators += 1;
        if operators > OPERATORS_MAX {
            return Err(too_many_operators());
        }
        node.apply_exprs(|expr| {
            terms += terms_of(expr);
            Ok(TreeNodeRecursion::Continue)
        })?;
        checkpoint_before(terms * size_of::<Expr>());
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(())
}

/// Fails with 54001 once a plan that is being built has too many relations. Each needs at least two operators.
pub(crate) fn check_relations(relations: usize) -> Result<()> {
    if relations > OPERATORS_MAX / 2 { Err(too_many_operators()) } else { Ok(()) }
}

fn too_many_operators() -> DataFusionError {
    too_complex(format!("With its views and CTEs, a plan has more than {OPERATORS_MAX} operators."))
}

/// Whether a condition would grow too much if the expressions of `operator` took the place of its columns.
pub(crate) fn grows_below(condition: &Expr, operator: &LogicalPlan) -> bool {
    let computed = match operator {
        LogicalPlan::Projection(projection) => &projection.expr,
        LogicalPlan::Aggregate(aggregate) => &aggregate.group_expr,
        _ => return false,
    };
    let copied = condition.column_refs_counts().into_iter().filter_map(|(column, mentions)| {
        let expr = computed.get(operator.schema().maybe_index_of_column(column)?).filter(|_| mentions > 1)?;
        let expr = if let Expr::Alias(alias) = expr { &alias.expr } else { expr };
        Some((mentions - 1) * (terms_of(expr) - 1))
    });
    copied.sum::<usize>() > COPIED_TERMS_MAX
}

/// Whether the keys of a sort, or of the sort below a limit, would grow too much when pushed through the projections
/// below it.
pub(crate) fn multiplies_sort_keys(plan: &LogicalPlan) -> bool {
    /// For each column, about the number of terms of its expression over the rows below all projections.
    fn mentions_of(plan: &LogicalPlan) -> Vec<usize> {
        match plan {
            LogicalPlan::SubqueryAlias(alias) => mentions_of(&alias.input),
            LogicalPlan::Projection(projection) => mentions_in(projection.expr.iter(), &projection.input),
            other => vec![1; other.schema().fields().len()],
        }
    }
    fn mentions_in<'a>(exprs: impl Iterator<Item = &'a Expr>, input: &LogicalPlan) -> Vec<usize> {
        let below = mentions_of(input);
        let of_column = |(column, count): (&Column, usize)| {
            input.schema().maybe_index_of_column(column).map_or(1, |index| below[index]).saturating_mul(count)
        };
        let of_expr = |expr: &Expr| expr.column_refs_counts().into_iter().map(of_column).fold(1, usize::saturating_add);
        exprs.map(of_expr).collect()
    }
    match plan {
        LogicalPlan::Limit(limit) => multiplies_sort_keys(&limit.input),
        LogicalPlan::Sort(sort) => {
            let mentions = mentions_in(sort.expr.iter().map(|key| &key.expr), &sort.input);
            mentions.into_iter().any(|count| count > KEY_TERMS_MAX)
        }
        _ => false,
    }
}

/// Fails with 54001 if casts and operators alternate too often. DataFusion's physical planner asks the operand of a
/// cast twice whether it may be NULL, and passes no checkpoint meanwhile.
pub(crate) fn check_casts(plan: &LogicalPlan) -> Result<()> {
    fn levels_of(expr: &Expr, most: &mut usize) -> Result<usize> {
        let mut levels = 0;
        expr.apply_children(|child| {
            levels = levels.max(levels_of(child, most)?);
            Ok(TreeNodeRecursion::Continue)
        })?;
        *most = levels.max(*most);
        Ok(match expr {
            // A call knows its result without a look at its arguments.
            Expr::ScalarFunction(_) => 0,
            Expr::Cast(cast) if !matches!(*cast.expr, Expr::Cast(_)) => levels + 1,
            _ => levels,
        })
    }
    let mut most = 0;
    plan.apply_nested(|node| node.apply_exprs(|expr| levels_of(expr, &mut most).map(|_| TreeNodeRecursion::Continue)))?;
    if most > CASTS_MAX {
        return Err(too_complex(format!("Casts of the results of operators nest at most {CASTS_MAX} levels deep.")));
    }
    Ok(())
}

pub(crate) fn too_complex(detail: String) -> DataFusionError {
    external(SqlError::new(STATEMENT_TOO_COMPLEX, "statement is too complex").with_detail(detail))
}

/// Whether a condition would grow too much when pushed through all projections of a physical plan.
pub(crate) fn multiplies_conditions(plan: &dyn ExecutionPlan) -> bool {
    fn leaves_of(expr: &Arc<dyn PhysicalExpr>) -> usize {
        expr.children().into_iter().map(leaves_of).sum::<usize>().max(1)
    }
    fn factor_of(plan: &dyn ExecutionPlan) -> usize {
        let below = plan.children().into_iter().map(|child| factor_of(child.as_ref())).max().unwrap_or(1);
        let exprs = plan.downcast_ref::<ProjectionExec>().map_or(&[][..], ProjectionExec::expr);
        below.saturating_mul(exprs.iter().map(|item| leaves_of(&item.expr)).max().unwrap_or(1))
    }
    factor_of(plan) > COPIED_TERMS_MAX
}
