//! The catalog's record of a running backup or restore (R34).

use crate::ids::{ChunkId, Ts};
use crate::time::TimeUs;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupTransfer {
    pub kind: TransferKind,
    /// Number of the backup that is written or read.
    pub number: u64,
    /// Name of that backup.
    pub name: String,
    pub started: TimeUs,
    pub progress: TransferProgress,
    /// While this is set, the catalog forgets no dropped chunks but these, which no capture needs.
    pub forgettable: Option<Vec<ChunkId>>,
    /// `None` for a transfer that leaves nothing behind when it is interrupted.
    pub resumption: Option<ResumeKey>,
}

/// A restore takes over the tables of an interrupted one with an equal value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResumeKey {
    /// The backup, the timestamp and the target.
    pub key: String,
    /// The first of the OIDs that the restore has allocated; 0 if its objects keep theirs.
    pub first_oid: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferKind {
    Backup,
    /// The removal of a backup.
    Removal,
    Restore,
    TableRestore,
    DatabaseRestore,
    /// A restore that has failed or lost its access node. Its pending DDL belongs to no process.
    Interrupted,
    /// The restore of lost chunks into their tables.
    ChunkRestore,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransferProgress {
    pub chunks_done: u64,
    pub chunks: u64,
    pub bytes_done: u64,
    /// Bytes to move, as far as they are known.
    pub bytes: u64,
}

/// The greatest ids and timestamp in a backup. A cluster that restores it gives out only greater ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CounterFloors {
    pub timestamp: Ts,
    pub oid: u32,
    pub hypertable: u32,
    pub job: u32,
}

impl TransferKind {
    pub const ALL: [Self; 7] = [
        Self::Backup,
        Self::Removal,
        Self::Restore,
        Self::TableRestore,
        Self::DatabaseRestore,
        Self::Interrupted,
        Self::ChunkRestore,
    ];

    /// Whether the transfer changes the store. Only one such transfer runs at a time.
    #[must_use]
    pub fn writes(self) -> bool {
        matches!(self, Self::Backup | Self::Removal)
    }

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Removal => "drop",
            Self::Restore => "restore",
            Self::TableRestore => "restore table",
            Self::DatabaseRestore => "restore database",
            Self::Interrupted => "interrupted restore",
            Self::ChunkRestore => "restore chunks",
        }
    }
}
