//! The keys and foreign keys of a table, as its own definition shows them.

use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, KeyConstraint, ReferenceAction};

/// The keys of a table, each with its constraint.
pub fn keys_of(table: &Table) -> impl Iterator<Item = (&Constraint, &KeyConstraint)> {
    table.constraints.iter().filter_map(|constraint| constraint.key().map(|key| (constraint, key)))
}

/// Whether any key has the column at this position.
#[must_use]
pub fn is_in_key(table: &Table, position: usize) -> bool {
    let column = table.schema.columns[position].id;
    keys_of(table).any(|(constraint, _)| constraint.columns.contains(&column))
}

#[must_use]
pub fn has_foreign_keys(table: &Table) -> bool {
    table.constraints.iter().any(|constraint| constraint.foreign().is_some())
}

#[must_use]
pub fn refers_to_itself(table: &Table) -> bool {
    table.constraints.iter().filter_map(Constraint::foreign).any(|foreign| foreign.table == table.id)
}

/// Whether few rows share the values of a key's columns, so that a shard can search by them.
#[must_use]
pub fn is_searchable(table: &Table, constraint: &Constraint, key: &KeyConstraint) -> bool {
    let has_columns = constraint.columns.iter().any(|column| table.schema.position_of(*column).is_some());
    key.parts.is_empty() || (table.hypertable().is_some() && has_columns)
}

/// Whether an action changes or deletes the referring rows.
#[must_use]
pub fn changes_rows(action: ReferenceAction) -> bool {
    !matches!(action, ReferenceAction::NoAction | ReferenceAction::Restrict)
}
