//! Parses EXECUTE, also as the query of a CREATE TABLE AS.

use meridian_planner_base::error::SqlError;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use crate::dialect::PgDialect;
use crate::foreign_clauses::check_clauses;
use crate::statement::{CreateTableAs, ExecuteStatement, Statement};
use crate::tokens::{TokenCursor, syntax_error};
use crate::trees::parser_error;

/// The cursor stands after the word EXECUTE.
pub(crate) fn parse_execute(
    cursor: &mut TokenCursor,
    new_table: Option<CreateTableAs<()>>,
) -> Result<Statement, SqlError> {
    let name = cursor.identifier()?;
    let arguments = if cursor.eat(&Token::LParen) { parse_list(cursor, |parser| parser.parse_expr())? } else { vec![] };
    cursor.expect_end()?;

    check_clauses(&arguments, &[])?;
    Ok(Statement::Execute(ExecuteStatement { name, arguments, new_table }.into()))
}

/// Parses a list up to its closing parenthesis.
pub(crate) fn parse_list<T>(
    cursor: &mut TokenCursor,
    item: fn(&mut Parser) -> Result<T, ParserError>,
) -> Result<Vec<T>, SqlError> {
    let inner = cursor.up_to_close()?;
    let dialect = PgDialect::for_tokens(inner.len());
    let mut parser = Parser::new(&dialect).with_tokens_with_locations(inner.to_vec());
    let list = parser.parse_comma_separated(item).map_err(|error| parser_error(cursor.text, inner, &error))?;
    inner.get(parser.index()).map_or(Ok(list), |rest| Err(syntax_error(cursor.text, Some(rest))))
}
