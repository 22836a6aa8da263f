//! `pg_describe_object`: the words for an object, by its catalog and its OID as `pg_depend` has them.

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_logical::functions::identifiers::ObjectLookup;
use meridian_proto::object::ObjectKind;

use super::call::{RowArguments, SystemCallContext};
use super::catalogs::default_oid;
use super::objects::{StatementObjects, function_by_oid};
use super::types::type_name;
use super::values::CatalogValue;
use super::{extensions, policy_rules};

/// Returns NULL for an object that does not exist.
pub(super) fn describe_object(context: &SystemCallContext, arguments: &RowArguments) -> Result<CatalogValue, SqlError> {
    let objects = &context.objects;
    let class = arguments.oid(0).and_then(|class| objects.relation(class)).map(|class| class.name.as_str());
    let oid = arguments.oid(1).unwrap_or_default();
    let column = arguments.number(2).unwrap_or_default();

    let named = |kind: &str, catalog_type: CatalogType| -> Result<Option<String>, SqlError> {
        Ok(objects.name(catalog_type, oid)?.map(|name| format!("{kind} {name}")))
    };
    let description = match class {
        Some("pg_class") if column == 0 => describe_relation(objects, oid),
        Some("pg_class") => describe_column(objects, oid, column),
        Some("pg_attrdef") => describe_default(objects, oid),
        Some("pg_constraint") => describe_constraint(objects, oid),
        Some("pg_rewrite") => describe_rule(objects, oid),
        Some("pg_trigger") => describe_trigger(objects, oid),
        Some("pg_policy") => describe_policy(objects, oid),
        Some("pg_extension") => extensions::name_of(&objects.catalog, oid).map(|name| format!("extension {name}")),
        Some("pg_proc") if let Some(function) = function_by_oid(oid) => {
            let types: Vec<_> = function.arguments.iter().filter_map(|oid| type_name(*oid, None)).collect();
            Some(format!("function {}({})", function.name, types.join(",")))
        }
        Some("pg_proc") => named("function", CatalogType::Regprocedure)?,
        Some("pg_namespace") => named("schema", CatalogType::Regnamespace)?,
        Some("pg_type") => named("type", CatalogType::Regtype)?,
        Some("pg_collation") => named("collation", CatalogType::Regcollation)?,
        Some("pg_authid") => named("role", CatalogType::Regrole)?,
        _ => return Err(SqlError::unsupported("pg_describe_object is not supported for this kind of object")),
    };
    Ok(description.into())
}

fn describe_relation(objects: &StatementObjects, oid: u32) -> Option<String> {
    Some(format!("{} {}", objects.relation(oid)?.kind.word(), objects.relation_name(oid)?))
}

fn describe_column(objects: &StatementObjects, relation: u32, number: i64) -> Option<String> {
    let column = objects.relation(relation)?.columns.iter().find(|column| i64::from(column.number) == number)?;
    Some(format!("column {} of {}", column.name, describe_relation(objects, relation)?))
}

fn describe_default(objects: &StatementObjects, oid: u32) -> Option<String> {
    let column = objects.relations().iter().find_map(|relation| {
        let mut with_default = relation.columns.iter().filter(|column| column.default.is_some());
        let column = with_default.find(|column| default_oid(relation, column) == oid)?;
        describe_column(objects, relation.oid, i64::from(column.number))
    })?;
    Some(format!("default value for {column}"))
}

fn describe_constraint(objects: &StatementObjects, oid: u32) -> Option<String> {
    for table in objects.catalog.tables() {
        if let Some(constraint) = table.constraints.iter().find(|constraint| constraint.oid == oid) {
            return describe_part(objects, "constraint", &constraint.name, table.id.0);
        }
    }
    for object in objects.catalog.objects() {
        if let ObjectKind::Domain(domain) = &object.kind
            && let Some(check) = domain.checks.iter().find(|check| check.oid == oid)
        {
            return Some(format!("constraint {}", check.name));
        }
    }
    None
}

/// The rule of a view has the view's OID.
fn describe_rule(objects: &StatementObjects, oid: u32) -> Option<String> {
    if let Some(rule) = policy_rules::all(&objects.catalog).into_iter().find(|rule| rule.oid == oid) {
        return describe_part(objects, "rule", rule.name(), rule.table.id.0);
    }
    let relation = objects.relation(oid)?;
    if relation.is_view() || relation.is_materialized() { describe_part(objects, "rule", "_RETURN", oid) } else { None }
}

fn describe_trigger(objects: &StatementObjects, oid: u32) -> Option<String> {
    let object = objects.catalog.objects().into_iter().find(|object| object.oid == oid)?;
    let ObjectKind::Trigger(trigger) = &object.kind else { return None };
    describe_part(objects, "trigger", &trigger.name, trigger.table.0)
}

fn describe_policy(objects: &StatementObjects, oid: u32) -> Option<String> {
    objects.catalog.tables().iter().find_map(|table| {
        let policy = table.row_security.policies.iter().find(|policy| policy.oid == oid)?;
        describe_part(objects, "policy", &policy.name, table.id.0)
    })
}

fn describe_part(objects: &StatementObjects, kind: &str, name: &str, relation: u32) -> Option<String> {
    Some(format!("{kind} {name} on {}", describe_relation(objects, relation)?))
}
