//! Executions of a prepared INSERT that a protocol front end hands over without running each as a statement.
//!
//! The bytes of one execution go straight into the [`InsertBuffer`]. Executions that have arrived together are joined,
//! so that their keys share one request for locks and one lookup. If a row is rejected, nothing is done, and the caller
//! finds the place of the error with fewer executions.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::compute::concat_batches;
use datafusion::scalar::ScalarValue;
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::panics::caught;
use meridian_planner_binder::statement::BoundOperation;
use meridian_planner_catalog::statement_catalog::NamedTables;
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::insert::InsertStatement;
use meridian_planner_syntax::statements::insert_values::ValuesList;
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_proto::sqlstate::{DEADLOCK_DETECTED, LOCK_NOT_AVAILABLE, QUERY_CANCELED, UNIQUE_VIOLATION};
use tokio_util::sync::CancellationToken;

use super::values::ComputedCells;
use crate::dml::executor::WriteExecutor;
use crate::dml::write_context::{LockedWrite, WriteContext};
use crate::session::AnalyzedStatement;
use crate::write::bound_rows::{BadParameter, BatchValues, RawParameters};
use crate::write::insert_buffer::{ByteIntake, InsertBuffer};

/// Errors that end a wait: a deadlock, `lock_timeout`, a cancel request. Another attempt would wait again.
const AFTER_WAIT: [&str; 3] = [DEADLOCK_DETECTED, LOCK_NOT_AVAILABLE, QUERY_CANCELED];

/// One execution of a prepared statement.
pub struct RawExecution<'a> {
    /// The statement's name; empty for the unnamed one.
    pub name: &'a str,
    pub unnamed: Option<&'a AnalyzedStatement>,
    pub parameters: RawParameters<'a>,
}

/// Executions of one INSERT that reads no table and returns no rows. They differ only in their VALUES.
struct JoinedExecutions<'a> {
    statement: &'a Arc<InsertStatement>,
    values: &'a ValuesList,
    /// Number of the parameters of one execution.
    parameter_count: usize,
}

impl WriteExecutor<'_> {
    /// How the buffer would take the bytes of an execution; `None` if that is not worth a try.
    pub fn byte_intake(&self) -> Option<ByteIntake> {
        self.buffer()?.byte_intake()
    }

    /// Adds the row of an execution, for [`ByteIntake::AtOnce`]. Returns false if it needs the general path.
    pub fn buffer_bytes(&mut self, execution: &RawExecution<'_>) -> Result<bool, BadParameter> {
        debug_assert_eq!(self.byte_intake(), Some(ByteIntake::AtOnce));
        match self.expect_bytes(execution) {
            Some(buffer) => buffer.push_bytes(&execution.parameters),
            None => Ok(false),
        }
    }

    /// Like [`Self::buffer_bytes`], for [`ByteIntake::AfterKeyCheck`]. The general path reports a violated key.
    pub fn buffer_keyed_bytes<'a>(
        &'a mut self,
        execution: &'a RawExecution<'a>,
        cancel: CancellationToken,
    ) -> BoxFuture<'a, Result<Result<bool, BadParameter>, SqlError>> {
        Box::pin(async move {
            let keys = self.expect_bytes(execution).and_then(|buffer| buffer.decode_keys(&execution.parameters));
            let Some(keys) = keys else { return Ok(Ok(false)) };
            let Some(mut buffer) = self.take_buffer() else { return Ok(Ok(false)) };

            // The writer notes the keys, so the row must then join even if the catalog has changed meanwhile.
            buffer.writer.cancel = cancel;
            let checked = caught(self.check_against_others(&mut buffer.writer, keys)).await;
            let pushed = checked.map(|_| buffer.push_bytes(&execution.parameters));
            self.put_buffer(buffer)?;

            match pushed {
                Err(error) if error.sqlstate == UNIQUE_VIOLATION => Ok(Ok(false)),
                pushed => pushed,
            }
        })
    }

    /// The buffer, ready for the bytes of an execution; `None` if its statement does not belong there.
    fn expect_bytes(&mut self, execution: &RawExecution<'_>) -> Option<&mut InsertBuffer> {
        let prepared = match execution.name {
            "" => execution.unnamed?,
            name => &self.session.prepared.get(name)?.0,
        };
        let Statement::Insert(statement) = &prepared.statement else { return None };

        let view = self.session.gateway.cluster.catalog.current();
        let buffer = self.session.transaction.as_mut()?.inserts_mut().buffer.as_deref_mut()?;
        buffer.expect_bytes(statement, &prepared.parameters, &execution.parameters, &view).then_some(buffer)
    }

    /// Whether [`Self::execute_batch`] is worth a try.
    pub fn joins_executions(&self) -> bool {
        self.session.transaction.as_ref().is_some_and(|open| open.inserts().joins_executions && !open.has_failed())
    }

    /// The given columns of these executions, if they can join the buffer straight from their parameters.
    pub fn decode_executions(
        &self,
        prepared: &AnalyzedStatement,
        executions: &[RawParameters<'_>],
    ) -> Option<Vec<ArrayRef>> {
        let Statement::Insert(statement) = &prepared.statement else { return None };
        let view = self.session.gateway.cluster.catalog.current();
        self.buffer()?.decode_executions(statement, &prepared.parameters, executions, &view)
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
            let Some(joined) = JoinedExecutions::try_new(prepared) else { return Ok(None) };
            if self.session.hides_chunks() {
                return Ok(None);
            }

            let view = self.session.gateway.cluster.catalog.current();
            if self.buffer().is_some_and(|buffer| buffer.takes_executions(joined.statement, &view)) {
                return self.join_buffer(&joined, given, cancel).await;
            }

            // Columns were decoded for a buffer that no longer takes them.
            let BatchValues::Parameters(parameters) = given else { return Ok(None) };
            self.flush_inserts().await?;
            if !self.session.keeps_snapshot() {
                self.session.named = NamedTables::default();
            }

            let start = self.session.open_mut()?.rollback_point();
            match caught(self.write_joined(&joined, parameters, &cancel)).await {
                Err(error) if !ends_wait(&error) => self.session.undo_to(start).await.map(|()| None),
                counts => counts,
            }
        })
    }

    /// Adds executions to the transaction's buffer, which their rejection leaves as it was.
    async fn join_buffer(
        &mut self,
        joined: &JoinedExecutions<'_>,
        given: &BatchValues,
        cancel: CancellationToken,
    ) -> Result<Option<Vec<usize>>, SqlError> {
        let Some(mut buffer) = self.take_buffer() else { return Ok(None) };
        self.make_room(&mut buffer).await?;
        buffer.writer.cancel = cancel;

        let added = async {
            let rows = match given {
                BatchValues::Parameters(parameters) => self.complete_executions(&buffer, joined, parameters).await?,
                BatchValues::Columns(columns) => buffer.maker.complete(columns, columns[0].len())?,
            };
            self.add_executions(&mut buffer, joined, rows).await
        };
        let counts = caught(added).await;
        self.put_buffer(buffer)?;

        match counts {
            Err(error) if !ends_wait(&error) => Ok(None),
            counts => counts.map(Some),
        }
    }

    /// Writes executions as one statement, through a buffer that is flushed at once. The caller must undo a failure.
    async fn write_joined(
        &mut self,
        joined: &JoinedExecutions<'_>,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Option<Vec<usize>>, SqlError> {
        let first = &parameters[..joined.parameter_count];
        let locked = self.bind_and_lock(WriteSyntax::Insert(joined.statement), first, cancel).await?;
        let LockedWrite { bound, snapshot, catalog, .. } = locked;
        let BoundOperation::Insert(insert) = bound.main else { return Ok(None) };

        let context = WriteContext::new(&catalog, first, cancel);
        let (writer, maker) = self.prepare_insert(&insert, Some(joined.statement), &context, snapshot)?;
        if !writer.plan.joins_executions {
            return Ok(None);
        }

        let mut buffer = InsertBuffer::new(joined.statement, &insert, writer, maker, self.session.format());
        let rows = self.complete_executions(&buffer, joined, parameters).await?;
        let counts = self.add_executions(&mut buffer, joined, rows).await?;
        self.finish_writer(&mut buffer.writer).await?;
        Ok(Some(counts))
    }

    /// Returns the number of rows that each execution has written.
    async fn add_executions(
        &mut self,
        buffer: &mut InsertBuffer,
        joined: &JoinedExecutions<'_>,
        rows: RecordBatch,
    ) -> Result<Vec<usize>, SqlError> {
        let is_written = self.add_rows(buffer, rows).await?;
        // The buffer's next statement counts only its own rows.
        buffer.writer.row_count = 0;

        let count = |rows: &[bool]| rows.iter().filter(|is_written| **is_written).count();
        Ok(is_written.chunks(joined.values.rows).map(count).collect())
    }

    /// The whole rows of all executions.
    async fn complete_executions(
        &self,
        buffer: &InsertBuffer,
        joined: &JoinedExecutions<'_>,
        parameters: &[ScalarValue],
    ) -> Result<RecordBatch, SqlError> {
        let InsertBuffer { insert, maker, writer, .. } = buffer;
        let JoinedExecutions { values, parameter_count, .. } = *joined;
        if maker.reads_directly(values) {
            let context = WriteContext::new(&writer.catalog, parameters, &writer.cancel);
            let all = values.repeated(parameters.len() / parameter_count, parameter_count);
            return self.rows_of_values(maker, &all, 0..all.rows, &ComputedCells::new(), &context);
        }

        let mut batches = Vec::new();
        for parameters in parameters.chunks(parameter_count) {
            let context = WriteContext::new(&writer.catalog, parameters, &writer.cancel);
            let groups = self.planning_in(&context).with_parameters(parameters).bind_cells(insert, values)?;
            let computed = self.compute_cells(&groups, &context).await?;
            batches.push(self.rows_of_values(maker, values, 0..values.rows, &computed, &context)?);
        }
        Ok(concat_batches(&writer.table.schema.arrow(), &batches)?)
    }
}

impl<'a> JoinedExecutions<'a> {
    fn try_new(prepared: &'a AnalyzedStatement) -> Option<Self> {
        let Statement::Insert(statement) = &prepared.statement else { return None };
        let values = statement.simple_values()?;
        let parameter_count = prepared.parameters.len();

        let is_alike = statement.conflict.as_ref().is_none_or(|conflict| conflict.is_constant());
        if !is_alike || statement.returning.is_some() || parameter_count == 0 {
            return None;
        }
        Some(Self { statement, values, parameter_count })
    }
}

impl AnalyzedStatement {
    /// Whether the statement's form allows [`WriteExecutor::execute_batch`]. Its plan may still decline.
    pub fn is_batchable(&self) -> bool {
        JoinedExecutions::try_new(self).is_some()
    }
}

fn ends_wait(error: &SqlError) -> bool {
    AFTER_WAIT.contains(&error.sqlstate.as_str())
}
