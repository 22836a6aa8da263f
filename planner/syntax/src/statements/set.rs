//! SET, with the names and values of settings and the modes of transactions.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::tokenizer::Token;

use crate::leniency::SyntaxExtension;
use crate::parts::settings::{SetValue, SqlIsolation, TransactionModes};
use crate::statement::Statement;
use crate::tokens::TokenCursor;

pub(crate) fn transaction_modes(cursor: &mut TokenCursor) -> Result<TransactionModes, SqlError> {
    let mut modes = TransactionModes::default();
    while !cursor.is_end() {
        if cursor.eat_words(&["isolation", "level"]) {
            modes.isolation = Some(isolation(cursor)?);
        } else if cursor.eat_words(&["read", "only"]) {
            modes.read_only = Some(true);
        } else if cursor.eat_words(&["read", "write"]) {
            modes.read_only = Some(false);
        } else if modes.as_of.is_none() && cursor.eat_words(&["as", "of", "system", "time"]) {
            SyntaxExtension::OtherFeature.note();
            modes.as_of = Some(cursor.string().ok_or_else(|| cursor.error())?);
        } else if cursor.eat_words(&["not", "deferrable"]) || cursor.eat_word("deferrable") {
        } else {
            return Err(cursor.error());
        }
        if cursor.eat(&Token::Comma) && cursor.is_end() {
            SyntaxExtension::EmptyList.note();
        }
    }
    Ok(modes)
}

fn isolation(cursor: &mut TokenCursor) -> Result<SqlIsolation, SqlError> {
    let levels: [(&[&str], SqlIsolation); 4] = [
        (&["read", "uncommitted"], SqlIsolation::ReadUncommitted),
        (&["read", "committed"], SqlIsolation::ReadCommitted),
        (&["repeatable", "read"], SqlIsolation::RepeatableRead),
        (&["serializable"], SqlIsolation::Serializable),
    ];
    let found = levels.iter().find(|(words, _)| cursor.eat_words(words));
    found.map(|(_, level)| *level).ok_or_else(|| cursor.error())
}

/// A parameter's name in lower case. Names of several words, such as TIME ZONE, are translated to the parameter's real
/// name.
pub(crate) fn parameter_name(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    if cursor.eat_words(&["time", "zone"]) {
        return Ok("timezone".to_owned());
    }
    if cursor.eat_words(&["transaction", "isolation", "level"]) {
        return Ok("transaction_isolation".to_owned());
    }
    if cursor.eat_words(&["session", "authorization"]) {
        return Ok("session_authorization".to_owned());
    }
    let mut name = cursor.identifier()?;
    while cursor.eat(&Token::Period) {
        name = format!("{name}.{}", cursor.identifier()?);
    }
    Ok(name)
}

pub(crate) fn set(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    if cursor.eat_words(&["session", "characteristics", "as", "transaction"]) {
        let modes = transaction_modes(cursor)?;
        if modes.as_of.is_some() {
            return Err(SqlError::new(SYNTAX_ERROR, "AS OF SYSTEM TIME cannot be set for a whole session"));
        }
        return Ok(Statement::SetTransaction { modes, session: true });
    }
    let local = cursor.eat_word("local");
    let _ = !local && cursor.is_word("session") && !cursor.is_word_at(1, "authorization") && cursor.eat_word("session");
    if cursor.eat_word("transaction") {
        if cursor.eat_word("snapshot") {
            let id = cursor.string().ok_or_else(|| cursor.error())?;
            return cursor.expect_end().map(|()| Statement::ImportSnapshot { id });
        }
        if cursor.is_end() {
            SyntaxExtension::EmptyList.note();
        }
        return Ok(Statement::SetTransaction { modes: transaction_modes(cursor)?, session: false });
    }
    if cursor.eat_words(&["time", "zone"]) {
        return set_time_zone(cursor, local);
    }
    if cursor.eat_word("schema") {
        let schema = cursor.string().ok_or_else(|| cursor.error())?;
        cursor.expect_end()?;
        let value = SetValue::Value(meridian_hyperfunctions::quote_identifier(&schema));
        return Ok(Statement::Set { name: "search_path".to_owned(), value, local });
    }
    if cursor.eat_word("names") {
        let value = cursor.string().map_or(SetValue::Default, SetValue::Value);
        let _ = cursor.eat_word("default");
        cursor.expect_end()?;
        return Ok(Statement::Set { name: "client_encoding".to_owned(), value, local });
    }
    if cursor.is_word("constraints") {
        return crate::statements::constraints::set_constraints(cursor);
    }
    if cursor.is_word("role") && !cursor.is_word_at(1, "to") {
        cursor.skip(1);
        let _ = cursor.eat(&Token::Eq);
        let value = set_value(cursor)?;
        cursor.expect_end()?;
        return Ok(Statement::Set { name: "role".to_owned(), value, local });
    }
    if cursor.is_word("authorization") {
        SyntaxExtension::MissingWord.note();
    }
    if cursor.eat_word("authorization") || cursor.eat_words(&["session", "authorization"]) {
        let value = set_value(cursor)?;
        cursor.expect_end()?;
        return Ok(Statement::Set { name: "session_authorization".to_owned(), value, local });
    }
    let name = parameter_name(cursor)?;
    let value = assigned_value(cursor)?;
    cursor.expect_end()?;
    Ok(Statement::Set { name, value, local })
}

/// `TO value` or `= value`.
fn assigned_value(cursor: &mut TokenCursor) -> Result<SetValue, SqlError> {
    if !cursor.eat(&Token::Eq) {
        cursor.expect_word("to")?;
    }
    set_value(cursor)
}

fn set_time_zone(cursor: &mut TokenCursor, local: bool) -> Result<Statement, SqlError> {
    let value = if cursor.eat_word("local") || cursor.eat_word("default") {
        SetValue::Default
    } else if cursor.eat_word("interval") {
        let text = cursor.string().ok_or_else(|| cursor.error())?;
        let number = text.trim().parse::<f64>().ok();
        let hours = if cursor.eat_word("minute") || cursor.eat_words(&["hour", "to", "minute"]) {
            hours_east(&text).or(number.map(|minutes| minutes.trunc() / 60.0))
        } else if !cursor.eat_words(&["hour", "to", "second"]) && cursor.eat_word("hour") {
            hours_east(&text).or(number).map(f64::trunc)
        } else {
            hours_east(&text)
        };
        SetValue::Value(hours.map_or(text, |hours| hours.to_string()))
    } else {
        set_value(cursor)?
    };
    cursor.expect_end()?;
    Ok(Statement::Set { name: "timezone".to_owned(), value, local })
}

/// The hours of an interval such as `-08:00`. As the name of a zone, the same text would count westwards.
fn hours_east(interval: &str) -> Option<f64> {
    let mut parts = interval.trim().split(':').map(|part| part.parse::<f64>().ok());
    let (hours, minutes) = (parts.next()??, parts.next()??);
    Some(hours + (minutes / 60.0).copysign(hours))
}

/// Parses a single value, or a list, which becomes one text with commas as in PostgreSQL.
fn set_value(cursor: &mut TokenCursor) -> Result<SetValue, SqlError> {
    if cursor.is_word("default") {
        cursor.skip(1);
        return Ok(SetValue::Default);
    }
    let mut values = Vec::new();
    loop {
        values.push(single_value(cursor)?);
        if !cursor.eat(&Token::Comma) {
            return Ok(SetValue::Value(values.join(", ")));
        }
    }
}

pub(crate) fn single_value(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    if let Some(text) = cursor.string() {
        return Ok(text);
    }
    let sign = if cursor.eat(&Token::Minus) { "-" } else { "" };
    let _ = sign.is_empty() && cursor.eat(&Token::Plus);
    match cursor.peek() {
        Some(Token::Number(number, _)) => {
            cursor.skip(1);
            Ok(format!("{sign}{number}"))
        }
        Some(Token::Word(word)) if sign.is_empty() => {
            let quoted = word.quote_style.is_some();
            cursor.skip(1);
            Ok(if quoted { format!("\"{}\"", word.value) } else { word.value.to_lowercase() })
        }
        _ => Err(cursor.error()),
    }
}
