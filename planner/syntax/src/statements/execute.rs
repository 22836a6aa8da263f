//! Parses EXECUTE, also as the query of a CREATE TABLE AS.

use meridian_planner_base::error::SqlError;
use sqlparser::tokenizer::Token;

use crate::parser::{Parser, read};
use crate::statement::{CreateTableAs, ExecuteStatement, Statement};
use crate::tokens::TokenCursor;

/// The cursor stands after the word EXECUTE.
pub(crate) fn parse_execute(
    cursor: &mut TokenCursor,
    new_table: Option<CreateTableAs<()>>,
) -> Result<Statement, SqlError> {
    let name = cursor.identifier()?;
    let mut arguments = Vec::new();
    if cursor.peek() == Some(&Token::LParen) {
        arguments = read(cursor, |parser| parser.parenthesized_list(Parser::expression))?;
    }
    cursor.expect_end()?;
    Ok(Statement::Execute(ExecuteStatement { name, arguments, new_table }.into()))
}
