//! Foreign keys. Inserted rows must refer to existing rows. Rows that refer to deleted rows prevent the deletion, or
//! are deleted or changed with them.

mod reference;
mod lookups;
mod checks;
mod actions;
mod events;

use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_proto::catalog::Table;

use super::ConstraintChecker;
use crate::parts::table_keys::referring;

/// Whether foreign keys lead to or from a table.
#[must_use]
pub fn has_references(table: &Table, catalog: &StatementCatalog) -> bool {
    let may_be_referenced = table.hypertable().is_none() && !table.constraints.is_empty();
    table.constraints.iter().any(|constraint| constraint.foreign().is_some())
        || may_be_referenced && !referring(catalog, table.id).is_empty()
}

impl ConstraintChecker {
    /// Whether writes to a table check and follow foreign keys.
    fn enforces(&self, table: &Table) -> bool {
        !table.skips_foreign_keys && !self.environment.settings().is_replica()
    }
}
