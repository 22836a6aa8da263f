//! The default of `lag` and `lead`. DataFusion takes only a constant, and casts it to the type of the value.

use datafusion::sql::sqlparser::ast::helpers::attached_token::AttachedToken;
use datafusion::sql::sqlparser::ast::{
    CaseWhen, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Value,
};
use meridian_planner_syntax::calls::function_name;

/// Rewrites `lag(v, n, d)` as `CASE WHEN lag(true, n) THEN lag(v, n) ELSE d END`; `None` for other expressions.
pub(super) fn default_as_case(expr: &Expr) -> Option<Expr> {
    let Expr::Function(function @ Function { args: FunctionArguments::List(list), .. }) = expr else { return None };
    let [value, offset, FunctionArg::Unnamed(FunctionArgExpr::Expr(default))] = list.args.as_slice() else {
        return None;
    };
    function_name(&function.name)
        .filter(|name| (name == "lag" || name == "lead") && function.null_treatment.is_none())?;
    let shifted = |value: FunctionArg| {
        let mut list = list.clone();
        list.args = vec![value, offset.clone()];
        Expr::Function(Function { args: FunctionArguments::List(list), ..function.clone() })
    };
    let exists = FunctionArg::Unnamed(FunctionArgExpr::Expr(super::value(Value::Boolean(true))));
    Some(Expr::Case {
        case_token: AttachedToken::empty(),
        end_token: AttachedToken::empty(),
        operand: None,
        conditions: vec![CaseWhen { condition: shifted(exists), result: shifted(value.clone()) }],
        else_result: Some(Box::new(default.clone())),
    })
}
