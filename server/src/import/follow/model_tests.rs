//! Runs the follower's core from seeds against a model of a source and a target. Commits become visible late and out of
//! order, copies overlap the stream, the follower is killed, and its slot is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::positions::{SourceSnapshot, SourceXid};
use super::ranges::{
    COPY_INTERVAL, CopyOrder, FollowedRanges, PlantedBug, RangeChange, RangeKey, RangeRecord, StreamedChange,
    TableIndex,
};
use super::writes::{UNCHANGED_CELL, fill_unchanged, key_of};

const SEEDS: u64 = 1500;
const STEPS: usize = 250;
/// Few times and values, so that changes meet and rows return to earlier values.
const TIMES: u64 = 6;
const CHUNK_TIMES: i64 = 2;
const TABLE: TableIndex = TableIndex(0);

#[derive(Clone, Copy, PartialEq)]
enum Identity {
    Key,
    Full,
    Nothing,
}

/// A row has the cells time, value and large value. With [`Identity::Key`], the time is its key.
#[derive(Default)]
struct Transaction {
    xid: SourceXid,
    removed: Vec<String>,
    added: Vec<String>,
    /// The changes in the stream: the first and last time that each may concern, and whether it is compression.
    streamed: Vec<(i64, i64, bool, RangeChange)>,
}

#[derive(Clone, Default)]
struct Target {
    rows: Vec<String>,
    records: BTreeMap<RangeKey, RangeRecord>,
    /// The number of transactions that the follower has passed.
    position: usize,
}

struct RunningCopy {
    order: CopyOrder,
    read: Option<(SourceSnapshot, Vec<String>)>,
    is_committed: bool,
    spool: Vec<StreamedChange>,
}

struct World {
    random: u64,
    identity: Identity,
    bug: Option<PlantedBug>,
    now: Duration,
    /// The source's commits, in the order of its WAL.
    log: Vec<Transaction>,
    running: Vec<SourceXid>,
    /// The committed transactions that are not visible yet, with the times whose rows they still lock.
    hidden: Vec<(SourceXid, BTreeSet<i64>)>,
    next_xid: u64,
    target: Target,
    /// The rows that the follower's open transaction has removed and added.
    sent: Vec<(Vec<String>, Vec<String>)>,
    core: FollowedRanges,
    position: usize,
    copies: Vec<RunningCopy>,
}

type Verdict = Result<(), String>;

#[test]
fn the_target_equals_the_source_under_every_seed() {
    for seed in 0..SEEDS {
        assert_eq!(run(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn every_planted_bug_is_caught() {
    for bug in [
        PlantedBug::AppliesWhileWaiting,
        PlantedBug::AppliesSeenChanges,
        PlantedBug::AppliesCompression,
        PlantedBug::DropsCompleteChanges,
        PlantedBug::IgnoresIncompleteChanges,
        PlantedBug::CommitsUnseenTransactions,
        PlantedBug::SpoolsNothing,
        PlantedBug::KeepsFingerprint,
        PlantedBug::KeepsOutdatedCopy,
    ] {
        assert!((0..SEEDS).any(|seed| run(seed, Some(bug)).is_err()), "{bug:?} goes unnoticed");
    }
}

#[test]
fn a_range_is_copied_again_at_most_once_a_minute_until_the_finish() {
    let mut core = FollowedRanges::default();
    core.set_table(TABLE, Vec::new());
    let mut copy_at = |now: Duration, is_paced: bool| {
        let Some(order) = core.pick_copies(1, now, is_paced).pop() else { return false };
        core.finish_copy(order.range, SourceSnapshot::default(), String::new(), now);
        core.require_copy(order.range);
        true
    };

    assert!(copy_at(Duration::ZERO, true) && copy_at(Duration::ZERO, true));
    assert!(!copy_at(COPY_INTERVAL / 2, true));
    assert!(copy_at(COPY_INTERVAL, true));
    assert!(copy_at(COPY_INTERVAL, false));
}

fn run(seed: u64, bug: Option<PlantedBug>) -> Verdict {
    let mut world = World::new(seed, bug);
    for _ in 0..STEPS {
        world.step()?;
    }

    world.hidden.clear();
    world.commit()?;
    while world.position < world.log.len() || world.core.waiting_count() > 0 {
        world.now += COPY_INTERVAL;
        world.read_transaction();
        world.advance_copy();
        world.commit()?;
    }
    world.compare(world.log.len())
}

impl World {
    fn new(seed: u64, bug: Option<PlantedBug>) -> Self {
        let mut world = Self {
            random: seed,
            identity: [Identity::Key, Identity::Full, Identity::Nothing][seed as usize % 3],
            bug,
            now: Duration::ZERO,
            log: Vec::new(),
            running: Vec::new(),
            hidden: Vec::new(),
            next_xid: 1,
            target: Target::default(),
            sent: Vec::new(),
            core: FollowedRanges::default(),
            position: 0,
            copies: Vec::new(),
        };
        world.restart();
        world
    }

    /// SplitMix64.
    fn below(&mut self, limit: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.random ^ self.random >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ mixed >> 31) % limit
    }

    fn step(&mut self) -> Verdict {
        self.now += COPY_INTERVAL / 4;
        match self.below(100) {
            0..20 => self.write_source(),
            20..34 if !self.hidden.is_empty() => {
                let shown = self.below(self.hidden.len() as u64);
                self.hidden.remove(shown as usize);
            }
            20..55 => self.read_transaction(),
            55..76 => self.advance_copy(),
            76..80 => return self.send(),
            80..96 => return self.commit(),
            96 => self.restart(),
            97 => self.lose_slot(),
            _ => return self.rewrite_source(),
        }
        Ok(())
    }

    fn write_source(&mut self) {
        while self.running.len() < 3 {
            self.running.push(SourceXid(self.next_xid));
            self.next_xid += 1;
        }
        let ending = self.below(3) as usize;
        let mut transaction = Transaction { xid: self.running.remove(ending), ..Transaction::default() };
        let mut rows = self.source_rows(|_, _| true);
        let mut locked = BTreeSet::new();

        for _ in 0..=self.below(3) {
            let time = self.below(TIMES) as i64;
            let chunk = time - time % CHUNK_TIMES;
            let chunk_times = chunk..chunk + CHUNK_TIMES;
            let concerns_chunk = self.below(8) == 0;
            let times = if concerns_chunk { chunk_times } else { time..time + 1 };
            if self.hidden.iter().any(|(_, held)| times.clone().any(|time| held.contains(&time))) {
                continue;
            }
            locked.extend(times);
            if concerns_chunk {
                self.change_chunk(chunk, &mut rows, &mut transaction);
            } else {
                self.change_row(time, &mut rows, &mut transaction);
            }
        }
        self.hidden.push((transaction.xid, locked));
        self.log.push(transaction);
    }

    fn change_row(&mut self, time: i64, rows: &mut Vec<String>, transaction: &mut Transaction) {
        let value = self.below(2);
        let mut line = format!("{time}\t{value}\t{}", self.below(2));
        let found = rows.iter().position(|row| time_of(row) == time);
        let adds_twin = self.identity != Identity::Key && self.below(2) == 0;
        let Some(old) = found.filter(|_| !adds_twin).map(|position| rows.remove(position)) else {
            transaction.streamed.push((time, time, false, RangeChange::Insert(line.clone())));
            transaction.added.push(line.clone());
            return rows.push(line);
        };

        let key = key_of(&old, &self.key_cells());
        let mut change = RangeChange::Delete(key.clone());
        if self.below(3) > 0 {
            if self.identity == Identity::Key && self.below(2) == 0 {
                line = format!("{time}\t{value}\t{UNCHANGED_CELL}");
            }
            let new = fill_unchanged(&line, old.split('\t'));
            transaction.added.push(new.clone());
            rows.push(new);
            change = RangeChange::Update { key, line };
        }
        transaction.removed.push(old);

        let chunk = time - time % CHUNK_TIMES;
        transaction.streamed.push(match self.identity {
            Identity::Nothing => (chunk, chunk + CHUNK_TIMES - 1, false, RangeChange::Incomplete),
            _ => (time, time, false, change),
        });
    }

    /// Decompresses a chunk, with or without messages, or drops it.
    fn change_chunk(&mut self, chunk: i64, rows: &mut Vec<String>, transaction: &mut Transaction) {
        let last = chunk + CHUNK_TIMES - 1;
        let is_within = |row: &String| (chunk..=last).contains(&time_of(row));
        let kind = self.below(4);
        if kind == 0 {
            transaction.removed.extend(rows.iter().filter(|row| is_within(row)).cloned());
            rows.retain(|row| !is_within(row));
            return transaction.streamed.push((chunk, last, false, RangeChange::Incomplete));
        }

        let has_messages = kind > 1;
        for row in rows.iter().filter(|row| is_within(row)) {
            transaction.streamed.push((time_of(row), time_of(row), has_messages, RangeChange::Insert(row.clone())));
        }
        if kind < 3 {
            transaction.streamed.push((chunk, last, has_messages, RangeChange::Incomplete));
        }
    }

    /// Changes every row without a word in the stream. The follower learns of it from the source's definitions.
    fn rewrite_source(&mut self) -> Verdict {
        if !self.hidden.is_empty() {
            return Ok(());
        }
        let removed = self.source_rows(|_, _| true);
        let added = removed.iter().map(|row| format!("{}\t0\t0", time_of(row))).collect();
        self.log.push(Transaction { xid: SourceXid(self.next_xid), removed, added, streamed: Vec::new() });
        self.next_xid += 1;

        for range in self.core.ranges_within(TABLE, i64::MIN, i64::MAX) {
            self.core.require_copy(range);
        }
        self.commit()
    }

    fn read_transaction(&mut self) {
        let Some(transaction) = self.log.get(self.position) else { return };
        for (first, last, is_compression, change) in transaction.streamed.clone() {
            for range in self.core.ranges_within(TABLE, first, last) {
                let streamed = StreamedChange { xid: transaction.xid, is_compression, change: change.clone() };
                if let Some(spooled) = self.core.take(range, streamed) {
                    self.copies.iter_mut().find(|copy| copy.order.range == range).unwrap().spool.push(spooled);
                }
            }
        }
        self.core.note_commit(transaction.xid);
        self.position += 1;
    }

    fn send(&mut self) -> Verdict {
        for (range, mut writes) in self.core.take_writes() {
            if self.core.record(range).snapshot.is_none() {
                return Err(format!("{range:?} is written while it waits"));
            }
            let rows = self.rows_in_transaction();
            let key_cells = self.key_cells();
            let mut added = Vec::new();
            for row in writes.new_rows() {
                let origin = rows.iter().find(|old| Some(key_of(old, &key_cells)) == row.origin);
                added.push(origin.map_or(row.line.clone(), |old| fill_unchanged(&row.line, old.split('\t'))));
            }

            let removed: Vec<String> =
                rows.into_iter().filter(|row| writes.deleted.contains(&key_of(row, &key_cells))).collect();
            if removed.len() < writes.deleted.len() {
                return Err(format!("a deletion in {range:?} finds no row"));
            }
            // Equal rows can only be deleted together.
            if removed.len() > writes.deleted.len() {
                self.core.require_copy(range);
            }
            self.sent.push((removed, added));
        }
        Ok(())
    }

    fn commit(&mut self) -> Verdict {
        if !self.core.is_all_visible(&self.snapshot()) {
            return Ok(());
        }
        self.send()?;
        if self.below(8) == 0 {
            let border = self.below(TIMES) as i64;
            self.core.split(TABLE, border);
        }
        let orders = self.core.pick_copies(2 - self.copies.len(), self.now, true);

        self.target.rows = self.rows_in_transaction();
        self.sent.clear();
        self.target.records.extend(self.core.take_records());
        self.target.position = self.position;
        let start = |order| RunningCopy { order, read: None, is_committed: false, spool: Vec::new() };
        self.copies.extend(orders.into_iter().map(start));

        let is_level = |record: &RangeRecord| {
            let unread = &self.log[self.position..];
            record.snapshot.as_ref().is_some_and(|snapshot| unread.iter().all(|later| !snapshot.sees(later.xid)))
        };
        if self.target.records.values().all(is_level) { self.compare(self.position) } else { Ok(()) }
    }

    fn advance_copy(&mut self) {
        if self.copies.is_empty() {
            return;
        }
        let chosen = self.below(self.copies.len() as u64) as usize;
        let mut copy = self.copies.remove(chosen);
        let CopyOrder { range, end, .. } = copy.order;
        let is_within = |row: &String| (range.start..end.unwrap_or(i64::MAX)).contains(&time_of(row));

        match copy.read.clone() {
            None => {
                let snapshot = self.snapshot();
                let mut rows = self.source_rows(|_, transaction| snapshot.sees(transaction.xid));
                rows.retain(is_within);
                copy.read = Some((snapshot, rows));
            }
            Some(_) if !copy.is_committed && self.below(8) == 0 => return self.core.fail_copy(range, self.now),
            Some((_, rows)) if !copy.is_committed => {
                if copy.order.fingerprint != Some(rows.join("\n")) {
                    self.target.rows.retain(|row| !is_within(row));
                    self.target.rows.extend(rows);
                }
                copy.is_committed = true;
            }
            Some((snapshot, rows)) => {
                self.core.finish_copy(range, snapshot, rows.join("\n"), self.now);
                return copy.spool.into_iter().for_each(|spooled| assert_eq!(self.core.take(range, spooled), None));
            }
        }
        self.copies.push(copy);
    }

    fn restart(&mut self) {
        self.core = FollowedRanges::default();
        self.core.planted_bug = self.bug;
        for (range, record) in &self.target.records {
            self.core.restore(*range, record.clone());
        }
        self.core.set_table(TABLE, self.key_cells());
        self.position = self.target.position;
        self.sent.clear();
        self.copies.clear();
    }

    /// A new slot begins at the end of the WAL, and the follower waits until the commits before it are visible.
    fn lose_slot(&mut self) {
        self.restart();
        self.hidden.clear();
        self.core.forget_snapshots();
        self.position = self.log.len();
        self.target.position = self.position;
        self.target.records.extend(self.core.take_records());
    }

    fn compare(&self, position: usize) -> Verdict {
        let expected = self.source_rows(|place, _| place < position);
        let mut found = self.target.rows.clone();
        found.sort();
        if found == expected { Ok(()) } else { Err(format!("the target has {found:?}, and not {expected:?}")) }
    }

    fn snapshot(&self) -> SourceSnapshot {
        let running = self.running.iter().chain(self.hidden.iter().map(|(xid, _)| xid));
        SourceSnapshot { next: SourceXid(self.next_xid), running: running.copied().collect() }
    }

    fn source_rows(&self, is_included: impl Fn(usize, &Transaction) -> bool) -> Vec<String> {
        let mut rows = Vec::new();
        for (_, transaction) in self.log.iter().enumerate().filter(|(place, each)| is_included(*place, each)) {
            rows.extend(transaction.added.iter().cloned());
            remove_each(&mut rows, &transaction.removed);
        }
        rows.sort();
        rows
    }

    fn rows_in_transaction(&self) -> Vec<String> {
        let mut rows = self.target.rows.clone();
        for (removed, added) in &self.sent {
            remove_each(&mut rows, removed);
            rows.extend(added.iter().cloned());
        }
        rows
    }

    fn key_cells(&self) -> Vec<usize> {
        if self.identity == Identity::Key { vec![0] } else { vec![0, 1, 2] }
    }
}

fn remove_each(rows: &mut Vec<String>, removed: &[String]) {
    for old in removed {
        let position = rows.iter().position(|row| row == old).expect("the row exists");
        rows.swap_remove(position);
    }
}

fn time_of(row: &str) -> i64 {
    i64::from(row.as_bytes()[0] - b'0')
}
