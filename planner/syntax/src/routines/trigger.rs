//! CREATE TRIGGER.

use meridian_planner_base::error::SqlError;
use meridian_proto::object::{Trigger, TriggerEvent};
use meridian_proto::sqlstate::INVALID_OBJECT_DEFINITION;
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
        if cursor.eat_word("referencing") {
            read_transition_tables(cursor, &mut trigger)?;
        }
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

/// `{OLD | NEW} TABLE [AS] name ...`
fn read_transition_tables(cursor: &mut TokenCursor, trigger: &mut Trigger) -> Result<(), SqlError> {
    while !trigger.has_transition_tables() || cursor.is_word("old") || cursor.is_word("new") {
        let is_old = cursor.eat_word("old");
        if !is_old {
            cursor.expect_word("new")?;
        }
        if cursor.is_word("row") {
            return Err(SqlError::unsupported("ROW variable naming in the REFERENCING clause is not supported")
                .with_hint("Use OLD TABLE or NEW TABLE for naming transition tables."));
        }
        cursor.expect_word("table")?;
        let _ = cursor.eat_word("as");
        let name = cursor.identifier()?;

        check_transition_table(trigger, is_old)?;
        let (side, known) = if is_old { ("OLD", &mut trigger.old_table) } else { ("NEW", &mut trigger.new_table) };
        if known.replace(name).is_some() {
            return Err(invalid(format!("{side} TABLE cannot be specified multiple times")));
        }
    }

    if trigger.old_table == trigger.new_table {
        return Err(invalid("OLD TABLE name and NEW TABLE name cannot be the same"));
    }
    Ok(())
}

fn check_transition_table(trigger: &Trigger, is_old: bool) -> Result<(), SqlError> {
    if trigger.is_before {
        return Err(invalid("transition table name can only be specified for an AFTER trigger"));
    }
    if trigger.fires_on(TriggerEvent::Truncate) {
        return Err(SqlError::unsupported("TRUNCATE triggers with transition tables are not supported"));
    }
    if trigger.events.count_ones() > 1 {
        return Err(SqlError::unsupported(
            "transition tables cannot be specified for triggers with more than one event",
        ));
    }
    if !trigger.columns.is_empty() {
        return Err(SqlError::unsupported("transition tables cannot be specified for triggers with column lists"));
    }
    if is_old && trigger.fires_on(TriggerEvent::Insert) {
        return Err(invalid("OLD TABLE can only be specified for a DELETE or UPDATE trigger"));
    }
    if !is_old && trigger.fires_on(TriggerEvent::Delete) {
        return Err(invalid("NEW TABLE can only be specified for an INSERT or UPDATE trigger"));
    }
    Ok(())
}

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(INVALID_OBJECT_DEFINITION, message)
}

fn is_for_rows(cursor: &mut TokenCursor) -> Result<bool, SqlError> {
    if !cursor.eat_word("for") {
        return Ok(false);
    }
    let _ = cursor.eat_word("each");
    if cursor.eat_word("row") { Ok(true) } else { cursor.expect_word("statement").map(|()| false) }
}
