//! The model: how often each row was added and removed, by commit timestamp. Reads are judged later, when the outcomes
//! of all transactions are known.

use std::collections::BTreeMap;

use meridian_proto::{ChunkId, TransactionId, Ts};

use super::table::{CountedRow, ModelFilter, ModelSchema};

/// The rows that one statement removed and added.
#[derive(Clone, Debug)]
pub struct ModelChange {
    pub chunk: ChunkId,
    pub removed: Vec<CountedRow>,
    pub added: Vec<CountedRow>,
}

/// The answer to one read.
pub struct ObservedRead {
    pub chunk: ChunkId,
    pub snapshot: Ts,
    pub definition: ModelSchema,
    /// The earlier statements of the reader's own transaction.
    pub own: Vec<ModelChange>,
    /// The rows that were asked for.
    pub wanted: ModelFilter,
    pub found: ObservedResult,
}

pub enum ObservedResult {
    Rows(Vec<CountedRow>),
    Count(u64),
}

#[derive(Default)]
pub struct CountingModel {
    /// Changes that a restore has brought have no transaction, since the new cluster uses the same ids again.
    commits: Vec<(Ts, Option<TransactionId>, ModelChange)>,
    /// Each read, with the transaction whose commit it leaves out.
    reads: Vec<(ObservedRead, Option<TransactionId>)>,
}

impl CountingModel {
    pub fn commit(&mut self, writer: TransactionId, commit: Ts, changes: Vec<ModelChange>) {
        self.commits.extend(changes.into_iter().map(|change| (commit, Some(writer), change)));
    }

    /// The model of a cluster that is restored at `cut`, where the chunks have other ids.
    pub fn restored(&self, cut: Ts, new_id: impl Fn(ChunkId) -> ChunkId) -> Self {
        let seen = self.commits.iter().filter(|(commit, ..)| *commit <= cut);
        let moved = seen
            .map(|(commit, _, change)| (*commit, None, ModelChange { chunk: new_id(change.chunk), ..change.clone() }));
        Self { commits: moved.collect(), reads: Vec::new() }
    }

    pub fn note(&mut self, read: ObservedRead) {
        self.reads.push((read, None));
    }

    /// Notes a read whose snapshot the reader's commit need not exceed. Its own changes would otherwise count twice.
    pub fn note_unfenced(&mut self, read: ObservedRead, reader: Option<TransactionId>) {
        self.reads.push((read, reader));
    }

    /// Judges the reads since the last call. No transaction may be in doubt.
    pub fn check(&mut self) -> Result<(), String> {
        std::mem::take(&mut self.reads).iter().try_for_each(|(read, reader)| {
            self.check_read(read, *reader).map_err(|what| format!("chunk {}: {what}", read.chunk))
        })
    }

    fn check_read(&self, read: &ObservedRead, reader: Option<TransactionId>) -> Result<(), String> {
        let others = self.commits.iter().filter(|(_, writer, _)| reader.is_none() || *writer != reader);
        let seen = others.filter(|(commit, ..)| *commit <= read.snapshot).map(|(.., change)| change);
        let mut missing: BTreeMap<CountedRow, i64> = BTreeMap::new();
        let mut count = |rows: &[CountedRow], by: i64| {
            let rows =
                rows.iter().map(|row| row.under(read.definition)).filter(|row| read.wanted.takes(row, read.definition));
            rows.for_each(|row| *missing.entry(row).or_default() += by);
        };
        for change in seen.chain(&read.own).filter(|change| change.chunk == read.chunk) {
            count(&change.added, 1);
            count(&change.removed, -1);
        }
        match &read.found {
            ObservedResult::Rows(rows) => count(rows, -1),
            ObservedResult::Count(found) => {
                let expected: i64 = missing.values().sum();
                let wrong = || format!("snapshot {} counts {found} rows instead of {expected}", read.snapshot);
                return if *found as i64 == expected { Ok(()) } else { Err(wrong()) };
            }
        }
        match missing.into_iter().find(|(_, count)| *count != 0) {
            Some((row, count)) if count > 0 => Err(format!("snapshot {} has lost {count} of {row:?}", read.snapshot)),
            Some((row, count)) => Err(format!("snapshot {} has {} too many of {row:?}", read.snapshot, -count)),
            None => Ok(()),
        }
    }
}
