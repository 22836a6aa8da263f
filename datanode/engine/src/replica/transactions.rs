//! The primary's answers to writers, coordinators and readers. Each looks at the acknowledged state and at the pending
//! records; an answer that depends on a pending record waits for it.

use std::sync::Arc;

use meridian_proto::{ChunkId, CommandId, Epoch, Lsn, Rejection, TransactionId, Ts};

use super::Replica;
use super::intents::IntentBounds;
use super::planted::{EngineBug, is_planted};
use super::requests::{
    CommitDecision, DecideTransaction, OutcomeQuery, ReplicaReply, ReplicaWrite, ResolveIntent, TransactionOutcome,
    UndoCommands, WriteAnswer, WriteMode,
};
use super::state::{ANY_TIME, tombstone_of};
use crate::order::RowOrder;
use crate::record::{AddedRows, CommitState, DecisionBody, LogRecord, RecordBody, RowsBody};
use crate::successors::LaterTombstone;
use crate::tombstone::{DeletedRows, RowTombstone};

/// A transaction as of the last appended record.
#[derive(Clone, Copy)]
enum Phase {
    Unknown,
    Intent {
        record_chunk: ChunkId,
    },
    /// Ended by the record at `lsn`, or at an acknowledged one if that is 0.
    Ended {
        lsn: Lsn,
        commit: Option<Ts>,
    },
    /// Forgotten below the low-water mark.
    Resolved,
}

impl Replica {
    /// The answer to a repeated write, or the reason to reject it; `None` when the write is new (R10).
    pub fn known(&self, write: &ReplicaWrite) -> Result<Option<ReplicaReply<WriteAnswer>>, Rejection> {
        self.check(write.epoch)?;
        let id = write.transaction;
        let phase = if self.state.is_resolved(id) { Phase::Resolved } else { self.phase(id) };
        match (phase, self.logged_batch(id, write.batch_number)) {
            (Phase::Resolved, _) => Err(already_resolved(id)),
            (Phase::Ended { commit: None, .. }, _) => Err(Rejection::Aborted(format!("transaction {id} was aborted"))),
            (_, Some(_)) if self.is_short() => Err(Rejection::OutcomeUnknown(self.shortage())),
            (Phase::Ended { commit, .. }, Some((lsn, row_count))) if write.mode == WriteMode::OnePhase => {
                Ok(Some(self.step(lsn, WriteAnswer { commit, row_count })))
            }
            (_, Some((lsn, row_count))) => Ok(Some(self.step(lsn, WriteAnswer { commit: None, row_count }))),
            (Phase::Unknown, None) => Ok(self.planted_duplicate(id)),
            (Phase::Intent { record_chunk }, None) if write.mode == (WriteMode::Intent { record_chunk }) => Ok(None),
            _ => Err(Rejection::Protocol(format!("batch {} does not fit transaction {id}", write.batch_number))),
        }
    }

    /// Appends a write, whose rows the log holds as `added`. Conflict check, timestamp and append are one step (R4).
    pub fn write(&mut self, write: &ReplicaWrite, added: AddedRows) -> Result<ReplicaReply<WriteAnswer>, Rejection> {
        if let Some(step) = self.known(write)? {
            return Ok(step);
        }
        self.check_write(write)?;
        if write.deleted.is_some() {
            // R31: a commit at or below this snapshot would put the transaction's new rows under its own tombstone.
            self.max_read = self.max_read.max(write.snapshot);
        }
        let commit_state = match write.mode {
            WriteMode::OnePhase => CommitState::Committed(self.commit_above(write.snapshot)),
            WriteMode::Intent { record_chunk } => {
                self.intents.entry(write.transaction).or_insert(IntentBounds { floor: self.max_read, commit: None });
                CommitState::Intent { record_chunk }
            }
        };
        let answer = WriteAnswer { commit: commit_state.commit(), row_count: added.count };
        let ReplicaWrite { transaction, batch_number, command, snapshot, schema_version, .. } = *write;
        let (resolved, deleted) = (write.resolved.clone(), write.deleted.clone());
        let rows = RowsBody {
            transaction,
            resolved,
            batch_number,
            command,
            snapshot,
            schema_version,
            commit_state,
            deleted,
            added,
        };
        Ok(ReplicaReply::Wait { lsn: self.append(RecordBody::Rows(rows)), answer })
    }

    fn check_write(&self, write: &ReplicaWrite) -> Result<(), Rejection> {
        if self.is_retired {
            return Err(Rejection::Dropping(self.chunk));
        }
        if self.is_short() {
            return Err(Rejection::Unavailable(self.shortage()));
        }
        // R17: a description fences writes of older schema versions as soon as it is appended.
        if write.schema_version != self.described.1 {
            return Err(Rejection::SchemaVersion { asked: write.schema_version, current: self.described.1 });
        }
        if u16::try_from(write.resolved.open.len()).is_err() {
            return Err(Rejection::Protocol("a write lists too many open transactions".to_owned()));
        }
        write.deleted.as_ref().map_or(Ok(()), |rows| self.check_unchanged(write.transaction, write.snapshot, rows))
    }

    /// Rejects with a conflict when another transaction has deleted one of the rows since the snapshot, or is about to
    /// delete one (R20).
    pub fn check_unchanged(
        &self,
        transaction: TransactionId,
        snapshot: Ts,
        rows: &DeletedRows,
    ) -> Result<(), Rejection> {
        if self.conflicts(transaction, snapshot, rows)?.is_empty() { Ok(()) } else { Err(row_changed()) }
    }

    /// The sorted hashes of the rows for which [`Self::check_unchanged`] fails. Rows without hashes get its rejection.
    pub fn find_changed(
        &self,
        transaction: TransactionId,
        snapshot: Ts,
        rows: &DeletedRows,
    ) -> Result<Vec<u128>, Rejection> {
        let mut changed = Vec::new();
        for deleted in self.conflicts(transaction, snapshot, rows)? {
            changed.extend(deleted.among(rows.hashes.as_ref().ok_or_else(row_changed)?));
        }
        changed.sort_unstable();
        changed.dedup();
        Ok(changed)
    }

    /// R60: the tombstones of other transactions that a snapshot does not see, in the order of the log. Pending ones
    /// count as undecided.
    pub fn later_tombstones(&self, transaction: TransactionId, snapshot: Ts) -> Result<Vec<LaterTombstone>, Rejection> {
        self.check_conflicts_known(snapshot)?;
        let describe = |tombstone: &RowTombstone, commit| LaterTombstone {
            transaction: tombstone.transaction,
            command: tombstone.command,
            snapshot: tombstone.snapshot,
            commit,
            rows: Arc::clone(&tombstone.rows),
        };

        let mut later = Vec::new();
        for tombstone in self.state.tombstones.later_than(snapshot) {
            later.push(describe(&tombstone, tombstone.commit().or(self.bounds(tombstone.transaction).commit)));
        }
        for tombstone in self.log.pending().filter_map(rows_of).filter_map(|(_, rows)| tombstone_of(rows)) {
            later.push(describe(&tombstone, None));
        }

        later.retain(|later| later.transaction != transaction && later.commit.is_none_or(|commit| commit > snapshot));
        Ok(later)
    }

    fn check_conflicts_known(&self, snapshot: Ts) -> Result<(), Rejection> {
        if snapshot < self.state.gc_horizon {
            return Err(Rejection::Conflict(format!("snapshot {snapshot} is too old to check for write conflicts")));
        }
        Ok(())
    }

    fn conflicts(
        &self,
        transaction: TransactionId,
        snapshot: Ts,
        rows: &DeletedRows,
    ) -> Result<Vec<Arc<DeletedRows>>, Rejection> {
        self.check_conflicts_known(snapshot)?;

        let is_seen = |id| self.bounds(id).commit.is_some_and(|commit| commit <= snapshot);
        let mut conflicts = self.state.tombstones.conflicts(transaction, snapshot, rows, is_seen);
        if !is_planted(EngineBug::ConflictCheckedEarly) {
            let pending = self.log.pending().filter_map(rows_of).filter_map(|(_, rows)| tombstone_of(rows));
            let conflicting = pending.filter(|new| new.conflicts(transaction, snapshot, rows));
            conflicts.extend(conflicting.map(|new| Arc::clone(&new.rows)));
        }
        Ok(conflicts)
    }

    /// Answers once all write batches of an intent are acknowledged. Some were answered before that, and a failover or
    /// a full disk may have cut them off (R86).
    pub fn confirm_intent(
        &self,
        epoch: Epoch,
        transaction: TransactionId,
        batch_count: u32,
    ) -> Result<ReplicaReply<()>, Rejection> {
        self.check(epoch)?;
        if matches!(self.phase(transaction), Phase::Ended { .. } | Phase::Resolved) {
            return Err(Rejection::Aborted(format!("transaction {transaction} was aborted")));
        }
        if self.batch_count(transaction) < batch_count as usize && !is_planted(EngineBug::LostBatchesConfirmed) {
            return Err(Rejection::Aborted("a write was lost in a failover, a restart or on a full disk".to_owned()));
        }

        let last = self.log.pending_of(transaction).next_back();
        Ok(self.step(last.map_or(Lsn(0), |record| record.lsn), ()))
    }

    /// Appends the commit record (R11). A commit becomes an abort unless all batches of the write intent are here, so
    /// that no later request can commit the transaction.
    pub fn decide(&mut self, decide: &DecideTransaction) -> Result<ReplicaReply<CommitDecision>, Rejection> {
        self.check(decide.epoch)?;
        let transaction = decide.transaction;
        let is_whole = match self.phase(transaction) {
            Phase::Ended { lsn, commit } => return Ok(self.step(lsn, commit.into())),
            Phase::Resolved => return Err(already_resolved(transaction)),
            Phase::Intent { record_chunk } if record_chunk != self.chunk => {
                return Err(Rejection::Protocol(format!("chunk {record_chunk} decides transaction {transaction}")));
            }
            // Pending batches count: the commit record follows them in the log, and never survives without them.
            Phase::Intent { .. } => self.row_counts(transaction).count() == decide.batch_count as usize,
            Phase::Unknown => false,
        };
        let commit = (decide.commit && is_whole && !self.is_retired).then(|| self.commit_above(decide.max_read));
        let (row_count, participants) = (self.row_counts(transaction).sum(), decide.participants.clone());
        let lsn = self.append(RecordBody::Decision(DecisionBody { transaction, commit, row_count, participants }));
        Ok(ReplicaReply::Wait { lsn, answer: commit.into() })
    }

    /// Aborts a transaction whose commit record belongs in this chunk, unless it is decided already (R13, R14).
    pub fn abandon(&mut self, transaction: TransactionId) -> Result<ReplicaReply<CommitDecision>, Rejection> {
        let (chunk, epoch, participants) = (self.chunk, self.set.epoch, Vec::new());
        self.decide(&DecideTransaction {
            chunk,
            epoch,
            transaction,
            commit: false,
            max_read: Ts(0),
            participants,
            batch_count: 0,
        })
    }

    /// Closes a dropped chunk for writes and aborts its undecided transactions. After the step its commit records are
    /// complete (R14).
    pub fn retire(&mut self) -> Result<ReplicaReply<()>, Rejection> {
        self.check(self.set.epoch)?;
        self.is_retired = true;
        let pending = self.log.pending().filter_map(rows_of).map(|(_, rows)| rows.transaction);
        for transaction in self.state.intents.keys().copied().chain(pending).collect::<Vec<_>>() {
            if matches!(self.phase(transaction), Phase::Intent { record_chunk } if record_chunk == self.chunk) {
                self.abandon(transaction)?;
            }
        }
        Ok(self.step(self.appended(), ()))
    }

    /// Logs an outcome at a participant. The commit record may be pending, if it precedes this one in the WAL (R47).
    pub fn log_outcome(&mut self, resolve: &ResolveIntent) -> Result<ReplicaReply<()>, Rejection> {
        self.check(resolve.epoch)?;
        let ResolveIntent { transaction, commit, .. } = *resolve;
        let rejected = |reason| Err(Rejection::Protocol(format!("transaction {transaction} {reason}")));
        match self.phase(transaction) {
            Phase::Ended { lsn, commit: known } if known == commit => Ok(self.step(lsn, ())),
            Phase::Ended { .. } => rejected("was resolved differently"),
            Phase::Resolved => Ok(ReplicaReply::Done(())),
            Phase::Intent { record_chunk } if record_chunk == self.chunk => rejected("is decided here, not resolved"),
            Phase::Unknown if commit.is_some() => rejected("has no write intent here"),
            // An abort is logged even without a write intent, so that a late one is rejected.
            Phase::Intent { .. } | Phase::Unknown => {
                Ok(ReplicaReply::Wait { lsn: self.append(RecordBody::Resolve { transaction, commit }), answer: () })
            }
        }
    }

    /// Discards the transaction's write intent from this command on.
    pub fn undo(&mut self, undo: &UndoCommands) -> Result<ReplicaReply<()>, Rejection> {
        let UndoCommands { epoch, transaction, from, batch_count, .. } = *undo;
        self.check(epoch)?;
        match self.phase(transaction) {
            // R10: later write batches are sent only after the original was answered. A late duplicate must spare them.
            Phase::Intent { .. } if self.last_batch_number(transaction) >= Some(batch_count) => {
                Ok(ReplicaReply::Done(()))
            }
            Phase::Intent { .. } => {
                Ok(ReplicaReply::Wait { lsn: self.append(RecordBody::Undo { transaction, from }), answer: () })
            }
            Phase::Unknown => Ok(ReplicaReply::Done(())),
            Phase::Ended { .. } | Phase::Resolved => {
                Err(Rejection::Aborted(format!("transaction {transaction} is decided")))
            }
        }
    }

    /// Logs a request to compress the chunk in an order, or to decompress it. The answer is the request's LSN.
    pub fn request_compression(
        &mut self,
        epoch: Epoch,
        order: Option<RowOrder>,
    ) -> Result<ReplicaReply<Lsn>, Rejection> {
        self.check(epoch)?;
        let lsn = self.append(RecordBody::Compression(order));
        Ok(ReplicaReply::Wait { lsn, answer: lsn })
    }

    /// R12: "undecided" is a promise that the transaction will not commit at or below the asker's snapshot.
    pub fn outcome(&mut self, question: &OutcomeQuery) -> Result<ReplicaReply<TransactionOutcome>, Rejection> {
        self.check(question.epoch)?;
        let answer = match self.phase(question.transaction) {
            Phase::Ended { lsn, commit } => {
                let row_count = self.row_counts(question.transaction).sum();
                let answer = commit
                    .map_or(TransactionOutcome::Aborted, |commit| TransactionOutcome::Committed { commit, row_count });
                return Ok(self.step(lsn, answer));
            }
            Phase::Resolved => return Err(already_resolved(question.transaction)),
            Phase::Intent { .. } => TransactionOutcome::Undecided,
            // The promise holds for an unknown transaction, too: its write intent may still arrive and be committed.
            Phase::Unknown => TransactionOutcome::Unknown,
        };
        self.max_read = self.max_read.max(question.snapshot);
        Ok(ReplicaReply::Done(answer))
    }

    /// From now on nothing commits at or below the snapshot (R4). The reader waits for pending records that already do
    /// (R5).
    pub fn begin_read(&mut self, epoch: Epoch, snapshot: Ts) -> Result<ReplicaReply<()>, Rejection> {
        self.check(epoch)?;
        self.check_history(snapshot)?;
        self.max_read = self.max_read.max(snapshot);
        let is_seen =
            |record: &&LogRecord| matches!(record.body.outcome(), Some((_, Some(commit))) if commit <= snapshot);
        Ok(self.step(self.log.pending().rfind(is_seen).map_or(Lsn(0), |record| record.lsn), ()))
    }

    /// Rejects a snapshot below the GC horizon, since row versions that it needs may be gone (R24).
    pub fn check_history(&self, snapshot: Ts) -> Result<(), Rejection> {
        let horizon = self.state.gc_horizon;
        if snapshot >= horizon || is_planted(EngineBug::HorizonIgnored) {
            return Ok(());
        }
        Err(Rejection::Snapshot { snapshot, reason: format!("the history before {horizon} is not kept any more") })
    }

    /// Rejects a read of a transaction that was aborted here. It would miss its own writes (R13).
    pub fn check_reader(&self, own: Option<(TransactionId, CommandId)>) -> Result<(), Rejection> {
        let is_aborted = |id| self.state.ended.get(id).is_some_and(|ended| ended.commit.is_none());
        match &own {
            Some((id, _)) if is_aborted(id) => Err(Rejection::Aborted(format!("transaction {id} was aborted"))),
            _ => Ok(()),
        }
    }

    /// All undecided transactions with acknowledged rows here, each with its commit record's chunk.
    pub fn undecided_intents(&self) -> impl Iterator<Item = (TransactionId, ChunkId)> + '_ {
        self.state.intents.iter().map(|(id, intent)| (*id, intent.record_chunk))
    }

    /// A time that no row in the log exceeds, whether committed, undecided or pending.
    #[must_use]
    pub fn time_max(&self) -> i64 {
        let committed = self.state.invalidations.0.iter().map(|range| range.time);
        let uncommitted = self.state.intents.values().filter_map(|intent| intent.times.hull());
        let pending = self.log.pending().filter_map(rows_of).map(|(_, rows)| rows.added.time.unwrap_or(ANY_TIME));
        committed.chain(uncommitted).chain(pending).map(|(_, max)| max).fold(i64::MIN, i64::max)
    }

    /// Write intents whose commit records a reader must look up. An intent that this chunk decides commits above every
    /// snapshot read here. So do the later rows of an intent that has none yet.
    #[must_use]
    pub fn undecided_foreign_intents(&self) -> Vec<(TransactionId, ChunkId)> {
        let with_rows = self.state.intents.iter().filter(|(_, intent)| intent.times.hull().is_some());
        with_rows
            .map(|(id, intent)| (*id, intent.record_chunk))
            .filter(|(_, record_chunk)| *record_chunk != self.chunk)
            .collect()
    }

    fn phase(&self, id: TransactionId) -> Phase {
        let uncommitted = |record_chunk| Phase::Intent { record_chunk };
        let pending = self.log.pending_of(id).next_back().and_then(|record| match &record.body {
            RecordBody::Rows(RowsBody { commit_state: CommitState::Intent { record_chunk }, .. }) => {
                Some(uncommitted(*record_chunk))
            }
            body => body.outcome().map(|(_, commit)| Phase::Ended { lsn: record.lsn, commit }),
        });
        pending
            .or_else(|| self.state.intents.get(&id).map(|intent| uncommitted(intent.record_chunk)))
            .or_else(|| self.state.ended.get(&id).map(|ended| Phase::Ended { lsn: Lsn(0), commit: ended.commit }))
            .unwrap_or_else(|| if self.state.is_resolved(id) { Phase::Resolved } else { Phase::Unknown })
    }

    /// The LSN to wait for and the row count of a write batch that is in the log.
    fn logged_batch(&self, id: TransactionId, number: u32) -> Option<(Lsn, u64)> {
        let pending = self.log.pending_of(id).filter_map(rows_of).find(|(_, rows)| rows.batch_number == number);
        let uncommitted = || Some((Lsn(0), self.state.intents.get(&id)?.batches.get(&number)?.row_count));
        let ended = || Some((Lsn(0), self.state.ended.get(&id)?.batches.iter().find(|batch| batch.0 == number)?.1));
        pending.map(|(lsn, rows)| (lsn, rows.added.count)).or_else(uncommitted).or_else(ended)
    }

    /// Number of the transaction's write batches in the log.
    #[must_use]
    pub fn batch_count(&self, id: TransactionId) -> usize {
        let uncommitted = self.state.intents.get(&id).map_or(0, |intent| intent.batches.len());
        let ended = self.state.ended.get(&id).map_or(0, |ended| ended.batches.len());
        uncommitted + ended + self.log.pending_of(id).filter_map(rows_of).count()
    }

    /// The greatest number among the write batches of a write intent.
    fn last_batch_number(&self, id: TransactionId) -> Option<u32> {
        let uncommitted = self.state.intents.get(&id).and_then(|intent| intent.batches.keys().next_back().copied());
        self.log.pending_of(id).filter_map(rows_of).map(|(_, rows)| rows.batch_number).chain(uncommitted).max()
    }

    /// The row count of each write batch of the transaction that is in the log.
    fn row_counts(&self, id: TransactionId) -> impl Iterator<Item = u64> {
        let uncommitted = self.state.intents.get(&id).into_iter().flat_map(|intent| intent.batches.values());
        let ended = self.state.ended.get(&id).into_iter().flat_map(|ended| &ended.batches);
        let pending = self.log.pending_of(id).filter_map(rows_of).map(|(_, rows)| rows.added.count);
        uncommitted.map(|batch| batch.row_count).chain(ended.map(|batch| batch.1)).chain(pending)
    }

    /// R4: a commit timestamp lies above the transaction's floor and above every snapshot that was read here.
    fn commit_above(&self, floor: Ts) -> Ts {
        Ts(1 + floor.max(self.max_read).0)
    }

    /// Whether too few replicas are in sync to accept writes (R26).
    pub(super) fn is_short(&self) -> bool {
        self.set.in_sync.len() < self.set.in_sync_min
    }

    pub(super) fn shortage(&self) -> String {
        let (count, needed) = (self.set.in_sync.len(), self.set.in_sync_min);
        format!("chunk {} has {count} of the {needed} in-sync replicas that a write needs", self.chunk)
    }

    fn planted_duplicate(&self, id: TransactionId) -> Option<ReplicaReply<WriteAnswer>> {
        let later = is_planted(EngineBug::HighestSequence).then(|| self.state.ended.range(id..).next())?;
        let (_, ended) = later.filter(|(later, _)| later.producer == id.producer)?;
        Some(ReplicaReply::Done(WriteAnswer { commit: Some(ended.commit?), row_count: 0 }))
    }
}

fn rows_of(record: &LogRecord) -> Option<(Lsn, &RowsBody)> {
    match &record.body {
        RecordBody::Rows(rows) => Some((record.lsn, rows)),
        _ => None,
    }
}

fn row_changed() -> Rejection {
    Rejection::Conflict("a row was changed by a concurrent statement".to_owned())
}

fn already_resolved(transaction: TransactionId) -> Rejection {
    Rejection::OutcomeUnknown(format!("transaction {transaction} is already resolved"))
}
