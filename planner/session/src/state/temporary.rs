//! The schema of a session's temporary tables.

use std::sync::Arc;

use meridian_cluster::PendingDdlGuard;
use meridian_planner_syntax::statement::OnCommit;
use meridian_proto::TableId;
use meridian_proto::pending_ddl::private_namespace;

/// The pending DDL is shared with the sessions that run routines, so it outlasts an aborted routine.
#[derive(Clone)]
pub(crate) struct TemporaryTables {
    pub(crate) pending_ddl: Arc<PendingDdlGuard>,
    /// Tables that are emptied or dropped at a commit.
    pub(crate) on_commit: Vec<(TableId, OnCommit)>,
}

impl TemporaryTables {
    pub(crate) fn namespace(&self) -> String {
        private_namespace(self.pending_ddl.oid())
    }

    pub(crate) fn is_taken(&self) -> bool {
        self.pending_ddl.is_taken()
    }
}
