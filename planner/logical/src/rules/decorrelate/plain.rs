//! Finds subqueries that DataFusion turns into joins itself, with right results: those that name outer columns only in
//! WHERE.

use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Column, DFSchema, ExprSchema, Result};
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{BinaryExpr, Expr, Filter, LogicalPlan, Operator, Projection};
use meridian_fragment::{PlanWalk, TreeWalk};

use super::scope::{has_deep_subquery, has_subquery, may_vary, outer_columns, subquery_of};
use crate::rules::effects::is_volatile;
use crate::rules::partial_functions::{is_partial_node, is_partial_on_own_rows};

/// Whether an expression's own subquery can be left to DataFusion. True for expressions without a subquery.
pub(super) fn is_left_to_datafusion(expr: &Expr) -> Result<bool> {
    let Some(subquery) = subquery_of(expr) else { return Ok(true) };
    // DataFusion runs the subquery of ANY or ALL twice.
    if has_deep_subquery(expr) || matches!(expr, Expr::SetComparison(_)) && may_vary(&subquery.subquery) {
        return Ok(false);
    }
    if matches!(expr, Expr::InSubquery(_) | Expr::SetComparison(_)) && aggregates_twice(&subquery.subquery)? {
        return Ok(false);
    }
    if outer_columns(&subquery.subquery)?.is_empty() {
        // DataFusion rejects some subqueries that are compared with constants.
        return Ok(!matches!(expr, Expr::InSubquery(found) if has_constant(&found.expr)));
    }
    match expr {
        _ if is_volatile(&subquery.subquery) => Ok(false),
        // PostgreSQL also makes a join of EXISTS, and checks its conditions for all rows.
        Expr::ScalarSubquery(_) | Expr::InSubquery(_) if needs_outer_keys(&subquery.subquery)? => Ok(false),
        Expr::ScalarSubquery(_) => is_plain_aggregate(&subquery.subquery),
        Expr::Exists(_) | Expr::InSubquery(_) => is_plain(&subquery.subquery, AllowedCorrelation::Any),
        _ => Ok(false),
    }
}

/// Whether a subquery has a partial function that must see only the rows that outer rows ask for.
pub(super) fn needs_outer_keys(plan: &LogicalPlan) -> Result<bool> {
    plan.exists(|node| match node {
        LogicalPlan::Filter(filter) => Ok(!split_partial(filter).0.is_empty()),
        _ => Ok(is_partial_node(node) && !outer_columns(node)?.is_empty()),
    })
}

/// The partial terms of a filter that wait for its comparisons with outer columns, and the other terms.
pub(super) fn split_partial(filter: &Filter) -> (Vec<&Expr>, Vec<&Expr>) {
    let is_over_join = matches!(*filter.input, LogicalPlan::Join(_));
    let may_be_key = |term: &Expr| match term {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
            term.contains_outer() || is_over_join && left.any_column_refs() && right.any_column_refs()
        }
        _ => false,
    };
    let waits = |term: &Expr| !may_be_key(term) && is_partial_on_own_rows(term);
    let terms = split_conjunction(&filter.predicate);
    let is_correlated = terms.iter().any(|term| term.contains_outer() && !waits(term));
    terms.into_iter().partition(|term| is_correlated && waits(term))
}

/// Whether a plan has, or may get from a subquery of ours, an aggregate beside one without GROUP BY. DataFusion makes
/// no join of IN with such a plan.
fn aggregates_twice(plan: &LogicalPlan) -> Result<bool> {
    let (mut count, mut has_single_row, mut has_ours) = (0, false, false);
    let mut plans = vec![plan.clone()];
    while let Some(plan) = plans.pop() {
        plan.apply(|node| {
            // A LATERAL side is joined with the distinct values of its outer columns.
            count += usize::from(matches!(
                node,
                LogicalPlan::Aggregate(_)
                    | LogicalPlan::Distinct(_)
                    | LogicalPlan::Window(_)
                    | LogicalPlan::Subquery(_)
            ));
            has_single_row |= matches!(node, LogicalPlan::Aggregate(aggregate) if aggregate.group_expr.is_empty());
            node.apply_exprs(|expr| {
                has_ours = has_ours || expr.exists(|expr| Ok(!is_left_to_datafusion(expr)?))?;
                // These become joins within the plan first.
                expr.apply(|expr| {
                    let alone = subquery_of(expr).filter(|subquery| subquery.outer_ref_columns.is_empty());
                    plans.extend(alone.map(|subquery| LogicalPlan::clone(&subquery.subquery)));
                    Ok(TreeNodeRecursion::Continue)
                })
            })
        })?;
    }
    Ok(has_ours || has_single_row && count > 1)
}

/// Whether an expression, or a part of a row of values, is constant.
fn has_constant(expr: &Expr) -> bool {
    let is_constant = |expr: &Expr| !expr.any_column_refs() && !has_subquery(expr);
    match expr {
        Expr::ScalarFunction(row) if row.func.name() == "struct" => row.args.iter().any(is_constant),
        expr => is_constant(expr),
    }
}

/// Conditions in which a subquery may name outer columns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AllowedCorrelation {
    Any,
    /// Only `inner = outer`, so that rows can be grouped by the inner side.
    Equalities,
}

pub(super) fn is_plain(plan: &LogicalPlan, conditions: AllowedCorrelation) -> Result<bool> {
    if outer_columns(plan)?.is_empty() {
        return Ok(true);
    }
    if confuses_columns(plan)? {
        return Ok(false);
    }
    match plan {
        LogicalPlan::Filter(filter) => {
            let mut terms = split_conjunction(&filter.predicate).into_iter();
            let fits = |term: &Expr| {
                !has_subquery(term)
                    && (conditions == AllowedCorrelation::Any || is_equality(term, filter.input.schema()))
            };
            Ok(terms.all(fits) && is_plain(&filter.input, conditions)?)
        }
        LogicalPlan::Projection(projection) => {
            let names_outer = |expr: &Expr| expr.contains_outer() || has_subquery(expr);
            Ok(!projection.expr.iter().any(names_outer)
                && !hides_columns(projection)
                && is_plain(&projection.input, conditions)?)
        }
        // Only the name of a LATERAL side itself may stand above a condition.
        LogicalPlan::SubqueryAlias(alias) if matches!(*alias.input, LogicalPlan::Subquery(_)) => {
            is_plain(&alias.input, conditions)
        }
        LogicalPlan::Subquery(subquery) => is_plain(&subquery.subquery, conditions),
        // DataFusion loses the columns of a condition that it pulls up through a join or a subquery in FROM.
        _ => Ok(false),
    }
}

/// Whether an output column has the name of another input column. DataFusion adds the columns of conditions to the
/// output, which would then have two columns of one name.
fn hides_columns(projection: &Projection) -> bool {
    projection.expr.iter().any(|expr| match expr {
        Expr::Column(_) => false,
        expr => projection.input.schema().has_column_with_unqualified_name(&expr.schema_name().to_string()),
    })
}

/// Whether a column of a correlated condition has the name of another such column, or of another output column.
/// DataFusion puts all of them under one table name, and then compares `a.id` in place of `b.id`.
fn confuses_columns(plan: &LogicalPlan) -> Result<bool> {
    let mut compared: Vec<&Column> = Vec::new();
    plan.apply(|node| {
        if let LogicalPlan::Filter(filter) = node {
            let correlated = split_conjunction(&filter.predicate).into_iter().filter(|term| term.contains_outer());
            compared.extend(correlated.flat_map(Expr::column_refs));
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    let selected = if let LogicalPlan::Projection(projection) = plan { projection.expr.as_slice() } else { &[] };
    let mut others = compared.iter().copied().chain(selected.iter().filter_map(Expr::try_as_col));
    let is_confused = |other: &Column| compared.iter().any(|column| column.name == other.name && *column != other);
    Ok(others.any(is_confused))
}

/// Whether a plan is a single row of aggregates over a plain subquery.
fn is_plain_aggregate(plan: &LogicalPlan) -> Result<bool> {
    let names_outer = |expr: &Expr| expr.contains_outer() || has_subquery(expr);
    match plan {
        LogicalPlan::Projection(projection) if !projection.expr.iter().any(names_outer) => {
            is_plain_aggregate(&projection.input)
        }
        LogicalPlan::SubqueryAlias(alias) => is_plain_aggregate(&alias.input),
        LogicalPlan::Aggregate(aggregate) if aggregate.group_expr.is_empty() => {
            let names_outer = aggregate.aggr_expr.iter().any(names_outer);
            Ok(!names_outer && is_plain(&aggregate.input, AllowedCorrelation::Equalities)?)
        }
        _ => Ok(false),
    }
}

/// Whether a condition names no outer column, or equates an inner column with an outer expression.
fn is_equality(term: &Expr, schema: &DFSchema) -> bool {
    if !term.contains_outer() {
        return true;
    }
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = term else { return false };
    let is_outer = |expr: &Expr| expr.contains_outer() && !expr.any_column_refs();
    // DataFusion groups by the column, so its cast must keep different values apart.
    let is_inner = |expr: &Expr| match expr {
        Expr::Cast(cast) => {
            let column = cast.expr.try_as_col().and_then(|column| schema.field_from_column(column).ok());
            cast.field.data_type().is_integer() && column.is_some_and(|field| field.data_type().is_integer())
        }
        expr => matches!(expr, Expr::Column(_)),
    };
    is_outer(left) && is_inner(right) || is_inner(left) && is_outer(right)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use datafusion::common::Spans;
    use datafusion::logical_expr::Subquery;
    use datafusion::logical_expr::expr::{SetComparison, SetQuantifier};
    use datafusion::optimizer::rewrite_set_comparison::RewriteSetComparison;
    use datafusion::optimizer::{OptimizerContext, OptimizerRule};
    use datafusion::prelude::{col, dataframe};

    use super::*;

    #[test]
    fn datafusion_still_needs_varying_subqueries_kept_from_any() -> Result<()> {
        let rows = Arc::new(dataframe!("k" => [1])?.into_unoptimized_plan());
        let subquery = Subquery { subquery: rows, outer_ref_columns: vec![], spans: Spans::new() };
        let any =
            SetComparison { expr: Box::new(col("j")), subquery, op: Operator::Gt, quantifier: SetQuantifier::Any };
        let plan = dataframe!("j" => [1])?.filter(Expr::SetComparison(any))?.into_unoptimized_plan();

        let rewritten = RewriteSetComparison::new().rewrite(plan, &OptimizerContext::new())?.data;
        let mut runs = 0;
        rewritten.apply_nested(|node| {
            runs += usize::from(matches!(node, LogicalPlan::Subquery(_)));
            Ok(TreeNodeRecursion::Continue)
        })?;
        assert_eq!(runs, 2, "the subquery runs once: delete the check of `may_vary` in `is_left_to_datafusion`");
        Ok(())
    }
}
