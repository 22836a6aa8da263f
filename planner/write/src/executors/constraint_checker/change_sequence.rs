//! Stores the changes of one operation one at a time, so that each row's routines see the earlier ones. Keys are
//! still checked as a whole: a row whose new key is taken waits for the end, since a later row may free that key.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::UNIQUE_VIOLATION;

use super::ConstraintChecker;
use super::tombstones::may_have_duplicates;
use crate::executors::executor::WriteExecutor;
use crate::parts::after_events::ChangedRows;
use crate::parts::pending_rows::PendingSet;
use crate::parts::row_identity::hashes_of_rows;
use crate::statement_snapshot::StatementSnapshot;

pub(crate) struct ChangeSequence {
    pub table: Arc<Table>,
    pub pending: Arc<PendingSet>,
    /// Hashes of the rows that have duplicates; `None` if any row may have one.
    repeated: Option<HashSet<u128>>,
    /// Old and new versions of the rows that wait for their keys.
    postponed: Vec<(RecordBatch, RecordBatch)>,
}

impl ChangeSequence {
    /// For rows that are not known in advance, or that lack some of their duplicates.
    pub fn for_any_rows(table: &Arc<Table>) -> Self {
        Self { table: Arc::clone(table), pending: Arc::default(), repeated: None, postponed: Vec::new() }
    }

    /// For rows that include all of their duplicates. Their first columns are the table's.
    pub fn for_rows(table: &Arc<Table>, rows: &RecordBatch) -> Result<Self, SqlError> {
        let hashes = hashes_of_rows(table, rows)?;
        let mut seen = HashSet::new();
        let repeated = Some(hashes.iter().copied().filter(|hash| !seen.insert(*hash)).collect());
        Ok(Self { pending: Arc::new(PendingSet::new(hashes)), repeated, ..Self::for_any_rows(table) })
    }
}

impl ConstraintChecker {
    /// Replaces or deletes a row that was read at `snapshot`, and queues its foreign keys and AFTER triggers.
    pub(crate) async fn apply_next(
        &mut self,
        sequence: &mut ChangeSequence,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<(), SqlError> {
        if inserted.num_rows() > 0
            && let Some(tracker) = self.compile_keys(&sequence.table)?
            && !tracker.keeps_keys(deleted, inserted)?
        {
            self.lock_change(&sequence.table, deleted, inserted, snapshot).await?;
            match self.check_keys_of_change(&tracker, &sequence.table, deleted, inserted).await {
                Err(error) if error.sqlstate == UNIQUE_VIOLATION => {
                    sequence.postponed.push((deleted.clone(), inserted.clone()));
                    return Ok(());
                }
                checked => checked?,
            }
        }
        self.store_changes(sequence, deleted.clone(), inserted.clone(), snapshot).await
    }

    pub(crate) async fn apply_postponed(
        &mut self,
        sequence: &mut ChangeSequence,
        snapshot: &StatementSnapshot,
    ) -> Result<(), SqlError> {
        let schema = sequence.table.schema.arrow();
        let deleted = concat_batches(&schema, sequence.postponed.iter().map(|(deleted, _)| deleted))?;
        let inserted = concat_batches(&schema, sequence.postponed.iter().map(|(_, inserted)| inserted))?;
        sequence.postponed.clear();
        self.store_changes(sequence, deleted, inserted, snapshot).await
    }

    async fn store_changes(
        &mut self,
        sequence: &ChangeSequence,
        deleted: RecordBatch,
        inserted: RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<(), SqlError> {
        if deleted.num_rows() == 0 {
            return Ok(());
        }

        let ChangeSequence { table, pending, repeated, .. } = sequence;
        let hashes = hashes_of_rows(table, &deleted)?;
        pending.check_unchanged(table, &hashes)?;

        // The next row's routines must find this row's duplicates, so they cannot wait for the last row.
        let has_duplicates = may_have_duplicates(table)
            && repeated.as_ref().is_none_or(|repeated| hashes.iter().any(|hash| repeated.contains(hash)));
        let snapshot = if has_duplicates {
            Box::pin(self.spare_duplicates_of(table, &deleted, snapshot)).await?
        } else {
            snapshot.clone()
        };

        self.write_rows(table, &deleted, &inserted, &snapshot, false).await?;
        self.writes.wait_for_answers().await?;
        self.queue_events(ChangedRows { table: Arc::clone(table), deleted, inserted }).await
    }

    /// The action of a foreign key on a table whose BEFORE triggers read that table.
    pub(super) async fn write_action_singly(
        &mut self,
        rows: &ChangedRows,
        snapshot: &StatementSnapshot,
    ) -> Result<(), SqlError> {
        let table = &rows.table;
        let mut sequence = ChangeSequence::for_rows(table, &rows.deleted)?;
        self.note_all_rows(Some(Arc::clone(&sequence.pending)));
        for ChangedRows { deleted, inserted, .. } in (0..rows.deleted.num_rows()).map(|index| rows.row(index)) {
            let (_, deleted, inserted) = self.fire_before(table, deleted, inserted, snapshot).await?;
            self.apply_next(&mut sequence, &deleted, &inserted, snapshot).await?;
            if let Some(replaced) = &mut self.replaced {
                replaced.note(table, &deleted, inserted.num_rows() > 0)?;
            }
        }

        self.note_all_rows(None);
        self.apply_postponed(&mut sequence, snapshot).await
    }

    fn note_all_rows(&mut self, rows: Option<Arc<PendingSet>>) {
        if let Some(host) = &mut self.host {
            WriteExecutor::new(host.as_mut()).note_all_rows(rows);
        }
    }
}
