//! Recognises the INSERTs that belong in a transaction's [`InsertBuffer`] by their syntax, and flushes the buffer
//! before any other statement.

use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use meridian_cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_binder::statement::{BoundOperation, ValuesList};
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::insert::InsertStatement;
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_planner_write::executors::WriteContext;
use meridian_planner_write::parts::insert_buffer::InsertBuffer;
use meridian_planner_write::rules::BUFFERED_ROWS_MAX;
use tokio_util::sync::CancellationToken;

use super::executor::DmlExecutor;

impl DmlExecutor<'_> {
    /// Runs a statement by adding its rows to the buffer, if it belongs there. Before any other statement the buffer is
    /// flushed, so that the statement sees the rows.
    pub(crate) async fn buffer_or_flush(
        &mut self,
        statement: &Statement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Option<StatementOutcome>, SqlError> {
        let Some(open) = &mut self.session.transaction else { return Ok(None) };
        match statement {
            Statement::Commit { .. } | Statement::Rollback { .. } | Statement::Execute(_) => return Ok(None),
            Statement::Insert(insert) => {
                if let Some(outcome) = self.add_statement(insert, parameters, cancel).await? {
                    return Ok(Some(outcome));
                }
            }
            Statement::Change(_) | Statement::Query(_) => open.inserts_mut().has_inserted = false,
            _ => {
                open.inserts_mut().has_inserted = false;
                self.flush_changes().await?;
            }
        }

        self.flush_inserts().await?;
        Ok(None)
    }

    /// Sends the buffered rows, and waits until they are stored.
    pub(crate) async fn flush_inserts(&mut self) -> Result<(), SqlError> {
        if self.buffer().is_some() {
            self.session.write_executor().flush_inserts().await?;
        }
        Ok(())
    }

    /// Sends the buffered rows right before a commit that has nothing else to do.
    pub(crate) async fn flush_inserts_to_commit(&mut self) -> Result<(), SqlError> {
        if self.buffer().is_some() {
            self.session.write_executor().flush_inserts_to_commit().await?;
        }
        Ok(())
    }

    /// Stores the buffered changes before a statement that may alter or seal a chunk, which would then reject them.
    pub(crate) async fn flush_changes(&mut self) -> Result<(), SqlError> {
        let writes = self.session.transaction.as_mut().and_then(|open| open.writes_mut().as_mut());
        if let Some(writes) = writes.filter(|writes| writes.has_buffered_changes()) {
            writes.wait_for_answers().await?;
        }
        Ok(())
    }

    /// `None` if the statement needs a snapshot of its own.
    async fn add_statement(
        &mut self,
        statement: &Arc<InsertStatement>,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Option<StatementOutcome>, SqlError> {
        let Some(buffer) = self.buffer() else { return Ok(None) };
        let Some(values) = match_statement(buffer, statement, &self.session.gateway.cluster.catalog.current()) else {
            return Ok(None);
        };

        let catalog = Arc::clone(&buffer.catalog);
        let binding;
        let mut context = WriteContext::new(&catalog, parameters, cancel);
        let mut insert = Arc::clone(&buffer.insert);
        if !shares_binding(buffer, statement, values) {
            let environment = self.session.environment();
            binding = self.session.bind_cached(WriteSyntax::Insert(statement), parameters, &catalog, &environment)?;
            context.environment = environment.into();
            context.generic = binding.generic.as_deref();

            let BoundOperation::Insert(bound) = &binding.bound.main else { return Ok(None) };
            if !self.session.write_executor().may_join_buffer(bound, &context) {
                return Ok(None);
            }
            insert = Arc::clone(bound);
        }

        self.session.write_executor().add_to_buffer(&insert, values, &context).await.map(Some)
    }

    pub(super) fn buffer(&self) -> Option<&InsertBuffer> {
        self.session.transaction.as_ref()?.inserts().buffer.as_deref()
    }
}

/// The VALUES of a statement that differs from the buffer's first one only in expressions; `None` for any other
/// statement, and after DDL. `view` is the newest catalog.
pub(super) fn match_statement<'a>(
    buffer: &InsertBuffer,
    statement: &'a InsertStatement,
    view: &CatalogView,
) -> Option<&'a ValuesList> {
    let values = statement.simple_values()?;
    let is_alike = std::ptr::eq(statement, first_statement(buffer)) || has_same_clauses(buffer, statement, values);
    if is_alike && buffer.is_current(view) { Some(values) } else { None }
}

/// Like [`match_statement`], if many executions of the statement can join at once.
pub(super) fn match_executions<'a>(
    buffer: &InsertBuffer,
    statement: &'a InsertStatement,
    view: &CatalogView,
) -> Option<&'a ValuesList> {
    if !buffer.takes_executions() {
        return None;
    }
    let values = match_statement(buffer, statement, view)?;

    // Only the binder could tell whether the expressions of another statement call a routine.
    let is_known = std::ptr::eq(statement, first_statement(buffer)) || buffer.maker.reads_directly(values);
    if is_known { Some(values) } else { None }
}

fn has_same_clauses(buffer: &InsertBuffer, statement: &InsertStatement, values: &ValuesList) -> bool {
    let first = first_statement(buffer);
    let has_same_conflict = match (&statement.conflict, &first.conflict) {
        (Some(conflict), Some(first)) => conflict.target == first.target && conflict.update.is_none(),
        (conflict, first) => conflict.is_none() && first.is_none(),
    };

    has_same_conflict
        && statement.target == first.target
        && statement.columns == first.columns
        && statement.returning.is_some() == first.returning.is_some()
        && values.width == buffer.maker.given.len()
        && values.rows <= BUFFERED_ROWS_MAX
}

/// Whether a matching statement needs neither a binding nor a plan of its own.
fn shares_binding(buffer: &InsertBuffer, statement: &InsertStatement, values: &ValuesList) -> bool {
    buffer.is_binding_generic
        && statement.returning == first_statement(buffer).returning
        && buffer.maker.reads_directly(values)
}

fn first_statement(buffer: &InsertBuffer) -> &InsertStatement {
    buffer.statement.downcast_ref().expect("the origin of an INSERT is its syntax")
}
