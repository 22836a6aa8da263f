//! Deletes ranges of time without naming their rows, under locks on whole chunks (R85).

use meridian_proto::catalog::Table;
use meridian_proto::{ChunkId, Rejection, wire};

use super::locks::ChunkLockSet;
use super::{StatementStamp, Transaction};
use crate::lock_wait::LockWait;

impl Transaction {
    /// Writes tombstones, as intents, for all rows that the statement sees in a range of times of each chunk (R85).
    /// Returns false if a chunk is in use, or such a row has changed. The transaction must then be aborted.
    pub async fn delete_ranges(
        &mut self,
        table: &Table,
        ranges: &[(ChunkId, (i64, i64))],
        stamp: StatementStamp,
    ) -> Result<bool, Rejection> {
        if !self.releases_locks_early() {
            return Ok(false);
        }

        let mut tombstones = Vec::with_capacity(ranges.len());
        let mut locks = Vec::with_capacity(ranges.len());
        for (chunk, (first, last)) in ranges {
            let (time_min, time_max) = (Some(*first), Some(*last));
            let rows = wire::DeletedRows { time_min, time_max, all: true, ..wire::DeletedRows::default() };
            locks.push((*chunk, ChunkLockSet { unchanged: Some(rows.clone()), ..ChunkLockSet::default() }));
            tombstones.push((*chunk, rows));
        }

        match self.lock_many(locks, stamp.snapshot, LockWait::No).await {
            Ok(Some(_)) => {}
            Ok(None) | Err(Rejection::Conflict(_)) => return Ok(false),
            Err(rejection) => return Err(rejection),
        }
        self.send_named_tombstones(table, tombstones, stamp).await?;
        Ok(true)
    }
}
