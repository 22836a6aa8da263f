//! Executions of a prepared INSERT that a protocol front end hands over without running each as a statement.
//!
//! The bytes of one execution go straight into the [`InsertBuffer`]. Executions that have arrived together are joined,
//! so that their keys share one request for locks and one lookup. If a row is rejected, nothing is done, and the caller
//! finds the place of the error with fewer executions.

use std::sync::Arc;

use arrow::array::ArrayRef;
use datafusion::scalar::ScalarValue;
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::panics::caught;
use meridian_planner_binder::statement::BoundOperation;
use meridian_planner_catalog::statement_catalog::NamedTables;
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::insert::InsertStatement;
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_planner_write::executors::{JoinedValues, WriteContext, ends_wait};
use meridian_planner_write::parts::bound_rows::{BadParameter, BatchValues, RawParameters};
use meridian_planner_write::parts::insert_buffer::{ByteIntake, InsertBuffer};
use tokio_util::sync::CancellationToken;

use super::buffered_inserts::{match_executions, match_statement};
use super::executor::DmlExecutor;
use super::write_statement::{LockedWrite, origin_of};
use crate::session::AnalyzedStatement;

/// One execution of a prepared statement.
pub struct RawExecution<'a> {
    /// The statement's name; empty for the unnamed one.
    pub name: &'a str,
    pub unnamed: Option<&'a AnalyzedStatement>,
    pub parameters: RawParameters<'a>,
}

/// Executions of one INSERT that reads no table and returns no rows. They differ only in their VALUES.
struct JoinedExecutions<'a> {
    statement: &'a Arc<InsertStatement>,
    values: JoinedValues<'a>,
}

impl DmlExecutor<'_> {
    /// How the buffer would take the bytes of an execution; `None` if that is not worth a try.
    pub fn byte_intake(&self) -> Option<ByteIntake> {
        self.buffer()?.byte_intake()
    }

    /// Adds the row of an execution, for [`ByteIntake::AtOnce`]. Returns false if it needs the general path.
    pub fn buffer_bytes(&mut self, execution: &RawExecution<'_>) -> Result<bool, BadParameter> {
        debug_assert_eq!(self.byte_intake(), Some(ByteIntake::AtOnce));
        match self.expect_bytes(execution) {
            Some(buffer) => buffer.push_bytes(&execution.parameters),
            None => Ok(false),
        }
    }

    /// Like [`Self::buffer_bytes`], for [`ByteIntake::AfterKeyCheck`]. The general path reports a violated key.
    pub fn buffer_keyed_bytes<'a>(
        &'a mut self,
        execution: &'a RawExecution<'a>,
        cancel: CancellationToken,
    ) -> BoxFuture<'a, Result<Result<bool, BadParameter>, SqlError>> {
        let keys = self.expect_bytes(execution).and_then(|buffer| buffer.decode_keys(&execution.parameters));
        match keys {
            Some(keys) => self.session.write_executor().push_keyed_bytes(keys, &execution.parameters, cancel),
            None => Box::pin(async { Ok(Ok(false)) }),
        }
    }

    /// The buffer, ready for the bytes of an execution; `None` if its statement does not belong there.
    fn expect_bytes(&mut self, execution: &RawExecution<'_>) -> Option<&mut InsertBuffer> {
        let prepared = match execution.name {
            "" => execution.unnamed?,
            name => &self.session.prepared.get(name)?.0,
        };
        let Statement::Insert(statement) = &prepared.statement else { return None };

        let view = self.session.gateway.cluster.catalog.current();
        let buffer = self.session.transaction.as_mut()?.inserts_mut().buffer.as_deref_mut()?;
        let values = match_statement(buffer, statement, &view)?;
        buffer.expect_bytes(statement, values, &prepared.parameters, &execution.parameters).then_some(buffer)
    }

    /// Whether [`Self::execute_batch`] is worth a try.
    pub fn joins_executions(&self) -> bool {
        self.session.transaction.as_ref().is_some_and(|open| open.inserts().joins_executions && !open.has_failed())
    }

    /// The given columns of these executions, if they can join the buffer straight from their parameters.
    pub fn decode_executions(
        &self,
        prepared: &AnalyzedStatement,
        executions: &[RawParameters<'_>],
    ) -> Option<Vec<ArrayRef>> {
        let Statement::Insert(statement) = &prepared.statement else { return None };
        let view = self.session.gateway.cluster.catalog.current();
        let buffer = self.buffer()?;
        let values = match_executions(buffer, statement, &view)?;
        buffer.decode_executions(statement, values, &prepared.parameters, executions)
    }

    /// Executes a statement once for each set of values. Returns the number of rows that each execution has written;
    /// `None` if nothing was done.
    pub fn execute_batch<'a>(
        &'a mut self,
        prepared: &'a AnalyzedStatement,
        given: &'a BatchValues,
        cancel: CancellationToken,
    ) -> BoxFuture<'a, Result<Option<Vec<usize>>, SqlError>> {
        Box::pin(async move {
            let Some(joined) = JoinedExecutions::try_new(prepared) else { return Ok(None) };
            if self.session.hides_chunks() {
                return Ok(None);
            }

            let view = self.session.gateway.cluster.catalog.current();
            if self.buffer().is_some_and(|buffer| match_executions(buffer, joined.statement, &view).is_some()) {
                return self.session.write_executor().join_buffer(joined.values, given, cancel).await;
            }

            // Columns were decoded for a buffer that no longer takes them.
            let BatchValues::Parameters(parameters) = given else { return Ok(None) };
            self.flush_inserts().await?;
            if !self.session.keeps_snapshot() {
                self.session.named = NamedTables::default();
            }

            let start = self.session.open_mut()?.rollback_point();
            match caught(self.write_joined(&joined, parameters, &cancel)).await {
                Err(error) if !ends_wait(&error) => self.session.undo_to(start).await.map(|()| None),
                counts => counts,
            }
        })
    }

    /// Writes executions as one statement, through a buffer that is flushed at once. The caller must undo a failure.
    async fn write_joined(
        &mut self,
        joined: &JoinedExecutions<'_>,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Option<Vec<usize>>, SqlError> {
        let syntax = WriteSyntax::Insert(joined.statement);
        let first = &parameters[..joined.values.parameter_count];
        let LockedWrite { bound, snapshot, catalog, .. } = self.bind_and_lock(syntax, first, cancel).await?;
        let (BoundOperation::Insert(insert), Some(origin)) = (bound.main, origin_of(syntax)) else { return Ok(None) };

        let context = WriteContext::new(&catalog, first, cancel);
        self.session
            .write_executor()
            .write_joined(&insert, &origin, joined.values, parameters, &context, snapshot)
            .await
    }
}

impl<'a> JoinedExecutions<'a> {
    fn try_new(prepared: &'a AnalyzedStatement) -> Option<Self> {
        let Statement::Insert(statement) = &prepared.statement else { return None };
        let values = statement.simple_values()?;
        let parameter_count = prepared.parameters.len();

        let is_alike = statement.conflict.as_ref().is_none_or(|conflict| conflict.is_constant());
        if !is_alike || statement.returning.is_some() || parameter_count == 0 {
            return None;
        }
        Some(Self { statement, values: JoinedValues { values, parameter_count } })
    }
}

impl AnalyzedStatement {
    /// Whether the statement's form allows [`DmlExecutor::execute_batch`]. Its plan may still decline.
    pub fn is_batchable(&self) -> bool {
        JoinedExecutions::try_new(self).is_some()
    }
}
