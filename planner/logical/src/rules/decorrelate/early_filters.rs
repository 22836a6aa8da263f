//! Moves conditions below partial functions and LATERAL joins before subqueries become joins. Afterwards the optimizer
//! could no longer tell that a condition also limits the rows for which a subquery is evaluated.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{JoinType, Result};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Expr, Filter, LogicalPlan};
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_planner_binder::deeper;

use super::scope::{has_many_subqueries, has_subquery, outer_columns, subquery_of};
use crate::rules::effects::is_volatile;
use crate::rules::partial_functions::{has_partial, is_partial, is_partial_node};

pub(crate) fn filter_early(plan: LogicalPlan) -> Result<LogicalPlan> {
    let moved = plan.transform_up_nested(|node| {
        let LogicalPlan::Filter(filter) = &node else { return Ok(Transformed::no(node)) };
        if !has_partial(&filter.input) && !is_lateral(&filter.input)? && !filter.input.exists(has_many_subqueries)? {
            return Ok(Transformed::no(node));
        }
        let mut input = LogicalPlan::clone(&filter.input);
        let mut staying = Vec::new();
        for term in split_conjunction(&filter.predicate) {
            // A term that may fail must not overtake its guards.
            let may_move = !term.is_volatile()
                && !has_partial_subquery(term)
                && (!is_partial(term) || staying.is_empty() && matches!(input, LogicalPlan::Join(_)));
            if !may_move || !sink(term, &mut input)? {
                staying.push(term.clone());
            }
        }
        Ok(Transformed::yes(match conjunction(staying) {
            Some(predicate) => LogicalPlan::Filter(Filter::new(predicate, Arc::new(input))),
            None => input,
        }))
    });
    moved.data()
}

/// Puts a condition below the lowest operator that needs it. Returns whether there is one.
fn sink(term: &Expr, plan: &mut LogicalPlan) -> Result<bool> {
    let is_needed = needs_filter(term, plan)?;
    let Some((term, input)) = step_down(term, plan)? else { return Ok(false) };
    if deeper(|| sink(&term, Arc::make_mut(input)))? {
        return Ok(true);
    }
    if is_needed {
        *input = Arc::new(LogicalPlan::Filter(match input.as_ref() {
            LogicalPlan::Filter(below) if !below.predicate.is_volatile() => {
                Filter::new(below.predicate.clone().and(term), Arc::clone(&below.input))
            }
            _ => Filter::new(term, Arc::clone(input)),
        }));
    }
    Ok(is_needed)
}

fn needs_filter(term: &Expr, node: &LogicalPlan) -> Result<bool> {
    Ok(match node {
        LogicalPlan::Join(join) => is_lateral(&join.right)?,
        _ if has_many_subqueries(node)? => true,
        LogicalPlan::Projection(_) if term.contains_outer() => is_partial_node(node),
        _ => is_partial_node(node) && node.expressions().iter().any(has_partial_subquery),
    })
}

pub(super) fn has_partial_subquery(expr: &Expr) -> bool {
    expr.exists(|part| Ok(subquery_of(part).is_some_and(|query| has_partial(&query.subquery)))).unwrap_or(false)
}

pub(super) fn has_volatile_subquery(expr: &Expr) -> bool {
    expr.exists(|part| Ok(subquery_of(part).is_some_and(|query| is_volatile(&query.subquery)))).unwrap_or(false)
}

/// Whether a plan has all columns that a term and its subqueries read.
fn has_operands(plan: &LogicalPlan, term: &Expr) -> Result<bool> {
    let is_missing = |part: &Expr| match subquery_of(part) {
        Some(query) => Ok(outer_columns(&query.subquery)?.iter().any(|(column, _)| !plan.schema().has_column(column))),
        None => Ok(part.try_as_col().is_some_and(|column| !plan.schema().has_column(column))),
    };
    Ok(!term.exists(is_missing)?)
}

fn is_lateral(side: &LogicalPlan) -> Result<bool> {
    side.exists(|node| Ok(matches!(node, LogicalPlan::Subquery(_))))
}

/// The input in which a condition may be checked, and the condition over that input's columns.
fn step_down<'p>(term: &Expr, plan: &'p mut LogicalPlan) -> Result<Option<(Expr, &'p mut Arc<LogicalPlan>)>> {
    let schema = Arc::clone(plan.schema());
    let (sources, input): (Vec<Expr>, _) = match plan {
        // The outer columns of a subquery are not renamed.
        LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) if has_subquery(term) => return Ok(None),
        LogicalPlan::Unnest(unnest) if !has_subquery(term) => {
            let reads_element = term.column_refs().iter().any(|column| unnest.exec_columns.contains(column));
            return Ok((!reads_element).then_some((term.clone(), &mut unnest.input)));
        }
        LogicalPlan::Projection(projection) if !projection.expr.iter().any(Expr::is_volatile) => {
            (projection.expr.iter().cloned().map(Expr::unalias).collect(), &mut projection.input)
        }
        LogicalPlan::SubqueryAlias(alias) => {
            (alias.input.schema().columns().into_iter().map(Expr::Column).collect(), &mut alias.input)
        }
        LogicalPlan::Filter(filter) if !filter.predicate.is_volatile() => {
            return Ok(Some((term.clone(), &mut filter.input)));
        }
        LogicalPlan::Sort(sort) if sort.fetch.is_none() => return Ok(Some((term.clone(), &mut sort.input))),
        LogicalPlan::Join(join) if matches!(join.join_type, JoinType::Inner | JoinType::Left) => {
            if has_operands(&join.left, term)? {
                return Ok(Some((term.clone(), &mut join.left)));
            }
            let fits =
                join.join_type == JoinType::Inner && has_operands(&join.right, term)? && !is_lateral(&join.right)?;
            return Ok(fits.then_some((term.clone(), &mut join.right)));
        }
        _ => return Ok(None),
    };
    let mut is_computed = false;
    let term = term.clone().transform_up(|part| {
        let Expr::Column(column) = &part else { return Ok(Transformed::no(part)) };
        let source = &sources[schema.index_of_column(column)?];
        is_computed |= !matches!(source, Expr::Column(_));
        Ok(Transformed::yes(source.clone()))
    })?;
    Ok((!is_computed).then_some((term.data, input)))
}
