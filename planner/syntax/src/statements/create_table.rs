//! Parses CREATE TABLE in all its forms. sqlparser reads the columns and the query; the clauses around them are read
//! here.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::INVALID_TABLE_DEFINITION;
use sqlparser::ast;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::columns::create_table;
use super::execute::parse_execute;
use super::table_options;
use crate::ignored_clauses::{ignore, note_ignored};
use crate::name::{QualifiedName, TEMPORARY};
use crate::parts::tables::{CreateTable, CreateTableAs, LikeClause, OnCommit};
use crate::statement::Statement;
use crate::tokens::TokenCursor;
use crate::trees::{parse_query, parse_sql};

pub(crate) fn parse_create_table(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    let (text, (all, has_rows)) = (cursor.text, without_data(cursor.rest()));
    let mut cursor = TokenCursor::new(text, &all[1..]);
    ignore(&[(cursor.is_word("global"), "GLOBAL"), (cursor.is_word("unlogged"), "UNLOGGED")]);
    let _ = cursor.eat_word("global") || cursor.eat_word("local") || cursor.eat_word("unlogged");
    let is_temporary = cursor.eat_word("temporary") || cursor.eat_word("temp");
    let from_table = cursor.rest();
    cursor.expect_word("table")?;
    let if_not_exists = cursor.eat_words(&["if", "not", "exists"]);
    let (schema, name) = cursor.qualified()?;
    let table = placed(QualifiedName { schema, name }, is_temporary)?;
    let head = &from_table[..from_table.len() - cursor.rest().len()];
    let from_list = cursor.rest();
    let inside = if cursor.eat(&Token::LParen) { cursor.up_to_close()? } else { &[] };
    let mut list = from_list[..from_list.len() - cursor.rest().len()].to_vec();
    ignore(&[(cursor.eat_words(&["using", "heap"]), "USING heap")]);
    // No table has OIDs.
    cursor.eat_words(&["without", "oids"]);
    let options = table_options::read(&mut cursor)?;
    let (mut elements, on_commit) = (TokenCursor::new(text, inside), on_commit(&mut cursor, &table)?);
    // Data nodes place their files themselves.
    if cursor.eat_word("tablespace") {
        note_ignored("TABLESPACE");
        cursor.identifier()?;
    }
    if options.is_empty() && cursor.eat_word("as") {
        let columns = column_names(&mut elements)?;
        let create = CreateTableAs { table, columns, query: (), has_rows, on_commit, if_not_exists };
        if cursor.eat_word("execute") {
            return parse_execute(&mut cursor, Some(create));
        }
        return Ok(Statement::CreateTableAs(create.with_query(parse_query(text, cursor.rest())?).into()));
    }
    ignore(&[(!has_rows, "WITH NO DATA without a query")]);
    let like = like(&mut elements)?;
    if like.is_some() {
        list.drain(1..=inside.len() - elements.rest().len());
    }
    match parse_sql(text, &[&all[..1], head, &list, cursor.rest()].concat())? {
        ast::Statement::CreateTable(create) if create.query.is_none() => {
            Ok(Statement::CreateTable(CreateTable { table, like, on_commit, options, ..create_table(&create)? }.into()))
        }
        _ => Err(SqlError::unsupported("this form of CREATE TABLE AS is not supported")),
    }
}

/// The name of a new relation. A temporary one lies in the schema `pg_temp`.
pub(crate) fn placed(name: QualifiedName, is_temporary: bool) -> Result<QualifiedName, SqlError> {
    match name.schema.as_deref() {
        _ if !is_temporary => Ok(name),
        None | Some(TEMPORARY) => Ok(QualifiedName { schema: Some(TEMPORARY.to_owned()), ..name }),
        Some(_) => {
            Err(SqlError::new(INVALID_TABLE_DEFINITION, "cannot create temporary relation in non-temporary schema"))
        }
    }
}

fn on_commit(cursor: &mut TokenCursor, table: &QualifiedName) -> Result<OnCommit, SqlError> {
    if !cursor.eat_words(&["on", "commit"]) {
        return Ok(OnCommit::default());
    }
    if table.schema.as_deref() != Some(TEMPORARY) {
        return Err(SqlError::new(INVALID_TABLE_DEFINITION, "ON COMMIT can only be used on temporary tables"));
    }
    let forms: [(&[&str], _); 3] = [
        (&["drop"], OnCommit::Drop),
        (&["delete", "rows"], OnCommit::DeleteRows),
        (&["preserve", "rows"], OnCommit::PreserveRows),
    ];
    let found = forms.into_iter().find(|(words, _)| cursor.eat_words(words));
    found.map(|(_, action)| action).ok_or_else(|| cursor.error())
}

pub(crate) fn column_names(cursor: &mut TokenCursor) -> Result<Vec<String>, SqlError> {
    let mut names = Vec::new();
    while !cursor.is_end() {
        if !names.is_empty() {
            cursor.expect(&Token::Comma)?;
        }
        names.push(cursor.identifier()?);
    }
    Ok(names)
}

fn like(cursor: &mut TokenCursor) -> Result<Option<LikeClause>, SqlError> {
    const OPTIONS: [&str; 10] = [
        "all",
        "comments",
        "compression",
        "constraints",
        "defaults",
        "generated",
        "identity",
        "indexes",
        "statistics",
        "storage",
    ];
    if !cursor.eat_word("like") {
        return Ok(None);
    }
    let (schema, name) = cursor.qualified()?;
    let mut options = Vec::new();
    while !cursor.is_end() && !cursor.eat(&Token::Comma) {
        let is_included = cursor.eat_word("including");
        if !(is_included || cursor.eat_word("excluding")) || !OPTIONS.iter().any(|option| cursor.is_word(option)) {
            return Err(cursor.error());
        }
        options.push((cursor.identifier()?, is_included));
    }
    Ok(Some(LikeClause { table: QualifiedName { schema, name }, options }))
}

/// Removes WITH [NO] DATA from the end. Also returns whether the new table gets rows.
pub(crate) fn without_data(tokens: &[TokenWithSpan]) -> (&[TokenWithSpan], bool) {
    let ends = |words: &[&str]| {
        let tail = tokens.len().checked_sub(words.len()).map(|start| &tokens[start..]);
        let is_word = |(token, word): (&TokenWithSpan, &&str)| matches!(&token.token, Token::Word(found) if found.value.eq_ignore_ascii_case(word));
        tail.is_some_and(|tail| tail.iter().zip(words).all(is_word))
    };
    if ends(&["with", "no", "data"]) {
        return (&tokens[..tokens.len() - 3], false);
    }
    if ends(&["with", "data"]) { (&tokens[..tokens.len() - 2], true) } else { (tokens, true) }
}
