//! Sequences as the catalogs show them.

use std::sync::Arc;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_proto::TableId;
use meridian_proto::constraint::GeneratedKind;
use meridian_proto::object::{ObjectKind, SchemaObject, Sequence};
use meridian_proto::sqlstate::UNDEFINED_COLUMN;

use super::constants::PG_CLASS;
use super::roles;
use super::values::{NamedRow, yes_or_no};
use crate::statement_catalog::StatementCatalog;

/// The OID, the name and the bits of a sequence's type. The catalog keeps only the limits that the type has set.
fn type_of(sequence: &Sequence) -> (u32, &'static str, i32) {
    let is_of = |min: i64, max: i64| {
        (sequence.max == max && sequence.min >= min) || (sequence.min == min && sequence.max <= max)
    };
    if is_of(i16::MIN.into(), i16::MAX.into()) {
        (21, "smallint", 16)
    } else if is_of(i32::MIN.into(), i32::MAX.into()) {
        (23, "integer", 32)
    } else {
        (20, "bigint", 64)
    }
}

pub(super) fn rows(catalog: &StatementCatalog, relation: &str) -> Option<Vec<NamedRow>> {
    (relation == "pg_sequence").then(|| each(catalog, sequence_row))
}

fn each(catalog: &StatementCatalog, row: impl Fn(&SchemaObject, &Sequence) -> NamedRow) -> Vec<NamedRow> {
    let of_object = |object: &Arc<SchemaObject>| match &object.kind {
        ObjectKind::Sequence(sequence) => Some(row(object, sequence)),
        _ => None,
    };
    catalog.objects().iter().filter_map(of_object).collect()
}

fn sequence_row(object: &SchemaObject, sequence: &Sequence) -> NamedRow {
    vec![
        ("seqrelid", object.oid.into()),
        ("seqtypid", type_of(sequence).0.into()),
        ("seqstart", sequence.start.into()),
        ("seqincrement", sequence.increment.into()),
        ("seqmax", sequence.max.into()),
        ("seqmin", sequence.min.into()),
        ("seqcache", 1.into()),
        ("seqcycle", sequence.cycles.into()),
    ]
}

/// A row of `pg_sequences` without its last value.
pub(super) fn sequences_row(catalog: &StatementCatalog, object: &SchemaObject, sequence: &Sequence) -> NamedRow {
    vec![
        ("schemaname", object.namespace.as_str().into()),
        ("sequencename", object.name.as_str().into()),
        ("sequenceowner", roles::owner_name(catalog, object.oid).into()),
        ("data_type", type_of(sequence).0.into()),
        ("start_value", sequence.start.into()),
        ("min_value", sequence.min.into()),
        ("max_value", sequence.max.into()),
        ("increment_by", sequence.increment.into()),
        ("cycle", sequence.cycles.into()),
        ("cache_size", 1.into()),
    ]
}

/// `information_schema.sequences`, which leaves out those of identity columns.
pub(super) fn information(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let database = catalog.database.as_str();
    let identities: Vec<_> =
        owned(catalog).into_iter().filter(|owned| owned.is_identity).map(|owned| owned.oid).collect();
    let row = |object: &SchemaObject, sequence: &Sequence| {
        vec![
            ("sequence_catalog", database.into()),
            ("sequence_schema", object.namespace.as_str().into()),
            ("sequence_name", object.name.as_str().into()),
            ("data_type", type_of(sequence).1.into()),
            ("numeric_precision", type_of(sequence).2.into()),
            ("numeric_precision_radix", 2.into()),
            ("numeric_scale", 0.into()),
            ("start_value", sequence.start.to_string().into()),
            ("minimum_value", sequence.min.to_string().into()),
            ("maximum_value", sequence.max.to_string().into()),
            ("increment", sequence.increment.to_string().into()),
            ("cycle_option", yes_or_no(sequence.cycles).into()),
        ]
    };
    let is_listed = |object: &Arc<SchemaObject>| !identities.contains(&object.oid);
    let objects = catalog.objects().into_iter().filter(is_listed);
    objects
        .filter_map(|object| match &object.kind {
            ObjectKind::Sequence(sequence) => Some(row(&object, sequence)),
            _ => None,
        })
        .collect()
}

/// The columns of `information_schema.columns` about the sequence of an identity column.
pub(super) fn of_identity(catalog: &StatementCatalog, table: u32, column: &str) -> NamedRow {
    let id = catalog
        .tables()
        .iter()
        .find(|other| other.id.0 == table)
        .and_then(|table| Some((table.id, table.schema.columns[table.schema.position(column)?].id)));
    let rows = each(catalog, |_, sequence| {
        if id.is_none() || sequence.owner != id {
            return Vec::new();
        }
        vec![
            ("identity_start", sequence.start.to_string().into()),
            ("identity_increment", sequence.increment.to_string().into()),
            ("identity_maximum", sequence.max.to_string().into()),
            ("identity_minimum", sequence.min.to_string().into()),
            ("identity_cycle", yes_or_no(sequence.cycles).into()),
        ]
    });
    rows.concat()
}

/// A sequence that goes with a column.
struct OwnedSequence {
    oid: u32,
    /// As `pg_get_serial_sequence` names it.
    name: String,
    table: TableId,
    column: String,
    /// From 1.
    number: i64,
    is_identity: bool,
}

fn owned(catalog: &StatementCatalog) -> Vec<OwnedSequence> {
    let tables = catalog.tables();
    let of_object = |object: &Arc<SchemaObject>| {
        let ObjectKind::Sequence(Sequence { owner: Some((table, column)), .. }) = &object.kind else { return None };
        let table = tables.iter().find(|known| known.id == *table)?;
        let place = table.schema.columns.iter().position(|known| known.id == *column)?;
        Some(OwnedSequence {
            oid: object.oid,
            name: format!("{}.{}", quote_identifier(&object.namespace), quote_identifier(&object.name)),
            table: table.id,
            column: table.schema.columns[place].name.clone(),
            number: place as i64 + 1,
            is_identity: matches!(table.generated(*column), Some(GeneratedKind::Identity { .. })),
        })
    };
    catalog.objects().iter().filter_map(of_object).collect()
}

/// Rows of `pg_depend`: which column a sequence goes with.
pub(super) fn owners(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let row = |owned: OwnedSequence| {
        vec![
            ("classid", PG_CLASS.into()),
            ("objid", owned.oid.into()),
            ("refclassid", PG_CLASS.into()),
            ("refobjid", owned.table.0.into()),
            ("refobjsubid", owned.number.into()),
            ("deptype", if owned.is_identity { "i" } else { "a" }.into()),
        ]
    };
    owned(catalog).into_iter().map(row).collect()
}

/// `pg_get_serial_sequence`
pub(super) fn of_column(catalog: &StatementCatalog, table: u32, column: &str) -> Result<Option<String>, SqlError> {
    if let Some(table) = catalog.tables().iter().find(|known| known.id.0 == table)
        && table.schema.position(column).is_none()
    {
        let message = format!("column \"{column}\" of relation \"{}\" does not exist", table.name);
        return Err(SqlError::new(UNDEFINED_COLUMN, message));
    }
    let is_its = |owned: &OwnedSequence| owned.table.0 == table && owned.column == column;
    Ok(owned(catalog).into_iter().find(is_its).map(|owned| owned.name))
}
