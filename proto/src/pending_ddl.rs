//! Pending DDL: the part of the catalog that belongs to one transaction or session (R16).
//!
//! Pending DDL has a private SQL schema for new tables, and fences existing tables whose columns are changing. At
//! COMMIT it holds the transaction's commands like a write intent, until the commit record is written.

use crate::command::MetaCommand;
use crate::ids::{ChunkId, DatabaseId, Incarnation, NodeId, TableId, TransactionId, Ts};
use crate::schema::TableSchema;
use crate::table_lock::TableLock;
use crate::transfer::{BackupTransfer, TransferKind, TransferStep};

/// Start of the name of every private SQL schema. PostgreSQL's tools skip schemas with such names.
const PRIVATE_PREFIX: &str = "pg_temp_";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingDdlEntry {
    pub oid: u32,
    /// The database whose objects the prepared DDL names.
    pub database: DatabaseId,
    /// Access node of the owner. Other nodes end the pending DDL once this incarnation is gone.
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub fences: Vec<TableFence>,
    /// The transaction's requests for strong locks, granted or not.
    pub locks: Vec<TableLock>,
    /// DDL that waits for the decision. The catalog rejects every change that would make this DDL fail.
    pub prepared: Vec<MetaCommand>,
    /// The transaction's rows; `None` until the DDL is prepared.
    pub intents: Option<IntentChunks>,
    /// Commit timestamp of the rows, once the DDL is applied.
    pub commit: Option<Ts>,
    /// The backup or restore that this entry is for.
    pub transfer: Option<BackupTransfer>,
}

/// The columns that data nodes store for a table while a transaction changes it. The table itself has another schema
/// version, so data nodes reject the statements of everybody else (R17).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableFence {
    pub table: TableId,
    pub schema: TableSchema,
}

/// The chunks in which a transaction has write intents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IntentChunks {
    pub transaction: TransactionId,
    pub record_chunk: ChunkId,
    pub participants: Vec<ChunkId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PendingDdlStep {
    /// Sets the stored columns of a table. The fence carries the schema version that it replaces.
    Fence(TableFence),
    /// Queues requests for strong locks. The catalog sets their places.
    Lock(Vec<TableLock>),
    /// Removes the requests with these numbers.
    Unlock(Vec<u64>),
    /// Prepares the DDL for the commit. Without intents there is no commit record, and the DDL is applied at once.
    Prepare {
        commands: Vec<MetaCommand>,
        stages: Option<IntentChunks>,
    },
    /// Applies the prepared DDL. Idempotent.
    Commit(Ts),
    Transfer(TransferStep),
    /// Drops the private schema and releases the fences and locks. Idempotent.
    Close {
        /// Whether the transaction was aborted, or all participants have logged its commit. Prepared DDL is not closed
        /// otherwise.
        is_resolved: bool,
    },
}

impl PendingDdlEntry {
    #[must_use]
    pub fn is_interrupted_restore(&self) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| transfer.kind == TransferKind::Interrupted)
    }

    #[must_use]
    pub fn fence(&self, table: TableId) -> Option<&TableFence> {
        self.fences.iter().find(|claim| claim.table == table)
    }

    /// The write intents whose commit record the DDL waits for.
    #[must_use]
    pub fn in_doubt(&self) -> Option<&IntentChunks> {
        self.intents.as_ref().filter(|_| self.commit.is_none())
    }
}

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
