//! The system column `tableoid` of the catalogs' tables. The tables do not have it as a column, since `SELECT *` must
//! not return it. Where a query names `tableoid`, the table becomes a subquery that adds it.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Expr, Ident, Select, SelectItem, SetExpr, TableAlias, TableFactor, Visitor};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::trees::parse_query_text;
use meridian_planner_syntax::walk::Walk;

const TABLE_OID: &str = "tableoid";

pub(super) fn provide(select: &mut Select) -> Result<(), SqlError> {
    let tables = || {
        select
            .from
            .iter()
            .flat_map(|from| std::iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation)))
    };
    if !tables().any(|table| catalog_table(table).is_some()) || select.walk(&mut Search).is_continue() {
        return Ok(());
    }
    let is_wildcard = |item: &SelectItem| matches!(item, SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..));
    if select.projection.iter().any(is_wildcard) {
        return Ok(());
    }
    for from in &mut select.from {
        with_oid(&mut from.relation)?;
        from.joins.iter_mut().try_for_each(|join| with_oid(&mut join.relation))?;
    }
    Ok(())
}

/// Stops at an expression that names the column.
struct Search;

impl Visitor for Search {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        let name = match expr {
            Expr::Identifier(name) => Some(name),
            Expr::CompoundIdentifier(names) => names.last(),
            _ => None,
        };
        match name {
            Some(name) if name.value.eq_ignore_ascii_case(TABLE_OID) => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        }
    }
}

/// The name, without schema, of a table in `pg_catalog`. Without a schema, such tables are recognized by the prefix
/// `pg_`.
fn catalog_table(table: &TableFactor) -> Option<&Ident> {
    let TableFactor::Table { name, args: None, .. } = table else { return None };
    let parts: Vec<&Ident> = name.0.iter().filter_map(|part| part.as_ident()).collect();
    match parts.as_slice() {
        [name] if name.value.starts_with("pg_") => Some(name),
        [schema, name] if schema.value == "pg_catalog" => Some(name),
        _ => None,
    }
}

fn with_oid(table: &mut TableFactor) -> Result<(), SqlError> {
    let Some(name) = catalog_table(table) else { return Ok(()) };
    let text = format!(
        "SELECT 1 FROM (SELECT 'pg_catalog.{name}'::regclass::oid AS {TABLE_OID}, * FROM pg_catalog.{name}) AS {name}"
    );
    let query = parse_query_text(&text)?;
    let SetExpr::Select(select) = query.body.as_ref() else { return Ok(()) };
    let Some(TableFactor::Derived { lateral, subquery, alias, sample }) =
        select.from.first().map(|from| from.relation.clone())
    else {
        return Ok(());
    };
    let given: Option<TableAlias> = match table {
        TableFactor::Table { alias, .. } => alias.take(),
        _ => None,
    };
    *table = TableFactor::Derived { lateral, subquery, alias: given.or(alias), sample };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rewrite::rewrite_query;

    #[test]
    fn only_who_asks_for_it_gets_it() {
        let check = |sql: &str, expected: &str| {
            assert_eq!(rewrite_query(&parse_query_text(sql).unwrap()).unwrap().to_string(), expected);
        };
        check(
            "SELECT x.tableoid FROM pg_am x",
            "SELECT x.tableoid FROM (SELECT 'pg_catalog.pg_am'::REGCLASS::oid AS \"tableoid\", * \
             FROM pg_catalog.pg_am) x",
        );
        check("SELECT oid FROM pg_am", "SELECT oid FROM pg_am");
        check("SELECT tableoid FROM t", "SELECT tableoid FROM t");
    }
}
