//! FOR KEY SHARE. Its lock lets a row change, and holds for the row's later versions. It lies on the row's keys
//! (R57), or in a table without any on each version (R60).

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::{filter_record_batch, not};
use meridian_cluster::row_locks::{has_key, has_plain_key, hash_plain_keys, key_share_lock};
use meridian_cluster::{ChunkLockSet, LockMark, LockWait, RowLockMode};
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::row_hash::unpack_hashes;
use meridian_proto::{ChunkId, wire};

use super::ConstraintChecker;
use super::conflicts::KeyProbe;
use super::successor_searches::search_requests;
use crate::parts::row_identity::{hashes_of_rows, select_rows};
use crate::statement_snapshot::StatementSnapshot;

/// Most requests for the versions of rows without a key. Rows that change faster get the lock of FOR SHARE.
const SHARE_REQUESTS_MAX: usize = 8;

impl ConstraintChecker {
    /// Like [`Self::lock_unchanged`]. A row counts as changed if it is deleted or has lost a key. As in PostgreSQL,
    /// other changes count after a wait.
    pub(super) async fn lock_for_key_share(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<Option<HashSet<u128>>, SqlError> {
        if !has_plain_key(table) {
            return self.share_versions(table, rows, snapshot).await;
        }

        let keys = hash_plain_keys(table, rows)?;
        let is_keyed: BooleanArray = (0..rows.num_rows()).map(|row| Some(has_key(&keys, row))).collect();
        let keyed = filter_record_batch(rows, &is_keyed)?;
        let with_nulls = filter_record_batch(rows, &not(&is_keyed)?)?;

        let Some(mut changed) = self.send_row_locks(RowLockMode::ForShare, table, &with_nulls, snapshot).await? else {
            return Ok(None);
        };
        if keyed.num_rows() > 0 {
            let Some(lost) = self.share_keys(table, &keyed, snapshot).await? else { return Ok(None) };
            changed.extend(lost);
        }
        Ok(Some(changed))
    }

    async fn share_keys(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<Option<HashSet<u128>>, SqlError> {
        let mark = self.writes.mark_locks();
        let wait = std::mem::replace(&mut self.wait, LockWait::No);
        let at_once = self.send_row_locks(RowLockMode::ForKeyShare, table, rows, snapshot).await;
        self.wait = wait;

        let must_wait = at_once?.is_none();
        if must_wait && self.send_row_locks(RowLockMode::ForKeyShare, table, rows, snapshot).await?.is_none() {
            return Ok(None);
        }
        if self.transaction_snapshot == Some(snapshot.ts) {
            self.check_keys_not_reused(table, rows, snapshot).await?;
        }

        let lost = filter_record_batch(rows, &self.find_lost_rows(table, rows, snapshot, must_wait).await?)?;
        self.release_shares(mark, table, &lost, snapshot).await?;
        Ok(Some(hashes_of_rows(table, &lost)?.into_iter().collect()))
    }

    /// Fails with 40001 if one of the rows was deleted or has lost its key, even if another row has that key by now.
    async fn check_keys_not_reused(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<(), SqlError> {
        let sought = self.hash_by_chunk(table, rows, snapshot).await?;
        let requests = search_requests(&sought, &wire::SuccessorSearch::default());
        let found = self.search_successors(requests, snapshot).await?.unwrap_or_default();

        if found.iter().any(|found| !found.deleted.is_empty()) || self.has_moved(table, rows, snapshot).await? {
            return Err(SqlError::changed_rows());
        }
        Ok(())
    }

    /// Finds the rows with a plain key that another transaction has taken from the table since `snapshot`.
    /// With `compares_values`, a row is also lost if its key now belongs to other values.
    async fn find_lost_rows(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        snapshot: &StatementSnapshot,
        compares_values: bool,
    ) -> Result<BooleanArray, SqlError> {
        let now = self.renew_snapshot(snapshot).await?;
        let keys = self.compile_keys(table)?.map_or_default(|tracker| tracker.keys);

        let mut is_lost = vec![false; rows.num_rows()];
        for key in keys.iter().filter(|key| key.is_plain) {
            let hashes = key.hashes(rows)?;
            let probe = KeyProbe { table, key, rows, hashes: &hashes, needs_rows: compares_values };
            let stored = self.find_at(&now, probe).await?;
            for (row, hash) in hashes.iter().enumerate() {
                let Some(hash) = hash else { continue };
                is_lost[row] |= match stored.by_hash.get(hash) {
                    Some(latest) => {
                        compares_values && stored.rows.slice(*latest, 1).columns() != rows.slice(row, 1).columns()
                    }
                    None => true,
                };
            }
        }
        Ok(is_lost.into())
    }

    /// Locks rows without a key, and then the later versions that exist already. Versions that are written
    /// afterwards inherit the lock.
    async fn share_versions(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<Option<HashSet<u128>>, SqlError> {
        let mark = self.writes.mark_locks();
        let sought = self.hash_by_chunk(table, rows, snapshot).await?;
        let mut unshared: Vec<Vec<u128>> = sought.values().cloned().collect();
        let mut has_waited = false;

        for _ in 0..SHARE_REQUESTS_MAX {
            let search = wire::SuccessorSearch { is_for_key_share: true, ..wire::SuccessorSearch::default() };
            let mut requests = search_requests(&sought, &search);
            for ((_, request), versions) in requests.iter_mut().zip(unshared) {
                request.shared = versions.into_iter().map(key_share_lock).collect();
            }

            let Some(found) = self.send_shares(requests, &mut has_waited, snapshot).await? else {
                self.writes.release_since(mark).await;
                return Ok(None);
            };
            if found.iter().any(|found| found.has_gaps) {
                break;
            }

            unshared = found.iter().map(|found| unpack_hashes(&found.unshared).collect()).collect();
            if unshared.iter().all(Vec::is_empty) {
                let changed = find_changed(&found, has_waited);
                self.release_shares(mark, table, &select_rows(table, rows, &changed, true)?, snapshot).await?;
                return Ok(Some(changed));
            }
        }

        self.writes.release_since(mark).await;
        self.send_row_locks(RowLockMode::ForShare, table, rows, snapshot).await
    }

    /// Like [`Self::search_successors`], and notes whether the requests had to wait.
    async fn send_shares(
        &mut self,
        requests: Vec<(ChunkId, ChunkLockSet)>,
        has_waited: &mut bool,
        snapshot: &StatementSnapshot,
    ) -> Result<Option<Vec<wire::FoundSuccessors>>, SqlError> {
        let wait = std::mem::replace(&mut self.wait, LockWait::No);
        let at_once = self.search_successors(requests.clone(), snapshot).await;
        self.wait = wait;
        if wait == LockWait::No || !matches!(at_once, Ok(None)) {
            return at_once;
        }

        *has_waited = true;
        self.search_successors(requests, snapshot).await
    }

    /// Releases the locks of some rows that were added since a mark.
    async fn release_shares(
        &mut self,
        mark: LockMark,
        table: &Arc<Table>,
        rows: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<(), SqlError> {
        let locks = self.row_locks(RowLockMode::ForKeyShare, table, rows, snapshot).await?;
        let released = locks.into_iter().map(|(chunk, lock)| (chunk, Some(lock.shared))).collect();
        self.writes.release_in_chunks(mark, released).await;
        Ok(())
    }
}

/// The sought rows that were deleted. After a wait, replaced rows count too.
fn find_changed(found: &[wire::FoundSuccessors], has_waited: bool) -> HashSet<u128> {
    let mut changed: HashSet<u128> = found.iter().flat_map(|found| unpack_hashes(&found.deleted)).collect();
    if has_waited {
        changed.extend(found.iter().flat_map(|found| unpack_hashes(&found.origins)));
    }
    changed
}
