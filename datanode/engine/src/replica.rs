//! The pure core of one chunk. It decides what may be appended and with which commit timestamp, and which answer may be
//! given when. No I/O, clock or randomness.
//!
//! The state is the fold of the chunk's synced records, so that a restart, which folds the same records again, ends in
//! the same state. Appended records that are not synced yet are in `pending`. Only the checks for duplicates and for
//! readers look at them.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_proto::{
    CatalogVersion, ChunkId, CommandId, Epoch, Lsn, ProducerId, Refusal, SchemaVersion, Sequence, TransactionId, Ts,
};

use crate::deletion::DeletedRows;
use crate::record::{Body, DecisionBody, LogRecord, RowsBody, Standing};
use crate::settled::Settled;

/// The caller's next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<T> {
    /// Append the record to the log. The answer may be given once the record is synced.
    Append {
        record: LogRecord,
        answer: T,
    },
    /// Give the answer once this position is synced: a duplicate waits for its original (R10).
    Wait {
        lsn: Lsn,
        answer: T,
    },
    Done(T),
}

/// Change that a synced record makes to the chunk's rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Adds the rows of the record, committed or staged.
    Enter {
        lsn: Lsn,
        transaction: TransactionId,
        command: CommandId,
        standing: Standing,
        /// Rows to delete, and the snapshot at which the statement saw them.
        deleted: Option<(Ts, Arc<DeletedRows>)>,
    },
    /// Gives all staged rows of the transaction this commit timestamp.
    Commit { transaction: TransactionId, commit: Ts },
    /// Discards all staged rows of the transaction.
    Discard { transaction: TransactionId },
    /// Discards everything that the transaction staged from this command on.
    Undo { transaction: TransactionId, from: CommandId },
}

/// A batch of rows of one transaction, without the rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteRequest {
    pub epoch: Epoch,
    pub transaction: TransactionId,
    pub settled: Settled,
    pub piece: u32,
    pub command: CommandId,
    pub snapshot: Ts,
    pub schema_version: SchemaVersion,
    pub mode: WriteMode,
    pub row_count: u64,
    pub deleted: Option<Arc<DeletedRows>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteMode {
    OnePhase,
    Stage { holder: ChunkId },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteAnswer {
    /// Commit timestamp of a one-phase write.
    pub commit: Option<Ts>,
    pub row_count: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decide {
    pub chunk: ChunkId,
    pub epoch: Epoch,
    pub transaction: TransactionId,
    pub commit: bool,
    /// Greatest of the transaction's own snapshot and the `max_read` of every stage acknowledgement.
    pub max_read: Ts,
    pub participants: Vec<ChunkId>,
    /// Number of pieces staged at the holder. A commit needs all of them.
    pub pieces: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Committed(Ts),
    Aborted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resolve {
    pub chunk: ChunkId,
    pub epoch: Epoch,
    pub transaction: TransactionId,
    /// `None`: aborted.
    pub commit: Option<Ts>,
}

/// Asks for the outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Question {
    pub chunk: ChunkId,
    pub epoch: Epoch,
    pub transaction: TransactionId,
    /// Snapshot of the asking reader; 0 for a question without a read.
    pub snapshot: Ts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Undecided,
    Committed {
        commit: Ts,
        row_count: u64,
    },
    Aborted,
    /// No stage, decision or dedupe entry of the transaction.
    Unknown,
}

/// A transaction as far as this chunk is concerned: its dedupe entry, stage and outcome in one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub phase: Phase,
    pub pieces: BTreeMap<u32, Piece>,
    /// Chunks that have stages of the transaction, once this chunk has decided it as the holder.
    pub participants: Vec<ChunkId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Staged {
        holder: ChunkId,
    },
    /// Committed in one phase, or by a decision about the stage.
    Committed(Ts),
    Aborted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    pub row_count: u64,
    pub command: CommandId,
    /// Whether the piece was written in one phase, so that its answer contains the commit timestamp.
    pub is_one_phase: bool,
}

impl Transaction {
    fn row_count(&self) -> u64 {
        self.pieces.values().map(|piece| piece.row_count).sum()
    }
}

/// The core's state as a manifest stores it: the fold of all records up to `synced`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaState {
    pub epoch: Epoch,
    pub synced: Lsn,
    pub settled: BTreeMap<ProducerId, Settled>,
    pub transactions: BTreeMap<TransactionId, Transaction>,
}

pub struct Replica {
    chunk: ChunkId,
    state: ReplicaState,
    /// Whether this process was given an epoch to act in (R3). Until then the chunk neither reads nor writes.
    in_office: bool,
    /// Greatest epoch in a synced record or the manifest.
    epoch_synced: Epoch,
    schema_version: SchemaVersion,
    appended: Lsn,
    /// Greatest snapshot that was read here, not logged: a process that gets a new epoch asks the oracle for a value
    /// (R3).
    max_read: Ts,
    pending: BTreeMap<Lsn, LogRecord>,
    pending_rows: BTreeMap<(TransactionId, u32), Lsn>,
    pending_decisions: BTreeMap<TransactionId, Lsn>,
}

impl Replica {
    #[must_use]
    pub fn new(chunk: ChunkId, schema_version: SchemaVersion, state: ReplicaState) -> Self {
        Self {
            chunk,
            appended: state.synced,
            epoch_synced: state.epoch,
            state,
            in_office: false,
            schema_version,
            max_read: Ts(0),
            pending: BTreeMap::new(),
            pending_rows: BTreeMap::new(),
            pending_decisions: BTreeMap::new(),
        }
    }

    /// The epoch that the chunk acts in, once this process was given one.
    #[must_use]
    pub fn epoch(&self) -> Option<Epoch> {
        (self.in_office && self.epoch_synced == self.state.epoch).then_some(self.state.epoch)
    }

    #[must_use]
    pub fn max_read(&self) -> Ts {
        self.max_read
    }

    #[must_use]
    pub fn synced(&self) -> Lsn {
        self.state.synced
    }

    /// The fold of all synced records.
    #[must_use]
    pub fn state(&self) -> &ReplicaState {
        &self.state
    }

    #[must_use]
    pub fn schema_version(&self) -> SchemaVersion {
        self.schema_version
    }

    pub fn set_schema_version(&mut self, version: SchemaVersion) {
        self.schema_version = version;
    }

    /// R3: from now on older epochs are refused, and nothing commits at or below `max_read`. Returns the record that
    /// makes a new epoch durable; it must be synced before anything is served.
    pub fn take_office(&mut self, epoch: Epoch, max_read: Ts) -> Result<Option<LogRecord>, Refusal> {
        if epoch < self.state.epoch {
            return Err(Refusal::StaleEpoch { chunk: self.chunk, asked: epoch, current: self.state.epoch });
        }
        self.state.epoch = epoch;
        self.in_office = true;
        self.raise(max_read);
        Ok((epoch > self.epoch_synced).then(|| self.local(Body::Epoch)))
    }

    /// Notes that a record of this epoch is durable: after a restart no older epoch is served.
    pub fn epoch_synced(&mut self, epoch: Epoch) {
        self.epoch_synced = self.epoch_synced.max(epoch);
    }

    /// A record that belongs to this replica alone and takes no position of the replicated log.
    #[must_use]
    pub fn local(&self, body: Body) -> LogRecord {
        LogRecord { chunk: self.chunk, epoch: self.state.epoch, lsn: self.appended, body }
    }

    /// Refuses requests that were made for another configuration.
    pub fn check(&self, epoch: Epoch) -> Result<(), Refusal> {
        if self.in_office && epoch != self.state.epoch {
            return Err(Refusal::StaleEpoch { chunk: self.chunk, asked: epoch, current: self.state.epoch });
        }
        match self.epoch() {
            Some(_) => Ok(()),
            None => Err(Refusal::NotPrimary { chunk: self.chunk, known: CatalogVersion(0) }),
        }
    }

    /// The answer to a repeated write, or the reason to refuse it; `None` when the write is new and must be appended
    /// (R10).
    pub fn known(&self, write: &WriteRequest) -> Result<Option<Step<WriteAnswer>>, Refusal> {
        self.check(write.epoch)?;
        if self.is_settled(write.transaction) {
            return Err(Refusal::OutcomeUnknown(format!("transaction {} is settled", write.transaction)));
        }
        if let Some(lsn) = self.pending_rows.get(&(write.transaction, write.piece)) {
            let answer = self.pending_answer(*lsn);
            return Ok(answer.map(|answer| Step::Wait { lsn: *lsn, answer }));
        }
        if self.pending_decisions.contains_key(&write.transaction) {
            return Err(Refusal::Aborted(format!("transaction {} is being decided", write.transaction)));
        }
        if let Some(transaction) = self.state.transactions.get(&write.transaction) {
            return known_piece(transaction, write);
        }
        let first = (write.transaction, 0)..=(write.transaction, u32::MAX);
        if write.mode == WriteMode::OnePhase && self.pending_rows.range(first).next().is_some() {
            return Err(Refusal::Protocol(format!("a second piece of one-phase transaction {}", write.transaction)));
        }
        Ok(None)
    }

    /// Conflict check, timestamp and append are one step without a yield (R4).
    pub fn write(&mut self, write: &WriteRequest) -> Result<Step<WriteAnswer>, Refusal> {
        if let Some(step) = self.known(write)? {
            return Ok(step);
        }
        if write.schema_version != self.schema_version {
            let (asked, current) = (write.schema_version, self.schema_version);
            return Err(Refusal::SchemaVersion { asked, current });
        }
        let standing = match write.mode {
            // R4: above everything that was read here and above the writer's own snapshot.
            WriteMode::OnePhase => Standing::Committed(Ts(1 + write.snapshot.max(self.max_read).0)),
            WriteMode::Stage { holder } => Standing::Staged { holder },
        };
        let commit = match standing {
            Standing::Committed(commit) => Some(commit),
            Standing::Staged { .. } => None,
        };
        let record = self.append(Body::Rows(RowsBody {
            transaction: write.transaction,
            settled: write.settled.clone(),
            piece: write.piece,
            command: write.command,
            snapshot: write.snapshot,
            schema_version: write.schema_version,
            row_count: write.row_count,
            standing,
            deleted: write.deleted.clone(),
        }));
        self.pending_rows.insert((write.transaction, write.piece), record.lsn);
        Ok(Step::Append { record, answer: WriteAnswer { commit, row_count: write.row_count } })
    }

    /// The holder decides (R11). A commit becomes an abort unless all pieces of the stage are here, so that no later
    /// request can commit the transaction.
    pub fn decide(&mut self, decide: &Decide) -> Result<Step<Decision>, Refusal> {
        self.check(decide.epoch)?;
        if let Some((lsn, commit)) = self.pending_decision(decide.transaction) {
            return Ok(Step::Wait { lsn, answer: decision(commit) });
        }
        let (mut is_whole, mut row_count) = (false, 0);
        match self.state.transactions.get(&decide.transaction) {
            Some(Transaction { phase: Phase::Committed(commit), .. }) => {
                return Ok(Step::Done(Decision::Committed(*commit)));
            }
            Some(Transaction { phase: Phase::Aborted, .. }) => return Ok(Step::Done(Decision::Aborted)),
            Some(Transaction { phase: Phase::Staged { holder }, .. }) if *holder != self.chunk => {
                let reason = format!("chunk {holder} decides transaction {}", decide.transaction);
                return Err(Refusal::Protocol(reason));
            }
            Some(transaction) => {
                is_whole = transaction.pieces.len() == decide.pieces as usize;
                row_count = transaction.row_count();
            }
            None if self.is_settled(decide.transaction) => {
                return Err(Refusal::OutcomeUnknown(format!("transaction {} is settled", decide.transaction)));
            }
            None => {}
        }
        // R4: above what was read at any participant, this one included.
        let commit = (decide.commit && is_whole).then(|| Ts(1 + decide.max_read.max(self.max_read).0));
        let transaction = decide.transaction;
        let participants = decide.participants.clone();
        let record = self.append(Body::Decision(DecisionBody { transaction, commit, row_count, participants }));
        self.pending_decisions.insert(transaction, record.lsn);
        Ok(Step::Append { record, answer: decision(commit) })
    }

    /// Ends a transaction whose holder this chunk is, without a check of the epoch: an undecided transaction is
    /// aborted. Used for a chunk that is being dropped and accepts no more writes (R14).
    pub fn abandon(&mut self, transaction: TransactionId) -> Result<Step<Decision>, Refusal> {
        if let Some((lsn, commit)) = self.pending_decision(transaction) {
            return Ok(Step::Wait { lsn, answer: decision(commit) });
        }
        let row_count = match self.state.transactions.get(&transaction) {
            Some(Transaction { phase: Phase::Committed(commit), .. }) => {
                return Ok(Step::Done(Decision::Committed(*commit)));
            }
            Some(Transaction { phase: Phase::Staged { holder }, .. }) if *holder != self.chunk => {
                return Err(Refusal::Protocol(format!("chunk {holder} decides transaction {transaction}")));
            }
            Some(staged @ Transaction { phase: Phase::Staged { .. }, .. }) => staged.row_count(),
            None if self.is_settled(transaction) => {
                return Err(Refusal::OutcomeUnknown(format!("transaction {transaction} is settled")));
            }
            // Without a stage here the transaction can never be committed.
            Some(Transaction { phase: Phase::Aborted, .. }) | None => return Ok(Step::Done(Decision::Aborted)),
        };
        let participants = Vec::new();
        let record = self.append(Body::Decision(DecisionBody { transaction, commit: None, row_count, participants }));
        self.pending_decisions.insert(transaction, record.lsn);
        Ok(Step::Append { record, answer: Decision::Aborted })
    }

    /// Position of the last appended record. Once it is synced, everything appended so far is in force.
    #[must_use]
    pub fn appended(&self) -> Lsn {
        self.appended
    }

    /// Logs the holder's decision at a participant.
    pub fn resolve(&mut self, resolve: &Resolve) -> Result<Step<()>, Refusal> {
        self.check(resolve.epoch)?;
        let contradiction =
            || Refusal::Protocol(format!("transaction {} was resolved differently", resolve.transaction));
        if let Some((lsn, commit)) = self.pending_decision(resolve.transaction) {
            return if commit == resolve.commit { Ok(Step::Wait { lsn, answer: () }) } else { Err(contradiction()) };
        }
        let outcome = self.state.transactions.get(&resolve.transaction).map(|transaction| transaction.phase);
        match (outcome, resolve.commit) {
            (Some(Phase::Committed(known)), Some(commit)) if known == commit => return Ok(Step::Done(())),
            (Some(Phase::Aborted), None) => return Ok(Step::Done(())),
            (Some(Phase::Committed(_) | Phase::Aborted), _) => return Err(contradiction()),
            (Some(Phase::Staged { holder }), _) if holder == self.chunk => {
                let reason = format!("transaction {} is decided here, not resolved", resolve.transaction);
                return Err(Refusal::Protocol(reason));
            }
            (None, _) if self.is_settled(resolve.transaction) => return Ok(Step::Done(())),
            (None, Some(_)) => {
                return Err(Refusal::Protocol(format!("transaction {} has no stage here", resolve.transaction)));
            }
            // An abort is logged even without a stage: a stage that arrives later must be refused, not stay undecided
            // for ever.
            (Some(Phase::Staged { .. }), _) | (None, None) => {}
        }
        let record = self.append(Body::Resolve { transaction: resolve.transaction, commit: resolve.commit });
        self.pending_decisions.insert(resolve.transaction, record.lsn);
        Ok(Step::Append { record, answer: () })
    }

    /// Discards everything that the transaction staged from this command on.
    pub fn undo(&mut self, epoch: Epoch, transaction: TransactionId, from: CommandId) -> Result<Step<()>, Refusal> {
        self.check(epoch)?;
        match self.state.transactions.get(&transaction).map(|transaction| transaction.phase) {
            Some(Phase::Staged { .. }) if self.pending_decision(transaction).is_none() => {
                Ok(Step::Append { record: self.append(Body::Undo { transaction, from }), answer: () })
            }
            None if !self.is_settled(transaction) => Ok(Step::Done(())),
            _ => Err(Refusal::Aborted(format!("transaction {transaction} is decided"))),
        }
    }

    /// R12: "undecided" is a promise that the transaction will not commit at or below the asker's snapshot.
    pub fn outcome(&mut self, question: &Question) -> Result<Step<Answer>, Refusal> {
        self.check(question.epoch)?;
        if let Some((lsn, answer)) = self.pending_outcome(question.transaction) {
            return Ok(Step::Wait { lsn, answer });
        }
        let answer = match self.state.transactions.get(&question.transaction) {
            Some(Transaction { phase: Phase::Committed(commit), pieces, .. }) => {
                let row_count = pieces.values().map(|piece| piece.row_count).sum();
                Answer::Committed { commit: *commit, row_count }
            }
            Some(Transaction { phase: Phase::Aborted, .. }) => Answer::Aborted,
            Some(Transaction { phase: Phase::Staged { .. }, .. }) => Answer::Undecided,
            None if self.is_settled(question.transaction) => {
                return Err(Refusal::OutcomeUnknown(format!("transaction {} is settled", question.transaction)));
            }
            None => Answer::Unknown,
        };
        if matches!(answer, Answer::Undecided | Answer::Unknown) {
            // This holds for an unknown transaction, too: its stage may still arrive and be committed.
            self.raise(question.snapshot);
        }
        Ok(Step::Done(answer))
    }

    /// R4, R5: from now on nothing commits at or below the snapshot. Returns the last pending record that already does;
    /// the reader must wait until it is synced.
    pub fn begin_read(&mut self, epoch: Epoch, snapshot: Ts) -> Result<Option<Lsn>, Refusal> {
        self.check(epoch)?;
        self.raise(snapshot);
        let seen = |record: &LogRecord| commit_of(&record.body).is_some_and(|commit| commit <= snapshot);
        Ok(self.pending.values().rev().find(|record| seen(record)).map(|record| record.lsn))
    }

    /// All undecided transactions with rows here, each with its holder.
    pub fn stages(&self) -> impl Iterator<Item = (TransactionId, ChunkId)> + '_ {
        self.state.transactions.iter().filter_map(|(id, transaction)| match transaction.phase {
            Phase::Staged { holder } => Some((*id, holder)),
            Phase::Committed(_) | Phase::Aborted => None,
        })
    }

    /// Decisions of this chunk that other chunks may not know yet.
    pub fn decisions(&self) -> impl Iterator<Item = (TransactionId, Option<Ts>, &[ChunkId])> + '_ {
        self.state.transactions.iter().filter(|(_, of)| !of.participants.is_empty()).filter_map(|(id, transaction)| {
            let commit = match transaction.phase {
                Phase::Committed(commit) => Some(commit),
                Phase::Aborted => None,
                Phase::Staged { .. } => return None,
            };
            Some((*id, commit, transaction.participants.as_slice()))
        })
    }

    /// How the transaction ended, if this chunk has logged it.
    #[must_use]
    pub fn known_end(&self, transaction: TransactionId) -> Option<Decision> {
        match self.state.transactions.get(&transaction)?.phase {
            Phase::Committed(commit) => Some(Decision::Committed(commit)),
            Phase::Aborted => Some(Decision::Aborted),
            Phase::Staged { .. } => None,
        }
    }

    /// Undecided transactions whose holder is another chunk.
    #[must_use]
    pub fn foreign_stages(&self) -> Vec<(TransactionId, ChunkId)> {
        // Transactions that this chunk decides need no question: they will commit above every snapshot read here so
        // far.
        self.stages().filter(|(_, holder)| *holder != self.chunk).collect()
    }

    /// Applies the next pending record, which is durable now, and returns its effects.
    ///
    /// # Panics
    /// When records are not synced in order: a promise of the log's owner.
    pub fn synced_next(&mut self) -> Vec<Effect> {
        let (lsn, record) = self.pending.pop_first().expect("a synced record was pending");
        assert_eq!(lsn, self.state.synced.next(), "records are synced in order");
        match &record.body {
            Body::Rows(rows) => drop(self.pending_rows.remove(&(rows.transaction, rows.piece))),
            Body::Decision(DecisionBody { transaction, .. }) | Body::Resolve { transaction, .. } => {
                self.pending_decisions.remove(transaction);
            }
            Body::Undo { .. } | Body::Spec(_) | Body::Epoch | Body::Removed => {}
        }
        self.apply(record)
    }

    /// Drops all pending records: none of them got into the log, as when the disk was full.
    pub fn forget_pending(&mut self) {
        self.pending.clear();
        self.pending_rows.clear();
        self.pending_decisions.clear();
        self.appended = self.state.synced;
    }

    /// Folds a record that recovery found. `None`: the state contains the record already, or it has no effect on rows.
    pub fn replay(&mut self, record: &LogRecord) -> Result<Option<Vec<Effect>>, String> {
        self.state.epoch = self.state.epoch.max(record.epoch);
        self.epoch_synced(record.epoch);
        if !record.is_replicated() || record.lsn <= self.state.synced {
            return Ok(None);
        }
        if record.lsn != self.state.synced.next() {
            let (chunk, next) = (self.chunk, self.state.synced.next());
            return Err(format!("chunk {chunk} goes on at position {} instead of {next}", record.lsn));
        }
        self.appended = record.lsn;
        Ok(Some(self.apply(record.clone())))
    }

    fn append(&mut self, body: Body) -> LogRecord {
        self.appended = self.appended.next();
        let record = LogRecord { chunk: self.chunk, epoch: self.state.epoch, lsn: self.appended, body };
        self.pending.insert(record.lsn, record.clone());
        record
    }

    fn raise(&mut self, snapshot: Ts) {
        self.max_read = self.max_read.max(snapshot);
    }

    fn is_settled(&self, transaction: TransactionId) -> bool {
        self.state.settled.get(&transaction.producer).is_some_and(|settled| settled.holds(transaction.sequence))
    }

    fn pending_answer(&self, lsn: Lsn) -> Option<WriteAnswer> {
        match &self.pending.get(&lsn)?.body {
            Body::Rows(rows) => {
                let commit = match rows.standing {
                    Standing::Committed(commit) => Some(commit),
                    Standing::Staged { .. } => None,
                };
                Some(WriteAnswer { commit, row_count: rows.row_count })
            }
            _ => None,
        }
    }

    fn pending_decision(&self, transaction: TransactionId) -> Option<(Lsn, Option<Ts>)> {
        let lsn = *self.pending_decisions.get(&transaction)?;
        Some((lsn, commit_of(&self.pending.get(&lsn)?.body)))
    }

    fn pending_outcome(&self, transaction: TransactionId) -> Option<(Lsn, Answer)> {
        if let Some((lsn, commit)) = self.pending_decision(transaction) {
            let row_count = self.state.transactions.get(&transaction).map_or(0, Transaction::row_count);
            return Some((lsn, commit.map_or(Answer::Aborted, |commit| Answer::Committed { commit, row_count })));
        }
        let (_, lsn) = self.pending_rows.range((transaction, 0)..=(transaction, u32::MAX)).next()?;
        let answer = self.pending_answer(*lsn)?;
        // A stage that is not synced yet needs no wait: the transaction is undecided either way.
        let commit = answer.commit?;
        Some((*lsn, Answer::Committed { commit, row_count: answer.row_count }))
    }

    fn apply(&mut self, record: LogRecord) -> Vec<Effect> {
        self.state.synced = record.lsn;
        assert!(self.state.synced <= self.appended, "synced {} beyond appended {}", record.lsn, self.appended);
        match record.body {
            Body::Rows(rows) => vec![self.apply_rows(record.lsn, rows)],
            Body::Decision(decision) => {
                self.apply_outcome(decision.transaction, decision.commit, decision.participants)
            }
            Body::Resolve { transaction, commit } => self.apply_outcome(transaction, commit, Vec::new()),
            Body::Undo { transaction, from } => {
                // The pieces still count, without rows: a commit names the number of all pieces that were sent.
                let pieces =
                    self.state.transactions.get_mut(&transaction).into_iter().flat_map(|of| of.pieces.values_mut());
                pieces.filter(|piece| piece.command >= from).for_each(|piece| piece.row_count = 0);
                vec![Effect::Undo { transaction, from }]
            }
            Body::Spec(_) | Body::Epoch | Body::Removed => Vec::new(),
        }
    }

    fn apply_rows(&mut self, lsn: Lsn, rows: RowsBody) -> Effect {
        self.settle(rows.transaction.producer, &rows.settled);
        let (phase, is_one_phase) = match rows.standing {
            Standing::Committed(commit) => (Phase::Committed(commit), true),
            Standing::Staged { holder } => (Phase::Staged { holder }, false),
        };
        let fresh = || Transaction { phase, pieces: BTreeMap::new(), participants: Vec::new() };
        let transaction = self.state.transactions.entry(rows.transaction).or_insert_with(fresh);
        let piece = Piece { row_count: rows.row_count, command: rows.command, is_one_phase };
        transaction.pieces.insert(rows.piece, piece);
        let deleted = rows.deleted.map(|deleted| (rows.snapshot, deleted));
        Effect::Enter { lsn, transaction: rows.transaction, command: rows.command, standing: rows.standing, deleted }
    }

    fn apply_outcome(&mut self, id: TransactionId, commit: Option<Ts>, participants: Vec<ChunkId>) -> Vec<Effect> {
        let phase = commit.map_or(Phase::Aborted, Phase::Committed);
        let fresh = || Transaction { phase, pieces: BTreeMap::new(), participants: Vec::new() };
        let transaction = self.state.transactions.entry(id).or_insert_with(fresh);
        transaction.phase = phase;
        transaction.participants = participants;
        vec![match commit {
            Some(commit) => Effect::Commit { transaction: id, commit },
            None => Effect::Discard { transaction: id },
        }]
    }

    /// Forgets the transactions that their producer reports as settled, except undecided stages: only the holder's
    /// decision removes those (R11).
    fn settle(&mut self, producer: ProducerId, newly: &Settled) {
        let known = self.state.settled.entry(producer).or_default();
        if !known.join(newly) {
            return;
        }
        let at = |sequence| TransactionId { producer, sequence };
        let is_over = |(id, transaction): &(&TransactionId, &Transaction)| {
            known.holds(id.sequence) && !matches!(transaction.phase, Phase::Staged { .. })
        };
        let range = at(Sequence(0))..at(known.below);
        let settled: Vec<_> = self.state.transactions.range(range).filter(is_over).map(|(id, _)| *id).collect();
        for id in settled {
            self.state.transactions.remove(&id);
        }
    }
}

/// The answer to a piece of a transaction that is known here.
fn known_piece(transaction: &Transaction, write: &WriteRequest) -> Result<Option<Step<WriteAnswer>>, Refusal> {
    if let Phase::Aborted = transaction.phase {
        return Err(Refusal::Aborted(format!("transaction {} was aborted", write.transaction)));
    }
    if let Some(piece) = transaction.pieces.get(&write.piece) {
        let commit = match transaction.phase {
            Phase::Committed(commit) if piece.is_one_phase => Some(commit),
            _ => None,
        };
        return Ok(Some(Step::Done(WriteAnswer { commit, row_count: piece.row_count })));
    }
    match (transaction.phase, write.mode) {
        (Phase::Staged { holder: known }, WriteMode::Stage { holder }) if known == holder => Ok(None),
        _ => Err(Refusal::Protocol(format!("piece {} does not fit transaction {}", write.piece, write.transaction))),
    }
}

fn decision(commit: Option<Ts>) -> Decision {
    commit.map_or(Decision::Aborted, Decision::Committed)
}

/// The commit timestamp that a record brings into force.
fn commit_of(body: &Body) -> Option<Ts> {
    match body {
        Body::Rows(RowsBody { standing: Standing::Committed(commit), .. }) => Some(*commit),
        Body::Decision(decision) => decision.commit,
        Body::Resolve { commit, .. } => *commit,
        _ => None,
    }
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
