//! Ends a session whose pending DDL was aborted because its access node counted as dead (R16). Its temporary tables and
//! the tables of its transaction are gone then, and their names would find permanent tables instead.

use meridian_planner_base::error::SqlError;
use meridian_proto::Rejection;
use meridian_proto::sqlstate::{ADMIN_SHUTDOWN, DATABASE_DROPPED, TRANSACTION_RESOLUTION_UNKNOWN};

use crate::session::Session;
use crate::state::open_transaction::TransactionExtent;
use crate::state::temporary::TemporaryTables;

impl Session {
    /// Fails if pending DDL was aborted. A view that was obtained before a successful check has all of it.
    pub(crate) fn check_pending_ddl(&mut self) -> Result<(), SqlError> {
        let open = self.transaction.as_ref();
        let has_lost_transaction = open.and_then(|open| open.pending_ddl.as_ref()).is_some_and(|own| own.is_taken());
        let is_alone = open.is_some_and(|open| open.extent == TransactionExtent::Statement);
        // The loss is remembered, since a rollback forgets the transaction's pending DDL.
        self.is_abandoned |=
            self.temporary.as_ref().is_some_and(TemporaryTables::is_taken) || (has_lost_transaction && !is_alone);
        if let Some(error) = self.reason_to_end() {
            return Err(error);
        }
        // A statement that is its own transaction has lost nothing that its client knows of, and is run again.
        if has_lost_transaction {
            return Err(Rejection::Conflict("the access node was declared dead".to_owned()).into());
        }
        Ok(())
    }

    /// Like [`Self::check_pending_ddl`]. A transaction with DDL asks the cluster, since this node's view may lag.
    pub(crate) async fn check_pending_ddl_at_commit(&mut self) -> Result<(), SqlError> {
        if self
            .transaction
            .as_ref()
            .is_some_and(|open| open.pending_ddl.is_some() && open.extent != TransactionExtent::Statement)
        {
            Box::pin(self.describing_catalog(true)).await?;
        }
        self.check_pending_ddl()
    }

    /// The error with which the connection ends after a failed request, if it must end. The outcome of a commit that is
    /// unknown must be reported first, so the session ends with the next request then.
    pub fn fatal_after(&mut self, error: &SqlError) -> Option<SqlError> {
        let is_known = error.sqlstate != TRANSACTION_RESOLUTION_UNKNOWN;
        self.check_pending_ddl().err().and(self.reason_to_end()).filter(|_| is_known)
    }

    fn reason_to_end(&self) -> Option<SqlError> {
        // The session came in after DROP DATABASE had looked for sessions, or its node counted as dead then.
        if self.gateway.cluster.catalog.current().database(self.database_id()).is_none() {
            return Some(SqlError::new(DATABASE_DROPPED, "terminating connection because its database was dropped"));
        }
        self.is_abandoned.then(|| {
            SqlError::new(ADMIN_SHUTDOWN, "terminating connection because its access node was declared dead")
                .with_detail("The session's temporary tables and uncommitted schema changes were dropped.")
                .with_hint("Connect again.")
        })
    }
}
