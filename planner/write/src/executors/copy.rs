//! Writes the batches of a COPY FROM, whichever protocol or file they come from.

use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use meridian_cluster::chunk_limit::SparseRowBuffer;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::row_streams::check;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_proto::catalog::Table;
use meridian_proto::object::TriggerEvent;
use meridian_proto::row_security::PolicyCommand;
use tokio_util::sync::CancellationToken;

use super::executor::WriteExecutor;
use crate::parts::copy_condition::CopyCondition;
use crate::parts::policies::PolicyChecker;
use crate::parts::rows::RowMaker;
use crate::parts::writer::{CopyWriter, TableWriter};
use crate::plan::{ForeignKeyCheck, RowOrder};
use crate::properties::RowSource;
use crate::statement_snapshot::StatementSnapshot;

/// Compiles the WHERE of a COPY anew; `None` without one.
pub type ConditionCompiler<'a> =
    &'a (dyn Fn(&Table, &StatementPlanner) -> Result<Option<CopyCondition>, SqlError> + Sync);

impl WriteExecutor<'_> {
    /// Whether [`Self::begin_copy`] may fire triggers.
    pub fn copy_fires_triggers(&self, table: &Table, catalog: &StatementCatalog) -> bool {
        self.may_fire_triggers(table, false, catalog)
    }

    /// Fires the BEFORE STATEMENT triggers of a COPY, and plans it as a load.
    pub fn begin_copy<'a>(
        &'a mut self,
        maker: RowMaker,
        snapshot: StatementSnapshot,
        catalog: &'a StatementCatalog,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<CopyWriter, SqlError>> {
        Box::pin(async move {
            let table = Arc::clone(&maker.table);
            self.begin_events(catalog, &table, &[TriggerEvent::Insert], &[]).await?;
            let maker = self.for_triggers(maker, TriggerEvent::Insert);

            let source = RowSource::Load;
            let plan = self.plan_copy(&table, source, maker.completion(), catalog, &self.transaction_state(catalog));
            let mut writer = TableWriter::new(table, plan, snapshot, catalog, cancel);
            writer.checks.policies =
                self.copy_policies(&writer.table, catalog, cancel, &[], &[PolicyCommand::Insert])?.new_rows;
            Ok(CopyWriter { writer, maker, source, sparse: SparseRowBuffer::default() })
        })
    }

    /// Prepares a COPY for batches with other columns.
    pub fn replace_copy_maker(&mut self, copy: &mut CopyWriter, maker: RowMaker) {
        copy.maker = self.for_triggers(maker, TriggerEvent::Insert);
        self.replan_copy(copy);
    }

    /// Plans a COPY anew, after its source or its columns have changed.
    pub fn replan_copy(&mut self, copy: &mut CopyWriter) {
        let TableWriter { table, catalog, plan, .. } = &mut copy.writer;
        *plan = self.plan_copy(table, copy.source, copy.maker.completion(), catalog, &self.transaction_state(catalog));

        if matches!(plan.foreign_keys, ForeignKeyCheck::AtEnd(_)) {
            self.queue_foreign_keys();
        }
    }

    /// Writes a batch with the columns that the maker is given. Some rows may wait for [`Self::flush_copy`].
    pub fn copy_rows<'a>(
        &'a mut self,
        copy: &'a mut CopyWriter,
        batch: &'a RecordBatch,
        condition: ConditionCompiler<'a>,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            if matches!(copy.writer.plan.row_order, RowOrder::Singly(_)) {
                return self.copy_singly(copy, batch, condition).await;
            }

            let rows = copy.maker.complete(batch.columns(), batch.num_rows())?;
            self.write_unless_sparse(&mut copy.writer, &mut copy.sparse, rows).await
        })
    }

    async fn copy_singly(
        &mut self,
        copy: &mut CopyWriter,
        batch: &RecordBatch,
        condition: ConditionCompiler<'_>,
    ) -> Result<(), SqlError> {
        let writer = &mut copy.writer;
        self.begin_single_rows();

        for index in 0..batch.num_rows() {
            check(&writer.cancel)?;
            let maker = {
                let catalog = self.catalog_with_own_rows(&mut writer.snapshot, &writer.catalog);
                let planning = self.planning(&catalog);
                let condition = condition(&writer.table, &planning)?;
                RowMaker::new(Arc::clone(&writer.table), copy.maker.given.clone(), &planning)?.with_condition(condition)
            };
            let maker = self.for_triggers(maker, TriggerEvent::Insert);

            let row = self.with_writes(|_| maker.complete(batch.slice(index, 1).columns(), 1)).await?;
            Box::pin(self.store_row(writer, row)).await?;
        }
        Ok(())
    }

    pub fn flush_copy<'a>(&'a mut self, copy: &'a mut CopyWriter) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(self.flush_sparse(&mut copy.writer, &mut copy.sparse))
    }

    /// Ends a COPY that is flushed, and runs its AFTER events. Returns the number of written rows.
    pub fn finish_copy<'a>(&'a mut self, copy: &'a mut CopyWriter) -> BoxFuture<'a, Result<u64, SqlError>> {
        Box::pin(async move {
            let writer = &mut copy.writer;
            let finished = self.finish_writer(writer).await;
            self.run_after_events(finished, &writer.catalog, &writer.cancel).await
        })
    }

    /// The policies of these commands, for the stored and the new rows of a COPY.
    pub(super) fn copy_policies(
        &self,
        table: &Arc<Table>,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
        old: &[PolicyCommand],
        new: &[PolicyCommand],
    ) -> Result<PolicyChecker, SqlError> {
        if !catalog.hides_rows(table) {
            return Ok(PolicyChecker::default());
        }
        let planning = self.planning(catalog);
        self.policy_checker(&planning.bind_policies(table, old, new)?, table, &planning, catalog, cancel)
    }
}
