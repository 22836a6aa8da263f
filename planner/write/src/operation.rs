//! Plans the start of an operation. Its statement triggers fire, and its transaction opens, before its rows are
//! planned, so this answer is a part of the [`TransactionState`](crate::state::TransactionState) of their plan.

use std::collections::HashSet;

use meridian_planner_binder::statement::{BoundChange, BoundInsert, BoundOperation};
use meridian_proto::catalog::Table;
use meridian_proto::object::TriggerEvent;

use crate::calls::{checks_write, constraints_write};
use crate::catalog::{RoutineEffects, RowRoutine, WriteCatalog};
use crate::keys::{changes_rows, is_in_key, keys_of};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OperationPlan {
    /// Whether DO UPDATE or the action of a foreign key may call a function that writes. The constraint checker then
    /// needs a transaction that it can lend.
    pub checker_calls_write: bool,
    /// The events whose statement triggers fire, in their order; none if the operation can reach no trigger.
    pub events: Vec<TriggerEvent>,
    /// Positions of the columns of SET, for UPDATE OF.
    pub assigned: Vec<usize>,
}

#[must_use]
pub fn plan_operation(operation: &BoundOperation, catalog: &dyn WriteCatalog) -> OperationPlan {
    let mut plan =
        OperationPlan { checker_calls_write: checker_calls_write(operation, catalog), ..OperationPlan::default() };
    if !operation.writes() || !catalog.has_any_trigger() {
        return plan;
    }

    let mut inserts = false;
    let mut changes: &[BoundChange] = &[];
    match operation {
        BoundOperation::Query(_) | BoundOperation::Lock(_) => {}
        BoundOperation::Insert(insert) => {
            inserts = true;
            plan.assigned.extend(insert.update().into_iter().flat_map(|update| &update.assigned));
        }
        BoundOperation::Change(change) => changes = std::slice::from_ref(change),
        BoundOperation::Merge(merge) => {
            inserts = !merge.unmatched.is_empty();
            changes = &merge.matched;
        }
    }
    if !may_reach_triggers(operation, changes, catalog) {
        return OperationPlan { assigned: Vec::new(), ..plan };
    }
    plan.assigned.extend(changes.iter().flat_map(|change| change.assigned.iter().flatten()));

    if inserts {
        plan.events.push(TriggerEvent::Insert);
    }
    if !plan.assigned.is_empty() {
        plan.events.push(TriggerEvent::Update);
    }
    if changes.iter().any(|change| change.assigned.is_none()) {
        plan.events.push(TriggerEvent::Delete);
    }
    plan
}

/// Whether the target has triggers, or a table that the actions of foreign keys may change.
fn may_reach_triggers(operation: &BoundOperation, changes: &[BoundChange], catalog: &dyn WriteCatalog) -> bool {
    let Some(table) = operation.target() else { return false };
    if catalog.has_triggers(table) {
        return true;
    }

    let reaches =
        |assigned: Option<&[usize]>| actions_reach(table, assigned, catalog, |other| catalog.has_triggers(other));
    match operation {
        BoundOperation::Insert(insert) => insert.update().is_some_and(|update| reaches(Some(&update.assigned))),
        _ => changes.iter().any(|change| reaches(change.assigned.as_deref())),
    }
}

fn checker_calls_write(operation: &BoundOperation, catalog: &dyn WriteCatalog) -> bool {
    let change_writes = |change: &BoundChange| actions_write(&change.table, change.assigned.as_deref(), catalog);
    match operation {
        BoundOperation::Query(_) | BoundOperation::Lock(_) => false,
        BoundOperation::Insert(insert) => upsert_writes(insert, catalog),
        BoundOperation::Change(change) => change_writes(change),
        BoundOperation::Merge(merge) => merge.matched.iter().any(change_writes),
    }
}

fn upsert_writes(insert: &BoundInsert, catalog: &dyn WriteCatalog) -> bool {
    let Some(update) = insert.update() else { return false };
    if !catalog.has_any_routine() {
        return false;
    }

    let writes = |name: &String| catalog.effects_of(RowRoutine::Routine(name)) == RoutineEffects::Writes;
    update.rows.query.all_volatile_routines().iter().any(writes)
        || checks_write(&insert.table, catalog)
        || actions_write(&insert.table, Some(&update.assigned), catalog)
}

/// Whether actions may reach a table whose defaults or checks write. `assigned` is `None` for a DELETE.
fn actions_write(table: &Table, assigned: Option<&[usize]>, catalog: &dyn WriteCatalog) -> bool {
    catalog.has_any_routine() && actions_reach(table, assigned, catalog, |other| constraints_write(other, catalog))
}

/// Whether the actions of foreign keys may change a table that passes the test.
fn actions_reach(
    table: &Table,
    assigned: Option<&[usize]>,
    catalog: &dyn WriteCatalog,
    is_sought: impl Fn(&Table) -> bool,
) -> bool {
    if keys_of(table).next().is_none() {
        return false;
    }
    let touches_key = assigned.is_none_or(|assigned| assigned.iter().any(|position| is_in_key(table, *position)));
    if !touches_key && table.generated.is_empty() && !catalog.has_triggers(table) {
        return false;
    }

    let mut unvisited = vec![table.id];
    let mut seen = HashSet::new();
    while let Some(referenced) = unvisited.pop() {
        for (referring, constraint) in catalog.find_references_to(referenced) {
            let acts =
                constraint.foreign().is_some_and(|key| changes_rows(key.on_delete) || changes_rows(key.on_update));
            if !acts || !seen.insert(referring.id) {
                continue;
            }
            if is_sought(&referring) {
                return true;
            }
            unvisited.push(referring.id);
        }
    }
    false
}
