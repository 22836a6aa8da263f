//! RETURNING and CHECK OPTION with a function that writes, reads the written table, or observes the calls that compute
//! the rows. They are evaluated after each row is stored, and before the next is computed.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::registry::Volatility;
use meridian_planner_binder::side_effects::StateAccess;
use meridian_planner_binder::statement::{BoundChange, BoundInsert, BoundReturning, CellGroup, ViewCheck};
use meridian_proto::catalog::Table;

use super::executor::WriteExecutor;
use super::routine_host::{RoutineEffects, RoutineHost, RowRoutine};
use super::write_context::WriteContext;
use crate::stream::ready;

/// The clauses of a write that read its written rows.
#[derive(Clone, Copy)]
pub(super) struct ResultClauses<'a> {
    table: &'a Arc<Table>,
    checks: &'a [ViewCheck],
    returning: Option<&'a BoundReturning>,
    /// The queries that compute the rows.
    query: Option<&'a OutputQuery>,
    cells: &'a [CellGroup],
    /// The accesses of the defaults.
    defaults: &'a [StateAccess],
}

impl<'a> ResultClauses<'a> {
    pub(super) fn after(self, defaults: &'a [StateAccess]) -> Self {
        Self { defaults, ..self }
    }

    fn sources(self) -> impl Iterator<Item = &'a OutputQuery> {
        self.cells.iter().map(|group| &group.row).chain(self.query)
    }

    /// Whether the calls that compute the rows change a setting.
    fn change_settings(self) -> bool {
        let with_effects = self.sources().filter(|rows| rows.query.volatility == Volatility::Effects);
        let accesses = with_effects.flat_map(|rows| StateAccess::all_within(&rows.query));
        accesses.chain(self.defaults.iter().cloned()).any(|access| access == StateAccess::SetSetting)
    }
}

impl<'a> From<&'a BoundInsert> for ResultClauses<'a> {
    fn from(insert: &'a BoundInsert) -> Self {
        Self {
            table: &insert.table,
            checks: &insert.checks,
            returning: insert.returning.as_ref(),
            query: insert.source.query(),
            cells: insert.source.cells(),
            defaults: &[],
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
            defaults: &[],
        }
    }
}

impl WriteExecutor<'_> {
    pub(super) fn results_read(&self, clauses: ResultClauses<'_>, context: &WriteContext<'_>) -> bool {
        let checks = clauses.checks.iter().map(|check| &check.violations);
        let mut queries = checks.chain(clauses.returning.map(|returning| &returning.rows));
        queries.any(|rows| {
            rows.query.volatility >= Volatility::Volatile
                && (self.values_read(rows, clauses.table, context) || self.must_keep_step(rows, clauses, context))
                || clauses.change_settings() && StateAccess::reads_settings(&rows.query)
        })
    }

    /// Whether a result clause writes, or its calls and those that compute the rows can observe one another.
    fn must_keep_step(&self, result: &OutputQuery, clauses: ResultClauses<'_>, context: &WriteContext<'_>) -> bool {
        let effects = |rows: &OutputQuery| -> Vec<RoutineEffects> {
            let of_routine = |name: &String| self.session.effects_of(RowRoutine::Routine(name), context.catalog);
            rows.query.all_volatile_routines().iter().map(of_routine).collect()
        };
        // Routines are volatile by default, so only those count that are known to act.
        let accesses = |rows: &OutputQuery| {
            let acts = effects(rows).iter().any(|effects| *effects != RoutineEffects::None);
            StateAccess::all_within(&rows.query)
                .into_iter()
                .filter(move |access| acts || *access != StateAccess::Anything)
        };
        let earlier: Vec<_> = clauses.sources().flat_map(accesses).chain(clauses.defaults.iter().cloned()).collect();
        effects(result).contains(&RoutineEffects::Writes)
            || StateAccess::interfere_with(&accesses(result).collect::<Vec<_>>(), &earlier)
    }

    /// Evaluates the clauses for a row that has just been stored. `written` is the input of RETURNING.
    pub(super) async fn evaluate_results(
        &mut self,
        clauses: ResultClauses<'_>,
        new: &RecordBatch,
        written: &RecordBatch,
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        for ViewCheck { view, violations } in clauses.checks {
            let hidden = self.evaluate_now(violations, new, None, context).await?;
            self.reject_hidden(view, clauses.table, &hidden, context)?;
        }
        if let Some(returning) = clauses.returning {
            let result = match &returning.positions {
                Some(positions) => written.project(positions)?,
                None => self.evaluate_now(&returning.rows, written, None, context).await?,
            };
            self.session.write_state_mut().row_results.push(result);
        }
        Ok(())
    }

    /// Puts the rows of [`Self::evaluate_results`], if there are any, into the empty result of RETURNING.
    pub(super) fn with_row_results(&mut self, mut outcome: StatementOutcome) -> Result<StatementOutcome, SqlError> {
        let results = std::mem::take(&mut self.session.write_state_mut().row_results);
        if let (StatementOutcome::Rows { schema, rows, .. }, Some(first)) = (&mut outcome, results.first()) {
            *schema = first.schema();
            *rows = ready(concat_batches(schema, &results)?);
        }
        Ok(outcome)
    }
}
