//! Rows as points of a sender: a row whose key is known gives its values to the row that has this key. Equal values
//! change nothing, so a repeated batch only reads. Keys are locked and looked up as for any other row (R21).

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{DynComparator, RecordBatch, UInt32Array, make_comparator};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{SortOptions, concat_batches, take_record_batch};
use meridian_cluster::RowLockMode;
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::key_hash::PrehashedState;
use meridian_proto::sqlstate::UNIQUE_VIOLATION;

use super::ConstraintChecker;
use super::conflicts::KeyConflicts;
use super::keys::AdmittedRows;
use crate::parts::rejections::RejectedPoint;
use crate::parts::rows::RowMaker;
use crate::parts::unique::RowKeys;
use crate::parts::upsert::PointMerge;
use crate::parts::writer::KeyTracker;
use crate::statement_snapshot::StatementSnapshot;

/// The outcome for a batch. Rows are numbered consecutively: the stored ones, then the offered ones.
#[derive(Default)]
struct Verdict {
    /// The last row of each new point.
    new: Vec<u32>,
    /// Stored rows that change, each with the last row of its point.
    changed: Vec<(u32, u32)>,
    /// Rejected rows, each with the key that it violates.
    rejected: Vec<(usize, usize)>,
}

pub(super) struct JudgedBatch {
    /// The stored rows, and then the offered ones.
    all: RecordBatch,
    stored_count: usize,
    verdict: Verdict,
}

/// Compares rows of one batch in some columns. NULL equals NULL, and floats are compared by their bits.
struct RowComparator(Vec<DynComparator>);

impl ConstraintChecker {
    /// Changes the stored rows of known points, and returns the rows of new ones.
    pub(crate) async fn admit_points(
        &mut self,
        tracker: &KeyTracker,
        table: &Arc<Table>,
        rows: &RecordBatch,
        merging: &mut PointMerge,
    ) -> Result<AdmittedRows, SqlError> {
        // The lookup must find the transaction's earlier rows, which a trigger sends one at a time.
        self.writes.wait_for_answers().await?;
        let offered_hashes = tracker.hashes(rows)?;
        let probes = tracker.probes(table, rows, &offered_hashes, true);
        let mut keys = self.begin_key_locks(&probes).await?;
        let (conflicts, judged) = loop {
            let conflicts = self.look_up_keys(&probes, &keys.parts, self.wait, false).await?.into_conflicts()?;
            let stored = conflicts.iter().flat_map(|conflicts| &conflicts.by_key).map(|matches| matches.rows.clone());
            let stored: Vec<_> = stored.collect();
            let judged = merging.judge_batch(tracker, rows, &offered_hashes, &stored).await?;
            let Some(found) = &conflicts else { break (conflicts, judged) };

            let (changing, _) = judged.select_changed()?;
            if Box::pin(self.lock_found_rows(&mut keys, RowLockMode::Update, &changing, found)).await? {
                break (conflicts, judged);
            }
        };

        merging.rejected = judged.describe_rejected(tracker, table, &self.environment.format);
        if let Some(KeyConflicts { by_key, snapshot: Some(snapshot), .. }) = conflicts
            && !judged.verdict.changed.is_empty()
        {
            for (probe, there) in probes.into_iter().zip(&by_key) {
                Box::pin(self.check_visible(&snapshot, probe, there)).await?;
            }
            self.change_known_points(&judged, tracker, table, merging, &snapshot).await?;
        }

        let mut is_written = vec![false; rows.num_rows()];
        judged.verdict.new.iter().for_each(|row| is_written[*row as usize - judged.stored_count] = true);
        Ok(AdmittedRows::without_updates(judged.select_new(rows)?, is_written))
    }

    async fn change_known_points(
        &mut self,
        judged: &JudgedBatch,
        tracker: &KeyTracker,
        table: &Arc<Table>,
        merging: &PointMerge,
        snapshot: &StatementSnapshot,
    ) -> Result<(), SqlError> {
        let (deleted, offered) = judged.select_changed()?;
        let inserted = self.set_fields(table, &deleted, &offered, merging).await?;

        let (_, deleted, inserted) = self.fire_before(table, deleted, inserted, snapshot).await?;
        merging.update_policies.new_rows.check(&inserted).await?;
        check_same_keys(tracker, table, &deleted, &inserted)?;
        Box::pin(self.apply(table, deleted, inserted, snapshot)).await
    }

    /// The new versions of stored rows, with the fields of their offered rows.
    pub(super) async fn set_fields(
        &self,
        table: &Arc<Table>,
        stored: &RecordBatch,
        offered: &RecordBatch,
        merging: &PointMerge,
    ) -> Result<RecordBatch, SqlError> {
        merging.update_policies.old_rows.check(stored).await?;

        let mut columns = stored.columns().to_vec();
        merging.fields.iter().for_each(|position| columns[*position] = Arc::clone(offered.column(*position)));
        let maker = RowMaker::new(Arc::clone(table), (0..columns.len()).collect(), &self.planning())?;
        maker.complete(&columns, stored.num_rows())
    }
}

impl JudgedBatch {
    /// The rows of new points. `offered` is the batch that was judged.
    pub(super) fn select_new(&self, offered: &RecordBatch) -> Result<RecordBatch, SqlError> {
        if self.verdict.new.len() == offered.num_rows() {
            return Ok(offered.clone());
        }
        rows_at(&self.all, self.verdict.new.clone())
    }

    /// The stored rows that change, and the offered row for each.
    pub(super) fn select_changed(&self) -> Result<(RecordBatch, RecordBatch), SqlError> {
        let (stored, offered) = self.verdict.changed.iter().copied().unzip();
        Ok((rows_at(&self.all, stored)?, rows_at(&self.all, offered)?))
    }

    pub(super) fn describe_rejected(
        &self,
        tracker: &KeyTracker,
        table: &Table,
        format: &FormatSettings,
    ) -> Vec<RejectedPoint> {
        let describe = |(row, key): &(usize, usize)| {
            (row - self.stored_count, tracker.keys[*key].describe_violation(table, &self.all, *row, format))
        };
        self.verdict.rejected.iter().map(describe).collect()
    }
}

impl PointMerge {
    /// `stored` has the rows that each key has found. So a stored row may be there several times.
    pub(super) async fn judge_batch(
        &self,
        tracker: &KeyTracker,
        rows: &RecordBatch,
        offered_hashes: &[RowKeys],
        stored: &[RecordBatch],
    ) -> Result<JudgedBatch, SqlError> {
        let stored = concat_batches(rows.schema_ref(), stored)?;
        let stored_count = stored.num_rows();

        let mut hashes = tracker.hashes(&stored)?;
        hashes.iter_mut().zip(offered_hashes).for_each(|(hashes, offered)| hashes.extend(offered));
        let all = if stored_count == 0 { rows.clone() } else { concat_batches(rows.schema_ref(), [&stored, rows])? };

        let is_visible = self.visible.passing(&stored).await?;
        let verdict = self.judge(&all, &is_visible, &hashes)?;
        Ok(JudgedBatch { all, stored_count, verdict })
    }

    /// `hashes` has the hashes of all rows, for each key. `is_visible` has one flag for each stored row.
    fn judge(&self, all: &RecordBatch, is_visible: &BooleanBuffer, hashes: &[RowKeys]) -> Result<Verdict, SqlError> {
        let stored_count = is_visible.len();
        let identity = RowComparator::try_new(all, &self.identity)?;
        let fields = RowComparator::try_new(all, &self.fields)?;
        let mut firsts =
            vec![HashMap::with_capacity_and_hasher(all.num_rows(), PrehashedState::default()); hashes.len()];
        let mut lasts = vec![None; all.num_rows()];
        let mut verdict = Verdict::default();
        for row in 0..all.num_rows() {
            let known = |key: usize| Some((key, *firsts[key].get(&hashes[key][row]?)?));
            let Some((key, first)) = (0..hashes.len()).find_map(known) else {
                firsts
                    .iter_mut()
                    .zip(hashes)
                    .for_each(|(firsts, hashes)| firsts.extend(hashes[row].map(|hash| (hash, row))));
                lasts[row] = Some(row);
                continue;
            };

            if row < stored_count {
                continue;
            }

            let is_allowed = if first < stored_count {
                is_visible.value(first) && (self.may_update || fields.are_equal(first, row))
            } else {
                hashes.iter().all(|hashes| hashes[first] == hashes[row])
            };

            if is_allowed && identity.are_equal(first, row) {
                lasts[first] = Some(row);
            } else {
                verdict.rejected.push((row, key));
            }
        }

        for (first, last) in lasts.into_iter().enumerate().filter_map(|(first, last)| Some((first, last?))) {
            if first >= stored_count {
                verdict.new.push(last as u32);
            } else if !fields.are_equal(first, last) {
                verdict.changed.push((first as u32, last as u32));
            }
        }
        Ok(verdict)
    }
}

impl RowComparator {
    fn try_new(rows: &RecordBatch, positions: &[usize]) -> Result<Self, SqlError> {
        let columns = positions.iter().map(|position| rows.column(*position));
        Ok(Self(columns.map(|array| make_comparator(array, array, SortOptions::default())).collect::<Result<_, _>>()?))
    }

    fn are_equal(&self, left: usize, right: usize) -> bool {
        self.0.iter().all(|compare| compare(left, right).is_eq())
    }
}

/// A batch's new rows are not sent yet, so a changed key could not be checked against them.
pub(super) fn check_same_keys(
    tracker: &KeyTracker,
    table: &Table,
    deleted: &RecordBatch,
    inserted: &RecordBatch,
) -> Result<(), SqlError> {
    if tracker.hashes(deleted)? == tracker.hashes(inserted)? {
        return Ok(());
    }
    let message = format!("a repeated point would change a unique key of table \"{}\"", table.name);
    Err(SqlError::new(UNIQUE_VIOLATION, message))
}

pub(super) fn rows_at(rows: &RecordBatch, numbers: Vec<u32>) -> Result<RecordBatch, SqlError> {
    Ok(take_record_batch(rows, &UInt32Array::from(numbers))?)
}
