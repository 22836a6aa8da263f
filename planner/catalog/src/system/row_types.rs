//! The row types of tables and views in `pg_type`. Such a type has the OID of its relation.

use meridian_proto::modifier::ARRAY_OID_BIT;

use super::cached;
use super::enums::{ARRAY_FUNCTIONS, ARRAY_SUBSCRIPT_HANDLER, RECORD_FUNCTIONS, type_columns};
use super::relations::{RelationRow, built_in};
use super::values::NamedRow;
use crate::statement_catalog::StatementCatalog;

pub(super) fn rows(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let relations = cached::relations(catalog);
    relations.iter().filter(|relation| relation.has_row_type()).flat_map(type_and_array).collect()
}

/// The row types of the system catalogs themselves.
pub(super) fn built_in_rows() -> Vec<NamedRow> {
    built_in().iter().flat_map(type_and_array).collect()
}

fn type_and_array(relation: &RelationRow) -> [NamedRow; 2] {
    let layout = (-1, false, "d", "x", 0);
    let array_oid = relation.oid | ARRAY_OID_BIT;

    let mut own = type_columns(relation.owner, relation.schema_oid, ["c", "C"], RECORD_FUNCTIONS, layout);
    own.extend([
        ("oid", relation.oid.into()),
        ("typname", relation.name.as_str().into()),
        ("typarray", array_oid.into()),
        ("typrelid", relation.oid.into()),
    ]);

    let mut array = type_columns(relation.owner, relation.schema_oid, ["b", "A"], ARRAY_FUNCTIONS, layout);
    array.extend([
        ("oid", array_oid.into()),
        ("typname", format!("_{}", relation.name).into()),
        ("typelem", relation.oid.into()),
        ("typsubscript", ARRAY_SUBSCRIPT_HANDLER.into()),
    ]);
    [own, array]
}
