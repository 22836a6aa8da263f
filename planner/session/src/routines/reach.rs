//! Decides whether triggers can reach a table. The answer is no only where every statement of theirs is known, and
//! names nothing but other tables that lead nowhere else.

use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_plpgsql::cache::RoutineBody;
use meridian_planner_syntax::routines::program::Sql;
use meridian_planner_syntax::routines::reach::{Reach, statements_of};
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{ConstraintKind, GeneratedKind};
use meridian_proto::object::Trigger;

use crate::dml::table_keys::referring;

/// Whether a trigger or its condition may read or write a table.
pub(super) fn may_reach(trigger: &Trigger, table: &Table, catalog: &StatementCatalog) -> bool {
    let body = catalog.callee_by_oid(trigger.function).and_then(|callee| RoutineBody::parse(&callee.routine));
    let Ok(RoutineBody::Program(program)) = body else { return true };
    let Some(statements) = statements_of(&program.block) else { return true };
    let condition = trigger.condition.as_deref().map(Sql::expression);
    statements.into_iter().chain(&condition).any(|sql| {
        reach_of(sql, catalog)
            .is_none_or(|reach| reach.names.iter().any(|name| may_lead_to(name, reach.writes, table, catalog)))
    })
}

fn reach_of(sql: &Sql, catalog: &StatementCatalog) -> Option<Reach> {
    Reach::of(&sql.text, &|name| catalog.has_routine(name))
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

/// Whether a write to `written` runs further code or actions, or checks its rows against `table`.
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
        || defaults.chain(generated).chain(checks).any(|text| reach_of(&Sql::expression(text), catalog).is_none())
}
