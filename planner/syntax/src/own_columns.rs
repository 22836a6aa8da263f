//! The expressions of a table name its columns without the table, so that they hold after a rename and in a copy.

use std::ops::ControlFlow;

use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{ConstraintKind, GeneratedKind};
use meridian_proto::schema::TableSchema;
use sqlparser::ast::{AccessExpr, Expr, Ident};

use crate::name::identifier;
use crate::parts::constraints::IndexShape;
use crate::printing::sql_text;
use crate::statements::constraints::{columns_in, renamed};
use crate::trees::parse_expression;
use crate::walk::visit_expressions_mut;

/// Turns `t.v` into `v` in the checks, indexes and generated columns of a table, which were valid for some name of it.
pub fn unqualify_columns(table: &mut Table) {
    let unqualify = |text: &mut String| {
        if let Some(bare) = unqualified(text, &table.name, &table.schema) {
            *text = bare;
        }
    };
    for generated in &mut table.generated {
        if let GeneratedKind::Stored(text) = &mut generated.kind {
            unqualify(text);
        }
    }
    for constraint in &mut table.constraints {
        match &mut constraint.kind {
            ConstraintKind::Check(text) => unqualify(text),
            ConstraintKind::Key(key) => key.parts.iter_mut().chain(&mut key.condition).for_each(unqualify),
            ConstraintKind::Index(text) => {
                let Some(written) = IndexShape::parse(text) else { continue };
                let mut index = written.clone();
                index.parts.iter_mut().map(|part| &mut part.value).chain(&mut index.condition).for_each(unqualify);
                if index != written {
                    *text = index.stored();
                }
            }
            ConstraintKind::Foreign(_) => {}
        }
    }
}

/// Gives the checks that read a table's whole row its new name. `from` is the former one.
pub fn rename_whole_row(table: &mut Table, from: &str) -> Result<(), SqlError> {
    if table.schema.position(from).is_some() {
        return Ok(());
    }
    for constraint in &mut table.constraints {
        if let ConstraintKind::Check(text) = &mut constraint.kind
            && parse_expression(text).is_ok_and(|check| columns_in(&check).contains(from))
        {
            if table.schema.position(&table.name).is_some() {
                let message = format!("column \"{}\" would hide the row that a check reads", table.name);
                return Err(SqlError::unsupported(message));
            }
            *text = renamed(text, from, &table.name)?;
        }
    }
    Ok(())
}

/// `None` if the expression has no qualified column.
fn unqualified(text: &str, table: &str, schema: &TableSchema) -> Option<String> {
    let written = parse_expression(text).ok()?;
    let mut bare = written.clone();
    unqualify_expression(&mut bare, table, schema);
    (bare != written).then(|| sql_text(&bare))
}

pub fn unqualify_expression(expr: &mut Expr, table: &str, schema: &TableSchema) {
    let is_table = |name: &Ident| identifier(name) == table || schema.position(&identifier(name)).is_none();
    let _: ControlFlow<()> = visit_expressions_mut(expr, |part| {
        match part {
            Expr::CompoundIdentifier(names) if names.len() == 2 && is_table(&names[0]) => {
                *part = Expr::Identifier(names.remove(1));
            }
            Expr::CompoundFieldAccess { root, access_chain } => {
                if matches!(root.as_ref(), Expr::Identifier(name) if is_table(name))
                    && let [AccessExpr::Dot(column @ Expr::Identifier(_)), _, ..] = access_chain.as_slice()
                {
                    **root = column.clone();
                    access_chain.remove(0);
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    });
}
