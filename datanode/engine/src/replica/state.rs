//! The fold of a chunk's acknowledged records, without their rows. A manifest stores it, and a restart that folds the
//! later records again ends in the same state, except that its invalidations may be wider.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use meridian_proto::replicas::LogPosition;
use meridian_proto::time_cover::TimeCover;
use meridian_proto::{ChunkId, CommandId, Lsn, ProducerId, SchemaVersion, SegmentId, Sequence, TransactionId, Ts};

use super::invalidations::Invalidations;
use super::planted::{Bug, is_planted};
use crate::deletion::Deletion;
use crate::deletion_list::{DeletionList, DeletionV3};
use crate::order::RowOrder;
use crate::record::{Body, LogRecord, RowsBody, Standing, TierV1};
use crate::settled::Settled;

/// The range of a change whose times are unknown.
pub const ANY_TIME: (i64, i64) = (i64::MIN, i64::MAX);

#[derive(Debug, Default)]
pub struct ReplicaState {
    /// Position of the last folded record.
    pub position: LogPosition,
    pub schema_version: SchemaVersion,
    /// Undecided transactions.
    pub stages: BTreeMap<TransactionId, Stage>,
    /// The dedupe window (R10): low-water marks, and the ended transactions that they do not cover.
    pub settled: BTreeMap<ProducerId, Settled>,
    pub ended: BTreeMap<TransactionId, Ended>,
    /// Commit records of this chunk whose outcome some participant may not have logged yet (R11).
    pub decisions: BTreeMap<TransactionId, Verdict>,
    /// Tombstones whose rows are still stored.
    pub deletions: DeletionList,
    /// Memory of `deletions`.
    pub deletion_bytes: usize,
    /// Least snapshot that this replica can serve (R24).
    pub horizon: Ts,
    pub invalidations: Invalidations,
    /// The last request to compress or decompress, until this replica has carried it out.
    pub wish: Option<CompressionWish>,
    /// The objects of the last tier record. Other replicas may read those that a purge has replaced here.
    pub objects: Vec<SegmentId>,
    /// Least snapshot of any tombstone to come (R38). A manifest omits it: a lower one only merges fewer commits.
    pub floor: Ts,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stage {
    pub holder: ChunkId,
    pub pieces: BTreeMap<u32, Piece>,
    /// The times that the write batches change; empty if they change no row. A manifest stores only the hull.
    pub times: TimeCover,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    pub row_count: u64,
    pub command: CommandId,
}

/// The dedupe entry of an ended transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    /// `None`: aborted.
    pub commit: Option<Ts>,
    /// Number and row count of each write batch.
    pub pieces: Vec<(u32, u64)>,
}

/// A commit record, and the other chunks that must learn its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub transaction: TransactionId,
    /// `None`: aborted.
    pub commit: Option<Ts>,
    pub participants: Vec<ChunkId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompressionWish {
    pub lsn: Lsn,
    /// `None`: decompress.
    pub order: Option<RowOrder>,
}

impl ReplicaState {
    #[must_use]
    pub fn is_settled(&self, transaction: TransactionId) -> bool {
        self.settled.get(&transaction.producer).is_some_and(|settled| settled.holds(transaction.sequence))
    }

    /// The timestamp up to which neither a reader nor a tombstone tells commits apart (R38).
    #[must_use]
    pub fn merged_upto(&self) -> Ts {
        if self.floor == Ts(0) || is_planted(Bug::CommitsMergedPastDeletions) {
            return self.floor;
        }
        self.deletions.all().iter().map(|(_, deletion)| deletion.snapshot).fold(self.floor, Ts::min)
    }

    pub(super) fn apply(&mut self, record: &LogRecord) {
        assert_eq!(record.lsn, self.position.lsn.next(), "records are folded in order");
        assert!(record.epoch >= self.position.epoch, "epochs never fall along a log");
        self.position = record.position();
        match &record.body {
            Body::Spec(spec) => self.schema_version = spec.schema.version,
            Body::Rows(rows) => self.apply_rows(record.lsn, rows),
            Body::Decision(decision) => {
                let (transaction, commit) = (decision.transaction, decision.commit);
                let participants = decision.participants.iter().copied().filter(|id| *id != record.chunk).collect();
                self.decisions.insert(transaction, Verdict { transaction, commit, participants });
                self.end_stage(transaction, commit);
            }
            Body::Resolve { transaction, commit } => self.end_stage(*transaction, *commit),
            Body::Undo { transaction, from } => self.undo(*transaction, *from),
            Body::Compression(order) => self.wish = Some(CompressionWish { lsn: record.lsn, order: order.clone() }),
            Body::Floor(floor) => (self.floor, self.horizon) = (self.floor.max(*floor), self.horizon.max(*floor)),
            Body::Tier(tier) => self.apply_tier(tier),
            Body::Local(_) => unreachable!("a local record has no position"),
        }
    }

    /// The record's tombstones replace those of this replica, which may have purged others than the primary.
    fn apply_tier(&mut self, tier: &TierV1) {
        if is_planted(Bug::OwnDeletionsKeptAtTier) {
            self.deletions.forget(|lsn| tier.deletions.iter().all(|listed| listed.lsn != lsn.0));
        } else {
            self.deletions = tier.deletions.iter().map(DeletionV3::restore).collect();
        }
        self.deletion_bytes = self.deletions.all().iter().map(|(_, deletion)| deletion.rows.memory_bytes()).sum();
        self.objects = tier.objects.iter().map(|object| object.id()).collect();
        (self.horizon, self.wish) = (self.horizon.max(Ts(tier.horizon)), None);
    }

    fn apply_rows(&mut self, lsn: Lsn, rows: &RowsBody) {
        self.settle(rows.transaction.producer, &rows.settled);
        if let Some(deletion) = deletion_of(rows) {
            self.deletion_bytes += deletion.rows.memory_bytes();
            self.deletions.push((lsn, Rc::new(deletion)));
        }
        let added = (rows.added.count > 0).then(|| changed_times(rows.added.time, &rows.added.cover));
        let deleted = rows.deleted.as_ref().map(|deleted| changed_times(deleted.time, &deleted.cover));
        let times = added.into_iter().chain(deleted).flatten();
        match rows.standing {
            Standing::Committed(commit) => {
                times.for_each(|time| self.invalidations.note(time, commit));
                let pieces = vec![(rows.piece, rows.added.count)];
                self.ended.insert(rows.transaction, Ended { commit: Some(commit), pieces });
            }
            Standing::Staged { holder } => {
                let empty = Stage { holder, pieces: BTreeMap::new(), times: TimeCover::default() };
                let stage = self.stages.entry(rows.transaction).or_insert(empty);
                stage.pieces.insert(rows.piece, Piece { row_count: rows.added.count, command: rows.command });
                stage.times.extend(times);
            }
        }
    }

    fn end_stage(&mut self, transaction: TransactionId, commit: Option<Ts>) {
        let stage = self.stages.remove(&transaction);
        let pieces = stage.iter().flat_map(|stage| &stage.pieces).map(|(number, piece)| (*number, piece.row_count));
        self.ended.insert(transaction, Ended { commit, pieces: pieces.collect() });
        let Some(commit) = commit else { return self.undo(transaction, CommandId(0)) };
        self.deletions.commit(transaction, commit);
        for time in stage.iter().flat_map(|stage| stage.times.ranges()) {
            self.invalidations.note(time, commit);
        }
    }

    fn undo(&mut self, transaction: TransactionId, from: CommandId) {
        // The batches still count, without rows: a commit names the number of all batches that were sent.
        let pieces = self.stages.get_mut(&transaction).into_iter().flat_map(|stage| stage.pieces.values_mut());
        pieces.filter(|piece| piece.command >= from).for_each(|piece| piece.row_count = 0);
        let undone = self.deletions.undo(transaction, from);
        self.deletion_bytes -= undone.iter().map(|(_, deletion)| deletion.rows.memory_bytes()).sum::<usize>();
    }

    /// Forgets the transactions that their producer reports as resolved. Only a commit record ends an intent (R11).
    fn settle(&mut self, producer: ProducerId, newly: &Settled) {
        let known = self.settled.entry(producer).or_default();
        if !known.join(newly) {
            return;
        }
        let at = |sequence| TransactionId { producer, sequence };
        let below = self.ended.range(at(Sequence(0))..at(known.below)).map(|(id, _)| *id);
        for id in below.filter(|id| known.holds(id.sequence)).collect::<Vec<_>>() {
            self.ended.remove(&id);
            self.decisions.remove(&id);
        }
    }
}

pub(crate) fn deletion_of(rows: &RowsBody) -> Option<Deletion> {
    let deleted = Arc::clone(rows.deleted.as_ref()?);
    Some(Deletion::new(rows.transaction, rows.command, rows.snapshot, deleted, rows.standing.commit()))
}

/// Only the primary that appended a record has its cover. Other replicas and recovery take the whole logged range.
fn changed_times(logged: Option<(i64, i64)>, cover: &TimeCover) -> impl Iterator<Item = (i64, i64)> + '_ {
    let whole = logged.unwrap_or(ANY_TIME);
    cover.ranges().chain((cover.hull() != Some(whole)).then_some(whole))
}
