//! The open cursors of a session, by name.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::execution::memory_pool::MemoryPool;
use meridian_planner_base::activity::ListedStatement;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, RowStream, StatementOutcome};
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::{DUPLICATE_CURSOR, INVALID_CURSOR_NAME, INVALID_CURSOR_STATE};
use parking_lot::MutexGuard;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use super::cursor_locks::{CursorLocks, LockedRows, RowVersion};
use super::cursor_rows::CursorRows;
use crate::results::done;

/// The cursors of a session. A clone has the same ones.
#[derive(Clone, Default)]
pub(crate) struct SessionCursors(Arc<CursorTable>);

/// A reference for plans, which a cursor may own.
#[derive(Default)]
pub(crate) struct WeakCursors(Weak<CursorTable>);

#[derive(Default)]
struct CursorTable {
    by_name: parking_lot::Mutex<HashMap<String, SqlCursor>>,
    /// Number of cursors declared so far, and of their moves and the changes through them.
    declared: Arc<AtomicU64>,
    unnamed_count: Arc<AtomicU64>,
    /// The caller's cursors, in a session that only reads for a function.
    outer: Option<SessionCursors>,
}

#[derive(Clone)]
pub(crate) struct SqlCursor {
    pub columns: Vec<OutputColumn>,
    pub schema: SchemaRef,
    pub holds: bool,
    /// Whether the transaction that declared the cursor has committed.
    pub is_committed: bool,
    /// Whether a FOR loop needs the cursor, also after the transaction has ended.
    pub is_pinned: bool,
    pub number: u64,
    /// The mark after the last FETCH or MOVE.
    pub moved: Arc<AtomicU64>,
    pub rows: Arc<Mutex<CursorRows>>,
    /// `None` without FOR UPDATE or FOR SHARE, and once the locks have ended.
    pub locked: Option<Arc<LockedRows>>,
    /// The changes of the row that was changed last.
    pub versions: Vec<RowVersion>,
    pub _listed: Option<Arc<ListedStatement>>,
}

impl WeakCursors {
    /// The cursors for a function that only reads. Several of its calls may use one name at once.
    pub(crate) fn nested(&self) -> SessionCursors {
        let Some(outer) = self.0.upgrade() else { return SessionCursors::default() };
        SessionCursors(Arc::new(CursorTable {
            by_name: Default::default(),
            declared: Arc::clone(&outer.declared),
            unnamed_count: Arc::clone(&outer.unnamed_count),
            outer: Some(SessionCursors(outer)),
        }))
    }
}

impl SessionCursors {
    pub(crate) fn by_name(&self) -> MutexGuard<'_, HashMap<String, SqlCursor>> {
        self.0.by_name.lock()
    }

    pub(crate) fn downgrade(&self) -> WeakCursors {
        WeakCursors(Arc::downgrade(&self.0))
    }

    /// Gives the caller the cursors that a function has left open.
    pub(crate) fn pass_outward(&self) {
        if let Some(outer) = &self.0.outer {
            outer.by_name().extend(self.by_name().drain());
        }
    }

    /// A mark, by which [`Self::end_since`] recognizes cursors that are declared later.
    pub(crate) fn mark(&self) -> u64 {
        self.0.declared.load(Ordering::Relaxed)
    }

    /// Numbers a declaration, a move or a change through a cursor.
    pub(crate) fn next_number(&self) -> u64 {
        self.0.declared.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Closes all cursors that were declared after a mark, and forgets the later changes through the others.
    pub(crate) fn end_since(&self, mark: u64) {
        self.by_name().retain(|_, cursor| {
            cursor.versions.retain(|version| version.number <= mark);
            cursor.number <= mark
        });
    }

    /// Whether a cursor that is older than a mark has moved since. No rollback undoes that.
    pub(crate) fn have_moved_since(&self, mark: u64) -> bool {
        self.by_name().values().any(|cursor| cursor.number <= mark && cursor.moved.load(Ordering::Relaxed) > mark)
            || self.0.outer.as_ref().is_some_and(|outer| outer.have_moved_since(mark))
    }

    /// Reads all rows of cursors that outlive the transaction, since their snapshot ends with it.
    pub(crate) async fn hold(&self) -> Result<(), SqlError> {
        let held: Vec<_> =
            self.by_name().values().filter(|cursor| cursor.holds && !cursor.is_committed).cloned().collect();
        for cursor in held {
            cursor.rows.lock().await.hold().await?;
        }
        Ok(())
    }

    /// Lets a cursor outlive transactions, until the client's request ends.
    pub(crate) async fn pin(&self, name: &str) -> Result<(), SqlError> {
        self.find(name)?.rows.lock().await.hold().await?;
        self.by_name().get_mut(name).ok_or_else(|| missing(name))?.is_pinned = true;
        Ok(())
    }

    /// Closes the cursors of a transaction that ended. Cursors WITH HOLD stay if it committed.
    pub(crate) fn end(&self, committed: bool) {
        self.by_name().retain(|_, cursor| {
            cursor.locked = None;
            cursor.is_committed |= committed && cursor.holds;
            cursor.is_committed || cursor.is_pinned
        });
    }

    /// Closes the cursors of interrupted loops, and of functions whose statement needed no transaction.
    pub(crate) fn end_request(&self, is_in_transaction: bool) {
        self.by_name().retain(|_, cursor| !cursor.is_pinned && (cursor.is_committed || is_in_transaction));
    }

    /// Checks the name for a routine's cursor, or chooses one.
    pub(crate) fn free_name(&self, wanted: Option<String>) -> Result<String, SqlError> {
        let unnamed = || format!("<unnamed portal {}>", self.0.unnamed_count.fetch_add(1, Ordering::Relaxed) + 1);
        let name = wanted.unwrap_or_else(unnamed);
        if self.by_name().contains_key(&name) {
            return Err(SqlError::new(DUPLICATE_CURSOR, format!("cursor \"{name}\" already in use")));
        }
        Ok(name)
    }

    /// Adds a cursor over the result of a query, which `stop` cancels.
    pub(crate) fn open(
        &self,
        name: &str,
        (columns, schema, source): (Vec<OutputColumn>, SchemaRef, RowStream),
        stop: CancellationToken,
        scrolls: bool,
        pool: &Arc<dyn MemoryPool>,
    ) {
        let cursor = self.new_cursor(columns, schema, CursorRows::new(source, stop, scrolls, pool));
        self.by_name().insert(name.to_owned(), cursor);
    }

    /// Gives a new cursor its row in `pg_cursors`, and the rows that its query has locked.
    pub(crate) fn attach(&self, name: &str, listed: Option<Arc<ListedStatement>>, locks: CursorLocks) {
        if let Some(cursor) = self.by_name().get_mut(name) {
            *cursor = SqlCursor { _listed: listed, locked: locks.rows, ..cursor.clone() };
        }
    }

    /// The row of a table at which a cursor stands. The batch is empty after a DELETE through the cursor.
    pub(crate) async fn current_row(&self, name: &str, table: &Table) -> Result<RecordBatch, SqlError> {
        let index = self.current_index(name).await?;
        let cursor = self.find(name)?;
        let Some(locked) = &cursor.locked else {
            let message = "WHERE CURRENT OF is supported only for a cursor that holds row locks";
            return Err(SqlError::unsupported(message).with_hint("Open it with FOR UPDATE, in the same transaction."));
        };
        let rows = locked.of_table(name, table)?;
        let newest = cursor.versions.iter().rfind(|version| version.index == index && version.table == table.id);
        Ok(newest.map_or_else(|| rows.slice(index, 1), |version| version.row.clone()))
    }

    /// Notes the new version of [`Self::current_row`].
    pub(crate) async fn note_change(&self, name: &str, table: &Table, row: RecordBatch) -> Result<(), SqlError> {
        let index = self.current_index(name).await?;
        let number = self.next_number();
        if let Some(cursor) = self.by_name().get_mut(name) {
            cursor.versions.retain(|version| version.index == index);
            cursor.versions.push(RowVersion { number, index, table: table.id, row });
        }
        Ok(())
    }

    async fn current_index(&self, name: &str) -> Result<usize, SqlError> {
        let index = self.find(name)?.rows.lock().await.current();
        index
            .ok_or_else(|| SqlError::new(INVALID_CURSOR_STATE, format!("cursor \"{name}\" is not positioned on a row")))
    }

    pub(crate) fn new_cursor(&self, columns: Vec<OutputColumn>, schema: SchemaRef, rows: CursorRows) -> SqlCursor {
        let number = self.next_number();
        let rows = Arc::new(Mutex::new(rows));
        SqlCursor {
            columns,
            schema,
            holds: false,
            is_committed: false,
            is_pinned: false,
            number,
            moved: Arc::default(),
            rows,
            locked: None,
            versions: Vec::new(),
            _listed: None,
        }
    }

    pub(crate) fn find(&self, name: &str) -> Result<SqlCursor, SqlError> {
        let own = self.by_name().get(name).cloned();
        own.map_or_else(|| self.0.outer.as_ref().ok_or_else(|| missing(name))?.find(name), Ok)
    }

    pub(crate) fn columns(&self, name: &str) -> Result<Vec<OutputColumn>, SqlError> {
        self.find(name).map(|cursor| cursor.columns)
    }

    pub(crate) fn close(&self, name: Option<&str>) -> Result<StatementOutcome, SqlError> {
        let Some(name) = name else {
            self.by_name().clear();
            return Ok(done("CLOSE CURSOR ALL"));
        };
        if self.by_name().remove(name).is_none() {
            return self.0.outer.as_ref().ok_or_else(|| missing(name))?.close(Some(name));
        }
        Ok(done("CLOSE CURSOR"))
    }
}

fn missing(name: &str) -> SqlError {
    SqlError::new(INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist"))
}
