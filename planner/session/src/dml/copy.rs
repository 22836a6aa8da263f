//! COPY as the client sees it: its options and columns, its batches, and its end. `CopyWriter` takes the rows.

use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::scalar::ScalarValue;
use futures::future::BoxFuture;
use meridian_pgtypes::copy::{CopyColumns, CopyFormat, CopyOptions};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{CopyIn, StatementOutcome};
use meridian_planner_binder::binder::ClauseKind;
use meridian_planner_binder::late_values::add_volatile_routines;
use meridian_planner_binder::table_columns::{positions, why_generated};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::{AssignmentContext, StatementPlanner};
use meridian_planner_logical::row_expressions::loose_columns;
use meridian_planner_syntax::statement::{CopyFrom, CopySource, CopyTo, QueryStatement};
use meridian_planner_write::parts::copy_condition::CopyCondition;
use meridian_planner_write::parts::rows::RowMaker;
use meridian_planner_write::parts::write_state::WriteState;
use meridian_planner_write::properties::RowSource;
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::role::Privileges;
use meridian_proto::sqlstate::{INVALID_COLUMN_REFERENCE, PROTOCOL_VIOLATION, QUERY_CANCELED};
use tokio_util::sync::CancellationToken;

use super::executor::DmlExecutor;
use super::write_statement::without_hidden_row;
use crate::state::copy::CopyState;
use crate::state::saved::RollbackPoint;

/// The table and the columns into which a role may copy rows.
pub(crate) struct CopyTarget {
    pub table: Arc<Table>,
    /// Positions of the columns in the table.
    pub given: Vec<usize>,
    pub columns: Vec<(String, SqlType)>,
}

impl CopyTarget {
    /// Without `names`, the columns are all that are not generated.
    pub(crate) fn try_new(catalog: &StatementCatalog, table: Arc<Table>, names: &[String]) -> Result<Self, SqlError> {
        catalog.check_columns(&table, Privileges::INSERT, &[])?;

        let mut given = positions(&table, names)?;
        given.retain(|position| why_generated(&table, &table.schema.columns[*position], true).is_none());
        if given.len() < names.len() {
            return Err(SqlError::new(INVALID_COLUMN_REFERENCE, "generated columns cannot be used in COPY"));
        }

        catalog.check_columns(&table, Privileges::INSERT, &given)?;

        let columns = given.iter().map(|position| &table.schema.columns[*position]);
        let columns = columns.map(|column| (column.name.clone(), catalog.type_of(column))).collect();
        Ok(Self { table, given, columns })
    }
}

impl DmlExecutor<'_> {
    pub(super) async fn start_copy(&mut self, copy: &CopyFrom, cancel: &CancellationToken) -> Result<CopyIn, SqlError> {
        self.session.check_may_write("COPY FROM")?;
        let options = self.copy_options(&copy.options)?;
        let (snapshot, catalog) = self.session.snapshot_to_write(&copy.table, cancel).await?;
        let table = catalog.target_of_rows(&copy.table)?;
        self.session.check_unfenced(&snapshot.view)?;
        let CopyTarget { table, given, columns } = CopyTarget::try_new(&catalog, table, &copy.columns)?;

        for (option, forced) in [("FORCE_NOT_NULL", &options.force_not_null), ("FORCE_NULL", &options.force_null)] {
            self.note_uncopied_columns(option, forced, |name| columns.iter().any(|(copied, _)| copied == name));
        }
        let modifiers = given.iter().map(|position| table.schema.columns[*position].modifier).collect();
        let maker = self.copy_row_maker(copy, &table, given, &catalog)?;
        let name = table.name.clone();

        let mut before_triggers = None;
        if self.session.write_executor().copy_fires_triggers(&table, &catalog) {
            self.session.share_transaction();
            before_triggers = Some(Box::new(self.session.open_mut()?.rollback_point()));
        }

        let rows = self.session.write_executor().begin_copy(maker, snapshot, &catalog, cancel).await?;
        self.session.copy = Some(CopyState { rows, statement: Box::new(copy.clone()), before_triggers });
        Ok(CopyIn { table: name, options, is_parquet: copy.file.parquet.is_some(), columns, modifiers })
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
        let condition = compile_condition(copy, table, &planning)?;
        Ok(RowMaker::new(Arc::clone(table), given, &planning)?.with_condition(condition))
    }

    /// Lets a row of the COPY refer to one of a later batch. A loader that skips bad rows needs their errors at once.
    pub fn check_copy_as_whole(&mut self) {
        let Some(mut copy) = self.session.copy.take() else { return };
        copy.rows.source = RowSource::Copy;
        self.session.write_executor().replan_copy(&mut copy.rows);
        self.session.copy = Some(copy);
    }

    /// Writes a batch of rows, which have the columns that the client announced.
    pub fn copy_batch(&mut self, batch: RecordBatch) -> BoxFuture<'_, Result<(), SqlError>> {
        Box::pin(async move {
            let mut copy = self.session.copy.take().ok_or_else(no_copy)?;
            let condition =
                |table: &Table, planning: &StatementPlanner| compile_condition(&copy.statement, table, planning);
            let written = self.session.write_executor().copy_rows(&mut copy.rows, &batch, &condition).await;
            if let Err(error) = written {
                let error = without_hidden_row(error, &copy.rows.writer.table, &copy.rows.writer.catalog);
                let error = self.session.blame_lost_write(error).await;
                self.undo_triggers(copy.before_triggers).await?;
                return Err(error);
            }

            self.session.copy = Some(copy);
            Ok(())
        })
    }

    /// Undoes the work of the triggers of a COPY that has failed. A loader may go on without the bad rows.
    pub(super) async fn undo_triggers(&mut self, start: Option<Box<RollbackPoint>>) -> Result<(), SqlError> {
        self.session.routine_state.running.writes = WriteState::default();
        match start {
            Some(start) => Box::pin(self.session.undo_to(*start)).await,
            None => Ok(()),
        }
    }

    /// Checks and writes the rows that [`Self::copy_batch`] has only buffered.
    pub fn copy_flush(&mut self) -> BoxFuture<'_, Result<(), SqlError>> {
        Box::pin(async move {
            let mut copy = self.session.copy.take().ok_or_else(no_copy)?;
            let flushed = self.session.write_executor().flush_copy(&mut copy.rows).await;
            if let Err(error) = flushed {
                let error = without_hidden_row(error, &copy.rows.writer.table, &copy.rows.writer.catalog);
                return Err(self.session.blame_lost_write(error).await);
            }

            self.session.copy = Some(copy);
            Ok(())
        })
    }

    /// Ends a COPY FROM STDIN. Returns the number of written rows, which the tag `COPY n` shows.
    pub fn copy_finish(&mut self) -> BoxFuture<'_, Result<u64, SqlError>> {
        Box::pin(async move {
            self.copy_flush().await?;
            let finished = self.finish_copy_writes().await;
            Box::pin(self.session.end_statement(finished)).await
        })
    }

    pub(super) async fn finish_copy_writes(&mut self) -> Result<u64, SqlError> {
        let mut copy = self.session.copy.take().ok_or_else(no_copy)?;
        let finished = self.session.write_executor().finish_copy(&mut copy.rows).await;
        finished.map_err(|error| without_hidden_row(error, &copy.rows.writer.table, &copy.rows.writer.catalog))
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
            CopySource::Table(name) => {
                let snapshot = Box::pin(self.session.statement_snapshot(cancel)).await?;
                let table = self.session.statement_catalog(&snapshot).resolve(name);
                let columns = table.as_deref().map_or_default(columns_to_list);
                Box::pin(self.session.select_columns_for_copy(name, &columns, cancel)).await?
            }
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

/// The columns that are not generated, if the table has others. An empty list stands for all columns.
fn columns_to_list(table: &Table) -> Vec<String> {
    let shown = table.schema.columns.iter().filter(|column| !column.is_hidden());
    let (plain, generated): (Vec<_>, Vec<_>) = shown.partition(|column| why_generated(table, column, true).is_none());
    if generated.is_empty() { Vec::new() } else { plain.into_iter().map(|column| column.name.clone()).collect() }
}

/// The condition of COPY FROM ... WHERE; `None` without one.
fn compile_condition(
    copy: &CopyFrom,
    table: &Table,
    planning: &StatementPlanner,
) -> Result<Option<CopyCondition>, SqlError> {
    let Some(condition) = &copy.condition else { return Ok(None) };
    let (columns, schema) = loose_columns(table)?;
    let clause = AssignmentContext::to(ClauseKind::CopyCondition, &[]);

    let mut called = Vec::new();
    for bound in &planning.bind_value(condition, table, clause)?.targets {
        add_volatile_routines(bound, &mut called);
    }

    let condition = planning.value(condition, &columns, clause)?;
    let predicate = planning.compile(condition.expr, &columns)?;
    Ok(Some(CopyCondition { predicate, schema, called }))
}

pub(super) fn no_copy() -> SqlError {
    SqlError::new(PROTOCOL_VIOLATION, "no COPY is in progress")
}
