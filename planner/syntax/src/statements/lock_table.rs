//! LOCK TABLE.

use meridian_planner_base::error::SqlError;
use meridian_proto::table_lock::LockMode;
use sqlparser::tokenizer::Token;

use crate::name::QualifiedName;
use crate::statement::{LockTables, Statement};
use crate::tokens::TokenCursor;

/// `LOCK [TABLE] [ONLY] name [*], ... [IN mode MODE] [NOWAIT]`
pub(crate) fn lock(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    let _ = cursor.eat_word("table");
    let mut names = Vec::new();
    loop {
        let _ = cursor.eat_word("only");
        let (schema, name) = cursor.qualified()?;
        names.push(QualifiedName { schema, name });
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
