//! Rewrites parts of a query that depend on the columns of FROM and that DataFusion plans differently from PostgreSQL:
//! the merged columns of JOIN ... USING and NATURAL JOIN (`keys`), and whole rows in `count(t.*)` (`rows`).

mod keys;
mod rows;

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Cte, Expr, FunctionArg, FunctionArgExpr, Ident, JoinConstraint, JoinOperator, OrderBy, Query, Select, SelectItem,
    SetExpr, TableFactor, TableWithJoins, VisitMut, Visitor, VisitorMut,
};

use super::ddl::identifier;
use super::names::column_name;
use super::syntax::parse_query_text;
use crate::error::SqlError;
use crate::sql::walk::{Walk, WalkMut};

/// Returns the names of the columns of `SELECT *` from a query; `None` if the query cannot be planned by itself.
pub(super) type ColumnsOf<'a> = dyn Fn(&Query) -> Option<Vec<String>> + 'a;

/// Rewrites the merged columns and counted rows of a query; `None` if it has neither.
pub(super) fn settle(query: &Query, columns_of: &ColumnsOf) -> Result<Option<Query>, SqlError> {
    if query.walk(&mut Search).is_continue() {
        return Ok(None);
    }
    let mut query = query.clone();
    Settler { columns_of, ctes: Vec::new(), recursive: false }.query(&mut query)?;
    Ok(Some(query))
}

/// Stops at the first expression or join that must be rewritten.
struct Search;

impl Visitor for Search {
    type Break = ();

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        if select.from.iter().any(keys::has_keys) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if rows::counted_row(expr).is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

struct Settler<'a> {
    columns_of: &'a ColumnsOf<'a>,
    /// CTEs of all surrounding queries, already rewritten.
    ctes: Vec<Cte>,
    recursive: bool,
}

impl Settler<'_> {
    fn query(&mut self, query: &mut Query) -> Result<(), SqlError> {
        let (outer, recursive) = (self.ctes.clone(), self.recursive);
        if let Some(with) = &mut query.with {
            self.recursive |= with.recursive;
            for cte in &mut with.cte_tables {
                self.query(&mut cte.query)?;
                self.ctes.retain(|known| identifier(&known.alias.name) != identifier(&cte.alias.name));
                self.ctes.push(cte.clone());
            }
        }
        let result = self.body(&mut query.body, query.order_by.as_mut());
        (self.ctes, self.recursive) = (outer, recursive);
        result
    }

    fn body(&mut self, body: &mut SetExpr, order_by: Option<&mut OrderBy>) -> Result<(), SqlError> {
        match body {
            SetExpr::Select(select) => self.select(select, order_by),
            SetExpr::Query(query) => self.query(query),
            SetExpr::SetOperation { left, right, .. } => {
                self.body(left, None)?;
                self.body(right, None)
            }
            _ => Ok(()),
        }
    }

    fn select(&mut self, select: &mut Select, mut order_by: Option<&mut OrderBy>) -> Result<(), SqlError> {
        let mut inner = Inner { settler: self, depth: 0 };
        let mut visited = select.walk_mut(&mut inner);
        if let Some(order_by) = order_by.as_deref_mut()
            && visited.is_continue()
        {
            visited = order_by.walk_mut(&mut inner);
        }
        if let ControlFlow::Break(error) = visited {
            return Err(*error);
        }
        rows::settle(self, select, order_by.as_deref_mut());
        keys::settle(self, select, order_by)
    }

    /// The column names of a table or subquery in FROM.
    fn columns(&self, relation: &TableFactor) -> Option<Vec<String>> {
        let mut query = parse_query_text("WITH w AS (SELECT 1) SELECT * FROM t").ok()?.as_ref().clone();
        let SetExpr::Select(select) = query.body.as_mut() else { return None };
        select.from = vec![TableWithJoins { relation: relation.clone(), joins: vec![] }];
        if self.ctes.is_empty() {
            query.with = None;
        } else if let Some(with) = &mut query.with {
            (with.cte_tables, with.recursive) = (self.ctes.clone(), self.recursive);
        }
        (self.columns_of)(&query).or_else(|| written_columns(relation))
    }
}

/// The column names of a subquery that cannot be planned alone, since it names outer columns. `None` if it has a `*`.
fn written_columns(relation: &TableFactor) -> Option<Vec<String>> {
    let TableFactor::Derived { subquery, alias: Some(alias), .. } = relation else { return None };
    let mut body = subquery.body.as_ref();
    while let SetExpr::SetOperation { left, .. } = body {
        body = left;
    }
    let name = |(place, item): (usize, &SelectItem)| {
        let own = match item {
            SelectItem::UnnamedExpr(expr) => column_name(expr),
            SelectItem::ExprWithAlias { alias, .. } => identifier(alias),
            _ => return None,
        };
        Some(alias.columns.get(place).map_or(own, |column| identifier(&column.name)))
    };
    body.as_select()?.projection.iter().enumerate().map(name).collect()
}

/// Rewrites the direct subqueries of a SELECT. Each of them rewrites its own subqueries.
struct Inner<'a, 'b> {
    settler: &'a mut Settler<'b>,
    depth: usize,
}

impl VisitorMut for Inner<'_, '_> {
    type Break = Box<SqlError>;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Self::Break> {
        self.depth += 1;
        if self.depth == 1
            && let Err(error) = self.settler.query(query)
        {
            return ControlFlow::Break(Box::new(error));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _query: &mut Query) -> ControlFlow<Self::Break> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }
}

/// Changes the expressions of a SELECT without those of its subqueries.
struct OwnExprs<F> {
    change: F,
    depth: usize,
}

impl<F: FnMut(&mut Expr)> VisitorMut for OwnExprs<F> {
    type Break = ();

    fn pre_visit_query(&mut self, _query: &mut Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _query: &mut Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if self.depth == 0 {
            (self.change)(expr);
        }
        ControlFlow::Continue(())
    }
}

fn change_own(tree: &mut impl VisitMut, change: impl FnMut(&mut Expr)) {
    // The visitor never breaks off, so there is no result to look at.
    let _ = tree.walk_mut(&mut OwnExprs { change, depth: 0 });
}

/// The name that a query uses for a relation of its FROM.
fn name_of(relation: &TableFactor) -> Option<String> {
    match relation {
        TableFactor::Table { alias: Some(alias), .. }
        | TableFactor::Derived { alias: Some(alias), .. }
        | TableFactor::Function { alias: Some(alias), .. }
        | TableFactor::UNNEST { alias: Some(alias), .. } => Some(identifier(&alias.name)),
        TableFactor::Table { name, .. } | TableFactor::Function { name, .. } => {
            name.0.last().and_then(|part| part.as_ident()).map(identifier)
        }
        _ => None,
    }
}

fn column(relation: &str, name: &str) -> Expr {
    Expr::CompoundIdentifier(vec![Ident::with_quote('"', relation), Ident::with_quote('"', name)])
}

fn argument(expr: Expr) -> FunctionArg {
    FunctionArg::Unnamed(FunctionArgExpr::Expr(expr))
}

fn constraint_of(join: &mut JoinOperator) -> Option<&mut JoinConstraint> {
    match join {
        JoinOperator::Join(constraint)
        | JoinOperator::Inner(constraint)
        | JoinOperator::Left(constraint)
        | JoinOperator::LeftOuter(constraint)
        | JoinOperator::Right(constraint)
        | JoinOperator::RightOuter(constraint)
        | JoinOperator::FullOuter(constraint) => Some(constraint),
        _ => None,
    }
}
