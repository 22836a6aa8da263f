//! Unique keys: new rows must differ from one another and from existing rows.

use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch, UInt32Array};
use arrow::compute::{concat_batches, filter_record_batch, interleave_record_batch, take_record_batch};
use meridian_cluster::{LockWait, RowLockMode};
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::SqlError;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_proto::Rejection;
use meridian_proto::catalog::Table;
use meridian_proto::key_hash::PrehashedState;

use super::conflicts::{KeyConflicts, KeyProbe, StoredMatches};
use super::upsert::affected_twice;
use super::{ConstraintChecker, concurrent_update};
use crate::parts::table_keys::keys_of;
use crate::parts::unique::{KeyHashSet, RowKeys, UniqueKey};
use crate::parts::upsert::CompiledUpsert;
use crate::parts::writer::KeyTracker;
use crate::statement_snapshot::StatementSnapshot;
use meridian_planner_base::row_streams::cancellable;

/// Maximum number of keys that a statement remembers of its own rows. Beyond that, its own rows are looked up like
/// others.
const REMEMBERED_MAX: usize = 1 << 20;

/// The result of checking new rows against the keys.
pub(crate) struct AdmittedRows {
    /// Rows to insert.
    pub new: RecordBatch,
    /// Inserted and updated rows, in the order in which they were offered.
    pub written: RecordBatch,
    /// For each offered row, whether it is in `written`.
    pub is_written: Vec<bool>,
    /// Positions in `written` of the rows that DO UPDATE has changed.
    pub updated: Vec<usize>,
}

impl AdmittedRows {
    /// The result without any updated row.
    pub(crate) fn without_updates(new: RecordBatch, is_written: Vec<bool>) -> Self {
        Self { written: new.clone(), new, is_written, updated: Vec::new() }
    }
}

/// The outcome for new rows, up to the first rejected one.
#[derive(Default)]
struct Verdict {
    is_new: Vec<bool>,
    /// New rows that update an existing one.
    offered: Vec<u32>,
    /// For each `offered` row, the key and the row among its holders.
    held: Vec<(usize, usize)>,
    /// For each key, the values of the rows that are inserted.
    taken: Vec<KeyHashSet>,
    error: Option<SqlError>,
}

impl Verdict {
    /// Whether two offered rows have met the same holder of a key.
    fn repeats_holder(&self, holders: &[StoredMatches]) -> bool {
        let mut is_met: Vec<Vec<bool>> = holders.iter().map(|holders| vec![false; holders.rows.num_rows()]).collect();
        self.held.iter().any(|(key, holder)| std::mem::replace(&mut is_met[*key][*holder], true))
    }
}

impl KeyTracker {
    /// Compiles a table's keys; `None` if it has none.
    pub fn new(table: &Table, planning: &StatementPlanner) -> Result<Option<Self>, SqlError> {
        let keys = keys_of(table).map(|(constraint, key)| UniqueKey::try_new(table, constraint, key, planning));
        let keys = keys.collect::<Result<Vec<_>, _>>()?;
        if keys.is_empty() {
            return Ok(None);
        }
        Ok(Some(Self { seen: vec![KeyHashSet::default(); keys.len()], keys }))
    }

    /// Whether the statement remembers too many keys, so that its rows must be looked up from now on.
    pub(crate) fn is_full(&self) -> bool {
        self.seen.iter().any(|seen| seen.len() > REMEMBERED_MAX)
    }

    pub(crate) fn forget(&mut self) {
        self.seen.iter_mut().for_each(KeyHashSet::clear);
    }

    /// Judges new rows in their order. `hashes` has one entry for each key; `holders` too, or none.
    fn judge(
        &self,
        hashes: &[RowKeys],
        holders: &[StoredMatches],
        upsert: Option<&CompiledUpsert>,
        violated: impl Fn(&UniqueKey, usize) -> SqlError,
    ) -> Verdict {
        let is_arbiter: Vec<bool> =
            self.keys.iter().map(|key| upsert.is_some_and(|upsert| upsert.arbiters.contains(&key.name))).collect();
        let none = KeyHashSet::with_capacity_and_hasher(hashes[0].len(), PrehashedState::default());
        let mut verdict = Verdict { taken: vec![none; self.keys.len()], ..Verdict::default() };
        for row in 0..hashes[0].len() {
            let conflict = |key: usize| {
                let hash = hashes[key][row]?;
                let is_own = self.seen[key].contains(&hash) || verdict.taken[key].contains(&hash);
                if is_own {
                    Some((key, None))
                } else {
                    holders.get(key)?.by_hash.get(&hash).map(|holder| (key, Some(*holder)))
                }
            };

            let found = (0..self.keys.len()).filter_map(conflict).min_by_key(|(key, _)| !is_arbiter[*key]);
            verdict.is_new.push(found.is_none());
            match found {
                None => verdict.taken.iter_mut().zip(hashes).for_each(|(taken, hashes)| taken.extend(hashes[row])),
                Some((key, _)) if !is_arbiter[key] => {
                    return Verdict { error: Some(violated(&self.keys[key], row)), ..verdict };
                }
                Some(_) if !upsert.is_some_and(CompiledUpsert::changes_rows) => {}
                Some((_, None)) => return Verdict { error: Some(affected_twice()), ..verdict },
                Some((key, Some(holder))) => {
                    verdict.offered.push(row as u32);
                    verdict.held.push((key, holder));
                }
            }
        }
        verdict
    }

    /// Admits rows whose keys no stored row has.
    fn admit_free(
        &mut self,
        table: &Table,
        rows: &RecordBatch,
        hashes: &[RowKeys],
        upsert: Option<&CompiledUpsert>,
        format: &FormatSettings,
    ) -> Result<AdmittedRows, SqlError> {
        if self.remember_distinct(hashes) {
            return Ok(AdmittedRows::without_updates(rows.clone(), vec![true; rows.num_rows()]));
        }

        let verdict = self.judge(hashes, &[], upsert, |key, row| key.describe_violation(table, rows, row, format));
        verdict.error.map_or(Ok(()), Err)?;
        self.seen.iter_mut().zip(verdict.taken).for_each(|(seen, taken)| seen.extend(taken));
        let new = if verdict.is_new.contains(&false) {
            filter_record_batch(rows, &BooleanArray::from(verdict.is_new.clone()))?
        } else {
            rows.clone()
        };
        Ok(AdmittedRows::without_updates(new, verdict.is_new))
    }

    /// Notes the hashes if all are new to the statement, with one probe for each. Otherwise it notes none.
    fn remember_distinct(&mut self, hashes: &[RowKeys]) -> bool {
        let repeated = self.seen.iter_mut().zip(hashes).enumerate().find_map(|(key, (seen, hashes))| {
            seen.reserve(hashes.len());
            Some((key, hashes.iter().position(|hash| hash.is_some_and(|hash| !seen.insert(hash)))?))
        });
        let Some((key, row)) = repeated else { return true };
        let noted = hashes[..key].iter().map(Vec::as_slice).chain([&hashes[key][..row]]);
        for (seen, hashes) in self.seen.iter_mut().zip(noted) {
            for hash in hashes.iter().flatten() {
                seen.remove(hash);
            }
        }
        false
    }

    pub(super) fn probes<'a>(
        &'a self,
        table: &'a Arc<Table>,
        rows: &'a RecordBatch,
        hashes: &'a [RowKeys],
        needs_rows: bool,
    ) -> Vec<KeyProbe<'a>> {
        self.keys.iter().zip(hashes).map(|(key, hashes)| KeyProbe { table, key, rows, hashes, needs_rows }).collect()
    }

    /// Notes the keys of updated rows, which must differ from the keys of the statement's other rows.
    fn remember(&mut self, table: &Table, rows: &RecordBatch, format: &FormatSettings) -> Result<(), SqlError> {
        for (key, seen) in self.keys.iter().zip(&mut self.seen) {
            let hashes = key.hashes(rows)?;
            seen.reserve(hashes.len());
            if let Some(row) = hashes.into_iter().position(|hash| hash.is_some_and(|hash| !seen.insert(hash))) {
                return Err(key.describe_violation(table, rows, row, format));
            }
        }
        Ok(())
    }

    /// The hashes of rows, for each key.
    pub(super) fn hashes(&self, rows: &RecordBatch) -> Result<Vec<RowKeys>, SqlError> {
        self.keys.iter().map(|key| key.hashes(rows)).collect()
    }

    /// Whether each new row has the keys of the old row at its position.
    pub(super) fn keeps_keys(&self, old: &RecordBatch, new: &RecordBatch) -> Result<bool, SqlError> {
        Ok(self.keeps_key_columns(old, new) || self.hashes(old)? == self.hashes(new)?)
    }

    /// Whether the bytes of the columns alone show that. Comparing them is much faster than hashing them.
    fn keeps_key_columns(&self, old: &RecordBatch, new: &RecordBatch) -> bool {
        let is_kept = |position: &usize| old.column(*position) == new.column(*position);
        old.num_rows() == new.num_rows()
            && self.keys.iter().all(|key| key.is_plain && key.positions.iter().all(is_kept))
    }

    fn has_distinct_keys(&self, rows: &RecordBatch) -> Result<bool, SqlError> {
        for key in &self.keys {
            let mut seen = KeyHashSet::with_capacity_and_hasher(rows.num_rows(), PrehashedState::default());
            if !key.hashes(rows)?.into_iter().flatten().all(|hash| seen.insert(hash)) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl ConstraintChecker {
    /// Locks the keys of rows that will be admitted in several parts.
    pub(crate) async fn lock_ahead(&mut self, table: &Arc<Table>, rows: &RecordBatch) -> Result<(), SqlError> {
        let Some(tracker) = self.compile_keys(table)? else { return Ok(()) };
        self.lock_keys(table, rows, &tracker.hashes(rows)?).await
    }

    /// Checks whether the keys of new rows are free. A row whose key exists is rejected, skipped, or changes the
    /// existing row, depending on ON CONFLICT.
    pub(crate) async fn admit(
        &mut self,
        tracker: &mut KeyTracker,
        table: &Arc<Table>,
        rows: &RecordBatch,
        upsert: Option<&CompiledUpsert>,
    ) -> Result<AdmittedRows, SqlError> {
        // Many transactions make sure of the same row of a plain table by DO NOTHING. Data nodes of release 0.3.0 would
        // keep the key's lock, and so queue them all.
        let looks_first =
            table.hypertable().is_none() && self.transaction_snapshot.is_none() && !self.writes.releases_locks_early();
        let Some(skipping) = upsert.filter(|upsert| looks_first && !upsert.changes_rows()) else {
            return self.admit_locked(tracker, table, rows, upsert).await;
        };

        let now = self.new_snapshot().await?;
        let mut is_absent = vec![true; rows.num_rows()];
        for key in tracker.keys.iter().filter(|key| skipping.arbiters.contains(&key.name)) {
            let hashes = key.hashes(rows)?;
            let there = self.find_at(&now, KeyProbe { table, key, rows, hashes: &hashes, needs_rows: false }).await?;
            for (is_absent, hash) in is_absent.iter_mut().zip(hashes) {
                *is_absent &= hash.is_none_or(|hash| !there.by_hash.contains_key(&hash));
            }
        }

        let absent = filter_record_batch(rows, &BooleanArray::from(is_absent.clone()))?;
        let AdmittedRows { new, is_written, .. } = self.admit_locked(tracker, table, &absent, upsert).await?;
        let mut of_absent = is_written.into_iter();
        let is_written = is_absent.into_iter().map(|is_absent| is_absent && of_absent.next() == Some(true)).collect();
        Ok(AdmittedRows::without_updates(new, is_written))
    }

    /// Forgets the keys of `rows` that the statement has written, and that a trigger has deleted or changed since. All
    /// earlier rows of the statement must have been sent.
    pub(crate) async fn forget_deleted(
        &mut self,
        tracker: &mut KeyTracker,
        table: &Arc<Table>,
        rows: &RecordBatch,
    ) -> Result<(), SqlError> {
        for (key, seen) in tracker.keys.iter().zip(&mut tracker.seen) {
            let mut hashes = key.hashes(rows)?;
            hashes.iter_mut().for_each(|hash| *hash = hash.filter(|hash| seen.contains(hash)));
            if hashes.iter().all(Option::is_none) {
                continue;
            }

            self.writes.wait_for_answers().await?;
            let now = self.new_snapshot().await?;
            let there = self.find_at(&now, KeyProbe { table, key, rows, hashes: &hashes, needs_rows: false }).await?;
            for hash in hashes.iter().flatten().filter(|hash| !there.by_hash.contains_key(*hash)) {
                seen.remove(hash);
            }
        }
        Ok(())
    }

    async fn admit_locked(
        &mut self,
        tracker: &mut KeyTracker,
        table: &Arc<Table>,
        rows: &RecordBatch,
        upsert: Option<&CompiledUpsert>,
    ) -> Result<AdmittedRows, SqlError> {
        let hashes = tracker.hashes(rows)?;
        let needs_rows = upsert.is_some_and(|upsert| upsert.changes_rows() || self.transaction_snapshot.is_some());
        let probes = tracker.probes(table, rows, &hashes, needs_rows);
        let mut of_all = match upsert {
            Some(upsert) => Box::pin(self.lock_for_upsert(&probes, upsert)).await?,
            None => Box::pin(self.lock_and_find(&probes)).await?,
        };

        if of_all.is_none() {
            return tracker.admit_free(table, rows, &hashes, upsert, &self.environment.format);
        }

        let mut admitted = Vec::new();
        let mut parts = vec![(rows.clone(), hashes)];
        while let Some((part, hashes)) = parts.pop().filter(|(part, _)| part.num_rows() > 0) {
            let conflicts = match of_all.take() {
                Some(conflicts) => conflicts,
                None => self.find_now(&tracker.probes(table, &part, &hashes, needs_rows)).await?,
            };

            if let Some(together) = self.admit_together(tracker, table, &part, &hashes, conflicts, upsert).await? {
                admitted.push(together);
                continue;
            }

            let half = part.num_rows() / 2;
            for rows in [part.slice(half, part.num_rows() - half), part.slice(0, half)] {
                let hashes = tracker.hashes(&rows)?;
                parts.push((rows, hashes));
            }
        }

        let mut updated = Vec::new();
        let mut start = 0;
        for part in &admitted {
            updated.extend(part.updated.iter().map(|row| start + row));
            start += part.written.num_rows();
        }

        Ok(AdmittedRows {
            updated,
            new: concat_batches(rows.schema_ref(), admitted.iter().map(|part| &part.new))?,
            written: concat_batches(rows.schema_ref(), admitted.iter().map(|part| &part.written))?,
            is_written: admitted.into_iter().flat_map(|part| part.is_written).collect(),
        })
    }

    /// Admits rows by one lookup. `None` if the outcome for a row may depend on the update by an earlier one.
    async fn admit_together(
        &mut self,
        tracker: &mut KeyTracker,
        table: &Arc<Table>,
        rows: &RecordBatch,
        hashes: &[RowKeys],
        conflicts: KeyConflicts,
        upsert: Option<&CompiledUpsert>,
    ) -> Result<Option<AdmittedRows>, SqlError> {
        let KeyConflicts { by_key: holders, snapshot, has_locked_rows } = conflicts;
        let format = Arc::clone(&self.environment.format);
        let upsert_at = upsert.zip(snapshot.as_ref());
        if let Some((upsert, snapshot)) = upsert_at {
            for (probe, there) in tracker.probes(table, rows, hashes, true).into_iter().zip(&holders) {
                if upsert.arbiters.contains(&probe.key.name) {
                    Box::pin(self.check_visible(snapshot, probe, there)).await?;
                }
            }
        }

        let verdict =
            tracker.judge(hashes, &holders, upsert, |key, row| key.describe_violation(table, rows, row, &format));
        let mut updated = None;
        if !verdict.held.is_empty()
            && let Some((upsert, snapshot)) = upsert_at
        {
            let held = interleave_record_batch(
                &holders.iter().map(|holders| &holders.rows).collect::<Vec<_>>(),
                &verdict.held,
            )?;
            let offered = take_record_batch(rows, &UInt32Array::from(verdict.offered.clone()))?;
            let lent = self.lend_to_calls(table, &held)?;
            let applied = upsert.apply(self, &held, &offered).await;
            Box::pin(self.reclaim_from_calls(table, lent, applied.as_ref().ok().map(|(_, deleted, _)| deleted)))
                .await?;
            let (chosen, deleted, changed) = applied?;
            if rows.num_rows() > 1 && (verdict.repeats_holder(&holders) || !tracker.keeps_keys(&deleted, &changed)?) {
                return Ok(None);
            }
            updated = Some((chosen, deleted, changed, snapshot));
        }

        verdict.error.map_or(Ok(()), Err)?;
        tracker.seen.iter_mut().zip(verdict.taken).for_each(|(seen, taken)| seen.extend(taken));
        let is_new = BooleanArray::from(verdict.is_new.clone());
        let new = filter_record_batch(rows, &is_new)?;
        let Some((chosen, deleted, changed, snapshot)) = updated else {
            return Ok(Some(AdmittedRows::without_updates(new, verdict.is_new)));
        };

        let (passed, deleted, changed) = self.fire_before(table, deleted, changed, snapshot).await?;
        if let Some(upsert) = upsert {
            upsert.policies.new_rows.check(&changed).await?;
        }

        let chosen: Vec<usize> = chosen
            .values()
            .set_indices()
            .zip(passed.values())
            .filter_map(|(row, passes)| passes.then_some(row))
            .collect();
        tracker.remember(table, &changed, &format)?;

        // Such an update keeps its keys and covers the whole batch, so no later search needs its rows.
        if self.precedes_commit && has_locked_rows {
            self.writes.expect_commit();
        }
        Box::pin(self.apply(table, deleted, changed.clone(), snapshot)).await?;

        // For each offered row, its place in `rows` (0) or in `changed` (1), unless it is skipped.
        let mut sources = vec![None; rows.num_rows()];
        for row in is_new.values().set_indices() {
            sources[row] = Some((0, row));
        }
        for (at, row) in chosen.into_iter().enumerate() {
            sources[verdict.offered[row] as usize] = Some((1, at));
        }

        let is_written = sources.iter().map(Option::is_some).collect();
        let order: Vec<(usize, usize)> = sources.into_iter().flatten().collect();
        let updated = (0..order.len()).filter(|at| order[*at].0 == 1).collect();
        let written = interleave_record_batch(&[rows, &changed], &order)?;
        Ok(Some(AdmittedRows { new, written, is_written, updated }))
    }

    /// Fails with 40001 if a new row meets one that a REPEATABLE READ transaction cannot see.
    pub(super) async fn check_visible(
        &mut self,
        now: &StatementSnapshot,
        probe: KeyProbe<'_>,
        there: &StoredMatches,
    ) -> Result<(), SqlError> {
        let Some(kept) = self.kept_snapshot(now) else { return Ok(()) };
        if there.by_hash.is_empty() {
            return Ok(());
        }

        let then = self.find_at(&kept, probe).await?;
        let row = |stored: &StoredMatches, hash: &u128| stored.by_hash.get(hash).map(|row| stored.rows.slice(*row, 1));
        if there.by_hash.keys().any(|hash| row(there, hash) != row(&then, hash)) {
            return Err(concurrent_update());
        }

        // Equal values may still be another version. Only a lock waits for the outcome of an open transaction's change.
        if self.may_have_changed(probe.table, &there.rows, &kept).await? {
            self.lock_rows(RowLockMode::ForShare, probe.table, &there.rows, &kept).await?;
        }
        Ok(())
    }

    /// Whether another transaction has replaced one of the rows since a snapshot, or is about to. Nothing is locked.
    async fn may_have_changed(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<bool, SqlError> {
        let mut checks = self.row_locks(RowLockMode::ForShare, table, rows, snapshot).await?;
        for (_, check) in &mut checks {
            check.shared.clear();
            check.priority = 0;
        }

        let checked = async {
            match self.writes.lock_many(checks, snapshot.ts, LockWait::No).await {
                Err(Rejection::Conflict(_)) => Ok(true),
                answers => answers.map(|answers| answers.is_none()),
            }
        };
        cancellable(&self.cancel, Box::pin(checked)).await
    }

    /// Locks the keys that a change adds to the table or takes from it. The old rows' locks include their plain keys.
    async fn lock_moving_keys(
        &mut self,
        tracker: &KeyTracker,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
    ) -> Result<(), SqlError> {
        let mut going = tracker.hashes(deleted)?;
        let mut coming = tracker.hashes(inserted)?;
        let old: KeyHashSet = going.iter().flatten().flatten().copied().collect();
        let kept: KeyHashSet = coming.iter().flatten().flatten().copied().filter(|hash| old.contains(hash)).collect();
        for hash in going.iter_mut().chain(&mut coming).flatten() {
            hash.take_if(|hash| kept.contains(hash));
        }

        let going: Vec<RowKeys> =
            going.into_iter().zip(&tracker.keys).filter(|(_, key)| !key.is_plain).map(|(hashes, _)| hashes).collect();
        self.lock_keys(table, deleted, &going).await?;
        self.lock_keys(table, inserted, &coming).await
    }

    /// Checks the keys of changed rows. Keys that are new to the table must be free once the old rows are deleted.
    pub(crate) async fn check_keys_of_change(
        &mut self,
        tracker: &KeyTracker,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
    ) -> Result<(), SqlError> {
        // No key then comes or goes, so none needs a lock or a search.
        if tracker.keeps_key_columns(deleted, inserted) && tracker.has_distinct_keys(inserted)? {
            return Ok(());
        }

        let format = &Arc::clone(&self.environment.format);
        self.lock_moving_keys(tracker, table, deleted, inserted).await?;
        let mut now = None;
        for key in &tracker.keys {
            let freed: KeyHashSet = key.hashes(deleted)?.into_iter().flatten().collect();
            let mut hashes = key.hashes(inserted)?;
            let mut own = KeyHashSet::default();
            for (row, hash) in hashes.iter_mut().enumerate() {
                let Some(taken) = *hash else { continue };
                if !own.insert(taken) {
                    return Err(key.describe_violation(table, inserted, row, format));
                }
                if freed.contains(&taken) {
                    *hash = None;
                }
            }

            if hashes.iter().all(Option::is_none) {
                continue;
            }

            let now = match &mut now {
                Some(now) => now,
                none => none.insert(self.new_snapshot().await?),
            };

            let there =
                self.find_at(now, KeyProbe { table, key, rows: inserted, hashes: &hashes, needs_rows: false }).await?;
            let is_taken = |hash: &Option<u128>| hash.is_some_and(|hash| there.by_hash.contains_key(&hash));
            if let Some(row) = hashes.iter().position(is_taken) {
                return Err(key.describe_violation(table, inserted, row, format));
            }
        }
        Ok(())
    }
}
