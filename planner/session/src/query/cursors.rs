//! SQL cursors: DECLARE starts a query, and FETCH returns its rows in portions.

mod rows;

use std::collections::HashMap;
use std::collections::VecDeque;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::scalar::ScalarValue;
use futures::stream;
use meridian_planner_base::activity::{Kept, KeptKind};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{Outcome, OutputColumn, RowStream};
use meridian_planner_syntax::statement::{Declare, Direction};
use meridian_proto::sqlstate::{DUPLICATE_CURSOR, INVALID_CURSOR_NAME, NO_ACTIVE_SQL_TRANSACTION};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use self::rows::CursorRows;
use super::PlannedQuery;
use crate::session::Session;
use crate::stream::{cancellable, start};

/// The cursors of a session.
#[derive(Default)]
pub(crate) struct Cursors {
    by_name: HashMap<String, SqlCursor>,
    /// Number of cursors declared so far.
    declared: u64,
}

struct SqlCursor {
    columns: Vec<OutputColumn>,
    schema: SchemaRef,
    holds: bool,
    /// Whether the transaction that declared the cursor has committed.
    is_committed: bool,
    number: u64,
    rows: Arc<Mutex<CursorRows>>,
    _listed: Option<Arc<Kept>>,
}

impl Cursors {
    /// A mark, by which [`Self::end_since`] recognizes cursors that are declared later.
    pub(crate) fn mark(&self) -> u64 {
        self.declared
    }

    /// Closes all cursors that were declared after a mark.
    pub(crate) fn end_since(&mut self, mark: u64) {
        self.by_name.retain(|_, cursor| cursor.number <= mark);
    }

    /// Reads all rows of cursors that outlive the transaction, since their snapshot ends with it.
    pub(crate) async fn hold(&mut self) -> Result<(), SqlError> {
        for cursor in self.by_name.values().filter(|cursor| cursor.holds && !cursor.is_committed) {
            cursor.rows.lock().await.hold().await?;
        }
        Ok(())
    }

    /// Closes the cursors of a transaction that ended. Cursors WITH HOLD stay if it committed.
    pub(crate) fn end(&mut self, committed: bool) {
        self.by_name.retain(|_, cursor| {
            cursor.is_committed |= committed && cursor.holds;
            cursor.is_committed
        });
    }

    fn find(&self, name: &str) -> Result<&SqlCursor, SqlError> {
        self.by_name.get(name).ok_or_else(|| missing(name))
    }

    pub(crate) fn columns(&self, name: &str) -> Result<Vec<OutputColumn>, SqlError> {
        self.find(name).map(|cursor| cursor.columns.clone())
    }

    pub(crate) fn close(&mut self, name: Option<&str>) -> Result<Outcome, SqlError> {
        match name {
            None => self.by_name.clear(),
            Some(name) => drop(self.by_name.remove(name).ok_or_else(|| missing(name))?),
        }
        let tag = if name.is_none() { "CLOSE CURSOR ALL" } else { "CLOSE CURSOR" };
        Ok(Outcome::Done { tag: tag.to_owned() })
    }
}

fn missing(name: &str) -> SqlError {
    SqlError::new(INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist"))
}

impl Session {
    /// The columns of a cursor; `None` if it does not exist.
    pub fn cursor_columns(&self, name: &str) -> Option<Vec<OutputColumn>> {
        self.cursors.columns(name).ok()
    }

    pub(crate) async fn declare(
        &mut self,
        declare: &Declare,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let Declare { name, scrolls, holds, query } = declare;
        if !holds && self.transaction.is_none() {
            return Err(SqlError::new(
                NO_ACTIVE_SQL_TRANSACTION,
                "DECLARE CURSOR can only be used in transaction blocks",
            ));
        }
        if self.cursors.by_name.contains_key(name) {
            return Err(SqlError::new(DUPLICATE_CURSOR, format!("cursor \"{name}\" already exists")));
        }
        let PlannedQuery { columns, plan, locks_rows, .. } = self.plan_or_fill(query, parameters, cancel).await?;
        // The query runs longer than this statement, so it needs a cancellation token of its own.
        let stop = CancellationToken::new();
        let (columns, schema, source) = match locks_rows {
            false => (columns, plan.schema(), start(plan, &self.gateway, &stop)?),
            true => match Box::pin(self.dml().run_query(query, parameters, cancel)).await? {
                Outcome::Rows { columns, schema, rows, .. } => (columns, schema, rows),
                other => return Ok(other),
            },
        };
        let mut rows = CursorRows::new(source, stop, *scrolls, &self.gateway.runtime.memory_pool);
        let is_committed = self.transaction.is_none();
        if is_committed {
            cancellable(cancel, rows.hold()).await?;
        }
        self.cursors.declared += 1;
        let (number, rows) = (self.cursors.declared, Arc::new(Mutex::new(rows)));
        let kind = KeptKind::Cursor { holds: *holds, scrolls: *scrolls };
        let _listed = self.present.as_ref().map(|present| present.list(name, kind));
        let cursor = SqlCursor { columns, schema, holds: *holds, is_committed, number, rows, _listed };
        self.cursors.by_name.insert(name.clone(), cursor);
        Ok(Outcome::Done { tag: "DECLARE CURSOR".to_owned() })
    }

    pub(crate) async fn fetch(
        &mut self,
        name: &str,
        direction: Direction,
        moves: bool,
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let cursor = self.cursors.find(name)?;
        let rows = Arc::clone(&cursor.rows);
        if moves {
            let passed = cancellable(cancel, pass(rows, direction)).await?;
            return Ok(Outcome::Done { tag: format!("MOVE {passed}") });
        }
        let (columns, schema) = (cursor.columns.clone(), Arc::clone(&cursor.schema));
        Ok(Outcome::Rows { columns, schema, rows: fetched(rows, direction), tag: "FETCH" })
    }
}

/// Moves a cursor, and counts the rows that FETCH would have returned.
async fn pass(rows: Arc<Mutex<CursorRows>>, direction: Direction) -> Result<u64, SqlError> {
    let mut rows = rows.lock().await;
    let mut passed = 0;
    let mut way = rows.begin(direction).await?;
    while let Some(batch) = rows.step(&mut way).await? {
        passed += batch.num_rows() as u64;
    }
    Ok(passed)
}

fn fetched(rows: Arc<Mutex<CursorRows>>, direction: Direction) -> RowStream {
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
    way: Option<Way>,
    direction: Direction,
) -> Result<Option<(RecordBatch, Way)>, SqlError> {
    let mut rows = rows.lock().await;
    let mut way = match way {
        Some(way) => way,
        None => rows.begin(direction).await?,
    };
    Ok(rows.step(&mut way).await?.map(|batch| (batch, way)))
}

/// The remaining rows of a FETCH.
enum Way {
    /// Number of rows to read from the cursor's position on.
    Forward(i64),
    /// Rows that were read already.
    Ready(VecDeque<RecordBatch>),
}
