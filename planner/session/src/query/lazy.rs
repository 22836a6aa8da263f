//! Decides whether a statement that has failed on a value runs again with lazy plans.

use std::sync::Arc;

use datafusion::execution::runtime_env::RuntimeEnv;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use meridian_fragment::is_data_exception;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::evaluation::{EvaluationState, PlanHazards};
use meridian_planner_base::outcome::RowStream;
use meridian_planner_syntax::statement::Statement;
use meridian_proto::rows::batch_bytes;
use meridian_proto::sqlstate::{
    CARDINALITY_VIOLATION, DATETIME_FIELD_OVERFLOW, INTERVAL_FIELD_OVERFLOW, NUMERIC_VALUE_OUT_OF_RANGE,
};

use super::sent_rows::SentRows;
use super::spool::BatchSpool;
use crate::session::Session;
use crate::state::saved::EffectMarker;

/// Bytes of a speculative plan's first rows that are held back. Most results end within them, and need no hashes.
const HELD_BYTES_MAX: usize = 256 << 10;
const OVERFLOWS: [&str; 4] =
    [CARDINALITY_VIOLATION, DATETIME_FIELD_OVERFLOW, INTERVAL_FIELD_OVERFLOW, NUMERIC_VALUE_OUT_OF_RANGE];

/// Starts the lazy plan of a query, at the snapshot of its ordinary one.
pub(super) type LazyStart = BoxFuture<'static, Result<RowStream, SqlError>>;

impl Session {
    pub(crate) fn mark_effects(&self) -> EffectMarker {
        let notices = self.notices.lock().mark();
        EffectMarker { notices, cursors: self.cursors.mark() }
    }

    /// Waits for the first rows of a query. Fails if the query is to run again.
    pub(super) async fn first_rows(
        &self,
        rows: RowStream,
        lazy: impl FnOnce() -> LazyStart,
    ) -> Result<RowStream, SqlError> {
        let EvaluationState { is_lazy, hazards, rows_max, .. } = self.evaluation.get();
        let may_turn_lazy = is_speculative(hazards) && !is_lazy;
        // A loop may end early, and must then have made no calls for many later rows.
        let holds_rows = may_turn_lazy && !(hazards.has_effects && self.routine_state.is_nested());
        // A chunk was dropped or a table altered under the query, or an excluded row has failed.
        let is_retried = |error: &SqlError| error.is_conflict() || self.may_avoid(error, true);
        let runtime = &self.gateway.runtime;
        let bytes_max = match holds_rows {
            // A second run may lack the rows of the first, so none of them is sent early.
            true if hazards.may_vary && rows_max.is_none() && self.evaluation.is_reversible() => usize::MAX,
            true => HELD_BYTES_MAX,
            false => 0,
        };
        let (rows, is_whole) = hold_first_rows(rows, bytes_max, runtime, is_retried).await?;
        Ok(if is_whole || !may_turn_lazy || hazards.is_volatile {
            rows
        } else {
            resumable(rows, hazards, lazy(), runtime)
        })
    }

    /// Makes the statement's next attempt lazy, if that could avoid the error. The caller undoes its writes.
    pub(crate) fn turns_lazy(&self, statement: &Statement, error: &SqlError, mark: &EffectMarker) -> bool {
        let (is_query, state) = (matches!(statement, Statement::Query(_)), self.evaluation.get());
        if !self.may_avoid(error, is_query) || self.cursors.have_moved_since(mark.cursors) {
            return false;
        }
        // Each level of nested routines would otherwise double the attempts of those below it.
        if state.hazards.has_effects || state.is_cautious {
            self.evaluation.note_irreversible();
        }
        self.notices.lock().roll_back_to(mark.notices);
        let stops_early = is_query && self.routine_state.is_nested();
        self.evaluation.set(EvaluationState { is_lazy: true, stops_early, hazards: PlanHazards::default(), ..state });
        true
    }

    /// Makes the next plan return the rows before a failing one, unless the last plan does that already.
    pub(crate) fn turns_to_cursor_plan(&self) -> bool {
        let state = self.evaluation.get();
        self.evaluation.set(EvaluationState { stops_early: true, is_cautious: true, ..state });
        let PlanHazards { fails_in_batches, is_speculative, may_overflow, is_volatile, .. } = state.hazards;
        fails_in_batches || is_speculative || may_overflow && is_volatile
    }

    /// Makes the next plan lazy if a cursor needs one in reserve, since no FETCH can plan its query again.
    pub(crate) fn turns_to_reserve_plan(&self) -> Option<PlanHazards> {
        let state = self.evaluation.get();
        self.evaluation.set(EvaluationState { is_lazy: true, ..state });
        Some(state.hazards).filter(|hazards| is_speculative(*hazards) && !(hazards.has_effects && hazards.is_volatile))
    }

    /// A routine may take only the first rows of a query, by INTO or a cursor.
    fn may_avoid(&self, error: &SqlError, is_query: bool) -> bool {
        let EvaluationState { is_lazy, hazards, .. } = self.evaluation.get();
        let has_unread_rows =
            hazards.fails_in_batches && !hazards.has_effects && is_query && self.routine_state.is_nested();
        (may_be_excluded(error, hazards) || has_unread_rows && is_data_exception(&error.sqlstate))
            && !is_lazy
            && self.evaluation.is_reversible()
    }
}

/// The rows of a cursor. Those of `lazy` replace them if one fails, and might be excluded.
pub(super) fn or_lazy(rows: RowStream, hazards: PlanHazards, lazy: LazyStart, runtime: Arc<RuntimeEnv>) -> RowStream {
    let first = async move {
        match hold_first_rows(rows, HELD_BYTES_MAX, &runtime, |error| may_be_excluded(error, hazards)).await {
            Ok((rows, true)) => Ok(rows),
            Ok((rows, false)) => Ok(resumable(rows, hazards, lazy, &runtime)),
            Err(_) => lazy.await,
        }
    };
    stream::once(first).try_flatten().boxed()
}

/// Continues with the remaining rows of `lazy` after an error that might be excluded.
fn resumable(rows: RowStream, hazards: PlanHazards, lazy: LazyStart, runtime: &Arc<RuntimeEnv>) -> RowStream {
    let reserve = Some((SentRows::new(runtime), lazy));
    let batches = stream::try_unfold((rows, reserve), move |(mut rows, mut reserve)| async move {
        loop {
            let error = match rows.next().await {
                None => return Ok(None),
                Some(Ok(batch)) => {
                    reserve.take_if(|(sent, _)| sent.note(&batch).is_err());
                    return Ok(Some((batch, (rows, reserve))));
                }
                Some(Err(error)) => error,
            };
            let Some((sent, lazy)) = reserve.take().filter(|_| may_be_excluded(&error, hazards)) else {
                return Err(error);
            };
            drop(rows);
            let Ok(all) = lazy.await else { return Err(error) };
            rows = sent.skip(all).await?.ok_or(error)?;
        }
    });
    batches.boxed()
}

fn is_speculative(hazards: PlanHazards) -> bool {
    hazards.is_speculative || hazards.may_overflow
}

/// Whether the error may have come from a row or a branch that the query excludes.
fn may_be_excluded(error: &SqlError, hazards: PlanHazards) -> bool {
    is_data_exception(&error.sqlstate)
        && (hazards.is_speculative || hazards.may_overflow && OVERFLOWS.contains(&error.sqlstate.as_str()))
}

/// Reads at least one batch, and also returns whether all rows are held.
/// An error that passes `is_retried` takes the held rows with it.
async fn hold_first_rows(
    mut rows: RowStream,
    bytes_max: usize,
    runtime: &Arc<RuntimeEnv>,
    is_retried: impl Fn(&SqlError) -> bool,
) -> Result<(RowStream, bool), SqlError> {
    let (mut held, mut bytes) = (BatchSpool::new(runtime), 0);
    let rest = loop {
        match rows.next().await {
            None => return Ok((held.into_stream(), true)),
            Some(Err(error)) if is_retried(&error) => return Err(error),
            Some(Ok(batch)) if bytes_max > 0 => {
                bytes += size_of_val(&batch) + batch_bytes(&batch);
                if !held.push(batch) || bytes >= bytes_max {
                    break rows;
                }
            }
            Some(next) => break stream::iter([next]).chain(rows).boxed(),
        }
    };
    Ok((if bytes == 0 { rest } else { held.into_stream().chain(rest).boxed() }, false))
}
