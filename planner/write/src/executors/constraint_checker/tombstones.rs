//! Limits a tombstone to the rows that its statement chose (R19). A tombstone hides all equal rows that one read saw.
//! So it carries the command of that read, and the duplicates that were not chosen are written again.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use futures::TryStreamExt;
use meridian_cluster::duplicates::DuplicateRows;
use meridian_cluster::transaction::StatementStamp;
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;

use super::ConstraintChecker;
use crate::parts::row_identity::hashes_of_rows;
use crate::statement_snapshot::StatementSnapshot;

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
            return Ok(self.writes.change(table, deleted, inserted, stamp, is_all).await?);
        }

        // The new rows keep the later command, or the tombstones of the statement's triggers would hide them.
        let of_read = StatementStamp { command: snapshot.unseen, ..stamp };
        self.mark_moved_rows(table, deleted, inserted, of_read).await?;
        self.writes.send_tombstones(table, deleted, of_read).await?;
        Ok(self.writes.change(table, &deleted.slice(0, 0), inserted, stamp, false).await?)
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

        self.writes.wait_durable().await?;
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
        Ok(self.writes.wait_durable().await?)
    }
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
