//! Defers a routine's writes of single rows, and runs them together before anything could notice (R78).

use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::scalar::ScalarValue;
use meridian_pgtypes::records::unpack;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_binder::row_statements::RowWriteKind;
use meridian_planner_syntax::routines::program::EmbeddedSql;
use meridian_proto::sqlstate::INTERNAL_ERROR;

use crate::cache::PreparedSql;
use crate::deferred_writes::{DeferredWrites, WriteQueue};
use crate::executor::{JoinedExecutions, NestedStatement, RoutineInterpreter, SqlFuture, with_stack};
use crate::expression::RowInputs;
use crate::frame::{CallFrame, locate};
use crate::row_write::RowWrite;
use crate::scalar::Scalar;
use crate::statements::RunnableSql;

/// Fewest executions that are joined. A joined write is bound and compiled each time, and may need two rounds of locks.
const JOINED_MIN: usize = 3;

impl RoutineInterpreter<'_> {
    /// Defers or runs a write of one row, and returns its number of rows. `None` for any other statement, which the
    /// caller must run.
    pub(crate) async fn write_row(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<Option<usize>, SqlError> {
        // A handler would see the variables as they are long after the statement that has failed.
        if self.guard_depth > 0 {
            return Ok(None);
        }
        let prepared = self.prepare(frame, sql)?;
        let Some(write) = self.find_row_write(&prepared, sql) else { return Ok(None) };
        self.check_rows_are_sent()?;
        if !self.deferred.takes(&write) {
            self.flush_writes().await?;
        }

        let key = write.find_key(RowInputs::of_variables(&prepared.scope, frame));
        let is_held = key.as_ref().is_some_and(|key| self.held.contains(key));
        if frame.reads_counts && !write.writes_one_row(is_held) {
            self.flush_writes().await?;
            let runnable = self.runnable_of(&prepared, frame, sql)?;
            let count = self.run_write(runnable).await?;
            self.held.note(&write, key, count == 1);
            return Ok(Some(count));
        }

        let index = self.deferred.find_queue(&write, || WriteQueue {
            prepared: Arc::clone(&prepared),
            write: Arc::clone(&write),
            origin: (frame.callee.clone(), frame.at),
            columns: vec![Vec::new(); prepared.scope.count()],
            count: 0,
        });
        self.deferred.push(index, prepared.scope.scalars(frame), key, is_held);
        if write.kind == RowWriteKind::Delete {
            self.held.clear();
        }
        Ok(Some(1))
    }

    fn find_row_write(&mut self, prepared: &PreparedSql, sql: &EmbeddedSql) -> Option<Arc<RowWrite>> {
        if let Some(known) = prepared.row_write.get() {
            return known.clone();
        }
        let [statement] = &self.parsed(sql).ok()?.statements[..] else { return None };
        if statement.as_write().is_none() || !self.is_repeated(prepared) {
            return None;
        }

        let scope = &prepared.scope;
        let described = self.executor.describe_write(statement, &scope.unknown_variables(), &scope.schema());
        let catalog = self.executor.catalog();
        let planning = self.executor.planning(&catalog);
        let write =
            described.map(|write| RowWrite::new(write, statement.clone(), sql.text.clone(), sql.grammar, &planning));
        prepared.row_write.get_or_init(|| write.map(Arc::new)).clone()
    }

    /// Lets anything else follow: the deferred writes have run, and nothing is assumed about rows or names any more.
    pub(crate) async fn settle(&mut self) -> Result<(), SqlError> {
        self.check_rows_are_sent()?;
        self.flush_writes().await?;
        self.forget_assumptions();
        Ok(())
    }

    /// Like [`Self::settle`], before a statement. A look-up changes neither rows nor names.
    pub(crate) async fn settle_for(&mut self, runnable: &RunnableSql) -> Result<(), SqlError> {
        if !runnable.is_lookup {
            return self.settle().await;
        }
        self.check_rows_are_sent()?;
        self.flush_writes().await?;
        self.copies.drop_copies();
        Ok(())
    }

    /// Ends the work that has led to a result. The error of a deferred write comes before any later one.
    pub(crate) async fn settle_after<T>(&mut self, result: Result<T, SqlError>) -> Result<T, SqlError> {
        let flushed = self.flush_writes().await;
        self.forget_assumptions();
        flushed.and(result)
    }

    fn forget_assumptions(&mut self) {
        self.copies.clear();
        self.held.clear();
        self.recent.clear();
        self.has_settled = true;
    }

    /// Fails while rows that a trigger has passed are known only here. The trigger then fires again for its present
    /// row, after they are stored.
    pub(crate) fn check_rows_are_sent(&self) -> Result<(), SqlError> {
        if self.copies.has_unsent_rows() {
            return Err(SqlError::new(INTERNAL_ERROR, "a trigger needs the earlier rows of its statement"));
        }
        Ok(())
    }

    pub(crate) async fn flush_writes(&mut self) -> Result<(), SqlError> {
        if self.deferred.is_empty() {
            return Ok(());
        }
        let deferred = std::mem::take(&mut self.deferred);
        self.copies.drop_copies();

        self.executor.add_trigger_depth(self.left_trigger_depth);
        let flushed = with_stack(Box::pin(self.run_deferred(deferred))).await;
        self.executor.add_trigger_depth(-self.left_trigger_depth);
        self.has_failed_write |= flushed.is_err();
        flushed
    }

    async fn run_deferred(
        &mut self,
        DeferredWrites { queues, executions, .. }: DeferredWrites,
    ) -> Result<(), SqlError> {
        let mut has_run = vec![false; queues.len()];
        if executions.len() >= JOINED_MIN * queues.len() {
            // Numbers are drawn only once it is sure that no other write has to run singly, and may then fail.
            let mut order: Vec<_> = queues.iter().enumerate().collect();
            order.sort_by_key(|(_, queue)| queue.write.draws_numbers);
            for (index, queue) in order {
                let joined = join_executions(queue)?;
                let written = self.executor.write_joined(&joined).await;
                has_run[index] = written.map_err(|error| locate(error, queue.origin.0.as_deref(), queue.origin.1))?;
                if !has_run[index] {
                    break;
                }
            }
        }

        let mut next_rows = vec![0; queues.len()];
        for (index, key) in executions {
            let queue = &queues[index];
            if has_run[index] {
                self.held.note(&queue.write, key, false);
                continue;
            }

            let count = self.run_write(restore_execution(queue, next_rows[index])?).await;
            let count = count.map_err(|error| locate(error, queue.origin.0.as_deref(), queue.origin.1))?;
            self.held.note(&queue.write, key, count == 1);
            next_rows[index] += 1;
        }
        Ok(())
    }

    /// Runs one execution of a [`RowWrite`], which fires no trigger and calls no routine. Returns its number of rows.
    fn run_write(&mut self, runnable: RunnableSql) -> SqlFuture<'_, usize> {
        self.copies.drop_copies();
        with_stack(Box::pin(async move {
            let RunnableSql { text, statements, variables, .. } = &runnable;
            match self.executor.execute(NestedStatement { statement: &statements[0], text, variables }).await? {
                StatementOutcome::Done { tag } => Ok(usize::try_from(tag.row_count()).unwrap_or(usize::MAX)),
                _ => Err(SqlError::new(INTERNAL_ERROR, "a write without RETURNING has returned rows")),
            }
        }))
    }
}

fn join_executions(queue: &WriteQueue) -> Result<JoinedExecutions<'_>, SqlError> {
    let mut columns = Vec::with_capacity(queue.columns.len());
    for values in &queue.columns {
        let column = Scalar::join(values)?;
        columns.push(unpack(&column.value_type.sql, &column.values)?);
    }

    let scope = &queue.prepared.scope;
    let options = RecordBatchOptions::new().with_row_count(Some(queue.count));
    let values = RecordBatch::try_new_with_options(scope.schema(), columns, &options)?;
    Ok(JoinedExecutions { statement: &queue.write.statement, variables: scope.unknown_variables(), values })
}

fn restore_execution(queue: &WriteQueue, row: usize) -> Result<RunnableSql, SqlError> {
    let mut parameters = Vec::with_capacity(queue.columns.len());
    for values in &queue.columns {
        let value = values[row].to_datum();
        parameters.push(ScalarValue::try_from_array(&unpack(&value.value_type.sql, &value.values)?, 0)?);
    }

    let RowWrite { statement, text, grammar, .. } = queue.write.as_ref();
    RunnableSql::new(&queue.prepared, std::slice::from_ref(statement), text, *grammar, parameters)
}
