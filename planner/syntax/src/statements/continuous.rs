//! Parses the statements about materialized views, of which continuous aggregates are one kind.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, SYNTAX_ERROR};
use sqlparser::ast;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::compression_settings::{StorageParameter, alter_table, boolean, compression_options, definitions};
use super::create_table::{column_names, without_data};
use super::definitions::qualified;
use super::hypertable::chunk_interval;
use crate::ignored_clauses::{ignore, note_ignored};
pub use crate::parts::continuous::{AggregateChange, ContinuousStatement, NewAggregate, RefreshCall};
use crate::parts::tables::{CreateTableAs, OnCommit};
use crate::statement::Statement;
use crate::tokens::TokenCursor;
use crate::trees::parse_query;

/// How a refresh is cut into transactions.
#[derive(Clone, Copy, Debug)]
pub struct RefreshBatching {
    /// Buckets in each batch, at least one.
    pub buckets: u32,
    /// Batches after which the refresh ends, and leaves the other buckets stale.
    pub count_max: u32,
    pub is_newest_first: bool,
}

/// pg_dump writes an aggregate as CREATE VIEW, and quotes the names of its options.
pub(crate) fn is_about_aggregate(cursor: &TokenCursor) -> bool {
    let is_mark =
        |token: &TokenWithSpan| matches!(&token.token, Token::Word(word) if word.value == "timescaledb.continuous");
    cursor.is_word_at(1, "materialized") || cursor.is_word_at(1, "view") && cursor.rest().iter().any(is_mark)
}

/// Reads CREATE, ALTER, DROP or REFRESH MATERIALIZED VIEW. `verb` is the first word.
pub(crate) fn materialized_view(cursor: &mut TokenCursor, verb: &str) -> Result<Statement, SqlError> {
    cursor.skip(1);
    cursor.eat_word("materialized");
    cursor.expect_word("view")?;
    let statement = match verb {
        "create" => return create(cursor),
        "alter" => alter(cursor)?,
        "drop" => drop_views(cursor)?,
        _ => return refresh(cursor),
    };
    Ok(Statement::Continuous(statement.into()))
}

/// A refresh never keeps readers waiting, so CONCURRENTLY changes nothing.
fn refresh(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    let is_concurrent = cursor.eat_word("concurrently");
    let name = qualified(cursor)?;
    let has_rows = cursor.eat_words(&["with", "data"]) || !cursor.eat_words(&["with", "no", "data"]);
    if is_concurrent && !has_rows {
        return Err(SqlError::new(SYNTAX_ERROR, "CONCURRENTLY and WITH NO DATA options cannot be used together"));
    }
    cursor.expect_end().map(|()| Statement::RefreshMaterialized { name, has_rows })
}

/// Reads `[TABLESPACE name] AS query [WITH [NO] DATA]`. Also returns whether the view gets rows.
fn defining_query(cursor: &mut TokenCursor) -> Result<(Arc<ast::Query>, bool), SqlError> {
    if cursor.eat_word("tablespace") {
        note_ignored("TABLESPACE");
        cursor.identifier()?;
    }
    cursor.expect_word("as")?;
    let (tokens, has_rows) = without_data(cursor.rest());
    Ok((parse_query(cursor.text, tokens)?, has_rows))
}

fn create(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    let if_not_exists = cursor.eat_words(&["if", "not", "exists"]);
    let name = qualified(cursor)?;
    let columns = column_names(cursor)?;
    let mut options = if cursor.eat_word("with") { options(cursor)? } else { Vec::new() };
    if take_flag(&mut options, "continuous")? != Some(true) {
        if let Some(option) = options.iter().find(|option| !option.tunes_heap()) {
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("unrecognized parameter \"{}\"", option.name))
                .with_hint("Add timescaledb.continuous to create a continuous aggregate."));
        }
        ignore(&[(!options.is_empty(), "a storage parameter")]);
        let ((query, has_rows), on_commit) = (defining_query(cursor)?, OnCommit::default());
        let create = CreateTableAs { table: name, columns, query, has_rows, on_commit, if_not_exists };
        return Ok(Statement::CreateMaterialized(create.into()));
    }
    let is_real_time = take_flag(&mut options, "materialized_only")? == Some(false);
    let materialization = take(&mut options, "materialization").and_then(|option| option.value);
    let width = take(&mut options, "chunk_interval").map(|option| option.value.unwrap_or_default());
    let chunk_interval = width.as_deref().map(chunk_interval).transpose()?;
    // Segments need no indexes, and only final values are stored.
    take_flag(&mut options, "create_group_indexes")?;
    take_flag(&mut options, "finalized")?;
    if !options.is_empty() {
        compression_options(options, false)?;
        return Err(SqlError::unsupported("cannot enable compression while creating a continuous aggregate")
            .with_hint("Use ALTER MATERIALIZED VIEW to enable compression."));
    }
    let (query, has_rows) = defining_query(cursor)?;
    let has_rows = has_rows && materialization.is_none();
    let new =
        NewAggregate { name, columns, query, materialization, chunk_interval, is_real_time, has_rows, if_not_exists };
    Ok(Statement::Continuous(ContinuousStatement::Create(new).into()))
}

fn alter(cursor: &mut TokenCursor) -> Result<ContinuousStatement, SqlError> {
    let mut from_name = cursor.clone();
    let if_exists = cursor.eat_words(&["if", "exists"]);
    let name = qualified(cursor)?;
    let has_list = cursor.rest().get(1).is_some_and(|next| next.token == Token::LParen);
    let change = if has_list && cursor.eat_word("set") {
        changed_options(cursor)?
    } else if has_list && cursor.eat_word("reset") {
        let compression = Some(compression_options(options(cursor)?, true)?);
        cursor.expect_end().map(|()| AggregateChange::Options { is_real_time: None, compression })?
    } else {
        actions(&mut from_name)?
    };
    Ok(ContinuousStatement::Alter { name, if_exists, change })
}

fn changed_options(cursor: &mut TokenCursor) -> Result<AggregateChange, SqlError> {
    let mut options = options(cursor)?;
    cursor.expect_end()?;
    for fixed in ["continuous", "create_group_indexes", "finalized"] {
        if take_flag(&mut options, fixed)?.is_some() {
            return Err(SqlError::unsupported(format!("cannot alter {fixed} option for continuous aggregates")));
        }
    }
    let is_real_time = take_flag(&mut options, "materialized_only")?.map(|only| !only);
    let compression = (!options.is_empty()).then(|| compression_options(options, false)).transpose()?;
    Ok(AggregateChange::Options { is_real_time, compression })
}

/// Reads the actions as those of ALTER TABLE, which have the same syntax.
fn actions(from_name: &mut TokenCursor) -> Result<AggregateChange, SqlError> {
    match alter_table(from_name)? {
        Statement::AlterTable(change) => Ok(AggregateChange::Actions(change.actions.clone())),
        _ => Err(SqlError::unsupported("this form of ALTER MATERIALIZED VIEW is not supported")),
    }
}

fn drop_views(cursor: &mut TokenCursor) -> Result<ContinuousStatement, SqlError> {
    let if_exists = cursor.eat_words(&["if", "exists"]);
    let mut names = vec![qualified(cursor)?];
    while cursor.eat(&Token::Comma) {
        names.push(qualified(cursor)?);
    }
    let cascade = !cursor.eat_word("restrict") && cursor.eat_word("cascade");
    cursor.expect_end()?;
    Ok(ContinuousStatement::Drop { names, if_exists, cascade })
}

fn options(cursor: &mut TokenCursor) -> Result<Vec<StorageParameter>, SqlError> {
    cursor.expect(&Token::LParen)?;
    definitions(cursor)
}

fn take_flag(options: &mut Vec<StorageParameter>, name: &str) -> Result<Option<bool>, SqlError> {
    take(options, name).map(|option| boolean(name, option.value.as_deref().unwrap_or("true"))).transpose()
}

fn take(options: &mut Vec<StorageParameter>, name: &str) -> Option<StorageParameter> {
    let place = options.iter().position(|option| match option.namespace.as_deref() {
        Some(namespace) => matches!(namespace, "timescaledb" | "tsdb") && option.name == name,
        None => option.name.strip_prefix("timescaledb.") == Some(name),
    });
    place.map(|place| options.remove(place))
}
