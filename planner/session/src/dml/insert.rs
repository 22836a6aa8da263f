//! INSERT: writes rows of VALUES or of a query, within the open transaction or one of the statement's own.

use std::sync::Arc;

use arrow::compute::concat_batches;
use datafusion::scalar::ScalarValue;
use futures::TryStreamExt;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::Outcome;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::statement::{BoundInsert, BoundSource};
use meridian_planner_syntax::statements::insert::Insert;
use meridian_proto::object::TriggerEvent;
use sqlparser::ast;

use super::constraint_checker::Upsert;
use super::rows::RowMaker;
use super::table_writer::TableWriter;
use super::write_context::WriteContext;
use crate::routines::Write;
use crate::session::Session;
use crate::statement_snapshot::StatementSnapshot;
use crate::stream::check;

/// Number of rows of a VALUES list that are sent in one batch.
const BATCH_ROWS: usize = 65_536;

impl Session {
    /// `statement` is the INSERT's syntax, if it stands alone and so may begin a run.
    pub(super) async fn insert(
        &mut self,
        insert: &Arc<BoundInsert>,
        statement: Option<&Arc<Insert>>,
        context: &WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<Outcome, SqlError> {
        let mut writer = self.writer_for(insert, context, snapshot)?;
        self.begin_write(context.catalog, &insert.table, Write::Insert(insert)).await?;
        match &insert.source {
            BoundSource::Query(rows) => Box::pin(self.insert_query(&mut writer, rows, &insert.given, context)).await?,
            BoundSource::Values(values, groups) => {
                let maker = self.maker_for(&writer, &insert.given, context)?;
                let loan = if groups.iter().any(|group| group.row.calls_routine()) { self.lend(None) } else { None };
                let computed = self.compute_cells(groups, context).await;
                self.take_back(loan).await;
                let computed = computed?;
                if let Some(statement) = statement
                    && !self.code.is_firing()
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
        let outcome = self.inserted(&mut writer, insert, context).await?;
        check(context.cancel)?;
        // Not cancelled from here on, since the outcome would be unknown.
        self.finish(writer).await?;
        Ok(outcome)
    }

    pub(super) fn writer_for(
        &mut self,
        insert: &BoundInsert,
        context: &WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<TableWriter, SqlError> {
        let upsert = insert.conflict.as_ref().map(|conflict| Upsert::new(conflict, &insert.table, self, context));
        let mut writer =
            TableWriter::new(Arc::clone(&insert.table), snapshot, upsert.transpose()?, context.catalog, context.cancel);
        if let Some(open) = &mut self.transaction {
            open.inserts_mut().was_guarded = writer.is_guarded();
        }
        writer.returned = insert.returning.is_some().then(Vec::new);
        Ok(writer)
    }

    fn maker_for(
        &self,
        writer: &TableWriter,
        given: &[usize],
        context: &WriteContext<'_>,
    ) -> Result<RowMaker, SqlError> {
        let maker = RowMaker::new(Arc::clone(&writer.table), given.to_vec(), &self.planning_in(context))?;
        Ok(self.for_triggers(maker, TriggerEvent::Insert))
    }

    /// The answer for the rows that the writer has taken since the last one.
    pub(super) async fn inserted(
        &self,
        writer: &mut TableWriter,
        insert: &BoundInsert,
        context: &WriteContext<'_>,
    ) -> Result<Outcome, SqlError> {
        let rows = std::mem::take(&mut writer.rows);
        let (Some(returning), Some(written)) = (&insert.returning, &mut writer.returned) else {
            return Ok(Outcome::Done { tag: format!("INSERT 0 {rows}") });
        };
        let rows = concat_batches(&writer.table.schema.arrow(), &std::mem::take(written))?;
        Box::pin(self.returned(returning, &rows, "INSERT 0", context)).await
    }

    /// Inserts the rows of a query, whose columns have the positions `given` in the table.
    pub(super) async fn insert_query(
        &mut self,
        writer: &mut TableWriter,
        rows: &OutputQuery,
        given: &[usize],
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        let plan = self.plan_source(rows, context).await?;
        let maker = self.maker_for(writer, given, context)?;
        let plan = self.watched.note(plan)?;
        let mut rows = self.start_plan(plan, None, context.cancel).await?;
        while let Some(batch) = rows.try_next().await? {
            self.send_buffered(writer, maker.complete(batch.columns(), batch.num_rows())?).await?;
        }
        self.flush_buffered(writer).await
    }

    /// Inserts the rows of the query that defines a table.
    pub(crate) async fn fill_table(
        &mut self,
        writer: &mut TableWriter,
        query: &ast::Query,
        parameters: &[ScalarValue],
    ) -> Result<(), SqlError> {
        let catalog = writer.catalog.clone();
        let cancel = writer.cancel.clone();
        let context = WriteContext::new(&catalog, parameters, &cancel);
        let rows = self.planning_in(&context).with_parameters(parameters).bind_table_rows(&writer.table, query)?;
        self.insert_query(writer, &rows, &Vec::from_iter(0..rows.uses.len()), &context).await
    }
}
