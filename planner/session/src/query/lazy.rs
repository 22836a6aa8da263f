//! Decides whether a statement that has failed on a value runs again with lazy plans.

use futures::{StreamExt, stream};
use meridian_fragment::is_data_exception;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::evaluation::EvaluationState;
use meridian_planner_base::outcome::RowStream;
use meridian_planner_syntax::statement::Statement;
use meridian_proto::rows::batch_bytes;
use meridian_proto::sqlstate::{
    CARDINALITY_VIOLATION, DATETIME_FIELD_OVERFLOW, INTERVAL_FIELD_OVERFLOW, NUMERIC_VALUE_OUT_OF_RANGE,
    SERIALIZATION_FAILURE,
};

use crate::dml::routine_host::RoutineHost;
use crate::session::Session;

/// Bytes of a speculative plan's first rows that are held back. No query can run again once its client has rows.
const HELD_BYTES_MAX: usize = 256 << 10;
const OVERFLOWS: [&str; 4] =
    [CARDINALITY_VIOLATION, DATETIME_FIELD_OVERFLOW, INTERVAL_FIELD_OVERFLOW, NUMERIC_VALUE_OUT_OF_RANGE];

impl Session {
    /// Waits for the first rows of a query. Fails if the query is to run again.
    pub(crate) async fn first_rows(&self, rows: RowStream) -> Result<RowStream, SqlError> {
        let EvaluationState { is_lazy, hazards, .. } = self.evaluation.get();
        let holds_rows = (hazards.is_speculative || hazards.may_overflow) && !hazards.has_effects && !is_lazy;
        let (mut rows, mut held, mut bytes) = (rows.fuse(), Vec::new(), 0);
        while let Some(next) = rows.next().await {
            match &next {
                // A chunk was dropped or a table altered under the query, or an excluded row has failed.
                Err(error) if error.sqlstate == SERIALIZATION_FAILURE || self.may_avoid(error, true) => {
                    return Err(error.clone());
                }
                Ok(batch) if holds_rows => bytes += size_of_val(batch) + batch_bytes(batch),
                _ => bytes = HELD_BYTES_MAX,
            }
            held.push(next);
            if bytes >= HELD_BYTES_MAX {
                break;
            }
        }
        Ok(stream::iter(held).chain(rows).boxed())
    }

    /// Makes the statement's next attempt lazy, if that could avoid the error.
    pub(crate) fn turns_lazy(&self, statement: &Statement, error: &SqlError) -> bool {
        let is_query = matches!(statement, Statement::Query(_));
        let turns = self.may_avoid(error, is_query) && (is_query || !self.code_context().has_run_code);
        if turns {
            let stops_early = is_query && self.code.is_nested();
            self.evaluation.set(EvaluationState { is_lazy: true, stops_early, ..EvaluationState::default() });
        }
        turns
    }

    /// Makes the next plan return the rows before a failing one, unless the last plan does that already.
    pub(crate) fn turns_to_cursor_plan(&self) -> bool {
        let state = self.evaluation.get();
        self.evaluation.set(EvaluationState { stops_early: true, runs_once: true, ..state });
        state.hazards.fails_in_batches || state.hazards.is_speculative
    }

    /// A routine may take only the first rows of a query, by INTO or a cursor.
    fn may_avoid(&self, error: &SqlError, is_query: bool) -> bool {
        let EvaluationState { is_lazy, hazards, .. } = self.evaluation.get();
        let would_differ = hazards.is_speculative
            || hazards.may_overflow && OVERFLOWS.contains(&error.sqlstate.as_str())
            || hazards.fails_in_batches && is_query && self.code.is_nested();
        would_differ && !is_lazy && !hazards.has_effects && is_data_exception(&error.sqlstate)
    }
}
