//! Parses CREATE TYPE, COMMENT, and ALTER of views, sequences, types and indexes.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{INVALID_NAME, SYNTAX_ERROR, UNIQUE_VIOLATION};
use sqlparser::tokenizer::Token;

use super::composites::{attribute_changes, attributes};
use super::domains::domain_change;
use super::sequences::sequence_change;
use super::tuning::{skips_options, tuning_action};
use super::views::{changes_options, option_changes};
use crate::ignored_clauses::note_ignored;
use crate::name::QualifiedName;
use crate::parts::objects::{AlterObject, CommentTarget, CreateObject, NewObject, ObjectChange, SchemaObjectKind};
use crate::parts::roles::RoleSpec;
use crate::statement::Statement;
use crate::tokens::TokenCursor;

/// `CREATE TYPE name AS ENUM ('label', ...)` and `CREATE TYPE name AS (attribute type, ...)`
pub(crate) fn create_type(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(2);
    let name = qualified(cursor)?;
    let is_defined = cursor.eat_word("as");
    if is_defined && cursor.peek() == Some(&Token::LParen) {
        let kind = attributes(cursor)?;
        return Ok(Statement::CreateObject(CreateObject { name, kind, replaces: false, if_not_exists: false }.into()));
    }
    if !is_defined || !cursor.eat_word("enum") {
        return Err(SqlError::unsupported("CREATE TYPE is supported only for enum and composite types"));
    }
    cursor.expect(&Token::LParen)?;
    let mut labels = Vec::new();
    while !cursor.eat(&Token::RParen) {
        if !labels.is_empty() {
            cursor.expect(&Token::Comma)?;
        }
        let label = label(cursor)?;
        if labels.contains(&label) {
            return Err(SqlError::new(UNIQUE_VIOLATION, format!("enum label \"{label}\" is given twice")));
        }
        labels.push(label);
    }
    cursor.expect_end()?;
    Ok(Statement::CreateObject(
        CreateObject { name, kind: NewObject::Enum(labels), replaces: false, if_not_exists: false }.into(),
    ))
}

/// Whether an ALTER only changes the owner of its object.
pub(crate) fn changes_owner(cursor: &TokenCursor) -> bool {
    (3..8).any(|place| cursor.is_word_at(place, "owner") && cursor.is_word_at(place + 1, "to"))
}

pub(crate) fn alter_object(cursor: &mut TokenCursor, kind: SchemaObjectKind) -> Result<Statement, SqlError> {
    cursor.skip(2);
    let if_exists = cursor.eat_words(&["if", "exists"]);
    let name = qualified(cursor)?;
    let change = match kind {
        _ if cursor.eat_words(&["rename", "to"]) => ObjectChange::Rename(cursor.identifier()?),
        SchemaObjectKind::Index if skips_options(cursor)? || tuning_action(cursor)?.is_some() => ObjectChange::Tune,
        SchemaObjectKind::View if changes_options(cursor) => ObjectChange::ViewOptions(option_changes(cursor)?),
        SchemaObjectKind::View if cursor.eat_word("rename") => {
            cursor.eat_word("column");
            let from = cursor.identifier()?;
            cursor.expect_word("to")?;
            ObjectChange::RenameColumn { from, to: cursor.identifier()? }
        }
        SchemaObjectKind::View if cursor.is_word("alter") => {
            return Err(SqlError::unsupported("defaults of a view's columns are not supported"));
        }
        SchemaObjectKind::Sequence | SchemaObjectKind::View if cursor.eat_words(&["set", "schema"]) => {
            ObjectChange::Move(cursor.identifier()?)
        }
        SchemaObjectKind::Sequence => ObjectChange::Sequence(sequence_change(cursor)?),
        SchemaObjectKind::Type | SchemaObjectKind::Domain | SchemaObjectKind::Collation
            if cursor.eat_words(&["owner", "to"]) =>
        {
            ObjectChange::Own(RoleSpec::Name(cursor.identifier()?))
        }
        SchemaObjectKind::Type if cursor.eat_words(&["rename", "value"]) => {
            let from = label(cursor)?;
            cursor.expect_word("to")?;
            ObjectChange::RenameLabel { from, to: label(cursor)? }
        }
        SchemaObjectKind::Type if cursor.eat_words(&["add", "value"]) => add_label(cursor)?,
        SchemaObjectKind::Type | SchemaObjectKind::Domain | SchemaObjectKind::Collation
            if cursor.eat_words(&["set", "schema"]) =>
        {
            ObjectChange::Move(cursor.identifier()?)
        }
        SchemaObjectKind::Type if cursor.is_word_at(1, "attribute") => attribute_changes(cursor)?,
        SchemaObjectKind::Domain => domain_change(cursor)?,
        _ => {
            return Err(SqlError::unsupported(format!(
                "this form of ALTER {} is not supported",
                kind.word().to_uppercase()
            )));
        }
    };
    cursor.expect_end()?;
    Ok(Statement::AlterObject(AlterObject { kind, name, if_exists, change }.into()))
}

fn add_label(cursor: &mut TokenCursor) -> Result<ObjectChange, SqlError> {
    let if_not_exists = cursor.eat_words(&["if", "not", "exists"]);
    let new = label(cursor)?;
    let is_after = cursor.eat_word("after");
    let beside = if is_after || cursor.eat_word("before") { Some((label(cursor)?, is_after)) } else { None };
    Ok(ObjectChange::AddLabel { label: new, if_not_exists, beside })
}

/// `COMMENT ON kind name IS {'text' | NULL}`
pub(crate) fn comment_on(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    cursor.expect_word("on")?;
    let is_materialized = cursor.is_word_at(1, "view") && cursor.eat_word("materialized");
    let on = match cursor.any_word()?.as_str() {
        "table" => CommentTarget::Table(qualified(cursor)?),
        "view" if is_materialized => CommentTarget::Materialized(qualified(cursor)?),
        "database" => CommentTarget::Database(cursor.identifier()?),
        "column" => {
            let unqualified = || SqlError::new(SYNTAX_ERROR, "column name must be qualified");
            let (table, column) = super::sequences::owner_of(cursor).ok().flatten().ok_or_else(unqualified)?;
            CommentTarget::Column(table, column)
        }
        "policy" => {
            let name = cursor.identifier()?;
            cursor.expect_word("on")?;
            CommentTarget::Policy(qualified(cursor)?, name)
        }
        "constraint" => {
            let name = cursor.identifier()?;
            cursor.expect_word("on")?;
            CommentTarget::Constraint(qualified(cursor)?, name)
        }
        // pg_dump repeats the comment that the built-in extension has.
        "extension" => {
            cursor.identifier()?;
            comment_text(cursor)?;
            note_ignored("COMMENT ON EXTENSION");
            return Ok(Statement::Nothing { tag: "COMMENT" });
        }
        word => {
            let unsupported = || SqlError::unsupported(format!("COMMENT ON {} is not supported", word.to_uppercase()));
            CommentTarget::Object(SchemaObjectKind::parse(word).ok_or_else(unsupported)?, qualified(cursor)?)
        }
    };
    Ok(Statement::Comment { on, text: comment_text(cursor)? })
}

fn comment_text(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    cursor.expect_word("is")?;
    let text = if cursor.eat_word("null") { String::new() } else { cursor.string().ok_or_else(|| cursor.error())? };
    cursor.expect_end().map(|()| text)
}

pub(crate) fn qualified(cursor: &mut TokenCursor) -> Result<QualifiedName, SqlError> {
    cursor.qualified().map(|(schema, name)| QualifiedName { schema, name })
}

fn label(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    /// PostgreSQL's limit for names.
    const BYTES_MAX: usize = 63;
    let label = cursor.string().ok_or_else(|| cursor.error())?;
    if label.len() > BYTES_MAX {
        return Err(SqlError::new(INVALID_NAME, format!("invalid enum label \"{label}\"")));
    }
    Ok(label)
}
