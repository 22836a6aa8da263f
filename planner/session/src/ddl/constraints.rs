//! Converts constraints of a statement to those of the catalog. Columns and tables are resolved. Constraints without a
//! name get the name that PostgreSQL would choose.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::new_objects::relation_exists;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statements::constraints::{ConstraintSpec, SpecKind};
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ConstraintKind, ForeignKey, KeyConstraint};
use meridian_proto::packed::PackedType;
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::role::Privileges;
use meridian_proto::sqlstate::{
    DATATYPE_MISMATCH, DUPLICATE_COLUMN, DUPLICATE_OBJECT, INVALID_COLUMN_REFERENCE, INVALID_FOREIGN_KEY,
    INVALID_TABLE_DEFINITION, UNDEFINED_COLUMN, UNDEFINED_OBJECT,
};
use meridian_proto::{ColumnId, SqlType, TableId};

use meridian_planner_write::parts::table_keys::check_one_spelling;

use super::default_names::{default_name, name_parts};

/// Adds constraints to a table whose columns are complete.
pub(crate) fn add_constraints(
    table: &mut Table,
    specs: &[ConstraintSpec],
    catalog: &StatementCatalog,
) -> Result<(), SqlError> {
    // A foreign key may refer to a key that is written after it. PostgreSQL checks the primary key first.
    let mut specs: Vec<_> = specs.iter().collect();
    specs.sort_by_key(|spec| match &spec.kind {
        SpecKind::Key(key) => u8::from(!key.is_primary),
        _ => 2,
    });
    for spec in specs {
        let constraint = constraint(table, spec, catalog)?;
        table.constraints.push(constraint);
    }
    let primary = table.primary_key().map_or_default(|key| key.columns.clone());
    table.schema.columns.iter_mut().for_each(|column| column.not_null |= primary.contains(&column.id));
    Ok(table.check_keys()?)
}

fn constraint(table: &Table, spec: &ConstraintSpec, catalog: &StatementCatalog) -> Result<Constraint, SqlError> {
    let neighbours = catalog.tables();
    let neighbours = neighbours.iter().filter(|other| other.namespace == table.namespace && other.id != table.id);
    let all: Vec<&Constraint> = neighbours.flat_map(|other| &other.constraints).chain(&table.constraints).collect();
    let taken: BTreeSet<&str> = all.iter().map(|constraint| constraint.name.as_str()).collect();
    let columns = ids(table, &spec.columns)?;
    if matches!(spec.kind, SpecKind::Key(_) | SpecKind::Index(_)) {
        check_sortable(table, &columns)?;
    }
    if matches!(spec.kind, SpecKind::Key(_)) {
        check_spelling(table, &columns, catalog)?;
    }
    let (kind, label) = match &spec.kind {
        SpecKind::Key(key) => {
            if key.is_primary && table.primary_key().is_some() {
                let message = format!("multiple primary keys for table \"{}\" are not allowed", table.name);
                return Err(SqlError::new(INVALID_TABLE_DEFINITION, message));
            }
            if columns.iter().collect::<BTreeSet<_>>().len() < columns.len() {
                return Err(SqlError::new(DUPLICATE_COLUMN, "a column appears twice in a key"));
            }
            (
                ConstraintKind::Key(key.clone()),
                match key {
                    KeyConstraint { is_primary: true, .. } => "pkey",
                    KeyConstraint { is_index: true, .. } => "idx",
                    _ => "key",
                },
            )
        }
        SpecKind::Check(condition) => (ConstraintKind::Check(condition.clone()), "check"),
        SpecKind::Index(definition) => (ConstraintKind::Index(definition.clone()), "idx"),
        SpecKind::Foreign { table: other, columns: named, on_delete, on_update, timing, is_full, set_on_delete } => {
            let (id, referred) = referred(table, other, named, catalog)?;
            if referred.len() != columns.len() {
                let message = "number of referencing and referenced columns for foreign key disagree";
                return Err(SqlError::new(INVALID_FOREIGN_KEY, message));
            }
            let other = catalog.table(id).filter(|_| id != table.id);
            check_comparable((table, &columns), (other.as_deref().unwrap_or(table), &referred), catalog)?;
            let place = |(id, name): (ColumnId, &String)| {
                let message =
                    format!("column \"{name}\" referenced in ON DELETE SET action must be part of foreign key");
                let place = columns.iter().position(|own| *own == id);
                place.map(|place| place as u32).ok_or_else(|| SqlError::new(INVALID_COLUMN_REFERENCE, message))
            };
            let set = ids(table, set_on_delete)?.into_iter().zip(set_on_delete).map(place);
            let foreign = ForeignKey {
                is_full: *is_full,
                set_on_delete: set.collect::<Result<_, _>>()?,
                table: id,
                columns: referred,
                on_delete: *on_delete,
                on_update: *on_update,
                timing: *timing,
            };
            (ConstraintKind::Foreign(foreign), "fkey")
        }
    };
    let name = match &spec.name {
        Some(name) => name.clone(),
        None => default_name(&table.name, &name_parts(spec), label, &taken),
    };
    let made = Constraint { oid: 0, name, columns, kind };
    if has_index(&made) && all.iter().any(|other| has_index(other) && other.name == made.name) {
        return Err(relation_exists(&made.name));
    }
    check_constraint_name(table, &made.name)?;
    Ok(made)
}

/// Rejects the columns of a key or an index if one of them has no equality.
pub(crate) fn check_sortable(table: &Table, columns: &[ColumnId]) -> Result<(), SqlError> {
    if columns.iter().filter_map(|id| table.schema.column(*id)).all(|column| column.sql_type != SqlType::Json) {
        return Ok(());
    }
    let message = "data type json has no default operator class for access method \"btree\"";
    Err(SqlError::new(UNDEFINED_OBJECT, message).with_hint("Use jsonb."))
}

/// Rejects the columns of a key if one has a composite type whose equal values may be stored as different strings.
pub(crate) fn check_spelling(table: &Table, columns: &[ColumnId], catalog: &StatementCatalog) -> Result<(), SqlError> {
    columns
        .iter()
        .filter_map(|id| table.schema.column(*id))
        .try_for_each(|column| check_one_spelling(&catalog.type_of(column)))
}

pub(crate) fn check_constraint_name(table: &Table, name: &str) -> Result<(), SqlError> {
    if table.constraints.iter().all(|other| other.name != name) {
        return Ok(());
    }
    Err(SqlError::new(
        DUPLICATE_OBJECT,
        format!("constraint \"{name}\" for relation \"{}\" already exists", table.name),
    ))
}

pub(crate) fn has_index(constraint: &Constraint) -> bool {
    matches!(constraint.kind, ConstraintKind::Key(_) | ConstraintKind::Index(_))
}

/// The table that has an index of this name, and the index's position among its constraints.
pub(crate) fn find_index(catalog: &StatementCatalog, name: &QualifiedName) -> Option<(Arc<Table>, usize)> {
    let tables = catalog.tables();
    let mut searched =
        catalog.namespaces(name).flat_map(|schema| tables.iter().filter(move |table| table.namespace == schema));
    searched.find_map(|table| {
        Some((
            Arc::clone(table),
            table.constraints.iter().position(|constraint| has_index(constraint) && constraint.name == name.name)?,
        ))
    })
}

pub(crate) fn foreign_to_hypertable(table: &Table) -> SqlError {
    SqlError::unsupported(format!("cannot have a foreign key to hypertable \"{}\"", table.name)).with_detail(
        "Chunks are dropped without a look at their rows, so a reference to a row could not be kept valid.",
    )
}

/// Rejects a foreign key whose values cannot be compared with those of its key.
fn check_comparable(
    own: (&Table, &[ColumnId]),
    key: (&Table, &[ColumnId]),
    catalog: &StatementCatalog,
) -> Result<(), SqlError> {
    let family = |sql_type: &SqlType| match sql_type {
        SqlType::Int2 | SqlType::Int4 => SqlType::Int8,
        SqlType::Float4 => SqlType::Float8,
        SqlType::Numeric(_) => SqlType::Numeric(None),
        SqlType::Varchar(_) | SqlType::Char(_) => SqlType::Text,
        SqlType::Packed(packed) if packed.is_bits() => SqlType::Packed(PackedType::Varbit(None)),
        other => other.clone(),
    };
    let pairs =
        own.1.iter().zip(key.1).filter_map(|(from, to)| own.0.schema.column(*from).zip(key.0.schema.column(*to)));
    for (from, to) in pairs {
        let (from_type, to_type) = (catalog.type_of(from), catalog.type_of(to));
        let families = (family(&from_type), family(&to_type));
        if families == (SqlType::Packed(PackedType::Citext), SqlType::Text) {
            return Err(SqlError::unsupported("a foreign key from citext to text is not supported"));
        }
        if families.0 != families.1 && families != (SqlType::Int8, SqlType::Numeric(None)) {
            let detail = format!(
                "Key columns \"{}\" and \"{}\" are of incompatible types: {from_type} and {to_type}.",
                from.name, to.name
            );
            return Err(
                SqlError::new(DATATYPE_MISMATCH, "foreign key constraint cannot be implemented").with_detail(detail)
            );
        }
    }
    Ok(())
}

pub(crate) fn ids(table: &Table, names: &[String]) -> Result<Vec<ColumnId>, SqlError> {
    let id = |name: &String| {
        let missing = || SqlError::new(UNDEFINED_COLUMN, format!("column \"{name}\" named in key does not exist"));
        table.schema.position(name).map(|position| table.schema.columns[position].id).ok_or_else(missing)
    };
    names.iter().map(id).collect()
}

/// The table and key that a REFERENCES clause refers to. A table that the catalog has yet to create has the id 0.
fn referred(
    own: &Table,
    name: &QualifiedName,
    columns: &[String],
    catalog: &StatementCatalog,
) -> Result<(TableId, Vec<ColumnId>), SqlError> {
    let is_own = name.name == own.name && name.schema.as_ref().is_none_or(|schema| *schema == own.namespace);
    let found = if is_own { None } else { Some(catalog.target(name)?) };
    let other = found.as_deref().unwrap_or(own);
    if !is_own {
        let positions: Vec<usize> = match other.primary_key() {
            Some(key) if columns.is_empty() => {
                key.columns.iter().filter_map(|id| other.schema.position_of(*id)).collect()
            }
            _ => columns.iter().filter_map(|name| other.schema.position(name)).collect(),
        };
        catalog.check_columns(other, Privileges::REFERENCES, &positions)?;
    }
    if other.hypertable().is_some() {
        return Err(foreign_to_hypertable(other));
    }
    if pending_ddl_of(&own.namespace) != pending_ddl_of(&other.namespace) {
        let kind = if pending_ddl_of(&own.namespace).is_some() { "temporary" } else { "permanent" };
        return Err(SqlError::new(
            INVALID_TABLE_DEFINITION,
            format!("constraints on {kind} tables may reference only {kind} tables"),
        ));
    }
    let id = other.id;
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
            return Err(SqlError::new(INVALID_FOREIGN_KEY, message));
        }
        return Ok((id, columns));
    }
    let Some(key) = other.primary_key() else {
        let message = format!("there is no primary key for referenced table \"{}\"", other.name);
        return Err(SqlError::new(UNDEFINED_OBJECT, message));
    };
    Ok((id, key.columns.clone()))
}
