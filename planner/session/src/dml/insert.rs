//! INSERT: writes rows of VALUES or of a query, within the open transaction or one of the statement's own.

mod values;
mod single_rows;
pub(crate) mod run;
pub(crate) mod batch;

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use datafusion::scalar::ScalarValue;
use futures::TryStreamExt;
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_binder::statement::{BoundInsert, BoundOperation, BoundSource};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::statement::QueryStatement;
use meridian_planner_syntax::statements::insert::InsertStatement;
use meridian_proto::object::TriggerEvent;

use super::executor::WriteExecutor;
use super::returning::with_update_field;
use super::routine_host::RoutineHost;
use super::write_context::WriteContext;
use crate::statement_snapshot::StatementSnapshot;
use crate::stream::check;
use crate::write::rows::RowMaker;
use crate::write::table_keys::{keys_of, referring, refers_to_itself};
use crate::write::upsert::CompiledUpsert;
use crate::write::writer::TableWriter;

/// Number of rows of a VALUES list that are sent in one batch.
const BATCH_ROWS: usize = 65_536;

impl WriteExecutor<'_> {
    /// `statement` is the INSERT's syntax, if it stands alone and so may begin a run.
    pub(super) async fn insert(
        &mut self,
        insert: &Arc<BoundInsert>,
        statement: Option<&Arc<InsertStatement>>,
        context: &WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<StatementOutcome, SqlError> {
        let mut writer = self.writer_for(insert, context, snapshot)?;
        if needs_all_rows(insert, context.catalog) {
            self.queue_foreign_keys();
        }
        match &insert.source {
            BoundSource::Query(_) => Box::pin(self.insert_query(&mut writer, insert, context)).await?,
            BoundSource::Values(values, groups) => {
                let maker = self.maker_for(&writer, &insert.given, context)?;
                if values.rows > 1 && self.reads_earlier_rows(insert, &maker, context)
                    || self.has_acting_clause(insert, &maker, context)
                {
                    Box::pin(self.insert_values_singly(&mut writer, maker, values, insert, context)).await?;
                    return self.finish_insert(&mut writer, insert, context).await;
                }
                let computed = self.compute_cells_with_writes(groups, context).await?;
                if let Some(statement) = statement
                    && !self.is_firing()
                    && self.has_fast_paths()
                    && self.may_begin_run(statement, context.parameters)
                    && maker.may_share(insert)
                {
                    let batch = self.rows_of_values(&maker, values, 0..values.rows, &computed, context)?;
                    return Box::pin(self.begin_run(statement, insert, writer, maker, batch, context)).await;
                }
                for start in (0..values.rows).step_by(BATCH_ROWS) {
                    check(context.cancel)?;
                    let rows = start..values.rows.min(start + BATCH_ROWS);
                    let batch = self.rows_of_values(&maker, values, rows, &computed, context)?;
                    self.send(&mut writer, batch).await?;
                }
            }
        }
        self.finish_insert(&mut writer, insert, context).await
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
            return Ok(StatementOutcome::counted(RowCommand::Insert, self.finish_in_place(writer).await?));
        }
        let outcome = self.inserted(writer, insert, context).await?;
        check(context.cancel)?;
        // Not cancelled from here on, since the outcome would be unknown.
        self.finish_in_place(writer).await?;
        self.with_row_results(outcome)
    }

    pub(super) fn writer_for(
        &mut self,
        insert: &BoundInsert,
        context: &WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<TableWriter, SqlError> {
        let upsert =
            insert.conflict.as_ref().map(|conflict| CompiledUpsert::new(conflict, &insert.table, self, context));
        let mut writer =
            TableWriter::new(Arc::clone(&insert.table), snapshot, upsert.transpose()?, context.catalog, context.cancel);
        if let Some(open) = &mut self.session.transaction {
            open.inserts_mut().was_guarded = writer.is_guarded();
        }
        writer.policies = self.policies_in(&insert.policies, &insert.table, context)?.new_rows;
        writer.returned = (insert.returning.is_some() || !insert.checks.is_empty()).then(Vec::new);
        writer.evaluates_returned = !insert.checks.is_empty()
            || insert.returning.as_ref().is_some_and(|returning| returning.positions.is_none());
        writer.returns_xmax = insert.returning.as_ref().is_some_and(|returning| returning.reads_xmax);
        Ok(writer)
    }

    fn maker_for(
        &self,
        writer: &TableWriter,
        given: &[usize],
        context: &WriteContext<'_>,
    ) -> Result<RowMaker, SqlError> {
        if let Some(cached) = context.generic.and_then(|generic| generic.maker(&self.environment_in(context))) {
            return Ok(cached.under(&writer.policies));
        }
        let maker = RowMaker::new(Arc::clone(&writer.table), given.to_vec(), &self.planning_in(context))?;
        Ok(self.for_triggers(maker.under(&writer.policies), TriggerEvent::Insert))
    }

    /// The answer for the rows that the writer has taken since the last one.
    pub(super) async fn inserted(
        &self,
        writer: &mut TableWriter,
        insert: &BoundInsert,
        context: &WriteContext<'_>,
    ) -> Result<StatementOutcome, SqlError> {
        let count = std::mem::take(&mut writer.rows);
        match (self.take_written(writer, insert, context).await?, &insert.returning) {
            (Some(rows), Some(returning)) => {
                Box::pin(self.returned(returning, &rows, RowCommand::Insert, context)).await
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
        let Some(written) = &mut writer.returned else { return Ok(None) };
        let schema = context.schema_of(&writer.table);
        let schema = if writer.returns_xmax { with_update_field(&schema) } else { schema };
        let rows = concat_batches(&schema, &std::mem::take(written))?;
        self.check_views(&insert.checks, &insert.table, &rows, context).await?;
        Ok(Some(rows))
    }

    /// Inserts the rows of a source that is a query.
    pub(super) async fn insert_query(
        &mut self,
        writer: &mut TableWriter,
        insert: &BoundInsert,
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        let Some(rows) = insert.source.query() else { return Ok(()) };
        let maker = self.maker_for(writer, &insert.given, context)?;
        if self.reads_earlier_rows(insert, &maker, context) || self.has_acting_clause(insert, &maker, context) {
            return Box::pin(self.insert_query_singly(writer, maker, rows, insert, context)).await;
        }
        let plan = self.plan_source(rows, context).await?;
        let plan = self.session.observed_plans.note(plan)?;
        let mut rows = self.session.run_plan(plan, None, context.cancel).await?;
        while let Some(batch) = rows.try_next().await? {
            self.send_buffered(writer, maker.complete(batch.columns(), batch.num_rows())?).await?;
            if insert.returning.is_none() {
                self.take_written(writer, insert, context).await?;
            }
        }
        self.flush_buffered(writer).await
    }

    /// Inserts the rows of the query that defines a table.
    pub(crate) async fn fill_table(
        &mut self,
        writer: &mut TableWriter,
        query: &QueryStatement,
        parameters: &[ScalarValue],
    ) -> Result<(), SqlError> {
        let bind = |catalog: &StatementCatalog| {
            self.session.planning(catalog).with_parameters(parameters).bind_table_rows(&writer.table, &*query.tree()?)
        };
        let mut catalog = writer.catalog.clone();
        let mut bound = bind(&catalog)?;
        if bound.has_steps() {
            // Rows must be read at the snapshot at which they are locked. The new table shadows no name there either.
            let StatementCatalog { view, source, .. } = self.session.statement_catalog(&writer.snapshot);
            catalog = StatementCatalog { view, source, ..catalog };
            Arc::make_mut(&mut catalog.overlay).dropped.push(writer.table.id);
            bound = bind(&catalog)?;
        }
        let cancel = writer.cancel.clone();
        let mut context = WriteContext::new(&catalog, parameters, &cancel);
        let _results = Box::pin(self.run_parts_of_definition(&bound, &mut context, &writer.snapshot)).await?;
        let BoundOperation::Insert(insert) = &bound.main else { return Ok(()) };
        if !bound.has_steps() {
            return self.insert_query(writer, insert, &context).await;
        }
        // A correlated subquery locks its rows at the pinned snapshot.
        let pinned = self.session.open_mut()?.pin(Some(writer.snapshot.clone()));
        let result = self.insert_query(writer, insert, &context).await;
        self.session.open_mut()?.pin(pinned);
        result
    }
}

/// Whether a later batch of rows, or the update by a later row, could change what a foreign key finds.
fn needs_all_rows(insert: &BoundInsert, catalog: &StatementCatalog) -> bool {
    let table = &insert.table;
    let Some(update) = insert.update() else {
        let is_one_batch = matches!(&insert.source, BoundSource::Values(values, _) if values.rows <= BATCH_ROWS);
        return !is_one_batch && refers_to_itself(table);
    };
    let is_in_key =
        |position: &usize| keys_of(table).any(|(key, _)| key.columns.contains(&table.schema.columns[*position].id));
    refers_to_itself(table) || update.assigned.iter().any(is_in_key) && !referring(catalog, table.id).is_empty()
}
