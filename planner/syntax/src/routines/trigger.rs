//! CREATE TRIGGER.

use meridian_planner_base::error::SqlError;
use meridian_proto::object::{Trigger, TriggerEvent};
use sqlparser::tokenizer::Token;

use super::reading::{enclosed, list, name, text_of};
use super::routine::constant;
pub use crate::parts::routines::CreateTrigger;
use crate::tokens::TokenCursor;

impl CreateTrigger {
    /// Reads the statement after the word TRIGGER.
    pub(crate) fn read(cursor: &mut TokenCursor, replaces: bool) -> Result<Self, SqlError> {
        let mut trigger = Trigger { name: cursor.identifier()?, is_enabled: true, ..Trigger::default() };
        if cursor.is_word("instead") {
            return Err(SqlError::unsupported("INSTEAD OF triggers are not supported"));
        }
        trigger.is_before = cursor.eat_word("before");
        if !trigger.is_before {
            cursor.expect_word("after")?;
        }
        while trigger.events == 0 || cursor.eat_word("or") {
            let event = TriggerEvent::ALL.into_iter().find(|event| cursor.eat_word(event.word()));
            trigger.events |= event.ok_or_else(|| cursor.error())? as u32;
            if event == Some(TriggerEvent::Update) && cursor.eat_word("of") {
                trigger.columns = list(cursor, TokenCursor::identifier)?;
            }
        }
        cursor.expect_word("on")?;
        let table = name(cursor)?;
        trigger.is_for_rows = is_for_rows(cursor)?;
        if cursor.eat_word("when") {
            cursor.expect(&Token::LParen)?;
            trigger.condition = Some(text_of(cursor.text, cursor.up_to_close()?).to_owned());
        }
        cursor.expect_word("execute")?;
        if !cursor.eat_word("procedure") {
            cursor.expect_word("function")?;
        }
        let function = name(cursor)?;
        trigger.arguments = enclosed(cursor, constant)?;
        if trigger.is_for_rows && trigger.fires_on(TriggerEvent::Truncate) {
            return Err(SqlError::unsupported("TRUNCATE FOR EACH ROW triggers are not supported"));
        }
        Ok(Self { trigger, table, function, replaces })
    }
}

fn is_for_rows(cursor: &mut TokenCursor) -> Result<bool, SqlError> {
    if cursor.is_word("referencing") {
        return Err(SqlError::unsupported("transition tables are not supported")
            .with_detail("Data nodes change most rows by themselves, and no node holds all rows of a statement.")
            .with_hint("Use FOR EACH ROW."));
    }
    if !cursor.eat_word("for") {
        return Ok(false);
    }
    let _ = cursor.eat_word("each");
    if cursor.eat_word("row") { Ok(true) } else { cursor.expect_word("statement").map(|()| false) }
}
