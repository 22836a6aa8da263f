//! The steps of every bound statement that writes or locks rows: its operations, and then their AFTER events.

use futures::future::BoxFuture;
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::query_places::QueryVariant;
use meridian_planner_binder::statement::{BoundOperation, BoundStatement};
use tokio::time::Instant;

use super::executor::WriteExecutor;
use super::write_context::{PlannedRows, WriteContext};
use crate::parts::insert_buffer::InsertOrigin;
use crate::rules::skips_search;
use crate::statement_snapshot::StatementSnapshot;

impl WriteExecutor<'_> {
    /// Runs a statement that has its table locks and privileges. With an `origin`, an INSERT may be buffered.
    pub fn run_statement<'a>(
        &'a mut self,
        statement: &'a BoundStatement,
        origin: Option<&'a InsertOrigin>,
        mut context: WriteContext<'a>,
        snapshot: StatementSnapshot,
    ) -> BoxFuture<'a, Result<StatementOutcome, SqlError>> {
        if let Some(change) = &statement.locked_change
            && skips_search(&self.expect_state(&change.operation, &context))
        {
            return Box::pin(async move {
                let outcome = self.change_locked_rows(statement, change, &context, snapshot).await;
                self.run_after_events(outcome, context.catalog, context.cancel).await
            });
        }
        if statement.has_steps() || matches!(statement.main, BoundOperation::Merge(_)) {
            return self.run_in_steps(statement, context, snapshot);
        }

        Box::pin(async move {
            let outcome = self.run_single(statement, origin, &mut context, snapshot).await;
            self.run_after_events(outcome, context.catalog, context.cancel).await
        })
    }

    /// Like [`Self::run_statement`], in a transaction that notes each replaced row.
    pub fn run_in_steps<'a>(
        &'a mut self,
        statement: &'a BoundStatement,
        mut context: WriteContext<'a>,
        snapshot: StatementSnapshot,
    ) -> BoxFuture<'a, Result<StatementOutcome, SqlError>> {
        Box::pin(async move {
            let outcome = self.run_steps(statement, &mut context, snapshot).await;
            self.run_after_events(outcome, context.catalog, context.cancel).await
        })
    }

    /// Runs a statement whose parts only read.
    pub(super) async fn run_single(
        &mut self,
        statement: &BoundStatement,
        origin: Option<&InsertOrigin>,
        context: &mut WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<StatementOutcome, SqlError> {
        for index in statement.first_parts() {
            Box::pin(self.run_part(statement, index, context)).await?;
        }
        self.run_operation(&statement.main, origin, context, snapshot).await
    }

    pub(super) async fn run_operation(
        &mut self,
        operation: &BoundOperation,
        origin: Option<&InsertOrigin>,
        context: &WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<StatementOutcome, SqlError> {
        let started = if self.host.observer().is_measured() { Some(Instant::now()) } else { None };
        self.begin_operation(operation, context.catalog).await?;

        let outcome = match operation {
            BoundOperation::Query(rows) => Box::pin(self.select(rows, context)).await?,
            BoundOperation::Lock(lock) => Box::pin(self.select_locked(lock, context, snapshot)).await?,
            BoundOperation::Insert(insert) => Box::pin(self.insert(insert, origin, context, snapshot)).await?,
            BoundOperation::Change(change) if let Some(cursor) = &change.cursor => {
                let change = Box::pin(self.restrict_to_cursor(change, cursor, context)).await?;
                Box::pin(self.run_change(&change, context, snapshot)).await?
            }
            BoundOperation::Change(change) => Box::pin(self.run_change(change, context, snapshot)).await?,
            BoundOperation::Merge(merge) => Box::pin(self.merge(merge, context, snapshot)).await?,
        };
        self.end_operation();

        match started {
            Some(started) => self.host.measure_operation(operation, outcome, started).await,
            None => Ok(outcome),
        }
    }

    async fn select(&mut self, query: &OutputQuery, context: &WriteContext<'_>) -> Result<StatementOutcome, SqlError> {
        let PlannedRows { columns, plan } = self.plan_variant(query, QueryVariant::Whole, context).await?;
        let schema = plan.schema();

        let plan = self.host.observer_mut().note_query(plan)?;
        let rows = self.host.run_plan(plan, None, context.cancel).await?;
        Ok(StatementOutcome::Rows { columns, schema, rows, tag: RowCommand::Select })
    }
}
