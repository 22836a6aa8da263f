//! Hands out the rows of a write one at a time. A volatile function that reads the written table sees the statement's
//! earlier rows in PostgreSQL, so its call for a row waits until the earlier rows are stored.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use datafusion::execution::memory_pool::MemoryReservation;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::row_streams::{check, collect_rows};
use meridian_planner_binder::late_values::LateValues;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::spool::in_memory;
use meridian_proto::TableId;

use super::executor::WriteExecutor;
use super::write_context::WriteContext;
use crate::statement_snapshot::StatementSnapshot;

pub(super) struct RowFeed {
    /// All rows, without their late values.
    pub rows: RecordBatch,
    next: usize,
    /// Number of the query's own columns.
    width: usize,
    late: Option<LateValues>,
    /// The table that the functions must leave alone.
    changed: Option<TableId>,
    _memory: MemoryReservation,
}

impl RowFeed {
    pub fn is_done(&self) -> bool {
        self.next == self.rows.num_rows()
    }
}

impl WriteContext<'_> {
    /// The context for expressions that are compiled again, with [`WriteExecutor::catalog_with_own_rows`].
    pub(super) fn with_catalog<'a>(&'a self, catalog: &'a StatementCatalog) -> WriteContext<'a> {
        WriteContext {
            environment: self.environment.clone(),
            ..WriteContext::new(catalog, self.parameters, self.cancel)
        }
    }
}

impl WriteExecutor<'_> {
    /// Lets the statement's routines see each row that is sent. Foreign keys still wait for the last one.
    pub(super) fn begin_single_rows(&mut self) {
        self.host.open_shared_transaction();
        self.queue_foreign_keys();
    }

    /// The functions of a compiled expression read one snapshot, so each row needs a catalog with the earlier rows.
    pub(super) fn catalog_with_own_rows(
        &mut self,
        snapshot: &mut StatementSnapshot,
        catalog: &StatementCatalog,
    ) -> StatementCatalog {
        self.renew_command(snapshot);
        // The last row may have got a new chunk.
        let view = self.host.node().cluster().catalog.current();
        let snapshot =
            StatementSnapshot { unseen: snapshot.command, version: view.version(), view, ..snapshot.clone() };
        let StatementCatalog { view, source, .. } = self.host.statement_catalog(&snapshot);
        let catalog = StatementCatalog { view, source, ..catalog.clone() };

        // The checks that follow BEFORE triggers are compiled with the triggers' catalog.
        if let Some(triggers) = &mut self.host.write_state_mut().triggers {
            triggers.catalog = catalog.clone();
        }
        catalog
    }

    pub(super) async fn start_feed(
        &mut self,
        query: &OutputQuery,
        changed: Option<TableId>,
        context: &WriteContext<'_>,
    ) -> Result<RowFeed, SqlError> {
        self.start_split_feed(query, query.split_late_values(), changed, context).await
    }

    pub(super) async fn start_split_feed(
        &mut self,
        query: &OutputQuery,
        late: Option<LateValues>,
        changed: Option<TableId>,
        context: &WriteContext<'_>,
    ) -> Result<RowFeed, SqlError> {
        self.begin_single_rows();
        let plan = Box::pin(self.plan_source(late.as_ref().map_or(query, |late| &late.source), context)).await?;
        let schema = plan.schema();
        let plan = self.host.observer_mut().note_query(plan)?;
        let rows = self.host.run_plan(plan, changed, context.cancel).await?;
        let (rows, _memory) = collect_rows(rows, &schema, self.memory_pool()).await?;
        Ok(RowFeed { rows, next: 0, width: query.uses.len(), late, changed, _memory })
    }

    /// The next row of a feed that is not done; `None` if its condition excludes it.
    pub(super) async fn next_row(
        &mut self,
        feed: &mut RowFeed,
        context: &WriteContext<'_>,
    ) -> Result<Option<RecordBatch>, SqlError> {
        check(context.cancel)?;
        assert!(!feed.is_done(), "the feed has no further row");
        let row = feed.rows.slice(feed.next, 1);
        feed.next += 1;
        let Some(late) = &feed.late else { return Ok(Some(row)) };
        let input = row.project(&(feed.width..row.num_columns()).collect::<Vec<_>>())?;
        let values = self.evaluate_now(&late.values, &input, feed.changed, context).await?;
        if values.num_rows() == 0 {
            return Ok(None);
        }

        let mut fields = row.schema_ref().fields()[..feed.width].to_vec();
        let mut columns = row.columns()[..feed.width].to_vec();
        for (index, position) in late.positions.iter().enumerate() {
            fields[*position] = Arc::clone(&values.schema_ref().fields()[index]);
            columns[*position] = Arc::clone(values.column(index));
        }
        Ok(Some(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?))
    }

    /// Runs a query over given rows. Its volatile functions see all that the statement has stored so far.
    pub(super) async fn evaluate_now(
        &mut self,
        query: &OutputQuery,
        input: &RecordBatch,
        changed: Option<TableId>,
        context: &WriteContext<'_>,
    ) -> Result<RecordBatch, SqlError> {
        let plan = Box::pin(self.plan_output(query, &context.with_input(in_memory(input)?))).await?.plan;
        let schema = plan.schema();
        let rows = self.host.run_plan(plan, changed, context.cancel).await?;
        Ok(collect_rows(rows, &schema, self.memory_pool()).await?.0)
    }
}
