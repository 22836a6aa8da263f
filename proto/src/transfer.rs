//! Running backups and restores (R34). Each belongs to a pending DDL entry, so it ends with its access node's process.
//! Only the entry of an interrupted restore stays, for the restore that resumes it (R51).

pub use crate::command::{CatalogReplay, TransferStep};
pub use crate::transfer_state::{BackupTransfer, CounterFloors, ResumeKey, TransferKind, TransferProgress};

/// The setting with the time of the last complete backup's snapshot, in microseconds since 1970.
pub const LAST_BACKUP: &str = "backup.last";
/// The setting that changes with each restore of a whole cluster, which may give OIDs to other objects.
pub const LAST_RESTORE: &str = "restore.last";
