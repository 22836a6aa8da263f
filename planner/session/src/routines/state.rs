//! The bounds between a statement and those that its routines execute.

use std::sync::atomic::Ordering;

use meridian_cluster::Transaction;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::statement_catalog::NamedTables;
use meridian_planner_logical::functions::session::clock_us;
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::writes::has_write;
use meridian_proto::Rejection;
use meridian_proto::sqlstate::STATEMENT_TOO_COMPLEX;
use tokio_util::sync::CancellationToken;

use crate::session::{InnermostStatement, Session};
use crate::state::nesting::NestingLevel;
use crate::state::observed_plans::ObservedPlans;
use crate::state::open_transaction::{OpenTransaction, TransactionExtent};
use crate::state::parameters::ParameterSource;
use crate::statement_snapshot::StatementSnapshot;

/// Deepest nesting of calls and triggers. Each level holds a plan and its stack.
const DEPTH_MAX: usize = 50;

/// The state of a statement that waits for a routine.
pub(super) struct SuspendedStatement {
    level: NestingLevel,
    running: InnermostStatement,
    named: NamedTables,
    pinned: Option<StatementSnapshot>,
    observed_plans: ObservedPlans,
}

impl Session {
    /// Executes a statement once.
    pub(crate) async fn attempt(
        &mut self,
        statement: &Statement,
        parameters: ParameterSource<'_>,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        if self.hides_chunks() {
            Box::pin(self.empty_dropped_chunks(statement, cancel)).await?;
        }
        let may_fire = changes_rows(statement)
            || matches!(statement, Statement::CopyFrom(_) | Statement::Truncate { .. })
            || matches!(statement, Statement::CreateTableAs(create) if has_write(&create.query));
        self.begin_attempt(may_fire, cancel);
        let dispatched = match parameters {
            ParameterSource::Values(values) => self.dispatch(statement, values, cancel).await,
            ParameterSource::Arguments(arguments) => {
                Box::pin(self.dispatch_with_arguments(statement, arguments, cancel)).await
            }
        };
        let result = match dispatched {
            copy @ Ok(StatementOutcome::CopyIn(_)) => return copy,
            copy @ Ok(StatementOutcome::CopyOut { .. })
                if self.result_format.is_some() && !self.routine_state.is_nested() =>
            {
                // The front end commits the writes of the query's functions, once it has sent the rows.
                self.routine_state.running.owns_transaction = false;
                copy
            }
            Ok(outcome) if self.routine_state.running.owns_transaction => self.check_deliverable(outcome).await,
            result => result,
        };
        let writes = may_fire || matches!(statement, Statement::CreateHypertable(_));
        self.has_committed |= writes && result.is_ok() && self.transaction.is_none();
        self.end_statement(result).await
    }

    /// Gives a new statement its state, which [`Self::end_statement`] ends.
    pub(crate) fn begin_attempt(&mut self, may_fire: bool, cancel: &CancellationToken) {
        if !self.routine_state.is_nested() {
            self.routine_state.cache.begin_statement();
        }
        self.routine_state.running = InnermostStatement { may_fire, ..InnermostStatement::default() };
        self.routine_state.host.expects_writes.store(false, Ordering::Relaxed);
        self.routine_state.host.caller().cancel = cancel.clone();
        self.routine_state.publish();
    }

    /// Ends the transaction that was opened for the statement's routines.
    pub(crate) async fn end_statement<T>(&mut self, mut result: Result<T, SqlError>) -> Result<T, SqlError> {
        if !self.routine_state.is_nested() && self.unconfirmed_writes().is_some() {
            result = Box::pin(self.confirm_result(result)).await;
        }
        if self.transaction.is_none() {
            self.gateway.table_locks.end(self.pid);
            // The rows of a query are still to come, and may fail.
            if result.is_err() || self.routine_state.running.may_fire {
                self.notifications.finish(result.as_ref().err());
            }
        }
        if !self.routine_state.running.has_run_routine {
            return result;
        }
        if self.routine_state.level.depth == 0 {
            self.routine_state.cache.end_statement();
        }
        if std::mem::take(&mut self.routine_state.running).owns_transaction && !self.passes_locks_on(&result) {
            self.end_implicit(result.is_ok()).await?;
        }
        result
    }

    /// Lets no result of a client's statement through that rests on a lost write (R86).
    async fn confirm_result<T>(&mut self, result: Result<T, SqlError>) -> Result<T, SqlError> {
        match result {
            // The commit follows, and confirms.
            Ok(value) if self.routine_state.running.owns_transaction => Ok(value),
            Ok(value) => self.confirm_writes().await.map(|()| value),
            Err(error) => Err(self.blame_lost_write(error).await),
        }
    }

    /// Waits until the writes with early answers are durable.
    pub(crate) async fn confirm_writes(&mut self) -> Result<(), SqlError> {
        if let Some(writes) = self.unconfirmed_writes() {
            Box::pin(writes.confirm_early_answers()).await?;
        }
        Ok(())
    }

    /// Replaces an error by the loss of a write, which may have caused it.
    pub(crate) async fn blame_lost_write(&mut self, error: SqlError) -> SqlError {
        if self.routine_state.cancel().is_cancelled() {
            return error;
        }

        let Some(writes) = self.unconfirmed_writes() else { return error };
        match Box::pin(writes.confirm_early_answers()).await {
            Err(lost @ Rejection::Aborted(_)) => lost.into(),
            _ => error,
        }
    }

    fn unconfirmed_writes(&mut self) -> Option<&mut Transaction> {
        self.open_writes().filter(|writes| writes.needs_confirmation())
    }

    /// The open transaction's part on the data nodes, once it has written.
    pub(crate) fn open_writes(&mut self) -> Option<&mut Transaction> {
        self.transaction.as_mut()?.writes_mut().as_mut()
    }

    /// Gives the running statement a transaction, which its routines share.
    pub(crate) fn share_transaction(&mut self) {
        self.routine_state.running.has_run_routine = true;
        self.evaluation.make_cautious();
        if self.transaction.is_none() {
            let named = self.named.clone();
            self.open_for_statement(TransactionExtent::Message);
            self.named = named;
            self.routine_state.running.owns_transaction = true;
            if let Some(open) = &mut self.transaction {
                *open.writes_mut() = self.routine_state.running.writes.own_writes.take().map(|own| *own);
            }
        }
        self.transaction.iter_mut().for_each(OpenTransaction::share);
        if let Some(writes) = self.open_writes() {
            writes.allow_early_answers();
        }
    }

    /// Sets the running statement aside. The caller must pass the state to [`Self::resume`].
    pub(super) fn suspend(&mut self, may_commit: bool) -> Result<SuspendedStatement, SqlError> {
        if self.routine_state.level.depth >= DEPTH_MAX {
            return Err(SqlError::new(STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
                .with_hint(format!("Functions, procedures and triggers may nest at most {DEPTH_MAX} levels deep.")));
        }
        self.share_transaction();
        let level = self.routine_state.level.clone();
        self.routine_state.level = NestingLevel {
            depth: level.depth + 1,
            may_commit,
            statement_us: Some(level.statement_us.unwrap_or_else(clock_us)),
            firing_source: None,
            transition_tables: None,
            ..level.clone()
        };
        self.routine_state.level.targets.extend(self.routine_state.running.writes.target);
        let pinned =
            self.transaction.as_mut().filter(|_| self.routine_state.source.is_none()).and_then(|open| open.pin(None));
        let running = std::mem::take(&mut self.routine_state.running);
        let observed_plans = std::mem::take(&mut self.observed_plans);
        Ok(SuspendedStatement { level, running, named: self.named.clone(), pinned, observed_plans })
    }

    pub(super) async fn resume<T>(
        &mut self,
        suspended: SuspendedStatement,
        mut result: Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        if result.is_ok() {
            result = Box::pin(self.dml().flush_inserts()).await.and(result);
        }
        if result.is_ok() {
            result = Box::pin(self.dml().flush_changes()).await.and(result);
        }
        self.transaction.iter_mut().for_each(OpenTransaction::absorb_deferred);
        let SuspendedStatement { level, running, named, pinned, observed_plans } = suspended;
        self.observed_plans = observed_plans;
        (self.routine_state.level, self.routine_state.running, self.named) = (level, running, named);
        self.routine_state.publish();
        if let Some(open) = self.transaction.as_mut().filter(|_| pinned.is_some()) {
            open.pin(pinned);
        }
        result
    }
}

pub(super) fn changes_rows(statement: &Statement) -> bool {
    if let Statement::Explain { options, statement } = statement {
        return options.analyze && changes_rows(statement);
    }
    matches!(statement, Statement::Insert(_) | Statement::Change(_) | Statement::Merge(_) | Statement::Steps(_))
}
