//! The trees of a trigger's condition and of a parameter's default.

use std::ops::ControlFlow;
use std::sync::Arc;

use meridian_planner_base::error::{SourceLocation, SqlError};
use sqlparser::ast::{AccessExpr, Expr, Ident};

use super::names::lone_expression;
use crate::grammar::SqlGrammar;
use crate::literals::starts_at;
use crate::name::{QualifiedName, ident, identifier};
use crate::printing::sql_text;
use crate::trees::{parse_client_query, parse_expression};
use crate::walk::visit_expressions_mut;

/// The grammar of a stored condition. CREATE TRIGGER checks a new one by the current grammar. Beyond their errors, the
/// two differ only within subqueries, which PostgreSQL does not allow there.
pub const TRIGGER_GRAMMAR: SqlGrammar = SqlGrammar::Legacy;

/// Released versions accept the clauses of a SELECT after the expression, which make it a subquery.
pub fn parse_routine_expression(text: &str) -> Result<Expr, SqlError> {
    let query = parse_client_query(&format!("SELECT {text}")).map_err(SqlError::without_place)?;
    Ok(lone_expression(&query).cloned().unwrap_or_else(|| Expr::Subquery(Arc::unwrap_or_clone(query).into())))
}

/// The condition of a trigger, with another name for a column of OLD and NEW.
pub fn with_column_renamed(condition: &str, from: &str, to: &str) -> Result<String, SqlError> {
    let written = TRIGGER_GRAMMAR.apply(|| parse_routine_expression(condition))?;
    let mut renamed = written.clone();
    let _: ControlFlow<()> = visit_expressions_mut(&mut renamed, |part| {
        if let Some(column) = column_of_row(part).filter(|column| identifier(column) == from) {
            *column = ident(to);
        }
        ControlFlow::Continue(())
    });
    Ok(if renamed == written { condition.to_owned() } else { sql_text(&renamed) })
}

/// An expression in which the calls at these places name another routine.
pub fn with_calls_renamed(text: &str, places: &[SourceLocation], to: &QualifiedName) -> Result<String, SqlError> {
    let mut tree = parse_expression(text)?;
    let _: ControlFlow<()> = visit_expressions_mut(&mut tree, |part| {
        if let Expr::Function(call) = part
            && let Some(first) = call.name.0.first().and_then(|part| part.as_ident())
            && places.iter().any(|place| starts_at(first.span, *place))
        {
            call.name = to.to_tree();
        }
        ControlFlow::Continue(())
    });
    Ok(sql_text(&tree))
}

fn column_of_row(expr: &mut Expr) -> Option<&mut Ident> {
    match expr {
        Expr::CompoundIdentifier(names) if is_row_name(&names[0]) => names.get_mut(1),
        Expr::CompoundFieldAccess { root, access_chain } if is_row(root) => match access_chain.first_mut()? {
            AccessExpr::Dot(Expr::Identifier(column)) => Some(column),
            _ => None,
        },
        _ => None,
    }
}

fn is_row(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_row(inner),
        Expr::Identifier(name) => is_row_name(name),
        Expr::QualifiedWildcard(name, _) => name.0.iter().all(|part| part.as_ident().is_some_and(is_row_name)),
        _ => false,
    }
}

fn is_row_name(name: &Ident) -> bool {
    matches!(identifier(name).as_str(), "old" | "new")
}
