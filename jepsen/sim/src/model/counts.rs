//! The model: how often each row was added and removed, by commit timestamp. Reads are judged later, when the outcomes
//! of all transactions are known.

use std::collections::BTreeMap;

use meridian_proto::Ts;

use super::table::{Definition, Row};

/// The rows that one statement removed and added.
#[derive(Clone, Debug, Default)]
pub struct Change {
    pub removed: Vec<Row>,
    pub added: Vec<Row>,
}

/// The answer to one read.
pub struct Read {
    pub snapshot: Ts,
    pub definition: Definition,
    /// The earlier statements of the reader's own transaction.
    pub own: Vec<Change>,
    pub found: Found,
}

pub enum Found {
    Rows(Vec<Row>),
    Count(u64),
}

#[derive(Default)]
pub struct Model {
    commits: Vec<(Ts, Change)>,
    reads: Vec<Read>,
}

impl Model {
    pub fn commit(&mut self, commit: Ts, changes: Vec<Change>) {
        self.commits.extend(changes.into_iter().map(|change| (commit, change)));
    }

    pub fn note(&mut self, read: Read) {
        self.reads.push(read);
    }

    /// Judges the reads since the last call. No transaction may be in doubt.
    pub fn check(&mut self) -> Result<(), String> {
        std::mem::take(&mut self.reads).iter().try_for_each(|read| self.check_read(read))
    }

    fn check_read(&self, read: &Read) -> Result<(), String> {
        let seen = self.commits.iter().filter(|(commit, _)| *commit <= read.snapshot).map(|(_, change)| change);
        let mut missing: BTreeMap<Row, i64> = BTreeMap::new();
        let mut count = |rows: &[Row], by: i64| {
            rows.iter().for_each(|row| *missing.entry(row.under(read.definition)).or_default() += by);
        };
        for change in seen.chain(&read.own) {
            count(&change.added, 1);
            count(&change.removed, -1);
        }
        match &read.found {
            Found::Rows(rows) => count(rows, -1),
            Found::Count(found) => {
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
