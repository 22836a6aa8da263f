//! Positions for errors about names. Plans do not know the text that they came from, so the name is looked up in it.

use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{AMBIGUOUS_COLUMN, UNDEFINED_COLUMN, UNDEFINED_FUNCTION, UNDEFINED_TABLE};

use crate::tokens::{position_of, tokenize};

/// Longest text that is searched. Its tokens take some 50 times as much memory.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// Adds the position at which `text` first uses the unknown or ambiguous name of `error`.
pub fn locate(mut error: SqlError, text: &str) -> SqlError {
    if error.position.is_none() && text.len() <= TEXT_BYTES_MAX {
        error.position = name_in(&error).and_then(|name| first_use(name, text));
    }
    error
}

fn name_in(error: &SqlError) -> Option<&str> {
    match (error.sqlstate.as_str(), error.message.split('"').nth(1)) {
        (UNDEFINED_TABLE | AMBIGUOUS_COLUMN | UNDEFINED_COLUMN, Some(quoted)) => Some(quoted),
        (UNDEFINED_COLUMN, None) => error.message.strip_prefix("column ")?.split(' ').next(),
        (UNDEFINED_FUNCTION, _) => error.message.strip_prefix("function ")?.split([' ', '(']).next(),
        _ => None,
    }
}

fn first_use(name: &str, text: &str) -> Option<usize> {
    let tokens = tokenize(text).ok()?;
    let parts: Vec<&str> = name.split('.').flat_map(|part| [".", part]).skip(1).collect();
    let is_use = |window: &&[TokenWithSpan]| {
        !is(&window[0], ".")
            && !is(&window[0], "as")
            && window[1..].iter().zip(&parts).all(|(token, part)| is(token, part))
    };
    tokens.windows(parts.len() + 1).find(is_use).map(|window| position_of(text, window[1].span.start))
}

fn is(token: &TokenWithSpan, part: &str) -> bool {
    match &token.token {
        Token::Word(word) if word.quote_style.is_some() => word.value == part,
        Token::Word(word) => word.value.to_lowercase() == part,
        other => *other == Token::Period && part == ".",
    }
}
