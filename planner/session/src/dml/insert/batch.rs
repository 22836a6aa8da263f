//! Executions of one prepared INSERT that have arrived together, run as one statement. Their keys then share one
//! request for locks and one lookup. If a row is rejected, everything is undone, and the caller finds the place of the
//! error with fewer executions.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use datafusion::scalar::ScalarValue;
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::panics::caught;
use meridian_planner_binder::statement::{BoundInsert, BoundOperation};
use meridian_planner_catalog::statement_catalog::NamedTables;
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::insert::InsertStatement;
use meridian_planner_syntax::statements::insert_values::ValuesList;
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_proto::sqlstate::{DEADLOCK_DETECTED, LOCK_NOT_AVAILABLE, QUERY_CANCELED};
use tokio_util::sync::CancellationToken;

use super::values::ComputedCells;
use crate::dml::executor::WriteExecutor;
use crate::dml::write_context::{LockedWrite, WriteContext};
use crate::session::AnalyzedStatement;
use crate::write::bound_rows::BatchValues;
use crate::write::rows::RowMaker;
use crate::write::writer::{InsertRun, TableWriter};

/// Errors that end a wait: a deadlock, `lock_timeout`, a cancel request. Another attempt would wait again.
const AFTER_WAIT: [&str; 3] = [DEADLOCK_DETECTED, LOCK_NOT_AVAILABLE, QUERY_CANCELED];

impl WriteExecutor<'_> {
    /// Whether [`Self::execute_batch`] is worth a try. Rows that need no lookup gain nothing by it.
    pub fn takes_batches(&self) -> bool {
        self.session.transaction.as_ref().is_some_and(|open| open.inserts().joins_executions && !open.has_failed())
    }

    /// Executes a statement once for each set of values. Returns the number of rows that each execution has written;
    /// `None` if nothing was done.
    pub fn execute_batch<'a>(
        &'a mut self,
        prepared: &'a AnalyzedStatement,
        given: &'a BatchValues,
        cancel: CancellationToken,
    ) -> BoxFuture<'a, Result<Option<Vec<usize>>, SqlError>> {
        Box::pin(async move {
            let Some((insert, values)) = batchable(prepared).filter(|_| !self.session.hides_chunks()) else {
                return Ok(None);
            };
            if let Some(mut run) = self.run_for_batch(insert).await? {
                run.writer.cancel = cancel;
                let counts = caught(self.add_batch(&mut run, values, given, prepared.parameters.len())).await;
                self.session.open_mut()?.inserts_mut().run = Some(run);
                return match counts {
                    Err(error) if !AFTER_WAIT.contains(&error.sqlstate.as_str()) => Ok(None),
                    counts => counts.map(Some),
                };
            }
            let BatchValues::Parameters(parameters) = given else { return Ok(None) };
            self.end_run(false).await?;
            if !self.session.keeps_snapshot() {
                self.session.named = NamedTables::default();
            }
            let mark = self.session.open_mut()?.rollback_point();
            match caught(self.insert_batch(insert, values, parameters, prepared.parameters.len(), &cancel)).await {
                Err(error) if !AFTER_WAIT.contains(&error.sqlstate.as_str()) => {
                    self.session.undo_to(mark).await.map(|()| None)
                }
                result => result,
            }
        })
    }

    /// `width` is the number of parameters of one execution.
    async fn insert_batch(
        &mut self,
        statement: &Arc<InsertStatement>,
        values: &ValuesList,
        parameters: &[ScalarValue],
        width: usize,
        cancel: &CancellationToken,
    ) -> Result<Option<Vec<usize>>, SqlError> {
        let locked = self.bind_and_lock(WriteSyntax::Insert(statement), &parameters[..width], cancel).await?;
        let LockedWrite { bound, snapshot, catalog, .. } = locked;
        let context = WriteContext::new(&catalog, &parameters[..width], cancel);
        let BoundOperation::Insert(insert) = bound.main else { return Ok(None) };
        let (mut writer, maker) = self.prepare_insert(&insert, Some(statement), &context, snapshot)?;
        if !writer.plan.joins_executions {
            return Ok(None);
        }

        let rows = self.rows_of_batch(&insert, &writer, &maker, values, parameters, width).await?;
        self.hold(&mut writer, rows).await?;
        let counts = counts_of(&writer, values);
        self.finish(writer).await?;
        Ok(Some(counts))
    }

    /// Checks the rows of a batch, and keeps them with those of the run.
    async fn add_batch(
        &mut self,
        run: &mut InsertRun,
        values: &ValuesList,
        given: &BatchValues,
        width: usize,
    ) -> Result<Vec<usize>, SqlError> {
        let rows = match given {
            BatchValues::Parameters(all) => {
                self.rows_of_batch(&run.first_bound, &run.writer, &run.maker, values, all, width).await?
            }
            BatchValues::Columns(columns) => run.maker.complete(columns, columns[0].len())?,
        };
        run.held_bytes += rows.get_array_memory_size();
        self.hold(&mut run.writer, rows).await?;
        run.writer.rows = 0;
        Ok(counts_of(&run.writer, values))
    }

    async fn rows_of_batch(
        &self,
        insert: &BoundInsert,
        writer: &TableWriter,
        maker: &RowMaker,
        values: &ValuesList,
        parameters: &[ScalarValue],
        width: usize,
    ) -> Result<RecordBatch, SqlError> {
        if maker.reads_directly(values) {
            let context = WriteContext::new(&writer.catalog, parameters, &writer.cancel);
            let all = values.repeated(parameters.len() / width, width);
            return self.rows_of_values(maker, &all, 0..all.rows, &ComputedCells::new(), &context);
        }
        let mut batches = Vec::new();
        for parameters in parameters.chunks(width) {
            let context = WriteContext::new(&writer.catalog, parameters, &writer.cancel);
            let groups = self.planning_in(&context).with_parameters(parameters).bind_cells(insert, values)?;
            let computed = self.compute_cells(&groups, &context).await?;
            batches.push(self.rows_of_values(maker, values, 0..values.rows, &computed, &context)?);
        }
        Ok(concat_batches(&writer.table.schema.arrow(), &batches)?)
    }
}

/// The number of rows that each execution of the writer's last batch has written.
fn counts_of(writer: &TableWriter, values: &ValuesList) -> Vec<usize> {
    writer.is_written.chunks(values.rows).map(|rows| rows.iter().filter(|is_written| **is_written).count()).collect()
}

impl AnalyzedStatement {
    pub fn is_batchable(&self) -> bool {
        batchable(self).is_some()
    }
}

/// An INSERT that reads no table and returns no rows, and whose executions differ only in their VALUES.
fn batchable(prepared: &AnalyzedStatement) -> Option<(&Arc<InsertStatement>, &ValuesList)> {
    let Statement::Insert(insert) = &prepared.statement else { return None };
    let values = insert.simple_values()?;
    let is_alike = insert.conflict.as_ref().is_none_or(|conflict| conflict.is_constant());
    (is_alike && insert.returning.is_none() && !prepared.parameters.is_empty()).then_some((insert, values))
}
