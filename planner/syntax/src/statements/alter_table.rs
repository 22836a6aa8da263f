//! Parses ALTER TABLE and CREATE INDEX to actions on one table.

use meridian_planner_base::error::SqlError;
use sqlparser::ast::{self, AlterColumnOperation, AlterTableOperation};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::columns::{new_column, stored_type, user_type};
use super::constraints;
use super::sequences::sequence_change;
use super::tuning::actions;
use crate::name::{QualifiedName, identifier, object_name};
use crate::parts::constraints::{IndexShape, WrittenConstraint};
use crate::parts::roles::RoleSpec;
pub use crate::parts::table_changes::{IdentityChange, NewType, PolicyChange, PolicyClauses, TableAction, TableChange};
use crate::spellings::keyword;
use crate::tokens::TokenCursor;
use crate::types::modifier;

/// The COLLATE clauses of `ALTER COLUMN ... TYPE`, which sqlparser does not know, with the names of their columns.
pub(crate) struct TypeCollations(Vec<(String, QualifiedName)>);

impl TypeCollations {
    /// Reads the clauses among the actions that are left, and returns the actions without them.
    pub(crate) fn split(cursor: &TokenCursor) -> Result<(Self, Vec<TokenWithSpan>), SqlError> {
        let mut found = Vec::new();
        let mut kept = Vec::new();
        for tokens in actions(cursor.rest()) {
            let mut action = TokenCursor::new(cursor.text, tokens);
            let column = column_of_new_type(&mut action);
            while !(action.is_end() || action.is_word("collate") || action.is_word("using")) {
                action.skip(1);
            }

            let before = &tokens[..tokens.len() - action.rest().len()];
            if let Some(column) = column
                && action.eat_word("collate")
            {
                let (schema, name) = action.qualified()?;
                found.push((column, QualifiedName { schema, name }));
            }
            kept.push([before, action.rest()].concat());
        }
        // A comma that is put back has no place for an error to point at.
        if found.is_empty() {
            return Ok((Self(found), cursor.rest().to_vec()));
        }
        Ok((Self(found), kept.join(&TokenWithSpan::wrap(Token::Comma))))
    }

    pub(crate) fn add_to(&self, mut change: TableChange) -> TableChange {
        for action in &mut change.actions {
            if let TableAction::SetType(new) = action {
                new.collation = self.0.iter().rfind(|(column, _)| *column == new.column).map(|(_, name)| name.clone());
            }
        }
        change
    }
}

/// Reads `ALTER [COLUMN] name [SET DATA] TYPE`; `None` for another action.
fn column_of_new_type(cursor: &mut TokenCursor) -> Option<String> {
    if !cursor.eat_word("alter") {
        return None;
    }
    cursor.eat_word("column");
    let column = cursor.identifier().ok()?;
    cursor.eat_words(&["set", "data"]);
    cursor.eat_word("type").then_some(column)
}

pub(crate) fn alter_table(alter: ast::AlterTable) -> Result<TableChange, SqlError> {
    let ast::AlterTable {
        name,
        if_exists,
        operations,
        only: _,
        location: _,
        on_cluster: _,
        table_type: _,
        end_token: _,
    } = alter;
    let mut actions = Vec::new();
    for operation in operations {
        actions.extend(action(operation)?);
    }
    Ok(TableChange { table: object_name(&name)?, if_exists, actions, tag: "ALTER TABLE" })
}

/// Reads the only action of an ALTER TABLE, if it is one that sqlparser does not know in all its forms.
pub(crate) fn single_action(cursor: &mut TokenCursor) -> Result<Option<TableAction>, SqlError> {
    if cursor.eat_words(&["set", "schema"]) {
        return Ok(Some(TableAction::SetSchema { to: cursor.identifier()? }));
    }
    let words = 1 + usize::from(cursor.is_word_at(1, "column"));
    let follows = |form: &[&str]| form.iter().zip(words + 1..).all(|(word, at)| cursor.is_word_at(at, word));
    let forms: [&[&str]; 4] = [&["add", "generated"], &["set", "generated"], &["drop", "identity"], &["restart"]];
    let sets_option = ["increment", "minvalue", "maxvalue", "start", "cache", "cycle", "no"]
        .iter()
        .any(|option| follows(&["set", option]));
    if !(cursor.is_word("alter") && (forms.into_iter().any(follows) || sets_option)) {
        return Ok(None);
    }
    cursor.skip(words);
    let column = cursor.identifier()?;
    if !cursor.eat_words(&["add", "generated"]) {
        return Ok(Some(TableAction::AlterIdentity { column, change: identity_change(cursor)? }));
    }
    let is_always = cursor.eat_word("always");
    if !((is_always || cursor.eat_words(&["by", "default"])) && cursor.eat_words(&["as", "identity"])) {
        return Err(cursor.error());
    }
    let options = if cursor.eat(&Token::LParen) { cursor.up_to_close()? } else { &[] };
    let sequence = sequence_change(&mut TokenCursor::new(cursor.text, options))?;
    Ok(Some(TableAction::AddIdentity { column, is_always, sequence }))
}

fn identity_change(cursor: &mut TokenCursor) -> Result<IdentityChange, SqlError> {
    Ok(if cursor.eat_words(&["drop", "identity"]) {
        IdentityChange::Drop { if_exists: cursor.eat_words(&["if", "exists"]) }
    } else if cursor.eat_words(&["set", "generated", "always"]) {
        IdentityChange::SetAlways(true)
    } else if cursor.eat_words(&["set", "generated", "by", "default"]) {
        IdentityChange::SetAlways(false)
    } else {
        let options: Vec<_> = cursor.rest().iter().filter(|word| keyword(word) != Keyword::SET).cloned().collect();
        cursor.skip(cursor.rest().len());
        IdentityChange::Options(sequence_change(&mut TokenCursor::new(cursor.text, &options))?)
    })
}

fn action(operation: AlterTableOperation) -> Result<Vec<TableAction>, SqlError> {
    Ok(match operation {
        AlterTableOperation::AddColumn { column_def, if_not_exists, column_keyword: _, column_position: _ } => {
            let mut column = new_column(&column_def)?;
            column.if_not_exists = if_not_exists;
            vec![TableAction::AddColumn(Box::new(column))]
        }
        AlterTableOperation::DropColumn { column_names, if_exists, drop_behavior, has_column_keyword: _ } => {
            let cascade = drop_behavior == Some(ast::DropBehavior::Cascade);
            column_names
                .iter()
                .map(|name| TableAction::DropColumn { name: identifier(name), if_exists, cascade })
                .collect()
        }
        AlterTableOperation::RenameColumn { old_column_name, new_column_name } => {
            vec![TableAction::RenameColumn { from: identifier(&old_column_name), to: identifier(&new_column_name) }]
        }
        AlterTableOperation::RenameTable { table_name } => {
            let (ast::RenameTableNameKind::To(name) | ast::RenameTableNameKind::As(name)) = table_name;
            let name = object_name(&name)?;
            vec![TableAction::RenameTable { to: name.name, schema: name.schema }]
        }
        AlterTableOperation::RenameConstraint { old_name, new_name } => {
            vec![TableAction::RenameConstraint { from: identifier(&old_name), to: identifier(&new_name) }]
        }
        AlterTableOperation::AlterColumn { column_name, op } => vec![column_action(identifier(&column_name), op)?],
        AlterTableOperation::AddConstraint { constraint, not_valid: _ } => vec![match &constraint {
            ast::TableConstraint::PrimaryKeyUsingIndex(using) => adopt_index(using, true)?,
            ast::TableConstraint::UniqueUsingIndex(using) => adopt_index(using, false)?,
            other => TableAction::AddConstraint(constraints::of_table(other)?),
        }],
        AlterTableOperation::DropConstraint { name, if_exists, drop_behavior } => {
            let cascade = drop_behavior == Some(ast::DropBehavior::Cascade);
            vec![TableAction::DropConstraint { name: identifier(&name), if_exists, cascade }]
        }

        AlterTableOperation::OwnerTo { new_owner } => vec![TableAction::Own {
            owner: match new_owner {
                ast::Owner::Ident(name) => RoleSpec::Name(identifier(&name)),
                ast::Owner::CurrentRole | ast::Owner::CurrentUser => RoleSpec::Current,
                ast::Owner::SessionUser => RoleSpec::Session,
            },
        }],
        AlterTableOperation::EnableRowLevelSecurity => vec![TableAction::EnableRowSecurity(true)],
        AlterTableOperation::DisableRowLevelSecurity => vec![TableAction::EnableRowSecurity(false)],
        AlterTableOperation::ForceRowLevelSecurity => vec![TableAction::ForceRowSecurity(true)],
        AlterTableOperation::NoForceRowLevelSecurity => vec![TableAction::ForceRowSecurity(false)],
        AlterTableOperation::ValidateConstraint { name } => {
            vec![TableAction::ValidateConstraint { name: identifier(&name) }]
        }
        other => return Err(SqlError::unsupported(format!("ALTER TABLE ... {other} is not supported"))),
    })
}

fn adopt_index(using: &ast::ConstraintUsingIndex, is_primary: bool) -> Result<TableAction, SqlError> {
    let ast::ConstraintUsingIndex { name, index_name, characteristics } = using;
    constraints::check_characteristics(characteristics.as_ref())?;
    Ok(TableAction::AdoptIndex { name: name.as_ref().map(identifier), index: identifier(index_name), is_primary })
}

fn column_action(column: String, operation: AlterColumnOperation) -> Result<TableAction, SqlError> {
    Ok(match operation {
        AlterColumnOperation::SetNotNull => TableAction::SetNotNull { column, not_null: true },
        AlterColumnOperation::DropNotNull => TableAction::SetNotNull { column, not_null: false },
        AlterColumnOperation::SetDefault { value } => {
            TableAction::SetDefault { column, default: Some(Box::new(value)) }
        }
        AlterColumnOperation::DropDefault => TableAction::SetDefault { column, default: None },
        AlterColumnOperation::SetDataType { data_type, using, had_set: _ } => TableAction::SetType(NewType {
            column,
            sql_type: stored_type(&data_type)?,
            modifier: modifier(&data_type)?,
            user_type: user_type(&data_type),
            collation: None,
            using: using.map(Box::new),
        }),
        AlterColumnOperation::AddGenerated { .. } => {
            return Err(SqlError::unsupported("ALTER COLUMN ... ADD GENERATED among other actions is not supported"));
        }
    })
}

/// Parses CREATE INDEX. Whatever its method, each plain column of the index gets filters.
pub(crate) fn create_index(create: ast::CreateIndex) -> Result<TableChange, SqlError> {
    let ast::CreateIndex {
        name,
        table_name,
        unique,
        if_not_exists,
        nulls_distinct,
        concurrently,
        using: _,
        columns: _,
        r#async: _,
        include: _,
        with: _,
        predicate: _,
        index_options: _,
        alter_options: _,
    } = &create;
    let index = WrittenConstraint::Index {
        name: name.as_ref().map(object_name).transpose()?.map(|name| name.name),
        shape: Box::new(IndexShape::of_statement(&create)),
        is_unique: *unique,
        nulls_equal: *nulls_distinct == Some(false),
    };
    let actions = vec![TableAction::AddIndex { index, if_not_exists: *if_not_exists, is_concurrent: *concurrently }];
    Ok(TableChange { table: object_name(table_name)?, if_exists: false, actions, tag: "CREATE INDEX" })
}
