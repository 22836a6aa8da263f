//! CREATE, ALTER and DROP DATABASE. Owners and settings are changed by statements about roles.

use std::collections::BTreeSet;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::settings::parse_bool;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, SYNTAX_ERROR};
use sqlparser::tokenizer::Token;

use super::roles::{configure, role};
use crate::ignored_clauses::note_ignored;
pub use crate::parts::databases::{DatabaseAction, DatabaseOptions, DatabaseStatement, LocaleOptions};
use crate::parts::roles::{GrantTarget, RoleStatement};
use crate::statement::Statement;
use crate::tokens::TokenCursor;

/// `verb` is the first word.
pub(crate) fn database(cursor: &mut TokenCursor, verb: &str) -> Result<Statement, SqlError> {
    cursor.skip(2);
    let if_exists = verb == "drop" && cursor.eat_words(&["if", "exists"]);
    let name = cursor.identifier()?;
    let action = match verb {
        "create" => DatabaseAction::Create(options(cursor, true)?),
        "drop" => DatabaseAction::Drop { if_exists, is_forced: is_forced(cursor)? },
        _ if cursor.eat_words(&["rename", "to"]) => DatabaseAction::Rename(cursor.identifier()?),
        _ if cursor.eat_words(&["owner", "to"]) => {
            let own = RoleStatement::Own { object: GrantTarget::Database(name), owner: role(cursor)? };
            return cursor.expect_end().map(|()| Statement::Role(own.into()));
        }
        // Data nodes place their files themselves.
        _ if cursor.eat_words(&["set", "tablespace"]) => {
            note_ignored("TABLESPACE");
            cursor.identifier().map(|_| DatabaseAction::Alter(DatabaseOptions::default()))?
        }
        _ if cursor.eat_words(&["refresh", "collation", "version"]) => {
            note_ignored("REFRESH COLLATION VERSION");
            DatabaseAction::Alter(DatabaseOptions::default())
        }
        _ if cursor.is_word("set") || cursor.is_word("reset") => {
            return configure(cursor, None, Some(name), "ALTER DATABASE");
        }
        _ => DatabaseAction::Alter(options(cursor, false)?),
    };
    cursor.expect_end().map(|()| Statement::Database(DatabaseStatement { name, action }.into()))
}

fn is_forced(cursor: &mut TokenCursor) -> Result<bool, SqlError> {
    if cursor.is_end() {
        return Ok(false);
    }
    cursor.eat_word("with");
    cursor.expect(&Token::LParen)?;
    cursor.expect_word("force")?;
    cursor.expect(&Token::RParen).map(|()| true)
}

fn options(cursor: &mut TokenCursor, creates: bool) -> Result<DatabaseOptions, SqlError> {
    let (mut options, mut seen) = (DatabaseOptions::default(), BTreeSet::new());
    cursor.eat_word("with");
    while !cursor.is_end() {
        let is_limit = cursor.eat_words(&["connection", "limit"]);
        let name = if is_limit { "connection_limit".to_owned() } else { cursor.identifier()? };
        cursor.eat(&Token::Eq);
        let value = value(cursor)?;
        if !seen.insert(name.clone()) {
            return Err(SqlError::new(SYNTAX_ERROR, "conflicting or redundant options"));
        }
        let flag = |text: &str| {
            parse_bool(text).ok_or_else(|| SqlError::new(SYNTAX_ERROR, format!("{name} requires a Boolean value")))
        };
        match (name.as_str(), creates) {
            ("is_template", _) => options.is_template = value.as_deref().map(flag).transpose()?,
            ("allow_connections", _) => options.allows_connections = value.as_deref().map(flag).transpose()?,
            ("connection_limit", _) => options.connections_max = value.as_deref().map(limit).transpose()?,
            ("owner", true) => options.owner = value,
            ("template", true) => options.template = value,
            ("encoding", true) => options.encoding = value,
            ("locale", true) => options.locale.locale = value,
            ("lc_collate", true) => options.locale.collate = value,
            ("lc_ctype", true) => options.locale.ctype = value,
            ("icu_locale", true) => options.locale.icu = value,
            ("locale_provider", true) => options.locale.is_icu = value.map(|name| name.eq_ignore_ascii_case("icu")),
            ("collation_version", true) => note_ignored("COLLATION_VERSION"),
            ("strategy", true) => note_ignored("STRATEGY"),
            ("tablespace", _) => note_ignored("TABLESPACE"),
            ("oid", true) => return Err(SqlError::unsupported("the OID of a database cannot be chosen")),
            _ => return Err(SqlError::new(SYNTAX_ERROR, format!("option \"{name}\" not recognized"))),
        }
    }
    Ok(options)
}

/// A text, a number or a word; `None` for DEFAULT.
fn value(cursor: &mut TokenCursor) -> Result<Option<String>, SqlError> {
    if cursor.eat_word("default") {
        return Ok(None);
    }
    let sign = if cursor.eat(&Token::Minus) { "-" } else { "" };
    match cursor.peek() {
        Some(Token::Number(number, _)) => {
            cursor.skip(1);
            Ok(Some(format!("{sign}{number}")))
        }
        _ if sign.is_empty() => cursor.string().map_or_else(|| cursor.identifier(), Ok).map(Some),
        _ => Err(cursor.error()),
    }
}

fn limit(text: &str) -> Result<Option<u32>, SqlError> {
    match text.parse::<i32>() {
        Ok(limit @ -1..) => Ok(u32::try_from(limit).ok()),
        Ok(limit) => Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("invalid connection limit: {limit}"))),
        Err(_) => Err(SqlError::new(SYNTAX_ERROR, "connection_limit requires an integer value")),
    }
}
