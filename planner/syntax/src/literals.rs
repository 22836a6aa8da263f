//! Replaces the literals of a stored text. PostgreSQL reads a constant once, at CREATE. A stored text would be
//! read again with the time zone, the date style, the clock and the search path of each session.

use std::ops::ControlFlow;

use meridian_planner_base::error::{SourceLocation, SqlError};
use sqlparser::ast;
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan};

use crate::name::QualifiedName;
use crate::tokens::tokenize;
use crate::walk::visit_expressions;

/// The text with other contents in the quoted literals at these places.
pub fn replace_literals(text: &str, contents: &[(SourceLocation, String)]) -> Result<String, SqlError> {
    let mut fixed = text.to_owned();
    if contents.is_empty() {
        return Ok(fixed);
    }
    for token in tokenize(text)?.iter().rev() {
        let (start, end) = (token.span.start, token.span.end);

        let is_literal = matches!(
            token.token,
            Token::SingleQuotedString(_) | Token::EscapedStringLiteral(_) | Token::DollarQuotedString(_)
        );
        if let Some((_, content)) = contents.iter().find(|(place, _)| is_literal && starts_at(token.span, *place)) {
            fixed.replace_range(
                offset_of(text, start)..offset_of(text, end),
                &format!("'{}'", content.replace('\'', "''")),
            );
        }
    }
    Ok(fixed)
}

pub fn starts_at(span: Span, place: SourceLocation) -> bool {
    span.start == Location { line: place.line.into(), column: place.column.into() }
}

/// Whether the literal at a place of an expression is cast to `text`. `nextval('s'::text)` looks up `s` at each call.
pub fn is_cast_to_text(tree: &impl ast::Visit, place: SourceLocation) -> bool {
    let find = |part: &ast::Expr| match part {
        ast::Expr::Cast { expr, data_type: ast::DataType::Text, kind: _, format: _ } if matches!(expr.as_ref(), ast::Expr::Value(literal) if starts_at(literal.span, place)) => {
            ControlFlow::Break(())
        }
        _ => ControlFlow::Continue(()),
    };
    visit_expressions(tree, find).is_break()
}

/// The text of an expression after `replace` has seen each literal that names a relation. No catalog is asked, since
/// the relation may be dropped.
pub fn map_relation_literals(
    text: &str,
    replace: &dyn Fn(&QualifiedName) -> Option<String>,
) -> Result<String, SqlError> {
    let tokens = tokenize(text)?;
    let mut mapped = text.to_owned();
    for (at, token) in tokens.iter().enumerate().rev() {
        if let Some(content) = relation_literal(&tokens, at)
            && let Some(path) = QualifiedName::parse(content).ok().as_ref().and_then(replace)
        {
            let span = offset_of(text, token.span.start)..offset_of(text, token.span.end);
            mapped.replace_range(span, &format!("'{}'", path.replace('\'', "''")));
        }
    }
    Ok(mapped)
}

/// The contents of the literals that name a relation.
pub fn relation_literals(text: &str) -> Vec<String> {
    let tokens = tokenize(text).unwrap_or_default();
    (0..tokens.len()).filter_map(|at| relation_literal(&tokens, at)).map(str::to_owned).collect()
}

fn relation_literal(tokens: &[TokenWithSpan], at: usize) -> Option<&str> {
    let content = match &tokens[at].token {
        Token::SingleQuotedString(content) | Token::EscapedStringLiteral(content) => content,
        Token::DollarQuotedString(content) => &content.value,
        _ => return None,
    };
    is_regclass(&tokens[..at], &tokens[at + 1..]).then_some(content.as_str())
}

/// Whether the literal between these tokens is cast to `regclass`, or is the first argument of a sequence function.
fn is_regclass(before: &[TokenWithSpan], after: &[TokenWithSpan]) -> bool {
    let is_word = |token: &TokenWithSpan, words: &[&str]| match &token.token {
        Token::Word(word) => words.contains(&word.value.to_lowercase().as_str()),
        _ => false,
    };
    let is_significant = |token: &&TokenWithSpan| {
        !matches!(token.token, Token::LParen | Token::RParen | Token::DoubleColon | Token::Period)
            && !is_word(token, &["cast", "as", "text", "pg_catalog"])
    };
    let (previous, next) = (before.iter().rfind(is_significant), after.iter().find(is_significant));
    previous.is_some_and(|token| is_word(token, &["nextval", "currval", "setval", "regclass"]))
        || next.is_some_and(|token| is_word(token, &["regclass"]))
}

/// The bytes before a location, whose lines and characters count from 1.
fn offset_of(text: &str, location: Location) -> usize {
    let lines: usize = (1..location.line).zip(text.split_inclusive('\n')).map(|(_, line)| line.len()).sum();
    lines + (1..location.column).zip(text[lines..].chars()).map(|(_, letter)| letter.len_utf8()).sum::<usize>()
}
