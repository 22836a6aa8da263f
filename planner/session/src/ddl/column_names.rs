//! Checks the name of a new or renamed column.

use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::schema::HIDDEN_PREFIX;
use meridian_proto::sqlstate::{DUPLICATE_COLUMN, RESERVED_NAME};

pub(crate) fn check_column_name(table: &Table, name: &str) -> Result<(), SqlError> {
    if name.starts_with(HIDDEN_PREFIX) {
        return Err(SqlError::new(RESERVED_NAME, format!("column name \"{name}\" is reserved")));
    }
    if table.schema.position(name).is_some() {
        return Err(SqlError::new(
            DUPLICATE_COLUMN,
            format!("column \"{name}\" of relation \"{}\" already exists", table.name),
        ));
    }
    Ok(())
}
