//! The stages through which new rows reach a table, as their [`WritePlan`] orders them:
//!
//! 1. *Complete.* A `RowMaker` adds defaults and checks each row by itself. Its rows enter at
//!    [`WriteExecutor::write_batch`].
//! 2. *Check.* Policies, then keys and foreign keys, which compare a row with others.
//! 3. *Buffer.* The [`TableWriter`] keeps checked rows until the next batch comes, or the end.
//! 4. *Send.* The transaction splits the rows by chunk. [`WriteExecutor::finish_writer`] sends the last ones.
//!
//! [`WritePlan`]: crate::plan::WritePlan

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use meridian_cluster::chunk_limit::SparseRowBuffer;
use meridian_cluster::first_rows::FirstRows;
use meridian_cluster::{TableRows, Transaction};
use meridian_planner_base::error::SqlError;
use meridian_proto::Rejection;
use meridian_proto::rows::split_large_batch;

use super::constraint_checker::{AdmittedRows, ConstraintChecker};
use super::executor::WriteExecutor;
use super::returning::with_update_flags;
use crate::keys::has_foreign_keys;
use crate::parts::writer::{RowChecks, TableWriter, WrittenRows};
use crate::plan::{ForeignKeyCheck, KeyCheck};

/// Most referenced keys that are remembered as existing, 16 bytes each.
const REFERENCED_MAX: usize = 1 << 20;

/// Rows of a query that wait for further ones, before chunks are created for them.
#[derive(Default)]
pub(super) struct WaitingRows {
    first: FirstRows,
    sparse: SparseRowBuffer,
}

impl WriteExecutor<'_> {
    /// Takes a batch of whole rows, and sends the batch before it.
    pub(super) async fn write_batch(&mut self, writer: &mut TableWriter, rows: RecordBatch) -> Result<(), SqlError> {
        if self.is_firing() {
            return Box::pin(self.write_with_triggers(writer, rows)).await;
        }
        self.renew_command(&mut writer.snapshot);
        if rows.num_rows() == 0 {
            return Ok(());
        }
        writer.checks.policies.check(&rows).await?;

        if writer.is_fresh() && self.checks_in_write(writer) {
            // A statement with results has no ON CONFLICT here, so it writes all rows or fails.
            collect_results(&mut writer.results, &rows, &[])?;
            writer.postpone_check(rows);
            return Ok(());
        }

        if let Some(first) = writer.take_unchecked() {
            Box::pin(self.check_postponed(writer, first)).await?;
        }
        if !writer.checked().is_empty() {
            Box::pin(self.send_checked(writer)).await?;
        }
        self.check_and_buffer(writer, rows).await.map(drop)
    }

    /// Like [`Self::write_batch`], for one of many batches. [`Self::flush_sparse`] must follow the last one.
    pub(super) async fn write_unless_sparse(
        &mut self,
        writer: &mut TableWriter,
        sparse: &mut SparseRowBuffer,
        rows: RecordBatch,
    ) -> Result<(), SqlError> {
        // Triggers may change the times of rows, or skip rows.
        let due = if self.is_firing() {
            Ok([sparse.take(), vec![rows]].concat())
        } else {
            sparse.push(&writer.table, &self.host.node().cluster().catalog.current(), rows)
        };
        if due.is_err() {
            self.writes(&mut writer.own).note_chunk_overflow(&writer.table);
        }

        for rows in due?.into_iter().flat_map(split_large_batch) {
            self.write_batch(writer, rows).await?;
        }
        Ok(())
    }

    pub(super) async fn flush_sparse(
        &mut self,
        writer: &mut TableWriter,
        sparse: &mut SparseRowBuffer,
    ) -> Result<(), SqlError> {
        for rows in sparse.take() {
            Box::pin(self.write_batch(writer, rows)).await?;
        }
        Ok(())
    }

    /// Like [`Self::write_unless_sparse`], for a batch of a query. [`Self::flush_waiting`] must follow the last one.
    pub(super) async fn write_query_rows(
        &mut self,
        writer: &mut TableWriter,
        waiting: &mut WaitingRows,
        rows: RecordBatch,
    ) -> Result<(), SqlError> {
        let due = waiting.first.push(&writer.table, &self.host.node().cluster().catalog.current(), rows)?;
        let Some(rows) = due else { return Ok(()) };
        self.write_unless_sparse(writer, &mut waiting.sparse, rows).await
    }

    pub(super) async fn flush_waiting(
        &mut self,
        writer: &mut TableWriter,
        mut waiting: WaitingRows,
    ) -> Result<(), SqlError> {
        if let Some(rows) = waiting.first.take()? {
            Box::pin(self.write_unless_sparse(writer, &mut waiting.sparse, rows)).await?;
        }
        self.flush_sparse(writer, &mut waiting.sparse).await
    }

    /// Waits until all rows are durable, and commits them unless a transaction is open. Returns the number of rows.
    pub(super) async fn finish_writer(&mut self, writer: &mut TableWriter) -> Result<u64, SqlError> {
        if let Some(rows) = writer.take_unchecked() {
            if self.commit_if_keys_are_free(writer, &rows).await? {
                writer.close();
                return Ok(writer.row_count);
            }
            Box::pin(self.check_postponed(writer, rows)).await?;
        }

        if writer.plan.commit.is_with_last_write() && !self.is_in_transaction() {
            Box::pin(self.send_last(writer)).await?;
        } else if !writer.checked().is_empty() {
            Box::pin(self.send_checked(writer)).await?;
        }
        writer.close();

        if let Some(writes) = self.host.transaction_mut().and_then(|open| open.writes_mut().as_mut()) {
            writes.wait_for_answers().await?;
        }
        commit_own(writer.own.take()).await?;
        Ok(writer.row_count)
    }

    /// Commits a writer's only batch in one round, in which the shards check its keys (R46). Returns false, with
    /// nothing written, if the rows need the check with locks.
    pub(super) async fn commit_if_keys_are_free(
        &self,
        writer: &mut TableWriter,
        rows: &RecordBatch,
    ) -> Result<bool, SqlError> {
        if !self.checks_in_write(writer) {
            return Ok(false);
        }
        assert!(writer.own.is_none() && writer.row_count == 0, "R46: the batch must be its whole transaction");

        let inserts = [TableRows { table: Arc::clone(&writer.table), rows: rows.clone() }];
        let commit = Box::pin(self.host.begin_writes().commit_inserts(&inserts, writer.snapshot.stamp()));
        if !commit.await? {
            return Ok(false);
        }

        writer.row_count = rows.num_rows() as u64;
        self.host.node().usage().note_rows(&writer.table, writer.row_count, 0, 0);
        Ok(true)
    }

    /// A function within a view may have opened a transaction that the plan could not foresee.
    fn checks_in_write(&self, writer: &TableWriter) -> bool {
        writer.plan.key_check == KeyCheck::InWrite && !self.is_in_transaction()
    }

    /// Checks a batch against other rows, and keeps it to be sent. Returns for each row whether it was inserted or has
    /// updated a row; no flags if the plan has no such check.
    pub(super) async fn check_and_buffer(
        &mut self,
        writer: &mut TableWriter,
        rows: RecordBatch,
    ) -> Result<Vec<bool>, SqlError> {
        let admitted = if writer.plan.checks_other_rows() {
            Box::pin(self.check_against_others(writer, rows)).await?
        } else {
            AdmittedRows::without_updates(rows, Vec::new())
        };

        collect_results(&mut writer.results, &admitted.written, &admitted.updated)?;
        writer.row_count += admitted.written.num_rows() as u64;
        writer.push_checked(admitted.new);
        Ok(admitted.is_written)
    }

    /// Like [`Self::check_and_buffer`], for the batch whose results are collected already.
    async fn check_postponed(&mut self, writer: &mut TableWriter, rows: RecordBatch) -> Result<(), SqlError> {
        let admitted = self.check_against_others(writer, rows).await?;
        writer.row_count += admitted.written.num_rows() as u64;
        writer.push_checked(admitted.new);
        Ok(())
    }

    /// Locks and checks the keys and foreign keys of a batch. ON CONFLICT makes its changes here.
    pub(super) async fn check_against_others(
        &mut self,
        writer: &mut TableWriter,
        rows: RecordBatch,
    ) -> Result<AdmittedRows, SqlError> {
        self.host.stop_blind_write()?;
        if writer.needs_own_rows() {
            self.store_earlier_rows(writer).await?;
        }

        let is_firing = self.is_firing();
        let is_own_transaction = self.host.transaction().is_none();

        let mut checker =
            self.start_checker(writer.own.take(), &writer.catalog, writer.snapshot.command, &writer.cancel);
        checker.precedes_commit = writer.has_one_batch
            && writer.plan.commit.is_with_last_write()
            && writer.plan.foreign_keys == ForeignKeyCheck::None
            && is_own_transaction;
        let admitted = run_checks(&mut checker, writer, rows).await;
        if writer.checks.upsert.is_some() {
            self.host.note_free_keys(!checker.has_conflicts);
        }
        writer.snapshot.command = checker.command;
        writer.own = self.return_writes(checker);
        let admitted = admitted?;

        // Triggers drop rows and split batches, so the position of a rejected point is unknown.
        if is_firing
            && let Some(merging) = &mut writer.checks.merging
            && let Some((_, error)) = merging.rejected.pop()
        {
            return Err(error);
        }
        Ok(admitted)
    }

    /// Lets the next check find the writer's rows on their data nodes.
    async fn store_earlier_rows(&mut self, writer: &mut TableWriter) -> Result<(), SqlError> {
        self.send_checked(writer).await?;
        self.writes(&mut writer.own).wait_for_answers().await?;
        writer.snapshot.command.0 += 1;

        if let Some(tracker) = &mut writer.checks.key_tracker
            && tracker.is_full()
        {
            tracker.forget();
        }
        Ok(())
    }

    /// Sends the checked rows as write intents, without waiting for their sync.
    pub(super) async fn send_checked(&mut self, writer: &mut TableWriter) -> Result<(), SqlError> {
        if let Some(rows) = self.take_rows_to_send(writer)? {
            let stamp = writer.snapshot.stamp();
            self.writes(&mut writer.own).send(&writer.table, rows, stamp).await?;
        }
        Ok(())
    }

    /// Like [`Self::send_checked`], for the transaction's last rows. The commit must follow.
    pub(super) async fn send_last(&mut self, writer: &mut TableWriter) -> Result<(), SqlError> {
        if let Some(rows) = self.take_rows_to_send(writer)? {
            let stamp = writer.snapshot.stamp();
            self.writes(&mut writer.own).finish_insert(&writer.table, rows, stamp).await?;
        }
        Ok(())
    }

    fn take_rows_to_send(&self, writer: &mut TableWriter) -> Result<Option<RecordBatch>, SqlError> {
        let mut batches = writer.take_checked();
        let rows = match batches.len() {
            0 => return Ok(None),
            1 => batches.swap_remove(0),
            _ => concat_batches(batches[0].schema_ref(), &batches)?,
        };

        self.host.node().usage().note_rows(&writer.table, rows.num_rows() as u64, 0, 0);
        Ok(Some(rows))
    }

    /// Commits the transaction that a statement has kept in its state.
    pub(super) async fn commit_statement(&mut self) -> Result<(), SqlError> {
        let own = self.host.write_state_mut().own_writes.take();
        commit_own(own.map(|own| *own)).await
    }
}

/// Commits the transaction of a statement that runs outside of a block.
pub(crate) async fn commit_own(own: Option<Transaction>) -> Result<(), SqlError> {
    if let Some(own) = own {
        Box::pin(own.commit()).await.map_err(Rejection::from)?;
    }
    Ok(())
}

async fn run_checks(
    checker: &mut ConstraintChecker,
    writer: &mut TableWriter,
    rows: RecordBatch,
) -> Result<AdmittedRows, SqlError> {
    let table = &writer.table;
    let RowChecks { key_tracker, upsert, merging, referenced, .. } = &mut writer.checks;
    checker.key_search = writer.plan.key_search;

    if writer.plan.may_free_own_keys
        && let Some(tracker) = key_tracker
    {
        checker.forget_deleted(tracker, table, &rows).await?;
    }
    if key_tracker.is_none() {
        *key_tracker = checker.compile_keys(table)?;
        checker.recent_snapshot = Some(writer.snapshot.clone());
    }

    checker.referenced = std::mem::take(referenced);
    let admitted = match (key_tracker, merging) {
        (Some(tracker), Some(merging)) => Box::pin(checker.admit_points(tracker, table, &rows, merging)).await?,
        (Some(tracker), None) => checker.admit(tracker, table, &rows, upsert.as_ref()).await?,
        (None, _) => AdmittedRows::without_updates(rows.clone(), vec![true; rows.num_rows()]),
    };

    if has_foreign_keys(table) {
        let format = Arc::clone(&checker.environment.format);
        checker.check_references(table, &admitted.new.slice(0, 0), &admitted.new, &format).await?;
        if checker.referenced.count() < REFERENCED_MAX {
            *referenced = std::mem::take(&mut checker.referenced);
        }
    }
    Ok(admitted)
}

/// `updated` has the positions in `written` of the rows that DO UPDATE has changed.
fn collect_results(
    results: &mut Option<WrittenRows>,
    written: &RecordBatch,
    updated: &[usize],
) -> Result<(), SqlError> {
    if let Some(results) = results {
        let rows = if results.has_update_flags { with_update_flags(written, updated)? } else { written.clone() };
        results.batches.push(rows);
    }
    Ok(())
}
