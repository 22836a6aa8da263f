//! Parses CREATE TABLE in all its forms.

use meridian_planner_base::error::SqlError;
use meridian_proto::continuous::INTERNAL;
use meridian_proto::sqlstate::INVALID_TABLE_DEFINITION;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::columns::{new_column, user_type};
use super::execute::parse_execute;
use super::foreign_table_clauses::skip_foreign_clauses;
use super::table_options;
use super::written_constraints::{begins_constraint, constraint_name, table_constraint};
use crate::ignored_clauses::{ignore, note_ignored};
use crate::leniency::SyntaxExtension;
use crate::name::{QualifiedName, TEMPORARY, placed};
use crate::parser::{Parser, TextOrigin, read, read_all};
use crate::parts::tables::{CreateTable, CreateTableAs, LikeClause, OnCommit};
use crate::statement::Statement;
use crate::tokens::TokenCursor;
use crate::trees::parse_query;
use crate::unbuilt::{INHERITANCE, INSTEAD_OF_DUMP, PARTITIONING, unbuilt};

pub(crate) fn parse_create_table(start: &TokenCursor) -> Result<Statement, SqlError> {
    let (tokens, has_rows) = without_data(start.rest());
    let mut cursor = TokenCursor::new(start.text, &tokens[1..]);
    let is_temporary = persistence(&mut cursor)?;
    let if_not_exists = cursor.eat_words(&["if", "not", "exists"]);
    let (schema, name) = cursor.qualified()?;
    let table = placed(QualifiedName { schema, name }, is_temporary)?;
    read(&mut cursor, Parser::skip_cluster)?;

    // Only the words after the list tell whether it has definitions or mere names.
    let mut list = cursor.clone();
    if cursor.eat(&Token::LParen) {
        cursor.up_to_close()?;
    }
    reject_unbuilt_forms(&mut cursor, &table)?;

    ignore(&[(cursor.eat_words(&["using", "heap"]), "USING heap")]);
    // No table has OIDs.
    cursor.eat_words(&["without", "oids"]);
    let options =
        if cursor.is_word_at(1, "serdeproperties") { Default::default() } else { table_options::read(&mut cursor)? };
    let on_commit = on_commit(&mut cursor, &table)?;
    // Data nodes place their files themselves.
    if cursor.eat_word("tablespace") {
        note_ignored("TABLESPACE");
        cursor.identifier()?;
    }

    if cursor.eat_word("as") {
        if !options.is_empty() {
            return Err(SqlError::unsupported("this form of CREATE TABLE AS is not supported"));
        }
        let columns = column_names(&mut list)?;
        let create = CreateTableAs { table, columns, query: (), has_rows, on_commit, if_not_exists };
        if cursor.eat_word("execute") {
            return parse_execute(&mut cursor, Some(create));
        }
        return Ok(Statement::CreateTableAs(create.with_query(parse_query(cursor.text, cursor.rest())?).into()));
    }

    let create = CreateTable { table, on_commit, options, if_not_exists, ..read(&mut list, elements)? };
    read_all(TextOrigin::Client, &mut cursor, skip_foreign_clauses)?;
    if tokens.len() < start.rest().len() {
        SyntaxExtension::IdleClause.note();
        ignore(&[(!has_rows, "WITH NO DATA without a query")]);
    }
    if is_dumped_chunk(&create) {
        return Err(chunk_as_table());
    }
    Ok(Statement::CreateTable(create.into()))
}

/// Reads the words up to and with TABLE, and returns whether the table is temporary.
fn persistence(cursor: &mut TokenCursor) -> Result<bool, SqlError> {
    ignore(&[(cursor.is_word("global"), "GLOBAL"), (cursor.is_word("unlogged"), "UNLOGGED")]);
    let has_scope = cursor.eat_word("global") || cursor.eat_word("local");
    let is_unlogged = !has_scope && cursor.eat_word("unlogged");
    let is_temporary = cursor.eat_word("temporary") || cursor.eat_word("temp");
    if (has_scope && !is_temporary) || (is_unlogged && is_temporary) {
        SyntaxExtension::IdleClause.note();
    }
    cursor.expect_word("table").map(|()| is_temporary)
}

fn reject_unbuilt_forms(cursor: &mut TokenCursor, table: &QualifiedName) -> Result<(), SqlError> {
    if cursor.eat_word("inherits") {
        return Err(if is_internal(table) { chunk_as_table() } else { unbuilt(INHERITANCE) });
    }
    if cursor.eat_words(&["partition", "by"]) || cursor.eat_words(&["partition", "of"]) {
        return Err(unbuilt(PARTITIONING));
    }
    if cursor.eat_word("of") {
        return Err(unbuilt("CREATE TABLE ... OF"));
    }
    Ok(())
}

/// The columns and constraints, with their parentheses.
fn elements(parser: &mut Parser) -> Result<CreateTable, SqlError> {
    let mut table = CreateTable::default();
    parser.expect(&Token::LParen)?;
    if parser.eat(&Token::RParen) {
        return Ok(table);
    }

    // The constraints of columns come first, whatever their place in the list.
    let mut own_constraints = Vec::new();
    let first = parser.position();
    let mut has_more = true;
    while has_more {
        if begins_constraint(parser) {
            let name = constraint_name(parser)?;
            own_constraints.push(table_constraint(parser, name)?);
        } else if parser.is_word("like") && (parser.position() == first || !is_column_named_like(parser)) {
            table.likes.push(like(parser, table.columns.len())?);
        } else {
            table.add_column(new_column(parser)?)?;
        }
        has_more = parser.eat(&Token::Comma);
    }

    parser.expect(&Token::RParen)?;
    table.constraints.append(&mut own_constraints);
    Ok(table)
}

/// Released versions take `like int` after the first column for a column.
fn is_column_named_like(parser: &Parser) -> bool {
    let mut from_type = TokenCursor::clone(parser);
    from_type.skip(1);
    read(&mut from_type, Parser::data_type).is_ok_and(|written| user_type(&written).is_none())
}

fn is_dumped_chunk(create: &CreateTable) -> bool {
    let is_compressed = create.user_types.iter().any(|(_, name)| is_internal(name));
    is_internal(&create.table) && (create.columns.is_empty() || is_compressed)
}

fn is_internal(name: &QualifiedName) -> bool {
    name.schema.as_deref() == Some(INTERNAL)
}

fn chunk_as_table() -> SqlError {
    SqlError::unsupported("chunks cannot be created as tables").with_hint(INSTEAD_OF_DUMP)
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

/// `[(column, ...)]`
pub(crate) fn column_names(cursor: &mut TokenCursor) -> Result<Vec<String>, SqlError> {
    let mut names = Vec::new();
    if !cursor.eat(&Token::LParen) {
        return Ok(names);
    }
    if cursor.peek() == Some(&Token::RParen) {
        SyntaxExtension::EmptyList.note();
    }
    while !cursor.eat(&Token::RParen) {
        if !names.is_empty() {
            cursor.expect(&Token::Comma)?;
        }
        names.push(cursor.identifier()?);
    }
    Ok(names)
}

fn like(cursor: &mut TokenCursor, position: usize) -> Result<LikeClause, SqlError> {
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
    cursor.expect_word("like")?;
    let (schema, name) = cursor.qualified()?;
    let mut options = Vec::new();
    while cursor.is_word("including") || cursor.is_word("excluding") {
        let is_included = cursor.is_word("including");
        cursor.skip(1);
        if !OPTIONS.iter().any(|option| cursor.is_word(option)) {
            return Err(cursor.error());
        }
        options.push((cursor.any_word()?, is_included));
    }
    Ok(LikeClause { table: QualifiedName { schema, name }, position, options })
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
