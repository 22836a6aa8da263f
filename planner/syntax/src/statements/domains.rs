//! Parses CREATE and ALTER DOMAIN. A domain is defined and changed as a column is, so the rest of each statement is
//! read as that of a table with one column.

use meridian_planner_base::error::SqlError;
use meridian_proto::object::Domain;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::ast;

use super::alter_table::alter_table;
use super::columns::create_table;
use crate::name::QualifiedName;
use crate::parts::constraints::WrittenConstraint;
use crate::parts::objects::{CreateObject, NewObject, ObjectChange};
use crate::parts::table_changes::TableAction;
use crate::parts::tables::ColumnValue;
use crate::statement::Statement;
use crate::tokens::TokenCursor;
use crate::trees::parse_within;

/// `CREATE DOMAIN name [AS] type [DEFAULT value] [NOT NULL] [[CONSTRAINT name] CHECK (condition)]...`
pub(crate) fn create_domain(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(2);
    let (schema, name) = cursor.qualified()?;
    let _ = cursor.eat_word("as");
    let ast::Statement::CreateTable(table) = within(cursor, &format!("CREATE TABLE t (\"{}\"", Domain::VALUE), ")")?
    else {
        return Err(cursor.error());
    };
    let table = create_table(&table)?;
    let has_only_checks =
        table.constraints.iter().all(|constraint| matches!(constraint, WrittenConstraint::Check { .. }));
    let is_generated = matches!(table.values.as_slice(), [(_, ColumnValue::Generated(_))]);
    if table.columns.len() != 1 || !table.sequences.is_empty() || is_generated || !has_only_checks {
        return Err(SqlError::new(SYNTAX_ERROR, "a domain can only have DEFAULT, NOT NULL and CHECK"));
    }
    let (name, kind) = (QualifiedName { schema, name }, NewObject::Domain(Box::new(table)));
    Ok(Statement::CreateObject(CreateObject { name, kind, replaces: false, if_not_exists: false }.into()))
}

/// The action of ALTER DOMAIN on the default or the constraints.
pub(crate) fn domain_change(cursor: &mut TokenCursor) -> Result<ObjectChange, SqlError> {
    use TableAction::{AddConstraint, DropConstraint, RenameConstraint, SetDefault, SetNotNull};
    let is_on_value = cursor.is_word_at(1, "default") || cursor.is_word_at(1, "not");
    let head = if is_on_value { format!("ALTER TABLE t ALTER \"{}\"", Domain::VALUE) } else { "ALTER TABLE t".into() };
    let unsupported = || SqlError::unsupported("this form of ALTER DOMAIN is not supported");

    let ast::Statement::AlterTable(alter) = within(cursor, &head, "")? else { return Err(cursor.error()) };
    let actions = alter_table(alter)?.actions;
    cursor.skip(cursor.rest().len());
    match actions.as_slice() {
        [TableAction::ValidateConstraint { .. }]
        | [SetDefault { .. } | SetNotNull { .. } | DropConstraint { .. } | RenameConstraint { .. }] => {}
        [AddConstraint(WrittenConstraint::Check { .. })] => {}
        _ => return Err(unsupported()),
    }
    Ok(ObjectChange::Domain(actions))
}

/// Parses the rest of a statement between two strings.
pub(super) fn within(cursor: &TokenCursor, before: &str, after: &str) -> Result<ast::Statement, SqlError> {
    parse_within(cursor.text, before, cursor.rest(), after)
}
