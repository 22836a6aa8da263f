//! Foreign clauses of calls, patterns and the names of types.

use std::ops::ControlFlow;

use sqlparser::ast::{self, DataType, Expr};

use super::rejection::{ClauseCheck, reject, reject_unless_legacy};
use crate::ignored_clauses::ignore;
use crate::types::{element_type, has_foreign_schema};

pub(super) fn expression(expr: &Expr) -> ClauseCheck {
    match expr {
        Expr::Function(function) => call(function),
        Expr::Like { negated: _, any, expr: _, pattern, escape_char }
        | Expr::ILike { negated: _, any, expr: _, pattern, escape_char } => {
            let escape = escape_char.as_deref().filter(|_| *any || is_quantified(pattern));
            let is_default =
                matches!(escape, Some(Expr::Value(letter)) if letter.clone().into_string().as_deref() == Some("\\"));
            ignore(&[(is_default, "ESCAPE with ANY or ALL")]);
            reject_unless_legacy(&[(escape.is_some() && !is_default, "ESCAPE with ANY or ALL")])
        }
        Expr::Collate { expr: _, collation } => {
            ignore(&[(has_foreign_schema(collation), "the schema of a collation")]);
            ControlFlow::Continue(())
        }
        Expr::SimilarTo { negated: _, expr: _, pattern, escape_char: _ } => {
            reject_unless_legacy(&[(is_quantified(pattern), "SIMILAR TO with SOME or ALL")])
        }
        Expr::Cast { kind: _, expr: _, data_type, format: _ }
        | Expr::TypedString(ast::TypedString { data_type, value: _, uses_odbc_syntax: _ }) => type_name(data_type),
        // The binder reads all fields of the other forms, or rejects the form.
        _ => ControlFlow::Continue(()),
    }
}

pub(super) fn type_name(name: &DataType) -> ClauseCheck {
    use DataType::{Char, CharVarying, Character, CharacterVarying, Varchar};
    if let Char(length) | Character(length) | Varchar(length) | CharVarying(length) | CharacterVarying(length) = name
        && let Some(ast::CharacterLength::IntegerLength { length: _, unit }) = length
    {
        reject_unless_legacy(&[(*unit == Some(ast::CharLengthUnits::Octets), "a length in OCTETS")])?;
    }
    element_type(name).into_iter().try_for_each(type_name)
}

/// Whether a call has DISTINCT, ORDER BY, FILTER, OVER or another clause of aggregates and window functions.
pub fn has_aggregate_clause(call: &ast::Function) -> bool {
    let ast::Function {
        name: _,
        uses_odbc_syntax: _,
        parameters: _,
        args,
        within_group,
        filter,
        null_treatment: _,
        over,
    } = call;
    let has_inner = match args {
        ast::FunctionArguments::List(ast::FunctionArgumentList { duplicate_treatment, args: _, clauses }) => {
            *duplicate_treatment == Some(ast::DuplicateTreatment::Distinct) || !clauses.is_empty()
        }
        ast::FunctionArguments::None | ast::FunctionArguments::Subquery(_) => false,
    };
    has_inner || filter.is_some() || over.is_some() || !within_group.is_empty()
}

fn call(call: &ast::Function) -> ClauseCheck {
    let ast::Function {
        name,
        uses_odbc_syntax: _,
        parameters,
        args: _,
        within_group: _,
        filter: _,
        null_treatment,
        over: _,
    } = call;
    // sqlparser reads these forms of the grammar as calls.
    let is_form = is_keyword(name, &["all", "some", "row"]);
    ignore(&[(is_keyword(name, &["all", "some"]) && null_treatment.is_some(), "IGNORE NULLS or RESPECT NULLS")]);
    reject_unless_legacy(&[(is_form && has_aggregate_clause(call), "an aggregate's clause with ALL, SOME or ROW")])?;
    reject(&[(*parameters != ast::FunctionArguments::None, "a second list of arguments")])
}

fn is_quantified(pattern: &Expr) -> bool {
    matches!(pattern, Expr::Function(call) if is_keyword(&call.name, &["all", "some"]))
}

fn is_keyword(name: &ast::ObjectName, keywords: &[&str]) -> bool {
    let [ast::ObjectNamePart::Identifier(word)] = name.0.as_slice() else { return false };
    word.quote_style.is_none() && keywords.iter().any(|keyword| word.value.eq_ignore_ascii_case(keyword))
}
