//! Parses CREATE COLLATION.

use meridian_planner_base::error::SqlError;
use meridian_planner_base::settings::parse_bool;
use meridian_proto::collation::Locale;
use meridian_proto::sqlstate::{INVALID_OBJECT_DEFINITION, SYNTAX_ERROR};
use sqlparser::tokenizer::Token;

use super::compression_settings::{StorageParameter, definitions};
use super::definitions::qualified;
use crate::name::QualifiedName;
use crate::parts::objects::{CollationSource, CreateObject, NewObject};
use crate::statement::Statement;
use crate::tokens::TokenCursor;

const OPTIONS: [&str; 7] = ["from", "locale", "lc_collate", "lc_ctype", "provider", "deterministic", "version"];

/// `CREATE COLLATION [IF NOT EXISTS] name {FROM other | (option = value, ...)}`
pub(crate) fn create_collation(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(2);
    let if_not_exists = cursor.eat_words(&["if", "not", "exists"]);
    let name = qualified(cursor)?;
    let source = if cursor.eat_word("from") {
        CollationSource::Copy(qualified(cursor)?)
    } else {
        cursor.expect(&Token::LParen)?;
        source_of(&definitions(cursor)?)?
    };
    cursor.expect_end()?;

    let kind = NewObject::Collation(source);
    Ok(Statement::CreateObject(CreateObject { name, kind, replaces: false, if_not_exists }.into()))
}

fn source_of(options: &[StorageParameter]) -> Result<CollationSource, SqlError> {
    check_names(options)?;
    let value = |name: &str| {
        let option = options.iter().find(|option| option.name == name)?;
        Some(option.value.as_deref().unwrap_or("true"))
    };
    if let Some(other) = value("from") {
        return Ok(CollationSource::Copy(QualifiedName { schema: None, name: other.to_owned() }));
    }

    match value("deterministic").map(parse_bool) {
        Some(None) => return Err(SqlError::new(SYNTAX_ERROR, "deterministic requires a Boolean value")),
        Some(Some(false)) => {
            return Err(SqlError::unsupported("nondeterministic collations are not supported")
                .with_hint("To compare strings in any case, use lower() or ILIKE."));
        }
        _ => {}
    }

    let required = |name: &str| {
        let missing = || SqlError::new(INVALID_OBJECT_DEFINITION, format!("parameter \"{name}\" must be specified"));
        value("locale").or_else(|| value(name)).ok_or_else(missing)
    };
    Ok(CollationSource::Locale(match value("provider").unwrap_or("libc").to_ascii_lowercase().as_str() {
        "icu" => Locale::of_icu(required("locale")?),
        "libc" => {
            Locale { collate: required("lc_collate")?.to_owned(), ctype: required("lc_ctype")?.to_owned(), icu: None }
        }
        other => {
            return Err(SqlError::new(INVALID_OBJECT_DEFINITION, format!("unrecognized collation provider: {other}")));
        }
    }))
}

fn check_names(options: &[StorageParameter]) -> Result<(), SqlError> {
    if let Some(other) = options.iter().find(|option| !OPTIONS.contains(&option.name.as_str())) {
        return Err(SqlError::new(SYNTAX_ERROR, format!("collation attribute \"{}\" not recognized", other.name)));
    }

    let count = |name: &str| options.iter().filter(|option| option.name == name).count();
    let is_redundant = OPTIONS.iter().any(|name| count(name) > 1)
        || (count("from") > 0 && options.len() > 1)
        || (count("locale") > 0 && count("lc_collate") + count("lc_ctype") > 0);
    if is_redundant { Err(SqlError::new(SYNTAX_ERROR, "conflicting or redundant options")) } else { Ok(()) }
}
