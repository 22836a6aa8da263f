//! Pending DDL: the part of the catalog that belongs to one transaction or session (R16).
//!
//! Pending DDL has a private SQL schema for new tables, and fences existing tables whose columns are changing. At
//! COMMIT it holds the transaction's commands like a write intent, until the commit record is written.

pub use crate::chunk::IntentChunks;
pub use crate::command::{PendingDdlEntry, PendingDdlStep};
pub use crate::table::TableFence;

/// Start of the name of every private SQL schema. PostgreSQL's tools skip schemas with such names.
const PRIVATE_PREFIX: &str = "pg_temp_";

/// Name of the private SQL schema of pending DDL.
#[must_use]
pub fn private_namespace(pending_ddl: u32) -> String {
    format!("{PRIVATE_PREFIX}{pending_ddl}")
}

/// The pending DDL that an SQL schema belongs to, if it is private.
#[must_use]
pub fn pending_ddl_of(namespace: &str) -> Option<u32> {
    namespace.strip_prefix(PRIVATE_PREFIX)?.parse().ok()
}
