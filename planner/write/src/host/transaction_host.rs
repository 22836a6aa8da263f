//! The interface through which writes reach their transaction, its snapshots and its isolation level.

use futures::future::BoxFuture;
use meridian_cluster::Transaction;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_physical::source::ReadStamp;
use meridian_proto::sqlstate::INTERNAL_ERROR;
use tokio_util::sync::CancellationToken;

use crate::attempt::AttemptState;
use crate::state::TransactionScope;
use crate::statement_snapshot::StatementSnapshot;
use crate::transaction::WriteTransaction;

pub trait TransactionHost {
    /// `None` for a statement that is its own transaction.
    fn transaction(&self) -> Option<&WriteTransaction>;

    fn transaction_mut(&mut self) -> Option<&mut WriteTransaction>;

    /// The open transaction of a statement that always runs in one.
    fn require_transaction(&mut self) -> Result<&mut WriteTransaction, SqlError> {
        self.transaction_mut().ok_or_else(|| SqlError::new(INTERNAL_ERROR, "the statement needs a transaction"))
    }

    fn transaction_scope(&self) -> TransactionScope;

    /// Opens a transaction that ends with the statement, unless one is open. The statement's routines may use it too.
    fn open_shared_transaction(&mut self);

    /// Begins a transaction on the data nodes, in the name of this host.
    fn begin_writes(&self) -> Transaction;

    /// Notes that the statement is about to read. Fails with a conflict if it has no snapshot to read at (R63).
    fn stop_blind_write(&mut self) -> Result<(), SqlError>;

    /// The snapshot of the next statement, or the pinned one with a new command.
    fn take_snapshot<'a>(
        &'a mut self,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<StatementSnapshot, SqlError>>;

    /// The catalog of a statement that reads at `snapshot`.
    fn statement_catalog(&self, snapshot: &StatementSnapshot) -> StatementCatalog;

    fn read_stamp(&self, snapshot: &StatementSnapshot) -> ReadStamp;

    /// Whether all statements of the open transaction read the same snapshot.
    fn keeps_snapshot(&self) -> bool;

    /// Whether a statement goes on with the new version of a row that has changed since its snapshot (R20).
    fn follows_changed_rows(&self) -> bool;

    fn attempt_state(&self) -> AttemptState;

    /// The statement's rank among the writers of a row, which lasts over all its attempts.
    fn priority(&self) -> u64;

    /// Whether the statement's next attempt takes over its locks after this error.
    fn keeps_locks_after(&self, error: &SqlError) -> bool;
}
