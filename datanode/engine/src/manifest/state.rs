//! The replica's state as a manifest stores it.

use meridian_proto::replicas::LogPosition;
use meridian_proto::{
    ChunkId, CommandId, Epoch, Lsn, ProducerId, SchemaVersion, SegmentId, Sequence, TransactionId, Ts,
};
use rkyv::{Archive, Deserialize, Serialize};

use crate::replica::{
    CommitRecord, CompressionRequest, DedupeEntry, IntentBatch, InvalidatedRange, InvalidationLog, ReplicaState,
    WriteIntent,
};
use crate::resolved::ResolvedSequences;
use crate::stored::OrderV2;
use crate::tombstone_list::TombstoneV3;

/// Producer and sequence.
pub type TransactionV3 = (u64, u64);

/// A [`ReplicaState`], whose fields are described there.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct StateV3 {
    /// Epoch and LSN of the last record that the manifest covers.
    pub epoch: u64,
    pub lsn: u64,
    pub horizon: u64,
    pub schema_version: u32,
    pub intents: Vec<IntentV3>,
    pub resolved: Vec<ResolvedSequencesV3>,
    pub ended: Vec<EndedV3>,
    pub decisions: Vec<DecisionV3>,
    pub tombstones: Vec<TombstoneV3>,
    /// Range of times, and greatest commit timestamp.
    pub invalidations: Vec<((i64, i64), u64)>,
    /// LSN and order.
    pub wish: Option<(u64, Option<OrderV2>)>,
    /// Stored before the layout, which has no room for them.
    #[rkyv(with = rkyv::with::Skip)]
    pub objects: Vec<u64>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct IntentV3 {
    pub transaction: TransactionV3,
    pub record_chunk: u64,
    /// Number, command and row count of each write batch.
    pub batches: Vec<(u32, u32, u64)>,
    pub time: Option<(i64, i64)>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ResolvedSequencesV3 {
    pub producer: u64,
    pub below: u64,
    /// Open sequences below `below`.
    pub open: Vec<u64>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct EndedV3 {
    pub transaction: TransactionV3,
    pub commit: Option<u64>,
    /// Number and row count of each write batch.
    pub batches: Vec<(u32, u64)>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct DecisionV3 {
    pub transaction: TransactionV3,
    pub commit: Option<u64>,
    pub participants: Vec<u64>,
}

impl From<&ReplicaState> for StateV3 {
    fn from(state: &ReplicaState) -> Self {
        Self {
            epoch: state.position.epoch.0,
            lsn: state.position.lsn.0,
            horizon: state.gc_horizon.0,
            schema_version: state.schema_version.0,
            intents: state.intents.iter().map(IntentV3::of).collect(),
            resolved: state.resolved.iter().map(ResolvedSequencesV3::of).collect(),
            ended: state.ended.iter().map(EndedV3::of).collect(),
            decisions: state.commit_records.values().map(DecisionV3::of).collect(),
            tombstones: state.tombstones.all().iter().map(TombstoneV3::of).collect(),
            invalidations: state.invalidations.0.iter().map(|range| (range.time, range.commit.0)).collect(),
            wish: state
                .compression_request
                .as_ref()
                .map(|request| (request.lsn.0, request.order.as_ref().map(OrderV2::from))),
            objects: state.objects.iter().map(|object| object.0).collect(),
        }
    }
}

impl StateV3 {
    /// Ends the compression requests up to this LSN.
    pub fn finish_compression_request(&mut self, upto: Lsn) {
        self.wish.take_if(|(lsn, _)| *lsn <= upto.0);
    }

    #[must_use]
    pub fn restore(&self) -> ReplicaState {
        let ranges =
            self.invalidations.iter().map(|(time, commit)| InvalidatedRange { time: *time, commit: Ts(*commit) });
        let request = self.wish.as_ref().map(|(lsn, order)| (Lsn(*lsn), order.as_ref().map(OrderV2::order)));
        let tombstones: Vec<_> = self.tombstones.iter().map(TombstoneV3::restore).collect();
        ReplicaState {
            position: LogPosition { epoch: Epoch(self.epoch), lsn: Lsn(self.lsn) },
            gc_horizon: Ts(self.horizon),
            schema_version: SchemaVersion(self.schema_version),
            intents: self.intents.iter().map(IntentV3::restore).collect(),
            resolved: self.resolved.iter().map(ResolvedSequencesV3::restore).collect(),
            ended: self.ended.iter().map(EndedV3::restore).collect(),
            commit_records: self.decisions.iter().map(DecisionV3::restore).collect(),
            tombstone_bytes: tombstones.iter().map(|(_, tombstone)| tombstone.rows.memory_bytes()).sum(),
            tombstones: tombstones.into_iter().collect(),
            invalidations: InvalidationLog(ranges.collect()),
            compression_request: request.map(|(lsn, order)| CompressionRequest { lsn, order }),
            objects: self.objects.iter().copied().map(SegmentId).collect(),
            floor: Ts(0),
        }
    }
}

impl IntentV3 {
    fn of((id, intent): (&TransactionId, &WriteIntent)) -> Self {
        let batches =
            intent.batches.iter().map(|(number, batch)| (*number, batch.command.0, batch.row_count)).collect();
        Self { transaction: stored(*id), record_chunk: intent.record_chunk.0, batches, time: intent.times.hull() }
    }

    fn restore(&self) -> (TransactionId, WriteIntent) {
        let batch = |(number, command, row_count)| (number, IntentBatch { row_count, command: CommandId(command) });
        let batches = self.batches.iter().copied().map(batch).collect();
        let times = self.time.into_iter().collect();
        (restored(self.transaction), WriteIntent { record_chunk: ChunkId(self.record_chunk), batches, times })
    }
}

impl ResolvedSequencesV3 {
    fn of((producer, resolved): (&ProducerId, &ResolvedSequences)) -> Self {
        Self { producer: producer.0, below: resolved.below.0, open: resolved.open.iter().map(|open| open.0).collect() }
    }

    fn restore(&self) -> (ProducerId, ResolvedSequences) {
        let open = self.open.iter().copied().map(Sequence).collect();
        (ProducerId(self.producer), ResolvedSequences { below: Sequence(self.below), open })
    }
}

impl EndedV3 {
    fn of((id, ended): (&TransactionId, &DedupeEntry)) -> Self {
        Self { transaction: stored(*id), commit: ended.commit.map(u64::from), batches: ended.batches.clone() }
    }

    fn restore(&self) -> (TransactionId, DedupeEntry) {
        (restored(self.transaction), DedupeEntry { commit: self.commit.map(Ts), batches: self.batches.clone() })
    }
}

impl DecisionV3 {
    fn of(verdict: &CommitRecord) -> Self {
        let participants = verdict.participants.iter().map(|chunk| chunk.0).collect();
        Self { transaction: stored(verdict.transaction), commit: verdict.commit.map(u64::from), participants }
    }

    fn restore(&self) -> (TransactionId, CommitRecord) {
        let (transaction, participants) = (restored(self.transaction), self.participants.iter().copied().map(ChunkId));
        (transaction, CommitRecord { transaction, commit: self.commit.map(Ts), participants: participants.collect() })
    }
}

fn stored(transaction: TransactionId) -> TransactionV3 {
    (transaction.producer.0, transaction.sequence.0)
}

fn restored((producer, sequence): TransactionV3) -> TransactionId {
    TransactionId { producer: ProducerId(producer), sequence: Sequence(sequence) }
}
