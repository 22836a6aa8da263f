//! Statements in READ COMMITTED change a few rows at once, and follow those that others have changed (R20, R60). The
//! lock table, the locks of each mode and the search for successors are the product's code. The gateway's steps are a
//! model, judged by the rows' addresses: each row that a statement has found is changed once, and no other is lost.

mod chunk;

use std::time::Instant;

use meridian_cluster::row_locks::key_share_lock;
use meridian_cluster::{RowLockMode, RowLocks};
use meridian_engine::locks::{LockTable, RequestedLocks};
use meridian_proto::{ChunkId, ProducerId, Sequence, TransactionId, Ts};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use self::chunk::{Address, Change, Chunk, Row};

const STEPS: usize = 400;
const SESSIONS: usize = 3;
const IDS: u8 = 3;
const VALUES: u8 = 4;
const ROWS_MAX: usize = 5;
const CHUNK: ChunkId = ChunkId(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowingBug {
    /// New versions count as unchanged once they are locked.
    NewVersionsNotChecked,
    /// The tombstone of the new versions carries the statement's first snapshot.
    TombstoneAtFirstSnapshot,
    /// A row whose key has changed counts as deleted.
    MoveTakenForDelete,
    /// A row whose change the primary has forgotten counts as deleted.
    GapTakenForDelete,
    /// A change of some equal rows counts for all of them.
    AmbiguityIgnored,
    /// A tombstone moves to a later snapshot without a count of the equal rows there.
    EqualRowsNotCounted,
    /// A new version does not inherit the lock of FOR KEY SHARE.
    ShareNotPassedOn,
    /// FOR KEY SHARE does not lock the versions of open transactions.
    UncommittedNotShared,
}

/// The events of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct FollowingCounts {
    /// Statements that have committed a change of a followed row.
    pub followed: u64,
    pub changed_again: u64,
    pub repeats: u64,
    pub key_shares: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Increment,
    /// An UPDATE of the id, which is the key if there is one.
    Move,
    Delete,
    KeyShare,
}

#[derive(Clone)]
enum Step {
    /// Reads at a new snapshot, with the locks of any earlier attempt.
    Read,
    LockFound,
    FindNewest,
    /// Locks these versions, which were the newest at this snapshot.
    LockNewest(Vec<Row>, Ts),
    /// Writes the changes of these rows, under a tombstone of this snapshot.
    Write(Vec<Row>, Ts),
    Commit(Vec<Change>, Ts),
    /// Locks these versions FOR KEY SHARE, and then searches for further ones.
    Share(Vec<Row>),
    /// Holds the found rows FOR KEY SHARE.
    Hold,
}

/// A statement that is its own transaction.
struct Statement {
    id: TransactionId,
    action: Action,
    /// The id that the statement's condition asks for; `None` without a condition.
    only: Option<u8>,
    step: Step,
    snapshot: Ts,
    found: Vec<(Row, Address)>,
    /// The found rows that had changed when they were to be locked.
    changed: Vec<Row>,
}

struct World {
    random: ChaCha8Rng,
    bug: Option<FollowingBug>,
    has_key: bool,
    chunk: Chunk,
    table: LockTable,
    statements: Vec<Statement>,
    /// The table only notes this time.
    now: Instant,
    counts: FollowingCounts,
}

/// Returns the events of a seed, or its first broken promise.
pub fn run(seed: u64, bug: Option<FollowingBug>) -> Result<FollowingCounts, String> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut world = World {
        has_key: random.random_bool(0.3),
        random,
        bug,
        chunk: Chunk::default(),
        table: LockTable::default(),
        statements: Vec::new(),
        now: Instant::now(),
        counts: FollowingCounts::default(),
    };
    world.statements = (0..SESSIONS).map(|_| world.begin()).collect();

    for _ in 0..STEPS {
        world.step()?;
    }
    Ok(world.counts)
}

impl World {
    fn step(&mut self) -> Result<(), String> {
        let at = self.random.random_range(0..SESSIONS);
        match self.random.random_range(0..40) {
            0..4 => self.insert(),
            4 => self.chunk.forget_last_write(),
            // This also ends deadlocks and holders.
            5 | 6 => self.end(at),
            _ => self.advance(at)?,
        }
        Ok(())
    }

    fn has(&self, bug: FollowingBug) -> bool {
        self.bug == Some(bug)
    }

    fn begin(&mut self) -> Statement {
        let last = if self.has_key { Action::Move } else { Action::KeyShare };
        let actions = [Action::Increment, Action::Increment, Action::Increment, Action::Delete, last];
        let action = *actions.choose(&mut self.random).expect("there are actions");
        let has_condition = action != Action::Increment || self.random.random();
        Statement {
            id: TransactionId { producer: ProducerId(1), sequence: Sequence(self.random.random()) },
            action,
            only: has_condition.then(|| self.random.random_range(0..IDS)),
            step: Step::Read,
            snapshot: Ts(0),
            found: Vec::new(),
            changed: Vec::new(),
        }
    }

    fn end(&mut self, at: usize) {
        self.table.release(self.statements[at].id);
        self.statements[at] = self.begin();
    }

    fn insert(&mut self) {
        let row = Row { id: self.random.random_range(0..IDS), value: self.random.random_range(0..VALUES) };
        let rows = self.chunk.read();
        let is_taken = self.has_key && rows.iter().any(|(stored, _)| stored.id == row.id);
        if rows.len() < ROWS_MAX && !is_taken {
            self.chunk.insert(row);
        }
    }

    fn advance(&mut self, at: usize) -> Result<(), String> {
        let next = match self.statements[at].step.clone() {
            Step::Read => self.read(at),
            Step::LockFound => self.lock_found(at),
            Step::FindNewest => self.find_newest(at),
            Step::LockNewest(newest, seen_at) => self.lock_newest(at, newest, seen_at),
            Step::Write(rows, snapshot) => self.write(at, &rows, snapshot),
            Step::Commit(changes, snapshot) => return self.commit(at, changes, snapshot),
            Step::Share(versions) => self.share(at, versions),
            Step::Hold => Step::Hold,
        };
        self.statements[at].step = next;
        Ok(())
    }

    fn read(&mut self, at: usize) -> Step {
        let statement = &mut self.statements[at];
        statement.snapshot = self.chunk.now;
        statement.found = self.chunk.read().into_iter().filter(|(row, _)| statement.matches(*row)).collect();
        statement.changed.clear();
        if statement.action == Action::KeyShare { Step::Share(statement.found_rows()) } else { Step::LockFound }
    }

    fn repeat(&mut self) -> Step {
        self.counts.repeats += 1;
        Step::Read
    }

    fn lock_found(&mut self, at: usize) -> Step {
        let found = self.statements[at].found_rows();
        let snapshot = self.statements[at].snapshot;
        let Some(changed) = self.lock_unchanged(at, &found, snapshot) else { return Step::LockFound };
        if changed.is_empty() {
            return Step::Write(found, snapshot);
        }

        self.statements[at].changed = changed;
        Step::FindNewest
    }

    /// Returns the changed rows, which stay unlocked; `None` if the request must wait.
    fn lock_unchanged(&mut self, at: usize, rows: &[Row], snapshot: Ts) -> Option<Vec<Row>> {
        let Statement { id, action, .. } = self.statements[at];
        let mode = if action == Action::Increment { RowLockMode::Update } else { RowLockMode::Delete };
        let mut keys = Vec::new();
        if self.has_key {
            keys.push(rows.iter().map(|row| Some(row.key_hash())).collect());
        }

        let RowLocks { hashes, per_row } = mode.locks(&hashes_of(rows), &keys);
        let wanted = RequestedLocks { exclusive: hashes, per_row, ..RequestedLocks::default() };
        self.table.acquire(CHUNK, id, &wanted, self.now).ok()?;

        let changed: Vec<Row> = rows.iter().copied().filter(|row| self.chunk.is_changed(*row, snapshot)).collect();
        self.table.release_added(CHUNK, id, 0, &wanted.of_changed_rows(&hashes_of(rows), &hashes_of(&changed)));
        Some(changed)
    }

    fn find_newest(&mut self, at: usize) -> Step {
        let Statement { changed, snapshot, .. } = &self.statements[at];
        if self.has_key {
            let rows = self.chunk.read().into_iter().map(|(row, _)| row);
            let newest = rows.filter(|row| changed.iter().any(|old| old.id == row.id));
            return Step::LockNewest(newest.collect(), self.chunk.now);
        }

        let successors = self.chunk.find_successors(changed, *snapshot);
        let has_gaps = successors.has_gaps && !self.has(FollowingBug::GapTakenForDelete);
        let is_ambiguous = successors.is_ambiguous && !self.has(FollowingBug::AmbiguityIgnored);
        if has_gaps || is_ambiguous {
            return self.repeat();
        }
        Step::LockNewest(successors.newest.into_iter().map(|successor| successor.row).collect(), self.chunk.now)
    }

    fn lock_newest(&mut self, at: usize, newest: Vec<Row>, seen_at: Ts) -> Step {
        let Some(changed_again) = self.lock_unchanged(at, &newest, seen_at) else {
            return Step::LockNewest(newest, seen_at);
        };
        if !changed_again.is_empty() && !self.has(FollowingBug::NewVersionsNotChecked) {
            self.counts.changed_again += 1;
            return Step::FindNewest;
        }

        let statement = &self.statements[at];
        let mut rows = statement.found_rows();
        rows.retain(|row| !statement.changed.contains(row));
        rows.extend(newest.into_iter().filter(|row| statement.matches(*row)));

        if !self.may_follow(statement, &rows) {
            return self.repeat();
        }
        if self.has(FollowingBug::TombstoneAtFirstSnapshot) {
            return Step::Write(rows, statement.snapshot);
        }
        Step::Write(rows, self.chunk.now)
    }

    /// Whether a tombstone of the latest state may take the place of the first snapshot's.
    fn may_follow(&self, statement: &Statement, picked: &[Row]) -> bool {
        if self.has_key {
            let has_moved = statement.changed.iter().any(|row| self.chunk.has_moved(*row, statement.snapshot));
            return !has_moved || self.has(FollowingBug::MoveTakenForDelete);
        }

        let mut equal: Vec<Row> = self.chunk.read().into_iter().map(|(row, _)| row).collect();
        equal.retain(|row| picked.contains(row));
        let mut picked = picked.to_vec();
        picked.sort_unstable();
        equal == picked || self.has(FollowingBug::EqualRowsNotCounted)
    }

    fn write(&mut self, at: usize, rows: &[Row], snapshot: Ts) -> Step {
        let action = self.statements[at].action;
        let changes: Vec<Change> = rows.iter().map(|row| (*row, self.compute(action, *row))).collect();

        if !self.has(FollowingBug::ShareNotPassedOn) {
            let locks = |(old, new): &Change| Some((key_share_lock(old.hash()), key_share_lock((*new)?.hash())));
            self.table.pass_on_shares(CHUNK, &changes.iter().filter_map(locks).collect::<Vec<_>>());
        }
        Step::Commit(changes, snapshot)
    }

    fn compute(&mut self, action: Action, row: Row) -> Option<Row> {
        match action {
            Action::Increment => Some(Row { value: (row.value + 1) % VALUES, ..row }),
            Action::Move => Some(Row { id: self.random.random_range(0..IDS), ..row }),
            Action::Delete => None,
            Action::KeyShare => unreachable!("FOR KEY SHARE writes nothing"),
        }
    }

    fn commit(&mut self, at: usize, changes: Vec<Change>, snapshot: Ts) -> Result<(), String> {
        let statement = &self.statements[at];
        let before = self.chunk.read();
        let takes_key = |(old, new): &Change| {
            new.is_some_and(|new| new.id != old.id && before.iter().any(|(row, _)| row.id == new.id))
        };
        if changes.iter().any(takes_key) {
            self.end(at);
            return Ok(());
        }

        let changed = self.chunk.commit(statement.id, snapshot, changes)?;
        for (row, address) in before.into_iter().filter(|(_, address)| statement.has_found(*address)) {
            if statement.matches(row) && !changed.contains(&address) {
                return Err(format!("a statement skips {row:?}"));
            }
        }

        let mut holders = self.statements.iter().filter(|other| matches!(other.step, Step::Hold));
        if statement.action == Action::Delete && holders.any(|holder| changed.iter().any(|row| holder.has_found(*row)))
        {
            return Err("a row is deleted beside FOR KEY SHARE".to_owned());
        }

        self.counts.followed += u64::from(!statement.changed.is_empty());
        self.end(at);
        Ok(())
    }

    fn share(&mut self, at: usize, versions: Vec<Row>) -> Step {
        let statement = &self.statements[at];
        let shared = RowLockMode::ForKeyShare.locks(&hashes_of(&versions), &[]).hashes;
        let wanted = RequestedLocks { shared, ..RequestedLocks::default() };
        if self.table.acquire(CHUNK, statement.id, &wanted, self.now).is_err() {
            return Step::Share(versions);
        }

        let mut versions = statement.found_rows();
        let successors = self.chunk.find_successors(&versions, statement.snapshot);
        if successors.has_gaps || !successors.deleted.is_empty() {
            return self.repeat();
        }
        versions.extend(successors.newest.into_iter().map(|successor| successor.row));
        if !self.has(FollowingBug::UncommittedNotShared) {
            versions.extend(self.find_uncommitted(&versions));
        }

        versions.retain(|row| !self.table.shares(CHUNK, statement.id, key_share_lock(row.hash())));
        if !versions.is_empty() {
            return Step::Share(versions);
        }
        self.counts.key_shares += 1;
        Step::Hold
    }

    /// The new versions that open transactions have written of these rows.
    fn find_uncommitted(&self, rows: &[Row]) -> Vec<Row> {
        let mut uncommitted = Vec::new();
        for statement in &self.statements {
            let Step::Commit(changes, _) = &statement.step else { continue };
            uncommitted.extend(changes.iter().filter(|(old, _)| rows.contains(old)).filter_map(|(_, new)| *new));
        }
        uncommitted
    }
}

impl Statement {
    fn matches(&self, row: Row) -> bool {
        self.only.is_none_or(|id| id == row.id)
    }

    fn found_rows(&self) -> Vec<Row> {
        self.found.iter().map(|(row, _)| *row).collect()
    }

    fn has_found(&self, address: Address) -> bool {
        self.found.iter().any(|(_, found)| *found == address)
    }
}

fn hashes_of(rows: &[Row]) -> Vec<u128> {
    rows.iter().map(|row| row.hash()).collect()
}
