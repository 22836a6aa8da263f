//! Follows changed rows to their newest versions, and locks those (R20). Rows have no address, so a key ties the
//! versions of a row together. An UPDATE that changes that key leaves a marker, which tells its row from a deleted one.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::{concat_batches, filter_record_batch};
use meridian_cluster::transaction::StatementStamp;
use meridian_cluster::{ChunkLockSet, LockWait, RowLockMode, rows_to_lock};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::row_streams::cancellable;
use meridian_proto::catalog::Table;
use meridian_proto::row_hash::pack_hashes;
use meridian_proto::sqlstate::LOCK_NOT_AVAILABLE;
use meridian_proto::{CatalogVersion, ChunkId, Rejection, wire};

use super::ConstraintChecker;
use super::conflicts::KeyProbe;
use super::new_versions::{IDLE_READS_MAX, LockingPass, NewVersions, RowLocking, VersionLocking};
use super::row_locks::{row_busy, shorten};
use crate::attempt::brief_wait;
use crate::parts::row_identity::{identities_of_rows, identity_key, identity_positions, select_rows, whole_rows};
use crate::parts::unique::KeyHashSet;
use crate::statement_snapshot::StatementSnapshot;

/// Turns the hash of a key into that of its marker. Stored tombstones hold markers, so this must never change.
const MOVED_KEY_MASK: u128 = 0x6d6f_7665_645f_6b65_795f_6d61_726b_6572;

impl ConstraintChecker {
    /// Locks whole rows as `snapshot` saw them, or their newest versions.
    ///
    /// # Errors
    /// [`SqlError::changed_rows`] if a changed row cannot be followed. The unchanged rows are locked all the same.
    pub(crate) async fn lock_newest(
        &mut self,
        mode: RowLockMode,
        table: &Arc<Table>,
        rows: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<RowLocking, SqlError> {
        if !self.writes.releases_locks_early() {
            return Box::pin(self.lock_despite_changes(mode, table, rows, snapshot)).await;
        }

        let mut pass = LockingPass::first(&mut self.writes);
        loop {
            let Some(changed) = self.lock_unchanged(mode, table, rows, snapshot).await? else {
                return Ok(RowLocking::Busy);
            };
            if changed.is_empty() {
                return Ok(RowLocking::Unchanged);
            }

            // A tombstone at a later snapshot would also hide the new duplicates of a row with a NULL in its key (R19).
            if identities_of_rows(table, rows)?.contains(&None) {
                return Err(SqlError::changed_rows());
            }
            let changed = select_rows(table, rows, &changed, true)?;
            let locking = if identity_key(table).is_some() {
                Box::pin(self.lock_new_versions(mode, table, &changed, snapshot, &mut pass)).await?
            } else {
                let changed = self.hash_by_chunk(table, &changed, snapshot).await?;
                Box::pin(self.lock_successors(mode, table, &changed, snapshot, &mut pass)).await?
            };
            if let Some(locking) = locking {
                return Ok(locking);
            }
        }
    }

    /// Locks the newest versions of rows that have changed since `snapshot`. Only the columns of their identity count.
    /// `None` asks for another pass.
    pub(crate) async fn lock_new_versions(
        &mut self,
        mode: RowLockMode,
        table: &Arc<Table>,
        changed: &RecordBatch,
        snapshot: &StatementSnapshot,
        pass: &mut LockingPass,
    ) -> Result<Option<RowLocking>, SqlError> {
        let outdated: Option<KeyHashSet> = identities_of_rows(table, changed)?.into_iter().collect();
        let outdated = outdated.ok_or_else(SqlError::changed_rows)?;

        let mut sought = changed.clone();
        let mut sought_hashes = HashSet::new();
        let mut locked = Vec::new();
        let mut idle_reads = 0;
        let seen_at = loop {
            let now = self.renew_snapshot(snapshot).await?;
            let newest = self.find_versions(table, &sought, &now).await?;
            let changed_again = match self.lock_versions(mode, table, &newest, &now, pass).await? {
                VersionLocking::Granted(changed_again) => changed_again,
                VersionLocking::Busy => return Ok(Some(RowLocking::Busy)),
                VersionLocking::Released => return Ok(None),
            };

            locked.push(select_rows(table, &newest, &changed_again, false)?);
            if changed_again.is_empty() {
                break now.ts;
            }

            idle_reads = if changed_again == sought_hashes { idle_reads + 1 } else { 0 };
            if idle_reads == IDLE_READS_MAX {
                return Err(SqlError::changed_rows());
            }
            sought = select_rows(table, &newest, &changed_again, true)?;
            sought_hashes = changed_again;
        };

        if self.has_moved(table, changed, snapshot).await? {
            return Err(SqlError::changed_rows());
        }
        let rows = concat_batches(&table.schema.arrow(), &locked)?;
        Ok(Some(RowLocking::Changed(NewVersions { outdated, rows, origins: HashMap::new(), seen_at })))
    }

    /// Below cluster version 3, a changed row ends a request, and no marker tells where it went (R43). The other chunks
    /// are locked nonetheless, for the statement's next attempt.
    async fn lock_despite_changes(
        &mut self,
        mode: RowLockMode,
        table: &Arc<Table>,
        rows: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<RowLocking, SqlError> {
        let error = match self.lock_rows(mode, table, rows, snapshot).await {
            Ok(true) => return Ok(RowLocking::Unchanged),
            Ok(false) => return Ok(RowLocking::Busy),
            Err(error) => error,
        };
        // A node of release 0.3.0 keeps the lock of a changed row, for which others would wait if its values return.
        if !error.is_conflict() || rows.num_rows() == 1 {
            return Err(error);
        }

        let mode = mode.in_cluster(self.writes.cluster_version());
        let requests = self.row_locks(mode, table, rows, snapshot).await?;
        Err(self.lock_for_next_attempt(requests, snapshot).await)
    }

    /// Sends each request, whether or not an earlier one has met a changed row. Returns the error that ends the
    /// attempt.
    pub(crate) async fn lock_for_next_attempt(
        &mut self,
        requests: Vec<(ChunkId, ChunkLockSet)>,
        snapshot: &StatementSnapshot,
    ) -> SqlError {
        // A holder may be waiting for the kept locks, so they are given up unless the holder ends soon.
        let wait = shorten(self.wait, brief_wait(u32::MAX)).unwrap_or(self.wait);
        for (chunk, lock) in requests {
            // A request with a priority gives up without any lock once it has waited for a change.
            let lock = ChunkLockSet { priority: 0, ..lock };
            match cancellable(&self.cancel, Box::pin(self.writes.lock(chunk, lock, snapshot.ts, wait))).await {
                Err(error) if wait != self.wait && error.sqlstate == LOCK_NOT_AVAILABLE => return row_busy(),
                Err(error) if !error.is_conflict() => return error,
                _ => {}
            }
        }
        SqlError::changed_rows()
    }

    /// The rows that have the identities of these rows at a snapshot.
    async fn find_versions(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<RecordBatch, SqlError> {
        let name = identity_key(table).map(|constraint| &constraint.name);
        let keys = self.compile_keys(table)?.map_or_default(|tracker| tracker.keys);
        let key = keys.iter().find(|key| Some(&key.name) == name).ok_or_else(SqlError::changed_rows)?;

        let hashes = key.hashes(rows)?;
        let found = self.find_at(snapshot, KeyProbe { table, key, rows, hashes: &hashes, needs_rows: true }).await?;
        if found.by_hash.is_empty() {
            return Ok(RecordBatch::new_empty(table.schema.arrow()));
        }
        whole_rows(table, found.rows.columns().to_vec(), found.rows.num_rows())
    }

    /// Leaves a marker for each row of `deleted` whose new version has another identity. A marker is a tombstone that
    /// hides no row, so it commits, fails over and expires with the change itself.
    pub(super) async fn mark_moved_rows(
        &mut self,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
        stamp: StatementStamp,
    ) -> Result<(), SqlError> {
        if inserted.num_rows() == 0 || inserted.num_rows() != deleted.num_rows() {
            return Ok(());
        }
        if identity_positions(table).into_iter().all(|at| deleted.column(at) == inserted.column(at)) {
            return Ok(());
        }

        let old = identities_of_rows(table, deleted)?;
        let new = identities_of_rows(table, inserted)?;
        let has_moved: BooleanArray =
            old.iter().zip(&new).map(|(old, new)| Some(old.is_some() && old != new)).collect();
        if has_moved.true_count() == 0 {
            return Ok(());
        }

        let markers = self.markers_of(table, &filter_record_batch(deleted, &has_moved)?, stamp.version).await?;
        Ok(Box::pin(self.writes.send_named_tombstones(table, markers, stamp)).await?)
    }

    /// Whether another transaction may have given one of the rows another identity since `snapshot`.
    pub(super) async fn has_moved(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<bool, SqlError> {
        let mut checks = Vec::new();
        for (chunk, markers) in self.markers_of(table, rows, snapshot.version).await? {
            checks.push((chunk, ChunkLockSet { unchanged: Some(markers), ..ChunkLockSet::default() }));
        }

        let checking = async {
            match self.writes.lock_many(checks, snapshot.ts, LockWait::No).await {
                Err(Rejection::Conflict(_)) => Ok(true),
                answers => answers.map(|answers| answers.is_none()),
            }
        };
        cancellable(&self.cancel, Box::pin(checking)).await
    }

    /// The markers of the rows' identities, in the chunks and at the times of the rows.
    async fn markers_of(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        version: CatalogVersion,
    ) -> Result<Vec<(ChunkId, wire::DeletedRows)>, SqlError> {
        let mut markers = Vec::new();
        for (chunk, part) in cancellable(&self.cancel, self.writes.by_chunk(table, rows, version)).await? {
            let times = rows_to_lock(table, &part, RowLockMode::ForShare)?.unchanged.unwrap_or_default();
            let identities = identities_of_rows(table, &part)?.into_iter().flatten();
            let hashes = pack_hashes(identities.map(|identity| identity ^ MOVED_KEY_MASK));
            markers.push((chunk, wire::DeletedRows { hashes, ..times }));
        }
        Ok(markers)
    }
}
