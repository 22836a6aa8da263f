//! Replaces the literals of a stored text. PostgreSQL reads a constant once, at CREATE. A stored text would be
//! read again with the time zone, the date style, the clock and the search path of each session.

use meridian_planner_base::error::{Place, SqlError};
use sqlparser::tokenizer::{Location, Token};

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

/// The bytes before a location, whose lines and characters count from 1.
fn offset_of(text: &str, location: Location) -> usize {
    let lines: usize = (1..location.line).zip(text.split_inclusive('\n')).map(|(_, line)| line.len()).sum();
    lines + (1..location.column).zip(text[lines..].chars()).map(|(_, letter)| letter.len_utf8()).sum::<usize>()
}
