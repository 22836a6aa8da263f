//! Names in ORDER BY. PostgreSQL looks for an output column only if the name stands alone. Names within expressions are
//! columns of the tables. DataFusion looks for an output column in both cases. So output columns are renamed where an
//! expression would find them.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Distinct, Expr, Ident, OrderByKind, Query, Select, SelectItem, SetExpr, TableAlias, TableAliasColumnDef,
    TableFactor, TableWithJoins, Visitor,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::identifier;
use meridian_planner_syntax::output_names::{HIDDEN, column_name};
use meridian_planner_syntax::trees::parse_query_text;
use meridian_planner_syntax::walk::Walk;

/// Renames output columns of a statement's outermost query. Clients see the original names, since hidden suffixes are
/// removed from the result.
pub(super) fn rename_outermost(query: &mut Query) {
    rename(query);
}

/// Renames output columns of a subquery. The queries around it refer to its columns by name, so another SELECT around
/// it restores the names.
pub(super) fn rename_inner(query: &mut Query) -> Result<(), SqlError> {
    // The order of a subquery matters only with a limit.
    if query.limit_clause.is_none() && query.fetch.is_none() {
        return Ok(());
    }
    let SetExpr::Select(select) = query.body.as_ref() else { return Ok(()) };
    let Some(names) = select.projection.iter().map(output_name).collect::<Option<Vec<_>>>() else { return Ok(()) };
    if !rename(query) {
        return Ok(());
    }
    let around = parse_query_text("SELECT * FROM t")?.as_ref().clone();
    let subquery = Box::new(std::mem::replace(query, around));
    let columns = names.into_iter().map(|name| TableAliasColumnDef { name, data_type: None }).collect();
    let alias = Some(TableAlias { explicit: true, name: Ident::with_quote('"', HIDDEN), columns, at: None });
    if let SetExpr::Select(select) = query.body.as_mut() {
        let relation = TableFactor::Derived { lateral: false, subquery, alias, sample: None };
        select.from = vec![TableWithJoins { relation, joins: vec![] }];
    }
    Ok(())
}

fn output_name(item: &SelectItem) -> Option<Ident> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(Ident::with_quote('"', identifier(alias))),
        SelectItem::UnnamedExpr(expr) => Some(Ident::with_quote('"', column_name(expr))),
        _ => None,
    }
}

/// Renames output columns as needed. Returns whether any column was renamed.
fn rename(query: &mut Query) -> bool {
    let SetExpr::Select(select) = query.body.as_mut() else { return false };
    let Some(OrderByKind::Expressions(sorts)) = query.order_by.as_mut().map(|order_by| &mut order_by.kind) else {
        return false;
    };
    if matches!(select.distinct, Some(Distinct::Distinct)) {
        sorts.iter_mut().for_each(|sort| name_selected(&mut sort.expr, &select.projection));
    }
    let mut names = Names::default();
    for sort in sorts.iter().filter(|sort| !matches!(sort.expr, Expr::Identifier(_))) {
        // The visitor never breaks off.
        let _ = sort.expr.walk(&mut names);
    }
    // DISTINCT ON may name the output columns, too.
    if matches!(select.distinct, Some(Distinct::On(_))) {
        names.qualified.clear();
    }
    let renamed = rename_columns(select, &names);
    for sort in sorts {
        if let Expr::Identifier(name) = &mut sort.expr
            && renamed.contains(&identifier(name))
        {
            *name = hidden(&identifier(name));
        }
    }
    !renamed.is_empty()
}

/// Replaces a sort expression that is also selected by the name of its output column. After DISTINCT, only output
/// columns are left to sort by. A constant stays, since it is the position of a column.
fn name_selected(sorted: &mut Expr, projection: &[SelectItem]) {
    let name = projection.iter().find_map(|item| match item {
        SelectItem::ExprWithAlias { expr, alias } if expr == sorted => Some(alias.clone()),
        _ => None,
    });
    if let Some(name) = name
        && !matches!(sorted, Expr::Identifier(_) | Expr::Value(_))
    {
        *sorted = Expr::Identifier(name);
    }
}

/// Renames output columns that have one of `names` but other values. Returns the original names of those that it
/// renamed.
fn rename_columns(select: &mut Select, names: &Names) -> Vec<String> {
    let mut renamed = Vec::new();
    for item in &mut select.projection {
        let SelectItem::ExprWithAlias { expr, alias } = item else { continue };
        let name = identifier(alias);
        let is_itself = matches!(expr, Expr::Identifier(column) if identifier(column) == name);
        let is_column = is_itself || qualified_name(expr).is_some_and(|column| column == name);
        if names.found.contains(&name) && !is_itself || names.qualified.contains(&name) && !is_column {
            *alias = hidden(&name);
            renamed.push(name);
        }
    }
    renamed
}

/// The column's name in `table.column`.
fn qualified_name(expr: &Expr) -> Option<String> {
    if let Expr::CompoundIdentifier(parts) = expr { parts.last().map(identifier) } else { None }
}

fn hidden(name: &str) -> Ident {
    Ident::with_quote('"', format!("{name}{HIDDEN}sorted"))
}

/// Collects the names of columns in an expression, without those in subqueries.
#[derive(Default)]
struct Names {
    found: Vec<String>,
    /// Columns that are named with their table. DataFusion cannot sort by one beside an output column of its name.
    qualified: Vec<String>,
    depth: usize,
}

impl Visitor for Names {
    type Break = ();

    fn pre_visit_query(&mut self, _query: &Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _query: &Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if let Expr::Identifier(name) = expr
            && self.depth == 0
        {
            self.found.push(identifier(name));
        }
        self.qualified.extend(qualified_name(expr).filter(|_| self.depth == 0));
        ControlFlow::Continue(())
    }
}
