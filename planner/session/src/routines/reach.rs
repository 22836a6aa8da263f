//! Decides whether a routine can reach a table, or has side effects. The answer is no only where each of its
//! statements is known, and names nothing but other relations that lead nowhere else.

use std::cell::{Cell, RefCell};
use std::collections::HashSet;

use meridian_planner_binder::registry::{self, Volatility};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_plpgsql::cache::RoutineBody;
use meridian_planner_syntax::routines::program::EmbeddedSql;
use meridian_planner_syntax::routines::reach::{ReferencedRelations, raises_notices, statements_of};
use meridian_planner_write::catalog::{RoutineEffects, RowRoutine};
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{ConstraintKind, GeneratedKind};
use meridian_proto::object::{ObjectKind, Trigger};

use meridian_planner_write::parts::table_keys::referring;

/// Whether a trigger or its condition may read or write a table.
pub(super) fn may_reach(trigger: &Trigger, table: &Table, catalog: &StatementCatalog) -> bool {
    let body = catalog.callee_by_oid(trigger.function).and_then(|callee| RoutineBody::parse(&callee.routine));
    let Ok(RoutineBody::Program(program)) = body else { return true };
    let Some(statements) = statements_of(&program.block) else { return true };
    let condition = trigger.condition.as_deref().map(EmbeddedSql::expression);
    statements.into_iter().chain(&condition).any(|sql| {
        reach_of(sql, catalog)
            .is_none_or(|reach| reach.names.iter().any(|name| may_lead_to(name, reach.writes, table, catalog)))
    })
}

/// Unlike [`may_reach`], this follows calls and views, and does not count the checks and actions of foreign keys.
pub(super) fn reads_table(code: RowRoutine<'_>, table: &Table, catalog: &StatementCatalog) -> bool {
    let mut open = volatile_routines(code, catalog);
    let mut seen: HashSet<u32> = open.iter().copied().collect();
    while let Some(oid) = open.pop() {
        let Some(texts) = statements_in(oid, catalog) else { return true };
        for text in texts {
            let Some(objects) = objects_of(&text, table, catalog) else { return true };
            open.extend(objects.into_iter().filter(|oid| seen.insert(*oid)));
        }
    }
    false
}

/// Whether a trigger or its condition may call `currval` or `lastval`, also through other routines and views.
pub(super) fn reads_sequences(trigger: &Trigger, catalog: &StatementCatalog) -> bool {
    let open = RefCell::new(vec![trigger.function]);
    let is_found = Cell::new(false);
    let note_call = |name: &str| {
        is_found.set(is_found.get() || matches!(name, "currval" | "lastval"));
        open.borrow_mut().extend(routines_named(name, catalog));
        false
    };
    let search = |text: &str| {
        if let Some(reach) = ReferencedRelations::of(text, &note_call) {
            open.borrow_mut().extend(views_of(&reach, catalog));
        }
    };

    if let Some(condition) = &trigger.condition {
        search(&EmbeddedSql::expression(condition).text);
    }
    let mut seen = HashSet::new();
    while let Some(oid) = { open.borrow_mut().pop() } {
        if !seen.insert(oid) {
            continue;
        }
        let Some(texts) = statements_in(oid, catalog) else { return true };
        for text in texts {
            search(&text);
        }
    }
    is_found.get()
}

/// The strongest effect that a volatile routine may have, also through other routines and views.
pub(super) fn effects_of(code: RowRoutine<'_>, catalog: &StatementCatalog) -> RoutineEffects {
    let open = RefCell::new(volatile_routines(code, catalog));
    let (mut seen, has_others) = (HashSet::new(), Cell::new(false));
    let note_call = |name: &str| {
        let is_built_in_effect = registry::find(name).iter().any(|function| function.volatility == Volatility::Effects);
        has_others.set(has_others.get() || is_built_in_effect);
        open.borrow_mut().extend(routines_named(name, catalog));
        false
    };
    while let Some(oid) = { open.borrow_mut().pop() } {
        if !seen.insert(oid) {
            continue;
        }
        let Some(texts) = statements_in(oid, catalog) else { return RoutineEffects::Writes };
        for text in texts {
            let Some(reach) = ReferencedRelations::of(&text, &note_call).filter(|reach| !reach.writes) else {
                return RoutineEffects::Writes;
            };
            open.borrow_mut().extend(views_of(&reach, catalog));
        }
        let body = catalog.callee_by_oid(oid).and_then(|callee| RoutineBody::parse(&callee.routine));
        has_others.set(
            has_others.get() || matches!(body, Ok(RoutineBody::Program(program)) if raises_notices(&program.block)),
        );
    }
    if has_others.get() { RoutineEffects::Other } else { RoutineEffects::None }
}

/// The OIDs of the volatile routines that are called directly.
fn volatile_routines(code: RowRoutine<'_>, catalog: &StatementCatalog) -> Vec<u32> {
    let mut called = match code {
        RowRoutine::Trigger(function) => vec![function],
        RowRoutine::Routine(name) => routines_named(name, catalog),
        RowRoutine::Expression(text) => {
            with_calls(&EmbeddedSql::expression(text).text, catalog).map_or_default(|(_, called)| called)
        }
    };
    called.retain(|oid| catalog.callee_by_oid(*oid).is_ok_and(|callee| callee.routine.stability.is_none()));
    called
}

/// The statements of a view, or those of a routine with its parameters' defaults; `None` if they are not all known.
fn statements_in(oid: u32, catalog: &StatementCatalog) -> Option<Vec<String>> {
    let object = catalog.overlay.objects_of(&catalog.view).find(|object| object.oid == oid)?;
    if let ObjectKind::View(view) = &object.kind {
        return Some(vec![view.query.clone()]);
    }
    let callee = catalog.callee(object).ok()?;
    let body = RoutineBody::parse(&callee.routine).ok()?;
    let statements = match &body {
        RoutineBody::Sql(statements) => statements.iter().collect(),
        RoutineBody::Program(program) => statements_of(&program.block)?,
    };

    let defaults = callee.routine.parameters.iter().filter_map(|parameter| parameter.default.as_deref());
    let defaults = defaults.map(|default| EmbeddedSql::expression(default).text);
    Some(statements.into_iter().map(|sql| sql.text.clone()).chain(defaults).collect())
}

/// The OIDs of the views and routines that a statement runs; `None` if it may use the table itself.
fn objects_of(text: &str, table: &Table, catalog: &StatementCatalog) -> Option<Vec<u32>> {
    let (reach, called) = with_calls(text, catalog).filter(|(reach, _)| !reach.names.contains(&table.name))?;
    let is_written = |id| reach.writes && catalog.table(id).is_some_and(|written| reach.names.contains(&written.name));
    let fired =
        catalog.triggers().filter(|(_, trigger)| is_written(trigger.table)).map(|(_, trigger)| trigger.function);
    Some(views_of(&reach, catalog).into_iter().chain(fired).chain(called).collect())
}

/// The relations of a statement, and the OIDs of the routines that it calls.
fn with_calls(text: &str, catalog: &StatementCatalog) -> Option<(ReferencedRelations, Vec<u32>)> {
    let called = RefCell::new(Vec::new());
    let note_call = |name: &str| {
        called.borrow_mut().extend(routines_named(name, catalog));
        false
    };
    Some((ReferencedRelations::of(text, &note_call)?, called.take()))
}

fn views_of(reach: &ReferencedRelations, catalog: &StatementCatalog) -> Vec<u32> {
    let objects = catalog.overlay.objects_of(&catalog.view);
    let views =
        objects.filter(|object| matches!(object.kind, ObjectKind::View(_)) && reach.names.contains(&object.name));
    views.map(|view| view.oid).collect()
}

fn routines_named(name: &str, catalog: &StatementCatalog) -> Vec<u32> {
    let objects = catalog.overlay.objects_of(&catalog.view);
    let named = objects.filter(|object| matches!(&object.kind, ObjectKind::Routine(routine) if routine.name == name));
    named.map(|object| object.oid).collect()
}

fn reach_of(sql: &EmbeddedSql, catalog: &StatementCatalog) -> Option<ReferencedRelations> {
    ReferencedRelations::of(&sql.text, &|name| catalog.has_routine(name))
}

/// Whether a statement that names a relation may reach `table` by it. All schemas count, since a routine can change
/// its search path.
fn may_lead_to(name: &str, writes: bool, table: &Table, catalog: &StatementCatalog) -> bool {
    let mut named = catalog.tables();
    named.retain(|other| other.name == name);
    named.is_empty()
        || catalog.objects().iter().any(|object| object.name == name)
        || named.iter().any(|other| other.id == table.id || writes && has_effects(other, table, catalog))
}

/// Whether a write to `written` runs further routines or actions, or checks its rows against `table`.
fn has_effects(written: &Table, table: &Table, catalog: &StatementCatalog) -> bool {
    let defaults = written.schema.columns.iter().filter_map(|column| column.default.as_ref());
    let generated = written.generated.iter().filter_map(|generated| match &generated.kind {
        GeneratedKind::Stored(text) => Some(text),
        GeneratedKind::Identity { .. } => None,
    });
    let checks = written.constraints.iter().filter_map(|constraint| match &constraint.kind {
        ConstraintKind::Check(text) => Some(text),
        _ => None,
    });
    catalog.has_triggers(written.id)
        || !referring(catalog, written.id).is_empty()
        || referring(catalog, table.id).iter().any(|(other, _)| other.id == written.id)
        || defaults
            .chain(generated)
            .chain(checks)
            .any(|text| reach_of(&EmbeddedSql::expression(text), catalog).is_none())
}
