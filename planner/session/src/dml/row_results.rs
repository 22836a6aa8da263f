//! RETURNING and CHECK OPTION with a volatile function that reads the written table. They are evaluated after each row
//! is stored, so the function sees that row and the earlier ones.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::Outcome;
use meridian_planner_binder::statement::{BoundChange, BoundInsert, BoundReturning, ViewCheck};
use meridian_proto::catalog::Table;

use super::executor::WriteExecutor;
use super::routine_host::RoutineHost;
use super::write_context::WriteContext;
use crate::stream::ready;

/// The clauses of a write that read its written rows.
#[derive(Clone, Copy)]
pub(super) struct ResultClauses<'a> {
    table: &'a Arc<Table>,
    checks: &'a [ViewCheck],
    returning: Option<&'a BoundReturning>,
}

impl<'a> From<&'a BoundInsert> for ResultClauses<'a> {
    fn from(insert: &'a BoundInsert) -> Self {
        Self { table: &insert.table, checks: &insert.checks, returning: insert.returning.as_ref() }
    }
}

impl<'a> From<&'a BoundChange> for ResultClauses<'a> {
    fn from(change: &'a BoundChange) -> Self {
        Self { table: &change.table, checks: &change.checks, returning: change.returning.as_ref() }
    }
}

impl WriteExecutor<'_> {
    pub(super) fn results_read(&self, clauses: ResultClauses<'_>, context: &WriteContext<'_>) -> bool {
        let checks = clauses.checks.iter().map(|check| &check.violations);
        let mut queries = checks.chain(clauses.returning.map(|returning| &returning.rows));
        queries.any(|rows| self.values_read(rows, clauses.table, context))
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
    pub(super) fn with_row_results(&mut self, mut outcome: Outcome) -> Result<Outcome, SqlError> {
        let results = std::mem::take(&mut self.session.write_state_mut().row_results);
        if let (Outcome::Rows { schema, rows, .. }, Some(first)) = (&mut outcome, results.first()) {
            *schema = first.schema();
            *rows = ready(concat_batches(schema, &results)?);
        }
        Ok(outcome)
    }
}
