//! Rejections: a node's answer when the caller, an operator or time must solve the problem. Each has a SQLSTATE that
//! tells a client what it may do (R25). With 40001, 53xxx and 57P0x the statement was surely not applied; with 08007
//! this is unknown.

use crate::ids::{CatalogVersion, ChunkId, Epoch, SchemaVersion, Ts};
use crate::sqlstate::{
    CANNOT_CONNECT_NOW, DATA_CORRUPTED, DISK_FULL, OUT_OF_MEMORY, PROTOCOL_VIOLATION, QUERY_CANCELED,
    SERIALIZATION_FAILURE, SNAPSHOT_TOO_OLD, TOO_MANY_CONNECTIONS, TRANSACTION_RESOLUTION_UNKNOWN,
};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The caller used an old configuration of the chunk. It must retry with a newer view.
    #[error("chunk {chunk} is at epoch {current}, the request was made for {asked}")]
    StaleEpoch { chunk: ChunkId, asked: Epoch, current: Epoch },
    /// The node does not lead this chunk, by the catalog version that it knows.
    #[error("this node is not the primary of chunk {chunk} as of catalog version {known}")]
    NotPrimary { chunk: ChunkId, known: CatalogVersion },
    #[error("chunk {0} is being dropped")]
    Dropping(ChunkId),
    /// The rows were made for another schema version (R18).
    #[error("rows have schema version {asked}, the table is at {current}")]
    SchemaVersion { asked: SchemaVersion, current: SchemaVersion },
    /// The oracle has not issued this snapshot, or it lies below the GC horizon.
    #[error("snapshot {snapshot} cannot be read here: {reason}")]
    Snapshot { snapshot: Ts, reason: String },
    /// The transaction was aborted, or its write intent no longer exists.
    #[error("the transaction was aborted: {0}")]
    Aborted(String),
    /// A concurrent change conflicts. Retry with a new snapshot.
    #[error("could not serialize access: {0}")]
    Conflict(String),
    /// The sequence lies below the low-water mark of the dedupe window (R10). The request was not applied now, but may
    /// have been earlier.
    #[error("the outcome of the request is unknown: {0}")]
    OutcomeUnknown(String),
    #[error("out of memory: {0}")]
    Memory(String),
    /// A queue is full.
    #[error("too many requests: {0}")]
    Overloaded(String),
    #[error("no space left: {0}")]
    DiskFull(String),
    /// The node is starting, stopping, without a quorum, or unreachable. The request was surely not applied.
    #[error("not available: {0}")]
    Unavailable(String),
    /// A data node is dead by its heartbeats and does not answer, so the caller stops waiting. The request was surely
    /// not applied.
    #[error("not available: {0}")]
    NodeDown(String),
    /// Stored bytes are damaged. An operator must act.
    #[error("data is damaged: {0}")]
    Corruption(String),
    /// The caller violated the protocol: a bug, or another version.
    #[error("bad request: {0}")]
    Protocol(String),
    #[error("canceling statement due to user request")]
    Canceled,
    /// A catalog command that cannot be applied, with the SQLSTATE that PostgreSQL gives.
    #[error("{message}")]
    Catalog { sqlstate: String, message: String, hint: Option<String> },
    /// A statement failed during its execution on a data node, with its own SQLSTATE (such as 22012).
    #[error("{message}")]
    Statement { sqlstate: String, message: String },
}

impl Rejection {
    /// A rejected catalog command.
    #[must_use]
    pub fn catalog(sqlstate: &str, message: impl Into<String>) -> Self {
        Self::Catalog { sqlstate: sqlstate.to_owned(), message: message.into(), hint: None }
    }

    /// The SQLSTATE for the client, if no node on the way can solve the problem.
    #[must_use]
    pub fn sqlstate(&self) -> &str {
        match self {
            Self::StaleEpoch { .. } | Self::NotPrimary { .. } | Self::Unavailable(_) | Self::NodeDown(_) => {
                CANNOT_CONNECT_NOW
            }
            Self::Dropping(_) | Self::SchemaVersion { .. } | Self::Aborted(_) | Self::Conflict(_) => {
                SERIALIZATION_FAILURE
            }
            Self::Snapshot { .. } => SNAPSHOT_TOO_OLD,
            Self::OutcomeUnknown(_) => TRANSACTION_RESOLUTION_UNKNOWN,
            Self::Memory(_) => OUT_OF_MEMORY,
            Self::Overloaded(_) => TOO_MANY_CONNECTIONS,
            Self::DiskFull(_) => DISK_FULL,
            Self::Corruption(_) => DATA_CORRUPTED,
            Self::Protocol(_) => PROTOCOL_VIOLATION,
            Self::Canceled => QUERY_CANCELED,
            Self::Catalog { sqlstate, .. } | Self::Statement { sqlstate, .. } => sqlstate,
        }
    }

    /// Whether the same request may succeed with a newer view, or a little later.
    #[must_use]
    pub fn is_routing(&self) -> bool {
        matches!(self, Self::StaleEpoch { .. } | Self::NotPrimary { .. } | Self::Unavailable(_))
    }

    /// The rejection of a request that commits nothing, such as a read. Its outcome is never unknown (R25).
    #[must_use]
    pub fn not_applied(self) -> Self {
        match self {
            Self::OutcomeUnknown(reason) => Self::Unavailable(reason),
            rejection => rejection,
        }
    }
}
