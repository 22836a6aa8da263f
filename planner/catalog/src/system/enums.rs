//! Enum types in `pg_type` and `pg_enum`, and their names.

use std::sync::Arc;

use meridian_planner_binder::types::EnumType;
use meridian_planner_logical::relations::Relations;
use meridian_planner_syntax::name::Name;

use super::relations::schemas;
use super::values::Named;
use crate::statement_catalog::StatementCatalog;

pub(super) fn types(catalog: &StatementCatalog) -> Vec<Named> {
    let schemas = schemas(catalog);
    let row = |of: &Arc<EnumType>| {
        let schema = schemas.iter().find(|(_, name)| *name == of.namespace).map(|(oid, _)| *oid);
        vec![
            ("oid", of.oid.into()),
            ("typname", of.name.as_str().into()),
            ("typnamespace", schema.into()),
            ("typowner", catalog.view.access(of.oid).owner.0.into()),
            ("typlen", 4.into()),
            ("typbyval", true.into()),
            ("typtype", "e".into()),
            ("typcategory", "E".into()),
            ("typisdefined", true.into()),
            ("typdelim", ",".into()),
            // enum_in, enum_out, enum_recv and enum_send. ADBC chooses its decoder by them.
            ("typinput", 3506.into()),
            ("typoutput", 3507.into()),
            ("typreceive", 3532.into()),
            ("typsend", 3533.into()),
            ("typalign", "i".into()),
            ("typstorage", "p".into()),
            ("typtypmod", (-1).into()),
        ]
    };
    catalog.enums().0.iter().map(row).collect()
}

/// Rows of `pg_enum`. Labels have no OIDs in the catalog, so the rows are numbered.
pub(super) fn labels(catalog: &StatementCatalog) -> Vec<Named> {
    let mut rows = Vec::new();
    for of in &catalog.enums().0 {
        for (place, label) in (1_i64..).zip(&of.labels) {
            let oid = meridian_proto::FIRST_OID + rows.len() as u32;
            rows.push(vec![
                ("oid", oid.into()),
                ("enumtypid", of.oid.into()),
                ("enumsortorder", place.into()),
                ("enumlabel", label.as_str().into()),
            ]);
        }
    }
    rows
}

pub(super) fn oid_of(catalog: &StatementCatalog, name: &str) -> Option<u32> {
    Some(catalog.enums().by_name(&Name::parse(name).ok()?)?.oid)
}

pub(super) fn name_of(catalog: &StatementCatalog, oid: u32) -> Option<String> {
    Some(catalog.enums().by_oid(oid)?.shown())
}

pub(super) fn is_visible(catalog: &StatementCatalog, oid: u32) -> Option<bool> {
    Some(catalog.enums().by_oid(oid)?.is_visible)
}
