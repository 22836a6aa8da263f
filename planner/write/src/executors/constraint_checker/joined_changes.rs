//! Changes rows by many executions of one statement, each of which names a key. The versions of a row follow one
//! another in memory, and only the last one is written.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch, UInt32Array};
use arrow::compute::{concat_batches, filter_record_batch, interleave_record_batch, take_record_batch};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::row_streams::check;
use meridian_proto::catalog::Table;
use meridian_proto::key_hash::PrehashedState;

use super::ConstraintChecker;
use super::conflicts::{KeyProbe, StoredMatches};
use crate::parts::row_identity::hashes_of_rows;
use crate::parts::upsert::CompiledUpsert;
use crate::parts::writer::KeyTracker;
use crate::statement_snapshot::StatementSnapshot;

pub(crate) struct KeyedExecutions<'a> {
    pub table: &'a Arc<Table>,
    pub tracker: &'a KeyTracker,
    /// Index among the tracker's keys of the one that the executions name. No change may set a column of any key.
    pub key: usize,
    /// A whole row for each execution. That of an UPDATE or DELETE has only the key.
    pub offered: &'a RecordBatch,
    /// The offered rows, each followed by the variables of its execution.
    pub inputs: &'a RecordBatch,
    pub change: &'a CompiledUpsert,
}

/// The executions that name one value of the key.
struct KeyRun {
    /// `None` for a key with a NULL, which equals no other.
    hash: Option<u128>,
    executions: Vec<u32>,
}

/// A row, and the executions that are still to change it.
struct RowHistory<'a> {
    /// The index of a batch of first versions, and the row within that batch.
    origin: (usize, usize),
    executions: &'a [u32],
}

/// The last version of each history.
struct LastVersions {
    rows: RecordBatch,
    is_changed: Vec<bool>,
}

/// Indexes of the batches of first versions.
const STORED: usize = 0;
const OFFERED: usize = 1;

impl ConstraintChecker {
    /// ON CONFLICT DO UPDATE. Returns the new rows, which the caller must insert.
    pub(crate) async fn upsert_joined(&mut self, executions: &KeyedExecutions<'_>) -> Result<RecordBatch, SqlError> {
        let KeyedExecutions { table, tracker, key, offered, change, .. } = *executions;
        let runs = executions.group_by_key()?;
        let first_rows = take_first_rows(offered, &runs)?;
        let hashes = tracker.hashes(&first_rows)?;
        let probes = tracker.probes(table, &first_rows, &hashes, true);

        let no_matches = StoredMatches { rows: offered.slice(0, 0), by_hash: HashMap::default() };
        let conflicts = Box::pin(self.lock_for_upsert(&probes, change)).await?;
        let stored = conflicts.as_ref().map_or(&no_matches, |conflicts| &conflicts.by_key[key]);
        let histories = sort_histories(runs.iter().map(|run| run.change_of(stored).unwrap_or_else(|| run.insertion())));
        let last = self.follow_histories(executions, &histories, &[&stored.rows, offered]).await?;

        if let Some(snapshot) = conflicts.as_ref().and_then(|conflicts| conflicts.snapshot.as_ref()) {
            let (deleted, inserted) = last.pair_with(&histories, &stored.rows)?;
            self.replace_if_any(table, &deleted, &inserted, snapshot).await?;
        }
        let is_new: BooleanArray = histories.iter().map(|history| Some(history.origin.0 == OFFERED)).collect();
        Ok(filter_record_batch(&last.rows, &is_new)?)
    }

    /// UPDATE or DELETE. Only the rows that change are locked, and it is a conflict if one has changed meanwhile.
    pub(crate) async fn change_joined(
        &mut self,
        executions: &KeyedExecutions<'_>,
        deletes: bool,
        snapshot: &StatementSnapshot,
    ) -> Result<(), SqlError> {
        let KeyedExecutions { table, tracker, key, offered, .. } = *executions;
        let runs = executions.group_by_key()?;
        let first_rows = take_first_rows(offered, &runs)?;
        let hashes: Vec<_> = runs.iter().map(|run| run.hash).collect();

        // A search by the shards would create the chunks of absent keys.
        let probe = KeyProbe { table, key: &tracker.keys[key], rows: &first_rows, hashes: &hashes, needs_rows: true };
        let mut stored = Box::pin(self.find_by_scan(snapshot, probe)).await?;
        stored.rows = RecordBatch::try_new(table.schema.arrow(), stored.rows.columns().to_vec())?;

        let histories = sort_histories(runs.iter().filter_map(|run| run.change_of(&stored)));
        if histories.is_empty() {
            return Ok(());
        }
        let last = self.follow_histories(executions, &histories, &[&stored.rows]).await?;
        let (deleted, changed) = last.pair_with(&histories, &stored.rows)?;
        let inserted = if deletes { changed.slice(0, 0) } else { changed };

        // An execution follows the waits of the earlier ones. So it must find a row that a lock's holder has written.
        let has_missed = deleted.num_rows() < hashes.iter().flatten().count();
        if has_missed && deleted.num_rows() > 0 {
            Box::pin(self.lock_change(table, &deleted, &inserted, snapshot)).await?;
            Box::pin(self.check_same_rows(probe, &stored.rows, snapshot)).await?;
        }
        self.replace_if_any(table, &deleted, &inserted, snapshot).await
    }

    /// It is a conflict if a new snapshot has other rows with these keys than `first` had.
    async fn check_same_rows(
        &mut self,
        probe: KeyProbe<'_>,
        earlier: &RecordBatch,
        first: &StatementSnapshot,
    ) -> Result<(), SqlError> {
        let now = self.renew_snapshot(first).await?;
        let found = self.find_by_scan(&now, probe).await?;
        let present = RecordBatch::try_new(earlier.schema(), found.rows.columns().to_vec())?;

        let mut earlier_hashes = hashes_of_rows(probe.table, earlier)?;
        let mut present_hashes = hashes_of_rows(probe.table, &present)?;
        earlier_hashes.sort_unstable();
        present_hashes.sort_unstable();
        if earlier_hashes == present_hashes { Ok(()) } else { Err(SqlError::changed_rows()) }
    }

    /// Each round applies the next execution to every row that has one. Those rows are the first of `histories`.
    async fn follow_histories(
        &mut self,
        executions: &KeyedExecutions<'_>,
        histories: &[RowHistory<'_>],
        first_versions: &[&RecordBatch],
    ) -> Result<LastVersions, SqlError> {
        let origins: Vec<_> = histories.iter().map(|history| history.origin).collect();
        let mut rows = interleave_record_batch(first_versions, &origins)?;
        let mut is_changed = vec![false; histories.len()];
        let mut finished = Vec::new();

        for round in 0.. {
            let count = histories.partition_point(|history| history.executions.len() > round);
            if count < rows.num_rows() {
                finished.push(rows.slice(count, rows.num_rows() - count));
                rows = rows.slice(0, count);
            }
            if count == 0 {
                break;
            }

            tokio::task::coop::consume_budget().await;
            check(&self.cancel)?;
            let due = UInt32Array::from_iter_values(histories[..count].iter().map(|history| history.executions[round]));
            let inputs = take_record_batch(executions.inputs, &due)?;
            let (chosen, _, changed) = executions.change.apply(self, &rows, &inputs).await?;

            let mut next: Vec<_> = (0..count).map(|row| (0, row)).collect();
            for (changed_row, row) in chosen.values().set_indices().enumerate() {
                next[row] = (1, changed_row);
                is_changed[row] = true;
            }
            rows =
                if changed.num_rows() == count { changed } else { interleave_record_batch(&[&rows, &changed], &next)? };
        }

        let rows = concat_batches(&executions.table.schema.arrow(), finished.iter().rev())?;
        Ok(LastVersions { rows, is_changed })
    }

    async fn replace_if_any(
        &mut self,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<(), SqlError> {
        if deleted.num_rows() == 0 {
            return Ok(());
        }
        Box::pin(self.replace(table, deleted, inserted, snapshot, false)).await
    }
}

impl KeyedExecutions<'_> {
    fn group_by_key(&self) -> Result<Vec<KeyRun>, SqlError> {
        let mut runs = Vec::new();
        let mut run_by_hash = HashMap::<u128, usize, PrehashedState>::default();
        for (execution, hash) in (0..).zip(self.tracker.keys[self.key].hashes(self.offered)?) {
            let index = hash.map_or(runs.len(), |hash| *run_by_hash.entry(hash).or_insert(runs.len()));
            if index == runs.len() {
                runs.push(KeyRun { hash, executions: Vec::new() });
            }
            runs[index].executions.push(execution);
        }
        Ok(runs)
    }
}

impl KeyRun {
    /// `None` if no stored row has the key.
    fn change_of(&self, stored: &StoredMatches) -> Option<RowHistory<'_>> {
        let row = stored.by_hash.get(&self.hash?)?;
        Some(RowHistory { origin: (STORED, *row), executions: &self.executions })
    }

    /// The first execution inserts the row, which the others change.
    fn insertion(&self) -> RowHistory<'_> {
        RowHistory { origin: (OFFERED, self.executions[0] as usize), executions: &self.executions[1..] }
    }
}

impl LastVersions {
    /// The stored rows that have changed, and their last versions.
    fn pair_with(
        &self,
        histories: &[RowHistory<'_>],
        stored: &RecordBatch,
    ) -> Result<(RecordBatch, RecordBatch), SqlError> {
        let mut old_rows = Vec::new();
        let mut new_rows = Vec::new();
        for (row, history) in histories.iter().enumerate() {
            if history.origin.0 == STORED && self.is_changed[row] {
                old_rows.push(history.origin.1 as u32);
                new_rows.push(row as u32);
            }
        }

        let deleted = take_record_batch(stored, &UInt32Array::from(old_rows))?;
        Ok((deleted, take_record_batch(&self.rows, &UInt32Array::from(new_rows))?))
    }
}

/// The longest history comes first.
fn sort_histories<'a>(histories: impl Iterator<Item = RowHistory<'a>>) -> Vec<RowHistory<'a>> {
    let mut sorted: Vec<_> = histories.collect();
    sorted.sort_by_key(|history| Reverse(history.executions.len()));
    sorted
}

fn take_first_rows(offered: &RecordBatch, runs: &[KeyRun]) -> Result<RecordBatch, SqlError> {
    let rows = UInt32Array::from_iter_values(runs.iter().map(|run| run.executions[0]));
    Ok(take_record_batch(offered, &rows)?)
}
