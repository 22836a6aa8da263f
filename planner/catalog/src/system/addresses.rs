//! `pg_get_object_address`: the catalog, the OID and the column of an object, from its kind and its names.

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_logical::functions::identifiers::ObjectLookup;
use meridian_proto::object::ObjectKind;
use meridian_proto::sqlstate::{
    INVALID_PARAMETER_VALUE, SYNTAX_ERROR, UNDEFINED_COLUMN, UNDEFINED_OBJECT, WRONG_OBJECT_TYPE,
};

use super::call::{RowArguments, SystemCallContext};
use super::catalog_objects::{PartKind, list_parts};
use super::catalogs::default_oid;
use super::objects::StatementObjects;
use super::relations::{ColumnRow, RelationRow};
use super::values::CatalogValue;
use super::{enums, extensions, user_routines};

/// The result as the text of a record. The names and the arguments are given as JSON arrays.
pub(super) fn find_address(context: &SystemCallContext, arguments: &RowArguments) -> Result<CatalogValue, SqlError> {
    let objects = &context.objects;
    let kind = arguments.text(0).unwrap_or_default();
    let names = parse_list(arguments.text(1).unwrap_or_default())?;
    let types = parse_list(arguments.text(2).unwrap_or_default())?;
    let Some(first) = names.first() else { return Err(invalid("name list length must be at least 1")) };

    let mut column_number = 0;
    let (class, oid) = match kind {
        "table" | "view" | "materialized view" | "index" | "sequence" => {
            let relation = find_relation(objects, &names)?;
            if relation.kind.word() != kind {
                return Err(wrong_kind(&relation.name, kind));
            }
            ("pg_class", relation.oid)
        }
        "table column" => {
            let (relation, column) = find_column(objects, &names)?;
            column_number = column.number;
            ("pg_class", relation.oid)
        }
        "default value" => {
            let (relation, column) = find_column(objects, &names)?;
            if column.default.is_none() {
                let message = format!("default value for column \"{}\" does not exist", column.name);
                return Err(SqlError::new(UNDEFINED_COLUMN, message));
            }
            ("pg_attrdef", default_oid(relation, column))
        }
        "table constraint" => ("pg_constraint", find_part(objects, PartKind::Constraint, &names)?),
        "rule" => ("pg_rewrite", find_part(objects, PartKind::Rule, &names)?),
        "trigger" => ("pg_trigger", find_part(objects, PartKind::Trigger, &names)?),
        "policy" => ("pg_policy", find_part(objects, PartKind::Policy, &names)?),
        "domain constraint" => ("pg_constraint", find_domain_check(objects, first, &types)?),
        "function" | "procedure" | "aggregate" | "routine" => ("pg_proc", find_routine(objects, kind, &names, &types)?),
        "collation" => ("pg_collation", objects.find(CatalogType::Regcollation, &join_names(&names))?),
        "schema" | "role" | "extension" | "type" if names.len() > 1 => {
            return Err(invalid("name list length must be exactly 1"));
        }
        "type" => ("pg_type", objects.find(CatalogType::Regtype, first)?),
        "schema" => ("pg_namespace", objects.find(CatalogType::Regnamespace, &join_names(&names))?),
        "role" => ("pg_authid", objects.find(CatalogType::Regrole, &join_names(&names))?),
        "extension" => {
            ("pg_extension", extensions::oid_of(&objects.catalog, first).ok_or_else(|| missing(kind, first))?)
        }
        _ => return Err(invalid(&format!("unrecognized object type \"{kind}\""))),
    };

    let class = objects.find(CatalogType::Regclass, &format!("pg_catalog.{class}"))?;
    Ok(format!("({class},{oid},{column_number})").into())
}

fn parse_list(json: &str) -> Result<Vec<String>, SqlError> {
    serde_json::from_str(json).map_err(|_| invalid("name or argument lists may not contain nulls"))
}

fn join_names(names: &[String]) -> String {
    names.iter().map(|name| quote_identifier(name)).collect::<Vec<_>>().join(".")
}

fn find_relation<'a>(objects: &'a StatementObjects, names: &[String]) -> Result<&'a RelationRow, SqlError> {
    let name = join_names(names);
    objects.check_relation_name(&name)?;
    let oid = objects.find(CatalogType::Regclass, &name)?;
    objects.relation(oid).ok_or_else(|| SqlError::unsupported(format!("chunk {name} has no address")))
}

/// The relation that all names but the last one stand for, and that last name.
fn split_owner<'a, 'n>(
    objects: &'a StatementObjects,
    names: &'n [String],
) -> Result<(&'a RelationRow, &'n str), SqlError> {
    match names {
        [relation @ .., name] if !relation.is_empty() => Ok((find_relation(objects, relation)?, name)),
        _ => Err(SqlError::new(SYNTAX_ERROR, "must specify relation and object name")),
    }
}

fn find_column<'a>(
    objects: &'a StatementObjects,
    names: &[String],
) -> Result<(&'a RelationRow, &'a ColumnRow), SqlError> {
    let (relation, name) = split_owner(objects, names)?;
    let Some(column) = relation.columns.iter().find(|column| column.name == name) else {
        let message = format!("column \"{name}\" of relation \"{}\" does not exist", relation.name);
        return Err(SqlError::new(UNDEFINED_COLUMN, message));
    };
    Ok((relation, column))
}

fn find_part(objects: &StatementObjects, kind: PartKind, names: &[String]) -> Result<u32, SqlError> {
    let (relation, name) = split_owner(objects, names)?;
    let parts = list_parts(objects, kind);
    let part = parts.iter().find(|part| part.relation.oid == relation.oid && part.name == name);
    part.map(|part| part.oid).ok_or_else(|| missing(kind.word(), name))
}

fn find_domain_check(objects: &StatementObjects, domain: &str, arguments: &[String]) -> Result<u32, SqlError> {
    let [name] = arguments else { return Err(invalid("argument list length must be exactly 1")) };
    let oid = objects.find(CatalogType::Regtype, domain)?;

    let checks = match enums::user_type(&objects.catalog, oid).map(|object| &object.kind) {
        Some(ObjectKind::Domain(domain)) => &domain.checks[..],
        _ => &[],
    };
    checks.iter().find(|check| check.name == *name).map(|check| check.oid).ok_or_else(|| missing("constraint", name))
}

fn find_routine(objects: &StatementObjects, kind: &str, names: &[String], types: &[String]) -> Result<u32, SqlError> {
    let signature = format!("{}({})", join_names(names), types.join(","));
    let oid = objects.find(CatalogType::Regprocedure, &signature)?;

    // An aggregate counts as a function, too.
    let own_kind = user_routines::routine(&objects.catalog, Some(oid)).map_or("function", |routine| routine.word());
    if kind == own_kind || kind == "routine" || (kind, own_kind) == ("function", "aggregate") {
        Ok(oid)
    } else {
        Err(wrong_kind(&signature, kind))
    }
}

fn invalid(message: &str) -> SqlError {
    SqlError::new(INVALID_PARAMETER_VALUE, message)
}

fn missing(kind: &str, name: &str) -> SqlError {
    SqlError::new(UNDEFINED_OBJECT, format!("{kind} \"{name}\" does not exist"))
}

fn wrong_kind(name: &str, kind: &str) -> SqlError {
    SqlError::new(WRONG_OBJECT_TYPE, format!("\"{name}\" is no {kind}"))
}
