//! The actions of ALTER TABLE. Domains and composite types are changed by some of them too.

use meridian_planner_base::error::SqlError;
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::columns::{is_generated_always, new_column, stored_type, user_type};
use super::roles::role;
use super::sequences::{identity_options, read_sequence_option};
use super::written_constraints::{added_constraint, begins_constraint, timing};
use crate::leniency::SyntaxExtension;
use crate::name::object_name;
use crate::parser::{Parsed, Parser};
use crate::parts::table_changes::SequenceChange;
pub use crate::parts::table_changes::{IdentityChange, NewType, PolicyChange, PolicyClauses, TableAction, TableChange};
use crate::types::modifier;
use crate::unbuilt::{INHERITANCE, PARTITIONING, unbuilt};

/// The first words of the actions that PostgreSQL has and Meridian lacks.
const UNBUILT_ACTIONS: [&[&str]; 11] = [
    &["enable", "rule"],
    &["enable", "always"],
    &["enable", "replica"],
    &["enable", "trigger"],
    &["disable", "rule"],
    &["disable", "trigger"],
    &["set", "access", "method"],
    &["depends", "on", "extension"],
    &["no", "depends", "on", "extension"],
    &["not", "of"],
    &["of"],
];

/// Reads one action. `noun` is the word that may stand before a column's name.
pub(super) fn table_action(parser: &mut Parser, noun: &str) -> Parsed<Vec<TableAction>> {
    reject_unbuilt_action(parser)?;
    let switches: [(&[&str], TableAction); 4] = [
        (&["enable"], TableAction::EnableRowSecurity(true)),
        (&["disable"], TableAction::EnableRowSecurity(false)),
        (&["force"], TableAction::ForceRowSecurity(true)),
        (&["no", "force"], TableAction::ForceRowSecurity(false)),
    ];
    let switch = switches.into_iter().find(|(words, _)| parser.eat_words(words));
    if let Some((_, action)) = switch {
        ["row", "level", "security"].into_iter().try_for_each(|word| parser.expect_word(word))?;
        return Ok(vec![action]);
    }

    let action = if parser.eat_word("add") {
        addition(parser, noun)?
    } else if parser.eat_word("drop") {
        removal(parser, noun)?
    } else if parser.eat_word("rename") {
        renaming(parser, noun)?
    } else if parser.eat_words(&["alter", "constraint"]) {
        TableAction::SetTiming { name: parser.folded_name()?, timing: timing(parser, true)? }
    } else if parser.eat_word("alter") {
        parser.eat_word(noun);
        let column = parser.folded_name()?;
        return column_action(parser, column);
    } else if parser.eat_words(&["set", "schema"]) {
        TableAction::SetSchema { to: parser.folded_name()? }
    } else if parser.eat_words(&["owner", "to"]) {
        TableAction::Own { owner: role(parser)? }
    } else if parser.eat_words(&["validate", "constraint"]) {
        TableAction::ValidateConstraint { name: parser.folded_name()? }
    } else {
        return Err(parser.error());
    };
    Ok(vec![action])
}

fn reject_unbuilt_action(parser: &Parser) -> Parsed<()> {
    let follows = |words: &[&str]| words.iter().enumerate().all(|(ahead, word)| parser.is_word_at(ahead, word));
    if follows(&["attach", "partition"]) || follows(&["detach", "partition"]) {
        return Err(unbuilt(PARTITIONING));
    }
    if follows(&["inherit"]) || follows(&["no", "inherit"]) {
        return Err(unbuilt(INHERITANCE));
    }
    if UNBUILT_ACTIONS.into_iter().any(follows) {
        return Err(unbuilt(&format!("ALTER TABLE ... {}", parser.rest_text())));
    }
    Ok(())
}

fn addition(parser: &mut Parser, noun: &str) -> Parsed<TableAction> {
    if begins_constraint(parser) {
        return added_constraint(parser);
    }

    let mut if_not_exists = parser.eat_extension(&["if", "not", "exists", noun], SyntaxExtension::ClauseOrder);
    if !if_not_exists {
        parser.eat_word(noun);
        if_not_exists = parser.eat_words(&["if", "not", "exists"]);
    }
    let mut column = new_column(parser)?;
    column.if_not_exists = if_not_exists;
    Ok(TableAction::AddColumn(Box::new(column)))
}

fn removal(parser: &mut Parser, noun: &str) -> Parsed<TableAction> {
    let is_constraint = !parser.eat_word(noun) && parser.eat_word("constraint");
    let if_exists = parser.eat_words(&["if", "exists"]);
    let name = parser.folded_name()?;
    let cascade = !parser.eat_word("restrict") && parser.eat_word("cascade");
    Ok(match is_constraint {
        true => TableAction::DropConstraint { name, if_exists, cascade },
        false => TableAction::DropColumn { name, if_exists, cascade },
    })
}

fn renaming(parser: &mut Parser, noun: &str) -> Parsed<TableAction> {
    if parser.eat_word("to") || parser.eat_extension(&["as"], SyntaxExtension::OtherSpelling) {
        if *parser.token_at(1) == Token::Period {
            parser.require(SyntaxExtension::IdleClause)?;
        }
        let name = object_name(&parser.relation_name()?)?;
        return Ok(TableAction::RenameTable { to: name.name, schema: name.schema });
    }

    let is_constraint = !parser.eat_word(noun) && parser.eat_word("constraint");
    let from = parser.folded_name()?;
    parser.expect_word("to")?;
    let to = parser.folded_name()?;
    Ok(if is_constraint { TableAction::RenameConstraint { from, to } } else { TableAction::RenameColumn { from, to } })
}

/// Reads what follows `ALTER COLUMN name`.
pub(super) fn column_action(parser: &mut Parser, column: String) -> Parsed<Vec<TableAction>> {
    let action = if parser.eat_words(&["set", "not", "null"]) {
        TableAction::SetNotNull { column, not_null: true }
    } else if parser.eat_words(&["drop", "not", "null"]) {
        TableAction::SetNotNull { column, not_null: false }
    } else if parser.eat_words(&["set", "default"]) {
        TableAction::SetDefault { column, default: Some(Box::new(parser.expression()?)) }
    } else if parser.eat_words(&["drop", "default"]) {
        TableAction::SetDefault { column, default: None }
    } else if parser.eat_word("type") || parser.eat_words(&["set", "data", "type"]) {
        TableAction::SetType(new_type(parser, column)?)
    } else if parser.eat_words(&["add", "generated"]) {
        let is_always = is_generated_always(parser)?;
        TableAction::AddIdentity { column, is_always, sequence: identity_options(parser)? }
    } else if parser.eat_words(&["drop", "identity"]) {
        let change = IdentityChange::Drop { if_exists: parser.eat_words(&["if", "exists"]) };
        TableAction::AlterIdentity { column, change }
    } else if parser.eat_words(&["drop", "expression"]) {
        TableAction::DropExpression { column, if_exists: parser.eat_words(&["if", "exists"]) }
    } else {
        let changes = identity_changes(parser)?.into_iter();
        return Ok(changes.map(|change| TableAction::AlterIdentity { column: column.clone(), change }).collect());
    };
    Ok(vec![action])
}

fn new_type(parser: &mut Parser, column: String) -> Result<NewType, SqlError> {
    let data_type = parser.data_type()?;
    let collation = if parser.eat_word("collate") { Some(object_name(&parser.relation_name()?)?) } else { None };
    let using = if parser.eat_word("using") { Some(Box::new(parser.expression()?)) } else { None };
    Ok(NewType {
        column,
        sql_type: stored_type(&data_type)?,
        modifier: modifier(&data_type)?,
        user_type: user_type(&data_type),
        collation,
        using,
    })
}

/// One or more of `SET GENERATED ...`, `SET option` and `RESTART`.
fn identity_changes(parser: &mut Parser) -> Parsed<Vec<IdentityChange>> {
    let mut changes = Vec::new();
    let mut options: Option<SequenceChange> = None;
    loop {
        if parser.eat_words(&["set", "generated", "always"]) {
            changes.push(IdentityChange::SetAlways(true));
        } else if parser.eat_words(&["set", "generated", "by", "default"]) {
            changes.push(IdentityChange::SetAlways(false));
        } else {
            if parser.keyword() != K::RESTART && !parser.eat_word("set") {
                if options.is_none() {
                    return Err(parser.error());
                }
                parser.require(SyntaxExtension::MissingWord)?;
            }
            read_sequence_option(parser, options.get_or_insert_default())?;
        }

        if parser.is_end() || parser.is(&Token::Comma) {
            changes.extend(options.map(IdentityChange::Options));
            return Ok(changes);
        }
    }
}
