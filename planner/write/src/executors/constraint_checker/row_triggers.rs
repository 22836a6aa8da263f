//! The triggers and functions of the rows that a checker changes. The checker has the transaction's writes, and lends
//! them back.

use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::object::TriggerEvent;
use meridian_proto::sqlstate::INTERNAL_ERROR;

use super::ConstraintChecker;
use crate::executors::executor::WriteExecutor;
use crate::host::RoutineLoan;
use crate::parts::after_events::{AfterEvent, event_of};
use crate::parts::pending_rows::{PendingSet, changed_twice};
use crate::parts::row_identity::hashes_of_rows;
use crate::parts::write_state::ActiveTriggers;
use crate::statement_snapshot::StatementSnapshot;

/// The rows that BEFORE triggers have let pass, with their old and new versions.
pub(crate) type PassedRows = (BooleanArray, RecordBatch, RecordBatch);

/// The transaction, while functions have it, and the rows that they must leave alone.
pub(super) struct CallLoan {
    loan: Option<RoutineLoan>,
    pending: Arc<PendingSet>,
}

impl ConstraintChecker {
    pub(super) fn triggers(&self) -> Option<&ActiveTriggers> {
        self.host.as_ref()?.write_state().triggers.as_deref()
    }

    pub(super) fn keep_for_transition_tables(
        &mut self,
        table: &Table,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
    ) -> Result<(), SqlError> {
        match self.host.as_mut().and_then(|host| host.write_state_mut().triggers.as_mut()) {
            Some(active) if deleted.num_rows() > 0 => {
                active.transitions.push(table.id, event_of(deleted, inserted), deleted, inserted)
            }
            _ => Ok(()),
        }
    }

    /// Tells enclosing statements of a change of their rows. It is rejected if those rows are not known yet.
    pub(super) fn check_not_pending(&self, table: &Table, deleted: &RecordBatch) -> Result<(), SqlError> {
        for (_, rows) in self.pending.iter().filter(|(id, _)| *id == table.id && deleted.num_rows() > 0) {
            rows.as_ref().ok_or_else(|| changed_twice(table))?.note_changed(&hashes_of_rows(table, deleted)?);
        }
        Ok(())
    }

    /// Fires the BEFORE STATEMENT triggers of an action, which is a statement even if it finds no row. The result is
    /// for [`Self::end_action`].
    pub(super) async fn begin_action(
        &mut self,
        table: &Arc<Table>,
        event: TriggerEvent,
        assigned: &[usize],
    ) -> Result<Option<AfterEvent>, SqlError> {
        let Some(mut executor) = self.lend_writes(table)? else { return Ok(None) };
        executor.triggers_mut()?.is_within_action = true;
        let begun = Box::pin(executor.begin_event(table, event, assigned)).await;
        self.reclaim_writes().and(begun)
    }

    pub(super) fn end_action(&mut self, after: Option<AfterEvent>) {
        self.events.extend(after);
        if let Some(triggers) = self.host.as_mut().and_then(|host| host.write_state_mut().triggers.as_mut()) {
            triggers.is_within_action = false;
        }
    }

    /// Fires the BEFORE triggers for rows that were read at `snapshot`, and are about to be replaced or deleted.
    pub(crate) fn fire_before<'a>(
        &'a mut self,
        table: &'a Arc<Table>,
        deleted: RecordBatch,
        inserted: RecordBatch,
        snapshot: &'a StatementSnapshot,
    ) -> BoxFuture<'a, Result<PassedRows, SqlError>> {
        Box::pin(async move {
            if self.triggers().is_none() || deleted.num_rows() == 0 || !self.catalog.has_triggers(table.id) {
                return Ok(all_passed(deleted, inserted));
            }

            // A conflict repeats the statement, and should do so before a trigger has taken values of a sequence.
            self.lock_change(table, &deleted, &inserted, snapshot).await?;
            let Some(mut executor) = self.lend_writes(table)? else { return Ok(all_passed(deleted, inserted)) };
            let passed = executor.fire_before(table, deleted, inserted).await;
            self.reclaim_writes().and(passed)
        })
    }

    /// `None` if no trigger of the table can fire. Otherwise [`Self::reclaim_writes`] must follow.
    fn lend_writes(&mut self, table: &Table) -> Result<Option<WriteExecutor<'_>>, SqlError> {
        if self.triggers().is_some() && self.catalog.has_triggers(table.id) {
            self.host_with_writes()
        } else {
            Ok(None)
        }
    }

    /// Lets the functions that compute the new versions of `old` write, until [`Self::reclaim_from_calls`].
    pub(super) fn lend_to_calls(&mut self, table: &Table, old: &RecordBatch) -> Result<Option<CallLoan>, SqlError> {
        if !self.host.as_ref().is_some_and(|host| host.write_state().checker_calls_write) {
            return Ok(None);
        }
        let pending = Arc::new(PendingSet::new(hashes_of_rows(table, old)?));
        let Some(WriteExecutor { host }) = self.host_with_writes()? else { return Ok(None) };
        host.write_state_mut().pending = Some((table.id, Arc::clone(&pending)));
        let loan = host.lend_transaction();
        host.write_state_mut().pending = None;
        Ok(Some(CallLoan { loan, pending }))
    }

    /// Fails if a function has changed one of the rows that are `replaced`.
    pub(super) async fn reclaim_from_calls(
        &mut self,
        table: &Table,
        lent: Option<CallLoan>,
        replaced: Option<&RecordBatch>,
    ) -> Result<(), SqlError> {
        let Some(CallLoan { loan, pending }) = lent else { return Ok(()) };
        if let Some((host, loan)) = self.host.as_mut().zip(loan) {
            host.reclaim_transaction(loan).await;
        }
        self.reclaim_writes()?;
        replaced.map_or(Ok(()), |rows| pending.check_unchanged(table, &hashes_of_rows(table, rows)?))
    }

    fn host_with_writes(&mut self) -> Result<Option<WriteExecutor<'_>>, SqlError> {
        let Some(host) = self.host.as_mut() else { return Ok(None) };
        let open = host.require_transaction()?;
        *open.writes_mut() = Some(std::mem::replace(&mut self.writes, self.node.transactions().begin()));
        open.continue_after(self.command);
        *open.deferral_mut() = self.deferral.take().unwrap_or_default();
        *open.replaced_mut() = self.replaced.take();
        Ok(Some(WriteExecutor::new(host.as_mut())))
    }

    fn reclaim_writes(&mut self) -> Result<(), SqlError> {
        let ended = || SqlError::new(INTERNAL_ERROR, "a trigger has ended the transaction");
        let open = self.host.as_mut().ok_or_else(ended)?.require_transaction()?;
        self.writes = open.writes_mut().take().ok_or_else(ended)?;
        self.replaced = open.replaced_mut().take();
        self.deferral = Some(std::mem::take(open.deferral_mut()));
        self.command = open.next_command();
        Ok(())
    }
}

pub(crate) fn all_passed(deleted: RecordBatch, inserted: RecordBatch) -> PassedRows {
    (vec![true; deleted.num_rows().max(inserted.num_rows())].into(), deleted, inserted)
}
