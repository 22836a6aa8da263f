//! The checker. It knows what clients meant, what they were told and what they read. Each read must equal the
//! transactions that committed at or below its snapshot, which makes them atomic, durable and applied once. A broken
//! promise panics.

use std::collections::{BTreeMap, BTreeSet};

use meridian_engine::record::LogRecord;
use meridian_engine::replica::InvalidationLog;
use meridian_proto::replicas::LogPosition;
use meridian_proto::{ChunkId, Lsn, TransactionId, Ts};

use super::store::SimRow;

/// How often each kind of event happened in a run.
pub type EventCounts = BTreeMap<&'static str, u64>;

#[derive(Default)]
pub struct SimHistory {
    pub summary: EventCounts,
    /// Changes that clients asked for.
    pub changes: Vec<RequestedChange>,
    /// Reads of a whole chunk or of one key, with their snapshots and results.
    pub reads: Vec<(ChunkId, Ts, Option<u8>, Vec<SimRow>)>,
    /// Chunks whose rows were proven to keep the constraint, with the proof's snapshot.
    pub proofs: Vec<(ChunkId, Ts)>,
    /// Greatest commit timestamp that a client was told.
    pub told_upto: Ts,
    acknowledged: BTreeMap<ChunkId, BTreeMap<Lsn, LogRecord>>,
    outcomes: BTreeMap<TransactionId, Option<Ts>>,
}

pub struct RequestedChange {
    pub transaction: TransactionId,
    pub chunk: ChunkId,
    pub added: Option<SimRow>,
    pub deleted: Option<SimRow>,
}

/// Commit timestamps of a row's insertion and deletion.
type RowLifetimes = BTreeMap<SimRow, (Ts, Option<Ts>)>;

impl SimHistory {
    /// Notes a record that a replica applies. All replicas must apply the same one at an LSN.
    pub fn acknowledge(&mut self, record: &LogRecord) {
        let first =
            self.acknowledged.entry(record.chunk).or_default().entry(record.lsn).or_insert_with(|| record.clone());
        assert!(first.epoch == record.epoch && first.body == record.body, "replicas differ: {first:?}, {record:?}");
        if let Some((transaction, commit)) = record.body.outcome() {
            self.decide(transaction, commit);
        }
    }

    pub fn last_acknowledged(&self, chunk: ChunkId) -> Option<LogPosition> {
        self.acknowledged.get(&chunk)?.values().next_back().map(LogRecord::position)
    }

    pub fn decide(&mut self, transaction: TransactionId, commit: Option<Ts>) {
        let first = *self.outcomes.entry(transaction).or_insert(commit);
        assert!(first == commit, "transaction {transaction} has two outcomes: {first:?} and {commit:?}");
    }

    pub fn tell(&mut self, transaction: TransactionId, commit: Option<Ts>) {
        let logged = self.outcomes.get(&transaction);
        assert!(logged == Some(&commit), "the client of {transaction} was told {commit:?}, the log has {logged:?}");
        self.told_upto = self.told_upto.max(commit.unwrap_or_default());
    }

    /// Checks all reads and proofs. Every transaction must have ended.
    pub fn check(&mut self) {
        let mut lives = BTreeMap::new();
        for (chunk, snapshot, key, mut rows) in std::mem::take(&mut self.reads) {
            let all = lives.entry(chunk).or_insert_with(|| self.lives(chunk)).iter();
            let alive =
                all.filter(|(_, (from, until))| *from <= snapshot && until.is_none_or(|until| until > snapshot));
            let expected: Vec<SimRow> =
                alive.map(|(row, _)| *row).filter(|row| key.is_none_or(|key| row.key == key)).collect();
            rows.sort_unstable();
            let numbers = |rows: &[SimRow]| rows.iter().map(|row| row.number).collect::<Vec<_>>();
            assert!(
                rows == expected,
                "chunk {chunk} at {snapshot} showed {:?}, not {:?}",
                numbers(&rows),
                numbers(&expected)
            );
            let mut keys = BTreeSet::new();
            assert!(rows.iter().all(|row| row.key == 0 || keys.insert(row.key)), "chunk {chunk} has a key twice");
        }
        for (chunk, snapshot) in &self.proofs {
            let late = self.lives(*chunk).into_iter().find(|(row, (from, _))| row.is_violating && from > snapshot);
            assert!(late.is_none(), "{late:?} breaks a constraint that was proven at {snapshot}");
        }
    }

    /// Checks that a refresh at the snapshot before any change would find the change's time.
    pub fn check_invalidations(&self, chunk: ChunkId, list: &InvalidationLog) {
        for (row, (from, until)) in self.lives(chunk) {
            let mut ranges = list.since(Ts(until.unwrap_or(from).0 - 1));
            assert!(ranges.any(|(min, max)| (min..=max).contains(&row.number.into())), "{row:?} is not invalidated");
        }
    }

    fn lives(&self, chunk: ChunkId) -> RowLifetimes {
        let mut lives = RowLifetimes::new();
        for change in self.changes.iter().filter(|change| change.chunk == chunk) {
            let Some(commit) = self.outcomes.get(&change.transaction).copied().flatten() else { continue };
            lives.extend(change.added.map(|row| (row, (commit, None))));
            if let Some(row) = change.deleted {
                let (_, until) = lives.get_mut(&row).unwrap_or_else(|| panic!("{row:?} was read and never committed"));
                assert!(until.replace(commit).is_none(), "two transactions have changed {row:?}");
            }
        }
        lives
    }
}
