//! Parses CREATE and ALTER TYPE for composite types. Their attributes are read as the columns of a table.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::Token;

use super::alter_table::table_action;
use super::columns::{NewColumn, new_column};
use crate::leniency::SyntaxExtension;
use crate::parser::{Parsed, Parser, TextOrigin, read_all};
use crate::parts::objects::{NewObject, ObjectChange};
use crate::parts::table_changes::TableAction;
use crate::parts::tables::CreateTable;
use crate::tokens::TokenCursor;

/// The list after `CREATE TYPE name AS`.
pub(crate) fn attributes(cursor: &mut TokenCursor) -> Result<NewObject, SqlError> {
    let columns = read_all(TextOrigin::Client, cursor, |parser| {
        parser.parenthesized(|parser| if parser.is(&Token::RParen) { Ok(Vec::new()) } else { parser.list(attribute) })
    })?;
    if !columns.iter().all(has_only_type) {
        return Err(only_types());
    }
    Ok(NewObject::Composite(Box::new(CreateTable::of_type(columns)?)))
}

/// Released versions take NULL after the type.
fn attribute(parser: &mut Parser) -> Parsed<NewColumn> {
    let new = new_column(parser)?;
    let last = &parser.all_tokens()[parser.position() - 1];
    if matches!(&last.token, Token::Word(word) if word.keyword == Keyword::NULL) {
        SyntaxExtension::IdleClause.note();
    }
    Ok(new)
}

/// ADD, DROP, ALTER and RENAME ATTRIBUTE.
pub(crate) fn attribute_changes(cursor: &mut TokenCursor) -> Result<ObjectChange, SqlError> {
    let actions = read_all(TextOrigin::Client, cursor, |parser| parser.list(attribute_change))?.concat();
    let is_allowed = |action: &TableAction| match action {
        TableAction::AddColumn(new) => has_only_type(new),
        TableAction::SetType(new) => new.using.is_none(),
        other => matches!(other, TableAction::DropColumn { .. } | TableAction::RenameColumn { .. }),
    };
    if actions.iter().all(is_allowed) { Ok(ObjectChange::Attributes(actions)) } else { Err(only_types()) }
}

fn attribute_change(parser: &mut Parser) -> Parsed<Vec<TableAction>> {
    if !parser.is_word_at(1, "attribute") {
        parser.require(SyntaxExtension::MissingWord)?;
    }
    let is_drop = parser.is_word("drop");
    let actions = table_action(parser, "attribute")?;

    // CASCADE of the other actions concerns only tables that are defined by a type.
    if !is_drop && !parser.eat_word("cascade") {
        parser.eat_word("restrict");
    }
    Ok(actions)
}

fn has_only_type(new: &NewColumn) -> bool {
    !new.column.not_null && new.constraints.is_empty() && new.value.is_none()
}

fn only_types() -> SqlError {
    SqlError::new(SYNTAX_ERROR, "syntax error: an attribute of a type has only a name and a type")
}
