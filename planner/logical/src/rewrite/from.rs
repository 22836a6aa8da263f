//! Settles the names of a query that depend on the columns of FROM, and that DataFusion reads unlike PostgreSQL.
//!
//! DataFusion looks a name up in the outer query whenever its own query has not exactly one column of that name. So
//! each name is looked up here first (`references`), in the columns that it can see (`scope`, `relations`). An
//! ambiguous name is refused. The merged column of USING and NATURAL (`keys`) is replaced by its value. Select lists
//! (`outputs`) keep the names by which other queries know their columns. `rows` handles `count(t.*)`.

mod scope;
mod keys;
mod rows;
mod references;
mod relations;
mod outputs;

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, Ident, OrderBy, Query, Select, SetExpr, TableAlias, TableFactor, Visit, Visitor,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::{Name, identifier};
use meridian_planner_syntax::walk::Walk;
use meridian_proto::SqlType;

use self::scope::{Columns, Scope};
use crate::plan::Planning;

/// Tells the names of the columns of a statement's relations.
pub(crate) struct PlannedColumns<'a> {
    pub planning: &'a Planning<'a>,
    /// Types of the statement's parameters.
    pub types: &'a [Option<SqlType>],
}

impl PlannedColumns<'_> {
    fn of_table(&self, name: &Name) -> Result<Vec<String>, SqlError> {
        let (relations, schema) = (self.planning.relations(), name.schema.as_deref());
        relations.may_read(schema, &name.name)?;
        if let Some(view) = relations.view(schema, &name.name)? {
            return Ok(view.columns);
        }
        let table = relations.find(schema, &name.name).ok_or_else(|| name.not_found())?;
        Ok(table.schema().fields().iter().map(|field| field.name().clone()).collect())
    }

    /// Fails if the query cannot be planned by itself.
    fn of_query(&self, query: Query) -> Result<Vec<String>, SqlError> {
        let plan = self.planning.rewritten_query(query, self.types)?;
        Ok(plan.schema().fields().iter().map(|field| field.name().clone()).collect())
    }
}

/// Settles the names of a query; `None` if DataFusion reads all of them rightly.
pub(crate) fn settle(query: &Query, source: &PlannedColumns) -> Result<Option<Query>, SqlError> {
    if !needs_settling(query, 0) {
        return Ok(None);
    }
    let mut query = query.clone();
    Settler::new(source, 0).query(&mut query, None)?;
    Ok(Some(query))
}

/// Like [`settle`], for the subqueries of an expression outside of a query.
pub(crate) fn settle_expression(expr: &Expr, source: &PlannedColumns) -> Result<Option<Expr>, SqlError> {
    if !needs_settling(expr, 1) {
        return Ok(None);
    }
    let mut expr = expr.clone();
    Settler::new(source, 1).expressions(&mut expr)?;
    Ok(Some(expr))
}

fn needs_settling(tree: &impl Visit, queries: usize) -> bool {
    tree.walk(&mut Search { queries }).is_break()
}

/// Stops at the first subquery, merged column, join with a name, or counted row.
struct Search {
    queries: usize,
}

impl Visitor for Search {
    type Break = ();

    fn pre_visit_query(&mut self, _query: &Query) -> ControlFlow<()> {
        self.queries += 1;
        stop_if(self.queries > 1)
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        stop_if(select.from.iter().any(keys::has_keys))
    }

    fn pre_visit_table_factor(&mut self, table: &TableFactor) -> ControlFlow<()> {
        stop_if(matches!(table, TableFactor::NestedJoin { alias: Some(_), .. }))
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        stop_if(rows::counted_row(expr).is_some())
    }
}

fn stop_if(is_found: bool) -> ControlFlow<()> {
    if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}

struct Settler<'a> {
    source: &'a PlannedColumns<'a>,
    /// CTEs of all surrounding queries, the innermost last.
    ctes: Vec<(String, Columns)>,
    /// The FROM clauses that the current expression can see, the innermost last.
    scopes: Vec<Scope>,
    /// Number of queries around the current expression.
    depth: usize,
}

impl<'a> Settler<'a> {
    fn new(source: &'a PlannedColumns<'a>, depth: usize) -> Self {
        Self { source, ctes: Vec::new(), scopes: Vec::new(), depth }
    }

    fn is_in_subquery(&self) -> bool {
        self.depth > 1
    }

    /// Settles a query, and returns its columns. `recursive` is the name by which the query may read its own rows.
    fn query(&mut self, query: &mut Query, recursive: Option<&TableAlias>) -> Result<Columns, SqlError> {
        let outer = self.ctes.len();
        self.depth += 1;
        if let Some(with) = &mut query.with {
            for cte in &mut with.cte_tables {
                let columns = self.query(&mut cte.query, with.recursive.then_some(&cte.alias))?;
                self.add_cte(&cte.alias, columns);
            }
        }
        remove_parentheses(query);
        let columns = self.body(&mut query.body, query.order_by.as_mut(), recursive)?;
        self.expressions(&mut query.limit_clause)?;
        self.depth -= 1;
        self.ctes.truncate(outer);
        Ok(columns)
    }

    fn add_cte(&mut self, alias: &TableAlias, columns: Columns) {
        self.ctes.push((identifier(&alias.name), columns.renamed(Some(alias))));
    }

    fn body(
        &mut self,
        mut body: &mut SetExpr,
        order_by: Option<&mut OrderBy>,
        recursive: Option<&TableAlias>,
    ) -> Result<Columns, SqlError> {
        // A loop instead of recursion: a chain of UNIONs is as deep as it is long.
        let mut rights = Vec::new();
        while let SetExpr::SetOperation { left, right, .. } = body {
            rights.push(right.as_mut());
            body = left.as_mut();
        }
        let columns = match body {
            SetExpr::Select(select) => self.select(select, order_by.filter(|_| rights.is_empty()))?,
            SetExpr::Query(query) => self.query(query, recursive.filter(|_| rights.is_empty()))?,
            SetExpr::Values(values) => {
                self.expressions(values)?;
                let count = values.rows.first().map_or(0, |row| row.len());
                Columns::named((1..=count).map(|number| format!("column{number}")))
            }
            _ => Columns::unknown(),
        };
        if let Some(alias) = recursive {
            self.add_cte(alias, columns.clone());
        }
        for right in rights.into_iter().rev() {
            self.body(right, None, None)?;
        }
        Ok(columns)
    }

    fn select(&mut self, select: &mut Select, order_by: Option<&mut OrderBy>) -> Result<Columns, SqlError> {
        let scope = self.relations(&mut select.from)?;
        self.scopes.push(scope);
        let outputs = self.select_list(select)?;
        self.expressions(&mut select.selection)?;
        self.expressions(&mut select.having)?;
        self.expressions(&mut select.named_window)?;
        self.group_keys(select, &outputs)?;
        self.sort_keys(select, order_by, &outputs)?;
        self.scopes.pop();
        Ok(outputs.columns)
    }
}

/// Moves the ORDER BY of `(SELECT ...) ORDER BY` to the SELECT, whose tables it may name.
fn remove_parentheses(query: &mut Query) {
    while let SetExpr::Query(inner) = query.body.as_ref()
        && query.order_by.is_some()
        && matches!(**inner, Query { with: None, order_by: None, limit_clause: None, fetch: None, .. })
        && inner.locks.is_empty()
    {
        query.body = inner.body.clone();
    }
}

fn quoted(name: &str) -> Ident {
    Ident::with_quote('"', name)
}
