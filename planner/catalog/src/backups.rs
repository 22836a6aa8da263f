//! The access node's backups, as a statement reaches them.

use std::fmt;
use std::sync::Arc;

use meridian_backup::BackupRunner;
use meridian_planner_base::outcome::{SharedNotices, SqlNotice};
use meridian_proto::Rejection;

#[derive(Clone)]
pub struct BackupAccess {
    pub runner: Arc<BackupRunner>,
    /// The session's notices. A view has no environment through which it could warn.
    pub notices: SharedNotices,
}

impl BackupAccess {
    pub(crate) fn warn(&self, rejection: &Rejection) {
        let (sqlstate, message) = (rejection.sqlstate().to_owned(), rejection.to_string());
        let notice = SqlNotice { severity: "WARNING", sqlstate, message, hint: None };
        self.notices.lock().push(notice);
    }
}

impl fmt::Debug for BackupAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backups").finish_non_exhaustive()
    }
}
