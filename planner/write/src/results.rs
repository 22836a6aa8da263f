//! The clauses that read a write's rows: RETURNING and CHECK OPTION. They are evaluated once for all rows, unless one
//! of their functions could tell that from PostgreSQL's evaluation after each row.

use std::sync::Arc;

use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::registry::Volatility;
use meridian_planner_binder::side_effects::StateAccess;
use meridian_planner_binder::statement::{BoundChange, BoundInsert, BoundReturning, CellGroup, ViewCheck};
use meridian_proto::catalog::Table;

use crate::catalog::{RoutineEffects, RowRoutine, WriteCatalog};

#[derive(Clone, Copy)]
pub struct ResultClauses<'a> {
    pub table: &'a Arc<Table>,
    pub checks: &'a [ViewCheck],
    pub returning: Option<&'a BoundReturning>,
    /// The query that computes the rows; `None` for VALUES.
    query: Option<&'a OutputQuery>,
    /// The expressions among the cells of VALUES.
    cells: &'a [CellGroup],
}

impl<'a> From<&'a BoundInsert> for ResultClauses<'a> {
    fn from(insert: &'a BoundInsert) -> Self {
        Self {
            table: &insert.table,
            checks: &insert.checks,
            returning: insert.returning.as_ref(),
            query: insert.source.query(),
            cells: insert.source.cells(),
        }
    }
}

impl<'a> From<&'a BoundChange> for ResultClauses<'a> {
    fn from(change: &'a BoundChange) -> Self {
        Self {
            table: &change.table,
            checks: &change.checks,
            returning: change.returning.as_ref(),
            query: Some(&change.rows),
            cells: &[],
        }
    }
}

impl<'a> ResultClauses<'a> {
    /// Whether a clause must be evaluated after each row is stored. `defaults` has the accesses of the defaults.
    pub(crate) fn observe_each_row(self, defaults: &[StateAccess], catalog: &dyn WriteCatalog) -> bool {
        let checks = self.checks.iter().map(|check| &check.violations);
        let returning = self.returning.map(|returning| &returning.rows);

        checks.chain(returning).any(|clause| {
            let is_volatile = clause.query.volatility >= Volatility::Volatile;
            if is_volatile && (reads_table(clause, self.table, catalog) || self.interferes(clause, defaults, catalog)) {
                return true;
            }
            self.changes_settings(defaults) && StateAccess::reads_settings(&clause.query)
        })
    }

    /// Whether a clause writes, or its calls and those that compute the rows can observe one another.
    fn interferes(self, clause: &OutputQuery, defaults: &[StateAccess], catalog: &dyn WriteCatalog) -> bool {
        if find_effects(clause, catalog).contains(&RoutineEffects::Writes) {
            return true;
        }

        let mut earlier: Vec<_> = self.sources().flat_map(|source| find_accesses(source, catalog)).collect();
        earlier.extend_from_slice(defaults);
        StateAccess::interfere_with(&find_accesses(clause, catalog), &earlier)
    }

    /// Whether the calls that compute the rows change a setting.
    fn changes_settings(self, defaults: &[StateAccess]) -> bool {
        let sets = |source: &OutputQuery| {
            source.query.volatility == Volatility::Effects
                && StateAccess::all_within(&source.query).contains(&StateAccess::SetSetting)
        };
        defaults.contains(&StateAccess::SetSetting) || self.sources().any(sets)
    }

    fn sources(self) -> impl Iterator<Item = &'a OutputQuery> {
        self.cells.iter().map(|group| &group.row).chain(self.query)
    }
}

/// Whether the select list or WHERE calls a volatile function that reads a table.
pub(crate) fn reads_table(rows: &OutputQuery, table: &Table, catalog: &dyn WriteCatalog) -> bool {
    rows.volatile_routines().iter().any(|name| catalog.reads_table(RowRoutine::Routine(name), table))
}

fn find_effects(rows: &OutputQuery, catalog: &dyn WriteCatalog) -> Vec<RoutineEffects> {
    let called = rows.query.all_volatile_routines();
    called.iter().map(|name| catalog.effects_of(RowRoutine::Routine(name))).collect()
}

fn find_accesses(rows: &OutputQuery, catalog: &dyn WriteCatalog) -> Vec<StateAccess> {
    let mut accesses = StateAccess::all_within(&rows.query);

    // Routines are volatile by default, so a routine counts only if it is known to act.
    if find_effects(rows, catalog).iter().all(|effects| *effects == RoutineEffects::None) {
        accesses.retain(|access| *access != StateAccess::Anything);
    }
    accesses
}
