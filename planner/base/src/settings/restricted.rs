//! The settings of a restricted scope, in which one role's statement runs the code of another role. They are a copy
//! that is discarded with the scope. Their role is a start value, so no RESET and no end of a transaction changes it.

use meridian_proto::sqlstate::INSUFFICIENT_PRIVILEGE;

use super::{DATA_DIRECTORY, SessionSettings};
use crate::error::SqlError;

/// The state of the caller's session that a restricted scope must leave alone.
#[derive(Clone, Copy, Debug)]
pub struct Restriction {
    /// Number of the node's last request for an advisory lock before the scope. Later locks are the scope's own.
    pub last_advisory_request: u64,
}

impl SessionSettings {
    /// A copy whose role is `owner`, and cannot be set.
    #[must_use]
    pub fn restricted_to(&self, owner: &str, is_superuser: bool, restriction: Restriction) -> Self {
        let mut copy = self.clone();
        copy.restriction = Some(restriction);
        copy.fix("role", owner);
        copy.fix("is_superuser", if is_superuser { "on" } else { "off" });
        copy.note_role(owner, is_superuser);
        if !is_superuser {
            copy.start.remove(DATA_DIRECTORY);
        }
        copy
    }

    /// Replaces the search path by the built-in default, which no client has chosen.
    pub fn use_default_search_path(&mut self) {
        self.fix("search_path", Self::default().raw("search_path"));
    }

    #[must_use]
    pub fn is_restricted(&self) -> bool {
        self.restriction.is_some()
    }

    /// Rejects an action within a restricted scope. `action` completes "cannot ...".
    pub fn check_unrestricted(&self, action: &str) -> Result<(), SqlError> {
        if !self.is_restricted() {
            return Ok(());
        }
        Err(SqlError::new(INSUFFICIENT_PRIVILEGE, format!("cannot {action} within security-restricted operation")))
    }

    /// The last request for an advisory lock that the running code may not release; 0 outside of a scope.
    #[must_use]
    pub fn last_foreign_advisory_request(&self) -> u64 {
        self.restriction.map_or(0, |restriction| restriction.last_advisory_request)
    }

    /// Makes a value the current one, and the one that every reset, commit and rollback returns to.
    fn fix(&mut self, key: &str, value: &str) {
        self.start.insert(key.to_owned(), value.to_owned());
        self.current.remove(key);
        if let Some(saved) = &mut self.transaction {
            saved.before.remove(key);
            saved.after.remove(key);
        }
    }
}
