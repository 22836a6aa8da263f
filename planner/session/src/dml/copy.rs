//! COPY: copies rows from the client into a table, and rows of a query to the client.

use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::scalar::ScalarValue;
use futures::future::BoxFuture;
use meridian_cluster::chunk_limit::SparseRowBuffer;
use meridian_pgtypes::copy::{CopyColumns, CopyFormat, CopyOptions};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{CopyIn, StatementOutcome};
use meridian_planner_binder::table_columns::{positions, why_generated};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_syntax::statement::{CopyFrom, CopySource, CopyTo, QueryStatement};
use meridian_planner_write::plan::{ForeignKeyCheck, RowOrder};
use meridian_planner_write::properties::RowSource;
use meridian_proto::catalog::Table;
use meridian_proto::object::TriggerEvent;
use meridian_proto::role::Privileges;
use meridian_proto::row_security::PolicyCommand;
use meridian_proto::sqlstate::{INVALID_COLUMN_REFERENCE, PROTOCOL_VIOLATION, QUERY_CANCELED};
use tokio_util::sync::CancellationToken;

use super::executor::WriteExecutor;
use super::routine_host::RoutineHost;
use crate::stream::check;
use crate::write::copy_condition::CopyCondition;
use crate::write::policies::PolicyChecker;
use crate::write::rows::RowMaker;
use crate::write::writer::{CopyState, TableWriter};

impl WriteExecutor<'_> {
    pub(super) async fn start_copy(&mut self, copy: &CopyFrom, cancel: &CancellationToken) -> Result<CopyIn, SqlError> {
        self.session.check_may_write("COPY FROM")?;
        let options = self.copy_options(&copy.options)?;
        let (snapshot, catalog) = self.session.snapshot_to_write(&copy.table, cancel).await?;
        let table = catalog.target_of_rows(&copy.table)?;
        self.session.check_unfenced(&snapshot.view)?;
        catalog.check_table(&table, Privileges::INSERT)?;
        let mut given = positions(&table, &copy.columns)?;
        given.retain(|position| why_generated(&table, &table.schema.columns[*position], true).is_none());
        if given.len() < copy.columns.len() {
            return Err(SqlError::new(INVALID_COLUMN_REFERENCE, "generated columns cannot be used in COPY"));
        }
        let column = |position: &usize| {
            let column = &table.schema.columns[*position];
            (column.name.clone(), catalog.type_of(column))
        };
        let columns: Vec<_> = given.iter().map(column).collect();
        for (option, forced) in [("FORCE_NOT_NULL", &options.force_not_null), ("FORCE_NULL", &options.force_null)] {
            self.note_uncopied_columns(option, forced, |name| columns.iter().any(|(copied, _)| copied == name));
        }
        let modifiers = given.iter().map(|position| table.schema.columns[*position].modifier).collect();
        let maker = self.copy_row_maker(copy, &table, given, &catalog)?;
        self.begin_events(&catalog, &table, &[TriggerEvent::Insert], &[]).await?;
        let maker = self.for_triggers(maker, TriggerEvent::Insert);
        let name = table.name.clone();

        let source = RowSource::Load;
        let plan = self.plan_copy(&table, source, maker.completion(), &catalog, &self.transaction_state(&catalog));
        let mut writer = TableWriter::new(table, plan, snapshot, &catalog, cancel);
        writer.checks.policies = self.copy_policies(&writer, &[], &[PolicyCommand::Insert])?.new_rows;
        self.session.copy = Some(CopyState {
            writer,
            maker,
            statement: Box::new(copy.clone()),
            source,
            sparse: SparseRowBuffer::default(),
        });
        Ok(CopyIn { table: name, options, is_parquet: copy.file.parquet.is_some(), columns, modifiers })
    }

    /// The policies of these commands, for the stored and the new rows of a COPY.
    pub(super) fn copy_policies(
        &self,
        writer: &TableWriter,
        old: &[PolicyCommand],
        new: &[PolicyCommand],
    ) -> Result<PolicyChecker, SqlError> {
        let TableWriter { table, catalog, cancel, .. } = writer;
        if !catalog.hides_rows(table) {
            return Ok(PolicyChecker::default());
        }
        let planning = self.session.planning(catalog);
        self.policy_checker(&planning.bind_policies(table, old, new)?, table, &planning, catalog, cancel)
    }

    /// The options, completed by the encoding of the data.
    fn copy_options(&self, options: &CopyOptions) -> Result<CopyOptions, SqlError> {
        let encoding = options.encoding.unwrap_or_else(|| self.session.client_encoding());
        if options.format == CopyFormat::Binary && !encoding.is_utf8() {
            let message = format!("COPY BINARY with encoding \"{}\" is not supported", encoding.name());
            return Err(SqlError::unsupported(message).with_hint("Use ENCODING 'UTF8'."));
        }
        Ok(CopyOptions { encoding: Some(encoding), ..options.clone() })
    }

    /// PostgreSQL rejects such a column. Programs for earlier releases may name one, so it only gets a notice.
    fn note_uncopied_columns(&self, option: &str, forced: &CopyColumns, is_copied: impl Fn(&str) -> bool) {
        for name in forced.names().iter().filter(|name| !is_copied(name)) {
            let message = format!("{option} of \"{name}\", which is no column of this COPY, has no effect");
            self.session.environment().send_notice_once(message);
        }
    }

    pub(super) fn copy_row_maker(
        &self,
        copy: &CopyFrom,
        table: &Arc<Table>,
        given: Vec<usize>,
        catalog: &StatementCatalog,
    ) -> Result<RowMaker, SqlError> {
        let planning = StatementPlanner::new(&self.session.gateway.base, self.session.environment(), catalog);
        let condition = CopyCondition::try_new(copy, table, &planning)?;
        Ok(RowMaker::new(Arc::clone(table), given, &planning)?.with_condition(condition))
    }

    /// Lets a row of the COPY refer to one of a later batch. A loader that skips bad rows needs their errors at once.
    pub fn check_copy_as_whole(&mut self) {
        let Some(mut copy) = self.session.copy.take() else { return };
        copy.source = RowSource::Copy;
        self.replan_copy(&mut copy);
        self.session.copy = Some(copy);
    }

    /// Plans a COPY anew, after its source or its columns have changed.
    pub(super) fn replan_copy(&mut self, copy: &mut CopyState) {
        let TableWriter { table, catalog, plan, .. } = &mut copy.writer;
        *plan = self.plan_copy(table, copy.source, copy.maker.completion(), catalog, &self.transaction_state(catalog));
        if matches!(plan.foreign_keys, ForeignKeyCheck::AtEnd(_)) {
            self.queue_foreign_keys();
        }
    }

    /// Writes a batch of rows, which have the columns that the client announced.
    pub fn copy_batch(&mut self, batch: RecordBatch) -> BoxFuture<'_, Result<(), SqlError>> {
        Box::pin(async move {
            let mut copy = self.session.copy.take().ok_or_else(no_copy)?;
            if let Err(error) = self.copy_rows(&mut copy, &batch).await {
                return self.undo_firing().await.and(Err(error));
            }
            self.session.copy = Some(copy);
            Ok(())
        })
    }

    async fn copy_rows(&mut self, copy: &mut CopyState, batch: &RecordBatch) -> Result<(), SqlError> {
        let CopyState { writer, maker, statement, sparse, .. } = copy;
        if !matches!(writer.plan.row_order, RowOrder::Singly(_)) {
            return self.write_unless_sparse(writer, sparse, maker.complete(batch.columns(), batch.num_rows())?).await;
        }
        self.begin_single_rows();
        for index in 0..batch.num_rows() {
            check(&writer.cancel)?;
            let catalog = self.catalog_with_own_rows(&mut writer.snapshot, &writer.catalog);
            let planning = self.session.planning(&catalog);
            let condition = CopyCondition::try_new(statement, &writer.table, &planning)?;
            let maker =
                RowMaker::new(Arc::clone(&writer.table), maker.given.clone(), &planning)?.with_condition(condition);
            let maker = self.for_triggers(maker, TriggerEvent::Insert);
            let row = self.with_writes(|_| maker.complete(batch.slice(index, 1).columns(), 1)).await?;
            Box::pin(self.store_row(writer, row)).await?;
        }
        Ok(())
    }

    /// Checks and writes the rows that [`Self::copy_batch`] has only buffered.
    pub fn copy_flush(&mut self) -> BoxFuture<'_, Result<(), SqlError>> {
        Box::pin(async move {
            let mut copy = self.session.copy.take().ok_or_else(no_copy)?;
            self.flush_sparse(&mut copy.writer, &mut copy.sparse).await?;
            self.session.copy = Some(copy);
            Ok(())
        })
    }

    /// Ends a COPY FROM STDIN. Returns the number of written rows, which the tag `COPY n` shows.
    pub fn copy_finish(&mut self) -> BoxFuture<'_, Result<u64, SqlError>> {
        Box::pin(async move {
            self.copy_flush().await?;
            let finished = self.finish_copy_writes().await;
            self.session.end_copy(finished).await
        })
    }

    pub(super) async fn finish_copy_writes(&mut self) -> Result<u64, SqlError> {
        let mut copy = self.session.copy.take().ok_or_else(no_copy)?;
        let catalog = copy.writer.catalog.clone();
        let cancel = copy.writer.cancel.clone();
        let finished = self.finish_writer(&mut copy.writer).await;
        self.end_writes(finished, &catalog, &cancel).await
    }

    /// Aborts a COPY FROM STDIN without writing anything. Returns the error for a client that gave up itself.
    pub fn copy_abort<'a>(&'a mut self, reason: &'a str) -> BoxFuture<'a, SqlError> {
        Box::pin(async move {
            // Dropping the COPY aborts its own transaction. `on_error` marks an open one as failed.
            self.session.copy = None;
            SqlError::new(QUERY_CANCELED, format!("COPY from stdin failed: {reason}"))
        })
    }

    pub(super) async fn start_copy_out(
        &mut self,
        copy: &CopyTo,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let options = self.copy_options(&copy.options)?;
        let none: &[ScalarValue] = &[];
        let outcome = match &copy.source {
            CopySource::Write(write) => Box::pin(self.session.run_statement(write, none, cancel)).await?,
            CopySource::Query(query) => {
                Box::pin(self.session.select_for_copy(&QueryStatement::of_tree(Arc::clone(query)), cancel)).await?
            }
        };
        let StatementOutcome::Rows { columns, rows, .. } = outcome else { return Ok(outcome) };
        let is_copied = |name: &str| columns.iter().any(|column| column.name == name);
        self.note_uncopied_columns("FORCE_QUOTE", &options.force_quote, is_copied);
        Ok(StatementOutcome::CopyOut { options, parquet: copy.file.parquet, columns, rows })
    }
}

pub(super) fn no_copy() -> SqlError {
    SqlError::new(PROTOCOL_VIOLATION, "no COPY is in progress")
}
