//! Rows of `pg_catalog` that depend on the statement: its tables, its user, its database.

use std::sync::Arc;

use meridian_proto::constraint::GeneratedKind;
use meridian_proto::object::SchemaObject;
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::role::ObjectClass;

use super::collations::{self, collation_oid};
use super::constants::{EXTENSION_OID, PG_CLASS, PG_EXTENSION, PG_NAMESPACE};
use super::fixed::functions;
use super::relations::{ColumnRow, RelationKind, RelationRow, built_in, of_statement, schema_oid, schemas};
use super::types::is_array;
use super::user_routines::PG_PROC;
use super::values::NamedRow;
use super::view_columns::ViewColumns;
use super::{comments, constraints, enums, roles, row_types, sequences};
use super::{databases, domains, extensions};
use crate::actor::access_list;
use crate::statement_catalog::{PUBLIC, StatementCatalog};
use crate::timescale::catalog_tables::{TIMESCALEDB_CATALOG, has_catalog_views};
use crate::timescale::cluster_views::MERIDIAN_INFORMATION;

/// OID of the access method of tables in `pg_am`.
const HEAP: u32 = 2;
/// Schema of the tables that the gateway keeps for itself.
const OWN_SCHEMA: &str = "_meridian";
/// Maximum number of columns of a table in PostgreSQL.
const COLUMNS_MAX: u32 = 1600;
const ROW_ESTIMATE_UNKNOWN: i64 = -1;

/// Rows that describe the catalogs themselves.
pub(super) fn constant_rows(relation: &str) -> Vec<NamedRow> {
    match relation {
        "pg_class" => built_in().iter().map(class).collect(),
        "pg_attribute" => built_in().iter().flat_map(|relation| attributes(relation, &[], &[])).collect(),
        "pg_type" => row_types::built_in_rows(),
        "pg_collation" => collations::built_in_rows(),
        _ => Vec::new(),
    }
}

pub(super) fn rows(catalog: &StatementCatalog, relation: &str) -> Option<Vec<NamedRow>> {
    Some(match relation {
        "pg_class" => of_statement(catalog).iter().map(class).collect(),
        "pg_attribute" => {
            let composites = enums::composites(catalog);
            let objects = catalog.objects();
            let mut views = ViewColumns::new(catalog);
            let relations = of_statement(catalog).into_iter().map(|relation| views.with_types(relation));
            relations.flat_map(|relation| attributes(&relation, &composites, &objects)).collect()
        }
        "pg_collation" => collations::rows(catalog, &schemas(catalog)),
        "pg_attrdef" => {
            of_statement(catalog).into_iter().flat_map(|relation| defaults(&relation.respelled(catalog))).collect()
        }
        "pg_namespace" => schemas(catalog).iter().map(|schema| namespace(catalog, schema)).collect(),
        "pg_extension" => extensions::installed(catalog),
        "pg_description" => extensions::comments(catalog).map(comment).chain(comments::rows(catalog)).collect(),
        "pg_type" => [
            enums::types(catalog),
            domains::types(catalog),
            enums::summary_types(),
            enums::citext_types(catalog),
            row_types::rows(catalog),
        ]
        .concat(),
        "pg_constraint" => [constraints::rows(catalog, relation)?, domains::constraints(catalog)].concat(),
        "pg_enum" => enums::labels(catalog),
        "pg_depend" => members(catalog)
            .into_iter()
            .chain(extensions::member_types(catalog))
            .chain(sequences::owners(catalog))
            .chain(enums::dependencies(catalog))
            .collect(),
        _ => {
            return constraints::rows(catalog, relation)
                .or_else(|| sequences::rows(catalog, relation))
                .or_else(|| roles::rows(catalog, relation))
                .or_else(|| databases::rows(catalog, relation));
        }
    })
}

fn class(relation: &RelationRow) -> NamedRow {
    let (kind, access_method) = match relation.kind {
        RelationKind::Table => ("r", HEAP),
        RelationKind::View => ("v", 0),
        RelationKind::Materialized { .. } => ("m", HEAP),
        RelationKind::Index => ("i", relation.index_method),
        RelationKind::Sequence => ("S", 0),
        RelationKind::Composite => ("c", 0),
    };
    let mut row = vec![
        ("oid", relation.oid.into()),
        ("relname", relation.name.as_str().into()),
        ("relnamespace", relation.schema_oid.into()),
        ("relowner", relation.owner.0.into()),
        ("relacl", relation.access.clone().into()),
        ("reloptions", relation.options.clone().into()),
        ("reltuples", relation.rows.unwrap_or(ROW_ESTIMATE_UNKNOWN).into()),
        ("relpersistence", if pending_ddl_of(&relation.schema).is_some() { "t" } else { "p" }.into()),
        ("relkind", kind.into()),
        ("relnatts", (relation.columns.len() as i64).into()),
        ("relispopulated", (relation.kind != RelationKind::Materialized { is_populated: false }).into()),
        ("relreplident", if relation.is_table() || relation.is_materialized() { "d" } else { "n" }.into()),
        ("relhasrules", (relation.is_view() || relation.is_materialized()).into()),
        ("relhasindex", relation.has_indexes.into()),
        ("relhastriggers", relation.has_triggers.into()),
        ("relrowsecurity", relation.has_row_security.into()),
        ("relforcerowsecurity", relation.forces_row_security.into()),
        ("relchecks", (relation.checks as i64).into()),
    ];
    if relation.kind == RelationKind::Composite || relation.has_row_type() {
        row.push(("reltype", relation.oid.into()));
    }
    if relation.kind != RelationKind::Composite && !relation.is_view() {
        row.extend([("relam", access_method.into()), ("relfilenode", relation.oid.into())]);
    }
    row
}

fn attributes(relation: &RelationRow, composites: &[u32], objects: &[Arc<SchemaObject>]) -> Vec<NamedRow> {
    relation.columns.iter().map(|column| attribute(relation.oid, column, composites, objects)).collect()
}

fn attribute(relation: u32, column: &ColumnRow, composites: &[u32], objects: &[Arc<SchemaObject>]) -> NamedRow {
    let identity = match column.generated {
        Some(GeneratedKind::Identity { is_always: true }) => "a",
        Some(GeneratedKind::Identity { is_always: false }) => "d",
        _ => "",
    };
    let mut row = vec![
        ("attrelid", relation.into()),
        ("attname", column.name.as_str().into()),
        ("atttypid", column.domain.unwrap_or(column.type_oid).into()),
        ("attstattarget", (-1).into()),
        ("attnum", column.number.into()),
        ("attcacheoff", (-1).into()),
        ("atttypmod", column.domain.map_or(column.typmod, |_| -1).into()),
        ("attnotnull", column.not_null.into()),
        ("atthasdef", column.default.is_some().into()),
        ("attislocal", true.into()),
        ("attacl", (!column.access.is_empty()).then(|| column.access.clone()).into()),
        ("attidentity", identity.into()),
        ("attgenerated", if matches!(column.generated, Some(GeneratedKind::Stored(_))) { "s" } else { "" }.into()),
    ];
    let (length, by_value, align, storage, collation) = enums::layout(column.type_oid, composites);
    row.extend([
        ("attlen", length.into()),
        ("attndims", i32::from(is_array(column.type_oid) && column.domain.is_none_or(is_array)).into()),
        ("attbyval", by_value.into()),
        ("attalign", align.into()),
        ("attstorage", storage.into()),
        ("attcollation", collation_oid(column.collation.as_ref(), collation, objects).into()),
    ]);
    row
}

/// Rows of `pg_attrdef`. Our catalog stores a default with its column. So the OID is computed from table and column,
/// and is unique within `pg_attrdef`.
fn defaults(relation: &RelationRow) -> Vec<NamedRow> {
    let default = |column: &ColumnRow| {
        let text = column.default.clone()?;
        Some(vec![
            ("oid", default_oid(relation, column).into()),
            ("adrelid", relation.oid.into()),
            ("adnum", column.number.into()),
            ("adbin", text.into()),
        ])
    };
    relation.columns.iter().filter_map(default).collect()
}

pub(super) fn default_oid(relation: &RelationRow, column: &ColumnRow) -> u32 {
    relation.oid.wrapping_mul(COLUMNS_MAX + 1).wrapping_add_signed(column.number.into())
}

fn namespace(catalog: &StatementCatalog, (oid, name): &(u32, String)) -> NamedRow {
    vec![
        ("oid", (*oid).into()),
        ("nspname", name.as_str().into()),
        ("nspowner", catalog.view.access(*oid).owner.0.into()),
        ("nspacl", access_list(&catalog.view, *oid, ObjectClass::Schema).into()),
    ]
}

/// Members of the extension. pg_dump does not dump them, but writes CREATE EXTENSION instead.
fn members(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let public = schema_oid(PUBLIC);
    let functions = functions().iter().filter(|function| Some(function.schema) == public);
    let functions = functions.map(|function| (PG_PROC, function.oid));
    let is_own = |schema: &str| {
        schema_oid(schema).is_some() && (schema.contains("timescaledb") || schema == MERIDIAN_INFORMATION)
            || schema == TIMESCALEDB_CATALOG && has_catalog_views(catalog)
    };
    let schemas = schemas(catalog)
        .into_iter()
        .filter(|(_, name)| is_own(name) || name == OWN_SCHEMA)
        .map(|(oid, _)| (PG_NAMESPACE, oid));
    let views = of_statement(catalog).into_iter().filter(|relation| {
        if relation.is_view() { is_own(&relation.schema) } else { relation.is_table() && relation.schema == OWN_SCHEMA }
    });
    let views = views.map(|view| (PG_CLASS, view.oid));
    let member = |(class, oid): (u32, u32)| {
        vec![
            ("classid", class.into()),
            ("objid", oid.into()),
            ("refclassid", PG_EXTENSION.into()),
            ("refobjid", EXTENSION_OID.into()),
            ("deptype", "e".into()),
        ]
    };
    functions.chain(schemas).chain(views).map(member).collect()
}

fn comment((extension, about): (u32, &str)) -> NamedRow {
    vec![("objoid", extension.into()), ("classoid", PG_EXTENSION.into()), ("description", about.into())]
}
