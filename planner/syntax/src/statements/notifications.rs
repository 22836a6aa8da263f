//! LISTEN, UNLISTEN and NOTIFY.

use meridian_planner_base::error::SqlError;
use meridian_planner_base::notifications::ListenChange;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::tokenizer::Token;

use crate::statement::Statement;
use crate::tokens::TokenCursor;

/// `LISTEN channel`
pub(crate) fn listen(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    let channel = channel_name(cursor)?;
    cursor.expect_end().map(|()| Statement::Listen(ListenChange::Listen(channel)))
}

/// `UNLISTEN {* | channel}`
pub(crate) fn unlisten(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    let channel = if cursor.eat(&Token::Mul) { None } else { Some(channel_name(cursor)?) };
    cursor.expect_end().map(|()| Statement::Listen(ListenChange::Unlisten(channel)))
}

/// `NOTIFY channel [, 'payload']`
pub(crate) fn notify(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    let channel = channel_name(cursor)?;
    let payload =
        if cursor.eat(&Token::Comma) { cursor.string().ok_or_else(|| cursor.error())? } else { String::new() };
    cursor.expect_end().map(|()| Statement::Notify { channel, payload })
}

fn channel_name(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    let name = cursor.identifier()?;
    if name.is_empty() { Err(SqlError::new(SYNTAX_ERROR, "a quoted name cannot be empty")) } else { Ok(name) }
}
