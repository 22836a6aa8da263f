//! The open transaction of a session: its snapshot, its writes, its DDL, and its end.

pub(crate) mod seals;
pub(crate) mod pending_ddl;
pub(crate) mod savepoints;
mod as_of;
mod shared_snapshots;
mod dropped_chunks;
mod empty_tables;
mod blind_writes;
pub(crate) mod table_locks;
mod notifications;
pub(crate) mod temporary;
mod abandoned;
mod autocommit;
mod attempts;

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_cluster::LockWait;
use meridian_planner_base::command_tag::CommandTag;
use meridian_planner_base::error::{ConflictKind, SqlError};
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::statement_catalog::NamedTables;
use meridian_planner_logical::functions::session::clock_us;
use meridian_planner_physical::source::ReadStamp;
use meridian_planner_syntax::statement::{SqlIsolation, Statement, TransactionModes};
use meridian_proto::command::MetaCommand;
use meridian_proto::sqlstate::{
    ACTIVE_SQL_TRANSACTION, IN_FAILED_SQL_TRANSACTION, INTERNAL_ERROR, NO_ACTIVE_SQL_TRANSACTION,
    READ_ONLY_SQL_TRANSACTION, WARNING,
};
use meridian_proto::{CommandId, Rejection};
use tokio_util::sync::CancellationToken;

use crate::results::done;
use crate::session::{Session, TransactionStatus};
use crate::state::open_transaction::{OpenTransaction, TransactionExtent, TransactionHealth, end_pending};
use crate::statement_snapshot::{StatementSnapshot, meta_deadline};
use crate::stream::cancellable;

impl Session {
    #[must_use]
    pub fn transaction_status(&self) -> TransactionStatus {
        match &self.transaction {
            Some(open) if open.has_failed() => TransactionStatus::Failed,
            Some(open) if open.is_block() => TransactionStatus::Open,
            _ => TransactionStatus::Idle,
        }
    }

    /// Starts an implicit transaction. It contains all statements of one simple Query message, or all messages up to a
    /// Sync.
    pub async fn begin_implicit(&mut self) {
        if self.transaction.is_none() {
            self.open(TransactionExtent::Message);
        }
    }

    /// Ends an implicit transaction; fails if the commit does. Has no effect inside BEGIN.
    pub fn end_implicit(&mut self, commit: bool) -> BoxFuture<'_, Result<(), SqlError>> {
        Box::pin(async move {
            if self.transaction.as_ref().is_none_or(OpenTransaction::is_block) {
                return Ok(());
            }
            if commit {
                return self.commit().await;
            }
            self.rollback().await;
            Ok(())
        })
    }

    /// Whether the commit may wait for a lock on a row.
    #[must_use]
    pub fn has_deferred_keys(&self) -> bool {
        self.transaction.as_ref().is_some_and(|open| !open.deferral.is_empty())
    }

    /// Commits an implicit transaction after its last statement. `cancel` ends a wait for a lock.
    pub fn commit_implicit(&mut self, cancel: CancellationToken) -> BoxFuture<'_, Result<(), SqlError>> {
        self.routine_state.host.caller().cancel = cancel;
        self.end_implicit(true)
    }

    /// Handles an error of a statement. An explicit transaction becomes failed, an implicit one is rolled back.
    pub fn on_error(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.copy = None;
            // A query that fails while its rows are sent has committed nothing, so its notifications are not in doubt.
            let is_uncommitted = !self.routine_state.is_in_write();
            self.forget_blind();
            self.routine_state.reset();
            if let Some(open) = &mut self.transaction {
                open.drop_statement();
            }
            match &mut self.transaction {
                Some(open) if !open.savepoints.is_empty() => self.fail_subtransaction().await,
                Some(open) if open.is_block() => {
                    open.health = TransactionHealth::Failed;
                    self.cursors.end(false);
                    // Nothing can be committed any more, so others need not wait for the ROLLBACK.
                    open.discard(&self.gateway).await;
                }
                Some(_) => self.rollback().await,
                None => {
                    self.notifications.abort(is_uncommitted);
                    self.settings().end_autocommit(false);
                }
            }
            self.unlock_after_error().await;
        })
    }

    pub(crate) fn check_not_failed(&self, statement: &Statement) -> Result<(), SqlError> {
        let ends =
            matches!(statement, Statement::Commit { .. } | Statement::Rollback { .. } | Statement::RollbackTo { .. });
        if ends || self.transaction_status() != TransactionStatus::Failed {
            return Ok(());
        }
        Err(SqlError::new(
            IN_FAILED_SQL_TRANSACTION,
            "current transaction is aborted, commands ignored until end of transaction block",
        ))
    }

    pub(crate) fn open(&mut self, extent: TransactionExtent) {
        self.open_at(extent, clock_us());
    }

    /// Opens a transaction for a statement that has begun without one, and may have read `now()` already.
    pub(crate) fn open_for_statement(&mut self, extent: TransactionExtent) {
        self.open_at(extent, self.routine_state.level.statement_us.unwrap_or_else(clock_us));
    }

    fn open_at(&mut self, extent: TransactionExtent, started_us: i64) {
        self.settings().begin();
        self.named = NamedTables::default();
        self.transaction = Some(OpenTransaction::new(extent, started_us));
    }

    pub(crate) async fn begin(
        &mut self,
        modes: &TransactionModes,
        start: bool,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        match &mut self.transaction {
            // Earlier statements of the same message become part of the transaction.
            Some(open) if !open.is_block() => open.extent = TransactionExtent::Block,
            Some(_) => self.notice("WARNING", ACTIVE_SQL_TRANSACTION, "there is already a transaction in progress"),
            None => self.open(TransactionExtent::Block),
        }
        self.set_transaction(modes, cancel).await?;
        let tag = if start { "START TRANSACTION" } else { "BEGIN" };
        Ok(done(tag))
    }

    pub(crate) async fn set_transaction(
        &mut self,
        modes: &TransactionModes,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        self.check_past_modes(modes)?;
        self.set_modes(modes, false)?;
        match &modes.as_of {
            Some(text) => Box::pin(self.go_to_past(text, cancel)).await,
            None => Ok(()),
        }
    }

    /// Sets the isolation level and the access mode, of the transaction or as the session's defaults.
    pub(crate) fn set_modes(&mut self, modes: &TransactionModes, session: bool) -> Result<(), SqlError> {
        let began = self.transaction.as_ref().is_some_and(OpenTransaction::has_run);
        if let Some(isolation) = modes.isolation {
            check_isolation(isolation)?;
            if began && !session && self.isolation() != isolation {
                let message = "SET TRANSACTION ISOLATION LEVEL must be called before any query";
                return Err(SqlError::new(ACTIVE_SQL_TRANSACTION, message));
            }
            let name = if session { "default_transaction_isolation" } else { "transaction_isolation" };
            self.settings().set(name, isolation.name(), !session)?;
        }
        if let Some(read_only) = modes.read_only {
            if !session && !read_only && self.settings().is_standby() {
                return Err(SqlError::unsupported("cannot set transaction read-write mode during recovery"));
            }
            if began && !session && !read_only && self.is_read_only() {
                return Err(SqlError::new(
                    ACTIVE_SQL_TRANSACTION,
                    "transaction read-write mode must be set before any query",
                ));
            }
            let name = if session { "default_transaction_read_only" } else { "transaction_read_only" };
            self.settings().set(name, if read_only { "on" } else { "off" }, !session)?;
        }
        Ok(())
    }

    /// Whether all statements of the open transaction read the same snapshot.
    pub(crate) fn keeps_snapshot(&self) -> bool {
        self.transaction.is_some() && self.isolation().keeps_snapshot()
    }

    /// Whether a statement goes on with the new version of a row that has changed since its snapshot (R20).
    pub(crate) fn follows_changed_rows(&self) -> bool {
        let name = if self.transaction.is_some() { "transaction_isolation" } else { "default_transaction_isolation" };
        SqlIsolation::parse(self.settings().text(name)).is_none_or(|isolation| !isolation.keeps_snapshot())
    }

    /// Whether a statement that is its own transaction must leave that open, for the locks of its next attempt.
    pub(crate) fn passes_locks_on<T>(&self, result: &Result<T, SqlError>) -> bool {
        result.as_ref().is_err_and(|error| self.keeps_locks_after(error))
    }

    pub(crate) fn keeps_locks_after(&self, error: &SqlError) -> bool {
        let is_repeated = self.priority > 0;
        is_repeated && error.conflict == Some(ConflictKind::ChangedRows)
    }

    fn isolation(&self) -> SqlIsolation {
        if self.past().is_some() {
            return SqlIsolation::RepeatableRead;
        }
        SqlIsolation::parse(self.settings().text("transaction_isolation")).unwrap_or(SqlIsolation::ReadCommitted)
    }

    pub(crate) fn is_read_only(&self) -> bool {
        let name = if self.transaction.is_some() { "transaction_read_only" } else { "default_transaction_read_only" };
        self.past().is_some() || self.settings().is_on(name)
    }

    pub(crate) fn check_may_write(&self, what: &str) -> Result<(), SqlError> {
        if self.is_read_only() || self.gateway.cluster.catalog.current().is_standby() {
            return Err(SqlError::new(
                READ_ONLY_SQL_TRANSACTION,
                format!("cannot execute {what} in a read-only transaction"),
            ));
        }
        Ok(())
    }

    pub(crate) async fn end(&mut self, commits: bool, chain: bool) -> Result<StatementOutcome, SqlError> {
        let Some(open) = &self.transaction else {
            if chain {
                let what = if commits { "COMMIT" } else { "ROLLBACK" };
                return Err(SqlError::new(
                    NO_ACTIVE_SQL_TRANSACTION,
                    format!("{what} AND CHAIN can only be used in transaction blocks"),
                ));
            }
            self.notice("WARNING", NO_ACTIVE_SQL_TRANSACTION, "there is no transaction in progress");
            return Ok(end_outcome(commits));
        };
        let (failed, implicit) = (open.has_failed(), !open.is_block());
        if implicit {
            self.notice("WARNING", NO_ACTIVE_SQL_TRANSACTION, "there is no transaction in progress");
        }
        let commits = commits && !failed;
        let modes = chain.then(|| TransactionModes {
            isolation: Some(self.isolation()),
            read_only: Some(self.is_read_only()),
            as_of: None,
        });
        let mark = self.past().map(|past| past.time_entry);
        if commits {
            self.commit().await?;
        } else {
            self.rollback().await;
        }
        if let Some(modes) = modes {
            self.open(TransactionExtent::Block);
            self.set_modes(&modes, false)?;
            mark.map_or(Ok(()), |mark| self.read_at(mark))?;
        }
        Ok(end_outcome(commits))
    }

    pub(crate) async fn commit(&mut self) -> Result<(), SqlError> {
        if let Err(error) = self.before_commit().await {
            let error = self.blame_lost_write(error).await;
            self.notifications.finish(Some(&error));
            self.rollback().await;
            return Err(error);
        }
        let Some(open) = self.transaction.take() else { return Ok(()) };
        let has_changes = open.writes.is_some() || !open.ddl.is_empty();
        let committed = self.commit_open(open).await;
        self.has_committed |= has_changes && committed.is_ok();
        self.notifications.finish(committed.as_ref().err());
        self.gateway.table_locks.end(self.pid);
        self.note_snapshot();
        self.cursors.end(committed.is_ok());
        self.settings().end(committed.is_ok());
        committed
    }

    async fn before_commit(&mut self) -> Result<(), SqlError> {
        self.check_pending_ddl_at_commit().await?;
        self.cursors.hold().await?;
        let Some(open) = &mut self.transaction else { return Ok(()) };
        open.absorb_deferred();
        let has_ddl = !open.ddl.is_empty() || open.pending_ddl.is_some() || !open.overlay.dropped_chunks.is_empty();
        if open.is_block() {
            self.commits_after_insert = !has_ddl && open.inserts().has_inserted;
        }
        let has_deferred_checks = !open.deferral.is_empty();
        if open.removes_values || !open.overlay.dropped_chunks.is_empty() {
            Box::pin(self.archive_before_removal()).await;
        }
        if !has_ddl && !has_deferred_checks && !self.acts_on_commit() {
            self.notifications.prepare(meta_deadline()).await?;
            return self.dml().flush_inserts_to_commit().await;
        }
        // A deferred key may wait for a lock.
        let cancel = self.routine_state.cancel();
        self.dml().flush_inserts().await?;
        self.write_executor().check_deferred(true, &cancel).await?;
        // ON COMMIT belongs to the definition of a temporary table, not to the statement that commits.
        let needs_audit = self.needs_audit;
        Box::pin(self.act_on_commit()).await?;
        self.needs_audit = needs_audit;
        Box::pin(self.wait_for_late_readers()).await?;
        Box::pin(self.lock_altered_tables()).await?;
        self.notifications.prepare(meta_deadline()).await?;
        Box::pin(self.check_still_empty()).await?;
        self.open_mut()?.drop_chunks_at_commit()?;
        Box::pin(self.prepare_pending_ddl()).await
    }

    /// Lets the archive have the last state of the rows that are about to go (R54).
    pub(crate) async fn archive_before_removal(&mut self) {
        if let Some(warning) = self.gateway.backups.archive_before_removal().await {
            self.notice("WARNING", WARNING, warning);
        }
    }

    async fn commit_open(&mut self, open: OpenTransaction) -> Result<(), SqlError> {
        let OpenTransaction { rows, pending_ddl, mut ddl, .. } = open;
        let writes = rows.writes;
        let cluster = &self.gateway.cluster;
        end_pending(&self.gateway, &mut ddl);
        let sealed = self.seal_for(&mut ddl).await?;
        let committed = match pending_ddl {
            Some(pending_ddl) => {
                writes.unwrap_or_else(|| self.gateway.transactions.begin()).commit_with(pending_ddl, ddl).await
            }
            // The transaction has either DDL or rows. Its locks end last.
            None => {
                async {
                    if !ddl.is_empty() {
                        cluster.meta.propose(MetaCommand::Batch(ddl), meta_deadline()).await?;
                    }
                    if let Some(writes) = writes {
                        writes.commit().await?;
                    }
                    Ok(())
                }
                .await
            }
        };
        if committed.as_ref().is_err_and(|rejection| !matches!(rejection, Rejection::OutcomeUnknown(_))) {
            cluster.reopen(sealed);
        }
        Ok(committed?)
    }

    pub(crate) async fn rollback(&mut self) {
        self.notifications.abort(self.transaction.is_some());
        self.cursors.end(false);
        let Some(mut open) = self.transaction.take() else { return };
        open.discard(&self.gateway).await;
        self.gateway.table_locks.end(self.pid);
        self.note_snapshot();
        self.settings().end(false);
    }

    /// Gets a timestamp and the catalog for the next statement (R1, R2).
    pub(crate) async fn statement_snapshot(
        &mut self,
        cancel: &CancellationToken,
    ) -> Result<StatementSnapshot, SqlError> {
        if let Some(open) = &mut self.transaction
            && let Some(pinned) = open.pinned.clone()
        {
            return Ok(StatementSnapshot { command: open.next_command(), ..pinned });
        }
        if let Some(past) = self.past().cloned() {
            return Box::pin(self.past_snapshot(past, cancel)).await;
        }
        let keeps = self.keeps_snapshot();
        let (snapshot, version, view) = match self.transaction.as_ref().and_then(|open| open.snapshot).filter(|_| keeps)
        {
            Some((snapshot, version)) => (
                snapshot,
                version,
                cancellable(cancel, self.gateway.cluster.catalog.wait_for(version, meta_deadline())).await?,
            ),
            None => cancellable(cancel, self.gateway.transactions.snapshot(meta_deadline())).await?,
        };
        self.check_pending_ddl()?;
        if keeps && self.transaction.as_ref().is_some_and(|open| open.snapshot.is_none()) {
            view.check_replayed()?;
        }
        let mut command = CommandId(0);
        if let Some(open) = &mut self.transaction {
            // R21: this snapshot may see rows that others wrote under the keys of an aborted transaction.
            open.writes.as_ref().map(|writes| writes.check_locks_kept()).transpose()?;
            open.absorb_deferred();
            if keeps && let Some(table) = self.named.replaced_in(&view) {
                return Err(Rejection::Conflict(format!("table \"{table}\" was dropped or changed")).into());
            }
            if keeps
                && let Some(before) = open.last_view.replace(Arc::clone(&view))
                && let Some(table) = self.named.shrunk_since(&before, &view)
            {
                return Err(Rejection::Conflict(format!("chunks of table \"{table}\" were dropped")).into());
            }
            open.snapshot = keeps.then_some((snapshot, version));
            if keeps {
                open.first_view.get_or_insert_with(|| Arc::clone(&view));
            }
            command = open.next_command();
            self.note_snapshot();
        }
        Ok(StatementSnapshot { ts: snapshot, version, view, command, unseen: command })
    }

    /// The open transaction of a statement that always runs in one.
    pub(crate) fn open_mut(&mut self) -> Result<&mut OpenTransaction, SqlError> {
        self.transaction.as_mut().ok_or_else(|| SqlError::new(INTERNAL_ERROR, "the statement needs a transaction"))
    }

    pub(crate) fn is_alone(&self) -> bool {
        self.transaction.as_ref().is_none_or(|open| open.extent == TransactionExtent::Statement)
    }

    /// Whether the session is between BEGIN and the end of that transaction.
    pub(crate) fn is_in_block(&self) -> bool {
        self.transaction.as_ref().is_some_and(OpenTransaction::is_block)
    }

    pub(crate) fn lock_wait(&self) -> LockWait {
        self.settings().lock_wait()
    }

    /// The snapshot, version and own writes that a statement reads by.
    pub(crate) fn read_stamp(&self, snapshot: &StatementSnapshot) -> ReadStamp {
        let own = self.transaction.as_ref().and_then(|open| open.writes.as_ref());
        ReadStamp {
            snapshot: snapshot.ts,
            version: snapshot.version,
            own: own.map(|writes| (writes.id(), snapshot.unseen)),
            query: self.gateway.next_query(),
        }
    }
}

fn check_isolation(isolation: SqlIsolation) -> Result<(), SqlError> {
    if isolation == SqlIsolation::Serializable {
        return Err(SqlError::unsupported("isolation level SERIALIZABLE is not supported")
            .with_hint("REPEATABLE READ is snapshot isolation."));
    }
    Ok(())
}

fn end_outcome(commits: bool) -> StatementOutcome {
    if commits { done("COMMIT") } else { StatementOutcome::Done { tag: CommandTag::Rollback } }
}
