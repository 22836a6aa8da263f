//! PRIMARY KEY, UNIQUE, CHECK and REFERENCES, as written for columns and tables.

use meridian_planner_base::error::SqlError;
use meridian_proto::constraint::{ConstraintTiming, KeyConstraint, ReferenceAction};
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::ast;
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::indexes::{
    included_columns, note_idle_parts_of_key, nulls_equal, plain_column, skip_foreign_options, skip_storage,
};
use crate::leniency::SyntaxExtension;
use crate::name::object_name;
use crate::parser::{IndexElement, Parsed, Parser};
use crate::parts::constraints::{ConstraintSpec, SpecKind, WrittenConstraint};
use crate::parts::table_changes::TableAction;
use crate::trees::bare;

const INDEX_TABLESPACE: [&str; 3] = ["using", "index", "tablespace"];

struct ConstraintAttributes {
    timing: ConstraintTiming,
    has_no_inherit: bool,
}

/// Whether the next item of a table's list is a constraint.
pub(super) fn begins_constraint(parser: &Parser) -> bool {
    match parser.keyword() {
        K::EXCLUDE => *parser.token_at(1) == Token::LParen || parser.keyword_at(1) == K::USING,
        other => matches!(other, K::CONSTRAINT | K::CHECK | K::UNIQUE | K::PRIMARY | K::FOREIGN),
    }
}

pub(super) fn constraint_name(parser: &mut Parser) -> Parsed<Option<String>> {
    if parser.eat_word("constraint") { parser.folded_name().map(Some) } else { Ok(None) }
}

/// Reads a constraint after its name; `None` if the column's next option is no constraint.
pub(super) fn column_constraint(
    parser: &mut Parser,
    column: &str,
    name: Option<String>,
) -> Parsed<Option<WrittenConstraint>> {
    let kind = match parser.keyword() {
        K::CHECK => return check(parser, name, false).map(Some),
        K::REFERENCES => reference(parser, 1, false)?,
        K::PRIMARY | K::UNIQUE => {
            let key = key_kind(parser)?;
            skip_storage(parser, &INDEX_TABLESPACE)?;
            key_timing(parser, false)?;
            SpecKind::Key(key)
        }
        _ => return Ok(None),
    };
    Ok(Some(WrittenConstraint::OfColumns(ConstraintSpec { name, columns: vec![column.to_owned()], kind })))
}

/// Reads a constraint of a table after its name.
pub(super) fn table_constraint(parser: &mut Parser, name: Option<String>) -> Parsed<WrittenConstraint> {
    let (columns, kind) = match parser.keyword() {
        K::CHECK => return check(parser, name, true),
        K::PRIMARY | K::UNIQUE => {
            let key = key_kind(parser)?;
            (key_columns(parser)?, SpecKind::Key(key))
        }
        K::FOREIGN => {
            parser.skip(1);
            parser.expect_word("key")?;
            skip_index_name(parser)?;
            let columns = parser.parenthesized_list(Parser::folded_name)?;
            let kind = reference(parser, columns.len(), true)?;
            (columns, kind)
        }
        K::EXCLUDE => {
            return Err(SqlError::unsupported("EXCLUDE constraints are not supported")
                .with_hint("Use a unique key for equal values, and a trigger for ranges that must not overlap."));
        }
        _ => return Err(parser.error()),
    };
    Ok(WrittenConstraint::OfColumns(ConstraintSpec { name, columns, kind }))
}

/// The constraint after ADD, which may also be `{PRIMARY KEY | UNIQUE} USING INDEX name`.
pub(super) fn added_constraint(parser: &mut Parser) -> Parsed<TableAction> {
    let name = constraint_name(parser)?;
    let is_primary = parser.eat_words(&["primary", "key", "using", "index"]);
    if !is_primary && !parser.eat_words(&["unique", "using", "index"]) {
        return table_constraint(parser, name).map(TableAction::AddConstraint);
    }

    let index = parser.folded_name()?;
    key_timing(parser, true)?;
    Ok(TableAction::AdoptIndex { name, index, is_primary })
}

fn check(parser: &mut Parser, name: Option<String>, is_of_table: bool) -> Parsed<WrittenConstraint> {
    parser.skip(1);
    let condition = parser.parenthesized(Parser::expression)?;
    // No table inherits a check.
    parser.eat_words(&["no", "inherit"]);
    if attributes(parser, is_of_table)?.timing.is_deferrable {
        return Err(SqlError::unsupported("CHECK constraints cannot be marked DEFERRABLE"));
    }
    Ok(WrittenConstraint::Check { name, condition: Box::new(bare(&condition)) })
}

/// `PRIMARY KEY` or `UNIQUE [NULLS [NOT] DISTINCT]`.
fn key_kind(parser: &mut Parser) -> Parsed<KeyConstraint> {
    if parser.eat_word("primary") {
        parser.expect_word("key")?;
        return Ok(KeyConstraint { is_primary: true, ..KeyConstraint::default() });
    }
    parser.expect_word("unique")?;
    Ok(KeyConstraint { nulls_equal: nulls_equal(parser)?, ..KeyConstraint::default() })
}

/// The columns of a table's key, and all that follows them. Expressions are rejected.
fn key_columns(parser: &mut Parser) -> Parsed<Vec<String>> {
    if parser.keyword_at(1) == K::INDEX && parser.keyword() == K::USING {
        return Err(SqlError::unsupported("cannot use an existing index in CREATE TABLE"));
    }
    skip_index_name(parser)?;
    skip_foreign_options(parser)?;

    let elements = parser.parenthesized_list(key_element)?;
    let included = included_columns(parser)?;
    note_idle_parts_of_key(parser, &elements, !included.is_empty());
    skip_storage(parser, &INDEX_TABLESPACE)?;
    skip_foreign_options(parser)?;
    key_timing(parser, true)?;

    let column = |IndexElement { value, .. }: &IndexElement| {
        let rejected = || SqlError::unsupported(format!("keys over the expression {value} are not supported"));
        plain_column(value).ok_or_else(rejected)
    };
    elements.iter().map(column).collect()
}

/// PostgreSQL has only the name of a column here, and other databases all that an index has.
fn key_element(parser: &mut Parser) -> Parsed<IndexElement> {
    let is_name = matches!(parser.token_at(1), Token::Comma | Token::RParen);
    if !is_name && parser.accepts(SyntaxExtension::IdleClause) {
        return parser.index_element();
    }
    let value = ast::Expr::Identifier(parser.column_name()?);
    Ok(IndexElement { value, class: None, is_descending: false, nulls_first: None })
}

/// MySQL names the index of a constraint before its columns.
fn skip_index_name(parser: &mut Parser) -> Parsed<()> {
    let has_name = matches!(parser.token_at(0), Token::Word(word) if !matches!(word.keyword, K::USING | K::KEY));
    if has_name && parser.accepts(SyntaxExtension::IdleClause) {
        parser.ignore("an option of an index");
        parser.column_name()?;
    }
    Ok(())
}

fn reference(parser: &mut Parser, column_count: usize, is_of_table: bool) -> Parsed<SpecKind> {
    parser.expect_word("references")?;
    let table = object_name(&parser.relation_name()?)?;
    let columns = if parser.is(&Token::LParen) { parser.parenthesized_list(Parser::folded_name)? } else { Vec::new() };

    let mut is_full = None;
    let mut on_delete = None;
    let mut on_update = None;
    loop {
        if is_full.is_none() && parser.is_word("match") {
            if on_delete.is_some() || on_update.is_some() {
                parser.require(SyntaxExtension::ClauseOrder)?;
            }
            is_full = Some(is_full_match(parser, column_count)?);
        } else if on_delete.is_none() && parser.eat_words(&["on", "delete"]) {
            on_delete = Some(action(parser)?);
        } else if on_update.is_none() && parser.eat_words(&["on", "update"]) {
            on_update = Some(action(parser)?);
        } else {
            break;
        }
    }

    let (on_delete, set_on_delete) = on_delete.unwrap_or((ReferenceAction::NoAction, Vec::new()));
    let (on_update, set_on_update) = on_update.unwrap_or((ReferenceAction::NoAction, Vec::new()));
    if !set_on_update.is_empty() {
        return Err(SqlError::unsupported("a list of columns after SET is only supported for ON DELETE actions"));
    }
    let timing = timing(parser, is_of_table)?;
    Ok(SpecKind::Foreign {
        table,
        columns,
        on_delete,
        on_update,
        timing,
        is_full: is_full == Some(true),
        set_on_delete,
    })
}

fn is_full_match(parser: &mut Parser, column_count: usize) -> Parsed<bool> {
    parser.skip(1);
    let kind = parser.keyword();
    match kind {
        // For a single column, all kinds of MATCH mean the same.
        K::PARTIAL if column_count > 1 => return Err(SqlError::unsupported("MATCH PARTIAL not yet implemented")),
        K::FULL | K::SIMPLE | K::PARTIAL => parser.skip(1),
        _ => return Err(parser.error()),
    }
    Ok(kind == K::FULL)
}

/// An action of a foreign key, with the columns that it sets.
fn action(parser: &mut Parser) -> Parsed<(ReferenceAction, Vec<String>)> {
    let forms: [(&[&str], ReferenceAction); 5] = [
        (&["no", "action"], ReferenceAction::NoAction),
        (&["restrict"], ReferenceAction::Restrict),
        (&["cascade"], ReferenceAction::Cascade),
        (&["set", "null"], ReferenceAction::SetNull),
        (&["set", "default"], ReferenceAction::SetDefault),
    ];
    let found = forms.into_iter().find(|(words, _)| parser.eat_words(words));
    let Some((words, action)) = found else { return Err(parser.error()) };

    let has_columns = words[0] == "set" && parser.is(&Token::LParen);
    Ok((action, if has_columns { parser.parenthesized_list(Parser::folded_name)? } else { Vec::new() }))
}

/// Rejects INITIALLY DEFERRED, since a key is checked at the end of each statement.
fn key_timing(parser: &mut Parser, is_of_table: bool) -> Parsed<()> {
    let timing = timing(parser, is_of_table)?;
    if timing.is_deferred {
        return Err(SqlError::unsupported("keys that are INITIALLY DEFERRED are not supported"));
    }
    if timing.is_deferrable {
        parser.ignore("DEFERRABLE of a unique key");
    }
    Ok(())
}

/// Reads the attributes at the end of a key or a foreign key.
pub(super) fn timing(parser: &mut Parser, is_of_table: bool) -> Parsed<ConstraintTiming> {
    let attributes = attributes(parser, is_of_table)?;
    if attributes.has_no_inherit {
        return Err(SqlError::unsupported("only CHECK constraints can be marked NO INHERIT"));
    }
    Ok(attributes.timing)
}

/// Reads the attributes at the end of a constraint, in any order. That of a table may repeat them.
fn attributes(parser: &mut Parser, is_of_table: bool) -> Parsed<ConstraintAttributes> {
    let mut is_deferrable = None;
    let mut is_deferred = None;
    let mut has_no_inherit = false;
    loop {
        if parser.eat_words(&["not", "deferrable"]) {
            set_attribute(&mut is_deferrable, false, is_of_table)?;
        } else if parser.eat_word("deferrable") {
            set_attribute(&mut is_deferrable, true, is_of_table)?;
        } else if parser.eat_words(&["initially", "deferred"]) {
            set_attribute(&mut is_deferred, true, is_of_table)?;
        } else if parser.eat_word("initially") {
            parser.expect_word("immediate")?;
            set_attribute(&mut is_deferred, false, is_of_table)?;
        } else if is_of_table && parser.eat_words(&["no", "inherit"]) {
            has_no_inherit = true;
        } else if is_of_table && parser.eat_words(&["not", "valid"]) {
            // Existing rows are checked in spite of it.
            parser.ignore("NOT VALID");
        } else if parser.eat_words(&["not", "enforced"]) {
            parser.reject_unless_legacy("NOT ENFORCED")?;
        } else if !parser.eat_extension(&["enforced"], SyntaxExtension::IdleClause) {
            break;
        }
    }

    let is_deferred = is_deferred == Some(true);
    if is_deferred && is_deferrable == Some(false) {
        return Err(SqlError::new(SYNTAX_ERROR, "constraint declared INITIALLY DEFERRED must be DEFERRABLE"));
    }
    let timing = ConstraintTiming { is_deferrable: is_deferrable.unwrap_or(is_deferred), is_deferred };
    Ok(ConstraintAttributes { timing, has_no_inherit })
}

fn set_attribute(attribute: &mut Option<bool>, value: bool, may_repeat: bool) -> Parsed<()> {
    match attribute.replace(value) {
        Some(former) if former != value || !may_repeat => {
            Err(SqlError::new(SYNTAX_ERROR, "conflicting constraint properties"))
        }
        _ => Ok(()),
    }
}
