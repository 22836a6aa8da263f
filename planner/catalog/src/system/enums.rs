//! Enum types and their arrays in `pg_type` and `pg_enum`, and the names of all users' types.

use std::sync::Arc;

use meridian_planner_binder::types::EnumType;
use meridian_planner_logical::relations::Relations;
use meridian_planner_syntax::name::Name;
use meridian_proto::modifier::ARRAY_OID_BIT;

use super::relations::schemas;
use super::types::type_row;
use super::values::Named;
use crate::statement_catalog::StatementCatalog;

pub(super) fn types(catalog: &StatementCatalog) -> Vec<Named> {
    let schemas = schemas(catalog);
    let rows = |of: &Arc<EnumType>| {
        let schema = schemas.iter().find(|(_, name)| *name == of.namespace).map(|(oid, _)| *oid);
        // ADBC chooses its decoder by the functions for input, output, receiving and sending.
        let row = |oid: u32, name: String, kinds: [&str; 2], functions: [u32; 4], link: (&'static str, u32)| {
            let (length, by_value, align, storage, _) = layout(oid);
            vec![
                ("oid", oid.into()),
                ("typname", name.into()),
                ("typnamespace", schema.into()),
                ("typowner", catalog.view.access(of.oid).owner.0.into()),
                ("typlen", length.into()),
                ("typbyval", by_value.into()),
                ("typtype", kinds[0].into()),
                ("typcategory", kinds[1].into()),
                ("typisdefined", true.into()),
                ("typdelim", ",".into()),
                ("typinput", functions[0].into()),
                ("typoutput", functions[1].into()),
                ("typreceive", functions[2].into()),
                ("typsend", functions[3].into()),
                ("typalign", align.into()),
                ("typstorage", storage.into()),
                ("typtypmod", (-1).into()),
                (link.0, link.1.into()),
            ]
        };
        let array = of.oid | ARRAY_OID_BIT;
        [
            row(of.oid, of.name.clone(), ["e", "E"], [3506, 3507, 3532, 3533], ("typarray", array)),
            row(array, format!("_{}", of.name), ["b", "A"], [750, 751, 2400, 2401], ("typelem", of.oid)),
        ]
    };
    catalog.enums().0.iter().flat_map(rows).collect()
}

/// Length, passing by value, alignment, storage and collation of a built-in type, an enum type or an array of one.
pub(super) fn layout(oid: u32) -> (i16, bool, &'static str, &'static str, u32) {
    match type_row(oid) {
        Some(of) => (of.length, of.by_value, of.align, of.storage, of.collation),
        None if oid & ARRAY_OID_BIT == 0 => (4, true, "i", "p", 0),
        None => (-1, false, "i", "x", 0),
    }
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
    if let Some(element) = name.strip_suffix("[]") {
        return Some(catalog.enums().by_name(&Name::parse(element).ok()?)?.oid | ARRAY_OID_BIT);
    }
    let name = Name::parse(name).ok()?;
    catalog.enums().by_name(&name).map(|of| of.oid).or_else(|| Some(catalog.domains().by_name(&name)?.oid))
}

pub(super) fn name_of(catalog: &StatementCatalog, oid: u32) -> Option<String> {
    let brackets = if oid & ARRAY_OID_BIT == 0 { "" } else { "[]" };
    let of_enum = catalog.enums().by_oid(oid & !ARRAY_OID_BIT).map(|of| of.shown() + brackets);
    of_enum.or_else(|| Some(catalog.domains().by_oid(oid)?.shown()))
}

pub(super) fn is_visible(catalog: &StatementCatalog, oid: u32) -> Option<bool> {
    let of_enum = catalog.enums().by_oid(oid & !ARRAY_OID_BIT).map(|of| of.is_visible);
    of_enum.or_else(|| Some(catalog.domains().by_oid(oid)?.is_visible))
}
