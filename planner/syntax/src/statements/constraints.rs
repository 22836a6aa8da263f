//! PRIMARY KEY, UNIQUE, CHECK and REFERENCES, as written for columns and tables.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_proto::constraint::{ConstraintTiming, KeyConstraint, ReferenceAction};
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::ast::{self, ColumnOption, TableConstraint};
use sqlparser::tokenizer::Token;

use super::indexes::plain_column;
use crate::ignored_clauses::ignore;
use crate::name::{QualifiedName, ident, identifier, object_name};
use crate::parts::constraints::IndexShape;
pub use crate::parts::constraints::{ConstraintSpec, SpecKind, WrittenConstraint};
use crate::printing::sql_text;
use crate::spellings::SET_COLUMNS;
use crate::statement::Statement;
use crate::tokens::{TokenCursor, offset_of, slice, tokenize};
use crate::trees::{bare, parse_expression};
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

/// `None` if a column's option is no constraint.
pub(crate) fn of_column(column: &str, option: &ast::ColumnOptionDef) -> Result<Option<WrittenConstraint>, SqlError> {
    let ast::ColumnOptionDef { name, option } = option;
    let name = name.as_ref().map(identifier);
    let spec = match option {
        ColumnOption::PrimaryKey(key) => primary_key(key)?,
        ColumnOption::Unique(key) => unique_key(key)?,
        ColumnOption::ForeignKey(key) => foreign_key(key)?,
        ColumnOption::Check(condition) => return Ok(Some(check(name, condition))),
        _ => return Ok(None),
    };
    Ok(Some(WrittenConstraint::OfColumns(ConstraintSpec { name, columns: vec![column.to_owned()], ..spec })))
}

pub(crate) fn of_table(constraint: &TableConstraint) -> Result<WrittenConstraint, SqlError> {
    match constraint {
        TableConstraint::PrimaryKey(key) => primary_key(key).map(WrittenConstraint::OfColumns),
        TableConstraint::Unique(key) => unique_key(key).map(WrittenConstraint::OfColumns),
        TableConstraint::ForeignKey(key) => foreign_key(key).map(WrittenConstraint::OfColumns),
        TableConstraint::Check(condition) => Ok(check(None, condition)),
        TableConstraint::Exclude(_) => Err(SqlError::unsupported("EXCLUDE constraints are not supported")
            .with_hint("Use a unique key for equal values, and a trigger for ranges that must not overlap.")),
        other => Err(SqlError::unsupported(format!("constraint {other} is not supported"))),
    }
}

fn check(option_name: Option<String>, check: &ast::CheckConstraint) -> WrittenConstraint {
    let ast::CheckConstraint { name, expr, no_inherit: _, enforced: _ } = check;
    WrittenConstraint::Check { name: name.as_ref().map(identifier).or(option_name), condition: Box::new(bare(expr)) }
}

fn primary_key(key: &ast::PrimaryKeyConstraint) -> Result<ConstraintSpec, SqlError> {
    let ast::PrimaryKeyConstraint {
        name,
        columns,
        characteristics,
        index_name: _,
        index_type: _,
        include: _,
        index_options: _,
    } = key;
    check_characteristics(characteristics.as_ref())?;
    let kind = SpecKind::Key(KeyConstraint { is_primary: true, ..KeyConstraint::default() });
    Ok(ConstraintSpec { name: name.as_ref().map(identifier), columns: plain_columns(columns)?, kind })
}

fn unique_key(key: &ast::UniqueConstraint) -> Result<ConstraintSpec, SqlError> {
    let ast::UniqueConstraint {
        name,
        columns,
        characteristics,
        nulls_distinct,
        index_name: _,
        index_type_display: _,
        index_type: _,
        include: _,
        index_options: _,
    } = key;
    check_characteristics(characteristics.as_ref())?;
    let kind = SpecKind::Key(KeyConstraint {
        nulls_equal: *nulls_distinct == ast::NullsDistinctOption::NotDistinct,
        ..KeyConstraint::default()
    });
    Ok(ConstraintSpec { name: name.as_ref().map(identifier), columns: plain_columns(columns)?, kind })
}

/// Columns of a PRIMARY KEY or UNIQUE constraint. Expressions are rejected.
fn plain_columns(columns: &[ast::IndexColumn]) -> Result<Vec<String>, SqlError> {
    let column = |column: &ast::IndexColumn| {
        let rejected =
            || SqlError::unsupported(format!("keys over the expression {} are not supported", column.column.expr));
        plain_column(column).ok_or_else(rejected)
    };
    columns.iter().map(column).collect()
}

fn foreign_key(key: &ast::ForeignKeyConstraint) -> Result<ConstraintSpec, SqlError> {
    let ast::ForeignKeyConstraint {
        name,
        columns,
        foreign_table,
        referred_columns,
        on_delete,
        on_update,
        match_kind,
        characteristics,
        index_name: _,
    } = key;
    let is_deferred =
        characteristics.as_ref().is_some_and(|given| given.initially == Some(ast::DeferrableInitial::Deferred));
    let is_deferrable = characteristics.as_ref().and_then(|given| given.deferrable).unwrap_or(is_deferred);
    if is_deferred && !is_deferrable {
        return Err(SqlError::new(SYNTAX_ERROR, "constraint declared INITIALLY DEFERRED must be DEFERRABLE"));
    }
    // For a single column, all kinds of MATCH mean the same.
    if columns.len() > 1 && *match_kind == Some(ast::ConstraintReferenceMatchKind::Partial) {
        return Err(SqlError::unsupported("MATCH PARTIAL not yet implemented"));
    }
    let mut parts = foreign_table.0.split(|part| part.as_ident().is_some_and(|ident| ident.value == SET_COLUMNS));
    let (table, set) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let kind = SpecKind::Foreign {
        table: object_name(&ast::ObjectName(table.to_vec()))?,
        is_full: *match_kind == Some(ast::ConstraintReferenceMatchKind::Full),
        set_on_delete: set.iter().filter_map(ast::ObjectNamePart::as_ident).map(identifier).collect(),
        columns: referred_columns.iter().map(identifier).collect(),
        on_delete: action(*on_delete),
        on_update: action(*on_update),
        timing: ConstraintTiming { is_deferrable, is_deferred },
    };
    Ok(ConstraintSpec { name: name.as_ref().map(identifier), columns: columns.iter().map(identifier).collect(), kind })
}

fn action(action: Option<ast::ReferentialAction>) -> ReferenceAction {
    match action {
        None | Some(ast::ReferentialAction::NoAction) => ReferenceAction::NoAction,
        Some(ast::ReferentialAction::Restrict) => ReferenceAction::Restrict,
        Some(ast::ReferentialAction::Cascade) => ReferenceAction::Cascade,
        Some(ast::ReferentialAction::SetNull) => ReferenceAction::SetNull,
        Some(ast::ReferentialAction::SetDefault) => ReferenceAction::SetDefault,
    }
}

/// Rejects INITIALLY DEFERRED, since a key is checked at the end of each statement.
pub(super) fn check_characteristics(written: Option<&ast::ConstraintCharacteristics>) -> Result<(), SqlError> {
    let Some(ast::ConstraintCharacteristics { deferrable, initially, enforced: _ }) = written else { return Ok(()) };
    if *initially == Some(ast::DeferrableInitial::Deferred) {
        return Err(SqlError::unsupported("keys that are INITIALLY DEFERRED are not supported"));
    }
    ignore(&[(*deferrable == Some(true), "DEFERRABLE of a unique key")]);
    Ok(())
}
