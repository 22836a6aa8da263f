//! Statements with several parts. The parts run one after the other at one snapshot, and see one another only through
//! their results, as in PostgreSQL.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::execution::memory_pool::MemoryReservation;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::row_streams::{cancellable, collect_rows, ready_within};
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::statement::{BoundOperation, BoundStatement};
use meridian_planner_logical::spool::{SpooledRows, in_memory};
use meridian_planner_physical::operators::StringLength;
use meridian_planner_physical::rules::cte_inputs::for_buffer;
use meridian_proto::TableId;

use super::executor::WriteExecutor;
use super::write_context::WriteContext;
use crate::parts::after_events::enqueue;
use crate::parts::replaced::ReplacedRows;
use crate::statement_snapshot::StatementSnapshot;

impl WriteExecutor<'_> {
    /// Runs a MERGE, or a statement with parts that write or lock rows. Each row is replaced at most once.
    pub(super) async fn run_steps(
        &mut self,
        statement: &BoundStatement,
        context: &mut WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<StatementOutcome, SqlError> {
        self.queue_foreign_keys();
        // A nested statement has its own snapshot, in which a row with the values of a replaced one is another row.
        let mut enclosing = self.host.require_transaction()?.replaced_mut().replace(ReplacedRows::default());
        let outcome = if statement.has_steps() {
            let pinned = self.host.require_transaction()?.pin(Some(snapshot));
            let outcome = self.run_scheduled(statement, context).await;
            self.host.require_transaction()?.pin(pinned);
            outcome
        } else {
            self.run_single(statement, None, context, snapshot).await
        };

        let replaced = self.host.require_transaction()?.replaced_mut();
        if let (Some(enclosing), Some(own), Ok(_)) = (&mut enclosing, replaced.take(), &outcome) {
            enclosing.absorb(own);
        }

        *replaced = enclosing;
        outcome
    }

    async fn run_scheduled(
        &mut self,
        statement: &BoundStatement,
        context: &mut WriteContext<'_>,
    ) -> Result<StatementOutcome, SqlError> {
        self.host.write_state_mut().has_changing_parts =
            statement.operations().any(|operation| operation.changed_table().is_some());
        // The main operation begins before it reads any part.
        self.begin_operation(&statement.main, context.catalog).await?;
        self.host.write_state_mut().triggers.iter_mut().for_each(|triggers| triggers.at_end.clear());
        let mut results = Vec::new();
        let mut postponed = HashMap::new();
        for index in statement.first_parts() {
            let earlier = std::mem::take(&mut self.host.write_state_mut().queue);
            results.push(self.run_part(statement, index, context).await?);
            let queue = &mut self.host.write_state_mut().queue;
            let events = std::mem::replace(queue, earlier);
            if statement.after_main.contains(&index) {
                postponed.insert(index, events);
            } else {
                enqueue(queue, events);
            }
        }

        let outcome = self.run_main(&statement.main, context).await?;
        self.host.observer_mut().note_main();
        for index in &statement.after_main {
            match postponed.remove(index) {
                Some(events) => enqueue(&mut self.host.write_state_mut().queue, events),
                None => results.push(self.run_part(statement, *index, context).await?),
            }
        }
        Ok(outcome)
    }

    /// Runs the parts of the query that fills a new table, which only read and lock. Returns their results' memory.
    pub(super) async fn run_parts_of_definition(
        &mut self,
        statement: &BoundStatement,
        context: &mut WriteContext<'_>,
        snapshot: &StatementSnapshot,
    ) -> Result<Vec<MemoryReservation>, SqlError> {
        let mut results = Vec::new();
        for index in statement.first_parts() {
            for used in statement.parts[index].operation.table_uses() {
                context.catalog.check_use(&used)?;
                let checker = self.start_checker(None, context.catalog, snapshot.command, context.cancel);
                let locked = checker.lock_related(used.table, false).await;
                self.return_writes(checker);
                locked?;
            }

            let pinned = self.host.require_transaction()?.pin(Some(snapshot.clone()));
            let result = self.run_part(statement, index, context).await;
            self.host.require_transaction()?.pin(pinned);
            results.extend(result?);
        }
        Ok(results)
    }

    /// Runs a stored part, and adds its rows to the context. Returns the memory of a write's or a lock's result.
    pub(super) async fn run_part(
        &mut self,
        statement: &BoundStatement,
        index: usize,
        context: &mut WriteContext<'_>,
    ) -> Result<Option<MemoryReservation>, SqlError> {
        let operation = &statement.parts[index].operation;
        if let BoundOperation::Query(cte) = operation {
            // Without a pinned snapshot, the main operation could not skip the rows that a function has changed.
            let is_exposed = !statement.has_steps() && !matches!(statement.main, BoundOperation::Insert(_));
            let changed = if is_exposed { statement.main.changed_table().map(|table| table.id) } else { None };
            let rows = self.spool_cte(cte, changed, context).await?;
            context.stored.parts.insert(index, rows);
            return Ok(None);
        }

        let snapshot = self.host.take_snapshot(context.cancel).await?;
        let outcome = self.run_operation(operation, None, context, snapshot).await?;
        let StatementOutcome::Rows { schema, rows, .. } = outcome else { return Ok(None) };
        let (rows, memory) = collect_rows(rows, &schema, self.memory_pool()).await?;
        context.stored.parts.insert(index, in_memory(&rows)?);
        Ok(Some(memory))
    }

    async fn run_main(
        &mut self,
        main: &BoundOperation,
        context: &WriteContext<'_>,
    ) -> Result<StatementOutcome, SqlError> {
        let snapshot = self.host.take_snapshot(context.cancel).await?;
        match self.run_operation(main, None, context, snapshot).await? {
            // The rows are read before the commit, so that their errors undo the parts.
            StatementOutcome::Rows { columns, schema, rows, tag } => {
                let (rows, memory) = collect_rows(rows, &schema, self.memory_pool()).await?;
                Ok(StatementOutcome::Rows { columns, schema, rows: ready_within(rows, memory), tag })
            }
            outcome => Ok(outcome),
        }
    }

    /// The functions of the CTE must leave the table `changed` alone.
    async fn spool_cte(
        &mut self,
        cte: &OutputQuery,
        changed: Option<TableId>,
        context: &WriteContext<'_>,
    ) -> Result<Arc<dyn TableProvider>, SqlError> {
        let plan = self.planning_in(context).for_spool(&cte.query, &context.stored)?;
        let plan = for_buffer(self.plan_physically(&plan, context.cancel).await?);
        let schema = plan.schema();
        let rows = self.host.run_plan(plan, changed, context.cancel).await?;
        let tasks = self.host.node().tasks_for(StringLength::None);
        Ok(Arc::new(cancellable(context.cancel, SpooledRows::store(rows, &schema, tasks)).await?))
    }
}
