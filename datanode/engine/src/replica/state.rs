//! The fold of a chunk's acknowledged records, without their rows. A manifest stores it, and a restart that folds the
//! later records again ends in the same state, except that its invalidations may be wider.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use meridian_proto::replicas::LogPosition;
use meridian_proto::time_cover::TimeCover;
use meridian_proto::{ChunkId, CommandId, Lsn, ProducerId, SchemaVersion, SegmentId, Sequence, TransactionId, Ts};

use super::invalidations::InvalidationLog;
use super::planted::{EngineBug, is_planted};
use crate::order::RowOrder;
use crate::record::{CommitState, LogRecord, RecordBody, RowsBody, TierV1};
use crate::resolved::ResolvedSequences;
use crate::tombstone::RowTombstone;
use crate::tombstone_list::{TombstoneList, TombstoneV3};

/// The range of a change whose times are unknown.
pub const ANY_TIME: (i64, i64) = (i64::MIN, i64::MAX);

#[derive(Debug, Default)]
pub struct ReplicaState {
    /// Position of the last folded record.
    pub position: LogPosition,
    pub schema_version: SchemaVersion,
    /// Undecided transactions.
    pub intents: BTreeMap<TransactionId, WriteIntent>,
    /// The dedupe window (R10): low-water marks, and the ended transactions that they do not cover.
    pub resolved: BTreeMap<ProducerId, ResolvedSequences>,
    pub ended: BTreeMap<TransactionId, DedupeEntry>,
    /// Commit records of this chunk whose outcome some participant may not have logged yet (R11).
    pub commit_records: BTreeMap<TransactionId, CommitRecord>,
    /// Tombstones whose rows are still stored.
    pub tombstones: TombstoneList,
    /// Memory of `tombstones`.
    pub tombstone_bytes: usize,
    /// Least snapshot that this replica can serve (R24).
    pub gc_horizon: Ts,
    pub invalidations: InvalidationLog,
    /// The last request to compress or decompress, until this replica has carried it out.
    pub compression_request: Option<CompressionRequest>,
    /// The objects of the last tier record. Other replicas may read those that a purge has replaced here.
    pub objects: Vec<SegmentId>,
    /// Least snapshot of any tombstone to come (R38). A manifest omits it: a lower one only merges fewer commits.
    pub floor: Ts,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteIntent {
    pub record_chunk: ChunkId,
    pub batches: BTreeMap<u32, IntentBatch>,
    /// The times that the write batches change; empty if they change no row. A manifest stores only the hull.
    pub times: TimeCover,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IntentBatch {
    pub row_count: u64,
    pub command: CommandId,
}

/// The dedupe entry of an ended transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DedupeEntry {
    /// `None`: aborted.
    pub commit: Option<Ts>,
    /// Number and row count of each write batch.
    pub batches: Vec<(u32, u64)>,
}

/// A commit record, and the other chunks that must learn its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitRecord {
    pub transaction: TransactionId,
    /// `None`: aborted.
    pub commit: Option<Ts>,
    pub participants: Vec<ChunkId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompressionRequest {
    pub lsn: Lsn,
    /// `None`: decompress.
    pub order: Option<RowOrder>,
}

impl ReplicaState {
    #[must_use]
    pub fn is_resolved(&self, transaction: TransactionId) -> bool {
        self.resolved.get(&transaction.producer).is_some_and(|resolved| resolved.holds(transaction.sequence))
    }

    /// The timestamp up to which neither a reader nor a tombstone tells commits apart (R38).
    #[must_use]
    pub fn merged_upto(&self) -> Ts {
        if self.floor == Ts(0) || is_planted(EngineBug::CommitsMergedPastTombstones) {
            return self.floor;
        }
        self.tombstones.all().iter().map(|(_, tombstone)| tombstone.snapshot).fold(self.floor, Ts::min)
    }

    pub(super) fn apply(&mut self, record: &LogRecord) {
        assert_eq!(record.lsn, self.position.lsn.next(), "records are folded in order");
        assert!(record.epoch >= self.position.epoch, "epochs never fall along a log");
        self.position = record.position();
        match &record.body {
            RecordBody::Spec(spec) => self.schema_version = spec.schema.version,
            RecordBody::Rows(rows) => self.apply_rows(record.lsn, rows),
            RecordBody::Decision(decision) => {
                let (transaction, commit) = (decision.transaction, decision.commit);
                let participants = decision.participants.iter().copied().filter(|id| *id != record.chunk).collect();
                self.commit_records.insert(transaction, CommitRecord { transaction, commit, participants });
                self.end_intent(transaction, commit);
            }
            RecordBody::Resolve { transaction, commit } => self.end_intent(*transaction, *commit),
            RecordBody::Undo { transaction, from } => self.undo(*transaction, *from),
            RecordBody::Compression(order) => {
                self.compression_request = Some(CompressionRequest { lsn: record.lsn, order: order.clone() })
            }
            RecordBody::Floor(floor) => {
                (self.floor, self.gc_horizon) = (self.floor.max(*floor), self.gc_horizon.max(*floor))
            }
            RecordBody::Tier(tier) => self.apply_tier(tier),
            RecordBody::Local(_) => unreachable!("a local record has no position"),
        }
    }

    /// The record's tombstones replace those of this replica, which may have purged others than the primary.
    fn apply_tier(&mut self, tier: &TierV1) {
        if is_planted(EngineBug::OwnTombstonesKeptAtTier) {
            self.tombstones.forget(|lsn| tier.tombstones.iter().all(|listed| listed.lsn != lsn.0));
        } else {
            self.tombstones = tier.tombstones.iter().map(TombstoneV3::restore).collect();
        }
        self.tombstone_bytes = self.tombstones.all().iter().map(|(_, tombstone)| tombstone.rows.memory_bytes()).sum();
        self.objects = tier.objects.iter().map(|object| object.id()).collect();
        (self.gc_horizon, self.compression_request) = (self.gc_horizon.max(Ts(tier.horizon)), None);
    }

    fn apply_rows(&mut self, lsn: Lsn, rows: &RowsBody) {
        self.forget_resolved(rows.transaction.producer, &rows.resolved);
        if let Some(tombstone) = tombstone_of(rows) {
            self.tombstone_bytes += tombstone.rows.memory_bytes();
            self.tombstones.push((lsn, Rc::new(tombstone)));
        }
        let added = (rows.added.count > 0).then(|| changed_times(rows.added.time, &rows.added.cover));
        let deleted = rows.deleted.as_ref().map(|deleted| changed_times(deleted.time, &deleted.cover));
        let times = added.into_iter().chain(deleted).flatten();
        match rows.commit_state {
            CommitState::Committed(commit) => {
                times.for_each(|time| self.invalidations.note(time, commit));
                let batches = vec![(rows.batch_number, rows.added.count)];
                self.ended.insert(rows.transaction, DedupeEntry { commit: Some(commit), batches });
            }
            CommitState::Intent { record_chunk } => {
                let empty = WriteIntent { record_chunk, batches: BTreeMap::new(), times: TimeCover::default() };
                let intent = self.intents.entry(rows.transaction).or_insert(empty);
                intent
                    .batches
                    .insert(rows.batch_number, IntentBatch { row_count: rows.added.count, command: rows.command });
                intent.times.extend(times);
            }
        }
    }

    fn end_intent(&mut self, transaction: TransactionId, commit: Option<Ts>) {
        let intent = self.intents.remove(&transaction);
        let write_batches =
            intent.iter().flat_map(|intent| &intent.batches).map(|(number, batch)| (*number, batch.row_count));
        self.ended.insert(transaction, DedupeEntry { commit, batches: write_batches.collect() });
        let Some(commit) = commit else { return self.undo(transaction, CommandId(0)) };
        self.tombstones.commit(transaction, commit);
        for time in intent.iter().flat_map(|intent| intent.times.ranges()) {
            self.invalidations.note(time, commit);
        }
    }

    fn undo(&mut self, transaction: TransactionId, from: CommandId) {
        // The batches still count, without rows: a commit names the number of all batches that were sent.
        let write_batches =
            self.intents.get_mut(&transaction).into_iter().flat_map(|intent| intent.batches.values_mut());
        write_batches.filter(|batch| batch.command >= from).for_each(|batch| batch.row_count = 0);
        let undone = self.tombstones.undo(transaction, from);
        self.tombstone_bytes -= undone.iter().map(|(_, tombstone)| tombstone.rows.memory_bytes()).sum::<usize>();
    }

    /// Forgets the transactions that their producer reports as resolved. Only a commit record ends an intent (R11).
    fn forget_resolved(&mut self, producer: ProducerId, newly: &ResolvedSequences) {
        let known = self.resolved.entry(producer).or_default();
        if !known.join(newly) {
            return;
        }
        let at = |sequence| TransactionId { producer, sequence };
        let below = self.ended.range(at(Sequence(0))..at(known.below)).map(|(id, _)| *id);
        for id in below.filter(|id| known.holds(id.sequence)).collect::<Vec<_>>() {
            self.ended.remove(&id);
            self.commit_records.remove(&id);
        }
    }
}

pub(crate) fn tombstone_of(rows: &RowsBody) -> Option<RowTombstone> {
    let deleted = Arc::clone(rows.deleted.as_ref()?);
    Some(RowTombstone::new(rows.transaction, rows.command, rows.snapshot, deleted, rows.commit_state.commit()))
}

/// Only the primary that appended a record has its cover. Other replicas and recovery take the whole logged range.
fn changed_times(logged: Option<(i64, i64)>, cover: &TimeCover) -> impl Iterator<Item = (i64, i64)> + '_ {
    let whole = logged.unwrap_or(ANY_TIME);
    cover.ranges().chain((cover.hull() != Some(whole)).then_some(whole))
}
