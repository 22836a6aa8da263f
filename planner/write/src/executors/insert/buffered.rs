//! Fills and flushes a transaction's [`InsertBuffer`]. No buffered statement waits for a disk: the rows are sent when
//! the buffer is full or another statement follows, and COMMIT waits for all of them (R11).

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_binder::statement::{BoundInsert, ValuesList};
use meridian_proto::Rejection;
use meridian_proto::release::ClusterVersion;

use crate::executors::executor::WriteExecutor;
use crate::executors::write_context::WriteContext;
use crate::parts::insert_buffer::InsertBuffer;
use crate::parts::writer::TableWriter;
use crate::plan::RowGrouping;
use crate::properties::RowSource;
use crate::statement_snapshot::meta_deadline;

impl WriteExecutor<'_> {
    /// Gives the transaction a buffer, with the rows of its first statement.
    pub(super) async fn start_buffer(
        &mut self,
        mut buffer: Box<InsertBuffer>,
        rows: RecordBatch,
        context: &WriteContext<'_>,
    ) -> Result<StatementOutcome, SqlError> {
        let writer = &buffer.writer;
        if writer.catalog.view.cluster_version() >= ClusterVersion::THIRD {
            // R18: a schema change waits for the statement's table lock.
            let mut checker = self.start_checker(None, &writer.catalog, writer.snapshot.command, &writer.cancel);
            let created = checker.create_chunks(&writer.table, &rows).await;
            self.return_writes(checker);
            created?;
        } else {
            Box::pin(self.announce_rows(writer, &rows)).await?;
        }

        self.add_rows(&mut buffer, rows).await?;
        let outcome = self.take_outcome(&mut buffer.writer, &buffer.insert, context).await?;
        self.put_buffer(buffer)?;
        Ok(outcome)
    }

    /// Makes a schema change wait for rows that no data node has yet. Release 0.3.0 locks the table for only some.
    async fn announce_rows(&mut self, writer: &TableWriter, rows: &RecordBatch) -> Result<(), SqlError> {
        let table = &writer.table;
        let mut checker = self.start_checker(None, &writer.catalog, writer.snapshot.command, &writer.cancel);
        let announced = checker.announce(table, rows).await;
        self.return_writes(checker);
        announced?;

        // The lock may have waited for a schema change. Only this statement could still be repeated.
        let (.., view) = self.host.node().transactions().snapshot(meta_deadline()).await?;
        if view.stored_table(table.id).is_none_or(|now| now.schema.version != table.schema.version) {
            return Err(Rejection::Conflict(format!("table \"{}\" was changed", table.name)).into());
        }
        Ok(())
    }

    /// Sends the buffered rows, and waits until they are stored.
    pub fn flush_inserts(&mut self) -> BoxFuture<'_, Result<(), SqlError>> {
        Box::pin(async move {
            let Some(mut buffer) = self.take_buffer() else { return Ok(()) };
            buffer.complete_decoded()?;
            self.finish_writer(&mut buffer.writer).await.map(drop)
        })
    }

    /// Sends the buffered rows right before a commit that has nothing else to do. They may then commit in one phase.
    pub fn flush_inserts_to_commit(&mut self) -> BoxFuture<'_, Result<(), SqlError>> {
        Box::pin(async move {
            let Some(mut buffer) = self.take_buffer() else { return Ok(()) };
            buffer.complete_decoded()?;
            self.send_last(&mut buffer.writer).await
        })
    }

    /// Whether the plan of a matching statement with a binding of its own lets it join the buffer.
    pub fn may_join_buffer(&self, insert: &BoundInsert, context: &WriteContext<'_>) -> bool {
        let Some(buffer) = self.host.transaction().and_then(|open| open.inserts().buffer.as_deref()) else {
            return false;
        };
        let source = RowSource::for_insert(insert, true);
        let plan = self.plan_insert(insert, source, &buffer.maker, context, &self.state_in(context));

        // The buffer has checked only the privileges of its first statement.
        matches!(plan.grouping, RowGrouping::Buffered(_)) && insert.access.is_read == buffer.insert.access.is_read
    }

    /// Runs a matching statement by adding its rows to the buffer. `insert` may be bound from an earlier statement.
    pub fn add_to_buffer<'a>(
        &'a mut self,
        insert: &'a BoundInsert,
        values: &'a ValuesList,
        context: &'a WriteContext<'a>,
    ) -> BoxFuture<'a, Result<StatementOutcome, SqlError>> {
        Box::pin(async move {
            let mut buffer = self.take_buffer().expect("the statement has matched the buffer");
            self.make_room(&mut buffer).await?;
            buffer.writer.cancel = context.cancel.clone();

            let computed = self.compute_cells(insert.source.cells(), context).await?;
            let rows = self.rows_of_values(&buffer.maker, values, 0..values.rows, &computed, context)?;
            self.add_rows(&mut buffer, rows).await?;

            let outcome = self.take_outcome(&mut buffer.writer, insert, context).await?;
            self.put_buffer(buffer)?;
            Ok(outcome)
        })
    }

    /// Prepares the buffer for whole rows. An error here means that earlier rows are lost, unlike an error of the new
    /// rows.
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

    /// The caller must put the buffer back, unless it flushes the rows or fails its statement.
    pub(super) fn take_buffer(&mut self) -> Option<Box<InsertBuffer>> {
        self.host.transaction_mut()?.inserts_mut().buffer.take()
    }

    pub(super) fn put_buffer(&mut self, buffer: Box<InsertBuffer>) -> Result<(), SqlError> {
        let replaced = self.host.require_transaction()?.inserts_mut().buffer.replace(buffer);
        assert!(replaced.is_none(), "the rows of an insert buffer would be lost");
        Ok(())
    }
}
