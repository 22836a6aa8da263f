//! `count(t.*)` counts the rows that `t` contributes. An outer join contributes none where `t` has no partner.
//! DataFusion would count all rows.

use datafusion::sql::sqlparser::ast::{Expr, FunctionArg, FunctionArgExpr, FunctionArguments};
use meridian_planner_syntax::name::identifier;
use meridian_planner_syntax::trees::parse_expression;

use super::scope::{Relation, Scope};

/// The relation whose rows an expression counts; `None` if it does not count rows.
pub(super) fn counted_row(expr: &Expr) -> Option<String> {
    let Expr::Function(function) = expr else { return None };
    let name = function.name.0.last()?.as_ident()?;
    let FunctionArguments::List(list) = &function.args else { return None };
    match list.args.as_slice() {
        [FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(relation))] if identifier(name) == "count" => {
            relation.0.last()?.as_ident().map(identifier)
        }
        _ => None,
    }
}

pub(super) fn settle(expr: &mut Expr, scope: &Scope) {
    if let Some(present) = counted_row(expr).and_then(|name| presence(scope.relation(&name)?))
        && let Expr::Function(function) = expr
        && let FunctionArguments::List(list) = &mut function.args
    {
        list.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(present))];
    }
}

/// An expression that is NULL if all columns are NULL, as in a row without a partner.
fn presence(relation: &Relation) -> Option<Expr> {
    let are_there = relation.columns.iter().map(|column| format!("{} IS NOT NULL", column.value()));
    parse_expression(&format!("CASE WHEN {} THEN true END", are_there.collect::<Vec<_>>().join(" OR "))).ok()
}
