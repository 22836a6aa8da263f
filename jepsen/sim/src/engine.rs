//! Simulates a shard on a bad disk. Clients write rows and intents, commit, flush, erase the log, compact, compress and
//! read. The power can fail at any disk operation, writes can fail or be lost, the disk can be full, and stored bits
//! can rot. Then the shard is opened again. Either every acknowledged row is there exactly once, or damage is reported.
//!
//! Some damage cannot be noticed and is not checked: if the last write to the log is lost, the log looks as if it ended
//! before that write.

use std::cell::{Cell, RefCell};
use std::iter::Sum;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use arrow::array::{RecordBatch, new_null_array};
use arrow::datatypes::DataType;
use futures::future::{Either, join_all, select};
use futures::{FutureExt, pin_mut};
use meridian_engine::disk::simulated::{self, DiskOmission, FaultyWrite, SkippedCheck};
use meridian_engine::pace::executor::{self, TaskQueue, simulate};
use meridian_engine::{
    BandLimits, ChunkSpec, CommitDecision, CompactionLimits, CompressionOrder, DecideTransaction, DiskError,
    EngineError, OrderBy, OutcomeQuery, RecoveryReport, ReplicaWrite, ResolvedSequences, ScanSpec, Shard, ShardOptions,
    SimulatedDisk, SortKey, TransactionOutcome, WriteMode,
};
use meridian_proto::release::ClusterVersion;
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::rows::encode_rows;
use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::{
    ChunkId, ClusterId, ColumnId, CommandId, Epoch, NodeId, ProducerId, Rejection, SchemaVersion, Sequence, ShardId,
    TableId, TransactionId, Ts,
};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::ledger::{self, LedgerGroup, LedgerState, RowLedger, ScannedRowNumbers};
use crate::seeds::panic_text;

const CHUNKS: [ChunkId; 2] = [ChunkId(7), ChunkId(8)];
/// Columns without values that the second chunk has beside those of the ledger, so that its rows are sparse.
const EMPTY_COLUMNS: u16 = 12;
const CLIENTS: u64 = 3;
const LIVES: u64 = 4;
const CLIENT_STEPS: u32 = 14;
/// Longest life of a shard in simulated time. A longer one means that it hangs.
const LIFE_MAX: Duration = Duration::from_secs(3600);
/// One seed in this many has a disk that lies: it corrupts data without an error.
const DAMAGE_ONE_IN: u64 = 4;

/// A bug that is planted in a run. Each one proves that the simulation detects a certain kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnginePlant {
    /// For torn and lost writes at a power cut. Writes are acknowledged before the log is synced; manifests name
    /// segments, or get their final name, before they are synced.
    LogNotSynced,
    SegmentsNotSynced,
    ManifestsNotSynced,
    /// For directories that lose entries. The names of new and renamed files, or of new directories, are not synced.
    FileNamesNotSynced,
    DirectoryNotSynced,
    /// For failed writes, failed syncs and full disks, whose errors are ignored.
    WriteErrorsOverlooked,
    SyncErrorsOverlooked,
    FullDiskOverlooked,
    /// For slow operations. A sync that takes long is treated as done.
    SlowSyncsNotAwaited,
    /// For writes that are lost or land elsewhere. The log after a missing record is cut off like a torn end.
    LossOverlooked,
    MisdirectionOverlooked,
    /// For bit rot. The checksums of pages are not checked.
    RotOverlooked,
    /// R10: a client repeats an unanswered write under a new identity.
    RepeatUnderNewIdentity,
}

pub const ENGINE_PLANTS: [EnginePlant; 13] = [
    EnginePlant::LogNotSynced,
    EnginePlant::SegmentsNotSynced,
    EnginePlant::ManifestsNotSynced,
    EnginePlant::FileNamesNotSynced,
    EnginePlant::DirectoryNotSynced,
    EnginePlant::WriteErrorsOverlooked,
    EnginePlant::SyncErrorsOverlooked,
    EnginePlant::FullDiskOverlooked,
    EnginePlant::SlowSyncsNotAwaited,
    EnginePlant::LossOverlooked,
    EnginePlant::MisdirectionOverlooked,
    EnginePlant::RotOverlooked,
    EnginePlant::RepeatUnderNewIdentity,
];

impl EnginePlant {
    /// The planted bug with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        ENGINE_PLANTS.into_iter().find(|plant| format!("{plant:?}") == name)
    }

    /// The part of the bug that the simulated disk can imitate.
    pub(crate) fn omission(self) -> Option<DiskOmission> {
        Some(match self {
            Self::LogNotSynced => DiskOmission::FileSync(".wal"),
            Self::SegmentsNotSynced => DiskOmission::FileSync(".seg"),
            Self::ManifestsNotSynced => DiskOmission::FileSync(".tmp"),
            Self::FileNamesNotSynced => DiskOmission::FileNameSync,
            Self::DirectoryNotSynced => DiskOmission::DirectoryNameSync,
            Self::WriteErrorsOverlooked => DiskOmission::WriteError,
            Self::SyncErrorsOverlooked => DiskOmission::SyncError,
            Self::FullDiskOverlooked => DiskOmission::DiskFull,
            Self::SlowSyncsNotAwaited => DiskOmission::SlowSync,
            _ => return None,
        })
    }

    /// Whether the bug is a check that the shard leaves out.
    #[must_use]
    pub fn is_overlooked(self) -> bool {
        self.overlooked().is_some()
    }

    fn overlooked(self) -> Option<SkippedCheck> {
        match self {
            Self::LossOverlooked | Self::MisdirectionOverlooked => Some(SkippedCheck::LaterBatches),
            Self::RotOverlooked => Some(SkippedCheck::Checksums),
            _ => None,
        }
    }

    /// The kind of lie for which the bug matters.
    fn lie(self) -> Option<SilentFault> {
        match self {
            Self::LossOverlooked => Some(SilentFault::Loss),
            Self::MisdirectionOverlooked => Some(SilentFault::Misdirection),
            Self::RotOverlooked => Some(SilentFault::Rot),
            _ => None,
        }
    }
}

/// Faults of a disk that it does not report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SilentFault {
    Loss,
    Misdirection,
    Rot,
}

/// Statistics of a run without violations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EngineSummary {
    pub lives: u64,
    pub acknowledged: u64,
    pub rejected: u64,
    pub scans: u64,
    pub rewrites: u64,
    pub power_cuts: u64,
    /// Number of runs in which stored bytes were damaged; `reported` counts those in which this was noticed.
    pub damaged: u64,
    pub reported: u64,
    /// Digest of all files at the end of each life. It differs between runs that did different things.
    pub digest: u64,
}

impl Sum for EngineSummary {
    fn sum<I: Iterator<Item = Self>>(summaries: I) -> Self {
        summaries.fold(Self::default(), |all, one| Self {
            lives: all.lives + one.lives,
            acknowledged: all.acknowledged + one.acknowledged,
            rejected: all.rejected + one.rejected,
            scans: all.scans + one.scans,
            rewrites: all.rewrites + one.rewrites,
            power_cuts: all.power_cuts + one.power_cuts,
            damaged: all.damaged + one.damaged,
            reported: all.reported + one.reported,
            digest: all.digest ^ one.digest,
        })
    }
}

/// A violated promise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineViolation {
    pub seed: u64,
    pub life: u64,
    pub what: String,
}

/// Runs one seed, from a new disk to the final check.
pub fn run(seed: u64, plant: Option<EnginePlant>) -> Result<EngineSummary, EngineViolation> {
    let life = Rc::new(Cell::new(0));
    let noted = Rc::clone(&life);
    let ran =
        catch_unwind(AssertUnwindSafe(|| simulate(seed, async move { World::new(seed, plant, noted).run().await })));
    let what = match ran {
        Ok(Ok(summary)) => return Ok(summary),
        Ok(Err(what)) => what,
        Err(panic) => panic_text(panic.as_ref()),
    };
    Err(EngineViolation { seed, life: life.get(), what })
}

/// Why a life of the shard ended early.
enum LifeEnd {
    Broken(String),
    /// Stored bytes were damaged, and the shard reported it. With a single replica, nothing more can be expected.
    Reported,
    /// The shard has ended. Open requests stay unanswered.
    Over,
}

type LifeResult = Result<(), LifeEnd>;

struct World {
    plant: Option<EnginePlant>,
    random: RefCell<ChaCha8Rng>,
    ledger: RowLedger,
    oracle: Cell<u64>,
    life: Rc<Cell<u64>>,
    sequences: RefCell<[u64; CLIENTS as usize]>,
    /// Writes without an answer, which the next life repeats or asks about.
    open_writes: RefCell<Vec<(ReplicaWrite, Rc<LedgerGroup>)>>,
    open_decisions: RefCell<Vec<(ChunkId, TransactionId, Rc<LedgerGroup>)>>,
    /// Results of earlier scans. A later scan at the same snapshot must return the same rows.
    snapshots: RefCell<Vec<(ChunkId, u64, ScannedRowNumbers)>>,
    /// Whether this disk loses writes, misdirects them, or lets bits rot.
    lies: Cell<bool>,
    /// Whether stored bytes were damaged.
    is_damaged: Cell<bool>,
    disk: RefCell<Option<SimulatedDisk>>,
    /// Whether reads or writes fail with EIO in this life.
    is_failing: Cell<bool>,
    summary: Cell<EngineSummary>,
}

impl World {
    fn new(seed: u64, plant: Option<EnginePlant>, life: Rc<Cell<u64>>) -> Rc<Self> {
        Rc::new(Self {
            plant,
            random: RefCell::new(ChaCha8Rng::seed_from_u64(seed)),
            ledger: RowLedger::default(),
            oracle: Cell::new(10),
            life,
            sequences: RefCell::default(),
            open_writes: RefCell::default(),
            open_decisions: RefCell::default(),
            snapshots: RefCell::default(),
            lies: Cell::new(false),
            is_damaged: Cell::new(false),
            disk: RefCell::default(),
            is_failing: Cell::new(false),
            summary: Cell::default(),
        })
    }

    async fn run(self: Rc<Self>) -> Result<EngineSummary, String> {
        let lies = self.random(DAMAGE_ONE_IN) == 0;
        self.lies.set(self.plant.map_or(lies, |plant| plant.lie().is_some()));
        simulated::overlook(self.plant.and_then(EnginePlant::overlooked));
        let mut disk = SimulatedDisk::new(self.random(u64::MAX));
        if let Some(omission) = self.plant.and_then(EnginePlant::omission) {
            disk.plant(omission);
        }
        for life in 0..=LIVES {
            self.life.set(life);
            let lived = self.live(disk.clone(), life == LIVES).await;
            match lived {
                Ok(next) => disk = next,
                Err(LifeEnd::Reported) => {
                    self.count(|summary| summary.reported += 1);
                    break;
                }
                Err(LifeEnd::Broken(what)) => return Err(what),
                Err(LifeEnd::Over) => return Err("the shard was gone while it should be there".to_owned()),
            }
        }
        Ok(self.summary.get())
    }

    /// Runs one life of the shard: opens it, checks it, and works until something ends it. Returns the disk for the
    /// next life.
    async fn live(self: &Rc<Self>, disk: SimulatedDisk, is_last: bool) -> Result<SimulatedDisk, LifeEnd> {
        self.count(|summary| summary.lives += 1);
        let (disk, shard, report) = self.open(disk).await?;
        let disk = &disk;
        let tail_is_lost = disk.faulty_writes().iter().any(is_unseen_in_the_log);
        if self.is_damaged.get() && (report.cut.is_some() || tail_is_lost) {
            // This damage cannot be distinguished from a torn last write. The recovery report names it.
            return Err(LifeEnd::Reported);
        }
        if self.random(2) == 0 {
            shard.set_cluster_version(ClusterVersion::CURRENT);
        }
        self.promote(&shard).await?;
        for chunk in CHUNKS {
            self.check(&shard, chunk).await?;
        }
        self.resolve_unanswered(&shard).await?;
        if is_last {
            for chunk in CHUNKS {
                self.rewrite(&shard, chunk, 3).await?;
                self.check(&shard, chunk).await?;
            }
            shard.close().await;
            self.count(|summary| summary.digest = summary.digest.rotate_left(1) ^ u64::from(disk.digest()));
            return Ok(disk.clone());
        }
        self.arm(disk);
        let mut is_cut = self.work(&shard, disk).await?;
        let closes = !is_cut && self.random(8) == 0;
        if closes {
            // The power may still fail while the shard closes.
            let closed = select(shard.close().boxed_local(), disk.power_lost().boxed_local()).await;
            is_cut = matches!(closed, Either::Right(_));
        } else {
            drop(shard);
        }
        disk.behave();
        self.count(|summary| summary.digest = summary.digest.rotate_left(1) ^ u64::from(disk.digest()));
        let next = if is_cut || self.random(2) == 0 { disk.crash() } else { disk.clone() };
        if self.does(SilentFault::Rot) && self.random(3) == 0 && next.rot(&directory()).is_some() {
            self.damage();
        }
        if !next.faulty_writes().is_empty() {
            self.damage();
        }
        Ok(next)
    }

    /// Opens the shard. Before that, some attempts may be interrupted by a power cut or a failed read. The final
    /// attempt must find the same state as the first one would have.
    async fn open(
        &self,
        disk: SimulatedDisk,
    ) -> Result<(SimulatedDisk, Shard<SimulatedDisk>, RecoveryReport), LifeEnd> {
        let mut disk = disk;
        for _ in 0..self.random(6).saturating_sub(3) {
            *self.disk.borrow_mut() = Some(disk.clone());
            if self.random(4) == 0 {
                disk.fail_read(1 + self.random(30));
            } else {
                disk.cut_power(1 + self.random(60));
            }
            disk = self.open_interrupted(&disk).await?;
        }
        self.is_failing.set(false);
        *self.disk.borrow_mut() = Some(disk.clone());
        let (shard, report) = Shard::open_on(disk.clone(), options()).await.map_err(|error| self.opening(&error))?;
        Ok((disk, shard, report))
    }

    /// Opens the shard under a fault and drops it. Returns the disk for the next attempt.
    async fn open_interrupted(&self, disk: &SimulatedDisk) -> Result<SimulatedDisk, LifeEnd> {
        let opened = Shard::open_on(disk.clone(), options());
        match select(opened.boxed_local(), disk.power_lost().boxed_local()).await {
            Either::Left((Err(error), _)) if !is_failed_read(&error) => return Err(self.opening(&error)),
            Either::Left(_) => disk.behave(),
            Either::Right(_) => return Ok(disk.crash()),
        }
        Ok(disk.clone())
    }

    fn opening(&self, error: &EngineError) -> LifeEnd {
        match error {
            EngineError::Corruption { .. } | EngineError::Foreign { .. } | EngineError::NewerFormat { .. }
                if self.is_damaged.get() =>
            {
                LifeEnd::Reported
            }
            error => LifeEnd::Broken(format!("the shard does not open: {error}")),
        }
    }

    async fn promote(&self, shard: &Shard<SimulatedDisk>) -> LifeResult {
        for chunk in CHUNKS {
            let sort = SortKey { segment_by: vec![ColumnId(2)], time: Some(ColumnId(1)) };
            let (epoch, max_read) = (self.epoch(), Ts(self.tick()));
            let spec = ChunkSpec {
                chunk,
                table: TableId(16_400),
                replicas: ReplicaSet::alone(options().node, epoch),
                schema: schema_of(chunk),
                sort,
                max_read,
            };
            shard.create_chunk(spec).await.map_err(|rejection| self.rejected("open", &rejection))?;
        }
        Ok(())
    }

    /// Retries unanswered writes of the previous life, and asks for the outcome of unanswered commits.
    async fn resolve_unanswered(&self, shard: &Shard<SimulatedDisk>) -> LifeResult {
        for (mut write, group) in self.open_writes.take() {
            if self.random(2) == 0 {
                continue;
            }
            write.epoch = self.epoch();
            if self.plant == Some(EnginePlant::RepeatUnderNewIdentity) {
                write.transaction = self.transaction(0);
            }
            match shard.write(write).await {
                Ok(_) => group.state.set(LedgerState::Acknowledged),
                Err(rejection) => return Err(self.rejected("repeat", &rejection)),
            }
        }
        for (chunk, transaction, group) in self.open_decisions.take() {
            let question = OutcomeQuery { chunk, epoch: self.epoch(), transaction, snapshot: Ts(0) };
            match shard.outcome(question).await.map_err(|rejection| self.rejected("ask", &rejection))? {
                TransactionOutcome::Committed { .. } => group.state.set(LedgerState::Acknowledged),
                TransactionOutcome::Aborted => group.state.set(LedgerState::Absent),
                TransactionOutcome::Undecided | TransactionOutcome::Unknown => {
                    let decide = self.decision(chunk, transaction, false, 1, Ts(0));
                    shard.decide(decide).await.map_err(|rejection| self.rejected("abort", &rejection))?;
                    group.state.set(LedgerState::Absent);
                }
            }
        }
        Ok(())
    }

    /// Chooses the faults of this life.
    fn arm(&self, disk: &SimulatedDisk) {
        let often = |one_in: u64| self.random(one_in) == 0;
        if self.random(10) < 7 {
            let reach = [60, 400, 2000][self.random(3) as usize];
            disk.cut_power(1 + self.random(reach));
        }
        if often(3) {
            disk.slow_down(1 + self.random(20));
        }
        if often(8) {
            disk.fail_sync(1 + self.random(60));
        }
        if often(8) {
            disk.fail_write(1 + self.random(100));
            self.is_failing.set(true);
        }
        if often(8) {
            disk.fail_read(1 + self.random(200));
            self.is_failing.set(true);
        }
        if often(6) {
            disk.limit_space(Some(self.random(300_000)));
        }
        if self.does(SilentFault::Loss) && often(2) {
            disk.lose_write(1 + self.random(80));
        }
        if self.does(SilentFault::Misdirection) && often(2) {
            disk.misdirect_write(1 + self.random(80));
        }
    }

    /// Runs the clients until they have finished or the shard has ended. Returns true after a power cut.
    async fn work(self: &Rc<Self>, shard: &Shard<SimulatedDisk>, disk: &SimulatedDisk) -> Result<bool, LifeEnd> {
        let queue = TaskQueue::Simulated;
        let clients: Vec<_> = (0..CLIENTS)
            .map(|client| {
                let (world, shard, disk) = (Rc::clone(self), shard.clone(), disk.clone());
                queue.spawn(async move { world.client(client, &shard, &disk).await })
            })
            .collect();
        let done = join_all(clients);
        let failure = async { drop(select(disk.power_lost().boxed_local(), shard.failed().boxed_local()).await) };
        let late = executor::sleep(LIFE_MAX);
        pin_mut!(done, failure, late);
        match select(select(done, failure), late).await {
            Either::Left((Either::Left((ended, _)), _)) => {
                for end in ended {
                    match end {
                        Ok(()) | Err(LifeEnd::Over) => {}
                        Err(end) => return Err(end),
                    }
                }
                Ok(false)
            }
            Either::Left((Either::Right(_), _)) => {
                let is_cut = disk.power_lost().now_or_never().is_some();
                self.count(|summary| summary.power_cuts += u64::from(is_cut));
                Ok(is_cut)
            }
            Either::Right(_) => Err(LifeEnd::Broken("a life without an end: somebody waits for nothing".to_owned())),
        }
    }

    async fn client(&self, client: u64, shard: &Shard<SimulatedDisk>, disk: &SimulatedDisk) -> LifeResult {
        for step in 0..CLIENT_STEPS {
            let chunk = CHUNKS[usize::from(self.random(4) == 0)];
            match self.random(20) {
                0..=7 => self.write(client, shard, chunk).await?,
                8..=10 => self.transact(client, shard, chunk).await?,
                11 if self.random(2) == 0 => drop(shard.erase_log().await),
                11..=12 => drop(shard.flush().await),
                13..=14 => self.check(shard, chunk).await?,
                15 => self.check_again(shard).await?,
                16..=18 => {
                    let how = self.random(5);
                    self.rewrite(shard, chunk, how).await?;
                }
                _ => executor::sleep(Duration::from_millis(self.random(3000))).await,
            }
            if client == 0 && step == CLIENT_STEPS / 2 {
                disk.limit_space(None);
            }
            if self.does(SilentFault::Rot) && self.random(100) == 0 && disk.rot(&directory()).is_some() {
                self.damage();
            }
        }
        Ok(())
    }

    async fn write(&self, client: u64, shard: &Shard<SimulatedDisk>, chunk: ChunkId) -> LifeResult {
        let count = 1 + self.random(60) as i64;
        let group = self.ledger.begin(chunk, count, LedgerState::InFlight);
        let write = self.write_batch(chunk, self.transaction(client), 0, WriteMode::OnePhase, group.first, count);
        // The write is noted before it is sent, since the power may fail at any moment.
        self.open_writes.borrow_mut().push((write.clone(), Rc::clone(&group)));
        match shard.write(write).await {
            Ok(written) if written.row_count == count as u64 => {
                group.state.set(LedgerState::Acknowledged);
                self.count(|summary| summary.acknowledged += 1);
            }
            Ok(written) => return Err(LifeEnd::Broken(format!("{} of {count} rows written", written.row_count))),
            Err(Rejection::OutcomeUnknown(_)) => {
                group.state.set(LedgerState::Unknown);
                return Err(LifeEnd::Over);
            }
            Err(rejection) => {
                group.state.set(LedgerState::Absent);
                self.count(|summary| summary.rejected += 1);
                self.over(&rejection, "write")?;
            }
        }
        self.open_writes.borrow_mut().retain(|(_, open)| !Rc::ptr_eq(open, &group));
        Ok(())
    }

    /// Runs a transaction that this chunk decides.
    async fn transact(&self, client: u64, shard: &Shard<SimulatedDisk>, chunk: ChunkId) -> LifeResult {
        let batch_count = 1 + self.random(3) as u32;
        let batch_rows = 1 + self.random(40) as i64;
        let transaction = self.transaction(client);
        let group = self.ledger.begin(chunk, i64::from(batch_count) * batch_rows, LedgerState::Absent);
        let mut max_read = Ts(0);
        for batch_number in 0..batch_count {
            let first = group.first + i64::from(batch_number) * batch_rows;
            let write = self.write_batch(
                chunk,
                transaction,
                batch_number,
                WriteMode::Intent { record_chunk: chunk },
                first,
                batch_rows,
            );
            match shard.write(write).await {
                Ok(written) => max_read = max_read.max(written.max_read),
                Err(rejection) => return self.over(&rejection, "intent"),
            }
        }
        if self.random(6) == 0 {
            // The client has gone away, so the transaction stays undecided.
            return Ok(());
        }
        let commit = self.random(5) > 0;
        if commit {
            group.state.set(LedgerState::InFlight);
            self.open_decisions.borrow_mut().push((chunk, transaction, Rc::clone(&group)));
        }
        match shard.decide(self.decision(chunk, transaction, commit, batch_count, max_read)).await {
            Ok(CommitDecision::Committed(_)) if commit => {
                group.state.set(LedgerState::Acknowledged);
                self.count(|summary| summary.acknowledged += 1);
            }
            Ok(CommitDecision::Aborted) if !commit => {}
            Ok(decision) => return Err(LifeEnd::Broken(format!("commit {commit} became {decision:?}"))),
            Err(Rejection::OutcomeUnknown(_)) => {
                return Err(LifeEnd::Over);
            }
            Err(rejection) => {
                group.state.set(LedgerState::Absent);
                self.over(&rejection, "decide")?;
            }
        }
        self.open_decisions.borrow_mut().retain(|(.., open)| !Rc::ptr_eq(open, &group));
        Ok(())
    }

    async fn rewrite(&self, shard: &Shard<SimulatedDisk>, chunk: ChunkId, how: u64) -> LifeResult {
        let by_row = OrderBy { column: 2, descending: true, nulls_first: false };
        let done = match how {
            0 => shard.compact().await.map(drop).map_err(Rejection::from),
            1 => shard.decompress(chunk, self.epoch()).await.map(drop),
            2 => {
                let order = CompressionOrder { segment_by: vec![], order_by: vec![by_row] };
                shard.compress(chunk, self.epoch(), order).await.map(drop)
            }
            _ => {
                let order = CompressionOrder { segment_by: vec![1], order_by: vec![] };
                shard.compress(chunk, self.epoch(), order).await.map(drop)
            }
        };
        match done {
            Ok(()) => {
                self.count(|summary| summary.rewrites += 1);
                Ok(())
            }
            Err(rejection) => self.over(&rejection, "rewrite"),
        }
    }

    /// Reads the chunk at a new snapshot and checks the rows.
    async fn check(&self, shard: &Shard<SimulatedDisk>, chunk: ChunkId) -> LifeResult {
        let snapshot = self.tick();
        let before = self.ledger.states(chunk);
        let Some(seen) = self.scan(shard, chunk, snapshot).await? else { return Ok(()) };
        self.count(|summary| summary.scans += 1);
        self.ledger.check(&before, chunk, &seen).map_err(LifeEnd::Broken)?;
        let mut snapshots = self.snapshots.borrow_mut();
        if snapshots.len() >= 4 {
            let oldest = self.random(4) as usize;
            snapshots.remove(oldest);
        }
        snapshots.push((chunk, snapshot, seen));
        Ok(())
    }

    /// Repeats a read at an earlier snapshot. It must return the same rows.
    async fn check_again(&self, shard: &Shard<SimulatedDisk>) -> LifeResult {
        let count = self.snapshots.borrow().len() as u64;
        if count == 0 {
            return Ok(());
        }
        let (chunk, snapshot, expected) = self.snapshots.borrow()[self.random(count) as usize].clone();
        match self.scan(shard, chunk, snapshot).await? {
            Some(seen) if seen != expected => {
                let (was, is) = (expected.len(), seen.len());
                Err(LifeEnd::Broken(format!("snapshot {snapshot} of chunk {chunk} had {was} rows and now has {is}")))
            }
            _ => Ok(()),
        }
    }

    /// All visible rows; `None` if the scan was rejected for lack of a resource.
    async fn scan(
        &self,
        shard: &Shard<SimulatedDisk>,
        chunk: ChunkId,
        snapshot: u64,
    ) -> Result<Option<ScannedRowNumbers>, LifeEnd> {
        let epoch = self.epoch();
        if let Err(rejection) = shard.begin_read(chunk, epoch, Ts(snapshot)).await {
            return self.over(&rejection, "read").map(|()| None);
        }
        let scan = ScanSpec {
            chunk,
            epoch,
            snapshot: Ts(snapshot),
            columns: vec![0, 1, 2, 3],
            bounds: Vec::new(),
            any_of: Vec::new(),
            own: None,
            resolved: Vec::new(),
            batch_rows: 100,
        };
        let mut stream = match shard.scan(scan) {
            Ok(stream) => stream,
            Err(rejection) => return self.over(&rejection, "scan").map(|()| None),
        };
        let mut seen = ScannedRowNumbers::new();
        while let Some(batch) = stream.next().await {
            match batch {
                Ok(batch) => seen.extend(ledger::read(&batch).map_err(LifeEnd::Broken)?),
                Err(rejection) => return self.over(&rejection, "scan").map(|()| None),
            }
        }
        seen.sort_unstable();
        Ok(Some(seen))
    }

    /// Handles a rejection. An expected one lets the client continue or ends the life.
    fn over(&self, rejection: &Rejection, what: &str) -> LifeResult {
        match rejection {
            Rejection::DiskFull(_) | Rejection::Memory(_) | Rejection::Overloaded(_) => Ok(()),
            // A sector that cannot be read or written is also reported as corruption.
            Rejection::Corruption(what) if self.is_failing.get() && what.contains("os error 5") => Ok(()),
            Rejection::Unavailable(_) | Rejection::OutcomeUnknown(_) => Err(LifeEnd::Over),
            rejection => Err(self.rejected(what, rejection)),
        }
    }

    fn rejected(&self, what: &str, rejection: &Rejection) -> LifeEnd {
        match rejection {
            Rejection::Corruption(_) if self.is_damaged_now() => LifeEnd::Reported,
            rejection => LifeEnd::Broken(format!("{what} was rejected: {rejection}")),
        }
    }

    fn does(&self, lie: SilentFault) -> bool {
        self.lies.get() && self.plant.and_then(EnginePlant::lie).is_none_or(|only| only == lie)
    }

    fn is_damaged_now(&self) -> bool {
        let has_lied = self.disk.borrow().as_ref().is_some_and(|disk| !disk.faulty_writes().is_empty());
        self.is_damaged.get() || has_lied
    }

    fn damage(&self) {
        if !self.is_damaged.replace(true) {
            self.count(|summary| summary.damaged += 1);
        }
    }

    fn write_batch(
        &self,
        chunk: ChunkId,
        transaction: TransactionId,
        batch_number: u32,
        mode: WriteMode,
        first: i64,
        count: i64,
    ) -> ReplicaWrite {
        ReplicaWrite {
            chunk,
            epoch: self.epoch(),
            transaction,
            resolved: ResolvedSequences::default(),
            batch_number,
            command: CommandId(batch_number),
            snapshot: Ts(self.tick()),
            schema_version: SchemaVersion(1),
            mode,
            rows: encode_rows(&rows_of(chunk, first, count)).expect("rows of the schema"),
            deleted: None,
        }
    }

    fn decision(
        &self,
        chunk: ChunkId,
        transaction: TransactionId,
        commit: bool,
        batch_count: u32,
        max_read: Ts,
    ) -> DecideTransaction {
        DecideTransaction {
            chunk,
            epoch: self.epoch(),
            transaction,
            commit,
            max_read,
            participants: vec![chunk],
            batch_count,
        }
    }

    fn transaction(&self, client: u64) -> TransactionId {
        let sequence = &mut self.sequences.borrow_mut()[client as usize];
        *sequence += 1;
        TransactionId { producer: ProducerId(client + 1), sequence: Sequence(*sequence) }
    }

    fn epoch(&self) -> Epoch {
        Epoch(self.life.get() + 1)
    }

    /// A new timestamp from the oracle.
    fn tick(&self) -> u64 {
        self.oracle.set(self.oracle.get() + 1);
        self.oracle.get()
    }

    fn random(&self, below: u64) -> u64 {
        self.random.borrow_mut().random_range(0..below)
    }

    fn count(&self, change: impl FnOnce(&mut EngineSummary)) {
        let mut summary = self.summary.get();
        change(&mut summary);
        self.summary.set(summary);
    }
}

fn schema_of(chunk: ChunkId) -> TableSchema {
    let mut schema = ledger::schema();
    if chunk == CHUNKS[1] {
        let number = schema.columns[2].clone();
        let empty = |id| Column { id: ColumnId(100 + id), name: format!("empty_{id}"), ..number.clone() };
        schema.columns.extend((0..EMPTY_COLUMNS).map(empty));
    }
    schema
}

fn rows_of(chunk: ChunkId, first: i64, count: i64) -> RecordBatch {
    let schema = schema_of(chunk).arrow();
    let mut columns = ledger::rows(first, count).columns().to_vec();
    columns.resize(schema.fields().len(), new_null_array(&DataType::Int64, count as usize));
    RecordBatch::try_new(schema, columns).expect("the columns are those of the schema")
}

/// Whether damage to the log can look like a log that ended earlier. This is so if no later record proves that there
/// was more.
fn is_unseen_in_the_log(misdeed: &FaultyWrite) -> bool {
    let is_log = |path: &Path| path.extension().is_some_and(|extension| extension == "wal");
    let target = misdeed.target.as_ref().map(|(path, _)| path.as_path());
    misdeed.later_log_writes == 0 && (is_log(&misdeed.path) || target.is_some_and(is_log))
}

fn is_failed_read(error: &EngineError) -> bool {
    matches!(error, EngineError::Disk(DiskError::Io { operation: "read", .. }))
}

pub(crate) fn directory() -> PathBuf {
    PathBuf::from("/data/shard0")
}

/// Options with small limits, so that flushes, rewrites and rejections happen often.
pub(crate) fn options() -> ShardOptions {
    ShardOptions {
        wal_file_bytes: 32 << 10,
        memtable_bytes_max: 64 << 10,
        intent_bytes_max: 8 << 10,
        compaction: CompactionLimits { overlap_max: 3, small_count: 4, ..CompactionLimits::default() },
        bands: BandLimits { chunk_rows_min: 4, rows_min: 4, series_rows_min: 8, newest_series_rows_min: 1 },
        rewrite_bytes_max: 64 << 10,
        open_files_max: 2,
        ..ShardOptions::new(ShardId(0), directory(), ClusterId(9), NodeId(2))
    }
}
