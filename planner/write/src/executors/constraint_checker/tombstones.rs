//! Limits a tombstone to the rows that its statement chose (R19). A tombstone hides all equal rows that one read saw.
//! So it carries the command of that read, and the duplicates that were not chosen are written again.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow::array::{Array, BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::DataType;
use futures::TryStreamExt;
use meridian_cluster::duplicates::DuplicateRows;
use meridian_cluster::row_locks::has_plain_key;
use meridian_cluster::transaction::StatementStamp;
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::key_hash::PrehashedState;

use super::ConstraintChecker;
use crate::parts::row_identity::hashes_of_rows;
use crate::statement_snapshot::StatementSnapshot;

/// Most columns by which a search for equal rows is narrowed. Further ones seldom exclude more rows.
const NARROWING_COLUMNS_MAX: usize = 4;

impl ConstraintChecker {
    /// Writes the tombstones of rows that were read at `snapshot`, and the new rows.
    pub(crate) async fn write_change(
        &mut self,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
        snapshot: &StatementSnapshot,
        is_all: bool,
    ) -> Result<(), SqlError> {
        let stamp = StatementStamp { command: self.command, ..snapshot.stamp() };
        if snapshot.unseen == self.command || !may_have_duplicates(table) {
            self.mark_moved_rows(table, deleted, inserted, stamp).await?;
            return Ok(self.writes.replace(table, deleted, inserted, stamp, is_all).await?);
        }

        // The new rows keep the later command, or the tombstones of the statement's triggers would hide them.
        let of_read = StatementStamp { command: snapshot.unseen, ..stamp };
        self.mark_moved_rows(table, deleted, inserted, of_read).await?;
        Ok(self.writes.replace_after(table, deleted, inserted, snapshot.unseen, stamp).await?)
    }

    /// Fails the attempt unless tombstones of these rows at `snapshot` would hide just them. A statement that has
    /// followed rows has read none at that snapshot, where equal ones may have arrived (R60).
    pub(crate) async fn check_no_further_duplicates(
        &self,
        table: &Arc<Table>,
        picked: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<(), SqlError> {
        if has_plain_key(table) || picked.num_rows() == 0 {
            return Ok(());
        }

        let mut unseen_counts: HashMap<u128, isize, PrehashedState> = HashMap::default();
        for hash in hashes_of_rows(table, picked)? {
            *unseen_counts.entry(hash).or_default() += 1;
        }

        let positions = pick_narrowing_columns(table, picked);
        let values: Vec<_> = positions.iter().map(|position| Arc::clone(picked.column(*position))).collect();
        let mut batches = self.search(&self.read_at(snapshot.clone()), table, &positions, &values, false)?;
        while let Some(rows) = batches.try_next().await? {
            for hash in hashes_of_rows(table, &rows)? {
                unseen_counts.entry(hash).and_modify(|count| *count -= 1);
            }
        }

        if unseen_counts.values().any(|count| *count != 0) {
            return Err(SqlError::changed_rows());
        }
        Ok(())
    }

    /// Prepares the deletion of rows whose duplicates must stay. Returns the snapshot at which to delete them.
    pub(crate) async fn spare_duplicates_of(
        &mut self,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<StatementSnapshot, SqlError> {
        // Duplicates that the statement has spared before are rows of its own, which its snapshot lacks.
        self.command.0 += 1;
        let snapshot = StatementSnapshot { command: self.command, unseen: self.command, ..snapshot.clone() };
        let mut duplicates = DuplicateRows::default();
        duplicates.note_picked(&hashes_of_rows(table, deleted)?);
        self.spare_duplicates(table, duplicates, Some(deleted), &snapshot).await?;
        Ok(snapshot)
    }

    /// Reads the table as the tombstones at `snapshot` see it, and rewrites the duplicates that were not picked.
    /// `picked`: all picked rows, if they are at hand. Only their times are read then.
    pub(crate) async fn spare_duplicates(
        &mut self,
        table: &Arc<Table>,
        mut duplicates: DuplicateRows,
        picked: Option<&RecordBatch>,
        snapshot: &StatementSnapshot,
    ) -> Result<(), SqlError> {
        if duplicates.is_empty() {
            return Ok(());
        }

        self.writes.wait_for_answers().await?;
        let time = table.hypertable().and_then(|hypertable| table.schema.position_of(hypertable.time_column));
        let (positions, times): (Vec<_>, Vec<_>) =
            time.zip(picked).map(|(time, rows)| (time, Arc::clone(rows.column(time)))).into_iter().unzip();
        let mut batches = self.search(&self.read_at(snapshot.clone()), table, &positions, &times, false)?;
        let stamp = StatementStamp { command: self.command, ..snapshot.stamp() };
        while let Some(rows) = batches.try_next().await? {
            let spared = filter_record_batch(&rows, &duplicates.spared(&hashes_of_rows(table, &rows)?))?;
            if self.writes.send(table, spared, stamp).await? > 0
                && let Some(replaced) = &mut self.replaced
            {
                replaced.note_spared(table);
            }
        }
        Ok(self.writes.wait_for_answers().await?)
    }
}

/// Positions of some columns whose values narrow a search for rows that equal these. The time comes first.
fn pick_narrowing_columns(table: &Table, rows: &RecordBatch) -> Vec<usize> {
    let time = table.hypertable().and_then(|hypertable| table.schema.position_of(hypertable.time_column));
    let is_narrowing = |position: &usize| {
        let values = rows.column(*position);
        let is_plain = values.data_type().is_integer() || *values.data_type() == DataType::Utf8;
        is_plain && values.null_count() == 0 && Some(*position) != time
    };

    let others = (0..table.schema.columns.len()).filter(is_narrowing);
    time.into_iter().chain(others).take(NARROWING_COLUMNS_MAX).collect()
}

pub(crate) fn may_have_duplicates(table: &Table) -> bool {
    table.primary_key().is_none()
}

/// Whether a selection takes a row and leaves an equal one.
pub(crate) fn splits_duplicates(table: &Table, rows: &RecordBatch, selection: &BooleanArray) -> Result<bool, SqlError> {
    if !may_have_duplicates(table) || selection.false_count() == 0 {
        return Ok(false);
    }
    let hashes = hashes_of_rows(table, rows)?;
    let marked = || hashes.iter().zip(selection.values());
    let left: HashSet<u128> = marked().filter(|(_, is_taken)| !is_taken).map(|(hash, _)| *hash).collect();
    Ok(marked().any(|(hash, is_taken)| is_taken && left.contains(hash)))
}
