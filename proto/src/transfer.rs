//! Running backups and restores (R34). Each belongs to a pending DDL entry, so it ends with its access node's process.
//! Only the entry of an interrupted restore stays, for the restore that resumes it (R51).

use crate::catalog::{CatalogObject, CatalogObjectKey, ChunkCell, Table};
use crate::ids::{ChunkId, Ts};
use crate::time::TimeUs;

/// The setting with the time of the last complete backup's snapshot, in microseconds since 1970.
pub const LAST_BACKUP: &str = "backup.last";
/// The setting that changes with each restore of a whole cluster, which may give OIDs to other objects.
pub const LAST_RESTORE: &str = "restore.last";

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

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransferStep {
    /// A transfer that writes to the store gets a new number, above the one that it names.
    Begin(BackupTransfer, CounterFloors),
    /// Also proves that the pending DDL is still there.
    Report(TransferProgress),
    /// Keeps the chunks that are dropped from now on, or releases them.
    KeepDropped(bool),
    /// Notes a complete backup, with the time of its snapshot.
    Complete(TimeUs),
    /// Creates the tables in the pending DDL's private schema, without their constraints.
    AddTables(Vec<Table>),
    /// Creates chunks with one replica each, and answers their ids. Each cell comes with its time of creation.
    AddChunks(Vec<(ChunkCell, Option<TimeUs>)>),
    /// Gives the tables their names and constraints, and creates the other objects.
    Publish(Vec<CatalogObject>),
    /// Drops chunks of the pending DDL's tables.
    DropChunks(Vec<ChunkId>),
    /// Ends the pending DDL of a restore, and leaves nothing to resume.
    Discard,
    /// Makes a restore leave nothing to resume. Its chunks are about to get more than their backup's rows.
    EndResumption,
}

impl TransferStep {
    /// Whether the step belongs to restores that resume, skip chunks or bring one database, which 0.2.0 lacks.
    #[must_use]
    pub fn extends_restores(&self) -> bool {
        match self {
            Self::Begin(transfer, _) => transfer.resumption.is_some() || transfer.kind == TransferKind::DatabaseRestore,
            step => matches!(step, Self::DropChunks(_) | Self::Discard | Self::EndResumption),
        }
    }
}

/// The changes of its source's catalog that a standby applies (R56).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CatalogReplay {
    pub floors: CounterFloors,
    /// Keys of the objects that go first. Chunks have the standby's ids.
    pub removed: Vec<CatalogObjectKey>,
    /// New and changed objects. A chunk stands for its cell, which gets a chunk unless it has one.
    pub changed: Vec<CatalogObject>,
}

impl TransferKind {
    pub const ALL: [Self; 6] =
        [Self::Backup, Self::Removal, Self::Restore, Self::TableRestore, Self::DatabaseRestore, Self::Interrupted];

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
        }
    }
}
