//! Locks stored rows, for a locking clause or for a change. All locks of a row are taken by one request (R57).

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::{filter_record_batch, not};
use meridian_cluster::row_locks::{has_plain_key, hash_plain_keys};
use meridian_cluster::{ChunkLockSet, LockWait, RowLockMode, WaitLimits, names_successors, rows_to_lock};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::row_streams::cancellable;
use meridian_planner_binder::statement::LockStrength;
use meridian_proto::catalog::Table;
use meridian_proto::row_hash::unpack_hashes;
use meridian_proto::sqlstate::LOCK_NOT_AVAILABLE;
use meridian_proto::{ChunkId, wire};

use super::ConstraintChecker;
use crate::parts::row_identity::hashes_of_rows;
use crate::parts::table_keys::keys_of;
use crate::statement_snapshot::StatementSnapshot;

pub(crate) fn lock_mode(strength: LockStrength) -> RowLockMode {
    match strength {
        LockStrength::KeyShare => RowLockMode::ForKeyShare,
        LockStrength::Share => RowLockMode::ForShare,
        LockStrength::NoKeyUpdate => RowLockMode::ForNoKeyUpdate,
        LockStrength::Update => RowLockMode::ForUpdate,
    }
}

impl ConstraintChecker {
    /// Locks rows as `snapshot` saw them. Fails with `Conflict` if one was changed since. Returns false if another
    /// transaction has locked one and this one does not wait.
    pub(crate) async fn lock_rows(
        &mut self,
        mode: RowLockMode,
        table: &Arc<Table>,
        rows: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<bool, SqlError> {
        let Some(changed) = self.lock_unchanged(mode, table, rows, snapshot).await? else { return Ok(false) };
        if changed.is_empty() { Ok(true) } else { Err(SqlError::changed_rows()) }
    }

    /// Like [`Self::lock_rows`], but returns the hashes of the changed rows, which stay unlocked. `None` if this
    /// transaction does not wait. Below cluster version 3, a changed row is still a `Conflict`.
    pub(crate) async fn lock_unchanged(
        &mut self,
        mode: RowLockMode,
        table: &Arc<Table>,
        rows: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<Option<HashSet<u128>>, SqlError> {
        if rows.num_rows() == 0 {
            return Ok(Some(HashSet::new()));
        }

        let mode = mode.in_cluster(self.writes.cluster_version());
        if mode == RowLockMode::ForKeyShare {
            return Box::pin(self.lock_for_key_share(table, rows, snapshot)).await;
        }
        self.send_row_locks(mode, table, rows, snapshot).await
    }

    /// Locks rows that are to be replaced by those of `inserted`, or deleted if it has none.
    pub(crate) async fn lock_change(
        &mut self,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<(), SqlError> {
        let has_locked_rows = std::mem::take(&mut self.has_locked_rows);
        if has_locked_rows && inserted.num_rows() == 0 {
            return Ok(());
        }
        let keeps_keys = find_kept_keys(table, deleted, inserted)?;

        let losing_keys = filter_record_batch(deleted, &not(&keeps_keys)?)?;
        self.lock_rows(RowLockMode::Delete, table, &losing_keys, snapshot).await?;

        let keeping_keys = filter_record_batch(deleted, &keeps_keys)?;
        if !has_locked_rows && !self.has_locked_for_update(table, &keeping_keys)? {
            self.lock_rows(RowLockMode::Update, table, &keeping_keys, snapshot).await?;
        }
        Ok(())
    }

    fn has_locked_for_update(&self, table: &Table, rows: &RecordBatch) -> Result<bool, SqlError> {
        let Some(locked) = self.upserted_rows.get(&table.id) else { return Ok(false) };
        Ok(hashes_of_rows(table, rows)?.iter().all(|hash| locked.contains(hash)))
    }

    pub(super) async fn send_row_locks(
        &mut self,
        mode: RowLockMode,
        table: &Arc<Table>,
        rows: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<Option<HashSet<u128>>, SqlError> {
        let mut locks = self.row_locks(mode, table, rows, snapshot).await?;
        for (_, lock) in &mut locks {
            lock.reports_changed = true;
        }

        let Some(responses) = self.request_rows(locks, snapshot).await? else { return Ok(None) };
        Ok(Some(responses.iter().flat_map(|response| unpack_hashes(&response.changed)).collect()))
    }

    /// Sends the requests for some rows. Locks that a statement has kept from an earlier attempt are out of order, so
    /// it waits only briefly, and then runs again without them (R20).
    pub(crate) async fn request_rows(
        &mut self,
        locks: Vec<(ChunkId, ChunkLockSet)>,
        snapshot: &StatementSnapshot,
    ) -> Result<Option<Vec<wire::LockResponse>>, SqlError> {
        let brief = self.kept_locks_wait.and_then(|most| shorten(self.wait, most));
        let locking = Box::pin(self.writes.lock_many(locks, snapshot.ts, brief.unwrap_or(self.wait)));
        match cancellable(&self.cancel, locking).await {
            Err(error) if brief.is_some() && error.sqlstate == LOCK_NOT_AVAILABLE => Err(row_busy()),
            result => result,
        }
    }

    /// The request for each chunk of the rows.
    pub(crate) async fn row_locks(
        &mut self,
        mode: RowLockMode,
        table: &Arc<Table>,
        rows: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<Vec<(ChunkId, ChunkLockSet)>, SqlError> {
        if rows.num_rows() == 0 {
            return Ok(Vec::new());
        }

        let priority = if self.wait == LockWait::No { 0 } else { self.priority };
        let mut locks = Vec::new();
        for (chunk, part) in cancellable(&self.cancel, self.writes.by_chunk(table, rows, snapshot.version)).await? {
            locks.push((chunk, ChunkLockSet { priority, ..rows_to_lock(table, &part, mode)? }));
        }
        Ok(locks)
    }
}

/// For each row of `deleted`, whether the row at its position in `inserted` has the same plain keys. Without
/// any, FOR KEY SHARE can pass only to a new version that the primary knows as such (R60).
fn find_kept_keys(table: &Table, deleted: &RecordBatch, inserted: &RecordBatch) -> Result<BooleanArray, SqlError> {
    if inserted.num_rows() != deleted.num_rows() {
        return Ok(vec![false; deleted.num_rows()].into());
    }

    if !has_plain_key(table) {
        return Ok(vec![names_successors(table, deleted, inserted); deleted.num_rows()].into());
    }

    let plain = keys_of(table).filter(|(_, key)| key.is_plain()).flat_map(|(constraint, _)| &constraint.columns);
    let mut positions = plain.filter_map(|column| table.schema.position_of(*column));
    if positions.all(|position| deleted.column(position) == inserted.column(position)) {
        return Ok(vec![true; deleted.num_rows()].into());
    }

    let old = hash_plain_keys(table, deleted)?;
    let new = hash_plain_keys(table, inserted)?;
    let keeps_keys = |row: usize| old.iter().zip(&new).all(|(old, new)| old[row] == new[row]);
    Ok((0..deleted.num_rows()).map(|row| Some(keeps_keys(row))).collect())
}

/// `None` if the wait is no longer than that anyway.
pub(super) fn shorten(wait: LockWait, most: Duration) -> Option<LockWait> {
    let LockWait::Within(limits) = wait else { return None };
    if limits.lock_timeout.is_some_and(|own| own <= most) {
        return None;
    }
    Some(LockWait::Within(WaitLimits { lock_timeout: Some(most), ..limits }))
}

/// The conflict after a brief wait. The next attempt begins without locks, and waits in full.
pub(super) fn row_busy() -> SqlError {
    SqlError::conflict("could not serialize access: a row is locked by another transaction")
}
