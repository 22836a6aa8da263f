//! Parses CREATE VIEW, and the options of views.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_proto::object::ViewOptions;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::compression_settings::{StorageParameter, boolean, definitions, invalid};
use super::create_table::column_names;
use crate::grammar::is_legacy;
use crate::ignored_clauses::{ignore, note_ignored};
use crate::leniency::SyntaxExtension;
use crate::name::{QualifiedName, placed};
use crate::parts::objects::{CreateObject, NewObject};
use crate::parts::table_changes::{OptionChange, TableAction, TableChange};
use crate::statement::Statement;
use crate::tokens::TokenCursor;
use crate::trees::{parse_query, recursive_query};

const INVOKER: &str = "security_invoker";
const BARRIER: &str = "security_barrier";
const CHECK_OPTION: &str = "check_option";

struct ViewModifiers {
    is_temporary: bool,
    is_recursive: bool,
    /// The options for SECURE and SQL SECURITY INVOKER in an old routine. Ignoring those would expose rows.
    options: Vec<StorageParameter>,
}

/// `CREATE [OR REPLACE] [TEMPORARY] [RECURSIVE] VIEW name [(columns)] [WITH (options)] AS query [WITH CHECK OPTION]`;
/// `None` for any other CREATE.
pub(crate) fn create_view(start: &TokenCursor) -> Result<Option<Statement>, SqlError> {
    let cursor = &mut TokenCursor::new(start.text, start.rest());
    cursor.skip(1);
    let replaces = cursor.eat_words(&["or", "replace"]) || cursor.eat_words(&["or", "alter"]);
    let Some(modifiers) = view_modifiers(cursor) else { return Ok(None) };
    let if_not_exists = cursor.eat_words(&["if", "not", "exists"]);
    let (schema, name) = cursor.qualified()?;
    let if_not_exists = if_not_exists || cursor.eat_words(&["if", "not", "exists"]);
    if if_not_exists {
        SyntaxExtension::OtherFeature.note();
    }
    let copies_grants = cursor.eat_words(&["copy", "grants"]);
    let columns = column_names(cursor)?;
    if modifiers.is_recursive && columns.is_empty() {
        return Err(cursor.error());
    }
    // A replaced view always keeps its grants.
    ignore(&[(copies_grants || cursor.eat_words(&["copy", "grants"]), "COPY GRANTS")]);
    let mut written = if cursor.eat_word("with") { option_list(cursor)? } else { Vec::new() };
    written.retain(|option| !is_legacy() || is_of_views(option));
    written.extend(modifiers.options);
    if cursor.eat_words(&["cluster", "by"]) {
        cursor.expect(&Token::LParen)?;
        cursor.up_to_close()?;
        note_ignored("CLUSTER BY");
    }
    cursor.expect_word("as")?;
    let (tokens, check_option) = split_check_option(cursor.rest());
    let mut query = parse_query(cursor.text, tokens)?;
    if modifiers.is_recursive {
        query = recursive_query(&name, &columns, Arc::unwrap_or_clone(query))?;
    }
    written.extend(check_option);
    let options = changed_options(&ViewOptions::default(), &assignments(written)?);
    let (name, kind) =
        (placed(QualifiedName { schema, name }, modifiers.is_temporary)?, NewObject::View { query, columns, options });
    Ok(Some(Statement::CreateObject(CreateObject { name, kind, replaces, if_not_exists }.into())))
}

/// Reads the words up to and with VIEW; `None` if the statement creates something else.
fn view_modifiers(cursor: &mut TokenCursor) -> Option<ViewModifiers> {
    let enabled = |name: &str| StorageParameter { namespace: None, name: name.to_owned(), value: None };
    let (mut options, mut is_temporary) = (Vec::new(), false);
    let (mut has_scope, mut has_algorithm, mut has_security) = (false, false, false);
    while !cursor.is_word("view") && !cursor.is_word("recursive") {
        if cursor.eat_word("temp") || cursor.eat_word("temporary") {
            if is_temporary {
                SyntaxExtension::ClauseOrder.note();
            }
            is_temporary = true;
        } else if cursor.eat_word("local") || cursor.eat_word("global") {
            has_scope = true;
        } else if is_legacy() && cursor.eat_word("secure") {
            options.push(enabled(BARRIER));
        } else if is_legacy() && cursor.eat_words(&["sql", "security", "invoker"]) {
            options.push(enabled(INVOKER));
        } else if cursor.eat_words(&["sql", "security", "definer"]) {
            has_security = true;
        } else if cursor.eat_word("algorithm") {
            cursor.expect(&Token::Eq).and_then(|()| cursor.identifier()).ok()?;
            has_algorithm = true;
        } else if is_legacy() && cursor.eat_word("definer") {
            cursor.expect(&Token::Eq).and_then(|()| cursor.identifier()).ok()?;
        } else if !(is_legacy() && ["transient", "volatile"].iter().any(|word| cursor.eat_word(word))) {
            return None;
        }
    }
    let is_recursive = cursor.eat_word("recursive");
    cursor.expect_word("view").ok()?;

    if has_algorithm || has_security {
        SyntaxExtension::IdleClause.note();
    }
    ignore(&[(has_algorithm, "ALGORITHM"), (has_security, "SQL SECURITY DEFINER")]);
    (is_temporary || !has_scope || is_legacy()).then_some(ViewModifiers { is_temporary, is_recursive, options })
}

fn is_of_views(option: &StorageParameter) -> bool {
    [INVOKER, BARRIER, CHECK_OPTION].contains(&option.name.as_str())
}

/// An ALTER TABLE that sets or resets an option of views; `None` for any other.
pub(crate) fn alter_as_table(start: &TokenCursor) -> Result<Option<Statement>, SqlError> {
    let cursor = &mut TokenCursor::new(start.text, start.rest());
    cursor.skip(2);
    let if_exists = cursor.eat_words(&["if", "exists"]);
    cursor.eat_word("only");
    let (schema, name) = cursor.qualified()?;
    if !changes_options(cursor)
        || !option_list(&mut TokenCursor::new(cursor.text, &cursor.rest()[1..]))?.iter().any(is_of_views)
    {
        return Ok(None);
    }
    let actions = vec![TableAction::ViewOptions(option_changes(cursor)?)];
    cursor.expect_end()?;
    let change = TableChange { table: QualifiedName { schema, name }, if_exists, actions, tag: "ALTER TABLE" };
    Ok(Some(Statement::AlterTable(change.into())))
}

/// Whether `SET (` or `RESET (` comes next.
pub(crate) fn changes_options(cursor: &TokenCursor) -> bool {
    let has_list = cursor.rest().get(1).is_some_and(|next| next.token == Token::LParen);
    has_list && (cursor.is_word("set") || cursor.is_word("reset"))
}

/// Reads any number of `SET (...)` and `RESET (...)`, with commas between them.
pub(crate) fn option_changes(cursor: &mut TokenCursor) -> Result<Vec<OptionChange>, SqlError> {
    let mut changes = Vec::new();
    loop {
        if cursor.eat_word("reset") {
            changes.extend(resets(option_list(cursor)?)?);
        } else {
            cursor.expect_word("set")?;
            changes.extend(assignments(option_list(cursor)?)?);
        }
        if !cursor.eat(&Token::Comma) {
            return Ok(changes);
        }
    }
}

/// The options after some changes. As in PostgreSQL, an option that is set again moves to the end.
pub fn changed_options(before: &ViewOptions, changes: &[OptionChange]) -> ViewOptions {
    let mut reloptions = before.reloptions.clone();
    for OptionChange { name, value } in changes {
        reloptions.retain(|option| option.split('=').next() != Some(name));
        reloptions.extend(value.iter().map(|value| format!("{name}={value}")));
    }
    let is_on = |name| value_of(&reloptions, name).is_some_and(|value| matches!(boolean(name, value), Ok(true)));
    ViewOptions { is_invoker: is_on(INVOKER), is_barrier: is_on(BARRIER), reloptions }
}

/// The check option as `information_schema.views` shows it.
pub fn check_option(reloptions: &[String]) -> String {
    value_of(reloptions, CHECK_OPTION).unwrap_or("none").to_uppercase()
}

pub fn has_check_option(options: &ViewOptions) -> bool {
    value_of(&options.reloptions, CHECK_OPTION).is_some()
}

fn value_of<'a>(reloptions: &'a [String], name: &str) -> Option<&'a str> {
    reloptions.iter().find_map(|option| option.strip_prefix(name)?.strip_prefix('='))
}

fn option_list(cursor: &mut TokenCursor) -> Result<Vec<StorageParameter>, SqlError> {
    cursor.expect(&Token::LParen)?;
    definitions(cursor)
}

fn assignments(written: Vec<StorageParameter>) -> Result<Vec<OptionChange>, SqlError> {
    let mut changes: Vec<OptionChange> = Vec::new();
    for StorageParameter { namespace, name, value } in written {
        if let Some(namespace) = namespace {
            return Err(invalid(format!("unrecognized parameter namespace \"{namespace}\"")));
        }
        if changes.iter().any(|earlier| earlier.name == name) {
            return Err(invalid(format!("parameter \"{name}\" specified more than once")));
        }
        let value = value.unwrap_or_else(|| "true".to_owned());
        check_value(&name, &value)?;
        changes.push(OptionChange { name, value: Some(value) });
    }
    Ok(changes)
}

fn check_value(name: &str, value: &str) -> Result<(), SqlError> {
    match name {
        INVOKER | BARRIER if value == value.trim() && boolean(name, value).is_ok() => Ok(()),
        INVOKER | BARRIER => Err(invalid(format!("invalid value for boolean option \"{name}\": {value}"))),
        CHECK_OPTION if matches!(value.to_ascii_lowercase().as_str(), "local" | "cascaded") => Ok(()),
        CHECK_OPTION => {
            Err(invalid(format!("invalid value for enum option \"{name}\": {value}"))
                .with_hint("Write local or cascaded."))
        }
        _ => Err(invalid(format!("unrecognized parameter \"{name}\""))),
    }
}

/// PostgreSQL ignores unknown names in RESET.
fn resets(written: Vec<StorageParameter>) -> Result<Vec<OptionChange>, SqlError> {
    if written.iter().any(|option| option.value.is_some()) {
        return Err(SqlError::new(SYNTAX_ERROR, "RESET must not include values for parameters"));
    }
    let plain = written.into_iter().filter(|option| option.namespace.is_none());
    Ok(plain.map(|option| OptionChange { name: option.name, value: None }).collect())
}

/// The tokens before a final `WITH [LOCAL | CASCADED] CHECK OPTION`, and that clause as an option.
fn split_check_option(tokens: &[TokenWithSpan]) -> (&[TokenWithSpan], Option<StorageParameter>) {
    let clauses: [(&[&str], &str); 3] = [
        (&["with", "check", "option"], "cascaded"),
        (&["with", "cascaded", "check", "option"], "cascaded"),
        (&["with", "local", "check", "option"], "local"),
    ];
    for (words, value) in clauses {
        let (query, end) = tokens.split_at(tokens.len().saturating_sub(words.len()));
        if TokenCursor::new("", end).eat_words(words) {
            let option =
                StorageParameter { namespace: None, name: CHECK_OPTION.to_owned(), value: Some(value.to_owned()) };
            return (query, Some(option));
        }
    }
    (tokens, None)
}
