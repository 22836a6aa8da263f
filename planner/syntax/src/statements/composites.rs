//! Parses CREATE and ALTER TYPE for composite types. Their attributes are read as the columns of a table.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::ast;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::alter_table::{TypeCollations, alter_table};
use super::columns::create_table;
use super::domains::within;
use crate::parts::objects::{NewObject, ObjectChange};
use crate::parts::table_changes::TableAction;
use crate::spellings::keyword;
use crate::tokens::TokenCursor;

/// The list after `CREATE TYPE name AS`.
pub(crate) fn attributes(cursor: &TokenCursor) -> Result<NewObject, SqlError> {
    let ast::Statement::CreateTable(table) = within(cursor, "CREATE TABLE t", "")? else { return Err(cursor.error()) };
    let is_list = table.query.is_none();
    let table = create_table(&table)?;
    let has_only_types =
        table.constraints.is_empty() && table.values.is_empty() && table.columns.iter().all(|column| !column.not_null);
    if is_list && has_only_types { Ok(NewObject::Composite(Box::new(table))) } else { Err(only_types()) }
}

/// ADD, DROP, ALTER and RENAME ATTRIBUTE.
pub(crate) fn attribute_changes(cursor: &mut TokenCursor) -> Result<ObjectChange, SqlError> {
    let mut tokens: Vec<TokenWithSpan> = Vec::new();
    let mut begins_action = true;
    while let Some(token) = cursor.rest().first() {
        let is_drop = tokens
            .iter()
            .rev()
            .take_while(|next| next.token != Token::Comma)
            .last()
            .is_some_and(|first| keyword(first) == Keyword::DROP);
        let is_name = tokens.last().is_some_and(|last| matches!(keyword(last), Keyword::TO | Keyword::TYPE));
        let ends_action = !is_name && cursor.rest().get(1).is_none_or(|next| next.token == Token::Comma);
        // CASCADE of the other actions concerns only tables that are defined by a type.
        if is_drop || !ends_action || !(cursor.is_word("cascade") || cursor.is_word("restrict")) {
            tokens.push(token.clone());
        }
        if begins_action && cursor.is_word_at(1, "attribute") {
            tokens.push(TokenWithSpan::new(Token::make_keyword("COLUMN"), cursor.rest()[1].span));
            cursor.skip(1);
        }
        begins_action = token.token == Token::Comma;
        cursor.skip(1);
    }
    let (collations, tokens) = TypeCollations::split(&TokenCursor::new(cursor.text, &tokens))?;
    let ast::Statement::AlterTable(alter) = within(&TokenCursor::new(cursor.text, &tokens), "ALTER TABLE t", "")?
    else {
        return Err(only_types());
    };
    let actions = collations.add_to(alter_table(alter)?).actions;
    let is_allowed = |action: &TableAction| match action {
        TableAction::AddColumn(new) => !new.column.not_null && new.constraints.is_empty() && new.value.is_none(),
        TableAction::SetType(new) => new.using.is_none(),
        other => matches!(other, TableAction::DropColumn { .. } | TableAction::RenameColumn { .. }),
    };
    if actions.iter().all(is_allowed) { Ok(ObjectChange::Attributes(actions)) } else { Err(only_types()) }
}

fn only_types() -> SqlError {
    SqlError::new(SYNTAX_ERROR, "syntax error: an attribute of a type has only a name and a type")
}
