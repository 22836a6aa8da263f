//! GRANT and REVOKE on single columns, and the grants of a column that is dropped or replaced.

use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_proto::ColumnId;
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::role::{AccessChange, Grant, Privileges};
use meridian_proto::sqlstate::{INVALID_GRANT_OPERATION, UNDEFINED_COLUMN};

use super::DdlExecutor;
use super::create_table::relation_name;

impl DdlExecutor<'_> {
    /// Takes all grants from a column, and gives them to its successor if it has one.
    pub(super) fn move_column_grants(
        &mut self,
        table: &Table,
        column: ColumnId,
        successor: Option<ColumnId>,
    ) -> Result<(), SqlError> {
        let access = self.session.current_catalog().view.access(table.id.0);
        for grant in access.grants.iter().copied().filter(|grant| grant.column == column) {
            let given = successor.map(|column| AccessChange::Grant(Grant { column, ..grant }));
            for change in [AccessChange::Revoke { grant, options_only: false }].into_iter().chain(given) {
                let object = relation_name(&table.namespace, &table.name);
                self.session.queue_ddl(MetaCommand::ChangeAccess { object, change })?;
            }
        }
        Ok(())
    }
}

/// The columns that a statement names, by their ids. `shown` is the name of the relation.
pub(super) fn find_granted_columns(
    named: &[(String, Privileges)],
    relation: u32,
    shown: &str,
    catalog: &StatementCatalog,
) -> Result<Vec<(ColumnId, Privileges)>, SqlError> {
    let mut found = Vec::new();
    for (name, privileges) in named {
        let columns = catalog.grantable_columns(relation);
        if columns.is_empty() {
            return Err(SqlError::new(INVALID_GRANT_OPERATION, "column privileges are only valid for relations"));
        }
        let Some((_, id)) = columns.into_iter().find(|(known, _)| known == name) else {
            let message = format!("column \"{name}\" of relation \"{shown}\" does not exist");
            return Err(SqlError::new(UNDEFINED_COLUMN, message));
        };
        found.push((id, *privileges));
    }
    Ok(found)
}
