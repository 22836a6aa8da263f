//! The views of `information_schema` about routines and types, and about which object uses which.

use meridian_planner_syntax::routines::routine::{ParameterMode, RoutineDefinition, RoutineParameter};
use meridian_planner_syntax::statements::constraints::columns_in;
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::constraint::GeneratedKind;
use meridian_proto::modifier::ARRAY_OID_BIT;
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::role::ObjectClass;

use super::dependencies::read_by;
use super::information_schema::{self, described, granted, named};
use super::objects::StatementObjects;
use super::relations::{ColumnRow, RelationKind, RelationRow, of_statement};
use super::roles::{grants, may_see, owner_name};
use super::types::type_row;
use super::user_routines::{result_type, routines, type_oid};
use super::values::{CatalogValue, NamedRow, yes_or_no};
use super::view_sources;
use crate::statement_catalog::StatementCatalog;

/// The columns that name an object.
type NameColumns = [&'static str; 3];

const OBJECT: NameColumns = ["object_catalog", "object_schema", "object_name"];
const ROUTINE: NameColumns = ["routine_catalog", "routine_schema", "routine_name"];
const SPECIFIC: NameColumns = ["specific_catalog", "specific_schema", "specific_name"];
const UDT: NameColumns = ["udt_catalog", "udt_schema", "udt_name"];

pub(super) fn rows(catalog: &StatementCatalog, view: &str) -> Option<Vec<NamedRow>> {
    let relations = || of_statement(catalog).into_iter().filter(|relation| may_see(catalog, relation));
    let owned = || relations().filter(|relation| catalog.actor.owns(&catalog.view.access(relation.oid)));
    let composites = || of_statement(catalog).into_iter().filter(|relation| relation.kind == RelationKind::Composite);
    let part_of = |view: &str, prefixes: &[&str]| {
        let is_kept = |(name, _): &(&str, CatalogValue)| prefixes.iter().any(|prefix| name.starts_with(prefix));
        let rows = information_schema::rows(catalog, view).unwrap_or_default();
        rows.into_iter().map(|row| row.into_iter().filter(is_kept).collect()).collect::<Vec<NamedRow>>()
    };
    Some(match view {
        "routines" => routines(catalog).map(|(routine, object)| standard_routine(catalog, &object, &routine)).collect(),
        "parameters" => {
            routines(catalog).flat_map(|(routine, object)| parameters(catalog, &object, &routine)).collect()
        }
        "attributes" => composites().flat_map(|relation| attributes(catalog, &relation)).collect(),
        "user_defined_types" => {
            let names = ["user_defined_type_catalog", "user_defined_type_schema", "user_defined_type_name"];
            let kind = [("user_defined_type_category", "STRUCTURED".into()), ("is_instantiable", "YES".into())];
            composites()
                .map(|relation| [place(catalog, names, &relation.schema, &relation.name), kind.to_vec()].concat())
                .collect()
        }
        "element_types" => typed_values(catalog).into_iter().filter_map(|value| element(catalog, value)).collect(),
        "data_type_privileges" => {
            let row = |(row, column): (NamedRow, ColumnRow)| {
                [row, vec![("dtd_identifier", column.number.to_string().into())]].concat()
            };
            typed_values(catalog).into_iter().map(row).collect()
        }
        "column_udt_usage" => part_of("columns", &["table_", "column_name", "udt_"]),
        "column_domain_usage" => {
            let rows = part_of("columns", &["table_", "column_name", "domain_"]).into_iter();
            rows.filter(|row| row.iter().any(|(name, _)| *name == "domain_name")).collect()
        }
        "domain_udt_usage" => part_of("domains", &["domain_catalog", "domain_schema", "domain_name", "udt_"]),
        "column_column_usage" => relations().flat_map(|relation| generated_from(catalog, &relation)).collect(),
        "view_table_usage" => view_tables(catalog, &owned().filter(RelationRow::has_rows).collect::<Vec<_>>()),
        "view_column_usage" => view_columns(catalog, &owned().collect::<Vec<_>>()),
        "routine_privileges" | "role_routine_grants" => {
            let of_routine = |object: &SchemaObject, routine: &RoutineDefinition| {
                let row = [
                    specific(catalog, object, routine),
                    place(catalog, ROUTINE, &object.namespace, &routine.name.name),
                ]
                .concat();
                grants(catalog, object.oid, ObjectClass::Routine)
                    .into_iter()
                    .map(move |grant| granted(row.clone(), grant))
            };
            routines(catalog).flat_map(|(routine, object)| of_routine(&object, &routine)).collect()
        }
        "usage_privileges" | "role_usage_grants" => {
            catalog.objects().iter().flat_map(|object| usage(catalog, object)).collect()
        }
        "udt_privileges" | "role_udt_grants" => {
            let of_type = |relation: RelationRow| {
                let row = place(catalog, UDT, &relation.schema, &relation.name);
                type_grants(&relation.owner_name, "TYPE USAGE").map(|grant| granted(row.clone(), grant))
            };
            composites().flat_map(of_type).collect()
        }
        _ => return None,
    })
}

fn place(catalog: &StatementCatalog, columns: NameColumns, schema: &str, name: &str) -> NamedRow {
    columns.into_iter().zip([catalog.database.as_str(), schema, name].map(CatalogValue::from)).collect()
}

fn specific_name(object: &SchemaObject, routine: &RoutineDefinition) -> String {
    format!("{}_{}", routine.name.name, object.oid)
}

fn specific(catalog: &StatementCatalog, object: &SchemaObject, routine: &RoutineDefinition) -> NamedRow {
    place(catalog, SPECIFIC, &object.namespace, &specific_name(object, routine))
}

/// The kind and the name of a type without its limits. The name gets the columns `udt`.
fn bare_type(catalog: &StatementCatalog, oid: u32, udt: NameColumns) -> NamedRow {
    let all = described(catalog, &ColumnRow::of_type("", oid), None);
    let renamed = |(name, value): (&'static str, CatalogValue)| match UDT.iter().position(|column| *column == name) {
        Some(at) => Some((udt[at], value)),
        None => (name == "data_type").then_some((name, value)),
    };
    all.into_iter().filter_map(renamed).collect()
}

fn standard_routine(catalog: &StatementCatalog, object: &SchemaObject, routine: &RoutineDefinition) -> NamedRow {
    let mut row =
        [specific(catalog, object, routine), place(catalog, ROUTINE, &object.namespace, &routine.name.name)].concat();
    row.extend([
        ("routine_type", routine.word().to_uppercase().into()),
        ("routine_body", if routine.language == "sql" { "SQL" } else { "EXTERNAL" }.into()),
        ("routine_definition", routine.body.as_str().into()),
        ("external_language", routine.language.to_uppercase().into()),
        ("parameter_style", "GENERAL".into()),
        ("is_deterministic", yes_or_no(routine.stability == Some("IMMUTABLE")).into()),
        ("sql_data_access", "MODIFIES".into()),
        ("schema_level_routine", "YES".into()),
        ("max_dynamic_result_sets", 0.into()),
        ("security_type", if routine.is_definer { "DEFINER" } else { "INVOKER" }.into()),
        ("as_locator", "NO".into()),
        ("is_udt_dependent", "NO".into()),
    ]);
    if !routine.is_procedure {
        let udt = ["type_udt_catalog", "type_udt_schema", "type_udt_name"];
        row.extend(bare_type(catalog, type_oid(catalog, result_type(routine)), udt));
        row.extend([("dtd_identifier", "0".into()), ("is_null_call", yes_or_no(routine.is_strict).into())]);
    }
    row
}

fn parameters(catalog: &StatementCatalog, object: &SchemaObject, routine: &RoutineDefinition) -> Vec<NamedRow> {
    let row = |(number, parameter): (i32, &RoutineParameter)| {
        let mode = match parameter.mode {
            ParameterMode::In | ParameterMode::Variadic => "IN",
            ParameterMode::InOut => "INOUT",
            ParameterMode::Out | ParameterMode::Table => "OUT",
        };
        let own = vec![
            ("ordinal_position", number.into()),
            ("parameter_mode", mode.into()),
            ("is_result", "NO".into()),
            ("as_locator", "NO".into()),
            ("parameter_name", parameter.name.clone().into()),
            ("dtd_identifier", number.to_string().into()),
            ("parameter_default", parameter.default.clone().into()),
        ];
        [specific(catalog, object, routine), bare_type(catalog, type_oid(catalog, &parameter.type_name), UDT), own]
            .concat()
    };
    (1..).zip(&routine.parameters).map(row).collect()
}

fn attributes(catalog: &StatementCatalog, composite: &RelationRow) -> Vec<NamedRow> {
    let row = |column: &ColumnRow| {
        let udt = ["attribute_udt_catalog", "attribute_udt_schema", "attribute_udt_name"];
        let mut row = place(catalog, UDT, &composite.schema, &composite.name);
        row.extend(bare_type(catalog, column.domain.unwrap_or(column.type_oid), udt));
        row.extend(described(catalog, column, None).into_iter().filter(|(name, _)| !UDT.contains(name)));
        row.extend([
            ("attribute_name", column.name.as_str().into()),
            ("ordinal_position", column.number.into()),
            ("is_nullable", "YES".into()),
            ("dtd_identifier", column.number.to_string().into()),
            ("is_derived_reference_attribute", "NO".into()),
        ]);
        row
    };
    composite.columns.iter().map(row).collect()
}

/// Everything that has a type, with the object that it is a part of. The result of a routine has the number 0.
fn typed_values(catalog: &StatementCatalog) -> Vec<(NamedRow, ColumnRow)> {
    let mut values = Vec::new();
    let mut add = |schema: &str, name: &str, kind: &str, column: ColumnRow| {
        values.push(([place(catalog, OBJECT, schema, name), vec![("object_type", kind.into())]].concat(), column));
    };
    for relation in of_statement(catalog) {
        let kind = match relation.kind {
            RelationKind::Composite => "USER-DEFINED TYPE",
            _ if relation.has_rows() && may_see(catalog, &relation) => "TABLE",
            _ => continue,
        };
        relation.columns.into_iter().for_each(|column| add(&relation.schema, &relation.name, kind, column));
    }
    for object in catalog.objects() {
        if let ObjectKind::Domain(domain) = &object.kind {
            let column = ColumnRow { number: 1, ..ColumnRow::of_value(&domain.value, None) };
            add(&object.namespace, &object.name, "DOMAIN", column);
        }
    }
    for (routine, object) in routines(catalog) {
        let types = std::iter::once(result_type(&routine))
            .chain(routine.parameters.iter().map(|parameter| parameter.type_name.as_str()));
        for (number, name) in (0..).zip(types).skip(routine.is_procedure.into()) {
            let column = ColumnRow { number, ..ColumnRow::of_type("", type_oid(catalog, name)) };
            add(&object.namespace, &specific_name(&object, &routine), "ROUTINE", column);
        }
    }
    values
}

fn element(catalog: &StatementCatalog, (mut row, column): (NamedRow, ColumnRow)) -> Option<NamedRow> {
    let oid = column.domain.unwrap_or(column.type_oid);
    let built_in = type_row(oid).filter(|row| row.is_array()).map(|row| row.element);
    let element = built_in.or((oid & ARRAY_OID_BIT != 0).then_some(oid & !ARRAY_OID_BIT))?;
    row.extend(bare_type(catalog, element, UDT));
    row.push(("collection_type_identifier", column.number.to_string().into()));
    row.push(("dtd_identifier", format!("a{}", column.number).into()));
    Some(row)
}

fn generated_from(catalog: &StatementCatalog, table: &RelationRow) -> Vec<NamedRow> {
    let mut rows = Vec::new();
    for column in &table.columns {
        let Some(GeneratedKind::Stored(text)) = &column.generated else { continue };
        for source in parse_expression(text).iter().flat_map(columns_in) {
            let names = vec![("column_name", source.into()), ("dependent_column", column.name.as_str().into())];
            rows.push([named(&catalog.database, table), names].concat());
        }
    }
    rows
}

fn view_tables(catalog: &StatementCatalog, relations: &[RelationRow]) -> Vec<NamedRow> {
    let (objects, mut rows) = (StatementObjects::new(catalog.clone()), Vec::new());
    for object in catalog.objects().iter().filter(|object| object.materialized().is_none()) {
        let ObjectKind::View(view) = &object.kind else { continue };
        let own = place(catalog, ["view_catalog", "view_schema", "view_name"], &object.namespace, &object.name);
        let used = read_by(&objects, view);
        let tables = relations.iter().filter(|relation| used.contains(&relation.oid));
        rows.extend(tables.map(|table| [own.clone(), named(&catalog.database, table)].concat()));
    }
    rows
}

fn view_columns(catalog: &StatementCatalog, relations: &[RelationRow]) -> Vec<NamedRow> {
    let mut sources = view_sources::of_all_views(catalog);
    let mut rows = Vec::new();
    for view in catalog.objects().iter().filter(|object| object.materialized().is_none()) {
        for read in sources.remove(&view.oid).unwrap_or_default().read {
            let Some(table) = relations.iter().find(|relation| relation.oid == read.relation) else { continue };
            let Some(column) = table.columns.iter().find(|column| column.number == read.number) else { continue };

            let mut row = place(catalog, ["view_catalog", "view_schema", "view_name"], &view.namespace, &view.name);
            row.extend(named(&catalog.database, table));
            row.push(("column_name", column.name.as_str().into()));
            rows.push(row);
        }
    }
    rows
}

/// Everybody may use every type.
fn type_grants(owner: &str, privilege: &'static str) -> [(String, String, &'static str, bool); 2] {
    [(owner, true), ("PUBLIC", false)]
        .map(|(grantee, is_grantable)| (owner.to_owned(), grantee.to_owned(), privilege, is_grantable))
}

fn usage(catalog: &StatementCatalog, object: &SchemaObject) -> Vec<NamedRow> {
    let (kind, grants) = match object.kind {
        ObjectKind::Sequence(_) => ("SEQUENCE", grants(catalog, object.oid, ObjectClass::Sequence)),
        ObjectKind::Domain(_) => ("DOMAIN", type_grants(&owner_name(catalog, object.oid), "USAGE").into()),
        _ => return Vec::new(),
    };
    let row = [place(catalog, OBJECT, &object.namespace, &object.name), vec![("object_type", kind.into())]].concat();
    grants.into_iter().filter(|grant| grant.2 == "USAGE").map(|grant| granted(row.clone(), grant)).collect()
}
