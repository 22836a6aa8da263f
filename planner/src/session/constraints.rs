//! Converts constraints of a statement to those of the catalog. Columns and tables are resolved. Constraints without a
//! name get the name that PostgreSQL would choose.

use std::collections::BTreeSet;

use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ConstraintKind, ForeignKey, Key};
use meridian_proto::role::Privileges;
use meridian_proto::{ColumnId, TableId};

use crate::error::SqlError;
use crate::exec::catalog::StatementCatalog;
use crate::sql::constraints::{ConstraintSpec, SpecKind, columns_in};
use crate::sql::parse::parse_expression;
use crate::sql::statement::Name;

/// Maximum length of a name in bytes, as in PostgreSQL.
const NAME_BYTES_MAX: usize = 63;

/// Adds constraints to a table whose columns are complete.
pub(super) fn add_constraints(
    table: &mut Table,
    specs: &[ConstraintSpec],
    catalog: &StatementCatalog,
) -> Result<(), SqlError> {
    for spec in specs {
        let constraint = constraint(table, spec, catalog)?;
        table.constraints.push(constraint);
    }
    Ok(())
}

fn constraint(table: &Table, spec: &ConstraintSpec, catalog: &StatementCatalog) -> Result<Constraint, SqlError> {
    let taken: BTreeSet<&str> = table.constraints.iter().map(|constraint| constraint.name.as_str()).collect();
    let mut columns = ids(table, &spec.columns)?;
    let (kind, label) = match &spec.kind {
        SpecKind::Key(key) => {
            if key.is_primary && table.primary_key().is_some() {
                let message = format!("multiple primary keys for table \"{}\" are not allowed", table.name);
                return Err(SqlError::new("42P16", message));
            }
            if columns.iter().collect::<BTreeSet<_>>().len() < columns.len() {
                return Err(SqlError::new("42701", "a column appears twice in a key"));
            }
            (
                ConstraintKind::Key(*key),
                match key {
                    Key { is_primary: true, .. } => "pkey",
                    Key { is_index: true, .. } => "idx",
                    _ => "key",
                },
            )
        }
        SpecKind::Check(condition) => {
            columns = columns_in(&parse_expression(condition)?)
                .iter()
                .filter_map(|name| table.schema.position(name))
                .map(|position| table.schema.columns[position].id)
                .collect();
            (ConstraintKind::Check(condition.clone()), "check")
        }
        SpecKind::Index(definition) => (ConstraintKind::Index(definition.clone()), "idx"),
        SpecKind::Foreign { table: other, columns: named, on_delete, on_update } => {
            let (id, referred) = referred(table, other, named, catalog)?;
            if referred.len() != columns.len() {
                let message = "number of referencing and referenced columns for foreign key disagree";
                return Err(SqlError::new("42830", message));
            }
            let foreign = ForeignKey { table: id, columns: referred, on_delete: *on_delete, on_update: *on_update };
            (ConstraintKind::Foreign(foreign), "fkey")
        }
    };
    let name = match &spec.name {
        Some(name) => name.clone(),
        None => default_name(table, &columns, label, &taken),
    };
    Ok(Constraint { oid: 0, name, columns, kind })
}

pub(super) fn ids(table: &Table, names: &[String]) -> Result<Vec<ColumnId>, SqlError> {
    let id = |name: &String| {
        let missing = || SqlError::new("42703", format!("column \"{name}\" named in key does not exist"));
        table.schema.position(name).map(|position| table.schema.columns[position].id).ok_or_else(missing)
    };
    names.iter().map(id).collect()
}

/// The table and key that a REFERENCES clause refers to. A reference to the table itself has the id 0, since a new
/// table has no id yet.
fn referred(
    own: &Table,
    name: &Name,
    columns: &[String],
    catalog: &StatementCatalog,
) -> Result<(TableId, Vec<ColumnId>), SqlError> {
    let is_own = name.name == own.name && name.schema.as_ref().is_none_or(|schema| *schema == own.namespace);
    let found = if is_own { None } else { Some(catalog.target(name)?.1) };
    let other = found.as_deref().unwrap_or(own);
    if !is_own {
        catalog.check_table(other, Privileges::REFERENCES)?;
    }
    let id = if is_own { TableId(0) } else { other.id };
    if !columns.is_empty() {
        let columns = ids(other, columns).map_err(|error| {
            SqlError::new(
                &error.sqlstate,
                error.message.replace("named in key", "referenced in foreign key constraint"),
            )
        })?;
        if !other.constraints.iter().any(|key| key.is_key_of(&columns)) {
            let message =
                format!("there is no unique constraint matching given keys for referenced table \"{}\"", other.name);
            return Err(SqlError::new("42830", message));
        }
        return Ok((id, columns));
    }
    let Some(key) = other.primary_key() else {
        let message = format!("there is no primary key for referenced table \"{}\"", other.name);
        return Err(SqlError::new("42704", message));
    };
    Ok((id, key.columns.clone()))
}

/// The default name `table_column_label`, with a number if it is taken.
pub(super) fn default_name(table: &Table, columns: &[ColumnId], label: &str, taken: &BTreeSet<&str>) -> String {
    let named = columns.iter().filter_map(|id| table.schema.column(*id)).map(|column| column.name.as_str());
    let columns = match label {
        "pkey" => String::new(),
        // A condition over several columns is named after the table alone.
        "check" if columns.len() != 1 => String::new(),
        _ => named.collect::<Vec<_>>().join("_"),
    };
    let base = if columns.is_empty() { table.name.clone() } else { format!("{}_{columns}", table.name) };
    let made = |number: Option<u32>| {
        let label = number.map_or_else(|| label.to_owned(), |number| format!("{label}{number}"));
        let mut end = base.len().min(NAME_BYTES_MAX - 1 - label.len());
        while !base.is_char_boundary(end) {
            end -= 1;
        }
        format!("{}_{label}", &base[..end])
    };
    let first = made(None);
    if !taken.contains(first.as_str()) {
        return first;
    }
    (1..).map(|number| made(Some(number))).find(|name| !taken.contains(name.as_str())).unwrap_or(first)
}

/// The keys of a table, each with its constraint.
pub(super) fn keys_of(table: &Table) -> impl Iterator<Item = (&Constraint, &Key)> {
    table.constraints.iter().filter_map(|constraint| constraint.key().map(|key| (constraint, key)))
}
