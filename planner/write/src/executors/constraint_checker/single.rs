//! The change of one row that was read by its key. Its locks take one call, which is the write itself if the statement
//! is its whole transaction. In a longer transaction the statement waits for no disk (R49).

use std::sync::Arc;

use arrow::array::RecordBatch;
use meridian_cluster::transaction::StatementStamp;
use meridian_cluster::{ChunkLockSet, RowLockMode, SingleChange, rows_to_lock};
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;

use super::ConstraintChecker;
use crate::statement_snapshot::{StatementSnapshot, meta_deadline};
use meridian_planner_base::row_streams::cancellable;

impl ConstraintChecker {
    /// Like [`Self::replace`], for a table without triggers.
    pub(crate) async fn replace_single(
        &mut self,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
        snapshot: &StatementSnapshot,
        is_all: bool,
    ) -> Result<(), SqlError> {
        let lock = if deleted.num_rows() == 1 && self.replaced.is_none() {
            self.locks_of(table, deleted, inserted)?
        } else {
            None
        };

        let Some(lock) = lock else { return Box::pin(self.replace(table, deleted, inserted, snapshot, is_all)).await };
        self.check_not_pending(table, deleted)?;
        let (chunk, _) = self.writes.by_chunk(table, deleted, snapshot.version).await?[0];
        let stamp = StatementStamp { command: self.command, ..snapshot.stamp() };
        let change = SingleChange { table, chunk, lock, deleted, inserted, stamp };
        if !(is_all && Box::pin(self.writes.change_at_once(&change)).await?) {
            cancellable(&self.cancel, self.writes.lock_single(&change, self.wait)).await?;
            if !is_all && self.may_write_late && self.definitions_are_current(snapshot).await? {
                self.writes.buffer_change(change).await?
            } else {
                Box::pin(self.writes.replace(table, deleted, inserted, stamp, is_all)).await?
            }
        }

        self.node.usage().note_change(table, 1, inserted.num_rows() as u64);
        Ok(())
    }

    /// A lock may have waited for a schema change. Only the running statement could still be repeated.
    async fn definitions_are_current(&self, snapshot: &StatementSnapshot) -> Result<bool, SqlError> {
        let (.., view) = cancellable(&self.cancel, self.node.transactions().snapshot(meta_deadline())).await?;
        Ok(view.has_definitions_of(&snapshot.view))
    }

    /// The locks for a change of one row; `None` if it changes a key. Each key has all dimensions, so the row then
    /// stays in its chunk.
    fn locks_of(
        &self,
        table: &Table,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
    ) -> Result<Option<ChunkLockSet>, SqlError> {
        let Some(tracker) = self.compile_keys(table)? else { return Ok(None) };
        let keys = tracker.hashes(deleted)?;
        if inserted.num_rows() > 0 && tracker.hashes(inserted)? != keys {
            return Ok(None);
        }

        let is_delete = inserted.num_rows() == 0;
        let mode = if is_delete { RowLockMode::Delete } else { RowLockMode::Update };
        let mut lock = rows_to_lock(table, deleted, mode.in_cluster(self.writes.cluster_version()))?;
        lock.priority = self.priority;
        lock.row_key = keys.iter().flatten().flatten().next().map_or(0, |hash| *hash as u64);

        if is_delete {
            // R21: a transaction that wants to reuse any of the row's keys must wait.
            let others = tracker.keys.iter().zip(&keys).filter(|(key, _)| !key.is_plain);
            lock.exclusive.extend(others.filter_map(|(_, hashes)| Some(hashes[0]? as u64)));
            lock.per_row = lock.exclusive.len();
        }
        Ok(Some(lock))
    }
}
