//! The newest versions of rows that have changed under a statement, and the brief wait for their locks (R20).

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use meridian_cluster::{LockMark, RowLockMode, Transaction};
use meridian_planner_base::error::SqlError;
use meridian_proto::Ts;
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::LOCK_NOT_AVAILABLE;

use super::ConstraintChecker;
use super::row_locks::shorten;
use crate::attempt::brief_wait;
use crate::parts::row_identity::identities_of_rows;
use crate::parts::unique::KeyHashSet;
use crate::statement_snapshot::StatementSnapshot;

/// Most reads in a row that find no other values, although the rows count as changed. The write intent of an ended
/// transaction does that until it is resolved.
pub(super) const IDLE_READS_MAX: usize = 16;

/// The result of locking rows that a statement has read.
pub(crate) enum RowLocking {
    Unchanged,
    /// Another transaction holds a lock, and this one does not wait.
    Busy,
    Changed(NewVersions),
}

pub(crate) struct NewVersions {
    /// The identities of the rows that were changed or deleted.
    pub outdated: KeyHashSet,
    /// The newest versions of the outdated rows that still exist. These versions are locked.
    pub rows: RecordBatch,
    /// In a table without a key: for the hash of each of these versions, that of its outdated one (R60).
    pub origins: HashMap<u128, u128>,
    /// A snapshot that sees these versions, and all rows that were locked before them.
    pub seen_at: Ts,
}

/// One try to lock some rows and the new versions of the changed ones among them.
pub(crate) struct LockingPass {
    start: LockMark,
    failed_count: u32,
}

/// The result of a request for new versions.
pub(super) enum VersionLocking {
    /// All are locked, but for the rows with these hashes, which have changed again.
    Granted(HashSet<u128>),
    Busy,
    /// The pass has given up all its locks, and must begin again.
    Released,
}

impl NewVersions {
    /// The identities that rows had before their change. Rows that are no new versions keep their own.
    pub(crate) fn identify(&self, table: &Table, rows: &RecordBatch) -> Result<Vec<Option<u128>>, SqlError> {
        let mut identities = identities_of_rows(table, rows)?;
        for identity in identities.iter_mut().flatten() {
            *identity = self.origins.get(identity).copied().unwrap_or(*identity);
        }
        Ok(identities)
    }

    /// Adds the outdated rows to the rows that the statement has followed in earlier portions. Fails the attempt if one
    /// is there already: equal rows in different portions would both claim one new version.
    pub(crate) fn note_followed(&self, followed: &mut KeyHashSet) -> Result<(), SqlError> {
        if !followed.is_disjoint(&self.outdated) {
            return Err(SqlError::changed_rows());
        }
        followed.extend(&self.outdated);
        Ok(())
    }

    /// Adds the versions of other rows of the table.
    pub(crate) fn absorb(&mut self, other: Self) -> Result<(), SqlError> {
        if other.origins.keys().any(|hash| self.origins.contains_key(hash)) {
            return Err(SqlError::changed_rows());
        }

        other.note_followed(&mut self.outdated)?;
        self.rows = concat_batches(self.rows.schema_ref(), [&self.rows, &other.rows])?;
        self.origins.extend(other.origins);
        self.seen_at = self.seen_at.max(other.seen_at);
        Ok(())
    }
}

impl LockingPass {
    pub(crate) fn first(writes: &mut Transaction) -> Self {
        Self { start: writes.mark_locks(), failed_count: 0 }
    }
}

impl ConstraintChecker {
    /// A new snapshot. The statement's own changes stay unseen, as they were at its first one.
    pub(super) async fn renew_snapshot(&self, first: &StatementSnapshot) -> Result<StatementSnapshot, SqlError> {
        Ok(StatementSnapshot { unseen: first.unseen, ..self.new_snapshot().await? })
    }

    /// Locks the versions that were the newest at `now`.
    ///
    /// Their holder may be waiting for one of the unchanged rows. So after a brief wait all locks of the pass are
    /// released, and that holder is awaited without them.
    pub(super) async fn lock_versions(
        &mut self,
        mode: RowLockMode,
        table: &Arc<Table>,
        newest: &RecordBatch,
        now: &StatementSnapshot,
        pass: &mut LockingPass,
    ) -> Result<VersionLocking, SqlError> {
        let wait = self.wait;
        let brief = shorten(wait, brief_wait(pass.failed_count));
        self.wait = brief.unwrap_or(wait);
        let locking = self.lock_unchanged(mode, table, newest, now).await;
        self.wait = wait;

        match locking {
            Ok(Some(changed_again)) => Ok(VersionLocking::Granted(changed_again)),
            Ok(None) => Ok(VersionLocking::Busy),
            Err(error) if brief.is_some() && error.sqlstate == LOCK_NOT_AVAILABLE => {
                self.writes.release_since(pass.start).await;
                self.lock_unchanged(mode, table, newest, now).await?;
                self.writes.release_since(pass.start).await;
                pass.failed_count += 1;
                Ok(VersionLocking::Released)
            }
            Err(error) => Err(error),
        }
    }
}
