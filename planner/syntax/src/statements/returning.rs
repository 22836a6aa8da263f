//! RETURNING, as a query over the written rows.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast;
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;

use super::update_delete::{Target, has_query, select, value_name};
use crate::name::identifier;
use crate::walk::visit_expressions_mut;

/// Name of the relation with the written rows.
pub const WRITTEN: &str = "meridian.written";

#[derive(Clone, Debug)]
pub struct Returning {
    target: Target,
    with: Option<ast::With>,
    items: Vec<ast::SelectItem>,
}

impl Returning {
    pub(crate) fn new(target: &Target, with: &Option<ast::With>, items: Vec<ast::SelectItem>) -> Self {
        Self { target: target.clone(), with: with.clone(), items }
    }

    pub fn has_query(&self) -> bool {
        has_query(&self.items)
    }

    pub fn query(&self) -> Result<ast::Query, SqlError> {
        let text = format!("SELECT 1 FROM \"{WRITTEN}\" AS {}", self.target.shown);
        select(&text, self.with.clone(), |select| select.projection.clone_from(&self.items))
    }

    /// Positions of the returned columns, if only distinct columns of the table are returned. These need no plan.
    pub fn positions(&self, table: &Table) -> Option<Vec<usize>> {
        let mut positions = Vec::new();
        for item in &self.items {
            let ast::SelectItem::UnnamedExpr(expr) = item else { return None };
            let name = column_name(expr).filter(|_| self.target.has_column(table, expr) == Some(true))?;
            positions.push(table.schema.position(&identifier(name)).filter(|position| !positions.contains(position))?);
        }
        Some(positions)
    }

    /// The clause for a statement with further tables, and the columns of those tables that must be carried along
    /// behind the written rows. `columns_of` gives the names of a query's columns.
    pub fn joined(
        &self,
        table: &Table,
        others: &[ast::TableWithJoins],
        columns_of: &dyn Fn(&ast::Query) -> Result<Vec<String>, SqlError>,
    ) -> Result<(Self, Vec<ast::Expr>), SqlError> {
        let mut items = Vec::new();
        for item in &self.items {
            let tables = match item {
                ast::SelectItem::Wildcard(_) => {
                    std::iter::once(&self.target.shown).chain(factors(others).filter_map(shown_name)).collect()
                }
                ast::SelectItem::QualifiedWildcard(ast::SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                    Vec::from_iter(name.0.last().and_then(|part| part.as_ident()))
                }
                _ => {
                    items.push(item.clone());
                    continue;
                }
            };
            for shown in tables {
                let columns = match identifier(shown) == identifier(&self.target.shown) {
                    true => {
                        table.schema.columns.iter().filter(|of| !of.is_hidden()).map(|of| of.name.clone()).collect()
                    }
                    false => columns_of(&select(&format!("SELECT {shown}.*"), self.with.clone(), |all| {
                        all.from = others.to_vec()
                    })?)?,
                };
                let column = |name: String| {
                    ast::Expr::CompoundIdentifier(vec![shown.clone(), ast::Ident::with_quote('"', name)])
                };
                items.extend(columns.into_iter().map(column).map(ast::SelectItem::UnnamedExpr));
            }
        }
        let mut carried = Vec::new();
        items.iter_mut().filter(|item| !has_query(&**item)).for_each(|item| self.carry(table, item, &mut carried));
        Ok((Self { items, ..self.clone() }, carried))
    }

    fn carry(&self, table: &Table, item: &mut ast::SelectItem, carried: &mut Vec<ast::Expr>) {
        if let ast::SelectItem::UnnamedExpr(expr) = item
            && let Some(alias) = column_name(expr).cloned()
        {
            *item = ast::SelectItem::ExprWithAlias { expr: expr.clone(), alias };
        }
        let _: ControlFlow<()> = visit_expressions_mut(item, |expr| {
            if self.target.has_column(table, expr) == Some(false) {
                carried.push(std::mem::replace(expr, ast::Expr::Identifier(value_name(carried.len()))));
            }
            ControlFlow::Continue(())
        });
    }
}

fn column_name(expr: &ast::Expr) -> Option<&ast::Ident> {
    match expr {
        ast::Expr::Identifier(name) => Some(name),
        ast::Expr::CompoundIdentifier(names) => names.last(),
        ast::Expr::Cast { expr, .. } => column_name(expr),
        _ => None,
    }
}

/// The tables and subqueries of a FROM clause.
pub fn factors(from: &[ast::TableWithJoins]) -> impl Iterator<Item = &ast::TableFactor> {
    from.iter().flat_map(|from| std::iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation)))
}

fn shown_name(factor: &ast::TableFactor) -> Option<&ast::Ident> {
    match factor {
        ast::TableFactor::Table { alias: None, name, .. } => name.0.last()?.as_ident(),
        ast::TableFactor::Table { alias, .. }
        | ast::TableFactor::Derived { alias, .. }
        | ast::TableFactor::Function { alias, .. }
        | ast::TableFactor::UNNEST { alias, .. } => alias.as_ref().map(|alias| &alias.name),
        _ => None,
    }
}
