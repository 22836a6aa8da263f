//! Session state that a statement's expressions can read. It is fixed when the statement starts.

use std::any::Any;
use std::sync::Arc;

use meridian_pgtypes::FormatSettings;
use meridian_proto::sqlstate::{READ_ONLY_SQL_TRANSACTION, SUCCESSFUL_COMPLETION};
use meridian_proto::{DatabaseId, TableId};
use parking_lot::{Mutex, MutexGuard};

use crate::advisory::AdvisoryLocks;
use crate::error::SqlError;
use crate::evaluation::SharedEvaluation;
use crate::notifications::SessionNotifications;
use crate::outcome::{SharedNotices, SqlNotice};
use crate::sequences::SequenceCache;
use crate::settings::SessionSettings;
use crate::table_locks::TableLocks;

/// SET ROLE for a function.
pub trait RoleSwitch: Send + Sync {
    /// Gives the session a role of which its user is a member, or with `None` that user again.
    fn set_role(&self, settings: &mut SessionSettings, role: Option<&str>, local: bool) -> Result<(), SqlError>;
}

impl std::fmt::Debug for dyn RoleSwitch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RoleSwitch")
    }
}

#[derive(Clone, Debug)]
pub struct StatementEnvironment {
    /// Settings, shared with the session because `set_config` changes them.
    pub settings: Arc<Mutex<SessionSettings>>,
    /// Notices for the client.
    pub notices: SharedNotices,
    /// `None` for statements that are planned without a cluster.
    pub notifications: Option<Arc<SessionNotifications>>,
    /// Whether the transaction is read-only.
    pub read_only: bool,
    /// The role that the statement runs as.
    pub user: String,
    /// The role that the session belongs to.
    pub session_user: String,
    /// Decides on `set_config('role', ...)`; `None` within a routine that has its owner's privileges.
    pub roles: Option<Arc<dyn RoleSwitch>>,
    pub database: String,
    pub database_id: DatabaseId,
    pub pid: i32,
    pub locks: Arc<AdvisoryLocks>,
    /// `None` for statements that are planned without a cluster.
    pub table_locks: Option<Arc<TableLocks>>,
    pub sequences: Arc<SequenceCache>,
    /// Formats for reading and writing values as text. Its `now_us` is the start of the transaction.
    pub format: Arc<FormatSettings>,
    pub transaction_us: i64,
    pub statement_us: i64,
    pub evaluation: SharedEvaluation,
    /// The scope in which a routine runs the statement. Its trait belongs to the binder, so it is not named here.
    pub variables: Option<Arc<dyn Any + Send + Sync>>,
}

impl StatementEnvironment {
    pub fn settings(&self) -> MutexGuard<'_, SessionSettings> {
        self.settings.lock()
    }

    /// The present time of jobs and policies. It advances with the transactions of a procedure.
    #[must_use]
    pub fn latest_start_us(&self) -> i64 {
        self.statement_us.max(self.transaction_us)
    }

    /// Waits until no other session holds ACCESS SHARE on a table, up to `lock_timeout`.
    pub async fn wait_for_readers(&self, table: TableId) -> Result<(), SqlError> {
        let Some(locks) = &self.table_locks else { return Ok(()) };
        let wait = self.settings().lock_wait();
        locks.wait_for_readers(self.pid, table, wait).await.map(drop)
    }

    /// Rejects a function in a read-only transaction, and on a standby.
    pub fn check_may_write(&self, function: &str) -> Result<(), SqlError> {
        if self.read_only || self.settings().is_standby() { Err(read_only(function)) } else { Ok(()) }
    }

    /// Like [`Self::check_may_write`], for a function that only changes where or how rows are stored. A standby decides
    /// that for itself.
    pub fn check_may_maintain(&self, function: &str) -> Result<(), SqlError> {
        if self.read_only { Err(read_only(function)) } else { Ok(()) }
    }

    pub fn send_notice(&self, severity: &'static str, message: String, hint: Option<&str>) {
        let notice =
            SqlNotice { severity, sqlstate: SUCCESSFUL_COMPLETION.to_owned(), message, hint: hint.map(str::to_owned) };
        self.notices.lock().push(notice);
    }

    /// Sends a notice, unless an equal one is still waiting to be sent.
    pub fn send_notice_once(&self, message: String) {
        if !self.notices.lock().contains(&message) {
            self.send_notice("NOTICE", message, None);
        }
    }

    /// The time zone's name in the form that `timezone()` reads; `None` for UTC.
    pub fn zone(&self) -> Option<String> {
        let zone = &self.format.time_zone;
        match zone.fixed_offset_s() {
            Some(0) => None,
            // POSIX offsets are positive west of Greenwich. Without letters, `make_timestamptz` would count eastwards.
            Some(east) => {
                let (sign, size) = (if east > 0 { '-' } else { '+' }, east.unsigned_abs());
                Some(format!("UTC{sign}{:02}:{:02}:{:02}", size / 3600, size / 60 % 60, size % 60))
            }
            None => Some(zone.name().to_owned()),
        }
    }
}

fn read_only(function: &str) -> SqlError {
    SqlError::new(READ_ONLY_SQL_TRANSACTION, format!("cannot execute {function}() in a read-only transaction"))
}

#[cfg(test)]
mod tests {
    use crate::fixtures::environment;

    #[test]
    fn zones_are_named_as_timezone_reads_them() {
        assert_eq!(environment("UTC").zone(), None);
        assert_eq!(environment("Europe/Berlin").zone().as_deref(), Some("Europe/Berlin"));
        assert_eq!(environment("5.5").zone().as_deref(), Some("UTC-05:30:00"));
    }
}
