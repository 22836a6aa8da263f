//! Statements about savepoints and locks, and statements without effect that are accepted because clients send them.

use datafusion::sql::sqlparser::tokenizer::Token;
use meridian_proto::table_lock::LockMode;

use super::statement::{LockTables, Name, Statement};
use super::tokens::Cursor;
use crate::error::SqlError;

/// `SAVEPOINT name`
pub(super) fn savepoint(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    named(cursor, |name| Statement::Savepoint { name })
}

/// `RELEASE [SAVEPOINT] name`
pub(super) fn release(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    eat_keyword(cursor);
    named(cursor, |name| Statement::Release { name })
}

/// Reads a savepoint after `ROLLBACK [WORK | TRANSACTION] TO`: `[SAVEPOINT] name`.
pub(super) fn rollback_to(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    eat_keyword(cursor);
    named(cursor, |name| Statement::RollbackTo { name })
}

/// Skips the word SAVEPOINT, unless it is the savepoint's name.
fn eat_keyword(cursor: &mut Cursor) {
    let _ = cursor.rest().len() > 1 && cursor.eat_word("savepoint");
}

fn named(cursor: &mut Cursor, statement: impl FnOnce(String) -> Statement) -> Result<Statement, SqlError> {
    let name = cursor.identifier()?;
    cursor.expect_end()?;
    Ok(statement(name))
}

/// `DISCARD {ALL | PLANS | SEQUENCES | TEMP}`
pub(super) fn discard(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    if cursor.eat_word("temporary") || cursor.eat_word("temp") {
        return cursor.expect_end().map(|()| Statement::DiscardTemporary);
    }
    let parts = [("all", None), ("plans", Some("DISCARD PLANS")), ("sequences", Some("DISCARD SEQUENCES"))];
    let found = parts.into_iter().find(|(word, _)| cursor.eat_word(word));
    let Some((_, tag)) = found else { return Err(cursor.error()) };
    cursor.expect_end()?;
    // Sessions have no plans or sequences of their own that could be discarded.
    Ok(tag.map_or(Statement::DiscardAll, |tag| Statement::Nothing { tag }))
}

/// `UNLISTEN {* | channel}`. LISTEN is not supported, so there is nothing to end.
pub(super) fn unlisten(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    if !cursor.eat(&Token::Mul) {
        cursor.identifier()?;
    }
    cursor.expect_end()?;
    Ok(Statement::Nothing { tag: "UNLISTEN" })
}

/// `LOCK [TABLE] [ONLY] name [*], ... [IN mode MODE] [NOWAIT]`
pub(super) fn lock(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    let _ = cursor.eat_word("table");
    let mut names = Vec::new();
    loop {
        let _ = cursor.eat_word("only");
        let (schema, name) = cursor.qualified()?;
        names.push(Name { schema, name });
        let _ = cursor.eat(&Token::Mul);
        if !cursor.eat(&Token::Comma) {
            break;
        }
    }
    let mut mode = LockMode::AccessExclusive;
    if cursor.eat_word("in") {
        let named = LockMode::ALL.into_iter().find(|mode| cursor.eat_words(&[mode.words(), &["mode"]].concat()));
        mode = named.ok_or_else(|| cursor.error())?;
    }
    let waits = !cursor.eat_word("nowait");
    cursor.expect_end()?;
    Ok(Statement::LockTables(LockTables { names, mode, waits }))
}

/// `CREATE EXTENSION [IF NOT EXISTS] name [WITH] [SCHEMA s] [VERSION v] [CASCADE]`
pub(super) fn create_extension(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.skip(2);
    let _ = cursor.eat_words(&["if", "not", "exists"]);
    let name = cursor.identifier()?;
    let _ = cursor.eat_word("with");
    while !cursor.is_end() {
        if cursor.eat_word("schema") {
            cursor.identifier()?;
        } else if cursor.eat_word("version") {
            if cursor.string().is_none() {
                cursor.identifier()?;
            }
        } else if !cursor.eat_word("cascade") {
            return Err(cursor.error());
        }
    }
    Ok(Statement::CreateExtension { name })
}

#[cfg(test)]
mod tests {
    use super::super::parse::parse;
    use super::*;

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

    #[test]
    fn extensions_are_named() {
        let sql = "CREATE EXTENSION IF NOT EXISTS timescaledb WITH SCHEMA public VERSION '2.9' CASCADE";
        let Statement::CreateExtension { name } = parse(sql).unwrap().remove(0) else { panic!() };
        assert_eq!(name, "timescaledb");
    }
}
