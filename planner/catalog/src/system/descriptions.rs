//! `pg_describe_object`: the words for an object, with names as the search path shows them.

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_logical::functions::identifiers::ObjectLookup;

use super::call::{RowArguments, SystemCallContext};
use super::catalog_objects::{CatalogObject, StandaloneKind, find_object};
use super::extensions;
use super::objects::{StatementObjects, function_by_oid};
use super::relations::{ColumnRow, RelationRow};
use super::types::type_name;
use super::values::CatalogValue;

/// Returns NULL for an object that does not exist.
pub(super) fn describe_object(context: &SystemCallContext, arguments: &RowArguments) -> Result<CatalogValue, SqlError> {
    let objects = &context.objects;
    let Some(object) = find_object(objects, arguments)? else { return Ok(CatalogValue::Null) };

    let description = match object {
        CatalogObject::Relation(relation) => describe_relation(objects, relation),
        CatalogObject::Column(relation, column) => describe_column(objects, relation, column),
        CatalogObject::Default(relation, column) => {
            format!("default value for {}", describe_column(objects, relation, column))
        }
        CatalogObject::Part(part) => {
            format!("{} {} on {}", part.kind.word(), part.name, describe_relation(objects, part.relation))
        }
        CatalogObject::DomainCheck { name, .. } => format!("constraint {name}"),
        CatalogObject::Standalone(kind, oid) => {
            let Some(name) = show_name(objects, kind, oid)? else { return Ok(CatalogValue::Null) };
            format!("{} {name}", kind.word())
        }
    };
    Ok(description.into())
}

fn describe_relation(objects: &StatementObjects, relation: &RelationRow) -> String {
    format!("{} {}", relation.kind.word(), objects.relation_name(relation.oid).unwrap_or_default())
}

fn describe_column(objects: &StatementObjects, relation: &RelationRow, column: &ColumnRow) -> String {
    format!("column {} of {}", column.name, describe_relation(objects, relation))
}

fn show_name(objects: &StatementObjects, kind: StandaloneKind, oid: u32) -> Result<Option<String>, SqlError> {
    match kind {
        StandaloneKind::Routine if let Some(function) = function_by_oid(oid) => {
            let types: Vec<_> = function.arguments.iter().filter_map(|oid| type_name(*oid, None)).collect();
            Ok(Some(format!("{}({})", function.name, types.join(","))))
        }
        StandaloneKind::Routine => objects.name(CatalogType::Regprocedure, oid),
        StandaloneKind::Type => objects.name(CatalogType::Regtype, oid),
        StandaloneKind::Collation => objects.name(CatalogType::Regcollation, oid),
        StandaloneKind::Schema => objects.name(CatalogType::Regnamespace, oid),
        StandaloneKind::Role => objects.name(CatalogType::Regrole, oid),
        StandaloneKind::Extension => Ok(extensions::name_of(&objects.catalog, oid).map(str::to_owned)),
    }
}
