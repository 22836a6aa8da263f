//! Statements with several parts. The parts run one after the other at one snapshot, and see one another only through
//! their results, as in PostgreSQL.

use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::execution::memory_pool::MemoryReservation;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::Outcome;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::statement::{BoundOperation, BoundStatement};
use meridian_planner_logical::spool::{SpooledRows, in_memory};
use meridian_planner_physical::operators::Texts;
use meridian_planner_physical::rules::cte_inputs::for_buffer;
use meridian_proto::TableId;

use super::write_context::WriteContext;
use crate::session::Session;
use crate::statement_snapshot::StatementSnapshot;
use crate::stream::{cancellable, collect, ready_within};

impl Session {
    /// Runs a statement with parts that write or lock rows.
    pub(super) async fn run_steps(
        &mut self,
        statement: &BoundStatement,
        context: &mut WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<Outcome, SqlError> {
        self.open_mut()?.pin(Some(snapshot));
        let mut scope = self.begin_parts()?;
        let outcome = async {
            let _results = self.run_parts(statement, context).await?;
            if comes_first_in_postgresql(statement) {
                self.check_before_actions(&mut scope)?;
            }
            self.run_main(&statement.main, context).await
        };
        let outcome = outcome.await;
        self.open_mut()?.pin(None);
        self.end_parts(scope, outcome, context.cancel).await
    }

    /// Runs the stored parts, and adds their rows to the context. Returns the memory of writes' and locks' results.
    pub(crate) async fn run_parts(
        &mut self,
        statement: &BoundStatement,
        context: &mut WriteContext<'_>,
    ) -> Result<Vec<MemoryReservation>, SqlError> {
        let mut reservations = Vec::new();
        // Without a record of replaced rows, the main operation could not skip those that a function has changed.
        let is_exposed = self.code.parts().is_none() && !matches!(statement.main, BoundOperation::Insert(_));
        let changed = statement.main.changed_table().filter(|_| is_exposed).map(|table| table.id);
        for (index, part) in statement.parts.iter().enumerate().filter(|(_, part)| part.is_stored) {
            let rows = if let BoundOperation::Query(cte) = &part.operation {
                self.spool_cte(cte, changed, context).await?
            } else {
                let snapshot = self.statement_snapshot(context.cancel).await?;
                let outcome = self.run_operation(&part.operation, context, snapshot).await?;
                let Outcome::Rows { schema, rows, .. } = outcome else { continue };
                let (rows, memory) = collect(rows, &schema, &self.gateway).await?;
                reservations.push(memory);
                in_memory(&rows)?
            };
            context.stored.parts.insert(index, rows);
        }
        Ok(reservations)
    }

    async fn run_main(&mut self, main: &BoundOperation, context: &WriteContext<'_>) -> Result<Outcome, SqlError> {
        let snapshot = self.statement_snapshot(context.cancel).await?;
        match self.run_operation(main, context, snapshot).await? {
            // The rows are read before the commit, so that their errors undo the parts.
            Outcome::Rows { columns, schema, rows, tag } => {
                let (rows, memory) = collect(rows, &schema, &self.gateway).await?;
                Ok(Outcome::Rows { columns, schema, rows: ready_within(rows, memory), tag })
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
        let plan = for_buffer(self.physical(&plan, context.cancel).await?);
        let schema = plan.schema();
        let rows = self.start_plan(plan, changed, context.cancel).await?;
        let tasks = self.gateway.tasks_for(Texts::None);
        Ok(Arc::new(cancellable(context.cancel, SpooledRows::store(rows, &schema, tasks)).await?))
    }
}

/// Whether PostgreSQL checks the main operation's references before any action of a foreign key. It runs the writes
/// that nothing reads last, and their actions with them.
fn comes_first_in_postgresql(statement: &BoundStatement) -> bool {
    let has_one_action = match &statement.main {
        BoundOperation::Insert(insert) => insert.update().is_none(),
        other => matches!(other, BoundOperation::Change(_)),
    };
    has_one_action && !statement.parts.iter().any(|part| part.feeds_main && part.operation.changed_table().is_some())
}
