//! The write path of new rows into a table: checked against keys and foreign keys, then sent to their chunks.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use meridian_cluster::Transaction;
use meridian_cluster::chunk_limit::SparseRowBuffer;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_write::plan::{KeyCheck, RowOrder, WritePlan};
use meridian_proto::Rejection;
use meridian_proto::catalog::Table;
use tokio_util::sync::CancellationToken;

use super::constraint_checker::{AdmittedRows, ConstraintChecker};
use super::executor::WriteExecutor;
use super::returning::with_update_flags;
use super::routine_host::RoutineHost;
use crate::statement_snapshot::StatementSnapshot;
use crate::write::policies::PolicyChecks;
use crate::write::referenced_keys::ReferencedKeys;
use crate::write::table_keys::refers_to_itself;
use crate::write::upsert::CompiledUpsert;
use crate::write::writer::{KeyTracker, TableWriter};

/// Most referenced keys that are remembered as existing, 16 bytes each.
const REFERENCED_MAX: usize = 1 << 20;

impl TableWriter {
    pub(crate) fn new(
        table: Arc<Table>,
        plan: WritePlan,
        snapshot: StatementSnapshot,
        upsert: Option<CompiledUpsert>,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Self {
        let referenced =
            table.constraints.iter().any(|constraint| constraint.foreign().is_some()).then(ReferencedKeys::default);
        Self {
            key_tracker: None,
            is_written: Vec::new(),
            table,
            plan,
            snapshot,
            catalog: catalog.clone(),
            cancel: cancel.clone(),
            rows: 0,
            returned: None,
            returns_xmax: false,
            updated: Vec::new(),
            held: Vec::new(),
            sparse: SparseRowBuffer::default(),
            unchecked: None,
            own: None,
            upsert,
            merging: None,
            policies: PolicyChecks::default(),
            referenced,
        }
    }

    /// Whether the next check must find the earlier rows on their data nodes.
    pub(crate) fn needs_own_rows(&self) -> bool {
        refers_to_itself(&self.table) || self.key_tracker.as_ref().is_some_and(KeyTracker::is_full)
    }

    async fn admit(
        &mut self,
        checker: &mut ConstraintChecker,
        batch: RecordBatch,
    ) -> Result<(RecordBatch, RecordBatch), SqlError> {
        if let Some(referenced) = &mut self.referenced {
            checker.referenced = std::mem::take(referenced);
        }
        if self.key_tracker.is_none() {
            self.key_tracker = checker.watch(&self.table)?;
            checker.recent_snapshot = Some(self.snapshot.clone());
        }
        let AdmittedRows { new, written, is_written, updated } = match (&mut self.key_tracker, &mut self.merging) {
            (Some(watch), Some(merging)) => Box::pin(checker.admit_points(watch, &self.table, &batch, merging)).await?,
            (Some(watch), None) => checker.admit(watch, &self.table, &batch, self.upsert.as_ref()).await?,
            (None, _) => AdmittedRows::inserted(batch.clone(), vec![true; batch.num_rows()]),
        };
        self.is_written = is_written;
        self.updated = updated;
        if let Some(referenced) = &mut self.referenced {
            let format = Arc::clone(&checker.environment.format);
            checker.check_references(&self.table, &new.slice(0, 0), &new, &format).await?;
            if checker.referenced.count() < REFERENCED_MAX {
                *referenced = std::mem::take(&mut checker.referenced);
            }
        }
        Ok((new, written))
    }
}

impl WriteExecutor<'_> {
    /// Writes a batch of whole rows.
    pub(crate) async fn send(&mut self, writer: &mut TableWriter, batch: RecordBatch) -> Result<(), SqlError> {
        if self.is_firing() {
            return Box::pin(self.send_firing(writer, batch)).await;
        }
        self.renew(&mut writer.snapshot);
        if batch.num_rows() == 0 {
            return Ok(());
        }
        writer.policies.check(&batch).await?;
        if let Some(first) = writer.unchecked.take() {
            self.check_first(writer, first).await?;
        } else if writer.plan.key_check == KeyCheck::InWrite
            && writer.own.is_none()
            && self.session.transaction.is_none()
        {
            writer.returned.iter_mut().for_each(|returned| returned.push(batch.clone()));
            writer.unchecked = Some(batch);
            return Ok(());
        }
        if !writer.held.is_empty() {
            Box::pin(self.send_held(writer, false)).await?;
        }
        self.hold(writer, batch).await
    }

    /// Checks the batch that was set aside. RETURNING has its rows already.
    async fn check_first(&mut self, writer: &mut TableWriter, first: RecordBatch) -> Result<(), SqlError> {
        let returned = writer.returned.take();
        let held = Box::pin(self.hold(writer, first)).await;
        writer.returned = returned;
        held
    }

    /// Like [`Self::send`], for one of many batches. [`Self::flush_buffered`] must follow the last one.
    pub(crate) async fn send_buffered(&mut self, writer: &mut TableWriter, batch: RecordBatch) -> Result<(), SqlError> {
        // Triggers may change the times of rows, or skip rows.
        let due = match self.is_firing() {
            true => Ok([writer.sparse.take(), vec![batch]].concat()),
            false => writer.sparse.push(&writer.table, &self.session.gateway.cluster.catalog.current(), batch),
        };
        for batch in due.inspect_err(|_| self.writes(&mut writer.own).note_chunk_overflow(&writer.table))? {
            self.send(writer, batch).await?;
        }
        Ok(())
    }

    pub(crate) async fn flush_buffered(&mut self, writer: &mut TableWriter) -> Result<(), SqlError> {
        for batch in writer.sparse.take() {
            Box::pin(self.send(writer, batch)).await?;
        }
        Ok(())
    }

    /// Checks a batch of whole rows, and keeps it to be sent.
    pub(crate) async fn hold(&mut self, writer: &mut TableWriter, batch: RecordBatch) -> Result<(), SqlError> {
        let (new, written) = if writer.plan.checks_other_rows() {
            Box::pin(self.admit(writer, batch)).await?
        } else {
            (batch.clone(), batch)
        };
        writer.rows += written.num_rows() as u64;
        if let Some(returned) = &mut writer.returned {
            returned.push(if writer.returns_xmax { with_update_flags(&written, &writer.updated)? } else { written });
        }
        if new.num_rows() > 0 {
            writer.held.push(new);
        }
        Ok(())
    }

    pub(super) async fn admit(
        &mut self,
        writer: &mut TableWriter,
        batch: RecordBatch,
    ) -> Result<(RecordBatch, RecordBatch), SqlError> {
        if writer.needs_own_rows() {
            self.send_held(writer, false).await?;
            self.writes(&mut writer.own).wait_durable().await?;
            writer.snapshot.command.0 += 1;
            writer.key_tracker.iter_mut().filter(|watch| watch.is_full()).for_each(KeyTracker::forget);
        }
        let is_firing = self.is_firing();
        let stores_singly = matches!(writer.plan.row_order, RowOrder::Singly(_));
        let may_have_lost_keys = is_firing || stores_singly || self.session.write_state().checker_calls_write;
        let mut checker = self.checker(writer.own.take(), &writer.catalog, writer.snapshot.command, &writer.cancel);
        let admitted = async {
            if let Some(watch) = writer.key_tracker.as_mut().filter(|_| may_have_lost_keys) {
                checker.forget_deleted(watch, &writer.table, &batch).await?;
            }
            writer.admit(&mut checker, batch).await
        };
        let admitted = admitted.await;
        if writer.upsert.is_some() {
            self.session.has_free_upsert_keys = !checker.has_conflicts;
        }
        writer.snapshot.command = checker.command;
        writer.own = self.return_writes(checker);
        // Triggers drop rows and split batches, so the position of a rejected row is unknown.
        let rejected = writer.merging.as_mut().filter(|_| is_firing).and_then(|merging| merging.rejected.pop());
        admitted.and_then(|admitted| rejected.map_or(Ok(admitted), |(_, error)| Err(error)))
    }

    /// Sends the held rows. `is_last`: the commit follows.
    pub(crate) async fn send_held(&mut self, writer: &mut TableWriter, is_last: bool) -> Result<(), SqlError> {
        let batch = match std::mem::take(&mut writer.held).as_slice() {
            [] => return Ok(()),
            [batch] => batch.clone(),
            all => concat_batches(all[0].schema_ref(), all)?,
        };
        self.session.gateway.activity.usage.note_rows(&writer.table, batch.num_rows() as u64, 0, 0);
        let (writes, stamp) = (self.writes(&mut writer.own), writer.snapshot.stamp());
        if is_last {
            writes.finish_insert(&writer.table, batch, stamp).await?;
        } else {
            writes.send(&writer.table, batch, stamp).await?;
        }
        Ok(())
    }

    /// Waits until all rows are durable, and commits them unless a transaction is open. Returns the number of rows.
    pub(super) async fn finish_in_place(&mut self, writer: &mut TableWriter) -> Result<u64, SqlError> {
        if let Some(rows) = writer.unchecked.take() {
            let (own, count) = (self.session.gateway.begin(self.session.pid), rows.num_rows() as u64);
            if Box::pin(own.insert_unique(&writer.table, rows.clone(), writer.snapshot.stamp())).await? {
                self.session.gateway.activity.usage.note_rows(&writer.table, count, 0, 0);
                return Ok(count);
            }
            self.check_first(writer, rows).await?;
        }
        let is_last = writer.plan.commit.is_with_last_write() && self.session.transaction.is_none();
        Box::pin(self.send_held(writer, is_last)).await?;
        if let Some(writes) = self.session.transaction.as_mut().and_then(|open| open.writes_mut().as_mut()) {
            writes.wait_durable().await?;
        }
        commit_own(writer.own.take()).await?;
        Ok(writer.rows)
    }

    pub(crate) fn writes<'a>(&'a mut self, own: &'a mut Option<Transaction>) -> &'a mut Transaction {
        self.session
            .transaction
            .as_mut()
            .map_or(own, |open| open.writes_mut())
            .get_or_insert_with(|| self.session.gateway.begin(self.session.pid))
    }
}

/// Commits the transaction of a statement that runs outside of a block.
pub(crate) async fn commit_own(own: Option<Transaction>) -> Result<(), SqlError> {
    if let Some(own) = own {
        Box::pin(own.commit()).await.map_err(Rejection::from)?;
    }
    Ok(())
}
