//! Statements and clauses that tune PostgreSQL's heaps, statistics and replication. They change no result, and are
//! ignored with a notice.

use meridian_planner_base::error::SqlError;
use sqlparser::tokenizer::Token;

use crate::ignored_clauses::note_ignored;
use crate::leniency::SyntaxExtension;
use crate::parser::{Parsed, Parser, TextOrigin, read, read_all};
use crate::statement::Statement;
use crate::tokens::TokenCursor;

pub(super) const TUNING: &str = "tuning of storage, statistics or replication";

/// CREATE, ALTER or DROP STATISTICS. `verb` is the first word.
pub(crate) fn statistics(cursor: &mut TokenCursor, verb: &str) -> Result<Statement, SqlError> {
    cursor.skip(2);
    let (tag, rule): (&str, fn(&mut Parser) -> Parsed<()>) = match verb {
        "create" => ("CREATE STATISTICS", new_statistics),
        "alter" => ("ALTER STATISTICS", changed_statistics),
        _ => ("DROP STATISTICS", dropped_names),
    };
    read_all(TextOrigin::Client, cursor, rule)?;
    note_ignored(tag);
    Ok(Statement::Nothing { tag })
}

/// CREATE or DROP TABLESPACE. Data nodes place their files themselves.
pub(crate) fn tablespace(cursor: &mut TokenCursor, verb: &str) -> Result<Statement, SqlError> {
    cursor.skip(2);
    let (tag, rule): (&str, fn(&mut Parser) -> Parsed<()>) = match verb {
        "create" => ("CREATE TABLESPACE", new_tablespace),
        _ => ("DROP TABLESPACE", dropped_names),
    };
    read_all(TextOrigin::Client, cursor, rule)?;
    note_ignored(tag);
    Ok(Statement::Nothing { tag })
}

fn new_statistics(parser: &mut Parser) -> Parsed<()> {
    parser.eat_words(&["if", "not", "exists"]);
    if parser.is_word("on") || parser.is(&Token::LParen) {
        parser.require(SyntaxExtension::MissingWord)?;
    } else {
        parser.relation_name()?;
    }
    if parser.is(&Token::LParen) {
        parser.parenthesized_list(Parser::column_name)?;
    }

    parser.expect_word("on")?;
    parser.list(Parser::indexed_value)?;
    parser.expect_word("from")?;
    parser.list(Parser::table_name).map(drop)
}

fn changed_statistics(parser: &mut Parser) -> Parsed<()> {
    parser.eat_words(&["if", "exists"]);
    parser.relation_name()?;
    let named: [&[&str]; 3] = [&["owner", "to"], &["rename", "to"], &["set", "schema"]];
    if named.into_iter().any(|words| parser.eat_words(words)) {
        return parser.any_word().map(drop);
    }
    if parser.is_word_at(1, "statistics") && tunes_column(parser)? { Ok(()) } else { Err(parser.error()) }
}

fn new_tablespace(parser: &mut Parser) -> Parsed<()> {
    parser.column_name()?;
    if parser.eat_word("owner") {
        parser.any_word()?;
    }
    parser.expect_word("location")?;
    if parser.string().is_none() {
        return Err(parser.error());
    }
    if parser.eat_word("with") { parser.skip_options() } else { Ok(()) }
}

fn dropped_names(parser: &mut Parser) -> Parsed<()> {
    parser.eat_words(&["if", "exists"]);
    parser.list(Parser::relation_name)?;
    if !parser.eat_word("cascade") {
        parser.eat_word("restrict");
    }
    Ok(())
}

/// Reads an action of ALTER TABLE if it only tunes, and else nothing. Returns the column that it names, if any.
pub(crate) fn tuning_action(cursor: &mut TokenCursor) -> Result<Option<Option<String>>, SqlError> {
    let named: [&[&str]; 3] = [&["set", "tablespace"], &["cluster", "on"], &["replica", "identity", "using", "index"]];
    let whole: [&[&str]; 8] = [
        &["replica", "identity", "default"],
        &["replica", "identity", "full"],
        &["replica", "identity", "nothing"],
        &["set", "without", "cluster"],
        &["set", "without", "oids"],
        &["set", "logged"],
        &["set", "unlogged"],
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
