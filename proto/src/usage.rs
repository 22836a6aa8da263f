//! Sums of the usage counters of statements, databases and tables, over threads and nodes.

use std::collections::BTreeMap;

use crate::catalog::Table;
use crate::wire::{DatabaseUsage, StatementUsage, TableUsage};
use crate::{DatabaseId, TableId};

/// The counts of tables, by database and table.
#[derive(Debug, Default)]
pub struct TableCounts(BTreeMap<(u32, u32), TableUsage>);

impl TableCounts {
    pub fn of(&mut self, table: &Table) -> &mut TableUsage {
        self.entry(table.database.0, table.id.0)
    }

    pub fn add(&mut self, more: &TableUsage) {
        self.entry(more.database, more.table).add(more);
    }

    /// Keeps the counts of dropped tables and databases only as sums, so that no total ever falls.
    pub fn fold_dropped(&mut self, has_database: impl Fn(DatabaseId) -> bool, has_table: impl Fn(TableId) -> bool) {
        for counts in std::mem::take(&mut self.0).into_values() {
            let database = if has_database(DatabaseId(counts.database)) { counts.database } else { 0 };
            let table = if has_table(TableId(counts.table)) { counts.table } else { 0 };
            self.entry(database, table).add(&counts);
        }
    }

    pub fn all(&self) -> impl ExactSizeIterator<Item = &TableUsage> {
        self.0.values()
    }

    fn entry(&mut self, database: u32, table: u32) -> &mut TableUsage {
        self.0.entry((database, table)).or_insert(TableUsage { database, table, ..TableUsage::default() })
    }
}

impl TableUsage {
    pub fn add(&mut self, more: &Self) {
        self.inserted += more.inserted;
        self.updated += more.updated;
        self.deleted += more.deleted;
        self.rows_written += more.rows_written;
        self.rows_read += more.rows_read;
        self.scans += more.scans;
    }

    pub fn sum<'a>(all: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut sum = Self::default();
        all.into_iter().for_each(|more| sum.add(more));
        sum
    }
}

impl DatabaseUsage {
    pub fn add(&mut self, more: &Self) {
        self.commits += more.commits;
        self.rollbacks += more.rollbacks;
        self.rows_sent += more.rows_sent;
        self.deadlocks += more.deadlocks;
        self.sessions += more.sessions;
        self.active_us += more.active_us;
    }
}

impl StatementUsage {
    /// One entry for each role, database and statement.
    pub fn merged(all: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut merged: BTreeMap<_, Self> = BTreeMap::new();
        for more in all {
            let key = (more.role, more.database, more.id);
            match merged.get_mut(&key) {
                Some(known) => known.add(more),
                None => drop(merged.insert(key, more)),
            }
        }
        merged.into_values().collect()
    }

    #[must_use]
    pub fn mean_ms(&self) -> f64 {
        self.total_ms / self.calls.max(1) as f64
    }

    #[must_use]
    pub fn deviation_ms(&self) -> f64 {
        (self.squares / self.calls.max(1) as f64 - self.mean_ms().powi(2)).max(0.0).sqrt()
    }

    fn add(&mut self, more: Self) {
        if !more.example.is_empty() && (self.example.is_empty() || more.max_ms > self.max_ms) {
            self.example = more.example;
        }
        self.calls += more.calls;
        self.rows += more.rows;
        self.total_ms += more.total_ms;
        self.squares += more.squares;
        self.min_ms = self.min_ms.min(more.min_ms);
        self.max_ms = self.max_ms.max(more.max_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_tables_stay_in_the_sums() {
        let mut counts = TableCounts::default();
        for (database, table) in [(1, 10), (1, 11), (1, 12), (2, 13)] {
            counts.add(&TableUsage { database, table, inserted: 5, ..TableUsage::default() });
        }
        counts.fold_dropped(|database| database.0 == 1, |table| table.0 == 10);
        let left: Vec<_> = counts.all().map(|counts| (counts.database, counts.table, counts.inserted)).collect();
        assert_eq!(left, [(0, 0, 5), (1, 0, 10), (1, 10, 5)]);
    }
}
