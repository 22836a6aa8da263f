//! Merges the points of several tables in rounds that they share: one locks and searches all keys, and one locks the
//! rows that change. No table may have a trigger or a foreign key, so nothing can tell in which order they are written.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use meridian_cluster::transaction::StatementStamp;
use meridian_cluster::{ChunkLockSet, LockWait, RowLockMode};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::row_streams::cancellable;
use meridian_proto::catalog::Table;
use meridian_proto::{ChunkId, Ts};

use super::ConstraintChecker;
use super::conflicts::{KeyConflicts, StoredMatches};
use super::points::{JudgedBatch, check_same_keys, rows_at};
use crate::parts::unique::{KeyHashSet, RowKeys};
use crate::parts::upsert::PointMerge;
use crate::parts::writer::KeyTracker;
use crate::statement_snapshot::StatementSnapshot;

/// The points for one table with a key. The batches differ in their given columns.
pub(crate) struct TablePoints<'a> {
    pub table: &'a Arc<Table>,
    pub batches: Vec<MergingBatch<'a>>,
}

pub(crate) struct MergingBatch<'a> {
    /// The offered rows at first, and the rows of new points after the merge.
    pub rows: &'a mut RecordBatch,
    pub merging: &'a mut PointMerge,
}

/// The keys of a table's points.
struct OfferedKeys {
    tracker: KeyTracker,
    /// The rows of all batches, one after the other.
    rows: RecordBatch,
    hashes: Vec<RowKeys>,
}

/// Stored rows that are locked and replaced.
struct PointChange<'a> {
    table: &'a Arc<Table>,
    deleted: RecordBatch,
    inserted: RecordBatch,
    /// The snapshot that has seen the deleted rows.
    snapshot: StatementSnapshot,
}

impl ConstraintChecker {
    /// Sends the changes of known points, and leaves the new ones in their batches. Returns false if the batches must
    /// be written one after the other instead, in a new transaction.
    pub(crate) async fn merge_points(&mut self, tables: &mut [TablePoints<'_>]) -> Result<bool, SqlError> {
        let offered = tables.iter().map(|points| self.hash_offered(points)).collect::<Result<Vec<_>, _>>()?;
        if tables.iter().zip(&offered).any(|(points, keys)| keys.recur_across(&points.batches)) {
            return Ok(false);
        }

        let probes = tables.iter().zip(&offered);
        let probes: Vec<_> =
            probes.map(|(points, keys)| keys.tracker.probes(points.table, &keys.rows, &keys.hashes, true)).collect();
        let found = self.lock_and_find_in_tables(&probes).await?;

        let mut changes = Vec::new();
        for ((points, keys), conflicts) in tables.iter_mut().zip(&offered).zip(&found) {
            // Two batches could reach one stored row by different keys.
            let has_known = conflicts.by_key.iter().any(|matches| !matches.by_hash.is_empty());
            if has_known && keys.hashes.len() > 1 && points.batches.len() > 1 {
                return Ok(false);
            }
            changes.extend(self.judge_table(points, keys, conflicts).await?);
        }

        if !self.lock_changing_rows(&changes).await? {
            return Ok(false);
        }
        for PointChange { table, deleted, inserted, snapshot } in changes {
            self.node.usage().note_change(table, deleted.num_rows() as u64, inserted.num_rows() as u64);
            let stamp = StatementStamp { command: self.command, ..snapshot.stamp() };
            self.writes.send_tombstones(table, &deleted, stamp).await?;
            self.writes.send(table, inserted, stamp).await?;
        }
        Ok(true)
    }

    fn hash_offered(&self, points: &TablePoints<'_>) -> Result<OfferedKeys, SqlError> {
        let tracker = self.compile_keys(points.table)?.expect("points are merged only by a key");
        let batches = points.batches.iter().map(|batch| &*batch.rows);
        let rows = concat_batches(points.batches[0].rows.schema_ref(), batches)?;
        Ok(OfferedKeys { hashes: tracker.hashes(&rows)?, tracker, rows })
    }

    async fn judge_table<'a>(
        &self,
        points: &mut TablePoints<'a>,
        keys: &OfferedKeys,
        conflicts: &KeyConflicts,
    ) -> Result<Vec<PointChange<'a>>, SqlError> {
        let table = points.table;
        let mut changes = Vec::new();
        let mut start = 0;
        for MergingBatch { rows, merging } in &mut points.batches {
            let end = start + rows.num_rows();
            let hashes: Vec<RowKeys> = keys.hashes.iter().map(|hashes| hashes[start..end].to_vec()).collect();
            start = end;

            let stored = select_stored(&conflicts.by_key, &hashes)?;
            let judged = merging.judge_batch(&keys.tracker, rows, &hashes, &stored).await?;
            merging.rejected = judged.describe_rejected(&keys.tracker, table, &self.environment.format);
            **rows = judged.select_new(rows)?;

            if let Some((deleted, inserted)) = self.compute_change(&judged, table, &keys.tracker, merging).await? {
                let snapshot = conflicts.snapshot.clone().expect("a search for whole rows has a snapshot");
                changes.push(PointChange { table, deleted, inserted, snapshot });
            }
        }
        Ok(changes)
    }

    /// The stored rows that change, and their new versions; `None` if there are none.
    async fn compute_change(
        &self,
        judged: &JudgedBatch,
        table: &Arc<Table>,
        tracker: &KeyTracker,
        merging: &PointMerge,
    ) -> Result<Option<(RecordBatch, RecordBatch)>, SqlError> {
        let (deleted, offered) = judged.select_changed()?;
        if deleted.num_rows() == 0 {
            return Ok(None);
        }

        let inserted = self.set_fields(table, &deleted, &offered, merging).await?;
        merging.update_policies.new_rows.check(&inserted).await?;
        check_same_keys(tracker, table, &deleted, &inserted)?;
        Ok(Some((deleted, inserted)))
    }

    /// Returns false if another transaction has locked a row. The holder of a key must not wait for its row (R57).
    async fn lock_changing_rows(&mut self, changes: &[PointChange<'_>]) -> Result<bool, SqlError> {
        let mode = RowLockMode::Update.in_cluster(self.writes.cluster_version());

        // Only a search that was not conclusive has a snapshot of its own.
        let mut rounds = BTreeMap::<Ts, Vec<(ChunkId, ChunkLockSet)>>::new();
        for of_table in changes.chunk_by(|left, right| left.table.id == right.table.id) {
            let PointChange { table, deleted, snapshot, .. } = &of_table[0];
            let rows = concat_batches(deleted.schema_ref(), of_table.iter().map(|change| &change.deleted))?;
            rounds.entry(snapshot.ts).or_default().extend(self.row_locks(mode, table, &rows, snapshot).await?);
        }

        for (snapshot, locks) in rounds {
            let locking = Box::pin(self.writes.lock_many(locks, snapshot, LockWait::No));
            if cancellable(&self.cancel, locking).await?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl OfferedKeys {
    /// Whether two batches have one value of a key. The later one must then find the row of the earlier.
    fn recur_across(&self, batches: &[MergingBatch<'_>]) -> bool {
        if batches.len() == 1 {
            return false;
        }

        for hashes in &self.hashes {
            let mut earlier = KeyHashSet::default();
            let mut rest = &hashes[..];
            for batch in batches {
                let (own, later) = rest.split_at(batch.rows.num_rows());
                if own.iter().flatten().any(|hash| earlier.contains(hash)) {
                    return true;
                }
                earlier.extend(own.iter().flatten());
                rest = later;
            }
        }
        false
    }
}

/// For each key, the stored rows that have one of its hashes.
fn select_stored(by_key: &[StoredMatches], hashes: &[RowKeys]) -> Result<Vec<RecordBatch>, SqlError> {
    let select = |(matches, hashes): (&StoredMatches, &RowKeys)| {
        let found = hashes.iter().flatten().filter_map(|hash| matches.by_hash.get(hash));
        let mut numbers: Vec<u32> = found.map(|row| *row as u32).collect();
        numbers.sort_unstable();
        numbers.dedup();
        rows_at(&matches.rows, numbers)
    };
    by_key.iter().zip(hashes).map(select).collect()
}
