//! Hands out the rows of a write one at a time. A volatile function that reads the written table sees the statement's
//! earlier rows in PostgreSQL, so its call for a row waits until those are stored.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use datafusion::execution::memory_pool::MemoryReservation;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::late_values::LateValues;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_logical::spool::in_memory;
use meridian_proto::TableId;
use meridian_proto::catalog::Table;

use super::executor::WriteExecutor;
use super::routine_host::{RoutineHost, RowCode};
use super::write_context::WriteContext;
use crate::stream::{check, collect};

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

impl WriteExecutor<'_> {
    /// Whether the select list calls a volatile function that reads a table.
    pub(super) fn values_read(&self, rows: &OutputQuery, table: &Table, context: &WriteContext<'_>) -> bool {
        let reads = |name: &String| self.session.reads_table(RowCode::Routine(name), table, context.catalog);
        rows.volatile_routines().iter().any(reads)
    }

    /// Lets the statement's code see each row that is sent. Foreign keys still wait for the last one.
    pub(super) fn begin_single_rows(&mut self) {
        self.session.open_shared_transaction();
        self.queue_foreign_keys();
    }

    pub(super) async fn start_feed(
        &mut self,
        query: &OutputQuery,
        changed: Option<TableId>,
        context: &WriteContext<'_>,
    ) -> Result<RowFeed, SqlError> {
        self.begin_single_rows();
        let late = query.split_late_values();
        let plan = Box::pin(self.plan_source(late.as_ref().map_or(query, |late| &late.source), context)).await?;
        let schema = plan.schema();
        let plan = self.session.watched.note(plan)?;
        let rows = self.session.run_plan(plan, changed, context.cancel).await?;
        let (rows, _memory) = collect(rows, &schema, &self.session.gateway).await?;
        Ok(RowFeed { rows, next: 0, width: query.uses.len(), late, changed, _memory })
    }

    /// The next row of a feed that is not done.
    pub(super) async fn next_row(
        &mut self,
        feed: &mut RowFeed,
        context: &WriteContext<'_>,
    ) -> Result<RecordBatch, SqlError> {
        check(context.cancel)?;
        let row = feed.rows.slice(feed.next, 1);
        feed.next += 1;
        let Some(late) = &feed.late else { return Ok(row) };
        let input = in_memory(&row.project(&(feed.width..row.num_columns()).collect::<Vec<_>>())?)?;
        let plan = Box::pin(self.plan_output(&late.values, &context.with_input(input))).await?.plan;
        let schema = plan.schema();
        let values = self.session.run_plan(plan, feed.changed, context.cancel).await?;
        let (values, _) = collect(values, &schema, &self.session.gateway).await?;
        let mut fields = row.schema_ref().fields()[..feed.width].to_vec();
        let mut columns = row.columns()[..feed.width].to_vec();
        for (index, position) in late.positions.iter().enumerate() {
            fields[*position] = Arc::clone(&values.schema_ref().fields()[index]);
            columns[*position] = Arc::clone(values.column(index));
        }
        Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?)
    }
}
