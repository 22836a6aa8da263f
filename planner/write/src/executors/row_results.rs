//! RETURNING and CHECK OPTION with a function that writes, reads the written table, or observes the calls that compute
//! the rows. They are evaluated after each row is stored, and before the next is computed.

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::row_streams::ready;
use meridian_planner_binder::statement::ViewCheck;

use super::executor::WriteExecutor;
use super::write_context::WriteContext;
use crate::results::ResultClauses;

impl WriteExecutor<'_> {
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
            self.host.write_state_mut().row_results.push(result);
        }
        Ok(())
    }

    /// Puts the rows of [`Self::evaluate_results`], if there are any, into the empty result of RETURNING.
    pub(super) fn with_row_results(&mut self, mut outcome: StatementOutcome) -> Result<StatementOutcome, SqlError> {
        let results = std::mem::take(&mut self.host.write_state_mut().row_results);
        if let (StatementOutcome::Rows { schema, rows, .. }, Some(first)) = (&mut outcome, results.first()) {
            *schema = first.schema();
            *rows = ready(concat_batches(schema, &results)?);
        }
        Ok(outcome)
    }
}
