//! `pg_identify_object` and `pg_identify_object_as_address`: the names of an object, whatever the search path.

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::summary_types::SummaryType;
use meridian_planner_syntax::routines::qualified;
use meridian_proto::RoleId;
use meridian_proto::modifier::ARRAY_OID_BIT;

use super::call::{RowArguments, SystemCallContext};
use super::catalog_objects::{CatalogObject, PartKind, StandaloneKind, find_object};
use super::definitions::PG_CATALOG;
use super::objects::{StatementObjects, function_by_oid};
use super::relations::{RelationRow, SCHEMAS, schemas};
use super::types::{is_citext, type_name, type_row};
use super::values::CatalogValue;
use super::{collations, enums, extensions, user_routines};
use crate::actor::role_name;
use crate::statement_catalog::PUBLIC;

/// Built-in types whose own name is a keyword of SQL. Like `integer` for `int4`, such a name never gets a schema.
const KEYWORD_TYPES: [&str; 3] = ["bit", "interval", "numeric"];

#[derive(Default)]
struct Identity {
    kind: String,
    schema: Option<String>,
    /// Set only if the schema and this name suffice to find the object.
    name: Option<String>,
    text: String,
    /// With `arguments`, the input of `pg_get_object_address`.
    names: Vec<String>,
    arguments: Vec<String>,
}

/// The result of `pg_identify_object`, as the text of a record.
pub(super) fn identify(context: &SystemCallContext, arguments: &RowArguments) -> Result<CatalogValue, SqlError> {
    let Some(Identity { kind, schema, name, text, .. }) = find_identity(&context.objects, arguments)? else {
        return Ok(CatalogValue::Null);
    };
    let [schema, name] = [schema, name].map(|part| part.map_or_default(|part| quote_field(&quote_identifier(&part))));
    Ok(format!("({},{schema},{name},{})", quote_field(&kind), quote_field(&text)).into())
}

/// The result of `pg_identify_object_as_address`, as the text of a record.
pub(super) fn identify_as_address(
    context: &SystemCallContext,
    arguments: &RowArguments,
) -> Result<CatalogValue, SqlError> {
    let Some(identity) = find_identity(&context.objects, arguments)? else { return Ok(CatalogValue::Null) };
    let [names, arguments] = [identity.names, identity.arguments].map(|elements| {
        let elements: Vec<String> = elements.iter().map(|element| quote_field(element)).collect();
        quote_field(&format!("{{{}}}", elements.join(",")))
    });
    Ok(format!("({},{names},{arguments})", quote_field(&identity.kind)).into())
}

/// Records and arrays both read this form.
fn quote_field(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

fn find_identity(objects: &StatementObjects, arguments: &RowArguments) -> Result<Option<Identity>, SqlError> {
    let Some(object) = find_object(objects, arguments)? else { return Ok(None) };
    Ok(match object {
        CatalogObject::Relation(relation) => Some(identify_relation(relation, None)),
        CatalogObject::Column(relation, column) => {
            let kind = format!("{} column", relation.kind.word());
            Some(Identity { kind, ..identify_relation(relation, Some(&column.name)) })
        }
        CatalogObject::Default(relation, column) => {
            let Identity { text, names, .. } = identify_relation(relation, Some(&column.name));
            let kind = "default value".to_owned();
            Some(Identity { kind, text: format!("for {text}"), names, ..Identity::default() })
        }
        CatalogObject::Part(part) => {
            let Identity { schema, text, mut names, .. } = identify_relation(part.relation, None);
            let text = format!("{} on {text}", quote_identifier(&part.name));
            names.push(part.name);

            let identity = Identity { kind: part.kind.word().to_owned(), text, names, ..Identity::default() };
            Some(match part.kind {
                PartKind::Constraint => Identity { kind: "table constraint".to_owned(), schema, ..identity },
                PartKind::Rule | PartKind::Trigger | PartKind::Policy => identity,
            })
        }
        CatalogObject::DomainCheck { domain, name } => identify_type(objects, domain).map(|domain| Identity {
            kind: "domain constraint".to_owned(),
            name: None,
            text: format!("{} on {}", quote_identifier(&name), domain.text),
            arguments: vec![name],
            ..domain
        }),
        CatalogObject::Standalone(kind, oid) => identify_standalone(objects, kind, oid),
    })
}

fn identify_relation(relation: &RelationRow, column: Option<&str>) -> Identity {
    let mut names = vec![relation.schema.clone(), relation.name.clone()];
    names.extend(column.map(str::to_owned));

    let quoted: Vec<String> = names.iter().map(|name| quote_identifier(name)).collect();
    Identity {
        kind: relation.kind.word().to_owned(),
        schema: Some(relation.schema.clone()),
        name: Some(relation.name.clone()),
        text: quoted.join("."),
        names,
        arguments: Vec::new(),
    }
}

fn identify_standalone(objects: &StatementObjects, kind: StandaloneKind, oid: u32) -> Option<Identity> {
    let catalog = &objects.catalog;
    let identity = Identity { kind: kind.word().to_owned(), ..Identity::default() };
    let name = match kind {
        StandaloneKind::Routine => return identify_routine(objects, oid),
        StandaloneKind::Type => return identify_type(objects, oid),
        StandaloneKind::Collation => {
            let collation = collations::by_oid(catalog, oid)?;
            let text = qualified(&collation.namespace, &collation.name);
            let names = vec![collation.namespace.clone(), collation.name.clone()];
            let schema = Some(collation.namespace.clone());
            return Some(Identity { schema, name: Some(collation.name.clone()), text, names, ..identity });
        }
        StandaloneKind::Schema => schemas(catalog).into_iter().find(|(known, _)| *known == oid)?.1,
        StandaloneKind::Role => role_name(&catalog.view, RoleId(oid))?,
        StandaloneKind::Extension => extensions::name_of(catalog, oid)?.to_owned(),
    };
    Some(Identity { text: quote_identifier(&name), name: Some(name.clone()), names: vec![name], ..identity })
}

fn identify_routine(objects: &StatementObjects, oid: u32) -> Option<Identity> {
    let catalog = &objects.catalog;
    let (kind, schema, name, inputs) = if let Some(function) = function_by_oid(oid) {
        let (_, schema) = SCHEMAS.iter().find(|(oid, _)| *oid == function.schema)?;
        ("function", (*schema).to_owned(), function.name.to_owned(), function.arguments.clone())
    } else {
        let routine = user_routines::routine(catalog, Some(oid))?;
        let inputs = routine.parameters.iter().filter(|parameter| parameter.is_input());
        let inputs = inputs.map(|parameter| user_routines::type_oid(catalog, &parameter.type_name));
        (routine.word(), routine.name.schema.clone()?, routine.name.name.clone(), inputs.collect())
    };

    let types = inputs.into_iter().map(|oid| Some(identify_type(objects, oid)?.text));
    let arguments: Vec<String> = types.collect::<Option<_>>()?;
    Some(Identity {
        kind: kind.to_owned(),
        schema: Some(schema.clone()),
        name: None,
        text: format!("{}({})", qualified(&schema, &name), arguments.join(",")),
        names: vec![schema, name],
        arguments,
    })
}

fn identify_type(objects: &StatementObjects, oid: u32) -> Option<Identity> {
    let (element, is_array) = match type_row(oid) {
        Some(row) if row.is_array() => (row.element, true),
        Some(_) => (oid, false),
        None => (oid & !ARRAY_OID_BIT, oid & ARRAY_OID_BIT != 0),
    };
    let (schema, name) = locate_type(objects, element)?;

    let keyword = type_name(element, None).filter(|shown| {
        let is_own_name = shown.trim_matches('"') == name;
        !is_own_name || KEYWORD_TYPES.contains(&name.as_str())
    });
    let text = keyword.unwrap_or_else(|| qualified(&schema, &name)) + if is_array { "[]" } else { "" };
    Some(Identity {
        kind: StandaloneKind::Type.word().to_owned(),
        schema: Some(schema),
        name: Some(if is_array { format!("_{name}") } else { name }),
        names: vec![text.clone()],
        text,
        arguments: Vec::new(),
    })
}

/// The schema and the name of a type that is no array.
fn locate_type(objects: &StatementObjects, oid: u32) -> Option<(String, String)> {
    if let Some(object) = enums::user_type(&objects.catalog, oid) {
        return Some((object.namespace.clone(), object.name.clone()));
    }
    if let Some(name) = type_row(oid).map(|row| row.name).or_else(|| SummaryType::of_oid(oid).map(SummaryType::name)) {
        let schema = if is_citext(oid) { PUBLIC } else { PG_CATALOG };
        return Some((schema.to_owned(), name.to_owned()));
    }
    let relation = objects.relation(oid).filter(|relation| relation.has_row_type())?;
    Some((relation.schema.clone(), relation.name.clone()))
}
