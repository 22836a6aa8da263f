//! The columns in the stored expressions of constraints and indexes, and SET CONSTRAINTS.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_proto::constraint::KeyConstraint;
use sqlparser::ast;
use sqlparser::tokenizer::Token;

use crate::name::{QualifiedName, ident, identifier};
use crate::parts::constraints::IndexShape;
pub use crate::parts::constraints::{ConstraintSpec, SpecKind, WrittenConstraint};
use crate::printing::sql_text;
use crate::statement::Statement;
use crate::tokens::{TokenCursor, offset_of, slice, tokenize};
use crate::trees::parse_expression;
use crate::type_names::field_places;
use crate::walk::{visit_expressions, visit_expressions_mut};

/// Names of all columns in an expression.
pub fn columns_in(expr: &ast::Expr) -> BTreeSet<String> {
    let (mut names, fields) = (BTreeSet::new(), field_places(expr));
    let _: ControlFlow<()> = visit_expressions(expr, |expr| {
        match expr {
            ast::Expr::Identifier(name) if !fields.contains(&name.span) => names.insert(identifier(name)),
            ast::Expr::CompoundIdentifier(names_of) => {
                names_of.last().is_some_and(|name| names.insert(identifier(name)))
            }
            _ => false,
        };
        ControlFlow::Continue(())
    });
    names
}

impl IndexShape {
    pub fn names_column(&self, column: &str) -> bool {
        let mut texts = self.parts.iter().map(|part| &part.value).chain(&self.condition);
        self.included.iter().any(|name| name == column)
            || texts.any(|text| parse_expression(text).is_ok_and(|expr| columns_in(&expr).contains(column)))
    }
}

/// Whether the expressions or the condition of a key name a column.
pub fn is_computed_from(key: &KeyConstraint, column: &str) -> bool {
    key.parts
        .iter()
        .chain(&key.condition)
        .any(|text| parse_expression(text).is_ok_and(|expr| columns_in(&expr).contains(column)))
}

/// Reads `CONSTRAINTS {ALL | name, ...} {DEFERRED | IMMEDIATE}` after SET.
pub(crate) fn set_constraints(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    let (mut names, mut has_more) = (Vec::new(), !cursor.eat_word("all"));
    while has_more {
        let (schema, name) = cursor.qualified()?;
        names.push(QualifiedName { schema, name });
        has_more = cursor.eat(&Token::Comma);
    }
    let defers = cursor.eat_word("deferred");
    if !defers {
        cursor.expect_word("immediate")?;
    }
    cursor.expect_end()?;
    Ok(Statement::SetConstraints { names, defers })
}

/// The text of an expression after a column was renamed.
pub fn renamed(text: &str, from: &str, to: &str) -> Result<String, SqlError> {
    let mut expr = parse_expression(text)?;
    let fields = field_places(&expr);
    let rename = |name: &mut ast::Ident| {
        if identifier(name) == from && !fields.contains(&name.span) {
            *name = ident(to);
        }
    };
    let _: ControlFlow<()> = visit_expressions_mut(&mut expr, |expr| {
        match expr {
            ast::Expr::Identifier(name) => rename(name),
            ast::Expr::CompoundIdentifier(names) => names.last_mut().into_iter().for_each(rename),
            _ => {}
        }
        ControlFlow::Continue(())
    });
    Ok(sql_text(&expr))
}

/// Like [`renamed`], for the stored text of an index that is not unique.
pub fn renamed_in_index(text: &str, from: &str, to: &str) -> Result<String, SqlError> {
    let Some(mut index) = IndexShape::parse(text) else { return renamed_words(text, from, to) };
    for value in index.parts.iter_mut().map(|part| &mut part.value).chain(&mut index.condition) {
        *value = renamed(value, from, to)?;
    }
    index.included.iter_mut().filter(|column| *column == from).for_each(|column| to.clone_into(column));
    Ok(index.stored())
}

/// An older release has stored some indexes as invalid SQL.
fn renamed_words(text: &str, from: &str, to: &str) -> Result<String, SqlError> {
    let (mut made, mut copied) = (String::new(), 0);
    for token in tokenize(text)? {
        let Token::Word(word) = &token.token else { continue };
        let name = if word.quote_style.is_some() { word.value.clone() } else { word.value.to_lowercase() };
        if name == from {
            let start = offset_of(text, token.span.start);
            made.push_str(&text[copied..start]);
            made.push_str(&quote_identifier(to));
            copied = start + slice(text, &token, &token).len();
        }
    }
    made.push_str(&text[copied..]);
    Ok(made)
}
