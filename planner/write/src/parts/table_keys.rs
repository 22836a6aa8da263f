//! The unique keys of a table, and the foreign keys that lead to it.

use std::sync::Arc;

pub use crate::keys::{keys_of, refers_to_itself};
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::Constraint;
use meridian_proto::key_hash::has_one_spelling;
use meridian_proto::{SqlType, TableId};

pub const MIXED_NULLS: &str = "MATCH FULL does not allow mixing of null and nonnull key values.";

/// The foreign keys that refer to a table, its own included, each with the table that has it.
pub fn referring(catalog: &StatementCatalog, table: TableId) -> Vec<(Arc<Table>, Constraint)> {
    let mut found = Vec::new();
    for other in catalog.view.tables().filter_map(|other| catalog.overlay.table(other)) {
        let points = other
            .constraints
            .iter()
            .filter(|constraint| constraint.foreign().is_some_and(|foreign| foreign.table == table));
        found.extend(points.map(|constraint| (Arc::clone(&other), constraint.clone())));
    }
    found
}

pub fn check_one_spelling(sql_type: &SqlType) -> Result<(), SqlError> {
    if sql_type.record().is_none_or(|record| record.oid == 0) || has_one_spelling(sql_type) {
        return Ok(());
    }
    Err(SqlError::unsupported(format!("unique keys on type {sql_type} are not supported"))
        .with_hint("Create a unique index on the fields, such as ((c).a)."))
}
