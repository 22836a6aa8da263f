//! SAVEPOINT, RELEASE and ROLLBACK TO.

use meridian_planner_base::error::SqlError;

use crate::statement::Statement;
use crate::tokens::TokenCursor;

/// `SAVEPOINT name`
pub(crate) fn savepoint(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    named(cursor, |name| Statement::Savepoint { name })
}

/// `RELEASE [SAVEPOINT] name`
pub(crate) fn release(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    eat_keyword(cursor);
    named(cursor, |name| Statement::Release { name })
}

/// Reads a savepoint after `ROLLBACK [WORK | TRANSACTION] TO`: `[SAVEPOINT] name`.
pub(crate) fn rollback_to(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    eat_keyword(cursor);
    named(cursor, |name| Statement::RollbackTo { name })
}

/// Skips the word SAVEPOINT, unless it is the savepoint's name.
fn eat_keyword(cursor: &mut TokenCursor) {
    let _ = cursor.rest().len() > 1 && cursor.eat_word("savepoint");
}

fn named(cursor: &mut TokenCursor, statement: impl FnOnce(String) -> Statement) -> Result<Statement, SqlError> {
    let name = cursor.identifier()?;
    cursor.expect_end()?;
    Ok(statement(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::parse;

    #[test]
    fn savepoints_are_named_with_and_without_their_keyword() {
        let name = |sql: &str| match parse(sql).unwrap().remove(0) {
            Statement::Savepoint { name } | Statement::Release { name } | Statement::RollbackTo { name } => name,
            other => panic!("{sql}: {other:?}"),
        };
        for sql in ["SAVEPOINT s", "RELEASE s", "RELEASE SAVEPOINT s", "ROLLBACK TO s", "ROLLBACK WORK TO SAVEPOINT s"]
        {
            assert_eq!(name(sql), "s", "{sql}");
        }
        assert_eq!(name("RELEASE savepoint"), "savepoint");
        assert_eq!(name("SAVEPOINT \"_pg3_1\""), "_pg3_1");
    }
}
