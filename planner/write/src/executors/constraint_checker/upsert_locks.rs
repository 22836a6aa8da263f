//! The locks of new rows whose keys may exist. A key is locked while its row is searched. If a row is found, the key
//! stays locked only together with that row, and never while the statement waits for it (R57, R58).

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::{concat_batches, take_record_batch};
use meridian_cluster::{LockMark, LockWait, RowLockMode};
use meridian_planner_base::error::SqlError;
use meridian_proto::ChunkId;
use meridian_proto::catalog::Table;

use super::ConstraintChecker;
use super::conflicts::{KeyConflicts, KeyLookup, KeyProbe, key_locked};
use crate::parts::row_identity::hashes_of_rows;
use crate::parts::table_keys::keys_of;
use crate::parts::unique::RowKeys;
use crate::parts::upsert::{CompiledUpsert, UpsertUpdate};

/// Most searches for one batch. Each further one follows another transaction's change of a found row.
const SEARCHES_MAX: usize = 100;
/// Most rows of a batch whose search also locks rows. A shard hashes them without a pause, and a larger batch hardly
/// notices a further round trip.
const ROWS_LOCKED_IN_SEARCH_MAX: usize = 1024;

/// The keys of a batch, from the first request for their locks on.
pub(super) struct LockedKeys<'a> {
    pub probes: &'a [KeyProbe<'a>],
    /// The numbers of each chunk's rows.
    pub parts: Vec<(ChunkId, UInt32Array)>,
    mark: LockMark,
    search_count: usize,
    /// Whether a search may have locked rows, which no order of chunks has governed.
    may_have_rows: bool,
}

impl ConstraintChecker {
    /// Like [`Self::lock_and_find`]. The rows that DO UPDATE meets are locked too. Skipped rows keep no lock.
    pub(super) async fn lock_for_upsert(
        &mut self,
        probes: &[KeyProbe<'_>],
        upsert: &CompiledUpsert,
    ) -> Result<Option<KeyConflicts>, SqlError> {
        self.upserted_rows.clear();
        let mut keys = self.begin_key_locks(probes).await?;

        // A wait for a later chunk would hold the keys that exist in earlier ones.
        let wait = if keys.parts.len() > 1 { LockWait::No } else { self.wait };
        match self.lock_keys_and_rows(&mut keys, upsert, wait).await? {
            KeyLookup::Free => Ok(None),
            KeyLookup::Found(conflicts) => Ok(Some(conflicts)),
            KeyLookup::Busy => Box::pin(self.lock_chunk_by_chunk(&keys, upsert)).await,
        }
    }

    pub(super) async fn begin_key_locks<'a>(&mut self, probes: &'a [KeyProbe<'a>]) -> Result<LockedKeys<'a>, SqlError> {
        let parts = self.split_keys_by_chunk(probes).await?;
        Ok(LockedKeys { probes, parts, mark: self.writes.mark_locks(), search_count: 0, may_have_rows: false })
    }

    async fn lock_chunk_by_chunk(
        &mut self,
        all: &LockedKeys<'_>,
        upsert: &CompiledUpsert,
    ) -> Result<Option<KeyConflicts>, SqlError> {
        let mut found: Option<KeyConflicts> = None;
        for (_, numbers) in &all.parts {
            let rows = take_record_batch(all.probes[0].rows, numbers)?;
            let select =
                |probe: &KeyProbe<'_>| numbers.values().iter().map(|row| probe.hashes[*row as usize]).collect();
            let hashes: Vec<RowKeys> = all.probes.iter().map(select).collect();
            let probes: Vec<_> = all
                .probes
                .iter()
                .zip(&hashes)
                .map(|(probe, hashes)| KeyProbe { rows: &rows, hashes, ..*probe })
                .collect();

            let mut keys = self.begin_key_locks(&probes).await?;
            match (self.lock_keys_and_rows(&mut keys, upsert, self.wait).await?, &mut found) {
                (KeyLookup::Free, _) => {}
                (KeyLookup::Found(conflicts), None) => found = Some(conflicts),
                (KeyLookup::Found(later), Some(earlier)) => earlier.append(later)?,
                (KeyLookup::Busy, _) => return Err(key_locked()),
            }
        }
        Ok(found)
    }

    /// `wait` is for the keys only.
    async fn lock_keys_and_rows(
        &mut self,
        keys: &mut LockedKeys<'_>,
        upsert: &CompiledUpsert,
        wait: LockWait,
    ) -> Result<KeyLookup, SqlError> {
        let table = keys.probes[0].table;
        loop {
            let locks_rows = self.may_lock_rows_in_search(keys, upsert);
            keys.may_have_rows |= locks_rows;
            let conflicts = match self.look_up_keys(keys.probes, &keys.parts, wait, locks_rows).await? {
                KeyLookup::Found(conflicts) => conflicts,
                KeyLookup::Free => return Ok(KeyLookup::Free),
                KeyLookup::Busy => {
                    self.release_all_keys(keys).await;
                    return Ok(KeyLookup::Busy);
                }
            };
            let Some(update) = &upsert.update else {
                self.release_skipped(keys, &conflicts, upsert).await;
                return Ok(KeyLookup::Found(conflicts));
            };

            let of_arbiters = keys.probes.iter().zip(&conflicts.by_key).filter(|(probe, _)| is_arbiter(probe, upsert));
            let stored = concat_batches(keys.probes[0].rows.schema_ref(), of_arbiters.map(|(_, found)| &found.rows))?;
            if !self.lock_found_rows(keys, pick_mode(table, update), &stored, &conflicts).await? {
                continue;
            }

            if update.has_condition {
                // The condition may leave a row as it is. Its lock alone keeps its key in the table.
                let is_found = |key: usize, hash: &u128| {
                    is_arbiter(&keys.probes[key], upsert) && conflicts.by_key[key].by_hash.contains_key(hash)
                };
                self.release_keys(keys, is_found).await;
            }
            return Ok(KeyLookup::Found(conflicts));
        }
    }

    /// Whether the search can take the locks of DO UPDATE, as it does for most upserts (R57).
    fn may_lock_rows_in_search(&self, keys: &LockedKeys<'_>, upsert: &CompiledUpsert) -> bool {
        let ([probe], Some(update)) = (keys.probes, &upsert.update) else { return false };
        keys.search_count == 0
            && self.writes.releases_locks_early()
            && probe.key.is_plain
            && is_arbiter(probe, upsert)
            && probe.rows.num_rows() <= ROWS_LOCKED_IN_SEARCH_MAX
            && pick_mode(probe.table, update) == RowLockMode::Update
    }

    /// Locks stored rows that a search has found. Returns false if the keys must be locked and searched again.
    pub(super) async fn lock_found_rows(
        &mut self,
        keys: &mut LockedKeys<'_>,
        mode: RowLockMode,
        rows: &RecordBatch,
        conflicts: &KeyConflicts,
    ) -> Result<bool, SqlError> {
        let table = keys.probes[0].table;
        let snapshot = conflicts.snapshot.as_ref().expect("a search for whole rows has a snapshot");

        let changed = if conflicts.has_locked_rows {
            Some(HashSet::new())
        } else {
            let wait = std::mem::replace(&mut self.wait, LockWait::No);
            let changed = self.lock_unchanged(mode, table, rows, snapshot).await;
            self.wait = wait;
            changed?
        };

        match changed {
            Some(changed) if changed.is_empty() => {
                if matches!(mode, RowLockMode::Update | RowLockMode::Delete) {
                    self.upserted_rows.entry(table.id).or_default().extend(hashes_of_rows(table, rows)?);
                }
                return Ok(true);
            }
            Some(_) => {}
            None => {
                self.release_all_keys(keys).await;
                // The statement may never return to this row, so it reserves no place in the row's queue.
                let priority = std::mem::take(&mut self.priority);
                let waited = self.lock_unchanged(mode, table, rows, snapshot).await;
                self.priority = priority;
                waited?;
            }
        }

        keys.search_count += 1;
        if keys.search_count < SEARCHES_MAX { Ok(false) } else { Err(SqlError::changed_rows()) }
    }

    /// Releases all keys of the rows that DO NOTHING skips, unless another row of the batch has them too.
    async fn release_skipped(&mut self, keys: &LockedKeys<'_>, conflicts: &KeyConflicts, upsert: &CompiledUpsert) {
        let mut is_skipped = vec![false; keys.probes[0].rows.num_rows()];
        for (probe, found) in keys.probes.iter().zip(&conflicts.by_key).filter(|(probe, _)| is_arbiter(probe, upsert)) {
            for (is_skipped, hash) in is_skipped.iter_mut().zip(probe.hashes) {
                *is_skipped |= hash.is_some_and(|hash| found.by_hash.contains_key(&hash));
            }
        }

        let mut chunks = Vec::new();
        for (chunk, numbers) in &keys.parts {
            let rows = numbers.values().iter().map(|row| *row as usize);
            let (skipped, others): (Vec<_>, Vec<_>) = rows.partition(|row| is_skipped[*row]);
            if others.is_empty() {
                chunks.push((*chunk, None));
            } else if !skipped.is_empty() {
                let needed: HashSet<u64> = locks_of(keys.probes, &others).collect();
                let unneeded = locks_of(keys.probes, &skipped).filter(|lock| !needed.contains(lock));
                chunks.push((*chunk, Some(unneeded.collect())));
            }
        }
        self.writes.release_in_chunks(keys.mark, chunks).await;
    }

    /// A wait follows, so the rows that a search has locked go too. They may lie in later chunks than the awaited one.
    async fn release_all_keys(&mut self, keys: &mut LockedKeys<'_>) {
        if std::mem::take(&mut keys.may_have_rows) {
            let whole_chunks = keys.parts.iter().map(|(chunk, _)| (*chunk, None)).collect();
            self.writes.release_in_chunks(keys.mark, whole_chunks).await;
        } else {
            self.release_keys(keys, |_, _| true).await;
        }
    }

    /// Releases the keys that are chosen by their probe's index and their hash. No routine has run since the mark, so
    /// no write relies on them.
    async fn release_keys(&mut self, keys: &LockedKeys<'_>, is_chosen: impl Fn(usize, &u128) -> bool) {
        let mut chunks = Vec::new();
        for (chunk, numbers) in &keys.parts {
            let mut locks = Vec::new();
            for (key, probe) in keys.probes.iter().enumerate() {
                let hashes = numbers.values().iter().filter_map(|row| probe.hashes[*row as usize]);
                locks.extend(hashes.filter(|hash| is_chosen(key, hash)).map(|hash| hash as u64));
            }

            if !locks.is_empty() {
                chunks.push((*chunk, Some(locks)));
            }
        }
        self.writes.release_in_chunks(keys.mark, chunks).await;
    }
}

/// As in PostgreSQL, the columns after SET decide between the two strengths, and not their values.
fn pick_mode(table: &Arc<Table>, update: &UpsertUpdate) -> RowLockMode {
    let is_in_key = |position: &usize| {
        let column = table.schema.columns[*position].id;
        keys_of(table).any(|(constraint, key)| key.is_plain() && constraint.columns.contains(&column))
    };
    match (update.given.iter().any(is_in_key), update.has_condition) {
        (false, false) => RowLockMode::Update,
        (false, true) => RowLockMode::ForNoKeyUpdate,
        (true, false) => RowLockMode::Delete,
        (true, true) => RowLockMode::ForUpdate,
    }
}

fn is_arbiter(probe: &KeyProbe<'_>, upsert: &CompiledUpsert) -> bool {
    upsert.arbiters.contains(&probe.key.name)
}

fn locks_of(probes: &[KeyProbe<'_>], rows: &[usize]) -> impl Iterator<Item = u64> {
    probes.iter().flat_map(move |probe| rows.iter().filter_map(move |row| Some(probe.hashes[*row]? as u64)))
}
