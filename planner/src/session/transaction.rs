//! The open transaction of a session: its snapshot, its writes, its DDL, and its end.
//!
//! DDL and rows are two commits. COMMIT first proposes the DDL as one catalog entry, and then commits the rows.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use meridian_client::cluster::transaction::StatementStamp;
use meridian_client::cluster::{CatalogView, Transaction};
use meridian_proto::command::Command;
use meridian_proto::object::ObjectKind;
use meridian_proto::{CatalogVersion, CommandId, Refusal, Ts};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::savepoints::Savepoint;
use super::{Session, TransactionStatus};
use crate::error::SqlError;
use crate::exec::catalog::{Deferred, NamedTables, Overlay};
use crate::exec::source::ReadStamp;
use crate::exec::stream::cancellable;
use crate::outcome::Outcome;
use crate::sql::functions::session::clock_us;
use crate::sql::statement::{Isolation, Statement, TransactionModes};

/// Maximum wait for the meta group. After that a statement fails with 57P03.
pub(super) const META_TIMEOUT: Duration = Duration::from_secs(15);

/// A transaction that was started by BEGIN, or by a message with several statements.
pub(super) struct Open {
    /// Whether the transaction ends with the message that started it.
    pub implicit: bool,
    pub failed: bool,
    pub started_us: i64,
    /// Transaction on the data nodes; started by the first write.
    pub writes: Option<Transaction>,
    /// Number of the next statement.
    pub command: u32,
    /// Snapshot of the first statement, which REPEATABLE READ keeps.
    pub snapshot: Option<(Ts, CatalogVersion)>,
    pub named: NamedTables,
    pub ddl: Vec<Command>,
    /// Changes by functions of the last statement.
    pub deferred: Deferred,
    pub overlay: Overlay,
    pub overlay_bytes: usize,
    pub savepoints: Vec<Savepoint>,
    /// Number of statements that may have sent rows to data nodes.
    pub writers: u64,
    /// Statements to run after the commit, which adapt existing rows to altered tables.
    pub follow_ups: Vec<String>,
}

/// The snapshot and the catalog with which a statement runs.
#[derive(Clone)]
pub(super) struct Moment {
    pub snapshot: Ts,
    pub version: CatalogVersion,
    pub view: Arc<CatalogView>,
    pub command: CommandId,
}

impl Moment {
    pub fn stamp(&self) -> StatementStamp {
        StatementStamp { snapshot: self.snapshot, version: self.version, command: self.command }
    }
}

pub(crate) fn meta_deadline() -> Instant {
    Instant::now() + META_TIMEOUT
}

impl Session {
    #[must_use]
    pub fn transaction_status(&self) -> TransactionStatus {
        match &self.transaction {
            Some(open) if open.failed => TransactionStatus::Failed,
            Some(open) if !open.implicit => TransactionStatus::Open,
            _ => TransactionStatus::Idle,
        }
    }

    /// Starts an implicit transaction. It contains all statements of one simple Query message, or all messages up to a
    /// Sync.
    pub async fn begin_implicit(&mut self) {
        if self.transaction.is_none() {
            self.open(true);
        }
    }

    /// Ends an implicit transaction; fails if the commit does. Has no effect inside BEGIN.
    pub async fn end_implicit(&mut self, commit: bool) -> Result<(), SqlError> {
        if !self.transaction.as_ref().is_some_and(|open| open.implicit) {
            return Ok(());
        }
        if commit {
            return self.commit().await;
        }
        self.rollback().await;
        Ok(())
    }

    /// Handles an error of a statement. An explicit transaction becomes failed, an implicit one is rolled back.
    pub async fn on_error(&mut self) {
        self.copy = None;
        match &mut self.transaction {
            // ROLLBACK TO may need the transaction's whole state.
            Some(open) if !open.savepoints.is_empty() => open.failed = true,
            Some(open) if !open.implicit => {
                open.failed = true;
                self.cursors.end(false);
                open.overlay = Overlay::default();
                open.ddl.clear();
                open.deferred.take();
                // The staged rows can never be committed, so data nodes may discard them now.
                if let Some(writes) = open.writes.take() {
                    writes.abort().await;
                }
            }
            Some(_) => self.rollback().await,
            None => {}
        }
    }

    pub(super) fn check_not_failed(&self, statement: &Statement) -> Result<(), SqlError> {
        let ends =
            matches!(statement, Statement::Commit { .. } | Statement::Rollback { .. } | Statement::RollbackTo { .. });
        if ends || self.transaction_status() != TransactionStatus::Failed {
            return Ok(());
        }
        Err(SqlError::new("25P02", "current transaction is aborted, commands ignored until end of transaction block"))
    }

    fn open(&mut self, implicit: bool) {
        let isolation = self.settings().text("default_transaction_isolation").to_owned();
        let read_only = self.settings().text("default_transaction_read_only").to_owned();
        let mut settings = self.settings();
        settings.begin();
        // These values come from the settings themselves, so they are always valid.
        let _ = settings.set("transaction_isolation", &isolation, true);
        let _ = settings.set("transaction_read_only", &read_only, true);
        drop(settings);
        self.transaction = Some(Open {
            implicit,
            failed: false,
            started_us: clock_us(),
            writes: None,
            command: 0,
            snapshot: None,
            named: NamedTables::default(),
            ddl: Vec::new(),
            deferred: Deferred::default(),
            overlay: Overlay::default(),
            overlay_bytes: 0,
            savepoints: Vec::new(),
            writers: 0,
            follow_ups: Vec::new(),
        });
    }

    pub(super) fn begin(&mut self, modes: TransactionModes, start: bool) -> Result<Outcome, SqlError> {
        match &mut self.transaction {
            // Earlier statements of the same message become part of the transaction.
            Some(open) if open.implicit => open.implicit = false,
            Some(_) => self.notice("WARNING", "25001", "there is already a transaction in progress"),
            None => self.open(false),
        }
        self.set_modes(modes, false)?;
        let tag = if start { "START TRANSACTION" } else { "BEGIN" };
        Ok(Outcome::Done { tag: tag.to_owned() })
    }

    /// SET TRANSACTION or SET SESSION CHARACTERISTICS.
    pub(super) fn set_modes(&mut self, modes: TransactionModes, session: bool) -> Result<(), SqlError> {
        if let Some(isolation) = modes.isolation {
            check_isolation(isolation)?;
            let began = self.transaction.as_ref().is_some_and(|open| open.command > 0);
            if began && !session && self.isolation() != isolation {
                let message = "SET TRANSACTION ISOLATION LEVEL must be called before any query";
                return Err(SqlError::new("25001", message));
            }
            let name = if session { "default_transaction_isolation" } else { "transaction_isolation" };
            self.settings().set(name, isolation.name(), !session)?;
        }
        if let Some(read_only) = modes.read_only {
            let name = if session { "default_transaction_read_only" } else { "transaction_read_only" };
            self.settings().set(name, if read_only { "on" } else { "off" }, !session)?;
        }
        Ok(())
    }

    /// Whether all statements of the open transaction read the same snapshot.
    pub(super) fn keeps_snapshot(&self) -> bool {
        self.transaction.is_some() && self.isolation().keeps_snapshot()
    }

    fn isolation(&self) -> Isolation {
        Isolation::parse(self.settings().text("transaction_isolation")).unwrap_or(Isolation::ReadCommitted)
    }

    pub(super) fn is_read_only(&self) -> bool {
        let name = if self.transaction.is_some() { "transaction_read_only" } else { "default_transaction_read_only" };
        self.settings().is_on(name)
    }

    pub(super) fn check_may_write(&self, what: &str) -> Result<(), SqlError> {
        if self.is_read_only() {
            return Err(SqlError::new("25006", format!("cannot execute {what} in a read-only transaction")));
        }
        Ok(())
    }

    pub(super) async fn end(&mut self, commits: bool, chain: bool) -> Result<Outcome, SqlError> {
        let Some(open) = &self.transaction else {
            if chain {
                let what = if commits { "COMMIT" } else { "ROLLBACK" };
                return Err(SqlError::new("25P01", format!("{what} AND CHAIN can only be used in transaction blocks")));
            }
            self.notice("WARNING", "25P01", "there is no transaction in progress");
            return Ok(Outcome::Done { tag: if commits { "COMMIT" } else { "ROLLBACK" }.to_owned() });
        };
        let (failed, implicit) = (open.failed, open.implicit);
        if implicit {
            self.notice("WARNING", "25P01", "there is no transaction in progress");
        }
        let commits = commits && !failed;
        if commits {
            self.commit().await?;
        } else {
            self.rollback().await;
        }
        if chain {
            self.open(false);
        }
        Ok(Outcome::Done { tag: if commits { "COMMIT" } else { "ROLLBACK" }.to_owned() })
    }

    pub(super) async fn commit(&mut self) -> Result<(), SqlError> {
        if let Err(error) = self.cursors.hold().await {
            self.rollback().await;
            return Err(error);
        }
        let Some(mut open) = self.transaction.take() else { return Ok(()) };
        open.settle();
        let follow_ups = std::mem::take(&mut open.follow_ups);
        let committed = self.commit_open(open).await;
        self.cursors.end(committed.is_ok());
        self.settings().end(committed.is_ok());
        if committed.is_ok() && !follow_ups.is_empty() {
            Box::pin(self.run_steps(&follow_ups, &CancellationToken::new())).await?;
        }
        committed
    }

    async fn commit_open(&mut self, open: Open) -> Result<(), SqlError> {
        let mut writes = open.writes;
        let has_ddl = !open.ddl.is_empty();
        if has_ddl {
            let version = match self.commit_ddl(open.ddl).await {
                Ok(version) => version,
                Err(refusal) => {
                    if let Some(writes) = writes {
                        writes.abort().await;
                    }
                    return Err(refusal.into());
                }
            };
            let rows: Vec<_> = open.overlay.created.into_iter().filter(|pending| !pending.rows.is_empty()).collect();
            if !rows.is_empty() {
                let stamped = self.gateway.cluster.meta.timestamp(meta_deadline()).await;
                let (snapshot, newest) = stamped.map_err(partly_applied)?;
                let version = version.max(newest);
                let arrived = self.gateway.cluster.catalog.wait_for(version, meta_deadline()).await;
                let view = arrived.map_err(partly_applied)?;
                let stamp = StatementStamp { snapshot, version, command: CommandId(open.command) };
                let writes = writes.get_or_insert_with(|| self.gateway.transactions.begin());
                for pending in rows {
                    let table = view.table_by_name(&pending.table.namespace, &pending.table.name);
                    let dropped = || Refusal::Conflict(format!("table {} was dropped", pending.table.name));
                    let table = table.ok_or_else(dropped).map_err(partly_applied)?;
                    for batch in pending.rows {
                        writes.send(table, batch, stamp).await.map_err(partly_applied)?;
                    }
                }
            }
        }
        let Some(writes) = writes else { return Ok(()) };
        let committed = writes.commit().await.map_err(Refusal::from);
        committed.map_err(|refusal| if has_ddl { partly_applied(refusal) } else { refusal })?;
        Ok(())
    }

    /// Proposes all DDL of a transaction as one catalog entry.
    async fn commit_ddl(&self, mut ddl: Vec<Command>) -> Result<CatalogVersion, Refusal> {
        let cluster = &self.gateway.cluster;
        self.end_pending(&mut ddl);
        let sealed = self.seal_for(&mut ddl).await?;
        match cluster.meta.propose(Command::Batch(ddl), meta_deadline()).await {
            Ok((_, version)) => Ok(version),
            Err(unknown @ Refusal::OutcomeUnknown(_)) => Err(unknown),
            Err(refusal) => {
                cluster.reopen(sealed);
                Err(refusal)
            }
        }
    }

    /// Saves the current values of sequences that the transaction created, so that they continue from there.
    fn end_pending(&self, ddl: &mut [Command]) {
        for command in ddl {
            if let Command::CreateObject { object, .. } = command
                && let Some(left) = self.gateway.sequences.end_pending(object.oid)
            {
                object.kind = ObjectKind::Sequence(left);
            }
        }
    }

    pub(super) async fn rollback(&mut self) {
        self.cursors.end(false);
        let Some(mut open) = self.transaction.take() else { return };
        self.end_pending(&mut open.ddl);
        if let Some(writes) = open.writes {
            writes.abort().await;
        }
        self.settings().end(false);
    }

    /// Gets a timestamp and the catalog for the next statement (R1, R2).
    pub(super) async fn moment(&mut self, cancel: &CancellationToken) -> Result<Moment, SqlError> {
        let gateway = Arc::clone(&self.gateway);
        let keeps = self.keeps_snapshot();
        let kept = self.transaction.as_ref().and_then(|open| open.snapshot).filter(|_| keeps);
        let (snapshot, version) = match kept {
            Some(kept) => kept,
            None => cancellable(cancel, gateway.cluster.meta.timestamp(meta_deadline())).await?,
        };
        let view = cancellable(cancel, gateway.cluster.catalog.wait_for(version, meta_deadline())).await?;
        let mut command = 0;
        if let Some(open) = &mut self.transaction {
            open.settle();
            if let Some(table) = open.named.changed_in(&view).filter(|_| keeps) {
                return Err(Refusal::Conflict(format!("table \"{table}\" was dropped or changed")).into());
            }
            open.snapshot = keeps.then_some((snapshot, version));
            command = open.command;
            open.command += 1;
        }
        Ok(Moment { snapshot, version, view, command: CommandId(command) })
    }

    /// The snapshot, version and own writes that a statement reads by.
    pub(super) fn read_stamp(&self, moment: &Moment) -> ReadStamp {
        let own = self.transaction.as_ref().and_then(|open| open.writes.as_ref());
        ReadStamp {
            snapshot: moment.snapshot,
            version: moment.version,
            own: own.map(|writes| (writes.id(), moment.command)),
            query: self.gateway.next_query(),
        }
    }

    /// Keeps rows in memory until the commit, for a table that this transaction created.
    pub(super) fn keep_rows(&mut self, index: usize, batch: RecordBatch) -> Result<(), SqlError> {
        let Some(open) = &mut self.transaction else {
            return Err(SqlError::new("XX000", "rows of an uncommitted table outside of its transaction"));
        };
        open.overlay_bytes += batch.get_array_memory_size();
        if open.overlay_bytes > PENDING_BYTES_MAX {
            let message = "too many rows for a table that the same transaction created";
            return Err(SqlError::unsupported(message).with_hint(format!(
                "COMMIT the CREATE TABLE first; up to {} MiB of rows can go with it in one transaction.",
                PENDING_BYTES_MAX >> 20
            )));
        }
        open.overlay.created[index].rows.push(batch);
        Ok(())
    }
}

impl Open {
    /// Makes the changes by functions a part of the DDL, in the order of the statements.
    pub(super) fn settle(&mut self) {
        for command in self.deferred.take() {
            if !matches!(command, Command::ChangeDimensions(_)) {
                self.overlay.jobs.push(command.clone());
            }
            self.ddl.push(command);
        }
    }
}

/// Maximum size of rows in memory for tables that are not committed yet.
const PENDING_BYTES_MAX: usize = 64 << 20;

/// Changes an error of the rows' commit after the DDL was committed. Such an error must not claim that nothing was
/// applied (R25).
fn partly_applied(refusal: Refusal) -> Refusal {
    match refusal {
        Refusal::OutcomeUnknown(_) => refusal,
        refusal => Refusal::OutcomeUnknown(format!("the tables were changed, the rows not written: {refusal}")),
    }
}

fn check_isolation(isolation: Isolation) -> Result<(), SqlError> {
    if isolation == Isolation::Serializable {
        return Err(SqlError::unsupported("isolation level SERIALIZABLE is not supported")
            .with_hint("REPEATABLE READ is snapshot isolation."));
    }
    Ok(())
}
