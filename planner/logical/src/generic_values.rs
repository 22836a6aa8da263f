//! Compiled expressions that outlive their statement. The session's clocks are their only plan parameters.

use datafusion::common::tree_node::TransformedResult;
use datafusion::logical_expr::{Expr, ScalarUDF};
use meridian_fragment::{TreeWalk, is_known_scalar};
use meridian_planner_base::error::SqlError;

use crate::functions::is_lasting;
use crate::functions::session::suits_cached_write;
use crate::generic_plan::placeholder_as_function;

/// Rejects a function that belongs to one statement. Simplification would leave only its value to be seen.
pub(crate) fn check_reusable(expr: &Expr) -> Result<(), SqlError> {
    let is_reusable =
        |function: &ScalarUDF| is_known_scalar(function) || is_lasting(function) || suits_cached_write(function.name());
    let is_tied = |part: &Expr| Ok(matches!(part, Expr::ScalarFunction(call) if !is_reusable(&call.func)));
    if expr.exists(is_tied)? { Err(SqlError::unsupported("a function belongs to one statement")) } else { Ok(()) }
}

pub(crate) fn with_compilable_parameters(expr: Expr) -> Result<Expr, SqlError> {
    Ok(expr.transform_up(placeholder_as_function).data()?)
}
