//! Requests to a chunk's primary, and their answers.

use std::sync::Arc;

use bytes::Bytes;
use meridian_proto::{ChunkId, CommandId, Epoch, Lsn, SchemaVersion, TransactionId, Ts};

use crate::resolved::ResolvedSequences;
use crate::tombstone::DeletedRows;

/// An answer, and when it may be given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaReply<T> {
    /// Once this LSN is acknowledged. A duplicate waits for the record of its original (R10).
    Wait {
        lsn: Lsn,
        answer: T,
    },
    Done(T),
}

/// A batch of rows of one chunk.
#[derive(Clone, Debug)]
pub struct ReplicaWrite {
    pub chunk: ChunkId,
    pub epoch: Epoch,
    pub transaction: TransactionId,
    /// Resolved transactions of the producer, whose dedupe entries can be forgotten.
    pub resolved: ResolvedSequences,
    /// Number of this write batch within (transaction, chunk), from 0.
    pub batch_number: u32,
    pub command: CommandId,
    pub snapshot: Ts,
    pub schema_version: SchemaVersion,
    pub mode: WriteMode,
    /// Rows in the form of `meridian_proto::rows`.
    pub rows: Bytes,
    /// Rows to delete before the new ones are added.
    pub deleted: Option<Arc<DeletedRows>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteMode {
    OnePhase,
    Intent { record_chunk: ChunkId },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteAnswer {
    /// Commit timestamp of a one-phase write.
    pub commit: Option<Ts>,
    pub row_count: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecideTransaction {
    pub chunk: ChunkId,
    pub epoch: Epoch,
    pub transaction: TransactionId,
    pub commit: bool,
    /// Greatest of the transaction's own snapshot and the `max_read` of every acknowledged write intent.
    pub max_read: Ts,
    pub participants: Vec<ChunkId>,
    /// Number of write batches in the commit record's chunk. A commit needs all of them.
    pub batch_count: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitDecision {
    Committed(Ts),
    Aborted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResolveIntent {
    pub chunk: ChunkId,
    pub epoch: Epoch,
    pub transaction: TransactionId,
    /// `None`: aborted.
    pub commit: Option<Ts>,
}

/// Discards a transaction's write intent from a command on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UndoCommands {
    pub chunk: ChunkId,
    pub epoch: Epoch,
    pub transaction: TransactionId,
    pub from: CommandId,
    /// Number of write batches that were sent to the chunk before this request.
    pub batch_count: u32,
}

/// Asks for the outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutcomeQuery {
    pub chunk: ChunkId,
    pub epoch: Epoch,
    pub transaction: TransactionId,
    /// Snapshot of the asking reader; 0 for a question without a read.
    pub snapshot: Ts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionOutcome {
    Undecided,
    Committed {
        commit: Ts,
        row_count: u64,
    },
    Aborted,
    /// No write intent, commit record or dedupe entry of the transaction.
    Unknown,
}

impl<T> ReplicaReply<T> {
    pub fn map<U>(self, into: impl FnOnce(T) -> U) -> ReplicaReply<U> {
        match self {
            Self::Wait { lsn, answer } => ReplicaReply::Wait { lsn, answer: into(answer) },
            Self::Done(answer) => ReplicaReply::Done(into(answer)),
        }
    }
}

impl From<Option<Ts>> for CommitDecision {
    fn from(commit: Option<Ts>) -> Self {
        commit.map_or(Self::Aborted, Self::Committed)
    }
}
