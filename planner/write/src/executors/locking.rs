//! SELECT ... FOR UPDATE. Rows are read, and then locked as they were read. A row that another transaction has changed
//! meanwhile gives way to the result for its newest version (R20).

use std::sync::Arc;

use arrow::array::{Array, AsArray, RecordBatch, UInt64Array};
use arrow::compute::{concat_batches, take_arrays, take_record_batch};
use arrow::datatypes::Int64Type;
use futures::future::BoxFuture;
use meridian_cluster::LockWait;
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::row_streams::{collect_rows, ready, ready_within};
use meridian_planner_binder::statement::{BoundLock, BoundOperation};
use meridian_planner_binder::tree::{InlineLock, LockedTable, RowWait};
use meridian_planner_logical::plan::with_limit;
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::{
    INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE, LOCK_NOT_AVAILABLE,
};
use tokio_util::sync::CancellationToken;

use super::constraint_checker::{ConstraintChecker, RowLocking, lock_mode};
use super::executor::WriteExecutor;
use super::recheck::LockedColumns;
use super::row_feed::RowFeed;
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

/// Makes a query lock, or make calls for, only its first rows. SELECT INTO and a scalar function read no others.
pub fn limit_rows(main: &mut BoundOperation, count: usize) {
    let rows = match main {
        BoundOperation::Lock(lock) if lock.wait == RowWait::Skip => return lock.rows_max = count,
        BoundOperation::Lock(lock) => &mut lock.rows,
        BoundOperation::Query(rows) => rows,
        _ => return,
    };
    if let Some(limited) = with_limit(&rows.query, count) {
        rows.query = limited.into();
    }
}

impl WriteExecutor<'_> {
    pub(super) async fn select_locked(
        &mut self,
        query: &BoundLock,
        context: &WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<StatementOutcome, SqlError> {
        let cancel = context.cancel;
        let width = query.width;
        let PlannedRows { mut columns, plan } = self.plan_output(&query.rows, context).await?;
        let (offset, limit) = self.evaluate_window(query, context).await?;
        let window = (offset, limit.min(query.rows_max));
        let schema = plan.schema();
        let rows = RecordBatch::new_empty(Arc::clone(&schema));
        let tables = query.locked.clone();
        let mut candidates = Candidates { rows, width, tables, skips_unmatched: query.skips_unmatched, snapshot };

        let kept;
        let memory;
        let stops_early = query.wait == RowWait::Skip && window.1 < usize::MAX;
        if stops_early && let Some(late) = query.rows.split_for_first_rows() {
            let feed = Box::pin(self.start_split_feed(&query.rows, Some(late), None, context)).await?;
            let rows = Box::pin(self.lock_singly(query, feed, &mut candidates, window, context)).await?;
            (kept, memory) = collect_rows(ready(concat_batches(&schema, &rows)?), &schema, self.memory_pool()).await?;
        } else {
            let plan = self.host.observer_mut().note_query(plan)?;
            let rows = self.host.run_plan(plan, None, cancel).await?;
            (candidates.rows, memory) = collect_rows(rows, &schema, self.memory_pool()).await?;
            kept = if query.skips_unmatched {
                self.lock_candidates(&candidates, query.wait, window, context).await?
            } else {
                Box::pin(self.lock_and_follow(query, &candidates, window, context)).await?
            };
        }
        if self.host.wants_locked_rows() && !query.skips_unmatched {
            let held = memory.new_empty();
            held.try_grow(memory.size())?;
            let tables =
                candidates.stored_rows(&kept)?.into_iter().map(|(locked, rows)| (Arc::clone(&locked.table), rows));
            self.host.keep_locked_rows(tables.collect(), held);
        }
        let rows = kept.project(&(0..width).collect::<Vec<_>>())?;
        columns.truncate(width);
        Ok(StatementOutcome::Rows {
            columns,
            schema: rows.schema(),
            rows: ready_within(rows, memory),
            tag: RowCommand::Select,
        })
    }

    /// Like [`Self::lock_candidates`], with the newest versions of changed rows.
    async fn lock_and_follow(
        &mut self,
        query: &BoundLock,
        candidates: &Candidates,
        (offset, limit): (usize, usize),
        context: &WriteContext<'_>,
    ) -> Result<RecordBatch, SqlError> {
        let Candidates { rows, snapshot, .. } = candidates;
        // This rejects the NULLs of an outer join.
        candidates.stored_rows(rows)?;

        let kept = if query.wait == RowWait::Skip {
            let mut kept = Vec::new();
            for row in 0..rows.num_rows() {
                if kept.len() >= offset.saturating_add(limit) {
                    break;
                }
                match self.lock_result_rows(query, &rows.slice(row, 1), snapshot, context).await {
                    Ok(Ok(row)) if row.num_rows() > 0 => kept.push(row),
                    Ok(_) => {}
                    Err(error) if error.is_conflict() && !self.host.keeps_snapshot() => {}
                    Err(error) => return Err(error),
                }
            }
            concat_batches(rows.schema_ref(), kept.iter().skip(offset))?
        } else {
            let kept = self.lock_result_rows(query, rows, snapshot, context).await?.map_err(not_available)?;
            // Later rows must take the places of those that have dropped out.
            let is_limited = query.rows.query.limit.is_some() || query.rows.query.offset.is_some();
            if is_limited && kept.num_rows() < rows.num_rows() {
                return Err(SqlError::changed_rows());
            }
            kept
        };

        self.commit_statement().await?;
        Ok(kept)
    }

    /// Returns the rows for the newest versions, or else the table in which another transaction's lock is in the way.
    async fn lock_result_rows<'q>(
        &mut self,
        query: &'q BoundLock,
        rows: &RecordBatch,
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
                RowLocking::Changed(versions) => tables.push((locked, Some(versions))),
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
        mut feed: RowFeed,
        candidates: &mut Candidates,
        (offset, limit): (usize, usize),
        context: &WriteContext<'_>,
    ) -> Result<Vec<RecordBatch>, SqlError> {
        let mut kept = Vec::new();
        while !feed.is_done() && limit > 0 && kept.len() < offset.saturating_add(limit) {
            let Some(row) = self.next_row(&mut feed, context).await? else { continue };
            candidates.rows = row;
            let locked = self.lock_candidates(candidates, query.wait, (0, 1), context).await?;
            if locked.num_rows() > 0 {
                kept.push(locked);
            }
        }
        Ok(kept.split_off(offset.min(kept.len())))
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
            let locked = self.lock_candidates(&candidates, lock.wait, (0, 1), &context).await?;
            Ok(locked.num_rows() > 0)
        })
    }

    /// Returns the rows that SKIP LOCKED keeps within its offset and limit, or else all.
    async fn lock_candidates(
        &mut self,
        candidates: &Candidates,
        wait: RowWait,
        (offset, limit): (usize, usize),
        context: &WriteContext<'_>,
    ) -> Result<RecordBatch, SqlError> {
        let skips_changed = !self.host.keeps_snapshot();
        let mut checker = self.start_checker(None, context.catalog, candidates.snapshot.command, context.cancel);
        if wait != RowWait::Wait {
            checker.wait = LockWait::No;
        }

        let kept = match wait {
            RowWait::Skip => candidates.lock_free(&mut checker, offset, limit, skips_changed).await,
            RowWait::Wait | RowWait::Fail => candidates.lock_all(&mut checker).await,
        };

        commit_own(self.return_writes(checker)).await?;
        kept
    }

    /// OFFSET and LIMIT of SKIP LOCKED.
    async fn evaluate_window(
        &mut self,
        query: &BoundLock,
        context: &WriteContext<'_>,
    ) -> Result<(usize, usize), SqlError> {
        let Some(window) = &query.window else { return Ok((0, usize::MAX)) };
        let PlannedRows { plan, .. } = self.plan_output(window, context).await?;
        let loan = self.lend_transaction_if(window.may_lock_in_subquery());
        let row = self.read_all_rows(plan, context.cancel).await;
        self.reclaim_transaction(loan).await;
        let row = row?;
        let number = |index: usize, default: usize, sqlstate: &str, what: &str| {
            let value = row.column(index).as_primitive::<Int64Type>().iter().flatten().next();
            value
                .map_or(Ok(default), usize::try_from)
                .map_err(|_| SqlError::new(sqlstate, format!("{what} must not be negative")))
        };

        Ok((
            number(0, 0, INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE, "OFFSET")?,
            number(1, usize::MAX, INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, "LIMIT")?,
        ))
    }
}

impl Candidates {
    async fn lock_all(&self, checker: &mut ConstraintChecker) -> Result<RecordBatch, SqlError> {
        match self.lock(checker, &self.rows).await? {
            None => Ok(self.rows.clone()),
            Some(table) => Err(not_available(table)),
        }
    }

    /// Locks the first rows that no other transaction has locked.
    async fn lock_free(
        &self,
        checker: &mut ConstraintChecker,
        offset: usize,
        limit: usize,
        skips_changed: bool,
    ) -> Result<RecordBatch, SqlError> {
        let mut kept = Vec::new();
        for row in 0..self.rows.num_rows() {
            if kept.len() >= offset.saturating_add(limit) {
                break;
            }

            match self.lock(checker, &self.rows.slice(row, 1)).await {
                Ok(None) => kept.push(row as u64),
                Ok(Some(_)) => {}
                Err(error) if error.is_conflict() && skips_changed => {}
                Err(error) => return Err(error),
            }
        }
        Ok(take_record_batch(&self.rows, &UInt64Array::from_iter_values(kept.into_iter().skip(offset)))?)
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
            if self.skips_unmatched {
                let is_matched = |row: &usize| own.iter().any(|values| values.is_valid(*row));
                let matched =
                    UInt64Array::from_iter_values((0..rows.num_rows()).filter(is_matched).map(|row| row as u64));
                stored.push((locked, whole_rows(table, take_arrays(own, &matched, None)?, matched.len())?));
                continue;
            }

            if own.iter().zip(&table.schema.columns).any(|(values, column)| column.not_null && values.null_count() > 0)
            {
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
