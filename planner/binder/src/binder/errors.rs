//! Errors in PostgreSQL's words, and the places in the text that they point at.

use meridian_planner_base::error::{SourceLocation, SqlError};
use meridian_planner_base::missing::missing_operator;
use meridian_planner_syntax::keywords::is_reserved;
use meridian_proto::sqlstate::{
    AMBIGUOUS_FUNCTION, SYNTAX_ERROR, UNDEFINED_COLUMN, UNDEFINED_FUNCTION, UNDEFINED_TABLE,
};
use sqlparser::ast;
use sqlparser::tokenizer::Span;

use crate::tree::BoundExpr;
use crate::types::ExprType;

pub(super) fn place_of(span: Span) -> Option<SourceLocation> {
    let (line, column) = (u32::try_from(span.start.line).ok()?, u32::try_from(span.start.column).ok()?);
    (line > 0).then_some(SourceLocation { line, column, is_before: false })
}

pub(super) fn place_of_name(name: &ast::ObjectName) -> Option<SourceLocation> {
    place_of(name.0.first()?.as_ident()?.span)
}

/// The place of the operator before an operand. Syntax trees have none for operators.
pub(super) fn before(operand: &BoundExpr) -> Option<SourceLocation> {
    operand.place.map(|place| SourceLocation { is_before: true, ..place })
}

pub(super) fn syntax(message: impl Into<String>) -> SqlError {
    SqlError::new(SYNTAX_ERROR, message)
}

/// The parser lets a reserved word pass for a name. If nothing has that name, the word was misplaced.
pub(super) fn as_misplaced(error: SqlError, word: &ast::Ident) -> SqlError {
    let is_unknown = error.sqlstate == UNDEFINED_COLUMN || error.sqlstate == UNDEFINED_TABLE;
    if is_unknown && is_reserved(word) { syntax(format!("syntax error at or near \"{word}\"")) } else { error }
}

/// The error for syntax of other systems that the parser accepts.
pub(super) fn foreign_syntax(written: &dyn std::fmt::Display) -> SqlError {
    let shown: String = written.to_string().trim().chars().take(60).collect();
    SqlError::unsupported(format!("{shown} is not supported"))
}

pub(super) fn no_operator(symbol: &str, operands: &[BoundExpr], is_ambiguous: bool) -> SqlError {
    let has_texts = operands.iter().all(|value| value.value_type.is_string() || value.value_type == ExprType::Unknown);
    if let Some(missing) = missing_operator(symbol, has_texts).filter(|_| operands.len() == 2) {
        return missing.at(operands.last().and_then(before));
    }
    let (shown, last) = match operands {
        [left, right] => (format!("{} {symbol} {}", left.value_type, right.value_type), Some(right)),
        _ => (
            format!("{symbol} {}", operands.first().map_or(&ExprType::Unknown, |only| &only.value_type)),
            operands.first(),
        ),
    };
    let (types, casts) =
        if operands.len() == 2 { ("types", "explicit type casts") } else { ("type", "an explicit type cast") };
    let error = match is_ambiguous {
        true => SqlError::new(AMBIGUOUS_FUNCTION, format!("operator is not unique: {shown}"))
            .with_hint("Could not choose a best candidate operator. You might need to add explicit type casts."),
        false => SqlError::new(UNDEFINED_FUNCTION, format!("operator does not exist: {shown}")).with_hint(format!(
            "No operator matches the given name and argument {types}. You might need to add {casts}."
        )),
    };
    error.at(last.and_then(before))
}
