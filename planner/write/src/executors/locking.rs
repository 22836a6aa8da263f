//! SELECT ... FOR UPDATE. Rows are read, and then locked as they were read. A row that another transaction has changed
//! meanwhile gives way to the result for its newest version (R20).

mod free_rows;

use std::sync::Arc;

use arrow::array::{Array, AsArray, RecordBatch, UInt64Array};
use arrow::compute::{concat_batches, take_arrays};
use arrow::datatypes::Int64Type;
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::physical_plan::ExecutionPlan;
use futures::future::BoxFuture;
use meridian_cluster::LockWait;
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, StatementOutcome};
use meridian_planner_base::row_streams::{collect_rows, ready, ready_within};
use meridian_planner_binder::late_values::LateValues;
use meridian_planner_binder::query_places::QueryVariant;
use meridian_planner_binder::statement::{BoundLock, BoundOperation};
use meridian_planner_binder::tree::{InlineLock, LockedTable, RowWait};
use meridian_planner_logical::plan::with_limit;
use meridian_proto::Ts;
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::{
    INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE, LOCK_NOT_AVAILABLE,
};
use tokio_util::sync::CancellationToken;

use self::free_rows::pick_first_read;
use super::constraint_checker::{ConstraintChecker, RowLocking, lock_mode};
use super::executor::WriteExecutor;
use super::recheck::LockedColumns;
use super::table_writer::commit_own;
use super::write_context::{PlannedRows, WriteContext};
use crate::parts::row_identity::whole_rows;
use crate::statement_snapshot::StatementSnapshot;

/// The rows of a query, each followed by the rows of the tables to lock.
struct Candidates {
    rows: RecordBatch,
    /// Number of the client's columns.
    width: usize,
    tables: Vec<LockedTable>,
    skips_unmatched: bool,
    snapshot: StatementSnapshot,
}

/// The rows of a locking query, with all its columns.
pub(super) struct LockedResult {
    columns: Vec<OutputColumn>,
    pub rows: RecordBatch,
    /// A snapshot that sees the versions of these rows.
    pub seen_at: Ts,
    memory: MemoryReservation,
}

/// OFFSET and LIMIT of SKIP LOCKED.
#[derive(Clone, Copy)]
struct RowWindow {
    offset: usize,
    limit: usize,
}

/// Makes a query lock, or make calls for, only its first rows. SELECT INTO and a scalar function read no others.
/// Returns the variant that the query of the operation then is.
pub fn limit_rows(main: &mut BoundOperation, count: usize) -> QueryVariant {
    let rows = match main {
        BoundOperation::Lock(lock) if lock.wait == RowWait::Skip => {
            lock.rows_max = count;
            return QueryVariant::Whole;
        }
        BoundOperation::Lock(lock) => &mut lock.rows,
        BoundOperation::Query(rows) => rows,
        _ => return QueryVariant::Whole,
    };

    let Some(limited) = with_limit(&rows.query, count) else { return QueryVariant::Whole };
    rows.query = limited.into();
    QueryVariant::FirstRows(count)
}

impl WriteExecutor<'_> {
    pub(super) async fn select_locked(
        &mut self,
        query: &BoundLock,
        context: &WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<StatementOutcome, SqlError> {
        let LockedResult { mut columns, rows, memory, .. } = self.lock_query(query, &snapshot, context).await?;

        if self.host.wants_locked_rows() && !query.skips_unmatched {
            let held = memory.new_empty();
            held.try_grow(memory.size())?;
            let candidates = Candidates::of(query, rows.clone(), &snapshot);
            let stored = candidates.stored_rows(&rows)?;
            let tables = stored.into_iter().map(|(locked, rows)| (Arc::clone(&locked.table), rows));
            self.host.keep_locked_rows(tables.collect(), held);
        }

        let rows = rows.project(&(0..query.width).collect::<Vec<_>>())?;
        columns.truncate(query.width);
        Ok(StatementOutcome::Rows {
            columns,
            schema: rows.schema(),
            rows: ready_within(rows, memory),
            tag: RowCommand::Select,
        })
    }

    /// Plans the first read of a locking query for EXPLAIN.
    pub fn explain_lock<'a>(
        &'a self,
        query: &'a BoundLock,
        context: &'a WriteContext<'a>,
    ) -> BoxFuture<'a, Result<Arc<dyn ExecutionPlan>, SqlError>> {
        Box::pin(async move {
            let variant = match query.constant_window() {
                Some(counts) => pick_first_read(query, RowWindow::try_new(query, counts)?),
                None => QueryVariant::Whole,
            };
            Ok(self.plan_variant(&query.rows, variant, context).await?.plan)
        })
    }

    /// Runs a query, and locks its rows or their newest versions.
    pub(super) async fn lock_query(
        &mut self,
        query: &BoundLock,
        snapshot: &StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<LockedResult, SqlError> {
        let locked = if query.wait == RowWait::Skip {
            let window = self.evaluate_window(query, context).await?;
            if window.limit < usize::MAX
                && let Some(late) = query.rows.split_for_first_rows()
            {
                return Box::pin(self.lock_singly(query, late, window, snapshot, context)).await;
            }
            Box::pin(self.lock_free_rows(query, window, snapshot, context)).await?
        } else {
            Box::pin(self.lock_all_rows(query, snapshot, context)).await?
        };

        self.commit_statement().await?;
        Ok(locked)
    }

    async fn lock_all_rows(
        &mut self,
        query: &BoundLock,
        snapshot: &StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<LockedResult, SqlError> {
        let mut read = self.read_candidates(query, QueryVariant::Whole, snapshot, context).await?;
        if query.skips_unmatched {
            let candidates = Candidates::of(query, read.rows.clone(), snapshot);
            self.lock_candidates(&candidates, query.wait, context).await?;
            return Ok(read);
        }

        let locked = self.lock_result_rows(query, &read.rows, &mut read.seen_at, snapshot, context).await?;
        let rows = locked.map_err(not_available)?;

        // Later rows must take the places of the rows that have dropped out.
        let is_limited = query.rows.query.limit.is_some() || query.rows.query.offset.is_some();
        if is_limited && rows.num_rows() < read.rows.num_rows() {
            return Err(SqlError::changed_rows());
        }
        Ok(LockedResult { rows, ..read })
    }

    /// The rows of a query, none of which is locked yet.
    async fn read_candidates(
        &mut self,
        query: &BoundLock,
        variant: QueryVariant,
        snapshot: &StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<LockedResult, SqlError> {
        let PlannedRows { columns, plan } = self.plan_variant(&query.rows, variant, context).await?;
        let schema = plan.schema();

        let plan = self.host.observer_mut().note_query(plan)?;
        let rows = self.host.run_plan(plan, None, context.cancel).await?;
        let (rows, memory) = collect_rows(rows, &schema, self.memory_pool()).await?;

        // This rejects the NULLs of an outer join.
        Candidates::of(query, rows.clone(), snapshot).stored_rows(&rows)?;
        Ok(LockedResult { columns, rows, seen_at: snapshot.ts, memory })
    }

    /// Returns the rows for the newest versions, or else the table in which another transaction's lock is in the way.
    /// Raises `seen_at` to a snapshot that sees those versions.
    async fn lock_result_rows<'q>(
        &mut self,
        query: &'q BoundLock,
        rows: &RecordBatch,
        seen_at: &mut Ts,
        snapshot: &StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<Result<RecordBatch, &'q Table>, SqlError> {
        let mut tables = Vec::with_capacity(query.locked.len());
        let mut first = query.width;
        for LockedTable { table, strength } in &query.locked {
            let locked = LockedColumns { table, first, mode: lock_mode(*strength) };
            match self.lock_newest(locked, rows, query.wait == RowWait::Wait, snapshot, context).await? {
                RowLocking::Unchanged => tables.push((locked, None)),
                RowLocking::Busy => return Ok(Err(table)),
                RowLocking::Changed(versions) => {
                    *seen_at = versions.seen_at.max(*seen_at);
                    tables.push((locked, Some(versions)));
                }
            }
            first += table.schema.columns.len();
        }

        if tables.iter().all(|(_, versions)| versions.is_none()) {
            return Ok(Ok(rows.clone()));
        }
        Box::pin(self.replace_outdated(&query.rows, &tables, rows, None, context)).await.map(Ok)
    }

    /// SKIP LOCKED with side effects, which must end with the last row that the limit keeps.
    async fn lock_singly(
        &mut self,
        query: &BoundLock,
        late: LateValues,
        window: RowWindow,
        snapshot: &StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<LockedResult, SqlError> {
        let PlannedRows { columns, plan } = self.plan_output(&query.rows, context).await?;
        let mut feed = Box::pin(self.start_split_feed(&query.rows, Some(late), None, context)).await?;

        let mut kept = Vec::new();
        while !feed.is_done() && window.limit > 0 && kept.len() < window.end() {
            let Some(row) = self.next_row(&mut feed, context).await? else { continue };
            let candidates = Candidates::of(query, row, snapshot);
            if self.lock_candidates(&candidates, query.wait, context).await? {
                kept.push(candidates.rows);
            }
        }

        let schema = plan.schema();
        let rows = concat_batches(&schema, kept.iter().skip(window.offset))?;
        let (rows, memory) = collect_rows(ready(rows), &schema, self.memory_pool()).await?;
        Ok(LockedResult { columns, rows, seen_at: snapshot.ts, memory })
    }

    /// Locks rows for a running plan, at the pinned snapshot. Returns false if SKIP LOCKED skips its single row.
    pub fn lock_inline<'a>(
        &'a mut self,
        lock: &'a InlineLock,
        row: RecordBatch,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<bool, SqlError>> {
        Box::pin(async move {
            let snapshot = self.host.take_snapshot(cancel).await?;
            let catalog = self.host.statement_catalog(&snapshot);
            let context = WriteContext::new(&catalog, &[], cancel);

            let candidates =
                Candidates { rows: row, width: 0, tables: lock.tables.clone(), skips_unmatched: false, snapshot };
            self.lock_candidates(&candidates, lock.wait, &context).await
        })
    }

    /// Locks rows as they were read. Returns false if SKIP LOCKED skips all of them.
    async fn lock_candidates(
        &mut self,
        candidates: &Candidates,
        wait: RowWait,
        context: &WriteContext<'_>,
    ) -> Result<bool, SqlError> {
        let skips_changed = !self.host.keeps_snapshot();
        let mut checker = self.start_checker(None, context.catalog, candidates.snapshot.command, context.cancel);
        if wait != RowWait::Wait {
            checker.wait = LockWait::No;
        }

        let is_locked = match wait {
            RowWait::Skip => candidates.lock_first_free(&mut checker, skips_changed).await,
            RowWait::Wait | RowWait::Fail => candidates.lock_all(&mut checker).await,
        };

        commit_own(self.return_writes(checker)).await?;
        is_locked
    }

    async fn evaluate_window(&mut self, query: &BoundLock, context: &WriteContext<'_>) -> Result<RowWindow, SqlError> {
        if let Some(counts) = query.constant_window() {
            return RowWindow::try_new(query, counts);
        }

        let window = query.window.as_ref().expect("a query without a window has constant counts");
        let PlannedRows { plan, .. } = self.plan_output(window, context).await?;
        let loan = self.lend_transaction_if(window.may_lock_in_subquery());
        let row = self.read_all_rows(plan, context.cancel).await;
        self.reclaim_transaction(loan).await;

        let row = row?;
        let count = |index: usize| row.column(index).as_primitive::<Int64Type>().iter().flatten().next();
        RowWindow::try_new(query, [count(0), count(1)])
    }
}

impl RowWindow {
    fn try_new(query: &BoundLock, [offset, limit]: [Option<i64>; 2]) -> Result<Self, SqlError> {
        let negative = |sqlstate: &str, clause: &str| SqlError::new(sqlstate, format!("{clause} must not be negative"));
        let offset = offset.map_or(Ok(0), usize::try_from);
        let offset = offset.map_err(|_| negative(INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE, "OFFSET"))?;
        let limit = limit.map_or(Ok(usize::MAX), usize::try_from);
        let limit = limit.map_err(|_| negative(INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, "LIMIT"))?;
        Ok(Self { offset, limit: limit.min(query.rows_max) })
    }

    /// Number of rows to lock. As in PostgreSQL, the rows before the offset are locked too.
    fn end(self) -> usize {
        self.offset.saturating_add(self.limit)
    }
}

impl Candidates {
    fn of(query: &BoundLock, rows: RecordBatch, snapshot: &StatementSnapshot) -> Self {
        Self {
            rows,
            width: query.width,
            tables: query.locked.clone(),
            skips_unmatched: query.skips_unmatched,
            snapshot: snapshot.clone(),
        }
    }

    async fn lock_all(&self, checker: &mut ConstraintChecker) -> Result<bool, SqlError> {
        match self.lock(checker, &self.rows).await? {
            None => Ok(self.rows.num_rows() > 0),
            Some(table) => Err(not_available(table)),
        }
    }

    /// Locks the first row that no other transaction has locked. Returns false if there is none.
    async fn lock_first_free(&self, checker: &mut ConstraintChecker, skips_changed: bool) -> Result<bool, SqlError> {
        for row in 0..self.rows.num_rows() {
            match self.lock(checker, &self.rows.slice(row, 1)).await {
                Ok(None) => return Ok(true),
                Ok(Some(_)) => {}
                Err(error) if error.is_conflict() && skips_changed => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Locks rows in all tables. Returns the table in which another transaction's lock is in the way.
    async fn lock(&self, checker: &mut ConstraintChecker, rows: &RecordBatch) -> Result<Option<&Table>, SqlError> {
        for (LockedTable { table, strength }, stored) in self.stored_rows(rows)? {
            if !checker.lock_rows(lock_mode(*strength), table, &stored, &self.snapshot).await? {
                return Ok(Some(table));
            }
        }
        Ok(None)
    }

    /// The rows of each table behind some rows of the query.
    fn stored_rows(&self, rows: &RecordBatch) -> Result<Vec<(&LockedTable, RecordBatch)>, SqlError> {
        let mut stored = Vec::with_capacity(self.tables.len());
        let mut rest = &rows.columns()[self.width..];
        for locked in &self.tables {
            let table = &locked.table;
            let (own, behind) = rest.split_at(table.schema.columns.len());
            rest = behind;
            let is_matched = |row: &usize| own.iter().any(|values| values.is_valid(*row));
            if self.skips_unmatched {
                let matched =
                    UInt64Array::from_iter_values((0..rows.num_rows()).filter(is_matched).map(|row| row as u64));
                stored.push((locked, whole_rows(table, take_arrays(own, &matched, None)?, matched.len())?));
                continue;
            }

            if own.iter().zip(&table.schema.columns).any(|(values, column)| column.not_null && values.null_count() > 0)
            {
                // A stored row has had its NULL replaced since the snapshot, before the column became NOT NULL (R18).
                if (0..rows.num_rows()).all(|row| is_matched(&row)) {
                    return Err(SqlError::changed_rows());
                }
                return Err(SqlError::unsupported(
                    "FOR UPDATE cannot be applied to the nullable side of an outer join",
                ));
            }
            stored.push((locked, whole_rows(table, own.to_vec(), rows.num_rows())?));
        }
        Ok(stored)
    }
}

fn not_available(table: &Table) -> SqlError {
    SqlError::new(LOCK_NOT_AVAILABLE, format!("could not obtain lock on row in relation \"{}\"", table.name))
}
