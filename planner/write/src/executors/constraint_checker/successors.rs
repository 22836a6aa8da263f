//! Follows the changed rows of a table without a key. Their primaries remember which row has taken whose place (R60).

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use meridian_cluster::RowLockMode;
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::row_hash::unpack_hashes;
use meridian_proto::rows::decode_rows;
use meridian_proto::{Rejection, Ts, wire};

use super::ConstraintChecker;
use super::new_versions::{IDLE_READS_MAX, LockingPass, NewVersions, RowLocking, VersionLocking};
use super::successor_searches::{HashesByChunk, search_requests};
use crate::parts::row_identity::hashes_of_rows;
use crate::parts::unique::KeyHashSet;
use crate::statement_snapshot::StatementSnapshot;

/// The newest committed versions of some changed rows.
struct Successors {
    rows: RecordBatch,
    /// For each of `rows`, its hash and that of the changed row.
    links: Vec<(u128, u128)>,
    /// The hashes of the changed rows that are gone.
    deleted: KeyHashSet,
    /// Whether the primaries have told the fate of each row, apart from all equal ones.
    is_certain: bool,
}

impl ConstraintChecker {
    /// Like [`Self::lock_new_versions`]. Even if the rows cannot be followed, the versions that are known stay locked
    /// for the next attempt.
    pub(crate) async fn lock_successors(
        &mut self,
        mode: RowLockMode,
        table: &Arc<Table>,
        changed: &HashesByChunk,
        snapshot: &StatementSnapshot,
        pass: &mut LockingPass,
    ) -> Result<Option<RowLocking>, SqlError> {
        let mut last_links = Vec::new();
        let mut are_locked = true;
        let mut idle_reads = 0;
        loop {
            let now = self.renew_snapshot(snapshot).await?;
            let Some(newest) = self.find_successors(table, changed, snapshot).await? else {
                return Ok(Some(RowLocking::Busy));
            };

            // Only under its lock is a version surely the newest: its primary may not have heard of a commit before.
            if newest.links == last_links && are_locked {
                return Ok(Some(RowLocking::Changed(newest.into_versions(changed, now.ts)?)));
            }
            idle_reads = if newest.links == last_links { idle_reads + 1 } else { 0 };
            if idle_reads == IDLE_READS_MAX {
                return Err(SqlError::changed_rows());
            }

            match self.lock_versions(mode, table, &newest.rows, &now, pass).await? {
                VersionLocking::Granted(changed_again) => are_locked = changed_again.is_empty(),
                VersionLocking::Busy => return Ok(Some(RowLocking::Busy)),
                VersionLocking::Released => return Ok(None),
            }
            last_links = newest.links;
        }
    }

    async fn find_successors(
        &mut self,
        table: &Table,
        changed: &HashesByChunk,
        snapshot: &StatementSnapshot,
    ) -> Result<Option<Successors>, SqlError> {
        let search = wire::SuccessorSearch { schema_version: Some(table.schema.version.0), ..Default::default() };
        let Some(found) = self.search_successors(search_requests(changed, &search), snapshot).await? else {
            return Ok(None);
        };

        let schema = table.schema.arrow();
        let mut batches = Vec::with_capacity(found.len());
        for found in found.iter().filter(|found| !found.origins.is_empty()) {
            batches.push(decode_rows(&found.rows, &schema).map_err(Rejection::from)?);
        }
        let rows = concat_batches(&schema, &batches)?;

        let origins = found.iter().flat_map(|found| unpack_hashes(&found.origins));
        Ok(Some(Successors {
            links: hashes_of_rows(table, &rows)?.into_iter().zip(origins).collect(),
            rows,
            deleted: found.iter().flat_map(|found| unpack_hashes(&found.deleted)).collect(),
            is_certain: found.iter().all(|found| !found.has_gaps && !found.is_ambiguous),
        }))
    }
}

impl Successors {
    /// Fails the attempt unless each changed row is accounted for, and no two different ones have become equal.
    fn into_versions(self, changed: &HashesByChunk, seen_at: Ts) -> Result<NewVersions, SqlError> {
        let outdated: KeyHashSet = changed.values().flatten().copied().collect();
        let origins: HashMap<u128, u128> = self.links.iter().copied().collect();
        let have_met = self.links.iter().any(|(hash, origin)| origins[hash] != *origin);

        let mut accounted = self.deleted;
        accounted.extend(origins.values());
        if !self.is_certain || have_met || accounted != outdated {
            return Err(SqlError::changed_rows());
        }
        Ok(NewVersions { outdated, rows: self.rows, origins, seen_at })
    }
}
