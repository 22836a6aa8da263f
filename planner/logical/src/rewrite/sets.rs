//! Functions that return sets of rows. Each becomes an array that is unnested. In a SELECT list nothing else is needed.
//! In FROM it becomes a LATERAL subquery, since its arguments may name the tables before it.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, Select,
    SelectItem, SetExpr, TableAlias, TableFactor, VisitorMut,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::calls::{Callable, Shape, function_name};
use meridian_planner_syntax::statements::hypertable::argument_expr;
use meridian_planner_syntax::trees::parse_query_text;
use meridian_planner_syntax::walk::{WalkMut, visit_expressions};

use super::{call, cast, hidden, number};
use crate::set_function::SetFunction;

/// A column of a set-returning function.
struct Column {
    /// Name of the column; `None` for the table's name.
    name: Option<&'static str>,
    /// Function that returns all values of the column as an array.
    list: &'static str,
    is_jsonb: bool,
}

const fn texts(name: Option<&'static str>, list: &'static str) -> Column {
    Column { name, list, is_jsonb: false }
}

const fn jsonbs(name: Option<&'static str>, list: &'static str) -> Column {
    Column { name, list, is_jsonb: true }
}

const SETS: &[(&str, &[Column])] = &[
    ("jsonb_array_elements", &[jsonbs(Some("value"), "json_elements")]),
    ("jsonb_array_elements_text", &[texts(Some("value"), "json_element_texts")]),
    ("jsonb_object_keys", &[texts(None, "json_keys")]),
    ("jsonb_each", &[texts(Some("key"), "json_keys"), jsonbs(Some("value"), "json_values")]),
    ("jsonb_each_text", &[texts(Some("key"), "json_keys"), texts(Some("value"), "json_value_texts")]),
    ("string_to_table", &[texts(None, "string_to_array")]),
    ("regexp_split_to_table", &[texts(None, "regexp_split_to_array")]),
    ("regexp_matches", &[texts(None, "regexp_all_matches")]),
    ("generate_subscripts", &[texts(None, "array_subscripts")]),
    ("show_chunks", &[texts(None, "show_chunks")]),
    ("drop_chunks", &[texts(None, "drop_chunks")]),
    ("show_policies", &[jsonbs(None, "show_policies")]),
];

fn columns_of(name: &str) -> Option<&'static [Column]> {
    let is_it = |known: &str| {
        // Functions of json are the same as those of jsonb.
        known == name || name.strip_prefix("json_").is_some_and(|rest| known.strip_prefix("jsonb_") == Some(rest))
    };
    SETS.iter().find(|(known, _)| is_it(known)).map(|(_, columns)| *columns)
}

/// Whether a call of a function about chunks is planned as a table, which takes only constants.
pub(super) fn is_table(function: &str, arguments: &[FunctionArg]) -> bool {
    match SetFunction::find(function) {
        Some(of) if of.tells_sizes() || columns_of(function).is_some() => are_constant(arguments),
        _ => columns_of(function).is_none(),
    }
}

pub(super) fn are_constant(arguments: &[FunctionArg]) -> bool {
    let find_computed = |expr: &Expr| match expr {
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) | Expr::Subquery(_) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    let is_constant = |expr: &Expr| visit_expressions(expr, find_computed).is_continue();
    arguments.iter().filter_map(argument_expr).all(is_constant)
}

/// The values of a column, one for each row.
fn unnested(column: &Column, arguments: Vec<Expr>) -> Expr {
    let value = call("unnest", vec![call(&hidden(column.list), arguments)]);
    if column.is_jsonb { call(&hidden("as_jsonb"), vec![value]) } else { value }
}

/// Rewrites a call in a SELECT list; `None` if the function returns no set, or several columns.
pub(super) fn in_select_list(function: &Function) -> Option<Expr> {
    let FunctionArguments::List(list) = &function.args else { return None };
    let [column] = columns_of(&function_name(&function.name)?)? else { return None };
    Some(unnested(column, plain(&list.args)?))
}

/// The arguments, if none of them has a name; else `None`.
fn plain(arguments: &[FunctionArg]) -> Option<Vec<Expr>> {
    let expr = |argument: &FunctionArg| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr.clone()),
        _ => None,
    };
    arguments.iter().map(expr).collect()
}

/// Rewrites a call in FROM as a subquery.
pub(super) fn in_from(table: &mut TableFactor) -> Result<(), SqlError> {
    let Some((function, items, alias)) = parts_of(table) else { return Ok(()) };
    // In FROM the call might also run for rows that WHERE rejects.
    if function == "drop_chunks" {
        return Err(
            SqlError::unsupported("drop_chunks in FROM takes only constants").with_hint("Call it in the SELECT list.")
        );
    }
    let query = parse_query_text("SELECT 1")?;
    let mut query = (*query).clone();
    if let SetExpr::Select(select) = query.body.as_mut() {
        select.projection = items;
    }
    let alias = alias.unwrap_or_else(|| TableAlias {
        explicit: true,
        name: Ident::with_quote('"', function),
        columns: vec![],
        at: None,
    });
    *table = TableFactor::Derived { lateral: true, subquery: Box::new(query), alias: Some(alias), sample: None };
    Ok(())
}

/// The function's name, its columns and its alias; `None` if the table is not a set-returning function.
fn parts_of(table: &TableFactor) -> Option<(String, Vec<SelectItem>, Option<TableAlias>)> {
    if let TableFactor::UNNEST { alias, array_exprs, with_offset: false, with_ordinality: true, .. } = table {
        let [array] = array_exprs.as_slice() else { return None };
        let value = call("unnest", vec![array.clone()]);
        let name = alias.as_ref().map_or_else(|| Ident::new("unnest"), |alias| alias.name.clone());
        let items = vec![SelectItem::ExprWithAlias { expr: value, alias: name }, ordinality(array.clone())];
        return Some(("unnest".to_owned(), items, alias.clone()));
    }
    let (name, args, alias, with_ordinality) = match table {
        TableFactor::Table { name, args: Some(args), alias, with_ordinality, .. } => {
            (name, &args.args, alias, *with_ordinality)
        }
        TableFactor::Function { name, args, alias, with_ordinality, .. } => (name, args, alias, *with_ordinality),
        _ => return None,
    };
    let function = function_name(name)?;
    // A function such as `add_job` returns one row. It is asynchronous, so the planner cannot compute that row.
    if let Some(scalar) =
        Callable::find(&function).filter(|of| of.shape == Shape::Scalar && !with_ordinality && are_constant(args))
    {
        let expr = call(scalar.name, plain(&scalar.arguments(args).ok()?)?);
        let column = alias.as_ref().map_or_else(|| Ident::new(scalar.name), |alias| alias.name.clone());
        return Some((function, vec![SelectItem::ExprWithAlias { expr, alias: column }], alias.clone()));
    }
    if is_table(&function, args) {
        return None;
    }
    if let Some(sizes) = SetFunction::find(&function).filter(|of| of.tells_sizes() && !with_ordinality) {
        return Some((function, size_columns(sizes, plain(args)?), alias.clone()));
    }
    let columns = columns_of(&function)?;
    let arguments = plain(args)?;
    let item = |column: &Column| {
        let as_table = || alias.as_ref().map_or_else(|| Ident::with_quote('"', &function), |alias| alias.name.clone());
        let alias = column.name.map_or_else(as_table, Ident::new);
        SelectItem::ExprWithAlias { expr: unnested(column, arguments.clone()), alias }
    };
    let mut items: Vec<_> = columns.iter().map(item).collect();
    if with_ordinality {
        items.push(ordinality(call(&hidden(columns[0].list), arguments.clone())));
    }
    Some((function, items, alias.clone()))
}

/// The columns of a function about sizes, which returns each row as a JSON array.
fn size_columns(function: SetFunction, arguments: Vec<Expr>) -> Vec<SelectItem> {
    let row = unnested(&jsonbs(None, function.name()), arguments);
    let mut items = Vec::new();
    for (field, place) in function.schema().fields().iter().zip(0..) {
        let (left, right) = (Box::new(row.clone()), Box::new(number(place)));
        let text = Expr::BinaryOp { left, op: BinaryOperator::LongArrow, right };
        let expr = if field.data_type().is_integer() { cast(text, DataType::BigInt(None)) } else { text };
        items.push(SelectItem::ExprWithAlias { expr, alias: Ident::new(field.name()) });
    }
    items
}

/// The column of WITH ORDINALITY, which numbers the rows.
fn ordinality(array: Expr) -> SelectItem {
    let expr = call("unnest", vec![call(&hidden("array_places"), vec![array])]);
    SelectItem::ExprWithAlias { expr, alias: Ident::new("ordinality") }
}

/// Resolves aliases such as `e` in `FROM jsonb_array_elements(x) e`. The alias stands for the function's value, whose
/// column is named `value`.
pub(super) fn name_values(select: &mut Select) {
    let tables = select
        .from
        .iter()
        .flat_map(|from| std::iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation)));
    let names: Vec<Ident> = tables.filter_map(name_of_value).collect();
    if names.is_empty() {
        return;
    }
    for item in &mut select.projection {
        if let SelectItem::UnnamedExpr(Expr::Identifier(name)) = item
            && names.contains(name)
        {
            let alias = name.clone();
            *item = SelectItem::ExprWithAlias { expr: Expr::Identifier(alias.clone()), alias };
        }
    }
    // The visitor never breaks off.
    let _ = select.walk_mut(&mut Values(names));
}

/// The alias of a function whose only column has a name of its own.
fn name_of_value(table: &TableFactor) -> Option<Ident> {
    let (name, alias) = match table {
        TableFactor::Table { name, args: Some(_), alias: Some(alias), .. }
        | TableFactor::Function { name, alias: Some(alias), .. } => (name, alias),
        _ => return None,
    };
    let [Column { name: Some(_), .. }] = columns_of(&function_name(name)?)? else { return None };
    alias.columns.is_empty().then(|| alias.name.clone())
}

struct Values(Vec<Ident>);

impl VisitorMut for Values {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::Identifier(name) = expr
            && self.0.contains(name)
        {
            *expr = Expr::CompoundIdentifier(vec![name.clone(), Ident::new("value")]);
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rewrite::rewrite_query;
    use meridian_planner_syntax::output_names::HIDDEN;

    fn check(sql: &str, expected: &str) {
        let text = rewrite_query(&parse_query_text(sql).unwrap()).unwrap().to_string();
        assert_eq!(text.replace(HIDDEN, "%"), expected, "{sql}");
    }

    #[test]
    fn sets_are_arrays_that_are_unnested() {
        check("SELECT string_to_table(a, ',') AS b FROM t", "SELECT unnest(%string_to_array(a, ',')) AS \"b\" FROM t");
        check(
            "SELECT e->>'x' AS x FROM t, json_array_elements(t.j) e",
            "SELECT e.value ->> 'x' AS \"x\" FROM t, \
             LATERAL (SELECT %as_jsonb(unnest(%json_elements(t.j))) AS \"value\") e",
        );
        check(
            "SELECT k FROM jsonb_each_text(j) AS x(k, v)",
            "SELECT k FROM LATERAL (SELECT unnest(%json_keys(j)) AS \"key\", \
             unnest(%json_value_texts(j)) AS \"value\") AS x (k, v)",
        );
        check(
            "SELECT a, n FROM unnest(l) WITH ORDINALITY u(a, n)",
            "SELECT a, n FROM LATERAL (SELECT unnest(l) AS \"u\", unnest(%array_places(l)) AS \"ordinality\") u (a, n)",
        );
    }
}
