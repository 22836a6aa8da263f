//! RETURNING, as a query over the written rows.

use std::ops::ControlFlow;

use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::modifier::Modifier;
use sqlparser::ast;

use super::update_delete::{Target, any_expression, has_query, select, value_name};
use crate::name::{Name, identifier};
use crate::output_names;
use crate::type_names::field_places;
use crate::walk::visit_expressions_mut;

/// Name of the relation with the written rows.
pub const WRITTEN: &str = "meridian.written";

#[derive(Clone, Debug)]
pub struct Returning {
    target: Target,
    with: Option<ast::With>,
    pub items: Vec<ast::SelectItem>,
}

impl Returning {
    pub(crate) fn new(target: &Target, with: &Option<ast::With>, items: Vec<ast::SelectItem>) -> Self {
        Self { target: target.clone(), with: with.clone(), items }
    }

    pub fn has_query(&self) -> bool {
        has_query(&self.items)
    }

    pub fn query(&self, table: &Table) -> Result<ast::Query, SqlError> {
        let text = format!("SELECT 1 FROM \"{WRITTEN}\" AS {}", self.target.alias(table));
        select(&text, self.with.clone(), |select| select.projection.clone_from(&self.items))
    }

    /// Positions of the returned columns, if only distinct columns of the table are returned. These need no plan.
    pub fn positions(&self, table: &Table) -> Option<Vec<usize>> {
        let mut positions = Vec::new();
        for item in &self.items {
            let ast::SelectItem::UnnamedExpr(expr) = item else { return None };
            let name = column_name(expr).filter(|_| self.target.has_column(table, expr) == Some(true))?;
            let position = table.schema.position(&identifier(name)).filter(|position| !positions.contains(position))?;
            // Only a plan knows whether a user's type is a composite one.
            if table.schema.columns[position].modifier.and_then(Modifier::type_oid).is_some() {
                return None;
            }
            positions.push(position);
        }
        Some(positions)
    }

    /// The clause for a statement with further tables, and the columns of those tables that must be carried along
    /// behind the written rows. `columns_of` gives the names of a query's columns, and `schema_of` a relation's schema.
    pub fn joined(
        &self,
        table: &Table,
        others: &[ast::TableWithJoins],
        columns_of: &dyn Fn(&ast::Query) -> Result<Vec<String>, SqlError>,
        schema_of: &dyn Fn(&Name) -> Option<String>,
    ) -> Result<(Self, Vec<ast::Expr>), SqlError> {
        let is_namesake = |name: &ast::Ident| identifier(name) == identifier(&self.target.shown);
        let has_namesake = factors(others).filter_map(shown_name).any(is_namesake);
        let qualifier_of = |factor: &ast::TableFactor| {
            let namesake = Target::of_factor(factor).ok().filter(|other| !other.has_alias && is_namesake(&other.shown));
            let schema = namesake.and_then(|other| schema_of(&other.name));
            let schema = schema.map(|schema| ast::Ident::with_quote('"', schema));
            Some(schema.into_iter().chain([shown_name(factor)?.clone()]).collect::<Vec<_>>())
        };
        if has_namesake && !self.target.has_alias {
            // The written rows stand alone in their query, where a name of both tables would not be ambiguous.
            let text = format!("SELECT 1 FROM {}", ast::ObjectName::from(self.target.qualifier(table)));
            columns_of(&select(&text, self.with.clone(), |all| {
                all.projection.clone_from(&self.items);
                all.from.extend_from_slice(others);
            })?)?;
        }
        let mut items = Vec::new();
        for item in &self.items {
            let tables: Vec<Vec<ast::Ident>> = match item {
                ast::SelectItem::Wildcard(_) => std::iter::once(self.target.qualifier(table))
                    .chain(factors(others).filter_map(qualifier_of))
                    .collect(),
                ast::SelectItem::QualifiedWildcard(ast::SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                    vec![name.0.iter().filter_map(|part| part.as_ident().cloned()).collect()]
                }
                _ => {
                    items.push(item.clone());
                    continue;
                }
            };
            for qualifier in tables {
                let shown = ast::ObjectName::from(qualifier.clone());
                let columns = match self.target.is_named(table, &qualifier) {
                    true => {
                        table.schema.columns.iter().filter(|of| !of.is_hidden()).map(|of| of.name.clone()).collect()
                    }
                    false => columns_of(&select(&format!("SELECT {shown}.*"), self.with.clone(), |all| {
                        all.from = others.to_vec()
                    })?)?,
                };
                let column = |name: String| {
                    ast::Expr::CompoundIdentifier([qualifier.clone(), vec![ast::Ident::with_quote('"', name)]].concat())
                };
                items.extend(columns.into_iter().map(column).map(ast::SelectItem::UnnamedExpr));
            }
        }
        // A bare name is a whole row if no column has it.
        let mut rows: Vec<String> =
            factors(others).filter_map(shown_name).chain([&self.target.shown]).map(identifier).collect();
        rows.retain(|name| table.schema.position(name).is_none() && any_expression(&items, |expr| is_name(expr, name)));
        if !rows.is_empty() {
            let columns = columns_of(&select("SELECT *", self.with.clone(), |all| all.from = others.to_vec())?)?;
            rows.retain(|name| !columns.contains(name));
        }
        let mut carried = Vec::new();
        for item in items.iter_mut().filter(|item| !has_query(&**item)) {
            self.carry(table, &rows, item, &mut carried)?;
        }
        Ok((Self { items, ..self.clone() }, carried))
    }

    fn carry(
        &self,
        table: &Table,
        rows: &[String],
        item: &mut ast::SelectItem,
        carried: &mut Vec<ast::Expr>,
    ) -> Result<(), SqlError> {
        if let ast::SelectItem::UnnamedExpr(expr) = item {
            let alias = ast::Ident::with_quote('"', output_names::column_name(expr));
            *item = ast::SelectItem::ExprWithAlias { expr: expr.clone(), alias };
        }
        let ast::SelectItem::ExprWithAlias { expr: value, .. } = item else { return Ok(()) };
        let shown = identifier(&self.target.shown);
        let is_row = |expr: &ast::Expr| rows.iter().any(|name| is_name(expr, name));
        let is_own = |expr: &ast::Expr| {
            self.target.has_column(table, expr) == Some(true) || (is_row(expr) && is_name(expr, &shown))
        };
        let mut take = |expr: &mut ast::Expr| {
            carried.push(std::mem::replace(expr, ast::Expr::Identifier(value_name(carried.len()))));
        };
        // A row cannot be carried, but a value that is computed from it can.
        if any_expression(value, |expr| is_row(expr) && !is_own(expr)) {
            if any_expression(value, |expr| is_own(expr) || has_wildcard(expr)) {
                let message =
                    "an item of RETURNING with the whole row of another table cannot also read the changed one";
                return Err(SqlError::unsupported(message));
            }
            take(value);
            return Ok(());
        }
        let fields = field_places(&*item);
        let _: ControlFlow<()> = visit_expressions_mut(item, |expr| {
            let is_field = matches!(expr, ast::Expr::Identifier(name) if fields.contains(&name.span));
            if self.target.has_column(table, expr).is_some() && !is_own(expr) && !is_field {
                take(expr);
            }
            ControlFlow::Continue(())
        });
        Ok(())
    }
}

/// Whether an expression is `t.*`, or a call with such an argument.
fn has_wildcard(expr: &ast::Expr) -> bool {
    let is_wildcard = |argument: &ast::FunctionArg| {
        matches!(argument, ast::FunctionArg::Unnamed(ast::FunctionArgExpr::QualifiedWildcard(_)))
    };
    match expr {
        ast::Expr::Function(ast::Function { args: ast::FunctionArguments::List(list), .. }) => {
            list.args.iter().any(is_wildcard)
        }
        other => matches!(other, ast::Expr::QualifiedWildcard(..)),
    }
}

fn is_name(expr: &ast::Expr, name: &str) -> bool {
    matches!(expr, ast::Expr::Identifier(own) if identifier(own) == name)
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
