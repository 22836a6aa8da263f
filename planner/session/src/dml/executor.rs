//! The type that runs writes.

use super::routine_host::RoutineHost;
use crate::session::Session;
use crate::statement_snapshot::StatementSnapshot;

/// Writes and locks rows within the transaction of a session.
pub struct WriteExecutor<'s> {
    pub(super) session: &'s mut Session,
}

impl Session {
    pub fn dml(&mut self) -> WriteExecutor<'_> {
        WriteExecutor { session: self }
    }
}

impl WriteExecutor<'_> {
    pub(super) fn is_firing(&self) -> bool {
        self.session.write_state().triggers.is_some()
    }

    /// Lets foreign keys act and be checked at the statement's end, until which it needs a transaction.
    pub(super) fn queue_foreign_keys(&mut self) {
        if self.session.transaction.is_none() {
            self.session.open_shared_transaction();
        }
        self.session.write_state_mut().queues_foreign_keys = true;
    }

    /// Gives a statement a new number after its routines have run, so that its checks see their rows.
    pub(super) fn renew(&mut self, snapshot: &mut StatementSnapshot) {
        if self.session.code_context().has_run_routine
            && let Some(open) = &mut self.session.transaction
        {
            open.continue_after(snapshot.command);
            snapshot.command = open.next_command();
        }
    }
}
