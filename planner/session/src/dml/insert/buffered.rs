//! Fills and flushes a transaction's [`InsertBuffer`]. No buffered statement waits for a disk: the rows are sent when
//! the buffer is full or another statement follows, and COMMIT waits for all of them (R11).

use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_binder::statement::BoundOperation;
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::insert::InsertStatement;
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_planner_write::plan::Batching;
use meridian_proto::Rejection;
use tokio_util::sync::CancellationToken;

use super::source_of;
use crate::dml::executor::WriteExecutor;
use crate::dml::write_context::WriteContext;
use crate::statement_snapshot::meta_deadline;
use crate::write::insert_buffer::InsertBuffer;

impl WriteExecutor<'_> {
    /// Gives the transaction a buffer, with the rows of its first statement.
    pub(super) async fn start_buffer(
        &mut self,
        mut buffer: Box<InsertBuffer>,
        rows: RecordBatch,
        context: &WriteContext<'_>,
    ) -> Result<StatementOutcome, SqlError> {
        let writer = &buffer.writer;
        let table = &writer.table;

        // A schema change must wait for these rows, although no data node has them yet.
        let mut checker = self.checker(None, &writer.catalog, writer.snapshot.command, &writer.cancel);
        let announced = checker.announce(table, &rows).await;
        self.return_writes(checker);
        announced?;

        // The lock may have waited for a schema change. Only this statement could still be repeated.
        let (.., view) = self.session.gateway.transactions.snapshot(meta_deadline()).await?;
        if view.stored_table(table.id).is_none_or(|now| now.schema.version != table.schema.version) {
            return Err(Rejection::Conflict(format!("table \"{}\" was changed", table.name)).into());
        }

        self.add_rows(&mut buffer, rows).await?;
        let outcome = self.take_outcome(&mut buffer.writer, &buffer.insert, context).await?;
        self.put_buffer(buffer)?;
        Ok(outcome)
    }

    /// Runs a statement by adding its rows to the buffer, if it belongs there. Before any other statement the buffer is
    /// flushed, so that the statement sees the rows.
    pub(crate) async fn buffer_or_flush(
        &mut self,
        statement: &Statement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Option<StatementOutcome>, SqlError> {
        let Some(open) = &mut self.session.transaction else { return Ok(None) };
        match statement {
            Statement::Commit { .. } | Statement::Rollback { .. } | Statement::Execute(_) => return Ok(None),
            Statement::Insert(insert) => {
                if let Some(mut buffer) = self.take_buffer() {
                    let outcome = Box::pin(self.add_statement(&mut buffer, insert, parameters, cancel)).await?;
                    self.put_buffer(buffer)?;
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

        if self.buffer().is_some() {
            Box::pin(self.flush_inserts()).await?;
        }
        Ok(None)
    }

    /// Sends the buffered rows, and waits until they are stored.
    pub(crate) async fn flush_inserts(&mut self) -> Result<(), SqlError> {
        let Some(mut buffer) = self.take_buffer() else { return Ok(()) };
        buffer.complete_decoded()?;
        self.finish_writer(&mut buffer.writer).await.map(drop)
    }

    /// Sends the buffered rows right before a commit that has nothing else to do. They may then commit in one phase.
    pub(crate) async fn flush_inserts_to_commit(&mut self) -> Result<(), SqlError> {
        let Some(mut buffer) = self.take_buffer() else { return Ok(()) };
        buffer.complete_decoded()?;
        self.send_last(&mut buffer.writer).await
    }

    /// Stores the buffered changes before a statement that may alter or seal a chunk, which would then reject them.
    pub(crate) async fn flush_changes(&mut self) -> Result<(), SqlError> {
        let writes = self.session.transaction.as_mut().and_then(|open| open.writes_mut().as_mut());
        if let Some(writes) = writes.filter(|writes| writes.has_buffered_changes()) {
            writes.wait_durable().await?;
        }
        Ok(())
    }

    /// `None` if the statement needs a snapshot of its own.
    async fn add_statement(
        &mut self,
        buffer: &mut InsertBuffer,
        statement: &Arc<InsertStatement>,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Option<StatementOutcome>, SqlError> {
        let Some(values) = buffer.match_statement(statement, &self.session.gateway.cluster.catalog.current()) else {
            return Ok(None);
        };

        let catalog = Arc::clone(&buffer.catalog);
        let binding;
        let mut context = WriteContext::new(&catalog, parameters, cancel);
        let mut insert = Arc::clone(&buffer.insert);
        if !buffer.shares_binding(statement, values) {
            let environment = self.environment_in(&context);
            binding = self.session.bind_cached(WriteSyntax::Insert(statement), parameters, &catalog, &environment)?;
            context.generic = binding.generic.as_deref();
            let BoundOperation::Insert(bound) = &binding.bound.main else { return Ok(None) };

            let source = source_of(bound, Some(statement));
            let plan = self.plan_insert(bound, source, &buffer.maker, &context, &self.state_in(&context));
            // The buffer has checked only the privileges of its first statement.
            if !matches!(plan.batching, Batching::Buffered(_)) || bound.access.is_read != insert.access.is_read {
                return Ok(None);
            }
            insert = Arc::clone(bound);
        }

        self.make_room(buffer).await?;
        buffer.writer.cancel = cancel.clone();
        let computed = self.compute_cells(insert.source.cells(), &context).await?;
        let rows = self.rows_of_values(&buffer.maker, values, 0..values.rows, &computed, &context)?;
        self.add_rows(buffer, rows).await?;
        self.take_outcome(&mut buffer.writer, &insert, &context).await.map(Some)
    }

    /// Prepares the buffer for whole rows. Unlike an error of those rows, an error here has lost earlier ones.
    pub(super) async fn make_room(&mut self, buffer: &mut InsertBuffer) -> Result<(), SqlError> {
        buffer.complete_decoded()?;
        if buffer.is_full() {
            Box::pin(self.send_checked(&mut buffer.writer)).await?;
            buffer.note_sent();
        }
        Ok(())
    }

    /// Returns the flags of [`Self::check_and_buffer`].
    pub(super) async fn add_rows(
        &mut self,
        buffer: &mut InsertBuffer,
        rows: RecordBatch,
    ) -> Result<Vec<bool>, SqlError> {
        buffer.note_added(&rows);
        self.check_and_buffer(&mut buffer.writer, rows).await
    }

    pub(super) fn buffer(&self) -> Option<&InsertBuffer> {
        self.session.transaction.as_ref()?.inserts().buffer.as_deref()
    }

    /// The caller must put the buffer back, unless it flushes the rows or fails its statement.
    pub(super) fn take_buffer(&mut self) -> Option<Box<InsertBuffer>> {
        self.session.transaction.as_mut()?.inserts_mut().buffer.take()
    }

    pub(super) fn put_buffer(&mut self, buffer: Box<InsertBuffer>) -> Result<(), SqlError> {
        let replaced = self.session.open_mut()?.inserts_mut().buffer.replace(buffer);
        assert!(replaced.is_none(), "the rows of an insert buffer would be lost");
        Ok(())
    }
}
