//! `pg_collation`, and the collations of the standard's views.

use std::sync::Arc;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_binder::tree::collation_path;
use meridian_proto::collation::{BuiltInCollation, Collation, DEFAULT_COLLATION_OID, Locale, built_in_collations};
use meridian_proto::object::SchemaObject;
use meridian_proto::role::BOOTSTRAP;

use super::values::NamedRow;
use crate::statement_catalog::StatementCatalog;

pub(super) const PG_COLLATION: u32 = 3456;
const PG_CATALOG_OID: u32 = 11;
/// The numbers of the encoding UTF8, and of any encoding.
const UTF8: i32 = 6;
const ANY_ENCODING: i32 = -1;

pub(super) fn built_in_rows() -> Vec<NamedRow> {
    built_in_collations().map(|known| row(known.oid, &known.collation, PG_CATALOG_OID, BOOTSTRAP.0)).collect()
}

/// The collations that users have created. `schemas` has the OID and the name of each schema.
pub(super) fn rows(catalog: &StatementCatalog, schemas: &[(u32, String)]) -> Vec<NamedRow> {
    let of_object = |object: &Arc<SchemaObject>| {
        let collation = object.collation()?;
        let (schema, _) = schemas.iter().find(|(_, name)| *name == object.namespace)?;
        Some(row(object.oid, &collation, *schema, catalog.view.access(object.oid).owner.0))
    };
    catalog.objects().iter().filter_map(of_object).collect()
}

fn row(oid: u32, collation: &Collation, schema: u32, owner: u32) -> NamedRow {
    let Locale { collate, ctype, icu } = collation.locale();
    let provider = match icu {
        _ if collation.is_default() => "d",
        Some(_) => "i",
        None => "c",
    };
    let is_libc = provider == "c";
    let has_encoding = is_libc && !(collation.is_built_in() && collation.name == *collate && !collate.contains('.'));
    vec![
        ("oid", oid.into()),
        ("collname", collation.name.as_str().into()),
        ("collnamespace", schema.into()),
        ("collowner", owner.into()),
        ("collprovider", provider.into()),
        ("collisdeterministic", true.into()),
        ("collencoding", if has_encoding { UTF8 } else { ANY_ENCODING }.into()),
        ("collcollate", is_libc.then_some(collate.as_str()).into()),
        ("collctype", is_libc.then_some(ctype.as_str()).into()),
        ("colliculocale", icu.as_deref().into()),
    ]
}

/// The OID of a column's collation. `of_type` is that of its type, and `objects` are those of the database.
pub(super) fn collation_oid(collation: Option<&Arc<Collation>>, of_type: u32, objects: &[Arc<SchemaObject>]) -> u32 {
    let Some(collation) = collation else { return of_type };
    let found = if collation.is_built_in() {
        BuiltInCollation::find(&collation.name).map(|known| known.oid)
    } else {
        objects.iter().find(|object| object.defines(collation)).map(|object| object.oid)
    };
    found.unwrap_or(DEFAULT_COLLATION_OID)
}

pub(super) fn by_oid(catalog: &StatementCatalog, oid: u32) -> Option<Arc<Collation>> {
    match catalog.object_by_oid(oid) {
        Some(object) => object.collation(),
        None => built_in_collations().find(|known| known.oid == oid).map(|known| Arc::clone(&known.collation)),
    }
}

/// The name, with its schema unless the name alone finds the collation.
pub(super) fn shown(catalog: &StatementCatalog, collation: &Collation) -> String {
    if catalog.finds(&collation.namespace, &collation.name) {
        quote_identifier(&collation.name)
    } else {
        collation_path(collation)
    }
}

/// The rows of `information_schema.collations`.
pub(super) fn information(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let built_in = built_in_collations().map(|known| Arc::clone(&known.collation));
    let all = built_in.chain(catalog.objects().into_iter().filter_map(|object| object.collation()));
    all.map(|collation| [named(catalog, &collation), vec![("pad_attribute", "NO PAD".into())]].concat()).collect()
}

/// The columns by which the standard's views name a collation.
pub(super) fn named(catalog: &StatementCatalog, collation: &Collation) -> NamedRow {
    vec![
        ("collation_catalog", catalog.database.as_str().into()),
        ("collation_schema", collation.namespace.as_str().into()),
        ("collation_name", collation.name.as_str().into()),
    ]
}
