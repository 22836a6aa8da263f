//! The columns of a table that a statement names as its destinations.

use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::GeneratedKind;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{DUPLICATE_COLUMN, UNDEFINED_COLUMN};

use crate::Result;

pub fn position_of(table: &Table, name: &str) -> Result<usize> {
    let position = table.schema.columns.iter().position(|column| column.name == name && !column.is_filler());
    position.ok_or_else(|| {
        SqlError::new(UNDEFINED_COLUMN, format!("column \"{name}\" of relation \"{}\" does not exist", table.name))
    })
}

/// Positions of the named columns. Without names, all positions in table order.
pub fn positions(table: &Table, columns: &[String]) -> Result<Vec<usize>> {
    if columns.is_empty() {
        return Ok((0..visible_count(table)).collect());
    }
    let mut positions = Vec::with_capacity(columns.len());
    for name in columns {
        let position = position_of(table, name)?;
        if positions.contains(&position) {
            return Err(listed_twice(name));
        }
        positions.push(position);
    }
    Ok(positions)
}

/// Number of the columns before those that the transaction has dropped.
pub(crate) fn visible_count(table: &Table) -> usize {
    table.schema.columns.iter().filter(|column| !column.is_hidden()).count()
}

pub(crate) fn listed_twice(name: &str) -> SqlError {
    SqlError::new(DUPLICATE_COLUMN, format!("column \"{name}\" specified more than once"))
}

/// The reason for which a column takes no values. `overrides`: identity columns do.
pub fn why_generated(table: &Table, column: &Column, overrides: bool) -> Option<String> {
    let what = match table.generated(column.id)? {
        GeneratedKind::Stored(_) => "a generated column",
        GeneratedKind::Identity { is_always: true } if !overrides => "an identity column defined as GENERATED ALWAYS",
        GeneratedKind::Identity { .. } => return None,
    };
    Some(format!("Column \"{}\" is {what}.", column.name))
}

/// The function that finds a row's chunk. It takes the hypertable's OID, and the columns at
/// [`partitioning_positions`].
pub const CHUNK_OID: &str = "_chunk_oid";

/// The positions of the columns that choose a row's chunk, the time first. Empty for a plain table.
#[must_use]
pub fn partitioning_positions(table: &Table) -> Vec<usize> {
    let Some(hypertable) = table.hypertable() else { return Vec::new() };
    let columns = [hypertable.time_column].into_iter().chain(hypertable.space_columns()).chain(table.hidden_columns());
    columns.filter_map(|id| table.schema.position_of(id)).collect()
}
