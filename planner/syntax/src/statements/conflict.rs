//! The expressions of ON CONFLICT DO UPDATE, prepared for a table.

use std::ops::ControlFlow;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use sqlparser::ast;

use super::update_delete::{
    ROW_NUMBER, any_expression, has_query, is_default, numbered_items, parameter_number, select,
};
use crate::name::identifier;
use crate::statement::ConflictUpdate;
use crate::trees::parse_expression;
use crate::walk::visit_expressions_mut;

/// Names of the relations with the existing rows and with the offered ones. [`ROW_NUMBER`] pairs their rows.
pub const EXISTING: &str = "meridian.existing";
pub const OFFERED: &str = "meridian.offered";

impl ConflictUpdate {
    pub fn has_query(&self) -> bool {
        self.expressions().any(has_query)
    }

    pub fn has_parameters(&self) -> bool {
        self.expressions().any(|expr| any_expression(expr, |part| parameter_number(part).is_some()))
    }

    /// The clause with DEFAULT replaced by the columns' defaults, and compared whole rows by their columns.
    pub fn resolved(&self, table: &Table, shown: &str) -> Result<Self, SqlError> {
        let mut update = self.clone();
        for (name, value) in update.values.iter_mut().filter(|(_, value)| is_default(value)) {
            let column = table.schema.columns.iter().find(|column| column.name == *name);
            *value = parse_expression(column.and_then(|column| column.default.as_deref()).unwrap_or("NULL"))?;
        }
        let _: ControlFlow<()> = visit_expressions_mut(&mut update.condition, |expr| {
            if let ast::Expr::IsDistinctFrom(left, right) | ast::Expr::IsNotDistinctFrom(left, right) = expr
                && let Some(rows) = whole_row(left, table, shown).zip(whole_row(right, table, shown))
            {
                (**left, **right) = rows;
            }
            ControlFlow::Continue(())
        });
        // The compiled clause knows the row by the table's name alone. Without a subquery, nothing else has that name.
        if !update.has_query() {
            for value in update.values.iter_mut().map(|(_, value)| value).chain(&mut update.condition) {
                let _: ControlFlow<()> = visit_expressions_mut(value, |expr| {
                    if let ast::Expr::CompoundIdentifier(names) = expr
                        && names.len() > 2
                        && self.target.is_named(table, &names[..names.len() - 1])
                    {
                        names.drain(..names.len() - 2);
                    }
                    ControlFlow::Continue(())
                });
            }
        }
        Ok(update)
    }

    /// A query for the number and the new values of each row that satisfies the condition.
    pub fn query(&self, table: &Table) -> Result<ast::Query, SqlError> {
        let (shown, alias) = (&self.target.shown, self.target.alias(table));
        let number = quote_identifier(ROW_NUMBER);
        let rows =
            format!("\"{EXISTING}\" AS {alias} JOIN \"{OFFERED}\" AS excluded ON {shown}.{number} = excluded.{number}");
        select(&format!("SELECT excluded.{number} FROM {rows}"), self.with.clone(), |select| {
            select.projection.extend(numbered_items(self.values.iter().map(|(_, value)| value)));
            select.selection.clone_from(&self.condition);
        })
    }

    pub fn expressions(&self) -> impl Iterator<Item = &ast::Expr> {
        self.values.iter().map(|(_, value)| value).chain(&self.condition)
    }
}

/// The columns for `excluded` and `excluded.*`, and for the same with the table's name.
fn whole_row(expr: &ast::Expr, table: &Table, shown: &str) -> Option<ast::Expr> {
    let relation = match expr {
        ast::Expr::Nested(inner) => return whole_row(inner, table, shown),
        ast::Expr::Identifier(name) if table.schema.position(&identifier(name)).is_none() => name,
        ast::Expr::QualifiedWildcard(name, _) => name.0.last()?.as_ident()?,
        _ => return None,
    };
    let columns = table.schema.columns.iter().filter(|column| !column.is_hidden());
    let columns = columns
        .map(|column| ast::Expr::CompoundIdentifier(vec![relation.clone(), ast::Ident::with_quote('"', &column.name)]));
    [shown, "excluded"].contains(&identifier(relation).as_str()).then(|| ast::Expr::Tuple(columns.collect()))
}
