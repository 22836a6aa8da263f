//! Decides whether a statement that has failed on a value runs again with lazy plans.

use std::sync::PoisonError;

use futures::{StreamExt, TryStreamExt, stream};
use meridian_fragment::is_data_exception;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::evaluation::{EvaluationState, PlanHazards};
use meridian_planner_base::outcome::RowStream;
use meridian_planner_syntax::statement::Statement;
use meridian_proto::rows::batch_bytes;
use meridian_proto::sqlstate::{
    CARDINALITY_VIOLATION, DATETIME_FIELD_OVERFLOW, INTERVAL_FIELD_OVERFLOW, NUMERIC_VALUE_OUT_OF_RANGE,
    SERIALIZATION_FAILURE,
};

use crate::session::Session;

/// Bytes of a speculative plan's first rows that are held back. No query can run again once its client has rows.
const HELD_BYTES_MAX: usize = 256 << 10;
const OVERFLOWS: [&str; 4] =
    [CARDINALITY_VIOLATION, DATETIME_FIELD_OVERFLOW, INTERVAL_FIELD_OVERFLOW, NUMERIC_VALUE_OUT_OF_RANGE];

/// The state before a statement, as far as no rollback restores it.
pub(crate) struct EffectMark {
    notices: (usize, usize),
    pub cursors: u64,
}

impl Session {
    pub(crate) fn mark_effects(&self) -> EffectMark {
        let notices = self.notices.lock().unwrap_or_else(PoisonError::into_inner).mark();
        EffectMark { notices, cursors: self.cursors.mark() }
    }

    /// Waits for the first rows of a query. Fails if the query is to run again.
    pub(crate) async fn first_rows(&self, rows: RowStream) -> Result<RowStream, SqlError> {
        let EvaluationState { is_lazy, hazards, .. } = self.evaluation.get();
        // A loop may end early, and must then have made no calls for many later rows.
        let holds_rows = is_speculative(hazards) && !is_lazy && !(hazards.has_effects && self.code.is_nested());
        // A chunk was dropped or a table altered under the query, or an excluded row has failed.
        let is_retried = |error: &SqlError| error.sqlstate == SERIALIZATION_FAILURE || self.may_avoid(error, true);
        hold_first_rows(rows, if holds_rows { HELD_BYTES_MAX } else { 0 }, is_retried).await
    }

    /// Makes the statement's next attempt lazy, if that could avoid the error. The caller undoes its writes.
    pub(crate) fn turns_lazy(&self, statement: &Statement, error: &SqlError, mark: &EffectMark) -> bool {
        let (is_query, state) = (matches!(statement, Statement::Query(_)), self.evaluation.get());
        if !self.may_avoid(error, is_query) || self.cursors.have_moved_since(mark.cursors) {
            return false;
        }
        // Each level of nested routines would otherwise double the attempts of those below it.
        if state.hazards.has_effects || state.is_cautious {
            self.evaluation.note_irreversible();
        }
        self.notices.lock().unwrap_or_else(PoisonError::into_inner).roll_back_to(mark.notices);
        let stops_early = is_query && self.code.is_nested();
        self.evaluation.set(EvaluationState { is_lazy: true, stops_early, hazards: PlanHazards::default(), ..state });
        true
    }

    /// Makes the next plan return the rows before a failing one, unless the last plan does that already.
    pub(crate) fn turns_to_cursor_plan(&self) -> bool {
        let state = self.evaluation.get();
        self.evaluation.set(EvaluationState { stops_early: true, is_cautious: true, ..state });
        state.hazards.fails_in_batches || state.hazards.is_speculative
    }

    /// Makes the next plan lazy if a cursor needs one in reserve, since no FETCH can plan its query again.
    pub(crate) fn turns_to_reserve_plan(&self) -> Option<PlanHazards> {
        let state = self.evaluation.get();
        self.evaluation.set(EvaluationState { is_lazy: true, ..state });
        Some(state.hazards).filter(|hazards| is_speculative(*hazards) && !hazards.has_effects)
    }

    /// A routine may take only the first rows of a query, by INTO or a cursor.
    fn may_avoid(&self, error: &SqlError, is_query: bool) -> bool {
        let EvaluationState { is_lazy, hazards, earlier_irreversible_count, .. } = self.evaluation.get();
        let has_unread_rows = hazards.fails_in_batches && !hazards.has_effects && is_query && self.code.is_nested();
        (may_be_excluded(error, hazards) || has_unread_rows && is_data_exception(&error.sqlstate))
            && !is_lazy
            && self.evaluation.irreversible_count() == earlier_irreversible_count
    }
}

/// The rows of a cursor. `start_lazy` replaces them if one of the first fails, and might be excluded.
pub(super) fn or_lazy(
    rows: RowStream,
    hazards: PlanHazards,
    start_lazy: impl FnOnce() -> Result<RowStream, SqlError> + Send + 'static,
) -> RowStream {
    let first = async move {
        hold_first_rows(rows, HELD_BYTES_MAX, |error| may_be_excluded(error, hazards)).await.or_else(|_| start_lazy())
    };
    stream::once(first).try_flatten().boxed()
}

fn is_speculative(hazards: PlanHazards) -> bool {
    hazards.is_speculative || hazards.may_overflow
}

/// Whether the error may have come from a row or a branch that the query excludes.
fn may_be_excluded(error: &SqlError, hazards: PlanHazards) -> bool {
    is_data_exception(&error.sqlstate)
        && (hazards.is_speculative || hazards.may_overflow && OVERFLOWS.contains(&error.sqlstate.as_str()))
}

/// Reads at least one batch. An error that passes `is_retried` takes the held rows with it.
async fn hold_first_rows(
    rows: RowStream,
    bytes_max: usize,
    is_retried: impl Fn(&SqlError) -> bool,
) -> Result<RowStream, SqlError> {
    let (mut rows, mut held, mut bytes) = (rows.fuse(), Vec::new(), 0);
    while let Some(next) = rows.next().await {
        match &next {
            Err(error) if is_retried(error) => return Err(error.clone()),
            Ok(batch) if bytes_max > 0 => bytes += size_of_val(batch) + batch_bytes(batch),
            _ => bytes = bytes_max,
        }
        held.push(next);
        if bytes >= bytes_max {
            break;
        }
    }
    Ok(stream::iter(held).chain(rows).boxed())
}
