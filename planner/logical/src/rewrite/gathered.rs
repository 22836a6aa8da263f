//! Rewrites aggregates that collect values in a jsonb as calls of `array_agg`, which supports DISTINCT, ORDER BY,
//! FILTER and windows.

use datafusion::sql::sqlparser::ast::{
    DataType, DuplicateTreatment, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
    FunctionArgumentList, FunctionArguments, Ident, ObjectName, OrderByExpr, OrderByOptions,
};
use meridian_planner_syntax::calls::function_name;

use super::literals::cast;
use super::{call, hidden};

/// Rewrites `jsonb_agg(x ...)` as `to_jsonb(array_agg(x ...))`, and `jsonb_object_agg` in the same way; `None` for
/// other functions.
pub(super) fn in_words_of_arrays(function: &Function) -> Option<Expr> {
    let FunctionArguments::List(list) = &function.args else { return None };
    match (function_name(&function.name)?.as_str(), list.args.as_slice()) {
        ("jsonb_agg" | "json_agg", [_]) => Some(call("to_jsonb", vec![gathered(function, list, None)])),
        ("jsonb_object_agg" | "json_object_agg", [key, value]) => {
            let key = gathered(function, list, Some(cast(expr_of(key)?, DataType::Text)));
            let value = gathered(function, list, Some(call("to_jsonb", vec![expr_of(value)?])));
            Some(call(&hidden("jsonb_object_of"), vec![key, value]))
        }
        _ => None,
    }
}

fn expr_of(argument: &FunctionArg) -> Option<Expr> {
    match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr.clone()),
        _ => None,
    }
}

/// The same call with `array_agg` as its function, and with `argument` if it is given.
fn gathered(function: &Function, list: &FunctionArgumentList, argument: Option<Expr>) -> Expr {
    let mut list = list.clone();
    if let Some(argument) = argument {
        list.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(argument))];
    }
    let name = ObjectName::from(vec![Ident::new("array_agg")]);
    let mut function = Function { name, args: FunctionArguments::List(list), ..function.clone() };
    sort_distinct(&mut function);
    Expr::Function(function)
}

/// Sorts the values of `array_agg(DISTINCT x)`. PostgreSQL finds distinct values by sorting them, so its results are in
/// that order.
pub(super) fn sort_distinct(function: &mut Function) {
    let is_array_agg = function_name(&function.name).is_some_and(|name| name == "array_agg");
    let FunctionArguments::List(list) = &mut function.args else { return };
    let is_sorted = list.clauses.iter().any(|clause| matches!(clause, FunctionArgumentClause::OrderBy(_)));
    if !is_array_agg || is_sorted || list.duplicate_treatment != Some(DuplicateTreatment::Distinct) {
        return;
    }
    let Some(expr) = list.args.first().and_then(expr_of) else { return };
    let order = OrderByExpr { expr, options: OrderByOptions::default(), with_fill: None };
    list.clauses.push(FunctionArgumentClause::OrderBy(vec![order]));
}
