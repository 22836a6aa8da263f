//! Writes the executions of a prepared INSERT without running each as a statement.
//!
//! Executions that have arrived together are joined, so that their keys share one request for locks and one lookup.
//! If a row is rejected, nothing is done, and the caller finds the place of the error with fewer executions.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use datafusion::scalar::ScalarValue;
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::panics::caught;
use meridian_planner_binder::statement::{BoundInsert, ValuesList};
use meridian_proto::sqlstate::{DEADLOCK_DETECTED, LOCK_NOT_AVAILABLE, QUERY_CANCELED, UNIQUE_VIOLATION};
use tokio_util::sync::CancellationToken;

use super::values::ComputedCells;
use crate::executors::executor::WriteExecutor;
use crate::executors::write_context::WriteContext;
use crate::parts::bound_rows::{BadParameter, BatchValues, RawParameters};
use crate::parts::insert_buffer::{InsertBuffer, InsertOrigin};
use crate::statement_snapshot::StatementSnapshot;

/// Errors that end a wait: a deadlock, `lock_timeout`, a cancel request. Another attempt would wait again.
const AFTER_WAIT: [&str; 3] = [DEADLOCK_DETECTED, LOCK_NOT_AVAILABLE, QUERY_CANCELED];

/// The VALUES of an INSERT that reads no table and returns no rows. Its executions differ only in their parameters.
#[derive(Clone, Copy)]
pub struct JoinedValues<'a> {
    pub values: &'a ValuesList,
    /// Number of the parameters of one execution.
    pub parameter_count: usize,
}

impl<'h> WriteExecutor<'h> {
    /// Adds the row that the buffer expects, once its `keys` are locked and free. Returns false if the row needs the
    /// general path, which also reports a violated key.
    pub fn push_keyed_bytes(
        mut self,
        keys: RecordBatch,
        parameters: &'h RawParameters<'h>,
        cancel: CancellationToken,
    ) -> BoxFuture<'h, Result<Result<bool, BadParameter>, SqlError>> {
        Box::pin(async move {
            let Some(mut buffer) = self.take_buffer() else { return Ok(Ok(false)) };

            // The writer notes the keys, so the row must then join even if the catalog has changed meanwhile.
            buffer.writer.cancel = cancel;
            let checked = caught(self.check_against_others(&mut buffer.writer, keys)).await;
            let pushed = checked.map(|_| buffer.push_bytes(parameters));
            self.put_buffer(buffer)?;

            match pushed {
                Err(error) if error.sqlstate == UNIQUE_VIOLATION => Ok(Ok(false)),
                pushed => pushed,
            }
        })
    }

    /// Adds executions to the transaction's buffer. Returns the number of rows that each has written; `None` after a
    /// rejection, which leaves the buffer as it was.
    pub fn join_buffer<'a>(
        &'a mut self,
        joined: JoinedValues<'a>,
        given: &'a BatchValues,
        cancel: CancellationToken,
    ) -> BoxFuture<'a, Result<Option<Vec<usize>>, SqlError>> {
        Box::pin(async move {
            let Some(mut buffer) = self.take_buffer() else { return Ok(None) };
            self.make_room(&mut buffer).await?;
            buffer.writer.cancel = cancel;

            let added = async {
                let rows = match given {
                    BatchValues::Parameters(parameters) => {
                        self.complete_executions(&buffer, joined, parameters).await?
                    }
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
        })
    }

    /// Writes executions as one statement, through a buffer that is flushed at once; `None` if the plan declines.
    /// `insert` and `context` are those of the first execution. The caller must undo a failure.
    pub fn write_joined<'a>(
        &'a mut self,
        insert: &'a Arc<BoundInsert>,
        origin: &'a InsertOrigin,
        joined: JoinedValues<'a>,
        parameters: &'a [ScalarValue],
        context: &'a WriteContext<'a>,
        snapshot: StatementSnapshot,
    ) -> BoxFuture<'a, Result<Option<Vec<usize>>, SqlError>> {
        Box::pin(async move {
            let (writer, maker) = self.prepare_insert(insert, Some(origin), context, snapshot)?;
            if !writer.plan.joins_executions {
                return Ok(None);
            }

            let mut buffer = InsertBuffer::new(origin, insert, writer, maker, self.host.format());
            let rows = self.complete_executions(&buffer, joined, parameters).await?;
            let counts = self.add_executions(&mut buffer, joined, rows).await?;
            self.finish_writer(&mut buffer.writer).await?;
            Ok(Some(counts))
        })
    }

    /// Returns the number of rows that each execution has written.
    async fn add_executions(
        &mut self,
        buffer: &mut InsertBuffer,
        joined: JoinedValues<'_>,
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
        joined: JoinedValues<'_>,
        parameters: &[ScalarValue],
    ) -> Result<RecordBatch, SqlError> {
        let InsertBuffer { insert, maker, writer, .. } = buffer;
        let JoinedValues { values, parameter_count } = joined;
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

/// Whether an error has ended a wait, so that fewer executions would fare no better.
#[must_use]
pub fn ends_wait(error: &SqlError) -> bool {
    AFTER_WAIT.contains(&error.sqlstate.as_str())
}
