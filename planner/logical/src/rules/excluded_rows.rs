//! Finds the errors of a plan that a lazy plan might avoid. An expression above all subqueries and joins sees only rows
//! that have passed every condition, so its error stands.

use datafusion::common::DFSchema;
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan};
use meridian_fragment::TreeWalk;
use meridian_planner_binder::deeper;

use super::barrier::SecurityBarrier;
use super::decorrelate::{has_subquery, subquery_of};
use super::guards::fails_itself;
use super::partial_functions::{is_fallible, is_partial, is_partial_node};

/// Aggregates and window functions that fail on no value.
const TOTAL_AGGREGATES: [&str; 6] = ["count", "min", "max", "row_number", "rank", "dense_rank"];

/// The ways in which a plan may fail on a row that its query excludes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AvoidableErrors {
    pub has_partial_function: bool,
    /// Whether a value may overflow, or a subquery return too many rows.
    pub may_overflow: bool,
}

impl AvoidableErrors {
    /// `plan` must still have its subqueries as expressions.
    pub(crate) fn of(mut plan: &LogicalPlan) -> Self {
        let mut errors = Self::default();
        let mut is_limited = false;
        while is_above_conditions(plan) {
            match plan {
                LogicalPlan::Limit(_) => is_limited = true,
                LogicalPlan::Aggregate(_) => is_limited = false,
                _ => {}
            }
            let input = plan.inputs()[0];
            for expr in plan.expressions().iter().filter(|expr| is_limited || has_subquery(expr)) {
                errors.has_partial_function |= is_partial(expr);
                errors.may_overflow |= may_overflow(expr, input.schema());
            }
            plan = input;
        }

        let has_partial_function = |node: &LogicalPlan| match node {
            LogicalPlan::Join(join) => Ok(join.filter.iter().any(is_partial)),
            node => Ok(is_partial_node(node)),
        };
        errors.has_partial_function |= plan.exists(has_partial_function).unwrap_or(true);
        errors.may_overflow |= has_overflow(plan);
        errors
    }
}

/// Whether the optimizer leaves the expressions of an operator above the conditions of its input.
fn is_above_conditions(plan: &LogicalPlan) -> bool {
    use LogicalPlan::{Aggregate, Limit, Projection, Sort, SubqueryAlias, Window};
    match plan {
        Projection(_) | Aggregate(_) | Window(_) | Sort(_) | Limit(_) | SubqueryAlias(_) => true,
        LogicalPlan::Distinct(distinct) => matches!(distinct, Distinct::All(_)),
        // Such a filter does move, but without an effect on errors.
        LogicalPlan::Filter(filter) => !has_subquery(&filter.predicate) && !is_fallible(&filter.predicate),
        _ => false,
    }
}

fn has_overflow(plan: &LogicalPlan) -> bool {
    let overflows = |node: &LogicalPlan| {
        if matches!(node, LogicalPlan::Extension(_)) && SecurityBarrier::of(node).is_none() {
            return Ok(true);
        }
        let columns = match node.inputs()[..] {
            [input] => input.schema(),
            _ => node.schema(),
        };
        Ok(node.expressions().iter().any(|expr| may_overflow(expr, columns)))
    };
    deeper(|| plan.exists(overflows)).unwrap_or(true)
}

fn may_overflow(expr: &Expr, columns: &DFSchema) -> bool {
    let overflows = |part: &Expr| {
        if let Some(subquery) = subquery_of(part) {
            let has_one_row = subquery.subquery.max_rows().is_some_and(|rows| rows <= 1);
            return Ok(matches!(part, Expr::ScalarSubquery(_)) && !has_one_row || has_overflow(&subquery.subquery));
        }
        Ok(match part {
            Expr::AggregateFunction(call) => !TOTAL_AGGREGATES.contains(&call.func.name()),
            Expr::WindowFunction(call) => !TOTAL_AGGREGATES.contains(&call.fun.name()),
            other => fails_itself(other, columns),
        })
    };
    expr.exists(overflows).unwrap_or(true)
}
