//! Replaces the literals of a stored text. PostgreSQL reads a constant once, at CREATE. A stored text would be
//! read again with the time zone, the date style, the clock and the search path of each session.

use meridian_planner_base::error::{Place, SqlError};
use sqlparser::tokenizer::{Location, Token, TokenWithSpan};

use crate::name::Name;
use crate::tokens::tokenize;

/// The text with other contents in the quoted literals at these places.
pub fn replace_literals(text: &str, contents: &[(Place, String)]) -> Result<String, SqlError> {
    let mut fixed = text.to_owned();
    for token in tokenize(text)?.iter().rev() {
        let (start, end) = (token.span.start, token.span.end);
        let is_here = |place: &Place| (u64::from(place.line), u64::from(place.column)) == (start.line, start.column);
        let is_literal = matches!(
            token.token,
            Token::SingleQuotedString(_) | Token::EscapedStringLiteral(_) | Token::DollarQuotedString(_)
        );
        if let Some((_, content)) = contents.iter().find(|(place, _)| is_literal && is_here(place)) {
            fixed.replace_range(
                offset_of(text, start)..offset_of(text, end),
                &format!("'{}'", content.replace('\'', "''")),
            );
        }
    }
    Ok(fixed)
}

/// The text of an expression after `replace` has seen each literal that names a relation. No catalog is asked, since
/// the relation may be gone.
pub fn map_relation_literals(text: &str, replace: &dyn Fn(&Name) -> Option<String>) -> Result<String, SqlError> {
    let mut tokens = tokenize(text)?;
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    let mut mapped = text.to_owned();
    for (at, token) in tokens.iter().enumerate().rev() {
        let content = match &token.token {
            Token::SingleQuotedString(content) | Token::EscapedStringLiteral(content) => content,
            Token::DollarQuotedString(content) => &content.value,
            _ => continue,
        };
        if is_regclass(&tokens[..at], &tokens[at + 1..])
            && let Some(path) = Name::parse(content).ok().as_ref().and_then(replace)
        {
            let span = offset_of(text, token.span.start)..offset_of(text, token.span.end);
            mapped.replace_range(span, &format!("'{}'", path.replace('\'', "''")));
        }
    }
    Ok(mapped)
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
