//! The state of a model run that outlives crashes: the oracle, the catalog, the open transactions and the model.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meridian_engine::pace::executor;
use meridian_engine::{ChunkSpec, IndexedColumns, SeriesColumns, Shard, SimulatedDisk, SimulatedObjects};
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::{
    ChunkId, ClusterId, Epoch, NodeId, ProducerId, Rejection, SegmentId, Sequence, TableId, TransactionId, Ts,
};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::archived::ModelArchive;
use super::counts::{CountingModel, ModelChange};
use super::stored_backups::{ModelBackup, ModelBackups};
use super::table::ModelSchema;

/// The commit record's chunk for transactions that no real chunk decides. The world plays its part.
pub const ELSEWHERE: ChunkId = ChunkId(1);
pub const NODES: [NodeId; 2] = [NodeId(0), NodeId(1)];
/// The shortest history of a replica. Each one has its own, so that they purge at different points of the log.
pub const HISTORY_MIN: Duration = Duration::from_secs(1);

pub type ModelReplica = Shard<SimulatedDisk>;

/// The kinds of work that a run counts, to show that it did them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ModelActivity {
    Commit,
    Conflict,
    RollbackToSavepoint,
    /// A statement added rows that equal those it had chosen, before their tombstone.
    UnseenDuplicate,
    /// A statement chose only some of several equal rows.
    SparedDuplicate,
    Read,
    /// A search for keys has found rows, and has vouched that they are the latest.
    KeyFound,
    /// A search for keys has met a change that it did not see.
    KeyChanged,
    /// A commit record has followed its chunk's last write in one sync.
    SharedSync,
    SharedSyncOfTwoChunks,
    /// A write batch was answered before its sync.
    EarlyAnswer,
    /// A reader has taken a commit from the primary's memory, before the chunk had logged it.
    DeferredOutcomeRead,
    /// The filter of an index has spared a look-up a row group.
    FilteredRowGroup,
    /// A replica got other indexes, which its old segments lack.
    ChangedIndexes,
    /// A read was rejected because a purge had ended its snapshot.
    EndedSnapshot,
    Compression,
    DroppedColumn,
    Copy,
    PowerCut,
    AddedColumn,
    CommitOverTwoChunks,
    Backup,
    /// A backup went on at its cut after the shards had ended.
    ResumedBackup,
    /// A purge or a dropped column made a backup take a new cut.
    OvertakenCut,
    /// A capture found the commit record of a commit that the captured chunk had not logged.
    CommitHeard,
    KeptChunkBackup,
    SharedFile,
    Restore,
    EarlierRestore,
    InterruptedRestore,
    RejectedChunkBackup,
    Step,
    /// A purge or a change of columns made a step take a new cut.
    OvertakenStep,
    /// A step skipped a chunk that had not changed.
    IdleChunk,
    /// A step had a chunk that the last cut lacked.
    NewChunk,
    /// A step learned of a commit that its chunk had not logged.
    CommitHeardByStep,
    ArchivedHashes,
    ArchivedRange,
    ReplayedStep,
    ReplayedColumnChange,
    Round,
    /// A round ended without a record, since the chunk was written.
    SpoiledRound,
    /// A round ended because the store was down, or had lost or garbled an object.
    FailedUpload,
    TieredRead,
    /// A read needed the store while it was down.
    ReadDuringOutage,
    RaisedFloor,
    CollectedObject,
}

/// A bug in the way a statement writes its tombstones (R19).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatementBug {
    /// A tombstone has the command at which it is written.
    LateTombstone,
    /// New rows have the command of the statement's read.
    EarlyRows,
    /// The duplicates that were not chosen are not written again.
    DuplicatesForgotten,
    /// R48: a write claims to keep the values of all rows that it deletes.
    AllColumnsKept,
}

pub type ActivityCounts = BTreeMap<ModelActivity, u64>;

/// A snapshot, and when it was taken.
#[derive(Clone, Copy)]
pub struct ModelSnapshot {
    pub ts: Ts,
    pub taken: Instant,
}

/// A transaction whose end the model does not know yet.
pub struct ModelTransaction {
    pub record_chunk: ChunkId,
    pub changes: Vec<ModelChange>,
    /// Number of the acknowledged write batches at each chunk that has any.
    pub batch_counts: BTreeMap<ChunkId, u32>,
    /// Whether all statements have run.
    pub is_ending: bool,
}

/// The store of the tier. It outlives crashes.
pub struct ModelTier {
    pub objects: Arc<SimulatedObjects>,
    /// Whether new transactions wait, so that a round can begin.
    pub is_quiet: Cell<bool>,
    /// Garbage that a collector has found, and deletes later: perhaps when its node is no primary any more.
    pub garbage: RefCell<Vec<(ChunkId, SegmentId)>>,
}

pub struct ModelWorld {
    random: RefCell<ChaCha8Rng>,
    oracle: Cell<u64>,
    /// Sequence of the last transaction of the only producer.
    pub sequence: Cell<u64>,
    pub cluster: ClusterId,
    pub chunks: Vec<ChunkId>,
    /// `None` in a run without backups.
    pub backups: Option<ModelBackups>,
    /// `None` in a run without a continuous archive.
    pub archive: Option<ModelArchive>,
    /// `None` in a run without a tier.
    pub tier: Option<ModelTier>,
    /// The replicas of every chunk.
    pub replicas: RefCell<ReplicaSet>,
    pub definition: Cell<ModelSchema>,
    /// Whether the table is fenced for a change of its columns, which keeps new writers out (R18).
    pub is_fenced: Cell<bool>,
    /// Whether purges are also asked for, as by a dropped column. Otherwise no snapshot may end before its history.
    pub forces_purges: bool,
    /// Number of distinct times, devices and values.
    pub distinct: u64,
    pub statement_bug: Option<StatementBug>,
    pub open: RefCell<BTreeMap<TransactionId, ModelTransaction>>,
    /// The commit records of [`ELSEWHERE`]; `None`: aborted.
    pub decided_elsewhere: RefCell<BTreeMap<TransactionId, Option<Ts>>>,
    pub model: RefCell<CountingModel>,
    pub counts: RefCell<ActivityCounts>,
}

impl ModelWorld {
    pub fn new(seed: u64, backups: Option<ModelBackups>) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let alone = ReplicaSet::alone(NODES[0], Epoch(0));
        Self {
            oracle: Cell::new(10),
            sequence: Cell::new(0),
            cluster: ClusterId(9),
            chunks: if backups.is_some() { vec![ChunkId(7), ChunkId(8)] } else { vec![ChunkId(7)] },
            backups,
            archive: None,
            tier: None,
            replicas: RefCell::new(ReplicaSet { in_sync: NODES.into(), wanted: NODES.into(), ..alone }),
            definition: Cell::new(ModelSchema { extra: 1, added: 0 }),
            is_fenced: Cell::new(false),
            forces_purges: random.random_bool(0.6),
            distinct: random.random_range(2..=4),
            statement_bug: None,
            open: RefCell::default(),
            decided_elsewhere: RefCell::default(),
            model: RefCell::default(),
            counts: RefCell::default(),
            random: RefCell::new(random),
        }
    }

    pub fn with_tier(self) -> Self {
        let objects = Arc::new(SimulatedObjects::new(self.random(u64::MAX)));
        objects.set_flawed(self.backups.is_none());
        Self { tier: Some(ModelTier { objects, is_quiet: Cell::new(false), garbage: RefCell::default() }), ..self }
    }

    /// A new cluster whose catalog and model are this one's at `cut`. Its chunks have one replica, and no rows yet.
    pub fn successor(&self, backup: &ModelBackup, cut: Ts) -> Self {
        let backups = self.backups.as_ref().map(|backups| ModelBackups::new(backups.asks_with_zero));
        Self {
            oracle: self.oracle.clone(),
            // The first transactions get the ids of those whose runs the chunk backups may still have.
            sequence: Cell::new(backup.sequence.saturating_sub(1 + self.random(3))),
            cluster: ClusterId(self.cluster.0 + 1),
            chunks: self.chunks.iter().copied().map(Self::id_in_successor).collect(),
            replicas: RefCell::new(ReplicaSet::alone(NODES[0], Epoch(1))),
            definition: Cell::new(backup.definition),
            distinct: self.distinct,
            model: RefCell::new(self.model.borrow().restored(cut, Self::id_in_successor)),
            ..Self::new(self.random(u64::MAX), backups)
        }
    }

    pub fn id_in_successor(chunk: ChunkId) -> ChunkId {
        ChunkId(chunk.0 + 10)
    }

    /// The chunk as the catalog has it now.
    pub fn spec(&self, chunk: ChunkId) -> ChunkSpec {
        let (definition, replicas) = (self.definition.get(), self.replicas.borrow().clone());
        let (schema, sort) = (definition.schema(), definition.sort());
        ChunkSpec { chunk, table: self.table(), replicas, schema, sort, max_read: self.timestamp() }
    }

    /// Gives a replica any key, series and indexes. No read may depend on them.
    pub fn set_indexes(&self, replica: &ModelReplica) {
        let ids: Vec<_> = self.definition.get().schema().columns.iter().take(4).map(|column| column.id).collect();
        let mut key: Vec<_> = (0..self.random(3)).map(|_| self.pick(&ids)).collect();
        key.dedup();
        let mut series: Vec<_> = (0..self.random(3)).map(|_| self.pick(&ids)).collect();
        series.dedup();
        let series =
            (!self.one_in(4)).then(|| SeriesColumns { columns: series, since: self.pick(&[i64::MIN, i64::MAX]) });
        let columns = ids.into_iter().filter(|id| key.contains(id) || !self.one_in(3)).collect();
        replica.set_indexes(&[(self.table(), IndexedColumns { key, columns, series })].into());
    }

    fn table(&self) -> TableId {
        TableId(16_400 + self.cluster.0 as u32)
    }

    pub fn epoch(&self) -> Epoch {
        self.replicas.borrow().epoch
    }

    pub fn timestamp(&self) -> Ts {
        self.oracle.set(self.oracle.get() + 1);
        Ts(self.oracle.get())
    }

    pub fn new_transaction(&self) -> TransactionId {
        self.sequence.set(self.sequence.get() + 1);
        TransactionId { producer: ProducerId(1), sequence: Sequence(self.sequence.get()) }
    }

    pub fn snapshot(&self) -> ModelSnapshot {
        ModelSnapshot { ts: self.timestamp(), taken: executor::now() }
    }

    pub fn with_open<T>(&self, id: TransactionId, use_it: impl FnOnce(&mut ModelTransaction) -> T) -> T {
        use_it(self.open.borrow_mut().get_mut(&id).expect("the transaction is open"))
    }

    /// Tells the model how a transaction has ended.
    pub fn end(&self, transaction: TransactionId, commit: Option<Ts>) {
        let ended = self.open.borrow_mut().remove(&transaction);
        if let Some((open, commit)) = ended.zip(commit) {
            self.model.borrow_mut().commit(transaction, commit, open.changes);
            self.count(ModelActivity::Commit);
            if open.batch_counts.len() > 1 {
                self.count(ModelActivity::CommitOverTwoChunks);
            }
        }
    }

    pub fn count(&self, activity: ModelActivity) {
        *self.counts.borrow_mut().entry(activity).or_default() += 1;
    }

    pub fn random(&self, below: u64) -> u64 {
        self.random.borrow_mut().random_range(0..below)
    }

    pub fn pick<T: Copy>(&self, among: &[T]) -> T {
        among[self.random(among.len() as u64) as usize]
    }

    pub fn one_in(&self, count: u64) -> bool {
        self.random(count) == 0
    }

    /// Waits for no time, a moment, or longer than a history.
    pub async fn random_pause(&self) {
        let longest_ms = [1, 1, 20, 300, 3000][self.random(5) as usize];
        executor::sleep(Duration::from_millis(self.random(longest_ms))).await;
    }
}

/// The violation for an unexpected rejection.
pub fn unexpected_rejection(rejection: Rejection) -> String {
    format!("rejected: {rejection}")
}
