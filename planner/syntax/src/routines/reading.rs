//! Reads the parts of a statement that are stored as text, and writes names and constants.

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::name::QualifiedName;
use crate::tokens::{TokenCursor, slice};

/// Reads tokens up to one of `ends`, which are keywords or symbols. Tokens in brackets or CASE do not count.
pub(crate) fn until<'a>(cursor: &mut TokenCursor<'a>, ends: &[&str]) -> &'a [TokenWithSpan] {
    let (rest, mut depth, mut count) = (cursor.rest(), 0_usize, 0);
    while let Some(token) = rest.get(count) {
        let is_name = count > 0 && matches!(spelling(&rest[count - 1].token).as_str(), "." | "as");
        let spelled =
            if is_name && matches!(token.token, Token::Word(_)) { String::new() } else { spelling(&token.token) };
        match spelled.as_str() {
            ";" => break,
            end if depth == 0 && ends.contains(&end) => break,
            "(" | "[" | "case" => depth += 1,
            ")" | "]" | "end" => depth = depth.saturating_sub(1),
            _ => {}
        }
        count += 1;
    }
    cursor.skip(count);
    &rest[..count]
}

/// Like [`until`], for a part that must not be empty.
pub(crate) fn text_until<'a>(cursor: &mut TokenCursor<'a>, ends: &[&str]) -> Result<&'a str, SqlError> {
    match until(cursor, ends) {
        [] => Err(cursor.error()),
        tokens => Ok(text_of(cursor.text, tokens)),
    }
}

pub(crate) fn text_of<'a>(text: &'a str, tokens: &[TokenWithSpan]) -> &'a str {
    tokens.first().zip(tokens.last()).map_or("", |(first, last)| slice(text, first, last))
}

/// A token in lower case. Quotes stay, so no name or string equals a keyword.
pub(crate) fn spelling(token: &Token) -> String {
    token.to_string().to_lowercase()
}

/// The spelling of a later token; empty past the end.
pub(crate) fn ahead(cursor: &TokenCursor, place: usize) -> String {
    cursor.rest().get(place).map_or_default(|token| spelling(&token.token))
}

pub(crate) fn name(cursor: &mut TokenCursor) -> Result<QualifiedName, SqlError> {
    cursor.qualified().map(|(schema, name)| QualifiedName { schema, name })
}

pub(crate) fn string(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    cursor.string().ok_or_else(|| cursor.error())
}

pub(crate) fn list<'a, T>(
    cursor: &mut TokenCursor<'a>,
    mut one: impl FnMut(&mut TokenCursor<'a>) -> Result<T, SqlError>,
) -> Result<Vec<T>, SqlError> {
    let mut all = vec![one(cursor)?];
    while cursor.eat(&Token::Comma) {
        all.push(one(cursor)?);
    }
    Ok(all)
}

/// A list in parentheses, which may be empty.
pub(crate) fn enclosed<'a, T>(
    cursor: &mut TokenCursor<'a>,
    one: impl FnMut(&mut TokenCursor<'a>) -> Result<T, SqlError>,
) -> Result<Vec<T>, SqlError> {
    cursor.expect(&Token::LParen)?;
    let all = if cursor.peek() == Some(&Token::RParen) { Vec::new() } else { list(cursor, one)? };
    cursor.expect(&Token::RParen)?;
    Ok(all)
}

pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

pub fn qualified(namespace: &str, name: &str) -> String {
    format!("{}.{}", quote_identifier(namespace), quote_identifier(name))
}
