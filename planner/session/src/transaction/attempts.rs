//! Runs a statement again after a conflict that it could not resolve row by row (R20). A failed attempt is undone, and
//! the next one reads a new snapshot. After changed rows it keeps the locks, so each attempt has fewer rows to lose.
//! Only REPEATABLE READ shows the conflict to its client.

use std::sync::Arc;
use std::time::Duration;

use datafusion::scalar::ScalarValue;
use meridian_cluster::LockWait;
use meridian_planner_base::error::{ConflictKind, SqlError};
use meridian_planner_base::evaluation::EvaluationState;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::table_locks::is_being_cut;
use meridian_planner_catalog::statement_catalog::NamedTables;
use meridian_planner_logical::functions::session::clock_us;
use meridian_planner_syntax::routines::statement::RoutineStatement;
use meridian_planner_syntax::statement::Statement;
use meridian_proto::CatalogVersion;
use meridian_proto::sqlstate::{DEADLOCK_DETECTED, DUPLICATE_SCHEMA, DUPLICATE_TABLE, LOCK_NOT_AVAILABLE};
use meridian_proto::table_lock::LockMode;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::pending_ddl::fence_excludes;
use crate::session::Session;
use crate::state::open_transaction::{OpenTransaction, TransactionExtent};
use crate::state::parameters::ParameterSource;
use crate::state::saved::{EffectMarker, RollbackPoint};
use crate::stream::cancellable;
use meridian_planner_write::attempt::AttemptState;

/// Most attempts of a statement. They end a conflict whose cause does not pass, such as a snapshot that is too old.
const ATTEMPTS_MAX: u32 = 500;
/// Attempts after which the commit record's chunk is asked for the transaction's status. Most conflicts end sooner.
const ATTEMPTS_PER_STATUS_CHECK: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// Longest wait for a fence by a transaction that others may wait for, where no lock shows the wait to the search for
/// deadlocks.
const UNSEEN_WAIT_MAX: Duration = Duration::from_secs(30);

/// How a statement is run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RetryPolicy {
    /// The statement reads no snapshot, or cannot be repeated.
    Once,
    Repeated,
    /// The statement has several steps, so it needs a transaction around it.
    InTransaction,
}

impl Session {
    pub(crate) async fn run_statement(
        &mut self,
        statement: &Statement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        self.run_attempts(statement, ParameterSource::Values(parameters), cancel).await
    }

    pub(crate) async fn run_attempts(
        &mut self,
        statement: &Statement,
        parameters: ParameterSource<'_>,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let rows_max = self.rows_wanted.take();
        self.check_pending_ddl()?;
        if let ParameterSource::Values(values) = parameters
            && let Some(outcome) = self.dml().buffer_or_flush(statement, values, cancel).await?
        {
            return Ok(outcome);
        }
        let now_us = clock_us();
        let priority = now_us.unsigned_abs();
        let outer_statement_us = self.routine_state.level.statement_us;
        if !self.routine_state.is_nested() {
            self.routine_state.level.statement_us = Some(now_us);
        }

        let outer_evaluation = self.evaluation.get();
        let effects = self.mark_effects();
        let earlier_irreversible_count = self.evaluation.irreversible_count();
        self.evaluation.set(EvaluationState { rows_max, earlier_irreversible_count, ..EvaluationState::default() });
        let outcome = match self.retry_policy(statement) {
            RetryPolicy::Once => Box::pin(self.attempt(statement, parameters, cancel)).await,
            policy => {
                let outer_priority = std::mem::replace(&mut self.priority, priority);
                let outer_attempt = std::mem::take(&mut self.attempt);
                let outcome = Box::pin(self.repeat(policy, statement, parameters, &effects, cancel)).await;
                self.gateway.transactions.leave_lock_queues(priority);
                self.priority = outer_priority;
                self.attempt = outer_attempt;
                outcome
            }
        };
        self.evaluation.set(outer_evaluation);
        self.routine_state.level.statement_us = outer_statement_us;
        outcome
    }

    /// Names every statement, so that a new one does not compile without a policy.
    #[deny(clippy::wildcard_enum_match_arm)]
    fn retry_policy(&self, statement: &Statement) -> RetryPolicy {
        match statement {
            Statement::Insert(_) if self.acts_on_commit() => RetryPolicy::InTransaction,
            Statement::Explain { options, statement }
                if options.analyze && !matches!(**statement, Statement::Query(_)) =>
            {
                self.retry_policy(statement)
            }
            Statement::Explain { statement, .. } if statement.as_write().is_some() => RetryPolicy::Repeated,
            // Deleted rows must stay if their file cannot be written.
            Statement::CopyTo(copy) if copy.writes() && copy.file.url.is_some() => RetryPolicy::InTransaction,
            // The write within has its own attempts.
            Statement::CopyTo(copy) if copy.writes() => RetryPolicy::Once,
            Statement::Query(_)
            | Statement::LockingQuery(_)
            | Statement::Insert(_)
            | Statement::Change(_)
            | Statement::CopyFrom(_)
            | Statement::CopyTo(_)
            | Statement::Declare(_)
            | Statement::LockTables(_) => RetryPolicy::Repeated,
            Statement::Merge(_)
            | Statement::Steps(_)
            | Statement::Truncate { .. }
            | Statement::CreateTable(_)
            | Statement::CreateTableAs(_)
            | Statement::Continuous(_)
            | Statement::CreateMaterialized(_)
            | Statement::RefreshMaterialized { .. }
            | Statement::DropTable { .. }
            | Statement::AlterTable(_)
            | Statement::AlterCompression(_)
            | Statement::ChangeSpace(_)
            | Statement::CreateExtension { .. }
            | Statement::DropExtensions { .. }
            | Statement::CreateObject(_)
            | Statement::AlterObject(_)
            | Statement::DropObjects(_)
            | Statement::Reindex(_)
            | Statement::Vacuum { .. }
            | Statement::Comment { .. }
            | Statement::Role(_)
            | Statement::Listen(_)
            | Statement::Notify { .. }
            | Statement::DiscardTemporary => RetryPolicy::InTransaction,
            Statement::Routine(code) if matches!(**code, RoutineStatement::Define { .. }) => RetryPolicy::InTransaction,
            Statement::CreateHypertable(call) if call.migrate_data => RetryPolicy::InTransaction,
            Statement::Begin { .. }
            | Statement::Call(..)
            | Statement::CloseCursor { .. }
            | Statement::Routine(_)
            | Statement::Commit { .. }
            | Statement::CreateHypertable(_)
            | Statement::Database(_)
            | Statement::Deallocate { .. }
            | Statement::DiscardAll
            | Statement::DiscardSequences
            | Statement::Execute(_)
            | Statement::Explain { .. }
            | Statement::Fetch { .. }
            | Statement::ImportSnapshot { .. }
            | Statement::Nothing { .. }
            | Statement::AlterWrapper
            | Statement::Prepare { .. }
            | Statement::Rejected(_)
            | Statement::Release { .. }
            | Statement::Reset { .. }
            | Statement::Rollback { .. }
            | Statement::RollbackTo { .. }
            | Statement::Savepoint { .. }
            | Statement::Set { .. }
            | Statement::SetConstraints { .. }
            | Statement::SetTransaction { .. }
            | Statement::Show { .. }
            | Statement::ShowAll => RetryPolicy::Once,
        }
    }

    async fn repeat(
        &mut self,
        policy: RetryPolicy,
        statement: &Statement,
        parameters: ParameterSource<'_>,
        effects: &EffectMarker,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        // A statement at a snapshot that others have chosen would meet the same conflict again.
        if self.keeps_snapshot() || self.transaction.as_ref().is_some_and(|open| open.pinned().is_some()) {
            return Box::pin(self.attempt_at_fixed_snapshot(statement, parameters, effects, cancel)).await;
        }

        let start = self.transaction.as_mut().map(OpenTransaction::rollback_point);
        let is_alone = start.is_none();
        let mut attempts = 0;
        let error = loop {
            attempts += 1;
            self.named = NamedTables::default();

            let result = if is_alone && (self.attempt.has_kept_locks || policy == RetryPolicy::InTransaction) {
                Box::pin(self.run_alone(statement, parameters, cancel)).await
            } else {
                Box::pin(self.attempt(statement, parameters, cancel)).await
            };
            let Err(error) = result else { return result };

            let is_retried = error.is_conflict() && attempts < ATTEMPTS_MAX
                || is_alone && attempts == 1 && has_lost_race(statement, &error)
                || self.turns_lazy(statement, &error, effects);
            if !is_retried {
                break error;
            }

            self.cursors.end_since(effects.cursors);
            let has_kept_locks = Box::pin(self.undo_attempt(start.as_ref(), &error)).await?;
            self.attempt = AttemptState { failed_count: attempts, has_kept_locks };
            if let Err(error) = cancellable(cancel, Box::pin(self.wait_for_fences(attempts))).await {
                break error;
            }
        };

        if is_alone {
            self.end_implicit(false).await?;
        }
        Err(error)
    }

    /// Returns whether the attempt's locks are kept. `start` is `None` for a statement that is its own transaction,
    /// which then stays open.
    async fn undo_attempt(&mut self, start: Option<&RollbackPoint>, error: &SqlError) -> Result<bool, SqlError> {
        if error.conflict == Some(ConflictKind::ChangedRows) && self.may_keep_locks(start.is_none()) {
            let point = match start {
                Some(start) => start.clone(),
                None => RollbackPoint { number: 0, ..OpenTransaction::default().rollback_point() },
            };
            // If the locks are lost, a transaction without earlier writes can still begin anew.
            if self.undo_keeping_locks(point).await.is_ok() {
                if start.is_none() {
                    // The transaction stays open only for its locks.
                    self.settings().end(false);
                    self.settings().begin();
                }
                return Ok(true);
            }
        }

        match start {
            Some(start) if self.attempt.has_kept_locks => self.roll_back_subtransaction(start.clone()).await?,
            Some(start) => self.undo_to(start.clone()).await?,
            None => self.end_implicit(false).await?,
        }
        Ok(false)
    }

    fn may_keep_locks(&self, is_alone: bool) -> bool {
        let Some(open) = &self.transaction else { return false };
        if is_alone && (!open.ddl().is_empty() || open.pending_ddl.is_some() || self.keeps_snapshot()) {
            return false;
        }

        // The next attempt waits for the owner of a fence, who waits for these locks.
        self.fenced_by_other(&self.gateway.cluster.catalog.current()).is_none()
    }

    /// Runs a statement again only if an excluded row may have caused its error.
    async fn attempt_at_fixed_snapshot(
        &mut self,
        statement: &Statement,
        parameters: ParameterSource<'_>,
        effects: &EffectMarker,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let is_reader = self.is_reader();
        let mark = self
            .transaction
            .as_mut()
            .filter(|open| !is_reader && open.pinned().is_none())
            .map(OpenTransaction::rollback_point);
        let result = Box::pin(self.attempt(statement, parameters, cancel)).await;
        let has_only_read =
            matches!(statement, Statement::Query(_)) && (is_reader || !self.evaluation.get().is_cautious);
        match result {
            Err(error) if (mark.is_some() || has_only_read) && self.turns_lazy(statement, &error, effects) => {}
            result => return result,
        }
        self.cursors.end_since(effects.cursors);
        if let Some(mark) = mark {
            self.undo_to(mark).await?;
        }
        Box::pin(self.attempt(statement, parameters, cancel)).await
    }

    async fn run_alone(
        &mut self,
        statement: &Statement,
        parameters: ParameterSource<'_>,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        if self.transaction.is_none() {
            self.open_for_statement(TransactionExtent::Statement);
        }

        let result = match self.attempt(statement, parameters, cancel).await {
            Ok(outcome) => self.check_deliverable(outcome).await,
            failed => failed,
        };
        if !self.passes_locks_on(&result) {
            self.end_implicit(result.is_ok()).await?;
        }
        result
    }

    /// Waits until no table of the statement is fenced by another transaction.
    async fn wait_for_fences(&mut self, attempts: u32) -> Result<(), SqlError> {
        // A transaction that was aborted meets its conflict in every attempt.
        if attempts.is_multiple_of(ATTEMPTS_PER_STATUS_CHECK)
            && let Some(writes) = self.transaction.as_mut().and_then(|open| open.writes_mut().as_mut())
        {
            writes.check_not_aborted().await?;
        }
        // The first conflicts have mostly waited for a lock already.
        if attempts > 8 {
            tokio::time::sleep(PAUSE_MAX.min(Duration::from_millis((attempts / 8).into()))).await;
        }
        let (gateway, wait, started) = (Arc::clone(&self.gateway), self.lock_wait(), Instant::now());
        let mut view = gateway.cluster.catalog.current();
        while let Some(table) = self.fenced_by_other(&view) {
            let mut wait = wait;
            if let LockWait::Within(limits) = &mut wait
                && is_being_cut(&view, table)
            {
                limits.lock_timeout = None;
            }
            // The owner of a weaker lock, as for a new foreign key, waits for no holder of row locks.
            let may_be_awaited = fence_excludes(&view, table, LockMode::RowShare)
                || gateway.table_locks.holds(self.pid, table, LockMode::RowExclusive);
            if let Some(writes) = self.transaction.as_mut().and_then(|open| open.writes_mut().as_mut()) {
                if may_be_awaited
                    && view.chunks_of(table).any(|chunk| writes.has_used(chunk.id))
                    && view.fence_owner(table).is_some_and(|owner| owner.intents.is_none())
                {
                    // The transaction came just before the fence, so the fence's owner waits for it (R17).
                    return self.check_unfenced(&view);
                }
                // The fence's owner may have locked every chunk. Waiting for one of them lets a deadlock be found.
                let chunk = view.chunks_of(table).map(|chunk| chunk.id).min();
                if let Some(chunk) = chunk {
                    writes.wait_for_chunk(chunk, wait).await?;
                }
                if chunk.is_none() && started.elapsed() > UNSEEN_WAIT_MAX {
                    return Err(SqlError::new(
                        DEADLOCK_DETECTED,
                        "deadlock presumed: a concurrent schema change does not end",
                    ));
                }
            }
            self.wait_for_fence_owner(&view, table).await?;
            if wait.has_timed_out(started.elapsed()) {
                return Err(SqlError::new(LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout"));
            }
            let next =
                gateway.cluster.catalog.wait_for(CatalogVersion(view.version().0 + 1), Instant::now() + PAUSE_MAX);
            view = next.await.unwrap_or(view);
        }
        Ok(())
    }
}

/// Whether another session has created the object of an IF NOT EXISTS between the check and the commit.
fn has_lost_race(statement: &Statement, error: &SqlError) -> bool {
    matches!(error.sqlstate.as_str(), DUPLICATE_SCHEMA | DUPLICATE_TABLE)
        && match statement {
            Statement::CreateObject(create) => create.if_not_exists,
            Statement::CreateTableAs(create) | Statement::CreateMaterialized(create) => create.if_not_exists,
            _ => false,
        }
}
