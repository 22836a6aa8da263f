//! The rows for which BEFORE triggers fire. A trigger may change such a row only if the statement then skips it, since
//! two changes would leave two new rows for one.

use std::collections::HashSet;
use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_proto::TableId;
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::TRIGGERED_DATA_CHANGE_VIOLATION;
use parking_lot::Mutex;

#[derive(Default)]
pub struct PendingSet {
    /// `None` if any row may be among them.
    hashes: Option<HashSet<u128>>,
    /// The rows among them that a trigger has replaced or deleted.
    changed: Mutex<HashSet<u128>>,
}

impl PendingSet {
    pub fn new(hashes: Vec<u128>) -> Self {
        Self { hashes: Some(hashes.into_iter().collect()), changed: Mutex::default() }
    }

    pub fn note_changed(&self, hashes: &[u128]) {
        let pending = hashes.iter().filter(|hash| self.hashes.as_ref().is_none_or(|known| known.contains(*hash)));
        self.changed.lock().extend(pending);
    }

    pub fn check_unchanged(&self, table: &Table, hashes: &[u128]) -> Result<(), SqlError> {
        let changed = self.changed.lock();
        if hashes.iter().any(|hash| changed.contains(hash)) { Err(changed_twice(table)) } else { Ok(()) }
    }
}

pub(crate) fn changed_twice(table: &Table) -> SqlError {
    let message = format!(
        "a trigger or function changes rows of table \"{}\" that the current command is about to change",
        table.name
    );
    SqlError::new(TRIGGERED_DATA_CHANGE_VIOLATION, message).with_hint("Use an AFTER trigger.")
}

/// The rows that a statement has read and is about to replace; `None` for any row of the table.
pub type PendingRows = (TableId, Option<Arc<PendingSet>>);
