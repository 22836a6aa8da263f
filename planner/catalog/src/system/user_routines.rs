//! Users' routines and triggers in `pg_catalog` and `information_schema`.

use std::sync::Arc;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::routines::routine::{ParameterMode, RoutineDefinition, RoutineParameter};
use meridian_planner_syntax::routines::{literal, qualified};
use meridian_proto::modifier::ARRAY_OID_BIT;
use meridian_proto::object::{ObjectKind, SchemaObject, Trigger, TriggerEvent};
use meridian_proto::role::{EVERYBODY, ObjectClass};

use super::enums;
use super::expressions::ExpressionDeparser;
use super::relations::schemas;
use super::types::type_by_name;
use super::values::{CatalogValue, NamedRow};
use crate::actor::access_items;
use crate::routines::lookup::definition_of;
use crate::statement_catalog::StatementCatalog;

pub(super) const PG_PROC: u32 = 1255;
pub(super) const PG_TRIGGER: u32 = 2620;
/// OIDs in `pg_language`.
const INTERNAL: u32 = 12;
const SQL: u32 = 14;
const PLPGSQL: u32 = 13_562;
/// Stands for a type that no longer exists.
const RECORD: u32 = 2249;
/// `pg_proc` lacks most built-in functions. As the step or the final function of an aggregate, one has that
/// aggregate's OID with one of these bits.
const SUPPORT_BITS: [u32; 2] = [1 << 30, 1 << 29];

pub(super) fn rows(catalog: &StatementCatalog, relation: &str) -> Vec<NamedRow> {
    match relation {
        "pg_proc" => routines(catalog)
            .map(|(routine, object)| [procedure(catalog, &object, &routine), parameters(catalog, &routine)].concat())
            .collect(),
        "pg_aggregate" => {
            routines(catalog).filter_map(|(routine, object)| aggregate(catalog, object.oid, &routine)).collect()
        }
        "pg_trigger" => catalog.triggers().map(|(object, trigger)| trigger_row(catalog, object.oid, trigger)).collect(),
        "triggers" => catalog
            .triggers()
            .flat_map(|(_, trigger)| events(trigger).filter_map(move |event| standard_trigger(catalog, trigger, event)))
            .collect(),
        "triggered_update_columns" => catalog
            .triggers()
            .flat_map(|(_, trigger)| {
                let named = standard_trigger(catalog, trigger, TriggerEvent::Update).unwrap_or_default();
                let named: NamedRow = named
                    .into_iter()
                    .filter(|(name, _)| name.starts_with("trigger_") || name.starts_with("event_object"))
                    .collect();
                trigger
                    .columns
                    .iter()
                    .map(move |column| [named.clone(), vec![("event_object_column", column.as_str().into())]].concat())
            })
            .collect(),
        _ => Vec::new(),
    }
}

pub(super) fn routines(catalog: &StatementCatalog) -> impl Iterator<Item = (RoutineDefinition, Arc<SchemaObject>)> {
    catalog.objects().into_iter().filter_map(|object| Some((definition_of(&object).ok()?, object)))
}

/// The name of the type that a routine returns.
pub(super) fn result_type(routine: &RoutineDefinition) -> &str {
    match routine.parameters.iter().filter(|parameter| parameter.is_output()).collect::<Vec<_>>().as_slice() {
        [] => routine.returns.as_deref().unwrap_or("void"),
        [only] if !routine.is_procedure => only.type_name.as_str(),
        _ => "record",
    }
}

pub(super) fn routine(catalog: &StatementCatalog, oid: Option<u32>) -> Option<RoutineDefinition> {
    definition_of(catalog.object_by_oid(oid?)?).ok()
}

pub(super) fn is_visible(catalog: &StatementCatalog, oid: u32) -> Option<bool> {
    let name = QualifiedName { schema: None, ..routine(catalog, Some(oid))?.name };
    Some(catalog.routines(&name).iter().any(|found| found.oid == oid))
}

/// The name as `regproc` shows it, or with types as `regprocedure` does.
pub(super) fn routine_name(catalog: &StatementCatalog, oid: u32, with_types: bool) -> Option<String> {
    if let Some(place) = SUPPORT_BITS.iter().position(|bit| oid & bit != 0) {
        let options = routine(catalog, Some(oid & !SUPPORT_BITS[place]))?.aggregate?;
        return options.functions().nth(place).map(|name| quote_identifier(&name.name));
    }
    let routine = routine(catalog, Some(oid))?;
    let name = if with_types { routine.signature() } else { quote_identifier(&routine.name.name) };
    Some(if is_visible(catalog, oid)? { name } else { format!("{}.{name}", quote_identifier(&routine.name.schema?)) })
}

pub(super) fn trigger_definition(catalog: &StatementCatalog, oid: u32, is_pretty: bool) -> Option<String> {
    let ObjectKind::Trigger(trigger) = &catalog.object_by_oid(oid)?.kind else { return None };
    let table = catalog.table(trigger.table)?;
    let spelling = ExpressionDeparser::of_table(catalog, &table, is_pretty);
    let table = if is_pretty && catalog.searches(&table.namespace) {
        quote_identifier(&table.name)
    } else {
        qualified(&table.namespace, &table.name)
    };
    let columns: Vec<String> = trigger.columns.iter().map(|name| quote_identifier(name)).collect();
    let shown = |event: TriggerEvent| match event {
        TriggerEvent::Update if !columns.is_empty() => format!("UPDATE OF {}", columns.join(", ")),
        event => event.word().to_owned(),
    };
    let (name, events) = (quote_identifier(&trigger.name), events(trigger).map(shown).collect::<Vec<_>>().join(" OR "));
    let condition = trigger.condition.as_ref().map(|text| format!("WHEN ({}) ", spelling.trigger_condition(text)));
    let condition = condition.unwrap_or_default();
    let (timing, level, action) = (trigger.timing(), trigger.level(), action(catalog, trigger)?);
    let referencing = referencing(trigger);
    Some(format!(
        "CREATE TRIGGER {name} {timing} {events} ON {table} {referencing}FOR EACH {level} {condition}{action}"
    ))
}

/// The clause that names a trigger's transition tables, with a space after it.
fn referencing(trigger: &Trigger) -> String {
    if !trigger.has_transition_tables() {
        return String::new();
    }
    let clause = |side: &str, name: Option<&str>| {
        name.map(|name| format!("{side} TABLE AS {} ", quote_identifier(name))).unwrap_or_default()
    };
    format!(
        "REFERENCING {}{}",
        clause("OLD", trigger.old_table.as_deref()),
        clause("NEW", trigger.new_table.as_deref())
    )
}

fn action(catalog: &StatementCatalog, trigger: &Trigger) -> Option<String> {
    let arguments: Vec<String> = trigger.arguments.iter().map(|text| literal(text)).collect();
    Some(format!("EXECUTE FUNCTION {}({})", routine_name(catalog, trigger.function, false)?, arguments.join(", ")))
}

fn events(trigger: &Trigger) -> impl Iterator<Item = TriggerEvent> {
    TriggerEvent::ALL.into_iter().filter(|event| trigger.fires_on(*event))
}

pub(super) fn type_oid(catalog: &StatementCatalog, name: &str) -> u32 {
    let named = type_by_name(name).ok().or_else(|| enums::oid_of(catalog, name));
    named.or_else(|| row_type_oid(catalog, name)).unwrap_or(RECORD)
}

fn row_type_oid(catalog: &StatementCatalog, name: &str) -> Option<u32> {
    if let Some(element) = name.strip_suffix("[]") {
        return row_type_oid(catalog, element).map(|oid| oid | ARRAY_OID_BIT);
    }
    let name = QualifiedName::parse(name).ok()?;
    let of_view = || catalog.object(&name).filter(|object| matches!(object.kind, ObjectKind::View(_)));
    catalog.resolve(&name).map(|table| table.id.0).or_else(|| Some(of_view()?.oid))
}

fn procedure(catalog: &StatementCatalog, object: &SchemaObject, routine: &RoutineDefinition) -> NamedRow {
    let access = catalog.view.access(object.oid);
    let is_default = matches!(access.grants.as_slice(), [only] if only.grantee == EVERYBODY);
    let settings: Vec<String> = routine
        .settings
        .iter()
        .map(|(name, value)| format!("{name}={}", if value.is_empty() { "\"\"" } else { value }))
        .collect();
    vec![
        ("oid", object.oid.into()),
        ("proname", routine.name.name.as_str().into()),
        (
            "pronamespace",
            schemas(catalog).iter().find(|(_, name)| *name == object.namespace).map(|(oid, _)| *oid).into(),
        ),
        ("proowner", access.owner.0.into()),
        (
            "prolang",
            match routine.language.as_str() {
                "sql" => SQL,
                "plpgsql" => PLPGSQL,
                _ => INTERNAL,
            }
            .into(),
        ),
        ("procost", 100.into()),
        ("prorows", (i32::from(routine.returns_set) * 1000).into()),
        ("prokind", routine.word()[..1].into()),
        ("prosecdef", routine.is_definer.into()),
        ("proisstrict", routine.is_strict.into()),
        ("proretset", routine.returns_set.into()),
        ("provolatile", routine.stability.unwrap_or("VOLATILE")[..1].to_lowercase().into()),
        ("proparallel", "u".into()),
        ("prorettype", type_oid(catalog, result_type(routine)).into()),
        ("prosrc", routine.body.as_str().into()),
        ("proconfig", (!settings.is_empty()).then_some(settings).into()),
        ("proacl", (!is_default).then(|| access_items(&catalog.view, &access, ObjectClass::Routine)).into()),
    ]
}

fn aggregate(catalog: &StatementCatalog, oid: u32, routine: &RoutineDefinition) -> Option<NamedRow> {
    let (options, oids) = (routine.aggregate.as_ref()?, catalog.support_oids(routine));
    let function = |place: usize| oids.get(place).map_or(0, |own| own.unwrap_or(oid | SUPPORT_BITS[place]));
    Some(vec![
        ("aggfnoid", oid.into()),
        ("aggkind", "n".into()),
        ("aggtransfn", function(0).into()),
        ("aggfinalfn", function(1).into()),
        ("aggfinalextra", options.finish_takes_arguments.into()),
        ("aggfinalmodify", "r".into()),
        ("aggmfinalmodify", "r".into()),
        ("aggtranstype", type_oid(catalog, &options.state_type).into()),
        ("agginitval", options.initial.clone().into()),
    ])
}

fn parameters(catalog: &StatementCatalog, routine: &RoutineDefinition) -> NamedRow {
    let (all, oid) =
        (&routine.parameters, |parameter: &RoutineParameter| i64::from(type_oid(catalog, &parameter.type_name)));
    let inputs: Vec<i64> = all.iter().filter(|parameter| parameter.is_input()).map(oid).collect();
    let letter = |parameter: &RoutineParameter| match parameter.mode {
        ParameterMode::In => "i",
        ParameterMode::Out => "o",
        ParameterMode::InOut => "b",
        ParameterMode::Variadic => "v",
        ParameterMode::Table => "t",
    };
    let (has_modes, has_names) = (
        all.iter().any(|parameter| parameter.mode != ParameterMode::In),
        all.iter().any(|parameter| parameter.name.is_some()),
    );
    let variadic = all.iter().find(|parameter| parameter.mode == ParameterMode::Variadic);
    let element = variadic.map(|parameter| match parameter.type_name.as_str() {
        "anyarray" => "anyelement",
        "anycompatiblearray" => "anycompatible",
        array => array.trim_end_matches("[]"),
    });
    vec![
        ("provariadic", element.map_or(0, |name| type_oid(catalog, name)).into()),
        ("pronargs", (inputs.len() as i64).into()),
        ("pronargdefaults", (all.iter().filter(|parameter| parameter.default.is_some()).count() as i64).into()),
        ("proargtypes", CatalogValue::Numbers(inputs)),
        ("proallargtypes", has_modes.then(|| CatalogValue::Numbers(all.iter().map(oid).collect())).into()),
        (
            "proargmodes",
            has_modes.then(|| CatalogValue::TextArray(all.iter().map(letter).map(str::to_owned).collect())).into(),
        ),
        (
            "proargnames",
            has_names
                .then(|| {
                    CatalogValue::TextArray(
                        all.iter().map(|parameter| parameter.name.clone().unwrap_or_default()).collect(),
                    )
                })
                .into(),
        ),
    ]
}

fn trigger_row(catalog: &StatementCatalog, oid: u32, trigger: &Trigger) -> NamedRow {
    let number = |name: &String| Some(catalog.table(trigger.table)?.schema.position(name)? as i64 + 1);
    vec![
        ("oid", oid.into()),
        ("tgrelid", trigger.table.0.into()),
        ("tgname", trigger.name.as_str().into()),
        ("tgfoid", trigger.function.into()),
        ("tgtype", (trigger.events | u32::from(trigger.is_for_rows) | (u32::from(trigger.is_before) << 1)).into()),
        ("tgenabled", if trigger.is_enabled { "O" } else { "D" }.into()),
        ("tgnargs", (trigger.arguments.len() as i64).into()),
        ("tgattr", CatalogValue::Numbers(trigger.columns.iter().filter_map(number).collect())),
        ("tgargs", CatalogValue::Bytes(trigger.arguments.iter().flat_map(|text| text.bytes().chain([0])).collect())),
        ("tgqual", trigger.condition.clone().into()),
        ("tgoldtable", trigger.old_table.clone().into()),
        ("tgnewtable", trigger.new_table.clone().into()),
    ]
}

fn standard_trigger(catalog: &StatementCatalog, trigger: &Trigger, event: TriggerEvent) -> Option<NamedRow> {
    let table = catalog.table(trigger.table).filter(|_| event != TriggerEvent::Truncate)?;
    // Triggers of one kind fire in the order of their names.
    let kind = |trigger: &Trigger| (trigger.table, trigger.is_before, trigger.is_for_rows);
    let so_far = catalog
        .triggers()
        .filter(|(_, other)| kind(other) == kind(trigger) && other.fires_on(event) && other.name <= trigger.name);
    let condition = |text: &str| ExpressionDeparser::of_table(catalog, &table, false).trigger_condition(text);
    Some(vec![
        ("trigger_catalog", catalog.database.as_str().into()),
        ("trigger_schema", table.namespace.as_str().into()),
        ("trigger_name", trigger.name.as_str().into()),
        ("event_manipulation", event.word().into()),
        ("event_object_catalog", catalog.database.as_str().into()),
        ("event_object_schema", table.namespace.as_str().into()),
        ("event_object_table", table.name.as_str().into()),
        ("action_order", (so_far.count() as i64).into()),
        ("action_condition", trigger.condition.as_deref().map(condition).into()),
        ("action_statement", action(catalog, trigger).into()),
        ("action_orientation", trigger.level().into()),
        ("action_timing", trigger.timing().into()),
        ("action_reference_old_table", trigger.old_table.clone().into()),
        ("action_reference_new_table", trigger.new_table.clone().into()),
    ])
}
