//! Statements and clauses that tune PostgreSQL's heaps, statistics and replication. They change no result, and are
//! ignored with a notice.

use meridian_planner_base::error::SqlError;
use sqlparser::tokenizer::Token;

use crate::ignored_clauses::note_ignored;
use crate::parser::{Parser, read};
use crate::tokens::TokenCursor;

pub(super) const TUNING: &str = "tuning of storage, statistics or replication";

/// The tag of a whole statement that has nothing to do. Every acknowledged write is durable already.
pub(crate) fn tag_of_idle(cursor: &TokenCursor) -> Option<&'static str> {
    if cursor.is_word("checkpoint") {
        return (cursor.rest().len() == 1).then_some("CHECKPOINT");
    }
    let tags = [("create", "CREATE STATISTICS"), ("alter", "ALTER STATISTICS"), ("drop", "DROP STATISTICS")];
    let found = tags.into_iter().find(|(verb, _)| cursor.is_word(verb) && cursor.is_word_at(1, "statistics"));
    found.map(|(_, tag)| tag).inspect(|tag| note_ignored(tag))
}

/// Reads an action of ALTER TABLE if it only tunes, and else nothing. Returns the column that it names, if any.
pub(crate) fn tuning_action(cursor: &mut TokenCursor) -> Result<Option<Option<String>>, SqlError> {
    let named: [&[&str]; 3] = [&["set", "tablespace"], &["cluster", "on"], &["replica", "identity", "using", "index"]];
    let whole: [&[&str]; 7] = [
        &["replica", "identity", "default"],
        &["replica", "identity", "full"],
        &["replica", "identity", "nothing"],
        &["set", "without", "cluster"],
        &["set", "without", "oids"],
        &["set", "logged"],
        &["set", "access", "method", "heap"],
    ];
    let start = cursor.position();
    let mut column = None;
    if named.into_iter().any(|words| cursor.eat_words(words)) {
        cursor.identifier()?;
    } else if cursor.eat_word("alter") {
        cursor.eat_word("column");
        column = cursor.any_word().ok();
        if column.is_none() || !tunes_column(cursor)? {
            cursor.move_to(start);
            return Ok(None);
        }
    } else if !whole.into_iter().any(|words| cursor.eat_words(words)) {
        return Ok(None);
    }
    note_ignored(TUNING);
    Ok(Some(column))
}

fn tunes_column(cursor: &mut TokenCursor) -> Result<bool, SqlError> {
    if cursor.eat_words(&["set", "statistics"]) {
        cursor.eat(&Token::Minus);
        let error = cursor.error();
        return if let Some(Token::Number(..)) = cursor.advance() { Ok(true) } else { Err(error) };
    }
    if cursor.eat_words(&["set", "storage"]) || cursor.eat_words(&["set", "compression"]) {
        return cursor.identifier().map(|_| true);
    }
    skips_options(cursor)
}

/// Skips `SET (...)` or `RESET (...)`. Returns whether one of them was there.
pub(crate) fn skips_options(cursor: &mut TokenCursor) -> Result<bool, SqlError> {
    let has_list = cursor.rest().get(1).is_some_and(|next| next.token == Token::LParen);
    if !(has_list && (cursor.is_word("set") || cursor.is_word("reset"))) {
        return Ok(false);
    }
    note_ignored(TUNING);
    cursor.skip(1);
    read(cursor, Parser::skip_options).map(|()| true)
}
