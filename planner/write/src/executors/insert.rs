//! INSERT: writes rows of VALUES or of a query, within the open transaction or one of the statement's own.

mod values;
mod single_rows;
mod buffered;
mod executions;
mod on_data_nodes;

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::row_streams::check;
use meridian_planner_binder::statement::{BoundInsert, BoundOperation, BoundSource, BoundStatement};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_proto::object::TriggerEvent;

use super::executor::WriteExecutor;
use super::returning::with_update_field;
use super::table_writer::WaitingRows;
use super::write_context::WriteContext;
use crate::parts::insert_buffer::{InsertBuffer, InsertOrigin};
use crate::parts::policies::PolicyChecks;
use crate::parts::rows::RowMaker;
use crate::parts::upsert::CompiledUpsert;
use crate::parts::writer::{TableWriter, WrittenRows};
use crate::plan::{CommitMode, ForeignKeyCheck, RowGrouping, RowOrder, WritePlan};
use crate::properties::RowSource;
use crate::rules::VALUES_BATCH_ROWS;
use crate::state::TransactionState;
use crate::statement_snapshot::StatementSnapshot;

pub use self::executions::{JoinedValues, ends_wait};

impl WriteExecutor<'_> {
    /// `origin` is `None` for an INSERT within another statement.
    pub(super) async fn insert(
        &mut self,
        insert: &Arc<BoundInsert>,
        origin: Option<&InsertOrigin>,
        context: &WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<StatementOutcome, SqlError> {
        let (mut writer, mut maker) = self.prepare_insert(insert, origin, context, snapshot)?;
        if writer.plan.commit != CommitMode::Blind {
            self.host.stop_blind_write()?;
        }
        self.note_insert(&writer.plan, origin);

        if matches!(writer.plan.foreign_keys, ForeignKeyCheck::AtEnd(_)) && !self.host.write_state().queues_foreign_keys
        {
            self.queue_foreign_keys();
            // That may have opened a transaction, whose time the defaults must share with the rows.
            maker = self.maker_for(insert, &writer.checks.policies, context)?;
        }

        let BoundSource::Values(values, groups) = &insert.source else {
            Box::pin(self.insert_query(&mut writer, maker, insert, context)).await?;
            return self.finish_insert(&mut writer, insert, context).await;
        };
        if let RowOrder::Singly(steps) = writer.plan.row_order {
            Box::pin(self.insert_values_singly(&mut writer, maker, steps, values, insert, context)).await?;
            return self.finish_insert(&mut writer, insert, context).await;
        }

        let computed = self.compute_cells_with_writes(groups, context).await?;
        if let (RowGrouping::Buffered(_), Some(origin)) = (writer.plan.grouping, origin) {
            let batch = self.rows_of_values(&maker, values, 0..values.rows, &computed, context)?;
            let buffer = Box::new(InsertBuffer::new(origin, insert, writer, maker, self.host.format()));
            return Box::pin(self.start_buffer(buffer, batch, context)).await;
        }

        writer.has_one_batch = values.rows <= VALUES_BATCH_ROWS;
        for start in (0..values.rows).step_by(VALUES_BATCH_ROWS) {
            check(context.cancel)?;
            let rows = start..values.rows.min(start + VALUES_BATCH_ROWS);
            let batch = self.rows_of_values(&maker, values, rows, &computed, context)?;
            self.write_batch(&mut writer, batch).await?;
        }
        self.finish_insert(&mut writer, insert, context).await
    }

    /// Compiles the clauses of an INSERT, and plans it.
    fn prepare_insert(
        &self,
        insert: &BoundInsert,
        origin: Option<&InsertOrigin>,
        context: &WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<(TableWriter, RowMaker), SqlError> {
        let table = &insert.table;
        let upsert = insert.conflict.as_ref().map(|conflict| CompiledUpsert::new(conflict, table, self, context));
        let upsert = upsert.transpose()?;
        let policies = self.policies_in(&insert.policies, table, context)?.new_rows;
        let maker = self.maker_for(insert, &policies, context)?;

        let plan = self.plan_insert(insert, source_of(insert, origin), &maker, context, &self.state_in(context));
        let mut writer = TableWriter::new(Arc::clone(table), plan, snapshot, context.catalog, context.cancel);
        writer.checks.policies = policies;
        writer.checks.upsert = upsert;

        if insert.returning.is_some() || !insert.checks.is_empty() {
            let has_update_flags = insert.returning.as_ref().is_some_and(|returning| returning.reads_xmax);
            writer.results = Some(WrittenRows { batches: Vec::new(), has_update_flags });
        }
        Ok((writer, maker))
    }

    /// Plans an INSERT for EXPLAIN, without running it.
    pub fn explain_insert(
        &self,
        insert: &BoundInsert,
        origin: Option<&InsertOrigin>,
        context: &WriteContext<'_>,
        state: &TransactionState,
    ) -> Result<WritePlan, SqlError> {
        let maker = self.maker_for(insert, &PolicyChecks::default(), context)?;
        Ok(self.plan_insert(insert, source_of(insert, origin), &maker, context, state))
    }

    /// Tells EXPLAIN ANALYZE and the transaction's next statement of an INSERT.
    fn note_insert(&mut self, plan: &WritePlan, origin: Option<&InsertOrigin>) {
        self.host.observer_mut().note_write(*plan);

        // The INSERT of a trigger must not take that of its own statement for an earlier one.
        let may_lead_batch = origin.is_some() && !self.is_firing();
        if let Some(open) = self.host.transaction_mut() {
            open.inserts_mut().has_inserted |= may_lead_batch;
            open.inserts_mut().joins_executions = plan.joins_executions;
        }
    }

    async fn finish_insert(
        &mut self,
        writer: &mut TableWriter,
        insert: &BoundInsert,
        context: &WriteContext<'_>,
    ) -> Result<StatementOutcome, SqlError> {
        if insert.returning.is_none() {
            self.take_written(writer, insert, context).await?;
            check(context.cancel)?;

            // The last write may find conflicts, which change the count.
            return Ok(StatementOutcome::counted(RowCommand::Insert, self.finish_writer(writer).await?));
        }

        let outcome = self.take_outcome(writer, insert, context).await?;
        check(context.cancel)?;

        // Not cancelled from here on, since the outcome would be unknown.
        self.finish_writer(writer).await?;
        self.with_row_results(outcome)
    }

    fn maker_for(
        &self,
        insert: &BoundInsert,
        policies: &PolicyChecks,
        context: &WriteContext<'_>,
    ) -> Result<RowMaker, SqlError> {
        if let Some(cached) = context.generic.and_then(|generic| generic.maker(&self.environment_in(context))) {
            return Ok(cached.under(policies));
        }
        let maker = RowMaker::new(Arc::clone(&insert.table), insert.given.clone(), &self.planning_in(context))?;
        Ok(self.for_triggers(maker.under(policies), TriggerEvent::Insert))
    }

    /// The answer for the rows that the writer has taken since the last one.
    async fn take_outcome(
        &self,
        writer: &mut TableWriter,
        insert: &BoundInsert,
        context: &WriteContext<'_>,
    ) -> Result<StatementOutcome, SqlError> {
        let count = std::mem::take(&mut writer.row_count);
        match (self.take_written(writer, insert, context).await?, &insert.returning) {
            (Some(rows), Some(returning)) => {
                Box::pin(self.evaluate_returning(returning, &rows, RowCommand::Insert, context)).await
            }
            _ => Ok(StatementOutcome::counted(RowCommand::Insert, count)),
        }
    }

    /// The rows that the writer has collected, which must satisfy the check options.
    async fn take_written(
        &self,
        writer: &mut TableWriter,
        insert: &BoundInsert,
        context: &WriteContext<'_>,
    ) -> Result<Option<RecordBatch>, SqlError> {
        let Some(written) = &mut writer.results else { return Ok(None) };
        let schema = context.schema_of(&writer.table);
        let schema = if written.has_update_flags { with_update_field(&schema) } else { schema };
        let rows = concat_batches(&schema, &std::mem::take(&mut written.batches))?;
        self.check_views(&insert.checks, &insert.table, &rows, context).await?;
        Ok(Some(rows))
    }

    /// Runs the INSERT of a MERGE. Returns the number of rows.
    pub(super) async fn insert_unmatched(
        &mut self,
        insert: &BoundInsert,
        context: &WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<u64, SqlError> {
        let (mut writer, maker) = self.prepare_insert(insert, None, context, snapshot)?;
        self.insert_query(&mut writer, maker, insert, context).await?;
        self.finish_writer(&mut writer).await
    }

    /// Inserts the rows of a source that is a query.
    async fn insert_query(
        &mut self,
        writer: &mut TableWriter,
        maker: RowMaker,
        insert: &BoundInsert,
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        let Some(rows) = insert.source.query() else { return Ok(()) };
        if let RowOrder::Singly(steps) = writer.plan.row_order {
            return Box::pin(self.insert_query_singly(writer, maker, steps, rows, insert, context)).await;
        }

        let plan = self.plan_source(rows, context).await?;
        let with_sink = self.plan_with_sink(&plan, insert, writer.plan, self.is_firing(), context).await?;
        let has_sink = with_sink.is_some();

        let plan = self.host.observer_mut().note_query(with_sink.unwrap_or(plan))?;
        let mut rows = self.host.run_plan(plan, None, context.cancel).await?;
        if has_sink {
            return Box::pin(self.insert_portions(writer, maker, rows)).await;
        }

        let mut waiting = WaitingRows::default();
        while let Some(batch) = rows.try_next().await? {
            let whole = maker.complete(batch.columns(), batch.num_rows())?;
            self.write_query_rows(writer, &mut waiting, whole).await?;
            if insert.returning.is_none() {
                self.take_written(writer, insert, context).await?;
            }
        }
        self.flush_waiting(writer, waiting).await
    }

    /// Inserts the rows of the query that defines a table. Returns their number. The checks use `catalog`, since that
    /// of the query may hide the table.
    pub fn fill_table<'a>(
        &'a mut self,
        statement: &'a BoundStatement,
        mut context: WriteContext<'a>,
        catalog: &'a StatementCatalog,
        snapshot: StatementSnapshot,
    ) -> BoxFuture<'a, Result<u64, SqlError>> {
        Box::pin(async move {
            let _results = Box::pin(self.run_parts_of_definition(statement, &mut context, &snapshot)).await?;
            let BoundOperation::Insert(insert) = &statement.main else { return Ok(0) };
            let (mut writer, maker) = self.prepare_insert(insert, None, &context, snapshot)?;
            writer.catalog = catalog.clone();

            if statement.has_steps() {
                // A correlated subquery locks its rows at the pinned snapshot.
                let pinned = self.host.require_transaction()?.pin(Some(writer.snapshot.clone()));
                let inserted = self.insert_query(&mut writer, maker, insert, &context).await;
                self.host.require_transaction()?.pin(pinned);
                inserted?;
            } else {
                self.insert_query(&mut writer, maker, insert, &context).await?;
            }
            self.finish_writer(&mut writer).await
        })
    }
}

fn source_of(insert: &BoundInsert, origin: Option<&InsertOrigin>) -> RowSource {
    RowSource::for_insert(insert, origin.is_some_and(|origin| origin.has_plain_values))
}
