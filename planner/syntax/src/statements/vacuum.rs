//! VACUUM, ANALYZE, CLUSTER and REINDEX. Shards sort and compact their segments by themselves, so these statements have
//! no options.

use meridian_planner_base::error::SqlError;
use sqlparser::tokenizer::Token;

use crate::name::Name;
use crate::statement::Statement;
use crate::tokens::{Cursor, slice};

/// `{VACUUM | ANALYZE} [(options) | FULL FREEZE VERBOSE ANALYZE] [table [(columns)], ...]`
pub(crate) fn vacuum(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let tag = if cursor.is_word("vacuum") { "VACUUM" } else { "ANALYZE" };
    cursor.skip(1);
    if cursor.eat(&Token::LParen) {
        cursor.up_to_close()?;
    }
    for option in ["full", "freeze", "verbose", "analyze", "analyse"] {
        let _ = cursor.eat_word(option);
    }
    let mut queries = Vec::new();
    while !cursor.is_end() && (queries.is_empty() || cursor.eat(&Token::Comma)) {
        queries.push(query_of_table(cursor)?);
    }
    cursor.expect_end()?;
    Ok(Statement::Vacuum { tag, queries })
}

/// `CLUSTER [VERBOSE] [table [USING index]]`
pub(crate) fn cluster(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    cursor.eat_word("verbose");
    let queries = if cursor.is_end() { Vec::new() } else { vec![query_of_table(cursor)?] };
    if cursor.eat_word("using") {
        cursor.identifier()?;
    }
    cursor.expect_end().map(|()| Statement::Vacuum { tag: "CLUSTER", queries })
}

/// `REINDEX [(options)] {TABLE | INDEX | SCHEMA | DATABASE} [CONCURRENTLY] name`
pub(crate) fn reindex(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    if cursor.eat(&Token::LParen) {
        cursor.up_to_close()?;
    }
    let kind = ["table", "index", "schema", "database"].into_iter().find(|kind| cursor.eat_word(kind));
    let is_table = kind.ok_or_else(|| cursor.error())? == "table";
    cursor.eat_word("concurrently");
    let queries = Vec::from_iter(is_table.then_some(query_of_table(cursor)?));
    cursor.expect_end().map(|()| Statement::Vacuum { tag: "REINDEX", queries })
}

/// Reads a table with its columns, and returns a query that names them.
fn query_of_table(cursor: &mut Cursor) -> Result<(Name, String), SqlError> {
    let before = cursor.rest();
    let (schema, name) = cursor.qualified()?;
    let table = slice(cursor.text, &before[0], &before[before.len() - cursor.rest().len() - 1]);
    let columns = if cursor.eat(&Token::LParen) { cursor.up_to_close()? } else { &[] };
    let columns = columns.first().zip(columns.last()).map_or("1", |(first, last)| slice(cursor.text, first, last));
    Ok((Name { schema, name }, format!("SELECT {columns} FROM {table}")))
}
