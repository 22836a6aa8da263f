//! `count(t.*)` counts the rows that `t` contributes. An outer join contributes none where `t` has no partner.
//! DataFusion would count all rows.

use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, FunctionArguments, OrderBy, Select, TableFactor, TableWithJoins,
};

use super::super::ddl::identifier;
use super::super::syntax::parse_expression;
use super::{Settler, argument, change_own, column, name_of};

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

pub(super) fn settle(settler: &Settler, select: &mut Select, order_by: Option<&mut OrderBy>) {
    let from = select.from.clone();
    let mut change = |expr: &mut Expr| {
        let Some(name) = counted_row(expr) else { return };
        let Some(relation) = from.iter().find_map(|table| relation_named(table, &name)) else { return };
        let Some(present) = settler.columns(relation).and_then(|columns| presence(&name, &columns)) else { return };
        if let Expr::Function(function) = expr
            && let FunctionArguments::List(list) = &mut function.args
        {
            list.args = vec![argument(present)];
        }
    };
    change_own(select, &mut change);
    if let Some(order_by) = order_by {
        change_own(order_by, change);
    }
}

fn relation_named<'a>(table: &'a TableWithJoins, name: &str) -> Option<&'a TableFactor> {
    let mut relations = std::iter::once(&table.relation).chain(table.joins.iter().map(|join| &join.relation));
    relations.find_map(|relation| match relation {
        TableFactor::NestedJoin { table_with_joins, .. } => relation_named(table_with_joins, name),
        relation => (name_of(relation).as_deref() == Some(name)).then_some(relation),
    })
}

/// An expression that is NULL if all columns are NULL, as in a row without a partner.
fn presence(relation: &str, columns: &[String]) -> Option<Expr> {
    let is_there = |name: &String| format!("{} IS NOT NULL", column(relation, name));
    let any = columns.iter().map(is_there).collect::<Vec<_>>().join(" OR ");
    parse_expression(&format!("CASE WHEN {any} THEN true END")).ok()
}
