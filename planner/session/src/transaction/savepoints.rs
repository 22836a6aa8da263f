//! Savepoints. The session restores its own part of a transaction, which are tables and settings. Data nodes discard
//! the rows that they received since the savepoint.

use meridian_cluster::{LockMark, Transaction};
use meridian_planner_base::command_tag::CommandTag;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::table_locks::next_number;
use meridian_proto::sqlstate::{INVALID_SAVEPOINT_SPECIFICATION, NO_ACTIVE_SQL_TRANSACTION};
use meridian_proto::{CommandId, Rejection};

use crate::results::done;
use crate::session::Session;
use crate::state::open_transaction::{OpenTransaction, TransactionHealth, end_pending};
use crate::state::saved::{RollbackPoint, SavepointState};
use meridian_planner_write::parts::replaced::ReplacedRows;

fn outside(what: &str) -> SqlError {
    SqlError::new(NO_ACTIVE_SQL_TRANSACTION, format!("{what} can only be used in transaction blocks"))
}

impl Session {
    fn block(&mut self, what: &str) -> Result<&mut OpenTransaction, SqlError> {
        self.transaction.as_mut().filter(|open| open.is_block()).ok_or_else(|| outside(what))
    }

    pub(crate) fn savepoint(&mut self, name: &str) -> Result<StatementOutcome, SqlError> {
        let (settings, cursors) = (self.settings().clone(), self.cursors.mark());
        let open = self.block("SAVEPOINT")?;
        let savepoint =
            SavepointState { name: name.to_owned(), rollback_point: open.rollback_point(), settings, cursors };
        open.savepoints.push(savepoint);
        Ok(done("SAVEPOINT"))
    }

    /// Removes the savepoint and all later ones. The changes since then are kept.
    pub(crate) fn release(&mut self, name: &str) -> Result<StatementOutcome, SqlError> {
        let open = self.block("RELEASE SAVEPOINT")?;
        let place = open.savepoint(name)?;
        let was_read_only = open.savepoints[place].settings.is_on("transaction_read_only");
        open.savepoints.truncate(place);

        // Unlike other settings, READ ONLY ends with its savepoint.
        if !was_read_only && self.past().is_none() && self.is_read_only() {
            self.settings().set("transaction_read_only", "off", true)?;
        }
        Ok(done("RELEASE"))
    }

    /// Undoes all changes since the savepoint. The savepoint itself is kept, and can be used again.
    pub(crate) async fn rollback_to(&mut self, name: &str) -> Result<StatementOutcome, SqlError> {
        let open = self.block("ROLLBACK TO SAVEPOINT")?;
        let place = open.savepoint(name)?;
        let savepoint = &open.savepoints[place];
        let (mark, settings, cursors) =
            (savepoint.rollback_point.clone(), savepoint.settings.clone(), savepoint.cursors);
        open.savepoints.truncate(place + 1);
        self.roll_back_subtransaction(mark).await?;
        self.open_mut()?.health = TransactionHealth::Active;
        self.settings().roll_back_to(settings);
        self.cursors.end_since(cursors);
        Ok(StatementOutcome::Done { tag: CommandTag::Rollback })
    }

    /// Fails a transaction, and undoes the work since its last savepoint. Others then need not wait for ROLLBACK TO.
    pub(super) async fn fail_subtransaction(&mut self) {
        let Some(open) = self.transaction.as_mut().filter(|open| !open.has_failed()) else { return };
        open.health = TransactionHealth::Failed;

        let point = open.savepoints.last().expect("the transaction has a savepoint").rollback_point.clone();
        // ROLLBACK TO tries again, and reports a failure.
        drop(Box::pin(self.roll_back_subtransaction(point)).await);
    }

    /// Like [`Self::undo_to`], and releases the later locks on rows and keys (R58).
    pub(crate) async fn roll_back_subtransaction(&mut self, point: RollbackPoint) -> Result<(), SqlError> {
        let mark = point.locks;
        self.undo_to(point).await?;

        if let Some(writes) = self.transaction.as_mut().and_then(|open| open.writes.as_mut()) {
            Box::pin(writes.release_since(mark)).await;
        }
        Ok(())
    }

    /// Undoes the rows and the DDL since a rollback point.
    pub(crate) async fn undo_to(&mut self, mark: RollbackPoint) -> Result<(), SqlError> {
        if self.transaction.is_none() {
            return Ok(());
        }

        let number = mark.number;
        self.undo_changes(mark).await?;
        self.roll_back_table_locks(number).await
    }

    /// Like [`Self::undo_to`], but all locks on rows and tables stay.
    pub(super) async fn undo_keeping_locks(&mut self, mut mark: RollbackPoint) -> Result<(), SqlError> {
        mark.had_writes |= self.transaction.as_ref().is_some_and(|open| open.writes.is_some());
        self.undo_changes(mark).await
    }

    async fn undo_changes(&mut self, mark: RollbackPoint) -> Result<(), SqlError> {
        let Some(open) = &mut self.transaction else { return Ok(()) };
        // A COPY that is dropped while it checks keys takes the transaction's writes with it.
        if mark.had_writes && open.writes.is_none() {
            return Err(Rejection::Aborted("a statement was interrupted while it checked keys".to_owned()).into());
        }
        self.notifications.roll_back_to(mark.number);
        open.inserts_mut().buffer = None;
        open.deferred.take();
        end_pending(&self.gateway, &mut open.ddl.split_off(mark.ddl_count));
        open.overlay = mark.overlay;
        open.deferral.modes = mark.constraints;
        open.replaced_mut().iter_mut().for_each(|replaced| replaced.roll_back_to(mark.replaced_count));
        if let Some(writes) = open.rows.writes.take_if(|_| !mark.had_writes && open.fenced.is_empty()) {
            writes.abort().await;
        }
        if let Some(writes) = &mut open.writes {
            writes.undo(CommandId(mark.command)).await?;
        }
        open.hide_chunks_again();
        Box::pin(self.restore_stored_columns()).await
    }

    /// Releases the table locks since a rollback point, except for those that stand for remaining row locks.
    async fn roll_back_table_locks(&mut self, mark: u64) -> Result<(), SqlError> {
        if let Some(writes) = self.transaction.as_ref().and_then(|open| open.writes.as_ref()) {
            self.gateway.table_locks.keep_row_share(self.pid, mark, |table| writes.has_used_table(table));
        }
        self.unlock_tables_since(mark).await
    }

    /// Releases the table locks since a failed transaction's last savepoint. Without one, all its locks end.
    pub(crate) async fn unlock_after_error(&mut self) {
        match self.transaction.as_ref().and_then(|open| open.savepoints.last()).map(|last| &last.rollback_point) {
            // ROLLBACK TO tries again. It ends all row locks only if there were no writes before the savepoint.
            Some(point) if point.had_writes => drop(self.roll_back_table_locks(point.number).await),
            Some(point) => drop(self.unlock_tables_since(point.number).await),
            None => {
                self.gateway.table_locks.end(self.pid);
                self.gateway.locks.end(self.pid, true);
            }
        }
    }
}

impl OpenTransaction {
    pub(crate) fn rollback_point(&mut self) -> RollbackPoint {
        self.absorb_deferred();
        RollbackPoint {
            ddl_count: self.ddl.len(),
            overlay: self.overlay.clone(),
            constraints: self.deferral.modes.clone(),
            replaced_count: self.replaced().map_or(0, ReplacedRows::batch_count),
            had_writes: self.writes.is_some(),
            locks: self.writes.as_mut().map_or_else(LockMark::default, Transaction::mark_locks),
            command: self.command,
            number: next_number(),
        }
    }

    /// The index of the newest savepoint with this name.
    fn savepoint(&self, name: &str) -> Result<usize, SqlError> {
        let place = self.savepoints.iter().rposition(|savepoint| savepoint.name == name);
        place.ok_or_else(|| {
            SqlError::new(INVALID_SAVEPOINT_SPECIFICATION, format!("savepoint \"{name}\" does not exist"))
        })
    }
}
