//! PRIMARY KEY, UNIQUE, CHECK and REFERENCES, as written for columns and tables.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{self, ColumnOption, TableConstraint};
use datafusion::sql::sqlparser::tokenizer::Token;
use meridian_hyperfunctions::quote_identifier;
use meridian_proto::constraint::{Key, ReferenceAction};

use super::ddl::{bare_text, identifier, object_name};
use super::statement::Name;
use super::syntax::parse_expression;
use super::tokens::{offset_of, slice, tokenize};
use crate::error::SqlError;

/// A constraint as written in a statement, with columns and tables by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConstraintSpec {
    /// Name of the constraint; `None` derives it from the table and its columns.
    pub name: Option<String>,
    pub columns: Vec<String>,
    pub kind: SpecKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpecKind {
    Key(Key),
    /// SQL text of the condition.
    Check(String),
    Foreign {
        table: Name,
        /// Referenced columns; empty for the other table's primary key.
        columns: Vec<String>,
        on_delete: ReferenceAction,
        on_update: ReferenceAction,
    },
    /// An index that does not enforce uniqueness.
    Index(String),
}

/// Names of all columns in an expression.
pub(crate) fn columns_in(expr: &ast::Expr) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let _: ControlFlow<()> = ast::visit_expressions(expr, |expr| {
        match expr {
            ast::Expr::Identifier(name) => names.insert(identifier(name)),
            ast::Expr::CompoundIdentifier(names_of) => {
                names_of.last().is_some_and(|name| names.insert(identifier(name)))
            }
            _ => false,
        };
        ControlFlow::Continue(())
    });
    names
}

/// The text of an expression after a column was renamed.
pub(crate) fn renamed(text: &str, from: &str, to: &str) -> Result<String, SqlError> {
    let mut expr = parse_expression(text)?;
    let rename = |name: &mut ast::Ident| {
        if identifier(name) == from {
            *name = ast::Ident::with_quote('"', to);
        }
    };
    let _: ControlFlow<()> = ast::visit_expressions_mut(&mut expr, |expr| {
        match expr {
            ast::Expr::Identifier(name) => rename(name),
            ast::Expr::CompoundIdentifier(names) => names.last_mut().into_iter().for_each(rename),
            _ => {}
        }
        ControlFlow::Continue(())
    });
    Ok(expr.to_string())
}

/// A text that is no expression, such as an index's list of columns, with another name for a column.
pub(crate) fn renamed_words(text: &str, from: &str, to: &str) -> Result<String, SqlError> {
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

/// What a column's option says; `None`: it is no constraint.
pub(super) fn of_column(column: &str, option: &ast::ColumnOptionDef) -> Result<Option<ConstraintSpec>, SqlError> {
    let name = option.name.as_ref().map(identifier);
    let columns = vec![column.to_owned()];
    let kind = match &option.option {
        ColumnOption::PrimaryKey(key) => {
            check_characteristics(key.characteristics.as_ref())?;
            SpecKind::Key(Key { is_primary: true, ..Key::default() })
        }
        ColumnOption::Unique(unique) => {
            check_characteristics(unique.characteristics.as_ref())?;
            SpecKind::Key(Key { nulls_equal: are_nulls_equal(unique), ..Key::default() })
        }
        ColumnOption::Check(check) => return Ok(Some(ConstraintSpec { name, columns, kind: condition(check) })),
        ColumnOption::ForeignKey(foreign) => reference(foreign)?,
        _ => return Ok(None),
    };
    Ok(Some(ConstraintSpec { name, columns, kind }))
}

pub(super) fn of_table(constraint: &TableConstraint) -> Result<ConstraintSpec, SqlError> {
    let named = |name: &Option<ast::Ident>| name.as_ref().map(identifier);
    Ok(match constraint {
        TableConstraint::PrimaryKey(key) => {
            check_characteristics(key.characteristics.as_ref())?;
            let kind = SpecKind::Key(Key { is_primary: true, ..Key::default() });
            ConstraintSpec { name: named(&key.name), columns: plain_columns(&key.columns)?, kind }
        }
        TableConstraint::Unique(unique) => {
            check_characteristics(unique.characteristics.as_ref())?;
            let kind = SpecKind::Key(Key { nulls_equal: are_nulls_equal(unique), ..Key::default() });
            ConstraintSpec { name: named(&unique.name), columns: plain_columns(&unique.columns)?, kind }
        }
        TableConstraint::Check(check) => {
            ConstraintSpec { name: named(&check.name), columns: Vec::new(), kind: condition(check) }
        }
        TableConstraint::ForeignKey(foreign) => {
            let columns = foreign.columns.iter().map(identifier).collect();
            ConstraintSpec { name: named(&foreign.name), columns, kind: reference(foreign)? }
        }
        TableConstraint::Exclude(_) => return Err(SqlError::unsupported("EXCLUDE constraints are not supported")),
        other => return Err(SqlError::unsupported(format!("constraint {other} is not supported"))),
    })
}

fn condition(check: &ast::CheckConstraint) -> SpecKind {
    SpecKind::Check(bare_text(&check.expr))
}

fn are_nulls_equal(unique: &ast::UniqueConstraint) -> bool {
    unique.nulls_distinct == ast::NullsDistinctOption::NotDistinct
}

/// Columns of a key or an index. Expressions are refused.
pub(super) fn plain_columns(columns: &[ast::IndexColumn]) -> Result<Vec<String>, SqlError> {
    let column = |column: &ast::IndexColumn| {
        let refused =
            || SqlError::unsupported(format!("keys over the expression {} are not supported", column.column.expr));
        plain_column(column).ok_or_else(refused)
    };
    columns.iter().map(column).collect()
}

pub(super) fn plain_column(column: &ast::IndexColumn) -> Option<String> {
    match &column.column.expr {
        ast::Expr::Identifier(name) => Some(identifier(name)),
        _ => None,
    }
}

fn reference(foreign: &ast::ForeignKeyConstraint) -> Result<SpecKind, SqlError> {
    check_characteristics(foreign.characteristics.as_ref())?;
    if foreign.match_kind.as_ref().is_some_and(|kind| !matches!(kind, ast::ConstraintReferenceMatchKind::Simple)) {
        return Err(SqlError::unsupported("MATCH FULL and MATCH PARTIAL are not supported"));
    }
    Ok(SpecKind::Foreign {
        table: object_name(&foreign.foreign_table)?,
        columns: foreign.referred_columns.iter().map(identifier).collect(),
        on_delete: action(foreign.on_delete),
        on_update: action(foreign.on_update),
    })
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

/// Refuses INITIALLY DEFERRED. We check every constraint at the end of its statement, so a check at COMMIT cannot be
/// promised.
fn check_characteristics(of: Option<&ast::ConstraintCharacteristics>) -> Result<(), SqlError> {
    match of {
        Some(of) if of.initially == Some(ast::DeferrableInitial::Deferred) => {
            Err(SqlError::unsupported("constraints that are INITIALLY DEFERRED are not supported"))
        }
        _ => Ok(()),
    }
}
