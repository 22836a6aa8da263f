//! Positions of errors. The binder knows the line and column of a token, but not the text that they refer to.

use meridian_planner_base::error::{SourceLocation, SqlError};
use sqlparser::tokenizer::{Location, Token};

use crate::tokens::{position_of, tokenize};

/// Longest text that is searched. Its tokens take some 50 times as much memory.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// Turns the place of `error` into its position in `text`. An error with a context comes from another text, such as the
/// body of a function.
pub fn locate(mut error: SqlError, text: &str) -> SqlError {
    if let Some(place) = error.place.take()
        && error.position.is_none()
        && error.context.is_none()
        && text.len() <= TEXT_BYTES_MAX
    {
        error.position = position_at(*place, text).and_then(|position| u32::try_from(position).ok());
    }
    error
}

/// `None` if no token starts at the place, as in a statement that Meridian has composed itself.
fn position_at(place: SourceLocation, text: &str) -> Option<usize> {
    let tokens = tokenize(text).ok()?;
    let start = Location { line: place.line.into(), column: place.column.into() };
    let at = tokens.iter().position(|token| token.span.start == start)?;
    let token = match place.is_before {
        true => tokens[..at].iter().rfind(|token| !matches!(token.token, Token::LParen | Token::RParen))?,
        false => &tokens[at],
    };
    Some(position_of(text, token.span.start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_become_positions() {
        let error =
            |line, column, is_before| SqlError::unsupported("x").at(Some(SourceLocation { line, column, is_before }));
        let position = |error| locate(error, "SELECT 'é',\n a + (b)").position;
        assert_eq!(position(error(2, 2, false)), Some(14));
        assert_eq!(position(error(2, 7, true)), Some(16));
        assert_eq!(position(error(1, 2, false)), None);
        assert_eq!(position(error(2, 2, false).with_context("SQL function \"f\"")), None);
    }
}
