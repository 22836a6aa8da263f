//! The way of every statement that writes or locks rows: table locks, a snapshot, the binder, privileges, and then its
//! operations.

use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::Outcome;
use meridian_planner_binder::statement::{BoundOperation, BoundStatement};
use meridian_planner_catalog::origins::traced_columns;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::Planning;
use meridian_planner_logical::spool::StoredRows;
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_proto::SqlType;
use meridian_proto::role::Privileges;
use meridian_proto::sqlstate::INTERNAL_ERROR;
use tokio_util::sync::CancellationToken;

use super::write_context::WriteContext;
use crate::dispatch::{Described, or_texts};
use crate::query::{learn, learn_of};
use crate::session::Session;
use crate::statement_snapshot::StatementSnapshot;

impl Session {
    pub(crate) async fn write(
        &mut self,
        statement: &Statement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let syntax = syntax_of(statement)?;
        let (snapshot, catalog) = self.lock_targets(syntax, cancel).await?;
        let mut context = WriteContext::new(&catalog, parameters, cancel);
        let bound = self.bind_write(syntax, &context)?;
        context.cacheable = syntax.fingerprint().zip(bound.cacheable_query());
        if matches!(statement, Statement::Steps(_)) {
            return Box::pin(self.run_steps(&bound, &mut context, snapshot)).await;
        }
        if !bound.parts.is_empty() {
            Box::pin(self.run_parts(&bound, &mut context)).await?;
        }
        match (&bound.main, syntax) {
            (BoundOperation::Insert(insert), WriteSyntax::Insert(first)) => {
                Box::pin(self.insert(insert, Some(first), &context, snapshot)).await
            }
            (main, _) => self.run_operation(main, &context, snapshot).await,
        }
    }

    /// Locks all tables of a statement, and takes its snapshot.
    pub(crate) async fn lock_targets(
        &mut self,
        syntax: WriteSyntax<'_>,
        cancel: &CancellationToken,
    ) -> Result<(StatementSnapshot, StatementCatalog), SqlError> {
        match syntax {
            WriteSyntax::Insert(insert) => {
                self.check_may_write("INSERT")?;
                self.snapshot_to_write(&insert.target.name, cancel).await
            }
            WriteSyntax::Other(write) => {
                self.check_may_write(write.command)?;
                let targets: Vec<_> = write.tables.iter().map(|(name, mode)| (name, *mode)).collect();
                self.snapshot_with_locks(&targets, cancel).await
            }
        }
    }

    /// Binds a statement, and checks that its role may run all its operations.
    pub(crate) fn bind_write(
        &self,
        syntax: WriteSyntax<'_>,
        context: &WriteContext<'_>,
    ) -> Result<BoundStatement, SqlError> {
        let bound = bind(&self.planning_in(context).with_parameters(context.parameters), syntax);
        // The schema change that a write waits for may add the very column that it names. FOR UPDATE does not wait.
        if !bound.as_ref().is_ok_and(|bound| matches!(bound.main, BoundOperation::Lock(_)) && bound.parts.is_empty()) {
            self.check_unclaimed(&context.catalog.view)?;
        }
        let bound = bound?;
        for (table, privileges) in bound.operations().flat_map(BoundOperation::privileges) {
            if privileges.has(Privileges::INSERT) {
                context.catalog.check_takes_rows(table)?;
            }
            context.catalog.check_table(table, privileges)?;
        }
        Ok(bound)
    }

    pub(crate) async fn run_operation(
        &mut self,
        operation: &BoundOperation,
        context: &WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<Outcome, SqlError> {
        match operation {
            BoundOperation::Query(rows) => {
                let planned = Box::pin(self.plan_output(rows, context)).await?;
                let schema = planned.plan.schema();
                let rows = Box::pin(self.start_plan(planned.plan, None, context.cancel)).await?;
                Ok(Outcome::Rows { columns: planned.columns, schema, rows, tag: "SELECT" })
            }
            BoundOperation::Lock(lock) => Box::pin(self.select_locked(lock, context, snapshot)).await,
            BoundOperation::Insert(insert) => Box::pin(self.insert(insert, None, context, snapshot)).await,
            BoundOperation::Change(change) => Ok(Box::pin(self.run_change(change, context, snapshot)).await?.outcome),
            BoundOperation::Merge(merge) => Box::pin(self.merge(merge, context, snapshot)).await,
        }
    }

    pub(crate) fn describe_write(
        &self,
        catalog: &StatementCatalog,
        statement: &Statement,
        known: &[Option<SqlType>],
    ) -> Result<Described, SqlError> {
        let planning = self.planning(catalog).with_types(known);
        let bound = bind(&planning, syntax_of(statement)?)?;
        let mut known = known.to_vec();
        bound.cell_parameters.iter().for_each(|(index, sql_type)| learn(&mut known, index + 1, sql_type));
        learn_of(&planning, &mut known);
        let Some((rows, width)) = bound.main.result() else { return Ok((or_texts(known), None)) };
        let planned = planning.output(rows, &StoredRows::default())?;
        let mut columns = traced_columns(&planned.plan, planned.columns);
        columns.truncate(width);
        Ok((or_texts(known), Some(columns)))
    }
}

fn syntax_of(statement: &Statement) -> Result<WriteSyntax<'_>, SqlError> {
    statement.as_write().ok_or_else(|| SqlError::new(INTERNAL_ERROR, "the statement writes no rows"))
}

fn bind(planning: &Planning<'_>, syntax: WriteSyntax<'_>) -> Result<BoundStatement, SqlError> {
    match syntax {
        WriteSyntax::Insert(insert) => planning.bind_insert(insert),
        WriteSyntax::Other(write) => planning.bind_statement(&write.tree),
    }
}
