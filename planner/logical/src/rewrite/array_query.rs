//! Rewrites `ARRAY(SELECT ...)` as a subquery that aggregates the query's rows with `array_agg`.

use datafusion::sql::sqlparser::ast::{
    Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments, Ident, LimitClause,
    OrderByExpr, OrderByKind, Query, Select, SelectItem, SetExpr, TableAlias, TableAliasColumnDef, TableFactor,
    TableWithJoins, Value, ValueWithSpan,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::output_names::HIDDEN;
use meridian_planner_syntax::statements::update_delete::any_expression;
use meridian_planner_syntax::trees::parse_query_text;

use super::call;
use super::literals::unwrap_number;
use crate::functions::expand_array::EXPAND_ARRAY;
use crate::functions::or_empty::OR_EMPTY;

/// Rewrites an expression; `None` if it is not `ARRAY(SELECT ...)`.
pub(super) fn gather(expr: &Expr) -> Result<Option<Expr>, SqlError> {
    let Expr::Function(Function { name, args: FunctionArguments::Subquery(query), .. }) = expr else { return Ok(None) };
    if !name.to_string().eq_ignore_ascii_case("array") {
        return Ok(None);
    }
    let mut query = query.clone();
    let keys = take_order(&mut query);
    let columns = (0..=keys.len()).map(hidden);
    let alias = TableAlias {
        explicit: true,
        name: hidden_table(),
        columns: columns.map(|name| TableAliasColumnDef { name, data_type: None }).collect(),
        at: None,
    };
    let table = TableFactor::Derived { lateral: false, subquery: query, alias: Some(alias), sample: None };
    let mut gathering = parse_query_text("SELECT 1")?.as_ref().clone();
    if let SetExpr::Select(select) = gathering.body.as_mut() {
        select.from = vec![TableWithJoins { relation: table, joins: vec![] }];
        select.projection = vec![SelectItem::UnnamedExpr(gathered_column(keys))];
    }
    Ok(Some(call(OR_EMPTY, vec![Expr::Subquery(Box::new(gathering))])))
}

/// Spells `ARRAY[a]` as a call. DataFusion plans the elements of that syntax without the queries around them.
pub(super) fn construct_by_call(expr: &mut Expr) {
    let is_named = |part: &Expr| matches!(part, Expr::Identifier(_) | Expr::CompoundIdentifier(_) | Expr::Subquery(_));
    if let Expr::Array(array) = expr
        && any_expression(&array.elem, is_named)
    {
        *expr = call("make_array", std::mem::take(&mut array.elem));
    }
}

fn hidden(place: usize) -> Ident {
    Ident::with_quote('"', format!("{HIDDEN}{place}"))
}

fn hidden_table() -> Ident {
    Ident::with_quote('"', format!("{HIDDEN}rows"))
}

/// `array_agg` of the first column, ordered by the keys.
fn gathered_column(keys: Vec<OrderByExpr>) -> Expr {
    let mut gathered = call("array_agg", vec![Expr::Identifier(hidden(0))]);
    if let Expr::Function(Function { args: FunctionArguments::List(list), .. }) = &mut gathered
        && !keys.is_empty()
    {
        list.clauses.push(FunctionArgumentClause::OrderBy(keys));
    }
    gathered
}

/// Moves ORDER BY from a query to `array_agg`. Each sort key becomes an additional column of the query. A query with
/// LIMIT keeps its ORDER BY, too.
fn take_order(query: &mut Query) -> Vec<OrderByExpr> {
    let limited = matches!(&query.limit_clause, Some(LimitClause::LimitOffset { .. })) || query.fetch.is_some();
    let order = if limited { query.order_by.clone() } else { query.order_by.take() };
    let Some(OrderByKind::Expressions(keys)) = order.map(|order| order.kind) else { return Vec::new() };
    let SetExpr::Select(select) = query.body.as_mut() else { return own_column(keys) };
    if select.distinct.is_some() {
        return own_column(keys);
    }
    let keys: Vec<_> = keys.into_iter().map(|key| OrderByExpr { expr: selected(key.expr, select), ..key }).collect();
    select.projection.extend(keys.iter().map(|key| SelectItem::UnnamedExpr(key.expr.clone())));
    (1..).zip(keys).map(|(place, key)| OrderByExpr { expr: Expr::Identifier(hidden(place)), ..key }).collect()
}

/// The order by the query's own column. DISTINCT and set operations allow no additional columns.
fn own_column(keys: Vec<OrderByExpr>) -> Vec<OrderByExpr> {
    keys.into_iter().take(1).map(|key| OrderByExpr { expr: Expr::Identifier(hidden(0)), ..key }).collect()
}

/// Resolves a sort key that is the position or the name of the selected column.
fn selected(key: Expr, select: &Select) -> Expr {
    let mut place = key.clone();
    unwrap_number(&mut place);
    let is_first =
        matches!(&place, Expr::Value(ValueWithSpan { value: Value::Number(number, _), .. }) if number == "1");
    match select.projection.first() {
        Some(SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) if is_first => expr.clone(),
        Some(SelectItem::ExprWithAlias { expr, alias }) if key == Expr::Identifier(alias.clone()) => expr.clone(),
        _ => key,
    }
}

/// Rewrites a call of `_pg_expandarray`, which returns one row for each element of the array.
pub(super) fn in_rows(function: &Function) -> Option<Expr> {
    let name = function.name.0.last()?.as_ident()?;
    let FunctionArguments::List(list) = &function.args else { return None };
    match list.args.as_slice() {
        [FunctionArg::Unnamed(FunctionArgExpr::Expr(array))] if name.value.eq_ignore_ascii_case(EXPAND_ARRAY) => {
            Some(call("unnest", vec![call(EXPAND_ARRAY, vec![array.clone()])]))
        }
        _ => None,
    }
}
