//! Reads FETCH, MOVE and CLOSE of SQL cursors. DECLARE contains a statement, so `parse` reads it.

use meridian_planner_base::error::SqlError;
use sqlparser::tokenizer::Token;

use crate::parts::queries::CursorDirection;
use crate::statement::Statement;
use crate::tokens::TokenCursor;

/// `FETCH [direction] [FROM | IN] name`; MOVE has the same syntax.
pub(crate) fn fetch(cursor: &mut TokenCursor, moves: bool) -> Result<Statement, SqlError> {
    cursor.skip(1);
    let direction = direction(cursor)?;
    let _ = cursor.eat_word("from") || cursor.eat_word("in");
    let name = cursor.identifier()?;
    cursor.expect_end()?;
    Ok(Statement::Fetch { name, direction, moves })
}

fn direction(cursor: &mut TokenCursor) -> Result<CursorDirection, SqlError> {
    // A single word is the cursor's name, even if it is also the name of a direction.
    if cursor.rest().len() == 1 {
        return Ok(CursorDirection::Forward(1));
    }
    let simple = [
        ("next", CursorDirection::Forward(1)),
        ("prior", CursorDirection::Forward(-1)),
        ("first", CursorDirection::Absolute(1)),
        ("last", CursorDirection::Absolute(-1)),
        ("all", CursorDirection::Forward(i64::MAX)),
    ];
    if let Some((_, direction)) = simple.into_iter().find(|(word, _)| cursor.eat_word(word)) {
        return Ok(direction);
    }
    if cursor.eat_word("absolute") {
        return count(cursor)?.map(CursorDirection::Absolute).ok_or_else(|| cursor.error());
    }
    if cursor.eat_word("relative") {
        return count(cursor)?.map(CursorDirection::Relative).ok_or_else(|| cursor.error());
    }
    let sign = if cursor.eat_word("backward") { -1 } else { 1 };
    let _ = sign == 1 && cursor.eat_word("forward");
    if cursor.eat_word("all") {
        return Ok(CursorDirection::Forward(sign * i64::MAX));
    }
    Ok(CursorDirection::Forward(count(cursor)?.unwrap_or(1).saturating_mul(sign)))
}

/// Reads a whole number with an optional sign; `None` if the next token is neither.
fn count(cursor: &mut TokenCursor) -> Result<Option<i64>, SqlError> {
    let is_negative = cursor.eat(&Token::Minus);
    let _ = !is_negative && cursor.eat(&Token::Plus);
    let Some(Token::Number(digits, _)) = cursor.peek() else {
        return if is_negative { Err(cursor.error()) } else { Ok(None) };
    };
    let number: i64 = digits.parse().map_err(|_| cursor.error())?;
    cursor.skip(1);
    Ok(Some(if is_negative { -number } else { number }))
}

/// `CLOSE name`, `CLOSE ALL`.
pub(crate) fn close(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    let name = if cursor.eat_word("all") { None } else { Some(cursor.identifier()?) };
    cursor.expect_end()?;
    Ok(Statement::CloseCursor { name })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::parse;

    #[test]
    fn directions_come_in_all_their_forms() {
        let check = |sql: &str, wanted: CursorDirection| match parse(sql).unwrap().remove(0) {
            Statement::Fetch { name, direction, .. } => assert_eq!((name.as_str(), direction), ("c", wanted), "{sql}"),
            other => panic!("{sql}: {other:?}"),
        };
        check("FETCH c", CursorDirection::Forward(1));
        check("FETCH FORWARD 3 FROM \"c\"", CursorDirection::Forward(3));
        check("FETCH 5 IN c", CursorDirection::Forward(5));
        check("FETCH BACKWARD FROM c", CursorDirection::Forward(-1));
        check("FETCH BACKWARD ALL FROM c", CursorDirection::Forward(-i64::MAX));
        check("FETCH ALL c", CursorDirection::Forward(i64::MAX));
        check("FETCH LAST FROM c", CursorDirection::Absolute(-1));
        check("FETCH ABSOLUTE -2 FROM c", CursorDirection::Absolute(-2));
        check("MOVE  -2 FROM c", CursorDirection::Forward(-2));
        check("MOVE RELATIVE 0 c", CursorDirection::Relative(0));
    }

    #[test]
    fn cursors_are_declared_with_their_options() {
        let declared = |sql: &str| match parse(sql).unwrap().remove(0) {
            Statement::Declare(declare) => (declare.name.clone(), declare.scrolls, declare.holds),
            other => panic!("{sql}: {other:?}"),
        };
        assert_eq!(declared("DECLARE \"A b\" CURSOR WITHOUT HOLD FOR SELECT 1"), ("A b".to_owned(), None, false));
        assert_eq!(declared("declare c scroll cursor with hold for select 1"), ("c".to_owned(), Some(true), true));
        assert_eq!(declared("DECLARE c NO SCROLL CURSOR FOR VALUES (1)"), ("c".to_owned(), Some(false), false));
    }
}
