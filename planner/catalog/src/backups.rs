//! The access node's backups, as a statement reaches them.

use std::fmt;
use std::sync::{Arc, PoisonError};

use meridian_backup::Runner;
use meridian_planner_base::outcome::{Notice, Notices};
use meridian_proto::Refusal;

#[derive(Clone)]
pub struct Backups {
    pub runner: Arc<Runner>,
    /// The session's notices. A view has no environment through which it could warn.
    pub notices: Notices,
}

impl Backups {
    pub(crate) fn warn(&self, refusal: &Refusal) {
        let (sqlstate, message) = (refusal.sqlstate().to_owned(), refusal.to_string());
        let notice = Notice { severity: "WARNING", sqlstate, message, hint: None };
        self.notices.lock().unwrap_or_else(PoisonError::into_inner).push(notice);
    }
}

impl fmt::Debug for Backups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backups").finish_non_exhaustive()
    }
}
