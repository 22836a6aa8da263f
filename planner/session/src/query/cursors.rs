//! SQL cursors: DECLARE starts a query, and FETCH returns its rows in portions.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use arrow::array::RecordBatch;
use datafusion::scalar::ScalarValue;
use futures::stream;
use meridian_planner_base::activity::ListedStatementKind;
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, RowStream, StatementOutcome};
use meridian_planner_syntax::statement::{CursorDirection, DeclareCursor};
use meridian_proto::sqlstate::{DUPLICATE_CURSOR, NO_ACTIVE_SQL_TRANSACTION};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use super::PlannedQuery;
use super::lazy::or_lazy;
use crate::results::done;
use crate::session::Session;
use crate::state::cursor_locks::CursorLocks;
use crate::state::cursor_rows::{CursorRows, FetchRows};
use crate::state::cursors::SqlCursor;
use crate::stream::{cancellable, forwarding, start};

impl Session {
    /// The columns of a cursor; `None` if it does not exist.
    pub fn cursor_columns(&self, name: &str) -> Option<Vec<OutputColumn>> {
        self.cursors.columns(name).ok()
    }

    pub(crate) async fn declare(
        &mut self,
        declare: &DeclareCursor,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let DeclareCursor { name, scrolls, holds, query } = declare;
        if !holds && self.transaction.is_none() {
            return Err(SqlError::new(
                NO_ACTIVE_SQL_TRANSACTION,
                "DECLARE CURSOR can only be used in transaction blocks",
            ));
        }
        if self.cursors.by_name().contains_key(name) {
            return Err(SqlError::new(DUPLICATE_CURSOR, format!("cursor \"{name}\" already exists")));
        }
        // The query runs longer than this statement, so it needs a cancellation token of its own.
        let stop = CancellationToken::new();
        self.routine_state.detach_host(&stop);
        let mut planned = forwarding(cancel, &stop, self.plan_or_reuse(query, parameters, cancel)).await;
        if planned.as_ref().is_ok_and(|planned| !planned.locks_rows) && self.turns_to_cursor_plan() {
            planned = forwarding(cancel, &stop, self.plan_or_reuse(query, parameters, cancel)).await;
        }
        let hazards =
            planned.as_ref().ok().filter(|planned| !planned.locks_rows).and_then(|_| self.turns_to_reserve_plan());
        let mut reserve = None;
        if let Some(hazards) = hazards {
            // A query that only the ordinary plan can express does without a reserve.
            let lazy = forwarding(cancel, &stop, self.plan_or_reuse(query, parameters, cancel)).await;
            reserve = lazy.ok().map(|lazy| (hazards, lazy.plan));
        }
        self.routine_state.attach_host();
        let PlannedQuery { columns, plan, locks_rows, .. } = planned?;
        let (columns, schema, source, locked) = if locks_rows {
            self.cursor_locks = CursorLocks::wanted_if(!query.tree()?.locks.is_empty());
            let outcome = Box::pin(self.dml().run_query(query, parameters, cancel)).await;
            let locked = std::mem::take(&mut self.cursor_locks).rows;
            match outcome? {
                StatementOutcome::Rows { columns, schema, rows, .. } => (columns, schema, rows, locked),
                other => return Ok(other),
            }
        } else {
            let (schema, mut rows) = (plan.schema(), start(plan, &self.gateway, &stop)?);
            if let Some((hazards, lazy)) = reserve {
                let (gateway, stop) = (Arc::clone(&self.gateway), stop.clone());
                let lazy = Box::pin(async move { start(lazy, &gateway, &stop) });
                rows = or_lazy(rows, hazards, lazy, Arc::clone(&self.gateway.runtime));
            }
            (columns, schema, rows, None)
        };
        let mut rows = CursorRows::new(source, stop, *scrolls == Some(true), &self.gateway.runtime.memory_pool);
        if scrolls.is_none() && !locks_rows {
            rows.scroll_while_small();
        }
        let is_committed = self.transaction.is_none();
        if is_committed {
            cancellable(cancel, rows.hold()).await?;
        }
        let kind = ListedStatementKind::Cursor { holds: *holds, scrolls: *scrolls == Some(true) };
        let _listed = self.registration.as_ref().map(|present| present.list(name, kind));
        let cursor = SqlCursor {
            holds: *holds,
            is_committed,
            locked,
            _listed,
            ..self.cursors.new_cursor(columns, schema, rows)
        };
        self.cursors.by_name().insert(name.clone(), cursor);
        Ok(done("DECLARE CURSOR"))
    }

    pub(crate) async fn fetch(
        &mut self,
        name: &str,
        direction: CursorDirection,
        moves: bool,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let SqlCursor { columns, schema, rows, moved, .. } = self.cursors.find(name)?;
        moved.store(self.cursors.next_number(), Ordering::Relaxed);
        if moves {
            let passed = cancellable(cancel, pass(rows, direction)).await?;
            return Ok(StatementOutcome::counted(RowCommand::Move, passed));
        }
        Ok(StatementOutcome::Rows { columns, schema, rows: fetched(rows, direction), tag: RowCommand::Fetch })
    }
}

/// Moves a cursor, and counts the rows that FETCH would have returned.
async fn pass(rows: Arc<Mutex<CursorRows>>, direction: CursorDirection) -> Result<u64, SqlError> {
    let mut rows = rows.lock().await;
    let mut passed = 0;
    let mut way = rows.begin(direction).await?;
    while let Some(batch) = rows.step(&mut way).await? {
        passed += batch.num_rows() as u64;
    }
    Ok(passed)
}

fn fetched(rows: Arc<Mutex<CursorRows>>, direction: CursorDirection) -> RowStream {
    Box::pin(stream::unfold(Some((rows, None)), move |state| async move {
        let (rows, way) = state?;
        match next(&rows, way, direction).await {
            Ok(Some((batch, way))) => Some((Ok(batch), Some((rows, Some(way))))),
            Ok(None) => None,
            Err(error) => Some((Err(error), None)),
        }
    }))
}

async fn next(
    rows: &Mutex<CursorRows>,
    way: Option<FetchRows>,
    direction: CursorDirection,
) -> Result<Option<(RecordBatch, FetchRows)>, SqlError> {
    let mut rows = rows.lock().await;
    let mut way = match way {
        Some(way) => way,
        None => rows.begin(direction).await?,
    };
    Ok(rows.step(&mut way).await?.map(|batch| (batch, way)))
}
