//! Partial functions reject some ordinary values, as a division or a cast of a text does. Queries keep such values away
//! with conditions, so a plan must not evaluate a partial function for rows that its query excludes. An overflow does
//! not count: nearly all arithmetic can overflow, and would lose its fast plans.

use datafusion::logical_expr::{Expr, LogicalPlan, Operator};
use meridian_fragment::TreeWalk;

use crate::functions::closure::Closure;
use crate::functions::convert::Convert;
use crate::functions::is_total;

/// Kernels that reject a zero as their second argument.
const DIVISIONS: &str = "div float_divide float_modulo interval_divide mod numeric_divide numeric_modulo";
/// Other kernels that are defined for only some numbers or texts.
const PARTIAL_KERNELS: &str = "acos acosh asin atanh decode json_array_length jsonb_array_length ln log log10 make_date \
                               make_time make_timestamp power sqrt to_date to_number to_timestamp";

/// Whether an expression, or a subquery of it, applies a partial function to the values of rows.
pub(crate) fn is_partial(expr: &Expr) -> bool {
    expr.exists(|part| Ok(is_partial_itself(part))).unwrap_or(true)
}

/// Whether an operator of the plan has a partial function.
pub(crate) fn has_partial(plan: &LogicalPlan) -> bool {
    plan.exists(|node| Ok(is_partial_node(node))).unwrap_or(true)
}

pub(crate) fn is_partial_node(node: &LogicalPlan) -> bool {
    match node {
        LogicalPlan::Projection(projection) => projection.expr.iter().any(is_partial),
        LogicalPlan::Filter(filter) => is_partial(&filter.predicate),
        LogicalPlan::Aggregate(aggregate) => aggregate.group_expr.iter().chain(&aggregate.aggr_expr).any(is_partial),
        LogicalPlan::Window(window) => window.window_expr.iter().any(is_partial),
        _ => false,
    }
}

fn is_partial_itself(expr: &Expr) -> bool {
    let varies = |expr: &Expr| expr.any_column_refs() || expr.contains_outer();
    match expr {
        Expr::BinaryExpr(binary) => matches!(binary.op, Operator::Divide | Operator::Modulo) && varies(&binary.right),
        Expr::ScalarFunction(call) => {
            if let Some(closure) = call.func.inner().downcast_ref::<Closure>() {
                return is_partial(closure.body()) && varies(expr);
            }
            let is_among = |kernels: &str| kernels.split(' ').any(|kernel| kernel == call.name());
            if is_among(DIVISIONS) {
                return call.args.get(1).is_some_and(varies);
            }
            // Only the kernel of a routine has a schema.
            let is_routine = call.name().contains('.');
            // A cast between numbers by way of their digits can only overflow.
            let reads_text = is_conversion(expr) && !is_total(&call.func) && !call.args.iter().any(is_conversion);
            (is_routine || reads_text || is_among(PARTIAL_KERNELS)) && varies(expr)
        }
        Expr::ScalarSubquery(scalar) => has_partial(&scalar.subquery),
        Expr::Exists(exists) => has_partial(&exists.subquery.subquery),
        Expr::InSubquery(membership) => has_partial(&membership.subquery.subquery),
        Expr::SetComparison(comparison) => has_partial(&comparison.subquery.subquery),
        _ => false,
    }
}

fn is_conversion(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if call.func.inner().is::<Convert>())
}
