//! An open transaction, as far as its writes read and change it. Its DDL and its savepoints are the host's.

use meridian_cluster::Transaction;
use meridian_proto::{CatalogVersion, CommandId, Ts};

use crate::parts::deferred::DeferredConstraints;
use crate::parts::insert_buffer::RecentInserts;
use crate::parts::replaced::ReplacedRows;
use crate::statement_snapshot::StatementSnapshot;

#[derive(Default)]
pub struct WriteTransaction {
    /// Transaction on the data nodes; started by the first write.
    pub writes: Option<Transaction>,
    /// Number of the next statement.
    pub command: u32,
    /// Snapshot of the first statement, which REPEATABLE READ keeps.
    pub snapshot: Option<(Ts, CatalogVersion)>,
    pub deferral: DeferredConstraints,
    /// The snapshot at which all steps of the running statement read.
    pub pinned: Option<StatementSnapshot>,
    inserts: RecentInserts,
    /// Rows that the steps or WHEN clauses of the running statement have replaced.
    replaced: Option<ReplacedRows>,
}

impl WriteTransaction {
    pub fn next_command(&mut self) -> CommandId {
        self.command += 1;
        CommandId(self.command - 1)
    }

    /// Makes all later commands follow one that was numbered elsewhere.
    pub fn continue_after(&mut self, command: CommandId) {
        self.command = self.command.max(command.0 + 1);
    }

    pub fn transaction_snapshot(&self) -> Option<Ts> {
        self.snapshot.map(|(snapshot, _)| snapshot)
    }

    pub fn pinned(&self) -> Option<&StatementSnapshot> {
        self.pinned.as_ref()
    }

    /// Sets the snapshot at which all steps read, and returns the one before.
    pub fn pin(&mut self, snapshot: Option<StatementSnapshot>) -> Option<StatementSnapshot> {
        std::mem::replace(&mut self.pinned, snapshot)
    }

    pub fn writes_mut(&mut self) -> &mut Option<Transaction> {
        &mut self.writes
    }

    /// Whether a change of a single row has waited at the gateway (R49).
    pub fn has_buffered_changes(&self) -> bool {
        self.writes.as_ref().is_some_and(Transaction::has_buffered_changes)
    }

    pub fn inserts(&self) -> &RecentInserts {
        &self.inserts
    }

    pub fn inserts_mut(&mut self) -> &mut RecentInserts {
        &mut self.inserts
    }

    pub fn deferral(&self) -> &DeferredConstraints {
        &self.deferral
    }

    pub fn deferral_mut(&mut self) -> &mut DeferredConstraints {
        &mut self.deferral
    }

    pub fn replaced(&self) -> Option<&ReplacedRows> {
        self.replaced.as_ref()
    }

    pub fn replaced_mut(&mut self) -> &mut Option<ReplacedRows> {
        &mut self.replaced
    }

    /// Forgets the state of a statement that has failed.
    pub fn drop_statement(&mut self) {
        self.inserts.buffer = None;
        self.pinned = None;
        self.replaced = None;
    }
}
