//! ALTER TABLE ADD PRIMARY KEY or UNIQUE with USING INDEX. The unique index becomes the constraint and keeps its OID,
//! so only NOT NULL is checked against the rows.

use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ConstraintKind, KeyConstraint};
use meridian_proto::sqlstate::{
    DUPLICATE_TABLE, INVALID_TABLE_DEFINITION, OBJECT_NOT_IN_PREREQUISITE_STATE, UNDEFINED_OBJECT, WRONG_OBJECT_TYPE,
};
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::alter_table::with_constraint_renamed;
use super::constraints::has_index;

impl DdlExecutor<'_> {
    pub(super) async fn adopt_index(
        &mut self,
        mut table: Table,
        index: &str,
        name: Option<&str>,
        is_primary: bool,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let catalog = self.session.current_catalog();
        let position = table.constraints.iter().position(|constraint| is_index_named(constraint, index));
        let position = position.ok_or_else(|| no_index(&table, index, &catalog))?;
        let key = adoptable_key(&table.constraints[position])?;
        if is_primary && table.primary_key().is_some() {
            let message = format!("multiple primary keys for table \"{}\" are not allowed", table.name);
            return Err(SqlError::new(INVALID_TABLE_DEFINITION, message));
        }
        // The definition of a constraint has no place for the options of its parts.
        let key = KeyConstraint { is_primary, is_index: false, options: Vec::new(), ..key };
        table.constraints[position].kind = ConstraintKind::Key(key);
        let columns = table.constraints[position].columns.iter().filter_map(|id| table.schema.column(*id));
        let required: Vec<_> = columns.filter(|_| is_primary).map(|column| column.name.clone()).collect();
        if let Some(name) = name.filter(|name| *name != index) {
            catalog.check_free(&table.namespace, name)?;
            if has_index_in_schema(&table, name, &catalog) {
                return Err(SqlError::new(DUPLICATE_TABLE, format!("relation \"{name}\" already exists")));
            }
            table = with_constraint_renamed(table, index, name)?;
        }
        let id = table.id;
        self.session.queue_table(table)?;
        for column in &required {
            self.set_not_null(id, column, true, cancel).await?;
        }
        Ok(())
    }
}

fn is_index_named(constraint: &Constraint, name: &str) -> bool {
    constraint.name == name && has_index(constraint)
}

fn adoptable_key(index: &Constraint) -> Result<KeyConstraint, SqlError> {
    let (sqlstate, fault) = match index.key() {
        None => (WRONG_OBJECT_TYPE, "is not unique"),
        Some(key) if !key.is_index => (OBJECT_NOT_IN_PREREQUISITE_STATE, "is already associated with a constraint"),
        Some(key) if !key.parts.is_empty() => (WRONG_OBJECT_TYPE, "contains expressions"),
        Some(key) if key.condition.is_some() => (WRONG_OBJECT_TYPE, "is partial"),
        Some(key) => return Ok(key.clone()),
    };
    Err(SqlError::new(sqlstate, format!("index \"{}\" {fault}", index.name)))
}

fn has_index_in_schema(table: &Table, name: &str, catalog: &StatementCatalog) -> bool {
    catalog.tables().iter().any(|other| {
        other.namespace == table.namespace && other.constraints.iter().any(|known| is_index_named(known, name))
    })
}

fn no_index(table: &Table, index: &str, catalog: &StatementCatalog) -> SqlError {
    if has_index_in_schema(table, index, catalog) {
        let message = format!("index \"{index}\" does not belong to table \"{}\"", table.name);
        return SqlError::new(OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    }
    SqlError::new(UNDEFINED_OBJECT, format!("index \"{index}\" does not exist"))
}
