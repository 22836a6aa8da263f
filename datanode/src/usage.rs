//! Counts of the rows that this node has written and read as a primary, and the times of its commits.

use std::time::Duration;

use meridian_cluster::CatalogWatch;
use meridian_engine::ShardStatus;
use meridian_proto::catalog::Table;
use meridian_proto::durations::DurationHistogram;
use meridian_proto::usage::TableCounts;
use meridian_proto::{ShardId, wire};
use parking_lot::{Mutex, MutexGuard};

/// Fewest tables of a shard at which the dropped ones are searched.
const FOLD_AT_MIN: usize = 64;

pub(crate) struct UsageCounters {
    catalog: CatalogWatch,
    /// A lock for each shard, so that requests to different shards never meet.
    shards: Vec<Mutex<Counts>>,
}

#[derive(Default)]
struct Counts {
    tables: TableCounts,
    /// Number of tables after the last search for dropped ones.
    folded_count: usize,
    commits: DurationHistogram,
}

impl UsageCounters {
    pub(crate) fn new(catalog: CatalogWatch, shard_count: usize) -> Self {
        Self { catalog, shards: (0..shard_count).map(|_| Mutex::default()).collect() }
    }

    pub(crate) fn note_write(&self, shard: ShardId, table: &Table, rows: u64) {
        self.of(shard).tables.of(table).rows_written += rows;
    }

    pub(crate) fn note_scan(&self, shard: ShardId, table: &Table, rows: u64) {
        let mut counts = self.of(shard);
        let table = counts.tables.of(table);
        table.scans += 1;
        table.rows_read += rows;
    }

    /// Counts a search for keys as a scan if it has read rows.
    pub(crate) fn note_key_search(&self, shard: ShardId, table: &Table, rows: u64) {
        if rows > 0 {
            self.note_scan(shard, table, rows);
        }
    }

    pub(crate) fn note_commit(&self, shard: ShardId, duration: Duration) {
        self.of(shard).commits.note(duration, 1);
    }

    pub(crate) fn read<'a>(&self, statuses: impl Iterator<Item = &'a ShardStatus>) -> wire::DataUsage {
        let (mut tables, mut commits) = (TableCounts::default(), DurationHistogram::default());
        for shard in &self.shards {
            let counts = shard.lock();
            counts.tables.all().for_each(|table| tables.add(table));
            commits.add(&counts.commits);
        }
        let (mut syncs, mut lag_records) = (DurationHistogram::default(), 0);
        for status in statuses {
            syncs.add(&status.syncs);
            lag_records = status.lag_records.max(lag_records);
        }
        let tables = tables.all().copied().collect();
        wire::DataUsage { tables, commits: Some(commits.into()), syncs: Some(syncs.into()), lag_records }
    }

    fn of(&self, shard: ShardId) -> MutexGuard<'_, Counts> {
        let mut counts = self.shards[usize::from(shard.0)].lock();
        if counts.tables.all().len() >= FOLD_AT_MIN.max(2 * counts.folded_count) {
            let view = self.catalog.current();
            counts.tables.fold_dropped(|id| view.database(id).is_some(), |id| view.table(id).is_some());
            let left = counts.tables.all().len();
            counts.folded_count = left;
        }
        counts
    }
}
