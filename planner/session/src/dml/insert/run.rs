//! Consecutive INSERTs of a transaction into one table, as drivers send their batches. They share one plan and one
//! snapshot, and their rows travel together.
//!
//! Each statement is checked against all constraints before it is answered. No statement waits for a disk: the rows
//! are sent before the next other statement, and COMMIT waits for all of them (R11).

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use datafusion::scalar::ScalarValue;
use meridian_cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::panics::caught;
use meridian_planner_binder::statement::{BoundInsert, BoundOperation};
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::insert::InsertStatement;
use meridian_planner_syntax::statements::insert_values::ValuesList;
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_planner_write::plan::Batching;
use meridian_planner_write::rules::BUFFERED_ROWS_MAX;
use meridian_proto::Rejection;
use meridian_proto::sqlstate::UNIQUE_VIOLATION;
use tokio_util::sync::CancellationToken;

use super::source_of;
use crate::dml::executor::WriteExecutor;
use crate::dml::write_context::WriteContext;
use crate::session::AnalyzedStatement;
use crate::statement_snapshot::meta_deadline;
use crate::write::bound_rows::{BadParameter, BoundRows, RawParameters};
use crate::write::rows::RowMaker;
use crate::write::writer::{InsertRun, TableWriter};

/// Memory of held rows at which they are sent. Each session may hold this much.
const HELD_BYTES_MAX: usize = 2 << 20;

impl WriteExecutor<'_> {
    /// `batch` has the rows of the first statement.
    pub(super) async fn begin_run(
        &mut self,
        statement: &Arc<InsertStatement>,
        insert: &Arc<BoundInsert>,
        mut writer: TableWriter,
        maker: RowMaker,
        batch: RecordBatch,
        context: &WriteContext<'_>,
    ) -> Result<StatementOutcome, SqlError> {
        let mut checker = self.checker(None, &writer.catalog, writer.snapshot.command, &writer.cancel);
        let announced = checker.announce(&writer.table, &batch).await;
        self.return_writes(checker);
        announced?;
        // The lock may have waited for a schema change. Only this statement could still be repeated.
        let (.., view) = self.session.gateway.transactions.snapshot(meta_deadline()).await?;
        if view.stored_table(writer.table.id).is_none_or(|now| now.schema.version != writer.table.schema.version) {
            return Err(Rejection::Conflict(format!("table \"{}\" was changed", writer.table.name)).into());
        }
        let held_bytes = batch.get_array_memory_size();
        self.hold(&mut writer, batch).await?;
        let outcome = self.inserted(&mut writer, insert, context).await?;
        let takes_bytes = matches!(writer.plan.batching, Batching::Buffered(intake) if intake.takes_bytes);
        let bound = takes_bytes.then(BoundRows::default);
        let keys = writer.key_positions();
        let format = self.session.format();
        let is_binding_generic = statement.simple_values().is_some_and(|values| maker.reads_directly(values))
            && insert.returning.as_ref().is_none_or(|returning| returning.positions.is_some());
        let run = InsertRun {
            first: Arc::clone(statement),
            first_bound: Arc::clone(insert),
            is_binding_generic,
            catalog: Arc::new(context.catalog.clone()),
            writer,
            maker,
            format,
            bound,
            keys,
            is_admitted: false,
            held_bytes,
        };
        self.session.open_mut()?.inserts_mut().run = Some(Box::new(run));
        Ok(outcome)
    }

    /// Adds a statement to the run if it belongs there. Any other statement ends the run, so that it sees the rows.
    pub(crate) async fn continue_run(
        &mut self,
        statement: &Statement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Option<StatementOutcome>, SqlError> {
        let Some(open) = &mut self.session.transaction else { return Ok(None) };
        match statement {
            Statement::Commit { .. } | Statement::Rollback { .. } | Statement::Execute(_) => return Ok(None),
            Statement::Insert(insert) => {
                if let Some(values) = values_for_run(insert)
                    && let Some(mut run) = open
                        .inserts_mut()
                        .run
                        .take_if(|run| run.fits(insert, values, &self.session.gateway.cluster.catalog.current()))
                {
                    let outcome = Box::pin(self.add_to_run(&mut run, insert, values, parameters, cancel)).await?;
                    self.session.open_mut()?.inserts_mut().run = Some(run);
                    if outcome.is_some() {
                        return Ok(outcome);
                    }
                }
            }
            Statement::Change(_) | Statement::Query(_) => open.inserts_mut().has_inserted = false,
            _ => {
                open.inserts_mut().has_inserted = false;
                self.flush_changes().await?;
            }
        }
        if self.session.open_mut()?.inserts().run.is_some() {
            Box::pin(self.end_run(false)).await?;
        }
        Ok(None)
    }

    /// Stores the buffered changes before a statement that may alter or seal a chunk, which would then reject them.
    pub(crate) async fn flush_changes(&mut self) -> Result<(), SqlError> {
        let writes = self.session.transaction.as_mut().and_then(|open| open.writes_mut().as_mut());
        if let Some(writes) = writes.filter(|writes| writes.has_buffered_changes()) {
            writes.wait_durable().await?;
        }
        Ok(())
    }

    /// Whether [`Self::insert_bound`] is worth a try.
    pub fn takes_bound_rows(&self) -> bool {
        let run = self.session.transaction.as_ref().and_then(|open| open.inserts().run.as_ref());
        run.is_some_and(|run| run.bound.is_some() && run.held_bytes < HELD_BYTES_MAX && !run.writer.needs_own_rows())
    }

    /// Whether [`Self::admit_bound`] must precede [`Self::insert_bound`].
    pub fn bound_rows_have_keys(&self) -> bool {
        self.session
            .transaction
            .as_ref()
            .and_then(|open| open.inserts().run.as_ref())
            .is_some_and(|run| !run.keys.is_empty())
    }

    /// Locks and checks the keys of the row that [`Self::insert_bound`] must add next. Returns false if the statement
    /// needs the general path, which also reports a violated key.
    pub async fn admit_bound(
        &mut self,
        name: &str,
        unnamed: Option<&AnalyzedStatement>,
        bound: &RawParameters<'_>,
        cancel: CancellationToken,
    ) -> Result<bool, SqlError> {
        let Some(run) = self.run_of_bound(name, unnamed, bound) else { return Ok(false) };
        let columns = run.bound.as_ref().and_then(|rows| rows.keys(bound, &run.keys, &run.maker, &run.format));
        let Some(columns) = columns else { return Ok(false) };
        let keys = RecordBatch::try_from_iter_with_nullable(columns.into_iter().map(|values| ("", values, true)))?;
        let Some(mut run) = self.session.open_mut()?.inserts_mut().run.take() else { return Ok(false) };
        run.writer.cancel = cancel;
        let admitted = caught(self.admit(&mut run.writer, keys)).await;
        run.is_admitted = admitted.is_ok();
        self.session.open_mut()?.inserts_mut().run = Some(run);
        match admitted {
            Err(error) if error.sqlstate == UNIQUE_VIOLATION => Ok(false),
            admitted => admitted.map(|_| true),
        }
    }

    /// Executes the prepared statement of this name, or else `unnamed`, if it only adds its parameters to the run as
    /// one row. Returns false if nothing was done.
    pub fn insert_bound(
        &mut self,
        name: &str,
        unnamed: Option<&AnalyzedStatement>,
        bound: &RawParameters<'_>,
    ) -> Result<bool, BadParameter> {
        let Some(InsertRun { bound: Some(rows), maker, format, held_bytes, .. }) =
            self.run_of_bound(name, unnamed, bound)
        else {
            return Ok(false);
        };
        let bytes = bound.values.iter().map(|value| size_of::<u64>() + value.as_ref().map_or(0, |bytes| bytes.len()));
        *held_bytes += bytes.sum::<usize>();
        rows.push(bound, maker, format)
    }

    /// The run, ready for an execution of the statement; `None` if the statement does not belong to it.
    fn run_of_bound(
        &mut self,
        name: &str,
        unnamed: Option<&AnalyzedStatement>,
        bound: &RawParameters<'_>,
    ) -> Option<&mut InsertRun> {
        let run = self.session.transaction.as_mut()?.inserts_mut().run.as_deref_mut()?;
        // The run has noted the row's keys, so the row must join it even if the catalog has changed meanwhile.
        if std::mem::take(&mut run.is_admitted) {
            return Some(run);
        }
        let prepared =
            if name.is_empty() { unnamed } else { self.session.prepared.get(name).map(|(prepared, _)| prepared) };
        let AnalyzedStatement { statement: Statement::Insert(insert), parameters, .. } = prepared? else { return None };
        let values = values_for_run(insert).filter(|_| parameters.len() == bound.values.len())?;
        let fits = run.fits(insert, values, &self.session.gateway.cluster.catalog.current());
        run.bound.as_mut().filter(|_| fits)?.select(insert, values, parameters, bound.oids, &run.maker);
        Some(run)
    }

    /// `None` if the statement needs a snapshot of its own.
    async fn add_to_run(
        &mut self,
        run: &mut InsertRun,
        statement: &Arc<InsertStatement>,
        values: &ValuesList,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Option<StatementOutcome>, SqlError> {
        let catalog = Arc::clone(&run.catalog);
        let binding;
        let mut context = WriteContext::new(&catalog, parameters, cancel);
        let insert = if run.is_binding_generic
            && statement.returning == run.first.returning
            && run.maker.reads_directly(values)
        {
            Arc::clone(&run.first_bound)
        } else {
            let environment = self.environment_in(&context);
            binding = self.session.bind_cached(WriteSyntax::Insert(statement), parameters, &catalog, &environment)?;
            context.generic = binding.generic.as_deref();
            match binding.bound.main {
                // The run has the privileges and the policies of its first statement.
                BoundOperation::Insert(insert) if insert.access.is_read != run.first_bound.access.is_read => {
                    return Ok(None);
                }
                BoundOperation::Insert(insert) => {
                    let source = source_of(&insert, Some(statement));
                    let plan = self.plan_insert(&insert, source, &run.maker, &context, &self.state_in(&context));
                    if !matches!(plan.batching, Batching::Buffered(_)) {
                        return Ok(None);
                    }
                    insert
                }
                _ => return Ok(None),
            }
        };
        self.make_room(run).await?;
        run.gather()?;
        run.writer.cancel = cancel.clone();
        let computed = self.compute_cells(insert.source.cells(), &context).await?;
        let batch = self.rows_of_values(&run.maker, values, 0..values.rows, &computed, &context)?;
        run.held_bytes += batch.get_array_memory_size();
        self.hold(&mut run.writer, batch).await?;
        self.inserted(&mut run.writer, &insert, &context).await.map(Some)
    }

    async fn make_room(&mut self, run: &mut InsertRun) -> Result<(), SqlError> {
        if run.held_bytes >= HELD_BYTES_MAX {
            run.gather()?;
            Box::pin(self.send_held(&mut run.writer, false)).await?;
            run.held_bytes = 0;
        }
        Ok(())
    }

    /// The provided columns of these executions, if they can join the run straight from their parameters.
    pub fn columns_of_batch(
        &self,
        prepared: &AnalyzedStatement,
        executions: &[RawParameters<'_>],
    ) -> Option<Vec<ArrayRef>> {
        let Statement::Insert(insert) = &prepared.statement else { return None };
        let view = self.session.gateway.cluster.catalog.current();
        let run = self.session.transaction.as_ref()?.inserts().run.as_ref()?;
        let values = values_for_run(insert).filter(|_| run.bound.is_some() && run.takes_batch(insert, &view))?;
        let mut rows = BoundRows::default();
        rows.select(insert, values, &prepared.parameters, executions.first()?.oids, &run.maker);
        let is_taken = |bound: &RawParameters<'_>| {
            bound.values.len() == prepared.parameters.len()
                && rows.push(bound, &run.maker, &run.format).unwrap_or(false)
        };
        executions.iter().all(is_taken).then(|| rows.take())
    }

    /// Takes out the run if many executions of this statement can join it at once. The caller must put it back.
    pub(super) async fn run_for_batch(
        &mut self,
        insert: &Arc<InsertStatement>,
    ) -> Result<Option<Box<InsertRun>>, SqlError> {
        let view = self.session.gateway.cluster.catalog.current();
        let takes = |run: &mut Box<InsertRun>| run.takes_batch(insert, &view);

        let Some(mut run) = self.session.open_mut()?.inserts_mut().run.take_if(takes) else { return Ok(None) };
        run.gather()?;
        self.make_room(&mut run).await.map(|()| Some(run))
    }

    /// Sends the rows of the run, and waits until they are stored. `is_last`: the commit of rows alone follows.
    pub(crate) async fn end_run(&mut self, is_last: bool) -> Result<(), SqlError> {
        let Some(mut run) = self.session.transaction.as_mut().and_then(|open| open.inserts_mut().run.take()) else {
            return Ok(());
        };
        run.gather()?;
        self.send_held(&mut run.writer, is_last).await?;
        if is_last {
            return Ok(());
        }
        self.finish(run.writer).await.map(drop)
    }
}

impl InsertRun {
    fn fits(&self, insert: &Arc<InsertStatement>, values: &ValuesList, view: &CatalogView) -> bool {
        let shape = |insert: &InsertStatement| {
            (insert.returning.is_some(), insert.conflict.as_ref().map(|conflict| conflict.target.clone()))
        };
        let is_alike = || {
            insert.target == self.first.target
                && insert.columns == self.first.columns
                && values.width == self.maker.given.len()
                && shape(insert) == shape(&self.first)
        };
        (Arc::ptr_eq(insert, &self.first) || is_alike()) && view.has_definitions_of(&self.writer.snapshot.view)
    }

    fn takes_batch(&self, insert: &Arc<InsertStatement>, view: &CatalogView) -> bool {
        // Only the binder could tell whether the expressions of another statement call a routine.
        let is_known = |values| Arc::ptr_eq(insert, &self.first) || self.maker.reads_directly(values);
        values_for_run(insert).is_some_and(|values| self.fits(insert, values, view) && is_known(values))
            && matches!(self.writer.plan.batching, Batching::Buffered(intake) if intake.takes_executions)
            && !self.writer.needs_own_rows()
    }

    /// Turns the bound rows into a held batch.
    fn gather(&mut self) -> Result<(), SqlError> {
        let columns = self.bound.as_mut().map(BoundRows::take).unwrap_or_default();
        if let Some(first) = columns.first() {
            self.writer.held.push(self.maker.complete(&columns, first.len())?);
        }
        Ok(())
    }
}

/// The VALUES of an INSERT whose form allows a run. DO UPDATE would miss the held rows.
fn values_for_run(insert: &InsertStatement) -> Option<&ValuesList> {
    let updates = insert.conflict.as_ref().is_some_and(|conflict| conflict.update.is_some());
    insert.simple_values().filter(|values| !updates && values.rows <= BUFFERED_ROWS_MAX)
}
