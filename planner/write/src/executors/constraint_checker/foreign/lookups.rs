//! Finds the keys of a referenced table and the rows that refer to them, and locks what must stay.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch};
use arrow::compute::{concat_batches, filter_record_batch};
use futures::TryStreamExt;
use meridian_cluster::{ChunkLockSet, RowLockMode};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::row_streams::cancellable;
use meridian_proto::catalog::Table;
use meridian_proto::key_hash::as_referenced;
use meridian_proto::{ChunkId, Ts};

use super::reference::ResolvedForeignKey;
use crate::executors::constraint_checker::conversion::{equal_values, may_differ_in_padding};
use crate::executors::constraint_checker::{ConstraintChecker, LatestSnapshot, concurrent_update};
use crate::parts::unique::KeyHashSet;

impl ConstraintChecker {
    /// Locks keys of a referenced table, and returns the missing keys. In REPEATABLE READ, a new row can only refer to
    /// a key that the snapshot has too.
    pub(super) async fn find_missing_keys(
        &mut self,
        table: &Arc<Table>,
        reference: &ResolvedForeignKey,
        values: Vec<ArrayRef>,
        was_deleted: bool,
    ) -> Result<Vec<ArrayRef>, SqlError> {
        if values[0].is_empty() {
            return Ok(values);
        }

        self.lock_related(table, false).await?;
        let chunk = self.chunk_of(table);
        if let Some(chunk) = chunk {
            self.lock_referred(chunk, &reference.hashes(&values)?).await?;
        }

        let now = self.take_latest().await?;
        let mut found = self.find_existing_keys(&now, table, reference, &values).await?;
        if !was_deleted && let Some(kept) = self.kept_snapshot(&now.snapshot) {
            let seen = self.find_existing_keys(&self.read_at(kept), table, reference, &values).await?;
            found.retain(|hash| seen.contains(hash));
        }

        let missing = reference.select(&values, |hash| !found.contains(&hash))?;
        match chunk {
            Some(chunk) => self.referenced.of_chunk(chunk, &self.writes).extend(found),
            // The chunk is newer than this node's catalog was, so the keys are not locked yet.
            None if !found.is_empty() && self.chunk_of(table).is_some() => {
                return Box::pin(self.find_missing_keys(table, reference, values, was_deleted)).await;
            }
            None => {}
        }
        Ok(missing)
    }

    /// The hashes of those keys that a referenced table has.
    pub(super) async fn find_existing_keys(
        &self,
        at: &LatestSnapshot,
        table: &Arc<Table>,
        reference: &ResolvedForeignKey,
        values: &[ArrayRef],
    ) -> Result<KeyHashSet, SqlError> {
        let wanted: KeyHashSet = reference.hashes(values)?.into_iter().flatten().collect();
        let mut found = KeyHashSet::default();
        let mut batches = self.search(at, table, &reference.referred, values, true)?;
        while let Some(keys) = batches.try_next().await? {
            found.extend(reference.hashes(keys.columns())?.into_iter().flatten().filter(|hash| wanted.contains(hash)));
        }
        Ok(found)
    }

    /// A referenced table has one chunk, or none yet.
    pub(super) fn chunk_of(&self, table: &Table) -> Option<ChunkId> {
        self.node.cluster().catalog.current().chunks_of(table.id).next().map(|chunk| chunk.id)
    }

    /// Locks referenced keys, so that they exist until the end of the transaction.
    async fn lock_referred(&mut self, chunk: ChunkId, hashes: &[Option<u128>]) -> Result<(), SqlError> {
        let lock = ChunkLockSet {
            shared: hashes.iter().flatten().map(|hash| as_referenced(*hash) as u64).collect(),
            ..ChunkLockSet::default()
        };
        cancellable(&self.cancel, self.writes.lock(chunk, lock, Ts(0), self.wait)).await.map(drop)
    }

    /// Rows that refer to these keys. `wants_any`: the search ends with the first rows that it finds.
    pub(super) async fn find_referring_rows(
        &self,
        now: &LatestSnapshot,
        table: &Arc<Table>,
        reference: &ResolvedForeignKey,
        keys: &[ArrayRef],
        wants_any: bool,
    ) -> Result<RecordBatch, SqlError> {
        let wanted: KeyHashSet = reference.hashes(keys)?.into_iter().flatten().collect();
        let mut values = Vec::new();
        for (keys, (from, to)) in keys.iter().zip(reference.types.iter().zip(&reference.own_types)) {
            // A column without values does not narrow the search.
            values.push(if may_differ_in_padding(from, to) { keys.slice(0, 0) } else { equal_values(keys, from, to)? });
        }

        let mut batches = self.search(now, table, &reference.positions, &values, false)?;
        let mut found = Vec::new();
        while let Some(batch) = batches.try_next().await? {
            let points = reference.hash_references(&batch)?;
            let chosen: BooleanArray =
                points.iter().map(|hash| Some(hash.is_some_and(|hash| wanted.contains(&hash)))).collect();
            found.push(filter_record_batch(&batch, &chosen)?);
            if wants_any && chosen.true_count() > 0 {
                break;
            }
        }
        Ok(concat_batches(&table.schema.arrow(), &found)?)
    }

    /// A row that refers to one of these lost keys, or none. As in PostgreSQL, it is locked FOR KEY SHARE, which waits
    /// for a transaction that is deleting it.
    pub(super) async fn find_lasting_referrer(
        &mut self,
        table: &Arc<Table>,
        reference: &ResolvedForeignKey,
        keys: &[ArrayRef],
    ) -> Result<RecordBatch, SqlError> {
        loop {
            let now = self.take_latest().await?;
            let referring_rows = self.find_referring_rows(&now, table, reference, keys, true).await?;
            let first = referring_rows.slice(0, referring_rows.num_rows().min(1));

            let changed = self.lock_unchanged(RowLockMode::ForKeyShare, table, &first, &now.snapshot).await?;
            if changed.is_none_or(|changed| changed.is_empty()) {
                return Ok(first);
            }
            if self.transaction_snapshot.is_some() {
                return Err(concurrent_update());
            }
        }
    }
}
