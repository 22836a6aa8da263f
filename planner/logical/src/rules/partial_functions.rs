//! Partial functions reject some ordinary values, as a division or a cast of a text does. Queries keep such values away
//! with conditions, so a plan must not evaluate a partial function for rows that its query excludes. A volatile
//! call counts too, since it may have side effects.

use arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan, Operator};
use meridian_fragment::{TextInput, TreeWalk};

use super::effects::is_volatile;
use super::guards::fails_itself;
use crate::functions::closure::ClosureFunction;
use crate::functions::convert::TextConversion;
use crate::functions::is_total;

/// Kernels that reject a zero as their second argument.
const DIVISIONS: &str = "div float_divide float_modulo interval_divide mod numeric_divide numeric_modulo";
/// Kernels that fail only at the limits of floats, numerics, times or memory, which no query guards against.
const NEARLY_TOTAL: &str = "abs array_subscript array_to_string ceil concat concat_ws date_add date_difference date_subtract floor \
                            fit_numeric float_add float_multiply float_subtract interval_add interval_multiply interval_subtract \
                            isfinite json_get json_get_text jsonb_order make_array numeric_absolute numeric_add \
                            numeric_key numeric_keys numeric_multiply numeric_negate numeric_subtract numeric_to_double \
                            numeric_value one_nan round struct text_concat time_add time_difference time_subtract trunc";
/// Kernels that are nearly total for a constant unit, width or zone, which is their first argument.
const BY_UNIT: &str = "date_bin date_part date_trunc extract time_bucket timezone";

/// Whether an expression, or a subquery of it, applies a partial function to the values of rows.
pub(crate) fn is_partial(expr: &Expr) -> bool {
    expr.exists(|part| Ok(is_partial_itself(part, |value| value.any_column_refs() || value.contains_outer())))
        .unwrap_or(true)
}

/// Like [`is_partial`], with the functions that fail only at the limits of their types.
pub(crate) fn is_fallible(expr: &Expr) -> bool {
    let fails = |part: &Expr| Ok(fails_itself(part, &DFSchema::empty()) && part.any_column_refs());
    is_partial(expr) || expr.exists(fails).unwrap_or(true)
}

/// Like [`is_partial`], without the functions of outer columns alone.
pub(crate) fn is_partial_on_own_rows(expr: &Expr) -> bool {
    expr.exists(|part| Ok(is_partial_itself(part, Expr::any_column_refs))).unwrap_or(true)
}

/// Whether an operator of the plan has a partial function.
pub(crate) fn has_partial(plan: &LogicalPlan) -> bool {
    plan.exists(|node| Ok(is_partial_node(node))).unwrap_or(true)
}

/// Like [`has_partial`], for a plan without volatile calls.
pub(crate) fn has_partial_row_function(plan: &LogicalPlan) -> bool {
    has_partial(plan) && !is_volatile(plan)
}

/// Like [`has_partial_row_function`], with the functions that fail only at the limits of their types.
pub(crate) fn has_fallible_row_function(plan: &LogicalPlan) -> bool {
    plan.exists(|node| Ok(node.expressions().iter().any(is_fallible))).unwrap_or(true) && !is_volatile(plan)
}

/// Like [`has_partial_row_function`], for the plan's filters alone.
pub(crate) fn has_partial_condition(plan: &LogicalPlan) -> bool {
    let is_partial_filter = |node: &LogicalPlan| Ok(matches!(node, LogicalPlan::Filter(_)) && is_partial_node(node));
    plan.exists(is_partial_filter).unwrap_or(true) && !is_volatile(plan)
}

pub(crate) fn is_partial_node(node: &LogicalPlan) -> bool {
    match node {
        LogicalPlan::Projection(projection) => projection.expr.iter().any(is_partial),
        LogicalPlan::Filter(filter) => is_partial(&filter.predicate),
        LogicalPlan::Aggregate(aggregate) => aggregate.group_expr.iter().chain(&aggregate.aggr_expr).any(is_partial),
        LogicalPlan::Window(window) => window.window_expr.iter().any(is_partial),
        LogicalPlan::Distinct(Distinct::On(distinct)) => distinct.select_expr.iter().any(is_partial),
        _ => false,
    }
}

fn is_partial_itself(expr: &Expr, varies: fn(&Expr) -> bool) -> bool {
    match expr {
        Expr::BinaryExpr(binary) => matches!(binary.op, Operator::Divide | Operator::Modulo) && varies(&binary.right),
        Expr::Cast(cast) => is_narrow_integer(cast.field.data_type()) && varies(expr),
        Expr::ScalarFunction(call) => expr.is_volatile_node() || checked_arguments(call).iter().any(varies),
        Expr::ScalarSubquery(scalar) => has_partial(&scalar.subquery),
        Expr::Exists(exists) => has_partial(&exists.subquery.subquery),
        Expr::InSubquery(membership) => has_partial(&membership.subquery.subquery),
        Expr::SetComparison(comparison) => has_partial(&comparison.subquery.subquery),
        _ => false,
    }
}

/// The arguments whose values can make a call fail: all, unless more is known of the kernel.
fn checked_arguments(call: &ScalarFunction) -> &[Expr] {
    let is_among = |kernels: &str| kernels.split(' ').any(|kernel| kernel == call.name());
    let kernel = call.func.inner();
    // A cast between numbers through their digits reads no user's text.
    let is_renumbering =
        (kernel.is::<TextConversion>() || kernel.is::<TextInput>()) && call.args.iter().any(is_conversion);
    match call.args.as_slice() {
        _ if kernel.downcast_ref::<ClosureFunction>().is_some_and(|closure| !closure.is_partial) => &[],
        [value, Expr::Literal(wanted, _)] if is_among("fit_numeric") && is_narrow_integer(&wanted.data_type()) => {
            std::slice::from_ref(value)
        }
        _ if is_renumbering || is_total(&call.func) || is_among(NEARLY_TOTAL) => &[],
        [_, divisor @ ..] if is_among(DIVISIONS) => divisor,
        [unit, ..] if is_among(BY_UNIT) => std::slice::from_ref(unit),
        all => all,
    }
}

/// Whether ordinary numbers can be too large for the type.
fn is_narrow_integer(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Int16 | DataType::Int32)
}

fn is_conversion(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if call.func.inner().is::<TextConversion>())
}
