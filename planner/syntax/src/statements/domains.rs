//! Parses CREATE and ALTER DOMAIN. A domain is defined and changed as the only column of a table is.

use meridian_planner_base::error::SqlError;
use meridian_proto::object::Domain;
use meridian_proto::sqlstate::SYNTAX_ERROR;

use super::alter_table::{column_action, table_action};
use super::columns::column_named;
use crate::name::QualifiedName;
use crate::parser::{TextOrigin, read_all};
use crate::parts::constraints::WrittenConstraint;
use crate::parts::objects::{CreateObject, NewObject, ObjectChange};
use crate::parts::table_changes::TableAction;
use crate::parts::tables::{ColumnValue, CreateTable};
use crate::statement::Statement;
use crate::tokens::TokenCursor;

/// `CREATE DOMAIN name [AS] type [DEFAULT value] [NOT NULL] [[CONSTRAINT name] CHECK (condition)]...`
pub(crate) fn create_domain(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(2);
    let (schema, name) = cursor.qualified()?;
    cursor.eat_word("as");
    let column = read_all(TextOrigin::Client, cursor, |parser| column_named(parser, Domain::VALUE.to_owned()))?;

    let has_only_checks =
        column.constraints.iter().all(|constraint| matches!(constraint, WrittenConstraint::Check { .. }));
    if column.sequence.is_some() || matches!(column.value, Some(ColumnValue::Generated(_))) || !has_only_checks {
        return Err(SqlError::new(SYNTAX_ERROR, "a domain can only have DEFAULT, NOT NULL and CHECK"));
    }

    let name = QualifiedName { schema, name };
    let kind = NewObject::Domain(Box::new(CreateTable::of_type(vec![column])?));
    Ok(Statement::CreateObject(CreateObject { name, kind, replaces: false, if_not_exists: false }.into()))
}

/// The action of ALTER DOMAIN on the default or the constraints.
pub(crate) fn domain_change(cursor: &mut TokenCursor) -> Result<ObjectChange, SqlError> {
    use TableAction::{AddConstraint, DropConstraint, RenameConstraint, SetDefault, SetNotNull, ValidateConstraint};

    let is_on_value = cursor.is_word_at(1, "default") || cursor.is_word_at(1, "not");
    let actions = read_all(TextOrigin::Client, cursor, |parser| match is_on_value {
        true => column_action(parser, Domain::VALUE.to_owned()),
        false => table_action(parser, "column"),
    })?;
    match actions.as_slice() {
        [SetDefault { .. } | SetNotNull { .. } | DropConstraint { .. } | RenameConstraint { .. }]
        | [ValidateConstraint { .. } | AddConstraint(WrittenConstraint::Check { .. })] => {
            Ok(ObjectChange::Domain(actions))
        }
        _ => Err(SqlError::unsupported("this form of ALTER DOMAIN is not supported")),
    }
}
