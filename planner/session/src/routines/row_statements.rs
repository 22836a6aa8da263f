//! Serves the statements of a routine that the interpreter has gathered: writes that run together, and the queries
//! that copy rows for look-ups (R78, R79).

use arrow::datatypes::SchemaRef;
use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::{ConflictKind, SqlError};
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::panics::caught;
use meridian_planner_binder::variables::StatementVariables;
use meridian_planner_catalog::statement_catalog::NamedTables;
use meridian_planner_plpgsql::executor::{JoinableWrite, JoinedExecutions};
use meridian_planner_syntax::statement::Statement;
use meridian_planner_write::executors::ends_wait;
use tracing::debug;

use crate::query::syntax_of;
use crate::session::Session;

/// Attempts of joined writes whose rows others change at the same time. Single executions then wait for each row.
const ATTEMPTS_MAX: usize = 3;

impl Session {
    pub(super) fn describe_joinable(
        &mut self,
        statement: &Statement,
        variables: &StatementVariables,
        schema: &SchemaRef,
    ) -> Option<JoinableWrite> {
        if self.is_reader() || self.is_read_only() || self.routine_state.level.node.is_some() {
            return None;
        }
        let (write, joined) = self.dml().describe_joined(statement.as_write()?, variables, schema)?;
        Some(JoinableWrite {
            write,
            key: joined.key,
            is_entangled: joined.is_entangled,
            draws_numbers: joined.draws_numbers,
        })
    }

    /// Returns false, with nothing written, if the executions must run one by one.
    pub(super) async fn write_joined(&mut self, executions: &JoinedExecutions<'_>) -> Result<bool, SqlError> {
        self.check_pending_ddl()?;
        if self.hides_chunks() {
            return Ok(false);
        }
        self.make_writes_visible().await?;

        for _ in 0..ATTEMPTS_MAX {
            let start = self.open_mut()?.rollback_point();
            let outer_attempt = std::mem::take(&mut self.attempt);
            let written = self.attempt_joined(executions).await;
            self.attempt = outer_attempt;

            let may_retry = match written {
                Ok(true) => return Ok(true),
                Ok(false) => false,
                Err(error) if ends_wait(&error) => return Err(error),
                Err(error) => {
                    debug!(%error, "joined writes of a routine were undone");
                    error.conflict == Some(ConflictKind::ChangedRows)
                }
            };
            self.roll_back_subtransaction(start).await?;
            if !may_retry {
                break;
            }
        }
        Ok(false)
    }

    async fn attempt_joined(&mut self, executions: &JoinedExecutions<'_>) -> Result<bool, SqlError> {
        let JoinedExecutions { statement, variables, values } = executions;
        debug!(count = values.num_rows(), "a routine runs joined writes");
        self.check_stays_in_scope(statement)?;
        if !self.keeps_snapshot() {
            self.named = NamedTables::default();
        }

        let syntax = syntax_of(statement)?;
        let cancel = self.routine_state.cancel();
        self.begin_attempt(true, &cancel);
        let written = caught(self.dml().write_all_executions(syntax, variables, values, &cancel)).await;
        self.end_statement(written).await
    }

    /// Starts queries that all read one snapshot.
    pub(super) async fn read_together(
        &mut self,
        queries: &[(Statement, Vec<ScalarValue>)],
    ) -> Result<Vec<StatementOutcome>, SqlError> {
        self.make_writes_visible().await?;
        let cancel = self.routine_state.cancel();
        let snapshot = self.statement_snapshot(&cancel).await?;
        let outer_snapshot = self.open_mut()?.pin(Some(snapshot));
        let outer_variables = self.routine_state.level.variables.take();

        let mut outcomes = Vec::with_capacity(queries.len());
        for (query, parameters) in queries {
            outcomes.push(self.run_statement(query, parameters, &cancel).await);
        }

        self.routine_state.level.variables = outer_variables;
        self.open_mut()?.pin(outer_snapshot);
        outcomes.into_iter().collect()
    }

    async fn make_writes_visible(&mut self) -> Result<(), SqlError> {
        self.dml().flush_inserts().await?;
        if let Some(writes) = self.open_writes() {
            writes.wait_for_answers().await?;
        }
        Ok(())
    }
}
