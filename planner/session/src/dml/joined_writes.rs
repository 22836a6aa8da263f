//! Binds a routine's write of one row for all values of its variables, and runs its executions as one statement.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::row_statements::BoundRowWrite;
use meridian_planner_binder::variables::StatementVariables;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_planner_write::executors::{JoinedWrite, WriteContext};
use tokio_util::sync::CancellationToken;

use super::executor::DmlExecutor;
use super::generic_binding::WriteBinding;
use super::write_statement::LockedWrite;
use crate::session::Session;

impl DmlExecutor<'_> {
    /// `None` if the executions of a statement cannot be joined. `schema` has the types of its variables.
    pub(crate) fn describe_joined(
        &mut self,
        syntax: WriteSyntax<'_>,
        variables: &StatementVariables,
        schema: &SchemaRef,
    ) -> Option<(BoundRowWrite, JoinedWrite)> {
        let catalog = self.session.current_catalog();
        let bound = self.session.planning(&catalog).with_variables(Some(variables.clone())).bind_write(syntax).ok()?;
        let write = BoundRowWrite::of(&bound, variables.count)?;

        let cancel = CancellationToken::new();
        let context = WriteContext::new(&catalog, &[], &cancel);
        let joined = self.session.write_executor().compile_joined(&bound.main, &write, schema, &context)?;
        Some((write, joined))
    }

    /// Runs a statement once for each row of `values`. Returns false, with nothing written, if DDL has ruled that out
    /// since [`Self::describe_joined`]. The caller must undo a failure.
    pub(crate) async fn write_all_executions(
        &mut self,
        syntax: WriteSyntax<'_>,
        variables: &StatementVariables,
        values: &RecordBatch,
        cancel: &CancellationToken,
    ) -> Result<bool, SqlError> {
        let bind = |session: &Session, catalog: &StatementCatalog| {
            let planning = session.planning(catalog).with_variables(Some(variables.clone()));
            (planning.bind_write(syntax).map(WriteBinding::from), Arc::clone(planning.environment()))
        };
        let LockedWrite { bound, snapshot, catalog, environment, .. } = self.lock_bound(&bind, cancel).await?;
        let Some(write) = BoundRowWrite::of(&bound, variables.count) else { return Ok(false) };

        let mut context = WriteContext::new(&catalog, &[], cancel);
        context.environment = environment.into();
        let mut executor = self.session.write_executor();
        let Some(joined) = executor.compile_joined(&bound.main, &write, values.schema_ref(), &context) else {
            return Ok(false);
        };
        executor.run_joined(&bound.main, &write, joined, values, &context, snapshot).await?;
        Ok(true)
    }
}
