//! VACUUM, ANALYZE, CLUSTER and REINDEX. Shards sort and compact their segments by themselves, so the options of these
//! statements have no effect, except for CONCURRENTLY and `SKIP_LOCKED`.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use sqlparser::ast;
use sqlparser::tokenizer::Token;

use super::create_table::column_names;
use crate::ignored_clauses::ignore;
use crate::leniency::SyntaxExtension;
use crate::name::QualifiedName;
use crate::statement::{ReindexStatement, ReindexTarget, Statement};
use crate::tokens::TokenCursor;
use crate::trees::columns_query;

/// `{VACUUM | ANALYZE} [(options) | FULL FREEZE VERBOSE ANALYZE] [table [(columns)], ...]`
pub(crate) fn vacuum(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    let tag = if cursor.is_word("vacuum") { "VACUUM" } else { "ANALYZE" };
    cursor.skip(1);
    let mut waits = true;
    if cursor.eat(&Token::LParen) {
        let tokens = cursor.up_to_close()?;
        waits = !has_option(&mut TokenCursor::new(cursor.text, tokens), "skip_locked");

        let mut options = TokenCursor::new(cursor.text, tokens);
        options.eat_word("analyze");
        options.eat_word("skip_locked");
        ignore(&[(!options.is_end(), "an option of VACUUM or ANALYZE")]);
    }
    ignore(&["FULL", "FREEZE", "VERBOSE"].map(|option| (cursor.eat_word(option), option)));
    let has_analyze = cursor.eat_word("analyze") || cursor.eat_word("analyse");
    if has_analyze && tag == "ANALYZE" {
        SyntaxExtension::ClauseOrder.note();
    }
    let mut queries = Vec::new();
    while !cursor.is_end() && (queries.is_empty() || cursor.eat(&Token::Comma)) {
        queries.push(query_of_table(cursor)?);
    }
    cursor.expect_end()?;
    Ok(Statement::Vacuum { tag, queries, waits })
}

/// `CLUSTER [VERBOSE] [table [USING index]]`
pub(crate) fn cluster(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    cursor.eat_word("verbose");
    let queries = if cursor.is_end() { Vec::new() } else { vec![query_of_table(cursor)?] };
    if cursor.eat_word("using") {
        cursor.identifier()?;
    }
    cursor.expect_end().map(|()| Statement::Vacuum { tag: "CLUSTER", queries, waits: true })
}

/// `REINDEX [(options)] {TABLE | INDEX | SCHEMA | DATABASE | SYSTEM} [CONCURRENTLY] name`
pub(crate) fn reindex(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    let options = if cursor.eat(&Token::LParen) { cursor.up_to_close()? } else { &[] };
    let has_concurrent_option = has_option(&mut TokenCursor::new(cursor.text, options), "concurrently");

    let kind = ["table", "index", "schema", "database", "system"].into_iter().find(|kind| cursor.eat_word(kind));
    let kind = kind.ok_or_else(|| cursor.error())?;
    let is_concurrent = cursor.eat_word("concurrently") || has_concurrent_option;

    let target = match kind {
        "table" => {
            let (name, query) = query_of_table(cursor)?;
            ReindexTarget::Table(name, query)
        }
        "index" => {
            let (schema, name) = cursor.qualified()?;
            ReindexTarget::Index(QualifiedName { schema, name })
        }
        "schema" => ReindexTarget::Schema(cursor.identifier()?),
        "database" => ReindexTarget::Database(database_name(cursor)?),
        _ => ReindexTarget::System(database_name(cursor)?),
    };
    cursor.expect_end()?;
    Ok(Statement::Reindex(Box::new(ReindexStatement { target, is_concurrent })))
}

/// Whether a list of options turns one on.
fn has_option(options: &mut TokenCursor, name: &str) -> bool {
    while !options.is_end() {
        if options.eat_word(name) {
            let is_zero = matches!(options.peek(), Some(Token::Number(digits, _)) if digits == "0");
            return !(is_zero || options.is_word("false") || options.is_word("off"));
        }
        options.skip(1);
    }
    false
}

/// The clients of PostgreSQL 16 and later may leave the name out.
fn database_name(cursor: &mut TokenCursor) -> Result<Option<String>, SqlError> {
    if cursor.is_end() {
        return Ok(None);
    }
    cursor.identifier().map(Some)
}

/// Reads a table with its columns, and returns a query that names them.
fn query_of_table(cursor: &mut TokenCursor) -> Result<(QualifiedName, Arc<ast::Query>), SqlError> {
    let (schema, name) = cursor.qualified()?;
    let table = QualifiedName { schema, name };
    let query = columns_query(&table, &column_names(cursor)?)?;
    Ok((table, query))
}
