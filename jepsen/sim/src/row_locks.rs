//! Transactions lock, change and upsert a few rows while their cluster is upgraded (R57, R58). The lock table and the
//! locks of each mode are the product's code. The gateway's steps are a model, judged by PostgreSQL's conflicts.

use std::ops::RangeInclusive;
use std::time::Instant;

use meridian_cluster::RowLockMode::{self, Delete, ForKeyShare, ForNoKeyUpdate, ForShare, ForUpdate, Update};
use meridian_cluster::RowLocks;
use meridian_engine::locks::{LockHashes, LockTable, RequestedLocks};
use meridian_proto::release::ClusterVersion;
use meridian_proto::{ChunkId, ProducerId, Sequence, TransactionId};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

const STEPS: usize = 400;
const ROWS: usize = 2;
const SESSIONS: usize = 3;
const CHUNK: ChunkId = ChunkId(1);
const MODES: [RowLockMode; 6] = [ForKeyShare, ForShare, ForNoKeyUpdate, ForUpdate, Update, Delete];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowLockBug {
    /// FOR UPDATE locks only the row's values.
    ForUpdateSkipsReferences,
    /// FOR KEY SHARE locks only keys while gateways of release 0.3.0 run.
    KeyShareBeforeUpgrade,
    /// An upsert keeps its key while it waits for the row.
    KeyHeldWhileWaiting,
    /// DO NOTHING keeps the key that it has found.
    SkippedKeyKept,
    /// A request keeps the locks of a row that has changed.
    ChangedRowKeepsLocks,
    /// A rollback to a savepoint releases earlier locks too.
    RollbackReleasesAll,
    /// A release is applied after a later request.
    LateReleaseApplied,
}

/// The events of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct RowLockCounts {
    pub waits: u64,
    pub changed_rows: u64,
    pub late_releases: u64,
    pub open_at_upgrade: u64,
}

#[derive(Clone, Copy)]
enum Step {
    Idle,
    /// Asks for the version of a row that it has read.
    LockRow {
        row: usize,
        mode: RowLockMode,
        version: u128,
    },
    /// Asks for the key of a new row, with DO UPDATE or DO NOTHING.
    LockKey {
        row: usize,
        updates: bool,
    },
    /// Holds that key since a mark, and has found its row.
    Found {
        row: usize,
        updates: bool,
        mark: u64,
    },
}

struct SimSession {
    id: TransactionId,
    is_old_release: bool,
    /// Whether it must hold no more than in PostgreSQL: it began after the upgrade, and no release of it was delayed.
    is_exact: bool,
    step: Step,
    mark: u64,
    /// The locks that its statements were granted, each with its row.
    held: Vec<(usize, RowLockMode)>,
    /// The mark and the length of `held` at its savepoint.
    savepoint: Option<(u64, usize)>,
}

struct Release {
    transaction: TransactionId,
    marks: RangeInclusive<u64>,
    only: Option<LockHashes>,
}

struct World {
    random: ChaCha8Rng,
    bug: Option<RowLockBug>,
    cluster_version: ClusterVersion,
    table: LockTable,
    /// The hash of each row's committed version. A deleted row is inserted again at once.
    versions: [u128; ROWS],
    sessions: Vec<SimSession>,
    delayed: Vec<Release>,
    /// The table only notes this time.
    now: Instant,
    counts: RowLockCounts,
}

/// Returns the events of a seed, or its first broken promise.
pub fn run(seed: u64, bug: Option<RowLockBug>) -> Result<RowLockCounts, String> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut world = World {
        versions: random.random(),
        random,
        bug,
        cluster_version: ClusterVersion::SECOND,
        table: LockTable::default(),
        sessions: Vec::new(),
        delayed: Vec::new(),
        now: Instant::now(),
        counts: RowLockCounts::default(),
    };
    world.sessions = (0..SESSIONS).map(|_| world.begin()).collect();

    for _ in 0..STEPS {
        world.step()?;
    }
    Ok(world.counts)
}

impl World {
    fn step(&mut self) -> Result<(), String> {
        let at = self.random.random_range(0..SESSIONS);
        match self.random.random_range(0..20) {
            0 => self.upgrade(),
            1 | 2 => self.deliver_delayed(),
            // This also ends deadlocks.
            3 => self.end(at, false),
            _ => self.advance(at)?,
        }
        Ok(())
    }

    fn is_upgraded(&self) -> bool {
        self.cluster_version >= ClusterVersion::THIRD
    }

    fn has(&self, bug: RowLockBug) -> bool {
        self.bug == Some(bug)
    }

    fn upgrade(&mut self) {
        if !self.is_upgraded() && self.sessions.iter().all(|session| !session.is_old_release) {
            self.cluster_version = ClusterVersion::THIRD;
            self.counts.open_at_upgrade +=
                self.sessions.iter().filter(|session| !session.held.is_empty()).count() as u64;
        }
    }

    fn begin(&mut self) -> SimSession {
        SimSession {
            id: TransactionId { producer: ProducerId(1), sequence: Sequence(self.random.random()) },
            is_old_release: !self.is_upgraded() && self.random.random_bool(0.3),
            is_exact: self.is_upgraded(),
            step: Step::Idle,
            mark: 1,
            held: Vec::new(),
            savepoint: None,
        }
    }

    fn end(&mut self, at: usize, commits: bool) {
        let next = self.begin();
        let ended = std::mem::replace(&mut self.sessions[at], next);
        for (row, mode) in ended.held {
            if commits && is_write(mode) {
                self.versions[row] = self.random.random();
            }
        }
        self.table.release(ended.id);
    }

    fn advance(&mut self, at: usize) -> Result<(), String> {
        match self.sessions[at].step {
            Step::Idle => self.start_statement(at),
            Step::LockRow { row, mode, version } => _ = self.lock_row(at, row, mode, version)?,
            Step::LockKey { row, updates } => self.lock_key(at, row, updates)?,
            Step::Found { row, updates, mark } => self.act_on_found(at, row, updates, mark)?,
        }
        Ok(())
    }

    fn start_statement(&mut self, at: usize) {
        let row = self.random.random_range(0..ROWS);
        let session = &mut self.sessions[at];
        match self.random.random_range(0..10) {
            0 | 1 => self.end(at, true),
            2 => {
                session.mark += 1;
                session.savepoint = Some((session.mark, session.held.len()));
            }
            3 | 4 => {
                let Some((mark, held_count)) = session.savepoint else { return };
                session.held.truncate(held_count);
                self.release(at, if self.has(RowLockBug::RollbackReleasesAll) { 1 } else { mark }, None);
            }
            5 | 6 => session.step = Step::LockKey { row, updates: self.random.random() },
            _ => {
                let mode = *MODES.choose(&mut self.random).expect("there are modes");
                session.step = Step::LockRow { row, mode, version: self.versions[row] };
            }
        }
    }

    /// Returns whether the row is locked.
    fn lock_row(&mut self, at: usize, row: usize, mode: RowLockMode, version: u128) -> Result<bool, String> {
        let taken = self.pick_taken_mode(at, mode);
        let RowLocks { hashes, per_row } = taken.locks(&[version], &[vec![Some(key_of(row))]]);
        let mut wanted = RequestedLocks { mark: self.sent_mark(at), per_row, ..RequestedLocks::default() };
        if taken.is_shared() {
            wanted.shared = hashes;
        } else {
            wanted.exclusive = hashes;
        }
        if !self.acquire(at, row, &wanted, |held| conflict(held, mode))? {
            return Ok(false);
        }

        if taken != ForKeyShare && version != self.versions[row] {
            self.counts.changed_rows += 1;
            if !self.has(RowLockBug::ChangedRowKeepsLocks) {
                let locks = wanted.of_changed_rows(&[version], &[version]);
                self.table.release_added(CHUNK, self.sessions[at].id, wanted.mark, &locks);
            }
            self.sessions[at].step = Step::LockRow { row, mode, version: self.versions[row] };
            return Ok(false);
        }

        let others = self.sessions.iter().filter(|other| other.id != self.sessions[at].id);
        if let Some((_, held)) =
            others.flat_map(|other| &other.held).find(|(of, held)| *of == row && conflict(*held, mode))
        {
            return Err(format!("{mode:?} was granted beside {held:?}"));
        }
        self.sessions[at].held.push((row, mode));
        self.sessions[at].step = Step::Idle;
        Ok(true)
    }

    fn pick_taken_mode(&self, at: usize, mode: RowLockMode) -> RowLockMode {
        let is_old_release = self.sessions[at].is_old_release;
        match mode {
            ForUpdate if is_old_release || self.has(RowLockBug::ForUpdateSkipsReferences) => ForNoKeyUpdate,
            ForKeyShare if !is_old_release && self.has(RowLockBug::KeyShareBeforeUpgrade) => ForKeyShare,
            _ => mode.in_cluster(self.cluster_version),
        }
    }

    fn lock_key(&mut self, at: usize, row: usize, updates: bool) -> Result<(), String> {
        self.sessions[at].mark += 1;
        let exclusive = vec![key_of(row) as u64];
        let wanted = RequestedLocks { exclusive, mark: self.sent_mark(at), ..RequestedLocks::default() };
        if self.acquire(at, row, &wanted, is_write)? {
            self.sessions[at].step = Step::Found { row, updates, mark: self.sessions[at].mark };
        }
        Ok(())
    }

    fn act_on_found(&mut self, at: usize, row: usize, updates: bool, mark: u64) -> Result<(), String> {
        let version = self.versions[row];
        if updates && self.lock_row(at, row, Update, version)? {
            return Ok(());
        }

        let (next, bug) = if updates {
            (Step::LockRow { row, mode: Update, version }, RowLockBug::KeyHeldWhileWaiting)
        } else {
            (Step::Idle, RowLockBug::SkippedKeyKept)
        };
        if !self.has(bug) {
            self.release(at, mark, Some(LockHashes::from_iter([key_of(row) as u64])));
        }
        self.sessions[at].step = next;
        Ok(())
    }

    /// Returns whether the locks were granted. `is_awaited` tells the modes for which PostgreSQL would wait.
    fn acquire(
        &mut self,
        at: usize,
        row: usize,
        wanted: &RequestedLocks,
        is_awaited: impl Fn(RowLockMode) -> bool,
    ) -> Result<bool, String> {
        let Err(holders) = self.table.acquire(CHUNK, self.sessions[at].id, wanted, self.now) else { return Ok(true) };
        self.counts.waits += 1;

        for holder in self.sessions.iter().filter(|session| holders.contains(&session.id) && session.is_exact) {
            // A search ends without any wait, so it is in no deadlock.
            let is_searching = matches!(holder.step, Step::Found { row: found, .. } if found == row);
            if !is_searching && !holder.held.iter().any(|(of, held)| *of == row && is_awaited(*held)) {
                return Err(format!("a request for row {row} waits needlessly for the holder of {:?}", holder.held));
            }
        }
        Ok(false)
    }

    fn sent_mark(&self, at: usize) -> u64 {
        if self.is_upgraded() { self.sessions[at].mark } else { 0 }
    }

    fn release(&mut self, at: usize, since: u64, only: Option<LockHashes>) {
        if !self.is_upgraded() {
            return;
        }

        let session = &mut self.sessions[at];
        let release = Release { transaction: session.id, marks: since..=session.mark, only };
        session.mark += 1;
        if self.random.random_bool(0.3) {
            session.is_exact = false;
            self.delayed.push(release);
        } else {
            self.deliver(release);
        }
    }

    fn deliver_delayed(&mut self) {
        if let Some(release) = self.delayed.pop() {
            self.counts.late_releases += 1;
            self.deliver(release);
        }
    }

    fn deliver(&mut self, Release { transaction, mut marks, only }: Release) {
        if self.has(RowLockBug::LateReleaseApplied) {
            marks = *marks.start()..=u64::MAX;
        }
        self.table.release_marked(CHUNK, transaction, marks, only.as_ref());
    }
}

fn key_of(row: usize) -> u128 {
    (row as u128 + 1) * 0x9e37_79b9_7f4a_7c15
}

fn is_write(mode: RowLockMode) -> bool {
    matches!(mode, Update | Delete)
}

/// The table "Conflicting Row-Level Locks" of PostgreSQL's manual.
fn conflict(one: RowLockMode, other: RowLockMode) -> bool {
    let strength = |mode| match mode {
        ForKeyShare => 0,
        ForShare => 1,
        ForNoKeyUpdate | Update => 2,
        ForUpdate | Delete => 3,
    };
    strength(one) + strength(other) >= 3
}
