//! Reads a body of BEGIN ATOMIC. The catalog keeps its statements as a body in quotes.

use meridian_planner_base::error::SqlError;
use sqlparser::tokenizer::Token;

use super::reading::{text_of, text_until, until};
use super::written_parts::check_expression;
use crate::tokens::TokenCursor;
use crate::trees::parse_sql;

/// Reads `ATOMIC statement; ... END`, which ends a definition.
pub(super) fn read_atomic_body(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    cursor.expect_word("atomic")?;
    let mut statements = Vec::new();
    while !cursor.eat_word("end") {
        if !cursor.eat(&Token::SemiColon) {
            statements.push(read_statement(cursor)?);
            cursor.expect(&Token::SemiColon)?;
        }
    }

    cursor.expect_end()?;
    Ok(statements.join(";\n"))
}

fn read_statement(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    if cursor.eat_word("return") {
        let value = text_until(cursor, &[])?;
        check_expression(value)?;
        return Ok(format!("SELECT {value}"));
    }

    let tokens = until(cursor, &[]);
    if tokens.is_empty() {
        return Err(cursor.error());
    }
    parse_sql(cursor.text, tokens)?;
    Ok(text_of(cursor.text, tokens).to_owned())
}
