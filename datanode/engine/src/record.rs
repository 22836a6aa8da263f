//! One entry of a chunk's log. docs/internals/format/shard.md describes its bytes.

pub mod columns;
pub mod sparse;

mod binary;

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use meridian_proto::release::ClusterVersion;
use meridian_proto::replicas::LogPosition;
use meridian_proto::rows::decode_rows;
use meridian_proto::schema::TableSchema;
use meridian_proto::time_cover::TimeCover;
use meridian_proto::{ChunkId, CommandId, Epoch, Lsn, SchemaVersion, TableId, TransactionId, Ts};
use rkyv::{Archive, Deserialize, Serialize};

use crate::order::RowOrder;
use crate::resolved::ResolvedSequences;
use crate::scan::SortKey;
use crate::stored::{CompressionV2, SegmentV2};
use crate::tombstone::DeletedRows;
use crate::tombstone_list::TombstoneV3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRecord {
    pub chunk: ChunkId,
    /// Epoch of the primary that appended the record.
    pub epoch: Epoch,
    pub lsn: Lsn,
    /// Last LSN that is known to be acknowledged once this record is durable here. Each replica logs its own value.
    pub acknowledged: Lsn,
    pub body: RecordBody,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordBody {
    /// Describes the chunk, so that recovery needs no catalog. It begins every epoch and every schema version.
    Spec(Arc<SpecBody>),
    Rows(RowsBody),
    /// The commit record of a transaction, which commits or aborts it.
    Decision(DecisionBody),
    /// The outcome in the commit record, as a participant learned it; `None`: aborted.
    Resolve {
        transaction: TransactionId,
        commit: Option<Ts>,
    },
    /// Discards the transaction's write intent from this command on.
    Undo {
        transaction: TransactionId,
        from: CommandId,
    },
    /// Asks every replica to compress the chunk in this order; `None`: to decompress it.
    Compression(Option<RowOrder>),
    /// No later tombstone has a snapshot below this timestamp, so rewrites may merge the commits up to it (R38).
    Floor(Ts),
    Tier(Arc<TierV1>),
    Local(LocalRecord),
}

/// A record that belongs to one replica and takes no position of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LocalRecord {
    /// Voids the earlier records above this record's LSN (R8).
    Cut,
    Removed,
    /// A copy of the chunk begins to arrive. Its files mean nothing until its manifest is there.
    Receiving,
    /// Creates the chunk or changes its schema, in a log of version 1.
    SpecV1(Arc<SpecBody>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowsBody {
    pub transaction: TransactionId,
    pub resolved: ResolvedSequences,
    pub batch_number: u32,
    pub command: CommandId,
    pub snapshot: Ts,
    pub schema_version: SchemaVersion,
    pub commit_state: CommitState,
    /// Rows that this write deletes, as the statement saw them at its snapshot.
    pub deleted: Option<Arc<DeletedRows>>,
    pub added: AddedRows,
}

/// The rows that a record adds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddedRows {
    pub count: u64,
    /// Range of the time column, both ends included; `None`: any time.
    pub time: Option<(i64, i64)>,
    /// Narrower ranges within `time`, for invalidations. They are not logged; empty if unknown.
    pub cover: TimeCover,
    /// Whether `bytes` are light [`columns`] or [`sparse`] ones instead of the wire's Arrow batch.
    pub is_light: bool,
    pub bytes: Bytes,
}

/// Condition under which a batch of rows becomes visible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitState {
    /// Committed in one phase, with this timestamp.
    Committed(Ts),
    /// A write intent, with its commit record's chunk. No chunk has the id 0, which stands for the catalog (R16).
    Intent { record_chunk: ChunkId },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecisionBody {
    pub transaction: TransactionId,
    /// `None`: aborted.
    pub commit: Option<Ts>,
    /// Rows of the write intent in the commit record's chunk.
    pub row_count: u64,
    pub participants: Vec<ChunkId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpecBody {
    pub table: TableId,
    pub schema: TableSchema,
    pub sort: SortKey,
}

/// The whole contents of a chunk at the position of this record (R39).
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct TierV1 {
    pub objects: Vec<SegmentV2>,
    /// The tombstones whose rows the objects may still have.
    pub tombstones: Vec<TombstoneV3>,
    pub horizon: u64,
    pub compression: Option<CompressionV2>,
}

impl TierV1 {
    /// Size of the record, about.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let hashes = self.tombstones.iter().filter_map(|tombstone| tombstone.hashes.as_deref()).map(size_of_val);
        size_of_val(self.objects.as_slice()) + size_of_val(self.tombstones.as_slice()) + hashes.sum::<usize>()
    }
}

impl LogRecord {
    /// A local record about the chunk as a whole.
    #[must_use]
    pub fn local(chunk: ChunkId, epoch: Epoch, local: LocalRecord) -> Self {
        Self { chunk, epoch, lsn: Lsn(0), acknowledged: Lsn(0), body: RecordBody::Local(local) }
    }

    #[must_use]
    pub fn position(&self) -> LogPosition {
        LogPosition { epoch: self.epoch, lsn: self.lsn }
    }

    /// Size of the record, about.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let rows = match &self.body {
            RecordBody::Rows(rows) => rows,
            RecordBody::Tier(tier) => return size_of::<Self>() + tier.bytes(),
            _ => return size_of::<Self>(),
        };
        let hashes = rows.deleted.as_ref().and_then(|deleted| deleted.hashes.as_deref());
        size_of::<Self>() + rows.added.bytes.len() + hashes.map_or(0, size_of_val)
    }
}

impl RecordBody {
    /// The transaction that the record ends, with its commit timestamp unless it is aborted.
    #[must_use]
    pub fn outcome(&self) -> Option<(TransactionId, Option<Ts>)> {
        match self {
            Self::Rows(rows) => rows.commit_state.commit().map(|commit| (rows.transaction, Some(commit))),
            Self::Decision(DecisionBody { transaction, commit, .. }) | Self::Resolve { transaction, commit } => {
                Some((*transaction, *commit))
            }
            Self::Spec(_)
            | Self::Undo { .. }
            | Self::Compression(_)
            | Self::Floor(_)
            | Self::Tier(_)
            | Self::Local(_) => None,
        }
    }
}

impl CommitState {
    #[must_use]
    pub fn commit(self) -> Option<Ts> {
        match self {
            Self::Committed(commit) => Some(commit),
            Self::Intent { .. } => None,
        }
    }
}

impl AddedRows {
    /// The rows in the smallest form that all nodes can read; `wire` is the batch as it arrived.
    #[must_use]
    pub fn encode(batch: &RecordBatch, wire: &Bytes, time: Option<(i64, i64)>, version: ClusterVersion) -> Self {
        let is_sparse = version >= ClusterVersion::THIRD && sparse::fits(batch);
        let light = if is_sparse { sparse::encode(batch) } else { columns::encode(batch) };
        let light = light.filter(|light| light.len() < wire.len());
        let is_light = light.is_some();
        let bytes = light.map_or_else(|| wire.clone(), Bytes::from);
        Self { count: batch.num_rows() as u64, time, cover: TimeCover::default(), is_light, bytes }
    }

    #[must_use]
    pub fn is_sparse(&self) -> bool {
        self.is_light && sparse::is_marked(&self.bytes)
    }

    /// The rows, and the bytes of their values in memory.
    pub fn decode(&self, schema: &SchemaRef) -> Result<(RecordBatch, usize), String> {
        let (batch, bytes) = if self.is_sparse() {
            sparse::decode(&self.bytes, schema)?
        } else if self.is_light {
            columns::decode(&self.bytes, schema)?
        } else {
            (decode_rows(&self.bytes, schema).map_err(|error| error.to_string())?, self.bytes.len())
        };
        if batch.num_rows() as u64 != self.count {
            return Err(format!("{} rows instead of {}", batch.num_rows(), self.count));
        }
        Ok((batch, bytes))
    }
}
