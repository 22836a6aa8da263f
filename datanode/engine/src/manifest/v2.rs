//! The manifest of format version 2, which release 0.1.0 wrote. It has one list for write intents, dedupe entries and
//! commit records.

use meridian_proto::ChunkId;
use rkyv::{Archive, Deserialize, Serialize};

use super::state::{DecisionV3, EndedV3, IntentV3, ResolvedSequencesV3, StateV3};
use super::{CompressionV2, ManifestV3, SegmentV2};
use crate::replica::ANY_TIME;
use crate::stored::{SchemaV1, SortKeyV1};

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ManifestV2 {
    pub table: u32,
    pub schemas: Vec<SchemaV1>,
    pub sort: SortKeyV1,
    pub epoch: u64,
    pub flushed_upto: u64,
    pub segment_next: u64,
    pub segments: Vec<SegmentV2>,
    pub low_waters: Vec<LowWaterV1>,
    pub transactions: Vec<TransactionV1>,
    pub compression: Option<CompressionV2>,
    pub history_upto: u64,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct LowWaterV1 {
    pub producer: u64,
    pub sequence: u64,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct TransactionV1 {
    pub producer: u64,
    pub sequence: u64,
    pub phase: PhaseV1,
    pub batches: Vec<WriteBatchV1>,
    pub participants: Vec<u64>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum PhaseV1 {
    Staged { record_chunk: u64 },
    Committed { commit: u64 },
    Aborted,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct WriteBatchV1 {
    pub number: u32,
    pub command: u32,
    pub row_count: u64,
    pub is_one_phase: bool,
}

impl ManifestV2 {
    /// The same manifest in the newest version. The epoch of its last record is unknown, and counts as 0.
    pub fn upgrade(mut self, chunk: ChunkId) -> ManifestV3 {
        let schema = self.schemas.pop().unwrap_or(SchemaV1 { version: 0, columns: Vec::new() });
        let resolved =
            |low: LowWaterV1| ResolvedSequencesV3 { producer: low.producer, below: low.sequence, open: Vec::new() };
        let mut state = StateV3 {
            lsn: self.flushed_upto,
            horizon: self.history_upto,
            schema_version: schema.version,
            resolved: self.low_waters.into_iter().map(resolved).collect(),
            ..StateV3::default()
        };
        self.transactions.into_iter().for_each(|transaction| transaction.add_to(&mut state, chunk));
        let Self { table, sort, epoch, segment_next, segments, compression, .. } = self;
        let (arrived_at, bitmaps) = ((0, 0), Vec::new());
        ManifestV3 { table, schema, sort, epoch, arrived_at, segment_next, segments, bitmaps, compression, state }
    }
}

impl TransactionV1 {
    fn add_to(self, state: &mut StateV3, chunk: ChunkId) {
        let transaction = (self.producer, self.sequence);
        let commit = match self.phase {
            PhaseV1::Staged { record_chunk } => {
                let batches = self.batches.iter().map(|batch| (batch.number, batch.command, batch.row_count)).collect();
                return state.intents.push(IntentV3 { transaction, record_chunk, batches, time: Some(ANY_TIME) });
            }
            PhaseV1::Committed { commit } => Some(commit),
            PhaseV1::Aborted => None,
        };
        let batches = self.batches.iter().map(|batch| (batch.number, batch.row_count)).collect();
        state.ended.push(EndedV3 { transaction, commit, batches });
        if !self.participants.is_empty() {
            let participants = self.participants.into_iter().filter(|other| *other != chunk.0).collect();
            state.decisions.push(DecisionV3 { transaction, commit, participants });
        }
    }
}
