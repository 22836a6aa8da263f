//! Enum and composite types in `pg_type` and `pg_enum`, and the arrays, names and dependencies of all users' types.

use std::sync::Arc;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::summary_types::SummaryType;
use meridian_planner_logical::relations::RelationProvider;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::routines::qualified;
use meridian_proto::modifier::ARRAY_OID_BIT;
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::packed::citext;
use meridian_proto::role::{BOOTSTRAP, PUBLIC_SCHEMA_OID};
use meridian_proto::{RoleId, SqlType};

use super::constants::PG_CATALOG_OID;
use super::relations::schemas;
use super::types::{is_citext, type_row};
use super::values::NamedRow;
use crate::statement_catalog::{PUBLIC, StatementCatalog};

pub(super) const PG_TYPE: u32 = 1247;
const PG_CLASS: u32 = 1259;
pub(super) const ARRAY_SUBSCRIPT_HANDLER: u32 = 6179;
/// OIDs of the functions for input, output, receiving and sending.
pub(super) const RECORD_FUNCTIONS: [u32; 4] = [2290, 2291, 2402, 2403];
pub(super) const ARRAY_FUNCTIONS: [u32; 4] = [750, 751, 2400, 2401];
const TEXT_FUNCTIONS: [u32; 4] = [46, 47, 2414, 2415];
const BYTEA_FUNCTIONS: [u32; 4] = [1244, 31, 2412, 2413];

/// Length, passing by value, alignment, storage and collation.
type Layout = (i16, bool, &'static str, &'static str, u32);

pub(super) fn types(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let (schemas, composites) = (schemas(catalog), composites(catalog));
    let rows = |object: &Arc<SchemaObject>| {
        let (kinds, functions, relation) = match object.kind {
            ObjectKind::Enum(_) => (["e", "E"], [3506, 3507, 3532, 3533], 0),
            ObjectKind::Composite(_) => (["c", "C"], RECORD_FUNCTIONS, object.oid),
            _ => return Vec::new(),
        };
        let schema = schemas.iter().find(|(_, name)| *name == object.namespace).map_or(0, |(oid, _)| *oid);
        let mut own = type_columns(
            catalog.view.access(object.oid).owner,
            schema,
            kinds,
            functions,
            layout(object.oid, &composites),
        );
        own.extend([("oid", object.oid.into()), ("typname", object.name.as_str().into())]);
        own.extend([("typarray", (object.oid | ARRAY_OID_BIT).into()), ("typrelid", relation.into())]);
        vec![own, array_row(catalog, object, schema, 0)]
    };
    catalog.objects().iter().flat_map(rows).collect()
}

/// The rows of citext and of its arrays, if the database has their extension.
pub(super) fn citext_types(catalog: &StatementCatalog) -> Vec<NamedRow> {
    if !catalog.has_citext() {
        return Vec::new();
    }

    let mut own = type_columns(BOOTSTRAP, PUBLIC_SCHEMA_OID, ["b", "S"], TEXT_FUNCTIONS, layout(citext::OID, &[]));
    own.extend([("oid", citext::OID.into()), ("typname", citext::NAME.into()), ("typarray", citext::ARRAY_OID.into())]);

    let mut array = type_columns(BOOTSTRAP, PUBLIC_SCHEMA_OID, ["b", "A"], ARRAY_FUNCTIONS, layout(citext::OID, &[]));
    array.extend([
        ("oid", citext::ARRAY_OID.into()),
        ("typname", "_citext".into()),
        ("typelem", citext::OID.into()),
        ("typsubscript", ARRAY_SUBSCRIPT_HANDLER.into()),
    ]);
    vec![own, array]
}

/// The toolkit's types, with the functions of `bytea`. They are base types, since tools expect no domain in
/// `pg_catalog`.
pub(super) fn summary_types() -> Vec<NamedRow> {
    let of_bytea = layout(SqlType::Bytea.oid(), &[]);
    let describe = |summary: SummaryType| {
        let mut row = type_columns(BOOTSTRAP, PG_CATALOG_OID, ["b", "U"], BYTEA_FUNCTIONS, of_bytea);
        row.extend([("oid", summary.oid().into()), ("typname", summary.name().into())]);
        row
    };
    SummaryType::all().map(describe).collect()
}

pub(super) fn array_row(catalog: &StatementCatalog, object: &SchemaObject, schema: u32, collation: u32) -> NamedRow {
    let align = if matches!(object.kind, ObjectKind::Composite(_)) { "d" } else { "i" };
    let mut row = type_columns(
        catalog.view.access(object.oid).owner,
        schema,
        ["b", "A"],
        ARRAY_FUNCTIONS,
        (-1, false, align, "x", collation),
    );
    row.extend([
        ("oid", (object.oid | ARRAY_OID_BIT).into()),
        ("typname", format!("_{}", object.name).into()),
        ("typelem", object.oid.into()),
        ("typsubscript", ARRAY_SUBSCRIPT_HANDLER.into()),
    ]);
    row
}

/// ADBC chooses its decoder by the `functions` for input, output, receiving and sending.
pub(super) fn type_columns(
    owner: RoleId,
    schema: u32,
    kinds: [&str; 2],
    functions: [u32; 4],
    layout: Layout,
) -> NamedRow {
    let (length, by_value, align, storage, collation) = layout;
    vec![
        ("typnamespace", schema.into()),
        ("typowner", owner.0.into()),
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
        ("typcollation", collation.into()),
        ("typtypmod", (-1).into()),
    ]
}

/// The OIDs of all composite types.
pub(super) fn composites(catalog: &StatementCatalog) -> Vec<u32> {
    catalog
        .objects()
        .iter()
        .filter(|object| matches!(object.kind, ObjectKind::Composite(_)))
        .map(|object| object.oid)
        .collect()
}

/// The layout of any type but a domain.
pub(super) fn layout(oid: u32, composites: &[u32]) -> Layout {
    match type_row(oid) {
        Some(object) => (object.length, object.by_value, object.align, object.storage, object.collation),
        None if composites.contains(&oid) => (-1, false, "d", "x", 0),
        None if oid & ARRAY_OID_BIT == 0 => (4, true, "i", "p", 0),
        None => (-1, false, "i", "x", 0),
    }
}

/// Rows of `pg_enum`. Labels have no OIDs in the catalog, so the rows are numbered.
pub(super) fn labels(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let mut rows = Vec::new();
    for enum_type in &catalog.enums().0 {
        for (place, label) in (1_i64..).zip(&enum_type.labels) {
            let oid = meridian_proto::FIRST_OID + rows.len() as u32;
            rows.push(vec![
                ("oid", oid.into()),
                ("enumtypid", enum_type.oid.into()),
                ("enumsortorder", place.into()),
                ("enumlabel", label.as_str().into()),
            ]);
        }
    }
    rows
}

/// Without these, pg_dump may create a type before the types of its parts.
pub(super) fn dependencies(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let mut rows = Vec::new();
    for object in catalog.objects() {
        let is_composite = matches!(object.kind, ObjectKind::Composite(_));
        let row = |number: i32, used: u32, kind: &str| -> NamedRow {
            vec![
                ("classid", if is_composite { PG_CLASS } else { PG_TYPE }.into()),
                ("objid", object.oid.into()),
                ("objsubid", if is_composite { number } else { 0 }.into()),
                ("refclassid", PG_TYPE.into()),
                ("refobjid", used.into()),
                ("deptype", kind.into()),
            ]
        };
        rows.extend(is_composite.then(|| row(0, object.oid, "i")));
        rows.extend((1..).zip(object.parts()).filter_map(|(number, part)| Some(row(number, part.user_type()?, "n"))));
    }
    rows
}

/// A user's type by its own OID, or by that of its arrays.
pub(super) fn user_type(catalog: &StatementCatalog, oid: u32) -> Option<&Arc<SchemaObject>> {
    // Most columns have a built-in type, which needs no search through all objects.
    if oid < meridian_proto::FIRST_OID {
        return None;
    }
    catalog.object_by_oid(oid & !ARRAY_OID_BIT).filter(|object| object.is_type())
}

pub(super) fn oid_of(catalog: &StatementCatalog, name: &str) -> Option<u32> {
    let (element, bit) =
        name.strip_suffix("[]").map_or((name, 0), |element| (element.trim_end_matches("[]"), ARRAY_OID_BIT));
    let name = QualifiedName::parse(element).ok()?;
    if catalog.finds_citext(&name) && catalog.object(&name).is_none() {
        return Some(if bit == 0 { citext::OID } else { citext::ARRAY_OID });
    }

    let summary = SummaryType::find(name.schema.as_deref(), &name.name).filter(|_| catalog.resolve(&name).is_none());
    let of_summary =
        summary.map(|summary| if bit == 0 { summary.oid() } else { SqlType::Array(SqlType::Bytea.into()).oid() });
    catalog.object(&name).filter(|object| object.is_type()).map(|object| object.oid | bit).or(of_summary)
}

pub(super) fn name_of(catalog: &StatementCatalog, oid: u32) -> Option<String> {
    if is_citext(oid) {
        let shown = if is_citext_visible(catalog) { citext::NAME.to_owned() } else { qualified(PUBLIC, citext::NAME) };
        return Some(shown + if oid == citext::OID { "" } else { "[]" });
    }
    if let Some(summary) = SummaryType::of_oid(oid) {
        let is_hidden =
            catalog.namespace_of(&QualifiedName { schema: None, name: summary.name().to_owned() }).is_some();
        return Some(if is_hidden { summary.path() } else { summary.name().to_owned() });
    }
    let SchemaObject { namespace, name, .. } = user_type(catalog, oid)?.as_ref();
    let shown = if catalog.finds(namespace, name) { quote_identifier(name) } else { qualified(namespace, name) };
    Some(shown + if oid & ARRAY_OID_BIT == 0 { "" } else { "[]" })
}

pub(super) fn is_visible(catalog: &StatementCatalog, oid: u32) -> Option<bool> {
    if is_citext(oid) {
        return Some(is_citext_visible(catalog));
    }
    user_type(catalog, oid)
        .map(|object| catalog.finds(&object.namespace, &object.name))
        .or(SummaryType::of_oid(oid).map(|_| true))
}

fn is_citext_visible(catalog: &StatementCatalog) -> bool {
    let name = QualifiedName { schema: None, name: citext::NAME.to_owned() };
    catalog.searches(PUBLIC) && catalog.finds_citext(&name) && catalog.namespace_of(&name).is_none()
}
