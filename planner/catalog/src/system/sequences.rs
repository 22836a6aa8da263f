//! Sequences as the catalogs tell of them.

use std::sync::Arc;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_proto::TableId;
use meridian_proto::constraint::GeneratedKind;
use meridian_proto::object::{Object, ObjectKind, Sequence};
use meridian_proto::sqlstate::UNDEFINED_COLUMN;

use super::constants::PG_CLASS;
use super::roles;
use super::values::{Named, yes_or_no};
use crate::statement_catalog::StatementCatalog;

/// OID of bigint, which all sequences count in.
const BIGINT: u32 = 20;

pub(super) fn rows(catalog: &StatementCatalog, relation: &str) -> Option<Vec<Named>> {
    let make: fn(&StatementCatalog, &Object, &Sequence) -> Named = match relation {
        "pg_sequence" => sequence_row,
        "pg_sequences" => sequences_row,
        _ => return None,
    };
    Some(each(catalog, |object, sequence| make(catalog, object, sequence)))
}

fn each(catalog: &StatementCatalog, row: impl Fn(&Object, &Sequence) -> Named) -> Vec<Named> {
    let of_object = |object: &Arc<Object>| match &object.kind {
        ObjectKind::Sequence(sequence) => Some(row(object, sequence)),
        _ => None,
    };
    catalog.objects().iter().filter_map(of_object).collect()
}

fn sequence_row(_catalog: &StatementCatalog, object: &Object, sequence: &Sequence) -> Named {
    vec![
        ("seqrelid", object.oid.into()),
        ("seqtypid", BIGINT.into()),
        ("seqstart", sequence.start.into()),
        ("seqincrement", sequence.increment.into()),
        ("seqmax", sequence.max.into()),
        ("seqmin", sequence.min.into()),
        ("seqcache", 1.into()),
        ("seqcycle", sequence.cycles.into()),
    ]
}

/// The last value is known to the gateways that give values out, not here.
fn sequences_row(catalog: &StatementCatalog, object: &Object, sequence: &Sequence) -> Named {
    vec![
        ("schemaname", object.namespace.as_str().into()),
        ("sequencename", object.name.as_str().into()),
        ("sequenceowner", roles::owner_name(catalog, object.oid).into()),
        ("data_type", BIGINT.into()),
        ("start_value", sequence.start.into()),
        ("min_value", sequence.min.into()),
        ("max_value", sequence.max.into()),
        ("increment_by", sequence.increment.into()),
        ("cycle", sequence.cycles.into()),
        ("cache_size", 1.into()),
    ]
}

/// `information_schema.sequences`, which leaves out those of identity columns.
pub(super) fn information(catalog: &StatementCatalog) -> Vec<Named> {
    let database = catalog.database.as_str();
    let identities: Vec<_> =
        owned(catalog).into_iter().filter(|owned| owned.is_identity).map(|owned| owned.oid).collect();
    let row = |object: &Object, sequence: &Sequence| {
        vec![
            ("sequence_catalog", database.into()),
            ("sequence_schema", object.namespace.as_str().into()),
            ("sequence_name", object.name.as_str().into()),
            ("data_type", "bigint".into()),
            ("numeric_precision", 64.into()),
            ("numeric_precision_radix", 2.into()),
            ("numeric_scale", 0.into()),
            ("start_value", sequence.start.to_string().into()),
            ("minimum_value", sequence.min.to_string().into()),
            ("maximum_value", sequence.max.to_string().into()),
            ("increment", sequence.increment.to_string().into()),
            ("cycle_option", yes_or_no(sequence.cycles).into()),
        ]
    };
    let is_listed = |object: &Arc<Object>| !identities.contains(&object.oid);
    let objects = catalog.objects().into_iter().filter(is_listed);
    objects
        .filter_map(|object| match &object.kind {
            ObjectKind::Sequence(sequence) => Some(row(&object, sequence)),
            _ => None,
        })
        .collect()
}

/// A sequence that goes with a column.
struct Owned {
    oid: u32,
    /// As `pg_get_serial_sequence` names it.
    name: String,
    table: TableId,
    column: String,
    /// From 1.
    number: i64,
    is_identity: bool,
}

fn owned(catalog: &StatementCatalog) -> Vec<Owned> {
    let tables = catalog.tables();
    let of_object = |object: &Arc<Object>| {
        let ObjectKind::Sequence(Sequence { owner: Some((table, column)), .. }) = &object.kind else { return None };
        let table = tables.iter().find(|known| known.id == *table)?;
        let place = table.schema.columns.iter().position(|known| known.id == *column)?;
        Some(Owned {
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
pub(super) fn owners(catalog: &StatementCatalog) -> Vec<Named> {
    let row = |owned: Owned| {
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
    let is_its = |owned: &Owned| owned.table.0 == table && owned.column == column;
    Ok(owned(catalog).into_iter().find(is_its).map(|owned| owned.name))
}
